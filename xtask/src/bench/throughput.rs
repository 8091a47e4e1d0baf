//! The suites that put a steady load on both brokers: `acks-all`, `plaintext`, `tls` and `cluster`. They
//! differ only in their nodes and their lists of cases.

use super::Bench;
use super::broker::{self, Kind};
use super::compare::Medians;
use super::report::{Cell, Goal, Report, short};
use super::workload::{Acks, Case, Load, Setup, Shape, Testbed};

const BATCHES_16_KB: Shape =
    Shape { partitions: 4, connections: 2, depth: 4, each: 1, records: 140, size: 100 };
const BATCHES_64_KB: Shape = Shape { records: 60, size: 1024, ..BATCHES_16_KB };
const BATCHES_1_MB: Shape = Shape { records: 950, size: 1024, ..BATCHES_16_KB };
const ONE_RECORD: Shape = Shape { connections: 64, depth: 1, records: 1, ..BATCHES_16_KB };
const MANY_PARTITIONS: Shape =
    Shape { partitions: 200, connections: 4, each: 50, records: 10, ..BATCHES_16_KB };

/// The loads of `acks-all`, and the goals for Ottla's throughput as a multiple of Kafka's.
const ACKS_ALL: [(&str, Shape, f64); 4] = [
    ("16 KB batches", BATCHES_16_KB, 1.0),
    ("64 KB batches", BATCHES_64_KB, 1.0),
    ("one record, 64 connections", ONE_RECORD, 1.5),
    ("200 partitions, 50 in a request", MANY_PARTITIONS, 1.2),
];

const PLAINTEXT: &[Case] = &[
    Case::new("16 KB batches, acks=1", Load::Produce(BATCHES_16_KB, Acks::One)),
    Case {
        ottla_config: Some("ack.durability=replicated"),
        ..Case::new(
            "16 KB batches, acks=all, ack.durability=replicated",
            Load::Produce(BATCHES_16_KB, Acks::All),
        )
    },
    Case::new("1 MB batches, acks=all", Load::Produce(BATCHES_1_MB, Acks::All)),
    Case::new("one record, 64 connections, acks=1", Load::Produce(ONE_RECORD, Acks::One)),
    Case::new("fetch of 64 KB batches", Load::Fetch(BATCHES_64_KB)),
    Case::new("Java producer, acks=all", Load::JavaProducer),
    Case::new("end to end, acks=1", Load::EndToEnd(Acks::One)),
    Case::new("end to end, acks=all", Load::EndToEnd(Acks::All)),
];

const TLS: &[Case] = &[
    Case::new("16 KB batches, acks=1", Load::Produce(BATCHES_16_KB, Acks::One)),
    Case::new("16 KB batches, acks=all", Load::Produce(BATCHES_16_KB, Acks::All)),
    Case::new("fetch of 64 KB batches", Load::Fetch(BATCHES_64_KB)),
];

/// Two partitions and two connections for each node.
const CLUSTER_16_KB: Shape = Shape { partitions: 6, connections: 6, ..BATCHES_16_KB };

const CLUSTER: &[Case] = &[
    replicated("16 KB batches, acks=all", Load::Produce(CLUSTER_16_KB, Acks::All)),
    Case::new("16 KB batches, acks=all, min.insync.replicas=1", Load::Produce(CLUSTER_16_KB, Acks::All)),
    replicated("16 KB batches, acks=1", Load::Produce(CLUSTER_16_KB, Acks::One)),
    replicated("Java producer, acks=all", Load::JavaProducer),
    replicated("end to end, acks=all", Load::EndToEnd(Acks::All)),
];

const fn replicated(name: &'static str, load: Load) -> Case {
    Case { config: Some("min.insync.replicas=2"), ..Case::new(name, load) }
}

/// Measures one node at the default of every current client, with goals and the limit of the disk.
pub fn acks_all(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "Ottla syncs before it acknowledges, and Kafka does not. The goals are a multiple of Kafka's throughput,\n\
         and a p99 no worse than Kafka's. The *limit* is the rate at which the disk alone can write and sync the\n\
         requests in flight; *one sync* is its time for all of them at once.",
    );
    let testbed = Testbed::start(bench, Setup::OneNode)?;
    report.table(&[
        "load",
        "requests/s",
        "MB/s",
        "Ottla ÷ Kafka",
        "goal",
        "p99, ms",
        "CPU s/GB",
        "in flight",
        "one sync, ms",
        "limit, requests/s",
        "limit ÷ Kafka",
    ]);
    let mut jit_share = 0.0_f64;
    for (name, shape, goal) in ACKS_ALL {
        bench.case(report, name, |report| {
            let medians = testbed.measure(report, &Case::new(name, Load::Produce(shape, Acks::All)))?;
            let (ratio, limit) = (ratio(&medians), medians.pair("limit_requests_per_s", |ottla, _| ottla));
            let kilobytes = (shape.in_flight() * shape.request_size()) as f64 / 1000.0;
            let cells = [
                medians.pair("requests_per_s", Cell::rates),
                medians.pair("mb_per_s", Cell::rates),
                ratio.into(),
                Goal::AtLeast(goal).check(ratio),
                medians.pair("p99_ms", Cell::costs),
                medians.pair("cpu_s_per_gb", Cell::costs),
                format!("{} requests, {kilobytes:.0} KB", shape.in_flight()).as_str().into(),
                medians.pair("sync_ms", |ottla, _| ottla).into(),
                limit.into(),
                medians.pair("requests_per_s", |_, kafka| limit / kafka).into(),
            ];
            report.row(name, &cells);
            jit_share = jit_share.max(medians.pair("jit_share", |_, kafka| kafka));
            Ok(())
        });
    }
    finish(report, &testbed, jit_share)
}

/// Measures one node with further loads.
pub fn plaintext(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "With `acks=all` Ottla syncs and Kafka does not, unless the row sets `ack.durability`. The *limit* is that\n\
         of the disk where Ottla syncs, and otherwise that of one thread which only moves the bytes.",
    );
    run(bench, report, Setup::OneNode, PLAINTEXT)
}

/// Measures one node over TLS.
pub fn tls(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report
        .text("TLS 1.3 with AES-256-GCM. With `acks=all` Ottla syncs, and the *limit* is that of the disk.");
    run(bench, report, Setup::Tls, TLS)
}

/// Measures three nodes.
pub fn cluster(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "Topics have three replicas and `min.insync.replicas=2`, with which neither broker waits for a sync. With\n\
         `min.insync.replicas=1`, the default of both, Ottla does. CPU time is the sum over all nodes.",
    );
    run(bench, report, Setup::ThreeNodes, CLUSTER)
}

/// Measures `cases`, of which those with [`Load::EndToEnd`] must be last.
fn run(bench: &Bench<'_>, report: &mut Report, setup: Setup, cases: &[Case]) -> anyhow::Result<()> {
    let testbed = Testbed::start(bench, setup)?;
    let is_end_to_end = |case: &Case| matches!(case.load, Load::EndToEnd(_));
    let mut jit_share = 0.0_f64;
    for group in cases.chunk_by(|one, next| is_end_to_end(one) == is_end_to_end(next)) {
        report.table(if is_end_to_end(&group[0]) {
            &["2,000 records/s of 1 KiB", "p50, ms", "p99, ms", "p99.9, ms"]
        } else {
            &["load", "MB/s", "requests/s", "Ottla ÷ Kafka", "p99, ms", "CPU s/GB", "limit, MB/s"]
        });
        for case in group {
            bench.case(report, case.name, |report| {
                let medians = testbed.measure(report, case)?;
                if is_end_to_end(case) {
                    let cells = ["p50_ms", "p99_ms", "p999_ms"].map(|name| medians.pair(name, Cell::costs));
                    report.row(case.name, &cells);
                } else {
                    report.row(case.name, &throughput_cells(&medians));
                }
                jit_share = jit_share.max(medians.pair("jit_share", |_, kafka| kafka));
                Ok(())
            });
        }
    }
    finish(report, &testbed, jit_share)
}

fn throughput_cells(medians: &Medians) -> [Cell; 6] {
    [
        medians.pair("mb_per_s", Cell::rates),
        medians.pair("requests_per_s", Cell::rates),
        ratio(medians).into(),
        medians.pair("p99_ms", Cell::costs),
        medians.pair("cpu_s_per_gb", Cell::costs),
        medians.pair("limit_mb_per_s", |ottla, _| ottla).into(),
    ]
}

/// Returns Ottla's throughput as a multiple of Kafka's.
fn ratio(medians: &Medians) -> f64 {
    medians.pair("mb_per_s", |ottla, kafka| ottla / kafka)
}

/// Reports the memory after all cases, and the largest median of Kafka's `jit_share`.
fn finish(report: &mut Report, testbed: &Testbed<'_>, jit_share: f64) -> anyhow::Result<()> {
    let rss_mb = |kind| testbed.nodes(kind).map_or(Ok(f64::NAN), broker::rss_mb_max);
    report.table(&["after all loads", "MB"]);
    report.row("resident memory of a node", &[Cell::costs(rss_mb(Kind::Ottla)?, rss_mb(Kind::Kafka)?)]);
    if testbed.nodes(Kind::Kafka).is_some() {
        let percent = short(jit_share * 100.0);
        report.text(&format!(
            "In its least warm case, Kafka's JIT compiler used {percent} % of a core per node."
        ));
    }
    Ok(())
}
