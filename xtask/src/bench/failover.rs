//! The suite `failover`: the pause that producers see when one of three nodes fails.

use std::cell::RefCell;

use rustix::process::Signal;

use super::Bench;
use super::broker::{self, Broker};
use super::compare::{self, Contestant};
use super::report::{Cell, Report};

/// The cases: the label, and the load generator's `--node` and `--signal`.
const CASES: [[&str; 3]; 2] = [
    ["kill -9 of the node with the active controller", "controller", "kill"],
    ["another node hangs (SIGSTOP)", "other", "stop"],
];

/// Fails a node in each round, and brings it back before the next one.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "Three nodes lead six partitions with three replicas and `min.insync.replicas=2`. A producer writes to each\n\
         partition every 10 ms with `acks=all`, and retries after an error or half a second. The pause is the\n\
         longest time between two acknowledgments of any partition. A node that hangs keeps its connections open,\n\
         like a machine that has lost power or its network. The longest step can include the time of a hang.",
    );
    let mut contestants = Vec::new();
    for &kind in &bench.options.kinds {
        // Timeouts determine the result, so Kafka needs no warm-up.
        contestants.push(Contestant::new(
            &kind.to_string(),
            RefCell::new(bench.cluster(kind, &[])?),
            Vec::new(),
        ));
    }
    report.table(&["failure", "pause, ms"]);
    let mut topic_count = 0;
    for [case, node, signal] in CASES {
        bench.case(report, case, |report| {
            let medians = compare::measure(bench, report, case, &contestants, |contestant, _| {
                let mut nodes = contestant.subject.borrow_mut();
                broker::start_all(&mut nodes)?;
                topic_count += 1;
                let target =
                    format!("{} --topic failover{topic_count} --partitions 6", broker::target(&nodes));
                bench.load(&format!("create {target} --config min.insync.replicas=2"))?;
                let figures = bench.load(&format!("failover {target} --node {node} --signal {signal}"));
                nodes.iter().try_for_each(|node| node.signal(Signal::CONT))?;
                nodes.iter().for_each(Broker::record_longest_step);
                let figures = figures?;
                if signal == "kill" {
                    nodes[figures.get("node_index") as usize].kill()?;
                }
                Ok(figures)
            })?;
            report.row(case, &[medians.pair("gap_ms", Cell::costs)]);
            Ok(())
        });
    }
    Ok(())
}
