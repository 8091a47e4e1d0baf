//! The suite `partitions`: creation, memory, idle CPU time and restart of a node with 100,000 partitions.

use std::thread;
use std::time::Duration;

use super::broker::{Broker, Kind};
use super::report::Report;
use super::{Bench, machine};

/// Maximum number of partitions per topic. One request can create at most 10,000, as in Kafka.
const PARTITIONS_PER_TOPIC_MAX: u64 = 5_000;
/// Duration of the idle measurement: three intervals of the checkpoints and of the monitor, and one of the
/// cleaner.
const IDLE_SECONDS: f64 = 15.0;
/// Time before the idle measurement, in which the last writes reach the checkpoint of the high watermarks.
const SETTLE_SECONDS: f64 = 10.0;

/// Measures 5,000 and 100,000 partitions, once each, on fresh brokers.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "One round each. Creation and restarts last until every partition has accepted a record; a node\n\
         responds to clients much earlier, and opens a log when it is first used. Memory is resident memory\n\
         with every log open; that of an empty node is not counted per partition.",
    );
    report.table(&[
        "case",
        "creation, s",
        "memory, MB",
        "per partition, KB",
        "idle, % of a core",
        "stop, s",
        "first response, s",
        "restart, s",
        "restart after kill -9, s",
    ]);

    for count in [5_000, 100_000].map(|count| bench.scaled(count)) {
        let case = format!("{count} partitions");
        bench.case(report, &case, |report| {
            report.row(&case, &measure(bench, count)?.map(Into::into));
            Ok(())
        });
    }
    Ok(())
}

/// Returns the figures of one row for `count` partitions, in the order of the table's columns.
fn measure(bench: &Bench<'_>, count: u64) -> anyhow::Result<[f64; 8]> {
    machine::quiesce(0);
    let mut broker = bench.broker(Kind::Ottla, &[])?;
    broker.has_many_files = true;
    let empty_mb = broker.rss_mb()?;
    let created = all(bench, "create", count, &broker)?;

    thread::sleep(Duration::from_secs_f64(bench.scaled_seconds(SETTLE_SECONDS)));
    let before = broker.cpu_seconds()?;
    let seconds = bench.scaled_seconds(IDLE_SECONDS);
    thread::sleep(Duration::from_secs_f64(seconds));
    let idle_percent = (broker.cpu_seconds()? - before) / seconds * 100.0;
    let rss_mb = broker.rss_mb()?;

    let stopped = broker.stop()?;
    broker.start()?;
    let ready = broker.ready_seconds;
    let restarted = ready + all(bench, "writable", count, &broker)?;

    broker.kill()?;
    broker.start()?;
    let recovered = broker.ready_seconds + all(bench, "writable", count, &broker)?;

    let kb_each = (rss_mb - empty_mb) * 1000.0 / count as f64;
    Ok([created, rss_mb, kb_each, idle_percent, stopped, ready, restarted, recovered])
}

/// Runs the load generator's `create` or `writable` for `count` partitions, in as many topics as necessary.
/// Returns the seconds until all partitions accepted a record.
fn all(bench: &Bench<'_>, command: &str, count: u64, broker: &Broker) -> anyhow::Result<f64> {
    let mut seconds = 0.0;
    for first in (0..count).step_by(PARTITIONS_PER_TOPIC_MAX as usize) {
        let address = &broker.address;
        let partitions = PARTITIONS_PER_TOPIC_MAX.min(count - first);
        let arguments =
            format!("{command} --broker {address} --topic many-{first} --partitions {partitions}");
        seconds += bench.load(&arguments)?.get("writable_s");
    }
    Ok(seconds)
}
