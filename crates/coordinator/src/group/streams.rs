//! One streams group of KIP-1071: the coordinator knows the topology of the application, sees to its internal topics,
//! and assigns tasks; the members reconcile with what they were assigned.
//!
//! ```text
//!   first member brings the topology ──► are its topics there, do their partitions match? ──► no: the members are told why,
//!                                             │ yes: the topology is validated                 and missing internal topics
//!                                             ▼                                                are created
//!                        tasks are assigned: one for each partition of the widest input of a subtopology
//! ```
//!
//! Epochs, records and their replay are as with consumer groups. A task is held by a member, and what counts for its
//! state directory is the member's process: an active task moves when nobody holds it any more, a standby task when
//! nobody of the same process does. Source: KIP-1071; Kafka `StreamsGroup`, `GroupMetadataManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::budget::Reservation;

use super::error::unknown_member;
use super::modern::{self, MemberTimers, TargetAssignment};
use crate::messages::{StreamsGroupMetadataValue, StreamsGroupTopologyValue};
use crate::timers::Timer;
use member::Member;
use settings::GroupSettings;
use tasks::{ByKind, Tasks};
use topology::ConfiguredTopology;

mod assignor;
mod change;
mod describe;
mod endpoints;
mod heartbeat;
mod leave;
mod member;
mod offsets;
mod partition_counts;
mod reconcile;
mod record;
mod replay;
mod request;
mod settings;
mod target;
mod tasks;
mod timers;
mod topology;

pub(super) use change::Change;
pub(super) use describe::GROUP_TYPE as STREAMS_GROUP_TYPE;
pub(super) use record::{decode, is_streams_record};
pub(super) use request::check_request;
pub use settings::StreamsGroupConfig;

/// Estimated bytes of a group without its id and records, with the first nodes of its maps.
const GROUP_SIZE: usize = 4_000;

/// The members that hold one task.
type Holders = ByKind<BTreeSet<Arc<str>>>;

/// Where a group stands. `Dead` is no state here: a group that is gone is not in the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamsState {
    /// No members.
    Empty,
    /// The topics are not as the topology needs them.
    NotReady,
    /// The target assignment is behind the group epoch.
    Assigning,
    /// Some member is behind the target assignment.
    Reconciling,
    /// Every member has what the target assignment gives it.
    Stable,
}

impl StreamsState {
    /// The state's name on the wire.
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

/// One streams group.
#[derive(Debug)]
pub(super) struct StreamsGroup {
    pub(super) id: Arc<str>,
    /// Its epoch, and what of topics and configs held in that epoch.
    metadata: Arc<StreamsGroupMetadataValue>,
    topology: Option<Arc<StreamsGroupTopologyValue>>,
    /// In order of member id.
    pub(super) members: BTreeMap<Arc<str>, Member>,
    target: TargetAssignment<ByKind<Tasks>>,

    // What follows is derived from the records.
    /// The members that hold each task, be it to give it up, by subtopology and partition.
    holders: BTreeMap<String, BTreeMap<i32, Holders>>,
    /// The topics that the topology reads.
    source_topics: BTreeSet<String>,
    pub(super) memory: Reservation,

    // What follows is soft.
    settings: GroupSettings,
    pub(super) timers: MemberTimers,
    /// While it runs nothing is assigned: the first members of an application come together.
    initial_delay: Timer,
    /// What the topology comes to with the topics as they are; `None` if it has to be found out.
    configured: Option<Arc<ConfiguredTopology>>,
    /// The topics' version at which the metadata hash was compared last; `None` if it has to be.
    checked_topics: Option<u64>,
    /// The member that wants the whole application to stop, until the group is empty.
    shutdown_requested_by: Option<Arc<str>>,
    /// Grows when what members with an endpoint have changes. Members are told all of it if theirs is another.
    endpoint_epoch: i32,
}

impl StreamsGroup {
    /// Whether it has no members.
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    fn epoch(&self) -> i32 {
        self.metadata.epoch
    }

    /// Whether a member may be reading `topic`.
    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.source_topics.contains(topic)
    }

    /// Where it stands. O(members).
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

    /// The member of this id, under the name that the map has for it.
    fn member(&self, member_id: &str) -> Result<(&Arc<str>, &Member), ApiError> {
        self.members.get_key_value(member_id).ok_or_else(|| unknown_member(&self.id, member_id))
    }
}
