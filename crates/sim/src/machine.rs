//! A simulated machine: a disk that outlives its processes, a wall clock that may be wrong, and a supervisor
//! that restarts the broker.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_broker::budget::BrokerBudgets;
use ottla_broker::config::log_levels::LogLevels;
use ottla_broker::config::source::ConfigResolver;
use ottla_broker::node::format::{self, FormatOptions, InitialQuorum};
use ottla_broker::node::quorum_recovery::QuorumRecovery;
use ottla_broker::node::{AutoFormat, BrokerStart, Node, NodeInput, NodeSetup};
use ottla_broker::request::ShardId;
use ottla_broker::shard::{Identity, LogDirs, Shard, ShardSetup};
use ottla_metadata::authorizer::STANDARD_AUTHORIZER;
use ottla_metadata::config::{BrokerConfig, ConfigLayers, Listener, StaticConfig};
use ottla_metadata::features::MetadataVersion;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{BrokerId, Uuid};
use ottla_replication::quorum::{ReplicaKey, VoterEndpoint};
use ottla_storage::io::Disk;
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};
use ottla_storage::remote::RemoteStorage;

use crate::clocks::COMMON_ERROR_MAX;
use crate::event::Event;
use crate::feature_change::ELR_FEATURE;
use crate::kernel::{CLOCK_RATE_ERROR, MS, Sim, Stream};
use crate::moves::Volumes;
use crate::network::{ADMIN_USER, ListenerId, NODE_USER};
use crate::process::{Message, Process};
use crate::random::Random;
use crate::tiering::Tiering;

/// Wall-clock time at the start of every run, in milliseconds.
pub const EPOCH: i64 = 1_700_000_000_000;
/// Maximum number of open log files of a broker. It is low, so that files are evicted and reopened.
const FILES_MAX: usize = 24;

/// The log directories. Only some runs have the second.
pub const LOG_DIRS: [&str; 2] = ["/data", "/data2"];

/// The short timeouts and intervals of the small profile.
const SMALL_CONFIGS: [(&str, &str); 7] = [
    ("broker.heartbeat.interval.ms", "500"),
    ("broker.session.timeout.ms", "2500"),
    ("replica.fetch.wait.max.ms", "500"),
    ("replica.lag.time.max.ms", "3000"),
    ("log.initial.task.delay.ms", "0"),
    ("log.retention.check.interval.ms", "500"),
    ("log.segment.delete.delay.ms", "500"),
];

/// Number of controllers in a cluster.
pub const VOTERS_MAX: usize = 3;

/// The configuration that all nodes of a cluster share.
#[derive(Clone, Copy, Debug)]
pub struct ClusterConfig {
    /// `controller.quorum.election.timeout.ms`.
    pub election_timeout_ms: u64,
    /// The kind of controller quorum.
    pub quorum: Quorum,
    /// Whether the metadata log is deleted soon after a snapshot, so that new and lagging nodes must fetch
    /// the snapshot.
    pub has_short_metadata_log: bool,
    /// `min.insync.replicas`.
    pub isr_size_min: usize,
    /// Whether the cluster is formatted with eligible leader replicas (KIP-966).
    pub has_elr: bool,
    /// `ottla.failure.detection.ms`.
    pub failure_detection_ms: u64,
}

/// The kind of controller quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// The first nodes are the voters, permanently.
    Static,
    /// The first nodes are the voters until an operator changes the set (KIP-853).
    Dynamic,
    /// Like `Dynamic`, and a new node adds itself as a voter.
    AutoJoin,
    /// One node is the only voter, after `ottla storage recover-quorum`.
    Recovered,
}

/// The desired state of a machine's broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DesiredState {
    /// The supervisor restarts the broker whenever it exits.
    Running,
    /// An operator keeps the broker stopped.
    Held,
    /// The node has been removed from the cluster.
    Removed,
}

/// Returns the node id of the machine with this index.
#[must_use]
pub const fn broker_id(index: usize) -> BrokerId {
    BrokerId(index as i32 + 1)
}

/// Returns the controller endpoint of the machine with this index.
#[must_use]
pub fn voter_endpoint(index: usize) -> VoterEndpoint {
    let host = format!("node{}", broker_id(index));
    VoterEndpoint {
        listener: ListenerId::Controller.name().to_owned(),
        host,
        port: ListenerId::Controller.port(),
    }
}

/// A kill or power loss that is scheduled for a future disk operation.
#[derive(Clone, Copy, Debug)]
pub struct PlannedCrash {
    /// Number of the disk operation during which the crash happens.
    pub operation: u64,
    /// The unsynced data that survives.
    pub survival: CrashMode,
    /// Downtime in nanoseconds.
    pub down: u64,
}

/// The machine of one node.
pub struct Machine {
    index: usize,
    /// The disk, which keeps its contents across restarts of the broker.
    pub disk: SimulatedDisk,
    /// The sizes of the file systems of its log directories.
    pub(crate) volumes: Volumes,
    /// The broker process, if it is running.
    pub process: Option<Process>,
    /// Number of broker processes started so far.
    pub incarnations: u64,
    /// Error of the wall clock, in milliseconds.
    pub wall_error: i64,
    /// Virtual time until which all threads are suspended.
    pub paused_until: u64,
    /// Maximum latency of a disk job, in nanoseconds.
    pub disk_delay: u64,
    /// The next scheduled crash.
    pub planned_crash: Option<PlannedCrash>,
    /// Whether the disk is full or may fail. A failed start is then not a violation.
    pub has_disk_fault: bool,
    /// Whether the disk has ever been full, or had an injected error.
    pub had_disk_fault: bool,
    /// Whether it has lost data since all replicas were last in sync.
    pub has_lost_data: bool,
    /// The partition directory that is removed, or emptied, before the broker starts again.
    pub replica_to_remove: Option<PathBuf>,
    /// Whether the machine has no power. It then does not even reset connections.
    pub is_powered_off: bool,
    /// Number of shards of the broker.
    pub shard_count: u16,
    /// The cluster's configuration.
    pub cluster_config: ClusterConfig,
    /// The desired state of the broker.
    pub desired_state: DesiredState,
    /// The id of its log directory, in a dynamic quorum.
    pub directory_id: Uuid,
    /// The node ids with which an operator has replaced those of `controller.quorum.voters`.
    pub edited_voters: Option<Vec<usize>>,
    /// The ids of the log directories that an operator has given up.
    pub lost_dir_ids: BTreeSet<String>,
}

impl Machine {
    /// Maximum time of a job on a disk that is not slow.
    pub const DISK_DELAY: u64 = 2 * MS;

    /// Creates a machine with an empty disk.
    #[must_use]
    pub fn new(index: usize, sim: &Sim, cluster_config: ClusterConfig) -> Self {
        let disk = SimulatedDisk::new(sim.random(Random::next_u64));

        // A new disk has no faults, so these calls cannot fail.
        for log_dir in log_dirs(sim) {
            let _ = disk.create_dir_all(Path::new(log_dir));
        }
        let _ = disk.sync_dir(Path::new("/"));

        let directory_id = if cluster_config.formats_itself() {
            Uuid::ZERO
        } else {
            format_disk(index, &disk, sim, cluster_config)
        };

        Self {
            index,
            disk,
            volumes: Volumes::choose(sim),
            process: None,
            incarnations: 0,
            wall_error: 0,
            paused_until: 0,
            disk_delay: Self::DISK_DELAY,
            planned_crash: None,
            has_disk_fault: false,
            had_disk_fault: false,
            has_lost_data: false,
            replica_to_remove: None,
            is_powered_off: false,
            shard_count: 1 + sim.index(3) as u16,
            cluster_config,
            desired_state: DesiredState::Running,
            directory_id,
            edited_voters: None,
            lost_dir_ids: BTreeSet::new(),
        }
    }

    /// Returns the index of its node.
    #[must_use]
    pub const fn index(&self) -> usize {
        self.index
    }

    /// Runs `ottla storage recover-quorum`, and changes the config as the command demands. Errors: the reason
    /// why it failed.
    pub fn recover_quorum(&mut self, sim: &Sim) -> Result<(), String> {
        self.cluster_config.quorum = Quorum::Recovered;
        let config = Arc::new(StaticConfig::from_iter(self.configs(sim)));
        let now = Now { wall: self.wall(sim), mono: Monotonic(0) };
        let endpoint = Some(voter_endpoint(self.index));
        let recovery =
            QuorumRecovery::plan(&self.disk.shared(), Path::new(LOG_DIRS[0]), config, endpoint, now);
        recovery.map_err(|error| error.to_string())?.apply(now.wall).map_err(|error| error.to_string())
    }

    /// Returns `true` if a fault that loses data is planned and has not happened yet.
    #[must_use]
    pub fn may_lose_data_soon(&self) -> bool {
        self.has_disk_fault
            || self.replica_to_remove.is_some()
            || self
                .planned_crash
                .is_some_and(|planned_crash| planned_crash.survival != CrashMode::ProcessKill)
            || self.process.as_ref().is_some_and(|process| process.power_loss_after.is_some())
    }

    /// Returns the directory of a replica, which need not exist.
    #[must_use]
    pub fn replica_dir(&self, topic: &str, partition: i32) -> PathBuf {
        let [first, second] = LOG_DIRS.map(|log_dir| PathBuf::from(format!("{log_dir}/{topic}-{partition}")));
        if self.disk.names(&second).is_empty() { first } else { second }
    }

    /// Returns the names of the `.log` files in a replica's directory, in order.
    #[must_use]
    pub fn segment_names(&self, dir: &Path) -> Vec<String> {
        let mut names = self.disk.names(dir);
        names.retain(|name| name.ends_with(".log"));
        names
    }

    /// Returns the wall-clock time of this machine.
    #[must_use]
    pub fn wall(&self, sim: &Sim) -> Timestamp {
        Timestamp(EPOCH + (sim.now() / MS) as i64 + self.wall_error)
    }

    /// Starts the broker. Errors: the reason why it failed to start.
    pub fn start(&mut self, sim: &Sim) -> Result<(), String> {
        self.incarnations += 1;

        // A node that starts behind cannot know that while only one other node runs
        // (docs/design/recovery.md#clocks).
        self.wall_error = self.wall_error.max(-COMMON_ERROR_MAX);
        self.mount_volumes();
        if sim.scenario.has_new_mounts {
            self.disk.remount();
        }
        self.disk.set_time(self.wall(sim));
        let now = Now { wall: self.wall(sim), mono: Monotonic(0) };

        let config = Arc::new(StaticConfig::from_iter(self.configs(sim)));
        let layers = ConfigLayers::of_static(Arc::clone(&config));
        let resolved = BrokerConfig::resolve(&layers).map_err(|error| error.to_string())?;
        let is_controller =
            |listener: &&Listener| resolved.node.controller_listener_names.contains(&listener.name);
        let setup = NodeSetup {
            static_config: Arc::clone(&config),
            advertised_listeners: resolved.node.advertised_listeners.clone(),
            controller_listeners: resolved.node.listeners.iter().filter(is_controller).cloned().collect(),
            shard_count: self.shard_count,
            process_memory: Default::default(),
            // Dead-letter queues need the feature levels of Kafka 4.4.
            release_version: if self.cluster_config.formats_itself() { "4.4".parse().ok() } else { None },
            auto_format: AutoFormat::Always {
                cluster_id: Some(sim.cluster_id().to_owned()),
                scram_credentials: Vec::new(),
            },
        };

        let mut random = Random::new(sim.draw(Stream::Process(self.index), Random::next_u64));
        self.disk.shared().files().set_limit(FILES_MAX);
        let booted = Node::boot(self.disk.shared(), &setup, now, random.next_u64())
            .map_err(|error| error.to_string())?;

        let factory = ShardFactory {
            shard_count: self.shard_count,
            identity: Identity {
                cluster_id: booted.cluster_id.clone(),
                node_id: resolved.node.id,
                kraft_version: booted.kraft_version,
                origin: booted.origin,
                clock: booted.node.shared_clock(),
            },
            disk: self.disk.clone(),
            config,
            log_levels: Arc::clone(&booted.log_levels),
            budgets: BrokerBudgets::default(),
            remote_storage: sim.tiering.as_ref().map(Tiering::storage),
        };

        let start = BrokerStart { image: booted.image, log_dirs: booted.log_dirs };
        let mut shards = Vec::new();
        if booted.is_cluster_mode {
            // The data shards start later, once the node has the cluster metadata.
            shards.resize_with(usize::from(self.shard_count), || None);

            // The extra shard, whose id is `shard_count`, serves the controller listener and starts at once.
            shards.push(Some(factory.make(sim, self.shard_count, &start, now)?));
        } else {
            for id in 0..self.shard_count {
                shards.push(Some(factory.make(sim, id, &start, now)?));
            }
        }

        let mut process =
            Process::new(self.index, self.incarnations, sim.now(), booted.node, factory, shards);

        // In a cluster, each node's monotonic clock runs at a slightly different rate.
        if sim.nodes() > 1 {
            process.clock_rate = random.range(1000 - CLOCK_RATE_ERROR, 1000 + CLOCK_RATE_ERROR);
        }

        process.start(sim);
        self.process = Some(process);
        Ok(())
    }

    /// Starts a controlled shutdown, if the broker is ready.
    pub fn stop(&mut self, sim: &Sim) {
        if let Some(process) = self.process.as_mut().filter(|process| process.is_ready) {
            process.is_stopping = true;
            process.send_message(sim, 0, Message::Node(NodeInput::Stop));
        }
    }

    /// Stops the broker and keeps it stopped. Call it repeatedly until the process has exited.
    pub fn hold(&mut self, sim: &Sim) {
        self.desired_state = DesiredState::Held;
        if self.process.as_ref().is_some_and(|process| !process.is_stopping) {
            self.stop(sim);
        }
    }

    /// Lets a held broker start again.
    pub fn release(&mut self, sim: &Sim) {
        if self.desired_state == DesiredState::Held {
            self.desired_state = DesiredState::Running;
            sim.after(MS, Event::Start(self.index));
        }
    }

    /// Returns the broker's config. Timeouts are shorter and logs smaller than the defaults, so that more
    /// happens per simulated minute.
    fn configs(&self, sim: &Sim) -> Vec<(&'static str, String)> {
        let nodes = sim.nodes();
        let id = self.index + 1;
        let replicas = nodes.min(3);
        // With long think times, most events would otherwise be empty follower fetches.
        let is_wait_long = sim.has_long_think_times() || sim.scenario.has_long_fetch_wait;
        let fetch_wait_ms = if is_wait_long { "4000" } else { "500" };
        let text = |value: &str| value.to_owned();
        let listeners = [ListenerId::Clients, ListenerId::Controller]
            .map(|listener_id| format!("{}://node{id}:{}", listener_id.name(), listener_id.port()));

        // Nodes beyond the quorum are brokers only.
        let (roles, listeners) = if self.index < VOTERS_MAX || self.is_new_voter(sim) {
            ("broker,controller", listeners.join(","))
        } else {
            ("broker", listeners[0].clone())
        };
        let min_isr = replicas.min(self.cluster_config.isr_size_min).to_string();

        let mut configs = vec![
            ("node.id", id.to_string()),
            ("process.roles", text(roles)),
            ("controller.listener.names", text(ListenerId::Controller.name())),
            ("listeners", listeners),
            ("log.dirs", log_dirs(sim).join(",")),
            ("replica.fetch.wait.max.ms", text(fetch_wait_ms)),
            ("default.replication.factor", replicas.to_string()),
            ("min.insync.replicas", min_isr.clone()),
            ("offsets.topic.num.partitions", text("3")),
            ("offsets.topic.replication.factor", replicas.to_string()),
            ("transaction.state.log.num.partitions", text("3")),
            ("transaction.state.log.replication.factor", replicas.to_string()),
            ("transaction.state.log.min.isr", min_isr.clone()),
            ("transaction.abort.timed.out.transaction.cleanup.interval.ms", text("2000")),
            ("group.initial.rebalance.delay.ms", text("500")),
            ("group.min.session.timeout.ms", text("3000")),
            ("group.consumer.min.session.timeout.ms", text("3000")),
            ("group.consumer.session.timeout.ms", text("8000")),
            ("group.consumer.min.heartbeat.interval.ms", text("500")),
            ("group.consumer.heartbeat.interval.ms", text("1500")),
            ("group.share.min.session.timeout.ms", text("3000")),
            ("group.share.session.timeout.ms", text("8000")),
            ("group.share.min.heartbeat.interval.ms", text("500")),
            ("group.share.heartbeat.interval.ms", text("1500")),
            ("group.streams.min.session.timeout.ms", text("3000")),
            ("group.streams.session.timeout.ms", text("8000")),
            ("group.streams.min.heartbeat.interval.ms", text("500")),
            ("group.streams.heartbeat.interval.ms", text("1500")),
            ("group.streams.initial.rebalance.delay.ms", text("500")),
            ("group.share.min.record.lock.duration.ms", text("1000")),
            ("group.share.max.delivery.count.limit", text("25")),
            ("share.coordinator.state.topic.num.partitions", text("2")),
            ("share.coordinator.snapshot.update.records.per.snapshot", text("10")),
            ("share.coordinator.state.topic.prune.interval.ms", text("15000")),
            ("share.coordinator.cold.partition.snapshot.interval.ms", text("20000")),
            ("share.coordinator.state.topic.replication.factor", replicas.to_string()),
            ("share.coordinator.state.topic.min.isr", min_isr),
            // The clients' clocks are correct, but the broker's may not be.
            ("log.message.timestamp.after.max.ms", i64::MAX.to_string()),
            // Small, so that trims and declined commits are frequent.
            ("ottla.journal.file.bytes", text("65536")),
            ("log.cleaner.backoff.ms", text("5000")),
            ("log.cleaner.min.cleanable.ratio", text("0.1")),
            ("log.retention.check.interval.ms", text("10000")),
            ("log.segment.delete.delay.ms", text("3000")),
            ("metadata.log.max.record.bytes.between.snapshots", text("20000")),
        ];

        configs.extend(self.quorum_configs(sim));
        if sim.has_audit_log {
            configs.push(("ottla.audit.enable", text("true")));
        }

        configs.extend(sim.trash.broker_configs());
        if sim.has_scrubber {
            // The rate allows eight steps per second, so that a pass is cheap and meets many faults.
            configs.push(("ottla.scrubber.enable", text("true")));
            configs.push(("ottla.scrubber.interval.ms", text("10000")));
            configs.push(("ottla.scrubber.io.max.bytes.per.second", text("524288")));
        }

        // The configs of tiered storage replace those above with the same keys.
        if let Some(tiered) = sim.tiering.as_ref().map(|tiering| tiering.config.broker_configs()) {
            configs.retain(|(key, _)| tiered.iter().all(|(replaced, _)| replaced != key));
            configs.extend(tiered);
        }
        if sim.scenario.has_two_copies {
            configs.push(("ottla.two.copies.enable", text("true")));
        }
        if sim.is_small {
            configs.retain(|(key, _)| SMALL_CONFIGS.iter().all(|(replaced, _)| replaced != key));
            configs.extend(SMALL_CONFIGS.map(|(key, value)| (key, text(value))));
        }
        if sim.has_mirror {
            // A late lookup of a deleted copy would create a topic that is in the way of the next copy.
            configs.push(("auto.create.topics.enable", text("false")));
        }
        if sim.has_authorizer {
            configs.push(("authorizer.class.name", text(STANDARD_AUTHORIZER)));
            configs.push(("super.users", format!("User:{NODE_USER};User:{ADMIN_USER}")));
        }
        configs
    }

    fn quorum_configs(&self, sim: &Sim) -> Vec<(&'static str, String)> {
        let ClusterConfig { election_timeout_ms, quorum, has_short_metadata_log, .. } = self.cluster_config;
        let ids = 1..=sim.nodes().min(VOTERS_MAX);
        let port = ListenerId::Controller.port();
        let (key, voters): (_, Vec<String>) = match quorum {
            Quorum::Static => {
                let ids = self.edited_voters.clone().unwrap_or_else(|| ids.collect()).into_iter();
                ("controller.quorum.voters", ids.map(|id| format!("{id}@node{id}:{port}")).collect())
            }
            _ => ("controller.quorum.bootstrap.servers", ids.map(|id| format!("node{id}:{port}")).collect()),
        };

        let joins = quorum == Quorum::AutoJoin && self.is_new_voter(sim);
        let mut configs = vec![
            (key, voters.join(",")),
            ("controller.quorum.election.timeout.ms", election_timeout_ms.to_string()),
            ("ottla.balancer.enable", "true".to_owned()),
            ("ottla.failure.detection.ms", self.cluster_config.failure_detection_ms.to_string()),
            ("controller.quorum.auto.join.enable", joins.to_string()),
            ("ottla.lost.log.dir.ids", Vec::from_iter(self.lost_dir_ids.clone()).join(",")),
        ];

        if has_short_metadata_log {
            let keys = [
                "metadata.log.segment.ms",
                "metadata.log.max.snapshot.interval.ms",
                "metadata.max.retention.ms",
            ];
            configs.extend(keys.map(|key| (key, "5000".to_owned())));
        }
        configs
    }

    /// Returns `true` if this node was added to replace a voter.
    fn is_new_voter(&self, sim: &Sim) -> bool {
        self.cluster_config.quorum != Quorum::Static && self.index >= sim.nodes()
    }
}

impl ClusterConfig {
    /// Returns `true` if the nodes format their disks at their first start.
    fn formats_itself(self) -> bool {
        self.quorum == Quorum::Static && self.has_elr
    }
}

/// Returns the log directories of every broker.
pub(crate) fn log_dirs(sim: &Sim) -> &'static [&'static str] {
    let has_second = sim.tiering.as_ref().is_some_and(|tiering| tiering.config.has_second_log_dir);
    &LOG_DIRS[..=usize::from(has_second || sim.scenario.has_second_log_dir)]
}

/// Runs `ottla storage format` for a node. Returns the id of its directory.
fn format_disk(index: usize, disk: &SimulatedDisk, sim: &Sim, cluster_config: ClusterConfig) -> Uuid {
    let voter = |index| {
        (ReplicaKey::from_wire(broker_id(index).0, Uuid([index as u8 + 1; 16])), voter_endpoint(index))
    };
    let quorum = if cluster_config.quorum == Quorum::Static {
        InitialQuorum::Static
    } else if index < VOTERS_MAX && cluster_config.quorum != Quorum::Recovered {
        InitialQuorum::Controllers((0..VOTERS_MAX).map(voter).collect())
    } else {
        InitialQuorum::Unknown
    };

    let options = FormatOptions {
        cluster_id: Some(sim.cluster_id().to_owned()),
        node_id: broker_id(index),
        log_dirs: log_dirs(sim).iter().map(Into::into).collect(),
        metadata_log_dir: "/data".into(),
        metadata_version: MetadataVersion::DEFAULT,
        features: BTreeMap::from([
            (ELR_FEATURE.to_owned(), i16::from(cluster_config.has_elr)),
            ("share.version".to_owned(), 2),
        ]),
        quorum,
        scram_credentials: Vec::new(),
        ignore_formatted: false,
    };

    let seed = sim.random(Random::next_u64);
    let formatted = format::format(&disk.shared(), &options, Timestamp(EPOCH), seed);
    let (.., directory_id) = formatted.expect("a new disk has no faults").directories[0];
    directory_id.0
}

/// Factory for the shards of one process.
pub struct ShardFactory {
    /// Number of shards that hold logs.
    pub shard_count: u16,
    identity: Identity,
    /// The disk of the machine.
    pub disk: SimulatedDisk,
    config: Arc<StaticConfig>,
    log_levels: Arc<LogLevels>,
    budgets: BrokerBudgets,
    remote_storage: Option<Arc<RemoteStorage>>,
}

impl ShardFactory {
    /// Creates a shard, which opens its logs. Errors: the reason why that failed.
    pub fn make(&self, sim: &Sim, id: u16, start: &BrokerStart, now: Now) -> Result<Shard, String> {
        let node_id: BrokerId = self.identity.node_id;
        let seed = sim.draw(Stream::Process(node_id.0 as usize - 1), Random::next_u64);
        let setup = ShardSetup {
            // The simulated shards have few replicas, so half of them get a small step size. Otherwise a
            // periodic task would always visit all replicas in one step.
            step_size: if seed.is_multiple_of(2) { 3 } else { ShardSetup::STEP_SIZE },
            schemas: None,
            secret_seed: secret_seed(id, now),
            id: ShardId(id),
            shard_count: self.shard_count,
            identity: self.identity.clone(),
            disk: self.disk.shared(),
            log_dirs: LogDirs::new(&start.log_dirs),
            config_source: ConfigResolver::new(Arc::clone(&self.config), node_id)
                .with_log_levels(Arc::clone(&self.log_levels)),
            image: Arc::clone(&start.image),
            budgets: self.budgets.clone(),
            remote_storage: if id < self.shard_count { self.remote_storage.clone() } else { None },
            seed,
        };
        Shard::new(setup, now).map_err(|error| error.to_string())
    }
}

/// Returns a seed that differs between shards and starts, as one from the operating system does. The journal
/// relies on that.
fn secret_seed(shard: u16, now: Now) -> [u8; 32] {
    let mut seed = [0; 32];
    seed[..8].copy_from_slice(&now.wall.0.to_be_bytes());
    seed[8..10].copy_from_slice(&shard.to_be_bytes());
    seed
}
