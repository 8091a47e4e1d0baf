//! Log divergence detection: the comparison of leader epochs that validates a follower's fetch.

use ottla_protocol::types::{LeaderEpoch, Offset};

/// The end offset of a leader epoch in a log, as returned by OffsetForLeaderEpoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch in the log that is not above the requested epoch.
    pub epoch: LeaderEpoch,
    /// One past the last offset of the epoch: the start of the next one, or the log end.
    pub end_offset: Offset,
}

impl EpochEnd {
    /// The result for an epoch that the log cannot resolve.
    pub const UNKNOWN: Self = Self { epoch: LeaderEpoch::UNKNOWN, end_offset: Offset::UNKNOWN };
}

/// The relation of a follower's log to the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Divergence {
    /// The follower's log is a prefix of the leader's, so it can continue fetching.
    None,
    /// The logs diverge. The follower must truncate to the smaller of this end offset and its own end offset
    /// for the same epoch.
    At(EpochEnd),
}

/// Checks whether a follower's log is a prefix of the leader's. The follower's log ends at `fetch_offset`,
/// and its last record has `last_fetched_epoch`. `leader_end` is the leader's end of that epoch, or
/// [`EpochEnd::UNKNOWN`].
///
/// Source: KIP-595, KIP-320; Kafka `Partition.readRecords`, `RaftLog.validateOffsetAndEpoch`.
#[must_use]
pub fn compare(leader_end: EpochEnd, fetch_offset: Offset, last_fetched_epoch: LeaderEpoch) -> Divergence {
    let is_prefix = leader_end.epoch == last_fetched_epoch && leader_end.end_offset >= fetch_offset;
    if is_prefix { Divergence::None } else { Divergence::At(leader_end) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(epoch: i32, offset: i64) -> EpochEnd {
        EpochEnd { epoch: LeaderEpoch(epoch), end_offset: Offset(offset) }
    }

    #[test]
    fn follower_diverges_if_its_last_epoch_ended_earlier_on_leader() {
        // The leader's epochs are 2 from 10, 5 from 20, 7 from 30; its log ends at 42.
        for (fetch_offset, last_epoch, leader_end, expected) in [
            (42, 7, end(7, 42), Divergence::None),
            (43, 7, end(7, 42), Divergence::At(end(7, 42))), // has more of the epoch than the leader
            (20, 2, end(2, 20), Divergence::None),
            (21, 2, end(2, 20), Divergence::At(end(2, 20))),
            (25, 4, end(2, 20), Divergence::At(end(2, 20))), // followed a leader that this log never had
            (30, 8, EpochEnd::UNKNOWN, Divergence::At(EpochEnd::UNKNOWN)),
        ] {
            let found = compare(leader_end, Offset(fetch_offset), LeaderEpoch(last_epoch));
            assert_eq!(found, expected, "offset {fetch_offset} epoch {last_epoch}");
        }
    }
}
