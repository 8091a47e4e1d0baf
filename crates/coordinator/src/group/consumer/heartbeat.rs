//! ConsumerGroupHeartbeat for members that join, rejoin or stay in the group.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use super::super::classic::ClassicGroup;
use super::super::coordinator::{GroupCoordinator, Shared};
use super::super::error::not_found;
use super::super::groups::Group;
use super::super::interface::{GroupResponse, RequestContext};
use super::super::modern::{
    self, GroupUpdate, HeartbeatIds, JOIN_EPOCH, KnownEpochs, LEAVE_EPOCH, LEAVE_STATIC_EPOCH,
};
use super::super::rebalances::RebalanceCause;
use super::super::snapshot::Observable;
use super::super::topics::TopicsView;
use super::change::MemberMetadata;
use super::describe::GROUP_TYPE;
use super::member::{CurrentAssignment, HeldPartitions, Member, NO_METADATA, is_subset};
use super::regexes::RegexUpdate;
use super::{Change, ConsumerGroup, Decision};
use crate::host::RequestToken;
use crate::memory::Growth;
use crate::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ErrorCode, HeartbeatAssignment,
    HeartbeatResponseTopicPartitions, HeartbeatTopicPartitions,
};

/// First version in which the client generates the member id.
const MEMBER_ID_REQUIRED_FROM: i16 = 1;
/// Maximum number of topic names in a subscription. More do not fit a record of the default
/// `max.message.bytes`.
const SUBSCRIBED_TOPICS_MAX: usize = 250_000;

impl GroupCoordinator {
    /// Handles a ConsumerGroupHeartbeat. The response is sent when the state that it reflects is committed.
    /// Source: Kafka `GroupMetadataManager.consumerGroupHeartbeat`.
    pub(in super::super) fn consumer_group_heartbeat(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &ConsumerGroupHeartbeatRequest,
    ) {
        let result = match request.member_epoch {
            LEAVE_EPOCH | LEAVE_STATIC_EPOCH => self.leave_consumer_group(token, context, request),
            _ => self.heartbeat_of_member(token, context, request),
        };
        if let Err(error) = result {
            self.shared.respond(token, GroupResponse::ConsumerGroupHeartbeat(error_response(&error)));
        }
    }

    /// Handles a heartbeat that joins or stays in the group. If it fails, its changes are rolled back,
    /// including the creation or the upgrade of the group.
    fn heartbeat_of_member(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<(), ApiError> {
        let update = self.open_consumer_group(request)?;
        self.decide_heartbeat(update, token, context, |decision, shared, topics| {
            let response = Heartbeat { shared, topics, context, request }.decide(decision)?;
            Ok(GroupResponse::ConsumerGroupHeartbeat(response))
        })
    }

    /// Starts an update of the request's group. A joining member creates the group if needed, or upgrades a
    /// classic group.
    /// Source: Kafka `getOrMaybeCreateConsumerGroup`.
    fn open_consumer_group(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<GroupUpdate<ConsumerGroup>, ApiError> {
        let group_id = request.group_id.as_str();
        let is_joining = request.member_epoch == JOIN_EPOCH;
        match self.groups.get_any(group_id) {
            Some(Group::Consumer(group)) => Ok(GroupUpdate::new(&group.id, None)),
            Some(Group::Classic(_)) if is_joining => self.upgrade_group(group_id),
            Some(Group::Classic(group)) if group.is_consumer() => {
                Err(downgraded_error(group, request).into())
            }
            Some(_) => Err(self.groups.not_found(group_id, GROUP_TYPE)),
            None if is_joining => Ok(self.create_group(&group_id.into())),
            None => Err(not_found(format!("Consumer group {group_id} not found."))),
        }
    }
}

/// Returns the error for a member of a consumer group that has since been downgraded to `group`.
fn downgraded_error(group: &ClassicGroup, request: &ConsumerGroupHeartbeatRequest) -> ErrorCode {
    // A classic process has replaced the member. If the member joined again, it would take the partitions
    // that its successor is consuming, and fence it.
    if request.instance_id.as_deref().is_some_and(|instance_id| group.has_instance(instance_id)) {
        return ErrorCode::FENCED_INSTANCE_ID;
    }

    // The member has expired. It must join again, but GROUP_ID_NOT_FOUND would be fatal for its client.
    ErrorCode::UNKNOWN_MEMBER_ID
}

/// Builds an error response with the message of `error`.
fn error_response(error: &ApiError) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse {
        error_code: error.code.into(),
        error_message: error.message.clone(),
        ..ConsumerGroupHeartbeatResponse::default()
    }
}

/// Validates a request, independently of any group.
/// Source: Kafka `GroupCoordinatorService.throwIfConsumerGroupHeartbeatRequestIsInvalid`.
pub(in super::super) fn check_request(
    request: &ConsumerGroupHeartbeatRequest,
    api_version: i16,
    assignors: &[String],
) -> Result<(), ConsumerGroupHeartbeatResponse> {
    check(request, api_version, assignors).map_err(|error| error_response(&error))
}

fn check(
    request: &ConsumerGroupHeartbeatRequest,
    api_version: i16,
    assignors: &[String],
) -> Result<(), ApiError> {
    let invalid = |message: &str| Err(ApiError::invalid_request(message));
    let epoch = request.member_epoch;

    // In version 0 the coordinator generates the id, so a joining member has none. Like Kafka, that version
    // does not require it for a static member's temporary leave (`LEAVE_STATIC_EPOCH`) either.
    let needs_id = api_version >= MEMBER_ID_REQUIRED_FROM || epoch > JOIN_EPOCH || epoch == LEAVE_EPOCH;
    let ids = HeartbeatIds {
        member_id: needs_id.then_some(request.member_id.as_str()),
        group_id: &request.group_id,
        instance_id: request.instance_id.as_deref(),
        rack_id: request.rack_id.as_deref(),
    };
    ids.check()?;

    match epoch {
        JOIN_EPOCH if request.rebalance_timeout_ms == -1 => {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        }
        JOIN_EPOCH if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) => {
            return invalid("TopicPartitions must be empty when (re-)joining.");
        }
        JOIN_EPOCH
            if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() =>
        {
            return invalid(
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
            );
        }
        LEAVE_STATIC_EPOCH if request.instance_id.is_none() => return invalid("InstanceId can't be null."),
        epoch if epoch < LEAVE_STATIC_EPOCH => return invalid("MemberEpoch is invalid."),
        _ => {}
    }

    if let Some(assignor) = &request.server_assignor
        && !assignors.contains(assignor)
    {
        let supported = assignors.join(", ");
        return Err(ApiError::new(
            ErrorCode::UNSUPPORTED_ASSIGNOR,
            format!("ServerAssignor {assignor} is not supported. Supported assignors: {supported}."),
        ));
    }
    Ok(())
}

/// The handler of one heartbeat that does not leave the group.
struct Heartbeat<'a> {
    shared: &'a mut Shared,
    topics: &'a mut TopicsView,
    context: &'a RequestContext,
    request: &'a ConsumerGroupHeartbeatRequest,
}

impl Heartbeat<'_> {
    /// Updates the member, the target assignment and the member's current assignment, in this order, and
    /// returns the response.
    fn decide(&mut self, decision: &mut Decision<'_>) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let request = self.request;
        let size_max = self.shared.config.consumer_groups.size_max;
        decision.group.check_size(&request.member_id, request.instance_id.as_deref(), size_max)?;

        let member_id = match request.member_id.as_str() {
            "" => self.shared.member_ids.next_uuid().into(),
            member_id => member_id.into(),
        };
        let (member_id, before) = self.find_member(decision, member_id)?;

        let subscription = decision.update_member(
            self.shared,
            self.topics,
            self.context,
            &member_id,
            &before,
            |metadata| self.context.changes(request, metadata),
        )?;
        decision.update_target(self.shared, self.topics);
        decision.reconcile(
            self.shared,
            self.topics,
            &member_id,
            subscription.has_changed,
            request.topic_partitions.as_deref(),
        )?;

        let group = &mut *decision.group;
        group.arm_session_timer(self.shared, &member_id, group.times.session_timeout_ms);
        let current = group.members.get(&member_id).map(Member::current);
        let Some(CurrentAssignment { member_epoch, assigned, .. }) = current else {
            unreachable!("the member was just written")
        };

        // The assignment is sent only if it has changed or the member may lack it. After a lost response, a
        // client sends a full heartbeat, which has all optional fields.
        let is_full = request.rebalance_timeout_ms != -1
            && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some())
            && request.topic_partitions.is_some();
        let sends_assignment =
            request.member_epoch == JOIN_EPOCH || is_full || *assigned != before.current().assigned;

        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id.to_string()),
            member_epoch: *member_epoch,
            heartbeat_interval_ms: group.times.heartbeat_interval_ms,
            assignment: sends_assignment.then(|| assignment(assigned)),
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    /// Returns the request's member as it was before the heartbeat. A new member has no records yet.
    fn find_member(
        &self,
        decision: &mut Decision<'_>,
        member_id: Arc<str>,
    ) -> Result<(Arc<str>, Member), ApiError> {
        let epoch = self.request.member_epoch;
        let owned = self.request.topic_partitions.as_deref();
        if let Some(instance_id) = &self.request.instance_id {
            return match epoch {
                JOIN_EPOCH if !decision.group.is_held_by(instance_id, &member_id) => {
                    decision.join_static(member_id, instance_id, false)
                }
                _ => {
                    let (id, member) = decision.group.known_static_member(&member_id, instance_id)?;
                    check_epoch(member.current(), epoch, owned)?;
                    Ok((Arc::clone(id), member.clone()))
                }
            };
        }

        match decision.group.member(&member_id) {
            Ok((id, member)) => {
                check_epoch(member.current(), epoch, owned)?;
                Ok((Arc::clone(id), member.clone()))
            }
            Err(_) if epoch == JOIN_EPOCH => Ok((member_id, Member::default())),
            Err(error) => Err(error),
        }
    }
}

impl RequestContext {
    /// Returns the member metadata after applying `request`, or `None` if it is unchanged.
    fn changes(
        &self,
        request: &ConsumerGroupHeartbeatRequest,
        metadata: &MemberMetadata,
    ) -> Option<MemberMetadata> {
        // A joining member sends all of its settings. So a static member that restarts without a rack, an
        // assignor or a regular expression must not inherit those of its previous process.
        if request.member_epoch == JOIN_EPOCH {
            let blank = MemberMetadata { instance_id: metadata.instance_id.clone(), ..NO_METADATA.clone() };
            let next = self.merge(request, &blank);
            return (next != *metadata).then_some(next);
        }

        // Other heartbeats omit the fields that have not changed: they are null, or -1 for the timeout.
        let differs = |new: &Option<String>, old: &Option<String>| new.is_some() && new != old;
        let names = request.subscribed_topic_names.as_deref().map(sorted);
        let is_same = metadata.client_id == self.client_id
            && metadata.client_host == self.client_host
            && metadata.classic_member_metadata.is_none()
            && !differs(&request.instance_id, &metadata.instance_id)
            && !differs(&request.rack_id, &metadata.rack_id)
            && !differs(&request.server_assignor, &metadata.server_assignor)
            && !differs(&request.subscribed_topic_regex, &metadata.subscribed_topic_regex)
            && [-1, metadata.rebalance_timeout_ms].contains(&request.rebalance_timeout_ms)
            && names.as_ref().is_none_or(|names| names.iter().eq(&metadata.subscribed_topic_names));
        (!is_same).then(|| self.merge(request, metadata))
    }

    /// Returns `metadata` with the fields that `request` contains.
    fn merge(&self, request: &ConsumerGroupHeartbeatRequest, metadata: &MemberMetadata) -> MemberMetadata {
        let or = |new: &Option<String>, old: &Option<String>| new.clone().or_else(|| old.clone());
        MemberMetadata {
            instance_id: or(&request.instance_id, &metadata.instance_id),
            rack_id: or(&request.rack_id, &metadata.rack_id),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            subscribed_topic_names: match &request.subscribed_topic_names {
                Some(names) => sorted(names).into_iter().map(str::to_owned).collect(),
                None => metadata.subscribed_topic_names.clone(),
            },
            subscribed_topic_regex: or(&request.subscribed_topic_regex, &metadata.subscribed_topic_regex),
            rebalance_timeout_ms: match request.rebalance_timeout_ms {
                -1 => metadata.rebalance_timeout_ms,
                timeout_ms => timeout_ms,
            },
            server_assignor: or(&request.server_assignor, &metadata.server_assignor),
            classic_member_metadata: None,
        }
    }
}

/// Returns `names` sorted and deduplicated.
pub(super) fn sorted(names: &[String]) -> Vec<&str> {
    let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// The effect of a heartbeat on the member's subscription.
pub(super) struct SubscriptionChange {
    /// The member's topic names or regular expression have changed.
    pub(super) has_changed: bool,
}

impl Decision<'_> {
    /// Writes the member's metadata if it has changed, and bumps the group epoch if needed. `change` returns
    /// the new metadata, or `None` if it is unchanged.
    pub(super) fn update_member(
        &mut self,
        shared: &mut Shared,
        topics: &mut TopicsView,
        context: &RequestContext,
        member_id: &Arc<str>,
        before: &Member,
        change: impl FnOnce(&MemberMetadata) -> Option<MemberMetadata>,
    ) -> Result<SubscriptionChange, ApiError> {
        // Read this first, because the change may delete the resolution that it comes from.
        let refreshed = self.group.last_refresh();
        let assignor_before = self.group.preferred_assignor(&shared.config.consumer_groups).to_owned();

        let mut have_names_changed = false;
        let mut requests_assignor = false;
        if let Some(metadata) = change(before.metadata()) {
            requests_assignor = metadata.server_assignor.is_some();
            have_names_changed = metadata.subscribed_topic_names != before.metadata().subscribed_topic_names;
            if metadata.subscribed_topic_names.len() > SUBSCRIBED_TOPICS_MAX {
                let message =
                    format!("A member can subscribe to at most {SUBSCRIBED_TOPICS_MAX} topics by name.");
                return Err(ApiError::invalid_request(message));
            }

            let change = Change::Member(Arc::clone(member_id), Some(Arc::new(metadata)));
            self.try_apply([change], &shared.memory, Growth::New)?;
            // The event of a static member's replacement must name the new process.
            self.rebalances.iter_mut().for_each(|event| event.member = self.group.label(member_id));
        }

        let after = self.group.members.get(member_id).and_then(Member::regex).map(str::to_owned);
        let regex =
            self.update_regex(shared, topics, context, refreshed, before.regex(), after.as_deref())?;
        if let Some(after) = &after {
            self.group.check_resolution(after)?;
        }

        // An unresolved expression does not bump the epoch yet: its resolution will.
        let is_changed = have_names_changed || regex == RegexUpdate::Resolved;
        if before.metadata.is_none() && (is_changed || regex == RegexUpdate::Updated) {
            self.add_cause(RebalanceCause::MemberJoined, Some(member_id));
        } else if is_changed || regex == RegexUpdate::Updated {
            self.add_cause(RebalanceCause::SubscriptionChanged, Some(member_id));
        }

        // A static member that restarts with another assignor changes nothing else (KAFKA-20434). An
        // upgraded group still has the assignment of a client's assignor, so there the default is a change
        // too.
        let has_assignor_changed = self.group.preferred_assignor(&shared.config.consumer_groups)
            != assignor_before
            || (requests_assignor && !self.group.target.is_computed());
        if has_assignor_changed && !is_changed {
            self.add_cause(RebalanceCause::MemberChanged, Some(member_id));
        }

        let needs_target = is_changed || has_assignor_changed;
        if needs_target || self.group.may_topics_have_changed(topics) {
            self.update_group_epoch(needs_target, topics);
        }
        Ok(SubscriptionChange { has_changed: have_names_changed || regex != RegexUpdate::Unchanged })
    }
}

impl ConsumerGroup {
    /// Checks that the group has capacity for the member, or already contains it. A static member that
    /// rejoins with a new id replaces itself and needs no capacity. Source: KAFKA-20601.
    pub(super) fn check_size(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        size_max: usize,
    ) -> Result<(), ApiError> {
        let is_rejoining =
            instance_id.is_some_and(|instance_id| self.static_members.contains_key(instance_id));
        if is_rejoining { Ok(()) } else { modern::check_size(self, member_id, size_max) }
    }
}

/// Checks the member epoch of a request, in which the member reports `owned`.
fn check_epoch(
    current: &CurrentAssignment,
    epoch: i32,
    owned: Option<&[HeartbeatTopicPartitions]>,
) -> Result<(), ApiError> {
    let previous = is_subset(owned, &current.assigned).then_some(current.previous_member_epoch);
    modern::check_epoch::<ConsumerGroup>(&KnownEpochs { current: current.member_epoch, previous }, epoch)
}

fn assignment(assigned: &HeldPartitions) -> HeartbeatAssignment {
    let topics = assigned.iter().map(|(topic_id, partitions)| HeartbeatResponseTopicPartitions {
        topic_id: topic_id.0,
        partitions: partitions.keys().copied().collect(),
    });
    HeartbeatAssignment { topic_partitions: topics.collect() }
}
