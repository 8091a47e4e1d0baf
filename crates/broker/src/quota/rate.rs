//! A rate measured over sample windows, and the throttle time that brings it back to a limit.
//!
//! Source: KIP-13; Kafka `SampledStat`, `Rate`, `QuotaUtils.throttleTime`.

use std::collections::VecDeque;
use std::time::Duration;

use ottla_metadata::config::QuotaWindows;
use ottla_protocol::time::Monotonic;

use super::buckets::Bucket;

/// Maximum throttle time. A muted connection is not read, so one whose client has vanished stays open for
/// this long.
const THROTTLE_MAX: Duration = Duration::from_secs(3600);

/// The amounts that were recorded in the recent windows.
#[derive(Debug, Default)]
pub(crate) struct SampledRate {
    /// Oldest first. Samples start at least one window apart, so there are at most `count + 1`.
    samples: VecDeque<Sample>,
    /// The latest end of a throttle time. It may be long after the samples have expired.
    throttled_until: Monotonic,
    /// The limit per second under which `throttled_until` was set.
    throttled_limit: f64,
}

#[derive(Debug)]
struct Sample {
    start: Monotonic,
    expires_at: Monotonic,
    amount: f64,
}

impl SampledRate {
    /// Returns the latest end of a throttle time, unless the quota has been raised to `limit` since.
    pub fn throttled_until(&self, limit: f64) -> Monotonic {
        if limit <= self.throttled_limit { self.throttled_until } else { Monotonic(0) }
    }

    /// Records that a connection is throttled until `end` under this `limit`.
    pub fn throttle(&mut self, end: Monotonic, limit: f64) {
        self.throttled_until = self.throttled_until(limit).max(end);
        self.throttled_limit = limit;
    }

    /// Adds `amount` to the current sample.
    pub fn record(&mut self, amount: f64, windows: QuotaWindows, now: Monotonic) {
        self.expire(now);
        let expires_at = now + windows.size * windows.count;
        match self.samples.back_mut() {
            Some(current) if now.since(current.start) < windows.size => {
                current.amount += amount;
                // The `now` of another shard may be a little older.
                current.expires_at = current.expires_at.max(expires_at);
            }
            _ => self.samples.push_back(Sample { start: now, expires_at, amount }),
        }
    }

    /// Returns the time until the rate is back at `limit` per second, if `extra` were recorded now.
    pub fn throttle_time(
        &mut self,
        extra: f64,
        limit: f64,
        windows: QuotaWindows,
        now: Monotonic,
    ) -> Duration {
        self.expire(now);
        let amount = self.samples.iter().map(|sample| sample.amount).sum::<f64>() + extra;
        let elapsed = self.samples.front().map_or(Duration::ZERO, |oldest| now.since(oldest.start));

        // A new client is measured as if it had been idle for all earlier windows.
        let full_windows = u32::try_from(elapsed.as_secs() / windows.size.as_secs()).unwrap_or(u32::MAX);
        let span = elapsed + windows.size * (windows.count - 1).saturating_sub(full_windows);

        // At `limit`, the amount needs `amount / limit` seconds, of which `span` has passed. For example,
        // 1,500 bytes in 10 s at 100 bytes per second give 5 s.
        throttle_time(amount / limit - span.as_secs_f64())
    }

    fn expire(&mut self, now: Monotonic) {
        while self.samples.pop_front_if(|oldest| oldest.expires_at <= now).is_some() {}
    }
}

impl Bucket for SampledRate {
    fn is_unused(&self, now: Monotonic) -> bool {
        self.throttled_until <= now && self.samples.back().is_none_or(|newest| newest.expires_at <= now)
    }
}

/// Rounds a time in seconds to whole milliseconds, from zero to [`THROTTLE_MAX`].
pub(super) fn throttle_time(seconds: f64) -> Duration {
    // The cast saturates, and turns NaN into 0.
    Duration::from_millis((seconds * 1000.0).round() as u64).min(THROTTLE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOWS: QuotaWindows = QuotaWindows { count: 11, size: Duration::from_secs(1) };

    fn at(ms: u64) -> Monotonic {
        Monotonic(0) + Duration::from_millis(ms)
    }

    /// Records each `(time in ms, amount)` at a limit of 1000 per second. Returns the throttle times in ms.
    fn throttle_times(events: &[(u64, f64)]) -> Vec<u128> {
        let mut rate = SampledRate::default();
        let record = |(ms, amount): &(u64, f64)| {
            rate.record(*amount, WINDOWS, at(*ms));
            rate.throttle_time(0.0, 1000.0, WINDOWS, at(*ms)).as_millis()
        };
        events.iter().map(record).collect()
    }

    #[test]
    fn first_ten_windows_are_free_and_the_excess_is_throttled() {
        assert_eq!(throttle_times(&[(0, 10_000.0), (0, 5000.0)]), [0, 5000]);
    }

    #[test]
    fn span_grows_within_a_window_and_amounts_expire_after_all_windows() {
        let events = [(0, 15_000.0), (400, 0.0), (3000, 0.0), (10_500, 0.0), (11_399, 0.0), (11_400, 0.0)];
        assert_eq!(throttle_times(&events), [5000, 4600, 5000, 4500, 3601, 0]);
    }

    #[test]
    fn throttle_time_is_bounded() {
        assert_eq!(throttle_times(&[(0, 1e18)]), [THROTTLE_MAX.as_millis()]);
        assert_eq!([f64::INFINITY, f64::NAN].map(throttle_time), [THROTTLE_MAX, Duration::ZERO]);
    }

    #[test]
    fn steady_client_keeps_a_bounded_number_of_samples() {
        let mut rate = SampledRate::default();
        (0..100_000).step_by(7).for_each(|ms| rate.record(1.0, WINDOWS, at(ms)));
        assert!(rate.samples.len() <= 12, "{}", rate.samples.len());
    }
}
