//! Share state persister: routes calls to the share coordinators of their partitions, and retries them.
//!
//! The caller gets one result for all requests of a call, whether their coordinators are on this broker's
//! shards or on other brokers. A request is retried for some time if its coordinator is loading or
//! unreachable, or if the topic is being created.
//! Source: Kafka `DefaultStatePersister`, `PersisterStateManager`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{ShareJob, ShareJobToken, ShareOperation};
use ottla_coordinator::share_partition::{Write, WriteToken};
use ottla_coordinator::share_state::{Operation, SharePartitionKey, ShareStateRequest, ShareStateResponse};
use ottla_metadata::topic_name::SHARE_GROUP_STATE;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::budget::Tenant;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId, TopicId};

use super::{Delayed, ShareEvent, SharePartitionManager, inter_broker, partitions, recovery};
use crate::peer::{PeerChannel, PeerResponseBody};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::fan_out::{CoordinatorRequest, FanOutPurpose, SubRequest};
use crate::shard::rpc::outbound::OutboundRequestKind;
use crate::shard::rpc::share::{CallPart, SharePartitionId};

/// The purpose of a call, which selects the handler of its result.
#[derive(Clone, Debug)]
pub(super) enum Purpose {
    /// Read the state of a share partition on its first fetch.
    Load(SharePartitionId),
    /// Write changed delivery states.
    Write(SharePartitionId, WriteToken),
    /// Initialize or delete states for the group coordinator on this partition.
    Job(PartitionId, ShareJobToken),
    /// Read the state summaries for a DescribeShareGroupOffsets.
    Summaries(DelayedOperationId),
    /// Read the state summaries that show which share partitions to load for their dead letters.
    Recovery,
}

/// A call that still lacks responses.
pub(super) struct Call {
    purpose: Purpose,
    /// All requests have the same kind of operation.
    requests: Vec<ShareStateRequest>,
    /// The response to each request, or `None` while it is missing or is to be retried.
    responses: Vec<Option<ShareStateResponse>>,
    /// Indexes of the requests in progress. Earlier ones have their response.
    slice: Range<usize>,
    /// Number of parts in flight.
    missing: usize,
    /// Number of retries so far, of all slices together.
    retries: u32,
}

/// The calls of a shard that are in flight.
#[derive(Default)]
pub(super) struct Calls {
    open: BTreeMap<u64, Box<Call>>,
    next_id: u64,
}

impl Calls {
    /// Stores one broker's responses. Returns the call if this was its last part.
    pub fn on_part_response(
        &mut self,
        part: CallPart,
        responses: Vec<ShareStateResponse>,
    ) -> Option<Box<Call>> {
        let call = self.open.get_mut(&part.call)?;
        for (index, response) in part.indexes.into_iter().zip(responses) {
            call.responses[index] = Some(response);
        }

        call.missing -= 1;
        if call.missing == 0 { self.open.remove(&part.call) } else { None }
    }
}

/// Maximum number of retries while a coordinator is unavailable.
const RETRIES_MAX: u32 = 9;
/// Time until the first retry; it doubles with each, up to a limit: 30 seconds in all.
const BACKOFF: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Estimated bytes of the requests of a call that are in progress together. The key and the record of each
/// partition repeat the group id, and the shard serves other clients between two slices.
const SLICE_SIZE_MAX: usize = 1 << 20;
/// Estimated bytes of one request without its group id.
const REQUEST_SIZE: usize = 256;
/// Pause between two slices.
const SLICE_PAUSE: Duration = Duration::from_millis(1);

/// Sends each request to its coordinator. `purpose` selects the handler of the responses.
pub(super) fn call(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    purpose: Purpose,
    requests: Vec<ShareStateRequest>,
) {
    let responses = requests.iter().map(|_| None).collect();
    let slice = slice_from(&requests, 0);
    send(share, cx, Box::new(Call { purpose, requests, responses, slice, missing: 0, retries: 0 }));
}

/// Returns the indexes of the requests from `start` on that fit into one slice of [`SLICE_SIZE_MAX`].
fn slice_from(requests: &[ShareStateRequest], start: usize) -> Range<usize> {
    let mut size = 0;
    let slice = requests[start..].iter().take_while(|request| {
        size += REQUEST_SIZE + request.key.group.len();
        size <= SLICE_SIZE_MAX
    });
    start..start + slice.count()
}

/// Writes the delivery states of a share partition.
pub(super) fn write(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    key: &SharePartitionId,
    write: Write,
) {
    let request = ShareStateRequest { key: key.state_key(), operation: Operation::Write(write.state) };
    call(share, cx, Purpose::Write(key.clone(), write.token), vec![request]);
}

/// Reads the state of a share partition as the leader of `leader_epoch`.
pub(super) fn load(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    key: &SharePartitionId,
    leader_epoch: LeaderEpoch,
) {
    let request = ShareStateRequest { key: key.state_key(), operation: Operation::Read { leader_epoch } };
    call(share, cx, Purpose::Load(key.clone()), vec![request]);
}

/// Runs a group coordinator's job.
pub(super) fn run_job(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    coordinator: PartitionId,
    job: ShareJob,
) {
    let group: Arc<str> = job.group;
    let key = |topic_id: &TopicId, partition: &i32| SharePartitionKey {
        group: Arc::clone(&group),
        topic_id: *topic_id,
        partition: *partition,
    };

    let mut requests = Vec::new();
    match &job.operation {
        ShareOperation::Initialize { state_epoch, partitions } => {
            for (topic_id, starts) in partitions {
                requests.extend(starts.iter().map(|(partition, start_offset)| ShareStateRequest {
                    key: key(topic_id, partition),
                    operation: Operation::Initialize {
                        state_epoch: *state_epoch,
                        start_offset: *start_offset,
                    },
                }));
            }
        }
        ShareOperation::Delete { partitions } => {
            for (topic_id, partitions) in partitions {
                requests.extend(partitions.iter().map(|partition| ShareStateRequest {
                    key: key(topic_id, partition),
                    operation: Operation::Delete,
                }));
            }
        }
    }

    call(share, cx, Purpose::Job(coordinator, job.token), requests);
}

/// Sends the requests of the call's current slice that have no response yet.
pub(super) fn send(share: &mut SharePartitionManager, cx: &mut ShardContext, mut call: Box<Call>) {
    if cx.image.topics.by_name(SHARE_GROUP_STATE).is_none() {
        cx.create_missing_topic(SHARE_GROUP_STATE);
    }

    // Sort the requests by coordinator. A request to another broker can name only one group.
    let mut local = Vec::new();
    let mut by_broker = BTreeMap::<(BrokerId, &str), Vec<usize>>::new();
    for index in call.slice.clone().filter(|index| call.responses[*index].is_none()) {
        let request = &call.requests[index];
        match cx.share_coordinator(&request.key) {
            Some(broker) if broker != cx.identity.node_id => {
                by_broker.entry((broker, &request.key.group)).or_default().push(index);
            }
            // Without a known coordinator, the local runtime produces the error response.
            _ => local.push(index),
        }
    }

    let requests = local.iter().map(|index| {
        let partition = cx.share_state_partition(&call.requests[*index].key);
        let request = CoordinatorRequest::ShareState(call.requests[*index].clone());
        (
            cx.coordinator_shard(&request, partition),
            SubRequest::Coordinator { sender: Tenant::Cluster.into(), client_id: None, partition, request },
        )
    });
    let requests: Vec<_> = requests.collect();

    let bodies = by_broker.into_iter().map(|((broker, _), indexes)| {
        let requests: Vec<_> = indexes.iter().map(|index| &call.requests[*index]).collect();
        (broker, inter_broker::encode_request(&requests), indexes)
    });
    let bodies: Vec<_> = bodies.collect();

    // Each broker and group is one part of the call, and all local requests together are another.
    let id = share.calls.next_id;
    share.calls.next_id += 1;
    call.missing = bodies.len() + usize::from(!local.is_empty());
    share.calls.open.insert(id, call);

    for (broker, body, indexes) in bodies {
        let purpose = OutboundRequestKind::ShareStates(CallPart { call: id, indexes });
        cx.send_to_broker(broker, PeerChannel::ShareState, body, purpose);
    }
    if !local.is_empty() {
        cx.rpc.fan_out(FanOutPurpose::Persister(CallPart { call: id, indexes: local }), requests);
    }
}

/// Handles another broker's response to its part of a call; `None` if the request failed.
pub(super) fn on_broker_response(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    part: CallPart,
    response: Option<&PeerResponseBody>,
    now: Now,
) {
    let Some(call) = share.calls.open.get(&part.call) else { return };
    let requests: Vec<_> = part.indexes.iter().map(|index| &call.requests[*index]).collect();
    let responses = inter_broker::decode_responses(response, &requests);
    if let Some(call) = share.calls.on_part_response(part, responses) {
        finished(share, cx, replicas, call, now);
    }
}

/// Handles the responses of a slice: retries it, schedules the next slice, or completes the call.
pub(super) fn finished(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    mut call: Box<Call>,
    now: Now,
) {
    // Discard the responses that a retry may improve. Once the retries are used up, they are the result.
    let responses = &mut call.responses[call.slice.clone()];
    if call.retries < RETRIES_MAX && !cx.is_stopping {
        for response in responses.iter_mut() {
            if response.as_ref().is_some_and(is_retriable) {
                *response = None;
            }
        }
    }
    if responses.iter().any(Option::is_none) {
        let backoff = ExponentialBackoff::new(BACKOFF, BACKOFF_MAX).delay(call.retries);
        call.retries += 1;
        share.delayed.park(Delayed::Call(call), now.mono + backoff, None);
        return;
    }

    if call.slice.end < call.requests.len() {
        call.slice = slice_from(&call.requests, call.slice.end);
        share.delayed.park(Delayed::Call(call), now.mono + SLICE_PAUSE, None);
        return;
    }

    // Every request has its response.
    let Call { purpose, requests, responses, .. } = *call;
    let responses = requests.into_iter().zip(responses.into_iter().flatten());
    match purpose {
        Purpose::Load(key) => {
            if let Some((_, response)) = responses.into_iter().next() {
                partitions::loaded(share, cx, replicas, &key, response, now);
                partitions::finish_load(share, cx, &key, now);
            }
        }
        Purpose::Write(key, token) => {
            if let Some((_, response)) = responses.into_iter().next() {
                partitions::written(share, cx, &key, token, response, now);
            }
        }
        Purpose::Job(coordinator, job) => {
            let outcomes = responses.map(|(request, response)| {
                let error = match response {
                    ShareStateResponse::Rejected(error, _) => error,
                    _ => ErrorCode::NONE,
                };
                ((request.key.topic_id, request.key.partition), error)
            });
            let outcomes = outcomes.collect_map();
            share.events.push_back(ShareEvent::JobDone { partition: coordinator, job, outcomes });
        }
        Purpose::Recovery => recovery::on_summaries(share, cx, replicas, responses, now),
        Purpose::Summaries(waiter) => {
            share.events.push_back(ShareEvent::Summaries { waiter, summaries: responses.collect() })
        }
    }
}

fn is_retriable(response: &ShareStateResponse) -> bool {
    matches!(
        response,
        ShareStateResponse::Rejected(
            ErrorCode::NOT_COORDINATOR
                | ErrorCode::COORDINATOR_NOT_AVAILABLE
                | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            _
        )
    )
}
