//! What passes between a broker's two machines, and between them and their host.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::types::{DirectoryId, Offset, PartitionId, ProducerId};
use ottla_storage::layout::TopicPartition;

use crate::request::{ConnectionId, RequestContext, RequestId, ShardId};

/// A request that the control plane answers (it changes, or reads more than the image shows of, the cluster's state).
#[derive(Clone, Debug)]
pub struct NodeRequest {
    /// The shard that waits for the answer.
    pub shard: ShardId,
    /// The request to answer.
    pub request: RequestId,
    /// Who asks.
    pub context: RequestContext,
    /// The request's body, after its header.
    pub body: Bytes,
    /// The Envelope in which another broker has forwarded it, if one did: the response goes back in one.
    pub envelope: Option<Box<RequestContext>>,
}

/// The control plane's answer to a [`NodeRequest`].
#[derive(Clone, Debug)]
pub struct NodeResponse {
    /// The shard that waits.
    pub shard: ShardId,
    /// The request that is answered.
    pub request: RequestId,
    /// A whole response frame: size, header, body. `None` closes the connection without an answer.
    pub frame: Option<Vec<u8>>,
}

/// Where one partition's log stands, for the checkpoint files of its log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionCheckpoint {
    /// Index of the log directory in `log.dirs`.
    pub log_dir: usize,
    /// The topic's name.
    pub topic: Arc<str>,
    /// Index of the partition in its topic.
    pub partition: i32,
    /// Everything below is on the disk.
    pub recovery_point: Offset,
    /// First offset that may be read.
    pub log_start_offset: Offset,
    /// Everything below is on all in-sync replicas.
    pub high_watermark: Offset,
    /// Everything below is compacted; `None` if nothing ever was.
    pub cleaned_up_to: Option<Offset>,
}

/// One log directory at start.
#[derive(Clone, Debug)]
pub struct BootedLogDir {
    /// Index in `log.dirs`: [`PartitionCheckpoint::log_dir`](crate::message::PartitionCheckpoint) names it.
    pub index: usize,
    /// Where it is.
    pub path: PathBuf,
    /// Its `directory.id`.
    pub directory_id: DirectoryId,
    /// Whether the broker stopped cleanly: logs need no recovery.
    pub clean_shutdown: bool,
    /// Whether it cannot be used: replicas that lie in it are offline.
    pub is_offline: bool,
    /// The replicas of existing partitions found in it, by folder name.
    pub replicas: Vec<ReplicaFolder>,
    /// Copies of replicas that lie in another directory: they were on their way here.
    pub copies: Vec<ReplicaFolder>,
    /// Checkpointed recovery points that the start has discarded: the directory is gone, or the value was lowered to
    /// the high watermark.
    pub missing: Vec<(TopicPartition, Offset)>,
}

impl BootedLogDir {
    /// A directory that cannot be used, and whose id is not known.
    pub(crate) fn offline(index: usize, path: PathBuf) -> Self {
        Self {
            index,
            path,
            directory_id: DirectoryId::LOST,
            clean_shutdown: false,
            is_offline: true,
            replicas: Vec::new(),
            copies: Vec::new(),
            missing: Vec::new(),
        }
    }
}

/// The folder of one replica in a log directory, with what the checkpoint files say of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaFolder {
    /// The folder's name, such as `orders-0`.
    pub name: String,
    /// The topic's name, read from the folder's.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// Everything below is known to be on the disk: recovery starts here. 0 if not known.
    pub recovery_point: Offset,
    /// First offset that may be read. 0 if not known.
    pub log_start_offset: Offset,
    /// High watermark. 0 if not known: clamp it to [log start, log end].
    pub high_watermark: Offset,
    /// Up to where it is compacted; `None` if it never was.
    pub cleaned_up_to: Option<Offset>,
}

/// Producer ids for one shard to hand out: `first` up to, not including, `first + count`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The first id.
    pub first: ProducerId,
    /// How many: 1000.
    pub count: i32,
}

/// The threads that a job should run on. A path is inside the log directory whose disk the job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobQueue<'a> {
    /// Syncs. Acknowledgements wait for them, so they must not queue behind other work.
    Sync(&'a Path),
    /// Reads and rewrites of a bounded size.
    Read(&'a Path),
    /// Work that can take arbitrarily long on a healthy disk.
    Bulk(&'a Path),
    /// Syncs of the metadata log.
    Metadata,
    /// Work that belongs to no log directory.
    General,
}

/// A message from a shard to the control plane.
#[derive(Debug)]
pub enum NodeMessage {
    /// A client's request that the control plane answers.
    Request(NodeRequest),
    /// A shard has (almost) run out of producer ids.
    AllocateProducerIds {
        /// The shard to give the block to.
        shard: ShardId,
    },
    /// A connection is gone through which another broker sent its heartbeats to this controller.
    HeartbeatsEnded {
        /// The connection.
        connection: ConnectionId,
    },
    /// Where the logs of a shard stand. A later message of a shard replaces its earlier one whole.
    Checkpoints {
        /// The shard that the partitions are on.
        shard: ShardId,
        /// All its partitions.
        entries: Vec<PartitionCheckpoint>,
    },
    /// A shard has opened the logs of the first image: once all have, the broker is unfenced.
    ShardReady {
        /// The shard that is ready.
        shard: ShardId,
    },
    /// Where replicas lie, which the cluster's state says otherwise of: they were placed, or found elsewhere.
    ReplicasPlaced {
        /// Each replica's partition, with the directory that it is in.
        replicas: Vec<(PartitionId, DirectoryId)>,
    },
    /// Leaders that an unclean election chose have recovered their logs, and serve.
    LeadersRecovered {
        /// Their partitions.
        partitions: Vec<PartitionId>,
    },
    /// A log directory failed: nothing more is written to it, and its replicas are offline.
    LogDirFailed {
        /// Index in `log.dirs`.
        log_dir: usize,
    },
    /// A shard has synced and closed its logs after [`NodeEffect::StopShards`]. Its last `Checkpoints` came before.
    ShardStopped {
        /// The shard that has stopped.
        shard: ShardId,
        /// Whether all its logs were closed and synced.
        is_clean: bool,
    },
}
