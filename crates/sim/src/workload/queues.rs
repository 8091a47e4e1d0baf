//! The workloads of the queue features. Each has its own topics, and checks them when its clients have ended.

pub mod conditions;
pub mod delays;
pub mod ordered;
pub mod scheduler;

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression, RecordHeader};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{ProducerEpoch, ProducerId};

use super::fetch::{Isolation, Read, fetch};
use super::producer::{Sender, new_producer_id, produce, produced};
use crate::client::Client;
use crate::history::{ClientContext, Guarantee, TopicPartition, Value};
use crate::kernel::{Kernel, MS};
use crate::machine::EPOCH;

/// A record to send.
#[derive(Clone, Debug, Default)]
pub(super) struct Outgoing {
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
}

impl Outgoing {
    /// Creates a record with one of a few keys, and with a header that has a number.
    pub fn new(key: u32, value: Value, header: Option<(&str, i64)>) -> Self {
        Self {
            key: Some(Value { producer: 0, number: key }.to_string().into()),
            value: Some(format!("{value} {}", "-".repeat(value.number as usize * 37 % 200)).into()),
            headers: header
                .into_iter()
                .map(|(name, number)| (name.to_owned(), Some(number.to_string().into())))
                .collect(),
        }
    }

    /// Creates the record that erases a key of a compacted topic.
    pub fn tombstone(key: u32) -> Self {
        Self { key: Some(Value { producer: 0, number: key }.to_string().into()), ..Self::default() }
    }
}

/// Returns the correct Unix time in milliseconds.
pub(super) fn wall_ms(sim: &Kernel) -> i64 {
    EPOCH + (sim.now() / MS) as i64
}

fn batch(sim: &Kernel, sender: Sender, timestamp: i64, records: &[Outgoing]) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer_id: ProducerId(sender.producer_id),
        producer_epoch: ProducerEpoch(sender.producer_epoch),
        base_sequence: sender.base_sequence,
        is_transactional: sender.is_transactional,
        compression: [Compression::None, Compression::Lz4][sim.index(2)],
        ..BatchOptions::default()
    });
    for Outgoing { key, value, headers } in records {
        let headers = headers
            .iter()
            .map(|(name, value)| RecordHeader { key: name.as_bytes(), value: value.as_deref() });
        let appended = builder.append(
            Timestamp(timestamp),
            key.as_deref(),
            value.as_deref(),
            &headers.collect::<Vec<_>>(),
        );
        assert!(appended.is_ok(), "a small record fits: {appended:?}");
    }
    builder.build().into()
}

/// An idempotent producer with one batch in flight.
pub(super) struct Writer {
    pub client: Client,
    pub sender: Sender,
    /// The next value.
    next: Value,
    /// Number of requests that the last batch has needed.
    attempt_count: u32,
}

impl Writer {
    pub async fn start(context: &ClientContext, name: String) -> Self {
        let mut client = Client::new(context, name);
        let (producer_id, producer_epoch) = new_producer_id(context, &mut client).await;
        let sender = Sender { producer_id, producer_epoch, base_sequence: 0, is_transactional: false };
        let next = Value { producer: context.history().new_producer(Guarantee::ExactlyOnce), number: 0 };
        Self { client, sender, next, attempt_count: 0 }
    }

    pub fn new_value(&mut self) -> Value {
        self.next.number += 1;
        self.next
    }

    /// Sends a batch until it is acknowledged, and returns its offset. Errors: it was rejected.
    pub async fn send(
        &mut self,
        topic_partition: &TopicPartition,
        timestamp: i64,
        records: &[Outgoing],
    ) -> Result<i64, ErrorCode> {
        let client = &mut self.client;
        let sender = &mut self.sender;
        let bytes = batch(&client.sim, *sender, timestamp, records);

        self.attempt_count = 0;
        loop {
            self.attempt_count += 1;
            let (topic_id, node) = client.leader(&topic_partition.0, topic_partition.1).await;
            let response = client.call(node, &produce(topic_partition, topic_id, -1, bytes.clone())).await;
            let result = response.as_ref().map(produced);
            client.sim.log(|| {
                format!("{}: sends up to {} to node {}: {result:?}", client.name, self.next, node + 1)
            });

            match result {
                Ok((ErrorCode::NONE, offset)) => {
                    sender.base_sequence += records.len() as i32;
                    return Ok(offset);
                }
                Ok((error, _)) if !error.is_retriable() => {
                    // As in Kafka's clients, a new epoch fences the late requests of the rejected batch.
                    sender.producer_epoch += 1;
                    sender.base_sequence = 0;
                    return Err(error);
                }
                _ => client.refresh(),
            }
            client.backoff().await;
        }
    }
}

/// Appends the committed records of a partition from `next` on to `records`, up to the last stable offset.
pub(super) async fn read_rest(
    client: &mut Client,
    topic_partition: &TopicPartition,
    next: &mut i64,
    records: &mut Vec<Read>,
) {
    loop {
        match fetch(client, topic_partition, *next, Isolation::Committed).await {
            Ok(Some(fetched)) => {
                records.extend(fetched.records);
                *next = fetched.next_offset;
                if *next >= fetched.end {
                    return;
                }
            }
            Ok(None) | Err(_) => client.backoff().await,
        }
    }
}
