//! Incremental fetch sessions (KIP-227): a client lists its partitions once, and afterwards only changes.
//!
//! A session holds the partitions in fetch order. An incremental response omits unchanged partitions.
//! Partitions that returned records move to the end, so that none starves when responses are full.
//! Source: Kafka `FetchSession`, `FetchSessionCache`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::random::Random;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::Offset;

use crate::budget::BrokerBudgets;
use crate::quota::wait::QuotaWait;
use crate::request::ConnectionId;
use crate::security::Principal;
use crate::shard::rpc::fetch::{FetchTarget, TopicKey};

/// `SessionId` of a request or response without a session.
pub const NO_SESSION: i32 = 0;
/// `SessionEpoch` of a request that creates a session.
pub const INITIAL_EPOCH: i32 = 0;
/// `SessionEpoch` of a full request without a session.
pub const FINAL_EPOCH: i32 = -1;
/// A session that has not been used for this long may be evicted (`FetchSessionCache`'s 2 minutes).
const EVICTABLE_AFTER: Duration = Duration::from_secs(120);
/// A session that has not been used for this long is evicted even if there is room. Its connection has timed
/// out by default, after which a client creates a new session.
const ABANDONED_AFTER: Duration = Duration::from_secs(600);
/// Number of sessions that a consumer's request examines for eviction. While the cache is full, every fetch
/// of every consumer without a session searches it.
const EVICTION_SAMPLE_SIZE: usize = 16;
/// Maximum number of partitions in a session. A client with more must send full requests.
const PARTITIONS_MAX: usize = 100_000;
/// Bytes of a session's two maps for one partition, without the topic name.
const BYTES_PER_PARTITION: usize = 256;

/// The state of a partition as last reported in its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reported {
    /// The high watermark. If it changes, an incremental response lists the partition.
    pub high_watermark: Offset,
    /// The log start offset. If it changes, an incremental response lists the partition.
    pub log_start_offset: Offset,
    /// Set if the response had records.
    pub has_records: bool,
    /// Set if the response had an error, a divergence or a preferred replica, which are always listed.
    pub is_special: bool,
}

/// The session part of a request.
#[derive(Debug)]
pub struct SessionRequest {
    /// The request's `SessionId`, or [`NO_SESSION`].
    pub session_id: i32,
    /// The request's `SessionEpoch`: [`INITIAL_EPOCH`], [`FINAL_EPOCH`], or the number of an incremental
    /// request.
    pub epoch: i32,
    /// Set if topics are identified by id (version 13 and later).
    pub uses_topic_ids: bool,
    /// Set for a follower, whose session may evict a consumer's.
    pub is_follower: bool,
    /// The sender. Another principal can neither close its session nor learn the topics in it.
    pub principal: Principal,
    /// The tenant to which a new session is charged.
    pub tenant: Tenant,
    /// Partitions of the request, in its order.
    pub targets: Vec<FetchTarget>,
    /// The partitions to remove from the session (`ForgottenTopicsData`).
    pub forgotten: Vec<(TopicKey, i32)>,
}

/// The kind of a fetch, which determines the partitions that its response lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchContext {
    /// All partitions of the request, no session.
    Sessionless,
    /// All partitions of the request, and this new session (or [`NO_SESSION`] if the cache is full).
    Full(i32),
    /// The session's partitions that have changed.
    Incremental(i32),
}

impl FetchContext {
    /// `SessionId` of the response.
    #[must_use]
    pub fn session_id(&self) -> i32 {
        match self {
            Self::Sessionless => NO_SESSION,
            Self::Full(id) | Self::Incremental(id) => *id,
        }
    }
}

struct SessionPartition {
    target: FetchTarget,
    /// The state that the client last received, or `None` if the next response must list the partition.
    reported: Option<Reported>,
}

struct Session {
    /// The epoch that the next request must carry.
    epoch: i32,
    uses_topic_ids: bool,
    is_follower: bool,
    principal: Principal,
    created: Monotonic,
    last_used: Monotonic,
    /// The reader's wait for a quota of the broker, as of the last response.
    quota_wait: QuotaWait,
    /// Partitions by position in the fetch order.
    order: BTreeMap<u64, SessionPartition>,
    /// The key in `order` of each partition.
    positions: BTreeMap<(TopicKey, i32), u64>,
    /// The position at the end of the fetch order. It is above every key of `order`.
    next_position: u64,
    /// Sum of [`entry_bytes`] over the partitions.
    bytes: usize,
    /// Covers `bytes` between requests.
    memory: Reservation,
    _slot: Reservation,
}

/// The sessions of one shard. Their number and size count against budgets that all shards share.
pub struct FetchSessions {
    slots_max: usize,
    bytes_max: usize,
    slots: Budget,
    bytes: Budget,
    sessions: BTreeMap<i32, Session>,
    /// The waits for a quota of the readers without a session. Each ends with a transfer, or with its
    /// connection.
    sessionless_waits: BTreeMap<ConnectionId, QuotaWait>,
    random: Random,
}

impl FetchSessions {
    /// Creates an empty cache. The broker keeps at most `slots_max` sessions
    /// (`max.incremental.fetch.session.cache.slots`) of `bytes_max` bytes in total. Ids are drawn from
    /// `seed`.
    #[must_use]
    pub fn new(slots_max: usize, bytes_max: usize, budgets: &BrokerBudgets, seed: u64) -> Self {
        let slots = budgets.fetch_sessions.clone();
        let bytes = budgets.session_bytes.clone();
        Self {
            slots_max,
            bytes_max,
            slots,
            bytes,
            sessions: BTreeMap::new(),
            sessionless_waits: BTreeMap::new(),
            random: Random::new(seed | 1),
        }
    }

    /// Evicts abandoned sessions, and also idle ones if a budget is more than half used: another shard may
    /// need the room, and a shard can evict only its own sessions.
    ///
    /// While a budget is above its limit, the tenant that uses the most of it also loses active sessions.
    pub fn evict_idle(&mut self, now: Monotonic) {
        let is_scarce = self.slots.used() > self.slots_max / 2 || self.bytes.used() > self.bytes_max / 2;
        let idle_max = if is_scarce { EVICTABLE_AFTER } else { ABANDONED_AFTER };
        self.sessions.retain(|_, session| now.since(session.last_used) <= idle_max);

        for (budget, limit) in [(&self.slots, self.slots_max), (&self.bytes, self.bytes_max)] {
            if let Some(tenant) = budget.yielding(limit) {
                self.sessions.retain(|_, session| {
                    budget.used() <= limit || *session.memory.budget().tenant() != tenant
                });
            }
        }
    }

    /// Creates, updates or closes the request's session. Returns the partitions to read, in order.
    ///
    /// Errors: `FETCH_SESSION_ID_NOT_FOUND`, `INVALID_FETCH_SESSION_EPOCH`, `FETCH_SESSION_TOPIC_ID_ERROR`.
    pub fn begin(
        &mut self,
        mut request: SessionRequest,
        now: Monotonic,
    ) -> Result<(FetchContext, Vec<FetchTarget>), ErrorCode> {
        request.targets = distinct(request.targets);

        // The session of another principal is treated as if it did not exist.
        if self
            .sessions
            .get(&request.session_id)
            .is_some_and(|session| session.principal != request.principal)
        {
            request.session_id = NO_SESSION;
        }

        // A full request closes the client's previous session. With the initial epoch, it also creates a new
        // one.
        if request.epoch == INITIAL_EPOCH || request.epoch == FINAL_EPOCH {
            self.sessions.remove(&request.session_id);
            if request.epoch == FINAL_EPOCH {
                return Ok((FetchContext::Sessionless, request.targets));
            }
            let fits = (1..=PARTITIONS_MAX).contains(&request.targets.len());
            let id = if fits { self.create(&request, now) } else { NO_SESSION };
            return Ok((FetchContext::Full(id), request.targets));
        }

        // An incremental request must continue its session exactly.
        let id = request.session_id;
        let session = self.sessions.get_mut(&id).ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.epoch != request.epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }

        for target in &request.targets {
            session.update(target.clone());
        }
        for forgotten in request.forgotten {
            session.forget(&forgotten);
        }
        session.last_used = now;
        session.epoch = next_epoch(session.epoch);

        // A session ends when the client has removed its last partition.
        if session.order.is_empty() {
            self.sessions.remove(&id);
            return Ok((FetchContext::Sessionless, request.targets));
        }

        // A session that has grown too large is dropped, and the error makes the client send a full request.
        if session.order.len() > PARTITIONS_MAX || !session.memory.try_resize(session.bytes, self.bytes_max) {
            self.sessions.remove(&id);
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }

        let targets = session.order.values().map(|partition| partition.target.clone()).collect();
        Ok((FetchContext::Incremental(id), targets))
    }

    /// Records a partition's state in the session. Returns `true` if the response must list the partition.
    pub fn report(
        &mut self,
        context: &FetchContext,
        topic: &TopicKey,
        partition: i32,
        report: Reported,
    ) -> bool {
        let is_full = !matches!(context, FetchContext::Incremental(_));
        let Some(session) = self.sessions.get_mut(&context.session_id()) else { return true };
        // Cloning the key for the lookup only increments a reference count.
        session.report(&(topic.clone(), partition), report, is_full) || is_full
    }

    /// Returns the wait for a quota that the earlier requests of a fetch's session have begun, or those of
    /// its connection if it has no session.
    pub fn quota_wait(&self, context: &FetchContext, connection: ConnectionId) -> QuotaWait {
        match self.sessions.get(&context.session_id()) {
            Some(session) => session.quota_wait,
            None => self.sessionless_waits.get(&connection).copied().unwrap_or_default(),
        }
    }

    /// Stores the wait for a quota for the next request.
    pub fn set_quota_wait(&mut self, context: &FetchContext, connection: ConnectionId, wait: QuotaWait) {
        if let Some(session) = self.sessions.get_mut(&context.session_id()) {
            session.quota_wait = wait;
        } else if wait == QuotaWait::default() {
            self.sessionless_waits.remove(&connection);
        } else {
            self.sessionless_waits.insert(connection, wait);
        }
    }

    /// Forgets the wait of a closed connection. Its sessions remain.
    pub fn disconnected(&mut self, connection: ConnectionId) {
        self.sessionless_waits.remove(&connection);
    }

    /// Removes the session of a fetch, and returns the context of a response that closes it.
    pub fn close(&mut self, context: &FetchContext) -> FetchContext {
        self.sessions.remove(&context.session_id());
        FetchContext::Sessionless
    }

    /// Returns the session id for a throttled response, which lists no partitions. Clients treat such a
    /// response to a full request as if no session was created, so a new session is removed.
    pub fn on_throttled(&mut self, context: &FetchContext) -> i32 {
        if let FetchContext::Full(id) = context {
            self.sessions.remove(id);
            return NO_SESSION;
        }
        context.session_id()
    }

    /// Returns the number of sessions.
    #[cfg(test)]
    fn count(&self) -> usize {
        self.sessions.len()
    }

    /// Creates a session with the partitions of `request`, and evicts others if it needs their room. Returns
    /// its id, or [`NO_SESSION`] if there is no room.
    fn create(&mut self, request: &SessionRequest, now: Monotonic) -> i32 {
        let bytes = request.targets.iter().map(|target| entry_bytes(&target.topic)).sum();
        let slots = self.slots.of(&request.tenant);
        let memory = self.bytes.of(&request.tenant);
        let (slot, memory) = loop {
            let slot = slots.try_reserve(1, self.slots_max);
            if let Some(reserved) = slot.zip(memory.try_reserve(bytes, self.bytes_max)) {
                break reserved;
            }
            if bytes > self.bytes_max || !self.evict_for(request, now) {
                return NO_SESSION;
            }
        };

        let id = self.draw_id();
        let mut session = Session {
            epoch: next_epoch(INITIAL_EPOCH),
            uses_topic_ids: request.uses_topic_ids,
            is_follower: request.is_follower,
            principal: request.principal.clone(),
            created: now,
            last_used: now,
            quota_wait: QuotaWait::default(),
            order: BTreeMap::new(),
            positions: BTreeMap::new(),
            next_position: 0,
            bytes: 0,
            memory,
            _slot: slot,
        };

        for target in &request.targets {
            session.update(target.clone());
        }
        self.sessions.insert(id, session);
        id
    }

    /// Evicts a session that is idle, or of lower priority than the new one. Returns `false` if there is
    /// none. Source: Kafka `FetchSessionCacheShard.tryEvict`.
    fn evict_for(&mut self, request: &SessionRequest, now: Monotonic) -> bool {
        let from = self.draw_id();
        let idlest = self.sample(from, request).min_by_key(|(_, session)| session.last_used);
        let Some((&idlest, session)) = idlest else { return false };
        if now.since(session.last_used) > EVICTABLE_AFTER {
            self.sessions.remove(&idlest);
            return true;
        }

        // No session is idle. A follower's session is worth more than a consumer's, and otherwise the one
        // with more partitions is. The new session replaces the least valuable one, if it is worth more.
        let value = |session: &Session| (session.is_follower, session.order.len());
        let evictable = |session: &Session| {
            // A consumer displaces only the sessions of its own tenant, and only if they are not new. A
            // follower also displaces that of any consumer.
            let is_own = *session.memory.budget().tenant() == request.tenant;
            (is_own && now.since(session.created) > EVICTABLE_AFTER)
                || (request.is_follower && !session.is_follower)
        };

        let cheapest = self
            .sample(from, request)
            .filter(|(_, session)| evictable(session))
            .min_by_key(|(_, session)| value(session));
        let Some((&cheapest, session)) = cheapest else { return false };
        if value(session) >= (request.is_follower, request.targets.len()) {
            return false;
        }

        self.sessions.remove(&cheapest);
        true
    }

    /// Returns the sessions that `request` may evict, starting at the id `from`. Followers are few, and
    /// examine all.
    fn sample(&self, from: i32, request: &SessionRequest) -> impl Iterator<Item = (&i32, &Session)> {
        let count = if request.is_follower { usize::MAX } else { EVICTION_SAMPLE_SIZE };
        self.sessions.range(from..).chain(self.sessions.range(..from)).take(count)
    }

    /// Returns a random id that is neither in use nor [`NO_SESSION`].
    fn draw_id(&mut self) -> i32 {
        loop {
            let id = (self.random.next_u64() as i32) & i32::MAX;
            if id != NO_SESSION && !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }
}

impl Session {
    /// Replaces the fetch parameters of a partition, or adds the partition at the end of the fetch order.
    fn update(&mut self, target: FetchTarget) {
        let key = (target.topic.clone(), target.partition);
        if let Some(partition) = self.positions.get(&key).and_then(|position| self.order.get_mut(position)) {
            if partition.target.current_leader_epoch != target.current_leader_epoch {
                // The client has discarded the responses to its requests in the previous epoch.
                partition.reported = None;
            }
            partition.target = target;
            return;
        }

        self.bytes += entry_bytes(&target.topic);
        self.positions.insert(key, self.next_position);
        self.order.insert(self.next_position, SessionPartition { target, reported: None });
        self.next_position += 1;
        debug_assert_eq!(self.positions.len(), self.order.len(), "each partition has one position");
    }

    fn forget(&mut self, key: &(TopicKey, i32)) {
        if let Some(position) = self.positions.remove(key) {
            self.order.remove(&position);
            self.bytes -= entry_bytes(&key.0);
        }
        debug_assert_eq!(self.positions.len(), self.order.len(), "each partition has one position");
    }

    /// Records a partition's state. Returns `true` if an incremental response must list the partition. The
    /// first response of a session does not change the fetch order.
    fn report(&mut self, key: &(TopicKey, i32), report: Reported, is_first: bool) -> bool {
        let Some(position) = self.positions.get_mut(key) else { return true };
        let Some(partition) = self.order.get_mut(position) else { return true };

        let has_changed = partition.reported.is_none_or(|last| {
            last.is_special
                || last.high_watermark != report.high_watermark
                || last.log_start_offset != report.log_start_offset
        });
        partition.reported = Some(report);

        // A partition with records moves to the end, so that the others come first in the next response.
        if report.has_records
            && !is_first
            && let Some(partition) = self.order.remove(position)
        {
            *position = self.next_position;
            self.order.insert(self.next_position, partition);
            self.next_position += 1;
        }

        has_changed || report.has_records || report.is_special
    }
}

/// Estimated bytes for one partition of a session. The name counts for every partition: each may have arrived
/// with a copy of its own.
pub(crate) fn entry_bytes(topic: &TopicKey) -> usize {
    BYTES_PER_PARTITION + topic.name().len()
}

/// Removes duplicate partitions. A duplicate keeps the position of its first entry and the offset of its
/// last.
fn distinct(targets: Vec<FetchTarget>) -> Vec<FetchTarget> {
    let mut keys: Vec<_> = targets.iter().map(|target| (&target.topic, target.partition)).collect();
    keys.sort_unstable();
    if keys.windows(2).all(|pair| pair[0] != pair[1]) {
        return targets;
    }

    let mut positions = BTreeMap::new();
    let mut distinct = Vec::<FetchTarget>::with_capacity(targets.len());
    for target in targets {
        let position = *positions.entry((target.topic.clone(), target.partition)).or_insert(distinct.len());
        match distinct.get_mut(position) {
            Some(named_before) => *named_before = target,
            None => distinct.push(target),
        }
    }
    distinct
}

/// Returns the epoch after `epoch`, which wraps around to 1.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::LeaderEpoch;

    use super::*;

    fn target(partition: i32, offset: i64) -> FetchTarget {
        FetchTarget {
            topic: TopicKey::Name("t".into()),
            partition,
            fetch_offset: Offset(offset),
            max_bytes: 100,
            current_leader_epoch: LeaderEpoch::UNKNOWN,
            last_fetched_epoch: LeaderEpoch::UNKNOWN,
            follower_log_start_offset: Offset::UNKNOWN,
            denial: None,
        }
    }

    fn request(session_id: i32, epoch: i32, targets: Vec<FetchTarget>) -> SessionRequest {
        SessionRequest {
            session_id,
            epoch,
            uses_topic_ids: false,
            is_follower: false,
            principal: Principal::Anonymous,
            tenant: Tenant::Unknown,
            targets,
            forgotten: Vec::new(),
        }
    }

    fn report(high_watermark: i64, has_records: bool) -> Reported {
        Reported {
            high_watermark: Offset(high_watermark),
            log_start_offset: Offset(0),
            has_records,
            is_special: false,
        }
    }

    const AT: Monotonic = Monotonic(0);

    fn cache(slots: usize) -> FetchSessions {
        FetchSessions::new(slots, 32 << 20, &BrokerBudgets::default(), 7)
    }

    fn open(sessions: &mut FetchSessions, targets: Vec<FetchTarget>) -> i32 {
        let (context, _) = sessions.begin(request(0, INITIAL_EPOCH, targets), AT).unwrap();
        context.session_id()
    }

    #[test]
    fn incremental_request_updates_session_partitions() {
        let mut sessions = cache(10);
        let id = open(&mut sessions, vec![target(0, 5), target(1, 6)]);
        assert_ne!(id, NO_SESSION);
        let (context, targets) =
            sessions.begin(request(id, 1, vec![target(1, 9), target(2, 0)]), AT).unwrap();
        assert_eq!(context, FetchContext::Incremental(id));
        assert_eq!(targets, [target(0, 5), target(1, 9), target(2, 0)]);
        let mut forget = request(id, 2, vec![]);
        forget.forgotten = vec![(TopicKey::Name("t".into()), 0)];
        assert_eq!(sessions.begin(forget, AT).unwrap().1, [target(1, 9), target(2, 0)]);
    }

    #[test]
    fn wrong_epoch_id_or_topic_format_is_rejected() {
        let mut sessions = cache(10);
        let id = open(&mut sessions, vec![target(0, 5)]);
        let wrong = sessions.begin(request(id, 2, vec![]), AT).unwrap_err();
        assert_eq!(wrong, ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        let unknown = sessions.begin(request(id ^ 1, 1, vec![]), AT).unwrap_err();
        assert_eq!(unknown, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        let mut by_id = request(id, 1, vec![]);
        by_id.uses_topic_ids = true;
        assert_eq!(sessions.begin(by_id, AT).unwrap_err(), ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        assert_eq!(next_epoch(i32::MAX), 1);
    }

    #[test]
    fn incremental_response_lists_only_changed_partitions() {
        let mut sessions = cache(10);
        let key = TopicKey::Name("t".into());
        let id = open(&mut sessions, vec![target(0, 5)]);
        assert!(
            sessions.report(&FetchContext::Full(id), &key, 0, report(5, false)),
            "a full response lists all"
        );
        let context = FetchContext::Incremental(id);
        assert!(!sessions.report(&context, &key, 0, report(5, false)), "nothing new");
        assert!(sessions.report(&context, &key, 0, report(6, false)), "the high watermark moved");
        assert!(sessions.report(&context, &key, 0, report(6, true)), "records");
        let special = Reported { is_special: true, ..report(6, false) };
        assert!(sessions.report(&context, &key, 0, special), "an error");
        assert!(sessions.report(&context, &key, 0, report(6, false)), "once more after an error");
        assert!(!sessions.report(&context, &key, 0, report(6, false)));
    }

    #[test]
    fn partition_with_records_moves_to_end() {
        let mut sessions = cache(10);
        let id = open(&mut sessions, vec![target(0, 5), target(1, 6)]);
        let key = TopicKey::Name("t".into());
        sessions.report(&FetchContext::Full(id), &key, 0, report(9, true));
        let (context, targets) = sessions.begin(request(id, 1, vec![]), AT).unwrap();
        assert_eq!(targets, [target(0, 5), target(1, 6)], "the first response keeps the order");
        sessions.report(&context, &key, 0, report(9, true));
        let (_, targets) = sessions.begin(request(id, 2, vec![]), AT).unwrap();
        assert_eq!(targets, [target(1, 6), target(0, 5)]);
    }

    #[test]
    fn duplicate_partition_is_read_once_at_last_offset() {
        let mut sessions = cache(10);
        let twice = vec![target(0, 5), target(1, 6), target(0, 7)];
        let (_, targets) = sessions.begin(request(0, FINAL_EPOCH, twice), AT).unwrap();
        assert_eq!(targets, [target(0, 7), target(1, 6)]);
    }

    #[test]
    fn fetch_with_too_many_partitions_gets_no_session() {
        let mut sessions = cache(10);
        let many = |from: i32, count: usize| (from..).take(count).map(|at| target(at, 0)).collect::<Vec<_>>();
        assert_eq!(open(&mut sessions, many(0, PARTITIONS_MAX + 1)), NO_SESSION);
        let id = open(&mut sessions, many(0, PARTITIONS_MAX));
        let error = sessions.begin(request(id, 1, vec![target(-1, 0)]), AT).unwrap_err();
        assert_eq!((error, sessions.count()), (ErrorCode::FETCH_SESSION_ID_NOT_FOUND, 0));
    }

    #[test]
    fn empty_or_closed_session_is_removed() {
        let mut sessions = cache(10);
        let id = open(&mut sessions, vec![target(0, 5)]);
        let mut forget = request(id, 1, vec![]);
        forget.forgotten = vec![(TopicKey::Name("t".into()), 0)];
        assert_eq!(sessions.begin(forget, AT).unwrap(), (FetchContext::Sessionless, vec![]));
        let id = open(&mut sessions, vec![target(0, 5)]);
        sessions.begin(request(id, FINAL_EPOCH, vec![target(0, 5)]), AT).unwrap();
        assert_eq!(sessions.count(), 0);
    }

    #[test]
    fn full_cache_evicts_only_idle_or_lower_priority_session() {
        let mut sessions = cache(1);
        let first = open(&mut sessions, vec![target(0, 5)]);
        assert_eq!(open(&mut sessions, vec![target(0, 5), target(1, 5)]), NO_SESSION);
        let mut follower = request(0, INITIAL_EPOCH, vec![target(0, 5)]);
        follower.is_follower = true;
        let (context, _) = sessions.begin(follower, AT).unwrap();
        assert_ne!(context.session_id(), NO_SESSION, "a follower's session has priority");
        assert_ne!(context.session_id(), first);
        let later = AT + EVICTABLE_AFTER + Duration::from_nanos(1);
        let (context, _) = sessions.begin(request(0, INITIAL_EPOCH, vec![target(3, 5)]), later).unwrap();
        assert_ne!(context.session_id(), NO_SESSION, "the follower's was idle");
    }

    #[test]
    fn consumers_search_a_full_cache_in_parts_and_find_its_only_idle_session() {
        let mut sessions = cache(1_000);
        let later = AT + 2 * EVICTABLE_AFTER;
        let idle = open(&mut sessions, vec![target(0, 5)]);
        let begin = |sessions: &mut FetchSessions| {
            sessions.begin(request(0, INITIAL_EPOCH, vec![target(0, 5)]), later).unwrap().0.session_id()
        };
        (1..1_000).for_each(|_| assert_ne!(begin(&mut sessions), NO_SESSION));
        let attempts = (1..10_000).find(|_| begin(&mut sessions) != NO_SESSION);
        assert!(attempts.is_some_and(|attempts| attempts > 1), "{attempts:?} attempts");
        assert!(!sessions.sessions.contains_key(&idle));
    }

    #[test]
    fn idle_session_releases_slot_for_other_shard() {
        let budgets = BrokerBudgets::default();
        let [mut first, mut second] = [1, 2].map(|seed| FetchSessions::new(1, 1 << 20, &budgets, seed));
        assert_ne!(open(&mut first, vec![target(0, 5)]), NO_SESSION);
        first.evict_idle(AT + EVICTABLE_AFTER);
        assert_eq!(open(&mut second, vec![target(0, 5)]), NO_SESSION);
        first.evict_idle(AT + 2 * EVICTABLE_AFTER);
        assert_ne!(open(&mut second, vec![target(0, 5)]), NO_SESSION);
    }

    #[test]
    fn abandoned_session_is_evicted_although_there_is_room() {
        let mut sessions = FetchSessions::new(1_000, 1 << 20, &BrokerBudgets::default(), 1);
        open(&mut sessions, vec![target(0, 5)]);
        let counts = [ABANDONED_AFTER, ABANDONED_AFTER + EVICTABLE_AFTER].map(|idle| {
            sessions.evict_idle(AT + idle);
            sessions.count()
        });
        assert_eq!(counts, [1, 0]);
    }

    #[test]
    fn sessions_of_all_shards_stay_within_byte_limit() {
        let budgets = BrokerBudgets::default();
        let limit = 3 * entry_bytes(&target(0, 0).topic);
        let [mut first, mut second] = [1, 2].map(|seed| FetchSessions::new(10, limit, &budgets, seed));
        let id = open(&mut first, vec![target(0, 5), target(1, 5)]);
        assert_eq!(open(&mut second, vec![target(0, 5), target(1, 5)]), NO_SESSION);
        let long_name = FetchTarget { topic: TopicKey::Name("longer".into()), ..target(0, 5) };
        assert_eq!(open(&mut second, vec![long_name]), NO_SESSION);
        assert!(first.begin(request(id, 1, vec![target(2, 0)]), AT).is_ok());
        let error = first.begin(request(id, 2, vec![target(3, 0)]), AT).unwrap_err();
        assert_eq!((error, budgets.session_bytes.used()), (ErrorCode::FETCH_SESSION_ID_NOT_FOUND, 0));
    }

    #[test]
    fn unchanged_partition_is_listed_again_in_a_new_leader_epoch() {
        let in_epoch = |epoch| vec![FetchTarget { current_leader_epoch: LeaderEpoch(epoch), ..target(0, 5) }];
        let mut sessions = cache(10);
        let key = TopicKey::Name("t".into());
        let id = open(&mut sessions, in_epoch(3));
        assert!(sessions.report(&FetchContext::Full(id), &key, 0, report(5, false)));

        let (context, _) = sessions.begin(request(id, 1, in_epoch(3)), AT).unwrap();
        assert!(!sessions.report(&context, &key, 0, report(5, false)));

        let (context, _) = sessions.begin(request(id, 2, in_epoch(4)), AT).unwrap();
        assert!(sessions.report(&context, &key, 0, report(5, false)));
    }
}
