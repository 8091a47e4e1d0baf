//! The source's batches, which are not trusted, between a response and the log.
//!
//! The fetcher only reads their headers, to cut a response into [`Chunk`]s. Its host validates the records,
//! in [`Operation::prepare`], because that takes long.

use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use ottla_protocol::mirror::{MirrorAction, MirrorRequest};
use ottla_protocol::record::control::EndTransactionMarker;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::scan::scan_records;
use ottla_protocol::record::{BatchError, BatchHeader, BatchMut, BatchView, records};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, PartitionId};

use crate::fetcher::call::ShardError;

/// Size in bytes at which a chunk ends. It bounds one step of a shard.
pub(crate) const CHUNK_SIZE: usize = 1 << 20;
/// Maximum number of batches of a chunk. Each can begin a segment.
const CHUNK_BATCHES_MAX: usize = 128;
/// Maximum decompressed size of a batch in bytes. It is decompressed piece by piece.
const DECOMPRESSED_SIZE_MAX: usize = 1 << 30;
/// The highest offset that is accepted, which leaves room for all later ones.
pub(crate) const OFFSET_MAX: Offset = Offset(1 << 62);
/// Maximum decompressed size in bytes of a batch that any number of jobs may validate concurrently.
const SMALL_BATCH_SIZE_MAX: usize = 8 << 20;

/// The lock that lets only one job at a time validate a larger batch, whose decoder can take a window of 128
/// MiB.
static LARGE_BATCH: Mutex<()> = Mutex::new(());

/// Consecutive batches of one source epoch.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    pub bytes: Bytes,
    /// The offset of the first batch.
    pub start: Offset,
    /// The header of the last batch.
    pub last: BatchHeader,
    /// Set if compaction has removed records in or before the batches.
    pub is_compacted: bool,
    /// Set if the source has deleted the records before the batches.
    pub skips_gap: bool,
}

/// Returns the header of the first batch in `bytes`, or `None` unless that batch is complete.
///
/// Errors: the reason why it is invalid.
pub(crate) fn first_header(bytes: &[u8]) -> Result<Option<BatchHeader>, String> {
    match AnyHeader::parse(bytes) {
        Ok(AnyHeader::Current(header)) if header.size_bytes > bytes.len() => Ok(None),
        Ok(AnyHeader::Current(header))
            if header.record_count > header.last_offset_delta.saturating_add(1) =>
        {
            Err(format!("the batch at offset {} has more records than offsets", header.base_offset))
        }
        Ok(AnyHeader::Current(header))
            if (Offset::ZERO..OFFSET_MAX).contains(&header.base_offset) && header.last_offset_delta >= 0 =>
        {
            Ok(Some(header))
        }
        Ok(AnyHeader::Current(header)) => {
            Err(format!("a batch has invalid offsets from {}", header.base_offset))
        }
        Ok(AnyHeader::Legacy(header)) => {
            Err(format!("the record at offset {} has a format from before Kafka 0.11", header.last_offset))
        }
        Err(BatchError::Incomplete { .. }) => Ok(None),
        Err(error) => Err(format!("a response has no valid batch: {error}")),
    }
}

/// Takes the next chunk from `bytes`. No batch may begin before `expected`. Returns `None` if no complete
/// batch is left.
///
/// Errors: the reason why the first batch is invalid. A later one only ends the chunk.
pub(crate) fn take_chunk(bytes: &mut Bytes, expected: Offset) -> Result<Option<Chunk>, String> {
    let Some(first) = first_header(bytes)? else { return Ok(None) };
    if first.base_offset < expected {
        return Err(format!(
            "the batch at offset {} overlaps the one that ends at {expected}",
            first.base_offset
        ));
    }

    let mut last = first;
    let mut size = first.size_bytes;
    let mut count = 1;
    let mut is_compacted = first.base_offset > expected || !is_intact(&first);
    while size < CHUNK_SIZE
        && count < CHUNK_BATCHES_MAX
        && let Ok(Some(next)) = first_header(&bytes[size..])
        && next.leader_epoch == first.leader_epoch
        && next.base_offset >= last.next_offset()
    {
        is_compacted |= next.base_offset > last.next_offset() || !is_intact(&next);
        last = next;
        size += next.size_bytes;
        count += 1;
    }

    Ok(Some(Chunk {
        bytes: bytes.split_to(size),
        start: first.base_offset,
        last,
        is_compacted,
        skips_gap: false,
    }))
}

/// Returns a chunk without records that moves the log's end to `end`, as compaction leaves one.
pub(crate) fn filler(end: Offset, now: Timestamp) -> Chunk {
    let last = BatchHeader::placeholder(end.plus(-1), now);
    let bytes = Bytes::copy_from_slice(&last.to_bytes());
    Chunk { bytes, start: last.base_offset, last, is_compacted: false, skips_gap: true }
}

/// Returns `true` if the batch has a record at each of its offsets, so compaction has removed none.
fn is_intact(header: &BatchHeader) -> bool {
    i64::from(header.record_count) == i64::from(header.last_offset_delta) + 1
}

/// Returns `true` if two headers can belong to the same batch, of which compaction may have rewritten either
/// copy.
pub(crate) fn is_same_batch(one: &BatchHeader, other: &BatchHeader) -> bool {
    let identity = |header: &BatchHeader| {
        (
            header.base_offset,
            header.last_offset_delta,
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
        )
    };
    let is_original = |header: &BatchHeader| is_intact(header) && !header.attributes.has_delete_horizon();

    // The checksums must agree too, unless the cleaner has rewritten one of the batches.
    identity(one) == identity(other) && (one.crc == other.crc || !is_original(one) || !is_original(other))
}

/// A request to a shard whose batches are not validated yet.
#[derive(Debug)]
pub struct Operation {
    pub(crate) request: MirrorRequest,
    /// The batches of an append.
    pub(crate) batches: Bytes,
    pub(crate) reads_remote_batch: bool,
}

impl Operation {
    /// Returns the partition if the result needs its last batch even if no local segment has it. The host
    /// then fetches that batch from the local cluster, which reads it from remote storage.
    #[must_use]
    pub fn remote_batch(&self) -> Option<PartitionId> {
        self.reads_remote_batch.then_some(self.request.partition)
    }

    /// Returns the size of its batches in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.batches.len()
    }

    /// Returns `true` if [`Self::prepare`] decompresses records, which can take a second.
    #[must_use]
    pub fn is_compressed(&self) -> bool {
        ottla_protocol::record::batches(&self.batches)
            .flatten()
            .any(|batch| batch.header().attributes.is_compressed())
    }

    /// Validates the batches as a producer's, apart from gaps and markers, and stamps them with the local
    /// leader epoch. No other byte changes.
    ///
    /// Errors: a batch is invalid.
    pub fn prepare(mut self) -> Result<MirrorRequest, ShardError> {
        if let MirrorAction::Append { batches, .. } = &mut self.request.action {
            *batches = self.batches.to_vec();
            let mut position = 0;
            while let Ok(mut batch) = BatchMut::first_of(&mut batches[position..]) {
                let header = *batch.view().header();
                let invalid =
                    |reason| format!("the batch at offset {} is invalid: {reason}", header.base_offset);
                validate(batch.view()).map_err(|reason| ShardError::Invalid(invalid(reason)))?;
                batch.set_leader_epoch(self.request.leader_epoch);
                position += header.size_bytes;
            }
        }
        Ok(self.request)
    }
}

/// Validates the records of a batch, but not its checksum, which the log verifies when it appends the batch.
fn validate(batch: BatchView<'_>) -> Result<(), String> {
    let header = batch.header();
    let scan = |size_max| scan_records(header, batch.records_bytes(), size_max, |_, _| {});
    let mut scanned = scan(SMALL_BATCH_SIZE_MAX);
    if scanned.is_err() && header.attributes.is_compressed() {
        let _exclusive = LARGE_BATCH.lock().unwrap_or_else(PoisonError::into_inner);
        scanned = scan(DECOMPRESSED_SIZE_MAX);
    }
    scanned.map_err(|error| error.to_string())?;

    if header.attributes.is_control() {
        if header.attributes.is_compressed() {
            return Err("it is a compressed control batch".to_owned());
        }
        for record in records(batch.records_bytes(), header.record_count).flatten() {
            EndTransactionMarker::from_record(record.key, record.value).map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}
