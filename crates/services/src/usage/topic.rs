//! The requests for `__ottla.usage`. They are rare, so each function has connections of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use ottla_client::{
    BatchFault, Client, Compression, ConsumeError, Consumer, ConsumerOptions, IsolationLevel, NewTopic,
    Offset, OffsetSpec, Producer, RecordReader, StartOffset, TopicPartition,
};
use ottla_metadata::node_topics::USAGE_TOPIC;
use ottla_metadata::topic_name::USAGE;
use ottla_monitor::Sources;
use ottla_protocol::error::ErrorCode;
use ottla_reports::report::NodeUsage;
use tokio::time::{Instant, timeout};

use super::records::{RecordKey, Replay};
use super::saved::Changes;

/// Timeout of each request, with its retries.
const API_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time to read the whole topic.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum time of one poll.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);
/// Maximum size in bytes of a decompressed batch.
const BATCH_SIZE_MAX: usize = 16 << 20;

/// Creates the topic unless it exists, and waits until this node's image has it.
pub(super) async fn create(sources: &Sources) -> anyhow::Result<()> {
    let mut topic = NewTopic::new(USAGE).partitions(1);
    for (key, value) in USAGE_TOPIC.configs {
        topic = topic.config(*key, *value);
    }

    let client = connect(sources).await?;
    if let Err(error) = client.admin().create_topic(&topic).await
        && error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS)
    {
        return Err(error.into());
    }

    let mut images = sources.images.clone();
    timeout(API_TIMEOUT, images.wait_for(|image| image.topics.by_name(USAGE).is_some())).await??;
    Ok(())
}

/// Returns the stored usage of the brokers whose ids `includes` accepts, which is none without the topic.
pub(super) async fn read(
    sources: &Sources,
    includes: &dyn Fn(i32) -> bool,
) -> anyhow::Result<BTreeMap<i32, NodeUsage>> {
    if sources.image().topics.by_name(USAGE).is_none() {
        return Ok(BTreeMap::new());
    }
    check_leader(sources)?;

    let client = connect(sources).await?;
    let partition = TopicPartition::new(USAGE, 0);
    let latest =
        client.admin().list_offset(&partition, OffsetSpec::Latest, IsolationLevel::ReadUncommitted).await?;
    let end = latest.offset.context("the leader returned no offset")?;

    let reader = RecordReader::standalone(BATCH_SIZE_MAX);
    let options = ConsumerOptions { reader, uses_sessions: false, ..ConsumerOptions::default() };
    let mut consumer = Consumer::builder(&client).options(options).build();
    consumer.assign(partition.clone(), StartOffset::Earliest);

    let deadline = Instant::now() + READ_TIMEOUT;
    let mut replay = Replay::default();
    while consumer.position(&partition).unwrap_or(Offset::ZERO) < end {
        ensure!(Instant::now() < deadline, "{USAGE} was not read in time");
        let records = match consumer.poll(POLL_TIMEOUT).await {
            Err(ConsumeError::Batch { offset, fault, .. }) => {
                tracing::warn!(%offset, %fault, "skipping a batch of {USAGE}; earlier periods are unknown");

                // Without a reliable header, the end and the time of the batch are unknown.
                let header = match fault {
                    BatchFault::Crc { .. } => None,
                    _ => consumer.unreadable_header(&partition),
                };
                replay.skip(header.map_or(i64::MAX, |header| header.max_timestamp.0));
                let next_offset = header.map_or(offset.next(), |header| header.next_offset());
                consumer.seek(&partition, StartOffset::At(next_offset))?;
                continue;
            }
            polled => polled?,
        };

        for record in records {
            replay.add(record.key.as_deref().unwrap_or_default(), record.value.as_deref(), includes)?;
        }
    }
    Ok(replay.finish())
}

/// Writes the records of the broker `node`. After an error, any of them may have been written.
pub(super) async fn write(sources: &Sources, node: i32, changes: &Changes) -> anyhow::Result<()> {
    check_leader(sources)?;

    // A duplicate is harmless, so the producer needs no id from the controller.
    let client = connect(sources).await?;
    let producer = Producer::builder(&client)
        .not_idempotent()
        .in_flight_max(1)
        .compression(Compression::Lz4)
        .delivery_timeout(API_TIMEOUT)
        .start();

    let mut deliveries = Vec::new();
    for row in &changes.rows {
        let record = RecordKey { node, row: Some(row.key.clone()) }.record()?;
        deliveries.push(producer.send(record.value(serde_json::to_vec(row)?)).await?);
    }
    for key in &changes.removed {
        let tombstone = RecordKey { node, row: Some(key.clone()) }.record()?;
        deliveries.push(producer.send(tombstone).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }

    // The timeline states that the rows are complete, so it follows their acknowledgements.
    let mut record = RecordKey { node, row: None }.record()?;
    if let Some(timeline) = &changes.timeline {
        record = record.value(serde_json::to_vec(timeline)?);
    }
    producer.send(record).await?.await?;
    Ok(())
}

/// Errors: the topic has no leader. Requests would then only delay a shutdown, and count as failures.
fn check_leader(sources: &Sources) -> anyhow::Result<()> {
    let image = sources.image();
    let partition = image.topics.by_name(USAGE).and_then(|topic| topic.partition(0));
    ensure!(partition.is_some_and(|partition| partition.has_leader()), "{USAGE} has no leader");
    Ok(())
}

async fn connect(sources: &Sources) -> anyhow::Result<Client> {
    let connecting = sources.connect(|options| {
        USAGE_TOPIC.client_id.clone_into(&mut options.connection.client_id);
        options.api_timeout = API_TIMEOUT;
    });
    connecting.await
}
