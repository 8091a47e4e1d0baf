//! The copier's requests for `__ottla.audit`.

use std::time::Duration;

use anyhow::{Context, ensure};
use ottla_client::{ApiError, Client, IsolationLevel, NewTopic, OffsetSpec, TopicPartition};
use ottla_metadata::audit::METADATA_PARTITION;
use ottla_metadata::audit::copier::{Append, PartitionEnd};
use ottla_metadata::node_topics::AUDIT_TOPIC;
use ottla_metadata::topic_name::AUDIT;
use ottla_monitor::Sources;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId};
use ottla_reports::audit::{CONTENT_TYPE, encode};

/// Timeout of each request, with its retries.
const API_TIMEOUT_MS: i32 = 10_000;

/// The leader of the first partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leadership {
    pub topic_id: TopicId,
    pub leader: BrokerId,
    pub epoch: LeaderEpoch,
}

pub(super) async fn connect(sources: &Sources) -> anyhow::Result<Client> {
    let connecting = sources.connect(|options| {
        AUDIT_TOPIC.client_id.clone_into(&mut options.connection.client_id);
        options.api_timeout = Duration::from_millis(API_TIMEOUT_MS as u64);
    });
    connecting.await
}

/// Creates the topic unless it exists.
pub(super) async fn create(client: &Client) -> anyhow::Result<()> {
    let mut topic = NewTopic::new(AUDIT).partitions(AUDIT_TOPIC.partition_count);
    for (key, value) in AUDIT_TOPIC.configs {
        topic = topic.config(*key, *value);
    }

    match client.admin().create_topic(&topic).await {
        Err(error) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns the end of the first partition.
pub(super) async fn read_end(client: &Client, leadership: Leadership) -> anyhow::Result<PartitionEnd> {
    let partition = TopicPartition::new(AUDIT, METADATA_PARTITION);
    let latest =
        client.admin().list_offset(&partition, OffsetSpec::Latest, IsolationLevel::ReadUncommitted).await?;
    let end = latest.offset.context("the leader returned no offset")?;
    if end == Offset::ZERO {
        return Ok(PartitionEnd::new(end, &[]));
    }

    let response = client.send_to(leadership.leader, &fetch_one_batch(leadership, end.plus(-1))).await?;
    ApiError::check(response.error_code, None)?;
    let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
    let fetched = partitions.next().context("the fetch returned no partition")?;

    // Retention has deleted the last record, or no replica can read it.
    if matches!(ErrorCode(fetched.error_code), ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::CORRUPT_MESSAGE) {
        return Ok(PartitionEnd::new(end, &[]));
    }
    ApiError::check(fetched.error_code, None)?;

    // A throttled fetch is empty, which must not count as a lost position.
    let batches = fetched.records.unwrap_or_default();
    ensure!(!batches.is_empty(), "the fetch returned no record");
    Ok(PartitionEnd::new(end, &batches))
}

/// Returns the id and the epoch of a new idempotent producer.
pub(super) async fn init_producer_id(client: &Client) -> anyhow::Result<(ProducerId, ProducerEpoch)> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        ..Default::default()
    };
    let response = client.send_to_any(&request).await?;
    ApiError::check(response.error_code, None)?;
    Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)))
}

/// Sends `append` once. After an error, it may or may not have been written.
pub(super) async fn append(
    sources: &Sources,
    client: &Client,
    leadership: Leadership,
    append: &Append,
) -> anyhow::Result<()> {
    // An event's id includes the topic id and the leader epoch, because another topic of that name, or a
    // leader that has lost records, uses the same offsets again.
    let id = |offset| format!("{}-{METADATA_PARTITION}-{}-{offset}", leadership.topic_id, leadership.epoch);
    let batch = append.to_batch(sources.host.now().wall, CONTENT_TYPE, |event, offset| {
        encode(event, &sources.cluster_id, &id(offset))
    });

    let data = PartitionProduceData { index: METADATA_PARTITION, records: Some(batch.into()) };
    let topic = TopicProduceData {
        name: AUDIT.to_owned(),
        topic_id: leadership.topic_id.0,
        partition_data: vec![data],
    };
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: API_TIMEOUT_MS,
        topic_data: vec![topic],
    };

    let response = client.send_to(leadership.leader, &request).await?;
    let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
    let result = partitions.next().context("the append returned no partition")?;
    Ok(ApiError::check(result.error_code, result.error_message)?)
}

fn fetch_one_batch(leadership: Leadership, offset: Offset) -> FetchRequest {
    let partition = FetchPartition {
        partition: METADATA_PARTITION,
        current_leader_epoch: leadership.epoch.0,
        fetch_offset: offset.0,
        // The first batch is returned whatever its size.
        partition_max_bytes: 1,
        ..Default::default()
    };
    let topic =
        FetchTopic { topic: AUDIT.to_owned(), topic_id: leadership.topic_id.0, partitions: vec![partition] };
    FetchRequest {
        replica_id: -1,
        max_bytes: 1,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}
