//! Producers of delayed records. Each committed record must appear in the target exactly once, and not before
//! it is due.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ottla_metadata::config::queues::{
    DELAY_DEFAULT_MS, DELAY_MAX_MS, DELAY_RETENTION_MS, DELAY_SOURCE, DELAY_TARGET,
};
use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::record::queue_headers::{DELAY_MS, DELIVER_AT};

use super::super::create_topic;
use super::super::transactions::Transactional;
use super::scheduler::{self, DEFAULTS_MS, SOURCE, TARGET, TARGET_PARTITIONS};
use super::{Outgoing, Writer, batch, read_rest, wall_ms};
use crate::client::Client;
use crate::history::{ClientContext, TransactionOutcome, Value};
use crate::kernel::{Kernel, MS, SECOND};
use crate::network::ADMIN_USER;

/// The `ottla.delay.default.ms` with which the topic is created.
const FIRST_DEFAULT_MS: i64 = DEFAULTS_MS[2];

/// The append of one delayed record.
#[derive(Clone, Copy, Debug)]
pub struct Scheduled {
    /// The earliest time at which the record may be released, in Unix milliseconds.
    pub due: i64,
    /// The outcome of its append.
    pub outcome: TransactionOutcome,
}

/// The records that the producer has sent.
pub type Sent = Rc<RefCell<BTreeMap<Value, Scheduled>>>;

/// Runs the producers until the workload ends, and the schedulers until all records are released.
pub async fn run(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "reminders-auditor");
    create_topics(&mut client).await;

    let sent = Sent::default();
    let is_drained = Rc::new(Cell::new(false));
    let is_sending = Rc::new(Cell::new(false));
    sim.spawn("reminder producer", produce(context.clone(), Rc::clone(&sent), Rc::clone(&is_sending)));
    for instance in 0..2 {
        sim.spawn(
            format!("scheduler {instance}"),
            scheduler::run(context.clone(), instance, Rc::clone(&is_drained), Rc::clone(&is_sending)),
        );
    }

    // Each task holds a reference until it ends. Wait for the producer, and then for the schedulers.
    while Rc::strong_count(&sent) > 1 {
        sim.sleep(SECOND).await;
    }
    is_drained.set(true);
    while Rc::strong_count(&is_drained) > 1 {
        sim.sleep(SECOND).await;
    }

    let sent = sent.take();
    let mut records = Vec::new();
    let mut released = BTreeSet::new();
    let mut positions = [0; TARGET_PARTITIONS as usize];

    // The markers of the last release may still be in flight.
    for _ in 0..60 {
        for (index, next) in (0..).zip(&mut positions) {
            read_rest(&mut client, &(TARGET.to_owned(), index), next, &mut records).await;
        }

        for record in records.drain(..) {
            let Scheduled { due, outcome } = sent[&record.value];
            let rule = if record.timestamp < due {
                "no delayed record is released early"
            } else if outcome == TransactionOutcome::Aborted {
                "no aborted record is released"
            } else if !released.insert(record.value) {
                "a delayed record is released only once"
            } else {
                continue;
            };
            return context.history().fail(rule, format!("{record:?} is due at {due}"));
        }

        if sent.iter().all(|(value, scheduled)| {
            scheduled.outcome != TransactionOutcome::Committed || released.contains(value)
        }) {
            context.history().count("delayed records released", released.len() as u64);
            return client.disconnect_all();
        }
        sim.sleep(SECOND).await;
    }

    let missing = sent.iter().map(|(value, scheduled)| (value, (scheduled.due, scheduled.outcome))).find(
        |(value, (_, outcome))| *outcome == TransactionOutcome::Committed && !released.contains(*value),
    );
    context.history().fail("every delayed record is released", format!("{missing:?}"));
}

/// Creates the delay topic and its target.
pub async fn create_topics(client: &mut Client) {
    let default_ms = FIRST_DEFAULT_MS.to_string();
    // The brokers' clocks may be wrong.
    let configs = [
        (DELAY_TARGET, TARGET),
        (DELAY_MAX_MS, "1000000000000"),
        (DELAY_DEFAULT_MS, &default_ms),
        (DELAY_RETENTION_MS, "2000"),
        ("segment.ms", "10000"),
    ];
    create_topic(client, SOURCE, 1, &configs).await;
    create_topic(client, TARGET, TARGET_PARTITIONS, &[(DELAY_SOURCE, SOURCE)]).await;
}

/// Sends idempotent batches, and transactions of which some are aborted.
pub async fn produce(context: ClientContext, sent: Sent, is_sending: Rc<Cell<bool>>) {
    let sim = context.sim.clone();
    let partition = (SOURCE.to_owned(), 0);
    let mut writer = Writer::start(&context, "reminders".to_owned()).await;
    let mut transactional = None;
    let mut default_ms_min = FIRST_DEFAULT_MS;
    while sim.is_working() {
        // A leader may apply a change at any later time, so a record is only sure of the lowest default so
        // far.
        if sim.chance(50) {
            let default_ms = DEFAULTS_MS[sim.index(DEFAULTS_MS.len())];
            default_ms_min = default_ms_min.min(default_ms);
            try_to_set_default(&context, default_ms).await;
        }

        let now = wall_ms(&sim);
        let values: Vec<_> = (0..=sim.index(6)).map(|_| writer.new_value()).collect();
        let (dues, records): (Vec<_>, Vec<_>) =
            values.iter().map(|value| delayed(&sim, *value, now, default_ms_min)).unzip();

        let outcome = if sim.chance(700) {
            is_sending.set(true);
            let result = writer.send(&partition, now, &records).await;
            is_sending.set(false);
            if let Err(error) = result {
                return context
                    .history()
                    .fail("producers get no fatal error", format!("{SOURCE}: {}", error.name()));
            }
            TransactionOutcome::Committed
        } else {
            let mut producer = match transactional.take() {
                Some(producer) => producer,
                None => Transactional::init(&context, &mut writer.client, "reminders").await,
            };

            let client = &mut writer.client;
            let commits = sim.chance(600);
            let appended = producer
                .send_batch(client, &partition, records.len(), |sender| batch(&sim, sender, now, &records))
                .await;
            sim.sleep(sim.range(0, 300 * MS)).await;
            let is_ended = appended.is_ok() && producer.end(client, commits).await.is_ok();

            // A new epoch ends a transaction that has failed.
            transactional = Some(if is_ended {
                producer
            } else {
                Transactional::init(&context, client, "reminders").await
            });

            match (commits && appended.is_ok(), is_ended) {
                (true, true) => TransactionOutcome::Committed,
                (true, false) => TransactionOutcome::Unknown,
                (false, _) => TransactionOutcome::Aborted,
            }
        };

        for (value, due) in values.into_iter().zip(dues) {
            sent.borrow_mut().insert(value, Scheduled { due, outcome });
        }
        sim.sleep(sim.range(0, 1500 * MS)).await;
    }
    writer.client.disconnect_all();
}

async fn try_to_set_default(context: &ClientContext, default_ms: i64) {
    let config = AlterableConfig {
        name: DELAY_DEFAULT_MS.to_owned(),
        value: Some(default_ms.to_string()),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: ConfigResourceType::Topic as i8,
        resource_name: SOURCE.to_owned(),
        configs: vec![config],
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };

    let mut client = Client::with_user(context, "reminders-admin", ADMIN_USER);
    let _ = client.call(client.any_node(), &request).await;
    client.disconnect_all();
}

/// Draws the due time of a record. Returns the earliest time at which it may be released, and the record.
fn delayed(sim: &Kernel, value: Value, now: i64, default_ms: i64) -> (i64, Outgoing) {
    let delay_ms = sim.range(0, [1, 1_000, 1_000, 25_000][sim.index(4)]) as i64;
    let (due, header) = match sim.index(8) {
        0 => (now + default_ms, None),
        1 => (now - delay_ms, Some((DELIVER_AT, now - delay_ms))),
        // Several records have the same due time.
        2 | 3 => ((now + delay_ms) / 1000 * 1000, Some((DELIVER_AT, (now + delay_ms) / 1000 * 1000))),
        _ => (now + delay_ms, Some((DELAY_MS, delay_ms))),
    };
    (due, Outgoing::new(sim.index(5) as u32, value, header))
}
