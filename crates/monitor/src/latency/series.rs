//! The decision whether a latency is far above its usual value.

use std::collections::VecDeque;

/// Factor by which a slow value exceeds the usual one.
const SLOW_FACTOR: f64 = 5.0;
/// Number of latest values that are judged, and the number of them that must be slow. One pause or one leader
/// change affects fewer.
const RECENT_COUNT: usize = 6;
const SLOW_COUNT_MIN: usize = 4;
/// Number of consecutive samples without a value after which the latest values are outdated.
const IDLE_SAMPLES_MAX: u32 = 6;
/// Minimum and maximum number of values whose median is the usual one.
const BASELINE_COUNT_MIN: usize = 3;
const BASELINE_COUNT_MAX: usize = 720;
/// Number of samples after which a lasting change is accepted as usual: a day by default.
const RELEARN_SAMPLES: u32 = 17_280;

/// The range of the limit above which a value is slow, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// The latency up to which no value is slow.
    pub floor_ms: f64,
    /// The latency above which every value is slow, even if it has always been so.
    pub ceiling_ms: f64,
}

/// One latency over time, with at most one value for each sample.
#[derive(Debug, Default)]
pub(super) struct Series {
    /// The latest values, oldest first.
    recent: VecDeque<Value>,
    /// The latest values that were not slow, so that an incident does not become the usual state.
    baseline_ms: VecDeque<f64>,
    idle_samples: u32,
    slow_samples: u32,
}

#[derive(Clone, Copy, Debug)]
struct Value {
    ms: f64,
    is_slow: bool,
}

impl Series {
    /// Adds a sample. It has no value if nothing was measured.
    pub fn push(&mut self, value_ms: Option<f64>, bounds: Bounds) {
        let Some(ms) = value_ms else {
            self.idle_samples = self.idle_samples.saturating_add(1);
            if self.idle_samples >= IDLE_SAMPLES_MAX {
                self.recent.clear();
            }
            return;
        };
        self.idle_samples = 0;

        let relative_limit_ms = self.usual_ms().map_or(f64::INFINITY, |usual_ms| usual_ms * SLOW_FACTOR);
        let is_slow = ms > relative_limit_ms.clamp(bounds.floor_ms, bounds.ceiling_ms);
        self.recent.push_back(Value { ms, is_slow });
        if self.recent.len() > RECENT_COUNT {
            self.recent.pop_front();
        }

        if !is_slow {
            self.baseline_ms.push_back(ms);
        }
        if self.baseline_ms.len() > BASELINE_COUNT_MAX {
            self.baseline_ms.pop_front();
        }

        self.slow_samples = if self.is_slow() { self.slow_samples.saturating_add(1) } else { 0 };
        if self.slow_samples == RELEARN_SAMPLES {
            self.baseline_ms.clear();
        }
    }

    pub fn is_slow(&self) -> bool {
        self.recent.iter().filter(|value| value.is_slow).count() >= SLOW_COUNT_MIN
    }

    /// Returns the median of the latest values, or `None` if the series is idle.
    pub fn current_ms(&self) -> Option<f64> {
        median(self.recent.iter().map(|value| value.ms).collect())
    }

    /// Returns the usual value, or `None` if too few are known.
    pub fn usual_ms(&self) -> Option<f64> {
        if self.baseline_ms.len() < BASELINE_COUNT_MIN {
            return None;
        }
        median(self.baseline_ms.iter().copied().collect())
    }
}

/// Returns the middle value, or the upper of the two middle ones.
pub(super) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict after runs of samples, each with its length and its value.
    fn is_slow_after(runs: &[(u32, Option<f64>)]) -> bool {
        let mut series = Series::default();
        for &(count, value_ms) in runs {
            for _ in 0..count {
                series.push(value_ms, Bounds { floor_ms: 100.0, ceiling_ms: 500.0 });
            }
        }
        series.is_slow()
    }

    #[test]
    fn slow_value_exceeds_the_floor_and_the_usual_value_or_else_the_ceiling() {
        assert!(is_slow_after(&[(5, Some(1.0)), (4, Some(200.0))]));
        assert!(!is_slow_after(&[(5, Some(1.0)), (9, Some(90.0))]));
        assert!(!is_slow_after(&[(5, Some(60.0)), (9, Some(200.0))]));
        assert!(!is_slow_after(&[(9, Some(400.0))]));
        assert!(is_slow_after(&[(4, Some(600.0))]));
    }

    #[test]
    fn spike_is_ignored_and_incident_ends_with_fast_or_no_traffic() {
        assert!(!is_slow_after(&[(5, Some(1.0)), (3, Some(9_000.0))]));
        assert!(!is_slow_after(&[(9, Some(600.0)), (3, Some(1.0))]));
        assert!(!is_slow_after(&[(9, Some(600.0)), (6, None)]));
    }

    #[test]
    fn rare_requests_are_judged_too() {
        assert!(is_slow_after(&[(1, Some(600.0)), (2, None)].repeat(4)));
    }

    #[test]
    fn incident_becomes_usual_only_after_a_day() {
        assert!(is_slow_after(&[(5, Some(1.0)), (RELEARN_SAMPLES, Some(200.0))]));
        assert!(!is_slow_after(&[(5, Some(1.0)), (RELEARN_SAMPLES + 9, Some(200.0))]));
    }
}
