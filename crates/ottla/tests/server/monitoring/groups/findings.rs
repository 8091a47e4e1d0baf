//! Each finding about groups, provoked and cleared.

use std::time::Duration;

use ottla_client::{ConfigChange, ConfigResource, NewTopic, Offset, TopicPartition};
use ottla_reports::report::{Finding, Severity};

use super::fixture::{Fixture, node, now_ms};
use crate::harness::eventually;

/// The pause between two steps of a simulated load.
const STEP: Duration = Duration::from_millis(100);

#[track_caller]
fn assert_mentions(finding: &Finding, parts: &[&str]) {
    let text = format!("{} {} {}", finding.summary, finding.evidence.join(" "), finding.remedy);
    parts.iter().for_each(|part| assert!(text.contains(part), "no `{part}` in: {text}"));
}

#[tokio::test]
async fn stalled_consumer_and_group_without_members_are_found_and_cleared() {
    let (_server, fixture) = Fixture::start(node(), 2).await;
    fixture.produce("orders", 1, 10).await;
    for group in ["billing", "abandoned"] {
        fixture.commit(group, "orders", &[(0, 0), (1, 4)]).await;
    }
    let member = fixture.join("billing", "invoicer", "m1").await;
    let finding = fixture.finding("stalled_consumer", "billing").await;
    assert_mentions(
        &finding,
        &["1 partition", "orders-1", "offset 4", "6 records", "m1", "invoicer", "127.0.0.1"],
    );
    assert_eq!(fixture.findings().await.len(), 1, "a constant lag without members is no finding");

    fixture.produce("orders", 1, 1).await;
    assert_eq!(fixture.finding("inactive_group", "abandoned").await.severity, Severity::Notice);
    fixture.commit_as(&member, &[(1, 11)]).await;
    fixture.commit("abandoned", "orders", &[(1, 11)]).await;
    fixture.cleared("stalled_consumer", "billing").await;
    fixture.cleared("inactive_group", "abandoned").await;
}

#[tokio::test]
async fn group_whose_stalled_member_leaves_stays_a_warning() {
    let (_server, fixture) = Fixture::start(node(), 1).await;
    fixture.produce("orders", 0, 10).await;
    fixture.commit("billing", "orders", &[(0, 4)]).await;
    let member = fixture.join("billing", "invoicer", "m1").await;
    fixture.finding("stalled_consumer", "billing").await;
    fixture.leave(member).await;
    fixture.produce("orders", 0, 1).await;
    let finding = fixture.finding("inactive_group", "billing").await;
    assert_eq!(finding.severity, Severity::Warning);
    assert_mentions(&finding, &["invoicer"]);
}

/// Lets the group `billing` make progress in `orders-0`, up to offset 4 of 10.
async fn commit_up_to_poison(fixture: &Fixture) {
    fixture.produce("orders", 0, 10).await;
    for offset in [3, 4] {
        fixture.commit("billing", "orders", &[(0, offset)]).await;
        fixture.report("billing", |report| report.summary.lag == Some(10 - offset.unsigned_abs())).await;
    }
}

#[tokio::test]
async fn crash_loop_names_its_record_although_the_group_is_mostly_empty() {
    let (_server, fixture) = Fixture::start(node(), 1).await;
    commit_up_to_poison(&fixture).await;

    let findings = eventually("the group is stalled", async || {
        let member_id = fixture.join_classic("billing", "invoicer").await;
        fixture.leave_classic("billing", &member_id, "closed").await;
        fixture.produce("orders", 0, 1).await;
        tokio::time::sleep(STEP).await;

        let findings = fixture.findings().await;
        findings.iter().any(|finding| finding.kind == "stalled_consumer").then_some(findings)
    })
    .await;

    let kinds: Vec<_> = findings.iter().map(|finding| finding.kind.as_str()).collect();
    assert_eq!(kinds, ["rebalance_loop", "stalled_consumer"]);
    findings.iter().for_each(|finding| assert_mentions(finding, &["--partition 0 --from 4"]));
}

#[tokio::test]
async fn crash_loop_names_its_record_although_its_members_never_leave() {
    let (_server, fixture) = Fixture::start(node().set("group.min.session.timeout.ms", "100"), 1).await;
    commit_up_to_poison(&fixture).await;

    let finding = eventually("the group is stalled", async || {
        fixture.join_classic_for("billing", "invoicer", 1_000).await;
        fixture.find("stalled_consumer", "billing").await
    })
    .await;
    assert_mentions(&finding, &["come and go", "session timed out", "--partition 0 --from 4"]);
}

#[tokio::test]
async fn pause_of_a_batch_job_is_a_notice_that_does_not_advise_deletion() {
    let (_server, fixture) = Fixture::start(node(), 1).await;
    fixture.commit("batch", "orders", &[(0, 0)]).await;
    fixture.leave(fixture.join("batch", "job", "m1").await).await;

    let finding = eventually("the group is inactive", async || {
        fixture.produce("orders", 0, 1).await;
        fixture.find("inactive_group", "batch").await
    })
    .await;
    assert_eq!(finding.severity, Severity::Notice);

    // On a slow machine, the departure may no longer be recent.
    let is_recent = finding.evidence.iter().any(|line| line.starts_with("Its last member"));
    assert_eq!(finding.remedy.contains("group delete"), !is_recent, "{finding:?}");
}

#[tokio::test]
async fn slow_consumer_is_found_and_cleared_while_a_healthy_group_under_the_same_load_yields_nothing() {
    let (_server, fixture) = Fixture::start(node(), 4).await;
    for group in ["slow", "healthy"] {
        fixture.commit(group, "orders", &[(0, 0)]).await;
    }
    let slow = fixture.join("slow", "app", "m1").await;
    let healthy = fixture.join("healthy", "app", "m2").await;
    let mut end = 0;
    let finding = eventually("the group is slow", async || {
        for partition in 0..2 {
            fixture.produce("orders", partition, 10).await;
        }
        end += 10;
        fixture.commit_as(&slow, &[(0, end * 3 / 10), (1, end * 3 / 10)]).await;
        fixture.commit_as(&healthy, &[(0, end - 5), (1, end - 5)]).await;
        tokio::time::sleep(STEP).await;
        let findings = fixture.findings().await;
        assert!(findings.iter().all(|it| it.summary.contains("\"slow\" is slower")), "{findings:?}");
        findings.into_iter().next()
    })
    .await;
    assert_eq!(finding.kind, "slow_consumer");
    assert_mentions(&finding, &["producers wrote", "consumed", "Add members", "4 partitions"]);
    fixture.commit_as(&slow, &[(0, end), (1, end)]).await;
    fixture.cleared("slow_consumer", "slow").await;
}

#[tokio::test]
async fn rebalance_loop_names_its_client_and_ends_with_it() {
    let (server, fixture) = Fixture::start(node(), 2).await;
    fixture.commit("billing", "orders", &[(0, 0)]).await;
    let finding = eventually("the loop is found", async || {
        let member_id = fixture.join_classic("billing", "sluggish").await;
        fixture.leave_classic("billing", &member_id, "consumer poll timeout has expired.").await;
        fixture.find("rebalance_loop", "billing").await
    })
    .await;
    assert_mentions(
        &finding,
        &["client \"sluggish\" on 127.0.0.1", "max.poll.interval.ms", "max.poll.records"],
    );
    fixture.cleared("rebalance_loop", "billing").await;
    assert!(
        server.http().get("/metrics").await.body.contains("ottla_group_rebalances_total{group=\"billing\"}")
    );

    // In the consumer protocol a member gives no reason.
    fixture.join("billing", "steady", "m0").await;
    let mut count = 0;
    let finding = eventually("the second loop is found", async || {
        count += 1;
        fixture.leave(fixture.join("billing", "crashing", &format!("m{count}")).await).await;
        fixture.find("rebalance_loop", "billing").await
    })
    .await;
    assert_mentions(&finding, &["client \"crashing\"", "member left"]);
}

#[tokio::test]
async fn rebalance_loop_is_found_although_its_client_id_changes() {
    let (_server, fixture) = Fixture::start(node(), 2).await;
    fixture.commit("billing", "orders", &[(0, 0)]).await;
    fixture.join("billing", "steady", "m0").await;

    let mut count = 0;
    let finding = eventually("the loop is found", async || {
        count += 1;
        let name = format!("task-{count}");
        fixture.leave(fixture.join("billing", &name, &name).await).await;
        fixture.find("rebalance_loop", "billing").await
    })
    .await;
    assert_mentions(&finding, &["client \"task-", "Short-lived members"]);
}

#[tokio::test]
async fn rolling_start_restart_and_stop_of_members_with_one_client_id_are_not_a_loop() {
    let (_server, fixture) = Fixture::start(node(), 2).await;
    fixture.commit("billing", "orders", &[(0, 0)]).await;
    let check = async |rebalance_count| {
        fixture.report("billing", |report| report.rebalance_count == rebalance_count).await;
        assert_eq!(fixture.findings().await, []);
    };
    let mut first = Vec::new();
    let mut second = Vec::new();
    for index in 0..8 {
        first.push(fixture.join("billing", "app", &format!("first-{index}")).await);
    }
    check(8).await;
    for (index, member) in first.into_iter().enumerate() {
        fixture.leave(member).await;
        second.push(fixture.join("billing", "app", &format!("second-{index}")).await);
    }
    check(24).await;
    for member in second {
        fixture.leave(member).await;
    }
    check(32).await;
}

#[tokio::test]
async fn records_at_risk_by_time_or_size_and_lost_records_are_found_and_cleared() {
    let (_server, fixture) = Fixture::start(node(), 1).await;
    let admin = fixture.client.admin();
    admin.create_topic(&NewTopic::new("small").config("retention.bytes", "10000")).await.unwrap();
    fixture.produce("small", 0, 90).await;
    // The default retention is 168 hours.
    fixture.produce_at("orders", 0, 10, now_ms() - 150 * 3_600_000).await;
    fixture.commit("by-size", "small", &[(0, 0)]).await;
    fixture.commit("by-time", "orders", &[(0, 2)]).await;
    let member = fixture.join("by-time", "app", "m1").await;

    assert_mentions(
        &fixture.finding("retention_risk", "by-size").await,
        &["small-0", "`retention.bytes` is"],
    );
    let finding = fixture.finding("retention_risk", "by-time").await;
    assert_mentions(&finding, &["orders-0", "6 d 6 h old", "`retention.ms` is 7 d"]);
    assert_eq!(finding.severity, Severity::Critical);
    let change = [ConfigChange::set("retention.bytes", "1000000")];
    admin.alter_configs(&ConfigResource::Topic("small".into()), &change).await.unwrap();
    fixture.cleared("retention_risk", "by-size").await;

    admin.delete_records(&[(TopicPartition::new("orders", 0), Some(Offset(10)))]).await;
    assert_mentions(
        &fixture.finding("records_lost", "by-time").await,
        &["offset 10", "offset 2", "8 records"],
    );
    assert_eq!(fixture.find("retention_risk", "by-time").await, None);
    fixture.commit_as(&member, &[(0, 10)]).await;
    fixture.cleared("records_lost", "by-time").await;
}
