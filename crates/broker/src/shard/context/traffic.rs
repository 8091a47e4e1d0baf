//! The counting of produced, consumed and replicated records.

use std::sync::Arc;

use ottla_metadata::config::usage::client_pattern;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::{BrokerId, PartitionId, TopicId};

use super::ShardContext;
use crate::metrics::TopicCounters;
use crate::request::RequestContext;
use crate::request::connection::ClientSoftware;
use crate::usage::{Direction, Sender, Transfer, UsageAccount};

impl ShardContext {
    /// Adds `counts` to a topic and to the total.
    pub fn count_traffic(&mut self, topic: TopicId, counts: &TopicCounters) {
        self.metrics.traffic.add(counts);
        self.topic_metrics.update(&self.image.topics, topic, |counters| counters.add(counts));
    }

    /// Counts a leader's append of a batch of `size` bytes, which results in a record count or an error.
    pub fn count_append(&mut self, topic: TopicId, size: usize, result: Result<u64, ErrorCode>) {
        self.metrics.traffic.count_append(size, result);
        self.topic_metrics.update(&self.image.topics, topic, |counters| counters.count_append(size, result));
    }

    /// Creates the usage account for the connection of a request.
    #[cold]
    pub fn open_usage_account(
        &self,
        context: &RequestContext,
        software: &ClientSoftware,
    ) -> Arc<UsageAccount> {
        let sender = Sender {
            principal: context.principal.to_string(),
            client: client_pattern(context.client_id.as_deref().unwrap_or_default()),
            address: Some(context.client_address),
            software: software.clone(),
        };
        self.budgets.usage.open_account(
            sender,
            &self.tenant(context),
            self.budgets.process_memory.for_usage(),
        )
    }

    /// Counts a client as a reader of a topic, of which it gets `size` bytes.
    pub fn count_reader(&self, context: &RequestContext, topic_id: TopicId, size: u64) {
        if let Some(account) = &context.usage {
            account
                .count_transfer(&self.image.topics, Transfer { topic_id, direction: Direction::Out, size });
        }
    }

    /// Counts the writer of `size` appended bytes. Without an account, that is this node.
    #[inline]
    pub fn count_writer(&self, account: Option<&Arc<UsageAccount>>, topic_id: TopicId, size: usize) {
        let transfer = Transfer { topic_id, direction: Direction::In, size: size as u64 };
        match account {
            Some(account) => account.count_transfer(&self.image.topics, transfer),
            None if self.config.monitor.is_usage_enabled => self.count_own_write(transfer),
            None => {}
        }
    }

    #[cold]
    /// Counts a write of this node: for the mirror if the topic is a mirror topic, and otherwise for the
    /// broker.
    fn count_own_write(&self, transfer: Transfer) {
        let Some(topic) = self.image.topics.by_id(transfer.topic_id) else { return };
        let service = match self.image.configs.mirror_topics().get(&topic.name) {
            Some(mirror) => format!("mirror:{mirror}"),
            None => "broker".to_owned(),
        };
        self.budgets.usage.count_service(service, &topic.name, transfer);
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
