//! The times at which a broker may have served clients that are in no row.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::report::{NodeUsage, SeenRun, UsageRun};
use crate::{Unavailable, format};

/// Maximum time without any run that is taken for a restart of the whole cluster. In a longer one, Apache
/// Kafka may have run without a witness, or the history may have been restored from a backup.
const RESTART_MS_MAX: i64 = 5 * 60_000;

/// A reason why uses may be missing. It is displayed as a lowercase clause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The broker whose rows are incomplete, or `None` for all.
    pub node: Option<i32>,
    /// A clause, which follows the broker's name if there is one.
    pub reason: String,
}

/// A gap that affects only the periods which start at or before its end.
#[derive(Clone, Debug)]
pub(super) struct PastGap {
    pub gap: Gap,
    pub end_ms: i64,
}

impl Gap {
    pub(super) fn of_unavailable(broker: &Unavailable) -> Self {
        let reason = if broker.is_apache_kafka {
            "runs Apache Kafka, which does not count usage".to_owned()
        } else {
            format!("is unreachable: {}", broker.reason)
        };
        Self { node: Some(broker.node), reason }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(formatter, "broker {node} {}", self.reason),
            None => formatter.write_str(&self.reason),
        }
    }
}

/// Returns the time from which there are runs and nothing has expired, or `None` if there is no run.
pub(super) fn history_start_ms(nodes: &BTreeMap<i32, NodeUsage>) -> Option<i64> {
    let first_start_ms = all_runs(nodes).map(|run| run.start_ms).min()?;
    let expired_before_ms = nodes.values().map(|usage| usage.timeline.expired_before_ms).max()?;
    Some(first_start_ms.max(expired_before_ms))
}

/// Returns the gaps in the timelines of `nodes`, latest first.
pub(super) fn find(nodes: &BTreeMap<i32, NodeUsage>, now_ms: i64) -> Vec<PastGap> {
    let mut gaps = Vec::new();
    let mut add = |node: Option<i32>, event: &str, end_ms: i64| {
        let reason = format!("{event} {} ago", time_between(end_ms, now_ms));
        gaps.push(PastGap { gap: Gap { node, reason }, end_ms });
    };

    // Each stored run is removed from the runs that other brokers have seen. Those that remain have stored
    // nothing.
    let mut unmatched = seen_runs(nodes);
    for (node, usage) in nodes {
        let runs = &usage.timeline.runs;
        for (index, run) in runs.iter().enumerate() {
            let seen = unmatched.remove(run.incarnation_id.as_str());
            let next = runs.get(index + 1);

            if !run.is_complete {
                // The process has ended before its successor started, or else when it was last seen.
                let next_start_ms = next.map(|next| next.start_ms);
                let end_ms = next_start_ms.or(seen.map(|seen| seen.last_seen_ms)).unwrap_or(run.end_ms);
                add(Some(*node), "stopped without saving its usage", end_ms.max(run.end_ms));
            } else if let Some(next) = next
                && next.previous_broker_epoch != run.broker_epoch
            {
                // The next run does not continue this one's broker epoch, so another process has run in
                // between, and has stored nothing. It may have no witness either, if all brokers have crashed
                // before their first saves.
                add(Some(*node), "has no history of its run until", next.start_ms);
            } else if !run.is_counting {
                add(Some(*node), "ran with ottla.usage.enable=false until", run.end_ms);
            }
        }
    }

    for seen in unmatched.into_values() {
        let event = if seen.is_ottla { "has no history of its run until" } else { "ran Apache Kafka until" };
        add(Some(seen.node), event, seen.last_seen_ms);
    }

    if let Some(end_ms) = last_unwitnessed_ms(nodes) {
        add(None, "no broker counted for a period that ended", end_ms);
    }

    gaps.sort_by_key(|gap| Reverse(gap.end_ms));
    gaps
}

/// Formats the length of a period, which is zero if the clocks disagree about its order.
pub(super) fn time_between(start_ms: i64, end_ms: i64) -> String {
    format::duration(end_ms.saturating_sub(start_ms).max(0) as f64 / 1000.0)
}

fn all_runs(nodes: &BTreeMap<i32, NodeUsage>) -> impl Iterator<Item = &UsageRun> {
    nodes.values().flat_map(|usage| &usage.timeline.runs)
}

/// Returns the runs that any broker has seen, by incarnation id, each with the latest time.
fn seen_runs(nodes: &BTreeMap<i32, NodeUsage>) -> BTreeMap<&str, SeenRun> {
    let mut runs: BTreeMap<&str, SeenRun> = BTreeMap::new();
    for (incarnation_id, seen) in nodes.values().flat_map(|usage| &usage.timeline.seen) {
        let latest = runs.entry(incarnation_id).or_insert(*seen);
        latest.last_seen_ms = latest.last_seen_ms.max(seen.last_seen_ms);
    }
    runs
}

/// Returns the end of the latest period between runs that is longer than [`RESTART_MS_MAX`].
fn last_unwitnessed_ms(nodes: &BTreeMap<i32, NodeUsage>) -> Option<i64> {
    let mut runs: Vec<&UsageRun> = all_runs(nodes).collect();
    runs.sort_by_key(|run| run.start_ms);

    let mut covered_until_ms = runs.first()?.start_ms;
    let mut end_ms = None;
    for run in runs {
        if run.start_ms.saturating_sub(covered_until_ms) > RESTART_MS_MAX {
            end_ms = Some(run.start_ms);
        }
        covered_until_ms = covered_until_ms.max(run.end_ms);
    }
    end_ms
}
