//! The times at which the passes of a shard's scrubber begin.
//!
//! The wall clock is used only to learn, after a restart, how long ago the last pass began. A wrong clock can
//! thus make one pass early, or late by at most one interval.

use std::time::Duration;

use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::Offset;
use ottla_storage::scrub_progress::{Pass, PassPosition, ScrubProgress};

/// The passes of a shard's scrubber, and the time since the latest one began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScrubSchedule {
    /// The last pass and the current one. The `duration` of the current one is outdated here, and
    /// [`Self::progress`] computes it.
    progress: ScrubProgress,
    /// The time from the start of the latest pass to `measured_at`, or `Duration::MAX` if it is unknown.
    age: Duration,
    measured_at: Monotonic,
}

impl ScrubSchedule {
    /// Returns the passes, with the duration that the current one has at `now`.
    #[must_use]
    pub fn progress(&self, now: Monotonic) -> ScrubProgress {
        let mut progress = self.progress.clone();
        if let Some((pass, _)) = &mut progress.current {
            pass.duration = self.age.saturating_add(now.since(self.measured_at));
        }
        progress
    }

    /// Continues from the stored `progress`.
    pub(super) fn resume(progress: ScrubProgress, now: Now) -> Self {
        // A pass in progress does not count the time for which the broker was down. If there was no pass, or
        // the clock has gone back, the next one is due at once.
        let age = match (&progress.current, &progress.last) {
            (Some((current, _)), _) => current.duration,
            (None, Some(last)) if last.started_at <= now.wall => {
                Duration::from_millis(now.wall.0.abs_diff(last.started_at.0))
            }
            (None, _) => Duration::MAX,
        };
        Self { progress, age, measured_at: now.mono }
    }

    /// Returns the time from which there is a pass to work on.
    pub(super) fn due_at(&self, interval: Duration) -> Monotonic {
        if self.progress.current.is_some() {
            return self.measured_at;
        }
        self.measured_at + interval.saturating_sub(self.age)
    }

    /// Returns the pass in progress and its position. Begins a pass if there is none.
    pub(super) fn get_or_begin_pass(&mut self, now: Now) -> &mut (Pass, PassPosition) {
        if self.progress.current.is_none() {
            self.age = Duration::ZERO;
            self.measured_at = now.mono;
        }

        self.progress.current.get_or_insert_with(|| {
            let pass = Pass {
                started_at: now.wall,
                duration: Duration::ZERO,
                verified_size: 0,
                skipped_count: 0,
                failed_count: 0,
            };
            (pass, PassPosition { topic: "".into(), partition: 0, offset: Offset::ZERO })
        })
    }

    /// Ends the pass in progress. Panics if there is none.
    pub(super) fn end_pass(&mut self, now: Monotonic) {
        let (pass, _) = self.progress(now).current.expect("a pass is in progress");
        self.progress = ScrubProgress { last: Some(pass), current: None };
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::time::Timestamp;

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(100);

    fn mono(seconds: u64) -> Monotonic {
        Monotonic(0) + Duration::from_secs(seconds)
    }

    fn start_at(wall_seconds: i64) -> Now {
        Now { wall: Timestamp(wall_seconds * 1000), ..Now::default() }
    }

    #[test]
    fn next_pass_is_due_within_one_interval_whatever_the_clock_shows() {
        let mut schedule = ScrubSchedule::resume(ScrubProgress::default(), start_at(1000));
        assert_eq!(schedule.due_at(INTERVAL), mono(0));
        schedule.get_or_begin_pass(start_at(1000));
        schedule.end_pass(mono(10));
        assert_eq!(schedule.due_at(INTERVAL), mono(100));

        for (wall_seconds, due_seconds) in [(1030, 70), (5000, 0), (999, 0)] {
            let resumed = ScrubSchedule::resume(schedule.progress(mono(10)), start_at(wall_seconds));
            assert_eq!(resumed.due_at(INTERVAL), mono(due_seconds));
        }
    }

    #[test]
    fn duration_of_a_pass_excludes_downtime() {
        let mut schedule = ScrubSchedule::resume(ScrubProgress::default(), start_at(0));
        schedule.get_or_begin_pass(start_at(0));
        let resumed = ScrubSchedule::resume(schedule.progress(mono(10)), start_at(5000));
        assert_eq!(resumed.progress(mono(5)).current.unwrap().0.duration, Duration::from_secs(15));
    }
}
