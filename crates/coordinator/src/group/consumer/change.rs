//! Decoded records of a consumer group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::types::TopicId;

use super::super::modern::GroupChange;
use super::member::CurrentAssignment;
use crate::host::Record;
use crate::memory::strings_size;

pub(super) use crate::messages::ConsumerGroupMemberMetadataValue as MemberMetadata;

/// Partitions by topic. Every topic has at least one partition.
pub(in super::super) type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;

/// The topics that a regular expression matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct ResolvedRegex {
    /// Names of the matching topics.
    pub(super) topics: BTreeSet<String>,
    /// Metadata log offset of the image against which the expression was resolved.
    pub(super) version: i64,
    /// Time of the resolution, in milliseconds since 1970.
    pub(super) timestamp_ms: i64,
}

/// A change of one keyed value of a group; `None` is its tombstone.
#[derive(Clone, Debug, PartialEq)]
pub(in super::super) enum Change {
    /// The group's epoch and metadata hash.
    Group(Option<(i32, i64)>),
    /// Whether the partition metadata record exists, which Kafka wrote before 4.1.
    SubscriptionMetadata(bool),
    /// A member's metadata and subscription.
    Member(Arc<str>, Option<Arc<MemberMetadata>>),
    /// The target assignment's epoch, and its time in milliseconds since 1970.
    TargetEpoch(Option<(i32, i64)>),
    /// A member's target assignment.
    Target(Arc<str>, Option<Arc<Partitions>>),
    /// A member's current assignment.
    Current(Arc<str>, Option<Arc<CurrentAssignment>>),
    /// The resolution of a regular expression.
    Regex(Arc<str>, Option<Arc<ResolvedRegex>>),
}

impl GroupChange for Change {
    fn to_record(&self, group_id: &str) -> Record {
        super::record::to_record(group_id, self)
    }

    fn deletes_group(&self) -> bool {
        matches!(self, Self::Group(None))
    }

    fn preceding_tombstones(&self) -> Vec<Self> {
        let Self::Member(id, None) = self else { return Vec::new() };
        vec![Self::Current(Arc::clone(id), None), Self::Target(Arc::clone(id), None)]
    }

    /// Returns the estimated bytes that the value occupies in a group; 0 for a tombstone.
    ///
    /// A target includes the cost of owning its partitions, so the memory budget can reject an assignment,
    /// and never has to reject a member's progress towards it.
    fn memory_size(&self) -> usize {
        match self {
            Self::Member(id, Some(metadata)) => {
                let texts = [&metadata.instance_id, &metadata.rack_id, &metadata.subscribed_topic_regex];
                let protocols =
                    metadata.classic_member_metadata.iter().flat_map(|classic| &classic.supported_protocols);
                800 + 2 * id.len()
                    + metadata.client_id.len()
                    + 2 * strings_size(texts.into_iter().flatten())
                    + strings_size(&metadata.subscribed_topic_names)
                    + protocols
                        .map(|protocol| 160 + 2 * protocol.name.len() + protocol.metadata.len())
                        .sum::<usize>()
            }
            Self::Target(id, Some(target)) => {
                500 + id.len() + target.values().map(|partitions| 300 + 100 * partitions.len()).sum::<usize>()
            }
            Self::Current(id, Some(current)) => {
                let topics = current.assigned.values().chain(current.pending_revocation.values());
                600 + id.len() + topics.map(|partitions| 16 * partitions.len()).sum::<usize>()
            }
            Self::Regex(regex, Some(resolved)) => 400 + regex.len() + 2 * strings_size(&resolved.topics),
            _ => 0,
        }
    }

    fn is_tombstone(&self) -> bool {
        match self {
            Self::Group(value) | Self::TargetEpoch(value) => value.is_none(),
            Self::SubscriptionMetadata(exists) => !exists,
            Self::Member(_, value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
            Self::Regex(_, value) => value.is_none(),
        }
    }
}
