//! Snapshot files of the metadata log: listing, reading, writing and deletion.
//!
//! A snapshot is written as `.checkpoint.part`, synced, and renamed. An obsolete one is first renamed to
//! `.checkpoint.deleted`, so that a crash cannot leave a snapshot with a gap between it and the log. Source:
//! KIP-630; Kafka `KafkaRaftLog`, `Snapshots`.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_metadata::snapshot::{self, Snapshot, SnapshotError};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};
use ottla_replication::quorum::OffsetAndEpoch;
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, DiskFile, EntryKind, OpenMode, read_file};
use ottla_storage::layout::{CHECKPOINT_SUFFIX, DELETED_SUFFIX, PART_SUFFIX, SnapshotName};

use super::batch::MetadataReadError;

/// Maximum size of a snapshot in bytes. A larger file is not read into memory.
pub(super) const SNAPSHOT_SIZE_MAX: u64 = 4 << 30;

/// Number of bytes read to decode a snapshot's first batch: the header and the voters.
const BEGINNING_SIZE: usize = 64 << 10;

/// The snapshot that formatting writes. Ottla and Kafka up to 4.3 write it only for a dynamic quorum, and
/// only with the voters. Kafka 4.4 writes it for every controller, and stores the bootstrap records in it
/// instead of in `bootstrap.checkpoint`. Source: Kafka `QuorumController.handleLoadBootstrap`.
pub(crate) const BOOTSTRAP_SNAPSHOT: SnapshotName = SnapshotName { offset: Offset::ZERO, epoch: 0 };

/// Cached attributes of a snapshot file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotFile {
    /// Size in bytes.
    pub(crate) size: u64,
    /// Append time of the last record that it contains, if it was read or written by this process.
    pub(crate) last_contained_log_timestamp: Option<Timestamp>,
}

/// The snapshots of a metadata log.
#[derive(Debug)]
pub(crate) struct Snapshots {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    files: BTreeMap<SnapshotName, SnapshotFile>,
}

impl Snapshots {
    /// Lists the snapshots in `dir`, and removes the leftovers of interrupted writes and deletions.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<Self, StorageError> {
        let mut files = BTreeMap::new();
        for entry in disk.list(dir)? {
            let path = dir.join(&entry.name);
            if entry.kind == EntryKind::File
                && let Some(name) = SnapshotName::parse(&entry.name)
            {
                let size = disk.stat(&path)?.map_or(0, |stat| stat.size);
                files.insert(name, SnapshotFile { size, last_contained_log_timestamp: None });
            } else if is_leftover(&entry.name) {
                disk.remove_file(&path)?;
            }
        }
        Ok(Self { disk, dir: dir.to_path_buf(), files })
    }

    /// Returns the snapshot with the highest end offset.
    pub(crate) fn newest(&self) -> Option<SnapshotName> {
        self.files.last_key_value().map(|(name, _)| *name)
    }

    /// Returns the snapshots from oldest to newest.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SnapshotName, SnapshotFile)> + '_ {
        self.files.iter().map(|(name, file)| (*name, *file))
    }

    /// Returns the total size of all snapshots, in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.files.values().map(|file| file.size).sum()
    }

    /// Returns the path of a snapshot.
    pub(crate) fn path(&self, name: SnapshotName) -> PathBuf {
        self.dir.join(name.to_string())
    }

    /// Reads a snapshot.
    pub(crate) fn read(&mut self, name: SnapshotName) -> Result<Snapshot, MetadataReadError> {
        let (snapshot, size) = read_snapshot(&*self.disk, &self.path(name))?;
        let timestamp = Some(snapshot.last_contained_log_timestamp);
        self.files.insert(name, SnapshotFile { size, last_contained_log_timestamp: timestamp });
        Ok(snapshot)
    }

    /// Stops using a snapshot, and leaves its file.
    pub(super) fn forget(&mut self, name: SnapshotName) {
        self.files.remove(&name);
    }

    /// Opens a snapshot file, and returns it with its size in bytes.
    pub(crate) fn open_file(&self, name: SnapshotName) -> Result<(Arc<dyn DiskFile>, u64), StorageError> {
        let file = self.disk.open(&self.path(name), OpenMode::ReadOnly)?;
        let size = self.files.get(&name).map_or(0, |file| file.size);
        Ok((file, size))
    }

    /// Returns the append time of a snapshot's last record, reading the file if necessary. Returns 0 if it is
    /// unreadable: the snapshot is superseded by a newer one, so its corruption must not be fatal. Source:
    /// Kafka `KafkaRaftLog.readSnapshotTimestamp`.
    pub(crate) fn timestamp(&mut self, name: SnapshotName) -> Timestamp {
        if let Some(timestamp) = self.files.get(&name).and_then(|file| file.last_contained_log_timestamp) {
            return timestamp;
        }

        let timestamp = self.read_timestamp(name).unwrap_or_else(|error| {
            tracing::warn!(%error, snapshot = %name, "failed to read an old snapshot; treating it as expired");
            Timestamp(0)
        });

        if let Some(file) = self.files.get_mut(&name) {
            file.last_contained_log_timestamp = Some(timestamp);
        }
        timestamp
    }

    fn read_timestamp(&self, name: SnapshotName) -> Result<Timestamp, MetadataReadError> {
        let (file, _) = self.open_file(name)?;
        let mut beginning = vec![0; BEGINNING_SIZE];
        let held = file.read_at(&mut beginning, 0)?;
        snapshot::decode_timestamp(&beginning[..held]).map_err(|error| MetadataReadError::Corrupt {
            path: self.path(name),
            offset: Offset::ZERO,
            reason: error.to_string(),
        })
    }

    /// Creates the task that writes a snapshot of `image`. `head` holds the voters.
    pub(crate) fn task(
        &self,
        name: SnapshotName,
        head: Snapshot,
        image: MetadataImage,
        now: Timestamp,
    ) -> SnapshotTask {
        SnapshotTask { disk: Arc::clone(&self.disk), dir: self.dir.clone(), name, head, image, now }
    }

    /// Records a snapshot that was written.
    pub(crate) fn insert(&mut self, written: SnapshotWritten) {
        let SnapshotWritten { name, size, last_contained_log_timestamp } = written;
        let last_contained_log_timestamp = Some(last_contained_log_timestamp);
        self.files.insert(name, SnapshotFile { size, last_contained_log_timestamp });
    }

    /// Returns the oldest snapshot and the first one with a higher end offset.
    pub(super) fn oldest_and_next(&self) -> Option<(SnapshotName, SnapshotName)> {
        let oldest = *self.files.keys().next()?;
        Some((oldest, *self.files.keys().find(|name| name.offset > oldest.offset)?))
    }

    /// Deletes every snapshot that ends below `offset`.
    pub(crate) fn drop_before(&mut self, offset: Offset) -> Result<(), StorageError> {
        while let Some((name, _)) = self.files.first_key_value().filter(|(name, _)| name.offset < offset) {
            let path = self.path(*name);
            let deleted = self.dir.join(format!("{name}{DELETED_SUFFIX}"));
            match self.disk.rename(&path, &deleted) {
                Ok(()) => {
                    self.disk.remove_file(&deleted)?;
                }
                // The operator has already removed the file.
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error),
            }

            self.files.pop_first();
        }
        Ok(())
    }
}

/// Returns the content of a snapshot file, and its size in bytes.
pub(super) fn read_snapshot(disk: &dyn Disk, path: &Path) -> Result<(Snapshot, u64), MetadataReadError> {
    let offset = Offset::ZERO;
    let corrupt = |reason: String| MetadataReadError::Corrupt { path: path.into(), offset, reason };
    let bytes = read_file(disk, path, SNAPSHOT_SIZE_MAX)?;
    let bytes = bytes.ok_or_else(|| corrupt("the file is missing".into()))?;
    match snapshot::decode(&bytes) {
        Ok(snapshot) => Ok((snapshot, bytes.len() as u64)),
        // The checksum of the record's batch is valid, so the record is from a newer version, and not
        // corrupt.
        Err(SnapshotError::Record(reason)) => {
            Err(MetadataReadError::Newer { path: path.into(), offset, reason })
        }
        Err(error) => Err(corrupt(error.to_string())),
    }
}

/// Returns `true` for the name of a snapshot whose writing or deletion was interrupted.
fn is_leftover(name: &str) -> bool {
    [PART_SUFFIX, DELETED_SUFFIX]
        .iter()
        .any(|suffix| name.strip_suffix(suffix).is_some_and(|rest| rest.ends_with(CHECKPOINT_SUFFIX)))
}

/// A blocking task that writes a snapshot.
#[derive(Debug)]
pub struct SnapshotTask {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    name: SnapshotName,
    /// The snapshot without its metadata records.
    head: Snapshot,
    image: MetadataImage,
    now: Timestamp,
}

/// A snapshot that has been written and synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotWritten {
    name: SnapshotName,
    size: u64,
    last_contained_log_timestamp: Timestamp,
}

impl SnapshotWritten {
    pub(crate) fn new(name: SnapshotName, size: u64, last_contained_log_timestamp: Timestamp) -> Self {
        Self { name, size, last_contained_log_timestamp }
    }

    /// Returns the snapshot's name.
    pub(crate) fn name(&self) -> SnapshotName {
        self.name
    }

    /// Returns the size in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }
}

/// Converts a snapshot name to its end offset and epoch.
pub(crate) fn offset_and_epoch(name: SnapshotName) -> OffsetAndEpoch {
    OffsetAndEpoch { epoch: LeaderEpoch(name.epoch), offset: name.offset }
}

impl SnapshotTask {
    pub(super) fn name(&self) -> SnapshotName {
        self.name
    }

    /// Writes the snapshot. Blocks on disk I/O. On failure the temporary file is removed.
    pub fn run(self) -> Result<SnapshotWritten, StorageError> {
        let disk = Arc::clone(&self.disk);
        let part = self.dir.join(format!("{}{PART_SUFFIX}", self.name));
        let written = self.write(&part);
        if written.is_err() {
            let _ = disk.remove_file(&part);
        }
        written
    }

    fn write(self, part: &Path) -> Result<SnapshotWritten, StorageError> {
        let content = Snapshot { records: snapshot::snapshot_records(&self.image), ..self.head };
        let bytes = snapshot::encode(&content, LeaderEpoch(self.name.epoch), self.now);

        let file = self.disk.open(part, OpenMode::Truncate)?;
        file.write_at(&[IoSlice::new(&bytes)], 0)?;
        file.sync_data()?;
        drop(file);

        self.disk.rename(part, &self.dir.join(self.name.to_string()))?;
        self.disk.sync_dir(&self.dir)?;

        let last_contained_log_timestamp = content.last_contained_log_timestamp;
        Ok(SnapshotWritten { name: self.name, size: bytes.len() as u64, last_contained_log_timestamp })
    }
}
