//! A node's first start through ZooKeeper: the takeover of Kafka's cluster, or the formation of a new one.
//!
//! The node repeats one cycle: it reads its directories and the znodes, [`next_step`] decides, and [`Actor`]
//! writes files and then returns the znode [`Write`]s that commit the step. A crash anywhere only causes the
//! same decision again.
//!
//! ```text
//! claimant:     Claim ─► CreateMetadataLog ─────────────────────► Complete
//! other nodes:  Wait ──► (Format, if the node is empty) ─► Register ─► Complete
//! ```

mod actor;
mod decision;
mod logs;
mod observer;
#[cfg(test)]
mod tests;
mod writes;

use ottla_protocol::types::{BrokerId, DirectoryId, TopicPartition};
use ottla_replication::quorum::VoterEndpoint;

pub use self::actor::{Actor, NewCluster};
pub use self::decision::next_step;
pub use self::observer::Observer;
pub use self::writes::{Write, commit};
use crate::claim::{Claim, NodeRegistration, Origin};
use crate::node_state::Membership;

/// Target number of voters, so that a majority survives one failure.
pub const VOTER_COUNT: usize = 3;

/// The configuration of the starting node.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// `broker.id`, if the operator has set it.
    pub id: Option<BrokerId>,
    /// The id with which the node forms a new cluster if `id` is `None`.
    pub default_id: BrokerId,
    /// The id that the cluster must have, if the operator has set one.
    pub cluster_id: Option<String>,
    /// The advertised controller listener.
    pub controller: VoterEndpoint,
    /// The bound port of the controller listener.
    pub controller_port: u16,
    /// The advertised inter-broker listener, as `host:port`.
    pub inter_broker: String,
}

/// The next step of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait for a limited time, because Kafka is running. The string is the reason.
    WaitForKafka(String),
    /// Wait for another node. The string is the reason.
    Wait(String),
    /// Fence Kafka and claim the cluster.
    Claim(Origin),
    /// Write the first snapshot under this node's claim.
    CreateMetadataLog(Claim),
    /// Obtain a node id from the running cluster, and format the empty directories.
    Format(Admission),
    /// Register in ZooKeeper.
    Register(Admission),
    /// Convert the directories, and record that the node no longer needs ZooKeeper.
    Complete(Claim, Membership),
}

/// The conditions under which a node joins a claimed cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    /// The node's id; `None` if the cluster is to assign one.
    pub node_id: Option<BrokerId>,
    /// The cluster's id.
    pub cluster_id: String,
    /// The way in which the cluster came to run Ottla.
    pub origin: Origin,
    /// Id of the metadata directory; `None` if it needs a new one.
    pub directory_id: Option<DirectoryId>,
    /// The other registered nodes.
    pub others: Vec<NodeRegistration>,
    /// `true` if another disk has registered with this node's id. Then any of its replicas may be outdated.
    pub is_replacement: bool,
    /// The replicated partitions whose imported ISR has this node, but whose log is not in its directories.
    pub missing: Vec<TopicPartition>,
}

impl Admission {
    /// Returns `true` if the controller may trust replicas of this node that lack records. The node must then
    /// not start before those partitions have other leaders.
    #[must_use]
    pub fn needs_other_leaders(&self) -> bool {
        self.is_replacement || !self.missing.is_empty()
    }
}

impl Candidate {
    /// Returns the controller listener as `host:port`.
    fn controller_address(&self) -> String {
        let VoterEndpoint { host, port, .. } = &self.controller;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    fn registration(&self, directory_id: DirectoryId) -> NodeRegistration {
        NodeRegistration {
            directory_id,
            controller: self.controller_address(),
            inter_broker: self.inter_broker.clone(),
        }
    }
}
