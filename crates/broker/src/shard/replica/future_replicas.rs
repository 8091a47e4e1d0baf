//! Future replicas: moves of replicas between log directories.
//!
//! ```text
//!  copying ─► closing ─────────► assigning ─────────► retiring ───────► renaming ─► done
//!  slice by   acks=all waits     the controller has   the copy serves;  <topic>-<partition>.<id>-future
//!  slice      for the copy too   the request          it is flushed     gets the replica's name
//! ```
//! A crash at any point leaves a replica with every acknowledged record, for Apache Kafka as well. The
//! original counts until the controller has assigned the replica to the new directory, and the copy from then
//! on; in between, the copy has everything that the original has acknowledged. The old directory is renamed
//! (`-delete`) before the new one gets the replica's name, so that name never exists twice. After a restart
//! the newer log wins: the one with the later epoch, or else the longer one. If the logs cannot be
//! compared, neither serves.
//!
//! Source: KIP-113, KIP-858; Kafka `ReplicaManager.alterReplicaLogDirs`, `ReplicaAlterLogDirsThread`,
//! `LogManager.replaceCurrentWithFutureLog`, `LogManager.recoverAbandonedFutureLogs`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::marks::reach;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId, TopicPartition, Uuid};
use ottla_storage::io::StorageError;
use ottla_storage::layout::{ReplicaDirKind, ReplicaDirName};
use ottla_storage::log::{CachedRead, Log, OpenContext, ReadError, ReadRequest, Unlink};
use ottla_storage::proof::{CommittedDeletion, DeletedPrefix, Divergence, Superseded};
use ottla_storage::recovery::{OnCorruption, OpenError};

use super::ReplicaManager;
use super::partition::Partition;
use crate::log_event::report_stray;
use crate::message::NodeMessage;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::replica_copy::{self, Copied, CopyError, CopyLog, CopyTask, REST_BYTES, Step};
use crate::shard::log_manager::LogManager;
use crate::shard::log_manager::dirs::{self, FoundReplica, LogDirs};
use crate::shard::rpc::ShardEffect;

/// Maximum number of bytes that a step copies, unless a single batch is larger. That is some milliseconds of
/// work.
const SLICE_BYTES: u32 = 1 << 20;
/// Maximum number of unflushed bytes in a copy.
const UNFLUSHED_BYTES_MAX: u64 = 64 << 20;
/// Delay before a step is tried again that had to wait for the log's files or for another job.
const PAUSE: Duration = Duration::from_millis(100);
/// Delay before a step is tried again after a full disk or an error, and before a request to the controller
/// is repeated.
const LONG_PAUSE: Duration = Duration::from_secs(5);

/// The moves of a shard's replicas.
#[derive(Debug, Default)]
pub(super) struct ReplicaMoves {
    moves: BTreeMap<PartitionId, ReplicaMove>,
    /// The directories of the copies whose move was canceled while its job was running, by the number of the
    /// move. Each is removed when that job ends.
    abandoned: BTreeMap<u64, PathBuf>,
    /// The replicas that are offline because the start could not tell which of their logs is the newest.
    undecided: BTreeSet<PartitionId>,
    /// Number of moves so far.
    count: u64,
}

/// One move in progress.
#[derive(Debug)]
struct ReplicaMove {
    /// The number that identifies the move in the results of its jobs. A partition may be moved several
    /// times.
    number: u64,
    /// The target log directory, by index in [`LogDirs`].
    log_dir: usize,
    /// The partition directory of the copy.
    partition_dir: PathBuf,
    /// `None` while a job has the copy, and after it has become the partition's log.
    copy: Option<CopyLog>,
    /// `true` while a job of the move is in flight.
    is_running: bool,
    phase: Phase,
    /// The latest time of the next step.
    wake_at: Monotonic,
    /// `true` if no step may run before `wake_at`. Otherwise a change of the partition starts one earlier.
    is_paused: bool,
    /// The generation of the original when the copy was last known to be a prefix of it. A truncation changes
    /// the generation, and the logs must then be compared again. `None` if they must be compared in any case.
    generation: Option<u32>,
    /// The copy's end offset before a step during which the original was truncated. That step may have read
    /// records from before or after the truncation.
    unverified_from: Option<Offset>,
    /// Bytes copied since the last flush.
    unflushed_bytes: u64,
    state: CopyState,
}

/// The size and offsets of a copy. They are available even while a job has the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CopyState {
    /// Size in bytes.
    pub size: u64,
    /// The log start offset.
    pub log_start_offset: Offset,
    /// The log end offset.
    pub end_offset: Offset,
    /// The recovery point, for the checkpoint file.
    pub recovery_point: Offset,
}

impl CopyState {
    fn of(log: &Log) -> Self {
        Self {
            size: log.size(),
            log_start_offset: log.log_start_checkpoint(),
            end_offset: log.log_end_offset(),
            recovery_point: log.recovery_point_checkpoint(),
        }
    }
}

/// The phase of a move; see the diagram at the top of this file.
#[derive(Debug)]
enum Phase {
    /// The copy catches up. Acknowledgements do not wait for it.
    Copying,
    /// The copy has almost caught up, and acknowledgements wait for it. The assignment is requested from the
    /// controller once the copy is flushed up to this offset.
    Closing(Offset),
    /// The assignment to the copy's directory has been requested. The request is repeated at this time.
    Assigning(Monotonic),
    /// The copy serves requests. The original is deleted once the copy is flushed up to this offset.
    Retiring(Box<Log>, Offset),
    /// The original's directory is renamed for deletion. Once that is synced, the copy gets the replica's
    /// name.
    Renaming,
}

/// The next action for a copy.
enum Next {
    /// Run a step as a job.
    Run(Step),
    /// Request the assignment of the replica to the copy's directory.
    RequestAssignment,
    /// The copy has almost caught up, and can replace the original.
    TakeOver,
    /// Wait until the partition changes, or until this time.
    Wait(Monotonic),
}

/// The reason why a start cannot tell which log of a replica is the newest.
#[derive(Debug, thiserror::Error)]
enum ResumeError {
    #[error("the copy cannot be opened: {0}")]
    Copy(OpenError),
    #[error("the original cannot be opened")]
    Original,
    #[error("the target log directory is offline")]
    TargetOffline,
}

impl ReplicaMoves {
    /// Makes a partition's move compare its copy with the original again. The generation of a reopened log
    /// starts over, and so does not reveal an earlier truncation.
    pub(super) fn on_original_opened(&mut self, id: PartitionId) {
        if let Some(dir_move) = self.moves.get_mut(&id) {
            dir_move.generation = None;
        }
    }

    /// Returns the earliest time at which a move must continue.
    pub(super) fn next_deadline(&self) -> Monotonic {
        let waiting = self.moves.values().filter(|dir_move| !dir_move.is_running);
        waiting.map(|dir_move| dir_move.wake_at).min().unwrap_or(Monotonic::NEVER)
    }

    /// Returns `true` if the replica is moving. It is not compacted meanwhile.
    pub(super) fn is_moving(&self, id: PartitionId) -> bool {
        self.moves.contains_key(&id)
    }

    /// Returns `true` if a job of any move is in flight.
    pub(super) fn is_running(&self) -> bool {
        !self.abandoned.is_empty() || self.moves.values().any(|dir_move| dir_move.is_running)
    }

    /// Returns `true` if the move is or may be past copying, so that the metadata may already name the target
    /// directory.
    pub(super) fn is_assigned(&self, id: PartitionId) -> bool {
        self.undecided.contains(&id)
            || self.moves.get(&id).is_some_and(|dir_move| !matches!(dir_move.phase, Phase::Copying))
    }

    /// Returns the partition, log directory and state of each copy that does not serve requests yet.
    pub(super) fn copies(&self) -> impl Iterator<Item = (PartitionId, usize, CopyState)> + '_ {
        let is_copying =
            |dir_move: &ReplicaMove| !matches!(dir_move.phase, Phase::Retiring(..) | Phase::Renaming);
        let copies = self.moves.iter().filter(move |(_, dir_move)| is_copying(dir_move));
        copies.map(|(id, dir_move)| (*id, dir_move.log_dir, dir_move.state))
    }

    /// Takes the logs of moves that neither serve requests nor are used by a job, each with the index of its
    /// log directory.
    pub(super) fn take_logs(&mut self, dirs: &LogDirs) -> Vec<(usize, Log)> {
        let mut logs = Vec::new();
        for dir_move in self.moves.values_mut() {
            if let Some(CopyLog::Open(copy)) = dir_move.copy.take() {
                logs.push((dir_move.log_dir, *copy));
            }

            // The move no longer has an original to retire. The next start finds both logs, and resumes it.
            if let Phase::Retiring(original, _) = std::mem::replace(&mut dir_move.phase, Phase::Renaming) {
                let from = dirs.iter().position(|dir| original.dir().starts_with(&dir.path));
                logs.push((from.unwrap_or(dir_move.log_dir), *original));
            }
        }
        logs
    }

    /// Keeps a move from taking a step before `until`.
    fn pause(&mut self, id: PartitionId, until: Monotonic) {
        if let Some(dir_move) = self.moves.get_mut(&id) {
            dir_move.wake_at = until;
            dir_move.is_paused = true;
        }
    }

    /// Requests that the controller assign the replica to the copy's directory.
    fn request_assignment(&mut self, cx: &mut ShardContext, dirs: &LogDirs, id: PartitionId, now: Now) {
        reach("a move requests its assignment");
        let Some(dir_move) = self.moves.get_mut(&id) else { return };
        dir_move.phase = Phase::Assigning(now.mono + LONG_PAUSE);
        let replicas = vec![(id, dirs.get(dir_move.log_dir).directory_id)];
        cx.rpc.push(ShardEffect::ToNode(NodeMessage::ReplicasPlaced { replicas }));
    }

    /// Returns `true` if the metadata assigns the replica to the copy's directory, or predates directory ids.
    fn is_assigned_to_copy(&self, cx: &ShardContext, dirs: &LogDirs, id: PartitionId) -> bool {
        let Some(dir_move) = self.moves.get(&id) else { return false };
        let registration = cx.image.topics.partition(id);
        let assigned = registration.and_then(|registration| registration.directory(cx.identity.node_id));
        assigned.is_none_or(|directory| directory == dirs.get(dir_move.log_dir).directory_id)
    }
}

impl ReplicaManager {
    /// Returns the partition, log directory and state of each copy that does not serve requests yet.
    pub(crate) fn copies(&self) -> impl Iterator<Item = (PartitionId, usize, CopyState)> + '_ {
        self.moves.copies()
    }

    /// Returns the index of the directory that a replica is moving to, or else of the one that it is in.
    pub(crate) fn destination(&self, id: PartitionId) -> Option<usize> {
        match self.moves.moves.get(&id) {
            Some(dir_move) => Some(dir_move.log_dir),
            None => self.partitions.get(&id).map(|partition| partition.log_dir()),
        }
    }

    /// Begins to move a replica to the directory at `log_dir`. Does nothing if it is there or moving there; a
    /// move to another directory is cancelled.
    pub(crate) fn move_replica(&mut self, cx: &mut ShardContext, id: PartitionId, log_dir: usize, now: Now) {
        match self.moves.moves.get(&id) {
            Some(dir_move) if dir_move.log_dir == log_dir => return,
            // The copy already serves requests. Another move can begin only after its rename.
            Some(dir_move) if matches!(dir_move.phase, Phase::Retiring(..) | Phase::Renaming) => return,
            Some(_) => self.cancel_move(cx, id, None, now),
            None => {}
        }

        let unique_id = cx.random.uuid();
        let Some(partition) = self.partitions.get(&id).filter(|partition| partition.log_dir() != log_dir)
        else {
            return;
        };

        let name = TopicPartition::new(Arc::clone(partition.topic()), id.partition);
        let name = ReplicaDirName::suffixed(name, ReplicaDirKind::Future, unique_id);
        let partition_dir = self.logs.dirs().get(log_dir).path.join(name.as_str());
        let config = Arc::clone(&partition.topic_config().log);
        let open = copy_context(cx, id, None, now);
        self.begin_move(id, log_dir, partition_dir.clone(), CopyLog::Closed { partition_dir, open, config });
        self.continue_move(cx, id, now);
    }

    /// Records a new move of a replica to the log directory at `log_dir`. The caller starts its first step.
    fn begin_move(&mut self, id: PartitionId, log_dir: usize, partition_dir: PathBuf, copy: CopyLog) {
        reach("a move begins");
        tracing::info!(partition = self.name_of(id), to = %partition_dir.display(), "replica move started");
        let state = match &copy {
            CopyLog::Open(log) => CopyState::of(log),
            CopyLog::Closed { .. } => CopyState::default(),
        };

        let number = self.moves.count;
        self.moves.count += 1;

        let replica_move = ReplicaMove {
            number,
            log_dir,
            partition_dir,
            copy: Some(copy),
            is_running: false,
            phase: Phase::Copying,
            wake_at: Monotonic::NEVER,
            is_paused: false,
            generation: None,
            unverified_from: None,
            unflushed_bytes: 0,
            state,
        };

        // The copy counts as a replica of its directory, so that new replicas are placed elsewhere.
        self.logs.dirs_mut().adjust_replica_count(log_dir, 1);
        self.moves.moves.insert(id, replica_move);
    }

    /// Resumes the moves that a restart has interrupted. A replica whose logs cannot be compared is offline
    /// until the next start, and keeps all of them.
    pub(super) fn resume_moves(&mut self, cx: &mut ShardContext, now: Now) {
        let ids: Vec<PartitionId> = self.partitions.values().map(|partition| partition.id()).collect();
        for id in ids {
            let Err(error) = self.resume_move(cx, id, now) else { continue };
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            tracing::error!(
                partition = partition.name(),
                %error,
                "failed to compare the logs of an interrupted move; the partition is offline, because the \
                 copy may have acknowledged records that the original lacks. Remove the cause and restart \
                 the broker"
            );
            partition.mark_unreadable();
            self.moves.undecided.insert(id);
        }
    }

    /// Resumes the move of one replica, if it had one. If both logs exist, the newer one is the replica: a
    /// newer copy had begun to serve requests.
    ///
    /// Errors: one of the logs cannot be examined. The original is then not open.
    fn resume_move(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) -> Result<(), ResumeError> {
        let mut copies = self.open_found_copies(cx, id, now)?;
        let Some((dir_index, mut copy)) = copies.pop() else { return Ok(()) };

        reach("an interrupted move is resumed");
        let Some(partition) = self.partitions.get_mut(&id) else { return Ok(()) };
        let Some(original) = partition.open_log_at_start(&cx.disk, now) else {
            // The controller is told not to rely on a quarantined log. Any other might be opened later, and
            // serve without a comparison.
            return if partition.standing().is_quarantined() { Ok(()) } else { Err(ResumeError::Original) };
        };
        let is_newer = copy.is_newer_than(original);

        // Either log may have served the last DeleteRecords.
        if is_newer {
            copy.delete_prefix(DeletedPrefix::applied_by(original));
        } else {
            partition.restore_log_start(DeletedPrefix::applied_by(&copy), now.mono);
        }

        // The older copies are those of canceled moves.
        for (_, canceled) in copies {
            self.logs.remove_later(Unlink::future_dir(canceled.dir().to_path_buf()), now.mono);
        }

        self.begin_move(id, dir_index, copy.dir().to_path_buf(), CopyLog::Open(Box::new(copy)));
        if is_newer {
            self.serve_from_copy(cx, id, now);
        }
        self.continue_move(cx, id, now);
        Ok(())
    }

    /// Opens the copies of a partition that were found at startup, each with the index of its log directory.
    /// The newest is the last.
    ///
    /// There are several if the copy of a canceled move still waited for its removal. Only their records tell
    /// them apart, and the newest may be the only log that has some acknowledged ones.
    ///
    /// Errors: a copy fails to open, or may be in an offline log directory.
    fn open_found_copies(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        now: Now,
    ) -> Result<Vec<(usize, Log)>, ResumeError> {
        let Some(partition) = self.partitions.get(&id) else { return Ok(Vec::new()) };
        let config = Arc::clone(&partition.topic_config().log);
        let registration = cx.image.topics.partition(id);
        let assigned = registration.and_then(|registration| registration.directory(cx.identity.node_id));
        let source = self.logs.dirs().get(partition.log_dir());
        let is_assigned_to_source = assigned == Some(source.directory_id);

        // The start has not listed an offline directory, so only the metadata shows that a move went there.
        if !source.is_offline && self.logs.dirs().may_be_offline(assigned) {
            return Err(ResumeError::TargetOffline);
        }

        let mut copies: Vec<(usize, Log)> = Vec::new();
        for found in self.logs.dirs_mut().take_copies(partition.topic(), id.partition) {
            let dir_index = found.replica.log_dir;
            // The directory may have failed for the copy of another partition.
            if self.logs.dirs().get(dir_index).is_offline {
                return Err(ResumeError::TargetOffline);
            }

            // A corrupt copy may be erased only if the metadata shows that it has not taken over.
            let context = copy_context(cx, id, Some(&found.replica), now);
            let config = Arc::clone(&config);
            let opened = if is_assigned_to_source {
                replica_copy::open_or_recreate(&cx.disk, &found.partition_dir, config, &context)
                    .map_err(OpenError::Storage)
            } else {
                replica_copy::open(&cx.disk, &found.partition_dir, config, &context)
            };

            match opened {
                Ok(copy) => {
                    let position = copies.partition_point(|(_, other)| copy.is_newer_than(other));
                    copies.insert(position, (dir_index, copy));
                }
                Err(error) => {
                    if let OpenError::Storage(error) = &error
                        && !error.is_corruption()
                        && !error.is_transient()
                    {
                        self.fail_log_dir(cx, dir_index, error);
                    }
                    return Err(ResumeError::Copy(error));
                }
            }
        }
        Ok(copies)
    }

    /// Runs the next step of a partition's move, if there is one and it is due.
    pub(super) fn continue_move(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let Some(dir_move) = self.moves.moves.get_mut(&id) else { return };
        if dir_move.is_running || cx.is_stopping || (dir_move.is_paused && dir_move.wake_at > now.mono) {
            return;
        }

        // The job of a canceled move could still create its copy beside this one.
        if self.moves.abandoned.values().any(|dir| replica_copy::are_siblings(dir, &dir_move.partition_dir)) {
            return self.moves.pause(id, now.mono + PAUSE);
        }

        dir_move.is_paused = false;
        dir_move.wake_at = Monotonic::NEVER;

        match &dir_move.phase {
            Phase::Copying | Phase::Closing(_) | Phase::Assigning(_) => self.continue_copying(cx, id, now),
            Phase::Retiring(_, until) => {
                let until = *until;
                self.retire_original(cx, id, until, now);
            }
            Phase::Renaming => self.rename_copy(cx, id, now),
        }
    }

    /// Continues the moves that are due.
    pub(super) fn tick_moves(&mut self, cx: &mut ShardContext, now: Now) {
        let due = self
            .moves
            .moves
            .iter()
            .filter(|(_, dir_move)| !dir_move.is_running && dir_move.wake_at <= now.mono);
        let due: Vec<PartitionId> = due.map(|(id, _)| *id).collect();
        for id in due {
            self.continue_move(cx, id, now);
        }
    }

    /// Runs the next step of a move whose copy does not serve requests yet.
    fn continue_copying(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        // The copy must leave space for the producers of the target's partitions.
        let target = self.moves.moves.get(&id).map(|dir_move| dir_move.log_dir);
        if target.is_some_and(|target| !self.logs.has_space_for_copy(cx, target, 0)) {
            return self.suspend_move(cx, id, now);
        }

        // A queued job keeps a file open. So while file descriptors are scarce, a move that is only copying
        // waits for the jobs of the others. If none of them runs, it continues, because slow readers could
        // otherwise hold the descriptors and stop all moves.
        if cx.disk.files().is_scarce()
            && self.moves.moves.get(&id).is_some_and(|dir_move| matches!(dir_move.phase, Phase::Copying))
            && self.moves.moves.values().any(|dir_move| dir_move.is_running)
        {
            return self.moves.pause(id, now.mono + PAUSE);
        }

        let next = match self.next_step(cx, id, now) {
            Ok(next) => next,
            // The move continues when the job for the deferred work ends.
            Err(_) if self.await_deferred_work(cx, id, now) => Next::Wait(now.mono + LONG_PAUSE),
            Err(error) => {
                tracing::warn!(partition = self.name_of(id), %error, "failed to copy replica; retrying");
                return self.suspend_move(cx, id, now);
            }
        };

        // `next_step` may have just found that the copy is a prefix of the original, so that its flushed
        // records count.
        self.maybe_advance_copied_up_to(id);

        match next {
            Next::Run(step) => self.run_copy(cx, id, step, now),
            Next::RequestAssignment => {
                self.moves.request_assignment(cx, self.logs.dirs(), id, now);
                self.continue_copying(cx, id, now);
            }
            Next::TakeOver => self.take_over(cx, id, now),
            Next::Wait(until) => {
                if let Some(dir_move) = self.moves.moves.get_mut(&id) {
                    dir_move.wake_at = until;
                }
            }
        }
    }

    /// Compares a copy with its original, and returns the next action. Enters [`Phase::Closing`] when the
    /// copy has almost caught up.
    fn next_step(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) -> Result<Next, ReadError> {
        let is_assigned = self.moves.is_assigned_to_copy(cx, self.logs.dirs(), id);
        let (Some(dir_move), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get_mut(&id))
        else {
            return Ok(Next::Wait(Monotonic::NEVER));
        };
        let acknowledged = partition.acknowledgeable();
        let Ok(original) = partition.get_or_open_log(cx, now) else {
            return Ok(Next::Wait(now.mono + LONG_PAUSE));
        };

        // A step without work opens a closed copy.
        let Some(CopyLog::Open(copy)) = &mut dir_move.copy else { return Ok(Next::Run(Step::default())) };
        copy.set_config(Arc::clone(original.config()));

        // If the original has been truncated or reopened since the last comparison, the copy may have records
        // that the original no longer has. Those must go before anything is appended.
        if dir_move.generation != Some(original.generation())
            && let Some(divergence) = Divergence::from_original(copy, original, dir_move.unverified_from)
        {
            return Ok(Next::Run(Step { divergence: Some(divergence), ..Step::default() }));
        }
        dir_move.generation = Some(original.generation());
        dir_move.unverified_from = None;

        // A tiered original may have deleted the local segments that the copy needs next. The copy then
        // restarts at the first local record.
        if let Some(superseded) = Superseded::by_original(copy, original)? {
            return Ok(Next::Run(Step { restart: Some(superseded), ..Step::default() }));
        }

        // Find the next slice. If it is not in the page cache, this step only loads it, and the next one
        // copies it.
        let end = original.log_end_offset();
        let request = ReadRequest {
            offset: copy.log_end_offset().max(original.log_start_offset()),
            upper_bound: end,
            max_bytes: SLICE_BYTES,
            min_one_batch: true,
        };
        let (region, warm) = match original.read_cached(&request)? {
            CachedRead::Region(region) => (Some(region), None),
            CachedRead::Cold(cold) => (None, Some(cold)),
            CachedRead::Empty => (None, None),
        };

        // The copy is near the end if one slice takes it there.
        let rest = region.as_ref().map_or(0, |region| region.size);
        let reaches_end = region.as_ref().is_none_or(|region| region.end_offset >= end);
        let is_near = warm.is_none() && reaches_end && rest < SLICE_BYTES;
        if is_near && matches!(dir_move.phase, Phase::Copying) {
            // From now on, the copy must have every acknowledged record. After a crash that follows the
            // assignment, Kafka would use the copy even if the original is longer.
            dir_move.phase = Phase::Closing(end);
            partition.set_copied_up_to(Some(acknowledged));
        }

        // The assignment is requested once the copy has all records that were acknowledged without it. The
        // copy takes over once the metadata shows the assignment, and the rest is small enough to be copied
        // on the shard's thread.
        let is_closing = !matches!(dir_move.phase, Phase::Copying);
        let is_flushed = copy.recovery_point() >= copy.log_end_offset();
        let is_complete = is_flushed && region.is_none() && warm.is_none();
        match dir_move.phase {
            Phase::Closing(until) if is_complete || copy.recovery_point() >= until => {
                return Ok(Next::RequestAssignment);
            }
            Phase::Assigning(_) if is_assigned && is_near && rest <= REST_BYTES => return Ok(Next::TakeOver),
            Phase::Assigning(retry_at) if retry_at <= now.mono && !is_assigned => {
                return Ok(Next::RequestAssignment);
            }
            _ => {}
        }

        // Acknowledgements wait for the copy of a closing move, so each of its steps ends with a flush.
        if region.is_some() || warm.is_some() || (is_closing && !is_flushed) {
            let flushes = is_closing || dir_move.unflushed_bytes > UNFLUSHED_BYTES_MAX;
            return Ok(Next::Run(Step { region, warm, flushes, ..Step::default() }));
        }

        // The copy has caught up. The next append or the next image continues the move.
        match dir_move.phase {
            Phase::Assigning(retry_at) => Ok(Next::Wait(retry_at)),
            _ => Ok(Next::Wait(Monotonic::NEVER)),
        }
    }

    /// Hands the copy to a job that runs `step`, unless the move is throttled or its target lacks the space.
    fn run_copy(&mut self, cx: &mut ShardContext, id: PartitionId, step: Step, now: Now) {
        // Do not throttle the last steps: acknowledgements wait for them.
        let is_far =
            self.moves.moves.get(&id).is_some_and(|dir_move| matches!(dir_move.phase, Phase::Copying));
        if let Some(free_at) = cx.budgets.move_io.exceeded_until(now.mono)
            && step.region.is_some()
            && is_far
        {
            return self.moves.pause(id, free_at);
        }

        let size = step.region.as_ref().map_or(0, |region| region.size as usize);
        let target = self.moves.moves.get(&id).map(|dir_move| dir_move.log_dir);
        if target.is_some_and(|target| !self.logs.has_space_for_copy(cx, target, size)) {
            return self.suspend_move(cx, id, now);
        }

        // With each step, the copy also deletes the prefix that the original has deleted.
        let original = self.partitions.get_mut(&id).and_then(Partition::log_if_open);
        let deleted = original.as_deref().map(DeletedPrefix::applied_by);

        let Some(dir_move) = self.moves.moves.get_mut(&id) else { return };
        let Some(log) = dir_move.copy.take() else { return };
        dir_move.is_running = true;
        if step.flushes {
            dir_move.unflushed_bytes = 0;
        }

        let number = dir_move.number;
        let disk = Arc::clone(&cx.disk);
        let task = CopyTask { disk, log, deleted, step, now };
        cx.rpc.push(ShardEffect::Run(Job::Copy { partition: id, number, task: Box::new(task) }));
    }

    /// Handles the result of a copy job.
    pub(crate) fn on_copied(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        number: u64,
        result: Result<Copied, CopyError>,
        now: Now,
    ) {
        // The move was canceled during the job. Its copy is closed first, and can then be removed.
        if let Some(partition_dir) = self.moves.abandoned.remove(&number) {
            drop(result);
            self.logs.remove_later(Unlink::future_dir(partition_dir), now.mono);
            return;
        }

        // The move is also gone if a log directory has failed. No other move can have taken its place,
        // because AlterReplicaLogDirs begins none while a directory is offline.
        let Some(dir_move) = self.moves.moves.get_mut(&id) else { return };
        debug_assert_eq!(dir_move.number, number, "the result belongs to the current move");
        dir_move.is_running = false;

        match result {
            Ok(Copied { log, bytes }) => {
                // If the original was truncated during the job, the step may have copied records from before
                // the truncation or from after it. `next_step` must not trust them.
                let original = self.partitions.get_mut(&id).and_then(Partition::log_if_open);
                if bytes > 0
                    && original.is_none_or(|original| dir_move.generation != Some(original.generation()))
                {
                    dir_move.unverified_from.get_or_insert(dir_move.state.end_offset);
                }

                dir_move.state = CopyState::of(&log);
                dir_move.unflushed_bytes += bytes;
                dir_move.copy = Some(CopyLog::Open(log));
                self.maybe_advance_copied_up_to(id);

                let rate = cx.config.log_manager.move_bytes_per_second_max;
                cx.budgets.move_io.record(bytes, rate, now.mono);
                self.continue_move(cx, id, now);
            }
            Err(error) => self.copy_failed(cx, id, &error, now),
        }

        // The shutdown could not close the copy while the job had it.
        if self.shutdown.has_closed_logs() {
            self.close_moving_logs(cx);
        }
    }

    /// Allows the acknowledgement of the records that the copy has flushed, unless the original may have
    /// other records at their offsets.
    fn maybe_advance_copied_up_to(&mut self, id: PartitionId) {
        if let Some(ReplicaMove { copy: Some(CopyLog::Open(copy)), generation, .. }) =
            self.moves.moves.get(&id)
            && let Some(partition) = self.partitions.get_mut(&id)
            && partition.log_if_open().is_some_and(|original| *generation == Some(original.generation()))
            && partition.copied_up_to().is_some_and(|before| before < copy.recovery_point())
        {
            partition.set_copied_up_to(Some(copy.recovery_point()));
            self.mark_changed(id);
        }
    }

    /// Handles a failed step. The copy is closed; if the move continues, it is reopened as after a crash.
    fn copy_failed(&mut self, cx: &mut ShardContext, id: PartitionId, error: &CopyError, now: Now) {
        reach("the copy of a move fails");
        tracing::warn!(partition = self.name_of(id), %error, "failed to copy replica; retrying");

        // The copy is reopened with the checkpoints from before the failed step.
        let state = self.moves.moves.get(&id).map(|dir_move| dir_move.state).unwrap_or_default();
        let open = OpenContext {
            recovery_point: state.recovery_point,
            log_start_offset: state.log_start_offset,
            ..copy_context(cx, id, None, now)
        };
        let (Some(dir_move), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get(&id))
        else {
            return;
        };
        let dir_index = dir_move.log_dir;
        let partition_dir = dir_move.partition_dir.clone();
        let config = Arc::clone(&partition.topic_config().log);
        dir_move.copy = Some(CopyLog::Closed { partition_dir, open, config });

        match error {
            CopyError::Storage(error) if !error.is_transient() => {
                self.fail_log_dir(cx, dir_index, error);
            }
            _ => self.suspend_move(cx, id, now),
        }
    }

    /// Pauses a move that cannot make progress, and returns it to [`Phase::Copying`], so that
    /// acknowledgements no longer wait for its copy.
    fn suspend_move(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        self.moves.pause(id, now.mono + LONG_PAUSE);
        let is_assigned = self.moves.is_assigned_to_copy(cx, self.logs.dirs(), id);
        let (Some(dir_move), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get_mut(&id))
        else {
            return;
        };

        let was_assigning = matches!(dir_move.phase, Phase::Assigning(_));
        dir_move.phase = Phase::Copying;
        let source = self.logs.dirs().get(partition.log_dir()).directory_id;
        if partition.set_copied_up_to(None).is_some() {
            self.mark_changed(id);
        }

        // The source will get ahead of the copy. So if the metadata names the copy's directory, or soon may,
        // it must name the source again.
        if was_assigning || is_assigned {
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::ReplicasPlaced { replicas: vec![(id, source)] }));
        }
    }

    /// Suspends the copies in a stalled directory, including those whose step hangs.
    pub(super) fn suspend_moves_to(&mut self, cx: &mut ShardContext, dir_index: usize, now: Now) {
        let is_awaited =
            |dir_move: &ReplicaMove| matches!(dir_move.phase, Phase::Closing(_) | Phase::Assigning(_));
        let awaited = self
            .moves
            .moves
            .iter()
            .filter(|(_, dir_move)| dir_move.log_dir == dir_index && is_awaited(dir_move));
        for id in awaited.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.suspend_move(cx, id, now);
        }
    }

    /// Copies the few remaining records, and makes the copy the partition's log.
    fn take_over(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        reach("a copy takes over from its original");
        let is_cleaning = self.logs.cleaner().is_cleaning(id);
        let (Some(dir_move), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get_mut(&id))
        else {
            return;
        };

        // The result of a flush, a compaction or a lookup in flight refers to the original, and would be
        // applied to the copy. So the switch waits until there is none.
        let is_flushing = partition.is_flushing();
        let Some(original) = partition.log_if_open() else { return };
        if is_flushing || is_cleaning || original.has_running_lookup() {
            dir_move.wake_at = now.mono + PAUSE;
            return;
        }

        let Some(CopyLog::Open(copy)) = &mut dir_move.copy else { return };
        if let Err(error) = replica_copy::finish(copy, original, now) {
            return self.copy_failed(cx, id, &error, now);
        }

        self.serve_from_copy(cx, id, now);
        self.continue_move(cx, id, now);
    }

    /// Makes the copy the partition's log. The original is kept until the copy is flushed up to its current
    /// end.
    fn serve_from_copy(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let (Some(dir_move), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get_mut(&id))
        else {
            return;
        };
        let Some(CopyLog::Open(copy)) = dir_move.copy.take() else { return };

        let until = copy.log_end_offset();
        let from = partition.log_dir();
        let Some(original) = partition.replace_log(copy, dir_move.log_dir, now.mono) else { return };
        partition.request_flush(until);
        dir_move.phase = Phase::Retiring(original, until);

        self.logs.dirs_mut().adjust_replica_count(from, -1);
        self.mark_changed(id);
        self.report_changed_checkpoints(cx, Some(id));
    }

    /// Renames the original for deletion, and starts the sync of that rename. Does nothing until the copy,
    /// which serves requests, is flushed up to `until`.
    fn retire_original(&mut self, cx: &mut ShardContext, id: PartitionId, until: Offset, now: Now) {
        let unique_id = cx.random.uuid();
        let name = self.name_of(id);
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let delay = partition.topic_config().log.file_delete_delay;
        let Some(copy) = partition.log_if_open() else { return };
        let Some(proof) = CommittedDeletion::by_move(copy, until) else { return };

        let Some(dir_move) = self.moves.moves.get_mut(&id) else { return };
        let Phase::Retiring(original, _) = &dir_move.phase else { return };

        let path: Option<PathBuf> = original.dir().parent().map(Into::into);
        let unlink = match original.delete(proof, unique_id) {
            Ok(unlink) => unlink,
            // The copy must keep its `-future` name until this rename succeeds. If two log directories had a
            // directory with the replica's name, the next start would fail.
            Err(error) if error.is_transient() => {
                tracing::warn!(partition = name, %error, "failed to delete the source directory of a move; retrying");
                return self.moves.pause(id, now.mono + LONG_PAUSE);
            }
            // The original's log directory has failed. The replica has just left that directory, so the move
            // continues without the deletion.
            Err(error) => {
                tracing::error!(partition = name, %error, "failed to delete the source directory of a move");
                Unlink::default()
            }
        };

        // The rename must be durable before the copy gets the replica's name, or a power loss could leave
        // both.
        dir_move.phase = Phase::Renaming;
        dir_move.is_running = true;
        let number = dir_move.number;
        self.logs.remove_later(unlink, now.mono + delay);
        let disk = Arc::clone(&cx.disk);
        let path = path.unwrap_or_default();
        cx.rpc.push(ShardEffect::Run(Job::SyncDir { partition: id, number, disk, path }));
    }

    /// Handles the end of the directory sync that makes the original's deletion durable.
    pub(crate) fn on_original_deleted(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        number: u64,
        result: Result<(), StorageError>,
        now: Now,
    ) {
        if let Err(error) = result {
            tracing::error!(partition = self.name_of(id), %error, "failed to sync the deletion of a move's source directory");
        }

        // The move may have been canceled during the sync, and another one may have begun.
        if let Some(dir_move) = self.moves.moves.get_mut(&id).filter(|dir_move| dir_move.number == number) {
            dir_move.is_running = false;
            self.continue_move(cx, id, now);
        }
        self.moves.abandoned.remove(&number);
    }

    /// Renames the copy, which already serves requests, to the replica's name.
    fn rename_copy(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let (Some(dir_move), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get_mut(&id))
        else {
            return;
        };
        let dir_index = dir_move.log_dir;
        let is_flushing = partition.is_flushing();
        let partition_dir = self.logs.dirs().partition_dir(dir_index, partition.topic(), id.partition);
        let Some(log) = partition.log_if_open() else { return };

        // Flushes and lookups open files by name.
        if is_flushing || log.has_running_lookup() {
            reach("the rename of a copy waits for a flush");
            dir_move.wake_at = now.mono + PAUSE;
            return;
        }

        match log.rename_dir(&partition_dir) {
            Ok(()) => {
                self.moves.moves.remove(&id);
                tracing::info!(partition = self.name_of(id), to = %partition_dir.display(), "replica move completed");
                self.report_changed_checkpoints(cx, Some(id));
            }
            Err(error) => {
                self.moves.pause(id, now.mono + LONG_PAUSE);
                self.fail_log_dir(cx, dir_index, &error);
            }
        }
    }

    /// Cancels a replica's move, and removes the log that does not serve requests. A source whose copy is not
    /// durable yet becomes stray, unless the replica has a `deletion`.
    pub(super) fn cancel_move(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        deletion: Option<CommittedDeletion>,
        now: Now,
    ) {
        self.moves.undecided.remove(&id);
        let Some(dir_move) = self.end_move(id) else { return };

        // In the last two phases the copy is the partition's log, and stays. Before that it is removed, but
        // only once no job writes to it.
        let partition_dir = match dir_move.phase {
            Phase::Retiring(original, _) => {
                return remove_original(cx, &mut self.logs, &original, deletion, now);
            }
            Phase::Renaming => return,
            _ if dir_move.is_running => {
                self.moves.abandoned.insert(dir_move.number, dir_move.partition_dir);
                return;
            }
            _ => dir_move.partition_dir,
        };
        self.logs.remove_later(Unlink::future_dir(partition_dir), now.mono);
    }

    /// Removes and returns the state of a move. Acknowledgements no longer wait for its copy.
    fn end_move(&mut self, id: PartitionId) -> Option<ReplicaMove> {
        let dir_move = self.moves.moves.remove(&id)?;

        // A copy that has taken over still counts in its directory, as the replica itself.
        if !matches!(dir_move.phase, Phase::Retiring(..) | Phase::Renaming) {
            self.logs.dirs_mut().adjust_replica_count(dir_move.log_dir, -1);
        }

        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.set_copied_up_to(None);
            self.mark_changed(id);
        }
        Some(dir_move)
    }

    /// Ends the moves from and to a failed log directory. The copies are kept for the next start.
    pub(super) fn end_moves_of(&mut self, cx: &mut ShardContext, dir_index: usize) {
        let is_of = |id: &PartitionId, dir_move: &ReplicaMove| {
            dir_move.log_dir == dir_index
                || self.partitions.get(id).is_some_and(|partition| partition.log_dir() == dir_index)
        };
        let ids: Vec<PartitionId> =
            self.moves.moves.iter().filter(|(id, dir_move)| is_of(id, dir_move)).map(|(id, _)| *id).collect();

        for id in ids {
            let unique_id = cx.random.uuid();
            if let Some(ReplicaMove { phase: Phase::Retiring(original, _), .. }) = self.end_move(id) {
                self.mark_stray(id, *original, unique_id);
            }
        }
    }

    /// Renames the original to a stray directory after the copy that replaced it went offline. It lacks the
    /// later records, so it must not become the replica again automatically.
    fn mark_stray(&self, id: PartitionId, mut original: Log, unique_id: Uuid) {
        let Some(partition) = self.partitions.get(&id) else { return };
        let name = TopicPartition::new(Arc::clone(partition.topic()), id.partition);
        let name = ReplicaDirName::suffixed(name, ReplicaDirKind::Stray, unique_id);
        let stray = original.dir().with_file_name(name.as_str());

        match original.rename_dir(&stray) {
            Ok(()) => tracing::error!(
                partition = partition.name(),
                stray = %stray.display(),
                "target log directory of a move failed; the source directory is marked as stray"
            ),
            Err(error) => {
                tracing::error!(partition = partition.name(), %error, "failed to mark the source directory of a move as stray")
            }
        }
    }

    /// Returns the name of a partition for a log message, or its id if the shard no longer has it.
    pub(super) fn name_of(&self, id: PartitionId) -> String {
        self.partitions.get(&id).map_or_else(|| id.to_string(), |partition| partition.name())
    }
}

/// Returns the arguments for opening a copy. `found` has its checkpoints, if it was found at startup.
fn copy_context(
    cx: &mut ShardContext,
    id: PartitionId,
    found: Option<&FoundReplica>,
    now: Now,
) -> OpenContext {
    OpenContext {
        topic_id: dirs::known_topic_id(id.topic_id),
        recovery_point: found.map_or(Offset::ZERO, |found| found.recovery_point),
        former_end: None,
        log_start_offset: found.map_or(Offset::ZERO, |found| found.log_start_offset),
        // The copy's segments are contiguous, whatever offset gaps the original has.
        was_compacted: found.is_some_and(|found| found.cleaned_up_to.is_some()),
        // A clean shutdown proves nothing here: the copy may have stayed closed and unrecovered after a
        // crash.
        had_clean_shutdown: false,
        may_have_lost_writes: true,
        leader_epoch_max: None,
        on_corruption: OnCorruption::Fail,
        journaled: None,
        now,
        seed: cx.random.next_u64(),
    }
}

/// Removes the source log of a move. It still has the replica's name, which a new topic may need at once,
/// so it is renamed here and only then removed in the background.
fn remove_original(
    cx: &mut ShardContext,
    logs: &mut LogManager,
    original: &Log,
    deletion: Option<CommittedDeletion>,
    now: Now,
) {
    let unique_id = cx.random.uuid();
    let removed = match deletion {
        Some(proof) => original.delete(proof, unique_id),
        None => original.mark_stray(unique_id).map(|path| {
            report_stray(&path, &"it is the source of an interrupted move");
            Unlink::default()
        }),
    };

    match removed {
        Ok(unlink) => logs.remove_later(unlink, now.mono),
        Err(error) => tracing::error!(%error, "failed to delete the source directory of a move"),
    }
}
