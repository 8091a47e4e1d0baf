//! Reads that leave the page cache as it is, for the scrubber (docs/design/recovery.md#scrubber).

use std::io::IoSliceMut;
use std::num::NonZero;

use rustix::fs::{self, Advice, OFlags};
use rustix::io::{Errno, ReadWriteFlags};

use super::{PosixFile, retry};
use crate::io::{Operation, StorageError};

/// Alignment in bytes of the memory, the position and the size of a direct read.
const ALIGNMENT: usize = 4096;

impl PosixFile {
    /// Reads from the device, or like [`Self::read_once`] if the file system rejects that.
    pub(super) fn read_direct(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        let failed = |errno| self.failed(Operation::Read, errno);
        let result =
            fs::fcntl_setfl(&self.fd, OFlags::DIRECT).and_then(|()| self.read_aligned(buffer, position));
        match result {
            Err(Errno::INVAL | Errno::OPNOTSUPP) => {
                fs::fcntl_setfl(&self.fd, OFlags::empty()).map_err(failed)?;
                self.read_once(buffer, position)
            }
            result => result.map_err(failed),
        }
    }

    /// Reads through the page cache, and evicts the range again from its first page that was not cached.
    pub(super) fn read_once(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        self.disable_readahead();
        // Since Linux 6.3, this hint keeps the read from counting as a use of the pages.
        let _ = fs::fadvise(&self.fd, 0, None, Advice::NoReuse);

        let slices = &mut [IoSliceMut::new(buffer)];
        let cached_size =
            match retry(|| rustix::io::preadv2(&self.fd, slices, position, ReadWriteFlags::NOWAIT)) {
                Ok(size) => size,
                Err(Errno::AGAIN) => 0,
                // The file system cannot report which pages are cached, so none may be evicted.
                Err(_) => return self.read_through_cache(buffer, position),
            };

        let loaded_from = position + cached_size as u64;
        let loaded_size = self.read_through_cache(&mut buffer[cached_size..], loaded_from)?;
        if let Some(size) = NonZero::new(loaded_size as u64) {
            // This fails only for files without a page cache.
            let _ = fs::fadvise(&self.fd, loaded_from, Some(size), Advice::DontNeed);
        }
        Ok(cached_size + loaded_size)
    }

    /// Reads the whole blocks around a range, and copies the range to `buffer`.
    fn read_aligned(&self, buffer: &mut [u8], position: u64) -> Result<usize, Errno> {
        let lead_size = (position % ALIGNMENT as u64) as usize;
        let start = position - lead_size as u64;
        let size = (lead_size + buffer.len()).next_multiple_of(ALIGNMENT);
        let mut memory = vec![0_u8; size + ALIGNMENT];
        let padding = memory.as_ptr().align_offset(ALIGNMENT);
        let blocks = &mut memory[padding..padding + size];

        let mut done = 0;
        while done < size {
            let read = retry(|| rustix::io::pread(&self.fd, &mut blocks[done..], start + done as u64))?;
            done += read;
            let is_end_of_file = read == 0 || !read.is_multiple_of(ALIGNMENT);
            if is_end_of_file {
                break;
            }
        }

        let copied_size = done.saturating_sub(lead_size).min(buffer.len());
        buffer[..copied_size].copy_from_slice(&blocks[lead_size..lead_size + copied_size]);
        Ok(copied_size)
    }
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use crate::io::posix::PosixDisk;
    use crate::io::{Disk, OpenMode};

    #[test]
    fn uncached_reads_return_any_range_including_unsynced_bytes() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("a");
        let content: Vec<u8> = (0..=250).cycle().take(10_000).collect();
        let writer = PosixDisk.open(&path, OpenMode::Create).unwrap();
        writer.write_at(&[IoSlice::new(&content)], 0).unwrap();

        for mode in [OpenMode::ReadDirect, OpenMode::ReadOnce] {
            let file = PosixDisk.open(&path, mode).unwrap();
            for (position, size) in [(0, 4096), (1, 1), (4095, 4098), (9000, 5000), (10_001, 7), (20_000, 7)]
            {
                let mut buffer = vec![0; size];
                let read = file.read_at(&mut buffer, position as u64).unwrap();
                let expected: Vec<u8> = content.iter().copied().skip(position).take(size).collect();
                assert_eq!(buffer[..read], expected, "{mode:?} at {position}");
                writer.evict_clean_pages(0);
            }
        }
    }
}
