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
//! Source: KIP-405; Kafka `RemoteLogManager`, `TopicBasedRemoteLogMetadataManager`;
//! docs/design/storage.md#tiered-storage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::delta::MetadataChanges;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::message::Request;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId};
use ottla_storage::remote::RemotePartition;
use ottla_storage::remote::backup::Owner;

use crate::log_throttle::LogThrottle;
use crate::peer::{PeerBody, PeerChannel, PeerResponseBody};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::remote::{RemoteJob, RemoteJobDone, RemoteOutcome, RemoteWork, Write};
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::Partition;
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::outbound::{OutboundRequestKind, RemoteRequest};
use audit::Audit;
use backups::Backups;
use claim::Claim;
use consumer::{Barrier, MetadataConsumer};
use copy::CopyTask;
use deleted_topics::DeletedTopics;
use discard::Discards;
use expiration::ExpirationTask;
use lost_records::LostRecords;
use restart::Restart;
use segments::Segments;
use slots::{JobKind, Slots};
use sweep::Sweep;
use writer::MetadataWriter;

mod audit;
mod backups;
mod claim;
mod consumer;
mod copy;
mod deleted_topics;
mod discard;
mod expiration;
mod lost_records;
mod restart;
mod segments;
mod slots;
mod sweep;
mod verification;
mod writer;

/// Time after which a failed request for the metadata topic is repeated, or an unmet condition checked again.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Interval of the attempts to create the metadata topic and to claim the prefix.
const SETUP_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of partitions that one run takes from the timers, and from each queue. Their tasks tend to
/// be due together, and the shard serves requests between two runs.
const RUN_PARTITIONS_MAX: usize = 32;
/// Time after which unused blocks leave the cache.
const CACHE_IDLE_TIME: Duration = Duration::from_secs(60);

/// The tiered storage of one shard. It is idle if the broker has no remote storage.
pub(crate) struct RemoteLogManager {
    segments: Segments,
    consumer: MetadataConsumer,
    writer: MetadataWriter,
    lost_records: LostRecords,
    /// The tasks of the partitions that this broker leads.
    tasks: BTreeMap<PartitionId, LeaderTask>,
    /// The restarts of logs after a remote segment that are in progress.
    restarts: BTreeMap<PartitionId, Restart>,
    /// Partitions with a cleanup job in flight, which may outlive its task.
    cleaning: BTreeSet<PartitionId>,
    /// By [`JobKind`].
    slots: [Slots; 4],
    /// The times at which [`Self::run_partition`] is due. An outdated entry causes a harmless run.
    timers: BTreeSet<(Monotonic, PartitionId)>,
    /// Partitions to run when the barrier of a metadata partition is passed, by that partition.
    barrier_waiters: BTreeMap<i32, BTreeSet<PartitionId>>,
    deleted_topics: DeletedTopics,
    discards: Discards,
    backups: Backups,
    audit: Audit,
    claim: Claim,
    /// The barriers that followers have yet to pass in these leader epochs.
    follower_barriers: BTreeMap<PartitionId, (LeaderEpoch, Barrier)>,
    /// The time at which idle blocks next leave the cache. Only shard 0 evicts, because all shards share it.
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
    /// The reason why the broker only reads the store, if an operator must remove it.
    pub claim_conflict: Option<Arc<str>>,
    /// `true` while the services wait for the end of a restore.
    pub are_services_held: bool,
    /// The led partitions with complete segments that `__remote_log_metadata` lacks, and the numbers of
    /// those.
    pub unknown_segments: Vec<(RemotePartition, usize)>,
    /// The same for the partitions of topics that the metadata lacks, although no record has deleted them.
    pub unknown_topics: Vec<(RemotePartition, usize)>,
}

/// The work of the leader of a partition that is tiered, or may still have objects.
struct LeaderTask {
    partition: RemotePartition,
    leader_epoch: LeaderEpoch,
    is_tiered: bool,
    /// Passed once everything that earlier leaders have committed is read (KAFKA-20732).
    barrier: Barrier,
    /// The time of this task's entry in `timers`.
    next_run: Monotonic,
    copy: CopyTask,
    expiration: ExpirationTask,
    sweep: Sweep,
}

/// Exponential backoff of a task's calls to the store.
#[derive(Default)]
struct Backoff {
    failure_count: u32,
    until: Monotonic,
}

impl Backoff {
    /// Counts a failure, and sets the time of the next attempt.
    fn fail(&mut self, cx: &mut ShardContext, now: Now) {
        let config = &cx.config.remote_storage;
        let delay_max = config.task_backoff_max.min(Duration::from_secs(3600));
        let delay = ExponentialBackoff::new(config.task_backoff, delay_max).delay(self.failure_count);

        // The jitter is a fraction between `-task_jitter` and `task_jitter`.
        let jitter = config.task_jitter * (cx.random.below(2001) as f64 / 1000.0 - 1.0);
        self.until = now.mono + delay.mul_f64(1.0 + jitter);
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
            lost_records: LostRecords::default(),
            tasks: BTreeMap::new(),
            restarts: BTreeMap::new(),
            cleaning: BTreeSet::new(),
            slots: Default::default(),
            timers: BTreeSet::new(),
            barrier_waiters: BTreeMap::new(),
            deleted_topics: DeletedTopics::new(start),
            discards: Discards::default(),
            backups: Backups::new(start),
            audit: Audit::new(start),
            claim: Claim::new(start),
            follower_barriers: BTreeMap::new(),
            next_eviction: if cx.id.0 == 0 { start } else { Monotonic::NEVER },
            failure_log: LogThrottle::default(),
        }
    }

    pub fn snapshot(&self, cx: &ShardContext) -> RemoteStorageSnapshot {
        RemoteStorageSnapshot {
            cached_size: cx.remote_storage.as_ref().map_or(0, |storage| storage.cached_size()),
            pending_read_count: cx.budgets.remote_reads.used(),
            claim_conflict: self.claim.conflict(),
            are_services_held: cx.budgets.service_hold.reason().is_some(),
            unknown_segments: self.tasks.values().filter_map(|task| self.unknown_segments(task)).collect(),
            unknown_topics: self.deleted_topics.unknown().to_vec(),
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
        queues.into_iter().fold(timer.min(metadata).min(periodic).min(self.claim.deadline()), Monotonic::min)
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

        // If the metadata topic was created or deleted, everything that was read from it is void.
        let is_replaced = self.consumer.on_metadata(cx, replicas);
        if is_replaced {
            self.segments = Segments::default();
            self.writer = MetadataWriter::default();
            self.lost_records = LostRecords::default();
            self.tasks.clear();
            self.follower_barriers.clear();
            self.timers.extend(self.restarts.keys().map(|id| (Monotonic(0), *id)));
        }

        claim::maybe_hold_services(cx);
        self.update_owner(cx, now);
        if changes.is_some_and(|changes| !changes.brokers.is_empty() || changes.has_broker_configs()) {
            self.claim.on_brokers_changed(cx, now);
        }

        // Events may have waited for a leader of their metadata partition.
        self.writer.wake(now.mono);

        // Reconcile the partitions that have changed, or all that may have objects if the changes are
        // unknown.
        let ids: BTreeSet<PartitionId> = match changes {
            Some(changes) if !is_replaced => {
                let id = |topic_id| move |index: &i32| PartitionId { topic_id, partition: *index };
                let changed = changes
                    .topics
                    .iter()
                    .flat_map(|(topic, changed)| changed.partitions.iter().map(id(*topic)));
                let deleted = changes
                    .deleted_topics
                    .values()
                    .flat_map(|topic| topic.partitions.keys().map(id(topic.id)));
                changed.chain(deleted).chain(replicas.take_reconfigured()).collect_set()
            }
            _ => {
                let tiered = replicas
                    .partitions()
                    .filter(|partition| may_have_objects(partition))
                    .map(|partition| partition.id());
                tiered.chain(self.tasks.keys().copied()).collect_set()
            }
        };
        for id in ids {
            self.reconcile(replicas, id);
        }

        if let Some(changes) = changes {
            self.deleted_topics.on_metadata(changes, &cx.image, now);
            if changes.acls || !changes.configs.is_empty() || !changes.deleted_topics.is_empty() {
                self.backups.on_metadata_changed(now);
            }
        }
    }

    /// Applies the configs that have reached replicas after their image.
    pub fn apply_late_configs(&mut self, replicas: &mut ReplicaManager) {
        for id in replicas.take_reconfigured() {
            self.reconcile(replicas, id);
        }
    }

    /// Passes a partition's segments to its replica, and starts, ends or wakes its leader's task.
    fn reconcile(&mut self, replicas: &mut ReplicaManager, id: PartitionId) {
        let replica = replicas.partition_mut(id);
        let leader = replica.as_ref().filter(|replica| replica.is_leader());
        let is_leader = leader.is_some();

        // A task ends with its leader epoch, and when tiered storage is enabled or disabled.
        let is_current = |task: &LeaderTask| {
            leader.is_some_and(|leader| {
                leader.leader_epoch() == task.leader_epoch && leader.remote().is_some() == task.is_tiered
            })
        };
        if self.tasks.get(&id).is_some_and(|task| !is_current(task)) {
            self.tasks.remove(&id);

            // Stop announcing the task's deletions. Replicas may rely on these segments, if tiered storage is
            // enabled again.
            for (segment, _) in self.segments.of(id) {
                self.writer.cancel_deletion(segment.id);
            }
        }

        let barrier = self.follower_barriers.remove(&id);
        let Some(replica) = replica else { return };
        let partition = RemotePartition { topic: Arc::clone(replica.topic()), id };
        let leader_epoch = replica.leader_epoch();
        let is_tiered = replica.remote().is_some();

        // A follower relies on the segments only once it has passed a barrier in this leader epoch. It keeps
        // the barrier for which it already waits.
        if let Some(remote) = replica.remote_mut() {
            remote.set_finished(self.segments.finished(&partition));
            if !is_leader && remote.loaded_in != Some(leader_epoch) {
                let barrier = barrier.filter(|(epoch, _)| *epoch == leader_epoch);
                let barrier = barrier.unwrap_or_else(|| (leader_epoch, self.consumer.barrier(id)));
                self.follower_barriers.insert(id, barrier);
            } else if !is_leader {
                // The follower has passed its barrier. If its log has lost the leader epochs of the offsets
                // that are only remote, the segments supply them.
                expiration::complete_epochs(replica);
            }
        }

        // Only a leader has a task, and only while the partition may have objects.
        if !is_leader || !(may_have_objects(replica) || self.segments.of(id).next().is_some()) {
            self.tasks.remove(&id);
        } else if !self.tasks.contains_key(&id) {
            if let Some(remote) = replica.remote_mut() {
                remote.loaded_in = None;
                remote.copy_status = Default::default();
            }
            let task = LeaderTask {
                partition,
                leader_epoch,
                is_tiered,
                barrier: self.consumer.barrier(id),
                next_run: Monotonic::NEVER,
                copy: CopyTask::default(),
                expiration: ExpirationTask::default(),
                sweep: Sweep::default(),
            };
            self.tasks.insert(id, task);
        }

        self.wake(id);
    }

    /// Lets a follower rely on the remote segments once it has read all deletions that began before its
    /// leader epoch. Tiered storage may have been disabled meanwhile.
    fn run_follower(&mut self, replicas: &mut ReplicaManager, id: PartitionId) {
        if let Some(&(epoch, barrier)) = self.follower_barriers.get(&id)
            && self.has_passed(barrier, id)
        {
            self.follower_barriers.remove(&id);
            let Some(partition) = replicas.partition_mut(id) else { return };
            if let Some(remote) = partition.remote_mut() {
                remote.loaded_in = Some(epoch);
            }
            expiration::complete_epochs(partition);
        }
    }

    /// Makes the next [`Self::run`] advance a partition's task, restart or barrier, if it has one.
    pub fn wake(&mut self, id: PartitionId) {
        if self.tasks.contains_key(&id)
            || self.restarts.contains_key(&id)
            || self.follower_barriers.contains_key(&id)
        {
            self.timers.insert((Monotonic(0), id));
        }
    }

    /// Does all work that is due.
    pub fn run(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        if self.next_deadline(cx) > now.mono {
            return;
        }

        self.run_claim(cx, now);

        if self.next_eviction <= now.mono {
            self.next_eviction = now.mono + CACHE_IDLE_TIME;
            if let Some(storage) = &cx.remote_storage {
                storage.evict_idle();
            }
        }

        // Run the partitions that wait to start a job, and then those whose timers are due.
        for kind in JobKind::ALL {
            self.run_queue(cx, replicas, kind, now);
        }
        let mut due = BTreeSet::new();
        while due.len() < RUN_PARTITIONS_MAX && self.timers.first().is_some_and(|(time, _)| *time <= now.mono)
        {
            due.extend(self.timers.pop_first().map(|(_, id)| id));
        }
        for id in due {
            self.run_partition(cx, replicas, id, now);
        }

        self.run_deleted_topics(cx, now);
        self.run_discards(cx, now);
        self.run_cluster_backup(cx, now);
        self.run_audit(cx, now);

        // The consumer and the writer come last, so that they send the barriers and events of this run.
        self.consumer.run(cx, now);
        self.writer.run(cx, now);
    }

    /// Runs the partitions that wait to start a job of this kind, while one may start.
    fn run_queue(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, kind: JobKind, now: Now) {
        let limit = kind.limit(&cx.config.remote_storage);
        for _ in 0..RUN_PARTITIONS_MAX {
            let Some(id) = self.slots(kind).next(limit, now.mono) else { return };
            self.run_partition(cx, replicas, id, now);

            // A partition that starts a job leaves the queue. If it is still the first, it needs no job any
            // more, and must not block the others.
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

    /// Returns `true` if `barrier` is passed. Otherwise the partition is run when it is.
    fn has_passed(&mut self, barrier: Barrier, id: PartitionId) -> bool {
        let is_passed = self.consumer.is_passed(barrier, id);
        if !is_passed && let Some(index) = self.consumer.partition_of(id) {
            self.barrier_waiters.entry(index).or_default().insert(id);
        }
        is_passed
    }

    /// Advances all work of a partition, and schedules the next run of its task.
    fn run_partition(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        now: Now,
    ) {
        self.run_restart(cx, replicas, id, now);
        self.run_follower(replicas, id);
        self.run_verification(cx, replicas, id, now);

        // The task is taken out of the map while it runs, because it needs the whole manager.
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
        let Some(partition) = replicas.partition_mut(id) else { return Monotonic::NEVER };

        // Report why nothing can be copied yet. The first run after the barrier clears the reason of the
        // earlier runs. Later runs keep the status, which may have the error of an upload.
        let reason = if self.consumer.is_passed(task.barrier, id) {
            self.claim.failure()
        } else {
            Some("__remote_log_metadata is not loaded".into())
        };
        if let Some(remote) = partition.remote_mut()
            && (reason.is_some() || remote.loaded_in.is_none())
        {
            remote.copy_status.failure = reason;
        }

        // A new leader copies and deletes nothing until it knows all that its predecessors have committed.
        if !self.has_passed(task.barrier, id) {
            return Monotonic::NEVER;
        }

        // If remote segments continue the log, as after a restore, the log restarts after them.
        if self.begin_leader_restart(partition) && partition.awaits_remote_start() {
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

        // A restored leader with an empty log could not abort its old transactions before.
        if partition.has_orphaned_transactions() {
            replicas.mark_changed(id);
        }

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
                    self.lost_records.on_consumed(&event);
                    self.segments.apply(event);
                }
                self.on_consumed(cx, replicas, now);
            }
            RemoteRequest::ListOffsets(leader) => {
                for index in self.consumer.on_listed(leader, response, now) {
                    self.on_records_lost(index);
                }
                self.on_consumed(cx, replicas, now);
            }
            RemoteRequest::Produce(index) => self.writer.on_response(index, response, now),
            RemoteRequest::Restart(id, number) => {
                self.on_restart_response(cx, replicas, (id, number), response, now)
            }
            RemoteRequest::ProbeLeaders => self.on_leaders_probed(response),
        }
    }

    /// Passes on the changes that the consumer has read.
    fn on_consumed(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        for id in self.segments.take_changed() {
            self.reconcile(replicas, id);
            if !cx.image.keeps_topic(id.topic_id) {
                self.deleted_topics.wake(now.mono + RETRY_BACKOFF);
            }
        }

        for index in self.consumer.take_passed() {
            for id in self.barrier_waiters.remove(&index).unwrap_or_default() {
                self.wake(id);
            }
        }

        // No snapshot is written during a repair. If the broker restarts, the old snapshot makes it notice
        // the lost records again, and repeat the repair.
        self.rewrite_lost_records();
        if self.lost_records.is_empty() {
            self.consumer.maybe_write_snapshot(cx, &self.segments);
        }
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
                for event in self.consumer.on_snapshot_loaded(cx, snapshot) {
                    self.segments.apply(event);
                }
                self.on_consumed(cx, replicas, now);
            }
            RemoteOutcome::SnapshotWritten => self.consumer.on_snapshot_written(),
            RemoteOutcome::DeletedTopicsLoaded(ids) => self.deleted_topics.on_loaded(ids, now),
            RemoteOutcome::Start(segment, result) => {
                self.on_start_downloaded(cx, replicas, &segment, result, now)
            }
            RemoteOutcome::Verified(copy, result) => self.on_verified(cx, replicas, &copy, result, now),
            RemoteOutcome::Audited(segment, result) => self.on_audited(segment, result),
            RemoteOutcome::Claimed(owner, result) => self.on_claimed(cx, &owner, result, now),
            RemoteOutcome::Uploaded(id, result) => self.on_uploaded(cx, replicas, id, result, now),
            RemoteOutcome::Cleaned(id, step, result) => self.on_cleaned(cx, id, &step, result, now),
            RemoteOutcome::ClusterBackedUp(result) => self.on_cluster_backed_up(result, now),
            RemoteOutcome::OffsetsBackedUp(index, end, result) => {
                self.on_offsets_backed_up(index, end, result, now)
            }
        }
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
