//! Validation of requests that does not depend on a group, and dispatch to the handlers.

use ottla_metadata::config::mirrors::SynchronizerId;

use super::classic::ClassicGroup;
use super::consumer::{ConsumerGroup, check_request};
use super::coordinator::{Done, GroupCoordinator, Phase};
use super::error::join_error;
use super::groups::{GroupKind, Groups};
use super::interface::{GroupRequest, GroupResponse, RequestContext};
use super::share::{ShareGroup, check_share_request};
use super::streams::{self, StreamsGroup};
use crate::host::RequestToken;
use crate::journal::BatchKind;
use crate::messages::{ErrorCode, HeartbeatResponse, JoinGroupRequest, ListGroupsResponse};

/// First version of SyncGroup that must include the protocol type and name. Source: KIP-559.
const SYNC_PROTOCOL_FROM: i16 = 5;

impl GroupCoordinator {
    /// Returns the estimated bytes that the response to `request` copies from the coordinator's state; 0 for
    /// requests whose response concerns a single member.
    #[must_use]
    pub fn response_size(&self, request: &GroupRequest) -> usize {
        fn sum<G: GroupKind>(ids: &[String], groups: &Groups, size: fn(&G) -> usize) -> usize {
            ids.iter().filter_map(|id| groups.get(id)).map(size).sum()
        }

        match request {
            GroupRequest::DescribeGroups { groups } => sum(groups, &self.groups, ClassicGroup::memory_size),
            GroupRequest::ConsumerGroupDescribe { groups } => {
                sum(groups, &self.groups, |group: &ConsumerGroup| group.memory.amount())
            }
            GroupRequest::StreamsGroupDescribe { groups, .. } => {
                sum(groups, &self.groups, StreamsGroup::memory_size)
            }
            GroupRequest::ShareGroupDescribe { groups } => {
                sum(groups, &self.groups, |group: &ShareGroup| group.memory.amount())
            }
            GroupRequest::SharePartitions { group } => {
                sum(std::slice::from_ref(group), &self.groups, |group: &ShareGroup| group.memory.amount())
            }
            GroupRequest::OffsetFetch(request) => self.fetch_size(request),
            GroupRequest::ListGroups(_) => self.list_size(),
            _ => 0,
        }
    }

    /// Handles a request. The response is sent at once or deferred.
    pub(super) fn request(&mut self, token: RequestToken, context: &RequestContext, request: GroupRequest) {
        if let Some(response) = self.reject(context, &request) {
            return self.shared.respond(token, response);
        }

        // The offsets of a topic move when it enters or leaves the trash. Requests for offsets must see the
        // result.
        if matches!(
            request,
            GroupRequest::OffsetCommit(_)
                | GroupRequest::TxnOffsetCommit(_)
                | GroupRequest::OffsetFetch(_)
                | GroupRequest::OffsetDelete(_)
        ) {
            self.settle_trash_moves();
        }

        match request {
            GroupRequest::JoinGroup(request) => self.join_group(token, context, request),
            GroupRequest::SyncGroup(request) => self.sync_group(token, context, &request),
            GroupRequest::ConsumerGroupHeartbeat(request) => {
                self.consumer_group_heartbeat(token, context, &request);
            }
            GroupRequest::ConsumerGroupDescribe { groups } => {
                let described = groups.iter().map(|id| self.describe_consumer_group(id)).collect();
                let response = GroupResponse::ConsumerGroupDescribe(described);
                self.respond_after_all(token, context, response);
            }
            GroupRequest::StreamsGroupHeartbeat(request) => {
                self.streams_group_heartbeat(token, context, &request);
            }
            GroupRequest::StreamsGroupDescribe { groups, include_description } => {
                let described =
                    groups.iter().map(|id| self.describe_streams_group(id, include_description)).collect();
                self.respond_after_all(token, context, GroupResponse::StreamsGroupDescribe(described));
            }
            GroupRequest::StreamsGroupTopologyDescriptionUpdate(request) => {
                self.update_topology_description(token, context, *request);
            }
            GroupRequest::ShareGroupHeartbeat(request) => {
                self.share_group_heartbeat(token, context, &request);
            }
            GroupRequest::ShareGroupDescribe { groups } => {
                let described = groups.iter().map(|id| self.describe_share_group(id)).collect();
                self.respond_after_all(token, context, GroupResponse::ShareGroupDescribe(described));
            }
            GroupRequest::SharePartitions { group } => {
                let partitions = GroupResponse::SharePartitions(Ok(self.share_partitions(&group)));
                self.respond_after_all(token, context, partitions);
            }
            GroupRequest::AlterShareGroupOffsets(request) => {
                self.alter_share_offsets(token, context, &request)
            }
            GroupRequest::DeleteShareGroupOffsets(request) => {
                self.delete_share_offsets(token, context, &request);
            }
            GroupRequest::Heartbeat(request) if self.groups.contains::<ConsumerGroup>(&request.group_id) => {
                self.heartbeat_consumer_group(token, context.api_version, &request);
            }
            GroupRequest::Heartbeat(request) => {
                let error_code = self.heartbeat(&request).into();
                let response = HeartbeatResponse { error_code, ..HeartbeatResponse::default() };
                self.shared.respond(token, GroupResponse::Heartbeat(response));
            }
            GroupRequest::LeaveGroup(request) => self.leave_group(token, context, request),
            GroupRequest::OffsetCommit(request) => self.commit_offsets(token, context, &request),
            GroupRequest::TxnOffsetCommit(request) => self.commit_txn_offsets(token, context, &request),
            GroupRequest::OffsetFetch(request) => self.fetch_offsets(token, context, request),
            GroupRequest::DescribeGroups { groups } => {
                let version = context.api_version;
                let described = groups.iter().map(|id| self.describe_group(id, version)).collect();
                self.shared.respond(token, GroupResponse::DescribeGroups(described));
            }
            GroupRequest::ListGroups(request) => {
                let groups = self.list_groups(&request);
                let response = ListGroupsResponse { groups, ..ListGroupsResponse::default() };
                self.shared.respond(token, GroupResponse::ListGroups(response));
            }
            GroupRequest::DeleteGroups { groups } => self.delete_groups(token, context, &groups),
            GroupRequest::OffsetDelete(request) => self.delete_offsets(token, context, &request),
            GroupRequest::WriteTxnMarker(marker) => {
                let response = GroupResponse::WriteTxnMarker(ErrorCode::NONE);
                let done = Done::respond(token, context.api_version, response);
                self.write(BatchKind::Marker(marker), Vec::new(), done);
            }
        }
    }

    /// Returns the early response for a request that is invalid, or that arrives while the coordinator is not
    /// active. Source: Kafka `GroupCoordinatorService`.
    fn reject(&self, context: &RequestContext, request: &GroupRequest) -> Option<GroupResponse> {
        let version = context.api_version;

        // Check the request itself first, so that an invalid one gets the same error in every phase.
        if let GroupRequest::SyncGroup(sync) = request {
            let names_protocol = sync.protocol_type.is_some() && sync.protocol_name.is_some();
            if version >= SYNC_PROTOCOL_FROM && !names_protocol {
                return Some(request.error_response(ErrorCode::INCONSISTENT_GROUP_PROTOCOL, version));
            }
        }

        // A synchronizer must see the resets that were accepted in earlier epochs.
        if let GroupRequest::SharePartitions { group } = request
            && SynchronizerId::parse(&context.client_id).is_some()
            && self.is_share_state_changing(group)
        {
            return Some(request.error_response(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, version));
        }

        if let GroupRequest::JoinGroup(join) = request
            && let Some(error) = self.reject_join(join)
        {
            return Some(GroupResponse::JoinGroup(join_error(&join.member_id, error, version)));
        }

        if let GroupRequest::ConsumerGroupHeartbeat(heartbeat) = request
            && let Err(response) =
                check_request(heartbeat, version, &self.shared.config.consumer_groups.assignors)
        {
            return Some(GroupResponse::ConsumerGroupHeartbeat(response));
        }

        if let GroupRequest::StreamsGroupHeartbeat(heartbeat) = request
            && let Err(response) = streams::check_request(heartbeat)
        {
            return Some(GroupResponse::StreamsGroupHeartbeat(response));
        }

        if let GroupRequest::StreamsGroupTopologyDescriptionUpdate(update) = request
            && let Err(error) = streams::check_description_update(update, &self.shared.config.streams_groups)
        {
            return Some(streams::update_response(Err(error)));
        }

        if let GroupRequest::ShareGroupHeartbeat(heartbeat) = request
            && let Err(response) = check_share_request(heartbeat)
        {
            return Some(GroupResponse::ShareGroupHeartbeat(response));
        }

        let lacks_group_id = match request {
            GroupRequest::AlterShareGroupOffsets(request) => request.group_id.is_empty(),
            GroupRequest::DeleteShareGroupOffsets(request) => request.group_id.is_empty(),
            GroupRequest::SyncGroup(request) => request.group_id.is_empty(),
            GroupRequest::Heartbeat(request) => request.group_id.is_empty(),
            GroupRequest::LeaveGroup(request) => request.group_id.is_empty(),
            GroupRequest::TxnOffsetCommit(request) => request.group_id.is_empty(),
            GroupRequest::OffsetDelete(request) => request.group_id.is_empty(),
            // The empty group id is valid here: old clients use it for a simple group.
            _ => false,
        };
        if lacks_group_id {
            return Some(request.error_response(ErrorCode::INVALID_GROUP_ID, version));
        }

        match self.phase {
            Phase::Active => None,
            // Heartbeats succeed during loading, so that live members keep their sessions.
            Phase::Loading if matches!(request, GroupRequest::Heartbeat(_)) => {
                Some(request.error_response(ErrorCode::NONE, version))
            }
            Phase::Loading => Some(request.error_response(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, version)),
            Phase::Unloaded => Some(request.error_response(ErrorCode::NOT_COORDINATOR, version)),
        }
    }

    fn reject_join(&self, request: &JoinGroupRequest) -> Option<ErrorCode> {
        let config = &self.shared.config.groups;
        let session_timeouts = config.session_timeout_ms_min..=config.session_timeout_ms_max;

        if request.group_id.is_empty() {
            Some(ErrorCode::INVALID_GROUP_ID)
        } else if !session_timeouts.contains(&request.session_timeout_ms) {
            Some(ErrorCode::INVALID_SESSION_TIMEOUT)
        } else {
            None
        }
    }
}
