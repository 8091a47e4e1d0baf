//! Tests of the decisions of a roll.

use ottla_client::TopicPartition;
use ottla_protocol::types::BrokerId;

use super::safety::{not_preferred, sign_of_running};
use super::*;
use crate::migrate::survey::Survey;
use crate::migrate::survey::example::{cluster, node, set_partition, stop};
use crate::migrate::way_back::WayBack;

fn plan(target: Target, selected: &[i32]) -> Plan {
    let selected = selected.iter().copied().map(BrokerId).collect();
    Plan { target, selected, accepts_downtime: false, rolled: Vec::new() }
}

fn limits(min_isr: usize) -> Limits {
    Limits { min_isrs: [("t".to_owned(), min_isr)].into(), ..Limits::default() }
}

fn order(plan: &Plan, survey: &Survey) -> Vec<i32> {
    plan.remaining(survey).iter().map(|node| node.id.0).collect()
}

fn obstacle(plan: &Plan, survey: &Survey, min_isr: usize, id: i32) -> String {
    Baseline::new(plan, survey).obstacle(plan, survey, &limits(min_isr), BrokerId(id)).unwrap_or_default()
}

fn refusal(result: anyhow::Result<()>) -> String {
    result.err().and_then(|error| error.to_string().lines().next().map(str::to_owned)).unwrap_or_default()
}

/// Turns the node `id` into a dedicated controller whose listener cannot be reached.
fn hide_controller(survey: &mut Survey, id: i32) {
    let node = node(survey, id);
    node.is_broker = false;
    node.is_serving = false;
    node.is_unfenced = false;
    node.program = None;
    node.was_reachable = false;
}

#[test]
fn order_is_unhealthy_nodes_then_brokers_then_controllers_then_the_active_one() {
    let mut survey = cluster("kkkkko");
    let to_ottla = plan(Target::Ottla, &[]);
    node(&mut survey, 5).is_controller = false;
    assert_eq!(order(&to_ottla, &survey), [5, 2, 3, 4, 1]);
    assert_eq!(order(&plan(Target::Ottla, &[1, 3, 6]), &survey), [3, 1]);
    assert_eq!(order(&plan(Target::Kafka, &[]), &survey), [6]);
    set_partition(&mut survey, "t", &[1, 3], &[1]);
    stop(&mut survey, 4);
    assert_eq!(order(&to_ottla, &survey), [4, 3, 5, 2, 1]);
}

#[test]
fn node_is_safe_to_stop_only_if_all_others_are_in_sync() {
    let mut survey = cluster("okk");
    let plan = plan(Target::Ottla, &[]);
    assert_eq!(obstacle(&plan, &survey, 2, 2), "");
    set_partition(&mut survey, "t", &[1, 2, 3], &[2, 3]);
    assert_eq!(obstacle(&plan, &survey, 1, 2), "partitions are not in sync: 1 (t-0)");
    assert_eq!(obstacle(&plan, &survey, 2, 1), "", "the node that cannot catch up may go back");
    node(&mut survey, 3).is_caught_up = false;
    assert_eq!(obstacle(&plan, &survey, 1, 1), "node 3 is behind the metadata log");
    survey.quorum_error = Some("timed out".into());
    assert_eq!(obstacle(&plan, &survey, 1, 1), "there is no active controller: timed out");
}

#[test]
fn node_that_is_down_and_not_selected_counts_neither_as_voter_nor_as_replica() {
    let accepting = Plan { accepts_downtime: true, ..plan(Target::Ottla, &[2]) };
    let mut three = cluster("kkk");
    stop(&mut three, 3);
    assert_eq!(obstacle(&accepting, &three, 1, 2), "the quorum needs 2 of 3 voters, and 1 would remain");
    let mut five = cluster("kkkkk");
    stop(&mut five, 3);
    set_partition(&mut five, "t", &[1, 2, 3], &[1, 2, 3]);
    assert_eq!(obstacle(&accepting, &five, 1, 2), "");
    assert_eq!(obstacle(&accepting, &five, 2, 2), "1 partition would fall below min.insync.replicas: t-0");
    // Node 2 is catching up, and is the only replica that can restore the minimum.
    set_partition(&mut five, "t", &[1, 2, 3], &[1]);
    assert_eq!(obstacle(&accepting, &five, 2, 2), "1 partition would fall below min.insync.replicas: t-0");
}

#[test]
fn unavoidable_downtime_is_refused_unless_it_is_accepted() {
    let mut survey = cluster("okk");
    let mut plan = plan(Target::Ottla, &[]);
    set_partition(&mut survey, "done", &[1], &[1]);
    assert!(plan.downtime(&survey, &limits(2)).is_empty());
    set_partition(&mut survey, "single", &[2], &[2]);
    node(&mut survey, 3).is_voter = false;
    let expected = [
        "partitions with one replica go offline: 1 (single-0)",
        "partitions whose min.insync.replicas needs all replicas reject acks=all: 1 (t-0)",
        "the quorum needs all of its voters (1,2), and loses its leader",
    ];
    assert_eq!(plan.downtime(&survey, &limits(3)), expected);
    assert!(plan.check_downtime(&survey, &limits(3)).is_err() && !obstacle(&plan, &survey, 3, 2).is_empty());
    plan.accepts_downtime = true;
    assert!(plan.check_downtime(&survey, &limits(3)).is_ok() && obstacle(&plan, &survey, 3, 2).is_empty());
}

#[test]
fn roll_starts_only_from_a_known_state() {
    let check = |survey: &Survey, selected: &[i32]| {
        refusal(plan(Target::Ottla, selected).check_start(survey, &limits(1)))
    };
    let mut survey = cluster("kkkkk");
    assert_eq!(check(&survey, &[9]), "node 9 does not exist");
    stop(&mut survey, 2);
    assert_eq!(check(&survey, &[]), "");
    stop(&mut survey, 3);
    assert_eq!((&*check(&survey, &[]), &*check(&survey, &[2, 4])), ("the nodes 2,3 are down", ""));
    let mut survey = cluster("kkk");
    hide_controller(&mut survey, 3);
    assert!(check(&survey, &[]).starts_with("the program of controller 3 is unknown"));
    assert_eq!(check(&survey, &[3]), "");
    node(&mut survey, 2).program = None;
    assert!(check(&survey, &[1]).starts_with("broker 2 is running, but does not respond"));
    let hidden = Limits { hidden_topics: ["secret".to_owned()].into(), ..limits(1) };
    assert!(refusal(plan(Target::Ottla, &[]).check_start(&cluster("kkk"), &hidden)).ends_with("1 (secret)"));
}

#[test]
fn unreachable_controller_is_rolled_once_in_each_run() {
    let mut survey = cluster("ook");
    let mut plan = plan(Target::Ottla, &[3]);
    hide_controller(&mut survey, 3);
    assert_eq!(order(&plan, &survey), [3]);
    plan.rolled.push(BrokerId(3));
    assert!(order(&plan, &survey).is_empty());
}

#[test]
fn target_must_support_the_origin_and_the_feature_levels() {
    let check = |target, survey: &Survey, is_zookeeper_rollback_enabled| {
        let way_back = WayBack { is_zookeeper_rollback_enabled, ..WayBack::default() };
        refusal(plan(target, &[]).check_cluster(survey, &way_back))
    };
    let mut survey = cluster("ook");
    assert_eq!(check(Target::Kafka, &survey, false), "");
    assert!(check(Target::Kafka, &survey, true).ends_with("is not finalized"));
    survey.features.insert("group.version".into(), 1);
    let expected = "node 3 runs Apache Kafka 3.9, which does not support group.version=1";
    assert_eq!(
        (&*check(Target::Kafka, &survey, false), &*check(Target::Ottla, &survey, false)),
        (expected, "")
    );
    survey.features.insert("metadata.version".into(), 4);
    assert!(check(Target::Ottla, &survey, false).starts_with("metadata.version is 4, and Ottla supports"));
    survey.is_zookeeper_mode = true;
    assert!(check(Target::Ottla, &survey, false).starts_with("this cluster uses ZooKeeper"));
}

#[test]
fn trouble_is_another_node_that_goes_down_or_a_new_offline_partition() {
    let mut survey = cluster("kkk");
    set_partition(&mut survey, "single", &[2], &[2]);
    let mut baseline = Baseline::new(&plan(Target::Ottla, &[]), &survey);
    baseline.release(BrokerId(2), &survey);
    stop(&mut survey, 2);
    set_partition(&mut survey, "single", &[2], &[]);
    let mut watch = |survey: &Survey| baseline.watch(survey).map(|it| (it.message, it.is_certain));
    assert_eq!(watch(&survey), None);
    set_partition(&mut survey, "t", &[1, 2, 3], &[]);
    assert_eq!(watch(&survey), Some(("partitions have gone offline: 1 (t-0)".into(), false)));
    stop(&mut survey, 3);
    assert_eq!(watch(&survey), Some(("node 3 has gone down".into(), true)));
    let mut survey = cluster("kok");
    assert_eq!(watch(&survey), None);
    stop(&mut survey, 2);
    assert_eq!(watch(&survey), Some(("node 2 has gone down".into(), true)), "the new program crashes");
}

#[test]
fn node_has_stopped_once_it_neither_responds_nor_fetches_and_is_fenced() {
    let mut survey = cluster("kkk");
    let check = |survey: &Survey| sign_of_running(survey, &survey.nodes[&BrokerId(2)]).unwrap_or_default();
    assert_eq!(check(&survey), "Apache Kafka 3.9 still responds");
    node(&mut survey, 2).program = None;
    assert_eq!(check(&survey), "it has just fetched from the active controller");
    node(&mut survey, 2).is_fetching = false;
    assert_eq!(check(&survey), "it is not fenced yet");
    stop(&mut survey, 2);
    assert_eq!(check(&survey), "");
    survey.active_controller = None;
    assert_eq!(check(&survey), "there is no active controller to confirm it");
    node(&mut survey, 3).is_voter = false;
    assert_eq!(check(&survey), "", "the quorum needs the node");
}

#[test]
fn only_preferred_replicas_that_are_in_sync_are_elected() {
    let mut survey = cluster("ooo");
    set_partition(&mut survey, "moved", &[1, 2], &[2, 1]);
    set_partition(&mut survey, "behind", &[1, 2], &[2]);
    assert_eq!(not_preferred(&survey), [TopicPartition::new("moved", 0)]);
}
