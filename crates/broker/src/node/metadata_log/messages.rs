//! Raft requests and responses: conversion between the quorum's messages and wire frames.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame;
use ottla_protocol::time::Now;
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
use crate::message::NodeRequest;
use crate::node::forward::envelope;
use crate::peer::{PeerAddress, PeerBody, PeerChannel, PeerError, PeerRequest, PeerResponse};

/// The first version of Vote that supports pre-votes (KIP-996).
const PRE_VOTE_VERSION: i16 = 2;
/// Maximum number of log or snapshot bytes in one response, regardless of the requested size.
const ATTACHMENT_SIZE_MAX: u32 = 8 << 20;

/// Inbound requests that wait for the quorum's response.
#[derive(Debug, Default)]
pub(super) struct InboundRequests {
    by_id: BTreeMap<RequestId, NodeRequest>,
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
        let Some(message) = message.filter(|_| !self.is_paused()) else {
            self.events.push_back(QuorumEvent::Respond(envelope::respond(&request, None)));
            return Ok(());
        };
        self.mismatches.check_request(context, message.cluster_id(), now.mono);
        let listener = context.listener.to_string();
        let id = self.inbound.add(request);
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
        match &mut result {
            Ok(Response::Fetch(fetched)) => self.on_fetch_response(checked, fetched, now.mono)?,
            Ok(_) => {}
            Err(_) => self.history.is_done = false,
        }
        self.quorum.handle(Input::Response { correlation_id: CorrelationId(response.id), result }, now);
        self.drain_effects(now)
    }

    pub(super) fn send(&mut self, to: Destination, correlation_id: CorrelationId, mut request: Request) {
        if let Request::Fetch(fetch) = &mut request {
            self.maybe_check_history(correlation_id.0, fetch);
        }
        let is_pre_vote = matches!(&request, Request::Vote(vote) if vote.topics.iter().flat_map(|topic| &topic.partitions)
                .any(|partition| partition.pre_vote));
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

    pub(super) fn respond(
        &mut self,
        id: RequestId,
        mut response: Response,
        attachment: Option<Attachment>,
    ) -> Result<(), QuorumError> {
        let Some(request) = self.inbound.by_id.remove(&id) else { return Ok(()) };
        if let Some(attachment) = attachment {
            response.attach(&self.read_attachment(attachment)?);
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

    fn read_attachment(&mut self, attachment: Attachment) -> Result<Bytes, MetadataReadError> {
        let mut bytes = Vec::new();
        match attachment {
            Attachment::Records { from, up_to, max_bytes } => {
                let max_bytes = u32::try_from(max_bytes).unwrap_or(0).min(ATTACHMENT_SIZE_MAX);
                if from < up_to {
                    let request =
                        ReadRequest { offset: from, upper_bound: up_to, max_bytes, min_one_batch: true };
                    self.read_into(&request, &mut bytes)?;
                }
            }
            Attachment::Snapshot { name, position, max_bytes } => {
                let name = SnapshotName { offset: name.offset, epoch: name.epoch.0 };
                let (file, size) = self.snapshots.open_file(name)?;
                let max_bytes = u32::try_from(max_bytes).unwrap_or(0).min(ATTACHMENT_SIZE_MAX);
                bytes.resize(size.saturating_sub(position).min(max_bytes.into()) as usize, 0);
                read_exact_at(&*file, &mut bytes, position)?;
            }
        }
        Ok(bytes.into())
    }
}
