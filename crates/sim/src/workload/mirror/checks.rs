//! The checks of a promoted partition: it is a prefix of its source, and new producers lose nothing in it.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use ottla_mirror::compare::compare;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::control::{EndTransactionMarker, TransactionResult};
use ottla_protocol::record::reader::RecordReader;
use ottla_protocol::record::{BatchView, batches, records};
use ottla_protocol::types::Offset;

use super::super::fetch::{Isolation, fetch, values};
use super::super::queues::{Outgoing, Writer, wall_ms};
use super::super::replay::{EARLIEST, list_offset};
use super::{Mirror, TRANSFERS, ledger};
use crate::client::Client;
use crate::history::TopicPartition;
use crate::kernel::{MS, SECOND};

/// The records of the source that a copy must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// None, because the partition has failed.
    None,
    /// All up to some offset.
    Prefix,
    /// All.
    Everything,
}

/// Checks that the copy of a partition keeps `promise`, and returns the copy's batches.
pub async fn compare_with_source(
    mirror: &Mirror,
    client: &mut Client,
    partition: &TopicPartition,
    promise: Promise,
) -> Bytes {
    let fail = |rule, detail: String| mirror.target.history().fail(rule, format!("{partition:?}: {detail}"));
    let (own_start, own) = read_all(client, partition).await;
    let name = partition.clone();
    let read_source = async move |client: &mut Client| {
        ignore_former_leaders(client, &name);
        read_all(client, &name).await
    };
    let (their_start, theirs) = mirror.on_source(read_source).await;

    // The promotion has added abort markers and the reset batch.
    let start = own_start.max(their_start);
    let end = data_end(&own);
    let is_compacted = partition.0 == ledger::TOPIC;
    let compared = compare(&theirs, &own, (start, end), is_compacted, &RecordReader::standalone(1 << 20));
    mirror.target.history().count("mirrored batches compared", compared.equal_count);
    mirror.target.history().count("mirrored batches compacted", compared.compacted_count);
    if promise != Promise::None && (compared.difference.is_some() || compared.end < end) {
        fail("a mirror is a prefix of its source", format!("{compared:?} below {end}"));
    }

    if promise == Promise::Everything {
        let their_end = data_end(&theirs);
        if own_start > their_start || their_end > end.max(start) {
            let detail = format!("it has {own_start}..{end}, and its source {their_start}..{their_end}");
            fail("a planned promotion loses nothing", detail);
        }
        if is_compacted && let Some(key) = ledger::differing_key(&theirs, &own) {
            fail("a compacted copy has its source's keys and values", format!("{key} differs"));
        }
    }
    own
}

/// Makes `client` read `partition` only from its current leader, or a later one. An isolated former leader
/// still responds, and its log ends before the records that the mirror has copied from its successor.
fn ignore_former_leaders(client: &mut Client, (name, index): &TopicPartition) {
    let image = client.sim.image.borrow().clone();
    if let Some(topic) = image.topics.by_name(name)
        && let Some(partition) = topic.partitions.get(index)
    {
        client.update_leader_epoch(topic.id.0, *index, partition.leader_epoch.0);
    }
}

/// Checks the copy of a partition, and then writes to it.
pub async fn run(mirror: Rc<Mirror>, copy: TopicPartition, promise: Promise) {
    let mut client = mirror.client(&mirror.target);
    let fail = |rule, detail: String| mirror.target.history().fail(rule, format!("{copy:?}: {detail}"));
    let own = compare_with_source(&mirror, &mut client, &copy, promise).await;

    let end = data_end(&own);
    if copy.0 == TRANSFERS && promise != Promise::None {
        read_committed(&mirror, &mut client, &copy, end).await;
    }

    client.disconnect_all();

    // Both clusters count their producer ids from 0, so a new producer of the target can get an id that the
    // copied batches have too. Write with two such ids: no record may be taken for a duplicate.
    let headers =
        batches(&own).flatten().map(|batch| *batch.header()).filter(|header| header.has_producer_id());
    let ids = headers.map(|header| (header.producer_id.0, header.producer_epoch.0)).collect_map();
    let mut acknowledged = Vec::new();
    for (producer_id, producer_epoch) in ids.into_iter().take(2) {
        let mut writer = Writer::start(&mirror.target, "promoted-writer".to_owned()).await;
        writer.sender.producer_id = producer_id;
        writer.sender.producer_epoch = producer_epoch;
        for _ in 0..3 {
            let sim = client.sim.clone();
            let value = writer.new_value();
            let record = Outgoing::new(1_000 * value.producer + value.number, value, None);
            match writer.send(&copy, wall_ms(&sim), std::slice::from_ref(&record)).await {
                Ok(offset) => acknowledged.push((offset, value)),
                // This node's image is older than the end of the promotion.
                Err(ErrorCode::POLICY_VIOLATION) => {}
                Err(error) => return fail("a promoted topic accepts new producers", error.name().to_owned()),
            }
            sim.sleep(sim.range(MS, if sim.is_working() { 5 * SECOND } else { 2 * MS })).await;
        }
        writer.client.disconnect_all();
    }

    // A former leader may not know yet that it is one, and return an old log. So read until the log reaches
    // the last acknowledged record.
    let last = acknowledged.iter().map(|(offset, _)| *offset).max();
    let found = loop {
        let bytes = read_all(&mut client, &copy).await.1;
        if Some(data_end(&bytes).0) > last {
            break values(bytes);
        }
        client.refresh();
        client.sim.sleep(200 * MS).await;
    };

    for (offset, value) in &acknowledged {
        if *offset < end.0 || found.get(offset) != Some(value) {
            fail(
                "lost write",
                format!("{value} was acknowledged at {offset}, which has {:?}", found.get(offset)),
            );
        }
    }

    mirror.target.history().count("records with colliding producer ids", acknowledged.len() as u64);
    client.disconnect_all();
}

/// Returns the end of the last batch that is neither an abort marker nor a reset batch.
fn data_end(bytes: &[u8]) -> Offset {
    let is_data = |batch: &BatchView<'_>| {
        let first = || records(batch.records_bytes(), batch.header().record_count).next()?.ok();
        let marker =
            || first().and_then(|record| EndTransactionMarker::from_record(record.key, record.value).ok()?);
        !batch.header().attributes.is_control()
            || marker().is_some_and(|marker| marker.result == TransactionResult::Commit)
    };
    let data = batches(bytes).flatten().filter(|batch| batch.header().record_count > 0).filter(is_data);
    data.last().map_or(Offset::ZERO, |batch| batch.header().next_offset())
}

/// Passes the committed records to the source's history, which fails on an aborted one. No transaction may
/// stay open.
async fn read_committed(mirror: &Mirror, client: &mut Client, copy: &TopicPartition, end: Offset) {
    let mut next = 0;
    while next < end.0 {
        match fetch(client, copy, next, Isolation::Committed).await {
            Ok(Some(fetched)) => {
                for read in &fetched.records {
                    mirror.source.history().read(copy, read.offset, read.value);
                }
                next = fetched.next_offset;
            }
            _ => client.sim.sleep(200 * MS).await,
        }
    }
}

/// Returns the offsets from the log start offset to the high watermark.
pub async fn read_range(client: &mut Client, partition: &TopicPartition) -> Range<i64> {
    loop {
        if let Some(start) = list_offset(client, partition, EARLIEST).await
            && let Some(end) = list_offset(client, partition, -1).await
        {
            return start..end;
        }
        client.sim.sleep(200 * MS).await;
    }
}

/// Returns the log start offset and all batches.
async fn read_all(client: &mut Client, partition: &TopicPartition) -> (Offset, Bytes) {
    'attempt: loop {
        let (start, mut data) = fetch_first(client, partition).await;
        // A new leader's high watermark can be low, but it then returns no end offset.
        let Some(end) = list_offset(client, partition, -1).await else {
            client.sim.sleep(200 * MS).await;
            continue;
        };

        let mut next = start.0;
        let mut all = Vec::new();
        loop {
            for batch in batches(&data.records.unwrap_or_default()).map_while(Result::ok) {
                next = batch.header().next_offset().0;
                all.extend_from_slice(batch.bytes());
            }

            if next >= end {
                return (start, all.into());
            }
            let Some(fetched) = fetch_at(client, partition, next).await else { continue 'attempt };
            data = fetched;
        }
    }
}

/// Returns the log start offset and a response from there, retrying until there is one.
pub async fn fetch_first(client: &mut Client, partition: &TopicPartition) -> (Offset, PartitionData) {
    loop {
        if let Some(start) = list_offset(client, partition, EARLIEST).await
            && let Some(data) = fetch_at(client, partition, start).await
        {
            return (Offset(start), data);
        }
        client.sim.sleep(200 * MS).await;
    }
}

async fn fetch_at(
    client: &mut Client,
    (topic, index): &TopicPartition,
    offset: i64,
) -> Option<PartitionData> {
    let (topic_id, node) = client.leader(topic, *index).await;
    let partitions = vec![FetchPartition {
        partition: *index,
        current_leader_epoch: client.leader_epoch(topic_id, *index),
        fetch_offset: offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    }];
    let topics = vec![FetchTopic { topic: topic.clone(), topic_id, partitions }];
    let request =
        FetchRequest { max_wait_ms: 50, min_bytes: 1, session_epoch: -1, topics, ..Default::default() };

    let response = client.call(node, &request).await.ok();
    let data =
        response.and_then(|response| response.responses.into_iter().next()?.partitions.into_iter().next());
    let data = data.filter(|data| data.error_code == 0);
    if data.is_none() {
        client.refresh();
    }
    data
}
