//! Corrupt ranges below the log start offset that may have held a transaction marker
//! (docs/design/recovery.md#corrupt-ranges).
//!
//! No replica serves such a marker any more, and without it the transaction would stay open forever. But the
//! records before the marker are deleted too, so its outcome does not matter. The log therefore forgets all
//! that precedes the range, and has the same producer state as a new replica.

use super::{KeptRange, Log, Unlink};
use crate::error::StorageError;

impl Log {
    /// Returns `true` if `range` may have a marker that cannot be fetched, because it is deleted.
    pub(super) fn may_have_deleted_marker(&self, range: &KeptRange) -> bool {
        range.may_hold_marker && range.offsets.start < self.log_start_offset
    }

    /// Removes the segments below the log start offset and the state that was derived from them, before the
    /// log is closed. Needs no space for records, so it also works on a full disk. Blocks on disk I/O.
    pub(super) fn forget_deleted_segments(&mut self) -> Result<(), StorageError> {
        // A crash must not bring back the records whose outcomes are forgotten.
        self.set_nonblocking(false);
        self.delete_records_before(self.log_start_offset);
        let flushed = self.ticket(true)?.run()?;
        self.mark_flushed(&flushed);

        let count = self.segment_of(self.log_start_offset);
        let first_kept = self.segments[count].base_offset;
        if self.corrupt.first_unreplayed().is_some_and(|segment| segment <= first_kept) {
            self.corrupt.mark_unreplayed(&*self.disk, &self.dir, first_kept)?;
        }
        self.snapshots.remove_below(&*self.disk, &self.dir, first_kept.next())?;
        if first_kept == self.log_end_offset {
            // Closing the log writes a snapshot at this offset again, which must not have the old state.
            self.producers.clear();
        }

        let mut unlink = Unlink::default();
        for _ in 0..count {
            self.drop_segment(0, &mut unlink)?;
        }
        unlink.run(&*self.disk)
    }
}
