//! The system clocks, read once per input and passed to the core as values.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ottla_protocol::time::{Monotonic, Now, Timestamp};

/// The wall clock and the monotonic clock. All copies share the origin of the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
    slept_before_start: Duration,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { start: Instant::now(), slept_before_start: slept_since_boot() }
    }

    pub(crate) fn now(self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        Now { wall: Timestamp(i64::try_from(wall).unwrap_or(i64::MAX)), mono: self.monotonic() }
    }

    /// Reads only the monotonic clock, at half the cost of [`Self::now`].
    pub(crate) fn monotonic(self) -> Monotonic {
        Monotonic(u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    /// Returns the time for which the machine has slept since [`Self::start`].
    pub(crate) fn slept(self) -> Duration {
        slept_since_boot().saturating_sub(self.slept_before_start)
    }

    /// Converts a deadline to an `Instant` for the runtime's timers. The result is at most one day in the
    /// future.
    pub(crate) fn instant(self, deadline: Monotonic) -> Instant {
        let day = Duration::from_secs(86_400);
        let latest = Instant::now() + day;
        self.start.checked_add(Duration::from_nanos(deadline.0)).map_or(latest, |at| at.min(latest))
    }
}

/// Returns the time that `CLOCK_BOOTTIME` has counted and `CLOCK_MONOTONIC` has not. Like the standard
/// library, it reads them through libc, so that a preloaded library affects all clocks alike.
#[cfg(target_os = "linux")]
fn slept_since_boot() -> Duration {
    use nix::time::ClockId;

    let read = |clock: ClockId| clock.now().map(Duration::from).unwrap_or_default();
    read(ClockId::CLOCK_BOOTTIME).saturating_sub(read(ClockId::CLOCK_MONOTONIC))
}

/// Returns zero, so that a sleep counts as a jump of the wall clock.
#[cfg(not(target_os = "linux"))]
fn slept_since_boot() -> Duration {
    Duration::ZERO
}
