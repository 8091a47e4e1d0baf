//! Follower truncation: a follower converges to the leader's log from any history, and never truncates shared
//! records.

use ottla_protocol::types::{LeaderEpoch, Offset};
use proptest::prelude::*;

use crate::divergence::{Divergence, EpochEnd, compare};
use crate::partition::follower::{LogBounds, OutOfRange, begin, high_watermark, out_of_range, truncation};

/// A log, represented by the epoch of each record. Records with the same offset and epoch are equal.
type History = Vec<i32>;

fn end_of(log: &History, epoch: i32) -> Option<EpochEnd> {
    let latest = *log.last()?;
    if epoch > latest {
        return None;
    }
    let end = log.iter().position(|other| *other > epoch).unwrap_or(log.len());
    let floor = log[..end].last().copied().unwrap_or(epoch);
    Some(EpochEnd { epoch: LeaderEpoch(floor), end_offset: offset(end) })
}

fn offset(at: usize) -> Offset {
    Offset(i64::try_from(at).unwrap())
}

fn index_of(offset: Offset) -> usize {
    usize::try_from(offset.0).unwrap()
}

/// Fetches until the follower's log is a prefix of the leader's. Returns the number of truncations.
fn converge(leader: &History, follower: &mut History) -> usize {
    for truncations in 0.. {
        let Some(last) = follower.last().copied() else { return truncations };
        let Some(leader_end) = end_of(leader, last) else {
            // The leader returns OFFSET_OUT_OF_RANGE, and then its log start and end offsets.
            match out_of_range(offset(follower.len()), (Offset(0), offset(leader.len()))) {
                OutOfRange::Truncate(end) => follower.truncate(index_of(end)),
                // As in Kafka, the follower continues with a log that may diverge from the leader's.
                _ => return truncations,
            }
            continue;
        };
        match compare(leader_end, offset(follower.len()), LeaderEpoch(last)) {
            Divergence::None => return truncations,
            Divergence::At(diverging) => {
                let own = end_of(follower, diverging.epoch.0);
                let truncate_to = truncation(diverging, own, offset(follower.len()));
                assert!(truncate_to < offset(follower.len()), "truncation made no progress");
                follower.truncate(index_of(truncate_to));
            }
        }
    }
    unreachable!("the loop only ends by returning")
}

#[test]
fn logs_converge_after_two_fast_failovers() {
    // KAFKA-6361: one comparison was not enough, and different records stayed at the same offsets.
    let leader = vec![0, 0, 1, 1, 4, 4];
    let mut follower = vec![0, 0, 1, 1, 1, 2, 3, 3];
    converge(&leader, &mut follower);
    assert_eq!(follower, [0, 0, 1, 1]);
}

#[test]
fn log_with_epochs_is_not_truncated_to_high_watermark() {
    // KAFKA-1211: a follower truncated committed records because its high watermark lagged.
    let bounds = LogBounds {
        log_start: Offset(0),
        log_end: Offset(10),
        latest_epoch: Some(LeaderEpoch(3)),
        high_watermark: Offset(4),
    };
    assert_eq!(begin(&bounds), None);
    assert_eq!(begin(&LogBounds { latest_epoch: None, ..bounds }), Some(Offset(4)), "no epochs to compare");
    let empty = LogBounds { log_start: Offset(10), latest_epoch: None, ..bounds };
    assert_eq!(begin(&empty), None, "an empty log has nothing to truncate");
}

#[test]
fn high_watermark_stays_within_log() {
    // KAFKA-9491, KAFKA-14704: the high watermark was wrong after a full truncation.
    assert_eq!(high_watermark(Offset(7), (Offset(0), Offset(5))), Offset(5));
    assert_eq!(high_watermark(Offset(7), (Offset(9), Offset(9))), Offset(9));
    assert_eq!(high_watermark(Offset(7), (Offset(2), Offset(9))), Offset(7));
}

#[test]
fn follower_recovers_from_offset_out_of_range() {
    // KAFKA-7414: the follower stopped fetching permanently.
    let of = |log_end| out_of_range(Offset(log_end), (Offset(10), Offset(20)));
    assert_eq!(
        [of(25), of(5), of(15)],
        [OutOfRange::Truncate(Offset(20)), OutOfRange::TruncateFully(Offset(10)), OutOfRange::Continue]
    );
}

/// Generates a leader log and a follower log that share a prefix and then diverge. An epoch has only one
/// leader, so the suffixes have no epoch in common.
fn divergent_logs() -> impl Strategy<Value = (History, History, usize)> {
    let tail = || proptest::collection::vec(0..5i32, 0..6);
    (proptest::collection::vec(0..4i32, 0..8), tail(), tail()).prop_map(|(mut shared, leader, follower)| {
        shared.sort_unstable();
        let last = shared.last().copied().unwrap_or(0);
        // The leader's own epochs are even, the follower's odd; the leader's last one is above all.
        let own = |mut tail: Vec<i32>, rest: i32| {
            tail.sort_unstable();
            tail.into_iter().map(move |epoch| (last / 2 + 1 + epoch) * 2 + rest).collect::<Vec<_>>()
        };
        let mut leader: History = [shared.clone(), own(leader, 0)].concat();
        leader.push(1000);
        let follower = [shared.clone(), own(follower, 1)].concat();
        (leader, follower, shared.len())
    })
}

proptest! {
    #[test]
    fn follower_keeps_exactly_shared_prefix((leader, mut follower, shared) in divergent_logs()) {
        converge(&leader, &mut follower);
        prop_assert_eq!(&follower[..], &leader[..shared]);
    }
}
