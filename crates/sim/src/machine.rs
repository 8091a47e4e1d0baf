//! A node's machine: a disk that outlives the processes on it, a wall clock that may be wrong, and a supervisor that starts the
//! broker again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_broker::budget::BrokerBudgets;
use ottla_broker::config::log_levels::LogLevels;
use ottla_broker::config::source::SettingsSource;
use ottla_broker::config::{BrokerConfig, ConfigLayers, Listener, StaticConfig};
use ottla_broker::node::format::{self, FormatOptions, InitialQuorum, ReplicaKey, VoterEndpoint};
use ottla_broker::node::{AutoFormat, BrokerStart, Node, NodeInput, NodeSetup};
use ottla_broker::request::ShardId;
use ottla_broker::shard::{Identity, LogDirs, Shard, ShardSetup};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{BrokerId, Uuid};
use ottla_storage::io::Disk;
use ottla_storage::io::simulated::{SimulatedDisk, Survival};

use crate::event::Event;
use crate::feature_change::ELR_FEATURE;
use crate::kernel::{MS, Sim};
use crate::network::Door;
use crate::process::{Message, Process};

/// Wall-clock time at which every world begins.
const EPOCH: i64 = 1_700_000_000_000;
/// Files that the logs of a broker may hold open: few, so that they are closed and opened again.
const FILES_MAX: usize = 24;

const CLUSTER_ID: &str = "simulated-cluster-0001";

/// Controllers of a cluster.
pub const VOTERS_MAX: usize = 3;

/// How all nodes of a cluster are set up.
#[derive(Clone, Copy, Debug)]
pub struct Design {
    /// `controller.quorum.election.timeout.ms`.
    pub election_timeout_ms: u64,
    /// Who votes.
    pub quorum: Quorum,
    /// Whether the metadata log is dropped soon after a snapshot: who is new, or was away, must fetch that.
    pub has_short_metadata_log: bool,
    /// `min.insync.replicas`.
    pub isr_size_min: usize,
    /// Whether the cluster is formatted with eligible leader replicas (KIP-966).
    pub has_elr: bool,
}

/// Who votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// The first nodes, for ever.
    Static,
    /// The first nodes, until an operator says otherwise (KIP-853).
    Dynamic,
    /// The same, and a new node asks for a vote by itself.
    AutoJoin,
}

/// Whether a machine's broker is meant to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// It is started whenever it has ended.
    Serving,
    /// An operator keeps it down.
    Held,
    /// It belongs to the cluster no more.
    Gone,
}

/// The id of the node on the machine with this index.
#[must_use]
pub const fn broker_id(index: usize) -> BrokerId {
    BrokerId(index as i32 + 1)
}

/// Where the controller on the machine with this index listens.
#[must_use]
pub fn voter_endpoint(index: usize) -> VoterEndpoint {
    let host = format!("node{}", broker_id(index));
    VoterEndpoint { listener: Door::Nodes.name().to_owned(), host, port: Door::Nodes.port() }
}

/// What a power cut is waiting for.
#[derive(Clone, Copy, Debug)]
pub struct Cut {
    /// The disk operation that the power does not last for.
    pub operation: u64,
    /// What is left.
    pub survival: Survival,
    /// How long the machine is down, in nanoseconds.
    pub down: u64,
}

/// One node's machine.
pub struct Machine {
    index: usize,
    /// Its disk.
    pub disk: SimulatedDisk,
    /// Its broker, if it runs.
    pub process: Option<Process>,
    /// Processes that there have been.
    pub lives: u64,
    /// How wrong the wall clock is, in milliseconds.
    pub wall_error: i64,
    /// Until when no thread of it runs.
    pub paused_until: u64,
    /// Time that a disk job takes beyond its work, at most, in nanoseconds.
    pub disk_delay: u64,
    /// When the power fails.
    pub cut: Option<Cut>,
    /// Whether the disk is full or may fail: an excuse for not starting.
    pub has_trouble: bool,
    /// Whether it has lost data since all replicas were last in sync.
    pub has_forgotten: bool,
    /// The partition directory that is removed, or emptied, before the broker starts again.
    pub replica_to_remove: Option<PathBuf>,
    /// Whether it has no power: nobody even says that nobody listens.
    pub is_dark: bool,
    /// How many shards the broker has.
    pub shard_count: u16,
    /// How it is set up.
    pub design: Design,
    /// Whether its broker is meant to run.
    pub duty: Duty,
    /// The id of its log directory, in a dynamic quorum.
    pub directory_id: Uuid,
}

impl Machine {
    /// A machine with an empty disk.
    #[must_use]
    pub fn new(index: usize, sim: &Sim, design: Design) -> Self {
        let disk = SimulatedDisk::new(sim.random(crate::random::Random::next_u64));
        // The disk is new: nothing of it can fail.
        let _ = disk.create_dir_all(Path::new("/data"));
        let _ = disk.sync_dir(Path::new("/"));
        let formats_itself = design.quorum == Quorum::Static && design.has_elr;
        let directory_id = if formats_itself { Uuid::ZERO } else { format_disk(index, &disk, sim, design) };
        Self {
            index,
            disk,
            process: None,
            lives: 0,
            wall_error: 0,
            paused_until: 0,
            disk_delay: 2 * MS,
            cut: None,
            has_trouble: false,
            has_forgotten: false,
            replica_to_remove: None,
            is_dark: false,
            shard_count: 1 + sim.index(3) as u16,
            design,
            duty: Duty::Serving,
            directory_id,
        }
    }

    /// Returns `true` if a fault that loses data is planned and has not happened yet.
    #[must_use]
    pub fn may_forget_soon(&self) -> bool {
        self.has_trouble
            || self.replica_to_remove.is_some()
            || self.cut.is_some_and(|cut| cut.survival != Survival::Everything)
            || self.process.as_ref().is_some_and(|process| process.falls_with.is_some())
    }

    /// Wall-clock time on this machine.
    #[must_use]
    pub fn wall(&self, sim: &Sim) -> Timestamp {
        Timestamp(EPOCH + (sim.now() / MS) as i64 + self.wall_error)
    }

    /// Starts the broker. Errors: why it does not start.
    pub fn start(&mut self, sim: &Sim) -> Result<(), String> {
        self.lives += 1;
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
            auto_format: AutoFormat::Always { cluster_id: Some(CLUSTER_ID.to_owned()) },
        };
        let seed = || sim.random(crate::random::Random::next_u64);
        self.disk.shared().files().set_limit(FILES_MAX);
        let booted =
            Node::boot(self.disk.shared(), &setup, now, seed()).map_err(|error| error.to_string())?;
        let maker = ShardMaker {
            shard_count: self.shard_count,
            identity: Identity {
                cluster_id: booted.cluster_id.clone(),
                node_id: resolved.node.id,
                kraft_version: booted.kraft_version,
            },
            disk: self.disk.clone(),
            config,
            log_levels: Arc::clone(&booted.log_levels),
            budgets: BrokerBudgets::default(),
        };
        let start = BrokerStart { image: booted.image, log_dirs: booted.log_dirs };
        let mut shards = Vec::new();
        if booted.is_member {
            // The others wait for the cluster's state.
            shards.resize_with(usize::from(self.shard_count), || None);
            shards.push(Some(maker.make(sim, self.shard_count, &start, now)?));
        } else {
            for id in 0..self.shard_count {
                shards.push(Some(maker.make(sim, id, &start, now)?));
            }
        }
        let mut process = Process::new(self.index, self.lives, sim.now(), booted.node, maker, shards);
        process.start(sim);
        self.process = Some(process);
        Ok(())
    }

    /// Asks the broker to stop, if it is ready.
    pub fn stop(&mut self, sim: &Sim) {
        if let Some(process) = self.process.as_mut().filter(|process| process.is_ready) {
            process.is_stopping = true;
            process.tell(sim, 0, Message::Node(NodeInput::Stop));
        }
    }

    /// Asks the broker to stop, and keeps it down. To be repeated until it is.
    pub fn hold(&mut self, sim: &Sim) {
        self.duty = Duty::Held;
        if self.process.as_ref().is_some_and(|process| !process.is_stopping) {
            self.stop(sim);
        }
    }

    /// Lets a broker that was kept down run again.
    pub fn release(&mut self, sim: &Sim) {
        if self.duty == Duty::Held {
            self.duty = Duty::Serving;
            sim.after(MS, Event::Start(self.index));
        }
    }

    /// Timeouts are shorter than usual, and logs smaller, so that more happens in a minute.
    fn configs(&self, sim: &Sim) -> Vec<(&'static str, String)> {
        let nodes = sim.nodes();
        let (id, replicas) = (self.index + 1, nodes.min(3));
        // Where clients take their time, most of what happens would be followers that ask in vain.
        let fetch_wait_ms = if sim.is_leisurely() { "4000" } else { "500" };
        let text = |value: &str| value.to_owned();
        let listeners =
            [Door::Clients, Door::Nodes].map(|door| format!("{}://node{id}:{}", door.name(), door.port()));
        // Nodes beyond the quorum are brokers only.
        let (roles, listeners) = match self.index < VOTERS_MAX || self.is_new_voter(sim) {
            true => ("broker,controller", listeners.join(",")),
            false => ("broker", listeners[0].clone()),
        };
        let enough = replicas.min(self.design.isr_size_min).to_string();
        let mut configs = vec![
            ("node.id", id.to_string()),
            ("process.roles", text(roles)),
            ("controller.listener.names", text(Door::Nodes.name())),
            ("listeners", listeners),
            ("log.dirs", text("/data")),
            ("replica.fetch.wait.max.ms", text(fetch_wait_ms)),
            ("default.replication.factor", replicas.to_string()),
            ("min.insync.replicas", enough.clone()),
            ("offsets.topic.num.partitions", text("3")),
            ("offsets.topic.replication.factor", replicas.to_string()),
            ("transaction.state.log.num.partitions", text("3")),
            ("transaction.state.log.replication.factor", replicas.to_string()),
            ("transaction.state.log.min.isr", enough.clone()),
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
            ("share.coordinator.state.topic.min.isr", enough),
            // Clients' clocks are right, the broker's may not be.
            ("log.message.timestamp.after.max.ms", i64::MAX.to_string()),
            ("log.cleaner.backoff.ms", text("5000")),
            ("log.cleaner.min.cleanable.ratio", text("0.1")),
            ("log.retention.check.interval.ms", text("10000")),
            ("log.segment.delete.delay.ms", text("3000")),
            ("metadata.log.max.record.bytes.between.snapshots", text("20000")),
        ];
        configs.extend(self.quorum_configs(sim));
        configs
    }

    fn quorum_configs(&self, sim: &Sim) -> Vec<(&'static str, String)> {
        let Design { election_timeout_ms, quorum, has_short_metadata_log, .. } = self.design;
        let (ids, port) = (1..=sim.nodes().min(VOTERS_MAX), Door::Nodes.port());
        let (key, voters): (_, Vec<String>) = match quorum {
            Quorum::Static => {
                ("controller.quorum.voters", ids.map(|id| format!("{id}@node{id}:{port}")).collect())
            }
            _ => ("controller.quorum.bootstrap.servers", ids.map(|id| format!("node{id}:{port}")).collect()),
        };
        let joins = quorum == Quorum::AutoJoin && self.is_new_voter(sim);
        let mut configs = vec![
            (key, voters.join(",")),
            ("controller.quorum.election.timeout.ms", election_timeout_ms.to_string()),
            ("controller.quorum.auto.join.enable", joins.to_string()),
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

    /// Whether it has come to take a voter's place.
    fn is_new_voter(&self, sim: &Sim) -> bool {
        self.design.quorum != Quorum::Static && self.index >= sim.nodes()
    }
}

/// Runs `ottla storage format` for a node. Returns the id of its directory.
fn format_disk(index: usize, disk: &SimulatedDisk, sim: &Sim, design: Design) -> Uuid {
    let voter = |index| {
        (ReplicaKey::from_wire(broker_id(index).0, Uuid([index as u8 + 1; 16])), voter_endpoint(index))
    };
    let quorum = match index < VOTERS_MAX {
        _ if design.quorum == Quorum::Static => InitialQuorum::Static,
        true => InitialQuorum::Controllers((0..VOTERS_MAX).map(voter).collect()),
        false => InitialQuorum::Unknown,
    };
    let options = FormatOptions {
        cluster_id: Some(CLUSTER_ID.to_owned()),
        node_id: broker_id(index),
        log_dirs: vec!["/data".into()],
        metadata_log_dir: "/data".into(),
        metadata_version: format::newest_metadata_version(),
        features: BTreeMap::from([(ELR_FEATURE.to_owned(), i16::from(design.has_elr))]),
        quorum,
        scram_credentials: Vec::new(),
        ignore_formatted: false,
    };
    let seed = sim.random(crate::random::Random::next_u64);
    let formatted = format::format(&disk.shared(), &options, Timestamp(EPOCH), seed);
    let (.., directory_id) = formatted.expect("nothing of a new disk fails").directories[0];
    directory_id.0
}

/// What every shard of a process is made of.
pub struct ShardMaker {
    /// How many have logs.
    pub shard_count: u16,
    identity: Identity,
    disk: SimulatedDisk,
    config: Arc<StaticConfig>,
    log_levels: Arc<LogLevels>,
    budgets: BrokerBudgets,
}

impl ShardMaker {
    /// Makes a shard, which opens its logs. Errors: why it cannot.
    pub fn make(&self, sim: &Sim, id: u16, start: &BrokerStart, now: Now) -> Result<Shard, String> {
        let node_id: BrokerId = self.identity.node_id;
        let setup = ShardSetup {
            secret_seed: [0; 32],
            id: ShardId(id),
            shard_count: self.shard_count,
            identity: self.identity.clone(),
            disk: self.disk.shared(),
            log_dirs: LogDirs::new(&start.log_dirs),
            settings: SettingsSource::new(Arc::clone(&self.config), node_id)
                .with_log_levels(Arc::clone(&self.log_levels)),
            image: Arc::clone(&start.image),
            budgets: self.budgets.clone(),
            seed: sim.random(crate::random::Random::next_u64),
        };
        Shard::new(setup, now).map_err(|error| error.to_string())
    }
}
