//! `ottla perf groups`: runs many groups and one large group, and measures their impact on a producer and a
//! consumer.
//!
//! The members use the consumer protocol (KIP-848) and behave like consumers, except that they fetch no
//! records. They heartbeat at the interval that the broker returns and immediately after an assignment
//! change, and commit every few seconds. A [`probe`] with its own thread and connections measures the impact
//! on other clients.

mod member;
mod probe;

use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use hdrhistogram::Histogram;
use ottla_client::{Address, Client, Connection, ConnectionOptions, NewTopic, Topic};
use ottla_protocol::error::ErrorCode;
use serde_json::{Value, json};
use tokio::task::LocalSet;

use self::member::{DesiredState, Load, Member};
use self::probe::{Latencies, Probe};
use super::process::ProcessTimes;
use crate::cli::PerfGroupsOptions;
use crate::commands::output::bytes;

/// Maximum time to wait for the members to reach the expected state.
const PHASE_TIMEOUT: Duration = Duration::from_secs(300);
/// Number of members that join per tick. Real clients also arrive over time, not all at once.
const JOINS_PER_TICK: usize = 25;
const TICK: Duration = Duration::from_millis(10);

/// The results of all phases.
#[derive(Debug, Default)]
pub struct GroupsReport {
    members: usize,
    groups: usize,
    phases: Vec<Phase>,
}

#[derive(Debug)]
struct Phase {
    name: &'static str,
    elapsed: Duration,
    heartbeats: u64,
    commits: u64,
    errors: u64,
    /// Heartbeat latency in microseconds.
    latency: Histogram<u64>,
    probe_latencies: Latencies,
    broker: Option<ProcessTimes>,
}

/// Runs all phases. The members run on the calling thread, and the probe on a separate one.
pub async fn run(
    client: &Client,
    options: &PerfGroupsOptions,
    broker_pid: Option<u32>,
    quiet: bool,
) -> anyhow::Result<GroupsReport> {
    let wide = topic(client, "perf-groups-wide", options.partitions).await?;
    let narrow = topic(client, "perf-groups-narrow", 1).await?;
    topic(client, probe::TOPIC, 1).await?;
    let probe = Probe::start(client)?;
    let mut report = GroupsReport { members: options.members, groups: options.groups, phases: Vec::new() };
    let mut phases = Phases { probe: &probe, broker_pid, quiet, report: &mut report };
    phases.run("alone", &Load::default(), sleep(options)).await?;
    let connections = connect(client, options.connections).await?;
    let load = Load::default();
    let members = LocalSet::new();
    members
        .run_until(async {
            let join = |count: usize, group: fn(usize) -> String, topic: &Topic| {
                let (load, connections, topic) = (load.clone(), connections.clone(), topic.clone());
                async move {
                    for index in 0..count {
                        let connection = Rc::clone(&connections[index % connections.len()]);
                        let member = Member::new(group(index), index, &topic, connection);
                        tokio::task::spawn_local(member.run(load.clone()));
                        if index % JOINS_PER_TICK == 0 {
                            tokio::time::sleep(TICK).await;
                        }
                    }
                }
            };
            if options.members > 0 {
                let share = options.members.min(wide.partitions.len());
                let all = wide.partitions.len();
                phases
                    .run("members join one group", &load, async {
                        join(options.members, |_| "perf-one-group".to_owned(), &wide).await;
                        load.wait(options.members, share, all, PHASE_TIMEOUT).await
                    })
                    .await?;
                phases.run("one group, steady state", &load, sleep(options)).await?;
            }
            if options.groups > 0 {
                let members = options.members + options.groups;
                phases
                    .run("many groups join", &load, async {
                        join(options.groups, |index| format!("perf-group-{index}"), &narrow).await;
                        load.wait(members, 0, 0, PHASE_TIMEOUT).await
                    })
                    .await?;
                phases.run("all groups, steady state", &load, sleep(options)).await?;
            }
            load.set_desired_state(DesiredState::Leave);
            phases.run("all leave", &load, async { load.wait(0, 0, 0, PHASE_TIMEOUT).await }).await
        })
        .await?;
    probe.stop()?;
    Ok(report)
}

/// Waits for the duration of a steady-state phase.
async fn sleep(options: &PerfGroupsOptions) -> anyhow::Result<()> {
    tokio::time::sleep(options.duration.0).await;
    Ok(())
}

struct Phases<'a> {
    probe: &'a Probe,
    broker_pid: Option<u32>,
    quiet: bool,
    report: &'a mut GroupsReport,
}

impl Phases<'_> {
    async fn run(
        &mut self,
        name: &'static str,
        load: &Load,
        work: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let times = || self.broker_pid.and_then(|pid| ProcessTimes::of(pid).ok());
        load.take_counts();
        self.probe.take();
        let (before, started) = (times(), Instant::now());
        work.await.with_context(|| format!("in phase `{name}`: {}", load.describe()))?;
        let counts = load.take_counts();
        let phase = Phase {
            name,
            elapsed: started.elapsed(),
            heartbeats: counts.heartbeats,
            commits: counts.commits,
            errors: counts.errors,
            latency: counts.latency,
            probe_latencies: self.probe.take(),
            broker: times().zip(before).map(|(after, before)| after.since(before)),
        };
        if !self.quiet {
            eprintln!("{phase}");
        }
        self.report.phases.push(phase);
        Ok(())
    }
}

async fn topic(client: &Client, name: &str, partitions: i32) -> anyhow::Result<Topic> {
    match client.admin().create_topic(&NewTopic::new(name).partitions(partitions)).await {
        Err(error) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => return Err(error.into()),
        _ => {}
    }
    let topic = client.topic(name).await?;
    let topic = super::wait_for_leaders(client, &topic).await?;
    Ok(Arc::unwrap_or_clone(topic))
}

/// Opens `count` connections to the cluster's only broker, which coordinates all groups.
async fn connect(client: &Client, count: usize) -> anyhow::Result<Vec<Rc<Connection>>> {
    let cluster = client.cluster();
    ensure!(cluster.brokers.len() == 1, "`perf groups` requires a cluster with a single broker");
    let address: &Address = &cluster.brokers.values().next().context("the cluster has no brokers")?.address;
    // Creates `__consumer_offsets` and waits for it.
    client.admin().list_group_offsets("perf-one-group").await?;
    let options = ConnectionOptions { in_flight_max: 10_000, ..client.options().connection.clone() };
    let mut connections = Vec::with_capacity(count);
    for _ in 0..count.max(1) {
        connections.push(Rc::new(Connection::connect(address, options.clone()).await?));
    }
    Ok(connections)
}

fn milliseconds(latency: &Histogram<u64>, percentile: f64) -> f64 {
    latency.value_at_percentile(percentile) as f64 / 1e3
}

impl Phase {
    fn to_json(&self) -> Value {
        let shown = |latency: &Histogram<u64>| {
            json!({
                "p50": milliseconds(latency, 50.0),
                "p99": milliseconds(latency, 99.0),
                "max": latency.max() as f64 / 1e3,
            })
        };
        json!({
            "phase": self.name,
            "seconds": self.elapsed.as_secs_f64(),
            "heartbeats": self.heartbeats,
            "commits": self.commits,
            "errors": self.errors,
            "heartbeat_ms": shown(&self.latency),
            "produce_ms": shown(&self.probe_latencies.produce),
            "end_to_end_ms": shown(&self.probe_latencies.end_to_end),
            "broker_cpu_seconds": self.broker.map(|broker| broker.cpu.as_secs_f64()),
            "broker_rss_bytes": self.broker.map(|broker| broker.rss_bytes),
        })
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.elapsed.as_secs_f64();
        write!(f, "{:<24}{seconds:>7.1} s", self.name)?;
        let requests = self.heartbeats + self.commits;
        write!(f, "  {:>6.0} req/s", requests as f64 / seconds)?;
        for (name, latency) in [
            ("heartbeat", &self.latency),
            ("produce", &self.probe_latencies.produce),
            ("end to end", &self.probe_latencies.end_to_end),
        ] {
            let (p50, p99) = (milliseconds(latency, 50.0), milliseconds(latency, 99.0));
            write!(f, "  {name} {p50:.1}/{p99:.1}/{:.0} ms", latency.max() as f64 / 1e3)?;
        }
        if let Some(broker) = self.broker {
            let share = broker.cpu.as_secs_f64() / seconds * 100.0;
            write!(f, "  broker {share:.0} % of a core, {}", bytes(broker.rss_bytes))?;
        }
        if self.errors > 0 {
            write!(f, "  {} ERRORS", self.errors)?;
        }
        Ok(())
    }
}

impl GroupsReport {
    /// Returns the number of failed requests.
    pub fn errors(&self) -> u64 {
        self.phases.iter().map(|phase| phase.errors).sum()
    }

    /// Returns the report as JSON.
    pub fn to_json(&self) -> Value {
        json!({
            "mode": "groups",
            "members": self.members,
            "groups": self.groups,
            "phases": self.phases.iter().map(Phase::to_json).collect::<Vec<_>>(),
        })
    }
}

impl fmt::Display for GroupsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} members in one group, {} groups of one; latencies as p50/p99/max",
            self.members, self.groups
        )?;
        self.phases.iter().try_for_each(|phase| writeln!(f, "{phase}"))
    }
}
