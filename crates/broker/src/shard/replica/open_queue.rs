//! The queue of logs that a shard opens in the background (docs/design/recovery.md#lazy-recovery).

use std::collections::{BTreeSet, VecDeque};

use ottla_protocol::types::PartitionId;

/// Maximum number of logs that the background opens in one tick. It also limits the jobs in flight that do
/// so, so that the job for a log that a request needs does not queue after thousands of others.
const OPEN_SLICE: usize = 16;

/// The logs that are yet to be opened in the background, and the progress of the recovery that this is
/// part of after a crash.
///
/// Invariant: at most [`OPEN_SLICE`] jobs are in flight.
#[derive(Debug, Default)]
pub(super) struct OpenQueue {
    /// The partitions that wait for their turn. A request may have opened the log of one meanwhile, or the
    /// partition may have been deleted.
    unopened: VecDeque<PartitionId>,
    /// The partitions from `unopened` whose job has not ended.
    opening: BTreeSet<PartitionId>,
    /// Set from a start after an unclean shutdown until both of those are empty.
    is_recovering: bool,
}

impl OpenQueue {
    /// Adds a partition whose log should be opened.
    pub fn push(&mut self, id: PartitionId) {
        self.unopened.push_back(id);
    }

    /// Takes the partition that has waited the longest.
    pub fn pop(&mut self) -> Option<PartitionId> {
        self.unopened.pop_front()
    }

    /// Returns `true` if a partition waits for its turn.
    pub fn has_unopened(&self) -> bool {
        !self.unopened.is_empty()
    }

    /// Returns `true` if more partitions wait than one tick can open.
    pub fn has_backlog(&self) -> bool {
        self.unopened.len() > OPEN_SLICE
    }

    /// Returns the number of logs that may be opened now.
    pub fn free_slot_count(&self) -> usize {
        OPEN_SLICE - self.opening.len()
    }

    /// Returns `true` if a partition waits, and a job may start for it.
    pub fn is_due(&self) -> bool {
        self.has_unopened() && self.free_slot_count() > 0
    }

    /// Records that a job opens the log of a partition from [`Self::pop`]. Requires a free slot.
    pub fn on_job_started(&mut self, id: PartitionId) {
        self.opening.insert(id);
        assert!(self.opening.len() <= OPEN_SLICE, "too many logs are being opened");
    }

    /// Records the end of a partition's log job, whether or not the queue has started it.
    pub fn on_job_ended(&mut self, id: PartitionId) {
        self.opening.remove(&id);
    }

    /// Records that some of the queued logs need recovery.
    pub fn begin_recovery(&mut self) {
        self.is_recovering = true;
    }

    /// Ends the recovery if every log has had its turn. Returns `true` if this call has ended it.
    pub fn maybe_end_recovery(&mut self) -> bool {
        let has_ended = self.is_recovering && self.unopened.is_empty() && self.opening.is_empty();
        if has_ended {
            self.is_recovering = false;
        }
        has_ended
    }

    /// Returns the number of logs that the recovery still waits for, or 0 if there is no recovery.
    pub fn unrecovered_count(&self) -> usize {
        if self.is_recovering { self.unopened.len() + self.opening.len() } else { 0 }
    }
}
