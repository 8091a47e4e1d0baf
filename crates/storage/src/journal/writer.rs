//! One journal file: appending commits to it, and reusing it after a trim.
//!
//! A sync of a file that has grown must also write the file system's own journal, which takes half as long
//! again. So files are reused, and a file's first use writes zeros ahead of small commits.

use std::io::IoSlice;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use ottla_protocol::planted::{Bug, has_bug};

use super::format::{BLOCK_SIZE, COMMIT_HEADER_SIZE, Predecessor, commit_header, commit_size};
use crate::error::StorageError;
use crate::io::{Disk, DiskFile, OpenMode};
use crate::layout::JournalFileName;

/// A file that must grow for a commit of at most this number of bytes grows by almost all of [`ZEROS`].
const SMALL_COMMIT_MAX: usize = 32 << 10;

/// Padding for commits. It is on the heap, because an array would be stored in the binary.
static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; 256 << 10]);

/// A journal file of this process.
#[derive(Debug)]
pub(super) struct JournalFile {
    name: JournalFileName,
    /// Size in bytes from which the file is full.
    capacity: u64,
    /// `None` until the first commit creates the file.
    file: Option<Arc<dyn DiskFile>>,
    /// Whether the name is durable. Commits under a name that a crash can undo would be lost, or would look
    /// like corruption of the previous use.
    is_name_synced: bool,
    previous: Predecessor,
    /// Position of the next commit.
    position: u64,
    /// Length of the file in bytes.
    length: u64,
}

impl JournalFile {
    pub(super) fn new(name: JournalFileName, capacity: u64) -> Self {
        Self {
            name,
            capacity,
            file: None,
            is_name_synced: false,
            previous: Predecessor::default(),
            position: 0,
            length: 0,
        }
    }

    /// Returns the size of the commits in bytes.
    pub(super) const fn size(&self) -> u64 {
        self.position
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.position == 0
    }

    /// Makes this file the successor of `full`.
    pub(super) const fn follow(&mut self, full: &Self) {
        self.previous = Predecessor { salt: full.name.salt, size: full.position };
    }

    /// Writes and syncs one commit with the entries in `parts`. If `syncs_dir`, the log directory is synced
    /// first. After a transient error the next commit takes the same position.
    pub(super) fn append(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        parts: &[Vec<u8>],
        syncs_dir: bool,
    ) -> Result<(), StorageError> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(disk.open(&self.name.in_dir(dir), OpenMode::Truncate)?),
        };

        if (syncs_dir || !self.is_name_synced) && !has_bug(Bug::ForgetDirectorySync) {
            disk.sync_dir(dir)?;
            self.is_name_synced = true;
        }

        debug_assert!(
            self.position.is_multiple_of(BLOCK_SIZE as u64),
            "recovery seeks commits only at blocks"
        );
        let entries_size: usize = parts.iter().map(Vec::len).sum();
        let size = commit_size(entries_size);
        let end = self.position + size as u64;

        // A sync is slower if the file has grown. So a small commit that extends the file also writes zeros
        // for the next commits to overwrite, up to the file's capacity.
        let ahead = if end > self.length && size <= SMALL_COMMIT_MAX { ZEROS.len() - BLOCK_SIZE } else { 0 };
        let ahead = self.capacity.saturating_sub(end).min(ahead as u64) as usize;

        let header = commit_header(self.name.salt, self.previous, parts);
        let zeros = &ZEROS[..size - COMMIT_HEADER_SIZE - entries_size + ahead];
        let slices = [&header[..]].into_iter().chain(parts.iter().map(Vec::as_slice)).chain([zeros]);
        file.write_at(&slices.map(IoSlice::new).collect::<Vec<_>>(), self.position)?;

        match file.sync_data() {
            Err(_) if has_bug(Bug::IgnoreFailedSync) => {}
            synced => synced?,
        }

        self.position = end;
        self.length = self.length.max(end + ahead as u64);
        Ok(())
    }

    /// Discards the commits by renaming the file to `name`, whose salt they do not have. A file that has
    /// grown far beyond its capacity is truncated to it.
    pub(super) fn reuse(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        name: JournalFileName,
    ) -> Result<(), StorageError> {
        disk.rename(&self.name.in_dir(dir), &name.in_dir(dir))?;
        self.name = name;
        self.is_name_synced = false;
        self.position = 0;

        // If this sync fails, the flag stays unset, and the next commit syncs the directory first.
        disk.sync_dir(dir)?;
        self.is_name_synced = true;

        if self.length / 2 > self.capacity
            && let Some(file) = &self.file
        {
            file.set_len(self.capacity)?;
            self.length = self.capacity;
        }
        Ok(())
    }
}
