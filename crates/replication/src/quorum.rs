//! The KRaft quorum: leader election, voter membership and commitment for the metadata log.
//!
//! [`Quorum`] is a sans-IO state machine, one per replica of the log. It receives timestamped [`Input`]s,
//! emits [`Effect`]s in order, and reports its next deadline. It opens no files and sees only the log bytes
//! that it is given.
//!
//! ```text
//!                    a request or response names the leader of an epoch that is not stale
//!         ┌────────────────────────────────────────────────────────────────────────────────────┐
//!         │                                                                                    ▼
//!    Unattached ──election timeout──► Prospective ──majority of pre-votes──► Candidate      Follower
//!         ▲                             │  ▲  ▲                                │  │            │  ▲
//!         │        lost, leader unknown │  │  └──────── election timeout ──────┘  │            │  │ lost,
//!         ├─────────────────────────────┘  └──────────────── fetch timeout ───────┼────────────┘  │ leader
//!         │                                └───────────────────────────────────────┼──────────────┘ known
//!         │ a higher epoch without a known leader                 majority of votes│
//!         │                                                                        ▼
//!    any other role        Resigned ◄── check-quorum, shutdown or removal ─────── Leader
//! ```
//! Observers, which do not vote, are Unattached or Follower.
//!
//! Each rule has its own module:
//! * `vote`: a replica grants one vote per epoch, only to a candidate whose log is up to date, and persists
//!   it first.
//! * `candidate`: a pre-vote (KIP-996) keeps a partitioned replica from disrupting the quorum. A majority of
//!   votes elects the leader.
//! * `leader`: an offset is committed once a majority has synced it, along with a record of the leader's own
//!   epoch.
//! * `fetch`, `follower`: a follower's log is a prefix of the leader's, or is truncated to the point of
//!   divergence.
//! * `liveness`: a follower suspects a hung leader early, and a leader knows until when it had no successor.
//! * `snapshot`: if the leader has deleted the records that a follower needs, a snapshot replaces the
//!   follower's log.
//! * `membership`, `voter_change`: voters change one at a time, and a change takes effect as soon as it is in
//!   the log.
//! * `lost_records`: a replica whose disk has lost records votes as if it had them, and does not lead.
//! * `other_leaders`: a replica remembers its last leader, and notices a second process with its own id.
//! * `outbox`: no message is sent before the election state that it depends on is durable.
//!
//! Sources: KIP-595 (the protocol), KIP-630 (snapshots), KIP-853 (dynamic voters), KIP-996 (pre-vote);
//! Ongaro, "Consensus: Bridging Theory and Practice". The messages are byte-compatible with Kafka's, so Ottla
//! and Kafka nodes can form one quorum.

mod candidate;
mod config;
mod connections;
mod control;
mod describe;
mod effect;
mod election_state;
mod fetch;
mod fetched_batches;
mod follower;
mod jitter;
mod leader;
mod liveness;
mod log_state;
mod lost_records;
mod membership;
mod observer;
mod other_leaders;
mod outbox;
mod planted;
mod resign;
mod role;
mod rpc;
mod snapshot;
mod upgrade;
mod vote;
mod voter_change;
mod voter_update;
mod voters;

use std::collections::BTreeSet;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::random::Random;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset};

pub use config::{QuorumLimits, QuorumReplicaConfig};
use connections::Connections;
pub use connections::Destination;
pub use control::{ControlRecord, control_batch};
pub use effect::{Effect, Fault, Input};
pub use election_state::{ElectionState, ElectionStateError};
use liveness::Suspicion;
pub use log_state::{EpochStart, LogState, OffsetAndEpoch, SyncPoint, Validity};
pub use lost_records::FormerLog;
use lost_records::LostRecords;
pub use membership::{BOOTSTRAP_VOTERS_OFFSET, Membership};
use other_leaders::{ForeignEpoch, LeaderContacts};
use outbox::Outbox;
pub use planted::Bug;
pub use role::Role;
use role::State;
use rpc::LeaderHint;
pub use rpc::{
    Attachment, CorrelationId, METADATA_PARTITION, METADATA_TOPIC, Request, RequestContext, RequestFailure,
    RequestId, Response,
};
pub use upgrade::UpgradeError;
pub use voters::{KRaftVersion, ReplicaKey, Voter, VoterEndpoint, VoterSet, endpoint};

/// Number of fetch timeouts after which a replica concludes that another process leads with its id.
const REPLACED_FETCH_TIMEOUTS: u32 = 10;

/// The highest epoch accepted from a peer. If the epochs were exhausted, no leader could be elected again.
const EPOCH_MAX: LeaderEpoch = LeaderEpoch(i32::MAX - (1 << 20));

/// The highest epoch to which a request may jump. Above it, a request may raise the epoch only by one. A
/// replica that is further behind learns the epoch from the responses to its own requests.
const EPOCH_JUMP_MAX: LeaderEpoch = LeaderEpoch(1 << 30);

/// The Raft state machine of one replica of the metadata log.
#[derive(Debug)]
pub struct Quorum {
    config: QuorumReplicaConfig,
    log: LogState,
    membership: Membership,
    /// The current or pending content of `quorum-state`: the highest epoch, its leader, and this replica's
    /// vote.
    election: ElectionState,
    state: State,
    /// Offset below which all records are known to be committed. Never decreases.
    high_watermark: Option<Offset>,
    lost_records: LostRecords,
    foreign_epoch: ForeignEpoch,
    /// The nodes that have ever registered as controllers, as reported by the host.
    controllers: BTreeSet<BrokerId>,
    leader_contacts: LeaderContacts,
    suspicion: Suspicion,
    connections: Connections,
    random: Random,
    outbox: Outbox,
    /// Whether [`Input::Start`] has arrived. Until then, all other inputs are ignored.
    is_started: bool,
    /// Whether [`Input::Shutdown`] has arrived. It is never reset.
    is_shutting_down: bool,
    /// See [`Self::poll_deadline`].
    wake_at: Monotonic,
    #[cfg(feature = "planted-bugs")]
    planted: Option<Bug>,
}

impl Quorum {
    /// Restores the state machine after a restart. `durable` is the content of `quorum-state`, if the file
    /// exists, and `log` describes the recovered log. `seed` randomizes the election timeouts. Inputs before
    /// [`Input::Start`] are ignored.
    #[must_use]
    pub fn new(
        config: QuorumReplicaConfig,
        static_voters: VoterSet,
        durable: Option<ElectionState>,
        log: LogState,
        seed: u64,
    ) -> Self {
        let bootstrap = bootstrap_servers(&config, &VoterSet::default());
        let limits = config.limits;

        Self {
            connections: Connections::new(bootstrap, limits.request_timeout, limits.retry_backoff),
            config,
            log,
            membership: Membership::new(static_voters),
            election: durable.unwrap_or(ElectionState::FIRST),
            state: State::unattached(Monotonic::NEVER),
            high_watermark: None,
            lost_records: LostRecords::new(),
            foreign_epoch: ForeignEpoch::default(),
            controllers: BTreeSet::new(),
            leader_contacts: LeaderContacts::default(),
            suspicion: Suspicion::default(),
            random: Random::new(seed),
            outbox: Outbox::default(),
            is_started: false,
            is_shutting_down: false,
            wake_at: Monotonic::NEVER,
            #[cfg(feature = "planted-bugs")]
            planted: None,
        }
    }

    /// Loads a control record from the latest snapshot or the log. Call it in log order. The records of a
    /// snapshot have the snapshot's last offset.
    ///
    /// Panics after [`Input::Start`].
    pub fn load_control(&mut self, offset: Offset, record: &ControlRecord) {
        assert!(!self.is_started, "control records must be loaded before Input::Start");
        self.membership.add(offset, record);
    }

    /// Loads the end of the records that an earlier run knew to be committed. The replica never truncates
    /// them. If its log has lost some, it starts no election, and votes as if it had them, until it has
    /// caught up.
    pub fn load_committed(&mut self, end: OffsetAndEpoch) {
        self.lost_records.load_committed(end);
    }

    /// Adds nodes that have registered as controllers. They may be, or may have been, voters without this
    /// replica's log showing it. Apart from voters, only they can make this replica abandon a live leader.
    pub fn add_known_controllers(&mut self, ids: impl IntoIterator<Item = BrokerId>) {
        self.controllers.extend(ids);
    }

    /// Handles one input.
    pub fn handle(&mut self, input: Input, now: Now) {
        if let Input::Start = input {
            self.start(now);
        }
        if !self.is_started {
            return;
        }

        match input {
            Input::Start | Input::Tick => {}
            Input::Request { context, request } => self.on_request(context, request, now),
            Input::Response { correlation_id, result } => self.on_response(correlation_id, result, now),
            Input::Persisted { sequence } => {
                self.outbox.persisted(sequence);
                self.maybe_advance_high_watermark(now);
            }
            Input::Appended { epoch, base_offset, last_offset, control } => {
                self.on_appended(epoch, base_offset..=last_offset, &control, now);
            }
            Input::Synced(point) => {
                self.log.synced(point);
                self.maybe_advance_high_watermark(now);
            }
            Input::SnapshotTaken { name, size } => self.log.insert_snapshot(name, size),
            Input::LogStartAdvanced(offset) => {
                self.log.advance_start(offset);
                self.membership.advance_start(offset);
            }
            Input::SnapshotFetched { name, control } => {
                self.on_snapshot_fetched(name, control.as_deref(), now)
            }
            Input::Resign(epoch) => self.on_resign(epoch, now),
            Input::Shutdown => self.is_shutting_down = true,
        }

        self.poll(now);
        self.check_invariants();
    }

    /// Returns the next effect that the host must perform.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.outbox.pop()
    }

    /// Returns the time at which the host must deliver the next [`Input::Tick`].
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        self.wake_at
    }

    /// Returns this replica's current role.
    #[must_use]
    pub fn role(&self) -> Role {
        self.state.role(&self.election)
    }

    /// Returns `true` if this replica is the leader, and may append.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        matches!(self.state, State::Leader(_))
    }

    /// Returns `true` if this replica is a voter according to the latest voter set in its log.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.membership.voters().is_voter(self.config.local.key)
    }

    /// Returns the highest epoch seen.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.election.epoch
    }

    /// Returns the leader of the current epoch, if known.
    #[must_use]
    pub fn leader(&self) -> Option<BrokerId> {
        self.election.leader
    }

    /// Returns the leader that most recently responded to a fetch, and the time of that response. It is reset
    /// to `None` when this replica's own leadership ends.
    #[must_use]
    pub fn last_leader_contact(&self) -> Option<(BrokerId, Monotonic)> {
        self.leader_contacts.last()
    }

    /// Returns the last leader before this replica's latest leadership that may have committed a record, if
    /// this replica has fetched from it.
    #[must_use]
    pub fn predecessor(&self) -> Option<BrokerId> {
        self.leader_contacts.predecessor()
    }

    /// Returns the endpoints of the current leader, or an empty slice if they are unknown.
    #[must_use]
    pub fn leader_endpoints(&self) -> &[VoterEndpoint] {
        self.state.leader_endpoints(&self.config.local)
    }

    /// Returns the election state: the current or pending content of `quorum-state`.
    #[must_use]
    pub fn election(&self) -> &ElectionState {
        &self.election
    }

    /// Returns the offset below which all records are known to be committed, or `None` if it is not known
    /// yet.
    #[must_use]
    pub fn high_watermark(&self) -> Option<Offset> {
        self.high_watermark
    }

    /// Returns `true` once [`Self::high_watermark`] has reached that of a leader, so that it covers every
    /// record that was committed before this replica started.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        self.lost_records.is_caught_up()
    }

    /// Returns the history of voter sets and `kraft.version` levels.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the offsets, epochs and snapshots of the log.
    #[must_use]
    pub fn log(&self) -> &LogState {
        &self.log
    }

    /// Returns the point that a sync starting now will make durable, for [`Input::Synced`].
    #[must_use]
    pub fn sync_point(&self) -> SyncPoint {
        self.log.sync_point()
    }

    /// Returns this replica's own identity, endpoints and supported versions.
    #[must_use]
    pub fn local(&self) -> &Voter {
        &self.config.local
    }

    /// Returns `true` if the node may stop: another node leads, or no voter remains to be notified. Kafka
    /// waits for the next leader even after all voters have acknowledged the resignation
    /// (`KafkaRaftClient.maybeCompleteShutdown`).
    #[must_use]
    pub fn is_shutdown_complete(&self) -> bool {
        let local = self.config.local.key;
        let is_led_by_another = self.election.leader.is_some_and(|leader| leader != local.id);
        let is_alone = self.membership.voters().is_only_voter(local);
        let is_acknowledged =
            matches!(&self.state, State::Resigned(resigned) if resigned.is_acknowledged_by_all());

        self.is_shutting_down && (!self.is_voter() || is_alone || is_led_by_another || is_acknowledged)
    }

    /// Checks, in debug builds, that the role agrees with the election state.
    fn check_invariants(&self) {
        let local = self.config.local.key;
        let ElectionState { leader, voted, .. } = self.election;

        match self.state {
            State::Unattached(_) | State::Prospective(_) => {}
            State::Follower(_) => {
                debug_assert!(leader.is_some(), "a follower knows its leader");
                debug_assert_ne!(leader, Some(local.id), "a replica cannot follow itself");
            }
            State::Candidate(_) => {
                debug_assert_eq!(leader, None, "an election ends when its epoch has a leader");
                debug_assert_eq!(voted, Some(local), "a candidate has voted for itself");
            }
            State::Leader(_) | State::Resigned(_) => {
                debug_assert_eq!(leader, Some(local.id), "a leader is recorded in the election state");
            }
        }
    }

    /// Dispatches a request. A handler that returns no response sends it itself, now or later.
    fn on_request(&mut self, context: RequestContext, request: Request, now: Now) {
        let response = match request {
            Request::Vote(request) => Some(self.on_vote(&request, &context, now).into()),
            Request::BeginQuorumEpoch(request) => {
                Some(self.on_begin_quorum_epoch(&request, &context, now).into())
            }
            Request::EndQuorumEpoch(request) => {
                Some(self.on_end_quorum_epoch(&request, &context, now).into())
            }
            Request::DescribeQuorum(request) => Some(self.describe(&request, now).into()),
            Request::Fetch(request) => return self.on_fetch(&request, context, now),
            Request::FetchSnapshot(request) => return self.on_fetch_snapshot(&request, &context, now),
            Request::AddRaftVoter(request) => self.on_add_voter(&request, &context, now).map(Into::into),
            Request::RemoveRaftVoter(request) => {
                self.on_remove_voter(&request, &context, now).map(Into::into)
            }
            Request::UpdateRaftVoter(request) => Some(self.on_update_voter(&request, &context, now).into()),
            // The host serves ApiVersions itself.
            Request::ApiVersions(_) => None,
        };

        if let Some(response) = response {
            self.respond(context.id, response, None);
        }
    }

    fn on_response(
        &mut self,
        correlation_id: CorrelationId,
        result: Result<Response, RequestFailure>,
        now: Now,
    ) {
        // A response is no longer expected after a role change, or after its request was given up.
        let Some(source) = self.connections.expects(correlation_id) else {
            planted_bug_hook!(self.faulty_on_unexpected_response(result, now));
            return;
        };

        let is_success = match result {
            Ok(response) => self.on_expected_response(source, response, now),
            Err(failure) => self.on_failure(source, failure, now),
        };
        self.connections.finish(correlation_id, is_success, now.mono);
    }

    /// Dispatches a response. Returns `true` if the next request to the peer needs no backoff.
    fn on_expected_response(&mut self, source: BrokerId, response: Response, now: Now) -> bool {
        match response {
            Response::Vote(response) => self.on_vote_response(source, &response, now),
            Response::BeginQuorumEpoch(response) => self.on_begin_quorum_epoch_response(&response, now),
            Response::EndQuorumEpoch(response) => self.on_end_quorum_epoch_response(source, &response, now),
            Response::Fetch(response) => self.on_fetch_response(response, now),
            Response::FetchSnapshot(response) => self.on_fetch_snapshot_response(response, now),
            Response::UpdateRaftVoter(response) => self.on_update_voter_response(&response, now),
            Response::AddRaftVoter(response) => self.on_voter_change_response(response.error_code, now),
            Response::RemoveRaftVoter(response) => self.on_voter_change_response(response.error_code, now),
            Response::ApiVersions(response) => self.on_api_versions_response(source, &response, now),
            Response::DescribeQuorum(_) => true,
        }
    }

    /// Handles a request that got no response. Returns `true` if the next request to the peer needs no
    /// backoff.
    fn on_failure(&mut self, source: BrokerId, failure: RequestFailure, now: Now) -> bool {
        match (&self.state, failure) {
            // The peer does not support pre-vote, so skip that phase. Source: Kafka `handleVoteResponse`.
            // That raises the epoch and deposes the leader, so it is not done for an early suspicion, but
            // only once the whole fetch timeout has passed.
            (State::Prospective(_), RequestFailure::UnsupportedVersion)
                if !self.suspicion.is_early(now.mono) =>
            {
                self.become_candidate(now);
                true
            }
            (State::Leader(_), _) => {
                self.on_voter_unreachable(source);
                false
            }
            (State::Follower(_), RequestFailure::Disconnected) => {
                self.on_leader_unreachable(source, now);
                false
            }
            (State::Follower(_), RequestFailure::UnsupportedVersion) => self.on_voter_update_unsupported(),
            _ => false,
        }
    }

    /// Runs the current role's timers and sends its requests, until the role stops changing.
    fn poll(&mut self, now: Now) {
        // Without external input the role changes only a few times: a sole voter goes from Follower through
        // Prospective and Candidate to Leader.
        for _ in 0..8 {
            let role_before = self.role();
            let epoch_before = self.election.epoch;

            self.wake_at = match self.state {
                State::Unattached(_) => self.poll_unattached(now),
                State::Follower(_) => self.poll_follower(now),
                State::Prospective(_) | State::Candidate(_) => self.poll_nominee(now),
                State::Leader(_) => self.poll_leader(now),
                State::Resigned(_) => self.poll_resigned(now),
            };

            if self.role() == role_before && self.election.epoch == epoch_before {
                return;
            }
        }

        // The role is still changing, so continue with the next tick.
        self.wake_at = now.mono;
    }

    fn send(&mut self, to: Destination, correlation_id: CorrelationId, request: Request) {
        self.outbox.send(Effect::Send { to, correlation_id, request });
    }

    fn respond(&mut self, id: RequestId, response: Response, attachment: Option<Attachment>) {
        let effect = Effect::Respond { id, response, attachment };
        planted_bug_hook!(self.faulty_respond(&effect));
        self.outbox.send(effect);
    }

    /// Updates the election state and has it persisted if it changed.
    fn set_election(&mut self, election: ElectionState) {
        assert!(
            election.epoch >= self.election.epoch,
            "epoch {} is below the current epoch {}",
            election.epoch,
            self.election.epoch
        );

        if election != self.election {
            self.election = election;
            self.outbox.persist(self.election.clone());
        }
    }

    /// Raises the high watermark to `offset`, and notifies the host. A lower offset is ignored.
    fn advance_high_watermark(&mut self, offset: Offset) {
        debug_assert!(offset <= self.log.end_offset(), "high watermark {offset} is above the log end");

        if self.high_watermark.is_none_or(|current| current < offset) {
            self.high_watermark = Some(offset);
            self.outbox.push(Effect::AdvanceHighWatermark(offset));
        }
    }

    /// Returns `true` if this replica may start an election: it is a voter, or its removal may not be
    /// committed yet.
    fn may_start_election(&self) -> bool {
        self.membership.may_be_voter(self.config.local.key, self.high_watermark) && !self.has_lost_records()
    }

    /// Returns the offset below which the records of the local log are known to be committed.
    fn committed_end(&self) -> Offset {
        // A snapshot holds only committed records. The log may start before the latest one.
        let snapshot_end = self.log.latest_snapshot().map_or(Offset::ZERO, |snapshot| snapshot.offset);
        let current =
            self.high_watermark.unwrap_or(Offset::ZERO).max(self.log.start_offset()).max(snapshot_end);

        // An earlier run may have known more to be committed, but the log may have lost some of that.
        current.max(self.lost_records.committed_at_start().min(self.log.end_offset()))
    }

    /// Returns the address of the voter on node `id`.
    fn voter_destination(&self, id: BrokerId) -> Option<Destination> {
        let voter = self.membership.voters().voter(id)?;
        self.config.destination(id, &voter.endpoints)
    }

    /// Validates the sender and epoch of a Vote, BeginQuorumEpoch or EndQuorumEpoch request. Rejects a stale
    /// epoch or an invalid node id (Kafka `validateVoterOnlyRequest`), and an unknown node that would end the
    /// epoch of a live leader (Ongaro, 4.2.3).
    fn check_epoch_claim(&self, sender: i32, epoch: i32) -> Result<(BrokerId, LeaderEpoch), ErrorCode> {
        let epoch = LeaderEpoch(epoch);

        // A request may jump to any epoch up to `EPOCH_JUMP_MAX`. Above that, it may only name the next
        // epoch, so that a few requests cannot exhaust the epochs.
        let next_epoch = LeaderEpoch(self.election.epoch.0.saturating_add(1));
        if epoch > next_epoch.clamp(EPOCH_JUMP_MAX, EPOCH_MAX) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        if epoch < self.election.epoch {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }

        let sender = rpc::node(sender).ok_or(ErrorCode::INVALID_REQUEST)?;
        let is_known = self.membership.voters().voter(sender).is_some() || self.controllers.contains(&sender);
        if epoch > self.election.epoch && !is_known && self.state.has_live_leader() {
            return Err(ErrorCode::INCONSISTENT_VOTER_SET);
        }

        Ok((sender, epoch))
    }

    /// Rejects a request for the leader of `epoch` unless this replica is that leader. Source: Kafka
    /// `validateLeaderOnlyRequest`.
    fn check_is_leader(&self, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        planted_bug_hook!(self.faulty_check_is_leader(epoch));

        if epoch < self.election.epoch {
            Err(ErrorCode::FENCED_LEADER_EPOCH)
        } else if epoch > self.election.epoch {
            Err(ErrorCode::UNKNOWN_LEADER_EPOCH)
        } else if !self.is_leader() {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        } else if self.is_shutting_down {
            Err(ErrorCode::BROKER_NOT_AVAILABLE)
        } else {
            Ok(())
        }
    }

    /// Returns `true` if the voter key in a request is absent or identifies this replica.
    fn is_local_voter_key(&self, voter_id: i32, voter: ReplicaKey) -> bool {
        planted_bug_hook!(self.faulty_is_local_voter_key(voter_id));
        voter_id < 0 || voter.matches(self.config.local.key)
    }

    /// Returns `true` if a response is from an earlier epoch, and must be ignored.
    fn is_stale_response(&self, epoch: LeaderEpoch) -> bool {
        planted_bug_hook!(self.faulty_is_stale_response());
        epoch < self.election.epoch
    }

    /// Handles the leader and epoch that every response carries.
    ///
    /// Returns `None` if the caller must process the rest of the response. Otherwise returns whether the next
    /// request to the peer needs no backoff. A response without new information causes a backoff, or replicas
    /// that are searching for a leader would poll each other in a busy loop.
    ///
    /// Source: Kafka `maybeHandleCommonResponse`, which has no such backoff.
    fn on_leader_hint(&mut self, hint: LeaderHint, now: Now) -> Option<bool> {
        let LeaderHint { error, epoch, leader, mut endpoints } = hint;
        if epoch > EPOCH_MAX {
            return Some(false);
        }

        // Only this replica can know that it leads. If a peer reports it as the leader of another epoch, a
        // second process has this id.
        if leader == Some(self.config.local.key.id) && self.is_replaced_as_leader(epoch, now) {
            self.outbox.push(Effect::Halt(Fault::Replaced { epoch }));
            return Some(false);
        }

        if let Some(leader) = leader
            && endpoints.is_empty()
        {
            endpoints = self.membership.voters().endpoints_of(leader);
        }

        // The peer is in an earlier epoch than this replica.
        if self.is_stale_response(epoch) || error == ErrorCode::UNKNOWN_LEADER_EPOCH {
            return Some(false);
        }

        // This replica's epoch or leader is outdated. The next request needs no backoff only if the response
        // has changed that.
        let is_outdated = epoch > self.election.epoch
            || error == ErrorCode::FENCED_LEADER_EPOCH
            || error == ErrorCode::NOT_LEADER_OR_FOLLOWER;
        if is_outdated {
            let election_before = self.election.clone();
            let role_before = self.role();
            let is_consistent = self.maybe_transition(leader, epoch, endpoints, now);
            let has_changed = self.election != election_before || self.role() != role_before;
            return Some(is_consistent && has_changed);
        }

        // The leader of the current epoch, or its endpoints, were unknown until now.
        let lacks_leader = self.election.leader.is_none() || matches!(self.state, State::Unattached(_));
        if leader.is_some() && lacks_leader {
            if !self.maybe_transition(leader, epoch, endpoints, now) {
                return Some(false);
            }

            // A response without an error has more content, such as fetched records.
            return if error == ErrorCode::NONE { None } else { Some(true) };
        }

        match error {
            // The peer is not ready, or is not the expected replica. Kafka retries `INVALID_VOTER_KEY`
            // without a backoff.
            ErrorCode::BROKER_NOT_AVAILABLE | ErrorCode::INVALID_REQUEST | ErrorCode::INVALID_VOTER_KEY => {
                Some(false)
            }
            _ => None,
        }
    }

    /// Handles a response that names this replica's id as the leader of `epoch`. Returns `true` if another
    /// process has led that epoch for `REPLACED_FETCH_TIMEOUTS` fetch timeouts. The wait spares this replica
    /// if the voters cannot reach the other process at this id's address, because that process then soon
    /// loses its epoch.
    fn is_replaced_as_leader(&mut self, epoch: LeaderEpoch, now: Now) -> bool {
        let is_own = epoch == self.election.epoch && self.election.leader == Some(self.config.local.key.id);
        if is_own || epoch < self.election.epoch {
            return false;
        }

        let reported_for = self.foreign_epoch.on_report(epoch, now.mono);
        reported_for > self.config.limits.fetch_timeout * REPLACED_FETCH_TIMEOUTS
    }

    /// Handles the information that `epoch` has started, and is led by `leader` if that is `Some`. Returns
    /// `false` if it contradicts the local state: an epoch has only one leader, and only this replica can
    /// know that it leads.
    ///
    /// Source: Kafka `maybeTransition`, `hasConsistentLeader`.
    fn maybe_transition(
        &mut self,
        leader: Option<BrokerId>,
        epoch: LeaderEpoch,
        endpoints: Vec<VoterEndpoint>,
        now: Now,
    ) -> bool {
        // An earlier epoch changes nothing, and contradicts nothing.
        if epoch < self.election.epoch {
            return true;
        }

        if leader == Some(self.config.local.key.id) {
            return epoch == self.election.epoch && self.is_leader();
        }

        if epoch > self.election.epoch {
            self.enter_higher_epoch(epoch, leader, endpoints, now);
            return true;
        }

        let Some(leader) = leader else { return true };
        let known_leader = self.election.leader;
        if known_leader.is_some_and(|known| known != leader) {
            return false;
        }

        // A replica that knows the leader already starts over as its follower only to use more endpoints.
        if known_leader.is_none() || endpoints.len() > self.leader_endpoints().len() {
            self.become_follower(epoch, leader, endpoints, now);
        }
        true
    }
}

/// Returns the servers to query for the leader, excluding this replica: the configured bootstrap servers, and
/// those of `voters` that have another address. The former have no node id, so they get negative ids.
fn bootstrap_servers(config: &QuorumReplicaConfig, voters: &VoterSet) -> Vec<Destination> {
    // The ids are -2, -3 and so on, because -1 means no node.
    let ids = (2..).map(|number: i32| BrokerId(-number));
    let configured = config.bootstrap_servers.iter().zip(ids);
    let configured = configured.map(|((host, port), id)| Destination { id, host: host.clone(), port: *port });

    let is_configured = |to: &Destination| {
        config.bootstrap_servers.iter().any(|(host, port)| *host == to.host && *port == to.port)
    };
    let of_voters = voters.voters().filter_map(|voter| config.destination(voter.key.id, &voter.endpoints));
    let of_voters = of_voters.filter(|to| !is_configured(to));

    let is_other = |to: &Destination| {
        let local = &config.local.endpoints;
        to.id != config.local.key.id && !local.iter().any(|at| at.host == to.host && at.port == to.port)
    };
    configured.chain(of_voters).filter(is_other).collect()
}

#[cfg(test)]
mod tests;
