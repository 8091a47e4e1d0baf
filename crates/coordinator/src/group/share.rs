//! One share group of KIP-932: a queue that its members work off together.
//!
//! Several members may read the same partition, so nobody has to give anything up before another gets it: a member has its
//! target assignment at once, and there is nothing to reconcile. What a partition has delivered is not known here but to
//! the share coordinator; before a partition is assigned for the first time, its state there is made.
//!
//! ```text
//!   subscribed ──► INITIALIZING ──► the host has the state made ──► INITIALIZED: may be assigned
//!                       ▲ └── failed: tried again with a later heartbeat
//!   offsets or group deleted ──► DELETING ──► the host has the state deleted ──► gone
//! ```
//! As with consumer groups, everything but timers is the sum of the group's records, and a decision replays its records as
//! it makes them. Source: KIP-932; Kafka `ShareGroup`, `GroupMetadataManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::budget::Reservation;
use ottla_protocol::types::TopicId;

mod assignor;
mod change;
mod decision;
mod delete;
mod describe;
mod heartbeat;
mod jobs;
mod lifecycle;
mod offsets;
mod record;
mod replay;
mod settings;
mod state_partitions;
mod target;

pub(super) use change::Change as ShareChange;
pub(super) use decision::ShareDone;
use delete::Deletions;
pub(super) use describe::GROUP_TYPE as SHARE_GROUP_TYPE;
pub(super) use heartbeat::check_request as check_share_request;
use jobs::ShareJobs;
pub use jobs::{ShareJob, ShareJobToken, ShareOperation};
pub(super) use record::{decode as decode_share, is_share_record};
pub use settings::ShareGroupConfig;

use super::error::not_found;
use change::{CurrentAssignment, MemberMetadata, StatePartitions};
use settings::GroupSettings;

use crate::memory::MemoryBudget;
use crate::messages::ErrorCode;
use crate::timers::Timer;

/// Partitions by topic. No topic is without partitions.
pub(super) type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;

/// Epoch of a group, and of its target assignment, that no record tells of.
const FIRST_EPOCH: i32 = 1;
/// Estimated bytes of a group without its id and records, with the first nodes of its maps.
const GROUP_SIZE: usize = 3_000;

/// The share groups of a coordinator, and what is under way for them.
#[derive(Debug, Default)]
pub(super) struct ShareGroups {
    pub(super) groups: BTreeMap<Arc<str>, ShareGroup>,
    pub(super) jobs: ShareJobs,
    pub(super) deletions: Deletions,
}

/// One member. It is there as long as one of its records is.
#[derive(Clone, Debug, Default, PartialEq)]
struct Member {
    metadata: Option<Arc<MemberMetadata>>,
    current: Option<Arc<CurrentAssignment>>,
}

impl Member {
    /// The topics that it is subscribed to, in order.
    fn topics(&self) -> &[String] {
        self.metadata.as_ref().map_or(&[], |metadata| &metadata.subscribed_topic_names)
    }

    /// What it has; nothing, in epoch 0, if it just came.
    fn current(&self) -> CurrentAssignment {
        self.current.as_deref().cloned().unwrap_or_default()
    }
}

/// One share group.
#[derive(Debug)]
pub(super) struct ShareGroup {
    id: Arc<str>,
    group_epoch: i32,
    /// Hash of what the topics that the group is subscribed to were like in this group epoch.
    metadata_hash: i64,
    assignment_epoch: i32,
    /// When the target assignment was computed, in milliseconds since 1970; 0 if not known.
    assignment_timestamp_ms: i64,
    /// In order of member id.
    members: BTreeMap<Arc<str>, Member>,
    /// What each member is to have.
    targets: BTreeMap<Arc<str>, Arc<Partitions>>,
    /// The partitions whose state the share coordinator has, or had; `None` if no record tells of any.
    state_partitions: Option<Arc<StatePartitions>>,
    memory: Reservation,

    // What follows is soft.
    settings: GroupSettings,
    sessions: BTreeMap<Arc<str>, Timer>,
    /// The topics' version at which the metadata hash was compared last; `None` if it has to be.
    checked_topics: Option<u64>,
}

impl ShareGroup {
    /// A group without members.
    fn new(id: Arc<str>, budget: &MemoryBudget) -> Self {
        Self {
            memory: budget.charge(GROUP_SIZE + id.len()),
            id,
            group_epoch: FIRST_EPOCH,
            metadata_hash: 0,
            assignment_epoch: FIRST_EPOCH,
            assignment_timestamp_ms: 0,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            state_partitions: None,
            settings: GroupSettings::default(),
            sessions: BTreeMap::new(),
            checked_topics: None,
        }
    }

    /// The group's id.
    pub(super) fn id(&self) -> &Arc<str> {
        &self.id
    }

    /// Whether it has no members.
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The state's name on the wire.
    pub(super) fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// All topics that members are subscribed to, in order.
    fn subscribed_topics(&self) -> BTreeSet<&str> {
        self.members.values().flat_map(Member::topics).map(String::as_str).collect()
    }

    fn member(&self, member_id: &str) -> Result<(&Arc<str>, &Member), ApiError> {
        self.members.get_key_value(member_id).ok_or_else(|| {
            let message = format!("Member {member_id} is not a member of group {}.", self.id);
            ApiError::new(ErrorCode::UNKNOWN_MEMBER_ID, message)
        })
    }

    /// What the share coordinator keeps for the group.
    fn state_partitions(&self) -> StatePartitions {
        self.state_partitions.as_deref().cloned().unwrap_or_default()
    }

    /// The partitions that may be assigned.
    pub(super) fn initialized(&self) -> Partitions {
        let initialized = self.state_partitions.iter().flat_map(|partitions| &partitions.initialized);
        initialized.map(|(id, topic)| (*id, topic.partitions.clone())).collect()
    }
}

/// There is no such group, or it is of another kind.
fn no_group(group_id: &str, exists: bool) -> ApiError {
    if exists {
        not_found(format!("Group {group_id} is not a share group."))
    } else {
        not_found(format!("Share group {group_id} not found."))
    }
}
