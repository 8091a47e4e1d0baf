//! The diagnosis of a whole cluster: the findings of all nodes, merged.

mod causes;
mod checked;
mod recent_changes;
mod skew;
mod stopped_writes;

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ottla_client::Address;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use serde::Serialize;

pub use self::causes::fold_effects;
pub use self::checked::Checked;
use crate::format::plural;
use crate::health::quorum::NO_CONTROLLER;
use crate::health::{self, FETCH_TIMEOUT, Quorum, QuorumStatus};
use crate::report::{Finding, FindingsQuery, NodeQuery, Severity, Subject, TieredTopicsQuery, TieringReport};
use crate::{Cluster, QueryError, Unavailable, accepts_connections};

/// The kind of the finding for a node whose samples are out of date.
pub const STALE_SAMPLES: &str = "stale_samples";

/// The findings about a cluster.
#[derive(Clone, Debug, Serialize)]
pub struct Diagnosis {
    /// The state of the cluster.
    #[serde(flatten)]
    pub health: Health,
    /// One finding for each cause, most severe first.
    pub findings: Vec<Finding>,
}

/// The state of a cluster, in brief.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Health {
    /// The state in one sentence.
    pub summary: String,
    /// The highest severity of a finding.
    pub severity: Option<Severity>,
    /// `false` if a node's findings or the state of the quorum are missing, samples or the metadata are
    /// stale, or the user may not describe the cluster.
    pub is_complete: bool,
    /// `true` if there is no active controller, so that leaders, ISRs and the states of brokers are unknown.
    pub is_stale: bool,
    /// The period and the figures, or `None` if the user may not describe the cluster.
    pub checked: Option<Checked>,
}

impl Diagnosis {
    /// Returns the findings, each followed by its effects.
    pub fn all_findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().flat_map(Finding::with_effects)
    }
}

impl Health {
    /// Records that `part`, such as `2 brokers`, could not be checked, which withdraws a claim of health.
    pub fn mark_unchecked(&mut self, part: &str) {
        if self.is_complete && !self.has_problems() {
            self.summary = format!("No problems were found, but {part} could not be checked.");
        }
        self.is_complete = false;
    }

    /// Returns `true` if a finding is a warning or worse.
    #[must_use]
    pub fn has_problems(&self) -> bool {
        self.severity >= Some(Severity::Warning)
    }
}

/// Collects the findings of all brokers. A broker that does not respond is itself a finding.
///
/// Errors: [`QueryError::Unsupported`] if all brokers run Apache Kafka; the brokers are unknown.
pub async fn diagnose(cluster: &Cluster) -> Result<Diagnosis, QueryError> {
    // A frozen broker may be fenced, and leave the metadata, before its query times out.
    let metadata = cluster.client().cluster();
    let (staleness, all, node, skewed, stopped, quorum, checked) = tokio::join!(
        cluster.staleness(),
        cluster.query_all(&FindingsQuery {}),
        cluster.query_any(&NodeQuery {}),
        skew::findings(cluster),
        stopped_writes::findings(cluster),
        cluster.quorum(),
        Checked::collect(cluster),
    );

    let all = all?;
    if all.results.is_empty() && all.unavailable.iter().all(|node| node.is_apache_kafka) {
        return Err(QueryError::Unsupported);
    }

    // The node's own report is requested only to find out whether the user may describe the cluster.
    let is_restricted =
        node.is_err_and(|error| error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));

    let mut findings = deduplicate(all.results);
    findings.extend(skewed);
    findings.extend(stopped);

    let address = |missing: &Unavailable| Some(&metadata.brokers.get(&BrokerId(missing.node))?.address);
    let missing_nodes = all.unavailable.iter().map(|missing| missing_node(missing, address(missing)));
    findings.extend(join_all(missing_nodes).await);

    // Stale metadata alone does not show that there is no controller, since an election may be running. But
    // an election ends before the request for the quorum times out, so that request must have failed too.
    if quorum.is_none()
        && let Some(reason) = staleness
        && findings.iter().all(|finding| finding.kind != NO_CONTROLLER)
    {
        let leaderless = Quorum { voters: Vec::new(), status: QuorumStatus::NoLeader(reason) };
        findings.extend(health::quorum::no_controller(&leaderless));
    }
    if let Some(description) = &quorum {
        findings.extend(health::quorum::missing_voters(&Quorum::described(description, FETCH_TIMEOUT)));
    }

    health::omit_stale(&mut findings);
    recent_changes::add(cluster, &mut findings).await;
    let findings = fold_effects(findings);

    let mut health = Health { checked, ..health(&findings, all.unavailable.len(), is_restricted) };
    if quorum.is_none() {
        health.mark_unchecked("the quorum");
    }
    Ok(Diagnosis { health, findings })
}

/// Returns the tiers of each tiered topic, by name. The partitions of brokers that do not respond are
/// missing; [`diagnose`] reports those brokers.
pub async fn tiered_topics(cluster: &Cluster) -> BTreeMap<String, TieringReport> {
    let shares = cluster.query_all(&TieredTopicsQuery {}).await.map(|all| all.results).unwrap_or_default();
    let mut topics = BTreeMap::<String, TieringReport>::new();
    for (name, share) in shares.into_iter().flat_map(|(_, topics)| topics) {
        topics.entry(name).or_default().add(&share);
    }
    topics
}

/// Keeps, for each kind and subject, the findings of the first node that reports the highest severity. One
/// node can have several, such as one for each of its disks. Another node's finding about a client is also
/// kept if it is a different one: applications with the same default id can fail on different brokers.
fn deduplicate(results: Vec<(BrokerId, Vec<Finding>)>) -> Vec<Finding> {
    let mut kept = BTreeMap::<(String, Subject), (BrokerId, Vec<Finding>)>::new();
    for (node, findings) in results {
        for finding in findings {
            let key = (finding.kind.clone(), finding.subject.clone());
            let (source, same) = kept.entry(key).or_insert((node, Vec::new()));

            if *source == node {
                same.push(finding);
            } else if same.iter().all(|other| other.severity < finding.severity) {
                *source = node;
                *same = vec![finding];
            } else if is_other_client_problem(&finding, same) {
                same.push(finding);
            }
        }
    }

    kept.into_values().flat_map(|(_, findings)| findings).collect()
}

/// Returns `true` if `finding` is about a client, and reports another problem than each of `kept`.
fn is_other_client_problem(finding: &Finding, kept: &[Finding]) -> bool {
    // The summaries of these kinds name the user or the resource, and nothing that differs between brokers.
    let kinds = ["rejected_requests", "denied_requests", "failed_logins", "failed_handshakes"];
    let is_comparable = kinds.contains(&finding.kind.as_str());
    is_comparable && kept.iter().all(|other| other.summary != finding.summary)
}

/// Returns the finding for a broker whose findings are missing, because it is frozen, is unreachable, or runs
/// Apache Kafka.
async fn missing_node(missing: &Unavailable, address: Option<&Address>) -> Finding {
    let Unavailable { node, reason, is_apache_kafka, has_timed_out } = missing;

    // After a timeout, a port that accepts connections shows that the address is right.
    if *has_timed_out
        && let Some(address) = address
        && accepts_connections(address).await
    {
        return health::brokers::silent(BrokerId(*node), reason);
    }
    if !is_apache_kafka {
        return health::brokers::unreachable(BrokerId(*node), reason);
    }

    Finding::new(
        "undiagnosed_node",
        Severity::Notice,
        Subject::Broker(*node),
        format!("Broker {node} runs Apache Kafka, so its partitions, groups and disks were not checked."),
        vec![format!("The query for its findings failed: {reason}.")],
        "Monitor it with Kafka's own tools.",
    )
}

/// Summarizes `findings`. `missing_count` is the number of brokers that have not reported theirs, and
/// `is_restricted` is `true` if the user may not describe the cluster.
fn health(findings: &[Finding], missing_count: usize, is_restricted: bool) -> Health {
    let count = |severity| findings.iter().filter(|finding| finding.severity == severity).count();
    let summary = match (count(Severity::Critical), count(Severity::Warning)) {
        (0, 0) if missing_count > 0 => {
            format!("No problems were found, but {} could not be checked.", plural(missing_count, "broker"))
        }
        (0, 0) if is_restricted => "No problems were found in the resources that you may describe.".into(),
        (0, 0) => "The cluster is healthy.".into(),
        (0, warnings) => format!("The cluster has {}.", plural(warnings, "warning")),
        (critical, 0) => format!("The cluster has {}.", plural(critical, "critical problem")),
        (critical, warnings) => format!(
            "The cluster has {} and {}.",
            plural(critical, "critical problem"),
            plural(warnings, "warning")
        ),
    };
    let severity = findings.iter().map(|finding| finding.severity).max();

    let has_kind =
        |kind: &str| findings.iter().flat_map(Finding::with_effects).any(|finding| finding.kind == kind);
    let is_stale = has_kind(NO_CONTROLLER);
    let is_complete = missing_count == 0 && !is_restricted && !is_stale && !has_kind(STALE_SAMPLES);
    Health { summary, severity, is_complete, is_stale, checked: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(kind: &str, severity: Severity, summary: &str) -> Finding {
        let kind = kind.into();
        let summary = summary.into();
        Finding {
            kind,
            severity,
            subject: Subject::Cluster,
            summary,
            evidence: vec![],
            remedy: String::new(),
            record: None,
            related: Vec::new(),
            effects: Vec::new(),
        }
    }

    #[test]
    fn duplicates_of_other_nodes_are_dropped_unless_they_are_more_severe() {
        use Severity::{Critical, Warning};
        let first = vec![finding("a", Warning, "1"), finding("b", Warning, "2"), finding("b", Warning, "3")];
        let second = vec![finding("a", Critical, "4"), finding("b", Warning, "5")];
        let kept = deduplicate(vec![(BrokerId(1), first), (BrokerId(2), second)]);
        assert_eq!(kept.iter().map(|finding| &finding.summary).collect::<Vec<_>>(), ["4", "2", "3"]);
    }

    #[test]
    fn incomplete_diagnosis_never_claims_health() {
        assert_eq!(
            health(&[finding("a", Severity::Notice, "")], 0, false).summary,
            "The cluster is healthy."
        );

        let mut without_quorum = health(&[], 0, false);
        without_quorum.mark_unchecked("the quorum");
        let stale = health(&[finding(STALE_SAMPLES, Severity::Warning, "")], 0, false);

        for health in [health(&[], 1, false), health(&[], 0, true), without_quorum, stale] {
            assert!(!health.is_complete && !health.summary.contains("healthy"), "{health:?}");
        }
    }
}
