//! The copy of one closed segment to the object store.
//!
//! Source: Kafka `RemoteLogManager.RLMCopyTask`, `LogSegmentData`.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_protocol::record::checksum::crc32c_append;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::BrokerId;

use super::manifest::{self, IndexFiles};
use super::segment::{INDEXES, LOG, MANIFEST};
use super::{RemoteError, RemoteErrorKind, RemoteSegment, RemoteStorage};
use crate::batch_scanner::{Access, CHUNK_SIZE, HeaderReader, SCAN_SIZE};
use crate::error::StorageError;
use crate::index::IndexEntry;
use crate::io::{DiskFile, read_exact_at};
use crate::log::{BatchBounds, batch_epoch, check_batch};
use crate::producer_state::snapshot;
use crate::segment::Segment;

/// Minimum number of bytes between two entries of an uploaded index: Kafka's default.
const INDEX_INTERVAL_BYTES: u32 = 4096;

/// A job that verifies a local segment and copies it.
#[derive(Debug)]
pub struct SegmentUpload {
    pub(crate) segment: Arc<RemoteSegment>,
    pub(crate) file: Arc<dyn DiskFile>,
    /// The producer snapshot at the segment's end.
    pub(crate) snapshot: Arc<dyn DiskFile>,
    /// The leader epoch checkpoint and the transaction index.
    pub(crate) leader_epochs: Vec<u8>,
    pub(crate) transactions: Vec<u8>,
    /// The log's generation when the job was created, and its current one.
    pub(crate) generation: (u32, Arc<AtomicU32>),
    pub(crate) attempts: UploadAttempts,
}

/// The state that all attempts to upload under one segment id share: the checksum of the first one's indexes.
///
/// A write that has timed out can still take effect, after that of a later attempt. All attempts must
/// therefore write the same indexes, or the manifest of one would describe the indexes of another.
#[derive(Clone, Debug, Default)]
pub struct UploadAttempts(Arc<OnceLock<u32>>);

/// Failure of a [`SegmentUpload`].
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The local segment is unreadable or corrupt.
    #[error(transparent)]
    Local(#[from] StorageError),
    /// The producer snapshot is corrupt, and must be rebuilt.
    #[error("the producer snapshot is corrupt")]
    Snapshot,
    /// The log was truncated or moved during the copy, or the indexes differ from those of an earlier
    /// attempt. The next attempt needs a new segment id.
    #[error("the log has changed during the copy")]
    Changed,
    /// The store failed.
    #[error(transparent)]
    Remote(#[from] RemoteError),
}

impl SegmentUpload {
    /// Makes this job one of `attempts`.
    #[must_use]
    pub fn attempt_of(self, attempts: &UploadAttempts) -> Self {
        Self { attempts: attempts.clone(), ..self }
    }

    /// Writes the segment's objects. The manifest is the last, so a segment that has one is complete. Blocks
    /// on the disk and on the store.
    pub fn run(self, storage: &RemoteStorage, broker: BrokerId, now: Timestamp) -> Result<(), UploadError> {
        let segment = Arc::clone(&self.segment);
        let (generation, current) = self.generation.clone();
        let copied = self.copy_batches(storage);

        // This check comes before the result of the copy: a truncation also makes the files look corrupt.
        if current.load(Ordering::SeqCst) != generation {
            return Err(UploadError::Changed);
        }
        Ok(storage.put_indexes(&segment, &copied?, broker, now)?)
    }

    /// Writes the `.log` object, and returns the contents of the `.indexes` object.
    fn copy_batches(self, storage: &RemoteStorage) -> Result<IndexFiles, UploadError> {
        let Self { segment, file, snapshot, leader_epochs, transactions, attempts, .. } = self;

        let mut producer_snapshot = vec![0; snapshot.len()?.min(snapshot::SNAPSHOT_SIZE_MAX) as usize];
        read_exact_at(&*snapshot, &mut producer_snapshot, 0)?;
        snapshot::decode(&producer_snapshot).map_err(|_| UploadError::Snapshot)?;

        let (offsets, times) = verify_and_index(&segment, &file)?;

        // All attempts under one segment id must write the same indexes; see `UploadAttempts`.
        let files = [&offsets, &times, &producer_snapshot, &leader_epochs, &transactions];
        let checksum = files.into_iter().fold(0, |checksum, file| crc32c_append(checksum, file));
        if *attempts.0.get_or_init(|| checksum) != checksum {
            return Err(UploadError::Changed);
        }

        let key = segment.key(&storage.prefix, LOG);
        storage.store.upload(&key, segment.size.into(), &|range| {
            let mut part = vec![0; (range.end - range.start) as usize];
            let read = read_exact_at(&*file, &mut part, range.start);
            read.map(|()| part.into())
                .map_err(|error| RemoteError::new(RemoteErrorKind::Unavailable, &key, error))
        })?;
        Ok(IndexFiles { offsets, times, producer_snapshot, leader_epochs, transactions })
    }
}

impl RemoteStorage {
    /// Writes the indexes and then the manifest of a segment whose `.log` object exists.
    pub(super) fn put_indexes(
        &self,
        segment: &RemoteSegment,
        files: &IndexFiles,
        broker: BrokerId,
        now: Timestamp,
    ) -> Result<(), RemoteError> {
        let (indexes, manifest) = manifest::encode(segment, files, broker, now);
        self.store.put(&segment.key(&self.prefix, INDEXES), indexes)?;
        self.store.put(&segment.key(&self.prefix, MANIFEST), manifest)
    }
}

/// Verifies every batch, and returns the offset index and the time index. The local ones have no checksums.
fn verify_and_index(
    segment: &RemoteSegment,
    file: &Arc<dyn DiskFile>,
) -> Result<(Vec<u8>, Vec<u8>), StorageError> {
    let mut headers = vec![0; SCAN_SIZE];
    let mut bytes = vec![0; CHUNK_SIZE];
    let mut reader = HeaderReader::new(file, segment.size, Access::Wait, &mut headers);
    let base_offset = segment.start_offset;
    let end = segment.end_offset;
    let mut bounds = BatchBounds { base_offset, expected: base_offset, end, epoch: None, checks_crc: true };
    let mut indexed = Segment::new(base_offset, Timestamp::NONE, 0);

    while indexed.size < segment.size {
        let position = indexed.size;
        let corrupt = |reason: &dyn std::fmt::Display| {
            StorageError::invalid_data(file.path(), format!("invalid batch at position {position}: {reason}"))
        };
        let header =
            check_batch(&mut reader, position, &bounds, &mut bytes)?.map_err(|fault| corrupt(&fault))?;
        if !segment.allows_epoch_of(&header) {
            return Err(corrupt(&"its leader epoch differs from that in leader-epoch-checkpoint"));
        }

        bounds.expected = header.next_offset();
        bounds.epoch = Some(batch_epoch(&header));
        indexed.on_batch_written(&header, INDEX_INTERVAL_BYTES);
    }

    indexed.index_max_timestamp();
    let indexes = indexed.indexes().expect("a new segment has its indexes in memory");
    let mut offsets = Vec::new();
    let mut times = Vec::new();
    indexes.offsets.tail().iter().for_each(|entry| entry.encode(&mut offsets));
    indexes.times.tail().iter().for_each(|entry| entry.encode(&mut times));
    Ok((offsets, times))
}
