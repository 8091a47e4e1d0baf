//! The replicas of topics in the trash (docs/design/storage.md#trash).
//!
//! ```text
//!               rename               job: recover, sync, mark
//!   partition ─────────► unmarked ────────────────────────────► marked ──► erased
//!       ▲                    │                                     │
//!       └────────────────────┴─────────────────────────────────────┘
//!               rename back, and check the log as after a restart
//! ```
//!
//! A rename closes the fence of the log's jobs, which leaves the directory as a killed process would. But a
//! job can still write to a file that it has open, so nothing opens the log until that job has ended.

mod disk_space;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::TopicImage;
use ottla_metadata::trash::TrashEntry;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{PartitionId, TopicId, TopicPartition};
use ottla_replication::standing::Standing;
use ottla_storage::StorageError;
use ottla_storage::append::FollowerContext;
use ottla_storage::journal::JournaledBatches;
use ottla_storage::log::{LogFence, OpenContext, mark_stray};
use ottla_storage::proof::{CommittedDeletion, MetadataSource};
use ottla_storage::recovery::OnCorruption;
use ottla_storage::trash::{self, LogCheckpoints};

use self::disk_space::SpaceCheck;
use super::partition::{LogState, Partition};
use super::{ReplicaEvent, ReplicaManager};
use crate::config::source::EffectiveTopicConfig;
use crate::log_event::{LogEvent, report_stray};
use crate::message::TrashedDir;
use crate::shard::context::{ShardContext, owner_of};
use crate::shard::job::Job;
use crate::shard::job::log::{LogJob, LogJobDone, LogOutcome, LogTask, MarkTask, OpenTask};
use crate::shard::rpc::ShardEffect;

/// Maximum number of jobs in flight that mark replicas, so that the flushes of live logs are not delayed.
const MARK_JOBS_MAX: usize = 4;
/// Time after which work is repeated that has failed, such as on a full disk.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// A shard's replicas in the trash, and the work that their restores have left.
#[derive(Default)]
pub(super) struct Trash {
    replicas: BTreeMap<PartitionId, TrashedReplica>,
    /// The replicas that wait for the job that marks them.
    due: BTreeSet<PartitionId>,
    /// The job in flight of each replica that is in the trash, or has just left it.
    jobs: BTreeMap<PartitionId, LogFence>,
    /// The replicas whose marking, or whose abort of transactions, has failed.
    failed: BTreeSet<PartitionId>,
    /// The time at which the work for all of `failed` is tried again.
    retry_at: Monotonic,
    space_check: SpaceCheck,
}

/// The directory of one replica in the trash.
pub(super) struct TrashedReplica {
    /// Index of its log directory.
    pub(super) log_dir: usize,
    path: PathBuf,
    /// The checkpoints of the log. They leave the checkpoint files, because a new topic may take its name.
    pub(super) checkpoints: LogCheckpoints,
    /// `None` once the directory is synced and has its marker.
    unmarked: Option<Unmarked>,
}

/// A replica that has left the trash.
pub(super) struct Taken {
    pub(super) replica: TrashedReplica,
    /// `false` if its disk has failed, so that the directory still has its name in the trash.
    pub(super) is_renamed: bool,
}

/// The state of a directory that may not be durable.
#[derive(Clone, Default)]
struct Unmarked {
    /// Batches that only the journal may have.
    journaled: Option<Arc<JournaledBatches>>,
    /// `true` if a power loss may have torn the log, and no recovery has run since.
    may_be_torn: bool,
    /// `true` if the controller may rely on records that the log has lost.
    may_lack_records: bool,
    /// `true` if the log has never been used, and so has no directory yet.
    is_new: bool,
}

impl Trash {
    /// Returns `true` if the replica is in the trash, and its directory may not be durable.
    pub(super) fn is_unmarked(&self, id: PartitionId) -> bool {
        self.replicas.get(&id).is_some_and(|replica| replica.unmarked.is_some())
    }
}

impl TrashedReplica {
    /// Returns the arguments for opening the log, as after a kill.
    pub(super) fn open_context(&self, topic_id: TopicId, now: Now, seed: u64) -> OpenContext {
        let unmarked = self.unmarked.clone().unwrap_or_default();

        // As at a start: a recovery point that is too high would hide torn batches.
        let recovery_point = self.checkpoints.recovery_point.min(self.checkpoints.high_watermark);
        OpenContext {
            topic_id: Some(topic_id),
            recovery_point,
            former_end: Some(recovery_point),
            log_start_offset: self.checkpoints.log_start_offset,
            was_compacted: self.checkpoints.cleaned_up_to.is_some(),
            had_clean_shutdown: false,
            may_have_lost_writes: unmarked.may_be_torn,
            leader_epoch_max: None,
            on_corruption: OnCorruption::Keep { redundant: None },
            journaled: unmarked.journaled,
            now,
            seed,
        }
    }
}

impl ReplicaManager {
    /// Takes over this shard's directories of the trash that the start has found. Call it before the replicas
    /// of the first image are created, which take those of restored topics.
    pub(super) fn load_trash(&mut self, cx: &mut ShardContext) {
        let image = Arc::clone(&cx.image);
        for (log_dir, dir) in self.logs.dirs_mut().take_trashed() {
            // The topic may have been restored while the broker was down, and is then a live topic.
            let in_trash = image.trash.get(dir.id.topic_id).map(|entry| &entry.topic);
            let Some(topic) = in_trash.or_else(|| image.topics.by_id(dir.id.topic_id)) else { continue };
            if owner_of(&topic.name, dir.id.partition, cx.shard_count) == cx.id {
                self.load_trashed_dir(cx, topic, log_dir, dir);
            }
        }
    }

    /// Sets aside the directories of restored topics that the first image has not needed, because their
    /// replicas have other ones. A later restore must not take such an outdated copy.
    pub(super) fn discard_unused_trash(&mut self, cx: &mut ShardContext) {
        let image = Arc::clone(&cx.image);
        let unused: Vec<_> =
            self.trash.replicas.extract_if(.., |id, _| !image.trash.contains(id.topic_id)).collect();
        for (id, replica) in unused {
            self.trash.due.remove(&id);
            set_aside(cx, replica.path);
        }
    }

    /// Moves the directory of a partition that was just removed to the trash.
    pub(super) fn move_to_trash(&mut self, cx: &mut ShardContext, mut partition: Partition, now: Now) {
        // A failed disk may hang, and a shard that has closed its logs is done. The next start moves it.
        let log_dir = partition.log_dir();
        if self.logs.dirs().get(log_dir).is_offline || self.shutdown.has_closed_logs() {
            return;
        }

        let id = partition.id();
        let name = TopicPartition::new(&**partition.topic(), id.partition);
        let own_dir = self.logs.dirs().partition_dir(log_dir, partition.topic(), id.partition);
        let path = trash::path_of(&self.logs.dirs().get(log_dir).path, name, id.topic_id);
        if let Some(fence) = partition.fence_log_job() {
            self.trash.jobs.insert(id, fence);
        }
        let Some(ClosedDir { path: from, checkpoints, unmarked }) = take_directory(&mut partition, own_dir)
        else {
            return;
        };

        // An earlier time of the same topic in the trash may have left a directory there.
        if matches!(cx.disk.exists(&path), Ok(true)) {
            set_aside(cx, path.clone());
        }

        // A log that was never used has no directory to rename. The job that marks the replica creates it.
        if !unmarked.is_new {
            let delay = partition.topic_config().log.file_delete_delay;
            match trash::move_in(&*cx.disk, &from, &path, cx.random.uuid()) {
                Ok(placeholder) => self.logs.remove_later(placeholder, now.mono + delay),
                Err(error) if error.is_not_found() => return,
                // The directory keeps its name. A new topic of that name, or the next start, renames it.
                Err(error) => return self.fail_log_dir(cx, log_dir, &error),
            }
        }

        self.trash
            .replicas
            .insert(id, TrashedReplica { log_dir, path, checkpoints, unmarked: Some(unmarked) });
        self.trash.due.insert(id);
    }

    /// Renames the directory of a restored replica back. Returns `None` if the trash has none.
    pub(super) fn take_from_trash(
        &mut self,
        cx: &mut ShardContext,
        topic: &str,
        id: PartitionId,
    ) -> Option<Taken> {
        let replica = self.remove_from_trash(id)?;
        if self.logs.dirs().get(replica.log_dir).is_offline {
            return Some(Taken { replica, is_renamed: false });
        }

        // The directory of a deleted topic of the same name stays if the disk is full.
        let own_dir = self.logs.dirs().partition_dir(replica.log_dir, topic, id.partition);
        if matches!(cx.disk.exists(&own_dir), Ok(true)) {
            set_aside(cx, own_dir.clone());
        }

        // The loss marker makes the replica give way to another one, so it must exist before the rename.
        let unmarked = replica.unmarked.clone().unwrap_or_default();
        let marked =
            if unmarked.may_lack_records { trash::add_loss_marker(&*cx.disk, &replica.path) } else { Ok(()) };
        match marked.and_then(|()| cx.disk.rename(&replica.path, &own_dir)) {
            Ok(()) => Some(Taken { replica, is_renamed: true }),
            // Opening a log that was never used creates it.
            Err(error) if error.is_not_found() && unmarked.is_new => {
                Some(Taken { replica, is_renamed: true })
            }
            Err(error) if error.is_not_found() => None,
            Err(error) => {
                tracing::error!(%error, "failed to take a replica from the trash; it is offline until a restart");
                self.fail_log_dir(cx, replica.log_dir, &error);
                Some(Taken { replica, is_renamed: false })
            }
        }
    }

    /// Returns the fence of the job from before the restore that must end before the log is opened.
    pub(super) fn job_from_trash(&self, id: PartitionId) -> Option<LogFence> {
        self.trash.jobs.get(&id).cloned()
    }

    /// Removes the directories of the topics that have left the trash for good. If `source` is a snapshot, no
    /// record proves that, and the directories are only reported as stray.
    pub(super) fn erase_from_trash(
        &mut self,
        cx: &mut ShardContext,
        changes: &MetadataChanges,
        source: MetadataSource,
        now: Now,
    ) {
        let image = Arc::clone(&cx.image);
        let deletion = CommittedDeletion::by_record(source, &[], cx.identity.node_id);
        for topic in changes.erased_topics(&image) {
            for index in topic.partitions.keys() {
                let id = PartitionId { topic_id: topic.id, partition: *index };
                self.erase_replica_from_trash(cx, id, deletion, now);
            }
        }
    }

    /// Starts the jobs that are due, and repeats the work that has failed.
    pub(super) fn tick_trash(&mut self, cx: &mut ShardContext, now: Now) {
        if self.trash.retry_at <= now.mono && !cx.is_stopping {
            for id in std::mem::take(&mut self.trash.failed) {
                // Either the marking has failed, or the abort of a restored replica's transactions, which the
                // end of the round repeats for a changed partition.
                if self.trash.is_unmarked(id) {
                    self.trash.due.insert(id);
                } else {
                    self.mark_changed(id);
                }
            }
        }

        self.start_mark_jobs(cx, now);
        self.check_space_of_trash(cx, now);
    }

    /// Returns the time of the next call to [`Self::tick_trash`].
    pub(super) fn next_trash_deadline(&self, cx: &ShardContext) -> Monotonic {
        if cx.is_stopping {
            return Monotonic::NEVER;
        }
        let retry_at = if self.trash.failed.is_empty() { Monotonic::NEVER } else { self.trash.retry_at };
        retry_at.min(self.trash.space_check.deadline(cx))
    }

    /// Starts the jobs that make the directories in the trash durable.
    pub(super) fn start_mark_jobs(&mut self, cx: &mut ShardContext, now: Now) {
        while self.trash.jobs.len() < MARK_JOBS_MAX {
            let Some(id) = self.trash.due.pop_first() else { return };

            // An earlier job may still write to the directory. Its end makes the replica due again.
            if self.trash.jobs.contains_key(&id) {
                continue;
            }
            let Some(entry) = cx.image.trash.get(id.topic_id).cloned() else { continue };
            let Some(task) = self.mark_task(cx, &entry, id, now) else { continue };

            let fence = LogFence::new(Arc::clone(&cx.disk));
            self.trash.jobs.insert(id, fence.clone());
            let job = LogJob { fence, task: LogTask::Mark(task), syncs_truncation: false, now: now.wall };
            cx.rpc.push(ShardEffect::Run(Job::Log { partition: id, job: Box::new(job) }));
        }
    }

    /// Returns `true` if `done` is the result of a job of a replica that is or was in the trash.
    pub(super) fn is_job_of_trash(&self, id: PartitionId, done: &LogJobDone) -> bool {
        self.trash.jobs.get(&id) == Some(&done.fence)
    }

    /// Handles the result of a job for which [`Self::is_job_of_trash`] is `true`.
    pub(super) fn on_trash_job_done(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        done: LogJobDone,
        now: Now,
    ) {
        self.trash.jobs.remove(&id);

        // The result of a job whose fence was closed says nothing about the directory's present state. Such a
        // job has only kept others waiting: the marking, if the replica is in the trash, or the opening of
        // its log, if it has been restored.
        if let LogOutcome::Marked(result) = done.outcome
            && !done.fence.is_closed()
        {
            self.on_marked(cx, id, result, now);
        } else if self.trash.is_unmarked(id) {
            self.trash.due.insert(id);
        } else if self.partitions.get_mut(&id).is_some_and(|partition| partition.end_log_job(&done.fence)) {
            self.open_queue.push(id);
            self.events.push_back(ReplicaEvent::LogJobEnded(id));
        }
        self.start_mark_jobs(cx, now);
    }

    /// Returns `true` while a stopping shard waits for directories of the trash to become durable.
    pub(super) fn is_marking_trash(&self) -> bool {
        let is_awaited = |replica: &TrashedReplica| !self.logs.dirs().get(replica.log_dir).is_stalled;
        self.trash.jobs.keys().any(|id| self.trash.replicas.get(id).is_some_and(is_awaited))
    }

    /// Returns `true` if a directory of the trash may need the journal, or may not be synced.
    pub(super) fn has_unmarked_trash(&self) -> bool {
        let is_online = |replica: &&TrashedReplica| !self.logs.dirs().get(replica.log_dir).is_offline;
        self.trash.replicas.values().filter(is_online).any(|replica| replica.unmarked.is_some())
    }

    /// Aborts the transactions that were open when a restored topic was deleted. Their coordinators have not
    /// been able to send the markers, and will not do so again.
    pub(super) fn abort_orphaned_transactions(&mut self, id: PartitionId, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if !partition.has_orphaned_transactions() || self.trash.failed.contains(&id) {
            return;
        }

        let leader_epoch = partition.leader_epoch();
        let Some(log) = partition.log_if_open() else { return };
        let first_offset =
            log.oldest_open_transaction().and_then(|producer| producer.transaction_first_offset);
        let count = log.open_transaction_count();

        let markers = log.fencing_abort_markers(leader_epoch, now.wall);
        let appended = log.append_as_follower(&markers, &FollowerContext { leader_epoch, now });
        let end = log.log_end_offset();

        partition.advance_high_watermark(now.mono);
        partition.request_flush_if_required(end);

        if let Err(error) = appended {
            tracing::warn!(partition = partition.name(), %error, "failed to abort transactions; will retry");
            self.retry_later(id, now);
            return;
        }

        let noun = if count == 1 { "transaction" } else { "transactions" };
        let cause = format!("the restore from the trash has aborted {count} open {noun}");
        tracing::warn!(
            event = LogEvent::LostRecords(partition.failed_read(first_offset, &cause)).as_field(),
            partition = partition.name(),
            count,
            first_offset = first_offset.map(|offset| offset.0),
            "aborted the transactions that were open when the topic was deleted"
        );
    }

    /// Takes over one directory of the trash that the start has found in the log directory at `log_dir`.
    fn load_trashed_dir(
        &mut self,
        cx: &mut ShardContext,
        topic: &TopicImage,
        log_dir: usize,
        dir: TrashedDir,
    ) {
        let id = dir.id;
        let Some(registration) = topic.partition(id.partition) else { return };
        let state = self.logs.dirs().get(log_dir).clone();

        // An interrupted move can leave a directory in two log directories. The metadata names the newer one.
        if self.trash.replicas.contains_key(&id) {
            if registration.directory(cx.identity.node_id) != Some(state.directory_id) {
                return set_aside(cx, dir.path);
            }
            if let Some(other) = self.remove_from_trash(id) {
                set_aside(cx, other.path);
            }
        }

        let mut unmarked = None;
        if !dir.is_marked {
            self.trash.due.insert(id);

            // A disk that was restored from a snapshot looks intact to the broker. Only the controller knows
            // that the broker has registered after an unclean shutdown since the deletion.
            let entry = cx.image.trash.get(id.topic_id);
            let is_unclean = state.may_have_lost_writes
                || entry.is_some_and(|entry| cx.image.trash.was_unclean_since(cx.identity.node_id, entry));
            unmarked = Some(Unmarked {
                journaled: self.logs.journaled_batches(id, log_dir, dir.name()),
                may_be_torn: state.may_have_lost_writes,
                // The controller has removed such a broker from the ISRs of live topics, but not from those
                // of the topics in the trash. So the replica itself must give way after a restore.
                may_lack_records: is_unclean && registration.replicas.len() > 1,
                is_new: false,
            });
        }

        let TrashedDir { path, checkpoints, .. } = dir;
        self.trash.replicas.insert(id, TrashedReplica { log_dir, path, checkpoints, unmarked });
    }

    /// Forgets a replica, and keeps its job out of the directory.
    fn remove_from_trash(&mut self, id: PartitionId) -> Option<TrashedReplica> {
        let replica = self.trash.replicas.remove(&id)?;
        self.trash.due.remove(&id);
        self.trash.failed.remove(&id);
        if let Some(fence) = self.trash.jobs.get(&id) {
            fence.close();
        }
        Some(replica)
    }

    /// Removes a replica's directory if it is in the trash. Without a `deletion`, the directory is stray.
    pub(super) fn erase_replica_from_trash(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        deletion: Option<CommittedDeletion>,
        now: Now,
    ) {
        let Some(replica) = self.remove_from_trash(id) else { return };
        if self.logs.dirs().get(replica.log_dir).is_offline {
            return;
        }
        let Some(proof) = deletion else {
            return report_stray(&replica.path, &"a snapshot of the metadata lacks its entry in the trash");
        };

        match trash::erase(&*cx.disk, &replica.path, proof, cx.random.uuid()) {
            Ok(unlink) => self.logs.remove_later(unlink, now.mono),
            Err(error) if error.is_not_found() => {}
            Err(error) => report_stray(&replica.path, &error),
        }
    }

    /// Returns the work that makes a replica's directory durable, or `None` if it needs none or its disk has
    /// failed.
    fn mark_task(
        &self,
        cx: &mut ShardContext,
        entry: &TrashEntry,
        id: PartitionId,
        now: Now,
    ) -> Option<MarkTask> {
        let replica = self.trash.replicas.get(&id)?;
        let unmarked = replica.unmarked.as_ref()?;
        if self.logs.dirs().get(replica.log_dir).is_offline {
            return None;
        }

        // Opening a log scans its unsynced segments, so an ordinary deletion leaves that to the restore. The
        // job opens it only to replay the journal, to remove a torn tail, or to create the directory.
        let mut open = None;
        if unmarked.journaled.is_some() || unmarked.may_be_torn || unmarked.is_new {
            let config = EffectiveTopicConfig::with_overrides(
                &entry.topic.name,
                &entry.configs,
                &cx.image,
                &cx.config,
            );

            let is_sole = entry.topic.partition(id.partition)?.replicas.len() < 2;
            let mut context = replica.open_context(id.topic_id, now, cx.random.next_u64());
            if is_sole {
                context.on_corruption = OnCorruption::KeepAll;
            }

            open = Some(OpenTask {
                partition_dir: replica.path.clone(),
                config: Arc::clone(&config.log),
                context,
                closes_incomplete: !is_sole,
                // Recovery removes the signs that records may be lost, such as a torn tail. With a minimum
                // end, it leaves a loss marker in their place.
                end_min: (!is_sole && !unmarked.is_new).then_some(replica.checkpoints.high_watermark),
            });
        }

        Some(MarkTask {
            partition_dir: replica.path.clone(),
            open,
            may_lack_records: unmarked.may_lack_records,
            checkpoints: replica.checkpoints,
        })
    }

    /// Handles the result of the job that has synced and marked a replica's directory.
    fn on_marked(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        result: Result<(), StorageError>,
        now: Now,
    ) {
        let Some(replica) = self.trash.replicas.get_mut(&id) else { return };
        let log_dir = replica.log_dir;
        match result {
            Ok(()) => replica.unmarked = None,
            Err(error) if error.is_not_found() => {
                tracing::warn!(%error, "a directory of the trash is missing; a restore will lack this replica");
                self.remove_from_trash(id);
            }
            Err(error) => {
                self.fail_log_dir(cx, log_dir, &error);
                self.retry_later(id, now);
            }
        }
    }

    /// Schedules another attempt for a replica. It shares the time of those that have failed before it.
    fn retry_later(&mut self, id: PartitionId, now: Now) {
        if self.trash.failed.is_empty() {
            self.trash.retry_at = now.mono + RETRY_BACKOFF;
        }
        self.trash.failed.insert(id);
    }
}

/// The directory of a replica whose log has been closed for the trash.
struct ClosedDir {
    /// The present path of the directory.
    path: PathBuf,
    checkpoints: LogCheckpoints,
    unmarked: Unmarked,
}

/// Closes the log of a partition, and returns its directory. Returns `None` if the replica has lost its
/// directory. `own_dir` is the directory unless the log knows another.
fn take_directory(partition: &mut Partition, own_dir: PathBuf) -> Option<ClosedDir> {
    let is_intact = partition.standing() == Standing::Serve && !partition.may_lack_restored_records();
    let may_lack_records = !matches!(partition.standing(), Standing::Serve | Standing::Unchecked);
    let mut unmarked = Unmarked { may_lack_records, ..Unmarked::default() };
    let mut checkpoints = LogCheckpoints {
        high_watermark: partition.high_watermark(),
        cleaned_up_to: partition.cleaned_up_to(),
        ..LogCheckpoints::default()
    };

    let has_lost_log = partition.has_lost_log();
    let dir = match partition.take_log() {
        LogState::Open(log) => {
            log.fence().close();
            checkpoints.recovery_point = log.recovery_point_checkpoint();
            checkpoints.log_start_offset = log.log_start_checkpoint();
            checkpoints.cleaned_up_to = log.cleaner_checkpoint();
            log.dir().to_path_buf()
        }
        LogState::Busy { partition_dir, recovery_point, log_start_offset } => {
            checkpoints.recovery_point = recovery_point;
            checkpoints.log_start_offset = log_start_offset;
            partition_dir
        }
        // The directory is missing although it should have records. Creating an empty one would hide that
        // from the restore.
        LogState::Closed { is_new: true, .. } if !is_intact || has_lost_log => return None,
        LogState::Closed { partition_dir, open, is_new } => {
            checkpoints.recovery_point = open.recovery_point;
            checkpoints.log_start_offset = open.log_start_offset;
            unmarked.journaled = open.journaled;
            unmarked.may_be_torn = open.may_have_lost_writes && !is_new;
            unmarked.is_new = is_new;
            partition_dir
        }
        LogState::Offline(kept) => {
            let kept = kept?;
            checkpoints.recovery_point = kept.recovery_point;
            checkpoints.log_start_offset = kept.log_start_offset;
            unmarked.journaled = kept.journaled;
            unmarked.may_be_torn = kept.may_be_torn;
            own_dir
        }
    };
    Some(ClosedDir { path: dir, checkpoints, unmarked })
}

/// Gives a directory a `-stray` name that no topic id has, and reports it.
fn set_aside(cx: &mut ShardContext, path: PathBuf) {
    let stray = mark_stray(&*cx.disk, &path, cx.random.uuid()).unwrap_or(path);
    report_stray(&stray, &"it is in the way of a replica of the trash, or is an outdated copy of one");
}
