//! Replicas on their way from one log directory into another.
//!
//! ```text
//!  copying ─► closing ─────────► assigning ─────────► retiring ───────► renaming ─► done
//!  slice by   acks=all waits     the controller has   the copy serves;  <topic>-<partition>.<id>-future
//!  slice      for the copy too   been asked           all of it synced  gets the replica's name
//! ```
//! A crash at any point leaves a replica with everything that was acknowledged, for Apache Kafka as well: until the controller has
//! assigned the replica to the new directory the original counts, from then on the copy, and between the two the copy has all that
//! the original has promised. The old folder goes (`-delete`) before the new one gets the replica's name: there are never two of it.
//! After a start the newer log is the right one: that with the later epoch, or else the longer one.
//!
//! Source: KIP-113, KIP-858; Kafka `ReplicaManager.alterReplicaLogDirs`, `ReplicaAlterLogDirsThread`,
//! `LogManager.replaceCurrentWithFutureLog`, `LogManager.recoverAbandonedFutureLogs`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId, Uuid};
use ottla_storage::io::StorageError;
use ottla_storage::layout::{ReplicaDirKind, ReplicaDirName, TopicPartition};
use ottla_storage::log::{CachedRead, FlushTicket, Log, OpenContext, ReadError, ReadRequest, Unlink};
use ottla_storage::recovery::OnCorruption;

use super::ReplicaManager;
use super::partition::Partition;
use crate::message::NodeMessage;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::replica_copy::{self, Copied, CopyError, CopyLog, CopyTask, REST_BYTES, Step};
use crate::shard::log_manager::dirs::{self, FoundReplica};
use crate::shard::rpc::ShardEffect;

/// Bytes that a step copies, if no single batch is larger: some milliseconds of work.
const SLICE_BYTES: u32 = 1 << 20;
/// So much of a copy may wait for its sync.
const UNSYNCED_BYTES_MAX: u64 = 64 << 20;
/// When to look again if the disk is full, somebody reads the old files, or the controller has not answered.
const PAUSE: Duration = Duration::from_millis(100);
const LONG_PAUSE: Duration = Duration::from_secs(5);

/// The moves of a shard's replicas.
#[derive(Debug, Default)]
pub(super) struct ReplicaMoves {
    moves: BTreeMap<PartitionId, ReplicaMove>,
    /// Copies that were given up while another thread had them, with their folders, by the number of their move.
    abandoned: BTreeMap<u64, PathBuf>,
    /// How many moves there have been.
    count: u64,
}

/// One replica on its way.
#[derive(Debug)]
struct ReplicaMove {
    number: u64,
    /// The directory that it goes to, by index in [`dirs::LogDirs`].
    log_dir: usize,
    /// The copy's folder.
    folder: PathBuf,
    /// `None` while another thread has it, and when the partition has taken it over.
    copy: Option<CopyLog>,
    is_running: bool,
    phase: Phase,
    /// When to look again, whatever happens meanwhile.
    wake_at: Monotonic,
    /// Whether nothing is done before.
    is_paused: bool,
    /// The original's generation that the copy follows.
    generation: Option<u32>,
    /// Where the copy ended before a step during which the original was cut: what the step has read may be of either history.
    doubtful_from: Option<Offset>,
    /// Bytes copied since the last sync.
    unsynced: u64,
    state: CopyState,
}

/// What is known of a copy, whoever has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CopyState {
    /// Size in bytes.
    pub size: u64,
    /// Where it begins.
    pub log_start_offset: Offset,
    /// Where it ends.
    pub end_offset: Offset,
    /// For its checkpoint: from where it is read after a crash.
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

#[derive(Debug)]
enum Phase {
    Copying,
    /// The controller is asked when the copy is on the disk up to here.
    Closing(Offset),
    /// The controller has been asked to assign the replica to the copy's directory, and is asked again at this time.
    Assigning(Monotonic),
    /// The original goes when the copy, which serves, is on the disk up to here.
    Retiring(Box<Log>, Offset),
    /// The original's folder has its last name; when its directory is synced the copy gets the replica's.
    Renaming,
}

/// What comes next for a copy.
enum Next {
    /// A step on another thread.
    Run(Step),
    /// The controller shall assign the replica to the copy's directory.
    AskController,
    /// The copy lacks next to nothing, and may serve.
    TakeOver,
    /// Nothing, until something happens or this time comes.
    Wait(Monotonic),
}

impl ReplicaMoves {
    /// When there may be something to do.
    pub(super) fn next_deadline(&self) -> Monotonic {
        let waiting = self.moves.values().filter(|it| !it.is_running);
        waiting.map(|it| it.wake_at).min().unwrap_or(Monotonic::NEVER)
    }

    /// Whether the replica is on its way: it is not compacted meanwhile.
    pub(super) fn is_moving(&self, id: PartitionId) -> bool {
        self.moves.contains_key(&id)
    }

    /// Whether another thread has something to do with a move.
    pub(super) fn is_running(&self) -> bool {
        !self.abandoned.is_empty() || self.moves.values().any(|it| it.is_running)
    }

    /// Whether the controller has been asked to assign the replica to where it goes: that it lies elsewhere is no news.
    pub(super) fn is_assigned(&self, id: PartitionId) -> bool {
        self.moves.get(&id).is_some_and(|it| !matches!(it.phase, Phase::Copying))
    }
}

impl ReplicaManager {
    /// The copies that do not serve yet: the partition, the directory, and how far the copy is.
    pub(crate) fn copies(&self) -> impl Iterator<Item = (PartitionId, usize, CopyState)> + '_ {
        let is_copying = |it: &ReplicaMove| !matches!(it.phase, Phase::Retiring(..) | Phase::Renaming);
        let copies = self.moves.moves.iter().filter(move |(_, it)| is_copying(it));
        copies.map(|(id, it)| (*id, it.log_dir, it.state))
    }

    /// Begins to move a replica into the directory at `log_dir`. Nothing happens if it is there, or on its way there; a move to
    /// another directory is given up.
    pub(crate) fn move_replica(&mut self, cx: &mut ShardContext, id: PartitionId, log_dir: usize, now: Now) {
        match self.moves.moves.get(&id) {
            Some(it) if it.log_dir == log_dir => return,
            // The copy serves: the next wish is heard when it has its name.
            Some(it) if matches!(it.phase, Phase::Retiring(..) | Phase::Renaming) => return,
            Some(_) => self.give_up_move(cx, id, now),
            None => {}
        }
        let unique_id = cx.random.uuid();
        let Some(partition) = self.partitions.get(&id).filter(|it| it.log_dir != log_dir) else { return };
        let name = TopicPartition::new(&partition.topic, id.partition);
        let name = ReplicaDirName::suffixed(name, ReplicaDirKind::Future, unique_id);
        let folder = self.logs.dirs().get(log_dir).path.join(name.as_str());
        let config = Arc::clone(&partition.settings.log);
        let open = self.copy_context(cx, id, None, now);
        self.begin_move(id, log_dir, folder.clone(), CopyLog::Closed { folder, open, config });
        self.go_on_moving(cx, id, now);
    }

    fn copy_context(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        found: Option<&FoundReplica>,
        now: Now,
    ) -> OpenContext {
        OpenContext {
            topic_id: dirs::known(id.topic_id),
            recovery_point: found.map_or(Offset::ZERO, |found| found.recovery_point),
            log_start_offset: found.map_or(Offset::ZERO, |found| found.log_start_offset),
            // However far apart the original's batches are: the copy's segments touch.
            was_compacted: found.is_some_and(|found| found.cleaned_up_to.is_some()),
            // A clean stop does not vouch for it: the copy may have waited, closed as after a crash.
            had_clean_shutdown: false,
            on_corruption: OnCorruption::Fail,
            now,
            seed: cx.random.next_u64(),
        }
    }

    fn begin_move(&mut self, id: PartitionId, log_dir: usize, folder: PathBuf, copy: CopyLog) {
        tracing::info!(partition = self.name_of(id), to = %folder.display(), "replica moves");
        let state = match &copy {
            CopyLog::Open(log) => CopyState::of(log),
            CopyLog::Closed { .. } => CopyState::default(),
        };
        let number = self.moves.count;
        self.moves.count += 1;
        let replica_move = ReplicaMove {
            number,
            log_dir,
            folder,
            copy: Some(copy),
            is_running: false,
            phase: Phase::Copying,
            wake_at: Monotonic::NEVER,
            is_paused: false,
            generation: None,
            doubtful_from: None,
            unsynced: 0,
            state,
        };
        self.logs.dirs_mut().count(log_dir, 1);
        self.moves.moves.insert(id, replica_move);
    }

    /// Goes on with moves that the last life of the broker has begun. Where both logs are there, the newer one is the replica: if it is
    /// the copy, it had begun to serve.
    pub(super) fn resume_moves(&mut self, cx: &mut ShardContext, now: Now) {
        let ids: Vec<PartitionId> = self.partitions.keys().copied().collect();
        for id in ids {
            let Some(partition) = self.partitions.get(&id) else { continue };
            let Some(found) = self.logs.dirs_mut().take_copy(&partition.topic, id.partition) else {
                continue;
            };
            let (at, folder) = (found.replica.log_dir, found.folder);
            let config = Arc::clone(&partition.settings.log);
            let open = self.copy_context(cx, id, Some(&found.replica), now);
            let disk = Arc::clone(&cx.disk);
            let mut copy = match replica_copy::open(&disk, &folder, config, &open) {
                Ok(copy) => copy,
                Err(error) => {
                    self.fail_log_dir(cx, at, &error);
                    continue;
                }
            };
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            // A replica that is offline may come back; so may its copy.
            let Ok(original) = partition.log(&disk, now) else { continue };
            let is_newer = copy.is_newer_than(original);
            // Either log may have served the last DeleteRecords.
            if is_newer {
                copy.delete_records_before(original.log_start_offset().min(copy.log_end_offset()));
            } else {
                partition.restore_log_start(copy.log_start_offset(), now.mono);
            }
            self.begin_move(id, at, folder, CopyLog::Open(Box::new(copy)));
            if is_newer {
                self.serve_from_copy(cx, id, now);
            }
            self.go_on_moving(cx, id, now);
        }
    }

    /// Does what is next for a replica on its way, if it is time.
    pub(super) fn go_on_moving(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let Some(it) = self.moves.moves.get_mut(&id) else { return };
        if it.is_running || cx.is_stopping || (it.is_paused && it.wake_at > now.mono) {
            return;
        }
        it.is_paused = false;
        it.wake_at = Monotonic::NEVER;
        match &it.phase {
            Phase::Copying | Phase::Closing(_) | Phase::Assigning(_) => self.go_on_copying(cx, id, now),
            Phase::Retiring(_, until) => {
                let until = *until;
                self.retire_original(cx, id, until, now);
            }
            Phase::Renaming => self.name_copy(cx, id, now),
        }
    }

    /// Goes on with moves whose time has come.
    pub(super) fn tick_moves(&mut self, cx: &mut ShardContext, now: Now) {
        let due = self.moves.moves.iter().filter(|(_, it)| !it.is_running && it.wake_at <= now.mono);
        let due: Vec<PartitionId> = due.map(|(id, _)| *id).collect();
        for id in due {
            self.go_on_moving(cx, id, now);
        }
    }

    fn go_on_copying(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        // The copy must neither use up the target's reserve, nor take over where no record can be produced.
        let target = self.moves.moves.get(&id).map(|it| it.log_dir);
        if target.is_some_and(|target| !self.logs.has_room(cx, target, 0, now.mono)) {
            return self.suspend_move(cx, id, now);
        }
        let next = match self.next_step(cx, id, now) {
            Ok(next) => next,
            Err(error) => {
                tracing::warn!(partition = self.name_of(id), %error, "replica cannot be copied now");
                return self.suspend_move(cx, id, now);
            }
        };
        match next {
            Next::Run(step) => self.run_copy(cx, id, step, now),
            Next::AskController => {
                self.ask_for_assignment(cx, id, now);
                self.go_on_copying(cx, id, now);
            }
            Next::TakeOver => self.take_over(cx, id, now),
            Next::Wait(until) => {
                if let Some(it) = self.moves.moves.get_mut(&id) {
                    it.wake_at = until;
                }
            }
        }
    }

    fn ask_for_assignment(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let Some(it) = self.moves.moves.get_mut(&id) else { return };
        it.phase = Phase::Assigning(now.mono + LONG_PAUSE);
        let replicas = vec![(id, self.logs.dirs().get(it.log_dir).directory_id)];
        cx.rpc.push(ShardEffect::ToNode(NodeMessage::ReplicasPlaced { replicas }));
    }

    /// Whether the cluster's state has the replica where its copy is. A state from before directories had ids has nothing to say.
    fn is_assigned_to_copy(&self, cx: &ShardContext, id: PartitionId) -> bool {
        let Some(it) = self.moves.moves.get(&id) else { return false };
        let registration = cx.image.topics.partition(id);
        let assigned = registration.and_then(|it| it.directory(cx.identity.node_id));
        assigned.is_none_or(|directory| directory == self.logs.dirs().get(it.log_dir).directory_id)
    }

    /// Compares a copy with its original.
    fn next_step(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) -> Result<Next, ReadError> {
        let is_assigned = self.is_assigned_to_copy(cx, id);
        let disk = Arc::clone(&cx.disk);
        let (Some(it), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get_mut(&id))
        else {
            return Ok(Next::Wait(Monotonic::NEVER));
        };
        let promised = partition.acknowledgeable();
        let Ok(original) = partition.log(&disk, now) else { return Ok(Next::Wait(now.mono + LONG_PAUSE)) };
        let Some(CopyLog::Open(copy)) = &it.copy else { return Ok(Next::Run(Step::default())) };
        if it.generation != Some(original.generation()) {
            let common = copy.common_end(original).min(it.doubtful_from.unwrap_or(copy.log_end_offset()));
            if common < copy.log_end_offset() {
                return Ok(Next::Run(Step { truncate_to: Some(common), ..Step::default() }));
            }
            (it.generation, it.doubtful_from) = (Some(original.generation()), None);
        }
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
        let rest = region.as_ref().map_or(0, |region| region.size);
        let reaches_end = region.as_ref().is_none_or(|region| region.end_offset >= end);
        let is_near = warm.is_none() && reaches_end && rest < SLICE_BYTES;
        if is_near && matches!(it.phase, Phase::Copying) {
            // From here on the copy must keep what is promised.
            it.phase = Phase::Closing(end);
            partition.copied_up_to = Some(promised);
        }
        let is_closing = !matches!(it.phase, Phase::Copying);
        let is_synced = copy.recovery_point() >= copy.log_end_offset();
        let has_all = is_synced && region.is_none() && warm.is_none();
        match it.phase {
            Phase::Closing(until) if has_all || copy.recovery_point() >= until => {
                return Ok(Next::AskController);
            }
            Phase::Assigning(_) if is_assigned && is_near && rest <= REST_BYTES => return Ok(Next::TakeOver),
            Phase::Assigning(ask_at) if ask_at <= now.mono && !is_assigned => return Ok(Next::AskController),
            _ => {}
        }
        if region.is_some() || warm.is_some() || (is_closing && !is_synced) {
            let syncs = is_closing || it.unsynced > UNSYNCED_BYTES_MAX;
            return Ok(Next::Run(Step { region, warm, truncate_to: None, syncs }));
        }
        Ok(Next::Wait(if let Phase::Assigning(ask_at) = it.phase { ask_at } else { Monotonic::NEVER }))
    }

    fn run_copy(&mut self, cx: &mut ShardContext, id: PartitionId, step: Step, now: Now) {
        let free_at = cx.budgets.move_io.exceeded_until(now.mono);
        let is_far = self.moves.moves.get(&id).is_some_and(|it| matches!(it.phase, Phase::Copying));
        // Acknowledgements wait for the last of it, and not for the throttle.
        if let Some(free_at) = free_at.filter(|_| step.region.is_some() && is_far) {
            return self.pause_move(id, free_at);
        }
        let size = step.region.as_ref().map_or(0, |region| region.size as usize);
        let target = self.moves.moves.get(&id).map(|it| it.log_dir);
        if target.is_some_and(|target| !self.logs.has_room(cx, target, size, now.mono)) {
            return self.suspend_move(cx, id, now);
        }
        let start =
            self.partitions.get_mut(&id).and_then(Partition::open_log).map(|log| log.log_start_offset());
        let Some(it) = self.moves.moves.get_mut(&id) else { return };
        let Some(log) = it.copy.take() else { return };
        it.is_running = true;
        it.unsynced = if step.syncs { 0 } else { it.unsynced };
        let (number, disk) = (it.number, Arc::clone(&cx.disk));
        let task = CopyTask { disk, log, start: start.unwrap_or(Offset::ZERO), step, now };
        cx.rpc.push(ShardEffect::Run(Job::Copy { partition: id, number, task: Box::new(task) }));
    }

    /// A step is done.
    pub(crate) fn copied(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        number: u64,
        result: Result<Copied, CopyError>,
        now: Now,
    ) {
        if let Some(folder) = self.moves.abandoned.remove(&number) {
            drop(result);
            self.logs.remove_later(Unlink::dir(folder), now.mono);
            return;
        }
        let Some(it) = self.moves.moves.get_mut(&id) else { return };
        it.is_running = false;
        match result {
            Ok(Copied { log, bytes }) => {
                let original = self.partitions.get_mut(&id).and_then(Partition::open_log);
                if bytes > 0 && original.is_none_or(|original| it.generation != Some(original.generation())) {
                    it.doubtful_from.get_or_insert(it.state.end_offset);
                }
                it.state = CopyState::of(&log);
                it.unsynced += bytes;
                let synced = log.recovery_point();
                it.copy = Some(CopyLog::Open(log));
                if let Some(partition) = self.partitions.get_mut(&id)
                    && partition.copied_up_to.is_some_and(|before| before < synced)
                {
                    partition.copied_up_to = Some(synced);
                    self.touch(id);
                }
                let rate = cx.config.log_manager.move_bytes_per_second_max;
                cx.budgets.move_io.record(bytes, rate, now.mono);
                self.go_on_moving(cx, id, now);
            }
            Err(error) => self.copy_failed(cx, id, &error, now),
        }
        if cx.is_stopping {
            self.close_moving_logs(cx);
        }
    }

    /// A copy that failed is closed. If it may go on, it is opened again as after a crash.
    fn copy_failed(&mut self, cx: &mut ShardContext, id: PartitionId, error: &CopyError, now: Now) {
        tracing::warn!(partition = self.name_of(id), %error, "replica cannot be copied now");
        let state = self.moves.moves.get(&id).map(|it| it.state).unwrap_or_default();
        let open = OpenContext {
            recovery_point: state.recovery_point,
            log_start_offset: state.log_start_offset,
            ..self.copy_context(cx, id, None, now)
        };
        let (Some(it), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get(&id)) else {
            return;
        };
        let (at, folder, config) = (it.log_dir, it.folder.clone(), Arc::clone(&partition.settings.log));
        it.copy = Some(CopyLog::Closed { folder, open, config });
        match error {
            CopyError::Storage(error) if !error.is_transient() => {
                self.fail_log_dir(cx, at, error);
            }
            _ => self.suspend_move(cx, id, now),
        }
    }

    /// Pauses a copy that cannot make progress, and stops acknowledgements from waiting for it.
    fn suspend_move(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        self.pause_move(id, now.mono + LONG_PAUSE);
        let is_assigned = self.is_assigned_to_copy(cx, id);
        let (Some(it), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get_mut(&id))
        else {
            return;
        };
        let was_assigning = matches!(it.phase, Phase::Assigning(_));
        it.phase = Phase::Copying;
        let source = self.logs.dirs().get(partition.log_dir).directory_id;
        if partition.copied_up_to.take().is_some() {
            self.touch(id);
        }
        if was_assigning || is_assigned {
            // The source gets ahead of the copy, so the metadata must name it again.
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::ReplicasPlaced { replicas: vec![(id, source)] }));
        }
    }

    /// Suspends the copies in a stalled directory, including those whose step hangs.
    pub(super) fn suspend_moves_to(&mut self, cx: &mut ShardContext, at: usize, now: Now) {
        let is_awaited = |it: &ReplicaMove| matches!(it.phase, Phase::Closing(_) | Phase::Assigning(_));
        let awaited = self.moves.moves.iter().filter(|(_, it)| it.log_dir == at && is_awaited(it));
        for id in awaited.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.suspend_move(cx, id, now);
        }
    }

    fn pause_move(&mut self, id: PartitionId, until: Monotonic) {
        if let Some(it) = self.moves.moves.get_mut(&id) {
            it.wake_at = until;
            it.is_paused = true;
        }
    }

    /// Copies the little that is left, and lets the copy serve.
    fn take_over(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let is_cleaning = self.logs.cleaner().is_cleaning(id);
        let (Some(it), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get_mut(&id))
        else {
            return;
        };
        let is_syncing = partition.is_syncing();
        let Some(original) = partition.open_log() else { return };
        if is_syncing || is_cleaning || original.has_running_lookup() {
            it.wake_at = now.mono + PAUSE;
            return;
        }
        let Some(CopyLog::Open(copy)) = &mut it.copy else { return };
        if let Err(error) = replica_copy::finish(copy, original, now) {
            return self.copy_failed(cx, id, &error, now);
        }
        self.serve_from_copy(cx, id, now);
        self.go_on_moving(cx, id, now);
    }

    /// The partition goes on in the copy. The original stays until all that it may have had on the disk is there in the copy.
    fn serve_from_copy(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let (Some(it), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get_mut(&id))
        else {
            return;
        };
        let Some(CopyLog::Open(copy)) = it.copy.take() else { return };
        let until = copy.log_end_offset();
        let from = partition.log_dir;
        let Some(original) = partition.replace_log(copy, it.log_dir, now.mono) else { return };
        partition.sync_up_to(until);
        it.phase = Phase::Retiring(original, until);
        self.logs.dirs_mut().count(from, -1);
        self.touch(id);
        self.report_checkpoints(cx);
    }

    fn retire_original(&mut self, cx: &mut ShardContext, id: PartitionId, until: Offset, now: Now) {
        let (unique_id, name) = (cx.random.uuid(), self.name_of(id));
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let delay = partition.settings.log.file_delete_delay;
        // Where the copy was cut since, it has nothing to wait for behind its end.
        let is_synced = partition.open_log().is_some_and(|log| {
            log.recovery_point() >= until.min(log.log_end_offset()) && !log.has_unsynced_deletion()
        });
        let Some(it) = self.moves.moves.get_mut(&id).filter(|_| is_synced) else { return };
        let Phase::Retiring(original, _) = &it.phase else { return };
        let path: Option<PathBuf> = original.dir().parent().map(Into::into);
        let unlink = match original.delete(unique_id) {
            Ok(unlink) => unlink,
            // Two folders of one name would be in the way of the next start: the copy serves under its own until this one is gone.
            Err(error) if error.is_transient() => {
                tracing::warn!(partition = name, %error, "old folder cannot be deleted now");
                return self.pause_move(id, now.mono + LONG_PAUSE);
            }
            // The directory of the original has failed: the replica has just left it, and must not wait for it to come back.
            Err(error) => {
                tracing::error!(partition = name, %error, "old folder cannot be deleted");
                Unlink::default()
            }
        };
        it.phase = Phase::Renaming;
        it.is_running = true;
        let number = it.number;
        self.logs.remove_later(unlink, now.mono + delay);
        let (disk, path) = (Arc::clone(&cx.disk), path.unwrap_or_default());
        cx.rpc.push(ShardEffect::Run(Job::SyncDir { partition: id, number, disk, path }));
    }

    /// The directory is synced in which the original has its last name.
    pub(crate) fn original_gone(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        number: u64,
        result: Result<(), StorageError>,
        now: Now,
    ) {
        if let Err(error) = result {
            tracing::error!(partition = self.name_of(id), %error, "old folder may come back");
        }
        if let Some(it) = self.moves.moves.get_mut(&id).filter(|it| it.number == number) {
            it.is_running = false;
            self.go_on_moving(cx, id, now);
        }
        self.moves.abandoned.remove(&number);
    }

    /// Gives the copy, which serves, the replica's name.
    fn name_copy(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let (Some(it), Some(partition)) = (self.moves.moves.get_mut(&id), self.partitions.get_mut(&id))
        else {
            return;
        };
        let (at, is_syncing) = (it.log_dir, partition.is_syncing());
        let folder = self.logs.dirs().folder(at, &partition.topic, id.partition);
        let Some(log) = partition.open_log() else { return };
        // Both go by the files' names.
        if is_syncing || log.has_running_lookup() {
            it.wake_at = now.mono + PAUSE;
            return;
        }
        match log.rename_dir(&folder) {
            Ok(()) => {
                self.moves.moves.remove(&id);
                tracing::info!(partition = self.name_of(id), to = %folder.display(), "replica has moved");
                self.report_checkpoints(cx);
            }
            Err(error) => {
                self.pause_move(id, now.mono + LONG_PAUSE);
                self.fail_log_dir(cx, at, &error);
            }
        }
    }

    /// Ends the move of a replica, and removes the log that does not serve.
    pub(super) fn give_up_move(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let Some(it) = self.end_move(id) else { return };
        let folder = match it.phase {
            Phase::Retiring(original, _) => return self.delete_original(cx, &original, now),
            Phase::Renaming => return,
            _ if it.is_running => {
                self.moves.abandoned.insert(it.number, it.folder);
                return;
            }
            _ => it.folder,
        };
        self.logs.remove_later(Unlink::dir(folder), now.mono);
    }

    /// Deletes the source log of a move. It still has the replica's name, which a new topic may need at once,
    /// so it is renamed here and only then removed in the background.
    fn delete_original(&mut self, cx: &mut ShardContext, original: &Log, now: Now) {
        match original.delete(cx.random.uuid()) {
            Ok(unlink) => self.logs.remove_later(unlink, now.mono),
            Err(error) => tracing::error!(%error, "source directory of a move cannot be deleted"),
        }
    }

    /// Forgets a move.
    fn end_move(&mut self, id: PartitionId) -> Option<ReplicaMove> {
        let it = self.moves.moves.remove(&id)?;
        if !matches!(it.phase, Phase::Retiring(..) | Phase::Renaming) {
            self.logs.dirs_mut().count(it.log_dir, -1);
        }
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.copied_up_to = None;
            self.touch(id);
        }
        Some(it)
    }

    /// A log directory has failed: moves from it and to it end. What is copied stays, for the next life of the broker.
    pub(super) fn end_moves_of(&mut self, cx: &mut ShardContext, at: usize) {
        let is_of = |id: &PartitionId, it: &ReplicaMove| {
            it.log_dir == at || self.partitions.get(id).is_some_and(|partition| partition.log_dir == at)
        };
        let ids: Vec<PartitionId> =
            self.moves.moves.iter().filter(|(id, it)| is_of(id, it)).map(|(id, _)| *id).collect();
        for id in ids {
            let unique_id = cx.random.uuid();
            if let Some(ReplicaMove { phase: Phase::Retiring(original, _), .. }) = self.end_move(id) {
                self.set_aside(id, *original, unique_id);
            }
        }
    }

    /// The copy that served is offline. Its original lacks what came since, and must not serve in its place unasked.
    fn set_aside(&self, id: PartitionId, mut original: Log, unique_id: Uuid) {
        let Some(partition) = self.partitions.get(&id) else { return };
        let name = TopicPartition::new(&partition.topic, id.partition);
        let name = ReplicaDirName::suffixed(name, ReplicaDirKind::Stray, unique_id);
        let stray = original.dir().with_file_name(name.as_str());
        match original.rename_dir(&stray) {
            Ok(()) => tracing::error!(
                partition = partition.name(),
                stray = %stray.display(),
                "the directory that the replica moved to has failed; what it had before is set aside"
            ),
            Err(error) => {
                tracing::error!(partition = partition.name(), %error, "old folder cannot be set aside")
            }
        }
    }

    /// Closes every log that takes part in a move and serves nobody, as far as no other thread has it. Answers their tickets by
    /// directory.
    pub(super) fn take_moving_logs(&mut self) -> Vec<(usize, Result<FlushTicket, StorageError>)> {
        let mut tickets = Vec::new();
        for it in self.moves.moves.values_mut() {
            if let Some(CopyLog::Open(copy)) = it.copy.take() {
                tickets.push((it.log_dir, copy.close()));
            }
            if let Phase::Retiring(original, _) = std::mem::replace(&mut it.phase, Phase::Renaming) {
                let from = self.logs.dirs().iter().position(|dir| original.dir().starts_with(&dir.path));
                tickets.push((from.unwrap_or(it.log_dir), original.close()));
            }
        }
        tickets
    }

    pub(super) fn name_of(&self, id: PartitionId) -> String {
        self.partitions.get(&id).map_or_else(|| id.to_string(), |partition| partition.name())
    }
}
