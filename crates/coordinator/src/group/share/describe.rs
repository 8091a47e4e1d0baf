//! ShareGroupDescribe, and the ListGroups entry of a share group.

use super::super::coordinator::GroupCoordinator;
use super::super::topics::TopicsView;
use super::assignor::SIMPLE;
use super::{Member, Partitions, ShareGroup};
use crate::messages::{
    ListedGroup, ShareDescribeAssignment, ShareDescribeTopicPartitions, ShareDescribedGroup,
    ShareDescribedMember,
};

/// The group type on the wire.
pub(in super::super) const GROUP_TYPE: &str = "share";

impl GroupCoordinator {
    /// Describes one group. Source: Kafka `GroupMetadataManager.shareGroupDescribe`.
    pub(in super::super) fn describe_share_group(&self, group_id: &str) -> ShareDescribedGroup {
        if let Some(group) = self.groups.get::<ShareGroup>(group_id) {
            return group.describe(&self.topics);
        }

        let error = self.groups.not_found(group_id, GROUP_TYPE);
        ShareDescribedGroup {
            group_id: group_id.to_owned(),
            error_code: error.code.into(),
            error_message: Some(error.text().to_owned()),
            ..ShareDescribedGroup::default()
        }
    }
}

impl ShareGroup {
    fn describe(&self, topics: &TopicsView) -> ShareDescribedGroup {
        let members = self.members.iter().map(|(id, member)| describe_member(id, member, topics));
        ShareDescribedGroup {
            group_id: self.id.to_string(),
            group_state: self.state_name().to_owned(),
            group_epoch: self.group_epoch,
            assignment_epoch: self.target.epoch,
            assignor_name: SIMPLE.to_owned(),
            members: members.collect(),
            ..ShareDescribedGroup::default()
        }
    }

    /// Returns the group's entry in a ListGroups response.
    pub(in super::super) fn list(&self) -> ListedGroup {
        ListedGroup {
            group_id: self.id.to_string(),
            protocol_type: GROUP_TYPE.to_owned(),
            group_state: self.state_name().to_owned(),
            group_type: GROUP_TYPE.to_owned(),
        }
    }
}

fn describe_member(id: &str, member: &Member, topics: &TopicsView) -> ShareDescribedMember {
    let current = member.current();
    let metadata = member.metadata.as_deref();
    ShareDescribedMember {
        member_id: id.to_owned(),
        rack_id: metadata.and_then(|metadata| metadata.rack_id.clone()),
        member_epoch: current.member_epoch,
        client_id: metadata.map(|metadata| metadata.client_id.clone()).unwrap_or_default(),
        client_host: metadata.map(|metadata| metadata.client_host.clone()).unwrap_or_default(),
        subscribed_topic_names: member.topics().to_vec(),
        assignment: assignment(&current.assigned, topics),
    }
}

/// Converts partitions for the response, with topic names. Deleted topics are omitted.
fn assignment(partitions: &Partitions, topics: &TopicsView) -> ShareDescribeAssignment {
    let known = partitions.iter().filter_map(|(id, partitions)| {
        let topic = topics.image().topics.by_id(*id)?;
        Some(ShareDescribeTopicPartitions {
            topic_id: id.0,
            topic_name: topic.name.to_string(),
            partitions: partitions.iter().copied().collect(),
        })
    });
    ShareDescribeAssignment { topic_partitions: known.collect() }
}
