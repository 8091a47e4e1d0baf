//! The rule by which a node with an empty disk takes over the id of the fenced broker at its address
//! (docs/design/membership.md#forming-a-cluster).

use std::collections::BTreeSet;

use ottla_client::{Connection, ConnectionOptions};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::describe_topic_partitions_request::{Cursor, DescribeTopicPartitionsRequest};
use ottla_protocol::messages::describe_topic_partitions_response::{
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use ottla_protocol::types::BrokerId;

use super::seeds::{self, RunningCluster};

/// Whether a node may take over an id. Of the results for several partitions, the greatest applies.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Takeover {
    /// Every partition of the previous node has a leader.
    Safe,
    /// A partition has no leader, but another replica may still become its leader. The string is the reason.
    Wait(String),
    /// The previous node had the only current replica of a partition.
    Unsafe,
}

/// Checks the partitions of the fenced broker `previous`.
///
/// Errors: the seed is unreachable.
pub(super) async fn check(
    running: &RunningCluster,
    options: &ConnectionOptions,
    previous: BrokerId,
) -> anyhow::Result<Takeover> {
    let mut result = Takeover::Safe;
    for topic in describe_all_topics(running, options).await? {
        let name = topic.name.as_deref().unwrap_or_default();
        let results = topic.partitions.iter().map(|partition| check_partition(name, partition, previous));
        result = results.fold(result, Takeover::max);
    }
    Ok(result)
}

/// Returns the members of all ISRs. They include the brokers that have not registered since a takeover from
/// ZooKeeper. An empty node with such an id would be elected, and the other replicas would truncate their
/// logs.
///
/// Errors: the seed is unreachable.
pub(super) async fn in_sync_ids(
    running: &RunningCluster,
    options: &ConnectionOptions,
) -> anyhow::Result<BTreeSet<BrokerId>> {
    let topics = describe_all_topics(running, options).await?;
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.flat_map(|partition| &partition.isr_nodes).map(|id| BrokerId(*id)).collect_set())
}

/// Returns all topics. One whose partitions span several responses has an entry for each of them.
///
/// A node's principal may have only ClusterAction, which allows DescribeTopicPartitions. A Metadata response
/// would omit all topics, without an error.
///
/// Errors: the seed is unreachable.
async fn describe_all_topics(
    running: &RunningCluster,
    options: &ConnectionOptions,
) -> anyhow::Result<Vec<DescribeTopicPartitionsResponseTopic>> {
    let connection =
        Connection::connect(&running.source, seeds::pinned(options, running.source_addr)).await?;

    let mut request = DescribeTopicPartitionsRequest::default();
    let mut topics = Vec::new();
    loop {
        let response = connection.send(&request).await?;
        topics.extend(response.topics);

        let Some(next) = response.next_cursor else { return Ok(topics) };
        request.cursor = Some(Cursor { topic_name: next.topic_name, partition_index: next.partition_index });
    }
}

/// Decides whether an empty node may become the replica `previous` of one partition.
fn check_partition(
    topic: &str,
    partition: &DescribeTopicPartitionsResponsePartition,
    previous: BrokerId,
) -> Takeover {
    if partition.leader_id >= 0 || !partition.replica_nodes.contains(&previous.0) {
        return Takeover::Safe;
    }

    // The controller elects only from the first of these sets that is not empty.
    let sets = [
        Some(&partition.isr_nodes),
        partition.eligible_leader_replicas.as_ref(),
        partition.last_known_elr.as_ref(),
    ];
    let electable = sets.into_iter().flatten().find(|set| !set.is_empty());

    // If another broker is electable, its return gives the partition a leader. Otherwise the empty node would
    // be elected, and the partition would restart empty.
    match electable.into_iter().flatten().find(|id| **id != previous.0) {
        Some(other) => Takeover::Wait(format!(
            "{topic}-{} has no leader until broker {other} returns, so this node cannot take over the id \
             {previous} yet; to join now, pass --node-id {previous} (a partition without another replica \
             then restarts empty) or an unused id",
            partition.partition_index
        )),
        None => Takeover::Unsafe,
    }
}
