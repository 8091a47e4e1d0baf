use std::collections::BTreeMap;
use std::path::Path;

use ottla_broker::node::format::write_standalone_bootstrap;
use ottla_metadata::bootstrap::BootstrapMetadata;
use ottla_metadata::config::StaticConfig;
use ottla_metadata::image::{ConfigResource, ZOOKEEPER_ROLLBACK_ENABLE};
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{DirectoryId, TopicId};
use ottla_replication::quorum::{ReplicaKey, VoterEndpoint};
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};
use ottla_storage::io::{Disk, EntryKind, replace_file};
use ottla_storage::partition_metadata;

use super::*;
use crate::claim::{CLAIM_PATH, Claim, ClaimState, LogEnd, NodeRegistration, Origin};
use crate::export::tests::{apply, config, create, delete, id, imported, kafka_tree, register};
use crate::export::{Draft, Topics};
use crate::import;
use crate::node_state::NodeState;
use crate::passwords::PasswordEncoder;
use crate::znodes::{PartitionStateZnode, ProducerIdBlockZnode, TopicZnode};

const STRAY: &str = "lost-0.00000000000000000000000000000001-stray";
const FUTURE: &str = "kept-0.00000000000000000000000000000002-future";

fn directory_id(node: i32) -> DirectoryId {
    DirectoryId(id(500 + node as u128).0)
}

/// Returns the tree of a cluster that node 1 has claimed, and that the nodes 1 and 2 have joined.
fn claimed_tree(has_topic_ids: bool) -> Tree {
    let mut draft = Draft::new(kafka_tree());
    for (name, topic) in Topics::read(&kafka_tree()).iter().filter(|_| has_topic_ids) {
        let assignment = draft.read::<TopicZnode>(&paths::topic(name)).unwrap();
        draft.put(&paths::topic(name), &TopicZnode { topic_id: Some(topic.id), ..assignment });
    }
    draft.znode(paths::CONTROLLER);
    let claim = Claim {
        node_id: 1,
        directory_id: directory_id(1),
        controller: String::new(),
        origin: Origin::Takeover,
        state: ClaimState::Running,
        has_metadata_log: true,
        brokers_without_passwords: Vec::new(),
    };
    draft.znode(CLAIM_PATH).data = claim.encode();
    for node in [1, 2] {
        let controller = String::new();
        let inter_broker = String::new();
        let registration = NodeRegistration { directory_id: directory_id(node), controller, inter_broker };
        draft.znode(&NodeRegistration::path(BrokerId(node))).data = registration.encode();
    }
    draft.tree
}

fn original(name: &str) -> Option<TopicId> {
    Some(Topics::read(&kafka_tree()).get(name).unwrap().id)
}

/// Returns the records that delete `old` and create it again on the nodes 1 and 3.
fn recreation() -> Vec<MetadataRecord> {
    [delete(&imported(&kafka_tree()), "old")].into_iter().chain(create("old", id(1), &[1, 3])).collect()
}

/// A node with the log directories `/a` and `/b`.
struct Node {
    id: i32,
    disk: SimulatedDisk,
    /// The end that its metadata log is taken to have.
    end_offset: i64,
}

impl Node {
    /// Creates a node that Kafka has formatted. Each replica has one segment, which holds its path.
    fn of_kafka(id: i32, replicas: &[(&str, Option<TopicId>)]) -> Self {
        let node = Self { id, disk: SimulatedDisk::new(0), end_offset: 0 };
        for dir in ["/a", "/b"] {
            node.write(&format!("{dir}/meta.properties"), &node.kafka_properties());
        }
        for (path, topic_id) in replicas {
            node.write(&format!("{path}/0.log"), path);
            if let Some(id) = topic_id {
                node.write(&format!("{path}/partition.metadata"), &partition_metadata::format(*id));
            }
        }
        node
    }

    /// Takes the node over, and gives it a metadata log with the import and `changes`.
    fn taken_over(mut self, changes: Vec<MetadataRecord>) -> Self {
        let config = StaticConfig::default();
        let encoder = PasswordEncoder::default();
        let local = import::LocalNode { id: None, config: &config, encoder: &encoder };
        let mut records = import::import(&kafka_tree(), local).bootstrap.records;
        self.end_offset = changes.len() as i64;
        records.extend([register(1), register(2)].into_iter().chain(changes));
        let key = ReplicaKey { id: BrokerId(self.id), directory_id: Some(directory_id(self.id)) };
        let endpoint = VoterEndpoint { listener: "C".into(), host: "h".into(), port: 1 };
        let bootstrap = BootstrapMetadata { records };
        write_standalone_bootstrap(&self.disk, Path::new("/a"), key, endpoint, bootstrap, Timestamp(0))
            .unwrap();
        let state = NodeState {
            node_id: self.id,
            cluster_id: "cluster".into(),
            directory_id: directory_id(self.id),
            origin: Origin::Takeover,
            controller_port: 1,
            membership: None,
            listener_configs: crate::listener_configs::ListenerConfigs::default(),
        };
        state.write(&self.disk, Path::new("/a")).unwrap();
        // The directory `/b` was added later, so it has no copy.
        self.write("/a/meta.properties.zookeeper", &self.kafka_properties());
        for dir in ["/a", "/b"] {
            self.write(
                &format!("{dir}/meta.properties"),
                &format!("version=1\nnode.id={}\ncluster.id=cluster", self.id),
            );
        }
        self
    }

    fn kafka_properties(&self) -> String {
        format!("#Kafka\nversion=0\nbroker.id={}\ncluster.id=cluster\n", self.id)
    }

    fn write(&self, path: &str, content: &str) {
        self.disk.create_dir_all(Path::new(path).parent().unwrap()).unwrap();
        replace_file(&self.disk, Path::new(path), content.as_bytes()).unwrap();
        self.disk.sync_all(Path::new("/")).unwrap();
    }

    fn read(&self, tree: &Tree) -> anyhow::Result<(LocalNode, Claim)> {
        let log_dirs = vec!["/a".into(), "/b".into()];
        let settings =
            NodeConfig { id: None, metadata_dir: "/a".into(), log_dirs, config: StaticConfig::default() };
        let mut node = LocalNode::read(self.disk.shared(), settings)?;
        let claim = plan::claim(tree, &node)?.context("no claim")?;
        node.select_takeover(claim.directory_id)?;
        if let Some(metadata) = &mut node.metadata {
            metadata.end = LogEnd { epoch: 1, offset: self.end_offset };
        }
        Ok((node, claim))
    }

    /// Runs the rollback until `write_count_max` writes to ZooKeeper are done. Returns the remaining nodes,
    /// or `None` if the run was cut short.
    fn run_until(
        &self,
        tree: &mut Tree,
        skipped: &[i32],
        write_count_max: usize,
    ) -> anyhow::Result<Option<Vec<i32>>> {
        let (node, claim) = self.read(tree)?;
        let options = Options { skipped_nodes: skipped.iter().copied().collect(), kafka_version: None };
        let plan = plan::plan(tree.clone(), &claim, &node, &options)?;
        let mut allowed = write_count_max;
        let mut write = |tree: &mut Tree, writes: &[Operation]| {
            apply(tree, &writes[..writes.len().min(allowed)]);
            allowed.checked_sub(writes.len()).map(|rest| allowed = rest).is_some()
        };
        if !write(tree, &plan.before_restore) {
            return Ok(None);
        }
        if let Some(topics) = &plan.topics {
            directories::restore(&node, &plan.cluster_id, &plan.placement, topics)?;
        }
        if !write(tree, &plan.after_restore) || allowed == 0 {
            return Ok(None);
        }
        apply(tree, &plan.release);
        assert_eq!(tree.get(paths::CONTROLLER).is_none(), plan.remaining.is_empty());
        assert!(plan.release.last().is_none_or(|last| last.path() == paths::CONTROLLER));
        Ok(Some(plan.remaining))
    }

    fn run(&self, tree: &mut Tree, skipped: &[i32]) -> Vec<i32> {
        self.run_until(tree, skipped, usize::MAX).unwrap().unwrap()
    }

    fn refusal(&self, tree: &Tree, skipped: &[i32]) -> String {
        let files = self.files();
        let error = self.run_until(&mut tree.clone(), skipped, usize::MAX).unwrap_err();
        assert_eq!(self.files(), files);
        error.to_string()
    }

    /// Returns the files by path, with `ASIDE` for the directory of this rollback.
    fn files(&self) -> BTreeMap<String, String> {
        let mut files = BTreeMap::new();
        let mut dirs = vec![PathBuf::from("/")];
        while let Some(dir) = dirs.pop() {
            for entry in self.disk.list(&dir).unwrap() {
                let path = dir.join(&entry.name);
                if entry.kind == EntryKind::Directory {
                    dirs.push(path);
                } else if !entry.name.ends_with(".tmp") {
                    let name = path.to_str().unwrap().replace(&format!("/{}", directory_id(1)), "");
                    let name = name
                        .replace("a/__ottla_rollback-0", "a/ASIDE")
                        .replace("b/__ottla_rollback-1", "b/ASIDE");
                    files.insert(
                        name,
                        String::from_utf8_lossy(&self.disk.contents(&path).unwrap()).into_owned(),
                    );
                }
            }
        }
        files
    }

    /// Returns the directories that have a segment.
    fn replicas(&self) -> Vec<String> {
        self.files().keys().filter_map(|path| Some(path.strip_suffix("/0.log")?.to_owned())).collect()
    }
}

/// Returns node 1 after Ottla has re-created `old`, was killed in a move of `kept`, and has left markers.
fn busy_node() -> Node {
    let stray = format!("/a/{STRAY}");
    let future = format!("/b/{FUTURE}");
    let replicas = [
        ("/a/old-0", Some(id(1))),
        ("/a/old-1", original("old")),
        (&*stray, Some(id(9))),
        (&*future, original("kept")),
    ];
    let node = Node::of_kafka(1, &replicas).taken_over(recreation());
    node.write("/a/log-start-offset-checkpoint", "0\n1\nold 1 8\n");
    node.write("/a/recovery-point-offset-checkpoint", "0\n2\nold 0 9\nold 1 9\n");
    node.write("/a/replication-offset-checkpoint", "corrupt");
    node.write("/a/old-0/leader-epoch-checkpoint", "0\n1\n20 4\n");
    node.write("/a/old-0/00000000000000000004.start", "");
    node.write("/a/old-0/00000000000000000006.truncated", "");
    node.write("/a/.ottla_incarnation", "{}");
    node.write("/b/.kafka_cleanshutdown", r#"{"version":0,"brokerEpoch":12}"#);
    node
}

#[test]
fn directories_become_those_of_kafka_and_no_records_are_destroyed() {
    let node = busy_node();
    assert_eq!(node.run(&mut claimed_tree(false), &[]), [2, 3]);
    let files = node.files();
    let expected = [
        "/a/ASIDE/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint",
        &format!("/a/ASIDE/{STRAY}/0.log"),
        &format!("/a/ASIDE/{STRAY}/partition.metadata"),
        "/a/ASIDE/old-1/0.log",
        "/a/ASIDE/old-1/00000000000000000008.start",
        "/a/ASIDE/old-1/partition.metadata",
        "/a/ASIDE/topic-ids.json",
        "/a/log-start-offset-checkpoint",
        "/a/meta.properties",
        "/a/old-0/0.log",
        "/a/old-0/leader-epoch-checkpoint",
        "/a/recovery-point-offset-checkpoint",
        "/a/replication-offset-checkpoint",
        "/b/.kafka_cleanshutdown",
        "/b/ASIDE/topic-ids.json",
        "/b/kept-0/0.log",
        "/b/meta.properties",
    ];
    assert_eq!(files.keys().map(String::as_str).collect::<BTreeSet<_>>(), expected.into());
    for (path, content) in [
        ("/a/meta.properties", &*node.kafka_properties()),
        ("/b/meta.properties", "#\nversion=0\ncluster.id=cluster\nbroker.id=1\n"),
        ("/a/log-start-offset-checkpoint", "0\n1\nold 0 4\n"),
        ("/a/recovery-point-offset-checkpoint", "0\n1\nold 0 6\n"),
        ("/a/replication-offset-checkpoint", "0\n0\n"),
        ("/b/.kafka_cleanshutdown", r#"{"version":0,"brokerEpoch":-1}"#),
    ] {
        assert_eq!(files[path], content, "{path}");
    }
}

#[test]
fn two_copies_without_their_original_are_refused() {
    let canceled = format!("/a/{FUTURE}");
    let complete = format!("/b/{FUTURE}");
    let replicas = [(&*canceled, original("kept")), (&*complete, original("kept"))];
    let node = Node::of_kafka(1, &replicas).taken_over(Vec::new());

    let refusal = node.refusal(&claimed_tree(false), &[]);
    assert!(refusal.contains(&canceled), "{refusal}");
    assert!(refusal.contains(&complete), "{refusal}");
}

/// Returns node 1, which was stopped in a move of `kept` from `/a` to `/b`. The metadata assigns the replica
/// to the directory `assigned`.
fn moving_node(assigned: &str) -> Node {
    let id_of = |dir: &str| directory_id(if dir == "/a" { 1 } else { 11 });
    let assignment = PartitionChangeRecord {
        topic_id: original("kept").unwrap().0,
        partition_id: 0,
        directories: Some(vec![id_of(assigned).0, directory_id(2).0, directory_id(3).0]),
        ..Default::default()
    };

    let copy = format!("/b/{FUTURE}");
    let replicas = [("/a/kept-0", original("kept")), (&*copy, original("kept"))];
    let node = Node::of_kafka(1, &replicas).taken_over(vec![MetadataRecord::PartitionChange(assignment)]);
    for dir in ["/a", "/b"] {
        let properties = format!("version=1\nnode.id=1\ncluster.id=cluster\ndirectory.id={}", id_of(dir));
        node.write(&format!("{dir}/meta.properties"), &properties);
    }
    node
}

#[test]
fn copy_that_may_have_taken_over_is_refused() {
    let refusal = moving_node("/b").refusal(&claimed_tree(false), &[]);
    assert!(refusal.contains("/a/kept-0"), "{refusal}");
    assert!(refusal.contains(FUTURE), "{refusal}");
}

#[test]
fn copy_is_set_aside_if_metadata_names_the_source() {
    let node = moving_node("/a");
    let mut tree = claimed_tree(false);

    // The second run finds no directory ids, because the first has restored Kafka's `meta.properties`.
    for _ in 0..2 {
        node.run(&mut tree, &[]);
        assert_eq!(node.replicas(), ["/a/kept-0".to_owned(), format!("/b/ASIDE/{FUTURE}")]);
    }
}

#[test]
fn rollback_is_repeatable_after_a_power_loss_at_every_disk_operation() {
    let modes = [
        CrashMode::ProcessKill,
        CrashMode::LoseUnsynced,
        CrashMode::KeepPrefix,
        CrashMode::KeepSectors { size: 16 },
    ];
    for has_topic_ids in [false, true] {
        let node = busy_node();
        let mut tree = claimed_tree(has_topic_ids);
        node.disk.record_forks();
        node.run(&mut tree, &[]);
        let forks = node.disk.take_forks();
        let expected = node.files();
        node.disk.crash(CrashMode::LoseUnsynced);
        assert_eq!(node.files(), expected);
        assert!(forks.len() > 30);
        for (fork, mode) in forks.iter().flat_map(|fork| modes.map(|mode| (fork, mode))) {
            let crashed = Node { disk: fork.crash(5, mode, fork.operation), ..node };
            let files = crashed.files();
            let is_fenced =
                ["/a", "/b"].iter().any(|dir| files[&format!("{dir}/meta.properties")].contains("version=0"));
            assert!(is_fenced || files.keys().all(|path| !path.contains("ASIDE")), "Ottla could start");
            assert_eq!(crashed.run(&mut tree.clone(), &[]), [2, 3]);
            crashed.disk.crash(CrashMode::LoseUnsynced);
            assert_eq!(crashed.files(), expected, "{mode:?} at operation {}", fork.operation);
        }
    }
}

/// Returns node 1, which has the re-creation of `old`; node 2, which stopped before it; and node 3, which
/// never started Ottla and has a directory from before the takeover.
fn three_nodes() -> [Node; 3] {
    [
        Node::of_kafka(1, &[("/a/kept-0", original("kept")), ("/a/old-0", Some(id(1)))])
            .taken_over(recreation()),
        Node::of_kafka(2, &[("/a/kept-0", original("kept")), ("/a/old-0", original("old"))])
            .taken_over(Vec::new()),
        Node::of_kafka(3, &[("/a/kept-0", None), ("/a/old-0", None)]),
    ]
}

fn contents(tree: &Tree) -> Vec<(&String, String)> {
    tree.znodes
        .iter()
        .map(|(path, znode)| (path, String::from_utf8_lossy(&znode.data).into_owned()))
        .collect()
}

#[test]
fn every_order_of_nodes_and_every_interrupted_write_end_in_the_same_state() {
    for has_topic_ids in [false, true] {
        let mut expected = claimed_tree(has_topic_ids);
        assert_eq!(three_nodes().map(|node| node.run(&mut expected, &[])), [vec![2, 3], vec![3], vec![]]);
        assert_eq!(expected.get("/ottla"), None);
        for order in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
            for write_count in 0..24 {
                let nodes = three_nodes();
                let mut tree = claimed_tree(has_topic_ids);
                let mut remaining = Vec::new();
                for node in order.map(|id: usize| &nodes[id - 1]) {
                    let result = node.run_until(&mut tree, &[], write_count).unwrap();
                    remaining = result.unwrap_or_else(|| node.run(&mut tree, &[]));
                }
                // Node 2 has kept `old-0` if it ran before node 1.
                assert_eq!(
                    remaining.contains(&2),
                    order.iter().find(|id| **id != 3) == Some(&2),
                    "{order:?}"
                );
                for id in remaining {
                    nodes[id as usize - 1].run(&mut tree, &[]);
                }
                assert_eq!(contents(&tree), contents(&expected), "{order:?}");
                assert_eq!(nodes[0].replicas(), ["/a/kept-0", "/a/old-0"]);
                for node in &nodes[1..] {
                    assert_eq!(node.replicas(), ["/a/ASIDE/old-0", "/a/kept-0"], "{order:?}");
                    assert_eq!(node.files().contains_key("/a/kept-0/partition.metadata"), has_topic_ids);
                }
            }
        }
    }
}

#[test]
fn last_node_stays_in_the_report_if_only_the_release_is_repeated() {
    let [first, second, last] = three_nodes();
    let mut tree = claimed_tree(true);
    first.run(&mut tree, &[]);
    second.run(&mut tree, &[]);
    let (node, claim) = last.read(&tree).unwrap();

    // Each attempt loses its connection before the release.
    let mut report = Report::default();
    let mut attempt = || {
        let plan = plan::plan(tree.clone(), &claim, &node, &Options::default()).unwrap();
        apply(&mut tree, &plan.before_restore);
        report.add(&node, &plan).unwrap();
        apply(&mut tree, &plan.after_restore);
        assert!(plan.progress.is_finishing);
        serde_json::to_string(&report.nodes).unwrap()
    };

    let nodes = attempt();
    assert!(nodes.contains("old-0"), "{nodes}");
    assert_eq!(attempt(), nodes);
}

#[test]
fn directory_returns_if_a_longer_log_lacks_an_uncommitted_deletion() {
    let mut tree = claimed_tree(false);
    let replicas = [("/a/old-0", original("old"))];
    let deposed = Node::of_kafka(1, &replicas).taken_over(vec![delete(&imported(&tree), "old")]);
    let leader = Node { end_offset: 9, ..Node::of_kafka(2, &replicas).taken_over(Vec::new()) };
    deposed.run(&mut tree, &[3]);
    assert_eq!(deposed.replicas(), ["/a/ASIDE/old-0"]);
    assert_eq!(leader.run(&mut tree, &[]), [1]);
    assert_eq!(deposed.run(&mut tree, &[]), [0; 0]);
    assert_eq!(deposed.replicas(), ["/a/old-0"]);
}

#[test]
fn interrupted_export_holds_back_shorter_logs_until_its_node_is_skipped() {
    let [first, second, third] = three_nodes();
    let mut tree = claimed_tree(true);
    assert_eq!(first.run_until(&mut tree, &[], 8).unwrap(), None);
    assert!(second.refusal(&tree, &[]).contains("rollback of node 1 was interrupted"));
    assert!(third.refusal(&tree, &[1]).contains("on another node first"));
    assert_eq!(second.run(&mut tree, &[1]), [3]);
    assert_eq!(third.run(&mut tree, &[]), [0; 0]);

    let draft = Draft::new(tree);
    assert_eq!(draft.read::<TopicZnode>("/brokers/topics/old").unwrap().topic_id, original("old"));
    assert_eq!(draft.read::<PartitionStateZnode>("/brokers/topics/old/partitions/1/state").unwrap().isr, [2]);
    assert!(draft.read::<ProducerIdBlockZnode>(paths::PRODUCER_ID_BLOCK).unwrap().block_start > 1_000_000);
}

#[test]
fn takeover_without_an_import_is_undone_without_changing_kafkas_znodes() {
    let mut tree = claimed_tree(false);
    let nodes = [1, 2].map(|id| Node::of_kafka(id, &[("/a/kept-0", None)]));
    let files = nodes[0].files();
    assert_eq!(nodes.each_ref().map(|node| node.run(&mut tree, &[])), [vec![2], vec![]]);
    assert_eq!((tree, nodes[0].files()), (kafka_tree(), files));
}

#[test]
fn replica_without_a_directory_leaves_the_isr_unless_no_member_has_one() {
    for order in [[0, 1], [1, 0]] {
        let mut tree = claimed_tree(false);
        let nodes = [
            Node::of_kafka(1, &[("/a/old-0", original("old"))]).taken_over(Vec::new()),
            Node::of_kafka(2, &[("/a/old-0", original("old")), ("/a/kept-0", original("kept"))])
                .taken_over(Vec::new()),
        ];
        let [first, last] = order.map(|index| &nodes[index]);
        first.run(&mut tree, &[3]);
        let report = preview(tree.clone(), &[last.read(&tree).unwrap().0], &Options::default()).unwrap();
        assert!(
            report.problems.iter().any(|it| it.reason.ends_with("unclean election: old-1")),
            "{report:?}"
        );
        assert_eq!(last.run(&mut tree, &[]), [0; 0]);

        let draft = Draft::new(tree);
        let states = [("kept", 0), ("old", 0), ("old", 1)].map(|(topic, index)| {
            let state = draft.read::<PartitionStateZnode>(&paths::partition_state(topic, index)).unwrap();
            (state.leader, state.isr)
        });
        assert_eq!(states, [(2, vec![2]), (1, vec![1, 2]), (2, vec![1, 2])]);
    }
}

#[test]
fn rollback_waits_for_a_voter_that_is_not_a_broker() {
    let tree = claimed_tree(false);
    let node = busy_node();
    let (mut node, claim) = node.read(&tree).unwrap();
    let voters = &mut node.metadata.as_mut().unwrap().voters;
    assert_eq!(*voters, [BrokerId(1)]);
    voters.push(BrokerId(9));
    assert_eq!(plan::plan(tree, &claim, &node, &Options::default()).unwrap().remaining, [2, 3, 9]);
}

#[test]
fn claimant_without_its_metadata_log_waits_for_the_export_of_another_node() {
    let [first, second, _] = three_nodes();
    let mut tree = claimed_tree(true);
    first.disk.rename(Path::new("/a/__cluster_metadata-0"), Path::new("/moved")).unwrap();
    assert!(first.refusal(&tree, &[2, 3]).contains("the metadata log of node 1 is missing"));
    assert_eq!([&second, &first].map(|node| node.run(&mut tree, &[])), [vec![1, 3], vec![3]]);
}

#[test]
fn refusals_change_no_file() {
    let tree = claimed_tree(false);
    let node = busy_node();
    assert!(node.refusal(&tree, &[1]).contains("the node on which the command runs"));
    assert!(node.refusal(&tree, &[7]).contains("no such node"));

    let mut other = Draft::new(tree.clone());
    other.znode(paths::CLUSTER_ID).data = br#"{"version":"1","id":"other"}"#.into();
    assert!(node.refusal(&other.tree, &[]).contains("ZooKeeper holds the cluster other"));

    let mut other = Draft::new(tree.clone());
    other.remove(&NodeRegistration::path(BrokerId(1)));
    assert!(node.refusal(&other.tree, &[]).contains("earlier takeover"));

    let finalization = config(&ConfigResource::cluster_default(), ZOOKEEPER_ROLLBACK_ENABLE, None);
    assert!(Node::of_kafka(1, &[]).taken_over(vec![finalization]).refusal(&tree, &[]).contains("finalized"));

    let _lock = node.disk.lock(Path::new("/b/.lock")).unwrap();
    assert!(node.refusal(&tree, &[]).contains("a broker is running on /b"));
}

/// Kafka ignores the journal.
#[test]
fn records_that_are_only_in_the_journal_hold_back_the_rollback() {
    use ottla_protocol::record::{BatchBuilder, BatchOptions};
    use ottla_protocol::time::Now;
    use ottla_protocol::types::{LeaderEpoch, Offset};
    use ottla_storage::append::FollowerContext;
    use ottla_storage::error::Operation;
    use ottla_storage::io::simulated::{Fault, FaultKind};
    use ottla_storage::journal::{Journal, JournalContents};
    use ottla_storage::log::Log;

    let after_crash = |mode| {
        let node = Node::of_kafka(1, &[]).taken_over(Vec::new());
        let disk = node.disk.shared();
        let dir = Path::new("/a/kept-0");
        let now = Now::default();
        let mut log = Log::create(disk, dir, <_>::default(), original("kept"), Offset::ZERO, now, 0).unwrap();
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.append(Timestamp(0), None, Some(b"acknowledged"), &[]).unwrap();
        log.append_as_follower(&batch.build(), &FollowerContext { leader_epoch: LeaderEpoch(0), now })
            .unwrap();
        let journal = Journal::new(node.disk.shared(), Path::new("/a"), 4096, JournalContents::default());
        journal.commit(vec![log.journal_ticket().unwrap()], 1).unwrap();
        node.disk.crash(mode);
        node
    };
    let refusal = after_crash(CrashMode::LoseUnsynced).refusal(&claimed_tree(false), &[]);
    assert!(refusal.contains("/a/kept-0 lacks records"), "{refusal}");

    // A log that cannot be read may lack the records too.
    for after in 0..40 {
        let node = after_crash(CrashMode::LoseUnsynced);
        node.disk.inject(Fault {
            operation: Some(Operation::Open),
            after,
            count: 1,
            kind: FaultKind::TooManyFiles,
        });
        node.refusal(&claimed_tree(false), &[]);
    }

    let killed = after_crash(CrashMode::ProcessKill);
    killed.run(&mut claimed_tree(false), &[]);
    assert_eq!(JournalContents::read(&killed.disk, Path::new("/a")).unwrap().files, []);
}
