//! One member: what it said of itself, and what it has.

use std::collections::BTreeMap;

use super::super::modern::{self, GroupMember, JOIN_EPOCH};
use super::change::MemberMetadata;
use super::tasks::{ByKind, HeldTasks};

/// How far a member is on its way to the target assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MemberState {
    /// It has what it is to have.
    #[default]
    Stable,
    /// It has to give up tasks first.
    UnrevokedTasks,
    /// It waits for tasks that others have to give up.
    UnreleasedTasks,
    /// A newer broker wrote a state that is not known here.
    Unknown,
}

impl MemberState {
    /// The value in records. Source: Kafka `streams.MemberState`; those of consumer groups begin at 0.
    pub(super) fn value(self) -> i8 {
        match self {
            Self::Stable => 1,
            Self::UnrevokedTasks => 2,
            Self::UnreleasedTasks => 3,
            Self::Unknown => 127,
        }
    }

    /// The state with this value.
    pub(super) fn from_value(value: i8) -> Self {
        match value {
            1 => Self::Stable,
            2 => Self::UnrevokedTasks,
            3 => Self::UnreleasedTasks,
            _ => Self::Unknown,
        }
    }
}

/// What a member has, and in which epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct CurrentAssignment {
    pub(super) member_epoch: i32,
    /// The epoch before: the answer that told the member of the present one may be lost.
    pub(super) previous_member_epoch: i32,
    pub(super) state: MemberState,
    pub(super) assigned: ByKind<HeldTasks>,
    /// What it must give up.
    pub(super) pending_revocation: ByKind<HeldTasks>,
}

/// What a member has that just came.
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
    /// What it said of itself.
    pub(super) fn metadata(&self) -> &MemberMetadata {
        self.metadata.as_deref().unwrap_or(&NO_METADATA)
    }

    /// What it has.
    pub(super) fn current(&self) -> &CurrentAssignment {
        self.current.as_deref().unwrap_or(&NO_ASSIGNMENT)
    }

    /// The process that it runs in: members of one process share their state directory.
    pub(super) fn process_id(&self) -> &str {
        &self.metadata().process_id
    }

    /// Whether it has what the target assignment of this epoch gives it.
    pub(super) fn is_reconciled_to(&self, assignment_epoch: i32) -> bool {
        self.current().state == MemberState::Stable && self.epoch() == assignment_epoch
    }
}
