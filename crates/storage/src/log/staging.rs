//! Staging of a large [patch](super::patch) in a file, so that the repair of a whole segment needs little
//! memory (docs/design/recovery.md#holes).

use std::io::IoSlice;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::record::BatchHeader;
use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::error::StorageError;
use crate::io::{Disk, DiskFile, OpenMode};
use crate::layout::STAGED_PATCH;
use crate::leader_epochs::EpochEntry;
use crate::repair::placeholder;

/// The first batches of a patch, in a file without a name. Neither a crash nor a dropped patch leaves it
/// behind.
#[derive(Clone, Debug)]
pub(crate) struct Staged {
    pub file: Arc<dyn DiskFile>,
    /// Size of the batches in bytes.
    pub size: u64,
    /// The offsets that they cover. Empty batches stand for those that no source has.
    pub offsets: Range<Offset>,
    /// Number of their records.
    pub record_count: i64,
    /// Their leader epochs. Never empty.
    pub epochs: Vec<EpochEntry>,
}

impl Staged {
    /// Creates the file in a log's directory, for batches that begin with `first`. Does not sync.
    pub(super) fn create(disk: &dyn Disk, dir: &Path, first: &BatchHeader) -> Result<Self, StorageError> {
        let path = dir.join(STAGED_PATCH);
        let file = disk.open(&path, OpenMode::Truncate)?;
        disk.remove_file(&path)?;

        let start_offset = first.base_offset;
        let epochs = vec![EpochEntry { epoch: first.leader_epoch, start_offset }];
        Ok(Self { file, size: 0, offsets: start_offset..start_offset, record_count: 0, epochs })
    }

    /// Returns the leader epoch of the last batch.
    pub(crate) fn last_epoch(&self) -> LeaderEpoch {
        self.epochs[self.epochs.len() - 1].epoch
    }

    /// Appends verified `batches` with one write. Does not sync. An error changes nothing.
    pub(super) fn append(&mut self, batches: &[Vec<u8>]) -> Result<(), StorageError> {
        let mut extended = self.clone();
        let mut bytes = Vec::new();
        for batch in batches {
            let header = BatchHeader::parse(batch).expect("the batch was verified");
            bytes.extend(placeholder(extended.offsets.end..header.base_offset, extended.last_epoch()));
            bytes.extend_from_slice(batch);

            extended.offsets.end = header.next_offset();
            extended.record_count += i64::from(header.record_count);
            if header.leader_epoch != extended.last_epoch() {
                extended
                    .epochs
                    .push(EpochEntry { epoch: header.leader_epoch, start_offset: header.base_offset });
            }
        }

        self.file.write_at(&[IoSlice::new(&bytes)], self.size)?;
        extended.size += bytes.len() as u64;
        *self = extended;
        Ok(())
    }
}
