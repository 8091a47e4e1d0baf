//! The forecast of the time at which a disk is full.
//!
//! Free space is a sawtooth: producers lower it steadily, and retention raises it in steps. The forecast
//! therefore follows the troughs. It divides the samples into buckets, and keeps each bucket's minimum:
//!
//! * The minimum must have fallen in each of the last buckets, and the smallest fall gives the rate. A burst
//!   lowers only one or two of them.
//! * It must also be lower than every earlier trough, so that a tooth longer than those buckets does not
//!   count once the history has a complete one.

use std::collections::VecDeque;

use ottla_protocol::time::Monotonic;

/// Number of samples in a bucket. Two buckets cover one default `log.retention.check.interval.ms`.
const BUCKET_SAMPLES: u32 = 30;
/// Number of consecutive falls that make a trend.
const TREND_FALLS: usize = 3;
/// Maximum number of buckets: one day at the default interval.
const BUCKETS_MAX: usize = 576;
/// An earlier trough with less than this part of the disk free was an emergency, and does not show that the
/// same level is harmless now.
const EMERGENCY_DIVISOR: u64 = 10;

/// The recent free space of one file system.
#[derive(Debug, Default)]
pub(super) struct Forecast {
    /// The size of the file system, in bytes.
    total: u64,
    /// The end time and the minimum of each complete bucket, oldest first.
    buckets: VecDeque<(Monotonic, u64)>,
    /// The sample count and the minimum of the current bucket.
    current: Option<(u32, u64)>,
}

impl Forecast {
    /// Adds a sample. A resized file system starts a new history.
    pub fn record(&mut self, at: Monotonic, total: u64, free: u64) {
        // The size that ZFS and Btrfs report varies a little.
        if total.abs_diff(self.total) > self.total / 20 {
            *self = Self { total, ..Self::default() };
        }

        let (count, minimum) =
            self.current.take().map_or((1, free), |(count, min)| (count + 1, min.min(free)));
        if count < BUCKET_SAMPLES {
            self.current = Some((count, minimum));
            return;
        }

        if self.buckets.len() == BUCKETS_MAX {
            self.buckets.pop_front();
        }
        self.buckets.push_back((at, minimum));
    }

    /// Returns the bytes per second by which the free space keeps shrinking, or `None` if it does not.
    pub fn shrink_rate(&self) -> Option<f64> {
        let first = self.buckets.len().checked_sub(TREND_FALLS + 1)?;
        let &(_, latest) = self.buckets.back()?;

        // Retention has recovered from an earlier trough that was at least as low, so the fall may be just
        // another tooth. A trough is a bucket whose successor is not lower.
        let earlier = self.buckets.range(..first).zip(self.buckets.iter().skip(1));
        let mut troughs = earlier
            .filter(|((_, minimum), (_, next_minimum))| minimum <= next_minimum)
            .map(|((_, minimum), _)| *minimum);
        if troughs.any(|minimum| (self.total / EMERGENCY_DIVISOR..=latest).contains(&minimum)) {
            return None;
        }

        // The rate is the smallest of the last falls. It is 0 if one of those buckets has not fallen.
        let pairs = self.buckets.range(first..).zip(self.buckets.range(first + 1..));
        let rates = pairs.map(|(&(start, before), &(end, after))| {
            before.saturating_sub(after) as f64 / end.since(start).as_secs_f64().max(0.001)
        });
        rates.reduce(f64::min).filter(|rate| *rate > 0.0)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const TOTAL: u64 = 1_000_000;

    /// Returns the rate after each of `count` samples, which are one second apart.
    fn rates(count: u64, free_at: impl Fn(u64) -> u64) -> Vec<Option<f64>> {
        let mut forecast = Forecast::default();
        let record = |second| {
            forecast.record(Monotonic(0) + Duration::from_secs(second), TOTAL, free_at(second));
            forecast.shrink_rate()
        };
        (0..count).map(record).collect()
    }

    #[test]
    fn steady_writer_has_its_rate_after_four_buckets_and_none_once_it_stops() {
        let rates = rates(300, |second| 900_000 - 100 * second.min(200));
        assert_eq!([rates[118], rates[119], rates[200], rates[240]], [None, Some(100.0), Some(100.0), None]);
    }

    #[test]
    fn burst_has_no_rate() {
        for start in 100..130 {
            let rates = rates(400, |second| 900_000 - 10_000 * (second.clamp(start, start + 30) - start));
            assert!(rates.iter().all(Option::is_none), "a burst at {start}");
        }
    }

    #[test]
    fn sawtooth_of_retention_has_no_rate() {
        for phase in 0..60 {
            let rates = rates(600, |second| 900_000 - 1_000 * ((second + phase) % 60));
            assert!(rates.iter().all(Option::is_none), "phase {phase}");
        }
    }

    #[test]
    fn long_sawtooth_has_no_rate_after_its_first_tooth() {
        let rates = rates(3_000, |second| 900_000 - 100 * (second % 600));
        assert!(rates[630..].iter().all(Option::is_none));
    }

    #[test]
    fn disk_that_was_nearly_full_has_a_rate_when_it_fills_again() {
        let rates = rates(1_200, |second| 900_000 - 1_000 * (second % 900));
        assert_eq!(rates[1_199], Some(1_000.0));
    }
}
