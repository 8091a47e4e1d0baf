//! Node startup: from log directories to a running control plane.
//!
//! ```text
//! lock and check the log directories ─► format them if need be ─► open the metadata log ─► replay ─► lead
//!   ─► first records of a new cluster ─► register the controller and the broker (fenced)
//! ```
//! Startup does not wait for the metadata log to reach the disk. The node's first effects are the jobs that
//! sync it, and nothing is committed before they finish.

mod directories;
mod dry_run;
mod error;
mod identity;
mod interrupted_moves;
pub(super) mod journal;
mod previous_incarnation;
mod restored;
pub(crate) mod trash;
mod version_check;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::{BrokerConfig, ConfigLayers, Listener, StaticConfig, check_startup};
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::{MetadataImage, ScramImage};
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;
use ottla_protocol::random::Random;
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{BrokerId, Uuid};
use ottla_replication::quorum::VoterEndpoint;
use ottla_storage::io::Disk;
use ottla_storage::log::mark_stray;
use ottla_storage::origin::DirectoryOrigin;

use self::directories::open_directories;
use self::previous_incarnation::{common_epoch, killed_epoch};
use super::Node;
use super::controller::QuorumController;
use super::lifecycle::controller_channel::{ControllerChannel, RegistrationInfo, UnscannedDirectories};
use super::lifecycle::{LifecycleConfig, registration};
use crate::budget::ProcessMemory;
use crate::config::log_levels::LogLevels;
use crate::kraft_level::KRaftLevel;
use crate::log_event::report_stray;
use crate::message::BootedLogDir;

pub(crate) use self::directories::stray_reason;
pub(super) use self::directories::{Directories, Inventory};
pub(super) use self::directories::{inventory_or_offline, take_inventory};
pub(crate) use self::dry_run::dry_run;
pub use self::error::BootError;
pub(crate) use self::identity::repair_topic_id;
pub use self::interrupted_moves::recover_interrupted_moves;
pub(crate) use self::journal::keep_existing_logs;

/// Startup parameters of a node.
#[derive(Clone, Debug)]
pub struct NodeSetup {
    /// The configuration from the file and the command line.
    pub static_config: Arc<StaticConfig>,
    /// `advertised.listeners`, resolved to the host names and ports that clients use: no empty host and no
    /// port 0.
    pub advertised_listeners: Vec<Listener>,
    /// The controller listeners, resolved in the same way. Not empty.
    pub controller_listeners: Vec<Listener>,
    /// Number of shards that will report `ShardReady` and `ShardStopped`.
    pub shard_count: u16,
    /// The memory of the process, which limits the size of the metadata.
    pub process_memory: ProcessMemory,
    /// Policy for unformatted log directories.
    pub auto_format: AutoFormat,
    /// The release that selects the feature levels if this node formats its directories and forms a new
    /// cluster; `None` selects [`MetadataVersion::DEFAULT`]. In a cluster with other levels, the node logs a
    /// warning.
    pub release_version: Option<MetadataVersion>,
}

/// Policy for log directories that are not formatted at startup.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum AutoFormat {
    /// Fail to start, as Kafka does.
    #[default]
    Never,
    /// Format them. The cluster id is that of the other directories, else `cluster_id`, else a random one.
    Always {
        /// The cluster id to use; `None` generates one.
        cluster_id: Option<String>,
        /// The credentials with which a new cluster starts.
        scram_credentials: Vec<UserScramCredentialRecord>,
    },
}

/// A started control plane, and the input that the shards need to open their logs.
#[derive(Debug)]
pub struct Booted {
    /// The control plane, with its first effects queued.
    pub node: Node,
    /// The initial metadata image, in which this broker is registered and still fenced. It must not be
    /// exposed outside the process before [`NodeEffect::Ready`](super::NodeEffect::Ready).
    pub image: Arc<MetadataImage>,
    /// The SCRAM credentials for controller listeners until the first image is published. Nothing is known to
    /// be committed before the quorum has a leader, and the voters must log in to elect one.
    pub local_scram_credentials: ScramImage,
    /// The cluster id from `meta.properties`.
    pub cluster_id: String,
    /// The origin of the metadata directory, which shows whether the node has started on a copy.
    pub origin: DirectoryOrigin,
    /// The time of the last start on a copied directory, which may be this one.
    pub last_start_on_copy: Option<Timestamp>,
    /// The broker epoch: the offset of this broker's registration record.
    pub broker_epoch: i64,
    /// The broker epoch of the previous process, or `None` if there was none, or if its data may be lost.
    pub previous_broker_epoch: Option<i64>,
    /// Level of `kraft.version`, which is not part of the image. ApiVersions lists it with the other
    /// finalized features unless it is 0.
    pub kraft_version: KRaftLevel,
    /// The logger levels, shared with the shards, which describe them.
    pub log_levels: Arc<LogLevels>,
    /// Every log directory, in the order of `log.dirs`.
    pub log_dirs: Vec<BootedLogDir>,
    /// `true` if the node starts in cluster mode. `broker_epoch` and `log_dirs` are then not known yet, and
    /// the shards open their logs after [`NodeEffect::StartShards`](super::NodeEffect::StartShards).
    pub is_cluster_mode: bool,
}

impl Node {
    /// Starts a control plane.
    ///
    /// Locks and validates the log directories (formatting them if `setup` allows it), opens the metadata log
    /// and joins its quorum. In single-node mode the node leads at once and registers its controller and
    /// broker, so the logs can be opened immediately. In cluster mode it emits
    /// [`NodeEffect::StartShards`](super::NodeEffect::StartShards) later. `seed` seeds all ids that the node
    /// generates.
    ///
    /// Errors: the configuration is invalid or unsupported, or the log directories or the metadata log cannot
    /// be opened.
    pub fn boot(disk: Arc<dyn Disk>, setup: &NodeSetup, now: Now, seed: u64) -> Result<Booted, BootError> {
        let mut random = Random::new(seed);
        let layers = ConfigLayers::of_static(Arc::clone(&setup.static_config));
        let config = BrokerConfig::resolve(&layers)?;
        check_startup(&layers)?;

        let directories = open_directories(&disk, setup, &config, now, &mut random)?;
        let origin = directories.of_metadata().origin;
        let mut control = QuorumController::open(&disk, setup, &config, &directories, now, &mut random)?;
        let last_start_on_copy = restored::last_start_on_copy(&*disk, &directories, &control, now.wall)?;

        check_stored_metadata(&config, &control)?;
        control.start(now)?;

        // Reading a clean shutdown marker also removes it, so that it cannot describe this run after a crash.
        let clean_shutdowns: Vec<_> =
            directories.online.iter().map(|directory| directory.dir.take_clean_shutdown()).collect();
        let identity = Identity {
            node_id: config.node.id,
            cluster_id: directories.cluster_id.clone(),
            incarnation_id: random.uuid(),
        };

        // The controller keeps this broker's replicas eligible only if the registration names the epoch of a
        // previous incarnation that has lost no data.
        let markers = directories.online.iter().zip(&clean_shutdowns);
        let markers = markers.filter(|(directory, _)| directory.holds_replicas);
        let clean_shutdown_epoch =
            common_epoch(markers.map(|(_, marker)| marker.as_ref().ok()?.as_ref()?.broker_epoch));
        let registered = || directories.online.iter().filter(|directory| directory.holds_replicas);
        let log_dirs: Vec<_> = registered().map(|directory| directory.directory_id).collect();

        let roles = config.node.roles;
        // If other brokers exist, use cluster mode: they must not wait for their controller until this broker
        // has opened its logs.
        let is_single_node = control.metadata_log.quorum().is_leader()
            && roles.broker
            && roles.controller
            && !control.has_other_brokers(identity.node_id);

        let previous_epoch = if !directories.offline.is_empty() {
            // An offline directory may have lost data.
            None
        } else if is_single_node {
            // No other replica could be elected instead, so a kill need not cost an unclean election.
            clean_shutdown_epoch.or_else(|| killed_epoch(&*disk, registered()))
        } else {
            clean_shutdown_epoch
        };

        let registration_info = RegistrationInfo {
            lifecycle: lifecycle_config(&config),
            broker: roles.broker.then(|| {
                registration::of_broker(setup, &config, &identity, log_dirs.clone(), previous_epoch)
            }),
            controller: roles.controller.then(|| registration::of_controller(setup, &identity)),
        };

        let mut broker_epoch = -1;

        // In single-node mode the node registers with its own controller at once. In cluster mode the channel
        // registers it later, and keeps the directories until the broker has caught up.
        let (registration_info, controller_channel, opened, image) = if is_single_node {
            control.activate(now)?;
            control.register_controller(setup, &identity, now)?;
            broker_epoch =
                control.register_broker(setup, &config, &identity, log_dirs, previous_epoch, now)?;
            // The only voter has just handled its own election, so the quorum's events are obsolete.
            while control.metadata_log.poll_event().is_some() {}
            (Some(registration_info), None, Some((directories, clean_shutdowns)), control.adopt())
        } else {
            let unscanned = UnscannedDirectories { config: config.clone(), directories, clean_shutdowns };
            let controller_channel =
                registration_info.into_controller_channel(Some(unscanned), now.mono, random.next_u64());
            (None, Some(controller_channel), None, control.committed_image())
        };

        let image = Arc::new(image);
        let local_scram_credentials = control.local_scram_credentials();
        let cluster_id = identity.cluster_id.clone();
        let parts = NodeParts {
            disk,
            identity,
            shard_count: setup.shard_count,
            process_memory: setup.process_memory,
            release_version: setup.release_version,
            control,
            registration_info,
            controller_channel,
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
        Ok(Booted {
            log_levels: Arc::clone(&node.log_levels),
            kraft_version: node.kraft_version.clone(),
            node,
            image,
            local_scram_credentials,
            cluster_id,
            origin,
            last_start_on_copy,
            broker_epoch,
            previous_broker_epoch: previous_epoch,
            log_dirs: booted_dirs,
            is_cluster_mode: !is_single_node,
        })
    }
}

/// Returns `true` if a node with `config` must not start in a cluster that has ACLs.
pub(super) fn forbids_acls(config: &BrokerConfig) -> bool {
    !config.authorizer.is_enabled && !config.authorizer.may_ignore_acls
}

/// Checks that the node honors the dynamic configs and the ACLs of its metadata log.
fn check_stored_metadata(config: &BrokerConfig, control: &QuorumController) -> Result<(), BootError> {
    check_startup(&control.layers(&control.committed_image()))?;

    if forbids_acls(config) && control.local_acls().is_some_and(|acls| !acls.by_id().is_empty()) {
        return Err(BootError::IgnoredAcls);
    }
    Ok(())
}

pub(super) fn lifecycle_config(config: &BrokerConfig) -> LifecycleConfig {
    let millis = |ms: i32| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
    LifecycleConfig {
        heartbeat_interval: millis(config.node.heartbeat_interval_ms),
        session_timeout: millis(config.node.session_timeout_ms),
        failure_detection: config.node.failure_detection,
        registration_timeout: millis(config.node.registration_timeout_ms),
        request_timeout: config.inter_node.controller_request_timeout,
        is_controlled_shutdown_enabled: config.node.is_controlled_shutdown_enabled,
        directory_failure_timeout: Duration::from_millis(
            config.node.log_dir_failure_timeout_ms.unsigned_abs(),
        ),
    }
}

/// The ids of a running node.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) node_id: BrokerId,
    pub(super) cluster_id: String,
    /// Id of this process lifetime.
    pub(super) incarnation_id: Uuid,
}

/// Arguments of `Node::new`.
pub(super) struct NodeParts {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) identity: Identity,
    pub(super) shard_count: u16,
    pub(super) process_memory: ProcessMemory,
    pub(super) release_version: Option<MetadataVersion>,
    pub(super) config: BrokerConfig,
    pub(super) control: QuorumController,
    pub(super) registration_info: Option<RegistrationInfo>,
    pub(super) controller_channel: Option<Box<ControllerChannel>>,
    pub(super) metadata_dir: PathBuf,
    pub(super) published: Arc<MetadataImage>,
    pub(super) random: Random,
}

/// Returns the directories of `log.dirs`, online or not, in that order. `inventories` has one entry for each
/// online directory.
pub(super) fn booted_log_dirs(directories: &Directories, inventories: &[Inventory]) -> Vec<BootedLogDir> {
    let online = directories.online.iter().zip(inventories);
    let online = online.filter(|(directory, _)| directory.holds_replicas);
    let online = online.map(|(_, inventory)| inventory.booted.clone());
    let offline = directories.offline.iter().map(|(index, path)| BootedLogDir::offline(*index, path.clone()));
    let mut log_dirs: Vec<_> = online.chain(offline).collect();
    log_dirs.sort_by_key(|dir| dir.index);
    log_dirs
}

/// Resolves each replica that exists in two log directories. The one in the directory that the metadata names
/// is kept, and the other becomes stray. The other is the source of a move that could not be deleted, or was
/// on a disk that was missing.
///
/// Errors: the metadata names neither. Source: Kafka `LogManager.loadLog`, which always fails.
pub(super) fn resolve_duplicate_replicas(
    disk: &dyn Disk,
    image: &MetadataImage,
    node_id: BrokerId,
    log_dirs: &mut [BootedLogDir],
    random: &mut Random,
) -> Result<(), BootError> {
    // `locations` has the log directory of each replica so far. `strays` has the index of the log directory
    // and the name of each replica that has lost to its duplicate.
    let mut locations: BTreeMap<&str, &BootedLogDir> = BTreeMap::new();
    let mut strays = Vec::new();
    for dir in &*log_dirs {
        for replica in &dir.replicas {
            let Some(first) = locations.get(&*replica.name).copied() else {
                locations.insert(&replica.name, dir);
                continue;
            };

            let topic = image.topics.by_name(&replica.topic);
            let assigned = topic.and_then(|topic| topic.partition(replica.partition)?.directory(node_id));
            if assigned == Some(dir.directory_id) {
                locations.insert(&replica.name, dir);
                strays.push((first.index, replica.name.clone()));
            } else if assigned == Some(first.directory_id) {
                strays.push((dir.index, replica.name.clone()));
            } else {
                let first = first.path.clone();
                let second = dir.path.clone();
                return Err(BootError::DuplicateReplica { replica: replica.name.clone(), first, second });
            }
        }
    }

    for dir in log_dirs {
        for (_, name) in strays.iter().filter(|(index, _)| *index == dir.index) {
            dir.replicas.retain(|replica| replica.name != *name);

            // The rename fails on a disk that is still read-only. The replica then keeps its name, and the
            // next start decides in the same way.
            let path = dir.path.join(name);
            let stray = mark_stray(disk, &path, random.uuid()).unwrap_or(path);
            report_stray(
                &stray,
                &"the metadata assigns the replica to another log directory, which has it too",
            );
        }
    }
    Ok(())
}

/// Converts a listener to its form in the Voters record.
pub(super) fn voter_endpoint(listener: &Listener) -> VoterEndpoint {
    VoterEndpoint { listener: listener.name.clone(), host: listener.host.clone(), port: listener.port }
}
