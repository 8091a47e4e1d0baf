//! The suite `segments`: the cost of each operation on a node with 50,000 segments, relative to a node whose
//! partition has ten. With the default segment size, that is 50 TB.

use std::cell::RefCell;
use std::time::{Duration, SystemTime};
use std::{slice, thread};

use super::broker::{self, Broker, Kind};
use super::compare::{self, Contestant, Medians};
use super::figures::Figures;
use super::report::Report;
use super::{Bench, machine};

const TOPIC: &str = "segments";
/// Number of partitions on both nodes. All requests go to partition 0.
const PARTITION_COUNT: u64 = 5;
/// Number of segments in partition 0 of the small node, and in each partition of the large one.
const FEW: u64 = 10;
const MANY: u64 = 10_000;

const REQUEST_COUNT: u64 = 10_000;
/// Number of rolls in a round. Each adds a segment, so they are few and come last.
const ROLL_COUNT: u64 = 30;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// A batch starts a new segment if its timestamp is more than `segment.ms`, 7 days, after the previous one.
const ROLL_STEP_MS: u64 = 8 * DAY_MS;
const RETENTION_SECONDS: f64 = 2.0;
const RETENTION_INTERVAL_MS: u32 = 10;

/// A node, and the contents of its partition 0.
struct Node {
    broker: RefCell<Broker>,
    segment_count: u64,
    /// Timestamp of the record at offset 0.
    first_timestamp: u64,
}

/// Measures both nodes in alternating rounds.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    let many = bench.scaled(MANY).max(FEW);
    let total = many * PARTITION_COUNT;
    let nodes = [("small", FEW, 1), ("large", many, PARTITION_COUNT)].map(|(name, count, filled)| {
        anyhow::Ok(Contestant::new(name, Node::start(bench, count, filled)?, Vec::new()))
    });
    let nodes: Vec<_> = nodes.into_iter().collect::<Result<_, _>>()?;

    machine::quiesce(0);
    let restart = compare::measure(bench, report, "restart", &nodes, |node, _| node.subject.restart(bench))?;

    report.text(&format!(
        "The small node has {FEW} segments in the measured partition. The large one has {many} there, and\n\
         {total} in all. Segments are small, and their files are in the page cache. One request is in flight\n\
         at a time. The cost is the node's CPU time per operation, and the ratio is large ÷ small."
    ));
    report.table(&["operation", "small, µs", "large, µs", "ratio"]);
    add_row(report, "seek by offset, first read of a segment after a restart", &restart);

    let mut case = |case: &str, round: &mut dyn FnMut(&Node) -> anyhow::Result<Figures>| {
        bench.case(report, case, |report| {
            let medians = compare::measure(bench, report, case, &nodes, |node, _| round(&node.subject))?;
            add_row(report, case, &medians);
            Ok(())
        });
    };

    let count = bench.scaled(REQUEST_COUNT);
    case("seek by offset, among ten segments", &mut |node| node.seek(bench, "offset", count, FEW));
    case("seek by offset, among all segments *", &mut |node| {
        node.seek(bench, "offset", count, node.segment_count)
    });
    case("seek by time, among all segments", &mut |node| node.seek(bench, "time", count, node.segment_count));
    case("retention pass that deletes nothing", &mut |node| node.retention_pass(bench));
    case("produce", &mut |node| node.probe(bench, count, "produce"));
    case("tail read", &mut |node| node.probe(bench, count, "tail"));

    // Each batch is more than `segment.ms` later than the previous one, also across rounds, so each one
    // rolls.
    let mut timestamp = now_ms();
    case("produce that rolls, with the sync of the closed segment", &mut |node| {
        timestamp += ROLL_COUNT * ROLL_STEP_MS;
        let operation = format!("produce --first-timestamp {timestamp} --timestamp-step {ROLL_STEP_MS}");
        node.probe(bench, ROLL_COUNT, &operation)
    });

    report.text(
        "\\* Not the same work on both nodes: the files of ten segments stay open and in the CPU's caches. A\n\
         node keeps segment files open up to an eighth of its limit of file descriptors.",
    );
    report_restart(report, &restart, total - FEW);
    Ok(())
}

fn add_row(report: &mut Report, case: &str, medians: &Medians) {
    let [small, large] = ["small", "large"].map(|node| medians.get(node, "cpu_us"));
    report.row(case, &[small.into(), large.into(), (large / small).into()]);
}

/// Adds the table of restarts and memory. The large node has `extra_count` more segments.
fn report_restart(report: &mut Report, restart: &Medians, extra_count: u64) {
    report.table(&[
        "node",
        "stop, s",
        "restart until all logs are open, s",
        "anonymous memory, MB",
        "per segment, bytes",
    ]);
    for node in ["small", "large"] {
        let extra_bytes = (restart.get(node, "anonymous_mb") - restart.get("small", "anonymous_mb")) * 1e6;
        let each = if node == "large" { extra_bytes / extra_count as f64 } else { f64::NAN };
        let [stop, open, memory] = ["stop_s", "open_s", "anonymous_mb"].map(|name| restart.get(node, name));
        report.row(node, &[stop, open, memory, each].map(Into::into));
    }
}

impl Node {
    /// Starts a node whose first `filled` partitions have `segment_count` segments each.
    fn start(bench: &Bench<'_>, segment_count: u64, filled: u64) -> anyhow::Result<Self> {
        let configs = [
            &format!("log.retention.check.interval.ms={RETENTION_INTERVAL_MS}"),
            "log.initial.task.delay.ms=0",
            &format!("log.message.timestamp.after.max.ms={}", i64::MAX),
        ];

        let mut broker = bench.broker(Kind::Ottla, &configs)?;
        broker.has_many_files = true;
        on_all_partitions(bench, &broker, "create")?;
        broker.stop()?;

        // The segments are written as files while the node is stopped.
        let first_timestamp = now_ms() - DAY_MS;
        for partition in 0..filled {
            let dir = broker.dir.strip_prefix(&bench.dir)?.join(format!("data/{TOPIC}-{partition}"));
            let contents = format!("--segments {segment_count} --first-timestamp {first_timestamp}");
            bench.load(&format!("fill --dir {} {contents}", dir.display()))?;
        }

        broker.start()?;
        on_all_partitions(bench, &broker, "writable")?;
        Ok(Self { broker: RefCell::new(broker), segment_count, first_timestamp })
    }

    /// Restarts the node, and then reads for the first time from nine closed segments.
    fn restart(&self, bench: &Bench<'_>) -> anyhow::Result<Figures> {
        let mut broker = self.broker.borrow_mut();
        let stop_s = broker.stop()?;
        broker.start()?;
        let open_s = broker.ready_seconds + on_all_partitions(bench, &broker, "writable")?;

        wait_until_idle(&broker)?;
        let anonymous_mb = broker.anonymous_mb()?;
        drop(broker);

        let figures = self.seek(bench, "offset", FEW - 1, FEW - 1)?;
        Ok(figures.with("stop_s", stop_s).with("open_s", open_s).with("anonymous_mb", anonymous_mb))
    }

    /// Measures `count` seeks that are spread over `segments` evenly spaced segments.
    fn seek(&self, bench: &Bench<'_>, by: &str, count: u64, segments: u64) -> anyhow::Result<Figures> {
        let distance = self.segment_count / segments;
        let first = self.first_timestamp;
        self.probe(
            bench,
            count,
            &format!("{by} --segments {segments} --distance {distance} --first-timestamp {first}"),
        )
    }

    fn probe(&self, bench: &Bench<'_>, count: u64, operation: &str) -> anyhow::Result<Figures> {
        let target = broker::target(slice::from_ref(&self.broker.borrow()));
        bench.load(&format!("probe {target} --topic {TOPIC} --requests {count} --operation {operation}"))
    }

    /// Measures the CPU time of the idle node, which is that of its retention passes, per interval.
    fn retention_pass(&self, bench: &Bench<'_>) -> anyhow::Result<Figures> {
        let pid = self.broker.borrow().pid();
        let seconds = bench.scaled_seconds(RETENTION_SECONDS);
        let cpu_us = bench.load(&format!("cpu --pid {pid} --seconds {seconds}"))?.get("cpu_us");
        let pass_count = seconds * 1000.0 / f64::from(RETENTION_INTERVAL_MS);
        Ok(Figures::default().with("cpu_us", cpu_us / pass_count))
    }
}

/// Runs the load generator's `create` or `writable`, and returns the seconds until all logs are open.
fn on_all_partitions(bench: &Bench<'_>, broker: &Broker, command: &str) -> anyhow::Result<f64> {
    let arguments =
        format!("{command} --broker {} --topic {TOPIC} --partitions {PARTITION_COUNT}", broker.address);
    Ok(bench.load(&arguments)?.get("writable_s"))
}

/// Waits until the node has read the largest timestamps of its segments, which it does in the background.
fn wait_until_idle(broker: &Broker) -> anyhow::Result<()> {
    for _ in 0..200 {
        let before = broker.cpu_seconds()?;
        thread::sleep(Duration::from_millis(300));
        if broker.cpu_seconds()? - before < 0.025 {
            return Ok(());
        }
    }
    anyhow::bail!("the node is still busy a minute after its start")
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}
