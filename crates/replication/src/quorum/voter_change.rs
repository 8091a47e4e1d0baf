//! Voter set changes (AddRaftVoter and RemoveRaftVoter), one voter at a time.
//!
//! These rules guarantee that any two majorities that can commit or elect overlap:
//! 1. A change adds one voter, removes one, or updates one's endpoints (`voter_update`).
//! 2. A change takes effect on each replica as soon as it is in that replica's log (see `membership`).
//! 3. The next change waits until the previous one is committed. A leader makes its first change only after
//!    it has committed a record of its own epoch, which fences the changes of earlier leaders.
//!
//! A new voter must be reachable, support the `kraft.version`, and have caught up before it is added, so that
//! the quorum does not stall on it. A leader that removes itself keeps leading, without counting itself,
//! until the removal is committed. Source: KIP-853, KIP-1186; Kafka `AddVoterHandler`, `RemoveVoterHandler`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::add_raft_voter_request::AddRaftVoterRequest;
use ottla_protocol::messages::add_raft_voter_response::AddRaftVoterResponse;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::api_versions_response::ApiVersionsResponse;
use ottla_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use ottla_protocol::messages::remove_raft_voter_response::RemoveRaftVoterResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, Offset};

use super::connections::Destination;
use super::control::ControlRecord;
use super::leader::Leader;
use super::membership::Membership;
use super::role::State;
use super::rpc::{CorrelationId, RequestContext, RequestId};
use super::voters::{KRaftVersion, ReplicaKey, Voter, VoterEndpoint, VoterSet};
use super::{Effect, Quorum};

/// Name of the feature in ApiVersions.
const KRAFT_VERSION_FEATURE: &str = "kraft.version";
/// A replica can become a voter if it has caught up at least once, and has fetched within this time.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(3600);

/// A leader's unfinished changes of the voter set.
///
/// Invariant: at most one change is in progress, and it has an offset only once its own record is in the log.
#[derive(Debug, Default)]
pub(super) struct VoterChanges {
    /// The AddRaftVoter or RemoveRaftVoter request in progress, until it is committed, fails or times out.
    current: Option<VoterChange>,
    /// Whether a Voters record has been handed to the host but is not in the log yet. An update of a voter
    /// and an upgrade also write one, without a `current` change.
    is_record_pending: bool,
    /// The report of each voter whose new address has got a probe (see `voter_update`). It blocks no change.
    pub(super) moved: BTreeMap<BrokerId, Voter>,
}

impl VoterChanges {
    pub(super) fn is_record_pending(&self) -> bool {
        self.is_record_pending
    }

    /// Returns `true` if a new change must wait.
    fn is_in_progress(&self) -> bool {
        self.current.is_some() || self.is_record_pending
    }

    /// Returns the time at which the current change times out.
    fn deadline(&self) -> Monotonic {
        self.current.as_ref().map_or(Monotonic::NEVER, |change| change.deadline)
    }

    /// Makes `change` the current one. The caller has checked that no other is in progress.
    fn begin(&mut self, change: VoterChange) {
        assert!(change.offset.is_none(), "a change begins before its record is appended");
        self.current = Some(change);
    }

    /// Records that the host is about to append a Voters record.
    fn on_record_requested(&mut self) {
        self.is_record_pending = true;
    }

    /// Records that a Voters record is in the log, in a batch whose last record is at `offset`.
    pub(super) fn on_record_appended(&mut self, offset: Offset) {
        self.is_record_pending = false;

        if let Some(change) = &mut self.current
            && !change.is_checking_versions()
        {
            change.offset.get_or_insert(offset);
        }
    }

    /// Removes the current change if it waits for the ApiVersions response of node `id`.
    fn take_checking(&mut self, id: BrokerId) -> Option<VoterChange> {
        self.current
            .take_if(|change| matches!(&change.kind, Kind::CheckingVersions(voter) if voter.key.id == id))
    }

    /// Removes the current change if its record is committed.
    fn take_committed(&mut self, high_watermark: Offset) -> Option<VoterChange> {
        let change =
            self.current.take_if(|change| change.offset.is_some_and(|offset| offset < high_watermark))?;
        assert!(!change.is_checking_versions(), "a voter is added only after its versions were checked");
        Some(change)
    }

    /// Removes the current change if it has timed out.
    fn take_expired(&mut self, now: Monotonic) -> Option<VoterChange> {
        self.current.take_if(|change| change.deadline <= now)
    }

    /// Returns the change that a former leader has left unfinished.
    pub(super) fn into_current(self) -> Option<VoterChange> {
        self.current
    }
}

/// A voter change that is not committed yet.
#[derive(Debug)]
pub(super) struct VoterChange {
    /// The request that waits for the commit, or `None` if its response has been sent.
    request: Option<RequestId>,
    /// The time at which the request fails with `REQUEST_TIMED_OUT`.
    deadline: Monotonic,
    kind: Kind,
    /// Offset of the record, once it is in the log.
    offset: Option<Offset>,
}

impl VoterChange {
    fn is_checking_versions(&self) -> bool {
        matches!(self.kind, Kind::CheckingVersions(_))
    }
}

#[derive(Debug)]
enum Kind {
    /// An ApiVersions request to the new voter is in flight. Nothing has been appended yet.
    CheckingVersions(Box<NewVoter>),
    Adding,
    Removing,
}

/// The replica that an AddRaftVoter request wants to add.
#[derive(Debug)]
struct NewVoter {
    key: ReplicaKey,
    endpoints: Vec<VoterEndpoint>,
    /// Whether the response waits for the commit, or is sent as soon as the voter qualifies (KIP-1186).
    ack_when_committed: bool,
}

impl NewVoter {
    /// Checks that the new voter supports the `kraft.version` and has caught up. Returns the extended voter
    /// set.
    fn validate(
        self,
        leader: &Leader,
        membership: &Membership,
        response: &ApiVersionsResponse,
        now: Now,
    ) -> Result<VoterSet, Rejection> {
        let NewVoter { key, endpoints, .. } = self;
        if response.error_code != 0 {
            let message =
                format!("ApiVersions request to node {} failed with error {}", key.id, response.error_code);
            return Err((ErrorCode::REQUEST_TIMED_OUT, message));
        }

        // A node that does not list the feature supports only level 0.
        let range = response.supported_features.iter().find(|feature| feature.name == KRAFT_VERSION_FEATURE);
        let kraft_versions = range.map_or((0, 0), |range| (range.min_version, range.max_version));
        let voter = Voter { key, endpoints, kraft_versions };
        let version = membership.kraft_version();
        if !voter.supports(version) {
            let message = format!(
                "node {} supports kraft.version {} to {}, not {}",
                key.id,
                kraft_versions.0,
                kraft_versions.1,
                version.level()
            );
            return Err((ErrorCode::INVALID_REQUEST, message));
        }

        // The new voter counts toward the majority at once, so one that is far behind could stall all
        // commits.
        let progress = leader.observer(key);
        let has_caught_up = progress.is_some_and(|progress| {
            progress.last_caught_up.is_some()
                && progress.last_fetch.is_some_and(|at| now.mono.since(at.mono) < CAUGHT_UP_WITHIN)
        });
        if !has_caught_up {
            return Err((ErrorCode::REQUEST_TIMED_OUT, format!("node {} has not caught up yet", key.id)));
        }

        match membership.voters().with_added(voter) {
            Some(voters) => Ok(voters),
            None => Err((ErrorCode::DUPLICATE_VOTER, format!("node {} is already a voter", key.id))),
        }
    }
}

/// The error code and message with which a voter change is rejected.
pub(super) type Rejection = (ErrorCode, String);

impl Quorum {
    /// Handles AddRaftVoter. Returns `None` if the response is deferred.
    pub(super) fn on_add_voter(
        &mut self,
        request: &AddRaftVoterRequest,
        context: &RequestContext,
        now: Now,
    ) -> Option<AddRaftVoterResponse> {
        match self.begin_adding(request, context, now) {
            Ok(()) => None,
            Err((error, message)) => Some(AddRaftVoterResponse {
                error_code: error.into(),
                error_message: Some(message),
                ..Default::default()
            }),
        }
    }

    /// Validates an AddRaftVoter request, and asks the new voter for its supported versions. The change
    /// continues in [`Self::on_api_versions_response`].
    fn begin_adding(
        &mut self,
        request: &AddRaftVoterRequest,
        context: &RequestContext,
        now: Now,
    ) -> Result<(), Rejection> {
        self.check_change(request.cluster_id.as_deref())?;

        let key = ReplicaKey::from_wire(request.voter_id, request.voter_directory_id);
        if request.voter_id < 0 || key.directory_id.is_none() {
            return Err((ErrorCode::INVALID_REQUEST, "a voter needs a node id and a directory id".into()));
        }

        let endpoint = |at: &ottla_protocol::messages::add_raft_voter_request::Listener| VoterEndpoint {
            listener: at.name.clone(),
            host: at.host.clone(),
            port: at.port,
        };
        let endpoints: Vec<_> = request.listeners.iter().map(endpoint).collect();
        let Some(to) = self.config.destination(key.id, &endpoints) else {
            let message = format!("the request has no endpoint for listener {}", self.config.listener);
            return Err((ErrorCode::INVALID_REQUEST, message));
        };

        let voters = self.check_voters_can_change(now)?;
        if voters.voter(key.id).is_some() {
            return Err((ErrorCode::DUPLICATE_VOTER, format!("node {} is already a voter", key.id)));
        }

        let Ok(correlation_id) = self.connections.begin(to.id, now.mono) else {
            return Err((
                ErrorCode::REQUEST_TIMED_OUT,
                format!("node {} has another request in flight", key.id),
            ));
        };

        // The change counts as in progress from now on, which excludes any other. Like a removal, it is
        // limited by `controller.quorum.request.timeout.ms`. The request's own `timeout_ms` is not used.
        let new_voter = NewVoter { key, endpoints, ack_when_committed: request.ack_when_committed };
        self.begin_voter_change(VoterChange {
            request: Some(context.id),
            deadline: now.mono + self.config.limits.request_timeout,
            kind: Kind::CheckingVersions(Box::new(new_voter)),
            offset: None,
        });

        self.send_probe(to, correlation_id);
        Ok(())
    }

    /// Sends ApiVersions to a new or moved voter. The address may lead to another node, as `localhost` may
    /// to this leader itself. From version 5 on, an Ottla node then rejects the request (KIP-1242). A
    /// controller of Apache Kafka does not check the ids.
    pub(super) fn send_probe(&mut self, to: Destination, correlation_id: CorrelationId) {
        let request = ApiVersionsRequest {
            client_software_name: "ottla".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            cluster_id: Some(self.config.cluster_id.clone()),
            node_id: to.id.0,
        };
        self.send(to, correlation_id, request.into());
    }

    /// Handles the response to a probe, and adds or updates the voter if it qualifies.
    pub(super) fn on_api_versions_response(
        &mut self,
        source: BrokerId,
        response: &ApiVersionsResponse,
        now: Now,
    ) -> bool {
        let State::Leader(leader) = &mut self.state else { return true };

        let moved = leader.voter_changes.moved.remove(&source);
        let Some(mut change) = leader.voter_changes.take_checking(source) else {
            if response.error_code == 0
                && let Some(voter) = moved
            {
                self.on_moved_voter_reached(&voter, now);
            }
            return true;
        };
        let Kind::CheckingVersions(new_voter) = std::mem::replace(&mut change.kind, Kind::Adding) else {
            return true;
        };

        let ack_when_committed = new_voter.ack_when_committed;
        match new_voter.validate(leader, &self.membership, response, now) {
            Err((error, message)) => {
                self.finish_voter_change(&change, error, Some(message));
                response.error_code == 0
            }
            Ok(voters) => {
                if !ack_when_committed && let Some(id) = change.request.take() {
                    self.respond(id, AddRaftVoterResponse::default().into(), None);
                }
                self.begin_voter_change(change);
                self.append_voters(&voters);
                true
            }
        }
    }

    /// Handles RemoveRaftVoter. Returns `None` if the response is deferred.
    pub(super) fn on_remove_voter(
        &mut self,
        request: &RemoveRaftVoterRequest,
        context: &RequestContext,
        now: Now,
    ) -> Option<RemoveRaftVoterResponse> {
        match self.begin_removing(request, context, now) {
            Ok(()) => None,
            Err((error, message)) => Some(RemoveRaftVoterResponse {
                error_code: error.into(),
                error_message: Some(message),
                ..Default::default()
            }),
        }
    }

    /// Validates a RemoveRaftVoter request, and appends the voter set without that voter.
    fn begin_removing(
        &mut self,
        request: &RemoveRaftVoterRequest,
        context: &RequestContext,
        now: Now,
    ) -> Result<(), Rejection> {
        self.check_change(request.cluster_id.as_deref())?;

        let key = ReplicaKey::from_wire(request.voter_id, request.voter_directory_id);
        if request.voter_id < 0 || key.directory_id.is_none() {
            return Err((ErrorCode::INVALID_REQUEST, "a voter needs a node id and a directory id".into()));
        }

        let Some(voters) = self.check_voters_can_change(now)?.with_removed(key) else {
            let message =
                format!("node {} with this directory id is not a voter, or is the last voter", key.id);
            return Err((ErrorCode::VOTER_NOT_FOUND, message));
        };

        self.begin_voter_change(VoterChange {
            request: Some(context.id),
            deadline: now.mono + self.config.limits.request_timeout,
            kind: Kind::Removing,
            offset: None,
        });
        self.append_voters(&voters);
        Ok(())
    }

    fn check_change(&self, cluster_id: Option<&str>) -> Result<(), Rejection> {
        if !self.config.has_valid_cluster_id(cluster_id) {
            let local_id = &self.config.cluster_id;
            let message = format!("this is the cluster {local_id}, not {}", cluster_id.unwrap_or_default());
            return Err((ErrorCode::INCONSISTENT_CLUSTER_ID, message));
        }

        let reject = |error: ErrorCode| (error, error.message().to_string());
        self.check_is_leader(self.election.epoch).map_err(reject)
    }

    /// Checks that no voter change is pending and that this leader has committed a record of its epoch.
    /// Returns the high watermark.
    pub(super) fn check_no_pending_change(&mut self, now: Now) -> Result<Offset, Rejection> {
        // A change that has timed out must not block this one.
        self.poll_voter_change(now);
        let State::Leader(leader) = &self.state else {
            let error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            return Err((error, error.message().to_string()));
        };

        let wait = |message: &str| Err((ErrorCode::REQUEST_TIMED_OUT, message.to_string()));
        planted_bug_hook!(self.faulty_check_no_pending_change());
        if leader.voter_changes.is_in_progress() {
            return wait("an earlier voter change is in progress");
        }
        match leader.high_watermark() {
            None => wait("the leader has not committed a record of its epoch yet"),
            Some(high_watermark) => Ok(high_watermark),
        }
    }

    /// Checks that the voter set can be changed now, and returns it.
    pub(super) fn check_voters_can_change(&mut self, now: Now) -> Result<&VoterSet, Rejection> {
        let high_watermark = self.check_no_pending_change(now)?;

        let version = self.membership.kraft_version();
        if version == KRaftVersion::Static {
            let message = format!("voters cannot change under kraft.version {}", version.level());
            return Err((ErrorCode::UNSUPPORTED_VERSION, message));
        }

        if self.membership.voters_offset().is_none_or(|offset| offset >= high_watermark) {
            let message = "the current voter set is not committed yet".to_string();
            return Err((ErrorCode::REQUEST_TIMED_OUT, message));
        }
        Ok(self.membership.voters())
    }

    fn begin_voter_change(&mut self, change: VoterChange) {
        if let State::Leader(leader) = &mut self.state {
            leader.voter_changes.begin(change);
        }
    }

    pub(super) fn append_voters(&mut self, voters: &VoterSet) {
        let records = vec![ControlRecord::Voters(voters.to_record())];
        self.append_membership(records);
    }

    pub(super) fn append_membership(&mut self, records: Vec<ControlRecord>) {
        let State::Leader(leader) = &mut self.state else { return };
        leader.voter_changes.on_record_requested();
        self.outbox.push(Effect::AppendControl { epoch: self.election.epoch, records });
    }

    /// Handles a new high watermark: completes a committed voter change, and resigns if this leader's removal
    /// is committed.
    pub(super) fn on_committed(&mut self, high_watermark: Offset, now: Now) {
        let State::Leader(leader) = &mut self.state else { return };

        if let Some(change) = leader.voter_changes.take_committed(high_watermark) {
            self.finish_voter_change(&change, ErrorCode::NONE, None);
        }

        // A leader that removes itself leads until the removal is committed.
        let is_committed = self.membership.voters_offset().is_some_and(|offset| offset < high_watermark);
        if is_committed && !self.is_voter() {
            self.resign(now);
        }
    }

    /// Fails the pending change if `source` is the voter that is being added.
    pub(super) fn on_voter_unreachable(&mut self, source: BrokerId) {
        let State::Leader(leader) = &mut self.state else { return };

        if let Some(change) = leader.voter_changes.take_checking(source) {
            let message = format!("node {source} cannot be reached");
            self.finish_voter_change(&change, ErrorCode::REQUEST_TIMED_OUT, Some(message));
        }
    }

    /// Times out the pending change. Its record, if it was appended, may still be committed later.
    pub(super) fn poll_voter_change(&mut self, now: Now) -> Monotonic {
        let State::Leader(leader) = &mut self.state else { return Monotonic::NEVER };
        if let Some(change) = leader.voter_changes.take_expired(now.mono) {
            self.finish_voter_change(&change, ErrorCode::REQUEST_TIMED_OUT, None);
            return Monotonic::NEVER;
        }
        leader.voter_changes.deadline()
    }

    /// Sends the response to the request of `change`, unless it has been sent. Without a `message`, an error
    /// has its default one.
    pub(super) fn finish_voter_change(
        &mut self,
        change: &VoterChange,
        error: ErrorCode,
        message: Option<String>,
    ) {
        let Some(id) = change.request else { return };

        let default = error.is_error().then(|| error.message().to_string());
        let error_message = message.or(default);
        let error_code = error.into();

        let response = match change.kind {
            Kind::Removing => {
                RemoveRaftVoterResponse { error_code, error_message, ..Default::default() }.into()
            }
            Kind::CheckingVersions(_) | Kind::Adding => {
                AddRaftVoterResponse { error_code, error_message, ..Default::default() }.into()
            }
        };
        self.respond(id, response, None);
    }
}
