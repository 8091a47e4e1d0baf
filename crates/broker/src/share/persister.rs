//! Calls to share coordinators: where each partition's state is, and what to do until its coordinator answers.
//!
//! Whoever calls gets one answer for all that he asked: of coordinators on this broker's shards, and of those on others, which
//! are asked over the network. A coordinator that is being loaded, that cannot be reached, or whose topic is being made, is
//! asked again for some time. Source: Kafka `DefaultStatePersister`, `PersisterStateManager`.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{ShareJob, ShareJobToken, ShareOperation};
use ottla_coordinator::share_partition::{Write, WriteToken};
use ottla_coordinator::share_state::{
    Operation, SharePartitionKey, ShareStateCoordinator, ShareStateRequest, ShareStateResponse,
};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId, TopicId};

use super::partitions::{self, PlaceKey};
use super::remote;
use crate::api::share::{offsets, state};
use crate::config::internal_topics::{SHARE_GROUP_STATE, own_context};
use crate::peer::{PeerAnswer, PeerChannel};
use crate::purgatory::ParkedId;
use crate::request::RequestOrigin;
use crate::shard::{PeerPurpose, Shard, Waiting};

/// How the answers of share coordinators are gathered.
pub(crate) enum Gathered {
    /// For this shard itself.
    Call(CallPart),
    /// For a request from the wire.
    Rpc(state::Asked),
}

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

/// The part of a call that one broker is asked.
#[derive(Debug)]
pub(crate) struct CallPart {
    /// The name of the call.
    call: u64,
    /// Indexes of the requests.
    asked: Vec<usize>,
}

/// The calls of a shard that are under way.
#[derive(Default)]
pub(crate) struct Calls {
    open: BTreeMap<u64, Box<Call>>,
    made: u64,
    /// Those whose answers have come.
    finished: VecDeque<Box<Call>>,
}

impl Calls {
    /// The next call whose answers have come.
    pub fn pop_finished(&mut self) -> Option<Box<Call>> {
        self.finished.pop_front()
    }

    /// One broker has answered its part.
    fn answered(&mut self, part: CallPart, answers: Vec<ShareStateResponse>) {
        let Some(call) = self.open.get_mut(&part.call) else { return };
        for (index, answer) in part.asked.into_iter().zip(answers) {
            call.answers[index] = Some(answer);
        }
        call.missing -= 1;
        // What follows waits for its turn: the answer may come while the asking is under way.
        if call.missing == 0
            && let Some(call) = self.open.remove(&part.call)
        {
            self.finished.push_back(call);
        }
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
pub(crate) fn call(shard: &mut Shard, purpose: Purpose, requests: Vec<ShareStateRequest>, now: Now) {
    let answers = requests.iter().map(|_| None).collect();
    let slice = slice_from(&requests, 0);
    ask(shard, Box::new(Call { purpose, requests, answers, slice, missing: 0, retries: 0 }), now);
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
pub(super) fn write(shard: &mut Shard, place: &PlaceKey, write: Write, now: Now) {
    let request = ShareStateRequest { key: place.state_key(), operation: Operation::Write(write.state) };
    call(shard, Purpose::Write(place.clone(), write.token), vec![request], now);
}

/// Has the state of a partition read, by the leader of this epoch.
pub(super) fn load(shard: &mut Shard, place: &PlaceKey, leader_epoch: LeaderEpoch, now: Now) {
    let request = ShareStateRequest { key: place.state_key(), operation: Operation::Read { leader_epoch } };
    call(shard, Purpose::Load(place.clone()), vec![request], now);
}

/// Does what a group coordinator wants done.
pub(crate) fn run_job(shard: &mut Shard, coordinator: PartitionId, job: ShareJob, now: Now) {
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
    call(shard, Purpose::Job(coordinator, job.token), requests, now);
}

fn ask(shard: &mut Shard, mut call: Box<Call>, now: Now) {
    if shard.image.topics.by_name(SHARE_GROUP_STATE).is_none() {
        shard.create_missing_topic(SHARE_GROUP_STATE);
    }
    let (mut here, mut elsewhere) = (Vec::new(), BTreeMap::<(BrokerId, &str), Vec<usize>>::new());
    for index in call.slice.clone().filter(|index| call.answers[*index].is_none()) {
        let request = &call.requests[index];
        match shard.share_coordinator(&request.key) {
            Some(broker) if broker != shard.identity.node_id => {
                elsewhere.entry((broker, &request.key.group)).or_default().push(index);
            }
            // Whoever leads nothing says so himself.
            _ => here.push(index),
        }
    }
    let requests = here.iter().map(|index| {
        let request = call.requests[*index].clone();
        (shard.share_state_partition(&request.key), request)
    });
    let requests: Vec<_> = requests.collect();
    let questions = elsewhere.into_iter().map(|((broker, _), asked)| {
        let requests: Vec<_> = asked.iter().map(|index| &call.requests[*index]).collect();
        (broker, remote::question(&requests), asked)
    });
    let questions: Vec<_> = questions.collect();
    let id = shard.share.calls.made;
    shard.share.calls.made += 1;
    call.missing = questions.len() + usize::from(!here.is_empty());
    shard.share.calls.open.insert(id, call);
    for (broker, question, asked) in questions {
        let purpose = PeerPurpose::ShareStates(CallPart { call: id, asked });
        shard.ask_peer(broker, PeerChannel::ShareState, question, purpose);
    }
    if !here.is_empty() {
        let context = own_context(ApiKey::WriteShareGroupState);
        let origin = RequestOrigin { request: shard.next_own_request(), context };
        let part = Gathered::Call(CallPart { call: id, asked: here });
        shard.ask_parts::<ShareStateCoordinator>(origin, part, requests, now);
    }
}

/// Another broker has answered its part of a call, or cannot.
pub(crate) fn answered(shard: &mut Shard, part: CallPart, answer: Option<&PeerAnswer>) {
    let Some(call) = shard.share.calls.open.get(&part.call) else { return };
    let requests: Vec<_> = part.asked.iter().map(|index| &call.requests[*index]).collect();
    let answers = remote::answers(answer, &requests);
    shard.share.calls.answered(part, answers);
}

/// All parts of a request have their answer.
pub(crate) fn finish(
    shard: &mut Shard,
    origin: &RequestOrigin,
    kind: Gathered,
    parts: Vec<ShareStateResponse>,
) {
    match kind {
        Gathered::Call(part) => shard.share.calls.answered(part, parts),
        Gathered::Rpc(asked) => state::respond(shard, origin, asked, parts),
    }
}

/// Takes the answers to a call: goes on with what it is for, or asks again.
pub(super) fn finished(shard: &mut Shard, mut call: Box<Call>, now: Now) {
    let answers = &mut call.answers[call.slice.clone()];
    if call.retries < RETRIES_MAX && !shard.is_stopping() {
        answers.iter_mut().for_each(|answer| drop(answer.take_if(|answer| is_retriable(answer))));
    }
    if answers.iter().any(Option::is_none) {
        let backoff = (BACKOFF * (1 << call.retries.min(16))).min(BACKOFF_MAX);
        call.retries += 1;
        shard.purgatory.park(Waiting::ShareCall(call), now.mono + backoff, None);
        return;
    }
    if call.slice.end < call.requests.len() {
        call.slice = slice_from(&call.requests, call.slice.end);
        shard.purgatory.park(Waiting::ShareCall(call), now.mono + SLICE_PAUSE, None);
        return;
    }
    let Call { purpose, requests, answers, .. } = *call;
    let answers = requests.into_iter().zip(answers.into_iter().flatten());
    match purpose {
        Purpose::Load(place) => {
            if let Some((_, answer)) = answers.into_iter().next() {
                partitions::loaded(shard, &place, answer, now);
            }
        }
        Purpose::Write(place, token) => {
            if let Some((_, answer)) = answers.into_iter().next() {
                partitions::written(shard, &place, token, answer, now);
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
            shard.share_job_done(coordinator, job, outcomes, now);
        }
        Purpose::Summaries(waiter) => offsets::summarized(shard, waiter, answers.collect(), now),
    }
}

/// The time of a call that waits has come.
pub(crate) fn retry(shard: &mut Shard, call: Box<Call>, now: Now) {
    ask(shard, call, now);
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

impl Shard {
    /// The broker on which the coordinator of a share partition is, as far as there is one.
    fn share_coordinator(&self, key: &SharePartitionKey) -> Option<BrokerId> {
        let index = self.share_state_partition(key).ok()?;
        let registration = self.image.topics.by_name(SHARE_GROUP_STATE)?.partition(index)?;
        registration.has_leader().then_some(registration.leader)
    }

    /// The partition of `__share_group_state` that keeps the state of a share partition. Errors: the topic does not exist.
    pub(crate) fn share_state_partition(&self, key: &SharePartitionKey) -> Result<i32, ErrorCode> {
        self.partition_of::<ShareStateCoordinator>(&key.to_string())
    }
}
