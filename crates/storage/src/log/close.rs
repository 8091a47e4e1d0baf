//! Closing, deleting and renaming a log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::types::Uuid;

use super::{FlushTicket, Log, Unlink};
use crate::error::StorageError;
use crate::io::{Disk, OpenMode};
use crate::layout::{FileKind, ReplicaDirKind, ReplicaDirName};
use crate::proof::CommittedDeletion;

impl Log {
    /// Writes the indexes and the producer snapshot, and closes the files. The log is durable once the
    /// returned ticket has run (see [`FlushTicket::run_all`]); only then may the clean shutdown marker be
    /// written. May block on disk I/O, even if the log is nonblocking.
    ///
    /// Errors: the disk fails, or the log has failed earlier. The next open must then recover the log.
    pub fn close(mut self) -> Result<FlushTicket, StorageError> {
        self.set_nonblocking(false);
        self.check_usable()?;
        self.restore_open_files();
        self.restore_transaction_indexes()?;

        if self.is_untouched() {
            return Ok(self.idle_ticket());
        }

        let last = self.segments.len() - 1;
        self.ensure_indexes(last)?;
        self.active_mut().index_max_timestamp();

        // The snapshot at the log end offset marks the log as closed cleanly, so this sync comes first.
        self.sync_transaction_index()?;

        self.write_snapshot(self.log_end_offset);
        self.sync.mark_dir_changed();
        self.ticket(true)
    }

    /// Syncs the active segment's transaction index if it may have new entries. Recovery treats a snapshot at
    /// the log end offset as proof of a clean close, so it would not notice a missing entry.
    fn sync_transaction_index(&mut self) -> Result<(), StorageError> {
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let segment = self.active_mut();
        if segment.transactions.loaded().is_empty() {
            return Ok(());
        }

        let path = segment.path(&dir, FileKind::TransactionIndex);
        segment.transactions.spill(&*disk, &path)?;
        disk.open(&path, OpenMode::Existing)?.sync_data()?;
        disk.sync_dir(&dir)
    }

    /// Renames the directory to its `-delete` name, and returns the job that removes it. `unique_id` must be
    /// random.
    ///
    /// Afterwards, every path operation of the log and its pending jobs fails with `NotFound`, because the
    /// name may be reused.
    pub fn delete(&self, proof: CommittedDeletion, unique_id: Uuid) -> Result<Unlink, StorageError> {
        self.fence.fence(|disk| delete_replica(disk, &self.dir, proof, unique_id))
    }

    /// Like [`Self::delete`], but the directory gets its `-stray` name, and stays. Returns its new path.
    pub fn mark_stray(&self, unique_id: Uuid) -> Result<PathBuf, StorageError> {
        self.fence.fence(|disk| mark_stray(disk, &self.dir, unique_id))
    }

    /// Renames the log's directory (`-future` to current, or current to `-stray`). The log stays usable, and
    /// the next flush syncs the rename.
    pub fn rename_dir(&mut self, dir: &Path) -> Result<(), StorageError> {
        self.disk.rename(&self.dir, dir)?;
        self.dir = Arc::from(dir);
        self.index_block = None;
        self.sync.on_rename();
        // The parent directory has a new entry.
        self.sync.mark_new();
        Ok(())
    }
}

/// Like [`Log::delete`], for a directory whose log is not open and may be impossible to open.
pub fn delete_replica(
    disk: &dyn Disk,
    dir: &Path,
    _: CommittedDeletion,
    unique_id: Uuid,
) -> Result<Unlink, StorageError> {
    let deleted = suffixed(dir, ReplicaDirKind::Delete, unique_id);
    disk.rename(dir, &deleted)?;
    Ok(Unlink::dir(deleted))
}

/// Like [`Log::mark_stray`], for a directory whose log is not open.
pub fn mark_stray(disk: &dyn Disk, dir: &Path, unique_id: Uuid) -> Result<PathBuf, StorageError> {
    let stray = suffixed(dir, ReplicaDirKind::Stray, unique_id);
    disk.rename(dir, &stray)?;
    Ok(stray)
}

/// Returns the path that the replica directory `dir` has with the suffix of `kind`.
pub(crate) fn suffixed(dir: &Path, kind: ReplicaDirKind, unique_id: Uuid) -> PathBuf {
    match dir.file_name().and_then(|name| name.to_str()).and_then(ReplicaDirName::parse) {
        Some(name) => {
            dir.with_file_name(ReplicaDirName::suffixed(name.topic_partition, kind, unique_id).as_str())
        }
        None => dir.with_added_extension(format!("{unique_id}{}", kind.suffix())),
    }
}
