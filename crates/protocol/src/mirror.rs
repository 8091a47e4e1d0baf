//! The messages between a mirror's fetcher and the leader of a mirrored partition
//! (docs/design/copies.md#mirrors).
//!
//! Both are in one process, so these messages have no wire format.

use std::time::Duration;

use crate::record::BatchHeader;
use crate::types::{CleanupPolicy, LeaderEpoch, Offset, PartitionId};

/// A request of a mirror's fetcher to the leader of a partition.
#[derive(Debug)]
pub struct MirrorRequest {
    /// The partition of the mirror topic, in this cluster.
    pub partition: PartitionId,
    /// The epoch in which this broker must lead it.
    pub leader_epoch: LeaderEpoch,
    /// The operation on the partition's log.
    pub action: MirrorAction,
}

/// An operation on a mirrored log. Each is harmless if it is repeated.
#[derive(Debug)]
pub enum MirrorAction {
    /// Changes nothing, and also reads [`MirrorPosition::last_batch`]. That verifies the whole batch.
    Describe,
    /// Changes nothing, and reads no batch.
    Poll,
    /// Appends batches with their offsets, if the log ends at `expected_end`.
    Append {
        /// The log end offset that the batches continue.
        expected_end: Offset,
        /// Validated batches that have this leader's epoch.
        batches: Vec<u8>,
        /// `true` if the source has deleted records between `expected_end` and these batches. The open
        /// transactions are then aborted in that gap, because their markers may have been there.
        skips_gap: bool,
    },
    /// Raises the log start offset, at most to the high watermark.
    DeleteBefore(Offset),
    /// Aborts the open transactions and appends the reset batch, unless the log already ends with one.
    Stop,
    /// Replaces the cleanup lease, without which a replica applies neither retention nor compaction. A
    /// follower accepts it too, in any epoch. It does not open the log, and so returns
    /// [`MirrorPosition::UNKNOWN`].
    AllowCleanup {
        /// The configs that the fetcher has confirmed. A replica that has others gets no lease.
        rules: CleanupRules,
        /// The time for which the lease lasts. Zero ends it.
        duration: Duration,
    },
}

/// The topic configs that decide which records retention and compaction delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupRules {
    /// `cleanup.policy`.
    pub policy: CleanupPolicy,
    /// `retention.ms`, which is negative without a limit.
    pub retention_ms: i64,
    /// `retention.bytes`, which is negative without a limit.
    pub retention_bytes: i64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `min.compaction.lag.ms`.
    pub min_compaction_lag_ms: i64,
}

impl CleanupRules {
    /// Returns `delete.retention.ms` if the topic is compacted.
    #[must_use]
    pub fn tombstone_retention_ms(&self) -> Option<i64> {
        self.policy.compact.then_some(self.delete_retention_ms)
    }
}

/// The state of a mirrored log after a [`MirrorAction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorPosition {
    /// The log start offset.
    pub log_start: Offset,
    /// The log end offset.
    pub log_end: Offset,
    /// The end of the records that are as durable as those acknowledged with `acks=all`.
    pub committed_end: Offset,
    /// The first offset of the oldest open transaction.
    pub first_open_offset: Option<Offset>,
    /// The header of the last batch, after [`MirrorAction::Describe`], if a local segment has it.
    pub last_batch: Option<BatchHeader>,
    /// Number of segments that the action has begun.
    pub roll_count: usize,
    /// Set after [`MirrorAction::Stop`], once the reset batch is committed and synced.
    pub is_stopped: bool,
}

impl MirrorPosition {
    /// The result of an action that does not read the log.
    pub const UNKNOWN: Self = Self {
        log_start: Offset::UNKNOWN,
        log_end: Offset::UNKNOWN,
        committed_end: Offset::UNKNOWN,
        first_open_offset: None,
        last_batch: None,
        roll_count: 0,
        is_stopped: false,
    };
}
