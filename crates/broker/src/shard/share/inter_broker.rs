//! Encoding of the requests to share coordinators on other brokers, and decoding of their responses.
//! Source: KIP-932; Kafka `PersisterStateManager`.

use std::collections::BTreeMap;

use ottla_coordinator::share_state::{
    Operation, PartitionState, ShareStateRequest, ShareStateResponse, StateBatch, StateSummary,
};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::{
    delete_share_group_state_request as delete, initialize_share_group_state_request as initialize,
    read_share_group_state_request as read, read_share_group_state_summary_request as summary,
    write_share_group_state_request as write,
};
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};
use ottla_protocol::wire::DecodeError;

use crate::peer::{PeerBody, PeerResponseBody};

/// The response for each partition.
type Results = BTreeMap<(TopicId, i32), ShareStateResponse>;

/// Encodes `requests` as one inter-broker request. There must be at least one, all of one group and one
/// operation.
pub(super) fn encode_request(requests: &[&ShareStateRequest]) -> PeerBody {
    let first = requests[0];
    /// Builds a request of one API, with the data of each partition.
    macro_rules! build_request {
        ($kind:ident::{$request:ident, $topic:ident}, $operation:pat => $data:expr) => {{
            let mut topics = BTreeMap::<TopicId, Vec<$kind::PartitionData>>::new();
            for request in requests {
                if let $operation = &request.operation {
                    let of_partition = |mut data: $kind::PartitionData| {
                        data.partition = request.key.partition;
                        data
                    };
                    topics.entry(request.key.topic_id).or_default().push(of_partition($data));
                }
            }
            let topics =
                topics.into_iter().map(|(id, partitions)| $kind::$topic { topic_id: id.0, partitions });
            PeerBody::new($kind::$request { group_id: first.key.group.to_string(), topics: topics.collect() })
        }};
    }

    match &first.operation {
        Operation::Initialize { .. } => build_request!(
            initialize::{InitializeShareGroupStateRequest, InitializeStateData},
            Operation::Initialize { state_epoch, start_offset } => initialize::PartitionData {
                state_epoch: *state_epoch,
                start_offset: start_offset.0,
                ..Default::default()
            }
        ),
        Operation::Read { .. } => build_request!(
            read::{ReadShareGroupStateRequest, ReadStateData},
            Operation::Read { leader_epoch } => read::PartitionData {
                leader_epoch: leader_epoch.0,
                ..Default::default()
            }
        ),
        Operation::Write(_) => build_request!(
            write::{WriteShareGroupStateRequest, WriteStateData},
            Operation::Write(state) => write::PartitionData {
                state_epoch: state.state_epoch,
                leader_epoch: state.leader_epoch.0,
                start_offset: state.start_offset.0,
                delivery_complete_count: state.delivery_complete_count,
                state_batches: state.batches.iter().map(encode_batch).collect(),
                ..Default::default()
            }
        ),
        Operation::ReadSummary => build_request!(
            summary::{ReadShareGroupStateSummaryRequest, ReadStateSummaryData},
            Operation::ReadSummary => summary::PartitionData {
                leader_epoch: LeaderEpoch::UNKNOWN.0,
                ..Default::default()
            }
        ),
        Operation::ReadProgress => build_request!(
            summary::{ReadShareGroupStateSummaryRequest, ReadStateSummaryData},
            Operation::ReadProgress => summary::PartitionData {
                leader_epoch: Operation::PROGRESS_EPOCH,
                ..Default::default()
            }
        ),
        Operation::Delete => build_request!(
            delete::{DeleteShareGroupStateRequest, DeleteStateData},
            Operation::Delete => delete::PartitionData::default()
        ),
    }
}

fn encode_batch(batch: &StateBatch) -> write::StateBatch {
    write::StateBatch {
        first_offset: batch.first_offset.0,
        last_offset: batch.last_offset.0,
        delivery_state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    }
}

/// Returns the response to each of `requests`. `body` is `None` if the inter-broker request failed.
pub(super) fn decode_responses(
    body: Option<&PeerResponseBody>,
    requests: &[&ShareStateRequest],
) -> Vec<ShareStateResponse> {
    let mut results = body.and_then(|body| results(body).ok()).unwrap_or_default();
    let responses = requests.iter().map(|request| {
        // A partition that the response lacks gets an error after which the persister retries it.
        let result = results.remove(&(request.key.topic_id, request.key.partition));
        result.unwrap_or_else(|| error_response(ErrorCode::COORDINATOR_NOT_AVAILABLE, None))
    });
    responses.collect()
}

fn error_response(error: ErrorCode, text: Option<String>) -> ShareStateResponse {
    ShareStateResponse::Rejected(error, text.unwrap_or_else(|| error.message().to_owned()))
}

fn results(body: &PeerResponseBody) -> Result<Results, DecodeError> {
    /// Decodes a response, and evaluates the last expression for each partition without an error.
    macro_rules! results {
        ($request:ty, |$partition:ident| $response:expr) => {{
            let mut found = Results::new();
            for topic in body.decode::<$request>()?.results {
                for $partition in topic.partitions {
                    let key = (TopicId(topic.topic_id), $partition.partition);
                    let response = match ErrorCode($partition.error_code) {
                        ErrorCode::NONE => $response,
                        error => error_response(error, $partition.error_message),
                    };
                    found.insert(key, response);
                }
            }
            found
        }};
    }

    Ok(match body.api_key {
        ApiKey::ReadShareGroupState => results!(read::ReadShareGroupStateRequest, |partition| {
            let batches = partition.state_batches.iter().map(|batch| StateBatch {
                first_offset: Offset(batch.first_offset),
                last_offset: Offset(batch.last_offset),
                delivery_state: batch.delivery_state,
                delivery_count: batch.delivery_count,
            });
            ShareStateResponse::State(PartitionState {
                state_epoch: partition.state_epoch,
                start_offset: Offset(partition.start_offset),
                batches: batches.collect(),
            })
        }),
        ApiKey::ReadShareGroupStateSummary => {
            results!(summary::ReadShareGroupStateSummaryRequest, |partition| ShareStateResponse::Summary(
                StateSummary {
                    state_epoch: partition.state_epoch,
                    leader_epoch: LeaderEpoch(partition.leader_epoch),
                    start_offset: Offset(partition.start_offset),
                    delivery_complete_count: partition.delivery_complete_count,
                }
            ))
        }
        ApiKey::InitializeShareGroupState => {
            results!(initialize::InitializeShareGroupStateRequest, |partition| ShareStateResponse::Done)
        }
        ApiKey::WriteShareGroupState => {
            results!(write::WriteShareGroupStateRequest, |partition| ShareStateResponse::Done)
        }
        _ => results!(delete::DeleteShareGroupStateRequest, |partition| ShareStateResponse::Done),
    })
}
