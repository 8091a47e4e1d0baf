//! The recent rates of each topic, for the charts of its page.
//!
//! A sample holds only the topics that had traffic. With many such topics the history gets shorter, so its
//! memory is bounded, and no topic is left out.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::TopicId;
use ottla_reports::report::{TopicHistoryQuery, TopicSample};

use crate::Monitor;
use crate::viewer::Viewer;

/// Number of the monitor's intervals between two samples.
const STEP_INTERVALS: u32 = 3;
/// Maximum number of samples. They cover an hour with the default interval.
const SAMPLES_MAX: usize = 240;
/// Maximum number of [`Rates`] in all samples, about 8 MiB. It is enough for an hour of 1,000 busy topics.
const RATES_MAX: usize = 250_000;

/// The samples of this node's share of the topics' traffic.
#[derive(Default)]
pub(crate) struct TopicHistory {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The counters at the time of the latest sample.
    previous: Reading,
    /// The samples, oldest first.
    samples: VecDeque<Sample>,
}

/// The counters of all topics at one time.
#[derive(Default)]
struct Reading {
    at: Monotonic,
    topics: BTreeMap<TopicId, Totals>,
}

/// The traffic of a topic since the start of the node.
#[derive(Clone, Copy, Default, PartialEq)]
struct Totals {
    bytes_in: u64,
    bytes_out: u64,
    records_in: u64,
}

struct Sample {
    /// Unix time in milliseconds.
    at: i64,
    /// The topics with traffic, sorted by id.
    topics: Box<[Rates]>,
}

/// The traffic of a topic per second.
struct Rates {
    topic_id: TopicId,
    bytes_in: f32,
    bytes_out: f32,
    records_in: f32,
}

impl TopicHistory {
    /// Takes samples until the future is dropped. Their times are multiples of the step on the wall clock, so
    /// that the samples of all nodes can be added.
    pub async fn run(monitor: &Arc<Monitor>) {
        let sources = &monitor.sources;
        let step = sources.config.monitor.interval.saturating_mul(STEP_INTERVALS);
        let step_ms = i64::try_from(step.as_millis()).unwrap_or(i64::MAX).max(1);

        loop {
            let now = sources.host.now().wall.0;
            let wait_ms = step_ms - now.rem_euclid(step_ms);
            tokio::time::sleep(Duration::from_millis(wait_ms.unsigned_abs())).await;
            monitor.traffic.counters.read_topics(sources).await;

            let monitor = Arc::clone(monitor);
            let store = move || {
                let reading = Reading::of(&monitor);
                monitor.topic_history.state().push(reading, now + wait_ms);
            };
            if tokio::task::spawn_blocking(store).await.is_err() {
                return;
            }
        }
    }

    /// Returns the samples of a topic, oldest first. The result is empty for an unknown topic.
    ///
    /// Errors: `TOPIC_AUTHORIZATION_FAILED`.
    pub fn report(
        &self,
        viewer: &Viewer<'_>,
        query: &TopicHistoryQuery,
    ) -> Result<Vec<TopicSample>, ErrorCode> {
        if !viewer.sees_topic(&query.topic) {
            return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        }
        let Some(topic) = viewer.image.topics.by_name(&query.topic) else { return Ok(Vec::new()) };

        Ok(self.state().samples.iter().map(|sample| sample.of_topic(topic.id)).collect())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reading {
    /// Adds up the latest copies of the shards' counters. It takes long with many topics.
    fn of(monitor: &Monitor) -> Self {
        let at = monitor.sources.host.now().mono;
        let image = monitor.sources.image();
        let topics = monitor.traffic.counters.topics(&image).into_iter().filter_map(|(name, counters)| {
            let totals = Totals {
                bytes_in: counters.bytes_in,
                bytes_out: counters.bytes_out,
                records_in: counters.messages_in,
            };
            Some((image.topics.by_name(&name)?.id, totals))
        });
        Self { at, topics: topics.collect_map() }
    }

    /// Returns the rates of the topics that have had traffic since `start`, sorted by id.
    fn rates_since(&self, start: &Self) -> Box<[Rates]> {
        let seconds = self.at.since(start.at).as_secs_f32().max(0.001);
        let rate = |after: u64, before: u64| after.saturating_sub(before) as f32 / seconds;

        let mut rates = Vec::new();
        for (topic_id, after) in &self.topics {
            let before = start.topics.get(topic_id).copied().unwrap_or_default();
            if *after != before {
                rates.push(Rates {
                    topic_id: *topic_id,
                    bytes_in: rate(after.bytes_in, before.bytes_in),
                    bytes_out: rate(after.bytes_out, before.bytes_out),
                    records_in: rate(after.records_in, before.records_in),
                });
            }
        }
        rates.into()
    }
}

impl State {
    /// Adds the sample that ends with `reading`, at the Unix time `at` in milliseconds.
    fn push(&mut self, reading: Reading, at: i64) {
        let topics = reading.rates_since(&self.previous);
        self.previous = reading;

        // Later samples remain from before the wall clock was set back.
        self.samples.retain(|sample| sample.at < at);
        self.samples.push_back(Sample { at, topics });

        while self.samples.len() > SAMPLES_MAX || self.rate_count() > RATES_MAX {
            self.samples.pop_front();
        }
    }

    fn rate_count(&self) -> usize {
        self.samples.iter().map(|sample| sample.topics.len()).sum()
    }
}

impl Sample {
    fn of_topic(&self, topic_id: TopicId) -> TopicSample {
        let Ok(index) = self.topics.binary_search_by_key(&topic_id, |rates| rates.topic_id) else {
            return TopicSample { at: self.at, ..TopicSample::default() };
        };

        let rates = &self.topics[index];
        TopicSample {
            at: self.at,
            bytes_in_rate: rates.bytes_in.into(),
            bytes_out_rate: rates.bytes_out.into(),
            records_in_rate: rates.records_in.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u128) -> TopicId {
        TopicId(ottla_protocol::types::Uuid(number.to_be_bytes()))
    }

    /// Returns a reading in which each topic has received `bytes_in`.
    fn reading(second: u64, topic_count: u128, bytes_in: u64) -> Reading {
        let topics = (0..topic_count).map(|number| (id(number), Totals { bytes_in, ..Totals::default() }));
        Reading { at: Monotonic(second * 1_000_000_000), topics: topics.collect_map() }
    }

    fn rates(state: &State) -> Vec<(i64, f64)> {
        state.samples.iter().map(|sample| (sample.at, sample.of_topic(id(0)).bytes_in_rate)).collect()
    }

    #[test]
    fn quiet_topic_has_the_rate_zero_and_takes_no_memory() {
        let mut state = State::default();
        state.push(reading(10, 1, 500), 10);
        state.push(reading(20, 1, 500), 20);
        state.push(reading(30, 1, 600), 30);

        assert_eq!(rates(&state), [(10, 50.0), (20, 0.0), (30, 10.0)]);
        assert_eq!(state.rate_count(), 2);
    }

    #[test]
    fn history_stays_sorted_when_the_wall_clock_is_set_back() {
        let mut state = State::default();
        for (second, at) in [(1, 10), (2, 20), (3, 30), (4, 20)] {
            state.push(reading(second, 1, second), at);
        }
        assert_eq!(rates(&state), [(10, 1.0), (20, 1.0)]);
    }

    #[test]
    fn history_gets_shorter_with_many_busy_topics() {
        for (topic_count, sample_count) in [(1, 240), (10_000, 25)] {
            let mut state = State::default();
            for second in 1..=sample_count + 2 {
                state.push(reading(second, topic_count, second), second.cast_signed());
            }
            let expected: Vec<_> = (3..=sample_count + 2).map(|at| (at.cast_signed(), 1.0)).collect();
            assert_eq!(rates(&state), expected);
        }
    }
}
