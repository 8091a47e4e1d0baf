//! The suite `failover`: the pause that producers see when one of three nodes fails.

use std::cell::RefCell;
use std::process::{Command, Stdio};

use anyhow::ensure;

use super::Bench;
use super::broker::{self, Broker};
use super::compare::{self, Contestant};
use super::figures::Figures;
use super::report::{Cell, Report};

const KILL: &str = "kill -9 of the node with the active controller";
/// The cases with a node that hangs: the label, and the role of that node.
const HANGS: [[&str; 2]; 2] = [["a broker hangs", "other"], ["the active controller hangs", "controller"]];
/// The real clients: the label, and the prefix of its figures.
const CLIENTS: [[&str; 2]; 3] =
    [["Java", "java"], ["librdkafka", "librdkafka"], ["idempotent librdkafka", "idempotent"]];

type Nodes = Contestant<RefCell<Vec<Broker>>>;

/// Fails a node in each round, and brings it back before the next one.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    let mut contestants = Vec::new();
    for &kind in &bench.options.kinds {
        // Timeouts determine the result, so Kafka needs no warm-up.
        let nodes = bench.cluster(kind, &["min.insync.replicas=2"])?;
        contestants.push(Contestant::new(&kind.to_string(), RefCell::new(nodes), Vec::new()));
    }
    run_kill(bench, report, &contestants);
    run_hangs(bench, report, &contestants);
    Ok(())
}

/// Measures the pause after a `kill -9`. The load generator kills the node, and reports its index.
fn run_kill(bench: &Bench<'_>, report: &mut Report, contestants: &[Nodes]) {
    report.text(
        "Three nodes lead six partitions with three replicas and `min.insync.replicas=2`. A producer writes to each\n\
         partition every 10 ms with `acks=all`, and retries after an error or half a second. The pause is the\n\
         longest time between two acknowledgments of any partition.",
    );
    report.table(&["failure", "pause, ms"]);

    let mut topic_count = 0;
    bench.case(report, KILL, |report| {
        let medians = compare::measure(bench, report, KILL, contestants, |contestant, _| {
            let mut nodes = contestant.subject.borrow_mut();

            // This restarts the node that the previous round has killed.
            broker::start_all(&mut nodes)?;

            topic_count += 1;
            let target = format!("{} --topic failover{topic_count} --partitions 6", broker::target(&nodes));
            bench.load(&format!("create {target}"))?;
            let figures = bench.load(&format!("failover {target}"))?;

            nodes.iter().for_each(Broker::record_longest_step);
            nodes[figures.get("node_index") as usize].kill()?;
            Ok(figures)
        })?;

        report.row(KILL, &[medians.pair("gap_ms", Cell::costs)]);
        Ok(())
    });
}

/// Measures the pause of each real client in each of [`HANGS`].
fn run_hangs(bench: &Bench<'_>, report: &mut Report, contestants: &[Nodes]) {
    report.text(
        "A node that hangs (SIGSTOP) keeps its connections open, like a machine that has lost power or its network.\n\
         Here the producers are real clients with their default configs, and send 300 records per second. On the\n\
         partitions that the node led, a client waits for its own request timeout, unless a broker can make it\n\
         refresh its metadata.",
    );
    report.table(&["failure and client", "other leaders' partitions, ms", "its own partitions, ms"]);

    let mut topic_count = 0;
    for [case, role] in HANGS {
        bench.case(report, case, |report| {
            let medians = compare::measure(bench, report, case, contestants, |contestant, _| {
                let mut nodes = contestant.subject.borrow_mut();
                broker::start_all(&mut nodes)?;
                topic_count += 1;
                hang(bench, &nodes, role, &format!("hang{topic_count}-"))
            })?;

            for [client, prefix] in CLIENTS {
                let cells = ["others", "own"]
                    .map(|partitions| medians.pair(&format!("{prefix}_{partitions}"), Cell::costs));
                report.row(&format!("{case}, {client}"), &cells);
            }
            Ok(())
        });
    }
}

/// Runs the clients of `compat` through one hang.
fn hang(bench: &Bench<'_>, nodes: &[Broker], role: &str, topic_prefix: &str) -> anyhow::Result<Figures> {
    let compat = crate::root().join("compat");
    let join = |field: fn(&Broker) -> String| nodes.iter().map(field).collect::<Vec<_>>().join(",");

    let output =
        Command::new(crate::python::install("pytest", &compat.join("requirements.txt"))?.join("python"))
            .args(["-m", "ottla_compat.lib.hangs", &join(|node| node.address.clone())])
            .args([&join(|node| node.pid().to_string()), role, topic_prefix])
            .env("PYTHONPATH", compat)
            .env("OTTLA_CACHE", std::path::absolute(crate::cache_dir())?)
            .current_dir(&bench.dir)
            .stderr(Stdio::inherit())
            .output()?;

    ensure!(output.status.success(), "the clients have failed");
    Figures::parse(&String::from_utf8(output.stdout)?)
}
