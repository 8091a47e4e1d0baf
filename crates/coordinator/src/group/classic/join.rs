//! JoinGroup for classic groups.

use std::sync::Arc;

use bytes::Bytes;

use super::super::consumer::{ConsumerGroup, read_subscription};
use super::super::coordinator::{Done, GroupCoordinator, Shared};
use super::super::error::join_error;
use super::super::interface::{GroupResponse, RequestContext};
use super::super::member_ids::PREFIX_SIZE_MAX;
use super::super::rebalances::RebalanceCause;
use super::super::share::ShareGroup;
use super::super::streams::StreamsGroup;
use super::super::topics::TopicsView;
use super::memory::admit_join;
use super::rebalance::EmptyGroupRecord;
use super::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, ClassicState, Member, WaitingJoin};
use crate::host::RequestToken;
use crate::messages::{ErrorCode, JoinGroupRequest};
use crate::timers::Timer;

/// Maximum time that a new member may wait in JoinGroup, in milliseconds. It cannot send heartbeats, and a
/// broken connection is not detected while a request is pending. Source: Kafka
/// `GroupCoordinatorConfig.CLASSIC_GROUP_NEW_MEMBER_JOIN_TIMEOUT_MS`.
const NEW_MEMBER_JOIN_TIMEOUT_MS: i32 = 5 * 60 * 1000;

/// First version in which a dynamic member must join with an id from a MEMBER_ID_REQUIRED response. Source:
/// KIP-394.
const KNOWN_MEMBER_ID_FROM: i16 = 4;

/// A validated JoinGroup request.
pub(super) struct Join<'a> {
    pub(super) token: RequestToken,
    pub(super) context: &'a RequestContext,
    pub(super) request: JoinGroupRequest,
    pub(super) topics: &'a TopicsView,
}

impl Join<'_> {
    pub(super) fn reject(&self, shared: &mut Shared, as_member_id: &str, error: ErrorCode) {
        shared.respond_join(self.token, join_error(as_member_id, error, self.context.api_version));
    }

    /// Returns the generation that a static consumer reports in its subscription.
    fn last_generation(&self) -> Option<i32> {
        if self.request.group_instance_id.is_none() || self.request.protocol_type != CONSUMER_PROTOCOL_TYPE {
            return None;
        }
        let subscription = read_subscription(&self.request.protocols.first()?.metadata)?;
        Some(subscription.generation_id)
    }

    pub(super) fn waiting(&self) -> WaitingJoin {
        WaitingJoin { token: self.token, api_version: self.context.api_version }
    }
}

impl GroupCoordinator {
    /// Handles a JoinGroup, responding at once or when the join phase completes. Source: Kafka
    /// `GroupMetadataManager.classicGroupJoinToClassicGroup`.
    pub(in super::super) fn join_group(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        mut request: JoinGroupRequest,
    ) {
        // Version 0 has no rebalance timeout, and the session timeout takes its place in every kind of group.
        // Source: Kafka `JoinGroupRequest.maybeOverrideRebalanceTimeout`.
        if context.api_version == 0 {
            request.rebalance_timeout_ms = request.session_timeout_ms;
        }

        let is_new_member = request.member_id.is_empty();

        // The group id may belong to another kind of group. A share group is never replaced, and a consumer
        // group with members serves classic members itself.
        if self.groups.contains::<ShareGroup>(&request.group_id) {
            let response = join_error("", ErrorCode::INCONSISTENT_GROUP_PROTOCOL, context.api_version);
            return self.shared.respond(token, GroupResponse::JoinGroup(response));
        }
        let is_empty_consumer =
            self.groups.get::<ConsumerGroup>(&request.group_id).map(ConsumerGroup::is_empty);
        if is_empty_consumer == Some(false) {
            return self.join_consumer_group(token, context, &request);
        }

        let group = self.groups.get::<ClassicGroup>(&request.group_id);
        if let Err(error) = admit_join(group, context, &request, &self.shared.memory) {
            return self
                .shared
                .respond_join(token, join_error(&request.member_id, error, context.api_version));
        }

        // A new member replaces an empty consumer group with a classic group.
        if is_empty_consumer == Some(true) && is_new_member {
            self.delete_empty_consumer_group(&request.group_id);
        }

        // The same holds for an empty streams group. One with members cannot serve classic members.
        match self.groups.get::<StreamsGroup>(&request.group_id).map(StreamsGroup::is_empty) {
            Some(false) => {
                let join = Join { token, context, request, topics: &self.topics };
                return join.reject(&mut self.shared, "", ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
            }
            Some(true) if is_new_member => self.delete_group(&request.group_id),
            Some(true) | None => {}
        }

        let Self { groups, shared, topics, .. } = self;
        let join = Join { token, context, request, topics };
        let is_new_group = !groups.contains::<ClassicGroup>(&join.request.group_id);
        if is_new_group {
            if !is_new_member {
                return join.reject(shared, &join.request.member_id, ErrorCode::UNKNOWN_MEMBER_ID);
            }
            let id = join.request.group_id.as_str().into();
            groups.insert(ClassicGroup::new(id, shared.now.wall, &shared.memory));
        }

        let group = groups
            .get_mut::<ClassicGroup>(&join.request.group_id)
            .expect("the group exists or was just created");
        let id = Arc::clone(&group.id);
        let record = if !group.accepts(&join.request.member_id, shared.config.groups.size_max) {
            join.reject(shared, "", ErrorCode::GROUP_MAX_SIZE_REACHED);
            group.remove_rejected(shared, &join.request.member_id)
        } else if is_new_member {
            group.join_new(shared, join)
        } else {
            group.join_existing(shared, join)
        };

        if let Some(record) = record {
            self.write_group(record, Done::Nothing);
        } else if is_new_group {
            // A new group needs a record to exist, even if that record is empty.
            let record = group.to_empty_record();
            self.write_group(record, Done::GroupCreated { group: id, reply: None });
        }
    }
}

impl ClassicGroup {
    /// Returns `true` if the group has capacity for the member. During a rebalance only members that have
    /// rejoined count, so after the limit is lowered the last ones to rejoin are removed. Source: Kafka
    /// `GroupMetadataManager.acceptJoiningMember`.
    fn accepts(&self, member_id: &str, size_max: usize) -> bool {
        let member = self.members.get(member_id);
        match self.state {
            ClassicState::Empty => true,
            ClassicState::PreparingRebalance => {
                member.is_some_and(|member| member.waiting_join.is_some()) || self.waiting_joins < size_max
            }
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                member.is_some() || self.members.len() < size_max
            }
        }
    }

    /// Removes a member or pending member id that was rejected because the group is full.
    fn remove_rejected(&mut self, shared: &mut Shared, member_id: &str) -> EmptyGroupRecord {
        self.remove_pending(shared, member_id);
        self.remove_member(shared, member_id, ErrorCode::UNKNOWN_MEMBER_ID);
        self.maybe_complete_join(shared)
    }

    /// Handles a JoinGroup without a member id. Source: Kafka `classicGroupJoinNewMember`.
    fn join_new(&mut self, shared: &mut Shared, join: Join<'_>) -> EmptyGroupRecord {
        if !self.supports_protocols(&join.request.protocol_type, &join.request.protocols)
            && !self.fits_by_replacing(&join.request)
        {
            return self.reject_protocols(shared, &join, "");
        }

        let prefix = join.request.group_instance_id.as_deref().unwrap_or(&join.context.client_id);
        if prefix.len() > PREFIX_SIZE_MAX {
            join.reject(shared, "", ErrorCode::INVALID_REQUEST);
            return None;
        }
        let member_id = self.unused_member_id(shared, prefix);

        if let Some(instance_id) = &join.request.group_instance_id {
            return match self.static_members.get(instance_id).cloned() {
                Some(old_member_id) => self.replace_static_member(shared, join, &old_member_id, &member_id),
                None => self.join_as(shared, join, &member_id),
            };
        }

        // Without a round trip, each retry of a JoinGroup that timed out would add another member. So a
        // client that supports it first gets an id, and joins with that id. A static member has its instance
        // id for this purpose.
        if join.context.api_version < KNOWN_MEMBER_ID_FROM {
            return self.join_as(shared, join, &member_id);
        }
        self.add_pending(shared, &member_id, join.request.session_timeout_ms);
        join.reject(shared, &member_id, ErrorCode::MEMBER_ID_REQUIRED);
        None
    }

    fn unused_member_id(&self, shared: &mut Shared, prefix: &str) -> Arc<str> {
        loop {
            let id: Arc<str> = shared.member_ids.next(prefix).into();
            // An earlier coordinator with the same seed may have generated the same id.
            if !self.members.contains_key(&id) && !self.pending_joins.contains_key(&id) {
                return id;
            }
        }
    }

    /// Handles a JoinGroup with a member id. Source: Kafka `classicGroupJoinExistingMember`.
    fn join_existing(&mut self, shared: &mut Shared, join: Join<'_>) -> EmptyGroupRecord {
        let request = &join.request;
        let member_id: Arc<str> = request.member_id.as_str().into();
        if !self.supports_protocols(&request.protocol_type, &request.protocols) {
            return self.reject_protocols(shared, &join, &member_id);
        }

        if self.pending_joins.contains_key(&member_id) {
            if request.group_instance_id.is_some() {
                // Only dynamic members get pending member ids.
                join.reject(shared, "", ErrorCode::UNKNOWN_SERVER_ERROR);
                return None;
            }
            return self.join_as(shared, join, &member_id);
        }

        if let Err(error) =
            self.validate_member(&member_id, request.group_instance_id.as_deref(), join.last_generation())
        {
            join.reject(shared, &member_id, error);
            return None;
        }

        let is_unchanged = self.members[&member_id].protocols == request.protocols;
        match self.state {
            ClassicState::PreparingRebalance => self.rejoin(shared, join, &member_id),
            // The member may have missed the response to its previous JoinGroup.
            ClassicState::CompletingRebalance if is_unchanged => {
                shared.respond_join(join.token, self.join_response(&member_id, join.context.api_version));
                None
            }
            // The leader always triggers a rebalance: it may need one for reasons that its metadata does not
            // show.
            ClassicState::Stable if is_unchanged && !self.is_leader(&member_id) => {
                self.renew_session(shared, &member_id);
                shared.respond_join(join.token, self.join_response(&member_id, join.context.api_version));
                None
            }
            ClassicState::CompletingRebalance | ClassicState::Stable => self.rejoin(shared, join, &member_id),
            ClassicState::Empty => unreachable!("an empty group has no valid member"),
        }
    }

    /// Adds a new member and starts or advances the rebalance. Source: Kafka
    /// `addMemberThenRebalanceOrCompleteJoin`.
    fn join_as(&mut self, shared: &mut Shared, join: Join<'_>, member_id: &Arc<str>) -> EmptyGroupRecord {
        let member = Member {
            group_instance_id: join.request.group_instance_id.clone(),
            client_id: join.context.client_id.clone(),
            client_host: join.context.client_host.clone(),
            rebalance_timeout_ms: join.request.rebalance_timeout_ms,
            session_timeout_ms: join.request.session_timeout_ms,
            waiting_join: Some(join.waiting()),
            protocols: join.request.protocols,
            assignment: Bytes::new(),
            downgraded_epoch: None,
            loaded_generation: None,
            waiting_sync: None,
            is_new: true,
            session: Timer::default(),
            memory: shared.memory.charge(0),
        };
        // This flag extends the initial delay, and has no other use. The first member, which finds the group
        // empty, does not set it.
        self.is_new_member_added = self.state == ClassicState::PreparingRebalance;
        self.add_member(shared, member_id, member, &join.request.protocol_type);

        if let Some(member) = self.members.get_mut(member_id) {
            Self::arm_session(&self.id, shared, member_id, member, NEW_MEMBER_JOIN_TIMEOUT_MS);
        }

        let reason = join.request.reason.as_deref();
        self.record_rebalance(shared, RebalanceCause::MemberJoined, Some(member_id), reason);
        self.rebalance(shared)
    }

    /// Updates a known member and starts or advances the rebalance. Source: Kafka
    /// `updateMemberThenRebalanceOrCompleteJoin`.
    fn rejoin(&mut self, shared: &mut Shared, join: Join<'_>, member_id: &Arc<str>) -> EmptyGroupRecord {
        let waiting = join.waiting();
        let rebalance_timeout_ms = join.request.rebalance_timeout_ms;
        let JoinGroupRequest { protocols, session_timeout_ms, reason, .. } = join.request;

        if self.state != ClassicState::PreparingRebalance {
            let cause = if self.has_other_topics(member_id, &protocols) {
                RebalanceCause::SubscriptionChanged
            } else {
                RebalanceCause::MemberRejoined
            };
            self.record_rebalance(shared, cause, Some(member_id), reason.as_deref());
        }

        self.update_member(member_id, protocols, rebalance_timeout_ms, session_timeout_ms);
        self.wait_in_join(shared, member_id, waiting);
        self.rebalance(shared)
    }
}
