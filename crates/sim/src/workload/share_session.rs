//! What a member of the share group does with one node: fetches records, and says what has become of them, alone or with the next fetch.

use std::collections::BTreeMap;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::share_acknowledge_request::{
    self, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use ottla_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest,
};
use ottla_protocol::messages::share_fetch_response::PartitionData;
use ottla_protocol::types::Uuid;

use super::reading::values;
use crate::client::Client;
use crate::history::{Delivery, Exchange, Place, Scene};

/// The group's name.
pub const GROUP: &str = "share";

/// A topic's id, and the index of a partition.
type Id = (Uuid, i32);
/// Partitions as the wire names them, and as the history does.
pub type Partitions = BTreeMap<Id, Place>;
/// What a member has to say, by partition and offset.
type Verdicts = BTreeMap<Id, BTreeMap<i64, Verdict>>;

/// Source: Kafka `AcknowledgeType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
}

/// A share session, which begins anew whenever it is lost.
pub struct Session {
    scene: Scene,
    member_id: String,
    node: usize,
    /// That of the next request.
    epoch: i32,
    /// All that it has ever fetched.
    partitions: Partitions,
    held: Verdicts,
}

impl Session {
    /// A session that has not begun.
    pub fn new(scene: &Scene, member_id: &str, node: usize) -> Self {
        Self {
            scene: scene.clone(),
            member_id: member_id.to_owned(),
            node,
            epoch: 0,
            partitions: Partitions::new(),
            held: Verdicts::new(),
        }
    }

    /// Fetches once. `None` if something went wrong: the node may lead no longer.
    pub async fn poll(&mut self, client: &mut Client, wanted: &Partitions) -> Option<()> {
        if self.held.keys().any(|id| !wanted.contains_key(id)) {
            self.acknowledge(client).await?;
        }
        self.fetch(client, wanted).await?;
        if !self.held.is_empty() && (!client.sim.is_working() || client.sim.chance(400)) {
            self.acknowledge(client).await?;
        }
        Some(())
    }

    /// Says the last word.
    pub async fn close(mut self, client: &mut Client) {
        if self.epoch > 0 {
            self.epoch = -1;
            self.acknowledge(client).await;
        }
    }

    async fn fetch(&mut self, client: &mut Client, wanted: &Partitions) -> Option<()> {
        let sim = self.scene.sim.clone();
        self.partitions.extend(wanted.clone());
        let settled_end =
            |place| if sim.nodes() > 1 { i64::MAX } else { self.scene.history().settled_end(place) };
        let settled: BTreeMap<Id, i64> =
            self.partitions.iter().map(|(id, place)| (*id, settled_end(place))).collect();
        let said = self.take_verdicts();
        let (request, asked_at) = (self.fetch_request(wanted, &said), sim.now());
        let answer = client.ask(self.node, &request).await.ok();
        if answer.is_none() {
            wanted.values().for_each(|place| self.scene.history().miss_delivery(place, sim.now()));
        }
        let exchange = self.advance(client, answer.as_ref().map(|answer| answer.error_code), asked_at)?;
        let mut is_well = true;
        for topic in answer?.responses {
            for partition in topic.partitions {
                let id = (topic.topic_id, partition.partition_index);
                self.confirm(client, &said, (id, partition.acknowledge_error_code), exchange);
                self.receive(client, (id, &partition), settled[&id], exchange);
                is_well &= partition.error_code == 0;
            }
        }
        is_well.then_some(())
    }

    fn fetch_request(&self, wanted: &Partitions, said: &Verdicts) -> ShareFetchRequest {
        let sim = &self.scene.sim;
        let topics = by_topic(wanted.keys(), |id| {
            let batches = runs(said, id).into_iter().map(|(first_offset, last_offset, verdict)| {
                AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![verdict as i8] }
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
            max_wait_ms: sim.leisure().saturating_mul(200).min(2_000) as i32,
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
        let said = self.take_verdicts();
        let topics = by_topic(said.keys(), |id| {
            let batches = runs(&said, id).into_iter().map(|(first_offset, last_offset, verdict)| {
                share_acknowledge_request::AcknowledgementBatch {
                    first_offset,
                    last_offset,
                    acknowledge_types: vec![verdict as i8],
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
        let asked_at = client.sim.now();
        let answer = client.ask(self.node, &request).await.ok();
        let exchange = self.advance(client, answer.as_ref().map(|answer| answer.error_code), asked_at)?;
        for topic in answer?.responses {
            for partition in topic.partitions {
                let id = (topic.topic_id, partition.partition_index);
                self.confirm(client, &said, (id, partition.error_code), exchange);
            }
        }
        Some(())
    }

    /// Goes on to the next epoch after a good answer, and begins anew after anything else.
    fn advance(&mut self, client: &Client, code: Option<i16>, asked_at: u64) -> Option<Exchange> {
        if code != Some(0) {
            client
                .sim
                .say(|| format!("{} loses its session on node {}: {code:?}", client.name, self.node + 1));
            self.epoch = 0;
            return None;
        }
        self.epoch += 1;
        Some(Exchange { node: self.node, asked_at, answered_at: client.sim.now() })
    }

    /// Takes what was acquired of a partition, and makes up its mind.
    fn receive(
        &mut self,
        client: &Client,
        (id, partition): (Id, &PartitionData),
        settled_end: i64,
        fetch: Exchange,
    ) {
        let (sim, name, place) = (&client.sim, &client.name, &self.partitions[&id]);
        if partition.error_code != 0 {
            sim.say(|| format!("{name} gets {place:?} not: {}", ErrorCode(partition.error_code).name()));
        }
        let values = values(partition.records.clone());
        for acquired in &partition.acquired_records {
            let (offsets, count) = (acquired.first_offset..=acquired.last_offset, acquired.delivery_count);
            sim.say(|| {
                format!("{name} gets {place:?} {offsets:?} from node {}, delivery {count}", self.node + 1)
            });
            let is_choosy = sim.is_working() && sim.chance(200);
            for offset in offsets {
                let value = values.get(&offset).copied();
                let delivery = Delivery { offset, value, count, is_settled: offset < settled_end };
                self.scene.history().deliver(place, delivery, fetch);
                let verdict = match value {
                    None => Verdict::Gap,
                    Some(_) if is_choosy => {
                        [Verdict::Accept, Verdict::Release, Verdict::Reject][sim.index(3)]
                    }
                    Some(_) => Verdict::Accept,
                };
                self.held.entry(id).or_default().insert(offset, verdict);
            }
        }
    }

    /// What is about to be said. It is said once: if that is lost, the records come again.
    fn take_verdicts(&mut self) -> Verdicts {
        let said = std::mem::take(&mut self.held);
        for id in said.keys() {
            finished(&said, *id)
                .for_each(|offset| self.scene.history().finish_delivery(&self.partitions[id], offset));
        }
        said
    }

    fn confirm(&self, client: &Client, said: &Verdicts, (id, code): (Id, i16), exchange: Exchange) {
        let (name, place) = (&client.name, &self.partitions[&id]);
        if said.contains_key(&id) {
            client
                .sim
                .say(|| format!("{name} said of {place:?} {:?}: {}", runs(said, id), ErrorCode(code).name()));
        }
        if code == 0 {
            finished(said, id)
                .for_each(|offset| self.scene.history().confirm_delivery(place, offset, exchange));
        }
    }
}

/// Offsets that are not to come again.
fn finished(said: &Verdicts, id: Id) -> impl Iterator<Item = i64> {
    let verdicts = said.get(&id).into_iter().flatten();
    verdicts.filter(|(_, verdict)| **verdict != Verdict::Release).map(|(offset, _)| *offset)
}

/// First and last offset of records side by side of which the same is said.
fn runs(said: &Verdicts, id: Id) -> Vec<(i64, i64, Verdict)> {
    let mut runs: Vec<(i64, i64, Verdict)> = Vec::new();
    for (offset, verdict) in said.get(&id).into_iter().flatten() {
        match runs.last_mut() {
            Some((_, last, same)) if *last + 1 == *offset && same == verdict => *last = *offset,
            _ => runs.push((*offset, *offset, *verdict)),
        }
    }
    runs
}

fn by_topic<'a, T>(
    ids: impl Iterator<Item = &'a Id>,
    make: impl Fn(Id) -> T,
) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: BTreeMap<Uuid, Vec<T>> = BTreeMap::new();
    ids.for_each(|id| topics.entry(id.0).or_default().push(make(*id)));
    topics.into_iter()
}
