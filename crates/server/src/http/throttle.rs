//! The rate limit of a log message that HTTP clients can trigger.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use ottla_broker::log_throttle::LogThrottle;
use ottla_protocol::time::Monotonic;

/// A [`LogThrottle`] that tasks share.
pub(super) struct Throttle {
    origin: Instant,
    throttle: Mutex<LogThrottle>,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { origin: Instant::now(), throttle: Mutex::default() }
    }
}

impl Throttle {
    /// Counts an occurrence. If it is to be logged, returns the number of those suppressed before it.
    pub fn allow(&self) -> Option<u64> {
        let now = Monotonic(0) + self.origin.elapsed();
        self.throttle.lock().unwrap_or_else(PoisonError::into_inner).allow(now)
    }
}
