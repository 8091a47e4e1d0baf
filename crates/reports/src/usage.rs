//! The usage of a whole cluster: the merged rows of all brokers, and the gaps in them
//! (docs/design/operations.md#usage-history).

mod gaps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::topic_name::is_listed_as_internal;
use serde::Serialize;

pub use self::gaps::Gap;
use self::gaps::PastGap;
use crate::report::{NodeUsage, UsageKey, UsageQuery, UsageReport, UsageRow, UsageSubject};
use crate::{Cluster, FanOut, QueryError, format};

/// The usage of a cluster. Times are Unix times in milliseconds.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The time of the query, on the brokers' clocks.
    pub now_ms: i64,
    /// The totals of all brokers, sorted by key. They include those of deleted topics.
    pub rows: Vec<UsageRow>,
    /// The topic ids of the rows whose topics were deleted.
    pub deleted_topic_ids: BTreeSet<String>,
    /// `true` if rows are missing because the user may not describe their resources.
    pub has_hidden_rows: bool,
    counted_since_ms: i64,
    /// The gaps of any period, such as a broker that has not responded.
    current_gaps: Vec<Gap>,
    /// The other gaps, latest first.
    past_gaps: Vec<PastGap>,
    /// The time of the latest write or read of each existing topic.
    used_at_ms: BTreeMap<String, i64>,
    /// The time of the latest other request that needed `READ` or `WRITE` on each topic, such as a commit.
    operated_at_ms: BTreeMap<String, i64>,
    /// The topics that may be needed even without a client, each with the reason.
    never_idle: BTreeMap<String, String>,
    /// The latest time at which each topic may not have existed yet.
    created_at_ms: BTreeMap<String, i64>,
}

/// The answer to whether a topic was used in a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// A client has used its right to write or read the topic.
    Used,
    /// The whole period was counted, and no client has.
    Idle,
    /// No use was counted, but the period has a gap, or the topic is newer or may be needed anyway.
    Unknown,
}

/// Returns the rows that `query` selects, of the resources that the user may describe.
///
/// The response may take seconds, and delays all later requests to the same brokers. So send others first.
///
/// Errors: the brokers are unknown, or the user lacks `DESCRIBE` on the cluster.
pub async fn collect(cluster: &Cluster, query: UsageQuery) -> Result<Usage, QueryError> {
    Ok(Usage::merge(cluster.query_all(&query).await?))
}

impl Usage {
    /// Merges the reports of the brokers. O(rows × log rows).
    #[must_use]
    pub fn merge(reports: FanOut<UsageReport>) -> Self {
        let clocks = reports.results.iter().map(|(_, report)| report.now_ms);
        let mut usage = Self { now_ms: clocks.min().unwrap_or_else(format::now), ..Self::default() };
        usage.current_gaps.extend(reports.unavailable.iter().map(Gap::of_unavailable));

        // A broker's own report includes its stored rows, so it replaces another broker's copy of them.
        let mut nodes: BTreeMap<i32, NodeUsage> = BTreeMap::new();
        let mut omitted = BTreeSet::new();
        for (node, report) in reports.results {
            nodes.insert(node.0, report.own);
            for (absent, stored) in report.absent {
                nodes.entry(absent).or_insert(stored);
            }

            omitted.extend(report.omitted);
            usage.never_idle.extend(report.never_idle);
            usage.deleted_topic_ids.extend(report.deleted_topic_ids);
            usage.has_hidden_rows |= report.has_hidden_rows;
            usage.current_gaps.extend(report.problem.map(|reason| Gap { node: Some(node.0), reason }));
        }

        // An omitted broker is a gap only if no other report has its rows.
        for node in omitted.into_iter().filter(|node| !nodes.contains_key(node)) {
            let reason = "is not running, and its stored rows do not fit into a response".to_owned();
            usage.current_gaps.push(Gap { node: Some(node), reason });
        }

        usage.counted_since_ms = gaps::history_start_ms(&nodes).unwrap_or(usage.now_ms);
        usage.past_gaps = gaps::find(&nodes, usage.now_ms);

        let mut totals: BTreeMap<UsageKey, UsageRow> = BTreeMap::new();
        for row in nodes.into_values().flat_map(|node| node.rows) {
            usage.index_topic(&row);
            totals.entry(row.key.clone()).and_modify(|total| total.add(&row)).or_insert(row);
        }
        usage.rows = totals.into_values().collect();
        usage
    }

    /// Returns the start of the history.
    #[must_use]
    pub fn counted_since_ms(&self) -> i64 {
        self.counted_since_ms
    }

    /// Returns the reasons why uses since `since_ms` may be missing, with only the latest of each broker.
    #[must_use]
    pub fn gaps(&self, since_ms: i64) -> Vec<Gap> {
        let mut gaps = self.current_gaps.clone();
        for past in self.past_gaps.iter().take_while(|past| past.end_ms >= since_ms) {
            if gaps.iter().all(|gap| gap.node != past.gap.node) {
                gaps.push(past.gap.clone());
            }
        }

        if since_ms < self.counted_since_ms {
            let length = gaps::time_between(self.counted_since_ms, self.now_ms);
            gaps.push(Gap { node: None, reason: format!("the history covers only {length}") });
        }
        gaps
    }

    /// Returns whether `topic` was used since `since_ms`. The query must have included it. O(log topics).
    #[must_use]
    pub fn verdict(&self, topic: &str, since_ms: i64) -> Verdict {
        let is_in_period = |time_ms: &i64| *time_ms >= since_ms;
        if self.has_traffic(topic, since_ms) || self.has_operation(topic, since_ms) {
            return Verdict::Used;
        }
        if self.never_idle.contains_key(topic) {
            return Verdict::Unknown;
        }

        let has_gap = since_ms < self.counted_since_ms
            || !self.current_gaps.is_empty()
            || self.past_gaps.first().is_some_and(|latest| is_in_period(&latest.end_ms));
        let is_newer = self.created_at_ms.get(topic).is_some_and(is_in_period);

        // The nodes' own use of internal topics is not counted.
        if has_gap || is_newer || is_listed_as_internal(topic) { Verdict::Unknown } else { Verdict::Idle }
    }

    /// Returns the reason why `topic` is not idle although it has had no writer and no reader since
    /// `since_ms`, as a lowercase clause. It does not repeat [`Self::gaps`].
    #[must_use]
    pub fn reason_not_idle(&self, topic: &str, since_ms: i64) -> Option<&str> {
        if self.has_traffic(topic, since_ms) {
            None
        } else if self.has_operation(topic, since_ms) {
            Some("a client has used it without transferring records, such as to commit offsets")
        } else {
            self.never_idle.get(topic).map(String::as_str)
        }
    }

    fn has_traffic(&self, topic: &str, since_ms: i64) -> bool {
        self.used_at_ms.get(topic).is_some_and(|used_ms| *used_ms >= since_ms)
    }

    fn has_operation(&self, topic: &str, since_ms: i64) -> bool {
        let Some(operated_ms) = self.operated_at_ms.get(topic) else { return false };

        // These rows have no topic id, so they may be of a deleted topic with the same name.
        let is_after_creation =
            self.created_at_ms.get(topic).is_none_or(|created_ms| operated_ms > created_ms);
        *operated_ms >= since_ms && is_after_creation
    }

    /// Records the time of `row` in the map of times that [`Self::verdict`] consults for this kind of use.
    fn index_topic(&mut self, row: &UsageRow) {
        let Some(right) = row.key.subject.needed_right() else { return };
        if right.resource_type != ResourceType::Topic {
            return;
        }

        let times = match &row.key.subject {
            // A topic with the name of a deleted one was created after the last use of that one.
            UsageSubject::Traffic { topic_id, .. } if self.deleted_topic_ids.contains(topic_id) => {
                &mut self.created_at_ms
            }
            UsageSubject::Traffic { .. } => &mut self.used_at_ms,
            _ => match right.operation {
                AclOperation::Create => &mut self.created_at_ms,
                AclOperation::Read | AclOperation::Write => &mut self.operated_at_ms,
                _ => return,
            },
        };

        let latest_ms = times.entry(right.name.to_owned()).or_insert(row.last_seen_ms);
        *latest_ms = row.last_seen_ms.max(*latest_ms);
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Used => "used",
            Self::Idle => "idle",
            Self::Unknown => "unknown",
        })
    }
}
