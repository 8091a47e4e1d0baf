//! Hosts coordinators on this shard's partitions of an internal topic: of groups on `__consumer_offsets`, of
//! transactions on `__transaction_state`, of what share groups have delivered on `__share_group_state`.
//!
//! What is the same for every kind of coordinator stands here: how one comes, is loaded, told and let go of. What a kind
//! is asked and wants done is in the file of the kind.
//!
//! ```text
//!   leader of the partition ──► loading, slice by slice ──► (synced) ──► serves ──► leads no longer: unloaded, gone
//!                                       └── unreadable ──► answers NOT_COORDINATOR, and is loaded again later
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{
    AppendToken, BatchContents, GroupCoordinator, RegexJob, RequestToken, ShareJob, TxnMarker,
};
use ottla_coordinator::share_state::ShareStateCoordinator;
use ottla_coordinator::transaction::TransactionCoordinator;
use ottla_metadata::delta::MetadataChanges;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::Compression;
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicId};
use ottla_storage::append::{AppendContext, AppendOrigin, LeaderBatch};
use ottla_storage::io::StorageError;

use crate::budget::Reservation;
use crate::config::internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use crate::message::{NodeMessage, ProducerIdBlock};
use crate::request::RequestId;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::{LogState, Partition};
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::fan_out::{CoordinatorRequest, SubResponse};
use batch::CoordinatorBatch;
use leadership_check::Confirmations;
use loading::{Loading, ReplayError, Step};
use producer_ids::ProducerIds;

mod batch;
mod consumer_groups;
mod groups;
mod leadership_check;
mod loading;
mod memory;
mod producer_ids;
mod share_states;
mod streams_groups;
mod transactions;

/// How long a coordinator whose log could not be read waits until it is loaded again: so long, and twice as long each time.
const RELOAD_AFTER: Duration = Duration::from_secs(1);
/// How often that time is doubled at most: then it is about a minute.
const RELOAD_DOUBLINGS_MAX: u32 = 6;

/// One kind of coordinator, as its host deals with it.
trait Coordinator: Sized {
    /// The internal topic.
    const TOPIC: &'static str;
    /// Whether it may act only when its log is as durable as what it will write.
    const IS_LOADED_WHEN_SYNCED: bool;
    /// Whether it acts in the leader epoch in which it was loaded, and is loaded again in another.
    const IS_LOADED_IN_EACH_EPOCH: bool;
    /// What it is asked.
    type Request;
    /// What it answers.
    type Response;
    /// What it must know of who asks.
    type Context: Clone;
    /// What it wants done.
    type Effect;

    /// Returns the coordinators of this kind, and the source of producer ids.
    fn host(runtime: &mut CoordinatorRuntime) -> (&mut Host<Self>, &mut ProducerIds);

    fn into_sub_response(response: Self::Response) -> SubResponse;

    /// The answer of a coordinator that cannot be asked.
    fn refuse(request: &Self::Request, error: ErrorCode, context: &Self::Context) -> Self::Response;
    /// Holds a question that must not be answered yet. Returns any other.
    fn hold(
        _runtime: &mut CoordinatorRuntime,
        _cx: &mut ShardContext,
        _replicas: &mut ReplicaManager,
        question: Question<Self>,
        _now: Now,
    ) -> Option<Question<Self>> {
        Some(question)
    }
    /// Takes a request.
    fn request(
        &mut self,
        token: RequestToken,
        context: Self::Context,
        request: Self::Request,
        now: Now,
        producer_ids: &mut ProducerIds,
    );
    /// Whether what it wants done must be done before the next request.
    fn is_urgent(&self) -> bool {
        false
    }
    /// Estimated bytes that the response to `request` copies from the coordinator's state.
    fn response_size(&self, request: &Self::Request) -> usize;
    /// Applies changes of the topic's `max.message.bytes` and of `ottla.coordinator.memory.max.bytes`.
    fn set_limits(&mut self, batch_size_max: usize, memory_size_max: usize);
    /// One that knows nothing yet.
    fn new(runtime: &CoordinatorRuntime, cx: &ShardContext, partition: &Partition) -> Self;
    /// Replays a record, which may be part of a producer's transaction.
    fn load(
        &mut self,
        offset: Offset,
        producer_id: ProducerId,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), ReplayError>;
    /// Replays the end of a producer's transaction.
    fn load_marker(&mut self, producer_id: ProducerId, result: TransactionResult);
    /// Everything is replayed.
    fn loaded(&mut self, now: Now);
    /// It must not act any more.
    fn unload(&mut self);
    /// The log took a batch, or refused it.
    fn appended(&mut self, batch: AppendToken, result: Result<Offset, ErrorCode>, now: Now);
    /// The log is committed up to `end_offset`.
    fn committed(&mut self, end_offset: Offset, now: Now);
    /// Topics are gone.
    fn topics_deleted(&mut self, topics: Vec<(String, TopicId)>, now: Now);
    /// Time has passed.
    fn timer(&mut self, now: Now, producer_ids: &mut ProducerIds);
    /// The next thing to do.
    fn poll_effect(&mut self) -> Option<Self::Effect>;
    /// When to tell it that time has passed.
    fn poll_deadline(&self) -> Monotonic;
    /// Does what the coordinator of the partition wants done.
    fn perform(
        runtime: &mut CoordinatorRuntime,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        partition: PartitionId,
        effect: Self::Effect,
        now: Now,
    );
}

/// A sub-request for the coordinator on one partition of this shard.
struct Question<C: Coordinator> {
    /// The receiver of the response.
    reply_to: RequestId,
    context: C::Context,
    partition: i32,
    request: C::Request,
}

/// Work that a coordinator needs from another component.
pub(crate) enum CoordinatorEvent {
    /// The group coordinator on `partition` initializes or deletes the states of share partitions.
    ShareStateJob { partition: PartitionId, job: ShareJob },
}

/// The group, transaction and share coordinators of one shard. Source: Kafka `CoordinatorRuntime`.
pub(crate) struct CoordinatorRuntime {
    groups: Host<GroupCoordinator>,
    transactions: Host<TransactionCoordinator>,
    share_states: Host<ShareStateCoordinator>,
    producer_ids: ProducerIds,
    /// The requests that coordinators are handling, by token, each with the memory reserved for its response.
    in_flight: BTreeMap<u64, (RequestId, Option<Reservation>)>,
    next_token: u64,
    confirmations: Confirmations,
    /// Regex jobs that wait for the running one, or `None` if none is running. A group has at most one.
    regex_jobs: Option<VecDeque<(PartitionId, RegexJob)>>,
    /// The earliest time of the next warning about the coordinators' memory.
    next_memory_warning: Monotonic,
    /// Seed of the group coordinators.
    seed: u64,
    events: VecDeque<CoordinatorEvent>,
}

impl CoordinatorRuntime {
    pub fn new(seed: u64) -> Self {
        Self {
            groups: Host::new(),
            transactions: Host::new(),
            share_states: Host::new(),
            producer_ids: ProducerIds::default(),
            in_flight: BTreeMap::new(),
            next_token: 0,
            confirmations: Confirmations::default(),
            regex_jobs: None,
            next_memory_warning: Monotonic(0),
            seed,
            events: VecDeque::new(),
        }
    }

    pub fn poll_event(&mut self) -> Option<CoordinatorEvent> {
        self.events.pop_front()
    }

    /// Returns `true` if no coordinator has effects to perform.
    pub fn is_idle(&self) -> bool {
        self.groups.dirty.is_empty()
            && self.transactions.dirty.is_empty()
            && self.share_states.dirty.is_empty()
    }

    /// Unloads every coordinator, because the shard stops.
    pub fn unload_all(&mut self) {
        self.groups.unload_all();
        self.transactions.unload_all();
        self.share_states.unload_all();
    }

    /// Takes a producer id, if the current block has one left.
    pub fn next_producer_id(&mut self) -> Option<ProducerId> {
        self.producer_ids.take()
    }

    /// Handles the result of a request for producer ids; `None` if it failed.
    pub fn on_producer_ids(&mut self, block: Option<ProducerIdBlock>) {
        self.producer_ids.refill(block);
    }
}

/// A coordinator on its partition.
struct Hosted<C> {
    coordinator: C,
    partition: PartitionId,
    /// The epoch in which it was loaded.
    leader_epoch: LeaderEpoch,
    /// The committed offset that the coordinator knows of.
    told: Offset,
    /// How often its log could not be read.
    failures: u32,
    state: HostedState,
    /// Topics that were deleted while it was active. Each notification visits all groups, so they are passed together.
    deleted_topics: DeletedTopics,
}

type DeletedTopics = Vec<(String, TopicId)>;

enum HostedState {
    /// Its log is being replayed; these topics were deleted meanwhile.
    Loading(Loading, DeletedTopics),
    /// It is replayed up to here, and acts when that is durable; these topics were deleted meanwhile.
    Syncing(Offset, DeletedTopics),
    Active,
    /// Its log could not be replayed: it refuses everything, and is loaded again at that time.
    Failed(Monotonic, DeletedTopics),
    /// It is led elsewhere, or gone: its last responses are on their way.
    Leaving,
}

/// The coordinators of one kind on one shard.
struct Host<C> {
    /// By index of the partition.
    hosted: BTreeMap<i32, Hosted<C>>,
    /// Coordinators that may have effects.
    dirty: BTreeSet<i32>,
    /// When some coordinator must be told that time has passed. Right whenever nothing is dirty.
    deadline: Monotonic,
}

impl<C: Coordinator> Host<C> {
    pub fn new() -> Self {
        Self { hosted: BTreeMap::new(), dirty: BTreeSet::new(), deadline: Monotonic::NEVER }
    }

    /// A partition's log is committed up to `end_offset`.
    pub fn committed(&mut self, partition: PartitionId, end_offset: Offset, now: Now) {
        let Some(hosted) = self.hosted.get_mut(&partition.partition) else { return };
        if hosted.partition != partition {
            return;
        }
        match hosted.state {
            HostedState::Active if hosted.told < end_offset => {
                hosted.told = end_offset;
                hosted.coordinator.committed(end_offset, now);
                self.dirty.insert(partition.partition);
            }
            HostedState::Syncing(replayed, ref mut deleted) if replayed <= end_offset => {
                let deleted = std::mem::take(deleted);
                hosted.told = end_offset;
                hosted.state = HostedState::Active;
                hosted.coordinator.loaded(now);
                if !deleted.is_empty() {
                    hosted.coordinator.topics_deleted(deleted, now);
                }
                self.dirty.insert(partition.partition);
            }
            _ => {}
        }
    }

    /// A topic is gone: so is what is known of its partitions.
    pub fn topic_deleted(&mut self, name: &str, id: TopicId) {
        for (index, hosted) in &mut self.hosted {
            match &mut hosted.state {
                HostedState::Loading(_, deleted)
                | HostedState::Syncing(_, deleted)
                | HostedState::Failed(_, deleted) => deleted.push((name.to_owned(), id)),
                HostedState::Active => {
                    hosted.deleted_topics.push((name.to_owned(), id));
                    self.dirty.insert(*index);
                }
                HostedState::Leaving => {}
            }
        }
    }

    /// The partition is led here no longer, or its log is gone. What waits is answered by the last effects.
    pub fn unload(&mut self, partition: PartitionId) {
        if let Some(hosted) = self.hosted.get_mut(&partition.partition)
            && hosted.partition == partition
        {
            hosted.coordinator.unload();
            hosted.state = HostedState::Leaving;
            self.dirty.insert(partition.partition);
        }
    }

    /// The partition is led here in a new epoch.
    fn unload_older(&mut self, partition: PartitionId, leader_epoch: LeaderEpoch) {
        let hosted = self.hosted.get(&partition.partition);
        if C::IS_LOADED_IN_EACH_EPOCH && hosted.is_some_and(|hosted| hosted.leader_epoch < leader_epoch) {
            self.unload(partition);
        }
    }

    /// The shard stops: everybody who waits is told to look elsewhere.
    pub fn unload_all(&mut self) {
        let all: Vec<PartitionId> = self.hosted.values().map(|hosted| hosted.partition).collect();
        all.into_iter().for_each(|partition| self.unload(partition));
    }

    /// Whether no coordinator is here.
    pub fn is_empty(&self) -> bool {
        self.hosted.is_empty()
    }

    /// Whether the coordinator of this very partition is here.
    pub fn is_host_of(&self, partition: PartitionId) -> bool {
        self.hosted.get(&partition.partition).is_some_and(|hosted| hosted.partition == partition)
    }

    /// The coordinator of this very partition, to be handed a fact. A later life of the topic has others.
    fn coordinator_of(&mut self, partition: PartitionId) -> Option<&mut C> {
        let hosted = self.hosted.get_mut(&partition.partition)?;
        if hosted.partition != partition {
            return None;
        }
        self.dirty.insert(partition.partition);
        Some(&mut hosted.coordinator)
    }

    /// Every coordinator, to be handed a fact.
    fn coordinators(&mut self) -> impl Iterator<Item = &mut C> {
        self.dirty.extend(self.hosted.keys());
        self.hosted.values_mut().map(|hosted| &mut hosted.coordinator)
    }

    fn find_deadline(&self) -> Monotonic {
        let deadlines = self.hosted.values().map(|hosted| match &hosted.state {
            HostedState::Loading(loading, _) if loading.is_reading => Monotonic::NEVER,
            HostedState::Loading(..) => Monotonic(0),
            HostedState::Active => hosted.coordinator.poll_deadline(),
            HostedState::Failed(reload_at, _) => *reload_at,
            HostedState::Syncing(..) | HostedState::Leaving => Monotonic::NEVER,
        });
        deadlines.min().unwrap_or(Monotonic::NEVER)
    }
}

impl CoordinatorRuntime {
    /// Loads the coordinators of the first metadata image.
    pub(crate) fn start(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        self.adopt_coordinators::<GroupCoordinator>(cx, replicas, now);
        self.adopt_coordinators::<TransactionCoordinator>(cx, replicas, now);
        self.adopt_share_coordinators(cx, replicas, now);
        if !self.transactions.is_empty() {
            self.request_producer_ids(cx);
        }
    }

    /// Applies a new metadata image, after the `ReplicaManager` has applied it.
    pub(crate) fn on_metadata(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        changes: &MetadataChanges,
        now: Now,
    ) {
        let image = Arc::clone(&cx.image);
        for topic in changes.deleted_topics.values() {
            self.groups.topic_deleted(&topic.name, topic.id);
            self.share_states.topic_deleted(&topic.name, topic.id);
        }
        if !changes.configs.is_empty() {
            self.update_coordinator_limits(cx, replicas);
        }
        self.tell_groups(cx, &image, changes, now);
        self.tell_share_states(&image, now);
        let has_changed =
            |name| image.topics.by_name(name).is_some_and(|it| changes.topics.contains_key(&it.id));
        if has_changed(CONSUMER_OFFSETS) {
            self.adopt_coordinators::<GroupCoordinator>(cx, replicas, now);
        }
        if has_changed(TRANSACTION_STATE) {
            self.adopt_coordinators::<TransactionCoordinator>(cx, replicas, now);
            // The first request to a new transaction coordinator needs a producer id.
            self.request_producer_ids(cx);
        }
        if has_changed(SHARE_GROUP_STATE) {
            self.adopt_share_coordinators(cx, replicas, now);
        }
        if changes.features {
            self.tell_transaction_version(cx, now);
        }
    }

    /// Loads and unloads share coordinators to match the partitions that this shard leads.
    pub(crate) fn adopt_share_coordinators(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        now: Now,
    ) {
        self.adopt_coordinators::<ShareStateCoordinator>(cx, replicas, now);
    }

    /// Handles a sub-request for the coordinator on `partition`. The response is sent to `reply_to`.
    pub(crate) fn handle_request(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        reply_to: RequestId,
        partition: Result<i32, ErrorCode>,
        request: CoordinatorRequest,
        now: Now,
    ) {
        match request {
            CoordinatorRequest::Group(context, request) => {
                self.submit::<GroupCoordinator>(cx, replicas, reply_to, partition, context, request, now);
            }
            CoordinatorRequest::Transaction(version, request) => {
                self.submit::<TransactionCoordinator>(
                    cx, replicas, reply_to, partition, version, request, now,
                );
            }
            CoordinatorRequest::ShareState(request) => {
                self.submit::<ShareStateCoordinator>(cx, replicas, reply_to, partition, (), request, now);
            }
        }
    }

    fn submit<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        reply_to: RequestId,
        partition: Result<i32, ErrorCode>,
        context: C::Context,
        request: C::Request,
        now: Now,
    ) {
        match partition {
            Ok(partition) => {
                self.ask_hosted::<C>(cx, replicas, Question { reply_to, context, partition, request }, now)
            }
            Err(error) => cx.rpc.reply(reply_to, C::into_sub_response(C::refuse(&request, error, &context))),
        }
    }

    /// Notifies the coordinator on a changed partition, if there is one, of the committed offset.
    pub(crate) fn on_partition_changed(&mut self, replicas: &mut ReplicaManager, id: PartitionId, now: Now) {
        let Some(partition) = replicas.partition(id) else { return };
        let committed = partition.acknowledgeable();
        match &*partition.topic {
            CONSUMER_OFFSETS => self.groups.committed(id, committed, now),
            TRANSACTION_STATE => self.transactions.committed(id, committed, now),
            SHARE_GROUP_STATE => self.share_states.committed(id, committed, now),
            _ => {}
        }
    }

    /// Runs the coordinators' timers that are due, and continues loading.
    pub(crate) fn tick(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        self.release_expired_heartbeats(cx, replicas, now);
        self.tick_coordinators::<GroupCoordinator>(cx, replicas, now);
        self.tick_coordinators::<TransactionCoordinator>(cx, replicas, now);
        self.tick_coordinators::<ShareStateCoordinator>(cx, replicas, now);
        if self.producer_ids.take_missed() {
            self.request_producer_ids(cx);
        }
    }

    /// Requests a block of producer ids from the controller, unless ids are left or a request is in flight.
    pub(crate) fn request_producer_ids(&mut self, cx: &mut ShardContext) {
        if self.producer_ids.should_ask() {
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::AllocateProducerIds { shard: cx.id }));
        }
    }

    /// Begins to load the coordinators of partitions that have become ours, and lets go of those that are no longer.
    fn adopt_coordinators<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        now: Now,
    ) {
        let image = Arc::clone(&cx.image);
        let Some(topic) = image.topics.by_name(C::TOPIC) else { return };
        let mut led = Vec::new();
        for index in topic.partitions.keys() {
            let id = PartitionId { topic_id: topic.id, partition: *index };
            match replicas.partition(id) {
                Some(partition) if partition.is_leader && partition.is_online() => {
                    let leader_epoch = partition.leader_epoch;
                    led.push((id, leader_epoch));
                    C::host(self).0.unload_older(id, leader_epoch);
                }
                _ => C::host(self).0.unload(id),
            }
        }
        // Whoever leaves makes room for who comes.
        self.run_coordinators(cx, replicas, now);
        for (id, leader_epoch) in led {
            let hosted = C::host(self).0.hosted.get(&id.partition);
            let keeps = hosted.is_some_and(|hosted| {
                !matches!(hosted.state, HostedState::Failed(..)) || hosted.leader_epoch >= leader_epoch
            });
            if !keeps {
                self.begin_loading::<C>(cx, replicas, id, leader_epoch, 0, DeletedTopics::new());
            }
        }
        let host = C::host(self).0;
        host.deadline = host.find_deadline();
    }

    /// Begins to load the coordinator of a partition. `failures`: how often its log could not be read before; these topics were deleted
    /// since the first time.
    fn begin_loading<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        failures: u32,
        deleted: DeletedTopics,
    ) {
        let Some(partition) = replicas.partition(id) else { return };
        let hosted = Hosted {
            coordinator: C::new(self, cx, partition),
            partition: id,
            leader_epoch,
            told: Offset::ZERO,
            failures,
            state: HostedState::Loading(Loading::new(), deleted),
            deleted_topics: DeletedTopics::new(),
        };
        C::host(self).0.hosted.insert(id.partition, hosted);
    }

    /// Hands a part of a request to the coordinator on a partition of this shard.
    fn ask_hosted<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        question: Question<C>,
        now: Now,
    ) {
        if let Some(question) = C::hold(self, cx, replicas, question, now) {
            self.ask_present(cx, replicas, question, now);
        }
    }

    /// Hands it to the coordinator that is there now.
    fn ask_present<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        question: Question<C>,
        now: Now,
    ) {
        let Question { reply_to, context, partition, request } = question;
        self.load_now::<C>(cx, replicas, partition, now);
        self.maybe_warn_of_coordinator_memory(cx, now);
        let size =
            C::host(self).0.hosted.get(&partition).map(|hosted| hosted.coordinator.response_size(&request));
        let memory = match size.ok_or(ErrorCode::NOT_COORDINATOR).and_then(|size| cx.reserve_response(size)) {
            Ok(memory) => memory,
            Err(error) => {
                return cx.rpc.reply(reply_to, C::into_sub_response(C::refuse(&request, error, &context)));
            }
        };
        let token = RequestToken(self.next_token);
        self.next_token += 1;
        self.in_flight.insert(token.0, (reply_to, memory));
        let (host, producer_ids) = C::host(self);
        if let Some(hosted) = host.hosted.get_mut(&partition) {
            hosted.coordinator.request(token, context, request, now, producer_ids);
            host.dirty.insert(partition);
            if hosted.coordinator.is_urgent() {
                self.run_coordinators_of::<C>(cx, replicas, now);
            }
        }
        if self.producer_ids.take_missed() {
            self.request_producer_ids(cx);
        }
    }

    /// A coordinator has answered.
    fn answered<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        token: RequestToken,
        response: C::Response,
    ) {
        if let Some((reply_to, _)) = self.in_flight.remove(&token.0) {
            cx.rpc.reply(reply_to, C::into_sub_response(response));
        }
    }

    /// Loads the partition's coordinator now if it is not loaded, and that takes but a moment.
    fn load_now<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        index: i32,
        now: Now,
    ) {
        let Some(hosted) = C::host(self).0.hosted.get(&index) else { return };
        if matches!(&hosted.state, HostedState::Loading(loading, _) if !loading.is_reading) {
            // The second step finds the end of a log that the first has read whole.
            self.load_slice::<C>(cx, replicas, index, now);
            self.load_slice::<C>(cx, replicas, index, now);
        }
    }

    /// Tells every coordinator whose deadline has come, and goes on loading.
    fn tick_coordinators<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        now: Now,
    ) {
        let (host, producer_ids) = C::host(self);
        if host.deadline > now.mono {
            return;
        }
        let (mut to_load, mut to_reload) = (None, Vec::new());
        for (index, hosted) in &mut host.hosted {
            match &mut hosted.state {
                HostedState::Active if hosted.coordinator.poll_deadline() <= now.mono => {
                    hosted.coordinator.timer(now, producer_ids);
                    host.dirty.insert(*index);
                }
                HostedState::Loading(loading, _) if !loading.is_reading => to_load = to_load.or(Some(*index)),
                HostedState::Failed(reload_at, deleted) if *reload_at <= now.mono => {
                    let deleted = std::mem::take(deleted);
                    to_reload.push((hosted.partition, hosted.leader_epoch, hosted.failures, deleted));
                }
                _ => {}
            }
        }
        if !to_reload.is_empty() {
            // What those that go have answered is still to be sent.
            self.run_coordinators_of::<C>(cx, replicas, now);
        }
        for (id, leader_epoch, failures, deleted) in to_reload {
            self.begin_loading::<C>(cx, replicas, id, leader_epoch, failures, deleted);
            C::host(self).0.dirty.insert(id.partition);
        }
        if let Some(index) = to_load {
            self.load_slice::<C>(cx, replicas, index, now);
        }
    }

    fn load_read_of<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        result: Result<Option<Vec<u8>>, StorageError>,
        now: Now,
    ) {
        let Some(hosted) = C::host(self).0.hosted.get_mut(&id.partition) else { return };
        let HostedState::Loading(loading, _) = &mut hosted.state else { return };
        if hosted.partition != id || !loading.is_reading {
            return;
        }
        match result {
            Ok(bytes) => {
                loading.read_done(bytes);
                self.load_slice::<C>(cx, replicas, id.partition, now);
            }
            Err(error) => self.load_failed::<C>(id.partition, &error, now),
        }
    }

    /// Replays a slice of the log of the coordinator at `index`.
    fn load_slice<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        index: i32,
        now: Now,
    ) {
        // The log is the shard's and the coordinator the host's: the one that is loaded is taken out for the time.
        let Some(mut hosted) = C::host(self).0.hosted.remove(&index) else { return };
        let result = Self::load_slice_of(cx, replicas, &mut hosted, now);
        let id = hosted.partition;
        let host = C::host(self).0;
        host.hosted.insert(index, hosted);
        host.dirty.insert(index);
        match result {
            Ok(true) => {}
            Ok(false) => host.unload(id),
            Err(error) => self.load_failed::<C>(index, &error, now),
        }
    }

    /// `false` if there is no log.
    fn load_slice_of<C: Coordinator>(
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        hosted: &mut Hosted<C>,
        now: Now,
    ) -> Result<bool, loading::LoadError> {
        let HostedState::Loading(loading, deleted) = &mut hosted.state else { return Ok(true) };
        let id = hosted.partition;
        let Some(partition) = replicas.partition_mut(id) else { return Ok(false) };
        if let Err(error) = partition.log(&cx.disk, now) {
            // It may have been too many open files. If the log is offline, another replica will lead.
            return if matches!(partition.log_state(), LogState::Offline) {
                Ok(false)
            } else {
                Err(loading::LoadError::Unopened(error))
            };
        }
        let Some(log) = partition.open_log() else { return Ok(false) };
        match loading.step(&mut hosted.coordinator, log)? {
            Step::More => {}
            Step::Read(read) => {
                cx.rpc.push(ShardEffect::Run(Job::Load { partition: id, read }));
            }
            Step::Loaded => {
                let (end, topics) = (log.log_end_offset(), std::mem::take(deleted));
                // What the coordinator says must be as durable as what it will say: what only this replica has may be lost.
                partition.want_sync(end);
                let must_wait = C::IS_LOADED_WHEN_SYNCED || partition.replicas.is_some();
                if must_wait && partition.acknowledgeable() < end {
                    hosted.state = HostedState::Syncing(end, topics);
                } else {
                    hosted.told = end;
                    hosted.state = HostedState::Active;
                    hosted.coordinator.loaded(now);
                    if !topics.is_empty() {
                        hosted.coordinator.topics_deleted(topics, now);
                    }
                }
                replicas.touch(id);
            }
        }
        Ok(true)
    }

    fn load_failed<C: Coordinator>(&mut self, index: i32, error: &dyn std::error::Error, now: Now) {
        let host = C::host(self).0;
        let Some(hosted) = host.hosted.get_mut(&index) else { return };
        let pause = RELOAD_AFTER * 2_u32.pow(hosted.failures.min(RELOAD_DOUBLINGS_MAX));
        hosted.failures = hosted.failures.saturating_add(1);
        tracing::error!(topic = C::TOPIC, partition = index, %error, again_in = ?pause, "coordinator cannot be loaded: it serves nobody");
        hosted.coordinator.unload();
        let deleted = match &mut hosted.state {
            HostedState::Loading(_, deleted) => std::mem::take(deleted),
            _ => DeletedTopics::new(),
        };
        hosted.state = HostedState::Failed(now.mono + pause, deleted);
        host.dirty.insert(index);
    }

    /// Performs the effects of all coordinators, until none has any.
    pub(crate) fn run_coordinators(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        now: Now,
    ) {
        while !self.is_idle() {
            self.run_coordinators_of::<GroupCoordinator>(cx, replicas, now);
            self.run_coordinators_of::<TransactionCoordinator>(cx, replicas, now);
            self.run_coordinators_of::<ShareStateCoordinator>(cx, replicas, now);
        }
    }

    /// Performs what the group coordinators want done, now and not at the end of the round.
    pub(crate) fn run_group_coordinators(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        now: Now,
    ) {
        self.run_coordinators_of::<GroupCoordinator>(cx, replicas, now);
    }

    /// The partition is led here no longer, or its log is gone, whatever coordinator is on it.
    pub(crate) fn unload_coordinators(&mut self, partition: PartitionId) {
        self.groups.unload(partition);
        self.transactions.unload(partition);
        self.share_states.unload(partition);
    }

    /// A read for a coordinator has ended.
    pub(crate) fn load_read(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        result: Result<Option<Vec<u8>>, StorageError>,
        now: Now,
    ) {
        if self.transactions.is_host_of(id) {
            self.load_read_of::<TransactionCoordinator>(cx, replicas, id, result, now);
        } else if self.share_states.is_host_of(id) {
            self.load_read_of::<ShareStateCoordinator>(cx, replicas, id, result, now);
        } else {
            self.load_read_of::<GroupCoordinator>(cx, replicas, id, result, now);
        }
    }

    /// Has a transaction marker written to a partition that no coordinator is on. Returns its offset.
    pub(crate) fn append_marker(
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        marker: TxnMarker,
        now: Now,
    ) -> Result<Offset, ErrorCode> {
        let built = batch::build(now.wall, BatchContents::Marker(marker), Compression::None)?;
        Self::append_coordinator_batch(cx, replicas, id, &built, now)
    }

    /// When some coordinator must be told that time has passed, or goes on loading.
    pub(crate) fn next_coordinator_deadline(&self) -> Monotonic {
        let groups = self.groups.deadline.min(self.confirmations.deadline());
        groups.min(self.transactions.deadline).min(self.share_states.deadline)
    }

    /// Performs what the coordinators of one kind want done.
    fn run_coordinators_of<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        now: Now,
    ) {
        if C::host(self).0.dirty.is_empty() {
            return;
        }
        while let Some(index) = C::host(self).0.dirty.pop_first() {
            while let Some(hosted) = C::host(self).0.hosted.get_mut(&index) {
                if !hosted.deleted_topics.is_empty() {
                    hosted.coordinator.topics_deleted(std::mem::take(&mut hosted.deleted_topics), now);
                }
                let Some(effect) = hosted.coordinator.poll_effect() else { break };
                let partition = hosted.partition;
                C::perform(self, cx, replicas, partition, effect, now);
            }
            let host = C::host(self).0;
            if host.hosted.get(&index).is_some_and(|hosted| matches!(hosted.state, HostedState::Leaving)) {
                host.hosted.remove(&index);
            }
        }
        let host = C::host(self).0;
        host.deadline = host.find_deadline();
    }

    /// Writes a coordinator's batch and tells it what became of it.
    fn append_for<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        partition: PartitionId,
        batch: AppendToken,
        built: Result<CoordinatorBatch, ErrorCode>,
        now: Now,
    ) {
        let result =
            built.and_then(|built| Self::append_coordinator_batch(cx, replicas, partition, &built, now));
        if let Err(error) = result {
            let topic = C::TOPIC;
            tracing::warn!(topic, partition = partition.partition, %error, "a coordinator's records are refused");
        }
        if let Some(hosted) = C::host(self).0.hosted.get_mut(&partition.partition)
            && hosted.partition == partition
        {
            hosted.coordinator.appended(batch, result, now);
        }
        replicas.touch(partition);
    }

    fn append_coordinator_batch(
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        batch: &CoordinatorBatch,
        now: Now,
    ) -> Result<Offset, ErrorCode> {
        let verifies = cx.config.transactions.is_partition_verification_enabled;
        let partition = replicas.partition_mut(id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        if !partition.is_leader {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if !partition.has_enough_replicas() {
            return Err(ErrorCode::NOT_ENOUGH_REPLICAS);
        }
        if batch.bytes.len() > partition.settings.rules.batch_bytes_max as usize {
            return Err(ErrorCode::MESSAGE_TOO_LARGE);
        }
        let context = AppendContext {
            origin: AppendOrigin::Coordinator,
            leader_epoch: partition.leader_epoch,
            transaction_version: batch.transaction_version,
            now,
        };
        let mut leader_batch = LeaderBatch::new(&batch.bytes).map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
        let header = *leader_batch.header();
        let is_part = header.attributes.is_transactional() && !header.attributes.is_control();
        let has_asked = partition.verifications.sequence_min(header.producer_id).is_some();
        let log = partition.log(&cx.disk, now)?;
        if is_part
            && verifies
            && !has_asked
            && !log.has_open_transaction(header.producer_id, header.producer_epoch)
        {
            return Err(ErrorCode::INVALID_TXN_STATE);
        }
        let rolled = match log.append_as_leader(std::slice::from_mut(&mut leader_batch), &context) {
            Ok(written) => written.rolled,
            Err(error) => {
                replicas.append_failed(cx, id, &error);
                return Err(ErrorCode::KAFKA_STORAGE_ERROR);
            }
        };
        let appended = leader_batch.into_outcome().map_err(|error| ErrorCode::from(&error))?;
        partition.verifications.appended(&header);
        partition.advance_high_watermark(now.mono);
        partition.want_sync(appended.last_offset.next());
        if rolled {
            // A segment that is complete is synced, as Kafka does: only then may it be compacted.
            partition.sync_up_to(appended.base_offset);
        }
        Ok(appended.base_offset)
    }
}
