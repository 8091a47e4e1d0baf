//! Iceberg tables, with one thread for each topic whose partition 0 this broker leads
//! (docs/design/copies.md#tables).
//!
//! The service starts and ends those threads, divides the memory among them, and reports their state. It
//! reads the ends of the logs itself, so that the lag of a writer that hangs is still current.

mod conversions;
mod host;
mod report;
mod shares;
mod task;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::config::source::EffectiveTopicConfig;
use ottla_client::IsolationLevel;
use ottla_metadata::config::TopicConfig;
use ottla_metadata::config::flows::FlowUser;
use ottla_metadata::config::tables::MEMORY_MAX_BYTES;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::inventory::StateKind;
use ottla_monitor::Monitor;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::TopicId;
use ottla_reports::report::WarehouseReport;
use ottla_table::{CatalogRequest, CatalogResponse, Warehouse};
use tokio::time::sleep;

use self::conversions::Conversions;
use self::host::Connection;
use self::report::Progress;
use self::shares::Claim;
use self::task::{Setup, Task};
use super::{Context, Definition};

pub(super) const SERVICE: Definition = Definition {
    name: "tables",
    state: &[StateKind::Tables],
    has_role: |sources| {
        sources.inter_broker_address.is_some() && !sources.image().configs.tables().is_empty()
    },
    run: |context| Box::pin(run(context)),
};

/// Time between two checks of the metadata, and between two reports to the monitor.
const INTERVAL: Duration = Duration::from_millis(100);
/// Time between two reads of the ends of the logs.
const OFFSETS_INTERVAL: Duration = Duration::from_millis(500);

/// A node's warehouse and its catalog, which the shell provides.
///
/// Each effect is that of [`ottla_table::Host`]. It blocks, so it must not be called in an async task.
pub trait WarehouseAccess: Send + Sync {
    /// Returns the location, the namespace and the catalog of the tables.
    fn warehouse(&self) -> &Warehouse;
    /// Returns the same, with the URLs of the store and the catalog, for reports.
    fn report(&self) -> WarehouseReport;
    /// Reads an object, or returns `None` if it does not exist. Errors: it has more than `size_max` bytes.
    fn get(&self, key: &str, size_max: usize) -> anyhow::Result<Option<Bytes>>;
    /// Returns `true` if an object exists.
    fn exists(&self, key: &str) -> anyhow::Result<bool>;
    /// Writes an object.
    fn put(&self, key: &str, bytes: Bytes) -> anyhow::Result<()>;
    /// Writes an object, unless it exists. Returns `true` if it has written it.
    fn create(&self, key: &str, bytes: Bytes) -> anyhow::Result<bool>;
    /// Lists the keys that start with `directory`.
    fn list(&self, directory: &str) -> anyhow::Result<Vec<String>>;
    /// Deletes objects.
    fn delete(&self, keys: &[String]) -> anyhow::Result<()>;
    /// Sends a request to the REST catalog.
    fn call_catalog(&self, request: &CatalogRequest) -> anyhow::Result<CatalogResponse>;
}

/// A topic with a table whose partition 0 this broker leads.
struct Led {
    id: TopicId,
    partition_count: usize,
    config: TopicConfig,
    /// The table's memory in bytes, or `None` if the broker has too little for all tables.
    memory: Option<usize>,
    /// The table's thread, or `None` while the table has an obstacle, or waits for tasks to end.
    task: Option<Task>,
    /// The time since which the table has no task, and the reason.
    obstacle: Option<(Timestamp, String)>,
    progress: Progress,
}

/// The tables of this broker.
struct Service {
    context: Context,
    conversions: Arc<Conversions>,
    led: BTreeMap<Arc<str>, Led>,
    /// The tasks that were asked to end, and still hold their memory.
    ending: Vec<Task>,
}

impl Drop for Service {
    fn drop(&mut self) {
        self.context.monitor.tables.set_tables(Vec::new());
    }
}

async fn run(context: Context) {
    let monitor = Arc::clone(&context.monitor);
    let conversions = Arc::new(Conversions::new(context.cpu_count));
    let service = RefCell::new(Service { context, conversions, led: BTreeMap::new(), ending: Vec::new() });

    let supervising = async {
        let mut applied = None::<Arc<MetadataImage>>;
        loop {
            let image = monitor.sources.image();
            if applied.as_ref().is_none_or(|applied| !Arc::ptr_eq(applied, &image)) {
                service.borrow_mut().assign(&image);
                applied = Some(image);
            }

            service.borrow_mut().start_tasks();
            service.borrow_mut().report();
            sleep(INTERVAL).await;
        }
    };
    tokio::join!(supervising, follow_offsets(&monitor, &service));
}

/// Reads the start and the end of each partition of the led topics, for their lag. It runs until it is
/// dropped.
async fn follow_offsets(monitor: &Monitor, service: &RefCell<Service>) {
    let mut connection = Connection::default();
    loop {
        // The topics are copied, because `service` must not stay borrowed during the requests.
        let followed = |(name, led): (&Arc<str>, &Led)| FollowedTopic {
            name: Arc::clone(name),
            id: led.id,
            partition_count: led.partition_count,
        };
        let topics: Vec<_> = service.borrow().led.iter().map(followed).collect();
        let client = if topics.is_empty() { None } else { connection.client(&monitor.sources).await.ok() };

        let read = async |FollowedTopic { name, id, partition_count }: FollowedTopic| {
            let partitions: Vec<_> = (0..).take(partition_count).collect();
            let logs = match &client {
                // The end includes uncommitted records. A transaction that hangs keeps all later records from
                // the table, and those must count as lag.
                Some(client) => {
                    host::offsets(client, &name, &partitions, IsolationLevel::ReadUncommitted).await.ok()
                }
                None => None,
            };

            // The topic may have been replaced by another of its name during the request.
            if let Some(led) = service.borrow_mut().led.get_mut(&name).filter(|led| led.id == id) {
                led.progress.logs = logs;
            }
        };
        futures_util::future::join_all(topics.into_iter().map(read)).await;
        sleep(OFFSETS_INTERVAL).await;
    }
}

/// A led topic whose offsets [`follow_offsets`] is reading.
struct FollowedTopic {
    name: Arc<str>,
    id: TopicId,
    partition_count: usize,
}

impl Service {
    /// Updates `led` to the tables of `image`, and divides the memory among them.
    fn assign(&mut self, image: &MetadataImage) {
        let Ok(config) = self.context.monitor.sources.config_resolver.broker(image) else { return };

        let mut previous = std::mem::take(&mut self.led);
        for name in image.configs.tables().keys() {
            let Some(topic) = image.topics.by_name(name) else { continue };
            if topic.partitions.get(&0).is_none_or(|partition| partition.leader != config.node.id) {
                continue;
            }

            let topic_config = EffectiveTopicConfig::of_topic(name, image, &config).topic;
            let partition_count = topic.partitions.len();

            // A table keeps its task and its progress, unless its topic was replaced by another of that name.
            let is_same_topic = previous.get(name).is_some_and(|led| led.id == topic.id);
            let kept = if is_same_topic { previous.remove(name) } else { None };
            let led = match kept {
                Some(led) => Led { config: topic_config, partition_count, ..led },
                None => Led {
                    id: topic.id,
                    partition_count,
                    config: topic_config,
                    memory: None,
                    task: None,
                    obstacle: None,
                    progress: Progress::default(),
                },
            };
            self.led.insert(Arc::clone(name), led);
        }

        // The remaining tables were stopped, or have moved to other brokers.
        for task in previous.into_values().filter_map(|led| led.task) {
            task.end();
            self.ending.push(task);
        }

        let claim = |led: &Led| Claim {
            user: FlowUser::parse(&led.config.flow_user).map(|user| user.name),
            is_running: led.task.is_some(),
        };
        let claims: Vec<_> = self.led.values().map(claim).collect();
        for (led, memory) in self.led.values_mut().zip(shares::divide(config.tables.memory_max, &claims)) {
            led.memory = memory;
            if let Some(memory) = memory {
                if let Some(task) = &led.task {
                    task.notify(memory);
                }
            } else if let Some(task) = led.task.take() {
                task.end();
                self.ending.push(task);
            }
        }
    }

    /// Starts a task for each table that has none, or records the obstacle.
    fn start_tasks(&mut self) {
        self.ending.retain(|task| !task.has_ended());
        let now = self.context.monitor.sources.host.now().wall;

        for (name, led) in &mut self.led {
            led.task.take_if(|task| task.has_ended());

            // A tenant that starts and stops tables must not add threads faster than they end. A table also
            // waits for the end of its previous task. One without memory goes on, so that `start_task`
            // reports that.
            let must_wait = self.ending.len() >= shares::ENDING_COUNT_MAX
                || self.ending.iter().any(|task| task.topic == *name);
            if led.task.is_some() || (must_wait && led.memory.is_some()) {
                continue;
            }

            match start_task(&self.context, &self.conversions, name, led) {
                Ok(task) => {
                    led.task = Some(task);
                    led.obstacle = None;
                }
                Err(reason) => {
                    let since = led.obstacle.take().map_or(now, |(since, _)| since);
                    led.obstacle = Some((since, reason));
                }
            }
        }
    }

    fn report(&mut self) {
        let monitor = &self.context.monitor;
        let now = monitor.sources.host.now();
        let reports = self.led.iter_mut().map(|(name, led)| report::of_table(name, led, now)).collect();
        monitor.tables.set_tables(reports);
    }
}

/// Errors: the reason why the table cannot be written, with the remedy.
fn start_task(
    context: &Context,
    conversions: &Arc<Conversions>,
    name: &Arc<str>,
    led: &Led,
) -> Result<Task, String> {
    let access = context.warehouse.clone()?;
    let memory = led.memory.ok_or_else(|| {
        format!(
            "the broker has more tables than memory for them: raise {MEMORY_MAX_BYTES} by {} MiB for each \
             waiting table",
            shares::MEMORY_MIN >> 20
        )
    })?;

    let setup = Setup {
        monitor: Arc::clone(&context.monitor),
        registry: Arc::clone(&context.registry),
        access,
        conversions: Arc::clone(conversions),
        topic: Arc::clone(name),
        topic_id: led.id,
    };
    Task::start(setup, memory).map_err(|error| format!("cannot start a thread: {error}"))
}
