//! Handling of UpdateRaftVoter, with which a voter reports its endpoints and supported `kraft.version` range.
//!
//! Under `kraft.version` 1 the update is appended like any other voter change. Under version 0 the log holds
//! no voters, so the leader keeps it in memory for a later upgrade (see `upgrade`).
//!
//! A new address is accepted only after the voter has responded there. Voters send their Vote requests to the
//! addresses in the log, so wrong ones would go unnoticed until the next election, and prevent it. The
//! request fails in the meantime, because the voter cannot fetch while it waits for the response.
//!
//! Source: KIP-853; KAFKA-20661; Kafka `UpdateVoterHandler`.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::update_raft_voter_request::{Listener, UpdateRaftVoterRequest};
use ottla_protocol::messages::update_raft_voter_response::{CurrentLeader, UpdateRaftVoterResponse};
use ottla_protocol::time::Now;
use ottla_protocol::types::LeaderEpoch;

use super::Quorum;
use super::connections::Destination;
use super::role::State;
use super::rpc::{RequestContext, leader_endpoint};
use super::voters::{KRaftVersion, ReplicaKey, Voter, VoterEndpoint};

impl Quorum {
    pub(super) fn on_update_voter(
        &mut self,
        request: &UpdateRaftVoterRequest,
        context: &RequestContext,
        now: Now,
    ) -> UpdateRaftVoterResponse {
        let error = self.update_voter(request, now).err().unwrap_or(ErrorCode::NONE);

        let leader = leader_endpoint(self.election.leader, self.leader_endpoints(), &context.listener);
        let (host, port) = leader.map_or((String::new(), 0), |(_, at)| (at.host.clone(), i32::from(at.port)));
        let leader_id = self.election.leader_id_on_wire();
        UpdateRaftVoterResponse {
            error_code: error.into(),
            current_leader: CurrentLeader { leader_id, leader_epoch: self.election.epoch.0, host, port },
            ..Default::default()
        }
    }

    /// Validates a voter's report, and stores it, unless its address must be probed first.
    fn update_voter(&mut self, request: &UpdateRaftVoterRequest, now: Now) -> Result<(), ErrorCode> {
        if !self.config.has_valid_cluster_id(request.cluster_id.as_deref()) {
            return Err(ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        self.check_is_leader(LeaderEpoch(request.current_leader_epoch))?;

        let key = ReplicaKey::from_wire(request.voter_id, request.voter_directory_id);
        let range = &request.kraft_version_feature;
        let endpoint =
            |at: &Listener| VoterEndpoint { listener: at.name.clone(), host: at.host.clone(), port: at.port };
        let voter = Voter {
            key,
            endpoints: request.listeners.iter().map(endpoint).collect(),
            kraft_versions: (range.min_supported_version, range.max_supported_version),
        };

        let is_valid = request.voter_id >= 0
            && key.directory_id.is_some()
            && voter.kraft_versions.0 >= 0
            && voter.supports(self.membership.kraft_version());
        if !is_valid {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let address = self.config.destination(key.id, &voter.endpoints).ok_or(ErrorCode::INVALID_REQUEST)?;

        let known = self.voter_to_update(key, now)?;
        if self.config.destination(key.id, &known.endpoints).as_ref() != Some(&address) {
            self.probe_moved_voter(voter, address, now);
            return Err(ErrorCode::REQUEST_TIMED_OUT);
        }
        self.store_voter(&voter);

        // The request names this leader's epoch, so it shows, like a fetch, that the voter follows this
        // leader.
        if let State::Leader(leader) = &mut self.state {
            leader.update_check_quorum(key, &self.config.limits, now);
        }
        Ok(())
    }

    /// Checks that the entry of the voter `key` can be updated now, and returns it.
    fn voter_to_update(&mut self, key: ReplicaKey, now: Now) -> Result<Voter, ErrorCode> {
        let known = match self.membership.kraft_version() {
            KRaftVersion::Reconfigurable => {
                let voters = self.check_voters_can_change(now).map_err(|(error, _)| error)?;
                if voters.is_voter(key) { voters.voter(key.id) } else { None }
            }
            KRaftVersion::Static => {
                self.check_no_pending_change(now).map_err(|(error, _)| error)?;
                let State::Leader(leader) = &self.state else {
                    return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
                };
                leader.in_memory_voters.as_ref().ok_or(ErrorCode::REQUEST_TIMED_OUT)?.voter(key.id)
            }
        };
        known.cloned().ok_or(ErrorCode::VOTER_NOT_FOUND)
    }

    /// Appends `voter` or keeps it in memory, depending on the `kraft.version`. The caller has checked it
    /// with [`Self::voter_to_update`].
    fn store_voter(&mut self, voter: &Voter) {
        match self.membership.kraft_version() {
            KRaftVersion::Reconfigurable => {
                if let Some(updated) = self.membership.voters().updated_with(voter) {
                    self.append_voters(&updated);
                }
            }
            KRaftVersion::Static => {
                if let State::Leader(leader) = &mut self.state
                    && let Some(in_memory) = &mut leader.in_memory_voters
                    && let Some(updated) = in_memory.updated_ignoring_directory(voter)
                {
                    *in_memory = updated;
                }
            }
        }
    }

    /// Sends a probe to the new `address` of `voter`. The update continues in
    /// [`Self::on_moved_voter_reached`].
    fn probe_moved_voter(&mut self, voter: Voter, address: Destination, now: Now) {
        // The response to any earlier request must not count, because that may have gone to another address.
        self.connections.reset(address.id);
        let Ok(correlation_id) = self.connections.begin(address.id, now.mono) else { return };

        if let State::Leader(leader) = &mut self.state {
            leader.voter_changes.moved.insert(address.id, voter);
        }
        self.send_probe(address, correlation_id);
    }

    /// Stores the report of a `voter` that has responded at its new address. If another change is in
    /// progress, the report is dropped, and the voter repeats it.
    pub(super) fn on_moved_voter_reached(&mut self, voter: &Voter, now: Now) {
        // The `kraft.version` may have been upgraded during the probe.
        if voter.supports(self.membership.kraft_version()) && self.voter_to_update(voter.key, now).is_ok() {
            self.store_voter(voter);
        }
    }
}
