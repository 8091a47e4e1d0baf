//! ConsumerGroupDescribe, and the ListGroups entry of a consumer group.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::config::ConsumerGroupConfig;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::TopicId;

use super::super::coordinator::GroupCoordinator;
use super::super::topics::TopicsView;
use super::ConsumerGroup;
use super::change::Partitions;
use super::member::Member;
use crate::messages::{
    ConsumerDescribedGroup, ConsumerDescribedMember, DescribeAssignment, DescribeTopicPartitions, ErrorCode,
    ListedGroup,
};

/// The group type on the wire.
pub(in super::super) const GROUP_TYPE: &str = "consumer";

/// Values of the `MemberType` field.
const MEMBER_TYPE_CLASSIC: i8 = 0;
const MEMBER_TYPE_CONSUMER: i8 = 1;

impl GroupCoordinator {
    /// Describes one group. Source: Kafka `GroupMetadataManager.consumerGroupDescribe`.
    pub(in super::super) fn describe_consumer_group(&self, group_id: &str) -> ConsumerDescribedGroup {
        if let Some(group) = self.groups.get::<ConsumerGroup>(group_id) {
            return group.describe(&self.shared.config.consumer_groups, &self.topics);
        }

        let message = self.groups.not_found(group_id, GROUP_TYPE).text().to_owned();
        ConsumerDescribedGroup {
            group_id: group_id.to_owned(),
            error_code: ErrorCode::GROUP_ID_NOT_FOUND.into(),
            error_message: Some(message),
            ..ConsumerDescribedGroup::default()
        }
    }
}

impl ConsumerGroup {
    fn describe(&self, config: &ConsumerGroupConfig, topics: &TopicsView) -> ConsumerDescribedGroup {
        let members = self.members.iter().map(|(id, member)| self.describe_member(id, member, topics));
        ConsumerDescribedGroup {
            group_id: self.id.to_string(),
            group_state: self.state().name().to_owned(),
            group_epoch: self.group_epoch,
            assignment_epoch: self.target.epoch,
            assignor_name: self.preferred_assignor(config).to_owned(),
            members: members.collect(),
            ..ConsumerDescribedGroup::default()
        }
    }

    fn describe_member(
        &self,
        id: &Arc<str>,
        member: &Member,
        topics: &TopicsView,
    ) -> ConsumerDescribedMember {
        let metadata = member.metadata();
        let current = member.current();

        ConsumerDescribedMember {
            member_id: id.to_string(),
            instance_id: metadata.instance_id.clone(),
            rack_id: metadata.rack_id.clone(),
            member_epoch: current.member_epoch,
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            subscribed_topic_names: metadata.subscribed_topic_names.clone(),
            subscribed_topic_regex: metadata.subscribed_topic_regex.clone(),
            assignment: assignment(&current.owned(), topics),
            target_assignment: assignment(&self.target.get(id), topics),
            member_type: if member.classic().is_some() { MEMBER_TYPE_CLASSIC } else { MEMBER_TYPE_CONSUMER },
        }
    }

    /// Returns the group's entry in a ListGroups response.
    pub(in super::super) fn list(&self) -> ListedGroup {
        ListedGroup {
            group_id: self.id.to_string(),
            protocol_type: super::super::classic::CONSUMER_PROTOCOL_TYPE.to_owned(),
            group_state: self.state().name().to_owned(),
            group_type: GROUP_TYPE.to_owned(),
        }
    }
}

/// Converts partitions for the response, with topic names. Deleted topics are omitted.
fn assignment(partitions: &Partitions, topics: &TopicsView) -> DescribeAssignment {
    let by_name: BTreeMap<&str, (&TopicId, _)> = partitions
        .iter()
        .filter_map(|(id, partitions)| Some((&*topics.image().topics.by_id(*id)?.name, (id, partitions))))
        .collect_map();
    let topic_partitions = by_name.into_iter().map(|(name, (id, partitions))| DescribeTopicPartitions {
        topic_id: id.0,
        topic_name: name.to_owned(),
        partitions: partitions.iter().copied().collect(),
    });
    DescribeAssignment { topic_partitions: topic_partitions.collect() }
}
