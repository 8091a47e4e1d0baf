//! The classic group's side of the conversion to and from a consumer group.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::time::Timestamp;

use super::super::coordinator::Shared;
use super::super::rebalances::RebalanceCause;
use super::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, ClassicState, JoinPhase, Member};
use crate::host::Record;
use crate::memory::MemoryBudget;
use crate::messages::JoinGroupRequestProtocol;
use crate::timers::Timer;

/// The fields of a classic member that an upgrade to a consumer group carries over.
pub(in super::super) struct ClassicMemberView<'a> {
    pub(in super::super) id: &'a Arc<str>,
    pub(in super::super) group_instance_id: Option<&'a str>,
    pub(in super::super) client_id: &'a str,
    pub(in super::super) client_host: &'a str,
    pub(in super::super) rebalance_timeout_ms: i32,
    pub(in super::super) session_timeout_ms: i32,
    pub(in super::super) protocols: &'a [JoinGroupRequestProtocol],
    /// The member's metadata for a protocol that all members support.
    pub(in super::super) metadata: Bytes,
    pub(in super::super) assignment: &'a Bytes,
    /// The generation that the member sends. After a downgrade, it may be below that of the group.
    pub(in super::super) generation: i32,
}

/// A classic member of a consumer group, as carried over by a downgrade.
pub(in super::super) struct ConvertedMember {
    pub(in super::super) id: Arc<str>,
    pub(in super::super) group_instance_id: Option<String>,
    pub(in super::super) client_id: String,
    pub(in super::super) client_host: String,
    pub(in super::super) rebalance_timeout_ms: i32,
    pub(in super::super) session_timeout_ms: i32,
    /// Protocol names and metadata, in order of preference.
    pub(in super::super) protocols: Vec<(String, Bytes)>,
    pub(in super::super) assignment: Bytes,
    /// The member epoch.
    pub(in super::super) epoch: i32,
    /// The member may support more than `protocols`.
    pub(in super::super) may_lack_protocols: bool,
}

impl ClassicGroup {
    /// Returns the current generation id.
    pub(in super::super) fn generation(&self) -> i32 {
        self.generation
    }

    /// Returns `true` if the group is in the `Stable` state.
    pub(in super::super) fn is_stable(&self) -> bool {
        self.state == ClassicState::Stable
    }

    /// Returns the number of members.
    pub(in super::super) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Returns the members, ordered by id.
    pub(in super::super) fn views(&self) -> impl Iterator<Item = ClassicMemberView<'_>> {
        // The members have a protocol in common. But it need not be the selected one: none is selected before
        // the first generation, and a member that has joined since the last one may lack it (KAFKA-21467).
        let selected = self.protocol_name.clone().filter(|name| self.is_offered_by_all(name));
        let protocol_name = selected.unwrap_or_else(|| self.select_protocol());
        self.members.iter().map(move |(id, member)| ClassicMemberView {
            id,
            group_instance_id: member.group_instance_id.as_deref(),
            client_id: &member.client_id,
            client_host: &member.client_host,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            protocols: &member.protocols,
            metadata: member.metadata(&protocol_name),
            assignment: &member.assignment,
            generation: member.downgraded_epoch.unwrap_or(self.generation),
        })
    }

    /// Creates a stable group with `members`. Its timers are not started.
    pub(in super::super) fn from_consumer_group(
        id: Arc<str>,
        generation: i32,
        members: Vec<ConvertedMember>,
        now: Timestamp,
        budget: &MemoryBudget,
    ) -> Self {
        let mut group = Self::new(id, now, budget);
        group.generation = generation;
        group.protocol_type = Some(CONSUMER_PROTOCOL_TYPE.to_owned());
        for converted in members {
            group.add_converted(converted, budget);
        }

        if !group.members.is_empty() {
            group.state = ClassicState::Stable;
            group.protocol_name = Some(group.select_protocol());
        }

        group.update_subscribed_topics();
        group
    }

    fn add_converted(&mut self, converted: ConvertedMember, budget: &MemoryBudget) {
        let ConvertedMember { id, group_instance_id, assignment, .. } = converted;
        if let Some(instance_id) = &group_instance_id {
            self.static_members.insert(instance_id.clone(), Arc::clone(&id));
        }
        self.leader.get_or_insert_with(|| Arc::clone(&id));

        let protocols = converted.protocols.into_iter();
        let mut member = Member {
            group_instance_id,
            client_id: converted.client_id,
            client_host: converted.client_host,
            rebalance_timeout_ms: converted.rebalance_timeout_ms,
            session_timeout_ms: converted.session_timeout_ms,
            protocols: protocols
                .map(|(name, metadata)| JoinGroupRequestProtocol { name, metadata })
                .collect(),
            assignment,
            downgraded_epoch: Some(converted.epoch),
            loaded_generation: converted.may_lack_protocols.then_some(converted.epoch),
            waiting_join: None,
            waiting_sync: None,
            is_new: false,
            session: Timer::default(),
            memory: budget.charge(0),
        };
        member.update_memory();

        for name in member.protocol_names() {
            *self.protocol_counts.entry(name.to_owned()).or_default() += 1;
        }
        self.members.insert(id, member);
    }

    /// Encodes the current generation with the members' current assignments.
    pub(in super::super) fn to_stored_record(&self) -> Record {
        self.to_record(&self.assignments())
    }

    /// Starts the sessions of a downgraded group. It stays stable with a `leader`, and rebalances without
    /// one.
    pub(in super::super) fn begin_after_downgrade(&mut self, shared: &mut Shared, leader: Option<&Arc<str>>) {
        self.renew_all_sessions(shared);

        if let Some(leader) = leader {
            self.leader = Some(Arc::clone(leader));
        } else {
            let record = self.prepare_rebalance(shared);
            debug_assert!(
                record.is_none(),
                "a group with members that have yet to rejoin does not become empty"
            );
        }
    }

    /// Restarts the timers after the group's conversion was rolled back. Its pending requests have already
    /// failed with REBALANCE_IN_PROGRESS.
    pub(in super::super) fn resume(&mut self, shared: &mut Shared) {
        self.renew_all_sessions(shared);
        match self.state {
            ClassicState::PreparingRebalance => self.start_join_timer(shared, JoinPhase::Rejoin),
            ClassicState::CompletingRebalance if !self.members.is_empty() => {
                self.record_rebalance(shared, RebalanceCause::WriteFailed, None, None);
                // No member has a pending JoinGroup, so the join phase cannot complete here and no record
                // results.
                self.prepare_rebalance(shared);
            }
            ClassicState::CompletingRebalance | ClassicState::Stable | ClassicState::Empty => {}
        }
    }

    fn renew_all_sessions(&mut self, shared: &mut Shared) {
        for member_id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.renew_session(shared, &member_id);
        }
    }
}
