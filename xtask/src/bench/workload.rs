//! The loads of the throughput suites, and the steps of one round: create a topic, run the load, measure the
//! machine's limit, and delete the topic.

use std::cell::Cell;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, ensure};

use super::broker::{self, Broker, Kind};
use super::compare::{self, Contestant, Medians, Round};
use super::figures::Figures;
use super::report::Report;
use super::{Bench, machine};

/// Duration of a round, and of the unmeasured load before it, in which connections are set up.
const ROUND_SECONDS: f64 = 1.5;
const LEAD_IN_SECONDS: f64 = 0.25;
/// Maximum number of bytes that a round writes, with all replicas. Beyond a tenth of the memory, Linux starts
/// writeback, and a round would measure the disk even for a broker that does not sync.
const ROUND_SIZE_MAX: u64 = 2_000_000_000;
/// Maximum number of requests of a round. It bounds the memory that is prepared for small requests.
const ROUND_REQUESTS_MAX: u64 = 1_000_000;
/// Number of bytes that a fetch reads repeatedly. It exceeds the caches of a CPU.
const FETCHED_SIZE: u64 = 400_000_000;
const FETCH_SIZE_MAX: u64 = 1 << 20;
const JAVA_RECORD_COUNT: u64 = 250_000;
const JAVA_RECORD_SIZE: u64 = 1024;
/// Records per second of a quiet partition, and the duration of its round. A follower's long poll ends first.
const QUIET_RATE: f64 = 1.6;
const QUIET_SECONDS: f64 = 4.0;
const DELETION_TIMEOUT: Duration = Duration::from_secs(60);

/// The requests of a produce load.
#[derive(Clone, Copy)]
pub struct Shape {
    /// Number of partitions of the topic. A connection always writes to the same ones.
    pub partitions: u64,
    /// Number of connections.
    pub connections: u64,
    /// Number of requests in flight per connection.
    pub depth: u64,
    /// Number of partitions per request, with one batch for each.
    pub each: u64,
    /// Number of records per batch.
    pub records: u64,
    /// Size of a record's value, in bytes.
    pub size: u64,
}

impl Shape {
    /// Returns the number of requests in flight on all connections.
    pub const fn in_flight(self) -> u64 {
        self.connections * self.depth
    }

    /// Returns the size of a request in bytes, to within 1 %: about 50 bytes of header, 69 for each partition
    /// and its batch, and 9 for each record.
    pub const fn request_size(self) -> u64 {
        50 + self.each * (69 + self.records * (9 + self.size))
    }
}

/// The value of `acks`.
#[derive(Clone, Copy, PartialEq)]
pub enum Acks {
    /// The leader has the records.
    One = 1,
    /// All in-sync replicas have the records.
    All = -1,
}

/// The clients of a case.
#[derive(Clone, Copy)]
pub enum Load {
    /// The load generator produces at full speed.
    Produce(Shape, Acks),
    /// Each connection reads the batches that it has produced, 1 MiB at a time, from the page cache.
    Fetch(Shape),
    /// Kafka's ProducerPerformance with the client's other defaults, on six partitions.
    JavaProducer(Acks),
    /// One producer at a fixed rate, and one consumer.
    EndToEnd(Acks),
    /// The same for a quiet partition, with `acks=all` and a consumer that reads from a follower.
    FollowerRead,
}

/// One row of a suite.
pub struct Case {
    /// The label of the row.
    pub name: &'static str,
    /// The clients.
    pub load: Load,
    /// A topic config for both brokers.
    pub config: Option<&'static str>,
    /// A topic config that only Ottla has, and that turns off its syncs.
    pub ottla_config: Option<&'static str>,
    /// A topic config for Kafka alone.
    pub kafka_config: Option<&'static str>,
}

impl Case {
    /// Creates a case with the default topic configs.
    pub const fn new(name: &'static str, load: Load) -> Self {
        Self { name, load, config: None, ottla_config: None, kafka_config: None }
    }
}

/// The nodes of each broker, and the listener that carries the load.
#[derive(Clone, Copy, PartialEq)]
pub enum Setup {
    /// One node, in plaintext.
    OneNode,
    /// One node, with TLS.
    Tls,
    /// Three nodes, in plaintext.
    ThreeNodes,
}

/// The running nodes of all selected brokers. One broker is idle while the other has a round.
pub struct Testbed<'a> {
    bench: &'a Bench<'a>,
    setup: Setup,
    contestants: Vec<Contestant<Vec<Broker>>>,
    topic_count: Cell<u32>,
}

impl<'a> Testbed<'a> {
    /// Starts the nodes of each selected broker.
    pub fn start(bench: &'a Bench<'a>, setup: Setup) -> anyhow::Result<Self> {
        let mut contestants = Vec::new();
        let node_count = if setup == Setup::ThreeNodes { 3 } else { 1 };
        for &kind in &bench.options.kinds {
            // By default a topic's files would be deleted a minute later, in the middle of another round.
            let mut configs = vec!["log.segment.delete.delay.ms=100"];
            if kind == Kind::Kafka {
                configs.push("log.initial.task.delay.ms=100");
            }

            let mut nodes = bench.nodes(kind, node_count as usize, &configs)?;
            if setup == Setup::Tls {
                add_tls_listener(bench, &mut nodes[0])?;
            }
            broker::start_all(&mut nodes)?;

            let jvm_pids =
                if kind == Kind::Kafka { nodes.iter().map(Broker::pid).collect() } else { Vec::new() };
            contestants.push(Contestant::new(&kind.to_string(), nodes, jvm_pids));
        }
        Ok(Self { bench, setup, contestants, topic_count: Cell::new(0) })
    }

    /// Returns the nodes of a broker, if it is selected.
    pub fn nodes(&self, kind: Kind) -> Option<&[Broker]> {
        self.contestants.iter().map(|contestant| &contestant.subject[..]).find(|nodes| nodes[0].kind == kind)
    }

    /// Measures a case. Ottla's figures include the limit, if there is one: `limit_mb_per_s`.
    pub fn measure(&self, report: &Report, case: &Case) -> anyhow::Result<Medians> {
        compare::measure(self.bench, report, case.name, &self.contestants, |contestant, round| {
            let figures = self.round(case, contestant, round)?;
            contestant.subject.iter().for_each(Broker::record_longest_step);
            let is_ottla = contestant.subject[0].kind == Kind::Ottla;
            let limit = if is_ottla { self.limit(case)? } else { Figures::default() };
            Ok(figures.with("limit_mb_per_s", limit.get("mb_per_s")))
        })
    }

    /// Runs one round of `case` on a new topic, and deletes the topic.
    fn round(
        &self,
        case: &Case,
        contestant: &Contestant<Vec<Broker>>,
        round: Round,
    ) -> anyhow::Result<Figures> {
        let bench = self.bench;
        let nodes = &contestant.subject[..];
        let topic = format!("load{}", self.topic_count.replace(self.topic_count.get() + 1));

        // `written_size` is the most that the round writes with all replicas, for which memory is prepared.
        let (partitions, written_size) = match case.load {
            Load::Produce(shape, _) => {
                (shape.partitions, ROUND_SIZE_MAX.min(ROUND_REQUESTS_MAX * shape.request_size()))
            }
            Load::Fetch(shape) => (shape.partitions, 0),
            Load::JavaProducer(_) => (6, JAVA_RECORD_COUNT * JAVA_RECORD_SIZE * nodes.len() as u64),
            Load::EndToEnd(_) | Load::FollowerRead => (1, 0),
        };

        // Only the measured load uses TLS. The topic is created, filled and deleted through the plain
        // listener.
        let on_topic = format!("--topic {topic} --partitions {partitions}");
        let plain = format!("{} {on_topic}", broker::target(nodes));
        let target = match (self.setup, &nodes[0]) {
            (Setup::Tls, node) => {
                format!(
                    "--broker 127.0.0.1:{} --tls-ca ca.crt --pid {} {on_topic}",
                    node.port + 2,
                    node.pid()
                )
            }
            _ => plain.clone(),
        };

        let config =
            if nodes[0].kind == Kind::Ottla { case.ottla_config } else { case.kafka_config }.or(case.config);
        bench.load(&format!(
            "create {plain} {}",
            config.map(|config| format!("--config {config}")).unwrap_or_default()
        ))?;

        // A fetch needs records to read. Any other measured round starts on a quiet machine.
        if let Load::Fetch(shape) = case.load {
            bench.load(&produce(&plain, shape, Acks::One, bench.scaled(FETCHED_SIZE)))?;
        } else if round == Round::Measured {
            machine::quiesce(bench.scaled(written_size));
        }

        let [lead_in, seconds] =
            [LEAD_IN_SECONDS, ROUND_SECONDS].map(|seconds| bench.scaled_seconds(seconds));
        let timed =
            |command: String| bench.load(&format!("{command} --lead-in {lead_in} --seconds {seconds}"));
        let figures = contestant.watch_jit(|| match case.load {
            Load::Produce(shape, acks) => {
                timed(produce(&target, shape, acks, written_size / nodes.len() as u64))
            }
            Load::Fetch(Shape { connections, .. }) => {
                timed(format!("fetch {target} --connections {connections} --max-bytes {FETCH_SIZE_MAX}"))
            }
            Load::JavaProducer(acks) => self.java_producer(nodes, &topic, acks),
            Load::FollowerRead => bench.load(&format!(
                "latency {target} --copy {} --rate {QUIET_RATE} --size 1024 --acks -1 --lead-in 0 --seconds {}",
                nodes[1].address,
                bench.scaled_seconds(QUIET_SECONDS).max(1.0)
            )),
            Load::EndToEnd(acks) => {
                timed(format!("latency {target} --rate 2000 --size 1024 --acks {}", acks as i8))
            }
        });

        // The topic is deleted even if the load has failed, whose error comes first.
        let deleted = bench.load(&format!("delete {plain}")).and_then(|_| wait_for_deletion(nodes, &topic));
        figures.and_then(|figures| deleted.map(|()| figures))
    }

    /// Runs ProducerPerformance. Its bytes are those of the values.
    fn java_producer(&self, nodes: &[Broker], topic: &str, acks: Acks) -> anyhow::Result<Figures> {
        let cpu_seconds = || nodes.iter().map(Broker::cpu_seconds).sum::<anyhow::Result<f64>>();
        let before = cpu_seconds()?;
        let count = self.bench.scaled(JAVA_RECORD_COUNT);

        let mut command = broker::kafka_tool("org.apache.kafka.tools.ProducerPerformance");
        let load =
            format!("--topic {topic} --num-records {count} --record-size {JAVA_RECORD_SIZE} --throughput -1");
        command.args(load.split(' ')).arg("--bootstrap-server");
        command.arg(format!("127.0.0.1:{}", nodes[0].port + if self.setup == Setup::Tls { 2 } else { 0 }));
        command.args(["--command-property", &format!("acks={}", acks as i8)]);
        if self.setup == Setup::Tls {
            command.args(["security.protocol=SSL", "ssl.truststore.type=PEM"]);
            command.arg(format!("ssl.truststore.location={}", self.bench.dir.join("ca.crt").display()));
        }

        let output = command.output()?;
        let printed = String::from_utf8(output.stdout)?;
        let errors = String::from_utf8_lossy(&output.stderr);
        let figures = producer_summary(&printed, count)
            .with_context(|| format!("the producer failed: {printed}{errors}"))?;
        Ok(figures
            .with("cpu_s_per_gb", (cpu_seconds()? - before) / ((count * JAVA_RECORD_SIZE) as f64 / 1e9)))
    }

    /// Measures the machine without a broker. Returns no figures if the case has no simple limit.
    fn limit(&self, case: &Case) -> anyhow::Result<Figures> {
        let bench = self.bench;
        let file = self.bench.dir.join("limit");
        let exchange = |shape: Shape, size: u64, direction: String| {
            let requests = bench.scaled((FETCHED_SIZE / size).min(40_000));
            let connections = shape.connections;
            let figures = bench.load(&format!(
                "exchange --file limit --connections {connections} --requests {requests} {direction}"
            ));
            fs::remove_file(&file)?;
            figures
        };

        match (case.load, self.setup) {
            // Where Ottla syncs, the disk is the limit. Otherwise it is a server that only moves the bytes.
            (Load::Produce(shape, Acks::All), Setup::OneNode | Setup::Tls) if case.ottla_config.is_none() => {
                sync_limit(bench, shape.in_flight(), shape.request_size())
            }
            (Load::Produce(shape, _), Setup::OneNode) => {
                let depth = shape.depth;
                let size = shape.request_size();
                exchange(shape, size, format!("--depth {depth} --request-bytes {size} --written 1"))
            }
            (Load::Fetch(shape), Setup::OneNode) => {
                fs::write(&file, vec![1; bench.scaled(FETCHED_SIZE).max(FETCH_SIZE_MAX) as usize])?;
                exchange(
                    shape,
                    FETCH_SIZE_MAX,
                    format!("--request-bytes 70 --response-bytes {FETCH_SIZE_MAX}"),
                )
            }
            _ => Ok(Figures::default()),
        }
    }
}

/// Measures the rate at which the disk can sync requests of `size` bytes, with `in_flight` of them at a time.
/// Returns `requests_per_s`, `mb_per_s` and `sync_ms`.
pub fn sync_limit(bench: &Bench<'_>, in_flight: u64, size: u64) -> anyhow::Result<Figures> {
    machine::quiesce(0);
    let seconds = bench.scaled_seconds(0.6);
    bench.load(&format!("syncs --file limit --in-flight {in_flight} --size {size} --seconds {seconds}"))
}

/// Returns the load generator's command that produces `total_size` bytes.
fn produce(target: &str, shape: Shape, acks: Acks, total_size: u64) -> String {
    let Shape { connections, depth, each, records, size, .. } = shape;
    let requests = (total_size / shape.request_size()).max(shape.in_flight());
    format!(
        "produce {target} --connections {connections} --depth {depth} --each {each} --records {records} \
         --size {size} --acks {} --requests {requests}",
        acks as i8
    )
}

/// Parses the last line of ProducerPerformance. Returns `None` unless all `count` records were acknowledged.
fn producer_summary(printed: &str, count: u64) -> Option<Figures> {
    let summary = printed.lines().rfind(|line| line.contains("99th"))?;
    let number = |unit| summary.split_once(unit)?.0.rsplit(' ').next()?.parse::<f64>().ok();
    let mb_per_s = number(" records/sec")? * JAVA_RECORD_SIZE as f64 / 1e6;
    let figures = Figures::default().with("mb_per_s", mb_per_s).with("p99_ms", number(" ms 99th")?);
    (number(" records sent")? == count as f64).then_some(figures)
}

/// Waits until no node has a directory of the topic, under its own name or renamed for deletion.
pub fn wait_for_deletion(nodes: &[Broker], topic: &str) -> anyhow::Result<()> {
    let prefix = format!("{topic}-");
    let started = Instant::now();
    for node in nodes {
        let is_of_topic = |entry: fs::DirEntry| entry.file_name().to_string_lossy().starts_with(&prefix);
        while fs::read_dir(node.dir.join("data"))?.flatten().any(is_of_topic) {
            ensure!(started.elapsed() < DELETION_TIMEOUT, "{} did not delete the topic {topic}", node.kind);
            thread::sleep(Duration::from_millis(20));
        }
    }
    Ok(())
}

/// Adds a TLS listener at `port + 2` with the key store of the compatibility suites, and copies the CA's
/// certificate to `ca.crt` for the load generator.
fn add_tls_listener(bench: &Bench<'_>, node: &mut Broker) -> anyhow::Result<()> {
    let mut python = Command::new("python3");
    python.args(["-c", "from ottla_compat.lib import pki; print(pki.directory())"]);
    let output =
        python.env("PYTHONPATH", crate::root().join("compat")).output().context("cannot run python3")?;
    ensure!(output.status.success(), "no certificates: {}", String::from_utf8_lossy(&output.stderr));
    let pki = String::from_utf8(output.stdout)?.trim().to_owned();
    fs::copy(format!("{pki}/ca.crt"), bench.dir.join("ca.crt"))?;

    let [plain, controller, tls] = [0, 1, 2].map(|offset| format!("127.0.0.1:{}", node.port + offset));
    node.configs.extend([
        format!("listeners=PLAINTEXT://{plain},CONTROLLER://{controller},SSL://{tls}"),
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL".to_owned(),
        "ssl.keystore.type=PEM".to_owned(),
        format!("ssl.keystore.location={pki}/node.pem"),
    ]);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producer_summary_counts_only_if_all_records_were_sent() {
        let printed = "400 records sent, 80.0 records/sec (0.08 MB/sec), 9.0 ms avg latency, 20.0 ms max latency.\n\
                       900 records sent, 125000.0 records/sec (122.07 MB/sec), 7.50 ms avg latency, \
                       80.00 ms max latency, 5 ms 50th, 30 ms 95th, 41 ms 99th, 73 ms 99.9th.\n";
        let expected = Figures::default().with("mb_per_s", 128.0).with("p99_ms", 41.0);
        assert_eq!(producer_summary(printed, 900), Some(expected));
        assert_eq!(producer_summary(printed, 1000), None);
    }
}
