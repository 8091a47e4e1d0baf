//! The messages between a mirror's fetcher and the leader of a mirrored partition (docs/decisions/0064).
//!
//! Both are in one process, so these messages have no wire format.

use crate::record::BatchHeader;
use crate::types::{LeaderEpoch, Offset, PartitionId};

/// A request of a mirror's fetcher to the leader of a partition.
#[derive(Debug)]
pub struct MirrorRequest {
    /// The partition.
    pub partition: PartitionId,
    /// The epoch in which this broker must lead it.
    pub leader_epoch: LeaderEpoch,
    /// The operation.
    pub action: MirrorAction,
}

/// An operation on a mirrored log. Each is harmless if it is repeated.
#[derive(Debug)]
pub enum MirrorAction {
    /// Changes nothing, and also reads [`MirrorPosition::last_batch`].
    Describe,
    /// Appends batches with their offsets, if the log ends at `expected_end`.
    Append {
        /// The log end offset that the batches continue.
        expected_end: Offset,
        /// Validated batches that have this leader's epoch.
        batches: Vec<u8>,
        /// Set if the source has deleted the records before them. The open transactions are then aborted in
        /// that gap, because their markers may have been there.
        skips_gap: bool,
    },
    /// Raises the log start offset, at most to the high watermark.
    DeleteBefore(Offset),
    /// Aborts the open transactions and appends the reset batch, unless the log already ends with one.
    Stop,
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
