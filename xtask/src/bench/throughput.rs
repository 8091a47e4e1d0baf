//! The suites that put a steady load on both brokers: `acks-all`, `plaintext`, `tls` and `cluster`. They
//! differ only in their nodes and their lists of cases.

use super::Bench;
use super::broker::{self, Kind};
use super::compare::{self, Medians};
use super::figures::Median;
use super::report::{Cell, Report};
use super::workload::{Acks, Case, Load, Setup, Shape, Testbed};

const BATCHES_16_KB: Shape =
    Shape { partitions: 4, connections: 2, depth: 4, each: 1, records: 140, size: 100 };
const BATCHES_64_KB: Shape = Shape { records: 60, size: 1024, ..BATCHES_16_KB };
const BATCHES_1_MB: Shape = Shape { records: 950, size: 1024, ..BATCHES_16_KB };
const ONE_RECORD: Shape = Shape { connections: 64, depth: 1, records: 1, ..BATCHES_16_KB };
const MANY_PARTITIONS: Shape =
    Shape { partitions: 200, connections: 4, each: 50, records: 10, ..BATCHES_16_KB };

const ACKS_ALL: &[Case] = &[
    Case::new("16 KB batches", Load::Produce(BATCHES_16_KB, Acks::All)),
    Case::new("64 KB batches", Load::Produce(BATCHES_64_KB, Acks::All)),
    Case::new("one record, 64 connections", Load::Produce(ONE_RECORD, Acks::All)),
    Case::new("200 partitions, 50 in a request", Load::Produce(MANY_PARTITIONS, Acks::All)),
    Case::new("Java producer", Load::JavaProducer(Acks::All)),
    synced("16 KB batches, Kafka syncs", Load::Produce(BATCHES_16_KB, Acks::All)),
    synced("64 KB batches, Kafka syncs", Load::Produce(BATCHES_64_KB, Acks::All)),
    synced("one record, 64 connections, Kafka syncs", Load::Produce(ONE_RECORD, Acks::All)),
    synced("200 partitions, 50 in a request, Kafka syncs", Load::Produce(MANY_PARTITIONS, Acks::All)),
    synced("Java producer, Kafka syncs", Load::JavaProducer(Acks::All)),
];

const fn synced(name: &'static str, load: Load) -> Case {
    Case { kafka_config: Some("flush.messages=1"), ..Case::new(name, load) }
}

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
    Case::new("Java producer, acks=1", Load::JavaProducer(Acks::One)),
    Case::new("end to end, acks=1", Load::EndToEnd(Acks::One)),
    Case::new("end to end, acks=all", Load::EndToEnd(Acks::All)),
];

const TLS: &[Case] = &[
    Case::new("16 KB batches, acks=1", Load::Produce(BATCHES_16_KB, Acks::One)),
    Case::new("16 KB batches, acks=all", Load::Produce(BATCHES_16_KB, Acks::All)),
    Case::new("fetch of 64 KB batches", Load::Fetch(BATCHES_64_KB)),
    Case::new("Java producer, acks=all", Load::JavaProducer(Acks::All)),
];

/// Two partitions and two connections for each node.
const CLUSTER_16_KB: Shape = Shape { partitions: 6, connections: 6, ..BATCHES_16_KB };

const CLUSTER: &[Case] = &[
    replicated("16 KB batches, acks=all", Load::Produce(CLUSTER_16_KB, Acks::All)),
    Case::new("16 KB batches, acks=all, min.insync.replicas=1", Load::Produce(CLUSTER_16_KB, Acks::All)),
    replicated("16 KB batches, acks=1", Load::Produce(CLUSTER_16_KB, Acks::One)),
    replicated("Java producer, acks=all", Load::JavaProducer(Acks::All)),
    replicated("end to end, acks=all", Load::EndToEnd(Acks::All)),
    replicated("end to end, from a follower", Load::FollowerRead),
];

const fn replicated(name: &'static str, load: Load) -> Case {
    Case { config: Some("min.insync.replicas=2"), ..Case::new(name, load) }
}

/// Measures one node at the default of every current client.
pub fn acks_all(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "Ottla syncs before it acknowledges. Kafka does so only in the rows that say so, with `flush.messages=1`.\n\
         The *limit* is the rate at which the disk alone can write and sync the requests in flight.",
    );
    run(bench, report, Setup::OneNode, ACKS_ALL)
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

/// Returns the columns of a case's table.
fn columns(case: &Case) -> &'static [&'static str] {
    match case.load {
        Load::EndToEnd(_) => &["2,000 records/s of 1 KiB", "p50, ms", "p99, ms", "p99.9, ms"],
        Load::FollowerRead => &["a quiet partition", "p50, ms"],
        _ => &["load", "MB/s", "requests/s", "Ottla ÷ Kafka", "p99, ms", "CPU s/GB", "limit, MB/s"],
    }
}

fn cells(case: &Case, medians: &Medians) -> Vec<Cell> {
    match case.load {
        Load::EndToEnd(_) => {
            ["p50_ms", "p99_ms", "p999_ms"].map(|name| medians.pair(name, Cell::costs)).into()
        }
        Load::FollowerRead => vec![medians.pair("p50_ms", Cell::costs)],
        _ => vec![
            medians.pair("mb_per_s", Cell::rates),
            medians.pair("requests_per_s", Cell::rates),
            medians.pair("mb_per_s", |ottla, kafka| {
                if ottla.overlaps(kafka) {
                    "within the spread".into()
                } else {
                    (ottla.value / kafka.value).into()
                }
            }),
            medians.pair("p99_ms", Cell::costs),
            medians.pair("cpu_s_per_gb", Cell::costs),
            medians.pair("limit_mb_per_s", |ottla, _| ottla).into(),
        ],
    }
}

/// Measures `cases`, and then the memory.
fn run(bench: &Bench<'_>, report: &mut Report, setup: Setup, cases: &[Case]) -> anyhow::Result<()> {
    let testbed = Testbed::start(bench, setup)?;
    let mut jit_share = 0.0_f64;
    let mut rising = Vec::new();

    // Consecutive cases with the same columns share a table.
    for group in cases.chunk_by(|one, next| columns(one) == columns(next)) {
        report.table(columns(&group[0]));
        for case in group {
            bench.case(report, case.name, |report| {
                let medians = testbed.measure(report, case)?;
                report.row(case.name, &cells(case, &medians));
                jit_share = jit_share.max(medians.pair("jit_share", |_, kafka| kafka.value));
                if !medians.is_steady {
                    rising.push(format!("\"{}\"", case.name));
                }
                Ok(())
            });
        }
    }

    let rss_mb = |kind| testbed.nodes(kind).map_or(Ok(f64::NAN), broker::rss_mb_max).map(Median::from);
    report.table(&["after all loads", "MB"]);
    report.row("resident memory of a node", &[Cell::costs(rss_mb(Kind::Ottla)?, rss_mb(Kind::Kafka)?)]);

    if testbed.nodes(Kind::Kafka).is_some() {
        report.text(&compare::describe_warm_up(&rising, jit_share));
    }
    Ok(())
}
