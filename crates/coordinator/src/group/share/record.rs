//! Encoding of share group records, in the versions that Kafka 4.3.1 writes.
//! Source: Kafka `GroupCoordinatorRecordHelpers`, `GroupCoordinatorRecordSerde`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::message::StoredRecord;
use ottla_protocol::types::TopicId;
use ottla_protocol::wire::Reader;

use super::Partitions;
use super::change::{Change, CurrentAssignment, MemberMetadata, StatePartitions, StateTopic};
use crate::host::Record;
use crate::messages::{
    ShareCurrentTopicPartitions, ShareGroupCurrentMemberAssignmentKey,
    ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataKey, ShareGroupMetadataKey,
    ShareGroupMetadataValue, ShareGroupStatePartitionMetadataKey, ShareGroupStatePartitionMetadataValue,
    ShareGroupTargetAssignmentMemberKey, ShareGroupTargetAssignmentMemberValue,
    ShareGroupTargetAssignmentMetadataKey, ShareGroupTargetAssignmentMetadataValue,
    ShareTargetTopicPartition, StateTopicInfo, StateTopicPartitions,
};
use crate::record::{Unreadable, read_key, read_value, record};

/// The only member state that is written, because share group members never reconcile.
const STABLE: i8 = 0;

/// Encodes a change of `group`.
pub(super) fn to_record(group: &str, change: &Change) -> Record {
    let group_id = group.to_owned();
    match change {
        Change::Group(value) => record(
            &ShareGroupMetadataKey { group_id },
            value.map(|(epoch, metadata_hash)| ShareGroupMetadataValue { epoch, metadata_hash }).as_ref(),
        ),
        Change::Member(member_id, value) => record(
            &ShareGroupMemberMetadataKey { group_id, member_id: member_id.to_string() },
            value.as_deref(),
        ),
        Change::TargetEpoch(value) => {
            let value = value.map(|(assignment_epoch, assignment_timestamp)| {
                ShareGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }
            });
            record(&ShareGroupTargetAssignmentMetadataKey { group_id }, value.as_ref())
        }
        Change::Target(member_id, value) => record(
            &ShareGroupTargetAssignmentMemberKey { group_id, member_id: member_id.to_string() },
            value.as_deref().map(target_value).as_ref(),
        ),
        Change::Current(member_id, value) => record(
            &ShareGroupCurrentMemberAssignmentKey { group_id, member_id: member_id.to_string() },
            value.as_deref().map(current_value).as_ref(),
        ),
        Change::StatePartitions(value) => record(
            &ShareGroupStatePartitionMetadataKey { group_id },
            value.as_deref().map(state_value).as_ref(),
        ),
    }
}

fn target_value(partitions: &Partitions) -> ShareGroupTargetAssignmentMemberValue {
    let topics = partitions.iter().map(|(topic_id, partitions)| ShareTargetTopicPartition {
        topic_id: topic_id.0,
        partitions: partitions.iter().copied().collect(),
    });
    ShareGroupTargetAssignmentMemberValue { topic_partitions: topics.collect() }
}

fn current_value(current: &CurrentAssignment) -> ShareGroupCurrentMemberAssignmentValue {
    let topics = current.assigned.iter().map(|(topic_id, partitions)| ShareCurrentTopicPartitions {
        topic_id: topic_id.0,
        partitions: partitions.iter().copied().collect(),
    });
    ShareGroupCurrentMemberAssignmentValue {
        member_epoch: current.member_epoch,
        previous_member_epoch: current.previous_member_epoch,
        state: STABLE,
        assigned_partitions: topics.collect(),
    }
}

fn state_value(state: &StatePartitions) -> ShareGroupStatePartitionMetadataValue {
    let topics = |topics: &BTreeMap<TopicId, StateTopic>| {
        let topics = topics.iter().map(|(topic_id, topic)| StateTopicPartitions {
            topic_id: topic_id.0,
            topic_name: topic.name.clone(),
            partitions: topic.partitions.iter().copied().collect(),
        });
        topics.collect()
    };
    let deleting = state.deleting.iter();
    ShareGroupStatePartitionMetadataValue {
        initializing_topics: topics(&state.initializing),
        initialized_topics: topics(&state.initialized),
        deleting_topics: deleting
            .map(|(topic_id, name)| StateTopicInfo { topic_id: topic_id.0, topic_name: name.clone() })
            .collect(),
    }
}

/// Returns `true` if `record_type` belongs to share groups.
pub(in super::super) fn is_share_record(record_type: i16) -> bool {
    [
        ShareGroupMetadataKey::RECORD_TYPE,
        ShareGroupMemberMetadataKey::RECORD_TYPE,
        ShareGroupTargetAssignmentMetadataKey::RECORD_TYPE,
        ShareGroupTargetAssignmentMemberKey::RECORD_TYPE,
        ShareGroupCurrentMemberAssignmentKey::RECORD_TYPE,
        ShareGroupStatePartitionMetadataKey::RECORD_TYPE,
    ]
    .contains(&record_type)
}

/// Decodes a share group record into its group id and change. `key` is positioned after the record type.
/// The caller has checked [`is_share_record`], so the last arm matches the one remaining type.
pub(in super::super) fn decode(
    record_type: i16,
    key: &mut Reader<'_>,
    value: Option<&[u8]>,
) -> Result<(String, Change), Unreadable> {
    Ok(match record_type {
        ShareGroupMetadataKey::RECORD_TYPE => {
            let key: ShareGroupMetadataKey = read_key(key)?;
            let value = read_value(value)?;
            let value = value.map(|value: ShareGroupMetadataValue| (value.epoch, value.metadata_hash));
            (key.group_id, Change::Group(value))
        }
        ShareGroupMemberMetadataKey::RECORD_TYPE => {
            let key: ShareGroupMemberMetadataKey = read_key(key)?;
            let value: Option<MemberMetadata> = read_value(value)?;
            (key.group_id, Change::Member(key.member_id.into(), value.map(Arc::new)))
        }
        ShareGroupTargetAssignmentMetadataKey::RECORD_TYPE => {
            let key: ShareGroupTargetAssignmentMetadataKey = read_key(key)?;
            let value: Option<ShareGroupTargetAssignmentMetadataValue> = read_value(value)?;
            let value = value.map(|value| (value.assignment_epoch, value.assignment_timestamp));
            (key.group_id, Change::TargetEpoch(value))
        }
        ShareGroupTargetAssignmentMemberKey::RECORD_TYPE => {
            let key: ShareGroupTargetAssignmentMemberKey = read_key(key)?;
            let value: Option<ShareGroupTargetAssignmentMemberValue> = read_value(value)?;
            let target = value.map(|value| {
                let topics = value.topic_partitions.into_iter();
                partitions(topics.map(|topic| (TopicId(topic.topic_id), topic.partitions)))
            });
            (key.group_id, Change::Target(key.member_id.into(), target.map(Arc::new)))
        }
        ShareGroupCurrentMemberAssignmentKey::RECORD_TYPE => {
            let key: ShareGroupCurrentMemberAssignmentKey = read_key(key)?;
            let value: Option<ShareGroupCurrentMemberAssignmentValue> = read_value(value)?;
            let current = value.map(|value| {
                let topics = value.assigned_partitions.into_iter();
                CurrentAssignment {
                    member_epoch: value.member_epoch,
                    previous_member_epoch: value.previous_member_epoch,
                    assigned: partitions(topics.map(|topic| (TopicId(topic.topic_id), topic.partitions))),
                }
            });
            (key.group_id, Change::Current(key.member_id.into(), current.map(Arc::new)))
        }
        _ => {
            let key: ShareGroupStatePartitionMetadataKey = read_key(key)?;
            let value = read_value(value)?.map(state_from_value).map(Arc::new);
            (key.group_id, Change::StatePartitions(value))
        }
    })
}

fn partitions(topics: impl Iterator<Item = (TopicId, Vec<i32>)>) -> Partitions {
    let topics = topics.filter(|(_, partitions)| !partitions.is_empty());
    topics.map(|(topic_id, partitions)| (topic_id, partitions.into_iter().collect())).collect_map()
}

fn state_from_value(value: ShareGroupStatePartitionMetadataValue) -> StatePartitions {
    let topics = |topics: Vec<StateTopicPartitions>| {
        let topics = topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().collect();
            (TopicId(topic.topic_id), StateTopic { name: topic.topic_name, partitions, since_ms: 0 })
        });
        topics.collect_map()
    };
    let deleting = value.deleting_topics.into_iter();
    StatePartitions {
        initializing: topics(value.initializing_topics),
        initialized: topics(value.initialized_topics),
        deleting: deleting.map(|topic| (TopicId(topic.topic_id), topic.topic_name)).collect_map(),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record::{batches, records};

    use super::*;

    /// A segment of `__consumer_offsets` that Apache Kafka 4.3.1 wrote during the share group compatibility
    /// tests.
    const LOG: &[u8] = include_bytes!("../../../tests/fixtures/share_groups_4_3_1.log");

    #[test]
    fn kafka_records_round_trip_byte_for_byte() {
        let mut kinds = std::collections::BTreeSet::new();
        for batch in batches(LOG).map(Result::unwrap) {
            for record in records(batch.records_bytes(), batch.header().record_count).map(Result::unwrap) {
                let key = record.key.unwrap();
                let mut reader = Reader::new(key);
                let record_type = reader.i16().unwrap();
                assert!(is_share_record(record_type), "{record_type}");
                let Ok((group, change)) = decode(record_type, &mut reader, record.value) else {
                    panic!("failed to decode a record of type {record_type}");
                };
                let again = to_record(&group, &change);
                assert_eq!((&*again.key, again.value.as_deref()), (key, record.value), "{change:?}");
                kinds.insert(record_type);
            }
        }
        assert_eq!(kinds, (10..=15).collect());
    }
}
