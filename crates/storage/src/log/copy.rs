//! What a copy of a log in another directory needs to take the log's place.
//!
//! The copy gets its batches as a follower does. What batches do not tell (producers whose records retention has taken, epochs
//! without records) it takes over at the end, when both logs end at the same offset.

use std::sync::Arc;

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::Log;
use crate::error::StorageError;

impl Log {
    /// Counts truncations and renames: a copy of the log is behind it only as long as this stays the same.
    #[must_use]
    pub const fn generation(&self) -> u32 {
        self.sync.generation()
    }

    /// Whether a search by timestamp, on another thread, reads the segments by their names: the directory must keep its own.
    #[must_use]
    pub fn is_searched(&self) -> bool {
        Arc::strong_count(&self.lookups) > 1
    }

    /// The offset up to which this log holds the same records as `other`, by their leader epochs: the end of the last epoch
    /// that both have. The log start offset if they share none.
    ///
    /// Source: Kafka `ReplicaAlterLogDirsThread`, which asks OffsetForLeaderEpoch of the current replica.
    #[must_use]
    pub fn common_end(&self, other: &Self) -> Offset {
        let ours = self.leader_epochs();
        if ours.is_empty() || other.leader_epochs().is_empty() {
            // Records of old have no epoch.
            return self.log_end_offset.min(other.log_end_offset);
        }
        let shared = ours.iter().rev().find_map(|entry| {
            let theirs = other.end_offset_for_epoch(entry.epoch).filter(|end| end.epoch == entry.epoch)?;
            let own = self.end_offset_for_epoch(entry.epoch)?;
            Some(own.end_offset.min(theirs.end_offset))
        });
        shared.unwrap_or(self.log_start_offset)
    }

    /// Whether this log goes on where `other`, a log of the same replica, has stopped: it has a later epoch, or more of the same one. Its
    /// length alone does not tell, since a follower's log is cut and written anew.
    #[must_use]
    pub fn is_newer_than(&self, other: &Self) -> bool {
        (self.latest_epoch(), self.log_end_offset) > (other.latest_epoch(), other.log_end_offset)
    }

    /// Takes the place of `original`, whose records it has: takes over what its batches do not tell, and begins a new segment, so
    /// that the producer state is on the disk with the next flush. Panics if it ends behind the original.
    ///
    /// Errors: the new segment cannot be made. Then nothing has changed that matters: both logs go on.
    pub fn take_over(&mut self, original: &Self, now: Timestamp) -> Result<(), StorageError> {
        let (end, original_end) = (self.log_end_offset, original.log_end_offset);
        assert!(end <= original_end, "the copy ends at {end}, its original at {original_end}");
        if end < original_end {
            self.hole_from.get_or_insert(end);
            self.log_end_offset = original_end;
        }
        self.producers = original.producers.clone();
        self.epochs = original.epochs.clone();
        self.cleaned_up_to = original.cleaned_up_to;
        self.delete_records_before(original.log_start_offset);
        if self.active().size == 0 {
            self.write_snapshot(self.log_end_offset);
        }
        self.roll(now)
    }
}
