//! The end of a log's use: a clean close, deletion, another name.

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::types::Uuid;

use super::{FlushTicket, Log, Unlink};
use crate::error::StorageError;
use crate::io::{Disk, OpenMode};
use crate::layout::{FileKind, ReplicaDirKind, ReplicaDirName};

impl Log {
    /// Writes out indexes and producer state and lets go of the files. Nothing of the log is lost once the ticket was run (see
    /// [`FlushTicket::run_all`]); then the clean shutdown marker may be written.
    ///
    /// Errors: the disk fails, or an append could not be taken back. Then the log must be recovered when it is opened again.
    pub fn close(mut self) -> Result<FlushTicket, StorageError> {
        self.check_usable()?;
        self.restore_transaction_indexes()?;
        if self.is_untouched() {
            return Ok(self.idle_ticket());
        }
        self.cut_reserve()?;
        let last = self.segments.len() - 1;
        self.ensure_indexes(last)?;
        self.active_mut().note_max_timestamp();
        self.sync_transaction_index()?;
        self.write_snapshot(self.log_end_offset);
        self.sync.note_dir_change();
        self.ticket(true)
    }

    /// Syncs the active segment's transaction index, if it has entries and may have new ones. After a crash the snapshot at the log's end
    /// says that the log was closed; an entry that had not reached the disk by then would be missed by nobody.
    fn sync_transaction_index(&mut self) -> Result<(), StorageError> {
        let (disk, dir) = (Arc::clone(&self.disk), Arc::clone(&self.dir));
        let segment = self.active_mut();
        if segment.transactions.loaded().is_empty() {
            return Ok(());
        }
        let path = segment.path(&dir, FileKind::TransactionIndex);
        segment.transactions.spill(&*disk, &path)?;
        disk.open(&path, OpenMode::Existing)?.sync_data()?;
        disk.sync_dir(&dir)
    }

    /// Renames the directory to its `-delete` name; the files go when the answer is run. `unique_id` must be random.
    ///
    /// Afterwards the log and its pending jobs fail with `NotFound` on every path: the name may be reused.
    pub fn delete(&self, unique_id: Uuid) -> Result<Unlink, StorageError> {
        self.fence.fence(|disk| delete_replica(disk, &self.dir, unique_id))
    }

    /// Renames the directory, and goes on in it (`-future` to current, current to `-stray`). The rename is synced with the next
    /// flush.
    pub fn rename_dir(&mut self, dir: &Path) -> Result<(), StorageError> {
        self.disk.rename(&self.dir, dir)?;
        self.dir = Arc::from(dir);
        self.index_block = None;
        self.sync.note_rename();
        // The parent has a new entry.
        self.sync.note_new();
        Ok(())
    }
}

/// [`Log::delete`] for a directory whose log need not be open, nor fit to be opened.
pub fn delete_replica(disk: &dyn Disk, dir: &Path, unique_id: Uuid) -> Result<Unlink, StorageError> {
    let name = dir.file_name().and_then(|name| name.to_str()).and_then(ReplicaDirName::parse);
    let dir = match name {
        Some(name) => {
            let name = ReplicaDirName::suffixed(name.topic_partition, ReplicaDirKind::Delete, unique_id);
            let deleted = dir.with_file_name(name.as_str());
            disk.rename(dir, &deleted)?;
            deleted
        }
        // A directory by another name is none that a scan would take for a replica.
        None => dir.to_path_buf(),
    };
    Ok(Unlink::dir(dir))
}
