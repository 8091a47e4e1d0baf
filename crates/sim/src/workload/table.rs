//! The Iceberg table of an audited topic, for which real writers compete (docs/design/copies.md#tables).
//!
//! ```text
//! producers ─► topic ─► writers ─► host ─► warehouse, catalog ◄─ engine
//!                          ▲      faults           │
//!                       operator                 check ◄─ the auditor's logs
//! ```
//!
//! The writers end with the workload. One of them continues after the audit of the logs, until the table has
//! reached their ends.

mod catalog;
mod check;
mod engine;
mod files;
mod host;
mod operator;
mod warehouse;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ottla_metadata::config::tables::{Resume, TableMemo, TableMode};
use ottla_protocol::record::reader::RecordReader;
use ottla_protocol::types::TopicId;
use ottla_table::{BATCH_SIZE_MAX, RestCatalog, Settings, Topic, Writer};

use self::host::Host;
use self::warehouse::{LOCATION, NAMESPACE, Warehouse};
use super::queues::{self, Outgoing, wall_ms};
use super::replay::{LATEST, list_offset};
use super::{ARCHIVE, TRANSFERS, transactions};
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::{Kernel, MS, Phase, SECOND};

/// Number of partitions of both [`TRANSFERS`] and [`ARCHIVE`].
const PARTITION_COUNT: i32 = 3;
/// Time without faults in which a writer must reach the ends of the logs, in nanoseconds.
const CATCH_UP_TIMEOUT: u64 = 60 * SECOND;

/// The state that the tasks of the table share.
pub struct Table {
    topic: &'static str,
    warehouse: RefCell<Warehouse>,
    /// `ottla.iceberg.resume`.
    resume: RefCell<Resume>,
    /// `ottla.iceberg.memo`, as the last writer to end a step has stored it.
    memo: Cell<Option<TableMemo>>,
    /// Whether a former leader has reported to a writer that its log diverges from the writer's position.
    has_stale_divergence: Cell<bool>,
    /// Share of the effects that fail, in thousandths.
    fault_permille: u64,
    /// The writer that has ended last, for the audit.
    last_writer: RefCell<Option<Writer>>,
}

/// Starts the producers, the writers and another engine.
pub fn start(context: &ClientContext) {
    let sim = &context.sim;
    let topic = if sim.tiering.is_some() && sim.chance(600) { ARCHIVE } else { TRANSFERS };
    let table = Rc::new(Table {
        topic,
        warehouse: RefCell::new(Warehouse::new(topic, sim.chance(400))),
        resume: RefCell::default(),
        memo: Cell::new(None),
        has_stale_divergence: Cell::new(false),
        fault_permille: [2, 10, 30][sim.index(3)],
        last_writer: RefCell::default(),
    });
    context.history().table = Some(Rc::clone(&table));

    for partition in 0..PARTITION_COUNT {
        sim.spawn(format!("table producer {partition}"), produce(context.clone(), topic, partition));
    }
    let id = "table-transfers".to_owned();
    sim.spawn("table transactions", transactions::run(context.clone(), id, topic));

    for instance in 0..2 + sim.index(2) {
        sim.spawn(format!("table writer {instance}"), write(context.clone(), Rc::clone(&table), instance));
    }
    if sim.chance(700) {
        sim.spawn("table engine", engine::run(context.clone(), table));
    }
}

/// Completes the table, if the run has one, and compares it with the logs that the auditor has read.
pub async fn audit(context: &ClientContext) {
    let sim = &context.sim;
    let Some(table) = context.history().table.take() else { return };

    let mut client = Client::new(context, "table-auditor");
    let mut ends = Vec::new();
    while ends.len() < PARTITION_COUNT as usize {
        match list_offset(&mut client, &(table.topic.to_owned(), ends.len() as i32), LATEST).await {
            Some(end) => ends.push(end),
            None => client.backoff().await,
        }
    }

    let host = Host::new(context, &table, "table-writer".to_owned());
    let settings = choose_settings(sim);
    let mut writer = match table.last_writer.take() {
        Some(writer) => writer,
        None => new_writer(&mut client, &table).await,
    };
    client.disconnect_all();

    let deadline = sim.now() + CATCH_UP_TIMEOUT;
    while !table.warehouse.borrow().has_reached(&ends) {
        if sim.now() > deadline {
            let detail = format!("the logs end at {ends:?}: {:?}", writer.status());
            return context.history().fail("a table catches up", detail);
        }
        step(&mut writer, &settings, &host).await;
    }
    host.disconnect();
    table.warehouse.borrow_mut().compare_with_logs(context);
}

/// Sends idempotent batches. The think time factor does not apply, because manifests are merged and old
/// versions are deleted only after dozens of commits.
async fn produce(context: ClientContext, topic: &'static str, index: i32) {
    let sim = context.sim.clone();
    let partition = (topic.to_owned(), index);
    let mut producer = queues::Writer::start(&context, format!("table-producer-{index}")).await;

    while sim.is_working() {
        let values: Vec<_> = (0..=sim.index(3)).map(|_| producer.new_value()).collect();
        let records: Vec<_> = values.iter().map(|value| Outgoing::new(value.number, *value, None)).collect();
        for value in &values {
            context.history().send(*value, &partition, None);
        }

        match producer.send(&partition, wall_ms(&sim), &records).await {
            Ok(offset) => context.history().acknowledge(&partition, Some(offset), &values),
            Err(error) => {
                let detail = format!("{partition:?}: {}", error.name());
                return context.history().fail("producers get no fatal error", detail);
            }
        }
        sim.sleep(sim.range(0, 4 * SECOND)).await;
    }
    producer.client.disconnect_all();
}

/// Runs one writer after another. Instance 0 is replaced at once, and the others are former leaders, which
/// run only at times.
async fn write(context: ClientContext, table: Rc<Table>, instance: usize) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, format!("table-starter-{instance}"));

    while sim.is_working() {
        let mut writer = new_writer(&mut client, &table).await;
        let host = Host::new(&context, &table, format!("table-writer-{instance}"));
        let settings = choose_settings(&sim);
        let ends_at = sim.now() + sim.range(SECOND, if instance == 0 { 60 * SECOND } else { 10 * SECOND });

        let serve = async {
            while sim.is_working() && (sim.now() < ends_at || sim.phase() > Phase::Faults) {
                step(&mut writer, &settings, &host).await;
            }

            // The audit continues with the writer that ends last. One that is replaced discards or finishes
            // its work.
            if !sim.is_working() {
                table.last_writer.replace(Some(writer));
            } else if sim.chance(500) {
                writer.discard(&host).await;
            } else {
                writer.finish(&settings, &host).await;
            }
        };
        host.run_until_killed(serve).await;
        host.disconnect();

        if instance > 0 && sim.is_working() {
            sim.sleep(sim.range(0, 20 * SECOND)).await;
        }
    }
    client.disconnect_all();
}

async fn new_writer(client: &mut Client, table: &Table) -> Writer {
    let id = TopicId(client.topic(table.topic).await.id);
    let topic = Topic { cluster_id: client.sim.cluster_id().to_owned(), name: table.topic.to_owned(), id };
    let warehouse = ottla_table::Warehouse {
        location: LOCATION.to_owned(),
        namespace: NAMESPACE.to_owned(),
        catalog: table.warehouse.borrow().has_catalog.then(RestCatalog::default),
    };
    Writer::new(topic, warehouse, RecordReader::standalone(BATCH_SIZE_MAX))
}

/// Draws the settings of one writer. The first one in the mode `json` adds columns to a table of bytes.
fn choose_settings(sim: &Kernel) -> Settings {
    Settings {
        mode: if sim.chance(200) { TableMode::Json } else { TableMode::Bytes },
        commit_interval: Duration::from_millis([500, 1_000, 3_000][sim.index(3)]),
        snapshot_count: [2, 3, 6][sim.index(3)],
        resume: Resume::default(),
        memo: None,
        partition_count: PARTITION_COUNT as usize,
        is_compacted: false,
        user: None,
        is_operator: true,
        // With little memory, files are written before their commit begins.
        memory: if sim.chance(200) { 16 << 10 } else { 64 << 20 },
        is_throttled: false,
    }
}

/// Runs one step of a writer, lets the operator handle a stop of the table, and waits until the next step is
/// due.
async fn step(writer: &mut Writer, settings: &Settings, host: &Host) {
    let sim = &host.context.sim;
    let resume = host.table.resume.borrow().clone();
    let memo = host.table.memo.get();
    let wait = writer.step(&Settings { resume, memo, ..settings.clone() }, host).await;

    if let Some(memo) = writer.status().memo {
        host.table.memo.set(Some(memo));
    }
    if let Some((_, error)) = &writer.status().failure {
        sim.log(|| format!("{} has failed: {error}", host.name));
    }
    if let Some(stop) = &writer.status().stop {
        operator::resume(&host.context, &host.table, stop).await;
    }
    sim.sleep(MS.max(wait.as_nanos() as u64)).await;
}
