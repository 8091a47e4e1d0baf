//! A consumer that reads old records, which are mostly remote, and searches for them by timestamp.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};

use super::fetch::{Isolation, Read, fetch};
use super::{ARCHIVE, EVENTS, audited_topics};
use crate::client::Client;
use crate::history::{ClientContext, TopicPartition};
use crate::kernel::{MS, SECOND};

/// The timestamp with which ListOffsets returns the log start offset.
pub const EARLIEST: i64 = -2;
/// The timestamp with which ListOffsets returns the end of a log.
pub const LATEST: i64 = -1;

/// Reads random partitions from their log start offsets until the workload ends.
pub async fn run(context: ClientContext, isolation: Isolation) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, format!("replay-{isolation:?}"));
    let topics = audited_topics(&sim);
    while sim.is_working() {
        sim.sleep(sim.range(100 * MS, 4 * SECOND)).await;
        let (topic, count) = topics[sim.index(topics.len())];
        let topic_partition = (topic.to_owned(), sim.index(count as usize) as i32);
        let Some(start) = list_offset(&mut client, &topic_partition, EARLIEST).await else { continue };

        let records = replay(&context, &mut client, &topic_partition, start, isolation).await;

        // The other topics have markers, whose timestamps the consumer does not see.
        if topic == EVENTS && !records.is_empty() {
            search(&context, &mut client, &topic_partition, &records).await;
        }
    }

    client.disconnect_all();
}

/// Fetches a few times from `next` on, and returns the durable records.
async fn replay(
    context: &ClientContext,
    client: &mut Client,
    topic_partition: &TopicPartition,
    mut next: i64,
    isolation: Isolation,
) -> Vec<Read> {
    let mut records = Vec::new();
    for _ in 0..=client.sim.index(20) {
        let end = context.history().durable_end(topic_partition);
        if next >= end || !client.sim.is_working() {
            break;
        }
        match fetch(client, topic_partition, next, isolation).await {
            Ok(Some(fetched)) => {
                let mut history = context.history();
                for read in fetched.records.into_iter().take_while(|read| read.offset < end) {
                    match isolation {
                        Isolation::Committed => history.read(topic_partition, read.offset, read.value),
                        Isolation::Uncommitted => {
                            history.record_replica_read(topic_partition, read.offset, read.value);
                        }
                    }
                    history.count("records replayed", 1);
                    records.push(read);
                }

                if fetched.next_offset > end {
                    break;
                }
                next = fetched.next_offset;
            }
            Ok(None) => client.backoff().await,
            Err(ErrorCode::OFFSET_OUT_OF_RANGE) if topic_partition.0 == ARCHIVE => break,
            Err(error) => {
                let detail = format!("{topic_partition:?} at {next}: {}", error.name());
                context.history().fail("every log can be read from its beginning", detail);
                break;
            }
        }
    }
    records
}

/// Searches for the timestamp of one of `records`, which are the first of their log.
async fn search(
    context: &ClientContext,
    client: &mut Client,
    topic_partition: &TopicPartition,
    records: &[Read],
) {
    let target = records[client.sim.index(records.len())].timestamp;
    let expected = records.iter().find(|read| read.timestamp >= target).map(|read| read.offset);

    // A new leader whose high watermark is still below the record returns no offset.
    let Some(found) = list_offset(client, topic_partition, target).await else { return };
    context.history().count("timestamps searched", 1);
    if Some(found) != expected {
        let detail = format!("{topic_partition:?}: {target} is at {expected:?}, and was found at {found}");
        context.history().fail("a search finds the first record at its timestamp", detail);
    }
}

/// Sends one ListOffsets request. Returns `None` if it fails or finds no offset.
pub async fn list_offset(
    client: &mut Client,
    (topic, partition): &TopicPartition,
    timestamp: i64,
) -> Option<i64> {
    let (topic_id, node) = client.leader(topic, *partition).await;
    let current_leader_epoch = client.leader_epoch(topic_id, *partition);
    let partitions =
        vec![ListOffsetsPartition { partition_index: *partition, current_leader_epoch, timestamp }];
    let topics = vec![ListOffsetsTopic { name: topic.clone(), partitions }];
    let request = ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 4_000, ..Default::default() };

    let response = client.call(node, &request).await.ok();
    let found =
        response.and_then(|response| response.topics.into_iter().next()?.partitions.into_iter().next());
    let offset = found.filter(|found| found.error_code == 0 && found.offset >= 0).map(|found| found.offset);

    if offset.is_none() {
        client.refresh();
    }
    offset
}
