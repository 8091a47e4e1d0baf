//! A compacted topic of the source, whose keys are updated and erased.

use std::collections::BTreeMap;

use ottla_protocol::record::{batches, records};

use super::super::create_topic;
use super::super::queues::{Outgoing, Writer, wall_ms};
use crate::history::{ClientContext, Value};
use crate::kernel::{MS, SECOND};

pub const TOPIC: &str = "ledger";
/// The usual `delete.retention.ms`, which outlasts a run.
pub const DELETE_RETENTION_MS: &str = "86400000";
/// Number of keys that are updated repeatedly.
const UPDATED_KEY_COUNT: u32 = 6;
/// Number of further keys. Each is written once and erased once, so no later record hides a missed tombstone.
const ERASED_KEY_COUNT: u32 = 30;

/// Creates the topic, and writes to it until the workload ends.
pub async fn write(source: ClientContext) {
    let sim = source.sim.clone();
    let partition = (TOPIC.to_owned(), 0);
    let mut writer = Writer::start(&source, "ledger-writer".to_owned()).await;
    create_topic(&mut writer.client, TOPIC, 1, &[("cleanup.policy", "compact"), ("segment.ms", "3000")])
        .await;

    // Write all erasable keys first, so that each later tombstone removes a value.
    let mut erasable = UPDATED_KEY_COUNT..UPDATED_KEY_COUNT + ERASED_KEY_COUNT;
    let first: Vec<_> = erasable.clone().map(|key| Outgoing::new(key, writer.new_value(), None)).collect();
    let _ = writer.send(&partition, wall_ms(&sim), &first).await;

    while sim.is_working() {
        let update =
            |_| Outgoing::new(sim.index(UPDATED_KEY_COUNT as usize) as u32, writer.new_value(), None);
        let mut records: Vec<_> = (0..=sim.index(3)).map(update).collect();
        if sim.chance(300) {
            records.extend(erasable.next().map(Outgoing::tombstone));
        }
        let _ = writer.send(&partition, wall_ms(&sim), &records).await;
        sim.sleep(sim.range(MS, SECOND)).await;
    }
    writer.client.disconnect_all();
}

/// Returns a key that does not have the same value, or lack of one, after the batches of both logs.
pub fn differing_key(one: &[u8], other: &[u8]) -> Option<Value> {
    let one = table(one);
    let other = table(other);
    one.keys().chain(other.keys()).find(|key| one.get(key) != other.get(key)).copied()
}

/// Returns the value of each key for a consumer that has read the batches in `log`.
fn table(log: &[u8]) -> BTreeMap<Value, Value> {
    let mut table = BTreeMap::new();
    for batch in batches(log).flatten().filter(|batch| !batch.header().attributes.is_control()) {
        let plain = batch.uncompressed_records(1 << 20).unwrap_or_else(|error| panic!("{error}"));
        for record in records(&plain, batch.header().record_count).flatten() {
            let key = record.key.and_then(Value::parse).expect("every record has a key");
            match record.value.and_then(Value::parse) {
                Some(value) => table.insert(key, value),
                None => table.remove(&key),
            };
        }
    }
    table
}
