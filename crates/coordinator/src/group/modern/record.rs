//! Encoding of the records that all modern groups have, in the versions that Kafka 4.3.1 writes.
//!
//! Each kind of group has its own record types. But their keys, and the values of their target epochs, have
//! the same fields as those of consumer groups, whose messages therefore encode them all.
//! Source: Kafka `GroupCoordinatorRecordHelpers`, `GroupCoordinatorRecordSerde`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use ottla_metadata::inventory::CoordinatorKey;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::message::{Message, StoredRecord};
use ottla_protocol::types::TopicId;
use ottla_protocol::wire::Reader;

use super::Change;
use crate::host::Record;
use crate::messages::{
    ConsumerGroupMemberMetadataKey as MemberKey, ConsumerGroupMetadataKey as GroupKey,
    ConsumerGroupTargetAssignmentMemberValue as PartitionsValue,
    ConsumerGroupTargetAssignmentMetadataValue as TargetEpochValue, TargetTopicPartition,
};
use crate::record::{Unreadable, read_key, read_value, record_as};

/// Partitions by topic. Every topic has at least one partition.
pub(in super::super) type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;

/// A decoded record: the id of its group, and its change.
pub(in super::super) type Decoded<C> = (String, C);

/// The values of one kind of modern group, and their records.
pub(in super::super) trait Records: Sized {
    type Metadata: Message + Debug;
    type MemberMetadata: Message + Debug;
    type Target: Default + PartialEq + Debug;
    type Current: Debug;
    /// A change of a value that only this kind of group has.
    type OwnChange: Debug;

    type MetadataKey: CoordinatorKey;
    type MemberKey: CoordinatorKey;
    type TargetEpochKey: CoordinatorKey;
    type TargetKey: CoordinatorKey;
    type CurrentKey: CoordinatorKey;
    type TargetValue: Message;
    type CurrentValue: Message;

    fn target_value(target: &Self::Target) -> Self::TargetValue;
    fn target_from_value(value: Self::TargetValue) -> Self::Target;
    fn current_value(current: &Self::Current) -> Self::CurrentValue;
    fn current_from_value(value: Self::CurrentValue) -> Self::Current;

    /// Returns `true` if `change` deletes its key.
    fn is_own_tombstone(change: &Self::OwnChange) -> bool;

    /// Encodes a change of the group `group_id`.
    fn own_record(group_id: String, change: &Self::OwnChange) -> Record;

    /// Like [`decode`], for the records of [`Self::OwnChange`].
    fn decode_own(
        record_type: i16,
        key: &mut Reader<'_>,
        value: Option<&[u8]>,
    ) -> Result<Option<Decoded<Self::OwnChange>>, Unreadable>;
}

impl<G: Records> Change<G> {
    /// Encodes the change as a record of the group `group_id`.
    pub(in super::super) fn to_record(&self, group_id: &str) -> Record {
        let of_group = || GroupKey { group_id: group_id.to_owned() };
        let of_member = |id: &str| MemberKey { group_id: group_id.to_owned(), member_id: id.to_owned() };
        match self {
            Self::Group(value) => record_as::<G::MetadataKey>(&of_group(), value.as_deref()),
            Self::Member(id, value) => record_as::<G::MemberKey>(&of_member(id), value.as_deref()),
            Self::TargetEpoch(value) => {
                let value = value.map(|(assignment_epoch, assignment_timestamp)| TargetEpochValue {
                    assignment_epoch,
                    assignment_timestamp,
                });
                record_as::<G::TargetEpochKey>(&of_group(), value.as_ref())
            }
            Self::Target(id, value) => {
                record_as::<G::TargetKey>(&of_member(id), value.as_deref().map(G::target_value).as_ref())
            }
            Self::Current(id, value) => {
                record_as::<G::CurrentKey>(&of_member(id), value.as_deref().map(G::current_value).as_ref())
            }
            Self::Own(change) => G::own_record(group_id.to_owned(), change),
        }
    }
}

/// Decodes a record of a group of the kind `G`. `key` is positioned after the record type. Returns `None`,
/// and reads nothing, if `G` has no such record type.
pub(in super::super) fn decode<G: Records>(
    record_type: i16,
    key: &mut Reader<'_>,
    value: Option<&[u8]>,
) -> Result<Option<Decoded<Change<G>>>, Unreadable> {
    let decoded = if record_type == G::MetadataKey::RECORD_TYPE {
        let key: GroupKey = read_key(key)?;
        (key.group_id, Change::Group(read_value(value)?.map(Arc::new)))
    } else if record_type == G::MemberKey::RECORD_TYPE {
        let key: MemberKey = read_key(key)?;
        (key.group_id, Change::Member(key.member_id.into(), read_value(value)?.map(Arc::new)))
    } else if record_type == G::TargetEpochKey::RECORD_TYPE {
        let key: GroupKey = read_key(key)?;
        let value: Option<TargetEpochValue> = read_value(value)?;
        let epoch = value.map(|value| (value.assignment_epoch, value.assignment_timestamp));
        (key.group_id, Change::TargetEpoch(epoch))
    } else if record_type == G::TargetKey::RECORD_TYPE {
        let key: MemberKey = read_key(key)?;
        let target = read_value(value)?.map(G::target_from_value).map(Arc::new);
        (key.group_id, Change::Target(key.member_id.into(), target))
    } else if record_type == G::CurrentKey::RECORD_TYPE {
        let key: MemberKey = read_key(key)?;
        let current = read_value(value)?.map(G::current_from_value).map(Arc::new);
        (key.group_id, Change::Current(key.member_id.into(), current))
    } else {
        let Some((group_id, change)) = G::decode_own(record_type, key, value)? else { return Ok(None) };
        (group_id, Change::Own(change))
    };
    Ok(Some(decoded))
}

/// Returns the value of a consumer group's or a share group's target, which have the same fields.
pub(in super::super) fn partitions_value(partitions: &Partitions) -> PartitionsValue {
    let topics = partitions.iter().map(|(topic_id, partitions)| TargetTopicPartition {
        topic_id: topic_id.0,
        partitions: partitions.iter().copied().collect(),
    });
    PartitionsValue { topic_partitions: topics.collect() }
}

/// The inverse of [`partitions_value`].
pub(in super::super) fn partitions_from_value(value: PartitionsValue) -> Partitions {
    let topics = value.topic_partitions.into_iter().filter(|topic| !topic.partitions.is_empty());
    topics.map(|topic| (TopicId(topic.topic_id), topic.partitions.into_iter().collect())).collect_map()
}
