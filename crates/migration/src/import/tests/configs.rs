//! Tests of the import of topic configs and dynamic broker configs.

use ottla_metadata::config::{ConfigLayers, TopicConfig, check_startup};

use super::*;
use crate::listener_configs::ListenerConfigs;

const OWN: &str = "/config/brokers/1";
const OTHER: &str = "/config/brokers/2";
const DEFAULT: &str = "/config/brokers/<default>";
const PASSWORD_KEY: &str = "listener.name.tls.ssl.keystore.password";

fn with_topic_configs(configs: &[(&str, &str)]) -> Cluster {
    Cluster::new().with_configs("/config/topics/orders", configs)
}

fn layers(cluster: &Cluster, import: &Import) -> ConfigLayers {
    ConfigLayers::new(cluster.config.clone().into(), &import.image.configs, BrokerId(1))
}

/// Returns the configs with which the topic `orders` is served.
fn effective(cluster: &Cluster) -> TopicConfig {
    let import = cluster.accepted();
    let overrides = import.image.configs.get_or_empty(&ConfigResource::topic("orders"));
    TopicConfig::defaults(&layers(cluster, &import)).with_overrides(&overrides)
}

fn encrypted(secret: &str, password: &str) -> String {
    let config = [("password.encoder.secret", secret)].into_iter().collect();
    PasswordEncoder::from_config(&config).encrypt(password).unwrap()
}

#[test]
fn old_topic_configs_keep_their_effect() {
    let bounds = |it: &TopicConfig| (it.message_timestamp_before_max_ms, it.message_timestamp_after_max_ms);
    let config = effective(&Cluster::new());
    assert_eq!((config.segment_bytes, bounds(&config)), (1000, (60_000, 60_000)));
    let config = effective(&with_topic_configs(&[
        ("message.timestamp.difference.max.ms", "5"),
        ("message.timestamp.before.max.ms", "7"),
        ("message.timestamp.after.max.ms", "9223372036854775807"),
        ("flush.messages", "0"),
    ]));
    assert_eq!((config.flush_messages, bounds(&config)), (1, (7, 5)));
    let cluster =
        with_topic_configs(&[]).with_configs(DEFAULT, &[("log.message.timestamp.difference.max.ms", "9")]);
    assert_eq!(bounds(&effective(&cluster)), (9, 9));
}

#[test]
fn removed_keys_survive_for_rollback() {
    let old = [
        ("message.downconversion.enable", "false"),
        ("message.format.version", "2.4-IV1"),
        ("message.timestamp.difference.max.ms", "5"),
        ("segment.bytes", "14"),
    ];
    let imported =
        with_topic_configs(&old).accepted().image.configs.get_or_empty(&ConfigResource::topic("orders"));
    let mut configs = imported.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    remove_derived_configs(&mut configs);
    assert_eq!(configs, old.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
    with_topic_configs(&[("message.format.version", "0.10.2")]).warned("no effect on orders: new records");
}

#[test]
fn topic_configs_that_cannot_be_honored_block() {
    with_topic_configs(&[("remote.storage.enable", "TRUE")]).blocked("tiered storage");
    with_topic_configs(&[("remote.storage.enable", "false")]).accepted();
    with_topic_configs(&[("cleanup.policy", "compacted")]).blocked("cleanup.policy");
    with_topic_configs(&[("segment.bytes", "13")]).blocked("segment.bytes");
    let replicas = "0:1,".repeat(9000);
    with_topic_configs(&[("leader.replication.throttled.replicas", &replicas)])
        .blocked("exceeds 32767 bytes");
}

#[test]
fn tiered_topic_needs_remote_storage_and_keeps_its_id() {
    let [old, new] = FIXTURES.map(|fixture| {
        Cluster::of(fixture).with_configs("/config/topics/orders", &[("remote.storage.enable", "true")])
    });
    new.blocked("ottla.remote.storage.url");
    let [old, new] = [old, new].map(|it| it.with_setting("ottla.remote.storage.url", "s3://bucket"));
    old.blocked("ZooKeeper has no id");
    assert!(effective(&new).remote_storage_enable);
    let stored = TopicZnode::decode(&new.tree.get("/brokers/topics/orders").unwrap().data).unwrap().topic_id;
    assert_eq!(new.accepted().image.topics.by_name("orders").map(|topic| topic.id), stored);
}

#[test]
fn configs_of_missing_topic_are_omitted() {
    let cluster = Cluster::new().with_configs("/config/topics/gone", &[("remote.storage.enable", "true")]);
    assert_eq!(cluster.accepted().image, Cluster::new().accepted().image);
}

/// KAFKA-14801.
#[test]
fn own_passwords_are_decrypted_or_block() {
    for fixture in FIXTURES {
        let import = Cluster::of(fixture).accepted();
        let expected = [format!("{PASSWORD_KEY}=store-pässword"), "max.connections=500".into()];
        assert_eq!(configs_of(&import, &ConfigResource::broker(BrokerId(1))), expected);
        assert_eq!(import.own_passwords, [(PASSWORD_KEY.to_owned(), "store-pässword".to_owned())].into());
        assert!(!format!("{import:?}").contains("store-p"));
    }
    Cluster::new().with_setting("password.encoder.secret", "other").blocked("is not the secret");
    let mut cluster = Cluster::new();
    cluster.config = cluster.config.iter().filter(|(key, _)| !key.starts_with("password.")).collect();
    cluster.blocked("password.encoder.secret is not set");
    Cluster::new().with_configs(OWN, &[(PASSWORD_KEY, "plain")]).blocked("not an encrypted password");
}

#[test]
fn passwords_of_other_broker_are_imported_if_secret_fits() {
    let cluster = |secret| Cluster::new().with_configs(OTHER, &[(PASSWORD_KEY, &encrypted(secret, "two"))]);
    let resource = ConfigResource::broker(BrokerId(2));
    assert_eq!(configs_of(&cluster("encoder-secret").accepted(), &resource), [format!("{PASSWORD_KEY}=two")]);
    let import = cluster("other").warned("cannot be decrypted here");
    assert!(configs_of(&import, &resource).is_empty());
    assert_eq!(import.undecrypted_passwords, [(BrokerId(2), vec![PASSWORD_KEY.to_owned()])].into());
}

#[test]
fn configs_that_only_file_can_hold_must_equal_it() {
    for (key, same, other) in [
        ("listeners", "plaintext://a:9092", "PLAINTEXT://a:9092,SSL://a:9093"),
        ("advertised.listeners", "PLAINTEXT://a:9092", "PLAINTEXT://b:9092"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,UNUSED:SSL", "PLAINTEXT:SSL"),
        ("listeners", "PLAINTEXT://a:9092,CONTROLLER://a:10092", "SSL://a:9093,CONTROLLER://a:10092"),
    ] {
        let base = Cluster::new();
        let cluster = base.clone().with_configs(OWN, &[(key, same)]);
        let layers = layers(&cluster, &cluster.accepted());
        assert!(layers.broker().is_empty() && check_startup(&layers).is_ok());
        assert!(!is_imported_broker_config(key, true));
        base.clone().with_configs(OWN, &[(key, other)]).blocked(&format!("set {key}={other} there"));
        base.with_configs(OTHER, &[(key, other)]).warned("must have the same value");
    }
}

#[test]
fn listener_configs_override_file_until_it_changes() {
    let key = "listener.name.a.plain.sasl.jaas.config";
    let jaas = r#"Module required user_a="hunter2";"#;
    let store = "listener.name.b.ssl.keystore.location";
    let stored = encrypted("encoder-secret", jaas);
    let cluster = Cluster::new()
        .with_setting("listener.security.protocol.map", "CONTROLLER:SSL,PLAINTEXT:PLAINTEXT,A:SASL_SSL,B:SSL")
        .with_setting("listeners", "PLAINTEXT://a:9092,A://a:9093,B://a:9094,CONTROLLER://a:10092")
        .with_setting(store, "/old")
        .with_configs(
            OWN,
            &[
                (key, &stored),
                (store, "/new"),
                ("listener.name.b.ssl.truststore.location", "${env:A}"),
                ("listener.name.b.plain.sasl.jaas.config", &stored),
                ("listener.name.unbound.ssl.keystore.location", "/new"),
                ("ssl.keystore.location", "/ignored"),
                ("max.connections", "5"),
            ],
        )
        .with_setting("listener.name.b.ssl.truststore.location", "/resolved");
    assert!(cluster.warned("Kafka ignores it").own_passwords.is_empty());
    let configs = ListenerConfigs::read(&cluster.tree, BrokerId(1), &cluster.config).unwrap();
    assert!(!serde_json::to_string(&configs).unwrap().contains("hunter2"));
    let with = |key, value| configs.overrides(BrokerId(1), &cluster.clone().with_setting(key, value).config);
    assert_eq!(with(store, "/old").unwrap(), [(key, jaas.to_owned()), (store, "/new".to_owned())]);
    assert_eq!(with(store, "/newer").unwrap(), [(key, jaas.to_owned())]);
    assert_eq!(with(key, "Module required;").unwrap(), [(store, "/new".to_owned())]);
    assert!(with("password.encoder.secret", "other").unwrap_err().reason.contains("cannot decrypt"));
}

#[test]
fn value_with_placeholder_must_be_in_file() {
    let unused = ("listener.name.a.plain.sasl.jaas.config", &*encrypted("encoder-secret", "${env:A}"));
    Cluster::new().with_configs(OWN, &[unused]).warned("has no such SASL listener");
    let cluster =
        Cluster::new().with_configs(OWN, &[(PASSWORD_KEY, &encrypted("encoder-secret", "${env:A}"))]);
    cluster.blocked("copy the value");
    assert!(cluster.with_setting(PASSWORD_KEY, "resolved").accepted().own_passwords.is_empty());
}

#[test]
fn dynamic_configs_that_kafka_ignores_do_not_take_effect() {
    for (path, key) in [
        (OWN, "log.retention.hours"),
        (OWN, "auto.create.topics.enable"),
        (OWN, "ssl.keystore.location"),
        (DEFAULT, "advertised.listeners"),
        (DEFAULT, PASSWORD_KEY),
    ] {
        let expected = Cluster::new().with_configs(path, &[]).accepted().image;
        assert_eq!(
            Cluster::new().with_configs(path, &[(key, "1")]).warned("Kafka ignores it").image,
            expected
        );
    }
    Cluster::new().with_configs("/config/brokers/01", &[("max.connections", "1")]).warned("not a broker id");
}

#[test]
fn dynamic_configs_that_prevent_startup_block() {
    let cluster = Cluster::new().with_configs(OTHER, &[("listener.name.a.principal.builder.class", "a.B")]);
    cluster.blocked("principal.builder.class is not supported");
    Cluster::new().with_configs(DEFAULT, &[("message.max.bytes", "-1")]).blocked("message.max.bytes");
    Cluster::new().with_configs(DEFAULT, &[("log.retention.ms", "0")]).blocked("log.retention.ms");
    let import = Cluster::new().with_configs(OWN, &[("log.segment.bytes", "1000")]).warned("is raised");
    assert_eq!(configs_of(&import, &ConfigResource::broker(BrokerId(1))), ["log.segment.bytes=1048576"]);
}

#[test]
fn unclean_elections_of_replicated_topics_warn() {
    let key = "unclean.leader.election.enable";
    let topic = json!({"version": 1, "partitions": {"0": [1, 2]}});
    let cluster = Cluster::new().with("/brokers/topics/wide", topic);
    cluster.clone().with_configs("/config/topics/wide", &[(key, "true")]).warned("leads wide even if");
    let cluster = cluster.with_setting(key, "true");
    cluster.warned("leads wide even if");
    cluster.with_configs("/config/topics/wide", &[(key, "false")]).accepted();
}
