//! Log directories at startup: locking, validation, automatic formatting, and the scan for replicas.
//!
//! Source for the checks: Kafka `MetaPropertiesEnsemble.verify`, `KafkaRaftServer.initializeLogDirs`,
//! `LogManager.loadLogs`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::config::{BrokerConfig, ConfigLayers};
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::budget::Budget;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::random::Random;
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{BrokerId, DirectoryId, Offset, TopicId, TopicPartition};
use ottla_storage::StorageError;
use ottla_storage::io::Disk;
use ottla_storage::io::overlay::OverlayDisk;
use ottla_storage::journal::Journal;
use ottla_storage::layout::{
    CLUSTER_METADATA_DIR, FileKind, FileName, PARTITION_METADATA, ReplicaDirKind, ReplicaDirName,
};
use ottla_storage::log_dir::{Checkpoints, CleanShutdown, LogDir, LogDirError, MetaProperties};
use ottla_storage::meta_properties::check_agreement;
use ottla_storage::origin::DirectoryOrigin;
use ottla_storage::partition_metadata::{self, PartitionMetadata};

use super::identity::{forget, forget_absent, forget_deleted, lower_recovery_points, repair_topic_id};
use super::journal::read_journal;
use super::restored::incarnation_origin;
use super::trash::TrashScan;
use super::version_check::{check_compatibility, reject_tiered_replicas};
use super::{AutoFormat, BootError, NodeSetup};
use crate::log_event::{report_earlier_stray, report_stray};
use crate::message::{BootedLogDir, ReplicaDir};
use crate::node::format::{FormatOptions, InitialQuorum, create_durably, format_dirs};
use crate::node::read_stored;

/// One log directory that is online.
#[derive(Debug)]
pub(in crate::node) struct Directory {
    /// Index in `log.dirs`. A separate metadata directory comes after the last entry.
    pub(in crate::node) index: usize,
    pub(in crate::node) dir: LogDir,
    pub(in crate::node) directory_id: DirectoryId,
    /// `true` if the directory is in `log.dirs`.
    pub(in crate::node) holds_replicas: bool,
    /// The signs that the directory is a copy, or was restored from one.
    pub(in crate::node) origin: DirectoryOrigin,
    /// The origin that applies to the incarnation file. It equals `origin`, unless the file was written after
    /// the directory had been restored.
    pub(super) incarnation_origin: DirectoryOrigin,
}

impl Directory {
    /// Returns `true` if the directory is a copy on which no broker has started yet.
    pub(in crate::node) const fn is_new_copy(&self) -> bool {
        self.incarnation_origin.is_copy()
    }
}

/// The node's log directories.
#[derive(Debug)]
pub(in crate::node) struct Directories {
    pub(in crate::node) cluster_id: String,
    /// The online directories, in the order of `log.dirs`.
    pub(in crate::node) online: Vec<Directory>,
    /// Index and path of each directory that cannot be read.
    pub(in crate::node) offline: Vec<(usize, PathBuf)>,
    /// Path of the metadata directory, which is among `online`.
    pub(in crate::node) metadata: PathBuf,
}

impl Directories {
    /// Returns the id of the metadata directory.
    pub(in crate::node) fn metadata_id(&self) -> DirectoryId {
        self.of_metadata().directory_id
    }

    /// Returns the metadata directory.
    pub(in crate::node) fn of_metadata(&self) -> &Directory {
        let metadata = self.online.iter().find(|directory| directory.dir.path() == self.metadata);
        metadata.expect("the metadata directory is online")
    }
}

/// Locks and validates the log directories, and formats them if `setup` allows it.
pub(in crate::node) fn open_directories(
    disk: &Arc<dyn Disk>,
    setup: &NodeSetup,
    config: &BrokerConfig,
    now: Now,
    random: &mut Random,
) -> Result<Directories, BootError> {
    let metadata = PathBuf::from(&config.node.metadata_log_dir);
    let Locked { mut opened, mut offline } = lock(disk, config, &metadata)?;
    check_node_id(&opened, config.node.id)?;

    // This check only reads, and precedes the formatting, so that a rejected directory stays unchanged.
    if let Some((_, dir)) = opened.iter().find(|(_, dir)| dir.path() == metadata) {
        let tiered_topics = check_compatibility(dir)?;
        if !config.remote_storage.is_enabled {
            opened.iter().try_for_each(|(_, dir)| reject_tiered_replicas(dir, &tiered_topics))?;
        }
    }

    // An empty directory may be the mount point of a missing disk, which must not be formatted.
    if setup.auto_format != AutoFormat::Never {
        offline.extend(take_unmounted(&mut opened, setup, config, now));
    }
    format_if_needed(&mut opened, setup, config, &metadata, now.wall, random)?;

    // Only `metadata.log.dir` may hold a metadata log. One in another directory would be ignored.
    for (_, dir) in &opened {
        let found = dir.path().join(CLUSTER_METADATA_DIR);
        if dir.path() != metadata && disk.list(&found).is_ok() {
            return Err(BootError::UnexpectedMetadataLog { found, configured: metadata });
        }
    }

    let identities = opened.iter().filter_map(|(_, dir)| Some((dir.path(), dir.meta_properties()?)));
    check_agreement(identities)?;

    let mut cluster_id = None;
    let mut online = Vec::new();
    for (index, mut dir) in opened {
        let properties = dir.meta_properties().cloned();
        let Some(MetaProperties { cluster_id: Some(found), directory_id, .. }) = properties else {
            return Err(BootError::NotFormatted(dir.path().to_path_buf()));
        };
        let directory_id = match directory_id {
            Some(id) => id,
            None => assign_directory_id(&mut dir, &found, config.node.id, random)?,
        };
        cluster_id.get_or_insert(found);

        let holds_replicas = config.node.log_dirs.iter().any(|path| Path::new(path) == dir.path());
        let origin = DirectoryOrigin::detect(&**disk, dir.path());
        if origin.is_copy() {
            tracing::info!(path = %dir.path().display(), "log directory is a copy, or was restored from one");
        }
        let incarnation_origin = incarnation_origin(&**disk, dir.path(), origin);
        online.push(Directory { index, dir, directory_id, holds_replicas, origin, incarnation_origin });
    }

    if !online.iter().any(|directory| directory.holds_replicas) {
        return Err(BootError::NoLogDirs(config.node.log_dirs.clone()));
    }
    let cluster_id = cluster_id.expect("the metadata directory is online and formatted");
    Ok(Directories { cluster_id, online, offline, metadata })
}

/// The locked and the offline directories, each with its index.
struct Locked {
    opened: Vec<(usize, LogDir)>,
    offline: Vec<(usize, PathBuf)>,
}

/// Locks the directories. An unreadable directory is marked offline, unless it is the metadata directory,
/// which is an error.
fn lock(disk: &Arc<dyn Disk>, config: &BrokerConfig, metadata: &Path) -> Result<Locked, BootError> {
    // The metadata directory is often one of `log.dirs`, and must be locked only once.
    let mut paths: Vec<PathBuf> = Vec::new();
    for path in config.node.log_dirs.iter().map(PathBuf::from).chain([metadata.to_path_buf()]) {
        if !paths.contains(&path) {
            paths.push(path);
        }
    }

    let mut opened = Vec::new();
    let mut offline = Vec::new();
    for (index, path) in paths.iter().enumerate() {
        let created = create_durably(&**disk, path).map_err(LogDirError::from);
        match created.and_then(|()| LogDir::open(Arc::clone(disk), path)) {
            Ok(dir) => opened.push((index, dir)),
            Err(error @ LogDirError::Locked(_)) => return Err(error.into()),
            Err(error) if path == metadata => return Err(error.into()),
            Err(error) => {
                tracing::error!(%error, path = %path.display(), "log directory is offline");
                offline.push((index, path.clone()));
            }
        }
    }
    Ok(Locked { opened, offline })
}

fn check_node_id(opened: &[(usize, LogDir)], expected: BrokerId) -> Result<(), BootError> {
    for (_, dir) in opened {
        let stored = dir.meta_properties().and_then(|properties| properties.node_id);
        if let Some(found) = stored.filter(|found| *found != expected) {
            return Err(BootError::OtherNode { path: dir.path().to_path_buf(), expected, found });
        }
    }
    Ok(())
}

/// Removes and returns the unformatted directories, if they may be the mount points of missing disks. That is
/// the case if the local metadata names a replica that no formatted directory has, and that no other broker
/// could replace. Formatting such a directory would let the partition restart empty.
fn take_unmounted(
    opened: &mut Vec<(usize, LogDir)>,
    setup: &NodeSetup,
    config: &BrokerConfig,
    now: Now,
) -> Vec<(usize, PathBuf)> {
    let is_unformatted = |dir: &LogDir| dir.meta_properties().is_none();
    let has_unformatted = opened.iter().any(|(_, dir)| is_unformatted(dir));
    if !has_unformatted {
        return Vec::new();
    }

    // The metadata log is read through an overlay, so that its recovery changes nothing on the disk.
    let mut formatted = opened.iter().map(|(_, dir)| dir).filter(|dir| !is_unformatted(dir));
    let metadata = formatted.find(|dir| dir.path() == Path::new(&config.node.metadata_log_dir));
    let Some(metadata) = metadata else { return Vec::new() };
    let overlay = OverlayDisk::new(Arc::clone(metadata.disk())).shared();
    // An error is ignored here, because it is reported when the metadata log is opened later.
    let Ok(stored) = read_stored(&overlay, &metadata.path().join(CLUSTER_METADATA_DIR), now) else {
        return Vec::new();
    };

    if stored.has_lost_records {
        tracing::error!(
            "empty log directories stay offline, because the metadata log has lost the records that show whether \
             a disk is missing. Restart the broker once the metadata log is repaired"
        );
        let unformatted = opened.extract_if(.., |(_, dir)| is_unformatted(dir));
        return unformatted.map(|(index, dir)| (index, dir.path().to_path_buf())).collect();
    }

    // The operator gives up a lost disk by listing its id in `ottla.lost.log.dir.ids`.
    let layers = ConfigLayers::new(Arc::clone(&setup.static_config), &stored.image.configs, config.node.id);
    let given_up =
        BrokerConfig::resolve(&layers).map(|config| config.node.lost_log_dir_ids).unwrap_or_default();
    let dirs: Vec<_> = opened.iter().map(|(_, dir)| dir).collect();
    let Some((partition, directory_id)) =
        irreplaceable_replica(&stored.image, config.node.id, &dirs, &given_up)
    else {
        return Vec::new();
    };

    let unmounted = opened.extract_if(.., |(_, dir)| is_unformatted(dir));
    let report = |(index, dir): (usize, LogDir)| {
        tracing::error!(
            path = %dir.path().display(),
            %partition,
            %directory_id,
            "log directory is empty and stays offline, because a missing directory has the only copy of a \
             partition. Mount its disk and restart the broker. If the disk is lost, add the id to the broker \
             config ottla.lost.log.dir.ids first"
        );
        (index, dir.path().to_path_buf())
    };
    unmounted.map(report).collect()
}

/// Returns a partition whose last electable replica is on this broker but in none of `dirs`, with the id of
/// its directory. Directories whose ids are `given_up` do not count.
fn irreplaceable_replica(
    image: &MetadataImage,
    node_id: BrokerId,
    dirs: &[&LogDir],
    given_up: &[String],
) -> Option<(TopicPartition, DirectoryId)> {
    let present_ids: Vec<_> = dirs.iter().filter_map(|dir| dir.meta_properties()?.directory_id).collect();
    let replicas = dirs.iter().filter_map(|dir| dir.replicas().ok()).flat_map(|replicas| replicas.dirs);
    let present = replicas.map(|(name, _)| name.topic_partition).collect_set();

    image.topics.iter().find_map(|topic| {
        topic.partitions.iter().find_map(|(index, partition)| {
            let id = partition.directory(node_id).unwrap_or(DirectoryId::MIGRATING);
            let name = TopicPartition::new(&*topic.name, *index);
            let is_irreplaceable = partition.depends_on(node_id)
                && !(present.contains(&name) || present_ids.contains(&id))
                && !given_up.contains(&id.to_string());
            is_irreplaceable.then_some((name, id))
        })
    })
}

/// Formats the unformatted directories among `opened`. Fails if `setup` forbids that, or if formatting could
/// hide existing data.
fn format_if_needed(
    opened: &mut [(usize, LogDir)],
    setup: &NodeSetup,
    config: &BrokerConfig,
    metadata: &Path,
    now: Timestamp,
    random: &mut Random,
) -> Result<(), BootError> {
    let Some(unformatted) = opened.iter().find(|(_, dir)| dir.meta_properties().is_none()) else {
        return Ok(());
    };
    let AutoFormat::Always { cluster_id, scram_credentials } = &setup.auto_format else {
        return Err(BootError::NotFormatted(unformatted.1.path().to_path_buf()));
    };

    // If only the metadata directory is unformatted, its disk is probably not mounted. Formatting it would
    // start an empty metadata log next to existing replicas.
    let formatted = opened.iter().find(|(_, dir)| dir.meta_properties().is_some());
    let is_metadata_formatted =
        opened.iter().any(|(_, dir)| dir.path() == metadata && dir.meta_properties().is_some());
    if let Some((_, other)) = formatted
        && !is_metadata_formatted
    {
        let metadata = metadata.to_path_buf();
        let other = other.path().to_path_buf();
        return Err(BootError::MetadataDirectoryMissing { metadata, other });
    }
    for (_, dir) in opened.iter().filter(|(_, dir)| dir.meta_properties().is_none()) {
        check_has_no_logs(dir)?;
    }

    // A directory that is added to a formatted node takes the cluster id of the others.
    let options = FormatOptions {
        cluster_id: if formatted.is_some() { None } else { cluster_id.clone() },
        node_id: config.node.id,
        log_dirs: config.node.log_dirs.iter().map(PathBuf::from).collect(),
        metadata_log_dir: metadata.to_path_buf(),
        metadata_version: setup.release_version.unwrap_or(MetadataVersion::DEFAULT),
        features: std::collections::BTreeMap::new(),
        quorum: initial_quorum(setup, config),
        scram_credentials: scram_credentials.clone(),
        ignore_formatted: true,
    };

    // Format the metadata directory first, so that no other directory is formatted without it.
    opened.sort_by_key(|(index, dir)| (dir.path() != metadata, *index));
    let mut dirs: Vec<_> = opened.iter_mut().map(|(_, dir)| dir).collect();
    let formatted = format_dirs(&mut dirs, &options, now, random)?;
    opened.sort_by_key(|(index, _)| *index);

    tracing::info!(cluster_id = formatted.cluster_id, "formatted the log directories");
    Ok(())
}

/// Returns a static quorum if voters are configured. Otherwise this node becomes the only voter of a dynamic
/// quorum, as with `kafka-storage format --standalone`.
fn initial_quorum(setup: &NodeSetup, config: &BrokerConfig) -> InitialQuorum {
    match setup.controller_listeners.first() {
        Some(listener) if config.quorum.voters.is_empty() => {
            InitialQuorum::Standalone(super::voter_endpoint(listener))
        }
        _ => InitialQuorum::Static,
    }
}

/// Rejects an unformatted directory that holds a log. A metadata snapshot from interrupted formatting is
/// allowed.
fn check_has_no_logs(dir: &LogDir) -> Result<(), BootError> {
    let replicas = dir.replicas()?;
    let metadata = dir.path().join(CLUSTER_METADATA_DIR);
    let has_metadata_log = replicas.has_cluster_metadata
        && dir.disk().list(&metadata)?.iter().any(|entry| entry.name.ends_with(".log"));
    if replicas.dirs.is_empty() && !has_metadata_log {
        return Ok(());
    }
    Err(BootError::DataWithoutIdentity(dir.path().to_path_buf()))
}

/// Assigns an id to a directory that was formatted before directory ids existed.
fn assign_directory_id(
    dir: &mut LogDir,
    cluster_id: &str,
    node_id: BrokerId,
    random: &mut Random,
) -> Result<DirectoryId, StorageError> {
    let id = DirectoryId(random.uuid());
    dir.write_meta_properties(MetaProperties::new(cluster_id.to_owned(), node_id, id))?;
    Ok(id)
}

/// The result of scanning a log directory.
#[derive(Debug)]
pub(in crate::node) struct Inventory {
    pub(in crate::node) booted: BootedLogDir,
    pub(in crate::node) checkpoints: Checkpoints,
    /// Replica directories whose deletion is pending.
    pub(in crate::node) to_remove: Vec<PathBuf>,
}

/// Runs `scan` on a directory. An error marks the directory offline, unless it is the metadata directory.
pub(in crate::node) fn inventory_or_offline(
    directory: &Directory,
    is_metadata: bool,
    scan: impl FnOnce(&Directory) -> Result<Inventory, StorageError>,
) -> Result<Inventory, StorageError> {
    match scan(directory) {
        Err(error) if !is_metadata => {
            let path = directory.dir.path();
            tracing::error!(%error, path = %path.display(), "log directory failed; marking it offline");
            let booted = BootedLogDir {
                directory_id: directory.directory_id,
                ..BootedLogDir::offline(directory.index, path.to_path_buf())
            };
            Ok(Inventory { booted, checkpoints: Checkpoints::default(), to_remove: Vec::new() })
        }
        result => result,
    }
}

/// Scans a log directory for this node's replicas and their checkpoints. Directories of other partitions are
/// renamed to `-stray` and left to the operator.
pub(in crate::node) fn take_inventory(
    directory: &Directory,
    image: &MetadataImage,
    config: &BrokerConfig,
    clean_shutdown: Option<CleanShutdown>,
    random: &mut Random,
) -> Result<Inventory, StorageError> {
    let dir = &directory.dir;
    let node_id = config.node.id;
    let mut journaled = read_journal(&**dir.disk(), dir.path(), image, clean_shutdown.is_some())?;

    let mut checkpoints = dir.checkpoints()?;
    let mut replica_dirs = dir.replicas()?.dirs;

    // The next steps remove or lower the checkpoint entries that must not apply to the logs on the disk.
    if clean_shutdown.is_none() {
        forget_deleted(dir, &replica_dirs, &mut checkpoints)?;
    }

    // `missing` gets the recovery points that these steps remove or lower. They are evidence of records that
    // this broker once had.
    let mut missing: Vec<_> = checkpoints.recovery_points.clone().into_iter().collect();
    forget_absent(dir, &replica_dirs, &mut checkpoints)?;
    lower_recovery_points(dir, &mut checkpoints)?;
    missing.retain(|(partition, offset)| checkpoints.recovery_points.get(partition) != Some(offset));

    // A checkpoint may be older than its topic's deletion. It must not apply to the next topic of that name.
    missing.retain(|(partition, _)| image.topics.by_name(&partition.topic).is_some());

    for (path, reason) in &checkpoints.unreadable {
        tracing::warn!(path = %path.display(), reason, "checkpoint file is unreadable; recovering all segments");
    }

    // The replicas of the trash are taken out first, because their topics no longer exist, and they would
    // otherwise count as stray.
    let scan = TrashScan {
        disk: &**dir.disk(),
        log_dir: dir.path(),
        directory_id: directory.directory_id,
        image,
        node_id,
    };
    let found = scan.find(&mut replica_dirs, &checkpoints, &mut journaled)?;
    let former_names = found.iter().filter_map(|found| Some(found.former.as_ref()?.0.clone())).collect_set();
    forget(dir, &mut checkpoints, |partition| former_names.contains(partition))?;
    missing.retain(|(partition, _)| !former_names.contains(partition));
    let trashed = scan.move_in(found, random)?;

    // Sort the remaining directories into replicas, copies of moves, pending deletions and strays.
    let mut replicas = Vec::new();
    let mut copies = Vec::new();
    let mut to_remove = Vec::new();
    let mut strays = Vec::new();

    // After a reboot, each of these files would otherwise wait for the disk in turn.
    dir.disk().prefetch(&Vec::from_iter(replica_dirs.iter().map(|(_, path)| path.join(PARTITION_METADATA))));
    for (name, path) in replica_dirs {
        let was_synced = clean_shutdown.is_some() || checkpoints.has_synced_records(&name.topic_partition);

        // A replica that seems stray may only have a corrupt topic id. It is judged again after a repair.
        let find_reason = |disk: &dyn Disk| match stray_reason(disk, image, node_id, &name, &path)? {
            Some(_) if repair_topic_id(disk, image, node_id, &name, &path, was_synced)? => {
                stray_reason(disk, image, node_id, &name, &path)
            }
            found => Ok::<_, StorageError>(found),
        };
        match name.kind {
            ReplicaDirKind::Current | ReplicaDirKind::Future => match find_reason(&**dir.disk())? {
                None if name.kind == ReplicaDirKind::Future => {
                    copies.push(booted_replica(&name, &checkpoints))
                }
                None => replicas.push(booted_replica(&name, &checkpoints)),
                Some(reason) => {
                    let stray = ReplicaDirName::suffixed(
                        name.topic_partition.clone(),
                        ReplicaDirKind::Stray,
                        random.uuid(),
                    );
                    let stray = dir.path().join(stray.as_str());
                    report_stray(&stray, &reason);
                    strays.push((name, path, stray));
                }
            },
            ReplicaDirKind::Delete => to_remove.push(path),
            ReplicaDirKind::Stray => report_earlier_stray(&**dir.disk(), &path),
        }
    }

    // The checkpoints of a stray replica must not apply to a later replica of the same name.
    let is_stray = |partition: &TopicPartition| {
        let mut current = strays.iter().filter(|(name, ..)| name.kind == ReplicaDirKind::Current);
        current.any(|(name, ..)| name.topic_partition == *partition)
    };
    if !strays.is_empty() {
        forget(dir, &mut checkpoints, is_stray)?;
        missing.retain(|(partition, _)| !is_stray(partition));
    }
    for (name, from, to) in &strays {
        dir.disk().rename(from, to)?;
        journaled.logs.remove(name.as_str());
    }

    let file_size = config.log_manager.journal_file_bytes;
    let journal = Journal::new(Arc::clone(dir.disk()), dir.path(), file_size, journaled);

    // Writes can be lost only if the machine went down. A process that was only killed has left them in the
    // page cache, which its intact incarnation file shows.
    let has_logs = !replicas.is_empty() || !copies.is_empty() || trashed.iter().any(|dir| !dir.is_marked);
    let previous =
        ottla_storage::incarnation::read_if_intact(&**dir.disk(), dir.path(), directory.incarnation_origin);
    let was_only_killed = previous.is_some_and(|previous| !previous.may_have_lost_writes);

    let booted = BootedLogDir {
        index: directory.index,
        path: dir.path().to_path_buf(),
        directory_id: directory.directory_id,
        clean_shutdown: clean_shutdown.is_some(),
        may_have_lost_writes: has_logs && clean_shutdown.is_none() && !was_only_killed,
        is_copy: directory.origin.is_copy(),
        is_offline: false,
        replicas,
        copies,
        missing,
        trashed,
        journal: Some(Arc::new(journal)),
        background_flushes: Budget::default(),
    };
    Ok(Inventory { booted, checkpoints, to_remove })
}

/// The reason why a replica directory is stray.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Stray {
    #[error("its topic {0} does not exist")]
    NoSuchTopic(TopicId),
    #[error("it holds records but no topic id")]
    UnknownTopic,
    #[error("the partition is not assigned to this broker")]
    NotAssigned,
}

/// Returns the reason if the replica directory is stray: its topic was deleted (and possibly recreated under
/// the same name), or its partition has no replica on this broker.
///
/// The topic id reaches the disk before any record does. Records without a topic id were therefore never
/// synced, and may belong to a deleted topic. A directory with neither can be reused by any topic of that
/// name.
/// Source: Kafka `BrokerMetadataPublisher.initializeManagers`, `LogManager.isStrayReplica`.
pub(crate) fn stray_reason(
    disk: &dyn Disk,
    image: &MetadataImage,
    node_id: BrokerId,
    name: &ReplicaDirName,
    path: &Path,
) -> Result<Option<Stray>, StorageError> {
    let TopicPartition { topic: topic_name, partition } = &name.topic_partition;
    let topic = match partition_metadata::read(disk, path)? {
        PartitionMetadata::Known(id) => match image.topics.by_id(id) {
            Some(topic) => Some(topic),
            None => return Ok(Some(Stray::NoSuchTopic(id))),
        },
        PartitionMetadata::Missing | PartitionMetadata::Unreadable => {
            if has_records(disk, path)? {
                return Ok(Some(Stray::UnknownTopic));
            }
            image.topics.by_name(topic_name)
        }
    };

    // The id may belong to a topic with another name than the directory's.
    let topic = topic.filter(|topic| topic.name == *topic_name);
    let registration = topic.and_then(|topic| topic.partition(*partition));
    let is_ours = registration.is_some_and(|registration| registration.replicas.contains(&node_id));
    Ok((!is_ours).then_some(Stray::NotAssigned))
}

fn has_records(disk: &dyn Disk, path: &Path) -> Result<bool, StorageError> {
    for entry in disk.list(path)? {
        let is_log = FileName::parse(&entry.name).is_some_and(|file| file.kind == FileKind::Log);
        if is_log && disk.stat(&path.join(&entry.name))?.is_some_and(|stat| stat.size > 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn booted_replica(name: &ReplicaDirName, checkpoints: &Checkpoints) -> ReplicaDir {
    let partition = &name.topic_partition;
    let offset = |offsets: &std::collections::BTreeMap<TopicPartition, Offset>| {
        offsets.get(partition).copied().unwrap_or(Offset::ZERO)
    };
    ReplicaDir {
        name: name.to_string(),
        topic: partition.topic.to_string(),
        partition: partition.partition,
        recovery_point: offset(&checkpoints.recovery_points),
        log_start_offset: offset(&checkpoints.log_start_offsets),
        high_watermark: offset(&checkpoints.high_watermarks),
        cleaned_up_to: checkpoints.cleaned.get(partition).copied(),
    }
}
