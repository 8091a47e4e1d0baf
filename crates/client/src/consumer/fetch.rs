//! The fetcher, which keeps one Fetch request in flight to each leader of an assigned partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use ottla_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use ottla_protocol::types::{BrokerId, TopicId, TopicPartition, Uuid};
use tokio::task::JoinSet;

use super::options::ConsumerOptions;
use super::session::{FetchParams, FetchSession, SessionRequest};
use super::state::{PartitionState, Position};
use crate::admin::{EachResult, ListedOffset};
use crate::client::Client;
use crate::error::Error;

/// First Fetch version that identifies topics only by id.
const TOPIC_IDS_FROM: i16 = 13;

pub(super) type FetchResult = Result<FetchResponse, Error>;

/// The result of one of the consumer's background requests. The maps have the generation of each partition at
/// the time of the request, by which the consumer detects a stale result.
#[derive(Debug)]
pub(super) enum Event {
    Fetched(BrokerId, BTreeMap<TopicPartition, u64>, FetchResult),
    Resolved(BTreeMap<TopicPartition, u64>, EachResult<TopicPartition, ListedOffset>),
    Refreshed(Result<(), Error>),
}

#[derive(Debug)]
pub(super) struct Fetcher {
    /// A client with its own connections, because a long-polling fetch blocks later requests on its
    /// connection.
    client: Client,
    options: Arc<ConsumerOptions>,
    brokers: BTreeMap<BrokerId, BrokerFetch>,
}

#[derive(Debug)]
struct BrokerFetch {
    session: FetchSession,
    is_in_flight: bool,
    /// Topic names by id, for the partitions of the latest request.
    names: BTreeMap<TopicId, Arc<str>>,
}

/// The assigned partitions of one leader.
#[derive(Default)]
struct LeaderPartitions {
    /// Bytes that are fetched and not yet consumed, in all of these partitions.
    buffered_size: usize,
    /// The partitions to fetch: those that have a position and are not paused.
    wanted: BTreeMap<TopicPartition, FetchParams>,
}

impl Fetcher {
    pub(super) fn new(client: Client, options: Arc<ConsumerOptions>) -> Self {
        Self { client, options, brokers: BTreeMap::new() }
    }

    pub(super) async fn close(&self) {
        self.client.close().await;
    }

    /// Returns `true` if an assigned partition has no known leader.
    pub(super) fn lacks_leader(&self, partitions: &BTreeMap<TopicPartition, PartitionState>) -> bool {
        let cluster = self.client.cluster();
        partitions.keys().any(|key| cluster.leader(&key.topic, key.partition).is_none())
    }

    /// Sends a fetch to each leader that has none in flight and is below the buffer limit. Returns `true` if
    /// a partition has no known leader.
    pub(super) fn fetch(
        &mut self,
        partitions: &BTreeMap<TopicPartition, PartitionState>,
        events: &mut JoinSet<Event>,
    ) -> bool {
        let cluster = self.client.cluster();
        let mut lacks_leader = false;
        let mut brokers: BTreeMap<BrokerId, LeaderPartitions> = BTreeMap::new();
        let mut generations: BTreeMap<TopicPartition, u64> = BTreeMap::new();

        for (key, state) in partitions {
            let topic = cluster.topics.get(&*key.topic);
            let known = topic.and_then(|topic| Some((topic.id, topic.partition(key.partition)?)));
            let Some((topic_id, partition)) = known else {
                lacks_leader = true;
                continue;
            };
            let Some(leader) = partition.leader.filter(|id| cluster.brokers.contains_key(id)) else {
                lacks_leader = true;
                continue;
            };

            let LeaderPartitions { buffered_size, wanted } = brokers.entry(leader).or_default();
            *buffered_size += state.buffered_size();
            if let Position::At(offset) = state.position
                && !state.is_paused
            {
                let bytes_max = self.options.fetch_partition_bytes_max;
                wanted.insert(
                    key.clone(),
                    FetchParams { topic_id, offset, leader_epoch: partition.leader_epoch, bytes_max },
                );
                generations.insert(key.clone(), state.generation);
            }
        }

        for (broker, LeaderPartitions { buffered_size, wanted }) in brokers {
            if !wanted.is_empty() && buffered_size < self.options.buffer_bytes_max {
                self.fetch_from(broker, wanted, &generations, events);
            }
        }
        lacks_leader
    }

    /// Starts a fetch of `wanted` from the broker `id`, unless one is in flight.
    fn fetch_from(
        &mut self,
        id: BrokerId,
        wanted: BTreeMap<TopicPartition, FetchParams>,
        generations: &BTreeMap<TopicPartition, u64>,
        events: &mut JoinSet<Event>,
    ) {
        let broker = self.brokers.entry(id).or_insert_with(|| BrokerFetch {
            session: FetchSession::new(self.options.uses_sessions),
            is_in_flight: false,
            names: BTreeMap::new(),
        });
        if broker.is_in_flight {
            return;
        }
        broker.is_in_flight = true;

        let generations =
            wanted.keys().filter_map(|key| Some((key.clone(), *generations.get(key)?))).collect_map();
        broker.names =
            wanted.iter().map(|(key, params)| (params.topic_id, Arc::clone(&key.topic))).collect_map();

        // If the metadata lacks the id of a topic, the request needs a version that has topic names.
        let have_ids = !broker.names.contains_key(&TopicId(Uuid::ZERO));
        let version_max = if have_ids { i16::MAX } else { TOPIC_IDS_FROM - 1 };
        let request = request(broker.session.next(wanted), &self.options);

        let client = self.client.clone();
        let wait = self.options.fetch_wait_max;
        events.spawn(async move {
            let fetching = async {
                let connection = client.connection(id).await?;
                let version = connection.versions().pick_within::<FetchRequest>(i16::MIN, version_max)?;

                // The broker may hold the request for `wait` before it responds.
                let timeout = connection.options().request_timeout + wait;
                Ok(connection.enqueue(&request, version, timeout).await?.response().await?)
            };
            Event::Fetched(id, generations, client.unless_fenced(id, std::pin::pin!(fetching)).await)
        });
    }

    /// Splits a fetch response into per-partition data. Returns `None` if the fetch failed and must be
    /// retried.
    pub(super) fn on_response(
        &mut self,
        id: BrokerId,
        result: FetchResult,
    ) -> Option<Vec<(TopicPartition, PartitionData)>> {
        let broker = self.brokers.get_mut(&id)?;
        broker.is_in_flight = false;

        let response = match result {
            Ok(response) => response,
            Err(error) => {
                tracing::debug!(%error, broker = id.0, "fetch request failed");
                broker.session.on_failure();
                return None;
            }
        };

        let code = ErrorCode(response.error_code);
        broker.session.on_response(response.session_id, code);
        if code.is_error() {
            tracing::debug!(%code, broker = id.0, "fetch request rejected");
            return None;
        }

        let mut partitions = Vec::new();
        for topic in response.responses {
            // A response has either the id or the name of a topic, depending on its version.
            let name = match broker.names.get(&TopicId(topic.topic_id)) {
                Some(name) if topic.topic_id != Uuid::ZERO => Arc::clone(name),
                _ => topic.topic.into(),
            };
            for data in topic.partitions {
                partitions.push((TopicPartition::new(Arc::clone(&name), data.partition_index), data));
            }
        }
        Some(partitions)
    }
}

/// Builds a Fetch request. Consecutive partitions of one topic share a topic entry.
fn request(session: SessionRequest, options: &ConsumerOptions) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (key, params) in session.send {
        let partition = FetchPartition {
            partition: key.partition,
            current_leader_epoch: params.leader_epoch.0,
            fetch_offset: params.offset.0,
            partition_max_bytes: params.bytes_max,
            ..Default::default()
        };
        match topics
            .last_mut()
            .filter(|topic| topic.topic == *key.topic && topic.topic_id == params.topic_id.0)
        {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic: key.topic.to_string(),
                topic_id: params.topic_id.0,
                partitions: vec![partition],
            }),
        }
    }

    let mut forgotten: Vec<ForgottenTopic> = Vec::new();
    for (key, topic_id) in session.forget {
        match forgotten.last_mut().filter(|topic| topic.topic == *key.topic && topic.topic_id == topic_id.0) {
            Some(topic) => topic.partitions.push(key.partition),
            None => forgotten.push(ForgottenTopic {
                topic: key.topic.to_string(),
                topic_id: topic_id.0,
                partitions: vec![key.partition],
            }),
        }
    }

    FetchRequest {
        max_wait_ms: i32::try_from(options.fetch_wait_max.as_millis()).unwrap_or(i32::MAX),
        min_bytes: options.fetch_bytes_min,
        max_bytes: options.fetch_bytes_max,
        isolation_level: options.isolation_level.wire(),
        session_id: session.session_id,
        session_epoch: session.session_epoch,
        topics,
        forgotten_topics_data: forgotten,
        ..Default::default()
    }
}
