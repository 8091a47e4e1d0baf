//! The period and the figures behind a diagnosis.

use std::fmt;

use serde::Serialize;

use crate::Cluster;
use crate::format::{self, count, duration, millis, plural};
use crate::report::{HistoryQuery, Sample};

/// Length of the period. It ends with each broker's latest sample.
const PERIOD_MS: i64 = 60_000;
/// Length of the history that is requested. It is longer, because the caller's clock may be ahead.
const REQUESTED_MS: i64 = 5 * PERIOD_MS;

/// The recent traffic of the brokers that have responded. It is displayed as full sentences.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Checked {
    /// Number of those brokers.
    pub broker_count: usize,
    /// The longest time that the samples of one broker cover; 0 until a broker has two samples.
    pub period_ms: i64,
    /// Number of requests, including those between nodes.
    pub request_count: u64,
    /// Number of clients' requests that have failed, without the errors of ordinary operation.
    pub failure_count: u64,
    /// Number of clients' requests with only an error of ordinary operation, such as that of a leader change.
    pub ordinary_error_count: u64,
    /// The highest 99th percentile of the Produce latency in any sample, or `None` without a Produce.
    pub produce_p99_ms: Option<f64>,
}

impl Checked {
    /// Returns the figures, or `None` if the user may not describe the cluster.
    pub(super) async fn collect(cluster: &Cluster) -> Option<Self> {
        let query = HistoryQuery { after: format::now() - REQUESTED_MS };
        let histories = cluster.query_all(&query).await.ok()?;

        let mut checked = Self::default();
        for (_, history) in &histories.results {
            checked.add_broker(history);
        }
        Some(checked)
    }

    /// Adds the end of `history`, which has the oldest sample first.
    fn add_broker(&mut self, history: &[Sample]) {
        let mut period_ms: i64 = 0;

        // Go back from the latest sample until the period is covered. A sample has rates per second, which
        // become counts through the time since the previous sample.
        for (previous, sample) in history.iter().zip(history.iter().skip(1)).rev() {
            let length_ms = sample.at.saturating_sub(previous.at);
            let count_of = |rate: f64| (rate * length_ms as f64 / 1e3).round() as u64;
            self.request_count = self.request_count.saturating_add(count_of(sample.request_rate));
            self.failure_count = self.failure_count.saturating_add(count_of(sample.failure_rate));
            self.ordinary_error_count =
                self.ordinary_error_count.saturating_add(count_of(sample.ordinary_error_rate));

            if let Some(latency) = &sample.produce {
                self.produce_p99_ms = Some(latency.p99_ms.max(self.produce_p99_ms.unwrap_or(0.0)));
            }

            period_ms = period_ms.saturating_add(length_ms);
            if period_ms >= PERIOD_MS {
                break;
            }
        }

        self.broker_count += 1;
        self.period_ms = self.period_ms.max(period_ms);
    }
}

impl fmt::Display for Checked {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let brokers = plural(self.broker_count, "broker");
        if self.period_ms == 0 {
            return write!(
                out,
                "Checked the state of {brokers}. There are no recent figures of the traffic yet."
            );
        }

        let period = duration(self.period_ms as f64 / 1e3);
        let requests = plural(self.request_count, "request");
        write!(
            out,
            "Checked {brokers} over the last {period}: {requests}, {} failed",
            count(self.failure_count)
        )?;
        if self.ordinary_error_count > 0 {
            write!(out, ", {} with a retriable or expected error", count(self.ordinary_error_count))?;
        }

        match self.produce_p99_ms {
            Some(latency) => write!(out, ", 99% of writes within {}.", millis(latency)),
            None => write!(out, ", no writes."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Latency;

    #[test]
    fn figures_cover_the_last_minute_of_each_broker() {
        let sample = |index: i32| Sample {
            at: i64::from(index) * 5_000,
            request_rate: 10.0,
            failure_rate: 0.2,
            ordinary_error_rate: 0.4,
            produce: Some(Latency { p50_ms: 1.0, p99_ms: f64::from(100 - index) }),
            ..Sample::default()
        };
        let history: Vec<_> = (1..=20).map(sample).collect();

        let mut checked = Checked::default();
        checked.add_broker(&history);
        checked.add_broker(&history[18..]);
        checked.add_broker(&[]);

        let expected = Checked {
            broker_count: 3,
            period_ms: 60_000,
            request_count: 650,
            failure_count: 13,
            ordinary_error_count: 26,
            produce_p99_ms: Some(91.0),
        };
        assert_eq!(checked, expected);
        assert!(checked.to_string().contains("13 failed, 26 with a retriable"), "{checked}");
    }
}
