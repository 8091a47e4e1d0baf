//! Repair of logs that are not open. Replaced bytes are kept under another name.

use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::record::header::{Attributes, LEADER_EPOCH_OFFSET, MAGIC_V2, NO_SEQUENCE};
use ottla_protocol::record::{BatchHeader, Compression};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use crate::error::StorageError;
use crate::io::{Disk, DiskFile, OpenMode, read_exact_at};
use crate::layout::{FileKind, FileName, TEMPORARY_SUFFIX};
use crate::log::{CorruptRange, Staged, unseal_closed_log};

/// Size of the copy buffer in bytes.
const COPY_SIZE: usize = 1 << 20;
/// Suffix of the backup of a replaced file. Both Ottla and Kafka ignore such files.
const BACKUP_SUFFIX: &str = ".corrupt";

/// Removes corrupt ranges from the segment at `path`; `ranges` must be in file order. The batches that
/// the journal has are put back, and empty batches, like those of compaction, replace the lost offsets so
/// that the log has no gap. A batch whose only fault is its leader epoch is repaired instead. Returns the
/// path of the backup.
///
/// Errors: the disk fails. The segment is then either unchanged or fully repaired.
pub fn remove_corrupt_ranges(
    disk: &dyn Disk,
    path: &Path,
    ranges: &[CorruptRange],
) -> Result<PathBuf, StorageError> {
    let backup = back_up(disk, path)?;
    splice(
        disk,
        path,
        ranges,
        &[],
        &[FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex],
    )?;
    Ok(backup)
}

/// Rewrites a segment as [`remove_corrupt_ranges`] describes, without a backup, and removes these `indexes`.
/// The `staged` batches of a range precede its intact ones.
pub(crate) fn splice(
    disk: &dyn Disk,
    path: &Path,
    ranges: &[CorruptRange],
    staged: &[&Staged],
    indexes: &[FileKind],
) -> Result<(), StorageError> {
    reach("a segment is rewritten for a patch");
    let temporary = with_suffix(path, TEMPORARY_SUFFIX);
    write_spliced(disk, path, &temporary, ranges, staged)
        .inspect_err(|_| drop(disk.remove_file(&temporary)))?;

    // The seal and the indexes describe the old file. Their removal must be durable before the new file takes
    // its name.
    let dir = path.parent().unwrap_or(Path::new("."));
    if let Some(name) = path.file_name().and_then(|name| FileName::parse(name.to_str()?)) {
        unseal_closed_log(disk, dir, name.offset)?;

        // Missing indexes are rebuilt on demand.
        for kind in indexes {
            disk.remove_file(&FileName::live(name.offset, *kind).in_dir(dir))?;
        }
    }
    disk.sync_dir(dir)?;
    disk.rename(&temporary, path)?;
    disk.sync_dir(dir)
}

/// Writes the repaired form of the segment at `path` to the new file `to`, and syncs it.
///
/// Each of `staged` is a file in which a patch has collected the first batches that replace one range. The
/// range's `intact_batches` are in memory, and follow them.
fn write_spliced(
    disk: &dyn Disk,
    path: &Path,
    to: &Path,
    ranges: &[CorruptRange],
    staged: &[&Staged],
) -> Result<(), StorageError> {
    let original = disk.open(path, OpenMode::ReadOnly)?;
    let size = original.len()?;
    let mut repaired = Copy::begin(disk, to)?;

    let mut from = 0;
    for range in ranges {
        repaired.copy_from(&original, from, range.from)?;
        if range.is_epoch_only {
            // The range is a batch whose records are intact, so only the epoch is replaced. The CRC does not
            // cover it.
            let position = repaired.end + LEADER_EPOCH_OFFSET as u64;
            repaired.copy_from(&original, range.from, range.to)?;
            repaired.file.write_at(&[IoSlice::new(&range.epoch.0.to_be_bytes())], position)?;
        } else {
            // Write the batches that replace the range. A placeholder covers each run of offsets that none of
            // them has, with the leader epoch of the batch before it.
            let mut next = range.offset;
            let mut epoch = range.epoch;

            // `resumes_at` is `None` if the range extends to the end of the log. No later batch has to be
            // reached then, so no placeholder follows the last one.
            let offsets = range.offset..range.resumes_at.unwrap_or(range.offset);
            if let Some(first) = staged.iter().find(|staged| offsets.contains(&staged.offsets.start)) {
                repaired.write(&placeholder(next..first.offsets.start, epoch))?;
                repaired.copy_from(&first.file, 0, first.size)?;
                next = first.offsets.end;
                epoch = first.last_epoch();
            }

            for batch in &range.intact_batches {
                let Ok(header) = BatchHeader::parse(batch) else { continue };
                repaired.write(&placeholder(next..header.base_offset, epoch))?;
                repaired.write(batch)?;
                next = header.next_offset();
                epoch = header.leader_epoch;
            }
            repaired.write(&placeholder(next..range.resumes_at.unwrap_or(next), epoch))?;
        }

        from = range.to;
    }

    repaired.copy_from(&original, from, size)?;
    repaired.file.sync_data()
}

/// Returns the path of a file's backup.
pub(crate) fn backup_path(path: &Path) -> PathBuf {
    with_suffix(path, BACKUP_SUFFIX)
}

/// Copies a file to its backup name, syncs the copy, and returns its path.
pub(crate) fn back_up(disk: &dyn Disk, path: &Path) -> Result<PathBuf, StorageError> {
    let original = disk.open(path, OpenMode::ReadOnly)?;
    let backup = backup_path(path);
    let mut copy = Copy::begin(disk, &backup)?;
    copy.copy_from(&original, 0, original.len()?)?;
    copy.file.sync_data()?;
    Ok(backup)
}

/// Renames a derived file to its backup name, so that it is rebuilt from the batches. Returns the path of the
/// backup.
pub fn set_aside(disk: &dyn Disk, path: &Path) -> Result<PathBuf, StorageError> {
    let backup = backup_path(path);
    disk.rename(path, &backup)?;
    disk.sync_dir(path.parent().unwrap_or(Path::new(".")))?;
    Ok(backup)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.as_os_str().to_os_string();
    path.push(suffix);
    path.into()
}

/// Builds an empty batch that covers the `lost` offsets. Returns no bytes if there are none, or more than a
/// segment can hold. The second case needs a gap before the next segment, which the log has had before.
pub(crate) fn placeholder(lost: Range<Offset>, epoch: LeaderEpoch) -> Vec<u8> {
    let Ok(count) = i32::try_from(lost.end.0 - lost.start.0) else { return Vec::new() };
    if count == 0 {
        return Vec::new();
    }

    let header = BatchHeader {
        base_offset: lost.start,
        size_bytes: 0,
        leader_epoch: epoch,
        magic: MAGIC_V2,
        crc: 0,
        attributes: Attributes::of(Compression::None),
        last_offset_delta: count - 1,
        base_timestamp: Timestamp::NONE,
        max_timestamp: Timestamp::NONE,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: NO_SEQUENCE,
        record_count: 0,
    };
    header.emptied().to_bytes().to_vec()
}

/// A file that is written sequentially.
pub(crate) struct Copy {
    file: Arc<dyn DiskFile>,
    end: u64,
}

impl Copy {
    pub(crate) fn begin(disk: &dyn Disk, path: &Path) -> Result<Self, StorageError> {
        Ok(Self { file: disk.open(path, OpenMode::Truncate)?, end: 0 })
    }

    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        self.file.sync_data()
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        if !bytes.is_empty() {
            self.file.write_at(&[IoSlice::new(bytes)], self.end)?;
        }
        self.end += bytes.len() as u64;
        Ok(())
    }

    /// Appends the bytes `from..to` of `source`.
    pub(crate) fn copy_from(
        &mut self,
        source: &Arc<dyn DiskFile>,
        mut from: u64,
        to: u64,
    ) -> Result<(), StorageError> {
        let mut buffer =
            vec![0; COPY_SIZE.min(usize::try_from(to.saturating_sub(from)).unwrap_or(COPY_SIZE))];
        while from < to {
            let size = buffer.len().min(usize::try_from(to - from).unwrap_or(usize::MAX));
            read_exact_at(&**source, &mut buffer[..size], from)?;
            self.write(&buffer[..size])?;
            from += size as u64;
        }
        Ok(())
    }
}
