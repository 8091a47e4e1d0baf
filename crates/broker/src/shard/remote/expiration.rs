//! A leader's retention of remote segments, and its removal of objects that nothing refers to.
//!
//! ```text
//!  raise the log start offset ─► flush ─► mark it in the store ─► DELETE_SEGMENT_STARTED is committed
//!                                                               ─► delete ─► DELETE_SEGMENT_FINISHED
//! ```
//! Source: Kafka `RemoteLogManager.RLMExpirationTask`; KIP-950.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId, Uuid};
use ottla_storage::remote::record::{SegmentEvent, SegmentState};
use ottla_storage::remote::{ListedPartition, RemoteError, RemoteSegment};

use super::consumer::Barrier;
use super::slots::JobKind;
use super::{Backoff, LeaderTask, RETRY_BACKOFF, RemoteLogManager, SETUP_INTERVAL, start_write};
use crate::metrics::TopicCounters;
use crate::shard::context::ShardContext;
use crate::shard::job::remote::{Cleanup, Write};
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::Partition;

/// Maximum number of segments that one job deletes.
pub(super) const DELETE_BATCH_MAX: usize = 100;
/// Number of task intervals between two listings of a partition's objects: six hours by default.
const SWEEP_INTERVALS: u32 = 720;
/// The same number while some of the partition's segments are missing.
const GAP_SWEEP_INTERVALS: u32 = 10;
/// Time between listing an unknown object and checking it again. A leader that was replaced without noticing
/// loses its session meanwhile, so that it cannot delete its successor's objects.
const ORPHAN_DELAY: Duration = Duration::from_secs(20);

pub(super) struct ExpirationTask {
    /// The log start offset that this task has recorded in the store.
    marked_start: Option<Offset>,
    sweep: Sweep,
    backoff: Backoff,
    /// The highest log start offset that the last listing has found in the store.
    listed_start: Offset,
    /// The start offset of the first complete segment in the last listing that has no record.
    first_unknown: Offset,
    /// The segments that are deleted because tiered storage is disabled.
    pub discarded: BTreeSet<Uuid>,
}

/// The search for objects without a record, such as those that a timed-out call has written late.
enum Sweep {
    DueAt(Monotonic),
    Listed(ListedPartition, Monotonic),
    /// An object is written only after its record is committed, so the barrier reveals all that have one.
    Checking(ListedPartition, Barrier),
}

impl ExpirationTask {
    pub fn new() -> Self {
        Self {
            marked_start: None,
            sweep: Sweep::DueAt(Monotonic(0)),
            backoff: Backoff::default(),
            listed_start: Offset::ZERO,
            first_unknown: Offset::ZERO,
            discarded: BTreeSet::new(),
        }
    }
}

impl RemoteLogManager {
    /// Advances the expiration. Returns the time at which it must run again.
    pub(super) fn run_expiration(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        task: &mut LeaderTask,
        now: Now,
    ) -> Monotonic {
        let id = task.partition.id;
        let (Some(owner), Some(partition)) = (self.owner(cx, now), replicas.partition_mut(id)) else {
            return now.mono + SETUP_INTERVAL;
        };
        let state = &task.expiration;
        let retained = retained_start(partition, (self.distrusts_clock_until <= now.mono).then_some(now));
        // Segments are also unknown if their records were lost, so the store must confirm their deletion.
        let unlisted_end = if self.consumer.is_incomplete() { Offset::ZERO } else { state.first_unknown };
        let available = available_start(partition).map(|it| it.min(state.listed_start.max(unlisted_end)));
        let start = retained.max(available).map(|start| start.min(partition.high_watermark()));
        let Some(log) = partition.log_if_open() else { return Monotonic::NEVER };
        let (previous, is_raised) = (log.log_start_offset(), start > Some(log.log_start_offset()));
        let start = start.map_or(previous, |start| start.max(previous));
        if is_raised {
            log.delete_records_before(start);
            tracing::info!(partition = partition.name(), log_start_offset = %start, "remote segments expired");
            replicas.mark_changed(id);
            return now.mono + RETRY_BACKOFF;
        } else if !log.is_log_start_known() {
            return now.mono + RETRY_BACKOFF;
        } else if state.backoff.until > now.mono {
            return state.backoff.until;
        } else if self.cleaning.contains(&id) || !self.may_start(cx, JobKind::Cleanup, id, now) {
            return Monotonic::NEVER;
        }
        let step = if task.is_tiered && start > state.marked_start.unwrap_or(Offset::ZERO) {
            Some(Cleanup::MarkLogStart(start, state.marked_start))
        } else {
            let obsolete = self.obsolete_segments(partition, task, start);
            self.begin_deletion(id, obsolete)
                .map(Cleanup::Delete)
                .or_else(|| self.sweep(cx, partition, task, now))
        };
        if let Some(step) = step {
            self.cleaning.insert(id);
            self.slots(JobKind::Cleanup).in_flight += 1;
            start_write(cx, owner, Write::Cleanup(task.partition.clone(), step));
        }
        if let Sweep::Listed(_, due) = task.expiration.sweep {
            due.max(now.mono + RETRY_BACKOFF)
        } else {
            Monotonic::NEVER
        }
    }

    /// Returns segments that no replica needs. Only finished copies count as needed (KAFKA-17062).
    fn obsolete_segments(
        &mut self,
        partition: &mut Partition,
        task: &LeaderTask,
        start: Offset,
    ) -> Vec<Arc<RemoteSegment>> {
        let (id, discarded) = (task.partition.id, &task.expiration.discarded);
        let is_disabled = !task.is_tiered && partition.topic_config().topic.remote_log_delete_on_disable;
        if is_disabled && self.segments.of(id).any(|(segment, _)| !discarded.contains(&segment.id)) {
            self.discards.waiting.insert(id);
        }
        let remote = partition.remote_log();
        let is_obsolete = |(segment, state): &(&Arc<RemoteSegment>, SegmentState)| {
            let copied_end = || remote.as_ref().map(|it| it.copied_end(segment.start_offset.max(start)));
            (is_disabled && discarded.contains(&segment.id))
                || segment.end_offset <= start
                || (has_bug(Bug::ExpireBeyondLogStart) && start > Offset::ZERO && segment.start_offset <= start)
                || *state == SegmentState::DeleteStarted
                // Its leader may still finish it, and replicas then rely on it, unless it is redundant.
                || (*state == SegmentState::CopyStarted && copied_end() >= Some(segment.end_offset))
        };
        let segments = self.segments.of(id).filter(|(it, _)| !task.copy.is_copying(it.id));
        segments.filter(is_obsolete).map(|(segment, _)| Arc::clone(segment)).take(DELETE_BATCH_MAX).collect()
    }

    /// Announces the deletion of segments. Returns those whose objects can be deleted now, if there are any.
    pub(super) fn begin_deletion(
        &mut self,
        id: PartitionId,
        mut segments: Vec<Arc<RemoteSegment>>,
    ) -> Option<Vec<Arc<RemoteSegment>>> {
        segments.retain(|segment| {
            let is_announced = self.segments.state(id, segment.id) == Some(SegmentState::DeleteStarted);
            if !is_announced {
                self.writer.write(SegmentEvent::new(segment, SegmentState::DeleteStarted));
            }
            is_announced && self.writer.pending_state(segment.id).is_none()
        });
        (!segments.is_empty()).then_some(segments)
    }

    /// Advances the sweep, and returns its next job.
    fn sweep(
        &mut self,
        cx: &ShardContext,
        partition: &mut Partition,
        task: &mut LeaderTask,
        now: Now,
    ) -> Option<Cleanup> {
        let (id, sweep) = (task.partition.id, &mut task.expiration.sweep);
        match sweep {
            Sweep::DueAt(due) => (*due <= now.mono).then_some(Cleanup::List),
            Sweep::Listed(_, due) if *due > now.mono => None,
            Sweep::Listed(listed, _) => {
                let barrier = self.consumer.barrier(id);
                *sweep = Sweep::Checking(std::mem::take(listed), barrier);
                self.has_passed(barrier, id);
                None
            }
            Sweep::Checking(_, barrier) if !self.has_passed(*barrier, id) => None,
            Sweep::Checking(listed, _) => {
                let mut listed = std::mem::take(listed);
                *sweep = Sweep::DueAt(next_sweep(cx, now));
                listed.segments.retain(|segment| self.segments.state(id, segment.id).is_none());
                // With a gap in the known segments, an unknown one may be the only copy of its records.
                let remote_only = partition
                    .log_if_open()
                    .map(|log| log.log_start_offset()..log.local_log_start_offset())?;
                let gap = partition.remote_log().and_then(|remote| remote.first_gap(remote_only));
                if let Some(offset) = gap {
                    let interval = cx.config.remote_storage.task_interval;
                    *sweep = Sweep::DueAt(now.mono + interval.saturating_mul(GAP_SWEEP_INTERVALS));
                    if let Some(suppressed) = self.failure_log.allow(now.mono) {
                        tracing::error!(
                            partition = partition.name(),
                            %offset,
                            suppressed,
                            "__remote_log_metadata lacks remote segments; their objects are kept, but cannot be \
                             read. Recover them in a new cluster with `ottla restore`, or give them up with \
                             `ottla topic delete-records`"
                        );
                    }
                }
                if gap.is_some() || self.consumer.is_incomplete() {
                    return None;
                }
                if !listed.segments.is_empty() {
                    tracing::info!(
                        partition = partition.name(),
                        count = listed.segments.len(),
                        "deleting orphaned remote segments"
                    );
                }
                Some(Cleanup::DeleteListed(listed))
            }
        }
    }

    pub(super) fn on_cleaned(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        step: &Cleanup,
        result: Result<ListedPartition, RemoteError>,
        now: Now,
    ) {
        self.cleaning.remove(&id);
        self.wake(id);
        if let Cleanup::Delete(segments) | Cleanup::Purge(segments) = step {
            let mut counts = TopicCounters::default();
            for segment in segments {
                counts.remote.delete.count(segment.size.into(), result.is_ok());
                if result.is_ok() {
                    self.writer.write(SegmentEvent::new(segment, SegmentState::DeleteFinished));
                }
            }
            cx.count_traffic(id.topic_id, &counts);
        }
        if let Err(error) = &result {
            self.on_write_failed("delete objects", error, now);
        }
        if let Cleanup::Purge(_) = step {
            return self.on_purged(id, result.is_ok(), now);
        }
        self.slots(JobKind::Cleanup).in_flight -= 1;
        let Some(state) = self.tasks.get_mut(&id).map(|task| &mut task.expiration) else { return };
        let Ok(mut listed) = result else {
            if let Cleanup::DeleteListed(_) = step {
                state.sweep = Sweep::DueAt(now.mono);
            }
            return state.backoff.fail(cx, now);
        };
        state.backoff = Backoff::default();
        match step {
            Cleanup::MarkLogStart(offset, _) => state.marked_start = Some(*offset),
            Cleanup::List => {
                listed.segments.retain(|segment| self.segments.state(id, segment.id).is_none());
                let complete = listed.segments.iter().find(|segment| segment.has_manifest());
                state.first_unknown = complete.map_or(Offset(i64::MAX), |segment| segment.start_offset);
                // The highest marker is the valid one.
                state.listed_start = listed.log_start_offsets.pop().unwrap_or(Offset::ZERO);
                let is_clean = listed.segments.is_empty() && listed.log_start_offsets.is_empty();
                state.sweep = if is_clean {
                    Sweep::DueAt(next_sweep(cx, now))
                } else {
                    Sweep::Listed(listed, now.mono + ORPHAN_DELAY)
                };
            }
            _ => {}
        }
    }
}

fn next_sweep(cx: &ShardContext, now: Now) -> Monotonic {
    now.mono + cx.config.remote_storage.task_interval.saturating_mul(SWEEP_INTERVALS)
}

/// Extends the log's leader epochs down to its start. A lost checkpoint is rebuilt from the local batches
/// only.
pub(super) fn complete_epochs(partition: &mut Partition) {
    loop {
        let Some(log) = partition.log_if_open() else { return };
        let first =
            |log: &ottla_storage::log::Log| log.leader_epochs().first().map(|first| first.start_offset);
        let known_from = first(log).unwrap_or(log.local_log_start_offset());
        if known_from <= log.log_start_offset() {
            return;
        }
        let finished = partition.remote().into_iter().flat_map(|remote| remote.finished());
        let before = finished.filter(|it| it.start_offset < known_from && known_from <= it.end_offset);
        let Some(segment) = before.max_by_key(|it| it.last_epoch()).cloned() else { return };
        let Some(log) = partition.log_if_open() else { return };
        if !log.prepend_epochs(&segment) || first(log) >= Some(known_from) {
            return;
        }
    }
}

/// Returns the first offset that the total retention keeps, if any remote segment has expired. Each offset
/// counts once. Without `now`, nothing expires by age.
fn retained_start(partition: &mut Partition, now: Option<Now>) -> Option<Offset> {
    let remote = partition.remote_log().filter(|_| partition.is_high_watermark_current())?;
    let copied_end = partition.copied_end();
    let log = partition.log_if_open().filter(|log| log.config().cleanup_policy.delete)?;
    let (config, start) = (log.config(), log.log_start_offset());
    let live = || remote.ranges().iter().filter(|it| it.offsets.end > start && it.offsets.start < copied_end);
    let size =
        live().map(|range| range.size()).sum::<u64>() + log.size_between(copied_end, log.log_end_offset()).0;
    let mut excess = config.retention_bytes.map_or(0, |limit| size.saturating_sub(limit));
    let oldest = config.retention_ms.zip(now).map(|(ms, now)| now.wall.0.saturating_sub(ms));
    let expired = live().take_while(|range| {
        let is_expired =
            excess >= range.size().max(1) || oldest.is_some_and(|it| range.segment.max_timestamp.0 < it);
        excess = excess.saturating_sub(range.size());
        is_expired
    });
    expired.last().map(|range| range.offsets.end)
}

/// Returns the first offset that the local log or a known segment has. It exceeds the log start offset if the
/// previous leader expired segments before this replica had learned of it.
fn available_start(partition: &mut Partition) -> Option<Offset> {
    let log = partition.log_if_open()?;
    let (start, local_start) = (log.log_start_offset(), log.local_log_start_offset());
    let live = partition.remote()?.finished().iter().filter(|segment| segment.end_offset > start);
    live.map(|segment| segment.start_offset).chain([local_start]).min()
}
