//! `ottla perf`: a load generator that is light enough for the broker to be the bottleneck.
//!
//! Requests are encoded before the measurement starts, and responses are only checked for errors. One thread
//! drives all connections with hand-written futures, so a round trip costs one send, one receive and a share
//! of one epoll wait.

mod fetch;
mod frames;
mod meter;
mod pace;
mod process;
mod repeat;
mod report;
mod wire;

use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use ottla_client::{Address, Client, IsolationLevel, NewTopic, OffsetSpec, Topic, TopicPartition};
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use tokio::task::LocalSet;

use self::meter::Meter;
use self::process::ProcessTimes;
use self::report::Report;
use super::lookup;
use super::watchdog::{Needs, Watchdog};
use crate::cli::{PerfArgs, PerfCommand, PerfProduceOptions};

/// Interval at which responses are reported to the watchdog.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `ottla perf`.
pub async fn run(args: PerfArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::CREATION_WAIT).await?;
    let result = measure(&client, &args).await;
    super::close(&client).await;
    let report = result?;

    if args.output.json {
        super::output::print_json(&report.to_json())?;
    } else {
        super::output::print(&report)?;
    }
    Ok(if report.errors == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The state that all workloads share.
struct Bench<'a> {
    client: &'a Client,
    meter: Rc<Meter>,
    quiet: bool,
    /// Process id of a local broker to monitor.
    broker_pid: Option<u32>,
}

impl Bench<'_> {
    /// Starts or restarts the measurement.
    fn start(&self) {
        // If the process cannot be read, `measure` reports the error at the end.
        if let Some(times) = self.broker_pid.and_then(|pid| ProcessTimes::of(pid).ok()) {
            self.meter.record_broker_times(times);
        }
        self.meter.start();
    }
}

/// Runs the selected workload, and adds the broker's resource usage to its report if `--pid` is given.
async fn measure(client: &Client, args: &PerfArgs) -> anyhow::Result<Report> {
    let bench = Bench { client, meter: Rc::new(Meter::new()), quiet: args.quiet, broker_pid: args.pid };
    let load = async {
        match &args.command {
            PerfCommand::Produce(options) => produce(&bench, options).await,
            PerfCommand::Consume(options) => fetch::run(&bench, options).await,
            PerfCommand::Ping(options) => repeat::run(&bench, &options.load, ping(&bench)?).await,
        }
    };

    let tasks = LocalSet::new();
    let mut report = tokio::select! {
        report = tasks.run_until(load) => report?,
        error = watch(&bench, &args.command) => return Err(error),
    };

    if let Some(pid) = args.pid {
        let after = ProcessTimes::of(pid).with_context(|| format!("--pid {pid}"))?;
        report.broker = bench.meter.broker_times().map(|before| after.since(before));
    }
    Ok(report)
}

/// Returns an error once the cluster has blocked the load for `--timeout`.
async fn watch(bench: &Bench<'_>, command: &PerfCommand) -> anyhow::Error {
    let (topic, rate) = match command {
        PerfCommand::Produce(options) => (Some(&options.topic), options.load.rate),
        PerfCommand::Consume(options) => (Some(&options.topic), None),
        PerfCommand::Ping(options) => (None, options.load.rate),
    };

    let watchdog = Watchdog::new(
        bench.client,
        Needs { topics: topic.into_iter().cloned().collect(), ..Needs::default() },
    );

    let track_responses = async {
        let mut count = 0;
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;

            let count_before = count;
            count = bench.meter.request_count();
            if count != count_before {
                // With `--rate`, there may be long pauses without a request in flight, so the lack of a
                // response does not show that the cluster is stalled.
                watchdog.record_progress(rate.is_none().then_some("a successful response"));
            }
        }
    };

    tokio::select! {
        biased;
        error = track_responses => error,
        error = watchdog.timed_out() => error,
    }
}

/// A workload in which each connection repeats one request.
struct Work {
    /// Name of the workload in the report.
    mode: &'static str,
    /// The broker address and the request frame of each connection.
    frames: Vec<(Address, bytes::Bytes)>,
    response: repeat::ResponseKind,
    records_per_request: u64,
}

/// Returns a function that builds the ApiVersions workload for a number of connections, all to one broker.
fn ping(bench: &Bench<'_>) -> anyhow::Result<impl Fn(u32) -> anyhow::Result<Work>> {
    let cluster = bench.client.cluster();
    let address = cluster.brokers.values().next().context("the cluster has no brokers")?.address.clone();
    let frame = frames::api_versions()?;
    Ok(move |connections| {
        Ok(Work {
            mode: "ping",
            frames: (0..connections).map(|_| (address.clone(), frame.clone())).collect(),
            response: repeat::ResponseKind::ApiVersions,
            records_per_request: 0,
        })
    })
}

async fn produce(bench: &Bench<'_>, options: &PerfProduceOptions) -> anyhow::Result<Report> {
    let topic = topic(bench.client, options).await?;
    let connection = bench.client.connection(leader_of(&topic, 0)?).await?;
    let frames = frames::ProduceFrames::new(options, &topic, connection.versions())?;

    let cluster = bench.client.cluster();
    let leaders: Option<Vec<_>> = topic.partitions.iter().map(|partition| partition.leader).collect();
    let leaders = leaders.context("a partition has no leader")?;

    let work = |connections: u32| {
        let partitions = frames::spread(connections, options.partitions_per_request, &leaders);
        let partition_count = partitions.first().map_or(0, Vec::len);

        // All partitions of a request have the same leader, so the first one determines the address.
        let frame = |partitions: Vec<i32>| {
            let first = partitions.first().copied().unwrap_or(0);
            let leader = cluster.leader(&topic.name, first).context("a partition has no leader")?;
            Ok((leader.address.clone(), frames.frame(&partitions)?))
        };

        Ok(Work {
            mode: "produce",
            frames: partitions.into_iter().map(frame).collect::<anyhow::Result<_>>()?,
            response: frames.response(),
            records_per_request: u64::from(options.batch_records) * partition_count as u64,
        })
    };
    repeat::run(bench, &options.load, work).await
}

/// Returns the topic once all its leaders accept requests. With `--create`, it creates a missing topic first.
async fn topic(client: &Client, options: &PerfProduceOptions) -> anyhow::Result<Arc<Topic>> {
    if options.create {
        let default = i32::try_from(options.load.connections).unwrap_or(1);
        let mut topic = NewTopic::new(&options.topic).partitions(options.partitions.unwrap_or(default));
        if let Some(factor) = options.replication_factor {
            topic = topic.replication_factor(factor);
        }
        match client.admin().create_topic(&topic).await {
            Err(error) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => return Err(error.into()),
            _ => {}
        }
    }

    let topic = lookup::topic(client, &options.topic).await.context("cannot produce without --create")?;
    let topic = wait_for_leaders(client, &topic).await?;

    // A newly elected leader may not have applied its leadership yet. `list_offsets` retries until it has.
    let ends: Vec<_> = topic
        .partitions
        .iter()
        .map(|partition| (TopicPartition::new(Arc::clone(&topic.name), partition.index), OffsetSpec::Latest))
        .collect();
    for (_, end) in client.admin().list_offsets(&ends, IsolationLevel::ReadUncommitted).await {
        end?;
    }

    Ok(topic)
}

/// Waits until every partition has a leader, which takes a moment after a topic is created.
async fn wait_for_leaders(client: &Client, topic: &Topic) -> anyhow::Result<Arc<Topic>> {
    let backoff = ExponentialBackoff::new(Duration::from_millis(10), Duration::from_secs(5));
    for retry in 0..10 {
        let cluster = client.refresh(&[&topic.name], ottla_client::AutoCreate::Forbidden).await?;
        let topic = cluster.topics.get(&*topic.name).context("the topic was deleted")?;
        if topic.partitions.iter().all(|partition| partition.leader.is_some()) {
            return Ok(Arc::clone(topic));
        }

        tokio::time::sleep(backoff.delay(retry)).await;
    }
    bail!("topic `{}` has partitions without a leader", topic.name)
}

fn leader_of(topic: &Topic, partition: i32) -> anyhow::Result<BrokerId> {
    let leader = topic.partition(partition).and_then(|partition| partition.leader);
    leader.with_context(|| format!("partition {partition} of topic `{}` has no leader", topic.name))
}
