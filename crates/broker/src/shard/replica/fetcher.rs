//! Fetches from one leader all partitions that a shard follows there: which to name in the next request, and whom to leave
//! alone for a while.
//!
//! ```text
//!   follow ──► ready ──► named in a Fetch ──► answered ──► taken: ready, from where its log ends then
//!                ▲                               ├─ error ──► left alone for a while ──► ready
//!                └── bounds known ◄── ListOffsets ◄── out of range
//! ```
//! One request is under way at a time. It names what has changed since the last one (a session, KIP-227). This machine knows
//! no logs: its host says where they end, and takes what was fetched.
//! Source: Kafka `AbstractFetcherThread`, `FetchSessionHandler`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_metadata::config::ReplicationConfig;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{
    FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, ReplicaState,
};
use ottla_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};

/// The first wait after the leader could not be reached, or has refused; each further one is twice as long, up to `replica.fetch.backoff.ms`.
const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// Where a partition is to be fetched from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The log's end.
    pub offset: Offset,
    /// Epoch of its last record.
    pub last_epoch: LeaderEpoch,
    /// Where it begins, even after a crash.
    pub log_start: Offset,
}

/// Whether a partition can be asked for now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// From here on.
    At(Position),
    /// Its log cannot be used: later perhaps.
    Unusable,
    /// It is copied at a limited rate, which allows nothing more before.
    Throttled(Monotonic),
    /// Its log must be synced before the leader may count it; the host calls [`Fetcher::synced`] then.
    Syncing,
}

/// What becomes of a partition after an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// It is fetched on, from where its log ends.
    Fetch,
    /// It is left alone for a while.
    Wait,
    /// The leader has refused: perhaps it learns a moment later than we did that it leads. It is asked again soon, then less often.
    Retry,
    /// The leader does not have what comes next: it must say where its log begins and ends.
    AskBounds,
    /// Its log is gone.
    Forget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Ready,
    /// Nothing is asked before.
    Waiting(Monotonic),
    /// The host asks for the leader's bounds.
    AwaitsBounds,
    /// Left out of requests until the host has synced the log.
    AwaitsSync,
}

#[derive(Debug)]
struct Followed {
    leader_epoch: LeaderEpoch,
    state: State,
    /// What the leader was last told, if the session has the partition.
    told: Option<Position>,
    /// How often it has refused since it last did not.
    refusals: u32,
}

/// The fetcher of one shard from one leader.
#[derive(Debug)]
pub(crate) struct Fetcher {
    partitions: BTreeMap<PartitionId, Followed>,
    /// Partitions of which the leader may have to be told something.
    changed: BTreeSet<PartitionId>,
    /// Partitions that the session has and that are not wanted any more.
    forgotten: BTreeSet<PartitionId>,
    session_id: i32,
    /// Epoch of the next request; 0 begins a session.
    session_epoch: i32,
    /// The request that is under way.
    under_way: Option<u64>,
    requests: u64,
    /// Nothing is sent before.
    not_before: Monotonic,
    failures: u32,
    /// When the first partition that is left alone is ready again.
    next_wake: Monotonic,
    /// When there may be something to send.
    next_poll: Monotonic,
    /// Partitions whose syncs the next request waits for, and until when at most. A request without them could wait at
    /// the leader for `replica.fetch.wait.max.ms`, and their acknowledgements with it.
    syncing: BTreeSet<PartitionId>,
    sync_deadline: Option<Monotonic>,
}

/// Who fetches.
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
            under_way: None,
            requests: 0,
            not_before: Monotonic(0),
            failures: 0,
            next_wake: Monotonic::NEVER,
            next_poll: Monotonic::NEVER,
            syncing: BTreeSet::new(),
            sync_deadline: None,
        }
    }

    /// Begins to fetch a partition, or goes on in another epoch. What is under way for it counts no longer.
    pub fn follow(&mut self, id: PartitionId, leader_epoch: LeaderEpoch) {
        self.forget(id);
        self.partitions.insert(id, Followed { leader_epoch, state: State::Ready, told: None, refusals: 0 });
        self.changed.insert(id);
        // A new epoch means that the leader is there.
        self.not_before = Monotonic(0);
        self.next_poll = Monotonic(0);
    }

    /// Lets go of a partition.
    pub fn forget(&mut self, id: PartitionId) {
        self.changed.remove(&id);
        if self.syncing.remove(&id) {
            self.next_poll = Monotonic(0);
        }
        if self.partitions.remove(&id).is_some_and(|followed| followed.told.is_some()) {
            self.forgotten.insert(id);
        }
    }

    /// The log of a partition is synced: the next request reports its position.
    pub fn synced(&mut self, id: PartitionId) {
        let Some(followed) = self.partitions.get_mut(&id) else { return };
        if followed.state == State::AwaitsSync {
            followed.state = State::Ready;
        }
        self.changed.insert(id);
        self.syncing.remove(&id);
        if self.syncing.is_empty() {
            self.next_poll = Monotonic(0);
        }
    }

    /// Whether there is nothing to fetch.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Whether a request is under way: what changes now waits until it is answered.
    pub fn is_busy(&self) -> bool {
        self.under_way.is_some()
    }

    /// When [`Self::poll_request`] may have something. Right once it has been called.
    pub fn deadline(&self) -> Monotonic {
        if self.under_way.is_some() { Monotonic::NEVER } else { self.next_poll }
    }

    /// Nobody knows where the leader listens: it is left alone for a while.
    pub fn put_off(&mut self, config: &ReplicationConfig, now: Monotonic) {
        self.next_poll = now + backoff(config);
    }

    /// The next request and its id, if it is time for one. `position` says where a partition's log ends; one that cannot be
    /// followed now is left alone for a while.
    pub fn poll_request(
        &mut self,
        who: Identity,
        config: &ReplicationConfig,
        now: Monotonic,
        mut position: impl FnMut(PartitionId) -> Readiness,
    ) -> Option<(u64, FetchRequest)> {
        if self.under_way.is_some() || self.next_poll > now {
            return None;
        }
        if self.not_before > now {
            self.next_poll = self.not_before;
            return None;
        }
        if self.next_wake <= now {
            self.wake(now);
        }
        if self.session_epoch == 0 {
            self.changed.extend(self.partitions.keys());
            self.forgotten.clear();
            self.partitions.values_mut().for_each(|followed| followed.told = None);
        }
        let is_ready = |id| self.partitions.get(id).is_some_and(|followed| followed.state == State::Ready);
        let changed: Vec<_> =
            self.changed.iter().map(|id| (*id, is_ready(id).then(|| position(*id)))).collect();
        if self.waits_for_syncs(&changed, config, now) {
            return None;
        }
        self.changed.clear();
        let mut topics = BTreeMap::<TopicId, Vec<FetchPartition>>::new();
        for (id, at) in changed {
            let Some(followed) = self.partitions.get_mut(&id) else { continue };
            let Some(Readiness::At(at)) = at else {
                if at == Some(Readiness::Syncing) {
                    followed.state = State::AwaitsSync;
                } else if let Some(reason) = at {
                    let until = match reason {
                        Readiness::Throttled(until) => until,
                        _ => now + backoff(config),
                    };
                    followed.state = State::Waiting(until);
                    self.next_wake = self.next_wake.min(until);
                }
                // While it waits the leader must not send it records.
                if followed.told.take().is_some() {
                    self.forgotten.insert(id);
                }
                continue;
            };
            self.forgotten.remove(&id);
            if followed.told != Some(at) {
                followed.told = Some(at);
                let asked = partition(id, followed.leader_epoch, at, config);
                topics.entry(id.topic_id).or_default().push(asked);
            }
        }
        if !self.partitions.values().any(|followed| followed.told.is_some()) {
            self.next_poll = self.next_wake;
            return None;
        }
        let mut forgotten = BTreeMap::<TopicId, Vec<i32>>::new();
        for id in std::mem::take(&mut self.forgotten) {
            forgotten.entry(id.topic_id).or_default().push(id.partition);
        }
        let topics = topics.into_iter().map(|(id, partitions)| FetchTopic {
            topic_id: id.0,
            partitions,
            ..FetchTopic::default()
        });
        let forgotten = forgotten.into_iter().map(|(id, partitions)| ForgottenTopic {
            topic_id: id.0,
            partitions,
            ..ForgottenTopic::default()
        });
        let request = FetchRequest {
            replica_id: who.broker.0,
            replica_state: ReplicaState { replica_id: who.broker.0, replica_epoch: who.epoch.0 },
            max_wait_ms: config.fetch_wait_ms_max,
            min_bytes: config.fetch_bytes_min,
            max_bytes: config.fetch_response_bytes_max,
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            ..FetchRequest::default()
        };
        self.requests += 1;
        self.under_way = Some(self.requests);
        Some((self.requests, request))
    }

    /// Returns `true` if the next request is put off for syncs. A slow disk delays the other partitions only once.
    fn waits_for_syncs(
        &mut self,
        changed: &[(PartitionId, Option<Readiness>)],
        config: &ReplicationConfig,
        now: Monotonic,
    ) -> bool {
        self.syncing =
            changed.iter().filter(|(_, at)| *at == Some(Readiness::Syncing)).map(|(id, _)| *id).collect();
        let wait_max = Duration::from_millis(u64::try_from(config.fetch_wait_ms_max).unwrap_or(0));
        let deadline = self.sync_deadline.take().unwrap_or(now + wait_max);
        if self.syncing.is_empty() || deadline <= now {
            self.syncing.clear();
            return false;
        }
        (self.sync_deadline, self.next_poll) = (Some(deadline), deadline);
        true
    }

    /// Partitions whose wait is over are ready.
    fn wake(&mut self, now: Monotonic) {
        self.next_wake = Monotonic::NEVER;
        for (id, followed) in &mut self.partitions {
            match followed.state {
                State::Waiting(until) if until <= now => {
                    followed.state = State::Ready;
                    self.changed.insert(*id);
                }
                State::Waiting(until) => self.next_wake = self.next_wake.min(until),
                State::Ready | State::AwaitsBounds | State::AwaitsSync => {}
            }
        }
    }

    /// A request was answered; `None` if the leader could not be reached. Returns what was fetched of partitions that are still
    /// as they were when they were asked for: where their logs ended, and what came. [`Self::taken`] must follow for each.
    pub fn answered(
        &mut self,
        request: u64,
        response: Option<FetchResponse>,
        config: &ReplicationConfig,
        now: Monotonic,
    ) -> Vec<(PartitionId, Position, PartitionData)> {
        if self.under_way != Some(request) {
            return Vec::new();
        }
        self.under_way = None;
        self.next_poll = Monotonic(0);
        let response = response.filter(|response| response.error_code == 0 || self.is_session_lost(response));
        let Some(response) = response else {
            self.not_before = now + growing_backoff(self.failures, config);
            self.failures += 1;
            self.session_epoch = 0;
            self.session_id = 0;
            return Vec::new();
        };
        self.failures = 0;
        if response.error_code != 0 {
            self.session_epoch = 0;
            self.session_id = 0;
            return Vec::new();
        }
        // Without a session every request names everything.
        self.session_id = response.session_id;
        self.session_epoch = match (response.session_id, self.session_epoch) {
            (0, _) => 0,
            (_, i32::MAX) => 1,
            (_, epoch) => epoch + 1,
        };
        let mut fetched = Vec::new();
        for topic in response.responses {
            for data in topic.partitions {
                let id = PartitionId { topic_id: TopicId(topic.topic_id), partition: data.partition_index };
                let told = self.partitions.get(&id).filter(|followed| followed.state == State::Ready);
                if let Some(at) = told.and_then(|followed| followed.told) {
                    fetched.push((id, at, data));
                }
            }
        }
        fetched
    }

    /// Whether the leader has forgotten the session: a new one begins at once, unless it says so of a new one.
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

    /// What was fetched of a partition has been taken, and this comes next.
    pub fn taken(&mut self, id: PartitionId, next: Next, config: &ReplicationConfig, now: Monotonic) {
        let Some(followed) = self.partitions.get_mut(&id) else { return };
        let refusals = followed.refusals;
        followed.refusals = if next == Next::Retry { refusals.saturating_add(1) } else { 0 };
        followed.state = match next {
            Next::Fetch => State::Ready,
            Next::Wait | Next::Retry => {
                let until = now
                    + if next == Next::Retry { growing_backoff(refusals, config) } else { backoff(config) };
                self.next_wake = self.next_wake.min(until);
                State::Waiting(until)
            }
            Next::AskBounds => State::AwaitsBounds,
            Next::Forget => return self.forget(id),
        };
        self.changed.insert(id);
        self.next_poll = Monotonic(0);
    }

    /// Whether the partition is followed in this epoch and waits for the leader's bounds.
    pub fn awaits_bounds(&self, id: PartitionId, leader_epoch: LeaderEpoch) -> bool {
        self.partitions.get(&id).is_some_and(|followed| {
            followed.state == State::AwaitsBounds && followed.leader_epoch == leader_epoch
        })
    }
}

fn partition(
    id: PartitionId,
    leader_epoch: LeaderEpoch,
    at: Position,
    config: &ReplicationConfig,
) -> FetchPartition {
    FetchPartition {
        partition: id.partition,
        current_leader_epoch: leader_epoch.0,
        fetch_offset: at.offset.0,
        last_fetched_epoch: at.last_epoch.0,
        log_start_offset: at.log_start.0,
        partition_max_bytes: config.fetch_bytes_max,
        ..FetchPartition::default()
    }
}

/// The wait after a failure that so many have gone before.
fn growing_backoff(failures: u32, config: &ReplicationConfig) -> Duration {
    BACKOFF_MIN.saturating_mul(1 << failures.min(10)).min(backoff(config))
}

fn backoff(config: &ReplicationConfig) -> Duration {
    Duration::from_millis(u64::try_from(config.fetch_backoff_ms).unwrap_or(0))
}
