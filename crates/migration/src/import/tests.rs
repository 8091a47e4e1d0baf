//! Tests of the import, on trees that real brokers have written.
//!
//! `compat/ottla_compat/zookeeper/fixtures.py` makes the fixtures, and lists their contents. Kafka 2.8.2 ran
//! with `inter.broker.protocol.version=2.7`, and so wrote no topic ids.

mod configs;
mod security;
mod topics;

use ottla_config::problem::Severity;
use ottla_metadata::delta::MetadataDelta;
use ottla_metadata::image::Provenance;
use ottla_protocol::time::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::tree::Znode;
use crate::znodes::{
    AclsZnode, BrokerZnode, ClusterIdZnode, ConfigZnode, ControllerEpochZnode, ControllerZnode,
    PartitionStateZnode, ProducerIdBlockZnode, TokenZnode, TopicZnode, paths,
};

const FIXTURES: [&str; 2] = [
    include_str!("../../tests/fixtures/kafka-2.8.2.jsonl"),
    include_str!("../../tests/fixtures/kafka-3.9.1.jsonl"),
];
const FILE: &str = "
    node.id=1
    process.roles=broker,controller
    controller.quorum.bootstrap.servers=a:10092
    controller.listener.names=CONTROLLER
    listeners=PLAINTEXT://a:9092,CONTROLLER://a:10092
    password.encoder.secret=encoder-secret
    delegation.token.secret.key=token-secret
";

/// A tree, and the configuration file of broker 1.
#[derive(Clone)]
struct Cluster {
    tree: Tree,
    config: StaticConfig,
}

impl Cluster {
    fn of(fixture: &str) -> Self {
        let znode = |line| {
            let (path, version, created_zxid, data): (_, _, _, String) = serde_json::from_str(line).unwrap();
            (path, Znode { data: data.into(), version, created_zxid, is_ephemeral: false })
        };
        let tree = Tree { znodes: fixture.lines().map(znode).collect() };
        Self { tree, config: StaticConfig::from_properties(FILE).unwrap() }
    }

    /// Returns the cluster of Kafka 2.8.2.
    fn new() -> Self {
        Self::of(FIXTURES[0])
    }

    /// Sets a znode, and creates its missing parents.
    fn with(mut self, path: &str, content: impl fmt::Display) -> Self {
        for (end, _) in path.match_indices('/').skip(1) {
            self.tree.znodes.entry(path[..end].to_owned()).or_default();
        }
        self.tree.znodes.entry(path.to_owned()).or_default().data = content.to_string().into();
        self
    }

    fn with_configs(self, path: &str, configs: &[(&str, &str)]) -> Self {
        self.with(path, json!({"version": 1, "config": BTreeMap::from_iter(configs.iter().copied())}))
    }

    fn with_setting(mut self, key: &str, value: &str) -> Self {
        self.config.set(key, value);
        self
    }

    fn without(mut self, path: &str) -> Self {
        self.tree.znodes.remove(path).unwrap();
        self
    }

    fn import(&self) -> Import {
        let encoder = PasswordEncoder::from_config(&self.config);
        import(&self.tree, LocalNode { id: Some(BrokerId(1)), config: &self.config, encoder: &encoder })
    }

    /// Imports a tree that has no problems.
    #[track_caller]
    fn accepted(&self) -> Import {
        let import = self.import();
        assert_eq!(import.problems, []);
        import
    }

    /// Imports a tree whose only problem is a warning with this text.
    #[track_caller]
    fn warned(&self, text: &str) -> Import {
        self.with_problem(Severity::Warning, text)
    }

    /// Imports a tree whose only problem is a blocker with this text.
    #[track_caller]
    fn blocked(&self, text: &str) -> Import {
        self.with_problem(Severity::Blocker, text)
    }

    #[track_caller]
    fn with_problem(&self, severity: Severity, text: &str) -> Import {
        let import = self.import();
        let is_expected =
            |problem: &Problem| problem.severity == severity && problem.to_string().contains(text);
        assert!(
            matches!(&import.problems[..], [only] if is_expected(only)),
            "{text}: {:#?}",
            import.problems
        );
        import
    }
}

fn configs_of(import: &Import, resource: &ConfigResource) -> Vec<String> {
    import.image.configs.get_or_empty(resource).iter().map(|(key, value)| format!("{key}={value}")).collect()
}

/// Returns the image of the records after they have been written to a file and read again.
fn reloaded(import: &Import) -> MetadataImage {
    let bootstrap = BootstrapMetadata::decode(&import.bootstrap.encode(Timestamp(0))).unwrap();
    let mut delta = MetadataDelta::new(&MetadataImage::default());
    for record in bootstrap.activation_records(1) {
        delta.replay(Provenance::default(), &record).unwrap();
    }
    MetadataImage { provenance: import.image.provenance, ..delta.apply() }
}

#[test]
fn trees_of_real_brokers_are_imported_completely() {
    for fixture in FIXTURES {
        let import = Cluster::of(fixture).accepted();
        let expected = Summary {
            topic_count: 1,
            partition_count: 2,
            under_replicated_partition_count: 0,
            deleted_topic_count: 0,
            topic_config_count: 4,
            broker_config_count: 3,
            quota_count: 8,
            scram_user_count: 1,
            acl_count: 7,
            delegation_token_count: 1,
            next_producer_id: 1000,
            record_count: 31,
            brokers: [(1, BrokerSummary { replica_count: 2, ..BrokerSummary::default() })].into(),
        };
        assert_eq!(import.summary, expected);
        assert!(import.cluster_id.len() == 22 && fixture.contains(&import.cluster_id));
        assert_eq!(import.image.features.finalized(), [("metadata.version".to_owned(), 21)].into());
        assert!(import.image.is_zookeeper_rollback_enabled());
        assert_eq!(reloaded(&import), import.image);
        assert_eq!(Cluster::of(fixture).accepted(), import);
    }
}

#[test]
fn znodes_are_encoded_as_kafka_wrote_them() {
    fn check<T: Content>(tree: &Tree, path: &str) {
        let data = &tree.get(path).unwrap().data;
        let json = |data: &[u8]| serde_json::from_slice::<Value>(data).unwrap();
        assert_eq!(json(&T::decode(data).unwrap().encode()), json(data), "{path}");
    }
    for fixture in FIXTURES {
        let tree = &Cluster::of(fixture).tree;
        check::<ClusterIdZnode>(tree, paths::CLUSTER_ID);
        check::<ControllerZnode>(tree, paths::CONTROLLER);
        check::<ControllerEpochZnode>(tree, paths::CONTROLLER_EPOCH);
        check::<BrokerZnode>(tree, &paths::broker(BrokerId(1)));
        check::<ProducerIdBlockZnode>(tree, paths::PRODUCER_ID_BLOCK);
        check::<PartitionStateZnode>(tree, &paths::partition_state("orders", 1));
        check::<ConfigZnode>(tree, &paths::broker_config(None));
        check::<AclsZnode>(tree, "/kafka-acl/Topic/orders");
        check::<TokenZnode>(tree, &paths::token(tree.children(paths::TOKENS).next().unwrap().0));
    }
    check::<TopicZnode>(&Cluster::of(FIXTURES[1]).tree, &paths::topic("orders"));
}

/// KAFKA-15552.
#[test]
fn producer_ids_continue_after_last_block() {
    let block = |start: &str, end: &str| {
        let content = json!({"version": 1, "broker": 0, "block_start": start, "block_end": end});
        Cluster::new().with(paths::PRODUCER_ID_BLOCK, content)
    };
    assert_eq!(block("7000", "7999").accepted().summary.next_producer_id, 8000);
    let unused = Cluster::new().with(paths::PRODUCER_ID_BLOCK, "").accepted();
    assert_eq!(unused.image.producer_ids.next_producer_id, None);
    block("0", &i64::MAX.to_string()).blocked("not a valid block");
    block("-5", "-1").blocked("not a valid block");
}

/// KAFKA-19480.
#[test]
fn migration_znode_blocks_only_with_content() {
    Cluster::new().with(paths::MIGRATION, "").accepted();
    for offset in [-1, 500] {
        let content = json!({
            "version": 0, "kraft_controller_id": 3000, "kraft_controller_epoch": 1,
            "kraft_metadata_offset": offset, "kraft_metadata_epoch": 1,
        });
        Cluster::new().with(paths::MIGRATION, content).blocked("KIP-866");
    }
}

#[test]
fn missing_cluster_id_blocks() {
    Cluster::new().without(paths::CLUSTER_ID).blocked("including its chroot");
    Cluster::new().with(paths::CLUSTER_ID, json!({"version": "1", "id": "a\nb"})).blocked("ASCII");
}

#[test]
fn offsets_of_old_consumers_are_reported() {
    Cluster::new().with("/consumers/legacy/offsets", "").warned("stop working: legacy");
}

/// Returns the paths of the znodes with content that the import reads.
fn imported_paths(tree: &Tree) -> impl Iterator<Item = &String> {
    let is_read = |path: &str| !path.starts_with(paths::CONTROLLER) && !path.starts_with(paths::BROKER_IDS);
    tree.znodes.iter().filter(move |(path, znode)| !znode.data.is_empty() && is_read(path)).map(|it| it.0)
}

#[test]
fn unknown_version_or_malformed_content_of_any_znode_blocks() {
    let cluster = Cluster::new().without("/config/brokers/1");
    for path in imported_paths(&cluster.tree) {
        let mut content: Value = serde_json::from_slice(&cluster.tree.znodes[path].data).unwrap();
        content["version"] = 9.into();
        cluster.clone().with(path, content).blocked(&format!("{path}: unknown version 9"));
        for content in ["{", "[1]", "null", r#"{"version":"hunter2"}"#, &"[".repeat(10_000)] {
            let import =
                cluster.clone().with(path, content).blocked(&format!("{path}: the content is malformed"));
            assert!(!format!("{import:?}").contains("hunter2"));
        }
    }
}

#[test]
fn mutated_znodes_are_refused_or_survive_encoding() {
    const BYTES: &[u8] = b"-0\"%\xff";
    let cluster = Cluster::new().without("/config/brokers/1");
    for path in imported_paths(&cluster.tree) {
        let is_needed = |other: &str| {
            path.starts_with(other) || [paths::CLUSTER_ID, "/brokers/topics/orders"].contains(&other)
        };
        let mut small = cluster.clone();
        small.tree.znodes.retain(|other, _| is_needed(other));
        for position in 0..cluster.tree.znodes[path].data.len() {
            let mut mutated = small.clone();
            mutated.tree.znodes.get_mut(path).unwrap().data[position] = BYTES[position % BYTES.len()];
            let encoder = PasswordEncoder::default();
            let import =
                import(&mutated.tree, LocalNode { id: None, config: &mutated.config, encoder: &encoder });
            assert!(import.has_blockers() || reloaded(&import) == import.image, "{path} at {position}");
        }
    }
}
