//! The leader epoch checkpoint of a log, which the log and its flush tickets write on different threads.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use crate::checkpoint::format_epochs;
use crate::error::StorageError;
use crate::io::{Disk, OpenMode, replace_file};
use crate::layout::{LEADER_EPOCH_CHECKPOINT, TEMPORARY_SUFFIX};
use crate::leader_epochs::EpochEntry;

/// The leader epochs that the checkpoint should have, and the version of them that it has.
///
/// Invariants:
/// * `written_version <= version`. The checkpoint is up to date if they are equal.
/// * A write is skipped if a later version has been written. For example, a ticket from before a truncation
///   must not restore the epochs that the truncation has replaced.
#[derive(Debug, Default)]
pub(super) struct EpochCheckpoint {
    /// The entries of the current version, or `None` if the checkpoint's content is unknown.
    entries: Option<Vec<EpochEntry>>,
    /// Number of changes of `entries` since the log was opened.
    version: u64,
    /// The version that the checkpoint is known to have.
    written_version: u64,
    /// The version that was written last. The lock is held during the write, so that there is only one
    /// writer.
    writer: Arc<Mutex<u64>>,
}

/// A leader epoch checkpoint that a flush ticket must write.
#[derive(Debug)]
pub(super) struct EpochsWrite {
    text: String,
    version: u64,
    writer: Arc<Mutex<u64>>,
}

impl EpochCheckpoint {
    /// Returns the number of changes since the log was opened.
    pub(super) const fn version(&self) -> u64 {
        self.version
    }

    /// Returns `true` if the current version has exactly these entries.
    pub(super) fn has_entries(&self, entries: &[EpochEntry]) -> bool {
        self.entries.as_deref() == Some(entries)
    }

    /// Records that the checkpoint of a log that is being opened holds these entries.
    pub(super) fn on_loaded(&mut self, entries: &[EpochEntry]) {
        self.entries = Some(entries.to_vec());
    }

    /// Marks the checkpoint as stale, so that it is rewritten.
    pub(super) fn invalidate(&mut self) {
        self.entries = None;
    }

    /// Sets the entries to checkpoint. Returns the write for a flush ticket, unless the checkpoint has them.
    pub(super) fn update(&mut self, entries: &[EpochEntry]) -> Option<EpochsWrite> {
        if !self.has_entries(entries) {
            self.begin_version(entries);
        }

        if self.version <= self.written_version {
            return None;
        }
        Some(EpochsWrite {
            text: format_epochs(entries),
            version: self.version,
            writer: Arc::clone(&self.writer),
        })
    }

    /// Records that a ticket has run, which was created when `version` was the current one.
    pub(super) fn on_flushed(&mut self, version: u64) {
        self.written_version = self.written_version.max(version);
    }

    /// Replaces the checkpoint at once, with `entries`. Blocks on disk I/O.
    pub(super) fn write(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        entries: &[EpochEntry],
    ) -> Result<(), StorageError> {
        self.begin_version(entries);

        let mut written = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        debug_assert!(*written < self.version, "no ticket has the version that has just begun");
        replace_file(disk, &dir.join(LEADER_EPOCH_CHECKPOINT), format_epochs(entries).as_bytes())?;

        *written = self.version;
        self.written_version = self.version;
        Ok(())
    }

    fn begin_version(&mut self, entries: &[EpochEntry]) {
        self.version += 1;
        self.entries = Some(entries.to_vec());
    }
}

impl EpochsWrite {
    /// Replaces the checkpoint, and syncs `dir`. Returns `false`, and does nothing, if this version or a
    /// later one has been written. Blocks on disk I/O.
    pub(super) fn run(&self, disk: &dyn Disk, dir: &Path) -> Result<bool, StorageError> {
        let mut written = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        if *written >= self.version {
            return Ok(false);
        }

        replace_file(disk, &dir.join(LEADER_EPOCH_CHECKPOINT), self.text.as_bytes())?;
        *written = self.version;
        Ok(true)
    }

    /// Like [`Self::run`], but only writes a temporary file, and returns its path. The caller must sync that
    /// file, and rename it to the checkpoint.
    pub(super) fn write_temporary(
        &self,
        disk: &dyn Disk,
        dir: &Path,
    ) -> Result<Option<PathBuf>, StorageError> {
        let mut written = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        if *written >= self.version {
            return Ok(None);
        }

        let temporary = dir.join(format!("{LEADER_EPOCH_CHECKPOINT}{TEMPORARY_SUFFIX}"));
        let file = disk.open(&temporary, OpenMode::Truncate)?;
        file.write_at(&[IoSlice::new(self.text.as_bytes())], 0)?;
        *written = self.version;
        Ok(Some(temporary))
    }
}
