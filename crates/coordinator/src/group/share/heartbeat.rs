//! ShareGroupHeartbeat: members join, stay in or leave a share group.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use super::super::coordinator::{GroupCoordinator, Reply, Shared};
use super::super::interface::{GroupResponse, RequestContext};
use super::super::modern::{
    self, GroupUpdate, HeartbeatIds, JOIN_EPOCH, KnownEpochs, LEAVE_EPOCH, MemberTimer, updated_setting,
};
use super::super::rebalances::RebalanceCause;
use super::super::topics::TopicsView;
use super::change::{Change, CurrentAssignment, MemberMetadata};
use super::jobs::{JobCompletion, PendingJob};
use super::{Decision, ShareGroup, no_group};
use crate::host::RequestToken;
use crate::memory::Growth;
use crate::messages::{
    ErrorCode, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, ShareHeartbeatAssignment,
    ShareHeartbeatTopicPartitions,
};

/// Maximum length of a member id in UTF-16 code units: that of a Java UUID. Source: Kafka
/// `KafkaApis.isMemberIdValid`.
const MEMBER_ID_LENGTH_MAX: usize = 36;
/// Maximum sum of the sizes of all subscriptions of a group, in topic names. Every heartbeat visits all of
/// them.
const SUBSCRIBED_NAMES_MAX: usize = 250_000;

/// Builds an error response with the message of `error`.
fn error_response(error: &ApiError) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse {
        error_code: error.code.into(),
        error_message: error.message.clone(),
        ..ShareGroupHeartbeatResponse::default()
    }
}

/// Validates a request, independently of any group.
/// Source: Kafka `GroupCoordinatorService.throwIfShareGroupHeartbeatRequestIsInvalid`.
pub(in super::super) fn check_request(
    request: &ShareGroupHeartbeatRequest,
) -> Result<(), ShareGroupHeartbeatResponse> {
    check(request).map_err(|error| error_response(&error))
}

fn check(request: &ShareGroupHeartbeatRequest) -> Result<(), ApiError> {
    let id_length = request.member_id.encode_utf16().count();
    if !(1..=MEMBER_ID_LENGTH_MAX).contains(&id_length) {
        return Err(ApiError::invalid_request("Invalid member id in the request."));
    }

    let ids = HeartbeatIds {
        member_id: Some(&request.member_id),
        group_id: &request.group_id,
        instance_id: None,
        rack_id: request.rack_id.as_deref(),
    };
    ids.check()?;

    let has_topics = request.subscribed_topic_names.as_ref().is_some_and(|names| !names.is_empty());
    if request.member_epoch == JOIN_EPOCH && !has_topics {
        return Err(ApiError::invalid_request("SubscribedTopicNames must be set in first request."));
    }
    if request.member_epoch < LEAVE_EPOCH {
        return Err(ApiError::invalid_request("MemberEpoch is invalid."));
    }
    Ok(())
}

impl GroupCoordinator {
    /// Handles a ShareGroupHeartbeat. The response is sent when the state that it reflects is committed.
    /// Source: Kafka `GroupMetadataManager.shareGroupHeartbeat`.
    pub(in super::super) fn share_group_heartbeat(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &ShareGroupHeartbeatRequest,
    ) {
        let result = match request.member_epoch {
            LEAVE_EPOCH => self.leave_share_group(token, context, request),
            _ => self.heartbeat_of_share_member(token, context, request),
        };
        if let Err(error) = result {
            self.shared.respond(token, GroupResponse::ShareGroupHeartbeat(error_response(&error)));
        }
    }

    /// Handles a heartbeat that joins or stays in the group. If it fails, its changes are rolled back.
    fn heartbeat_of_share_member(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<(), ApiError> {
        // Only a joining member creates the group, and it never replaces a group of another type.
        let group_id = request.group_id.as_str();
        let is_created = !self.groups.contains::<ShareGroup>(group_id);
        if is_created && (request.member_epoch != JOIN_EPOCH || self.groups.contains_any(group_id)) {
            return Err(no_group(group_id, self.groups.contains_any(group_id)));
        }

        let update = self.open_share_group(group_id);
        self.decide_heartbeat(update, token, context, |decision, shared, topics| {
            let response = Heartbeat { shared, topics, context, request }.decide(decision)?;
            Ok(GroupResponse::ShareGroupHeartbeat(response))
        })
    }

    /// Starts an update of the share group `group_id`, which is created if it does not exist.
    pub(super) fn open_share_group(&mut self, group_id: &str) -> GroupUpdate<ShareGroup> {
        match self.groups.get::<ShareGroup>(group_id) {
            Some(group) => GroupUpdate::new(&group.id, None),
            None => self.create_group(&group_id.into()),
        }
    }

    /// Handles a heartbeat that leaves the group. Source: Kafka `GroupMetadataManager.shareGroupLeave`.
    fn leave_share_group(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<(), ApiError> {
        let group_id = request.group_id.as_str();
        let Some(group) = self.groups.get::<ShareGroup>(group_id) else {
            return Err(no_group(group_id, self.groups.contains_any(group_id)));
        };
        let (member_id, _) = group.member(&request.member_id)?;
        let group_id = Arc::clone(&group.id);
        let member_id = Arc::clone(member_id);

        let response = ShareGroupHeartbeatResponse {
            member_id: Some(member_id.to_string()),
            member_epoch: request.member_epoch,
            ..ShareGroupHeartbeatResponse::default()
        };
        let response = GroupResponse::ShareGroupHeartbeat(response);
        let reply = Reply { token, api_version: context.api_version, response };
        self.fence_member::<ShareGroup>(&group_id, &member_id, RebalanceCause::MemberLeft, Some(reply));
        Ok(())
    }
}

/// The handler of one heartbeat that does not leave the group.
struct Heartbeat<'a> {
    shared: &'a mut Shared,
    topics: &'a mut TopicsView,
    context: &'a RequestContext,
    request: &'a ShareGroupHeartbeatRequest,
}

impl Heartbeat<'_> {
    /// Returns the response. An operation for the share coordinator becomes the follow-up of `decision`.
    fn decide(&mut self, decision: &mut Decision<'_>) -> Result<ShareGroupHeartbeatResponse, ApiError> {
        let request = self.request;
        let member_id = self.admit(decision.group)?;
        let names = request.subscribed_topic_names.iter().flatten().map(String::as_str);
        decision.group.check_added_topics(self.context, names)?;

        let before = decision.group.members.get(&member_id).cloned().unwrap_or_default();
        let current = before.current();

        // Partitions that were initialized since the last assignment need a new one.
        let is_pending = decision.group.target.epoch >= decision.group.group_epoch
            && decision.group.has_unassigned(self.topics);

        // Update the member's metadata, within the limit on the group's subscriptions.
        let metadata = self.metadata(before.metadata.as_deref());
        let has_changed = metadata.subscribed_topic_names != before.topics();
        let added = metadata.subscribed_topic_names.len().saturating_sub(before.topics().len());
        let names = decision.group.members.values().map(|member| member.topics().len());
        if added > 0 && added + names.sum::<usize>() > SUBSCRIBED_NAMES_MAX {
            return Err(ApiError::new(
                ErrorCode::GROUP_MAX_SIZE_REACHED,
                format!(
                    "The subscriptions of a share group can name at most {SUBSCRIBED_NAMES_MAX} topics in total."
                ),
            ));
        }

        if before.metadata.as_deref() != Some(&metadata) {
            let change = Change::Member(Arc::clone(&member_id), Some(Arc::new(metadata)));
            decision.try_apply([change], &self.shared.memory, Growth::New)?;
        }

        if has_changed && before.metadata.is_none() {
            decision.add_cause(RebalanceCause::MemberJoined, Some(&member_id));
        } else if has_changed {
            decision.add_cause(RebalanceCause::SubscriptionChanged, Some(&member_id));
        } else if is_pending {
            decision.add_cause(RebalanceCause::PartitionsInitialized, None);
        }

        // A new group epoch makes a new target assignment due, which the member then gets at once.
        let has_new_epoch = decision.update_epoch(has_changed || is_pending, self.topics);
        decision.update_target(self.shared.now.wall, self.topics, &self.shared.memory);
        decision.apply_target(&member_id, has_new_epoch, self.topics);

        // Subscribed partitions need state before they can be assigned. That state takes memory, so without
        // any, a later heartbeat initializes them.
        let config = &self.shared.config.share_groups;
        let now_ms = self.shared.now.wall.0;
        let operation = if self.shared.memory.is_full(Growth::Existing) {
            None
        } else {
            decision.initialize_missing(self.topics, now_ms, config.initialize_retry_interval_ms)
        };
        decision.follow_up =
            operation.map(|operation| PendingJob { operation, completion: JobCompletion::Initialized });

        let group = &mut *decision.group;
        group.timers.arm(self.shared, MemberTimer::Session, &member_id, group.times.session_timeout_ms);

        // A heartbeat with the subscription is a full one, which a client sends after a lost response.
        let next = group.members.get(&member_id).map(super::Member::current).unwrap_or_default();
        let sends_assignment = request.member_epoch == JOIN_EPOCH
            || request.subscribed_topic_names.is_some()
            || next.assigned != current.assigned;

        let response = ShareGroupHeartbeatResponse {
            member_id: Some(member_id.to_string()),
            member_epoch: next.member_epoch,
            heartbeat_interval_ms: group.times.heartbeat_interval_ms,
            assignment: sends_assignment.then(|| assignment(&next)),
            ..ShareGroupHeartbeatResponse::default()
        };
        Ok(response)
    }

    /// Checks the group's capacity and the member epoch, and returns the member id.
    fn admit(&self, group: &ShareGroup) -> Result<Arc<str>, ApiError> {
        let member_id = self.request.member_id.as_str();
        let epoch = self.request.member_epoch;
        modern::check_size(group, member_id, self.shared.config.share_groups.size_max)?;

        let (id, member) = match group.member(member_id) {
            Ok(known) => known,
            Err(_) if epoch == JOIN_EPOCH => return Ok(member_id.into()),
            Err(error) => return Err(error),
        };

        // A member owns no partition exclusively, so its previous epoch is always safe.
        let current = member.current();
        let known =
            KnownEpochs { current: current.member_epoch, previous: Some(current.previous_member_epoch) };
        modern::check_epoch::<ShareGroup>(&known, epoch)?;
        Ok(Arc::clone(id))
    }

    /// Returns the member metadata after applying the request to `before`.
    fn metadata(&self, before: Option<&MemberMetadata>) -> MemberMetadata {
        let mut names = match &self.request.subscribed_topic_names {
            Some(names) => names.clone(),
            None => before.map(|before| before.subscribed_topic_names.clone()).unwrap_or_default(),
        };
        names.sort_unstable();
        names.dedup();
        let known_rack = before.and_then(|before| before.rack_id.as_ref());

        MemberMetadata {
            rack_id: updated_setting(self.request.member_epoch, self.request.rack_id.clone(), known_rack),
            client_id: self.context.client_id.clone(),
            client_host: self.context.client_host.clone(),
            subscribed_topic_names: names,
        }
    }
}

fn assignment(current: &CurrentAssignment) -> ShareHeartbeatAssignment {
    let topics = current.assigned.iter().map(|(topic_id, partitions)| ShareHeartbeatTopicPartitions {
        topic_id: topic_id.0,
        partitions: partitions.iter().copied().collect(),
    });
    ShareHeartbeatAssignment { topic_partitions: topics.collect() }
}
