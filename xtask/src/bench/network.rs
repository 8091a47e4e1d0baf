//! The suite `network`: replication between three nodes whose links have a delay and a limited bandwidth.

pub(super) mod proxy;

use std::time::Duration;

use anyhow::ensure;

use super::Bench;
use super::broker::{self, Broker, Kind, LONGEST_STEP_METRIC};
use super::figures::Median;
use super::report::Report;
use proxy::{Link, Proxy};

/// The bandwidth of each link. It is low enough that a small machine's CPUs are not the limit.
const LINK_MB_PER_S: f64 = 25.0;

/// The cases: the label, the one-way delay in milliseconds, and additional configs.
const CASES: [(&str, u64, &[&str]); 3] = [
    ("1 ms", 1, &[]),
    ("20 ms", 20, &[]),
    ("20 ms, `replica.fetch.max.bytes` set to Kafka's 1 MiB", 20, &["replica.fetch.max.bytes=1048576"]),
];

/// The log messages with which a node reports that a timeout has fired, or its consequence.
const TIMEOUT_EVENTS: [&str; 8] = [
    "ISR shrank",
    "leader changed",
    "active controller changed",
    "no active controller is reachable",
    "broker fenced",
    "broker session expired",
    "connection to another node failed",
    "request rejected",
];

/// Measures each case on a new cluster.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(&format!(
        "Three nodes reach each other through a proxy that adds a delay in each direction, and limits each\n\
         connection to {LINK_MB_PER_S} MB/s. Producers without a delay keep 32 MB in flight to one partition with three\n\
         replicas, `min.insync.replicas=2` and `acks=all`. A link is busy while it carries records. Timeouts are ISR\n\
         shrinks, elections, fenced brokers, and failed connections or requests. The proxy hides the delay from\n\
         TCP, so the figures do not include the limits of its windows."
    ));
    report.table(&["one-way delay", "MB/s", "link busy, %", "timeouts", "longest step, ms"]);

    for (case, delay_ms, configs) in CASES {
        bench.case(report, case, |report| {
            let link = Link { delay: Duration::from_millis(delay_ms), bytes_per_s: LINK_MB_PER_S * 1e6 };
            let mut nodes = bench.nodes(Kind::Ottla, 3, configs)?;
            let _proxies = connect_through_proxies(&mut nodes, link)?;
            broker::start_all(&mut nodes)?;

            let Measurement { rate, longest_step_ms, timeouts } = measure(bench, report, case, &nodes)?;
            let busy_percent = rate.value / LINK_MB_PER_S * 100.0;
            let mut cells = vec![rate.into(), busy_percent.into()];
            cells.extend([(timeouts.len() as u64).into(), longest_step_ms.into()]);
            report.row(case, &cells);

            ensure!(timeouts.is_empty(), "timeouts have fired:\n{}", timeouts.join("\n"));
            Ok(())
        });
    }
    Ok(())
}

/// Makes the nodes advertise proxies for both of their listeners. The load generator ignores that address.
fn connect_through_proxies(nodes: &mut [Broker], link: Link) -> anyhow::Result<Vec<Proxy>> {
    let mut proxies = Vec::new();
    let mut voters = Vec::new();
    for (id, node) in (1..).zip(nodes.iter_mut()) {
        let data = Proxy::start(node.port, link)?;
        let controller = Proxy::start(node.port + 1, link)?;
        let listeners = format!("PLAINTEXT://{},CONTROLLER://{}", data.address, controller.address);
        node.configs.push(format!("advertised.listeners={listeners}"));
        voters.push(format!("{id}@{}", controller.address));
        proxies.extend([data, controller]);
    }

    for node in nodes {
        node.configs.push(format!("controller.quorum.voters={}", voters.join(",")));
    }
    Ok(proxies)
}

/// The results of the rounds of one case.
struct Measurement {
    /// The throughput in MB/s.
    rate: Median,
    /// The longest step of any shard.
    longest_step_ms: f64,
    /// The log lines of the timeouts that fired during the rounds.
    timeouts: Vec<String>,
}

/// Runs the rounds of a case.
fn measure(bench: &Bench<'_>, report: &Report, case: &str, nodes: &[Broker]) -> anyhow::Result<Measurement> {
    let target = format!("{} --topic replicated --partitions 1", broker::target(nodes));
    bench.load(&format!("create {target} --config min.insync.replicas=2"))?;

    // Connections fail, and a controller is elected, while the nodes start. Those log lines do not count.
    let earlier: Vec<usize> = nodes.iter().map(|node| timeouts(node).len()).collect();

    let seconds = bench.scaled_seconds(8.0);
    let mut rounds = Vec::new();
    for _ in 0..bench.options.repetitions {
        // A lead-in would count records that crossed the link before it ended, and were acknowledged after.
        let load = "--acks -1 --connections 16 --depth 4 --records 50 --size 10000";
        let figures = bench.load(&format!("produce {target} {load} --seconds {seconds}"))?;
        report.round(case, &figures);
        rounds.push(figures.get("mb_per_s"));
    }

    let mut longest_step: f64 = 0.0;
    for node in nodes {
        longest_step = node.metric(LONGEST_STEP_METRIC)?.into_iter().fold(longest_step, f64::max);
    }
    let fired = nodes.iter().zip(earlier).flat_map(|(node, count)| timeouts(node).split_off(count));
    Ok(Measurement {
        rate: Median::of(&rounds),
        longest_step_ms: longest_step * 1000.0,
        timeouts: fired.collect(),
    })
}

/// Returns the lines of a node's log that have one of the [`TIMEOUT_EVENTS`].
fn timeouts(node: &Broker) -> Vec<String> {
    let is_timeout = |line: &&str| TIMEOUT_EVENTS.iter().any(|event| line.contains(event));
    node.output().lines().filter(is_timeout).map(str::to_owned).collect()
}
