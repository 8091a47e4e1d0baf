//! The fetcher of one mirror on one broker. It combines the needs of its partitions into calls.

mod audits;
pub mod call;
mod cleanup;
mod replies;
pub(crate) mod stream;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::mirrors::group_id;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{PartitionId, TopicId};

use self::audits::Audits;
use self::call::{Call, Endpoint, StreamId, Ticket};
use self::cleanup::Cleanup;
use self::stream::{SIZE_MIN, Stream};
use crate::assignment::Assignment;
use crate::batches::{CHUNK_SIZE, Operation};
use crate::partition::{Partition, PartitionStatus, SourceNeed, StoreNeed};
use crate::state;

/// Maximum number of brokers that a source may have, and of the streams to them.
pub const BROKERS_MAX: usize = 512;
/// Bytes that the responses in flight may have together, unless there are very many streams. About the same
/// amount again can be fetched and wait for its append.
const FETCH_MEMORY: usize = 256 << 20;
/// Maximum size in bytes that one fetch asks for.
const FETCH_SIZE_MAX: usize = 32 << 20;
/// Minimum size in bytes that a fetch asks for under a throttle.
const THROTTLED_SIZE_MIN: usize = 16 << 10;
/// Bytes by which a response may exceed its request: a first batch is returned whole.
const RESPONSE_ALLOWANCE: usize = 2 << 20;
/// Maximum size in bytes of an *oversized* response, which exceeds [`RESPONSE_ALLOWANCE`]. Only one stream at
/// a time may fetch one.
const OVERSIZED_SIZE_MAX: usize = 128 << 20;
/// Last version of Fetch that names topics.
pub(crate) const FETCH_BY_NAME_MAX: i16 = 12;
/// Maximum number of partitions in one request to the coordinator.
const STORE_PARTITIONS_MAX: usize = 200;
/// Maximum number of operations in one call of the shards.
const SHARD_OPERATIONS_MAX: usize = 16;

/// The settings of a fetcher that can change while it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Maximum rate at which this fetcher reads from the source, or `None` for no limit.
    pub bytes_per_second: Option<u64>,
    /// Set if records are deleted when the source deletes them (`mirror.follow.log.start`).
    pub follows_log_start: bool,
    /// Time between two readings of the source's configs (`mirror.refresh.interval.ms`). The fetcher keeps it
    /// between 1 and 10 seconds.
    pub refresh_interval: Duration,
}

/// The state machine that mirrors the partitions of one mirror that this broker leads.
///
/// After each input, call [`Self::poll_call`] until it returns `None`, and again at [`Self::poll_deadline`].
#[derive(Debug)]
pub struct Fetcher {
    /// The group whose offsets store the partitions' states.
    group_id: String,
    settings: Settings,
    partitions: BTreeMap<PartitionId, Partition>,
    streams: BTreeMap<StreamId, Stream>,
    /// The partitions that may have new needs.
    changed: BTreeSet<PartitionId>,
    /// The times at which partitions are visited again.
    timers: BTreeSet<(Monotonic, PartitionId)>,
    /// The partitions that wait for a load of their state. One load or save is in flight at a time.
    loads: BTreeSet<PartitionId>,
    /// The partitions that wait for a save. They go before `loads`.
    saves: BTreeSet<PartitionId>,
    /// The partitions that wait for the source's metadata. One such request is in flight at a time.
    lookups: BTreeSet<PartitionId>,
    audits: Audits,
    cleanup: Cleanup,
    /// The calls that the host has not polled yet. They are in `in_flight` too.
    calls: VecDeque<(Ticket, Call)>,
    in_flight: BTreeMap<Ticket, InFlight>,
    /// The source of tickets and of the instances of partitions.
    counter: u64,
    /// The time from which the throttle allows the next fetch.
    throttled_until: Monotonic,
    /// The stream that has fetched last. Under a throttle the others go first.
    last_stream: Option<StreamId>,
    /// The shortest time that the source has taken to respond.
    round_trip: Duration,
    /// Bytes of records that the source has returned, for fetches and audits.
    fetched_size: u64,
}

/// A call whose result has not arrived.
#[derive(Debug)]
struct InFlight {
    kind: Kind,
    /// The partitions that wait for the result. It is empty for a fetch, whose stream lists them, and for the
    /// calls of `cleanup`.
    members: Vec<Member>,
    sent_at: Monotonic,
}

/// A partition for which a call was sent.
#[derive(Clone, Copy, Debug)]
struct Member {
    id: PartitionId,
    /// The partition's [`Partition::instance`] for a local call, or its [`Partition::pass`] for a call of the
    /// source. The result is ignored if that number has changed since.
    generation: u64,
}

/// One partition's part of an OffsetForLeaderEpoch or ListOffsets request.
struct Check<T> {
    member: Member,
    topic: Arc<str>,
    entry: T,
}

/// The purpose of a call, with what is needed to handle its result.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    Store,
    Shard,
    Metadata,
    Check(Endpoint),
    Fetch(StreamId),
    Configs(Vec<TopicId>),
    Leases,
    Audit,
}

impl Fetcher {
    /// Creates the fetcher of the mirror `name`, without partitions.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            group_id: group_id(name),
            settings: Settings::default(),
            partitions: BTreeMap::new(),
            streams: BTreeMap::new(),
            changed: BTreeSet::new(),
            timers: BTreeSet::new(),
            loads: BTreeSet::new(),
            saves: BTreeSet::new(),
            lookups: BTreeSet::new(),
            audits: Audits::default(),
            cleanup: Cleanup::default(),
            calls: VecDeque::new(),
            in_flight: BTreeMap::new(),
            counter: 0,
            throttled_until: Monotonic(0),
            last_stream: None,
            round_trip: Duration::from_secs(1),
            fetched_size: 0,
        }
    }

    /// Replaces the settings.
    pub fn configure(&mut self, settings: Settings) {
        if std::mem::replace(&mut self.settings, settings) != settings {
            self.throttled_until = Monotonic(0);
        }
    }

    /// Replaces the partitions.
    pub fn assign(&mut self, assignments: Vec<Assignment>) {
        self.cleanup.assign(&assignments);

        let mut previous = std::mem::take(&mut self.partitions);
        for assignment in assignments.into_iter().filter(|assignment| assignment.is_leader) {
            let id = assignment.id;

            // A new leader epoch needs a new instance, which loads the state again.
            let kept =
                previous.remove(&id).filter(|kept| kept.assignment().leader_epoch == assignment.leader_epoch);
            if kept.as_ref().is_none_or(|kept| *kept.assignment() != assignment) {
                self.changed.insert(id);
            }

            self.counter += 1;
            let mut partition = kept.unwrap_or_else(|| Partition::new(assignment.clone(), self.counter));
            partition.reassign(assignment);
            self.partitions.insert(id, partition);
        }
    }

    /// Makes every partition check its source again.
    pub fn start_over(&mut self) {
        for partition in self.partitions.values_mut() {
            partition.start_over();
        }
        self.changed.extend(self.partitions.keys());
    }

    /// Returns the next call to perform.
    pub fn poll_call(&mut self, now: Now) -> Option<(Ticket, Call)> {
        if self.calls.is_empty() {
            while let Some(&(at, id)) = self.timers.first().filter(|(at, _)| *at <= now.mono) {
                self.timers.remove(&(at, id));
                self.changed.insert(id);
            }

            self.visit_changed(now);
            self.maybe_call_store(now);
            self.maybe_look_up(now);
            self.renew_leases(now);
            self.maybe_audit(now);
            self.start_fetches(now);
        }
        self.calls.pop_front()
    }

    /// Returns the latest time of the next call to [`Self::poll_call`].
    #[must_use]
    pub fn poll_deadline(&self, now: Monotonic) -> Monotonic {
        let throttle = if self.throttled_until > now { self.throttled_until } else { Monotonic::NEVER };
        let timer = self.timers.first().map_or(Monotonic::NEVER, |(at, _)| *at);
        throttle.min(timer).min(self.cleanup.deadline())
    }

    /// Returns the status of each partition, in the order of their ids.
    pub fn statuses(&self, now: Now) -> impl Iterator<Item = PartitionStatus> + '_ {
        self.partitions.values().map(move |partition| partition.status(now))
    }

    /// Returns the streams in use. The host may close the connections of all others.
    pub fn streams(&self) -> impl Iterator<Item = &StreamId> {
        self.streams.keys().chain(&self.audits.stream)
    }

    /// Returns the number of bytes that the source has returned.
    #[must_use]
    pub const fn fetched_size(&self) -> u64 {
        self.fetched_size
    }

    fn send(&mut self, kind: Kind, members: Vec<Member>, call: Call, now: Now) {
        self.counter += 1;
        self.in_flight.insert(self.counter, InFlight { kind, members, sent_at: now.mono });
        self.calls.push_back((self.counter, call));
    }

    fn is_in_flight(&self, kind: &Kind) -> bool {
        self.in_flight.values().any(|call| call.kind == *kind)
    }

    /// Collects the needs of the changed partitions. It sends the operations and the checks at once, and
    /// queues the other needs.
    fn visit_changed(&mut self, now: Now) {
        let mut operations = Vec::new();
        let mut epoch_checks = BTreeMap::<Endpoint, Vec<_>>::new();
        let mut offset_checks = BTreeMap::<Endpoint, Vec<_>>::new();

        for id in std::mem::take(&mut self.changed) {
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            if let Some(operation) = partition.take_operation(self.settings, now) {
                operations.push((Member { id, generation: partition.instance() }, operation));
            }

            match partition.store_need(now.mono) {
                Some(StoreNeed::Load) => _ = self.loads.insert(id),
                Some(StoreNeed::Save) => _ = self.saves.insert(id),
                None => {}
            }

            let member = Member { id, generation: partition.pass() };
            let topic = partition.assignment().topic.clone();
            match partition.take_source_need(now.mono) {
                Some(SourceNeed::Leader) => _ = self.lookups.insert(id),
                Some(SourceNeed::EpochEnd(leader, epoch)) => {
                    let current_leader_epoch = leader.epoch.0;
                    let leader_epoch = epoch.0;
                    let entry = OffsetForLeaderPartition {
                        partition: id.partition,
                        current_leader_epoch,
                        leader_epoch,
                    };
                    epoch_checks.entry(leader.stream.endpoint).or_default().push(Check {
                        member,
                        topic,
                        entry,
                    });
                }
                Some(SourceNeed::Offset(leader, timestamp)) => {
                    let partition_index = id.partition;
                    let current_leader_epoch = leader.epoch.0;
                    let entry = ListOffsetsPartition { partition_index, current_leader_epoch, timestamp };
                    offset_checks.entry(leader.stream.endpoint).or_default().push(Check {
                        member,
                        topic,
                        entry,
                    });
                }
                Some(SourceNeed::Stream(stream)) => {
                    self.streams.entry(stream).or_insert_with(Stream::new).members.insert(id);
                }
                None => {}
            }

            if let Some(need) = partition.audit_need(now.mono) {
                self.audits.waiting.insert((need, id));
            }
            if let Some(at) = partition.take_timer(now.mono) {
                self.timers.insert((at, id));
            }
        }

        self.call_shards(operations, now);

        for (endpoint, checks) in epoch_checks {
            let topics =
                by_topic(&checks).map(|(topic, partitions)| OffsetForLeaderTopic { topic, partitions });
            let request = OffsetForLeaderEpochRequest { replica_id: -1, topics: topics.collect() };
            let members = checks.iter().map(|check| check.member).collect();
            self.send(Kind::Check(endpoint.clone()), members, Call::EpochEnds(endpoint, request), now);
        }

        for (endpoint, checks) in offset_checks {
            let topics = by_topic(&checks).map(|(name, partitions)| ListOffsetsTopic { name, partitions });
            let request = ListOffsetsRequest {
                replica_id: -1,
                topics: topics.collect(),
                timeout_ms: 10_000,
                ..Default::default()
            };
            let members = checks.iter().map(|check| check.member).collect();
            self.send(Kind::Check(endpoint.clone()), members, Call::Offsets(endpoint, request), now);
        }
    }

    /// Groups operations so that small ones share a call, and large ones are validated in parallel.
    fn call_shards(&mut self, operations: Vec<(Member, Operation)>, now: Now) {
        let mut rest = operations.into_iter().peekable();
        while rest.peek().is_some() {
            let mut members = Vec::new();
            let mut group = Vec::new();
            let mut size = 0;
            while size < CHUNK_SIZE / 2
                && members.len() < SHARD_OPERATIONS_MAX
                && let Some((member, operation)) = rest.next()
            {
                size += operation.size();
                members.push(member);
                group.push(operation);
            }
            self.send(Kind::Shard, members, Call::Shard(group), now);
        }
    }

    /// Sends one request to the coordinator, for saves if there are any and otherwise for loads, unless one
    /// is in flight.
    fn maybe_call_store(&mut self, now: Now) {
        if (self.loads.is_empty() && self.saves.is_empty()) || self.is_in_flight(&Kind::Store) {
            return;
        }

        let (need, waiting) = if self.saves.is_empty() {
            (StoreNeed::Load, &mut self.loads)
        } else {
            (StoreNeed::Save, &mut self.saves)
        };
        let mut members = Vec::new();
        let mut entries = Vec::new();
        while members.len() < STORE_PARTITIONS_MAX
            && let Some(id) = waiting.pop_first()
        {
            if let Some(partition) =
                self.partitions.get_mut(&id).filter(|partition| partition.store_need(now.mono) == Some(need))
            {
                members.push(Member { id, generation: partition.instance() });
                entries.extend(partition.begin_store(now.mono).map(|entry| (id.topic_id, entry)));
            }
        }

        // None of the waiting partitions still had that need. If it was a save, loads may be waiting.
        if members.is_empty() {
            return self.maybe_call_store(now);
        }

        let ids: Vec<_> = members.iter().map(|member| member.id).collect();
        let call = match need {
            StoreNeed::Load => Call::Load(state::load_request(&self.group_id, &ids)),
            StoreNeed::Save => Call::Save(state::save_request(&self.group_id, &entries)),
        };
        self.send(Kind::Store, members, call, now);
    }

    /// Requests the source's metadata for the partitions that begin a pass, unless a request is in flight.
    fn maybe_look_up(&mut self, now: Now) {
        if self.lookups.is_empty() || self.is_in_flight(&Kind::Metadata) {
            return;
        }

        let mut members = Vec::new();
        let mut names = BTreeSet::new();
        for id in std::mem::take(&mut self.lookups) {
            if let Some(partition) = self.partitions.get(&id).filter(|partition| partition.awaits_leader()) {
                members.push(Member { id, generation: partition.pass() });
                names.insert(&*partition.assignment().topic);
            }
        }

        let topic = |name: &str| MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() };
        let topics = Some(names.into_iter().map(topic).collect());
        // The default would create a deleted topic at the source.
        let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        if !members.is_empty() {
            self.send(Kind::Metadata, members, Call::Metadata(request), now);
        }
    }

    /// Starts a fetch on each idle stream that may fetch, beginning after the stream that fetched last.
    fn start_fetches(&mut self, now: Now) {
        let mut idle: Vec<_> =
            self.streams.iter().filter(|(_, stream)| !stream.is_busy).map(|(id, _)| id.clone()).collect();
        let served = idle.partition_point(|id| Some(id) <= self.last_stream.as_ref());
        idle.rotate_left(served);
        for id in idle {
            self.maybe_fetch(id, now);
        }
    }

    /// Sends the next fetch of an idle stream, unless the memory limits or the throttle forbid it. Removes a
    /// stream that has no partitions left.
    fn maybe_fetch(&mut self, id: StreamId, now: Now) {
        // The streams share the memory. Their number is rounded up to a power of two so that the limit
        // changes rarely, because each change needs new connections.
        let size_max =
            (FETCH_MEMORY / self.streams.len().next_power_of_two()).clamp(SIZE_MIN / 2, FETCH_SIZE_MAX);

        // Under a throttle, all streams together ask for the bytes of a quarter of a second.
        let throttled_size = self.settings.bytes_per_second.map_or(usize::MAX, |rate| {
            (usize::try_from(rate).unwrap_or(usize::MAX) / 4 / self.streams.len()).max(THROTTLED_SIZE_MIN)
        });
        let has_oversized = self.streams.values().any(|stream| stream.is_busy && stream.is_oversized);

        let Some(stream) = self.streams.get_mut(&id) else { return };
        let mut pending_size = 0;
        stream.members.retain(|member| {
            let partition = self.partitions.get(member).filter(|partition| partition.is_fetched_by(&id));
            pending_size += partition.map_or(0, Partition::pending_size);
            partition.is_some()
        });
        stream.size = stream.size.min(size_max);
        if stream.members.is_empty() {
            self.streams.remove(&id);
            return;
        }

        // The next response may arrive while the last one is appended, so some bytes may still be pending.
        if pending_size > stream.size * 3 / 2
            || self.throttled_until > now.mono
            || (stream.is_oversized && has_oversized)
        {
            return;
        }

        let target = |id: &PartitionId| (*id, (self.partitions[id].pass(), self.partitions[id].target()));
        let targets = stream.members.iter().map(target).collect_map();
        let has_ids = targets.values().all(|(_, target)| target.topic_id != TopicId::ZERO);
        let call = Call::Fetch {
            stream: id.clone(),
            request: stream.request(targets, stream.size.min(throttled_size)),
            version_max: if has_ids { i16::MAX } else { FETCH_BY_NAME_MAX },
            response_size_max: if stream.is_oversized {
                OVERSIZED_SIZE_MAX
            } else {
                size_max + RESPONSE_ALLOWANCE
            },
        };
        self.last_stream = Some(id.clone());
        self.send(Kind::Fetch(id), Vec::new(), call, now);
    }
}

/// Returns the name and the entries of each topic of `checks`, which are sorted.
fn by_topic<T: Clone>(checks: &[Check<T>]) -> impl Iterator<Item = (String, Vec<T>)> {
    checks.chunk_by(|a, b| a.topic == b.topic).map(|checks| {
        let entries = checks.iter().map(|check| check.entry.clone()).collect();
        (checks[0].topic.to_string(), entries)
    })
}
