//! The traffic of the last hour, and the start of the window for quantiles and rates.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_broker::metrics::{ApiMetrics, Histogram, RequestKind};
use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Timestamp;
use ottla_reports::report::{HistoryQuery, Latency, NodeReport, Sample};

use crate::counters::{Counters, Reading};
use crate::sources::Sources;
use crate::viewer::Viewer;
use crate::{Monitor, process};

/// The time that the history covers, in milliseconds.
const HISTORY_MS: i64 = 3_600_000;
/// Maximum number of samples in the history. With a short interval, each of them spans several intervals.
const SAMPLES_MAX: i64 = 720;
/// Minimum length of the window for quantiles and rates. It grows to twice this length, and then shrinks.
const WINDOW_MIN: Duration = Duration::from_secs(30);

/// The node's counters and their recent past.
pub(crate) struct Traffic {
    pub counters: Counters,
    /// The start of the process.
    pub started_at: Timestamp,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The reading at the end of the last interval.
    previous: Arc<Reading>,
    latest: Option<Sample>,
    history: VecDeque<Sample>,
    /// The reading at the end of the last sample of `history`.
    history_end: Arc<Reading>,
    /// The reading at the start of the window, and the one that replaces it next.
    window: [Arc<Reading>; 2],
}

impl Traffic {
    pub fn new(sources: &Sources) -> Self {
        let now = sources.host.now();
        let started_at = Timestamp(now.wall.0 - (now.mono.0 / 1_000_000).cast_signed());
        Self { counters: Counters::new(sources), started_at, state: Mutex::default() }
    }

    /// Takes a sample at each multiple of the interval on the wall clock, until the future is dropped.
    pub async fn run(&self, sources: &Sources) {
        let interval_ms = i64::try_from(sources.config.monitor.interval.as_millis()).unwrap_or(1).max(1);
        loop {
            let now = sources.host.now().wall.0;
            let at = now - now.rem_euclid(interval_ms) + interval_ms;
            tokio::time::sleep(Duration::from_millis((at - now).unsigned_abs())).await;
            let reading = Arc::new(self.counters.read(sources).await);
            self.state().push(reading, at, interval_ms, sources.shard_count);
        }
    }

    /// Returns the reading at the start of the window for quantiles and rates.
    pub fn window_start(&self) -> Arc<Reading> {
        Arc::clone(&self.state().window[0])
    }

    /// Returns the share of the last interval in which the shards were working, from 0 to 1.
    pub fn busy_ratio(&self) -> f64 {
        self.state().latest.as_ref().map_or(0.0, |sample| sample.busy_ratio)
    }

    pub fn node(&self, monitor: &Monitor, viewer: &Viewer<'_>) -> Result<NodeReport, ErrorCode> {
        viewer.check_cluster(AclOperation::Describe)?;
        let resident_bytes = process::memory_bytes().map_or(0, |(resident, _)| resident);
        let state = self.state();
        Ok(NodeReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            started_at: self.started_at.0,
            shard_count: u16::try_from(monitor.sources.shard_count).unwrap_or(u16::MAX),
            resident_bytes,
            connection_count: state
                .previous
                .total
                .listeners
                .values()
                .map(|listener| listener.open_count())
                .sum(),
            latest: state.latest.clone(),
        })
    }

    pub fn history(&self, viewer: &Viewer<'_>, query: &HistoryQuery) -> Result<Vec<Sample>, ErrorCode> {
        viewer.check_cluster(AclOperation::Describe)?;
        Ok(self.state().history.iter().filter(|sample| sample.at > query.after).cloned().collect())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Adds the reading at the end of an interval, which is at the Unix time `at` in milliseconds.
    fn push(&mut self, reading: Arc<Reading>, at: i64, interval_ms: i64, shard_count: usize) {
        self.latest = Some(sample(&self.previous, &reading, at, shard_count));

        // The history gets one sample for each step. A step is the smallest multiple of the interval with
        // which `SAMPLES_MAX` samples cover `HISTORY_MS`.
        let step_ms = (HISTORY_MS / SAMPLES_MAX + interval_ms - 1) / interval_ms * interval_ms;
        let step_end = at - at.rem_euclid(step_ms);

        // Samples after `step_end` remain from before the wall clock was set back.
        self.history.retain(|sample| step_end - HISTORY_MS < sample.at && sample.at <= step_end);
        if self.history.back().is_none_or(|last| last.at < step_end) {
            self.history.push_back(sample(&self.history_end, &reading, step_end, shard_count));
            self.history_end = Arc::clone(&reading);
        }

        if reading.at.since(self.window[1].at) >= WINDOW_MIN {
            self.window = [Arc::clone(&self.window[1]), Arc::clone(&reading)];
        }
        self.previous = reading;
    }
}

/// Returns the traffic between two readings.
fn sample(start: &Reading, end: &Reading, at: i64, shard_count: usize) -> Sample {
    let seconds = end.at.since(start.at).as_secs_f64().max(0.001);
    let rate = |count: fn(&Reading) -> u64| count(end).saturating_sub(count(start)) as f64 / seconds;

    let latency = |api, time: fn(&ApiMetrics) -> &Histogram| {
        let [start, end] =
            [start, end].map(|reading| reading.total.requests.kinds.get(&RequestKind::of(api)));
        let recent = time(end?).since(start.map_or(&Histogram::default(), |start| time(start)));
        let p50_ms = recent.quantile_ms(0.5);
        let p99_ms = recent.quantile_ms(0.99);
        (recent.count() > 0).then_some(Latency { p50_ms, p99_ms })
    };

    // The controller shard counts only on a node without data shards.
    let shards = end.shards.iter().take(shard_count.max(1)).enumerate();
    let busy = shards.map(|(index, shard)| {
        let before = start.shards.get(index).map_or(Duration::ZERO, |earlier| earlier.busy_time);
        let ratio = shard.busy_time.saturating_sub(before).as_secs_f64() / seconds;

        // A blocked shard has no new reading, and would otherwise look idle.
        if shard.is_blocked { 1.0 } else { ratio.min(1.0) }
    });

    Sample {
        at,
        bytes_in_rate: rate(|reading| reading.total.traffic.bytes_in),
        bytes_out_rate: rate(|reading| reading.total.traffic.bytes_out),
        records_in_rate: rate(|reading| reading.total.traffic.messages_in),
        request_rate: rate(|reading| {
            reading.total.requests.kinds.values().flat_map(|metrics| metrics.versions.values()).sum()
        }),
        failure_rate: rate(|reading| reading.total.failures.failed()),
        ordinary_error_rate: rate(|reading| reading.total.failures.ordinary),
        produce: latency(ApiKey::Produce, |metrics| &metrics.total_time),
        fetch: latency(ApiKey::Fetch, |metrics| &metrics.local_time),
        busy_ratio: busy.sum::<f64>() / shard_count.max(1) as f64,
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::time::Monotonic;

    use super::*;
    use crate::counters::ShardReading;

    /// Returns the reading of a node that receives 1,000 bytes per second.
    fn reading(ms: i64) -> Arc<Reading> {
        let mut reading = Reading { at: Monotonic(ms.unsigned_abs() * 1_000_000), ..Reading::default() };
        reading.total.traffic.bytes_in = ms.unsigned_abs();
        Arc::new(reading)
    }

    #[test]
    fn history_covers_one_hour_with_at_most_720_aligned_samples() {
        for (interval_ms, step_ms) in [(1_000, 5_000), (3_000, 6_000), (5_000, 5_000), (60_000, 60_000)] {
            let mut state = State::default();
            for at in (1..=2 * HISTORY_MS / interval_ms).map(|index| index * interval_ms) {
                state.push(reading(at), at, interval_ms, 1);
            }
            let samples: Vec<_> = state.history.iter().map(|it| (it.at, it.bytes_in_rate)).collect();
            let expected = (1..=HISTORY_MS / step_ms).map(|index| (HISTORY_MS + index * step_ms, 1000.0));
            assert_eq!(samples, expected.collect::<Vec<_>>(), "{interval_ms}");
            let window = state.previous.at.since(state.window[0].at);
            assert!((WINDOW_MIN..=2 * WINDOW_MIN).contains(&window), "{window:?}");
        }
    }

    #[test]
    fn history_stays_sorted_when_the_wall_clock_is_set_back() {
        let mut state = State::default();
        for (mono, wall) in [(5_000, 50_000), (10_000, 55_000), (15_000, 60_000), (20_000, 50_000)] {
            state.push(reading(mono), wall, 5_000, 1);
        }
        state.push(reading(25_000), 55_000, 5_000, 1);
        assert_eq!(state.history.iter().map(|it| it.at).collect::<Vec<_>>(), [50_000, 55_000]);
    }

    #[test]
    fn blocked_shard_counts_as_busy_and_controller_shard_does_not_count() {
        let shard = |ms, is_blocked| ShardReading {
            busy_time: Duration::from_millis(ms),
            is_blocked,
            ..ShardReading::default()
        };
        let shards = vec![shard(500, false), shard(0, true), shard(1_000, false)];
        let end = Reading { at: Monotonic(1_000_000_000), shards, ..Reading::default() };
        assert_eq!(sample(&Reading::default(), &end, 0, 2).busy_ratio, 0.75);
    }
}
