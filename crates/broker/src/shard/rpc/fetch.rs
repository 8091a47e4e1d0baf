//! The parts of a Fetch that pass between shards.

use std::sync::Arc;

use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};
use ottla_storage::log::Region;

use crate::quota::wait::QuotaWait;
use crate::request::ConnectionId;
use crate::shard::purgatory::DelayedOperationId;

/// The kind of client that fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReaderKind {
    Consumer,
    Follower,
}

/// A topic as a Fetch request names it: by name before version 13, by id from then on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TopicKey {
    /// By id.
    Id(TopicId),
    /// By name.
    Name(Arc<str>),
}

impl TopicKey {
    /// Returns the name; empty if the topic is named by id.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Id(_) => "",
            Self::Name(name) => name,
        }
    }

    /// Returns the id; zero if the topic is named by name.
    #[must_use]
    pub fn id(&self) -> TopicId {
        match self {
            Self::Id(id) => *id,
            Self::Name(_) => TopicId::ZERO,
        }
    }
}

/// One partition of a Fetch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchTarget {
    /// The topic's name or id, depending on the request's version.
    pub topic: TopicKey,
    /// Index of the partition.
    pub partition: i32,
    /// The first offset to read.
    pub fetch_offset: Offset,
    /// Maximum number of bytes to read from this partition.
    pub max_bytes: i32,
    /// The leader epoch that the client knows; -1 to skip the check.
    pub current_leader_epoch: LeaderEpoch,
    /// Epoch of the client's last record; -1 to skip the divergence check.
    pub last_fetched_epoch: LeaderEpoch,
    /// A follower's own log start; -1 from consumers.
    pub follower_log_start_offset: Offset,
    /// The error that replaces the read, if authorization has failed. A session never stores it.
    pub denial: Option<ErrorCode>,
}

/// The isolation level of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// All records below the high watermark.
    ReadUncommitted,
    /// All records below the last stable offset.
    ReadCommitted,
}

/// The parameters of a Fetch request that apply to all its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchParams {
    /// Version of the request.
    pub version: i16,
    /// Node id of a follower, -1 from consumers.
    pub replica_id: i32,
    /// The follower's broker epoch; -1 if the request has none.
    pub replica_epoch: i64,
    /// The consumer's rack, for fetching from a nearby replica.
    pub rack: Option<Arc<str>>,
    /// The connection that the request came on.
    pub connection: ConnectionId,
    /// The tenant to which its reads of remote storage are charged.
    pub tenant: Tenant,
    /// `true` on the first attempt: a follower's position is recorded only once.
    pub is_new: bool,
    /// Maximum time to wait for `bytes_min`.
    pub wait_ms_max: i32,
    /// Size of the records with which the fetch completes before its deadline.
    pub bytes_min: i32,
    /// Maximum size of the records of all partitions. The first batch may exceed it.
    pub bytes_max: i32,
    pub isolation: Isolation,
    /// Set while a quota of the broker withholds records, to the time of its next check. That is the
    /// replication quota for a follower, and the quota of remote reads for a consumer.
    pub held_until: Option<Monotonic>,
    /// The reader's wait for that quota. It continues over the requests of a session.
    pub quota_wait: QuotaWait,
}

impl FetchParams {
    /// Returns the kind of client that fetches.
    pub fn reader(&self) -> ReaderKind {
        if self.replica_id >= 0 { ReaderKind::Follower } else { ReaderKind::Consumer }
    }

    /// Returns `true` for the fetch of a follower or of a repair. It needs `CLUSTER_ACTION` on the cluster,
    /// and no right on its topics.
    pub fn is_from_broker(&self) -> bool {
        self.reader() == ReaderKind::Follower || self.replica_id == REPAIR_REPLICA_ID
    }
}

/// The replica id of a broker that reads batches from any replica, to repair its own. Source: Kafka
/// `FetchRequest.DEBUGGING_CONSUMER_ID`.
pub(crate) const REPAIR_REPLICA_ID: i32 = -2;

/// The batches that a repair requests from another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RepairScope {
    /// The committed ones, of a replica that the current leader has validated.
    Committed,
    /// All, because the requester knows their leader epochs. Its fetch has no current leader epoch.
    Written,
}

impl RepairScope {
    /// Returns the scope of a fetch, or `None` unless a repair has sent it.
    pub fn of(params: &FetchParams, target: &FetchTarget) -> Option<Self> {
        // Kafka's tools use the same replica id, but only a replica sends its log start offset.
        if params.replica_id != REPAIR_REPLICA_ID || target.follower_log_start_offset < Offset::ZERO {
            return None;
        }

        Some(if target.current_leader_epoch == LeaderEpoch::UNKNOWN {
            Self::Written
        } else {
            Self::Committed
        })
    }
}

/// The offset with which a broker that repairs its log probes another replica. A replica with a corrupt range
/// returns `CORRUPT_MESSAGE`. Any other returns `OFFSET_OUT_OF_RANGE`, and so does Apache Kafka.
pub(crate) const PROBE_OFFSET: Offset = Offset(-2);

/// Partitions of another shard to read.
pub(crate) struct ShardRead {
    pub waiter: DelayedOperationId,
    pub params: FetchParams,
    pub targets: Vec<FetchTarget>,
}

/// The result of reading one partition.
#[derive(Debug, Default)]
pub(crate) struct Fetched {
    /// The partition's part of the response, without its records.
    pub partition: PartitionData,
    /// The topic, unless the partition is unknown or denied.
    pub topic_id: Option<TopicId>,
    /// The records, as a range of a file.
    pub region: Option<Region>,
    /// Bytes within the request's limits that are left out because they are only part of a batch. They count
    /// towards `min_bytes`, as in Kafka's `DelayedFetch`: waiting would not make the batch fit.
    pub omitted_bytes: u64,
    /// The offset up to which this reader could read.
    pub end: Offset,
    /// `true` if the follower is throttled: the sent bytes count against the quota.
    pub is_throttled: bool,
    /// Set if there are records, but a quota is exhausted, or remote storage is busy, until this time.
    pub held_until: Option<Monotonic>,
    /// `true` if more records follow in another segment, so that waiting would not add any to this read.
    pub is_at_segment_end: bool,
}
