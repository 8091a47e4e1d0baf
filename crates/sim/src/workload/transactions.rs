//! The transfer workload: transactions over several partitions, some of which are aborted, abandoned or
//! fenced.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::end_txn_request::EndTxnRequest;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

use super::fetch::Read;
use super::producer::{Sender, batch, produce, produced};
use crate::client::{Client, CoordinatorType};
use crate::history::{ClientContext, Guarantee, TopicPartition, TransactionOutcome, Value};
use crate::kernel::{MS, SECOND};

/// The transaction timeout, in milliseconds.
pub const TRANSACTION_TIMEOUT_MS: i32 = 12_000;

/// A transactional producer that uses transaction version 2: the broker adds partitions implicitly, and each
/// transaction has its own epoch.
pub struct Transactional {
    id: String,
    producer_id: i64,
    producer_epoch: i16,
    sequences: BTreeMap<TopicPartition, i32>,
    /// Whether a commit may have reached the coordinator.
    pub may_be_committed: bool,
}

impl Transactional {
    /// Initializes the producer, which fences the previous holder of the transactional id.
    pub async fn init(context: &ClientContext, client: &mut Client, id: &str) -> Self {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        loop {
            let response = client
                .call_coordinator(CoordinatorType::Transaction, id, &request, |response| response.error_code)
                .await;
            if let Ok((response, ErrorCode::NONE)) = response {
                let producer_id = response.producer_id;
                let producer_epoch = response.producer_epoch;
                context.history().identify(producer_id, producer_epoch);
                client.sim.log(|| format!("{}: {id} is {producer_id}/{producer_epoch}", client.name));
                return Self {
                    id: id.to_owned(),
                    producer_id,
                    producer_epoch,
                    sequences: BTreeMap::new(),
                    may_be_committed: false,
                };
            }
            client.backoff().await;
        }
    }

    /// Returns the header fields of a batch of the current transaction.
    pub const fn sender(&self, base_sequence: i32) -> Sender {
        let Self { producer_id, producer_epoch, .. } = *self;
        Sender { producer_id, producer_epoch, base_sequence, is_transactional: true }
    }

    /// Sends one batch until it is acknowledged. Errors: the transaction cannot continue.
    pub async fn send(
        &mut self,
        client: &mut Client,
        topic_partition: &TopicPartition,
        values: &[(Option<Value>, Value)],
    ) -> Result<i64, ErrorCode> {
        let sim = client.sim.clone();
        self.send_batch(client, topic_partition, values.len(), |sender| batch(&sim, sender, values)).await
    }

    /// Like [`Self::send`], for the batch of `count` records that `build` returns.
    pub async fn send_batch(
        &mut self,
        client: &mut Client,
        topic_partition: &TopicPartition,
        count: usize,
        build: impl FnOnce(Sender) -> Bytes,
    ) -> Result<i64, ErrorCode> {
        let base_sequence = self.sequences.get(topic_partition).copied().unwrap_or(0);
        let producer_id = self.producer_id;
        let producer_epoch = self.producer_epoch;
        let records = build(self.sender(base_sequence));

        loop {
            let (topic_id, node) = client.leader(&topic_partition.0, topic_partition.1).await;
            let request = ProduceRequest {
                transactional_id: Some(self.id.clone()),
                ..produce(topic_partition, topic_id, -1, records.clone())
            };
            let response = client.call(node, &request).await;
            let response = response.as_ref().map(produced);
            client.sim.log(|| {
                let name = &client.name;
                let id = &self.id;
                let (topic, partition) = topic_partition;
                format!("{name}: sequence {base_sequence} of {id} {producer_id}/{producer_epoch} to {topic}-{partition}: {response:?}")
            });

            match response {
                Ok((ErrorCode::NONE, offset)) => {
                    self.sequences.insert(topic_partition.clone(), base_sequence + count as i32);
                    return Ok(offset);
                }
                Ok((error, _)) if !error.is_retriable() => return Err(error),
                _ => client.refresh(),
            }
            client.backoff().await;
        }
    }

    /// Commits the offset after `last` as part of the transaction. Errors: the transaction cannot continue.
    pub async fn commit_offset(
        &self,
        client: &mut Client,
        group: &str,
        topic_partition: &TopicPartition,
        last: &Read,
    ) -> Result<(), ErrorCode> {
        let partition = TxnOffsetCommitRequestPartition {
            partition_index: topic_partition.1,
            committed_offset: last.offset + 1,
            committed_leader_epoch: last.leader_epoch,
            ..Default::default()
        };
        self.commit_partition(client, group, topic_partition, partition).await
    }

    /// Like [`Self::commit_offset`], for any offset and metadata.
    pub async fn commit_partition(
        &self,
        client: &mut Client,
        group: &str,
        topic_partition: &TopicPartition,
        partition: TxnOffsetCommitRequestPartition,
    ) -> Result<(), ErrorCode> {
        loop {
            let (topic_id, _) = client.leader(&topic_partition.0, topic_partition.1).await;
            let topic = TxnOffsetCommitRequestTopic {
                name: topic_partition.0.clone(),
                topic_id,
                partitions: vec![partition.clone()],
            };
            let request = TxnOffsetCommitRequest {
                transactional_id: self.id.clone(),
                group_id: group.to_owned(),
                producer_id: self.producer_id,
                producer_epoch: self.producer_epoch,
                generation_id_or_member_epoch: -1,
                topics: vec![topic],
                ..Default::default()
            };

            let code =
                |response: &ottla_protocol::messages::txn_offset_commit_response::TxnOffsetCommitResponse| {
                    let topic = response.topics.first();
                    topic
                        .and_then(|topic| topic.partitions.first())
                        .map_or(-1, |partition| partition.error_code)
                };
            match client.call_coordinator(CoordinatorType::Group, group, &request, code).await {
                Ok((_, ErrorCode::NONE)) => return Ok(()),
                Ok((_, error)) if !error.is_retriable() => return Err(error),
                _ => client.backoff().await,
            }
        }
    }

    /// Ends the transaction, retrying until the coordinator responds. Errors: a non-retriable error, for
    /// example because the producer was fenced.
    pub async fn end(&mut self, client: &mut Client, committed: bool) -> Result<(), ErrorCode> {
        self.may_be_committed = committed;
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            committed,
        };

        loop {
            let id = self.id.clone();
            let response = client
                .call_coordinator(CoordinatorType::Transaction, &id, &request, |response| response.error_code)
                .await;
            client.sim.log(|| {
                let name = &client.name;
                let producer_id = request.producer_id;
                let epoch = request.producer_epoch;
                let error = response.as_ref().map(|(_, error)| error.name());
                format!("{name}: end of {id} {producer_id}/{epoch}, committed {committed}: {error:?}")
            });

            match response {
                Ok((response, ErrorCode::NONE)) => {
                    self.producer_id = response.producer_id;
                    self.producer_epoch = response.producer_epoch;

                    // The next transaction has a new epoch, so its sequence numbers start at 0.
                    self.sequences.clear();
                    self.may_be_committed = false;
                    return Ok(());
                }
                Ok((_, error)) if !error.is_retriable() => return Err(error),
                _ => client.backoff().await,
            }
        }
    }
}

/// The result of one attempt at a transaction.
enum Attempt {
    Ended(TransactionOutcome),
    /// The client crashes in the middle of the transaction.
    Abandoned,
}

/// Runs transactions under one transactional id on the three partitions of `topic`, until the workload ends.
pub async fn run(context: ClientContext, id: String, topic: &'static str) {
    let sim = context.sim.clone();
    let producer = context.history().new_producer(Guarantee::ExactlyOnce);
    let mut client = Client::new(&context, format!("transfers-{producer}"));
    let mut number = 0;
    while sim.is_working() {
        let mut transactional = Transactional::init(&context, &mut client, &id).await;
        while sim.is_working() {
            let transaction = context.history().begin_transaction();
            let attempt = transfer(
                &context,
                &mut client,
                &mut transactional,
                (topic, transaction),
                producer,
                &mut number,
            )
            .await;

            let outcome = match &attempt {
                Ok(Attempt::Ended(outcome)) => *outcome,
                Ok(Attempt::Abandoned) => TransactionOutcome::Aborted,
                Err(_) if transactional.may_be_committed => TransactionOutcome::Unknown,
                Err(_) => TransactionOutcome::Aborted,
            };
            context.history().end_transaction(transaction, outcome);

            match attempt {
                Ok(Attempt::Ended(_)) => sim.think(0, 600 * MS).await,
                Ok(Attempt::Abandoned) => {
                    sim.log(|| format!("{} abandons transaction {transaction}", client.name));
                    client.disconnect_all();
                    sim.think(MS, 20 * SECOND).await;
                    break;
                }
                Err(error) => {
                    sim.log(|| format!("{}: transaction {transaction}: {}", client.name, error.name()));
                    sim.think(100 * MS, 10 * SECOND).await;
                    break;
                }
            }
        }
    }
    client.disconnect_all();
}

/// Writes a few batches to random partitions, and then commits, aborts or abandons the transaction. `number`
/// is that of the producer's next value. Errors: the error that has ended the producer.
async fn transfer(
    context: &ClientContext,
    client: &mut Client,
    transactional: &mut Transactional,
    (topic, transaction): (&str, usize),
    producer: u32,
    number: &mut u32,
) -> Result<Attempt, ErrorCode> {
    let sim = context.sim.clone();
    for _ in 0..=sim.index(4) {
        let topic_partition = (topic.to_owned(), sim.index(3) as i32);
        let count = 1 + sim.index(3) as u32;
        let values: Vec<Value> =
            (*number..*number + count).map(|number| Value { producer, number }).collect();
        *number += count;
        for value in &values {
            context.history().send(*value, &topic_partition, Some(transaction));
        }

        let pairs: Vec<_> = values.iter().map(|value| (None, *value)).collect();
        let offset = transactional.send(client, &topic_partition, &pairs).await?;
        context.history().acknowledge(&topic_partition, Some(offset), &values);
        sim.think(0, 20 * MS).await;
    }

    if sim.chance(40) {
        return Ok(Attempt::Abandoned);
    }

    let commits = sim.chance(700);
    transactional.end(client, commits).await?;
    Ok(Attempt::Ended(if commits { TransactionOutcome::Committed } else { TransactionOutcome::Aborted }))
}
