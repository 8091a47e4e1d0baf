//! What the control plane is told, and what it wants done.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Monotonic;
use ottla_replication::quorum::Fault;
use ottla_storage::StorageError;

use super::boot::BootError;
use super::control_plane::{ReplayFailure, TakeOfficeError};
use super::job::{NodeJob, NodeJobDone};
use crate::message::{BootedLogDir, NodeMessage, NodeResponse, ProducerIdBlock};
use crate::peer::{PeerRequest, PeerResponse};
use crate::quorum_host::{MetadataReadError, QuorumError};
use crate::request::ShardId;

/// A fact for the control plane.
#[derive(Debug)]
pub enum NodeInput {
    /// A message from a shard.
    FromShard(NodeMessage),
    /// What a [`NodeEffect::Run`] came to.
    JobDone(NodeJobDone),
    /// What a [`NodeEffect::SendToPeer`] came to.
    PeerResponse(PeerResponse),
    /// A shard's thread or a sync of the metadata log has been blocked for too long, or no longer is. Meanwhile
    /// the broker sends no heartbeats, so that the controller fences it and moves its leaderships.
    Stalled {
        /// `false` if the node has recovered.
        is_stalled: bool,
    },
    /// The broker shall stop cleanly.
    Stop,
    /// The time that [`Node::poll_deadline`](super::Node::poll_deadline) gave has come.
    Tick,
}

/// Something that the host must do for the control plane, in the order given.
#[derive(Debug)]
pub enum NodeEffect {
    /// Work that waits for the disk: run it on another thread, and bring what it came to as [`NodeInput::JobDone`].
    /// Several may be under way at once; none waits for another.
    Run(NodeJob),
    /// Send a request to another node, and bring what it came to as [`NodeInput::PeerResponse`].
    SendToPeer(PeerRequest),
    /// The cluster's state is known, of which this node is one of several: open the shards, which report
    /// [`NodeMessage::ShardReady`]. Every image that is published later is for them, too.
    StartShards(Box<BrokerStart>),
    /// Hand the image to every shard. Comes before the `Respond` of the request that caused it.
    Publish {
        /// The cluster's state, committed.
        image: Arc<MetadataImage>,
        /// How it differs from the image published before.
        changes: Arc<MetadataChanges>,
    },
    /// Hand the response to its shard.
    Respond(NodeResponse),
    /// Hand a block of producer ids to a shard, or the reason why there is none.
    ProducerIds {
        /// The shard that asked.
        shard: ShardId,
        /// The block.
        block: Result<ProducerIdBlock, ErrorCode>,
    },
    /// Tell every shard that a log directory has failed, which the control plane was the first to find.
    LogDirFailed {
        /// Index in `log.dirs`.
        log_dir: usize,
    },
    /// Pass [`ShardInput::SessionExpiresAt`](crate::shard::ShardInput::SessionExpiresAt) to every shard.
    SessionExpiresAt(Monotonic),
    /// Levels of loggers have changed: let this filter of events, in the words of `RUST_LOG`, take effect.
    SetLogFilter(String),
    /// The broker is registered, unfenced, and all of it is on the disk: serve clients.
    Ready,
    /// Tell every shard to write its last `Checkpoints`, close its logs and report `ShardStopped`.
    StopShards,
    /// The metadata log is closed and the clean-shutdown files are written: end the process.
    Stopped,
    /// The metadata log failed: end the process at once, without a clean shutdown.
    Fatal(NodeFailure),
}

/// What the shards of a broker begin with.
#[derive(Clone, Debug)]
pub struct BrokerStart {
    /// The cluster's state: this broker is registered and still fenced.
    pub image: Arc<MetadataImage>,
    /// Every log directory, in the order of `log.dirs`.
    pub log_dirs: Vec<BootedLogDir>,
}

/// Why the control plane cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum NodeFailure {
    /// The disk of the metadata log failed. A failed sync is never tried again.
    #[error("the metadata log failed: {0}")]
    MetadataLog(#[from] StorageError),
    /// The log or a snapshot of it cannot be read.
    #[error("the metadata log failed: {0}")]
    Read(MetadataReadError),
    /// The log directories cannot be used.
    #[error(transparent)]
    LogDirs(#[from] Box<BootError>),
    /// The quorum lost what was committed.
    #[error("the metadata quorum is broken: {0}")]
    Quorum(#[from] Fault),
    /// The log holds what this program cannot go on from.
    #[error(transparent)]
    Replay(#[from] ReplayFailure),
    /// The controller cannot begin.
    #[error("the controller cannot begin: {0}")]
    TakeOffice(#[from] TakeOfficeError),
    /// No controller has registered the broker in time.
    #[error("no controller has registered this broker: {0}")]
    NotRegistered(ErrorCode),
    /// Something failed in the directory of the metadata log.
    #[error("the metadata log directory {path} failed", path = .0.display())]
    Directory(PathBuf),
    /// The broker could not be unfenced.
    #[error("the controller keeps this broker fenced: {0}")]
    Fenced(ErrorCode),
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
