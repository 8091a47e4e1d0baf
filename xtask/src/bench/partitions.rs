//! The suite with many partitions: creation time, memory and restart time.

use std::thread;
use std::time::Duration;

use super::Bench;
use super::broker::{Broker, Kind};
use super::report::{Goal, Report};

/// Maximum number of partitions per topic. One request can create at most 10,000, as in Kafka.
const PARTITIONS_PER_TOPIC_MAX: u64 = 5_000;

/// Measures 5,000 partitions on a fresh broker.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.table(&["partitions", "create, s", "memory, MB", "idle CPU, %", "restart, s", "goal"]);
    let count = bench.scaled(5_000);
    let mut broker = bench.broker(Kind::Ottla, &[])?;
    let (created, rss_mb) = (all(bench, "create", count, &broker)?, broker.rss_mb()?);
    let (before, seconds) = (broker.cpu_seconds()?, bench.scaled_seconds(5.0));
    thread::sleep(Duration::from_secs_f64(seconds));
    let idle_percent = (broker.cpu_seconds()? - before) / seconds * 100.0;
    broker.stop()?;
    broker.start()?;
    let restarted = broker.ready_seconds + all(bench, "writable", count, &broker)?;
    let goal = Goal::AtMost(1.0).check(restarted);
    report.row(
        &count.to_string(),
        &[created.into(), rss_mb.into(), idle_percent.into(), restarted.into(), goal],
    );
    Ok(())
}

/// Runs the load generator's `create` or `writable` for `count` partitions, in as many topics as necessary.
/// Returns the seconds until all partitions accepted a record.
fn all(bench: &Bench<'_>, command: &str, count: u64, broker: &Broker) -> anyhow::Result<f64> {
    let mut seconds = 0.0;
    for first in (0..count).step_by(PARTITIONS_PER_TOPIC_MAX as usize) {
        let (address, partitions) = (&broker.address, PARTITIONS_PER_TOPIC_MAX.min(count - first));
        let arguments =
            format!("{command} --broker {address} --topic many-{first} --partitions {partitions}");
        seconds += bench.load(&arguments)?.get("writable_s");
    }
    Ok(seconds)
}
