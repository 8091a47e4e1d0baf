//! Tests of broker registration, heartbeats and sessions, and of their effects on partitions.

use std::time::Duration;

use ottla_metadata::features::MetadataVersion;
use ottla_metadata::testkit::{Scenario, assigned, with_configs};
use ottla_protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use ottla_protocol::messages::alter_partition_request::{
    AlterPartitionRequest, BrokerState, PartitionData, TopicData,
};
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_change_record::BrokerRegistrationChangeRecord;
use ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use ottla_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::messages::partition_record::PartitionRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, Uuid};

fn fence() -> BrokerHeartbeatRequest {
    BrokerHeartbeatRequest { want_fence: true, ..Default::default() }
}

fn stop() -> BrokerHeartbeatRequest {
    BrokerHeartbeatRequest { want_shut_down: true, ..Default::default() }
}

fn serve() -> BrokerHeartbeatRequest {
    BrokerHeartbeatRequest::default()
}

#[test]
fn invalid_registrations_are_rejected_with_kafka_error_codes() {
    let mut scenario = Scenario::new(&[1, 2]);
    let base =
        || BrokerRegistrationRequest { incarnation_id: Uuid::from_u128(555), ..Scenario::registration(3) };
    let dirs = |ids: &[u128]| ids.iter().copied().map(Uuid::from_u128).collect::<Vec<_>>();
    let without = |name: &str| {
        let mut request = base();
        request.features.retain(|feature| feature.name != name);
        request
    };
    let mut old = base();
    for feature in &mut old.features {
        feature.max_supported_version = feature.max_supported_version.min(29);
    }
    for (request, code) in [
        (BrokerRegistrationRequest { cluster_id: "other".into(), ..base() }, 104),
        (BrokerRegistrationRequest { broker_id: 1, log_dirs: dirs(&[2001]), ..base() }, 101),
        (BrokerRegistrationRequest { is_migrating_zk_broker: true, ..base() }, 102),
        (BrokerRegistrationRequest { log_dirs: Vec::new(), ..base() }, 119),
        (BrokerRegistrationRequest { log_dirs: dirs(&[99]), ..base() }, 119),
        (BrokerRegistrationRequest { log_dirs: dirs(&[777, 777]), ..base() }, 119),
        (BrokerRegistrationRequest { log_dirs: dirs(&[2001]), ..base() }, 119),
        (without("metadata.version"), 119),
        (without("group.version"), 35),
        (old, 35),
        (base(), 0),
    ] {
        assert_eq!(scenario.register_with(&request), code, "{request:?}");
    }
}

#[test]
fn same_incarnation_keeps_epoch_and_new_incarnation_waits_for_session_timeout() {
    let mut scenario = Scenario::new(&[1]);
    let broker = |scenario: &Scenario| scenario.image().cluster.broker(BrokerId(1)).unwrap().clone();
    let before = broker(&scenario);
    assert_eq!(scenario.register_with(&Scenario::registration(1)), 0);
    assert_eq!(broker(&scenario), before);

    let other = BrokerRegistrationRequest { incarnation_id: Uuid::from_u128(9), ..Scenario::registration(1) };
    assert_eq!(scenario.register_with(&other), 101);
    scenario.now.mono = scenario.now.mono + Duration::from_millis(9001);
    assert_eq!(scenario.register_with(&other), 0);
    let after = broker(&scenario);
    assert!(after.fenced && after.epoch > before.epoch);
}

#[test]
fn new_incarnation_registers_immediately_after_end_session() {
    let mut scenario = Scenario::new(&[1]);
    scenario.controller.end_session(BrokerId(1));
    let other = BrokerRegistrationRequest { incarnation_id: Uuid::from_u128(9), ..Scenario::registration(1) };
    assert_eq!(scenario.register_with(&other), 0);
}

#[test]
fn heartbeat_with_unknown_broker_or_epoch_is_rejected() {
    let mut scenario = Scenario::new(&[1]);
    assert_eq!(scenario.heartbeat(7, serve()).0, 77);
    let request = BrokerHeartbeatRequest { broker_id: 1, broker_epoch: 0, ..Default::default() };
    let response = scenario.run(|controller, context| controller.broker_heartbeat(&request, context));
    assert_eq!(response.error_code, 77);
}

#[test]
fn broker_is_unfenced_once_caught_up() {
    let mut scenario = Scenario::new(&[]);
    scenario.register(1, -1);
    let epoch = scenario.image().cluster.broker(BrokerId(1)).unwrap().epoch.0;
    let mut beat = |current_metadata_offset: i64, want_fence: bool| {
        let request = BrokerHeartbeatRequest {
            broker_id: 1,
            broker_epoch: epoch,
            current_metadata_offset,
            want_fence,
            ..Default::default()
        };
        let response = scenario.run(|controller, context| controller.broker_heartbeat(&request, context));
        (response.is_caught_up, response.is_fenced)
    };
    assert_eq!(beat(epoch - 1, false), (false, true));
    assert_eq!(beat(epoch, true), (true, true));
    assert_eq!(beat(epoch, false), (true, false));
}

#[test]
fn broker_is_fenced_when_session_expires() {
    let mut scenario = Scenario::new(&[1, 2]);
    scenario.create_ok(with_configs(assigned("a", &[&[1, 2]]), &[]));
    let end = scenario.controller.next_session_expiration();
    assert_eq!(end, Monotonic(1) + Duration::from_millis(9000));
    scenario.now.mono = end + Duration::from_millis(1);
    scenario.heartbeat(2, serve());
    let now = scenario.now.mono;
    assert_eq!(scenario.run(|controller, _| controller.fence_stale_broker(now)), Some(BrokerId(1)));
    assert_eq!(scenario.run(|controller, _| controller.fence_stale_broker(now)), None);
    assert_eq!(scenario.partition("a", 0), "2 / 2 /  /  / 1.1");
}

#[test]
fn replica_leaving_isr_below_min_isr_joins_elr() {
    let mut scenario = Scenario::new(&[1, 2, 3]);
    scenario.create_ok(with_configs(assigned("a", &[&[1, 2, 3]]), &[("min.insync.replicas", Some("2"))]));
    let mut step = |action: &dyn Fn(&mut Scenario), expected: &str| {
        action(&mut scenario);
        assert_eq!(scenario.partition("a", 0), expected);
    };
    step(&|_| {}, "1 / 1,2,3 /  /  / 0.0");
    step(&|s| _ = s.heartbeat(3, fence()), "1 / 1,2 /  /  / 0.1");
    step(&|s| _ = s.heartbeat(2, fence()), "1 / 1 / 2 /  / 0.2");
    step(&|s| _ = s.heartbeat(1, fence()), "-1 /  / 1,2 / 1 / 1.3");
    // Broker 3 left the ISR while it was still large enough, so it may lack committed records.
    step(&|s| _ = s.heartbeat(3, serve()), "-1 /  / 1,2 / 1 / 1.3");
    step(&|s| _ = s.heartbeat(2, serve()), "2 / 2 / 1 /  / 2.4");
}

#[test]
fn broker_leaves_elr_after_unclean_shutdown() {
    let mut scenario = Scenario::new(&[1, 2]);
    scenario.create_ok(with_configs(assigned("a", &[&[1, 2]]), &[("min.insync.replicas", Some("2"))]));
    scenario.heartbeat(2, fence());
    scenario.heartbeat(1, fence());
    assert_eq!(scenario.partition("a", 0), "-1 /  / 1,2 / 1 / 1.2");
    let again = |id: i32, previous_broker_epoch: i64| BrokerRegistrationRequest {
        incarnation_id: Uuid::from_u128(9000),
        previous_broker_epoch,
        ..Scenario::registration(id)
    };
    scenario.controller.end_session(BrokerId(2));
    let clean_epoch = scenario.image().cluster.broker(BrokerId(2)).unwrap().epoch.0;
    assert_eq!(scenario.register_with(&again(2, clean_epoch)), 0);
    assert_eq!(scenario.partition("a", 0), "-1 /  / 1,2 / 1 / 1.2");
    scenario.controller.end_session(BrokerId(1));
    assert_eq!(scenario.register_with(&again(1, -1)), 0);
    assert_eq!(scenario.partition("a", 0), "-1 /  / 2 / 1 / 1.3");
    scenario.heartbeat(1, serve());
    assert_eq!(scenario.partition("a", 0), "-1 /  / 2 / 1 / 1.3");
    scenario.heartbeat(2, serve());
    assert_eq!(scenario.partition("a", 0), "2 / 2 /  /  / 2.4");
}

#[test]
fn last_isr_member_stays_without_elr() {
    let mut scenario = Scenario::with_config(&[1, 2], "4.0".parse().unwrap(), "");
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    scenario.heartbeat(2, fence());
    assert_eq!(scenario.partition("a", 0), "1 / 1 /  /  / 0.1");
    scenario.heartbeat(1, fence());
    assert_eq!(scenario.partition("a", 0), "-1 / 1 /  /  / 1.2");
    scenario.heartbeat(2, serve());
    assert_eq!(scenario.partition("a", 0), "-1 / 1 /  /  / 1.2");
    scenario.heartbeat(1, serve());
    assert_eq!(scenario.partition("a", 0), "1 / 1 /  /  / 2.3");
}

#[test]
fn unclean_election_picks_any_online_replica() {
    let unclean = [("unclean.leader.election.enable", Some("true"))];
    let mut scenario = Scenario::with_config(&[1, 2], "4.0".parse().unwrap(), "");
    scenario.create_ok(with_configs(assigned("a", &[&[1, 2]]), &unclean));
    scenario.heartbeat(2, fence());
    scenario.heartbeat(1, fence());
    scenario.heartbeat(2, serve());
    assert_eq!(scenario.partition("a", 0), "2 / 2 /  /  / 2.3");
    let partition = scenario.image().topics.by_name("a").unwrap().partition(0).unwrap().clone();
    assert_eq!(partition.leader_recovery_state.value(), 1);
}

#[test]
fn isr_shrink_bumps_leader_epoch_before_3_6() {
    let mut scenario = Scenario::with_config(&[1, 2], MetadataVersion::from_level(11).unwrap(), "");
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    scenario.heartbeat(2, fence());
    assert_eq!(scenario.partition("a", 0), "1 / 1 /  /  / 1.1");
}

#[test]
fn broker_with_leaderships_goes_through_controlled_shutdown() {
    let mut scenario = Scenario::new(&[1, 2]);
    scenario.create_ok(assigned("a", &[&[1, 2], &[2, 1]]));
    assert_eq!(scenario.heartbeat(1, stop()), (0, false, false));
    assert_eq!(scenario.partition("a", 0), "2 / 2 /  /  / 1.1");
    assert!(scenario.image().cluster.broker(BrokerId(1)).unwrap().in_controlled_shutdown);
    // The other brokers must first replay the leadership changes.
    assert_eq!(scenario.heartbeat(1, stop()), (0, false, false));
    scenario.heartbeat(2, serve());
    assert_eq!(scenario.heartbeat(1, stop()), (0, true, true));
    assert!(scenario.image().cluster.broker(BrokerId(1)).unwrap().fenced);
    assert_eq!(scenario.heartbeat(1, stop()), (0, true, true));
}

#[test]
fn broker_without_leaderships_shuts_down_immediately() {
    let mut scenario = Scenario::new(&[1]);
    assert_eq!(scenario.heartbeat(1, stop()), (0, true, true));
}

#[test]
fn replicas_in_offline_directory_leave_isr() {
    let mut scenario = Scenario::new(&[1, 2]);
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    let offline =
        BrokerHeartbeatRequest { offline_log_dirs: vec![Uuid::from_u128(2001)], ..Default::default() };
    scenario.heartbeat(1, offline);
    assert_eq!(scenario.partition("a", 0), "2 / 2 /  /  / 1.1");
}

#[test]
fn returning_broker_does_not_lead_in_a_directory_that_it_reports_as_offline() {
    let mut scenario = Scenario::new(&[1, 2]);
    scenario.create_ok(assigned("a", &[&[1]]));
    scenario.heartbeat(1, fence());
    let leaderless = scenario.partition("a", 0);

    let offline =
        BrokerHeartbeatRequest { offline_log_dirs: vec![Uuid::from_u128(2001)], ..Default::default() };
    for _ in 0..2 {
        scenario.heartbeat(1, offline.clone());
        assert_eq!(scenario.partition("a", 0), leaderless);
    }
}

#[test]
fn unregistered_broker_leaves_isr_and_elr() {
    let mut scenario = Scenario::new(&[1, 2, 3]);
    let topic = assigned("a", &[&[1, 2], &[1, 3]]);
    scenario.create_ok(with_configs(topic, &[("min.insync.replicas", Some("2"))]));
    scenario.heartbeat(3, fence());
    assert_eq!(scenario.partition("a", 1), "1 / 1 / 3 /  / 0.1");
    let mut unregister = |broker_id: i32| {
        let request = UnregisterBrokerRequest { broker_id };
        scenario.run(|controller, _| controller.unregister_broker(&request)).error_code
    };
    assert_eq!((unregister(2), unregister(2), unregister(3)), (0, 102, 0));
    assert_eq!(
        [0, 1].map(|index| scenario.partition("a", index)),
        ["1 / 1 /  /  / 0.1", "1 / 1 /  /  / 0.2"]
    );
    assert!(scenario.image().cluster.broker(BrokerId(2)).is_none());
}

#[test]
fn elect_leaders_reports_result_per_partition() {
    let mut scenario = Scenario::new(&[1, 2]);
    scenario.create_ok(assigned("a", &[&[1, 2], &[2, 1], &[1, 2]]));
    scenario.heartbeat(1, fence());
    scenario.heartbeat(1, serve());
    // Broker 1 is unfenced again, but not yet in the ISR.
    let elect = |scenario: &mut Scenario, election_type: i8, partitions: Option<&[i32]>| {
        let topics =
            |partitions: &[i32]| vec![TopicPartitions { topic: "a".into(), partitions: partitions.to_vec() }];
        let topic_partitions = partitions.map(topics);
        let request = ElectLeadersRequest { election_type, topic_partitions, ..Default::default() };
        let response = scenario.run(|controller, _| controller.elect_leaders(&request));
        let results = response.replica_election_results.into_iter().flat_map(|topic| topic.partition_result);
        (
            response.error_code,
            results.map(|result| (result.partition_id, result.error_code)).collect::<Vec<_>>(),
        )
    };
    assert_eq!(elect(&mut scenario, 0, Some(&[0, 1, 9])), (0, vec![(0, 80), (1, 84), (9, 3)]));
    assert_eq!(elect(&mut scenario, 0, None), (0, vec![(0, 80), (2, 80)]));
    assert_eq!(elect(&mut scenario, 1, Some(&[0])), (0, vec![(0, 84)]));
    assert_eq!(elect(&mut scenario, 7, None).0, 42);
}

#[test]
fn producer_ids_are_allocated_in_blocks() {
    let mut scenario = Scenario::new(&[1]);
    let broker_epoch = scenario.image().cluster.broker(BrokerId(1)).unwrap().epoch.0;
    let mut allocate = |broker_id: i32, broker_epoch: i64| {
        let request = AllocateProducerIdsRequest { broker_id, broker_epoch };
        let response = scenario.run(|controller, _| controller.allocate_producer_ids(&request));
        (response.error_code, response.producer_id_start, response.producer_id_len)
    };
    assert_eq!(allocate(1, broker_epoch), (0, 0, 1000));
    assert_eq!(allocate(1, broker_epoch), (0, 1000, 1000));
    assert_eq!(allocate(1, broker_epoch + 1).0, 77);
    assert_eq!(allocate(2, broker_epoch).0, 77);
}

/// The records for a broker with many replicas span several batches, and the controller may fail between two
/// of them.
#[test]
fn new_controller_completes_interrupted_controlled_shutdown() {
    let mut scenario = Scenario::new(&[1, 2]);
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    let broker_epoch = scenario.image().cluster.broker(BrokerId(1)).unwrap().epoch.0;
    let half = BrokerRegistrationChangeRecord {
        broker_id: 1,
        broker_epoch,
        in_controlled_shutdown: 1,
        ..Default::default()
    };
    scenario.append(&[half.into()]);
    assert_eq!(scenario.partition("a", 0), "1 / 1,2 /  /  / 0.0");
    scenario.heartbeat(1, stop());
    assert_eq!(scenario.partition("a", 0), "2 / 2 /  /  / 1.1");
}

const IMPORTED_ID: Uuid = Uuid::from_u128(500);

/// Returns a cluster without brokers, whose topic `a` has one partition on 1, 2 and 3 for each ISR.
fn imported(isrs: &[&[i32]]) -> Scenario {
    let mut scenario = Scenario::taken_over();
    scenario.append(&[TopicRecord { name: "a".into(), topic_id: IMPORTED_ID }.into()]);
    for (partition_id, isr) in (0..).zip(isrs) {
        let record = PartitionRecord {
            partition_id,
            topic_id: IMPORTED_ID,
            replicas: vec![1, 2, 3],
            isr: isr.to_vec(),
            leader: -1,
            leader_epoch: 7,
            partition_epoch: 20,
            ..Default::default()
        };
        scenario.append(&[record.into()]);
    }
    scenario
}

#[test]
fn first_in_sync_broker_after_takeover_leads_without_waiting_for_others() {
    let mut scenario = imported(&[&[1, 2, 3], &[3, 1], &[3], &[]]);
    let mut start = |id: i32| {
        scenario.register(id, -1);
        scenario.heartbeat(id, serve());
        [0, 1, 2, 3].map(|index| scenario.partition("a", index))
    };
    let only_third = "-1 / 3 /  /  / 7.20";
    let empty = "-1 /  /  /  / 7.20";
    assert_eq!(start(2), ["2 / 1,2,3 /  /  / 8.21", "-1 / 3,1 /  /  / 7.20", only_third, empty]);
    // A broker that starts later catches up with the leader like any follower.
    assert_eq!(start(1), ["2 / 2,3 /  /  / 8.22", "1 / 3,1 /  /  / 8.21", only_third, empty]);
    assert_eq!(start(3), ["2 / 2 /  /  / 8.23", "1 / 1 /  /  / 8.22", "3 / 3 /  /  / 8.21", empty]);
}

#[test]
fn isr_members_that_never_registered_are_not_elected_and_can_be_removed() {
    let mut scenario = imported(&[&[1, 2, 3]]);
    scenario.register(2, -1);
    scenario.heartbeat(2, serve());
    // The preferred and the unclean elections are due after five minutes.
    scenario.now.mono = scenario.now.mono + Duration::from_secs(600);
    scenario.heartbeat(2, serve());
    while scenario.run(|controller, context| controller.run_periodic_tasks(context.now.mono)) {}
    assert_eq!(scenario.partition("a", 0), "2 / 1,2,3 /  /  / 8.21");
    let partition = PartitionData {
        leader_epoch: 8,
        partition_epoch: 21,
        new_isr_with_epochs: vec![BrokerState { broker_id: 2, ..Default::default() }],
        ..Default::default()
    };
    let request = AlterPartitionRequest {
        broker_id: 2,
        broker_epoch: scenario.image().cluster.broker(BrokerId(2)).unwrap().epoch.0,
        topics: vec![TopicData { topic_id: IMPORTED_ID, partitions: vec![partition] }],
    };
    scenario.run(|controller, context| controller.alter_partition(&request, context));
    assert_eq!(scenario.partition("a", 0), "2 / 2 /  /  / 8.22");
}
