//! Admin operations for partition reassignment and leader election.

use std::collections::BTreeMap;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use ottla_protocol::types::{BrokerId, TopicPartition};

use super::{Admin, EachResult};
use crate::BoxFuture;
use crate::error::{ApiError, Error};

/// A partition reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The partition.
    pub partition: TopicPartition,
    /// All replicas, including those being added and removed.
    pub replicas: Vec<BrokerId>,
    /// Replicas that are being added.
    pub adding: Vec<BrokerId>,
    /// Replicas that are removed once all added replicas are in sync.
    pub removing: Vec<BrokerId>,
}

/// The kind of a leader election. Source: Kafka `ElectionType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// Elects the first replica, if it is in sync.
    Preferred = 0,
    /// Elects any live replica of a partition without a leader, which can lose records.
    Unclean = 1,
}

impl Admin {
    /// Reassigns partitions to the given replicas, with the preferred leader first. `None` cancels a
    /// reassignment in progress. Success means that the reassignment has started; use
    /// [`Admin::list_reassignments`] to track it. Ottla's balancer then leaves these partitions alone.
    pub fn reassign_partitions<'a>(
        &'a self,
        moves: &'a [(TopicPartition, Option<Vec<BrokerId>>)],
    ) -> BoxFuture<'a, Result<EachResult<TopicPartition, ()>, Error>> {
        self.reassign(moves, false, true)
    }

    /// Like [`Admin::reassign_partitions`], for the result of a planner, which Ottla's balancer may change
    /// again. Without `allow_replication_factor_change`, a move that would change the number of replicas
    /// fails with `INVALID_REPLICATION_FACTOR`, if the cluster supports that check (KIP-860).
    pub fn reassign_planned_partitions<'a>(
        &'a self,
        moves: &'a [(TopicPartition, Option<Vec<BrokerId>>)],
        allow_replication_factor_change: bool,
    ) -> BoxFuture<'a, Result<EachResult<TopicPartition, ()>, Error>> {
        self.reassign(moves, true, allow_replication_factor_change)
    }

    /// Sends one AlterPartitionReassignments request. `ottla_is_planned` is Ottla's own field: if it is
    /// `false`, the partitions become pinned, so that the balancer leaves them alone.
    fn reassign<'a>(
        &'a self,
        moves: &'a [(TopicPartition, Option<Vec<BrokerId>>)],
        ottla_is_planned: bool,
        allow_replication_factor_change: bool,
    ) -> BoxFuture<'a, Result<EachResult<TopicPartition, ()>, Error>> {
        Box::pin(async move {
            let mut topics: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
            for (partition, replicas) in moves {
                let replicas =
                    replicas.as_ref().map(|brokers| brokers.iter().map(|broker| broker.0).collect());
                let partition_index = partition.partition;
                topics.entry(&partition.topic).or_default().push(ReassignablePartition {
                    partition_index,
                    replicas,
                    ..Default::default()
                });
            }

            let topic =
                |(name, partitions): (&str, _)| ReassignableTopic { name: name.to_owned(), partitions };
            let request = AlterPartitionReassignmentsRequest {
                timeout_ms: self.timeout_ms(),
                allow_replication_factor_change,
                ottla_is_planned,
                topics: topics.into_iter().map(topic).collect(),
            };

            let response = self.client.send_to_any(&request).await?;
            ApiError::check(response.error_code, response.error_message)
                .map_err(|error| Error::api("reassign partitions", error))?;

            let results = response.responses.into_iter().flat_map(|topic| {
                let name = topic.name;
                topic.partitions.into_iter().map(move |result| {
                    let partition = TopicPartition::new(name.as_str(), result.partition_index);
                    let outcome = ApiError::check(result.error_code, result.error_message)
                        .map_err(|error| Error::api(format!("reassign {partition}"), error));
                    (partition, outcome)
                })
            });
            Ok(results.collect())
        })
    }

    /// Lists the reassignments in progress, sorted by topic and partition.
    pub fn list_reassignments(&self) -> BoxFuture<'_, Result<Vec<Reassignment>, Error>> {
        Box::pin(async move {
            let request = ListPartitionReassignmentsRequest { timeout_ms: self.timeout_ms(), topics: None };
            let response = self.client.send_to_any(&request).await?;
            ApiError::check(response.error_code, response.error_message)
                .map_err(|error| Error::api("list reassignments", error))?;

            let ids = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect();
            let mut ongoing: Vec<_> = response
                .topics
                .into_iter()
                .flat_map(|topic| {
                    let name = topic.name;
                    topic.partitions.into_iter().map(move |partition| Reassignment {
                        partition: TopicPartition::new(name.as_str(), partition.partition_index),
                        replicas: ids(partition.replicas),
                        adding: ids(partition.adding_replicas),
                        removing: ids(partition.removing_replicas),
                    })
                })
                .collect();

            ongoing.sort_by(|a, b| a.partition.cmp(&b.partition));
            Ok(ongoing)
        })
    }

    /// Elects the leaders of partitions. It is not an error if a partition needs no election.
    pub fn elect_leaders<'a>(
        &'a self,
        election_type: ElectionType,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<EachResult<TopicPartition, ()>, Error>> {
        Box::pin(async move {
            let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
            for partition in partitions {
                topics.entry(&partition.topic).or_default().push(partition.partition);
            }

            let topic =
                |(name, partitions): (&str, _)| TopicPartitions { topic: name.to_owned(), partitions };
            let request = ElectLeadersRequest {
                election_type: election_type as i8,
                topic_partitions: Some(topics.into_iter().map(topic).collect()),
                timeout_ms: self.timeout_ms(),
            };

            let response = self.client.send_to_any(&request).await?;
            ApiError::check(response.error_code, None).map_err(|error| Error::api("elect leaders", error))?;

            let results = response.replica_election_results.into_iter().flat_map(|topic| {
                let name = topic.topic;
                topic.partition_result.into_iter().map(move |result| {
                    let partition = TopicPartition::new(name.as_str(), result.partition_id);
                    let is_done = result.error_code == ErrorCode::ELECTION_NOT_NEEDED.0;
                    let code = if is_done { 0 } else { result.error_code };
                    let outcome = ApiError::check(code, result.error_message)
                        .map_err(|error| Error::api(format!("elect the leader of {partition}"), error));
                    (partition, outcome)
                })
            });
            Ok(results.collect())
        })
    }
}
