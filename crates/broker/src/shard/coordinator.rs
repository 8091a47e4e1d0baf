//! `CoordinatorRuntime`: runs the coordinators on this shard's partitions of `__consumer_offsets` (groups),
//! `__transaction_state` (transactions) and `__share_group_state` (share partitions).
//!
//! This file has the lifecycle that all kinds share: loading, passing requests and commits, and unloading.
//! The requests and effects of each kind are in its own submodule.
//!
//! ```text
//!   elected ──► loading, slice by slice ──► (flushing) ──► active ──► leadership lost: unloaded
//!                  └── unreadable ──► returns NOT_COORDINATOR, and is reloaded later
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use batch::CoordinatorBatch;
use leadership_check::Confirmations;
use loader::{AwaitedJob, Loader, ReplayError, Step};
use ottla_coordinator::group::{
    AppendToken, BatchContents, GroupCoordinator, RebalanceEvent, RegexJob, RequestToken, ShareJob, TxnMarker,
};
use ottla_coordinator::share_state::ShareStateCoordinator;
use ottla_coordinator::transaction::TransactionCoordinator;
use ottla_metadata::audit::{Author, Event};
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::topic_name::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::Compression;
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicId};
use ottla_storage::append::{AppendContext, AppendOrigin, LeaderBatch};
use ottla_storage::io::StorageError;
use producer_ids::ProducerIds;
use rebalance_log::RebalanceLog;

use crate::budget::fair_queue::FairQueue;
use crate::log_event::{FailedRead, LogEvent};
use crate::log_throttle::LogThrottle;
use crate::message::{NodeMessage, ProducerIdBlock};
use crate::request::RequestId;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::{LogState, Partition};
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::fan_out::{CoordinatorRequest, Sender, SubResponse};

mod batch;
mod consumer_groups;
pub(crate) mod group_pages;
mod groups;
mod leadership_check;
mod loader;
mod memory;
mod producer_ids;
mod rebalance_log;
mod share_states;
mod transactions;

/// Backoff before the first reload of a coordinator whose log could not be read. It doubles with each
/// failure.
const RELOAD_BACKOFF: Duration = Duration::from_secs(1);
/// Maximum delay before a failed load is retried.
const RELOAD_BACKOFF_MAX: Duration = Duration::from_secs(64);

/// One kind of coordinator, as the [`CoordinatorRuntime`] sees it.
trait Coordinator: Sized {
    /// The internal topic.
    const TOPIC: &'static str;
    /// `true` if the coordinator becomes active only once the loaded log is as durable as its own writes will
    /// be.
    const IS_ACTIVE_ONLY_WHEN_FLUSHED: bool;
    /// `true` if the coordinator is bound to the leader epoch in which it was loaded, and is reloaded in a
    /// new one.
    const IS_RELOADED_IN_EACH_EPOCH: bool;
    /// The coordinator's request type.
    type Request;
    /// The coordinator's response type.
    type Response;
    /// The details of the client and the request header that the coordinator needs.
    type Context: Clone;
    /// An action that the runtime performs for the coordinator.
    type Effect;

    /// Returns the coordinators of this kind, and the source of producer ids.
    fn table(runtime: &mut CoordinatorRuntime) -> (&mut CoordinatorTable<Self>, &mut ProducerIds);

    /// Wraps a response for the shard that has sent the sub-request.
    fn into_sub_response(response: Self::Response) -> SubResponse;

    /// Builds the error response for a request that cannot be passed to a coordinator.
    fn reject(request: &Self::Request, error: ErrorCode, context: &Self::Context) -> Self::Response;
    /// Holds back a request that must not be handled yet, and returns any other.
    fn hold(
        _runtime: &mut CoordinatorRuntime,
        _cx: &mut ShardContext,
        _replicas: &mut ReplicaManager,
        part: CoordinatorRequestPart<Self>,
        _now: Now,
    ) -> Option<CoordinatorRequestPart<Self>> {
        Some(part)
    }
    /// Handles a request.
    fn request(
        &mut self,
        token: RequestToken,
        context: Self::Context,
        request: Self::Request,
        now: Now,
        producer_ids: &mut ProducerIds,
    );
    /// Sets the sender of the following requests, if the state that they create is charged to it.
    fn set_sender(&mut self, _sender: Tenant) {}
    /// Returns the audit events that `request` would have if it succeeded now.
    fn expected_events(&self, _request: &Self::Request, _author: &Author, _now: Now) -> Vec<Event> {
        Vec::new()
    }
    /// Returns `true` if the pending effects must be performed before the next request.
    fn is_urgent(&self) -> bool {
        false
    }
    /// Estimated bytes that the response to `request` copies from the coordinator's state.
    fn response_size(&self, request: &Self::Request) -> usize;
    /// Applies changes of the topic's `max.message.bytes` and of `ottla.coordinator.memory.max.bytes`.
    fn set_limits(&mut self, batch_size_max: usize, memory_size_max: usize);
    /// Creates a coordinator with empty state.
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
    /// Activates the coordinator after the whole log is replayed.
    fn loaded(&mut self, now: Now);
    /// Deactivates the coordinator.
    fn unload(&mut self);
    /// Handles the result of an append: the batch's base offset, or an error.
    fn appended(&mut self, batch: AppendToken, result: Result<Offset, ErrorCode>, now: Now);
    /// Handles a commit of the log up to `end_offset`.
    fn committed(&mut self, end_offset: Offset, now: Now);
    /// Handles the deletion of topics.
    fn topics_deleted(&mut self, topics: Vec<(String, TopicId)>, now: Now);
    /// Runs the timers that are due.
    fn timer(&mut self, now: Now, producer_ids: &mut ProducerIds);
    /// Returns the next effect.
    fn poll_effect(&mut self) -> Option<Self::Effect>;
    /// Returns the next rebalance to log, with the id of its group.
    fn poll_rebalance(&mut self) -> Option<(Arc<str>, Arc<RebalanceEvent>)> {
        None
    }
    /// Returns the time of the next call to [`Self::timer`].
    fn poll_deadline(&self) -> Monotonic;
    /// Performs an effect of the coordinator on `partition`.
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
struct CoordinatorRequestPart<C: Coordinator> {
    /// The receiver of the response.
    reply_to: RequestId,
    sender: Sender,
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
    groups: CoordinatorTable<GroupCoordinator>,
    transactions: CoordinatorTable<TransactionCoordinator>,
    share_states: CoordinatorTable<ShareStateCoordinator>,
    producer_ids: ProducerIds,
    /// The requests that coordinators are handling, by token.
    in_flight: BTreeMap<u64, InFlightRequest>,
    /// The expected audit events of those requests that have any, each with the tenant of its sender.
    expected_events: BTreeMap<RequestToken, (Tenant, Vec<Event>)>,
    next_token: u64,
    next_loader_id: u64,
    confirmations: Confirmations,
    /// Regex jobs that wait for the running one, by user, or `None` if none is running. A group has at most
    /// one.
    regex_jobs: Option<FairQueue<Option<String>, (PartitionId, RegexJob)>>,
    /// The earliest time of the next warning about the coordinators' memory.
    next_memory_warning: Monotonic,
    /// The rate limit of the log of transactions that their producers abort.
    abort_log: LogThrottle,
    rebalance_log: RebalanceLog,
    /// Seed of the group coordinators.
    seed: u64,
    events: VecDeque<CoordinatorEvent>,
}

/// A request that a coordinator has received, and has not responded to yet.
struct InFlightRequest {
    /// The receiver of the response.
    reply_to: RequestId,
    /// The memory that is reserved for the response, until this value is dropped.
    _memory: Option<Reservation>,
}

impl CoordinatorRuntime {
    pub fn new(seed: u64) -> Self {
        Self {
            groups: CoordinatorTable::new(),
            transactions: CoordinatorTable::new(),
            share_states: CoordinatorTable::new(),
            producer_ids: ProducerIds::default(),
            in_flight: BTreeMap::new(),
            expected_events: BTreeMap::new(),
            next_token: 0,
            next_loader_id: 0,
            confirmations: Confirmations::default(),
            regex_jobs: None,
            abort_log: LogThrottle::default(),
            next_memory_warning: Monotonic(0),
            rebalance_log: RebalanceLog::default(),
            seed,
            events: VecDeque::new(),
        }
    }

    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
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

/// A coordinator with its partition and lifecycle state. Source: Kafka
/// `CoordinatorRuntime.CoordinatorContext`.
struct CoordinatorSlot<C> {
    coordinator: C,
    partition: PartitionId,
    /// The leader epoch in which the coordinator was loaded.
    leader_epoch: LeaderEpoch,
    /// The last committed offset that was passed to the coordinator.
    committed_offset: Offset,
    /// Number of failed attempts to load the log.
    failures: u32,
    state: CoordinatorState,
    /// Topics that were deleted while the coordinator was active, and of which it has not been notified yet.
    /// A notification visits all groups, so `run_kind` passes them all in one.
    deleted_topics: DeletedTopics,
}

/// The name and the id of each deleted topic.
type DeletedTopics = Vec<(String, TopicId)>;

/// A load that has failed, and whose backoff has passed.
struct DueReload {
    partition: PartitionId,
    leader_epoch: LeaderEpoch,
    /// Number of failed attempts so far.
    failures: u32,
    /// The topics that were deleted since the first attempt began.
    deleted: DeletedTopics,
}

enum CoordinatorState {
    /// The log is being replayed. Topics that are deleted meanwhile are collected.
    Loading(Loader, DeletedTopics),
    /// The log is replayed up to this offset; the coordinator becomes active once that is durable.
    Flushing(Offset, DeletedTopics),
    Active,
    /// Loading failed: the coordinator rejects every request, and is reloaded at this time.
    Failed(Monotonic, DeletedTopics),
    /// The partition is led elsewhere or deleted. The coordinator is removed after its last responses.
    Unloading,
}

/// The coordinators of one kind on one shard.
struct CoordinatorTable<C> {
    /// Keyed by partition index.
    slots: BTreeMap<i32, CoordinatorSlot<C>>,
    /// Coordinators that may have effects.
    dirty: BTreeSet<i32>,
    /// The earliest deadline of any coordinator. It is up to date whenever `dirty` is empty.
    deadline: Monotonic,
}

impl<C: Coordinator> CoordinatorTable<C> {
    pub fn new() -> Self {
        Self { slots: BTreeMap::new(), dirty: BTreeSet::new(), deadline: Monotonic::NEVER }
    }

    /// Handles a commit of a partition's log up to `end_offset`.
    pub fn committed(&mut self, partition: PartitionId, end_offset: Offset, now: Now) {
        let Some(slot) = self.slots.get_mut(&partition.partition) else { return };
        if slot.partition != partition {
            return;
        }

        match slot.state {
            CoordinatorState::Active if slot.committed_offset < end_offset => {
                slot.committed_offset = end_offset;
                slot.coordinator.committed(end_offset, now);
                self.dirty.insert(partition.partition);
            }

            // Everything that was replayed is now committed, so the coordinator may respond from it.
            CoordinatorState::Flushing(replayed, ref mut deleted) if replayed <= end_offset => {
                let deleted = std::mem::take(deleted);
                slot.committed_offset = end_offset;
                slot.state = CoordinatorState::Active;
                slot.coordinator.loaded(now);

                if !deleted.is_empty() {
                    slot.coordinator.topics_deleted(deleted, now);
                }

                self.dirty.insert(partition.partition);
            }
            _ => {}
        }
    }

    /// Records the deletion of a topic, so that each coordinator drops its state for the topic's partitions.
    pub fn topic_deleted(&mut self, name: &str, id: TopicId) {
        for (index, slot) in &mut self.slots {
            match &mut slot.state {
                CoordinatorState::Loading(_, deleted)
                | CoordinatorState::Flushing(_, deleted)
                | CoordinatorState::Failed(_, deleted) => deleted.push((name.to_owned(), id)),
                CoordinatorState::Active => {
                    slot.deleted_topics.push((name.to_owned(), id));
                    self.dirty.insert(*index);
                }
                CoordinatorState::Unloading => {}
            }
        }
    }

    /// Unloads the coordinator of a partition that is led elsewhere or whose log is gone. Its last effects
    /// complete the pending requests.
    pub fn unload(&mut self, partition: PartitionId) {
        if let Some(slot) = self.slots.get_mut(&partition.partition)
            && slot.partition == partition
        {
            slot.coordinator.unload();
            slot.state = CoordinatorState::Unloading;
            self.dirty.insert(partition.partition);
        }
    }

    /// Makes a coordinator that is loading, or has failed to load, begin again at once.
    fn restart_loading(&mut self, partition: PartitionId, now: Now) {
        let Some(slot) = self.slots.get_mut(&partition.partition) else { return };
        if slot.partition != partition {
            return;
        }

        let deleted = match &mut slot.state {
            CoordinatorState::Loading(_, deleted) => {
                slot.coordinator.unload();
                std::mem::take(deleted)
            }
            CoordinatorState::Failed(_, deleted) => std::mem::take(deleted),
            _ => return,
        };

        // A failed load whose backoff ends now is replaced by a new one at the next tick.
        slot.failures = 0;
        slot.state = CoordinatorState::Failed(now.mono, deleted);
        self.dirty.insert(partition.partition);
    }

    /// Unloads a coordinator that is bound to a leader epoch before `leader_epoch`.
    fn unload_older(&mut self, partition: PartitionId, leader_epoch: LeaderEpoch) {
        let slot = self.slots.get(&partition.partition);
        if C::IS_RELOADED_IN_EACH_EPOCH && slot.is_some_and(|slot| slot.leader_epoch < leader_epoch) {
            self.unload(partition);
        }
    }

    /// Unloads every coordinator, which redirects the clients of pending requests.
    pub fn unload_all(&mut self) {
        let all: Vec<PartitionId> = self.slots.values().map(|slot| slot.partition).collect();
        for partition in all {
            self.unload(partition);
        }
    }

    /// Returns `true` if this shard has no coordinator of this kind.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns `true` if there is a coordinator for this partition index and topic id.
    pub fn contains(&self, partition: PartitionId) -> bool {
        self.slots.get(&partition.partition).is_some_and(|slot| slot.partition == partition)
    }

    /// Returns the partition's coordinator and marks it dirty. A recreated topic has another id, and does not
    /// match.
    fn coordinator_of(&mut self, partition: PartitionId) -> Option<&mut C> {
        let slot = self.slots.get_mut(&partition.partition)?;
        if slot.partition != partition {
            return None;
        }

        self.dirty.insert(partition.partition);
        Some(&mut slot.coordinator)
    }

    /// Returns all coordinators, and marks them dirty.
    fn coordinators(&mut self) -> impl Iterator<Item = &mut C> {
        self.dirty.extend(self.slots.keys());
        self.slots.values_mut().map(|slot| &mut slot.coordinator)
    }

    /// Returns the earliest time at which a coordinator needs a tick. A loader that waits for no job needs
    /// one at once, to replay its next slice.
    fn find_deadline(&self) -> Monotonic {
        let deadlines = self.slots.values().map(|slot| match &slot.state {
            CoordinatorState::Loading(loader, _) if loader.awaited.is_some() => Monotonic::NEVER,
            CoordinatorState::Loading(..) => Monotonic(0),
            CoordinatorState::Active => slot.coordinator.poll_deadline(),
            CoordinatorState::Failed(reload_at, _) => *reload_at,
            CoordinatorState::Flushing(..) | CoordinatorState::Unloading => Monotonic::NEVER,
        });
        deadlines.min().unwrap_or(Monotonic::NEVER)
    }
}

impl CoordinatorRuntime {
    /// Loads the coordinators of the first metadata image.
    pub(crate) fn start(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        self.producer_ids.on_metadata(&cx.image);

        self.reconcile::<GroupCoordinator>(cx, replicas, now);
        self.reconcile::<TransactionCoordinator>(cx, replicas, now);
        self.reconcile_share_coordinators(cx, replicas, now);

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
        self.producer_ids.on_metadata(&image);

        // Drop the offsets and the share states of topics that are gone for good.
        for topic in changes.erased_topics(&image) {
            if changes.deleted_topics.contains_key(&topic.id) {
                self.groups.topic_deleted(&topic.name, topic.id);
            }
            // The offsets of a topic in the trash are stored under a name that is derived from its id. The
            // topic's original name may belong to a new topic by now.
            if changes.left_trash.contains_key(&topic.id) {
                self.groups.topic_deleted(&ottla_metadata::trash::name_of(topic.id), topic.id);
            }

            self.share_states.topic_deleted(&topic.name, topic.id);
        }

        for topic in changes.restored_topics(&image) {
            self.on_topic_restored(&topic.name, now);
        }

        if !changes.configs.is_empty() {
            self.update_limits(cx, replicas);
        }
        self.update_group_metadata(cx, changes, now);
        self.update_share_state_metadata(&image, now);

        // Load and unload coordinators, for each internal topic whose partitions have changed.
        let has_changed =
            |name| image.topics.by_name(name).is_some_and(|topic| changes.topics.contains_key(&topic.id));
        if has_changed(CONSUMER_OFFSETS) {
            self.reconcile::<GroupCoordinator>(cx, replicas, now);
        }
        if has_changed(TRANSACTION_STATE) {
            self.reconcile::<TransactionCoordinator>(cx, replicas, now);
            // The first request to a new transaction coordinator needs a producer id.
            self.request_producer_ids(cx);
        }
        if has_changed(SHARE_GROUP_STATE) {
            self.reconcile_share_coordinators(cx, replicas, now);
        }

        if changes.features {
            self.update_transaction_version(cx, now);
        }
    }

    /// Loads and unloads share coordinators to match the partitions that this shard leads.
    fn reconcile_share_coordinators(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        now: Now,
    ) {
        self.reconcile::<ShareStateCoordinator>(cx, replicas, now);
    }

    /// Handles a sub-request for the coordinator on `partition`. `origin` has the id to which the response
    /// is sent, and the sender.
    pub(crate) fn handle_request(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        origin: (RequestId, Sender),
        partition: Result<i32, ErrorCode>,
        request: CoordinatorRequest,
        now: Now,
    ) {
        match request {
            CoordinatorRequest::Group(context, request) => {
                self.submit::<GroupCoordinator>(cx, replicas, origin, partition, context, request, now);
            }
            CoordinatorRequest::Transaction(version, request) => {
                self.submit::<TransactionCoordinator>(cx, replicas, origin, partition, version, request, now);
            }
            CoordinatorRequest::ShareState(request) => {
                self.submit::<ShareStateCoordinator>(cx, replicas, origin, partition, (), request, now);
            }
        }
    }

    /// Passes a request to the coordinator on `partition`, or rejects it if the lookup of that partition has
    /// failed.
    fn submit<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        (reply_to, sender): (RequestId, Sender),
        partition: Result<i32, ErrorCode>,
        context: C::Context,
        request: C::Request,
        now: Now,
    ) {
        match partition {
            Ok(partition) => self.submit_or_hold::<C>(
                cx,
                replicas,
                CoordinatorRequestPart { reply_to, sender, context, partition, request },
                now,
            ),
            Err(error) => cx.rpc.reply(reply_to, C::into_sub_response(C::reject(&request, error, &context))),
        }
    }

    /// Notifies the coordinator on a changed partition, if there is one, of the committed offset.
    pub(crate) fn on_partition_changed(&mut self, replicas: &ReplicaManager, id: PartitionId, now: Now) {
        let Some(partition) = replicas.partition(id) else { return };

        let committed = partition.acknowledgeable();
        match &**partition.topic() {
            CONSUMER_OFFSETS => self.groups.committed(id, committed, now),
            TRANSACTION_STATE => self.transactions.committed(id, committed, now),
            SHARE_GROUP_STATE => self.share_states.committed(id, committed, now),
            _ => {}
        }
    }

    /// Runs the coordinators' timers that are due, and continues loading.
    pub(crate) fn tick(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        self.release_expired_heartbeats(cx, replicas, now);

        self.tick_kind::<GroupCoordinator>(cx, replicas, now);
        self.tick_kind::<TransactionCoordinator>(cx, replicas, now);
        self.tick_kind::<ShareStateCoordinator>(cx, replicas, now);

        if self.producer_ids.take_missed() {
            self.request_producer_ids(cx);
        }
    }

    /// Requests a block of producer ids from the controller, unless ids are left or a request is in flight.
    pub(crate) fn request_producer_ids(&mut self, cx: &mut ShardContext) {
        if self.producer_ids.begin_request() {
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::AllocateProducerIds { shard: cx.id }));
        }
    }

    /// Begins to load the coordinators of partitions that this shard now leads, and unloads the others.
    fn reconcile<C: Coordinator>(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        let Some(topic) = cx.image.topics.by_name(C::TOPIC) else { return };

        // Unload the coordinators whose partition this shard does not lead, and those that are bound to an
        // earlier leader epoch.
        let mut led = Vec::new();
        for index in topic.partitions.keys() {
            let id = PartitionId { topic_id: topic.id, partition: *index };
            match replicas.partition(id) {
                Some(partition) if partition.is_leader() && partition.is_online() => {
                    let leader_epoch = partition.leader_epoch();
                    led.push((id, leader_epoch));
                    C::table(self).0.unload_older(id, leader_epoch);
                }
                _ => C::table(self).0.unload(id),
            }
        }

        // Remove the unloaded coordinators first: a new one may need the same slot.
        self.run(cx, replicas, now);

        // Load the missing coordinators. A failed load keeps its backoff, unless a new leader epoch has
        // begun.
        for (id, leader_epoch) in led {
            let slot = C::table(self).0.slots.get(&id.partition);
            let is_kept = slot.is_some_and(|slot| {
                !matches!(slot.state, CoordinatorState::Failed(..)) || slot.leader_epoch >= leader_epoch
            });
            if !is_kept {
                self.begin_loading::<C>(cx, replicas, id, leader_epoch, 0, DeletedTopics::new());
            }
        }

        let table = C::table(self).0;
        table.deadline = table.find_deadline();
    }

    /// Begins to load a partition's coordinator. `failures` is the number of earlier failed attempts, and
    /// `deleted` has the topics that were deleted since the first one.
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

        let loader = Loader::new(self.next_loader_id, &cx.config, C::TOPIC, id.partition);
        self.next_loader_id += 1;

        let slot = CoordinatorSlot {
            coordinator: C::new(self, cx, partition),
            partition: id,
            leader_epoch,
            committed_offset: Offset::ZERO,
            failures,
            state: CoordinatorState::Loading(loader, deleted),
            deleted_topics: DeletedTopics::new(),
        };
        C::table(self).0.slots.insert(id.partition, slot);
    }

    /// Passes a request to the coordinator on a partition of this shard, unless it must be held back.
    fn submit_or_hold<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        part: CoordinatorRequestPart<C>,
        now: Now,
    ) {
        if let Some(part) = C::hold(self, cx, replicas, part, now) {
            self.submit_now(cx, replicas, part, now);
        }
    }

    /// Passes a request to the partition's current coordinator at once.
    fn submit_now<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        part: CoordinatorRequestPart<C>,
        now: Now,
    ) {
        let CoordinatorRequestPart { reply_to, sender, context, partition, request } = part;

        // If the coordinator is still loading, it may be able to finish in time for this request.
        self.load_now::<C>(cx, replicas, partition, now);
        self.maybe_warn_of_memory(cx, now);

        // Reserve the memory of the response before the coordinator copies its state into it.
        let reserved = match C::table(self).0.slots.get(&partition) {
            Some(slot) => cx.reserve_response(&sender.tenant, slot.coordinator.response_size(&request)),
            None => Err(ErrorCode::NOT_COORDINATOR),
        };
        let memory = match reserved {
            Ok(memory) => memory,
            Err(error) => {
                return cx.rpc.reply(reply_to, C::into_sub_response(C::reject(&request, error, &context)));
            }
        };

        let token = RequestToken(self.next_token);
        self.next_token += 1;
        self.in_flight.insert(token.0, InFlightRequest { reply_to, _memory: memory });

        // The audit events depend on the state before the request. They are recorded later, as far as the
        // response confirms them.
        if let Some(author) = &sender.author
            && let Some(slot) = C::table(self).0.slots.get(&partition)
        {
            let events = slot.coordinator.expected_events(&request, author, now);
            if !events.is_empty() {
                self.expected_events.insert(token, (sender.tenant.clone(), events));
            }
        }

        let (table, producer_ids) = C::table(self);
        if let Some(slot) = table.slots.get_mut(&partition) {
            slot.coordinator.set_sender(sender.tenant);
            slot.coordinator.request(token, context, request, now, producer_ids);
            table.dirty.insert(partition);
            if slot.coordinator.is_urgent() {
                self.run_kind::<C>(cx, replicas, now);
            }
        }

        // If the coordinator has found no producer id, request a block for the client's retry.
        if self.producer_ids.take_missed() {
            self.request_producer_ids(cx);
        }
    }

    /// Sends a coordinator's response.
    fn respond<C: Coordinator>(&mut self, cx: &mut ShardContext, token: RequestToken, response: C::Response) {
        if let Some(InFlightRequest { reply_to, .. }) = self.in_flight.remove(&token.0) {
            cx.rpc.reply(reply_to, C::into_sub_response(response));
        }
    }

    /// Tries to finish loading the partition's coordinator now, which succeeds if its log is short and
    /// cached.
    fn load_now<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        index: i32,
        now: Now,
    ) {
        // If the first step reads the whole log, the second one finds the end.
        for _ in 0..2 {
            let state = C::table(self).0.slots.get(&index).map(|slot| &slot.state);
            if !matches!(state, Some(CoordinatorState::Loading(loader, _)) if loader.awaited.is_none()) {
                return;
            }
            self.load_slice::<C>(cx, replicas, index, now);
        }
    }

    /// Runs the timers of the coordinators that are due, reloads failed ones, and loads one more slice.
    fn tick_kind<C: Coordinator>(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        let (table, producer_ids) = C::table(self);
        if table.deadline > now.mono {
            return;
        }

        // Run the timers, and find the loads that can continue. Only one of those gets a slice in each tick,
        // so that loading does not block the shard for long.
        let mut to_load = None;
        let mut to_reload = Vec::new();
        for (index, slot) in &mut table.slots {
            match &mut slot.state {
                CoordinatorState::Active if slot.coordinator.poll_deadline() <= now.mono => {
                    slot.coordinator.timer(now, producer_ids);
                    table.dirty.insert(*index);
                }
                CoordinatorState::Loading(loader, _) if loader.awaited.is_none() => {
                    to_load = to_load.or(Some(*index))
                }
                CoordinatorState::Failed(reload_at, deleted) if *reload_at <= now.mono => {
                    to_reload.push(DueReload {
                        partition: slot.partition,
                        leader_epoch: slot.leader_epoch,
                        failures: slot.failures,
                        deleted: std::mem::take(deleted),
                    });
                }
                _ => {}
            }
        }

        if !to_reload.is_empty() {
            // Send the pending responses of the coordinators that are about to be replaced.
            self.run_kind::<C>(cx, replicas, now);
        }
        for DueReload { partition, leader_epoch, failures, deleted } in to_reload {
            self.begin_loading::<C>(cx, replicas, partition, leader_epoch, failures, deleted);
            C::table(self).0.dirty.insert(partition.partition);
        }

        if let Some(index) = to_load {
            self.load_slice::<C>(cx, replicas, index, now);
        }
    }

    /// Passes the result of `job` to the loader of a coordinator of kind `C`, and replays the next slice. The
    /// result is ignored unless the loader waits for exactly this job: it may belong to an earlier loader.
    fn resume_loading_of<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        job: AwaitedJob,
        result: Result<Option<Vec<u8>>, StorageError>,
        now: Now,
    ) {
        let Some(slot) = C::table(self).0.slots.get_mut(&id.partition) else { return };
        let CoordinatorState::Loading(loader, _) = &mut slot.state else { return };
        if slot.partition != id || loader.awaited != Some(job) {
            return;
        }

        match result {
            Ok(bytes) => {
                loader.read_done(bytes);
                self.load_slice::<C>(cx, replicas, id.partition, now);
            }
            Err(error) => self.load_failed::<C>(id.partition, &error.into(), now),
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
        // Take the slot out of the table while loading, and put it back afterwards.
        let Some(mut slot) = C::table(self).0.slots.remove(&index) else { return };
        let result = Self::load_slice_of(cx, replicas, &mut slot, now);

        let id = slot.partition;
        let table = C::table(self).0;
        table.slots.insert(index, slot);
        table.dirty.insert(index);

        match result {
            Ok(true) => {}
            Ok(false) => table.unload(id),
            Err(error) => self.load_failed::<C>(index, &error, now),
        }
    }

    /// Replays one slice into `slot`. Returns `false` if the partition has no log.
    fn load_slice_of<C: Coordinator>(
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        slot: &mut CoordinatorSlot<C>,
        now: Now,
    ) -> Result<bool, loader::LoadError> {
        let CoordinatorState::Loading(loader, deleted) = &mut slot.state else { return Ok(true) };
        let id = slot.partition;
        let Some(partition) = replicas.partition_mut(id) else { return Ok(false) };

        if let Err(error) = partition.get_or_open_log(cx, now) {
            if partition.has_log_job() {
                loader.await_log_job();
                return Ok(true);
            }
            // The cause may be transient, such as too many open files. If the log is offline, another replica
            // will lead.
            return if matches!(partition.log_state(), LogState::Offline(_)) {
                Ok(false)
            } else {
                Err(loader::LoadError::Unopened(error))
            };
        }

        let Some(log) = partition.log_if_open() else { return Ok(false) };
        match loader.step(&mut slot.coordinator, log)? {
            Step::More => {}
            Step::Deferred(error) => {
                // The log needs work before it can be read. Wait for the job that does it. If none has begun,
                // nothing would resume the loader, so the load fails and is retried.
                partition.maybe_run_deferred_work(cx, now);
                if !partition.has_log_job() {
                    return Err(error.into());
                }
                loader.await_log_job();
            }
            Step::Read(read) => {
                cx.rpc.push(ShardEffect::Run(Job::Load { partition: id, loader_id: loader.id, read }));
            }
            Step::Loaded => {
                if let Some(count @ 1..) = loader.skipped_count {
                    let topic = C::TOPIC;
                    let partition = id.partition;
                    tracing::warn!(
                        topic,
                        partition,
                        count,
                        "skipped coordinator records that cannot be decoded"
                    );
                }

                let end = log.log_end_offset();
                let topics = std::mem::take(deleted);

                // The loaded state must be as durable as later writes, because records that only this replica
                // has may still be lost. So the coordinator of a replicated partition always waits until the
                // end of its log is committed. Without replication, only some kinds wait for the flush.
                partition.request_flush_if_required(end);

                let must_wait = C::IS_ACTIVE_ONLY_WHEN_FLUSHED || partition.replicas().is_some();
                if must_wait && partition.acknowledgeable() < end {
                    slot.state = CoordinatorState::Flushing(end, topics);
                } else {
                    slot.committed_offset = end;
                    slot.state = CoordinatorState::Active;
                    slot.coordinator.loaded(now);
                    if !topics.is_empty() {
                        slot.coordinator.topics_deleted(topics, now);
                    }
                }

                replicas.mark_changed(id);
            }
        }

        Ok(true)
    }

    /// Unloads a coordinator whose log could not be read, and schedules another attempt after a backoff.
    fn load_failed<C: Coordinator>(&mut self, index: i32, error: &loader::LoadError, now: Now) {
        let table = C::table(self).0;
        let Some(slot) = table.slots.get_mut(&index) else { return };

        let backoff = ExponentialBackoff::new(RELOAD_BACKOFF, RELOAD_BACKOFF_MAX).delay(slot.failures);
        slot.failures = slot.failures.saturating_add(1);

        // Only a record that cannot be replayed has a remedy: an operator can allow the loader to skip it.
        let topic = C::TOPIC;
        let cause = error.to_string();
        let read = FailedRead { topic: topic.to_owned(), partition: index, offset: None, cause };
        let event = matches!(error, loader::LoadError::Replay(_)).then_some(LogEvent::UnreadableRecord(read));
        tracing::error!(
            event = event.as_ref().map(LogEvent::as_field),
            topic,
            partition = index,
            %error,
            remedy = event.is_some().then_some("add the partition to ottla.coordinator.skip.unreadable"),
            ?backoff,
            "failed to load coordinator; retrying"
        );

        // Discard the partial state, but keep the deleted topics for the next attempt.
        slot.coordinator.unload();
        let deleted = match &mut slot.state {
            CoordinatorState::Loading(_, deleted) => std::mem::take(deleted),
            _ => DeletedTopics::new(),
        };
        slot.state = CoordinatorState::Failed(now.mono + backoff, deleted);
        table.dirty.insert(index);
    }

    /// Performs the effects of all coordinators, until none has any.
    pub(crate) fn run(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        while !self.is_idle() {
            self.run_kind::<GroupCoordinator>(cx, replicas, now);
            self.run_kind::<TransactionCoordinator>(cx, replicas, now);
            self.run_kind::<ShareStateCoordinator>(cx, replicas, now);
        }
    }

    /// Performs the effects of the group coordinators now, instead of at the end of the round.
    pub(crate) fn run_groups(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        self.run_kind::<GroupCoordinator>(cx, replicas, now);
    }

    /// Unloads the coordinator, of any kind, of a partition that is led elsewhere or whose log is gone.
    pub(crate) fn unload(&mut self, partition: PartitionId) {
        self.groups.unload(partition);
        self.transactions.unload(partition);
        self.share_states.unload(partition);
    }

    /// Restarts the load of a coordinator whose log is being repaired. A failed load need not wait for its
    /// backoff. A load in progress may have replayed a value whose tombstone a recopy removes, so it would
    /// never see the deletion of that value.
    pub(crate) fn restart_loading(&mut self, partition: PartitionId, now: Now) {
        self.groups.restart_loading(partition, now);
        self.transactions.restart_loading(partition, now);
        self.share_states.restart_loading(partition, now);
    }

    /// Handles the result of a [`Job::Load`].
    pub(crate) fn on_load_read(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        loader_id: u64,
        result: Result<Option<Vec<u8>>, StorageError>,
        now: Now,
    ) {
        self.resume_loading(cx, replicas, id, AwaitedJob::Read(loader_id), result, now);
    }

    /// Passes the result of `job` to the partition's loader, if it waits for that job.
    fn resume_loading(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        job: AwaitedJob,
        result: Result<Option<Vec<u8>>, StorageError>,
        now: Now,
    ) {
        if self.transactions.contains(id) {
            self.resume_loading_of::<TransactionCoordinator>(cx, replicas, id, job, result, now);
        } else if self.share_states.contains(id) {
            self.resume_loading_of::<ShareStateCoordinator>(cx, replicas, id, job, result, now);
        } else {
            self.resume_loading_of::<GroupCoordinator>(cx, replicas, id, job, result, now);
        }
    }

    /// Continues to load the coordinator of a partition, if it waited for the job that had the log.
    pub(crate) fn on_log_job_ended(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        now: Now,
    ) {
        self.resume_loading(cx, replicas, id, AwaitedJob::Log, Ok(None), now);
    }

    /// Appends a transaction marker to a partition without a coordinator. Returns its offset.
    pub(crate) fn append_marker(
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        marker: TxnMarker,
        now: Now,
    ) -> Result<Offset, ErrorCode> {
        if replicas.partition(id).is_some_and(|partition| partition.is_mirror()) {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        let timestamp = cx.identity.clock.for_timestamps(now).wall;
        let built = batch::build(timestamp, BatchContents::Marker(marker), Compression::None)?;
        Self::append_batch(cx, replicas, id, &built, now)
    }

    /// Returns the time of the next coordinator timer or loading step.
    pub(crate) fn next_deadline(&self) -> Monotonic {
        let groups = self.groups.deadline.min(self.confirmations.deadline());
        groups.min(self.transactions.deadline).min(self.share_states.deadline)
    }

    /// Performs the effects of the coordinators of one kind.
    fn run_kind<C: Coordinator>(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        if C::table(self).0.dirty.is_empty() {
            return;
        }

        while let Some(index) = C::table(self).0.dirty.pop_first() {
            // An effect needs the whole runtime, and may cause further effects. So the slot is looked up
            // again for each one.
            while let Some(slot) = C::table(self).0.slots.get_mut(&index) {
                if !slot.deleted_topics.is_empty() {
                    slot.coordinator.topics_deleted(std::mem::take(&mut slot.deleted_topics), now);
                }

                let Some(effect) = slot.coordinator.poll_effect() else { break };
                let partition = slot.partition;
                C::perform(self, cx, replicas, partition, effect, now);
            }

            while let Some(slot) = C::table(self).0.slots.get_mut(&index)
                && let Some((group, event)) = slot.coordinator.poll_rebalance()
            {
                self.rebalance_log.log(&group, &event, now.mono);
            }

            // An unloaded coordinator has now sent its last responses.
            let table = C::table(self).0;
            if table.slots.get(&index).is_some_and(|slot| matches!(slot.state, CoordinatorState::Unloading)) {
                table.slots.remove(&index);
            }
        }

        let table = C::table(self).0;
        table.deadline = table.find_deadline();
    }

    /// Appends a coordinator's batch, and passes the result to the coordinator.
    fn append_for<C: Coordinator>(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        partition: PartitionId,
        batch: AppendToken,
        built: Result<CoordinatorBatch, ErrorCode>,
        now: Now,
    ) {
        let result = built.and_then(|built| Self::append_batch(cx, replicas, partition, &built, now));
        if let Err(error) = result {
            let topic = C::TOPIC;
            tracing::warn!(topic, partition = partition.partition, %error, "failed to append coordinator records");
        }

        if let Some(slot) = C::table(self).0.slots.get_mut(&partition.partition)
            && slot.partition == partition
        {
            slot.coordinator.appended(batch, result, now);
        }

        replicas.mark_changed(partition);
    }

    /// Appends a batch to a partition that this broker leads, and returns its base offset. The caller must
    /// mark the partition as changed.
    fn append_batch(
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        batch: &CoordinatorBatch,
        now: Now,
    ) -> Result<Offset, ErrorCode> {
        let is_verification_enabled = cx.config.transactions.is_partition_verification_enabled;
        let partition = replicas.partition_mut(id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        if !partition.is_leader() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if !partition.has_enough_replicas() {
            return Err(ErrorCode::NOT_ENOUGH_REPLICAS);
        }
        if batch.bytes.len() > partition.topic_config().rules.batch_bytes_max as usize {
            return Err(ErrorCode::MESSAGE_TOO_LARGE);
        }

        let context = AppendContext {
            origin: AppendOrigin::Coordinator,
            leader_epoch: partition.leader_epoch(),
            transaction_version: batch.transaction_version,
            now,
        };
        let mut leader_batch = LeaderBatch::new(&batch.bytes).map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
        let header = *leader_batch.header();

        // A producer may write transactional records only if its transaction coordinator has confirmed that
        // this partition is in the transaction, or if the transaction is already open in this log.
        let is_transactional_data = header.attributes.is_transactional() && !header.attributes.is_control();
        let is_verified = partition.verifications().sequence_min(header.producer_id).is_some();
        let log = partition.get_or_open_log(cx, now)?;
        if is_transactional_data
            && is_verification_enabled
            && !is_verified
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

        partition.verifications_mut().appended(&header);
        partition.advance_high_watermark(now.mono);
        partition.request_flush_if_required(appended.last_offset.next());
        if rolled {
            // Flush the completed segment, as Kafka does: only then may it be compacted.
            partition.request_flush(appended.base_offset);
        }

        let records = (appended.last_offset.next().0 - appended.base_offset.0).unsigned_abs();
        cx.count_append(id.topic_id, batch.bytes.len(), Ok(records));
        Ok(appended.base_offset)
    }
}
