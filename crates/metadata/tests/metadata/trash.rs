//! Tests of deletions into the trash, of restores, and of the removal of entries.

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::controller::{AllowAll, TopicAccess, Unlimited};
use ottla_metadata::delta::MetadataDelta;
use ottla_metadata::features::OTTLA_VERSION;
use ottla_metadata::image::{ConfigResource, Provenance};
use ottla_metadata::snapshot::snapshot_records;
use ottla_metadata::testkit::{Scenario, assigned, topic, with_configs};
use ottla_metadata::trash::{REPLACE_KEY, RESTORE_KEY, bypass_name_of, name_of};
use ottla_protocol::clock::CheckedTime;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::Feature;
use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
use ottla_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::time::{Monotonic, Timestamp};
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId, TopicId, Uuid};

use super::partitions::disable_elr;
use super::protection::{alter_as, ottla_cluster};

pub const TRASH_ON: &str =
    "ottla.trash.retention.ms=1000\nottla.trash.partitions.max=10\nmin.insync.replicas=2";

/// A user who has all rights on topics, and none on the cluster.
struct Tenant(&'static str);

impl TopicAccess for Tenant {
    fn is_allowed(&self, _operation: AclOperation, resource_type: ResourceType, _name: &str) -> bool {
        resource_type != ResourceType::Cluster
    }

    fn principal(&self) -> String {
        format!("User:{}", self.0)
    }

    fn may_purge_trash(&self) -> bool {
        false
    }
}

fn id_of(scenario: &Scenario, name: &str) -> TopicId {
    scenario.image().topics.by_name(name).unwrap().id
}

fn delete_as(scenario: &mut Scenario, access: &dyn TopicAccess, name: &str) -> ErrorCode {
    let request = DeleteTopicsRequest { topic_names: vec![name.to_owned()], ..Default::default() };
    let response = scenario
        .run_as(access, &mut Unlimited, |controller, context| controller.delete_topics(&request, context));
    response.responses[0].error_code.into()
}

/// Deletes a topic as `access`, and returns its id.
pub fn trash_as(scenario: &mut Scenario, access: &dyn TopicAccess, name: &str) -> TopicId {
    let id = id_of(scenario, name);
    assert_eq!(delete_as(scenario, access, name), ErrorCode::NONE);
    id
}

pub fn restore_as(
    scenario: &mut Scenario,
    access: &dyn TopicAccess,
    name: &str,
    ids: &[TopicId],
) -> ErrorCode {
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    let configs: Vec<_> =
        [RESTORE_KEY, REPLACE_KEY].into_iter().zip(ids.iter().map(|id| Some(&**id))).collect();
    let request = CreateTopicsRequest {
        topics: vec![with_configs(topic(name, -1, -1), &configs)],
        ..Default::default()
    };
    let response = scenario
        .run_as(access, &mut Unlimited, |controller, context| controller.create_topics(&request, context));
    response.topics[0].error_code.into()
}

fn names_in_trash(scenario: &Scenario) -> Vec<String> {
    let mut names: Vec<_> =
        scenario.image().trash.entries().map(|entry| entry.topic.name.to_string()).collect();
    names.sort();
    names
}

fn sweep(scenario: &mut Scenario, time: CheckedTime) {
    let now = Monotonic(scenario.controller.trash_sweep_deadline().0.max(1));
    scenario.run(|controller, _| controller.sweep_trash(now, time));
}

fn fence(scenario: &mut Scenario, broker: i32) {
    scenario.run(|controller, _| controller.fence_broker(BrokerId(broker)));
}

#[test]
fn restored_topic_has_its_id_and_configs_after_a_snapshot() {
    let mut scenario = ottla_cluster(&[1, 2], "ottla.trash.retention.ms=1000");
    scenario.create_ok(with_configs(topic("orders", 600, 2), &[("retention.ms", Some("5"))]));
    let before = scenario.image().clone();
    let id = trash_as(&mut scenario, &AllowAll, "orders");
    assert!(scenario.image().topics.is_empty());
    assert_eq!(scenario.image().configs.iter().count(), before.configs.iter().count() - 1);

    // A snapshot of Apache Kafka has the chunks of an entry in any order.
    let (mut records, mut configs): (Vec<_>, Vec<_>) = snapshot_records(scenario.image())
        .into_iter()
        .partition(|record| !matches!(record, MetadataRecord::Config(_)));
    configs.reverse();
    records.append(&mut configs);
    let mut delta = MetadataDelta::default();
    records.iter().for_each(|record| delta.replay(Provenance::default(), record).unwrap());
    assert_eq!(delta.apply().trash.get(id).unwrap().topic, *before.topics.by_id(id).unwrap());

    assert_eq!(restore_as(&mut scenario, &AllowAll, "orders", &[id]), ErrorCode::NONE);
    assert_eq!((id_of(&scenario, "orders"), &scenario.image().configs), (id, &before.configs));
    assert!(scenario.image().trash.is_empty());

    // The transactions of a partition that is added later are no orphans, although its epoch is lower.
    let epoch_of =
        |partition| scenario.image().trash.restored_epoch_of(PartitionId { topic_id: id, partition });
    assert_eq!([epoch_of(599), epoch_of(600)], [Some(LeaderEpoch(1)), None]);

    // A final deletion leaves nothing behind.
    assert_eq!(delete_as(&mut scenario, &AllowAll, &bypass_name_of(id)), ErrorCode::NONE);
    assert_eq!(scenario.image().trash, before.trash);
}

#[test]
fn restore_elects_only_replicas_that_are_known_to_have_the_records() {
    let restored_after = |events: fn(&mut Scenario)| {
        let mut scenario = ottla_cluster(&[1, 2, 3], TRASH_ON);
        scenario.create_ok(assigned("orders", &[&[1, 2, 3]]));
        let id = trash_as(&mut scenario, &AllowAll, "orders");
        events(&mut scenario);
        assert_eq!(restore_as(&mut scenario, &AllowAll, "orders", &[id]), ErrorCode::NONE);
        scenario.partition("orders", 0)
    };

    assert_eq!(restored_after(|_| {}), "1 / 1,2,3 /  /  / 1.1");
    assert_eq!(restored_after(|scenario| fence(scenario, 1)), "2 / 2,3 /  /  / 1.1");
    let all_fenced = |scenario: &mut Scenario| (1..=3).for_each(|id| fence(scenario, id));
    assert_eq!(restored_after(all_fenced), "-1 /  / 1,2,3 / 1 / 1.1");

    // Broker 1 has registered after an unclean shutdown.
    let one_starting = |scenario: &mut Scenario| {
        (1..=3).for_each(|id| fence(scenario, id));
        restart(scenario, 1);
    };
    assert_eq!(restored_after(one_starting), "-1 /  / 2,3 / 1 / 1.1");
    let one_started = |scenario: &mut Scenario| {
        (1..=3).for_each(|id| fence(scenario, id));
        restart(scenario, 1);
        scenario.heartbeat(1, BrokerHeartbeatRequest::default());
    };
    assert_eq!(restored_after(one_started), "-1 /  / 2,3 / 1 / 1.1", "its disk may be from a backup");

    // Without an intact replica, those that have checked their directories are eligible.
    let all_started = |scenario: &mut Scenario| {
        (1..=3).for_each(|id| fence(scenario, id));
        (1..=3).for_each(|id| restart(scenario, id));
        scenario.heartbeat(2, BrokerHeartbeatRequest::default());
    };
    assert_eq!(restored_after(all_started), "2 / 2 /  /  / 1.1");
}

/// Seed 9000611: the second member would have stayed in the ISR once the first was elected.
#[test]
fn restore_without_elr_keeps_only_one_fenced_member_in_the_isr() {
    let mut scenario = ottla_cluster(&[1, 2, 3], TRASH_ON);
    disable_elr(&mut scenario);
    scenario.create_ok(assigned("orders", &[&[1, 2, 3]]));
    let id = trash_as(&mut scenario, &AllowAll, "orders");
    (1..=3).for_each(|id| fence(&mut scenario, id));
    restart(&mut scenario, 1);

    assert_eq!(restore_as(&mut scenario, &AllowAll, "orders", &[id]), ErrorCode::NONE);
    assert_eq!(scenario.partition("orders", 0), "-1 / 2 /  /  / 1.1");
}

/// Registers a new incarnation of a broker.
fn restart(scenario: &mut Scenario, id: i32) {
    let previous = scenario.image().cluster.broker(BrokerId(id)).unwrap().clone();
    let mut registration = Scenario::registration(id);
    registration.incarnation_id = Uuid::from_u128(previous.incarnation_id.as_u128() + 1000);
    registration.features.push(Feature {
        name: OTTLA_VERSION.into(),
        min_supported_version: 0,
        max_supported_version: 1,
    });
    scenario.controller.end_session(BrokerId(id));
    assert_eq!(scenario.register_with(&registration), 0);
}

#[test]
fn restore_replaces_only_the_named_holder_and_moves_it_to_the_trash() {
    let mut scenario = ottla_cluster(&[1], TRASH_ON);
    scenario.create_ok(topic("orders", 1, 1));
    let old = trash_as(&mut scenario, &AllowAll, "orders");
    scenario.create_ok(topic("orders", 2, 1));
    let new = id_of(&scenario, "orders");

    let mut restore =
        |access: &dyn TopicAccess, name, ids: &[TopicId]| restore_as(&mut scenario, access, name, ids);
    assert_eq!(restore(&Tenant("alice"), "orders", &[old, new]), ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    assert_eq!(restore(&AllowAll, "other", &[old]), ErrorCode::UNKNOWN_TOPIC_ID);
    assert_eq!(restore(&AllowAll, "orders", &[old]), ErrorCode::TOPIC_ALREADY_EXISTS);
    assert_eq!(restore(&AllowAll, "orders", &[old, old]), ErrorCode::INVALID_REQUEST);
    assert_eq!(restore(&AllowAll, "orders", &[old, new]), ErrorCode::NONE);
    assert_eq!((id_of(&scenario, "orders"), scenario.image().trash.contains(new)), (old, true));
}

#[test]
fn purge_needs_the_deleting_principal_or_an_operator_and_spares_a_restored_topic() {
    let mut scenario = ottla_cluster(&[1], TRASH_ON);
    scenario.create_ok(topic("a", 1, 1));
    scenario.create_ok(topic("b", 1, 1));
    let purged = trash_as(&mut scenario, &Tenant("alice"), "a");
    let restored = trash_as(&mut scenario, &Tenant("alice"), "b");
    assert_eq!(restore_as(&mut scenario, &AllowAll, "b", &[restored]), ErrorCode::NONE);

    let entry = ConfigResource::group(&name_of(purged));
    assert_eq!(alter_as(&mut scenario, &AllowAll, &entry, "ottla.trash.1/1").0, ErrorCode::INVALID_REQUEST);
    assert_eq!(
        delete_as(&mut scenario, &Tenant("bob"), &name_of(purged)),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
    );
    assert_eq!(delete_as(&mut scenario, &Tenant("alice"), &name_of(purged)), ErrorCode::NONE);
    assert_eq!(
        delete_as(&mut scenario, &AllowAll, &name_of(restored)),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
    assert_eq!((names_in_trash(&scenario).len(), id_of(&scenario, "b")), (0, restored));
}

#[test]
fn entry_expires_only_by_a_trusted_clock() {
    let mut scenario = ottla_cluster(&[1], TRASH_ON);
    scenario.create_ok(topic("orders", 1, 1));
    trash_as(&mut scenario, &AllowAll, "orders");

    sweep(&mut scenario, Timestamp(1000).into());
    sweep(&mut scenario, CheckedTime::untrusted(Timestamp(9000)));
    assert_eq!(names_in_trash(&scenario), ["orders"]);
    sweep(&mut scenario, Timestamp(1001).into());
    assert!(names_in_trash(&scenario).is_empty());
}

#[test]
fn tenant_that_fills_the_trash_loses_its_own_oldest_entries() {
    let mut scenario = ottla_cluster(&[1], TRASH_ON);
    scenario.create_ok(topic("victim", 3, 1));
    trash_as(&mut scenario, &Tenant("alice"), "victim");

    for index in 0..9 {
        let name = format!("flood{index}");
        scenario.create_ok(topic(&name, 2, 1));
        trash_as(&mut scenario, &Tenant("mallory"), &name);
        sweep(&mut scenario, Timestamp(1).into());
    }
    assert_eq!(names_in_trash(&scenario), ["flood6", "flood7", "flood8", "victim"]);

    // The first exceeds the capacity, and the second would be erased at once.
    for (name, partitions) in [("huge", 11), ("large", 8)] {
        scenario.create_ok(topic(name, partitions, 1));
        assert_eq!(delete_as(&mut scenario, &Tenant("mallory"), name), ErrorCode::POLICY_VIOLATION);
    }
}

#[test]
fn deletion_is_final_while_a_broker_runs_apache_kafka() {
    let mut scenario = ottla_cluster(&[1], TRASH_ON);
    scenario.register(2, -1);
    scenario.create_ok(assigned("orders", &[&[1]]));

    trash_as(&mut scenario, &AllowAll, "orders");
    assert!(names_in_trash(&scenario).is_empty());
}
