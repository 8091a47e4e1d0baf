//! The metadata log together with the controller: records are decided, appended, and replayed into the next state.
//!
//! Two states are kept: the controller's, which has everything that was appended, and the committed one, which images
//! are made from. A record reaches the second when the high watermark has passed it.
//!
//! The controller is active on the leader of the quorum, where it decides. Elsewhere only the committed state goes on, with
//! what is fetched; a new leader's controller begins with it and with all that is in the log behind it.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::api_error::ApiError;
use ottla_metadata::bootstrap::BootstrapMetadata;
use ottla_metadata::config::{BrokerConfig, ConfigLayers};
use ottla_metadata::controller::{
    AllowAll, Controller, ControllerConfig, Outcome, RequestContext, Unlimited,
};
use ottla_metadata::delta::{DeltaError, MetadataChanges, MetadataDelta};
use ottla_metadata::features::supported_features;
use ottla_metadata::image::{MetadataImage, Provenance};
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use ottla_protocol::random::Random;
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{BrokerId, DirectoryId, Offset};
use ottla_replication::quorum::{QuorumConfig, QuorumLimits, ReplicaKey, Voter, VoterSet};
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, read_file};
use ottla_storage::layout::BOOTSTRAP_CHECKPOINT;

use super::boot::{BootError, Directories, Identity, NodeSetup, voter_endpoint};
use super::format::KRAFT_VERSIONS;
use super::registration;
use crate::quorum_host::{Appended, LoadedBatch, QuorumError, QuorumHost, QuorumOptions, TooLarge};

/// A `bootstrap.checkpoint` holds feature levels and credentials.
const BOOTSTRAP_SIZE_MAX: u64 = 64 << 20;
/// How long a broker's former life cannot have lived on: longer than any session.
const LONGER_THAN_ANY_SESSION: Duration = Duration::from_secs(1 << 30);

/// Records that were appended and are not yet committed.
#[derive(Debug)]
struct Uncommitted {
    records: Vec<MetadataRecord>,
    appended: Appended,
}

impl From<LoadedBatch> for Uncommitted {
    fn from(batch: LoadedBatch) -> Self {
        let LoadedBatch { records, provenance, size } = batch;
        let base_offset = records.first().map_or(provenance.last_contained_offset, |(offset, _)| *offset);
        let appended = Appended { base_offset, provenance, size };
        Self { records: records.into_iter().map(|(_, record)| record).collect(), appended }
    }
}

impl Uncommitted {
    /// The records, each with its place.
    fn placed(&self) -> impl Iterator<Item = (Provenance, &MetadataRecord)> {
        let Appended { base_offset, provenance, .. } = self.appended;
        let place = move |at| Provenance { last_contained_offset: base_offset.plus(at), ..provenance };
        (0..).map(place).zip(&self.records)
    }
}

/// A record that does not fit the state before it.
#[derive(Debug, thiserror::Error)]
#[error("cannot replay the metadata log at offset {offset}: {reason}")]
pub struct ReplayFailure {
    /// Offset of the record.
    offset: Offset,
    /// What is wrong.
    reason: DeltaError,
}

/// Why a new leader's controller cannot begin.
#[derive(Debug, thiserror::Error)]
pub enum TakeOfficeError {
    /// The log holds what this program cannot go on from.
    #[error(transparent)]
    Replay(#[from] ReplayFailure),
    /// The first records of a cluster do not fit a batch.
    #[error("cannot append to the metadata log: {0}")]
    TooLarge(String),
}

impl From<TooLarge> for TakeOfficeError {
    fn from(error: TooLarge) -> Self {
        Self::TooLarge(error.to_string())
    }
}

/// What became committed.
#[derive(Debug)]
pub(super) struct Committed {
    /// The state behind the last committed record.
    pub(super) image: MetadataImage,
    /// How it differs from the committed state before.
    pub(super) changes: MetadataChanges,
    /// Size of the committed records in bytes.
    pub(super) bytes: u64,
}

/// The metadata log with the controller on it.
#[derive(Debug)]
pub(super) struct ControlPlane {
    pub(super) quorum: QuorumHost,
    /// Decides, if [it is active](Self::is_active); else it is what it was last.
    pub(super) controller: Controller,
    controller_config: ControllerConfig,
    is_active: bool,
    /// What a new cluster begins with.
    bootstrap: BootstrapMetadata,
    committed: MetadataDelta,
    /// The committed records of a metadata transaction that is open: a new controller must know them.
    open_transaction: Vec<(Provenance, MetadataRecord)>,
    /// The last committed record.
    provenance: Provenance,
    uncommitted: VecDeque<Uncommitted>,
    /// Size in bytes of what lies behind the newest snapshot when the node starts.
    behind_snapshot: u64,
}

impl ControlPlane {
    /// Opens the metadata log, and replays the newest snapshot and all behind it.
    pub(super) fn open(
        disk: &Arc<dyn Disk>,
        setup: &NodeSetup,
        config: &BrokerConfig,
        directories: &Directories,
        now: Now,
        random: &mut Random,
    ) -> Result<Self, BootError> {
        let options = QuorumOptions {
            log_dir: directories.metadata.clone(),
            quorum: quorum_config(setup, config, directories),
            static_voters: static_voters(config),
            config: config.metadata_log,
            seed: random.next_u64(),
        };
        let (mut quorum, image) = QuorumHost::open(Arc::clone(disk), options, now)?;
        let mut loading = Loading::new(&image);
        let end = image.provenance.last_contained_offset.next();
        quorum.load(end, |batch| loading.replay(batch))?;
        let mut uncommitted = VecDeque::new();
        if !quorum.is_only_voter() {
            // What lies behind the snapshot is committed when a leader says so, and may yet be cut off.
            loading = Loading::new(&image);
            quorum.read_again(end, |batch| uncommitted.push_back(Uncommitted::from(batch)))?;
        }
        let controller_config = ControllerConfig {
            node_id: config.node.id,
            cluster_id: directories.cluster_id.clone(),
            static_config: Arc::clone(&setup.static_config),
            quorum_node_ids: quorum.quorum().membership().voters().ids().collect(),
        };
        let controller = Controller::new(controller_config.clone(), &loading.delta.apply(), now);
        let Loading { delta: committed, provenance, bytes: behind_snapshot, open_transaction } = loading;
        Ok(Self {
            quorum,
            controller,
            controller_config,
            is_active: false,
            bootstrap: read_bootstrap(&**disk, &directories.metadata)?,
            committed,
            open_transaction,
            provenance,
            uncommitted,
            behind_snapshot,
        })
    }

    /// Whether this node is the active controller.
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether brokers beside this node's are registered.
    pub(super) fn knows_other_brokers(&self, own: BrokerId) -> bool {
        self.committed.latest().cluster.brokers.keys().any(|id| *id != own)
    }

    /// Takes part in the quorum.
    pub(super) fn start(&mut self, now: Now) -> Result<(), QuorumError> {
        self.quorum.start(now)
    }

    /// This node leads the quorum: its controller knows everything that is in the log, and decides from now on. It writes the
    /// first records of a new cluster, or ends the transaction that a former controller left open.
    pub(super) fn take_office(&mut self, now: Now) -> Result<(), TakeOfficeError> {
        self.controller_config.quorum_node_ids = self.quorum.quorum().membership().voters().ids().collect();
        self.controller = self.successor(now)?;
        self.is_active = true;
        self.append(self.controller.activate(&self.bootstrap), now.wall)?;
        Ok(())
    }

    /// Another node leads the quorum, or nobody: what was appended and not written never was. `end` is the end of the log.
    pub(super) fn leave_office(&mut self, end: Offset) {
        self.is_active = false;
        self.cut(end);
    }

    /// A controller that knows everything that is in the log.
    fn successor(&self, now: Now) -> Result<Controller, ReplayFailure> {
        let mut controller = Controller::new(self.controller_config.clone(), &self.committed.apply(), now);
        let committed = self.open_transaction.iter().map(|(at, record)| (*at, record));
        for (at, record) in committed.chain(self.uncommitted.iter().flat_map(Uncommitted::placed)) {
            let offset = at.last_contained_offset;
            controller.replay(at, record).map_err(|reason| ReplayFailure { offset, reason })?;
        }
        controller.begin_sessions(now.mono);
        if let Some((predecessor, heard_at)) = self.quorum.quorum().last_heard() {
            controller.count_silence(predecessor, heard_at, now.mono);
        }
        Ok(controller)
    }

    /// The leader's next batch is in the log.
    pub(super) fn fetched(&mut self, batch: LoadedBatch) {
        self.uncommitted.push_back(batch.into());
    }

    /// What lies behind `end` is gone from the log, or never got there.
    pub(super) fn cut(&mut self, end: Offset) {
        self.uncommitted.retain(|uncommitted| uncommitted.appended.provenance.last_contained_offset < end);
    }

    /// The log begins anew with this state.
    pub(super) fn reload(&mut self, image: MetadataImage, published: &MetadataImage) -> Committed {
        self.uncommitted.clear();
        self.open_transaction.clear();
        self.committed = MetadataDelta::new(&image);
        self.provenance = image.provenance;
        let changes = MetadataChanges::between(published, &image);
        Committed { image, changes, bytes: 0 }
    }

    /// The layers of this node's configuration under an image.
    pub(super) fn layers(&self, image: &MetadataImage) -> ConfigLayers {
        let ControllerConfig { static_config, node_id, .. } = &self.controller_config;
        ConfigLayers::new(Arc::clone(static_config), &image.configs, *node_id)
    }

    /// Registers this life of the controller, where the metadata version knows registrations.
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

    /// Registers this life of the broker, fenced. Its epoch.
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
        // Whoever registered this id before is gone: we hold the lock on its directories.
        let asked = Now { mono: now.mono + LONGER_THAN_ANY_SESSION, ..now };
        let outcome = with_context(asked, 0, *BrokerRegistrationRequest::VERSIONS.end(), |context| {
            self.controller.register_broker(&request, self.quorum.next_offset(), context)
        });
        let (response, _) = self.append(outcome, now.wall)?;
        let code = ErrorCode::from(response.error_code);
        if code != ErrorCode::NONE {
            return Err(BootError::Registration(ApiError::from(code)));
        }
        self.controller.broker_registered(identity.node_id, now.mono);
        Ok(response.broker_epoch)
    }

    /// Errors: the cluster uses a feature at a level that this program does not support.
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

    /// The state with everything that was appended. From here on it counts as committed: it will be, before anything
    /// that is appended later.
    pub(super) fn adopt(&mut self) -> MetadataImage {
        let mut image = self.controller.image().clone();
        if let Some(last) = self.uncommitted.back() {
            self.provenance = last.appended.provenance;
        }
        image.provenance = self.provenance;
        self.behind_snapshot +=
            self.uncommitted.iter().map(|uncommitted| uncommitted.appended.size).sum::<u64>();
        self.uncommitted.clear();
        self.open_transaction.clear();
        self.committed = MetadataDelta::new(&image);
        image
    }

    /// The state that is known to be committed.
    pub(super) fn committed_image(&self) -> MetadataImage {
        let mut image = self.committed.apply();
        image.provenance = self.provenance;
        image
    }

    /// Size in bytes of what lies behind the newest snapshot when the node starts: it counts towards the next one, so
    /// that a node which is started often does not let its log grow without end.
    pub(super) fn behind_snapshot(&self) -> u64 {
        self.behind_snapshot
    }

    /// Appends the records of a decision and replays them into the controller. The response, and the offset below which
    /// all must be committed before it may leave: everything that the decision may have seen.
    ///
    /// Errors: the records must not be torn apart, and do not fit one batch. Nothing is appended then.
    pub(super) fn append<R>(&mut self, outcome: Outcome<R>, now: Timestamp) -> Result<(R, Offset), TooLarge> {
        let Outcome { records, response, atomic } = outcome;
        if !records.is_empty() {
            let version = self.controller.metadata_version();
            let sizes = if atomic { vec![records.len()] } else { QuorumHost::pieces(&records, version) };
            let mut rest = records;
            for size in sizes {
                let after = rest.split_off(size);
                self.append_piece(std::mem::replace(&mut rest, after), now)?;
            }
        }
        Ok((response, self.quorum.next_offset()))
    }

    fn append_piece(&mut self, records: Vec<MetadataRecord>, now: Timestamp) -> Result<(), TooLarge> {
        let appended = self.quorum.append(&records, self.controller.metadata_version(), now)?;
        let uncommitted = Uncommitted { records, appended };
        for (at, record) in uncommitted.placed() {
            let replayed = self.controller.replay(at, record);
            replayed.unwrap_or_else(|error| {
                panic!("the controller's own record at {at:?} does not fit: {error}")
            });
        }
        self.uncommitted.push_back(uncommitted);
        Ok(())
    }

    /// Writes what was appended to the log, as far as it may be now.
    ///
    /// Errors: the disk failed. If it is full, or the like, what was not written is taken back, as if it had never been decided: the
    /// log goes on when there is room again.
    pub(super) fn write(&mut self, now: Now) -> Result<(), StorageError> {
        let written = self.quorum.maybe_write(now);
        if written.as_ref().is_err_and(StorageError::is_passing) {
            self.quorum.discard_pending(now);
            self.cut(self.quorum.next_offset());
            self.controller = self.successor(now).expect("the controller has replayed it all before");
        }
        written
    }

    /// Takes over into the committed state what the high watermark has passed since the last call.
    ///
    /// Errors: a record of another leader that does not fit.
    pub(super) fn commit(&mut self) -> Result<Option<Committed>, ReplayFailure> {
        let high_watermark = self.quorum.high_watermark();
        let mut bytes = 0;
        while let Some(next) = self
            .uncommitted
            .pop_front_if(|next| next.appended.provenance.last_contained_offset < high_watermark)
        {
            for (at, record) in next.placed() {
                let offset = at.last_contained_offset;
                self.committed.replay(at, record).map_err(|reason| ReplayFailure { offset, reason })?;
                if self.committed.in_transaction() {
                    self.open_transaction.push((at, record.clone()));
                } else {
                    self.open_transaction.clear();
                }
            }
            self.provenance = next.appended.provenance;
            bytes += next.appended.size;
        }
        if bytes == 0 {
            return Ok(None);
        }
        let mut image = self.committed.apply();
        image.provenance = self.provenance;
        let changes = self.committed.changes().clone();
        self.committed = self.committed.next();
        Ok(Some(Committed { image, changes, bytes }))
    }

    /// Whether a metadata transaction is open in the committed state: no snapshot may be taken then.
    pub(super) fn in_transaction(&self) -> bool {
        self.committed.in_transaction()
    }
}

/// Calls `decide` with the context of a request that comes through this broker. Everybody may do everything.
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

/// The log on its way into the state at start.
struct Loading {
    delta: MetadataDelta,
    provenance: Provenance,
    /// The records of a transaction that has not ended.
    open_transaction: Vec<(Provenance, MetadataRecord)>,
    bytes: u64,
}

impl Loading {
    fn new(image: &MetadataImage) -> Self {
        let delta = MetadataDelta::new(image);
        Self { delta, provenance: image.provenance, open_transaction: Vec::new(), bytes: 0 }
    }

    fn replay(&mut self, batch: LoadedBatch) -> Result<(), BootError> {
        for (offset, record) in batch.records {
            let at = Provenance { last_contained_offset: offset, ..batch.provenance };
            self.delta.replay(at, &record).map_err(|reason| BootError::Replay { offset, reason })?;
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

fn quorum_config(setup: &NodeSetup, config: &BrokerConfig, directories: &Directories) -> QuorumConfig {
    let millis = |ms: i32| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
    let server = |server: &String| {
        let (host, port) = server.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        Some((host.to_string(), port.parse().ok()?))
    };
    let quorum = &config.quorum;
    QuorumConfig {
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
            ..QuorumLimits::default()
        },
    }
}

/// The listener by which controllers reach each other.
fn controller_listener(config: &BrokerConfig) -> String {
    config.node.controller_listener_names.first().cloned().unwrap_or_default()
}

fn static_voters(config: &BrokerConfig) -> VoterSet {
    let listener = controller_listener(config);
    let voter = |voter: &ottla_metadata::config::QuorumVoter| Voter {
        key: ReplicaKey { id: voter.id, directory_id: None },
        endpoints: vec![ottla_replication::quorum::VoterEndpoint {
            listener: listener.clone(),
            host: voter.host.clone(),
            port: voter.port,
        }],
        // What a static voter supports is not known.
        kraft_versions: (0, 0),
    };
    config.quorum.voters.iter().map(voter).collect()
}
