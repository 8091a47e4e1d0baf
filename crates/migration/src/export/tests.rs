use std::collections::BTreeSet;

use ottla_metadata::delta::MetadataDelta;
use ottla_metadata::image::{ConfigResource, DelegationToken, Provenance, StandardAcl};
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::messages::client_quota_record::{ClientQuotaRecord, EntityData};
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::partition_record::PartitionRecord;
use ottla_protocol::messages::producer_ids_record::ProducerIdsRecord;
use ottla_protocol::messages::register_broker_record::RegisterBrokerRecord;
use ottla_protocol::messages::remove_access_control_entry_record::RemoveAccessControlEntryRecord;
use ottla_protocol::messages::remove_topic_record::RemoveTopicRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;
use ottla_protocol::random::Random;
use ottla_protocol::types::{BrokerId, DirectoryId, TopicId, Uuid};

use super::*;
use crate::import::{LocalNode, import};
use crate::passwords::PasswordEncoder;
use crate::tree::{Tree, Znode};
use crate::znodes::{ConfigZnode, LITERAL, PREFIXED};

/// Returns the znodes of a stopped cluster of the brokers 1 to 3, without topic ids.
pub(crate) fn kafka_tree() -> Tree {
    let state = r#"{"version":1,"controller_epoch":3,"leader":1,"leader_epoch":7,"isr":[1,2]}"#;
    let mut draft = Draft::new(Tree::default());
    for (path, content) in [
        ("/cluster/id", r#"{"version":"1","id":"cluster"}"#),
        ("/controller_epoch", "4"),
        ("/brokers/seqid", ""),
        ("/brokers/topics/kept", r#"{"version":2,"partitions":{"0":[1,2,3]}}"#),
        ("/brokers/topics/kept/partitions/0/state", state),
        ("/brokers/topics/old", r#"{"version":2,"partitions":{"0":[1,2],"1":[2,1]}}"#),
        ("/brokers/topics/old/partitions/0/state", state),
        ("/brokers/topics/old/partitions/1/state", state),
        ("/brokers/topics/pending", r#"{"version":2,"partitions":{"0":[1]}}"#),
        ("/admin/delete_topics/pending", ""),
        ("/admin/preferred_replica_election", r#"{"version":1,"partitions":[]}"#),
        ("/config/topics/old", r#"{"version":1,"config":{"retention.ms":"5"}}"#),
        ("/config/users/a+b", r#"{"version":1,"config":{"producer_byte_rate":"10.0"}}"#),
        ("/latest_producer_id_block", r#"{"version":1,"broker":1,"block_start":"0","block_end":"999"}"#),
    ] {
        draft.znode(path).data = content.into();
    }
    draft.tree
}

/// Applies writes by ZooKeeper's rules.
pub(crate) fn apply(tree: &mut Tree, operations: &[Operation]) {
    for operation in operations {
        match operation {
            Operation::Create(path, data) => {
                let parent = path.rsplit_once('/').unwrap().0;
                assert!(parent.is_empty() || tree.get(parent).is_some(), "{operation:?} without a parent");
                let znode = Znode { data: data.clone(), created_zxid: 100, ..Znode::default() };
                assert_eq!(tree.znodes.insert(path.clone(), znode), None, "{operation:?}");
            }
            Operation::Set(path, data) => {
                let znode = tree.znodes.get_mut(path).unwrap();
                znode.data = data.clone();
                znode.version += 1;
            }
            Operation::Delete(path) => {
                assert_eq!(tree.children(path).count(), 0, "{operation:?}");
                tree.znodes.remove(path).unwrap();
            }
        }
    }
}

pub(crate) fn imported(tree: &Tree) -> MetadataImage {
    let config = StaticConfig::default();
    let result = import(tree, LocalNode { id: None, config: &config, encoder: &PasswordEncoder::default() });
    assert!(!result.has_blockers(), "{result:?}");
    result.image
}

pub(crate) fn changed(
    image: &MetadataImage,
    records: impl IntoIterator<Item = MetadataRecord>,
) -> MetadataImage {
    let mut delta = MetadataDelta::new(image);
    records.into_iter().for_each(|record| delta.replay(Provenance::default(), &record).unwrap());
    delta.apply()
}

pub(crate) fn id(number: u128) -> TopicId {
    TopicId(Uuid::from_u128(1000 + number))
}

/// Returns the records of a topic with one partition, whose replicas are all in sync.
pub(crate) fn create(name: &str, id: TopicId, replicas: &[i32]) -> [MetadataRecord; 2] {
    [TopicRecord { name: name.into(), topic_id: id.0 }.into(), partition(id, 0, replicas).into()]
}

pub(crate) fn delete(image: &MetadataImage, name: &str) -> MetadataRecord {
    RemoveTopicRecord { topic_id: image.topics.by_name(name).unwrap().id.0 }.into()
}

pub(crate) fn register(broker_id: i32) -> MetadataRecord {
    RegisterBrokerRecord { broker_id, ..Default::default() }.into()
}

pub(crate) fn config(resource: &ConfigResource, name: &str, value: Option<&str>) -> MetadataRecord {
    let resource_type = resource.kind.id();
    let resource_name = resource.name.to_string();
    ConfigRecord { resource_type, resource_name, name: name.into(), value: value.map(Into::into) }.into()
}

fn partition(id: TopicId, partition_id: i32, replicas: &[i32]) -> PartitionRecord {
    PartitionRecord {
        topic_id: id.0,
        partition_id,
        replicas: replicas.into(),
        isr: replicas.into(),
        directories: vec![DirectoryId::MIGRATING.0; replicas.len()],
        leader: replicas[0],
        leader_epoch: 20,
        ..Default::default()
    }
}

fn quota(entity: &[(&str, Option<&str>)], key: &str, value: Option<f64>) -> MetadataRecord {
    let component = |(kind, name): &(&str, Option<&str>)| EntityData {
        entity_type: (*kind).into(),
        entity_name: name.map(Into::into),
    };
    let entity = entity.iter().map(component).collect();
    ClientQuotaRecord { entity, key: key.into(), value: value.unwrap_or_default(), remove: value.is_none() }
        .into()
}

fn acl(name: &str, pattern_type: i8, operation: i8, permission_type: i8) -> StandardAcl {
    let principal = "User:a\\b".into();
    let host = "*".into();
    let resource_name = name.into();
    StandardAcl { resource_type: 3, resource_name, pattern_type, principal, host, operation, permission_type }
}

fn token(requester: &str) -> DelegationToken {
    DelegationToken {
        owner: "User:CN=a b".into(),
        requester: requester.into(),
        renewers: vec!["User:c".into()],
        issue_timestamp: 1,
        max_timestamp: 3,
        expiration_timestamp: 2,
    }
}

/// Exports `image` into `tree`, and checks that a second export changes nothing. Returns the problems.
fn export_into(tree: &mut Tree, image: &MetadataImage, version: &str, properties: &str) -> Vec<String> {
    let config = StaticConfig::from_properties(properties).unwrap();
    let version = version.parse().unwrap();
    let run = |tree: &Tree| {
        let mut draft = Draft::new(tree.clone());
        export(
            &mut draft,
            image,
            Target { version, has_topic_ids: version >= KafkaVersion(2, 8), config: &config },
        );
        (operations(tree, &draft.tree), draft.problems)
    };
    let (writes, problems) = run(tree);
    apply(tree, &writes);
    assert_eq!(run(tree).0, []);
    problems.iter().map(|it| format!("{:?} {}", it.severity, it.subject)).collect()
}

fn content(tree: &Tree, path: &str) -> String {
    String::from_utf8(tree.get(path).unwrap().data.clone()).unwrap()
}

fn configs(tree: &Tree, path: &str) -> String {
    let config = Draft::new(tree.clone()).read::<ConfigZnode>(path).unwrap().config;
    config.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
}

/// Returns everything of an image that must survive, with leader epochs raised by `epoch_increment`.
fn essence(image: &MetadataImage, epoch_increment: i32) -> String {
    let mut text = String::new();
    for topic in image.topics.iter() {
        for (index, it) in &topic.partitions {
            let epoch = it.leader_epoch.0 + epoch_increment;
            text += &format!("{} {} {index} {:?} {:?} {epoch}\n", topic.name, topic.id, it.replicas, it.isr);
        }
    }
    let acls: BTreeSet<_> = image.acls.by_id().values().collect();
    let keys: Vec<_> =
        image.scram.credentials.iter().map(|(key, it)| (key, &it.salt, &it.server_key)).collect();
    let MetadataImage { configs, client_quotas, producer_ids, delegation_tokens, .. } = image;
    text + &format!("{:#?}", (configs, client_quotas, producer_ids, delegation_tokens, acls, keys))
}

fn random_change(image: &MetadataImage, random: &mut Random) -> Vec<MetadataRecord> {
    fn pick<T: Copy>(random: &mut Random, items: &[T]) -> T {
        items[random.below(items.len())]
    }
    let name = pick(random, &["kept", "old", "pending", "new"]);
    let user = pick(random, &["a b", "CN=x,O=y/z*", "<default>", "ü"]);
    let is_set = random.below(3) > 0;
    let topic = image.topics.by_name(name);
    let number = (1 + random.below(1000)).to_string();
    let value = is_set.then_some(&*number);
    match (random.below(9), topic) {
        (0..=2, None) => create(name, TopicId(random.uuid()), &[3, 1]).into(),
        (0, Some(_)) => vec![delete(image, name)],
        (1, Some(topic)) => vec![partition(topic.id, topic.partitions.len() as i32, &[2, 3]).into()],
        (2, Some(_)) => {
            vec![config(&ConfigResource::topic(name), pick(random, &["retention.ms", "segment.ms"]), value)]
        }
        (3, _) => {
            let resource = if random.below(2) == 0 {
                ConfigResource::cluster_default()
            } else {
                ConfigResource::broker(BrokerId(2))
            };
            vec![config(&resource, "log.retention.ms", value)]
        }
        (4, _) => {
            let user = ("user", pick(random, &[Some(user), None]));
            let client = ("client-id", pick(random, &[Some(name), None]));
            let entities = [&[user][..], &[client], &[user, client]];
            let (key, limit) = pick(random, &[("producer_byte_rate", 7.0), ("request_percentage", 0.5)]);
            let ip = [("ip", pick(random, &[Some("::1"), Some("10.0.0.1"), None]))];
            vec![
                quota(pick(random, &entities), key, is_set.then_some(limit)),
                quota(&ip, "connection_creation_rate", is_set.then_some(3.0)),
            ]
        }
        (5, _) => {
            let salt = number.into_bytes().into();
            let key = vec![7; 32];
            let stored_key = key.clone().into();
            let server_key = key.into();
            vec![
                UserScramCredentialRecord {
                    name: user.into(),
                    mechanism: 1,
                    salt,
                    stored_key,
                    server_key,
                    iterations: 4096,
                }
                .into(),
            ]
        }
        (6, _) => match image.acls.by_id().keys().next().filter(|_| !is_set) {
            Some(id) => vec![RemoveAccessControlEntryRecord { id: *id }.into()],
            None => {
                let acl = acl(
                    pick(random, &[name, "*"]),
                    pick(random, &[LITERAL, PREFIXED]),
                    pick(random, &[2, 3, 13]),
                    pick(random, &[2, 3]),
                );
                vec![acl.record(random.uuid()).into()]
            }
        },
        (7, _) => vec![token(pick(random, &["User:CN=a b", "User:d"])).record(name).into()],
        _ => {
            let next_producer_id = image.producer_ids.next_producer_id.unwrap().0 + 1000;
            vec![ProducerIdsRecord { next_producer_id, ..Default::default() }.into()]
        }
    }
}

#[test]
fn import_of_export_equals_image_also_over_an_interrupted_export_of_another_log() {
    for seed in 0..100 {
        let mut random = Random::new(seed);
        let mut tree = kafka_tree();
        let mut history = |tree: &Tree| {
            (0..25).fold(imported(tree), |image, _| changed(&image, random_change(&image, &mut random)))
        };
        let other = history(&tree);
        let mut image = history(&tree);
        let mut draft = Draft::new(tree.clone());
        export(
            &mut draft,
            &other,
            Target { version: KafkaVersion(3, 9), has_topic_ids: true, config: &StaticConfig::default() },
        );
        let writes = operations(&tree, &draft.tree);
        apply(&mut tree, &writes[..random.below(writes.len() + 1)]);
        // Producer ids are never handed out again, whichever log had allocated them.
        let reserved =
            Draft::new(tree.clone()).read::<ProducerIdBlockZnode>(paths::PRODUCER_ID_BLOCK).unwrap();
        let next = image.producer_ids.next_producer_id.as_mut().unwrap();

        next.0 = next.0.max(reserved.block_end + 1);
        assert_eq!(export_into(&mut tree, &image, "3.9", ""), [""; 0], "seed {seed}");
        assert_eq!(essence(&imported(&tree), 0), essence(&image, 1), "seed {seed}");
    }
}

#[test]
fn topics_without_ids_get_leaders_from_the_isr_and_keep_their_identity() {
    let mut tree = kafka_tree();
    let before = imported(&tree);
    let original = |name: &str| Some(Topics::read(&kafka_tree()).get(name).unwrap().id);
    let reassigning = PartitionRecord {
        isr: vec![1, 2],
        adding_replicas: vec![3],
        removing_replicas: vec![1],
        directories: vec![DirectoryId::MIGRATING.0, DirectoryId::LOST.0, DirectoryId::MIGRATING.0],
        ..partition(id(1), 0, &[3, 2, 1])
    };
    let records = [delete(&before, "old")].into_iter().chain(create("old", id(1), &[3]));
    let image = changed(&before, records.chain([reassigning.into()]).chain(create("pending", id(2), &[1])));
    export_into(&mut tree, &image, "2.4", "");

    let expected = concat!(
        r#"{"version":2,"partitions":{"0":[3,2,1]},"#,
        r#""adding_replicas":{"0":[3]},"removing_replicas":{"0":[1]}}"#
    );
    assert_eq!(content(&tree, "/brokers/topics/old"), expected);
    let expected = r#"{"version":1,"controller_epoch":4,"leader":1,"leader_epoch":21,"isr":[1]}"#;
    assert_eq!(content(&tree, "/brokers/topics/old/partitions/0/state"), expected);
    for path in [
        "/brokers/topics/old/partitions/1",
        "/admin/delete_topics/pending",
        paths::PREFERRED_REPLICA_ELECTION,
    ] {
        assert_eq!(tree.get(path), None, "{path}");
    }
    assert_eq!(configs(&tree, "/config/topics/old"), "");
    let topics = Topics::read(&tree);
    let ids: Vec<_> = topics.iter().map(|(_, topic)| (Some(topic.id), topic.original_id)).collect();
    let expected = [
        (original("kept"), original("kept")),
        (Some(id(1)), original("old")),
        (Some(id(2)), original("pending")),
    ];
    assert_eq!(ids, expected);
}

#[test]
fn topic_configs_are_limited_to_keys_of_target_release() {
    const BEFORE: &str = "message.timestamp.before.max.ms";
    const AFTER: &str = "message.timestamp.after.max.ms";
    type Pairs<'a> = &'a [(&'a str, &'a str)];
    let cases: [(&str, Pairs<'_>, &str, usize); 7] = [
        ("3.9", &[("ack.durability", "synced"), ("retention.ms", "1")], "retention.ms=1", 1),
        ("3.9", &[("compression.zstd.level", "5")], "compression.zstd.level=5", 0),
        ("2.8", &[("compression.zstd.level", "5")], "", 1),
        ("2.8", &[(BEFORE, "9"), (AFTER, "9")], "message.timestamp.difference.max.ms=9", 0),
        ("2.8", &[(AFTER, "9")], "", 1),
        ("3.9", &[(AFTER, "9")], "message.timestamp.after.max.ms=9", 0),
        ("2.8", &[("message.format.version", "0.10.2")], "", 1),
    ];
    for (version, pairs, expected, warning_count) in cases {
        let mut tree = kafka_tree();
        let records =
            pairs.iter().map(|(key, value)| config(&ConfigResource::topic("kept"), key, Some(value)));
        let image = changed(&imported(&tree), records);
        let problems = export_into(&mut tree, &image, version, "");
        assert_eq!(
            (&*configs(&tree, "/config/topics/kept"), problems.len()),
            (expected, warning_count),
            "{pairs:?}"
        );
    }
}

#[test]
fn unchanged_configs_return_as_they_were_and_those_of_ottla_are_left_out() {
    let mut draft = Draft::new(kafka_tree());
    let stored = [
        ("/config/topics/kept", r#"{"version":1,"config":{"message.timestamp.difference.max.ms":"7"}}"#),
        ("/config/brokers/2", r#"{"version":1,"config":{"listeners":"A://:1","ssl.key.password":"x"}}"#),
        ("/config/users/a+b", r#"{"version":1,"config":{"producer_byte_rate":"10.0"}}"#),
    ];
    stored.iter().for_each(|(path, content)| draft.znode(path).data = (*content).into());
    let mut tree = draft.tree;
    let records = [
        config(&ConfigResource::cluster_default(), "ack.durability", Some("synced")),
        config(&ConfigResource::broker(BrokerId(2)), "listener.name.a.ssl.keystore.password", Some("secret")),
        config(&ConfigResource::group("g"), "consumer.session.timeout.ms", Some("50000")),
        config(&ConfigResource::client_metrics("m"), "interval.ms", Some("1000")),
    ];
    let image = changed(&imported(&tree), records);
    let problems = export_into(&mut tree, &image, "3.9", "");
    assert_eq!(
        problems,
        ["Warning client metrics subscription m", "Warning group g", "Warning /config/brokers/<default>"]
    );
    stored.iter().for_each(|(path, expected)| assert_eq!(content(&tree, path), *expected));
    assert_eq!(tree.get("/config/brokers/<default>"), None);
}

#[test]
fn passwords_are_encrypted_once_with_the_secret_of_their_node() {
    let encoder =
        |properties| PasswordEncoder::from_config(&StaticConfig::from_properties(properties).unwrap());
    let own = encoder("password.encoder.secret=s\npassword.encoder.iterations=1024");
    let broker = BrokerId(1);
    let mut draft = Draft::new(kafka_tree());
    let set = |key, value| config(&ConfigResource::broker(broker), key, value);
    let first = changed(
        &imported(&draft.tree),
        [
            set("listener.name.a.ssl.key.password", Some("one")),
            set("listener.name.a.ssl.keystore.password", Some("two")),
        ],
    );
    export_passwords(&mut draft, &first, broker, &own);
    let written = draft.tree.clone();
    export_passwords(&mut draft, &first, broker, &own);
    assert_eq!(draft.tree, written);

    let second = changed(
        &first,
        [
            set("listener.name.a.ssl.key.password", None),
            set("listener.name.a.ssl.keystore.password", Some("three")),
        ],
    );
    export_passwords(&mut draft, &second, broker, &own);
    let stored = draft.read::<ConfigZnode>("/config/brokers/1").unwrap().config;
    let decrypted: Vec<_> = stored.iter().map(|(key, value)| (&**key, own.decrypt(value).unwrap())).collect();
    assert_eq!(
        (decrypted, draft.problems.len()),
        (vec![("listener.name.a.ssl.keystore.password", "three".into())], 0)
    );

    export_passwords(&mut draft, &first, broker, &encoder(""));
    assert!(draft.problems[0].is_blocker() && draft.problems[0].reason.contains("password.encoder.secret"));
}

#[test]
fn acl_that_kafka_cannot_load_is_left_out_only_if_that_grants_nothing() {
    const OPEN: &str = "allow.everyone.if.no.acl.found=true";
    let deny = 2;
    let allow = 3;
    let read = 3;
    let create_tokens = 13;
    let two_phase_commit = 15;
    let cases = [
        (acl("a/b", LITERAL, read, deny), "", "Blocker /kafka-acl/Group/a/b"),
        (acl("..", PREFIXED, read, deny), "", "Blocker /kafka-acl-extended/prefixed/Group/.."),
        (acl("a/b", LITERAL, read, allow), "", "Warning /kafka-acl/Group/a/b"),
        (acl("😀", LITERAL, read, allow), OPEN, "Blocker /kafka-acl/Group/😀"),
        (acl("g", LITERAL, two_phase_commit, deny), "", "Warning /kafka-acl/Group/g"),
        (acl("g", LITERAL, two_phase_commit, allow), OPEN, "Blocker /kafka-acl/Group/g"),
        (acl("g", LITERAL, create_tokens, allow), "", "Warning /kafka-acl/Group/g"),
    ];
    for (acl, properties, expected) in cases {
        let mut tree = kafka_tree();
        let image = changed(&imported(&tree), [acl.record(id(1).0).into()]);
        assert_eq!(export_into(&mut tree, &image, "2.8", properties), [expected]);
        assert_eq!(imported(&tree).acls.by_id().len(), 0);
    }
}

#[test]
fn imported_acl_with_a_slash_is_treated_like_a_new_one() {
    const OPEN: &str = "allow.everyone.if.no.acl.found=true";
    for (permission, properties, severity) in
        [("Deny", "", "Blocker"), ("Allow", OPEN, "Blocker"), ("Allow", "", "Warning")]
    {
        let mut draft = Draft::new(kafka_tree());
        let entry = r#""principal":"User:a","operation":"Read","host":"*""#;
        draft.znode("/kafka-acl/Group/a/b").data =
            format!(r#"{{"version":1,"acls":[{{{entry},"permissionType":"{permission}"}}]}}"#).into();
        let image = imported(&draft.tree);
        let problems = export_into(&mut draft.tree, &image, "3.9", properties);
        assert_eq!(problems, [format!("{severity} /kafka-acl/Group/a/b")]);
    }
}

#[test]
fn cluster_without_topics_has_topic_ids_if_its_protocol_version_shows_it() {
    for (version, expected) in [(1, false), (2, true)] {
        let mut draft = Draft::new(Tree::default());
        draft.znode(paths::FEATURE).data = format!(r#"{{"version":{version},"features":{{}}}}"#).into();
        assert_eq!(has_topic_ids(&draft.tree), expected);
    }
}

#[test]
fn quotas_and_tokens_are_written_as_an_old_release_parses_them() {
    let mut tree = kafka_tree();
    let records = [
        quota(&[("user", Some("u")), ("client-id", None)], "consumer_byte_rate", Some(1e12)),
        quota(&[("user", Some("u"))], "controller_mutation_rate", Some(1.5)),
        quota(&[("client-id", Some(".."))], "consumer_byte_rate", Some(1.0)),
        token("User:other").record("t").into(),
    ];
    let image = changed(&imported(&tree), records);
    assert_eq!(export_into(&mut tree, &image, "2.4", "").len(), 3);
    assert_eq!(configs(&tree, "/config/users/u/clients/<default>"), "consumer_byte_rate=1000000000000");
    assert_eq!(configs(&tree, "/config/users/u"), "");
    assert!(content(&tree, "/delegation_token/tokens/t").starts_with(r#"{"version":1,"#));
}

#[test]
fn changed_quota_is_kept_if_kafka_had_written_its_key() {
    let mut draft = Draft::new(kafka_tree());
    let path = "/config/ips/10.0.0.1";
    draft.znode(path).data = r#"{"version":1,"config":{"connection_creation_rate":"1"}}"#.into();
    let mut tree = draft.tree;
    let entity = [("ip", Some("10.0.0.1"))];
    let image = changed(&imported(&tree), [quota(&entity, "connection_creation_rate", Some(3.0))]);
    assert_eq!(export_into(&mut tree, &image, "2.7", ""), [""; 0]);
    assert!(content(&tree, path).contains(r#""connection_creation_rate":"3""#));
}

#[test]
fn generated_broker_ids_skip_those_of_added_nodes() {
    let mut tree = kafka_tree();
    let image = changed(&imported(&tree), [register(1003), register(2_000_000)]);
    assert_eq!(export_into(&mut tree, &image, "2.8", ""), ["Warning /brokers/seqid"]);
    assert_eq!(tree.get(paths::BROKER_SEQUENCE_ID).unwrap().version, 3);
}

#[test]
fn unclean_elections_are_reported_for_partitions_with_a_lagging_replica() {
    let image = imported(&kafka_tree());
    let properties = "unclean.leader.election.enable=true";
    assert_eq!(
        export_into(&mut kafka_tree(), &image, "2.8", properties),
        ["Warning unclean.leader.election.enable"]
    );
    let image = changed(
        &image,
        [config(&ConfigResource::topic("kept"), "unclean.leader.election.enable", Some("false"))],
    );
    assert_eq!(export_into(&mut kafka_tree(), &image, "2.8", properties), [""; 0]);
}

#[test]
fn multis_stay_below_the_limit_and_keep_their_order() {
    let writes: Vec<_> = [10, 900_000, 200_000, 200_000, 200_000]
        .map(|size| Operation::Set(format!("/{size}"), vec![0; size]))
        .into();
    assert_eq!(batches(&writes).map(<[_]>::len).collect::<Vec<_>>(), [1, 1, 2, 1]);
    assert_eq!(batches(&writes).flatten().cloned().collect::<Vec<_>>(), writes);
    assert_eq!(batches(&[]).count(), 0);
}

#[test]
fn release_is_inferred_from_znodes_and_protocol_version() {
    let cases = [
        ("/brokers", "", "2.4"),
        ("/feature", "", "2.7"),
        ("/kafka-acl/User", "", "3.9"),
        ("/feature", "3.6-IV2", "3.6"),
    ];
    for (path, protocol, expected) in cases {
        let mut draft = Draft::new(kafka_tree());
        draft.znode(path);
        let config =
            StaticConfig::from_properties(&format!("inter.broker.protocol.version={protocol}")).unwrap();
        assert_eq!(KafkaVersion::infer(&draft.tree, &config).to_string(), expected);
    }
    assert!(["2.3", "4.0", "3", "x.y"].iter().all(|text| text.parse::<KafkaVersion>().is_err()));
}

#[test]
fn tiered_topic_is_exported_with_its_id_only_to_kafka_with_tiered_storage() {
    let plug_in = "remote.log.storage.system.enable=true\nremote.log.storage.manager.class.name=a.Manager";
    let enable = config(&ConfigResource::topic("new"), "remote.storage.enable", Some("true"));
    let image = changed(&imported(&kafka_tree()), create("new", id(1), &[1]).into_iter().chain([enable]));
    for (version, properties, is_blocked) in [
        ("3.6", plug_in, false),
        ("3.5", plug_in, true),
        ("3.9", "ottla.remote.storage.url=s3://bucket", true),
    ] {
        let mut tree = kafka_tree();
        let problems = export_into(&mut tree, &image, version, properties);
        assert_eq!(problems.contains(&"Blocker /config/topics/new".into()), is_blocked, "{problems:?}");
        assert_eq!(configs(&tree, "/config/topics/new"), "remote.storage.enable=true");
        assert!(content(&tree, "/brokers/topics/new").contains(&id(1).to_string()));
    }
}
