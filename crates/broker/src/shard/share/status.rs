//! The state of this shard's share partitions, for the monitor.

use std::ops::Bound;
use std::sync::Arc;

use ottla_coordinator::share_partition::RecordCounts;
use ottla_protocol::types::{PartitionId, TopicId};

use super::SharePartitionManager;
use super::partitions::EntryState;

/// Maximum number of share partitions in one page. Counting the records of one takes up to 20 µs.
const PAGE_LENGTH_MAX: usize = 64;

/// A share partition that this broker has loaded. In any other, no record is acquired or backing off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharePartitionStatus {
    /// The partition and the group.
    pub key: (PartitionId, Arc<str>),
    /// Its in-flight records.
    pub counts: RecordCounts,
    /// The reason why its dead letters cannot be written, with the remedy.
    pub dead_letter_failure: Option<String>,
}

impl SharePartitionManager {
    pub(crate) fn dropped_records(&self) -> Vec<(Arc<str>, TopicId, u64)> {
        self.dropped.to_vec()
    }

    /// Returns the next share partitions after the key `after`. The page after the last one is empty.
    pub(crate) fn status_page(&self, after: Option<&(PartitionId, Arc<str>)>) -> Vec<SharePartitionStatus> {
        let entries = self
            .share_partitions
            .entries
            .range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let page = entries.take(PAGE_LENGTH_MAX).map(|(key, entry)| SharePartitionStatus {
            key: key.clone(),
            counts: match &entry.state {
                EntryState::Active(active) => active.record_counts(),
                _ => RecordCounts::default(),
            },
            dead_letter_failure: entry.dead_letter_failure.clone(),
        });
        page.collect()
    }
}
