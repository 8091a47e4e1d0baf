//! The parts of a Fetch that pass between shards.

use std::sync::Arc;

use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};
use ottla_storage::log::Region;

use crate::request::ConnectionId;
use crate::shard::purgatory::ParkedId;

/// Who reads.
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
    /// The name; empty if the topic is named by id.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Id(_) => "",
            Self::Name(name) => name,
        }
    }

    /// The id; zero if the topic is named by name.
    #[must_use]
    pub fn id(&self) -> TopicId {
        match self {
            Self::Id(id) => *id,
            Self::Name(_) => TopicId::ZERO,
        }
    }
}

/// One partition that a client wants to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchTarget {
    /// The topic.
    pub topic: TopicKey,
    /// Index of the partition.
    pub partition: i32,
    /// First offset wanted.
    pub fetch_offset: Offset,
    /// Most bytes wanted of this partition.
    pub max_bytes: i32,
    /// The leader epoch that the client knows; -1 to skip the check.
    pub current_leader_epoch: LeaderEpoch,
    /// Epoch of the client's last record; -1 to skip the divergence check.
    pub last_fetched_epoch: LeaderEpoch,
    /// A follower's own log start; -1 from consumers.
    pub follower_log_start_offset: Offset,
}

/// Which records a reader sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// All below the high watermark.
    ReadUncommitted,
    /// All below the last stable offset.
    ReadCommitted,
}

/// What a request asks for, beside its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchParams {
    /// Version of the request.
    pub version: i16,
    /// Node id of a follower, -1 from consumers.
    pub replica_id: i32,
    /// The registration in which the follower fetches, -1 if it does not say.
    pub replica_epoch: i64,
    /// Where the consumer is, if it wants to read from a replica nearby.
    pub rack: Option<Arc<str>>,
    /// The connection that the request came on.
    pub connection: ConnectionId,
    /// Whether it has not been looked at yet: a follower's place is noted once.
    pub is_new: bool,
    pub wait_ms_max: i32,
    pub bytes_min: i32,
    pub bytes_max: i32,
    pub isolation: Isolation,
}

impl FetchParams {
    /// Who reads.
    pub fn reader(&self) -> ReaderKind {
        if self.replica_id >= 0 { ReaderKind::Follower } else { ReaderKind::Consumer }
    }
}

/// Partitions of another shard to read.
pub(crate) struct PeerRead {
    pub waiter: ParkedId,
    pub params: FetchParams,
    pub targets: Vec<FetchTarget>,
}

/// What a partition has to say.
#[derive(Debug, Default)]
pub(crate) struct Fetched {
    pub partition: PartitionData,
    pub region: Option<Region>,
    /// Bytes within the request's limits that are left out because they are only part of a batch. They count
    /// towards `min_bytes`, as in Kafka's `DelayedFetch`: waiting would not make the batch fit.
    pub omitted_bytes: u64,
    /// Up to where there was something to read for whoever asked.
    pub end: Offset,
    /// It is copied to a throttled replica: the quota pays for what is sent.
    pub is_throttled: bool,
    /// There are records, but the quota is used up until then.
    pub held_until: Option<Monotonic>,
    /// There are more records behind those that are read, but in another segment: to wait brings no more.
    pub is_at_border: bool,
}
