//! `cargo xtask full`: the third test tier, with everything that is too long for CI. Run its suites by name.

use crate::compat::BrokerOptions;
use crate::suite::{Selection, Suite};

/// Timeout of every suite. Split a suite that needs longer on two cores.
const TIMEOUT_MINUTES: u64 = 45;

const fn long(name: &'static str, description: &'static str, commands: &'static [&'static str]) -> Suite {
    Suite::new(name, TIMEOUT_MINUTES, description, commands)
}

const SUITES: &[Suite] = &[
    long(
        "sim",
        "simulator: 500 seeds of one node and 3,000 of three",
        &[
            "cargo xtask sim --seeds 0..500",
            "cargo xtask sim --nodes 3 --leisure 50 --seeds 3000000..3003000",
        ],
    ),
    long(
        "sim-load",
        "simulator: 1,500 seeds of three nodes under full load",
        &["cargo xtask sim --nodes 3 --seeds 0..1500"],
    ),
    long(
        "sim-long",
        "simulator: 15,000 seeds of three nodes",
        &["cargo xtask sim --nodes 3 --leisure 50 --seeds 2000000..2015000"],
    ),
    long(
        "planted-bugs",
        "the simulator finds every planted bug",
        &[
            "cargo xtask sim --plant all --seeds 0..200",
            "cargo xtask sim --plant all --nodes 3 --seeds 0..200",
            "cargo xtask sim --plant AbandonElr --nodes 5 --leisure 50 --seeds 0..200",
        ],
    ),
    long("crashes", "a million crashes of a log on a simulated disk", &["cargo xtask crashes"]),
    long("fuzz", "every fuzz target", &["cargo xtask fuzz"]),
    long(
        "text-matrix",
        "100 MB of text through seven clients",
        &["compat/text-matrix --size 2", "compat/text-matrix --size 100 --consumers 2"],
    ),
    long("bad-input", "hostile requests, including the largest", &["compat/bad-input/suite --heavy"]),
    long("kill9", "500 kills with torn writes under load", &["compat/kill9 --cycles 500 --dump"]),
    long("share", "share consumers under kill -9", &["compat/share/kill9"]),
    long("transactions", "exactly once under kill -9", &["compat/transactions/kill9"]),
    long(
        "streams",
        "two Kafka Streams programs in both group protocols",
        &[
            "compat/streams/run",
            "compat/streams/run --protocol streams",
            "compat/streams/run --program join",
            "compat/streams/run --program join --protocol streams",
        ],
    ),
    long("connect", "Kafka Connect under kill -9", &["compat/connect/run"]),
    long("compaction", "compaction against Apache Kafka's cleaner", &["compat/storage/compaction"]),
    long(
        "directories",
        "log directories of three Kafka versions; moves between directories",
        &["compat/directories/run", "compat/directories/moves"],
    ),
    long("acls", "ACL requests in mixed clusters", &["compat/cluster/acls"]),
    long("quorum", "controller quorums of Ottla and Apache Kafka", &["compat/quorum/run"]),
    long("mixed", "brokers of both kinds under controllers of either", &["compat/cluster/mixed"]),
    long(
        "cluster",
        "three nodes: admin tools, failover, expansion",
        &["compat/cluster/admin", "compat/cluster/failover", "compat/cluster/expansion"],
    ),
    long(
        "cluster-faults",
        "30 minutes of kills, pauses, full disks and network partitions (needs root)",
        &["compat/cluster/faults --minutes 30"],
    ),
];

/// Options of `cargo xtask full`.
#[derive(clap::Args)]
pub struct Options {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    broker: BrokerOptions,
}

/// Runs the selected suites, one at a time. Errors: one of them failed.
pub fn run(options: &Options) -> anyhow::Result<()> {
    options.selection.of(SUITES)?.map_or(Ok(()), |suites| options.broker.run(&suites, 1))
}
