//! A leader's search for objects without a record.
//!
//! A call that has timed out, or a leader that was replaced, can write objects after their deletion. But a
//! segment is also unknown if the records were restored from a backup, and is then the only copy. So only
//! leftovers and exact duplicates are deleted, and all other segments are reported
//! (docs/design/recovery.md#evidence).

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::marks::reach;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, Uuid};
use ottla_storage::remote::{ListedPartition, MarkedStart, RemotePartition};

use super::consumer::Barrier;
use super::{LeaderTask, RemoteLogManager};
use crate::shard::context::ShardContext;
use crate::shard::job::remote::{Cleanup, Found};
use crate::shard::replica::partition::Partition;

/// Number of task intervals between two listings of a partition's objects: six hours by default.
const SWEEP_INTERVALS: u32 = 720;
/// The same number while some of the partition's segments are missing or unknown.
const CONFLICT_SWEEP_INTERVALS: u32 = 10;
/// Time between listing an unknown object and checking it again. A leader that was replaced without noticing
/// loses its session meanwhile, so that it cannot delete its successor's objects.
const ORPHAN_DELAY: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Sweep {
    step: Step,
    /// The time of the next listing.
    due: Monotonic,
    /// `None` until the first listing.
    pub listing: Option<Listing>,
    /// The complete segments that have no record, and are kept.
    kept: BTreeSet<Uuid>,
}

/// The result of the last listing.
#[derive(Clone, Copy)]
pub(super) struct Listing {
    /// The highest log start offset in the store.
    pub start: MarkedStart,
    /// The start offset of the first complete segment that has no record.
    pub first_unknown: Offset,
}

#[derive(Default)]
enum Step {
    #[default]
    Idle,
    /// The listing has unknown objects, which are checked again at this time.
    Listed(ListedPartition, Monotonic),
    /// An object is written only after its record is committed, so the barrier reveals all that have one.
    Checking(ListedPartition, Barrier),
    /// These complete segments are kept, unless the job deletes them.
    Deleting(BTreeSet<Uuid>),
}

impl Sweep {
    /// Returns the time at which the sweep must continue, if that is before the task's interval.
    pub fn deadline(&self) -> Monotonic {
        if let Step::Listed(_, due) = self.step { due } else { Monotonic::NEVER }
    }

    /// Begins again, after a failed job.
    pub fn restart(&mut self) {
        self.step = Step::Idle;
        self.due = Monotonic(0);
    }
}

impl RemoteLogManager {
    /// Returns the number of a partition's kept segments that still have no record, if there are any.
    pub(super) fn unknown_segments(&self, task: &LeaderTask) -> Option<(RemotePartition, usize)> {
        let is_unknown = |id: &&Uuid| self.segments.state(task.partition.id, **id).is_none();
        let count = task.sweep.kept.iter().filter(is_unknown).count();
        (count > 0).then(|| (task.partition.clone(), count))
    }

    /// Advances the sweep, and returns its next job.
    pub(super) fn sweep(
        &mut self,
        cx: &ShardContext,
        partition: &mut Partition,
        task: &mut LeaderTask,
        now: Now,
    ) -> Option<Cleanup> {
        let id = task.partition.id;
        let sweep = &mut task.sweep;
        match &mut sweep.step {
            Step::Idle | Step::Deleting(_) => (sweep.due <= now.mono).then_some(Cleanup::List),
            Step::Listed(_, due) if *due > now.mono => None,
            Step::Listed(listed, _) => {
                let barrier = self.consumer.barrier(id);
                sweep.step = Step::Checking(std::mem::take(listed), barrier);

                // The barrier is new, so this only registers the partition to be run once it is passed.
                self.has_passed(barrier, id);
                None
            }
            Step::Checking(_, barrier) if !self.has_passed(*barrier, id) => None,
            Step::Checking(listed, _) => {
                let listed = std::mem::take(listed);
                sweep.step = Step::Idle;
                self.choose_orphans(cx, partition, task, listed, now)
            }
        }
    }

    /// Returns the job that deletes the `listed` objects that are not needed.
    fn choose_orphans(
        &mut self,
        cx: &ShardContext,
        partition: &mut Partition,
        task: &mut LeaderTask,
        mut listed: ListedPartition,
        now: Now,
    ) -> Option<Cleanup> {
        let id = task.partition.id;
        let sweep = &mut task.sweep;

        // After the barrier, a segment that is still unknown has no record.
        listed.segments.retain(|segment| self.segments.state(id, segment.id).is_none());
        let complete = listed.segments.iter().filter(|segment| !segment.is_leftover());
        let complete = complete.map(|segment| segment.id).collect_set();

        let remote = partition.remote_log();
        let copied_end = partition.copied_end();
        let log = partition.log_if_open()?;
        let gap = remote
            .as_ref()
            .and_then(|remote| remote.first_gap(log.log_start_offset()..log.local_log_start_offset()));

        // A marker of an earlier leader is from another history if it applies to this log only in part. If it
        // is also beyond the log start offset, it would hide records from a restore, so it is deleted.
        let marked = sweep.listing.map(|listing| listing.start).unwrap_or_default();
        if marked.applied_to(log.leader_epochs()) < marked.offset.min(log.log_end_offset())
            && marked.offset > log.log_start_offset()
            && marked.epoch < Some(task.leader_epoch)
        {
            listed.log_start_offsets = vec![marked.offset];
        }

        // List again soon while segments are missing or unknown, because an operator is expected to act.
        let intervals =
            if gap.is_some() || !complete.is_empty() { CONFLICT_SWEEP_INTERVALS } else { SWEEP_INTERVALS };
        sweep.due = now.mono + cx.config.remote_storage.task_interval.saturating_mul(intervals);

        if let Some(offset) = gap
            && let Some(suppressed) = self.failure_log.allow(now.mono)
        {
            tracing::error!(
                partition = partition.name(),
                %offset,
                suppressed,
                "__remote_log_metadata lacks remote segments; their objects are kept, but cannot be read. Take them \
                 into the partition with `ottla remote adopt`, or give them up with `ottla topic delete-records`"
            );
        }

        // If the metadata may lack segments, no segment is deleted. Otherwise the job gets the leftovers of
        // uploads, and the complete segments that it has not compared with the log yet. A leftover stays
        // until its offsets are copied: an upload that a lost disk has interrupted may hold records that the
        // log lacks.
        if gap.is_some() || self.consumer.is_incomplete() {
            listed.segments.clear();
        }
        let needed_from = if task.is_tiered { copied_end } else { Offset(i64::MAX) };
        listed.segments.retain(|segment| {
            if segment.is_leftover() {
                segment.start_offset < needed_from || has_bug(Bug::SweepUnknownSegments)
            } else {
                !sweep.kept.contains(&segment.id)
            }
        });

        sweep.step = Step::Deleting(complete);
        Some(Cleanup::Sweep(listed, remote))
    }

    /// Handles the result of a [`Cleanup::List`].
    pub(super) fn on_listed(&self, cx: &ShardContext, task: &mut LeaderTask, found: Found, now: Now) {
        let Found { mut listed, start } = found;
        let sweep = &mut task.sweep;

        // Only the segments without a record are of interest.
        listed.segments.retain(|segment| self.segments.state(task.partition.id, segment.id).is_none());
        let complete = listed.segments.iter().find(|segment| !segment.is_leftover());
        let first_unknown = complete.map_or(Offset(i64::MAX), |segment| segment.start_offset);
        sweep.listing = Some(Listing { start, first_unknown });
        sweep.kept.retain(|id| listed.segments.iter().any(|segment| segment.id == *id));

        // The highest marker is the valid one, and the others can be deleted.
        listed.log_start_offsets.pop();

        // The sweep continues if there are objects to delete, or if the valid marker is above the one that
        // this task has recorded, and may be from another history.
        let is_own_start = task.expiration.marked_start.unwrap_or(Offset::ZERO) >= start.offset;
        sweep.due = now.mono + cx.config.remote_storage.task_interval.saturating_mul(SWEEP_INTERVALS);
        let is_clean = listed.segments.is_empty() && listed.log_start_offsets.is_empty() && is_own_start;
        sweep.step = if is_clean { Step::Idle } else { Step::Listed(listed, now.mono + ORPHAN_DELAY) };
    }
}

/// Handles the result of a [`Cleanup::Sweep`].
pub(super) fn on_swept(task: &mut LeaderTask, deleted: &ListedPartition) {
    reach("orphaned objects are deleted");
    let Step::Deleting(mut kept) = std::mem::take(&mut task.sweep.step) else { return };

    let partition = format!("{}-{}", task.partition.topic, task.partition.id.partition);
    if !deleted.segments.is_empty() {
        tracing::info!(
            partition,
            count = deleted.segments.len(),
            "deleted incomplete or redundant remote segments"
        );
    }

    for segment in &deleted.segments {
        kept.remove(&segment.id);
    }

    // Warn only if a segment is kept for the first time.
    if !kept.is_subset(&task.sweep.kept) {
        tracing::warn!(
            partition,
            count = kept.len(),
            "remote segments have no record in __remote_log_metadata, and are kept; `ottla remote list` shows them"
        );
    }
    task.sweep.kept = kept;
}
