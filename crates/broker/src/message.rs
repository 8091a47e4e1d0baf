//! Messages between a broker's data plane and control plane, and types that both share with the host.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::budget::Budget;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{DirectoryId, Offset, PartitionId, ProducerId, TopicPartition};
use ottla_storage::journal::Journal;
use ottla_storage::trash::LogCheckpoints;

use crate::request::route::{Quota, route};
use crate::request::{ConnectionId, RequestContext, RequestId, ShardId};

/// A broker's session with the controller, unless it is renewed (docs/design/membership.md#leases).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    /// The time at which the session expires, and another process may take the broker's id.
    pub expires_at: Monotonic,
    /// The time until which no controller fences the broker, or moves its leaderships without its knowledge.
    pub lease_expires_at: Monotonic,
}

impl Session {
    /// The session of a broker that is the only node of its cluster, or has never been unfenced.
    pub const ENDLESS: Self = Self::until(Monotonic::NEVER);

    /// Creates a session whose lease lasts as long as it does.
    #[must_use]
    pub const fn until(time: Monotonic) -> Self {
        Self { expires_at: time, lease_expires_at: time }
    }
}

/// A request for the control plane: it changes the cluster's metadata, or reads state that the image lacks.
#[derive(Clone, Debug)]
pub struct NodeRequest {
    /// The shard that waits for the response.
    pub shard: ShardId,
    /// The id of the request.
    pub request: RequestId,
    /// The request header and the identity of the client.
    pub context: RequestContext,
    /// The request's body, after its header.
    pub body: Bytes,
    /// The context of the Envelope, if another broker forwarded the request. The response is then wrapped
    /// too.
    pub envelope: Option<Box<RequestContext>>,
}

impl NodeRequest {
    /// Returns `false` for the APIs with which nodes run the cluster, and for an Envelope.
    pub(crate) fn is_from_client(&self) -> bool {
        let api = self.context.api_key;
        api != ApiKey::Fetch && route(api).quota != Quota::Exempt
    }
}

/// The control plane's response to a [`NodeRequest`].
#[derive(Clone, Debug)]
pub struct NodeResponse {
    /// The shard that waits for the response.
    pub shard: ShardId,
    /// The id of the request.
    pub request: RequestId,
    /// A whole response frame: size, header, body. `None` closes the connection without a response.
    pub frame: Option<Vec<u8>>,
}

/// A change of some of the checkpoint entries that a shard has reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointChange {
    /// The topics and partition indexes whose entries are removed, in every log directory.
    pub names: BTreeSet<(Arc<str>, i32)>,
    /// The entries that replace them.
    pub entries: Vec<PartitionCheckpoint>,
}

impl CheckpointChange {
    /// Returns a shard's entries after the change.
    #[must_use]
    pub fn apply(&self, entries: &[PartitionCheckpoint]) -> Vec<PartitionCheckpoint> {
        let kept =
            entries.iter().filter(|entry| !self.names.contains(&(Arc::clone(&entry.topic), entry.partition)));
        kept.chain(&self.entries).cloned().collect()
    }
}

/// The offsets of one partition's log, for the checkpoint files of its log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionCheckpoint {
    /// Index of the log directory in `log.dirs`.
    pub log_dir: usize,
    /// The topic's name.
    pub topic: Arc<str>,
    /// Index of the partition in its topic.
    pub partition: i32,
    /// Offset below which the log is flushed.
    pub recovery_point: Offset,
    /// First offset that may be read.
    pub log_start_offset: Offset,
    /// Offset below which every record is on all in-sync replicas.
    pub high_watermark: Offset,
    /// Offset below which the log is compacted; `None` if it was never compacted.
    pub cleaned_up_to: Option<Offset>,
}

/// A log directory as found at startup.
#[derive(Clone, Debug)]
pub struct BootedLogDir {
    /// Index in `log.dirs`, as in [`PartitionCheckpoint::log_dir`](crate::message::PartitionCheckpoint).
    pub index: usize,
    /// The path of the directory.
    pub path: PathBuf,
    /// Its `directory.id`.
    pub directory_id: DirectoryId,
    /// `true` after a clean shutdown: the logs need no recovery.
    pub clean_shutdown: bool,
    /// `false` if no log can have lost a write to a power loss, although the process may have been killed.
    pub may_have_lost_writes: bool,
    /// `true` if the directory shows signs of being a copy, such as a restored backup.
    pub is_copy: bool,
    /// `true` if the directory is unusable, so its replicas are offline.
    pub is_offline: bool,
    /// The replicas of existing partitions in this directory, ordered by directory name.
    pub replicas: Vec<ReplicaDir>,
    /// Future replicas: incomplete copies of replicas that were moving here from another log directory.
    pub copies: Vec<ReplicaDir>,
    /// Checkpointed recovery points that were discarded at startup: the partition directory is gone, or the
    /// value was lowered to the high watermark.
    pub missing: Vec<(TopicPartition, Offset)>,
    /// The replicas of topics that are in the trash, or whose restore the broker has missed.
    pub trashed: Vec<TrashedDir>,
    /// The directory's journal, with the batches to replay; `None` if the directory is unusable.
    pub journal: Option<Arc<Journal>>,
    /// Number of the directory's background flushes that are queued or running, on all shards.
    pub background_flushes: Budget,
}

impl BootedLogDir {
    /// Creates an unusable directory whose id is unknown.
    pub(crate) fn offline(index: usize, path: PathBuf) -> Self {
        Self {
            index,
            path,
            directory_id: DirectoryId::LOST,
            clean_shutdown: false,
            may_have_lost_writes: true,
            is_copy: false,
            is_offline: true,
            replicas: Vec::new(),
            copies: Vec::new(),
            missing: Vec::new(),
            trashed: Vec::new(),
            journal: None,
            background_flushes: Budget::default(),
        }
    }
}

/// The partition directory of one replica, with its entries in the checkpoint files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaDir {
    /// The directory name, such as `orders-0`.
    pub name: String,
    /// The topic name, parsed from the directory name.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// Offset below which the log is flushed, and at which recovery starts. 0 if unknown.
    pub recovery_point: Offset,
    /// First offset that may be read. 0 if not known.
    pub log_start_offset: Offset,
    /// High watermark. 0 if not known: clamp it to [log start, log end].
    pub high_watermark: Offset,
    /// Offset below which the log is compacted; `None` if it was never compacted.
    pub cleaned_up_to: Option<Offset>,
}

/// The directory of one replica in the trash (docs/design/storage.md#trash).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrashedDir {
    /// The topic id and the index of the replica's partition.
    pub id: PartitionId,
    /// The path of the directory.
    pub path: PathBuf,
    /// The log's checkpoints. They are 0 if a crash has preceded the marker.
    pub checkpoints: LogCheckpoints,
    /// `true` if the directory is synced, and has its marker.
    pub is_marked: bool,
}

impl TrashedDir {
    /// Returns the name of the directory, under which the journal has its batches.
    #[must_use]
    pub fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }
}

/// A block of producer ids for one shard: `first..first + count`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The first id.
    pub first: ProducerId,
    /// Number of ids: 1000.
    pub count: i32,
}

/// The threads that a job should run on. A path is inside the log directory whose disk the job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobQueue<'a> {
    /// Flushes. Acknowledgements wait for them, so they must not queue after other work.
    Sync(&'a Path),
    /// Reads, rewrites, and work on a whole log. Each of their calls takes a bounded time.
    Read(&'a Path),
    /// Work that can take arbitrarily long on a healthy disk.
    Bulk(&'a Path),
    /// Deletions of files. Nothing waits for them, and many at once would fill the disk's queue.
    Deletion(&'a Path),
    /// Flushes of the metadata log.
    Metadata,
    /// Reads of the object store that clients or followers wait for, and reads ahead of them.
    RemoteRead,
    /// Copies of segments to the object store.
    RemoteCopy,
    /// Deletions, listings and small writes in the object store.
    RemoteExpiration,
    /// Checks of payloads, which mostly wait for a schema worker.
    Schemas,
    /// Work that belongs to no log directory.
    General,
}

/// A message from a shard to the control plane.
#[derive(Debug)]
pub enum NodeMessage {
    /// A client's request for the control plane.
    Request(NodeRequest),
    /// A shard has (almost) run out of producer ids.
    AllocateProducerIds {
        /// The shard to give the block to.
        shard: ShardId,
    },
    /// A connection has closed on which another broker sent heartbeats to this controller.
    HeartbeatsEnded {
        /// The connection.
        connection: ConnectionId,
    },
    /// The checkpoint entries of a shard's logs. They replace all earlier entries of that shard.
    Checkpoints {
        /// The shard that the partitions are on.
        shard: ShardId,
        /// One entry for each of the shard's logs.
        entries: Vec<PartitionCheckpoint>,
    },
    /// A change of the entries of a shard that has sent `Checkpoints` before.
    CheckpointsChanged {
        /// The shard that the partitions are on.
        shard: ShardId,
        /// The change.
        change: CheckpointChange,
    },
    /// A shard has opened the logs of the first image: once all have, the broker is unfenced.
    ShardReady {
        /// The shard that is ready.
        shard: ShardId,
    },
    /// The log directories of replicas for which the metadata has another: they are new, or were found
    /// elsewhere.
    ReplicasPlaced {
        /// Each replica's partition, with the directory that it is in.
        replicas: Vec<(PartitionId, DirectoryId)>,
    },
    /// The logs for which an election by comparison waits.
    LogsReported {
        /// Their reports.
        logs: Vec<ReportedLog>,
    },
    /// Leaders from an unclean election have recovered their logs, and serve requests.
    LeadersRecovered {
        /// Their partitions.
        partitions: Vec<PartitionId>,
    },
    /// A log directory failed: nothing more is written to it, and its replicas are offline.
    LogDirFailed {
        /// Index in `log.dirs`.
        log_dir: usize,
    },
    /// A shard has flushed and closed its logs after `NodeEffect::StopShards`. This follows its last
    /// `Checkpoints`.
    ShardStopped {
        /// The shard that has stopped.
        shard: ShardId,
        /// The worst outcome among its logs.
        outcome: StopOutcome,
    },
}

/// The state in which a shutdown leaves logs, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StopOutcome {
    /// They are flushed and closed.
    Clean,
    /// A log still awaits its recovery, or has failed to open. This process has lost nothing.
    Unrecovered,
    /// A log has failed to close, or its job hangs. Written records may be lost.
    Failed,
}

/// The report of a candidate's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedLog {
    /// Its partition.
    pub partition: PartitionId,
    /// Its log directory.
    pub directory: DirectoryId,
    /// The partition's leader epoch, in which it has no leader.
    pub leader_epoch: ottla_protocol::types::LeaderEpoch,
    /// The state in which its files were found.
    pub condition: ottla_metadata::image::LogCondition,
    /// Its extent.
    pub report: ottla_metadata::image::LogReport,
}
