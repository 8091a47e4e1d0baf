//! The adaptive timeout of failure detection (docs/design/membership.md#leases).

use std::time::Duration;

use ottla_protocol::time::Monotonic;

/// Length of one of the two windows for which a gap is remembered.
const WINDOW: Duration = Duration::from_secs(300);
/// Ratio of the timeout to the longest gap.
const FACTOR: u32 = 3;

/// The longest *gap*, which is a wait for a live peer's message, in the last five to ten minutes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gaps {
    /// The number of the latest window with a gap.
    window: u64,
    /// The longest gap of that window, and of the one before it.
    longest: [Duration; 2],
}

impl Gaps {
    /// Records a gap that ended at `now`.
    pub fn record(&mut self, gap: Duration, now: Monotonic) {
        let [current, previous] = self.longest_at(now);
        *self = Self { window: window_of(now), longest: [current.max(gap), previous] };
    }

    /// Records that `timeout` has expired, which doubles it. For example, after a timeout of 900 ms, a gap of
    /// 600 ms is recorded, and the next timeout is three times that.
    pub fn record_timeout(&mut self, timeout: Duration, now: Monotonic) {
        self.record(timeout * 2 / FACTOR, now);
    }

    /// Returns three times the longest gap, or `min` if that is more.
    #[must_use]
    pub fn timeout(&self, min: Duration, now: Monotonic) -> Duration {
        let [current, previous] = self.longest_at(now);
        min.max(current.max(previous) * FACTOR)
    }

    /// Returns the longest gaps of the window that contains `now`, and of the one before it.
    fn longest_at(&self, now: Monotonic) -> [Duration; 2] {
        match window_of(now).saturating_sub(self.window) {
            0 => self.longest,
            1 => [Duration::ZERO, self.longest[0]],
            _ => [Duration::ZERO; 2],
        }
    }
}

fn window_of(time: Monotonic) -> u64 {
    time.since(Monotonic(0)).as_secs() / WINDOW.as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_follows_longest_gap_for_two_windows() {
        let second = Duration::from_secs(1);
        let at = |seconds| Monotonic(0) + Duration::from_secs(seconds);
        let mut gaps = Gaps::default();
        gaps.record(second / 5, at(1));
        assert_eq!(gaps.timeout(second, at(2)), second);
        gaps.record(second * 2, at(299));
        gaps.record(second / 2, at(301));
        assert_eq!(
            [599, 600, 900].map(|it| gaps.timeout(second, at(it))),
            [second * 6, second * 3 / 2, second]
        );
    }
}
