//! From a directory to a running control plane.
//!
//! ```text
//! lock and check the log directories ─► format them if need be ─► open the metadata log ─► replay ─► lead
//!   ─► first records of a new cluster ─► register the controller and the broker (fenced)
//! ```
//! Nothing here waits for the metadata log to be on the disk: the node's first effects are the jobs that sync it, and
//! nothing is committed before they are done.

mod directories;
mod error;
mod former_life;
mod identity;
mod interrupted_moves;
mod unknown;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::{BrokerConfig, ConfigLayers, Listener, StaticConfig, check_startup};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::random::Random;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, Uuid};
use ottla_replication::quorum::VoterEndpoint;
use ottla_storage::io::Disk;

use self::directories::open_directories;
use self::former_life::{FormerLife, common_epoch};
use super::control_plane::ControlPlane;
use super::lifecycle::LifecycleConfig;
use super::member::{IdleDirectories, Introduction, Member};
use super::{Node, registration};
use crate::budget::ProcessMemory;
use crate::config::log_levels::LogLevels;
use crate::kraft_level::KRaftLevel;
use crate::message::BootedLogDir;

pub(crate) use self::directories::why_stray;
pub(super) use self::directories::{Directories, Inventory};
pub(super) use self::directories::{inventory_or_offline, take_inventory};
pub use self::error::BootError;
pub(crate) use self::identity::mend_topic_id;
pub use self::interrupted_moves::settle_interrupted_moves;

/// What a node is started with.
#[derive(Clone, Debug)]
pub struct NodeSetup {
    /// What the configuration file and the command line say.
    pub static_config: Arc<StaticConfig>,
    /// `advertised.listeners`, with the host names and the ports that clients shall use: neither empty nor 0.
    pub advertised_listeners: Vec<Listener>,
    /// The controller's listeners, likewise. Not empty.
    pub controller_listeners: Vec<Listener>,
    /// How many shards will report `ShardReady` and `ShardStopped`.
    pub shard_count: u16,
    /// The memory of the process, which limits the size of the metadata.
    pub process_memory: ProcessMemory,
    /// What to do about log directories that are not formatted.
    pub auto_format: AutoFormat,
}

/// What to do about log directories that are not formatted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AutoFormat {
    /// Refuse to start, as Kafka does.
    #[default]
    Never,
    /// Format them: for the cluster that the other directories belong to, else for this one, else for a new one.
    Always {
        /// The cluster's id, if it shall not be made up.
        cluster_id: Option<String>,
    },
}

/// A started control plane, and what the shards need to open their logs.
#[derive(Debug)]
pub struct Booted {
    /// The control plane. Its first effects are waiting.
    pub node: Node,
    /// The cluster's state as the metadata log has it: this broker is registered and still fenced. It may be shown to
    /// nobody outside of the process before [`NodeEffect::Ready`](super::NodeEffect::Ready).
    pub image: Arc<MetadataImage>,
    /// The cluster's id, as in `meta.properties`.
    pub cluster_id: String,
    /// This broker's epoch: the offset of its registration.
    pub broker_epoch: i64,
    /// Level of `kraft.version`, which is no part of the image: ApiVersions shows it beside the other finalized features
    /// if it is not 0.
    pub kraft_version: KRaftLevel,
    /// The levels of loggers, for whoever shows them.
    pub log_levels: Arc<LogLevels>,
    /// Every log directory, in the order of `log.dirs`.
    pub log_dirs: Vec<BootedLogDir>,
    /// The node has other controllers, or none of its own: `broker_epoch` and `log_dirs` are not known yet. The shards open
    /// their logs after [`NodeEffect::StartShards`](super::NodeEffect::StartShards).
    pub is_member: bool,
}

impl Node {
    /// Starts a control plane.
    ///
    /// Locks and checks the log directories (formatting them if `setup` allows it), opens the metadata log and takes part in
    /// its quorum. The only voter leads at once: it registers this controller and broker, whose logs may be opened. Any other
    /// node has [`NodeEffect::StartShards`](super::NodeEffect::StartShards) among its later effects. `seed` makes the ids that it
    /// makes up its own.
    pub fn boot(disk: Arc<dyn Disk>, setup: &NodeSetup, now: Now, seed: u64) -> Result<Booted, BootError> {
        let mut random = Random::new(seed);
        let layers = ConfigLayers::of_static(Arc::clone(&setup.static_config));
        let config = BrokerConfig::resolve(&layers)?;
        check_startup(&layers)?;
        let directories = open_directories(&disk, setup, &config, now.wall, &mut random)?;
        let mut control = ControlPlane::open(&disk, setup, &config, &directories, now, &mut random)?;
        check_startup(&control.layers(&control.committed_image()))?;
        control.start(now)?;
        let mut clean_shutdowns = Vec::new();
        for directory in &directories.online {
            clean_shutdowns.push(directory.dir.take_clean_shutdown());
        }
        let identity = Identity {
            node_id: config.node.id,
            cluster_id: directories.cluster_id.clone(),
            incarnation_id: random.uuid(),
        };
        let markers = directories.online.iter().zip(&clean_shutdowns);
        let markers = markers.filter(|(directory, _)| directory.holds_replicas);
        let stopped = common_epoch(markers.map(|(_, marker)| marker.as_ref().ok()?.as_ref()?.broker_epoch));
        let registered = || directories.online.iter().filter(|directory| directory.holds_replicas);
        let paths: Vec<_> = registered().map(|directory| directory.dir.path()).collect();
        // Nobody knows what became of a directory that is offline.
        let former = if directories.offline.is_empty() {
            FormerLife::read(&*disk, &paths, stopped)
        } else {
            FormerLife::default()
        };
        let previous_epoch = former.epoch;
        let log_dirs: Vec<_> = registered().map(|directory| directory.directory_id).collect();

        let roles = config.node.roles;
        // Other brokers must not wait for their controller until this one has opened its logs.
        let is_alone = control.quorum.quorum().is_leader()
            && roles.broker
            && roles.controller
            && !control.knows_other_brokers(identity.node_id);
        let introduction = Introduction {
            lifecycle: lifecycle_config(&config),
            broker: roles.broker.then(|| {
                let mut identity = identity.clone();
                if !is_alone {
                    identity.incarnation_id = former.succeed(&*disk, &paths, identity.incarnation_id);
                }
                registration::of_broker(setup, &config, &identity, log_dirs.clone(), previous_epoch)
            }),
            controller: roles.controller.then(|| registration::of_controller(setup, &identity)),
        };
        let mut broker_epoch = -1;
        let (introduction, member, opened, image) = if is_alone {
            control.take_office(now)?;
            control.register_controller(setup, &identity, now)?;
            broker_epoch =
                control.register_broker(setup, &config, &identity, log_dirs, previous_epoch, now)?;
            // Nobody else has a say in what became of the quorum.
            while control.quorum.poll_event().is_some() {}
            (Some(introduction), None, Some((directories, clean_shutdowns)), control.adopt())
        } else {
            let idle = IdleDirectories { config: config.clone(), directories, clean_shutdowns };
            let member = introduction.into_member(Some(idle), now.mono, random.next_u64());
            (None, Some(member), None, control.committed_image())
        };
        let image = Arc::new(image);
        let cluster_id = identity.cluster_id.clone();
        let parts = NodeParts {
            disk,
            identity,
            shard_count: setup.shard_count,
            process_memory: setup.process_memory,
            control,
            introduction,
            member,
            metadata_dir: PathBuf::from(&config.node.metadata_log_dir),
            published: Arc::clone(&image),
            random,
            config: config.clone(),
        };
        let mut node = Self::new(parts, now);
        let mut booted_dirs = Vec::new();
        if let Some((directories, clean_shutdowns)) = opened {
            node.broker_epoch = broker_epoch;
            booted_dirs = node.open_log_dirs(&config, directories, clean_shutdowns, &image)?;
        }
        node.begin();
        let log_levels = Arc::clone(&node.log_levels);
        let kraft_version = node.kraft_version.clone();
        Ok(Booted {
            node,
            image,
            cluster_id,
            broker_epoch,
            kraft_version,
            log_levels,
            log_dirs: booted_dirs,
            is_member: !is_alone,
        })
    }
}

fn lifecycle_config(config: &BrokerConfig) -> LifecycleConfig {
    let millis = |ms: i32| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
    LifecycleConfig {
        heartbeat_interval: millis(config.node.heartbeat_interval_ms),
        session_timeout: millis(config.node.session_timeout_ms),
        registration_timeout: millis(config.node.registration_timeout_ms),
        request_timeout: config.inter_node.controller_request_timeout,
        is_controlled_shutdown_enabled: config.node.is_controlled_shutdown_enabled,
        directory_failure_timeout: Duration::from_millis(
            config.node.log_dir_failure_timeout_ms.unsigned_abs(),
        ),
    }
}

/// Who the node is.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) node_id: BrokerId,
    pub(super) cluster_id: String,
    /// Id of this life of the process.
    pub(super) incarnation_id: Uuid,
}

/// What a booted node is made of.
pub(super) struct NodeParts {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) identity: Identity,
    pub(super) shard_count: u16,
    pub(super) process_memory: ProcessMemory,
    pub(super) config: BrokerConfig,
    pub(super) control: ControlPlane,
    pub(super) introduction: Option<Introduction>,
    pub(super) member: Option<Box<Member>>,
    pub(super) metadata_dir: PathBuf,
    pub(super) published: Arc<MetadataImage>,
    pub(super) random: Random,
}

pub(super) fn booted_log_dirs(directories: &Directories, inventories: &[Inventory]) -> Vec<BootedLogDir> {
    let online = directories.online.iter().zip(inventories);
    let online = online.filter(|(directory, _)| directory.holds_replicas);
    let online = online.map(|(_, inventory)| inventory.booted.clone());
    let offline = directories.offline.iter().map(|(index, path)| BootedLogDir::offline(*index, path.clone()));
    let mut log_dirs: Vec<_> = online.chain(offline).collect();
    log_dirs.sort_by_key(|dir| dir.index);
    log_dirs
}

/// A replica lies in one directory. Source: Kafka `LogManager.loadLog`.
pub(super) fn check_each_once(log_dirs: &[BootedLogDir]) -> Result<(), BootError> {
    let mut places: BTreeMap<&str, &BootedLogDir> = BTreeMap::new();
    for dir in log_dirs {
        for replica in &dir.replicas {
            if let Some(first) = places.insert(&replica.name, dir) {
                let (first, second) = (first.path.clone(), dir.path.clone());
                return Err(BootError::DuplicateReplica { replica: replica.name.clone(), first, second });
            }
        }
    }
    Ok(())
}

/// A listener as it stands in the Voters record.
pub(super) fn voter_endpoint(listener: &Listener) -> VoterEndpoint {
    VoterEndpoint { listener: listener.name.clone(), host: listener.host.clone(), port: listener.port }
}
