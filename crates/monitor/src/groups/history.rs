//! The lag of a group over time: a thinned-out history for charts, and a trend for the diagnosis.

use std::time::Duration;

use ottla_reports::report::LagSample;

use super::group::TotalLag;

/// Number of samples that a history spans: an hour by default.
const SPAN_SAMPLES: usize = 720;
/// Maximum number of points of all groups together, at 32 bytes each, and the minimum for one group.
const POINTS_MAX: usize = 240_000;
const GROUP_POINTS_MIN: usize = 24;
/// Number of samples in a [`Block`]: a minute by default, which has two commits of Kafka Streams.
pub(super) const BLOCK_SAMPLES: u32 = 12;

/// The resolution of the histories in one sample.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    interval_ms: i64,
    points_max: usize,
}

impl Limits {
    pub fn new(interval: Duration, group_count: usize) -> Self {
        let points_max = (POINTS_MAX / group_count.max(1)).clamp(GROUP_POINTS_MIN, SPAN_SAMPLES);
        Self { interval_ms: millis(interval), points_max }
    }
}

/// The total lag over time. Of a run of samples with the same unread records it keeps the first and the
/// last, so that an idle group takes two points.
#[derive(Clone, Debug, Default)]
pub(super) struct History(Box<[Point]>);

#[derive(Clone, Copy, Debug)]
struct Point {
    at: i64,
    lag: u64,
    /// The timestamp of the oldest unread record, or `None` if there is none or it is unknown.
    oldest_at: Option<i64>,
}

impl Point {
    fn has_same_lag(&self, other: &Self) -> bool {
        (self.lag, self.oldest_at) == (other.lag, other.oldest_at)
    }

    fn sample(&self, at: i64) -> LagSample {
        let age_ms = if self.lag == 0 {
            Some(0)
        } else {
            self.oldest_at.map(|oldest_at| at.saturating_sub(oldest_at).max(0))
        };
        LagSample { at, lag: self.lag, lag_seconds: age_ms.map(|age_ms| age_ms as f64 / 1e3) }
    }
}

impl History {
    pub fn add(&mut self, at: i64, total: TotalLag, Limits { interval_ms, points_max }: Limits) {
        let Some(lag) = total.records else { return };
        let oldest_at = if lag > 0 { total.age_ms.map(|age_ms| at.saturating_sub(age_ms)) } else { None };
        let point = Point { at, lag, oldest_at };

        // After the wall clock was set back, later points would be out of order.
        let mut kept = &self.0[..self.0.partition_point(|earlier| earlier.at < at)];

        // The new point replaces the last one if that is less than a step after its predecessor, or if it
        // lies inside a run with the same lag. A step is the distance at which `points_max` points cover the
        // span, less half an interval as a tolerance.
        let step_ms = interval_ms * SPAN_SAMPLES.div_ceil(points_max) as i64 - interval_ms / 2;
        if let [earlier @ .., before, last] = kept
            && (last.at - before.at < step_ms || (before.has_same_lag(last) && last.has_same_lag(&point)))
        {
            kept = &kept[..earlier.len() + 1];
        }

        // One point before the span stays, because a run may start there.
        let first = kept
            .partition_point(|earlier| earlier.at <= at - interval_ms * SPAN_SAMPLES as i64)
            .saturating_sub(1);
        let first = first.max(kept.len().saturating_sub(points_max));
        self.0 = kept[first..].iter().copied().chain([point]).collect();
    }

    /// Returns the samples of the span, oldest first.
    pub fn samples(&self, interval: Duration) -> Vec<LagSample> {
        let interval_ms = millis(interval);
        let start = self.0.last().map_or(0, |last| last.at - interval_ms * SPAN_SAMPLES as i64);
        let mut samples = Vec::new();
        for (index, point) in self.0.iter().enumerate() {
            // A run with the same lag has only its first and its last point, so the samples in between are
            // restored.
            let next = self.0.get(index + 1).filter(|next| next.has_same_lag(point));
            let end = next.map_or(point.at, |next| (next.at - interval_ms / 2).max(point.at));
            let times = (point.at.max(start)..=end).step_by(interval_ms as usize);
            samples.extend(times.map(|at| point.sample(at)));
        }
        samples
    }
}

fn millis(interval: Duration) -> i64 {
    i64::from(u32::try_from(interval.as_millis()).unwrap_or(u32::MAX)).max(1)
}

/// The totals of consecutive samples.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Block {
    /// The time and the lag of the sample before its first one.
    pub start: (i64, u64),
    /// The smallest lag, which is the lag right after a commit.
    pub lag_min: u64,
    consumed: u64,
    produced: u64,
    sample_count: u32,
}

/// Changes per second.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Rates {
    pub lag: f64,
    pub consumed: f64,
    pub produced: f64,
}

/// The three last complete blocks and the current one. Samples with an unknown lag do not count.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Trend {
    /// Oldest first.
    blocks: [Block; 4],
    /// The time and the lag of the last sample.
    last: Option<(i64, u64)>,
}

impl Trend {
    /// Adds a sample, with the offsets that were consumed and produced since the last one.
    pub fn add(&mut self, at: i64, lag: Option<u64>, consumed: u64, produced: u64) {
        let Some(last) = self.last else {
            self.last = lag.map(|lag| (at, lag));
            return;
        };

        if self.blocks[3].sample_count == BLOCK_SAMPLES {
            self.blocks.rotate_left(1);
            self.blocks[3] = Block::default();
        }

        let block = &mut self.blocks[3];
        block.consumed = block.consumed.saturating_add(consumed);
        block.produced = block.produced.saturating_add(produced);

        // A sample with an unknown lag adds its offsets to the block, but does not count toward its length.
        let Some(lag) = lag else { return };
        if block.sample_count == 0 {
            block.start = last;
            block.lag_min = lag;
        }
        block.lag_min = block.lag_min.min(lag);
        block.sample_count += 1;
        self.last = Some((at, lag));
    }

    /// Returns the rates over the current block and up to `complete_count` blocks before it.
    pub fn rates(&self, complete_count: usize) -> Option<Rates> {
        let blocks =
            || self.blocks.iter().rev().take(complete_count + 1).filter(|block| block.sample_count > 0);
        let (start_at, start_lag) = blocks().next_back()?.start;
        let (end_at, end_lag) = self.last?;
        let seconds = Some((end_at - start_at) as f64 / 1e3).filter(|seconds| *seconds > 0.0)?;

        Some(Rates {
            lag: (end_lag as f64 - start_lag as f64) / seconds,
            consumed: blocks().map(|block| block.consumed as f64).sum::<f64>() / seconds,
            produced: blocks().map(|block| block.produced as f64).sum::<f64>() / seconds,
        })
    }

    /// Returns the oldest block if the group has made progress in each complete block, and the smallest lag
    /// has still grown from each to the next. Unlike the lag itself, that does not vary with the commits.
    pub fn falling_behind_since(&self) -> Option<&Block> {
        let [first, second, third, current] = &self.blocks;
        let is_consuming =
            [first, second, third].iter().all(|block| block.sample_count > 0 && block.consumed > 0);
        let is_growing = first.lag_min < second.lag_min && second.lag_min < third.lag_min;
        (is_consuming && is_growing && third.lag_min <= current.lag_min).then_some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(5);

    /// Returns the history after two hours in which `lag_of` gives the lag of each sample.
    fn history(group_count: usize, lag_of: impl Fn(i64) -> u64) -> History {
        let mut history = History::default();
        for sample in 1..=1_440 {
            let total = TotalLag { records: Some(lag_of(sample)), age_ms: Some(sample * 5_000) };
            history.add(sample * 5_000, total, Limits::new(INTERVAL, group_count));
        }
        history
    }

    #[test]
    fn idle_group_takes_two_points_and_reports_the_whole_hour() {
        let history = history(1, |_| 7);
        let samples = history.samples(INTERVAL);
        assert_eq!((history.0.len(), samples.len()), (2, 721));
        assert_eq!(samples[0], LagSample { at: 3_600_000, lag: 7, lag_seconds: Some(3_600.0) });
    }

    #[test]
    fn histories_of_many_groups_are_thinned_out_and_end_with_the_last_sample() {
        for (group_count, point_count) in [(1, 721), (10_000, 25)] {
            let history = history(group_count, i64::unsigned_abs);
            let samples = history.samples(INTERVAL);
            assert_eq!((history.0.len(), samples.last().unwrap().lag), (point_count, 1_440));
            assert!(samples[0].at <= 3_750_000, "{samples:?}");
        }
    }
}
