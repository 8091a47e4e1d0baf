//! BeginQuorumEpoch, EndQuorumEpoch and the Resigned role.
//!
//! A leader that resigns sends the voters a list of preferred successors. The first one, which has the
//! longest log, starts an election at once, and each later one waits longer. Source: KIP-595; Kafka
//! `ResignedState`, `handleBeginQuorumEpochRequest`, `handleEndQuorumEpochRequest`,
//! `endEpochElectionBackoff`.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::begin_quorum_epoch_request::BeginQuorumEpochRequest;
use ottla_protocol::messages::begin_quorum_epoch_response::{self as begin, BeginQuorumEpochResponse};
use ottla_protocol::messages::end_quorum_epoch_request::{
    self as end_request, EndQuorumEpochRequest, LeaderEndpoint, ReplicaInfo,
};
use ottla_protocol::messages::end_quorum_epoch_response::{self as end, EndQuorumEpochResponse};
use ottla_protocol::random::Random;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, LeaderEpoch};

use super::config::QuorumReplicaConfig;
use super::role::State;
use super::rpc::{
    LeaderHint, METADATA_PARTITION, METADATA_TOPIC, RequestContext, leader_endpoint, singleton,
};
use super::voters::{ReplicaKey, VoterEndpoint};
use super::{Quorum, jitter};

/// The state of a leader that has resigned, until its epoch ends.
#[derive(Debug)]
pub(super) struct Resigned {
    /// Voters that have not acknowledged EndQuorumEpoch.
    unacknowledged: BTreeSet<BrokerId>,
    /// The preferred successors, best first.
    successors: Vec<ReplicaKey>,
    pub(super) election_deadline: Monotonic,
}

impl Resigned {
    pub(super) fn new(
        unacknowledged: BTreeSet<BrokerId>,
        successors: Vec<ReplicaKey>,
        election_deadline: Monotonic,
    ) -> Self {
        Self { unacknowledged, successors, election_deadline }
    }

    /// Builds the request that ends `epoch`, which this replica has led.
    fn end_quorum_epoch_request(
        &self,
        config: &QuorumReplicaConfig,
        epoch: LeaderEpoch,
    ) -> EndQuorumEpochRequest {
        let successors = &self.successors;
        let partition = end_request::PartitionData {
            partition_index: METADATA_PARTITION,
            leader_id: config.local.key.id.0,
            leader_epoch: epoch.0,
            preferred_successors: successors.iter().map(|key| key.id.0).collect(),
            preferred_candidates: successors
                .iter()
                .map(|key| ReplicaInfo {
                    candidate_id: key.id.0,
                    candidate_directory_id: key.directory_to_wire(),
                })
                .collect(),
        };

        let endpoint = |at: &VoterEndpoint| LeaderEndpoint {
            name: at.listener.clone(),
            host: at.host.clone(),
            port: at.port,
        };
        EndQuorumEpochRequest {
            cluster_id: Some(config.cluster_id.clone()),
            topics: vec![end_request::TopicData {
                topic_name: METADATA_TOPIC.into(),
                partitions: vec![partition],
            }],
            leader_endpoints: config.local.endpoints.iter().map(endpoint).collect(),
        }
    }

    /// Returns `true` if every voter has acknowledged EndQuorumEpoch.
    pub(super) fn is_acknowledged_by_all(&self) -> bool {
        self.unacknowledged.is_empty()
    }
}

impl Quorum {
    /// Handles a new leader's announcement, by following it.
    pub(super) fn on_begin_quorum_epoch(
        &mut self,
        request: &BeginQuorumEpochRequest,
        context: &RequestContext,
        now: Now,
    ) -> BeginQuorumEpochResponse {
        if !self.config.has_valid_cluster_id(request.cluster_id.as_deref()) {
            let error_code = ErrorCode::INCONSISTENT_CLUSTER_ID.into();
            return BeginQuorumEpochResponse { error_code, ..Default::default() };
        }
        let Some(request_partition) = singleton!(request.topics, topic_name, partition_index) else {
            let error_code = ErrorCode::INVALID_REQUEST.into();
            return BeginQuorumEpochResponse { error_code, ..Default::default() };
        };

        // The leader is followed even if its request was meant for another directory of this node.
        let endpoints = request.leader_endpoints.iter().map(|at| (&at.name, &at.host, at.port));
        let claim =
            self.on_leader_claim(request_partition.leader_id, request_partition.leader_epoch, endpoints, now);
        let voter = ReplicaKey::from_wire(request.voter_id, request_partition.voter_directory_id);
        let error = match claim {
            Err(error) => error,
            Ok(_) if self.is_local_voter_key(request.voter_id, voter) => ErrorCode::NONE,
            Ok(_) => ErrorCode::INVALID_VOTER_KEY,
        };

        let partition = begin::PartitionData {
            partition_index: METADATA_PARTITION,
            error_code: error.into(),
            leader_id: self.election.leader_id_on_wire(),
            leader_epoch: self.election.epoch.0,
        };
        let leader = leader_endpoint(self.election.leader, self.leader_endpoints(), &context.listener);
        BeginQuorumEpochResponse {
            topics: vec![begin::TopicData { topic_name: METADATA_TOPIC.into(), partitions: vec![partition] }],
            node_endpoints: leader
                .map(|(node_id, at)| begin::NodeEndpoint { node_id, host: at.host.clone(), port: at.port })
                .into_iter()
                .collect(),
            ..Default::default()
        }
    }

    /// Handles a voter's BeginQuorumEpoch response. If the voter does not fetch afterward, the request is
    /// repeated.
    pub(super) fn on_begin_quorum_epoch_response(
        &mut self,
        response: &BeginQuorumEpochResponse,
        now: Now,
    ) -> bool {
        let Some(partition) = singleton!(response.topics, topic_name, partition_index) else { return false };
        if response.error_code != 0 {
            return false;
        }

        let nodes = response.node_endpoints.iter().map(|node| (node.node_id, node.host.clone(), node.port));
        let hint = LeaderHint::new(partition.error_code, partition.leader_epoch, partition.leader_id)
            .with_endpoints(nodes, &self.config.listener);
        if let Some(handled) = self.on_leader_hint(hint, now) {
            return handled;
        }

        partition.error_code == 0
    }

    /// Handles a leader's resignation, by scheduling this replica's pre-vote.
    pub(super) fn on_end_quorum_epoch(
        &mut self,
        request: &EndQuorumEpochRequest,
        context: &RequestContext,
        now: Now,
    ) -> EndQuorumEpochResponse {
        if !self.config.has_valid_cluster_id(request.cluster_id.as_deref()) {
            let error_code = ErrorCode::INCONSISTENT_CLUSTER_ID.into();
            return EndQuorumEpochResponse { error_code, ..Default::default() };
        }
        let Some(request_partition) = singleton!(request.topics, topic_name, partition_index) else {
            let error_code = ErrorCode::INVALID_REQUEST.into();
            return EndQuorumEpochResponse { error_code, ..Default::default() };
        };

        // The replica first becomes a follower of the resigned leader, if it is not one yet. It then replaces
        // its fetch deadline, at which a follower starts a pre-vote.
        let endpoints = request.leader_endpoints.iter().map(|at| (&at.name, &at.host, at.port));
        let claim =
            self.on_leader_claim(request_partition.leader_id, request_partition.leader_epoch, endpoints, now);
        if let (Ok(leader), State::Follower(follower)) = (claim, &mut self.state)
            && self.election.leader == Some(leader)
        {
            let successors = preferred_candidates(request_partition);
            let wait = succession_backoff(&self.config, &successors, &mut self.random);
            follower.fetch_deadline = now.mono + wait;
        }

        let partition = end::PartitionData {
            partition_index: METADATA_PARTITION,
            error_code: claim.err().unwrap_or(ErrorCode::NONE).into(),
            leader_id: self.election.leader_id_on_wire(),
            leader_epoch: self.election.epoch.0,
        };
        let leader = leader_endpoint(self.election.leader, self.leader_endpoints(), &context.listener);
        EndQuorumEpochResponse {
            topics: vec![end::TopicData { topic_name: METADATA_TOPIC.into(), partitions: vec![partition] }],
            node_endpoints: leader
                .map(|(node_id, at)| end::NodeEndpoint { node_id, host: at.host.clone(), port: at.port })
                .into_iter()
                .collect(),
            ..Default::default()
        }
    }

    /// Records that a voter has acknowledged the resignation. Returns `true` if the next request to the peer
    /// needs no backoff.
    pub(super) fn on_end_quorum_epoch_response(
        &mut self,
        source: BrokerId,
        response: &EndQuorumEpochResponse,
        now: Now,
    ) -> bool {
        let Some(partition) = singleton!(response.topics, topic_name, partition_index) else { return false };
        if response.error_code != 0 {
            return false;
        }

        let nodes = response.node_endpoints.iter().map(|node| (node.node_id, node.host.clone(), node.port));
        let hint = LeaderHint::new(partition.error_code, partition.leader_epoch, partition.leader_id)
            .with_endpoints(nodes, &self.config.listener);
        if let Some(handled) = self.on_leader_hint(hint, now) {
            return handled;
        }

        if let State::Resigned(resigned) = &mut self.state
            && partition.error_code == 0
        {
            resigned.unacknowledged.remove(&source);
        }
        partition.error_code == 0
    }

    /// Handles a request in which `leader_id` claims to lead, or to have led, `epoch`. Returns the leader, or
    /// the error code with which the claim is rejected.
    fn on_leader_claim<'a>(
        &mut self,
        leader_id: i32,
        epoch: i32,
        endpoints: impl Iterator<Item = (&'a String, &'a String, u16)>,
        now: Now,
    ) -> Result<BrokerId, ErrorCode> {
        let (leader, epoch) = self.check_epoch_claim(leader_id, epoch)?;

        let mut endpoints: Vec<_> = endpoints
            .map(|(listener, host, port)| VoterEndpoint {
                listener: listener.clone(),
                host: host.clone(),
                port,
            })
            .collect();
        if endpoints.is_empty() {
            endpoints = self.membership.voters().endpoints_of(leader);
        }

        if self.maybe_transition(Some(leader), epoch, endpoints, now) {
            Ok(leader)
        } else {
            Err(ErrorCode::INVALID_REQUEST)
        }
    }

    /// Handles [`Input::Resign`](super::Input::Resign). Source: Kafka `KafkaRaftClient.resign`.
    pub(super) fn on_resign(&mut self, epoch: LeaderEpoch, now: Now) {
        if epoch == self.election.epoch && self.is_leader() {
            self.resign(now);
        }
    }

    pub(super) fn resign(&mut self, now: Now) {
        let State::Leader(leader) = &self.state else { return };
        let successors = leader.voters_by_end_offset();
        self.become_resigned(successors, now);
    }

    /// Sends EndQuorumEpoch to the voters that have not acknowledged it, until the election deadline. Returns
    /// the time of the next poll.
    pub(super) fn poll_resigned(&mut self, now: Now) -> Monotonic {
        let State::Resigned(resigned) = &self.state else { return Monotonic::NEVER };
        let deadline = resigned.election_deadline;
        if deadline <= now.mono && !self.is_shutting_down {
            // Move to the next epoch. Otherwise responses would keep naming this replica as the leader.
            let epoch = self.election.epoch.0.checked_add(1).expect("a log cannot have seen 2^31 elections");
            self.become_unattached(LeaderEpoch(epoch), None, now);
            return now.mono;
        }

        let unacknowledged: Vec<_> = resigned.unacknowledged.iter().copied().collect();
        let mut wake_at = if self.is_shutting_down { Monotonic::NEVER } else { deadline };
        for voter in unacknowledged {
            wake_at = wake_at.min(self.send_end_quorum_epoch(voter, now));
        }
        wake_at
    }

    fn send_end_quorum_epoch(&mut self, voter: BrokerId, now: Now) -> Monotonic {
        let State::Resigned(resigned) = &self.state else { return Monotonic::NEVER };
        let Some(to) = self.voter_destination(voter) else { return Monotonic::NEVER };
        match self.connections.begin(voter, now.mono) {
            Ok(correlation_id) => {
                let request = resigned.end_quorum_epoch_request(&self.config, self.election.epoch);
                self.send(to, correlation_id, request.into());
                self.connections.busy_until(voter).unwrap_or(Monotonic::NEVER)
            }
            Err(until) => until,
        }
    }
}

/// Returns the delay before this replica starts an election after EndQuorumEpoch. A leader that has just
/// restarted lists no successors, and the delay is then random.
fn succession_backoff(
    config: &QuorumReplicaConfig,
    successors: &[ReplicaKey],
    random: &mut Random,
) -> Duration {
    let backoff_max = config.limits.election_backoff_max;
    if successors.is_empty() {
        return jitter::below(random, backoff_max / 8);
    }

    // The wait doubles with each position. For example, with four successors and a maximum of 1 s, they
    // wait for 0, 125, 250 and 500 ms.
    let position = successors.iter().position(|successor| successor.matches(config.local.key));
    match position {
        Some(0) => Duration::ZERO,
        None => backoff_max,
        Some(position) => {
            let halvings = u32::try_from(successors.len() - 1).unwrap_or(u32::MAX).min(31);
            let doublings = u32::try_from(position - 1).unwrap_or(u32::MAX).min(31);
            (backoff_max / (1 << halvings)).saturating_mul(1 << doublings).min(backoff_max)
        }
    }
}

/// Returns the preferred successors. Version 0 has node ids only.
fn preferred_candidates(request_partition: &end_request::PartitionData) -> Vec<ReplicaKey> {
    if request_partition.preferred_candidates.is_empty() {
        let by_node = |id: &i32| ReplicaKey { id: BrokerId(*id), directory_id: None };
        return request_partition.preferred_successors.iter().map(by_node).collect();
    }

    let by_replica =
        |info: &ReplicaInfo| ReplicaKey::from_wire(info.candidate_id, info.candidate_directory_id);
    request_partition.preferred_candidates.iter().map(by_replica).collect()
}
