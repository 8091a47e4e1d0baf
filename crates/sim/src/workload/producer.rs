//! A producer for one partition. It keeps a few batches in flight and retries them until they are
//! acknowledged.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::messages::produce_response::ProduceResponse;
use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{ProducerEpoch, ProducerId, Uuid};

use super::ARCHIVE;
use crate::client::{Client, PendingResponse, TIMEOUT};
use crate::history::{ClientContext, Guarantee, TopicPartition, Value};
use crate::kernel::{Kernel, MS};
use crate::tiering::Retention;

/// Maximum number of batches in flight. It equals the number that a broker remembers per producer.
const IN_FLIGHT_MAX: usize = 5;

/// Number of zeros in a value that is full of them. They cover a whole sector, as a lost write does.
pub const ZEROS_SIZE: usize = 1100;

/// The producer fields of a batch header.
#[derive(Clone, Copy, Debug)]
pub struct Sender {
    /// The producer id; -1 without idempotence.
    pub producer_id: i64,
    /// The producer epoch; -1 without idempotence.
    pub producer_epoch: i16,
    /// Sequence number of the first record.
    pub base_sequence: i32,
    /// Whether the batch belongs to a transaction.
    pub is_transactional: bool,
}

struct Batch {
    records: Bytes,
    values: Vec<Value>,
    response: Option<PendingResponse<ProduceRequest>>,
}

/// Builds a batch from pairs of an optional key and a value.
pub fn batch(sim: &Kernel, sender: Sender, values: &[(Option<Value>, Value)]) -> Bytes {
    let compression = [Compression::None, Compression::None, Compression::Lz4, Compression::Snappy];
    let options = BatchOptions {
        producer_id: ProducerId(sender.producer_id),
        producer_epoch: ProducerEpoch(sender.producer_epoch),
        base_sequence: sender.base_sequence,
        is_transactional: sender.is_transactional,
        compression: compression[sim.index(4)],
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options);

    let now = Timestamp(1_700_000_000_000 + (sim.now() / MS) as i64);
    let padding = "-".repeat(sim.index(200));
    for (key, value) in values {
        let key = key.map(|key| key.to_string());
        let mut bytes = format!("{value} {padding}");
        if draws_zeros(sim) {
            bytes.push_str(&"\0".repeat(ZEROS_SIZE));
        }
        let appended = builder.append(now, key.as_ref().map(String::as_bytes), Some(bytes.as_bytes()), &[]);
        assert!(appended.is_ok(), "a small record fits: {appended:?}");
    }

    Bytes::from(builder.build())
}

/// Returns `true` if the next value is to be full of zeros.
fn draws_zeros(sim: &Kernel) -> bool {
    // The check of `retention.bytes` relies on records of similar sizes.
    let retention = sim.tiering.as_ref().map(|tiering| tiering.config.retention);
    if !sim.scenario.has_corruption || matches!(retention, Some(Retention::Bytes(_))) {
        return false;
    }

    sim.chance(if sim.has_long_think_times() { 150 } else { 15 })
}

/// Builds a Produce request for one batch.
pub fn produce(
    topic_partition: &TopicPartition,
    topic_id: Uuid,
    acks: i16,
    records: Bytes,
) -> ProduceRequest {
    let partition = PartitionProduceData { index: topic_partition.1, records: Some(records) };
    ProduceRequest {
        acks,
        timeout_ms: 5_000,
        topic_data: vec![TopicProduceData {
            name: topic_partition.0.clone(),
            topic_id,
            partition_data: vec![partition],
        }],
        ..Default::default()
    }
}

/// Returns the error and base offset of the only partition.
pub fn produced(response: &ProduceResponse) -> (ErrorCode, i64) {
    let partition = response.responses.first().and_then(|topic| topic.partition_responses.first());
    partition.map_or((ErrorCode::UNKNOWN_SERVER_ERROR, -1), |partition| {
        (ErrorCode(partition.error_code), partition.base_offset)
    })
}

/// Obtains an id and epoch for an idempotent producer.
pub async fn new_producer_id(context: &ClientContext, client: &mut Client) -> (i64, i16) {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    loop {
        let node = client.any_node();
        if let Ok(response) = client.call(node, &request).await
            && response.error_code == 0
        {
            context.history().identify(response.producer_id, response.producer_epoch);
            return (response.producer_id, response.producer_epoch);
        }
        client.backoff().await;
    }
}

/// Sends records to a partition until the workload ends, and returns when all are acknowledged.
pub async fn run(context: ClientContext, guarantee: Guarantee, topic: &'static str, partition: i32) {
    let sim = context.sim.clone();
    let topic_partition = (topic.to_owned(), partition);
    let producer = context.history().new_producer(guarantee);
    let mut client = Client::new(&context, format!("producer-{producer}"));

    let is_idempotent = guarantee == Guarantee::ExactlyOnce;
    let (producer_id, producer_epoch) =
        if is_idempotent { new_producer_id(&context, &mut client).await } else { (-1, -1) };
    let acks = if guarantee == Guarantee::None { 1 } else { -1 };

    // A new replica does not know a producer whose records have expired, and so accepts any sequence number.
    let may_forget = topic == ARCHIVE;
    let in_flight_max = if is_idempotent && !may_forget { 1 + sim.index(IN_FLIGHT_MAX) } else { 1 };

    // A few producers are busy; most are not.
    let busy = if sim.nodes() > 1 { 150 * MS } else { 20 * MS };
    let pace = [busy, 400 * MS, 400 * MS, 2000 * MS][sim.index(4)];

    let mut window: VecDeque<Batch> = VecDeque::new();
    let mut number = 0;
    let mut sequence = 0;
    let mut has_begun = false;
    loop {
        // A partition without state for a producer accepts any sequence number, so the first batch is sent
        // alone.
        let window_size = if has_begun { in_flight_max } else { 1 };

        while sim.is_working() && window.len() < window_size {
            let count = 1 + sim.index(4) as u32;
            let values: Vec<Value> =
                (number..number + count).map(|number| Value { producer, number }).collect();
            for value in &values {
                context.history().send(*value, &topic_partition, None);
            }

            let base_sequence = if is_idempotent { sequence } else { -1 };
            let sender = Sender { producer_id, producer_epoch, base_sequence, is_transactional: false };
            let pairs: Vec<_> = values.iter().map(|value| (None, *value)).collect();
            window.push_back(Batch { records: batch(&sim, sender, &pairs), values, response: None });
            number += count;
            sequence += count as i32;
        }

        if window.is_empty() {
            return client.disconnect_all();
        }

        // Send the batches that are not in flight, and wait for the response to the oldest one.
        let (topic_id, node) = client.leader(topic, partition).await;
        for batch in window.iter_mut().filter(|batch| batch.response.is_none()) {
            sim.log(|| format!("{}: {} goes to node {}", client.name, batch.values[0], node + 1));
            let request = produce(&topic_partition, topic_id, acks, batch.records.clone());
            batch.response = Some(client.send(node, &request, TIMEOUT));
        }

        let response = window[0].response.take().expect("every batch in the window was sent").get().await;
        let outcome = response.as_ref().map(produced);
        match outcome {
            Ok((ErrorCode::NONE, offset)) => {
                let batch = window.pop_front().expect("the window is not empty");
                sim.log(|| {
                    let first = batch.values[0];
                    format!("{}: {first} is at {offset} of {topic}-{partition}", client.name)
                });
                context.history().acknowledge(&topic_partition, Some(offset), &batch.values);
                has_begun = true;
                sim.think(0, pace).await;
            }

            // An earlier attempt has appended the batch, but this response has no offset.
            Ok((ErrorCode::DUPLICATE_SEQUENCE_NUMBER, _)) if is_idempotent => {
                let batch = window.pop_front().expect("the window is not empty");
                context.history().acknowledge(&topic_partition, None, &batch.values);
                has_begun = true;
            }
            Ok((error, _)) if !error.is_retriable() => {
                let detail = format!("producer {producer}: {} for {}", error.name(), window[0].values[0]);
                return context.history().fail("producers get no fatal error", detail);
            }
            failure => {
                sim.log(|| format!("{}: retries {} after {failure:?}", client.name, window[0].values[0]));
                // The other batches in flight are sent again after the first.
                for batch in &mut window {
                    batch.response = None;
                }
                if failure.is_err() {
                    client.disconnect(node);
                }
                client.refresh();
                client.backoff().await;
            }
        }
    }
}
