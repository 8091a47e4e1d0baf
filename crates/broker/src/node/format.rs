//! Formatting and inspection of log directories, as by `kafka-storage format` and `kafka-storage info`.
//!
//! Every directory gets `bootstrap.checkpoint` and then `meta.properties`, whose presence marks the directory
//! as formatted. In between, the metadata directory of a dynamic quorum with initial voters gets the snapshot
//! `__cluster_metadata-0/00000000000000000000-0000000000.checkpoint`, which lists them.
//! Source: Kafka `StorageTool`, `Formatter`; KIP-853.

mod info;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::bootstrap::{BootstrapError, BootstrapMetadata};
use ottla_metadata::features::{KRAFT_VERSION, KRAFT_VERSION_LATEST, METADATA_VERSION, MetadataVersion};
use ottla_metadata::record::MetadataRecord;
use ottla_metadata::snapshot::{self, Snapshot};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;
use ottla_protocol::random::Random;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, DirectoryId, LeaderEpoch};
use ottla_replication::quorum::{KRaftVersion, ReplicaKey, Voter, VoterEndpoint, VoterSet};
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, replace_file};
use ottla_storage::layout::{BOOTSTRAP_CHECKPOINT, CLUSTER_METADATA_DIR, COMMITTED_METADATA};
use ottla_storage::log_dir::{LogDir, LogDirError, MetaProperties, MetaPropertiesError};

use crate::node::metadata_log::BOOTSTRAP_SNAPSHOT;

pub use info::{StorageInfo, StoredIdentity, info, stored_identity};

/// Lowest and highest kraft.version that this program supports, inclusive.
pub(crate) const KRAFT_VERSIONS: (i16, i16) = (0, KRAFT_VERSION_LATEST);

/// The initial voters of a new cluster's quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InitialQuorum {
    /// The voters of `controller.quorum.voters`: a static quorum, kraft.version 0.
    Static,
    /// This node alone, at the given endpoint: a dynamic quorum (`--standalone`).
    Standalone(VoterEndpoint),
    /// The given voters, which must be the same on every node: a dynamic quorum (`--initial-controllers`).
    Controllers(Vec<(ReplicaKey, VoterEndpoint)>),
    /// A dynamic quorum whose voters this node discovers later (`--no-initial-controllers`).
    Unknown,
}

/// Options of [`format()`].
#[derive(Clone, Debug)]
pub struct FormatOptions {
    /// The cluster id; `None` generates one.
    pub cluster_id: Option<String>,
    /// `node.id`.
    pub node_id: BrokerId,
    /// `log.dirs`.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`, or the first of `log_dirs`.
    pub metadata_log_dir: PathBuf,
    /// Level of `metadata.version` (`--release-version`).
    pub metadata_version: MetadataVersion,
    /// Feature levels that override the defaults (`--feature`). Must not contain `metadata.version`.
    pub features: BTreeMap<String, i16>,
    /// The initial voters.
    pub quorum: InitialQuorum,
    /// The cluster's initial SCRAM credentials (`--add-scram`).
    pub scram_credentials: Vec<UserScramCredentialRecord>,
    /// Skips directories that are already formatted instead of failing (`--ignore-formatted`).
    pub ignore_formatted: bool,
}

/// Error from formatting log directories.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// A directory is already formatted.
    #[error(
        "Log directory {path} is already formatted. Use --ignore-formatted to ignore this directory and format the others.",
        path = .0.display()
    )]
    AlreadyFormatted(PathBuf),
    /// A directory belongs to another cluster.
    #[error("Invalid cluster.id in: {path}. Expected {expected}, but read {found}", path = path.display())]
    OtherCluster {
        /// The directory's `meta.properties`.
        path: PathBuf,
        /// The requested cluster id.
        expected: String,
        /// The stored cluster id.
        found: String,
    },
    /// A directory belongs to another node.
    #[error(
        "Stored node id {found} doesn't match previous node id {expected} in {path}. If you moved your data, make sure \
         your configured node id matches. If you intend to create a new node, you should remove all data in your data \
         directories.",
        path = path.display()
    )]
    OtherNode {
        /// The directory's `meta.properties`.
        path: PathBuf,
        /// The requested node id.
        expected: BrokerId,
        /// The stored node id.
        found: BrokerId,
    },
    /// `features` contains `metadata.version`.
    #[error("Use --release-version instead of --feature metadata.version=X to avoid ambiguity.")]
    MetadataVersionAsFeature,
    /// The level of `kraft.version` conflicts with the kind of quorum.
    #[error("Cannot set kraft.version to {level} {reason}")]
    KRaftVersion {
        /// The requested level.
        level: i16,
        /// The rest of Kafka's message, which explains the conflict.
        reason: &'static str,
    },
    /// SCRAM credentials were given, but the metadata version does not support them.
    #[error("SCRAM is only supported in metadata.version 3.5-IV2 or later.")]
    NoScram,
    /// The feature levels are unknown or conflict with each other.
    #[error(transparent)]
    Features(#[from] BootstrapError),
    /// A directory cannot be used.
    #[error(transparent)]
    LogDir(#[from] LogDirError),
    /// The `meta.properties` files are inconsistent.
    #[error(transparent)]
    MetaProperties(#[from] MetaPropertiesError),
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The role of a formatted directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryKind {
    /// Topic replicas only.
    Data,
    /// The metadata log of a static quorum.
    Metadata,
    /// The metadata log of a dynamic quorum in which this node is not yet a voter.
    DynamicMetadata,
    /// The metadata log of a dynamic quorum in which this node is a voter.
    DynamicMetadataVoter,
}

impl fmt::Display for DirectoryKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Data => "data directory",
            Self::Metadata => "metadata directory",
            Self::DynamicMetadata => "dynamic metadata directory",
            Self::DynamicMetadataVoter => "dynamic metadata voter directory",
        })
    }
}

/// The result of formatting. Its `Display` output is that of `kafka-storage format`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Formatted {
    /// The cluster id.
    pub cluster_id: String,
    /// Level of `metadata.version`.
    pub metadata_version: MetadataVersion,
    /// The directories that were formatted.
    pub directories: Vec<(PathBuf, DirectoryKind, DirectoryId)>,
}

impl fmt::Display for Formatted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.directories.is_empty() {
            return writeln!(f, "All of the log directories are already formatted.");
        }
        for (path, kind, _) in &self.directories {
            let version = self.metadata_version;
            writeln!(
                f,
                "Formatting {kind} {path} with {METADATA_VERSION} {version}.",
                path = path.display()
            )?;
        }
        Ok(())
    }
}

/// Formats the directories that are not formatted yet. Blocks on disk I/O.
///
/// Errors: a directory is already formatted and `ignore_formatted` is not set, belongs to another cluster or
/// node, or is locked by another process; or the features conflict. Nothing is written in these cases. A disk
/// error can leave some directories formatted.
pub fn format(
    disk: &Arc<dyn Disk>,
    options: &FormatOptions,
    now: Timestamp,
    seed: u64,
) -> Result<Formatted, FormatError> {
    let mut dirs = Vec::new();
    for path in all_dirs(options) {
        create_durably(&**disk, path)?;
        dirs.push(LogDir::open(Arc::clone(disk), path)?);
    }
    format_dirs(&mut dirs.iter_mut().collect::<Vec<_>>(), options, now, &mut Random::new(seed))
}

/// Creates a directory and its missing parents, and syncs them so that they survive a power loss.
pub fn create_durably(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    let is_missing = |dir: &&Path| disk.list(dir).is_err_and(|error| error.is_not_found());
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    disk.create_dir_all(path)?;
    for dir in missing.iter().rev() {
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        disk.sync_dir(parent.unwrap_or(Path::new(".")))?;
    }
    Ok(())
}

/// Returns the directories to format. The metadata directory comes first, so that no other is formatted
/// without it.
pub(crate) fn all_dirs(options: &FormatOptions) -> impl Iterator<Item = &Path> {
    let metadata = options.metadata_log_dir.as_path();
    let others = options.log_dirs.iter().map(PathBuf::as_path).filter(move |path| *path != metadata);
    std::iter::once(metadata).chain(others)
}

/// Formats the unformatted directories among `dirs`, which the caller has locked.
pub(crate) fn format_dirs(
    dirs: &mut [&mut LogDir],
    options: &FormatOptions,
    now: Timestamp,
    random: &mut Random,
) -> Result<Formatted, FormatError> {
    let cluster_id = agreed_cluster_id(dirs, options)?.unwrap_or_else(|| random.uuid().to_string());
    let kraft_version = kraft_version(options)?;
    let bootstrap = bootstrap_metadata(options)?.encode(now);

    let mut used: Vec<_> = dirs.iter().filter_map(|dir| dir.meta_properties()?.directory_id).collect();
    let mut directories = Vec::new();
    for dir in dirs.iter_mut().filter(|dir| dir.meta_properties().is_none()) {
        let is_metadata = dir.path() == options.metadata_log_dir;
        let kind = if is_metadata { metadata_kind(options) } else { DirectoryKind::Data };
        let directory_id = match own_directory_id(options) {
            Some(id) if is_metadata => id,
            _ => fresh_directory_id(random, &used),
        };

        let disk = Arc::clone(dir.disk());
        // The directory may still have the evidence of an earlier metadata log. It would seem to apply to the
        // new log, because `--initial-controllers` can give an emptied directory its former id.
        disk.remove_file(&dir.path().join(COMMITTED_METADATA))?;

        replace_file(&*disk, &dir.path().join(BOOTSTRAP_CHECKPOINT), &bootstrap)?;
        disk.make_private(&dir.path().join(BOOTSTRAP_CHECKPOINT));
        if matches!(kind, DirectoryKind::DynamicMetadata | DirectoryKind::DynamicMetadataVoter)
            && let Some(voters) = initial_voters(options, directory_id)
        {
            write_first_snapshot(&*disk, dir.path(), kraft_version, &voters, Vec::new(), now)?;
        }

        // This file marks the directory as formatted, so it comes last. An interrupted run is then repeated.
        dir.write_meta_properties(MetaProperties::new(cluster_id.clone(), options.node_id, directory_id))?;
        used.push(directory_id);
        directories.push((dir.path().to_path_buf(), kind, directory_id));
    }
    Ok(Formatted { cluster_id, metadata_version: options.metadata_version, directories })
}

/// Returns the cluster id from the options, or else from the formatted directories, after checking that they
/// all agree.
fn agreed_cluster_id(dirs: &[&mut LogDir], options: &FormatOptions) -> Result<Option<String>, FormatError> {
    let mut agreed = options.cluster_id.clone();
    for dir in dirs {
        let Some(properties) = dir.meta_properties() else { continue };
        if !options.ignore_formatted {
            return Err(FormatError::AlreadyFormatted(dir.path().to_path_buf()));
        }

        let path = dir.path().join(ottla_storage::layout::META_PROPERTIES);
        if let Some(found) = properties.node_id.filter(|id| *id != options.node_id) {
            return Err(FormatError::OtherNode { path, expected: options.node_id, found });
        }

        match (&agreed, &properties.cluster_id) {
            (Some(expected), Some(found)) if expected != found => {
                let expected = expected.clone();
                let found = found.clone();
                return Err(FormatError::OtherCluster { path, expected, found });
            }
            (None, Some(found)) => agreed = Some(found.clone()),
            _ => {}
        }
    }
    Ok(agreed)
}

fn bootstrap_metadata(options: &FormatOptions) -> Result<BootstrapMetadata, FormatError> {
    if options.features.contains_key(METADATA_VERSION) {
        return Err(FormatError::MetadataVersionAsFeature);
    }

    let others = options.features.iter().filter(|(name, _)| *name != KRAFT_VERSION);
    let features = others.map(|(name, level)| (name.clone(), *level)).collect_map();
    let mut bootstrap = BootstrapMetadata::new(options.metadata_version, &features)?;

    if !options.scram_credentials.is_empty() && !options.metadata_version.is_scram_supported() {
        return Err(FormatError::NoScram);
    }
    bootstrap.records.extend(options.scram_credentials.iter().cloned().map(MetadataRecord::from));
    Ok(bootstrap)
}

/// Returns the level of `kraft.version`: by default 0 for a static quorum and 1 for a dynamic one. An
/// explicit level must fit the kind of quorum. Source: Kafka `Formatter.effectiveKRaftFeatureLevel`.
fn kraft_version(options: &FormatOptions) -> Result<KRaftVersion, FormatError> {
    let is_dynamic = options.quorum != InitialQuorum::Static;
    let level = match options.features.get(KRAFT_VERSION) {
        None => i16::from(is_dynamic),
        Some(0) if is_dynamic => {
            let reason = "if controller.quorum.voters is empty and one of the flags --standalone, --initial-controllers, \
                       or --no-initial-controllers is used. For dynamic controllers support, try removing the \
                       --feature flag for kraft.version.";
            return Err(FormatError::KRaftVersion { level: 0, reason });
        }
        Some(level) if *level != 0 && !is_dynamic => {
            let reason = "unless controller.quorum.voters is empty and one of the flags --standalone, \
                       --initial-controllers, or --no-initial-controllers is used. For dynamic controllers support, \
                       try using one of --standalone, --initial-controllers, or --no-initial-controllers and removing \
                       controller.quorum.voters.";
            return Err(FormatError::KRaftVersion { level: *level, reason });
        }
        Some(level) => *level,
    };

    let unknown = || BootstrapError::UnknownLevel(KRAFT_VERSION.into(), level);
    Ok(KRaftVersion::from_level(level).ok_or_else(unknown)?)
}

fn metadata_kind(options: &FormatOptions) -> DirectoryKind {
    match &options.quorum {
        // Without initial voters the directory is the same as that of a static quorum.
        InitialQuorum::Static | InitialQuorum::Unknown => DirectoryKind::Metadata,
        InitialQuorum::Standalone(_) => DirectoryKind::DynamicMetadataVoter,
        InitialQuorum::Controllers(_) if own_directory_id(options).is_some() => {
            DirectoryKind::DynamicMetadataVoter
        }
        InitialQuorum::Controllers(_) => DirectoryKind::DynamicMetadata,
    }
}

/// Returns the id of the metadata directory if `--initial-controllers` lists it.
fn own_directory_id(options: &FormatOptions) -> Option<DirectoryId> {
    let InitialQuorum::Controllers(controllers) = &options.quorum else { return None };
    controllers.iter().find(|(key, _)| key.id == options.node_id)?.0.directory_id
}

fn fresh_directory_id(random: &mut Random, used: &[DirectoryId]) -> DirectoryId {
    loop {
        let id = DirectoryId(random.uuid());
        if !used.contains(&id) {
            return id;
        }
    }
}

fn initial_voters(options: &FormatOptions, directory_id: DirectoryId) -> Option<VoterSet> {
    let voter = |key: ReplicaKey, endpoint: &VoterEndpoint| Voter {
        key,
        endpoints: vec![endpoint.clone()],
        kraft_versions: KRAFT_VERSIONS,
    };
    match &options.quorum {
        InitialQuorum::Static | InitialQuorum::Unknown => None,
        InitialQuorum::Standalone(endpoint) => {
            let key = ReplicaKey { id: options.node_id, directory_id: Some(directory_id) };
            Some([voter(key, endpoint)].into_iter().collect())
        }
        InitialQuorum::Controllers(controllers) => {
            Some(controllers.iter().map(|(key, endpoint)| voter(*key, endpoint)).collect())
        }
    }
}

/// Writes the first snapshot of a dynamic quorum whose only voter is `key`, durably. When that voter first
/// leads, it appends `bootstrap` in one metadata transaction (KIP-1170). `meta.properties` is left to the
/// caller.
///
/// Errors: the disk failed.
pub fn write_standalone_bootstrap(
    disk: &dyn Disk,
    metadata_log_dir: &Path,
    key: ReplicaKey,
    endpoint: VoterEndpoint,
    bootstrap: BootstrapMetadata,
    now: Timestamp,
) -> Result<(), StorageError> {
    let voter = Voter { key, endpoints: vec![endpoint], kraft_versions: KRAFT_VERSIONS };
    let kraft_version = KRaftVersion::from_level(KRAFT_VERSION_LATEST).expect("the latest level is known");
    let voters = [voter].into_iter().collect();
    write_first_snapshot(disk, metadata_log_dir, kraft_version, &voters, bootstrap.records, now)?;
    disk.sync_dir(metadata_log_dir)
}

/// Writes the snapshot at offset 0, from which a dynamic quorum learns its first voters.
fn write_first_snapshot(
    disk: &dyn Disk,
    log_dir: &Path,
    kraft_version: KRaftVersion,
    voters: &VoterSet,
    records: Vec<MetadataRecord>,
    now: Timestamp,
) -> Result<(), StorageError> {
    let snapshot = Snapshot {
        last_contained_log_timestamp: now,
        kraft_version: Some(kraft_version.level()),
        voters: Some(voters.to_record()),
        records,
    };

    let dir = log_dir.join(CLUSTER_METADATA_DIR);
    disk.create_dir_all(&dir)?;
    disk.make_private(&dir);
    let bytes = snapshot::encode(&snapshot, LeaderEpoch(BOOTSTRAP_SNAPSHOT.epoch), now);
    replace_file(disk, &dir.join(BOOTSTRAP_SNAPSHOT.to_string()), &bytes)
}
