//! Tests of the controller's part of `ottla restore`: topics with a given identity, and producer ids.

use ottla_metadata::controller::{TopicAccess, Unlimited};
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::ConfigResource;
use ottla_metadata::restore::RestoredTopic;
use ottla_metadata::testkit::{Scenario, topic, with_configs};
use ottla_protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, LeaderEpoch, ProducerId, TopicId, Uuid};

const URL: &str = "ottla.remote.storage.url=s3://bucket";
const ENABLE: &str = "ottla.remote.storage.restore.enable=true";
const IDENTITY: RestoredTopic = RestoredTopic {
    id: TopicId(Uuid::from_u128(7777)),
    leader_epoch: LeaderEpoch(12),
    next_producer_id: ProducerId(50_000),
};

fn cluster(properties: &[&str]) -> Scenario {
    Scenario::with_config(&[1], MetadataVersion::DEFAULT, &properties.join("\n"))
}

fn restored(name: &str, identity: &impl ToString, configs: &[(&str, Option<&str>)]) -> CreatableTopic {
    let identity = identity.to_string();
    with_configs(topic(name, 2, 1), &[configs, &[(RestoredTopic::KEY, Some(&identity))]].concat())
}

fn codes(scenario: &mut Scenario, topics: Vec<CreatableTopic>) -> Vec<i16> {
    scenario.create(topics).into_iter().map(|(_, code, _)| code).collect()
}

fn first_id_of_next_block(scenario: &mut Scenario) -> i64 {
    let broker_epoch = scenario.image().cluster.broker(BrokerId(1)).unwrap().epoch.0;
    let request = AllocateProducerIdsRequest { broker_id: 1, broker_epoch };
    scenario.run(|controller, _| controller.allocate_producer_ids(&request)).producer_id_start
}

#[test]
fn restored_topic_gets_its_id_and_epoch_and_keeps_configs_that_no_request_could_set() {
    // redpanda#13727: a recovery rejected a config that the topic already had.
    let configs = [
        ("local.retention.ms", "999999999999"),
        ("message.format.version", "2.8"),
        ("remote.storage.enable", "true"),
        ("segment.bytes", "4096"),
    ];
    let mut scenario = cluster(&[URL, ENABLE]);
    scenario.create_ok(restored("orders", &IDENTITY, &configs.map(|(key, value)| (key, Some(value)))));
    assert_eq!(scenario.image().topics.by_name("orders").unwrap().id, IDENTITY.id);
    assert_eq!([0, 1].map(|index| scenario.partition("orders", index)), ["1 / 1 /  /  / 12.0"; 2]);
    let stored = scenario.image().configs.get_or_empty(&ConfigResource::topic("orders"));
    assert_eq!(stored.iter().map(|(key, value)| (&**key, &**value)).collect::<Vec<_>>(), configs);
}

#[test]
fn restore_needs_flag_remote_storage_and_permission() {
    struct Creator;
    impl TopicAccess for Creator {
        fn is_super_user(&self) -> bool {
            false
        }
    }
    for properties in [URL, ENABLE] {
        assert_eq!(codes(&mut cluster(&[properties]), vec![restored("orders", &IDENTITY, &[])]), [40]);
    }
    let mut scenario = cluster(&[URL, ENABLE]);
    let topics = vec![restored("orders", &IDENTITY, &[])];
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let response =
        scenario.run_as(&Creator, &mut Unlimited, |controller, it| controller.create_topics(&request, it));
    assert_eq!(response.topics[0].error_code, 31);
    assert_eq!((scenario.image().topics.len(), scenario.image().producer_ids.next_producer_id), (0, None));
}

#[test]
fn invalid_identity_and_id_in_use_are_rejected() {
    let mut scenario = cluster(&[URL, ENABLE]);
    let id = IDENTITY.id;
    for identity in [
        String::new(),
        format!("{id},1"),
        format!("{id},1,1,1"),
        format!("{id},0,1"),
        format!("{id},{},1", i32::MAX),
        format!("{id},1,-1"),
        format!("{id},1,{}", i64::MAX),
        format!("{},1,1", Uuid::from_u128(1)),
    ] {
        assert_eq!(codes(&mut scenario, vec![restored("a", &identity, &[])]), [40], "{identity}");
    }
    let too_long = "1".repeat(40_000);
    assert_eq!(
        codes(&mut scenario, vec![restored("a", &IDENTITY, &[("retention.ms", Some(&too_long))])]),
        [40]
    );
    assert_eq!(
        codes(&mut scenario, vec![restored("a", &IDENTITY, &[]), restored("b", &IDENTITY, &[])]),
        [0, 42]
    );
    assert_eq!(codes(&mut scenario, vec![restored("c", &IDENTITY, &[])]), [42]);
}

#[test]
fn restore_raises_next_producer_id_and_never_lowers_it() {
    let mut scenario = cluster(&[URL, ENABLE]);
    scenario.create_ok(restored("a", &IDENTITY, &[]));
    assert_eq!(first_id_of_next_block(&mut scenario), 50_000);
    scenario.create_ok(restored("b", &RestoredTopic { id: TopicId(Uuid::from_u128(8888)), ..IDENTITY }, &[]));
    assert_eq!(first_id_of_next_block(&mut scenario), 51_000);
}

#[test]
fn producer_ids_of_cluster_that_allows_restore_are_above_those_of_any_earlier_cluster() {
    let at_real_time = |properties: &[&str]| {
        let mut scenario = cluster(properties);
        scenario.now.wall = Timestamp(1_800_000_000_000);
        scenario.create_ok(topic("other", 1, 1));
        scenario
    };
    assert_eq!(first_id_of_next_block(&mut at_real_time(&[URL])), 0);
    // A client that connects before the restore.
    assert_eq!(first_id_of_next_block(&mut at_real_time(&[URL, ENABLE])), 1_800_000_000_000_000);
    // The bound must be in the log, because the flag may be removed before the first allocation.
    let mut scenario = at_real_time(&[URL, ENABLE]);
    scenario.create_ok(restored("a", &IDENTITY, &[]));
    assert_eq!(scenario.image().producer_ids.next_producer_id, Some(ProducerId(1_800_000_000_000_000)));
}
