//! Members of a consumer group and their current assignments.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::TopicId;

use super::super::modern::{self, GroupMember, JOIN_EPOCH};
use super::change::{MemberMetadata, Partitions};
use crate::messages::{ClassicMemberMetadata, HeartbeatTopicPartitions};

/// A member's partitions, each with the epoch in which it was assigned. Every topic has at least one
/// partition.
pub(super) type HeldPartitions = BTreeMap<TopicId, BTreeMap<i32, i32>>;

/// The reconciliation state of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The member has its target assignment.
    #[default]
    Stable,
    /// The member must revoke partitions first.
    UnrevokedPartitions,
    /// The member waits for other members to revoke partitions.
    UnreleasedPartitions,
    /// A state written by a newer broker.
    Unknown,
}

impl MemberState {
    /// Returns the value in records.
    pub(super) fn value(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::UnrevokedPartitions => 1,
            Self::UnreleasedPartitions => 2,
            Self::Unknown => 127,
        }
    }

    /// Returns the state for a value in a record.
    pub(super) fn from_value(value: i8) -> Self {
        match value {
            0 => Self::Stable,
            1 => Self::UnrevokedPartitions,
            2 => Self::UnreleasedPartitions,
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
    pub(super) assigned: HeldPartitions,
    /// Partitions that the member must revoke.
    pub(super) pending_revocation: HeldPartitions,
}

impl CurrentAssignment {
    /// Returns all partitions that the member owns, including those pending revocation. A topic may occur
    /// twice.
    pub(super) fn held(&self) -> impl Iterator<Item = (&TopicId, &BTreeMap<i32, i32>)> {
        self.assigned.iter().chain(&self.pending_revocation)
    }

    /// Returns the partitions of [`Self::held`] without their assignment epochs.
    pub(super) fn owned(&self) -> Partitions {
        let mut owned = Partitions::new();
        for (topic, partitions) in self.held() {
            owned.entry(*topic).or_default().extend(partitions.keys());
        }
        owned
    }
}

/// The current assignment of a new member.
static NO_ASSIGNMENT: CurrentAssignment = CurrentAssignment {
    member_epoch: JOIN_EPOCH,
    previous_member_epoch: -1,
    state: MemberState::Stable,
    assigned: BTreeMap::new(),
    pending_revocation: BTreeMap::new(),
};

/// The metadata of a new member.
pub(super) static NO_METADATA: MemberMetadata = MemberMetadata {
    instance_id: None,
    rack_id: None,
    client_id: String::new(),
    client_host: String::new(),
    subscribed_topic_names: Vec::new(),
    subscribed_topic_regex: Some(String::new()),
    rebalance_timeout_ms: -1,
    server_assignor: None,
    classic_member_metadata: None,
};

/// A member of a consumer group.
pub(super) type Member = modern::Member<MemberMetadata, CurrentAssignment>;

impl GroupMember for Member {
    fn epoch(&self) -> i32 {
        self.current().member_epoch
    }

    fn revocation_timeout_ms(&self) -> Option<i32> {
        // Classic members have the join and sync timers instead.
        let is_revoking = self.current().state == MemberState::UnrevokedPartitions && !self.is_classic();
        is_revoking.then(|| self.metadata().rebalance_timeout_ms)
    }

    fn session_timeout_ms(&self) -> Option<i32> {
        self.classic().map(|classic| classic.session_timeout_ms)
    }

    fn is_classic(&self) -> bool {
        self.classic().is_some()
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

    /// Returns `true` if the member is stable in `assignment_epoch`.
    pub(super) fn is_reconciled_to(&self, assignment_epoch: i32) -> bool {
        let current = self.current();
        current.state == MemberState::Stable && current.member_epoch == assignment_epoch
    }

    /// Returns the classic metadata if the member uses the classic protocol.
    pub(super) fn classic(&self) -> Option<&ClassicMemberMetadata> {
        self.metadata().classic_member_metadata.as_ref()
    }

    /// Returns the subscribed regular expression.
    pub(super) fn regex(&self) -> Option<&str> {
        regex_of(self.metadata())
    }
}

/// Returns the subscribed regular expression. Records store its absence as an empty string.
pub(super) fn regex_of(metadata: &MemberMetadata) -> Option<&str> {
    metadata.subscribed_topic_regex.as_deref().filter(|regex| !regex.is_empty())
}

/// Returns `true` if all of `owned` is in `held`. A member that reports nothing (`None`) may own anything.
pub(super) fn is_subset(owned: Option<&[HeartbeatTopicPartitions]>, held: &HeldPartitions) -> bool {
    let has = |topic_id, partition| {
        held.get(&TopicId(topic_id)).is_some_and(|partitions| partitions.contains_key(partition))
    };
    owned.is_some_and(|owned| {
        owned.iter().all(|topic| topic.partitions.iter().all(|partition| has(topic.topic_id, partition)))
    })
}

/// Returns `true` if any of `owned` is in `held`. A member that reports nothing (`None`) may own anything.
pub(super) fn owns_any(owned: Option<&[HeartbeatTopicPartitions]>, held: &HeldPartitions) -> bool {
    let has = |topic_id, partition| {
        held.get(&TopicId(topic_id)).is_some_and(|partitions| partitions.contains_key(partition))
    };
    owned.is_none_or(|owned| {
        owned.iter().any(|topic| topic.partitions.iter().any(|partition| has(topic.topic_id, partition)))
    })
}

/// Returns the partitions without their assignment epochs.
pub(super) fn without_epochs(held: &HeldPartitions) -> Partitions {
    held.iter().map(|(topic, partitions)| (*topic, partitions.keys().copied().collect())).collect_map()
}
