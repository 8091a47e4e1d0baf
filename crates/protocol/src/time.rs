//! Time types. The core never reads a clock: every input carries the time at which it occurred.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

/// Wall-clock time in milliseconds since the Unix epoch, as Kafka stores it. It may jump; never use it for
/// timeouts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// Kafka's "no timestamp" (`RecordBatch.NO_TIMESTAMP`).
    pub const NONE: Self = Self(-1);
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Monotonic time in nanoseconds since an arbitrary origin. Used for timeouts and deadlines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Monotonic(pub u64);

impl Monotonic {
    /// A deadline that never expires.
    pub const NEVER: Self = Self(u64::MAX);

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    #[must_use]
    #[inline]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Monotonic {
    type Output = Self;

    #[inline]
    fn add(self, rhs: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(rhs.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub for Monotonic {
    type Output = Duration;

    #[inline]
    fn sub(self, rhs: Self) -> Duration {
        self.since(rhs)
    }
}

/// A simultaneous reading of the wall clock and the monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Wall-clock time, for timestamps that are stored or reported.
    pub wall: Timestamp,
    /// Monotonic time, for timeouts.
    pub mono: Monotonic,
}

/// Detector for wall clock jumps. After a jump, callers postpone age-based deletion until the clock is
/// stable.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClockWatch(Now);

impl ClockWatch {
    const JUMP_MS_MIN: i64 = 60_000;

    /// Creates a detector with `now` as the first reading.
    #[must_use]
    #[inline]
    pub const fn new(now: Now) -> Self {
        Self(now)
    }

    /// Returns the size of the wall clock's jump since the previous call, in milliseconds, if it exceeds one
    /// minute.
    #[inline]
    pub fn jump_ms(&mut self, now: Now) -> Option<i64> {
        let before = std::mem::replace(&mut self.0, now);
        let passed = i64::try_from(now.mono.since(before.mono).as_millis()).unwrap_or(i64::MAX);
        let jump_ms = now.wall.0.saturating_sub(before.wall.0).saturating_sub(passed);
        (jump_ms.saturating_abs() > Self::JUMP_MS_MIN).then_some(jump_ms)
    }
}
