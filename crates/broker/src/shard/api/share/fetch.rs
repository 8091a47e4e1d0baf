//! ShareFetch and ShareAcknowledge, on the shard of the member's connection.
//!
//! The shards that own the partitions are visited one after the other, so that a response does not exceed
//! `max_records`. If no records were acquired, the request waits until a shard reports new ones, or until
//! `max_wait_ms` elapses.
//! Source: Kafka `KafkaApis.handleShareFetchRequest`, `handleShareAcknowledgeRequest`, `DelayedShareFetch`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ottla_coordinator::share_partition::Acquired;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use ottla_protocol::messages::share_fetch_request::ShareFetchRequest;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{PartitionId, TopicId};

use super::request::{self, Batches, RECORD_LIMIT};
use super::response::{self, Outcomes};
use super::sessions::{FINAL_EPOCH, INITIAL_EPOCH, SessionRequest};
use crate::request::{RequestContext, RequestOrigin, ShardId};
use crate::security::operations::AclOperation;
use crate::shard::api::Apis;
use crate::shard::api::delayed::DelayedOperation;
use crate::shard::api::request_memory::{self, BYTES_PER_ELEMENT};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::rpc::InterShardMessage;
use crate::shard::rpc::fan_out::{FanOutPurpose, SubRequest};
use crate::shard::rpc::share::{
    Acknowledge, AcquiredPartition, Member, ShareError, ShareReadRequest, share_error,
};

/// Maximum time that reads and acknowledgements in flight may take after the request's deadline.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(40);
/// Maximum record bytes in one response, regardless of the config: the response must fit into a frame.
const RESPONSE_BYTES_MAX: i32 = 1 << 30;

/// A delayed ShareFetch or ShareAcknowledge.
pub(crate) struct DelayedShareFetch {
    origin: RequestOrigin,
    member: Member,
    /// Set if the request closes its session.
    is_final: bool,
    /// The results of the acknowledgements that have completed.
    outcomes: Outcomes,
    /// Partitions whose acknowledgements are in flight.
    unacknowledged: BTreeSet<PartitionId>,
    /// `None` for a ShareAcknowledge.
    fetch: Option<Fetch>,
    /// The end of a ShareFetch's wait for records, or the timeout of a ShareAcknowledge.
    deadline: Monotonic,
}

/// The fetching part of a request.
struct Fetch {
    params: Params,
    /// The partitions of each shard, in the order in which they are visited.
    parts: Vec<(ShardId, Vec<PartitionId>)>,
    /// Indexes in `parts` of the shards that remain to be visited in this round.
    visits: VecDeque<usize>,
    /// Set while a shard's read is in flight.
    is_visiting: bool,
    /// The results of this round's visits.
    results: Vec<AcquiredPartition>,
    /// Errors of partitions that do not exist or are denied.
    missing: Vec<AcquiredPartition>,
    /// Partitions that the response lists even without a result.
    listed: Vec<PartitionId>,
    /// Set if this round only measures the available bytes, without acquiring records.
    is_probe: bool,
    /// Set if a shard has reported new records since the round began.
    has_new_records: bool,
    /// Set if the fetch has its result, or has nothing to fetch.
    is_done: bool,
}

/// The limits of a ShareFetch, after those of the broker and of the client's quota were applied.
#[derive(Clone, Copy)]
struct Params {
    bytes_min: u64,
    bytes_max: u64,
    records_max: i64,
    batch_size: i64,
    is_record_limit_strict: bool,
}

/// A ShareFetch that exceeds the session limit. Its error is delayed by `max_wait_ms`, so that the client
/// does not retry at once.
pub(crate) struct SessionLimitRejection {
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
        response::reject_fetch(apis.cx, origin, error);
    }
}

/// Updates the member's share session, and starts the acknowledgements and the reads of a ShareFetch.
///
/// Errors: share groups are disabled, the request is invalid or denied, or it does not match its session.
fn try_fetch(
    apis: &mut Apis<'_>,
    origin: &RequestOrigin,
    request: &ShareFetchRequest,
    now: Now,
) -> Result<(), ShareError> {
    if !apis.cx.has_share_groups() {
        return Err(share_error(ErrorCode::UNSUPPORTED_VERSION));
    }

    let version = origin.context.api_version;
    let access = apis.cx.access(&origin.context);
    let member = request::member(access, request.group_id.as_deref(), request.member_id.as_deref())?;
    request::check_fetch(request, version)?;

    let batches_by_partition = request::of_fetch(request);
    let added = request.topics.iter().flat_map(|topic| {
        let id = TopicId(topic.topic_id);
        topic
            .partitions
            .iter()
            .map(move |partition| PartitionId { topic_id: id, partition: partition.partition_index })
    });
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        let id = TopicId(topic.topic_id);
        topic.partitions.iter().map(move |partition| PartitionId { topic_id: id, partition: *partition })
    });
    let tenant = apis.cx.tenant(&origin.context);
    let session = SessionRequest {
        tenant: tenant.clone(),
        member: member.clone(),
        epoch: request.share_session_epoch,
        connection: origin.request.connection,
        added: added.collect(),
        forgotten: forgotten.collect(),
        has_acknowledgements: !batches_by_partition.is_empty(),
    };

    let deadline = now.mono + Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let sessions_max = usize::try_from(apis.cx.config.share_groups.sessions_max).unwrap_or(0);
    let had_session =
        request.share_session_epoch == INITIAL_EPOCH && apis.state.share_sessions.contains(&member);
    let targets = match apis.state.share_sessions.fetch(session, sessions_max) {
        Ok(targets) => targets,
        Err(error @ ErrorCode::SHARE_SESSION_LIMIT_REACHED) => {
            // The previous session has ended without a successor. No connection is bound to the member's
            // records anymore, so they are released here, as after an eviction.
            if had_session {
                close_session(apis.cx, &member);
            }

            // The error is delayed, so that the client does not retry at once.
            let rejection = DelayedOperation::ShareSessionLimit(Box::new(SessionLimitRejection {
                origin: origin.clone(),
                error,
            }));
            apis.state.purgatory.park(rejection, deadline, Some(origin.request.connection));
            return Ok(());
        }
        Err(error) => return Err(share_error(error)),
    };

    if request.share_session_epoch == INITIAL_EPOCH {
        // The member may have a previous session on another shard, which must forget it. Otherwise the end of
        // that session would release the records that the member acquires in this one.
        for other in apis.cx.other_shards() {
            apis.cx.rpc.send_to_shard(other, InterShardMessage::ShareSessionOpened(member.clone()));
        }
    }

    // A request that renews locks fetches nothing.
    let is_renewal = version >= 2 && request.is_renew_ack;
    let targets = if is_renewal { Vec::new() } else { targets };

    // An incremental request is small, but it holds all partitions of its session while it waits. Without the
    // memory for them, it does not wait.
    let delayed_bytes = targets.len() * BYTES_PER_ELEMENT;
    let is_covered = delayed_bytes
        <= apis.state.request_memory.reservation(origin.request).map_or(0, |held| held.amount());
    let may_wait = is_covered || request_memory::reserve(apis, origin.request, &tenant, delayed_bytes, now);
    let deadline = if may_wait { deadline } else { now.mono };

    let quota_bytes_max = apis.state.metered.fetch_bytes_max(apis.cx, origin.request);
    let fetch = Fetch::new(apis.cx, &origin.context, request, quota_bytes_max, targets);
    let delayed = DelayedShareFetch {
        origin: origin.clone(),
        member,
        is_final: request.share_session_epoch == FINAL_EPOCH,
        outcomes: BTreeMap::new(),
        unacknowledged: BTreeSet::new(),
        fetch: Some(fetch),
        deadline,
    };

    begin(apis, delayed, &batches_by_partition, is_renewal, now);
    Ok(())
}

pub(super) fn handle_acknowledge(
    apis: &mut Apis<'_>,
    origin: &RequestOrigin,
    request: &ShareAcknowledgeRequest,
    now: Now,
) {
    if let Err(error) = try_acknowledge(apis, origin, request, now) {
        response::reject_acknowledge(apis.cx, origin, error);
    }
}

/// Updates the member's share session, and starts the acknowledgements of a ShareAcknowledge.
///
/// Errors: share groups are disabled, the request is invalid or denied, or it does not match its session.
fn try_acknowledge(
    apis: &mut Apis<'_>,
    origin: &RequestOrigin,
    request: &ShareAcknowledgeRequest,
    now: Now,
) -> Result<(), ShareError> {
    if !apis.cx.has_share_groups() {
        return Err(share_error(ErrorCode::UNSUPPORTED_VERSION));
    }

    let access = apis.cx.access(&origin.context);
    let member = request::member(access, request.group_id.as_deref(), request.member_id.as_deref())?;
    let epoch = request.share_session_epoch;
    apis.state.share_sessions.acknowledge(&member, origin.request.connection, epoch).map_err(share_error)?;

    let delayed = DelayedShareFetch {
        origin: origin.clone(),
        member,
        is_final: epoch == FINAL_EPOCH,
        outcomes: BTreeMap::new(),
        unacknowledged: BTreeSet::new(),
        fetch: None,
        deadline: now.mono + IN_FLIGHT_TIMEOUT,
    };
    let is_renewal = origin.context.api_version >= 2 && request.is_renew_ack;
    begin(apis, delayed, &request::of_acknowledge(request), is_renewal, now);
    Ok(())
}

/// Adds the request to the purgatory, and starts its acknowledgements and reads.
fn begin(
    apis: &mut Apis<'_>,
    mut delayed: DelayedShareFetch,
    batches_by_partition: &BTreeMap<PartitionId, Batches>,
    is_renewal: bool,
    now: Now,
) {
    // A partition whose acknowledgements are invalid or empty has its outcome at once.
    let mut acknowledged = Vec::new();
    for (id, batches) in batches_by_partition {
        let read = match may_read(apis.cx, &delayed.origin.context, *id) {
            Ok(()) => request::read(batches, delayed.origin.context.api_version, is_renewal),
            Err(error) => Err(error),
        };
        match read {
            Err(error) => {
                delayed.outcomes.insert(*id, Some(share_error(error)));
            }
            Ok(valid) if valid.is_empty() => {
                delayed.outcomes.insert(*id, None);
            }
            Ok(valid) => {
                acknowledged.push((*id, valid));
                delayed.unacknowledged.insert(*id);
            }
        }
    }

    let member = delayed.member.clone();
    let is_final = delayed.is_final;
    let deadline = delayed.deadline;
    let connection = Some(delayed.origin.request.connection);
    let waiter = apis.state.purgatory.park(DelayedOperation::Share(Box::new(delayed)), deadline, connection);

    // One fan-out for each partition, so that a timeout fails only the partitions that have not completed.
    for (partition, acknowledgements) in acknowledged {
        let request = Acknowledge { member: member.clone(), partition, acknowledgements };
        let requests = vec![(apis.cx.owner(partition), SubRequest::ShareAcknowledge(request))];
        apis.cx.rpc.fan_out(FanOutPurpose::Delayed(waiter), requests);
    }

    if is_final {
        // Closing the session releases the unacknowledged records, so it must follow the acknowledgements. It
        // is sent now, so that it also happens if the connection closes.
        close_session(apis.cx, &member);
    }

    advance(apis, waiter, now);
}

/// Errors: the partition does not exist, or the client may not read its topic.
fn may_read(cx: &ShardContext, context: &RequestContext, id: PartitionId) -> Result<(), ErrorCode> {
    let topic = cx.image.topics.by_id(id.topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    cx.access(context).check_topic(AclOperation::Read, &topic.name)?;
    topic.partition(id.partition).map(drop).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

impl Fetch {
    /// Groups the session's partitions, `targets`, by shard, and starts the first round.
    fn new(
        cx: &ShardContext,
        context: &RequestContext,
        request: &ShareFetchRequest,
        quota_bytes_max: i32,
        targets: Vec<PartitionId>,
    ) -> Self {
        let mut parts = Vec::<(ShardId, Vec<PartitionId>)>::new();
        let mut missing = Vec::new();
        for id in targets {
            if let Err(error) = may_read(cx, context, id) {
                let error = Some(share_error(error));
                missing.push(AcquiredPartition {
                    partition: id,
                    error,
                    available: 0,
                    acquired: Vec::new(),
                    region: None,
                });
                continue;
            }

            // The consumer counts as a reader here, because the response omits a topic without records.
            cx.count_reader(context, id.topic_id, 0);

            let owner = cx.owner(id);
            match parts.iter_mut().find(|(shard, _)| *shard == owner) {
                Some((_, partitions)) => partitions.push(id),
                None => parts.push((owner, vec![id])),
            }
        }

        let bytes_max = request.max_bytes.min(cx.config.network.fetch_bytes_max).min(RESPONSE_BYTES_MAX);
        let bytes_max = bytes_max.min(quota_bytes_max);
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
            results: Vec::new(),
            missing,
            listed: Vec::new(),
            is_probe: false,
            has_new_records: false,
            is_done,
        };

        // Acquired records are locked for this member. So with a minimum size, a probe first checks that
        // there are enough of them.
        fetch.begin_round(params.bytes_min > 1);
        fetch
    }

    /// Starts a round, which visits every shard once.
    fn begin_round(&mut self, is_probe: bool) {
        self.is_probe = is_probe;
        self.has_new_records = false;
        self.results.clear();
        self.visits = (0..self.parts.len()).collect();
    }

    /// Returns the number of records that this round may still acquire.
    fn records_left(&self) -> i64 {
        let acquired = self.results.iter().flat_map(|results| &results.acquired);
        self.params.records_max - acquired.map(Acquired::count).sum::<i64>()
    }

    /// Returns the bytes that this round has found so far.
    fn bytes(&self) -> u64 {
        self.results.iter().map(|results| results.available).sum()
    }

    /// Evaluates a finished round. Returns `true` if another round has begun.
    fn end_round(&mut self, is_due: bool) -> bool {
        let has_error = self.results.iter().any(|results| results.error.is_some());

        // A probe that has found enough, or that cannot wait, is followed by the round that acquires the
        // records.
        if self.is_probe && (has_error || is_due || self.bytes() >= self.params.bytes_min) {
            self.begin_round(false);
            return true;
        }

        if !self.is_probe && (is_due || !self.results.is_empty()) {
            self.is_done = true;
            return false;
        }

        // The round has found too little. The fetch waits, unless records have arrived in the meantime.
        let has_new_records = self.has_new_records;
        if has_new_records {
            self.begin_round(self.params.bytes_min > 1);
        }
        has_new_records
    }
}

/// Advances a request: visits the next shard, waits, or responds. The response waits for both the fetch and
/// the acknowledgements.
fn advance(apis: &mut Apis<'_>, waiter: DelayedOperationId, now: Now) {
    let own = apis.cx.id;
    loop {
        let Some(DelayedOperation::Share(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
        let DelayedShareFetch { fetch, member, deadline, .. } = &mut **delayed;
        let Some(fetch) = fetch.as_mut().filter(|fetch| !fetch.is_done) else { break };
        if fetch.is_visiting {
            return;
        }

        // The round ends after its last shard, or as soon as it has acquired `max_records`.
        let next = fetch.visits.pop_front();
        let next = if fetch.is_probe || fetch.records_left() > 0 { next } else { None };
        let Some((owner, targets)) = next.and_then(|index| fetch.parts.get(index)) else {
            if fetch.end_round(*deadline <= now.mono) {
                continue;
            }
            if fetch.is_done {
                break;
            }
            return;
        };

        let bytes_wanted = if fetch.is_probe { fetch.params.bytes_min } else { fetch.params.bytes_max };
        let reading = ShareReadRequest {
            from: own,
            waiter,
            member: member.clone(),
            is_probe: fetch.is_probe,
            records_max: fetch.records_left(),
            is_record_limit_strict: fetch.params.is_record_limit_strict,
            batch_size: fetch.params.batch_size,
            bytes_max: bytes_wanted.saturating_sub(fetch.bytes()),
            targets: targets.clone(),
            next_target: 0,
            remote: None,
            results: Vec::new(),
        };
        let requests = vec![(*owner, SubRequest::ShareRead(reading))];
        fetch.is_visiting = true;
        apis.cx.rpc.fan_out(FanOutPurpose::Delayed(waiter), requests);
        return;
    }

    if let Some(DelayedOperation::Share(delayed)) = apis.state.purgatory.get_mut(waiter)
        && delayed.unacknowledged.is_empty()
        && let Some(DelayedOperation::Share(mut delayed)) = apis.state.purgatory.take(waiter)
    {
        if let Some(fetch) = &mut delayed.fetch {
            fetch.results.append(&mut fetch.missing);
            let read: Vec<PartitionId> = fetch.parts.iter().flat_map(|(_, ids)| ids).copied().collect();
            fetch.listed = apis.state.share_sessions.complete_fetch(&delayed.member, &read, &fetch.results);
        }
        respond(apis.cx, *delayed);
    }
}

/// Handles the result of a shard's read.
pub(crate) fn on_read(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    results: Vec<AcquiredPartition>,
    now: Now,
) {
    if let Some(DelayedOperation::Share(delayed)) = apis.state.purgatory.get_mut(waiter)
        && let Some(fetch) = &mut delayed.fetch
    {
        fetch.is_visiting = false;
        fetch.results.extend(results);
        advance(apis, waiter, now);
    }
}

/// Handles a shard's notification that it may have records now.
pub(crate) fn on_records_available(apis: &mut Apis<'_>, waiter: DelayedOperationId, now: Now) {
    if let Some(DelayedOperation::Share(delayed)) = apis.state.purgatory.get_mut(waiter)
        && let Some(fetch) = &mut delayed.fetch
    {
        fetch.has_new_records = true;
        advance(apis, waiter, now);
    }
}

/// Handles the result of a partition's acknowledgements.
pub(crate) fn acknowledged(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    partition: PartitionId,
    error: Option<ShareError>,
    now: Now,
) {
    if let Some(DelayedOperation::Share(delayed)) = apis.state.purgatory.get_mut(waiter) {
        delayed.outcomes.insert(partition, error);
        delayed.unacknowledged.remove(&partition);
        advance(apis, waiter, now);
    }
}

/// Handles the deadline of a ShareFetch. Returns `true` if the request may first complete its reads and
/// acknowledgements in flight, and `false` if it must expire.
pub(crate) fn is_due(apis: &mut Apis<'_>, waiter: DelayedOperationId, now: Now) -> bool {
    let is_stopping = apis.cx.is_stopping;
    let Some(DelayedOperation::Share(delayed)) = apis.state.purgatory.get_mut(waiter) else { return false };
    let has_timed_out = delayed.deadline + IN_FLIGHT_TIMEOUT <= now.mono;
    if is_stopping || has_timed_out || delayed.fetch.is_none() {
        return false;
    }

    let until = delayed.deadline + IN_FLIGHT_TIMEOUT;
    apis.state.purgatory.set_deadline(waiter, until);
    advance(apis, waiter, now);
    true
}

/// Ends a ShareFetch's wait for records. Reads and acknowledgements in flight still complete.
pub(crate) fn end_wait(apis: &mut Apis<'_>, waiter: DelayedOperationId, now: Now) {
    if let Some(DelayedOperation::Share(delayed)) = apis.state.purgatory.get_mut(waiter)
        && delayed.fetch.is_some()
        && now.mono < delayed.deadline
    {
        delayed.deadline = now.mono;
        is_due(apis, waiter, now);
    }
}

/// Shortens a ShareFetch's wait for records so that it ends at `deadline`, unless it ends earlier already.
pub(crate) fn limit_wait(apis: &mut Apis<'_>, waiter: DelayedOperationId, deadline: Monotonic) {
    if let Some(DelayedOperation::Share(delayed)) = apis.state.purgatory.get_mut(waiter)
        && delayed.fetch.is_some()
        && deadline < delayed.deadline
    {
        delayed.deadline = deadline;
        apis.state.purgatory.set_deadline(waiter, deadline);
    }
}

/// Ends the wait of a ShareFetch whose client may no longer read its group or one of its partitions.
pub(crate) fn end_if_revoked(apis: &mut Apis<'_>, waiter: DelayedOperationId, now: Now) {
    let Some(DelayedOperation::Share(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    let context = &delayed.origin.context;
    let mut partitions = delayed.fetch.iter().flat_map(|fetch| &fetch.parts).flat_map(|(_, ids)| ids);
    if apis.cx.access(context).check_group(AclOperation::Read, &delayed.member.group).is_err()
        || partitions.any(|id| may_read(apis.cx, context, *id).is_err())
    {
        end_wait(apis, waiter, now);
    }
}

/// Responds with the results so far.
pub(crate) fn expire(cx: &mut ShardContext, delayed: DelayedShareFetch) {
    respond(cx, delayed);
}

/// Sends the delayed error of a ShareFetch that exceeded the session limit.
pub(crate) fn reject_session(cx: &mut ShardContext, rejection: &SessionLimitRejection) {
    response::reject_fetch(cx, &rejection.origin, share_error(rejection.error));
}

fn respond(cx: &mut ShardContext, delayed: DelayedShareFetch) {
    let DelayedShareFetch { origin, member, mut outcomes, unacknowledged, fetch, .. } = delayed;

    // Omitting acknowledgements that are still in flight would report them as successful.
    outcomes
        .extend(unacknowledged.into_iter().map(|id| (id, Some(share_error(ErrorCode::REQUEST_TIMED_OUT)))));

    match fetch {
        Some(mut fetch) => {
            fetch.results.append(&mut fetch.missing);
            response::send_fetched(cx, &origin, &member.group, &fetch.listed, fetch.results, outcomes);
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
