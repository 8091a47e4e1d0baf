//! The latest change of a finding's resource, as further evidence.
//!
//! The changes come from the audit topic, which the caller reads with its own rights. So a caller that may
//! not read the topic learns nothing of it. The findings do not depend on the topic being available.

use std::time::Duration;

use ottla_client::RecordReader;
use ottla_metadata::audit::{Event, Outcome, Resource};

use crate::audit::{self, AuditLog, BATCH_SIZE_MAX, Entry, Search};
use crate::report::{Finding, Subject};
use crate::{Cluster, format};

/// Maximum age of a change in milliseconds.
const AGE_MS_MAX: i64 = 24 * 60 * 60 * 1000;
/// Maximum number of changes to hold.
const CHANGE_COUNT_MAX: usize = 100;
/// Maximum number of records to read in each partition. The console runs a diagnosis every few seconds.
const RECORD_COUNT_MAX: i64 = 1000;
/// Maximum time by which the search delays a diagnosis, which matters most while the cluster is unhealthy.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Adds a line to the evidence of each finding whose topic, group or broker was changed recently.
pub(super) async fn add(cluster: &Cluster, findings: &mut [Finding]) {
    if !findings.iter().flat_map(resources_of).any(is_audited) {
        return;
    }

    let now_ms = format::now();
    if let Ok(Some(changes)) = tokio::time::timeout(TIMEOUT, search(cluster, findings, now_ms)).await {
        add_evidence(findings, &changes, now_ms);
    }
}

/// Returns the recent changes of the resources of `findings`, latest first.
async fn search(cluster: &Cluster, findings: &[Finding], now_ms: i64) -> Option<Vec<Entry>> {
    audit::check_access(cluster).await.ok()?;

    let search = Search {
        is_selected: &|event| findings.iter().flat_map(resources_of).any(|subject| changes(event, subject)),
        since_ms: Some(now_ms - AGE_MS_MAX),
        limit: CHANGE_COUNT_MAX,
        record_count_max: RECORD_COUNT_MAX,
    };
    let log = AuditLog::open(cluster.client(), RecordReader::standalone(BATCH_SIZE_MAX)).await.ok()?;
    Some(log.search(search).await.ok()?.entries)
}

fn add_evidence(findings: &mut [Finding], entries: &[Entry], now_ms: i64) {
    for finding in findings {
        let is_related = |entry: &&Entry| resources_of(finding).any(|subject| changes(&entry.event, subject));
        let Some(Entry { id, event }) = entries.iter().find(is_related) else { continue };

        let age = format::duration((now_ms.saturating_sub(event.time_ms).max(1000) / 1000) as f64);
        let mut parts = vec![event.action.name().to_owned()];
        parts.extend(audit::summary(event));
        finding.evidence.push(format!(
            "{} changed {} {age} ago, in event {id} of the audit log: {}.",
            event.author.principal,
            event.resource,
            parts.join(", ")
        ));
    }
}

fn resources_of(finding: &Finding) -> impl Iterator<Item = &Subject> {
    std::iter::once(&finding.subject).chain(&finding.related)
}

/// Returns `true` if [`changes`] can hold for `subject`. Most changes of the cluster would be unrelated.
fn is_audited(subject: &Subject) -> bool {
    matches!(subject, Subject::Topic(_) | Subject::Group(_) | Subject::Broker(_))
}

/// Returns `true` if `event` is a change of `subject`.
fn changes(event: &Event, subject: &Subject) -> bool {
    if !event.action.is_change() || event.outcome != Outcome::Success {
        return false;
    }

    match (&event.resource, subject) {
        (Resource::Topic { name, .. }, Subject::Topic(topic)) => name == topic,
        (Resource::Group(id), Subject::Group(group)) => id == group,
        (Resource::Node(id), Subject::Broker(broker)) => id.0 == *broker,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::audit::{Action, Author, Change, Value};

    use super::*;
    use crate::report::Severity;

    #[test]
    fn finding_names_the_latest_change_of_its_resources_and_no_denial() {
        let entry = |id: &str, action, topic: &str| {
            let resource = Resource::Topic { name: topic.to_owned(), id: None };
            let changes = vec![Change::new("min.insync.replicas", Value::Absent, Value::of(3))];
            let event = Event { changes, ..Event::new(0, Author::service("test"), action, resource) };
            Entry { id: id.parse().unwrap(), event }
        };
        let entries = [
            entry("1-9", Action::Authorize, "orders"),
            entry("0-8", Action::TopicAlter, "invoices"),
            entry("0-7", Action::TopicAlter, "orders"),
            entry("0-6", Action::TopicCreate, "orders"),
        ];
        let finding = |subject| Finding::new("kind", Severity::Warning, subject, "", Vec::new(), "");
        let orders = || Subject::Topic("orders".to_owned());
        let mut findings = [
            finding(orders()),
            finding(Subject::Client("app".to_owned())).involving([orders()]),
            finding(Subject::Group("orders".to_owned())),
        ];

        add_evidence(&mut findings, &entries, 300_000);

        let line = "Service:test changed topic orders 5 min ago, in event 0-7 of the audit log: topic.alter, \
                    min.insync.replicas: (none) -> 3.";
        assert_eq!(findings.map(|finding| finding.evidence), [vec![line], vec![line], vec![]]);
    }
}
