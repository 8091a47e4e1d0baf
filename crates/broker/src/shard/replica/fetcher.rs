//! Replica fetcher: the state of the partitions that a shard fetches from one leader. It builds each Fetch
//! request, and backs off after errors.
//!
//! ```text
//!   follow ──► ready ──► sent in a Fetch  ──► response ──► processed: ready at the new log end offset
//!                ▲                               ├─ error ──► backoff ──► ready
//!                └── bounds known ◄── ListOffsets ◄── out of range
//! ```
//! One request is in flight at a time. It lists only the changes since the last one (a fetch session,
//! KIP-227). The fetcher has no access to logs: the caller provides their end offsets, and appends the
//! fetched records.
//!
//! The leader may hold a request for `replica.fetch.wait.max.ms`. If a partition becomes ready meanwhile, the
//! fetcher interrupts that long poll (docs/design/structure.md#request-order).
//!
//! A leader does not end a long poll for a new high watermark. While consumers of this follower wait for one,
//! the fetcher therefore asks for a short wait (docs/design/structure.md#follower-fetches).
//! Source: Kafka `AbstractFetcherThread`, `FetchSessionHandler`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_metadata::config::ReplicationConfig;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{
    FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, ReplicaState,
};
use ottla_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};

use super::fetch_size::FetchSize;

/// First backoff after a failed request. It doubles with each failure, up to `replica.fetch.backoff.ms`.
const FAILURE_BACKOFF_MIN: Duration = Duration::from_millis(50);
/// First backoff of a partition that the leader has rejected; it doubles likewise. A leader often applies the
/// metadata of a new topic or epoch a moment after its follower, and its first writes wait for the retry.
const REJECTION_BACKOFF_MIN: Duration = Duration::from_millis(2);
/// First wait of a request while consumers wait for the high watermark: about the time in which the other
/// followers fetch the same records. It doubles with each request that does not bring new records.
const WATERMARK_WAIT_MIN: Duration = Duration::from_millis(1);

/// The state of a follower's log that a Fetch reports to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The log end offset, from which the leader returns records.
    pub offset: Offset,
    /// The leader epoch of the last record.
    pub last_epoch: LeaderEpoch,
    /// The log start offset that would survive a crash.
    pub log_start: Offset,
}

/// The readiness of a partition for the next request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// The partition can be fetched from this position.
    At(Position),
    /// The log is unusable for now.
    Unusable,
    /// The replica is throttled, and the quota is exhausted until this time.
    Throttled(Monotonic),
    /// The log must be flushed before the leader may count it. The caller then calls [`Fetcher::on_flushed`].
    Flushing,
    /// A job has the log. That may take long, so the request does not wait for this partition. The caller
    /// calls [`Fetcher::on_flushed`] when the job has ended.
    InJob,
}

/// The next action for a partition after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Continue fetching from the log end offset.
    Fetch,
    /// Back off for `replica.fetch.backoff.ms`.
    Wait,
    /// The leader rejected the fetch, perhaps because it has not learned of its election yet. Retry with
    /// exponential backoff.
    Retry,
    /// The fetch offset is out of range: request the leader's log start and end offsets.
    RequestBounds,
    /// The log of a tiered partition may restart after a remote segment; see `PausedFollower::is_optional`.
    Pause { is_optional: bool },
    /// Remove the partition, because its log is gone.
    Forget,
}

/// The state of one partition in the fetcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The partition may be fetched.
    Ready,
    /// Backing off until this time.
    Waiting(Monotonic),
    /// The caller is requesting the leader's log start and end offsets.
    AwaitsBounds,
    /// Omitted from requests until the log is flushed, or has returned from a job.
    AwaitsFlush,
}

/// A partition that the fetcher follows.
#[derive(Debug)]
struct Followed {
    /// The leader epoch in which the partition is followed. Every fetch sends it, for the leader to check.
    leader_epoch: LeaderEpoch,
    state: State,
    /// The position that was last sent to the leader, if the session has the partition.
    sent_position: Option<Position>,
    /// Number of consecutive rejected fetches.
    rejections: u32,
    /// The number of the last request that has returned records for the partition, or 0.
    served_by: u64,
}

/// A partition whose entry in the session may have to change with the next request.
struct Change {
    id: PartitionId,
    /// `None` if the partition is already waiting, so that its log was not examined.
    readiness: Option<Readiness>,
}

/// The part of a response that concerns one partition.
pub(crate) struct Fetched {
    pub id: PartitionId,
    /// The position from which the leader has read.
    pub position: Position,
    pub data: PartitionData,
}

/// The fetcher of one shard from one leader.
#[derive(Debug)]
pub(crate) struct Fetcher {
    partitions: BTreeMap<PartitionId, Followed>,
    /// Partitions whose position may have to be sent to the leader.
    changed: BTreeSet<PartitionId>,
    /// Partitions that must be removed from the session.
    forgotten: BTreeSet<PartitionId>,
    /// The id that the leader has given to the fetch session, or 0 if there is none.
    session_id: i32,
    /// Epoch of the next request; 0 begins a session.
    session_epoch: i32,
    /// The number of the request in flight.
    in_flight: Option<u64>,
    /// Set once the request in flight has been interrupted.
    is_interrupted: bool,
    /// Number of requests so far, which is also the number of the latest one.
    requests: u64,
    /// The time of the latest request.
    sent_at: Monotonic,
    size: FetchSize,
    /// The earliest time of the next request.
    not_before: Monotonic,
    /// Number of consecutive requests that have failed as a whole.
    failures: u32,
    /// The earliest end of a partition's backoff.
    next_wake: Monotonic,
    /// The next time at which there may be a request to send.
    next_poll: Monotonic,
    /// Partitions for whose flushes the next request is postponed. If it were sent without them, the leader
    /// could hold it for `replica.fetch.wait.max.ms`. Until then the leader would not learn that these
    /// partitions are flushed, and their acknowledgements would be delayed.
    flushing: BTreeSet<PartitionId>,
    /// The time at which a postponed request is sent in any case.
    flush_deadline: Option<Monotonic>,
    /// Partitions whose consumers wait for records that the log has, but that are above its high watermark.
    awaited: BTreeSet<PartitionId>,
    /// The wait of the next request, if any partition is awaited.
    watermark_wait: Duration,
    /// The time at which the leader ends the wait of the request in flight.
    wait_ends_at: Monotonic,
    /// The time at which that request is interrupted for an awaited partition.
    interrupt_at: Monotonic,
}

/// The identity of the fetching broker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity {
    pub broker: BrokerId,
    pub epoch: BrokerEpoch,
}

impl Fetcher {
    pub fn new() -> Self {
        Self {
            partitions: BTreeMap::new(),
            changed: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            session_id: 0,
            session_epoch: 0,
            in_flight: None,
            is_interrupted: false,
            requests: 0,
            sent_at: Monotonic(0),
            size: FetchSize::default(),
            not_before: Monotonic(0),
            failures: 0,
            next_wake: Monotonic::NEVER,
            next_poll: Monotonic::NEVER,
            flushing: BTreeSet::new(),
            flush_deadline: None,
            awaited: BTreeSet::new(),
            watermark_wait: WATERMARK_WAIT_MIN,
            wait_ends_at: Monotonic(0),
            interrupt_at: Monotonic::NEVER,
        }
    }

    /// Begins to fetch a partition, or continues in a new leader epoch. Its part of a response in flight is
    /// ignored.
    pub fn follow(&mut self, id: PartitionId, leader_epoch: LeaderEpoch) {
        self.forget(id);
        self.partitions.insert(
            id,
            Followed { leader_epoch, state: State::Ready, sent_position: None, rejections: 0, served_by: 0 },
        );
        self.changed.insert(id);

        // A new epoch shows that the leader is alive, so end the backoff.
        self.not_before = Monotonic(0);
        self.next_poll = Monotonic(0);
    }

    /// Stops fetching a partition.
    pub fn forget(&mut self, id: PartitionId) {
        self.changed.remove(&id);
        self.awaited.remove(&id);
        if self.flushing.remove(&id) {
            self.next_poll = Monotonic(0);
        }
        if self.partitions.remove(&id).is_some_and(|followed| followed.sent_position.is_some()) {
            self.forgotten.insert(id);
        }
    }

    /// Handles the end of a partition's flush: the next request reports its position.
    pub fn on_flushed(&mut self, id: PartitionId) {
        let Some(followed) = self.partitions.get_mut(&id) else { return };
        if followed.state == State::AwaitsFlush {
            followed.state = State::Ready;
        }

        // The next request may have been postponed for this flush and others. It is due after the last one.
        self.changed.insert(id);
        self.flushing.remove(&id);
        if self.flushing.is_empty() {
            self.next_poll = Monotonic(0);
        }
    }

    /// Returns the partitions that the leader has in the session.
    pub fn in_session(&self) -> Vec<PartitionId> {
        let sent = self.partitions.iter().filter(|(_, followed)| followed.sent_position.is_some());
        sent.map(|(id, _)| *id).collect()
    }

    /// Makes the next request check the readiness of `ids`, although their logs have not changed.
    pub fn recheck(&mut self, ids: Vec<PartitionId>) {
        self.changed.extend(ids);
    }

    /// Records that a consumer waits for a higher high watermark of the partition.
    pub fn await_high_watermark(&mut self, id: PartitionId, now: Monotonic) {
        if !self.partitions.contains_key(&id) || !self.awaited.insert(id) {
            return;
        }
        self.watermark_wait = WATERMARK_WAIT_MIN;

        // The request in flight may be a long poll, which must be interrupted unless it is about to end. The
        // interruption is delayed a little: under load the response arrives first, and makes it unnecessary.
        if self.wait_ends_at > now + 2 * WATERMARK_WAIT_MIN {
            self.interrupt_at = self.interrupt_at.min(now + WATERMARK_WAIT_MIN);
        }
    }

    /// Records that the partition has new records or a complete high watermark. Its consumers must then
    /// [await](Self::await_high_watermark) it again.
    pub fn end_watermark_wait(&mut self, id: PartitionId) {
        self.awaited.remove(&id);
    }

    /// Returns `true` if the fetcher has no partitions.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Returns `true` if a request is in flight. Changes are sent after its response.
    pub fn is_busy(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Returns the next time at which the caller must [interrupt](Self::interrupt) the request in flight or,
    /// without one, call [`Self::poll_request`].
    pub fn deadline(&self) -> Monotonic {
        match self.in_flight {
            None => self.next_poll,
            Some(_) if self.is_interrupted => Monotonic::NEVER,
            Some(_) if self.changed.is_empty() => self.next_wake.min(self.interrupt_at),
            Some(_) => Monotonic(0),
        }
    }

    /// Marks the request in flight as interrupted. Returns `false` if there is none, or if it already is.
    pub fn interrupt(&mut self) -> bool {
        self.in_flight.is_some() && !std::mem::replace(&mut self.is_interrupted, true)
    }

    /// Backs off because the leader's address is unknown.
    pub fn back_off(&mut self, config: &ReplicationConfig, now: Monotonic) {
        self.next_poll = now + backoff(config);
    }

    /// Returns the next request and its number, if one is due. `readiness_of` is called for each ready
    /// partition that has changed. A partition for which it returns no position is left out of the session.
    pub fn poll_request(
        &mut self,
        identity: Identity,
        config: &ReplicationConfig,
        now: Monotonic,
        mut readiness_of: impl FnMut(PartitionId) -> Readiness,
    ) -> Option<(u64, FetchRequest)> {
        if self.in_flight.is_some() || self.next_poll > now {
            return None;
        }
        if self.not_before > now {
            self.next_poll = self.not_before;
            return None;
        }

        if self.next_wake <= now {
            self.wake(now);
        }

        // A request that begins a session lists every partition, because the leader knows none of them.
        if self.session_epoch == 0 {
            self.changed.extend(self.partitions.keys());
            self.forgotten.clear();
            self.partitions.values_mut().for_each(|followed| followed.sent_position = None);
        }

        let mut changes = Vec::with_capacity(self.changed.len());
        for &id in &self.changed {
            let is_ready = self.partitions.get(&id).is_some_and(|followed| followed.state == State::Ready);
            let readiness = if is_ready { Some(readiness_of(id)) } else { None };
            changes.push(Change { id, readiness });
        }
        if self.waits_for_flushes(&changes, config, now) {
            return None;
        }

        self.changed.clear();
        let topics = self.update_session(changes, config, now);

        // With an empty session there is nothing to fetch, until the backoff of a partition ends.
        if !self.partitions.values().any(|followed| followed.sent_position.is_some()) {
            self.next_poll = self.next_wake;
            return None;
        }

        let request = FetchRequest {
            replica_id: identity.broker.0,
            replica_state: ReplicaState { replica_id: identity.broker.0, replica_epoch: identity.epoch.0 },
            max_wait_ms: self.begin_wait(config, now),
            min_bytes: config.fetch_bytes_min,
            max_bytes: config.fetch_response_bytes_max,
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            topics,
            forgotten_topics_data: self.take_forgotten(),
            ..FetchRequest::default()
        };

        self.requests += 1;
        self.sent_at = now;
        self.in_flight = Some(self.requests);
        self.is_interrupted = false;
        Some((self.requests, request))
    }

    /// Applies `changes` to the session, and returns the partitions whose position the leader does not know
    /// yet. A partition that cannot be fetched leaves the session.
    fn update_session(
        &mut self,
        mut changes: Vec<Change>,
        config: &ReplicationConfig,
        now: Monotonic,
    ) -> Vec<FetchTopic> {
        // The leader fills a response in the order in which the partitions have joined the session. They join
        // it again after each throttle time, and with each request if the leader keeps no session. So those
        // that have had no records for the longest time go first.
        changes
            .sort_by_cached_key(|change| self.partitions.get(&change.id).map(|followed| followed.served_by));

        let mut topics = Vec::<FetchTopic>::new();
        for Change { id, readiness } in changes {
            let Some(followed) = self.partitions.get_mut(&id) else { continue };

            match readiness {
                Some(Readiness::At(position)) => {
                    self.forgotten.remove(&id);
                    if followed.sent_position != Some(position) {
                        followed.sent_position = Some(position);
                        let bytes_max = self.size.bytes(config);
                        let fetch_partition = partition(id, followed.leader_epoch, position, bytes_max);
                        match topics.last_mut() {
                            Some(topic) if topic.topic_id == id.topic_id.0 => {
                                topic.partitions.push(fetch_partition)
                            }
                            _ => topics.push(FetchTopic {
                                topic_id: id.topic_id.0,
                                partitions: vec![fetch_partition],
                                ..FetchTopic::default()
                            }),
                        }
                    }
                    continue;
                }
                Some(Readiness::Flushing | Readiness::InJob) => followed.state = State::AwaitsFlush,
                Some(Readiness::Throttled(until)) => {
                    followed.state = State::Waiting(until);
                    self.next_wake = self.next_wake.min(until);
                }
                Some(Readiness::Unusable) => {
                    let until = now + backoff(config);
                    followed.state = State::Waiting(until);
                    self.next_wake = self.next_wake.min(until);
                }
                None => {}
            }

            // The leader must not send records of a partition that is waiting.
            if followed.sent_position.take().is_some() {
                self.forgotten.insert(id);
            }
        }
        topics
    }

    /// Takes the partitions that the next request removes from the session.
    fn take_forgotten(&mut self) -> Vec<ForgottenTopic> {
        let mut topics = BTreeMap::<TopicId, Vec<i32>>::new();
        for id in std::mem::take(&mut self.forgotten) {
            topics.entry(id.topic_id).or_default().push(id.partition);
        }

        let topics = topics.into_iter().map(|(id, partitions)| ForgottenTopic {
            topic_id: id.0,
            partitions,
            ..ForgottenTopic::default()
        });
        topics.collect()
    }

    /// Returns the time for which the leader may hold the request that is sent now, in milliseconds.
    fn begin_wait(&mut self, config: &ReplicationConfig, now: Monotonic) -> i32 {
        let mut wait = Duration::from_millis(u64::try_from(config.fetch_wait_ms_max).unwrap_or(0));
        if !self.awaited.is_empty() {
            wait = wait.min(self.watermark_wait);
            self.watermark_wait = 2 * wait;
        }

        self.wait_ends_at = now + wait;
        self.interrupt_at = Monotonic::NEVER;
        i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)
    }

    /// Returns `true` if the next request is postponed until some partitions are flushed. It is postponed for
    /// at most `replica.fetch.wait.max.ms`, and is then sent without them. They wait outside the session from
    /// then on, so a slow flush delays the other partitions only once.
    fn waits_for_flushes(&mut self, changes: &[Change], config: &ReplicationConfig, now: Monotonic) -> bool {
        self.flushing = changes
            .iter()
            .filter(|change| change.readiness == Some(Readiness::Flushing))
            .map(|change| change.id)
            .collect_set();

        // The deadline counts from the first call that has postponed this request.
        let wait_max = Duration::from_millis(u64::try_from(config.fetch_wait_ms_max).unwrap_or(0));
        let deadline = self.flush_deadline.take().unwrap_or(now + wait_max);
        if self.flushing.is_empty() || deadline <= now {
            self.flushing.clear();
            return false;
        }

        self.flush_deadline = Some(deadline);
        self.next_poll = deadline;
        true
    }

    /// Marks the partitions whose backoff has ended as ready.
    fn wake(&mut self, now: Monotonic) {
        self.next_wake = Monotonic::NEVER;
        for (id, followed) in &mut self.partitions {
            match followed.state {
                State::Waiting(until) if until <= now => {
                    followed.state = State::Ready;
                    self.changed.insert(*id);
                }
                State::Waiting(until) => self.next_wake = self.next_wake.min(until),
                State::Ready | State::AwaitsBounds | State::AwaitsFlush => {}
            }
        }
    }

    /// Handles the response to the request with this number; `response` is `None` if the request failed.
    /// Returns the data of each partition that is unchanged since the request. The caller must call
    /// [`Self::on_processed`] for each.
    pub fn on_response(
        &mut self,
        request: u64,
        response: Option<FetchResponse>,
        config: &ReplicationConfig,
        now: Monotonic,
    ) -> Vec<Fetched> {
        if self.in_flight != Some(request) {
            return Vec::new();
        }
        self.in_flight = None;
        self.next_poll = Monotonic(0);

        // After a failure, it is unknown which changes the leader has applied, so a new session must begin.
        let response = response.filter(|response| response.error_code == 0 || self.is_session_lost(response));
        let Some(response) = response else {
            self.not_before = now + exponential_backoff(FAILURE_BACKOFF_MIN, self.failures, config);
            self.failures += 1;
            self.session_epoch = 0;
            self.session_id = 0;
            return Vec::new();
        };
        self.failures = 0;

        // The leader has lost the session, but it works. So the new session begins without a backoff.
        if response.error_code != 0 {
            self.session_epoch = 0;
            self.session_id = 0;
            return Vec::new();
        }

        // A leader that has created no session returns the id 0. The epoch then stays 0, so that every
        // request lists all partitions. Otherwise it wraps around to 1, because 0 would begin a new session.
        self.session_id = response.session_id;
        self.session_epoch = match (response.session_id, self.session_epoch) {
            (0, _) => 0,
            (_, i32::MAX) => 1,
            (_, epoch) => epoch + 1,
        };

        // A partition may have been removed, or followed in a new epoch, while the request was in flight. It
        // then has no sent position, and its data is dropped.
        let mut fetched = Vec::new();
        for topic in response.responses {
            for data in topic.partitions {
                let id = PartitionId { topic_id: TopicId(topic.topic_id), partition: data.partition_index };
                if let Some(followed) = self.partitions.get_mut(&id)
                    && followed.state == State::Ready
                    && let Some(position) = followed.sent_position
                {
                    if data.records.as_ref().is_some_and(|records| !records.is_empty()) {
                        followed.served_by = request;
                    }
                    fetched.push(Fetched { id, position, data });
                }
            }
        }
        fetched
    }

    /// Adapts the fetch size to the latest response, which had at most `records_size` bytes per partition. If
    /// the request has failed, the size starts over.
    pub fn adapt_size(&mut self, records_size: usize, config: &ReplicationConfig, now: Monotonic) {
        if self.failures == 0 {
            self.size.on_response(now.since(self.sent_at), records_size, config);
        } else {
            self.size = FetchSize::default();
        }
    }

    /// Returns `true` if the leader has lost an established session. A new one then begins without backoff.
    fn is_session_lost(&self, response: &FetchResponse) -> bool {
        let error = ErrorCode::from(response.error_code);
        let is_lost = matches!(
            error,
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND
                | ErrorCode::INVALID_FETCH_SESSION_EPOCH
                | ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR
        );
        is_lost && self.session_epoch != 0
    }

    /// Sets a partition's next action after its fetched data was processed.
    pub fn on_processed(&mut self, id: PartitionId, next: Next, config: &ReplicationConfig, now: Monotonic) {
        let Some(followed) = self.partitions.get_mut(&id) else { return };

        let rejections = followed.rejections;
        followed.rejections = if next == Next::Retry { rejections.saturating_add(1) } else { 0 };

        followed.state = match next {
            Next::Fetch => State::Ready,
            Next::Wait | Next::Retry => {
                let delay = if next == Next::Retry {
                    exponential_backoff(REJECTION_BACKOFF_MIN, rejections, config)
                } else {
                    backoff(config)
                };
                let until = now + delay;
                self.next_wake = self.next_wake.min(until);
                State::Waiting(until)
            }
            Next::RequestBounds | Next::Pause { .. } => State::AwaitsBounds,
            Next::Forget => return self.forget(id),
        };

        self.changed.insert(id);
        self.next_poll = Monotonic(0);
    }

    /// Returns `true` if the partition is followed in this epoch and waits for the leader's bounds.
    pub fn awaits_bounds(&self, id: PartitionId, leader_epoch: LeaderEpoch) -> bool {
        self.partitions.get(&id).is_some_and(|followed| {
            followed.state == State::AwaitsBounds && followed.leader_epoch == leader_epoch
        })
    }
}

/// Returns the entry of a partition in a Fetch request.
fn partition(
    id: PartitionId,
    leader_epoch: LeaderEpoch,
    fetch_position: Position,
    bytes_max: i32,
) -> FetchPartition {
    FetchPartition {
        partition: id.partition,
        current_leader_epoch: leader_epoch.0,
        fetch_offset: fetch_position.offset.0,
        last_fetched_epoch: fetch_position.last_epoch.0,
        log_start_offset: fetch_position.log_start.0,
        partition_max_bytes: bytes_max,
        ..FetchPartition::default()
    }
}

/// Returns the exponential backoff after `failures` earlier failures, which starts at `first`.
fn exponential_backoff(first: Duration, failures: u32, config: &ReplicationConfig) -> Duration {
    ExponentialBackoff::new(first, backoff(config)).delay(failures)
}

/// Returns `replica.fetch.backoff.ms`.
fn backoff(config: &ReplicationConfig) -> Duration {
    Duration::from_millis(u64::try_from(config.fetch_backoff_ms).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::fetch_response::FetchableTopicResponse;

    use super::super::fetch_size::tests::CONFIG;
    use super::*;

    #[test]
    fn each_partition_is_first_in_turn_if_the_leader_keeps_no_session() {
        let identity = Identity { broker: BrokerId(1), epoch: BrokerEpoch(0) };
        let start = Position { offset: Offset::ZERO, last_epoch: LeaderEpoch(0), log_start: Offset::ZERO };
        let mut fetcher = Fetcher::new();
        for partition in 0..3 {
            fetcher.follow(PartitionId { topic_id: TopicId::ZERO, partition }, LeaderEpoch(0));
        }

        // Each response has room only for the first partition.
        let served = [(); 4].map(|()| {
            let (number, request) =
                fetcher.poll_request(identity, &CONFIG, Monotonic(0), |_| Readiness::At(start)).unwrap();
            let partition_index = request.topics[0].partitions[0].partition;
            let data = PartitionData { partition_index, records: Some(vec![0].into()), ..Default::default() };
            let topic = FetchableTopicResponse { partitions: vec![data], ..Default::default() };
            let response = FetchResponse { responses: vec![topic], ..Default::default() };
            fetcher.on_response(number, Some(response), &CONFIG, Monotonic(0));
            partition_index
        });
        assert_eq!(served, [0, 1, 2, 0]);
    }

    #[test]
    fn request_waits_for_flush_of_one_partition_but_not_for_its_log_job() {
        let id = |partition| PartitionId { topic_id: TopicId::ZERO, partition };
        let identity = Identity { broker: BrokerId(1), epoch: BrokerEpoch(0) };
        let start = Position { offset: Offset::ZERO, last_epoch: LeaderEpoch(0), log_start: Offset::ZERO };
        for (first, expected) in [(Readiness::Flushing, None), (Readiness::InJob, Some(1))] {
            let mut fetcher = Fetcher::new();
            (0..2).for_each(|partition| fetcher.follow(id(partition), LeaderEpoch(0)));
            let readiness =
                |partition: PartitionId| if partition == id(0) { first } else { Readiness::At(start) };
            let request = fetcher.poll_request(identity, &CONFIG, Monotonic(0), readiness);
            assert_eq!(request.map(|(_, request)| request.topics[0].partitions[0].partition), expected);
        }
    }
}
