//! The suite `tables`: Ottla's Iceberg tables beside Apache Iceberg's sink for Kafka Connect. Both read the
//! same topic of one Ottla node. `commits.rs` has the suite `table-commits`.

pub mod commits;
mod processes;
mod sink;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, ensure};
use serde_json::Value;

use self::sink::ConnectWorker;
use super::broker::{BASELINE, Broker, Kind, ONE_REPLICA};
use super::compare::{self, Contestant, Medians, Round};
use super::figures::Figures;
use super::report::{Cell, Report, short};
use super::{Bench, machine};

/// The names of the contestants, which are also the namespaces of their tables.
const OTTLA: &str = "Ottla";
const SINK: &str = "sink";
const BACKLOG_CASE: &str = "a backlog of Avro records";
const IDLE_CASE: &str = "an idle node without a table";

const TOPIC: &str = "orders";
const RECORD_COUNT: u64 = 2_000_000;
const PARTITION_COUNT: u32 = 6;
/// The time between two commits of either writer. The sink's last rows wait for its next commit, so a longer
/// interval would lower its rate.
const COMMIT_INTERVAL_MS: u64 = 5_000;
/// Number of bytes that a row has in a table, roughly.
const ROW_SIZE: u64 = 50;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Number of polls of a table between two requests for the state of its writer, which cost CPU time.
const POLLS_PER_STATE_CHECK: u32 = 200;
const ROUND_TIMEOUT: Duration = Duration::from_secs(600);
/// Time between the start of a node and the measurement of its idle memory.
const IDLE_TIME: Duration = Duration::from_secs(2);

/// Measures both writers on a backlog, and the memory of a node that has no table.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    bench.case(report, BACKLOG_CASE, |report| {
        let medians = measure_backlog(bench, report)?;
        report_backlog(report, &medians);
        Ok(())
    });
    bench.case(report, IDLE_CASE, |report| measure_idle_memory(bench, report));
    Ok(())
}

/// Lets Ottla and the sink in turn write the same backlog to a new table, which is deleted after each round.
fn measure_backlog(bench: &Bench<'_>, report: &Report) -> anyhow::Result<Medians> {
    let mut testbed = Testbed::start(bench)?;
    let worker = ConnectWorker::start(bench, &testbed.node)?;
    let contestants =
        [Contestant::new(OTTLA, None, Vec::new()), Contestant::new(SINK, Some(&worker), vec![worker.pid()])];

    compare::measure(bench, report, BACKLOG_CASE, &contestants, |contestant, round| {
        let table = testbed.node.warehouse.join(&contestant.name).join(TOPIC);
        machine::quiesce(testbed.record_count * ROW_SIZE);

        let figures = contestant.watch_jit(|| match contestant.subject {
            None => testbed.write_with_ottla(&table),
            Some(worker) => testbed.write_with_sink(worker, &table),
        })?;

        if round == Round::Measured {
            testbed.check(&table)?;
        }
        fs::remove_dir_all(&table)?;
        Ok(figures)
    })
}

/// Adds the description of the backlog case, and its table of Ottla's figures beside the sink's.
fn report_backlog(report: &mut Report, medians: &Medians) {
    report.text(&format!(
        "Here a cell is Ottla / Apache Iceberg's sink 1.12.0, with {task_count} tasks in one Connect worker, and Apicurio's Avro\n\
         converter. Both read {RECORD_COUNT} orders of three days from {PARTITION_COUNT} partitions of one Ottla node. An order has\n\
         [10 fields](iceberg-sink/order.avsc), of which one is a record. Both write Parquet with zstd to a local directory,\n\
         partition it by day, and commit every {COMMIT_INTERVAL_MS} ms. Only Ottla also writes each record's key, partition, offset and\n\
         timestamp. Iceberg's library then reads each table, which must have every order once, with the same values.",
        task_count = sink::TASK_COUNT,
    ));
    report.text(
        "A round lasts from the start of the table or the connector until the commit of the last row. Ottla commits once it\n\
         has caught up, but the sink waits for the end of its interval. The CPU time is that of the node, which serves the\n\
         fetches of both, of its schema workers, and in the sink's rounds of Connect. Ottla's memory is that of the whole\n\
         node and its workers. The sink's is that of Connect alone, whose heap may grow to its default of 2 GB.",
    );

    let pair = |figure| [OTTLA, SINK].map(|contestant| medians.median(contestant, figure));
    report.table(&["figure", "Ottla / sink", "Ottla ÷ sink"]);

    let [ottla, sink] = pair("rows_per_cpu_s");
    let ratio = ottla.value / sink.value;
    report.row("rows per CPU-second", &[Cell::rates(ottla, sink), ratio.into()]);

    let [ottla, sink] = pair("records_per_s");
    report.row("rows per second", &[Cell::rates(ottla, sink), (ottla.value / sink.value).into()]);

    let [ottla, sink] = pair("peak_mb");
    let ratio = ottla.value / sink.value;
    report.row("peak resident memory, MB", &[Cell::costs(ottla, sink), ratio.into()]);

    let [ottla, sink] = pair("table_mb");
    report.row("data files, MB", &[Cell::costs(ottla, sink), (ottla.value / sink.value).into()]);

    report.text(&format!(
        "Of Ottla's memory, the node had {} MB before its table started. The sink's rate was {} after its\n\
         warm-up, and its JIT compiler used {} % of a core.",
        short(medians.get(OTTLA, "idle_mb")),
        if medians.is_steady { "steady" } else { "still rising" },
        short(medians.get(SINK, "jit_share") * 100.0),
    ));
}

/// Measures a new node of this checkout, and one of `--baseline`, in each round.
fn measure_idle_memory(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    let programs = bench.programs()?;
    let contestants: Vec<_> = programs
        .iter()
        .filter(|program| program.kind == Kind::Ottla)
        .map(|program| Contestant::new(&program.name, program, Vec::new()))
        .collect();

    let medians = compare::measure(bench, report, IDLE_CASE, &contestants, |contestant, _| {
        let node = bench.start(contestant.subject, 1, &[])?.remove(0);
        thread::sleep(IDLE_TIME);
        Ok(Figures::default().with("rss_mb", node.rss_mb()?).with("anonymous_mb", node.anonymous_mb()?))
    })?;

    let mut columns = vec![IDLE_CASE, "Ottla"];
    if bench.options.baseline.is_some() {
        columns.extend(["before", "growth"]);
    }
    report.table(&columns);

    for (label, figure) in [("resident memory, MB", "rss_mb"), ("without mapped files, MB", "anonymous_mb")] {
        let [now, before] = [OTTLA, BASELINE].map(|contestant| medians.median(contestant, figure));
        let cells: [Cell; 3] = [now.into(), before.into(), (now.value - before.value).into()];
        report.row(label, &cells[..columns.len() - 1]);
    }
    Ok(())
}

/// A single Ottla node with a schema registry and a warehouse, and its command line.
struct Node<'a> {
    bench: &'a Bench<'a>,
    broker: Broker,
    registry_url: String,
    /// The directory of all tables. It is deleted with the node.
    warehouse: PathBuf,
}

impl<'a> Node<'a> {
    /// Starts a node with additional `key=value` configs.
    fn start(bench: &'a Bench<'a>, configs: &[&str]) -> anyhow::Result<Self> {
        let mut broker = bench.nodes(Kind::Ottla, 1, &[&ONE_REPLICA, configs].concat())?.remove(0);
        let warehouse = broker.dir.join("warehouse");
        fs::create_dir_all(&warehouse)?;

        let registry = format!("127.0.0.1:{}", bench.free_ports()?);
        broker.configs.push(format!("ottla.registry.listener={registry}"));
        broker.configs.push(format!("ottla.iceberg.warehouse.url=file://{}", warehouse.display()));
        broker.configs.push(format!("ottla.iceberg.namespace={OTTLA}"));
        broker.start()?;
        Ok(Self { bench, broker, registry_url: format!("http://{registry}"), warehouse })
    }

    /// Returns a command of `ottla` for this node. `arguments` are separated by spaces.
    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.bench.ottla);
        command.args(arguments.split(' ')).args(["--bootstrap-server", &self.broker.address]);
        command.env("OTTLA_PROFILE", "none");
        command
    }

    /// Runs [`Self::command`], and returns its output. Errors: it failed.
    fn run(&self, arguments: &str) -> anyhow::Result<String> {
        output_of(&mut self.command(arguments))
    }

    /// Creates a topic whose values are orders, and returns the id of their schema.
    fn create_topic(&self, topic: &str, partition_count: u32) -> anyhow::Result<u64> {
        self.run(&format!("topic create {topic} --partitions {partition_count} --config retention.ms=-1"))?;

        let mut register = self.command(&format!("schema register --json {topic}-value"));
        register.arg(crate::root().join("bench/iceberg-sink/order.avsc"));
        let registered: Value = serde_json::from_str(&output_of(&mut register)?)?;
        registered["id"].as_u64().context("the registered schema has no id")
    }

    /// Returns the entry of a topic in `ottla table status`. Errors: its table is failing or has stopped.
    fn table_status(&self, topic: &str) -> anyhow::Result<Value> {
        let mut status: Value = serde_json::from_str(&self.run(&format!("table status {topic} --json"))?)?;
        let table = status.pointer_mut("/tables/0").with_context(|| format!("{topic} has no table"))?.take();

        ensure!(table["failure"].is_null() && table["stop"].is_null(), "the table has a problem: {table}");
        Ok(table)
    }
}

/// A node with a topic of orders.
struct Testbed<'a> {
    node: Node<'a>,
    record_count: u64,
    /// Number of connectors so far. Each needs a new name, or it would continue at the last one's offsets.
    connector_count: u32,
    /// The checksum of the first table that was checked.
    checksum: Option<f64>,
}

impl<'a> Testbed<'a> {
    fn start(bench: &'a Bench<'a>) -> anyhow::Result<Self> {
        // By default, the sink's consumers would wait three seconds for more members of their groups.
        let node = Node::start(bench, &["group.initial.rebalance.delay.ms=0"])?;

        let schema_id = node.create_topic(TOPIC, PARTITION_COUNT)?;
        let record_count = bench.scaled(RECORD_COUNT);
        let mut fill = sink::program("fill")?;
        fill.args([&node.broker.address, TOPIC, &schema_id.to_string(), &record_count.to_string()]);
        output_of(&mut fill)?;

        Ok(Self { node, record_count, connector_count: 0, checksum: None })
    }

    fn write_with_ottla(&mut self, table: &Path) -> anyhow::Result<Figures> {
        // A new process has its own peak of memory, and keeps nothing of the last round's table.
        self.node.broker.stop()?;
        self.node.broker.start()?;
        thread::sleep(IDLE_TIME);
        let idle_mb = self.node.broker.rss_mb()?;

        let start = format!("table start {TOPIC} --no-wait --commit-interval {COMMIT_INTERVAL_MS}ms");
        let figures = self.measure(
            table,
            self.node.broker.pid(),
            || self.node.run(&start).map(drop),
            || self.node.table_status(TOPIC).map(drop),
        )?;

        // The topic's memo records the table that this round has written. The next round's table would stop
        // if it found the memo, because that table is deleted by then.
        self.node.run(&format!("table stop {TOPIC}"))?;
        self.node.run(&format!("topic alter {TOPIC} --set ottla.iceberg.memo="))?;
        Ok(figures.with("idle_mb", idle_mb))
    }

    fn write_with_sink(&mut self, worker: &ConnectWorker, table: &Path) -> anyhow::Result<Figures> {
        output_of(sink::program("create")?.arg(table))?;
        self.connector_count += 1;
        let name = format!("sink-{}", self.connector_count);

        let figures =
            self.measure(table, worker.pid(), || worker.start_sink(&name), || worker.ensure_running(&name))?;

        worker.delete(&name)?;
        Ok(figures)
    }

    /// Starts a writer, which runs in the process `writer_pid`, and measures it until `table` has all rows.
    ///
    /// Errors: `start` or `ensure_running` failed, or [`ROUND_TIMEOUT`] passed.
    fn measure(
        &self,
        table: &Path,
        writer_pid: u32,
        start: impl FnOnce() -> anyhow::Result<()>,
        ensure_running: impl Fn() -> anyhow::Result<()>,
    ) -> anyhow::Result<Figures> {
        // In Ottla's rounds the node is also the writer, and must not be counted twice.
        let mut pids = vec![self.node.broker.pid(), writer_pid];
        pids.dedup();
        let cpu_seconds = || pids.iter().map(|&pid| processes::cpu_seconds(pid)).sum::<anyhow::Result<f64>>();

        let cpu_seconds_before = cpu_seconds()?;
        let started = Instant::now();
        start()?;

        let mut peak_mb = 0.0_f64;
        let mut poll_count = 0;
        let totals = loop {
            let totals = Totals::read(table)?;
            peak_mb = peak_mb.max(processes::peak_mb(writer_pid)?);
            if totals.row_count >= self.record_count {
                break totals;
            }

            ensure!(started.elapsed() < ROUND_TIMEOUT, "timed out with {} rows", totals.row_count);
            poll_count += 1;
            if poll_count % POLLS_PER_STATE_CHECK == 0 {
                ensure_running()?;
            }
            thread::sleep(POLL_INTERVAL);
        };

        let seconds = started.elapsed().as_secs_f64();
        let cpu_seconds = cpu_seconds()? - cpu_seconds_before;
        ensure!(totals.row_count == self.record_count, "the table has {} rows", totals.row_count);

        Ok(Figures::default()
            .with("records_per_s", self.record_count as f64 / seconds)
            .with("rows_per_cpu_s", self.record_count as f64 / cpu_seconds)
            .with("peak_mb", peak_mb)
            .with("table_mb", totals.size as f64 / 1e6))
    }

    /// Reads a table with Iceberg's library.
    ///
    /// Errors: it does not have each order once, or its values differ from those of the first table.
    fn check(&mut self, table: &Path) -> anyhow::Result<()> {
        let output = output_of(sink::program("check")?.arg(table).arg(self.record_count.to_string()))?;
        let checksum = Figures::parse(&output)?.get("checksum");

        let first = *self.checksum.get_or_insert(checksum);
        ensure!(checksum == first, "the values of {} differ from those of the first table", table.display());
        Ok(())
    }
}

/// The totals that the last snapshot of a table states.
#[derive(Default)]
struct Totals {
    row_count: u64,
    /// Size of the data files.
    size: u64,
}

impl Totals {
    /// Reads them from a table in the layout of Iceberg's `HadoopCatalog`. They are 0 without a snapshot.
    fn read(table: &Path) -> anyhow::Result<Self> {
        // The hint is missing before the table exists, and while the sink replaces it.
        let Ok(version) = fs::read_to_string(table.join("metadata/version-hint.text")) else {
            return Ok(Self::default());
        };

        let path = table.join(format!("metadata/v{}.metadata.json", version.trim()));
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let metadata: Value = serde_json::from_slice(&text)?;
        let mut snapshots = metadata["snapshots"].as_array().into_iter().flatten();
        let current = snapshots.find(|snapshot| snapshot["snapshot-id"] == metadata["current-snapshot-id"]);
        let Some(current) = current else { return Ok(Self::default()) };

        let total = |name: &str| -> anyhow::Result<u64> {
            let text = current["summary"][name].as_str();
            Ok(text.with_context(|| format!("the snapshot has no {name}"))?.parse()?)
        };
        Ok(Self { row_count: total("total-records")?, size: total("total-files-size")? })
    }
}

/// Runs a program, and returns its stdout. Errors: it failed.
fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    let stdout = String::from_utf8(output.stdout)?;

    ensure!(output.status.success(), "{command:?}: {stdout}{}", String::from_utf8_lossy(&output.stderr));
    Ok(stdout)
}
