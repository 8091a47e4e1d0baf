//! The suite with many partitions: creation time, memory and restart time.

use anyhow::Context;
use serde_json::Value;

use super::Bench;
use super::broker::{Broker, Kind};
use super::results::Results;

/// Maximum number of partitions per topic. One request can create at most 10,000, as in Kafka.
const PARTITIONS_PER_TOPIC_MAX: u64 = 5_000;

/// Measures 1,000, 5,000 and 20,000 partitions, each on a fresh broker.
pub fn run(bench: &Bench<'_>, kind: Kind, results: &mut Results) -> anyhow::Result<()> {
    for count in [1_000, 5_000, 20_000] {
        let many = Partitions { bench, count: bench.scaled(count) };
        let name = format!("{} partitions", many.count);
        for _ in 0..repetitions(bench, kind, count) {
            let mut broker = bench.broker(kind)?;
            let figures = [
                ("seconds", many.all("create", &broker)?),
                ("rss_mb", broker.rss_mb()?),
                ("open_files", broker.open_files()?),
            ];
            results.add("partitions", &format!("{name}, created and all writable"), kind, &figures);
            let before = broker.cpu_seconds()?;
            std::thread::sleep(std::time::Duration::from_secs(5));
            let idle = (broker.cpu_seconds()? - before) / 5.0;
            results.add("partitions", &format!("{name}, idle"), kind, &[("cpu_percent", idle * 100.0)]);
            let stop = broker.restart()?;
            let writable = many.all("writable", &broker)?;
            let figures = [
                ("seconds", broker.ready_seconds + writable),
                ("ready_s", broker.ready_seconds),
                ("stop_s", stop),
                ("rss_mb", broker.rss_mb()?),
                ("open_files", broker.open_files()?),
            ];
            results.add("partitions", &format!("{name}, restarted and all writable"), kind, &figures);
            broker.restart_after_kill()?;
            let writable = many.all("writable", &broker)?;
            let figures = [("seconds", broker.ready_seconds + writable), ("ready_s", broker.ready_seconds)];
            results.add("partitions", &format!("{name}, killed, restarted and all writable"), kind, &figures);
        }
    }
    Ok(())
}

/// Returns the number of rounds. Kafka needs five minutes per round with 5,000 partitions, so it gets one
/// round there and none with 20,000.
fn repetitions(bench: &Bench<'_>, kind: Kind, count: u64) -> u32 {
    match (kind, count) {
        (Kind::Kafka, 20_000..) => 0,
        (Kind::Kafka, 5_000..) => 1,
        _ => bench.options.repetitions,
    }
}

/// `count` partitions, spread over as many topics as necessary.
struct Partitions<'a> {
    bench: &'a Bench<'a>,
    count: u64,
}

impl Partitions<'_> {
    /// Runs the load generator's `create` or `writable` for every topic. Returns the seconds until all
    /// partitions accepted a record.
    fn all(&self, command: &str, broker: &Broker) -> anyhow::Result<f64> {
        let mut seconds = 0.0;
        for first in (0..self.count).step_by(PARTITIONS_PER_TOPIC_MAX as usize) {
            let partitions = PARTITIONS_PER_TOPIC_MAX.min(self.count - first).to_string();
            let topic = format!("many-{first}");
            let arguments = ["--broker", &broker.address, "--topic", &topic, "--partitions", &partitions];
            let printed: Value = self.bench.load(&[&[command], &arguments[..]].concat())?;
            seconds +=
                printed["writable_s"].as_f64().with_context(|| format!("no writable_s in {printed}"))?;
        }
        Ok(seconds)
    }
}
