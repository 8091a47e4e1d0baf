//! `cargo xtask full`: the third test tier, with everything that is too long for CI.
//!
//! Select its suites by name, or with `--changed` by the files of a diff.

mod changed;

use crate::compat::BrokerOptions;
use crate::optimized::Build;
use crate::suite::{Selection, Suite};

/// Timeout of every suite. Split a suite that needs longer on two cores.
const TIMEOUT_MINUTES: u64 = 45;

const fn long(name: &'static str, description: &'static str, commands: &'static [&'static str]) -> Suite {
    Suite::new(name, TIMEOUT_MINUTES, description, commands)
}

/// The suites of the third tier.
pub const SUITES: &[Suite] = &[
    long(
        "sim",
        "simulator: 500 seeds of one node and 3,100 of three",
        &[
            "cargo xtask sim --seeds 0..500",
            "cargo xtask sim --nodes 3 --plain --think-time-factor 50 --seeds 3000000..3003000",
            "cargo xtask sim --nodes 3 --think-time-factor 50 --seeds 1000..1100",
        ],
    ),
    long(
        "sim-small",
        "simulator: 5,000 seeds of the small profile, with a fault every second",
        &["cargo xtask sim --nodes 3 --small --think-time-factor 5 --seeds 0..5000"],
    ),
    long(
        "sim-tiering",
        "simulator: 3,000 seeds of three nodes with tiered storage",
        &["cargo xtask sim --nodes 3 --plain --tiering --think-time-factor 50 --seeds 0..3000"],
    ),
    long(
        "sim-operator",
        "simulator: 3,000 seeds of three nodes with an operator, half of them with tiered storage",
        &["cargo xtask sim --nodes 3 --operator --tiering-percent 50 --think-time-factor 50 --seeds 0..3000"],
    ),
    long(
        "sim-mirror",
        "simulator: 2,000 seeds of two clusters, of which one mirrors the other",
        &["cargo xtask sim --nodes 3 --mirror --think-time-factor 10 --seeds 0..2000"],
    ),
    long(
        "sim-tables",
        "simulator: 2,000 seeds with an Iceberg table, half of them on one node",
        &[
            "cargo xtask sim --table --think-time-factor 50 --seeds 0..1000",
            "cargo xtask sim --nodes 3 --table --think-time-factor 50 --seeds 0..1000",
        ],
    ),
    long(
        "sim-combinations",
        "simulator: 2,000 seeds, each with its own combination of features",
        &["cargo xtask sim --nodes 3 --think-time-factor 50 --seeds 4000000..4002000"],
    ),
    long(
        "sim-load",
        "simulator: 1,500 seeds of three nodes under full load",
        &["cargo xtask sim --nodes 3 --plain --seeds 0..1500"],
    ),
    long(
        "sim-long-1",
        "simulator: the first third of 15,000 seeds of three nodes",
        &["cargo xtask sim --nodes 3 --plain --think-time-factor 50 --seeds 2000000..2005000"],
    ),
    long(
        "sim-long-2",
        "simulator: the second third of 15,000 seeds of three nodes",
        &["cargo xtask sim --nodes 3 --plain --think-time-factor 50 --seeds 2005000..2010000"],
    ),
    long(
        "sim-long-3",
        "simulator: the last third of 15,000 seeds of three nodes",
        &["cargo xtask sim --nodes 3 --plain --think-time-factor 50 --seeds 2010000..2015000"],
    ),
    long(
        "planted-bugs",
        "the simulator finds every planted bug",
        &[
            "cargo xtask sim --plant all --seeds 0..200",
            "cargo xtask sim --plant all --nodes 3 --seeds 0..200",
            "cargo xtask sim --plant all --nodes 3 --small --seeds 0..200",
            "cargo xtask sim --plant all --nodes 3 --tiering --seeds 0..200",
            "cargo xtask sim --plant all --nodes 3 --operator --tiering-percent 50 --seeds 0..200",
            "cargo xtask sim --plant all --nodes 3 --mirror --think-time-factor 10 --seeds 0..400",
            "cargo xtask sim --plant all --table --think-time-factor 50 --seeds 0..200",
            "cargo xtask sim --plant AbandonElr --nodes 5 --think-time-factor 50 --seeds 0..200",
        ],
    ),
    long(
        "churn",
        "the group coordinator alone: 100,000 seeds of changing members, topics and failovers",
        &["cargo xtask churn"],
    ),
    long("crashes", "a million crashes of a log on a simulated disk", &["cargo xtask crashes"]),
    long(
        "instructions",
        "no request of the release build needs 3 % more instructions than recorded (needs Valgrind)",
        &["cargo xtask instructions"],
    ),
    long(
        "soak",
        "three nodes under mixed load, churn and restarts for 40 minutes; memory, descriptors and threads level off",
        &["pytest compat/ottla_compat/soak -m full"],
    ),
    long("fuzz", "every fuzz target", &["cargo xtask fuzz"]),
    long(
        "kerberos",
        "the feature gssapi, against MIT's KDC and kcat (see HACKING.md)",
        &[
            "cargo clippy -p ottla -p ottla-server -p ottla-client --all-targets -F ottla/gssapi -- -Dwarnings",
            "cargo test -p ottla --features gssapi --test server sasl::kerberos",
        ],
    ),
    long(
        "text-matrix",
        "100 MB of text through seven clients",
        &["pytest compat/ottla_compat/text_matrix -m full"],
    ),
    long(
        "bad-input",
        "hostile requests, including the largest",
        &["pytest compat/ottla_compat/bad_input -m full"],
    ),
    long(
        "isolation",
        "a good tenant beside two hostile users, who send the most expensive requests, schemas and records",
        &["pytest compat/ottla_compat/isolation -m full -s"],
    ),
    long("kill9", "500 kills with torn writes under load", &["pytest compat/ottla_compat/kill9 -m full"]),
    long(
        "power-loss",
        "power losses of ext4, XFS and btrfs under load (needs root)",
        &["pytest compat/ottla_compat/power_loss -m full"],
    ),
    long(
        "oracle",
        "the codec against Kafka's message classes, with 100 values each",
        &["cargo xtask oracle"],
    ),
    long(
        "kafka-tests",
        "Apache Kafka's own integration tests: the module core, without security",
        &[
            "pytest compat/ottla_compat/kafka_tests -m full -k test_list",
            "pytest compat/ottla_compat/kafka_tests -m full -k test_part[core]",
        ],
    ),
    long(
        "kafka-tests-security",
        "Kafka's own tests of TLS, SASL and ACLs",
        &["pytest compat/ottla_compat/kafka_tests -m full -k test_part[security]"],
    ),
    long(
        "kafka-tests-server",
        "Kafka's own tests of the modules server and storage",
        &["pytest compat/ottla_compat/kafka_tests -m full -k test_part[server]"],
    ),
    long(
        "kafka-tests-tools",
        "Kafka's own tests of its command-line tools",
        &["pytest compat/ottla_compat/kafka_tests -m full -k test_part[tools]"],
    ),
    long(
        "kafka-tests-connect",
        "Kafka's own tests of Kafka Connect",
        &["pytest compat/ottla_compat/kafka_tests -m full -k test_part[connect]"],
    ),
    long(
        "groups",
        "consumer groups that change their protocol, or whose broker is swapped for Apache Kafka",
        &["pytest compat/ottla_compat/groups -m full"],
    ),
    long("share", "share consumers under kill -9", &["pytest compat/ottla_compat/share -m full"]),
    long("transactions", "exactly once under kill -9", &["pytest compat/ottla_compat/transactions -m full"]),
    long(
        "streams",
        "two Kafka Streams programs in both group protocols",
        &["pytest compat/ottla_compat/streams -m full"],
    ),
    long("connect", "Kafka Connect under kill -9", &["pytest compat/ottla_compat/connect -m full"]),
    long(
        "compaction",
        "compaction against Apache Kafka's cleaner",
        &["pytest compat/ottla_compat/compaction -m full"],
    ),
    long(
        "directories",
        "log directories of four Kafka versions; moves between directories",
        &["pytest compat/ottla_compat/directories -m full"],
    ),
    long(
        "tiered",
        "tiered storage: Apache Kafka and Ottla each serve what the other uploaded",
        &["pytest compat/ottla_compat/tiered -m full"],
    ),
    long("metadata", "metadata logs of Kafka 4.3 and 4.4", &["pytest compat/ottla_compat/metadata -m full"]),
    long(
        "combinations",
        "queues and mirrors with each other feature",
        &["pytest compat/ottla_compat/combinations -m full"],
    ),
    long("mirror", "mirrors of Kafka 2.4 and 2.8", &["pytest compat/ottla_compat/mirror -m full"]),
    long(
        "schemas",
        "2,000 Protobuf and 2,000 Avro schemas in other parsers, and 10,000 Avro verdicts",
        &["pytest compat/ottla_compat/schemas -m full"],
    ),
    long(
        "tables",
        "Iceberg tables in Spark, ClickHouse and DuckDB; exactly once under faults and Spark's compaction",
        &["pytest compat/ottla_compat/tables -m full --ignore=compat/ottla_compat/tables/test_generated.py"],
    ),
    long(
        "table-schemas",
        "Iceberg tables of 500 generated schemas of each format, against Confluent's deserializers",
        &["pytest compat/ottla_compat/tables -m full -k test_generated"],
    ),
    long("acls", "ACL requests in mixed clusters", &["pytest compat/ottla_compat/acls -m full"]),
    long(
        "security",
        "the same security cases and config files on Apache Kafka and on Ottla",
        &[
            "pytest compat/ottla_compat/security -m full --kind kafka",
            "pytest compat/ottla_compat/security -m full --kind ottla",
        ],
    ),
    long(
        "quorum",
        "controller quorums of Ottla and Apache Kafka",
        &["pytest compat/ottla_compat/quorum -m full"],
    ),
    long(
        "mixed",
        "brokers of both kinds under controllers of either",
        &["pytest compat/ottla_compat/mixed -m full"],
    ),
    long(
        "roll",
        "KRaft clusters of Kafka 3.9 to 4.4, rolled to Ottla and back",
        &["pytest compat/ottla_compat/roll -m full"],
    ),
    long(
        "cluster",
        "three nodes: admin tools, failover, hangs, expansion, balancing and repair",
        &["pytest compat/ottla_compat/cluster -m full"],
    ),
    long(
        "helm",
        "the Helm chart on a real Kubernetes control plane, with lost volumes, scaling, a cold start and load balancers (needs root)",
        &["pytest compat/ottla_compat/helm -m full"],
    ),
    long(
        "cluster-faults",
        "30 minutes of kills, pauses, full disks and network partitions (needs root)",
        &["pytest compat/ottla_compat/cluster_faults -m full"],
    ),
    long(
        "upgrade",
        "a rolling upgrade from an earlier version, under load",
        &["pytest compat/ottla_compat/upgrade -m full"],
    ),
    long(
        "zookeeper",
        "takeover and rollback of Kafka 2.4, 2.8 and 3.9 with ZooKeeper, also with crashes",
        &["pytest compat/ottla_compat/zookeeper -m full"],
    ),
    long(
        "dist",
        "completions, man pages, the release archive, the wheel, the npm package, `cargo install`, and the service under a real systemd (needs root)",
        &["pytest compat/ottla_compat/packaging -m full"],
    ),
    long(
        "image",
        "the container image, compiled by the Dockerfile's build stage (needs root)",
        &["pytest compat/ottla_compat/image -m full"],
    ),
    long(
        "console",
        "the console in headless Chromium, also with 10,000 groups and 50,000 partitions",
        &["pytest compat/ottla_compat/console -m full"],
    ),
    long(
        "usage",
        "usage across restarts and under a flood of client ids; the suggested ACLs",
        &["pytest compat/ottla_compat/usage -m full"],
    ),
    long(
        "audit",
        "long and hostile audit logs, and the limits of an undo",
        &["pytest compat/ottla_compat/audit -m full"],
    ),
    long(
        "remedies",
        "staged incidents, whose findings go away after the commands that they print (needs root)",
        &["pytest compat/ottla_compat/remedies -m full"],
    ),
    long(
        "guide",
        "the guide's procedures for setup, operations and recovery, under load (needs root)",
        &["pytest compat/ottla_compat/guide -m full"],
    ),
    long(
        "examples",
        "the examples of the six use cases, and the lakehouse",
        &[
            "cargo xtask example messaging --diagnose",
            "cargo xtask example stream-processing --diagnose",
            "cargo xtask example log-aggregation --diagnose",
            "cargo xtask example metrics --diagnose",
            "cargo xtask example activity-tracking --diagnose",
            "cargo xtask example event-sourcing --diagnose",
            "cargo xtask example lakehouse --diagnose",
        ],
    ),
    long(
        "first-programs",
        "the guide's programs in four languages, and the tests with pytest, JUnit and Rust",
        &["pytest compat/ottla_compat/first_programs -m full", "cargo xtask example testing"],
    ),
    long(
        "engines",
        "the examples with Hadoop, Spark, Storm and Flink",
        &[
            "cargo xtask example hadoop",
            "cargo xtask example spark",
            "cargo xtask example storm",
            "cargo xtask example flink",
        ],
    ),
];

/// Options of `cargo xtask full`.
#[derive(clap::Args)]
pub struct Options {
    #[command(flatten)]
    selection: Selection,
    /// Instead of named suites, run those that cover the changes since the checkout branched from this Git
    /// revision, such as `main` or `HEAD~3`. Uncommitted changes count too. With --list, print each suite
    /// with a file that selects it.
    #[arg(long, value_name = "REV", conflicts_with = "suites")]
    changed: Option<String>,
    #[command(flatten)]
    broker: BrokerOptions,
}

/// Runs the selected suites, one at a time. Errors: one of them failed.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let suites = match &options.changed {
        Some(revision) => select_changed(&options.selection, revision)?,
        None => options.selection.of(SUITES)?,
    };
    suites.map_or(Ok(()), |suites| options.broker.run(Build::FULL_BROKER, &suites, 1))
}

/// Prints the suites that cover the changes since `revision`. Returns them, or `None` if nothing is to run.
fn select_changed(selection: &Selection, revision: &str) -> anyhow::Result<Option<Vec<&'static Suite>>> {
    let causes = changed::suites_since(revision)?;
    let mut suites = selection.chosen(SUITES)?;
    suites.retain(|suite| causes.contains_key(suite.name));
    if suites.is_empty() {
        println!("the changes since {revision} select no long suite");
        return Ok(None);
    }

    for suite in &suites {
        println!("{:20} covers {}", suite.name, causes[suite.name]);
    }
    Ok(if selection.list { None } else { Some(suites) })
}
