//! A crash at every disk operation of a first start, followed by another start.

use ottla_broker::node::read_stored;
use ottla_protocol::time::Now;
use ottla_storage::io::simulated::CrashMode;
use ottla_storage::log_dir::MetaProperties;

use super::*;
use crate::import::derived_topic_id;

const MODES: [CrashMode; 4] = [
    CrashMode::ProcessKill,
    CrashMode::LoseUnsynced,
    CrashMode::KeepPrefix,
    CrashMode::KeepSectors { size: 16 },
];

/// Interrupts the start of `create()` at every operation, starts it again, loses power, and calls `check`.
fn crash_everywhere(tree: &Tree, create: impl Fn() -> Node, check: impl Fn(&Node, &Tree)) {
    for mode in MODES {
        for operation in 0.. {
            let mut node = create();
            let mut tree = tree.clone();
            node.disk.lose_power_at(node.disk.operations() + operation, 9);
            let is_interrupted = node.start(&mut tree).is_err();
            node.disk.crash(mode);
            check_fence(&node, &tree);
            node.start(&mut tree).unwrap_or_else(|error| panic!("{mode:?} at {operation}: {error}"));
            // A killed process leaves writes that a later power loss drops.
            node.disk.crash(CrashMode::LoseUnsynced);
            node.start(&mut tree).unwrap_or_else(|error| panic!("{mode:?} at {operation}: {error}"));
            check(&node, &tree);
            if !is_interrupted {
                assert!(operation > 50, "the start has only {operation} operations");
                break;
            }
        }
    }
}

fn properties(node: &Node, dir: &str) -> Option<MetaProperties> {
    MetaProperties::read(&node.disk, &Path::new(dir).join("meta.properties")).unwrap()
}

/// Checks that a rollback can find a node that has changed its directories.
fn check_fence(node: &Node, tree: &Tree) {
    if let Some(converted) = properties(node, "/a").filter(|it| it.version == 1) {
        assert!(tree.get("/controller").is_some());
        assert!(tree.get(&NodeRegistration::path(converted.node_id.unwrap())).is_some());
    }
}

fn check_converted(node: &Node, tree: &Tree, id: u16) {
    let original = Node::kafka(id);
    let mut ids = Vec::new();
    for dir in ["/a", "/b", "/new"] {
        let found = properties(node, dir).unwrap();
        ids.push(found.directory_id.unwrap());
        assert_eq!(found, MetaProperties::new(CLUSTER_ID.into(), BrokerId(id.into()), ids[ids.len() - 1]));
        let copy = node.read(&format!("{dir}/meta.properties.zookeeper"));
        assert_eq!(copy, original.read(&format!("{dir}/meta.properties")));
    }
    assert!(ids[0] != ids[1] && ids[1] != ids[2] && ids[1].to_string() != ORDERS_ID);
    let registrations = NodeRegistration::read_all(tree).unwrap();
    assert_eq!(registrations.last(), Some(&(BrokerId(id.into()), node.candidate.registration(ids[0]))));
    let old = derived_topic_id(CLUSTER_ID, "old", tree.get("/brokers/topics/old").unwrap().created_zxid);
    for (dir, expected) in [
        ("/a/orders-0", Some(ORDERS_ID.to_owned())),
        ("/b/old-0", Some(old.to_string())),
        (&format!("/a/{FUTURE}"), Some(old.to_string())),
        (&format!("/a/{DELETED}"), None),
        ("/b/unknown-0", None),
    ] {
        let expected = expected.map(|id| format!("version: 0\ntopic_id: {id}"));
        assert_eq!(node.read(&format!("{dir}/partition.metadata")), expected, "{dir}");
    }
    assert_eq!(tree.get("/controller_epoch").unwrap().data, b"5");
}

/// Checks that the node is the only voter, and returns the number of topics in its first snapshot.
fn check_claimant(node: &Node, tree: &Tree) -> usize {
    let claim = Claim::read(tree).unwrap().unwrap();
    assert!(claim.has_metadata_log);
    assert_eq!(properties(node, "/a").unwrap().directory_id, Some(claim.directory_id));
    let dir = Path::new("/a/__cluster_metadata-0");
    let voters = read_stored(&node.disk.shared(), dir, Now::default()).unwrap().voters.unwrap();
    let voters: Vec<_> = voters.voters().map(|voter| (voter.key.id.0, voter.key.directory_id)).collect();
    assert_eq!(voters, [(claim.node_id, Some(claim.directory_id))]);
    let snapshot = node.disk.contents(&dir.join("00000000000000000000-0000000000.checkpoint")).unwrap();
    let records = ottla_metadata::snapshot::decode(&snapshot).unwrap().records;
    records.iter().filter(|it| matches!(it, ottla_metadata::record::MetadataRecord::Topic(_))).count()
}

#[test]
fn claimant_completes_the_takeover_after_a_crash_at_any_operation() {
    crash_everywhere(
        &kafka_tree(),
        || Node::kafka(0),
        |node, tree| {
            check_converted(node, tree, 0);
            assert_eq!(check_claimant(node, tree), 2);
        },
    );
}

#[test]
fn other_broker_joins_without_a_metadata_log_after_a_crash_at_any_operation() {
    let mut tree = kafka_tree();
    Node::kafka(0).start(&mut tree).unwrap();
    let with_abandoned_claim = || {
        let node = Node::kafka(1);
        node.write("/a/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint", "abandoned");
        node
    };
    crash_everywhere(&tree, with_abandoned_claim, |node, tree| {
        check_converted(node, tree, 1);
        assert!(!node.has_first_snapshot());
    });
}

#[test]
fn empty_node_forms_one_cluster_after_a_crash_at_any_operation() {
    crash_everywhere(
        &Tree::default(),
        || Node::empty(None, 1),
        |node, tree| {
            assert_eq!(check_claimant(node, tree), 0);
            for dir in ["/a", "/b", "/new"] {
                let id = properties(node, dir).unwrap().cluster_id.unwrap();
                let expected = format!(r#"{{"version":"1","id":"{id}"}}"#);
                assert_eq!(tree.get("/cluster/id").unwrap().data, expected.as_bytes());
            }
        },
    );
}
