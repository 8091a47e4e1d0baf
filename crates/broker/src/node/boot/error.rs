//! Startup errors.

use std::path::PathBuf;

use ottla_metadata::api_error::ApiError;
use ottla_metadata::authorizer::STANDARD_AUTHORIZER;
use ottla_metadata::config::StaticConfigError;
use ottla_metadata::delta::DeltaError;
use ottla_metadata::features::VersionRange;
use ottla_metadata::snapshot::SnapshotError;
use ottla_protocol::types::{BrokerId, Offset};
use ottla_replication::quorum::Fault;
use ottla_storage::StorageError;
use ottla_storage::log_dir::{LogDirError, MetaPropertiesError};

use crate::node::controller::ActivationError;
use crate::node::format::FormatError;
use crate::node::metadata_log::{MetadataReadError, OpenMetadataLogError, QuorumError, TooLarge};

/// An error that prevents a node from starting.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] StaticConfigError),
    /// The cluster has ACLs, and this node would not enforce them.
    #[error(
        "the cluster has ACLs, but this node has no authorizer, so every client would have full access: set \
         authorizer.class.name={STANDARD_AUTHORIZER}, or accept that with ottla.authorizer.ignore.acls=true"
    )]
    IgnoredAcls,
    /// A log directory is locked, or its `meta.properties` cannot be read.
    #[error(transparent)]
    LogDir(#[from] LogDirError),
    /// A log directory is not formatted.
    #[error("no `meta.properties` found in {path} (have you run `ottla storage format` on it?)", path = .0.display())]
    NotFormatted(PathBuf),
    /// A log directory holds data but no `meta.properties`.
    #[error("{path} holds logs but no `meta.properties`; it will not be formatted", path = .0.display())]
    DataWithoutIdentity(PathBuf),
    /// A log directory belongs to a ZooKeeper-based cluster.
    #[error(
        "{path} belongs to a ZooKeeper-based cluster, according to its meta.properties: to take it over, start with that broker's server.properties, which sets zookeeper.connect and not process.roles (docs/guide/migration.md)",
        path = .0.display()
    )]
    BeforeKraft(PathBuf),
    /// A replica of a topic with tiered storage, on a broker without remote storage.
    #[error(
        "{path} belongs to a topic with tiered storage (remote.storage.enable=true), but this broker has no \
         remote storage. Nothing was changed. Set ottla.remote.storage.url to the cluster's bucket and prefix \
         (docs/guide/tiered-storage.md)",
        path = .0.display()
    )]
    TieredReplica(PathBuf),
    /// The metadata directory is not formatted, but another one is: the metadata log is lost or not mounted.
    #[error(
        "the metadata directory {metadata} is not formatted, but {other} is: is the disk of the metadata directory mounted?",
        metadata = metadata.display(), other = other.display()
    )]
    MetadataDirectoryMissing {
        /// `metadata.log.dir`.
        metadata: PathBuf,
        /// A directory that is formatted.
        other: PathBuf,
    },
    /// A log directory belongs to another node.
    #[error(
        "{path} belongs to node {found}, and this is node {expected}: set node.id={found}, or use another directory",
        path = path.display()
    )]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// `node.id`.
        expected: BrokerId,
        /// The stored node id.
        found: BrokerId,
    },
    /// The log directories belong to different clusters, or one is a copy of another.
    #[error(transparent)]
    Inconsistent(#[from] MetaPropertiesError),
    /// A data directory contains a metadata log.
    #[error(
        "found unexpected metadata location in data directory {found} (the configured metadata directory is {configured})",
        found = found.display(), configured = configured.display()
    )]
    UnexpectedMetadataLog {
        /// The log.
        found: PathBuf,
        /// `metadata.log.dir`.
        configured: PathBuf,
    },
    /// The metadata directory is separate from `log.dirs`, and all of `log.dirs` are offline.
    #[error("none of the log directories can be used: {}", .0.join(", "))]
    NoLogDirs(Vec<String>),
    /// Two directories hold the same replica.
    #[error(
        "duplicate replica: {replica} is in both {first} and {second}: the metadata names neither directory; move the outdated one out of its \
         log directory",
        first = first.display(), second = second.display()
    )]
    DuplicateReplica {
        /// Name of the replica directory.
        replica: String,
        /// The first log directory that holds it.
        first: PathBuf,
        /// The second log directory that holds it.
        second: PathBuf,
    },
    /// Formatting failed.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The metadata log cannot be opened.
    #[error(transparent)]
    Quorum(#[from] OpenMetadataLogError),
    /// The metadata log cannot be read.
    #[error(transparent)]
    Read(#[from] MetadataReadError),
    /// A record of the metadata log cannot be applied to the preceding state, or is from a newer version.
    #[error("cannot replay the metadata log at offset {offset}: {reason}")]
    Replay {
        /// Offset of the record.
        offset: Offset,
        /// The cause.
        reason: DeltaError,
    },
    /// `bootstrap.checkpoint` cannot be read.
    #[error("{path}: {reason}", path = path.display())]
    Bootstrap {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: SnapshotError,
    },
    /// The metadata quorum has hit a fatal fault.
    #[error("the metadata quorum failed: {0}")]
    Fault(#[from] Fault),
    /// The controller cannot be activated.
    #[error(transparent)]
    Activation(#[from] ActivationError),
    /// A newer version has raised a feature to a level that this version does not support.
    #[error("the cluster's {name} is at level {level}, and this version supports {supported}")]
    Feature {
        /// Name of the feature.
        name: String,
        /// Its finalized level.
        level: i16,
        /// The levels that this version supports.
        supported: VersionRange,
    },
    /// The controller rejected the broker's registration.
    #[error("the broker cannot register: {0}")]
    Registration(ApiError),
    /// The registration records do not fit one batch of the metadata log.
    #[error("cannot append to the metadata log: {0}")]
    TooLarge(String),
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl From<QuorumError> for BootError {
    fn from(error: QuorumError) -> Self {
        match error {
            QuorumError::Read(error) => error.into(),
            QuorumError::Fault(fault) => fault.into(),
        }
    }
}

impl From<TooLarge> for BootError {
    fn from(error: TooLarge) -> Self {
        Self::TooLarge(error.to_string())
    }
}
