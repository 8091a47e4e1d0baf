//! The values of share groups that pass between shards, and between a shard's components.

use std::sync::Arc;

use ottla_coordinator::share_partition::{Acknowledgement, Acquired};
use ottla_coordinator::share_state::SharePartitionKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::log::Region;
use ottla_storage::remote::RemoteRecords;

use crate::request::ShardId;
use crate::shard::purgatory::DelayedOperationId;

/// An error code for a client, with its message.
pub(crate) type ShareError = (ErrorCode, String);

/// Returns `error` with its default message.
pub(crate) fn share_error(error: ErrorCode) -> ShareError {
    (error, error.message().to_owned())
}

/// The result of a ShareFetch for one partition.
pub(crate) struct AcquiredPartition {
    pub partition: PartitionId,
    pub error: Option<ShareError>,
    /// Number of readable bytes. This is the only result of a probe.
    pub available: u64,
    pub acquired: Vec<Acquired>,
    pub region: Option<Region>,
}

/// A member of a share group. Acquired records belong to the member, whichever connection it uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub group: Arc<str>,
    pub id: Arc<str>,
}

/// The part of a ShareFetch for one shard's partitions, with its progress.
pub(crate) struct ShareReadRequest {
    pub from: ShardId,
    pub waiter: DelayedOperationId,
    pub member: Member,
    /// `true` to measure the available bytes without acquiring records.
    pub is_probe: bool,
    /// Number of records that may still be acquired.
    pub records_max: i64,
    /// `true` if `records_max` must not be exceeded, even to complete a batch.
    pub is_record_limit_strict: bool,
    pub batch_size: i64,
    /// Bytes that may still be read; with `is_probe`, bytes that are still missing to reach `min_bytes`.
    pub bytes_max: u64,
    pub targets: Vec<PartitionId>,
    /// Index of the next target.
    pub next_target: usize,
    pub results: Vec<AcquiredPartition>,
    /// Records of the next target from remote storage, with the offset from which they were read.
    pub remote: Option<(Offset, RemoteRecords)>,
}

/// The id of one loaded share partition: a partition, a group, and a generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SharePartitionId {
    pub id: PartitionId,
    pub group: Arc<str>,
    /// Distinguishes this load of the share partition from earlier and later ones.
    pub generation: u64,
}

impl SharePartitionId {
    pub fn state_key(&self) -> SharePartitionKey {
        SharePartitionKey {
            group: Arc::clone(&self.group),
            topic_id: self.id.topic_id,
            partition: self.id.partition,
        }
    }
}

/// The part of a persister call that is sent to one broker.
#[derive(Debug)]
pub(crate) struct CallPart {
    /// The id with which the persister finds the call when this part has its response.
    pub call: u64,
    /// The indexes of this part's requests among those of the call.
    pub indexes: Vec<usize>,
}

/// A member's acknowledgements for one partition.
pub(crate) struct Acknowledge {
    pub member: Member,
    pub partition: PartitionId,
    /// First offset, last offset (inclusive) and type of each acknowledgement.
    pub acknowledgements: Vec<(Offset, Offset, Acknowledgement)>,
}
