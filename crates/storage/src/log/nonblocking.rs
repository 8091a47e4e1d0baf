//! The nonblocking mode, in which a log neither syncs nor scans a segment
//! (docs/design/durability.md#log-jobs).
//!
//! An operation that needs such work records it, and fails with [`StorageError::is_would_block`]. The log
//! stays usable. Its owner calls [`Log::run_deferred_work`] on another thread, and repeats the operation.

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::Log;
use super::holes::shortened_segment;
use crate::error::StorageError;

/// Work that a nonblocking log has refused to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeferredWork {
    /// The sync of the active segment after a truncation, which a roll needs.
    SyncTruncation,
    /// The offset index and the time index of the segment with this base offset.
    RebuildIndexes(Offset),
    /// The transaction index of the segment with this base offset.
    RebuildTransactions(Offset),
    /// Every transaction index whose file has disappeared.
    RestoreTransactionIndexes,
    /// The last steps of a truncation, after they have failed once.
    CompleteTruncation,
    /// The producer snapshot at this offset.
    RebuildSnapshot(Offset),
    /// The verification of the segment with this base offset, after a read of it has failed.
    FindCorruptRanges(Offset),
    /// The same, after the scrubber has found a fault on the disk, which the page cache may hide.
    CheckScrubbedSegment(Offset),
}

impl Log {
    /// Enters or leaves the nonblocking mode. A log is blocking when it is created or opened. It must be
    /// blocking to be truncated, unless the truncation removes no record.
    pub const fn set_nonblocking(&mut self, is_nonblocking: bool) {
        self.is_nonblocking = is_nonblocking;
    }

    /// Returns `true` if an operation has failed for lack of work that [`Self::run_deferred_work`] does.
    #[must_use]
    pub const fn has_deferred_work(&self) -> bool {
        self.deferred.is_some()
    }

    /// Does the work that the last operation to fail with [`StorageError::is_would_block`] needed. Blocks on
    /// disk I/O, and panics if the log is nonblocking.
    ///
    /// Errors: the disk failed. The operation then defers the work again.
    pub fn run_deferred_work(&mut self, now: Timestamp) -> Result<(), StorageError> {
        assert!(!self.is_nonblocking, "deferred work needs a blocking log");
        let result = match self.deferred.take() {
            None => Ok(()),
            Some(DeferredWork::SyncTruncation) => self.sync_truncation(),
            Some(DeferredWork::RebuildIndexes(base_offset)) => {
                // Retention or compaction may have removed the segment.
                let Some(index) = self.segments.index_of(base_offset) else { return Ok(()) };
                self.rebuild_indexes(index).map(drop)
            }
            Some(DeferredWork::RebuildTransactions(base_offset)) => {
                self.recover_transaction_index(base_offset)
            }
            Some(DeferredWork::RestoreTransactionIndexes) => self.restore_transaction_indexes(),
            Some(DeferredWork::CompleteTruncation) => self.complete_truncation(),
            Some(DeferredWork::RebuildSnapshot(offset)) => self.rebuild_snapshot(offset),
            Some(DeferredWork::CheckScrubbedSegment(base_offset)) => {
                self.check_scrubbed_segment(base_offset, now)
            }
            Some(DeferredWork::FindCorruptRanges(base_offset)) => self.check_segment(base_offset, now),
        };

        // If the segment's file was removed or cut short, the work would fail again on every attempt. The
        // segment is checked instead.
        match result.as_ref().err().and_then(shortened_segment) {
            Some(base_offset) => self.check_segment(base_offset, now),
            None => result,
        }
    }

    /// Records `work` and fails if the log is nonblocking. Call it before the work changes anything.
    pub(super) fn defer_if_nonblocking(&mut self, work: DeferredWork) -> Result<(), StorageError> {
        let result = self.check_blocking();
        if result.is_err() {
            self.deferred = Some(work);
        }
        result
    }

    /// Fails if the log is nonblocking.
    pub(super) fn check_blocking(&self) -> Result<(), StorageError> {
        if self.is_nonblocking { Err(StorageError::would_block(&self.dir)) } else { Ok(()) }
    }
}
