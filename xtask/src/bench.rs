//! `cargo xtask bench`: measures Ottla and Apache Kafka side by side, with the same load generator
//! (`bench/load`) and the same Java tools, and compares both with the machine's limits.
//!
//! Single brokers run one at a time. Every case runs once as a warm-up and then `--repetitions` times; the
//! figures are medians. CPU time is the broker's user and system time from /proc. The report is written to
//! `bench/.cache/runs/`.

mod broker;
mod cluster;
mod durability;
mod java;
mod machine;
mod partitions;
mod results;
mod wire;

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use clap::ValueEnum;
use serde_json::Value;

use broker::{Broker, Kind};
use results::Results;

/// Options of `cargo xtask bench`.
#[derive(clap::Args)]
pub struct Options {
    /// Suites to run (default: all).
    suites: Vec<Suite>,
    /// Brokers to measure, comma-separated.
    #[arg(long, value_delimiter = ',', default_value = "ottla,kafka")]
    kinds: Vec<Kind>,
    /// Number of measured runs of each case.
    #[arg(long, default_value_t = 3)]
    repetitions: u32,
    /// Fraction of each case's size, for a quick check: 0.05 takes minutes instead of an hour.
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// Run only the cases whose name contains this text.
    #[arg(long, default_value = "")]
    only: String,
    /// Name of the run. The report is written to bench/.cache/runs/DATE-NAME.md and .json.
    #[arg(long, default_value = "run")]
    name: String,
    /// Resume today's run of this name, keeping its results of other suites.
    #[arg(long)]
    resume: bool,
    /// First port to use. A single broker takes up to three ports, and the cluster suite twelve.
    #[arg(long, default_value_t = 25292)]
    port: u16,
    /// Skip the build, and use $OTTLA_BIN or target/release/ottla.
    #[arg(long)]
    no_build: bool,
}

/// A group of cases.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Suite {
    /// Time from process start to the first Metadata response; idle memory.
    Start,
    /// Produce with several batch sizes, acks=1 and acks=all.
    Produce,
    /// Fetch of the produced data.
    Fetch,
    /// Produce and fetch over TLS 1.3.
    Tls,
    /// One record per request over 1 to 1,000 connections; ApiVersions.
    Requests,
    /// Latency at a constant rate.
    Rate,
    /// Kafka's EndToEndLatency.
    Latency,
    /// Kafka's ProducerPerformance and ConsumerPerformance.
    Perf,
    /// 1,000 to 20,000 partitions: creation, memory, restart.
    Partitions,
    /// Synced writes: all modes of ack.durability, Kafka with and without flush.messages=1, ActiveMQ Artemis.
    Durability,
    /// Three nodes with three replicas and acks=all: CPU time, throughput, latency, memory.
    Cluster,
}

/// Runs the selected suites, prints the report and saves it. Errors: a build, broker or tool failed.
pub fn run(options: &Options) -> anyhow::Result<()> {
    if options.kinds.contains(&Kind::Ottla) && !options.no_build {
        crate::optimized::build_release()?;
    }
    let bench = Bench { options, load: build_load()?, dir: crate::root().join("bench/.cache/run") };
    std::fs::create_dir_all(&bench.dir)?;
    let suites = if options.suites.is_empty() { Suite::value_variants() } else { &options.suites };
    let mut results = if options.resume { Results::of_today(&options.name)? } else { Results::default() };
    results.forget(&suites.iter().map(|suite| format!("{suite:?}").to_lowercase()).collect::<Vec<_>>());
    for suite in suites {
        bench.suite(*suite, &mut results)?;
    }
    results.write(&options.name, options.repetitions, options.scale)
}

/// Builds the load generator, which has its own workspace, and returns its path.
fn build_load() -> anyhow::Result<PathBuf> {
    let dir = crate::root().join("bench/load");
    let target = crate::root().join("bench/.cache/target");
    let status = Command::new(env!("CARGO"))
        .args(["build", "--release", "--locked", "--quiet", "--target-dir"])
        .arg(&target)
        .current_dir(&dir)
        .status()?;
    ensure!(status.success(), "failed to build the load generator");
    Ok(target.join("release/ottla-load"))
}

/// State shared by all suites.
struct Bench<'a> {
    options: &'a Options,
    load: PathBuf,
    dir: PathBuf,
}

impl Bench<'_> {
    fn suite(&self, suite: Suite, results: &mut Results) -> anyhow::Result<()> {
        let mut each_kind = |run: fn(&Self, Kind, &mut Results) -> anyhow::Result<()>| {
            self.options.kinds.iter().try_for_each(|&kind| {
                println!("\n== {suite:?}, {kind}");
                run(self, kind, results)
            })
        };
        match suite {
            Suite::Start => each_kind(Self::start),
            Suite::Produce => each_kind(wire::produce),
            Suite::Fetch => each_kind(wire::fetch),
            Suite::Tls => each_kind(wire::tls),
            Suite::Requests => each_kind(wire::requests),
            Suite::Rate => each_kind(wire::rate),
            Suite::Latency => each_kind(java::latency),
            Suite::Perf => each_kind(java::perf),
            Suite::Partitions => each_kind(partitions::run),
            Suite::Durability => {
                each_kind(durability::run).and_then(|()| durability::one_at_a_time(self, results))
            }
            Suite::Cluster => cluster::run(self, results),
        }
    }

    /// Measures a fresh start, the memory two seconds later, and a restart with little data.
    fn start(&self, kind: Kind, results: &mut Results) -> anyhow::Result<()> {
        for _ in 0..self.options.repetitions {
            let mut broker = self.broker(kind)?;
            results.add("start", "fresh start", kind, &[("ready_ms", broker.ready_seconds * 1000.0)]);
            std::thread::sleep(std::time::Duration::from_secs(2));
            results.add("start", "idle", kind, &[("rss_mb", broker.rss_mb()?)]);
            self.load(&["create", "--broker", &broker.address, "--topic", "one", "--partitions", "1"])?;
            broker.restart()?;
            results.add("start", "restart", kind, &[("ready_ms", broker.ready_seconds * 1000.0)]);
        }
        Ok(())
    }

    /// Starts a broker on an empty directory. Dropping it stops it and deletes its data.
    fn broker(&self, kind: Kind) -> anyhow::Result<Broker> {
        self.broker_with(kind, &[])
    }

    /// Like [`Self::broker`], with extra `key=value` configs.
    fn broker_with(&self, kind: Kind, configs: &[&str]) -> anyhow::Result<Broker> {
        Broker::start(kind, &self.dir.join(kind.to_string()), self.options.port, configs)
    }

    /// Like [`Self::broker_with`], with a TLS listener that carries the load.
    fn broker_with_tls(&self, kind: Kind, configs: &[&str]) -> anyhow::Result<Broker> {
        Broker::start_with_tls(kind, &self.dir.join(kind.to_string()), self.options.port, configs)
    }

    /// Runs the load generator and returns its JSON output.
    fn load(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        let output = Command::new(&self.load).args(arguments).output()?;
        ensure!(
            output.status.success(),
            "ottla-load {}: {}{}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        serde_json::from_slice(&output.stdout).context("ottla-load did not print JSON")
    }

    /// Writes back dirty pages and, when running as root, drops the page cache. A run then neither shares the
    /// disk with the previous one nor pays for reclaiming memory.
    fn quiesce(&self) -> anyhow::Result<()> {
        Command::new("sync").status().context("sync")?;
        let _ = std::fs::write("/proc/sys/vm/drop_caches", "1");
        machine::touch_memory();
        Ok(())
    }

    /// Scales a case's number of requests or records by `--scale`.
    fn scaled(&self, count: u64) -> u64 {
        ((count as f64 * self.options.scale) as u64).max(1)
    }

    fn is_selected(&self, case: &str) -> bool {
        case.contains(&self.options.only)
    }
}
