//! The file with the end of the metadata that this node knows to be committed.
//!
//! Raft needs no such file, because a majority never forgets a committed record. A majority that was restored
//! from backups or added by editing the voters does, and so does a log whose segments were deleted. With the
//! file, the node still refuses after a restart to give up committed records
//! (docs/design/recovery.md#evidence).
//!
//! A second line has the end of the synced records, which the node may have acknowledged to a leader. If the
//! log loses them, the node must still vote as if it had them (docs/design/recovery.md#metadata-repair).
//!
//! Each line has a checksum. The file is overwritten in place, and synced only when the second line is
//! lowered. It names only synced records, so a power loss can make it too low, but not too high.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::record::checksum::crc32c;
use ottla_protocol::types::{DirectoryId, LeaderEpoch, Offset};
use ottla_replication::quorum::OffsetAndEpoch;
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, DiskFile, OpenMode, read_file};
use ottla_storage::layout::{COMMITTED_METADATA, META_PROPERTIES};
use ottla_storage::log_dir::MetaProperties;

/// Maximum size of the file in bytes.
const FILE_SIZE_MAX: u64 = 4096;

/// The file `.ottla_committed_metadata`, and its content.
#[derive(Debug)]
pub(super) struct CommittedFile {
    path: PathBuf,
    /// A directory that was formatted again has another id, for which the file does not count.
    directory_id: DirectoryId,
    /// `None` until the first write.
    file: Option<Arc<dyn DiskFile>>,
    /// The end of the records that are committed and synced.
    end: OffsetAndEpoch,
    /// The end of the records that are synced.
    synced_end: OffsetAndEpoch,
}

impl CommittedFile {
    /// Reads the file of the metadata directory `log_dir`. One that is missing or torn names no record.
    pub(super) fn read(
        disk: &dyn Disk,
        log_dir: &Path,
        directory_id: DirectoryId,
    ) -> Result<Self, StorageError> {
        let path = log_dir.join(COMMITTED_METADATA);
        let bytes = match read_file(disk, &path, FILE_SIZE_MAX) {
            Err(error) if error.is_corruption() => None,
            bytes => bytes?,
        };

        let text = String::from_utf8_lossy(bytes.as_deref().unwrap_or_default());
        let mut ends = text.split_inclusive('\n').map(|text| parse_line(directory_id, text));
        let end = ends.next().flatten().unwrap_or(OffsetAndEpoch::ZERO);
        let synced_end = ends.next().flatten().unwrap_or(OffsetAndEpoch::ZERO);
        Ok(Self { path, directory_id, file: None, end, synced_end })
    }

    /// Returns the offset after the last committed record, and that record's epoch.
    pub(super) fn end(&self) -> OffsetAndEpoch {
        self.end
    }

    /// Returns the offset after the last synced record, and that record's epoch.
    pub(super) fn synced_end(&self) -> OffsetAndEpoch {
        self.synced_end
    }

    /// Replaces the committed end. After a failure the file only protects fewer records, until the next
    /// commit.
    pub(super) fn write(&mut self, disk: &dyn Disk, end: OffsetAndEpoch) {
        self.end = end;
        if let Err(error) = self.store(disk, self.synced_end) {
            tracing::debug!(%error, "failed to record the end of the committed metadata");
        }
    }

    /// Raises the synced end to `end`, if it is lower. A failure has the same effect as in [`Self::write`].
    pub(super) fn raise_synced_end(&mut self, disk: &dyn Disk, end: OffsetAndEpoch) {
        if end > self.synced_end {
            self.synced_end = end;
            if let Err(error) = self.store(disk, end) {
                tracing::debug!(%error, "failed to record the end of the synced metadata");
            }
        }
    }

    /// Durably lowers the synced end to `end`, if it is higher. Blocks on disk I/O then.
    pub(super) fn lower_synced_end(
        &mut self,
        disk: &dyn Disk,
        end: OffsetAndEpoch,
    ) -> Result<(), StorageError> {
        if end < self.synced_end {
            self.store(disk, end)?.sync_data()?;
            self.synced_end = end;
        }
        Ok(())
    }

    /// Writes both lines, and returns the file.
    fn store(&mut self, disk: &dyn Disk, synced_end: OffsetAndEpoch) -> Result<&dyn DiskFile, StorageError> {
        let content = [self.end, synced_end].map(|end| line(self.directory_id, end)).concat();
        let file = match self.file.take() {
            Some(file) => file,
            None => disk.open(&self.path, OpenMode::Create)?,
        };
        let file = self.file.insert(file);
        file.write_at(&[IoSlice::new(content.as_bytes())], 0)?;
        Ok(&**file)
    }
}

/// Returns the end in the file of the metadata directory `log_dir`, for a tool that does not know its id.
pub(super) fn read_end(disk: &dyn Disk, log_dir: &Path) -> Result<OffsetAndEpoch, StorageError> {
    let properties = MetaProperties::read(disk, &log_dir.join(META_PROPERTIES)).ok().flatten();
    let directory_id = properties.and_then(|properties| properties.directory_id);
    Ok(CommittedFile::read(disk, log_dir, directory_id.unwrap_or_default())?.end)
}

/// Parses a line of the file. Formatting the result again checks both the directory id and the checksum.
fn parse_line(directory_id: DirectoryId, text: &str) -> Option<OffsetAndEpoch> {
    let mut words = text.split(' ').skip(1);
    let offset = Offset(words.next()?.parse().ok()?);
    let end = OffsetAndEpoch { offset, epoch: LeaderEpoch(words.next()?.parse().ok()?) };
    (line(directory_id, end) == text).then_some(end)
}

/// Returns a line of the file, which always has the same length.
fn line(directory_id: DirectoryId, end: OffsetAndEpoch) -> String {
    let fields = format!("{directory_id} {:020} {:010}", end.offset.0, end.epoch.0);
    format!("{fields} {:08x}\n", crc32c(fields.as_bytes()))
}
