//! Error responses for a whole request: every item gets the same error code.
//!
//! Source: Kafka `getErrorResponse` of each request class.

use std::collections::BTreeSet;

use ottla_metadata::controller::{reject_create_acls, reject_delete_acls};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Request;
use ottla_protocol::messages::add_raft_voter_response::AddRaftVoterResponse;
use ottla_protocol::messages::allocate_producer_ids_response::AllocateProducerIdsResponse;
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
use ottla_protocol::messages::alter_partition_response::AlterPartitionResponse;
use ottla_protocol::messages::alter_user_scram_credentials_request::AlterUserScramCredentialsRequest;
use ottla_protocol::messages::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use ottla_protocol::messages::assign_replicas_to_dirs_response::AssignReplicasToDirsResponse;
use ottla_protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use ottla_protocol::messages::broker_registration_response::BrokerRegistrationResponse;
use ottla_protocol::messages::controller_registration_response::ControllerRegistrationResponse;
use ottla_protocol::messages::create_partitions_request::CreatePartitionsRequest;
use ottla_protocol::messages::create_partitions_response::{
    CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
use ottla_protocol::messages::create_topics_response::{CreatableTopicResult, CreateTopicsResponse};
use ottla_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use ottla_protocol::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};
use ottla_protocol::messages::describe_quorum_response::DescribeQuorumResponse;
use ottla_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use ottla_protocol::messages::elect_leaders_response::{
    ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use ottla_protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs_response::{
    AlterConfigsResourceResponse as IncrementalResourceResponse, IncrementalAlterConfigsResponse,
};
use ottla_protocol::messages::remove_raft_voter_response::RemoveRaftVoterResponse;
use ottla_protocol::messages::unregister_broker_response::UnregisterBrokerResponse;
use ottla_protocol::messages::update_features_response::UpdateFeaturesResponse;
use ottla_protocol::wire::Reader;

use super::response_frame;
use crate::message::NodeRequest;

/// Returns the response frame that fails the whole request with `code`. `None` closes the connection.
pub(super) fn frame(request: &NodeRequest, code: ErrorCode) -> Option<Vec<u8>> {
    match request.context.api_key {
        ApiKey::CreateTopics => error_frame(request, code, create_topics),
        ApiKey::DeleteTopics => error_frame(request, code, delete_topics),
        ApiKey::CreatePartitions => error_frame(request, code, create_partitions),
        ApiKey::AlterConfigs => error_frame(request, code, alter_configs),
        ApiKey::IncrementalAlterConfigs => error_frame(request, code, incremental_alter_configs),
        ApiKey::ElectLeaders => error_frame(request, code, elect_leaders),
        ApiKey::AlterClientQuotas => error_frame(request, code, alter_client_quotas),
        ApiKey::AlterUserScramCredentials => error_frame(request, code, alter_user_scram_credentials),
        ApiKey::CreateAcls => {
            error_frame(request, code, |body, code| reject_create_acls(&body, &code.into()))
        }
        ApiKey::DeleteAcls => {
            error_frame(request, code, |body, code| reject_delete_acls(&body, &code.into()))
        }
        ApiKey::UpdateFeatures => {
            let (error_code, error_message) = (code.into(), message(code));
            let response = UpdateFeaturesResponse { error_code, error_message, ..Default::default() };
            response_frame(request, &response)
        }
        ApiKey::UnregisterBroker => {
            let (error_code, error_message) = (code.into(), message(code));
            let response = UnregisterBrokerResponse { error_code, error_message, ..Default::default() };
            response_frame(request, &response)
        }
        ApiKey::AlterPartitionReassignments => error_frame(request, code, alter_partition_reassignments),
        key => cluster_frame(request, key, code),
    }
}

/// Builds the error response of an inter-node API, which has one top-level error code.
fn cluster_frame(request: &NodeRequest, key: ApiKey, code: ErrorCode) -> Option<Vec<u8>> {
    macro_rules! whole {
        ($response:ident) => {{
            let response = $response { error_code: code.into(), ..Default::default() };
            response_frame(request, &response)
        }};
    }
    match key {
        ApiKey::BrokerRegistration => whole!(BrokerRegistrationResponse),
        ApiKey::BrokerHeartbeat => whole!(BrokerHeartbeatResponse),
        ApiKey::ControllerRegistration => whole!(ControllerRegistrationResponse),
        ApiKey::AlterPartition => whole!(AlterPartitionResponse),
        ApiKey::AssignReplicasToDirs => whole!(AssignReplicasToDirsResponse),
        ApiKey::AllocateProducerIds => whole!(AllocateProducerIdsResponse),
        ApiKey::DescribeQuorum => whole!(DescribeQuorumResponse),
        ApiKey::AddRaftVoter => whole!(AddRaftVoterResponse),
        ApiKey::RemoveRaftVoter => whole!(RemoveRaftVoterResponse),
        _ => None,
    }
}

fn error_frame<R: Request>(
    request: &NodeRequest,
    code: ErrorCode,
    build: impl FnOnce(R, ErrorCode) -> R::Response,
) -> Option<Vec<u8>> {
    let body = R::decode(&mut Reader::new(&request.body), request.context.api_version).ok()?;
    response_frame(request, &build(body, code))
}

fn message(code: ErrorCode) -> Option<String> {
    Some(code.message().to_string())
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
        error_code: code.into(),
        replica_election_results: results.collect(),
        ..Default::default()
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
        deleted.chain(request.upsertions.into_iter().map(|upsertion| upsertion.name)).collect();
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
    AlterPartitionReassignmentsResponse { responses: responses.collect(), ..Default::default() }
}
