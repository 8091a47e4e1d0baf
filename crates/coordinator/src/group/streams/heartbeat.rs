//! StreamsGroupHeartbeat for members that join, rejoin or stay in the group.
//! Source: Kafka `GroupMetadataManager.streamsGroupHeartbeat`.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use super::super::coordinator::{GroupCoordinator, Shared};
use super::super::error::not_found;
use super::super::groups::Group;
use super::super::interface::{GroupResponse, RequestContext, StreamsHeartbeat};
use super::super::modern::{
    self, GroupUpdate, JOIN_EPOCH, KnownEpochs, LEAVE_EPOCH, LEAVE_STATIC_EPOCH, MemberTimer, updated_setting,
};
use super::super::rebalances::RebalanceCause;
use super::super::topics::TopicsView;
use super::change::MemberMetadata;
use super::describe::GROUP_TYPE;
use super::member::{CurrentAssignment, Member};
use super::request::error_response;
use super::static_member::affects_assignment;
use super::tasks::{ByKind, HeldTasks, OwnedTasks, is_covered, owns_exactly};
use super::topology::{self, ConfiguredTopology, StatusCode};
use super::{Change, Decision, OwnChange, StreamsGroup};
use crate::host::RequestToken;
use crate::memory::{Growth, MemoryBudget};
use crate::messages::{
    ErrorCode, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, StreamsGroupMetadataValue,
    StreamsGroupTopologyValue, StreamsHeartbeatTasks, StreamsHeartbeatTopology, StreamsMemberEndpoint,
    StreamsMemberTag, StreamsOwnedTasks, StreamsStatus,
};

/// The validated topology epoch while topics are missing or do not match the topology.
const NOT_VALIDATED: i32 = -1;
/// First version whose response can request the topology description. Source: KIP-1331.
const DESCRIPTION_REQUEST_FROM: i16 = 1;

impl GroupCoordinator {
    /// Handles a StreamsGroupHeartbeat. The response is sent when the state that it reflects is committed.
    pub(in super::super) fn streams_group_heartbeat(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &StreamsGroupHeartbeatRequest,
    ) {
        let result = match request.member_epoch {
            LEAVE_EPOCH | LEAVE_STATIC_EPOCH => self.leave_streams_group(token, context, request),
            _ => self.heartbeat_of_streams_member(token, context, request),
        };
        if let Err(error) = result {
            let response = GroupResponse::StreamsGroupHeartbeat(Box::new(error_response(&error)));
            self.shared.respond(token, response);
        }
    }

    /// Handles a heartbeat that joins or stays in the group. If it fails, its changes are rolled back.
    fn heartbeat_of_streams_member(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<(), ApiError> {
        let is_joining = request.member_epoch == JOIN_EPOCH;
        let update = self.open_streams_group(&request.group_id, is_joining)?;
        let is_new = update.is_created;
        self.decide_heartbeat(update, token, context, |decision, shared, topics| {
            let response = Heartbeat { shared, topics, context, request, is_new }.decide(decision)?;
            Ok(GroupResponse::StreamsGroupHeartbeat(Box::new(response)))
        })
    }

    /// Starts an update of the request's group. A joining member creates the group if needed, or replaces an
    /// empty classic group.
    /// Source: Kafka `getOrCreateStreamsGroup`.
    fn open_streams_group(
        &mut self,
        group_id: &str,
        is_joining: bool,
    ) -> Result<GroupUpdate<StreamsGroup>, ApiError> {
        match self.groups.get_any(group_id) {
            Some(Group::Streams(group)) => Ok(GroupUpdate::new(&group.id, None)),
            Some(Group::Classic(group)) if is_joining && group.is_empty() => {
                Ok(self.replace_classic_group(&Arc::clone(&group.id)))
            }
            Some(_) => Err(self.groups.not_found(group_id, GROUP_TYPE)),
            None if is_joining => Ok(self.create_group(&group_id.into())),
            None => Err(not_found(format!("Streams group {group_id} not found."))),
        }
    }
}

/// The handler of one heartbeat that does not leave the group.
struct Heartbeat<'a> {
    shared: &'a mut Shared,
    topics: &'a mut TopicsView,
    context: &'a RequestContext,
    request: &'a StreamsGroupHeartbeatRequest,
    /// This heartbeat created the group.
    is_new: bool,
}

impl Heartbeat<'_> {
    /// Updates the member, the topology, the group epoch, the target assignment and the member's current
    /// assignment, in this order, and returns the response.
    fn decide(&mut self, decision: &mut Decision<'_>) -> Result<StreamsHeartbeat, ApiError> {
        let request = self.request;
        let static_join =
            if request.member_epoch == JOIN_EPOCH { request.instance_id.as_deref() } else { None };
        if let Some(instance_id) = static_join {
            decision.maybe_replace_static(&request.member_id, instance_id, &self.shared.memory)?;
        }
        let (member_id, before) = self.find_member(decision.group)?;
        let was_empty = decision.group.is_empty();

        // Write the member's metadata if it differs. That starts a rebalance, except for a static member that
        // restarts with changes that the assignor does not see, such as another host.
        let metadata = self.metadata(before.metadata());
        let topology_epoch = metadata.topology_epoch;
        let mut has_changed = false;
        if metadata != *before.metadata() {
            has_changed = static_join.is_none()
                || before.metadata.is_none()
                || affects_assignment(before.metadata(), &metadata);
            let change = Change::Member(Arc::clone(&member_id), Some(Arc::new(metadata)));
            decision.try_apply([change], &self.shared.memory, Growth::New)?;
        }
        if has_changed {
            let is_new = before.metadata.is_none();
            let cause = if is_new { RebalanceCause::MemberJoined } else { RebalanceCause::MemberChanged };
            decision.add_cause(cause, Some(&member_id));
        }

        // Compare with the topology from before this heartbeat, because the group's first topology cannot be
        // stale.
        let known_epoch = decision.group.topology.as_ref().map(|topology| topology.epoch);
        let topology = decision.update_topology(request.topology.as_ref(), &self.shared.memory)?;
        let mut status = Vec::new();
        if let Some(known) = known_epoch
            && topology_epoch < known
        {
            status.push(StatusCode::StaleTopology.with(format!(
                "The member's topology epoch {topology_epoch} is behind the group's topology epoch {known}."
            )));
        }

        // The first member starts the initial delay, so that more can join before any task is assigned.
        let configured = self.update_epoch(decision, &topology, has_changed)?;
        if was_empty {
            decision.group.delay_assignment(self.shared);
        }

        // The assignor returns tasks to the members that report their state, so the offsets are stored first.
        decision.group.update_task_offsets(&member_id, request, &self.shared.memory);
        status.extend(decision.update_target(self.shared, &configured));

        let is_waiting = decision.group.initial_delay.is_set();
        let target = if is_waiting { None } else { Some(decision.group.target.get(&member_id)) };
        decision.reconcile(self.shared, &member_id, target, owned(request).as_ref())?;

        let timeout_ms = decision.group.config.times.session_timeout_ms;
        decision.group.timers.arm(self.shared, MemberTimer::Session, &member_id, timeout_ms);
        if request.shutdown_application && decision.group.shutdown_requested_by.is_none() {
            decision.group.shutdown_requested_by = Some(Arc::clone(&member_id));
        }
        if let Some(problem) = &configured.problem {
            status.push(problem.clone());
        }

        let mut response = self.respond(decision.group, &member_id, &before, status);
        // A member with a stale topology would describe another version of the application.
        response.topology_description_required = topology_epoch == topology.epoch
            && self.maybe_request_description(decision.group, topology.epoch);
        Ok(StreamsHeartbeat { response, missing_topics: configured.missing_topics.clone() })
    }

    /// Returns `true` if the member must send the description of the topology.
    fn maybe_request_description(&self, group: &mut StreamsGroup, topology_epoch: i32) -> bool {
        self.context.api_version >= DESCRIPTION_REQUEST_FROM
            && self.shared.config.streams_groups.stores_topology_descriptions
            && group.metadata.failed_description_topology_epoch != topology_epoch
            && group.description.maybe_request(self.shared.now.mono)
    }

    /// Returns the request's member as it was before the heartbeat. A new member has no records yet.
    fn find_member(&self, group: &StreamsGroup) -> Result<(Arc<str>, Member), ApiError> {
        let member_id = self.request.member_id.as_str();
        let size_max = self.shared.config.streams_groups.size_max;
        if self.request.member_epoch == JOIN_EPOCH {
            modern::check_size(group, member_id, size_max)?;
            let known = group.members.get_key_value(member_id);
            return Ok(known.map_or_else(
                || (member_id.into(), Member::default()),
                |(id, member)| (Arc::clone(id), member.clone()),
            ));
        }

        let (id, member) = group.known_member(member_id, self.request.instance_id.as_deref())?;
        check_epoch(member.current(), self.request.member_epoch, owned(self.request).as_ref())?;
        Ok((Arc::clone(id), member.clone()))
    }

    /// Returns the member metadata after applying the request to `before`.
    fn metadata(&self, before: &MemberMetadata) -> MemberMetadata {
        let StreamsGroupHeartbeatRequest {
            rack_id, topology, process_id, user_endpoint, client_tags, ..
        } = self.request;
        let endpoint = user_endpoint.as_ref();
        let endpoint = endpoint
            .map(|endpoint| StreamsMemberEndpoint { host: endpoint.host.clone(), port: endpoint.port });
        let tags = client_tags.as_ref().map(|tags| {
            let mut tags: Vec<StreamsMemberTag> = tags
                .iter()
                .map(|tag| StreamsMemberTag { key: tag.key.clone(), value: tag.value.clone() })
                .collect();
            tags.sort_by(|a, b| a.key.cmp(&b.key));
            tags
        });

        let epoch = self.request.member_epoch;
        MemberMetadata {
            instance_id: self.request.instance_id.clone().or_else(|| before.instance_id.clone()),
            rack_id: updated_setting(epoch, rack_id.clone(), before.rack_id.as_ref()),
            client_id: self.context.client_id.clone(),
            client_host: self.context.client_host.clone(),
            rebalance_timeout_ms: match self.request.rebalance_timeout_ms {
                -1 => before.rebalance_timeout_ms,
                timeout_ms => timeout_ms,
            },
            topology_epoch: topology.as_ref().map_or(before.topology_epoch, |topology| topology.epoch),
            process_id: process_id.clone().unwrap_or_else(|| before.process_id.clone()),
            user_endpoint: updated_setting(epoch, endpoint, before.user_endpoint.as_ref()),
            client_tags: tags.unwrap_or_else(|| before.client_tags.clone()),
        }
    }

    /// Reconfigures the topology if its topics may have changed, and bumps the group epoch on any change.
    fn update_epoch(
        &mut self,
        decision: &mut Decision<'_>,
        topology: &Arc<StreamsGroupTopologyValue>,
        has_member_changed: bool,
    ) -> Result<Arc<ConfiguredTopology>, ApiError> {
        // The hash is computed only if a topic has changed since the last check.
        let names = topology::topics(topology);
        let group = &mut *decision.group;
        let version = group.checked_topics;
        let may_differ =
            version.is_none_or(|version| self.topics.has_changed(names.iter().copied(), version));
        let mut hash = group.metadata.metadata_hash;
        if may_differ {
            hash = self.topics.hash(names.into_iter());
        }

        // The configured topology is valid as long as the hash is the same.
        let configured = match &group.configured {
            Some(configured) if hash == group.metadata.metadata_hash => Arc::clone(configured),
            _ => Arc::new(topology::configure(topology, self.topics)?),
        };
        group.configured = Some(Arc::clone(&configured));
        group.checked_topics = Some(self.topics.version());

        let validated = if configured.is_ready() { topology.epoch } else { NOT_VALIDATED };
        if configured.is_ready() {
            check_tasks(self.request, &configured, group.members.get(self.request.member_id.as_str()))?;
        }

        // The group's record holds the inputs of the assignment. If one differs, a new assignment is needed.
        let metadata = StreamsGroupMetadataValue {
            metadata_hash: hash,
            validated_topology_epoch: validated,
            last_assignment_configs: Some(group.config.assignment_configs()),
            ..(*group.metadata).clone()
        };
        if has_member_changed || metadata != *group.metadata {
            let cause = if metadata.last_assignment_configs == group.metadata.last_assignment_configs {
                RebalanceCause::TopicsChanged
            } else {
                RebalanceCause::ConfigChanged
            };
            decision.add_default_cause(cause);
            let epoch = metadata.epoch.saturating_add(1);
            decision.apply(Change::Group(Some(Arc::new(StreamsGroupMetadataValue { epoch, ..metadata }))));
        }

        Ok(configured)
    }

    /// Builds the response for a member whose state was `before` when its heartbeat arrived.
    fn respond(
        &self,
        group: &mut StreamsGroup,
        member_id: &Arc<str>,
        before: &Member,
        mut status: Vec<StreamsStatus>,
    ) -> StreamsGroupHeartbeatResponse {
        if let Some(requested_by) = &group.shutdown_requested_by {
            status.push(StatusCode::ShutdownApplication.with(format!(
                "Streams group member {requested_by} encountered a fatal error and requested a shutdown for the \
                 entire application."
            )));
        }

        // Every member must learn when the tasks behind an endpoint change. The new epoch makes its next
        // heartbeat return all endpoints.
        let member = group.members.get(member_id).cloned().unwrap_or_default();
        let CurrentAssignment { member_epoch, assigned, .. } = member.current();
        let is_new_assignment =
            self.request.member_epoch == JOIN_EPOCH || *assigned != before.current().assigned;
        let has_endpoint = member.metadata().user_endpoint.is_some();
        let had_endpoint = before.metadata().user_endpoint.is_some();
        if is_new_assignment && (has_endpoint || had_endpoint) {
            group.endpoint_epoch = group.endpoint_epoch.saturating_add(1);
        }

        // Resend the assignment if the member reports other tasks, because a response may be lost
        // (docs/design/groups.md#resent-assignments).
        let sends_assignment =
            is_new_assignment || owned(self.request).is_some_and(|owned| !owns_exactly(&owned, assigned));
        let sends_endpoints = group.endpoint_epoch != self.request.endpoint_information_epoch;

        StreamsGroupHeartbeatResponse {
            member_id: member_id.to_string(),
            member_epoch: *member_epoch,
            heartbeat_interval_ms: group.config.times.heartbeat_interval_ms,
            task_offset_interval_ms: group.config.task_offset_interval_ms,
            acceptable_recovery_lag: group.config.acceptable_recovery_lag,
            status: Some(status),
            active_tasks: sends_assignment.then(|| tasks(&assigned.active)),
            standby_tasks: sends_assignment.then(|| tasks(&assigned.standby)),
            warmup_tasks: sends_assignment.then(|| tasks(&assigned.warmup)),
            partitions_by_user_endpoint: sends_endpoints.then(|| group.partitions_by_endpoint(self.topics)),
            // As in Kafka, a group that is not yet written has no endpoint epoch.
            endpoint_information_epoch: if self.is_new { 0 } else { group.endpoint_epoch },
            ..StreamsGroupHeartbeatResponse::default()
        }
    }
}

impl Decision<'_> {
    /// Returns the group's topology. The first member that sends a topology sets it.
    ///
    /// Errors: the member sends a different topology.
    fn update_topology(
        &mut self,
        received: Option<&StreamsHeartbeatTopology>,
        budget: &MemoryBudget,
    ) -> Result<Arc<StreamsGroupTopologyValue>, ApiError> {
        let received = received.map(stored_topology);
        let known = self.group.topology.clone();
        match (known, received) {
            (Some(known), None) => Ok(known),
            // The member runs an older version of the application, and gets a stale topology status.
            (Some(known), Some(received)) if known.epoch > received.epoch => Ok(known),
            (Some(known), Some(received)) if is_same(&known, &received) => Ok(known),
            (Some(known), Some(received)) if known.epoch == received.epoch => Err(ApiError::new(
                ErrorCode::STREAMS_INVALID_TOPOLOGY_EPOCH,
                format!(
                    "The group already has another topology with the epoch {}. All members must run the same \
                     topology.",
                    known.epoch
                ),
            )),
            (Some(_), Some(_)) => Err(ApiError::invalid_request("Topology updates are not supported yet.")),
            (None, Some(received)) => {
                let topology = Arc::new(received);
                self.try_apply(
                    [Change::Own(OwnChange::Topology(Some(Arc::clone(&topology))))],
                    budget,
                    Growth::New,
                )?;
                Ok(topology)
            }
            (None, None) => Err(ErrorCode::UNKNOWN_SERVER_ERROR.into()),
        }
    }
}

/// Returns `true` if the topologies are equal, ignoring the order of subtopologies, of co-partition groups,
/// and of the topics in such a group. Kafka Streams takes those orders from hash tables.
fn is_same(known: &StreamsGroupTopologyValue, received: &StreamsGroupTopologyValue) -> bool {
    known.epoch == received.epoch && (known == received || sorted(known) == sorted(received))
}

fn sorted(topology: &StreamsGroupTopologyValue) -> StreamsGroupTopologyValue {
    let mut topology = topology.clone();
    topology.subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));

    for subtopology in &mut topology.subtopologies {
        for group in &mut subtopology.copartition_groups {
            group.source_topics.sort_unstable();
            group.repartition_source_topics.sort_unstable();
        }
        subtopology.copartition_groups.sort_by(|a, b| {
            let by_sources = a.source_topics.cmp(&b.source_topics);
            by_sources.then_with(|| a.repartition_source_topics.cmp(&b.repartition_source_topics))
        });
    }
    topology
}

/// Converts the topology of a request to its record value.
fn stored_topology(topology: &StreamsHeartbeatTopology) -> StreamsGroupTopologyValue {
    use crate::messages::{
        StreamsCopartitionGroup, StreamsHeartbeatTopicInfo, StreamsSubtopology, StreamsTopicConfig,
        StreamsTopicInfo,
    };
    let topics = |topics: &[StreamsHeartbeatTopicInfo]| {
        let topics = topics.iter().map(|topic| StreamsTopicInfo {
            name: topic.name.clone(),
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            topic_configs: topic
                .topic_configs
                .iter()
                .map(|config| StreamsTopicConfig { key: config.key.clone(), value: config.value.clone() })
                .collect(),
        });
        topics.collect()
    };

    let subtopologies = topology.subtopologies.iter().map(|subtopology| StreamsSubtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: subtopology.source_topics.clone(),
        source_topic_regex: subtopology.source_topic_regex.clone(),
        state_changelog_topics: topics(&subtopology.state_changelog_topics),
        repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
        repartition_source_topics: topics(&subtopology.repartition_source_topics),
        copartition_groups: subtopology
            .copartition_groups
            .iter()
            .map(|group| StreamsCopartitionGroup {
                source_topics: group.source_topics.clone(),
                source_topic_regex: group.source_topic_regex.clone(),
                repartition_source_topics: group.repartition_source_topics.clone(),
            })
            .collect(),
    });
    StreamsGroupTopologyValue { epoch: topology.epoch, subtopologies: subtopologies.collect() }
}

/// Returns the tasks that the member reports, if the request has them.
fn owned(request: &StreamsGroupHeartbeatRequest) -> Option<OwnedTasks<'_>> {
    Some(ByKind {
        active: request.active_tasks.as_deref()?,
        standby: request.standby_tasks.as_deref()?,
        warmup: request.warmup_tasks.as_deref()?,
    })
}

/// Checks that the tasks that the member reports exist in the topology, or were assigned to it. A source
/// topic may have been created again with fewer partitions, and the member has yet to revoke the others.
fn check_tasks(
    request: &StreamsGroupHeartbeatRequest,
    configured: &ConfiguredTopology,
    member: Option<&Member>,
) -> Result<(), ApiError> {
    let kinds = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    for StreamsOwnedTasks { subtopology_id: id, partitions } in kinds.into_iter().flatten().flatten() {
        let Some(count) = configured.task_counts.get(id) else {
            let message = format!("Subtopology {id} does not exist in the topology.");
            return Err(ApiError::invalid_request(message));
        };

        let is_held = |task: i32| member.is_some_and(|member| member.current().holds(id, task));
        if let Some(task) = partitions.iter().find(|task| !(0..*count).contains(*task) && !is_held(**task)) {
            return Err(ApiError::invalid_request(format!(
                "Task {task} for subtopology {id} is invalid. Number of tasks for this subtopology: {count}"
            )));
        }
    }
    Ok(())
}

/// Checks the member epoch of a request, in which the member reports `owned`.
fn check_epoch(
    current: &CurrentAssignment,
    epoch: i32,
    owned: Option<&OwnedTasks<'_>>,
) -> Result<(), ApiError> {
    let previous = is_covered(owned, &current.assigned).then_some(current.previous_member_epoch);
    modern::check_epoch::<StreamsGroup>(&KnownEpochs { current: current.member_epoch, previous }, epoch)
}

fn tasks(held: &HeldTasks) -> Vec<StreamsHeartbeatTasks> {
    let tasks = held.iter().map(|(subtopology_id, partitions)| StreamsHeartbeatTasks {
        subtopology_id: subtopology_id.clone(),
        partitions: partitions.keys().copied().collect(),
    });
    tasks.collect()
}
