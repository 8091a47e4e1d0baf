//! Authorization of the resources that a request names, for a client that ACLs restrict.
//!
//! ```text
//! request ─► guard ─► request without the denied items ─► fan-out, handler ─► amendment ─► response
//!              └────► error response, if the whole request is denied
//! ```
//!
//! Each API has a *guard*: a function that removes the denied items from the decoded request, and returns a
//! [`Decision`]. Handlers and other shards therefore never see a denied item. The guard's *amendment* adds
//! the errors of those items to the response, and removes the names that the client may not see.

use std::collections::BTreeMap;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame::{self, FRAME_LENGTH_SIZE};
use ottla_protocol::message::{Request, Response};
use ottla_protocol::types::{TopicId, Uuid};
use ottla_protocol::wire::{DecodeError, Reader};

use super::{groups, members, offsets, partitions, transactions};
use crate::request::response::{self, Dispatch, ResponseSink};
use crate::request::route::{GroupApi, ShardApi, ShareApi, TransactionApi};
use crate::request::{ConnectionId, RequestContext, RequestId, RequestOrigin, error_response};
use crate::security::access::Access;
use crate::security::operations::AclOperation;
use crate::shard::api::{Apis, decode};
use crate::shard::context::ShardContext;

/// A guard's change to the response of the handler.
type Amendment<M> = Box<dyn FnOnce(&ShardContext, Access<'_>, &mut M) + Send>;

/// An [`Amendment`] that takes and returns the encoded response.
type FrameAmendment = Box<dyn FnOnce(&ShardContext, &ResponseSink) -> ResponseSink + Send>;

/// The result of a guard for a request with responses of type `M`.
pub(super) enum Decision<M> {
    /// The guard has not changed the request, and the response needs no change.
    Allow,
    /// The request gets this response instead of being handled.
    Reject(M),
    /// The handler gets the request as the guard has left it, and its response is amended.
    Restrict(Amendment<M>),
}

impl<M> Decision<M> {
    /// Returns the decision to handle the request, and then to pass its response to `amend`.
    pub fn restrict(amend: impl FnOnce(&ShardContext, Access<'_>, &mut M) + Send + 'static) -> Self {
        Self::Restrict(Box::new(amend))
    }

    /// Returns the decision for a request that is allowed or denied as a whole.
    pub fn whole(result: Result<(), ErrorCode>, reject: impl FnOnce(ErrorCode) -> M) -> Self {
        result.map_or_else(|error| Self::Reject(reject(error)), |()| Self::Allow)
    }

    /// Returns the decision for a request from which items were removed. `add` puts their results, `denied`,
    /// into the response.
    pub fn with_denied<T: Send + 'static>(
        denied: Vec<T>,
        add: impl FnOnce(&mut M, Vec<T>) + Send + 'static,
    ) -> Self {
        if denied.is_empty() { Self::Allow } else { Self::restrict(|_, _, response| add(response, denied)) }
    }
}

/// The next step for a request after its guard.
pub(in crate::shard::api) enum Guarded {
    /// Handle the request as it is.
    Unchanged,
    /// Handle this body instead, and pass an immediate response to [`Amendments::apply`].
    Restricted(Vec<u8>),
    /// The request is complete.
    Rejected(Dispatch),
}

/// The amendments of the requests in flight on one shard's connections.
#[derive(Default)]
pub(crate) struct Amendments(BTreeMap<RequestId, FrameAmendment>);

impl Amendments {
    /// Amends the response to `request`, if its guard requires it. `response` has only that one frame.
    pub fn apply(&mut self, cx: &ShardContext, request: RequestId, response: &mut ResponseSink) {
        if let Some(amend) = self.0.remove(&request) {
            *response = amend(cx, response);
        }
    }

    /// Drops the amendments of a closed connection.
    pub fn disconnected(&mut self, connection: ConnectionId) {
        self.0.extract_if(connection.requests(), |_, _| true).for_each(drop);
    }
}

/// Runs the guard of an API, and enforces its decision.
///
/// Errors: the body is malformed.
pub(in crate::shard::api) fn guard(
    apis: &mut Apis<'_>,
    api: ShardApi,
    origin: &RequestOrigin,
    body: &[u8],
    sink: &mut ResponseSink,
) -> Result<Guarded, DecodeError> {
    run_guard(api, Call { apis, origin, body, sink: Some(sink) })
}

/// Runs the guard of an API for a client that needs none, only so that its checks count as usage.
pub(super) fn count_operations(apis: &mut Apis<'_>, api: ShardApi, origin: &RequestOrigin, body: &[u8]) {
    // The handler rejects a malformed request.
    let _ = run_guard(api, Call { apis, origin, body, sink: None });
}

/// Selects the guard. The `match` has no catch-all arm, so a new API does not compile without one.
fn run_guard(api: ShardApi, call: Call<'_, '_>) -> Result<Guarded, DecodeError> {
    use {GroupApi as G, ShardApi as S, TransactionApi as T};
    match api {
        S::ListOffsets => call.run(partitions::list_offsets),
        S::OffsetForLeaderEpoch => call.run(partitions::offset_for_leader_epoch),
        S::DeleteRecords => call.run(partitions::delete_records),
        S::DescribeProducers => call.run(partitions::describe_producers),
        S::FindCoordinator => call.run(groups::find_coordinator),
        S::Group(G::DescribeGroups) => call.run(groups::describe),
        S::Group(G::ConsumerGroupDescribe) => call.run(groups::describe_consumer_groups),
        S::Group(G::ShareGroupDescribe) => call.run(groups::describe_share_groups),
        S::Group(G::StreamsGroupDescribe) => call.run(groups::describe_streams_groups),
        S::Group(G::ListGroups) => call.run(groups::list),
        S::Group(G::DeleteGroups) => call.run(groups::delete),
        S::Group(G::JoinGroup) => call.run(members::join),
        S::Group(G::SyncGroup) => call.run(members::sync),
        S::Group(G::Heartbeat) => call.run(members::heartbeat),
        S::Group(G::LeaveGroup) => call.run(members::leave),
        S::Group(G::ConsumerGroupHeartbeat) => call.run(members::consumer_heartbeat),
        S::Group(G::ShareGroupHeartbeat) => call.run(members::share_heartbeat),
        S::Group(G::StreamsGroupHeartbeat) => call.run(members::streams_heartbeat),
        S::Group(G::StreamsGroupTopologyDescriptionUpdate) => call.run(members::update_topology_description),
        S::Group(G::OffsetCommit) => call.run(offsets::commit),
        S::Group(G::OffsetFetch) => call.run(offsets::fetch),
        S::Group(G::OffsetDelete) => call.run(offsets::delete),
        S::Group(G::AlterShareGroupOffsets) => call.run(offsets::share::alter),
        S::Group(G::DeleteShareGroupOffsets) => call.run(offsets::share::delete),
        S::Share(ShareApi::DescribeShareGroupOffsets) => call.run(offsets::share::describe),
        S::InitProducerId => call.run(transactions::init_producer_id),
        S::Transaction(T::AddOffsetsToTxn) => call.run(transactions::add_offsets),
        S::Transaction(T::EndTxn) => call.run(transactions::end),
        S::Transaction(T::TxnOffsetCommit) => call.run(transactions::commit_offsets),
        S::Transaction(T::DescribeTransactions) => call.run(transactions::describe),
        // These handlers use `Access` themselves, on the connection's shard. Their requests are not copied,
        // have partitions that only a session names, or have responses too large to be built twice.
        S::Produce
        | S::Fetch
        | S::Share(ShareApi::ShareFetch | ShareApi::ShareAcknowledge)
        | S::Metadata
        | S::DescribeTopicPartitions
        | S::DescribeConfigs
        | S::Transaction(T::AddPartitionsToTxn | T::ListTransactions) => Ok(Guarded::Unchanged),
        // These name no resources, so the route decides. If it has not, they fail closed.
        S::SaslHandshake
        | S::SaslAuthenticate
        | S::ApiVersions
        | S::GetTelemetrySubscriptions
        | S::PushTelemetry
        | S::OttlaQuery
        | S::OttlaImpersonate
        | S::DescribeCluster
        | S::AlterReplicaLogDirs
        | S::DescribeLogDirs
        | S::DescribeUserScramCredentials
        | S::ListConfigResources
        | S::Transaction(T::WriteTxnMarkers)
        | S::ShareState(_) => {
            let Some(sink) = call.sink else { return Ok(Guarded::Unchanged) };
            let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
            Ok(Guarded::Rejected(error_response::respond(sink, &call.origin.context, call.body, error)))
        }
    }
}

/// The arguments of [`guard`].
struct Call<'a, 'b> {
    apis: &'a mut Apis<'b>,
    origin: &'a RequestOrigin,
    body: &'a [u8],
    /// `None` if the decision is not to be enforced.
    sink: Option<&'a mut ResponseSink>,
}

impl Call<'_, '_> {
    fn run<R: Request<Response: 'static>>(
        self,
        guard: fn(&ShardContext, Access<'_>, &mut R) -> Decision<R::Response>,
    ) -> Result<Guarded, DecodeError> {
        let cx = &*self.apis.cx;
        let context = &self.origin.context;
        let mut request: R = decode(self.body, context.api_version)?;
        let decision = guard(cx, cx.access(context), &mut request);

        let Some(sink) = self.sink else { return Ok(Guarded::Unchanged) };
        Ok(match decision {
            Decision::Allow => Guarded::Unchanged,
            Decision::Reject(error) => Guarded::Rejected(response::respond(sink, context, error)),
            Decision::Restrict(amend) => {
                let body = request.to_vec(context.api_version);
                let context = context.clone();
                let amend: FrameAmendment = Box::new(move |cx, frame| amended(cx, &context, frame, amend));
                self.apis.state.amendments.0.insert(self.origin.request, amend);
                Guarded::Restricted(body)
            }
        })
    }
}

/// Applies an amendment to an encoded response. If `frame` cannot be decoded, the result closes the
/// connection, so that no response is sent without its amendment.
fn amended<M: Response>(
    cx: &ShardContext,
    context: &RequestContext,
    frame: &ResponseSink,
    amend: Amendment<M>,
) -> ResponseSink {
    let mut reader = Reader::new(frame.bytes.get(FRAME_LENGTH_SIZE..).unwrap_or_default()).trusted();
    let head = frame::decode_response_head(&mut reader, context.api_key, context.api_version);
    let Ok(mut message) = head.and_then(|_| M::decode(&mut reader, context.api_version)) else {
        return ResponseSink { is_broken: true, ..ResponseSink::default() };
    };

    amend(cx, cx.access(context), &mut message);
    let mut sink = ResponseSink::default();
    response::encode(&mut sink, context, &message);
    sink
}

/// Removes the items that fail `check`, and returns the result that `reject` builds for each of them.
pub(super) fn remove_denied<T, D>(
    items: &mut Vec<T>,
    mut check: impl FnMut(&T) -> Result<(), ErrorCode>,
    mut reject: impl FnMut(T, ErrorCode) -> D,
) -> Vec<D> {
    let mut denied = Vec::new();
    for item in std::mem::take(items) {
        match check(&item) {
            Ok(()) => items.push(item),
            Err(error) => denied.push(reject(item, error)),
        }
    }
    denied
}

/// Sorts the results of a response by the position of their `key` in `order`, the keys of the request.
pub(super) fn sort_like<T>(results: &mut [T], order: &[String], key: fn(&T) -> &str) {
    // A later entry replaces an earlier one. With the reverse order, a repeated key keeps its first position.
    let positions = order.iter().enumerate().rev().map(|(position, key)| (key.as_str(), position));
    let mut first = BTreeMap::new();
    first.extend(positions);

    results.sort_by_cached_key(|result| first.get(key(result)).copied());
}

/// Checks an operation on a topic that a request identifies by id.
///
/// Errors: `TOPIC_AUTHORIZATION_FAILED`; `UNKNOWN_TOPIC_ID`, so that a shard with a newer image never gets a
/// topic that was not checked.
pub(in crate::shard::api) fn check_topic_id(
    cx: &ShardContext,
    access: Access<'_>,
    operation: AclOperation,
    id: Uuid,
) -> Result<(), ErrorCode> {
    let topic = cx.image.topics.by_id(TopicId(id)).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    access.check_topic(operation, &topic.name)
}

/// Returns Kafka's default message of an error.
pub(super) fn message(error: ErrorCode) -> Option<String> {
    Some(error.message().to_owned())
}

/// Errors: `UNSUPPORTED_VERSION` if a group type is disabled. Kafka reports that before a missing permission.
pub(super) fn check_enabled(is_enabled: bool) -> Result<(), ErrorCode> {
    if is_enabled { Ok(()) } else { Err(ErrorCode::UNSUPPORTED_VERSION) }
}
