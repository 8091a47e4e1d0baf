//! Encoding of the values of consumer groups, in the versions that Kafka 4.3.1 writes.
//! Source: Kafka `GroupCoordinatorRecordHelpers`, `GroupCoordinatorRecordSerde`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::message::StoredRecord;
use ottla_protocol::types::TopicId;
use ottla_protocol::wire::Reader;

use super::super::modern::{self, Decoded, Records};
use super::ConsumerGroup;
use super::change::{MemberMetadata, Metadata, OwnChange, Partitions, ResolvedRegex};
use super::member::{CurrentAssignment, HeldPartitions, MemberState};
use crate::host::Record;
use crate::messages::{
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataKey, ConsumerGroupMetadataKey, ConsumerGroupPartitionMetadataKey,
    ConsumerGroupPartitionMetadataValue, ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataKey,
    CurrentTopicPartitions,
};
use crate::record::{Unreadable, read_key, read_value, record};

impl Records for ConsumerGroup {
    type Metadata = Metadata;
    type MemberMetadata = MemberMetadata;
    type Target = Partitions;
    type Current = CurrentAssignment;
    type OwnChange = OwnChange;

    type MetadataKey = ConsumerGroupMetadataKey;
    type MemberKey = ConsumerGroupMemberMetadataKey;
    type TargetEpochKey = ConsumerGroupTargetAssignmentMetadataKey;
    type TargetKey = ConsumerGroupTargetAssignmentMemberKey;
    type CurrentKey = ConsumerGroupCurrentMemberAssignmentKey;
    type TargetValue = ConsumerGroupTargetAssignmentMemberValue;
    type CurrentValue = ConsumerGroupCurrentMemberAssignmentValue;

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
        matches!(change, OwnChange::SubscriptionMetadata(false) | OwnChange::Regex(_, None))
    }

    fn own_record(group_id: String, change: &OwnChange) -> Record {
        match change {
            OwnChange::SubscriptionMetadata(exists) => record(
                &ConsumerGroupPartitionMetadataKey { group_id },
                exists.then(ConsumerGroupPartitionMetadataValue::default).as_ref(),
            ),
            OwnChange::Regex(regex, value) => record(
                &ConsumerGroupRegularExpressionKey { group_id, regular_expression: regex.to_string() },
                value.as_deref().map(regex_value).as_ref(),
            ),
        }
    }

    fn decode_own(
        record_type: i16,
        key: &mut Reader<'_>,
        value: Option<&[u8]>,
    ) -> Result<Option<Decoded<OwnChange>>, Unreadable> {
        Ok(match record_type {
            ConsumerGroupPartitionMetadataKey::RECORD_TYPE => {
                let key: ConsumerGroupPartitionMetadataKey = read_key(key)?;
                Some((key.group_id, OwnChange::SubscriptionMetadata(value.is_some())))
            }
            ConsumerGroupRegularExpressionKey::RECORD_TYPE => {
                let key: ConsumerGroupRegularExpressionKey = read_key(key)?;
                let value = read_value(value)?.map(regex_from_value).map(Arc::new);
                Some((key.group_id, OwnChange::Regex(key.regular_expression.into(), value)))
            }
            _ => None,
        })
    }
}

fn current_value(current: &CurrentAssignment) -> ConsumerGroupCurrentMemberAssignmentValue {
    let held = |held: &HeldPartitions| {
        let topics = held.iter().map(|(topic_id, partitions)| CurrentTopicPartitions {
            topic_id: topic_id.0,
            partitions: partitions.keys().copied().collect(),
            assignment_epochs: Some(partitions.values().copied().collect()),
        });
        topics.collect()
    };
    ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: current.member_epoch,
        previous_member_epoch: current.previous_member_epoch,
        state: current.state.value(),
        assigned_partitions: held(&current.assigned),
        partitions_pending_revocation: held(&current.pending_revocation),
    }
}

fn regex_value(resolved: &ResolvedRegex) -> ConsumerGroupRegularExpressionValue {
    ConsumerGroupRegularExpressionValue {
        topics: resolved.topics.iter().cloned().collect(),
        version: resolved.version,
        timestamp: resolved.timestamp_ms,
    }
}

fn current_from_value(value: ConsumerGroupCurrentMemberAssignmentValue) -> CurrentAssignment {
    CurrentAssignment {
        member_epoch: value.member_epoch,
        previous_member_epoch: value.previous_member_epoch,
        state: MemberState::from_value(value.state),
        assigned: held_from_value(value.assigned_partitions, value.member_epoch),
        pending_revocation: held_from_value(value.partitions_pending_revocation, value.member_epoch),
    }
}

/// Decodes partitions with their assignment epochs. Kafka before 4.3 wrote no epochs, so they default to the
/// member epoch.
/// Source: Kafka `Utils.assignmentFromTopicPartitions`.
fn held_from_value(topics: Vec<CurrentTopicPartitions>, member_epoch: i32) -> HeldPartitions {
    let default_epoch = member_epoch.max(0);
    let mut held = BTreeMap::new();
    for topic in topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
        let epochs = topic.assignment_epochs.filter(|epochs| epochs.len() == topic.partitions.len());
        let epochs = epochs.unwrap_or_else(|| vec![default_epoch; topic.partitions.len()]);
        let partitions = topic.partitions.into_iter().zip(epochs);
        held.insert(TopicId(topic.topic_id), partitions.collect());
    }
    held
}

fn regex_from_value(value: ConsumerGroupRegularExpressionValue) -> ResolvedRegex {
    ResolvedRegex {
        topics: value.topics.into_iter().collect_set(),
        version: value.version,
        timestamp_ms: value.timestamp,
    }
}
