//! The decision of a node's next step: a pure function of its directories and the znodes.

use ottla_config::problem::Problem;
use ottla_protocol::types::{BrokerId, TopicPartition};

use super::logs::Logs;
use super::{Admission, Candidate, Step, VOTER_COUNT};
use crate::claim::{CLAIM_PATH, Claim, ClaimState, FENCE_BROKER_ID, NodeRegistration, Origin, ROOT_PATH};
use crate::directories::{Directories, MetadataLogContent};
use crate::import::{Import, REPLAY_SUBJECT};
use crate::node_state::Membership;
use crate::tree::Tree;
use crate::znodes::{self, ClusterIdZnode, ConfigZnode, ControllerZnode, paths};

/// Compose keeps ZooKeeper's container when only the broker's image changes, and the broker's data is gone.
const DEVELOPMENT_HINT: &str = "A development stack whose data does not matter can start over with an empty \
                                ZooKeeper: `docker compose down --volumes`";

/// Decides the next step of a node whose first start is incomplete. `import` is that of `tree`.
///
/// Errors: the reasons for which the node must not start, at least one.
pub fn next_step(
    node: &Candidate,
    dirs: &Directories,
    tree: &Tree,
    import: &Import,
) -> Result<Step, Vec<Problem>> {
    let view = View::new(node, dirs, tree, import).map_err(|problem| vec![problem])?;
    let step = match Claim::read(tree) {
        Ok(None) => view.unclaimed(),
        Ok(Some(claim)) => view.claimed(claim),
        Err(problem) => Err(problem),
    };
    let step = step.map_err(|problem| vec![problem])?;

    let blockers = view.blockers(&step);
    if blockers.is_empty() { Ok(step) } else { Err(blockers) }
}

/// Returns the sign that Kafka is running, or `None` if it has stopped.
pub(super) fn running_kafka(tree: &Tree) -> Option<String> {
    let ids: Vec<&str> = tree.children(paths::BROKER_IDS).map(|(name, _)| name).collect();
    match ids[..] {
        [] => {
            let has_controller = tree.get(paths::CONTROLLER).is_some_and(|znode| znode.is_ephemeral);
            has_controller.then(|| "a Kafka controller is still registered in /controller".to_owned())
        }
        [id] => Some(format!("the Kafka broker {id} is still registered in /brokers/ids")),
        _ => Some(format!("the Kafka brokers {} are still registered in /brokers/ids", ids.join(", "))),
    }
}

/// The content of a node's directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    /// No directory is formatted.
    Empty,
    /// They are Kafka's, and may be partly converted.
    Kafka,
    /// They were formatted for KRaft, or are completely converted.
    Formatted,
}

/// The inputs of a decision, with the ids that they agree on.
struct View<'a> {
    node: &'a Candidate,
    dirs: &'a Directories,
    tree: &'a Tree,
    import: &'a Import,
    content: Content,
    /// The id in the directories, or else the configured one.
    node_id: Option<BrokerId>,
    /// The id in `/cluster/id`.
    cluster_id: Option<String>,
}

impl<'a> View<'a> {
    /// Errors: the ids in the configuration, the directories and ZooKeeper contradict each other.
    fn new(
        node: &'a Candidate,
        dirs: &'a Directories,
        tree: &'a Tree,
        import: &'a Import,
    ) -> Result<Self, Problem> {
        let content = match (dirs.first_of_version(0), dirs.first_of_version(1)) {
            (Some(_), _) => Content::Kafka,
            (None, Some(_)) => Content::Formatted,
            (None, None) => Content::Empty,
        };

        let metadata_dir = dirs.metadata().path.display();
        let node_id = dirs.node_id().or(node.id);
        match (node_id, node.id) {
            (Some(found), Some(set)) if found != set => {
                let reason = format!(
                    "the directories belong to broker {found}, but broker.id is {set}: use the \
                     server.properties of broker {found}"
                );
                return Err(Problem::blocker(metadata_dir, reason));
            }
            (None, _) if content == Content::Kafka => {
                return Err(Problem::blocker(
                    metadata_dir,
                    "meta.properties has no broker.id: set broker.id",
                ));
            }
            _ => {}
        }

        // The cluster id must be the same in ZooKeeper, in the directories and in the configuration.
        let cluster_id = znodes::read::<ClusterIdZnode>(tree, paths::CLUSTER_ID)?.map(|znode| znode.id);
        let mismatch = match (&cluster_id, dirs.cluster_id(), &node.cluster_id) {
            (None, ..) if content != Content::Empty => {
                Some("ZooKeeper has no cluster here, but the log directories belong to one".to_owned())
            }
            (Some(id), Some((dir, stored)), _) if id != stored => Some(format!(
                "ZooKeeper has the cluster id {id}, but {} belongs to the cluster {stored}",
                dir.display()
            )),
            (Some(id), _, Some(set)) if id != set => {
                Some(format!("ZooKeeper has the cluster id {id}, but the configured cluster id is {set}"))
            }
            _ => None,
        };
        if let Some(mismatch) = mismatch {
            let reason = format!("{mismatch}: check zookeeper.connect, including its chroot");
            return Err(Problem::blocker(paths::CLUSTER_ID, reason));
        }
        Ok(Self { node, dirs, tree, import, content, node_id, cluster_id })
    }

    /// Returns the problems that prevent `step`.
    fn blockers(&self, step: &Step) -> Vec<Problem> {
        let of_import = self.import.problems.iter().filter(|problem| problem.is_blocker()).cloned();
        let mut blockers: Vec<_> = match step {
            // A running Kafka may still resolve a blocker, such as a reassignment.
            Step::WaitForKafka(_) => return Vec::new(),

            // A new cluster has no id yet, which the import reports.
            Step::Claim(Origin::New) => {
                let of_import = of_import.filter(|problem| problem.subject != paths::CLUSTER_ID);
                return of_import.chain(self.prepared_broker_configs()).collect();
            }
            _ if self.content != Content::Kafka => return Vec::new(),
            // Old tools can still write znodes after the import. A node needs only its configs and topic ids.
            Step::Register(_) | Step::Complete(..) => {
                let needed = [paths::BROKER_CONFIGS, paths::TOPICS, REPLAY_SUBJECT];
                of_import
                    .filter(|problem| needed.iter().any(|root| problem.subject.starts_with(root)))
                    .collect()
            }
            _ => of_import.collect(),
        };

        if *step == Step::Claim(Origin::Takeover) {
            blockers.extend(self.missing_secret());
        }
        blockers.extend(self.logs().and_then(|logs| logs.check_unreplicated().err()));
        blockers
    }

    /// Returns a blocker if another broker has passwords, and this one has no secret. The secret is probably
    /// missing on that broker too, which could then run neither Ottla nor the fenced Kafka.
    fn missing_secret(&self) -> Option<Problem> {
        let has_replicas = |id: &&BrokerId| self.import.summary.brokers.contains_key(&id.0);
        let id = self.import.brokers_needing_secret.iter().find(has_replicas)?;
        let reason = format!(
            "cannot decrypt the passwords, because password.encoder.secret is not set: set it to the secret \
             of broker {id}, or start that broker first"
        );
        Some(Problem::blocker(paths::broker_config(Some(*id)), reason))
    }

    /// Returns a blocker for each znode with broker configs, which a new cluster does not import.
    fn prepared_broker_configs(&self) -> impl Iterator<Item = Problem> {
        self.tree.children(paths::BROKER_CONFIGS).filter_map(|(name, _)| {
            let path = format!("{}/{name}", paths::BROKER_CONFIGS);
            let ConfigZnode { config } = znodes::read(self.tree, &path).ok()??;
            let reason = "a new cluster does not import broker configs: move them to server.properties, and \
                          delete the znode";
            (!config.is_empty()).then(|| Problem::blocker(path, reason))
        })
    }

    /// Decides for a cluster without a claim.
    fn unclaimed(&self) -> Result<Step, Problem> {
        self.check_no_fence()?;

        let has_kafka = self.cluster_id.is_some() || self.tree.children(paths::TOPICS).next().is_some();
        let running = running_kafka(self.tree);
        Ok(match self.content {
            Content::Empty if has_kafka || running.is_some() => Step::Wait(format!(
                "ZooKeeper has a Kafka cluster that has not been taken over, and this node's directories \
                 are empty: start Ottla on a broker that has its data first. For a new cluster, use another \
                 chroot in zookeeper.connect. {DEVELOPMENT_HINT}"
            )),
            Content::Empty => Step::Claim(Origin::New),
            Content::Kafka => match (running, &self.missing()[..]) {
                (Some(reason), _) => Step::WaitForKafka(reason),
                (None, []) => Step::Claim(Origin::Takeover),

                // The claimant starts before all other nodes, so it must have every log for which it is in
                // sync.
                (None, [partition, ..]) => Step::Wait(format!(
                    "this broker is in the ISR of {partition}, but has no log with that topic's id, so \
                     another broker must take the cluster over first. Is a disk of log.dirs not mounted? If \
                     no broker has that log, see \"A broker whose logs are missing\" in the migration guide"
                )),
            },
            Content::Formatted => {
                let reason = format!(
                    "the directory is formatted for KRaft, but ZooKeeper has no {CLAIM_PATH}: start this \
                     node with process.roles instead of zookeeper.connect, or empty its directories"
                );
                return Err(Problem::blocker(self.dirs.metadata().path.display(), reason));
            }
        })
    }

    /// Errors: an unclaimed cluster has a persistent `/controller`, or other remains of a claim.
    fn check_no_fence(&self) -> Result<(), Problem> {
        let interrupted =
            "the znode is left from an interrupted rollback: run `ottla migrate rollback` again";
        if self.tree.get(paths::CONTROLLER).is_some_and(|znode| !znode.is_ephemeral) {
            let holder = znodes::read::<ControllerZnode>(self.tree, paths::CONTROLLER).ok().flatten();
            let reason = match holder {
                Some(holder) if holder.broker_id == FENCE_BROKER_ID => interrupted,
                _ => {
                    "the znode is persistent, so Kafka's own migration to KRaft (KIP-866) is in progress or \
                     complete. Finish it and use `ottla migrate roll`, or revert it and delete this znode"
                }
            };
            return Err(Problem::blocker(paths::CONTROLLER, reason));
        }
        match self.tree.get(ROOT_PATH) {
            Some(_) => Err(Problem::blocker(ROOT_PATH, format!("{interrupted}, or delete the znode"))),
            None => Ok(()),
        }
    }

    /// Decides for a cluster with a claim.
    fn claimed(&self, claim: Claim) -> Result<Step, Problem> {
        if claim.state != ClaimState::Running {
            let reason = "the cluster is being rolled back to Kafka: run `ottla migrate rollback` on every \
                          remaining node. Then Kafka can start, or Ottla can take the cluster over again";
            return Err(Problem::blocker(CLAIM_PATH, reason));
        }

        let Some(cluster_id) = self.cluster_id.clone() else {
            return Err(Problem::blocker(paths::CLUSTER_ID, "the znode was deleted: restore it"));
        };
        if self.content == Content::Kafka && claim.origin == Origin::New {
            let reason = "empty nodes have formed a new cluster here, but the log directories are Kafka's: \
                          check zookeeper.connect, including its chroot";
            return Err(Problem::blocker(CLAIM_PATH, reason));
        }

        if claim.has_metadata_log {
            return self.join(claim, cluster_id);
        }

        // Only the disk that has made the claim creates the metadata log. All other nodes wait for it.
        let is_claimant =
            self.dirs.state.as_ref().is_some_and(|state| state.directory_id == claim.directory_id);
        if is_claimant && self.dirs.metadata_log != MetadataLogContent::Records {
            return Ok(Step::CreateMetadataLog(claim));
        }
        let reason = format!(
            "node {} has claimed the cluster, and has not created the metadata log yet. If the disk with \
             which it started is lost, delete the znodes {ROOT_PATH} and /controller",
            claim.node_id
        );

        // A node with the claimant's id and other data would wait forever. An empty one only waits: of
        // several empty nodes with the same id, one may have won the claim a moment ago.
        if self.node_id == Some(BrokerId(claim.node_id)) && self.content != Content::Empty {
            return Err(Problem::blocker(CLAIM_PATH, format!("another disk of {reason}")));
        }
        Ok(Step::Wait(reason))
    }

    /// Decides for a cluster whose metadata log exists.
    fn join(&self, claim: Claim, cluster_id: String) -> Result<Step, Problem> {
        let registrations = NodeRegistration::read_all(self.tree)?;
        let rank = registrations.iter().position(|(id, _)| Some(*id) == self.node_id);
        let own = rank.map(|rank| &registrations[rank].1);

        // A registration with this node's address is an earlier one of this node, even under another id.
        let is_other = |(id, other): &&(BrokerId, NodeRegistration)| {
            Some(*id) != self.node_id && other.inter_broker != self.node.inter_broker
        };
        let others: Vec<_> = registrations.iter().filter(is_other).map(|(_, other)| other.clone()).collect();

        // The node's directory id is that of its formatted metadata directory, or else the one in its state
        // file.
        let recorded_id = self.dirs.state.as_ref().map(|state| state.directory_id);
        // The claimant converts its directories before the claim records the metadata log. So a state file
        // with the claim's id, but without a converted directory, is from a copy of the disk, and needs a new
        // id.
        let pending_id = recorded_id.filter(|id| *id != claim.directory_id);
        let directory_id = self.dirs.metadata_directory_id().or(pending_id);

        // The node needs metadata from somewhere: its own log, or another node. A first snapshot counts only
        // if it was written under this claim.
        let has_log = match self.dirs.metadata_log {
            MetadataLogContent::Nothing => false,
            MetadataLogContent::FirstSnapshot => directory_id == Some(claim.directory_id),
            MetadataLogContent::Records => true,
        };

        if others.is_empty() && !has_log {
            let reason = format!(
                "node {} has run this cluster alone, and its metadata log is not in these directories. \
                 ZooKeeper is outdated since then, so it is not imported again: restore that disk. To \
                 discard everything that was written since then, delete the znodes {ROOT_PATH} and \
                 /controller (for a new cluster also /cluster), and start again. {DEVELOPMENT_HINT}",
                claim.node_id
            );
            let hint = match self.node_id {
                Some(_) => "",
                None => ". If this is a second node, give each its own address with --listen HOST:PORT",
            };
            return Err(Problem::blocker(CLAIM_PATH, reason + hint));
        }

        // The last step needs a registration and a state file that both match this disk. The first registered
        // nodes become voters.
        let is_registered =
            own.is_some() && own == directory_id.map(|id| self.node.registration(id)).as_ref();
        if is_registered && recorded_id == directory_id && self.content != Content::Empty {
            let bootstrap_servers = others.into_iter().map(|other| other.controller).collect();
            let auto_join = rank.is_some_and(|rank| rank < VOTER_COUNT);
            return Ok(Step::Complete(claim, Membership { bootstrap_servers, auto_join }));
        }

        let admission = Admission {
            node_id: self.node_id,
            cluster_id,
            origin: claim.origin,
            directory_id,
            others,
            is_replacement: own.is_some_and(|own| Some(own.directory_id) != directory_id),
            missing: if own.is_some() { Vec::new() } else { self.missing() },
        };
        Ok(if self.content == Content::Empty { Step::Format(admission) } else { Step::Register(admission) })
    }

    /// Returns the replicated partitions whose ISR has this node, but whose log is not in its directories.
    fn missing(&self) -> Vec<TopicPartition> {
        let missing = self.logs().into_iter().flat_map(|logs| logs.missing());
        missing.filter(|log| log.is_replicated).map(|log| log.partition).collect()
    }

    fn logs(&self) -> Option<Logs<'a>> {
        Some(Logs { node_id: self.node_id?, dirs: self.dirs, tree: self.tree, import: self.import })
    }
}
