//! Tests of the merged usage. Times are in hours, and the query is at hour 100.

use ottla_protocol::types::BrokerId;

use super::*;
use crate::Unavailable;
use crate::report::{SeenRun, UsageBytes, UsageRole, UsageRun};

const HOUR_MS: i64 = 3_600_000;

fn run(id: &str, start: i64, end: i64) -> UsageRun {
    UsageRun {
        incarnation_id: id.to_owned(),
        broker_epoch: Some(1),
        previous_broker_epoch: Some(1),
        start_ms: start * HOUR_MS,
        end_ms: end * HOUR_MS,
        is_counting: true,
        is_complete: true,
    }
}

fn report(runs: &[UsageRun]) -> UsageReport {
    let mut report = UsageReport { now_ms: 100 * HOUR_MS, ..UsageReport::default() };
    report.own.timeline.runs = runs.to_vec();
    report
}

/// Returns the report of a broker that has always run, and has seen the run `b` of broker 2 until hour 40.
fn witness() -> UsageReport {
    let mut report = report(&[run("a", 0, 100)]);
    let seen = SeenRun { node: 2, is_ottla: true, last_seen_ms: 40 * HOUR_MS };
    report.own.timeline.seen.insert("b".to_owned(), seen);
    report
}

fn written(total: u64) -> UsageRow {
    let subject = UsageSubject::Traffic {
        topic: "orders".to_owned(),
        topic_id: "id".to_owned(),
        role: UsageRole::Writer,
    };
    UsageRow {
        key: UsageKey { subject, principal: "User:shop".to_owned(), client: "shop".to_owned() },
        first_seen_ms: 0,
        last_seen_ms: 20 * HOUR_MS,
        address: None,
        software: None,
        days: [(0, UsageBytes { total, cross_zone: 0 })].into(),
    }
}

/// Returns a row without bytes, which was last used at hour 20.
fn operation(operation: AclOperation, resource_type: ResourceType, name: &str) -> UsageRow {
    let mut row = written(0);
    row.key.subject = UsageSubject::Operation {
        resource_type: resource_type as i8,
        name: name.to_owned(),
        operation: operation as i8,
    };
    row
}

fn merge(reports: Vec<UsageReport>) -> Usage {
    Usage::merge(FanOut { results: (1..).map(BrokerId).zip(reports).collect(), unavailable: Vec::new() })
}

/// Returns the first hour since which an unused topic is idle, and checks that gaps explain all others.
fn idle_since(reports: Vec<UsageReport>) -> Option<i64> {
    let usage = merge(reports);
    (-1..100).find(|hour| {
        let is_idle = usage.verdict("unused", hour * HOUR_MS) == Verdict::Idle;
        assert_eq!(usage.gaps(hour * HOUR_MS).is_empty(), is_idle);
        is_idle
    })
}

#[test]
fn downtime_after_a_clean_stop_is_a_gap_only_without_a_witness() {
    let restarted = report(&[run("b", 0, 40), run("c", 60, 100)]);
    assert_eq!(idle_since(vec![witness(), restarted.clone()]), Some(0));
    assert_eq!(idle_since(vec![restarted]), Some(61));
}

#[test]
fn run_that_was_not_stored_or_did_not_count_is_a_gap() {
    assert_eq!(idle_since(vec![witness(), report(&[run("c", 60, 100)])]), Some(41));

    let disabled = UsageRun { is_counting: false, ..run("b", 0, 40) };
    assert_eq!(idle_since(vec![report(&[disabled, run("c", 40, 100)])]), Some(41));
}

#[test]
fn crash_is_a_gap_until_the_process_has_certainly_ended() {
    let crashed = UsageRun { is_complete: false, ..run("b", 0, 30) };
    assert_eq!(idle_since(vec![witness(), report(&[crashed.clone(), run("c", 60, 100)])]), Some(61));

    let mut survivor = witness();
    survivor.absent.insert(2, report(&[crashed]).own);
    assert_eq!(idle_since(vec![survivor]), Some(41));
}

#[test]
fn shortest_retention_limits_the_history() {
    let mut short = report(&[run("b", 0, 100)]);
    short.own.timeline.expired_before_ms = 76 * HOUR_MS;
    assert_eq!(idle_since(vec![witness(), short]), Some(76));
}

#[test]
fn no_topic_is_idle_while_a_broker_is_unreachable() {
    let unavailable = vec![Unavailable::new(2, "timed out".to_owned())];
    let usage = Usage::merge(FanOut { results: vec![(BrokerId(1), witness())], unavailable });

    assert_eq!(usage.verdict("unused", 99 * HOUR_MS), Verdict::Unknown);
    assert_eq!(usage.gaps(99 * HOUR_MS)[0].to_string(), "broker 2 is unreachable: timed out");
}

#[test]
fn stored_rows_count_only_for_a_broker_that_has_not_responded() {
    let mut first = witness();
    first.absent.insert(2, NodeUsage { rows: vec![written(1)], ..NodeUsage::default() });
    first.absent.insert(3, NodeUsage { rows: vec![written(10)], ..NodeUsage::default() });
    let mut second = report(&[run("b", 0, 100)]);
    second.own.rows.push(written(100));

    let usage = merge(vec![first, second]);
    assert_eq!(usage.rows, [written(110)]);
    assert_eq!([20, 21].map(|hour| usage.verdict("orders", hour * HOUR_MS)), [Verdict::Used, Verdict::Idle]);
}

#[test]
fn topic_that_was_created_again_has_no_history() {
    let mut only = report(&[run("a", 0, 100)]);
    only.own.rows.push(written(1));
    only.deleted_topic_ids.insert("id".to_owned());
    assert_eq!(merge(vec![only]).verdict("orders", 0), Verdict::Unknown);
}

#[test]
fn run_that_neither_saved_nor_had_a_witness_is_a_gap() {
    for (previous_broker_epoch, expected) in [(Some(1), 0), (Some(2), 41), (None, 41)] {
        let current = UsageRun { previous_broker_epoch, ..run("c", 40, 100) };
        assert_eq!(idle_since(vec![report(&[run("a", 0, 40), current])]), Some(expected));
    }
}

#[test]
fn commit_of_offsets_is_a_use_and_a_description_is_not() {
    let mut only = report(&[run("a", 0, 100)]);
    only.own.rows.push(operation(AclOperation::Read, ResourceType::Topic, "paused"));
    only.own.rows.push(operation(AclOperation::Describe, ResourceType::Topic, "listed"));
    only.own.rows.push(operation(AclOperation::Read, ResourceType::Group, "listed"));
    let usage = merge(vec![only]);

    assert_eq!([20, 21].map(|hour| usage.verdict("paused", hour * HOUR_MS)), [Verdict::Used, Verdict::Idle]);
    assert!(usage.reason_not_idle("paused", 0).is_some());
    assert_eq!(usage.verdict("listed", 0), Verdict::Idle);
}

#[test]
fn omitted_broker_is_a_gap_unless_it_has_responded() {
    let mut first = report(&[run("a", 0, 100)]);
    first.omitted.insert(2);

    assert_eq!(idle_since(vec![first.clone()]), None);
    assert_eq!(idle_since(vec![first, report(&[run("b", 0, 100)])]), Some(0));
}

#[test]
fn queries_select_only_the_rows_that_they_need() {
    let rows = [
        written(1),
        operation(AclOperation::Create, ResourceType::Topic, "other"),
        operation(AclOperation::Read, ResourceType::Group, "orders"),
        operation(AclOperation::Describe, ResourceType::Group, "orders"),
    ];
    let queries = [
        UsageQuery::Topic("orders".to_owned()),
        UsageQuery::Topics,
        UsageQuery::TopicsAndGroups,
        UsageQuery::All,
    ];

    let counts = queries.map(|query| rows.iter().filter(|row| query.selects(&row.key)).count());
    assert_eq!(counts, [1, 2, 3, 4]);
}
