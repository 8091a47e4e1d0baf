//! The values of share groups that pass between shards, and between a shard's components.

use std::sync::Arc;

use ottla_coordinator::share_partition::{Acknowledgement, Acquired};
use ottla_coordinator::share_state::SharePartitionKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::log::Region;

use crate::request::ShardId;
use crate::shard::purgatory::ParkedId;

/// An error for a client, with the text that goes with it.
pub(crate) type Refused = (ErrorCode, String);

/// The error with its own text.
pub(crate) fn refused(error: ErrorCode) -> Refused {
    (error, error.message().to_owned())
}

/// What a fetch got of one partition.
pub(crate) struct Given {
    pub partition: PartitionId,
    pub error: Option<Refused>,
    /// Bytes that there are to read: all that is told if the fetch only looks.
    pub available: u64,
    pub acquired: Vec<Acquired>,
    pub region: Option<Region>,
}

/// A member of a share group: what it is given is its own, whichever connection it speaks by.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub group: Arc<str>,
    pub id: Arc<str>,
}

/// What a fetch wants of this shard's partitions.
pub(crate) struct Reading {
    pub from: ShardId,
    pub waiter: ParkedId,
    pub member: Member,
    /// Only look how much there is.
    pub is_look: bool,
    /// Records that may still be had.
    pub records_max: i64,
    /// Whether not one more.
    pub is_record_limit_strict: bool,
    pub batch_size: i64,
    /// Bytes that may still be read; with `is_look`, bytes that are still missing to reach `min_bytes`.
    pub bytes_max: u64,
    pub targets: Vec<PartitionId>,
    /// Index of the next target.
    pub at: usize,
    pub given: Vec<Given>,
}

/// One partition as one group works through it, in one life here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlaceKey {
    pub id: PartitionId,
    pub group: Arc<str>,
    /// No later life has the same.
    pub life: u64,
}

impl PlaceKey {
    pub fn state_key(&self) -> SharePartitionKey {
        SharePartitionKey {
            group: Arc::clone(&self.group),
            topic_id: self.id.topic_id,
            partition: self.id.partition,
        }
    }
}

/// The part of a call that one broker is asked.
#[derive(Debug)]
pub(crate) struct CallPart {
    /// The name of the call.
    pub call: u64,
    /// Indexes of the requests.
    pub asked: Vec<usize>,
}

/// A member's acknowledgements for one partition.
pub(crate) struct Acknowledge {
    pub member: Member,
    pub partition: PartitionId,
    /// First offset, last offset (inclusive) and type of each acknowledgement.
    pub acknowledgements: Vec<(Offset, Offset, Acknowledgement)>,
}
