//! The Prospective and Candidate roles: a pre-vote, followed by the real election.
//!
//! A replica that has lost its leader does not raise the epoch until a majority has granted it a pre-vote. A
//! replica that was partitioned, or whose log is behind, therefore rejoins without disrupting a healthy
//! leader. Source: KIP-996; Kafka `ProspectiveState`, `CandidateState`, `EpochElection`.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::vote_request::{PartitionData, TopicData, VoteRequest};
use ottla_protocol::messages::vote_response::VoteResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::BrokerId;

use super::Quorum;
use super::role::State;
use super::rpc::{LeaderHint, METADATA_PARTITION, METADATA_TOPIC, singleton};
use super::voters::{ReplicaKey, VoterEndpoint, VoterSet};

/// The votes of one election, among the voter set at its start.
#[derive(Debug)]
pub(super) struct Tally {
    /// Each voter's key, and whether it has granted its vote. That is `None` until the voter has responded.
    votes: BTreeMap<BrokerId, (ReplicaKey, Option<bool>)>,
}

impl Tally {
    fn new(voters: &VoterSet, local: BrokerId) -> Self {
        let unknown = voters.voters().map(|voter| (voter.key.id, (voter.key, None)));
        let mut tally = Self { votes: unknown.collect_map() };
        tally.record(local, true);
        tally
    }

    /// Records a vote. A vote from a non-voter is ignored.
    fn record(&mut self, voter: BrokerId, is_granted: bool) {
        if let Some((_, vote)) = self.votes.get_mut(&voter) {
            *vote = Some(is_granted);
        }
    }

    /// Forgets a voter's rejection, so that the request is sent again.
    pub(super) fn forget_rejection(&mut self, voter: BrokerId) {
        if let Some((_, vote)) = self.votes.get_mut(&voter) {
            vote.take_if(|is_granted| !*is_granted);
        }
    }

    pub(super) fn majority(&self) -> usize {
        self.votes.len() / 2 + 1
    }

    fn is_won(&self) -> bool {
        self.granting_voters().count() >= self.majority()
    }

    /// Returns `true` if a majority cannot be reached any more.
    pub(super) fn is_lost(&self) -> bool {
        let rejected = self.votes.values().filter(|(_, vote)| *vote == Some(false)).count();
        self.votes.len() - rejected < self.majority()
    }

    pub(super) fn granting_voters(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.votes.iter().filter(|(_, (_, vote))| *vote == Some(true)).map(|(id, _)| *id)
    }

    fn unrecorded_voters(&self) -> impl Iterator<Item = ReplicaKey> + '_ {
        self.votes.values().filter(|(_, vote)| vote.is_none()).map(|(key, _)| *key)
    }
}

/// The state of a Prospective or Candidate replica.
#[derive(Debug)]
pub(super) struct Nominee {
    pub(super) tally: Tally,
    /// The start of this pre-vote or election.
    pub(super) started_at: Monotonic,
    pub(super) election_deadline: Monotonic,
    /// Endpoints of the current leader, which a prospective replica follows again if it loses the pre-vote.
    pub(super) leader_endpoints: Vec<VoterEndpoint>,
}

impl Nominee {
    pub(super) fn new(
        voters: &VoterSet,
        local: BrokerId,
        election_deadline: Monotonic,
        leader_endpoints: Vec<VoterEndpoint>,
        now: Now,
    ) -> Self {
        Self { tally: Tally::new(voters, local), started_at: now.mono, election_deadline, leader_endpoints }
    }
}

impl Quorum {
    /// Counts a vote or pre-vote. Returns `true` if the next request to the peer needs no backoff.
    pub(super) fn on_vote_response(&mut self, source: BrokerId, response: &VoteResponse, now: Now) -> bool {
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

        if partition.error_code != 0 {
            return false;
        }

        // A role change forgets the requests in flight, so this response belongs to the current pre-vote or
        // election.
        if let State::Prospective(nominee) | State::Candidate(nominee) = &mut self.state {
            nominee.tally.record(source, partition.vote_granted);
            if !partition.vote_granted {
                self.shorten_election(now);
            }
            self.maybe_win(now);
        }
        true
    }

    /// Shortens the election timeout after a rejected vote, which suggests a competing candidate. Kafka waits
    /// for the whole timeout. This replica waits only for a random fraction of the backoff, so the two are
    /// unlikely to collide again.
    fn shorten_election(&mut self, now: Now) {
        let backoff_max = self.config.limits.election_backoff_max;
        let wait = backoff_max / 16 + self.random_wait(backoff_max / 4);
        if let State::Candidate(nominee) = &mut self.state {
            nominee.election_deadline = nominee.election_deadline.min(now.mono + wait);
        }
    }

    /// Moves to the next role if a majority has granted its vote, and abandons a pre-vote that is lost.
    pub(super) fn maybe_win(&mut self, now: Now) {
        planted_bug_hook!(self.faulty_maybe_win(now));
        match &self.state {
            State::Prospective(nominee) if nominee.tally.is_won() => self.become_candidate(now),
            State::Prospective(nominee) if nominee.tally.is_lost() => self.abandon_pre_vote(now),
            State::Candidate(nominee) if nominee.tally.is_won() => self.become_leader(now),
            // A candidate that has lost waits for the rest of its timeout, which serves as its backoff.
            _ => {}
        }
    }

    /// Abandons the pre-vote: follows the known leader again, or becomes unattached.
    fn abandon_pre_vote(&mut self, now: Now) {
        let State::Prospective(nominee) = &self.state else { return };
        let endpoints = nominee.leader_endpoints.clone();
        let epoch = self.election.epoch;

        match self.election.leader {
            Some(leader) if leader != self.config.local.key.id && !endpoints.is_empty() => {
                self.become_follower(epoch, leader, endpoints, now);
            }
            leader => self.become_unattached(epoch, leader, now),
        }
    }

    /// Ends an election that has timed out, or sends Vote requests to the voters that have not responded.
    /// Returns the time of the next poll.
    pub(super) fn poll_nominee(&mut self, now: Now) -> Monotonic {
        let (nominee, pre_vote) = match &self.state {
            State::Prospective(nominee) => (nominee, true),
            State::Candidate(nominee) => (nominee, false),
            _ => return Monotonic::NEVER,
        };
        let deadline = nominee.election_deadline;

        // A node that is shutting down continues its election. If it wins, it resigns.
        if deadline <= now.mono && !self.is_shutting_down {
            // A candidate tries again with a new pre-vote, unless it was removed from the voters in the
            // meantime.
            if pre_vote || !self.may_start_election() {
                self.abandon_election(now);
            } else {
                self.become_prospective(now);
            }
            return now.mono;
        }

        let mut wake_at = if self.is_shutting_down { Monotonic::NEVER } else { deadline };
        if nominee.tally.is_lost() {
            return wake_at;
        }

        let unrecorded: Vec<_> = nominee.tally.unrecorded_voters().collect();
        for voter in unrecorded {
            wake_at = wake_at.min(self.send_vote_request(voter, pre_vote, now));
        }
        wake_at
    }

    fn abandon_election(&mut self, now: Now) {
        if matches!(self.state, State::Prospective(_)) {
            self.abandon_pre_vote(now);
        } else {
            self.become_unattached(self.election.epoch, None, now);
        }
    }

    /// Sends a Vote request, unless the voter is busy or backing off. Returns the time at which to try again.
    fn send_vote_request(&mut self, voter: ReplicaKey, pre_vote: bool, now: Now) -> Monotonic {
        let Some(to) = self.voter_destination(voter.id) else { return Monotonic::NEVER };
        match self.connections.begin(to.id, now.mono) {
            Ok(correlation_id) => {
                let request = self.vote_request(voter, pre_vote);
                self.send(to, correlation_id, request.into());
                self.connections.busy_until(voter.id).unwrap_or(Monotonic::NEVER)
            }
            Err(until) => until,
        }
    }

    fn vote_request(&self, voter: ReplicaKey, pre_vote: bool) -> VoteRequest {
        let local = self.config.local.key;
        let last = self.log.end();
        let partition = PartitionData {
            partition_index: METADATA_PARTITION,
            replica_epoch: self.election.epoch.0,
            replica_id: local.id.0,
            replica_directory_id: local.directory_to_wire(),
            voter_directory_id: voter.directory_to_wire(),
            last_offset_epoch: last.epoch.0,
            last_offset: last.offset.0,
            pre_vote,
        };

        VoteRequest {
            cluster_id: Some(self.config.cluster_id.clone()),
            voter_id: voter.id.0,
            topics: vec![TopicData { topic_name: METADATA_TOPIC.into(), partitions: vec![partition] }],
        }
    }
}
