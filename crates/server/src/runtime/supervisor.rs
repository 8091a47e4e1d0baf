//! Startup and supervision of a node.
//!
//! The supervisor runs on the thread that started the node. It accepts connections, sends the control plane's
//! requests to other nodes, runs the watchdog, and drives the shutdown.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use ottla_broker::log_event::LogEvent;
use ottla_broker::node::{Node, NodeInput, NodeSetup};
use ottla_config::{Configuration, Options, TemporaryDirectory};
use ottla_metadata::config::{BrokerConfig, ConfigLayers, StaticConfig, check_startup};
use ottla_migration::configuration::adopt_node_state;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_registry::workers::{Isolation, PoolSize, WorkerPool};
use ottla_services::{SharedRegistry, audit_writer};
use ottla_storage::io::Disk;
use ottla_storage::io::posix::PosixDisk;
use tokio::runtime::{EnterGuard, Runtime};

use super::declared_topics;
use super::descriptors::Descriptors;
use super::monitor_thread::MonitorThread;
use super::node_thread::NodeEvent;
use super::threads::{self, Inboxes, Resources, Threads};
use super::unsynced_disk::UnsyncedDisk;
use super::watchdog;
use crate::clock::Clock;
use crate::configuration::load_configuration;
use crate::http::{ApiListener, HttpEndpoint, HttpListener};
use crate::inter_broker::join;
use crate::inter_broker::peers::{Peers, ResponseHandler};
use crate::inter_broker::zookeeper::FirstStart;
use crate::limits::ProcessLimits;
use crate::network::acceptor::Acceptors;
use crate::network::broker_listeners::BrokerListeners;
use crate::network::endpoints::Listeners;
use crate::network::listener::BoundListener;
use crate::remote_storage::{self, Cancellation};
use crate::security::NodeSecurity;
use crate::seed::random_seed;
use crate::{logging, service_manager};

/// Minimum pause of the process that is logged.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// The report that a node is ready to serve.
pub(crate) struct Ready {
    /// Name and bound address of each client listener, or of each controller listener if there is none.
    pub listeners: Vec<(Arc<str>, SocketAddr)>,
    /// Time since the start of the node.
    pub elapsed: Duration,
}

/// The program that a node runs in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hosting {
    /// The `ottla` binary. The default HTTP addresses are bound, and schema workers are processes.
    Standalone,
    /// Another program. Only configured HTTP addresses are bound, and schema workers are threads.
    Embedded,
}

/// A node whose threads are running, but which does not accept connections until [`Self::run`] is called.
pub(crate) struct Supervisor {
    runtime: Runtime,
    threads: Threads,
    inboxes: Inboxes,
    listeners: Listeners,
    clock: Clock,
    instructions: Option<String>,
    /// The topics of `KAFKA_CREATE_TOPICS`.
    topics: Vec<CreatableTopic>,
    http: Option<HttpEndpoint>,
    /// The name and the URL of the schema registry and of the HTTP producer, if they listen.
    pub(crate) api_urls: Vec<(&'static str, String)>,
    /// `true` if the node runs no background service.
    pub(crate) is_in_safe_mode: bool,
    /// The directory of an ephemeral broker. It is the last field, so that it is removed last.
    _directory: Option<TemporaryDirectory>,
}

impl Supervisor {
    /// Validates the configuration, binds the listeners, finds the cluster through seeds or ZooKeeper, boots
    /// the node and starts its threads.
    pub(crate) fn start(options: &Options, hosting: Hosting) -> anyhow::Result<Self> {
        let clock = Clock::start();
        let disk = disk_for(options);
        let mut configuration = load_configuration(options)?;
        let directory =
            if options.ephemeral { Some(configuration.create_temporary_directory()?) } else { None };
        let config = check_before_start(&configuration)?;
        let remote_owner = remote_storage::check_access(&configuration)?;
        let first_start = FirstStart::prepare(&mut configuration, &config, &*disk)?;

        // The configuration is resolved again, because a first start has added the listeners' configs from
        // ZooKeeper.
        let mut static_config = configuration.static_config();
        let mut config = configuration.resolve()?;
        let security = load_security(&configuration, &config)?;

        // The listeners are bound before the node looks for its cluster, so that it can serve the probes of
        // other seeds, and the health probes.
        let listeners = bind_unless_running(&config, &security, &*disk)?;
        listeners.warn_if_exposed(&security.tls);
        let (http_listener, registry) = bind_http(&configuration, &config, &security, hosting)?;
        let http = http_listener.as_ref().map(|bound| bound.endpoint.clone());
        let wait_reason = http_listener.as_ref().map(|bound| bound.wait_reason.clone()).unwrap_or_default();
        let api_urls = registry.listeners().map(|listener| (listener.name(), listener.url())).collect();
        let is_in_safe_mode = config.node.is_in_safe_mode;
        let monitor_thread = MonitorThread::start(http_listener)?;

        // Find the cluster. That may add the node's id and the controllers to the static configuration.
        let local = join::LocalNode {
            node_id: configuration.is_node_id_set().then_some(config.node.id),
            reserved_ids: BTreeSet::new(),
            cluster_id: configuration.cluster_id(),
            bound: &listeners.clients,
            security: &security,
            listeners: listeners.advertised(&config),
            controller_listeners: &listeners.advertised_controllers,
            disk: &disk,
            wait_reason: wait_reason.clone(),
        };
        if let Some(seeds) = &configuration.seeds {
            join::join(seeds, &mut static_config, &local)?;
        } else if let Some(first_start) = first_start {
            first_start.run(&configuration, &config, &local)?;
            adopt_node_state(&mut configuration);
            static_config = configuration.static_config();
        }
        wait_reason.send_replace(None);
        config = BrokerConfig::resolve(&ConfigLayers::of_static(Arc::new(static_config.clone())))?;

        let static_config = Arc::new(with_working_dir(static_config));
        let limits = ProcessLimits::read();
        let shard_count = if config.node.roles.broker { threads::shard_count(&config, limits) } else { 0 };
        let descriptors = Descriptors::of_process(&config, shard_count)?;
        disk.files().set_limit(descriptors.log_files);

        // A node that forms a secure cluster formats its directories with the credential of the first user.
        let secure_mode = configuration.secure_mode.as_ref();
        let admin = secure_mode.map(|mode| mode.create_admin(&listeners.advertised(&config)));
        let (credential, instructions) =
            admin.transpose()?.flatten().map(|admin| (admin.credential, admin.instructions)).unzip();
        let auto_format = configuration.prepare_directories(&disk, &config, credential, clock.now().wall)?;
        let setup = NodeSetup {
            static_config: Arc::clone(&static_config),
            advertised_listeners: listeners.advertised(&config),
            controller_listeners: listeners.advertised_controllers.clone(),
            shard_count,
            process_memory: limits.memory,
            auto_format,
            release_version: configuration.release_version,
        };

        let mut booted = Node::boot(Arc::clone(&disk), &setup, clock.now(), random_seed()?)?;
        remote_storage::check_owner(remote_owner, &booted.cluster_id, &config.remote_storage)?;
        if options.ephemeral {
            booted.node.set_initial_topics(configuration.topics.clone(), &config);
        }
        let topics = configuration.declared_topics.clone();
        declared_topics::schedule(&mut booted, &config, &topics);

        log_start(&config, &booted.cluster_id, &listeners, shard_count);
        limits.log();
        if let Some(level) = logging::default_level() {
            booted.log_levels.start_with(&level);
        }

        let remote_calls = Cancellation::default();
        let resources = Resources {
            remote_storage: remote_storage::open(&configuration, &remote_calls)?,
            warehouse: remote_storage::open_warehouse(&configuration, booted.is_cluster_mode)?,
            remote_calls,
            limits,
            descriptors,
            monitor_thread,
            registry,
            inter_broker_address: inter_broker_address(&listeners, &config),
        };
        if let Some(http) = &http {
            http.warn_if_closed_or_exposed(&config);
        }
        let (threads, inboxes) =
            Threads::start(booted, disk, static_config, config, clock, shard_count, resources, security)?;

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self {
            runtime,
            threads,
            inboxes,
            listeners,
            clock,
            instructions,
            http,
            api_urls,
            is_in_safe_mode,
            topics,
            _directory: directory,
        })
    }

    /// Returns the HTTP listener, if there is one.
    pub(crate) fn http(&self) -> Option<&HttpEndpoint> {
        self.http.as_ref()
    }

    /// Returns the text for the operator of a secure cluster that this start has created.
    pub(crate) fn instructions(&self) -> Option<&str> {
        self.instructions.as_deref()
    }

    /// Enters the context of the runtime on which [`Self::run`] will poll `stop_requested`.
    pub(crate) fn enter_runtime(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }

    /// Serves until the node has shut down or failed.
    ///
    /// A controlled shutdown begins when `stop_requested` completes; its future must be cancel-safe.
    /// `on_ready` is called just before the first client is accepted.
    pub(crate) fn run(
        self,
        stop_requested: impl AsyncFnMut(),
        on_ready: impl FnMut(Ready) -> std::io::Result<()>,
    ) -> anyhow::Result<()> {
        let Self { runtime, threads, inboxes, listeners, clock, topics, .. } = self;
        let supervision = supervise(threads, inboxes, listeners, clock, topics, stop_requested, on_ready);

        // After a failure the threads are not joined, because they may never exit. The next start recovers
        // the logs.
        let threads = tokio::task::LocalSet::new().block_on(&runtime, supervision)?;

        let monitor = Arc::clone(&threads.monitor);
        threads.join()?;
        audit_writer::on_node_stop(&monitor.sources);
        logging::report_remaining_losses();
        tracing::info!(uptime_s = Duration::from_nanos(clock.monotonic().0).as_secs(), "node stopped");
        Ok(())
    }
}

/// Returns the disk of a node. That of an ephemeral one syncs nothing.
fn disk_for(options: &Options) -> Arc<dyn Disk> {
    if options.ephemeral { Arc::new(UnsyncedDisk(PosixDisk)) } else { Arc::new(PosixDisk) }
}

/// Writes the files of secure mode, if that is on, and loads the credentials of all listeners.
fn load_security(configuration: &Configuration, config: &BrokerConfig) -> anyhow::Result<Arc<NodeSecurity>> {
    let layers = configuration.layers();
    if let Some(mode) = &configuration.secure_mode {
        mode.prepare_files(config)?;
    }

    let security = NodeSecurity::new(config, &layers, &configuration.jvm_properties)
        .map_err(|error| configuration.explain_security_error(error))?;
    security.warn_about_differences();
    Ok(security)
}

/// Returns the bound address of the inter-broker listener, or `None` if the node has none.
fn inter_broker_address(listeners: &Listeners, config: &BrokerConfig) -> Option<SocketAddr> {
    let bound = listeners.clients.iter().find(|bound| *bound.name == config.node.inter_broker_listener)?;
    Some(bound.address)
}

/// Binds the listeners of the monitor, the schema registry and the HTTP producer.
fn bind_http(
    configuration: &Configuration,
    config: &BrokerConfig,
    security: &Arc<NodeSecurity>,
    hosting: Hosting,
) -> anyhow::Result<(Option<HttpListener>, Arc<SharedRegistry>)> {
    // An embedded broker binds no default address.
    let monitor = match hosting {
        Hosting::Embedded if config.monitor.is_default_listener => None,
        _ => HttpListener::bind(config, security)?,
    };

    let is_default = !configuration.is_explicit("ottla.registry.listener");
    let mut config = config.clone();
    if is_default && hosting == Hosting::Embedded {
        config.registry.listener = None;
    }

    let bind =
        |name, address: &str, is_default| ApiListener::bind(name, address, is_default, &config, security);
    Ok((monitor, SharedRegistry::bind(&config, is_default, &bind, schema_workers(&config, hosting)?)?))
}

/// Errors: an embedded broker has a memory budget for its workers, which it could not enforce.
fn schema_workers(config: &BrokerConfig, hosting: Hosting) -> anyhow::Result<WorkerPool> {
    let limits = ProcessLimits::read();
    let size = PoolSize::for_node(config.registry.workers_memory_max, limits.memory.0, limits.cpu_count);

    if hosting == Hosting::Standalone {
        return Ok(WorkerPool::new(Isolation::Processes, size));
    }

    anyhow::ensure!(
        config.registry.workers_memory_max.is_none(),
        "an embedded broker has no worker processes: remove ottla.registry.workers.memory.max.bytes"
    );
    tracing::info!(
        "embedded broker runs schema libraries on threads; a hostile schema can abort this program"
    );
    Ok(WorkerPool::new(Isolation::Threads, size))
}

fn log_start(config: &BrokerConfig, cluster_id: &str, listeners: &Listeners, shard_count: u16) {
    let node = &config.node;
    let roles = [("broker", node.roles.broker), ("controller", node.roles.controller)];
    let roles: Vec<_> = roles.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect();
    let bound = listeners.clients.iter().chain(&listeners.controllers);
    let bound: Vec<_> = bound.map(|listener| format!("{}://{}", listener.name, listener.address)).collect();
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        node_id = node.id.0,
        cluster_id,
        roles = roles.join(","),
        log_dirs = node.log_dirs.join(","),
        metadata_log_dir = node.metadata_log_dir,
        listeners = bound.join(","),
        shard_count,
        "node starting"
    );
}

/// Warns if a check is late by more than [`PAUSE_MIN`]. Otherwise the log would not explain why the node has
/// lost its leaders.
fn log_pause(delay: Duration) {
    if delay >= PAUSE_MIN {
        let pause_ms = delay.as_millis();
        tracing::warn!(
            event = LogEvent::NodeStatus.as_field(),
            pause_ms,
            "node was paused: the process was stopped, swapping or starved of CPU"
        );
    }
}

/// The supervisor's event loop. Returns the threads to join after a clean shutdown.
async fn supervise(
    mut threads: Threads,
    mut inboxes: Inboxes,
    listeners: Listeners,
    clock: Clock,
    mut topics: Vec<CreatableTopic>,
    mut stop_requested: impl AsyncFnMut(),
    mut on_ready: impl FnMut(Ready) -> std::io::Result<()>,
) -> anyhow::Result<Threads> {
    let mut acceptors = Acceptors::new(&threads.security);
    let Listeners { mut clients, mut controllers, .. } = listeners;
    let mut broker_listeners = BrokerListeners::new(
        &threads.config,
        &mut clients,
        &threads.client_shards(),
        &threads.admission,
        &threads.security,
    );

    // The client listeners are taken when the node is ready, so `None` means that it is.
    let mut clients = Some(clients);
    let mut is_stopping = false;
    let mut last_saves = tokio::task::JoinSet::new();

    let to_node = threads.to_node.clone();
    // If the control plane has exited, it has sent an event that ends the loop.
    let on_response: ResponseHandler =
        Rc::new(move |response| drop(to_node.send(NodeInput::PeerResponse(response))));
    let mut peers = Peers::new(threads.peers.clone(), Rc::clone(&on_response));

    if threads.has_controller_shard() {
        // The controller listeners open at once, because the node needs the quorum's requests before it can
        // learn the cluster metadata.
        for listener in &mut controllers {
            acceptors.open(listener, &threads.controller_shards(), &threads.admission)?;
        }
    }

    let mut checks = tokio::time::interval(watchdog::CHECK_INTERVAL);
    checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            due_at = checks.tick() => {
                log_pause(due_at.elapsed());
                logging::report_losses(std::time::Instant::now());
                service_manager::report_readiness(&threads.monitor.sources);

                // The watchdog starts when the broker is ready, because log recovery has no time limit.
                let is_ready = clients.is_none();
                if is_ready {
                    let is_stalled = threads.watchdog.check();
                    if is_stalled && is_stopping {
                        bail!("disk stalled during shutdown; exiting without closing the logs");
                    }
                }
            }
            event = inboxes.events.recv() => match event {
                Some(NodeEvent::StartShards(start)) => threads.start_shards(*start)?,
                Some(NodeEvent::Ready) => {
                    threads.monitor.sources.has_started.store(true, std::sync::atomic::Ordering::Relaxed);
                    let clients = clients.take().unwrap_or_default();
                    let bound = if clients.is_empty() { &controllers } else { &clients };
                    on_ready(log_ready(bound, clock))?;

                    broker_listeners.start_accepting();
                    for listener in &mut controllers {
                        acceptors.open(listener, &threads.controller_shards(), &threads.admission)?;
                    }
                    service_manager::report_ready();

                    let topics = std::mem::take(&mut topics);
                    tokio::task::spawn_local(declared_topics::create(Arc::clone(&threads.monitor), topics));
                }
                Some(NodeEvent::Stopping) => {
                    is_stopping = true;
                    threads.remote_calls.cancel();
                }
                Some(NodeEvent::Configured(config)) => {
                    broker_listeners.configure(&config);
                    threads.pools.configure(&config.remote_storage);
                }
                Some(NodeEvent::Stopped) => return Ok(threads),
                Some(NodeEvent::Failed(reason)) => return Err(anyhow!(reason)),
                None => bail!("the control plane exited unexpectedly"),
            },
            // A request that the queue rejects gets its error response at once.
            Some(request) = inboxes.to_peers.recv() => peers.send(request).unwrap_or_else(&*on_response),
            () = stop_requested() => {
                // The shutdown begins only after the services' last writes, which the listeners and the
                // control plane must still serve.
                last_saves.spawn_local(save_before_shutdown(Arc::clone(&threads.monitor)));
            }
            Some(_) = last_saves.join_next() => {
                begin_shutdown(&threads, &mut acceptors, &mut broker_listeners);
            }
        }
    }
}

/// Logs that the node has started, and returns the report with the addresses of `bound`.
fn log_ready(bound: &[BoundListener], clock: Clock) -> Ready {
    let elapsed = Duration::from_nanos(clock.monotonic().0);
    let elapsed_ms = elapsed.as_millis();
    tracing::info!(event = LogEvent::NodeStatus.as_field(), elapsed_ms, "node started");

    let listeners = bound.iter().map(|listener| (Arc::clone(&listener.name), listener.address)).collect();
    Ready { listeners, elapsed }
}

/// Waits for the last writes of the usage and of the audit queue, for at most two seconds.
async fn save_before_shutdown(monitor: Arc<ottla_monitor::Monitor>) {
    tokio::join!(monitor.usage_history.stop(&monitor.sources), audit_writer::flush(&monitor.sources));
}

fn begin_shutdown(threads: &Threads, acceptors: &mut Acceptors, broker_listeners: &mut BrokerListeners) {
    tracing::info!(event = LogEvent::NodeStatus.as_field(), "node stopping");
    service_manager::report_stopping();

    // In a cluster the listeners stay open until the end, because this node may be the quorum leader.
    if !threads.has_controller_shard() {
        acceptors.stop();
        broker_listeners.stop();
    }

    // If the control plane has exited, it has already sent its final event.
    let _ = threads.to_node.send(NodeInput::Stop);
}

/// Logs the warnings of a configuration, checks it against the directories, and returns its typed configs.
fn check_before_start(configuration: &Configuration) -> anyhow::Result<BrokerConfig> {
    configuration.log_warnings();
    check_startup(&configuration.layers())?;

    let config = configuration.resolve()?;
    configuration.check_directories(&config)?;
    crate::doctor::check_metadata_log(configuration, &config)?;
    Ok(config)
}

/// Binds the listeners.
///
/// Errors: an address is in use, or this node is a copy of a running controller.
fn bind_unless_running(
    config: &BrokerConfig,
    security: &NodeSecurity,
    disk: &dyn Disk,
) -> anyhow::Result<Listeners> {
    // The original is looked for before the ports are bound, or this process could be at its address. It is
    // reported only afterwards, so that a port in use on this machine gets its own error.
    let original = join::find_running_original(config, security, disk);
    let listeners = Listeners::bind(config)?;
    let Some(address) = original else { return Ok(listeners) };
    anyhow::bail!(
        "node {} is already running at {address}, so this process would be a second voter with its id. If this is \
         a clone, empty its data directory and give it another node.id (docs/guide/backups.md)",
        config.node.id
    )
}

/// Lets `config` resolve relative paths. A process may have no working directory, and then cannot use them.
fn with_working_dir(mut config: StaticConfig) -> StaticConfig {
    config.set_working_dir(std::env::current_dir().unwrap_or_default());
    config
}
