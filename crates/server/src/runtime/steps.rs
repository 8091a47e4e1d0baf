//! The duration of a shard's steps.
//!
//! A *step* is work that a shard's thread does without interruption: one request, one input, the end of a
//! round, or one poll of a connection. Everything else on the shard waits for it. Steps are timed by the
//! monotonic clock, so they include waits for the disk and for a CPU.

use std::time::Duration;

use ottla_broker::log_throttle::LogThrottle;
use ottla_broker::request::ShardId;
use ottla_broker::shard::ShardInput;
use ottla_broker::shard::job::JobDone;
use ottla_protocol::time::Monotonic;

/// Minimum duration of a step that is logged as a warning, and at the level `debug`.
const SLOW_STEP: Duration = Duration::from_secs(1);
const LONG_STEP: Duration = Duration::from_millis(20);
/// Minimum time for which a step counts as recent, so that a scrape in each minute misses none.
const PERIOD: Duration = Duration::from_secs(60);

/// The longest recent step of one shard, and the log of its slow steps.
pub(super) struct Steps {
    shard: ShardId,
    /// The longest step of the previous period, and of the current one.
    longest: [Duration; 2],
    period_end: Monotonic,
    /// The end of the latest slow step.
    slow_until: Monotonic,
    throttle: LogThrottle,
}

impl Steps {
    pub(super) fn new(shard: ShardId) -> Self {
        Self {
            shard,
            longest: [Duration::ZERO; 2],
            period_end: Monotonic(0),
            slow_until: Monotonic(0),
            throttle: LogThrottle::default(),
        }
    }

    /// Records a step. `name` is called only to log it. The poll of a connection contains other steps, and is
    /// logged only if none of them was slow.
    pub(super) fn record(&mut self, start: Monotonic, end: Monotonic, name: impl FnOnce() -> &'static str) {
        let duration = end.since(start);
        self.rotate(end);
        self.longest[1] = self.longest[1].max(duration);

        // A slow step that ended after `start` was a part of this one, and has been reported already.
        let is_slow = duration >= SLOW_STEP;
        let contains_slow_step = self.slow_until > start;
        if is_slow {
            self.slow_until = end;
        }

        if is_slow
            && !contains_slow_step
            && let Some(suppressed) = self.throttle.allow(end)
        {
            let shard = self.shard.0;
            let step = name();
            let duration_ms = duration.as_millis();
            tracing::warn!(
                shard,
                step,
                duration_ms,
                suppressed,
                "slow step; the shard's requests were delayed"
            );
        } else if duration >= LONG_STEP {
            tracing::debug!(
                shard = self.shard.0,
                step = name(),
                duration_ms = duration.as_millis(),
                "long step"
            );
        }
    }

    /// Returns the duration of the longest step that has ended in the last one to two [`PERIOD`]s.
    pub(super) fn longest(&mut self, now: Monotonic) -> Duration {
        self.rotate(now);
        self.longest[0].max(self.longest[1])
    }

    /// Starts a new period if the current one has ended. After a whole period without steps, both are empty.
    fn rotate(&mut self, now: Monotonic) {
        if now >= self.period_end + PERIOD {
            self.longest = [Duration::ZERO; 2];
            self.period_end = now + PERIOD;
        } else if now >= self.period_end {
            self.longest = [self.longest[1], Duration::ZERO];
            self.period_end = self.period_end + PERIOD;
        }
    }
}

/// Returns the name of the step that handles `input`.
pub(super) fn name_of(input: &ShardInput) -> &'static str {
    match input {
        ShardInput::Publish { .. } => "metadata change",
        ShardInput::NodeResponse(_) | ShardInput::ProducerIds(_) | ShardInput::Session(_) => {
            "message from the control plane"
        }
        ShardInput::JobDone(JobDone::Flushed { .. }) => "result of a flush",
        ShardInput::JobDone(JobDone::Cleaned { .. }) => "result of a compaction",
        ShardInput::JobDone(JobDone::Copied { .. }) => "result of a replica copy",
        ShardInput::JobDone(JobDone::Load { .. }) => "loading of a coordinator",
        ShardInput::JobDone(_) => "result of a job",
        ShardInput::PeerResponse(_) => "response from another broker",
        ShardInput::LogDirFailed { .. } | ShardInput::LogDirStalled { .. } => "failure of a log directory",
        ShardInput::FromShard(_) => "message from another shard",
        ShardInput::ConnectionHalfClosed(_) | ShardInput::ConnectionClosed(_) => "end of a connection",
        ShardInput::Tick => "timers and periodic tasks",
        ShardInput::Stop => "shutdown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic(0) + Duration::from_millis(ms)
    }

    #[test]
    fn longest_step_is_reported_for_one_to_two_minutes() {
        let mut steps = Steps::new(ShardId(0));
        for (start, end) in [(0, 1), (59_000, 59_030), (59_500, 59_502), (61_000, 61_007)] {
            steps.record(at(start), at(end), || unreachable!("no step is slow"));
        }
        let longest =
            [62_000, 119_999, 120_000, 179_999, 180_000].map(|ms| steps.longest(at(ms)).as_millis());
        assert_eq!(longest, [30, 30, 7, 7, 0]);
        steps.record(at(180_000), at(180_005), || unreachable!("no step is slow"));
        assert_eq!(steps.longest(at(900_000)), Duration::ZERO);
    }

    #[test]
    fn slow_step_is_logged_once_per_interval_and_without_the_step_that_contains_it() {
        let mut steps = Steps::new(ShardId(0));
        let mut logged = Vec::new();
        for (start, end, name) in [
            (0, 999, "fast"),
            (1_000, 2_000, "first"),
            (2_000, 4_000, "throttled"),
            (20_001, 21_001, "request"),
            (20_000, 40_000, "connection of the request"),
            (40_000, 41_000, "connection"),
        ] {
            steps.record(at(start), at(end), || {
                logged.push(name);
                name
            });
        }
        assert_eq!(logged, ["first", "request", "connection"]);
    }
}
