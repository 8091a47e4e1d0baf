//! Decoded records of a consumer group.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::super::modern;
use super::ConsumerGroup;
use crate::memory::strings_size;

pub(in super::super) use super::super::modern::Partitions;
pub(super) use crate::messages::{
    ConsumerGroupMemberMetadataValue as MemberMetadata, ConsumerGroupMetadataValue as Metadata,
};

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

/// A change of one keyed value of a consumer group.
pub(super) type Change = modern::Change<ConsumerGroup>;

/// A change of a value that only consumer groups have; `None` is its tombstone.
#[derive(Debug)]
pub(in super::super) enum OwnChange {
    /// Whether the partition metadata record exists, which Kafka wrote before 4.1.
    SubscriptionMetadata(bool),
    /// The resolution of a regular expression.
    Regex(Arc<str>, Option<Arc<ResolvedRegex>>),
}

/// Returns the change of the group's epoch and metadata hash.
pub(super) fn new_epoch(epoch: i32, metadata_hash: i64) -> Change {
    Change::Group(Some(Arc::new(Metadata { epoch, metadata_hash })))
}

/// Returns the estimated bytes that the value occupies in a group; 0 for a tombstone.
///
/// A target includes the cost of owning its partitions, so the memory budget can reject an assignment,
/// and never has to reject a member's progress towards it.
pub(super) fn memory_size(change: &Change) -> usize {
    match change {
        Change::Member(id, Some(metadata)) => {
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
        Change::Target(id, Some(target)) => {
            500 + id.len() + target.values().map(|partitions| 300 + 100 * partitions.len()).sum::<usize>()
        }
        Change::Current(id, Some(current)) => {
            let topics = current.assigned.values().chain(current.pending_revocation.values());
            600 + id.len() + topics.map(|partitions| 16 * partitions.len()).sum::<usize>()
        }
        Change::Own(OwnChange::Regex(regex, Some(resolved))) => {
            400 + regex.len() + 2 * strings_size(&resolved.topics)
        }
        _ => 0,
    }
}
