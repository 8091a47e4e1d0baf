//! A producer of a compacted topic. The latest record of every key must survive.
//!
//! The segments are short, so a crash often finds a log that was compacted after its last checkpoint.
//! Recovery must then tell the gaps in its offsets from corruption, without the help of another replica.

use std::collections::BTreeMap;

use super::create_topic;
use super::queues::{Outgoing, Writer, read_rest, wall_ms};
use crate::client::Client;
use crate::history::{ClientContext, TopicPartition, Value};
use crate::kernel::{MS, SECOND};

pub const TOPIC: &str = "profiles";
/// The key of most records. Compaction removes all of them but the last.
const REPEATED_KEY: u32 = 0;

/// The offset and the value of the last acknowledged record of each key.
type Latest = BTreeMap<u32, (i64, Value)>;

/// Creates the topic, and starts one producer for each partition.
pub async fn run(context: ClientContext) {
    let mut client = Client::new(&context, "profiles-admin");
    let partition_count = if context.sim.nodes() == 1 { 3 } else { 1 };
    let configs =
        [("cleanup.policy", "compact"), ("segment.ms", "2000"), ("min.cleanable.dirty.ratio", "0.01")];
    create_topic(&mut client, TOPIC, partition_count, &configs).await;
    client.disconnect_all();

    for index in 0..partition_count {
        context.sim.spawn(format!("profile writer {index}"), write(context.clone(), index));
    }
}

/// Writes to one partition until the workload ends, and checks its log.
async fn write(context: ClientContext, index: i32) {
    let sim = context.sim.clone();
    let partition = (TOPIC.to_owned(), index);
    let mut writer = Writer::start(&context, format!("profiles-{index}")).await;

    let mut latest = Latest::new();
    while sim.is_working() {
        let value = writer.new_value();
        let key = if sim.chance(200) { value.number } else { REPEATED_KEY };
        let result = writer.send(&partition, wall_ms(&sim), &[Outgoing::new(key, value, None)]).await;
        match result {
            Ok(offset) => {
                latest.insert(key, (offset, value));
                // The history gets the records that compaction must keep, so that no fetch may skip them.
                if key != REPEATED_KEY {
                    context.history().acknowledge(&partition, Some(offset), &[value]);
                }
            }
            Err(error) => {
                let detail = format!("{value}: {}", error.name());
                context.history().fail("producers get no fatal error", detail);
            }
        }
        sim.sleep(sim.range(MS, 5 * SECOND)).await;
    }

    check(&context, &mut writer.client, &partition, &latest).await;
    writer.client.disconnect_all();
}

/// Checks that the log has the `latest` record of every key.
async fn check(context: &ClientContext, client: &mut Client, partition: &TopicPartition, latest: &Latest) {
    let end = latest.values().map(|(offset, _)| offset + 1).max().unwrap_or(0);
    let mut next = 0;
    let mut records = Vec::new();
    while next < end {
        read_rest(client, partition, &mut next, &mut records).await;
    }

    for (offset, value) in latest.values() {
        if !records.iter().any(|record| record.offset == *offset && record.value == *value) {
            context.history().fail("lost write", format!("{value} at {offset} of {partition:?}"));
        }
    }
    context.history().count("records compacted", next as u64 - records.len() as u64);
}
