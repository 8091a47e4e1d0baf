//! The writers and readers of topics, as the commands and the console show them.

mod neighbors;
#[cfg(test)]
mod tests;
mod totals;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_protocol::collect::CollectTree;
use serde::Serialize;

pub use self::neighbors::Neighbor;
pub use self::totals::{Grouping, Total, Totals};
use crate::report::{
    FailureReport, FailuresQuery, GroupsQuery, UsageQuery, UsageRole, UsageRow, UsageSubject, client_pattern,
};
use crate::usage::{self, Gap, Usage, Verdict};
use crate::{Cluster, QueryError, Unavailable, format};

/// The period of the console's page, and of the prompt before a deletion.
pub const DEFAULT_PERIOD: Duration = Duration::from_secs(30 * 86_400);
/// Maximum number of users that a prompt names.
const PROMPT_USERS_MAX: usize = 5;
/// Maximum number of a topic's groups that each coordinator reports.
const GROUPS_MAX: usize = 1000;

/// The use of one topic in a period that ends now. Times are Unix times in milliseconds.
#[derive(Serialize)]
pub struct TopicUsers {
    /// The topic's name.
    pub topic: String,
    /// The start of the period.
    pub since: i64,
    /// The end of the period.
    pub until: i64,
    /// The verdict for the period.
    #[serde(rename = "usage")]
    pub verdict: Verdict,
    /// The reason why the topic is not idle although `users` is empty, besides `gaps`.
    pub reason_not_idle: Option<String>,
    /// The reasons why `users` may be incomplete.
    pub gaps: Vec<Gap>,
    /// The writers and then the readers, each with the most bytes first.
    pub users: Vec<TopicUser>,
    /// The recent failures on the topic, most frequent first. They include clients that never succeeded.
    pub failures: Vec<FailureReport>,
    /// The brokers whose failures are missing.
    pub unavailable: Vec<Unavailable>,
    /// The applications that write the topic, with the other topics that they read.
    pub upstream: Vec<Neighbor>,
    /// The applications that read the topic, with the other topics that they write.
    pub downstream: Vec<Neighbor>,
}

/// The clients of a topic with one role, principal and pattern of client ids.
#[derive(Debug, PartialEq, Serialize)]
pub struct TopicUser {
    /// The direction of the records.
    pub role: UsageRole,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The pattern of client ids, such as `checkout-*`.
    pub client: String,
    /// The groups that a reader has used, and that have offsets or assignments in the topic.
    pub groups: Vec<String>,
    /// The IP address of the latest client.
    pub address: Option<String>,
    /// The library of the latest client.
    pub software: Option<String>,
    /// The time of the first use, which may precede the period.
    pub first_seen_at: i64,
    /// The time of the latest use.
    pub last_seen_at: i64,
    /// Bytes since midnight in UTC.
    pub today_bytes: u64,
    /// Bytes of all days that overlap the period.
    pub bytes: u64,
    /// The part of `bytes` that crossed zones.
    pub cross_zone_bytes: u64,
    /// Number of recently failed requests, by the name of the error.
    pub errors: BTreeMap<String, u64>,
}

/// A row that counts the records of a topic.
#[derive(Clone, Copy)]
struct Traffic<'a> {
    topic: &'a str,
    topic_id: &'a str,
    role: UsageRole,
    row: &'a UsageRow,
}

impl TopicUsers {
    /// Collects the use of `topic` in the last `period`.
    ///
    /// Errors: no broker responds, or the caller may not describe the cluster.
    pub async fn collect(cluster: &Cluster, topic: &str, period: Duration) -> Result<Self, QueryError> {
        let failures_query = FailuresQuery { topic: Some(topic.to_owned()), client_id: None };
        let groups_query =
            GroupsQuery { topic: Some(topic.to_owned()), limit: GROUPS_MAX, ..GroupsQuery::default() };
        let (node_failures, node_groups) =
            tokio::try_join!(cluster.query_all(&failures_query), cluster.query_all(&groups_query))?;

        // The rows of all topics are needed, because the neighbors are in those of other topics. This query
        // comes last, because its response can take seconds, and delays later requests to the same brokers.
        let usage = usage::collect(cluster, UsageQuery::TopicsAndGroups).await?;

        let failures = merge_failures(node_failures.results.into_iter().flat_map(|(_, list)| list.items));
        let groups = node_groups.results.iter().flat_map(|(_, list)| &list.items);
        let group_ids = groups.map(|group| group.id.as_str()).collect_set();

        let since = period_start(&usage, period);
        let traffic = current_traffic(&usage, since);
        let of_topic = traffic.iter().filter(|traffic| traffic.topic == topic);
        let mut users: Vec<_> =
            of_topic.map(|traffic| TopicUser::new(traffic, since, usage.now_ms)).collect();
        users.sort_by_key(|user| (user.role, Reverse(user.bytes)));
        add_groups(&mut users, &usage.rows, &group_ids);
        add_errors(&mut users, &failures);

        Ok(Self {
            topic: topic.to_owned(),
            since,
            until: usage.now_ms,
            verdict: usage.verdict(topic, since),
            reason_not_idle: usage.reason_not_idle(topic, since).map(str::to_owned),
            gaps: usage.gaps(since),
            users,
            failures,
            unavailable: node_failures.unavailable,
            upstream: neighbors::find(&traffic, topic, UsageRole::Writer),
            downstream: neighbors::find(&traffic, topic, UsageRole::Reader),
        })
    }
}

/// Returns the lines that name the latest users of `topic`, for the prompt before its deletion.
#[must_use]
pub fn recent_users(usage: &Usage, topic: &str) -> Vec<String> {
    let since = period_start(usage, DEFAULT_PERIOD);
    let mut users = current_traffic(usage, since);
    users.retain(|traffic| traffic.topic == topic);
    users.sort_by_key(|traffic| Reverse(traffic.row.last_seen_ms));

    let mut lines = Vec::new();
    for Traffic { role, row, .. } in users.iter().take(PROMPT_USERS_MAX) {
        let key = &row.key;
        let age = age(row.last_seen_ms, usage.now_ms);
        lines.push(format!("{} {}, client {}, last seen {age}", role_name(*role), key.principal, key.client));
    }
    if users.len() > PROMPT_USERS_MAX {
        let rest = users.len() - PROMPT_USERS_MAX;
        lines.push(format!("and {rest} more; `ottla topic usage {topic}` lists all"));
    }

    // A gap means that the list may be incomplete, so an empty list must not read as "unused".
    match usage.gaps(since).first() {
        Some(gap) if users.is_empty() => lines.push(format!("no writer or reader was seen, but {gap}")),
        Some(gap) => lines.push(format!("there may be others: {gap}")),
        None if users.is_empty() => lines.push("no writer or reader in the last 30 days".to_owned()),
        None => {}
    }
    if let Some(reason) = usage.reason_not_idle(topic, since) {
        lines.push(format!("it is not idle: {reason}"));
    }
    lines
}

/// Returns the Unix time in milliseconds at which the last `period` began.
#[must_use]
pub fn period_start(usage: &Usage, period: Duration) -> i64 {
    let period_ms = i64::try_from(period.as_millis()).unwrap_or(i64::MAX);
    usage.now_ms.saturating_sub(period_ms).max(0)
}

/// Returns `writer` or `reader`.
#[must_use]
pub fn role_name(role: UsageRole) -> &'static str {
    match role {
        UsageRole::Writer => "writer",
        UsageRole::Reader => "reader",
    }
}

/// Formats the age of a Unix time in milliseconds: `now` within a minute, and otherwise as in `12 days ago`.
#[must_use]
pub fn age(at_ms: i64, now_ms: i64) -> String {
    match now_ms.saturating_sub(at_ms) / 60_000 {
        ..1 => "now".to_owned(),
        minutes @ 1..60 => format!("{minutes} min ago"),
        minutes @ 60..1440 => format!("{} ago", format::plural(minutes / 60, "hour")),
        minutes => format!("{} ago", format::plural(minutes / 1440, "day")),
    }
}

impl<'a> Traffic<'a> {
    fn of(row: &'a UsageRow) -> Option<Self> {
        let UsageSubject::Traffic { topic, topic_id, role } = &row.key.subject else { return None };
        Some(Self { topic, topic_id, role: *role, row })
    }
}

/// Returns the rows of the existing topics that were used at `since_ms` or later.
fn current_traffic(usage: &Usage, since_ms: i64) -> Vec<Traffic<'_>> {
    let recent = usage.rows.iter().filter(|row| row.last_seen_ms >= since_ms).filter_map(Traffic::of);
    recent.filter(|traffic| !usage.deleted_topic_ids.contains(traffic.topic_id)).collect()
}

impl TopicUser {
    fn new(traffic: &Traffic<'_>, since_ms: i64, now_ms: i64) -> Self {
        let row = traffic.row;
        let bytes = row.bytes_since(since_ms);
        Self {
            role: traffic.role,
            principal: row.key.principal.clone(),
            client: row.key.client.clone(),
            groups: Vec::new(),
            address: row.address.clone(),
            software: row.software.clone(),
            first_seen_at: row.first_seen_ms,
            last_seen_at: row.last_seen_ms,
            today_bytes: row.bytes_since(now_ms).total,
            bytes: bytes.total,
            cross_zone_bytes: bytes.cross_zone,
            errors: BTreeMap::new(),
        }
    }
}

/// Sets the groups of the readers. A Fetch names no group, so they are those of `topic_groups` that the same
/// principal and client have used.
fn add_groups(users: &mut [TopicUser], rows: &[UsageRow], topic_groups: &BTreeSet<&str>) {
    let mut by_client = BTreeMap::<_, Vec<String>>::new();
    for row in rows {
        let Some(right) = row.key.subject.needed_right() else { continue };
        let is_member = right.resource_type == ResourceType::Group && right.operation == AclOperation::Read;
        if is_member && topic_groups.contains(right.name) {
            let key = (row.key.principal.clone(), row.key.client.clone());
            by_client.entry(key).or_default().push(right.name.to_owned());
        }
    }

    for reader in users.iter_mut().filter(|user| user.role == UsageRole::Reader) {
        let key = (reader.principal.clone(), reader.client.clone());
        reader.groups = by_client.remove(&key).unwrap_or_default();
    }
}

/// Sets the errors of the users, from the failures of the APIs that only writers or only readers call.
fn add_errors(users: &mut [TopicUser], failures: &[FailureReport]) {
    let mut by_user = BTreeMap::<_, BTreeMap<String, u64>>::new();
    for failure in failures {
        let role = match failure.api.as_str() {
            "Produce" | "AddPartitionsToTxn" => UsageRole::Writer,
            "Fetch" | "ShareFetch" | "ShareAcknowledge" | "ListOffsets" | "OffsetCommit" => UsageRole::Reader,
            _ => continue,
        };
        let key = (role, failure.principal.clone(), client_pattern(&failure.client_id));
        let count = by_user.entry(key).or_default().entry(failure.error.clone()).or_default();
        *count = count.saturating_add(failure.count);
    }

    for user in users {
        let key = (user.role, user.principal.clone(), user.client.clone());
        user.errors = by_user.remove(&key).unwrap_or_default();
    }
}

/// Adds up the equal failures of several nodes on one topic. Returns the most frequent first.
fn merge_failures(failures: impl Iterator<Item = FailureReport>) -> Vec<FailureReport> {
    let mut merged = BTreeMap::new();
    for failure in failures {
        let FailureReport { principal, client_id, host, api, error, count, last_at, .. } = failure.clone();
        let key = [principal, client_id, host, api, error];
        let total = merged.entry(key).or_insert(FailureReport { count: 0, ..failure });
        total.count = total.count.saturating_add(count);
        total.last_at = total.last_at.max(last_at);
    }

    let mut sorted: Vec<_> = merged.into_values().collect();
    sorted.sort_by_key(|failure| Reverse(failure.count));
    sorted
}
