//! The service that writes a node's audit queue to the audit topic (docs/design/security.md#audit-queue).
//!
//! An event leaves the queue only when the topic has acknowledged it. The queue is in memory, so a *marker*
//! file exists whenever the end of the process could lose an event. A start that finds it reports a gap.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ottla_broker::audit_queue::PENDING_MARKER;
use ottla_client::{Compression, Producer, Record};
use ottla_metadata::audit::{Event, OTHER_PARTITION};
use ottla_metadata::inventory::StateKind;
use ottla_metadata::node_topics::AUDIT_TOPIC;
use ottla_metadata::topic_name::AUDIT;
use ottla_monitor::{Monitor, Route, Sources};
use ottla_protocol::types::TopicId;
use ottla_reports::audit::encode;
use tokio::time::{sleep, timeout};

use crate::Definition;

pub(super) const SERVICE: Definition = Definition {
    name: "audit-writer",
    state: &[StateKind::AuditLog],
    has_role: |sources| sources.budgets.audit.is_enabled() || sources.budgets.audit.has_unwritten(),
    run: |context| Box::pin(run(context.monitor)),
};

/// Time between two checks of an empty queue.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of events in flight.
const BATCH_EVENTS_MAX: usize = 100;
/// Timeout of each request for metadata, with its retries.
const API_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which one producer retries an event. Another producer may then write it a second time.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time after which the connections of an idle writer are closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum time from a failed write to the next one.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Time for which writes fail before that is reported.
const FAILURE_TIME_MIN: Duration = Duration::from_secs(60);
/// Maximum time by which the last write delays a shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two checks for the end of the last write.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Queues a gap event if the previous process may have lost events. Call it before the services start. Blocks
/// on disk I/O.
pub fn on_node_start(sources: &Sources) {
    // Without a result, it is unknown whether events were lost.
    if !metadata_dir(sources).join(PENDING_MARKER).try_exists().unwrap_or(true) {
        return;
    }

    let node = sources.config.node.id;
    let cause = format!("node {node} has crashed, or has stopped before it could write all its events");
    sources.budgets.audit.record_gap(&cause, sources.host.now());
}

/// Waits until the queue is written, for at most two seconds. Call it before the node begins its shutdown.
pub async fn flush(sources: &Sources) {
    let queue = &sources.budgets.audit;
    queue.flush();

    let has_services = sources.has_started.load(Ordering::Relaxed) && !sources.config.node.is_in_safe_mode;
    let deadline = Instant::now() + STOP_TIMEOUT;
    while has_services && queue.has_unwritten() && Instant::now() < deadline {
        sleep(STOP_POLL_INTERVAL).await;
    }
}

/// Leaves the marker if events are lost, and removes it otherwise. Call it after the node's threads have
/// ended. Blocks on disk I/O.
pub fn on_node_stop(sources: &Sources) {
    let queue = &sources.budgets.audit;
    queue.flush();

    let result = if queue.has_unwritten() {
        tracing::info!("some audit events were not written; the next start reports a gap");
        create_marker(metadata_dir(sources))
    } else {
        remove_marker(metadata_dir(sources))
    };
    if let Err(error) = result {
        tracing::warn!(%error, file = PENDING_MARKER, "failed to update a marker; the next start may misreport an audit gap");
    }
}

struct Writer {
    monitor: Arc<Monitor>,
    connection: Option<Connection>,
    has_marker: bool,
    /// The start of the ids of this run's events, which no other run of any node has.
    id_prefix: String,
}

/// A producer, with the circumstances for which it was created.
struct Connection {
    producer: Producer,
    route: Route,
    topic_id: TopicId,
    used_at: Instant,
}

async fn run(monitor: Arc<Monitor>) {
    let sources = &monitor.sources;
    let salt = getrandom::u32().unwrap_or_default();
    let id_prefix = format!("node-{}-{}-{salt:08x}", sources.config.node.id, sources.host.now().wall.0);
    let mut writer = Writer { monitor: Arc::clone(&monitor), connection: None, has_marker: false, id_prefix };

    let mut succeeded_at = Instant::now();
    loop {
        let error = match writer.step().await {
            Ok(()) => {
                succeeded_at = Instant::now();
                monitor.audit_writer.set_failure(None);
                continue;
            }
            Err(error) => format!("{error:#}"),
        };

        tracing::debug!(error, "failed to write audit events; retrying");
        if succeeded_at.elapsed() >= FAILURE_TIME_MIN {
            monitor.audit_writer.set_failure(Some(error));
        }
        sleep((succeeded_at.elapsed() / 4).clamp(POLL_INTERVAL, BACKOFF_MAX)).await;
    }
}

impl Writer {
    /// Writes the oldest events, or waits for [`POLL_INTERVAL`] if there are none.
    async fn step(&mut self) -> anyhow::Result<()> {
        let monitor = Arc::clone(&self.monitor);
        let sources = &monitor.sources;
        let queue = &sources.budgets.audit;
        self.maybe_create_marker();

        let events = queue.peek(BATCH_EVENTS_MAX, sources.host.now().mono);
        if events.is_empty() {
            self.connection.take_if(|connection| connection.used_at.elapsed() >= IDLE_TIMEOUT);
            sleep(POLL_INTERVAL).await;
            return Ok(());
        }

        let image = sources.image();
        let topic = image.topics.by_name(AUDIT);
        if topic.is_none() && !queue.is_enabled() {
            queue.discard();
            return Ok(());
        }

        let topic = topic.with_context(|| format!("{AUDIT} does not exist yet"))?;
        let has_leader = topic.partition(OTHER_PARTITION).is_some_and(|partition| partition.has_leader());
        ensure!(has_leader, "{AUDIT} has no leader");

        // After a failure the producer is dropped, because its sequence numbers are unknown.
        let mut connection = self.take_connection(topic.id).await?;
        self.write(&connection.producer, &events).await?;
        connection.used_at = Instant::now();
        self.connection = Some(connection);
        Ok(())
    }

    /// Creates the marker once. A failure, as on a full disk, must not keep events from being written.
    fn maybe_create_marker(&mut self) {
        if self.has_marker {
            return;
        }
        self.has_marker = true;

        if let Err(error) = create_marker(metadata_dir(&self.monitor.sources)) {
            tracing::warn!(%error, file = PENDING_MARKER, "failed to create a marker; a crash would not be reported as an audit gap");
        }
    }

    async fn take_connection(&mut self, topic_id: TopicId) -> anyhow::Result<Connection> {
        let sources = &self.monitor.sources;
        let route = sources.route();
        if let Some(connection) = self.connection.take()
            && connection.route == route
            && connection.topic_id == topic_id
        {
            return Ok(connection);
        }

        let connecting = sources.connect(|options| {
            AUDIT_TOPIC.client_id.clone_into(&mut options.connection.client_id);
            options.api_timeout = API_TIMEOUT;
        });
        let client = timeout(API_TIMEOUT, connecting).await.context("no broker is reachable")??;
        let producer = Producer::builder(&client)
            .in_flight_max(1)
            .compression(Compression::Lz4)
            .delivery_timeout(DELIVERY_TIMEOUT)
            .start();
        Ok(Connection { producer, route, topic_id, used_at: Instant::now() })
    }

    /// Writes the oldest `events` of the queue, and removes each one when it is acknowledged.
    async fn write(&self, producer: &Producer, events: &[Event]) -> anyhow::Result<()> {
        let sources = &self.monitor.sources;
        let queue = &sources.budgets.audit;

        // An event keeps its number in a retry, so a reader can recognize a duplicate by its id.
        let mut deliveries = Vec::with_capacity(events.len());
        for (number, event) in (queue.counters().written..).zip(events) {
            let value = encode(event, &sources.cluster_id, &format!("{}-{number}", self.id_prefix));
            deliveries.push(producer.send(Record::new(AUDIT).partition(OTHER_PARTITION).value(value)).await?);
        }

        for delivery in deliveries {
            delivery.await?;
            queue.remove();
        }
        Ok(())
    }
}

fn metadata_dir(sources: &Sources) -> &Path {
    Path::new(&sources.config.node.metadata_log_dir)
}

fn create_marker(dir: &Path) -> io::Result<()> {
    File::create(dir.join(PENDING_MARKER))?;
    File::open(dir)?.sync_all()
}

/// Removes the marker without a sync. If a power loss brings it back, the next start only reports a gap in
/// which no event was lost.
fn remove_marker(dir: &Path) -> io::Result<()> {
    match fs::remove_file(dir.join(PENDING_MARKER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
