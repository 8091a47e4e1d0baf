//! Typed requests to either cluster, with their routing and retries.

mod acls;
mod configs;
mod groups;
mod share_groups;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use futures_util::future::join_all;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_protocol::time::{Monotonic, Timestamp};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId, TopicPartition};

pub use self::groups::{Committed, Group};
pub use self::share_groups::ShareOffset;
use super::host::{Api, Call, Host, Reply, Side, check, code_of};
use crate::BROKERS_MAX;

/// The time that a request gives a broker.
pub(super) const TIMEOUT_MS: i32 = 9_000;
/// Time after which a request is not sent again. The next round starts over.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// The first wait before a retry. Each further one is twice as long.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// The key type of a group in FindCoordinator.
const GROUP_KEY: i8 = 0;

/// One of the two clusters. All its methods fail with the last error of a request whose retries have ended.
#[derive(Clone, Copy)]
pub struct Cluster<'a> {
    host: &'a dyn Host,
    side: Side,
}

/// The destination of a request.
#[derive(Clone, Copy, Debug)]
pub enum To<'a> {
    /// Any broker.
    Any,
    /// This broker.
    Broker(BrokerId),
    /// The coordinator of this group.
    Coordinator(&'a str),
}

/// The brokers and topics of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    /// The cluster's id, which is empty if the response has none.
    pub cluster_id: String,
    /// The live brokers.
    pub brokers: Vec<BrokerId>,
    /// The topics that the user may describe, by name.
    pub topics: BTreeMap<Arc<str>, Arc<Topic>>,
}

/// A topic of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its name, which a copy has too.
    pub name: Arc<str>,
    /// Its id, which is zero before Kafka 2.8.
    pub id: TopicId,
    /// `true` for the topics of the coordinators.
    pub is_internal: bool,
    /// The leader of each partition.
    pub partitions: Vec<Option<BrokerId>>,
    /// The leader epoch of each partition.
    pub leader_epochs: Vec<LeaderEpoch>,
    /// The lowest number of replicas of a partition.
    pub replication_factor: usize,
}

/// An offset of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The log start offset.
    Start,
    /// The high watermark.
    End,
    /// The last stable offset.
    StableEnd,
    /// The first record whose timestamp is at least this one, or [`Offset::UNKNOWN`] if there is none.
    Since(Timestamp),
}

type Listed = BTreeMap<TopicPartition, anyhow::Result<Offset>>;

impl<'a> Cluster<'a> {
    /// Returns the cluster on `side` of `host`.
    #[must_use]
    pub fn new(host: &'a dyn Host, side: Side) -> Self {
        Self { host, side }
    }

    /// Sends `request` until `read` accepts the response, or returns an error without a retriable code.
    pub async fn call<R: Api, T>(
        self,
        to: To<'_>,
        request: R,
        read: impl Fn(R::Response) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut value = None;
        let mut accept = |reply: Reply| {
            value = Some(read(response::<R>(reply))?);
            anyhow::Ok(())
        };
        self.retry(to, request.into_call(), &mut accept).await?;
        Ok(value.expect("a reply was accepted"))
    }

    async fn retry(
        self,
        to: To<'_>,
        call: Call,
        accept: &mut dyn FnMut(Reply) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut backoff = Backoff::new(self.host);
        loop {
            let error = match self.send(to, call.clone()).await {
                Ok(reply) => match accept(reply) {
                    Err(error) if code_of(&error).is_some() => error,
                    result => return result,
                },
                // A reset without a response is not retried. It may still arrive, and would undo the writes
                // that follow a second attempt. The error makes a promotion run another round, whose epoch
                // fences the late request.
                Err(error) if call.is_share_reset() && code_of(&error).is_none() => return Err(error),
                Err(error) => error,
            };

            if !is_transient(&error) || !backoff.wait().await {
                return Err(error);
            }
        }
    }

    async fn send(self, to: To<'_>, call: Call) -> anyhow::Result<Reply> {
        let broker = match to {
            To::Any => None,
            To::Broker(id) => Some(id),
            To::Coordinator(group) => Some(self.coordinator(group).await?),
        };
        self.host.send(self.side, broker, call).await
    }

    async fn send_once<R: Api>(self, broker: Option<BrokerId>, request: R) -> anyhow::Result<R::Response> {
        self.host.send(self.side, broker, request.into_call()).await.map(response::<R>)
    }

    async fn coordinator(self, key: &str) -> anyhow::Result<BrokerId> {
        let request = FindCoordinatorRequest {
            key: key.to_owned(),
            key_type: GROUP_KEY,
            coordinator_keys: vec![key.to_owned()],
        };
        let response = self.send_once(None, request).await?;

        // Version 4 and later return a list.
        match response.coordinators.into_iter().next() {
            Some(found) => check(found.error_code, found.error_message).map(|()| BrokerId(found.node_id)),
            None => check(response.error_code, response.error_message).map(|()| BrokerId(response.node_id)),
        }
    }

    /// Returns the brokers and all topics. It does not retry, so that a lost source delays no failover.
    pub async fn metadata(self) -> anyhow::Result<Metadata> {
        self.metadata_of(None).await
    }

    /// Returns the brokers and the topics `names`, or else all topics.
    pub(super) async fn metadata_of(self, names: Option<Vec<&str>>) -> anyhow::Result<Metadata> {
        self.metadata_from(To::Any, names).await
    }

    /// Like [`Self::metadata_of`], with the view of one broker.
    pub(super) async fn metadata_from(
        self,
        to: To<'_>,
        names: Option<Vec<&str>>,
    ) -> anyhow::Result<Metadata> {
        let topic = |name: &str| MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() };
        let request = MetadataRequest {
            topics: names.map(|names| names.into_iter().map(topic).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response = response::<MetadataRequest>(self.send(to, request.into_call()).await?);
        check(response.error_code, None)?;
        let broker_count = response.brokers.len();
        ensure!((1..=BROKERS_MAX).contains(&broker_count), "the cluster reports {broker_count} brokers");

        let topics = response.topics.iter().filter(|topic| topic.error_code == 0).map(Topic::of);
        Ok(Metadata {
            cluster_id: response.cluster_id.unwrap_or_default(),
            brokers: response.brokers.iter().map(|broker| BrokerId(broker.node_id)).collect(),
            topics: topics.map(|topic| (Arc::clone(&topic.name), Arc::new(topic))).collect_map(),
        })
    }

    /// Returns an offset or an error for each of `partitions`.
    pub async fn list_offsets(self, partitions: &[TopicPartition], position: Position) -> Listed {
        let unknown = |partition: &TopicPartition| anyhow!("no leader of {partition} responds");
        let mut listed =
            partitions.iter().map(|partition| (partition.clone(), Err(unknown(partition)))).collect_map();
        let mut remaining: Vec<_> = listed.keys().cloned().collect();

        let mut backoff = Backoff::new(self.host);
        while !remaining.is_empty() {
            let leaders = self.by_leader(&remaining).await;
            let requests = leaders.iter().map(|(leader, led)| self.list_offsets_at(*leader, led, position));
            listed.extend(join_all(requests).await.into_iter().flatten());

            remaining.retain(|partition| listed[partition].as_ref().is_err_and(is_transient));
            if !remaining.is_empty() && !backoff.wait().await {
                break;
            }
        }
        listed
    }

    /// Returns the size in bytes on its leader's disk of each of the sorted `partitions` that has a leader.
    pub(super) async fn sizes(
        self,
        partitions: &[TopicPartition],
    ) -> anyhow::Result<BTreeMap<TopicPartition, i64>> {
        let mut sizes = BTreeMap::new();
        for (leader, led) in self.by_leader(partitions).await {
            let topics = by_topic(&led).map(|(name, partitions)| DescribableLogDirTopic {
                topic: name.to_owned(),
                partitions: partitions.iter().map(|partition| partition.partition).collect(),
            });
            let request = DescribeLogDirsRequest { topics: Some(topics.collect()) };
            let dirs = self.call(To::Broker(leader), request, Ok).await?.results;

            for topic in dirs.into_iter().flat_map(|dir| dir.topics) {
                for log in topic.partitions.iter().filter(|log| !log.is_future_key) {
                    sizes.insert(TopicPartition::new(&*topic.name, log.partition_index), log.partition_size);
                }
            }
        }
        Ok(sizes)
    }

    /// Groups those of the sorted `partitions` whose leader is known.
    async fn by_leader(self, partitions: &[TopicPartition]) -> BTreeMap<BrokerId, Vec<TopicPartition>> {
        let names = by_topic(partitions).map(|(name, _)| name).collect();
        let metadata = self.metadata_of(Some(names)).await.unwrap_or_default();

        let mut leaders = BTreeMap::<_, Vec<_>>::new();
        for partition in partitions {
            if let Some(leader) = metadata.leader(partition) {
                leaders.entry(leader).or_default().push(partition.clone());
            }
        }
        leaders
    }

    /// Returns the results that `leader` has sent for the sorted `partitions`.
    async fn list_offsets_at(
        self,
        leader: BrokerId,
        partitions: &[TopicPartition],
        position: Position,
    ) -> Listed {
        let entry = |partition: &TopicPartition| ListOffsetsPartition {
            partition_index: partition.partition,
            timestamp: match position {
                Position::Start => -2,
                Position::End | Position::StableEnd => -1,
                Position::Since(time) => time.0.max(0),
            },
            ..Default::default()
        };
        let topics = by_topic(partitions).map(|(name, partitions)| ListOffsetsTopic {
            name: name.to_owned(),
            partitions: partitions.iter().map(entry).collect(),
        });
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: i8::from(position == Position::StableEnd),
            topics: topics.collect(),
            timeout_ms: TIMEOUT_MS,
        };

        let mut listed = Listed::new();
        for topic in self.send_once(Some(leader), request).await.unwrap_or_default().topics {
            let name = Arc::<str>::from(topic.name);
            for entry in topic.partitions {
                let partition = TopicPartition::new(Arc::clone(&name), entry.partition_index);
                let is_valid =
                    entry.error_code != 0 || entry.offset >= 0 || matches!(position, Position::Since(_));
                if is_valid && partitions.binary_search(&partition).is_ok() {
                    let result = check(entry.error_code, None).with_context(|| partition.to_string());
                    listed.insert(partition, result.map(|()| Offset(entry.offset)));
                }
            }
        }
        listed
    }
}

impl Metadata {
    /// Returns the topic id and the leader epoch of `partition`. While they last, its log only grows.
    pub(super) fn log_identity(&self, partition: &TopicPartition) -> Option<(TopicId, LeaderEpoch)> {
        let topic = self.topics.get(&partition.topic)?;
        Some((topic.id, *topic.leader_epochs.get(usize::try_from(partition.partition).ok()?)?))
    }

    fn leader(&self, partition: &TopicPartition) -> Option<BrokerId> {
        let index = usize::try_from(partition.partition).ok()?;
        let leader = *self.topics.get(&partition.topic)?.partitions.get(index)?;
        leader.filter(|leader| self.brokers.contains(leader))
    }
}

impl Topic {
    fn of(topic: &MetadataResponseTopic) -> Self {
        let mut partitions = vec![None; topic.partitions.len()];
        let mut leader_epochs = vec![LeaderEpoch::UNKNOWN; partitions.len()];
        for partition in topic.partitions.iter().filter(|partition| partition.leader_id >= 0) {
            let index = usize::try_from(partition.partition_index).unwrap_or(usize::MAX);
            if let Some(leader) = partitions.get_mut(index) {
                *leader = Some(BrokerId(partition.leader_id));
                leader_epochs[index] = LeaderEpoch(partition.leader_epoch);
            }
        }

        let name = topic.name.as_deref().unwrap_or_default().into();
        let replica_counts = topic.partitions.iter().map(|partition| partition.replica_nodes.len());
        Self {
            name,
            id: TopicId(topic.topic_id),
            is_internal: topic.is_internal,
            partitions,
            leader_epochs,
            replication_factor: replica_counts.min().unwrap_or(0),
        }
    }

    /// Returns the number of partitions.
    #[must_use]
    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)
    }
}

/// The waits between the attempts of one request.
struct Backoff<'a> {
    host: &'a dyn Host,
    next: Duration,
    deadline: Monotonic,
}

impl<'a> Backoff<'a> {
    fn new(host: &'a dyn Host) -> Self {
        Self { host, next: BACKOFF_MIN, deadline: host.now().mono + RETRY_TIMEOUT }
    }

    /// Waits for the next attempt. Returns `false` if there is no time for one.
    async fn wait(&mut self) -> bool {
        if self.host.now().mono + self.next > self.deadline {
            return false;
        }
        self.host.sleep(self.next).await;
        self.next *= 2;
        true
    }
}

/// Returns `true` if another attempt may succeed. An error without a code is one of the connection.
fn is_transient(error: &anyhow::Error) -> bool {
    code_of(error).is_none_or(|code| code.is_retriable() && code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

fn response<R: Api>(reply: Reply) -> R::Response {
    R::response(reply).expect("a host returns the reply of its call")
}

/// Splits sorted `partitions` by the name of their topic.
fn by_topic(partitions: &[TopicPartition]) -> impl Iterator<Item = (&str, &[TopicPartition])> {
    partitions.chunk_by(|a, b| a.topic == b.topic).map(|partitions| (&*partitions[0].topic, partitions))
}
