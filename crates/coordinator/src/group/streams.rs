//! The streams group protocol of KIP-1071: the coordinator stores the application's topology, has its
//! internal topics created, and assigns tasks. Each member reconciles towards its target assignment.
//!
//! ```text
//!   the first member sends the topology
//!           │
//!           ▼                       no
//!   do its topics exist and match? ────► members get a status; missing internal topics are created
//!           │ yes
//!           ▼
//!   tasks are assigned: one for each partition of the widest input of a subtopology
//! ```
//!
//! Epochs, records and replay work as in consumer groups. A member owns a task, but the task's state
//! directory belongs to the member's process. An active task therefore moves once no member owns it, and a
//! standby task once no member of the same process does. Source: KIP-1071; Kafka `StreamsGroup`,
//! `GroupMetadataManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::budget::Reservation;

use super::error::unknown_member;
use super::modern::{self, MemberTimers, TargetAssignment};
use crate::messages::{StreamsGroupMetadataValue, StreamsGroupTopologyValue};
use crate::timers::Timer;
use change::{Change, OwnChange};
use config::EffectiveConfig;
use description::DescriptionState;
use member::Member;
use task_offsets::MemberTaskOffsets;
use tasks::{ByKind, Tasks};
use topology::ConfiguredTopology;

mod assignor;
mod change;
mod config;
mod describe;
mod description;
mod endpoints;
mod heartbeat;
mod leave;
mod member;
mod offsets;
mod partition_counts;
mod processor_graph;
mod reconcile;
mod record;
mod replay;
mod request;
mod snapshot;
mod static_member;
mod target;
mod task_offsets;
mod tasks;
mod timers;
mod topology;

pub(super) use describe::GROUP_TYPE as STREAMS_GROUP_TYPE;
pub(super) use description::update_response;
pub use request::check_description_update;
pub(super) use request::check_request;

/// Estimated bytes of a group without its id and records, with the first nodes of its maps.
const GROUP_SIZE: usize = 4_000;

/// The members that own one task, by task kind.
type Holders = ByKind<BTreeSet<Arc<str>>>;

/// The state of a streams group. There is no `Dead` state, because a deleted group is removed from the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamsState {
    /// The group has no members.
    Empty,
    /// Topics are missing or do not match the topology.
    NotReady,
    /// The assignment epoch is lower than the group epoch.
    Assigning,
    /// At least one member has not reached its target assignment.
    Reconciling,
    /// Every member has reached its target assignment.
    Stable,
}

impl StreamsState {
    /// Returns the state's name on the wire.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// A decision in progress about a streams group.
type Decision<'a> = modern::Decision<'a, StreamsGroup>;

/// A group that uses the streams protocol.
#[derive(Debug)]
pub(super) struct StreamsGroup {
    pub(super) id: Arc<str>,
    /// The group epoch, with the metadata hash and the assignment configs of that epoch.
    metadata: Arc<StreamsGroupMetadataValue>,
    topology: Option<Arc<StreamsGroupTopologyValue>>,
    /// Members by member id.
    pub(super) members: BTreeMap<Arc<str>, Member>,
    target: TargetAssignment<ByKind<Tasks>>,

    // The following fields are derived from the records.
    /// The owners of each task, including tasks pending revocation, by subtopology and partition.
    holders: BTreeMap<String, BTreeMap<i32, Holders>>,
    /// The topics that the topology reads.
    source_topics: BTreeSet<String>,
    pub(super) memory: Reservation,

    // The following fields are not persisted.
    config: EffectiveConfig,
    pub(super) timers: MemberTimers,
    /// The initial rebalance delay. No tasks are assigned while it runs, so that more members can join first.
    initial_delay: Timer,
    /// The topology resolved against the current topics, or `None` if it must be recomputed.
    configured: Option<Arc<ConfiguredTopology>>,
    /// The [`TopicsView`](super::topics::TopicsView) version at which the metadata hash was last checked, or
    /// `None` to force a check.
    checked_topics: Option<u64>,
    /// The member that requested a shutdown of the whole application. Cleared when the group becomes empty.
    shutdown_requested_by: Option<Arc<str>>,
    /// Increases when the assignment of a member with an endpoint changes. A member that reports a different
    /// epoch receives all endpoint information.
    endpoint_epoch: i32,
    description: DescriptionState,
    /// The reported task offsets, by member id.
    task_offsets: BTreeMap<Arc<str>, MemberTaskOffsets>,
}

impl StreamsGroup {
    /// Returns `true` if the group has no members.
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the estimated bytes of the group's state, which bound the size of its description.
    pub(super) fn memory_size(&self) -> usize {
        let task_offsets: usize = self.task_offsets.values().map(MemberTaskOffsets::memory_size).sum();
        self.memory.amount() + self.description.memory_size() + task_offsets
    }

    fn epoch(&self) -> i32 {
        self.metadata.epoch
    }

    /// Returns `true` if the group has members and its topology reads `topic`.
    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.source_topics.contains(topic)
    }

    /// Returns the group's state. O(members).
    pub(super) fn state(&self) -> StreamsState {
        let topology_epoch = self.topology.as_ref().map(|topology| topology.epoch);
        if self.members.is_empty() {
            StreamsState::Empty
        } else if topology_epoch != Some(self.metadata.validated_topology_epoch) {
            StreamsState::NotReady
        } else if self.epoch() > self.target.epoch {
            StreamsState::Assigning
        } else if self.members.values().all(|member| member.is_reconciled_to(self.target.epoch)) {
            StreamsState::Stable
        } else {
            StreamsState::Reconciling
        }
    }

    /// Returns the member with this id and its key in the map, or UNKNOWN_MEMBER_ID.
    fn member(&self, member_id: &str) -> Result<(&Arc<str>, &Member), ApiError> {
        self.members.get_key_value(member_id).ok_or_else(|| unknown_member(&self.id, member_id))
    }
}
