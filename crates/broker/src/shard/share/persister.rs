//! Calls to share coordinators: where each partition's state is, and what to do until its coordinator answers.
//!
//! Whoever calls gets one answer for all that he asked: of coordinators on this broker's shards, and of those on others, which
//! are asked over the network. A coordinator that is being loaded, that cannot be reached, or whose topic is being made, is
//! asked again for some time. Source: Kafka `DefaultStatePersister`, `PersisterStateManager`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{ShareJob, ShareJobToken, ShareOperation};
use ottla_coordinator::share_partition::{Write, WriteToken};
use ottla_coordinator::share_state::{Operation, SharePartitionKey, ShareStateRequest, ShareStateResponse};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId, TopicId};

use super::{Delayed, ShareEvent, SharePartitionManager, partitions, remote};
use crate::config::internal_topics::SHARE_GROUP_STATE;
use crate::peer::{PeerChannel, PeerResponseBody};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::ParkedId;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::fan_out::{CoordinatorRequest, FanOutPurpose, SubRequest};
use crate::shard::rpc::outbound::OutboundRequestKind;
use crate::shard::rpc::share::{CallPart, PlaceKey};

/// Why somebody calls.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// A partition is fetched for the first time.
    Load(PlaceKey),
    /// Deliveries have changed.
    Write(PlaceKey, WriteToken),
    /// A group coordinator makes or deletes states: its partition, and its name for the job.
    Job(PartitionId, ShareJobToken),
    /// Somebody wants to know how far groups are.
    Summaries(ParkedId),
}

/// A call that is not answered in full.
pub(crate) struct Call {
    purpose: Purpose,
    /// All ask the same of their partitions.
    requests: Vec<ShareStateRequest>,
    answers: Vec<Option<ShareStateResponse>>,
    /// Indexes of the requests in progress. Earlier ones have their response.
    slice: Range<usize>,
    /// Brokers that are being asked.
    missing: usize,
    retries: u32,
}

/// The calls of a shard that are under way.
#[derive(Default)]
pub(crate) struct Calls {
    open: BTreeMap<u64, Box<Call>>,
    made: u64,
}

impl Calls {
    /// One broker has answered its part.
    /// Returns the call if this was its last part.
    pub fn answered(&mut self, part: CallPart, answers: Vec<ShareStateResponse>) -> Option<Box<Call>> {
        let call = self.open.get_mut(&part.call)?;
        for (index, answer) in part.asked.into_iter().zip(answers) {
            call.answers[index] = Some(answer);
        }
        call.missing -= 1;
        if call.missing == 0 { self.open.remove(&part.call) } else { None }
    }
}

/// How often a coordinator that is not there is asked again.
const RETRIES_MAX: u32 = 9;
/// Time until the first retry; it doubles with each, up to a limit: 30 seconds in all.
const BACKOFF: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Estimated bytes of the requests of a call that are in progress together. The key and the record of each partition repeat
/// the group id, and the shard serves other clients between two slices.
const SLICE_SIZE_MAX: usize = 1 << 20;
/// Estimated bytes of one request without its group id.
const REQUEST_SIZE: usize = 256;
/// Pause between two slices.
const SLICE_PAUSE: Duration = Duration::from_millis(1);

/// Asks the coordinators of all these partitions. The answer comes to `purpose`.
pub(crate) fn call(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    purpose: Purpose,
    requests: Vec<ShareStateRequest>,
) {
    let answers = requests.iter().map(|_| None).collect();
    let slice = slice_from(&requests, 0);
    ask(share, cx, Box::new(Call { purpose, requests, answers, slice, missing: 0, retries: 0 }));
}

fn slice_from(requests: &[ShareStateRequest], start: usize) -> Range<usize> {
    let mut size = 0;
    let slice = requests[start..].iter().take_while(|request| {
        size += REQUEST_SIZE + request.key.group.len();
        size <= SLICE_SIZE_MAX
    });
    start..start + slice.count()
}

/// Has deliveries written.
pub(super) fn write(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    place: &PlaceKey,
    write: Write,
) {
    let request = ShareStateRequest { key: place.state_key(), operation: Operation::Write(write.state) };
    call(share, cx, Purpose::Write(place.clone(), write.token), vec![request]);
}

/// Has the state of a partition read, by the leader of this epoch.
pub(super) fn load(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    place: &PlaceKey,
    leader_epoch: LeaderEpoch,
) {
    let request = ShareStateRequest { key: place.state_key(), operation: Operation::Read { leader_epoch } };
    call(share, cx, Purpose::Load(place.clone()), vec![request]);
}

/// Does what a group coordinator wants done.
pub(crate) fn run_job(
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

pub(super) fn ask(share: &mut SharePartitionManager, cx: &mut ShardContext, mut call: Box<Call>) {
    if cx.image.topics.by_name(SHARE_GROUP_STATE).is_none() {
        cx.create_missing_topic(SHARE_GROUP_STATE);
    }
    let (mut here, mut elsewhere) = (Vec::new(), BTreeMap::<(BrokerId, &str), Vec<usize>>::new());
    for index in call.slice.clone().filter(|index| call.answers[*index].is_none()) {
        let request = &call.requests[index];
        match cx.share_coordinator(&request.key) {
            Some(broker) if broker != cx.identity.node_id => {
                elsewhere.entry((broker, &request.key.group)).or_default().push(index);
            }
            // Whoever leads nothing says so himself.
            _ => here.push(index),
        }
    }
    let requests = here.iter().map(|index| {
        let partition = cx.share_state_partition(&call.requests[*index].key);
        let request = CoordinatorRequest::ShareState(call.requests[*index].clone());
        (cx.coordinator_shard(&request, partition), SubRequest::Coordinator { partition, request })
    });
    let requests: Vec<_> = requests.collect();
    let questions = elsewhere.into_iter().map(|((broker, _), asked)| {
        let requests: Vec<_> = asked.iter().map(|index| &call.requests[*index]).collect();
        (broker, remote::question(&requests), asked)
    });
    let questions: Vec<_> = questions.collect();
    let id = share.calls.made;
    share.calls.made += 1;
    call.missing = questions.len() + usize::from(!here.is_empty());
    share.calls.open.insert(id, call);
    for (broker, question, asked) in questions {
        let purpose = OutboundRequestKind::ShareStates(CallPart { call: id, asked });
        cx.send_to_broker(broker, PeerChannel::ShareState, question, purpose);
    }
    if !here.is_empty() {
        cx.rpc.fan_out(FanOutPurpose::Persister(CallPart { call: id, asked: here }), requests);
    }
}

/// Another broker has answered its part of a call, or cannot.
pub(crate) fn answered(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    part: CallPart,
    answer: Option<&PeerResponseBody>,
    now: Now,
) {
    let Some(call) = share.calls.open.get(&part.call) else { return };
    let requests: Vec<_> = part.asked.iter().map(|index| &call.requests[*index]).collect();
    let answers = remote::answers(answer, &requests);
    if let Some(call) = share.calls.answered(part, answers) {
        finished(share, cx, replicas, call, now);
    }
}

/// Takes the answers to a call: goes on with what it is for, or asks again.
pub(super) fn finished(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    mut call: Box<Call>,
    now: Now,
) {
    let answers = &mut call.answers[call.slice.clone()];
    if call.retries < RETRIES_MAX && !cx.is_stopping {
        answers.iter_mut().for_each(|answer| drop(answer.take_if(|answer| is_retriable(answer))));
    }
    if answers.iter().any(Option::is_none) {
        let backoff = (BACKOFF * (1 << call.retries.min(16))).min(BACKOFF_MAX);
        call.retries += 1;
        share.delayed.park(Delayed::Call(call), now.mono + backoff, None);
        return;
    }
    if call.slice.end < call.requests.len() {
        call.slice = slice_from(&call.requests, call.slice.end);
        share.delayed.park(Delayed::Call(call), now.mono + SLICE_PAUSE, None);
        return;
    }
    let Call { purpose, requests, answers, .. } = *call;
    let answers = requests.into_iter().zip(answers.into_iter().flatten());
    match purpose {
        Purpose::Load(place) => {
            if let Some((_, answer)) = answers.into_iter().next() {
                partitions::loaded(share, cx, replicas, &place, answer, now);
            }
        }
        Purpose::Write(place, token) => {
            if let Some((_, answer)) = answers.into_iter().next() {
                partitions::written(share, cx, &place, token, answer, now);
            }
        }
        Purpose::Job(coordinator, job) => {
            let outcomes = answers.map(|(request, answer)| {
                let error = match answer {
                    ShareStateResponse::Refused(error, _) => error,
                    _ => ErrorCode::NONE,
                };
                ((request.key.topic_id, request.key.partition), error)
            });
            let outcomes = outcomes.collect::<BTreeMap<_, _>>();
            share.events.push_back(ShareEvent::JobDone { partition: coordinator, job, outcomes });
        }
        Purpose::Summaries(waiter) => {
            share.events.push_back(ShareEvent::Summaries { waiter, summaries: answers.collect() })
        }
    }
}

fn is_retriable(answer: &ShareStateResponse) -> bool {
    matches!(
        answer,
        ShareStateResponse::Refused(
            ErrorCode::NOT_COORDINATOR
                | ErrorCode::COORDINATOR_NOT_AVAILABLE
                | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            _
        )
    )
}
