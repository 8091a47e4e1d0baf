//! Snapshot transfer (FetchSnapshot), for a replica whose fetch position is no longer in the leader's log.
//!
//! The follower requests one chunk at a time, starting at the size that it has. Once the whole file is
//! durable, its log restarts at the snapshot's end offset, and everything in the snapshot counts as
//! committed. The bootstrap snapshot at offset 0, which formatting creates, is never transferred. Source:
//! KIP-630; Kafka `handleFetchSnapshotRequest`, `handleFetchSnapshotResponse`.

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_snapshot_request::{self as request, FetchSnapshotRequest};
use ottla_protocol::messages::fetch_snapshot_response::{
    FetchSnapshotResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionSnapshot, SnapshotId, TopicSnapshot,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::config::QuorumReplicaConfig;
use super::control::ControlRecord;
use super::log_state::OffsetAndEpoch;
use super::role::State;
use super::rpc::{
    Attachment, LeaderHint, METADATA_PARTITION, METADATA_TOPIC, RequestContext, leader_endpoint,
};
use super::voters::ReplicaKey;
use super::{Effect, Quorum};

/// The progress of a snapshot that this follower is fetching.
///
/// Invariant: the chunks handed to the host are contiguous from byte 0, and none follows the last one.
#[derive(Debug)]
pub(super) struct FetchingSnapshot {
    name: OffsetAndEpoch,
    /// Number of bytes handed to the host so far.
    position: u64,
    /// Whether all chunks have been received, and the host is syncing the file.
    is_complete: bool,
}

impl FetchingSnapshot {
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Builds the request for the next chunk, to the leader of `epoch`.
    pub(super) fn next_request(
        &self,
        config: &QuorumReplicaConfig,
        epoch: LeaderEpoch,
    ) -> FetchSnapshotRequest {
        assert!(!self.is_complete, "a complete snapshot has no next chunk");

        let local = config.local.key;
        let partition = request::PartitionSnapshot {
            partition: METADATA_PARTITION,
            current_leader_epoch: epoch.0,
            snapshot_id: request::SnapshotId { end_offset: self.name.offset.0, epoch: self.name.epoch.0 },
            position: i64::try_from(self.position).unwrap_or(i64::MAX),
            replica_directory_id: local.directory_to_wire(),
        };

        FetchSnapshotRequest {
            cluster_id: Some(config.cluster_id.clone()),
            replica_id: local.id.0,
            max_bytes: config.limits.fetch_snapshot_bytes_max,
            topics: vec![request::TopicSnapshot { name: METADATA_TOPIC.into(), partitions: vec![partition] }],
        }
    }

    /// Returns the effect that writes the chunk in `partition`, or `None` if that is not the next one.
    fn on_chunk(&mut self, partition: &PartitionSnapshot) -> Option<Effect> {
        let name = OffsetAndEpoch {
            epoch: LeaderEpoch(partition.snapshot_id.epoch),
            offset: Offset(partition.snapshot_id.end_offset),
        };
        let bytes: Bytes = partition.unaligned_records.clone();
        let position = self.position;
        let end = position.saturating_add(bytes.len() as u64);

        let is_next = name == self.name
            && i64::try_from(position) == Ok(partition.position)
            && !bytes.is_empty()
            && i64::try_from(end).is_ok_and(|end| end <= partition.size);
        if !is_next || self.is_complete {
            return None;
        }

        self.position = end;
        self.is_complete = i64::try_from(end) == Ok(partition.size);
        Some(Effect::WriteSnapshot { name, position, bytes, is_last: self.is_complete })
    }
}

/// A valid position in one of the leader's snapshots.
#[derive(Clone, Copy, Debug)]
struct SnapshotPosition {
    name: OffsetAndEpoch,
    /// Byte position of the requested chunk, which is below `size`.
    position: u64,
    /// Size of the whole snapshot in bytes.
    size: u64,
}

impl Quorum {
    /// Responds to a FetchSnapshot request with one chunk of the snapshot.
    pub(super) fn on_fetch_snapshot(
        &mut self,
        request: &FetchSnapshotRequest,
        context: &RequestContext,
        now: Now,
    ) {
        if !self.config.has_valid_cluster_id(request.cluster_id.as_deref()) {
            return self.reject_fetch_snapshot(context, ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        let ([topic], Some(requested)) = (request.topics.as_slice(), only_partition(request)) else {
            return self.reject_fetch_snapshot(context, ErrorCode::INVALID_REQUEST);
        };

        let is_metadata = topic.name == METADATA_TOPIC && requested.partition == METADATA_PARTITION;
        let found = if is_metadata {
            self.find_snapshot(requested)
        } else {
            Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        };

        let mut partition = PartitionSnapshot {
            index: requested.partition,
            error_code: found.err().unwrap_or(ErrorCode::NONE).into(),
            ..Default::default()
        };
        if is_metadata {
            partition.current_leader = LeaderIdAndEpoch {
                leader_id: self.election.leader_id_on_wire(),
                leader_epoch: self.election.epoch.0,
            };
        }

        let mut attachment = None;
        if let Ok(SnapshotPosition { name, position, size }) = found {
            partition.snapshot_id = SnapshotId { end_offset: name.offset.0, epoch: name.epoch.0 };
            partition.size = i64::try_from(size).unwrap_or(i64::MAX);
            partition.position = requested.position;
            let max_bytes = request.max_bytes.max(0);
            attachment = Some(Attachment::Snapshot { name, position, max_bytes });

            // A voter sends no Fetch while it copies a snapshot, so this request counts for check-quorum
            // instead.
            let replica = ReplicaKey::from_wire(request.replica_id, requested.replica_directory_id);
            if let State::Leader(leader) = &mut self.state {
                leader.update_check_quorum(replica, &self.config.limits, now);
            }
        }

        let response = self.fetch_snapshot_response(topic.name.clone(), partition, context);
        self.respond(context.id, response.into(), attachment);
    }

    /// Validates the epoch, the snapshot id and the position of a request.
    fn find_snapshot(&self, requested: &request::PartitionSnapshot) -> Result<SnapshotPosition, ErrorCode> {
        self.check_is_leader(LeaderEpoch(requested.current_leader_epoch))?;

        let name = OffsetAndEpoch {
            epoch: LeaderEpoch(requested.snapshot_id.epoch),
            offset: Offset(requested.snapshot_id.end_offset),
        };

        // The bootstrap snapshot is never transferred.
        if name == OffsetAndEpoch::ZERO {
            return Err(ErrorCode::SNAPSHOT_NOT_FOUND);
        }
        let size = self.log.snapshot_size(name).ok_or(ErrorCode::SNAPSHOT_NOT_FOUND)?;

        match u64::try_from(requested.position) {
            Ok(position) if position < size => Ok(SnapshotPosition { name, position, size }),
            _ => Err(ErrorCode::POSITION_OUT_OF_RANGE),
        }
    }

    fn reject_fetch_snapshot(&mut self, context: &RequestContext, error: ErrorCode) {
        let response = FetchSnapshotResponse { error_code: error.into(), ..Default::default() };
        self.respond(context.id, response.into(), None);
    }

    fn fetch_snapshot_response(
        &self,
        topic: String,
        partition: PartitionSnapshot,
        context: &RequestContext,
    ) -> FetchSnapshotResponse {
        let leader = leader_endpoint(self.election.leader, self.leader_endpoints(), &context.listener);
        FetchSnapshotResponse {
            topics: vec![TopicSnapshot { name: topic, partitions: vec![partition] }],
            node_endpoints: leader
                .map(|(node_id, at)| NodeEndpoint { node_id, host: at.host.clone(), port: at.port })
                .into_iter()
                .collect(),
            ..Default::default()
        }
    }

    /// Starts fetching a snapshot, because the leader's log starts after the end of the local log.
    pub(super) fn begin_fetching_snapshot(&mut self, name: OffsetAndEpoch) {
        if name == OffsetAndEpoch::ZERO {
            return;
        }

        // The snapshot would replace the log, and so remove the committed records after its end. A leader
        // that has those records never sends such a snapshot. `truncate` rejects the offset, and halts the
        // replica.
        if name.offset < self.committed_end() {
            return self.truncate(name.offset);
        }

        if let State::Follower(follower) = &mut self.state {
            follower.fetching = Some(FetchingSnapshot { name, position: 0, is_complete: false });
        }
    }

    /// Handles a chunk of the snapshot. Returns `true` if the next request to the peer needs no backoff.
    pub(super) fn on_fetch_snapshot_response(&mut self, response: FetchSnapshotResponse, now: Now) -> bool {
        if response.error_code != 0 {
            return false;
        }

        let nodes = response.node_endpoints.iter();
        let nodes: Vec<_> = nodes.map(|node| (node.node_id, node.host.clone(), node.port)).collect();
        let topic = response.topics.into_iter().find(|topic| topic.name == METADATA_TOPIC);
        let mut partitions = topic.into_iter().flat_map(|topic| topic.partitions);
        let Some(partition) = partitions.find(|partition| partition.index == METADATA_PARTITION) else {
            return false;
        };

        let leader = &partition.current_leader;
        let hint = LeaderHint::new(partition.error_code, leader.leader_epoch, leader.leader_id)
            .with_endpoints(nodes.into_iter(), &self.config.listener);
        if let Some(handled) = self.on_leader_hint(hint, now) {
            return handled;
        }

        // `POSITION_OUT_OF_RANGE` also means that the file is gone: a leader that has rewritten a corrupt
        // snapshot may have a shorter file with the same id.
        let error = ErrorCode::from(partition.error_code);
        let is_deleted = matches!(error, ErrorCode::SNAPSHOT_NOT_FOUND | ErrorCode::POSITION_OUT_OF_RANGE)
            || partition.snapshot_id.end_offset < 0
            || partition.snapshot_id.epoch < 0;
        if partition.error_code != 0 && !is_deleted {
            return false;
        }

        let fetch_timeout = self.config.limits.fetch_timeout;
        let State::Follower(follower) = &mut self.state else { return false };
        follower.on_leader_contact(now, fetch_timeout);

        if is_deleted {
            // The leader has replaced the snapshot with a newer one.
            follower.fetching = None;
            return true;
        }

        // An unexpected chunk abandons the transfer, which restarts with the next fetch.
        let Some(fetching) = &mut follower.fetching else { return true };
        let Some(write) = fetching.on_chunk(&partition) else {
            follower.fetching = None;
            return false;
        };

        self.outbox.push(write);
        true
    }

    /// Replaces the log with a fetched snapshot that is now durable, if this replica still follows the leader
    /// that sent it.
    pub(super) fn on_snapshot_fetched(
        &mut self,
        name: OffsetAndEpoch,
        control: Option<&[ControlRecord]>,
        now: Now,
    ) {
        let fetch_timeout = self.config.limits.fetch_timeout;
        let State::Follower(follower) = &mut self.state else { return };
        let Some(fetching) =
            follower.fetching.take_if(|fetching| fetching.is_complete && fetching.name == name)
        else {
            return;
        };

        // An unreadable snapshot is dropped, and the next fetch starts the transfer again.
        let Some(control) = control else { return };
        follower.on_leader_contact(now, fetch_timeout);

        // The snapshot replaces the whole log, so it must cover every committed record.
        if self.high_watermark.is_some_and(|committed| name.offset < committed) {
            return;
        }

        self.log.start_at(name, fetching.position);
        self.membership.start_at_snapshot(name.offset, control);
        planted_bug_hook!(self.faulty_install_snapshot(name));
        self.outbox.push(Effect::StartLogAt(name));
        self.advance_high_watermark(name.offset);
    }
}

fn only_partition(request: &FetchSnapshotRequest) -> Option<&request::PartitionSnapshot> {
    match request.topics.first()?.partitions.as_slice() {
        [partition] => Some(partition),
        _ => None,
    }
}
