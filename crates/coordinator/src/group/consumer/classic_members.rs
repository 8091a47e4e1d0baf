//! Classic members of a consumer group: their requests, translated to the consumer protocol.
//!
//! ```text
//!   JoinGroup   a heartbeat with subscription and owned partitions; the generation is the member epoch
//!   SyncGroup   returns the assignment, like a heartbeat response
//!   Heartbeat   REBALANCE_IN_PROGRESS makes the member rejoin when it must revoke or can get partitions
//! ```
//! Source: Kafka `classicGroupJoinToConsumerGroup` and related methods.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::api_error::ApiError;
use ottla_metadata::config::MigrationPolicy;
use ottla_protocol::message::Message;
use ottla_protocol::wire::{Reader, Writer};

use super::super::classic::CONSUMER_PROTOCOL_TYPE;
use super::super::coordinator::{GroupCoordinator, Reply, Shared};
use super::super::error::{join_error, sync_error, unknown_member};
use super::super::interface::{GroupResponse, RequestContext};
use super::super::modern::{GroupMember, GroupUpdate, MemberTimer};
use super::super::rebalances::{RebalanceCause, RebalanceEvent};
use super::super::topics::TopicsView;
use super::change::MemberMetadata;
use super::heartbeat::sorted;
use super::member::{HeldPartitions, Member, MemberState, without_epochs};
use super::{ConsumerGroup, Decision};
use crate::host::RequestToken;
use crate::journal::WriteResult;
use crate::messages::{
    AssignedTopicPartition, ClassicMemberMetadata, ClassicProtocol, ConsumerProtocolAssignment,
    ConsumerProtocolSubscription, ErrorCode, HeartbeatRequest, HeartbeatResponse, HeartbeatTopicPartitions,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, MemberIdentity, MemberResponse, SyncGroupRequest,
    SyncGroupResponse,
};

/// First version of JoinGroup in which a dynamic member must join with an id from a MEMBER_ID_REQUIRED
/// response.
const KNOWN_MEMBER_ID_FROM: i16 = 4;
/// First version of LeaveGroup with a list of members.
const MANY_MEMBERS_FROM: i16 = 3;

impl GroupCoordinator {
    /// Handles a JoinGroup for a non-empty consumer group.
    pub(in super::super) fn join_consumer_group(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &JoinGroupRequest,
    ) {
        if let Err(RejectedJoin { member_id, code }) = self.join_classic_member(token, context, request) {
            self.shared.respond_join(token, join_error(&member_id, code, context.api_version));
        }
    }

    /// Adds or updates a classic member. On success, the response is sent when the records are committed.
    fn join_classic_member(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &JoinGroupRequest,
    ) -> Result<(), RejectedJoin> {
        let api_version = context.api_version;
        let Self { groups, shared, topics, .. } = self;
        let Some(group) = groups.get_mut::<ConsumerGroup>(&request.group_id) else { return Ok(()) };

        let reject = |error: ApiError| RejectedJoin { member_id: String::new(), code: error.code };
        let is_new = request.member_id.is_empty();
        check_join(group, shared, request).map_err(reject)?;

        // As in a classic group, a new dynamic member first gets an id, and then joins with it (KIP-394).
        let member_id: Arc<str> =
            if is_new { shared.member_ids.next_uuid().into() } else { request.member_id.as_str().into() };
        if is_new && request.group_instance_id.is_none() && api_version >= KNOWN_MEMBER_ID_FROM {
            return Err(RejectedJoin {
                member_id: member_id.to_string(),
                code: ErrorCode::MEMBER_ID_REQUIRED,
            });
        }

        let subscription = request.protocols.first().and_then(|first| read_subscription(&first.metadata));
        let Some(subscription) = subscription else {
            return Err(reject(ErrorCode::INCONSISTENT_GROUP_PROTOCOL.into()));
        };

        // If this member replaces the last one that uses the consumer protocol, the group is downgraded.
        let replaces_last = request
            .group_instance_id
            .as_deref()
            .is_some_and(|instance_id| group.may_downgrade_replacing(instance_id, &shared.config));

        let mut decision = Decision::new(group);
        let join = Join { context, request, subscription: &subscription };
        let result = join.decide(&mut decision, shared, topics, member_id, replaces_last);
        let mut update = decision.into_update(None);

        match result {
            Err(error) => {
                self.roll_back(update, error.code);
                Err(reject(error))
            }
            Ok((member_id, response)) => {
                let response = GroupResponse::JoinGroup(response);
                update.reply = Some(Reply { token, api_version, response });
                if replaces_last {
                    self.downgrade_replacing(update, &member_id, api_version);
                    return Ok(());
                }

                update.follow_up = Some(ClassicJoin {
                    member_id,
                    session_timeout_ms: request.session_timeout_ms,
                    rebalance_timeout_ms: request.rebalance_timeout_ms,
                });
                self.write_update(update);
                Ok(())
            }
        }
    }

    /// Handles a SyncGroup for a consumer group.
    pub(in super::super) fn sync_consumer_group(
        &mut self,
        token: RequestToken,
        api_version: i16,
        request: &SyncGroupRequest,
    ) {
        let Self { groups, shared, topics, .. } = self;
        let Some(group) = groups.get_mut::<ConsumerGroup>(&request.group_id) else { return };

        match group.sync(shared, topics, request) {
            Ok(response) => {
                // This update has no records. It delays the response until the state that it reflects is
                // committed.
                let response = GroupResponse::SyncGroup(response);
                let reply = Some(Reply { token, api_version, response });
                let update = GroupUpdate::<ConsumerGroup>::new(&group.id, reply);
                self.write_update(update);
            }
            Err(error) => shared.respond(token, GroupResponse::SyncGroup(sync_error(error.code))),
        }
    }

    /// Handles a Heartbeat for a consumer group.
    pub(in super::super) fn heartbeat_consumer_group(
        &mut self,
        token: RequestToken,
        api_version: i16,
        request: &HeartbeatRequest,
    ) {
        let Self { groups, shared, topics, .. } = self;
        let Some(group) = groups.get_mut::<ConsumerGroup>(&request.group_id) else { return };
        let response_with = |error: ErrorCode| {
            let error_code = error.into();
            GroupResponse::Heartbeat(HeartbeatResponse { error_code, ..HeartbeatResponse::default() })
        };

        let instance_id = request.group_instance_id.as_deref();
        let (id, member) = match group.classic_member(&request.member_id, instance_id, request.generation_id)
        {
            Ok(found) => found,
            Err(error) => return shared.respond(token, response_with(error.code)),
        };

        // All members may be classic. None of them is a leader that watches the topics, so only their
        // heartbeats can notice new partitions, and compute a target that is due (KAFKA-21458).
        let mut decision = Decision::new(group);
        if decision.group.may_topics_have_changed(topics) {
            decision.update_group_epoch(false, topics);
        }
        decision.update_target(shared, topics);

        let error = decision.group.classic_heartbeat(shared, &id, &member);
        let update = decision.into_update(Some(Reply { token, api_version, response: response_with(error) }));
        self.write_update(update);
    }

    /// Handles a LeaveGroup for a consumer group. An administrator may use it to remove members of either
    /// protocol.
    pub(in super::super) fn leave_consumer_group_classic(
        &mut self,
        token: RequestToken,
        api_version: i16,
        request: LeaveGroupRequest,
    ) {
        let Some(group) = self.groups.get::<ConsumerGroup>(&request.group_id) else { return };
        let group_id = Arc::clone(&group.id);
        let identities = if api_version >= MANY_MEMBERS_FROM {
            request.members
        } else {
            vec![MemberIdentity { member_id: request.member_id, ..MemberIdentity::default() }]
        };

        let mut leaving = Vec::new();
        let mut rebalances = Vec::new();
        let mut seen = BTreeSet::new();
        let mut members = Vec::with_capacity(identities.len());
        for identity in identities {
            let found = group.find_leaving(&identity);
            let error = found.as_ref().err().map_or(ErrorCode::NONE, |error| error.code);

            // A request may name a member twice. Both entries succeed, but it is removed once.
            if let Ok(id) = found
                && seen.insert(Arc::clone(&id))
            {
                let event = RebalanceEvent::new(group, RebalanceCause::MemberLeft, Some(&id));
                rebalances.push(event.with_reason(identity.reason.as_deref()));
                leaving.push(id);
            }

            members.push(MemberResponse {
                member_id: identity.member_id,
                group_instance_id: identity.group_instance_id,
                error_code: error.into(),
            });
        }

        let response = super::super::classic::leave_response(members, api_version);
        let reply = Some(Reply { token, api_version, response: GroupResponse::LeaveGroup(response) });
        self.fence_members(&group_id, &leaving, rebalances, reply);
    }

    /// Completes an update of a consumer group. A classic member whose join is committed must now send
    /// SyncGroup.
    pub(in super::super) fn finish_consumer(
        &mut self,
        update: &mut GroupUpdate<ConsumerGroup>,
        result: WriteResult,
    ) {
        self.shared.finish_reply(&mut update.reply, result);
        if result == WriteResult::Committed
            && let Some(join) = update.follow_up.take()
            && let Some(group) = self.groups.get_mut::<ConsumerGroup>(&update.group)
        {
            group.await_sync(&mut self.shared, &join);
        }
    }
}

/// A classic member that has joined a consumer group, with the timeouts that start when the join is
/// committed.
#[derive(Debug)]
pub(in super::super) struct ClassicJoin {
    pub(super) member_id: Arc<str>,
    pub(super) session_timeout_ms: i32,
    pub(super) rebalance_timeout_ms: i32,
}

/// The contents of the response to a JoinGroup that fails.
struct RejectedJoin {
    /// The new member id for MEMBER_ID_REQUIRED, and empty for every other error.
    member_id: String,
    code: ErrorCode,
}

/// Validates a JoinGroup against the group.
fn check_join(group: &ConsumerGroup, shared: &Shared, request: &JoinGroupRequest) -> Result<(), ApiError> {
    let config = &shared.config.consumer_groups;
    let inconsistent = ApiError::from(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    if config.migration_policy == MigrationPolicy::Disabled {
        return Err(inconsistent);
    }

    group.check_size(&request.member_id, request.group_instance_id.as_deref(), config.size_max)?;

    // The classic members must keep a protocol in common, because a downgrade selects one for all of them.
    let is_offered_by_all =
        |name: &str| group.classic_protocols.get(name).copied().unwrap_or(0) == group.classic_count;
    if request.protocol_type != CONSUMER_PROTOCOL_TYPE || request.protocols.is_empty() {
        return Err(inconsistent);
    }
    if request.protocols.iter().any(|protocol| is_offered_by_all(&protocol.name)) {
        return Ok(());
    }

    // The client retries, until the protocols of all members are known.
    if group.members.values().any(|member| group.may_lack_protocols(member)) {
        return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into());
    }
    Err(inconsistent)
}

/// Decodes a consumer's subscription. Returns `None` if it is malformed.
pub(in super::super) fn read_subscription(metadata: &[u8]) -> Option<ConsumerProtocolSubscription> {
    let mut reader = Reader::new(metadata);
    let version = reader.i16().ok()?;
    // Newer versions only add fields.
    let version = version.min(*ConsumerProtocolSubscription::VERSIONS.end());
    ConsumerProtocolSubscription::decode(&mut reader, version).ok()
}

/// The handler of one JoinGroup for a consumer group.
struct Join<'a> {
    context: &'a RequestContext,
    request: &'a JoinGroupRequest,
    subscription: &'a ConsumerProtocolSubscription,
}

impl Join<'_> {
    /// Applies the JoinGroup as a heartbeat, and returns the member's id and the response. `replaces_last` is
    /// set if the group is about to be downgraded, and so needs no new target assignment.
    fn decide(
        &self,
        decision: &mut Decision<'_>,
        shared: &mut Shared,
        topics: &mut TopicsView,
        member_id: Arc<str>,
        replaces_last: bool,
    ) -> Result<(Arc<str>, JoinGroupResponse), ApiError> {
        let (member_id, before) = self.find_member(decision, member_id)?;

        let change = |metadata: &MemberMetadata| {
            let next = self.metadata(metadata);
            (next != *metadata).then_some(next)
        };
        let subscription =
            decision.update_member(shared, topics, self.context, &member_id, &before, change)?;

        let owned = self.owned(topics);
        let has_changed = subscription.has_changed;
        if !replaces_last {
            decision.update_target(shared, topics);
            decision.reconcile(shared, topics, &member_id, has_changed, Some(&owned))?;
        } else if decision.group.target.epoch >= decision.group.group_epoch {
            // If the target is stale, the downgraded classic group rebalances anyway.
            decision.reconcile(shared, topics, &member_id, has_changed, Some(&owned))?;
        }

        let response = JoinGroupResponse {
            member_id: member_id.to_string(),
            generation_id: decision.group.members.get(&member_id).map_or(0, Member::epoch),
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.to_owned()),
            protocol_name: self.request.protocols.first().map(|protocol| protocol.name.clone()),
            ..JoinGroupResponse::default()
        };
        Ok((member_id, response))
    }

    /// Returns the id of the request's member, and the member as it was before the request. A static member
    /// without a member id replaces the owner of its instance id.
    fn find_member(
        &self,
        decision: &mut Decision<'_>,
        member_id: Arc<str>,
    ) -> Result<(Arc<str>, Member), ApiError> {
        match &self.request.group_instance_id {
            Some(instance_id) if self.request.member_id.is_empty() => {
                decision.join_static(member_id, instance_id, true)
            }
            Some(instance_id) => {
                let (id, member) = decision.group.known_classic_static_member(
                    &member_id,
                    instance_id,
                    self.subscription.generation_id,
                )?;
                Ok((Arc::clone(id), member.clone()))
            }
            None => {
                let known = decision.group.members.get(&member_id).cloned().unwrap_or_default();
                Ok((member_id, known))
            }
        }
    }

    /// Returns the member's metadata after the request. Fields that the request lacks keep their values.
    fn metadata(&self, before: &MemberMetadata) -> MemberMetadata {
        let request = self.request;
        let rack = self.subscription.rack_id.clone().filter(|rack| !rack.is_empty());
        let protocols = request.protocols.iter().map(|protocol| ClassicProtocol {
            name: protocol.name.clone(),
            metadata: protocol.metadata.clone(),
        });

        MemberMetadata {
            instance_id: request.group_instance_id.clone().or_else(|| before.instance_id.clone()),
            rack_id: rack.or_else(|| before.rack_id.clone()),
            client_id: self.context.client_id.clone(),
            client_host: self.context.client_host.clone(),
            subscribed_topic_names: sorted(&self.subscription.topics)
                .into_iter()
                .map(str::to_owned)
                .collect(),
            subscribed_topic_regex: Some(String::new()),
            rebalance_timeout_ms: match request.rebalance_timeout_ms {
                -1 => before.rebalance_timeout_ms,
                timeout_ms => timeout_ms,
            },
            // A classic member must not keep the vote of the process that it replaces.
            server_assignor: None,
            classic_member_metadata: Some(ClassicMemberMetadata {
                session_timeout_ms: request.session_timeout_ms,
                supported_protocols: protocols.collect(),
            }),
        }
    }

    /// Returns the member's owned partitions by topic id.
    fn owned(&self, topics: &TopicsView) -> Vec<HeartbeatTopicPartitions> {
        let owned = self.subscription.owned_partitions.iter().filter_map(|owned| {
            let topic_id = topics.topic(&owned.topic)?.id.0;
            Some(HeartbeatTopicPartitions { topic_id, partitions: owned.partitions.clone() })
        });
        owned.collect()
    }
}

impl ConsumerGroup {
    /// Returns `true` if a classic member may support more protocols than its record names, and must join
    /// again anyway. A classic group that was loaded and then upgraded knew only the selected protocol. The
    /// upgrade makes both epochs of a member equal, and they differ once it has advanced.
    pub(super) fn may_lack_protocols(&self, member: &Member) -> bool {
        let current = member.current();
        member.classic().is_some_and(|classic| classic.supported_protocols.len() == 1)
            && current.member_epoch == current.previous_member_epoch
            && current.member_epoch < self.group_epoch
    }

    /// Returns the member of a classic request, after checking its protocol and generation.
    fn classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(Arc<str>, Member), ApiError> {
        let (id, member) = match instance_id {
            None => self.member(member_id)?,
            Some(instance_id) => self.known_classic_static_member(member_id, instance_id, generation)?,
        };

        if member.classic().is_none() {
            let message = format!("Member {id} does not use the classic protocol.");
            return Err(ApiError::new(ErrorCode::UNKNOWN_MEMBER_ID, message));
        }
        if member.epoch() != generation {
            return Err(ErrorCode::ILLEGAL_GENERATION.into());
        }
        Ok((Arc::clone(id), member.clone()))
    }

    /// Handles a SyncGroup: returns the member's current assignment, or makes it rejoin for a newer target.
    fn sync(
        &mut self,
        shared: &mut Shared,
        topics: &TopicsView,
        request: &SyncGroupRequest,
    ) -> Result<SyncGroupResponse, ApiError> {
        let instance_id = request.group_instance_id.as_deref();
        let (id, member) = self.classic_member(&request.member_id, instance_id, request.generation_id)?;

        let classic = member.classic();

        // A consumer group names the member's first protocol in a JoinGroup response. But before an upgrade,
        // the classic group may have named any other one (KAFKA-21719).
        let mut protocols = classic.into_iter().flat_map(|classic| &classic.supported_protocols);
        let protocol = protocols
            .find(|protocol| request.protocol_name.as_ref().is_none_or(|name| *name == protocol.name));
        let Some(protocol) = protocol else { return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL.into()) };
        if request.protocol_type.as_ref().is_some_and(|name| name != CONSUMER_PROTOCOL_TYPE) {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL.into());
        }

        // A member that is revoking partitions has already rejoined, and rejoins once more when it is done.
        let current = member.current();
        if self.target.epoch > current.member_epoch && current.state != MemberState::UnrevokedPartitions {
            self.arm_join_timer(shared, &id, member.metadata().rebalance_timeout_ms);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS.into());
        }

        self.timers.cancel(shared, MemberTimer::Sync, &id);
        self.arm_session_timer(shared, &id, classic.map_or(0, |classic| classic.session_timeout_ms));
        Ok(SyncGroupResponse {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment: classic_assignment(&current.assigned, &protocol.metadata, topics),
            ..SyncGroupResponse::default()
        })
    }

    /// Renews the member's session. Returns REBALANCE_IN_PROGRESS if the member must rejoin, and NONE
    /// otherwise.
    fn classic_heartbeat(&mut self, shared: &mut Shared, id: &Arc<str>, member: &Member) -> ErrorCode {
        self.arm_session_timer(shared, id, member.classic().map_or(0, |classic| classic.session_timeout_ms));

        // A classic member advances towards its target only in a JoinGroup. So it must rejoin whenever it can
        // advance: to a newer target, by revoking partitions, or by taking some that others have released.
        let must_join = member.epoch() < self.target.epoch
            || match member.current().state {
                MemberState::UnrevokedPartitions => true,
                MemberState::UnreleasedPartitions => !self.waits_for_others(id, member),
                MemberState::Stable | MemberState::Unknown => false,
            };

        if !must_join {
            return ErrorCode::NONE;
        }

        self.arm_join_timer(shared, id, member.metadata().rebalance_timeout_ms);
        ErrorCode::REBALANCE_IN_PROGRESS
    }

    /// Returns `true` if another member still owns a partition of this member's target.
    fn waits_for_others(&self, member_id: &str, member: &Member) -> bool {
        let assigned = &member.current().assigned;
        self.target.get(member_id).iter().any(|(topic, partitions)| {
            let has = assigned.get(topic);
            partitions.iter().any(|partition| {
                !has.is_some_and(|has| has.contains_key(partition))
                    && self.owners.contains_key(&(*topic, *partition))
            })
        })
    }

    /// Returns the id of the member that a LeaveGroup names. An administrator may identify a static member by
    /// its instance id alone.
    fn find_leaving(&self, identity: &MemberIdentity) -> Result<Arc<str>, ApiError> {
        let (id, _) = match &identity.group_instance_id {
            None => self.member(&identity.member_id)?,
            Some(instance_id) if identity.member_id.is_empty() => {
                self.static_member(instance_id).ok_or_else(|| unknown_member(&self.id, instance_id))?
            }
            Some(instance_id) => self.known_static_member(&identity.member_id, instance_id)?,
        };
        Ok(Arc::clone(id))
    }
}

/// Encodes an assignment for a classic consumer, in the version of its subscription `metadata`.
pub(super) fn classic_assignment(assigned: &HeldPartitions, metadata: &[u8], topics: &TopicsView) -> Bytes {
    encode_assignment(&without_epochs(assigned), metadata, topics)
}

/// Like [`classic_assignment`], for partitions without epochs.
pub(super) fn encode_assignment(
    partitions: &super::change::Partitions,
    metadata: &[u8],
    topics: &TopicsView,
) -> Bytes {
    // The metadata begins with its version.
    let newest = *ConsumerProtocolAssignment::VERSIONS.end();
    let version = Reader::new(metadata).i16().unwrap_or(0).clamp(0, newest);

    let assigned = partitions.iter().filter_map(|(id, partitions)| {
        let topic = topics.image().topics.by_id(*id)?.name.to_string();
        Some(AssignedTopicPartition { topic, partitions: partitions.iter().copied().collect() })
    });
    let assignment =
        ConsumerProtocolAssignment { assigned_partitions: assigned.collect(), ..Default::default() };

    let mut writer = Writer::new();
    writer.i16(version);
    assignment.encode(&mut writer, version);
    writer.into_vec().into()
}
