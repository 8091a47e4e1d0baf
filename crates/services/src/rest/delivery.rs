//! The batches of one request, and their delivery with `acks=all`.
//!
//! Requests share no batch, so a record that a topic rejects fails only its own request.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ottla_broker::config::source::EffectiveTopicConfig;
use ottla_client::{AutoCreate, Record, Timestamp, Topic, partition_for_key};
use ottla_protocol::budget::Reservation;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::record::{BatchBuilder, BatchOptions, BatchView, RecordHeader};
use ottla_protocol::types::Offset;
use ottla_registry::api::{ApiError, Code};
use tokio::time::{Instant, sleep};

use super::{Call, from_client, from_code, unavailable};
use crate::http::RequestMemory;

/// Maximum size in bytes of a batch of several records. It is half of the default `max.message.bytes`.
const BATCH_SIZE_MAX: i32 = 512 << 10;
/// Maximum number of partitions of one request that are in flight.
const IN_FLIGHT_MAX: usize = 32;
/// Time from the start of a delivery after which a failed batch is not sent again.
const RETRY_TIME: Duration = Duration::from_secs(10);
/// Pause before a batch is sent again.
const BACKOFF: Duration = Duration::from_millis(100);
/// Time for which a leader waits for its replicas.
const REPLICATION_TIMEOUT_MS: i32 = 8_000;
/// Maximum size in bytes of an error that the response repeats for each record of a batch.
pub(super) const MESSAGE_SIZE_MAX: usize = 400;
/// Estimated bytes of memory for each byte of the encoded records.
pub(super) const ENCODED_FACTOR: usize = 2;

/// A record in the log.
#[derive(Clone, Copy)]
pub(super) struct Delivered {
    pub partition: i32,
    pub offset: i64,
    pub timestamp: Timestamp,
    /// The sizes of the key and the value in bytes.
    pub sizes: [usize; 2],
}

/// An encoded batch, with the position in the request and the properties of each record.
pub(super) struct Batch<T = Bytes> {
    bytes: T,
    records: Vec<(usize, Delivered)>,
}

impl Batch {
    /// Returns the first and the second half of the records. There must be at least two.
    fn split(&self) -> [Self; 2] {
        assert!(self.records.len() > 1);
        let view = BatchView::first_of(&self.bytes).expect("`Batches` has built the batch");
        let mut encoded = view.records().flatten();

        let (first, second) = self.records.split_at(self.records.len() / 2);
        [first, second].map(|half| {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            let mut records = half.to_vec();
            for (offset, (_, record)) in (0..).zip(&mut records) {
                record.offset = offset;
                let copy = encoded.next().expect("the batch has each of `records`");
                builder.append_copy(Offset(offset), record.timestamp, &copy).expect("a half is not full");
            }
            Self { bytes: builder.build().into(), records }
        })
    }

    /// Returns the position in the request and the result of each record, given the result of the batch.
    fn results(
        &self,
        sent: Result<&PartitionProduceResponse, &ApiError>,
    ) -> Vec<(usize, Result<Delivered, ApiError>)> {
        let locate = |mut record: Delivered| {
            let response = sent.map_err(Clone::clone)?;
            record.offset += response.base_offset;
            if response.log_append_time_ms >= 0 {
                record.timestamp = Timestamp(response.log_append_time_ms);
            }
            Ok(record)
        };
        self.records.iter().map(|(position, record)| (*position, locate(*record))).collect()
    }
}

/// The reason why a batch was not acknowledged.
enum SendError {
    /// The leader has rejected its size.
    TooLarge(ApiError),
    Other(ApiError),
}

impl From<ApiError> for SendError {
    fn from(error: ApiError) -> Self {
        Self::Other(error)
    }
}

/// The memory for the encoded records of one request, which can be far larger than their JSON: a double
/// takes eight bytes for `0`, and a default is not in the JSON at all.
pub(super) struct BatchMemory {
    memory: RequestMemory,
    /// Size in bytes of the records that the request's own reservation covers.
    estimated_size: usize,
    /// The reservation for the rest. It is separate, because a job keeps running if its request ends.
    excess: Reservation,
}

impl BatchMemory {
    pub fn new(call: &Call<'_>, estimated_size: usize) -> Self {
        Self {
            memory: call.service.memory.clone(),
            estimated_size,
            excess: call.reserved.budget().reserve(0),
        }
    }

    /// Makes room for records of `size` bytes in total. Errors: they are too large, or the user must wait.
    fn grow(&mut self, size: usize) -> Result<(), ApiError> {
        if size <= self.estimated_size {
            return Ok(());
        }

        // Without a limit below the budget, a request that can never fit would be told to try again.
        let size_max = self.memory.limit() / 4;
        if size > size_max {
            return Err(Code::Unprocessable.error(format!(
                "the encoded records have more than {size_max} bytes, which is a quarter of \
                 ottla.http.request.memory.max.bytes: send fewer at once"
            )));
        }

        self.memory.grow(&mut self.excess, ENCODED_FACTOR * (size - self.estimated_size))
    }
}

/// The builder of the batches of one request.
pub(super) struct Batches {
    /// Maximum size in bytes of a batch of several records.
    batch_size_max: usize,
    partition_count: i32,
    /// The partition of all records without a key.
    default_partition: i32,
    now: Timestamp,
    by_partition: BTreeMap<i32, Vec<Batch<BatchBuilder>>>,
    /// Number of records so far, which is the position of the next one in the request.
    count: usize,
    /// Bytes of their keys, values and headers.
    size: usize,
    memory: BatchMemory,
}

impl Batches {
    pub fn new(topic: &Topic, batch_size_max: usize, now: Timestamp, memory: BatchMemory) -> Self {
        let available: Vec<_> =
            topic.partitions.iter().filter(|partition| partition.leader.is_some()).collect();
        let chosen = available.get(getrandom::u32().unwrap_or(0) as usize % available.len().max(1));
        Self {
            batch_size_max,
            partition_count: i32::try_from(topic.partitions.len().max(1)).unwrap_or(i32::MAX),
            default_partition: chosen.map_or(0, |partition| partition.index),
            now,
            by_partition: BTreeMap::new(),
            count: 0,
            size: 0,
            memory,
        }
    }

    /// Adds a record to the last batch of its partition, or to a new one if it does not fit.
    ///
    /// Errors: there is no memory for the record.
    pub fn add(&mut self, record: &Record) -> Result<(), ApiError> {
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        let by_key =
            || key.map_or(self.default_partition, |key| partition_for_key(key, self.partition_count));
        let partition = record.partition.unwrap_or_else(by_key);
        let timestamp = record.timestamp.unwrap_or(self.now);
        let headers: Vec<_> = record
            .headers
            .iter()
            .map(|header| RecordHeader { key: header.name.as_bytes(), value: header.value.as_deref() })
            .collect();

        let sizes = [key, value].map(|field| field.map_or(0, <[u8]>::len));
        let size = sizes[0]
            + sizes[1]
            + headers
                .iter()
                .map(|header| header.key.len() + header.value.map_or(0, <[u8]>::len))
                .sum::<usize>();
        self.size += size;
        self.memory.grow(self.size)?;

        let batches = self.by_partition.entry(partition).or_default();
        let last = batches.pop_if(|last| {
            last.bytes.uncompressed_size_with(timestamp, key, value, &headers) <= self.batch_size_max
        });
        let mut batch = last.unwrap_or_else(|| Batch {
            bytes: BatchBuilder::new(BatchOptions::default()),
            records: Vec::new(),
        });
        batch
            .bytes
            .append(timestamp, key, value, &headers)
            .map_err(|error| Code::Unprocessable.error(error.to_string()))?;

        // The offset is relative to the batch until the leader has responded.
        let delivered = Delivered { partition, offset: batch.records.len() as i64, timestamp, sizes };
        batch.records.push((self.count, delivered));
        batches.push(batch);
        self.count += 1;
        Ok(())
    }

    /// Returns the batches of each partition, and the memory that must be kept as long as those.
    pub fn finish(self) -> (Vec<(i32, Vec<Batch>)>, BatchMemory) {
        let build =
            |batch: Batch<BatchBuilder>| Batch { bytes: batch.bytes.build().into(), records: batch.records };
        let partitions = self
            .by_partition
            .into_iter()
            .map(|(index, batches)| (index, batches.into_iter().map(build).collect()));
        (partitions.collect(), self.memory)
    }
}

impl Call<'_> {
    /// Returns the size in bytes up to which a batch for `topic` is filled.
    pub(super) fn batch_size_max(&self, topic: &str) -> usize {
        let sources = &self.service.monitor.sources;
        let config = EffectiveTopicConfig::of_topic(topic, &sources.image(), &sources.config).topic;
        BATCH_SIZE_MAX.min(config.max_message_bytes).min(config.segment_bytes).max(0) as usize
    }

    /// Returns `true` if a record without a value deletes its key from `topic`.
    pub(super) fn is_compacted(&self, topic: &str) -> bool {
        let sources = &self.service.monitor.sources;
        EffectiveTopicConfig::of_topic(topic, &sources.image(), &sources.config).topic.cleanup_policy.compact
    }

    /// Returns the result of each record, in the order of the request.
    pub(super) async fn deliver(
        &self,
        topic: &str,
        partitions: Vec<(i32, Vec<Batch>)>,
    ) -> Vec<Result<Delivered, ApiError>> {
        let deadline = Instant::now() + RETRY_TIME;
        let deliveries: Vec<_> = partitions
            .into_iter()
            .map(|(index, batches)| self.deliver_partition(topic, index, batches, deadline))
            .collect();
        let mut results: Vec<_> = stream::iter(deliveries).buffer_unordered(IN_FLIGHT_MAX).concat().await;
        results.sort_unstable_by_key(|(position, _)| *position);

        let delivered_count = results.iter().filter(|(_, result)| result.is_ok()).count();
        self.service.registry.produced_count.fetch_add(delivered_count as u64, Ordering::Relaxed);
        results.into_iter().map(|(_, result)| result).collect()
    }

    /// Sends the batches of one partition, one at a time. After a failure the later batches fail too, so that
    /// the partition has its records in order.
    async fn deliver_partition(
        &self,
        topic: &str,
        index: i32,
        batches: Vec<Batch>,
        deadline: Instant,
    ) -> Vec<(usize, Result<Delivered, ApiError>)> {
        let mut results = Vec::new();
        let mut unsent = VecDeque::from(batches);

        while let Some(batch) = unsent.pop_front() {
            match self.send(topic, index, &batch.bytes).await {
                Ok(response) => results.extend(batch.results(Ok(&response))),

                // The leader's limit can be below `batch_size_max`: it may have another default than this
                // node had at its start, or its compression may have enlarged the batch.
                Err(SendError::TooLarge(_)) if batch.records.len() > 1 => {
                    let [first, second] = batch.split();
                    unsent.push_front(second);
                    unsent.push_front(first);
                }

                Err(SendError::Other(error)) if error.status() == 503 && Instant::now() < deadline => {
                    sleep(BACKOFF).await;
                    let _ = self.client.refresh(&[topic], AutoCreate::Forbidden).await;
                    unsent.push_front(batch);
                }

                Err(SendError::TooLarge(error) | SendError::Other(error)) => {
                    results.extend(batch.results(Err(&error)));

                    let message =
                        format!("not sent, because an earlier record of its partition failed: {error}");
                    let skipped = ApiError { code: error.code, message };
                    results.extend(unsent.drain(..).flat_map(|later| later.results(Err(&skipped))));
                }
            }
        }
        results
    }

    async fn send(
        &self,
        name: &str,
        index: i32,
        bytes: &Bytes,
    ) -> Result<PartitionProduceResponse, SendError> {
        let topic = self.topic(name).await?;
        let leader = topic
            .partition(index)
            .and_then(|partition| partition.leader)
            .ok_or_else(|| unavailable(format!("partition {index} has no leader")))?;

        let data = PartitionProduceData { index, records: Some(bytes.clone()) };
        let data =
            TopicProduceData { name: name.to_owned(), topic_id: topic.id.0, partition_data: vec![data] };
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: REPLICATION_TIMEOUT_MS,
            topic_data: vec![data],
        };

        let response = self.client.send_to(leader, &request).await.map_err(|error| from_client(&error))?;
        let response = response.responses.into_iter().flat_map(|topic| topic.partition_responses).next();
        let response = response.ok_or_else(|| unavailable("the leader's response is empty"))?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(response),
            code => {
                // The message of a rejected record names its fault, and that of the batch may not.
                let first_error = response.record_errors.into_iter().next();
                let of_record = first_error.and_then(|error| error.batch_index_error_message);
                let message =
                    of_record.or(response.error_message).unwrap_or_else(|| code.message().to_owned());
                let message = &message[..message.floor_char_boundary(MESSAGE_SIZE_MAX)];
                let error = from_code(Some(code), format!("{}: {message}", code.name()));
                match code {
                    ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => {
                        Err(SendError::TooLarge(error))
                    }
                    _ => Err(SendError::Other(error)),
                }
            }
        }
    }
}
