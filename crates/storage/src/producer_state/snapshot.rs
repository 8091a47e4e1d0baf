//! Producer snapshots: the state of all producers at an offset, so that recovery need not read the log from
//! its start.
//!
//! ```text
//! i16 version (1) | u32 CRC-32C of what follows | i32 count | count x 46 bytes:
//!   i64 producer id | i16 epoch | i32 last sequence | i64 last offset | i32 offset delta | i64 timestamp
//!   | i32 coordinator epoch | i64 first offset of the open transaction, or -1
//! ```
//!
//! Kafka writes one entry per producer, with its last batch. A tiered log may not have the earlier batches on
//! its disk, so their entries precede that one; Kafka keeps the last entry of a producer.
//!
//! Source: Kafka `ProducerSnapshot.json`, `ProducerStateManager.writeSnapshot`, `loadFromSnapshot`.

use ottla_protocol::record::checksum::crc32c;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, ProducerEpoch, ProducerId};

use super::{BatchMetadata, ProducerEntry, ProducerStates};

const VERSION: i16 = 1;
/// Position of the first byte that the CRC covers.
const ENTRIES_OFFSET: usize = 2 + 4;
const ENTRY_SIZE: usize = 8 + 2 + 4 + 8 + 4 + 8 + 4 + 8;

/// Maximum size of a snapshot in bytes, enough for five million entries.
pub(crate) const SNAPSHOT_SIZE_MAX: u64 = 256 << 20;

/// A malformed producer snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The file is shorter than its header.
    #[error("producer snapshot of {0} bytes is truncated")]
    Incomplete(usize),
    /// The version is unsupported.
    #[error("unknown producer snapshot version {0}")]
    Version(i16),
    /// The CRC does not match the bytes.
    #[error("producer snapshot crc {stored:#010x} does not match computed {computed:#010x}")]
    Crc {
        /// CRC in the file.
        stored: u32,
        /// CRC computed over the bytes.
        computed: u32,
    },
    /// The entry count does not match the size of the file.
    #[error("producer count {count} does not match the snapshot size of {size} bytes")]
    Count {
        /// The count in the file.
        count: i32,
        /// Number of bytes after the count.
        size: usize,
    },
}

/// An entry in a snapshot file. If a producer has several, the last has its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotEntry {
    /// The producer.
    pub producer_id: ProducerId,
    /// Its last epoch.
    pub epoch: ProducerEpoch,
    /// Sequence of its last record, -1 if there is none.
    pub last_sequence: i32,
    /// Offset of its last record, -1 if there is none.
    pub last_offset: Offset,
    /// Last offset minus first offset of its last batch.
    pub offset_delta: i32,
    /// Timestamp of its last batch.
    pub timestamp: Timestamp,
    /// Epoch of the coordinator that wrote its last marker, -1 if there is none.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction.
    pub transaction_first_offset: Option<Offset>,
}

/// Encodes the content of a snapshot file, with the last batch of each producer.
pub(crate) fn encode(states: &ProducerStates) -> Vec<u8> {
    encode_batches(states, 1)
}

/// Encodes the content of a snapshot file, with up to `batch_count` batches of each producer.
pub(crate) fn encode_batches(states: &ProducerStates, batch_count: usize) -> Vec<u8> {
    const NO_BATCH: &[BatchMetadata] = &[BatchMetadata {
        last_sequence: -1,
        last_offset: Offset::UNKNOWN,
        offset_delta: 0,
        timestamp: Timestamp::NONE,
    }];

    // The CRC and the count are left as zeros, and are filled in at the end.
    let mut bytes = Vec::with_capacity(ENTRIES_OFFSET + 4 + states.len() * ENTRY_SIZE);
    bytes.extend_from_slice(&VERSION.to_be_bytes());
    bytes.extend_from_slice(&[0; 8]);

    for (producer_id, entry) in states.entries() {
        let batches = if entry.batches().is_empty() { NO_BATCH } else { entry.batches() };
        for (index, batch) in batches.iter().enumerate().skip(batches.len().saturating_sub(batch_count)) {
            // Only a producer's last entry has its open transaction.
            let is_last = index + 1 == batches.len();
            let transaction = if is_last { entry.transaction_first_offset } else { None };

            bytes.extend_from_slice(&producer_id.0.to_be_bytes());
            bytes.extend_from_slice(&entry.epoch.0.to_be_bytes());
            bytes.extend_from_slice(&batch.last_sequence.to_be_bytes());
            bytes.extend_from_slice(&batch.last_offset.0.to_be_bytes());
            bytes.extend_from_slice(&batch.offset_delta.to_be_bytes());
            // Kafka expires each entry on its own, and must not keep an earlier one instead of the last.
            bytes.extend_from_slice(&entry.last_timestamp.0.to_be_bytes());
            bytes.extend_from_slice(&entry.coordinator_epoch.to_be_bytes());
            bytes.extend_from_slice(&transaction.unwrap_or(Offset::UNKNOWN).0.to_be_bytes());
        }
    }

    let count = (bytes.len() - ENTRIES_OFFSET - 4) / ENTRY_SIZE;
    let count = i32::try_from(count).expect("fewer than 2^31 entries");
    bytes[ENTRIES_OFFSET..][..4].copy_from_slice(&count.to_be_bytes());

    let crc = crc32c(&bytes[ENTRIES_OFFSET..]);
    bytes[2..ENTRIES_OFFSET].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Decodes the content of a snapshot file.
///
/// Errors: the snapshot is incomplete or corrupt, or has an unknown version.
pub fn decode(bytes: &[u8]) -> Result<Vec<SnapshotEntry>, SnapshotError> {
    let incomplete = SnapshotError::Incomplete(bytes.len());
    let (version, rest) = bytes.split_first_chunk().ok_or(incomplete.clone())?;
    let version = i16::from_be_bytes(*version);
    if version != VERSION {
        return Err(SnapshotError::Version(version));
    }

    let (stored, covered) = rest.split_first_chunk().ok_or(incomplete.clone())?;
    let stored = u32::from_be_bytes(*stored);
    let computed = crc32c(covered);
    if stored != computed {
        return Err(SnapshotError::Crc { stored, computed });
    }

    let (count, entries) = covered.split_first_chunk().ok_or(incomplete)?;
    let count = i32::from_be_bytes(*count);
    if usize::try_from(count).ok().and_then(|count| count.checked_mul(ENTRY_SIZE)) != Some(entries.len()) {
        return Err(SnapshotError::Count { count, size: entries.len() });
    }

    Ok(entries.as_chunks::<ENTRY_SIZE>().0.iter().map(decode_entry).collect())
}

fn decode_entry(bytes: &[u8; ENTRY_SIZE]) -> SnapshotEntry {
    let mut at = 0;
    let mut take = |size: usize| {
        at += size;
        let field = &bytes[at - size..at];
        // Sign-extended to the widest of the fields.
        let negative = field[0] & 0x80 != 0;
        field.iter().fold(if negative { -1 } else { 0 }, |value: i64, byte| (value << 8) | i64::from(*byte))
    };

    SnapshotEntry {
        producer_id: ProducerId(take(8)),
        epoch: ProducerEpoch(take(2) as i16),
        last_sequence: take(4) as i32,
        last_offset: Offset(take(8)),
        offset_delta: take(4) as i32,
        timestamp: Timestamp(take(8)),
        coordinator_epoch: take(4) as i32,
        transaction_first_offset: Some(Offset(take(8))).filter(|offset| *offset >= Offset::ZERO),
    }
}

/// Returns the state of each producer that has entries.
pub(crate) fn producers(entries: &[SnapshotEntry]) -> Vec<(ProducerId, ProducerEntry)> {
    let producer = |entries: &[SnapshotEntry]| {
        let last = entries[entries.len() - 1];
        let mut entry = ProducerEntry::new(last.epoch);
        entry.coordinator_epoch = last.coordinator_epoch;
        entry.last_timestamp = last.timestamp;
        entry.transaction_first_offset = last.transaction_first_offset;

        for &SnapshotEntry { last_sequence, last_offset, offset_delta, timestamp, .. } in entries {
            if last_offset >= Offset::ZERO {
                entry.push(BatchMetadata { last_sequence, last_offset, offset_delta, timestamp });
            }
        }
        (last.producer_id, entry)
    };

    entries.chunk_by(|a, b| (a.producer_id, a.epoch) == (b.producer_id, b.epoch)).map(producer).collect()
}
