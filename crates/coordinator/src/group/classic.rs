//! The classic group protocol: members join (JoinGroup) and agree on a protocol, and the group leader
//! distributes the assignment (SyncGroup).
//!
//! ```text
//!             first join            initial delay over            leader's Sync committed
//!   Empty ----------------> PreparingRebalance ----------> CompletingRebalance ----------> Stable
//!     ^                       |  ^         ^                       |                         |
//!     +-----------------------+  |         +-----------------------+-------------------------+
//!       no member joined         |           a member joined, left, changed or timed out
//!                                +-- waits for all members; from Empty, for the initial delay
//! ```
//!
//! Only the outcome of a rebalance is logged: a generation with its members and the assignments from the
//! leader's SyncGroup, or an empty generation. All other state is in memory, so a new coordinator starts from
//! the last outcome. Source: Kafka `ClassicGroup`, `GroupMetadataManager`; KIP-62, KIP-345, KIP-394, KIP-559,
//! KIP-814.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::budget::Reservation;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::Timestamp;

use super::coordinator::Shared;
use super::offsets::Committer;
use crate::host::RequestToken;
use crate::memory::MemoryBudget;
use crate::messages::{ErrorCode, JoinGroupRequestProtocol};
use crate::timers::Timer;

mod convert;
mod coverage;
mod describe;
mod heartbeat;
mod join;
mod leave;
mod loaded_members;
mod lost_epochs;
mod membership;
mod memory;
mod rebalance;
mod record;
mod snapshot;
mod static_member;
mod sync;

pub(super) use convert::{ClassicMemberView, ConvertedMember};
pub use describe::reduce_list_filters;
pub(super) use leave::response as leave_response;
pub(super) use static_member::{SKIP_ASSIGNMENT_FROM, StaticReplacement, is_lost_replacement};
pub(super) use sync::Assignments;

/// The protocol type of consumers. The coordinator cannot decode the subscriptions of other types, such as
/// `connect`.
pub(super) const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// Maximum number of pending member ids of a group. Beyond it the oldest id is evicted.
const PENDING_MEMBERS_MAX: usize = 10_000;

/// The state of a classic group. There is no `Dead` state, because a deleted group is removed from the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClassicState {
    /// The group has no members.
    Empty,
    /// The group waits for its members to join.
    PreparingRebalance,
    /// The group waits for the leader's assignment.
    CompletingRebalance,
    /// Every member has received its assignment, or can fetch it.
    Stable,
}

impl ClassicState {
    /// Returns the state's name on the wire.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// A JoinGroup request that waits for the join phase to complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct WaitingJoin {
    token: RequestToken,
    api_version: i16,
}

/// A member of a classic group.
#[derive(Debug)]
struct Member {
    group_instance_id: Option<String>,
    client_id: String,
    client_host: String,
    rebalance_timeout_ms: i32,
    session_timeout_ms: i32,
    /// The supported protocols, in order of preference. After a load only the selected protocol is known.
    protocols: Vec<JoinGroupRequestProtocol>,
    /// The member's latest assignment from the leader. It is kept during a rebalance, because a cooperative
    /// member keeps its partitions, and an upgrade of the group must know their owner (KAFKA-21645).
    assignment: Bytes,
    /// The member's epoch in the consumer group that was downgraded to this group, until the next generation.
    /// The member sends it as its generation.
    downgraded_epoch: Option<i32>,
    /// The generation with which the member was loaded from the log, until its next JoinGroup. The log has
    /// only its selected protocol, and lacks any rebalance that had not reached its SyncGroup.
    loaded_generation: Option<i32>,
    waiting_join: Option<WaitingJoin>,
    waiting_sync: Option<RequestToken>,
    /// The first JoinGroup response is pending, so the member may not know its id and cannot send heartbeats.
    is_new: bool,
    session: Timer,
    /// Updated by [`Member::update_memory`].
    memory: Reservation,
}

impl Member {
    /// Returns `true` if the member waits for a JoinGroup or SyncGroup response, so that its session must not
    /// expire.
    fn is_awaiting_response(&self) -> bool {
        !self.is_new && (self.waiting_join.is_some() || self.waiting_sync.is_some())
    }

    /// Returns the member's metadata for a protocol, or empty bytes if it does not support the protocol.
    fn metadata(&self, protocol_name: &str) -> Bytes {
        let found = self.protocols.iter().find(|protocol| protocol.name == protocol_name);
        found.map_or_else(Bytes::new, |protocol| protocol.metadata.clone())
    }

    /// Returns the distinct names of the member's protocols.
    fn protocol_names(&self) -> BTreeSet<&str> {
        self.protocols.iter().map(|protocol| protocol.name.as_str()).collect_set()
    }
}

/// The kind of join phase, which determines the action when the join timer expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JoinPhase {
    /// The initial rebalance delay of a group that was empty: it waits `delay_ms` for more members, and can
    /// extend the wait by at most `remaining_ms`.
    Initial { delay_ms: i32, remaining_ms: i32 },
    /// The members must rejoin. Those that have not when the timer expires are removed.
    Rejoin,
}

/// A group that uses the classic protocol.
#[derive(Debug)]
pub(super) struct ClassicGroup {
    pub(super) id: Arc<str>,
    state: ClassicState,
    /// The previous state, or `None` before the first transition.
    previous_state: Option<ClassicState>,
    /// Time of the last transition, or `None` if the group was loaded from an old record without it.
    state_timestamp: Option<Timestamp>,
    generation: i32,
    /// The group was loaded during the rebalance of a downgrade, and has had no generation since.
    has_lost_epochs: bool,
    /// `None` for a simple group, which only stores offsets.
    protocol_type: Option<String>,
    protocol_name: Option<String>,
    /// Member id of the leader. Invariant: if the group has members, the leader is one of them.
    leader: Option<Arc<str>>,
    /// The leader's current process has sent a SyncGroup to this coordinator.
    has_leader_synced: bool,
    /// Members by member id.
    members: BTreeMap<Arc<str>, Member>,
    /// Member id by instance id.
    static_members: BTreeMap<String, Arc<str>>,
    /// Pending member ids: returned with MEMBER_ID_REQUIRED and not yet used in a JoinGroup.
    pending_joins: BTreeMap<Arc<str>, Timer>,
    /// The ids of `pending_joins`, oldest first. May also contain ids that were removed from it.
    pending_order: VecDeque<Arc<str>>,
    /// Members that have not sent SyncGroup in this generation.
    pending_syncs: BTreeSet<Arc<str>>,
    /// Number of members that support each protocol.
    protocol_counts: BTreeMap<String, usize>,
    /// The union of the members' subscriptions, or `None` if their metadata cannot be decoded.
    subscribed_topics: Option<BTreeSet<String>>,
    /// Number of members with a pending JoinGroup.
    waiting_joins: usize,
    /// A member has joined since the initial delay began or was last extended.
    is_new_member_added: bool,
    join_phase: JoinPhase,
    join_timer: Timer,
    /// Generation for which `sync_timer` runs.
    sync_generation: i32,
    sync_timer: Timer,
    /// Memory of the group without `members` and `pending_joins`. Updated by [`ClassicGroup::update_memory`].
    pub(super) memory: Reservation,
    /// Memory of `pending_order` and `pending_joins`.
    pending_memory: Reservation,
}

impl ClassicGroup {
    /// Creates a group without members.
    pub(super) fn new(id: Arc<str>, now: Timestamp, budget: &MemoryBudget) -> Self {
        Self {
            memory: budget.charge(memory::GROUP_SIZE + id.len()),
            pending_memory: budget.charge(0),
            id,
            state: ClassicState::Empty,
            previous_state: None,
            state_timestamp: Some(now),
            generation: 0,
            has_lost_epochs: false,
            protocol_type: None,
            protocol_name: None,
            leader: None,
            has_leader_synced: false,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_joins: BTreeMap::new(),
            pending_order: VecDeque::new(),
            pending_syncs: BTreeSet::new(),
            protocol_counts: BTreeMap::new(),
            subscribed_topics: None,
            waiting_joins: 0,
            is_new_member_added: false,
            join_phase: JoinPhase::Rejoin,
            join_timer: Timer::default(),
            sync_generation: 0,
            sync_timer: Timer::default(),
        }
    }

    /// Returns `true` if the group is in the `Empty` state.
    pub(super) fn is_empty(&self) -> bool {
        self.state == ClassicState::Empty
    }

    /// Returns `true` if the protocol type is `consumer`.
    pub(super) fn is_consumer(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
    }

    /// Returns `true` if a member may be consuming `topic`. If the subscriptions of consumers cannot be
    /// decoded, that holds for every topic.
    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscribed_topics.as_ref().map_or(self.is_consumer(), |topics| topics.contains(topic))
    }

    /// Returns `true` if the group only stores offsets, and has never had a member.
    pub(super) fn is_simple(&self) -> bool {
        self.protocol_type.is_none()
    }

    /// Returns the start of the retention period of the group's offsets, or `None` if no offset may expire in
    /// the current state.
    pub(super) fn expiry_clock(&self) -> Option<ExpiryClock> {
        match self.state {
            // A simple group has no members, so only its commits show that it is in use.
            _ if self.protocol_type.is_none() => Some(ExpiryClock::Commit),
            ClassicState::Empty => {
                Some(self.state_timestamp.map_or(ExpiryClock::Commit, ExpiryClock::EmptySince))
            }

            // The caller can tell which topics the members still consume, and keeps the offsets of those.
            ClassicState::Stable if self.is_consumer() && self.subscribed_topics.is_some() => {
                Some(ExpiryClock::Commit)
            }
            _ => None,
        }
    }

    /// Checks that the member exists and owns `group_instance_id`. `generation` is the last one that it has
    /// received, if the request has it. Source: Kafka `ClassicGroup.validateMember`.
    fn validate_member(
        &self,
        member_id: &str,
        group_instance_id: Option<&str>,
        generation: Option<i32>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance_id) = group_instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(ErrorCode::UNKNOWN_MEMBER_ID),
                Some(current) if &**current != member_id => {
                    let owner = self.members.get(current);
                    let restored = owner.and_then(|owner| owner.loaded_generation.or(owner.downgraded_epoch));
                    let is_lost = restored.is_some_and(|restored| is_lost_replacement(generation, restored));
                    return Err(if is_lost {
                        ErrorCode::UNKNOWN_MEMBER_ID
                    } else {
                        ErrorCode::FENCED_INSTANCE_ID
                    });
                }
                Some(_) => {}
            }
        }

        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UNKNOWN_MEMBER_ID) }
    }

    /// Checks that `generation` is the current one of the member.
    ///
    /// After a downgrade, that may be a member epoch below the group's generation. ILLEGAL_GENERATION would
    /// make such a member drop its partitions without a commit, and their records would be processed twice.
    fn validate_generation(&self, member_id: &str, generation: i32) -> Result<(), ErrorCode> {
        let is_current = generation == self.generation
            || self.may_be_lost_epoch(generation)
            || self.members.get(member_id).is_some_and(|member| member.downgraded_epoch == Some(generation));
        if is_current { Ok(()) } else { Err(ErrorCode::ILLEGAL_GENERATION) }
    }

    /// Checks that `committer` may commit offsets. In the states in which a consumer polls, a commit also
    /// renews its session.
    /// Source: Kafka `ClassicGroup.validateOffsetCommit`, `OffsetMetadataManager.validateOffsetCommit`.
    pub(super) fn admit_commit(
        &mut self,
        shared: &mut Shared,
        committer: &Committer<'_>,
    ) -> Result<(), ErrorCode> {
        let Committer { member_id, group_instance_id, generation, is_transactional } = *committer;

        // A client that does not use group management, such as an admin tool, sends no generation. It may
        // commit while the group has no members.
        if generation < 0 && self.state == ClassicState::Empty {
            return Ok(());
        }

        // A committer that names a member must be that member, in the current generation. In a group with
        // members, only a transactional commit may be anonymous, because TxnOffsetCommit has no member id
        // before version 3.
        if generation >= 0 || !member_id.is_empty() || group_instance_id.is_some() {
            if has_bug(Bug::AcceptStaleCommits) {
                return Ok(());
            }
            self.validate_member(member_id, group_instance_id, Some(generation))?;
            self.validate_generation(member_id, generation)?;
        } else if !is_transactional {
            return Err(ErrorCode::UNKNOWN_MEMBER_ID);
        }

        if is_transactional {
            return Ok(());
        }

        // The member has the new generation, but not yet the assignment that goes with it.
        if self.state == ClassicState::CompletingRebalance {
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }

        self.renew_session(shared, member_id);
        Ok(())
    }

    fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    fn transition_to(&mut self, state: ClassicState, now: Timestamp) {
        use ClassicState::{CompletingRebalance, Empty, PreparingRebalance, Stable};
        let is_allowed = match state {
            PreparingRebalance => self.state != PreparingRebalance,
            CompletingRebalance | Empty => self.state == PreparingRebalance,
            Stable => self.state == CompletingRebalance,
        };
        assert!(is_allowed, "invalid group state transition from {} to {}", self.state.name(), state.name());

        self.previous_state = Some(self.state);
        self.state = state;
        self.state_timestamp = Some(now);
    }

    /// Returns the largest rebalance timeout of the members, in milliseconds.
    fn rebalance_timeout_ms(&self) -> i32 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0).max(0)
    }
}

/// The start of an offset's retention period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpiryClock {
    /// The commit time.
    Commit,
    /// The time at which the group became empty.
    EmptySince(Timestamp),
    /// The later of the commit time and this time.
    NotBefore(Timestamp),
}
