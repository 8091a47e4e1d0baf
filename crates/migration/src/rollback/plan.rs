//! The decisions of one node's run. They read its directories, and change nothing.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use ottla_config::problem::Problem;
use ottla_metadata::image::Endpoint;
use ottla_protocol::types::BrokerId;
use ottla_storage::layout::CLUSTER_METADATA_DIR;

use super::node::{FORMED_BY_OTTLA, LocalNode, Metadata};
use super::progress::{Export, PROGRESS_PATH, Progress, fingerprint};
use super::replicas::Placement;
use super::{Options, directories};
use crate::claim::{CLAIM_PATH, Claim, NodeRegistration, Origin, ROOT_PATH};
use crate::export::{self, Draft, KafkaVersion, Operation, TOPIC_IDS_PATH, Target, Topics, operations};
use crate::import::abbreviated;
use crate::passwords::PasswordEncoder;
use crate::tree::Tree;
use crate::znodes::{self, ClusterIdZnode, ProducerIdBlockZnode, paths};

/// Number of producer ids that are left unused if a node is skipped. Its log may have allocated more blocks.
const PRODUCER_ID_GAP: i64 = 1_000_000_000;

/// The refusal of a node whose metadata log is shorter than one that is partly exported.
#[derive(Debug, thiserror::Error)]
#[error(
    "the rollback of node {0} was interrupted while it wrote to ZooKeeper\n  Run it there again first. If \
     that node is lost, pass --skip-node {0}."
)]
pub(super) struct ExportIncomplete(i32);

/// The changes of one node's run, in the order of the fields.
pub(super) struct Plan {
    /// The writes that precede the changes of the directories.
    pub(super) before_restore: Vec<Operation>,
    /// The topics for which the directories are restored; `None` if they are left alone.
    pub(super) topics: Option<Topics>,
    /// The destinations of the partition directories for `topics`.
    pub(super) placement: Placement,
    /// The writes that follow.
    pub(super) after_restore: Vec<Operation>,
    /// The last multi, which removes the claim and the fence. It is empty unless the rollback is complete.
    pub(super) release: Vec<Operation>,
    /// The id in `/cluster/id`.
    pub(super) cluster_id: String,
    /// `true` if the run exports the node's metadata log.
    pub(super) is_exporting: bool,
    /// The progress after all writes.
    pub(super) progress: Progress,
    /// The nodes on which the rollback must run after this one.
    pub(super) remaining: Vec<i32>,
    /// The blockers and the warnings of the export.
    pub(super) problems: Vec<Problem>,
    /// The tree after all writes.
    pub(super) tree: Tree,
}

/// A draft whose changes are collected in stages, each of which is written after the one before.
struct Stages {
    draft: Draft,
    /// The tree at the end of the previous stage.
    written: Tree,
}

impl Stages {
    /// Ends a stage, and returns its writes.
    fn end(&mut self) -> Vec<Operation> {
        let operations = operations(&self.written, &self.draft.tree);
        self.written.clone_from(&self.draft.tree);
        operations
    }

    /// Ends a stage that also stores `progress`.
    fn end_with(&mut self, progress: &Progress) -> Vec<Operation> {
        self.draft.put(PROGRESS_PATH, progress);
        self.end()
    }
}

/// Returns the claim of the cluster to which `node` belongs, or `None` if Ottla does not hold the cluster.
///
/// Errors: the tree is that of another cluster, or of one that was not taken over.
pub(super) fn claim(tree: &Tree, node: &LocalNode) -> anyhow::Result<Option<Claim>> {
    let cluster_id = cluster_id(tree)?;
    if let Some(own) = node.cluster_id.as_ref().filter(|own| **own != cluster_id) {
        bail!(
            "node {} belongs to the cluster {own}, but ZooKeeper holds the cluster {cluster_id}\n  Check \
             zookeeper.connect, including its chroot.",
            node.id
        );
    }

    let claim = Claim::read(tree).map_err(anyhow::Error::msg)?;
    ensure!(claim.as_ref().is_none_or(|claim| claim.origin == Origin::Takeover), FORMED_BY_OTTLA);
    Ok(claim)
}

/// Returns the listeners at which the nodes of the cluster would be running.
pub(super) fn listeners(tree: &Tree, node: &LocalNode) -> anyhow::Result<BTreeSet<(BrokerId, String)>> {
    let mut listeners = BTreeSet::new();
    for (id, registration) in NodeRegistration::read_all(tree).map_err(anyhow::Error::msg)? {
        listeners.extend([(id, registration.controller), (id, registration.inter_broker)]);
    }

    // Nodes that joined through another node are only in the metadata log.
    let Some(Metadata { image, .. }) = &node.metadata else { return Ok(listeners) };
    let controllers = image.cluster.controllers.values().map(|node| (node.id, &node.endpoints));
    let brokers = image.cluster.brokers.values().map(|node| (node.id, &node.endpoints));
    for (id, endpoints) in controllers.chain(brokers) {
        if let Some(Endpoint { host, port, .. }) = endpoints.first()
            && listeners.iter().all(|(known, _)| *known != id)
        {
            listeners.insert((id, format!("{host}:{port}")));
        }
    }
    Ok(listeners)
}

/// Decides on the run of `node`.
///
/// Errors: the run is refused. Problems of the export are in the plan instead.
pub(super) fn plan(tree: Tree, claim: &Claim, node: &LocalNode, options: &Options) -> anyhow::Result<Plan> {
    let cluster_id = cluster_id(&tree)?;
    let mut progress = read_progress(&tree, claim, node)?;
    let mut stages = Stages { draft: Draft::new(tree.clone()), written: tree };

    let mut before_restore = Vec::new();
    let mut after_restore = Vec::new();
    let mut release = Vec::new();
    let mut topics = None;
    let mut remaining = Vec::new();
    let mut is_exporting = false;
    let mut placement = Placement::default();

    // Once the rollback is finishing, every directory is final, and only Ottla's znodes remain to be deleted.
    if progress.is_finishing {
        ensure!(!progress.skipped.contains(&node.id.0), left_behind(node));
    } else {
        directories::check_journals(node)?;
        directories::check_corrupt_ranges(node)?;

        add_nodes(&mut progress, &stages.draft.tree, node, options)?;
        let exported = select_export(&mut progress, node, options)?;
        is_exporting = exported.is_some();

        // If the claimant had a metadata log, the cluster may have changed since the import. Without that log
        // and without any export, ZooKeeper would return to Kafka with outdated metadata.
        let is_claimant = node.state.as_ref().is_some_and(|state| state.directory_id == claim.directory_id);
        ensure!(
            is_exporting || progress.export.is_some() || !(is_claimant && claim.has_metadata_log),
            "the metadata log of node {} is missing, and ZooKeeper has only the state of the takeover\n  Run \
             the rollback on another node first, or restore {}.",
            node.id,
            node.metadata_dir.join(CLUSTER_METADATA_DIR).display()
        );

        // The node counts as not restored until its directories are done, so that no other node completes the
        // rollback meanwhile.
        progress.restored.remove(&node.id.0);
        before_restore = export(&mut stages, &mut progress, node, exported);

        // Plan the directories for the topics that ZooKeeper has after the export, and record that
        // afterwards.
        let current = Topics::read(&stages.draft.tree);
        progress.restored.insert(node.id.0, fingerprint(&current, node.id));
        placement = Placement::plan(node, &current)?;
        progress.missing.insert(node.id.0, placement.missing(node, &current));
        remaining = progress.remaining(&current);
        after_restore = stages.end_with(&progress);

        // The last node shrinks the ISRs, which no later export can overwrite. Only then is the rollback
        // marked as finishing.
        if remaining.is_empty() {
            exclude_skipped(&mut stages.draft, &progress, &current);
            exclude_missing(&mut stages.draft, &progress);
            after_restore.extend(stages.end());
            progress.is_finishing = true;
            after_restore.extend(stages.end_with(&progress));
        }
        topics = Some(current);
    }

    // The topic ids may need several multis. The claim and the fence are removed together, in the last one.
    if progress.is_finishing {
        stages.draft.remove(TOPIC_IDS_PATH);
        after_restore.extend(stages.end());
        stages.draft.remove(ROOT_PATH);
        release = stages.end();
        stages.draft.remove(paths::CONTROLLER);
        release.extend(stages.end());
    }

    let Draft { tree, problems } = stages.draft;
    Ok(Plan {
        before_restore,
        topics,
        placement,
        after_restore,
        release,
        cluster_id,
        is_exporting,
        progress,
        remaining,
        problems,
        tree,
    })
}

/// Returns the refusal of a node that still has Ottla's files after the rollback of its cluster.
pub(super) fn left_behind(node: &LocalNode) -> String {
    format!(
        "the cluster has returned to Kafka without node {}, or {CLAIM_PATH} was deleted\n  The node's \
         replicas are outdated. Move its directories away, and start it empty with Kafka.",
        node.id
    )
}

/// Returns the stored progress, or a new one, with all registered nodes.
fn read_progress(tree: &Tree, claim: &Claim, node: &LocalNode) -> anyhow::Result<Progress> {
    let registrations = NodeRegistration::read_all(tree).map_err(anyhow::Error::msg)?;

    // A node that has served must be registered with this very disk. The log of an earlier takeover may well
    // be the longest, and must not be exported.
    if let Some(state) = &node.state
        && node.served_image().is_some()
    {
        let is_own = |(id, registration): &(BrokerId, NodeRegistration)| {
            *id == node.id && registration.directory_id == state.directory_id
        };
        ensure!(
            registrations.iter().any(is_own),
            "the directories of node {0} are from an earlier takeover, or from a replaced disk\n  Use its \
             current directories, or pass --skip-node {0} on another node.",
            node.id
        );
    }

    let mut progress =
        znodes::read(tree, PROGRESS_PATH).map_err(anyhow::Error::msg)?.unwrap_or_else(|| Progress {
            kafka_version: KafkaVersion::infer(tree, &node.config),
            has_topic_ids: export::has_topic_ids(tree),
            export: None,
            nodes: BTreeSet::new(),
            restored: [].into(),
            missing: [].into(),
            skipped: BTreeSet::new(),
            is_finishing: false,
        });

    progress.nodes.extend(registrations.iter().map(|(id, _)| id.0).chain([claim.node_id, node.id.0]));
    Ok(progress)
}

/// Adds the nodes that `node` knows, and those that the operator skips.
fn add_nodes(
    progress: &mut Progress,
    tree: &Tree,
    node: &LocalNode,
    options: &Options,
) -> anyhow::Result<()> {
    let in_tree = Topics::read(tree);
    let mut known: BTreeSet<i32> =
        in_tree.iter().flat_map(|(_, topic)| topic.replicas.values().flatten().copied()).collect();
    // Without an import nothing has changed, so a node that never started Ottla has nothing to do.
    if let Some(Metadata { image, end, voters }) = &node.metadata {
        // A shorter log may have nodes that were removed since.
        if progress.export.is_none_or(|export| export.end <= *end) {
            // A voter without the broker role may have committed records that every broker lacks.
            known.extend(image.cluster.brokers.keys().chain(voters).map(|id| id.0));
            for partition in image.topics.iter().flat_map(|topic| topic.partitions.values()) {
                known.extend(partition.replicas.iter().map(|id| id.0));
            }
        }
        progress.nodes.extend(&known);
    }

    for id in &options.skipped_nodes {
        ensure!(*id != node.id.0, "--skip-node {id} names the node on which the command runs");
        ensure!(
            progress.nodes.contains(id) || known.contains(id),
            "--skip-node {id}: the cluster has no such node"
        );
    }
    progress.skipped.extend(&options.skipped_nodes);
    progress.skipped.remove(&node.id.0);
    Ok(())
}

/// Returns the node's metadata unless ZooKeeper has that of a longer log.
fn select_export<'a>(
    progress: &mut Progress,
    node: &'a LocalNode,
    options: &Options,
) -> anyhow::Result<Option<&'a Metadata>> {
    let is_longest = |metadata: &&Metadata| progress.export.is_none_or(|export| export.end <= metadata.end);
    let mut exported = node.metadata.as_ref().filter(is_longest);

    // An interrupted export has left a mix in ZooKeeper. A shorter log may replace it only if the operator
    // has declared the exporting node lost.
    if let Some(export) = progress.export
        && !export.is_complete
        && exported.is_none()
    {
        if !progress.skipped.contains(&export.node_id) {
            return Err(ExportIncomplete(export.node_id).into());
        }
        exported = Some(node.metadata.as_ref().with_context(|| {
            format!("node {} has no metadata log\n  Run the rollback on another node first.", node.id)
        })?);
        // One of the finished nodes may have a longer log than this one.
        progress.restored.clear();
    }

    // Another release needs another export, which only the longest log can give.
    if let Some(version) = options.kafka_version.filter(|version| *version != progress.kafka_version) {
        if let Some(export) = progress.export
            && exported.is_none()
        {
            bail!(
                "node {0} has written the metadata for Kafka {1}\n  Run the rollback on node {0} again with \
                 --kafka-version {version}, or omit the option.",
                export.node_id,
                progress.kafka_version
            );
        }
        progress.kafka_version = version;
    }
    Ok(exported)
}

/// Returns the writes of the export, between the two that record its start and its end.
fn export(
    stages: &mut Stages,
    progress: &mut Progress,
    node: &LocalNode,
    exported: Option<&Metadata>,
) -> Vec<Operation> {
    let export =
        exported.map(|metadata| Export { node_id: node.id.0, end: metadata.end, is_complete: false });
    progress.export = export.or(progress.export);
    let mut operations = stages.end_with(progress);

    if let Some(Metadata { image, .. }) = exported {
        let version = progress.kafka_version;
        let has_topic_ids = progress.has_topic_ids;
        export::export(&mut stages.draft, image, Target { version, has_topic_ids, config: &node.config });
    }

    // Only a node that has registered exports its passwords. Any other may not have set those that the import
    // could not decrypt, and would delete them.
    if let Some(image) = node.served_image() {
        export::export_passwords(
            &mut stages.draft,
            image,
            node.id,
            &PasswordEncoder::from_config(&node.config),
        );
    }

    operations.extend(stages.end());
    progress.export = progress.export.map(|export| Export { is_complete: true, ..export });
    operations.extend(stages.end_with(progress));
    operations
}

/// Makes the znodes safe for the loss of the skipped nodes.
fn exclude_skipped(draft: &mut Draft, progress: &Progress, topics: &Topics) {
    let lost: BTreeSet<i32> =
        progress.skipped.iter().copied().filter(|id| !progress.is_current(*id, topics)).collect();
    for id in &lost {
        let reason = "the node is skipped: it must start with empty directories, and changes of the \
                      metadata that only it had received are lost";
        draft.warn(format!("node {id}"), reason);
    }

    if !lost.is_empty() {
        let stranded = export::remove_from_isrs(draft, |_, _, id| lost.contains(&id));
        if !stranded.is_empty() {
            let reason = "only skipped nodes are in sync, so these partitions stay offline until an unclean \
                          election, and lose all records if such a node returns empty before that";
            draft.warn(paths::TOPICS, format!("{reason}: {}", abbreviated(&stranded)));
        }

        // A lost node's log may have allocated producer ids that no export has seen.
        let last =
            draft.read::<ProducerIdBlockZnode>(paths::PRODUCER_ID_BLOCK).map_or(0, |block| block.block_end);
        export::reserve_producer_ids(draft, last.saturating_add(1 + PRODUCER_ID_GAP));
    }
}

/// Keeps Kafka from electing a replica whose directory is missing, and which it would create empty.
fn exclude_missing(draft: &mut Draft, progress: &Progress) {
    let stranded = export::remove_from_isrs(draft, |topic, index, id| {
        let partitions = progress.missing.get(&id).and_then(|topics| topics.get(topic));
        partitions.is_some_and(|partitions| partitions.contains(&index))
    });
    if !stranded.is_empty() {
        let reason = "no in-sync replica has a directory, so Kafka will empty the other replicas too. To \
                      keep their records, start only their brokers, and force an unclean election";
        draft.warn(paths::TOPICS, format!("{reason}: {}", abbreviated(&stranded)));
    }
}

fn cluster_id(tree: &Tree) -> anyhow::Result<String> {
    let znode = znodes::read::<ClusterIdZnode>(tree, paths::CLUSTER_ID).map_err(anyhow::Error::msg)?;
    Ok(znode
        .context("ZooKeeper has no Kafka cluster here\n  Check zookeeper.connect, including its chroot.")?
        .id)
}
