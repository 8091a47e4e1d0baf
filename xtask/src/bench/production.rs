//! The suite `production`: the work of a real cluster that a plain produce load leaves out. One node of each
//! broker validates compressed batches, compacts, commits offsets and transactions, and serves share groups.

use std::cell::Cell;
use std::slice;

use super::broker::{self, BASELINE, Broker, Kind, ONE_REPLICA};
use super::clients::{Clients, PROMPT_CLEANER};
use super::compare::{self, Contestant, Medians};
use super::figures::Figures;
use super::report::{self, Report};
use super::{Bench, machine, shards};

const ROUND_SECONDS: f64 = 2.0;
/// Number of JSON records in a compressed batch.
const BATCH_RECORD_COUNT: u64 = 250;
const COMPACTED_RECORD_COUNT: u64 = 1_000_000;
const SHARED_RECORD_COUNT: u64 = 2_000_000;
const SHARED_TOPIC: &str = "shared";
const SHARE_MEMBER_COUNT: u64 = 4;
const SHARE_SECONDS: f64 = 4.0;

/// The configs of both brokers, besides those for a single node. They only shorten the waits between rounds.
const CONFIGS: [&str; 5] = [
    PROMPT_CLEANER,
    "log.segment.delete.delay.ms=100",
    "log.initial.task.delay.ms=100",
    "group.share.heartbeat.interval.ms=500",
    "group.share.min.heartbeat.interval.ms=500",
];

/// The clients of a case.
#[derive(Clone, Copy)]
enum Load {
    /// The load generator resends a batch that franz-go has compressed with this codec.
    Compressed(&'static str),
    Compaction,
    /// This command of the Go program, which measures requests to a coordinator.
    Coordinator(&'static str),
    GoShareGroup,
    JavaShareGroup,
}

struct Case {
    name: &'static str,
    load: Load,
}

const CASES: [Case; 8] = [
    Case { name: "gzip batches, records", load: Load::Compressed("gzip") },
    Case { name: "zstd batches, records", load: Load::Compressed("zstd") },
    Case { name: "lz4 batches, records", load: Load::Compressed("lz4") },
    Case { name: "compaction of lz4 batches, records", load: Load::Compaction },
    Case { name: "offset commits of 32 groups", load: Load::Coordinator("commits --clients 32") },
    Case { name: "transactions of 16 producers", load: Load::Coordinator("transactions --clients 16") },
    Case { name: "share group, franz-go, records", load: Load::GoShareGroup },
    Case { name: "share group, Java, records", load: Load::JavaShareGroup },
];

/// Measures every case on one node of each program.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "One node, and records of 250 bytes of JSON. A produced batch has 250 of them, as franz-go has compressed it, and\n\
         `acks=1`. Compaction reads a million records in lz4 batches of 64 KB before compression, and keeps one in ten;\n\
         its time includes up to 0.1 s until the cleaner starts. A share group has four members with their defaults, and\n\
         reads uncompressed batches of 16 KB from one partition. Ottla syncs before it confirms an offset commit, a\n\
         transaction or a share group's acknowledgment, and Kafka does not. CPU time is the broker's, for each operation.",
    );

    let configs = [ONE_REPLICA, CONFIGS].concat();
    let mut contestants = Vec::new();
    for program in bench.programs()? {
        let node = bench.start(&program, 1, &configs)?.remove(0);
        let jvm_pids = if program.kind == Kind::Kafka { vec![node.pid()] } else { Vec::new() };
        contestants.push(Contestant::new(&program.name, node, jvm_pids));
    }
    let suite = Suite { bench, clients: Clients::build(bench)?, contestants, topic_count: Cell::new(0) };

    let mut columns = vec!["load", "per second", "Ottla ÷ Kafka", "CPU, µs"];
    if bench.options.baseline.is_some() {
        columns.extend(["before: per second", "before: CPU, µs"]);
    }
    report.table(&columns);

    let mut has_shared_topic = false;
    let mut jit_share_max = 0.0_f64;
    let mut rising = Vec::new();
    for case in &CASES {
        bench.case(report, case.name, |report| {
            if matches!(case.load, Load::GoShareGroup | Load::JavaShareGroup) && !has_shared_topic {
                suite.fill_shared_topic()?;
                has_shared_topic = true;
            }

            let medians = suite.measure(report, case)?;
            report.row(case.name, &cells(&medians)[..columns.len() - 1]);
            jit_share_max = jit_share_max.max(medians.pair("jit_share", |_, kafka| kafka.value));
            if !medians.is_steady {
                rising.push(format!("\"{}\"", case.name));
            }
            Ok(())
        });
    }

    report.text(
        "The row of franz-go's share group does not show Kafka's capacity. That client's acknowledgments wait behind its\n\
         fetches, which Ottla [ends early](../docs/design/groups.md#shortened-fetches). Java's\n\
         members run in a new JVM in each round, whose warm-up takes CPU time from them and from the broker.",
    );
    if bench.options.kinds.contains(&Kind::Kafka) {
        report.text(&compare::describe_warm_up(&rising, jit_share_max));
    }
    Ok(())
}

fn cells(medians: &Medians) -> [report::Cell; 5] {
    let ratio = medians.pair("rate", |ottla, kafka| ottla.value / kafka.value);
    let is_within_spread = medians.pair("rate", |ottla, kafka| ottla.overlaps(kafka));

    [
        medians.pair("rate", report::Cell::rates),
        if is_within_spread { "within the spread".into() } else { ratio.into() },
        medians.pair("cpu_us", report::Cell::costs),
        medians.median(BASELINE, "rate").into(),
        medians.median(BASELINE, "cpu_us").into(),
    ]
}

/// The running nodes, and their clients.
struct Suite<'a> {
    bench: &'a Bench<'a>,
    clients: Clients<'a>,
    contestants: Vec<Contestant<Broker>>,
    topic_count: Cell<u32>,
}

impl Suite<'_> {
    /// Writes the records that each round reads with a new share group.
    fn fill_shared_topic(&self) -> anyhow::Result<()> {
        let count = self.bench.scaled(SHARED_RECORD_COUNT);
        for Contestant { subject: node, .. } in &self.contestants {
            self.create_topic(node, SHARED_TOPIC, 1)?;
            self.clients.go(node, SHARED_TOPIC, &format!("fill --records {count} --batch-bytes 16384"))?;
        }
        Ok(())
    }

    fn create_topic(&self, node: &Broker, topic: &str, partition_count: u32) -> anyhow::Result<()> {
        let create =
            format!("create --broker {} --topic {topic} --partitions {partition_count}", node.address);
        self.bench.load(&create).map(drop)
    }

    /// Measures one case. Each round has a new topic, and adds the figures `rate` and `cpu_us` (per
    /// operation).
    fn measure(&self, report: &Report, case: &Case) -> anyhow::Result<Medians> {
        let batch_file = match case.load {
            Load::Compressed(codec) => {
                self.clients.capture_batch(&self.contestants[0].subject, codec, BATCH_RECORD_COUNT)?
            }
            _ => String::new(),
        };

        compare::measure(self.bench, report, case.name, &self.contestants, |contestant, _| {
            let node = &contestant.subject;
            let topic = format!("load{}", self.topic_count.replace(self.topic_count.get() + 1));
            if matches!(case.load, Load::Compaction) {
                let count = self.bench.scaled(COMPACTED_RECORD_COUNT);
                self.clients.fill_for_compaction(slice::from_ref(node), &topic, count)?;
            } else {
                self.create_topic(node, &topic, 4)?;
            }
            machine::quiesce(0);

            let cpu_before = node.cpu_seconds()?;
            let figures = contestant.watch_jit(|| self.apply(case.load, node, &topic, &batch_file))?;

            // A client that has an unmeasured setup reports the CPU time without it.
            let reported_cpu = figures.get("broker_cpu_s");
            let cpu = if reported_cpu.is_nan() { node.cpu_seconds()? - cpu_before } else { reported_cpu };
            let cpu_us = cpu * 1e6 / figures.get("operations");
            node.record_longest_step();

            self.bench.load(&format!("delete --broker {} --topic {topic}", node.address))?;
            super::workload::wait_for_deletion(slice::from_ref(node), &topic)?;

            let rate_name =
                if matches!(case.load, Load::Coordinator(_)) { "requests_per_s" } else { "records_per_s" };
            let rate = figures.get(rate_name);
            Ok(figures.with("rate", rate).with("cpu_us", cpu_us))
        })
    }

    /// Runs the clients of one round. The figures have their rate, and the number of `operations`.
    fn apply(&self, load: Load, node: &Broker, topic: &str, batch_file: &str) -> anyhow::Result<Figures> {
        let seconds = self.bench.scaled_seconds(ROUND_SECONDS);
        let share_seconds = self.bench.scaled_seconds(SHARE_SECONDS);
        let shared_count = self.bench.scaled(SHARED_RECORD_COUNT);

        match load {
            Load::Compressed(_) => {
                let figures = self.bench.load(&format!(
                    "produce --broker {} --topic {topic} --partitions 4 --connections 4 --depth 4 --acks 1 \
                     --batch {batch_file} --records {BATCH_RECORD_COUNT} --seconds {seconds}",
                    node.address
                ))?;
                let count = figures.get("records");
                Ok(figures.with("operations", count))
            }
            Load::Compaction => self.clients.compact(slice::from_ref(node), topic),
            Load::Coordinator(command) => {
                self.clients.go(node, topic, &format!("{command} --seconds {seconds}"))
            }
            Load::GoShareGroup => {
                let limits = format!("--records {shared_count} --seconds {share_seconds}");
                self.clients.go(node, SHARED_TOPIC, &format!("share --clients {SHARE_MEMBER_COUNT} {limits}"))
            }
            Load::JavaShareGroup => {
                let arguments = format!("{SHARE_MEMBER_COUNT} {shared_count} {share_seconds}");
                Clients::java_share_group(node, SHARED_TOPIC, &arguments)
            }
        }
    }
}

/// Returns the name and the instructions of each case with compressed batches, on a node with one shard.
pub fn count_instructions(bench: &Bench<'_>) -> anyhow::Result<Vec<(&'static str, f64)>> {
    const REQUEST_COUNT: u64 = 200;
    const RECORD_COUNT: u64 = 200_000;
    const PRODUCED: [(&str, &str); 3] = [
        ("gzip", "produce a gzip batch of 250 records"),
        ("zstd", "produce a zstd batch of 250 records"),
        ("lz4", "produce an lz4 batch of 250 records"),
    ];

    // The monitor's samples would count as the work of requests.
    let configs = ["ottla.shard.count=1", "ottla.monitor.interval.ms=60000", PROMPT_CLEANER];
    let mut node = bench.broker(Kind::Ottla, &configs)?;
    let clients = Clients::build(bench)?;
    let files = PRODUCED.iter().map(|(codec, _)| clients.capture_batch(&node, codec, BATCH_RECORD_COUNT));
    let files = files.collect::<anyhow::Result<Vec<_>>>()?;
    clients.fill_for_compaction(slice::from_ref(&node), "compacted", RECORD_COUNT)?;
    shards::restart_under_callgrind(&mut node)?;

    let mut counts = Vec::new();
    for (file, (_, name)) in files.iter().zip(PRODUCED) {
        // The topic of a batch has the name of its file.
        let target = broker::target(slice::from_ref(&node));
        let probe = format!("probe {target} --topic {file} --operation produce --batch {file} --requests");

        // The first requests open the log, and fill the caches of the allocator and of the decoder.
        bench.load(&format!("{probe} 10"))?;
        shards::take_instructions(&node)?;
        bench.load(&format!("{probe} {REQUEST_COUNT}"))?;
        counts.push((name, shards::take_instructions(&node)? / REQUEST_COUNT as f64));
    }

    let record_count = clients.compact(slice::from_ref(&node), "compacted")?.get("operations");
    counts.push(("compact a record of an lz4 batch", shards::take_instructions(&node)? / record_count));
    Ok(counts)
}
