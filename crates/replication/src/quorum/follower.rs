//! The Follower role: fetching from the leader, truncating divergent records, and detecting leader failure.
//!
//! A replica that the leader may count as a voter syncs its log before every fetch. It trusts the leader's
//! log, with one exception: it never truncates records that it knows to be committed. Such a truncation means
//! that data was lost, and the replica halts. Source: KIP-595; Kafka `FollowerState`, `handleFetchResponse`,
//! `maybeSendFetchToBestNode`.
//!
//! After two consecutive connection failures, a voter assumes that the leader is down. It starts a pre-vote
//! early instead of waiting for the fetch timeout, and the pre-vote decides whether it was right. A killed
//! leader is therefore replaced faster than an unresponsive one.

use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use ottla_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};

use super::connections::{Destination, Status};
use super::fetched_batches;
use super::liveness::{NO_TOKEN, PendingFetch};
use super::log_state::OffsetAndEpoch;
use super::lost_records::REPAIR_RACK_ID;
use super::role::State;
use super::rpc::{LeaderHint, METADATA_PARTITION, METADATA_TOPIC, Request};
use super::snapshot::FetchingSnapshot;
use super::voters::VoterEndpoint;
use super::{Effect, Fault, Quorum};
use crate::divergence::EpochEnd;

/// Number of consecutive connection failures after which the leader is presumed down.
const FAILURES_MAX: u32 = 2;

/// The state of a follower.
#[derive(Debug)]
pub(super) struct Follower {
    pub(super) leader_endpoints: Vec<VoterEndpoint>,
    /// The time at which a voter starts a pre-vote, unless the leader responds first.
    pub(super) fetch_deadline: Monotonic,
    /// The time of the next check for a membership request (see `observer`).
    pub(super) update_voter_at: Monotonic,
    /// Whether the leader has responded since this replica became its follower. If so, pre-votes are
    /// rejected.
    pub(super) has_fetched: bool,
    /// Whether this epoch's leader has received this voter's endpoints and versions. Used under
    /// `kraft.version` 0.
    pub(super) has_updated_leader: bool,
    /// The snapshot that is being fetched. No records are fetched meanwhile.
    pub(super) fetching: Option<FetchingSnapshot>,
    /// The session id of the leader's last fetch response (see `liveness`).
    pub(super) token: i32,
    /// The fetch after whose timeout the leader is suspected.
    pub(super) pending_fetch: Option<PendingFetch>,
    /// Number of consecutive connection failures to the leader.
    failures: u32,
}

impl Follower {
    pub(super) fn new(
        leader_endpoints: Vec<VoterEndpoint>,
        fetch_deadline: Monotonic,
        update_voter_at: Monotonic,
    ) -> Self {
        Self {
            leader_endpoints,
            fetch_deadline,
            update_voter_at,
            has_fetched: false,
            has_updated_leader: false,
            fetching: None,
            token: NO_TOKEN,
            pending_fetch: None,
            failures: 0,
        }
    }

    /// Records a response from the leader, which restarts the fetch timeout.
    pub(super) fn on_leader_contact(&mut self, now: Now, fetch_timeout: Duration) {
        self.fetch_deadline = now.mono + fetch_timeout;
        self.has_fetched = true;
        self.failures = 0;
    }
}

impl Quorum {
    /// Starts a pre-vote if the leader has been silent for too long, and otherwise sends the follower's
    /// requests. Returns the time of the next poll.
    pub(super) fn poll_follower(&mut self, now: Now) -> Monotonic {
        self.maybe_suspect_leader(now);
        self.maybe_forget_leader_contact(now);

        let State::Follower(follower) = &self.state else { return Monotonic::NEVER };
        if self.is_shutting_down {
            return Monotonic::NEVER;
        }

        // While the host stores a fetched snapshot, no fetches are sent, so the fetch timeout does not apply.
        let is_storing = follower.fetching.as_ref().is_some_and(FetchingSnapshot::is_complete);
        let may_start_election = self.may_start_election() && !is_storing;
        if may_start_election && follower.fetch_deadline <= now.mono {
            self.become_prospective(now);
            return now.mono;
        }

        // An observer has no fetch timeout. It keeps fetching, from the leader or from a bootstrap server.
        let fetch_deadline = if may_start_election { follower.fetch_deadline } else { Monotonic::NEVER };
        let Some(to) = self.leader_destination() else { return fetch_deadline };
        let update = self.poll_membership_request(&to, now);
        let fetch = self.send_fetch_to_best(&to, now);

        let State::Follower(follower) = &self.state else { return Monotonic::NEVER };
        let suspect_at = follower.pending_fetch.map_or(Monotonic::NEVER, |pending| pending.suspect_at());
        fetch_deadline.min(update).min(fetch).min(suspect_at)
    }

    pub(super) fn leader_destination(&self) -> Option<Destination> {
        self.config.destination(self.election.leader?, self.leader_endpoints())
    }

    /// Sends the request with which this replica updates, adds or removes its own voter entry, if one is due
    /// (see `observer`). Returns the time of the next check.
    fn poll_membership_request(&mut self, to: &Destination, now: Now) -> Monotonic {
        let period = self.config.limits.fetch_timeout;
        let is_joining = self.is_joining();
        let State::Follower(follower) = &mut self.state else { return Monotonic::NEVER };

        if is_joining {
            follower.update_voter_at = follower.update_voter_at.min(now.mono + period / 20);
        }
        if now.mono < follower.update_voter_at {
            return follower.update_voter_at;
        }

        if let Some(request) = self.membership_request() {
            match self.connections.begin(to.id, now.mono) {
                Ok(correlation_id) => self.send(to.clone(), correlation_id, request),
                Err(until) => return until,
            }
        }

        let State::Follower(follower) = &mut self.state else { return Monotonic::NEVER };
        follower.update_voter_at = now.mono + period;
        follower.update_voter_at
    }

    /// Fetches from the leader or, while the leader is unreachable, from a bootstrap server to discover the
    /// current leader.
    fn send_fetch_to_best(&mut self, to: &Destination, now: Now) -> Monotonic {
        match self.connections.status(to.id, now.mono) {
            Status::TimedOut => {
                self.connections.reset(to.id);
                self.send_fetch_to_bootstrap(now)
            }
            Status::BackingOff { until } => self.send_fetch_to_bootstrap(now).min(until),
            Status::Awaiting { until } => until,
            Status::Ready => match self.connections.any_in_flight(now.mono) {
                Some(until) => until,
                None => self.send_fetch_or_fetch_snapshot(to.clone(), now),
            },
        }
    }

    /// Sends the next Fetch or FetchSnapshot request. Returns `NEVER` while the host must first sync the log
    /// or store a snapshot, because its input will cause the next poll.
    fn send_fetch_or_fetch_snapshot(&mut self, to: Destination, now: Now) -> Monotonic {
        let State::Follower(follower) = &self.state else { return Monotonic::NEVER };
        let request: Request = match &follower.fetching {
            Some(fetching) if fetching.is_complete() => return Monotonic::NEVER,
            Some(fetching) => fetching.next_request(&self.config, self.election.epoch).into(),
            None if self.must_sync_first() => return Monotonic::NEVER,
            None => self.fetch_request().into(),
        };

        match self.connections.begin(to.id, now.mono) {
            Ok(correlation_id) => {
                let id = to.id;
                if matches!(request, Request::Fetch(_)) {
                    self.on_fetch_sent(now);
                }
                self.send(to, correlation_id, request);
                self.connections.busy_until(id).unwrap_or(Monotonic::NEVER)
            }
            Err(until) => until,
        }
    }

    /// Returns `true` if the log must be synced first, because a fetch would acknowledge unsynced records.
    fn must_sync_first(&self) -> bool {
        planted_bug_hook!(self.faulty_must_sync_first());
        (self.config.can_become_voter || self.is_voter()) && !self.log.is_synced()
    }

    /// Sends a fetch to any bootstrap server. Its response identifies the leader.
    pub(super) fn send_fetch_to_bootstrap(&mut self, now: Now) -> Monotonic {
        if self.must_sync_first() {
            return Monotonic::NEVER;
        }

        // The configured servers may all be gone: a node that has joined a cluster of one voter has only that
        // one. So the voters are asked too, once a leader has confirmed the log. Before that, the log may be
        // a copy that names the voters of another cluster.
        if self.config.bootstrap_servers.is_empty() || self.high_watermark.is_some() {
            // The voter set may have changed, and may no longer contain this replica.
            let voters = self.lost_records.former_voters(&self.log).unwrap_or(self.membership.voters());
            self.connections.set_bootstrap(super::bootstrap_servers(&self.config, voters));
        }

        let to = match self.connections.ready_bootstrap_server(&mut self.random, now.mono) {
            Ok(to) => to,
            Err(until) => return until,
        };

        match self.connections.begin(to.id, now.mono) {
            Ok(correlation_id) => {
                let id = to.id;
                let request = self.fetch_request();
                self.send(to, correlation_id, request.into());
                self.connections.busy_until(id).unwrap_or(Monotonic::NEVER)
            }
            Err(until) => until,
        }
    }

    fn fetch_request(&self) -> FetchRequest {
        let local = self.config.local.key;
        let end = self.log.end();
        let partition = FetchPartition {
            partition: METADATA_PARTITION,
            current_leader_epoch: self.election.epoch.0,
            fetch_offset: end.offset.0,
            last_fetched_epoch: end.epoch.0,
            replica_directory_id: local.directory_to_wire(),
            high_watermark: self.high_watermark.map_or(-1, |offset| offset.0),
            ..Default::default()
        };

        let limits = &self.config.limits;
        FetchRequest {
            cluster_id: Some(self.config.cluster_id.clone()),
            // The encoder writes one of these two fields, depending on the version.
            replica_id: local.id.0,
            replica_state: ReplicaState { replica_id: local.id.0, ..Default::default() },
            max_wait_ms: i32::try_from(limits.fetch_wait_max.as_millis()).unwrap_or(i32::MAX),
            max_bytes: limits.fetch_bytes_max,
            session_id: if let State::Follower(follower) = &self.state { follower.token } else { NO_TOKEN },
            rack_id: if self.has_lost_records() { REPAIR_RACK_ID.into() } else { String::new() },
            topics: vec![FetchTopic {
                topic: METADATA_TOPIC.into(),
                topic_id: TopicId::METADATA.0,
                partitions: vec![partition],
            }],
            ..Default::default()
        }
    }

    /// Handles a fetch response: truncates the log, starts to fetch a snapshot, or appends the records.
    /// Returns `true` if the next request to the peer needs no backoff.
    pub(super) fn on_fetch_response(&mut self, response: FetchResponse, now: Now) -> bool {
        if response.error_code != 0 {
            return false;
        }

        let nodes = response.node_endpoints.iter();
        let nodes: Vec<_> = nodes
            .filter_map(|node| Some((node.node_id, node.host.clone(), u16::try_from(node.port).ok()?)))
            .collect();
        let token = response.session_id;
        let Some(partition) = metadata_partition(response) else { return false };

        // A replica that rejects the fetch adds committed records, if this replica has lost some (see
        // `lost_records`).
        if partition.error_code != 0 {
            self.maybe_restore(&partition.records.clone().unwrap_or_default());
        }

        let leader = &partition.current_leader;
        let hint = LeaderHint::new(partition.error_code, leader.leader_epoch, leader.leader_id)
            .with_endpoints(nodes.into_iter(), &self.config.listener);
        if let Some(handled) = self.on_leader_hint(hint, now) {
            return handled;
        }

        if partition.error_code != 0 || !matches!(self.state, State::Follower(_)) {
            return false;
        }

        let diverging = &partition.diverging_epoch;
        let snapshot = &partition.snapshot_id;
        if diverging.epoch >= 0 {
            let end = EpochEnd {
                epoch: LeaderEpoch(diverging.epoch),
                end_offset: Offset(diverging.end_offset.max(0)),
            };
            self.truncate_to_leader(end);
        } else if snapshot.epoch > self.election.epoch.0 {
            // No correct leader has a snapshot of a later epoch than its own. It would put the log ahead of
            // the election state, and peers reject the Fetch and Vote requests of such a replica.
            return false;
        } else if snapshot.epoch >= 0 && snapshot.end_offset >= 0 {
            let name =
                OffsetAndEpoch { epoch: LeaderEpoch(snapshot.epoch), offset: Offset(snapshot.end_offset) };
            self.begin_fetching_snapshot(name);
        } else if snapshot.epoch >= 0 || snapshot.end_offset >= 0 {
            // Half of a snapshot id is a malformed response.
            return false;
        } else {
            self.append_fetched(&partition.records.unwrap_or_default());
            if partition.high_watermark >= 0 {
                self.on_leader_high_watermark(Offset(partition.high_watermark));
            }
        }

        self.on_token_received(token, now);
        let fetch_timeout = self.config.limits.fetch_timeout;
        if let State::Follower(follower) = &mut self.state
            && let Some(leader) = self.election.leader
        {
            self.leader_contacts.on_fetch_response(leader, self.election.epoch, now.mono);
            follower.on_leader_contact(now, fetch_timeout);
        }
        true
    }

    /// Adopts the high watermark of a leader, of whose log the local log is a prefix.
    fn on_leader_high_watermark(&mut self, high_watermark: Offset) {
        // The response may have had room for only some of the committed records.
        let log_end = self.log.end_offset();
        self.advance_high_watermark(high_watermark.min(log_end));
        self.lost_records.on_leader_high_watermark(high_watermark, log_end);
    }

    /// Truncates the log to the point at which it diverges from the leader's.
    fn truncate_to_leader(&mut self, leader_end: EpochEnd) {
        // At least one record must go, or the next fetch would get the same response. If the logs diverge
        // within the local snapshot, that record is committed, and the replica halts.
        let offset = self.log.truncation_offset(leader_end).min(self.log.end_offset().plus(-1));
        planted_bug_hook!(self.faulty_truncate(offset));
        self.truncate(offset);
    }

    /// Truncates the log and the voter history to `offset`. Halts instead if that would remove committed
    /// records.
    pub(super) fn truncate(&mut self, offset: Offset) {
        let committed = self.committed_end();
        if offset < committed {
            return self.outbox.push(Effect::Halt(Fault::TruncationBelowHighWatermark {
                epoch: self.election.epoch,
                offset,
                high_watermark: committed,
            }));
        }

        self.log.truncate(offset);
        self.membership.truncate_to(offset);
        self.outbox.push(Effect::Truncate(offset));
    }

    /// Appends the batches at the start of `bytes` that are valid and continue the log. The others are
    /// dropped.
    pub(super) fn append_fetched(&mut self, bytes: &Bytes) {
        let end = self.log.end();
        let (batches, size) = fetched_batches::validate_batches(bytes, end, self.election.epoch);

        for batch in &batches {
            self.log.append(batch.base_offset, batch.last_offset, batch.epoch);
            for (offset, record) in &batch.control {
                self.membership.add(*offset, record);
            }
        }

        if !batches.is_empty() {
            let bytes = bytes.slice(..size);
            self.outbox.push(Effect::AppendFetched { base_offset: end.offset, bytes });
        }
    }

    /// Handles a failed connection to `source`, if that is the leader.
    pub(super) fn on_leader_unreachable(&mut self, source: BrokerId, now: Now) {
        if self.election.leader != Some(source) {
            return;
        }

        // Add jitter, so that voters that lose the leader together do not start their pre-votes together.
        let jitter = self.random_wait(self.config.limits.election_timeout / 8);
        let State::Follower(follower) = &mut self.state else { return };

        // Only the second failure in a row shortens the deadline. Later ones do not draw it forward again.
        follower.failures = follower.failures.saturating_add(1);
        if follower.failures == FAILURES_MAX {
            follower.fetch_deadline = follower.fetch_deadline.min(now.mono + jitter);
        }
    }
}

/// Returns the response's partition, or `None` unless the metadata partition is its only one. Up to version
/// 12 the topic is identified by name.
fn metadata_partition(response: FetchResponse) -> Option<PartitionData> {
    let [topic] = <[_; 1]>::try_from(response.responses).ok()?;
    let is_metadata =
        topic.topic_id == TopicId::METADATA.0 || topic.topic_id.is_zero() && topic.topic == METADATA_TOPIC;

    let [partition] = <[_; 1]>::try_from(topic.partitions).ok()?;
    (is_metadata && partition.partition_index == METADATA_PARTITION).then_some(partition)
}
