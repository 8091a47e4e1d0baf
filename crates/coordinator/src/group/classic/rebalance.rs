//! The join phase of a classic rebalance, from PreparingRebalance to the new generation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;

use super::super::coordinator::{Shared, TimerKey};
use super::super::error::join_protocol_name;
use super::super::rebalances::RebalanceCause;
use super::{ClassicGroup, ClassicState, JoinPhase};
use crate::host::Record;
use crate::messages::{ErrorCode, JoinGroupRequestProtocol, JoinGroupResponse, JoinGroupResponseMember};

/// The record to write, if a step of a rebalance left the group empty.
pub(in super::super) type EmptyGroupRecord = Option<Record>;

/// Minimum time to wait for absent static members, in milliseconds, whatever their rebalance timeout is. A
/// timeout of 0 would restart the wait in an endless loop.
const ABSENT_WAIT_MS_MIN: i32 = 1_000;
/// Maximum number of topic names that are read from the distinct subscriptions of a group. A larger group
/// counts as subscribed to every topic, like one whose subscriptions cannot be read.
const SUBSCRIBED_NAMES_MAX: usize = 500_000;

impl ClassicGroup {
    /// Starts a rebalance, or tries to complete the join phase of the current one.
    pub(in super::super) fn rebalance(&mut self, shared: &mut Shared) -> EmptyGroupRecord {
        if self.state == ClassicState::PreparingRebalance {
            self.maybe_complete_join(shared)
        } else {
            self.prepare_rebalance(shared)
        }
    }

    /// Starts a rebalance. An empty group waits for the initial delay; any other group waits for all its
    /// members.
    /// Source: Kafka `GroupMetadataManager.prepareRebalance`.
    pub(super) fn prepare_rebalance(&mut self, shared: &mut Shared) -> EmptyGroupRecord {
        // An assignment for the generation that is now ending must not reach any member.
        if self.state == ClassicState::CompletingRebalance {
            self.fail_pending_syncs(shared, ErrorCode::REBALANCE_IN_PROGRESS);
        }
        self.pending_syncs.clear();
        shared.timers.cancel(&mut self.sync_timer);

        let is_initial = self.state == ClassicState::Empty;
        self.transition_to(ClassicState::PreparingRebalance, shared.now.wall);
        if is_initial {
            self.is_new_member_added = false;

            // More members are likely to start at about the same time. Waiting for them saves a rebalance for
            // each. The total wait is bounded by the rebalance timeout.
            let delay_ms = shared.config.groups.initial_rebalance_delay_ms;
            let remaining_ms = self.rebalance_timeout_ms().saturating_sub(delay_ms).max(0);
            self.start_join_timer(shared, JoinPhase::Initial { delay_ms, remaining_ms });
            return None;
        }

        if self.have_all_members_joined() {
            return self.complete_join(shared);
        }
        self.start_join_timer(shared, JoinPhase::Rejoin);
        None
    }

    /// Completes the join phase if all members have joined and no member id is pending, except during the
    /// initial delay.
    pub(super) fn maybe_complete_join(&mut self, shared: &mut Shared) -> EmptyGroupRecord {
        let is_initial = self.previous_state == Some(ClassicState::Empty);
        if self.state == ClassicState::PreparingRebalance && !is_initial && self.have_all_members_joined() {
            self.complete_join(shared)
        } else {
            None
        }
    }

    /// Like [`Self::maybe_complete_join`], after a member or pending member id has expired. It also applies
    /// during the initial delay, so that a group without remaining members becomes empty at once.
    /// Source: Kafka `removeMemberAndUpdateClassicGroup`, `removePendingMemberAndUpdateClassicGroup`.
    pub(super) fn maybe_complete_join_after_expiry(&mut self, shared: &mut Shared) -> EmptyGroupRecord {
        if self.state == ClassicState::PreparingRebalance && self.have_all_members_joined() {
            self.complete_join(shared)
        } else {
            None
        }
    }

    fn have_all_members_joined(&self) -> bool {
        self.waiting_joins == self.members.len() && self.pending_joins.is_empty()
    }

    pub(super) fn start_join_timer(&mut self, shared: &mut Shared, phase: JoinPhase) {
        let timeout_ms = match phase {
            JoinPhase::Initial { delay_ms, .. } => delay_ms,
            JoinPhase::Rejoin => self.rebalance_timeout_ms(),
        };
        self.join_phase = phase;
        let key = || TimerKey::Join(Arc::clone(&self.id));
        shared.timers.arm(&mut self.join_timer, shared.now.mono, timeout_ms.into(), key);
    }

    /// Handles the expiry of the join timer.
    pub(super) fn end_join_phase(&mut self, shared: &mut Shared) -> EmptyGroupRecord {
        if self.state != ClassicState::PreparingRebalance {
            return None;
        }

        // Extend the initial delay as long as members keep arriving.
        match self.join_phase {
            JoinPhase::Initial { delay_ms, remaining_ms } if self.is_new_member_added && remaining_ms > 0 => {
                self.is_new_member_added = false;
                let next = JoinPhase::Initial {
                    delay_ms: shared.config.groups.initial_rebalance_delay_ms.min(remaining_ms),
                    remaining_ms: remaining_ms.saturating_sub(delay_ms).max(0),
                };
                self.start_join_timer(shared, next);
                None
            }
            JoinPhase::Initial { .. } | JoinPhase::Rejoin => self.complete_join(shared),
        }
    }

    /// Completes the join phase: removes dynamic members that have not rejoined, and starts the next
    /// generation. Source: Kafka `completeClassicGroupJoin`.
    fn complete_join(&mut self, shared: &mut Shared) -> EmptyGroupRecord {
        shared.timers.cancel(&mut self.join_timer);

        // A static member keeps its place until its session expires, even if it has not rejoined.
        let is_absent =
            |member: &super::Member| member.waiting_join.is_none() && member.group_instance_id.is_none();
        let absent = self.members.iter().filter(|(_, member)| is_absent(member));
        for member_id in absent.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            self.record_rebalance(shared, RebalanceCause::RebalanceTimeout, Some(&member_id), None);
            self.remove_member(shared, &member_id, ErrorCode::UNKNOWN_MEMBER_ID);
        }

        if !self.elect_joined_leader() && !self.members.is_empty() {
            // Only static members remain, and none has rejoined. Wait until one does or their sessions
            // expire.
            self.join_phase = JoinPhase::Rejoin;
            let timeout_ms = self.rebalance_timeout_ms().max(ABSENT_WAIT_MS_MIN);
            let key = || TimerKey::Join(Arc::clone(&self.id));
            shared.timers.arm(&mut self.join_timer, shared.now.mono, timeout_ms.into(), key);
            return None;
        }

        self.generation = self.generation.wrapping_add(1);
        self.has_lost_epochs = false;
        self.pending_syncs.clear();

        // An empty generation has no SyncGroup, so it is logged here.
        if self.members.is_empty() {
            self.protocol_name = None;
            self.update_subscribed_topics();
            self.transition_to(ClassicState::Empty, shared.now.wall);
            return Some(self.to_record(&BTreeMap::new()));
        }

        self.protocol_name = Some(self.select_protocol());
        self.update_subscribed_topics();
        self.transition_to(ClassicState::CompletingRebalance, shared.now.wall);
        self.complete_pending_joins(shared);
        None
    }

    /// Keeps the leader if it has rejoined, or else elects a member that has. Returns `false` if no member
    /// has.
    fn elect_joined_leader(&mut self) -> bool {
        let waits = |id: &Arc<str>| self.members.get(id).is_some_and(|member| member.waiting_join.is_some());
        if self.leader.as_ref().is_some_and(waits) {
            return true;
        }

        let joined = self.members.iter().find(|(_, member)| member.waiting_join.is_some());
        if let Some(id) = joined.map(|(id, _)| Arc::clone(id)) {
            self.leader = Some(id);
            return true;
        }
        false
    }

    /// Responds to the pending JoinGroup requests with the new generation, and starts the timer within which
    /// every member must send SyncGroup.
    fn complete_pending_joins(&mut self, shared: &mut Shared) {
        for member_id in self.members.keys().cloned().collect::<Vec<_>>() {
            if let Some(join) = self.take_join(&member_id) {
                let response = self.join_response(&member_id, join.api_version);
                shared.respond_join(join.token, response);
            }
            self.renew_session(shared, &member_id);
            if let Some(member) = self.members.get_mut(&member_id) {
                member.is_new = false;
                member.downgraded_epoch = None;
            }
            self.pending_syncs.insert(member_id);
        }

        debug_assert_eq!(self.waiting_joins, 0, "a JoinGroup is pending after the join phase");

        self.sync_generation = self.generation;
        let timeout_ms = self.rebalance_timeout_ms();
        let key = || TimerKey::Sync(Arc::clone(&self.id));
        shared.timers.arm(&mut self.sync_timer, shared.now.mono, timeout_ms.into(), key);
    }

    /// Builds a member's JoinGroup response for the current generation. Only the leader's lists the members.
    pub(super) fn join_response(&self, member_id: &str, api_version: i16) -> JoinGroupResponse {
        JoinGroupResponse {
            error_code: ErrorCode::NONE.into(),
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: join_protocol_name(self.protocol_name.as_deref(), api_version),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            member_id: member_id.to_owned(),
            members: if self.is_leader(member_id) { self.response_members() } else { Vec::new() },
            ..JoinGroupResponse::default()
        }
    }

    fn response_members(&self) -> Vec<JoinGroupResponseMember> {
        let protocol_name = self.protocol_name.as_deref().unwrap_or_default();
        let members = self.members.iter().map(|(id, member)| JoinGroupResponseMember {
            member_id: id.to_string(),
            group_instance_id: member.group_instance_id.clone(),
            metadata: member.metadata(protocol_name),
        });
        members.collect()
    }

    /// Returns `true` if a member with this protocol type and these protocols is compatible with the group.
    pub(super) fn supports_protocols(
        &self,
        protocol_type: &str,
        protocols: &[JoinGroupRequestProtocol],
    ) -> bool {
        if self.state == ClassicState::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }

        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|protocol| self.is_offered_by_all(&protocol.name))
    }

    pub(super) fn is_offered_by_all(&self, protocol_name: &str) -> bool {
        self.protocol_counts.get(protocol_name).copied().unwrap_or(0) == self.members.len()
    }

    /// Returns the protocol with the most votes. Each member votes for its first protocol that all members
    /// support, and the leader's preference breaks ties. Source: Kafka `ClassicGroup.selectProtocol`, where
    /// ties are arbitrary.
    pub(super) fn select_protocol(&self) -> String {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let vote = member.protocols.iter().find(|protocol| self.is_offered_by_all(&protocol.name));
            if let Some(protocol) = vote {
                *votes.entry(&protocol.name).or_default() += 1;
            }
        }

        // A protocol with a vote is supported by all members, so the leader's list contains it.
        let most = votes.values().max().copied().unwrap_or(0);
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id));
        let preferred = leader.into_iter().flat_map(|member| &member.protocols);
        let winner =
            preferred.map(|protocol| protocol.name.as_str()).find(|name| votes.get(name) == Some(&most));
        winner.unwrap_or_default().to_owned()
    }

    /// Recomputes the subscribed topics after a change of the members or of the protocol.
    pub(super) fn update_subscribed_topics(&mut self) {
        self.subscribed_topics = self.read_subscribed_topics();
        self.update_memory();
    }

    /// Returns the union of the subscriptions, or `None` if the protocol type is not `consumer` or the
    /// metadata cannot be decoded.
    fn read_subscribed_topics(&self) -> Option<BTreeSet<String>> {
        if !self.is_consumer() {
            return None;
        }

        if self.members.is_empty() {
            return Some(BTreeSet::new());
        }

        // Members often have identical metadata, which is decoded only once.
        let protocol_name = self.protocol_name.as_deref()?;
        let subscriptions = self.members.values().map(|member| member.metadata(protocol_name)).collect_set();

        let mut topics = BTreeSet::new();
        let mut count = 0;
        for subscription in subscriptions {
            let names = super::record::subscribed_topics(&subscription)?;
            count += names.len();
            if count > SUBSCRIBED_NAMES_MAX {
                return None;
            }
            topics.extend(names);
        }
        Some(topics)
    }
}
