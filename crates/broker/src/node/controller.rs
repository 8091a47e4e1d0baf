//! The controller on top of the metadata log: records are decided, appended, and replayed into the next
//! state.
//!
//! There are two states. The controller's state contains every appended record. The committed state, from
//! which images are built, receives a record once the high watermark has passed it.
//!
//! Only the quorum leader's controller is active. Other nodes advance only the committed state, from fetched
//! records. A new leader builds its controller from the committed state plus the uncommitted records in its
//! log.

mod audit;
pub(super) mod audit_rate;
pub(super) mod brokers;
pub(super) mod duplicate_nodes;
pub(super) mod failure_detector;
pub(super) mod silence_detector;
pub(super) mod size_limit;
pub(super) mod snapshot_schedule;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::api_error::ApiError;
use ottla_metadata::audit::{Event, Operation, Origin};
use ottla_metadata::bootstrap::BootstrapMetadata;
use ottla_metadata::config::{BrokerConfig, ConfigLayers};
use ottla_metadata::controller::{
    AllowAll, Controller, ControllerConfig, Outcome, RequestContext, Unlimited,
};
use ottla_metadata::delta::{DeltaError, MetadataChanges, MetadataDelta};
use ottla_metadata::features::supported_features;
use ottla_metadata::image::{AclsImage, LeaderRecoveryState, MetadataImage, Provenance, ScramImage};
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use ottla_protocol::random::Random;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{BrokerId, DirectoryId, Offset, PartitionId, TopicId};
use ottla_replication::quorum::{QuorumLimits, QuorumReplicaConfig, ReplicaKey, Voter, VoterSet};
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, read_file};
use ottla_storage::layout::{BOOTSTRAP_CHECKPOINT, CLUSTER_METADATA_DIR};

use super::boot::{BootError, Directories, Identity, NodeSetup, voter_endpoint};
use super::format::KRAFT_VERSIONS;
use super::lifecycle::registration;
use super::metadata_log::QuorumJob;
use super::status::ControllerCounters;
use crate::node::metadata_log::{
    Appended, LoadedBatch, MetadataLog, MetadataLogOptions, QuorumError, TooLarge,
};
use crate::recovery_gaps::producer_id_gap_of_copy;

/// Maximum size in bytes of `bootstrap.checkpoint`, which holds feature levels and credentials.
const BOOTSTRAP_SIZE_MAX: u64 = 64 << 20;
/// A duration after which the session of the broker's previous incarnation has certainly expired.
const LONGER_THAN_ANY_SESSION: Duration = Duration::from_secs(1 << 30);
/// Maximum time that the quorum's leader delays a fetch, with early failure detection.
const SHORT_FETCH_WAIT: Duration = Duration::from_millis(200);

/// Records that were appended and are not yet committed.
#[derive(Debug)]
struct Uncommitted {
    records: Vec<MetadataRecord>,
    appended: Appended,
    /// The audit events to log after the commit. Only the node that has decided the records has them.
    events: Vec<Event>,
}

impl From<LoadedBatch> for Uncommitted {
    fn from(batch: LoadedBatch) -> Self {
        let LoadedBatch { records, provenance, size } = batch;
        let base_offset = records.first().map_or(provenance.last_contained_offset, |(offset, _)| *offset);
        let appended = Appended { base_offset, provenance, size };
        Self {
            records: records.into_iter().map(|(_, record)| record).collect(),
            appended,
            events: Vec::new(),
        }
    }
}

impl Uncommitted {
    /// Returns the records, each with its position in the log.
    fn with_provenance(&self) -> impl Iterator<Item = (Provenance, &MetadataRecord)> {
        let Appended { base_offset, provenance, .. } = self.appended;
        let provenance_at =
            move |at| Provenance { last_contained_offset: base_offset.plus(at), ..provenance };
        (0..).map(provenance_at).zip(&self.records)
    }
}

/// A metadata record that cannot be applied to the preceding state.
#[derive(Debug, thiserror::Error)]
#[error("cannot replay the metadata log at offset {offset}: {reason}")]
pub struct ReplayFailure {
    /// Offset of the record.
    offset: Offset,
    /// The cause.
    reason: DeltaError,
}

/// Error from activating the controller on a new quorum leader.
#[derive(Debug, thiserror::Error)]
pub enum ActivationError {
    /// A record in the log cannot be replayed.
    #[error(transparent)]
    Replay(#[from] ReplayFailure),
    /// The activation records do not fit one batch.
    #[error("cannot append to the metadata log: {0}")]
    TooLarge(String),
}

impl From<TooLarge> for ActivationError {
    fn from(error: TooLarge) -> Self {
        Self::TooLarge(error.to_string())
    }
}

/// The result of a commit.
#[derive(Debug)]
pub(super) struct Committed {
    /// The image after the last committed record.
    pub(super) image: MetadataImage,
    /// The differences from the previous committed image.
    pub(super) changes: MetadataChanges,
    /// Size of the committed records in bytes.
    pub(super) bytes: u64,
}

/// The metadata log, the controller and the committed state (Kafka `QuorumController` and `MetadataLoader`).
#[derive(Debug)]
pub(super) struct QuorumController {
    pub(super) metadata_log: MetadataLog,
    /// The controller. Its state is stale unless it [is active](Self::is_active).
    pub(super) controller: Controller,
    controller_config: ControllerConfig,
    is_active: bool,
    /// The initial records of a new cluster.
    bootstrap: BootstrapMetadata,
    /// The committed state, with the changes since the last image.
    committed: MetadataDelta,
    /// The committed records of the open metadata transaction, which a new controller must replay.
    open_transaction: Vec<(Provenance, MetadataRecord)>,
    /// Position of the last committed record.
    provenance: Provenance,
    /// The batches in the log above the committed state, in the order of their offsets.
    uncommitted: VecDeque<Uncommitted>,
    /// Size in bytes of the log after the newest snapshot, at startup.
    bytes_after_snapshot: u64,
    /// The time of the last record of a metadata log that is a copy, until this node has skipped the producer
    /// ids that the original may have allocated since.
    copied_at: Option<Timestamp>,
    pub(super) counters: ControllerCounters,
}

impl QuorumController {
    /// Opens the metadata log, and replays the newest snapshot and the records after it.
    pub(super) fn open(
        disk: &Arc<dyn Disk>,
        setup: &NodeSetup,
        config: &BrokerConfig,
        directories: &Directories,
        now: Now,
        random: &mut Random,
    ) -> Result<Self, BootError> {
        let options = MetadataLogOptions {
            log_dir: directories.metadata.clone(),
            quorum: quorum_config(setup, config, directories),
            static_voters: static_voters(config),
            config: config.metadata_log,
            scrubber: config.scrubber,
            seed: random.next_u64(),
        };
        let (mut metadata_log, image) = MetadataLog::open(Arc::clone(disk), options, now)?;

        // The only voter's records are all committed, or will be, so it replays the whole log.
        let mut loading = Loading::new(&image);
        let end = image.provenance.last_contained_offset.next();
        metadata_log.load(end, |batch| loading.replay(batch))?;
        metadata_log.check_static_voters()?;
        let copied_at = loading.copied_at(&**disk, directories);

        let mut uncommitted = VecDeque::new();
        if !metadata_log.is_only_voter() {
            // Records after the snapshot may still be truncated. They count as committed only once a leader
            // reports a high watermark above them.
            loading = Loading::new(&image);
            metadata_log.read_again(end, |batch| uncommitted.push_back(Uncommitted::from(batch)))?;
        }

        let controller_config = ControllerConfig {
            node_id: config.node.id,
            cluster_id: directories.cluster_id.clone(),
            static_config: Arc::clone(&setup.static_config),
            quorum_node_ids: metadata_log.quorum().membership().voters().ids().collect(),
        };
        let controller = Controller::new(controller_config.clone(), &loading.delta.apply(), now);
        let Loading { delta: committed, provenance, bytes: bytes_after_snapshot, open_transaction, .. } =
            loading;

        // Kafka 4.4 stores the bootstrap records in the snapshot at offset 0, and earlier versions in
        // `bootstrap.checkpoint`.
        let records = metadata_log.take_bootstrap_records();
        let bootstrap = if records.is_empty() {
            read_bootstrap(&**disk, &directories.metadata)?
        } else {
            BootstrapMetadata { records }
        };

        // The previous process may have ended before it added these topics to the list of deleted topics.
        metadata_log.record_deleted_topics(committed.latest(), &loading.deleted_topics);

        Ok(Self {
            metadata_log,
            controller,
            controller_config,
            is_active: false,
            bootstrap,
            committed,
            open_transaction,
            provenance,
            uncommitted,
            bytes_after_snapshot,
            copied_at,
            counters: ControllerCounters::default(),
        })
    }

    /// Returns `true` if this node is the active controller.
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Returns `true` if the metadata log is a copy, and this node has not been the active controller on it.
    pub(super) fn is_on_copy(&self) -> bool {
        self.copied_at.is_some()
    }

    /// Returns `true` if a broker other than `own` is registered.
    pub(super) fn has_other_brokers(&self, own: BrokerId) -> bool {
        self.committed.latest().cluster.brokers.keys().any(|id| *id != own)
    }

    /// Starts participating in the quorum.
    pub(super) fn start(&mut self, now: Now) -> Result<(), QuorumError> {
        self.configure_scrubber(&self.committed_image());
        self.metadata_log.start(now)
    }

    /// Activates the controller after this node has won an election. The controller replays the whole log,
    /// then writes the bootstrap records of a new cluster or ends a transaction that its predecessor left
    /// open.
    pub(super) fn activate(&mut self, now: Now) -> Result<(), ActivationError> {
        self.controller_config.quorum_node_ids =
            self.metadata_log.quorum().membership().voters().ids().collect();
        self.controller = self.rebuild_controller(now)?;
        self.is_active = true;

        let origin = Origin::controller(Operation::Bootstrap);
        self.append_from(&origin, self.controller.activate(&self.bootstrap), now.wall)?;

        // A new producer with the id of one that still runs would have its batches dropped as duplicates.
        if let Some(copied_at) = self.copied_at.take() {
            let count = producer_id_gap_of_copy(copied_at, now.wall);
            tracing::info!(count, "metadata log is a copy; skipping the producer ids that may be in use");
            self.append(self.controller.skip_lost_producer_ids(count), now.wall)?;
        }
        Ok(())
    }

    /// Deactivates the controller and discards the records that were appended but not written. `end` is the
    /// log end offset.
    pub(super) fn resign(&mut self, end: Offset) {
        self.is_active = false;
        self.truncate(end);
    }

    /// Builds a controller that has replayed every record in the log.
    fn rebuild_controller(&self, now: Now) -> Result<Controller, ReplayFailure> {
        let mut controller = Controller::new(self.controller_config.clone(), &self.committed.apply(), now);

        // The committed image lacks the records of an open transaction, so they are replayed too.
        let committed = self.open_transaction.iter().map(|(at, record)| (*at, record));
        for (at, record) in committed.chain(self.uncommitted.iter().flat_map(Uncommitted::with_provenance)) {
            let offset = at.last_contained_offset;
            controller.replay(at, record).map_err(|reason| ReplayFailure { offset, reason })?;
        }

        // Every broker gets a whole session, except the one on the previous leader's node. It has probably
        // failed together with that leader, so its session counts from their last contact.
        controller.begin_sessions(now.mono);
        let quorum = self.metadata_log.quorum();
        if let Some((predecessor, last_contact)) = quorum.last_leader_contact()
            && quorum.predecessor() == Some(predecessor)
        {
            controller.backdate_session(predecessor, last_contact, now.mono);
        }
        Ok(controller)
    }

    /// Returns the next job of the metadata log.
    pub(super) fn poll_job(&mut self, now: Monotonic) -> Option<QuorumJob> {
        let mut job = self.metadata_log.poll_job(now)?;
        let later = self.uncommitted.iter().flat_map(Uncommitted::with_provenance).map(|(_, record)| record);
        self.metadata_log.prepare_job(&mut job, self.committed.latest(), later);
        Some(job)
    }

    /// Records a batch that was fetched from the leader and appended to the log.
    pub(super) fn fetched(&mut self, batch: LoadedBatch) {
        self.counters.fetched_records += batch.records.len() as u64;
        self.uncommitted.push_back(batch.into());
    }

    /// Discards the uncommitted records at or above `end`, which were truncated or never written.
    pub(super) fn truncate(&mut self, end: Offset) {
        self.uncommitted.retain(|uncommitted| uncommitted.appended.provenance.last_contained_offset < end);
    }

    /// Replaces the committed state with the image of a fetched snapshot.
    pub(super) fn reload(&mut self, image: MetadataImage, published: &MetadataImage) -> Committed {
        self.uncommitted.clear();
        self.open_transaction.clear();
        self.committed = MetadataDelta::new(&image);
        self.provenance = image.provenance;
        let changes = MetadataChanges { is_reloaded: true, ..MetadataChanges::between(published, &image) };
        Committed { image, changes, bytes: 0 }
    }

    /// Returns this node's config layers with the dynamic configs of `image`.
    pub(super) fn layers(&self, image: &MetadataImage) -> ConfigLayers {
        let ControllerConfig { static_config, node_id, .. } = &self.controller_config;
        ConfigLayers::new(Arc::clone(static_config), &image.configs, *node_id)
    }

    /// Passes the scrubber's configs in `image` to the metadata log. Invalid configs change nothing.
    pub(super) fn configure_scrubber(&mut self, image: &MetadataImage) {
        if let Ok(config) = BrokerConfig::resolve(&self.layers(image)) {
            self.metadata_log.set_scrubber(config.scrubber);
        }
    }

    /// Registers this incarnation of the controller, if the metadata version supports controller
    /// registration.
    pub(super) fn register_controller(
        &mut self,
        setup: &NodeSetup,
        identity: &Identity,
        now: Now,
    ) -> Result<(), BootError> {
        if !self.controller.metadata_version().is_controller_registration_supported() {
            return Ok(());
        }
        let request = registration::of_controller(setup, identity);
        self.append(self.controller.register_controller(&request), now.wall)?;
        Ok(())
    }

    /// Registers this incarnation of the broker as fenced. Returns the broker epoch.
    pub(super) fn register_broker(
        &mut self,
        setup: &NodeSetup,
        config: &BrokerConfig,
        identity: &Identity,
        log_dirs: Vec<DirectoryId>,
        previous_epoch: Option<i64>,
        now: Now,
    ) -> Result<i64, BootError> {
        let request = registration::of_broker(setup, config, identity, log_dirs, previous_epoch);
        self.check_features()?;

        // The previous incarnation is gone, because this process holds the locks on its directories. Register
        // at a time when its session has expired.
        let after_session = Now { mono: now.mono + LONGER_THAN_ANY_SESSION, ..now };
        let outcome = with_context(after_session, 0, *BrokerRegistrationRequest::VERSIONS.end(), |context| {
            self.controller.register_broker(&request, self.metadata_log.next_offset(), context)
        });

        let (response, _) = self.append(outcome, now.wall)?;
        let code = ErrorCode::from(response.error_code);
        if code != ErrorCode::NONE {
            return Err(BootError::Registration(ApiError::from(code)));
        }

        self.controller.broker_registered(identity.node_id, now.mono);
        Ok(response.broker_epoch)
    }

    /// Fails if the cluster uses a feature at a level that this program does not support.
    fn check_features(&self) -> Result<(), BootError> {
        let supported = supported_features();
        for (name, level) in self.controller.image().features.finalized() {
            let supported = supported.get(name.as_str()).copied().unwrap_or_default();
            if !supported.contains(level) {
                return Err(BootError::Feature { name, level, supported });
            }
        }
        Ok(())
    }

    /// Returns the image of all appended records and treats them as committed from now on. They will be
    /// committed before any later record.
    pub(super) fn adopt(&mut self) -> MetadataImage {
        let mut image = self.controller.image().clone();
        if let Some(last) = self.uncommitted.back() {
            self.provenance = last.appended.provenance;
        }
        image.provenance = self.provenance;

        self.bytes_after_snapshot +=
            self.uncommitted.iter().map(|uncommitted| uncommitted.appended.size).sum::<u64>();

        self.uncommitted.clear();
        self.open_transaction.clear();
        self.committed = MetadataDelta::new(&image);
        image
    }

    /// Returns the image of the committed state.
    pub(super) fn committed_image(&self) -> MetadataImage {
        let mut image = self.committed.apply();
        image.provenance = self.provenance;
        image
    }

    /// Returns the SCRAM credentials at the end of the local log, committed or not. While the log does not
    /// have the bootstrap records, they are those of `--add-scram`.
    pub(super) fn local_scram_credentials(&self) -> ScramImage {
        use MetadataRecord::{RemoveUserScramCredential, UserScramCredential};
        self.local_image(|record| matches!(record, UserScramCredential(_) | RemoveUserScramCredential(_)))
            .scram
    }

    /// Returns the ACLs at the end of the local log, committed or not, or `None` if this node has not fetched
    /// the bootstrap records yet.
    pub(super) fn local_acls(&self) -> Option<AclsImage> {
        use MetadataRecord::{AccessControlEntry, RemoveAccessControlEntry};
        let is_acl =
            |record: &MetadataRecord| matches!(record, AccessControlEntry(_) | RemoveAccessControlEntry(_));
        self.is_bootstrapped().then(|| self.local_image(is_acl).acls)
    }

    /// Returns the committed image with the selected records of the rest of the log.
    fn local_image(&self, is_selected: impl Fn(&MetadataRecord) -> bool) -> MetadataImage {
        let bootstrap = if self.is_bootstrapped() { &[][..] } else { &self.bootstrap.records };
        let logged = self.uncommitted.iter().flat_map(|uncommitted| &uncommitted.records);
        let mut delta = MetadataDelta::new(self.committed.latest());
        for record in bootstrap.iter().chain(logged).filter(|record| is_selected(record)) {
            // A record that does not apply is reported when it is committed.
            let _ = delta.replay(self.provenance, record);
        }
        delta.apply()
    }

    /// Returns `true` if the log has the bootstrap records, committed or not. They set the first feature
    /// levels.
    fn is_bootstrapped(&self) -> bool {
        let mut logged = self.uncommitted.iter().flat_map(|uncommitted| &uncommitted.records);
        self.committed.latest().features.metadata_version.is_some()
            || logged.any(|record| matches!(record, MetadataRecord::FeatureLevel(_)))
    }

    /// Returns the size in bytes of the log after the newest snapshot, at startup. It counts toward the next
    /// snapshot, so that frequent restarts do not let the log grow without bound.
    pub(super) fn bytes_after_snapshot(&self) -> u64 {
        self.bytes_after_snapshot
    }

    /// Like [`Self::append_from`], for a decision without a request.
    pub(super) fn append<R>(&mut self, outcome: Outcome<R>, now: Timestamp) -> Result<(R, Offset), TooLarge> {
        self.append_from(&Origin::controller(Operation::Other), outcome, now)
    }

    /// Appends the records of a decision and replays them into the controller. Returns the response and the
    /// offset that the high watermark must reach before the response is sent, which covers every record that
    /// the decision may have seen.
    ///
    /// Errors: the records are atomic and do not fit one batch. Nothing is appended then.
    pub(super) fn append_from<R>(
        &mut self,
        origin: &Origin,
        outcome: Outcome<R>,
        now: Timestamp,
    ) -> Result<(R, Offset), TooLarge> {
        let Outcome { records, response, atomic } = outcome;
        if !records.is_empty() {
            let version = self.controller.metadata_version();
            let batch_lengths =
                if atomic { vec![records.len()] } else { MetadataLog::batch_lengths(&records, version) };
            let mut rest = records.into_iter();
            for length in batch_lengths {
                self.append_batch(rest.by_ref().take(length).collect(), origin, now)?;
            }
        }

        Ok((response, self.metadata_log.next_offset()))
    }

    /// Appends `records` as one batch, with their audit receipt, and replays them into the controller.
    fn append_batch(
        &mut self,
        mut records: Vec<MetadataRecord>,
        origin: &Origin,
        now: Timestamp,
    ) -> Result<(), TooLarge> {
        let events = self.audit(&mut records, origin, now);
        let appended = self.metadata_log.append(&records, self.controller.metadata_version(), now)?;
        let uncommitted = Uncommitted { records, appended, events };

        // The controller replays its records before they are committed, so that the next decision sees them.
        for (at, record) in uncommitted.with_provenance() {
            self.counters.appended_records += 1;
            self.counters.unclean_elections +=
                u64::from(is_unclean_election(self.controller.image(), record));

            self.controller.assert_may_write(record);
            let replayed = self.controller.replay(at, record);
            replayed.unwrap_or_else(|error| {
                panic!("cannot replay the controller's own record at {at:?}: {error}")
            });
            self.controller.assert_written(record);
        }

        self.uncommitted.push_back(uncommitted);
        Ok(())
    }

    /// Writes pending records to the log, unless an earlier batch is still unsynced.
    ///
    /// Errors: the write failed. After a transient error, such as a full disk, the unwritten records are
    /// rolled back as if they had never been decided, and later appends can succeed.
    pub(super) fn write(&mut self, now: Now) -> Result<(), StorageError> {
        let written = self.metadata_log.maybe_write(now);
        if written.as_ref().is_err_and(StorageError::is_transient) {
            // The controller has already replayed the discarded records, and cannot undo them, so it is
            // rebuilt.
            self.metadata_log.discard_pending(now);
            self.truncate(self.metadata_log.next_offset());
            self.controller = self.rebuild_controller(now).expect("these records were replayed before");
        }
        written
    }

    /// Applies to the committed state the records that the high watermark has passed since the last call.
    ///
    /// Errors: a record written by another leader cannot be replayed.
    pub(super) fn commit(&mut self) -> Result<Option<Committed>, ReplayFailure> {
        let high_watermark = self.metadata_log.high_watermark();
        let mut bytes = 0;
        let mut deleted_topics = Vec::new();

        // A batch is committed as a whole, once the high watermark has passed its last record.
        while let Some(next) = self
            .uncommitted
            .pop_front_if(|next| next.appended.provenance.last_contained_offset < high_watermark)
        {
            for (at, record) in next.with_provenance() {
                let offset = at.last_contained_offset;
                self.committed.replay(at, record).map_err(|reason| ReplayFailure { offset, reason })?;
                deleted_topics.extend(deleted_topic(record));

                // If this node becomes the active controller during the transaction, it must replay these
                // records again.
                if self.committed.in_transaction() {
                    self.open_transaction.push((at, record.clone()));
                } else {
                    self.open_transaction.clear();
                }
            }

            audit::log(&next.events);
            self.provenance = next.appended.provenance;
            bytes += next.appended.size;
        }

        if bytes == 0 {
            return Ok(None);
        }

        let mut image = self.committed.apply();
        image.provenance = self.provenance;
        self.metadata_log.record_deleted_topics(&image, &deleted_topics);
        let changes = self.committed.changes().clone();
        self.committed = self.committed.next();
        Ok(Some(Committed { image, changes, bytes }))
    }

    /// Records the latency of the commit that has just happened, if this node is the active controller.
    pub(super) fn count_commit(&mut self, now: Timestamp) {
        if self.is_active {
            let time_ms = now.0.saturating_sub(self.provenance.last_contained_log_timestamp.0);
            self.counters.commits += 1;
            self.counters.commit_time_ms += u64::try_from(time_ms).unwrap_or(0);
        }
    }

    /// Returns `true` if the committed state has an open metadata transaction, which rules out a snapshot.
    pub(super) fn in_transaction(&self) -> bool {
        self.committed.in_transaction()
    }
}

/// Returns the topic that `record` deletes, or removes from the trash. The topic may still exist afterwards:
/// it may have entered the trash, or have been restored from it.
fn deleted_topic(record: &MetadataRecord) -> Option<TopicId> {
    match record {
        MetadataRecord::RemoveTopic(record) => Some(TopicId(record.topic_id)),
        MetadataRecord::Config(record) if record.value.is_none() => {
            ottla_metadata::trash::topic_of_record(record)
        }
        _ => None,
    }
}

/// Returns `true` if `record` elects a leader that is in neither the ISR nor the ELR of `image`, unless a
/// comparison has proven its log complete.
/// Source: Kafka `PartitionRegistration.electionWasClean`.
fn is_unclean_election(image: &MetadataImage, record: &MetadataRecord) -> bool {
    let MetadataRecord::PartitionChange(change) = record else { return false };
    let id = PartitionId { topic_id: TopicId(change.topic_id), partition: change.partition_id };
    let leader = BrokerId(change.leader);
    let Some(before) = image.topics.partition(id) else { return false };
    let recovery_state =
        LeaderRecoveryState::from_value(change.leader_recovery_state).unwrap_or(before.leader_recovery_state);

    leader.0 >= 0
        && recovery_state == LeaderRecoveryState::Recovering
        && !before.isr.contains(&leader)
        && !before.elr.contains(&leader)
}

/// Calls `decide` with the context of a forwarded request that has full access and no quota.
pub(super) fn with_context<R>(
    now: Now,
    seed: u64,
    api_version: i16,
    decide: impl FnOnce(&mut RequestContext<'_>) -> R,
) -> R {
    let mut quota = Unlimited;
    decide(&mut RequestContext {
        now,
        seed,
        api_version,
        is_forwarded: true,
        access: &AllowAll,
        quota: &mut quota,
    })
}

/// State that is being replayed from the log at startup.
struct Loading {
    delta: MetadataDelta,
    provenance: Provenance,
    /// The records of the open transaction.
    open_transaction: Vec<(Provenance, MetadataRecord)>,
    deleted_topics: Vec<TopicId>,
    bytes: u64,
}

impl Loading {
    fn new(image: &MetadataImage) -> Self {
        let delta = MetadataDelta::new(image);
        Self {
            delta,
            provenance: image.provenance,
            open_transaction: Vec::new(),
            deleted_topics: Vec::new(),
            bytes: 0,
        }
    }

    /// Returns the time of the last replayed record, if the metadata log is a copy.
    fn copied_at(&self, disk: &dyn Disk, directories: &Directories) -> Option<Timestamp> {
        let last_written = self.provenance.last_contained_log_timestamp;

        // A tool such as `cp -r` or `scp` keeps no times, and so leaves none of the usual signs. But it has
        // created the directory after the last record in it was written.
        let origin = disk.origin(&directories.metadata.join(CLUSTER_METADATA_DIR));
        let created = origin.and_then(|origin| origin.created_ns).map(|ns| Timestamp(ns / 1_000_000));
        let is_newer_than_records = self.bytes > 0 && created.is_some_and(|created| created > last_written);

        (is_newer_than_records || directories.of_metadata().is_new_copy()).then_some(last_written)
    }

    fn replay(&mut self, batch: LoadedBatch) -> Result<(), BootError> {
        for (offset, record) in batch.records {
            let at = Provenance { last_contained_offset: offset, ..batch.provenance };
            self.delta.replay(at, &record).map_err(|reason| BootError::Replay { offset, reason })?;
            self.deleted_topics.extend(deleted_topic(&record));
            if self.delta.in_transaction() {
                self.open_transaction.push((at, record));
            } else {
                self.open_transaction.clear();
            }
        }

        self.provenance = batch.provenance;
        self.bytes += batch.size;
        Ok(())
    }
}

fn read_bootstrap(disk: &dyn Disk, metadata_dir: &Path) -> Result<BootstrapMetadata, BootError> {
    let path = metadata_dir.join(BOOTSTRAP_CHECKPOINT);
    match read_file(disk, &path, BOOTSTRAP_SIZE_MAX)? {
        Some(bytes) => {
            BootstrapMetadata::decode(&bytes).map_err(|reason| BootError::Bootstrap { path, reason })
        }
        None => Ok(BootstrapMetadata::missing()),
    }
}

/// Translates the node's configuration into that of the quorum's state machine.
fn quorum_config(setup: &NodeSetup, config: &BrokerConfig, directories: &Directories) -> QuorumReplicaConfig {
    let millis = |ms: i32| Duration::from_millis(u64::try_from(ms).unwrap_or(0));

    // A bootstrap server is `host:port`, or `[address]:port` for IPv6. Malformed ones are skipped.
    let server = |server: &String| {
        let (host, port) = server.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        Some((host.to_string(), port.parse().ok()?))
    };

    let quorum = &config.quorum;
    let detection = config.node.failure_detection;
    let defaults = QuorumLimits::default();
    QuorumReplicaConfig {
        cluster_id: directories.cluster_id.clone(),
        local: Voter {
            key: ReplicaKey { id: config.node.id, directory_id: Some(directories.metadata_id()) },
            endpoints: setup.controller_listeners.iter().map(voter_endpoint).collect(),
            kraft_versions: KRAFT_VERSIONS,
        },
        can_become_voter: config.node.roles.controller,
        listener: controller_listener(config),
        bootstrap_servers: quorum.bootstrap_servers.iter().filter_map(server).collect(),
        auto_join: quorum.auto_join,
        limits: QuorumLimits {
            election_timeout: millis(quorum.election_timeout_ms),
            election_backoff_max: millis(quorum.election_backoff_ms_max),
            fetch_timeout: millis(quorum.fetch_timeout_ms),
            request_timeout: millis(quorum.request_timeout_ms),
            retry_backoff: millis(quorum.retry_backoff_ms),
            fetch_bytes_max: quorum.fetch_bytes_max,
            fetch_snapshot_bytes_max: quorum.fetch_snapshot_bytes_max,
            // A follower suspects its leader after 0.7 of the failure detection time, because the election
            // must be over before a broker that has hung with the leader can be fenced.
            suspicion_timeout: if quorum.is_fetch_timeout_fixed {
                None
            } else {
                detection.map(|time| time * 7 / 10)
            },
            fetch_wait_max: if detection.is_some() { SHORT_FETCH_WAIT } else { defaults.fetch_wait_max },
        },
    }
}

/// Returns the name of the listener that controllers use to reach each other.
fn controller_listener(config: &BrokerConfig) -> String {
    config.node.controller_listener_names.first().cloned().unwrap_or_default()
}

/// Returns the voters of `controller.quorum.voters`. The set is empty if that is not configured.
fn static_voters(config: &BrokerConfig) -> VoterSet {
    let listener = controller_listener(config);
    let voter = |voter: &ottla_metadata::config::QuorumVoter| Voter {
        key: ReplicaKey { id: voter.id, directory_id: None },
        endpoints: vec![ottla_replication::quorum::VoterEndpoint {
            listener: listener.clone(),
            host: voter.host.clone(),
            port: voter.port,
        }],
        // The supported versions of a static voter are unknown.
        kraft_versions: (0, 0),
    };
    config.quorum.voters.iter().map(voter).collect()
}
