//! Tests of the table of connection problems, and of its findings.

use std::net::Ipv4Addr;

use ottla_protocol::types::BrokerId;
use ottla_reports::report::Finding;

use super::*;

const INTERVAL: Duration = Duration::from_secs(5);

fn record(problems: &ConnectionProblems, kind: Kind, host: u32, client_id: &str, count: usize) {
    let unnamed = Peer::unnamed(&"CLIENT".into(), Ipv4Addr::from(host).into());
    let peer = Peer { client_id: client_id.into(), user: "alice".into(), ..unnamed };
    for _ in 0..count {
        problems.record(kind, peer.clone(), "wrong password", Timestamp(0));
    }
}

fn summaries(problems: &ConnectionProblems) -> Vec<String> {
    diagnose(problems).into_iter().map(|finding| finding.summary).collect()
}

fn diagnose(problems: &ConnectionProblems) -> Vec<Finding> {
    let holders_at = |_| BTreeMap::from([("cron".to_owned(), 1), ("web".to_owned(), 29)]);
    findings::diagnose(problems, BrokerId(1), INTERVAL, &holders_at)
}

#[test]
fn limited_address_names_the_clients_that_hold_its_connections() {
    let problems = ConnectionProblems::default();
    record(&problems, Kind::LimitedConnections, 1, "", 3);

    let expected = [
        r#"Client "web" holds 29 of the 30 connections in use from that address."#,
        r#"Client "cron" holds 1 of the 30 connections in use from that address."#,
    ];
    assert_eq!(diagnose(&problems)[0].evidence[1..], expected);
}

#[test]
fn each_expired_certificate_behind_one_address_is_a_finding() {
    let problems = ConnectionProblems::default();
    for subject in [Some("CN=a"), Some("CN=b"), None].repeat(3) {
        let unnamed = Peer::unnamed(&"CLIENT".into(), Ipv4Addr::from(1).into());
        let peer = Peer { expired_certificate: subject.map(Arc::from), ..unnamed };
        problems.record(Kind::FailedHandshakes, peer, "", Timestamp(0));
    }

    let expected = [
        "A client at 0.0.0.1 cannot complete a TLS handshake.",
        "A client at 0.0.0.1 cannot connect, because the certificate CN=a has expired.",
        "A client at 0.0.0.1 cannot connect, because the certificate CN=b has expired.",
    ];
    assert_eq!(summaries(&problems), expected);
    assert!(diagnose(&problems)[1].remedy.starts_with("Renew"));
}

#[test]
fn repeated_failure_is_a_finding_until_it_ends_and_stays_listed() {
    let problems = ConnectionProblems::default();
    for client_id in ["shop-1", "shop-2", "shop-3"] {
        assert!(summaries(&problems).is_empty());
        record(&problems, Kind::FailedLogins, 1, client_id, 1);
        problems.end_sample();
    }
    assert_eq!(summaries(&problems), ["Client shop-1 of user alice at 0.0.0.1 cannot log in."]);

    (0..DIAGNOSED_SAMPLES).for_each(|_| problems.end_sample());
    assert!(summaries(&problems).is_empty());
    assert_eq!(problems.recent(LISTED_SAMPLES, INTERVAL).len(), 3);

    (0..LISTED_SAMPLES).for_each(|_| problems.end_sample());
    assert!(problems.lock()[&Kind::FailedLogins].rows.is_empty());
}

#[test]
fn remedy_for_a_wrong_nonce_is_an_upgrade() {
    let problems = ConnectionProblems::default();
    let peer = Peer::unnamed(&"CLIENT".into(), Ipv4Addr::LOCALHOST.into());
    for _ in 0..3 {
        problems.record(
            Kind::FailedLogins,
            peer.clone(),
            ottla_broker::security::sasl::WRONG_NONCE,
            Timestamp(0),
        );
    }

    let remedy = &diagnose(&problems)[0].remedy;
    assert!(remedy.starts_with("Upgrade the client's librdkafka"), "{remedy}");
}

#[test]
fn flood_is_bounded_and_one_address_displaces_no_other() {
    let problems = ConnectionProblems::default();
    (0..2_000).for_each(|index| record(&problems, Kind::FailedLogins, 1, &format!("{index}x"), 1));
    record(&problems, Kind::FailedLogins, 2, "shop", 3);
    let expected =
        ["A client at 0.0.0.1 cannot log in.", "Client shop of user alice at 0.0.0.2 cannot log in."];
    assert_eq!(summaries(&problems), expected);

    (0..2_000).for_each(|host| record(&problems, Kind::FailedLogins, host, "scanner", 1));
    let listed = problems.recent(LISTED_SAMPLES, INTERVAL);
    assert_eq!(listed.len(), ROWS_MAX + 1);
    assert_eq!(listed.iter().map(|problem| problem.count).sum::<u64>(), 4_003);
}

#[test]
fn only_sustained_high_rate_of_short_connections_is_churn() {
    let problems = ConnectionProblems::default();
    record(&problems, Kind::ConnectionChurn, 1, "burst", 500);
    for _ in 0..DIAGNOSED_SAMPLES {
        record(&problems, Kind::ConnectionChurn, 1, "probe", 5);
        record(&problems, Kind::ConnectionChurn, 1, "shop", 25);
        problems.end_sample();
    }
    let expected = "Client shop of user alice at 0.0.0.1 keeps opening and closing connections.";
    assert_eq!(summaries(&problems), [expected]);
}
