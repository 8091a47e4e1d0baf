//! ShareFetch and ShareAcknowledge, on the shard of the member's connection.
//!
//! The shards that have the partitions are visited one after the other, so that a response has no more records than were
//! asked for. If there was nothing, the request waits until one of them has news, or its time is up.
//! Source: Kafka `KafkaApis.handleShareFetchRequest`, `handleShareAcknowledgeRequest`, `DelayedShareFetch`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ottla_coordinator::share_partition::Acquired;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use ottla_protocol::messages::share_fetch_request::ShareFetchRequest;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{PartitionId, TopicId};

use super::request::{self, Batches};
use super::response::{self, Outcomes};
use super::sessions::{FINAL_EPOCH, INITIAL_EPOCH, SessionRequest};
use crate::request::{RequestOrigin, ShardId};
use crate::shard::api::Apis;
use crate::shard::api::delayed::Waiting;
use crate::shard::api::request_memory::{self, BYTES_PER_ELEMENT};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::ParkedId;
use crate::shard::rpc::InterShardMessage;
use crate::shard::rpc::fan_out::{FanOutPurpose, SubRequest};
use crate::shard::rpc::share::{Acknowledge, Given, Member, Reading, Refused, refused};

/// `ShareAcquireMode`: not one record more than asked for.
const RECORD_LIMIT: i8 = 1;
/// How long what is under way may take when the request's own time is up.
const PATIENCE: Duration = Duration::from_secs(40);
/// Most record bytes of one response, whatever the config says: its size must fit a frame.
const RESPONSE_BYTES_MAX: i32 = 1 << 30;

/// A request of a member that is not answered yet.
pub(crate) struct Parked {
    origin: RequestOrigin,
    member: Member,
    /// The session ends with the request.
    is_final: bool,
    /// What became of the acknowledgements so far.
    outcomes: Outcomes,
    /// Partitions whose acknowledgements are under way.
    unacknowledged: BTreeSet<PartitionId>,
    /// `None` for a ShareAcknowledge.
    fetch: Option<Fetch>,
    deadline: Monotonic,
}

/// The fetching part of a request.
struct Fetch {
    params: Params,
    /// The partitions of each shard, in the order in which they are visited.
    parts: Vec<(ShardId, Vec<PartitionId>)>,
    /// The visits that are still to be made in this round.
    visits: VecDeque<usize>,
    /// A shard is being visited.
    is_visiting: bool,
    /// What the visits of this round have brought.
    given: Vec<Given>,
    /// Errors of partitions that do not exist.
    missing: Vec<Given>,
    /// This round only looks how much there is.
    is_look: bool,
    /// A shard has something new since it was visited.
    has_news: bool,
    /// There is an answer, or there is nothing to fetch.
    is_done: bool,
}

#[derive(Clone, Copy)]
struct Params {
    bytes_min: u64,
    bytes_max: u64,
    records_max: i64,
    batch_size: i64,
    is_record_limit_strict: bool,
}

/// A ShareFetch that finds no room for a session: told so when its time is up, lest the client asks again at once.
pub(crate) struct TurnedAway {
    origin: RequestOrigin,
    error: ErrorCode,
}

pub(super) fn handle_fetch(
    apis: &mut Apis<'_>,
    origin: &RequestOrigin,
    request: &ShareFetchRequest,
    now: Now,
) {
    if let Err(error) = try_fetch(apis, origin, request, now) {
        response::refuse_fetch(apis.cx, origin, error);
    }
}

fn try_fetch(
    apis: &mut Apis<'_>,
    origin: &RequestOrigin,
    request: &ShareFetchRequest,
    now: Now,
) -> Result<(), Refused> {
    if !apis.cx.has_share_groups() {
        return Err(refused(ErrorCode::UNSUPPORTED_VERSION));
    }
    let version = origin.context.api_version;
    let member = request::member(request.group_id.as_deref(), request.member_id.as_deref())?;
    request::check_renewal(request, version)?;
    let said = request::of_fetch(request);
    let named = request.topics.iter().flat_map(|topic| {
        let id = TopicId(topic.topic_id);
        topic.partitions.iter().map(move |it| PartitionId { topic_id: id, partition: it.partition_index })
    });
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        let id = TopicId(topic.topic_id);
        topic.partitions.iter().map(move |partition| PartitionId { topic_id: id, partition: *partition })
    });
    let session = SessionRequest {
        member: member.clone(),
        epoch: request.share_session_epoch,
        connection: origin.request.connection,
        added: named.collect(),
        forgotten: forgotten.collect(),
        has_acknowledgements: !said.is_empty(),
    };
    let deadline = now.mono + Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let sessions_max = usize::try_from(apis.cx.config.share_groups.sessions_max).unwrap_or(0);
    let targets = match apis.state.share_sessions.fetch(session, sessions_max) {
        Ok(targets) => targets,
        Err(error @ ErrorCode::SHARE_SESSION_LIMIT_REACHED) => {
            let turned_away =
                Waiting::ShareTurnedAway(Box::new(TurnedAway { origin: origin.clone(), error }));
            apis.state.purgatory.park(turned_away, deadline, Some(origin.request.connection));
            return Ok(());
        }
        Err(error) => return Err(refused(error)),
    };
    if request.share_session_epoch == INITIAL_EPOCH {
        // The end of the member's previous session, on whichever shard, must not release its records.
        for other in apis.cx.other_shards() {
            apis.cx.rpc.send_to_shard(other, InterShardMessage::ShareSessionOpened(member.clone()));
        }
    }
    let is_renewal = version >= 2 && request.is_renew_ack;
    let targets = if is_renewal { Vec::new() } else { targets };
    // An incremental request is small, but it holds all partitions of its session while it waits.
    let parked_bytes = targets.len() * BYTES_PER_ELEMENT;
    let is_covered =
        parked_bytes <= apis.state.request_memory.reservation(origin.request).map_or(0, |held| held.amount());
    let may_wait = is_covered || request_memory::reserve(apis, origin, parked_bytes, now);
    let deadline = if may_wait { deadline } else { now.mono };
    let fetch = Fetch::new(apis.cx, request, targets);
    let parked = Parked {
        origin: origin.clone(),
        member,
        is_final: request.share_session_epoch == FINAL_EPOCH,
        outcomes: BTreeMap::new(),
        unacknowledged: BTreeSet::new(),
        fetch: Some(fetch),
        deadline,
    };
    begin(apis, parked, &said, is_renewal, now);
    Ok(())
}

pub(super) fn handle_acknowledge(
    apis: &mut Apis<'_>,
    origin: &RequestOrigin,
    request: &ShareAcknowledgeRequest,
    now: Now,
) {
    if let Err(error) = try_acknowledge(apis, origin, request, now) {
        response::refuse_acknowledge(apis.cx, origin, error);
    }
}

fn try_acknowledge(
    apis: &mut Apis<'_>,
    origin: &RequestOrigin,
    request: &ShareAcknowledgeRequest,
    now: Now,
) -> Result<(), Refused> {
    if !apis.cx.has_share_groups() {
        return Err(refused(ErrorCode::UNSUPPORTED_VERSION));
    }
    let member = request::member(request.group_id.as_deref(), request.member_id.as_deref())?;
    let epoch = request.share_session_epoch;
    apis.state.share_sessions.acknowledge(&member, epoch).map_err(refused)?;
    let parked = Parked {
        origin: origin.clone(),
        member,
        is_final: epoch == FINAL_EPOCH,
        outcomes: BTreeMap::new(),
        unacknowledged: BTreeSet::new(),
        fetch: None,
        deadline: now.mono + PATIENCE,
    };
    let is_renewal = origin.context.api_version >= 2 && request.is_renew_ack;
    begin(apis, parked, &request::of_acknowledge(request), is_renewal, now);
    Ok(())
}

/// Parks the request, and has its acknowledgements taken and its partitions read.
fn begin(
    apis: &mut Apis<'_>,
    mut parked: Parked,
    said: &BTreeMap<PartitionId, Batches>,
    is_renewal: bool,
    now: Now,
) {
    let mut acknowledged = Vec::new();
    for (id, batches) in said {
        let read = match exists(apis.cx, *id) {
            Ok(()) => request::read(batches, parked.origin.context.api_version, is_renewal),
            Err(error) => Err(error),
        };
        match read {
            Err(error) => drop(parked.outcomes.insert(*id, Some(refused(error)))),
            Ok(said) if said.is_empty() => drop(parked.outcomes.insert(*id, None)),
            Ok(said) => {
                acknowledged.push((*id, said));
                parked.unacknowledged.insert(*id);
            }
        }
    }
    let (member, is_final) = (parked.member.clone(), parked.is_final);
    let (deadline, connection) = (parked.deadline, Some(parked.origin.request.connection));
    let waiter = apis.state.purgatory.park(Waiting::Share(Box::new(parked)), deadline, connection);
    // One fan-out for each partition, so that a timeout fails only the partitions that have not completed.
    for (partition, acknowledgements) in acknowledged {
        let request = Acknowledge { member: member.clone(), partition, acknowledgements };
        let requests = vec![(apis.cx.owner(partition), SubRequest::ShareAcknowledge(request))];
        apis.cx.rpc.fan_out(FanOutPurpose::Delayed(waiter), requests);
    }
    if is_final {
        // Behind the acknowledgements, and whatever becomes of the connection: what they do not speak of is free.
        close_session(apis.cx, &member);
    }
    advance(apis, waiter, now);
}

fn exists(cx: &ShardContext, id: PartitionId) -> Result<(), ErrorCode> {
    let topic = cx.image.topics.by_id(id.topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    topic.partition(id.partition).map(drop).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

impl Fetch {
    fn new(cx: &ShardContext, request: &ShareFetchRequest, mut targets: Vec<PartitionId>) -> Self {
        // Each partition is first once in a while.
        if !targets.is_empty() {
            let turn = usize::try_from(request.share_session_epoch).unwrap_or(0) % targets.len();
            targets.rotate_left(turn);
        }
        let (mut parts, mut missing) = (Vec::<(ShardId, Vec<PartitionId>)>::new(), Vec::new());
        for id in targets {
            if let Err(error) = exists(cx, id) {
                let error = Some(refused(error));
                missing.push(Given {
                    partition: id,
                    error,
                    available: 0,
                    acquired: Vec::new(),
                    region: None,
                });
                continue;
            }
            let owner = cx.owner(id);
            match parts.iter_mut().find(|(shard, _)| *shard == owner) {
                Some((_, partitions)) => partitions.push(id),
                None => parts.push((owner, vec![id])),
            }
        }
        let bytes_max = request.max_bytes.min(cx.config.network.fetch_bytes_max).min(RESPONSE_BYTES_MAX);
        let bytes = |bytes: i32| u64::try_from(bytes).unwrap_or(0);
        let params = Params {
            bytes_min: bytes(request.min_bytes.min(bytes_max)),
            bytes_max: bytes(bytes_max),
            records_max: request.max_records.into(),
            batch_size: request.batch_size.into(),
            is_record_limit_strict: request.share_acquire_mode == RECORD_LIMIT,
        };
        let is_done = parts.is_empty() || params.records_max <= 0 || params.bytes_max == 0;
        let mut fetch = Self {
            params,
            parts,
            visits: VecDeque::new(),
            is_visiting: false,
            given: Vec::new(),
            missing,
            is_look: false,
            has_news: false,
            is_done,
        };
        fetch.begin_round(params.bytes_min > 1);
        fetch
    }

    /// Visits every shard once.
    fn begin_round(&mut self, is_look: bool) {
        self.is_look = is_look;
        self.has_news = false;
        self.given.clear();
        self.visits = (0..self.parts.len()).collect();
    }

    fn records_left(&self) -> i64 {
        let acquired = self.given.iter().flat_map(|given| &given.acquired);
        self.params.records_max - acquired.map(Acquired::count).sum::<i64>()
    }

    fn bytes(&self) -> u64 {
        self.given.iter().map(|given| given.available).sum()
    }

    /// What a round has come to. Returns whether there is anything more to do at once.
    fn end_round(&mut self, is_due: bool) -> bool {
        let has_error = self.given.iter().any(|given| given.error.is_some());
        if self.is_look && (has_error || is_due || self.bytes() >= self.params.bytes_min) {
            self.begin_round(false);
            return true;
        }
        if !self.is_look && (is_due || !self.given.is_empty()) {
            self.is_done = true;
            return false;
        }
        let has_news = self.has_news;
        if has_news {
            self.begin_round(self.params.bytes_min > 1);
        }
        has_news
    }
}

/// Does what can be done for a request: visits the next shard, waits, or answers.
fn advance(apis: &mut Apis<'_>, waiter: ParkedId, now: Now) {
    let own = apis.cx.id;
    loop {
        let Some(Waiting::Share(parked)) = apis.state.purgatory.get_mut(waiter) else { return };
        let Parked { fetch, member, deadline, .. } = &mut **parked;
        let Some(fetch) = fetch.as_mut().filter(|fetch| !fetch.is_done) else { break };
        if fetch.is_visiting {
            return;
        }
        let next = fetch.visits.pop_front().filter(|_| fetch.is_look || fetch.records_left() > 0);
        let Some((owner, targets)) = next.and_then(|index| fetch.parts.get(index)) else {
            if fetch.end_round(*deadline <= now.mono) {
                continue;
            }
            if fetch.is_done {
                break;
            }
            return;
        };
        let reading = Reading {
            from: own,
            waiter,
            member: member.clone(),
            is_look: fetch.is_look,
            records_max: fetch.records_left(),
            is_record_limit_strict: fetch.params.is_record_limit_strict,
            batch_size: fetch.params.batch_size,
            bytes_max: if fetch.is_look { fetch.params.bytes_min } else { fetch.params.bytes_max }
                .saturating_sub(fetch.bytes()),
            targets: targets.clone(),
            at: 0,
            given: Vec::new(),
        };
        let owner = *owner;
        fetch.is_visiting = true;
        return apis
            .cx
            .rpc
            .fan_out(FanOutPurpose::Delayed(waiter), vec![(owner, SubRequest::ShareRead(reading))]);
    }
    if let Some(Waiting::Share(parked)) = apis.state.purgatory.get_mut(waiter)
        && parked.unacknowledged.is_empty()
        && let Some(Waiting::Share(parked)) = apis.state.purgatory.take(waiter)
    {
        respond(apis.cx, *parked);
    }
}

/// A shard has read its partitions.
pub(crate) fn given(apis: &mut Apis<'_>, waiter: ParkedId, given: Vec<Given>, now: Now) {
    if let Some(Waiting::Share(parked)) = apis.state.purgatory.get_mut(waiter)
        && let Some(fetch) = &mut parked.fetch
    {
        fetch.is_visiting = false;
        fetch.given.extend(given);
        advance(apis, waiter, now);
    }
}

/// A shard that had nothing may have something.
pub(crate) fn news(apis: &mut Apis<'_>, waiter: ParkedId, now: Now) {
    if let Some(Waiting::Share(parked)) = apis.state.purgatory.get_mut(waiter)
        && let Some(fetch) = &mut parked.fetch
    {
        fetch.has_news = true;
        advance(apis, waiter, now);
    }
}

/// A partition's acknowledgements count, or do not.
pub(crate) fn acknowledged(
    apis: &mut Apis<'_>,
    waiter: ParkedId,
    partition: PartitionId,
    error: Option<Refused>,
    now: Now,
) {
    if let Some(Waiting::Share(parked)) = apis.state.purgatory.get_mut(waiter) {
        parked.outcomes.insert(partition, error);
        parked.unacknowledged.remove(&partition);
        advance(apis, waiter, now);
    }
}

/// The time of a request is up: what is under way ends first. Returns whether that is so, and the request waits on.
pub(crate) fn is_due(apis: &mut Apis<'_>, waiter: ParkedId, now: Now) -> bool {
    let is_stopping = apis.cx.is_stopping;
    let Some(Waiting::Share(parked)) = apis.state.purgatory.get_mut(waiter) else { return false };
    let has_had_patience = parked.deadline + PATIENCE <= now.mono;
    if is_stopping || has_had_patience || parked.fetch.is_none() {
        return false;
    }
    let until = parked.deadline + PATIENCE;
    apis.state.purgatory.set_deadline(waiter, until);
    advance(apis, waiter, now);
    true
}

/// Ends a ShareFetch's wait for records. Reads and acknowledgements in flight still complete.
pub(crate) fn end_wait(apis: &mut Apis<'_>, waiter: ParkedId, now: Now) {
    if let Some(Waiting::Share(parked)) = apis.state.purgatory.get_mut(waiter)
        && parked.fetch.is_some()
        && now.mono < parked.deadline
    {
        parked.deadline = now.mono;
        is_due(apis, waiter, now);
    }
}

/// Answers with what there is.
pub(crate) fn expire(cx: &mut ShardContext, parked: Parked) {
    respond(cx, parked);
}

/// Answers a ShareFetch for which there is no session.
pub(crate) fn turn_away(cx: &mut ShardContext, turned_away: &TurnedAway) {
    response::refuse_fetch(cx, &turned_away.origin, refused(turned_away.error));
}

fn respond(cx: &mut ShardContext, parked: Parked) {
    let Parked { origin, member, mut outcomes, unacknowledged, fetch, .. } = parked;
    // To say nothing of acknowledgements that are still under way would say that they count.
    outcomes.extend(unacknowledged.into_iter().map(|id| (id, Some(refused(ErrorCode::REQUEST_TIMED_OUT)))));
    match fetch {
        Some(mut fetch) => {
            fetch.given.append(&mut fetch.missing);
            response::send_fetched(cx, &origin, &member.group, fetch.given, outcomes);
        }
        None => response::send_acknowledged(cx, &origin, &member.group, outcomes),
    }
}

/// Makes every shard release the records of a member whose session has ended.
pub(crate) fn close_session(cx: &mut ShardContext, member: &Member) {
    for owner in cx.other_shards().chain([cx.id]) {
        cx.rpc.send_to_shard(owner, InterShardMessage::ShareSessionClosed(member.clone()));
    }
}
