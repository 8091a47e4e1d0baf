//! Rate limit for a log message that a peer or a retry loop can trigger repeatedly.

use std::time::Duration;

use ottla_protocol::time::Monotonic;

/// Minimum time between two messages.
const INTERVAL: Duration = Duration::from_secs(10);

/// Rate limit of one log message: the first occurrence is logged, then at most one in ten seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogThrottle {
    next_at: Monotonic,
    suppressed: u64,
}

impl LogThrottle {
    /// Counts an occurrence. If it is to be logged, returns the number of occurrences suppressed since the
    /// last message.
    pub fn allow(&mut self, now: Monotonic) -> Option<u64> {
        if now < self.next_at {
            self.suppressed += 1;
            return None;
        }
        self.next_at = now + INTERVAL;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_messages_are_counted_and_logged_once_per_interval() {
        let mut throttle = LogThrottle::default();
        let logged = [0, 1, 9, 10, 11, 60].map(|s| throttle.allow(Monotonic(0) + Duration::from_secs(s)));
        assert_eq!(logged, [Some(0), None, None, Some(2), None, Some(1)]);
    }
}
