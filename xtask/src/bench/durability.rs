//! The cost of syncing before the acknowledgement. It compares the three modes of `ack.durability` with
//! Apache Kafka with and without `flush.messages=1`, and synchronous single messages with ActiveMQ Artemis.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;

use super::Bench;
use super::broker::{Broker, Kind};
use super::results::Results;

/// A durability guarantee, and the broker config that provides it.
struct Mode {
    name: &'static str,
    config: Option<&'static str>,
}

const OTTLA: [Mode; 3] = [
    Mode { name: "page cache", config: Some("ack.durability=replicated") },
    Mode { name: "synced", config: Some("ack.durability=synced") },
    Mode { name: "auto", config: Some("ack.durability=auto") },
];
const KAFKA: [Mode; 2] = [
    Mode { name: "page cache", config: None },
    Mode { name: "synced", config: Some("log.flush.interval.messages=1") },
];

/// A case: name; partitions, connections and requests in flight per connection; number of requests; records
/// per request and their size; reported metrics.
type Case = (&'static str, [u32; 3], u64, [u32; 2], &'static [&'static str]);
const CASES: [Case; 4] = [
    ("64 KB batches", [4, 4, 8], 24_000, [62, 1024], &["mb_per_s", "p50_ms", "p99_ms", "cpu_s_per_gb"]),
    // Five requests in flight is the default of Kafka's producer.
    (
        "64 KB batches of 16 producers",
        [4, 16, 5],
        24_000,
        [62, 1024],
        &["mb_per_s", "p50_ms", "cpu_s_per_gb"],
    ),
    ("one record, 1 connection", [1, 1, 1], 3_000, [1, 1024], &["p50_ms", "p99_ms", "requests_per_s"]),
    ("one record, 10 connections", [1, 10, 1], 15_000, [1, 1024], &["requests_per_s", "p50_ms", "p99_ms"]),
];
/// Numbers of producers that each send one 1 KiB message at a time.
const PRODUCERS: [u32; 2] = [1, 10];
const MESSAGE_SECONDS: f64 = 6.0;
const MESSAGE_METRICS: [&str; 3] = ["messages_per_s", "p50_ms", "p99_ms"];

/// Measures the disk without a broker. Call it right before the broker's run, because the speed of a cloud
/// disk changes by the minute.
fn limits(bench: &Bench<'_>, results: &mut Results) -> anyhow::Result<()> {
    let file = bench.dir.join("limit");
    let printed = bench.load(&["disk", "--file", &file.to_string_lossy(), "--bytes", "1000000000"])?;
    results.limit("sequential writes, synced", "mb_per_s", &printed);
    results.limit("fdatasync of 1 KiB", "p50_ms", &printed);
    std::fs::remove_file(file)?;
    Ok(())
}

/// Measures a program without clients that appends and syncs as a broker must with this case's requests in
/// flight: one half is synced while the other half arrives.
fn limit_of_syncs(bench: &Bench<'_>, results: &mut Results, name: &str, case: &Case) -> anyhow::Result<()> {
    let (_, [partitions, connections, depth], _, [records, size], _) = case;
    if *records == 1 {
        return Ok(());
    }
    let file = bench.dir.join("limit");
    let together = (connections * depth / partitions / 2).to_string();
    let (files, size) = (partitions.to_string(), (records * size).to_string());
    let printed = bench.load(
        &[
            &["appends", "--file", &file.to_string_lossy(), "--bytes", "1000000000"][..],
            &["--files", &files, "--size", &size, "--together", &together],
        ]
        .concat(),
    )?;
    results.limit(&format!("durability: {name}"), "mb_per_s", &printed);
    Ok(())
}

pub fn run(bench: &Bench<'_>, kind: Kind, results: &mut Results) -> anyhow::Result<()> {
    let modes = if kind == Kind::Ottla { &OTTLA[..] } else { &KAFKA[..] };
    for mode in modes {
        // Delete each round's files before the next round starts, because deletion also keeps the disk busy.
        let configs = ["log.segment.delete.delay.ms=500"].into_iter().chain(mode.config);
        let configs: Vec<&str> = configs.collect();
        let broker = bench.broker_with(kind, &configs)?;
        for full_case in &CASES {
            let (case, shape, requests, records, metrics) = full_case;
            let name = format!("{case}, {}", mode.name);
            for round in 0..=bench.options.repetitions {
                if !bench.is_selected(&name) {
                    continue;
                }
                bench.quiesce()?;
                if round > 0 && kind == Kind::Ottla && mode.name == "synced" {
                    limits(bench, results)?;
                    limit_of_syncs(bench, results, &name, full_case)?;
                }
                let topic = format!("durable-{}-{round}", shape.iter().sum::<u32>());
                let printed = send(bench, &broker, &topic, *shape, *requests, *records)?;
                if round > 0 {
                    results.measured("durability", &name, kind, &printed, metrics);
                }
                bench.load(&["delete", "--broker", &broker.address, "--topic", &topic])?;
                std::thread::sleep(Duration::from_secs(1));
            }
        }
    }
    Ok(())
}

fn send(
    bench: &Bench<'_>,
    broker: &Broker,
    topic: &str,
    [partitions, connections, depth]: [u32; 3],
    requests: u64,
    [records, size]: [u32; 2],
) -> anyhow::Result<Value> {
    let partitions = partitions.to_string();
    let address = &broker.address;
    bench.load(&["create", "--broker", address, "--topic", topic, "--partitions", &partitions])?;
    let numbers = [
        connections.into(),
        depth.into(),
        bench.scaled(requests),
        records.into(),
        size.into(),
        broker.pid.into(),
    ];
    let [connections, depth, requests, records, size, pid] = numbers.map(|number: u64| number.to_string());
    let mut arguments = vec!["produce", "--broker", address, "--topic", topic, "--acks", "-1", "--each", "1"];
    arguments.extend(["--partitions", &partitions, "--connections", &connections, "--depth", &depth]);
    arguments.extend(["--requests", &requests, "--records", &records, "--size", &size, "--pid", &pid]);
    bench.load(&arguments)
}

/// Runs synchronous Java producers and returns their JSON output, one value per round.
fn messages(
    bench: &Bench<'_>,
    client: &str,
    address: &str,
    producers: u32,
    more: &[&str],
) -> anyhow::Result<Vec<Value>> {
    let seconds = (MESSAGE_SECONDS * bench.options.scale).max(2.0).to_string();
    let (producers, rounds) = (producers.to_string(), bench.options.repetitions.to_string());
    let output = Command::new(crate::root().join("bench/durable/run"))
        .args([client, address, &producers, &seconds, &rounds, "1024"])
        .args(more)
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    printed
        .lines()
        .map(|line| serde_json::from_str(line).context("the producers did not print JSON"))
        .collect()
}

/// Measures messages that are sent and synced one at a time. The brokers and ActiveMQ Artemis run back to
/// back, because the speed of a cloud disk varies. Each broker is fresh, because deleting gigabytes keeps the
/// disk busy for a while.
pub fn one_at_a_time(bench: &Bench<'_>, results: &mut Results) -> anyhow::Result<()> {
    for producers in PRODUCERS {
        let plural = if producers == 1 { "" } else { "s" };
        let name = format!("one message at a time, {producers} Java producer{plural}, synced");
        if !bench.is_selected(&name) {
            continue;
        }
        let mut add = |kind, printed: Vec<Value>| {
            for printed in printed {
                results.measured("durability", &name, kind, &printed, &MESSAGE_METRICS);
            }
        };
        for &kind in &bench.options.kinds {
            let modes = if kind == Kind::Ottla { &OTTLA[..] } else { &KAFKA[..] };
            let config = modes.iter().find(|mode| mode.name == "synced").and_then(|mode| mode.config);
            let broker = bench.broker_with(kind, config.as_slice())?;
            add(kind, messages(bench, "kafka", &broker.address, producers, &["messages"])?);
        }
        let artemis = Artemis::start(bench)?;
        add(Kind::Artemis, messages(bench, "artemis", &artemis.address, producers, &[])?);
    }
    Ok(())
}

/// A running Artemis broker. Dropping it kills it and deletes its data.
struct Artemis {
    process: Child,
    address: String,
    dir: std::path::PathBuf,
}

impl Artemis {
    fn start(bench: &Bench<'_>) -> anyhow::Result<Self> {
        let (dir, port) = (bench.dir.join("artemis"), bench.options.port);
        let mut process = Command::new(crate::root().join("bench/durable/run"))
            .args(["serve", &dir.to_string_lossy(), &port.to_string()])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let output = process.stdout.take().context("no output")?;
        let artemis = Self { process, address: format!("127.0.0.1:{port}"), dir };
        let ready =
            BufReader::new(output).lines().map_while(Result::ok).find(|line| line.starts_with("ready"));
        println!("artemis is {}", ready.context("Artemis failed to start")?);
        Ok(artemis)
    }
}

impl Drop for Artemis {
    fn drop(&mut self) {
        // A failed cleanup must not hide the result.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}
