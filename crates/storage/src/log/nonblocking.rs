//! The nonblocking mode, in which a log neither syncs nor scans a segment
//! (docs/design/durability.md#log-jobs).
//!
//! An operation that needs such work records it, and fails with [`StorageError::is_would_block`]. The log
//! stays usable. Its owner calls [`Log::run_deferred_work`] on another thread, and repeats the operation.

use std::path::Path;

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

/// The mode of a log, and the work that it has deferred.
///
/// Invariant: only a blocking log takes the work to run it. A nonblocking one would defer it again.
#[derive(Debug, Default)]
pub(super) struct Deferral {
    /// Operations fail instead of syncing or scanning a segment.
    is_nonblocking: bool,
    /// The work that was deferred last. It replaces any earlier work, whose operation defers that again when
    /// it is repeated.
    work: Option<DeferredWork>,
}

impl Deferral {
    /// Returns the work that waits for [`Log::run_deferred_work`].
    pub(super) const fn work(&self) -> Option<DeferredWork> {
        self.work
    }

    /// Fails if the log in `dir` is nonblocking.
    pub(super) fn check_blocking(&self, dir: &Path) -> Result<(), StorageError> {
        if self.is_nonblocking { Err(StorageError::would_block(dir)) } else { Ok(()) }
    }

    /// Records `work` and fails if the log in `dir` is nonblocking. Call it before the work changes anything.
    pub(super) fn defer_if_nonblocking(
        &mut self,
        dir: &Path,
        work: DeferredWork,
    ) -> Result<(), StorageError> {
        self.request_if_nonblocking(work);
        self.check_blocking(dir)
    }

    /// Records `work` if the log is nonblocking, for an operation that has already failed.
    pub(super) const fn request_if_nonblocking(&mut self, work: DeferredWork) {
        if self.is_nonblocking {
            self.request(work);
        }
    }

    /// Records `work` in either mode.
    pub(super) const fn request(&mut self, work: DeferredWork) {
        self.work = Some(work);
    }

    const fn set_nonblocking(&mut self, is_nonblocking: bool) {
        self.is_nonblocking = is_nonblocking;
    }

    /// Removes and returns the work, in order to run it. Panics if the log is nonblocking.
    fn take(&mut self) -> Option<DeferredWork> {
        assert!(!self.is_nonblocking, "deferred work needs a blocking log");
        self.work.take()
    }
}

impl Log {
    /// Enters or leaves the nonblocking mode. A log is blocking when it is created or opened. It must be
    /// blocking to be truncated, unless the truncation removes no record.
    pub const fn set_nonblocking(&mut self, is_nonblocking: bool) {
        self.deferral.set_nonblocking(is_nonblocking);
    }

    /// Returns `true` if an operation has failed for lack of work that [`Self::run_deferred_work`] does.
    #[must_use]
    pub const fn has_deferred_work(&self) -> bool {
        self.deferral.work().is_some()
    }

    /// Does the work that the last operation to fail with [`StorageError::is_would_block`] needed. Blocks on
    /// disk I/O, and panics if the log is nonblocking.
    ///
    /// Errors: the disk failed. The operation then defers the work again.
    pub fn run_deferred_work(&mut self, now: Timestamp) -> Result<(), StorageError> {
        let result = match self.deferral.take() {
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
}
