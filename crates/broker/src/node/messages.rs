//! Inputs, effects and fatal errors of the control plane.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_metadata::audit::copier::CommittedMetadata;
use ottla_metadata::config::ConfigLayers;
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::{BrokerId, Offset};
use ottla_replication::quorum::Fault;
use ottla_storage::StorageError;

use super::boot::BootError;
use super::controller::{ActivationError, ReplayFailure};
use super::job::{NodeJob, NodeJobDone};
use crate::message::{BootedLogDir, NodeMessage, NodeRequest, NodeResponse, ProducerIdBlock};
use crate::node::metadata_log::{MetadataReadError, QuorumError};
use crate::peer::{PeerRequest, PeerResponse};
use crate::request::ShardId;

/// An input to the control plane.
#[derive(Debug)]
pub enum NodeInput {
    /// A message from a shard.
    FromShard(NodeMessage),
    /// The result of a [`NodeEffect::Run`].
    JobDone(NodeJobDone),
    /// The result of a [`NodeEffect::SendToPeer`].
    PeerResponse(PeerResponse),
    /// The result of a [`NodeEffect::ValidateTls`].
    TlsValidated {
        /// The request of the effect.
        request: Box<NodeRequest>,
        /// The error is the message for the client.
        result: Result<(), String>,
    },
    /// A shard's thread or a sync of the metadata log has been blocked for too long, or no longer is.
    /// Meanwhile the broker sends no heartbeats, so that the controller fences it and moves its leaderships.
    Stalled {
        /// `false` if the node has recovered.
        is_stalled: bool,
    },
    /// A read of the committed metadata log, for the audit log's copier.
    ReadMetadata(MetadataRead),
    /// Requests a clean shutdown.
    Stop,
    /// The time returned by [`Node::poll_deadline`](super::Node::poll_deadline) has been reached.
    Tick,
}

/// A request for the committed batches of this node's metadata log.
pub struct MetadataRead {
    /// The first offset to read.
    pub from: Offset,
    /// The receiver of the result, which must not block. It is dropped if the log cannot be read now.
    pub reply: Box<dyn FnOnce(CommittedMetadata) + Send>,
}

impl std::fmt::Debug for MetadataRead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetadataRead").field("from", &self.from).finish_non_exhaustive()
    }
}

/// An action that the host must perform for the control plane, in the order returned.
#[derive(Debug)]
pub enum NodeEffect {
    /// Run the job on another thread, and pass its result back as [`NodeInput::JobDone`]. Jobs may run
    /// concurrently; none depends on another.
    Run(NodeJob),
    /// Send a request to another node, and pass the result back as [`NodeInput::PeerResponse`].
    SendToPeer(PeerRequest),
    /// Check that the TLS listeners could switch to new configs, without applying them, and pass the result
    /// back as [`NodeInput::TlsValidated`]. Emitted only if a listener uses TLS.
    ValidateTls {
        /// The request that proposes the configs.
        request: Box<NodeRequest>,
        /// The TLS configs that the node would have after the request.
        change: Box<TlsChange>,
    },
    /// Start the shards, which then report [`NodeMessage::ShardReady`]. Emitted in cluster mode, once the
    /// broker has caught up with the metadata log. The shards must receive every later image.
    StartShards(Box<BrokerStart>),
    /// Pass the image to every shard. Precedes the `Respond` of the request that caused the change.
    Publish {
        /// The committed metadata.
        image: Arc<MetadataImage>,
        /// The differences from the previously published image.
        changes: Arc<MetadataChanges>,
    },
    /// Pass the response to its shard.
    Respond(NodeResponse),
    /// Pass a block of producer ids, or an error, to a shard.
    ProducerIds {
        /// The requesting shard.
        shard: ShardId,
        /// The first id and the number of ids, or the reason why none were allocated.
        block: Result<ProducerIdBlock, ErrorCode>,
    },
    /// Notify every shard of a log directory failure that the control plane has detected.
    LogDirFailed {
        /// Index in `log.dirs`.
        log_dir: usize,
    },
    /// Pass `ShardInput::Session` to every shard.
    Session(crate::message::Session),
    /// Logger levels have changed: install this log filter, which has the syntax of `RUST_LOG`.
    SetLogFilter(String),
    /// The broker is registered and unfenced, and those records are on disk: accept clients.
    Ready,
    /// Make every shard send its final `Checkpoints`, close its logs and report `ShardStopped`.
    StopShards,
    /// The metadata log is closed and the clean shutdown markers are written: exit the process.
    Stopped,
    /// The control plane has failed: exit the process at once, without a clean shutdown.
    Fatal(NodeFailure),
}

/// The initial state of a broker's shards.
#[derive(Clone, Debug)]
pub struct BrokerStart {
    /// The metadata image, in which this broker is registered and still fenced.
    pub image: Arc<MetadataImage>,
    /// Every log directory, in the order of `log.dirs`.
    pub log_dirs: Vec<BootedLogDir>,
}

/// A fatal error of the control plane.
#[derive(Debug, thiserror::Error)]
pub enum NodeFailure {
    /// I/O on the metadata log failed. A failed sync is never retried.
    #[error("the metadata log failed: {0}")]
    MetadataLog(#[from] StorageError),
    /// The metadata log or one of its snapshots cannot be read.
    #[error("the metadata log failed: {0}")]
    Read(MetadataReadError),
    /// A check of the startup that needs the cluster's metadata has failed, such as that of the log
    /// directories.
    #[error(transparent)]
    LogDirs(#[from] Box<BootError>),
    /// The quorum has lost committed records.
    #[error("the metadata quorum failed: {0}")]
    Quorum(#[from] Fault),
    /// A committed record cannot be replayed.
    #[error(transparent)]
    Replay(#[from] ReplayFailure),
    /// The controller cannot be activated.
    #[error("cannot activate the controller: {0}")]
    Activation(#[from] ActivationError),
    /// The initial broker registration timed out.
    #[error("broker registration timed out: {0}{hint}", hint = registration_hint(*.0))]
    NotRegistered(ErrorCode),
    /// Another process has registered with this node's id.
    #[error(
        "another process has registered as node {0}, so this one stops. If that one replaces it, do not start this \
         one again; otherwise give each node its own node.id and data directory (docs/guide/backups.md)"
    )]
    Replaced(BrokerId),
    /// The directory of the metadata log, or the last online log directory, has failed.
    #[error("the metadata log directory {path} failed", path = .0.display())]
    Directory(PathBuf),
    /// The broker could not be unfenced.
    #[error("failed to unfence this broker: {0}")]
    Fenced(ErrorCode),
    /// The controller has rejected one of the [initial topics](super::Node::set_initial_topics).
    #[error("cannot create topic `{name}`: {reason}")]
    InitialTopic {
        /// Name of the topic.
        name: String,
        /// The controller's error message.
        reason: String,
    },
}

impl From<MetadataReadError> for NodeFailure {
    fn from(error: MetadataReadError) -> Self {
        match error {
            MetadataReadError::Storage(error) => Self::MetadataLog(error),
            error => Self::Read(error),
        }
    }
}

impl From<QuorumError> for NodeFailure {
    fn from(error: QuorumError) -> Self {
        match error {
            QuorumError::Read(error) => error.into(),
            QuorumError::Fault(fault) => fault.into(),
        }
    }
}

/// Returns the likely cause of a registration's last error, as the rest of a sentence.
fn registration_hint(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::DUPLICATE_BROKER_REGISTRATION => "; another running node has this node.id",
        ErrorCode::REQUEST_TIMED_OUT => {
            "; no active controller was found. If the controllers run on a backup that is older than this node's \
             metadata, see docs/guide/backups.md"
        }
        _ => "",
    }
}

impl NodeInput {
    /// Returns `true` for a client's request. A host handles all other inputs first, so that no number of
    /// requests delays the quorum or the brokers' heartbeats by more than one of them.
    #[must_use]
    pub fn is_client_request(&self) -> bool {
        let Self::FromShard(NodeMessage::Request(request)) = self else { return false };
        request.is_from_client() || request.context.api_key == ApiKey::Envelope
    }
}

/// The TLS configs that a request proposes.
#[derive(Debug)]
pub struct TlsChange {
    /// The layers that the node would have.
    pub layers: ConfigLayers,
    /// The `ssl.*` keys that the request names. Setting a store's location again announces a renewed file.
    pub keys: Vec<String>,
}
