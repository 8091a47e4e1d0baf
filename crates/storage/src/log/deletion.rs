//! The ways in which other crates destroy a log's records. Each takes a [proof](crate::proof).

use ottla_protocol::time::Timestamp;

use super::{Log, Unlink};
use crate::error::StorageError;
use crate::proof::{ApprovedPatch, DeletedPrefix, Divergence, Superseded};

impl Log {
    /// Raises the log start offset, at most to the log end offset. It is durable after the next flush, once
    /// [`Self::log_start_checkpoint`] has reached it. Retention then deletes the segments below it.
    pub fn delete_prefix(&mut self, deleted: DeletedPrefix) {
        self.delete_records_before(deleted.end().min(self.log_end_offset));
        self.delete_absent_before(deleted.end());
    }

    /// Like [`Self::delete_prefix`], for obsolete records that may reappear after a crash.
    pub fn delete_prefix_lazily(&mut self, deleted: DeletedPrefix) {
        self.advance_log_start_offset(deleted.end().min(self.log_end_offset));
    }

    /// Removes the divergent records, and the whole batch that has the first one. The caller must lower the
    /// high watermark to the new end. Blocks on disk I/O, unless only epochs without records are removed.
    pub fn truncate(&mut self, divergence: Divergence, now: Timestamp) -> Result<Unlink, StorageError> {
        self.truncate_to(divergence.offset(), now)
    }

    /// Closes the log durably, and replaces corrupt ranges. The caller must open the log again. Blocks on
    /// disk I/O. Errors: the disk fails. Each range is then either patched or still corrupt.
    pub fn close_and_apply(self, patches: Vec<ApprovedPatch>) -> Result<(), StorageError> {
        self.close_and_patch(patches.into_iter().map(ApprovedPatch::into_patch).collect())
    }

    /// Removes all local records, and continues the log at [`Superseded::offset`]. Blocks on disk I/O.
    pub fn restart(&mut self, superseded: &Superseded, now: Timestamp) -> Result<Unlink, StorageError> {
        match superseded.remote() {
            Some(start) => self.restart_at(start, now),
            None => self.truncate_fully_and_start_at(superseded.offset(), None, now),
        }
    }
}
