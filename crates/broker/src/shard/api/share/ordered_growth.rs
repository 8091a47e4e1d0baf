//! The refusal of a CreatePartitions for a topic that a share group reads with per-key order
//! (docs/design/groups.md#added-partitions).
//!
//! The metadata shows which groups have that order, but not their topics. So the broker asks the share
//! coordinators whether one of those groups has state in the topic, before it passes the request on.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinator::share_state::{Operation, SharePartitionKey, ShareStateRequest, ShareStateResponse};
use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::queues::{is_ordered, may_move_keys, moved_keys_refusal};
use ottla_metadata::image::ConfigResource;
use ottla_metadata::topic_name::SHARE_GROUP_STATE;
use ottla_protocol::api::Listener;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::messages::create_partitions_response::{
    CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{Offset, TopicId};

use crate::request::RequestOrigin;
use crate::shard::api::delayed::DelayedOperation;
use crate::shard::api::{Apis, decode, handlers, listener_kind};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;

/// Maximum number of pairs of a topic and a group that one request checks.
const CHECKS_MAX: usize = 100_000;

const BREAKS_ORDER: &str =
    "a share group reads it with per-key order, and a new record can overtake the unfinished ones of its key";
const IS_UNKNOWN: &str = "it is unknown whether a share group reads it with per-key order, because a share \
                          coordinator has not responded, or the request has too many topics";

/// A CreatePartitions that waits for the share coordinators.
pub(crate) struct DelayedGrowth {
    origin: RequestOrigin,
    body: Vec<u8>,
    topics: Vec<CreatePartitionsTopic>,
    /// The index in `topics` of each topic that is checked.
    checked: BTreeMap<TopicId, usize>,
}

/// Starts the check of a CreatePartitions. Returns `false` if it needs none, and so must be passed on at
/// once.
pub(crate) fn maybe_delay(apis: &mut Apis<'_>, origin: &RequestOrigin, body: &[u8], now: Now) -> bool {
    let cx = &*apis.cx;
    let has_share_state = cx.image.topics.by_name(SHARE_GROUP_STATE).is_some();
    if !has_share_state || listener_kind(cx, &origin.context.listener) != Listener::Broker {
        return false;
    }

    // The control plane reports a malformed request.
    let Ok(request) = decode::<CreatePartitionsRequest>(body, origin.context.api_version) else {
        return false;
    };
    let mut checked = BTreeMap::new();
    for (index, topic) in request.topics.iter().enumerate() {
        if let Some(id) = topic_to_check(cx, origin, topic) {
            checked.insert(id, index);
        }
    }

    let mut requests = Vec::new();
    for (group, configs) in cx.image.configs.groups() {
        if is_ordered(configs) && requests.len() <= CHECKS_MAX {
            // A group gets state for all partitions of a topic together, so the first one is enough.
            requests.extend(checked.keys().map(|&topic_id| ShareStateRequest {
                key: SharePartitionKey { group: Arc::clone(group), topic_id, partition: 0 },
                operation: Operation::ReadSummary,
            }));
        }
    }
    if requests.is_empty() {
        return false;
    }

    let delayed =
        DelayedGrowth { origin: origin.clone(), body: body.to_vec(), topics: request.topics, checked };
    if requests.len() > CHECKS_MAX {
        expire(apis.cx, &delayed);
        return true;
    }

    let deadline = now.mono + apis.cx.config.inter_node.request_timeout;
    let operation = DelayedOperation::Growth(Box::new(delayed));
    let waiter = apis.state.purgatory.park(operation, deadline, Some(origin.request.connection));
    apis.share.read_summaries(apis.cx, waiter, requests);
    true
}

/// Returns the id of a topic whose keys the request would move without permission. The controller rejects an
/// unknown topic, a lower count and a user without the right, and decides alone about a mirror topic.
fn topic_to_check(
    cx: &ShardContext,
    origin: &RequestOrigin,
    request: &CreatePartitionsTopic,
) -> Option<TopicId> {
    let name = request.name.as_str();
    let topic = cx.image.topics.by_name(name)?;
    let configs = &cx.image.configs;

    let needs_check = usize::try_from(request.count).is_ok_and(|count| count > topic.partitions.len())
        && !may_move_keys(&configs.get_or_empty(&ConfigResource::topic(name)), request.count)
        && !configs.mirror_topics().contains_key(name)
        && cx.authorizer.is_allowed(&origin.context, AclOperation::Alter, ResourceType::Topic, name);
    needs_check.then_some(topic.id)
}

/// Handles the states of the groups: refuses the request, or passes it to the control plane.
pub(super) fn on_summaries(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    responses: Vec<(ShareStateRequest, ShareStateResponse)>,
) {
    let Some(DelayedOperation::Growth(delayed)) = apis.state.purgatory.take(waiter) else { return };

    let mut consequences = BTreeMap::new();
    for (request, response) in responses {
        let index = delayed.checked[&request.key.topic_id];
        match response {
            ShareStateResponse::Summary(summary) => {
                if summary.start_offset != Offset::UNKNOWN || summary.state_epoch > 0 {
                    consequences.insert(index, BREAKS_ORDER);
                }
            }
            // A coordinator that does not know a new topic yet has no state for it.
            ShareStateResponse::Rejected(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, _) => {}
            _ => {
                consequences.entry(index).or_insert(IS_UNKNOWN);
            }
        }
    }

    if consequences.is_empty() {
        handlers::send_to_node(apis, delayed.origin, &delayed.body);
    } else {
        refuse(apis.cx, &delayed, &consequences);
    }
}

/// Refuses a request whose topics could not be checked.
pub(crate) fn expire(cx: &mut ShardContext, delayed: &DelayedGrowth) {
    let mut consequences = BTreeMap::new();
    consequences.extend(delayed.checked.values().map(|index| (*index, IS_UNKNOWN)));
    refuse(cx, delayed, &consequences);
}

/// Fails all topics of the request. `consequences` has the reasons, by the index of their topic.
fn refuse(cx: &mut ShardContext, delayed: &DelayedGrowth, consequences: &BTreeMap<usize, &str>) {
    let results = delayed.topics.iter().enumerate().map(|(index, topic)| {
        let name = topic.name.clone();
        let Some(consequence) = consequences.get(&index) else {
            let error_message =
                Some("Another topic of the request was refused. Send this one alone.".to_owned());
            let error_code = ErrorCode::OPERATION_NOT_ATTEMPTED.into();
            return CreatePartitionsTopicResult { name, error_code, error_message };
        };

        let error = moved_keys_refusal(&name, topic.count, consequence);
        CreatePartitionsTopicResult { name, error_code: error.code.into(), error_message: error.message }
    });

    let response = CreatePartitionsResponse { throttle_time_ms: 0, results: results.collect() };
    cx.respond_with(&delayed.origin, &response);
}
