//! Error mapping and error responses of the group APIs.

use ottla_metadata::api_error::ApiError;

use super::interface::{GroupRequest, GroupResponse, StreamsHeartbeat};
use super::streams;
use crate::messages::{
    AlterShareGroupOffsetsResponse, ConsumerDescribedGroup, ConsumerGroupHeartbeatResponse,
    DeletableGroupResult, DeleteShareGroupOffsetsResponse, DescribedGroup, ErrorCode, HeartbeatResponse,
    JoinGroupResponse, LeaveGroupResponse, ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic, OffsetDeleteResponse, OffsetFetchRequestGroup,
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics, ShareDescribedGroup,
    ShareGroupHeartbeatResponse, StreamsDescribedGroup, StreamsGroupHeartbeatResponse, SyncGroupResponse,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};

/// Maps the error of a failed write or read of the log to the error that the client receives.
/// Source: Kafka `CoordinatorOperationExceptionHelper`,
/// `GroupMetadataManager.appendGroupMetadataErrorToResponseError`.
pub(crate) fn from_append(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::NETWORK_EXCEPTION => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::NOT_ENOUGH_REPLICAS
        | ErrorCode::REQUEST_TIMED_OUT => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::KAFKA_STORAGE_ERROR => ErrorCode::NOT_COORDINATOR,
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE | ErrorCode::INVALID_FETCH_SIZE => {
            ErrorCode::UNKNOWN_SERVER_ERROR
        }
        other => other,
    }
}

/// Like [`from_append`], for the records of an offset commit. They are one batch, whose size is up to the
/// client, so the error names that cause. Source: KAFKA-21583.
pub(super) fn from_commit_append(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => {
            ErrorCode::INVALID_COMMIT_OFFSET_SIZE
        }
        other => from_append(other),
    }
}

/// Returns a GROUP_ID_NOT_FOUND error with `message`.
pub(super) fn not_found(message: String) -> ApiError {
    ApiError::new(ErrorCode::GROUP_ID_NOT_FOUND, message)
}

/// Returns the error for a request with a member id that is not in the group.
pub(super) fn unknown_member(group_id: &str, member_id: &str) -> ApiError {
    let message = format!("Member {member_id} is not a member of group {group_id}.");
    ApiError::new(ErrorCode::UNKNOWN_MEMBER_ID, message)
}

impl GroupRequest {
    /// Returns the response for a request whose records the log rejects with `error`.
    #[must_use]
    pub fn append_error_response(&self, error: ErrorCode, api_version: i16) -> GroupResponse {
        self.error_response(from_append(error), api_version)
    }

    /// Returns a response of version `api_version` that contains only `error`.
    ///
    /// The host uses it for authorization errors, and for NOT_COORDINATOR and COORDINATOR_NOT_AVAILABLE when
    /// it has no coordinator for the request.
    #[must_use]
    pub fn error_response(&self, error: ErrorCode, api_version: i16) -> GroupResponse {
        match self {
            Self::JoinGroup(_) => GroupResponse::JoinGroup(join_error("", error, api_version)),
            Self::SyncGroup(_) => GroupResponse::SyncGroup(sync_error(error)),
            Self::Heartbeat(_) => GroupResponse::Heartbeat(HeartbeatResponse {
                error_code: error.into(),
                ..HeartbeatResponse::default()
            }),
            Self::ConsumerGroupHeartbeat(_) => {
                GroupResponse::ConsumerGroupHeartbeat(consumer_heartbeat_error(error))
            }
            Self::ConsumerGroupDescribe { groups } => GroupResponse::ConsumerGroupDescribe(
                groups.iter().map(|group_id| consumer_describe_error(group_id, error)).collect(),
            ),
            Self::StreamsGroupHeartbeat(_) => streams_heartbeat_error(error),
            Self::StreamsGroupDescribe { groups, .. } => GroupResponse::StreamsGroupDescribe(
                groups.iter().map(|group_id| streams_describe_error(group_id, error)).collect(),
            ),
            Self::StreamsGroupTopologyDescriptionUpdate(_) => streams::update_response(Err(error.into())),
            Self::ShareGroupHeartbeat(_) => GroupResponse::ShareGroupHeartbeat(share_heartbeat_error(error)),
            Self::ShareGroupDescribe { groups } => GroupResponse::ShareGroupDescribe(
                groups.iter().map(|group_id| share_describe_error(group_id, error)).collect(),
            ),
            Self::SharePartitions { .. } => GroupResponse::SharePartitions(Err(error)),
            Self::AlterShareGroupOffsets(_) => {
                GroupResponse::AlterShareGroupOffsets(alter_share_offsets_error(error))
            }
            Self::DeleteShareGroupOffsets(_) => {
                GroupResponse::DeleteShareGroupOffsets(delete_share_offsets_error(error))
            }
            Self::LeaveGroup(_) => GroupResponse::LeaveGroup(LeaveGroupResponse {
                error_code: error.into(),
                ..LeaveGroupResponse::default()
            }),
            Self::OffsetCommit(request) => GroupResponse::OffsetCommit(offset_commit_error(request, error)),
            Self::TxnOffsetCommit(request) => {
                GroupResponse::TxnOffsetCommit(txn_offset_commit_error(request, error, api_version))
            }
            Self::OffsetFetch(request) => {
                GroupResponse::OffsetFetch(offset_fetch_error(&request.group, error, api_version))
            }
            Self::DescribeGroups { groups } => GroupResponse::DescribeGroups(
                groups
                    .iter()
                    .map(|group_id| DescribedGroup {
                        group_id: group_id.clone(),
                        error_code: error.into(),
                        ..DescribedGroup::default()
                    })
                    .collect(),
            ),
            Self::ListGroups(_) => GroupResponse::ListGroups(ListGroupsResponse {
                error_code: error.into(),
                ..ListGroupsResponse::default()
            }),
            Self::DeleteGroups { groups } => {
                GroupResponse::DeleteGroups(groups.iter().map(|id| delete_result(id, error)).collect())
            }
            Self::OffsetDelete(_) => GroupResponse::OffsetDelete(OffsetDeleteResponse {
                error_code: error.into(),
                ..OffsetDeleteResponse::default()
            }),
            Self::WriteTxnMarker(_) => GroupResponse::WriteTxnMarker(txn_marker_error(error)),
        }
    }
}

impl GroupResponse {
    /// Converts this response into an error response, after the records of its request failed to be written.
    ///
    /// The request is no longer available. A response with one result for each partition or group keeps its
    /// entries, because the client looks for the error there.
    pub(super) fn failed(self, error: ErrorCode, api_version: i16) -> Self {
        match self {
            Self::OffsetCommit(mut response) => {
                for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    partition.error_code = error.into();
                }
                Self::OffsetCommit(response)
            }
            Self::TxnOffsetCommit(mut response) => {
                let error = txn_error_before_v2(error, api_version);
                for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    partition.error_code = error.into();
                }
                Self::TxnOffsetCommit(response)
            }
            Self::LeaveGroup(_) => Self::LeaveGroup(LeaveGroupResponse {
                error_code: error.into(),
                ..LeaveGroupResponse::default()
            }),
            Self::DeleteGroups(mut results) => {
                for result in &mut results {
                    result.error_code = error.into();
                }
                Self::DeleteGroups(results)
            }
            Self::OffsetDelete(_) => Self::OffsetDelete(OffsetDeleteResponse {
                error_code: error.into(),
                ..OffsetDeleteResponse::default()
            }),
            Self::WriteTxnMarker(_) => Self::WriteTxnMarker(txn_marker_error(error)),
            Self::ConsumerGroupHeartbeat(_) => Self::ConsumerGroupHeartbeat(consumer_heartbeat_error(error)),
            Self::ConsumerGroupDescribe(groups) => Self::ConsumerGroupDescribe(
                groups.iter().map(|group| consumer_describe_error(&group.group_id, error)).collect(),
            ),
            Self::StreamsGroupHeartbeat(_) => streams_heartbeat_error(error),
            Self::StreamsGroupDescribe(groups) => Self::StreamsGroupDescribe(
                groups.iter().map(|group| streams_describe_error(&group.group_id, error)).collect(),
            ),
            Self::StreamsGroupTopologyDescriptionUpdate(_) => streams::update_response(Err(error.into())),
            Self::ShareGroupHeartbeat(_) => Self::ShareGroupHeartbeat(share_heartbeat_error(error)),
            Self::ShareGroupDescribe(groups) => Self::ShareGroupDescribe(
                groups.iter().map(|group| share_describe_error(&group.group_id, error)).collect(),
            ),
            Self::SharePartitions(_) => Self::SharePartitions(Err(error)),
            Self::AlterShareGroupOffsets(_) => Self::AlterShareGroupOffsets(alter_share_offsets_error(error)),
            Self::DeleteShareGroupOffsets(_) => {
                Self::DeleteShareGroupOffsets(delete_share_offsets_error(error))
            }
            // These responses are deferred for classic members of a consumer group.
            Self::JoinGroup(_) => Self::JoinGroup(join_error("", error, api_version)),
            Self::SyncGroup(_) => Self::SyncGroup(sync_error(error)),
            Self::Heartbeat(_) => Self::Heartbeat(HeartbeatResponse {
                error_code: error.into(),
                ..HeartbeatResponse::default()
            }),
            Self::OffsetFetch(_) | Self::DescribeGroups(_) | Self::ListGroups(_) => {
                unreachable!("these responses are never deferred")
            }
        }
    }
}

/// Builds a ConsumerGroupHeartbeat error response.
fn consumer_heartbeat_error(error: ErrorCode) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse { error_code: error.into(), ..ConsumerGroupHeartbeatResponse::default() }
}

/// Builds the ConsumerGroupDescribe error result of one group.
fn consumer_describe_error(group_id: &str, error: ErrorCode) -> ConsumerDescribedGroup {
    ConsumerDescribedGroup {
        group_id: group_id.to_owned(),
        error_code: error.into(),
        ..ConsumerDescribedGroup::default()
    }
}

/// Builds a StreamsGroupHeartbeat error response.
fn streams_heartbeat_error(error: ErrorCode) -> GroupResponse {
    let response = StreamsGroupHeartbeatResponse {
        error_code: error.into(),
        ..StreamsGroupHeartbeatResponse::default()
    };
    GroupResponse::StreamsGroupHeartbeat(Box::new(StreamsHeartbeat { response, missing_topics: Vec::new() }))
}

/// Builds the StreamsGroupDescribe error result of one group.
fn streams_describe_error(group_id: &str, error: ErrorCode) -> StreamsDescribedGroup {
    StreamsDescribedGroup {
        group_id: group_id.to_owned(),
        error_code: error.into(),
        ..StreamsDescribedGroup::default()
    }
}

/// Builds a ShareGroupHeartbeat error response.
fn share_heartbeat_error(error: ErrorCode) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse { error_code: error.into(), ..ShareGroupHeartbeatResponse::default() }
}

/// Builds the ShareGroupDescribe error result of one group.
fn share_describe_error(group_id: &str, error: ErrorCode) -> ShareDescribedGroup {
    ShareDescribedGroup {
        group_id: group_id.to_owned(),
        error_code: error.into(),
        ..ShareDescribedGroup::default()
    }
}

/// Builds an AlterShareGroupOffsets error response.
fn alter_share_offsets_error(error: ErrorCode) -> AlterShareGroupOffsetsResponse {
    AlterShareGroupOffsetsResponse {
        error_code: error.into(),
        error_message: Some(error.message().to_owned()),
        ..AlterShareGroupOffsetsResponse::default()
    }
}

/// Builds a DeleteShareGroupOffsets error response.
fn delete_share_offsets_error(error: ErrorCode) -> DeleteShareGroupOffsetsResponse {
    DeleteShareGroupOffsetsResponse {
        error_code: error.into(),
        error_message: Some(error.message().to_owned()),
        ..DeleteShareGroupOffsetsResponse::default()
    }
}

/// Builds a JoinGroup error response.
pub(super) fn join_error(member_id: &str, error: ErrorCode, api_version: i16) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: error.into(),
        member_id: member_id.to_owned(),
        protocol_name: join_protocol_name(None, api_version),
        ..JoinGroupResponse::default()
    }
}

/// Returns the protocol name for a JoinGroup response. The field is nullable only from version 7.
/// Source: Kafka `JoinGroupResponse`.
pub(super) fn join_protocol_name(name: Option<&str>, api_version: i16) -> Option<String> {
    match name {
        Some(name) if !name.is_empty() => Some(name.to_owned()),
        _ => (api_version < 7).then(String::new),
    }
}

/// Builds a SyncGroup error response.
pub(super) fn sync_error(error: ErrorCode) -> SyncGroupResponse {
    // COORDINATOR_LOAD_IN_PROGRESS in this response is fatal for Java's consumer and for a Connect worker
    // (KAFKA-21468). A new coordinator does not know of the rebalance, so the member must join again anyway.
    let error = match error {
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => ErrorCode::REBALANCE_IN_PROGRESS,
        other => other,
    };

    SyncGroupResponse {
        error_code: error.into(),
        protocol_type: None,
        protocol_name: None,
        ..SyncGroupResponse::default()
    }
}

/// Builds an OffsetCommit response with `error` for every partition.
pub(super) fn offset_commit_error(request: &OffsetCommitRequest, error: ErrorCode) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: error.into(),
            })
            .collect(),
    });
    OffsetCommitResponse { topics: topics.collect(), ..OffsetCommitResponse::default() }
}

/// Builds a TxnOffsetCommit response with `error` for every partition.
pub(super) fn txn_offset_commit_error(
    request: &TxnOffsetCommitRequest,
    error: ErrorCode,
    api_version: i16,
) -> TxnOffsetCommitResponse {
    let error = txn_error_before_v2(error, api_version);
    let topics = request.topics.iter().map(|topic| TxnOffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: error.into(),
            })
            .collect(),
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..TxnOffsetCommitResponse::default() }
}

/// Replaces COORDINATOR_LOAD_IN_PROGRESS before version 2 of TxnOffsetCommit, because those producers may
/// crash on it (KAFKA-7296).
fn txn_error_before_v2(error: ErrorCode, api_version: i16) -> ErrorCode {
    match error {
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS if api_version < 2 => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        other => other,
    }
}

/// Builds an OffsetFetch result with `error` for the group or, before version 2, for every partition.
/// Source: Kafka `OffsetFetchResponse.groupError`.
pub(super) fn offset_fetch_error(
    group: &OffsetFetchRequestGroup,
    error: ErrorCode,
    api_version: i16,
) -> OffsetFetchResponseGroup {
    if api_version >= 2 {
        return OffsetFetchResponseGroup {
            group_id: group.group_id.clone(),
            error_code: error.into(),
            ..OffsetFetchResponseGroup::default()
        };
    }

    let topics = group.topics.iter().flatten().map(|topic| OffsetFetchResponseTopics {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic
            .partition_indexes
            .iter()
            .map(|&partition_index| OffsetFetchResponsePartitions {
                partition_index,
                error_code: error.into(),
                ..no_offset(partition_index)
            })
            .collect(),
    });
    OffsetFetchResponseGroup {
        group_id: group.group_id.clone(),
        topics: topics.collect(),
        ..OffsetFetchResponseGroup::default()
    }
}

/// Builds the OffsetFetch result of a partition without a committed offset.
pub(super) fn no_offset(partition_index: i32) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code: ErrorCode::NONE.into(),
    }
}

/// Builds the DeleteGroups result of one group.
pub(super) fn delete_result(group_id: &str, error: ErrorCode) -> DeletableGroupResult {
    DeletableGroupResult {
        group_id: group_id.to_owned(),
        error_code: error.into(),
        ..DeletableGroupResult::default()
    }
}

/// Maps coordinator errors, which the sender of WriteTxnMarkers does not expect, to NOT_LEADER_OR_FOLLOWER.
/// Source: Kafka `KafkaApis.handleWriteTxnMarkersRequest`.
fn txn_marker_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::NOT_COORDINATOR => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        other => other,
    }
}
