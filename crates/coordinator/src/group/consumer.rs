//! The consumer group protocol of KIP-848: the coordinator computes a target assignment, and each member
//! reconciles towards it.
//!
//! ```text
//!   group epoch       grows when members, subscriptions or topics change
//!   assignment epoch  follows: a new target assignment is computed, at most once per interval
//!   member epoch      follows: each member moves to the target by its own heartbeats
//!
//!   STABLE ── target is new ──► UNREVOKED_PARTITIONS   keeps its epoch until it has revoked the partitions
//!     ▲                                │
//!     └───────────── UNRELEASED_PARTITIONS   in the new epoch; waits for partitions that others still own
//! ```
//!
//! All state except timers derives from the group's records.
//! [`ModernGroup::replay`](super::modern::ModernGroup::replay) is its only writer, during loading and at run
//! time. A decision replays its records at once, so that the next decision sees them, and keeps the inverse
//! changes for a rollback if the log rejects the records.
//! Source: KIP-848; Kafka `ConsumerGroup`, `ModernGroup`, `GroupMetadataManager`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_metadata::config::ConsumerGroupConfig;
use ottla_protocol::budget::Reservation;
use ottla_protocol::types::TopicId;

use super::config::GroupTimes;
use super::error::unknown_member;
use super::modern::{self, MemberTimers, TargetAssignment};
use change::{Change, OwnChange};
use change::{Partitions, ResolvedRegex};
use member::Member;

mod assignor;
mod change;
mod classic_members;
mod config;
mod describe;
mod downgrade;
mod heartbeat;
mod leave;
mod member;
mod offsets;
mod reconcile;
mod record;
mod regexes;
mod replay;
mod snapshot;
mod static_member;
mod subscription;
mod target;
mod timers;
mod upgrade;

pub(super) use classic_members::read_subscription;
pub(super) use describe::GROUP_TYPE as CONSUMER_GROUP_TYPE;
pub(super) use heartbeat::check_request;
pub use regexes::{RegexJob, ResolvedRegexes};
pub(super) use upgrade::read_assignment;

/// Estimated bytes of a group without its id and records, with the first nodes of its maps.
const GROUP_SIZE: usize = 4_000;

/// The state of a consumer group. There is no `Dead` state, because a deleted group is removed from the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConsumerState {
    /// The group has no members.
    Empty,
    /// The assignment epoch is lower than the group epoch.
    Assigning,
    /// At least one member has not reached its target assignment.
    Reconciling,
    /// Every member has reached its target assignment.
    Stable,
}

impl ConsumerState {
    /// Returns the state's name on the wire.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// Reference counts of a subscribed topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SubscriptionCount {
    /// Number of members that subscribe to the topic by name.
    by_name: usize,
    /// Number of the group's regular expressions that match the topic.
    by_regex: usize,
}

/// A decision in progress about a consumer group.
type Decision<'a> = modern::Decision<'a, ConsumerGroup>;

/// A group that uses the consumer protocol.
#[derive(Debug)]
pub(super) struct ConsumerGroup {
    pub(super) id: Arc<str>,
    group_epoch: i32,
    /// Hash of the metadata of the subscribed topics in this group epoch.
    metadata_hash: i64,
    /// Members by member id.
    pub(super) members: BTreeMap<Arc<str>, Member>,
    target: TargetAssignment<Partitions>,
    /// The topics that each regular expression matched when it was last resolved.
    regexes: BTreeMap<Arc<str>, Arc<ResolvedRegex>>,
    /// The log has a partition metadata record, which Kafka wrote before 4.1 and which must be deleted.
    has_subscription_metadata: bool,

    // The following fields are derived from the records.
    /// Member id by instance id.
    static_members: BTreeMap<String, Arc<str>>,
    subscribed_topics: BTreeMap<String, SubscriptionCount>,
    /// Number of members by regular expression.
    subscribed_regexes: BTreeMap<String, usize>,
    /// Number of members that request each assignor.
    server_assignors: BTreeMap<String, usize>,
    /// Number of members that use the classic protocol.
    classic_count: usize,
    /// Number of classic members that support each protocol.
    classic_protocols: BTreeMap<String, usize>,
    /// The owner of each partition, including partitions pending revocation. Invariant: a partition keeps its
    /// single owner until that member's current assignment drops it.
    owners: BTreeMap<(TopicId, i32), Arc<str>>,
    pub(super) memory: Reservation,

    // The following fields are not persisted.
    times: GroupTimes,
    pub(super) timers: MemberTimers,
    /// The [`TopicsView`](super::topics::TopicsView) version at which the metadata hash was last checked, or
    /// `None` to force a check.
    checked_topics: Option<u64>,
    /// A [`RegexJob`] for this group is in progress.
    is_resolving: bool,
}

impl ConsumerGroup {
    /// Returns `true` if the group has no members.
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns `true` if a member subscribes to `topic`.
    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscribed_topics.contains_key(topic)
    }

    /// Returns the group's state. O(members).
    pub(super) fn state(&self) -> ConsumerState {
        if self.members.is_empty() {
            ConsumerState::Empty
        } else if self.group_epoch > self.target.epoch {
            ConsumerState::Assigning
        } else if self.members.values().all(|member| member.is_reconciled_to(self.target.epoch)) {
            ConsumerState::Stable
        } else {
            ConsumerState::Reconciling
        }
    }

    /// Returns the member with this id and its key in the map, or UNKNOWN_MEMBER_ID.
    fn member(&self, member_id: &str) -> Result<(&Arc<str>, &Member), ApiError> {
        self.members.get_key_value(member_id).ok_or_else(|| unknown_member(&self.id, member_id))
    }

    /// Returns the member with this instance id, and its member id.
    fn static_member(&self, instance_id: &str) -> Option<(&Arc<str>, &Member)> {
        self.members.get_key_value(self.static_members.get(instance_id)?)
    }

    /// Returns the configured assignor that most members request. The order of `group.consumer.assignors`
    /// breaks a tie, so the first one is the default. Source: KAFKA-21566.
    fn preferred_assignor<'a>(&self, config: &'a ConsumerGroupConfig) -> &'a str {
        let votes = |name: &String| self.server_assignors.get(name).copied().unwrap_or(0);
        let preferred = config.assignors.iter().min_by_key(|name| Reverse(votes(name)));
        preferred.map_or(assignor::UNIFORM, String::as_str)
    }
}
