//! Newtypes for offsets, epochs and ids, and small types that several crates share. Raw integers are used
//! only in wire messages.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};

/// The value with which a DELETE of IncrementalAlterConfigs confirms that it may turn off one of Ottla's
/// features of a topic. Apache Kafka ignores the value of a DELETE.
pub const CONFIRMED_DELETION: &str = "confirm";

macro_rules! integer_type {
    ($(#[$doc:meta])* $name:ident($raw:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $raw);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<$raw> for $name {
            fn from(raw: $raw) -> Self {
                Self(raw)
            }
        }
    };
}

integer_type! {
    /// Position of a record in its partition's log, counted from 0.
    Offset(i64)
}
integer_type! {
    /// Leader epoch of a partition, or the epoch (Raft term) of the metadata quorum.
    LeaderEpoch(i32)
}
integer_type! {
    /// Node id of a broker or controller (`node.id`).
    BrokerId(i32)
}
integer_type! {
    /// Epoch of a broker's registration: the offset of the first record that the controller wrote for it.
    BrokerEpoch(i64)
}
integer_type! {
    /// Id of an idempotent or transactional producer.
    ProducerId(i64)
}
integer_type! {
    /// Epoch of a producer id. A higher epoch fences all lower ones.
    ProducerEpoch(i16)
}

impl Offset {
    /// The first offset of a new log.
    pub const ZERO: Self = Self(0);
    /// "No offset" on the wire.
    pub const UNKNOWN: Self = Self(-1);

    /// Returns the offset `count` records later.
    #[must_use]
    #[inline]
    pub const fn plus(self, count: i64) -> Self {
        Self(self.0 + count)
    }

    /// Returns the following offset.
    #[must_use]
    #[inline]
    pub const fn next(self) -> Self {
        self.plus(1)
    }
}

impl LeaderEpoch {
    /// "No epoch" on the wire (`RecordBatch.NO_PARTITION_LEADER_EPOCH`).
    pub const UNKNOWN: Self = Self(-1);
}

impl BrokerId {
    /// "No broker" on the wire.
    pub const NONE: Self = Self(-1);
}

impl BrokerEpoch {
    /// "No epoch" on the wire.
    pub const UNKNOWN: Self = Self(-1);
}

impl ProducerId {
    /// A batch without a producer id (`RecordBatch.NO_PRODUCER_ID`).
    pub const NONE: Self = Self(-1);
}

impl ProducerEpoch {
    /// A batch without a producer epoch (`RecordBatch.NO_PRODUCER_EPOCH`).
    pub const NONE: Self = Self(-1);
}

/// 128-bit id, most significant byte first. Written as 22 characters of unpadded URL-safe base64 (Kafka's
/// `Uuid`).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// The all-zero id, which means "none".
    pub const ZERO: Self = Self([0; 16]);

    /// Creates an id from its 128-bit value.
    #[must_use]
    #[inline]
    pub const fn from_u128(value: u128) -> Self {
        Self(value.to_be_bytes())
    }

    /// Returns the id as a 128-bit value.
    #[must_use]
    #[inline]
    pub const fn as_u128(self) -> u128 {
        u128::from_be_bytes(self.0)
    }

    /// Returns `true` if this is the all-zero id.
    #[must_use]
    #[inline]
    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }

    /// Creates a version 4 (random) id from 128 random bits. Returns `None` if Kafka would not generate this
    /// id, because its text starts with `-` or it is in the reserved range below 100. The caller then retries
    /// with new bits. Source: Kafka `Uuid.randomUuid`.
    #[must_use]
    pub fn from_random_bits(bits: u128) -> Option<Self> {
        // RFC 4122 fixes four bits to the version, 4, and two bits to the variant, 2.
        let id = Self::from_u128((bits & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62));
        let usable = id.as_u128() >= 100 && !id.to_string().starts_with('-');
        usable.then_some(id)
    }
}

/// URL-safe base64 without padding. Like Java, it ignores the unused bits of the last character.
const BASE64_URL: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&BASE64_URL.encode(self.as_u128().to_be_bytes()))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Error for a string that is not a base64 UUID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a uuid (22 characters of URL-safe base64)")]
pub struct ParseUuidError(String);

impl FromStr for Uuid {
    type Err = ParseUuidError;

    fn from_str(text: &str) -> Result<Self, ParseUuidError> {
        let error = || ParseUuidError(text.chars().take(64).collect());
        let bytes = BASE64_URL.decode(text.strip_suffix("==").unwrap_or(text)).map_err(|_| error())?;
        Ok(Self::from_u128(u128::from_be_bytes(bytes.try_into().map_err(|_| error())?)))
    }
}

macro_rules! uuid_type {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub Uuid);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<Uuid> for $name {
            fn from(id: Uuid) -> Self {
                Self(id)
            }
        }
    };
}

uuid_type! {
    /// Unique id of a topic. A topic that is deleted and recreated under the same name gets a new id.
    TopicId
}
uuid_type! {
    /// Id of a log directory (`directory.id` in `meta.properties`).
    DirectoryId
}

impl TopicId {
    /// "No topic id" on the wire.
    pub const ZERO: Self = Self(Uuid::ZERO);
    /// The metadata log's id (`Uuid.METADATA_TOPIC_ID`).
    pub const METADATA: Self = Self(Uuid::from_u128(1));
}

impl DirectoryId {
    /// The replica's directory is unknown because it predates directory ids (`DirectoryId.MIGRATING`).
    pub const MIGRATING: Self = Self(Uuid::from_u128(0));
    /// The broker has not yet assigned the replica to a directory (`DirectoryId.UNASSIGNED`).
    pub const UNASSIGNED: Self = Self(Uuid::from_u128(1));
    /// The replica's directory is lost (`DirectoryId.LOST`).
    pub const LOST: Self = Self(Uuid::from_u128(2));
}

/// A partition identified by topic id. Small and `Copy`, so it is the key of the maps on hot paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId {
    /// The topic's id.
    pub topic_id: TopicId,
    /// Index of the partition in its topic, from 0.
    pub partition: i32,
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic_id, self.partition)
    }
}

/// The `cleanup.policy` of a topic. Both flags may be false; then only DeleteRecords removes records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Delete segments by age and size.
    pub delete: bool,
    /// Compact by key.
    pub compact: bool,
}

/// A topic name and a partition index, displayed as `topic-0`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// Topic name.
    pub topic: Arc<str>,
    /// Index in the topic, from 0.
    pub partition: i32,
}

impl TopicPartition {
    /// Creates the identifier of partition `partition` of `topic`.
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

impl<T: Into<Arc<str>>> From<(T, i32)> for TopicPartition {
    fn from((topic, partition): (T, i32)) -> Self {
        Self::new(topic, partition)
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuid_text_matches_kafka() {
        assert_eq!(TopicId::METADATA.to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
        let id: Uuid = "MkU3OEVBNTcwNTJENDM2Qg".parse().unwrap();
        assert_eq!(id.0, *b"2E78EA57052D436B");
        assert_eq!(id.to_string(), "MkU3OEVBNTcwNTJENDM2Qg");
    }

    #[test]
    fn uuid_text_with_wrong_length_or_alphabet_is_rejected() {
        for text in ["", "AAAA", "AAAAAAAAAAAAAAAAAAAAA+", "AAAAAAAAAAAAAAAAAAAAAAA", "ÄAAAAAAAAAAAAAAAAAAAA"]
        {
            assert!(text.parse::<Uuid>().is_err(), "{text}");
        }
    }

    #[test]
    fn random_uuids_are_version_4_and_never_start_with_dash() {
        assert_eq!(Uuid::from_random_bits(!(1 << 122)), None);
        let id = Uuid::from_random_bits(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef).unwrap();
        assert_eq!(id.0[6] >> 4, 4);
        assert_eq!(id.0[8] >> 6, 2);
    }
}
