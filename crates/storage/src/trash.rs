//! The directories of the replicas of topics in the trash (docs/design/storage.md#trash).
//!
//! Such a directory has a `-stray` name, so Apache Kafka leaves it alone. Its unique part is the topic's id.
//! The checkpoint files go by name, and a new topic may use the name at once. So the directory gets a *trash
//! marker*, an empty file whose name has the log's checkpoints, and which is created only after the whole
//! directory is synced. A directory without a marker may have lost records in a power loss.

use std::path::{Path, PathBuf};

use ottla_protocol::marks::reach;
use ottla_protocol::types::{Offset, TopicId, TopicPartition, Uuid};

use crate::error::StorageError;
use crate::io::{Disk, EntryKind, OpenMode};
use crate::layout::{ReplicaDirKind, ReplicaDirName, TRASH_MARKER_PREFIX};
use crate::log::Unlink;
use crate::proof::CommittedDeletion;

/// The topic name under which an erased directory waits for its removal. A start after a crash discards the
/// checkpoints of every partition that has a `-delete` directory. Under its own name, an erased directory
/// would therefore cost a live topic of that name its checkpoints.
pub(crate) const ERASED_TOPIC: &str = "__ottla.trash";

/// The entries that a log had in the checkpoint files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogCheckpoints {
    /// Offset at which recovery begins.
    pub recovery_point: Offset,
    /// First offset that may be read.
    pub log_start_offset: Offset,
    /// High watermark.
    pub high_watermark: Offset,
    /// Offset below which the log is compacted; `None` if it was never compacted.
    pub cleaned_up_to: Option<Offset>,
}

impl LogCheckpoints {
    fn marker_name(self) -> String {
        let Self { recovery_point, log_start_offset, high_watermark, cleaned_up_to } = self;
        let cleaned = cleaned_up_to.map_or(String::new(), |offset| format!(".{offset}"));
        format!("{TRASH_MARKER_PREFIX}{recovery_point}.{log_start_offset}.{high_watermark}{cleaned}")
    }

    fn parse_marker(name: &str) -> Option<Self> {
        let parts = name.strip_prefix(TRASH_MARKER_PREFIX)?.split('.');
        let offsets: Option<Vec<Offset>> = parts.map(|part| part.parse().ok().map(Offset)).collect();
        let (&[recovery_point, log_start_offset, high_watermark], rest) =
            offsets.as_ref()?.split_first_chunk()?;
        Some(Self { recovery_point, log_start_offset, high_watermark, cleaned_up_to: rest.first().copied() })
    }
}

/// Returns the path of a replica in the trash of the log directory `log_dir`.
#[must_use]
pub fn path_of(log_dir: &Path, partition: TopicPartition, id: TopicId) -> PathBuf {
    log_dir.join(ReplicaDirName::suffixed(partition, ReplicaDirKind::Stray, id.0).as_str())
}

/// Returns the unique part of a `-stray` name as a topic id. The directory is in the trash if the metadata
/// has that id; the unique parts of all other such names are random.
#[must_use]
pub fn topic_id_of(name: &ReplicaDirName) -> Option<TopicId> {
    let (_, unique_id) = name.as_str().strip_suffix(ReplicaDirKind::Stray.suffix())?.rsplit_once('.')?;
    u128::from_str_radix(unique_id, 16).ok().map(|bits| TopicId(Uuid::from_u128(bits)))
}

/// Renames the replica's directory `dir` to `trashed`. Does not sync.
///
/// Returns the removal of an empty `-delete` directory of the same partition. As after any deletion, it makes
/// a start after a crash discard the partition's checkpoints, which must not apply to a new topic of the
/// name.
///
/// Errors: the disk fails, or `dir` does not exist.
pub fn move_in(disk: &dyn Disk, dir: &Path, trashed: &Path, unique_id: Uuid) -> Result<Unlink, StorageError> {
    let placeholder = crate::log::suffixed(dir, ReplicaDirKind::Delete, unique_id);
    match disk.create_dir_all(&placeholder) {
        // A topic must be deletable on a full disk. A new topic of the name drops the checkpoints anyway.
        Err(error) if error.is_transient() => {}
        created => created?,
    }

    disk.rename(dir, trashed)?;
    Ok(Unlink::dir(placeholder))
}

/// Returns the checkpoints in the trash marker of `dir`, or `None` if it has none.
///
/// Errors: the disk fails.
pub fn read_marker(disk: &dyn Disk, dir: &Path) -> Result<Option<LogCheckpoints>, StorageError> {
    Ok(disk.list(dir)?.iter().find_map(|entry| LogCheckpoints::parse_marker(&entry.name)))
}

/// Syncs all files of `dir` and its name, and then durably creates its marker. Blocks on disk I/O.
///
/// Errors: the disk fails or is full.
pub fn sync_and_mark(disk: &dyn Disk, dir: &Path, checkpoints: LogCheckpoints) -> Result<(), StorageError> {
    for entry in disk.list(dir)?.iter().filter(|entry| entry.kind == EntryKind::File) {
        match disk.open(&dir.join(&entry.name), OpenMode::Existing) {
            Ok(file) => file.sync_data()?,
            // The removal of a deleted segment may have been scheduled before the topic's deletion.
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    disk.sync_dir(dir)?;
    disk.sync_dir(dir.parent().unwrap_or(Path::new(".")))?;

    disk.open(&dir.join(checkpoints.marker_name()), OpenMode::Create)?;
    disk.sync_dir(dir)
}

/// Durably removes the trash markers of `dir`, whose log is about to change. Blocks on disk I/O.
pub(crate) fn remove_markers<'a>(
    disk: &dyn Disk,
    dir: &Path,
    names: impl Iterator<Item = &'a str>,
) -> Result<(), StorageError> {
    for name in names.filter(|name| name.starts_with(TRASH_MARKER_PREFIX)) {
        disk.remove_file(&dir.join(name))?;
        disk.sync_dir(dir)?;
        // Apache Kafka must find the directory under its own name again, also after a power loss.
        disk.sync_dir(dir.parent().unwrap_or(Path::new(".")))?;
    }
    Ok(())
}

/// Renames the directory `dir` of the trash to a `-delete` name, and returns the job that removes it.
///
/// Errors: the disk fails, or `dir` does not exist.
pub fn erase(
    disk: &dyn Disk,
    dir: &Path,
    _: CommittedDeletion,
    unique_id: Uuid,
) -> Result<Unlink, StorageError> {
    reach("a directory in the trash is erased");
    let name =
        ReplicaDirName::suffixed(TopicPartition::new(ERASED_TOPIC, 0), ReplicaDirKind::Delete, unique_id);
    let erased = dir.with_file_name(name.as_str());
    disk.rename(dir, &erased)?;
    Ok(Unlink::dir(erased))
}

/// The space that the trash takes in one log directory.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TrashSizes {
    /// The topic id and the size in bytes of each replica.
    pub replicas: Vec<(TopicId, u64)>,
    /// Number of bytes in the directories that are erased, but still wait for their removal.
    pub erased_size: u64,
}

/// Measures the `-stray` and the erased directories in `log_dir`. Blocks on disk I/O.
///
/// Errors: the disk fails.
pub fn measure(disk: &dyn Disk, log_dir: &Path) -> Result<TrashSizes, StorageError> {
    let mut sizes = TrashSizes::default();
    for entry in disk.list(log_dir)? {
        let Some(name) = ReplicaDirName::parse(&entry.name) else { continue };
        let dir = log_dir.join(&entry.name);

        if name.kind == ReplicaDirKind::Delete && *name.topic_partition.topic == *ERASED_TOPIC {
            sizes.erased_size += size_of_dir(disk, &dir)?.unwrap_or(0);
        } else if let Some(id) = topic_id_of(&name)
            && let Some(size) = size_of_dir(disk, &dir)?
        {
            sizes.replicas.push((id, size));
        }
    }
    Ok(sizes)
}

/// Returns the bytes of a directory's files, or `None` if a restore, a purge or its removal has just taken
/// the directory away.
fn size_of_dir(disk: &dyn Disk, dir: &Path) -> Result<Option<u64>, StorageError> {
    let files = match disk.list(dir) {
        Err(error) if error.is_not_found() => return Ok(None),
        files => files?,
    };

    let mut size = 0;
    for file in files {
        size += disk.stat(&dir.join(&file.name))?.map_or(0, |stat| stat.size);
    }
    Ok(Some(size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erased_directory_counts_until_it_is_removed() {
        let disk = crate::io::posix::PosixDisk;
        let scratch = tempfile::tempdir().unwrap();
        let id = TopicId(Uuid::from_u128(7));
        let kept = path_of(scratch.path(), TopicPartition::new("a", 0), id);
        let erased = scratch.path().join(format!("{ERASED_TOPIC}-0.1-delete"));
        // A directory that is deleted in the usual way stays for `file.delete.delay.ms`.
        let deleted = scratch.path().join("b-0.1-delete");
        for (dir, size) in [(&kept, 1), (&erased, 20), (&deleted, 300)] {
            disk.create_dir_all(dir).unwrap();
            disk.open(&dir.join("file"), OpenMode::Create).unwrap().set_len(size).unwrap();
        }

        let expected = TrashSizes { replicas: vec![(id, 1)], erased_size: 20 };
        assert_eq!(measure(&disk, scratch.path()).unwrap(), expected);
    }

    #[test]
    fn marker_has_the_checkpoints() {
        for cleaned_up_to in [None, Some(Offset(4))] {
            let checkpoints = LogCheckpoints {
                recovery_point: Offset(7),
                log_start_offset: Offset(2),
                high_watermark: Offset(9),
                cleaned_up_to,
            };
            assert_eq!(LogCheckpoints::parse_marker(&checkpoints.marker_name()), Some(checkpoints));
        }
        assert_eq!(LogCheckpoints::parse_marker(".ottla_trash.7.2"), None);
    }

    #[test]
    fn name_has_the_topic_id_even_if_the_topic_name_is_truncated() {
        let id = TopicId(Uuid::from_u128(u128::MAX - 5));
        let path = path_of(Path::new("/logs"), TopicPartition::new(&*"x".repeat(249), 3), id);

        let name = ReplicaDirName::parse(path.file_name().unwrap().to_str().unwrap()).unwrap();
        assert_eq!((topic_id_of(&name), name.topic_partition.partition), (Some(id), 3));
    }
}
