//! A replica's verification of remote copies, before local retention deletes its own
//! (docs/design/storage.md#tiered-storage).
//!
//! ```text
//!  a segment expires ─► download its copy ─► intact ──► retention deletes the segment
//!                                         └► corrupt ─► the leader copies it again, and deletes the old copy
//! ```

use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::remote::{RemoteError, RemoteRange};

use super::slots::JobKind;
use super::{RemoteLogManager, start_job};
use crate::log_event::LogEvent;
use crate::shard::context::ShardContext;
use crate::shard::job::remote::{CopyToVerify, RemoteWork};
use crate::shard::log_manager::ManagedLog;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::Partition;

/// Number of task intervals between the downloads of a copy that stays corrupt. An operator may restore it.
const CORRUPT_RETRY_INTERVALS: u32 = 10;

impl RemoteLogManager {
    /// Schedules the verification of the copies of a replica's local records below `end`.
    pub fn request_verification(&mut self, replicas: &mut ReplicaManager, id: PartitionId, end: Offset) {
        if let Some(remote) = replicas.partition_mut(id).and_then(Partition::remote_mut) {
            remote.verification.awaited_end = Some(end);
            self.timers.insert((Monotonic(0), id));
        }
    }

    /// Starts the job that verifies the next copy, if local retention waits for one.
    pub(super) fn run_verification(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        now: Now,
    ) {
        let Some(partition) = replicas.partition_mut(id) else { return };
        let Some(range) = next_range(partition) else { return };
        let leader_epoch = partition.leader_epoch();
        let (Some(remote), Some(storage)) = (partition.remote_mut(), cx.remote_storage.clone()) else {
            return;
        };
        if remote.verification.not_before > now.mono || !self.may_start(cx, JobKind::Verification, id, now) {
            return;
        }

        // The replica starts no other verification until this one has ended.
        remote.verification.not_before = Monotonic::NEVER;
        self.slots(JobKind::Verification).in_flight += 1;
        start_job(cx, RemoteWork::Verify(storage, CopyToVerify { range, leader_epoch }));
    }

    /// Handles the result of a verification. After a failure, local retention keeps waiting, and the copy is
    /// verified again later.
    pub(super) fn on_verified(
        &mut self,
        cx: &ShardContext,
        replicas: &mut ReplicaManager,
        copy: &CopyToVerify,
        result: Result<(), RemoteError>,
        now: Now,
    ) {
        self.slots(JobKind::Verification).in_flight -= 1;
        let RemoteRange { segment, offsets } = &copy.range;
        let id = segment.partition.id;
        let Some(partition) = replicas.partition_mut(id) else { return };
        let Some(state) = partition.remote_mut().map(|remote| &mut remote.verification) else { return };

        // Run the partition at once, to verify the next copy or to let a leader replace this one.
        self.timers.insert((Monotonic(0), id));
        let Err(error) = result else {
            state.not_before = now.mono;
            state.verified = Some((copy.leader_epoch, offsets.end));
            state.corrupt.remove(&segment.id);
            if state.awaited_end.take_if(|end| *end <= offsets.end).is_some() {
                replicas.on_copies_verified(id);
            }
            return;
        };

        // The first failure needs no operator: the leader may replace the segment, or have just expired it.
        let stays_corrupt = error.is_data_loss() && state.corrupt.contains(&segment.id);
        if error.is_data_loss() {
            state.corrupt.insert(segment.id);
        }
        let interval_count = if stays_corrupt { CORRUPT_RETRY_INTERVALS } else { 1 };
        state.not_before = now.mono + cx.config.remote_storage.task_interval.saturating_mul(interval_count);
        self.timers.insert((state.not_before, id));

        if stays_corrupt {
            let cause = format!("{error}; this broker keeps its local segments from that offset on");
            let event = LogEvent::CorruptRemoteLog(partition.failed_read(Some(offsets.start), &cause));
            tracing::error!(
                event = event.as_field(),
                partition = partition.name(),
                %error,
                "remote segment is missing or corrupt; local retention is suspended"
            );
        } else {
            self.log_failure("verify the copy of an expired local segment", &error, now);
        }
    }
}

/// Returns the first offsets whose verification local retention awaits, with the segment that serves them.
fn next_range(partition: &mut Partition) -> Option<RemoteRange> {
    let end = partition.remote()?.verification.awaited_end?;
    let local_start = partition.log_if_open()?.local_log_start_offset();
    let start = partition.verified_copy_end().max(local_start);
    if start >= end {
        return None;
    }

    let remote_log = partition.remote_log()?;
    let mut range = remote_log.ranges()[remote_log.index_of(start)?].clone();
    range.offsets = start..range.offsets.end.min(end);
    Some(range)
}
