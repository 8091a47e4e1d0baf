//! The findings `failing_requests`, `rejected_requests` and `denied_requests`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_broker::metrics::failures::{Fault, Resource};
use ottla_metadata::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{self, plural};
use ottla_reports::report::{Finding, Severity, Subject};

use super::remedies::remedy;
use super::window::{LISTED_SAMPLES, Row};

/// Maximum number of one node's findings about clients.
const CLIENT_FINDINGS_MAX: usize = 20;
/// Maximum number of rows that the evidence of a finding lists.
const EVIDENCE_MAX: usize = 5;

/// The rows of one finding. They have the same error, and the first is the most frequent. It is never empty.
type Incident<'a> = Vec<&'a Row>;

/// Returns the findings for the `rows` that are symptoms. `interval` is the time between two samples.
pub(super) fn of(mut rows: Vec<Row>, node: BrokerId, interval: Duration) -> Vec<Finding> {
    rows.sort_by_key(|row| Reverse(row.count));
    let period = format::duration(interval.as_secs_f64() * LISTED_SAMPLES as f64);

    let mut of_cluster = BTreeMap::<_, Incident<'_>>::new();
    let mut of_clients = Vec::new();
    for row in &rows {
        if row.key.class().fault() == Some(Fault::Cluster) {
            of_cluster.entry(row.key.error).or_default().push(row);
        } else {
            of_clients.push(row);
        }
    }

    let mut findings = Vec::new();
    for incident in of_cluster.values() {
        findings.push(cluster_finding(incident, node, evidence(incident, node, &period)));
    }
    for incident in client_incidents(&of_clients) {
        findings.push(client_finding(&incident, evidence(&incident, node, &period)));
    }
    findings
}

/// Groups the mistakes of clients. One client that fails on many resources is one incident, and so are many
/// clients of a tenant that fail on one resource. `rows` starts with the most frequent.
fn client_incidents<'a>(rows: &[&'a Row]) -> Vec<Incident<'a>> {
    let mut main_resources = BTreeMap::new();
    let mut by_tenant = BTreeMap::<_, BTreeMap<_, Incident<'a>>>::new();
    for &row in rows {
        let key = &row.key;
        let resource =
            *main_resources.entry((&key.tenant, &key.client_id, key.error)).or_insert(&key.resource);
        by_tenant.entry(&key.tenant).or_default().entry((key.error, resource)).or_default().push(row);
    }

    // Each tenant's first incident comes before any second one, so that no tenant hides another.
    let mut ranked = Vec::new();
    for of_tenant in by_tenant.into_values() {
        let mut incidents: Vec<_> = of_tenant.into_values().collect();
        incidents.sort_by_key(|incident| Reverse(incident[0].count));
        ranked.extend(incidents.into_iter().enumerate());
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().take(CLIENT_FINDINGS_MAX).map(|(_, incident)| incident).collect()
}

fn cluster_finding(rows: &[&Row], node: BrokerId, evidence: Vec<String>) -> Finding {
    let key = &rows[0].key;
    let has_one_resource = rows.iter().all(|row| row.key.resource == key.resource);
    let subject = match &key.resource {
        Some(Resource::Topic(name)) if has_one_resource => Subject::Topic(name.to_string()),
        Some(Resource::Group(id)) if has_one_resource => Subject::Group(id.to_string()),
        _ => Subject::Broker(node.0),
    };

    let mut related = BTreeSet::from([Subject::Broker(node.0)]);
    for resource in rows.iter().filter_map(|row| row.key.resource.as_ref()) {
        let topic = match resource {
            Resource::Topic(name) => &**name,
            Resource::Group(_) => CONSUMER_OFFSETS,
            Resource::TransactionalId(_) => TRANSACTION_STATE,
        };
        related.insert(Subject::Topic(topic.to_owned()));
    }

    let summary = format!("{} fail on broker {node} with {}.", requests(rows), key.error.name());
    Finding::new("failing_requests", Severity::Warning, subject, summary, evidence, remedy(key))
        .involving(related)
}

fn client_finding(rows: &[&Row], evidence: Vec<String>) -> Finding {
    let key = &rows[0].key;
    let subject = Subject::Client(key.client_id.to_string());

    let mut related = BTreeSet::new();
    for row in rows {
        related.insert(Subject::Client(row.key.client_id.to_string()));
        if let Some(Resource::Topic(name)) = &row.key.resource {
            related.insert(Subject::Topic(name.to_string()));
        }
    }
    related.remove(&subject);

    let (kind, outcome) = if key.class().fault() == Some(Fault::Denied) {
        ("denied_requests", format!("denied to User:{}", key.user.escape_debug()))
    } else {
        ("rejected_requests", format!("rejected with {}", key.error.name()))
    };
    let summary = format!("{} are {outcome}.", requests(rows));
    Finding::new(kind, Severity::Warning, subject, summary, evidence, remedy(key)).involving(related)
}

/// Returns a phrase such as `Produce requests of client "shop" and 2 others for topic "orders"`.
fn requests(rows: &[&Row]) -> String {
    let key = &rows[0].key;
    let and_others = |count: usize| match count {
        0 | 1 => String::new(),
        _ => format!(" and {}", plural(count - 1, "other")),
    };

    let mut phrase = format!("{} requests of client {:?}", key.api.name(), key.client_id);
    phrase += &and_others(rows.iter().map(|row| &row.key.client_id).collect_set().len());
    if let Some(resource) = &key.resource {
        phrase += &for_resource(resource);
        phrase += &and_others(rows.iter().filter_map(|row| row.key.resource.as_ref()).collect_set().len());
    }
    phrase
}

/// Names are escaped, because they may contain control characters, and findings are printed to terminals.
fn for_resource(resource: &Resource) -> String {
    match resource {
        Resource::Topic(name) => format!(" for topic {name:?}"),
        Resource::Group(id) => format!(" for group {id:?}"),
        Resource::TransactionalId(id) => format!(" for transactional id {id:?}"),
    }
}

fn evidence(rows: &[&Row], node: BrokerId, period: &str) -> Vec<String> {
    let error = rows[0].key.error;
    let times = plural(rows.iter().map(|row| row.count).sum::<u64>(), "time");
    let mut lines = vec![format!("{} occurred {times} on broker {node} in the last {period}.", error.name())];

    for Row { key, count, .. } in rows.iter().take(EVIDENCE_MAX) {
        let requests = plural(*count, &format!("failed {} request", key.api.name()));
        let resource = key.resource.as_ref().map(for_resource).unwrap_or_default();
        let user = key.user.escape_debug();
        let place = super::host(key).map(|host| format!(" at {host}")).unwrap_or_default();
        lines.push(format!("Client {:?} (User:{user}{place}) had {requests}{resource}.", key.client_id));
    }
    if rows.len() > EVIDENCE_MAX {
        lines.push(format!("These are the {EVIDENCE_MAX} most frequent of {} cases.", rows.len()));
    }
    lines
}
