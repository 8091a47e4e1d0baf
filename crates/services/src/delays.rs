//! The release of delayed records, with one task for each partition of a delay topic that this broker leads
//! (docs/design/groups.md#delay-topics).
//!
//! The tasks do not long-poll, which would take a connection for each. This module reads the ends of their
//! logs from the shards instead.

mod partition;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker::config::source::EffectiveTopicConfig;
use ottla_broker::service_hold::ServiceHold;
use ottla_client::Client;
use ottla_coordinator::delay::{Assignment, LogRange, Settings, Status, Target};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::config::flows::{FLOW_USER, Flow, FlowUser, MissingRight, lacks_user};
use ottla_metadata::config::queues::{DELAY_CLIENT_ID, DELAY_TARGET};
use ottla_metadata::image::{ConfigResource, MetadataImage, TopicImage};
use ottla_metadata::inventory::StateKind;
use ottla_monitor::{Monitor, Sources};
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::PartitionId;
use ottla_reports::format::shell_word;
use ottla_reports::report::{DelayReport, StrandedRecords};
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, LocalSet};
use tokio::time::{Instant, sleep, timeout};

use self::partition::{Clients, Shared};
use super::Definition;

pub(super) const SERVICE: Definition = Definition {
    name: "delays",
    state: &[StateKind::DelayCheckpoints],
    has_role: |sources| {
        sources.inter_broker_address.is_some() && !sources.image().configs.delay_targets().is_empty()
    },
    run: |context| Box::pin(async { LocalSet::new().run_until(run(context.monitor)).await }),
};

/// Time between two reads of the log ends. It is added once more for every [`PAGE_PARTITIONS_MAX`]
/// partitions: for example, the ends of 600 partitions are read every 60 ms.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of partitions whose ends one request to a shard reads.
const PAGE_PARTITIONS_MAX: usize = 250;
/// Maximum number of reads in flight for one topic.
const TOPIC_READS_MAX: usize = 2;
/// Maximum time to wait for a shard.
const SHARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two reports to the monitor, and between two attempts to connect.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which a task fails before that is reported. A change of leaders causes a few failures.
const FAILURE_TIME_MIN: Duration = Duration::from_secs(10);
/// Time for which a refusal is reported. The backlog has the record's copy before that.
const REFUSAL_REPORT_TIME: Duration = Duration::from_secs(5);

/// A partition of a delay topic that this broker leads.
struct Led {
    assignment: Assignment,
    shared: Rc<Shared>,
    /// The reason why its records cannot be released, with the remedy.
    obstacle: Option<String>,
    task: Option<AbortHandle>,
}

impl Drop for Led {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// Removes the reports when the service stops.
struct Reporter(Arc<Monitor>);

impl Drop for Reporter {
    fn drop(&mut self) {
        self.0.set_delays(Vec::new());
    }
}

async fn run(monitor: Arc<Monitor>) {
    let reporter = Reporter(monitor);
    let monitor = &reporter.0;
    let sources = &reporter.0.sources;

    let mut led = BTreeMap::new();
    let mut applied = None::<Arc<MetadataImage>>;
    let hold = &sources.budgets.service_hold;
    let mut applied_hold = None;
    let mut connection = None;
    let mut report_at = Instant::now();

    loop {
        let image = sources.image();
        let hold_reason = hold.reason();
        let is_changed = hold_reason != applied_hold
            || applied.as_ref().is_none_or(|applied| !Arc::ptr_eq(applied, &image));
        if is_changed && let Ok(config) = sources.config_resolver.broker(&image) {
            assign(&mut led, &image, &config, hold);
            applied = Some(image);
            applied_hold = hold_reason;
        }

        read_ranges(sources, &led).await;
        let is_report_due = report_at <= Instant::now();
        if is_changed || is_report_due {
            start_tasks(monitor, &mut led, &mut connection).await;
        }
        if is_report_due {
            let now = sources.host.now().mono;
            monitor.set_delays(led.values().map(|partition| report(partition, now)).collect());
            report_at = Instant::now() + REPORT_INTERVAL;
        }

        sleep(POLL_INTERVAL * (1 + (led.len() / PAGE_PARTITIONS_MAX) as u32)).await;
    }
}

/// Updates `led` to the partitions that this broker leads in `image`.
fn assign(
    led: &mut BTreeMap<PartitionId, Led>,
    image: &MetadataImage,
    config: &BrokerConfig,
    hold: &ServiceHold,
) {
    let topics = image.configs.active_delay_targets().filter_map(|(name, target)| {
        let topic = image.topics.by_name(name)?;
        let own: Vec<_> =
            topic.partitions.iter().filter(|(_, state)| state.leader == config.node.id).collect();
        (!own.is_empty()).then_some((topic, target, own))
    });
    let topics: Vec<_> = topics.collect();
    let mut previous = std::mem::take(led);

    // The cache is divided equally among the topics, and each topic's share among its partitions.
    let topic_share =
        usize::try_from(config.delays.cache_bytes_max).unwrap_or(usize::MAX) / topics.len().max(1);

    for (topic, target_name, own) in topics {
        let topic_config = EffectiveTopicConfig::of_topic(&topic.name, image, config).topic;
        let user = FlowUser::parse(&topic_config.flow_user);
        let target_config = EffectiveTopicConfig::of_topic(target_name, image, config).topic;
        let target = match hold.check_append(&target_config) {
            Ok(()) => find_target(topic, target_name, user.as_ref(), image, config),
            Err(reason) => Err(reason.to_string()),
        };
        let cache_size_max = topic_share / own.len();

        for (index, state) in own {
            let assignment = Assignment::new(topic, *index, state.leader_epoch, &topic_config);
            let id = assignment.id;
            let settings = target
                .clone()
                .ok()
                .map(|target| Settings::new(*index, &topic_config, target, cache_size_max));

            // Dropping a partition aborts its task. That happens if its assignment has changed, or if it has
            // no target.
            let kept =
                previous.remove(&id).filter(|kept| kept.assignment == assignment && settings.is_some());
            let mut partition = kept.unwrap_or_else(|| {
                let range = watch::Sender::new(None);
                let status = RefCell::default();
                let shared = Rc::new(Shared { settings: RefCell::new(None), range, status });
                Led { assignment, shared, obstacle: None, task: None }
            });
            partition.shared.settings.replace(settings);
            partition.obstacle = target.clone().err();
            led.insert(id, partition);
        }
    }
}

/// Errors: the reason why the topic `name` does not accept the records of `source`, with the remedy.
fn find_target(
    source: &TopicImage,
    name: &str,
    user: Option<&FlowUser>,
    image: &MetadataImage,
    config: &BrokerConfig,
) -> Result<Target, String> {
    let source_name = &source.name;
    if lacks_user(&config.authorizer, &image.configs, &ConfigResource::topic(source_name)) {
        return Err(format!(
            "no user's rights were checked for the link: run `ottla topic alter {source_name} --set \
             {DELAY_TARGET}={name}` as the user whose rights should apply"
        ));
    }

    let flow = Flow::Topic { source: source_name, target: name };
    if let Some(user) = user
        && let Err(missing) = user.authorize(flow, &config.authorizer, image)
    {
        let grant = grant_remedy(user, missing);
        return Err(format!(
            "User:{}, who has linked the topics, may not {missing}: {grant}, or run `ottla topic alter \
             {source_name} --set '{FLOW_USER}=User:NAME from ADDRESS'` as that user or a super user",
            user.name
        ));
    }

    Target::find(source, image, &|name| {
        let EffectiveTopicConfig { mut topic, min_isr, .. } =
            EffectiveTopicConfig::of_topic(name, image, config);
        if let Some(state) = image.topics.by_name(name) {
            topic.min_insync_replicas = i32::try_from(min_isr.of_all_partitions(state)).unwrap_or(i32::MAX);
        }
        topic
    })
}

/// Returns the instruction to give `user` a missing right.
pub(crate) fn grant_remedy(user: &FlowUser, missing: MissingRight<'_>) -> String {
    let (operation, topic) = match missing {
        MissingRight::Read(topic) => ("read", topic),
        MissingRight::Write(topic) => ("write", topic),
        MissingRight::WriteDelayTarget(_) | MissingRight::AlterCluster => return "allow that".to_owned(),
    };

    let principal = shell_word(&format!("User:{}", user.name)).unwrap_or_else(|| "USER".to_owned());
    let topic = shell_word(topic).unwrap_or_else(|| "TOPIC".to_owned());
    format!("allow that with `ottla acl add {principal} --operation {operation} --topic {topic}`")
}

/// Passes the range of each partition to its task, or `None` unless a shard confirms the leadership.
async fn read_ranges(sources: &Sources, led: &BTreeMap<PartitionId, Led>) {
    let mut by_shard = BTreeMap::<usize, Vec<PartitionId>>::new();
    for (id, partition) in led {
        let name = &partition.assignment.name;
        by_shard.entry(sources.shard_of(&name.topic, name.partition)).or_default().push(*id);
    }

    let read = async |(shard, ids): (usize, Vec<PartitionId>)| {
        for page in ids.chunks(PAGE_PARTITIONS_MAX) {
            let reading = sources.shard(shard).readable_ranges(page.to_vec());
            let ranges = timeout(SHARD_TIMEOUT, reading).await.ok().flatten().unwrap_or_default();

            // Without a response from the shard, every partition of the page gets `None`.
            for (id, range) in page.iter().zip(ranges.into_iter().chain(std::iter::repeat_with(|| None))) {
                let range = range.map(|range| LogRange {
                    start: range.log_start_offset,
                    stable_end: range.last_stable_offset,
                });
                led[id].shared.range.send_if_modified(|known| std::mem::replace(known, range) != range);
            }
        }
    };
    join_all(by_shard.into_iter().map(read)).await;
}

/// The clients of all tasks.
struct Connection {
    route: ottla_monitor::Route,
    reads: Client,
    /// Each topic writes through its own connections, so that a slow target delays no other topic, and
    /// has its own turns to read.
    topics: BTreeMap<Arc<str>, (Client, Arc<Semaphore>)>,
}

/// Starts a task for each partition that has neither a task nor an obstacle. It connects if necessary.
async fn start_tasks(
    monitor: &Arc<Monitor>,
    led: &mut BTreeMap<PartitionId, Led>,
    connection: &mut Option<Connection>,
) {
    let sources = &monitor.sources;

    // A task may fail because the brokers' addresses or this node's credentials have changed. All tasks then
    // start again on a new connection.
    let is_failing = |partition: &Led| partition.shared.status.borrow().failure.is_some();
    if led.values().any(is_failing)
        && connection.as_ref().is_some_and(|connection| connection.route != sources.route())
    {
        *connection = None;
        for task in led.values_mut().filter_map(|partition| partition.task.take()) {
            task.abort();
        }
    }

    let is_unstarted = |partition: &Led| partition.task.is_none() && partition.obstacle.is_none();
    if !led.values().any(is_unstarted) {
        return;
    }

    let connection = match connection {
        Some(connection) => connection,
        None => match connect(sources).await {
            Ok(connected) => connection.insert(connected),
            Err(error) => {
                for Led { assignment, shared, .. } in led.values() {
                    let mut status = shared.status.borrow().clone();
                    status.fail(format!("{error:#}"), sources.host.now().mono);
                    shared.set_status(&assignment.name, status);
                }
                return;
            }
        },
    };

    // The map is built again, so that the clients of topics that this broker does not lead are dropped.
    let mut topics = BTreeMap::new();
    for partition in led.values_mut() {
        let topic = &partition.assignment.name.topic;
        let (writes, read_turns) = topics.entry(Arc::clone(topic)).or_insert_with(|| {
            let new = || (connection.reads.with_own_connections(), Arc::new(Semaphore::new(TOPIC_READS_MAX)));
            connection.topics.remove(topic).unwrap_or_else(new)
        });
        if is_unstarted(partition) {
            let clients = Clients {
                reads: connection.reads.clone(),
                writes: writes.clone(),
                read_turns: Arc::clone(read_turns),
            };
            let task = partition::run(
                Arc::clone(monitor),
                clients,
                partition.assignment.clone(),
                Rc::clone(&partition.shared),
            );
            partition.task = Some(tokio::task::spawn_local(task).abort_handle());
        }
    }
    connection.topics = topics;
}

async fn connect(sources: &Sources) -> anyhow::Result<Connection> {
    let route = sources.route();
    let reads = sources.connect(|options| {
        DELAY_CLIENT_ID.clone_into(&mut options.connection.client_id);
        options.api_timeout = partition::API_TIMEOUT;
        // A transaction is rejected until the markers of the previous one are written.
        options.retry_backoff = Duration::from_millis(2);
        options.retry_backoff_max = Duration::from_millis(250);
    });
    Ok(Connection { route, reads: reads.await?, topics: BTreeMap::new() })
}

fn report(partition: &Led, now: Monotonic) -> DelayReport {
    let Status { backlog, released_count, refused_at, is_throttled, has_unreadable_checkpoint, failure } =
        &*partition.shared.status.borrow();
    let failure = failure.as_ref().filter(|(since, _)| now.since(*since) >= FAILURE_TIME_MIN);
    DelayReport {
        topic: partition.assignment.name.topic.to_string(),
        partition: partition.assignment.name.partition,
        target: partition.assignment.target.to_string(),
        pending_count: backlog.map(|backlog| backlog.count),
        next_due_at: backlog.and_then(|backlog| backlog.next_due).map(|due| due.0),
        released_count: *released_count,
        has_refused_records: backlog.is_some_and(|backlog| backlog.has_refused_records)
            || refused_at.is_some_and(|at| now.since(at) < REFUSAL_REPORT_TIME),
        is_throttled: *is_throttled,
        has_unreadable_checkpoint: *has_unreadable_checkpoint,
        stranded: backlog.and_then(|backlog| backlog.stranded).map(|stranded| StrandedRecords {
            first_offset: stranded.first.0,
            end_offset: stranded.end.0,
            count: stranded.count,
        }),
        error: partition.obstacle.clone().or_else(|| failure.map(|(_, error)| error.clone())),
    }
}
