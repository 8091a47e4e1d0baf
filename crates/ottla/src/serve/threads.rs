//! The broker's threads: the control plane's, and one for each shard.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::bail;
use ottla_broker::budget::{BrokerBudgets, ProcessMemory};
use ottla_broker::config::log_levels::LogLevels;
use ottla_broker::config::source::SettingsSource;
use ottla_broker::config::{BrokerConfig, StaticConfig};
use ottla_broker::node::{Booted, BrokerStart, NodeInput};
use ottla_broker::peer::PeerRequest;
use ottla_broker::request::ShardId;
use ottla_broker::shard::{Identity, LogDirs, ShardSetup};
use ottla_storage::io::Disk;
use rustix::process::{Resource, getrlimit};
use tokio::sync::mpsc;

use super::admission::Admission;
use super::budget::Budget;
use super::buffers::Buffers;
use super::clock::Clock;
use super::connection::Limits;
use super::descriptors::Descriptors;
use super::job_pools::JobPools;
use super::node_thread::{self, NodeEvent};
use super::peer::PeerOptions;
use super::random_seed;
use super::shard_thread::{self, ShardMessage};
use super::watchdog::Watchdog;

/// Requests that one connection may have waiting.
const REQUESTS_IN_FLIGHT: usize = 256;
/// Bytes of waiting requests past which a connection takes no further one.
const WAITING_BYTES: usize = 64 << 20;
/// Maximum default number of shards: more have not been measured.
const SHARDS_MAX: u16 = 8;
/// Unsent bytes past which a connection takes no further request.
const RESPONSE_BYTES: u64 = 64 << 20;

/// The threads, and how the main thread reaches them.
pub(super) struct Threads {
    pub(super) to_node: std::sync::mpsc::Sender<NodeInput>,
    pub(super) admission: Arc<Admission>,
    pub(super) peers: PeerOptions,
    pub(super) watchdog: Watchdog,
    pools: Arc<JobPools>,
    to_shards: Vec<mpsc::UnboundedSender<ShardMessage>>,
    to_main: mpsc::UnboundedSender<NodeEvent>,
    running: Vec<thread::JoinHandle<()>>,
    /// What reaches shards that have yet to start, by their ids.
    waiting: Vec<mpsc::UnboundedReceiver<ShardMessage>>,
    shard_count: u16,
    identity: Identity,
    disk: Arc<dyn Disk>,
    static_config: Arc<StaticConfig>,
    /// The static configuration, resolved.
    pub(super) config: BrokerConfig,
    log_levels: Arc<LogLevels>,
    budgets: BrokerBudgets,
    /// Memory of the connections of all shards that serve clients.
    connection_memory: Arc<Budget>,
    clock: Clock,
}

/// What the threads have to say to the main thread.
pub(super) struct Inboxes {
    pub(super) events: mpsc::UnboundedReceiver<NodeEvent>,
    /// What the control plane says to other nodes.
    pub(super) to_peers: mpsc::UnboundedReceiver<PeerRequest>,
}

impl Threads {
    /// Starts the control plane and the shards; of a node that is one of several only the one that serves other nodes.
    pub(super) fn start(
        booted: Booted,
        disk: Arc<dyn Disk>,
        static_config: Arc<StaticConfig>,
        config: BrokerConfig,
        clock: Clock,
        shard_count: u16,
        descriptors: Descriptors,
    ) -> anyhow::Result<(Self, Inboxes)> {
        let (to_node, node_inbox) = std::sync::mpsc::channel();
        let (to_main, events) = mpsc::unbounded_channel();
        let (node_to_peers, to_peers) = mpsc::unbounded_channel();
        let with_nodes = shard_count + u16::from(booted.is_member);
        let (to_shards, mut waiting): (Vec<_>, Vec<_>) =
            (0..with_nodes).map(|_| mpsc::unbounded_channel()).unzip();
        let settings = SettingsSource::new(Arc::clone(&static_config), config.node.id);
        let dynamic_config = settings.broker_at_start(&booted.image)?;
        let admission = Admission::new(&dynamic_config, &settings.layers(&booted.image), descriptors);
        to_main.send(NodeEvent::Configured(Box::new(dynamic_config)))?;
        let pools = Arc::new(JobPools::new(&config.node.log_dirs)?);
        let node = node_thread::NodeSetup {
            node: booted.node,
            clock,
            settings,
            admission: Arc::clone(&admission),
            pools: Arc::clone(&pools),
            inbox: node_inbox,
            to_self: to_node.clone(),
            shards: to_shards.clone(),
            shard_count: shard_count.into(),
            has_started: !booted.is_member,
            events: to_main.clone(),
            to_peers: node_to_peers,
        };
        let for_nodes = if booted.is_member { waiting.pop() } else { None };
        let budgets = BrokerBudgets::new(process_memory());
        let mut threads = Self {
            connection_memory: connection_memory(&budgets, &config),
            watchdog: Watchdog::new(&config, Arc::clone(&pools), to_node.clone()),
            pools,
            to_node,
            admission,
            peers: PeerOptions::new(&config),
            to_shards,
            to_main,
            running: Vec::new(),
            waiting,
            shard_count,
            identity: Identity {
                cluster_id: booted.cluster_id,
                node_id: config.node.id,
                kraft_version: booted.kraft_version,
            },
            disk,
            static_config,
            config,
            log_levels: booted.log_levels,
            budgets,
            clock,
        };
        let start = BrokerStart { image: booted.image, log_dirs: booted.log_dirs };
        match for_nodes {
            Some(inbox) => threads.start_shard(shard_count, inbox, &start)?,
            None => threads.start_shards(start)?,
        }
        threads.running.push(spawn("node".to_owned(), threads.to_main.clone(), move || {
            node_thread::run(node);
            Ok(())
        })?);
        Ok((threads, Inboxes { events, to_peers }))
    }

    /// Starts the shards that have logs.
    pub(super) fn start_shards(&mut self, mut start: BrokerStart) -> anyhow::Result<()> {
        for dir in &mut start.log_dirs {
            // Clients are told whole paths, and name them so.
            dir.path = std::path::absolute(&dir.path)?;
        }
        for (id, inbox) in (0..).zip(std::mem::take(&mut self.waiting)) {
            self.start_shard(id, inbox, &start)?;
        }
        Ok(())
    }

    fn start_shard(
        &mut self,
        id: u16,
        inbox: mpsc::UnboundedReceiver<ShardMessage>,
        start: &BrokerStart,
    ) -> anyhow::Result<()> {
        let config = &self.config;
        let shard = ShardSetup {
            secret_seed: [random_seed()?, random_seed()?, random_seed()?, random_seed()?]
                .map(u64::to_le_bytes)
                .concat()
                .try_into()
                .expect("32 bytes"),
            id: ShardId(id),
            shard_count: self.shard_count,
            identity: self.identity.clone(),
            disk: Arc::clone(&self.disk),
            log_dirs: LogDirs::new(&start.log_dirs),
            settings: SettingsSource::new(Arc::clone(&self.static_config), config.node.id)
                .with_log_levels(Arc::clone(&self.log_levels)),
            image: Arc::clone(&start.image),
            budgets: self.budgets.clone(),
            seed: random_seed()?,
        };
        let idle_max = u64::try_from(config.network.connection_idle_ms_max).ok();
        let host = shard_thread::HostSetup {
            clock: self.clock,
            peers: self.peers.clone(),
            limits: limits(config),
            buffers: Buffers::new(self.shard_count),
            // The shard for other nodes has its own, so that clients cannot delay the quorum.
            connection_memory: if id < self.shard_count {
                Arc::clone(&self.connection_memory)
            } else {
                connection_memory(&self.budgets, config)
            },
            response_bytes: self.budgets.response_bytes.clone(),
            response_bytes_max: self.budgets.process_memory.for_responses(),
            idle_max: idle_max.map(Duration::from_millis),
            pools: Arc::clone(&self.pools),
            progress: self.watchdog.watch(self.to_shards[usize::from(id)].clone()),
            inbox,
            to_shards: self.to_shards.clone(),
            to_node: self.to_node.clone(),
        };
        let thread = shard_thread::ThreadSetup { shard, host };
        let run = move || shard_thread::run(thread);
        self.running.push(spawn(format!("shard-{id}"), self.to_main.clone(), run)?);
        Ok(())
    }

    /// Whether other nodes have a shard for themselves.
    pub(super) fn serves_nodes_apart(&self) -> bool {
        self.to_shards.len() > usize::from(self.shard_count)
    }

    /// The shards that serve clients.
    pub(super) fn for_clients(&self) -> &[mpsc::UnboundedSender<ShardMessage>] {
        &self.to_shards[..usize::from(self.shard_count)]
    }

    /// The shards that serve the controller's listeners.
    pub(super) fn for_nodes(&self) -> &[mpsc::UnboundedSender<ShardMessage>] {
        if self.serves_nodes_apart() {
            &self.to_shards[usize::from(self.shard_count)..]
        } else {
            &self.to_shards
        }
    }

    /// Waits for all threads to end. Errors: one has failed.
    pub(super) fn join(self) -> anyhow::Result<()> {
        for thread in self.running {
            if thread.join().is_err() {
                bail!("a thread of the broker failed; the next start recovers the logs");
            }
        }
        Ok(())
    }
}

/// One shard for each core but one: the control plane, the kernel's network and the disk threads need some, too, and on
/// two cores a second shard makes requests dearer without making more of them.
pub(super) fn shard_count(config: &BrokerConfig) -> u16 {
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    config.node.shard_count.unwrap_or(default_shard_count(cores))
}

fn default_shard_count(cores: usize) -> u16 {
    u16::try_from(cores.saturating_sub(1)).unwrap_or(u16::MAX).clamp(1, SHARDS_MAX)
}

/// Starts a thread whose failure ends the broker, a panic too: it is a bug, after which nothing in memory can be trusted.
fn spawn(
    name: String,
    events: mpsc::UnboundedSender<NodeEvent>,
    run: impl FnOnce() -> anyhow::Result<()> + Send + 'static,
) -> std::io::Result<thread::JoinHandle<()>> {
    let builder = thread::Builder::new().name(name.clone());
    let watched = move || {
        let reason = match std::panic::catch_unwind(std::panic::AssertUnwindSafe(run)) {
            Ok(Ok(())) => return,
            Ok(Err(error)) => format!("{name} cannot run: {error}"),
            Err(_) => format!("{name} has failed: this is a bug of Ottla"),
        };
        let _ = events.send(NodeEvent::Failed(reason));
    };
    builder.spawn(watched)
}

/// The smallest of the machine's memory, the container's limit and the resource limits of the process.
pub(super) fn process_memory() -> ProcessMemory {
    let info = rustix::system::sysinfo();
    let of_machine = (info.totalram as u64).saturating_mul(u64::from(info.mem_unit));
    let of_container = std::fs::read_to_string("/sys/fs/cgroup/memory.max");
    let of_container = of_container.ok().and_then(|bytes| bytes.trim().parse().ok());
    let limits = [of_container, getrlimit(Resource::Data).current, getrlimit(Resource::As).current];
    let bytes = limits.into_iter().flatten().fold(of_machine, u64::min);
    ProcessMemory(usize::try_from(bytes).unwrap_or(usize::MAX))
}

fn connection_memory(budgets: &BrokerBudgets, config: &BrokerConfig) -> Arc<Budget> {
    Budget::new(budgets.process_memory.for_connections(config) as u64)
}

fn limits(config: &BrokerConfig) -> Limits {
    Limits {
        frame_bytes: usize::try_from(config.network.request_bytes_max).unwrap_or(0),
        requests_in_flight: REQUESTS_IN_FLIGHT,
        waiting_bytes: WAITING_BYTES,
        response_bytes: RESPONSE_BYTES,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_default_shard_count_leaves_one_cpu_free_and_is_at_most_eight() {
        assert_eq!([1, 2, 4, 9, 64].map(super::default_shard_count), [1, 1, 3, 8, 8]);
    }
}
