//! The control plane of one node: the metadata log, the controller, and the metadata image that it publishes.
//!
//! A metadata change passes through `decide` (against all appended records) → append → sync → commit →
//! `replay` → image → [`NodeEffect::Publish`] → [`NodeEffect::Respond`]. No image or response leaves before
//! its records are on disk. Requests that arrive during a sync share the next sync.
//!
//! A node runs in one of two modes. In *single-node mode* it is the only voter and the only broker, and the
//! broker calls the controller directly. In *cluster mode* the broker reaches the active controller over the
//! network, even if that is the same node.
//!
//! ```text
//! Node::boot ─► image ─► shards open their logs ─► NodeMessage::ShardReady (each) ─► NodeEffect::Ready
//! NodeInput::Stop ─► NodeEffect::StopShards ─► NodeMessage::ShardStopped (each) ─► NodeEffect::Stopped
//! ```
//!
//! * `api`: request handlers.
//! * `boot`: startup, from the log directories to a running node.
//! * `clock`: the trust in the wall clock.
//! * `controller`: the controller and the committed state, the failure detectors, and the snapshot schedule.
//! * `event_log`: the log lines for changes of the cluster.
//! * [`lifecycle`]: the broker's registration, heartbeats, directory reports and shutdown.
//! * `metadata_log`: the Raft log with its snapshots.
//! * [`forward`]: forwarding of requests to the active controller.
//! * [`quorum_recovery`]: the offline replacement of a quorum that has lost its majority.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::DelayedResponse;
use api::tls_validation::TlsValidations;
use boot::{
    Directories, Identity, NodeParts, booted_log_dirs, inventory_or_offline, resolve_duplicate_replicas,
    take_inventory,
};
use checkpoints::CheckpointWriter;
use clock::NodeClock;
use controller::audit_rate::AuditRate;
use controller::duplicate_nodes::DuplicateNodes;
use controller::failure_detector::{FailureDetector, ReachableBrokers};
use controller::silence_detector::SilenceDetector;
use controller::size_limit::MetadataSizeLimit;
use controller::snapshot_schedule::SnapshotSchedule;
use controller::{Committed, QuorumController, with_context};
use event_log::EventLog;
use job::{Work, WorkDone};
use lifecycle::controller_channel::{self, ControllerChannel, RegistrationInfo};
use lifecycle::log_reports::LogReports;
use metadata_log::{QuorumEvent, QuorumJobDone};
use ottla_metadata::audit::{Operation, Origin};
use ottla_metadata::config::{BrokerConfig, QuotaWindows, check_startup};
use ottla_metadata::controller::Outcome;
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::budget::Tenant;
use ottla_protocol::clock::{ClockTrust, PeerClocks};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::random::Random;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{DirectoryId, LeaderEpoch, Offset, ProducerId};
use ottla_replication::quorum::Role;
use ottla_storage::StorageError;
use ottla_storage::clean_shutdown::CleanShutdown;
use ottla_storage::io::Disk;

use crate::budget::BrokerBudgets;
use crate::config::log_levels::LogLevels;
use crate::kraft_level::KRaftLevel;
use crate::message::{BootedLogDir, NodeMessage, ProducerIdBlock, StopOutcome};
use crate::peer::{PeerChannel, PeerResponse};
use crate::quota::client::{Meter, QuotaAccount};
use crate::quota::mutation::MutationQuotas;
use crate::request::ShardId;
use crate::security::authorizer::Authorizer;

mod api;
mod boot;
mod checkpoints;
mod clock;
mod controller;
mod event_log;
pub mod format;
pub mod forward;
mod initial_topics;
mod job;
pub mod lifecycle;
mod messages;
mod metadata_log;
pub mod quorum_recovery;
pub mod status;
#[cfg(test)]
mod tests;
mod warnings;

#[cfg(any(test, feature = "testkit"))]
pub(crate) use boot::journal::read_journal;
#[cfg(any(test, feature = "testkit"))]
pub(crate) use boot::trash::TrashScan;
pub use boot::{AutoFormat, BootError, Booted, NodeSetup, recover_interrupted_moves};
pub(crate) use boot::{dry_run, keep_existing_logs, repair_topic_id, stray_reason};
pub use event_log::CLUSTER_EVENT_TARGET;
pub use job::{NodeJob, NodeJobDone};
pub use lifecycle::registration::{JoiningNode, claim};
pub use messages::{BrokerStart, MetadataRead, NodeEffect, NodeFailure, NodeInput, TlsChange};
pub use metadata_log::{OpenMetadataLogError, StoredMetadata, read_stored};

/// Stage of the node between startup and shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Waiting to be registered by the active controller and to catch up with the metadata log.
    Joining,
    /// Waiting for the shards to open their logs.
    Starting,
    /// Serving clients.
    Running,
    /// Waiting, until the deadline, for the controller to move this broker's leaderships away.
    ControlledShutdown(Monotonic),
    /// Waiting for the shards to close their logs.
    StoppingShards,
    /// Waiting, until the deadline, for the last records to commit or for another node to lead the quorum.
    Resigning(Monotonic),
    /// Closing the log directories; holds the number that are still open.
    Closing(usize),
    /// Stopped or failed. All input is ignored.
    Ended,
}

/// The state that the broker requests in a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DesiredBrokerState {
    Fenced,
    Unfenced,
    ShutDown,
}

/// A log directory that was online at startup.
#[derive(Debug)]
struct LogDirHandle {
    /// Index in `log.dirs`. A separate metadata directory comes after the last entry.
    index: usize,
    path: PathBuf,
    directory_id: DirectoryId,
    /// `true` if the directory is in `log.dirs`; `false` if it holds only the metadata log.
    holds_replicas: bool,
    has_failed: bool,
    /// See [`BootedLogDir::may_have_lost_writes`].
    may_have_lost_writes: bool,
}

/// The control plane state machine of one node. Created by [`Node::boot`].
#[derive(Debug)]
pub struct Node {
    disk: Arc<dyn Disk>,
    identity: Identity,
    /// The offset of this broker's registration record; -1 until the broker is registered.
    broker_epoch: i64,
    shard_count: usize,
    /// `None` once the metadata log is closed.
    control: Option<QuorumController>,
    /// The channel to the active controller; `None` in single-node mode.
    controller_channel: Option<Box<ControllerChannel>>,
    /// The registrations to send when the node enters cluster mode; `None` once it has.
    registration_info: Option<RegistrationInfo>,
    /// `controller.listener.names`.
    controller_listeners: Vec<String>,
    metadata_dir: PathBuf,
    log_dirs: Vec<LogDirHandle>,
    checkpoints: CheckpointWriter,
    log_reports: LogReports,
    published: Arc<MetadataImage>,
    /// The authorizer. It gets the ACLs of `published` once that image has reached the high watermark.
    authorizer: Authorizer,
    /// `true` if the node must stop in case that the cluster has ACLs, until it has caught up and checked
    /// that.
    must_check_acls: bool,
    tls_validations: TlsValidations,
    /// Responses that wait for their records to commit, ordered by the offset that they wait for.
    delayed: VecDeque<DelayedResponse>,
    phase: Phase,
    shards_ready: BTreeSet<ShardId>,
    shards_stopped: BTreeSet<ShardId>,
    /// The worst outcome among the stopped shards.
    stop_outcome: StopOutcome,
    /// See [`NodeInput::Stalled`].
    is_stalled: bool,
    snapshots: SnapshotSchedule,
    budgets: BrokerBudgets,
    size_limit: MetadataSizeLimit,
    audit_rate: AuditRate,
    /// The sample windows of the `request_percentage` quota.
    quota_windows: QuotaWindows,
    /// The request quota of the client whose request is the current input.
    time_account: Option<QuotaAccount>,
    mutation_quotas: MutationQuotas,
    failure_detector: FailureDetector,
    silence_detector: SilenceDetector,
    duplicate_nodes: DuplicateNodes,
    rejection_log: crate::log_throttle::LogThrottle,
    event_log: EventLog,
    reachable_brokers: ReachableBrokers,
    random: Random,
    log_levels: Arc<LogLevels>,
    kraft_version: KRaftLevel,
    clock: NodeClock,
    /// [`NodeSetup::release_version`], until it has been compared with the cluster's feature levels.
    unchecked_release_version: Option<MetadataVersion>,
    /// See [`Self::set_initial_topics`]. Empty once they are created.
    initial_topics: Vec<CreatableTopic>,
    /// See [`Self::set_optional_topics`].
    optional_topics: Vec<CreatableTopic>,
    /// The time of the last input.
    now: Now,
    /// Number of jobs in progress.
    jobs: usize,
    effects: VecDeque<NodeEffect>,
}

impl Node {
    fn new(parts: NodeParts, now: Now) -> Self {
        let NodeParts {
            disk,
            identity,
            config,
            control,
            registration_info,
            controller_channel,
            published,
            random,
            ..
        } = parts;
        let NodeParts { shard_count, metadata_dir, .. } = parts;

        let budgets = BrokerBudgets::new(parts.process_memory);
        let bytes_after_snapshot = control.bytes_after_snapshot();
        let authorizer =
            Authorizer::unloaded(&config, &budgets.audit).with_local_acls(|| control.local_acls());

        // In single-node mode the broker has registered during the boot, so it has nothing to join.
        let phase = if controller_channel.is_some() { Phase::Joining } else { Phase::Starting };
        let sends_heartbeats = controller_channel.is_some() && config.node.roles.broker;
        let trust =
            if sends_heartbeats { ClockTrust::with_peers(now) } else { ClockTrust::without_peers(now) };

        Self {
            clock: NodeClock::open(trust, identity.node_id, &*disk, &metadata_dir, now),
            log_reports: LogReports::default(),
            checkpoints: CheckpointWriter::new(Vec::new(), &config.log_manager, 0, now.mono),
            silence_detector: SilenceDetector::new(identity.node_id, boot::lifecycle_config(&config)),
            identity,
            broker_epoch: -1,
            shard_count: usize::from(shard_count),
            control: Some(control),
            registration_info,
            controller_channel,
            controller_listeners: config.node.controller_listener_names.clone(),
            metadata_dir,
            log_dirs: Vec::new(),
            published,
            authorizer,
            must_check_acls: boot::forbids_acls(&config),
            tls_validations: TlsValidations::default(),
            delayed: VecDeque::new(),
            phase,
            shards_ready: BTreeSet::new(),
            shards_stopped: BTreeSet::new(),
            stop_outcome: StopOutcome::Clean,
            is_stalled: false,
            snapshots: SnapshotSchedule {
                config: config.metadata_log,
                bytes_since: bytes_after_snapshot,
                last: now.mono,
                clean_at: Monotonic::NEVER,
            },
            size_limit: MetadataSizeLimit::new(&budgets),
            audit_rate: AuditRate::default(),
            budgets,
            quota_windows: config.quotas.client_windows,
            time_account: None,
            mutation_quotas: MutationQuotas::new(config.quotas.mutation_windows),
            failure_detector: FailureDetector::default(),
            duplicate_nodes: DuplicateNodes::default(),
            rejection_log: Default::default(),
            event_log: EventLog::default(),
            reachable_brokers: ReachableBrokers::default(),
            random,
            log_levels: Arc::default(),
            kraft_version: KRaftLevel::default(),
            unchecked_release_version: parts.release_version,
            initial_topics: Vec::new(),
            optional_topics: Vec::new(),
            now,
            jobs: 0,
            effects: VecDeque::new(),
            disk,
        }
    }

    /// Finishes booting: processes the initial image and queues the first effects.
    fn begin(&mut self) {
        let empty = MetadataImage::default();
        let all = MetadataChanges::between(&empty, &self.published);
        warnings::warn_of_ignored(&empty, &self.published, &all, self.identity.node_id);
        warnings::warn_of_ignored_acls(&self.authorizer, &self.published, &all);

        if self
            .controller_channel
            .as_ref()
            .is_some_and(|controller_channel| controller_channel.broker.is_none())
        {
            // A controller-only node has no shards to wait for.
            self.phase = Phase::Running;
            self.effects.push_back(NodeEffect::Ready);
        }

        self.apply_node_count();
        self.schedule_cleaning();
        self.probe_new_brokers();

        if let Err(failure) = self.drain_quorum_events() {
            self.fail(failure);
        }

        self.send_due_requests();
        self.run_quorum_jobs();
    }

    /// Scans the log directories for the replicas that `image` assigns to this broker. Returns the input that
    /// the shards need to open their logs.
    fn open_log_dirs(
        &mut self,
        config: &BrokerConfig,
        directories: Directories,
        clean_shutdowns: Vec<Result<Option<CleanShutdown>, StorageError>>,
        image: &MetadataImage,
    ) -> Result<Vec<BootedLogDir>, BootError> {
        // In cluster mode the current dynamic configs were not known at boot.
        let layers = self.control().layers(image);
        check_startup(&layers)?;
        warnings::warn_of_overridden_min_isr(&layers);

        let mut inventories = Vec::new();
        for (directory, clean_shutdown) in directories.online.iter().zip(clean_shutdowns) {
            let is_metadata = directory.dir.path() == directories.metadata;
            let random = &mut self.random;
            inventories.push(inventory_or_offline(directory, is_metadata, |directory| {
                take_inventory(directory, image, config, clean_shutdown?, random)
            })?);
        }

        let mut booted = booted_log_dirs(&directories, &inventories);
        let unneeded = recover_interrupted_moves(&*self.disk, image, self.identity.node_id, &mut booted)?;
        inventories[0].to_remove.extend(unneeded);
        if booted.iter().all(|dir| dir.is_offline) {
            return Err(BootError::NoLogDirs(config.node.log_dirs.clone()));
        }
        resolve_duplicate_replicas(&*self.disk, image, self.identity.node_id, &mut booted, &mut self.random)?;

        // Keep a handle of each directory for failure reports, and pass its checkpoints to their writer.
        let mut checkpoint_dirs = Vec::new();
        let mut to_remove = Vec::new();
        for (directory, inventory) in directories.online.into_iter().zip(inventories) {
            let path = directory.dir.path();
            self.log_dirs.push(LogDirHandle {
                index: directory.index,
                path: path.to_path_buf(),
                holds_replicas: config.node.log_dirs.iter().any(|dir| Path::new(dir) == path),
                directory_id: directory.directory_id,
                has_failed: inventory.booted.is_offline,
                may_have_lost_writes: inventory.booted.may_have_lost_writes,
            });
            checkpoint_dirs.push((directory.index, Arc::new(directory.dir), inventory.checkpoints));
            to_remove.extend(inventory.to_remove);
        }

        self.checkpoints =
            CheckpointWriter::new(checkpoint_dirs, &config.log_manager, self.shard_count, self.now.mono);
        for failed in self.log_dirs.iter().filter(|handle| handle.has_failed) {
            self.checkpoints.fail(failed.index);
        }

        self.write_incarnation_files();

        if !to_remove.is_empty() {
            let disk = Arc::clone(&self.disk);
            self.run(Work::RemoveDirs { disk, dirs: to_remove });
        }

        Ok(booted)
    }

    /// Like [`Self::handle`], for a host that measures request time. `elapsed` returns the time since `now`,
    /// and is called only for a request to which a `request_percentage` quota applies.
    pub fn handle_timed(&mut self, input: NodeInput, now: Now, elapsed: impl FnOnce() -> Duration) {
        self.handle(input, now);
        if let Some(account) = self.time_account.take() {
            self.meter().record_request_time(account, elapsed());
        }
    }

    /// Handles one input. Call [`Self::poll_effect`] afterwards; all inputs handled before that call share
    /// one sync.
    pub fn handle(&mut self, input: NodeInput, now: Now) {
        if self.phase == Phase::Ended {
            return;
        }

        self.now = now;
        self.clock.trust.observe(now);
        self.authorizer.tick(now);
        self.log_session();

        let handled = match input {
            NodeInput::FromShard(NodeMessage::Request(request)) => self.request(request),
            NodeInput::FromShard(NodeMessage::AllocateProducerIds { shard }) => {
                self.allocate_producer_ids(shard)
            }
            NodeInput::TlsValidated { request, result } => self.on_tls_validated(*request, result),
            NodeInput::JobDone(done) => self.job_done(done),
            NodeInput::PeerResponse(response) => self.on_peer_response(&response),
            NodeInput::FromShard(NodeMessage::HeartbeatsEnded { connection }) => {
                if self.control.as_ref().is_some_and(QuorumController::is_active) {
                    self.on_heartbeat_connection_closed(connection);
                }
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::Checkpoints { shard, entries }) => {
                // The extra shard that serves other nodes has no logs.
                if usize::from(shard.0) < self.shard_count {
                    self.checkpoints.update(shard, entries);
                }
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::CheckpointsChanged { shard, change }) => {
                self.checkpoints.change(shard, &change);
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::ShardReady { shard }) => self.shard_ready(shard),
            NodeInput::FromShard(NodeMessage::ReplicasPlaced { replicas }) => {
                self.assign_replicas(&replicas);
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::LogsReported { logs }) => {
                self.log_reports.add(logs);
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::LeadersRecovered { partitions }) => {
                self.leaders_recovered(&partitions);
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir }) => self.log_dir_failed(log_dir),
            NodeInput::Stalled { is_stalled } => {
                if is_stalled {
                    tracing::error!("a shard or the metadata log is blocked; suspending broker heartbeats");
                } else {
                    tracing::info!("the broker is no longer blocked; resuming heartbeats");
                }
                self.is_stalled = is_stalled;
                Ok(())
            }
            NodeInput::FromShard(NodeMessage::ShardStopped { shard, outcome }) => {
                self.shards_stopped.insert(shard);
                self.stop_outcome = self.stop_outcome.max(outcome);
                Ok(())
            }
            NodeInput::ReadMetadata(read) => {
                self.read_metadata(read);
                Ok(())
            }
            NodeInput::Stop => {
                self.stop();
                Ok(())
            }
            NodeInput::Tick => self.tick(),
        };

        // Any input can produce quorum events, advance the shutdown, or make a request to the controller due.
        let handled = handled.and_then(|()| self.drain_quorum_events());
        self.maybe_store_suspension();
        match handled.and_then(|()| self.maybe_close()) {
            Ok(()) => self.send_due_requests(),
            Err(failure) => self.fail(failure),
        }

        self.maybe_check_release_version();
        self.log_due_events();
    }

    /// Returns the next effect for the host to perform, or `None` if there is none at the moment.
    pub fn poll_effect(&mut self) -> Option<NodeEffect> {
        loop {
            // Jobs begin only when no effect is left, so that all inputs up to that point share one sync.
            if self.effects.is_empty()
                && self.phase != Phase::Ended
                && let Err(failure) = self.begin_jobs()
            {
                self.fail(failure);
            }

            match self.effects.pop_front()? {
                // This node addressed the request to a previous active controller and has since handled it
                // itself. No shard waits for the response.
                NodeEffect::Respond(response) if response.shard == controller_channel::OWN => {}
                effect => return Some(effect),
            }
        }
    }

    /// Returns the latest time at which to call [`Self::handle`] with [`NodeInput::Tick`].
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        // These are closures because the last two phases need neither deadline.
        let delayed =
            || self.delayed.iter().map(|response| response.deadline).min().unwrap_or(Monotonic::NEVER);
        let quorum = || {
            let quorum = self
                .control
                .as_ref()
                .map_or(Monotonic::NEVER, |control| control.metadata_log.poll_deadline());
            let tasks = self.periodic_tasks_deadline().min(self.event_log.deadline());
            quorum.min(self.controller_channel_deadline()).min(tasks)
        };

        match self.phase {
            Phase::Joining => delayed().min(quorum()),
            Phase::Starting => delayed().min(self.checkpoints.deadline()).min(quorum()),
            Phase::ControlledShutdown(until) => delayed().min(quorum()).min(until),
            Phase::Running => {
                let own = self.checkpoints.deadline().min(self.snapshot_deadline());
                delayed().min(quorum()).min(own).min(self.log_reports.deadline())
            }
            // Periodic checkpoints and snapshots end when the shutdown begins.
            Phase::StoppingShards => delayed().min(quorum()),
            // After `until`, the shutdown only waits for jobs, and their completion wakes the node.
            Phase::Resigning(until) if until > self.now.mono => delayed().min(quorum()).min(until),
            Phase::Resigning(_) => delayed().min(quorum()),
            Phase::Ended | Phase::Closing(_) => Monotonic::NEVER,
        }
    }

    /// Returns the most recently published metadata image.
    #[must_use]
    pub fn image(&self) -> &Arc<MetadataImage> {
        &self.published
    }

    /// Returns the image with all decisions so far, committed or not, if this node is the active controller.
    #[must_use]
    pub fn decided_image(&self) -> Option<&MetadataImage> {
        let control = self.control.as_ref().filter(|control| control.is_active())?;
        Some(control.controller.image())
    }

    /// Returns the quorum epoch if this node is the quorum leader.
    #[must_use]
    pub fn quorum_leader_epoch(&self) -> Option<LeaderEpoch> {
        let quorum = self.control.as_ref()?.metadata_log.quorum();
        quorum.is_leader().then(|| quorum.epoch())
    }

    /// Returns the budgets of the process. Its shards must use the same ones.
    #[must_use]
    pub fn budgets(&self) -> &BrokerBudgets {
        &self.budgets
    }

    /// Passes the committed batches to the sender of `read`, or drops `read` if the log cannot be read now.
    fn read_metadata(&mut self, read: MetadataRead) {
        if let Some(control) = &mut self.control
            && let Some(committed) = control.metadata_log.read_committed(read.from)
        {
            (read.reply)(committed);
        }
    }

    fn meter(&self) -> Meter<'_> {
        Meter { usage: &self.budgets.client_quotas, windows: self.quota_windows, now: self.now.mono }
    }

    fn control(&mut self) -> &mut QuorumController {
        self.control.as_mut().expect("the metadata log is open")
    }

    /// Passes a job to the host. The shutdown waits until the result of every job has returned.
    fn run(&mut self, work: Work) {
        self.jobs += 1;
        self.effects.push_back(NodeEffect::Run(NodeJob(work)));
    }

    fn run_quorum_jobs(&mut self) {
        let now = self.now.mono;
        while let Some(job) = self.control.as_mut().and_then(|control| control.poll_job(now)) {
            self.run(Work::Quorum(job));
        }
    }

    /// Starts the disk jobs that are due. Called once the host has delivered all pending inputs.
    fn begin_jobs(&mut self) -> Result<(), NodeFailure> {
        let now = self.now;

        // Nothing depends on the records appended at boot until the shards are ready, so those records share
        // the sync of the unfencing record.
        let may_defer_write = self.phase == Phase::Starting && self.controller_channel.is_none();
        if let Some(control) = &mut self.control {
            let written = if may_defer_write { Ok(()) } else { control.write(now) };
            control.metadata_log.drain_effects(now)?;
            control.metadata_log.maybe_sync(now)?;
            control.metadata_log.drain_effects(now)?;

            // A failed write may have made the leader resign. The effects of that are performed above, before
            // the error is handled.
            if let Err(error) = written {
                self.on_write_error(error)?;
            }
            self.drain_quorum_events()?;
        }

        self.run_quorum_jobs();
        if matches!(self.phase, Phase::Starting | Phase::Running) {
            for work in self.checkpoints.poll(self.now.mono) {
                self.run(work);
            }
        }
        Ok(())
    }

    /// Ends the node after a fatal error. Effects that the host has not taken yet are discarded.
    fn fail(&mut self, failure: NodeFailure) {
        self.event_log.flush();
        tracing::error!(%failure, "fatal control plane error; shutting down");

        self.phase = Phase::Ended;
        self.effects.clear();
        self.effects.push_back(NodeEffect::Fatal(failure));
    }

    /// Handles the result of a job.
    fn job_done(&mut self, done: NodeJobDone) -> Result<(), NodeFailure> {
        debug_assert!(self.jobs > 0, "the host returned the result of a job that is not in progress");
        self.jobs -= 1;

        match done.0 {
            WorkDone::Quorum(done) => {
                let was_snapshot = matches!(done, QuorumJobDone::Snapshot(_));
                let now = self.now;
                self.control().metadata_log.handle(done, now)?;

                // A new snapshot may allow older snapshots and segments to be deleted.
                if was_snapshot { self.clean() } else { Ok(()) }
            }
            WorkDone::Checkpoints { log_dir, result } => {
                self.checkpoints.written(log_dir);
                match result {
                    Err(error) if error.is_transient() => {
                        tracing::warn!(%error, "failed to write checkpoint files; will retry");
                        self.checkpoints.write_again(log_dir);
                        Ok(())
                    }
                    Err(error) => self.directory_error(log_dir, &error),
                    Ok(()) => Ok(()),
                }
            }
            WorkDone::Closed { log_dir, result } => {
                if let Phase::Closing(remaining) = &mut self.phase {
                    *remaining -= 1;
                }

                let result = result.or_else(|error| self.directory_error(log_dir, &error));

                if self.phase == Phase::Closing(0) {
                    self.phase = Phase::Ended;
                    self.effects.push_back(NodeEffect::Stopped);
                }
                result
            }
            WorkDone::SuspensionStored(result) => self.on_suspension_stored(result),
            WorkDone::DirsRemoved(result) => {
                if let Err(error) = result {
                    tracing::warn!(%error, "failed to remove the directory of a deleted replica");
                }
                Ok(())
            }
        }
    }

    /// Handles the response to a request to another node, or the failure of that request.
    fn on_peer_response(&mut self, response: &PeerResponse) -> Result<(), NodeFailure> {
        let now = self.now;
        match (response.channel, &mut self.control) {
            (_, None) => Ok(()),
            (PeerChannel::Quorum, Some(control)) => {
                Ok(control.metadata_log.on_peer_response(response, now)?)
            }
            (PeerChannel::Lifecycle, Some(_)) if controller::brokers::is_probe(response) => {
                self.on_probe_response(response);
                Ok(())
            }
            _ => self.on_controller_response(response),
        }
    }

    /// Handles all pending events of the metadata log, then applies newly committed records.
    fn drain_quorum_events(&mut self) -> Result<(), NodeFailure> {
        loop {
            let Some(control) = &mut self.control else { return Ok(()) };
            let Some(event) = control.metadata_log.poll_event() else { break };

            match event {
                QuorumEvent::Send(request) => self.effects.push_back(NodeEffect::SendToPeer(request)),
                QuorumEvent::Respond(response) => self.effects.push_back(NodeEffect::Respond(response)),
                QuorumEvent::Audited { event, context } => self.record_change(*event, &context),
                QuorumEvent::Fetched(batch) => {
                    // A replaced voter must not acknowledge these records in its successor's name.
                    self.check_fetched_registrations(&batch)?;
                    self.control().fetched(batch);
                }
                QuorumEvent::Truncated(end) => control.truncate(end),
                QuorumEvent::Reloaded(image) => {
                    let committed = control.reload(*image, &self.published);
                    self.publish(committed)?;
                }
                QuorumEvent::RoleChanged { epoch, role, end } => self.role_changed(epoch, role, end)?,
            }
        }

        if let Some(control) = &self.control {
            self.kraft_version.set(control.metadata_log.quorum().membership().kraft_version().level());
        }

        self.commit()
    }

    /// Activates or deactivates the controller after a role change in the quorum.
    fn role_changed(&mut self, epoch: LeaderEpoch, role: Role, end: Offset) -> Result<(), NodeFailure> {
        let now = self.now;
        let control = self.control();

        // An active controller belongs to one leadership, so any role change deactivates it.
        if control.is_active() {
            tracing::info!(%epoch, "resigned as the active controller");
            control.resign(end);
            self.size_limit.reset();

            // The quorum of a node in single-node mode may have grown. The node then needs the channel to
            // the next leader at once, to forward the requests below.
            self.enter_cluster_mode();

            // It is unknown whether the records of the delayed responses will commit. Each request fails with
            // `NOT_CONTROLLER`, or is forwarded to the next controller.
            for delayed in std::mem::take(&mut self.delayed) {
                let is_on_controller_listener = delayed
                    .listener()
                    .is_none_or(|listener| self.controller_listeners.iter().any(|name| **name == *listener));
                match delayed.on_resign(is_on_controller_listener) {
                    Ok(effect) => self.effects.push_back(effect),
                    Err(request) => self.forward(*request),
                }
            }
        }

        self.enter_cluster_mode();

        // The lease must be shortened before this node sends anything as a leader.
        self.track_active_controller();

        let control = self.control();
        // Events that are still queued may have changed the role again.
        let quorum = control.metadata_log.quorum();
        if matches!(role, Role::Leader { .. }) && quorum.is_leader() && quorum.epoch() == epoch {
            control.activate(now)?;
            tracing::info!(%epoch, "became the active controller");

            self.clock.peers = PeerClocks::new(self.identity.node_id, now);
            self.handle_unsent_forwards()?;
            self.suspect_brokers();
        }

        Ok(())
    }

    /// Publishes newly committed records and sends the responses that waited for them.
    fn commit(&mut self) -> Result<(), NodeFailure> {
        let committed = self.control().commit()?;
        let is_new = committed.is_some();
        let changes = committed.as_ref().map(|committed| &committed.changes);
        let has_new_settings =
            changes.is_some_and(|changes| changes.has_broker_configs() || changes.features);

        if let Some(committed) = committed {
            let now = self.now.wall;
            self.control().count_commit(now);
            self.publish(committed)?;
        }

        self.maybe_check_acls()?;
        self.maybe_load_authorizer();

        // Some responses wait only for a control record, such as the first record of an epoch.
        let high_watermark = self.control().metadata_log.high_watermark();
        while self.delayed.front().is_some_and(|delayed| delayed.end_offset <= high_watermark) {
            let delayed = self.delayed.pop_front().expect("the queue is not empty");
            self.effects.push_back(delayed.into_effect());
        }

        if has_new_settings && self.phase == Phase::Running {
            // `cordoned.log.dirs` may have changed, or the metadata version may have begun to support it.
            self.report_directories();
            self.apply_accepted_clock();
        }

        // A repair may need a snapshot of the published image, which an open metadata transaction rules out.
        if let Some(control) = self.control.as_mut().filter(|control| !control.in_transaction()) {
            control.metadata_log.continue_repair(&self.published, self.now)?;
        }

        if is_new {
            self.maybe_snapshot();
        }
        Ok(())
    }

    /// Compares `--release-version` with the cluster's feature levels, once the node has caught up with them.
    fn maybe_check_release_version(&mut self) {
        let features = &self.published.features;
        let is_known = self.phase == Phase::Running && features.metadata_version.is_some();
        if is_known && let Some(requested) = self.unchecked_release_version.take() {
            warnings::warn_of_other_release(requested, features);
        }
    }

    /// Makes a committed image the published one, and sends it to the shards if it has changes.
    ///
    /// Errors: the image has another incarnation of this node. The shards take their broker epoch from the
    /// image, so they must never see that one.
    fn publish(&mut self, committed: Committed) -> Result<(), NodeFailure> {
        self.check_not_replaced(&committed.image)?;

        self.snapshots.bytes_since += committed.bytes;
        let image = Arc::new(committed.image);
        if committed.changes.has_broker_configs() {
            self.control().configure_scrubber(&image);
        }

        // These steps compare the new image with the previous one, which is still in `self.published`.
        if !committed.changes.is_empty() {
            self.count_isr_changes(&image, &committed.changes);
            self.track_fences(&image, &committed.changes);
            warnings::warn_of_ignored(&self.published, &image, &committed.changes, self.identity.node_id);
            warnings::warn_of_ignored_acls(&self.authorizer, &image, &committed.changes);
            self.log_changes(&image, &committed.changes);

            let changes = Arc::new(committed.changes);
            self.effects.push_back(NodeEffect::Publish { image: Arc::clone(&image), changes });
        }

        if self.authorizer.is_loaded() {
            self.authorizer.update(&image);
        }
        self.published = image;
        self.apply_node_count();

        // Each of these steps waits for a certain state of the metadata, and does nothing until then.
        self.maybe_serve();
        self.maybe_enter_cluster_mode();
        self.probe_new_brokers();
        self.acknowledge_controlled_shutdowns();
        self.register_directories();
        self.maybe_register_again();
        Ok(())
    }

    /// Appends the records of a controller decision. Returns its response, and the offset that the high
    /// watermark must reach before the response is sent. Returns `None` if the records do not fit one batch.
    fn append<R>(&mut self, outcome: Outcome<R>) -> Option<(R, Offset)> {
        self.append_for(&Tenant::Unknown, &Origin::controller(Operation::Other), outcome)
    }

    /// Like [`Self::append`], for a request. Charges the metadata that the records add to `sender`.
    fn append_for<R>(
        &mut self,
        sender: &Tenant,
        origin: &Origin,
        outcome: Outcome<R>,
    ) -> Option<(R, Offset)> {
        let control = self.control.as_mut().expect("the metadata log is open");

        // The items are identified before the append, because a deleted topic's name is unknown afterwards.
        // They are measured after it, when the controller's image has their new sizes.
        let changed = self.size_limit.changed(&outcome.records, control.controller.image());
        let appended = control.append_from(origin, outcome, self.now.wall);
        self.size_limit.measure(changed, sender, control.controller.image());

        appended.inspect_err(|error| tracing::error!(%error, "metadata change rejected")).ok()
    }

    /// Handles a failed write of the metadata log. After a transient error, such as a full disk, the requests
    /// whose records were not written fail. Any other error is fatal.
    fn on_write_error(&mut self, error: StorageError) -> Result<(), NodeFailure> {
        if !error.is_transient() {
            return Err(error.into());
        }

        tracing::error!(%error, "failed to write the metadata log; rejecting pending changes");
        self.size_limit.reset();

        // The unwritten records were rolled back, so a response that waits for an offset above `end` would
        // report a change that has not happened.
        let end = self.control().metadata_log.next_offset();
        for delayed in std::mem::take(&mut self.delayed) {
            if delayed.end_offset <= end {
                self.delayed.push_back(delayed);
            } else {
                self.effects.push_back(delayed.into_error(ErrorCode::KAFKA_STORAGE_ERROR));
            }
        }
        Ok(())
    }

    /// Sends the response once all records below its `end_offset` are committed.
    fn respond_after_commit(&mut self, delayed: DelayedResponse) {
        let is_committed = delayed.end_offset <= self.control().metadata_log.high_watermark();
        if is_committed || has_bug(Bug::RespondBeforeCommit) {
            self.effects.push_back(delayed.into_effect());
        } else {
            self.delayed.push_back(delayed);
        }
    }

    /// Handles a shard that has opened its logs. After the last shard, the broker asks to be unfenced. In
    /// single-node mode that happens at once, and [`NodeEffect::Ready`] follows when its records are
    /// committed.
    fn shard_ready(&mut self, shard: ShardId) -> Result<(), NodeFailure> {
        if usize::from(shard.0) >= self.shard_count {
            // This is the extra shard that serves other nodes. It has no logs.
            return Ok(());
        }

        self.shards_ready.insert(shard);
        if self.phase != Phase::Starting || self.shards_ready.len() < self.shard_count {
            return Ok(());
        }

        if self.controller_channel.is_some() {
            self.logs_are_open();
            return Ok(());
        }

        self.phase = Phase::Running;
        if !self.failed_log_dirs().is_empty() {
            // Unfencing elects leaders, and replicas in failed directories must not be candidates: report
            // those first.
            self.heartbeat(DesiredBrokerState::Fenced);
        }
        match self.heartbeat(DesiredBrokerState::Unfenced) {
            Some((response, _)) if !response.is_fenced && response.error_code == 0 => {}
            Some((response, _)) => return Err(NodeFailure::Fenced(response.error_code.into())),
            None => return Err(NodeFailure::Fenced(ErrorCode::UNKNOWN_SERVER_ERROR)),
        }

        self.create_initial_topics()?;
        let end_offset = self.control().metadata_log.next_offset();
        self.respond_after_commit(DelayedResponse::ready(end_offset));
        Ok(())
    }

    /// Passes a heartbeat of the local broker directly to the local controller (single-node mode).
    fn heartbeat(&mut self, desired: DesiredBrokerState) -> Option<(BrokerHeartbeatResponse, Offset)> {
        let request = BrokerHeartbeatRequest {
            broker_id: self.identity.node_id.0,
            broker_epoch: self.broker_epoch,
            current_metadata_offset: self.control().metadata_log.next_offset().0,
            offline_log_dirs: self.failed_log_dirs(),
            cordoned_log_dirs: self.cordoned_log_dirs(),
            want_fence: desired == DesiredBrokerState::Fenced,
            want_shut_down: desired == DesiredBrokerState::ShutDown,
            ..Default::default()
        };

        let now = self.now;
        let seed = self.random.next_u64();
        let controller = &mut self.control().controller;
        let outcome = with_context(now, seed, 0, |context| controller.broker_heartbeat(&request, context));
        self.append(outcome)
    }

    /// Allocates a block of producer ids for `shard`, here or at the active controller. The shard receives
    /// the block only once its record is committed, so that no later controller allocates the same ids.
    fn allocate_producer_ids(&mut self, shard: ShardId) -> Result<(), NodeFailure> {
        let Some(control) = &self.control else { return Ok(()) };
        let request = AllocateProducerIdsRequest {
            broker_id: self.identity.node_id.0,
            broker_epoch: self.broker_epoch,
        };

        if !control.is_active() {
            self.send_to_controller(Some(shard), &request);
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

        let deadline = self.now.mono + api::TIMEOUT_DEFAULT;
        self.respond_after_commit(DelayedResponse::producer_ids(end_offset, deadline, shard, block));
        Ok(())
    }

    /// Handles all deadlines that have passed.
    fn tick(&mut self) -> Result<(), NodeFailure> {
        if let Some(control) = &mut self.control {
            control.metadata_log.tick(self.now)?;
        }

        // The tick may have ended this node's quorum leadership; the controller must resign before it decides
        // anything.
        self.drain_quorum_events()?;
        self.tick_controller_channel()?;

        // A request that times out is not canceled: its records may still commit.
        let now = self.now.mono;
        let mut remaining = VecDeque::new();
        for delayed in std::mem::take(&mut self.delayed) {
            if delayed.deadline <= now {
                self.effects.push_back(delayed.into_error(ErrorCode::REQUEST_TIMED_OUT));
            } else {
                remaining.push_back(delayed);
            }
        }
        self.delayed = remaining;

        if matches!(
            self.phase,
            Phase::Running | Phase::Joining | Phase::Starting | Phase::ControlledShutdown(_)
        ) {
            self.probe_brokers();
            self.run_periodic_tasks();
            if self.phase == Phase::Running {
                self.send_log_reports();
            }
            if self.snapshots.clean_at <= now {
                self.clean()?;
            }
            self.maybe_snapshot();
        } else if self.phase == Phase::StoppingShards && self.controller_channel.is_some() {
            // This node may stay the active controller until it exits, and a slow disk can delay its shards
            // for a long time.
            self.probe_brokers();
            self.run_periodic_tasks();
        }
        Ok(())
    }
}
