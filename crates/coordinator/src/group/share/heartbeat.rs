//! ShareGroupHeartbeat: members join, stay in or leave a share group.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use super::super::coordinator::{GroupCoordinator, Reply, Shared};
use super::super::interface::{GroupResponse, RequestContext};
use super::super::modern::{GroupUpdate, JOIN_EPOCH, LEAVE_EPOCH, MemberTimer};
use super::super::rebalances::RebalanceCause;
use super::super::topics::TopicsView;
use super::change::{Change, CurrentAssignment, MemberMetadata};
use super::jobs::{JobCompletion, PendingJob};
use super::{Decision, ShareGroup, ShareOperation, no_group};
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
    let is_blank = |text: Option<&str>| text.is_some_and(|text| text.trim().is_empty());
    let id_length = request.member_id.encode_utf16().count();
    let names = request.subscribed_topic_names.as_ref();
    let message = if !(1..=MEMBER_ID_LENGTH_MAX).contains(&id_length) {
        "Invalid member id in the request."
    } else if is_blank(Some(&request.member_id)) {
        "MemberId can't be empty."
    } else if is_blank(Some(&request.group_id)) {
        "GroupId can't be empty."
    } else if is_blank(request.rack_id.as_deref()) {
        "RackId can't be empty."
    } else if request.member_epoch == JOIN_EPOCH && names.is_none_or(Vec::is_empty) {
        "SubscribedTopicNames must be set in first request."
    } else if request.member_epoch < LEAVE_EPOCH {
        "MemberEpoch is invalid."
    } else {
        return Ok(());
    };
    Err(error_response(&ApiError::invalid_request(message)))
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

        let mut update = self.open_share_group(group_id);
        let Self { groups, shared, topics, .. } = self;
        let Some(group) = groups.get_mut::<ShareGroup>(&update.group) else {
            return Err(no_group(group_id, false));
        };
        let mut decision = Decision::new(group);
        let result = Heartbeat { shared, topics, context, request }.decide(&mut decision);
        update.append(decision);

        match result {
            Ok((response, operation)) => {
                let response = GroupResponse::ShareGroupHeartbeat(response);
                update.reply = Some(Reply { token, api_version: context.api_version, response });
                update.follow_up = operation
                    .map(|operation| PendingJob { operation, completion: JobCompletion::Initialized });
                self.write_update(update);
                Ok(())
            }
            Err(error) => {
                self.roll_back(update, error.code);
                Err(error)
            }
        }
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
        self.fence_share_member(&group_id, &member_id, RebalanceCause::MemberLeft, Some(reply));
        Ok(())
    }

    /// Removes a member. Source: Kafka `GroupMetadataManager.shareGroupFenceMember`.
    pub(in super::super) fn fence_share_member(
        &mut self,
        group_id: &Arc<str>,
        member_id: &Arc<str>,
        cause: RebalanceCause,
        reply: Option<Reply>,
    ) {
        let Self { groups, shared, topics, .. } = self;
        let Some(group) = groups.get_mut::<ShareGroup>(group_id) else { return };
        group.timers.cancel_member(shared, member_id);

        let mut decision = Decision::new(group);
        decision.add_cause(cause, Some(member_id));
        decision.apply(Change::Current(Arc::clone(member_id), None));
        decision.apply(Change::Target(Arc::clone(member_id), None));
        decision.apply(Change::Member(Arc::clone(member_id), None));

        // The new epoch makes a later heartbeat compute a target assignment without this member.
        let hash = topics.hash(decision.group.subscribed_topics().into_iter());
        let epoch = decision.group.group_epoch.saturating_add(1);
        decision.apply(Change::Group(Some((epoch, hash))));

        // An empty group gets no heartbeat, so its empty assignment is written here. Without a timestamp, the
        // next member does not wait for the assignment interval. Source: KAFKA-20442.
        if decision.group.is_empty() {
            decision.apply(Change::TargetEpoch(Some((epoch, 0))));
        }

        let update = decision.into_update(reply);
        self.write_update(update);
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
    /// Returns the response, and the operation to send to the share coordinator, if any.
    fn decide(
        &mut self,
        decision: &mut Decision<'_>,
    ) -> Result<(ShareGroupHeartbeatResponse, Option<ShareOperation>), ApiError> {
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
        Ok((response, operation))
    }

    /// Checks the group's capacity and the member epoch, and returns the member id.
    fn admit(&self, group: &ShareGroup) -> Result<Arc<str>, ApiError> {
        let member_id = self.request.member_id.as_str();
        let epoch = self.request.member_epoch;
        let size_max = self.shared.config.share_groups.size_max;
        if group.members.len() >= size_max && !group.members.contains_key(member_id) {
            return Err(ApiError::new(
                ErrorCode::GROUP_MAX_SIZE_REACHED,
                format!("The share group has reached its maximum capacity of {size_max} members."),
            ));
        }

        let (id, member) = match group.member(member_id) {
            Ok(known) => known,
            Err(_) if epoch == JOIN_EPOCH => return Ok(member_id.into()),
            Err(error) => return Err(error),
        };

        // The previous epoch is accepted, because the member may have missed the response with the current
        // one.
        let CurrentAssignment { member_epoch: known, previous_member_epoch: previous, .. } = member.current();
        if epoch == JOIN_EPOCH || epoch == known || (epoch < known && epoch == previous) {
            return Ok(Arc::clone(id));
        }

        let message = if epoch > known {
            format!(
                "The share group member has a greater member epoch ({epoch}) than the one known by the group \
                 coordinator ({known}). The member must abandon all its partitions and rejoin."
            )
        } else {
            format!(
                "The share group member has a smaller member epoch ({epoch}) than the one known by the group \
                 coordinator ({known}), and it does not match the previous member epoch ({previous}). The member \
                 must abandon all its partitions and rejoin."
            )
        };
        Err(ApiError::new(ErrorCode::FENCED_MEMBER_EPOCH, message))
    }

    /// Returns the member metadata after applying the request to `before`.
    fn metadata(&self, before: Option<&MemberMetadata>) -> MemberMetadata {
        let mut names = match &self.request.subscribed_topic_names {
            Some(names) => names.clone(),
            None => before.map(|before| before.subscribed_topic_names.clone()).unwrap_or_default(),
        };
        names.sort_unstable();
        names.dedup();
        let rack_id = self.request.rack_id.clone();

        MemberMetadata {
            rack_id: rack_id.or_else(|| before.and_then(|before| before.rack_id.clone())),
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
