//! The causes of rebalances, and a bounded history of them for operators.
//!
//! The history is not logged state: it starts empty on a new coordinator, and replay adds nothing to it. An
//! event of a modern group is recorded when its records are committed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_protocol::time::Timestamp;

use super::coordinator::GroupCoordinator;
use super::groups::Groups;
use super::snapshot::{MemberLabel, Observable, shorten};

/// Maximum number of events of one group.
const GROUP_EVENTS_MAX: usize = 32;
/// Maximum number of events of one coordinator, which take at most 1 KB each. The oldest one is evicted.
const EVENTS_MAX: usize = 1_024;
/// Maximum size of a client's reason in bytes. Source: Kafka `JoinGroupRequest.maybeTruncateReason`.
const REASON_SIZE_MAX: usize = 255;
/// Text in the reason of a consumer that leaves because it has exceeded `max.poll.interval.ms`. Source: Kafka
/// `AbstractCoordinator.handlePollTimeoutExpiry`.
const POLL_TIMEOUT_REASON: &str = "poll timeout has expired";

/// The kind of event that starts or prolongs a rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebalanceCause {
    /// A new member joined.
    MemberJoined,
    /// A member of a classic group sent JoinGroup again, with the same subscription.
    MemberRejoined,
    /// A member left, or an administrator removed it.
    MemberLeft,
    /// A member left, with the reason that it has exceeded `max.poll.interval.ms`.
    PollTimeout,
    /// A member sent no heartbeat within its session timeout.
    SessionTimeout,
    /// A member did not rejoin, or did not revoke its partitions, within its rebalance timeout.
    RebalanceTimeout,
    /// A member did not send SyncGroup within its rebalance timeout.
    SyncTimeout,
    /// A member changed its subscription.
    SubscriptionChanged,
    /// A member changed its metadata: its assignor, or in a streams group its endpoint or its tags.
    MemberChanged,
    /// A new process took over the instance id of a static member.
    StaticMemberReplaced,
    /// The subscribed topics or their partitions changed.
    TopicsChanged,
    /// Partitions of a share group were initialized, and can be assigned.
    PartitionsInitialized,
    /// A config of the group or of the broker changed.
    ConfigChanged,
    /// The coordinator failed to write the group's records.
    WriteFailed,
}

impl RebalanceCause {
    /// Returns the cause in the words of the log and the console.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::MemberJoined => "member joined",
            Self::MemberRejoined => "member rejoined",
            Self::MemberLeft => "member left",
            Self::PollTimeout => "member exceeded max.poll.interval.ms",
            Self::SessionTimeout => "session timed out",
            Self::RebalanceTimeout => "rebalance timed out",
            Self::SyncTimeout => "SyncGroup timed out",
            Self::SubscriptionChanged => "subscription changed",
            Self::MemberChanged => "member metadata changed",
            Self::StaticMemberReplaced => "static member replaced",
            Self::TopicsChanged => "topic metadata changed",
            Self::PartitionsInitialized => "share partitions initialized",
            Self::ConfigChanged => "config changed",
            Self::WriteFailed => "coordinator write failed",
        }
    }
}

/// One event that starts or prolongs a rebalance. The events of one rebalance have the same epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebalanceEvent {
    /// The wall-clock time of the event; for a modern group, the time at which its records were committed.
    pub at: Timestamp,
    /// The generation or group epoch that results.
    pub epoch: i32,
    /// `false` for the replacement of a static member that keeps the epoch and the assignment.
    pub has_new_epoch: bool,
    /// The kind of event.
    pub cause: RebalanceCause,
    /// The member that caused it.
    pub member: Option<MemberLabel>,
    /// The client's reason, shortened. It may name topics. Source: KIP-800.
    pub reason: Option<Box<str>>,
    /// Number of members, including the one that joins or leaves.
    pub member_count: usize,
    /// Position among the events of the coordinator.
    sequence: u64,
}

impl RebalanceEvent {
    /// Creates an event. Call it while the member is in the group, and before the epoch is increased.
    pub(super) fn new(group: &dyn Observable, cause: RebalanceCause, member_id: Option<&str>) -> Self {
        Self {
            at: Timestamp::NONE,
            epoch: group.current_epoch().saturating_add(1),
            has_new_epoch: true,
            cause,
            member: member_id.and_then(|id| group.label(id)),
            reason: None,
            member_count: group.size(),
            sequence: 0,
        }
    }

    /// Creates the event for a static member that is replaced without a rebalance.
    pub(super) fn static_replacement(group: &dyn Observable, member_id: &str) -> Self {
        let event = Self::new(group, RebalanceCause::StaticMemberReplaced, Some(member_id));
        Self { epoch: group.current_epoch(), has_new_epoch: false, ..event }
    }

    /// Adds the reason from a JoinGroup or LeaveGroup request.
    pub(super) fn with_reason(mut self, reason: Option<&str>) -> Self {
        self.reason =
            reason.filter(|reason| !reason.is_empty()).map(|reason| shorten(reason, REASON_SIZE_MAX));
        let is_poll_timeout = self.reason.as_ref().is_some_and(|reason| reason.contains(POLL_TIMEOUT_REASON));
        if self.cause == RebalanceCause::MemberLeft && is_poll_timeout {
            self.cause = RebalanceCause::PollTimeout;
        }
        self
    }
}

/// The rebalances of one group since its coordinator was loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RebalanceHistory {
    /// Number of rebalances.
    pub count: u64,
    /// The latest events, oldest first.
    pub events: VecDeque<Arc<RebalanceEvent>>,
    /// The epoch of the last counted rebalance.
    counted_epoch: Option<i32>,
}

/// The histories of all groups of a coordinator.
#[derive(Debug, Default)]
pub(super) struct Rebalances {
    histories: BTreeMap<Arc<str>, Arc<RebalanceHistory>>,
    /// The group of each event in `histories`, by sequence.
    order: BTreeMap<u64, Arc<str>>,
    next_sequence: u64,
    /// The events that the host has not polled yet.
    unreported: VecDeque<(Arc<str>, Arc<RebalanceEvent>)>,
}

impl Rebalances {
    pub(super) fn history(&self, group: &str) -> Option<&Arc<RebalanceHistory>> {
        self.histories.get(group)
    }

    /// Adds `event` to the history of `group`, and queues it for the host.
    pub(super) fn record(&mut self, group: &Arc<str>, event: RebalanceEvent, now: Timestamp) {
        let event = Arc::new(RebalanceEvent { at: now, sequence: self.next_sequence, ..event });
        self.next_sequence += 1;
        self.order.insert(event.sequence, Arc::clone(group));

        // Several events may lead to the same epoch, and count as one rebalance.
        let history = Arc::make_mut(self.histories.entry(Arc::clone(group)).or_default());
        if event.has_new_epoch && history.counted_epoch.replace(event.epoch) != Some(event.epoch) {
            history.count += 1;
        }

        history.events.push_back(Arc::clone(&event));
        if history.events.len() > GROUP_EVENTS_MAX {
            self.evict_oldest(group);
        } else if self.order.len() > EVENTS_MAX
            && let Some(oldest) = self.order.values().next().cloned()
        {
            self.evict_oldest(&oldest);
        }

        self.unreported.push_back((Arc::clone(group), event));
    }

    /// Removes the history of a deleted group.
    pub(super) fn remove(&mut self, group: &str) {
        for event in self.histories.remove(group).iter().flat_map(|history| &history.events) {
            self.order.remove(&event.sequence);
        }
    }

    /// Removes the history of `group` if the group does not exist.
    pub(super) fn remove_if_missing(&mut self, group: &str, groups: &Groups) {
        if !groups.contains_any(group) {
            self.remove(group);
        }
    }

    fn evict_oldest(&mut self, group: &str) {
        let Some(history) = self.histories.get_mut(group).map(Arc::make_mut) else { return };
        if let Some(event) = history.events.pop_front() {
            self.order.remove(&event.sequence);
        }
        if history.events.is_empty() {
            history.events.shrink_to_fit();
        }
    }
}

impl GroupCoordinator {
    /// Returns the next new event with the id of its group. The host polls them after the effects.
    pub fn poll_rebalance(&mut self) -> Option<(Arc<str>, Arc<RebalanceEvent>)> {
        self.shared.rebalances.unreported.pop_front()
    }
}
