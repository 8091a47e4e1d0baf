//! The findings and the metrics of certificates and delegation tokens that expire.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::millis;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::metrics::{Metric, Writer};
use crate::viewer::Viewer;
use crate::{Monitor, Sources};

/// Interval between the log lines about one certificate.
pub(crate) const LOG_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// Time before an expiry from which it is reported, in milliseconds.
const HORIZON_MS: i64 = 30 * 24 * 3_600_000;
/// Time before a token's expiry from which it is a warning, in milliseconds. By default, a token must be
/// renewed every day, so each one is within [`HORIZON_MS`].
const TOKEN_WARNING_MS: i64 = 3_600_000;
/// Maximum number of findings about clients, and of sentences of evidence.
const LISTED_MAX: usize = 10;

/// A certificate in use. Certificates are ordered by their expiry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Certificate {
    /// The end of its validity.
    pub expires_at: Timestamp,
    /// The subject, such as `CN=broker`.
    pub subject: String,
    /// `true` for the certificate of a CA.
    pub is_issuer: bool,
}

/// The certificate of a client's chain that expires first.
pub(crate) struct ClientCertificate {
    pub client_id: Arc<str>,
    pub host: IpAddr,
    pub certificate: Arc<Certificate>,
}

/// The valid delegation token of an owner that expires last. Applications replace their tokens, and leave the
/// old ones to expire.
struct LastToken<'a> {
    owner: &'a str,
    expires_at: Timestamp,
    is_renewable: bool,
}

pub(crate) fn findings(monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
    if viewer.check_cluster(AclOperation::Describe).is_err() {
        return Vec::new();
    }
    let sources = &monitor.sources;
    let now = sources.host.now().wall;

    let own = sources.host.certificates();
    let mut findings = node_findings(sources.config.node.id, &own, now);

    // A CA that the node shares with its clients is one problem.
    let mut clients = monitor.clients.certificates();
    clients.retain(|client| own.values().flatten().all(|certificate| *certificate != *client.certificate));
    findings.extend(client_findings(&clients, now));

    let mut tokens = last_tokens(&viewer.image, now);
    tokens.retain(|token| viewer.is_allowed(AclOperation::DescribeTokens, ResourceType::User, token.owner));
    findings.extend(token_finding(&tokens, now));
    findings
}

pub(crate) fn write_metrics(monitor: &Monitor, out: &mut Writer) {
    let sources = &monitor.sources;
    let mut add_first = |metric, first: Option<Timestamp>| match first {
        Some(time) => out.add(metric, &[], time.0 / 1000),
        None => out.add(metric, &[], "+Inf"),
    };

    let own = sources.host.certificates();
    add_first(
        Metric::CertificateExpiry,
        own.values().flatten().map(|certificate| certificate.expires_at).min(),
    );

    let clients = monitor.clients.certificates();
    add_first(
        Metric::ClientCertificateExpiry,
        clients.iter().map(|client| client.certificate.expires_at).min(),
    );

    let image = sources.image();
    let tokens = last_tokens(&image, sources.host.now().wall);
    add_first(Metric::TokenExpiry, tokens.first().map(|token| token.expires_at));
}

/// Logs the node's certificates that expire soon. A node that is only a controller serves no findings.
pub(crate) fn log_certificates(sources: &Sources) {
    let now = sources.host.now().wall;
    for (listener, certificates) in sources.host.certificates() {
        for Certificate { subject, expires_at, .. } in certificates {
            if is_soon(expires_at, now) {
                let validity = describe_expiry(expires_at, now);
                tracing::warn!(listener, subject, validity, "TLS certificate must be renewed");
            }
        }
    }
}

fn node_findings(node: BrokerId, own: &BTreeMap<String, Vec<Certificate>>, now: Timestamp) -> Vec<Finding> {
    const REMEDY: &str = "Renew the certificate, and replace the file of `ssl.keystore.location`. The node loads \
        it without a restart. Add a new CA to the trust stores of all nodes and clients first.";

    let mut uses = BTreeMap::<&Certificate, Vec<String>>::new();
    for (listener, certificates) in own {
        for certificate in certificates.iter().filter(|certificate| is_soon(certificate.expires_at, now)) {
            let sentence = format!("New connections on listener {listener} of node {node} depend on it.");
            uses.entry(certificate).or_default().push(sentence);
        }
    }

    let mut findings = Vec::new();
    for (certificate, evidence) in uses {
        let summary = certificate.summary(&format!("node {node}"), now);
        let subject = Subject::Broker(node.0);

        // Java ignores the dates of a trusted CA, so only a leaf is certain to stop all clients.
        findings.push(if certificate.expires_at < now && !certificate.is_issuer {
            Finding::new("certificate_expired", Severity::Critical, subject, summary, evidence, REMEDY)
        } else {
            Finding::new("certificate_expiring", Severity::Warning, subject, summary, evidence, REMEDY)
        });
    }
    findings
}

fn client_findings(clients: &[ClientCertificate], now: Timestamp) -> Vec<Finding> {
    const REMEDY: &str = "Renew the certificate in the client's key store, and restart the client.";

    let mut uses = BTreeMap::<&Certificate, Vec<&ClientCertificate>>::new();
    for client in clients.iter().filter(|client| is_soon(client.certificate.expires_at, now)) {
        uses.entry(&client.certificate).or_default().push(client);
    }

    let mut findings = Vec::new();
    for (certificate, users) in uses.into_iter().take(LISTED_MAX) {
        let client_id = &users[0].client_id;
        let summary = certificate.summary(&format!("client {client_id}"), now);
        let listed = users.iter().take(LISTED_MAX);
        let evidence =
            listed.map(|user| format!("Client {} at {} uses it.", user.client_id, user.host)).collect();

        let subject = Subject::Client(client_id.to_string());
        let finding = Finding::new(
            "client_certificate_expiring",
            Severity::Warning,
            subject,
            summary,
            evidence,
            REMEDY,
        );
        findings.push(finding);
    }
    findings
}

/// Returns the last token of each owner, sorted by expiry.
fn last_tokens(image: &MetadataImage, now: Timestamp) -> Vec<LastToken<'_>> {
    let mut by_owner = BTreeMap::<&str, LastToken<'_>>::new();
    for token in image.delegation_tokens.by_id.values() {
        let owner = token.owner.as_str();
        let expires_at = Timestamp(token.expiration_timestamp);
        if expires_at > by_owner.get(owner).map_or(now, |last| last.expires_at) {
            let is_renewable = token.expiration_timestamp < token.max_timestamp;
            by_owner.insert(owner, LastToken { owner, expires_at, is_renewable });
        }
    }

    let mut tokens: Vec<_> = by_owner.into_values().collect();
    tokens.sort_by_key(|token| token.expires_at);
    tokens
}

fn token_finding(tokens: &[LastToken<'_>], now: Timestamp) -> Option<Finding> {
    const REMEDY: &str = "If an application still uses the token, renew it or create a new one, for example with \
        `kafka-delegation-tokens.sh`.";

    let first = tokens.first().filter(|token| is_soon(token.expires_at, now))?;
    let is_urgent = first.expires_at.0.saturating_sub(now.0) <= TOKEN_WARNING_MS;
    let severity = if is_urgent { Severity::Warning } else { Severity::Notice };
    let summary =
        format!("The last delegation token of {} {}.", first.owner, describe_expiry(first.expires_at, now));

    let mut evidence = Vec::new();
    for token in tokens.iter().take(LISTED_MAX).filter(|token| is_soon(token.expires_at, now)) {
        let expiry = describe_expiry(token.expires_at, now);
        let renewal = if token.is_renewable { "unless it is renewed" } else { "and cannot be renewed" };
        evidence.push(format!("The token of {} {expiry}, {renewal}.", token.owner));
    }
    Some(Finding::new("token_expiring", severity, Subject::Cluster, summary, evidence, REMEDY))
}

impl Certificate {
    fn summary(&self, holder: &str, now: Timestamp) -> String {
        let noun = if self.is_issuer { "CA certificate" } else { "certificate" };
        format!("The {noun} {} of {holder} {}.", self.subject, describe_expiry(self.expires_at, now))
    }
}

fn is_soon(expires_at: Timestamp, now: Timestamp) -> bool {
    expires_at.0.saturating_sub(now.0) <= HORIZON_MS
}

/// Returns a phrase such as `expires in 2 d` or `expired 5 min ago`.
fn describe_expiry(expires_at: Timestamp, now: Timestamp) -> String {
    let distance = millis(expires_at.0.abs_diff(now.0) as f64);
    if expires_at < now { format!("expired {distance} ago") } else { format!("expires in {distance}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_of_two_listeners_is_one_finding_from_thirty_days_before() {
        let check = |expires_at, is_issuer| {
            let certificate =
                Certificate { expires_at: Timestamp(expires_at), subject: "CN=a".to_owned(), is_issuer };
            let own = BTreeMap::from(["A", "B"].map(|name| (name.to_owned(), vec![certificate.clone()])));
            let findings = node_findings(BrokerId(1), &own, Timestamp(0));
            findings.iter().map(|finding| finding.severity).collect::<Vec<_>>()
        };
        assert!(check(HORIZON_MS + 1, false).is_empty());
        assert_eq!(check(HORIZON_MS, false), [Severity::Warning]);
        assert_eq!(check(-1, false), [Severity::Critical]);
        assert_eq!(check(-1, true), [Severity::Warning]);
    }

    #[test]
    fn token_is_a_warning_only_in_its_last_hour() {
        let check = |expires_at| {
            let token = LastToken { owner: "User:a", expires_at: Timestamp(expires_at), is_renewable: true };
            token_finding(&[token], Timestamp(0)).map(|finding| finding.severity)
        };
        let severities = [HORIZON_MS + 1, TOKEN_WARNING_MS + 1, TOKEN_WARNING_MS].map(check);
        assert_eq!(severities, [None, Some(Severity::Notice), Some(Severity::Warning)]);
    }
}
