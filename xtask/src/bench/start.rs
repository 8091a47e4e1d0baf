//! The suite `start`: the time until a node or a cluster serves clients, and its memory when idle.

use std::thread;
use std::time::Duration;

use super::broker::{self, Broker, Kind};
use super::compare::{self, Contestant};
use super::figures::Figures;
use super::report::{Cell, Report};
use super::{Bench, machine};

/// Time between the start and the measurement of the memory.
const IDLE_SECONDS: f64 = 2.0;

/// Measures one node and three.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "A start lasts from the start of the processes, on formatted directories, until every node lists all\n\
         nodes in a Metadata response. The restart follows a clean stop, with one topic. Memory is the largest\n\
         resident size of a node, two seconds after the first start.",
    );
    report.table(&["case", "first start, ms", "idle memory, MB", "restart, ms"]);
    let contestant = |kind: &Kind| Contestant::new(&kind.to_string(), *kind, Vec::new());
    let contestants: Vec<_> = bench.options.kinds.iter().map(contestant).collect();
    for (case, round) in [("one node", one_node as fn(&Bench<'_>, Kind) -> _), ("three nodes", three_nodes)] {
        bench.case(report, case, |report| {
            let medians = compare::measure(bench, report, case, &contestants, |contestant, _| {
                machine::quiesce(0);
                round(bench, contestant.subject)
            })?;
            report
                .row(case, &["start_ms", "rss_mb", "restart_ms"].map(|name| medians.pair(name, Cell::costs)));
            Ok(())
        });
    }
    Ok(())
}

fn one_node(bench: &Bench<'_>, kind: Kind) -> anyhow::Result<Figures> {
    let mut nodes = [bench.broker(kind, &[])?];
    let figures = after_start(bench, &nodes)?;
    bench.load(&format!("create {} --topic one --partitions 1", broker::target(&nodes)))?;
    nodes[0].stop()?;
    nodes[0].start()?;
    Ok(figures.with("restart_ms", nodes[0].ready_seconds * 1000.0))
}

fn three_nodes(bench: &Bench<'_>, kind: Kind) -> anyhow::Result<Figures> {
    after_start(bench, &bench.cluster(kind, &[])?)
}

fn after_start(bench: &Bench<'_>, nodes: &[Broker]) -> anyhow::Result<Figures> {
    thread::sleep(Duration::from_secs_f64(bench.scaled_seconds(IDLE_SECONDS)));
    let seconds = nodes.iter().map(|node| node.ready_seconds).fold(0.0, f64::max);
    Ok(Figures::default().with("start_ms", seconds * 1000.0).with("rss_mb", broker::rss_mb_max(nodes)?))
}
