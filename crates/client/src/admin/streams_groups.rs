//! Description of streams groups (KIP-1071): their members and the input partitions of their tasks.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use ottla_protocol::messages::streams_group_describe_response::{Member, Subtopology};
use ottla_protocol::types::BrokerId;

use super::Admin;
use super::assignment::{ASSIGNED_MAX, collect_within, partitions_of};
use super::groups::{GroupDescription, GroupMember};
use crate::error::{ApiError, Error};

impl Admin {
    pub(super) async fn describe_streams_group(
        &self,
        group: &str,
        coordinator: BrokerId,
    ) -> Result<GroupDescription, Error> {
        let request = StreamsGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() };
        let response = self.client.send_to(coordinator, &request).await?;
        let described = response.groups.into_iter().next().ok_or(Error::MissingResult)?;
        ApiError::check(described.error_code, described.error_message)
            .map_err(|error| Error::api(format!("describe group `{group}`"), error))?;

        // An assignment lists tasks, not partitions. The topology tells which topics each task reads.
        let subtopologies =
            described.topology.and_then(|topology| topology.subtopologies).unwrap_or_default();
        let sources = subtopologies
            .into_iter()
            .map(|subtopology| (subtopology.subtopology_id.clone(), sources(subtopology)))
            .collect_map();

        let mut budget = ASSIGNED_MAX;
        Ok(GroupDescription {
            id: described.group_id,
            state: described.group_state,
            protocol_type: "streams".to_owned(),
            group_type: "streams".to_owned(),
            assignor: described.assignor_name.unwrap_or_default(),
            coordinator,
            members: described
                .members
                .into_iter()
                .map(|streams_member| member(streams_member, &sources, &mut budget))
                .collect(),
        })
    }
}

/// Returns the input topics of a subtopology.
fn sources(subtopology: Subtopology) -> Vec<String> {
    let repartitioned = subtopology.repartition_source_topics.into_iter().map(|topic| topic.name);
    subtopology.source_topics.into_iter().chain(repartitioned).collect()
}

fn member(member: Member, sources: &BTreeMap<String, Vec<String>>, budget: &mut usize) -> GroupMember {
    let partitions = member.assignment.active_tasks.iter().flat_map(|tasks| {
        // Task N reads partition N of each input topic.
        let topics = sources.get(&tasks.subtopology_id).into_iter().flatten();
        topics.flat_map(|topic| partitions_of(topic, &tasks.partitions))
    });
    GroupMember {
        assignment: collect_within(budget, partitions),
        id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        host: member.client_host,
    }
}
