//! Tests of AlterPartition, AssignReplicasToDirs and partition reassignments.

use ottla_metadata::controller::list_partition_reassignments;
use ottla_metadata::testkit::{Scenario, assigned, with_configs};
use ottla_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::alter_partition_request::{self, AlterPartitionRequest, BrokerState};
use ottla_protocol::messages::assign_replicas_to_dirs_request as assign;
use ottla_protocol::messages::assign_replicas_to_dirs_request::AssignReplicasToDirsRequest;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use ottla_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use ottla_protocol::messages::feature_level_record::FeatureLevelRecord;
use ottla_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use ottla_protocol::types::{BrokerId, DirectoryId, Uuid};

fn epoch_of(scenario: &Scenario, id: i32) -> i64 {
    scenario.image().cluster.broker(BrokerId(id)).map_or(-1, |broker| broker.epoch.0)
}

/// Builds an ISR proposal for partition 0 of topic `a`, with the partition's current epochs.
fn proposal(scenario: &Scenario, isr: &[i32]) -> alter_partition_request::PartitionData {
    let topic = scenario.image().topics.by_name("a").unwrap();
    let partition = topic.partition(0).unwrap();
    let member = |id: &i32| BrokerState { broker_id: *id, broker_epoch: epoch_of(scenario, *id) };
    alter_partition_request::PartitionData {
        partition_index: 0,
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch,
        new_isr_with_epochs: isr.iter().map(member).collect(),
        ..Default::default()
    }
}

fn alter(scenario: &mut Scenario, leader: i32, proposal: alter_partition_request::PartitionData) -> i16 {
    let topic_id = scenario.image().topics.by_name("a").unwrap().id.0;
    let request = AlterPartitionRequest {
        broker_id: leader,
        broker_epoch: epoch_of(scenario, leader),
        topics: vec![alter_partition_request::TopicData { topic_id, partitions: vec![proposal] }],
    };
    let response = scenario.run(|controller, context| controller.alter_partition(&request, context));
    if response.error_code != 0 { response.error_code } else { response.topics[0].partitions[0].error_code }
}

fn three_brokers() -> Scenario {
    let mut scenario = Scenario::new(&[1, 2, 3]);
    scenario.create_ok(with_configs(assigned("a", &[&[1, 2, 3]]), &[("min.insync.replicas", Some("2"))]));
    scenario
}

#[test]
fn leader_shrinks_and_expands_isr() {
    let mut scenario = three_brokers();
    let mut step = |isr: &[i32], expected: &str| {
        let proposal = proposal(&scenario, isr);
        assert_eq!(alter(&mut scenario, 1, proposal), 0);
        assert_eq!(scenario.partition("a", 0), expected);
    };
    step(&[1, 2], "1 / 1,2 /  /  / 0.1");
    step(&[1], "1 / 1 / 2 /  / 0.2");
    step(&[1, 3], "1 / 1,3 /  /  / 0.3");
    step(&[1, 3], "1 / 1,3 /  /  / 0.3");
    step(&[1, 2, 3], "1 / 1,2,3 /  /  / 0.4");
}

#[test]
fn invalid_isr_proposals_are_rejected() {
    type Mutation = fn(&mut alter_partition_request::PartitionData);
    let cases: [(i32, &[i32], Mutation, i16); 13] = [
        (1, &[1, 2], |proposal| proposal.partition_index = 5, 3),
        (1, &[1, 2], |proposal| proposal.leader_epoch += 1, 41),
        (1, &[1, 2], |proposal| proposal.partition_epoch += 1, 41),
        (1, &[1, 2], |proposal| proposal.leader_epoch -= 1, 74),
        (1, &[1, 2], |proposal| proposal.partition_epoch -= 1, 95),
        (2, &[1, 2], |_| {}, 42),
        (1, &[], |_| {}, 42),
        (1, &[1, 9], |_| {}, 42),
        (1, &[1, 1], |_| {}, 42),
        (1, &[2], |_| {}, 42),
        (1, &[1], |proposal| proposal.leader_recovery_state = 1, 42),
        (1, &[1, 2], |proposal| proposal.new_isr_with_epochs[1].broker_epoch += 1, 107),
        (9, &[1, 2], |_| {}, 77),
    ];
    for (leader, isr, mutate, code) in cases {
        let mut scenario = three_brokers();
        let mut proposal = proposal(&scenario, isr);
        mutate(&mut proposal);
        assert_eq!(alter(&mut scenario, leader, proposal.clone()), code, "{leader} {proposal:?}");
        assert_eq!(scenario.partition("a", 0), "1 / 1,2,3 /  /  / 0.0");
    }
}

#[test]
fn leader_resigns_by_proposing_isr_without_itself() {
    const NEW_LEADER_ELECTED: i16 = 108;
    let mut scenario = three_brokers();
    let rest = proposal(&scenario, &[2, 3]);
    assert_eq!(alter(&mut scenario, 1, rest), NEW_LEADER_ELECTED);
    assert_eq!(scenario.partition("a", 0), "2 / 2,3 /  /  / 1.1");
    let out_of_sync = proposal(&scenario, &[1]);
    assert_eq!(alter(&mut scenario, 2, out_of_sync), 42);
}

/// The broker may hold a lease from a later heartbeat.
#[test]
fn late_heartbeat_of_a_starting_broker_does_not_fence_it() {
    let late = BrokerHeartbeatRequest { want_fence: true, ottla_quorum_epoch: 1, ..Default::default() };
    let (error, is_fenced, _) = three_brokers().heartbeat(3, late);
    assert_eq!((error, is_fenced), (0, false));
}

#[test]
fn only_active_brokers_join_isr_and_broker_epochs_are_optional() {
    let mut scenario = three_brokers();
    scenario.heartbeat(3, BrokerHeartbeatRequest { want_fence: true, ..Default::default() });
    let fenced = proposal(&scenario, &[1, 2, 3]);
    assert_eq!(alter(&mut scenario, 1, fenced), 107);
    scenario.heartbeat(3, BrokerHeartbeatRequest::default());
    let mut unknown = proposal(&scenario, &[1, 2, 3]);
    unknown.new_isr_with_epochs[2].broker_epoch = -1;
    assert_eq!(alter(&mut scenario, 1, unknown), 0);
    scenario.api_version = 2;
    let mut old = proposal(&scenario, &[]);
    old.new_isr = vec![1, 2];
    assert_eq!(alter(&mut scenario, 1, old), 0);
    assert_eq!(scenario.partition("a", 0), "1 / 1,2 /  /  / 0.3");
}

#[test]
fn leader_reports_recovery_after_unclean_election() {
    let mut scenario = Scenario::with_config(&[1, 2], "4.0".parse().unwrap(), "");
    let unclean = [("unclean.leader.election.enable", Some("true"))];
    scenario.create_ok(with_configs(assigned("a", &[&[1, 2]]), &unclean));
    let fence = || BrokerHeartbeatRequest { want_fence: true, ..Default::default() };
    scenario.heartbeat(2, fence());
    scenario.heartbeat(1, fence());
    scenario.heartbeat(2, BrokerHeartbeatRequest::default());
    let recovery = |scenario: &Scenario| {
        scenario.image().topics.by_name("a").unwrap().partition(0).unwrap().leader_recovery_state.value()
    };
    assert_eq!(recovery(&scenario), 1);
    let done = proposal(&scenario, &[2]);
    assert_eq!(alter(&mut scenario, 2, done), 0);
    assert_eq!(recovery(&scenario), 0);
}

fn reassign(scenario: &mut Scenario, replicas: Option<&[i32]>, allow_change: bool) -> (i16, String) {
    reassign_partition(scenario, 0, replicas, allow_change)
}

fn reassign_partition(
    scenario: &mut Scenario,
    partition_index: i32,
    replicas: Option<&[i32]>,
    allow_change: bool,
) -> (i16, String) {
    let partitions = vec![ReassignablePartition {
        partition_index,
        replicas: replicas.map(<[i32]>::to_vec),
        ..Default::default()
    }];
    let request = AlterPartitionReassignmentsRequest {
        allow_replication_factor_change: allow_change,
        topics: vec![ReassignableTopic { name: "a".into(), partitions }],
        ..Default::default()
    };
    let response = scenario.run(|controller, _| controller.alter_partition_reassignments(&request));
    let result = &response.responses[0].partitions[0];
    (result.error_code, result.error_message.clone().unwrap_or_default())
}

/// Formats the assignment of partition 0 of topic `a` as `replicas +adding -removing`.
fn assignment(scenario: &Scenario) -> String {
    let partition = scenario.image().topics.by_name("a").unwrap().partition(0).unwrap().clone();
    let ids = |ids: &[BrokerId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    assert_eq!(partition.replicas.len(), partition.directories.len());
    format!(
        "{} +{} -{}",
        ids(&partition.replicas),
        ids(&partition.adding_replicas),
        ids(&partition.removing_replicas)
    )
}

#[test]
fn reassignment_completes_when_adding_replicas_are_in_sync() {
    let mut scenario = Scenario::new(&[1, 2, 3, 4]);
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    assert_eq!(reassign(&mut scenario, Some(&[3, 4]), true).0, 0);
    assert_eq!(assignment(&scenario), "3,4,1,2 +3,4 -1,2");
    let list = |scenario: &Scenario| {
        let request = ListPartitionReassignmentsRequest { topics: None, ..Default::default() };
        list_partition_reassignments(&scenario.image().topics, &request).topics.len()
    };
    assert_eq!(list(&scenario), 1);
    let half = proposal(&scenario, &[1, 2, 3]);
    assert_eq!(alter(&mut scenario, 1, half), 0);
    assert_eq!(assignment(&scenario), "3,4,1,2 +3,4 -1,2");
    // The leader is removed, and learns of it from `NEW_LEADER_ELECTED`.
    let all = proposal(&scenario, &[1, 2, 3, 4]);
    assert_eq!(alter(&mut scenario, 1, all), 108);
    assert_eq!((assignment(&scenario), list(&scenario)), ("3,4 + -".into(), 0));
    assert_eq!(scenario.partition("a", 0), "3 / 3,4 /  /  / 1.3");
    let directories: Vec<_> = {
        let partition = scenario.image().topics.by_name("a").unwrap().partition(0).unwrap().clone();
        partition.directories.iter().map(|directory| directory.0.as_u128()).collect()
    };
    assert_eq!(directories, [2003, 2004]);
}

#[test]
fn reassignment_without_adding_replicas_completes_immediately() {
    let mut scenario = Scenario::new(&[1, 2, 3]);
    scenario.create_ok(assigned("a", &[&[1, 2, 3]]));
    assert_eq!(reassign(&mut scenario, Some(&[2, 1, 3]), true).0, 0);
    assert_eq!(
        (assignment(&scenario), scenario.partition("a", 0)),
        ("2,1,3 + -".into(), "1 / 1,2,3 /  /  / 0.1".into())
    );
    assert_eq!(reassign(&mut scenario, Some(&[2, 3]), true).0, 0);
    assert_eq!(
        (assignment(&scenario), scenario.partition("a", 0)),
        ("2,3 + -".into(), "2 / 2,3 /  /  / 1.2".into())
    );
}

#[test]
fn partitions_added_during_reassignment_get_its_target_factor() {
    let mut scenario = Scenario::new(&[1, 2, 3, 4]);
    scenario.create_ok(assigned("a", &[&[1]]));
    reassign(&mut scenario, Some(&[3, 4]), true);
    let topics = vec![CreatePartitionsTopic { name: "a".into(), count: 2, assignments: None }];
    let request = CreatePartitionsRequest { topics, ..Default::default() };
    scenario.run(|controller, context| controller.create_partitions(&request, context));
    assert_eq!(scenario.image().topics.by_name("a").unwrap().partition(1).unwrap().replicas.len(), 2);
}

#[test]
fn reassignment_can_be_canceled() {
    let mut scenario = Scenario::new(&[1, 2, 3]);
    scenario.create_ok(assigned("a", &[&[1]]));
    assert_eq!(reassign(&mut scenario, None, true).0, 85);
    reassign(&mut scenario, Some(&[2, 3]), true);
    let one = proposal(&scenario, &[1, 2]);
    assert_eq!(alter(&mut scenario, 1, one), 0);
    assert_eq!(reassign(&mut scenario, None, true).0, 0);
    assert_eq!(
        (assignment(&scenario), scenario.partition("a", 0)),
        ("1 + -".into(), "1 / 1 /  /  / 1.3".into())
    );
}

/// Apache Kafka removes the adding replicas immediately, and with them the second copy of acknowledged
/// records.
#[test]
fn cancellation_keeps_adding_replicas_until_enough_original_replicas_catch_up() {
    let mut scenario = Scenario::new(&[1, 2, 3, 4]);
    let topic = assigned("a", &[&[1, 2]]);
    scenario.create_ok(with_configs(topic, &[("min.insync.replicas", Some("2"))]));
    reassign(&mut scenario, Some(&[3, 4]), true);
    let in_sync = proposal(&scenario, &[1, 3]);
    assert_eq!(alter(&mut scenario, 1, in_sync), 0);
    assert_eq!(reassign(&mut scenario, None, true).0, 0);
    assert_eq!(assignment(&scenario), "1,2,3 + -3");
    let in_sync = proposal(&scenario, &[1, 2, 3]);
    assert_eq!(alter(&mut scenario, 1, in_sync), 0);
    assert_eq!(assignment(&scenario), "1,2 + -");
}

/// This is the rollback plan that `kafka-reassign-partitions` prints.
#[test]
fn reassignment_can_be_reverted_by_naming_original_replicas() {
    let mut scenario = Scenario::new(&[1, 2, 3, 4]);
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    reassign(&mut scenario, Some(&[3, 4]), true);
    reassign(&mut scenario, Some(&[1, 2]), true);
    assert_eq!(assignment(&scenario), "1,2 + -");
    reassign(&mut scenario, Some(&[3, 2]), true);
    assert_eq!(assignment(&scenario), "3,2,1 +3 -1");
    reassign(&mut scenario, Some(&[1, 2, 3]), true);
    assert_eq!(
        assignment(&scenario),
        "1,2,3 +3 -",
        "1 is no longer being removed, and 3 is still being added"
    );
    reassign(&mut scenario, Some(&[3, 4]), true);
    assert_eq!(assignment(&scenario), "3,4,1,2 +3,4 -1,2", "3 and 4 are both being added");
}

#[test]
fn replaced_reassignment_drops_out_of_sync_adding_replica() {
    let mut scenario = Scenario::new(&[1, 2, 3, 4]);
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    reassign(&mut scenario, Some(&[3, 4]), true);
    reassign(&mut scenario, Some(&[1, 3]), true);
    assert_eq!(assignment(&scenario), "1,3,2 +3 -2");
    reassign(&mut scenario, None, true);
    assert_eq!(assignment(&scenario), "1,2 + -");
}

#[test]
fn removed_and_readded_replica_is_not_in_elr() {
    let mut scenario = Scenario::new(&[1, 2]);
    let topic = assigned("a", &[&[1, 2], &[1, 2]]);
    scenario.create_ok(with_configs(topic, &[("min.insync.replicas", Some("2"))]));
    reassign_partition(&mut scenario, 1, Some(&[1]), true);
    reassign_partition(&mut scenario, 1, Some(&[1, 2]), true);
    assert_eq!(scenario.partition("a", 1), "1 / 1 /  /  / 1.2");
}

#[test]
fn invalid_reassignments_are_rejected() {
    let mut scenario = Scenario::new(&[1, 2]);
    scenario.create_ok(assigned("a", &[&[1]]));
    for (replicas, allow_change, code) in [
        (&[] as &[i32], true, 39),
        (&[9], true, 39),
        (&[1, 1], true, 39),
        (&[1, 2], false, 38),
        (&[2], false, 0),
    ] {
        assert_eq!(reassign(&mut scenario, Some(replicas), allow_change).0, code, "{replicas:?}");
    }
}

#[test]
fn broker_assigns_replicas_to_directories() {
    let mut scenario = Scenario::new(&[2]);
    let dirs = [Uuid::from_u128(501), Uuid::from_u128(502)];
    scenario
        .register_with(&BrokerRegistrationRequest { log_dirs: dirs.to_vec(), ..Scenario::registration(1) });
    scenario.heartbeat(1, BrokerHeartbeatRequest::default());
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    let topic_id = scenario.image().topics.by_name("a").unwrap().id.0;
    let directory = |scenario: &Scenario| {
        let partition = scenario.image().topics.by_name("a").unwrap().partition(0).unwrap().clone();
        partition.directories[0].0.as_u128()
    };
    // The broker has several directories, so the replica starts as `UNASSIGNED`.
    assert_eq!(directory(&scenario), 1);
    let mut assign = |broker_id: i32, id: Uuid, topic_id: Uuid, partition_index: i32| {
        let partitions = vec![assign::PartitionData { partition_index, ..Default::default() }];
        let topics = vec![assign::TopicData { topic_id, partitions }];
        let broker_epoch = epoch_of(&scenario, broker_id);
        let directories = vec![assign::DirectoryData { id, topics }];
        let request = AssignReplicasToDirsRequest { broker_id, broker_epoch, directories };
        let response = scenario.run(|controller, _| controller.assign_replicas_to_dirs(&request));
        let code = match response.directories.first() {
            Some(directory) => directory.topics[0].partitions[0].error_code,
            None => response.error_code,
        };
        (code, directory(&scenario), scenario.partition("a", 0))
    };
    assert_eq!(assign(1, dirs[1], topic_id, 0), (0, 502, "1 / 1,2 /  /  / 0.1".into()));
    assert_eq!(assign(1, dirs[1], topic_id, 0), (0, 502, "1 / 1,2 /  /  / 0.1".into()));
    assert_eq!(assign(1, dirs[1], Uuid::from_u128(9), 0).0, 100);
    assert_eq!(assign(1, dirs[1], topic_id, 7).0, 3);
    assert_eq!(assign(9, dirs[1], topic_id, 0).0, 77);
    // Assign the replica to a directory that is not online.
    let (code, at, partition) = assign(1, Uuid::from_u128(999), topic_id, 0);
    assert_eq!((code, at, &*partition), (0, 999, "2 / 2 /  /  / 1.3"));
}

/// Restarts the broker after a clean shutdown without the directory that held its replica. The broker then
/// assigns the replica to each of the `reported` directories in order.
fn restart_with_other_directory(scenario: &mut Scenario, id: i32, reported: &[DirectoryId]) {
    let directory = reported.last().expect("at least one directory is reported").0;
    let registration = BrokerRegistrationRequest {
        incarnation_id: Uuid::from_u128(4711),
        previous_broker_epoch: epoch_of(scenario, id),
        log_dirs: vec![directory],
        ..Scenario::registration(id)
    };
    scenario.controller.end_session(BrokerId(id));
    assert_eq!(scenario.register_with(&registration), 0);
    let topic_id = scenario.image().topics.by_name("a").unwrap().id.0;
    for directory in reported {
        let partitions = vec![assign::PartitionData { partition_index: 0, ..Default::default() }];
        let topics = vec![assign::TopicData { topic_id, partitions }];
        let request = AssignReplicasToDirsRequest {
            broker_id: id,
            broker_epoch: epoch_of(scenario, id),
            directories: vec![assign::DirectoryData { id: directory.0, topics }],
        };
        scenario.run(|controller, _| controller.assign_replicas_to_dirs(&request));
    }
    scenario.heartbeat(id, BrokerHeartbeatRequest::default());
}

const OTHER_DIRECTORY: DirectoryId = DirectoryId(Uuid::from_u128(777));

#[test]
fn replica_with_lost_log_leaves_elr() {
    for (reported, expected) in [
        (&[DirectoryId::LOST, OTHER_DIRECTORY][..], "1 / 1 / 3 /"),
        // An operator has moved the partition directory.
        (&[OTHER_DIRECTORY], "1 / 1 / 2,3 /"),
    ] {
        let mut scenario = three_brokers();
        let proposal = proposal(&scenario, &[1]);
        assert_eq!(alter(&mut scenario, 1, proposal), 0);
        assert_eq!(scenario.partition("a", 0), "1 / 1 / 2,3 /  / 0.1");
        restart_with_other_directory(&mut scenario, 2, reported);
        assert!(scenario.partition("a", 0).starts_with(expected), "{}", scenario.partition("a", 0));
    }
}

#[test]
fn last_leader_is_reelected_only_if_its_log_survived() {
    for (reported, expected) in
        [(&[DirectoryId::LOST, OTHER_DIRECTORY][..], "-1 /"), (&[OTHER_DIRECTORY], "1 / 1 /")]
    {
        let mut scenario = Scenario::new(&[1, 2]);
        scenario.create_ok(assigned("a", &[&[1, 2]]));
        let proposal = proposal(&scenario, &[1]);
        assert_eq!(alter(&mut scenario, 1, proposal), 0);
        scenario.heartbeat(1, BrokerHeartbeatRequest { want_fence: true, ..Default::default() });
        assert!(scenario.partition("a", 0).starts_with("-1 /  / 1 /"), "{}", scenario.partition("a", 0));
        restart_with_other_directory(&mut scenario, 1, reported);
        assert!(scenario.partition("a", 0).starts_with(expected), "{}", scenario.partition("a", 0));
    }
}

#[test]
fn unclean_election_takes_emptied_replica_only_if_no_other_is_running() {
    for (is_survivor_running, expected) in [(true, 2), (false, 1)] {
        let mut scenario = Scenario::new(&[1, 2]);
        scenario.create_ok(assigned("a", &[&[1, 2]]));
        let partition =
            |scenario: &Scenario| scenario.image().topics.by_name("a").unwrap().partition(0).unwrap().clone();
        let survivor_directory = partition(&scenario).directory(BrokerId(2));
        let proposal = proposal(&scenario, &[1]);
        assert_eq!(alter(&mut scenario, 1, proposal), 0);
        restart_with_other_directory(&mut scenario, 1, &[DirectoryId::LOST, OTHER_DIRECTORY]);
        let offline = partition(&scenario);
        assert!(!offline.has_leader());
        assert_eq!(offline.directory(BrokerId(1)), Some(OTHER_DIRECTORY));
        assert_eq!(offline.directory(BrokerId(2)), survivor_directory);

        let want_fence = !is_survivor_running;
        scenario.heartbeat(2, BrokerHeartbeatRequest { want_fence, ..Default::default() });
        let request = ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() };
        scenario.run(|controller, _| controller.elect_leaders(&request));
        assert_eq!(partition(&scenario).leader, BrokerId(expected));
    }
}

#[test]
fn lost_log_keeps_replica_order_while_partition_has_leader() {
    let mut scenario = three_brokers();
    restart_with_other_directory(&mut scenario, 1, &[DirectoryId::LOST, OTHER_DIRECTORY]);
    assert!(assignment(&scenario).starts_with("1,2,3 "), "{}", assignment(&scenario));
}

#[test]
fn duplicate_partition_in_request_is_changed_once() {
    let mut scenario = Scenario::new(&[1, 2, 3]);
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    let target = |replicas: &[i32]| ReassignablePartition {
        partition_index: 0,
        replicas: Some(replicas.to_vec()),
        ..Default::default()
    };
    let topics =
        vec![ReassignableTopic { name: "a".into(), partitions: vec![target(&[1, 2, 3]), target(&[2, 1])] }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    let response = scenario.run(|controller, _| controller.alter_partition_reassignments(&request));
    let codes: Vec<_> = response.responses[0].partitions.iter().map(|result| result.error_code).collect();
    assert_eq!((codes, assignment(&scenario)), (vec![0, 42], "1,2,3 +3 -".to_owned()));

    let topic_id = scenario.image().topics.by_name("a").unwrap().id.0;
    let partitions = vec![proposal(&scenario, &[1]), proposal(&scenario, &[1, 2, 3])];
    let topics = vec![alter_partition_request::TopicData { topic_id, partitions }];
    let request = AlterPartitionRequest { broker_id: 1, broker_epoch: epoch_of(&scenario, 1), topics };
    scenario.api_version = 3;
    let response = scenario.run(|controller, context| controller.alter_partition(&request, context));
    let codes: Vec<_> = response.topics[0].partitions.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [0, 42]);
}

fn set_fenced(scenario: &mut Scenario, id: i32, want_fence: bool) {
    scenario.heartbeat(id, BrokerHeartbeatRequest { want_fence, ..Default::default() });
}

/// Formats a partition of topic `a` as `leader / isr / elr`.
fn electable(scenario: &Scenario, index: i32) -> String {
    scenario.partition("a", index).split(" / ").take(3).collect::<Vec<_>>().join(" / ")
}

pub fn disable_elr(scenario: &mut Scenario) {
    let record = FeatureLevelRecord { name: "eligible.leader.replicas.version".into(), feature_level: 0 };
    scenario.append(&[record.into()]);
}

fn move_partition_0(scenario: &mut Scenario, replicas: &[i32]) {
    let partitions = vec![ReassignablePartition {
        partition_index: 0,
        replicas: Some(replicas.to_vec()),
        ..Default::default()
    }];
    let topics = vec![ReassignableTopic { name: "a".into(), partitions }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    let response = scenario.run(|controller, _| controller.alter_partition_reassignments(&request));
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
}

#[test]
fn elr_of_offline_partition_is_maintained_after_feature_is_disabled() {
    let mut scenario = three_brokers();
    [3, 2, 1].into_iter().for_each(|id| set_fenced(&mut scenario, id, true));
    disable_elr(&mut scenario);
    set_fenced(&mut scenario, 3, false);
    assert_eq!(electable(&scenario, 0), "-1 /  / 1,2", "an unrelated broker changes nothing");
    scenario.controller.end_session(BrokerId(1));
    let unclean =
        BrokerRegistrationRequest { incarnation_id: Uuid::from_u128(7), ..Scenario::registration(1) };
    assert_eq!(scenario.register_with(&unclean), 0);
    set_fenced(&mut scenario, 1, false);
    assert_eq!(electable(&scenario, 0), "-1 /  / 2");
    set_fenced(&mut scenario, 2, false);
    assert_eq!(electable(&scenario, 0), "2 / 2 / ");
    set_fenced(&mut scenario, 2, true);
    assert_eq!(electable(&scenario, 0), "-1 / 2 / ", "from here on the feature is off");
}

#[test]
fn elr_depends_on_replica_count_of_each_partition() {
    let mut scenario = Scenario::new(&[1, 2]);
    let topic = assigned("a", &[&[1, 2], &[1, 2]]);
    scenario.create_ok(with_configs(topic, &[("min.insync.replicas", Some("2"))]));
    move_partition_0(&mut scenario, &[1]);
    set_fenced(&mut scenario, 2, true);
    assert_eq!([0, 1].map(|index| electable(&scenario, index)), ["1 / 1 / ", "1 / 1 / 2"]);
}

#[test]
fn adding_replica_does_not_join_elr_while_the_leader_commits_alone() {
    let mut scenario = Scenario::new(&[1, 2, 3]);
    scenario.create_ok(with_configs(assigned("a", &[&[1]]), &[("min.insync.replicas", Some("2"))]));
    reassign_partition(&mut scenario, 0, Some(&[1, 2, 3]), true);
    let proposal = proposal(&scenario, &[1, 2]);
    assert_eq!(alter(&mut scenario, 1, proposal), 0);

    set_fenced(&mut scenario, 2, true);
    assert_eq!(electable(&scenario, 0), "1 / 1 / ");
}

#[test]
fn reassignment_does_not_complete_with_isr_below_minimum() {
    let mut scenario = Scenario::new(&[1, 2, 3]);
    scenario.create_ok(with_configs(assigned("a", &[&[1, 2]]), &[("min.insync.replicas", Some("2"))]));
    move_partition_0(&mut scenario, &[3, 2]);
    let mut step = |isr: &[i32], expected: &str| {
        let proposal = proposal(&scenario, isr);
        alter(&mut scenario, 1, proposal);
        assert_eq!(electable(&scenario, 0), expected);
    };
    step(&[1], "1 / 1 / 2");
    step(&[1, 3], "1 / 1,3 / ");
    step(&[1, 3, 2], "3 / 3,2 / ");
}

#[test]
fn replaced_reassignment_keeps_adding_replica_in_elr() {
    let mut scenario = Scenario::new(&[1, 2, 3, 4]);
    scenario.create_ok(with_configs(assigned("a", &[&[1, 2]]), &[("min.insync.replicas", Some("2"))]));
    move_partition_0(&mut scenario, &[3, 4]);
    let proposal = proposal(&scenario, &[1, 3]);
    assert_eq!(alter(&mut scenario, 1, proposal), 0);
    set_fenced(&mut scenario, 3, true);
    move_partition_0(&mut scenario, &[1, 2]);
    assert_eq!(electable(&scenario, 0), "1 / 1 / 3");
}

#[test]
fn reassignment_may_keep_but_not_add_a_cordoned_broker() {
    let mut scenario = Scenario::new(&[1, 2, 3, 4]);
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    for id in 1..=3 {
        let cordoned_log_dirs = Some(vec![Uuid::from_u128(2000 + u128::try_from(id).unwrap())]);
        scenario.heartbeat(id, BrokerHeartbeatRequest { cordoned_log_dirs, ..Default::default() });
    }

    assert_eq!(reassign(&mut scenario, Some(&[1, 3]), true).0, 39);
    assert_eq!(reassign(&mut scenario, Some(&[1]), true).0, 39, "only a cordoned broker would be left");
    assert_eq!(reassign(&mut scenario, Some(&[1, 4]), true).0, 0, "a drain of 2");
    assert_eq!(reassign(&mut scenario, None, true).0, 0, "its cancellation");
    assert_eq!(assignment(&scenario), "1,2 + -");
}

/// Source: KAFKA-21266.
#[test]
fn elr_follows_the_replication_factor_of_its_own_partition() {
    let mut scenario = Scenario::new(&[1, 2, 3]);
    let topic = assigned("a", &[&[1, 2], &[1, 2]]);
    scenario.create_ok(with_configs(topic, &[("min.insync.replicas", Some("2"))]));
    move_partition_0(&mut scenario, &[1]);
    assert_eq!(electable(&scenario, 0), "1 / 1 / ", "the removed replica is not eligible");

    set_fenced(&mut scenario, 2, true);
    assert_eq!(electable(&scenario, 1), "1 / 1 / 2");
}
