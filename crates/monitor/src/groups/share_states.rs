//! The positions of share groups, from the share coordinators. DescribeShareGroupOffsets has the same source.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{join_all, try_join_all};
use ottla_broker::shard::owner_of;
use ottla_client::Connection;
use ottla_coordinator::share_state::{SharePartitionKey, StateBatch, StateSummary};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::topic_name::SHARE_GROUP_STATE;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::read_share_group_state_request as state;
use ottla_protocol::messages::read_share_group_state_summary_request::{
    PartitionData, ReadShareGroupStateSummaryRequest, ReadStateSummaryData,
};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};

use super::group::Group;
use super::partition::{Partition, Position};
use super::peers::Peers;
use super::{SHARD_TIMEOUT, leader_for};
use crate::sources::Sources;

/// Maximum number of share partitions in one call to a shard, or in flight to another broker.
const PAGE_KEYS_MAX: usize = 250;

/// Share partitions by their coordinator: the broker, and the partition of `__share_group_state`.
pub(super) type Keys = BTreeMap<BrokerId, BTreeMap<i32, Vec<SharePartitionKey>>>;

/// The positions of the share partitions whose coordinators have responded.
pub(super) type Positions = BTreeMap<SharePartitionKey, Position>;

/// Returns the share partitions whose positions must be read.
pub(super) fn keys(groups: &[Group], image: &MetadataImage) -> Keys {
    let mut keys = Keys::new();
    for group in groups.iter().filter(|group| !group.is_outdated) {
        for partition in group.partitions.iter().filter(|partition| partition.position == Position::Unknown) {
            let key = key_of(&group.id, partition);
            if let Some((leader, index)) = leader_for(image, SHARE_GROUP_STATE, &key.to_string()) {
                keys.entry(leader).or_default().entry(index).or_default().push(key);
            }
        }
    }
    keys
}

pub(super) async fn read(sources: &Sources, peers: &Peers, image: &MetadataImage, keys: Keys) -> Positions {
    let read = async |(node, keys): (BrokerId, BTreeMap<i32, Vec<SharePartitionKey>>)| {
        if node == sources.config.node.id {
            return join_all(keys.iter().map(|(index, keys)| local(sources, *index, keys))).await.concat();
        }

        // A request is for one group, so the keys are sorted by group. The requests of a page are sent
        // concurrently.
        let mut keys: Vec<_> = keys.into_values().flatten().collect();
        let mut positions = Vec::new();
        keys.sort_unstable();
        for page in keys.chunks(PAGE_KEYS_MAX) {
            let exchange = async |connection: &Connection| {
                try_join_all(page.chunk_by(|a, b| a.group == b.group).map(|keys| remote(connection, keys)))
                    .await
            };
            let Some(found) = peers.call(sources, image, node, exchange).await else { break };
            positions.extend(found.into_iter().flatten());
        }
        positions
    };
    join_all(keys.into_iter().map(read)).await.into_iter().flatten().collect_map()
}

pub(super) fn apply(groups: &mut [Group], positions: &Positions) {
    for group in groups {
        for partition in
            group.partitions.iter_mut().filter(|partition| partition.position == Position::Unknown)
        {
            let position = positions.get(&key_of(&group.id, partition));
            partition.position = position.copied().unwrap_or(Position::Unknown);
        }
    }
}

fn key_of(group: &Arc<str>, partition: &Partition) -> SharePartitionKey {
    SharePartitionKey { group: Arc::clone(group), topic_id: partition.topic.id, partition: partition.index }
}

/// Converts a summary. A leader that runs Apache Kafka before 4.2 writes no count, and the lag is unknown.
fn position(summary: StateSummary) -> Position {
    match u32::try_from(summary.delivery_complete_count) {
        Ok(count) => Position::new(summary.start_offset.0, count),
        Err(_) if summary.start_offset.0 < 0 => Position::None,
        Err(_) => Position::Unknown,
    }
}

/// Reads the share partitions of the local coordinator on the partition `index` of `__share_group_state`.
async fn local(
    sources: &Sources,
    index: i32,
    keys: &[SharePartitionKey],
) -> Vec<(SharePartitionKey, Position)> {
    let shard = owner_of(SHARE_GROUP_STATE, index, u16::try_from(sources.shard_count).unwrap_or(u16::MAX));
    let mut positions = Vec::new();
    for page in keys.chunks(PAGE_KEYS_MAX).map(<[_]>::to_vec) {
        let reading = sources.read_shard(shard.0.into(), move |shard, now| {
            let read = |key| {
                let summary = shard.share_summary(&key, now)?;
                Some((key, position(summary)))
            };
            page.into_iter().filter_map(read).collect::<Vec<_>>()
        });
        let Ok(Some(page)) = tokio::time::timeout(SHARD_TIMEOUT, reading).await else { break };
        positions.extend(page);
    }
    positions
}

/// Reads sorted share partitions of one group from another broker, which needs `CLUSTER_ACTION`.
async fn remote(
    connection: &Connection,
    keys: &[SharePartitionKey],
) -> anyhow::Result<Vec<(SharePartitionKey, Position)>> {
    let Some(SharePartitionKey { group, .. }) = keys.first() else { return Ok(Vec::new()) };
    let topics = keys.chunk_by(|a, b| a.topic_id == b.topic_id).filter_map(|keys| {
        let partitions = keys.iter().map(|key| PartitionData { partition: key.partition, leader_epoch: -1 });
        Some(ReadStateSummaryData { topic_id: keys.first()?.topic_id.0, partitions: partitions.collect() })
    });
    let request = ReadShareGroupStateSummaryRequest { group_id: group.to_string(), topics: topics.collect() };

    let mut summaries = BTreeMap::new();
    for topic in connection.send(&request).await?.results {
        for result in topic.partitions.iter().filter(|result| ErrorCode(result.error_code) == ErrorCode::NONE)
        {
            let summary = StateSummary {
                state_epoch: result.state_epoch,
                leader_epoch: LeaderEpoch(result.leader_epoch),
                start_offset: Offset(result.start_offset),
                delivery_complete_count: result.delivery_complete_count,
            };
            summaries.insert((TopicId(topic.topic_id), result.partition), summary);
        }
    }

    skip_complete(connection, group, &mut summaries).await?;
    let key = |(topic_id, partition)| SharePartitionKey { group: Arc::clone(group), topic_id, partition };
    Ok(summaries.into_iter().map(|(id, summary)| (key(id), position(summary))).collect())
}

/// Reads the batches of the summaries that count complete records, and moves each to its first incomplete
/// record. A read without a leader epoch changes nothing on the coordinator.
async fn skip_complete(
    connection: &Connection,
    group: &str,
    summaries: &mut BTreeMap<(TopicId, i32), StateSummary>,
) -> anyhow::Result<()> {
    let mut topics = BTreeMap::<TopicId, Vec<_>>::new();
    for (&(topic_id, partition), _) in
        summaries.iter().filter(|(_, summary)| summary.delivery_complete_count > 0)
    {
        topics.entry(topic_id).or_default().push(state::PartitionData { partition, leader_epoch: -1 });
    }
    if topics.is_empty() {
        return Ok(());
    }

    let topics =
        topics.into_iter().map(|(id, partitions)| state::ReadStateData { topic_id: id.0, partitions });
    let request = state::ReadShareGroupStateRequest { group_id: group.to_owned(), topics: topics.collect() };

    for topic in connection.send(&request).await?.results {
        for result in topic.partitions {
            let Some(summary) = summaries.get_mut(&(TopicId(topic.topic_id), result.partition)) else {
                continue;
            };
            summary.skip_complete(result.state_batches.iter().map(|batch| StateBatch {
                first_offset: Offset(batch.first_offset),
                last_offset: Offset(batch.last_offset),
                delivery_state: batch.delivery_state,
                delivery_count: batch.delivery_count,
            }));
        }
    }
    Ok(())
}
