//! Fetching from a partition as client libraries do, including the filtering of aborted transactions.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::control::{EndTransactionMarker, TransactionResult};
use ottla_protocol::record::{RecordView, batches, records};
use ottla_protocol::types::Uuid;

use super::may_have_gaps;
use crate::client::Client;
use crate::history::{DeadLetter, TopicPartition, Value};
use crate::kernel::SECOND;

/// The isolation level of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// All records up to the high watermark.
    Uncommitted = 0,
    /// Committed and non-transactional records, up to the last stable offset.
    Committed = 1,
}

/// A fetched record.
#[derive(Clone, Copy, Debug)]
pub struct Read {
    /// Its offset.
    pub offset: i64,
    /// The leader epoch in which it was written.
    pub leader_epoch: i32,
    /// Its timestamp in milliseconds. All records of a batch have the same.
    pub timestamp: i64,
    /// Its value.
    pub value: Value,
    /// Its key, if that is also a [`Value`].
    pub key: Option<Value>,
}

/// The result of a fetch.
#[derive(Debug, Default)]
pub struct Fetched {
    /// The records, in order.
    pub records: Vec<Read>,
    /// The records of a dead-letter topic, which are not in `records`.
    pub dead_letters: Vec<DeadLetter>,
    /// The next offset to fetch.
    pub next_offset: i64,
    /// The high watermark or last stable offset, depending on the isolation level.
    pub end: i64,
}

/// The replica to fetch from.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    /// The topic's id.
    pub topic_id: Uuid,
    /// Index of the node.
    pub node: usize,
    /// The epoch in which the client believes this node to be the leader, or -1 to read from any replica. A
    /// node with a different epoch redirects the client; without the epoch, a lagging follower would report
    /// the offset as out of range.
    pub leader_epoch: i32,
}

/// Fetches once from a partition's leader. Returns `None` if the caller must retry. Errors: a non-retriable
/// error code.
pub async fn fetch(
    client: &mut Client,
    topic_partition: &TopicPartition,
    offset: i64,
    isolation: Isolation,
) -> Result<Option<Fetched>, ErrorCode> {
    let (topic_id, node) = client.leader(&topic_partition.0, topic_partition.1).await;
    let leader_epoch = client.leader_epoch(topic_id, topic_partition.1);
    fetch_from(client, topic_partition, Source { topic_id, node, leader_epoch }, offset, isolation).await
}

/// Fetches once from a node that may hold a replica of the partition.
pub async fn fetch_from(
    client: &mut Client,
    topic_partition: &TopicPartition,
    from: Source,
    offset: i64,
    isolation: Isolation,
) -> Result<Option<Fetched>, ErrorCode> {
    let Some(partition) = fetch_batches(client, topic_partition, from, offset, isolation).await? else {
        return Ok(None);
    };

    let end = match isolation {
        Isolation::Committed => partition.last_stable_offset,
        Isolation::Uncommitted => partition.high_watermark,
    };
    Ok(Some(Fetched { end, ..read(&partition, offset, isolation) }))
}

/// Like [`fetch_from`], without decoding the records.
pub async fn fetch_batches(
    client: &mut Client,
    topic_partition: &TopicPartition,
    from: Source,
    offset: i64,
    isolation: Isolation,
) -> Result<Option<PartitionData>, ErrorCode> {
    let partition = FetchPartition {
        partition: topic_partition.1,
        current_leader_epoch: from.leader_epoch,
        fetch_offset: offset,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        partition_max_bytes: 4_000 + client.sim.index(60_000) as i32,
        ..Default::default()
    };
    let topic =
        FetchTopic { topic: topic_partition.0.clone(), topic_id: from.topic_id, partitions: vec![partition] };
    let request = FetchRequest {
        replica_id: -1,
        max_wait_ms: client.sim.think_time_factor().saturating_mul(300).min(3_000) as i32,
        min_bytes: 1,
        max_bytes: 1 << 20,
        isolation_level: isolation as i8,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };

    let Ok(response) = client.call_with_timeout(from.node, &request, 4 * SECOND).await else {
        client.refresh();
        return Ok(None);
    };

    let partition =
        response.responses.into_iter().next().and_then(|topic| topic.partitions.into_iter().next());
    if response.error_code != 0 {
        return Ok(None);
    }
    let Some(partition) = partition else { return Ok(None) };

    match ErrorCode(partition.error_code) {
        ErrorCode::NONE => {}
        error if error.is_retriable() => {
            client.refresh();
            return Ok(None);
        }
        error => return Err(error),
    }

    check_gaps(client, topic_partition, from.node, offset, partition.records.as_deref().unwrap_or_default());
    Ok(Some(partition))
}

/// Checks that the batches which `node` has returned for a fetch at `offset` leave out no record.
fn check_gaps(client: &Client, topic_partition: &TopicPartition, node: usize, offset: i64, records: &[u8]) {
    let mut next = offset;
    for batch in batches(records).map_while(Result::ok) {
        let gap = next..batch.header().base_offset.0;
        next = batch.header().next_offset().0;
        if gap.is_empty() {
            continue;
        }

        let mut history = client.context.history();
        let has_record = history.acknowledged(topic_partition).any(|(kept, _)| gap.contains(&kept));
        if has_record || !may_have_gaps(&client.sim, &topic_partition.0) {
            let name = &client.name;
            let detail = format!(
                "{name} fetched {topic_partition:?} at {offset}, and node {} left out {gap:?}",
                node + 1
            );
            history.fail("no consumer skips a record without an error", detail);
        }
    }
}

/// Returns the values in `batches`, by offset.
pub fn values(batches: Bytes) -> BTreeMap<i64, Value> {
    let partition = PartitionData { records: Some(batches), ..Default::default() };
    let Fetched { records, .. } = read(&partition, 0, Isolation::Uncommitted);
    records.into_iter().map(|read| (read.offset, read.value)).collect_map()
}

/// Decodes the records of a response from the offset `from` on. With [`Isolation::Committed`], it drops those
/// of aborted transactions.
fn read(partition: &PartitionData, from: i64, isolation: Isolation) -> Fetched {
    let aborted = partition.aborted_transactions.iter().flatten();
    let mut aborted: Vec<(i64, i64)> =
        aborted.map(|transaction| (transaction.first_offset, transaction.producer_id)).collect();
    aborted.sort_unstable();

    // The producers whose current transaction is aborted. A producer enters this list at the first offset of
    // such a transaction, and leaves it at the abort marker.
    let mut aborting_producers = Vec::new();
    let mut found = Fetched { next_offset: from, ..Fetched::default() };
    for batch in batches(partition.records.as_deref().unwrap_or_default()) {
        // The last batch may be truncated.
        let Ok(batch) = batch else { break };
        let header = *batch.header();
        assert!(batch.verify_crc().is_ok(), "a corrupt batch was served at {}", header.base_offset);

        let producer_id = header.producer_id.0;
        while aborted.first().is_some_and(|(first, _)| *first <= header.last_offset().0) {
            aborting_producers.push(aborted.remove(0).1);
        }

        let plain = batch.uncompressed_records(1 << 20).unwrap_or_else(|error| panic!("{error}"));
        for record in records(&plain, header.record_count) {
            let record = record.unwrap_or_else(|error| panic!("{error:?}"));
            if header.attributes.is_control() {
                let marker = EndTransactionMarker::from_record(record.key, record.value).ok().flatten();
                if marker.is_some_and(|marker| marker.result == TransactionResult::Abort) {
                    aborting_producers.retain(|id| *id != producer_id);
                }
                continue;
            }

            let offset = record.offset(&header).0;
            let is_aborted = isolation == Isolation::Committed
                && header.attributes.is_transactional()
                && aborting_producers.contains(&producer_id);
            if offset < from || is_aborted {
                continue;
            }

            let value = record.value.and_then(Value::parse);
            if let Some(letter) = dead_letter(&record, value) {
                found.dead_letters.push(letter);
                continue;
            }
            let is_tombstone = record.key.is_some() && record.value.is_none();
            if is_tombstone {
                continue;
            }

            let value = value.unwrap_or_else(|| panic!("the record at {offset} was never sent"));
            let key = record.key.and_then(Value::parse);
            let leader_epoch = header.leader_epoch.0;
            let timestamp = header.max_timestamp.0;
            found.records.push(Read { offset, leader_epoch, timestamp, value, key });
        }

        found.next_offset = found.next_offset.max(header.next_offset().0);
    }

    found
}

/// Parses the headers of a dead letter. Returns `None` for any other record.
fn dead_letter(record: &RecordView<'_>, value: Option<Value>) -> Option<DeadLetter> {
    let header = |name: &str| {
        let found = record.headers.into_iter().find(|header| header.key == name.as_bytes())?;
        std::str::from_utf8(found.value?).ok()
    };
    let source = (header("__dlq.errors.topic")?.to_owned(), header("__dlq.errors.partition")?.parse().ok()?);
    Some(DeadLetter { source, offset: header("__dlq.errors.offset")?.parse().ok()?, value })
}
