//! Requests for the start offsets of share groups, and for their state at the share coordinators.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, ensure};
use ottla_coordinator::share_state::{PartitionState, SharePartitionKey, StateBatch, StateWrite};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::delete_share_group_offsets_request::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::read_share_group_state_response::{
    PartitionResult, ReadShareGroupStateResponse,
};
use ottla_protocol::messages::{
    read_share_group_state_request as read, write_share_group_state_request as write,
};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId, TopicPartition};

use super::groups::check_group;
use super::{Cluster, To, by_topic, check};
use crate::sync::host::code_of;

/// The key type of a share partition in FindCoordinator.
const SHARE_KEY: i8 = 2;
/// Maximum number of share partitions in one request.
const PARTITIONS_MAX: usize = 500;
/// Maximum number of state batches of one group.
const BATCHES_MAX: usize = 500_000;
/// Maximum number of leader epochs in which the state of one share partition is requested.
const LEADER_EPOCH_STEPS_MAX: i32 = 100;

/// The summary of a share partition that the group's coordinator reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareOffset {
    /// The partition, with the topic id of its cluster.
    pub id: PartitionId,
    /// The stored start offset. `None` means that there is none yet, or that it could not be read.
    pub start: Option<Offset>,
    /// Number of unfinished records. Kafka reports it from 4.2 on.
    pub lag: Option<i64>,
    /// The leader epoch of the stored state.
    pub leader_epoch: LeaderEpoch,
}

impl Cluster<'_> {
    /// Returns the partitions of a share group. A group that does not exist has none.
    pub async fn share_offsets(self, group: &str) -> anyhow::Result<BTreeMap<TopicPartition, ShareOffset>> {
        let entry = DescribeShareGroupOffsetsRequestGroup { group_id: group.to_owned(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![entry] };
        let describing = self.call(To::Coordinator(group), request, |response| {
            let described = response.groups.into_iter().next().context("the response lacks the group")?;
            check_group(described.error_code).map(|()| described.topics)
        });

        let mut offsets = BTreeMap::new();
        for topic in describing.await? {
            let name = Arc::<str>::from(topic.topic_name);
            for entry in topic.partitions {
                let known = |value: i64| (entry.error_code == 0 && value >= 0).then_some(value);
                let id = PartitionId { topic_id: TopicId(topic.topic_id), partition: entry.partition_index };
                let offset = ShareOffset {
                    id,
                    start: known(entry.start_offset).map(Offset),
                    lag: known(entry.lag),
                    leader_epoch: LeaderEpoch(entry.leader_epoch),
                };
                offsets.insert(TopicPartition::new(Arc::clone(&name), id.partition), offset);
            }
        }
        Ok(offsets)
    }

    /// Sets the start offsets of a share group. Errors: `NON_EMPTY_GROUP` if it has members.
    pub async fn alter_share_offsets(
        self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> anyhow::Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }

        let entry = |partition: &TopicPartition| AlterShareGroupOffsetsRequestPartition {
            partition_index: partition.partition,
            start_offset: offsets[partition].0,
        };
        let partitions: Vec<_> = offsets.keys().cloned().collect();
        let topics = by_topic(&partitions).map(|(name, partitions)| AlterShareGroupOffsetsRequestTopic {
            topic_name: name.to_owned(),
            partitions: partitions.iter().map(entry).collect(),
        });
        let request = AlterShareGroupOffsetsRequest { group_id: group.to_owned(), topics: topics.collect() };

        self.call(To::Coordinator(group), request, |response| {
            check(response.error_code, response.error_message)?;
            let mut results = response.responses.into_iter().flat_map(|topic| topic.partitions);
            results.try_for_each(|result| check(result.error_code, result.error_message))
        })
        .await
    }

    /// Deletes the state of a share group in the whole topics of the sorted `partitions`.
    pub async fn delete_share_offsets(
        self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> anyhow::Result<()> {
        if partitions.is_empty() {
            return Ok(());
        }

        let topics = by_topic(partitions)
            .map(|(name, _)| DeleteShareGroupOffsetsRequestTopic { topic_name: name.to_owned() });
        let request = DeleteShareGroupOffsetsRequest { group_id: group.to_owned(), topics: topics.collect() };
        self.call(To::Coordinator(group), request, |response| {
            check_group(response.error_code)?;
            response.responses.into_iter().try_for_each(|topic| check(topic.error_code, topic.error_message))
        })
        .await
    }

    /// Returns the state of the partition of each of `offsets`, unless all of its reads were fenced.
    ///
    /// Errors: `CLUSTER_AUTHORIZATION_FAILED` unless the user has ClusterAction.
    pub async fn share_states(
        self,
        group: &str,
        offsets: &[ShareOffset],
    ) -> anyhow::Result<BTreeMap<PartitionId, PartitionState>> {
        // A read without a leader epoch writes nothing, and fences no leader. Kafka rejects it from 4.4 on
        // (KAFKA-20743). A read in the stored epoch has no effect either, but can be fenced.
        let unknown = offsets.iter().map(|offset| (offset.id, LeaderEpoch::UNKNOWN)).collect_map();
        match self.read_share_states(group, &unknown).await {
            Err(error) if code_of(&error) == Some(ErrorCode::INVALID_REQUEST) => {
                let stored = offsets.iter().map(|offset| (offset.id, offset.leader_epoch)).collect_map();
                self.read_share_states(group, &stored).await
            }
            result => result,
        }
    }

    /// Reads the state of each partition of `epochs` in its leader epoch, or in the first one after it that
    /// is not fenced.
    ///
    /// A reset sets the stored epoch to 0, while the coordinator still fences by the highest one that it has
    /// seen, and does not report that. The epochs are tried in ascending order, because a read in an even
    /// higher one would fence the partition's leader.
    async fn read_share_states(
        self,
        group: &str,
        epochs: &BTreeMap<PartitionId, LeaderEpoch>,
    ) -> anyhow::Result<BTreeMap<PartitionId, PartitionState>> {
        let partitions: Vec<_> = epochs.keys().copied().collect();

        let mut states = BTreeMap::new();
        let mut batch_count = 0;
        for (broker, mut unread) in self.share_coordinators(group, &partitions).await? {
            for step in 0..LEADER_EPOCH_STEPS_MAX {
                let entry = |id: &PartitionId| read::PartitionData {
                    partition: id.partition,
                    leader_epoch: epochs[id].0.saturating_add(step),
                };
                let topics =
                    unread.chunk_by(|a, b| a.topic_id == b.topic_id).map(|ids| read::ReadStateData {
                        topic_id: ids[0].topic_id.0,
                        partitions: ids.iter().map(entry).collect(),
                    });
                let request =
                    read::ReadShareGroupStateRequest { group_id: group.to_owned(), topics: topics.collect() };
                let mut found = self.call(To::Broker(broker), request, states_of).await?;

                for id in std::mem::take(&mut unread) {
                    match found.remove(&id).context("the response lacks a share partition")? {
                        Some(state) => {
                            batch_count += state.batches.len();
                            states.insert(id, state);
                        }
                        None => unread.push(id),
                    }
                }
                ensure!(
                    batch_count <= BATCHES_MAX,
                    "its state has more than {BATCHES_MAX} ranges of records"
                );

                if unread.is_empty() {
                    break;
                }
            }
        }
        Ok(states)
    }

    /// Merges `writes` into the states of share partitions that are initialized.
    pub async fn write_share_states(
        self,
        group: &str,
        writes: &BTreeMap<PartitionId, StateWrite>,
    ) -> anyhow::Result<()> {
        let partitions: Vec<_> = writes.keys().copied().collect();
        for (broker, ids) in self.share_coordinators(group, &partitions).await? {
            let topics = ids.chunk_by(|a, b| a.topic_id == b.topic_id).map(|ids| write::WriteStateData {
                topic_id: ids[0].topic_id.0,
                partitions: ids.iter().map(|id| write_entry(id.partition, &writes[id])).collect(),
            });
            let request =
                write::WriteShareGroupStateRequest { group_id: group.to_owned(), topics: topics.collect() };
            self.call(To::Broker(broker), request, |response| {
                let mut results = response.results.into_iter().flat_map(|topic| topic.partitions);
                results.try_for_each(|result| check(result.error_code, result.error_message))
            })
            .await?;
        }
        Ok(())
    }

    /// Splits `partitions` into the requests for their share coordinators.
    async fn share_coordinators(
        self,
        group: &str,
        partitions: &[PartitionId],
    ) -> anyhow::Result<Vec<(BrokerId, Vec<PartitionId>)>> {
        let key = |id: &PartitionId| {
            SharePartitionKey { group: group.into(), topic_id: id.topic_id, partition: id.partition }
                .to_string()
        };

        let mut requests = Vec::new();
        for ids in partitions.chunks(PARTITIONS_MAX) {
            let coordinator_keys = ids.iter().map(key).collect();
            let request =
                FindCoordinatorRequest { key: String::new(), key_type: SHARE_KEY, coordinator_keys };
            let finding = self.call(To::Any, request, |response| {
                for found in &response.coordinators {
                    check(found.error_code, None)?;
                }
                Ok(response
                    .coordinators
                    .into_iter()
                    .map(|found| (found.key, BrokerId(found.node_id)))
                    .collect_map())
            });
            let coordinators = finding.await?;

            let mut by_broker = BTreeMap::<_, Vec<_>>::new();
            for id in ids {
                let broker = coordinators.get(&key(id)).context("the response lacks a share coordinator")?;
                by_broker.entry(*broker).or_default().push(*id);
            }
            requests.extend(by_broker);
        }
        Ok(requests)
    }
}

/// Returns the state of each partition in `response`, or `None` for one whose read was fenced.
fn states_of(
    response: ReadShareGroupStateResponse,
) -> anyhow::Result<BTreeMap<PartitionId, Option<PartitionState>>> {
    let mut states = BTreeMap::new();
    for topic in response.results {
        for result in topic.partitions {
            let id = PartitionId { topic_id: TopicId(topic.topic_id), partition: result.partition };
            let is_fenced = ErrorCode(result.error_code) == ErrorCode::FENCED_LEADER_EPOCH;
            let state = if is_fenced { None } else { Some(state_of(result)?) };
            states.insert(id, state);
        }
    }
    Ok(states)
}

fn state_of(result: PartitionResult) -> anyhow::Result<PartitionState> {
    check(result.error_code, result.error_message)?;

    let batches = result.state_batches.iter().map(|batch| StateBatch {
        first_offset: Offset(batch.first_offset),
        last_offset: Offset(batch.last_offset),
        delivery_state: batch.delivery_state,
        // The leader adds to the count, and the source is not trusted.
        delivery_count: batch.delivery_count.clamp(0, i16::MAX / 2),
    });
    Ok(PartitionState {
        state_epoch: result.state_epoch,
        start_offset: Offset(result.start_offset),
        batches: batches.collect(),
    })
}

fn write_entry(partition: i32, state: &StateWrite) -> write::PartitionData {
    let batches = state.batches.iter().map(|batch| write::StateBatch {
        first_offset: batch.first_offset.0,
        last_offset: batch.last_offset.0,
        delivery_state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    });
    write::PartitionData {
        partition,
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch.0,
        start_offset: state.start_offset.0,
        delivery_complete_count: state.delivery_complete_count,
        state_batches: batches.collect(),
    }
}

#[cfg(test)]
mod tests;
