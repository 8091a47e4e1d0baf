//! The numbers of records that share groups have dropped on this shard, since the broker has started.
//!
//! They are apart from the share partitions, which are unloaded when their last member leaves.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::types::TopicId;

/// Maximum memory in bytes. Beyond it, the counter with the oldest change is evicted.
const SIZE_MAX: usize = 1 << 20;
/// Estimated memory in bytes of a counter and its report, without the group id.
const COUNTER_SIZE: usize = 256;

/// The counters, by group and topic.
#[derive(Default)]
pub(super) struct DroppedRecords {
    counters: BTreeMap<(Arc<str>, TopicId), Counter>,
    /// Estimated memory of all counters, in bytes.
    size: usize,
    /// Number of changes so far, which orders the counters for eviction.
    change_count: u64,
}

#[derive(Default)]
struct Counter {
    record_count: u64,
    /// The `change_count` at the counter's last change.
    last_change: u64,
}

impl DroppedRecords {
    pub fn add(&mut self, group: &Arc<str>, topic_id: TopicId, record_count: u64) {
        self.change_count += 1;
        let counter = self.counters.entry((Arc::clone(group), topic_id)).or_insert_with(|| {
            self.size += COUNTER_SIZE + group.len();
            Counter::default()
        });
        counter.record_count += record_count;
        counter.last_change = self.change_count;

        while self.size > SIZE_MAX {
            let oldest = self.counters.iter().min_by_key(|(_, counter)| counter.last_change);
            let Some(key) = oldest.map(|(key, _)| key.clone()) else { break };
            self.size -= COUNTER_SIZE + key.0.len();
            self.counters.remove(&key);
        }
    }

    pub fn to_vec(&self) -> Vec<(Arc<str>, TopicId, u64)> {
        let counters = self.counters.iter();
        counters
            .map(|((group, topic_id), counter)| (Arc::clone(group), *topic_id, counter.record_count))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::Uuid;

    use super::*;

    #[test]
    fn counter_with_the_oldest_change_is_evicted() {
        let mut dropped = DroppedRecords::default();
        for (name, count) in [("a", 1), ("b", 2), ("a", 4), ("c", 8)] {
            dropped.add(&name.repeat(SIZE_MAX / 3).into(), TopicId(Uuid::ZERO), count);
        }
        assert_eq!(dropped.to_vec().iter().map(|(_, _, count)| *count).collect::<Vec<_>>(), [5, 8]);
    }
}
