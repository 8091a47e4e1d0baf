//! Construction of Produce requests and parsing of their responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::messages::produce_response::{PartitionProduceResponse, ProduceResponse};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, TopicId, TopicPartition, Uuid};

use super::options::ProducerOptions;
use super::queue::BatchId;
use super::transaction::TransactionState;
use crate::error::ApiError;

/// First Produce version that identifies topics only by id.
const TOPIC_IDS_FROM: i16 = 13;

/// An in-flight batch.
#[derive(Debug)]
pub(super) struct SentBatch {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: TopicId,
    pub(super) id: BatchId,
    /// The encoded batch, with its producer id, epoch and sequence set.
    pub(super) bytes: Bytes,
}

/// The broker's acknowledgement of one batch.
#[derive(Debug)]
pub(super) struct BatchAck {
    pub(super) base_offset: Option<Offset>,
    /// Set in `LogAppendTime` topics.
    pub(super) log_append_time: Option<Timestamp>,
}

/// Builds the request for `batches`, which has at most one batch per partition. Also returns the highest
/// usable version.
pub(super) fn encode(
    batches: &[SentBatch],
    options: &ProducerOptions,
    transactions: Option<&TransactionState>,
) -> (ProduceRequest, i16) {
    let mut topics: BTreeMap<&str, TopicProduceData> = BTreeMap::new();
    for batch in batches {
        let topic = topics.entry(&batch.partition.topic).or_insert_with(|| TopicProduceData {
            name: batch.partition.topic.to_string(),
            topic_id: batch.topic_id.0,
            partition_data: Vec::new(),
        });
        topic.partition_data.push(PartitionProduceData {
            index: batch.partition.partition,
            records: Some(batch.bytes.clone()),
        });
    }

    let have_ids = topics.values().all(|topic| topic.topic_id != Uuid::ZERO);
    let request = ProduceRequest {
        transactional_id: transactions.map(|state| state.transactional_id.clone()),
        acks: options.acks.wire(),
        timeout_ms: i32::try_from(options.request_timeout.as_millis()).unwrap_or(i32::MAX),
        topic_data: topics.into_values().collect(),
    };

    // Without the id of every topic, the request needs a version that has topic names.
    let version_max = if have_ids { i16::MAX } else { TOPIC_IDS_FROM - 1 };
    let transaction_version_max = transactions.map_or(i16::MAX, TransactionState::produce_version_max);
    (request, version_max.min(transaction_version_max))
}

/// Returns the result for each of `batches`, or `None` for a batch that the response omits.
pub(super) fn decode(
    response: ProduceResponse,
    batches: &[SentBatch],
) -> Vec<Option<Result<BatchAck, ApiError>>> {
    let mut results: BTreeMap<(String, Uuid, i32), PartitionProduceResponse> = BTreeMap::new();
    for topic in response.responses {
        for partition in topic.partition_responses {
            results.insert((topic.name.clone(), topic.topic_id, partition.index), partition);
        }
    }

    batches
        .iter()
        .map(|batch| {
            let index = batch.partition.partition;
            // A response identifies topics by name or by id, and leaves the other field empty.
            let by_name = (batch.partition.topic.to_string(), Uuid::ZERO, index);
            let by_id = (String::new(), batch.topic_id.0, index);
            let result = results.remove(&by_name).or_else(|| results.remove(&by_id))?;
            Some(parse_partition(result))
        })
        .collect()
}

fn parse_partition(partition: PartitionProduceResponse) -> Result<BatchAck, ApiError> {
    // The message of a rejected record names its fault, and that of the batch may not.
    let of_record =
        partition.record_errors.into_iter().next().and_then(|error| error.batch_index_error_message);
    let message = of_record.or(partition.error_message);

    match ErrorCode(partition.error_code) {
        ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => Ok(BatchAck {
            base_offset: Some(Offset(partition.base_offset)).filter(|&offset| offset >= Offset::ZERO),
            log_append_time: Some(Timestamp(partition.log_append_time_ms))
                .filter(|&time| time != Timestamp::NONE),
        }),
        code => Err(ApiError { code, message }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::messages::produce_response::TopicProduceResponse;

    fn sent(topic: &str, topic_id: u128, partition: i32) -> SentBatch {
        SentBatch {
            partition: TopicPartition::new(topic, partition),
            topic_id: TopicId(Uuid::from_u128(topic_id)),
            id: 0,
            bytes: Bytes::from_static(b"batch"),
        }
    }

    #[test]
    fn topic_ids_are_used_only_if_all_are_known() {
        let options = ProducerOptions::default();
        let (request, version_max) =
            encode(&[sent("a", 1, 0), sent("a", 1, 1), sent("b", 2, 0)], &options, None);
        let shape: Vec<_> =
            request.topic_data.iter().map(|t| (t.name.as_str(), t.partition_data.len())).collect();
        assert_eq!((shape, version_max), (vec![("a", 2), ("b", 1)], i16::MAX));
        assert_eq!(encode(&[sent("a", 1, 0), sent("b", 0, 0)], &options, None).1, 12);
    }

    #[test]
    fn partition_responses_are_matched_by_name_or_id() {
        let partition =
            |index, base_offset| PartitionProduceResponse { index, base_offset, ..Default::default() };
        let by_name = TopicProduceResponse {
            name: "a".to_owned(),
            partition_responses: vec![partition(0, 5)],
            ..Default::default()
        };
        let by_id = TopicProduceResponse {
            topic_id: Uuid::from_u128(2),
            partition_responses: vec![partition(3, 6)],
            ..Default::default()
        };
        let response = ProduceResponse { responses: vec![by_name, by_id], ..Default::default() };
        let offsets: Vec<_> = decode(response, &[sent("a", 1, 0), sent("b", 2, 3), sent("c", 3, 0)])
            .into_iter()
            .map(|result| result.map(|result| result.unwrap().base_offset))
            .collect();
        assert_eq!(offsets, [Some(Some(Offset(5))), Some(Some(Offset(6))), None]);
    }
}
