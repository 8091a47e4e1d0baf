//! The decision whether a node may delete or release anything by its wall clock
//! (docs/design/recovery.md#clocks).
//!
//! ```text
//! heartbeats ─► PeerClocks ─► Comparison ─► ClockTrust ─► SharedClock ─► CheckedTime
//!               controller                  each node     its threads    each deletion
//! ```
//! The *skew* of a reading is its wall-clock time minus its monotonic time. It changes only if the wall clock
//! is set, or the machine sleeps. The control plane publishes the skew that it trusts, so every thread
//! notices a jump by itself, before the control plane does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use crate::planted::{Bug, has_bug};
use crate::time::{Now, Timestamp};

mod peers;
#[cfg(test)]
mod tests;
mod trust;

pub use peers::{Comparison, PeerClocks};
pub use trust::{Cause, ClockTrust, Suspension};

/// Maximum difference between two clocks that agree, in milliseconds. A larger step of one clock is a *jump*.
pub const TOLERANCE_MS: i64 = 5 * 60_000;

/// The absence of a skew. It is far below the skew of every reading, so that no reading is near it.
const NO_SKEW: i64 = i64::MIN;

/// A reading of the wall clock, with the decision whether it is trusted. Every function that deletes or
/// releases something because of its age takes one. Only [`SharedClock::check`] returns a trusted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckedTime {
    wall: Timestamp,
    is_trusted: bool,
    /// See [`Self::for_release`].
    allows_release: bool,
}

impl CheckedTime {
    /// Creates a time by which nothing expires.
    #[must_use]
    pub const fn untrusted(wall: Timestamp) -> Self {
        Self { wall, is_trusted: false, allows_release: false }
    }

    /// Returns the time, or `None` if nothing may expire by it.
    #[must_use]
    pub fn trusted(self) -> Option<Timestamp> {
        self.is_trusted.then_some(self.wall)
    }

    /// Returns the time, or `None` if no delayed record may be released by it. A release loses nothing, so a
    /// single node goes on with releases after a jump that looks like a pause of its machine.
    #[must_use]
    pub fn for_release(self) -> Option<Timestamp> {
        self.allows_release.then_some(self.wall)
    }

    /// Returns the time for a step that loses nothing, such as the roll of a segment.
    #[must_use]
    pub const fn unchecked(self) -> Timestamp {
        self.wall
    }
}

#[cfg(feature = "testkit")]
impl From<Timestamp> for CheckedTime {
    fn from(wall: Timestamp) -> Self {
        Self { wall, is_trusted: true, allows_release: true }
    }
}

/// The latest decision of a node's [`ClockTrust`]. Clones share it. The default trusts no time.
#[derive(Clone, Debug, Default)]
pub struct SharedClock(Arc<Decision>);

#[derive(Debug)]
struct Decision {
    /// The skew of trusted readings, or [`NO_SKEW`].
    trusted_skew_ms: AtomicI64,
    /// The skew of readings by which delayed records are released, or [`NO_SKEW`].
    release_skew_ms: AtomicI64,
    /// The skew of the best estimate of the true time, or [`NO_SKEW`].
    estimated_skew_ms: AtomicI64,
    /// Written last, so that a reader that finds it cleared also sees the result of the comparison.
    awaits_comparison: AtomicBool,
}

impl Default for Decision {
    fn default() -> Self {
        Self {
            trusted_skew_ms: AtomicI64::new(NO_SKEW),
            release_skew_ms: AtomicI64::new(NO_SKEW),
            estimated_skew_ms: AtomicI64::new(NO_SKEW),
            awaits_comparison: AtomicBool::new(false),
        }
    }
}

impl SharedClock {
    /// Decides whether `now` is trusted.
    #[must_use]
    pub fn check(&self, now: Now) -> CheckedTime {
        let has_skew = |expected_ms: &AtomicI64| {
            is_near(skew_ms(now), expected_ms.load(Ordering::Relaxed)) || has_bug(Bug::Clock)
        };
        CheckedTime {
            wall: now.wall,
            is_trusted: has_skew(&self.0.trusted_skew_ms),
            allows_release: has_skew(&self.0.release_skew_ms),
        }
    }

    /// Returns `now` for timestamps that are stored. If the wall clock seems to be behind, the estimated true
    /// time replaces it, because a correct clock would expire such a timestamp early.
    #[must_use]
    #[inline]
    pub fn for_timestamps(&self, now: Now) -> Now {
        let lag_ms = self.0.estimated_skew_ms.load(Ordering::Relaxed).saturating_sub(skew_ms(now));
        if lag_ms <= TOLERANCE_MS {
            return now;
        }

        Now { wall: Timestamp(now.wall.0.saturating_add(lag_ms)), ..now }
    }

    /// Returns `true` from the start of a broker until its first comparison. With an active controller, that
    /// takes at most a minute.
    #[must_use]
    pub fn awaits_comparison(&self) -> bool {
        self.0.awaits_comparison.load(Ordering::Acquire)
    }
}

/// Returns the wall-clock time minus the monotonic time, in milliseconds.
#[inline]
fn skew_ms(now: Now) -> i64 {
    now.wall.0.saturating_sub((now.mono.0 / 1_000_000).cast_signed())
}

/// Returns `true` if the values differ by at most [`TOLERANCE_MS`].
fn is_near(one_ms: i64, other_ms: i64) -> bool {
    one_ms.abs_diff(other_ms) <= TOLERANCE_MS.unsigned_abs()
}
