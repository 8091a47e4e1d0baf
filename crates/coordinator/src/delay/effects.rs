//! The interface between a [`Releaser`](super::Releaser) and its host.

use std::sync::Arc;

use ottla_protocol::clock::CheckedTime;
use ottla_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use ottla_protocol::messages::offset_for_leader_epoch_response::OffsetForLeaderEpochResponse;
use ottla_protocol::record::Compression;
use ottla_protocol::time::{Monotonic, Timestamp};
use ottla_protocol::types::Offset;

use super::{Backlog, RecordCopy, Settings, StoredOffset};

/// An operation for the host, which must report exactly one result for it. A read, a commit and a deletion
/// can be in flight together.
#[derive(Debug)]
pub enum Effect {
    /// Makes the leader open the log, so that its range becomes known. Result: [`Input::Opened`].
    OpenLog,
    /// Starts a producer with the transactional id. That fences every other releaser of the partition, and
    /// ends its transaction. Result: [`Input::Fenced`].
    Fence(ProducerLimits),
    /// Fetches the group's offset with `require_stable`. Result: [`Input::Loaded`].
    Load,
    /// Sends the request to the leader. Result: [`Input::Located`].
    Locate(OffsetForLeaderEpochRequest),
    /// Fetches with `read_committed`. Result: `Releaser::on_read`, or [`Input::ReadFailed`].
    Read {
        /// The offset in the delay topic's partition at which the fetch starts.
        offset: Offset,
        /// The size to request, in bytes.
        size: usize,
    },
    /// Looks up the first offset of the target with a timestamp of at least `since`. Result:
    /// [`Input::Searched`], or [`Input::ReadFailed`].
    SearchTarget {
        /// The target's partition.
        partition: i32,
        /// The timestamp to search for, which is not negative.
        since: Timestamp,
    },
    /// Like [`Self::Read`], for the target.
    ReadTarget {
        /// The target's partition.
        partition: i32,
        /// The offset at which the fetch starts.
        offset: Offset,
        /// The size to request, in bytes.
        size: usize,
    },
    /// Writes and commits a transaction with the last producer. Result: [`Input::Committed`].
    Commit(Transaction),
    /// Deletes the records before this offset, unless the topic id or the leader epoch has changed. Result:
    /// [`Input::Deleted`].
    Delete(Offset),
}

/// The result of an [`Effect`]. An error is a lowercase clause that is shown to the operator.
#[derive(Debug)]
pub enum Input {
    /// The result of [`Effect::OpenLog`].
    Opened(Result<(), String>),
    /// The result of [`Effect::Fence`].
    Fenced(Result<(), String>),
    /// The result of [`Effect::Load`]: `None` if the group has no offset for the partition.
    Loaded(Result<Option<StoredOffset>, String>),
    /// The result of [`Effect::Locate`].
    Located(Result<OffsetForLeaderEpochResponse, String>),
    /// The result of [`Effect::SearchTarget`]: `None` if all records are older.
    Searched(Option<Offset>),
    /// The error of a read or a search.
    ReadFailed(String),
    /// The result of [`Effect::Commit`]. After an error, the transaction may be committed all the same.
    Committed(Result<(), String>),
    /// The end of [`Effect::Delete`], with any result.
    Deleted,
}

/// The sizes for which a producer is started, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerLimits {
    /// The largest batch that both topics accept.
    pub batch_size_max: usize,
    /// The largest batch that one of them accepts. A single record may need it.
    pub request_size_max: usize,
}

impl ProducerLimits {
    pub(super) fn of(settings: &Settings) -> Self {
        Self {
            batch_size_max: settings.batch_size_max.min(settings.target.batch_size_max),
            request_size_max: settings.batch_size_max.max(settings.target.batch_size_max),
        }
    }
}

/// The contents of a transaction, in the order in which they are written. Each part must be acknowledged
/// before the next begins. The target comes last, because some of its readers see aborted records.
#[derive(Debug)]
pub struct Transaction {
    /// The checkpoint, as the offset to commit for the delay topic's group.
    pub offset: StoredOffset,
    /// The copies for the delay topic, and those for the target.
    pub writes: [Write; 2],
    /// The codec for each batch of copies that it makes smaller.
    pub compression: Compression,
}

/// The copies for one topic.
#[derive(Debug)]
pub struct Write {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The records, each with its partition.
    pub copies: Vec<(i32, RecordCopy)>,
}

/// The offsets of a partition that can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    /// The log start offset.
    pub start: Offset,
    /// The last stable offset.
    pub stable_end: Offset,
}

/// The state of the host at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    /// The time for backoffs and the retention.
    pub mono: Monotonic,
    /// The time by which records are due.
    pub wall: CheckedTime,
    /// The partition's range, or `None` while the leadership is in doubt.
    pub range: Option<LogRange>,
    /// `true` if the user's quota allows no write.
    pub is_quota_exceeded: bool,
}

/// The state of a partition for reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The pending records, or `None` until the checkpoint is loaded.
    pub backlog: Option<Backlog>,
    /// Number of records that this releaser has committed to the target.
    pub released_count: u64,
    /// The time of the last release that set a refused record aside.
    pub refused_at: Option<Monotonic>,
    /// `true` while a release waits for the user's quota.
    pub is_throttled: bool,
    /// `true` while the group's offset is not a checkpoint.
    pub has_unreadable_checkpoint: bool,
    /// The start of the current series of failures, and its last error.
    pub failure: Option<(Monotonic, String)>,
}

impl Status {
    /// Starts or continues a series of failures.
    pub fn fail(&mut self, error: String, now: Monotonic) {
        let since = self.failure.as_ref().map_or(now, |(since, _)| *since);
        self.failure = Some((since, error));
    }
}
