//! StreamsGroupDescribe, and the ListGroups entry of a streams group.

use std::sync::Arc;

use super::super::coordinator::GroupCoordinator;
use super::StreamsGroup;
use super::member::Member;
use super::tasks::{ByKind, HeldTasks, Tasks};
use crate::messages::{
    ErrorCode, ListedGroup, StreamsDescribedAssignment, StreamsDescribedEndpoint, StreamsDescribedGroup,
    StreamsDescribedKeyValue, StreamsDescribedMember, StreamsDescribedSubtopology, StreamsDescribedTasks,
    StreamsDescribedTopic, StreamsDescribedTopology, StreamsSubtopology, StreamsTopicInfo,
};

/// The group type on the wire, which is also the protocol type.
pub(in super::super) const GROUP_TYPE: &str = "streams";

/// Name of the only assignor of streams groups.
const ASSIGNOR: &str = "sticky";

/// The topology description statuses, if the request includes descriptions. Source: KIP-1331.
const DESCRIPTION_NOT_STORED: i8 = 1;
const DESCRIPTION_AVAILABLE: i8 = 3;

impl GroupCoordinator {
    /// Describes one group. Source: Kafka `GroupMetadataManager.streamsGroupDescribe`.
    pub(in super::super) fn describe_streams_group(
        &self,
        group_id: &str,
        include_description: bool,
    ) -> StreamsDescribedGroup {
        if let Some(group) = self.groups.get::<StreamsGroup>(group_id) {
            let mut described = group.describe();
            if include_description {
                let description = group.description.get();
                described.topology_description_status =
                    description.map_or(DESCRIPTION_NOT_STORED, |_| DESCRIPTION_AVAILABLE);
                described.topology_description = description.cloned();
            }
            return described;
        }

        let message = self.groups.not_found(group_id, GROUP_TYPE).text().to_owned();
        StreamsDescribedGroup {
            group_id: group_id.to_owned(),
            error_code: ErrorCode::GROUP_ID_NOT_FOUND.into(),
            error_message: Some(message),
            ..StreamsDescribedGroup::default()
        }
    }
}

impl StreamsGroup {
    fn describe(&self) -> StreamsDescribedGroup {
        StreamsDescribedGroup {
            group_id: self.id.to_string(),
            group_state: self.state().name().to_owned(),
            group_epoch: self.epoch(),
            assignment_epoch: self.target.epoch,
            topology: self.describe_topology(),
            members: self.members.iter().map(|(id, member)| self.describe_member(id, member)).collect(),
            assignor_name: Some(ASSIGNOR.to_owned()),
            ..StreamsDescribedGroup::default()
        }
    }

    fn describe_topology(&self) -> Option<StreamsDescribedTopology> {
        let topology = self.topology.as_ref()?;
        let mut subtopologies: Vec<_> =
            topology.subtopologies.iter().map(|subtopology| self.describe_subtopology(subtopology)).collect();
        subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
        Some(StreamsDescribedTopology { epoch: topology.epoch, subtopologies: Some(subtopologies) })
    }

    fn describe_subtopology(&self, subtopology: &StreamsSubtopology) -> StreamsDescribedSubtopology {
        let sorted = |names: &[String]| {
            let mut names = names.to_vec();
            names.sort_unstable();
            names
        };
        let topics = |topics: &[StreamsTopicInfo]| {
            let mut topics: Vec<_> = topics.iter().map(|topic| self.describe_topic(topic)).collect();
            topics.sort_by(|a, b| a.name.cmp(&b.name));
            topics
        };

        StreamsDescribedSubtopology {
            subtopology_id: subtopology.subtopology_id.clone(),
            source_topics: sorted(&subtopology.source_topics),
            repartition_sink_topics: sorted(&subtopology.repartition_sink_topics),
            state_changelog_topics: topics(&subtopology.state_changelog_topics),
            repartition_source_topics: topics(&subtopology.repartition_source_topics),
        }
    }

    /// Describes an internal topic, with its computed partition count if the group is ready.
    fn describe_topic(&self, topic: &StreamsTopicInfo) -> StreamsDescribedTopic {
        let ready = self.configured.as_ref().filter(|configured| configured.is_ready());
        let found = ready.and_then(|configured| configured.partition_counts.get(&topic.name));
        let configs = topic.topic_configs.iter();
        StreamsDescribedTopic {
            name: topic.name.clone(),
            partitions: found.copied().unwrap_or(topic.partitions),
            replication_factor: topic.replication_factor,
            topic_configs: configs
                .map(|config| StreamsDescribedKeyValue {
                    key: config.key.clone(),
                    value: config.value.clone(),
                })
                .collect(),
        }
    }

    fn describe_member(&self, id: &Arc<str>, member: &Member) -> StreamsDescribedMember {
        let metadata = member.metadata();
        let current = member.current();
        let endpoint = metadata.user_endpoint.as_ref();
        let reported = self.task_offsets.get(id);

        // A task belongs to its member until the member has revoked it.
        let mut owned = current.assigned.clone();
        owned.extend(&current.pending_revocation);

        StreamsDescribedMember {
            member_id: id.to_string(),
            member_epoch: current.member_epoch,
            instance_id: metadata.instance_id.clone(),
            rack_id: metadata.rack_id.clone(),
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            topology_epoch: metadata.topology_epoch,
            process_id: metadata.process_id.clone(),
            user_endpoint: endpoint.map(|endpoint| StreamsDescribedEndpoint {
                host: endpoint.host.clone(),
                port: endpoint.port,
            }),
            client_tags: metadata
                .client_tags
                .iter()
                .map(|tag| StreamsDescribedKeyValue { key: tag.key.clone(), value: tag.value.clone() })
                .collect(),
            task_offsets: reported.map(|reported| reported.offsets.as_slice().to_vec()).unwrap_or_default(),
            task_end_offsets: reported
                .map(|reported| reported.end_offsets.as_slice().to_vec())
                .unwrap_or_default(),
            assignment: held_assignment(&owned),
            target_assignment: target_assignment(&self.target.get(id)),
            ..StreamsDescribedMember::default()
        }
    }

    /// Returns the group's entry in a ListGroups response.
    pub(in super::super) fn list(&self) -> ListedGroup {
        ListedGroup {
            group_id: self.id.to_string(),
            protocol_type: GROUP_TYPE.to_owned(),
            group_state: self.state().name().to_owned(),
            group_type: GROUP_TYPE.to_owned(),
        }
    }
}

fn held_assignment(held: &ByKind<HeldTasks>) -> StreamsDescribedAssignment {
    let tasks = |tasks: &HeldTasks| {
        let tasks = tasks.iter().map(|(subtopology_id, partitions)| StreamsDescribedTasks {
            subtopology_id: subtopology_id.clone(),
            partitions: partitions.keys().copied().collect(),
        });
        tasks.collect()
    };
    StreamsDescribedAssignment {
        active_tasks: tasks(&held.active),
        standby_tasks: tasks(&held.standby),
        warmup_tasks: tasks(&held.warmup),
    }
}

fn target_assignment(target: &ByKind<Tasks>) -> StreamsDescribedAssignment {
    let tasks = |tasks: &Tasks| {
        let tasks = tasks.iter().map(|(subtopology_id, partitions)| StreamsDescribedTasks {
            subtopology_id: subtopology_id.clone(),
            partitions: partitions.iter().copied().collect(),
        });
        tasks.collect()
    };
    StreamsDescribedAssignment {
        active_tasks: tasks(&target.active),
        standby_tasks: tasks(&target.standby),
        warmup_tasks: tasks(&target.warmup),
    }
}
