//! Decoded records of a share group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::types::TopicId;

use super::super::modern;
use super::Partitions;
use super::ShareGroup;
use crate::memory::strings_size;

pub(super) use crate::messages::{
    ShareGroupMemberMetadataValue as MemberMetadata, ShareGroupMetadataValue as Metadata,
};

/// The current assignment and epoch of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct CurrentAssignment {
    pub(super) member_epoch: i32,
    /// The previous member epoch, kept because the member may have missed the response with the current one.
    pub(super) previous_member_epoch: i32,
    pub(super) assigned: Partitions,
}

impl Default for CurrentAssignment {
    /// Returns the current assignment of a new member.
    fn default() -> Self {
        Self { member_epoch: 0, previous_member_epoch: -1, assigned: Partitions::new() }
    }
}

/// The partitions of one topic whose state is initializing or initialized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct StateTopic {
    pub(super) name: String,
    pub(super) partitions: BTreeSet<i32>,
    /// Start of the initialization, in milliseconds since 1970. It is not persisted, and is reset to the load
    /// time.
    pub(super) since_ms: i64,
}

/// The state partition metadata: the partitions for which the share coordinator has or will have state, by
/// topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in super::super) struct StatePartitions {
    pub(super) initializing: BTreeMap<TopicId, StateTopic>,
    pub(super) initialized: BTreeMap<TopicId, StateTopic>,
    /// Names of topics whose state is being deleted.
    pub(super) deleting: BTreeMap<TopicId, String>,
}

/// A change of one keyed value of a share group.
pub(super) type Change = modern::Change<ShareGroup>;

/// A change of a value that only share groups have; `None` is its tombstone.
#[derive(Debug)]
pub(in super::super) enum OwnChange {
    /// The group's state partition metadata.
    StatePartitions(Option<Arc<StatePartitions>>),
}

/// Returns the change of the group's epoch and metadata hash.
pub(super) fn new_epoch(epoch: i32, metadata_hash: i64) -> Change {
    Change::Group(Some(Arc::new(Metadata { epoch, metadata_hash })))
}

/// Returns the estimated bytes that the value occupies in a group; 0 for a tombstone. A target includes
/// the member's copy of it.
pub(super) fn memory_size(change: &Change) -> usize {
    let topic_size = |partitions: &BTreeSet<i32>| 150 + 10 * partitions.len();
    match change {
        Change::Member(id, Some(metadata)) => {
            let texts = metadata.subscribed_topic_names.iter().chain(&metadata.rack_id);
            800 + 2 * id.len() + metadata.client_id.len() + strings_size(texts)
        }
        Change::Target(_, Some(target)) => 1_000 + 2 * target.values().map(topic_size).sum::<usize>(),
        Change::Own(OwnChange::StatePartitions(Some(state))) => {
            let topics = state.initializing.values().chain(state.initialized.values());
            let topics = topics.map(|topic| topic.name.len() + topic_size(&topic.partitions));
            1_000 + topics.sum::<usize>() + strings_size(state.deleting.values())
        }
        _ => 0,
    }
}
