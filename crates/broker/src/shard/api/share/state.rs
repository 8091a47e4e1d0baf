//! The share coordinator APIs, with which other brokers read and write share partition state.
//! Source: KIP-932; Kafka `ShareCoordinatorService`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_coordinator::share_state::{
    Operation, PartitionState, SharePartitionKey, ShareStateRequest, ShareStateResponse, StateBatch,
    StateSummary, StateWrite,
};
use ottla_metadata::config::mirrors::is_mirror_client;
use ottla_metadata::topic_name::SHARE_GROUP_STATE;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::{
    delete_share_group_state_request as delete_request, delete_share_group_state_response as delete_response,
    initialize_share_group_state_request as initialize_request,
    initialize_share_group_state_response as initialize_response,
    read_share_group_state_request as read_request, read_share_group_state_response as read_response,
    read_share_group_state_summary_request as summary_request,
    read_share_group_state_summary_response as summary_response,
    write_share_group_state_request as write_request, write_share_group_state_response as write_response,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId, Uuid};
use ottla_protocol::wire::DecodeError;

use crate::request::RequestOrigin;
use crate::request::response::Dispatch;
use crate::request::route::ShareStateApi;
use crate::shard::api::{Apis, coordinators, decode};
use crate::shard::context::ShardContext;

/// The API of a request and its partitions by topic, in request order, which the response repeats.
pub(crate) struct Layout(ShareStateApi, Vec<(Uuid, Vec<i32>)>);

/// The operation that a request has for each partition.
struct Operations {
    group: String,
    topics: Vec<(Uuid, Vec<(i32, Operation)>)>,
}

/// Handles a request for share coordinators. Errors: the body is malformed.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    api: ShareStateApi,
    origin: RequestOrigin,
    body: &[u8],
    now: Now,
) -> Result<Dispatch, DecodeError> {
    let Operations { group, topics } = read(api, body, origin.context.api_version)?;

    // Kafka returns an empty response for an empty group id.
    let topics = if group.is_empty() { Vec::new() } else { topics };

    if apis.cx.image.topics.by_name(SHARE_GROUP_STATE).is_none() {
        apis.cx.create_missing_topic(SHARE_GROUP_STATE);
    }

    let group: Arc<str> = group.into();
    let mut layout = Vec::new();
    let mut requests = Vec::new();
    let mut seen = BTreeSet::new();
    for (topic_id, partitions) in topics {
        layout.push((topic_id, partitions.iter().map(|(partition, _)| *partition).collect()));
        for (partition, operation) in partitions {
            let key = SharePartitionKey { group: Arc::clone(&group), topic_id: TopicId(topic_id), partition };

            // Each operation may copy the partition's whole state, so a request may have only one for each
            // partition.
            let is_first = seen.insert((topic_id, partition));
            let coordinator = if !is_first {
                Err(ErrorCode::INVALID_REQUEST)
            } else if matches!(operation, Operation::Write(_))
                && is_late_mirror(apis.cx, &origin, key.topic_id)
            {
                Err(ErrorCode::POLICY_VIOLATION)
            } else {
                apis.cx.share_state_partition(&key)
            };
            requests.push((coordinator, ShareStateRequest { key, operation }));
        }
    }

    coordinators::send_to_share_states(apis, origin, Layout(api, layout), requests, now);
    Ok(Dispatch::Deferred)
}

/// Returns `true` if the client is a mirror, and the topic is no copy, because it has been promoted.
fn is_late_mirror(cx: &ShardContext, origin: &RequestOrigin, topic_id: TopicId) -> bool {
    let copies = cx.image.configs.mirror_topics();
    origin.context.client_id.as_deref().is_some_and(is_mirror_client)
        && cx.image.topics.by_id(topic_id).is_some_and(|topic| !copies.contains_key(&topic.name))
}

/// Decodes a request of any of the share coordinator APIs. Errors: the body is malformed.
fn read(api: ShareStateApi, body: &[u8], version: i16) -> Result<Operations, DecodeError> {
    /// Decodes the request, and converts each partition into an operation.
    macro_rules! operations {
        ($request:ty, |$partition:ident| $operation:expr) => {{
            let request: $request = decode(body, version)?;
            let topics = request.topics.into_iter().map(|topic| {
                let partitions = topic.partitions.into_iter();
                (topic.topic_id, partitions.map(|$partition| ($partition.partition, $operation)).collect())
            });
            Operations { group: request.group_id, topics: topics.collect() }
        }};
    }

    Ok(match api {
        ShareStateApi::InitializeShareGroupState => {
            operations!(initialize_request::InitializeShareGroupStateRequest, |partition| {
                Operation::Initialize {
                    state_epoch: partition.state_epoch,
                    start_offset: Offset(partition.start_offset),
                }
            })
        }
        ShareStateApi::ReadShareGroupState => {
            operations!(read_request::ReadShareGroupStateRequest, |partition| Operation::Read {
                leader_epoch: LeaderEpoch(partition.leader_epoch),
            })
        }
        ShareStateApi::WriteShareGroupState => {
            operations!(write_request::WriteShareGroupStateRequest, |partition| Operation::Write(written(
                &partition
            )))
        }
        ShareStateApi::DeleteShareGroupState => {
            operations!(delete_request::DeleteShareGroupStateRequest, |partition| Operation::Delete)
        }
        ShareStateApi::ReadShareGroupStateSummary => {
            operations!(summary_request::ReadShareGroupStateSummaryRequest, |partition| {
                // The API has no flag for a read of the progress, so a special leader epoch requests it.
                if partition.leader_epoch == Operation::PROGRESS_EPOCH {
                    Operation::ReadProgress
                } else {
                    Operation::ReadSummary
                }
            })
        }
    })
}

fn written(partition: &write_request::PartitionData) -> StateWrite {
    let batches = partition.state_batches.iter().map(|batch| StateBatch {
        first_offset: Offset(batch.first_offset),
        last_offset: Offset(batch.last_offset),
        delivery_state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    });
    StateWrite {
        state_epoch: partition.state_epoch,
        leader_epoch: LeaderEpoch(partition.leader_epoch),
        start_offset: Offset(partition.start_offset),
        delivery_complete_count: partition.delivery_complete_count,
        batches: batches.collect(),
    }
}

/// Builds the response from the results of all partitions, and sends it. `parts` is in the order of the
/// layout.
pub(crate) fn respond(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    Layout(api, topics): Layout,
    parts: Vec<ShareStateResponse>,
) {
    let mut parts = parts.into_iter();

    /// Sends a response whose partitions have an index, an error, and the fields that the last expression
    /// sets.
    macro_rules! respond {
        ($module:ident::{$response:ident, $result:ident} $(, |$data:ident, $part:ident| $fill:expr)?) => {{
            let results = topics.into_iter().map(|(topic_id, partitions)| {
                let partitions = partitions.into_iter().zip(parts.by_ref()).map(|(partition, part)| {
                    let (error_code, error_message) = error(&part);
                    let data = $module::PartitionResult {
                        partition,
                        error_code,
                        error_message
                        $(, ..{ let $data = $module::PartitionResult::default(); $data })?
                    };
                    $(
                        let mut $data = data;
                        let $part = part;
                        $fill;
                        let data = $data;
                    )?
                    data
                });
                $module::$result { topic_id, partitions: partitions.collect() }
            });
            let response = $module::$response { results: results.collect() };
            cx.respond_with(origin, &response);
        }};
    }

    match api {
        ShareStateApi::ReadShareGroupState => {
            respond!(read_response::{ReadShareGroupStateResponse, ReadStateResult}, |data, part| {
                if let ShareStateResponse::State(state) = part {
                    fill_state(&mut data, &state);
                }
            });
        }
        ShareStateApi::ReadShareGroupStateSummary => {
            respond!(
                summary_response::{ReadShareGroupStateSummaryResponse, ReadStateSummaryResult},
                |data, part| {
                    if let ShareStateResponse::Summary(summary) = part {
                        fill_summary(&mut data, summary);
                    }
                }
            );
        }
        ShareStateApi::InitializeShareGroupState => {
            respond!(initialize_response::{InitializeShareGroupStateResponse, InitializeStateResult});
        }
        ShareStateApi::WriteShareGroupState => {
            respond!(write_response::{WriteShareGroupStateResponse, WriteStateResult});
        }
        ShareStateApi::DeleteShareGroupState => {
            respond!(delete_response::{DeleteShareGroupStateResponse, DeleteStateResult});
        }
    }
}

/// Returns the error code and the error message for a partition's result.
fn error(part: &ShareStateResponse) -> (i16, Option<String>) {
    match part {
        ShareStateResponse::Rejected(error, text) => ((*error).into(), Some(text.clone())),
        _ => (0, None),
    }
}

fn fill_state(data: &mut read_response::PartitionResult, state: &PartitionState) {
    let batches = state.batches.iter().map(|batch| read_response::StateBatch {
        first_offset: batch.first_offset.0,
        last_offset: batch.last_offset.0,
        delivery_state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    });
    data.state_epoch = state.state_epoch;
    data.start_offset = state.start_offset.0;
    data.state_batches = batches.collect();
}

fn fill_summary(data: &mut summary_response::PartitionResult, summary: StateSummary) {
    data.state_epoch = summary.state_epoch;
    data.leader_epoch = summary.leader_epoch.0;
    data.start_offset = summary.start_offset.0;
    data.delivery_complete_count = summary.delivery_complete_count;
}
