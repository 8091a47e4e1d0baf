//! The control plane of one broker: the metadata log, the controller, and the image that it publishes.
//!
//! A change goes `decide` (against everything that has been appended) → append → sync → commit → `replay` → image →
//! [`NodeEffect::Publish`] → [`NodeEffect::Respond`]. Nothing is published or answered before its records are on the
//! disk; requests that come while a sync runs share the next one.
//!
//! ```text
//! host:  Node::boot ──► image ──► shards open their logs ──► NodeMessage::ShardReady (each) ──► NodeEffect::Ready
//!        NodeInput::Stop ──► NodeEffect::StopShards ──► NodeMessage::ShardStopped (each) ──► NodeEffect::Stopped
//! ```

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::config::{BrokerConfig, check_startup};
use ottla_metadata::controller::Outcome;
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::random::Random;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{DirectoryId, LeaderEpoch, Offset, ProducerId};
use ottla_replication::quorum::Role;
use ottla_storage::StorageError;
use ottla_storage::clean_shutdown::CleanShutdown;
use ottla_storage::io::Disk;

use crate::config::log_levels::LogLevels;
use crate::kraft_level::KRaftLevel;
use crate::message::{BootedLogDir, NodeMessage, ProducerIdBlock};
use crate::peer::{PeerChannel, PeerResponse};
use crate::quorum_host::{QuorumEvent, QuorumJobDone};
use crate::request::ShardId;
use boot::{
    Directories, Identity, NodeParts, booted_log_dirs, check_each_once, inventory_or_offline, take_inventory,
};
use checkpoints::CheckpointBook;
use control_plane::{Committed, ControlPlane, with_context};
use job::{Work, WorkDone};
use member::{Introduction, Member};
use requests::Waiting;
use snapshots::SnapshotSchedule;
use suspicion::{Acquaintances, Suspicions};

mod boot;
mod brokers;
mod checkpoints;
mod control_plane;
mod directories;
pub mod format;
mod job;
pub mod lifecycle;
mod member;
mod messages;
mod registration;
mod requests;
mod size_limit;
mod snapshots;
mod stop;
pub mod suspicion;
#[cfg(test)]
mod tests;
mod warnings;

pub use boot::{AutoFormat, BootError, Booted, NodeSetup, settle_interrupted_moves};
pub(crate) use boot::{mend_topic_id, why_stray};
pub use job::{NodeJob, NodeJobDone};
pub use messages::{BrokerStart, NodeEffect, NodeFailure, NodeInput};
pub use registration::{Claimant, claim};

/// How far the node has come in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Waits for a controller to register it, and for the cluster's state.
    Joining,
    /// Waits for the shards to open their logs.
    Starting,
    /// Serves.
    Running,
    /// Waits for the controller to give its leaderships to others, until then at most.
    Departing(Monotonic),
    /// Waits for the shards to close their logs.
    StoppingShards,
    /// Waits for the last records to be committed, or for another node to lead the quorum, until then at most.
    LeavingOffice(Monotonic),
    /// Closes the log directories, of which so many are left.
    Closing(usize),
    /// Does nothing more.
    Ended,
}

/// What the broker wants to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wish {
    Fenced,
    Unfenced,
    ShutDown,
}

/// A log directory that was online at start.
#[derive(Debug)]
struct LogDirHandle {
    index: usize,
    path: PathBuf,
    directory_id: DirectoryId,
    /// Whether it is one of `log.dirs`, and not there for the metadata log alone.
    holds_replicas: bool,
    has_failed: bool,
}

/// One broker's control plane. Made by [`Node::boot`].
#[derive(Debug)]
pub struct Node {
    disk: Arc<dyn Disk>,
    identity: Identity,
    broker_epoch: i64,
    shard_count: usize,
    /// `None` once the metadata log is closed.
    control: Option<ControlPlane>,
    /// What it takes to live with other controllers; `None` while this one is the only one.
    member: Option<Box<Member>>,
    /// What it takes to become one of several.
    introduction: Option<Introduction>,
    /// `controller.listener.names`.
    controller_listeners: Vec<String>,
    metadata_dir: PathBuf,
    log_dirs: Vec<LogDirHandle>,
    checkpoints: CheckpointBook,
    published: Arc<MetadataImage>,
    /// Answers that wait for their records to be committed, by the offset that they wait for.
    waiting: VecDeque<Waiting>,
    phase: Phase,
    shards_ready: BTreeSet<ShardId>,
    shards_stopped: BTreeSet<ShardId>,
    /// Every shard that has stopped closed its logs properly.
    is_stop_clean: bool,
    /// See [`NodeInput::Stalled`].
    is_stalled: bool,
    snapshots: SnapshotSchedule,
    size_limit: size_limit::MetadataSizeLimit,
    suspicions: Suspicions,
    rejection_log: crate::log_throttle::LogThrottle,
    acquaintances: Acquaintances,
    random: Random,
    log_levels: Arc<LogLevels>,
    kraft_version: KRaftLevel,
    /// The time of the last input.
    now: Now,
    /// Jobs that are under way.
    jobs: usize,
    effects: VecDeque<NodeEffect>,
}

impl Node {
    fn new(parts: NodeParts, now: Now) -> Self {
        let NodeParts { disk, identity, config, control, introduction, member, published, random, .. } =
            parts;
        let NodeParts { shard_count, metadata_dir, .. } = parts;
        let behind_snapshot = control.behind_snapshot();
        let phase = if member.is_some() { Phase::Joining } else { Phase::Starting };
        Self {
            checkpoints: CheckpointBook::new(Vec::new(), &config.log_manager, 0, now.mono),
            identity,
            broker_epoch: -1,
            shard_count: usize::from(shard_count),
            control: Some(control),
            introduction,
            member,
            controller_listeners: config.node.controller_listener_names.clone(),
            metadata_dir,
            log_dirs: Vec::new(),
            published,
            waiting: VecDeque::new(),
            phase,
            shards_ready: BTreeSet::new(),
            shards_stopped: BTreeSet::new(),
            is_stop_clean: true,
            is_stalled: false,
            snapshots: SnapshotSchedule {
                config: config.metadata_log,
                bytes_since: behind_snapshot,
                last: now.mono,
                clean_at: Monotonic::NEVER,
            },
            size_limit: size_limit::MetadataSizeLimit::new(parts.process_memory),
            suspicions: Suspicions::default(),
            rejection_log: Default::default(),
            acquaintances: Acquaintances::default(),
            random,
            log_levels: Arc::default(),
            kraft_version: KRaftLevel::default(),
            now,
            jobs: 0,
            effects: VecDeque::new(),
            disk,
        }
    }

    /// Begins with what was found at boot.
    fn begin(&mut self) {
        let empty = MetadataImage::default();
        let all = MetadataChanges::between(&empty, &self.published);
        warnings::warn_of_ignored(&empty, &self.published, &all, self.identity.node_id);
        if self.member.as_ref().is_some_and(|member| member.broker.is_none()) {
            // A controller without a broker has nobody to wait for.
            self.phase = Phase::Running;
            self.effects.push_back(NodeEffect::Ready);
        }
        self.schedule_cleaning();
        self.greet_brokers();
        if let Err(failure) = self.settle() {
            self.fail(failure);
        }
        self.speak();
        self.run_quorum_jobs();
    }

    /// Looks through the log directories, of which the broker has the replicas of `image`. What the shards need of them.
    fn open_log_dirs(
        &mut self,
        config: &BrokerConfig,
        directories: Directories,
        clean_shutdowns: Vec<Result<Option<CleanShutdown>, StorageError>>,
        image: &MetadataImage,
    ) -> Result<Vec<BootedLogDir>, BootError> {
        // A node with other controllers has only now learned the current dynamic configs.
        let layers = self.control().layers(image);
        check_startup(&layers)?;
        warnings::warn_of_overridden_min_isr(&layers);
        let mut inventories = Vec::new();
        for (directory, clean_shutdown) in directories.online.iter().zip(clean_shutdowns) {
            let is_metadata = directory.dir.path() == directories.metadata;
            let (node_id, random) = (self.identity.node_id, &mut self.random);
            inventories.push(inventory_or_offline(directory, is_metadata, |directory| {
                take_inventory(directory, image, node_id, clean_shutdown?, random)
            })?);
        }
        let mut booted = booted_log_dirs(&directories, &inventories);
        let unneeded = settle_interrupted_moves(&*self.disk, image, self.identity.node_id, &mut booted)?;
        inventories[0].to_remove.extend(unneeded);
        if booted.iter().all(|dir| dir.is_offline) {
            return Err(BootError::NoLogDirs(config.node.log_dirs.clone()));
        }
        check_each_once(&booted)?;
        let (mut checkpoint_dirs, mut to_remove) = (Vec::new(), Vec::new());
        for (directory, inventory) in directories.online.into_iter().zip(inventories) {
            let path = directory.dir.path();
            self.log_dirs.push(LogDirHandle {
                index: directory.index,
                path: path.to_path_buf(),
                holds_replicas: config.node.log_dirs.iter().any(|dir| Path::new(dir) == path),
                directory_id: directory.directory_id,
                has_failed: inventory.booted.is_offline,
            });
            checkpoint_dirs.push((directory.index, Arc::new(directory.dir), inventory.checkpoints));
            to_remove.extend(inventory.to_remove);
        }
        self.checkpoints =
            CheckpointBook::new(checkpoint_dirs, &config.log_manager, self.shard_count, self.now.mono);
        for failed in self.log_dirs.iter().filter(|handle| handle.has_failed) {
            self.checkpoints.fail(failed.index);
        }
        self.note_life();
        if !to_remove.is_empty() {
            let disk = Arc::clone(&self.disk);
            self.run(Work::RemoveFolders { disk, folders: to_remove });
        }
        Ok(booted)
    }

    /// Tells the node a fact. Take its effects afterwards: the more facts come in between, the more of them share a sync.
    pub fn handle(&mut self, input: NodeInput, now: Now) {
        if self.phase == Phase::Ended {
            return;
        }
        self.now = now;
        let handled = match input {
            NodeInput::FromShard(NodeMessage::Request(request)) => self.request(request),
            NodeInput::FromShard(NodeMessage::AllocateProducerIds { shard }) => {
                self.allocate_producer_ids(shard)
            }
            NodeInput::JobDone(done) => self.job_done(done),
            NodeInput::PeerResponse(response) => self.peer_answered(&response),
            NodeInput::FromShard(NodeMessage::HeartbeatsEnded { connection }) => {
                if self.control.as_ref().is_some_and(ControlPlane::is_active) {
                    self.heartbeats_ended(connection);
                }
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::Checkpoints { shard, entries }) => {
                // One more shard may serve other nodes, and has no logs.
                if usize::from(shard.0) < self.shard_count {
                    self.checkpoints.update(shard, entries);
                }
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::ShardReady { shard }) => self.shard_ready(shard),
            NodeInput::FromShard(NodeMessage::ReplicasPlaced { replicas }) => {
                self.assign_replicas(&replicas);
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::LeadersRecovered { partitions }) => {
                self.leaders_recovered(&partitions);
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir }) => self.log_dir_failed(log_dir),
            NodeInput::Stalled { is_stalled } => {
                if is_stalled {
                    tracing::error!(
                        "a shard or the metadata log is blocked: the broker stops its heartbeats"
                    );
                } else {
                    tracing::info!("the broker is no longer blocked");
                }
                self.is_stalled = is_stalled;
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::ShardStopped { shard, is_clean }) => {
                self.shards_stopped.insert(shard);
                self.is_stop_clean &= is_clean;
                Ok(())
            }
            NodeInput::Stop => {
                self.stop();
                Ok(())
            }
            NodeInput::Tick => self.tick(),
        };
        let handled = handled.and_then(|()| self.settle()).and_then(|()| self.maybe_close());
        match handled {
            Ok(()) => self.speak(),
            Err(failure) => self.fail(failure),
        }
    }

    /// The next thing that the host must do, or `None` if there is nothing more for now.
    pub fn poll_effect(&mut self) -> Option<NodeEffect> {
        loop {
            if self.effects.is_empty()
                && self.phase != Phase::Ended
                && let Err(failure) = self.begin_jobs()
            {
                self.fail(failure);
            }
            match self.effects.pop_front()? {
                // What this node asked a former active controller, and has decided itself: nobody waits for the answer.
                NodeEffect::Respond(response) if response.shard == member::OWN => {}
                effect => return Some(effect),
            }
        }
    }

    /// When to call `handle` with [`NodeInput::Tick`] at the latest.
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        let waiting =
            || self.waiting.iter().map(|waiting| waiting.deadline).min().unwrap_or(Monotonic::NEVER);
        let quorum = || {
            let quorum =
                self.control.as_ref().map_or(Monotonic::NEVER, |control| control.quorum.poll_deadline());
            quorum.min(self.member_deadline()).min(self.upkeep_deadline())
        };
        match self.phase {
            Phase::Joining => waiting().min(quorum()),
            Phase::Starting => waiting().min(self.checkpoints.deadline()).min(quorum()),
            Phase::Departing(until) => waiting().min(quorum()).min(until),
            Phase::Running => {
                waiting().min(quorum()).min(self.checkpoints.deadline()).min(self.snapshot_deadline())
            }
            // Checkpoints and snapshots are for the end now.
            Phase::StoppingShards => waiting().min(quorum()),
            // What comes later than `until` comes with a job that ends.
            Phase::LeavingOffice(until) if until > self.now.mono => waiting().min(quorum()).min(until),
            Phase::LeavingOffice(_) => waiting().min(quorum()),
            Phase::Ended | Phase::Closing(_) => Monotonic::NEVER,
        }
    }

    /// The cluster's state that was published last.
    #[must_use]
    pub fn image(&self) -> &Arc<MetadataImage> {
        &self.published
    }

    /// The epoch in which this node leads the metadata quorum, if it does.
    #[must_use]
    pub fn led_epoch(&self) -> Option<LeaderEpoch> {
        let quorum = self.control.as_ref()?.quorum.quorum();
        quorum.is_leader().then(|| quorum.epoch())
    }

    fn control(&mut self) -> &mut ControlPlane {
        self.control.as_mut().expect("the metadata log is open")
    }

    fn run(&mut self, work: Work) {
        self.jobs += 1;
        self.effects.push_back(NodeEffect::Run(NodeJob(work)));
    }

    fn run_quorum_jobs(&mut self) {
        let now = self.now.mono;
        while let Some(job) = self.control.as_mut().and_then(|control| control.quorum.poll_job(now)) {
            self.run(Work::Quorum(job));
        }
    }

    /// Begins what waits for the disk and is due: called when the host has told everything that it knows.
    fn begin_jobs(&mut self) -> Result<(), NodeFailure> {
        let now = self.now;
        // Until the shards are ready nobody waits for what boot appended: the unfencing shares its sync.
        let may_wait = self.phase == Phase::Starting && self.member.is_none();
        if let Some(control) = &mut self.control {
            let written = if may_wait { Ok(()) } else { control.write(now) };
            control.quorum.settle(now)?;
            control.quorum.maybe_sync(now)?;
            control.quorum.settle(now)?;
            if let Err(error) = written {
                self.cannot_write(error)?;
            }
            self.settle()?;
        }
        self.run_quorum_jobs();
        if matches!(self.phase, Phase::Starting | Phase::Running) {
            for work in self.checkpoints.poll(self.now.mono) {
                self.run(work);
            }
        }
        Ok(())
    }

    fn fail(&mut self, failure: NodeFailure) {
        tracing::error!(%failure, "the control plane ends");
        self.phase = Phase::Ended;
        self.effects.clear();
        self.effects.push_back(NodeEffect::Fatal(failure));
    }

    fn job_done(&mut self, done: NodeJobDone) -> Result<(), NodeFailure> {
        self.jobs -= 1;
        match done.0 {
            WorkDone::Quorum(done) => {
                let was_snapshot = matches!(done, QuorumJobDone::Snapshot(_));
                let now = self.now;
                self.control().quorum.handle(done, now)?;
                if was_snapshot { self.clean() } else { Ok(()) }
            }
            WorkDone::Checkpoints { log_dir, result } => {
                self.checkpoints.written(log_dir);
                match result {
                    Err(error) if error.is_passing() => {
                        tracing::warn!(%error, "checkpoint files are written later");
                        self.checkpoints.write_again(log_dir);
                        Ok(())
                    }
                    result => result.or_else(|error| self.directory_error(log_dir, &error)),
                }
            }
            WorkDone::Closed { log_dir, result } => {
                if let Phase::Closing(left) = &mut self.phase {
                    *left -= 1;
                }
                let result = result.or_else(|error| self.directory_error(log_dir, &error));
                if self.phase == Phase::Closing(0) {
                    self.phase = Phase::Ended;
                    self.effects.push_back(NodeEffect::Stopped);
                }
                result
            }
            WorkDone::FoldersRemoved(result) => {
                if let Err(error) = result {
                    tracing::warn!(%error, "a deleted replica's folder cannot be removed");
                }
                Ok(())
            }
        }
    }

    /// Another node has answered, or cannot.
    fn peer_answered(&mut self, response: &PeerResponse) -> Result<(), NodeFailure> {
        let now = self.now;
        match (response.channel, &mut self.control) {
            (_, None) => Ok(()),
            (PeerChannel::Quorum, Some(control)) => Ok(control.quorum.peer_answered(response, now)?),
            (PeerChannel::Lifecycle, Some(_)) if brokers::is_probe(response) => {
                self.broker_probed(response);
                Ok(())
            }
            _ => self.controller_answered(response),
        }
    }

    /// Does what the quorum wants of the control plane, and takes over what became committed.
    fn settle(&mut self) -> Result<(), NodeFailure> {
        loop {
            let Some(control) = &mut self.control else { return Ok(()) };
            let Some(event) = control.quorum.poll_event() else { break };
            match event {
                QuorumEvent::Send(request) => self.effects.push_back(NodeEffect::SendToPeer(request)),
                QuorumEvent::Respond(response) => self.effects.push_back(NodeEffect::Respond(response)),
                QuorumEvent::Fetched(batch) => control.fetched(batch),
                QuorumEvent::Cut(end) => control.cut(end),
                QuorumEvent::Reloaded(image) => {
                    let committed = control.reload(*image, &self.published);
                    self.publish(committed);
                }
                QuorumEvent::RoleChanged { epoch, role, end } => self.role_changed(epoch, role, end)?,
            }
        }
        if let Some(control) = &self.control {
            self.kraft_version.set(control.quorum.quorum().membership().kraft_version().level());
        }
        self.commit()
    }

    /// This node leads the quorum, or does so no more.
    fn role_changed(&mut self, epoch: LeaderEpoch, role: Role, end: Offset) -> Result<(), NodeFailure> {
        let now = self.now;
        let control = self.control();
        if control.is_active() {
            tracing::info!(%epoch, "this node is the active controller no more");
            control.leave_office(end);
            // The quorum has grown, and another node is about to lead it.
            self.become_member();
            for waiting in std::mem::take(&mut self.waiting) {
                let is_of_node = waiting
                    .listener()
                    .is_none_or(|listener| self.controller_listeners.iter().any(|name| **name == *listener));
                match waiting.handed_over(is_of_node) {
                    Ok(answer) => self.effects.push_back(answer),
                    Err(request) => self.forward(*request),
                }
            }
        }
        self.become_member();
        let control = self.control();
        // What lies behind may have changed the role again.
        let quorum = control.quorum.quorum();
        if matches!(role, Role::Leader { .. }) && quorum.is_leader() && quorum.epoch() == epoch {
            control.take_office(now)?;
            tracing::info!(%epoch, "this node is the active controller");
            self.take_back_forwarded()?;
            self.suspect_brokers();
        }
        Ok(())
    }

    /// Publishes what became committed, and answers those who waited for it.
    fn commit(&mut self) -> Result<(), NodeFailure> {
        let committed = self.control().commit()?;
        let is_new = committed.is_some();
        let has_new_configs =
            committed.as_ref().is_some_and(|committed| committed.changes.has_broker_configs());
        if let Some(committed) = committed {
            self.publish(committed);
        }
        // Some wait only for what the quorum itself has written, such as the first record of an epoch.
        let high_watermark = self.control().quorum.high_watermark();
        while self.waiting.front().is_some_and(|waiting| waiting.end_offset <= high_watermark) {
            let waiting = self.waiting.pop_front().expect("there is a first one");
            self.effects.push_back(waiting.into_effect());
        }
        if has_new_configs && self.phase == Phase::Running {
            // Directories may have been cordoned.
            self.tell_of_directories();
        }
        if is_new {
            self.maybe_snapshot();
        }
        Ok(())
    }

    fn publish(&mut self, committed: Committed) {
        self.snapshots.bytes_since += committed.bytes;
        self.size_limit.add_committed(committed.bytes);
        let image = Arc::new(committed.image);
        if !committed.changes.is_empty() {
            warnings::warn_of_ignored(&self.published, &image, &committed.changes, self.identity.node_id);
            let changes = Arc::new(committed.changes);
            self.effects.push_back(NodeEffect::Publish { image: Arc::clone(&image), changes });
        }
        self.published = image;
        self.maybe_serve();
        self.meet_others();
        self.greet_brokers();
        self.hear_of_leavers();
        self.register_directories();
    }

    /// Appends what was decided. `None` if it is too much for one batch.
    fn append<R>(&mut self, outcome: Outcome<R>) -> Option<(R, Offset)> {
        let now = self.now.wall;
        let appended = self.control().append(outcome, now);
        appended.inspect_err(|error| tracing::error!(%error, "a change of the metadata is refused")).ok()
    }

    /// On a full disk those who wait for what could not be written are refused. Everything else is fatal.
    fn cannot_write(&mut self, error: StorageError) -> Result<(), NodeFailure> {
        if !error.is_passing() {
            return Err(error.into());
        }
        tracing::error!(%error, "changes of the metadata are refused");
        let end = self.control().quorum.next_offset();
        for waiting in std::mem::take(&mut self.waiting) {
            if waiting.end_offset <= end {
                self.waiting.push_back(waiting);
            } else {
                self.effects.push_back(waiting.into_refusal(ErrorCode::KAFKA_STORAGE_ERROR));
            }
        }
        Ok(())
    }

    /// Sends the effect once everything below `end_offset` is committed.
    fn wait(&mut self, waiting: Waiting) {
        if waiting.end_offset <= self.control().quorum.high_watermark() || has_bug(Bug::AnswerBeforeCommit) {
            self.effects.push_back(waiting.into_effect());
        } else {
            self.waiting.push_back(waiting);
        }
    }

    fn shard_ready(&mut self, shard: ShardId) -> Result<(), NodeFailure> {
        if usize::from(shard.0) >= self.shard_count {
            // It serves other nodes, and has no logs.
            return Ok(());
        }
        self.shards_ready.insert(shard);
        if self.phase != Phase::Starting || self.shards_ready.len() < self.shard_count {
            return Ok(());
        }
        if self.member.is_some() {
            self.logs_are_open();
            return Ok(());
        }
        self.phase = Phase::Running;
        if !self.failed_log_dirs().is_empty() {
            // Before the election that the unfencing is: replicas in them are no candidates.
            self.heartbeat(Wish::Fenced);
        }
        let appended = self.heartbeat(Wish::Unfenced);
        let end_offset = match appended {
            Some((response, end_offset)) if !response.is_fenced && response.error_code == 0 => end_offset,
            Some((response, _)) => return Err(NodeFailure::Fenced(response.error_code.into())),
            None => return Err(NodeFailure::Fenced(ErrorCode::UNKNOWN_SERVER_ERROR)),
        };
        self.wait(Waiting::ready(end_offset));
        Ok(())
    }

    /// What this broker says of itself and of its log directories, decided as if it had sent it.
    fn heartbeat(&mut self, wish: Wish) -> Option<(BrokerHeartbeatResponse, Offset)> {
        let request = BrokerHeartbeatRequest {
            broker_id: self.identity.node_id.0,
            broker_epoch: self.broker_epoch,
            current_metadata_offset: self.control().quorum.next_offset().0,
            offline_log_dirs: self.failed_log_dirs(),
            cordoned_log_dirs: self.cordoned_log_dirs(),
            want_fence: wish == Wish::Fenced,
            want_shut_down: wish == Wish::ShutDown,
        };
        let (now, seed) = (self.now, self.random.next_u64());
        let controller = &mut self.control().controller;
        let outcome = with_context(now, seed, 0, |context| controller.broker_heartbeat(&request, context));
        self.append(outcome)
    }

    fn allocate_producer_ids(&mut self, shard: ShardId) -> Result<(), NodeFailure> {
        let Some(control) = &self.control else { return Ok(()) };
        let request = AllocateProducerIdsRequest {
            broker_id: self.identity.node_id.0,
            broker_epoch: self.broker_epoch,
        };
        if !control.is_active() {
            self.ask_controller(Some(shard), &request);
            return Ok(());
        }
        let outcome = self.control().controller.allocate_producer_ids(&request);
        let (block, end_offset) = match self.append(outcome) {
            Some((response, end_offset)) if response.error_code == 0 => {
                let first = ProducerId(response.producer_id_start);
                (Ok(ProducerIdBlock { first, count: response.producer_id_len }), end_offset)
            }
            Some((response, end_offset)) => (Err(ErrorCode::from(response.error_code)), end_offset),
            None => (Err(ErrorCode::UNKNOWN_SERVER_ERROR), Offset::ZERO),
        };
        let deadline = self.now.mono + requests::TIMEOUT_DEFAULT;
        self.wait(Waiting::producer_ids(end_offset, deadline, shard, block));
        Ok(())
    }

    fn tick(&mut self) -> Result<(), NodeFailure> {
        if let Some(control) = &mut self.control {
            control.quorum.tick(self.now)?;
        }
        // It may have found out that it leads the quorum no more: then nothing is decided here.
        self.settle()?;
        self.tick_member()?;
        let now = self.now.mono;
        let mut left = VecDeque::new();
        for waiting in std::mem::take(&mut self.waiting) {
            if waiting.deadline <= now {
                self.effects.push_back(waiting.into_refusal(ErrorCode::REQUEST_TIMED_OUT));
            } else {
                left.push_back(waiting);
            }
        }
        self.waiting = left;
        if matches!(self.phase, Phase::Running | Phase::Joining | Phase::Starting | Phase::Departing(_)) {
            self.probe_brokers();
            self.upkeep();
            if self.snapshots.clean_at <= now {
                self.clean()?;
            }
            self.maybe_snapshot();
        } else if self.phase == Phase::StoppingShards && self.member.is_some() {
            // It may lead the others to the end, and a slow disk may keep its shards for long.
            self.probe_brokers();
            self.upkeep();
        }
        Ok(())
    }
}
