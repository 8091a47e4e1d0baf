//! Tests of the controller's periodic tasks.

use std::time::Duration;

use ottla_metadata::controller::ELECTIONS_PER_ROUND_MAX;
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::testkit::{Scenario, assigned, topic};
use ottla_metadata::topic_name::INTERNAL_TOPICS;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_partition_request::{
    AlterPartitionRequest, BrokerState, PartitionData, TopicData,
};
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::types::BrokerId;

fn fence() -> BrokerHeartbeatRequest {
    BrokerHeartbeatRequest { want_fence: true, ..Default::default() }
}

/// Expands the ISR of every partition of a topic to all its replicas.
fn catch_up(scenario: &mut Scenario, name: &str) {
    let epoch = |scenario: &Scenario, id: BrokerId| scenario.image().cluster.broker(id).unwrap().epoch.0;
    let topic = scenario.image().topics.by_name(name).unwrap().clone();
    for (index, partition) in &topic.partitions {
        let member = |id: &BrokerId| BrokerState { broker_id: id.0, broker_epoch: epoch(scenario, *id) };
        let proposal = PartitionData {
            partition_index: *index,
            leader_epoch: partition.leader_epoch.0,
            partition_epoch: partition.partition_epoch,
            new_isr_with_epochs: partition.replicas.iter().map(member).collect(),
            ..Default::default()
        };
        let request = AlterPartitionRequest {
            broker_id: partition.leader.0,
            broker_epoch: epoch(scenario, partition.leader),
            topics: vec![TopicData { topic_id: topic.id.0, partitions: vec![proposal] }],
        };
        let response = scenario.run(|controller, context| controller.alter_partition(&request, context));
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }
}

/// Advances the clock, sends a heartbeat from each of `brokers`, and runs the due tasks. Returns the number
/// of steps.
fn advance(scenario: &mut Scenario, wait: Duration, brokers: &[i32]) -> usize {
    scenario.now.mono = scenario.now.mono + wait;
    for id in brokers {
        scenario.heartbeat(*id, BrokerHeartbeatRequest::default());
    }
    let now = scenario.now.mono;
    let mut steps = 0;
    while scenario.run(|controller, _| controller.run_periodic_tasks(now)) {
        steps += 1;
        assert!(steps < 100, "periodic tasks do not terminate");
    }
    assert!(scenario.controller.periodic_tasks_deadline() > now);
    steps
}

fn led_by(scenario: &Scenario, name: &str, id: i32) -> usize {
    let topic = scenario.image().topics.by_name(name).unwrap();
    topic.partitions.values().filter(|partition| partition.leader == BrokerId(id)).count()
}

const ROUND: Duration = Duration::from_secs(300);

#[test]
fn leadership_returns_to_preferred_replica_automatically() {
    let mut scenario = Scenario::new(&[1, 2]);
    scenario.create_ok(assigned("a", &[&[1, 2], &[2, 1]]));
    scenario.heartbeat(1, fence());
    scenario.heartbeat(1, BrokerHeartbeatRequest::default());
    assert_eq!(led_by(&scenario, "a", 2), 2);
    // Broker 1 is not in the ISR yet, so the election changes nothing.
    advance(&mut scenario, ROUND, &[1, 2]);
    assert_eq!(led_by(&scenario, "a", 2), 2);
    catch_up(&mut scenario, "a");
    advance(&mut scenario, ROUND - Duration::from_secs(1), &[1, 2]);
    assert_eq!(led_by(&scenario, "a", 2), 2);
    advance(&mut scenario, Duration::from_secs(1), &[1, 2]);
    assert_eq!((led_by(&scenario, "a", 1), led_by(&scenario, "a", 2)), (1, 1));
}

#[test]
fn leadership_stays_when_auto_rebalance_is_disabled() {
    let off = "auto.leader.rebalance.enable=false";
    let mut scenario = Scenario::with_config(&[1, 2], MetadataVersion::DEFAULT, off);
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    scenario.heartbeat(1, fence());
    scenario.heartbeat(1, BrokerHeartbeatRequest::default());
    catch_up(&mut scenario, "a");
    advance(&mut scenario, ROUND * 3, &[1, 2]);
    assert_eq!(led_by(&scenario, "a", 2), 1);
}

#[test]
fn elections_beyond_round_limit_continue_in_next_round() {
    let mut scenario = Scenario::new(&[1, 2]);
    let count = ELECTIONS_PER_ROUND_MAX * 2 + 10;
    scenario.create_ok(topic("a", i32::try_from(count).unwrap(), 2));
    scenario.heartbeat(1, fence());
    scenario.heartbeat(1, BrokerHeartbeatRequest::default());
    catch_up(&mut scenario, "a");
    assert_eq!(led_by(&scenario, "a", 2), count);
    let steps = advance(&mut scenario, ROUND, &[1, 2]);
    assert_eq!(led_by(&scenario, "a", 1), count / 2);
    assert!(steps >= 2, "{steps}");
}

#[test]
fn leaderless_partition_gets_leader_once_unclean_election_is_enabled() {
    let mut scenario = Scenario::with_config(&[1, 2], "4.0".parse().unwrap(), "");
    scenario.create_ok(assigned("a", &[&[1, 2]]));
    scenario.heartbeat(2, fence());
    scenario.heartbeat(1, fence());
    scenario.heartbeat(2, BrokerHeartbeatRequest::default());
    advance(&mut scenario, ROUND, &[2]);
    assert_eq!(scenario.partition("a", 0), "-1 / 1 /  /  / 1.2");
    let config = AlterableConfig {
        name: "unclean.leader.election.enable".into(),
        config_operation: 0,
        value: Some("true".into()),
    };
    let resource =
        AlterConfigsResource { resource_type: 2, resource_name: "a".into(), configs: vec![config] };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    scenario.run(|controller, context| controller.incremental_alter_configs(&request, context));
    advance(&mut scenario, Duration::from_millis(1), &[2]);
    assert_eq!(scenario.partition("a", 0), "2 / 2 /  /  / 2.3");
}

#[test]
fn all_brokers_with_expired_sessions_are_fenced_in_one_run() {
    let mut scenario = Scenario::new(&[1, 2, 3]);
    scenario.create_ok(assigned("a", &[&[1, 2, 3]]));
    advance(&mut scenario, Duration::from_millis(9001), &[3]);
    assert_eq!(scenario.partition("a", 0), "3 / 3 /  /  / 2.2");
}

#[test]
fn broker_can_register_immediately_after_controlled_shutdown() {
    let mut scenario = Scenario::new(&[1, 2]);
    let stop = BrokerHeartbeatRequest { want_shut_down: true, ..Default::default() };
    assert_eq!(scenario.heartbeat(1, stop), (0, true, true));
    let next_incarnation = ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest {
        incarnation_id: ottla_protocol::types::Uuid::from_u128(77),
        ..Scenario::registration(1)
    };
    assert_eq!(scenario.register_with(&next_incarnation), 0);
}

const AUTOMATIC: &str = "ottla.replication.factor.max=3\n";

fn replica_counts(scenario: &Scenario, name: &str) -> Vec<usize> {
    let topic = scenario.image().topics.by_name(name).unwrap();
    topic.partitions.values().map(|partition| partition.replicas.len()).collect()
}

fn join(scenario: &mut Scenario, id: i32) {
    scenario.register(id, -1);
    advance(scenario, Duration::from_secs(1), &(1..=id).collect::<Vec<_>>());
}

#[test]
fn cordon_does_not_lower_the_default_replication_factor_of_a_user_topic() {
    let mut scenario = Scenario::with_config(&[1, 2, 3], MetadataVersion::DEFAULT, AUTOMATIC);
    let cluster = ottla_metadata::image::ConfigResource::cluster_default();
    scenario.store_config(&cluster, "ottla.cordoned.brokers", Some("3"));

    assert_eq!(scenario.create(vec![topic("orders", 1, -1)])[0].1, 38, "INVALID_REPLICATION_FACTOR");
    scenario.create_ok(topic("orders", 1, 2));

    // An internal topic gains its third replica when the cordon ends.
    scenario.create_ok(topic(INTERNAL_TOPICS[0], 1, -1));
    assert_eq!(replica_counts(&scenario, INTERNAL_TOPICS[0]), [2]);

    join(&mut scenario, 4);
    scenario.create_ok(topic("later", 1, -1));
    assert_eq!(replica_counts(&scenario, "later"), [3]);
}

#[test]
fn internal_topics_gain_replicas_as_brokers_join() {
    let mut scenario = Scenario::with_config(&[1], MetadataVersion::DEFAULT, AUTOMATIC);
    for name in INTERNAL_TOPICS.into_iter().chain(["orders"]) {
        scenario.create_ok(topic(name, 2, -1));
    }
    // Broker 3 joins before broker 2 has caught up.
    for (id, expected) in [(2, 2), (3, 3), (4, 3)] {
        join(&mut scenario, id);
        assert_eq!(INTERNAL_TOPICS.map(|name| replica_counts(&scenario, name)), [[expected; 2]; 3]);
    }
    assert_eq!(replica_counts(&scenario, "orders"), [1, 1]);
    INTERNAL_TOPICS.into_iter().for_each(|name| catch_up(&mut scenario, name));
    scenario.heartbeat(1, fence());
    assert_eq!(INTERNAL_TOPICS.map(|name| led_by(&scenario, name, 2)), [2; 3]);
}

#[test]
fn explicit_replication_factor_keys_override_broker_count() {
    let keys = format!("{AUTOMATIC}offsets.topic.replication.factor=1\ndefault.replication.factor=2");
    let mut scenario = Scenario::with_config(&[1, 2], MetadataVersion::DEFAULT, &keys);
    scenario.create_ok(topic("__consumer_offsets", 1, 1));
    join(&mut scenario, 3);
    scenario.create_ok(topic("orders", 1, -1));
    scenario.create_ok(topic("__transaction_state", 1, -1));
    let names = ["__consumer_offsets", "orders", "__transaction_state"];
    assert_eq!(names.map(|name| replica_counts(&scenario, name)), [[1], [2], [3]]);
}

#[test]
fn fenced_or_stopping_brokers_count_toward_replication_factor() {
    let mut scenario = Scenario::with_config(&[1, 2, 3], MetadataVersion::DEFAULT, AUTOMATIC);
    scenario.create_ok(assigned("led-by-3", &[&[3, 1]]));
    scenario.heartbeat(2, fence());
    let shut_down = || BrokerHeartbeatRequest { want_shut_down: true, ..Default::default() };
    assert_eq!(scenario.heartbeat(3, shut_down()), (0, false, false));
    scenario.create_ok(topic("while-stopping", 2, -1));
    scenario.heartbeat(1, BrokerHeartbeatRequest::default());
    assert_eq!(scenario.heartbeat(3, shut_down()), (0, true, true));
    scenario.create_ok(topic("__consumer_offsets", 2, -1));
    scenario.create_ok(topic("explicit", 2, 3));
    for name in ["while-stopping", "__consumer_offsets", "explicit"] {
        assert_eq!((replica_counts(&scenario, name), led_by(&scenario, name, 1)), (vec![3, 3], 2), "{name}");
    }
}

#[test]
fn topic_is_not_created_with_too_few_replicas_before_other_seeds_register() {
    let keys = format!("{AUTOMATIC}ottla.initial.broker.count=3");
    let mut scenario = Scenario::with_config(&[1], MetadataVersion::DEFAULT, &keys);
    let code = scenario.create(vec![topic("orders", 1, -1)])[0].1;
    assert_eq!(ErrorCode::from(code), ErrorCode::INVALID_REPLICATION_FACTOR);
    [2, 3].into_iter().for_each(|id| scenario.register(id, -1));
    scenario.create_ok(topic("orders", 1, -1));
    assert_eq!(replica_counts(&scenario, "orders"), [3]);
}
