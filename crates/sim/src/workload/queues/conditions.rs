//! Writers that race for the same offsets and keys. Every condition in the log must hold there, so that of
//! two writers with the same condition at most one has won.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ottla_metadata::config::queues::CONDITIONAL_APPEND;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::queue_headers::{EXPECTED_OFFSET, KEY_UNCHANGED_SINCE};

use super::super::create_topic;
use super::super::replay::{LATEST, list_offset};
use super::{Outgoing, Writer, read_rest, wall_ms};
use crate::client::Client;
use crate::history::{ClientContext, TopicPartition, Value};
use crate::kernel::{MS, SECOND};

const TOPIC: &str = "accounts";
const WRITERS: usize = 3;

#[derive(Debug)]
struct Attempt {
    condition: Option<(&'static str, i64)>,
    /// The offset, or the number of requests until the rejection.
    result: Result<i64, u32>,
}

type Attempts = Rc<RefCell<BTreeMap<Value, Attempt>>>;

/// Runs the writers until the workload ends, and checks the log.
pub async fn run(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "accounts-auditor");
    create_topic(&mut client, TOPIC, 1, &[(CONDITIONAL_APPEND, "true")]).await;

    let attempts = Attempts::default();
    let partition = (TOPIC.to_owned(), 0);
    for index in 0..WRITERS {
        sim.spawn(format!("account writer {index}"), write(context.clone(), index, Rc::clone(&attempts)));
    }

    // Each writer holds a reference until it ends.
    while Rc::strong_count(&attempts) > 1 {
        sim.sleep(SECOND).await;
    }

    let mut next = 0;
    let mut records = Vec::new();
    let end =
        attempts.borrow().values().filter_map(|attempt| attempt.result.ok()).max().map_or(0, |last| last + 1);
    while next < end {
        read_rest(&mut client, &partition, &mut next, &mut records).await;
    }
    client.disconnect_all();

    // Every record must satisfy its condition, and be where its writer was told.
    let mut attempts = attempts.take();
    let mut last_writes = BTreeMap::new();
    for record in records {
        let previous = last_writes.insert(record.key, record.offset);
        let attempt = attempts.remove(&record.value);
        let is_valid = attempt.as_ref().is_some_and(|attempt| {
            let meets_condition = match attempt.condition {
                Some((EXPECTED_OFFSET, offset)) => offset == record.offset,
                Some((_, since)) => since <= record.offset && previous < Some(since),
                None => true,
            };

            // A rejected record may be in the log only if it was sent several times: a request that has timed
            // out may be appended after another was rejected.
            meets_condition
                && attempt.result.map_or_else(|requests| requests > 1, |offset| offset == record.offset)
        });

        if !is_valid {
            let detail = format!("{record:?} follows its key at {previous:?}, but was sent as {attempt:?}");
            return context.history().fail("of two writers that race, only one wins", detail);
        }
    }

    if let Some((value, lost)) = attempts.iter().find(|(_, attempt)| attempt.result.is_ok()) {
        context.history().fail("lost write", format!("{value} in {TOPIC}: {lost:?}"));
    }
}

/// Reads the end of the log, and later appends a record with a condition on that offset, until the workload
/// ends.
async fn write(context: ClientContext, index: usize, attempts: Attempts) {
    let sim = context.sim.clone();
    let partition: TopicPartition = (TOPIC.to_owned(), 0);
    let mut writer = Writer::start(&context, format!("accounts-{index}")).await;
    while sim.is_working() {
        let Some(position) = list_offset(&mut writer.client, &partition, LATEST).await else {
            writer.client.backoff().await;
            continue;
        };

        // Some decisions span an election.
        sim.sleep(sim.range(0, [100 * MS, SECOND, 8 * SECOND][sim.index(3)])).await;
        let header =
            [Some(EXPECTED_OFFSET), Some(KEY_UNCHANGED_SINCE), Some(KEY_UNCHANGED_SINCE), None][sim.index(4)];
        let condition = header.map(|name| (name, position));
        let value = writer.new_value();
        let result = writer
            .send(&partition, wall_ms(&sim), &[Outgoing::new(sim.index(3) as u32, value, condition)])
            .await;

        match result {
            Ok(_) => context.history().count("conditional appends", condition.iter().len() as u64),
            Err(ErrorCode::INVALID_RECORD) if condition.is_some() => {
                context.history().count("conditions failed", 1)
            }
            Err(error) => {
                context.history().fail("producers get no fatal error", format!("{value}: {}", error.name()))
            }
        }

        attempts
            .borrow_mut()
            .insert(value, Attempt { condition, result: result.or(Err(writer.attempt_count)) });
    }
    writer.client.disconnect_all();
}
