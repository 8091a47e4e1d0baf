//! The files that outlast a corruption of the metadata log: its voters, its former end, and the corrupt
//! files themselves (docs/design/recovery.md#metadata-repair).
//!
//! The first two start with the CRC-32C of their other bytes, and an offset of 8 bytes. The voters follow as
//! a VotersRecord. The former end is followed by its epoch and the salvaged batches.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use bytes::{Buf, Bytes};
use ottla_protocol::messages::Message;
use ottla_protocol::messages::voters_record::VotersRecord;
use ottla_protocol::record::checksum::crc32c;
use ottla_protocol::types::{LeaderEpoch, Offset};
use ottla_replication::quorum::{OffsetAndEpoch, VoterSet};
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, OpenMode, read_file, replace_file};
use ottla_storage::layout::{CORRUPT_METADATA_DIR, FORMER_METADATA_LOG, KNOWN_VOTERS};

use crate::node::quorum_recovery::copy_durably;

/// Maximum size of the salvaged batches in bytes: three times the default distance between two snapshots.
pub(super) const SALVAGED_SIZE_MAX: u64 = 64 << 20;
/// A corrupt file is copied only if the disk has this many times its size free.
const FREE_SPACE_FACTOR: u64 = 4;

/// Returns the former end of the log in `dir` and the salvaged batches, if the log was shortened. Salvaged
/// batches are intact ones that followed the corruption.
///
/// If the file is itself corrupt, the log may have had any record up to `quorum_epoch`.
pub(super) fn read_end(
    disk: &dyn Disk,
    dir: &Path,
    quorum_epoch: LeaderEpoch,
) -> Result<Option<(OffsetAndEpoch, Bytes)>, StorageError> {
    let Some(bytes) = read_file(disk, &dir.join(FORMER_METADATA_LOG), 2 * SALVAGED_SIZE_MAX)? else {
        return Ok(None);
    };

    let parsed = decode(bytes).and_then(|(offset, mut rest)| {
        let epoch = LeaderEpoch(rest.try_get_i32().ok()?);
        Some((OffsetAndEpoch { epoch, offset }, rest))
    });

    let highest = OffsetAndEpoch { epoch: quorum_epoch, offset: Offset(i64::MAX) };
    Ok(Some(parsed.unwrap_or((highest, Bytes::new()))))
}

/// Durably records the `end` of a log that is about to be shortened.
pub(super) fn write_end(
    disk: &dyn Disk,
    dir: &Path,
    end: OffsetAndEpoch,
    salvaged: &[u8],
) -> Result<(), StorageError> {
    let rest = [&end.epoch.0.to_be_bytes(), salvaged].concat();
    replace_file(disk, &dir.join(FORMER_METADATA_LOG), &encode(end.offset, &rest))
}

/// Returns the recorded voters and the offset of their record, unless the file is missing or torn.
pub(super) fn read_voters(disk: &dyn Disk, dir: &Path) -> Result<Option<(Offset, VoterSet)>, StorageError> {
    let bytes = read_file(disk, &dir.join(KNOWN_VOTERS), SALVAGED_SIZE_MAX)?;
    Ok(bytes.and_then(decode).and_then(|(offset, rest)| {
        let record = VotersRecord::from_bytes(&rest, 0).ok()?;
        Some((offset, VoterSet::from_record(&record)))
    }))
}

/// Records the voters without a sync. While the log is intact, the next start repeats a lost write.
pub(super) fn write_voters(
    disk: &dyn Disk,
    dir: &Path,
    offset: Offset,
    voters: &VoterSet,
) -> Result<(), StorageError> {
    let bytes = encode(offset, &voters.to_record().to_vec(0));
    disk.open(&dir.join(KNOWN_VOTERS), OpenMode::Truncate)?.write_at(&[IoSlice::new(&bytes)], 0)
}

/// Durably records the voters of a log that is about to be shortened.
pub(super) fn write_voters_durably(
    disk: &dyn Disk,
    dir: &Path,
    offset: Offset,
    voters: &VoterSet,
) -> Result<(), StorageError> {
    replace_file(disk, &dir.join(KNOWN_VOTERS), &encode(offset, &voters.to_record().to_vec(0)))
}

/// Copies corrupt files of the log in `dir` aside, in place of those of an earlier, finished repair. A
/// failure is only logged, because the repair is worth more than the copy.
pub(super) fn keep_copies(disk: &dyn Disk, dir: &Path, paths: &[PathBuf]) {
    if let Err(error) = try_keep_copies(disk, dir, paths) {
        tracing::warn!(%error, "failed to keep a copy of a corrupt metadata file");
    }
}

/// Returns the path at which the file `path` of the log in `dir` is kept.
pub(super) fn aside_path(dir: &Path, path: &Path) -> PathBuf {
    dir.join(CORRUPT_METADATA_DIR).join(path.file_name().unwrap_or_default())
}

fn try_keep_copies(disk: &dyn Disk, dir: &Path, paths: &[PathBuf]) -> Result<(), StorageError> {
    // The file of the former end exists while a repair is unfinished. Its copies are then kept.
    let aside = dir.join(CORRUPT_METADATA_DIR);
    if !disk.exists(&dir.join(FORMER_METADATA_LOG))? {
        disk.remove_dir_all(&aside)?;
    }
    disk.create_dir_all(&aside)?;

    for path in paths.iter().filter(|path| *path != dir) {
        let size_max = disk.space(dir)?.usable / FREE_SPACE_FACTOR;
        if disk.stat(path)?.is_some_and(|stat| stat.size <= size_max) {
            copy_durably(disk, path, &aside_path(dir, path))?;
        }
    }
    disk.sync_dir(&aside)
}

fn encode(offset: Offset, rest: &[u8]) -> Vec<u8> {
    let content = [&offset.0.to_be_bytes(), rest].concat();
    [&crc32c(&content).to_be_bytes(), content.as_slice()].concat()
}

fn decode(bytes: Vec<u8>) -> Option<(Offset, Bytes)> {
    let mut bytes = Bytes::from(bytes);
    if bytes.try_get_u32().ok()? != crc32c(&bytes) {
        return None;
    }
    let offset = Offset(bytes.try_get_i64().ok()?);
    Some((offset, bytes))
}
