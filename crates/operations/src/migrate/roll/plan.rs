//! The plan of a roll: the remaining nodes, their order, and the reasons to refuse it. Pure functions.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{ids, list_partitions};

use super::limits::Limits;
use crate::migrate::level_name;
use crate::migrate::program::Program;
use crate::migrate::survey::{Node, Survey};
use crate::migrate::way_back::WayBack;

/// The goal of a roll. The position in it follows from a survey.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The program that the nodes will run.
    pub target: Target,
    /// The nodes that `--node` has selected. An empty set selects all.
    pub selected: BTreeSet<BrokerId>,
    /// Whether the operator accepts that partitions, or the quorum, are unavailable while a node that they
    /// need is stopped (`--accept-downtime`).
    pub accepts_downtime: bool,
    /// The nodes that this run has replaced, in their order.
    pub rolled: Vec<BrokerId>,
}

/// The program to which a cluster is rolled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// Ottla.
    Ottla,
    /// Apache Kafka.
    Kafka,
}

impl Target {
    /// Returns the value of `--to`.
    pub fn name(self) -> &'static str {
        if self == Self::Ottla { "ottla" } else { "kafka" }
    }

    /// Returns the name of the program in sentences.
    pub fn title(self) -> &'static str {
        if self == Self::Ottla { "Ottla" } else { "Apache Kafka" }
    }

    /// Returns the other direction.
    pub fn opposite(self) -> Self {
        if self == Self::Ottla { Self::Kafka } else { Self::Ottla }
    }

    /// Returns `true` if `program` is this target.
    pub fn matches(self, program: &Program) -> bool {
        program.is_ottla() == (self == Self::Ottla)
    }
}

impl Plan {
    /// Returns `true` if the roll includes the node `id`.
    pub fn includes(&self, id: BrokerId) -> bool {
        self.selected.is_empty() || self.selected.contains(&id)
    }

    /// Returns the nodes that do not run the target yet, in the order of the roll.
    ///
    /// A node that is down or behind comes first, because no other node is safe to stop before it has
    /// recovered. Brokers precede controllers, and the active controller is last, so that it moves only once.
    pub fn remaining<'a>(&self, survey: &'a Survey) -> Vec<&'a Node> {
        // A node whose program is unknown counts as done only if this run has replaced it.
        let is_done = |node: &Node| match &node.program {
            Some(program) => self.target.matches(program),
            None => self.rolled.contains(&node.id),
        };

        let partitions = survey.partitions.values();
        let lagging = partitions
            .flat_map(|partition| partition.replicas.iter().filter(|id| !partition.isr.contains(id)))
            .collect_set();
        let mut nodes: Vec<_> =
            survey.nodes.values().filter(|node| self.includes(node.id) && !is_done(node)).collect();

        // `false` sorts first, and the sort is stable, so nodes that are alike stay in id order.
        nodes.sort_by_key(|node| {
            let is_healthy = node.is_ready() && !lagging.contains(&node.id);
            (node.is_running(), is_healthy, survey.active_controller == Some(node.id), node.is_controller)
        });
        nodes
    }

    /// Checks the conditions that no waiting would change: the kind of the cluster, and its feature levels.
    pub fn check_cluster(&self, survey: &Survey, way_back: &WayBack) -> anyhow::Result<()> {
        ensure!(
            !survey.is_zookeeper_mode,
            "this cluster uses ZooKeeper, so it cannot be rolled node by node\n  `ottla migrate check \
             --config FILE` prints the plan for it."
        );

        if self.target == Target::Ottla {
            let level = survey.features.get(METADATA_VERSION).copied().unwrap_or(0);
            let min = MetadataVersion::MINIMUM;
            let max = MetadataVersion::LATEST_PRODUCTION;
            ensure!(
                (min.level()..=max.level()).contains(&level),
                "{METADATA_VERSION} is {}, and Ottla supports {min} to {max}\n  Raise an older level with \
                 kafka-features.sh first. A newer one needs a newer Ottla.",
                level_name(METADATA_VERSION, level)
            );
            return Ok(());
        }

        // The remaining checks are for a return to Kafka.
        ensure!(
            !way_back.is_zookeeper_rollback_enabled,
            "this cluster was taken over from ZooKeeper, and is not finalized\n  `ottla migrate rollback` \
             returns it to Kafka with ZooKeeper. For Kafka with KRaft, run `ottla migrate finalize` first."
        );

        if let Some(reason) = way_back.obstacle() {
            bail!(reason);
        }

        // The nodes that already run Kafka show which feature levels its release supports.
        for node in survey.nodes.values() {
            let Some(program @ Program::Kafka(_)) = &node.program else { continue };
            let is_supported = |name: &String, level: &i16| {
                *level == 0 || node.supported_features.get(name).is_some_and(|levels| levels.contains(level))
            };
            if let Some((name, level)) =
                survey.features.iter().find(|(name, level)| !is_supported(name, level))
            {
                bail!(
                    "node {} runs {program}, which does not support {name}={}\n  Use a newer Kafka on all \
                     nodes, or lower the level with `ottla cluster downgrade`.",
                    node.id,
                    level_name(name, *level)
                );
            }
        }
        Ok(())
    }

    /// Checks that the state of every node and topic is known, and that the roll can start from it.
    pub fn check_start(&self, survey: &Survey, limits: &Limits) -> anyhow::Result<()> {
        let down = survey.ids(|node| self.includes(node.id) && !node.is_running());

        // An interrupted roll leaves at most one node down. That may be the only controller, so a quorum
        // without a leader is accepted if exactly one node is down.
        if let Some(error) = &survey.quorum_error
            && down.len() != 1
        {
            bail!(
                "the active controller is unknown: {error}\n  Start a majority of the controllers. With \
                 ACLs, the user needs the operation describe on the cluster."
            );
        }

        if let Some(id) = self.selected.iter().find(|id| !survey.nodes.contains_key(id)) {
            bail!("node {id} does not exist\n  The nodes are {}.", ids(&survey.ids(|_| true)));
        }

        ensure!(
            down.len() <= 1,
            "the nodes {} are down\n  Start them, remove those that are gone with `ottla cluster remove`, or \
             select the others with --node.",
            ids(&down)
        );

        // A node that fetches the metadata log but responds on no listener runs an unknown program.
        for node in survey.nodes.values().filter(|node| node.is_running() && node.program.is_none()) {
            let id = node.id;
            let reason = node.error.as_deref().unwrap_or("its address is unknown");
            ensure!(
                !node.is_unfenced,
                "broker {id} is running, but does not respond: {reason}\n  Run this command where all \
                 brokers are reachable."
            );
            ensure!(
                node.is_broker || !self.selected.is_empty(),
                "the program of controller {id} is unknown: {reason}\n  Run this command where the \
                 controller listeners are reachable. Or name the nodes with --node; such a controller is \
                 then restarted whatever it runs."
            );
        }

        ensure!(
            limits.hidden_topics.is_empty(),
            "some topics cannot be described, so no broker is known to be safe to stop: {}\n  The user needs \
             the operations describe and describe-configs on all topics.",
            list_partitions(&Vec::from_iter(limits.hidden_topics.iter().cloned()))
        );
        Ok(())
    }

    /// Returns the downtime that no waiting avoids, one sentence for each kind.
    pub fn downtime(&self, survey: &Survey, limits: &Limits) -> Vec<String> {
        let to_stop = self.remaining(survey).into_iter().filter(|node| node.is_running());
        let to_stop = to_stop.map(|node| node.id).collect_set();
        let cluster = survey.snapshot(&|topic| limits.min_isr(topic));
        let is_stopped = |replicas: &[BrokerId]| replicas.iter().any(|id| to_stop.contains(id));
        let offline =
            cluster.names(&|partition| is_stopped(partition.replicas) && partition.has_single_replica());
        let read_only =
            cluster.names(&|partition| is_stopped(partition.replicas) && partition.needs_all_replicas());

        let mut sentences = Vec::new();
        if !offline.is_empty() {
            sentences.push(format!("partitions with one replica go offline: {}", list_partitions(&offline)));
        }
        if !read_only.is_empty() {
            sentences.push(format!(
                "partitions whose min.insync.replicas needs all replicas reject acks=all: {}",
                list_partitions(&read_only)
            ));
        }

        let voters = &cluster.quorum.voters;
        if cluster.quorum.needs_all_voters() && is_stopped(voters) {
            sentences
                .push(format!("the quorum needs all of its voters ({}), and loses its leader", ids(voters)));
        }
        sentences
    }

    /// Checks that the operator has accepted the [`Plan::downtime`], if there is any.
    pub fn check_downtime(&self, survey: &Survey, limits: &Limits) -> anyhow::Result<()> {
        let downtime = self.downtime(survey, limits);
        ensure!(
            downtime.is_empty() || self.accepts_downtime,
            "the roll would cause downtime while a node is stopped:\n  * {}\n  Add replicas or voters first \
             (`ottla cluster rebalance --replicas 3`), or pass --accept-downtime.",
            downtime.join("\n  * ")
        );
        Ok(())
    }
}
