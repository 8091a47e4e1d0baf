//! The three-node suite: the cost of acks=all with three replicas and `min.insync.replicas=2`.
//!
//! The clusters of both kinds run throughout and get each load alternately, because the speed of a cloud
//! machine changes by the minute.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Instant;
use std::{fs, thread};

use anyhow::Context;
use serde_json::Value;

use super::broker::{self, Kind};
use super::results::Results;
use super::{Bench, java, machine};

const SUITE: &str = "cluster";
const TOPIC_COMMAND: &str = "org.apache.kafka.tools.TopicCommand";
/// Each of the three nodes has a client port and a controller port.
const PORTS_PER_CLUSTER: usize = 6;

/// ProducerPerformance cases: name, number of records, `batch.size`, and records per second (-1 for no
/// limit).
const PRODUCER_CASES: [(&str, u64, u64, &str); 3] = [
    ("Java producer, 64 KiB batches", 500_000, 65_536, "-1"),
    ("Java producer, 16 KiB batches", 500_000, 16_384, "-1"),
    ("Java producer, 5000 records/s", 50_000, 65_536, "5000"),
];
const RECORD_BYTES: u64 = 1_000;

/// The load generator's case. It writes in bursts that are small enough to fit in freshly touched memory.
const BURST_CASE: &str = "bursts of 64 KB batches";
const BURSTS: u64 = 5;
/// Number of requests per burst and node.
const BURST_REQUESTS: u64 = 500;
/// Number of 1 KiB records per request.
const BURST_RECORDS: u64 = 62;

/// Measures one cluster of each selected kind.
pub fn run(bench: &Bench<'_>, results: &mut Results) -> anyhow::Result<()> {
    let mut clusters = Vec::new();
    for (&kind, port) in bench.options.kinds.iter().zip((bench.options.port..).step_by(PORTS_PER_CLUSTER)) {
        clusters.push(Cluster::start(bench, kind, port, results)?);
    }
    for round in 0..=bench.options.repetitions {
        let mut add = |name, kind, figures: &[(&str, f64)]| {
            if round > 0 {
                results.add(SUITE, name, kind, figures);
            }
        };
        for (index, (name, records, batch_size, rate)) in PRODUCER_CASES.into_iter().enumerate() {
            for cluster in clusters.iter().filter(|_| bench.is_selected(name)) {
                let shape = [bench.scaled(records), RECORD_BYTES, batch_size];
                add(name, cluster.kind, &cluster.produce(&format!("load-{round}-{index}"), shape, rate)?);
            }
        }
        for cluster in clusters.iter().filter(|_| bench.is_selected(BURST_CASE)) {
            add(BURST_CASE, cluster.kind, &cluster.bursts(bench, round)?);
        }
        if round > 0 && bench.is_selected(BURST_CASE) {
            burst_limit(bench, results)?;
        }
        clusters.reverse();
    }
    for cluster in &clusters {
        for &pid in &cluster.pids {
            let figures = [("rss_mb", broker::memory_mb(pid, "VmRSS:")?)];
            results.add(SUITE, "memory per node after all cases", cluster.kind, &figures);
        }
    }
    Ok(())
}

/// Measures the minimum work for each byte of a burst: three nodes receive, checksum and write it, and the
/// leader sends it twice from its file.
fn burst_limit(bench: &Bench<'_>, results: &mut Results) -> anyhow::Result<()> {
    let file = bench.dir.join("limit");
    let (path, size) = (file.to_string_lossy(), (BURST_RECORDS * 1024).to_string());
    let requests = (3 * bench.scaled(BURST_REQUESTS)).to_string();
    let cost = |direction: &[&str]| {
        machine::touch_memory();
        let common = ["exchange", "--file", &path, "--connections", "2", "--requests", &requests];
        bench.load(&[&common[..], direction].concat())?["cpu_s_per_gb"].as_f64().context("no cpu_s_per_gb")
    };
    let written = cost(&["--depth", "5", "--request-bytes", &size, "--written", "1"])?;
    let sent = cost(&["--request-bytes", "100", "--response-bytes", &size])?;
    let limit = serde_json::json!({ "cpu_s_per_gb": 3.0 * written + 2.0 * sent });
    results.limit(&format!("{SUITE}: {BURST_CASE}"), "cpu_s_per_gb", &limit);
    Ok(fs::remove_file(&file)?)
}

/// Three running nodes, each a broker and a controller. Dropping the cluster stops them and deletes their
/// data.
struct Cluster {
    kind: Kind,
    dir: PathBuf,
    /// `bench/cluster.py`, which owns the nodes.
    launcher: Child,
    /// Process ids and client addresses of nodes 1 to 3.
    pids: Vec<u32>,
    addresses: Vec<String>,
}

impl Cluster {
    fn start(bench: &Bench<'_>, kind: Kind, port: u16, results: &mut Results) -> anyhow::Result<Self> {
        let dir = bench.dir.join(format!("{kind}-cluster"));
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        let mut command = broker::python();
        command.arg("bench/cluster.py").arg(kind.to_string()).arg(&dir).arg(port.to_string());
        let mut launcher = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = launcher.stdout.take().context("no output")?;
        let mut cluster = Self { kind, dir, launcher, pids: Vec::new(), addresses: Vec::new() };
        let line = BufReader::new(output).lines().next().context("the cluster failed to start")??;
        let started: Value = serde_json::from_str(&line)?;
        for node in started["nodes"].as_array().into_iter().flatten() {
            cluster.pids.push(node["pid"].as_u64().context("no pid")?.try_into()?);
            cluster.addresses.push(node["address"].as_str().context("no address")?.to_owned());
        }
        results.measured(SUITE, "start until the cluster has formed", kind, &started, &["ready_s"]);
        Ok(cluster)
    }

    fn topic_command(&self, arguments: &[&str]) -> anyhow::Result<()> {
        java::tool(TOPIC_COMMAND, &self.addresses.join(","), arguments).map(drop)
    }

    /// Runs ProducerPerformance on a new topic of six partitions.
    fn produce(&self, topic: &str, shape: [u64; 3], rate: &str) -> anyhow::Result<java::Figures> {
        self.topic_command(&[
            "--create",
            "--topic",
            topic,
            "--partitions",
            "6",
            "--replication-factor",
            "3",
        ])?;
        machine::touch_memory();
        let figures = java::produce(&self.addresses.join(","), &self.pids, topic, shape, "all", rate)?;
        self.topic_command(&["--delete", "--topic", topic])?;
        Ok(figures)
    }

    /// Runs one load generator per node. Each node leads both partitions of a topic of its own.
    fn bursts(&self, bench: &Bench<'_>, round: u32) -> anyhow::Result<[(&'static str, f64); 2]> {
        let topics = [1, 2, 3].map(|node| format!("burst-{round}-{node}"));
        let targets = || self.addresses.iter().zip(&topics);
        for ((address, topic), replicas) in targets().zip(["1:2:3,1:2:3", "2:3:1,2:3:1", "3:1:2,3:1:2"]) {
            self.topic_command(&["--create", "--topic", topic, "--replica-assignment", replicas])?;
            bench.load(&["writable", "--broker", address, "--topic", topic, "--partitions", "2"])?;
        }
        let requests = bench.scaled(BURST_REQUESTS);
        let burst = |address: &str, topic: &str| {
            let (requests, records) = (requests.to_string(), BURST_RECORDS.to_string());
            let mut arguments = vec!["produce", "--broker", address, "--topic", topic, "--acks", "-1"];
            arguments.extend(["--partitions", "2", "--connections", "2", "--depth", "5"]);
            arguments.extend(["--requests", &requests, "--records", &records, "--size", "1024"]);
            bench.load(&arguments).map(drop)
        };
        let (mut cpu, mut seconds) = (0.0, 0.0);
        for _ in 0..BURSTS {
            machine::touch_memory();
            let (before, started) = (broker::cpu_seconds(&self.pids)?, Instant::now());
            thread::scope(|scope| {
                let loads = targets().map(|(address, topic)| scope.spawn(move || burst(address, topic)));
                let loads: Vec<_> = loads.collect();
                loads.into_iter().try_for_each(|load| load.join().expect("a load thread panicked"))
            })?;
            seconds += started.elapsed().as_secs_f64();
            cpu += broker::cpu_seconds(&self.pids)? - before;
        }
        topics.iter().try_for_each(|topic| self.topic_command(&["--delete", "--topic", topic]))?;
        let gb = (BURSTS * 3 * requests * BURST_RECORDS * 1024) as f64 / 1e9;
        Ok([("cpu_s_per_gb", cpu / gb), ("mb_per_s", gb * 1000.0 / seconds)])
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // `wait` closes the launcher's stdin, which stops the nodes. A failed cleanup must not hide the
        // result.
        let _ = self.launcher.wait();
        let _ = fs::remove_dir_all(&self.dir);
    }
}
