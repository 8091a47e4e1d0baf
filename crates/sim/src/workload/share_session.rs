//! A share group member's session with one node. It fetches records and acknowledges them, separately or with
//! the next fetch.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::share_acknowledge_request::{
    self, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use ottla_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest,
};
use ottla_protocol::messages::share_fetch_response::PartitionData;
use ottla_protocol::types::Uuid;

use super::fetch::values;
use crate::client::Client;
use crate::history::{ClientContext, Delivery, Exchange, TopicPartition};

/// The group's name.
pub const GROUP: &str = "share";

/// A topic's id, and the index of a partition.
type Id = (Uuid, i32);
/// Partitions by their wire id, with their names in the history.
pub type Partitions = BTreeMap<Id, TopicPartition>;
/// Acknowledgements by partition and offset.
type Acknowledgements = BTreeMap<Id, BTreeMap<i64, AcknowledgeType>>;

/// Source: Kafka `AcknowledgeType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AcknowledgeType {
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
}

/// A share session. It restarts at epoch 0 whenever it is lost.
pub struct Session {
    context: ClientContext,
    member_id: String,
    node: usize,
    /// The session epoch of the next request.
    epoch: i32,
    /// Every partition that the session has fetched.
    partitions: Partitions,
    held: Acknowledgements,
}

impl Session {
    /// Creates a session that has not sent a request yet.
    pub fn new(context: &ClientContext, member_id: &str, node: usize) -> Self {
        Self {
            context: context.clone(),
            member_id: member_id.to_owned(),
            node,
            epoch: 0,
            partitions: Partitions::new(),
            held: Acknowledgements::new(),
        }
    }

    /// Fetches once. Returns `None` on any error, because the node may no longer be the leader.
    pub async fn poll(&mut self, client: &mut Client, wanted: &Partitions) -> Option<()> {
        // A fetch carries only the acknowledgements of the wanted partitions, so send the others first.
        if self.held.keys().any(|id| !wanted.contains_key(id)) {
            self.acknowledge(client).await?;
        }

        self.fetch(client, wanted).await?;
        if !self.held.is_empty() && (!client.sim.is_working() || client.sim.chance(400)) {
            self.acknowledge(client).await?;
        }
        Some(())
    }

    /// Sends the remaining acknowledgements and closes the session.
    pub async fn close(mut self, client: &mut Client) {
        if self.epoch > 0 {
            self.epoch = -1;
            self.acknowledge(client).await;
        }
    }

    async fn fetch(&mut self, client: &mut Client, wanted: &Partitions) -> Option<()> {
        let sim = self.context.sim.clone();
        self.partitions.extend(wanted.clone());

        // Note the durable end of each partition before the request. Only a single node serves records that
        // it can lose.
        let durable_end = |topic_partition| {
            if sim.nodes() > 1 { i64::MAX } else { self.context.history().durable_end(topic_partition) }
        };
        let durable: BTreeMap<Id, i64> = self
            .partitions
            .iter()
            .map(|(id, topic_partition)| (*id, durable_end(topic_partition)))
            .collect_map();

        let acks = self.take_acknowledgements();
        let request = self.fetch_request(wanted, &acks);
        let sent_at = sim.now();
        let response = client.call(self.node, &request).await.ok();
        if response.is_none() {
            for topic_partition in wanted.values() {
                self.context.history().miss_delivery(topic_partition, sim.now());
            }
        }
        let exchange =
            self.advance(client, response.as_ref().map(|response| response.error_code), sent_at)?;

        let mut is_ok = true;
        for topic in response?.responses {
            for partition in topic.partitions {
                let id = (topic.topic_id, partition.partition_index);
                self.confirm(client, &acks, (id, partition.acknowledge_error_code), exchange);
                self.receive(client, (id, &partition), durable[&id], exchange);
                is_ok &= partition.error_code == 0;
            }
        }
        is_ok.then_some(())
    }

    fn fetch_request(&self, wanted: &Partitions, acks: &Acknowledgements) -> ShareFetchRequest {
        let sim = &self.context.sim;
        let topics = by_topic(wanted.keys(), |id| {
            let batches = runs(acks, id).into_iter().map(|(first_offset, last_offset, ack_type)| {
                AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![ack_type as i8] }
            });
            FetchPartition { partition_index: id.1, acknowledgement_batches: batches.collect() }
        });

        let forgotten = self.partitions.keys().filter(|id| self.epoch > 0 && !wanted.contains_key(id));
        let forgotten = by_topic(forgotten, |id| id.1)
            .map(|(topic_id, partitions)| ForgottenTopic { topic_id, partitions });
        ShareFetchRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: sim.think_time_factor().saturating_mul(200).min(2_000) as i32,
            min_bytes: 1,
            max_bytes: [4_000, 1 << 20][sim.index(2)],
            max_records: [3, 30, 500][sim.index(3)],
            batch_size: [5, 500][sim.index(2)],
            share_acquire_mode: i8::from(sim.chance(300)),
            is_renew_ack: false,
            topics: topics.map(|(topic_id, partitions)| FetchTopic { topic_id, partitions }).collect(),
            forgotten_topics_data: forgotten.collect(),
        }
    }

    async fn acknowledge(&mut self, client: &mut Client) -> Option<()> {
        let acks = self.take_acknowledgements();
        let topics = by_topic(acks.keys(), |id| {
            let batches = runs(&acks, id).into_iter().map(|(first_offset, last_offset, ack_type)| {
                share_acknowledge_request::AcknowledgementBatch {
                    first_offset,
                    last_offset,
                    acknowledge_types: vec![ack_type as i8],
                }
            });
            AcknowledgePartition { partition_index: id.1, acknowledgement_batches: batches.collect() }
        });

        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: false,
            topics: topics.map(|(topic_id, partitions)| AcknowledgeTopic { topic_id, partitions }).collect(),
        };

        let sent_at = client.sim.now();
        let response = client.call(self.node, &request).await.ok();
        let exchange =
            self.advance(client, response.as_ref().map(|response| response.error_code), sent_at)?;

        for topic in response?.responses {
            for partition in topic.partitions {
                let id = (topic.topic_id, partition.partition_index);
                self.confirm(client, &acks, (id, partition.error_code), exchange);
            }
        }
        Some(())
    }

    /// Advances the epoch after a successful response, and resets the session otherwise.
    fn advance(&mut self, client: &Client, code: Option<i16>, sent_at: u64) -> Option<Exchange> {
        if code != Some(0) {
            client
                .sim
                .log(|| format!("{} loses its session on node {}: {code:?}", client.name, self.node + 1));
            self.epoch = 0;
            return None;
        }
        self.epoch += 1;
        Some(Exchange { node: self.node, sent_at, received_at: client.sim.now() })
    }

    /// Records the acquired records of a partition and chooses an acknowledgement for each.
    fn receive(
        &mut self,
        client: &Client,
        (id, partition): (Id, &PartitionData),
        durable_end: i64,
        fetch: Exchange,
    ) {
        let sim = &client.sim;
        let name = &client.name;
        let topic_partition = &self.partitions[&id];
        if partition.error_code != 0 {
            sim.log(|| {
                format!(
                    "{name} fails to fetch {topic_partition:?}: {}",
                    ErrorCode(partition.error_code).name()
                )
            });
        }

        let values = values(partition.records.clone());
        for acquired in &partition.acquired_records {
            let offsets = acquired.first_offset..=acquired.last_offset;
            let count = acquired.delivery_count;
            sim.log(|| {
                format!(
                    "{name} acquires {topic_partition:?} {offsets:?} from node {}, delivery {count}",
                    self.node + 1
                )
            });

            // Most ranges are accepted as a whole. In the others, each record gets a random acknowledgement.
            let is_random = sim.is_working() && sim.chance(200);
            for offset in offsets {
                let value = values.get(&offset).copied();
                let delivery = Delivery { offset, value, count, is_durable: offset < durable_end };
                self.context.history().deliver(topic_partition, delivery, fetch);
                let ack_type = match value {
                    None => AcknowledgeType::Gap,
                    Some(_) if is_random => {
                        [AcknowledgeType::Accept, AcknowledgeType::Release, AcknowledgeType::Reject]
                            [sim.index(3)]
                    }
                    Some(_) => AcknowledgeType::Accept,
                };
                self.held.entry(id).or_default().insert(offset, ack_type);
            }
        }
    }

    /// Takes the pending acknowledgements. They are sent only once: if the request is lost, the records are
    /// redelivered.
    fn take_acknowledgements(&mut self) -> Acknowledgements {
        let acks = std::mem::take(&mut self.held);
        for id in acks.keys() {
            for offset in finished(&acks, *id) {
                let is_rejected = acks[id][&offset] == AcknowledgeType::Reject;
                self.context.history().finish_delivery(&self.partitions[id], offset, is_rejected);
            }
        }
        acks
    }

    fn confirm(&self, client: &Client, acks: &Acknowledgements, (id, code): (Id, i16), exchange: Exchange) {
        let name = &client.name;
        let topic_partition = &self.partitions[&id];
        if acks.contains_key(&id) {
            client.sim.log(|| {
                format!(
                    "{name} acknowledged {topic_partition:?} {:?}: {}",
                    runs(acks, id),
                    ErrorCode(code).name()
                )
            });
        }

        if code == 0 {
            for offset in finished(acks, id) {
                self.context.history().confirm_delivery(topic_partition, offset, exchange);
            }
        }
    }
}

/// Returns the offsets that must not be redelivered.
fn finished(acks: &Acknowledgements, id: Id) -> impl Iterator<Item = i64> {
    let ack_types = acks.get(&id).into_iter().flatten();
    ack_types.filter(|(_, ack_type)| **ack_type != AcknowledgeType::Release).map(|(offset, _)| *offset)
}

/// Returns the first and last offset of each run of consecutive records with the same acknowledgement.
fn runs(acks: &Acknowledgements, id: Id) -> Vec<(i64, i64, AcknowledgeType)> {
    let mut runs: Vec<(i64, i64, AcknowledgeType)> = Vec::new();
    for (offset, ack_type) in acks.get(&id).into_iter().flatten() {
        match runs.last_mut() {
            Some((_, last, same)) if *last + 1 == *offset && same == ack_type => *last = *offset,
            _ => runs.push((*offset, *offset, *ack_type)),
        }
    }
    runs
}

fn by_topic<'a, T>(
    ids: impl Iterator<Item = &'a Id>,
    make: impl Fn(Id) -> T,
) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: BTreeMap<Uuid, Vec<T>> = BTreeMap::new();
    for id in ids {
        topics.entry(id.0).or_default().push(make(*id));
    }
    topics.into_iter()
}
