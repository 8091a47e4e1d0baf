//! Splitting and merging of messages that consist of topics with partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::{
    delete_records_request, delete_records_response, describe_log_dirs_request, describe_log_dirs_response,
    describe_producers_request, describe_producers_response, list_offsets_request, list_offsets_response,
    offset_for_leader_epoch_request, offset_for_leader_epoch_response,
};

use super::{PARTS_TIMEOUT, Shards, Split};
use crate::request::ShardId;
use crate::shard::api::delete_records::merge_duplicate_topics;

/// A topic with partitions in a message.
pub(super) trait Topic: Default {
    type Partition: Clone;

    fn name(&self) -> &str;
    fn partitions(&self) -> &[Self::Partition];
    fn index(partition: &Self::Partition) -> i32;
    fn with(name: &str, partitions: Vec<Self::Partition>) -> Self;
}

macro_rules! topic {
    ($topic:ty, $name:ident, $partitions:ident: $partition:ty, |$argument:ident| $index:expr) => {
        impl Topic for $topic {
            type Partition = $partition;

            fn name(&self) -> &str {
                &self.$name
            }

            fn partitions(&self) -> &[$partition] {
                &self.$partitions
            }

            fn index($argument: &$partition) -> i32 {
                $index
            }

            fn with(name: &str, partitions: Vec<$partition>) -> Self {
                Self { $name: name.to_owned(), $partitions: partitions }
            }
        }
    };
}

topic!(list_offsets_request::ListOffsetsTopic, name, partitions: list_offsets_request::ListOffsetsPartition,
    |partition| partition.partition_index);
topic!(list_offsets_response::ListOffsetsTopicResponse, name,
    partitions: list_offsets_response::ListOffsetsPartitionResponse, |partition| partition.partition_index);
topic!(offset_for_leader_epoch_request::OffsetForLeaderTopic, topic,
    partitions: offset_for_leader_epoch_request::OffsetForLeaderPartition, |partition| partition.partition);
topic!(offset_for_leader_epoch_response::OffsetForLeaderTopicResult, topic,
    partitions: offset_for_leader_epoch_response::EpochEndOffset, |partition| partition.partition);
topic!(delete_records_request::DeleteRecordsTopic, name,
    partitions: delete_records_request::DeleteRecordsPartition, |partition| partition.partition_index);
topic!(delete_records_response::DeleteRecordsTopicResult, name,
    partitions: delete_records_response::DeleteRecordsPartitionResult, |partition| partition.partition_index);
topic!(describe_producers_request::TopicRequest, name, partition_indexes: i32, |partition| *partition);
topic!(describe_producers_response::TopicResponse, name,
    partitions: describe_producers_response::PartitionResponse, |partition| partition.partition_index);
topic!(describe_log_dirs_request::DescribableLogDirTopic, topic, partitions: i32, |partition| *partition);
topic!(describe_log_dirs_response::DescribeLogDirsTopic, name,
    partitions: describe_log_dirs_response::DescribeLogDirsPartition, |partition| partition.partition_index);

/// Groups topics and their partitions by shard, in request order.
pub(super) fn split<T: Topic>(topics: &[T], shards: &Shards<'_>) -> BTreeMap<ShardId, Vec<T>> {
    let mut parts = BTreeMap::<ShardId, Vec<T>>::new();
    for topic in topics {
        let mut by_shard = BTreeMap::<ShardId, Vec<T::Partition>>::new();
        for partition in topic.partitions() {
            let owner = shards.owner(topic.name(), T::index(partition));
            by_shard.entry(owner).or_default().push(partition.clone());
        }
        for (owner, partitions) in by_shard {
            parts.entry(owner).or_default().push(T::with(topic.name(), partitions));
        }
    }
    parts
}

/// Merges the partitions' responses in the order of `requested`. A duplicate partition has as many responses
/// as its shard returned.
fn merge<A: Topic, T: Topic>(requested: &[A], parts: impl Iterator<Item = Vec<T>>) -> Vec<T> {
    let parts: Vec<T> = parts.flatten().collect();
    let mut responses = BTreeMap::<&str, Vec<&T::Partition>>::new();
    for topic in &parts {
        responses.entry(topic.name()).or_default().extend(topic.partitions());
    }

    // The sort is stable, so the responses for a duplicate partition keep their order.
    for partitions in responses.values_mut() {
        partitions.sort_by_key(|partition| T::index(partition));
    }

    // Each topic also gets a list of counters. The counter at the position of a partition's first response is
    // the number of its responses that were used. For example, with the sorted partitions 0, 0, 1, the first
    // counter selects the first or the second response for partition 0.
    let mut responses: BTreeMap<_, _> = responses
        .into_iter()
        .map(|(name, partitions)| (name, (vec![0; partitions.len()], partitions)))
        .collect_map();

    let topics = requested.iter().map(|topic| {
        let mut of_topic = responses.get_mut(topic.name());
        let partitions = topic.partitions().iter().filter_map(|partition| {
            let (used, sorted) = of_topic.as_mut()?;
            let index = A::index(partition);
            let first = sorted.partition_point(|response| T::index(response) < index);
            let response =
                sorted.get(first + used.get(first)?).filter(|response| T::index(response) == index)?;
            used[first] += 1;
            Some((*response).clone())
        });
        T::with(topic.name(), partitions.collect())
    });
    topics.collect()
}

/// Implements [`Split`] for a request and a response in which only the topics are split.
macro_rules! split_by_topics {
    ($request:ty) => {
        impl Split for $request {
            fn split(&self, shards: &Shards<'_>) -> BTreeMap<ShardId, Self> {
                let parts = split(&self.topics, shards).into_iter();
                let mut empty = self.clone();
                empty.topics = Vec::new();
                let part = |topics| {
                    let mut part = empty.clone();
                    part.topics = topics;
                    part
                };
                parts.map(|(shard, topics)| (shard, part(topics))).collect_map()
            }

            fn merge(&self, parts: Vec<Self::Response>) -> Self::Response {
                let topics = merge(&self.topics, parts.into_iter().map(|part| part.topics));
                Self::Response { topics, ..Default::default() }
            }
        }
    };
}

split_by_topics!(list_offsets_request::ListOffsetsRequest);
split_by_topics!(offset_for_leader_epoch_request::OffsetForLeaderEpochRequest);
split_by_topics!(describe_producers_request::DescribeProducersRequest);

impl Split for delete_records_request::DeleteRecordsRequest {
    fn timeout(&self) -> Duration {
        // The sub-requests wait for the other replicas.
        Duration::from_millis(u64::try_from(self.timeout_ms).unwrap_or(0)) + PARTS_TIMEOUT
    }

    fn split(&self, shards: &Shards<'_>) -> BTreeMap<ShardId, Self> {
        let parts = split(&self.topics, shards).into_iter();
        parts.map(|(shard, topics)| (shard, Self { topics, timeout_ms: self.timeout_ms })).collect_map()
    }

    /// Lists each topic once, sorts partitions by index and omits empty topics, as a single shard does.
    fn merge(&self, parts: Vec<Self::Response>) -> Self::Response {
        let requested = merge_duplicate_topics(&self.topics);
        let topics = merge(&requested, parts.into_iter().map(|part| part.topics));
        let mut topics: Vec<delete_records_response::DeleteRecordsTopicResult> = topics;
        topics.retain(|topic| !topic.partitions.is_empty());
        for topic in &mut topics {
            topic.partitions.sort_by_key(|partition| partition.partition_index);
        }
        Self::Response { topics, ..Default::default() }
    }
}

/// Merges duplicate topics, and sorts topics by name and partitions by index.
pub(super) fn by_name<T: Topic>(topics: &[T]) -> Vec<T> {
    let mut all = BTreeMap::<String, Vec<T::Partition>>::new();
    for topic in topics {
        all.entry(topic.name().to_owned()).or_default().extend_from_slice(topic.partitions());
    }
    let topics = all.into_iter().map(|(name, mut partitions)| {
        partitions.sort_by_key(T::index);
        T::with(&name, partitions)
    });
    topics.collect()
}
