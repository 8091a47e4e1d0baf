//! The check that a node with missing or outdated logs cannot be elected.
//!
//! Imported partitions name no directories, and have no eligible leader replicas until the takeover is
//! finalized, so the controller trusts every member of an ISR (docs/decisions/0019). A leader without its log
//! would make the other replicas truncate theirs. Such a node therefore starts only when its replicated
//! partitions have other leaders; its registration then removes it from their ISRs.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use futures_util::future::select_ok;
use ottla_client::{Address, Connection, ConnectionOptions};
use ottla_migration::takeover::Admission;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::messages::describe_topic_partitions_request::{
    Cursor, DescribeTopicPartitionsRequest, TopicRequest,
};
use ottla_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponsePartition;
use ottla_protocol::types::BrokerId;

/// Timeout of a connection. A node that is starting has bound its port, but does not respond.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the reason for which node `node_id` must not start yet, or `None` if it may.
pub(super) async fn obstacle(
    admission: &Admission,
    node_id: BrokerId,
    options: &ConnectionOptions,
) -> Option<String> {
    let checks = admission.others.iter().map(|other| {
        Box::pin(async move {
            let address: Address = other.inter_broker.parse()?;
            let connection = tokio::time::timeout(CONNECT_TIMEOUT, Connection::connect(&address, options.clone()));
            let connection = connection.await.with_context(|| format!("{address} does not respond"))??;
            check(&connection, admission, node_id).await
        })
    });
    // A node that has no others has the metadata log itself.
    if admission.others.is_empty() {
        return None;
    }
    match select_ok(checks).await {
        Ok((obstacle, _)) => obstacle,
        Err(error) => Some(format!(
            "the logs of node {node_id} are missing or may be outdated, so another node must be running \
             first ({error:#})"
        )),
    }
}

async fn check(
    connection: &Connection,
    admission: &Admission,
    node_id: BrokerId,
) -> anyhow::Result<Option<String>> {
    let cluster = connection.send(&DescribeClusterRequest::default()).await?;
    anyhow::ensure!(cluster.cluster_id == admission.cluster_id, "a registered address has another cluster");
    if cluster.brokers.iter().any(|broker| broker.broker_id == node_id.0) {
        return Ok(Some(format!("the session of another process with the id {node_id} has not expired")));
    }
    let missing: BTreeSet<_> = admission.missing.iter().map(|it| (&*it.topic, it.partition)).collect();
    let names: BTreeSet<&str> = missing.iter().map(|(topic, _)| *topic).collect();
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
            let mut affected = topic.partitions.iter().filter(|it| is_affected(it.partition_index));
            if let Some(partition) = affected.find(|it| is_electable(it, node_id)) {
                return Ok(Some(format!(
                    "{name}-{} has no leader, and node {node_id} would be elected although its log is missing \
                     or may be outdated. Start the partition's other in-sync replicas, or restore this node's \
                     disk. If neither is possible, run `ottla cluster elect-leaders --unclean --topic {name}`",
                    partition.partition_index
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
    partition.leader_id < 0 && partition.replica_nodes.len() > 1 && candidates.any(|id| *id == node_id.0)
}
