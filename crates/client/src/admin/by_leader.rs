//! Routing of per-partition operations to partition leaders, with retries after leader changes.

use std::collections::BTreeMap;
use std::pin::pin;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::{BrokerId, TopicPartition};
use tokio::time::Instant;

use super::EachResult;
use crate::client::{AutoCreate, Client, Deadline};
use crate::error::{ApiError, Error};

/// Per-partition results from one broker.
pub(super) type PartitionResults<V> = BTreeMap<TopicPartition, Result<V, ApiError>>;

/// Calls `send` for each leader with its partitions, and retries until every partition has a final result or
/// the API timeout expires. Returns the results in the order of `items`. `what` names the operation in
/// errors.
pub(super) async fn send_to_leaders<A: Clone, V, F: Future<Output = Result<PartitionResults<V>, Error>>>(
    client: &Client,
    what: &str,
    items: &[(TopicPartition, A)],
    mut send: impl FnMut(BrokerId, Vec<(TopicPartition, A)>) -> F,
) -> EachResult<TopicPartition, V> {
    let started = Instant::now();
    let mut backoff = client.backoff();
    let mut results: BTreeMap<TopicPartition, Result<V, Error>> = BTreeMap::new();
    let mut remaining: Vec<(TopicPartition, A)> = items.to_vec();
    let mut deadline = Deadline::start(client.options(), what);

    loop {
        let groups = deadline.run(pin!(group_by_leader(client, &remaining, &mut results))).await;
        for (leader, group) in groups.unwrap_or_default() {
            let Some(response) = deadline.run(pin!(send(leader, group.clone()))).await else { break };

            // Each partition of the request gets an error first, which its own result then replaces. So one
            // that the response omits is left with `MissingResult`.
            for (partition, _) in group {
                let error = match &response {
                    Ok(_) => Error::MissingResult,
                    Err(error) => error.clone(),
                };
                results.insert(partition, Err(error));
            }
            for (partition, partition_result) in response.into_iter().flatten() {
                let with_context = |error| Error::api(format!("{what} of {partition}"), error);
                let result = partition_result.map_err(with_context);
                results.insert(partition, result);
            }
        }

        // Keep the partitions for which another round may succeed. An unknown partition may have just been
        // created, so it is retried, but only for `unknown_topic_wait`.
        let elapsed = started.elapsed();
        remaining.retain(|(partition, _)| match results.get(partition) {
            Some(Err(error)) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                elapsed < client.options().unknown_topic_wait
            }
            Some(Err(error)) => error.is_retriable(),
            Some(Ok(_)) => false,
            None => true,
        });

        let wait = backoff.next_wait();
        if remaining.is_empty() || elapsed + wait >= client.options().api_timeout {
            return items
                .iter()
                .map(|(partition, _)| {
                    let result = results.remove(partition);
                    let result = result.unwrap_or_else(|| Err(deadline.timed_out(Error::NoResponse)));
                    (partition.clone(), result)
                })
                .collect();
        }

        if let Some(Err(error)) = remaining.first().and_then(|(partition, _)| results.get(partition)) {
            deadline.last = error.clone();
        }
        deadline.run(pin!(tokio::time::sleep(wait))).await;

        // A failed refresh shows up as an error in the next round.
        deadline.run(pin!(client.refresh(&[], AutoCreate::Forbidden))).await;
    }
}

/// Groups `items` by the leader of their partition. If a leader is not found, stores the error in `results`.
async fn group_by_leader<A: Clone, V>(
    client: &Client,
    items: &[(TopicPartition, A)],
    results: &mut BTreeMap<TopicPartition, Result<V, Error>>,
) -> BTreeMap<BrokerId, Vec<(TopicPartition, A)>> {
    let mut groups: BTreeMap<BrokerId, Vec<(TopicPartition, A)>> = BTreeMap::new();
    for (partition, argument) in items {
        match client.leader(&partition.topic, partition.partition).await {
            Ok(broker) => groups.entry(broker.id).or_default().push((partition.clone(), argument.clone())),
            Err(error) => {
                results.insert(partition.clone(), Err(error));
            }
        }
    }
    groups
}

/// Groups the items by topic, as requests require.
pub(super) fn by_topic<A>(items: &[(TopicPartition, A)]) -> BTreeMap<&str, Vec<(i32, &A)>> {
    let mut topics: BTreeMap<&str, Vec<(i32, &A)>> = BTreeMap::new();
    for (partition, argument) in items {
        topics.entry(&partition.topic).or_default().push((partition.partition, argument));
    }
    topics
}
