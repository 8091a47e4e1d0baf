//! The roles of a replica, and the transitions between them.
//!
//! All transitions go through this module, which defines what is kept (the vote within an epoch, the high
//! watermark), what is dropped (in-flight requests) and what is persisted. Source: Kafka `QuorumState`.

use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset};

use super::candidate::Nominee;
use super::control::ControlRecord;
use super::election_state::ElectionState;
use super::follower::Follower;
use super::leader::Leader;
use super::membership::Membership;
use super::resign::Resigned;
use super::voters::{KRaftVersion, ReplicaKey, Voter, VoterEndpoint};
use super::{Effect, Quorum, jitter};

/// A replica's role in the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The leader or its endpoint is unknown.
    Unattached,
    /// Fetches from the leader.
    Follower {
        /// The node id of the leader, which is never this replica's own.
        leader: BrokerId,
    },
    /// Requests pre-votes, without raising the epoch.
    Prospective,
    /// Requests votes in its epoch.
    Candidate,
    /// Leads the epoch and appends records.
    Leader {
        /// Offset of the epoch's first record. The leader commits nothing until that record is committed.
        epoch_start_offset: Offset,
    },
    /// Led the current epoch and has stepped down.
    Resigned,
}

/// The role with its role-specific state. The epoch, leader and vote are in [`ElectionState`].
#[derive(Debug)]
pub(super) enum State {
    Unattached(Unattached),
    Follower(Box<Follower>),
    Prospective(Nominee),
    Candidate(Nominee),
    Leader(Box<Leader>),
    Resigned(Resigned),
}

/// The state of a replica that does not know the leader, or cannot reach it for lack of an endpoint.
#[derive(Debug)]
pub(super) struct Unattached {
    /// The time at which a voter starts a pre-vote. `NEVER` for an observer.
    election_deadline: Monotonic,
}

impl State {
    pub(super) fn unattached(election_deadline: Monotonic) -> Self {
        Self::Unattached(Unattached { election_deadline })
    }

    pub(super) fn role(&self, election: &ElectionState) -> Role {
        match self {
            Self::Unattached(_) => Role::Unattached,
            Self::Follower(_) => Role::Follower { leader: election.leader.unwrap_or(BrokerId::NONE) },
            Self::Prospective(_) => Role::Prospective,
            Self::Candidate(_) => Role::Candidate,
            Self::Leader(leader) => Role::Leader { epoch_start_offset: leader.epoch_start_offset },
            Self::Resigned(_) => Role::Resigned,
        }
    }

    /// Returns `true` if the leader is known to be alive. A follower knows that only after its first fetch
    /// response.
    pub(super) fn has_live_leader(&self) -> bool {
        match self {
            Self::Follower(follower) => follower.has_fetched,
            Self::Leader(_) => true,
            Self::Unattached(_) | Self::Prospective(_) | Self::Candidate(_) | Self::Resigned(_) => false,
        }
    }

    pub(super) fn leader_endpoints<'a>(&'a self, local: &'a Voter) -> &'a [VoterEndpoint] {
        match self {
            Self::Follower(follower) => &follower.leader_endpoints,
            Self::Prospective(nominee) => &nominee.leader_endpoints,
            Self::Leader(_) | Self::Resigned(_) => &local.endpoints,
            Self::Unattached(_) | Self::Candidate(_) => &[],
        }
    }
}

impl Quorum {
    /// Selects the initial role after a restart. Source: Kafka `QuorumState.initialize`, except that a
    /// candidate does not resume its election. It may have won the epoch and appended records that no other
    /// replica has seen. Leading that epoch again would give two different records the same offset and epoch.
    pub(super) fn start(&mut self, now: Now) {
        if self.is_started {
            return;
        }
        self.is_started = true;

        let last_epoch = self.log.end().epoch;
        let local = self.config.local.key;
        if self.election.epoch < last_epoch {
            // The log has a later epoch than `quorum-state`, so this replica has not voted in that epoch.
            self.set_election(ElectionState { epoch: last_epoch, ..ElectionState::FIRST });
        }

        let timeout = self.election_deadline(now);
        match self.election.leader {
            Some(leader) if leader == local.id => self.start_as_former_leader(now),
            Some(leader) => {
                let endpoints = self.membership.voters().endpoints_of(leader);
                if self.config.destination(leader, &endpoints).is_some() {
                    let deadline = now.mono + self.config.limits.fetch_timeout;
                    self.state = State::Follower(Box::new(Follower::new(endpoints, deadline, deadline)));
                } else {
                    self.state = State::unattached(timeout);
                }
            }
            None => self.state = State::unattached(timeout),
        }

        self.announce_role();

        // A sole voter need not wait for a timeout, because there can be no other leader.
        if self.is_only_voter() && !self.is_leader() {
            self.become_prospective(now);
        }
    }

    /// Starts in the Resigned role. Unsynced records of the epoch that this replica led may be lost, and
    /// their offsets must not be reused in the same epoch.
    fn start_as_former_leader(&mut self, now: Now) {
        planted_bug_hook!(self.faulty_start_as_former_leader(now));
        let local = self.config.local.key.id;
        let others = self.membership.voters().ids().filter(|id| *id != local).collect_set();
        let deadline = self.random_election_deadline(now);
        self.state = State::Resigned(Resigned::new(others, Vec::new(), deadline));
    }

    /// Leaves the current role for a higher epoch: as a follower if its leader is known, otherwise
    /// unattached.
    pub(super) fn enter_higher_epoch(
        &mut self,
        epoch: LeaderEpoch,
        leader: Option<BrokerId>,
        endpoints: Vec<VoterEndpoint>,
        now: Now,
    ) {
        planted_bug_hook!(self.faulty_enter_higher_epoch());
        match leader {
            Some(leader) => self.become_follower(epoch, leader, endpoints, now),
            None => self.become_unattached(epoch, None, now),
        }
    }

    /// Becomes unattached, after a higher epoch has started or after losing a pre-vote without a known
    /// leader.
    pub(super) fn become_unattached(&mut self, epoch: LeaderEpoch, leader: Option<BrokerId>, now: Now) {
        // The deadline of the former role is kept if it has one that is still running.
        let deadline = match &self.state {
            _ if !self.may_start_election() => Monotonic::NEVER,
            // Another replica's election does not postpone this replica's own.
            State::Candidate(nominee) => nominee.election_deadline,
            State::Prospective(nominee) if !nominee.tally.is_lost() => nominee.election_deadline,
            State::Unattached(unattached) => unattached.election_deadline,
            State::Resigned(resigned) => resigned.election_deadline,
            _ => self.election_deadline(now),
        };

        // A vote holds for its whole epoch, whatever roles the replica goes through.
        let voted = if epoch == self.election.epoch { self.election.voted } else { None };
        self.transition(ElectionState { epoch, leader, voted }, State::unattached(deadline));
    }

    /// Becomes a follower of `leader`. If no endpoint of the leader is known, becomes unattached instead and
    /// queries the bootstrap servers.
    pub(super) fn become_follower(
        &mut self,
        epoch: LeaderEpoch,
        leader: BrokerId,
        endpoints: Vec<VoterEndpoint>,
        now: Now,
    ) {
        assert_ne!(leader, self.config.local.key.id, "a replica cannot follow itself");

        if self.config.destination(leader, &endpoints).is_none() {
            return self.become_unattached(epoch, Some(leader), now);
        }

        let voted = if epoch == self.election.epoch { self.election.voted } else { None };
        let deadline = now.mono + self.config.limits.fetch_timeout;
        let follower = Follower::new(endpoints, deadline, deadline);
        let election = ElectionState { epoch, leader: Some(leader), voted };
        self.transition(election, State::Follower(Box::new(follower)));
    }

    /// Starts a pre-vote, which does not change the durable state.
    pub(super) fn become_prospective(&mut self, now: Now) {
        assert!(self.may_start_election(), "only a voter can start a pre-vote");

        // The replica returns to its leader if it loses the pre-vote, unless it was that leader itself.
        let was_leader = self.election.leader == Some(self.config.local.key.id);
        let endpoints = if was_leader { Vec::new() } else { self.leader_endpoints().to_vec() };

        let deadline = self.election_deadline(now);
        let nominee =
            Nominee::new(self.membership.voters(), self.config.local.key.id, deadline, endpoints, now);
        self.transition(self.election.clone(), State::Prospective(nominee));

        // A sole voter wins with its own vote.
        self.maybe_win(now);
    }

    /// Starts an election: raises the epoch and votes for itself.
    pub(super) fn become_candidate(&mut self, now: Now) {
        assert!(
            matches!(self.state, State::Prospective(_)),
            "only a prospective replica can become a candidate"
        );

        let epoch = self.election.epoch.0.checked_add(1).expect("a log cannot have seen 2^31 elections");
        let local = self.config.local.key;

        let election = ElectionState { epoch: LeaderEpoch(epoch), leader: None, voted: Some(local) };

        let deadline = self.election_deadline(now);
        let nominee = Nominee::new(self.membership.voters(), local.id, deadline, Vec::new(), now);
        self.transition(election, State::Candidate(nominee));

        // A sole voter wins with its own vote.
        self.maybe_win(now);
    }

    /// Becomes the leader and appends the epoch's first control batch.
    pub(super) fn become_leader(&mut self, now: Now) {
        let State::Candidate(nominee) = &self.state else { panic!("only a candidate is elected") };
        debug_assert!(self.log.end().epoch < self.election.epoch, "a new epoch has no records yet");
        debug_assert!(!self.has_lost_records(), "a replica that has lost records must not lead");

        let granting: Vec<_> = nominee.tally.granting_voters().collect();
        let election = ElectionState { leader: Some(self.config.local.key.id), voted: None, ..self.election };
        self.lead(election, &granting, nominee.started_at, now);
    }

    /// Takes the Leader role in the epoch of `election`. `granting` are the voters that have elected this
    /// replica, in the election that began at `candidate_since`.
    pub(super) fn lead(
        &mut self,
        election: ElectionState,
        granting: &[BrokerId],
        candidate_since: Monotonic,
        now: Now,
    ) {
        let local = self.config.local.clone();
        let voters = self.membership.voters();
        let records = start_of_epoch(&self.membership, &local, granting);

        // Static voters report their directories to each new leader. This one starts with its own.
        let in_memory = match self.membership.kraft_version() {
            KRaftVersion::Static => voters.updated_ignoring_directory(&local),
            KRaftVersion::Reconfigurable => None,
        };
        let epoch_start_offset = self.log.end_offset();
        let leader = Leader::new(
            local.key,
            voters,
            in_memory,
            epoch_start_offset,
            candidate_since,
            &self.config.limits,
            now,
        );

        self.leader_contacts.on_elected(self.log.end().epoch);
        let epoch = election.epoch;
        self.transition(election, State::Leader(Box::new(leader)));
        self.outbox.push(Effect::AppendControl { epoch, records });

        // The transition has requested the write of this leadership. Nothing is committed until that is
        // durable.
        let sequence = self.outbox.requested_sequence();
        if let State::Leader(leader) = &mut self.state {
            leader.election_sequence = sequence;
        }
        self.maybe_advance_high_watermark(now);
    }

    /// Resigns. The Resigned role sends `successors` to the voters.
    pub(super) fn become_resigned(&mut self, successors: Vec<ReplicaKey>, now: Now) {
        assert!(self.is_leader(), "only a leader resigns");
        let local = self.config.local.key.id;
        let others = self.membership.voters().ids().filter(|id| *id != local).collect_set();

        // The Resigned role needs a deadline even if this replica is no longer a voter.
        let deadline = self.random_election_deadline(now);
        self.transition(self.election.clone(), State::Resigned(Resigned::new(others, successors, deadline)));
    }

    /// Enters a role, and has its election state persisted. Responses to the requests of the former role will
    /// be ignored.
    fn transition(&mut self, election: ElectionState, state: State) {
        if election.epoch == self.election.epoch {
            if self.election.leader.is_some() {
                debug_assert_eq!(election.leader, self.election.leader, "an epoch has only one leader");
            }
            if !matches!(state, State::Leader(_)) {
                debug_assert_eq!(election.voted, self.election.voted, "a vote holds for its whole epoch");
            }
        }

        self.connections.reset_all();
        self.set_election(election);
        let former = std::mem::replace(&mut self.state, state);
        self.announce_role();

        // This follows the change of the role, so that the error responses name the new epoch and leader.
        if let State::Leader(former) = former {
            self.leader_contacts.on_leadership_ended();
            self.fail_pending_requests(*former);
        }
    }

    fn announce_role(&mut self) {
        let epoch = self.election.epoch;
        let role = self.role();
        self.outbox.push(Effect::ChangeRole { epoch, role });
    }

    /// Returns a random deadline between one and two election timeouts from now, or `NEVER` for an observer.
    pub(super) fn election_deadline(&mut self, now: Now) -> Monotonic {
        if self.may_start_election() { self.random_election_deadline(now) } else { Monotonic::NEVER }
    }

    fn random_election_deadline(&mut self, now: Now) -> Monotonic {
        now.mono + jitter::between_once_and_twice(&mut self.random, self.config.limits.election_timeout)
    }

    /// Restarts the election timeout after granting a vote, to give that candidate time to win.
    pub(super) fn reset_election_timeout(&mut self, now: Now) {
        let deadline = self.election_deadline(now);
        match &mut self.state {
            State::Unattached(unattached) => unattached.election_deadline = deadline,
            State::Prospective(nominee) => nominee.election_deadline = deadline,
            _ => {}
        }
    }

    /// Queries the bootstrap servers for the leader. A voter that finds none before its timeout starts a
    /// pre-vote.
    pub(super) fn poll_unattached(&mut self, now: Now) -> Monotonic {
        let may_start_election = self.may_start_election();
        let State::Unattached(Unattached { election_deadline: mut deadline }) = self.state else {
            return Monotonic::NEVER;
        };

        // The voter set may have changed since the deadline was set. A new voter needs a deadline, and a
        // former voter must lose its own.
        if may_start_election != (deadline < Monotonic::NEVER) {
            deadline = self.election_deadline(now);
            self.state = State::unattached(deadline);
        }

        if may_start_election && self.is_shutting_down {
            return Monotonic::NEVER;
        }
        if may_start_election && deadline <= now.mono {
            self.become_prospective(now);
            return now.mono;
        }

        self.send_fetch_to_bootstrap(now).min(deadline)
    }

    /// Returns a random duration below `max`, for jitter.
    pub(super) fn random_wait(&mut self, max: Duration) -> Duration {
        jitter::below(&mut self.random, max)
    }
}

/// Returns the control records that start a leader's epoch. Source: Kafka
/// `LeaderState.appendStartOfEpochControlRecords`.
fn start_of_epoch(membership: &Membership, local: &Voter, granting: &[BrokerId]) -> Vec<ControlRecord> {
    let voters = membership.voters();
    let mut records =
        vec![ControlRecord::leader_change(local.key.id, voters.ids(), granting.iter().copied())];

    let version = membership.kraft_version();
    if version == KRaftVersion::Static {
        return records;
    }

    // The voters are written if this leader's own entry is outdated, or if they are only in the bootstrap
    // snapshot, which has a negative offset and is never replicated.
    let updated = voters.updated_with(local);
    let is_logged = membership.voters_offset().is_some_and(|offset| offset >= Offset::ZERO);
    if updated.is_some() || !is_logged {
        records.extend(ControlRecord::membership(version, updated.as_ref().unwrap_or(voters)));
    }

    records
}
