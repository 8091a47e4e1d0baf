//! The diagnosis rule for connection problems that repeat.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ottla_broker::security::sasl::WRONG_NONCE;
use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{duration, plural};
use ottla_reports::report::{ConnectionProblem, ConnectionProblemKind as Kind, Finding, Severity, Subject};

use super::{ConnectionProblems, DIAGNOSED_SAMPLES};
use crate::Monitor;
use crate::viewer::Viewer;

/// Minimum number of occurrences for a finding. A mistyped password is only listed.
const OCCURRENCES_MIN: u64 = 3;
/// Maximum number of findings of one kind.
const FINDINGS_MAX: usize = 5;
/// Maximum number of sentences of evidence.
const EVIDENCE_MAX: usize = 5;
/// Maximum number of clients that are named for the connections of an address.
const HOLDERS_MAX: usize = 3;

pub(crate) fn findings(monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
    if viewer.check_cluster(AclOperation::Describe).is_err() {
        return Vec::new();
    }

    let config = &monitor.sources.config;
    let holders_at = |host| monitor.clients.connection_counts(host);
    diagnose(monitor.sources.host.connection_problems(), config.node.id, config.monitor.interval, &holders_at)
}

/// Returns the findings of `problems`. `holders_at` returns the open connections of an address by client id.
pub(super) fn diagnose(
    problems: &ConnectionProblems,
    node: BrokerId,
    interval: Duration,
    holders_at: &dyn Fn(IpAddr) -> BTreeMap<String, usize>,
) -> Vec<Finding> {
    let period = duration(interval.as_secs_f64() * DIAGNOSED_SAMPLES as f64);
    let mut recent = problems.recent(DIAGNOSED_SAMPLES, interval);
    recent.sort_by_key(|problem| Reverse(problem.count));

    let mut findings = Vec::new();
    for kind in Kind::ALL {
        // An application that retries with a new client often numbers its ids: `producer-1`, `producer-2`.
        let mut by_application = BTreeMap::<&str, Vec<&ConnectionProblem>>::new();
        for problem in recent.iter().filter(|problem| problem.kind == kind) {
            let application = match problem.client_id.as_str() {
                _ if kind == Kind::ListenerFull => problem.listener.as_str(),
                "" => problem.expired_certificate.as_deref().unwrap_or(&problem.host),
                client_id => client_id.trim_end_matches(|char: char| char.is_ascii_digit()),
            };
            by_application.entry(application).or_default().push(problem);
        }

        let mut groups: Vec<_> = by_application.into_values().collect();
        groups.retain(|group| total(group) >= OCCURRENCES_MIN);
        groups.sort_by_key(|group| Reverse(total(group)));
        for group in groups.iter().take(FINDINGS_MAX) {
            let mut finding = finding(group, node, &period);
            if kind == Kind::LimitedConnections
                && let Ok(host) = group[0].host.parse()
            {
                finding.evidence.extend(describe_holders(holders_at(host)));
            }
            findings.push(finding);
        }
    }
    findings
}

fn total(group: &[&ConnectionProblem]) -> u64 {
    group.iter().map(|problem| problem.count).sum()
}

/// Returns the finding for problems of one kind. `group` is not empty, and starts with the most frequent one.
fn finding(group: &[&ConnectionProblem], node: BrokerId, period: &str) -> Finding {
    let first = group[0];
    let client = describe_client(first);
    let summary = match first.kind {
        Kind::FailedLogins => format!("{client} cannot log in."),
        Kind::FailedHandshakes => match &first.expired_certificate {
            Some(subject) => {
                format!("{client} cannot connect, because the certificate {subject} has expired.")
            }
            None => format!("{client} cannot complete a TLS handshake."),
        },
        Kind::InvalidFrames => format!("{client} is disconnected, because {}.", first.reason),
        Kind::LimitedConnections => format!("{client} has reached a limit on connections."),
        Kind::ListenerFull => {
            format!("Broker {node} accepts no more connections on listener {}.", first.listener)
        }
        Kind::ConnectionChurn => format!("{client} keeps opening and closing connections."),
    };

    let sentence = |problem: &&ConnectionProblem| {
        let ConnectionProblem { listener, reason, .. } = problem;
        let client = describe_client(problem);
        let times = plural(problem.count, "time");
        format!("{client}, {times} in {period} on listener {listener} of broker {node}: {reason}.")
    };
    let evidence = group.iter().take(EVIDENCE_MAX).map(sentence).collect();

    let subject = match first.kind {
        Kind::ListenerFull => Subject::Broker(node.0),
        _ if first.client_id.is_empty() => Subject::Client(first.host.clone()),
        _ => Subject::Client(first.client_id.clone()),
    };
    let finding =
        Finding::new(first.kind.name(), Severity::Warning, subject, summary, evidence, remedy(first));
    finding.involving([Subject::Broker(node.0)])
}

/// Returns the start of a sentence, such as `Client checkout of user alice at 10.0.0.7`.
fn describe_client(problem: &ConnectionProblem) -> String {
    let ConnectionProblem { client_id, user, host, .. } = problem;
    if host.is_empty() {
        return "A client at one of many addresses".to_owned();
    }

    let client = if client_id.is_empty() { "A client".to_owned() } else { format!("Client {client_id}") };
    if user.is_empty() { format!("{client} at {host}") } else { format!("{client} of user {user} at {host}") }
}

/// Returns a sentence for each of the clients with the most connections.
fn describe_holders(counts: BTreeMap<String, usize>) -> Vec<String> {
    let total = plural(counts.values().sum::<usize>(), "connection");
    let mut holders = Vec::from_iter(counts);
    holders.sort_by_key(|(_, count)| Reverse(*count));

    let sentence = |(client, count): &(String, usize)| {
        format!("Client {client:?} holds {count} of the {total} in use from that address.")
    };
    holders.iter().take(HOLDERS_MAX).map(sentence).collect()
}

fn remedy(problem: &ConnectionProblem) -> &'static str {
    match problem.kind {
        Kind::FailedLogins if problem.reason == WRONG_NONCE => {
            "Upgrade the client's librdkafka to 2.6.1 or later. Older versions cannot log in with SCRAM, even \
             with the right password."
        }
        Kind::FailedLogins => {
            "Correct the client's credentials, `sasl.mechanism` or `security.protocol`. `ottla user list` shows \
             the users. If the address is not yours, block it in the firewall."
        }
        Kind::FailedHandshakes if problem.expired_certificate.is_some() => {
            "Renew the certificate in the client's key store, and restart the client."
        }
        Kind::FailedHandshakes => {
            "Check that the client's `security.protocol` is `SSL` or `SASL_SSL`, that each side trusts the \
             other's CA, that the broker's certificate has its host name, and that no certificate has expired."
        }
        Kind::InvalidFrames => {
            "Check the client's port, and that its `security.protocol` is that of the listener. Keep its \
             requests below the broker's `socket.request.max.bytes`."
        }
        Kind::LimitedConnections => {
            "Check whether the client with the most connections leaks them; `ottla client list` shows all \
             clients. If the connections are needed, raise the limit that the evidence names."
        }
        Kind::ListenerFull => {
            "Look for an application that leaks connections with `ottla client list`. If all are needed, raise \
             `max.connections` or `ulimit -n`."
        }
        Kind::ConnectionChurn => {
            "Make the application keep its producer or consumer, instead of creating one for each record, and \
             check its log for a restart loop. The quota `connection_creation_rate` can limit its address."
        }
    }
}
