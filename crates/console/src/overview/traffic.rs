//! The traffic of the last hour, of one broker or of all.

use std::collections::BTreeMap;

use maud::{Markup, html};
use ottla_reports::report::{Latency, Sample};

use crate::view::{Chart, Unit};

/// Maximum number of samples by which a node may be late, before the total is shown without it.
const LATE_COUNT_MAX: usize = 3;

/// Adds up the histories of several nodes. Percentiles cannot be added, so each is that of the slowest node.
pub(crate) fn merge(histories: Vec<Vec<Sample>>) -> Vec<Sample> {
    let node_count = histories.iter().filter(|history| !history.is_empty()).count();

    // For each time, the total and the number of nodes that it includes.
    let mut merged = BTreeMap::<i64, (Sample, usize)>::new();
    for sample in histories.into_iter().flatten() {
        let (total, count) = merged.entry(sample.at).or_default();
        *count += 1;
        total.at = sample.at;
        total.bytes_in_rate += sample.bytes_in_rate;
        total.bytes_out_rate += sample.bytes_out_rate;
        total.records_in_rate += sample.records_in_rate;
        total.request_rate += sample.request_rate;
        total.failure_rate += sample.failure_rate;
        total.ordinary_error_rate += sample.ordinary_error_rate;
        total.busy_ratio = total.busy_ratio.max(sample.busy_ratio);
        total.produce = slowest(total.produce.take(), sample.produce);
        total.fetch = slowest(total.fetch.take(), sample.fetch);
    }

    // A total that still lacks a node's latest sample would look like a drop in traffic, so the last totals
    // are dropped until one is complete. If none of them is, the node is absent rather than late, and all are
    // kept.
    let late_count =
        merged.values().rev().take(LATE_COUNT_MAX + 1).position(|(_, count)| *count >= node_count);
    let kept_count = merged.len() - late_count.unwrap_or(0);
    merged.into_values().take(kept_count).map(|(sample, _)| sample).collect()
}

fn slowest(a: Option<Latency>, b: Option<Latency>) -> Option<Latency> {
    let max =
        |a: Latency, b: Latency| Latency { p50_ms: a.p50_ms.max(b.p50_ms), p99_ms: a.p99_ms.max(b.p99_ms) };
    a.into_iter().chain(b).reduce(max)
}

/// Returns the charts of throughput, latency and errors. *Ordinary* errors are those of normal operation,
/// such as that of a leader change, and do not count as failed requests.
pub(super) fn charts(history: &[Sample]) -> Markup {
    let line = |value: fn(&Sample) -> f64| history.iter().map(move |sample| (sample.at, value(sample)));

    // A sample without a latency becomes NaN, which the chart draws as a gap.
    let latency = |title: &str, select: fn(&Sample) -> Option<&Latency>| {
        let line = |value: fn(&Latency) -> f64| {
            history.iter().map(move |sample| (sample.at, select(sample).map_or(f64::NAN, value)))
        };
        Chart::new(title, Unit::Millis)
            .series("p99", line(|latency| latency.p99_ms))
            .series("p50", line(|latency| latency.p50_ms))
    };

    html! {
        div.columns {
            (Chart::new("Throughput", Unit::ByteRate)
                .series("In", line(|sample| sample.bytes_in_rate))
                .series("Out", line(|sample| sample.bytes_out_rate)))
            (Chart::new("Records and requests", Unit::Rate)
                .series("Records in", line(|sample| sample.records_in_rate))
                .series("Requests", line(|sample| sample.request_rate)))
            (latency("Produce latency", |sample| sample.produce.as_ref()))
            (latency("Fetch latency", |sample| sample.fetch.as_ref()))
            (Chart::new("Errors", Unit::Rate)
                .series("Failed requests", line(|sample| sample.failure_rate))
                .series("Ordinary errors", line(|sample| sample.ordinary_error_rate)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals(histories: &[&[i64]]) -> Vec<(i64, f64)> {
        let sample = |at: &i64| Sample { at: *at, bytes_in_rate: 1.0, ..Sample::default() };
        let histories = histories.iter().map(|times| times.iter().map(sample).collect()).collect();
        merge(histories).into_iter().map(|sample| (sample.at, sample.bytes_in_rate)).collect()
    }

    #[test]
    fn totals_wait_for_a_late_node_but_not_for_a_stuck_one() {
        assert_eq!(totals(&[&[1, 2, 3], &[2], &[]]), [(1, 1.0), (2, 2.0)]);
        assert_eq!(totals(&[&[1, 2, 3, 4, 5], &[1]]).last(), Some(&(5, 1.0)));
        assert_eq!(totals(&[]), []);
    }
}
