//! `cargo xtask bench`: measures Ottla next to Apache Kafka and the machine's limits, and measures how its
//! costs grow with scale. bench/README.md describes the method.
//!
//! A suite is a row of [`SUITES`]. Its function starts brokers and runs the load generator (`bench/load`)
//! through a [`Bench`], and writes tables to a [`Report`]. A [`Run`] collects the reports into one page.

mod artemis;
mod broker;
mod clients;
mod compare;
mod connections;
mod failover;
mod figures;
mod generator;
pub mod instructions;
mod machine;
mod mirror;
mod network;
mod partitions;
mod production;
mod queues;
mod report;
mod run;
mod schemas;
mod segments;
mod shards;
mod start;
mod sustained;
mod tables;
mod throughput;
mod tiered;
mod trash;
mod workload;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::time::Instant;
use std::{env, fs};

use anyhow::{Context, ensure};

use broker::{Kind, LongestStep};
pub use figures::Median;
use report::Report;
pub use run::published_pair;
use run::{Publish, Run};

/// A group of cases, and its section of the results.
struct Suite {
    /// The name on the command line.
    name: &'static str,
    /// The heading of the section.
    title: &'static str,
    run: fn(&Bench<'_>, &mut Report) -> anyhow::Result<()>,
}

/// All suites, in the order of the results: first the comparisons, then the suites that measure only Ottla.
const SUITES: &[Suite] = &[
    Suite { name: "acks-all", title: "One node, acks=all", run: throughput::acks_all },
    Suite { name: "plaintext", title: "One node, other loads", run: throughput::plaintext },
    Suite { name: "tls", title: "One node with TLS", run: throughput::tls },
    Suite { name: "cluster", title: "Three nodes", run: throughput::cluster },
    Suite { name: "sustained", title: "Ten minutes of load on three nodes", run: sustained::run },
    Suite {
        name: "production",
        title: "Compression, compaction, commits and share groups",
        run: production::run,
    },
    Suite { name: "failover", title: "Failover", run: failover::run },
    Suite { name: "start", title: "Start-up and idle memory", run: start::run },
    Suite { name: "artemis", title: "Comparison with ActiveMQ Artemis", run: artemis::run },
    Suite { name: "queues", title: "Delays and per-key order", run: queues::run },
    Suite { name: "mirror", title: "Mirrors, beside MirrorMaker 2", run: mirror::run },
    Suite { name: "tables", title: "Iceberg tables, beside Iceberg's sink for Connect", run: tables::run },
    // Ottla alone.
    Suite { name: "network", title: "Replication over links with a delay", run: network::run },
    Suite { name: "shards", title: "More cores", run: shards::run },
    Suite { name: "connections", title: "Many connections", run: connections::run },
    Suite { name: "segments", title: "Many segments", run: segments::run },
    Suite { name: "partitions", title: "Many partitions", run: partitions::run },
    Suite { name: "tiered", title: "Tiered storage", run: tiered::run },
    Suite { name: "schemas", title: "Schemas and producing over HTTP", run: schemas::run },
    Suite { name: "table-commits", title: "Many commits to a table", run: tables::commits::run },
];

const REPETITIONS: u32 = 3;

/// Options of `cargo xtask bench`.
#[derive(clap::Args)]
pub struct Options {
    /// Suites to run (default: all).
    #[arg(value_parser = SUITES.iter().map(|suite| suite.name).collect::<Vec<_>>())]
    suites: Vec<String>,
    /// Brokers to compare, comma-separated.
    #[arg(long, value_delimiter = ',', default_value = "ottla,kafka")]
    kinds: Vec<Kind>,
    /// Number of measured rounds of each case. The suite `sustained` always has one.
    #[arg(long, default_value_t = REPETITIONS, value_parser = clap::value_parser!(u32).range(1..))]
    repetitions: u32,
    /// Factor for each case's size or duration: 0.05 gives a quick check.
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// Run only the cases whose name contains this text.
    #[arg(long, default_value = "")]
    only: String,
    /// Name of the run's directory in bench/.cache/runs (default: `results`, or `experiment` if an option or
    /// $OTTLA_BIN changes the measurements).
    #[arg(long)]
    name: Option<String>,
    /// Add to the run of this name. Without suites, run those that it has not completed.
    #[arg(long)]
    resume: bool,
    /// Put the sections of the completed suites into bench/RESULTS.md, and keep its other sections.
    #[arg(long)]
    publish: bool,
    /// Measure the build of `cargo run --release`. It compiles faster than that of the archives and images,
    /// because it has no link-time optimization.
    #[arg(long)]
    release: bool,
    /// An earlier Ottla binary, which the suites `sustained`, `production` and `tables` measure too.
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// First of the 200 ports that the brokers may use.
    #[arg(long, default_value_t = 24_000)]
    port: u16,
}

impl Options {
    /// Returns `true` if the figures are not those of the standard cases with an optimized build of this
    /// checkout. `--release` is such a build, which the page then mentions, and `--baseline` only adds
    /// figures.
    fn is_experiment(&self) -> bool {
        env::var_os("OTTLA_BIN").is_some()
            || self.kinds != [Kind::Ottla, Kind::Kafka]
            || self.repetitions != REPETITIONS
            || self.scale != 1.0
            || !self.only.is_empty()
    }
}

/// Runs the selected suites, and writes the run's page and chart.
///
/// Errors: a build failed, the run cannot be resumed, or a case failed. The other cases still run.
pub fn run(options: &Options) -> anyhow::Result<()> {
    ensure!(
        !(options.publish && options.is_experiment()),
        "--publish needs the standard cases: omit --kinds, --only, --repetitions, --scale and $OTTLA_BIN"
    );

    let run = Run::open(options)?;
    let bench = Bench::new(options)?;
    let is_selected = |suite: &&Suite| match &options.suites[..] {
        [] => !run.has_completed(suite),
        names => names.iter().any(|name| name == suite.name),
    };

    let mut failed = Vec::new();
    for suite in SUITES.iter().filter(is_selected) {
        println!("\n== {}", suite.name);
        let mut report = run.begin(suite)?;
        let started = Instant::now();
        if let Err(error) = (suite.run)(&bench, &mut report) {
            report.fail("The suite", &error);
        }

        if let Some(seconds) = bench.longest_step.take() {
            report.text(&format!("Longest step of an Ottla shard: {} ms.", report::short(seconds * 1000.0)));
        }
        println!("\n{}\n{} took {:.0} s", report.markdown(), suite.name, started.elapsed().as_secs_f64());

        if report.has_failed() {
            failed.push(suite.name);
        } else if !options.is_experiment() {
            run.complete(suite)?;
        }
    }

    // Once all suites of a run are complete, it replaces the published page even without `--publish`.
    let published = crate::root().join("bench");
    run.write_page(&published, if options.publish { Publish::Sections } else { Publish::CompleteRun })?;

    // The suites leave directories with very many files in the trash, because deleting them would delay the
    // following suites.
    trash::empty()?;
    ensure!(failed.is_empty(), "cases failed in {}; repeat these suites with --resume", failed.join(", "));
    Ok(())
}

/// The programs, directory and ports that all suites share. `broker.rs` and `generator.rs` add methods.
struct Bench<'a> {
    options: &'a Options,
    /// The Ottla binary.
    ottla: PathBuf,
    /// The load generator's binary.
    generator: PathBuf,
    /// The directory for the brokers' data, and the working directory of the load generator.
    dir: PathBuf,
    /// Number of port ranges tried so far.
    port_range_count: AtomicU16,
    longest_step: Arc<LongestStep>,
}

impl<'a> Bench<'a> {
    /// Builds the load generator, and Ottla unless `$OTTLA_BIN` names a binary.
    fn new(options: &'a Options) -> anyhow::Result<Self> {
        let ottla = match env::var_os("OTTLA_BIN") {
            Some(path) => fs::canonicalize(path).context("cannot find $OTTLA_BIN")?,
            None => crate::optimized::build_broker(if options.release { "release" } else { "dist" })?,
        };

        let dir = crate::root().join(format!("bench/.cache/data-{}", options.port));
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        fs::create_dir_all(&dir)?;

        let (port_range_count, longest_step) = Default::default();
        Ok(Self { options, ottla, generator: generator::build()?, dir, port_range_count, longest_step })
    }

    /// Runs one case, unless `--only` excludes it. A failure goes into the report, and the suite continues.
    fn case(&self, report: &mut Report, name: &str, run: impl FnOnce(&mut Report) -> anyhow::Result<()>) {
        if self.is_selected(name)
            && let Err(error) = run(report)
        {
            report.fail(&format!("The case \"{name}\""), &error);
        }
    }

    fn is_selected(&self, case: &str) -> bool {
        case.contains(&self.options.only)
    }

    /// Scales a number of requests, records or partitions by `--scale`. The result is at least 1.
    fn scaled(&self, count: u64) -> u64 {
        ((count as f64 * self.options.scale) as u64).max(1)
    }

    /// Scales a duration by `--scale`. The result is at least a tenth of a second.
    fn scaled_seconds(&self, seconds: f64) -> f64 {
        (seconds * self.options.scale).max(0.1)
    }
}
