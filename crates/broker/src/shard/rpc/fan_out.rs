//! Fan-out: work is split into sub-requests for the shards that own its partitions, and completes with the
//! last response.
//!
//! ```text
//! begin_fan_out ─► Request ─► shard A ─► reply ─┐
//!               └► Request ─► shard B ─► reply ─┴─► RpcEvent::FanOutCompleted
//! ```

use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::group::{self, GroupRequest, GroupResponse};
use ottla_coordinator::share_state::{ShareStateRequest, ShareStateResponse};
use ottla_coordinator::transaction::{TransactionRequest, TransactionResponse};
use ottla_metadata::audit::Author;
use ottla_metadata::topic_name::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::PartitionId;

use super::share::{Acknowledge, AcquiredPartition, CallPart, ShareError, ShareReadRequest};
use super::{InterShardMessage, Rpc, RpcEvent};
use crate::request::response::ResponseSink;
use crate::request::{RequestContext, RequestId, ShardId};
use crate::shard::purgatory::DelayedOperationId;

/// One shard's part of a fan-out.
pub(crate) enum SubRequest {
    /// An encoded request whose partitions all belong to the receiver.
    Api { context: RequestContext, body: Bytes },
    /// A request for the coordinator on `partition` of its internal topic. With an error instead of a
    /// partition, the response is the coordinator's error response.
    Coordinator {
        sender: Sender,
        /// The client id, whose synchronizer epoch is checked against the image of the coordinator's shard.
        client_id: Option<Arc<str>>,
        partition: Result<i32, ErrorCode>,
        request: CoordinatorRequest,
    },
    /// Read and acquire records for a member of a share group.
    ShareRead(ShareReadRequest),
    /// Apply a member's acknowledgements to one share partition.
    ShareAcknowledge(Acknowledge),
}

/// The sender of a request for a coordinator.
pub(crate) struct Sender {
    /// The tenant that is charged for the request's state and response.
    pub tenant: Tenant,
    /// The author for the audit log, or `None` if the request can have no event.
    pub author: Option<Arc<Author>>,
}

impl From<Tenant> for Sender {
    fn from(tenant: Tenant) -> Self {
        Self { tenant, author: None }
    }
}

/// A request for one coordinator.
pub(crate) enum CoordinatorRequest {
    Group(group::RequestContext, GroupRequest),
    /// With the API version of the client's request.
    Transaction(i16, TransactionRequest),
    ShareState(ShareStateRequest),
}

impl CoordinatorRequest {
    /// The internal topic that the coordinator runs on.
    pub fn topic(&self) -> &'static str {
        match self {
            Self::Group(..) => CONSUMER_OFFSETS,
            Self::Transaction(..) => TRANSACTION_STATE,
            Self::ShareState(_) => SHARE_GROUP_STATE,
        }
    }
}

/// The result of a [`SubRequest`].
pub(crate) enum SubResponse {
    /// An encoded response frame; empty if the sub-request could not be handled.
    Api(ResponseSink),
    Group(GroupResponse),
    Transaction(TransactionResponse),
    ShareState(ShareStateResponse),
    /// The acquired records. Partitions without any are omitted.
    ShareRead(Vec<AcquiredPartition>),
    ShareAcknowledge {
        partition: PartitionId,
        error: Option<ShareError>,
    },
}

impl SubResponse {
    pub fn into_group(self) -> Option<GroupResponse> {
        if let Self::Group(response) = self { Some(response) } else { None }
    }

    pub fn into_transaction(self) -> Option<TransactionResponse> {
        if let Self::Transaction(response) = self { Some(response) } else { None }
    }

    pub fn into_share_state(self) -> Option<ShareStateResponse> {
        if let Self::ShareState(response) = self { Some(response) } else { None }
    }
}

/// The receiver of a fan-out's responses.
pub(crate) enum FanOutPurpose {
    /// A delayed operation in the purgatory of the API layer.
    Delayed(DelayedOperationId),
    /// A client's request for coordinators. The API layer keeps it under the fan-out's id.
    Coordinators,
    /// The local part of a call of the share state persister.
    Persister(CallPart),
}

/// A fan-out in flight.
pub(super) struct FanOut {
    purpose: FanOutPurpose,
    /// One entry for each sub-request, in the order of their sequence numbers.
    responses: Vec<Option<SubResponse>>,
    /// The number of `responses` that are `None`.
    missing: usize,
}

impl Rpc {
    /// Begins a fan-out of `count` sub-requests. Returns its id, and the ids with which the caller must send
    /// them.
    pub fn begin_fan_out(
        &mut self,
        purpose: FanOutPurpose,
        count: usize,
    ) -> (u64, impl Iterator<Item = RequestId> + use<>) {
        // A fan-out without sub-requests still needs an id of its own, and completes at once.
        let id = self.allocate(count.max(1));
        if count == 0 {
            self.events.push_back(RpcEvent::FanOutCompleted { id, purpose, responses: Vec::new() });
        } else {
            let responses = (0..count).map(|_| None).collect();
            self.fan_outs.insert(id, FanOut { purpose, responses, missing: count });
        }

        let first = self.request_id(id);
        (id, (id..).take(count).map(move |sequence| RequestId { sequence, ..first }))
    }

    /// Sends each sub-request to its shard. [`RpcEvent::FanOutCompleted`] brings the responses.
    pub fn fan_out(&mut self, purpose: FanOutPurpose, requests: Vec<(ShardId, SubRequest)>) {
        let (_, ids) = self.begin_fan_out(purpose, requests.len());
        for (id, (shard, request)) in ids.zip(requests) {
            self.send_sub_request(shard, id, request);
        }
    }

    /// Sends one sub-request. Its response is delivered to `id`.
    pub fn send_sub_request(&mut self, shard: ShardId, id: RequestId, request: SubRequest) {
        self.send_to_shard(shard, InterShardMessage::Request { id, request: Box::new(request) });
    }

    /// Drops the fan-outs of delayed operations that have ended without them, by a timeout or a disconnect.
    pub fn retain_fan_outs(&mut self, is_delayed: impl Fn(DelayedOperationId) -> bool) {
        self.fan_outs.retain(|_, fan_out| match fan_out.purpose {
            FanOutPurpose::Delayed(id) => is_delayed(id),
            FanOutPurpose::Coordinators | FanOutPurpose::Persister(_) => true,
        });
    }

    /// Stores the response to the sub-request `sequence`, unless its fan-out was dropped.
    pub(super) fn collect(&mut self, sequence: u64, response: SubResponse) {
        // The id of a fan-out is the sequence number of its first sub-request. If the fan-out was dropped,
        // this finds an earlier one, for which the index is out of range.
        let Some((&id, fan_out)) = self.fan_outs.range_mut(..=sequence).next_back() else { return };
        let index = usize::try_from(sequence - id).unwrap_or(usize::MAX);
        let Some(slot) = fan_out.responses.get_mut(index) else { return };

        debug_assert!(slot.is_none(), "a sub-request got two responses");
        *slot = Some(response);
        fan_out.missing -= 1;

        if fan_out.missing == 0
            && let Some(FanOut { purpose, responses, .. }) = self.fan_outs.remove(&id)
        {
            let responses = responses.into_iter().flatten().collect();
            self.events.push_back(RpcEvent::FanOutCompleted { id, purpose, responses });
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::time::Monotonic;

    use super::*;
    use crate::shard::purgatory::Purgatory;

    fn frame(byte: u8) -> SubResponse {
        SubResponse::Api(ResponseSink { bytes: vec![byte], ..ResponseSink::default() })
    }

    fn completed(rpc: &mut Rpc) -> Option<Vec<u8>> {
        let RpcEvent::FanOutCompleted { responses, .. } = rpc.poll_event()? else {
            panic!("unexpected event")
        };
        let first_byte = |response| if let SubResponse::Api(sink) = response { sink.bytes[0] } else { 0 };
        Some(responses.into_iter().map(first_byte).collect())
    }

    #[test]
    fn fan_out_completes_with_last_response_in_request_order() {
        let mut rpc = Rpc::new(ShardId(0));
        let ids: Vec<_> = rpc.begin_fan_out(FanOutPurpose::Coordinators, 2).1.collect();
        rpc.reply(ids[1], frame(2));
        assert_eq!(completed(&mut rpc), None);
        rpc.reply(ids[0], frame(1));
        assert_eq!(completed(&mut rpc), Some(vec![1, 2]));
    }

    #[test]
    fn late_response_of_dropped_fan_out_does_not_complete_another() {
        let mut rpc = Rpc::new(ShardId(0));
        let waiter = Purgatory::default().park((), Monotonic(0), None);
        let earlier: Vec<_> = rpc.begin_fan_out(FanOutPurpose::Coordinators, 1).1.collect();
        let dropped: Vec<_> = rpc.begin_fan_out(FanOutPurpose::Delayed(waiter), 1).1.collect();
        rpc.retain_fan_outs(|_| false);
        rpc.reply(dropped[0], frame(2));
        assert_eq!(completed(&mut rpc), None);
        rpc.reply(earlier[0], frame(1));
        assert_eq!(completed(&mut rpc), Some(vec![1]));
    }
}
