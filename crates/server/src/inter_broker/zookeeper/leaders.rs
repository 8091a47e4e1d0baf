//! The check that a node with missing or outdated logs cannot be elected.
//!
//! A leader without its log would make the other replicas truncate theirs. The log check
//! (docs/design/durability.md#log-check) cannot prevent that if the node is the last member of an ISR,
//! or if its disk was restored together with its checkpoints. Such a node therefore starts only when it has
//! left the ISRs of its replicated partitions.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use futures_util::future::select_ok;
use ottla_client::{Address, Connection, ConnectionOptions};
use ottla_migration::takeover::Admission;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::messages::describe_topic_partitions_request::{
    Cursor, DescribeTopicPartitionsRequest, TopicRequest,
};
use ottla_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponsePartition;
use ottla_protocol::types::BrokerId;

/// Timeout of a connection. A node that is starting has bound its port, but does not respond.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that the node's affected partitions must have reached.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// The node may still be in the ISR of a partition that has a leader.
    OtherLeaders,
    /// The node is in no ISR.
    OutOfSync,
}

/// Returns the reason for which node `node_id` must not start yet, or `None` if it may.
pub(super) async fn obstacle(
    admission: &Admission,
    node_id: BrokerId,
    goal: Goal,
    options: &ConnectionOptions,
) -> Option<String> {
    let checks = admission.others.iter().map(|other| {
        Box::pin(async move {
            let address: Address = other.inter_broker.parse()?;
            let connection =
                tokio::time::timeout(CONNECT_TIMEOUT, Connection::connect(&address, options.clone()));
            let connection = connection.await.with_context(|| format!("{address} does not respond"))??;
            check(&connection, admission, node_id, goal).await
        })
    });

    // A node that has no others has the metadata log itself.
    if admission.others.is_empty() {
        return None;
    }

    // All other nodes are asked at once, and the first that responds decides.
    match select_ok(checks).await {
        Ok((obstacle, _)) => obstacle,
        Err(error) => Some(format!(
            "the logs of node {node_id} are missing or may be outdated, so another node must be running \
             first ({error:#})"
        )),
    }
}

/// Asks the node at `connection` for the reason for which `node_id` must not start yet.
async fn check(
    connection: &Connection,
    admission: &Admission,
    node_id: BrokerId,
    goal: Goal,
) -> anyhow::Result<Option<String>> {
    let cluster = connection.send(&DescribeClusterRequest::default()).await?;
    anyhow::ensure!(cluster.cluster_id == admission.cluster_id, "a registered address has another cluster");
    if cluster.brokers.iter().any(|broker| broker.broker_id == node_id.0) {
        return Ok(Some(format!("the session of another process with the id {node_id} has not expired")));
    }

    let missing = admission.missing.iter().map(|replica| (&*replica.topic, replica.partition)).collect_set();
    let names: BTreeSet<&str> = missing.iter().map(|(topic, _)| *topic).collect_set();
    // A request without names describes all topics.
    let topics = names.into_iter().map(|name| TopicRequest { name: name.to_owned() }).collect();
    let mut request = DescribeTopicPartitionsRequest { topics, ..Default::default() };

    loop {
        let response = connection.send(&request).await?;
        for topic in &response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            if ErrorCode::from(topic.error_code) == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
                return Ok(Some(format!(
                    "this node lacks a log of {name}, and may not check that topic's leaders: grant the \
                     brokers' principal Describe on it"
                )));
            }

            let is_affected = |index| admission.is_replacement || missing.contains(&(name, index));
            let affected = topic.partitions.iter().filter(|partition| is_affected(partition.partition_index));
            let mut electable = affected.filter(|partition| is_electable(partition, node_id));

            // A partition without a leader would elect this node as soon as it is unfenced.
            if let Some(partition) = electable.clone().find(|partition| partition.leader_id < 0) {
                return Ok(Some(format!(
                    "{name}-{} has no leader, and node {node_id} would be elected although its log is \
                     missing or may be outdated. Start the partition's other in-sync replicas, or restore \
                     this node's disk. If neither is possible, start any other replica and run `ottla \
                     cluster elect-leaders --unclean --topic {name}`, or delete the topic",
                    partition.partition_index
                )));
            }

            if goal == Goal::OutOfSync
                && let Some(partition) = electable.next()
            {
                let index = partition.partition_index;
                return Ok(Some(format!(
                    "node {node_id} lacks its log of {name}-{index}, but is still in the ISR"
                )));
            }
        }

        let Some(next) = response.next_cursor else { return Ok(None) };
        request.cursor = Some(Cursor { topic_name: next.topic_name, partition_index: next.partition_index });
    }
}

/// Returns `true` if `node_id` can be elected for a partition that has other replicas.
fn is_electable(partition: &DescribeTopicPartitionsResponsePartition, node_id: BrokerId) -> bool {
    let others = [&partition.eligible_leader_replicas, &partition.last_known_elr].into_iter().flatten();
    let mut candidates = partition.isr_nodes.iter().chain(others.flatten());
    partition.replica_nodes.len() > 1 && candidates.any(|id| *id == node_id.0)
}
