//! The auditor, which reads every log from start to end at both isolation levels.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::offset_fetch_response::OffsetFetchResponsePartitions;

use super::fetch::{Isolation, fetch};
use super::replay::{EARLIEST, list_offset};
use super::{ARCHIVE, ORDERS, PIPELINE_GROUP};
use crate::client::{Client, CoordinatorType};
use crate::history::{Audited, ClientContext, TopicPartition};
use crate::kernel::SECOND;

/// Maximum time for the last stable offset to reach the log end. It is longer than any transaction can last.
const HANGING_TRANSACTION_TIMEOUT: u64 = 40 * SECOND;

/// Audits the partitions of these topics.
pub async fn run(context: ClientContext, topics: &[(&str, i32)]) {
    let mut client = Client::new(&context, "auditor");

    // The check of the pipeline needs its final committed offsets.
    let has_orders = topics.iter().any(|(name, _)| *name == ORDERS);
    let partition_count = if has_orders { 2 } else { 0 };
    for partition in 0..partition_count {
        let topic_partition = (ORDERS.to_owned(), partition);
        let sent_at = client.sim.now();
        let offset = committed_offset(&mut client, PIPELINE_GROUP, &topic_partition).await;
        context.history().fetch_committed(PIPELINE_GROUP, &topic_partition, offset, sent_at);
        // The responses to some commits never reached the clients, so the fetched offset is recorded as a
        // commit.
        context.history().commit(PIPELINE_GROUP, &topic_partition, offset, (sent_at, client.sim.now()));
    }

    let partitions =
        topics.iter().flat_map(|(name, count)| (0..*count).map(|index| ((*name).to_owned(), index)));
    for topic_partition in partitions {
        for isolation in [Isolation::Uncommitted, Isolation::Committed] {
            let records = read_all(&context, &mut client, &topic_partition, isolation).await;
            context.history().count("records audited", records.len() as u64);
            context.history().audit(&topic_partition, isolation == Isolation::Committed, records);
        }
    }

    client.disconnect_all();
}

/// Reads a partition from its beginning to its end, and waits until it has no open transaction.
async fn read_all(
    context: &ClientContext,
    client: &mut Client,
    topic_partition: &TopicPartition,
    isolation: Isolation,
) -> Vec<Audited> {
    let mut records = Vec::new();
    let mut next = 0;
    let since = client.sim.now();
    loop {
        match fetch(client, topic_partition, next, isolation).await {
            // Only the records of this topic may expire, so only here may the auditor skip to the log start.
            Err(ErrorCode::OFFSET_OUT_OF_RANGE) if topic_partition.0 == ARCHIVE => {
                match list_offset(client, topic_partition, EARLIEST).await {
                    Some(start) if start > next => next = start,
                    _ => client.backoff().await,
                }
                context.history().audit_log_start(topic_partition, next);
            }
            Err(error) => {
                let detail = format!("{topic_partition:?} at {next}: {}", error.name());
                context.history().fail("every log can be read from its beginning", detail);
                return records;
            }
            Ok(None) => client.backoff().await,
            Ok(Some(fetched)) => {
                records.extend(fetched.records.iter().map(|read| (read.offset, read.value, read.key)));
                let has_ended = fetched.next_offset == next;
                next = fetched.next_offset;
                if has_ended
                    && next >= fetched.end
                    && has_no_open_transaction(client, topic_partition, next).await
                {
                    break;
                }

                if client.sim.now() > since + HANGING_TRANSACTION_TIMEOUT {
                    let detail = format!("{topic_partition:?}: the last stable offset is stuck at {next}");
                    context.history().fail("no transaction hangs", detail);
                    break;
                }
            }
        }
    }
    records
}

/// Returns `true` if the high watermark is not beyond `end`.
async fn has_no_open_transaction(client: &mut Client, topic_partition: &TopicPartition, end: i64) -> bool {
    let all = fetch(client, topic_partition, end, Isolation::Uncommitted).await;
    matches!(all, Ok(Some(all)) if all.end <= end)
}

/// Returns a group's committed offset for a partition, or -1. Waits until no open transaction can change it.
pub async fn committed_offset(client: &mut Client, group: &str, topic_partition: &TopicPartition) -> i64 {
    stable_commit(client, group, topic_partition).await.committed_offset
}

/// Like [`committed_offset`], with the commit's leader epoch and metadata.
pub async fn stable_commit(
    client: &mut Client,
    group: &str,
    topic_partition: &TopicPartition,
) -> OffsetFetchResponsePartitions {
    loop {
        let (topic_id, _) = client.leader(&topic_partition.0, topic_partition.1).await;
        let topic = OffsetFetchRequestTopics {
            name: topic_partition.0.clone(),
            topic_id,
            partition_indexes: vec![topic_partition.1],
        };
        let of_group = OffsetFetchRequestGroup {
            group_id: group.to_owned(),
            member_id: None,
            member_epoch: -1,
            topics: Some(vec![topic]),
        };
        let request =
            OffsetFetchRequest { groups: vec![of_group], require_stable: true, ..Default::default() };

        let response = client
            .call_coordinator(CoordinatorType::Group, group, &request, |response| {
                response.groups.first().map_or(-1, |group| group.error_code)
            })
            .await;

        let partition = response.ok().and_then(|(response, _)| {
            let topic = response.groups.into_iter().next()?.topics.into_iter().next()?;
            topic.partitions.into_iter().next()
        });

        if let Some(partition) = partition.filter(|partition| partition.error_code == 0) {
            client.update_leader_epoch(topic_id, topic_partition.1, partition.committed_leader_epoch);
            return partition;
        }
        client.backoff().await;
    }
}
