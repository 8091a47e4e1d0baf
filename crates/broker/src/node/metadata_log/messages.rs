//! Raft requests and responses: conversion between the quorum's messages and wire frames.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::audit::copier::CommittedMetadata;
use ottla_metadata::audit::{Action, Event, Resource};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::wire::{Reader, Writer};
use ottla_replication::quorum::{
    Attachment, CorrelationId, Destination, Input, Request, RequestContext, RequestFailure, RequestId,
    Response,
};
use ottla_storage::io::read_exact_at;
use ottla_storage::layout::SnapshotName;
use ottla_storage::log::ReadRequest;

use super::batch::MetadataReadError;
use super::{MetadataLog, QuorumError, QuorumEvent};
use crate::audit_queue::author_of;
use crate::message::NodeRequest;
use crate::node::forward::envelope;
use crate::peer::{PeerAddress, PeerBody, PeerChannel, PeerError, PeerRequest, PeerResponse};

/// The first version of Vote that supports pre-votes (KIP-996).
const PRE_VOTE_VERSION: i16 = 2;
/// Maximum number of log or snapshot bytes in one response, regardless of the requested size.
const ATTACHMENT_SIZE_MAX: u32 = 8 << 20;
/// Size in bytes of a read for the audit log, unless its first batch is larger.
const COMMITTED_READ_SIZE: u32 = 256 << 10;

/// Inbound requests that wait for the quorum's response.
#[derive(Debug, Default)]
pub(super) struct InboundRequests {
    by_id: BTreeMap<RequestId, NodeRequest>,
    /// The audit events of the requests that change the voters.
    expected_events: BTreeMap<RequestId, Event>,
    last_id: u64,
}

impl InboundRequests {
    fn add(&mut self, request: NodeRequest) -> RequestId {
        self.last_id += 1;
        let id = RequestId(self.last_id);
        self.by_id.insert(id, NodeRequest { body: Bytes::new(), ..request });
        id
    }
}

impl MetadataLog {
    /// Handles a request from another node or an administrator.
    pub(crate) fn request(&mut self, request: NodeRequest, now: Now) -> Result<(), QuorumError> {
        let context = &request.context;
        let mut reader = Reader::shared(&request.body);
        let message = Request::decode(context.api_key, &mut reader, context.api_version).ok().flatten();

        // During a pause the replica takes no part in the quorum. Like a malformed request, any request then
        // closes its connection.
        let message = if self.is_paused() { None } else { message };
        let Some(message) = message else {
            self.events.push_back(QuorumEvent::Respond(envelope::respond(&request, None)));
            return Ok(());
        };

        self.mismatches.check_request(context, message.cluster_id(), now.mono);

        // The audit event is built now, because only the request names the voter. It is emitted with the
        // response.
        let listener = context.listener.to_string();
        let is_leader = self.quorum.is_leader();
        let event = if is_leader { voter_event(&request, &message, now) } else { None };
        let id = self.inbound.add(request);
        self.inbound.expected_events.extend(event.map(|event| (id, event)));

        self.quorum
            .handle(Input::Request { context: RequestContext { id, listener }, request: message }, now);
        self.drain_effects(now)
    }

    /// Handles the response to one of the quorum's requests.
    pub(crate) fn on_peer_response(&mut self, response: &PeerResponse, now: Now) -> Result<(), QuorumError> {
        let destination = self.destinations.remove(&response.id);
        let checked = self.history.in_flight.remove(&response.id);

        if self.is_paused() {
            return Ok(());
        }

        // A response that cannot be decoded counts as a lost connection.
        let mut result = match &response.result {
            Ok(body) => {
                let mut reader = Reader::shared(&body.body).trusted();
                let decoded = Response::decode(body.api_key, &mut reader, body.version);
                decoded.ok().flatten().ok_or(RequestFailure::Disconnected)
            }
            Err(PeerError::UnsupportedVersion) => Err(RequestFailure::UnsupportedVersion),
            Err(_) => Err(RequestFailure::Disconnected),
        };

        if let (Ok(message), Some(destination)) = (&result, destination)
            && message.error_code() == ErrorCode::INCONSISTENT_CLUSTER_ID
        {
            self.mismatches.rejected_by(&destination, now.mono);
        }

        // After a lost connection, the peer may be another process with another history, so the history check
        // is repeated.
        match &mut result {
            Ok(Response::Fetch(fetched)) => self.on_fetch_response(checked, fetched, now.mono)?,
            Ok(_) => {}
            Err(_) => self.history.is_done = false,
        }

        self.quorum.handle(Input::Response { correlation_id: CorrelationId(response.id), result }, now);
        self.drain_effects(now)
    }

    /// Sends a request of the quorum to another replica. A fetch may first be turned into the history check.
    pub(super) fn send(&mut self, to: Destination, correlation_id: CorrelationId, mut request: Request) {
        if let Request::Fetch(fetch) = &mut request {
            self.maybe_check_history(correlation_id.0, fetch);
        }

        // An older version of Vote has no flag for a pre-vote, so the receiver would take it for a real vote.
        let is_pre_vote = match &request {
            Request::Vote(vote) => {
                vote.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.pre_vote)
            }
            _ => false,
        };
        let api = request.api_key();
        let min = if is_pre_vote { PRE_VOTE_VERSION } else { api.min_version() };

        let to = PeerAddress { host: to.host.into(), port: to.port, listener: Arc::clone(&self.listener) };
        self.destinations.insert(correlation_id.0, to.clone());
        self.events.push_back(QuorumEvent::Send(PeerRequest {
            to,
            channel: PeerChannel::Quorum,
            id: correlation_id.0,
            body: PeerBody::of(api, min..=api.max_stable_version(), request),
            timeout: self.request_timeout,
        }));
    }

    /// Sends the quorum's response to an inbound request, with the records or the snapshot chunk that
    /// `attachment` names.
    pub(super) fn respond(
        &mut self,
        id: RequestId,
        mut response: Response,
        attachment: Option<Attachment>,
    ) -> Result<(), QuorumError> {
        let Some(request) = self.inbound.by_id.remove(&id) else { return Ok(()) };
        self.maybe_audit(id, &request, response.error_code());

        if let Some(attachment) = attachment {
            match self.read_attachment(attachment)? {
                Some(bytes) => response.attach(&bytes.into()),
                None => set_unreadable(&mut response),
            }
        }

        let context = &request.context;
        let mut writer = Writer::new();
        let start =
            frame::begin_response(&mut writer, context.api_key, context.api_version, context.correlation_id);
        response.encode(&mut writer, context.api_version);
        let frame = frame::end_frame(&mut writer, start, 0).is_ok().then(|| writer.into_vec());
        self.events.push_back(QuorumEvent::Respond(envelope::respond(&request, frame)));
        Ok(())
    }

    /// Returns committed batches from `from` on, or from the log start offset if that is higher. Returns
    /// `None` if they cannot be read now. Corruption starts a repair. Blocks on one read of the disk.
    pub(crate) fn read_committed(&mut self, from: Offset) -> Option<CommittedMetadata> {
        let start_offset = self.log.log_start_offset();
        let end_offset = self.quorum.high_watermark()?.min(self.log.log_end_offset()).max(start_offset);
        let last_epoch = self.log.epoch_at(end_offset.plus(-1)).unwrap_or(LeaderEpoch::UNKNOWN);

        let from = from.max(start_offset);
        let mut batches = Vec::new();
        if from < end_offset {
            // An error can be ignored here, because a disk that has failed also fails the next append, which
            // stops the node.
            batches = self.read_records(from, end_offset, COMMITTED_READ_SIZE).ok().flatten()?;
        }
        Some(CommittedMetadata { start_offset, end_offset, last_epoch, batches })
    }

    /// Emits the audit event of a request that changes the voters, unless it has had no effect.
    fn maybe_audit(&mut self, id: RequestId, request: &NodeRequest, error: ErrorCode) {
        let Some(event) = self.inbound.expected_events.remove(&id) else { return };
        let event = match error {
            ErrorCode::NONE => event,
            // The leader may have appended the new voters before its timeout or its resignation.
            ErrorCode::REQUEST_TIMED_OUT | ErrorCode::NOT_LEADER_OR_FOLLOWER => event.with_unknown_effect(),
            _ => return,
        };
        self.events.push_back(QuorumEvent::Audited {
            event: Box::new(event),
            context: Box::new(request.context.clone()),
        });
    }

    /// Returns the bytes of `attachment`, or `None` if they are deleted or corrupt. Corruption starts a
    /// repair.
    fn read_attachment(&mut self, attachment: Attachment) -> Result<Option<Vec<u8>>, MetadataReadError> {
        let limit = |max_bytes| u32::try_from(max_bytes).unwrap_or(0).min(ATTACHMENT_SIZE_MAX);
        match attachment {
            Attachment::Records { from, up_to, max_bytes } => {
                self.read_records(from, up_to, limit(max_bytes))
            }
            // The snapshot may have been deleted while the response waited for a write of `quorum-state`.
            Attachment::Snapshot { name, .. } if self.quorum.log().snapshot_size(name).is_none() => Ok(None),
            Attachment::Snapshot { name, position, max_bytes } => {
                // A chunk cannot be verified by itself, so the start of a fetch requests a verification of
                // the file.
                self.verification.is_requested |= position == 0;
                let name = SnapshotName { offset: name.offset, epoch: name.epoch.0 };
                match self.read_chunk(name, position, limit(max_bytes)) {
                    Ok(bytes) => Ok(Some(bytes)),
                    Err(error) => self.begin_repair(error).map(|()| None),
                }
            }
        }
    }

    /// Returns the batches from `from` on, or `None` if they are deleted or corrupt. Uncommitted batches come
    /// from memory. Corruption starts a repair.
    fn read_records(
        &mut self,
        from: Offset,
        up_to: Offset,
        max_bytes: u32,
    ) -> Result<Option<Vec<u8>>, MetadataReadError> {
        if let Some(bytes) = self.tail.read(from, up_to, max_bytes as usize) {
            return Ok(Some(bytes));
        }
        if !(self.log.log_start_offset()..self.log.log_end_offset()).contains(&from) {
            return Ok(None);
        }

        let request = ReadRequest { offset: from, upper_bound: up_to, max_bytes, min_one_batch: true };
        match self.read_verified(&request) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) => self.begin_repair(error).map(|()| None),
        }
    }

    fn read_chunk(
        &self,
        name: SnapshotName,
        position: u64,
        max_bytes: u32,
    ) -> Result<Vec<u8>, MetadataReadError> {
        let (file, size) = self.snapshots.open_file(name)?;
        let mut bytes = vec![0; size.saturating_sub(position).min(max_bytes.into()) as usize];
        read_exact_at(&*file, &mut bytes, position)?;
        Ok(bytes)
    }
}

/// Returns the audit event that `message` has if it succeeds, or `None` if it does not change the voters.
fn voter_event(request: &NodeRequest, message: &Request, now: Now) -> Option<Event> {
    let (action, voter_id) = match message {
        Request::AddRaftVoter(body) => (Action::VoterAdd, body.voter_id),
        Request::RemoveRaftVoter(body) => (Action::VoterRemove, body.voter_id),
        _ => return None,
    };
    Some(Event::new(now.wall.0, author_of(&request.context), action, Resource::Node(BrokerId(voter_id))))
}

/// Gives a response without its attachment an error after which the replica fetches again. An empty response
/// would claim that this log lacks the records.
fn set_unreadable(response: &mut Response) {
    match response {
        Response::Fetch(response) => {
            let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
            for partition in partitions.filter(|partition| partition.error_code == 0) {
                partition.error_code = ErrorCode::KAFKA_STORAGE_ERROR.into();
            }
        }
        Response::FetchSnapshot(response) => {
            for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.error_code = ErrorCode::SNAPSHOT_NOT_FOUND.into();
            }
        }
        _ => {}
    }
}
