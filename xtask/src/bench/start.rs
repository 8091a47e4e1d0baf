//! The suite `start`: the time until a node serves clients, and its memory when idle.

use std::thread;
use std::time::Duration;

use super::broker::Kind;
use super::compare::{self, Contestant};
use super::figures::Figures;
use super::report::{Cell, Report};
use super::{Bench, machine};

const CASE: &str = "one node";
/// Time between the start and the measurement of the memory.
const IDLE_SECONDS: f64 = 2.0;

/// Starts a new node in each round.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "A start lasts from the start of the process, on a formatted directory, until a Metadata response lists\n\
         the node. The restart follows a clean stop, with one topic. Memory is the resident size two seconds after\n\
         the first start.",
    );
    report.table(&["case", "first start, ms", "idle memory, MB", "restart, ms"]);

    let contestants: Vec<_> = bench
        .options
        .kinds
        .iter()
        .map(|&kind| Contestant::new(&kind.to_string(), kind, Vec::new()))
        .collect();

    bench.case(report, CASE, |report| {
        let medians = compare::measure(bench, report, CASE, &contestants, |contestant, _| {
            round(bench, contestant.subject)
        })?;
        report.row(CASE, &["start_ms", "rss_mb", "restart_ms"].map(|name| medians.pair(name, Cell::costs)));
        Ok(())
    });
    Ok(())
}

fn round(bench: &Bench<'_>, kind: Kind) -> anyhow::Result<Figures> {
    machine::quiesce(0);
    let mut broker = bench.broker(kind, &[])?;
    thread::sleep(Duration::from_secs_f64(bench.scaled_seconds(IDLE_SECONDS)));
    let figures =
        Figures::default().with("start_ms", broker.ready_seconds * 1000.0).with("rss_mb", broker.rss_mb()?);

    bench.load(&format!("create --broker {} --topic one --partitions 1", broker.address))?;
    broker.stop()?;
    broker.start()?;
    Ok(figures.with("restart_ms", broker.ready_seconds * 1000.0))
}
