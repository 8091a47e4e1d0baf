//! The directories of a shard's replicas in the trash, and the jobs that make them durable.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::TopicImage;
use ottla_metadata::trash::TrashEntry;
use ottla_protocol::marks::reach;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId, TopicId, TopicPartition};
use ottla_replication::standing::Standing;
use ottla_storage::StorageError;
use ottla_storage::journal::JournaledBatches;
use ottla_storage::log::{LogFence, OpenContext, mark_stray};
use ottla_storage::proof::{CommittedDeletion, MetadataSource};
use ottla_storage::recovery::OnCorruption;
use ottla_storage::trash::{self, LogCheckpoints};

use crate::config::source::EffectiveTopicConfig;
use crate::log_event::report_stray;
use crate::message::TrashedDir;
use crate::shard::context::{ShardContext, owner_of};
use crate::shard::job::Job;
use crate::shard::job::log::{LogJob, LogJobDone, LogOutcome, LogTask, MarkTask, OpenTask};
use crate::shard::log_manager::LogManager;
use crate::shard::log_manager::dirs::LogDirs;
use crate::shard::replica::partition::{LogState, Partition};
use crate::shard::rpc::ShardEffect;

/// Maximum number of jobs in flight that mark replicas, so that the flushes of live logs are not delayed.
const MARK_JOBS_MAX: usize = 4;
/// Time after which work is repeated that has failed, such as on a full disk.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// A shard's replicas in the trash, and the work that their restores have left.
///
/// Invariant: only replicas in the trash are `due`, and a replica has at most one job. The fence of that job
/// is closed whenever the directory is renamed, so a job with an open fence has seen its present state.
#[derive(Default)]
pub(crate) struct Trash {
    replicas: BTreeMap<PartitionId, TrashedReplica>,
    /// The replicas that wait for the job that marks them.
    due: BTreeSet<PartitionId>,
    /// The job in flight of each replica that is in the trash, or has just left it.
    jobs: BTreeMap<PartitionId, LogFence>,
    /// The replicas whose marking, or whose abort of transactions, has failed.
    failed: BTreeSet<PartitionId>,
    /// The time at which the work for all of `failed` is tried again.
    retry_at: Monotonic,
}

/// The directory of one replica in the trash.
pub(crate) struct TrashedReplica {
    /// Index of its log directory.
    pub log_dir: usize,
    path: PathBuf,
    /// The checkpoints of the log. They leave the checkpoint files, because a new topic may take its name.
    pub checkpoints: LogCheckpoints,
    /// `None` once the directory is synced and has its marker.
    unmarked: Option<Unmarked>,
}

/// A replica that has left the trash.
pub(crate) struct Taken {
    pub replica: TrashedReplica,
    /// `false` if its disk has failed, so that the directory still has its name in the trash.
    pub is_renamed: bool,
    /// The error of the rename, which the caller must handle as one of the log directory.
    pub error: Option<StorageError>,
}

/// The work that the end of a job of the trash leaves to the caller.
pub(crate) enum JobEnd {
    /// There is none.
    Handled,
    /// The marking has failed in this log directory. The caller handles the error, and then calls
    /// [`Trash::retry_later`].
    Failed { log_dir: usize, error: StorageError },
    /// The job with this fence has ended, and the replica needs no marking. If it has been restored, its log
    /// may be opened now.
    Released(LogFence),
}

/// The state of a directory that may not be durable.
#[derive(Clone, Default)]
struct Unmarked {
    /// Batches that only the journal may have.
    journaled: Option<Arc<JournaledBatches>>,
    /// `true` if a power loss may have torn the log, and no recovery has run since.
    may_be_torn: bool,
    /// `true` if the log has never been used, and so has no directory yet.
    is_new: bool,
}

impl Trash {
    /// Returns `true` if the replica is in the trash, and its directory may not be durable.
    pub fn is_unmarked(&self, id: PartitionId) -> bool {
        self.replicas.get(&id).is_some_and(|replica| replica.unmarked.is_some())
    }

    /// Takes over this shard's directories of the trash that the start has found. Call it before the replicas
    /// of the first image are created, which take those of restored topics.
    pub fn load(&mut self, cx: &mut ShardContext, logs: &mut LogManager) {
        let image = Arc::clone(&cx.image);
        for (log_dir, dir) in logs.dirs_mut().take_trashed() {
            // The topic may have been restored while the broker was down, and is then a live topic.
            let in_trash = image.trash.get(dir.id.topic_id).map(|entry| &entry.topic);
            let Some(topic) = in_trash.or_else(|| image.topics.by_id(dir.id.topic_id)) else { continue };
            if owner_of(&topic.name, dir.id.partition, cx.shard_count) == cx.id {
                self.load_dir(cx, logs, topic, log_dir, dir);
            }
        }
    }

    /// Sets aside the directories of restored topics that the first image has not needed, because their
    /// replicas have other ones. A later restore must not take such an outdated copy.
    pub fn discard_unused(&mut self, cx: &mut ShardContext) {
        let image = Arc::clone(&cx.image);
        let unused: Vec<_> =
            self.replicas.extract_if(.., |id, _| !image.trash.contains(id.topic_id)).collect();
        for (id, replica) in unused {
            self.due.remove(&id);
            set_aside(cx, replica.path);
        }
    }

    /// Moves the directory of a partition that was just removed to the trash.
    ///
    /// Errors: the rename has failed. The directory keeps its name, until a new topic of that name or the
    /// next start renames it.
    pub fn move_in(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut LogManager,
        mut partition: Partition,
        now: Now,
    ) -> Result<(), StorageError> {
        let log_dir = partition.log_dir();
        let id = partition.id();
        let name = TopicPartition::new(&**partition.topic(), id.partition);
        let own_dir = logs.dirs().partition_dir(log_dir, partition.topic(), id.partition);
        let path = trash::path_of(&logs.dirs().get(log_dir).path, name, id.topic_id);
        if let Some(fence) = partition.fence_log_job() {
            self.jobs.insert(id, fence);
        }
        let Some(ClosedDir { path: from, checkpoints, unmarked }) = take_directory(&mut partition, own_dir)
        else {
            return Ok(());
        };

        // An earlier time of the same topic in the trash may have left a directory there.
        if matches!(cx.disk.exists(&path), Ok(true)) {
            set_aside(cx, path.clone());
        }

        // A log that was never used has no directory to rename. The job that marks the replica creates it.
        if !unmarked.is_new {
            let delay = partition.topic_config().log.file_delete_delay;
            match trash::move_in(&*cx.disk, &from, &path, cx.random.uuid()) {
                Ok(placeholder) => logs.remove_later(placeholder, now.mono + delay),
                Err(error) if error.is_not_found() => return Ok(()),
                Err(error) => return Err(error),
            }
        }

        self.replicas.insert(id, TrashedReplica { log_dir, path, checkpoints, unmarked: Some(unmarked) });
        self.due.insert(id);
        Ok(())
    }

    /// Renames the directory of a restored replica back. Returns `None` if the trash has none.
    pub fn take(
        &mut self,
        cx: &mut ShardContext,
        dirs: &LogDirs,
        topic: &str,
        id: PartitionId,
    ) -> Option<Taken> {
        let replica = self.remove(id)?;
        if dirs.get(replica.log_dir).is_offline {
            return Some(Taken { replica, is_renamed: false, error: None });
        }

        // The directory of a deleted topic of the same name stays if the disk is full.
        let own_dir = dirs.partition_dir(replica.log_dir, topic, id.partition);
        if matches!(cx.disk.exists(&own_dir), Ok(true)) {
            set_aside(cx, own_dir.clone());
        }

        let unmarked = replica.unmarked.clone().unwrap_or_default();
        match cx.disk.rename(&replica.path, &own_dir) {
            Ok(()) => Some(Taken { replica, is_renamed: true, error: None }),
            // Opening a log that was never used creates it.
            Err(error) if error.is_not_found() && unmarked.is_new => {
                Some(Taken { replica, is_renamed: true, error: None })
            }
            Err(error) if error.is_not_found() => None,
            Err(error) => {
                tracing::error!(%error, "failed to take a replica from the trash; it is offline until a restart");
                Some(Taken { replica, is_renamed: false, error: Some(error) })
            }
        }
    }

    /// Returns the fence of the job from before the restore that must end before the log is opened.
    pub fn job_of(&self, id: PartitionId) -> Option<LogFence> {
        self.jobs.get(&id).cloned()
    }

    /// Removes the directories of the topics that have left the trash for good. If `source` is a snapshot, no
    /// record proves that, and the directories are only reported as stray.
    pub fn erase_topics(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut LogManager,
        changes: &MetadataChanges,
        source: MetadataSource,
        now: Now,
    ) {
        let image = Arc::clone(&cx.image);
        let deletion = CommittedDeletion::by_record(source, &[], cx.identity.node_id);
        for topic in changes.erased_topics(&image) {
            for index in topic.partitions.keys() {
                let id = PartitionId { topic_id: topic.id, partition: *index };
                self.erase_replica(cx, logs, id, deletion, now);
            }
        }
    }

    /// Removes a replica's directory if it is in the trash. Without a `deletion`, the directory is stray.
    pub fn erase_replica(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut LogManager,
        id: PartitionId,
        deletion: Option<CommittedDeletion>,
        now: Now,
    ) {
        let Some(replica) = self.remove(id) else { return };
        if logs.dirs().get(replica.log_dir).is_offline {
            return;
        }
        let Some(proof) = deletion else {
            return report_stray(&replica.path, &"a snapshot of the metadata lacks its entry in the trash");
        };

        match trash::erase(&*cx.disk, &replica.path, proof, cx.random.uuid()) {
            Ok(unlink) => logs.remove_later(unlink, now.mono),
            Err(error) if error.is_not_found() => {}
            Err(error) => report_stray(&replica.path, &error),
        }
    }

    /// Starts the jobs that make the directories in the trash durable.
    pub fn start_mark_jobs(&mut self, cx: &mut ShardContext, dirs: &LogDirs, now: Now) {
        while self.jobs.len() < MARK_JOBS_MAX {
            let Some(id) = self.due.pop_first() else { return };
            debug_assert!(self.replicas.contains_key(&id), "a replica that has left the trash is due");

            // An earlier job may still write to the directory. Its end makes the replica due again.
            if self.jobs.contains_key(&id) {
                continue;
            }
            let Some(entry) = cx.image.trash.get(id.topic_id).cloned() else { continue };
            let Some(task) = self.mark_task(cx, dirs, &entry, id, now) else { continue };

            let fence = LogFence::new(Arc::clone(&cx.disk));
            self.jobs.insert(id, fence.clone());
            let job = LogJob { fence, task: LogTask::Mark(task), syncs_truncation: false, now: now.wall };
            cx.rpc.push(ShardEffect::Run(Job::Log { partition: id, job: Box::new(job) }));
        }
    }

    /// Returns `true` if `done` is the result of a job of a replica that is or was in the trash.
    pub fn owns_job(&self, id: PartitionId, done: &LogJobDone) -> bool {
        self.jobs.get(&id) == Some(&done.fence)
    }

    /// Returns `true` while a stopping shard waits for directories of the trash to become durable.
    pub fn is_marking(&self, dirs: &LogDirs) -> bool {
        let is_awaited = |replica: &TrashedReplica| !dirs.get(replica.log_dir).is_stalled;
        self.jobs.keys().any(|id| self.replicas.get(id).is_some_and(is_awaited))
    }

    /// Returns `true` if a directory of the trash may need the journal, or may not be synced.
    pub fn has_unmarked(&self, dirs: &LogDirs) -> bool {
        let is_online = |replica: &&TrashedReplica| !dirs.get(replica.log_dir).is_offline;
        self.replicas.values().filter(is_online).any(|replica| replica.unmarked.is_some())
    }

    /// Schedules another attempt for a replica. It shares the time of those that have failed before it.
    pub fn retry_later(&mut self, id: PartitionId, now: Now) {
        reach("a move to the trash fails");
        if self.failed.is_empty() {
            self.retry_at = now.mono + RETRY_BACKOFF;
        }
        self.failed.insert(id);
    }

    /// Returns `true` if work for the replica has failed, and waits for its next attempt.
    pub fn has_failed(&self, id: PartitionId) -> bool {
        self.failed.contains(&id)
    }

    /// Returns the time at which failed work is tried again. A stopping shard retries none.
    pub fn deadline(&self, cx: &ShardContext) -> Monotonic {
        if cx.is_stopping || self.failed.is_empty() { Monotonic::NEVER } else { self.retry_at }
    }

    /// Makes the replicas due whose marking has failed, if their backoff has ended. Returns the other failed
    /// ones, whose abort of transactions the caller must repeat.
    pub fn retry_failed(&mut self, cx: &ShardContext, now: Monotonic) -> Vec<PartitionId> {
        let mut restored = Vec::new();
        if self.deadline(cx) > now {
            return restored;
        }

        for id in std::mem::take(&mut self.failed) {
            if self.is_unmarked(id) {
                self.due.insert(id);
            } else {
                restored.push(id);
            }
        }
        restored
    }

    /// Handles the result of a job for which [`Self::owns_job`] is `true`.
    pub fn on_job_done(&mut self, id: PartitionId, done: LogJobDone) -> JobEnd {
        let fence = self.jobs.remove(&id);
        assert!(fence.as_ref() == Some(&done.fence), "the job does not belong to the trash");

        // The result of a job whose fence was closed says nothing about the directory's present state. Such a
        // job has only kept others waiting: the marking, if the replica is in the trash, or the opening of
        // its log, if it has been restored.
        if let LogOutcome::Marked(result) = done.outcome
            && !done.fence.is_closed()
        {
            self.on_marked(id, result)
        } else if self.is_unmarked(id) {
            self.due.insert(id);
            JobEnd::Handled
        } else {
            JobEnd::Released(done.fence)
        }
    }

    /// Takes over one directory of the trash that the start has found in the log directory at `log_dir`.
    fn load_dir(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut LogManager,
        topic: &TopicImage,
        log_dir: usize,
        dir: TrashedDir,
    ) {
        let id = dir.id;
        let Some(registration) = topic.partition(id.partition) else { return };
        let state = logs.dirs().get(log_dir).clone();

        // An interrupted move can leave a directory in two log directories. The metadata names the newer one.
        if self.replicas.contains_key(&id) {
            if registration.directory(cx.identity.node_id) != Some(state.directory_id) {
                return set_aside(cx, dir.path);
            }
            if let Some(other) = self.remove(id) {
                set_aside(cx, other.path);
            }
        }

        let mut unmarked = None;
        if !dir.is_marked {
            self.due.insert(id);
            unmarked = Some(Unmarked {
                journaled: logs.journaled_batches(id, log_dir, dir.name()),
                may_be_torn: state.may_have_lost_writes,
                is_new: false,
            });
        }

        let TrashedDir { path, checkpoints, .. } = dir;
        self.replicas.insert(id, TrashedReplica { log_dir, path, checkpoints, unmarked });
    }

    /// Forgets a replica, and keeps its job out of the directory.
    fn remove(&mut self, id: PartitionId) -> Option<TrashedReplica> {
        let replica = self.replicas.remove(&id)?;
        self.due.remove(&id);
        self.failed.remove(&id);
        if let Some(fence) = self.jobs.get(&id) {
            fence.close();
        }
        Some(replica)
    }

    /// Returns the work that makes a replica's directory durable, or `None` if it needs none or its disk has
    /// failed.
    fn mark_task(
        &self,
        cx: &mut ShardContext,
        dirs: &LogDirs,
        entry: &TrashEntry,
        id: PartitionId,
        now: Now,
    ) -> Option<MarkTask> {
        let replica = self.replicas.get(&id)?;
        let unmarked = replica.unmarked.as_ref()?;
        if dirs.get(replica.log_dir).is_offline {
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
                synced_end: Offset::ZERO,
                high_watermark: replica.checkpoints.high_watermark,
            });
        }

        Some(MarkTask { partition_dir: replica.path.clone(), open, checkpoints: replica.checkpoints })
    }

    /// Handles the result of the job that has synced and marked a replica's directory.
    fn on_marked(&mut self, id: PartitionId, result: Result<(), StorageError>) -> JobEnd {
        let Some(replica) = self.replicas.get_mut(&id) else { return JobEnd::Handled };
        match result {
            Ok(()) => replica.unmarked = None,
            Err(error) if error.is_not_found() => {
                tracing::warn!(%error, "a directory of the trash is missing; a restore will lack this replica");
                self.remove(id);
            }
            Err(error) => return JobEnd::Failed { log_dir: replica.log_dir, error },
        }
        JobEnd::Handled
    }
}

impl TrashedReplica {
    /// Returns the arguments for opening the log, as after a kill.
    pub fn open_context(&self, topic_id: TopicId, now: Now, seed: u64) -> OpenContext {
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
    let mut unmarked = Unmarked::default();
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
