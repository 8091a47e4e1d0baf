//! Offline recovery of a quorum that has lost its majority for good
//! (docs/design/membership.md#quorum-recovery).
//!
//! The recovery writes one snapshot, which holds the node's metadata and lists the node as the only voter.
//! The next start restarts the log at that snapshot. The lost voters may have committed records that this
//! node lacks, so the snapshot skips every offset, epoch and producer id that those records may have used.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::config::StaticConfig;
use ottla_metadata::controller::{Controller, ControllerConfig};
use ottla_metadata::features::{KRAFT_VERSION_LATEST, MetadataVersion};
use ottla_metadata::image::{MetadataImage, Provenance};
use ottla_metadata::record::MetadataRecord;
use ottla_metadata::snapshot::{self, Snapshot};
use ottla_protocol::messages::Message;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, ProducerId};
use ottla_replication::quorum::{ReplicaKey, Voter, VoterEndpoint, VoterSet};
use ottla_storage::StorageError;
use ottla_storage::io::overlay::OverlayDisk;
use ottla_storage::io::{Disk, EntryKind, OpenMode, replace_file};
use ottla_storage::layout::{CLUSTER_METADATA_DIR, SnapshotName};
use ottla_storage::log_dir::{LogDir, LogDirError, MetaProperties};

use super::controller::with_context;
use super::format::KRAFT_VERSIONS;
use super::metadata_log::{OpenMetadataLogError, StoredMetadata, read_quorum_state, read_stored};
use crate::recovery_gaps::{OFFSET_GAP, PRODUCER_ID_GAP};

/// Number of quorum, leader and partition epochs that are skipped.
const EPOCH_GAP: i32 = 100_000;
/// The first level of `metadata.version` that allows a dynamic quorum. Source: Kafka `KRaftVersion`.
const DYNAMIC_QUORUM_RELEASE: &str = "3.9-IV0";
/// Size of one read of a file that is backed up, in bytes.
const COPY_SIZE: usize = 1 << 20;

/// Error from planning a recovery.
#[derive(Debug, thiserror::Error)]
pub enum QuorumRecoveryError {
    /// The node is running.
    #[error("{path} is locked: stop this node, and all other nodes of the cluster", path = .0.display())]
    Running(PathBuf),
    /// The directory is not formatted, or its node has never received the cluster's metadata.
    #[error("{path} holds no metadata: name the metadata directory of a node that survived", path = .0.display())]
    NoMetadata(PathBuf),
    /// The cluster's `metadata.version` allows only a static quorum.
    #[error("metadata.version is {0}, and replacing the voters needs {DYNAMIC_QUORUM_RELEASE} or later")]
    StaticOnly(MetadataVersion),
    /// `meta.properties` cannot be read.
    #[error(transparent)]
    LogDir(LogDirError),
    /// The metadata log cannot be read.
    #[error(transparent)]
    Log(#[from] OpenMetadataLogError),
}

/// A planned recovery. It holds the lock of the metadata directory.
#[derive(Debug)]
pub struct QuorumRecovery {
    /// The node that becomes the only voter.
    pub node_id: BrokerId,
    /// The voters that it replaces.
    pub former_voters: Vec<BrokerId>,
    /// Epoch of the last record of the node's metadata log.
    pub last_epoch: LeaderEpoch,
    /// End offset of that log (exclusive).
    pub end_offset: Offset,
    /// `true` if the log has had later records, which corruption or a missing file keeps from being replayed.
    pub has_lost_records: bool,
    /// Append time of the last metadata record.
    pub last_change: Timestamp,
    /// Number of topics in the metadata.
    pub topic_count: usize,
    /// The partitions, as `TOPIC-INDEX`, whose electable replicas are all on the other former voters.
    pub stranded_partitions: Vec<String>,
    dir: LogDir,
    name: SnapshotName,
    snapshot: Snapshot,
}

impl QuorumRecovery {
    /// Reads the metadata directory at `path`, and changes nothing. `endpoint` is the node's controller
    /// listener, if it has one; a registration in the metadata takes precedence. Blocks on disk I/O.
    ///
    /// Errors: the node is running, its metadata is missing or unreadable, or the cluster is too old.
    pub fn plan(
        disk: &Arc<dyn Disk>,
        path: &Path,
        config: Arc<StaticConfig>,
        endpoint: Option<VoterEndpoint>,
        now: Now,
    ) -> Result<Self, QuorumRecoveryError> {
        let no_metadata = || QuorumRecoveryError::NoMetadata(path.to_path_buf());
        let log_path = path.join(CLUSTER_METADATA_DIR);
        if disk.list(&log_path).is_err_and(|error| error.is_not_found()) {
            return Err(no_metadata());
        }

        // The lock shows that the node is stopped, and keeps it from starting during the recovery.
        let dir = LogDir::open(Arc::clone(disk), path).map_err(|error| match error {
            LogDirError::Locked(path) => QuorumRecoveryError::Running(path),
            error => QuorumRecoveryError::LogDir(error),
        })?;
        let Some(MetaProperties {
            cluster_id: Some(cluster_id),
            node_id: Some(node_id),
            directory_id: directory_id @ Some(_),
            ..
        }) = dir.meta_properties().cloned()
        else {
            return Err(no_metadata());
        };

        // The log is read through an overlay, so that its recovery changes nothing on the disk.
        let overlay = OverlayDisk::new(Arc::clone(disk)).shared();
        let StoredMetadata { image, end, voters, has_lost_records, .. } =
            read_stored(&overlay, &log_path, now)?;
        let version = image.features.metadata_version.ok_or_else(no_metadata)?;
        if DYNAMIC_QUORUM_RELEASE.parse().is_ok_and(|first: MetadataVersion| version < first) {
            return Err(QuorumRecoveryError::StaticOnly(version));
        }

        // The snapshot's offset and epoch must be above any that the lost voters may have used.
        let (election, static_voters) = read_quorum_state(&**disk, &log_path)?;
        let former_voters = voters.map_or(static_voters, |voters| voters.ids().collect());
        let epoch = election.map_or(end.epoch, |election| election.epoch.max(end.epoch));
        let name =
            SnapshotName { offset: end.offset.plus(OFFSET_GAP), epoch: epoch.0.saturating_add(EPOCH_GAP) };

        // Build the state of the snapshot: all brokers are fenced, and this node is the only voter.
        let lost: Vec<_> = former_voters.iter().copied().filter(|id| *id != node_id).collect();
        let config = ControllerConfig {
            node_id,
            cluster_id,
            static_config: config,
            quorum_node_ids: [node_id].into_iter().collect(),
        };
        let fenced = fence_brokers(config, &image, &lost, now);
        let voter = Voter {
            key: ReplicaKey { id: node_id, directory_id },
            endpoints: registered_endpoints(&image, node_id)
                .unwrap_or_else(|| endpoint.into_iter().collect()),
            kraft_versions: KRAFT_VERSIONS,
        };

        Ok(Self {
            node_id,
            former_voters,
            last_epoch: end.epoch,
            end_offset: end.offset,
            has_lost_records,
            last_change: image.provenance.last_contained_log_timestamp,
            topic_count: image.topics.iter().count(),
            stranded_partitions: stranded_partitions(&fenced, &lost),
            dir,
            name,
            snapshot: Snapshot {
                last_contained_log_timestamp: image.provenance.last_contained_log_timestamp,
                kraft_version: Some(KRAFT_VERSION_LATEST),
                voters: Some([voter].into_iter().collect::<VoterSet>().to_record()),
                records: recovered_records(fenced),
            },
        })
    }

    /// Returns the directory to which [`Self::apply`] copies the metadata log. It is inside the log's
    /// directory, because Kafka does not start with an unknown directory beside the partitions.
    #[must_use]
    pub fn backup_path(&self) -> PathBuf {
        self.dir.path().join(CLUSTER_METADATA_DIR).join(format!("backup-{}", self.end_offset))
    }

    /// Backs up the metadata log, and writes the snapshot. Blocks on disk I/O.
    ///
    /// Errors: the disk failed. The snapshot appears atomically, so the recovery can be repeated.
    pub fn apply(self, now: Timestamp) -> Result<(), StorageError> {
        let disk = &**self.dir.disk();
        let log_path = self.dir.path().join(CLUSTER_METADATA_DIR);

        let backup = self.backup_path();
        disk.create_dir_all(&backup)?;
        for entry in disk.list(&log_path)?.iter().filter(|entry| entry.kind == EntryKind::File) {
            copy_durably(disk, &log_path.join(&entry.name), &backup.join(&entry.name))?;
        }
        disk.sync_dir(&backup)?;
        disk.sync_dir(&log_path)?;

        let bytes = snapshot::encode(&self.snapshot, LeaderEpoch(self.name.epoch), now);
        replace_file(disk, &log_path.join(self.name.to_string()), &bytes)
    }
}

/// Returns `image` after all brokers have been fenced: first those in `lost`, and the recovered node last.
///
/// The order matters, because the last member of an ISR to be fenced stays electable. Without this, the new
/// controller would remove each survivor from the ISRs when it restarts, before the sessions of the lost
/// brokers have expired. Only the lost brokers would then remain electable.
fn fence_brokers(
    config: ControllerConfig,
    image: &MetadataImage,
    lost: &[BrokerId],
    now: Now,
) -> MetadataImage {
    let mut brokers: Vec<_> = image.cluster.unfenced_brokers().collect();
    brokers.sort_by_key(|broker| (broker.id == config.node_id, !lost.contains(&broker.id)));

    // The controller fences a broker whose heartbeat asks for that.
    let mut controller = Controller::new(config, image, now);
    let mut at: Provenance = image.provenance;
    for broker in brokers {
        let request = BrokerHeartbeatRequest {
            broker_id: broker.id.0,
            broker_epoch: broker.epoch.0,
            want_fence: true,
            ..Default::default()
        };
        let version = *BrokerHeartbeatRequest::VERSIONS.end();
        let outcome = with_context(now, 0, version, |context| controller.broker_heartbeat(&request, context));
        for record in &outcome.records {
            at.last_contained_offset = at.last_contained_offset.next();
            controller.replay(at, record).expect("the controller's own records apply to its state");
        }
    }

    controller.image().clone()
}

/// Returns the records of the new snapshot.
///
/// They omit the controllers' registrations, because only a voter or a registered controller can depose a
/// leader (docs/design/security.md#inter-broker-apis). Controllers register again when they start.
fn recovered_records(mut image: MetadataImage) -> Vec<MetadataRecord> {
    image.cluster.controllers.clear();

    // The lost voters may have assigned producer ids and epochs that this node does not know of.
    let next = image.producer_ids.next_producer_id.map_or(0, |next| next.0);
    image.producer_ids.next_producer_id = Some(ProducerId(next.saturating_add(PRODUCER_ID_GAP)));
    let mut records = snapshot::snapshot_records(&image);
    for record in &mut records {
        if let MetadataRecord::Partition(partition) = record {
            partition.leader_epoch = partition.leader_epoch.saturating_add(EPOCH_GAP);
            partition.partition_epoch = partition.partition_epoch.saturating_add(EPOCH_GAP);
        }
    }
    records
}

fn registered_endpoints(image: &MetadataImage, node_id: BrokerId) -> Option<Vec<VoterEndpoint>> {
    let endpoints = image.cluster.controllers.get(&node_id)?.endpoints.iter();
    let endpoints = endpoints.map(|endpoint| VoterEndpoint {
        listener: endpoint.listener.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
    });
    Some(endpoints.collect())
}

/// Returns the names of the partitions whose electable replicas are all in `lost`. Those are the ISR and the
/// ELR, or the last known ELR and the candidates if both are empty.
fn stranded_partitions(image: &MetadataImage, lost: &[BrokerId]) -> Vec<String> {
    let mut names = Vec::new();
    for topic in image.topics.iter() {
        for (index, partition) in &topic.partitions {
            let mut electable: Vec<_> = partition.isr.iter().chain(&partition.elr).collect();
            if electable.is_empty() {
                electable.extend(partition.last_known_elr.iter());
                electable.extend(partition.candidates.members.iter().map(|candidate| &candidate.id));
            }

            if electable.into_iter().all(|id| lost.contains(id)) {
                names.push(format!("{}-{index}", topic.name));
            }
        }
    }
    names
}

/// Copies a file, and syncs the copy.
pub(super) fn copy_durably(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), StorageError> {
    let from = disk.open(from, OpenMode::ReadOnly)?;
    let to = disk.open(to, OpenMode::Truncate)?;
    let mut buffer = vec![0; COPY_SIZE];
    let mut position = 0;

    loop {
        let size = from.read_at(&mut buffer, position)?;
        if size == 0 {
            return to.sync_data();
        }
        to.write_at(&[IoSlice::new(&buffer[..size])], position)?;
        position += size as u64;
    }
}
