//! Membership requests that a follower sends about itself: UpdateRaftVoter, AddRaftVoter and RemoveRaftVoter.
//!
//! * A voter whose endpoints or versions differ from the log's requests an update. Under `kraft.version` 0
//!   the log holds none, so every voter reports them once to each new leader.
//! * An auto-joining observer first requests the removal of the entry for its previous directory, if any, and
//!   then its own addition. The leader rejects the addition until the observer has caught up, and the
//!   observer retries.
//!
//! A voter repeats its request once per fetch timeout, a joining observer twenty times as often: until it has
//! joined, the quorum survives fewer failures. Source: KIP-853, KIP-1186; Kafka `pollFollowerAsVoter`,
//! `pollFollowerAsObserver`.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::add_raft_voter_request::{self as add, AddRaftVoterRequest};
use ottla_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use ottla_protocol::messages::update_raft_voter_request::{self as update, UpdateRaftVoterRequest};
use ottla_protocol::messages::update_raft_voter_response::UpdateRaftVoterResponse;
use ottla_protocol::time::Now;
use ottla_protocol::types::LeaderEpoch;

use super::Quorum;
use super::config::QuorumReplicaConfig;
use super::role::State;
use super::rpc::{LeaderHint, Request};
use super::voters::{KRaftVersion, Voter, VoterEndpoint};

impl Quorum {
    /// Returns `true` if this replica is an observer that adds itself to the voters (KIP-1186).
    #[must_use]
    pub fn is_joining(&self) -> bool {
        self.config.auto_join
            && self.config.can_become_voter
            && self.membership.kraft_version() == KRaftVersion::Reconfigurable
            && !self.membership.voters().is_voter(self.config.local.key)
    }

    /// Returns the membership request that this follower needs to send, if any.
    pub(super) fn membership_request(&self) -> Option<Request> {
        let State::Follower(follower) = &self.state else { return None };

        // The voters in a log that has lost records may be outdated.
        if self.has_lost_records() {
            return None;
        }

        let local = &self.config.local;
        let voters = self.membership.voters();
        let version = self.membership.kraft_version();

        if voters.is_voter(local.key) {
            let is_outdated = match version {
                KRaftVersion::Reconfigurable => voters.updated_with(local).is_some(),
                KRaftVersion::Static => !follower.has_updated_leader,
            };
            if !is_outdated {
                return None;
            }
            return Some(update_voter_request(&self.config, self.election.epoch).into());
        }

        if !self.is_joining() {
            return None;
        }

        // A node has only one entry, so that of its previous directory must be removed first.
        match voters.voter(local.key.id) {
            Some(former) => Some(remove_voter_request(&self.config, former).into()),
            None => Some(add_voter_request(&self.config).into()),
        }
    }

    /// Handles an UpdateRaftVoter response. Returns `true` if the next request to the peer needs no backoff.
    pub(super) fn on_update_voter_response(&mut self, response: &UpdateRaftVoterResponse, now: Now) -> bool {
        let current = &response.current_leader;
        let mut hint = LeaderHint::new(response.error_code, current.leader_epoch, current.leader_id);
        if !current.host.is_empty()
            && let Ok(port) = u16::try_from(current.port)
        {
            let listener = self.config.listener.clone();
            let host = current.host.clone();
            hint.endpoints = vec![VoterEndpoint { listener, host, port }];
        }
        if let Some(handled) = self.on_leader_hint(hint, now) {
            return handled;
        }

        // A leader that does not support the request is not sent it again.
        let error = ErrorCode::from(response.error_code);
        let is_done = error == ErrorCode::NONE || error == ErrorCode::UNSUPPORTED_VERSION;
        let fetch_timeout = self.config.limits.fetch_timeout;
        if is_done && let State::Follower(follower) = &mut self.state {
            follower.has_updated_leader = true;
            follower.on_leader_contact(now, fetch_timeout);
        }
        is_done
    }

    /// Handles a leader that does not support UpdateRaftVoter, by not sending it again.
    pub(super) fn on_voter_update_unsupported(&mut self) -> bool {
        if let State::Follower(follower) = &mut self.state {
            follower.has_updated_leader = true;
        }
        true
    }

    /// Handles an AddRaftVoter or RemoveRaftVoter response. Whatever the result, the next request is sent
    /// after a delay, if it is still needed.
    pub(super) fn on_voter_change_response(&mut self, error: i16, now: Now) -> bool {
        let is_handled = [
            ErrorCode::NONE,
            ErrorCode::REQUEST_TIMED_OUT,
            ErrorCode::DUPLICATE_VOTER,
            ErrorCode::VOTER_NOT_FOUND,
        ]
        .contains(&ErrorCode::from(error));

        let fetch_timeout = self.config.limits.fetch_timeout;
        if let State::Follower(follower) = &mut self.state {
            follower.update_voter_at = now.mono + fetch_timeout;
        }
        is_handled
    }
}

fn update_voter_request(config: &QuorumReplicaConfig, epoch: LeaderEpoch) -> UpdateRaftVoterRequest {
    let Voter { key, endpoints, kraft_versions } = &config.local;
    let listener = |at: &VoterEndpoint| update::Listener {
        name: at.listener.clone(),
        host: at.host.clone(),
        port: at.port,
    };

    UpdateRaftVoterRequest {
        cluster_id: Some(config.cluster_id.clone()),
        current_leader_epoch: epoch.0,
        voter_id: key.id.0,
        voter_directory_id: key.directory_to_wire(),
        listeners: endpoints.iter().map(listener).collect(),
        kraft_version_feature: update::KRaftVersionFeature {
            min_supported_version: kraft_versions.0,
            max_supported_version: kraft_versions.1,
        },
    }
}

fn add_voter_request(config: &QuorumReplicaConfig) -> AddRaftVoterRequest {
    let Voter { key, endpoints, .. } = &config.local;
    let listener = |at: &VoterEndpoint| add::Listener {
        name: at.listener.clone(),
        host: at.host.clone(),
        port: at.port,
    };

    AddRaftVoterRequest {
        cluster_id: Some(config.cluster_id.clone()),
        timeout_ms: i32::try_from(config.limits.request_timeout.as_millis()).unwrap_or(i32::MAX),
        voter_id: key.id.0,
        voter_directory_id: key.directory_to_wire(),
        listeners: endpoints.iter().map(listener).collect(),
        // The response must not wait for a commit that may depend on this replica's own fetches.
        ack_when_committed: false,
    }
}

fn remove_voter_request(config: &QuorumReplicaConfig, former: &Voter) -> RemoveRaftVoterRequest {
    RemoveRaftVoterRequest {
        cluster_id: Some(config.cluster_id.clone()),
        voter_id: former.key.id.0,
        voter_directory_id: former.key.directory_to_wire(),
    }
}
