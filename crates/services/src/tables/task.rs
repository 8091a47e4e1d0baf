//! The thread of one table. It passes the topic's settings to the writer, and publishes the writer's status.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use ottla_broker::config::source::EffectiveTopicConfig;
use ottla_broker::quota::wait::QuotaWait;
use ottla_metadata::authorizer::{self, AclOperation, CLUSTER_NAME, Requester, ResourceType};
use ottla_metadata::config::flows::{FLOW_USER, Flow, FlowUser, lacks_user};
use ottla_metadata::config::schemas::SubjectStrategy;
use ottla_metadata::config::tables::{TABLE_CLIENT_ID, TableMemo, TableMode};
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_monitor::Monitor;
use ottla_protocol::budget::Tenant;
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::TopicId;
use ottla_table::{BATCH_SIZE_MAX, Settings, Status, Topic, Writer};

use super::WarehouseAccess;
use super::conversions::Conversions;
use super::host::TableHost;
use crate::delays::grant_remedy;
use crate::{SharedRegistry, quota};

/// Time between two checks of an obstacle that is not in the metadata.
const OBSTACLE_INTERVAL: Duration = Duration::from_secs(1);

/// Time between two attempts to store the same memo of a table.
const STORE_INTERVAL: Duration = Duration::from_secs(1);

/// The parts of the node that a table's thread uses.
pub(super) struct Setup {
    pub monitor: Arc<Monitor>,
    pub registry: Arc<SharedRegistry>,
    pub access: Arc<dyn WarehouseAccess>,
    pub conversions: Arc<Conversions>,
    pub topic: Arc<str>,
    pub topic_id: TopicId,
}

/// The handle of a table's thread. Dropping it ends the thread, without waiting for its current step.
pub(super) struct Task {
    pub topic: Arc<str>,
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

/// The state of a table after a step of its thread.
#[derive(Clone, Default)]
pub(super) struct State {
    pub status: Status,
    /// `true` if the table waits for its user's quota.
    pub is_throttled: bool,
    /// The time since which the writer may not run, and the reason.
    pub obstacle: Option<(Timestamp, String)>,
    /// The start of the step that is in progress.
    pub step_started_at: Option<Now>,
}

/// The state that a [`Task`] and its thread share.
struct Shared {
    /// The table's memory in bytes.
    memory: AtomicUsize,
    must_end: AtomicBool,
    state: Mutex<State>,
}

impl Task {
    /// Errors: the system has no resources for a thread or its runtime.
    pub fn start(setup: Setup, memory: usize) -> std::io::Result<Self> {
        let shared =
            Arc::new(Shared { memory: memory.into(), must_end: false.into(), state: Mutex::default() });
        let topic = Arc::clone(&setup.topic);

        let own = Arc::clone(&shared);
        let thread =
            thread::Builder::new().name("table".to_owned()).spawn(move || match TableHost::new(&setup) {
                Ok(host) => run(&setup, &host, &own),
                Err(error) => {
                    tracing::warn!(topic = &*setup.topic, %error, "failed to start a table; retrying")
                }
            })?;
        Ok(Self { topic, shared, thread })
    }

    /// Sets the table's memory, and makes the thread read the latest metadata.
    pub fn notify(&self, memory: usize) {
        self.shared.memory.store(memory, Ordering::Relaxed);
        self.thread.thread().unpark();
    }

    /// Tells the thread to end after its current step, and to discard its uncommitted rows.
    pub fn end(&self) {
        self.shared.must_end.store(true, Ordering::Relaxed);
        self.thread.thread().unpark();
    }

    pub fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }

    pub fn state(&self) -> State {
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.end();
    }
}

/// The topic's configs in one image.
struct Configs {
    settings: Settings,
    user: Option<FlowUser>,
    /// `ottla.iceberg.await.schemas`.
    awaits_schemas: bool,
    /// `confluent.value.subject.name.strategy`.
    subject_strategy: SubjectStrategy,
    /// The reason why the user may not have the table, with the remedy.
    denial: Option<String>,
}

/// Runs the writer step by step, until the table is stopped or the task must end.
fn run(setup: &Setup, host: &TableHost<'_>, shared: &Shared) {
    let sources = &setup.monitor.sources;
    let topic =
        Topic { cluster_id: sources.cluster_id.clone(), name: setup.topic.to_string(), id: setup.topic_id };
    let reader = sources.budgets.record_reader(&Tenant::Topic(Arc::clone(&setup.topic)), BATCH_SIZE_MAX);
    let mut writer = Writer::new(topic, setup.access.warehouse().clone(), reader);

    let mut image = sources.image();
    let Some(mut configs) = read_configs(setup, &image) else { return };
    let mut obstacle_since = None;
    let mut last_store = None;
    let mut quota_wait = QuotaWait::default();
    loop {
        // The flag is read first, so that the image is at least as new as the one that has caused it.
        // Otherwise a table that was stopped would discard its pending rows, instead of committing them.
        let must_end = shared.must_end.load(Ordering::Relaxed);
        let latest = sources.image();
        if !Arc::ptr_eq(&latest, &image) {
            image = latest;
            match read_configs(setup, &image) {
                Some(new) => configs = new,
                // The table was stopped, or its topic deleted. No other broker will add the pending rows, so
                // this one finishes them.
                None => return host.perform(writer.finish(&configs.settings, host)),
            }
        }
        if must_end {
            return host.perform(writer.discard(host));
        }

        // Pass the current quota, memory and user to the writer.
        let now = sources.host.now();
        let quota = configs.user.as_ref().and_then(|user| quota::find(sources, &user.name, TABLE_CLIENT_ID));
        configs.settings.is_throttled =
            quota.as_ref().is_some_and(|quota| quota.must_wait(&mut quota_wait, now.mono));
        if !configs.settings.is_throttled {
            quota_wait.end();
        }
        configs.settings.memory = shared.memory.load(Ordering::Relaxed);
        host.set_user(configs.user.as_ref());
        host.awaits_schemas.set(configs.awaits_schemas);
        host.set_subject_strategy(configs.subject_strategy);

        // The writer does not run if its user lacks a right, or during a restore. The topic may then still
        // lack records that its table has.
        let obstacle = configs
            .denial
            .clone()
            .or_else(|| sources.budgets.service_hold.reason().map(|hold| hold.to_string()));

        shared.state.lock().unwrap_or_else(PoisonError::into_inner).step_started_at = Some(now);
        let read_size_before = writer.status().read_size;
        let wait = if obstacle.is_some() {
            host.perform(writer.discard(host));
            OBSTACLE_INTERVAL
        } else {
            obstacle_since = None;
            host.perform(writer.step(&configs.settings, host))
        };

        // The quota is charged with the larger of the bytes read and the bytes written. Usually the files are
        // smaller than their records, but with many columns or commits they are larger.
        let size = host.take_written_size().max((writer.status().read_size - read_size_before) as usize);
        if let Some(quota) = quota {
            quota.record(size, sources.host.now().mono);
        }

        maybe_store_memo(host, writer.status(), &configs.settings, &mut last_store);

        *shared.state.lock().unwrap_or_else(PoisonError::into_inner) = State {
            status: writer.status().clone(),
            is_throttled: configs.settings.is_throttled,
            obstacle: obstacle.map(|reason| (*obstacle_since.get_or_insert(now.wall), reason)),
            step_started_at: None,
        };
        thread::park_timeout(wait);
    }
}

/// Stores the writer's memo, unless the topic's config has it. `last_store` is the last attempt, with its
/// time.
fn maybe_store_memo(
    host: &TableHost<'_>,
    status: &Status,
    settings: &Settings,
    last_store: &mut Option<(TableMemo, Instant)>,
) {
    let Some(memo) = status.memo.filter(|memo| Some(*memo) != settings.memo) else { return };

    // A new memo is stored at once, so that it has the epochs of the pending rows before their commit.
    if last_store.is_some_and(|(last, stored_at)| last == memo && stored_at.elapsed() < STORE_INTERVAL) {
        return;
    }

    if let Err(error) = host.store_memo(memo, settings.memo) {
        tracing::info!(error = format!("{error:#}"), "failed to store the memo of a table; retrying");
    }
    *last_store = Some((memo, Instant::now()));
}

/// Returns `None` if the topic has no table in `image`.
fn read_configs(setup: &Setup, image: &MetadataImage) -> Option<Configs> {
    let sources = &setup.monitor.sources;
    let name = &*setup.topic;
    let topic = image.topics.by_name(name).filter(|topic| topic.id == setup.topic_id)?;

    // No config of a table has a default among the broker's dynamic configs.
    let config = EffectiveTopicConfig::of_topic(name, image, &sources.config).topic;
    if config.iceberg_mode == TableMode::Off {
        return None;
    }

    let user = FlowUser::parse(&config.flow_user);
    let mut denial = user.as_ref().and_then(|user| {
        let missing = user.authorize(Flow::Table { source: name }, &sources.config.authorizer, image).err()?;
        Some(format!(
            "User:{}, who has started the table, may not {missing}: {}, or run `ottla topic alter {name} --set \
             '{FLOW_USER}=User:NAME from ADDRESS'` as that user or a super user",
            user.name,
            grant_remedy(user, missing)
        ))
    });
    if lacks_user(&sources.config.authorizer, &image.configs, &ConfigResource::topic(name)) {
        denial = Some(format!(
            "no user's rights were checked for the table: run `ottla table start {name}` as the user whose rights \
             should apply"
        ));
    }

    let settings = Settings {
        mode: config.iceberg_mode,
        commit_interval: Duration::from_millis(config.iceberg_commit_interval_ms.unsigned_abs()),
        snapshot_count: config.iceberg_snapshot_count.unsigned_abs() as usize,
        resume: config.iceberg_resume,
        memo: TableMemo::parse(&config.iceberg_memo),
        partition_count: topic.partitions.len(),
        is_compacted: config.cleanup_policy.compact,
        user: user.as_ref().map(|user| user.name.to_string()),
        is_operator: user.as_ref().is_none_or(|user| may_alter_cluster(user, setup, image)),

        // These two are set before each step.
        memory: 0,
        is_throttled: false,
    };
    Some(Configs {
        settings,
        user,
        awaits_schemas: config.iceberg_await_schemas,
        subject_strategy: config.confluent_value_subject_name_strategy,
        denial,
    })
}

fn may_alter_cluster(user: &FlowUser, setup: &Setup, image: &MetadataImage) -> bool {
    let config = &setup.monitor.sources.config.authorizer;
    if !config.is_enabled {
        return true;
    }

    let requester = Requester { user: &user.name, address: user.address };
    authorizer::decide(
        config,
        &image.acls,
        requester,
        AclOperation::Alter,
        ResourceType::Cluster,
        CLUSTER_NAME,
    )
    .is_allowed()
}
