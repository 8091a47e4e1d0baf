//! Preallocation of blocks after the last batch of a fast-growing log.
//!
//! A file that grows without syncs gets blocks allocated past its end, one megabyte at a time, without a
//! change of length. This saves a quarter of the file system's cost for 64 KB appends, which otherwise
//! allocates page by page. Closing, rolling and truncating release the unused blocks. A file that is synced
//! as it grows gets none, because the append would wait for the file system's journal, which the sync is
//! writing.

use super::Log;
use crate::error::StorageError;
use crate::io::DiskFile;

/// Growth in bytes since the last flush from which a segment gets `BLOCKS_AHEAD` bytes preallocated at a
/// time.
const GROWN: u64 = 8 << 20;
const BLOCKS_AHEAD: u64 = 1 << 20;

impl Log {
    /// Preallocates space after an append that ended at `end`. Errors are ignored, because this is only an
    /// optimization.
    #[inline]
    pub(super) fn preallocate_after(&mut self, file: &dyn DiskFile, end: u64) {
        let unsynced = self.sync.grown_to(self.active().base_offset, end);
        let active = self.active_mut();
        if unsynced >= GROWN && end > active.allocated_to {
            // If the disk is full, the next append reports it. Do not retry until the segment has grown past
            // this range.
            active.allocated_to = end + BLOCKS_AHEAD;
            let _ = file.allocate(end, BLOCKS_AHEAD);
        }
    }

    /// Truncates the active segment's file to its batches, which releases the preallocated blocks.
    pub(super) fn trim_preallocation(&mut self) -> Result<(), StorageError> {
        let disk = std::sync::Arc::clone(&self.disk);
        let dir = std::sync::Arc::clone(&self.dir);
        let segment = self.active_mut();
        let size = u64::from(segment.size);
        if segment.allocated_to > size {
            segment.file(&*disk, &dir)?.set_len(size)?;
            segment.is_synced = false;
        }
        segment.allocated_to = 0;
        Ok(())
    }
}
