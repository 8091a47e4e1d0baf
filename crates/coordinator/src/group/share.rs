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

use super::error::{not_found, unknown_member};
use super::modern::{self, GroupMember, JOIN_EPOCH, MemberTimers, TargetAssignment};
use super::settings::GroupTimes;
use change::{CurrentAssignment, MemberMetadata, StatePartitions};
use delete::Deletions;
use jobs::ShareJobs;

mod assignor;
mod change;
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
pub(super) use describe::GROUP_TYPE as SHARE_GROUP_TYPE;
pub(super) use heartbeat::check_request as check_share_request;
pub use jobs::{ShareJob, ShareJobToken, ShareOperation};
pub(super) use record::{decode as decode_share, is_share_record};
pub use settings::ShareGroupConfig;

/// Partitions by topic. No topic is without partitions.
pub(super) type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;

/// Estimated bytes of a group without its id and records, with the first nodes of its maps.
const GROUP_SIZE: usize = 3_000;

/// The share groups of a coordinator, and what is under way for them.
#[derive(Debug, Default)]
pub(super) struct ShareGroups {
    pub(super) jobs: ShareJobs,
    pub(super) deletions: Deletions,
}

/// A member of a share group.
type Member = modern::Member<MemberMetadata, CurrentAssignment>;

impl GroupMember for Member {
    fn epoch(&self) -> i32 {
        self.current.as_ref().map_or(JOIN_EPOCH, |current| current.member_epoch)
    }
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

/// A decision in progress about a share group.
type Decision<'a> = modern::Decision<'a, ShareGroup>;

/// One share group.
#[derive(Debug)]
pub(super) struct ShareGroup {
    pub(super) id: Arc<str>,
    group_epoch: i32,
    /// Hash of what the topics that the group is subscribed to were like in this group epoch.
    metadata_hash: i64,
    /// In order of member id.
    pub(super) members: BTreeMap<Arc<str>, Member>,
    target: TargetAssignment<Partitions>,
    /// The partitions whose state the share coordinator has, or had; `None` if no record tells of any.
    state_partitions: Option<Arc<StatePartitions>>,
    pub(super) memory: Reservation,

    // What follows is soft.
    times: GroupTimes,
    pub(super) timers: MemberTimers,
    /// The topics' version at which the metadata hash was compared last; `None` if it has to be.
    checked_topics: Option<u64>,
}

impl ShareGroup {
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
        self.members.get_key_value(member_id).ok_or_else(|| unknown_member(&self.id, member_id))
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
