//! The usage rows of a node, with the periods for which they are complete
//! (docs/design/operations.md#usage-history).

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::authorizer::AclOperation::{Create, Read, Write};
use ottla_metadata::authorizer::ResourceType::{Group, Topic};
use serde::{Deserialize, Serialize};

use super::{USAGE_DAY_MS, UsageKey, UsageRow};

/// A query for a node's usage rows. It needs `DESCRIBE` on the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UsageQuery {
    /// The writes, reads and creations of one topic.
    Topic(String),
    /// The writes, reads and creations of all topics.
    Topics,
    /// The rows of [`Self::Topics`], and those of the members of groups.
    TopicsAndGroups,
    /// All rows.
    All,
}

impl UsageQuery {
    /// Returns `true` if the query selects the row with `key`.
    #[must_use]
    pub fn selects(&self, key: &UsageKey) -> bool {
        let Some(right) = key.subject.needed_right() else { return matches!(self, Self::All) };
        let is_of_topic = right.resource_type == Topic && matches!(right.operation, Write | Read | Create);
        let is_of_member = right.resource_type == Group && right.operation == Read;

        match self {
            Self::Topic(name) => is_of_topic && right.name == name,
            Self::Topics => is_of_topic,
            Self::TopicsAndGroups => is_of_topic || is_of_member,
            Self::All => true,
        }
    }
}

/// The result of a [`UsageQuery`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UsageReport {
    /// The time on the node's clock.
    pub now_ms: i64,
    /// The usage that this node has counted.
    pub own: NodeUsage,
    /// The stored usage of fenced and removed brokers, by id. Only the lowest unfenced broker has it.
    pub absent: BTreeMap<i32, NodeUsage>,
    /// The brokers that are missing from `absent`, because the result would be too large.
    pub omitted: BTreeSet<i32>,
    /// The topics that may be needed even without a client, each with the reason as a lowercase clause.
    pub never_idle: BTreeMap<String, String>,
    /// The topic ids of the rows whose topics were deleted.
    pub deleted_topic_ids: BTreeSet<String>,
    /// `true` if rows were omitted because the requester may not describe their resources.
    pub has_hidden_rows: bool,
    /// The reason why `own` is unreliable, as a clause that follows the broker's name.
    pub problem: Option<String>,
}

/// The usage that one broker has counted, over all its runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeUsage {
    /// The periods that `rows` cover.
    pub timeline: UsageTimeline,
    /// The totals.
    pub rows: Vec<UsageRow>,
}

/// One broker's record of its own runs, and of the runs of the other brokers.
///
/// A process that stores no usage, such as Apache Kafka, leaves no record of itself. So each broker is a
/// witness of the others: if one has seen a run that no timeline contains, the usage has a gap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageTimeline {
    /// The broker's own runs, oldest first.
    pub runs: Vec<UsageRun>,
    /// The runs of other brokers that were unfenced during `runs`, by incarnation id.
    pub seen: BTreeMap<String, SeenRun>,
    /// The time before which runs and rows may have expired.
    pub expired_before_ms: i64,
}

impl UsageTimeline {
    /// Returns the substitute for an unreadable timeline. It makes every period unknown, until
    /// [`Self::restart_if_in_future`] is called.
    #[must_use]
    pub fn unreadable() -> Self {
        Self { expired_before_ms: i64::MAX, ..Self::default() }
    }

    /// Starts the history again at `now_ms` if it has a time more than a day later, which would not expire.
    /// Returns `true` if it did. `now_ms` must come from a trusted clock.
    pub fn restart_if_in_future(&mut self, now_ms: i64) -> bool {
        let limit_ms = now_ms.saturating_add(USAGE_DAY_MS);
        let is_in_future = self.expired_before_ms > limit_ms
            || self.runs.iter().any(|run| run.start_ms.max(run.end_ms) > limit_ms)
            || self.seen.values().any(|seen| seen.last_seen_ms > limit_ms);

        if is_in_future {
            *self = Self { expired_before_ms: now_ms, ..Self::default() };
        }
        is_in_future
    }
}

/// The lifetime of one process of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRun {
    /// The incarnation id of the process, in base64.
    pub incarnation_id: String,
    /// Its broker epoch at `end_ms`.
    pub broker_epoch: Option<i64>,
    /// The broker epoch of the process before it, if the log directories had a reliable one.
    pub previous_broker_epoch: Option<i64>,
    /// The time of its start.
    pub start_ms: i64,
    /// The time up to which the rows include its clients.
    pub end_ms: i64,
    /// Its value of `ottla.usage.enable`.
    pub is_counting: bool,
    /// `false` if the process may have continued after `end_ms`, as before a crash.
    pub is_complete: bool,
}

/// The run of another broker, according to the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenRun {
    /// The broker's id.
    pub node: i32,
    /// `false` if the process was Apache Kafka.
    pub is_ottla: bool,
    /// The latest time at which the process was unfenced.
    pub last_seen_ms: i64,
}
