//! The guards of OffsetCommit, OffsetFetch and OffsetDelete.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequest;
use ottla_protocol::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use ottla_protocol::messages::offset_delete_request::OffsetDeleteRequest;
use ottla_protocol::messages::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequest;
use ottla_protocol::messages::offset_fetch_response::{OffsetFetchResponse, OffsetFetchResponseGroup};
use ottla_protocol::types::TopicId;

use super::resources::{Decision, check_topic_id, remove_denied, sort_like};
use crate::security::access::Access;
use crate::security::operations::AclOperation::{Delete, Describe, Read};
use crate::shard::api::groups::offsets::{SEVERAL_GROUPS_FROM, TOPIC_IDS_FROM, failed_topic, old_topic};
use crate::shard::context::ShardContext;

pub(super) mod share;

/// First version of OffsetFetch with a top-level error code.
const TOP_LEVEL_ERROR_FROM: i16 = 2;

/// Guards OffsetCommit, which needs `READ` on the group and on each topic.
pub(super) fn commit(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut OffsetCommitRequest,
) -> Decision<OffsetCommitResponse> {
    // The response has no top-level error code, so a denied group is reported for each partition.
    let group = access.check_group(Read, &request.group_id);
    let denied = remove_denied(
        &mut request.topics,
        |topic| {
            group.and_then(|()| match access.context.api_version >= TOPIC_IDS_FROM {
                true => check_topic_id(cx, access, Read, topic.topic_id),
                false => access.check_topic(Read, &topic.name),
            })
        },
        |topic, error| {
            let partitions = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: error.into(),
            });
            let partitions = partitions.collect();
            OffsetCommitResponseTopic { name: topic.name, topic_id: topic.topic_id, partitions }
        },
    );

    // Nothing is left for the coordinator to commit.
    if request.topics.is_empty() {
        return Decision::Reject(OffsetCommitResponse { topics: denied, ..Default::default() });
    }

    Decision::with_denied(denied, |response: &mut OffsetCommitResponse, denied| {
        response.topics.splice(0..0, denied);
    })
}

/// Guards OffsetDelete, which needs `DELETE` on the group and `READ` on each topic.
pub(super) fn delete(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut OffsetDeleteRequest,
) -> Decision<OffsetDeleteResponse> {
    if let Err(error) = access.check_group(Delete, &request.group_id) {
        return Decision::Reject(OffsetDeleteResponse::from_error(error));
    }

    let denied = remove_denied(
        &mut request.topics,
        |topic| access.check_topic(Read, &topic.name),
        |topic, error| {
            let partitions = topic.partitions.iter().map(|partition| OffsetDeleteResponsePartition {
                partition_index: partition.partition_index,
                error_code: error.into(),
            });
            OffsetDeleteResponseTopic { partitions: partitions.collect(), name: topic.name }
        },
    );

    // A response with a top-level error lists no topics.
    Decision::with_denied(denied, |response: &mut OffsetDeleteResponse, denied| {
        if response.error_code == 0 {
            response.topics.splice(0..0, denied);
        }
    })
}

/// Guards OffsetFetch, which needs `DESCRIBE` on each group and on each topic.
///
/// A denied topic that the request names gets an error. If the request is for all topics of a group, a denied
/// topic is left out instead, so that the client does not learn its name.
pub(super) fn fetch(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut OffsetFetchRequest,
) -> Decision<OffsetFetchResponse> {
    if access.context.api_version < SEVERAL_GROUPS_FROM {
        return fetch_one_group(access, request);
    }

    let by_id = access.context.api_version >= TOPIC_IDS_FROM;
    let mut seen = BTreeSet::new();
    request.groups.retain(|group| seen.insert(group.group_id.clone()));
    let order: Vec<String> = request.groups.iter().map(|group| group.group_id.clone()).collect();

    let denied_groups = remove_denied(
        &mut request.groups,
        |group| access.check_group(Describe, &group.group_id),
        |group, error| OffsetFetchResponseGroup {
            group_id: group.group_id,
            topics: Vec::new(),
            error_code: error.into(),
        },
    );

    // A group that names its topics gets an entry, even if none is denied. A group without an entry has
    // requested all its topics.
    let mut denied_topics = BTreeMap::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else { continue };
        let denied = remove_denied(
            topics,
            |topic| match by_id {
                true => check_topic_id(cx, access, Describe, topic.topic_id),
                false => access.check_topic(Describe, &topic.name),
            },
            |topic, error| failed_topic(topic.name, topic.topic_id, &topic.partition_indexes, error),
        );
        denied_topics.insert(group.group_id.clone(), denied);
    }

    Decision::restrict(move |cx, access, response: &mut OffsetFetchResponse| {
        for group in &mut response.groups {
            match denied_topics.remove(&group.group_id) {
                Some(denied) if group.error_code == 0 => group.topics.extend(denied),
                Some(_) => {}
                None if by_id => group.topics.retain(|topic| {
                    let topic = cx.image.topics.by_id(TopicId(topic.topic_id));
                    topic.is_some_and(|topic| access.sees_topic(&topic.name))
                }),
                None => group.topics.retain(|topic| access.sees_topic(&topic.name)),
            }
        }

        response.groups.extend(denied_groups);
        sort_like(&mut response.groups, &order, |group| &group.group_id);
    })
}

/// Guards the versions of OffsetFetch that have a single group.
fn fetch_one_group(access: Access<'_>, request: &mut OffsetFetchRequest) -> Decision<OffsetFetchResponse> {
    let group = access.check_group(Describe, &request.group_id);

    // The oldest versions have no top-level error code. They report a denied group for each partition, below.
    if let Err(error) = group
        && (access.context.api_version >= TOP_LEVEL_ERROR_FROM || request.topics.is_none())
    {
        return Decision::Reject(OffsetFetchResponse::from_error(error));
    }

    // The request is for all topics of the group, so the denied ones are left out of the response.
    let Some(topics) = &mut request.topics else {
        return Decision::restrict(|_, access, response: &mut OffsetFetchResponse| {
            response.topics.retain(|topic| access.sees_topic(&topic.name));
        });
    };

    let denied = remove_denied(
        topics,
        |topic| group.and_then(|()| access.check_topic(Describe, &topic.name)),
        |topic, error: ErrorCode| {
            old_topic(failed_topic(topic.name, Default::default(), &topic.partition_indexes, error))
        },
    );
    if group.is_err() {
        return Decision::Reject(OffsetFetchResponse { topics: denied, ..Default::default() });
    }

    Decision::with_denied(denied, |response: &mut OffsetFetchResponse, denied| {
        if response.error_code == 0 {
            response.topics.extend(denied);
        }
    })
}
