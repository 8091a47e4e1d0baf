//! `cargo xtask compat`: the second test tier. It runs real clients, Kafka's tools and Apache Kafka itself against Ottla.
//!
//! The scripts are in `compat/`; its README describes them and lists the programs that they need.

use std::path::{self, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::optimized;
use crate::suite::{self, Selection, Suite};

/// The longest suites come first, so that the jobs end at about the same time.
const SUITES: &[Suite] = &[
    Suite::new(
        "cluster",
        15,
        "three nodes: failover under load, expansion, rolling restart",
        &["compat/cluster/failover --quick", "compat/cluster/expansion --quick"],
    )
    .exclusive(),
    Suite::new(
        "mixed",
        15,
        "brokers of Ottla and Apache Kafka in one cluster",
        &["compat/cluster/mixed --quick --case kafka-controller"],
    ),
    Suite::new(
        "directories",
        15,
        "log directories of Apache Kafka, taken over and handed back",
        &["compat/directories/run --quick"],
    ),
    Suite::new(
        "groups",
        15,
        "consumer groups of both protocols",
        &["compat/groups/run", "compat/groups/handover"],
    ),
    Suite::new(
        "transactions",
        15,
        "transactions of five clients; exactly once under kill -9",
        &["compat/transactions/run", "compat/transactions/kill9 --kills 5 --records 20000"],
    ),
    Suite::new(
        "streams",
        15,
        "Kafka Streams under kill -9, and its group tool",
        &["compat/streams/run --protocol streams --kills 3 --lines 20000", "compat/streams/tool"],
    ),
    Suite::new("share", 15, "share groups", &["compat/share/run", "compat/share/kill9 --kills 5"]),
    Suite::new("text-matrix", 15, "seven clients with five codecs", &["compat/text-matrix --size 0.5"]),
    Suite::new("tools", 15, "Kafka's command-line tools", &["compat/tools/run"]),
    Suite::new("bad-input", 15, "malformed and hostile requests", &["compat/bad-input/suite"]),
    Suite::new(
        "compaction",
        15,
        "the same logs compacted by Ottla and by Apache Kafka",
        &["compat/storage/compaction --quick"],
    ),
    Suite::new("connect", 15, "Kafka Connect under kill -9", &["compat/connect/run --lines 5000"]),
    Suite::new("oracle", 15, "the codec against Kafka's message classes", &["cargo xtask oracle"]),
    Suite::new("limits", 10, "connection and memory limits", &["compat/limits"]),
    Suite::new("metadata", 10, "one metadata log used by both in turn", &["compat/metadata/run"]),
    Suite::new("kill9", 10, "kill -9 and torn writes under load", &["compat/kill9 --cycles 20 --dump"]),
    Suite::new("disk-faults", 10, "full, read-only and failing disks (needs root)", &["compat/faults"]),
    Suite::new("quorum", 10, "a controller quorum that loses voters", &["compat/quorum/run --quick"]),
    Suite::new("acls", 10, "ACL requests", &["compat/cluster/acls --quick"]),
    Suite::new(
        "checkers",
        5,
        "the history checkers find planted violations",
        &["python3 -m unittest discover --start-directory compat/lib"],
    ),
];

/// Scripts without a `--kind` option: they run both brokers, or only Ottla.
const WITHOUT_KIND: [&str; 7] = [
    "compat/metadata/run",
    "compat/storage/compaction",
    "compat/groups/handover",
    "compat/directories/",
    "compat/cluster/expansion",
    "compat/quorum/run",
    "compat/cluster/mixed",
];

/// Options of `cargo xtask compat`.
#[derive(clap::Args)]
pub struct Options {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    broker: BrokerOptions,
    /// Maximum number of suites that run at the same time.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

/// The broker that the scripts of `compat/` start.
#[derive(clap::Args)]
pub struct BrokerOptions {
    /// The broker under test. `kafka` checks the scripts themselves against Apache Kafka.
    #[arg(long, default_value = "ottla", value_parser = ["ottla", "kafka"])]
    kind: String,
    /// Number of shards of every Ottla broker.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    shards: u16,
    /// Test this binary (default: build one with optimization, overflow checks and debug assertions).
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

impl BrokerOptions {
    /// Builds the broker unless `--binary` names one, and runs `suites` against it. Errors: the build or a suite failed.
    pub fn run(&self, suites: &[&Suite], jobs: usize) -> anyhow::Result<()> {
        let binary = match &self.binary {
            Some(path) => path::absolute(path).context("invalid --binary")?,
            None => optimized::build(optimized::BROKERS, &[])?.join("ottla"),
        };
        let configure = |line: &str, command: &mut Command| {
            command.env("OTTLA_BIN", &binary).env("OTTLA_SHARDS", self.shards.to_string());
            if line.starts_with("compat/") && !WITHOUT_KIND.iter().any(|script| line.starts_with(script)) {
                command.args(["--kind", &self.kind]);
            }
        };
        suite::run(suites, jobs, &configure)
    }
}

/// Runs the selected suites. Errors: one of them failed.
pub fn run(options: &Options) -> anyhow::Result<()> {
    options.selection.of(SUITES)?.map_or(Ok(()), |suites| options.broker.run(&suites, options.jobs))
}
