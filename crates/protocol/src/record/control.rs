//! Control records: transaction markers and quorum records, which are stored in a log but not delivered to
//! applications.
//!
//! The key is a version (0) and a type. The value of a transaction marker is a version followed by the body.
//! The value of a quorum record is just the message, which contains its own version. Source: Kafka
//! `ControlRecordType`, `EndTransactionMarker`, `ControlRecordUtils`; KIP-98, KIP-595, KIP-630, KIP-853.

use super::builder::{BatchBuilder, BatchOptions};
use super::{BatchHeader, records};
use crate::time::Timestamp;
use crate::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

/// The type of a control record. The value of a quorum record is the message named in its variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ControlRecordType {
    /// A transaction of the batch's producer has been aborted.
    Abort,
    /// A transaction of the batch's producer has been committed.
    Commit,
    /// The quorum has a new leader (`LeaderChangeMessage`).
    LeaderChange,
    /// A snapshot begins (`SnapshotHeaderRecord`).
    SnapshotHeader,
    /// A snapshot is complete (`SnapshotFooterRecord`).
    SnapshotFooter,
    /// The quorum's `kraft.version` (`KRaftVersionRecord`).
    KraftVersion,
    /// The quorum's voters (`VotersRecord`).
    KraftVoters,
    /// The producers of all earlier batches belonged to another cluster, and the log forgets them. Only Ottla
    /// has this type (docs/design/copies.md#mirrors). Its value is a version.
    ProducerReset,
}

/// Error for a control record that cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlRecordError {
    /// Key or value is missing or too short.
    #[error("control record {part} of {size} bytes is too short")]
    TooShort {
        /// `key` or `value`.
        part: &'static str,
        /// Size of that part in bytes.
        size: usize,
    },
    /// A negative version.
    #[error("control record version {version} is negative")]
    NegativeVersion {
        /// The version in the key or the value.
        version: i16,
    },
}

const KEY_VERSION: i16 = 0;
const MARKER_VERSION: i16 = 0;

impl ControlRecordType {
    /// Every type, in the order of their codes.
    pub const ALL: [Self; 8] = [
        Self::Abort,
        Self::Commit,
        Self::LeaderChange,
        Self::SnapshotHeader,
        Self::SnapshotFooter,
        Self::KraftVersion,
        Self::KraftVoters,
        Self::ProducerReset,
    ];

    /// Returns the type code used in the key.
    #[must_use]
    pub const fn code(self) -> i16 {
        match self {
            Self::Abort => 0,
            Self::Commit => 1,
            Self::LeaderChange => 2,
            Self::SnapshotHeader => 3,
            Self::SnapshotFooter => 4,
            Self::KraftVersion => 5,
            Self::KraftVoters => 6,
            Self::ProducerReset => 20_000,
        }
    }

    /// Returns the key for records of this type.
    #[must_use]
    pub const fn key(self) -> [u8; 4] {
        let [a, b] = KEY_VERSION.to_be_bytes();
        let [c, d] = self.code().to_be_bytes();
        [a, b, c, d]
    }

    /// Decodes the type from `key`. Returns `None` for an unknown type, which readers skip. Trailing bytes
    /// are ignored, because a newer key version may add fields.
    ///
    /// Errors: the key is too short, or its version is negative.
    pub fn from_key(key: Option<&[u8]>) -> Result<Option<Self>, ControlRecordError> {
        let key = key.unwrap_or_default();
        let Some(&[a, b, c, d]) = key.first_chunk() else {
            return Err(ControlRecordError::TooShort { part: "key", size: key.len() });
        };

        let version = i16::from_be_bytes([a, b]);
        if version < 0 {
            return Err(ControlRecordError::NegativeVersion { version });
        }

        let code = i16::from_be_bytes([c, d]);
        Ok(Self::ALL.into_iter().find(|kind| kind.code() == code))
    }
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TransactionResult {
    /// `read_committed` consumers skip the transaction's records.
    Abort,
    /// The transaction's records become visible to `read_committed` consumers.
    Commit,
}

impl From<TransactionResult> for ControlRecordType {
    fn from(result: TransactionResult) -> Self {
        match result {
            TransactionResult::Abort => Self::Abort,
            TransactionResult::Commit => Self::Commit,
        }
    }
}

/// The marker that ends a transaction on one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndTransactionMarker {
    /// The outcome of the transaction.
    pub result: TransactionResult,
    /// Epoch of the transaction coordinator. Markers from a fenced coordinator are rejected.
    pub coordinator_epoch: i32,
}

impl EndTransactionMarker {
    /// Decodes the marker in a control record. Returns `None` for any other type of control record.
    ///
    /// Errors: the key or the value is malformed.
    pub fn from_record(key: Option<&[u8]>, value: Option<&[u8]>) -> Result<Option<Self>, ControlRecordError> {
        let result = match ControlRecordType::from_key(key)? {
            Some(ControlRecordType::Abort) => TransactionResult::Abort,
            Some(ControlRecordType::Commit) => TransactionResult::Commit,
            _ => return Ok(None),
        };

        let value = value.unwrap_or_default();
        let Some(&[a, b, epoch @ ..]) = value.first_chunk::<6>() else {
            return Err(ControlRecordError::TooShort { part: "value", size: value.len() });
        };
        let version = i16::from_be_bytes([a, b]);
        if version < 0 {
            return Err(ControlRecordError::NegativeVersion { version });
        }

        Ok(Some(Self { result, coordinator_epoch: i32::from_be_bytes(epoch) }))
    }

    /// Returns the encoded value of the marker record.
    #[must_use]
    pub fn value(&self) -> [u8; 6] {
        let [a, b] = MARKER_VERSION.to_be_bytes();
        let [c, d, e, f] = self.coordinator_epoch.to_be_bytes();
        [a, b, c, d, e, f]
    }

    /// Builds an uncompressed batch at offset 0 that holds this marker for the given producer.
    ///
    /// Panics if `producer_id` or `producer_epoch` is `NONE`. Source: Kafka
    /// `MemoryRecords.withEndTransactionMarker`.
    #[must_use]
    pub fn batch(
        &self,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        timestamp: Timestamp,
    ) -> Vec<u8> {
        let options =
            BatchOptions { producer_id, producer_epoch, is_transactional: true, ..BatchOptions::default() };
        control_batch(options, timestamp, &[(self.result.into(), &self.value())])
    }
}

/// Builds an uncompressed batch of quorum records. Each value is an encoded message.
///
/// Source: Kafka `MemoryRecords.withLeaderChangeMessage` and related methods.
#[must_use]
pub fn quorum_batch(
    base_offset: Offset,
    leader_epoch: LeaderEpoch,
    timestamp: Timestamp,
    records: &[(ControlRecordType, &[u8])],
) -> Vec<u8> {
    let options = BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() };
    control_batch(options, timestamp, records)
}

/// Builds the batch of a [`ControlRecordType::ProducerReset`], at offset 0.
#[must_use]
pub fn producer_reset_batch(timestamp: Timestamp) -> Vec<u8> {
    control_batch(BatchOptions::default(), timestamp, &[(ControlRecordType::ProducerReset, &[0, 0])])
}

/// Returns `true` if a batch may be a [`producer_reset_batch`], by its header.
#[inline]
#[must_use]
pub fn may_reset_producers(header: &BatchHeader) -> bool {
    header.attributes.is_control() && !header.has_producer_id()
}

/// Returns `true` for a [`producer_reset_batch`]. `bytes` is the records section after `header`.
#[inline]
#[must_use]
pub fn resets_producers(header: &BatchHeader, bytes: &[u8]) -> bool {
    may_reset_producers(header) && first_record_type(header, bytes) == Some(ControlRecordType::ProducerReset)
}

/// Returns the type of the first record of a control batch, or `None` if it is missing, malformed or unknown.
fn first_record_type(header: &BatchHeader, bytes: &[u8]) -> Option<ControlRecordType> {
    let record = records(bytes, header.record_count).next()?.ok()?;
    ControlRecordType::from_key(record.key).ok()?
}

fn control_batch(
    options: BatchOptions,
    timestamp: Timestamp,
    records: &[(ControlRecordType, &[u8])],
) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions { is_control: true, ..options });
    for (kind, value) in records {
        builder
            .append(timestamp, Some(&kind.key()), Some(value), &[])
            .expect("control records are small and have a valid timestamp");
    }
    builder.build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip() {
        for (kind, code) in ControlRecordType::ALL.into_iter().zip((0..7).chain([20_000u32])) {
            assert_eq!(kind.key(), code.to_be_bytes());
            assert_eq!(ControlRecordType::from_key(Some(&kind.key())), Ok(Some(kind)));
        }
        assert_eq!(ControlRecordType::from_key(Some(&[0, 0, 0, 7])), Ok(None), "unknown type");
        assert_eq!(ControlRecordType::from_key(Some(&[0, 9, 0, 1, 5])), Ok(Some(ControlRecordType::Commit)));
        assert_eq!(
            ControlRecordType::from_key(Some(&[0xff, 0xff, 0, 1])),
            Err(ControlRecordError::NegativeVersion { version: -1 })
        );
        assert_eq!(
            ControlRecordType::from_key(Some(&[0; 3])),
            Err(ControlRecordError::TooShort { part: "key", size: 3 })
        );
        assert_eq!(
            ControlRecordType::from_key(None),
            Err(ControlRecordError::TooShort { part: "key", size: 0 })
        );
    }

    #[test]
    fn markers_round_trip() {
        for result in [TransactionResult::Abort, TransactionResult::Commit] {
            let marker = EndTransactionMarker { result, coordinator_epoch: 77 };
            let key = ControlRecordType::from(result).key();
            assert_eq!(
                EndTransactionMarker::from_record(Some(&key), Some(&marker.value())),
                Ok(Some(marker))
            );
            assert_eq!(
                EndTransactionMarker::from_record(Some(&key), Some(&marker.value()[..5])),
                Err(ControlRecordError::TooShort { part: "value", size: 5 })
            );
        }
        let other = ControlRecordType::LeaderChange.key();
        assert_eq!(EndTransactionMarker::from_record(Some(&other), None), Ok(None));
    }
}
