//! The suites that use the load generator, which implements the protocol itself and needs little CPU.

use std::time::Duration;

use serde_json::Value;

use super::Bench;
use super::broker::{Broker, Kind};
use super::machine;
use super::results::Results;

/// The load generator's parameters for one case.
struct Case {
    name: &'static str,
    partitions: u32,
    connections: u32,
    depth: u32,
    requests: u64,
    records: u32,
    size: u32,
    acks: &'static str,
}

const fn case(
    name: &'static str,
    [partitions, connections, depth]: [u32; 3],
    requests: u64,
    [records, size]: [u32; 2],
    acks: &'static str,
) -> Case {
    Case { name, partitions, connections, depth, requests, records, size, acks }
}

const PRODUCE: [Case; 10] = [
    case("16 KB batches of 100 B, acks 1", [1, 1, 5], 30_000, [150, 100], "1"),
    case("16 KB batches of 100 B, acks all, page cache", [1, 1, 5], 30_000, [150, 100], "-1"),
    case("16 KB batches of 100 B, acks all, synced", [1, 1, 5], 30_000, [150, 100], "-1"),
    case("64 KB batches of 100 B, acks 1", [4, 4, 5], 10_000, [600, 100], "1"),
    case("64 KB batches of 100 B, acks all, page cache", [4, 4, 5], 10_000, [600, 100], "-1"),
    case("64 KB batches of 100 B, acks all, synced", [4, 4, 5], 10_000, [600, 100], "-1"),
    case("64 KB batches of 1 KiB, acks 1", [4, 4, 5], 10_000, [62, 1024], "1"),
    case("1 MB batches of 1 KiB, acks 1", [4, 4, 3], 1_000, [950, 1024], "1"),
    case("1 MB batches of 1 KiB, acks all, page cache", [4, 4, 3], 1_000, [950, 1024], "-1"),
    case("1 MB batches of 1 KiB, acks all, synced", [4, 4, 3], 1_000, [950, 1024], "-1"),
];

/// The produce cases whose data the fetch suite reads.
const FETCHED: [&str; 2] = ["64 KB batches of 100 B, acks 1", "1 MB batches of 1 KiB, acks 1"];

const REQUESTS: [Case; 9] = [
    case("one record, 1 connection", [10, 1, 1], 40_000, [1, 100], "1"),
    case("one record, 10 connections", [10, 10, 1], 100_000, [1, 100], "1"),
    case("one record, 10 connections, acks all, page cache", [10, 10, 1], 100_000, [1, 100], "-1"),
    case("one record, 10 connections, acks all, synced", [10, 10, 1], 100_000, [1, 100], "-1"),
    case("one record, 64 connections", [10, 64, 1], 100_000, [1, 100], "1"),
    case("one record, 100 connections", [10, 100, 1], 100_000, [1, 100], "1"),
    case("one record, 512 connections", [10, 512, 1], 100_000, [1, 100], "1"),
    case("one record, 1000 connections", [10, 1000, 1], 100_000, [1, 100], "1"),
    case("20 partitions per request", [100, 5, 1], 20_000, [1, 100], "1"),
];
/// Suffixes of case names that state the durability of acks=all.
const PAGE_CACHE: &str = "page cache";
const SYNCED: &str = "synced";
/// Number of partitions per request in the last case above.
const PARTITIONS_PER_REQUEST: &str = "20";
const API_REQUESTS: u64 = 100_000;
const RATE_SECONDS: u64 = 5;

const COSTS: [&str; 6] = ["cpu_s_per_gb", "mb_per_s", "p50_ms", "p99_ms", "p999_ms", "client_cpu_s"];
const SMALL_COSTS: [&str; 6] =
    ["cpu_s_per_million", "requests_per_s", "p50_ms", "p99_ms", "p999_ms", "client_cpu_s"];

/// Creates and deletes the topics of one broker.
struct Topics<'a> {
    bench: &'a Bench<'a>,
    broker: &'a Broker,
    created: u32,
}

impl Topics<'_> {
    /// Creates the topic of a case. Apache Kafka acknowledges from the page cache, and so does Ottla in the
    /// page cache cases. In the others it keeps its default, which syncs if there is a single replica.
    fn create_for(&mut self, name: &str, partitions: u32) -> anyhow::Result<String> {
        let topic = self.create(partitions)?;
        if name.ends_with(PAGE_CACHE) && self.broker.kind() == Kind::Ottla {
            self.broker.set_topic_config(&topic, "ack.durability=replicated")?;
        }
        Ok(topic)
    }

    fn create(&mut self, partitions: u32) -> anyhow::Result<String> {
        self.created += 1;
        let name = format!("bench-{}", self.created);
        let partitions = partitions.to_string();
        let broker = &self.broker.address;
        self.bench.load(&["create", "--broker", broker, "--topic", &name, "--partitions", &partitions])?;
        Ok(name)
    }

    fn delete(&self, name: &str) -> anyhow::Result<()> {
        self.bench.load(&["delete", "--broker", &self.broker.address, "--topic", name])?;
        Ok(())
    }
}

/// Returns `true` if the case applies to this broker. The durability suite measures Kafka with syncs.
fn is_for(kind: Kind, name: &str) -> bool {
    kind == Kind::Ottla || !name.ends_with(SYNCED)
}

/// Measures several batch sizes. Each case's files are deleted before the next one starts, because deletion
/// also costs the broker time.
pub fn produce(bench: &Bench<'_>, kind: Kind, results: &mut Results) -> anyhow::Result<()> {
    let broker = bench.broker_with(kind, &["log.segment.delete.delay.ms=500"])?;
    let mut topics = Topics { bench, broker: &broker, created: 0 };
    for case in PRODUCE.iter().filter(|case| is_for(kind, case.name) && bench.is_selected(case.name)) {
        repeat(bench, "produce", case, &mut topics, results, &COSTS)?;
    }
    results.add(
        "produce",
        "memory after all cases",
        kind,
        &[("rss_mb", broker.rss_mb()?), ("rss_peak_mb", broker.rss_peak_mb()?)],
    );
    Ok(())
}

/// Measures single-record requests, and ApiVersions as the cheapest request.
pub fn requests(bench: &Bench<'_>, kind: Kind, results: &mut Results) -> anyhow::Result<()> {
    let broker = bench.broker(kind)?;
    let mut topics = Topics { bench, broker: &broker, created: 0 };
    for case in REQUESTS.iter().filter(|case| is_for(kind, case.name) && bench.is_selected(case.name)) {
        repeat(bench, "requests", case, &mut topics, results, &SMALL_COSTS)?;
    }
    let name = "ApiVersions, 10 connections";
    if bench.is_selected(name) {
        let (requests, pid) = (bench.scaled(API_REQUESTS).to_string(), broker.pid.to_string());
        for round in 0..=bench.options.repetitions {
            if round > 0 && kind == Kind::Ottla {
                machine::limit(bench, results, "requests", name)?;
            }
            let printed = bench.load(&[
                "api",
                "--broker",
                &broker.address,
                "--connections",
                "10",
                "--requests",
                &requests,
                "--pid",
                &pid,
            ])?;
            if round > 0 {
                results.measured("requests", name, kind, &printed, &SMALL_COSTS);
            }
        }
    }
    results.add(
        "requests",
        "memory after all cases",
        kind,
        &[("rss_mb", broker.rss_mb()?), ("rss_peak_mb", broker.rss_peak_mb()?)],
    );
    Ok(())
}

/// Runs a case once as a warm-up and then for the measured rounds, each on a new topic.
fn repeat(
    bench: &Bench<'_>,
    suite: &str,
    case: &Case,
    topics: &mut Topics<'_>,
    results: &mut Results,
    metrics: &[&str],
) -> anyhow::Result<()> {
    let kind = topics.broker.kind();
    for round in 0..=bench.options.repetitions {
        let topic = topics.create_for(case.name, case.partitions)?;
        if round > 0 && kind == Kind::Ottla {
            bench.quiesce()?;
            machine::limit(bench, results, suite, case.name)?;
        }
        bench.quiesce()?;
        let printed = send(bench, case, topics.broker, &topic, case.requests, &[])?;
        if round > 0 {
            results.measured(suite, case.name, kind, &printed, metrics);
        }
        topics.delete(&topic)?;
        std::thread::sleep(Duration::from_secs(1));
    }
    Ok(())
}

fn send(
    bench: &Bench<'_>,
    case: &Case,
    broker: &Broker,
    topic: &str,
    requests: u64,
    more: &[&str],
) -> anyhow::Result<Value> {
    let numbers = [
        u64::from(case.partitions),
        u64::from(case.connections),
        u64::from(case.depth),
        bench.scaled(requests),
        u64::from(case.records),
        u64::from(case.size),
        u64::from(broker.pid),
    ]
    .map(|number| number.to_string());
    let [partitions, connections, depth, requests, records, size, pid] = &numbers;
    let each = if case.partitions > 10 { PARTITIONS_PER_REQUEST } else { "1" };
    let mut arguments = vec!["produce", "--topic", topic, "--acks", case.acks];
    arguments.extend(broker.load_target());
    arguments.extend([
        "--partitions",
        partitions,
        "--connections",
        connections,
        "--depth",
        depth,
        "--each",
        each,
    ]);
    arguments.extend(["--requests", requests, "--records", records, "--size", size, "--pid", pid]);
    arguments.extend(more);
    bench.load(&arguments)
}

/// Measures reading all produced data, with one consumer per partition.
pub fn fetch(bench: &Bench<'_>, kind: Kind, results: &mut Results) -> anyhow::Result<()> {
    let broker = bench.broker(kind)?;
    fetch_cases(bench, "fetch", &mut Topics { bench, broker: &broker, created: 0 }, results)
}

/// Measures the produce cases with acks=1 and all fetch cases over TLS.
pub fn tls(bench: &Bench<'_>, kind: Kind, results: &mut Results) -> anyhow::Result<()> {
    let broker = bench.broker_with_tls(kind, &["log.segment.delete.delay.ms=500"])?;
    let mut topics = Topics { bench, broker: &broker, created: 0 };
    for case in PRODUCE.iter().filter(|case| case.acks == "1" && bench.is_selected(case.name)) {
        repeat(bench, "tls", case, &mut topics, results, &COSTS)?;
    }
    fetch_cases(bench, "tls", &mut topics, results)
}

fn fetch_cases(
    bench: &Bench<'_>,
    suite: &str,
    topics: &mut Topics<'_>,
    results: &mut Results,
) -> anyhow::Result<()> {
    let broker = topics.broker;
    let (kind, pid) = (broker.kind(), broker.pid.to_string());
    bench.quiesce()?;
    for written in PRODUCE.iter().filter(|case| FETCHED.contains(&case.name)) {
        let topic = topics.create(written.partitions)?;
        send(bench, written, broker, &topic, written.requests, &[])?;
        for (at_a_time, bytes_max) in [("1 MiB per fetch", "1048576"), ("64 KiB per fetch", "65536")] {
            let name = format!("{at_a_time}, of {}", written.name.split(", ").next().unwrap_or_default());
            for round in 0..=bench.options.repetitions {
                if !bench.is_selected(&name) {
                    continue;
                }
                let partitions = written.partitions.to_string();
                if round > 0 && kind == Kind::Ottla {
                    machine::limit(bench, results, suite, &name)?;
                }
                let mut arguments = vec!["fetch", "--topic", &topic, "--max-bytes", bytes_max, "--pid", &pid];
                arguments.extend(["--partitions", &partitions, "--connections", &partitions]);
                arguments.extend(broker.load_target());
                let printed = bench.load(&arguments)?;
                if round > 0 {
                    results.measured(suite, &name, kind, &printed, &COSTS);
                }
            }
        }
        topics.delete(&topic)?;
    }
    Ok(())
}

/// Measures latency at a constant rate, from the time at which each request was due.
pub fn rate(bench: &Bench<'_>, kind: Kind, results: &mut Results) -> anyhow::Result<()> {
    let broker = bench.broker(kind)?;
    let mut topics = Topics { bench, broker: &broker, created: 0 };
    let synced = format!("all, {SYNCED}");
    let page_cache = format!("all, {PAGE_CACHE}");
    for (rate, acks) in [(1_000_u64, "1"), (5_000, "1"), (5_000, &page_cache), (5_000, &synced)] {
        let name = format!("{rate} requests/s, one record, acks {acks}");
        if !is_for(kind, &name) || !bench.is_selected(&name) {
            continue;
        }
        let acks = if acks == "1" { "1" } else { "-1" };
        let case = case("", [10, 10, 1], rate * RATE_SECONDS, [1, 100], acks);
        let per_second = rate.to_string();
        for round in 0..=bench.options.repetitions {
            let topic = topics.create_for(&name, case.partitions)?;
            let printed = send(bench, &case, &broker, &topic, case.requests, &["--rate", &per_second])?;
            if round > 0 {
                results.measured(
                    "rate",
                    &name,
                    kind,
                    &printed,
                    &["p50_ms", "p99_ms", "p999_ms", "max_ms", "cpu_s_per_million"],
                );
            }
            topics.delete(&topic)?;
        }
    }
    Ok(())
}
