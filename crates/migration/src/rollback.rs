//! The rollback: returns the stopped nodes of a cluster that was taken over to Kafka with ZooKeeper.
//!
//! It runs once on every node, in any order:
//!
//! 1. Unless ZooKeeper has the export of a longer metadata log, the node exports its own. Raft's longest log
//!    has every committed record. Every node also writes its own passwords.
//! 2. The node restores its directories for the topics that ZooKeeper has now.
//! 3. It records those topics. If a later export changes them, the node must run again.
//! 4. The last node deletes `/ottla` and the fence, `/controller`, in one multi.
//!
//! Every multi rewrites the claim on the condition of its version. A node that loses this race reads the tree
//! again, so runs can overlap. Each step can be repeated after a crash.

mod checkpoints;
mod directories;
mod node;
mod ownership;
mod plan;
mod progress;
mod replicas;
mod running;
mod set_aside;
#[cfg(test)]
mod tests;
mod writer;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use ottla_config::problem::Problem;
use ottla_protocol::types::BrokerId;
use serde::Serialize;

pub use self::node::{LocalNode, NodeConfig};
use self::plan::{ExportIncomplete, Plan};
use self::writer::{Conflict, Writer};
use crate::claim::CLAIM_PATH;
use crate::ensemble::Ensemble;
use crate::export::{KafkaVersion, Operation, batches};
use crate::tree::Tree;
use crate::znodes::paths;

/// Maximum number of times that a run starts over because another node's run has written to ZooKeeper.
const ATTEMPT_COUNT_MAX: usize = 1000;

/// The operator's choices.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The nodes whose disks are lost.
    pub skipped_nodes: BTreeSet<i32>,
    /// The Kafka that will run, if it is not the one that the znodes suggest.
    pub kafka_version: Option<KafkaVersion>,
}

/// The outcome of a rollback on the nodes of one host.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// The changes of each node.
    pub nodes: Vec<NodeReport>,
    /// The nodes on which the rollback must still run. Kafka can start if there are none.
    pub remaining_nodes: Vec<i32>,
    /// Those of them on which it has run before, for topics that have changed since.
    pub repeated_nodes: Vec<i32>,
    /// The release for which the metadata is written; `None` if the rollback was complete before.
    pub kafka_version: Option<String>,
    /// The blockers, followed by the warnings.
    pub problems: Vec<Problem>,
}

/// The changes of one node.
#[derive(Clone, Debug, Serialize)]
pub struct NodeReport {
    /// The node.
    pub node_id: i32,
    /// `true` if the node's metadata log is the longest so far, and was exported.
    pub is_exported: bool,
    /// Number of writes to Kafka's znodes.
    pub znode_write_count: usize,
    /// Number of partition directories that Kafka will serve.
    pub replica_count: usize,
    /// The new paths of the partition directories that Kafka must not serve.
    pub set_aside: Vec<PathBuf>,
}

/// A step that is about to start.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// A multi, after this many of that many writes.
    Writing(usize, usize),
    /// The changes of a node's directories.
    Restoring(BrokerId),
}

/// The rollback of some nodes of one cluster.
pub struct Rollback {
    ensemble: Ensemble,
    /// The nodes, starting with the longest metadata log, so that none of them must run twice.
    nodes: Vec<LocalNode>,
    options: Options,
}

impl Rollback {
    /// Prepares the rollback of `nodes`.
    #[must_use]
    pub fn new(ensemble: Ensemble, nodes: Vec<LocalNode>, options: Options) -> Self {
        Self { ensemble, nodes, options }
    }

    /// Makes all checks, and returns what [`Self::run`] would do. Nothing is changed.
    ///
    /// Errors: a node is running, ZooKeeper cannot be read, or the rollback is refused.
    pub async fn preview(&mut self) -> anyhow::Result<Report> {
        // An incomplete export is an error only if its node has stopped writing. A running node is reported
        // before any other error.
        loop {
            let (tree, writer) = Writer::read(&self.ensemble).await?;
            select_takeover(&mut self.nodes, &tree)?;
            match preview(tree.clone(), &self.nodes, &self.options) {
                Err(error) if error.is::<ExportIncomplete>() && writer.wait_for_change().await? => {}
                result => return self.check_stopped(&tree).await.and(result),
            }
        }
    }

    /// Rolls the nodes back, after [`Self::preview`]. Blocks on disk I/O.
    ///
    /// Errors: those of [`Self::preview`], a blocker, or a failure of ZooKeeper or of a disk.
    pub async fn run(&mut self, on_step: &mut dyn FnMut(Step)) -> anyhow::Result<Report> {
        let mut report = Report::default();
        self.nodes.iter_mut().try_for_each(LocalNode::lock_all)?;
        for node in &self.nodes {
            let mut attempt_count = 1;
            while let Err(error) = self.attempt(node, &mut report, on_step).await {
                if !error.is::<Conflict>() || attempt_count == ATTEMPT_COUNT_MAX {
                    return Err(error);
                }
                attempt_count += 1;
            }
        }
        Ok(report)
    }

    /// Reads the tree, plans the run of `node`, and performs it.
    ///
    /// Errors: [`Conflict`] if the attempt must be repeated with a new tree; otherwise those of
    /// [`Self::run`].
    async fn attempt(
        &self,
        node: &LocalNode,
        report: &mut Report,
        on_step: &mut dyn FnMut(Step),
    ) -> anyhow::Result<()> {
        let (tree, mut writer) = Writer::read(&self.ensemble).await?;
        let Some(claim) = plan::claim(&tree, node)? else {
            // Another node has completed the rollback, or the response to the last multi was lost.
            ensure!(directories::is_restored(node)?, plan::left_behind(node));
            report.remaining_nodes = Vec::new();
            report.repeated_nodes = Vec::new();
            return Ok(());
        };

        // If another node is still writing its export, this one starts over.
        let plan = match plan::plan(tree, &claim, node, &self.options) {
            Err(error) if error.is::<ExportIncomplete>() && writer.wait_for_change().await? => {
                bail!(Conflict)
            }
            result => result?,
        };

        if let Some(blocker) = plan.problems.iter().find(|problem| problem.is_blocker()) {
            bail!("{blocker}");
        }

        let mut written_count = 0;
        for batch in batches(&plan.before_restore) {
            on_step(Step::Writing(written_count, plan.before_restore.len()));
            writer.commit(&claim, batch).await?;
            written_count += batch.len();
        }

        // The directories are durable before ZooKeeper records that they are restored.
        if let Some(topics) = &plan.topics {
            on_step(Step::Restoring(node.id));
            directories::restore(node, &plan.cluster_id, &plan.placement, topics)?;
            for dir in node.dirs() {
                ownership::restore(&dir, &node.set_aside.root(&dir))
                    .with_context(|| format!("cannot restore the owner of the files in {}", dir.display()))?;
                node.disk.sync_all(&dir)?;
            }
        }

        // The report is updated first: if the response to the last multi is lost, the next attempt finds no
        // claim, and has no plan to report.
        report.add(node, &plan)?;
        for batch in batches(&plan.after_restore).chain([&*plan.release]) {
            writer.commit(&claim, batch).await?;
        }
        Ok(())
    }

    /// Checks that neither Kafka nor a node on another host is running.
    async fn check_stopped(&self, tree: &Tree) -> anyhow::Result<()> {
        // After the rollback, Kafka may run on the other nodes.
        if tree.get(CLAIM_PATH).is_none() {
            return Ok(());
        }

        // Kafka would not notice the changes of configs and ACLs, because the export sends no notifications.
        if let Some((id, _)) = tree.children(paths::BROKER_IDS).next() {
            bail!(
                "Kafka is running as broker {id}\n  Stop it until the rollback is complete. The \
                 registration of a killed broker expires after zookeeper.session.timeout.ms."
            );
        }

        // The local nodes are known to be stopped, because their directories are locked.
        let mut listeners = BTreeSet::new();
        for node in &self.nodes {
            listeners.extend(plan::listeners(tree, node)?);
        }
        listeners.retain(|(id, _)| self.nodes.iter().all(|node| node.id != *id));

        let mut open = running::open_listeners(&listeners).await;
        open.dedup_by_key(|(id, _)| *id);
        let open: Vec<_> =
            open.iter().map(|(id, address)| format!("node {id} is running at {address}")).collect();
        ensure!(open.is_empty(), "{}\n  Stop all nodes first.", open.join(", "));
        Ok(())
    }
}

impl Report {
    /// Adds the run of a node, which may replace an attempt of the same node.
    fn add(&mut self, node: &LocalNode, plan: &Plan) -> anyhow::Result<()> {
        // An attempt that only repeats the release has no topics. The report of the earlier attempt then
        // stays.
        if plan.topics.is_some() {
            self.add_node(node, plan);
        }

        self.remaining_nodes.clone_from(&plan.remaining);
        self.repeated_nodes =
            plan.remaining.iter().copied().filter(|id| plan.progress.restored.contains_key(id)).collect();
        self.kafka_version = Some(plan.progress.kafka_version.to_string());
        self.problems.extend(plan.problems.iter().cloned().chain(directories::review(node)?));
        self.problems.sort();
        self.problems.dedup();
        Ok(())
    }

    /// Adds the changes of `node`, merged with those of its earlier attempt.
    fn add_node(&mut self, node: &LocalNode, plan: &Plan) {
        let index = self.nodes.iter().position(|report| report.node_id == node.id.0);
        let earlier = index.map(|index| self.nodes.remove(index));
        let (earlier_count, mut set_aside) =
            earlier.map(|earlier| (earlier.znode_write_count, earlier.set_aside)).unwrap_or_default();
        for replica in &plan.placement.set_aside {
            set_aside.push(node.set_aside.dir(&replica.log_dir).join(replica.name.as_str()));
        }

        let writes = plan.before_restore.iter().chain(&plan.after_restore);
        self.nodes.push(NodeReport {
            node_id: node.id.0,
            is_exported: plan.is_exporting,
            znode_write_count: earlier_count + writes.filter(|write| !Operation::is_internal(write)).count(),
            replica_count: plan.placement.kept.len(),
            set_aside,
        });
    }
}

/// Finds the metadata logs of the takeover in `tree`, and sorts the nodes by them.
fn select_takeover(nodes: &mut [LocalNode], tree: &Tree) -> anyhow::Result<()> {
    for node in &mut *nodes {
        if let Some(claim) = plan::claim(tree, node)? {
            node.select_takeover(claim.directory_id)?;
        }
    }
    nodes.sort_by_key(|node| Reverse(node.metadata.as_ref().map(|metadata| metadata.end)));
    Ok(())
}

/// Plans the run of each node in turn, on the tree that the previous plans would leave.
fn preview(mut tree: Tree, nodes: &[LocalNode], options: &Options) -> anyhow::Result<Report> {
    let mut report = Report::default();
    for node in nodes {
        let Some(claim) = plan::claim(&tree, node)? else {
            ensure!(directories::is_restored(node)?, plan::left_behind(node));

            // If nothing shows that a rollback has run or would run, the command was probably given by
            // mistake.
            ensure!(
                !report.nodes.is_empty() || node.set_aside.exists,
                "the cluster was never taken over, or its rollback is complete: node {} can run Kafka as it \
                 is",
                node.id
            );
            continue;
        };

        let plan = plan::plan(tree, &claim, node, options)?;
        report.add(node, &plan)?;
        tree = plan.tree;
    }
    Ok(report)
}
