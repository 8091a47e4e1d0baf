//! Starts and joins the broker's threads: one for the control plane, one for each shard, and the monitor's.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;
use std::time::Duration;

use anyhow::bail;
use ottla_broker::budget::BrokerBudgets;
use ottla_broker::config::log_levels::LogLevels;
use ottla_broker::config::source::ConfigResolver;
use ottla_broker::node::{Booted, BrokerStart, NodeInput};
use ottla_broker::peer::PeerRequest;
use ottla_broker::request::ShardId;
use ottla_broker::shard::{Identity, LogDirs, ShardSetup};
use ottla_metadata::config::{BrokerConfig, StaticConfig};
use ottla_metadata::image::{MetadataImage, ScramImage};
use ottla_monitor::queue::{self, QuerySender};
use ottla_monitor::{Monitor, Sources};
use ottla_protocol::budget::Budget;
use ottla_services::SharedRegistry;
use ottla_storage::io::Disk;
use ottla_storage::remote::RemoteStorage;
use tokio::sync::{mpsc, oneshot, watch};

use super::descriptors::Descriptors;
use super::job_pools::JobPools;
use super::monitor_thread::{MonitorHost, MonitorSetup, MonitorThread};
use super::node_thread::{self, NodeEvent};
use super::shard_thread::{self, ShardMessage};
use super::timed_disk::TimedDisk;
use super::watchdog::{Liveness, Watchdog};
use crate::clock::Clock;
use crate::inter_broker::peers::PeerOptions;
use crate::limits::ProcessLimits;
use crate::network::acceptor::ShardSender;
use crate::network::admission::Admission;
use crate::network::buffer_pool::BufferPool;
use crate::network::connection::Limits;
use crate::network::descriptor_pool::DescriptorPool;
use crate::network::memory_budget::MemoryBudget;
use crate::remote_storage::{Cancellation, MaybeWarehouse};
use crate::security::{NodeSecurity, TlsReloader};
use crate::seed::{random_seed, secret_seed};

/// Maximum number of in-flight requests per connection.
const REQUESTS_IN_FLIGHT: usize = 256;
/// Bytes of in-flight requests at which a connection stops reading.
const WAITING_BYTES: usize = 64 << 20;
/// Maximum default number of shards. Higher counts have not been benchmarked.
const SHARDS_MAX: u16 = 8;
/// Bytes of unsent responses above which a connection stops reading.
const RESPONSE_BYTES: u64 = 64 << 20;

/// The broker's threads, and the supervisor's channels to them.
pub(crate) struct Threads {
    registry: Arc<SharedRegistry>,
    pub(crate) to_node: std::sync::mpsc::Sender<NodeInput>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) security: Arc<NodeSecurity>,
    pub(crate) peers: PeerOptions,
    pub(crate) watchdog: Watchdog,
    pub(crate) monitor: Arc<Monitor>,
    to_monitor: QuerySender,
    /// Dropping it stops the monitor's thread.
    stop_monitor: oneshot::Sender<()>,
    pub(crate) pools: Arc<JobPools>,
    remote_storage: Option<Arc<RemoteStorage>>,
    pub(crate) remote_calls: Cancellation,
    to_shards: Vec<mpsc::UnboundedSender<ShardMessage>>,
    to_supervisor: mpsc::UnboundedSender<NodeEvent>,
    running: Vec<thread::JoinHandle<()>>,
    /// The inboxes of the data shards that have not started yet, indexed by shard id.
    unstarted: Vec<mpsc::UnboundedReceiver<ShardMessage>>,
    shard_count: u16,
    image_count: Arc<AtomicU64>,
    identity: Identity,
    disk: Arc<dyn Disk>,
    static_config: Arc<StaticConfig>,
    /// The static configuration, resolved.
    pub(crate) config: BrokerConfig,
    log_levels: Arc<LogLevels>,
    budgets: BrokerBudgets,
    /// The memory budget that the connections of all data shards share.
    connection_memory: Arc<MemoryBudget>,
    clock: Clock,
}

/// The supervisor's receivers for messages from the other threads.
pub(crate) struct Inboxes {
    pub(crate) events: mpsc::UnboundedReceiver<NodeEvent>,
    /// Requests of the control plane to other nodes.
    pub(crate) to_peers: mpsc::UnboundedReceiver<PeerRequest>,
}

/// The system resources that the supervisor has acquired for the threads.
pub(crate) struct Resources {
    pub registry: Arc<SharedRegistry>,
    pub(crate) limits: ProcessLimits,
    pub(crate) descriptors: Descriptors,
    pub(crate) monitor_thread: MonitorThread,
    /// The bound address of the inter-broker listener, if the node has one.
    pub(crate) inter_broker_address: Option<SocketAddr>,
    pub(crate) remote_storage: Option<Arc<RemoteStorage>>,
    /// The warehouse of the Iceberg tables.
    pub(crate) warehouse: MaybeWarehouse,
    /// The cancellation of the calls to `remote_storage`.
    pub(crate) remote_calls: Cancellation,
}

/// Passes the dynamic configs of `image` to the supervisor, and returns the admission that follows from them.
fn configure(
    resolver: &ConfigResolver,
    image: &MetadataImage,
    descriptors: DescriptorPool,
    to_supervisor: &mpsc::UnboundedSender<NodeEvent>,
) -> anyhow::Result<Arc<Admission>> {
    let config = resolver.broker_at_start(image)?;
    let admission = Admission::new(&config, &resolver.layers(image), descriptors);
    admission.set_ip_quotas(&image.client_quotas);
    to_supervisor.send(NodeEvent::Configured(Box::new(config)))?;
    Ok(admission)
}

/// Creates the inbox of each data shard, and in cluster mode that of the controller shard.
fn shard_channels(
    booted: &Booted,
    shard_count: u16,
) -> (Vec<mpsc::UnboundedSender<ShardMessage>>, Vec<mpsc::UnboundedReceiver<ShardMessage>>) {
    let total_count = shard_count + u16::from(booted.is_cluster_mode);
    (0..total_count).map(|_| mpsc::unbounded_channel()).unzip()
}

/// The monitor's thread, with its channels.
struct Monitoring {
    thread: thread::JoinHandle<()>,
    queries: QuerySender,
    /// Dropping it stops the thread.
    stop: oneshot::Sender<()>,
}

/// Sends the audit events of connections to the node's queue, and records the start of the node.
fn start_audit(admission: &Admission, sources: &Sources, clock: Clock) {
    admission.set_audit_queue(sources.budgets.audit.clone(), clock);
    ottla_services::audit_writer::on_node_start(sources);
}

/// Starts the monitor, the HTTP server and the services. Errors: their thread has panicked.
fn start_monitor(
    thread: MonitorThread,
    services: ottla_services::Context,
    connection_count_max: usize,
    to_supervisor: &mpsc::UnboundedSender<NodeEvent>,
) -> anyhow::Result<Monitoring> {
    let (query_sender, queries) = queue::channel();
    let (stop_sender, stop) = oneshot::channel();

    let setup = MonitorSetup { services, queries, connection_count_max, events: to_supervisor.clone(), stop };
    Ok(Monitoring { thread: thread.start_monitor(setup)?, queries: query_sender, stop: stop_sender })
}

fn identity_of(booted: &Booted, config: &BrokerConfig) -> Identity {
    Identity {
        cluster_id: booted.cluster_id.clone(),
        node_id: config.node.id,
        kraft_version: booted.kraft_version.clone(),
        origin: booted.origin,
        clock: booted.node.shared_clock(),
    }
}

impl Threads {
    /// Starts the control plane and the shards. In cluster mode only the controller shard starts now, and the
    /// data shards start in [`Self::start_shards`].
    pub(crate) fn start(
        booted: Booted,
        disk: Arc<dyn Disk>,
        static_config: Arc<StaticConfig>,
        config: BrokerConfig,
        clock: Clock,
        shard_count: u16,
        resources: Resources,
        security: Arc<NodeSecurity>,
    ) -> anyhow::Result<(Self, Inboxes)> {
        let Resources { limits, descriptors, monitor_thread, inter_broker_address, registry, .. } = resources;
        let (to_node, node_inbox) = std::sync::mpsc::channel();
        let (to_supervisor, events) = mpsc::unbounded_channel();
        let (node_to_peers, to_peers) = mpsc::unbounded_channel();
        let (to_shards, unstarted) = shard_channels(&booted, shard_count);

        let config_resolver = ConfigResolver::new(Arc::clone(&static_config), config.node.id);
        let admission = configure(&config_resolver, &booted.image, descriptors.connections, &to_supervisor)?;
        let pools = Arc::new(JobPools::new(&config.node.log_dirs, limits.cpu_count)?);

        // The monitor comes first. It reads the control plane's state through these channels.
        let disk = Arc::new(TimedDisk::new(disk, &config.node.log_dirs)?);
        let images = watch::Sender::new(Arc::clone(&booted.image));
        let control_plane = watch::Sender::default();
        let liveness = Arc::<Liveness>::default();
        let budgets = booted.node.budgets().clone();
        let monitor = Monitor::new(Sources {
            clock: booted.node.shared_clock(),
            disk_timers: disk.timers.clone(),
            budgets: budgets.clone(),
            config: config.clone(),
            config_resolver: ConfigResolver::new(Arc::clone(&static_config), config.node.id),
            cluster_id: booted.cluster_id.clone(),
            previous_broker_epoch: booted.previous_broker_epoch,
            last_start_on_copy: booted.last_start_on_copy,
            host: Arc::new(MonitorHost {
                clock,
                security: Arc::clone(&security),
                admission: Arc::clone(&admission),
                liveness: Arc::clone(&liveness),
                registry: Arc::clone(&registry),
                authorizer: config.authorizer.clone(),
                shards: to_shards.clone(),
                to_node: to_node.clone(),
            }),
            inter_broker_address,
            images: images.subscribe(),
            control_plane: control_plane.subscribe(),
            has_started: Arc::new(AtomicBool::new(false)),
            total_shard_count: to_shards.len(),
            shard_count: shard_count.into(),
        });

        start_audit(&admission, &monitor.sources, clock);

        let services = ottla_services::Context {
            monitor: Arc::clone(&monitor),
            registry: Arc::clone(&registry),
            warehouse: resources.warehouse,
            connection_count_max: descriptors.api_connections,
            cpu_count: limits.cpu_count,
        };
        let monitoring =
            start_monitor(monitor_thread, services, descriptors.http_connections, &to_supervisor)?;

        let identity = identity_of(&booted, &config);
        let node = node_thread::NodeSetup {
            images,
            image_count: Arc::default(),
            control_plane,
            liveness: Arc::clone(&liveness),
            node: booted.node,
            clock,
            tls_reloader: TlsReloader::start(Arc::clone(&security), &config_resolver.layers(&booted.image))?,
            config_resolver,
            admission: Arc::clone(&admission),
            pools: Arc::clone(&pools),
            inbox: node_inbox,
            to_self: to_node.clone(),
            shards: to_shards.clone(),
            shard_count: shard_count.into(),
            has_started: !booted.is_cluster_mode,
            events: to_supervisor.clone(),
            to_peers: node_to_peers,
        };

        let mut threads = Self {
            registry,
            connection_memory: connection_memory(&budgets, budgets.connection_bytes.clone(), &config),
            watchdog: Watchdog::new(&config, Arc::clone(&pools), to_node.clone(), Arc::clone(&liveness)),
            pools,
            remote_storage: resources.remote_storage,
            remote_calls: resources.remote_calls,
            to_node,
            admission,
            peers: PeerOptions::new(&config, Arc::clone(&security)),
            security,
            to_shards,
            to_supervisor,
            monitor,
            to_monitor: monitoring.queries,
            stop_monitor: monitoring.stop,
            running: vec![monitoring.thread],
            unstarted,
            image_count: Arc::clone(&node.image_count),
            shard_count,
            identity,
            disk,
            static_config,
            config,
            log_levels: booted.log_levels,
            budgets,
            clock,
        };

        let start = BrokerStart { image: booted.image, log_dirs: booted.log_dirs };
        threads.start_planes(node, start, booted.local_scram_credentials)?;
        Ok((threads, Inboxes { events, to_peers }))
    }

    /// Starts the controller shard if there is one, or else the data shards; and then the control plane.
    fn start_planes(
        &mut self,
        node: node_thread::NodeSetup,
        mut start: BrokerStart,
        local_credentials: ScramImage,
    ) -> anyhow::Result<()> {
        // The controller shard's inbox is the last one.
        if self.has_controller_shard() {
            let inbox = self.unstarted.pop().expect("no shard has started yet");
            Arc::make_mut(&mut start.image).scram = local_credentials;
            self.start_shard(self.shard_count, inbox, &start)?;
        } else {
            self.start_shards(start)?;
        }

        self.running.push(spawn("node".to_owned(), self.to_supervisor.clone(), move || {
            node_thread::run(node);
            Ok(())
        })?);
        Ok(())
    }

    /// Starts the data shards.
    pub(crate) fn start_shards(&mut self, mut start: BrokerStart) -> anyhow::Result<()> {
        for dir in &mut start.log_dirs {
            // Log directories appear as absolute paths in responses and in client requests.
            dir.path = std::path::absolute(&dir.path)?;
        }

        for (id, inbox) in (0..).zip(std::mem::take(&mut self.unstarted)) {
            self.start_shard(id, inbox, &start)?;
        }
        Ok(())
    }

    /// Starts the thread of one shard. The id after those of the data shards is the controller shard's.
    fn start_shard(
        &mut self,
        id: u16,
        inbox: mpsc::UnboundedReceiver<ShardMessage>,
        start: &BrokerStart,
    ) -> anyhow::Result<()> {
        let config = &self.config;
        let is_data_shard = id < self.shard_count;

        let shard = ShardSetup {
            // Without a registry, a shard rejects the records of topics that validate, with a retriable
            // error.
            schemas: if config.node.is_in_safe_mode { None } else { Some(Arc::clone(&self.registry) as _) },
            secret_seed: secret_seed()?,
            id: ShardId(id),
            shard_count: self.shard_count,
            step_size: ShardSetup::STEP_SIZE,
            identity: self.identity.clone(),
            disk: Arc::clone(&self.disk),
            log_dirs: LogDirs::new(&start.log_dirs),
            config_source: ConfigResolver::new(Arc::clone(&self.static_config), config.node.id)
                .with_log_levels(Arc::clone(&self.log_levels)),
            image: Arc::clone(&start.image),
            budgets: self.budgets.clone(),
            remote_storage: if is_data_shard { self.remote_storage.clone() } else { None },
            seed: random_seed()?,
        };

        let idle_max = u64::try_from(config.network.connection_idle_ms_max).ok();
        let host = shard_thread::HostSetup {
            clock: self.clock,
            peers: self.peers.clone(),
            security: Arc::clone(&self.security),
            limits: limits(config, self.shard_count),
            buffers: BufferPool::new(self.shard_count),
            // The controller shard has a separate budget, so that clients cannot delay the quorum.
            connection_memory: if is_data_shard {
                Arc::clone(&self.connection_memory)
            } else {
                connection_memory(&self.budgets, Budget::default(), config)
            },
            response_bytes: self.budgets.response_bytes.clone(),
            response_bytes_max: self.budgets.process_memory.for_responses(),
            idle_max: idle_max.map(Duration::from_millis),
            pools: Arc::clone(&self.pools),
            progress: self.watchdog.watch(self.to_shards[usize::from(id)].clone()),
            inbox,
            image_count: Arc::clone(&self.image_count),
            to_shards: self.to_shards.clone(),
            to_node: self.to_node.clone(),
            to_monitor: self.to_monitor.clone(),
        };

        let thread = shard_thread::ThreadSetup { shard, host };
        let run = move || shard_thread::run(thread);
        self.running.push(spawn(format!("shard-{id}"), self.to_supervisor.clone(), run)?);
        Ok(())
    }

    /// Returns `true` if a dedicated shard serves the controller listeners.
    pub(crate) fn has_controller_shard(&self) -> bool {
        self.to_shards.len() > usize::from(self.shard_count)
    }

    /// Returns the shards that serve clients.
    pub(crate) fn client_shards(&self) -> Vec<ShardSender> {
        listener_senders(&self.to_shards[..usize::from(self.shard_count)])
    }

    /// Returns the shards that serve the controller listeners.
    pub(crate) fn controller_shards(&self) -> Vec<ShardSender> {
        let first = if self.has_controller_shard() { usize::from(self.shard_count) } else { 0 };
        listener_senders(&self.to_shards[first..])
    }

    /// Waits for all threads to exit. Errors: a thread panicked.
    pub(crate) fn join(self) -> anyhow::Result<()> {
        drop(self.stop_monitor);
        for thread in self.running {
            if thread.join().is_err() {
                bail!("a broker thread panicked; the next start recovers the logs");
            }
        }
        self.pools.close();
        Ok(())
    }
}

fn listener_senders(shards: &[mpsc::UnboundedSender<ShardMessage>]) -> Vec<ShardSender> {
    let sender = |shard: mpsc::UnboundedSender<ShardMessage>| -> ShardSender {
        // The send fails only if the shard has exited, which ends the whole broker.
        Arc::new(move |event| drop(shard.send(ShardMessage::Listener(event))))
    };
    shards.iter().cloned().map(sender).collect()
}

/// Returns the number of data shards. The default is one less than the number of cores, because the control
/// plane, the kernel's network stack and the disk threads need CPU time too. On two cores, a second shard
/// raises the cost per request without raising throughput.
pub(crate) fn shard_count(config: &BrokerConfig, limits: ProcessLimits) -> u16 {
    config.node.shard_count.unwrap_or(default_shard_count(limits.cpu_count))
}

fn default_shard_count(cores: usize) -> u16 {
    u16::try_from(cores.saturating_sub(1)).unwrap_or(u16::MAX).clamp(1, SHARDS_MAX)
}

/// Starts a thread whose failure ends the broker.
fn spawn(
    name: String,
    events: mpsc::UnboundedSender<NodeEvent>,
    run: impl FnOnce() -> anyhow::Result<()> + Send + 'static,
) -> std::io::Result<thread::JoinHandle<()>> {
    thread::Builder::new().name(name.clone()).spawn(move || watched(&name, &events, run))
}

/// Runs the work of the thread `name`, and reports its failure to the supervisor. That includes a panic,
/// after which the state in memory may be inconsistent.
pub(super) fn watched(
    name: &str,
    events: &mpsc::UnboundedSender<NodeEvent>,
    run: impl FnOnce() -> anyhow::Result<()>,
) {
    let reason = match std::panic::catch_unwind(std::panic::AssertUnwindSafe(run)) {
        Ok(Ok(())) => return,
        Ok(Err(error)) => format!("thread {name} failed: {error}"),
        Err(_) => format!("thread {name} panicked: this is a bug in Ottla"),
    };
    let _ = events.send(NodeEvent::Failed(reason));
}

fn connection_memory(budgets: &BrokerBudgets, usage: Budget, config: &BrokerConfig) -> Arc<MemoryBudget> {
    MemoryBudget::new(budgets.process_memory.for_connections(config) as u64, usage)
}

fn limits(config: &BrokerConfig, shard_count: u16) -> Limits {
    Limits {
        frame_bytes: usize::try_from(config.network.request_bytes_max).unwrap_or(0),
        requests_in_flight: REQUESTS_IN_FLIGHT,
        waiting_bytes: WAITING_BYTES,
        response_bytes: RESPONSE_BYTES,
        // A frame with a buffer of its own needs a read of its own, but its batches change shards uncopied.
        large_frame_bytes: if shard_count > 1 { 15 * 1024 } else { 48 * 1024 },
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn default_shard_count_leaves_one_cpu_free_and_is_at_most_eight() {
        assert_eq!([1, 2, 4, 9, 64].map(super::default_shard_count), [1, 1, 3, 8, 8]);
    }
}
