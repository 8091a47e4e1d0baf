//! A follower's decisions about its log: the fetch offset, truncation and the high watermark.
//!
//! A log is truncated by leader epoch, never by the high watermark, and again after every response until the
//! logs agree (KIP-101, KIP-279). The exception is a log in a format that predates leader epochs.
//! Source: Kafka `AbstractFetcherThread`, `ReplicaFetcherThread`.

use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::divergence::EpochEnd;

/// The offsets and the latest epoch of a follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBounds {
    /// First offset that may be read.
    pub log_start: Offset,
    /// Offset of the next append.
    pub log_end: Offset,
    /// Epoch of the last record, or `None` if the log has no epochs.
    pub latest_epoch: Option<LeaderEpoch>,
    /// The last known high watermark.
    pub high_watermark: Offset,
}

/// Returns the offset to truncate to before the first fetch from a new leader, or `None` to keep the whole
/// log.
///
/// A log without epochs cannot be compared with the leader's, so it is truncated to its high watermark. That
/// offset covers only the records that this replica knew to be committed.
#[must_use]
pub fn begin(log: &LogBounds) -> Option<Offset> {
    let is_comparable = log.latest_epoch.is_some() || log.log_start == log.log_end;
    if !is_comparable && log.high_watermark < log.log_end { Some(log.high_watermark) } else { None }
}

/// Returns the offset to truncate a divergent log to. `leader` is the leader's end of the last epoch that
/// both logs may share.
///
/// `own` is this log's end of that epoch or of the largest epoch below it, or `None` if there is no such
/// epoch. The next fetch after the truncation compares the logs again. Source: Kafka
/// `AbstractFetcherThread.getOffsetTruncationState`.
#[must_use]
pub fn truncation(leader: EpochEnd, own: Option<EpochEnd>, log_end: Offset) -> Offset {
    let shared = match own {
        None => leader.end_offset,
        // This log lacks the leader's epoch, so everything after the preceding epoch diverges.
        Some(own) if own.epoch < leader.epoch => own.end_offset,
        Some(own) => own.end_offset.min(leader.end_offset),
    };

    shared.min(log_end).max(Offset::ZERO)
}

/// The number of times that a follower truncates and fetches the same offsets again in one leader epoch.
const REPEATS_MAX: u8 = 3;

/// Detects a leader that reports a divergence in the records that it has just sent.
///
/// A corrupt leader epoch checkpoint has that effect. For example, if it has epoch 2 begin at offset 3
/// instead of 11, the leader rejects its own batches of epoch 1 from offset 3 on. The follower would
/// truncate and fetch them forever, and fill its disk with stray copies.
#[derive(Clone, Copy, Debug, Default)]
pub struct RepeatedTruncations {
    /// The leader epoch of the last divergence, and the highest truncation offset in that epoch.
    highest: Option<(LeaderEpoch, Offset)>,
    /// `true` if records were appended since the last divergence. Without any, the next one only continues
    /// the search for the shared offset, or retries a truncation that has failed.
    has_appended: bool,
    /// The number of divergences since `highest` that have followed an append.
    repeat_count: u8,
}

/// The follower's reaction to a divergence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDivergence {
    /// Truncate the log.
    Truncate,
    /// Keep the log, and report that the leader contradicts itself.
    Report,
    /// Keep the log. The leader was reported already.
    Keep,
}

impl RepeatedTruncations {
    /// Records that the follower has appended records of its leader.
    pub const fn on_append(&mut self) {
        self.has_appended = true;
    }

    /// Decides on a truncation to `offset`, which the leader of `leader_epoch` requires.
    pub fn on_divergence(&mut self, leader_epoch: LeaderEpoch, offset: Offset) -> OnDivergence {
        let is_new = self.highest.is_none_or(|(epoch, highest)| epoch != leader_epoch || offset > highest);
        if is_new {
            *self = Self { highest: Some((leader_epoch, offset)), has_appended: false, repeat_count: 0 };
            return OnDivergence::Truncate;
        }
        if self.repeat_count > REPEATS_MAX {
            return OnDivergence::Keep;
        }

        if self.has_appended {
            self.has_appended = false;
            self.repeat_count += 1;
        }
        if self.repeat_count > REPEATS_MAX { OnDivergence::Report } else { OnDivergence::Truncate }
    }
}

/// The follower's reaction to `OFFSET_OUT_OF_RANGE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutOfRange {
    /// The leader's log is shorter: truncate to its end offset.
    Truncate(Offset),
    /// The leader has deleted the next records: truncate fully and restart at the leader's log start offset.
    TruncateFully(Offset),
    /// The offset is in range by now: continue fetching.
    Continue,
}

/// Compares the follower's log end offset with the leader's log start and end offsets.
/// Source: Kafka `AbstractFetcherThread.fetchOffsetAndTruncate`.
#[must_use]
pub fn out_of_range(log_end: Offset, (leader_start, leader_end): (Offset, Offset)) -> OutOfRange {
    if leader_end < log_end {
        OutOfRange::Truncate(leader_end)
    } else if leader_start > log_end {
        OutOfRange::TruncateFully(leader_start)
    } else {
        OutOfRange::Continue
    }
}

/// Returns the follower's high watermark: the leader's, clamped to the follower's log. Call it after
/// truncating or appending, never before (KAFKA-9491, KAFKA-14704).
#[must_use]
pub fn high_watermark(leader: Offset, (log_start, log_end): (Offset, Offset)) -> Offset {
    leader.clamp(log_start, log_end)
}
