//! Merging of overlapping state batches.

use std::collections::BTreeMap;

use ottla_protocol::types::Offset;

use super::interface::StateBatch;

/// Merges state batches into a sorted list without overlaps. For each offset the highest delivery count wins,
/// then the highest delivery state. Adjacent batches with equal values are joined. Offsets below
/// `start_offset` are dropped, unless it is -1.
///
/// The batches may come in any order and overlap. O(n log n). Source: Kafka `PersisterStateBatchCombiner`.
#[must_use]
pub fn combine(batches: impl IntoIterator<Item = StateBatch>, start_offset: Offset) -> Vec<StateBatch> {
    // Each batch has two edges: +1 at its first offset, and -1 after its last. A state is a pair of the
    // delivery count and the delivery state, so that the winning state is the greatest.
    let mut edges = Vec::new();
    for batch in batches {
        let first = batch.first_offset.max(start_offset);
        if first <= batch.last_offset {
            let state = (batch.delivery_count, batch.delivery_state);
            edges.push((first, state, 1));
            edges.push((Offset(batch.last_offset.0.saturating_add(1)), state, -1));
        }
    }
    edges.sort_unstable();

    // The sweep counts the batches of each state that cover the offsets from `from` up to the next edge.
    let mut combined = Vec::<StateBatch>::new();
    let mut open = BTreeMap::<(i16, i8), i32>::new();
    let mut from = Offset::UNKNOWN;
    for (at, state, change) in edges {
        if at > from
            && let Some(((delivery_count, delivery_state), _)) = open.last_key_value()
        {
            let batch = StateBatch {
                first_offset: from,
                last_offset: at.plus(-1),
                delivery_state: *delivery_state,
                delivery_count: *delivery_count,
            };
            match combined.last_mut() {
                Some(last) if is_continued_by(last, &batch) => last.last_offset = batch.last_offset,
                _ => combined.push(batch),
            }
        }

        from = at;
        let count = open.entry(state).or_default();
        *count += change;
        if *count == 0 {
            open.remove(&state);
        }
    }

    combined
}

fn is_continued_by(last: &StateBatch, next: &StateBatch) -> bool {
    last.last_offset.next() == next.first_offset
        && last.delivery_state == next.delivery_state
        && last.delivery_count == next.delivery_count
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Plain = (i64, i64, i8, i16);

    fn batch((first, last, delivery_state, delivery_count): Plain) -> StateBatch {
        StateBatch { first_offset: Offset(first), last_offset: Offset(last), delivery_state, delivery_count }
    }

    fn check(batches: &[Plain], start_offset: i64, expected: &[Plain]) {
        let combined = combine(batches.iter().copied().map(batch), Offset(start_offset));
        assert_eq!(combined, expected.iter().copied().map(batch).collect::<Vec<_>>());
    }

    #[test]
    fn adjacent_equal_batches_are_merged() {
        check(&[(100, 109, 0, 1), (110, 119, 0, 1)], -1, &[(100, 119, 0, 1)]);
        check(&[(100, 109, 0, 1), (111, 119, 0, 1)], -1, &[(100, 109, 0, 1), (111, 119, 0, 1)]);
        check(&[(100, 109, 0, 1), (110, 119, 2, 1)], -1, &[(100, 109, 0, 1), (110, 119, 2, 1)]);
    }

    #[test]
    fn later_delivery_wins() {
        check(
            &[(100, 119, 0, 1), (105, 109, 2, 2)],
            -1,
            &[(100, 104, 0, 1), (105, 109, 2, 2), (110, 119, 0, 1)],
        );
        check(&[(100, 110, 2, 1), (100, 110, 0, 1)], -1, &[(100, 110, 2, 1)]);
    }

    #[test]
    fn offsets_below_start_are_dropped() {
        check(&[(100, 109, 2, 1), (110, 119, 0, 1)], 115, &[(115, 119, 0, 1)]);
        check(&[(100, 109, 2, 1)], 110, &[]);
        check(&[(9, 5, 2, 1)], -1, &[]);
    }

    proptest! {
        /// Each offset gets its highest state, and the result has as few batches as possible.
        #[test]
        fn each_offset_gets_highest_state(
            batches in prop::collection::vec((0..40_i64, 0..12_i64, 0..3_i8, 1..4_i16), 0..12),
            start in -1..20_i64,
        ) {
            let batches: Vec<StateBatch> =
                batches.into_iter().map(|(first, size, state, count)| batch((first, first + size, state, count))).collect();
            let combined = combine(batches.iter().copied(), Offset(start));
            for at in (0..60).map(Offset) {
                let covers = |batch: &&StateBatch| batch.first_offset <= at && at <= batch.last_offset;
                let state = |batch: &StateBatch| (batch.delivery_count, batch.delivery_state);
                let expected = batches.iter().filter(covers).map(state).max().filter(|_| at.0 >= start);
                prop_assert_eq!(combined.iter().find(covers).map(state), expected, "offset {}", at);
            }
            prop_assert!(combined.windows(2).all(|pair| !is_continued_by(&pair[0], &pair[1])));
        }
    }
}
