//! What one record of a share group says.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::types::TopicId;

use super::super::modern::GroupChange;
use super::Partitions;
use crate::host::Record;
use crate::memory::strings_size;

pub(super) use crate::messages::ShareGroupMemberMetadataValue as MemberMetadata;

/// What a member has, and in which epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct CurrentAssignment {
    pub(super) member_epoch: i32,
    /// The epoch before: the answer that told the member of the present one may be lost.
    pub(super) previous_member_epoch: i32,
    pub(super) assigned: Partitions,
}

impl Default for CurrentAssignment {
    /// What a member has that just came.
    fn default() -> Self {
        Self { member_epoch: 0, previous_member_epoch: -1, assigned: Partitions::new() }
    }
}

/// Partitions of a topic whose state is made or being made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct StateTopic {
    pub(super) name: String,
    pub(super) partitions: BTreeSet<i32>,
    /// When it began, in milliseconds since 1970. Not in the record: after a load it begins then.
    pub(super) since_ms: i64,
}

/// The partitions of which the share coordinator knows, or is to know, by topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in super::super) struct StatePartitions {
    pub(super) initializing: BTreeMap<TopicId, StateTopic>,
    pub(super) initialized: BTreeMap<TopicId, StateTopic>,
    /// Names of topics whose state is being deleted.
    pub(super) deleting: BTreeMap<TopicId, String>,
}

/// A change of one keyed value of a group; `None` is its tombstone.
#[derive(Clone, Debug, PartialEq)]
pub(in super::super) enum Change {
    /// The group's epoch and metadata hash.
    Group(Option<(i32, i64)>),
    /// What a member said of itself.
    Member(Arc<str>, Option<Arc<MemberMetadata>>),
    /// The target assignment's epoch, and its time in milliseconds since 1970.
    TargetEpoch(Option<(i32, i64)>),
    /// What a member is to have.
    Target(Arc<str>, Option<Arc<Partitions>>),
    /// What a member has.
    Current(Arc<str>, Option<Arc<CurrentAssignment>>),
    /// What the share coordinator keeps.
    StatePartitions(Option<Arc<StatePartitions>>),
}

impl GroupChange for Change {
    fn to_record(&self, group_id: &str) -> Record {
        super::record::to_record(group_id, self)
    }

    fn deletes_group(&self) -> bool {
        matches!(self, Self::Group(None))
    }

    /// Estimated bytes that the value takes in a group; 0 for a tombstone. A target includes the member's copy of it.
    fn memory_size(&self) -> usize {
        let topic_size = |partitions: &BTreeSet<i32>| 150 + 10 * partitions.len();
        match self {
            Self::Member(id, Some(metadata)) => {
                let texts = metadata.subscribed_topic_names.iter().chain(&metadata.rack_id);
                800 + 2 * id.len() + metadata.client_id.len() + strings_size(texts)
            }
            Self::Target(_, Some(target)) => 1_000 + 2 * target.values().map(topic_size).sum::<usize>(),
            Self::StatePartitions(Some(state)) => {
                let topics = state.initializing.values().chain(state.initialized.values());
                let topics = topics.map(|topic| topic.name.len() + topic_size(&topic.partitions));
                1_000 + topics.sum::<usize>() + strings_size(state.deleting.values())
            }
            _ => 0,
        }
    }

    fn is_tombstone(&self) -> bool {
        match self {
            Self::Group(value) | Self::TargetEpoch(value) => value.is_none(),
            Self::Member(_, value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
            Self::StatePartitions(value) => value.is_none(),
        }
    }
}
