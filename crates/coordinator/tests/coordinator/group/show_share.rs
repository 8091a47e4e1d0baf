//! Text rendering of the responses, records and share coordinator jobs of share groups.

use std::fmt::Write;

use ottla_coordinator::group::{GroupResponse, Record, ShareJob, ShareOperation};
use ottla_protocol::messages::{
    share_group_current_member_assignment_key::ShareGroupCurrentMemberAssignmentKey,
    share_group_current_member_assignment_value::ShareGroupCurrentMemberAssignmentValue,
    share_group_member_metadata_key::ShareGroupMemberMetadataKey,
    share_group_member_metadata_value::ShareGroupMemberMetadataValue,
    share_group_metadata_key::ShareGroupMetadataKey,
    share_group_metadata_value::ShareGroupMetadataValue,
    share_group_state_partition_metadata_value::{
        ShareGroupStatePartitionMetadataValue, TopicPartitionsInfo,
    },
    share_group_target_assignment_member_key::ShareGroupTargetAssignmentMemberKey,
    share_group_target_assignment_member_value::ShareGroupTargetAssignmentMemberValue,
    share_group_target_assignment_metadata_value::ShareGroupTargetAssignmentMetadataValue,
};
use ottla_protocol::types::{TopicId, Uuid};

use super::show::{error, read};
use super::topics::Topics;

/// Returns the partitions that a job affects.
pub fn partitions_of_job(job: &ShareJob) -> impl Iterator<Item = (TopicId, i32)> + use<> {
    let partitions: Vec<(TopicId, i32)> = match &job.operation {
        ShareOperation::Initialize { partitions, .. } => partitions
            .iter()
            .flat_map(|(topic, starts)| starts.keys().map(|index| (*topic, *index)))
            .collect(),
        ShareOperation::Delete { partitions } => {
            partitions.iter().flat_map(|(topic, all)| all.iter().map(|index| (*topic, *index))).collect()
        }
    };
    partitions.into_iter()
}

/// Renders a job for the share coordinator.
pub fn show_job(topics: &Topics, job: &ShareJob) -> String {
    let mut by_topic = std::collections::BTreeMap::<Uuid, Vec<i32>>::new();
    for (topic, index) in partitions_of_job(job) {
        by_topic.entry(topic.0).or_default().push(index);
    }
    let shown = topics.show(by_topic.iter().map(|(id, partitions)| (*id, partitions.as_slice())));
    match &job.operation {
        ShareOperation::Initialize { state_epoch, partitions } => {
            let mut starts: Vec<i64> =
                partitions.values().flat_map(|it| it.values().map(|at| at.0)).collect();
            starts.dedup();
            format!("initializes state {state_epoch} of {shown} at {starts:?}")
        }
        ShareOperation::Delete { .. } => format!("deletes state of {shown}"),
    }
}

/// Renders one response.
pub fn show_share_response(topics: &Topics, response: &GroupResponse) -> String {
    match response {
        GroupResponse::ShareGroupHeartbeat(response) if response.error_code != 0 => {
            error(response.error_code).to_owned()
        }
        GroupResponse::ShareGroupHeartbeat(response) => {
            let assignment = response.assignment.as_ref().map(|assignment| {
                let has = assignment.topic_partitions.iter().map(|t| (t.topic_id, t.partitions.as_slice()));
                format!(" has {}", topics.show(has))
            });
            format!("epoch {}{}", response.member_epoch, assignment.unwrap_or_default())
        }
        GroupResponse::ShareGroupDescribe(groups) => {
            let groups = groups.iter().map(|group| {
                if group.error_code != 0 {
                    return error(group.error_code).to_owned();
                }
                let members = group.members.iter().map(|member| {
                    let has = member.assignment.topic_partitions.iter();
                    let has = topics.show(has.map(|t| (t.topic_id, t.partitions.as_slice())));
                    format!("{} @{} {has}", member.member_id, member.member_epoch)
                });
                let members = members.collect::<Vec<_>>().join(", ");
                let id = &group.group_id;
                let state = &group.group_state;
                let assignor = &group.assignor_name;
                format!(
                    "{id} {state} {}/{} {assignor} ({members})",
                    group.assignment_epoch, group.group_epoch
                )
            });
            groups.collect::<Vec<_>>().join(" | ")
        }
        GroupResponse::SharePartitions(Err(code)) => code.name().to_owned(),
        GroupResponse::SharePartitions(Ok(partitions)) => {
            let lists = partitions.iter().map(|(id, all)| (id.0, all.iter().copied().collect::<Vec<_>>()));
            let lists: Vec<_> = lists.collect();
            topics.show(lists.iter().map(|(id, all)| (*id, all.as_slice())))
        }
        GroupResponse::AlterShareGroupOffsets(response) if response.error_code != 0 => {
            error(response.error_code).to_owned()
        }
        GroupResponse::AlterShareGroupOffsets(response) => {
            let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            partitions.map(|partition| error(partition.error_code)).collect::<Vec<_>>().join(" ")
        }
        GroupResponse::DeleteShareGroupOffsets(response) if response.error_code != 0 => {
            error(response.error_code).to_owned()
        }
        GroupResponse::DeleteShareGroupOffsets(response) => {
            response.responses.iter().map(|topic| error(topic.error_code)).collect::<Vec<_>>().join(" ")
        }
        other => panic!("{other:?} is not a share group response"),
    }
}

/// Renders one record.
pub fn show_share_record(topics: &Topics, record: &Record) -> String {
    let key = &record.key[..];
    let value = record.value.as_deref();
    match i16::from_be_bytes([key[0], key[1]]) {
        10 => {
            let name = read::<ShareGroupMemberMetadataKey>(key).member_id;
            let Some(value) = value else { return format!("{name} member gone") };
            let value: ShareGroupMemberMetadataValue = read(value);
            format!("{name} reads {}", value.subscribed_topic_names.join("+"))
        }
        11 => {
            let group = read::<ShareGroupMetadataKey>(key).group_id;
            let Some(value) = value else { return format!("{group} gone") };
            format!("{group} epoch {}", read::<ShareGroupMetadataValue>(value).epoch)
        }
        12 => {
            let Some(value) = value else { return "target gone".to_owned() };
            let value: ShareGroupTargetAssignmentMetadataValue = read(value);
            format!("target epoch {}", value.assignment_epoch)
        }
        13 => {
            let name = read::<ShareGroupTargetAssignmentMemberKey>(key).member_id;
            let Some(value) = value else { return format!("{name} target gone") };
            let value: ShareGroupTargetAssignmentMemberValue = read(value);
            let partitions = value.topic_partitions.iter().map(|t| (t.topic_id, t.partitions.as_slice()));
            format!("{name} wants {}", topics.show(partitions))
        }
        14 => {
            let name = read::<ShareGroupCurrentMemberAssignmentKey>(key).member_id;
            let Some(value) = value else { return format!("{name} current gone") };
            let value: ShareGroupCurrentMemberAssignmentValue = read(value);
            let partitions = value.assigned_partitions.iter().map(|t| (t.topic_id, t.partitions.as_slice()));
            format!("{name} @{} has {}", value.member_epoch, topics.show(partitions))
        }
        _ => {
            let Some(value) = value else { return "states gone".to_owned() };
            let value: ShareGroupStatePartitionMetadataValue = read(value);
            let mut shown = "states".to_owned();
            let mut show = |what: &str, list: &[TopicPartitionsInfo]| {
                if !list.is_empty() {
                    let list = topics.show(list.iter().map(|t| (t.topic_id, t.partitions.as_slice())));
                    let _ = write!(shown, " {what} {list}");
                }
            };
            show("initializing", &value.initializing_topics);
            show("initialized", &value.initialized_topics);
            if !value.deleting_topics.is_empty() {
                let names: Vec<&str> = value.deleting_topics.iter().map(|topic| &*topic.topic_name).collect();
                let _ = write!(shown, " deleting {}", names.join("+"));
            }
            shown
        }
    }
}
