//! A read-only summary of the control plane, for metrics and health probes.

use std::time::Duration;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::clock::Suspension;
use ottla_protocol::messages::describe_quorum_request::{DescribeQuorumRequest, PartitionData, TopicData};
use ottla_protocol::time::{Monotonic, Timestamp};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};
use ottla_replication::quorum::{METADATA_PARTITION, METADATA_TOPIC, Quorum, Role};

use super::{Node, Phase};

/// The state of a node's control plane.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeStatus {
    /// The stage of the node. A controller-only node is `Running` from its start.
    pub state: NodeState,
    /// `true` if this node is the active controller.
    pub is_active_controller: bool,
    /// This node's view of the metadata quorum.
    pub quorum: QuorumStatus,
    /// The time at which the broker's session expires unless it is renewed, or `None` if it cannot expire. A
    /// broker without contact to the controller stays `Running` after that, but has probably been fenced.
    pub session_expires_at: Option<Monotonic>,
    /// `true` while heartbeats are suspended because a shard or the metadata log is blocked.
    pub is_stalled: bool,
    /// The offset of the last applied metadata record, or `None` before the first status.
    pub last_applied_offset: Option<Offset>,
    /// The append time of the last applied metadata record, if there is one.
    pub last_applied_at: Option<Timestamp>,
    /// The latest early fence of each broker by this node as the active controller, for ten minutes.
    pub early_fences: Vec<EarlyFence>,
    /// The suspension of deletions by time, while there is evidence against the wall clock.
    pub clock_suspension: Option<Suspension>,
    /// Counts since the start of the process.
    pub counters: ControllerCounters,
}

/// The fencing of a silent broker before its session had expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EarlyFence {
    /// The broker.
    pub broker: BrokerId,
    /// The time of the fence.
    pub at: Monotonic,
    /// The time for which the broker had been silent.
    pub silence: Duration,
    /// The time of the next heartbeat of the same process, which makes this a false fence.
    pub returned_at: Option<Monotonic>,
    /// Number of the broker's recent false fences. Each doubles its threshold.
    pub false_count: u32,
}

/// The stage of a node between startup and shutdown (Kafka `BrokerState`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeState {
    /// The broker is not registered, or has not caught up with the metadata log.
    #[default]
    Starting,
    /// The broker is opening its logs, or waits to be unfenced for the first time.
    Recovering,
    /// The broker is unfenced.
    Running,
    /// The broker was running, and the controller has fenced it.
    Fenced,
    /// The controller is moving the broker's leaderships away.
    ControlledShutdown,
    /// The node is closing its logs.
    Stopping,
}

/// One node's view of the metadata quorum.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QuorumStatus {
    /// The role of this node.
    pub role: QuorumRole,
    /// The leader, if it is known.
    pub leader: Option<BrokerId>,
    /// The highest epoch seen.
    pub epoch: LeaderEpoch,
    /// The candidate that this node voted for in the epoch.
    pub voted_for: Option<BrokerId>,
    /// The high watermark of the metadata log, if it is known.
    pub high_watermark: Option<Offset>,
    /// The end offset of the local metadata log.
    pub log_end_offset: Offset,
    /// The last contact with a leader, if this node has caught up with the log since its start.
    pub leader_contact_at: Option<Monotonic>,
    /// The voters, ordered by id.
    pub voters: Vec<VoterStatus>,
}

/// The role of a node in the metadata quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QuorumRole {
    /// The leader is unknown.
    #[default]
    Unattached,
    /// A voter that fetches from the leader.
    Follower,
    /// A non-voter that fetches from the leader.
    Observer,
    /// A voter that requests pre-votes.
    Prospective,
    /// A voter that requests votes.
    Candidate,
    /// The leader.
    Leader,
    /// A leader that has stepped down.
    Resigned,
}

/// A voter of the metadata quorum. Only the leader knows its progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterStatus {
    /// The voter's node id.
    pub id: BrokerId,
    /// Number of offsets by which the voter's log is behind the leader's, if it has fetched in this epoch.
    pub lag: Option<i64>,
    /// The time of the voter's last fetch in this epoch. `None` for the leader itself.
    pub last_fetch_at: Option<Timestamp>,
}

/// The counters of the controller and the metadata log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ControllerCounters {
    /// Elections of a leader from outside the ISR and the ELR, by this node as the active controller.
    pub unclean_elections: u64,
    /// Brokers that this node has fenced before their sessions had expired.
    pub early_fences: u64,
    /// Early fences after which the same process has returned within its session timeout.
    pub false_fences: u64,
    /// Changes that removed replicas from the ISR of a partition that this broker leads.
    pub isr_shrinks: u64,
    /// Changes that added replicas to the ISR of a partition that this broker leads.
    pub isr_expands: u64,
    /// Records that this node has appended as the leader.
    pub appended_records: u64,
    /// Records that this node has fetched from the leader.
    pub fetched_records: u64,
    /// Finished repairs of the metadata log or its snapshot.
    pub metadata_log_repairs: u64,
    /// Commits on this node as the leader.
    pub commits: u64,
    /// The total time in milliseconds from the last append of each of those commits to the commit.
    pub commit_time_ms: u64,
}

impl Node {
    /// Updates `status`. Once the metadata log is closed, the quorum and the counters keep their last values.
    pub fn update_status(&self, status: &mut NodeStatus) {
        let broker = self.controller_channel.as_ref().and_then(|channel| channel.broker.as_ref());
        status.state = self.state();
        status.is_active_controller = self.control.as_ref().is_some_and(|control| control.is_active());
        status.session_expires_at =
            broker.map(|broker| broker.session().expires_at).filter(|at| *at != Monotonic::NEVER);
        status.is_stalled = self.is_stalled;
        status.clock_suspension = self.clock.trust.suspension();
        status.last_applied_offset = Some(self.published.provenance.last_contained_offset);
        status.last_applied_at =
            Some(self.published.provenance.last_contained_log_timestamp).filter(|at| at.0 > 0);

        if let Some(control) = &self.control {
            status.quorum = self.quorum_status(control.metadata_log.quorum());
            status.counters = ControllerCounters {
                early_fences: self.silence_detector.early_fence_count,
                false_fences: self.silence_detector.false_fence_count,
                metadata_log_repairs: control.metadata_log.repair_count(),
                ..control.counters
            };
        }

        status.early_fences = self.silence_detector.early_fences(self.now.mono).collect();
    }

    /// Counts the ISR changes between the published image and `image`. A starting node replays the changes of
    /// its previous incarnations, which do not count.
    pub(super) fn count_isr_changes(&mut self, image: &MetadataImage, changes: &MetadataChanges) {
        let is_serving = matches!(self.phase, Phase::Running | Phase::ControlledShutdown(_));
        if !is_serving {
            return;
        }
        let Some(control) = &mut self.control else { return };

        // Only the leader of a partition counts its changes.
        for (topic_id, topic) in &changes.topics {
            for partition in &topic.partitions {
                let id = PartitionId { topic_id: *topic_id, partition: *partition };
                if let Some(after) = image.topics.partition(id)
                    && after.leader == self.identity.node_id
                    && let Some(before) = self.published.topics.partition(id)
                {
                    let exceeds = |a: &[BrokerId], b: &[BrokerId]| a.iter().any(|id| !b.contains(id));
                    control.counters.isr_shrinks += u64::from(exceeds(&before.isr, &after.isr));
                    control.counters.isr_expands += u64::from(exceeds(&after.isr, &before.isr));
                }
            }
        }
    }

    fn state(&self) -> NodeState {
        let own = self.published.cluster.broker(self.identity.node_id);
        let is_unfenced = self.shard_count == 0 || own.is_some_and(|broker| !broker.fenced);
        match self.phase {
            Phase::Joining => NodeState::Starting,
            Phase::Starting => NodeState::Recovering,
            Phase::Running if is_unfenced => NodeState::Running,
            Phase::Running if self.is_about_to_serve() => NodeState::Recovering,
            Phase::Running => NodeState::Fenced,
            Phase::ControlledShutdown(_) => NodeState::ControlledShutdown,
            Phase::StoppingShards | Phase::Resigning(_) | Phase::Closing(_) | Phase::Ended => {
                NodeState::Stopping
            }
        }
    }

    /// Returns `true` if the broker's first unfencing is decided, and not yet in the published image. In
    /// single-node mode a running broker is never fenced again.
    fn is_about_to_serve(&self) -> bool {
        self.controller_channel.as_ref().is_none_or(|channel| channel.is_about_to_serve)
    }

    /// Returns this node's view of the quorum.
    fn quorum_status(&self, quorum: &Quorum) -> QuorumStatus {
        // The progress of the voters is taken from a DescribeQuorum response, in which only the leader lists
        // it, and negative values mean that it is unknown.
        let partitions = vec![PartitionData { partition_index: METADATA_PARTITION }];
        let topics = vec![TopicData { topic_name: METADATA_TOPIC.into(), partitions }];
        let described = quorum.describe(&DescribeQuorumRequest { topics }, self.now);

        let log_end_offset = quorum.log().end_offset();
        let voter = |id: BrokerId| {
            let partitions = described.topics.iter().flat_map(|topic| &topic.partitions);
            let mut voters = partitions.flat_map(|partition| &partition.current_voters);
            let progress = voters.find(|voter| voter.replica_id == id.0);
            let end_offset = progress.map(|progress| progress.log_end_offset).filter(|offset| *offset >= 0);
            let last_fetch = progress.map(|progress| Timestamp(progress.last_fetch_timestamp));
            VoterStatus {
                id,
                lag: end_offset.map(|offset| (log_end_offset.0 - offset).max(0)),
                last_fetch_at: last_fetch.filter(|at| at.0 >= 0 && id != self.identity.node_id),
            }
        };

        QuorumStatus {
            role: match quorum.role() {
                Role::Unattached => QuorumRole::Unattached,
                Role::Follower { .. } if quorum.is_voter() => QuorumRole::Follower,
                Role::Follower { .. } => QuorumRole::Observer,
                Role::Prospective => QuorumRole::Prospective,
                Role::Candidate => QuorumRole::Candidate,
                Role::Leader { .. } => QuorumRole::Leader,
                Role::Resigned => QuorumRole::Resigned,
            },
            leader: quorum.leader(),
            epoch: quorum.epoch(),
            voted_for: quorum.election().voted.map(|voted| voted.id),
            high_watermark: quorum.high_watermark(),
            log_end_offset,
            leader_contact_at: match quorum.last_leader_contact() {
                Some((_, at)) if quorum.is_caught_up() => Some(at),
                _ => None,
            },
            voters: quorum.membership().voters().ids().map(voter).collect(),
        }
    }
}

impl QuorumRole {
    /// Returns the role's name in Kafka's metric `current-state`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unattached => "unattached",
            Self::Follower => "follower",
            Self::Observer => "observer",
            Self::Prospective => "prospective",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
            Self::Resigned => "resigned",
        }
    }
}
