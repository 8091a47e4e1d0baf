//! The offsets of partitions, for listings that stay useful while some leaders are unavailable.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::anyhow;
use ottla_client::{AutoCreate, Client, Error, IsolationLevel, Offset, OffsetSpec, TopicPartition};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use tokio::task::JoinSet;

use super::explain::print_error;

/// A reader of offsets that remembers its failures. A command waits for each unavailable broker only once.
pub struct OffsetReader {
    client: Client,
    /// Maximum time to wait for a leader, in addition to the limits of the client.
    timeout: Duration,
    /// The brokers that have not responded within the timeout.
    unavailable: BTreeMap<BrokerId, Error>,
    failures: BTreeMap<TopicPartition, Error>,
}

impl OffsetReader {
    /// Creates a reader without failures.
    pub fn new(client: &Client) -> Self {
        Self::with_timeout(client, Duration::MAX)
    }

    /// Creates a reader that waits for the leaders for at most `timeout`.
    pub fn with_timeout(client: &Client, timeout: Duration) -> Self {
        Self { client: client.clone(), timeout, unavailable: BTreeMap::new(), failures: BTreeMap::new() }
    }

    /// Returns the error with which reading `partition` has failed.
    pub fn failure(&self, partition: &TopicPartition) -> Option<&Error> {
        self.failures.get(partition)
    }

    /// Returns the offsets of those `partitions` that exist and whose leaders respond.
    pub async fn read(
        &mut self,
        partitions: Vec<TopicPartition>,
        spec: OffsetSpec,
    ) -> BTreeMap<TopicPartition, Offset> {
        let mut requests = JoinSet::new();
        for (leader, partitions) in self.by_leader(partitions).await {
            let admin = self.client.admin();
            let timeout = self.timeout;
            let queries: Vec<_> = partitions.into_iter().map(|partition| (partition, spec)).collect();
            requests.spawn(async move {
                let listed = admin.list_offsets(&queries, IsolationLevel::ReadUncommitted);
                let missing = |_| {
                    queries.iter().map(|(partition, _)| (partition.clone(), Err(Error::NoResponse))).collect()
                };
                (leader, tokio::time::timeout(timeout, listed).await.unwrap_or_else(missing))
            });
        }

        let mut offsets = BTreeMap::new();
        for (leader, results) in requests.join_all().await {
            for (partition, result) in results {
                match result {
                    Ok(listed) => offsets.extend(listed.offset.map(|offset| (partition, offset))),
                    Err(error) => {
                        // An error without a code is no response of the broker, so later reads do not wait
                        // for it again.
                        if error.is_transient() && error.code().is_none() {
                            self.unavailable.insert(leader, error.clone());
                        }
                        self.failures.insert(partition, error);
                    }
                }
            }
        }
        offsets
    }

    /// Prints one error for all partitions that failed. Returns `exit`, or a failure if any did.
    pub fn report(self, exit: ExitCode) -> ExitCode {
        let count = self.failures.len();
        let Some((first, error)) = self.failures.into_iter().next() else { return exit };
        let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
        print_error(anyhow!(error).context(format!("the offsets of {first}{others} are missing")));
        ExitCode::FAILURE
    }

    /// Groups `partitions` by leader. One whose leader is unknown or unavailable is recorded as a failure.
    async fn by_leader(
        &mut self,
        partitions: Vec<TopicPartition>,
    ) -> BTreeMap<BrokerId, Vec<TopicPartition>> {
        let names: BTreeSet<&str> = partitions.iter().map(|partition| &*partition.topic).collect_set();
        let mut cluster = Ok(self.client.cluster());
        if !names.iter().all(|&name| self.client.cluster().topics.contains_key(name)) {
            cluster = self.client.refresh(&Vec::from_iter(names), AutoCreate::Forbidden).await;
        }

        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for key in partitions {
            let leader = match &cluster {
                // A group may still have offsets for a topic that was deleted.
                Ok(cluster) if !cluster.topics.contains_key(&*key.topic) => continue,
                Ok(cluster) => cluster.leader(&key.topic, key.partition).ok_or_else(|| Error::NoLeader {
                    topic: key.topic.to_string(),
                    partition: key.partition,
                }),
                Err(error) => Err(error.clone()),
            };

            match leader.map(|leader| (leader.id, self.unavailable.get(&leader.id))) {
                Ok((id, None)) => groups.entry(id).or_default().push(key),
                Ok((_, Some(error))) => drop(self.failures.insert(key, error.clone())),
                Err(error) => drop(self.failures.insert(key, error)),
            }
        }
        groups
    }
}
