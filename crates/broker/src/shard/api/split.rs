//! Fan-out of a request whose partitions belong to several shards. The request is split by shard, each shard
//! handles its part as a sub-request, and the connection's shard merges the responses.
//!
//! Produce, Fetch and the coordinator APIs are distributed by their own handlers.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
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

use super::delayed::DelayedOperation;
use super::{Apis, decode};
use crate::request::response::ResponseSink;
use crate::request::route::SplitApi;
use crate::request::{RequestOrigin, ShardId};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::rpc::fan_out::{FanOutPurpose, SubRequest};

mod log_dirs;
mod markers;
mod topics;

/// Maximum time to wait for the sub-requests, most of which complete at once.
const PARTS_TIMEOUT: Duration = Duration::from_secs(60);

/// A request that can be split by shard, and whose responses can be merged.
pub(crate) trait Split: Request {
    /// Returns the sub-request of each shard that has partitions of the request.
    fn split(&self, shards: &Shards<'_>) -> BTreeMap<ShardId, Self>;

    /// Returns the timeout of the fan-out, which is longer than any sub-request takes.
    fn timeout(&self) -> Duration {
        PARTS_TIMEOUT
    }

    /// Merges the responses to the sub-requests.
    fn merge(&self, parts: Vec<Self::Response>) -> Self::Response;
}

/// The assignment of partitions to shards.
pub(crate) struct Shards<'a>(&'a ShardContext);

impl Shards<'_> {
    /// Returns the shard of a partition. For an unknown topic it is this shard, which returns the error.
    pub fn owner(&self, topic: &str, partition: i32) -> ShardId {
        let id = self.0.image.topics.by_name(topic).map(|topic| topic.id);
        id.map_or(self.0.id, |topic_id| self.0.owner(PartitionId { topic_id, partition }))
    }

    /// Returns `true` if the topic exists.
    pub fn has_topic(&self, topic: &str) -> bool {
        self.0.image.topics.by_name(topic).is_some()
    }

    /// Returns all shards that own partitions.
    pub fn all(&self) -> impl Iterator<Item = ShardId> {
        (0..self.0.shard_count).map(ShardId)
    }
}

/// A request that waits for the responses to its sub-requests.
pub(crate) struct DelayedSplit {
    api: SplitApi,
    origin: RequestOrigin,
    body: Bytes,
}

/// Calls a generic function with the request type of a [`SplitApi`].
macro_rules! for_request_of {
    ($api:expr, $call:ident($($argument:expr),*)) => {
        match $api {
            SplitApi::ListOffsets => $call::<ListOffsetsRequest>($($argument),*),
            SplitApi::OffsetForLeaderEpoch => $call::<OffsetForLeaderEpochRequest>($($argument),*),
            SplitApi::DeleteRecords => $call::<DeleteRecordsRequest>($($argument),*),
            SplitApi::DescribeProducers => $call::<DescribeProducersRequest>($($argument),*),
            SplitApi::AlterReplicaLogDirs => $call::<AlterReplicaLogDirsRequest>($($argument),*),
            SplitApi::DescribeLogDirs => $call::<DescribeLogDirsRequest>($($argument),*),
            SplitApi::WriteTxnMarkers => $call::<WriteTxnMarkersRequest>($($argument),*),
        }
    };
}

/// Sends the parts of a request to the shards that own its partitions. Returns `false` if this shard owns
/// them all, and must handle the request itself.
pub(super) fn begin(
    apis: &mut Apis<'_>,
    api: SplitApi,
    origin: &RequestOrigin,
    body: &[u8],
    now: Now,
) -> Result<bool, DecodeError> {
    if apis.cx.shard_count == 1 {
        return Ok(false);
    }
    for_request_of!(api, send_parts(apis, api, origin, body, now))
}

/// Implements [`begin`] for requests of type `R`.
fn send_parts<R: Split>(
    apis: &mut Apis<'_>,
    api: SplitApi,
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

    let delayed = DelayedSplit { api, origin: origin.clone(), body: Bytes::copy_from_slice(body) };
    let deadline = now.mono + request.timeout();
    let connection = Some(origin.request.connection);
    let waiter = apis.state.purgatory.park(DelayedOperation::Split(Box::new(delayed)), deadline, connection);

    let sub_request =
        |part: R| SubRequest::Api { context: origin.context.clone(), body: part.to_vec(version).into() };
    let requests = parts.into_iter().map(|(owner, part)| (owner, sub_request(part))).collect();
    apis.cx.rpc.fan_out(FanOutPurpose::Delayed(waiter), requests);
    Ok(true)
}

/// Merges the shards' responses, and sends the result.
pub(super) fn finish(apis: &mut Apis<'_>, waiter: DelayedOperationId, frames: &[ResponseSink]) {
    let Some(DelayedOperation::Split(delayed)) = apis.state.purgatory.take(waiter) else { return };
    let api = delayed.origin.context.api_key;
    let merged = for_request_of!(delayed.api, merge(apis.cx, &delayed, frames));
    if let Err(error) = merged {
        tracing::error!(%api, %error, "failed to decode the response to a sub-request; this is a bug in Ottla");
        apis.cx.rpc.close(delayed.origin.request.connection);
    }
}

/// Implements [`finish`] for requests of type `R`. Errors: the response to a sub-request is malformed.
fn merge<R: Split>(
    cx: &mut ShardContext,
    delayed: &DelayedSplit,
    frames: &[ResponseSink],
) -> Result<(), DecodeError> {
    let context = &delayed.origin.context;
    let version = context.api_version;
    let request: R = decode(&delayed.body, version)?;

    let mut parts = Vec::with_capacity(frames.len());
    for part in frames {
        let mut reader = Reader::new(&part.bytes).trusted();
        reader.raw(frame::FRAME_LENGTH_SIZE)?;
        frame::decode_response_head(&mut reader, context.api_key, version)?;
        parts.push(<R::Response as Message>::decode(&mut reader, version)?);
    }

    cx.respond_with(&delayed.origin, &request.merge(parts));
    Ok(())
}

/// Fails a request whose sub-requests have timed out, or whose shard stops.
pub(crate) fn expire(cx: &mut ShardContext, delayed: &DelayedSplit) {
    let request = delayed.origin.request;
    if request.connection.is_internal() {
        // The internal requester treats an empty response as a failure.
        return cx.respond(request, ResponseSink::default());
    }
    cx.rpc.close(request.connection);
}
