//! The leader's handling of Fetch: it returns the records after the replica's log end, or the point of
//! divergence.
//!
//! A fetch asserts that the replica has synced everything before the fetch offset, and reports the epoch of
//! its last record. If that log is a prefix of the leader's, the offset counts toward the high watermark.
//! Otherwise the replica must truncate (diverging epoch) or fetch a snapshot. Uncommitted records are served
//! too, since replication is what commits them.
//!
//! A fetch without new data is delayed until the log grows, the high watermark advances, or its wait time
//! expires.
//! Source: KIP-595, KIP-630, KIP-1166; Kafka `handleFetchRequest`, `tryCompleteFetchRequest`.

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest};
use ottla_protocol::messages::fetch_response::{
    EpochEndOffset, FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
    SnapshotId,
};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};

use super::Quorum;
use super::leader::Leader;
use super::log_state::{OffsetAndEpoch, Validity};
use super::lost_records::REPAIR_RACK_ID;
use super::role::State;
use super::rpc::{Attachment, METADATA_PARTITION, METADATA_TOPIC, RequestContext, leader_endpoint};
use super::voters::ReplicaKey;

/// Maximum number of delayed fetches. Each replica normally has one.
const DELAYED_FETCHES_MAX: usize = 10_000;
/// Maximum delay of a fetch, regardless of the wait time that it requests.
const FETCH_DELAY_MAX: Duration = Duration::from_secs(60);

/// The parameters of a fetch request.
#[derive(Clone, Debug)]
struct FetchParams {
    replica: ReplicaKey,
    /// The epoch whose leader the replica wants to fetch from.
    epoch: LeaderEpoch,
    /// The end of the replica's log.
    position: OffsetAndEpoch,
    /// The replica's high watermark. Before version 18 it has the maximum value.
    high_watermark: Offset,
    max_bytes: i32,
    max_wait: Duration,
    /// The session id (see `liveness`).
    token: i32,
}

/// A fetch that waits for new data.
#[derive(Debug)]
struct DelayedFetch {
    context: RequestContext,
    params: FetchParams,
    deadline: Monotonic,
    /// The leader's high watermark when the fetch was delayed.
    high_watermark: Option<Offset>,
}

/// The fetches that wait on a leader, in the order of their arrival.
///
/// Invariant: each one has a deadline within [`FETCH_DELAY_MAX`] of its arrival. The caller that removes a
/// fetch must respond to it.
#[derive(Debug, Default)]
pub(super) struct DelayedFetches {
    fetches: Vec<DelayedFetch>,
}

impl DelayedFetches {
    fn is_full(&self) -> bool {
        self.fetches.len() >= DELAYED_FETCHES_MAX
    }

    /// Delays a fetch. `high_watermark` is the leader's current one.
    fn push(
        &mut self,
        context: RequestContext,
        params: FetchParams,
        high_watermark: Option<Offset>,
        now: Now,
    ) {
        let deadline = now.mono + params.max_wait.min(FETCH_DELAY_MAX);
        self.fetches.push(DelayedFetch { context, params, deadline, high_watermark });
    }

    /// Removes the fetches that have expired, or for which the leader has new records or a new high
    /// watermark.
    fn take_due(&mut self, log_end: Offset, high_watermark: Option<Offset>, now: Now) -> Vec<DelayedFetch> {
        let is_due = |delayed: &mut DelayedFetch| {
            debug_assert!(
                delayed.high_watermark <= high_watermark,
                "a leader's high watermark never decreases"
            );

            delayed.deadline <= now.mono
                || delayed.params.position.offset < log_end
                || delayed.high_watermark != high_watermark
                || high_watermark > Some(delayed.params.high_watermark)
        };
        self.fetches.extract_if(.., is_due).collect()
    }

    /// Returns the earliest deadline.
    fn deadline(&self) -> Monotonic {
        self.fetches.iter().map(|delayed| delayed.deadline).min().unwrap_or(Monotonic::NEVER)
    }
}

impl Quorum {
    /// Validates a Fetch request, and responds to it now or later.
    pub(super) fn on_fetch(&mut self, request: &FetchRequest, context: RequestContext, now: Now) {
        if !self.config.has_valid_cluster_id(request.cluster_id.as_deref()) {
            return self.reject_fetch(&context, ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        let Some(partition) = metadata_partition(request) else {
            return self.reject_fetch(&context, ErrorCode::INVALID_REQUEST);
        };

        let Ok(max_wait) = u64::try_from(request.max_wait_ms) else {
            return self.respond_with_partition_error(&context, ErrorCode::INVALID_REQUEST);
        };
        let is_illegal = partition.fetch_offset < 0
            || partition.last_fetched_epoch < 0
            || partition.last_fetched_epoch > partition.current_leader_epoch;
        if is_illegal {
            return self.respond_with_partition_error(&context, ErrorCode::INVALID_REQUEST);
        }

        // Up to version 14 the replica id is a top-level field.
        let replica_id = match request.replica_id {
            -1 => request.replica_state.replica_id,
            id => id,
        };
        let params = FetchParams {
            replica: ReplicaKey::from_wire(replica_id, partition.replica_directory_id),
            epoch: LeaderEpoch(partition.current_leader_epoch),
            position: OffsetAndEpoch {
                epoch: LeaderEpoch(partition.last_fetched_epoch),
                offset: Offset(partition.fetch_offset),
            },
            high_watermark: Offset(partition.high_watermark),
            max_bytes: request.max_bytes.max(0),
            max_wait: Duration::from_millis(max_wait),
            token: request.session_id,
        };

        // A replica that has lost records gets committed ones even from a replica that does not lead, because
        // no leader may be electable without it (see `lost_records`).
        if request.rack_id == REPAIR_RACK_ID
            && let Err(error) = self.check_is_leader(params.epoch)
        {
            let response = self.fetch_response(self.partition_data(error), &context);
            let records = self.committed_records_after(params.position, params.max_bytes);
            return self.respond(context.id, response.into(), records);
        }

        self.fetch(context, params, now);
    }

    /// Records the replica's progress, and responds unless the fetch must wait for new data.
    fn fetch(&mut self, context: RequestContext, mut params: FetchParams, now: Now) {
        if let Err(error) = self.check_is_leader(params.epoch) {
            return self.respond_with_partition_error(&context, error);
        }
        let local = self.config.local.key.id;
        if params.replica.id == local {
            return self.respond_with_partition_error(&context, ErrorCode::INVALID_REQUEST);
        }

        if let State::Leader(leader) = &mut self.state
            && leader.on_token(params.replica, params.token, now)
        {
            // The lease of this node's broker needs frequent tokens, also from voters that would wait longer.
            params.max_wait = params.max_wait.min(self.config.limits.fetch_wait_max);
        }

        // Only a prefix of this log counts as progress. A fetch with a negative id is from a client, not from
        // a replica.
        let validity = self.validate_fetch_position(params.position);
        if validity == Validity::Valid && params.replica.id.0 >= 0 {
            self.on_replica_progress(params.replica, params.position.offset, now);
        }

        // The progress may have ended the leadership: a leader resigns once its own removal is committed.
        let State::Leader(leader) = &mut self.state else {
            return self.respond_with_partition_error(&context, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        };

        let has_new_data = validity != Validity::Valid
            || params.position.offset < self.log.end_offset()
            || leader.high_watermark() > Some(params.high_watermark);

        // No records of the epoch may be sent before the leadership is durable.
        let may_respond = self.outbox.is_durable();
        let may_wait = params.max_wait > Duration::ZERO && !leader.delayed_fetches.is_full();

        if may_respond && (has_new_data || !may_wait) {
            self.complete_fetch(&context, &params, validity, now);
        } else {
            let high_watermark = leader.high_watermark();
            leader.delayed_fetches.push(context, params, high_watermark, now);
        }
    }

    /// Validates a fetch position against the log. An empty replica gets the latest snapshot, if there is
    /// one.
    fn validate_fetch_position(&self, position: OffsetAndEpoch) -> Validity {
        planted_bug_hook!(self.faulty_validate_fetch_position(position));
        match self.log.latest_snapshot() {
            Some(latest) if position.offset == Offset::ZERO && latest != OffsetAndEpoch::ZERO => {
                Validity::Snapshot(latest)
            }
            _ => self.log.validate(position),
        }
    }

    /// Completes the delayed fetches that are ready or expired. Returns the earliest remaining deadline.
    pub(super) fn poll_delayed_fetches(&mut self, now: Now) -> Monotonic {
        if !self.outbox.is_durable() {
            return Monotonic::NEVER;
        }

        let State::Leader(leader) = &mut self.state else { return Monotonic::NEVER };
        let high_watermark = leader.high_watermark();
        let due = leader.delayed_fetches.take_due(self.log.end_offset(), high_watermark, now);
        let next = leader.delayed_fetches.deadline();

        for delayed in due {
            let validity = self.validate_fetch_position(delayed.params.position);
            self.complete_fetch(&delayed.context, &delayed.params, validity, now);
        }
        next
    }

    /// Responds to a fetch with the records, the point of divergence or the snapshot that `validity` calls
    /// for.
    fn complete_fetch(
        &mut self,
        context: &RequestContext,
        params: &FetchParams,
        validity: Validity,
        now: Now,
    ) {
        debug_assert!(
            self.outbox.is_durable(),
            "a leader serves fetches only once its leadership is durable"
        );

        let State::Leader(leader) = &mut self.state else { return };
        let session_id = leader.issue_token(params.replica, now);
        let high_watermark = high_watermark_on_wire(leader);
        let mut partition = PartitionData { high_watermark, ..self.partition_data(ErrorCode::NONE) };

        let mut attachment = None;
        match validity {
            Validity::Diverging(end) => {
                partition.diverging_epoch =
                    EpochEndOffset { epoch: end.epoch.0, end_offset: end.end_offset.0 };
            }
            Validity::Snapshot(name) => {
                partition.snapshot_id = SnapshotId { end_offset: name.offset.0, epoch: name.epoch.0 };
            }
            Validity::Valid if params.position.offset < self.log.end_offset() => {
                let from = params.position.offset;
                let up_to = self.log.end_offset();
                attachment = Some(Attachment::Records { from, up_to, max_bytes: params.max_bytes });
            }
            Validity::Valid => {}
        }

        let response = FetchResponse { session_id, ..self.fetch_response(partition, context) };
        self.respond(context.id, response.into(), attachment);
    }

    fn respond_with_partition_error(&mut self, context: &RequestContext, error: ErrorCode) {
        let response = self.fetch_response(self.partition_data(error), context);
        self.respond(context.id, response.into(), None);
    }

    fn reject_fetch(&mut self, context: &RequestContext, error: ErrorCode) {
        let response = FetchResponse { error_code: error.into(), ..Default::default() };
        self.respond(context.id, response.into(), None);
    }

    /// Fails the delayed fetches and the pending voter change of a former leader. Source: Kafka
    /// `onBecomeFollower`, `LeaderState.close`.
    pub(super) fn fail_pending_requests(&mut self, former: Leader) {
        for delayed in former.delayed_fetches.fetches {
            self.respond_with_partition_error(&delayed.context, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if let Some(change) = former.voter_changes.into_current() {
            self.finish_voter_change(&change, ErrorCode::NOT_LEADER_OR_FOLLOWER, None);
        }
    }

    fn partition_data(&self, error: ErrorCode) -> PartitionData {
        PartitionData {
            partition_index: METADATA_PARTITION,
            error_code: error.into(),
            high_watermark: -1,
            log_start_offset: self.log.start_offset().0,
            current_leader: LeaderIdAndEpoch {
                leader_id: self.election.leader_id_on_wire(),
                leader_epoch: self.election.epoch.0,
            },
            records: Some(bytes::Bytes::new()),
            ..Default::default()
        }
    }

    fn fetch_response(&self, partition: PartitionData, context: &RequestContext) -> FetchResponse {
        let leader = leader_endpoint(self.election.leader, self.leader_endpoints(), &context.listener);
        FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic: METADATA_TOPIC.into(),
                topic_id: TopicId::METADATA.0,
                partitions: vec![partition],
            }],
            node_endpoints: leader
                .map(|(node_id, at)| NodeEndpoint {
                    node_id,
                    host: at.host.clone(),
                    port: i32::from(at.port),
                    rack: None,
                })
                .into_iter()
                .collect(),
            ..Default::default()
        }
    }
}

fn high_watermark_on_wire(leader: &Leader) -> i64 {
    leader.high_watermark().map_or(-1, |offset| offset.0)
}

/// Returns the requested partition if the request is for the metadata partition only. Up to version 12 the
/// topic is identified by name.
fn metadata_partition(request: &FetchRequest) -> Option<&FetchPartition> {
    let [topic] = request.topics.as_slice() else { return None };
    let is_metadata =
        topic.topic_id == TopicId::METADATA.0 || topic.topic_id.is_zero() && topic.topic == METADATA_TOPIC;
    match topic.partitions.as_slice() {
        [partition] if is_metadata && partition.partition == METADATA_PARTITION => Some(partition),
        _ => None,
    }
}
