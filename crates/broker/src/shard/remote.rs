//! `RemoteLogManager`: the decisions of tiered storage. Jobs move the bytes.
//!
//! ```text
//!  copy, expiration, deleted_topics ──events──► writer ──► __remote_log_metadata
//!            ▲                                                      │
//!            └───────────── segments ◄── consumer ◄─────────────────┘
//! ```
//!
//! Every shard reads the whole metadata topic, and keeps the segments of the partitions that it would own. A
//! task acts on a state only after it has read it back, so the state is committed. Tasks are level-triggered:
//! each run derives the next step from the current state.
//!
//! Source: KIP-405; Kafka `RemoteLogManager`, `TopicBasedRemoteLogMetadataManager`; docs/decisions/0053.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::message::Request;
use ottla_protocol::messages::alter_partition_request::{AlterPartitionRequest, TopicData};
use ottla_protocol::time::{ClockWatch, Monotonic, Now};
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId};
use ottla_storage::remote::backup::Owner;
use ottla_storage::remote::{RemoteError, RemoteErrorKind, RemotePartition};

use crate::log_throttle::LogThrottle;
use crate::peer::{PeerBody, PeerChannel, PeerResponseBody};
use crate::shard::context::{ShardContext, millis};
use crate::shard::job::Job;
use crate::shard::job::remote::{RemoteJob, RemoteJobDone, RemoteOutcome, RemoteWork, Write, owner};
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::Partition;
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::outbound::{OutboundRequestKind, RemoteRequest};
use audit::Audit;
use backups::Backups;
use consumer::{Barrier, MetadataConsumer};
use copy::CopyTask;
use deleted_topics::DeletedTopics;
use discard::Discards;
use expiration::ExpirationTask;
use restart::Restart;
use segments::Segments;
use slots::{JobKind, Slots};
use writer::MetadataWriter;

mod audit;
mod backups;
mod consumer;
mod copy;
mod deleted_topics;
mod discard;
mod expiration;
mod restart;
mod segments;
mod slots;
mod writer;

/// Time after which a failed request for the metadata topic is repeated, or an unmet condition checked again.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Interval of the attempts to create the metadata topic and to claim the prefix.
const SETUP_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of partitions that one run takes from the timers, and from each queue. Their tasks tend to
/// be due together, and the shard serves requests between two runs.
const RUN_PARTITIONS_MAX: usize = 32;
/// Timeout of a confirmation by the controller.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which unused blocks leave the cache.
const CACHE_IDLE_TIME: Duration = Duration::from_secs(60);

/// The tiered storage of one shard. It is idle if the broker has no remote storage.
pub(crate) struct RemoteLogManager {
    segments: Segments,
    consumer: MetadataConsumer,
    writer: MetadataWriter,
    tasks: BTreeMap<PartitionId, LeaderTask>,
    restarts: BTreeMap<PartitionId, Restart>,
    /// Partitions with a cleanup job in flight, which may outlive its task.
    cleaning: BTreeSet<PartitionId>,
    /// By [`JobKind`].
    slots: [Slots; 3],
    clock: ClockWatch,
    /// The time before which no segment expires by age, after a jump of the wall clock.
    distrusts_clock_until: Monotonic,
    /// The times at which [`Self::run_partition`] is due. An outdated entry causes a harmless run.
    timers: BTreeSet<(Monotonic, PartitionId)>,
    /// Partitions to run when the barrier of a metadata partition is passed, by that partition.
    barrier_waiters: BTreeMap<i32, BTreeSet<PartitionId>>,
    deleted_topics: DeletedTopics,
    discards: Discards,
    backups: Backups,
    audit: Audit,
    claim: Claim,
    /// The reason for which the store has last refused the claim, until an attempt succeeds.
    claim_conflict: Option<Arc<str>>,
    next_setup: Monotonic,
    next_eviction: Monotonic,
    failure_log: LogThrottle,
}

/// The state of a broker's remote storage, as one shard sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteStorageSnapshot {
    /// Number of bytes in the cache, which all shards share.
    pub cached_size: usize,
    /// Number of reads of all shards that are queued or running.
    pub pending_read_count: usize,
    /// The description of the prefix's owner, if that is another cluster.
    pub claim_conflict: Option<Arc<str>>,
}

/// The state of this cluster's ownership of the prefix. Nothing is written or deleted without it.
#[derive(Debug, PartialEq)]
enum Claim {
    /// With the reason for which the last attempt failed.
    Missing(Option<Arc<str>>),
    InFlight(Option<Arc<str>>),
    Held(Owner),
}

/// The work of the leader of a partition that is tiered, or may still have objects.
struct LeaderTask {
    partition: RemotePartition,
    leader_epoch: LeaderEpoch,
    is_tiered: bool,
    /// Passed once everything that earlier leaders have committed is read (KAFKA-20732).
    barrier: Barrier,
    next_run: Monotonic,
    copy: CopyTask,
    expiration: ExpirationTask,
}

/// Exponential backoff of a task's calls to the store.
#[derive(Default)]
struct Backoff {
    failure_count: u32,
    until: Monotonic,
}

impl Backoff {
    fn fail(&mut self, cx: &mut ShardContext, now: Now) {
        let config = &cx.config.remote_storage;
        let delay = config.task_backoff.saturating_mul(1 << self.failure_count.min(20));
        let jitter = config.task_jitter * (cx.random.below(2001) as f64 / 1000.0 - 1.0);
        self.until = now.mono
            + delay.min(config.task_backoff_max).min(Duration::from_secs(3600)).mul_f64(1.0 + jitter);
        self.failure_count += 1;
    }
}

impl RemoteLogManager {
    pub fn new(cx: &ShardContext, now: Now) -> Self {
        // The shard of the controller listeners owns no partitions.
        let is_enabled = cx.remote_storage.is_some() && cx.id.0 < cx.shard_count;
        let start = if is_enabled { now.mono } else { Monotonic::NEVER };
        Self {
            segments: Segments::default(),
            consumer: MetadataConsumer::default(),
            writer: MetadataWriter::default(),
            tasks: BTreeMap::new(),
            restarts: BTreeMap::new(),
            cleaning: BTreeSet::new(),
            slots: Default::default(),
            clock: ClockWatch::new(now),
            distrusts_clock_until: Monotonic(0),
            timers: BTreeSet::new(),
            barrier_waiters: BTreeMap::new(),
            deleted_topics: DeletedTopics::new(start),
            discards: Discards::default(),
            backups: Backups::new(start),
            audit: Audit::new(start),
            claim: Claim::Missing(None),
            claim_conflict: None,
            next_setup: start,
            next_eviction: if cx.id.0 == 0 { start } else { Monotonic::NEVER },
            failure_log: LogThrottle::default(),
        }
    }

    pub fn snapshot(&self, cx: &ShardContext) -> RemoteStorageSnapshot {
        RemoteStorageSnapshot {
            cached_size: cx.remote_storage.as_ref().map_or(0, |storage| storage.cached_size()),
            pending_read_count: cx.budgets.remote_reads.used(),
            claim_conflict: self.claim_conflict.clone(),
        }
    }

    /// Returns the time of the next call to [`Self::run`].
    pub fn next_deadline(&self, cx: &ShardContext) -> Monotonic {
        if cx.is_stopping || cx.remote_storage.is_none() {
            return Monotonic::NEVER;
        }
        let timer = self.timers.first().map_or(Monotonic::NEVER, |(time, _)| *time);
        let metadata = self.consumer.deadline().min(self.writer.deadline());
        let periodic = self.deleted_topics.deadline().min(self.backups.deadline()).min(self.next_eviction);
        let periodic = periodic.min(self.audit.deadline());
        let config = &cx.config.remote_storage;
        let queues = JobKind::ALL.map(|kind| self.slots[kind as usize].deadline(kind.limit(config)));
        queues.into_iter().fold(timer.min(metadata).min(periodic).min(self.next_setup), Monotonic::min)
    }

    /// Starts and ends the tasks that a new metadata image affects; `None` for the first image.
    pub fn on_metadata(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        changes: Option<&MetadataChanges>,
        now: Now,
    ) {
        if cx.remote_storage.is_none() || cx.id.0 >= cx.shard_count {
            return;
        }
        let is_replaced = self.consumer.on_metadata(cx, replicas);
        if is_replaced {
            (self.segments, self.writer) = (Segments::default(), MetadataWriter::default());
            (self.claim, self.next_setup) = (Claim::Missing(None), now.mono);
            self.tasks.clear();
            self.timers.extend(self.restarts.keys().map(|id| (Monotonic(0), *id)));
        }
        self.writer.wake(now.mono);
        let ids: Vec<PartitionId> = match changes {
            Some(changes)
                if !is_replaced && changes.configs.is_empty() && changes.deleted_topics.is_empty() =>
            {
                let ids = changes.topics.iter().flat_map(|(topic_id, changed)| {
                    changed
                        .partitions
                        .iter()
                        .map(|index| PartitionId { topic_id: *topic_id, partition: *index })
                });
                ids.collect()
            }
            _ => {
                let tiered = replicas.partitions().filter(|it| may_have_objects(it)).map(|it| it.id());
                tiered.chain(self.tasks.keys().copied()).collect::<BTreeSet<_>>().into_iter().collect()
            }
        };
        ids.into_iter().for_each(|id| self.reconcile(replicas, id));
        if changes.is_some_and(|changes| !changes.deleted_topics.is_empty()) {
            self.deleted_topics.wake(now.mono);
        }
        if changes.is_some_and(|it| it.acls || !it.configs.is_empty() || !it.deleted_topics.is_empty()) {
            self.backups.on_metadata_changed(now);
        }
    }

    /// Passes a partition's segments to its replica, and starts, ends or wakes its leader's task.
    fn reconcile(&mut self, replicas: &mut ReplicaManager, id: PartitionId) {
        let replica = replicas.partition_mut(id);
        if !replica.as_ref().is_some_and(|it| it.is_leader()) && self.tasks.remove(&id).is_some() {
            // The next leader may rely on these segments, if tiered storage is enabled again.
            self.segments.of(id).for_each(|(segment, _)| self.writer.cancel_deletion(segment.id));
        }
        let Some(replica) = replica else { return };
        let partition = RemotePartition { topic: Arc::clone(replica.topic()), id };
        let (leader_epoch, is_tiered) = (replica.leader_epoch(), replica.remote().is_some());
        if let Some(remote) = replica.remote_mut() {
            let mut finished = self.segments.finished(&partition);
            // A deletion that began while tiered storage was disabled can commit after it is enabled again.
            if finished.iter().any(|it| self.writer.is_deleting(it.id)) {
                finished = finished.iter().filter(|it| !self.writer.is_deleting(it.id)).cloned().collect();
            }
            remote.set_finished(finished);
        }
        if !replica.is_leader() || !(may_have_objects(replica) || self.segments.of(id).next().is_some()) {
            self.tasks.remove(&id);
            return;
        }
        if self
            .tasks
            .get(&id)
            .is_none_or(|task| (task.leader_epoch, task.is_tiered) != (leader_epoch, is_tiered))
        {
            if let Some(remote) = replica.remote_mut() {
                (remote.loaded_in, remote.copy_status) = Default::default();
            }
            let (barrier, next_run) = (self.consumer.barrier(id), Monotonic::NEVER);
            let (copy, expiration) = (CopyTask::default(), ExpirationTask::new());
            let task = LeaderTask { partition, leader_epoch, is_tiered, barrier, next_run, copy, expiration };
            self.tasks.insert(id, task);
        }
        self.wake(id);
    }

    /// Makes the next [`Self::run`] advance a partition's task or restart, if it has one.
    pub fn wake(&mut self, id: PartitionId) {
        if self.tasks.contains_key(&id) || self.restarts.contains_key(&id) {
            self.timers.insert((Monotonic(0), id));
        }
    }

    /// Does all work that is due.
    pub fn run(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        if self.next_deadline(cx) > now.mono {
            return;
        }
        if self.next_setup <= now.mono {
            self.set_up(cx, now);
        }
        if self.next_eviction <= now.mono {
            self.next_eviction = now.mono + CACHE_IDLE_TIME;
            cx.remote_storage.iter().for_each(|storage| storage.evict_idle());
        }
        // Like local retention, which skips one check after a jump. Followers watch the clock too, because
        // they may be elected.
        if self.clock.jump_ms(now).is_some() {
            let interval = millis(cx.config.log_manager.retention_check_interval_ms);
            self.distrusts_clock_until = now.mono + interval.max(cx.config.remote_storage.task_interval);
        }
        JobKind::ALL.into_iter().for_each(|kind| self.run_queue(cx, replicas, kind, now));
        let mut due = BTreeSet::new();
        while due.len() < RUN_PARTITIONS_MAX && self.timers.first().is_some_and(|(time, _)| *time <= now.mono)
        {
            due.extend(self.timers.pop_first().map(|(_, id)| id));
        }
        due.into_iter().for_each(|id| self.run_partition(cx, replicas, id, now));
        self.run_deleted_topics(cx, now);
        self.run_discards(cx, now);
        self.run_cluster_backup(cx, now);
        self.run_audit(cx, now);
        self.consumer.run(cx, now);
        self.writer.run(cx, now);
    }

    /// Runs the partitions that wait to start a job of this kind, while one may start.
    fn run_queue(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, kind: JobKind, now: Now) {
        let limit = kind.limit(&cx.config.remote_storage);
        for _ in 0..RUN_PARTITIONS_MAX {
            let Some(id) = self.slots(kind).next(limit, now.mono) else { return };
            self.run_partition(cx, replicas, id, now);
            // A partition that is still the first has no need for a job any more.
            if self.slots(kind).next(limit, now.mono) == Some(id) {
                self.slots(kind).dequeue(id);
            }
        }
    }

    fn slots(&mut self, kind: JobKind) -> &mut Slots {
        &mut self.slots[kind as usize]
    }

    /// Returns `true` if the partition may start a job of this kind now. Otherwise it is run when it may.
    fn may_start(&mut self, cx: &ShardContext, kind: JobKind, id: PartitionId, now: Now) -> bool {
        self.slots(kind).try_enter(id, kind.limit(&cx.config.remote_storage), now.mono)
    }

    /// Creates the metadata topic, and claims the prefix.
    fn set_up(&mut self, cx: &mut ShardContext, now: Now) {
        self.next_setup = Monotonic::NEVER;
        let Claim::Missing(reason) = &self.claim else { return };
        if let Some(topic) = cx.image.topics.by_name(REMOTE_LOG_METADATA) {
            let owner = owner(&cx.identity.cluster_id, topic.id);
            self.claim = Claim::InFlight(reason.clone());
            let awaits_restore = cx.config.remote_storage.is_restore_enabled;
            return start_write(cx, owner, Write::Claim { awaits_restore });
        }
        self.next_setup = now.mono + SETUP_INTERVAL;
        let is_active = cx.image.cluster.broker(cx.identity.node_id).is_some_and(|broker| broker.is_active());
        if cx.id.0 == 0 && is_active {
            cx.create_missing_topic(REMOTE_LOG_METADATA);
        }
    }

    /// Returns the owner with which to change the store, unless this broker may have been replaced.
    fn owner(&self, cx: &ShardContext, now: Now) -> Option<Owner> {
        match &self.claim {
            Claim::Held(owner) if !cx.is_session_expired(now) && !cx.is_stopping => Some(owner.clone()),
            _ => None,
        }
    }

    /// Returns `true` if `barrier` is passed. Otherwise the partition is run when it is.
    fn has_passed(&mut self, barrier: Barrier, id: PartitionId) -> bool {
        let is_passed = self.consumer.is_passed(barrier, id);
        if !is_passed && let Some(index) = self.consumer.partition_of(id) {
            self.barrier_waiters.entry(index).or_default().insert(id);
        }
        is_passed
    }

    fn run_partition(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        now: Now,
    ) {
        self.run_restart(cx, replicas, id, now);
        let Some(mut task) = self.tasks.remove(&id) else { return };
        self.timers.remove(&(task.next_run, id));
        let periodic = now.mono + cx.config.remote_storage.task_interval;
        task.next_run = periodic.min(self.run_task(cx, replicas, &mut task, now));
        self.timers.insert((task.next_run, id));
        self.tasks.insert(id, task);
    }

    /// Advances a leader's task. Returns the time at which it must run again, if that is before its interval.
    fn run_task(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        task: &mut LeaderTask,
        now: Now,
    ) -> Monotonic {
        let id = task.partition.id;
        let reason = match &self.claim {
            _ if !self.consumer.is_passed(task.barrier, id) => {
                Some("__remote_log_metadata is not loaded".into())
            }
            Claim::Missing(reason) | Claim::InFlight(reason) => reason.clone(),
            Claim::Held(_) => None,
        };
        let Some(partition) = replicas.partition_mut(id) else { return Monotonic::NEVER };
        // The first run after the barrier clears the reason of the earlier ones.
        if let Some(remote) = partition.remote_mut().filter(|it| reason.is_some() || it.loaded_in.is_none()) {
            remote.copy_status.failure = reason;
        }
        if !self.has_passed(task.barrier, id) {
            return Monotonic::NEVER;
        }
        if partition.awaits_remote_start() && self.begin_leader_restart(partition) {
            return now.mono + SETUP_INTERVAL;
        }
        // Logs are opened in the background, a few at a time. The end of a log's job wakes its task.
        if partition.awaits_first_open() || partition.has_log_job() {
            return Monotonic::NEVER;
        }
        if partition.log_if_open().is_none() {
            return now.mono + if partition.is_online() { RETRY_BACKOFF } else { SETUP_INTERVAL };
        }
        let leader_epoch = partition.leader_epoch();
        if let Some(remote) = partition.remote_mut() {
            remote.loaded_in = Some(leader_epoch);
        }
        expiration::complete_epochs(partition);
        let copy = self.run_copy(cx, replicas, task, now);
        copy.min(self.run_expiration(cx, replicas, task, now))
    }

    /// Handles the response to one of this component's requests; `None` if it failed.
    pub fn on_response(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        request: RemoteRequest,
        response: Option<&PeerResponseBody>,
        now: Now,
    ) {
        match request {
            RemoteRequest::Fetch(leader) => {
                for event in self.consumer.on_fetched(cx, leader, response, now) {
                    self.writer.on_consumed(&event);
                    self.segments.apply(event);
                }
                self.on_consumed(cx, replicas, now);
            }
            RemoteRequest::ListOffsets(leader) => {
                self.consumer.on_listed(leader, response, now);
                self.on_consumed(cx, replicas, now);
            }
            RemoteRequest::Produce(index) => self.writer.on_response(index, response, now),
            RemoteRequest::Restart(id, number) => {
                self.on_restart_response(cx, replicas, (id, number), response, now)
            }
            RemoteRequest::ProbeTopics => self.on_topics_probed(response, now),
            RemoteRequest::ProbeLeaders => self.on_leaders_probed(response),
        }
    }

    /// Passes on the changes that the consumer has read.
    fn on_consumed(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        for id in self.segments.take_changed() {
            self.reconcile(replicas, id);
            if cx.image.topics.by_id(id.topic_id).is_none() {
                self.deleted_topics.wake(now.mono + RETRY_BACKOFF);
            }
        }
        for index in self.consumer.take_passed() {
            self.barrier_waiters.remove(&index).into_iter().flatten().for_each(|id| self.wake(id));
        }
        self.consumer.maybe_write_snapshot(cx, &self.segments);
    }

    /// Handles the result of a [`Job::Remote`].
    pub fn on_job_done(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        done: RemoteJobDone,
        now: Now,
    ) {
        match done.0 {
            RemoteOutcome::SnapshotLoaded(snapshot) => {
                let events = self.consumer.on_snapshot_loaded(cx, snapshot);
                events.into_iter().for_each(|event| self.segments.apply(event));
                self.on_consumed(cx, replicas, now);
            }
            RemoteOutcome::SnapshotWritten => self.consumer.on_snapshot_written(),
            RemoteOutcome::Start(segment, result) => {
                self.on_start_downloaded(cx, replicas, &segment, result, now)
            }
            RemoteOutcome::Audited(segment, result) => self.on_audited(segment, result),
            RemoteOutcome::Claimed(owner, result) => self.on_claimed(cx, owner, result, now),
            RemoteOutcome::Uploaded(id, result) => self.on_uploaded(cx, replicas, id, result, now),
            RemoteOutcome::Cleaned(id, step, result) => self.on_cleaned(cx, id, &step, result, now),
            RemoteOutcome::ClusterBackedUp(result) => self.on_cluster_backed_up(result, now),
            RemoteOutcome::OffsetsBackedUp(index, end, result) => {
                self.on_offsets_backed_up(index, end, result, now)
            }
        }
    }

    fn on_claimed(&mut self, cx: &ShardContext, claimed: Owner, result: Result<(), RemoteError>, now: Now) {
        let topic = cx.image.topics.by_name(REMOTE_LOG_METADATA);
        if topic.is_none_or(|topic| owner(&cx.identity.cluster_id, topic.id) != claimed) {
            return;
        }
        match result {
            Ok(()) => {
                (self.claim, self.claim_conflict) = (Claim::Held(claimed), None);
                self.timers.extend(self.tasks.keys().map(|id| (Monotonic(0), *id)));
            }
            Err(error) => {
                (self.claim, self.next_setup) =
                    (Claim::Missing(Some(error.to_string().into())), now.mono + SETUP_INTERVAL);
                if error.kind == RemoteErrorKind::Foreign {
                    self.claim_conflict = Some(error.reason.as_str().into());
                }
                let is_expected =
                    error.kind == RemoteErrorKind::Foreign && cx.config.remote_storage.is_restore_enabled;
                if cx.id.0 == 0 && !is_expected {
                    self.log_failure("claim the prefix", &error, now);
                }
            }
        }
    }

    /// Logs a failed change of the store, and gives up the claim if another cluster has taken the prefix
    /// over.
    fn on_write_failed(&mut self, action: &str, error: &RemoteError, now: Now) {
        if error.kind == RemoteErrorKind::Foreign && matches!(self.claim, Claim::Held(_)) {
            (self.claim, self.next_setup) = (Claim::Missing(Some(error.to_string().into())), now.mono);
        }
        self.log_failure(action, error, now);
    }

    fn log_failure(&mut self, action: &str, error: &dyn std::fmt::Display, now: Now) {
        if let Some(suppressed) = self.failure_log.allow(now.mono) {
            tracing::warn!(%error, suppressed, "tiered storage failed to {action}; retrying");
        }
    }
}

/// Returns `true` if the topic is tiered, or was. A write that has timed out can create an object after the
/// deletion of the last segment.
fn may_have_objects(partition: &Partition) -> bool {
    partition.remote().is_some() || partition.topic_config().topic.remote_log_delete_on_disable
}

fn start_job(cx: &mut ShardContext, work: RemoteWork) {
    cx.rpc.push(ShardEffect::Run(Job::Remote(Box::new(RemoteJob(work)))));
}

fn start_write(cx: &mut ShardContext, owner: Owner, write: Write) {
    if let Some(storage) = cx.remote_storage.clone() {
        start_job(cx, RemoteWork::Write(storage, owner, write));
    }
}

/// Sends a request to a broker, which may be this one.
fn send<R>(cx: &mut ShardContext, broker: BrokerId, request: R, purpose: RemoteRequest)
where
    R: Request + std::fmt::Debug + Send + Sync + 'static,
{
    let channel = match purpose {
        RemoteRequest::Fetch(_) => PeerChannel::RemoteMetadataFetcher,
        RemoteRequest::Produce(_) => PeerChannel::RemoteMetadataWriter,
        _ => PeerChannel::Coordination,
    };
    let kind = OutboundRequestKind::Remote(purpose);
    if broker == cx.identity.node_id {
        cx.rpc.send_internal(&request, kind);
    } else {
        cx.send_to_broker(broker, channel, PeerBody::new(request), kind);
    }
}

/// Sends an AlterPartition to the controller, and returns its sequence number. Returns `None` if there are no
/// topics, or this broker is not registered.
fn send_probe(cx: &mut ShardContext, topics: Vec<TopicData>, kind: RemoteRequest) -> Option<u64> {
    let broker = cx.image.cluster.broker(cx.identity.node_id).filter(|_| !topics.is_empty())?;
    let request = AlterPartitionRequest { broker_id: broker.id.0, broker_epoch: broker.epoch.0, topics };
    Some(cx.rpc.send_to_controller(&request, OutboundRequestKind::Remote(kind)))
}
