//! Encoding of the values of share groups, in the versions that Kafka 4.3.1 writes.
//! Source: Kafka `GroupCoordinatorRecordHelpers`, `GroupCoordinatorRecordSerde`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::message::StoredRecord;
use ottla_protocol::types::TopicId;
use ottla_protocol::wire::Reader;

use super::super::modern::{self, Decoded, Records};
use super::Partitions;
use super::ShareGroup;
use super::change::{CurrentAssignment, MemberMetadata, Metadata, OwnChange, StatePartitions, StateTopic};
use crate::host::Record;
use crate::messages::{
    ConsumerGroupTargetAssignmentMemberValue, ShareCurrentTopicPartitions,
    ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataKey, ShareGroupMetadataKey, ShareGroupStatePartitionMetadataKey,
    ShareGroupStatePartitionMetadataValue, ShareGroupTargetAssignmentMemberKey,
    ShareGroupTargetAssignmentMetadataKey, StateTopicInfo, StateTopicPartitions,
};
use crate::record::{Unreadable, read_key, read_value, record};

/// The only member state that is written, because share group members never reconcile.
const STABLE: i8 = 0;

impl Records for ShareGroup {
    type Metadata = Metadata;
    type MemberMetadata = MemberMetadata;
    type Target = Partitions;
    type Current = CurrentAssignment;
    type OwnChange = OwnChange;

    type MetadataKey = ShareGroupMetadataKey;
    type MemberKey = ShareGroupMemberMetadataKey;
    type TargetEpochKey = ShareGroupTargetAssignmentMetadataKey;
    type TargetKey = ShareGroupTargetAssignmentMemberKey;
    type CurrentKey = ShareGroupCurrentMemberAssignmentKey;
    type TargetValue = ConsumerGroupTargetAssignmentMemberValue;
    type CurrentValue = ShareGroupCurrentMemberAssignmentValue;

    fn target_value(target: &Self::Target) -> Self::TargetValue {
        modern::partitions_value(target)
    }

    fn target_from_value(value: Self::TargetValue) -> Self::Target {
        modern::partitions_from_value(value)
    }

    fn current_value(current: &CurrentAssignment) -> Self::CurrentValue {
        current_value(current)
    }

    fn current_from_value(value: Self::CurrentValue) -> CurrentAssignment {
        current_from_value(value)
    }

    fn is_own_tombstone(change: &OwnChange) -> bool {
        matches!(change, OwnChange::StatePartitions(None))
    }

    fn own_record(group_id: String, change: &OwnChange) -> Record {
        let OwnChange::StatePartitions(value) = change;
        record(&ShareGroupStatePartitionMetadataKey { group_id }, value.as_deref().map(state_value).as_ref())
    }

    fn decode_own(
        record_type: i16,
        key: &mut Reader<'_>,
        value: Option<&[u8]>,
    ) -> Result<Option<Decoded<OwnChange>>, Unreadable> {
        if record_type != ShareGroupStatePartitionMetadataKey::RECORD_TYPE {
            return Ok(None);
        }

        let key: ShareGroupStatePartitionMetadataKey = read_key(key)?;
        let value = read_value(value)?.map(state_from_value).map(Arc::new);
        Ok(Some((key.group_id, OwnChange::StatePartitions(value))))
    }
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

fn current_from_value(value: ShareGroupCurrentMemberAssignmentValue) -> CurrentAssignment {
    let topics = value.assigned_partitions.into_iter().filter(|topic| !topic.partitions.is_empty());
    let topics = topics.map(|topic| (TopicId(topic.topic_id), topic.partitions.into_iter().collect()));
    CurrentAssignment {
        member_epoch: value.member_epoch,
        previous_member_epoch: value.previous_member_epoch,
        assigned: topics.collect_map(),
    }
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
                let Ok(Some((group, change))) =
                    modern::decode::<ShareGroup>(record_type, &mut reader, record.value)
                else {
                    panic!("failed to decode a record of type {record_type}");
                };
                let again = change.to_record(&group);
                assert_eq!((&*again.key, again.value.as_deref()), (key, record.value), "{change:?}");
                kinds.insert(record_type);
            }
        }
        assert_eq!(kinds, (10..=15).collect());
    }
}
