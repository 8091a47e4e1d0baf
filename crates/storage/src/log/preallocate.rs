//! Preallocation after the last batch: zeros for frequently flushed logs, and blocks for fast-growing ones.
//!
//! Every append to a growing file changes its length, so a sync must also write the file system's journal
//! after the data. If the data overwrites zeros that are already on disk, the sync writes only the data. The
//! active segment is therefore padded with zeros whenever little is appended between flushes.
//!
//! ```text
//!   batches ────────────────┤ zeros ───────┤          closing, rolling and truncating remove the zeros
//!                           └ size         └ reserved_to
//! ```
//! A crash leaves the zeros in the file. Recovery truncates them like any torn tail, and so does Apache
//! Kafka, whose `preallocate` has the same effect.
//!
//! A file that grows without syncs gets blocks allocated past its end, one megabyte at a time, without a
//! change of length. This saves a quarter of the file system's cost for 64 KB appends, which otherwise
//! allocates page by page. Unused blocks are released together with the zeros. A file that is synced as it
//! grows gets no blocks, because the append would wait for the journal that the sync is writing.

use std::io::IoSlice;

use super::Log;
use crate::error::StorageError;
use crate::io::DiskFile;

/// Growth in bytes since the last flush from which a segment gets `BLOCKS_AHEAD` bytes preallocated at a
/// time.
const GROWN: u64 = 8 << 20;
const BLOCKS_AHEAD: u64 = 1 << 20;

static ZEROS: [u8; 32 << 10] = [0; 32 << 10];

impl Log {
    /// Preallocates space after an append that ended at `end`. Errors are ignored, because this is only an
    /// optimization.
    #[inline]
    pub(super) fn preallocate_after(&mut self, file: &dyn DiskFile, end: u64) {
        self.write_zeros_after(file, end);
        let unsynced = self.sync.grown_to(self.active().base_offset, end);
        let active = self.active_mut();
        if unsynced >= GROWN && end > active.allocated_to {
            // If the disk is full, the next append reports it. Do not retry until the segment has grown past
            // this range.
            active.allocated_to = end + BLOCKS_AHEAD;
            let _ = file.allocate(end, BLOCKS_AHEAD);
        }
    }

    /// Writes zeros after an append that ended at `end`, if the log is flushed frequently and has used up its
    /// zeros.
    fn write_zeros_after(&mut self, file: &dyn DiskFile, end: u64) {
        let size = u64::from(self.config.reserve_bytes);
        if size == 0 || end <= self.active().reserved_to {
            return;
        }
        self.active_mut().reserved_to = 0;
        // Never pad beyond `segment.bytes`.
        let reserved_to = (end + size).min(u64::from(self.config.segment_bytes));
        if !self.sync.is_frequent() || reserved_to <= end {
            return;
        }
        let mut slices = Vec::new();
        let mut left = usize::try_from(reserved_to - end).unwrap_or(0);
        while left > 0 {
            let size = left.min(ZEROS.len());
            slices.push(IoSlice::new(&ZEROS[..size]));
            left -= size;
        }
        if file.write_at(&slices, end).is_ok() {
            self.active_mut().reserved_to = reserved_to;
        } else {
            self.has_failed = file.set_len(end).is_err();
        }
    }

    /// Truncates the active segment's file to its batches, which releases the preallocated zeros and blocks.
    pub(super) fn trim_preallocation(&mut self) -> Result<(), StorageError> {
        let (disk, dir) = (std::sync::Arc::clone(&self.disk), std::sync::Arc::clone(&self.dir));
        let segment = self.active_mut();
        let size = u64::from(segment.size);
        if segment.reserved_to.max(segment.allocated_to) > size {
            segment.file(&*disk, &dir)?.set_len(size)?;
            segment.is_synced = false;
        }
        (segment.reserved_to, segment.allocated_to) = (0, 0);
        Ok(())
    }
}
