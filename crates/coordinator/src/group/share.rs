//! The share group protocol of KIP-932: members consume partitions cooperatively, like a queue.
//!
//! Several members may consume the same partition, so there is no revocation and no reconciliation: a member
//! receives its target assignment at once. The share coordinator stores the delivery state of each partition,
//! which must be initialized before the partition is first assigned.
//!
//! ```text
//!   subscribed ──► INITIALIZING ──► the state is initialized ─────► INITIALIZED: may be assigned
//!                       ▲ └── failed: retried on a later heartbeat
//!   offsets or group deleted ──► DELETING ──► the state is deleted ──► removed
//! ```
//! As in consumer groups, all state except timers derives from the group's records, and a decision replays
//! its records at once. Source: KIP-932; Kafka `ShareGroup`, `GroupMetadataManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::budget::Reservation;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;

use super::config::GroupTimes;
use super::error::{not_found, unknown_member};
use super::interface::RequestContext;
use super::modern::{self, GroupMember, JOIN_EPOCH, MemberTimers, TargetAssignment};
use change::{CurrentAssignment, MemberMetadata, StatePartitions};
use delete::Deletions;
use jobs::ShareJobs;

mod assignor;
mod change;
mod config;
mod delete;
mod describe;
mod heartbeat;
mod jobs;
mod lifecycle;
mod offsets;
mod record;
mod replay;
mod snapshot;
mod state_partitions;
mod target;

pub(super) use super::modern::Partitions;
pub(super) use describe::GROUP_TYPE as SHARE_GROUP_TYPE;
pub(super) use heartbeat::check_request as check_share_request;
pub use jobs::{ShareJob, ShareJobToken, ShareOperation};

/// Estimated bytes of a group without its id and records, with the first nodes of its maps.
const GROUP_SIZE: usize = 3_000;

/// Operations of share groups that wait for the share coordinator.
#[derive(Debug, Default)]
pub(super) struct PendingShareOperations {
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
    /// Returns the subscribed topic names, sorted.
    fn topics(&self) -> &[String] {
        self.metadata.as_ref().map_or(&[], |metadata| &metadata.subscribed_topic_names)
    }

    /// Returns the current assignment, which for a new member is empty and has epoch 0.
    fn current(&self) -> CurrentAssignment {
        self.current.as_deref().cloned().unwrap_or_default()
    }
}

/// A decision in progress about a share group.
type Decision<'a> = modern::Decision<'a, ShareGroup>;

/// A group that uses the share protocol.
#[derive(Debug)]
pub(super) struct ShareGroup {
    pub(super) id: Arc<str>,
    group_epoch: i32,
    /// Hash of the metadata of the subscribed topics in this group epoch.
    metadata_hash: i64,
    /// Members by member id.
    pub(super) members: BTreeMap<Arc<str>, Member>,
    target: TargetAssignment<Partitions>,
    /// The partitions whose state is initializing, initialized or being deleted, or `None` without such a
    /// record.
    state_partitions: Option<Arc<StatePartitions>>,
    pub(super) memory: Reservation,

    // The following fields are not persisted.
    times: GroupTimes,
    pub(super) timers: MemberTimers,
    /// The [`TopicsView`](super::topics::TopicsView) version at which the metadata hash was last checked, or
    /// `None` to force a check.
    checked_topics: Option<u64>,
}

impl ShareGroup {
    /// Returns `true` if the group has no members.
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the name of the group's state on the wire.
    pub(super) fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// Returns the union of the members' subscriptions.
    fn subscribed_topics(&self) -> BTreeSet<&str> {
        self.members.values().flat_map(Member::topics).map(String::as_str).collect_set()
    }

    /// Checks that the client may have the group read the topics `names`. A group without topics takes any,
    /// so that workers with only `READ` can start a group whose configs an operator has set.
    fn check_added_topics<'a>(
        &self,
        context: &RequestContext,
        mut names: impl Iterator<Item = &'a str>,
    ) -> Result<(), ApiError> {
        if context.may_add_topics {
            return Ok(());
        }

        let mut known = self.subscribed_topics();
        if let Some(state) = &self.state_partitions {
            known.extend(
                state.initialized.values().chain(state.initializing.values()).map(|topic| &*topic.name),
            );
        }
        if known.is_empty() {
            return Ok(());
        }

        let Some(added) = names.find(|name| !known.contains(name)) else { return Ok(()) };
        let message = format!(
            "The group does not read {added:.249} yet. To add a topic, the user must be allowed to write to the \
             group's dead-letter topic. Such a user can add it with `ottla group reset GROUP --topic TOPIC`."
        );
        Err(ApiError::new(ErrorCode::TOPIC_AUTHORIZATION_FAILED, message))
    }

    fn member(&self, member_id: &str) -> Result<(&Arc<str>, &Member), ApiError> {
        self.members.get_key_value(member_id).ok_or_else(|| unknown_member(&self.id, member_id))
    }

    /// Returns a copy of the state partition metadata.
    fn state_partitions(&self) -> StatePartitions {
        self.state_partitions.as_deref().cloned().unwrap_or_default()
    }

    /// Returns the partitions with initialized state, which may be assigned.
    pub(super) fn initialized(&self) -> Partitions {
        let initialized = self.state_partitions.iter().flat_map(|partitions| &partitions.initialized);
        initialized.map(|(id, topic)| (*id, topic.partitions.clone())).collect_map()
    }
}

/// Returns the error for a missing share group. `exists` is `true` if a group of another type has the id.
fn no_group(group_id: &str, exists: bool) -> ApiError {
    if exists {
        not_found(format!("Group {group_id} is not a share group."))
    } else {
        not_found(format!("Share group {group_id} not found."))
    }
}
