//! The parts of a Produce that pass between shards.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::budget::Tenant;
use ottla_protocol::types::PartitionId;

use crate::request::ConnectionId;
use crate::shard::purgatory::DelayedOperationId;
use crate::usage::UsageAccount;

/// The parameters of a request that apply to each of its batches.
#[derive(Clone)]
pub(crate) struct AppendParams {
    pub connection: ConnectionId,
    pub tenant: Tenant,
    pub usage: Option<Arc<UsageAccount>>,
    pub version: i16,
    pub acks: i16,
    /// Maximum number of rejected records that the response lists for one partition.
    pub record_errors_max: usize,
    /// Validation work that the shard may still do itself, in compressed bytes.
    pub inline_work_left: usize,
    /// The partition whose batch is rejected to make the client refresh its metadata.
    pub hinted_partition: Option<PartitionId>,
    /// `true` if the batches are the copies that the release of a delay topic writes.
    pub has_delay_copies: bool,
}

/// Batches for partitions of another shard.
pub(crate) struct ShardAppend {
    pub waiter: DelayedOperationId,
    pub params: AppendParams,
    pub timeout: Duration,
    /// The request's transactional id, if it has transactional batches.
    pub transactional_id: Option<Arc<str>>,
    pub batches: Vec<ShardBatch>,
}

/// The records of a Produce for one partition.
pub(crate) struct ShardBatch {
    /// The partition's index in the request.
    pub index: usize,
    pub id: PartitionId,
    pub records: Bytes,
}
