//! Requests whose partitions several shards have: each shard answers its part as a request of its own, and the shard of the
//! connection makes one response of theirs.
//!
//! Produce, Fetch and the APIs of groups have ways of their own; this one is for the others.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame;
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use ottla_protocol::messages::delete_records_request::DeleteRecordsRequest;
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_producers_request::DescribeProducersRequest;
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use ottla_protocol::messages::write_txn_markers_request::WriteTxnMarkersRequest;
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;
use ottla_protocol::wire::{DecodeError, Reader};

use super::delayed::Waiting;
use super::{Apis, decode, dispatch_owned};
use crate::request::response::{Answer, ResponseSink};
use crate::request::{RequestOrigin, ShardId};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::ParkedId;
use crate::shard::rpc::fan_out::{FanOutPurpose, SubRequest};

mod log_dirs;
mod markers;
mod topics;

/// Most parts are answered at once.
const PARTS_TIMEOUT: Duration = Duration::from_secs(60);

/// A request that can be taken apart by shard, and whose answers can be put together.
pub(crate) trait Scatter: Request {
    /// The part of each shard that has any.
    fn split(&self, shards: &Shards<'_>) -> BTreeMap<ShardId, Self>;

    /// Longest that the shards may take: each answers its part in less.
    fn timeout(&self) -> Duration {
        PARTS_TIMEOUT
    }

    /// The response of the whole, made of those of the parts.
    fn merge(&self, parts: Vec<Self::Response>) -> Self::Response;
}

/// Which shard has what.
pub(crate) struct Shards<'a>(&'a ShardContext);

impl Shards<'_> {
    /// The shard of a topic's partition. Of a topic that does not exist it is the asking one, which can say so.
    pub fn owner(&self, topic: &str, partition: i32) -> ShardId {
        let id = self.0.image.topics.by_name(topic).map(|topic| topic.id);
        id.map_or(self.0.id, |topic_id| self.0.owner(PartitionId { topic_id, partition }))
    }

    /// Whether the topic exists.
    pub fn knows(&self, topic: &str) -> bool {
        self.0.image.topics.by_name(topic).is_some()
    }

    /// All of them.
    pub fn all(&self) -> impl Iterator<Item = ShardId> {
        (0..self.0.shard_count).map(ShardId)
    }
}

/// A request that waits for the answers to its parts.
pub(crate) struct Scattered {
    origin: RequestOrigin,
    body: Bytes,
}

/// Calls the generic function for the request of an API that is scattered.
macro_rules! for_request_of {
    ($api:expr, $call:ident($($argument:expr),*), else $otherwise:expr) => {
        match $api {
            ApiKey::ListOffsets => $call::<ListOffsetsRequest>($($argument),*),
            ApiKey::OffsetForLeaderEpoch => $call::<OffsetForLeaderEpochRequest>($($argument),*),
            ApiKey::DeleteRecords => $call::<DeleteRecordsRequest>($($argument),*),
            ApiKey::DescribeProducers => $call::<DescribeProducersRequest>($($argument),*),
            ApiKey::AlterReplicaLogDirs => $call::<AlterReplicaLogDirsRequest>($($argument),*),
            ApiKey::DescribeLogDirs => $call::<DescribeLogDirsRequest>($($argument),*),
            ApiKey::WriteTxnMarkers => $call::<WriteTxnMarkersRequest>($($argument),*),
            _ => $otherwise,
        }
    };
}

/// Hands the parts of a request to the shards that have its partitions. False if this shard has all: it can answer.
pub(crate) fn begin(
    apis: &mut Apis<'_>,
    origin: &RequestOrigin,
    body: &[u8],
    now: Now,
) -> Result<bool, DecodeError> {
    if apis.cx.shard_count == 1 || origin.request.connection.is_own() {
        return Ok(false);
    }
    for_request_of!(origin.context.api_key, scatter(apis, origin, body, now), else Ok(false))
}

fn scatter<R: Scatter>(
    apis: &mut Apis<'_>,
    origin: &RequestOrigin,
    body: &[u8],
    now: Now,
) -> Result<bool, DecodeError> {
    let version = origin.context.api_version;
    let request: R = decode(body, version)?;
    let parts = request.split(&Shards(apis.cx));
    if parts.keys().all(|owner| *owner == apis.cx.id) {
        return Ok(false);
    }

    let scattered = Scattered { origin: origin.clone(), body: Bytes::copy_from_slice(body) };
    let (deadline, connection) = (now.mono + request.timeout(), Some(origin.request.connection));
    let waiter = apis.state.purgatory.park(Waiting::Scattered(Box::new(scattered)), deadline, connection);
    let sub_request =
        |part: R| SubRequest::Api { context: origin.context.clone(), body: part.to_vec(version).into() };
    let requests = parts.into_iter().map(|(owner, part)| (owner, sub_request(part))).collect();
    apis.cx.rpc.fan_out(FanOutPurpose::Delayed(waiter), requests);
    Ok(true)
}

/// Answers a request that this shard sends on its own account, like one of a client.
pub(crate) fn serve_own(apis: &mut Apis<'_>, origin: RequestOrigin, body: &[u8], now: Now) {
    if apis.cx.shard_count > 1 {
        let api = origin.context.api_key;
        let is_scattered = for_request_of!(api, scatter(apis, &origin, body, now), else Ok(false));
        if is_scattered.unwrap_or(false) {
            return;
        }
    }
    serve_part(apis, origin, body, now);
}

/// Answers a part of a request.
pub(crate) fn serve_part(apis: &mut Apis<'_>, origin: RequestOrigin, body: &[u8], now: Now) {
    let request = origin.request;
    let mut sink = ResponseSink::default();
    match dispatch_owned(apis, origin, body, &mut sink, now) {
        Ok(Answer::Ready) => apis.cx.respond(request, sink),
        Ok(Answer::Nothing | Answer::Later) => {}
        Ok(Answer::Close) | Err(_) => {
            debug_assert!(false, "parts are made of requests that were read");
            // What cannot be read ends the request.
            apis.cx.respond(request, ResponseSink::default());
        }
    }
}

/// Merges the shards' responses, and sends the result.
pub(super) fn finish(apis: &mut Apis<'_>, waiter: ParkedId, frames: &[ResponseSink]) {
    let Some(Waiting::Scattered(scattered)) = apis.state.purgatory.take(waiter) else { return };
    let api = scattered.origin.context.api_key;
    let merged = for_request_of!(api, merge(apis.cx, &scattered, frames), else Ok(()));
    if let Err(error) = merged {
        tracing::error!(%api, %error, "parts of a response cannot be read: this is a bug of Ottla");
        apis.cx.rpc.close(scattered.origin.request.connection);
    }
}

fn merge<R: Scatter>(
    cx: &mut ShardContext,
    scattered: &Scattered,
    frames: &[ResponseSink],
) -> Result<(), DecodeError> {
    let context = &scattered.origin.context;
    let version = context.api_version;
    let request: R = decode(&scattered.body, version)?;
    let mut parts = Vec::with_capacity(frames.len());
    for part in frames {
        let mut reader = Reader::new(&part.bytes).trusted();
        reader.raw(frame::FRAME_LENGTH_SIZE)?;
        frame::decode_response_head(&mut reader, context.api_key, version)?;
        parts.push(<R::Response as Message>::decode(&mut reader, version)?);
    }
    cx.respond_with(&scattered.origin, &request.merge(parts));
    Ok(())
}

/// The shards took too long, or this one stops.
pub(crate) fn expire(cx: &mut ShardContext, scattered: &Scattered) {
    let request = scattered.origin.request;
    if request.connection.is_own() {
        // Nothing is an answer too: whoever asked goes on.
        return cx.respond(request, ResponseSink::default());
    }
    cx.rpc.close(request.connection);
}
