//! A cluster on simulated disks, with a tree in place of the ensemble.

mod crashes;
mod decisions;

use std::path::Path;

use ottla_broker::node::format::create_durably;
use ottla_metadata::config::StaticConfig;
use ottla_metadata::features::MetadataVersion;
use ottla_protocol::random::Random;
use ottla_protocol::time::Timestamp;
use ottla_storage::io::simulated::SimulatedDisk;
use ottla_storage::io::{Disk, replace_file};

use super::*;
use crate::directories::{Directories, DirectoryPaths};
use crate::import::{LocalNode, import};
use crate::passwords::PasswordEncoder;
use crate::tree::{Tree, Znode};

const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const ORDERS_ID: &str = "bzh7CNKcYlDFnFAt1VcTSA";
const FUTURE: &str = "old-0.0123456789abcdef0123456789abcdef-future";
const DELETED: &str = "old-0.0123456789abcdef0123456789abcdef-delete";

/// Sets or creates a znode, with its parents.
fn put(tree: &mut Tree, path: &str, data: impl Into<Vec<u8>>) {
    for path in Path::new(path).ancestors().filter(|path| path.parent().is_some()) {
        let created_zxid = tree.znodes.values().map(|znode| znode.created_zxid).max().unwrap_or(0) + 1;
        let znode = Znode { created_zxid, ..Znode::default() };
        tree.znodes.entry(path.display().to_string()).or_insert(znode);
    }
    tree.znodes.get_mut(path).unwrap().data = data.into();
}

/// Applies a transaction, unless one of its conditions fails.
fn apply(tree: &mut Tree, writes: &[Write]) -> bool {
    let version = |path: &str| tree.get(path).map(|znode| znode.version);
    let is_valid = writes.iter().all(|write| match write {
        Write::Create(path, _) => version(path).is_none(),
        Write::Set(path, _, expected) | Write::Check(path, expected) => version(path) == Some(*expected),
    });
    for write in writes.iter().filter(|_| is_valid) {
        match write {
            Write::Create(path, data) => put(tree, path, data.clone()),
            Write::Set(path, data, version) => {
                put(tree, path, data.clone());
                tree.znodes.get_mut(path).unwrap().version = version + 1;
            }
            Write::Check(..) => {}
        }
    }
    is_valid
}

/// Returns a stopped Kafka. Brokers 0 and 1 are in sync for `orders`, and `old` has no topic id.
fn kafka_tree() -> Tree {
    let mut tree = Tree::default();
    let state = r#"{"version":1,"controller_epoch":4,"leader":0,"leader_epoch":2,"isr":[0,1]}"#;
    put(&mut tree, "/cluster/id", format!(r#"{{"version":"1","id":"{CLUSTER_ID}"}}"#));
    put(&mut tree, "/controller_epoch", "4");
    let orders = format!(r#"{{"version":3,"topic_id":"{ORDERS_ID}","partitions":{{"0":[0,1,2]}}}}"#);
    put(&mut tree, "/brokers/topics/orders", orders);
    put(&mut tree, "/brokers/topics/orders/partitions/0/state", state);
    put(&mut tree, "/brokers/topics/old", r#"{"version":1,"partitions":{"0":[0,1]}}"#);
    put(&mut tree, "/brokers/topics/old/partitions/0/state", state);
    tree
}

struct Node {
    disk: SimulatedDisk,
    candidate: Candidate,
    paths: DirectoryPaths,
    random: Random,
}

impl Node {
    /// Returns a node whose three directories do not exist. `host` also seeds its ids.
    fn empty(id: Option<i32>, host: u64) -> Self {
        let controller =
            VoterEndpoint { listener: "CONTROLLER".into(), host: format!("h{host}"), port: 10092 };
        Self {
            disk: SimulatedDisk::new(host),
            candidate: Candidate {
                id: id.map(BrokerId),
                default_id: BrokerId(1),
                cluster_id: None,
                controller,
                controller_port: 10092,
                inter_broker: format!("h{host}:9092"),
            },
            paths: DirectoryPaths::new("/a", &["/a".into(), "/b".into(), "/new".into()]),
            random: Random::new(host),
        }
    }

    /// Returns a stopped broker whose id is only in its directories.
    fn kafka(id: u16) -> Self {
        let node = Self::empty(None, id.into());
        node.write("/a/meta.properties", &format!("version=0\nbroker.id={id}\ncluster.id={CLUSTER_ID}\n"));
        node.write("/b/meta.properties", &format!("version=0\nbroker.id={id}\ndirectory.id={ORDERS_ID}\n"));
        node.write("/a/orders-0/partition.metadata", &format!("version: 0\ntopic_id: {ORDERS_ID}"));
        for dir in
            ["/b/old-0", "/b/unknown-0", "/b/lost+found", &format!("/a/{FUTURE}"), &format!("/a/{DELETED}")]
        {
            node.write(&format!("{dir}/00000000000000000000.log"), "records");
        }
        node
    }

    fn write(&self, path: &str, content: &str) {
        create_durably(&self.disk, Path::new(path).parent().unwrap()).unwrap();
        replace_file(&self.disk, Path::new(path), content.as_bytes()).unwrap();
    }

    fn read(&self, path: &str) -> Option<String> {
        self.disk.contents(Path::new(path)).map(|bytes| String::from_utf8(bytes).unwrap())
    }

    /// Decides the next step, and performs its writes to the disk. Returns it with its transaction.
    fn prepare(&mut self, tree: &Tree) -> Result<(Step, Vec<Write>), String> {
        let config = StaticConfig::default();
        let encoder = PasswordEncoder::default();
        let dirs = Directories::read(&self.disk, &self.paths).map_err(|problem| problem.to_string())?;
        let import = import(tree, LocalNode { id: dirs.node_id(), config: &config, encoder: &encoder });
        let step = next_step(&self.candidate, &dirs, tree, &import).map_err(|all| all[0].to_string())?;
        if matches!(step, Step::Wait(_) | Step::WaitForKafka(_) | Step::Format(_)) {
            return Ok((step, Vec::new()));
        }
        let _locks = self.paths.lock(&self.disk).map_err(|problem| problem.to_string())?;
        let Self { disk, candidate: node, random, .. } = self;
        let mut actor = Actor { disk, node, dirs: &dirs, tree, import: &import, random, now: Timestamp(7) };
        let new = NewCluster { metadata_version: MetadataVersion::DEFAULT, scram_credentials: Vec::new() };
        let mut act = || match step.clone() {
            Step::Claim(origin) => actor.claim(origin),
            Step::CreateMetadataLog(claim) => actor.create_metadata_log(claim, &new),
            Step::Register(admission) => Ok(actor.register(admission)?),
            Step::Complete(claim, membership) => {
                actor.convert(&claim)?;
                actor.complete(membership, crate::listener_configs::ListenerConfigs::default())?;
                Ok(Vec::new())
            }
            Step::Wait(_) | Step::WaitForKafka(_) | Step::Format(_) => unreachable!(),
        };
        let writes = act().map_err(|error| error.to_string())?;
        Ok((step, writes))
    }

    /// Performs one step, including its transaction.
    fn step(&mut self, tree: &mut Tree) -> Result<Step, String> {
        let (step, writes) = self.prepare(tree)?;
        assert!(apply(tree, &writes), "{writes:?}");
        Ok(step)
    }

    /// Performs steps until the first start is complete.
    fn start(&mut self, tree: &mut Tree) -> Result<Membership, String> {
        for _ in 0..4 {
            if let Some(state) = self.paths.completed_state(&self.disk).map_err(|it| it.to_string())? {
                return Ok(state.membership.unwrap());
            }
            self.step(tree)?;
        }
        panic!("the node is stuck at {:?}", self.step(tree));
    }

    fn has_first_snapshot(&self) -> bool {
        self.disk.list(Path::new("/a/__cluster_metadata-0")).is_ok_and(|entries| {
            entries.iter().any(|entry| entry.name == "00000000000000000000-0000000000.checkpoint")
        })
    }
}
