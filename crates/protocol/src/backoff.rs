//! Exponential backoff between the attempts of an operation.

use std::time::Duration;

/// A delay that doubles with each failure, up to a maximum. A caller that needs jitter adds it, from its own
/// source of randomness.
///
/// Source: KIP-580; Kafka `ExponentialBackoff`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExponentialBackoff {
    initial: Duration,
    max: Duration,
}

impl ExponentialBackoff {
    /// Creates the sequence `initial`, `2 * initial`, `4 * initial` and so on. No delay exceeds `max`.
    #[must_use]
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max }
    }

    /// Returns the delay before the retry with the index `retry`. The first retry has the index 0.
    #[must_use]
    pub fn delay(self, retry: u32) -> Duration {
        let factor = 2_u32.saturating_pow(retry);
        self.initial.saturating_mul(factor).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_the_maximum_and_never_overflows() {
        let backoff = ExponentialBackoff::new(Duration::from_millis(100), Duration::from_millis(500));
        let delays = [0, 1, 2, 3, 32, u32::MAX].map(|retry| backoff.delay(retry).as_millis());
        assert_eq!(delays, [100, 200, 400, 500, 500, 500]);

        let endless = ExponentialBackoff::new(Duration::MAX, Duration::MAX);
        assert_eq!(endless.delay(1), Duration::MAX);
    }
}
