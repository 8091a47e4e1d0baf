//! A histogram of durations with fixed buckets.

use std::time::Duration;

/// The bounds within one power of ten, in hundredths. They include Prometheus' usual 1, 2.5 and 5.
const STEPS: [u64; 10] = [100, 125, 150, 200, 250, 300, 400, 500, 600, 800];

/// Number of buckets: one for zero, and eight powers of ten from a microsecond on.
const BUCKET_COUNT: usize = 2 + 8 * STEPS.len();

/// The inclusive upper bound of each bucket, in nanoseconds. The last bucket also takes longer durations.
const BOUNDS: [u64; BUCKET_COUNT] = {
    let mut bounds = [0; BUCKET_COUNT];
    let mut index = 0;
    while index + 1 < BUCKET_COUNT {
        bounds[index + 1] = STEPS[index % STEPS.len()] * 10u64.pow(1 + (index / STEPS.len()) as u32);
        index += 1;
    }
    bounds
};

/// The distribution of a duration. From 1 µs to 100 s, a quantile is off by at most a third.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram {
    counts: [u64; BUCKET_COUNT],
    /// The sum in nanoseconds. Thousands of concurrent long polls would overflow 64 bits within weeks.
    sum: u128,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: [0; BUCKET_COUNT], sum: 0 }
    }
}

impl Histogram {
    /// Adds one measurement.
    pub fn record(&mut self, duration: Duration) {
        if duration.is_zero() {
            self.counts[0] += 1;
            return;
        }

        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.counts[BOUNDS[..BUCKET_COUNT - 1].partition_point(|bound| *bound < nanos)] += 1;
        self.sum += u128::from(nanos);
    }

    /// Adds the measurements of `other`.
    pub fn add(&mut self, other: &Self) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, other)| *count += other);
        self.sum += other.sum;
    }

    /// Returns the measurements that were added after `earlier`, a previous state of this histogram.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let counts = std::array::from_fn(|index| self.counts[index].saturating_sub(earlier.counts[index]));
        Self { counts, sum: self.sum.saturating_sub(earlier.sum) }
    }

    /// Returns the number of measurements.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the sum of the measurements in seconds.
    #[must_use]
    pub fn sum_seconds(&self) -> f64 {
        self.sum as f64 / 1e9
    }

    /// Returns the number of measurements up to `bound`. It is exact for 1, 2.5 and 5 times a power of ten,
    /// from 1 µs to 50 s.
    #[must_use]
    pub fn count_up_to(&self, bound: Duration) -> u64 {
        self.counts[..BOUNDS.partition_point(|own| u128::from(*own) <= bound.as_nanos())].iter().sum()
    }

    /// Returns the quantile of `rank`, from 0 to 1, in milliseconds, or 0 without measurements. The value is
    /// interpolated within its bucket.
    #[must_use]
    pub fn quantile_ms(&self, rank: f64) -> f64 {
        // `rest` is the number of measurements up to the quantile that the earlier buckets do not have.
        let mut rest = rank * self.count() as f64;
        for (index, count) in self.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            let count = *count as f64;
            if rest <= count {
                let lower = BOUNDS[index.saturating_sub(1)] as f64;
                let upper = BOUNDS[index] as f64;
                return (lower + (upper - lower) * rest / count).round() / 1e6;
            }
            rest -= count;
        }
        0.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(micros: impl IntoIterator<Item = u64>) -> Histogram {
        let mut histogram = Histogram::default();
        micros.into_iter().for_each(|micros| histogram.record(Duration::from_micros(micros)));
        histogram
    }

    #[test]
    fn quantiles_of_a_uniform_distribution_are_interpolated() {
        let histogram = of(1..=10_000);
        assert_eq!([0.5, 0.75, 0.99].map(|rank| histogram.quantile_ms(rank)), [5.0, 7.5, 9.9]);
        assert_eq!((histogram.count(), histogram.sum_seconds()), (10_000, 50.005));
        assert_eq!(histogram.count_up_to(Duration::from_micros(2_500)), 2_500);
    }

    #[test]
    fn zero_is_exact_and_long_durations_go_into_the_last_bucket() {
        assert_eq!([of([]).quantile_ms(0.5), of([0, 0]).quantile_ms(0.999)], [0.0, 0.0]);
        let mut histogram = Histogram::default();
        histogram.record(Duration::MAX);
        assert_eq!((histogram.quantile_ms(1.0), histogram.count_up_to(Duration::from_secs(50))), (1e5, 0));
    }

    #[test]
    fn since_undoes_add() {
        let mut both = of([5, 70]);
        both.add(&of([900]));
        assert_eq!(both.since(&of([5, 70])), of([900]));
    }
}
