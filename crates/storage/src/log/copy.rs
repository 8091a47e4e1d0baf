//! Support for replacing a log with its copy in another log directory (a future replica).
//!
//! The copy receives batches as a follower does. State that the batches do not contain, such as producers
//! whose records were deleted and epochs without records, is inherited at the end, once the copy has caught
//! up.

use std::sync::Arc;

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::Log;
use crate::error::StorageError;

impl Log {
    /// Returns a counter of truncations and renames. A copy is a prefix of the log only while the counter is
    /// unchanged.
    #[must_use]
    pub fn generation(&self) -> u32 {
        self.sync.generation()
    }

    /// Returns `true` if a timestamp lookup on another thread may open segments by path. The directory must
    /// not be renamed meanwhile.
    #[must_use]
    pub fn has_running_lookup(&self) -> bool {
        Arc::strong_count(&self.lookups) > 1
    }

    /// Returns the offset up to which this log and `other` have the same records: the end of their last
    /// common leader epoch. Returns the lower log start offset if they share no epoch.
    ///
    /// Source: Kafka `ReplicaAlterLogDirsThread`, which runs OffsetForLeaderEpoch against the current
    /// replica.
    #[must_use]
    pub fn common_end(&self, other: &Self) -> Offset {
        let ours = self.leader_epochs();
        if ours.is_empty() || other.leader_epochs().is_empty() {
            // Legacy records have no epoch.
            return self.log_end_offset.min(other.log_end_offset);
        }

        let shared = ours.iter().rev().find_map(|entry| {
            let theirs = other.end_offset_for_epoch(entry.epoch).filter(|end| end.epoch == entry.epoch)?;
            let own = self.end_offset_for_epoch(entry.epoch)?;
            Some(own.end_offset.min(theirs.end_offset))
        });
        shared.unwrap_or(self.log_start_offset.min(other.log_start_offset))
    }

    /// Returns `true` if this log is more recent than `other`, a log of the same replica: it has a later
    /// epoch, or more records of the same epoch. The length alone is not enough, because a follower's log can
    /// be truncated and rewritten.
    #[must_use]
    pub fn is_newer_than(&self, other: &Self) -> bool {
        (self.latest_epoch(), self.log_end_offset) > (other.latest_epoch(), other.log_end_offset)
    }

    /// Prepares this copy to replace `original`, whose records it has. Inherits the state that the batches do
    /// not contain, and rolls so that the next flush persists the producer state. Panics if the copy ends
    /// after the original.
    ///
    /// Errors: the new segment cannot be created. Both logs then remain usable.
    pub fn inherit_from(&mut self, original: &Self, now: Timestamp) -> Result<(), StorageError> {
        let end = self.log_end_offset;
        let original_end = original.log_end_offset;
        assert!(end <= original_end, "the copy ends at {end}, its original at {original_end}");

        if end < original_end {
            self.hole_from.get_or_insert(end);
            self.log_end_offset = original_end;
        }

        self.producers = original.producers.clone();
        self.epochs = original.epochs.clone();
        self.cleaner.inherit_from(&original.cleaner);
        self.delete_records_before(original.log_start_offset);
        if original.deleted_end() < original.log_start_offset {
            self.set_absent_from(original.deleted_end());
        }

        // A roll writes the producer snapshot, but an empty segment is not rolled.
        if self.active().size == 0 {
            self.write_snapshot(self.log_end_offset);
        }
        self.roll(now)
    }
}
