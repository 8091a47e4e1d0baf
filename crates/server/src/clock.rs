//! The system clocks, read once per input and passed to the core as values.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ottla_protocol::time::{Monotonic, Now, Timestamp};

/// The wall clock and the monotonic clock. All copies share the origin of the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { start: Instant::now() }
    }

    pub(crate) fn now(self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        Now { wall: Timestamp(i64::try_from(wall).unwrap_or(i64::MAX)), mono: self.monotonic() }
    }

    /// Reads only the monotonic clock, at half the cost of [`Self::now`].
    pub(crate) fn monotonic(self) -> Monotonic {
        Monotonic(u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    /// Converts a deadline to an `Instant` for the runtime's timers. The result is at most one day in the
    /// future.
    pub(crate) fn instant(self, deadline: Monotonic) -> Instant {
        let day = Duration::from_secs(86_400);
        let latest = Instant::now() + day;
        self.start.checked_add(Duration::from_nanos(deadline.0)).map_or(latest, |at| at.min(latest))
    }
}
