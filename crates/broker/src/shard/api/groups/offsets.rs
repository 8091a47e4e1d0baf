//! OffsetCommit, OffsetFetch and OffsetDelete: the steps that need the metadata image.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::group::{GroupRequest, GroupResponse, OffsetFetch};
use ottla_metadata::config::mirrors::is_mirror_client;
use ottla_metadata::image::TopicImage;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestTopic};
use ottla_protocol::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use ottla_protocol::messages::offset_delete_request::{OffsetDeleteRequest, OffsetDeleteRequestTopic};
use ottla_protocol::messages::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{TopicId, Uuid};

use super::MergeState;
use crate::request::RequestOrigin;
use crate::shard::api::{Apis, coordinators};
use crate::shard::context::ShardContext;

/// Partitions of an OffsetCommit that do not exist, with their error.
pub(crate) type RejectedCommits = Vec<OffsetCommitResponseTopic>;
/// Partitions of an OffsetDelete that do not exist, with their error.
pub(crate) type RejectedDeletes = Vec<OffsetDeleteResponseTopic>;
/// The topics of one group in an OffsetFetch whose ids are unknown.
pub(crate) type UnknownTopics = Vec<OffsetFetchRequestTopics>;

/// First version of OffsetCommit and OffsetFetch that names topics by id.
pub(crate) const TOPIC_IDS_FROM: i16 = 10;
/// First version of OffsetFetch that batches groups.
pub(crate) const SEVERAL_GROUPS_FROM: i16 = 8;

/// Sends the existing partitions of an OffsetCommit to the group's coordinator. [`finish_commit`] adds the
/// errors of the others to its response.
pub(super) fn commit(apis: &mut Apis<'_>, origin: RequestOrigin, mut request: OffsetCommitRequest, now: Now) {
    let by_id = origin.context.api_version >= TOPIC_IDS_FROM;
    let is_mirror_service = origin.context.client_id.as_deref().is_some_and(is_mirror_client);

    let mut rejected = RejectedCommits::new();
    let mut known = Vec::new();
    for mut topic in std::mem::take(&mut request.topics) {
        let topics = &apis.cx.image.topics;
        let found = if by_id { topics.by_id(TopicId(topic.topic_id)) } else { topics.by_name(&topic.name) };
        let Some(found) = found else {
            let error =
                if by_id { ErrorCode::UNKNOWN_TOPIC_ID } else { ErrorCode::UNKNOWN_TOPIC_OR_PARTITION };
            rejected.push(rejected_commit(&topic, error, |_| true));
            continue;
        };

        // A late commit of the source's offsets must not move the consumers of a promoted topic.
        if is_mirror_service && !apis.cx.image.configs.mirror_topics().contains_key(&found.name) {
            rejected.push(rejected_commit(&topic, ErrorCode::POLICY_VIOLATION, |_| true));
            continue;
        }

        // The request has only the name or only the id, and the coordinator gets both.
        topic.name = found.name.to_string();
        topic.topic_id = found.id.0;

        let missing =
            rejected_commit(&topic, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, |index| !has(found, index));
        if !missing.partitions.is_empty() {
            rejected.push(missing);
        }
        topic.partitions.retain(|partition| has(found, partition.partition_index));
        if !topic.partitions.is_empty() {
            known.push(topic);
        }
    }

    if known.is_empty() {
        let response = OffsetCommitResponse { topics: rejected, ..OffsetCommitResponse::default() };
        return apis.cx.respond_with(&origin, &response);
    }

    request.topics = known;
    let partition = apis.cx.group_partition(&request.group_id);
    let requests = vec![(partition, GroupRequest::OffsetCommit(request))];
    coordinators::send_to_groups(apis, origin, MergeState::OffsetCommit(rejected), requests, now);
}

/// Returns `true` if `topic` has a partition with this index.
fn has(topic: &TopicImage, index: i32) -> bool {
    topic.partitions.contains_key(&index)
}

/// Returns the result with `error` for each partition of `topic` whose index `is_rejected`.
fn rejected_commit(
    topic: &OffsetCommitRequestTopic,
    error: ErrorCode,
    is_rejected: impl Fn(i32) -> bool,
) -> OffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().filter(|partition| is_rejected(partition.partition_index));
    let partitions = partitions.map(|partition| OffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: error.into(),
    });
    OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}

/// Sends the response to an OffsetCommit: the coordinator's results, followed in each topic by the `rejected`
/// partitions.
pub(super) fn finish_commit(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    rejected: RejectedCommits,
    parts: Vec<GroupResponse>,
) {
    let mut response = OffsetCommitResponse::default();
    for part in parts {
        if let GroupResponse::OffsetCommit(part) = part {
            response = part;
        }
    }

    let known = response.topics.iter().enumerate();
    let known = known.map(|(index, topic)| ((topic.name.clone(), topic.topic_id), index)).collect_map();
    for topic in rejected {
        match known.get(&(topic.name.clone(), topic.topic_id)) {
            Some(index) => response.topics[*index].partitions.extend(topic.partitions),
            None => response.topics.push(topic),
        }
    }

    cx.respond_with(origin, &response);
}

/// Sends an OffsetFetch to the coordinator of each of its groups. A request of a version with a single group
/// is handled as a list of one group.
pub(super) fn fetch(apis: &mut Apis<'_>, origin: RequestOrigin, request: OffsetFetchRequest, now: Now) {
    let version = origin.context.api_version;
    let mut groups = if version >= SEVERAL_GROUPS_FROM {
        request.groups
    } else {
        vec![single_group(request.group_id, request.topics)]
    };

    // A group that is listed more than once gets one response.
    let mut seen = BTreeSet::new();
    groups.retain(|group| seen.insert(group.group_id.clone()));

    let mut unknown = Vec::with_capacity(groups.len());
    let mut requests = Vec::with_capacity(groups.len());
    for mut group in groups {
        let mut missing = Vec::new();
        if let Some(mut topics) = group.topics.take() {
            remove_duplicates(&mut topics);
            let (found, not_found) = resolve(apis.cx, version, topics);
            missing = not_found;
            group.topics = Some(found);
        }

        unknown.push(missing);
        let partition = apis.cx.group_partition(&group.group_id);
        let fetch = OffsetFetch { group, require_stable: request.require_stable };
        requests.push((partition, GroupRequest::OffsetFetch(fetch)));
    }

    coordinators::send_to_groups(apis, origin, MergeState::OffsetFetch(unknown), requests, now);
}

/// Removes duplicate partitions, also across several entries for the same topic.
fn remove_duplicates(topics: &mut [OffsetFetchRequestTopics]) {
    // Each topic gets a number, so that `seen` needs no copy of its name for each partition.
    let mut positions = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for topic in topics {
        let next = positions.len();
        let position = *positions.entry((topic.name.clone(), topic.topic_id)).or_insert(next);
        topic.partition_indexes.retain(|index| seen.insert((position, *index)));
    }
}

/// Converts the group and the topics of a version before [`SEVERAL_GROUPS_FROM`] to the later format.
fn single_group(group_id: String, topics: Option<Vec<OffsetFetchRequestTopic>>) -> OffsetFetchRequestGroup {
    let topics = topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..OffsetFetchRequestTopics::default()
        });
        topics.collect()
    });
    OffsetFetchRequestGroup { group_id, topics, ..OffsetFetchRequestGroup::default() }
}

/// Resolves topic ids to names. Returns the known topics and the unknown ones.
fn resolve(
    cx: &ShardContext,
    version: i16,
    topics: Vec<OffsetFetchRequestTopics>,
) -> (Vec<OffsetFetchRequestTopics>, UnknownTopics) {
    if version < TOPIC_IDS_FROM {
        return (topics, Vec::new());
    }

    let mut unknown = Vec::new();
    let mut found = Vec::with_capacity(topics.len());
    for mut topic in topics {
        match cx.image.topics.by_id(TopicId(topic.topic_id)) {
            Some(known) => {
                topic.name = known.name.to_string();
                found.push(topic);
            }
            None => unknown.push(topic),
        }
    }
    (found, unknown)
}

/// Sends the response to an OffsetFetch. `unknown` and `parts` have one element for each group, in the same
/// order.
pub(super) fn finish_fetch(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    unknown: &[UnknownTopics],
    parts: Vec<GroupResponse>,
) {
    let version = origin.context.api_version;
    let groups = parts.into_iter().zip(unknown).filter_map(|(part, unknown)| match part {
        GroupResponse::OffsetFetch(group) => Some(with_topic_ids(cx, version, group, unknown)),
        _ => None,
    });
    let mut groups: Vec<OffsetFetchResponseGroup> = groups.collect();
    if version >= SEVERAL_GROUPS_FROM {
        let response = OffsetFetchResponse { groups, ..OffsetFetchResponse::default() };
        return cx.respond_with(origin, &response);
    }

    let group = groups.pop().unwrap_or_default();
    let response = OffsetFetchResponse {
        error_code: group.error_code,
        topics: group.topics.into_iter().map(old_topic).collect(),
        ..OffsetFetchResponse::default()
    };
    cx.respond_with(origin, &response);
}

/// Converts a group's response for a version that identifies topics by id: deleted topics are omitted, and
/// unknown ids get an error. A group-level error is left unchanged.
fn with_topic_ids(
    cx: &ShardContext,
    version: i16,
    mut group: OffsetFetchResponseGroup,
    unknown: &UnknownTopics,
) -> OffsetFetchResponseGroup {
    if version < TOPIC_IDS_FROM || group.error_code != 0 {
        return group;
    }

    // An offset without a topic id belongs to the current topic with its name, if there is one.
    for topic in group.topics.iter_mut().filter(|topic| topic.topic_id.is_zero()) {
        if let Some(known) = cx.image.topics.by_name(&topic.name) {
            topic.topic_id = known.id.0;
        }
    }

    group.topics.retain(|topic| !topic.topic_id.is_zero());
    group.topics.extend(unknown.iter().map(|topic| {
        failed_topic(String::new(), topic.topic_id, &topic.partition_indexes, ErrorCode::UNKNOWN_TOPIC_ID)
    }));
    group
}

/// Builds the result of a topic in an OffsetFetch whose partitions all fail with `error`.
pub(crate) fn failed_topic(
    name: String,
    topic_id: Uuid,
    partitions: &[i32],
    error: ErrorCode,
) -> OffsetFetchResponseTopics {
    let partitions = partitions.iter().map(|index| OffsetFetchResponsePartitions {
        partition_index: *index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code: error.into(),
    });
    OffsetFetchResponseTopics { name, topic_id, partitions: partitions.collect() }
}

/// Converts a topic to the format of versions before 8.
pub(crate) fn old_topic(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.into_iter().map(|partition| OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
    });
    OffsetFetchResponseTopic { name: topic.name, partitions: partitions.collect() }
}

/// Sends the existing partitions of an OffsetDelete to the group's coordinator. [`finish_delete`] adds the
/// errors of the others to its response.
pub(super) fn delete(apis: &mut Apis<'_>, origin: RequestOrigin, mut request: OffsetDeleteRequest, now: Now) {
    let mut rejected = RejectedDeletes::new();
    for topic in &mut request.topics {
        let found = apis.cx.image.topics.by_name(&topic.name);
        let exists = |index: i32| found.is_some_and(|found| has(found, index));
        let missing = rejected_delete(topic, |index| !exists(index));
        if !missing.partitions.is_empty() || found.is_none() {
            rejected.push(missing);
        }
        topic.partitions.retain(|partition| exists(partition.partition_index));
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());

    let partition = apis.cx.group_partition(&request.group_id);
    let requests = vec![(partition, GroupRequest::OffsetDelete(request))];
    coordinators::send_to_groups(apis, origin, MergeState::OffsetDelete(rejected), requests, now);
}

fn rejected_delete(
    topic: &OffsetDeleteRequestTopic,
    is_rejected: impl Fn(i32) -> bool,
) -> OffsetDeleteResponseTopic {
    let partitions = topic.partitions.iter().filter(|partition| is_rejected(partition.partition_index));
    let partitions = partitions.map(|partition| OffsetDeleteResponsePartition {
        partition_index: partition.partition_index,
        error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.into(),
    });
    OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: partitions.collect() }
}

/// Sends the response to an OffsetDelete. A top-level error replaces the errors of its partitions.
pub(super) fn finish_delete(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    rejected: RejectedDeletes,
    parts: Vec<GroupResponse>,
) {
    let mut response = OffsetDeleteResponse::default();
    for part in parts {
        if let GroupResponse::OffsetDelete(part) = part {
            response = part;
        }
    }

    let rejected = if response.error_code == 0 { rejected } else { Vec::new() };
    let known = response.topics.iter().enumerate();
    let known = known.map(|(index, topic)| (topic.name.clone(), index)).collect_map();
    for topic in rejected {
        match known.get(&topic.name) {
            Some(index) => response.topics[*index].partitions.extend(topic.partitions),
            None => response.topics.push(topic),
        }
    }

    cx.respond_with(origin, &response);
}
