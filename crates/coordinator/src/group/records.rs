//! Encoding of offsets and classic groups in `__consumer_offsets`, and decoding of all its record types.
//! Unknown types, as written by newer brokers, are skipped. Source: Kafka `GroupCoordinatorRecordSerde`,
//! `GroupCoordinatorRecordHelpers`.

use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::message::{Message, StoredRecord};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};
use ottla_protocol::wire::{DecodeError, Reader};

use super::consumer::ConsumerGroup;
use super::modern::{self, Change};
use super::offsets::{CommittedOffset, OffsetKey};
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use crate::host::Record;
use crate::messages::{
    GroupMetadataKey, GroupMetadataValue, LegacyOffsetCommitKey, LegacyOffsetCommitValue, OffsetCommitKey,
    OffsetCommitValue,
};
use crate::record::{Unreadable, decode_value, encode_key, encode_value};

/// Version of [`GroupMetadataValue`] that is written.
const GROUP_METADATA_VERSION: i16 = 3;
/// Version of [`OffsetCommitValue`] that is written.
const OFFSET_COMMIT_VERSION: i16 = 4;
/// The last version that Kafka before 3.5 can read. It has no topic id.
const OFFSET_COMMIT_VERSION_NOT_FLEXIBLE: i16 = 3;
/// The only version that can carry an expire timestamp.
const OFFSET_COMMIT_VERSION_WITH_EXPIRY: i16 = 1;

/// The error for a record that cannot be replayed. The partition must not be served without it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The key cannot be decoded.
    #[error("unreadable key of the record at offset {offset}: {source}")]
    Key {
        /// Log offset of the record.
        offset: Offset,
        /// The decoding error.
        source: DecodeError,
    },
    /// The value cannot be decoded.
    #[error("unreadable value of type {record_type} at offset {offset}: {source}")]
    Value {
        /// Log offset of the record.
        offset: Offset,
        /// Type of the record.
        record_type: i16,
        /// The decoding error.
        source: DecodeError,
    },
}

/// A decoded record of `__consumer_offsets`.
#[derive(Debug)]
pub(super) enum GroupRecord {
    /// An offset commit, or its tombstone.
    Offset { group: String, topic: String, partition: i32, value: Option<CommittedOffset> },
    /// A generation of a classic group, or the group's tombstone.
    Group { group: String, value: Option<GroupMetadataValue> },
    /// A change of a consumer group.
    Consumer { group: String, change: Change<ConsumerGroup> },
    /// A change of a streams group.
    Streams { group: String, change: Change<StreamsGroup> },
    /// A change of a share group.
    Share { group: String, change: Change<ShareGroup> },
}

/// Returns the size of an offset's key in bytes: record type, two strings with their lengths, and the
/// partition.
pub(super) fn offset_key_size(group: &str, topic: &str) -> usize {
    2 + 2 + group.len() + 2 + topic.len() + 4
}

/// Returns `true` if every broker that may load the log can read flexible versions (KIP-915).
pub(super) fn is_flexible_allowed(image: &MetadataImage) -> bool {
    image.features.metadata_version.is_none_or(|version| version >= MetadataVersion::IBP_3_5_IV0)
        && !image.is_zookeeper_rollback_enabled()
}

/// Encodes a committed offset, or its tombstone for `None`. The topic id is stored only if `is_flexible`.
pub(super) fn offset_commit(key: &OffsetKey, value: Option<&CommittedOffset>, is_flexible: bool) -> Record {
    let OffsetKey { group, topic, partition } = key;
    let key = OffsetCommitKey { group: (**group).into(), topic: (**topic).into(), partition: *partition };

    let value = value.map(|value| {
        let version = match value.expire_timestamp {
            Some(_) => OFFSET_COMMIT_VERSION_WITH_EXPIRY,
            None if is_flexible => OFFSET_COMMIT_VERSION,
            None => OFFSET_COMMIT_VERSION_NOT_FLEXIBLE,
        };
        let value = OffsetCommitValue {
            offset: value.offset.0,
            leader_epoch: value.leader_epoch.0,
            metadata: (*value.metadata).into(),
            commit_timestamp: value.commit_timestamp.0,
            expire_timestamp: value.expire_timestamp.unwrap_or(Timestamp::NONE).0,
            topic_id: value.topic_id.0,
        };
        encode_value(&value, version)
    });

    Record { key: encode_key(&key), value }
}

/// Encodes a generation of a classic group, or the group's tombstone for `None`.
pub(super) fn group_metadata(group: &str, value: Option<&GroupMetadataValue>) -> Record {
    let key = GroupMetadataKey { group: group.to_owned() };
    Record { key: encode_key(&key), value: value.map(|value| encode_value(value, GROUP_METADATA_VERSION)) }
}

/// Decodes a record of the log. Returns `None` for an unknown record type.
pub(super) fn decode(
    offset: Offset,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<GroupRecord>, LoadError> {
    let mut reader = Reader::new(key);
    let key_error = |source| LoadError::Key { offset, source };
    let record_type = reader.i16().map_err(key_error)?;
    let value_error = |source| LoadError::Value { offset, record_type, source };
    let unreadable = |unreadable| match unreadable {
        Unreadable::Key(source) => key_error(source),
        Unreadable::Value(source) => value_error(source),
    };

    let record = match record_type {
        OffsetCommitKey::RECORD_TYPE => {
            let key = OffsetCommitKey::decode(&mut reader, 0).map_err(key_error)?;
            let value: Option<OffsetCommitValue> =
                value.map(decode_value).transpose().map_err(value_error)?;
            let value = value.map(Into::into);
            GroupRecord::Offset { group: key.group, topic: key.topic, partition: key.partition, value }
        }
        LegacyOffsetCommitKey::RECORD_TYPE => {
            let key = LegacyOffsetCommitKey::decode(&mut reader, 0).map_err(key_error)?;
            let value: Option<LegacyOffsetCommitValue> =
                value.map(decode_value).transpose().map_err(value_error)?;
            let value = value.map(|value| {
                let LegacyOffsetCommitValue { offset, metadata, commit_timestamp } = value;
                OffsetCommitValue { offset, metadata, commit_timestamp, ..Default::default() }.into()
            });
            GroupRecord::Offset { group: key.group, topic: key.topic, partition: key.partition, value }
        }
        GroupMetadataKey::RECORD_TYPE => {
            let key = GroupMetadataKey::decode(&mut reader, 0).map_err(key_error)?;
            let value = value.map(decode_value).transpose().map_err(value_error)?;
            GroupRecord::Group { group: key.group, value }
        }
        _ => return decode_modern(record_type, &mut reader, value).map_err(unreadable),
    };

    Ok(Some(record))
}

/// Decodes a record of a consumer, streams or share group. Returns `None` for another record type.
fn decode_modern(
    record_type: i16,
    key: &mut Reader<'_>,
    value: Option<&[u8]>,
) -> Result<Option<GroupRecord>, Unreadable> {
    if let Some((group, change)) = modern::decode(record_type, key, value)? {
        return Ok(Some(GroupRecord::Consumer { group, change }));
    }
    if let Some((group, change)) = modern::decode(record_type, key, value)? {
        return Ok(Some(GroupRecord::Streams { group, change }));
    }
    let decoded = modern::decode(record_type, key, value)?;
    Ok(decoded.map(|(group, change)| GroupRecord::Share { group, change }))
}

impl From<OffsetCommitValue> for CommittedOffset {
    fn from(value: OffsetCommitValue) -> Self {
        let expire_timestamp = Timestamp(value.expire_timestamp);
        Self {
            offset: Offset(value.offset),
            leader_epoch: LeaderEpoch(value.leader_epoch),
            metadata: value.metadata.into(),
            commit_timestamp: Timestamp(value.commit_timestamp),
            expire_timestamp: (expire_timestamp != Timestamp::NONE).then_some(expire_timestamp),
            topic_id: TopicId(value.topic_id),
        }
    }
}
