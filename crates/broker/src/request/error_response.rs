//! Error responses for a whole request: every item gets the same error code.
//!
//! A response with a top-level error code comes from the generated [`ResponseKind::from_error`]. This module
//! builds those that repeat the error for each item of the request.
//!
//! Source: Kafka `getErrorResponse` of each request class.

use std::collections::BTreeSet;

use ottla_metadata::controller::{reject_create_acls, reject_delete_acls};
use ottla_protocol::api::ApiKey;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Request;
use ottla_protocol::messages::alter_client_quotas_request::AlterClientQuotasRequest;
use ottla_protocol::messages::alter_client_quotas_response::{
    AlterClientQuotasResponse, EntityData, EntryData,
};
use ottla_protocol::messages::alter_configs_request::AlterConfigsRequest;
use ottla_protocol::messages::alter_configs_response::{AlterConfigsResourceResponse, AlterConfigsResponse};
use ottla_protocol::messages::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest;
use ottla_protocol::messages::alter_partition_reassignments_response::{
    AlterPartitionReassignmentsResponse, ReassignablePartitionResponse, ReassignableTopicResponse,
};
use ottla_protocol::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use ottla_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};
use ottla_protocol::messages::alter_user_scram_credentials_request::AlterUserScramCredentialsRequest;
use ottla_protocol::messages::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use ottla_protocol::messages::create_partitions_request::CreatePartitionsRequest;
use ottla_protocol::messages::create_partitions_response::{
    CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
use ottla_protocol::messages::create_topics_response::{CreatableTopicResult, CreateTopicsResponse};
use ottla_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use ottla_protocol::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};
use ottla_protocol::messages::describe_log_dirs_response::DescribeLogDirsResponse;
use ottla_protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use ottla_protocol::messages::describe_user_scram_credentials_response::{
    DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
};
use ottla_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use ottla_protocol::messages::elect_leaders_response::{
    ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use ottla_protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs_response::{
    AlterConfigsResourceResponse as IncrementalResourceResponse, IncrementalAlterConfigsResponse,
};
use ottla_protocol::messages::list_partition_reassignments_response::ListPartitionReassignmentsResponse;
use ottla_protocol::messages::response::ResponseKind;
use ottla_protocol::messages::unregister_broker_response::UnregisterBrokerResponse;
use ottla_protocol::messages::unregister_controller_response::UnregisterControllerResponse;
use ottla_protocol::messages::update_features_response::UpdateFeaturesResponse;
use ottla_protocol::messages::write_txn_markers_request::WriteTxnMarkersRequest;
use ottla_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
};
use ottla_protocol::messages::{
    delete_share_group_state_request, delete_share_group_state_response,
    initialize_share_group_state_request, initialize_share_group_state_response,
    read_share_group_state_request, read_share_group_state_response, read_share_group_state_summary_request,
    read_share_group_state_summary_response, write_share_group_state_request,
    write_share_group_state_response,
};
use ottla_protocol::wire::Reader;

use crate::request::RequestContext;
use crate::request::response::{Dispatch, FrameWriter, ResponseSink};

/// First version of Fetch that has a top-level error code.
const FETCH_ERROR_CODE_FROM: i16 = 7;
/// First version of FindCoordinator that has a list of keys instead of a top-level error code.
const BATCHED_FIND_COORDINATOR_FROM: i16 = 4;

/// Appends the response that fails a whole request with `code`. Returns [`Dispatch::Close`] if the API has no
/// such response, or if `body` is needed for it and is malformed.
pub(crate) fn respond(
    sink: &mut ResponseSink,
    context: &RequestContext,
    body: &[u8],
    code: ErrorCode,
) -> Dispatch {
    let Some(response) = build(context.api_key, context.api_version, body, code) else {
        return Dispatch::Close;
    };

    let mut frame = FrameWriter::begin(sink, context);
    response.encode(&mut frame.writer, context.api_version);
    frame.end();
    Dispatch::Done
}

/// Builds the response that fails a whole request with `code`, or returns `None` as [`respond`] describes.
/// The APIs without an arm have only a top-level error code, or no such response.
fn build(api: ApiKey, version: i16, body: &[u8], code: ErrorCode) -> Option<ResponseKind> {
    /// Builds the response of a share coordinator API. As in Kafka, it is empty for an empty group id.
    macro_rules! share_state {
        ($request:ty, $module:ident::{$response:ident, $result:ident}) => {
            per_item(body, version, code, |request: $request, code| {
                let topics = if request.group_id.is_empty() { Vec::new() } else { request.topics };
                let results = topics.into_iter().map(|topic| {
                    #[allow(clippy::needless_update, reason = "only some of the results have further fields")]
                    let partitions = topic.partitions.iter().map(|requested| $module::PartitionResult {
                        partition: requested.partition,
                        error_code: code.into(),
                        error_message: message(code),
                        ..Default::default()
                    });
                    $module::$result { topic_id: topic.topic_id, partitions: partitions.collect() }
                });
                $module::$response { results: results.collect() }
            })
        };
    }

    match api {
        ApiKey::Fetch if code == ErrorCode::TOPIC_AUTHORIZATION_FAILED || version < FETCH_ERROR_CODE_FROM => {
            per_item(body, version, code, fetch)
        }
        ApiKey::FindCoordinator if version >= BATCHED_FIND_COORDINATOR_FROM => {
            per_item(body, version, code, find_coordinator)
        }
        ApiKey::AlterReplicaLogDirs => per_item(body, version, code, alter_replica_log_dirs),
        // Versions without an error code get an empty list.
        ApiKey::DescribeLogDirs => Some(DescribeLogDirsResponse::from_error(code).into()),
        ApiKey::DescribeUserScramCredentials => {
            per_item(body, version, code, describe_user_scram_credentials)
        }
        ApiKey::WriteTxnMarkers => per_item(body, version, code, write_txn_markers),
        ApiKey::CreateTopics => per_item(body, version, code, create_topics),
        ApiKey::DeleteTopics => per_item(body, version, code, delete_topics),
        ApiKey::CreatePartitions => per_item(body, version, code, create_partitions),
        ApiKey::AlterConfigs => per_item(body, version, code, alter_configs),
        ApiKey::IncrementalAlterConfigs => per_item(body, version, code, incremental_alter_configs),
        ApiKey::ElectLeaders => per_item(body, version, code, elect_leaders),
        ApiKey::AlterClientQuotas => per_item(body, version, code, alter_client_quotas),
        ApiKey::AlterUserScramCredentials => per_item(body, version, code, alter_user_scram_credentials),
        ApiKey::AlterPartitionReassignments => per_item(body, version, code, alter_partition_reassignments),
        ApiKey::CreateAcls => {
            per_item(body, version, code, |request, code| reject_create_acls(&request, &code.into()))
        }
        ApiKey::DeleteAcls => {
            per_item(body, version, code, |request, code| reject_delete_acls(&request, &code.into()))
        }
        ApiKey::UpdateFeatures => Some(
            UpdateFeaturesResponse {
                error_message: message(code),
                ..UpdateFeaturesResponse::from_error(code)
            }
            .into(),
        ),
        ApiKey::UnregisterBroker => Some(
            UnregisterBrokerResponse {
                error_message: message(code),
                ..UnregisterBrokerResponse::from_error(code)
            }
            .into(),
        ),
        ApiKey::UnregisterController => Some(
            UnregisterControllerResponse {
                error_message: message(code),
                ..UnregisterControllerResponse::from_error(code)
            }
            .into(),
        ),
        ApiKey::ListPartitionReassignments => Some(
            ListPartitionReassignmentsResponse {
                error_message: message(code),
                ..ListPartitionReassignmentsResponse::from_error(code)
            }
            .into(),
        ),
        ApiKey::InitializeShareGroupState => share_state!(
            initialize_share_group_state_request::InitializeShareGroupStateRequest,
            initialize_share_group_state_response::{InitializeShareGroupStateResponse, InitializeStateResult}
        ),
        ApiKey::ReadShareGroupState => share_state!(
            read_share_group_state_request::ReadShareGroupStateRequest,
            read_share_group_state_response::{ReadShareGroupStateResponse, ReadStateResult}
        ),
        ApiKey::WriteShareGroupState => share_state!(
            write_share_group_state_request::WriteShareGroupStateRequest,
            write_share_group_state_response::{WriteShareGroupStateResponse, WriteStateResult}
        ),
        ApiKey::DeleteShareGroupState => share_state!(
            delete_share_group_state_request::DeleteShareGroupStateRequest,
            delete_share_group_state_response::{DeleteShareGroupStateResponse, DeleteStateResult}
        ),
        ApiKey::ReadShareGroupStateSummary => share_state!(
            read_share_group_state_summary_request::ReadShareGroupStateSummaryRequest,
            read_share_group_state_summary_response::{ReadShareGroupStateSummaryResponse, ReadStateSummaryResult}
        ),
        _ => ResponseKind::from_error(api, version, code),
    }
}

/// Decodes the request, and passes it to `build`, which repeats `code` for each of its items. Returns `None`
/// if `body` is malformed.
fn per_item<R: Request<Response: Into<ResponseKind>>>(
    body: &[u8],
    version: i16,
    code: ErrorCode,
    build: impl FnOnce(R, ErrorCode) -> R::Response,
) -> Option<ResponseKind> {
    Some(build(R::decode(&mut Reader::new(body), version).ok()?, code).into())
}

fn message(code: ErrorCode) -> Option<String> {
    Some(code.message().to_string())
}

fn fetch(request: FetchRequest, code: ErrorCode) -> FetchResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|requested| PartitionData {
            partition_index: requested.partition,
            error_code: code.into(),
            high_watermark: -1,
            ..Default::default()
        });
        FetchableTopicResponse {
            topic: topic.topic,
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    FetchResponse { responses: topics.collect(), ..Default::default() }
}

fn write_txn_markers(request: WriteTxnMarkersRequest, code: ErrorCode) -> WriteTxnMarkersResponse {
    let partition =
        |partition_index| WritableTxnMarkerPartitionResult { partition_index, error_code: code.into() };
    let markers = request.markers.into_iter().map(|marker| {
        let topics = marker.topics.into_iter().map(|topic| WritableTxnMarkerTopicResult {
            name: topic.name,
            partitions: topic.partition_indexes.into_iter().map(partition).collect(),
        });
        WritableTxnMarkerResult { producer_id: marker.producer_id, topics: topics.collect() }
    });
    WriteTxnMarkersResponse { markers: markers.collect() }
}

fn alter_replica_log_dirs(
    request: AlterReplicaLogDirsRequest,
    code: ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let partition =
        |partition_index| AlterReplicaLogDirPartitionResult { partition_index, error_code: code.into() };
    let results =
        request.dirs.into_iter().flat_map(|dir| dir.topics).map(|topic| AlterReplicaLogDirTopicResult {
            topic_name: topic.name,
            partitions: topic.partitions.into_iter().map(partition).collect(),
        });
    AlterReplicaLogDirsResponse { results: results.collect(), ..Default::default() }
}

fn describe_user_scram_credentials(
    request: DescribeUserScramCredentialsRequest,
    code: ErrorCode,
) -> DescribeUserScramCredentialsResponse {
    let results = request.users.into_iter().flatten().map(|_| DescribeUserScramCredentialsResult {
        error_code: code.into(),
        error_message: message(code),
        ..Default::default()
    });
    DescribeUserScramCredentialsResponse {
        error_message: message(code),
        results: results.collect(),
        ..DescribeUserScramCredentialsResponse::from_error(code)
    }
}

fn find_coordinator(request: FindCoordinatorRequest, code: ErrorCode) -> FindCoordinatorResponse {
    let coordinator =
        |key| Coordinator { key, node_id: -1, port: -1, error_code: code.into(), ..Default::default() };
    let coordinators = request.coordinator_keys.into_iter().map(coordinator).collect();
    FindCoordinatorResponse { coordinators, ..Default::default() }
}

fn create_topics(request: CreateTopicsRequest, code: ErrorCode) -> CreateTopicsResponse {
    let topics = request.topics.into_iter().map(|topic| CreatableTopicResult {
        name: topic.name,
        error_code: code.into(),
        error_message: message(code),
        ..Default::default()
    });
    CreateTopicsResponse { topics: topics.collect(), ..Default::default() }
}

fn delete_topics(request: DeleteTopicsRequest, code: ErrorCode) -> DeleteTopicsResponse {
    let by_name = request.topic_names.into_iter().map(|name| (Some(name), Default::default()));
    let topics = request.topics.into_iter().map(|topic| (topic.name, topic.topic_id)).chain(by_name);
    let responses = topics.map(|(name, topic_id)| DeletableTopicResult {
        name,
        topic_id,
        error_code: code.into(),
        ..Default::default()
    });
    DeleteTopicsResponse { responses: responses.collect(), ..Default::default() }
}

fn create_partitions(request: CreatePartitionsRequest, code: ErrorCode) -> CreatePartitionsResponse {
    let results = request.topics.into_iter().map(|topic| CreatePartitionsTopicResult {
        name: topic.name,
        error_code: code.into(),
        error_message: message(code),
    });
    CreatePartitionsResponse { results: results.collect(), ..Default::default() }
}

fn alter_configs(request: AlterConfigsRequest, code: ErrorCode) -> AlterConfigsResponse {
    let responses = request.resources.into_iter().map(|resource| AlterConfigsResourceResponse {
        error_code: code.into(),
        error_message: message(code),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
    });
    AlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}

fn incremental_alter_configs(
    request: IncrementalAlterConfigsRequest,
    code: ErrorCode,
) -> IncrementalAlterConfigsResponse {
    let responses = request.resources.into_iter().map(|resource| IncrementalResourceResponse {
        error_code: code.into(),
        error_message: message(code),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
    });
    IncrementalAlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}

fn elect_leaders(request: ElectLeadersRequest, code: ErrorCode) -> ElectLeadersResponse {
    let partition = |partition_id| PartitionResult {
        partition_id,
        error_code: code.into(),
        error_message: message(code),
    };
    let topics = request.topic_partitions.unwrap_or_default();
    let results = topics.into_iter().map(|topic| ReplicaElectionResult {
        topic: topic.topic,
        partition_result: topic.partitions.into_iter().map(partition).collect(),
    });
    ElectLeadersResponse {
        replica_election_results: results.collect(),
        ..ElectLeadersResponse::from_error(code)
    }
}

fn alter_client_quotas(request: AlterClientQuotasRequest, code: ErrorCode) -> AlterClientQuotasResponse {
    let entries = request.entries.into_iter().map(|entry| EntryData {
        error_code: code.into(),
        error_message: message(code),
        entity: entry
            .entity
            .into_iter()
            .map(|entity| EntityData { entity_type: entity.entity_type, entity_name: entity.entity_name })
            .collect(),
    });
    AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
}

fn alter_user_scram_credentials(
    request: AlterUserScramCredentialsRequest,
    code: ErrorCode,
) -> AlterUserScramCredentialsResponse {
    let deleted = request.deletions.into_iter().map(|deletion| deletion.name);
    let users: BTreeSet<String> =
        deleted.chain(request.upsertions.into_iter().map(|upsertion| upsertion.name)).collect_set();
    let results = users.into_iter().map(|user| AlterUserScramCredentialsResult {
        user,
        error_code: code.into(),
        error_message: message(code),
    });
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

fn alter_partition_reassignments(
    request: AlterPartitionReassignmentsRequest,
    code: ErrorCode,
) -> AlterPartitionReassignmentsResponse {
    let partition = |partition_index| ReassignablePartitionResponse {
        partition_index,
        error_code: code.into(),
        error_message: message(code),
    };
    let responses = request.topics.into_iter().map(|topic| ReassignableTopicResponse {
        name: topic.name,
        partitions: topic.partitions.iter().map(|requested| partition(requested.partition_index)).collect(),
    });
    AlterPartitionReassignmentsResponse {
        error_message: message(code),
        responses: responses.collect(),
        ..AlterPartitionReassignmentsResponse::from_error(code)
    }
}
