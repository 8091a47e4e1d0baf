//! The guards of the APIs that describe, alter and delete the offsets of share groups.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use ottla_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
};
use ottla_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use ottla_protocol::messages::delete_share_group_offsets_response::{
    DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic,
};
use ottla_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest;
use ottla_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition, DescribeShareGroupOffsetsResponseTopic,
};
use ottla_protocol::types::Uuid;

use crate::security::access::Access;
use crate::security::operations::AclOperation::{Delete, Describe, Read};
use crate::shard::api::authorization::resources::{
    Decision, check_enabled, message, remove_denied, sort_like,
};
use crate::shard::context::ShardContext;

/// Guards DescribeShareGroupOffsets, which needs `DESCRIBE` on each group and on each topic.
///
/// A denied topic that the request names gets an error. If the request is for all topics of a group, a denied
/// topic is left out instead, so that the client does not learn its name.
pub(in super::super) fn describe(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut DescribeShareGroupOffsetsRequest,
) -> Decision<DescribeShareGroupOffsetsResponse> {
    let mut seen = BTreeSet::new();
    request.groups.retain(|group| seen.insert(group.group_id.clone()));
    let order: Vec<String> = request.groups.iter().map(|group| group.group_id.clone()).collect();

    let denied_groups = remove_denied(
        &mut request.groups,
        |group| {
            check_enabled(cx.has_share_groups()).and_then(|()| access.check_group(Describe, &group.group_id))
        },
        |group, error| DescribeShareGroupOffsetsResponseGroup {
            group_id: group.group_id,
            topics: Vec::new(),
            error_code: error.into(),
            error_message: message(error),
        },
    );

    // A group that names its topics gets an entry, even if none is denied. A group without an entry has
    // requested all its topics.
    let mut denied_topics = BTreeMap::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else { continue };
        let denied = remove_denied(
            topics,
            |topic| access.check_topic(Describe, &topic.topic_name),
            |topic, error| {
                let partition = |partition_index| DescribeShareGroupOffsetsResponsePartition {
                    partition_index,
                    start_offset: -1,
                    lag: -1,
                    error_code: error.into(),
                    error_message: message(error),
                    ..Default::default()
                };
                DescribeShareGroupOffsetsResponseTopic {
                    topic_name: topic.topic_name,
                    topic_id: Uuid::ZERO,
                    partitions: topic.partitions.into_iter().map(partition).collect(),
                }
            },
        );
        denied_topics.insert(group.group_id.clone(), denied);
    }

    Decision::restrict(move |_, access, response: &mut DescribeShareGroupOffsetsResponse| {
        for group in &mut response.groups {
            match denied_topics.remove(&group.group_id) {
                Some(denied) if group.error_code == 0 => group.topics.extend(denied),
                Some(_) => {}
                None => group.topics.retain(|topic| access.sees_topic(&topic.topic_name)),
            }
        }

        response.groups.extend(denied_groups);
        sort_like(&mut response.groups, &order, |group| &group.group_id);
    })
}

/// Guards AlterShareGroupOffsets, which needs `READ` on the group and on each topic.
pub(in super::super) fn alter(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut AlterShareGroupOffsetsRequest,
) -> Decision<AlterShareGroupOffsetsResponse> {
    let group =
        check_enabled(cx.has_share_groups()).and_then(|()| access.check_group(Read, &request.group_id));
    if let Err(error) = group {
        let failed = AlterShareGroupOffsetsResponse::from_error(error);
        return Decision::Reject(AlterShareGroupOffsetsResponse { error_message: message(error), ..failed });
    }

    let denied = remove_denied(
        &mut request.topics,
        |topic| access.check_topic(Read, &topic.topic_name),
        |topic, error| {
            let partitions =
                topic.partitions.iter().map(|partition| AlterShareGroupOffsetsResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: error.into(),
                    error_message: message(error),
                });
            let partitions = partitions.collect();
            AlterShareGroupOffsetsResponseTopic {
                topic_name: topic.topic_name,
                topic_id: Uuid::ZERO,
                partitions,
            }
        },
    );

    // If all topics are denied, the request must not reach the coordinator, which would create the group.
    if request.topics.is_empty() && !denied.is_empty() {
        return Decision::Reject(AlterShareGroupOffsetsResponse { responses: denied, ..Default::default() });
    }

    Decision::with_denied(denied, |response: &mut AlterShareGroupOffsetsResponse, denied| {
        if response.error_code == 0 {
            response.responses.splice(0..0, denied);
        }
    })
}

/// Guards DeleteShareGroupOffsets, which needs `DELETE` on the group and `READ` on each topic.
pub(in super::super) fn delete(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut DeleteShareGroupOffsetsRequest,
) -> Decision<DeleteShareGroupOffsetsResponse> {
    let group =
        check_enabled(cx.has_share_groups()).and_then(|()| access.check_group(Delete, &request.group_id));
    if let Err(error) = group {
        let failed = DeleteShareGroupOffsetsResponse::from_error(error);
        return Decision::Reject(DeleteShareGroupOffsetsResponse { error_message: message(error), ..failed });
    }

    let denied = remove_denied(
        &mut request.topics,
        |topic| access.check_topic(Read, &topic.topic_name),
        |topic, error| DeleteShareGroupOffsetsResponseTopic {
            topic_name: topic.topic_name,
            topic_id: Uuid::ZERO,
            error_code: error.into(),
            error_message: message(error),
        },
    );

    if request.topics.is_empty() && !denied.is_empty() {
        return Decision::Reject(DeleteShareGroupOffsetsResponse { responses: denied, ..Default::default() });
    }

    Decision::with_denied(denied, |response: &mut DeleteShareGroupOffsetsResponse, denied| {
        if response.error_code == 0 {
            response.responses.splice(0..0, denied);
        }
    })
}
