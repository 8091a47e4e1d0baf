//! Validation of StreamsGroupHeartbeat and StreamsGroupTopologyDescriptionUpdate requests.

use ottla_metadata::api_error::ApiError;
use ottla_metadata::config::StreamsGroupConfig;

use super::super::interface::StreamsHeartbeat;
use super::super::modern::{HeartbeatIds, JOIN_EPOCH, LEAVE_STATIC_EPOCH};
use super::task_offsets;
use crate::messages::{
    ErrorCode, StreamsDescriptionUpdateRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    StreamsOwnedTasks,
};

/// Validates a request, independently of any group.
///
/// Source: Kafka `GroupCoordinatorService.throwIfStreamsGroupHeartbeatRequestIsInvalid` and
/// `throwIfStreamsGroupHeartbeatRequestIsUsingUnsupportedFeatures`.
pub(in super::super) fn check_request(
    request: &StreamsGroupHeartbeatRequest,
) -> Result<(), Box<StreamsHeartbeat>> {
    check_features(request).and_then(|()| check(request)).map_err(|error| Box::new(error_response(&error)))
}

/// Validates a description update, independently of any group.
///
/// Errors: UNSUPPORTED_VERSION if the broker stores no descriptions; INVALID_REQUEST for a blank id.
/// Source: Kafka `GroupCoordinatorService.throwIfStreamsGroupTopologyDescriptionUpdateInvalid`.
pub fn check_description_update(
    request: &StreamsDescriptionUpdateRequest,
    config: &StreamsGroupConfig,
) -> Result<(), ApiError> {
    if !config.stores_topology_descriptions {
        let message = "The broker has no streams group topology description plugin configured.";
        return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
    }

    let member_id = Some(request.member_id.as_str());
    HeartbeatIds { member_id, group_id: &request.group_id, instance_id: None, rack_id: None }.check()
}

/// Builds an error response with the message of `error`.
pub(super) fn error_response(error: &ApiError) -> StreamsHeartbeat {
    let response = StreamsGroupHeartbeatResponse {
        error_code: error.code.into(),
        error_message: error.message.clone(),
        ..StreamsGroupHeartbeatResponse::default()
    };
    StreamsHeartbeat { response, missing_topics: Vec::new() }
}

fn reject_if(condition: bool, message: &str) -> Result<(), ApiError> {
    if condition { Err(ApiError::invalid_request(message)) } else { Ok(()) }
}

fn check_features(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    let mut subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    reject_if(
        subtopologies.any(|subtopology| !subtopology.source_topic_regex.is_empty()),
        "Regular expressions for source topics are not supported yet.",
    )
}

fn has_any(tasks: Option<&[StreamsOwnedTasks]>) -> bool {
    tasks.is_some_and(|tasks| !tasks.is_empty())
}

fn check(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    let ids = HeartbeatIds {
        member_id: Some(&request.member_id),
        group_id: &request.group_id,
        instance_id: request.instance_id.as_deref(),
        rack_id: request.rack_id.as_deref(),
    };
    ids.check()?;

    let active = &request.active_tasks;
    let standby = &request.standby_tasks;
    let warmup = &request.warmup_tasks;
    match request.member_epoch {
        JOIN_EPOCH => {
            let no_timeout = request.rebalance_timeout_ms == -1;
            reject_if(no_timeout, "RebalanceTimeoutMs must be provided in first request.")?;
            reject_if(has_any(active.as_deref()), "ActiveTasks must be empty when (re-)joining.")?;
            reject_if(has_any(standby.as_deref()), "StandbyTasks must be empty when (re-)joining.")?;
            reject_if(has_any(warmup.as_deref()), "WarmupTasks must be empty when (re-)joining.")?;
            reject_if(request.topology.is_none(), "Topology must be non-null when (re-)joining.")?;
            check_topology_epoch(request)?;
            check_changelogs(request)?;
        }
        LEAVE_STATIC_EPOCH => reject_if(request.instance_id.is_none(), "InstanceId can't be null.")?,
        epoch if epoch < LEAVE_STATIC_EPOCH => {
            return Err(ApiError::invalid_request(format!(
                "MemberEpoch is {epoch}, but must be greater than or equal to -2."
            )));
        }
        _ => {}
    }

    // A heartbeat reports the tasks of all three kinds, or omits them all.
    let is_present = [active.is_some(), standby.is_some(), warmup.is_some()];
    let is_partial = is_present.contains(&true) && is_present.contains(&false);
    reject_if(is_partial, "If one task-type is non-null, all must be non-null.")?;

    task_offsets::check(request)?;
    let is_late = request.member_epoch != JOIN_EPOCH && request.topology.is_some();
    reject_if(is_late, "Topology can only be provided when (re-)joining.")
}

fn check_topology_epoch(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    match &request.topology {
        Some(topology) if topology.epoch < 0 => Err(ApiError::new(
            ErrorCode::STREAMS_INVALID_TOPOLOGY,
            format!("The topology epoch is {}, but must not be negative.", topology.epoch),
        )),
        _ => Ok(()),
    }
}

/// Rejects a changelog topic with a partition count, because it gets one partition per task.
fn check_changelogs(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    let subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let sized = subtopologies
        .flat_map(|subtopology| &subtopology.state_changelog_topics)
        .find(|topic| topic.partitions != 0);
    match sized {
        None => Ok(()),
        Some(topic) => Err(ApiError::new(
            ErrorCode::STREAMS_INVALID_TOPOLOGY,
            format!(
                "Changelog topic {} must have an undefined partition count, but it is set to {}.",
                topic.name, topic.partitions
            ),
        )),
    }
}
