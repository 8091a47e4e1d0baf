//! Exponential retry backoff, with jitter so that clients do not retry in lockstep.

use std::time::Duration;

use ottla_protocol::backoff::ExponentialBackoff;

use crate::random::Random;

/// A sequence of delays `min`, `2 * min`, `4 * min`, ... capped at `max`, each with up to 20% jitter. Source:
/// KIP-580.
#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    delays: ExponentialBackoff,
    attempts: u32,
    random: Random,
}

impl Backoff {
    pub(crate) fn new(min: Duration, max: Duration) -> Self {
        Self {
            delays: ExponentialBackoff::new(min, max.max(min)),
            attempts: 0,
            random: Random::from_entropy(),
        }
    }

    /// Returns the delay before the next retry. Each call counts as one failed attempt.
    pub(crate) fn next_wait(&mut self) -> Duration {
        let delay = self.delays.delay(self.attempts);
        self.attempts = self.attempts.saturating_add(1);

        // 80% to 120%, in steps of 1%.
        let percent = 80 + u32::try_from(self.random.below(41)).unwrap_or(0);
        delay * percent / 100
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_maximum_with_bounded_jitter() {
        let min = Duration::from_millis(100);
        let max = Duration::from_millis(1_000);
        let mut backoff = Backoff::new(min, max);
        for middle in [100, 200, 400, 800, 1_000, 1_000] {
            let wait = backoff.next_wait();
            let allowed = Duration::from_millis(middle * 8 / 10)..=Duration::from_millis(middle * 12 / 10);
            assert!(allowed.contains(&wait), "{wait:?} is not near {middle} ms");
        }
    }
}
