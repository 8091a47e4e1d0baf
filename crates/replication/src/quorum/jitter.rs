//! Randomized timeouts. They are drawn from the replica's seeded generator, so every election is
//! reproducible.

use std::time::Duration;

use ottla_protocol::random::Random;

/// Returns a duration in `[0, max)`, or zero if `max` is zero.
pub(super) fn below(random: &mut Random, max: Duration) -> Duration {
    let nanos = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX);
    Duration::from_nanos(random.next_u64().checked_rem(nanos).unwrap_or(0))
}

/// Returns a duration in `[min, 2 * min)`.
pub(super) fn between_once_and_twice(random: &mut Random, min: Duration) -> Duration {
    min + below(random, min)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_in_range_and_reproducible() {
        let min = Duration::from_millis(1000);
        let draw = |seed| {
            let mut random = Random::new(seed);
            (0..50).map(|_| between_once_and_twice(&mut random, min)).collect::<Vec<_>>()
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
        assert!(draw(3).iter().all(|timeout| (min..2 * min).contains(timeout)));
        assert_eq!(between_once_and_twice(&mut Random::new(1), Duration::ZERO), Duration::ZERO);
    }
}
