//! The manifest and the indexes of a remote segment.
//!
//! The manifest is JSON. The `.indexes` object joins the offset index, the time index, the producer snapshot
//! at the segment's end, the leader epoch checkpoint and the transaction index. Ottla writes segments as they
//! are, and also reads those whose chunks the plug-in has compressed.
//!
//! Only the producer snapshot has a checksum of its own, and a flipped bit in the transaction index would
//! expose aborted records. So Ottla appends a checksum to the `.indexes` object, after the ranges that the
//! plug-in reads.
//!
//! Source: `SegmentManifestV1` of Aiven's plug-in, which rejects unknown fields.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::record::Compression;
use ottla_protocol::record::checksum::crc32c;
use ottla_protocol::record::compression::decompress;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, Offset};
use serde::{Deserialize, Serialize};

use super::cache::{Key, Value};
use super::record::checked_offsets;
use super::segment::{INDEXES, LOG, MANIFEST};
use super::{BLOCK_SIZE, ListedSegment, RemoteError, RemotePartition, RemoteSegment, RemoteStorage};
use crate::checkpoint::parse_epochs;
use crate::index::transaction::{self, AbortedTransactionEntry};
use crate::leader_epochs::EpochEntry;
use crate::log::LocalStart;
use crate::producer_state::snapshot;

/// Maximum size in bytes of a decompressed chunk.
const CHUNK_SIZE_MAX: u32 = 256 << 20;
/// Maximum number of compressed chunks in a segment. The largest segment then has chunks of 2 KiB.
const CHUNK_COUNT_MAX: u32 = 1 << 20;
/// The last bytes of an `.indexes` object that has a [`checksum`] before them.
const CHECKSUM_MAGIC: &[u8] = b"ottlacrc";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    version: String,
    chunk_index: ChunkIndex,
    segment_indexes: IndexPositions,
    compression: bool,
    #[serde(default, skip_serializing)]
    encryption: Option<serde::de::IgnoredAny>,
    #[serde(default)]
    remote_log_segment_metadata: Option<Description>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase", rename_all_fields = "camelCase")]
enum ChunkIndex {
    Fixed {
        original_chunk_size: u32,
        original_file_size: u32,
        transformed_chunk_size: u32,
        final_transformed_chunk_size: u32,
    },
    Variable {
        original_chunk_size: u32,
        original_file_size: u32,
        transformed_chunks: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct IndexPositions {
    offset: Position,
    timestamp: Position,
    producer_snapshot: Position,
    leader_epoch: Position,
    transaction: Option<Position>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Position {
    position: u32,
    size: u32,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Description {
    remote_log_segment_id: DescribedId,
    start_offset: i64,
    end_offset: i64,
    max_timestamp_ms: i64,
    broker_id: i32,
    event_timestamp_ms: i64,
    segment_leader_epochs: BTreeMap<i32, i64>,
}

/// The id of a segment in its [`Description`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DescribedId {
    id: String,
    topic_id_partition: TopicIdPartition,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TopicIdPartition {
    topic_id: String,
    topic_partition: TopicPartition,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct TopicPartition {
    partition: i32,
    topic: String,
}

/// The contents of the `.indexes` object, in Kafka's file formats.
#[derive(Debug, Default)]
pub(super) struct IndexFiles {
    pub offsets: Vec<u8>,
    pub times: Vec<u8>,
    pub producer_snapshot: Vec<u8>,
    pub leader_epochs: Vec<u8>,
    pub transactions: Vec<u8>,
}

/// The downloaded and validated indexes of a remote segment.
#[derive(Debug)]
pub struct SegmentIndexes {
    pub(super) offsets: Bytes,
    pub(super) times: Bytes,
    pub(super) aborted: Vec<AbortedTransactionEntry>,
    /// The first offset of the oldest transaction that is open at the segment's end.
    pub first_open_offset: Option<Offset>,
    /// The log's leader epochs up to the segment's end, from its log start offset at the time of the copy.
    pub epochs: Vec<EpochEntry>,
    producer_snapshot: Bytes,
    /// Size in bytes of the segment's batches.
    file_size: u32,
    /// `None` if the segment is not compressed.
    compressed: Option<CompressedChunks>,
    /// Estimated bytes of memory.
    pub(super) memory_size: usize,
}

/// The layout of a `.log` object that the plug-in has compressed chunk by chunk.
#[derive(Debug)]
struct CompressedChunks {
    /// Size in bytes of each chunk before compression. The last one may be shorter.
    chunk_size: u32,
    /// The position of each chunk in the object, followed by that of the object's end.
    positions: Vec<u64>,
}

/// Returns the `.indexes` object and the manifest of an uncompressed segment.
pub(super) fn encode(
    segment: &RemoteSegment,
    files: &IndexFiles,
    broker: BrokerId,
    now: Timestamp,
) -> (Bytes, Bytes) {
    let mut joined = Vec::new();
    let mut add = |file: &[u8]| {
        joined.extend_from_slice(file);
        Position { position: (joined.len() - file.len()) as u32, size: file.len() as u32 }
    };
    let segment_indexes = IndexPositions {
        offset: add(&files.offsets),
        timestamp: add(&files.times),
        producer_snapshot: add(&files.producer_snapshot),
        leader_epoch: add(&files.leader_epochs),
        transaction: (!files.transactions.is_empty()).then(|| add(&files.transactions)),
    };

    joined.extend(checksum(&joined, &segment_indexes));
    joined.extend(CHECKSUM_MAGIC);

    let RemotePartition { topic, id } = &segment.partition;
    let chunk_size = BLOCK_SIZE as u32;
    let manifest = Manifest {
        version: "1".to_owned(),
        chunk_index: ChunkIndex::Fixed {
            original_chunk_size: chunk_size,
            original_file_size: segment.size,
            transformed_chunk_size: chunk_size,
            final_transformed_chunk_size: segment.size.saturating_sub(1) % chunk_size + 1,
        },
        segment_indexes,
        compression: false,
        encryption: None,
        remote_log_segment_metadata: Some(Description {
            remote_log_segment_id: DescribedId {
                id: segment.id.to_string(),
                topic_id_partition: TopicIdPartition {
                    topic_id: id.topic_id.to_string(),
                    topic_partition: TopicPartition { partition: id.partition, topic: topic.to_string() },
                },
            },
            start_offset: segment.start_offset.0,

            // The plug-in stores the last offset, which is inclusive.
            end_offset: segment.end_offset.0 - 1,
            max_timestamp_ms: segment.max_timestamp.0,
            broker_id: broker.0,
            event_timestamp_ms: now.0,
            segment_leader_epochs: segment
                .epochs
                .iter()
                .map(|entry| (entry.epoch.0, entry.start_offset.0))
                .collect_map(),
        }),
    };
    (joined.into(), serde_json::to_vec(&manifest).expect("a manifest is valid JSON").into())
}

/// Returns the CRC-32C of the joined index files, combined with that of their positions and sizes.
fn checksum(files: &[u8], positions: &IndexPositions) -> [u8; 4] {
    let IndexPositions { offset, timestamp, producer_snapshot, leader_epoch, transaction } = *positions;
    let all = [offset, timestamp, producer_snapshot, leader_epoch, transaction.unwrap_or_default()];
    let positions = all.map(|file| [file.position.to_be_bytes(), file.size.to_be_bytes()]);
    (crc32c(files) ^ crc32c(positions.as_flattened().as_flattened())).to_be_bytes()
}

impl Manifest {
    fn read(storage: &RemoteStorage, key: &str) -> Result<Self, RemoteError> {
        let manifest: Self = serde_json::from_slice(&storage.store.get(key, None)?)
            .map_err(|error| RemoteError::corrupt(key, error))?;

        if manifest.version != "1" {
            return Err(RemoteError::corrupt(key, format!("unknown version {}", manifest.version)));
        }
        if manifest.encryption.is_some() {
            return Err(RemoteError::corrupt(key, "the plug-in has encrypted it, which Ottla cannot read"));
        }
        if i32::try_from(manifest.file_size()).is_err() {
            return Err(RemoteError::corrupt(key, "its file size exceeds that of a segment"));
        }
        Ok(manifest)
    }

    const fn file_size(&self) -> u32 {
        let (ChunkIndex::Fixed { original_file_size, .. } | ChunkIndex::Variable { original_file_size, .. }) =
            self.chunk_index;
        original_file_size
    }

    /// Returns the layout of the chunks, or `None` if the segment is not compressed. Errors: the reason why
    /// the chunk index is invalid.
    fn compressed_chunks(&self) -> Result<Option<CompressedChunks>, &'static str> {
        match &self.chunk_index {
            _ if !self.compression => Ok(None),
            ChunkIndex::Variable {
                original_chunk_size: size @ 1..=CHUNK_SIZE_MAX,
                transformed_chunks,
                ..
            } => {
                let positions = chunk_positions(transformed_chunks, self.file_size().div_ceil(*size));
                let positions = positions.ok_or("invalid chunk sizes")?;
                Ok(Some(CompressedChunks { chunk_size: *size, positions }))
            }
            _ => Err("invalid chunk index"),
        }
    }
}

/// Decodes the sizes of `count` compressed chunks into their positions. Returns `None` if `text` is invalid.
///
/// The text is the base64 of a zstd frame with these big-endian fields:
///
/// ```text
/// count:u32  [ base:u32  width:u8  difference* ]  last_size:u32
/// ```
///
/// Each chunk but the last has a difference of `width` bytes, which is its size minus `base`. The part in
/// brackets is absent if there is only one chunk.
fn chunk_positions(text: &str, count: u32) -> Option<Vec<u64>> {
    if count > CHUNK_COUNT_MAX {
        return None;
    }
    let size_max = 9 + 4 * count as usize;
    let bytes = decompress(Compression::Zstd, &STANDARD.decode(text).ok()?, size_max).ok()?;

    let mut rest = &bytes[..];
    let mut take = |width: u64| {
        let field = rest.split_off(..usize::try_from(width).ok().filter(|width| (1..=4).contains(width))?)?;
        Some(field.iter().fold(0_u64, |value, byte| value << 8 | u64::from(*byte)))
    };

    if take(4)? != u64::from(count) {
        return None;
    }

    let (base, width) = if count > 1 { (take(4)?, take(1)?) } else { (0, 0) };
    let mut positions = vec![0];
    let mut end = 0;
    for index in 1..=count {
        end += if index < count { base + take(width)? } else { take(4)? };
        positions.push(end);
    }
    Some(positions)
}

impl RemoteStorage {
    /// Returns the indexes of a segment, through the cache.
    pub fn indexes(&self, segment: &RemoteSegment) -> Result<Arc<SegmentIndexes>, RemoteError> {
        let load = || self.download_indexes(segment).map(|indexes| Value::Indexes(Arc::new(indexes)));
        match self.cache.get(Key::Indexes(segment.id), false, load)?.0 {
            Value::Indexes(indexes) if indexes.file_size == segment.size => Ok(indexes),
            Value::Indexes(_) => Err(self.duplicate_id_error(segment)),
            Value::Block(_) => unreachable!("the key is that of indexes"),
        }
    }

    /// Returns the error for a cache entry that has the segment's id, but belongs to a segment of another
    /// size.
    pub(super) fn duplicate_id_error(&self, segment: &RemoteSegment) -> RemoteError {
        RemoteError::corrupt(&segment.key(&self.prefix, LOG), "another segment has the same id")
    }

    /// Returns the state with which a local log continues after `segment`.
    pub fn start_after(&self, segment: &RemoteSegment) -> Result<LocalStart, RemoteError> {
        let indexes = self.indexes(segment)?;
        Ok(LocalStart {
            offset: segment.end_offset,
            log_start_offset: indexes.epochs[0].start_offset,
            epochs: indexes.epochs.clone(),
            producer_snapshot: match ottla_protocol::planted::has_bug(
                ottla_protocol::planted::Bug::SkipRemoteSnapshot,
            ) {
                true => crate::producer_state::snapshot::encode(&Default::default()),
                false => indexes.producer_snapshot.to_vec(),
            },
        })
    }

    /// Returns the description of a listed segment from its manifest, for a cluster that has lost it.
    pub fn describe(
        &self,
        partition: &RemotePartition,
        listed: &ListedSegment,
    ) -> Result<RemoteSegment, RemoteError> {
        let key = format!("{}{MANIFEST}", listed.key_stem);
        let manifest = Manifest::read(self, &key)?;
        let Some(description) = &manifest.remote_log_segment_metadata else {
            return Err(RemoteError::corrupt(&key, "it does not describe the segment"));
        };

        let epochs = description.segment_leader_epochs.iter().map(|(epoch, offset)| (*epoch, *offset));
        let (offsets, epochs) = checked_offsets((description.start_offset, description.end_offset), epochs)
            .map_err(|error| RemoteError::corrupt(&key, error))?;
        if offsets.start != listed.start_offset {
            return Err(RemoteError::corrupt(&key, format!("its start offset is {}", offsets.start)));
        }

        Ok(RemoteSegment {
            partition: partition.clone(),
            id: listed.id,
            start_offset: offsets.start,
            end_offset: offsets.end,
            max_timestamp: Timestamp(description.max_timestamp_ms),
            size: manifest.file_size(),
            epochs,
            may_have_aborts: manifest.segment_indexes.transaction.is_some_and(|index| index.size > 0),
            custom_metadata: None,
        })
    }

    /// Copies the objects of `source` to those of `copy`, which differs only in its id.
    pub fn copy_segment(&self, source: &RemoteSegment, copy: &RemoteSegment) -> Result<(), RemoteError> {
        let from = |suffix| source.key(&self.prefix, suffix);
        let to = |suffix| copy.key(&self.prefix, suffix);

        let mut manifest = Manifest::read(self, &from(MANIFEST))?;
        let chunks =
            manifest.compressed_chunks().map_err(|reason| RemoteError::corrupt(&from(MANIFEST), reason))?;
        let compressed_size = chunks.and_then(|chunks| chunks.positions.last().copied());
        let size = compressed_size.unwrap_or(source.size.into());

        self.store.upload(&to(LOG), size, &|range| {
            let bytes = self.store.get(&from(LOG), Some(range.clone()))?;
            if bytes.len() as u64 != range.end - range.start {
                return Err(RemoteError::corrupt(&from(LOG), "it is truncated"));
            }
            Ok(bytes)
        })?;

        self.store.put(&to(INDEXES), self.store.get(&from(INDEXES), None)?)?;

        // The manifest is written last, so that a segment which has one is complete.
        if let Some(description) = &mut manifest.remote_log_segment_metadata {
            description.remote_log_segment_id.id = copy.id.to_string();
        }
        self.store.put(&to(MANIFEST), serde_json::to_vec(&manifest).expect("a manifest is valid JSON").into())
    }

    /// Downloads and validates the manifest and the indexes of a segment, without the cache.
    pub(super) fn download_indexes(&self, segment: &RemoteSegment) -> Result<SegmentIndexes, RemoteError> {
        let key = segment.key(&self.prefix, MANIFEST);
        let manifest = Manifest::read(self, &key)?;
        if manifest.file_size() != segment.size {
            return Err(RemoteError::corrupt(&key, format!("the segment's size is {}", segment.size)));
        }
        let compressed = manifest.compressed_chunks().map_err(|reason| RemoteError::corrupt(&key, reason))?;

        let key = segment.key(&self.prefix, INDEXES);
        let joined = self.store.get(&key, None)?;
        let corrupt = |error: &dyn std::fmt::Display| RemoteError::corrupt(&key, error);
        let file = |Position { position, size }| {
            let range = position as usize..position as usize + size as usize;
            if range.end > joined.len() {
                return Err(corrupt(&"it is truncated"));
            }
            Ok(joined.slice(range))
        };

        // Only an object that Ottla has written ends with a checksum.
        let positions = &manifest.segment_indexes;
        if let Some((files, stored)) = joined.strip_suffix(CHECKSUM_MAGIC).and_then(<[u8]>::split_last_chunk)
            && checksum(files, positions) != *stored
        {
            return Err(corrupt(&"its checksum does not match it or the manifest"));
        }

        let producer_snapshot = file(positions.producer_snapshot)?;
        let producers = snapshot::decode(&producer_snapshot).map_err(|error| corrupt(&error))?;

        // The checkpoint may have epochs that began after the segment. Without those, it must end with the
        // segment's last epoch.
        let mut epochs = parse_epochs(&file(positions.leader_epoch)?).map_err(|error| corrupt(&error))?;
        epochs.retain(|entry| entry.start_offset < segment.end_offset);
        if epochs.last().is_none_or(|last| last.epoch != segment.last_epoch()) {
            return Err(corrupt(&"its leader epochs are not those of the segment"));
        }

        let transactions = file(positions.transaction.unwrap_or_default())?;
        let aborted =
            transaction::entries(&transactions, segment.start_offset).map_err(|error| corrupt(&error))?;

        Ok(SegmentIndexes {
            offsets: file(positions.offset)?,
            times: file(positions.timestamp)?,
            aborted,
            first_open_offset: producers
                .iter()
                .filter_map(|producer| producer.transaction_first_offset)
                .min(),
            epochs,
            producer_snapshot,
            file_size: segment.size,
            memory_size: joined.len()
                + transactions.len()
                + compressed.as_ref().map_or(0, |chunks| 8 * chunks.positions.len()),
            compressed,
        })
    }

    /// Downloads a byte range of a segment's file. `range` must be within the file, and not empty.
    pub(super) fn download(
        &self,
        segment: &RemoteSegment,
        indexes: &SegmentIndexes,
        range: Range<u32>,
    ) -> Result<Bytes, RemoteError> {
        let key = segment.key(&self.prefix, LOG);

        let get = |range: Range<u64>| {
            let bytes = self.store.get(&key, Some(range.clone()))?;
            if bytes.len() as u64 != range.end - range.start {
                return Err(RemoteError::corrupt(&key, "it is truncated"));
            }
            Ok(bytes)
        };
        let Some(CompressedChunks { chunk_size, positions }) = &indexes.compressed else {
            return get(range.start.into()..range.end.into());
        };

        // Download all compressed chunks that overlap the range, with one request.
        let first = range.start / chunk_size;
        let end = range.end.div_ceil(*chunk_size);
        let positions = &positions[first as usize..=end as usize];
        let chunks = get(positions[0]..positions[positions.len() - 1])?;

        // Decompress each chunk, and keep its part of the range.
        let mut plain = Vec::new();
        for (index, bounds) in (first..).zip(positions.windows(2)) {
            let chunk = &chunks[(bounds[0] - positions[0]) as usize..(bounds[1] - positions[0]) as usize];
            let start = index * chunk_size;
            let size = (*chunk_size).min(segment.size - index * chunk_size);

            let chunk = decompress(Compression::Zstd, chunk, size as usize)
                .map_err(|error| RemoteError::corrupt(&key, error))?;
            if chunk.len() != size as usize {
                return Err(RemoteError::corrupt(&key, format!("chunk {index} is too short")));
            }

            let wanted = range.start.saturating_sub(start) as usize..(range.end - start).min(size) as usize;
            plain.extend_from_slice(&chunk[wanted]);
        }
        Ok(plain.into())
    }
}
