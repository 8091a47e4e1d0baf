//! The suite `connections`: throughput with 10,000 connections relative to 100, and memory when idle.

use std::slice;

use super::broker::{self, Kind};
use super::compare::{self, Contestant};
use super::figures::Figures;
use super::report::Report;
use super::{Bench, machine};

const FEW: u64 = 100;
const MANY: u64 = 10_000;
/// Number of producers of each partition, and of its consumers. It is the same in all cases, because every
/// append completes the long polls of all consumers of its partition.
const CLIENTS_PER_PARTITION: u64 = 5;
const SECONDS: f64 = 4.0;

/// The connections of one case.
struct Clients {
    /// Number of producers and consumers, half each.
    active: u64,
    /// Number of further consumers, which wait on a partition without records.
    parked: u64,
}

/// Measures the cases in alternating rounds, each on a fresh broker.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    let many = bench.scaled(MANY).max(FEW);
    let cases = [
        (format!("{FEW} connections"), Clients { active: FEW, parked: 0 }),
        (
            format!("{FEW}, and {} long polls without records", many - FEW),
            Clients { active: FEW, parked: many - FEW },
        ),
        (format!("{many} active connections"), Clients { active: many, parked: 0 }),
    ];
    let cases = cases.map(|(name, clients)| Contestant::new(&name, clients, Vec::new()));
    let medians = compare::measure(bench, report, "clients", &cases, |case, _| round(bench, &case.subject))?;

    report.text(&format!(
        "Half of the active connections produce one record at a time with `acks=1`, and half long-poll. Each\n\
         partition has {CLIENTS_PER_PARTITION} of each in all cases, so the number of partitions grows with that of the connections. A\n\
         record counts once all its consumers have it. CPU time is per request; the client has one thread."
    ));
    report.table(&[
        "case",
        "records/s",
        "requests/s",
        "broker CPU, µs",
        "client CPU, µs",
        "ratio of records/s",
    ]);

    // The first case, with few connections, is the base of the ratios.
    let base = medians.get(&cases[0].name, "records_per_s");
    for (index, case) in cases.iter().enumerate() {
        let names = ["records_per_s", "requests_per_s", "cpu_us", "client_cpu_us"];
        let mut cells = Vec::from(names.map(|name| medians.median(&case.name, name).into()));
        if index > 0 {
            let ratio = medians.get(&case.name, "records_per_s") / base;
            cells.push(ratio.into());
        }
        report.row(&case.name, &cells);
    }

    let nodes = [bench.broker(Kind::Ottla, &[])?];
    let kb = bench
        .load(&format!("idle {} --connections {many}", broker::target(&nodes)))?
        .get("kb_per_connection");
    report.table(&["case", "resident memory per connection, without the kernel's, KB"]);
    report.row(&format!("{many} idle connections"), &[kb.into()]);
    Ok(())
}

/// Measures one round of `clients` on a new broker.
fn round(bench: &Bench<'_>, clients: &Clients) -> anyhow::Result<Figures> {
    machine::quiesce(0);
    let mut broker = bench.broker(Kind::Ottla, &[])?;
    broker.has_many_files = true;

    let target = broker::target(slice::from_ref(&broker)) + " --topic clients";
    let partitions = clients.active / 2 / CLIENTS_PER_PARTITION;

    // The extra partition gets no records. The parked consumers wait on it.
    bench.load(&format!("create {target} --partitions {}", partitions + 1))?;

    let parked = clients.parked;
    let seconds = bench.scaled_seconds(SECONDS);
    bench.load(&format!(
        "clients {target} --partitions {partitions} --each {CLIENTS_PER_PARTITION} --parked {parked} --seconds {seconds}"
    ))
}
