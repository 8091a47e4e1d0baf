//! Handling of Vote requests.
//!
//! A replica votes for at most one candidate per epoch, and only if the candidate's log is at least as up to
//! date as its own. The vote is persisted before the response is sent (see `outbox`). A pre-vote is not
//! binding: it depends only on the logs, and is rejected by a replica that has a live leader. Source:
//! KIP-595, KIP-996; Kafka `KafkaRaftClient.handleVoteRequest`, `QuorumState.canGrantVote`.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::vote_request::{PartitionData as VotePartition, VoteRequest};
use ottla_protocol::messages::vote_response::{NodeEndpoint, PartitionData, TopicData, VoteResponse};
use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::Quorum;
use super::election_state::ElectionState;
use super::log_state::OffsetAndEpoch;
use super::role::State;
use super::rpc::{METADATA_PARTITION, METADATA_TOPIC, RequestContext, leader_endpoint, singleton};
use super::voters::ReplicaKey;

impl Quorum {
    pub(super) fn on_vote(
        &mut self,
        request: &VoteRequest,
        context: &RequestContext,
        now: Now,
    ) -> VoteResponse {
        if !self.config.has_valid_cluster_id(request.cluster_id.as_deref()) {
            return error_response(ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        let Some(partition) = singleton!(request.topics, topic_name, partition_index) else {
            return error_response(ErrorCode::INVALID_REQUEST);
        };

        let vote = self.vote(request.voter_id, partition, now);
        self.vote_response(vote, context)
    }

    /// Decides on a vote or pre-vote. Returns whether it is granted, or the error code for an invalid
    /// request.
    fn vote(&mut self, voter_id: i32, request: &VotePartition, now: Now) -> Result<bool, ErrorCode> {
        let last = OffsetAndEpoch {
            epoch: LeaderEpoch(request.last_offset_epoch),
            offset: Offset(request.last_offset),
        };

        // A candidate cannot have records of its new epoch. A prospective replica still uses the epoch of its
        // last leader.
        let is_illegal = if request.pre_vote {
            request.last_offset_epoch > request.replica_epoch
        } else {
            request.last_offset_epoch >= request.replica_epoch
        };
        if last.offset < Offset::ZERO || last.epoch < LeaderEpoch(0) || is_illegal {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        // A higher epoch is adopted even if the vote is then rejected.
        let (_, epoch) = self.check_epoch_claim(request.replica_id, request.replica_epoch)?;
        if epoch > self.election.epoch {
            self.enter_higher_epoch(epoch, None, Vec::new(), now);
        }

        if !self.is_local_voter_key(voter_id, ReplicaKey::from_wire(voter_id, request.voter_directory_id)) {
            return Err(ErrorCode::INVALID_VOTER_KEY);
        }

        let candidate = ReplicaKey::from_wire(request.replica_id, request.replica_directory_id);
        let is_up_to_date = self.is_up_to_date(last) && !self.may_be_replaced();

        if request.pre_vote {
            // If this replica is prospective too, the sender may have rejected its pre-vote because the
            // sender still had a leader. Now the sender has lost that leader, and its log is behind, so it
            // cannot win itself. It would grant a second request.
            if let State::Prospective(nominee) = &mut self.state
                && !is_up_to_date
            {
                nominee.tally.forget_rejection(candidate.id);
            }

            return Ok(is_up_to_date && !self.state.has_live_leader());
        }

        // A repeated request from the same candidate is granted again, and changes nothing.
        let is_granted = self.may_vote(candidate, is_up_to_date);
        if is_granted && self.election.voted.is_none_or(|voted| !voted.matches(candidate)) {
            self.set_election(ElectionState { voted: Some(candidate), ..self.election });
            self.reset_election_timeout(now);
        }
        Ok(is_granted)
    }

    /// Returns `true` if another process has led with this replica's id while this one ran, and this log
    /// lacks the records that it has committed.
    fn may_be_replaced(&self) -> bool {
        self.is_caught_up() && self.foreign_epoch.is_above(self.log.end().epoch)
    }

    /// Returns `true` if a log that ends at `last` is at least as up to date as the local one.
    fn is_up_to_date(&self, last: OffsetAndEpoch) -> bool {
        planted_bug_hook!(self.faulty_is_up_to_date());
        last >= self.log.end() && self.lost_records.end(&self.log).is_none_or(|end| last >= end)
    }

    /// Returns `true` if this replica may give `candidate` its binding vote in the current epoch.
    fn may_vote(&self, candidate: ReplicaKey, is_up_to_date: bool) -> bool {
        let is_free = matches!(self.state, State::Unattached(_) | State::Prospective(_));
        if !is_free || candidate.id == self.config.local.key.id {
            return false;
        }

        planted_bug_hook!(self.faulty_may_vote(is_up_to_date));
        match self.election.voted {
            Some(voted) => voted.matches(candidate),
            None => self.election.leader.is_none() && is_up_to_date,
        }
    }

    fn vote_response(&self, vote: Result<bool, ErrorCode>, context: &RequestContext) -> VoteResponse {
        let partition = PartitionData {
            partition_index: METADATA_PARTITION,
            error_code: vote.err().unwrap_or(ErrorCode::NONE).into(),
            leader_id: self.election.leader_id_on_wire(),
            leader_epoch: self.election.epoch.0,
            vote_granted: vote == Ok(true),
        };

        let leader = leader_endpoint(self.election.leader, self.leader_endpoints(), &context.listener);
        VoteResponse {
            topics: vec![TopicData { topic_name: METADATA_TOPIC.into(), partitions: vec![partition] }],
            node_endpoints: leader
                .map(|(node_id, at)| NodeEndpoint { node_id, host: at.host.clone(), port: at.port })
                .into_iter()
                .collect(),
            ..Default::default()
        }
    }
}

fn error_response(error: ErrorCode) -> VoteResponse {
    VoteResponse { error_code: error.into(), ..Default::default() }
}
