//! A host for the shards of one broker.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::StaticConfig;
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::api::ApiKey;
use ottla_protocol::clock::ClockTrust;
use ottla_protocol::message::{Request, Response};
use ottla_protocol::random::Random;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, DirectoryId, Offset, ProducerId, TopicId, TopicPartition, Uuid};
use ottla_storage::io::Disk;
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};
use ottla_storage::journal::{Journal, JournalContents};
use ottla_storage::layout::{ReplicaDirKind, ReplicaDirName};
use ottla_storage::log_dir::Checkpoints;
use ottla_storage::remote::RemoteStorage;
use ottla_storage::remote::simulated::SimulatedStore;

use super::metadata::{self, Topic};
use super::wire::{self, newest};
use super::{START, advanced};
use crate::budget::BrokerBudgets;
use crate::config::source::ConfigResolver;
use crate::kraft_level::KRaftLevel;
use crate::message::{
    BootedLogDir, NodeMessage, NodeRequest, PartitionCheckpoint, ProducerIdBlock, ReplicaDir, StopOutcome,
    TrashedDir,
};
use crate::metrics::{ShardMetrics, TopicCounters};
use crate::node::{TrashScan, read_journal, recover_interrupted_moves};
use crate::peer::PeerRequest;
use crate::request::connection::ConnectionState;
use crate::request::response::{Dispatch, ResponseSink};
use crate::request::{ConnectionId, RequestId, ShardId};
use crate::security::Principal;
use crate::security::sasl::SaslListener;
use crate::shard::job::{Job, JobDone};
use crate::shard::{
    Identity, LogDirs, LogSnapshot, ReplicaSnapshot, Shard, ShardEffect, ShardInput, ShardSetup,
};

/// Paths of the log directories. A broker uses the first [`Options::log_dirs`] of them.
const DIRS: [&str; 3] = ["/data", "/more", "/third"];

/// APIs whose responses are always deferred, even on a broker with one shard.
const DEFERRED_APIS: [ApiKey; 31] = [
    ApiKey::ShareGroupHeartbeat,
    ApiKey::ShareGroupDescribe,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
    ApiKey::InitializeShareGroupState,
    ApiKey::ReadShareGroupState,
    ApiKey::WriteShareGroupState,
    ApiKey::DeleteShareGroupState,
    ApiKey::ReadShareGroupStateSummary,
    ApiKey::DescribeShareGroupOffsets,
    ApiKey::AlterShareGroupOffsets,
    ApiKey::DeleteShareGroupOffsets,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::OffsetDelete,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::DescribeGroups,
    ApiKey::ListGroups,
    ApiKey::DeleteGroups,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::EndTxn,
    ApiKey::WriteTxnMarkers,
    ApiKey::TxnOffsetCommit,
    ApiKey::DescribeTransactions,
    ApiKey::ListTransactions,
];

/// The configuration of a [`BrokerHost`].
pub struct Options {
    /// The node id, which also seeds the disk.
    pub node_id: i32,
    /// Number of shards.
    pub shard_count: u16,
    /// Whether the node is a broker-only member of a cluster. Only then may it send requests to other
    /// brokers, and does its boot report checkpointed replicas whose directories are missing.
    pub is_cluster_mode: bool,
    /// Topics in the image with which [`BrokerHost::start`] starts.
    pub topics: Vec<Topic>,
    /// Configs of the first topic.
    pub topic_configs: Vec<(&'static str, &'static str)>,
    /// Additional static broker configs.
    pub broker_configs: Vec<(&'static str, &'static str)>,
    /// Number of log directories, at most 3.
    pub log_dirs: usize,
    /// Id of the first log directory. The others have the following ids.
    pub first_directory_id: u128,
    /// Index of a log directory that is offline from the start.
    pub offline_dir: Option<usize>,
    /// Maximum number of files that the logs may keep open.
    pub files_max: usize,
    /// Size in bytes of a journal file.
    pub journal_file_bytes: u64,
    /// Budgets shared with the shards, so a test can inspect and exhaust them.
    pub budgets: BrokerBudgets,
    /// See [`ShardSetup::step_size`].
    pub step_size: usize,
    /// The object store, if `broker_configs` enable tiered storage. Each start has an empty cache.
    pub store: Option<SimulatedStore>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            node_id: 1,
            shard_count: 1,
            is_cluster_mode: false,
            topics: vec![metadata::ORDERS],
            topic_configs: Vec::new(),
            broker_configs: Vec::new(),
            log_dirs: 1,
            first_directory_id: 1000,
            offline_dir: None,
            store: None,
            files_max: 1000,
            step_size: ShardSetup::STEP_SIZE,
            journal_file_bytes: 1 << 20,
            budgets: BrokerBudgets::default(),
        }
    }
}

/// The immediate result of sending a request.
#[derive(Debug, PartialEq)]
pub enum Outcome<T> {
    /// The broker responded.
    Response(T),
    /// The request completed without a response, as a Produce with `acks=0` does.
    NoResponse,
    /// The response is deferred.
    Pending(RequestId),
    /// The broker closed the connection.
    Closed,
}

impl<T: Debug> Outcome<T> {
    /// Returns the response. Panics on any other outcome.
    #[track_caller]
    pub fn response(self) -> T {
        match self {
            Self::Response(response) => response,
            other => panic!("expected a response, got {other:?}"),
        }
    }

    /// Returns the id of the pending request. Panics on any other outcome.
    #[track_caller]
    pub fn pending(self) -> RequestId {
        match self {
            Self::Pending(id) => id,
            other => panic!("expected a pending request, got {other:?}"),
        }
    }

    /// Returns `true` if the broker responded.
    pub fn is_response(&self) -> bool {
        matches!(self, Self::Response(_))
    }
}

/// The shards of one broker on a simulated disk, and client connections to them.
///
/// The host delivers messages between shards. All other effects are queued in its public fields, so the
/// caller decides when jobs run and how the control plane and other brokers respond. A sync during a step of
/// a shard panics.
pub struct BrokerHost {
    /// The configuration for the next boot.
    pub options: Options,
    /// The broker's disk.
    pub disk: SimulatedDisk,
    /// The time that is passed with every input.
    pub now: Now,
    /// The image that the shards received last.
    pub image: Arc<MetadataImage>,
    /// Jobs that have not run, each with its shard.
    pub jobs: Vec<(ShardId, Job)>,
    /// Whether a [`Job::Log`] is queued in `jobs`. By default it runs at the end of the round, because most
    /// tests are not concerned with the thread that opens a log.
    pub queues_log_jobs: bool,
    /// Messages to the control plane.
    pub to_node: Vec<NodeMessage>,
    /// Requests to other brokers, each with its shard.
    pub to_peers: Vec<(ShardId, PeerRequest)>,
    /// Deferred responses that have not been taken.
    pub responses: Vec<(RequestId, ResponseSink)>,
    /// Connections that the shards want closed.
    pub closed: Vec<ConnectionId>,
    /// The first producer id of the next block. It survives restarts.
    pub next_producer_id: i64,
    /// The time that a shard reports for handling one request, or its part of one.
    pub request_time: Duration,
    /// Empty while the broker is down.
    shards: Vec<Shard>,
    stopped_count: usize,
    boot_count: u8,
    /// Number of log jobs that have run without being queued.
    log_job_count: u64,
    /// Open connections, each with the sequence number of its next request.
    connections: BTreeMap<ConnectionId, (ConnectionState, u64)>,
    opened_count: u64,
    /// The connection that the `send` methods use.
    current: ConnectionId,
    /// The last report of each shard. It stands in for the checkpoint files.
    checkpoints: BTreeMap<ShardId, Vec<PartitionCheckpoint>>,
}

/// Booting and stopping.
impl BrokerHost {
    /// Returns a broker that is down, with empty log directories.
    pub fn new(options: Options, now: Now) -> Self {
        let disk = SimulatedDisk::new(options.node_id.unsigned_abs().into());
        disk.files().set_limit(options.files_max);
        DIRS[..options.log_dirs].iter().for_each(|dir| disk.create_dir_all(Path::new(dir)).unwrap());
        disk.sync_dir(Path::new("/")).unwrap();
        Self {
            options,
            disk,
            now,
            image: Arc::default(),
            jobs: Vec::new(),
            queues_log_jobs: false,
            to_node: Vec::new(),
            to_peers: Vec::new(),
            responses: Vec::new(),
            closed: Vec::new(),
            next_producer_id: 0,
            request_time: Duration::ZERO,
            shards: Vec::new(),
            stopped_count: 0,
            boot_count: 0,
            log_job_count: 0,
            connections: BTreeMap::new(),
            opened_count: 0,
            current: ConnectionId(0),
            checkpoints: BTreeMap::new(),
        }
    }

    /// Starts broker 1 as the leader of all partitions of [`Options::topics`].
    pub fn start(options: Options) -> Self {
        let records = metadata::records(&options.topics, &options.topic_configs);
        let mut host = Self::new(options, START);
        host.image = metadata::replay(&host.image, &records).0;
        host.boot(true);
        host
    }

    /// Replaces the shards with new ones, built from the disk and `image`. `is_clean` is the clean shutdown
    /// flag.
    pub fn boot(&mut self, is_clean: bool) {
        let dirs = self.scan_dirs(is_clean);
        self.boot_with(&dirs);
    }

    /// Returns the log directories as a node's boot passes them to the shards.
    pub fn scan_dirs(&self, is_clean: bool) -> Vec<BootedLogDir> {
        let options = &self.options;
        let node_id = BrokerId(self.options.node_id);
        let mut dirs: Vec<_> = (0..options.log_dirs).map(|index| self.scan_dir(index, is_clean)).collect();
        for unneeded in recover_interrupted_moves(&self.disk, &self.image, node_id, &mut dirs).unwrap() {
            assert!(self.disk.remove_dir_all(&unneeded).unwrap());
        }
        dirs
    }

    /// Like [`Self::boot`], with the log directories as a node's boot has found them.
    pub fn boot_with(&mut self, dirs: &[BootedLogDir]) {
        self.jobs.clear();
        self.to_node.clear();
        self.responses.clear();
        self.stopped_count = 0;
        self.boot_count = self.boot_count.wrapping_add(1);
        let options = &self.options;
        let node_id = BrokerId(self.options.node_id);
        let (roles, listeners, voters) = if options.is_cluster_mode {
            ("broker", "PLAINTEXT://localhost:9092", "100@localhost:9093")
        } else {
            (
                "broker,controller",
                "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
                "1@localhost:9093",
            )
        };
        let id_text = node_id.to_string();
        let mut configs = vec![
            ("node.id", id_text.as_str()),
            ("process.roles", roles),
            ("controller.listener.names", "CONTROLLER"),
            ("listeners", listeners),
            ("controller.quorum.voters", voters),
            ("log.dirs", DIRS[0]),
        ];
        configs.extend(&options.broker_configs);
        let config = Arc::new(StaticConfig::from_iter(configs));
        let storage =
            options.store.clone().map(|store| Arc::new(RemoteStorage::new(Arc::new(store), "", 1 << 20)));
        let setup = |id| ShardSetup {
            schemas: None,
            // As in production, no two shards or starts have the same secrets.
            secret_seed: std::array::from_fn(|index| [id as u8, self.boot_count][index % 2]),
            id: ShardId(id),
            shard_count: options.shard_count,
            step_size: options.step_size,
            identity: Identity {
                cluster_id: "cluster".into(),
                node_id,
                kraft_version: KRaftLevel::default(),
                origin: Default::default(),
                clock: ClockTrust::without_peers(self.now).shared(),
            },
            disk: Arc::new(self.disk.clone()),
            log_dirs: LogDirs::new(dirs),
            config_source: ConfigResolver::new(Arc::clone(&config), node_id),
            image: Arc::clone(&self.image),
            budgets: options.budgets.clone(),
            remote_storage: storage.clone(),
            // Each broker and each start needs ids of its own for its remote segments.
            seed: 7
                + u64::from(id)
                + storage
                    .as_ref()
                    .map_or(0, |_| (u64::from(self.boot_count) << 16) + ((node_id.0 as u64) << 32)),
        };
        self.shards = (0..options.shard_count).map(|id| Shard::new(setup(id), self.now).unwrap()).collect();
        self.drain();
    }

    /// Lists a log directory as the node's boot does, and removes the directories of deleted replicas.
    fn scan_dir(&self, index: usize, clean_shutdown: bool) -> BootedLogDir {
        let path = PathBuf::from(DIRS[index]);
        let directory_id = DirectoryId(Uuid::from_u128(self.options.first_directory_id + index as u128));
        let mut checkpoints: Vec<_> = self.checkpoints().filter(|entry| entry.log_dir == index).collect();
        let mut contents = read_journal(&self.disk, &path, &self.image, clean_shutdown).unwrap();
        let trashed = self.scan_trash(&path, directory_id, &mut checkpoints, &mut contents);

        let exists =
            |topic: &str, partition| self.disk.list(&path.join(format!("{topic}-{partition}"))).is_ok();
        let replica = |name: String, topic: &str, partition: i32| {
            let known = checkpoints.iter().find(|it| *it.topic == *topic && it.partition == partition);
            ReplicaDir {
                name,
                topic: topic.to_owned(),
                partition,
                recovery_point: known.map_or(Offset::ZERO, |entry| entry.recovery_point),
                log_start_offset: known.map_or(Offset::ZERO, |entry| entry.log_start_offset),
                high_watermark: known.map_or(Offset::ZERO, |entry| entry.high_watermark),
                cleaned_up_to: known.and_then(|entry| entry.cleaned_up_to),
            }
        };
        let mut replicas = Vec::new();
        let mut copies = Vec::new();
        for topic in self.image.topics.iter() {
            let found = topic.partitions.keys().filter(|index| exists(&topic.name, **index));
            replicas
                .extend(found.map(|index| replica(format!("{}-{index}", topic.name), &topic.name, *index)));
        }
        for name in self.disk.list(&path).unwrap().iter().filter_map(|it| ReplicaDirName::parse(&it.name)) {
            let TopicPartition { topic, partition } = &name.topic_partition;
            match name.kind {
                ReplicaDirKind::Future => copies.push(replica(name.to_string(), topic, *partition)),
                ReplicaDirKind::Delete => _ = self.disk.remove_dir_all(&path.join(name.as_str())).unwrap(),
                ReplicaDirKind::Current | ReplicaDirKind::Stray => {}
            }
        }
        let missing = (checkpoints.iter())
            .filter(|it| self.options.is_cluster_mode && !exists(&it.topic, it.partition))
            .map(|it| (TopicPartition::new(&*it.topic, it.partition), it.recovery_point))
            .collect();
        let is_offline = self.options.offline_dir == Some(index);
        let journal = Journal::new(self.disk.shared(), &path, self.options.journal_file_bytes, contents);
        let journal = Some(Arc::new(journal));
        BootedLogDir {
            index,
            path,
            directory_id,
            clean_shutdown,
            may_have_lost_writes: !clean_shutdown,
            is_copy: false,
            is_offline,
            replicas,
            copies,
            missing,
            trashed,
            journal,
            background_flushes: ottla_protocol::budget::Budget::default(),
        }
    }

    /// Returns the directories of the trash in `log_dir`. Those whose deletion the broker has missed are
    /// renamed, and lose their `entries` in the checkpoints.
    fn scan_trash(
        &self,
        log_dir: &Path,
        directory_id: DirectoryId,
        entries: &mut Vec<&PartitionCheckpoint>,
        journal: &mut JournalContents,
    ) -> Vec<TrashedDir> {
        let name_of = |entry: &PartitionCheckpoint| TopicPartition::new(&*entry.topic, entry.partition);
        let mut checkpoints = Checkpoints::default();
        for entry in entries.iter() {
            checkpoints.recovery_points.insert(name_of(entry), entry.recovery_point);
            checkpoints.log_start_offsets.insert(name_of(entry), entry.log_start_offset);
            checkpoints.high_watermarks.insert(name_of(entry), entry.high_watermark);
        }

        let mut dirs = Vec::new();
        for entry in self.disk.list(log_dir).unwrap() {
            dirs.extend(ReplicaDirName::parse(&entry.name).map(|name| (name, log_dir.join(&entry.name))));
        }

        let node_id = BrokerId(self.options.node_id);
        let scan = TrashScan { disk: &self.disk, log_dir, directory_id, image: &self.image, node_id };
        let found = scan.find(&mut dirs, &checkpoints, journal).unwrap();
        for (former_name, _) in found.iter().filter_map(|found| found.former.as_ref()) {
            entries.retain(|entry| name_of(entry) != *former_name);
        }
        scan.move_in(found, &mut Random::new(self.boot_count.into())).unwrap()
    }

    /// Returns the checkpoints that the shards reported last.
    pub fn checkpoints(&self) -> impl Iterator<Item = &PartitionCheckpoint> {
        self.checkpoints.values().flatten()
    }

    /// Stops the shards. Returns `true` if all of them report a clean shutdown.
    pub fn stop(&mut self) -> bool {
        self.handle_all(|| ShardInput::Stop);
        self.run_jobs();
        assert!(self.has_stopped());
        let stopped = self.to_node.iter().filter_map(|input| match input {
            NodeMessage::ShardStopped { outcome, .. } => Some(*outcome == StopOutcome::Clean),
            _ => None,
        });
        let stopped: Vec<bool> = stopped.collect();
        assert_eq!(stopped.len(), self.shards.len(), "every shard notifies the control plane");
        stopped.into_iter().all(|is_clean| is_clean)
    }

    /// Returns `true` if every shard has stopped.
    pub fn has_stopped(&self) -> bool {
        self.stopped_count == self.shards.len()
    }

    /// Stops cleanly and boots again.
    pub fn restart(&mut self) {
        assert!(self.stop(), "logs are closed cleanly");
        self.boot(true);
    }

    /// Crashes the disk and boots again.
    pub fn crash(&mut self, mode: CrashMode) {
        self.disk.crash(mode);
        self.boot(false);
    }

    /// Kills the process. The broker ignores all inputs until the next [`Self::boot`].
    pub fn kill(&mut self) {
        self.shards.clear();
        self.connections.clear();
    }

    /// Returns `true` if the broker was killed or has never booted.
    pub fn is_down(&self) -> bool {
        self.shards.is_empty()
    }

    /// Returns the state of a replica, or `None` unless its log is open.
    #[must_use]
    pub fn replica(&self, id: ottla_protocol::types::PartitionId) -> Option<LogSnapshot> {
        let open = |it| if let ReplicaSnapshot::Open(log) = it { Some(log) } else { None };
        self.shards.iter().find_map(|shard| open(shard.replica_snapshot(id)))
    }

    /// Returns the metrics of all shards together, and the counters of each topic.
    pub fn metrics(&self) -> (ShardMetrics, BTreeMap<TopicId, TopicCounters>) {
        let mut total = ShardMetrics::default();
        let mut topics = BTreeMap::<_, TopicCounters>::new();
        for shard in &self.shards {
            total.add(&shard.metrics());
            shard.topic_metrics(None).for_each(|(id, counters)| topics.entry(id).or_default().add(&counters));
        }
        (total, topics)
    }
}

/// Inputs, effects, jobs and time.
impl BrokerHost {
    /// Passes an input to one shard without ending the round.
    pub fn handle_in_round(&mut self, shard: ShardId, input: ShardInput) {
        let _no_syncs = self.disk.forbid_syncs();
        if let Some(shard) = self.shards.get_mut(usize::from(shard.0)) {
            shard.handle_timed(input, self.now, || self.request_time);
        }
    }

    /// Passes an input to one shard.
    pub fn handle_at(&mut self, shard: ShardId, input: ShardInput) {
        self.handle_in_round(shard, input);
        self.drain();
    }

    /// Passes an input to every shard.
    pub fn handle_all(&mut self, input: impl Fn() -> ShardInput) {
        let no_syncs = self.disk.forbid_syncs();
        self.shards.iter_mut().for_each(|shard| shard.handle(input(), self.now));
        drop(no_syncs);
        self.drain();
    }

    /// Ends rounds and collects effects until no message between shards is left, and no log job unless
    /// [`Self::queues_log_jobs`] is set.
    pub fn drain(&mut self) {
        self.end_rounds();
        while !self.queues_log_jobs
            && let Some(index) = self.jobs.iter().position(|(_, job)| matches!(job, Job::Log { .. }))
        {
            let (shard, job) = self.jobs.remove(index);
            self.log_job_count += 1;
            self.handle_in_round(shard, ShardInput::JobDone(job.run()));
            self.end_rounds();
        }
    }

    fn end_rounds(&mut self) {
        let _no_syncs = self.disk.forbid_syncs();
        let mut messages = VecDeque::new();
        loop {
            for (id, shard) in (0..).map(ShardId).zip(&mut self.shards) {
                shard.end_round(self.now);
                while let Some(effect) = shard.poll_effect() {
                    match effect {
                        ShardEffect::ToShard { shard, message } => messages.push_back((shard, message)),
                        ShardEffect::Respond { request, response } => {
                            let is_first = self.responses.iter().all(|(other, _)| *other != request);
                            assert!(is_first, "second response to {request:?}");
                            assert_eq!(request.connection.shard(), id, "response from the wrong shard");
                            self.responses.push((request, response));
                        }
                        ShardEffect::Run(job) => self.jobs.push((id, job)),
                        ShardEffect::ToNode(message) => {
                            if let NodeMessage::Checkpoints { shard, entries } = &message {
                                self.checkpoints.insert(*shard, entries.clone());
                            } else if let NodeMessage::CheckpointsChanged { shard, change } = &message {
                                self.checkpoints.insert(*shard, change.apply(&self.checkpoints[shard]));
                            }
                            self.to_node.push(message);
                        }
                        ShardEffect::Close(connection) | ShardEffect::CloseAfterResponses(connection) => {
                            self.closed.push(connection)
                        }
                        ShardEffect::SendToPeer(request) => {
                            assert!(self.options.is_cluster_mode, "a single node has no peers: {request:?}");
                            self.to_peers.push((id, request));
                        }
                        // The monitor is part of the shell, so every query gets an empty result.
                        ShardEffect::ToMonitor(query) => {
                            let frame = crate::request::response::encode_frame(
                                &query.context,
                                &ottla_protocol::messages::ottla_query_response::OttlaQueryResponse::default(
                                ),
                            );
                            let response =
                                crate::message::NodeResponse { shard: id, request: query.request, frame };
                            shard.handle(ShardInput::NodeResponse(response), self.now);
                        }
                        ShardEffect::Stopped => self.stopped_count += 1,
                    }
                }
            }
            let Some((shard, message)) = messages.pop_front() else { return };
            self.handle_in_round(shard, ShardInput::FromShard(message));
        }
    }

    /// Runs jobs until none is left.
    pub fn run_jobs(&mut self) {
        while !self.jobs.is_empty() {
            self.run_jobs_once();
        }
    }

    /// Runs the queued jobs, but not those that their results cause.
    pub fn run_jobs_once(&mut self) {
        for (shard, done) in self.take_job_results() {
            self.handle_in_round(shard, ShardInput::JobDone(done));
        }
        self.drain();
    }

    /// Runs the queued jobs, and returns their results instead of delivering them.
    pub fn take_job_results(&mut self) -> Vec<(ShardId, JobDone)> {
        self.jobs.drain(..).map(|(shard, job)| (shard, job.run())).collect()
    }

    /// Returns the earliest deadline of all shards.
    pub fn poll_deadline(&self) -> Monotonic {
        self.shards.iter().map(Shard::poll_deadline).min().unwrap_or(Monotonic::NEVER)
    }

    /// Ticks only the shards whose deadline has expired, without ending the round.
    pub fn tick_expired(&mut self) {
        let _no_syncs = self.disk.forbid_syncs();
        let expired = self.shards.iter_mut().filter(|shard| shard.poll_deadline() <= self.now.mono);
        expired.for_each(|shard| shard.handle(ShardInput::Tick, self.now));
    }

    /// Advances the clock in one step, and ticks every shard once.
    pub fn advance(&mut self, duration: Duration) {
        self.now = advanced(self.now, duration);
        self.handle_all(|| ShardInput::Tick);
    }

    /// Runs jobs and ticks until no job is queued and no deadline has expired. The clock does not advance.
    pub fn run_until_idle(&mut self) {
        let mut steps = 0;
        while self.poll_deadline() <= self.now.mono || !self.jobs.is_empty() {
            self.run_jobs();
            self.handle_all(|| ShardInput::Tick);
            steps += 1;
            assert!(steps < 10_000, "a shard spins on an expired deadline");
        }
    }
}

/// The control plane's side.
impl BrokerHost {
    /// Applies `records` to the image, and publishes it.
    pub fn publish(&mut self, records: &[MetadataRecord]) {
        let (image, changes) = metadata::replay(&self.image, records);
        self.publish_image(&image, &changes);
    }

    /// Publishes an image to every shard.
    pub fn publish_image(&mut self, image: &Arc<MetadataImage>, changes: &Arc<MetadataChanges>) {
        self.image = Arc::clone(image);
        if !changes.is_reloaded
            && image.topics.by_name(ottla_metadata::topic_name::REMOTE_LOG_METADATA).is_some()
        {
            // Like the node.
            let deleted: Vec<_> = changes.deleted_topics.keys().copied().collect();
            drop(ottla_storage::deleted_topics::add(&self.disk, Path::new(DIRS[0]), &deleted));
        }
        self.handle_all(|| ShardInput::Publish { image: Arc::clone(image), changes: Arc::clone(changes) });
    }

    /// Like [`Self::publish`], but each shard opens its logs before the next one receives the image.
    pub fn publish_shard_by_shard(&mut self, records: &[MetadataRecord]) {
        let (image, changes) = metadata::replay(&self.image, records);
        for shard in (0..self.options.shard_count).map(ShardId) {
            let image = Arc::clone(&image);
            let changes = Arc::clone(&changes);
            self.handle_at(shard, ShardInput::Publish { image, changes });
            self.handle_at(shard, ShardInput::Tick);
        }
        self.image = image;
    }

    /// Removes and returns the requests in `to_node`.
    pub fn take_node_requests(&mut self) -> Vec<NodeRequest> {
        let requests = self.to_node.extract_if(.., |it| matches!(it, NodeMessage::Request(_)));
        requests.filter_map(|it| if let NodeMessage::Request(it) = it { Some(it) } else { None }).collect()
    }

    /// Responds to a request on behalf of the control plane.
    pub fn respond<M: Response>(&mut self, request: &NodeRequest, response: &M) {
        self.handle_at(request.shard, ShardInput::NodeResponse(wire::node_response(request, response)));
    }

    /// Grants a new block of `count` producer ids for each allocation request in `to_node`.
    pub fn grant_producer_ids(&mut self, count: i32) {
        let requests =
            self.to_node.extract_if(.., |it| matches!(it, NodeMessage::AllocateProducerIds { .. }));
        for request in requests.collect::<Vec<_>>() {
            let NodeMessage::AllocateProducerIds { shard } = request else { continue };
            let block = ProducerIdBlock { first: ProducerId(self.next_producer_id), count };
            self.next_producer_id += i64::from(count);
            self.handle_at(shard, ShardInput::ProducerIds(Ok(block)));
        }
    }
}

/// The clients' side.
impl BrokerHost {
    /// Opens a connection, which the `send` methods use from now on. Shards get connections round-robin.
    pub fn connect(&mut self) -> ConnectionId {
        self.connect_to("PLAINTEXT")
    }

    /// Like [`Self::connect`], on the listener with this name.
    pub fn connect_to(&mut self, listener: &str) -> ConnectionId {
        let shard = ShardId((self.opened_count % u64::from(self.options.shard_count)) as u16);
        let id = ConnectionId::new(shard, self.opened_count);
        self.opened_count += 1;
        let state = ConnectionState::new(id, ([127, 0, 0, 1], 50_000).into(), listener.into());
        self.connections.insert(id, (state, 0));
        self.current = id;
        id
    }

    /// Like [`Self::connect_to`], on a listener that requires a SASL login.
    pub fn connect_with_sasl(&mut self, name: &str, listener: &Arc<SaslListener>) -> ConnectionId {
        let id = self.connect_to(name);
        let (state, _) = self.connections.get_mut(&id).expect("the connection is open");
        self.shards[usize::from(id.shard().0)].require_login(state, Arc::clone(listener), self.now);
        id
    }

    /// Returns the state of the connection that the `send` methods use.
    pub fn connection_state(&self) -> &ConnectionState {
        &self.connections[&self.current].0
    }

    /// Removes and returns the telemetry that all shards have queued for the monitor.
    pub fn take_telemetry(&mut self) -> Vec<crate::telemetry::TelemetryQueue> {
        self.shards.iter_mut().map(Shard::take_telemetry).collect()
    }

    /// Closes a connection.
    pub fn disconnect(&mut self, id: ConnectionId) {
        self.connections.remove(&id);
        self.handle_at(id.shard(), ShardInput::ConnectionClosed(id));
    }

    /// Like [`Self::connect_to`], for a client that has authenticated as `principal`.
    pub fn connect_as(&mut self, listener: &str, principal: Principal) -> ConnectionId {
        let id = self.connect_to(listener);
        let (state, _) = self.connections.get_mut(&id).expect("the connection is open");
        *state = state.clone().with_principal(principal);
        id
    }

    /// Returns the connection that the `send` methods use.
    pub fn current_connection(&self) -> ConnectionId {
        self.current
    }

    /// Makes the `send` methods use an earlier connection again.
    pub fn use_connection(&mut self, id: ConnectionId) {
        self.current = id;
    }

    /// Passes a request frame to the shard of `connection` without ending the round.
    pub fn dispatch(
        &mut self,
        connection: ConnectionId,
        frame: &[u8],
    ) -> (RequestId, Dispatch, ResponseSink) {
        let (state, sequence) = self.connections.get_mut(&connection).expect("the connection is open");
        let request = RequestId { connection, sequence: *sequence };
        *sequence += 1;
        let mut sink = ResponseSink::default();
        let _no_syncs = self.disk.forbid_syncs();
        let shard = &mut self.shards[usize::from(connection.shard().0)];
        let buffer = bytes::Bytes::copy_from_slice(frame);
        let frame = crate::request::RequestFrame {
            bytes: &buffer,
            buffer: (frame.len() > 16 << 10).then_some(&buffer),
        };
        (request, shard.request_timed(state, request, frame, &mut sink, self.now, || self.request_time), sink)
    }

    /// Sends a request frame without ending the round. [`Self::drain`] ends it.
    pub fn send_in_round(&mut self, frame: &[u8]) -> Outcome<Vec<u8>> {
        match self.dispatch(self.current, frame) {
            (_, Dispatch::Done, sink) => Outcome::Response(wire::assemble(&sink)),
            (_, Dispatch::NoResponse, _) => Outcome::NoResponse,
            (id, Dispatch::Deferred, _) => Outcome::Pending(id),
            (_, Dispatch::Close, _) => Outcome::Closed,
        }
    }

    /// Sends a request frame, and ends the round.
    pub fn send_frame(&mut self, frame: &[u8]) -> Outcome<Vec<u8>> {
        let outcome = self.send_in_round(frame);
        let log_job_count = self.log_job_count;
        self.drain();
        let may_have_waited = self.shards.len() > 1 || self.log_job_count > log_job_count;
        let api = frame.first_chunk().and_then(|api| ApiKey::try_from(i16::from_be_bytes(*api)).ok());
        let is_always_deferred = api.is_some_and(|api| DEFERRED_APIS.contains(&api));
        match outcome {
            // A client cannot observe that a request was deferred for another shard or a log job.
            Outcome::Pending(id) if may_have_waited && !is_always_deferred => match self.take_frame(id) {
                Some(frame) if frame.is_empty() => Outcome::NoResponse,
                Some(frame) => Outcome::Response(frame),
                None if self.closed.contains(&id.connection) => Outcome::Closed,
                None => Outcome::Pending(id),
            },
            outcome => outcome,
        }
    }

    /// Sends a request, and decodes the response if it is immediate.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> Outcome<R::Response> {
        self.send_as("test", version, request)
    }

    /// Like [`Self::send`], with this client id.
    pub fn send_as<R: Request>(
        &mut self,
        client_id: &str,
        version: i16,
        request: &R,
    ) -> Outcome<R::Response> {
        match self.send_frame(&wire::encode(client_id, version, request)) {
            Outcome::Response(frame) => Outcome::Response(wire::decode::<R>(&frame, version)),
            Outcome::NoResponse => Outcome::NoResponse,
            Outcome::Pending(id) => Outcome::Pending(id),
            Outcome::Closed => Outcome::Closed,
        }
    }

    /// Sends a request in the newest version, and returns its response, which must be immediate.
    #[track_caller]
    pub fn call<R: Request<Response: Debug>>(&mut self, request: &R) -> R::Response {
        self.send(newest(R::API_KEY), request).response()
    }

    /// Sends a request in the newest version, runs until idle, and returns the response, which must be
    /// deferred.
    #[track_caller]
    pub fn call_deferred<R: Request<Response: Debug>>(&mut self, request: &R) -> R::Response {
        let version = newest(R::API_KEY);
        let id = self.send(version, request).pending();
        self.run_until_idle();
        self.take_response::<R>(id, version).expect("a response after all jobs have run")
    }

    /// Takes the response to a pending request, if it has arrived.
    pub fn take_response<R: Request>(&mut self, id: RequestId, version: i16) -> Option<R::Response> {
        self.take_frame(id).map(|frame| wire::decode::<R>(&frame, version))
    }

    /// Takes the response frame of a pending request, if it has arrived.
    pub fn take_frame(&mut self, id: RequestId) -> Option<Vec<u8>> {
        let index = self.responses.iter().position(|(request, _)| *request == id)?;
        Some(wire::assemble(&self.responses.remove(index).1))
    }
}
