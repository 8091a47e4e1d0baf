//! The restart of a log after a remote segment, with that segment's leader epochs and producer snapshot.
//!
//! A follower restarts if the leader's disk no longer has the next records, or to skip them (KIP-1023):
//!
//! ```text
//!  ListOffsets (local start, log start) ─► barrier ─► choose ─► OffsetForLeaderEpoch ─► download ─► restart
//! ```
//! A leader restarts if remote segments continue its log: it is empty, or from a backup.
//! Source: Kafka `TierStateMachine`.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::marks::reach;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};
use ottla_storage::leader_epochs::EpochEntry;
use ottla_storage::log::LocalStart;
use ottla_storage::proof::Superseded;
use ottla_storage::remote::{MarkedStart, RemoteError, RemoteLog, RemoteSegment};

use super::consumer::Barrier;
use super::slots::JobKind;
use super::{RemoteLogManager, send, start_job};
use crate::peer::PeerResponseBody;
use crate::shard::context::ShardContext;
use crate::shard::job::remote::RemoteWork;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::Partition;
use crate::shard::replica::tiered::PausedFollower;
use crate::shard::rpc::outbound::{RemoteRequest, decode_response};

/// The ListOffsets timestamps of the log start offset and of the local one.
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
/// Time after which a follower that can do without a restart fetches from its leader instead.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Restart {
    /// `None` for a leader.
    follower: Option<PausedFollower>,
    /// Distinguishes the responses of this restart from those of earlier ones.
    number: u64,
    /// The time at which the restart is given up.
    deadline: Monotonic,
    /// The leader's local log start offset, once it is listed.
    leader_local_start: Offset,
    /// The leader's log start offset, once it is listed.
    leader_log_start: Offset,
    step: Step,
}

enum Step {
    ListingLocalStart,
    ListingLogStart,
    AwaitingBarrier(Barrier),
    /// The candidates, of which the last is the best, and is being checked against the leader's epochs.
    Verifying(Vec<Arc<RemoteSegment>>),
    Chosen(Arc<RemoteSegment>),
    Downloading(Arc<RemoteSegment>),
}

impl RemoteLogManager {
    /// Begins the restart of a paused follower.
    pub fn on_follower_paused(&mut self, cx: &mut ShardContext, follower: PausedFollower, now: Now) {
        let id = follower.partition;
        let deadline = if follower.is_optional { now.mono + OPTIONAL_TIMEOUT } else { Monotonic::NEVER };
        let number = cx.random.next_u64();
        let restart = Restart {
            follower: Some(follower),
            number,
            deadline,
            leader_local_start: Offset::ZERO,
            leader_log_start: Offset::ZERO,
            step: Step::ListingLocalStart,
        };
        self.restarts.insert(id, restart);
        if follower.is_optional {
            self.timers.insert((deadline, id));
        }

        list_offset(cx, &follower, number, EARLIEST_LOCAL);
    }

    /// Begins the restart of a leader, unless it has begun. Returns `false` if the partition has no remote
    /// segment beyond the log's end, or the leader has appended other records.
    pub(super) fn begin_leader_restart(&mut self, partition: &mut Partition) -> bool {
        let leader_epoch = partition.leader_epoch();
        let Some(log) = partition.log_if_open() else {
            return false;
        };

        // A leader that has appended in its own epoch has a history of its own.
        let end = log.log_end_offset();
        if epoch_before(log.leader_epochs(), end) == Some(leader_epoch) {
            return false;
        }

        // Take the last segment of the latest earlier leader.
        let finished = partition.remote().into_iter().flat_map(|remote| remote.finished());
        let earlier = finished.filter(|segment| segment.last_epoch() < partition.leader_epoch());
        let last = earlier.max_by_key(|segment| (segment.last_epoch(), segment.end_offset));
        let Some(last) = last.filter(|last| last.end_offset > end) else { return false };

        if self.restarts.get(&partition.id()).is_none_or(|restart| restart.follower.is_some()) {
            let restart = Restart {
                follower: None,
                number: 0,
                deadline: Monotonic::NEVER,
                leader_local_start: Offset::ZERO,
                leader_log_start: Offset::ZERO,
                step: Step::Chosen(Arc::clone(last)),
            };
            self.restarts.insert(partition.id(), restart);
            self.wake(partition.id());
        }
        true
    }

    /// Advances a restart that waits for no response.
    pub(super) fn run_restart(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        now: Now,
    ) {
        let Some(mut restart) = self.restarts.remove(&id) else { return };
        if restart.deadline <= now.mono
            || restart.follower.is_some_and(|follower| !replicas.is_paused(&follower))
        {
            reach("a restart from the bucket is given up");
            return give_up(cx, replicas, &restart, now);
        }

        match (&restart.step, cx.remote_storage.clone()) {
            (Step::AwaitingBarrier(barrier), _) if self.has_passed(*barrier, id) => {
                let skips = cx.config.remote_storage.skips_tiered_records;
                let partition = replicas.partition_mut(id);
                let candidates = partition
                    .map(|partition| candidates(partition, restart.leader_local_start, skips))
                    .unwrap_or_default();
                if !verify(cx, &mut restart, candidates) {
                    return give_up(cx, replicas, &restart, now);
                }
            }
            (Step::Chosen(segment), Some(storage)) if self.may_start(cx, JobKind::Download, id, now) => {
                self.slots(JobKind::Download).in_flight += 1;
                start_job(
                    cx,
                    RemoteWork::Start {
                        storage,
                        segment: Arc::clone(segment),
                        is_leader: restart.follower.is_none(),
                    },
                );
                restart.step = Step::Downloading(Arc::clone(segment));
            }
            _ => {}
        }
        self.restarts.insert(id, restart);
    }

    /// Handles the leader's response to a follower's restart. Any error ends the restart.
    pub(super) fn on_restart_response(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        (id, number): (PartitionId, u64),
        response: Option<&PeerResponseBody>,
        now: Now,
    ) {
        let Some(restart) = self.restarts.get_mut(&id).filter(|restart| restart.number == number) else {
            return;
        };
        let Some(follower) = restart.follower else { return };

        let offset = || {
            let found = decode_response::<ListOffsetsRequest>(response)?.topics.pop()?.partitions.pop()?;
            (found.error_code == 0 && found.offset >= 0).then_some(Offset(found.offset))
        };

        let advanced = match &mut restart.step {
            Step::ListingLocalStart => offset().map(|offset| {
                restart.leader_local_start = offset;
                restart.step = Step::ListingLogStart;
                list_offset(cx, &follower, number, EARLIEST);
            }),
            Step::ListingLogStart => offset().map(|offset| {
                restart.leader_log_start = offset;
                restart.step = Step::AwaitingBarrier(self.consumer.barrier(id));
            }),
            Step::Verifying(candidates) => {
                let candidates = std::mem::take(candidates);
                on_epoch_end(cx, restart, candidates, response)
            }
            _ => return,
        };

        if advanced.is_some() {
            self.wake(id);
        } else if let Some(restart) = self.restarts.remove(&id) {
            give_up(cx, replicas, &restart, now);
        }
    }

    /// Restarts the log after `segment`, with the downloaded state, unless that would lose records.
    pub(super) fn on_start_downloaded(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        segment: &RemoteSegment,
        result: Result<(LocalStart, MarkedStart), RemoteError>,
        now: Now,
    ) {
        self.slots(JobKind::Download).in_flight -= 1;

        // Ignore the download of a restart that has ended or been replaced.
        let id = segment.partition.id;
        let step = self.restarts.get(&id).map(|restart| &restart.step);
        if !matches!(step, Some(Step::Downloading(chosen)) if chosen.id == segment.id) {
            return;
        }

        let (Some(restart), Some(partition)) = (self.restarts.remove(&id), replicas.partition_mut(id)) else {
            return;
        };
        let result =
            result.inspect_err(|error| self.log_failure("start a replica from a remote segment", error, now));
        let (Ok((mut start, marked)), Some(remote)) = (result, partition.remote()) else {
            return give_up(cx, replicas, &restart, now);
        };

        // `log` is the remote log that the replica would have after the restart.
        let log = RemoteLog::new(remote.finished(), &start.epochs, start.offset);
        let expired_end = self.segments.deleted_end(id);
        if let Some(follower) = restart.follower {
            start.log_start_offset = restart.leader_log_start;

            // The follower may skip the leader's local records only if remote segments have all of them.
            // Records that only the leader's disk has must be replicated.
            let is_complete = log.first_gap(restart.leader_local_start..start.offset).is_none();
            let superseded = match partition.log_if_open() {
                Some(own) if is_complete => Superseded::by_remote(own, start, &log, expired_end),
                _ => None,
            };
            replicas.resume_follower(cx, &follower, superseded, now);
        } else if partition.is_leader()
            && segment.last_epoch() < partition.leader_epoch()
            && let Some(own) = partition.log_if_open()
        {
            // An empty log continues the remote segments that reach the chosen one without a gap. Any other
            // log keeps its start, but only if the segments have its history, and all the local records that
            // the restart deletes.
            let own_start = own.log_start_offset();
            let end = own.log_end_offset();
            let first = if own_start == end {
                log.contiguous_start(start.offset).max(own_start)
            } else if epoch_before(own.leader_epochs(), end) == epoch_before(&start.epochs, end)
                && log.first_gap(own.local_log_start_offset()..start.offset).is_none()
            {
                own_start
            } else {
                return;
            };

            // An earlier leader may have recorded a higher log start offset in the store.
            start.log_start_offset = first.max(marked.applied_to(&start.epochs).min(start.offset));
            if let Some(superseded) = Superseded::by_remote(own, start, &log, expired_end) {
                replicas.restart_log(cx, id, superseded, now);
            }
        }
    }
}

/// Ends a restart without changing the log. The follower or the leader's task begins another one later.
fn give_up(cx: &mut ShardContext, replicas: &mut ReplicaManager, restart: &Restart, now: Now) {
    if let Some(follower) = &restart.follower {
        replicas.resume_follower(cx, follower, None, now);
    }
}

/// Returns the segments after which the follower can fetch from the leader's disk, with the best one last.
fn candidates(
    partition: &mut Partition,
    local_start: Offset,
    skips_tiered_records: bool,
) -> Vec<Arc<RemoteSegment>> {
    // A segment must reach the leader's local log, and end after the follower's own log.
    let end_min =
        local_start.max(partition.log_if_open().map_or(Offset(i64::MAX), |log| log.log_end_offset().next()));
    let finished = partition.remote().into_iter().flat_map(|remote| remote.finished());
    let mut candidates: Vec<_> = finished.filter(|segment| segment.end_offset >= end_min).cloned().collect();

    // Skipping prefers the segment that ends last. Otherwise the follower replicates as much as it can.
    if skips_tiered_records {
        candidates.sort_by_key(|segment| segment.end_offset);
    } else {
        candidates.sort_by_key(|segment| Reverse(segment.end_offset));
    }
    candidates
}

/// Requests the leader's end of the last epoch of the best candidate. Returns `false` if there is none.
fn verify(cx: &mut ShardContext, restart: &mut Restart, candidates: Vec<Arc<RemoteSegment>>) -> bool {
    let (Some(follower), Some(segment)) = (restart.follower, candidates.last()) else { return false };
    let partitions = vec![OffsetForLeaderPartition {
        partition: follower.partition.partition,
        current_leader_epoch: follower.leader_epoch.0,
        leader_epoch: segment.last_epoch().0,
    }];
    let topics = vec![OffsetForLeaderTopic { topic: segment.partition.topic.to_string(), partitions }];
    let request = OffsetForLeaderEpochRequest { replica_id: cx.identity.node_id.0, topics };
    send(cx, follower.leader, request, RemoteRequest::Restart(follower.partition, restart.number));
    restart.step = Step::Verifying(candidates);
    true
}

/// Chooses the best candidate if the leader's log has its last record, and otherwise verifies the next one.
fn on_epoch_end(
    cx: &mut ShardContext,
    restart: &mut Restart,
    mut candidates: Vec<Arc<RemoteSegment>>,
    response: Option<&PeerResponseBody>,
) -> Option<()> {
    let end = decode_response::<OffsetForLeaderEpochRequest>(response)?.topics.pop()?.partitions.pop()?;
    if end.error_code != 0 {
        return None;
    }
    let (epoch, best) = candidates.last().map(|segment| (segment.last_epoch(), segment.id))?;

    // The response decides all candidates that end in this epoch. The leader must have the epoch, and must
    // have it at least up to the segment's end.
    let is_shared =
        |segment: &RemoteSegment| end.leader_epoch == epoch.0 && segment.end_offset.0 <= end.end_offset;
    candidates.retain(|segment| segment.last_epoch() != epoch || is_shared(segment));

    if let Some(segment) = candidates.pop_if(|segment| segment.id == best) {
        restart.step = Step::Chosen(segment);
        return Some(());
    }
    verify(cx, restart, candidates).then_some(())
}

/// Requests the leader's offset for one of the special timestamps.
fn list_offset(cx: &mut ShardContext, follower: &PausedFollower, number: u64, timestamp: i64) {
    let PartitionId { topic_id, partition: partition_index } = follower.partition;
    let name = cx.image.topics.by_id(topic_id).map(|topic| topic.name.to_string()).unwrap_or_default();
    let partition =
        ListOffsetsPartition { partition_index, current_leader_epoch: follower.leader_epoch.0, timestamp };
    let topics = vec![ListOffsetsTopic { name, partitions: vec![partition] }];
    let request =
        ListOffsetsRequest { replica_id: cx.identity.node_id.0, topics, ..ListOffsetsRequest::default() };
    send(cx, follower.leader, request, RemoteRequest::Restart(follower.partition, number));
}

/// Returns the leader epoch of the record before `offset`.
fn epoch_before(epochs: &[EpochEntry], offset: Offset) -> Option<LeaderEpoch> {
    epochs.iter().rfind(|entry| entry.start_offset < offset).map(|entry| entry.epoch)
}
