//! `cargo xtask compat`: the second test tier. It runs third-party clients, Kafka's tools and Apache Kafka
//! against Ottla.
//!
//! The suites are the pytest package in `compat/`. Its README describes them and lists the programs they
//! need.

use std::env;
use std::path::{self, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::optimized::Build;
use crate::python;
use crate::suite::{self, Selection, Suite};

/// The longest suites come first, so that the jobs end at about the same time.
const SUITES: &[Suite] = &[
    Suite::new(
        "cluster",
        15,
        "three nodes: failover under load",
        &["pytest compat/ottla_compat/cluster -m compat"],
    )
    .exclusive(),
    // Its four JVMs start a cluster for each test. They use every core, and would starve the other suites.
    Suite::new(
        "kafka-tests",
        15,
        "a selection of Apache Kafka's own integration tests",
        &["pytest compat/ottla_compat/kafka_tests -m compat"],
    )
    .exclusive(),
    Suite::new(
        "isolation",
        15,
        "hostile schemas, payloads, headers and queue configs on a node with 1 GiB",
        &["pytest compat/ottla_compat/isolation -m compat"],
    ),
    Suite::new(
        "tables",
        15,
        "Iceberg tables, read by pyiceberg; exactly once under kills, pauses and lost commits",
        &["pytest compat/ottla_compat/tables -m compat"],
    ),
    Suite::new("share", 15, "share groups", &["pytest compat/ottla_compat/share -m compat"]),
    Suite::new(
        "groups",
        15,
        "consumer groups of both protocols",
        &["pytest compat/ottla_compat/groups -m compat"],
    ),
    Suite::new(
        "mixed",
        15,
        "brokers of Ottla and Apache Kafka in one cluster",
        &["pytest compat/ottla_compat/mixed -m compat"],
    ),
    Suite::new(
        "image",
        15,
        "the container image serves a client (needs root)",
        &["pytest compat/ottla_compat/image -m compat"],
    ),
    Suite::new(
        "security",
        15,
        "TLS, SASL, ACLs, delegation tokens and quotas; attacks on them",
        &["pytest compat/ottla_compat/security -m compat"],
    ),
    Suite::new(
        "zookeeper",
        15,
        "the takeover of a Kafka cluster with ZooKeeper, and the rollback",
        &["pytest compat/ottla_compat/zookeeper -m compat"],
    ),
    Suite::new(
        "roll",
        15,
        "a KRaft cluster of Apache Kafka, rolled to Ottla and back",
        &["pytest compat/ottla_compat/roll -m compat"],
    ),
    Suite::new(
        "mirror",
        15,
        "a mirror of Apache Kafka 4.3, and its promotion",
        &["pytest compat/ottla_compat/mirror -m compat"],
    ),
    Suite::new(
        "directories",
        15,
        "log directories of Apache Kafka, handed over in both directions",
        &["pytest compat/ottla_compat/directories -m compat"],
    ),
    Suite::new("tools", 15, "Kafka's command-line tools", &["pytest compat/ottla_compat/tools -m compat"]),
    Suite::new(
        "schemas",
        35,
        "the schema registry, with the serializers of three clients",
        &["pytest compat/ottla_compat/schemas -m compat"],
    ),
    Suite::new(
        "transactions",
        15,
        "transactions of five clients; exactly once under kill -9",
        &["pytest compat/ottla_compat/transactions -m compat"],
    ),
    Suite::new(
        "streams",
        15,
        "Kafka Streams under kill -9, and its group tool",
        &["pytest compat/ottla_compat/streams -m compat"],
    ),
    Suite::new(
        "connect",
        15,
        "Kafka Connect under kill -9",
        &["pytest compat/ottla_compat/connect -m compat"],
    ),
    Suite::new(
        "oracle",
        15,
        "the codec against Kafka's message classes",
        &["cargo xtask oracle --samples 10"],
    ),
    Suite::new(
        "stored",
        15,
        "the data directories and buckets of earlier commits",
        &["pytest compat/ottla_compat/stored -m compat"],
    ),
    Suite::new("examples", 25, "the messaging example", &["cargo xtask example messaging"]),
    Suite::new(
        "metadata",
        25,
        "one metadata log used alternately by both brokers",
        &["pytest compat/ottla_compat/metadata -m compat"],
    ),
    Suite::new(
        "monitoring",
        15,
        "Prometheus with the dashboard and the alerts; client telemetry",
        &["pytest compat/ottla_compat/monitoring -m compat"],
    ),
    Suite::new(
        "usage",
        10,
        "the writers and readers of topics, and idle topics",
        &["pytest compat/ottla_compat/usage -m compat"],
    ),
    Suite::new(
        "audit",
        30,
        "the events of Kafka's tools, and their undo",
        &["pytest compat/ottla_compat/audit -m compat"],
    ),
    Suite::new(
        "combinations",
        15,
        "a queue that moves to another cluster and back",
        &["pytest compat/ottla_compat/combinations -m compat"],
    ),
    Suite::new(
        "queues",
        15,
        "delays, order, backoff, expiry and conditions",
        &["pytest compat/ottla_compat/queues -m compat"],
    ),
    Suite::new(
        "guide",
        15,
        "the commands of the README and of the guide's pages for one machine",
        &["pytest compat/ottla_compat/guide -m compat"],
    ),
    Suite::new(
        "helm",
        15,
        "the Helm chart on a real Kubernetes control plane (needs root)",
        &["pytest compat/ottla_compat/helm -m compat"],
    ),
    Suite::new(
        "compaction",
        15,
        "the same logs compacted by Ottla and by Apache Kafka",
        &["pytest compat/ottla_compat/compaction -m compat"],
    ),
    Suite::new(
        "kill9",
        10,
        "kill -9 and torn writes under load",
        &["pytest compat/ottla_compat/kill9 -m compat"],
    ),
    Suite::new(
        "power-loss",
        10,
        "power losses of ext4 during writes, compaction and moves between disks (needs root)",
        &["pytest compat/ottla_compat/power_loss -m compat"],
    ),
    Suite::new(
        "text-matrix",
        15,
        "seven clients with five codecs",
        &["pytest compat/ottla_compat/text_matrix -m compat"],
    ),
    Suite::new(
        "bad-input",
        15,
        "malformed and hostile requests",
        &["pytest compat/ottla_compat/bad_input -m compat"],
    )
    .exclusive(),
    Suite::new(
        "console",
        15,
        "every page of the web console in headless Chromium",
        &["pytest compat/ottla_compat/console -m compat"],
    ),
    Suite::new(
        "limits",
        10,
        "connection and memory limits",
        &["pytest compat/ottla_compat/limits -m compat"],
    ),
    Suite::new(
        "disk-faults",
        10,
        "full, read-only and failing disks (needs root)",
        &["pytest compat/ottla_compat/disk_faults -m compat"],
    ),
    Suite::new(
        "quorum",
        10,
        "a controller quorum that loses voters",
        &["pytest compat/ottla_compat/quorum -m compat"],
    ),
    Suite::new(
        "packaging",
        10,
        "the licenses of the dependencies",
        &["pytest compat/ottla_compat/packaging -m compat"],
    ),
    Suite::new(
        "environment",
        10,
        "the environment variables of Kafka's container images",
        &["pytest compat/ottla_compat/environment -m compat"],
    ),
    Suite::new("acls", 10, "ACL requests", &["pytest compat/ottla_compat/acls -m compat"]),
    Suite::new(
        "checkers",
        5,
        "the history checkers find planted violations",
        &["pytest compat/ottla_compat/checkers -m compat"],
    ),
    Suite::new(
        "ruff",
        5,
        "lint and format of the Python code",
        &["ruff check compat packages/python", "ruff format --check compat packages/python"],
    ),
];

/// Options of `cargo xtask compat`.
#[derive(clap::Args)]
pub struct Options {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    broker: BrokerOptions,
    /// Maximum number of suites that run at the same time. They often wait, so four fit on two cores.
    #[arg(long, default_value_t = 4)]
    jobs: usize,
}

/// The broker that the suites of `compat/` start.
#[derive(clap::Args)]
pub struct BrokerOptions {
    /// The broker under test. `kafka` validates the suites themselves against Apache Kafka.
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
    /// Builds the broker unless `--binary` names one, and runs `suites` against it.
    ///
    /// Errors: the build, the installation of the Python tools, or a suite failed.
    pub fn run(&self, build: Build, suites: &[&Suite], jobs: usize) -> anyhow::Result<()> {
        let binary = match &self.binary {
            Some(path) => path::absolute(path).context("invalid --binary")?,
            None => build.build()?,
        };

        let venv_bin = python::install("pytest", &crate::root().join("compat/requirements.txt"))?;
        let inherited = env::var_os("PATH").unwrap_or_default();
        let search_path = env::join_paths([venv_bin].into_iter().chain(env::split_paths(&inherited)))?;

        let configure = |line: &str, command: &mut Command| {
            command.env("PATH", &search_path).env("OTTLA_BIN", &binary);
            command.env("OTTLA_SHARDS", self.shards.to_string());
            if line.starts_with("pytest ") {
                command.args(["--quiet", "--capture=no"]);
                if !line.contains(" --kind ") {
                    command.args(["--kind", &self.kind]);
                }
            }
        };
        suite::run(suites, jobs, &configure)
    }
}

/// Runs the selected suites. Errors: one of them failed.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let Some(suites) = options.selection.of(SUITES)? else { return Ok(()) };
    options.broker.run(Build::BROKER, &suites, options.jobs)
}
