//! The suite `artemis`: durable messages that are sent one at a time, as with a message queue. Each broker
//! gets the load from its own Java client (`bench/durable`).

use std::cell::RefCell;
use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::Context;

use super::broker::{self, Broker, Kind};
use super::compare::{self, Contestant};
use super::figures::{Figures, Median};
use super::report::{Cell, Report};
use super::{Bench, machine, workload};

const CASES: [(&str, u64); 2] = [("10 producers", 10), ("1 producer", 1)];
const ROUND_SECONDS: f64 = 1.5;
const MESSAGE_SIZE: u64 = 1024;

const ARTEMIS: &str = "ActiveMQ Artemis";
const SYNCED_KAFKA: &str = "Kafka with flush.messages=1";
const DEFAULT_KAFKA: &str = "Kafka, which does not sync";

/// Compares Ottla with Artemis, and with Kafka with and without syncs.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "Java producers send 1 KiB messages, and wait for each acknowledgment. Here a cell is Ottla / the broker\n\
         that the row names. Ottla and ActiveMQ Artemis 2.40 sync by default. The *limit* is that of the disk.",
    );

    let mut brokers = Vec::new();
    let mut contestants = Vec::new();
    let mut add = |name: &str, client: &[&str], jvm_pid: Option<u32>| {
        let client = Java::start(bench, client)?;
        let jvm_pids = jvm_pid.into_iter().chain([client.process.id()]).collect();
        contestants.push(Contestant::new(name, RefCell::new(client), jvm_pids));
        anyhow::Ok(())
    };

    for &kind in &bench.options.kinds {
        let broker = [bench.broker(kind, &[])?];
        let topics: &[_] = match kind {
            Kind::Ottla => &[("Ottla", "default", "")],
            Kind::Kafka => {
                &[(DEFAULT_KAFKA, "default", ""), (SYNCED_KAFKA, "synced", "--config flush.messages=1")]
            }
        };

        for (name, topic, config) in topics {
            bench.load(&format!(
                "create {} --topic {topic} --partitions 1 {config}",
                broker::target(&broker)
            ))?;
            add(name, &["kafka", &broker[0].address, topic], (kind == Kind::Kafka).then(|| broker[0].pid()))?;
        }
        brokers.extend(broker);
    }

    let port = bench.free_ports()?;
    let artemis = Java::start(bench, &["serve", "artemis", &port.to_string()])?;
    add(ARTEMIS, &["artemis", &format!("127.0.0.1:{port}")], Some(artemis.process.id()))?;

    report.table(&["case", "messages/s", "p50, ms", "p99, ms", "limit, messages/s"]);
    for (case, producers) in CASES {
        bench.case(report, case, |report| run_case(bench, report, case, producers, &contestants, &brokers));
    }

    report.text(&format!(
        "Artemis had the journal that `artemis create` would choose here: {}.",
        artemis.settings
    ));
    drop(artemis);
    Ok(std::fs::remove_dir_all(bench.dir.join("artemis"))?)
}

/// Measures all contestants with `producers` producers, and writes one row for each broker that is compared
/// with Ottla.
fn run_case(
    bench: &Bench<'_>,
    report: &mut Report,
    case: &str,
    producers: u64,
    contestants: &[Contestant<RefCell<Java>>],
    brokers: &[Broker],
) -> anyhow::Result<()> {
    let command = format!("{producers} {} {MESSAGE_SIZE}", bench.scaled_seconds(ROUND_SECONDS));
    let medians = compare::measure(bench, report, case, contestants, |contestant, round| {
        brokers.iter().for_each(Broker::record_longest_step);
        machine::quiesce(0);
        let figures =
            contestant.watch_jit(|| Figures::parse(&contestant.subject.borrow_mut().call(&command)?))?;

        // The disk's limit is measured right after each of Ottla's rounds, except the warm-up.
        if contestant.name != "Ottla" || round == compare::Round::WarmUp {
            return Ok(figures);
        }
        Ok(figures.with("limit", workload::sync_limit(bench, producers, MESSAGE_SIZE)?.get("requests_per_s")))
    })?;

    for other in [ARTEMIS, SYNCED_KAFKA, DEFAULT_KAFKA] {
        let cell = |figure, format: fn(Median, Median) -> Cell| {
            format(medians.median("Ottla", figure), medians.median(other, figure))
        };
        let cells = [
            cell("messages_per_s", Cell::rates),
            cell("p50_ms", Cell::costs),
            cell("p99_ms", Cell::costs),
            medians.median("Ottla", "limit").into(),
        ];
        report.row(&format!("{case}: {other}"), &cells);
    }
    Ok(())
}

/// A running program of `bench/durable`. Dropping it kills it.
pub(super) struct Java {
    pub process: Child,
    output: Lines<BufReader<ChildStdout>>,
    /// The settings that the program printed when it was ready.
    settings: String,
}

impl Java {
    /// Starts a program in [`Bench::dir`], and waits until it is ready.
    pub fn start(bench: &Bench<'_>, arguments: &[&str]) -> anyhow::Result<Self> {
        let mut command = Command::new(crate::root().join("bench/durable/run"));
        command.args(arguments).env("OTTLA_CACHE", std::path::absolute(crate::cache_dir())?);
        let mut process =
            command.current_dir(&bench.dir).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;

        let output = BufReader::new(process.stdout.take().context("no output")?).lines();
        let mut java = Self { process, output, settings: String::new() };
        java.settings = java.line_with("ready")?.trim_start_matches("ready").trim().to_owned();
        Ok(java)
    }

    /// Sends a line to a client, and returns the JSON object of the round.
    pub fn call(&mut self, line: &str) -> anyhow::Result<String> {
        writeln!(self.process.stdin.as_mut().context("no input")?, "{line}")?;
        self.line_with("{")
    }

    /// Returns the next line that starts with `prefix`. The libraries may log other lines.
    fn line_with(&mut self, prefix: &str) -> anyhow::Result<String> {
        let line = self.output.by_ref().map_while(Result::ok).find(|line| line.starts_with(prefix));
        line.context("a Java program ended; its error is on stderr")
    }
}

impl Drop for Java {
    fn drop(&mut self) {
        // A failed cleanup must not hide the result.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
