//! The counting of produced, consumed and replicated records.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::{BrokerId, PartitionId, TopicId};

use super::ShardContext;
use crate::metrics::TopicCounters;

impl ShardContext {
    /// Adds `counts` to a topic and to the total.
    pub fn count_traffic(&mut self, topic: TopicId, counts: &TopicCounters) {
        self.metrics.traffic.add(counts);
        self.topic_metrics.add(&self.image.topics, topic, counts);
    }

    /// Counts a leader's append of a batch of `size` bytes, which results in a record count or an error.
    pub fn count_append(&mut self, topic: TopicId, size: usize, result: Result<u64, ErrorCode>) {
        let mut counts = TopicCounters::default();
        counts.count_append(size, result);
        self.count_traffic(topic, &counts);
    }

    /// Counts `size` bytes that this broker has appended as a follower.
    pub fn count_replicated_in(&mut self, id: PartitionId, size: u64) {
        self.metrics.replication.bytes_in += size;
        if self.is_adding_replica(id, self.identity.node_id) {
            self.metrics.replication.reassignment_bytes_in += size;
        }
    }

    /// Counts `size` bytes that this broker sends to `follower`.
    pub fn count_replicated_out(&mut self, id: PartitionId, follower: BrokerId, size: u64) {
        self.metrics.replication.bytes_out += size;
        if self.is_adding_replica(id, follower) {
            self.metrics.replication.reassignment_bytes_out += size;
        }
    }

    /// Returns `true` if a reassignment is adding the replica on `broker`.
    pub fn is_adding_replica(&self, id: PartitionId, broker: BrokerId) -> bool {
        self.image.topics.partition(id).is_some_and(|partition| partition.adding_replicas.contains(&broker))
    }
}
