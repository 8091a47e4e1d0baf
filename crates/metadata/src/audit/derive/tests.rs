use ottla_protocol::messages::client_quota_record::{ClientQuotaRecord, EntityData};
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::delegation_token_record::DelegationTokenRecord;
use ottla_protocol::messages::feature_level_record::FeatureLevelRecord;
use ottla_protocol::messages::no_op_record::NoOpRecord;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::messages::partition_record::PartitionRecord;
use ottla_protocol::messages::remove_access_control_entry_record::RemoveAccessControlEntryRecord;
use ottla_protocol::messages::remove_delegation_token_record::RemoveDelegationTokenRecord;
use ottla_protocol::messages::remove_topic_record::RemoveTopicRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::*;
use crate::image::StandardAcl;

const ORDERS: Uuid = Uuid([7; 16]);

#[derive(Default)]
struct Cluster(MetadataImage);

impl Cluster {
    fn with_orders() -> Self {
        let mut cluster = Self::default();
        cluster.apply(&orders());
        cluster
    }

    fn events(&mut self, operation: Operation, records: &[MetadataRecord]) -> Vec<Event> {
        let origin = Origin::controller(operation);
        let difference = Difference::new(&self.0, records, &origin);
        let events = difference.events(5);
        assert!(events.is_empty() || origin.is_audited(records));
        self.0 = difference.after;
        events
    }

    /// Applies `records`, and returns one line for each event.
    fn apply_as(&mut self, operation: Operation, records: &[MetadataRecord]) -> Vec<String> {
        let line = |event: Event| {
            let changes: Vec<_> = event.changes.iter().map(ToString::to_string).collect();
            format!("{} {} [{}]", event.action.name(), event.resource, changes.join("; "))
        };
        self.events(operation, records).into_iter().map(line).collect()
    }

    fn apply(&mut self, records: &[MetadataRecord]) -> Vec<String> {
        self.apply_as(Operation::Other, records)
    }
}

fn orders() -> Vec<MetadataRecord> {
    let topic = TopicRecord { name: "orders".into(), topic_id: ORDERS };
    vec![topic.into(), config(&ConfigResource::topic("orders"), "retention.ms", Some("1")), partition(0)]
}

fn partition(partition_id: i32) -> MetadataRecord {
    let replicas = vec![1, 2];
    let isr = replicas.clone();
    PartitionRecord { topic_id: ORDERS, partition_id, replicas, isr, leader: 1, ..Default::default() }.into()
}

fn config(resource: &ConfigResource, name: &str, value: Option<&str>) -> MetadataRecord {
    let resource_name = resource.name.to_string();
    let value = value.map(str::to_owned);
    ConfigRecord { resource_type: resource.kind.id(), resource_name, name: name.into(), value }.into()
}

fn partition_change() -> PartitionChangeRecord {
    PartitionChangeRecord { topic_id: ORDERS, partition_id: 0, ..Default::default() }
}

#[test]
fn each_change_of_a_topic_has_one_event() {
    let mut cluster = Cluster::default();
    let resource = ConfigResource::topic("orders");

    assert_eq!(
        cluster.apply(&orders()),
        ["topic.create topic orders [partitions: (none) -> 1; replication.factor: (none) -> 2; \
          retention.ms: (none) -> 1]"]
    );
    assert_eq!(
        cluster.apply(&[config(&resource, "retention.ms", None), config(&resource, "segment.ms", Some("9"))]),
        ["topic.alter topic orders [retention.ms: 1 -> (none); segment.ms: (none) -> 9]"]
    );
    assert_eq!(cluster.apply(&[config(&resource, "segment.ms", Some("9"))]), [""; 0]);
    assert_eq!(
        cluster.apply(&[partition(1), partition(2)]),
        ["topic.add-partitions topic orders [partitions: 1 -> 3]"]
    );
    assert_eq!(
        cluster.apply(&[RemoveTopicRecord { topic_id: ORDERS }.into()]),
        ["topic.delete topic orders [partitions: 3 -> (none); replication.factor: 2 -> (none); \
          segment.ms: 9 -> (none)]"]
    );
}

#[test]
fn event_of_a_topic_has_its_id() {
    let events = Cluster::default().events(Operation::Other, &orders());
    assert_eq!(events[0].resource, Resource::Topic { name: "orders".into(), id: Some(ORDERS) });
}

#[test]
fn start_of_a_reassignment_has_an_event_and_its_completion_has_none() {
    let mut cluster = Cluster::with_orders();
    let step = |replicas: &[i32], adding: &[i32], removing: &[i32]| {
        MetadataRecord::from(PartitionChangeRecord {
            replicas: Some(replicas.to_vec()),
            adding_replicas: Some(adding.to_vec()),
            removing_replicas: Some(removing.to_vec()),
            ..partition_change()
        })
    };

    assert_eq!(
        cluster.apply(&[step(&[1, 3, 2], &[3], &[2])]),
        ["topic.reassign topic orders [orders-0: 1,2 -> 1,3]"]
    );
    assert_eq!(cluster.apply(&[step(&[1, 3], &[], &[])]), [""; 0]);
}

#[test]
fn only_a_requested_election_has_an_event() {
    let records = [PartitionChangeRecord { leader: 2, ..partition_change() }.into()];

    assert!(!Origin::controller(Operation::Other).is_audited(&records));
    assert_eq!(
        Cluster::with_orders().apply_as(Operation::Election, &records),
        ["topic.elect-leaders topic orders [orders-0: 1 -> 2]"]
    );
}

#[test]
fn secrets_are_hidden() {
    let mut cluster = Cluster::default();
    let broker = ConfigResource::broker(BrokerId(1));
    let records = |secret: &'static str| {
        let salt = secret.into();
        [
            config(&broker, "listener.name.tls.ssl.key.password", Some(secret)),
            config(&broker, "ottla.remote.storage.url", Some(&format!("s3://user:{secret}@bucket"))),
            config(&broker, "plugin.key", Some(secret)),
            UserScramCredentialRecord { name: "bob".into(), mechanism: 2, salt, ..Default::default() }.into(),
        ]
    };

    cluster.apply(&records("first"));
    assert_eq!(
        cluster.apply(&records("second")),
        [
            "config.alter node 1 [listener.name.tls.ssl.key.password: changed; ottla.remote.storage.url: \
             changed; plugin.key: changed]",
            "user.alter user bob [SCRAM-SHA-512: changed]"
        ]
    );
}

#[test]
fn deletion_of_an_acl_names_the_whole_entry() {
    let mut cluster = Cluster::default();
    let id = Uuid([1; 16]);
    let acl = StandardAcl {
        resource_type: 2,
        resource_name: "orders".into(),
        pattern_type: 3,
        principal: "User:bob".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };

    assert_eq!(cluster.apply(&[acl.record(id).into()]), [format!("acl.create acl {acl} []")]);
    assert_eq!(
        cluster.apply(&[RemoveAccessControlEntryRecord { id }.into()]),
        [format!("acl.delete acl {acl} []")]
    );
}

#[test]
fn quotas_mirrors_and_tokens_have_events() {
    let mut cluster = Cluster::default();
    let entity = vec![EntityData { entity_type: "user".into(), entity_name: None }];
    let quota = ClientQuotaRecord { entity, key: "request_percentage".into(), value: 0.5, remove: false };
    let mirror = ConfigResource::group("__ottla.mirror.east");
    let token = |expiration_timestamp| {
        let owner = "User:bob".into();
        DelegationTokenRecord { owner, token_id: "id".into(), expiration_timestamp, ..Default::default() }
            .into()
    };

    assert_eq!(
        cluster.apply(&[config(&mirror, "ottla.mirror.topics", Some(".*")), quota.into(), token(10)]),
        [
            "mirror.alter mirror east [ottla.mirror.topics: (none) -> .*]",
            "quota.alter quota user=<default> [request_percentage: (none) -> 0.5]",
            "token.create user bob [expiration.ms: (none) -> 10]"
        ]
    );
    assert_eq!(cluster.apply(&[token(20)]), ["token.renew user bob [expiration.ms: 10 -> 20]"]);
    assert_eq!(
        cluster.apply(&[RemoveDelegationTokenRecord { token_id: "id".into() }.into()]),
        ["token.delete user bob [expiration.ms: 20 -> (none)]"]
    );
}

#[test]
fn feature_levels_have_an_event_unless_they_are_the_initial_ones() {
    let feature = FeatureLevelRecord { name: "group.version".into(), feature_level: 1 };
    let records = [feature.into(), NoOpRecord::default().into()];

    assert_eq!(Cluster::default().apply_as(Operation::Bootstrap, &records), [""; 0]);
    assert_eq!(
        Cluster::default().apply_as(Operation::KRaftUpgrade { from: 0, to: 1 }, &records),
        ["feature.update cluster [group.version: 0 -> 1; kraft.version: 0 -> 1]"]
    );
}

#[test]
fn events_of_a_large_decision_lose_their_changes_and_keep_their_resources() {
    let value = "x".repeat(10_000);
    let mirror = |index| ConfigResource::group(&format!("__ottla.mirror.{index}"));
    let records: Vec<_> =
        (0..1000).map(|index| config(&mirror(index), "ottla.mirror.topics", Some(&value))).collect();

    let events = Cluster::default().events(Operation::Other, &records);

    assert_eq!(events.len(), 1000);
    let has_value = |event: &Event| event.changes.iter().any(|change| change.after.text() == Some(&value));
    assert!(events.iter().all(|event| has_value(event) != event.is_truncated));
    assert!(events.iter().map(Event::size).sum::<usize>() < EVENTS_SIZE_MAX + 1000 * 256);
}

#[test]
fn deletion_into_the_trash_restore_and_purge_have_one_event_each() {
    let mut cluster = Cluster::with_orders();
    let id = TopicId(ORDERS);
    let entry = crate::trash::TrashEntry {
        topic: cluster.0.topics.by_id(id).unwrap().clone(),
        configs: ConfigMap::new(),
        principal: "User:alice".to_owned(),
        deleted_at: Timestamp(1),
        expires_at: Timestamp(9),
        offset: Offset::ZERO,
    };
    let deletion = [vec![RemoveTopicRecord { topic_id: ORDERS }.into()], entry.records()].concat();
    let summarize = |events: Vec<Event>| {
        let expiration =
            |event: &Event| event.changes.iter().find(|change| change.key.starts_with("trash")).cloned();
        Vec::from_iter(
            events.iter().map(|event| format!("{} {}", event.action.name(), expiration(event).unwrap())),
        )
    };

    let deleted = cluster.events(Operation::Other, &deletion);
    let removal = cluster.0.trash.removal_records(id);
    let restored = cluster.events(Operation::Other, &[removal.clone(), orders()].concat());
    cluster.apply(&deletion);
    let purged = cluster.events(Operation::Other, &removal);

    assert_eq!(summarize(deleted), ["topic.delete trash.expiration.ms: (none) -> 9"]);
    assert_eq!(summarize(restored), ["topic.restore trash.expiration.ms: 9 -> (none)"]);
    assert_eq!(summarize(purged), ["trash.purge trash.expiration.ms: 9 -> (none)"]);
}
