//! Members of a streams group and their current assignments.

use std::collections::BTreeMap;

use super::super::modern::{self, GroupMember, JOIN_EPOCH};
use super::change::MemberMetadata;
use super::tasks::{ByKind, HeldTasks};

/// The reconciliation state of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The member has its target assignment.
    #[default]
    Stable,
    /// The member must revoke tasks first.
    UnrevokedTasks,
    /// The member waits for other members to revoke tasks.
    UnreleasedTasks,
    /// A state written by a newer broker.
    Unknown,
}

impl MemberState {
    /// Returns the value in records. Source: Kafka `streams.MemberState`; the values of consumer groups begin
    /// at 0.
    pub(super) fn value(self) -> i8 {
        match self {
            Self::Stable => 1,
            Self::UnrevokedTasks => 2,
            Self::UnreleasedTasks => 3,
            Self::Unknown => 127,
        }
    }

    /// Returns the state for a value in a record.
    pub(super) fn from_value(value: i8) -> Self {
        match value {
            1 => Self::Stable,
            2 => Self::UnrevokedTasks,
            3 => Self::UnreleasedTasks,
            _ => Self::Unknown,
        }
    }
}

/// The current assignment and epoch of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct CurrentAssignment {
    pub(super) member_epoch: i32,
    /// The previous member epoch, kept because the member may have missed the response with the current one.
    pub(super) previous_member_epoch: i32,
    pub(super) state: MemberState,
    pub(super) assigned: ByKind<HeldTasks>,
    /// Tasks that the member must revoke.
    pub(super) pending_revocation: ByKind<HeldTasks>,
}

impl CurrentAssignment {
    /// Returns `true` if the member has the task in any role, or has yet to revoke it.
    pub(super) fn holds(&self, subtopology_id: &str, partition: i32) -> bool {
        let mut kinds = self.assigned.iter().chain(self.pending_revocation.iter());
        kinds.any(|(_, tasks)| tasks.get(subtopology_id).is_some_and(|tasks| tasks.contains_key(&partition)))
    }
}

/// The current assignment of a new member.
static NO_ASSIGNMENT: CurrentAssignment = CurrentAssignment {
    member_epoch: JOIN_EPOCH,
    previous_member_epoch: JOIN_EPOCH,
    state: MemberState::Stable,
    assigned: ByKind { active: BTreeMap::new(), standby: BTreeMap::new(), warmup: BTreeMap::new() },
    pending_revocation: ByKind { active: BTreeMap::new(), standby: BTreeMap::new(), warmup: BTreeMap::new() },
};

static NO_METADATA: MemberMetadata = MemberMetadata {
    instance_id: None,
    rack_id: None,
    client_id: String::new(),
    client_host: String::new(),
    rebalance_timeout_ms: -1,
    topology_epoch: -1,
    process_id: String::new(),
    user_endpoint: None,
    client_tags: Vec::new(),
};

/// A member of a streams group.
pub(super) type Member = modern::Member<MemberMetadata, CurrentAssignment>;

impl GroupMember for Member {
    fn epoch(&self) -> i32 {
        self.current().member_epoch
    }

    fn revocation_timeout_ms(&self) -> Option<i32> {
        let is_revoking = self.current().state == MemberState::UnrevokedTasks;
        is_revoking.then(|| self.metadata().rebalance_timeout_ms)
    }
}

impl Member {
    /// Returns the member's metadata, or defaults if it has no such record.
    pub(super) fn metadata(&self) -> &MemberMetadata {
        self.metadata.as_deref().unwrap_or(&NO_METADATA)
    }

    /// Returns the member's current assignment.
    pub(super) fn current(&self) -> &CurrentAssignment {
        self.current.as_deref().unwrap_or(&NO_ASSIGNMENT)
    }

    /// Returns the id of the member's process. Members of one process share a state directory.
    pub(super) fn process_id(&self) -> &str {
        &self.metadata().process_id
    }

    /// Returns `true` if the member is stable in `assignment_epoch`.
    pub(super) fn is_reconciled_to(&self, assignment_epoch: i32) -> bool {
        self.current().state == MemberState::Stable && self.epoch() == assignment_epoch
    }
}
