//! Opening the metadata log: recovery, the newest snapshot, the voter set, and the batches after the
//! snapshot.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::config::{MetadataLogConfig, ScrubberConfig};
use ottla_metadata::image::{MetadataImage, Provenance};
use ottla_metadata::record::MetadataRecord;
use ottla_metadata::snapshot::{Snapshot, image_of};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::record::{BatchView, batches};
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};
use ottla_replication::quorum::{
    ControlRecord, ElectionState, ElectionStateError, EpochStart, FormerLog, KRaftVersion, LogState,
    OffsetAndEpoch, Quorum, QuorumReplicaConfig, VoterSet,
};
use ottla_storage::StorageError;
use ottla_storage::config::{CleanupPolicy, LogConfig};
use ottla_storage::io::{Disk, read_exact_at, read_file};
use ottla_storage::layout::{BOOTSTRAP_CHECKPOINT, CLUSTER_METADATA_DIR, QUORUM_STATE, SnapshotName};
use ottla_storage::log::{Log, OpenContext, ReadError, ReadRequest};
use ottla_storage::proof::Superseded;
use ottla_storage::recovery::{OnCorruption, OpenError, RecoveryReport};

use super::batch::{self, BatchContent, MetadataReadError};
use super::committed::CommittedFile;
use super::follower::membership_of;
use super::inspection::Inspection;
use super::messages::InboundRequests;
use super::snapshots::{BOOTSTRAP_SNAPSHOT, Snapshots, offset_and_epoch};
use super::tail::Tail;
use super::verification::Schedule;
use super::{MetadataLog, Persisting};

/// Maximum size of `quorum-state` in bytes. A real file has about a hundred.
const QUORUM_STATE_SIZE_MAX: u64 = 1 << 20;
/// Size of one read of the log, in bytes.
const READ_SIZE: u32 = 1 << 20;

/// Options for opening the metadata log.
#[derive(Clone, Debug)]
pub(crate) struct MetadataLogOptions {
    /// `metadata.log.dir`.
    pub(crate) log_dir: PathBuf,
    /// This node's replica identity and quorum timeouts.
    pub(crate) quorum: QuorumReplicaConfig,
    /// `controller.quorum.voters`; empty with a dynamic quorum.
    pub(crate) static_voters: VoterSet,
    /// Segment, snapshot and retention limits.
    pub(crate) config: MetadataLogConfig,
    /// The settings of the background verification.
    pub(crate) scrubber: ScrubberConfig,
    /// Seed of the segment roll jitter and the election timeouts.
    pub(crate) seed: u64,
}

/// Error from opening the metadata log.
#[derive(Debug, thiserror::Error)]
pub enum OpenMetadataLogError {
    /// The log cannot be recovered.
    #[error(transparent)]
    Log(#[from] OpenError),
    /// The log or a snapshot cannot be read.
    #[error(transparent)]
    Read(#[from] MetadataReadError),
    /// `quorum-state` cannot be read.
    #[error("{path}: {reason}", path = path.display())]
    QuorumState {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: ElectionStateError,
    },
    /// The log starts above offset 0, and no snapshot covers the missing records.
    #[error("the metadata log in {dir} begins at offset {log_start_offset}, and no snapshot covers the records before it", dir = dir.display())]
    NoSnapshot {
        /// The log's directory.
        dir: PathBuf,
        /// The log start offset.
        log_start_offset: Offset,
    },
    /// The log of the only voter lacks committed records.
    #[error(
        "the metadata log is missing records: {dir} ends at offset {end}, but they were committed up to offset \
         {committed}, so its files were deleted or replaced. Put them back. If they are lost, `ottla storage recover-quorum` \
         continues with the older metadata of a remaining snapshot or of a backup (docs/guide/backups.md)",
        dir = dir.display()
    )]
    LostRecords {
        /// The log's directory.
        dir: PathBuf,
        /// The end of the log and its snapshots.
        end: Offset,
        /// The end of the committed records.
        committed: Offset,
    },
    /// The log of the only voter is corrupt, and no snapshot covers the corruption.
    #[error(
        "{0}, and there is no other voter to repair it from. Nothing was changed. Replace the file with an intact \
         copy. Without one, `ottla storage recover-quorum` continues with the metadata before the corruption \
         (docs/guide/self-healing.md)"
    )]
    Corrupt(String),
    /// A majority of the configured voters may lack the records that the previous voters have committed.
    #[error(
        "controller.quorum.voters has the nodes {configured:?}, but this node has run with the voters {previous:?}, \
         and the new ones could elect a leader without its metadata. Set the previous value again, and empty the data \
         directories of the added nodes. Then upgrade kraft.version, and change the voters with `ottla cluster \
         quorum` (docs/guide/backups.md)"
    )]
    VotersChanged {
        /// The ids in `quorum-state`.
        previous: Vec<i32>,
        /// The ids in `controller.quorum.voters`.
        configured: Vec<i32>,
    },
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A decoded batch to be replayed into the image. For a control batch, `records` is empty.
#[derive(Debug, PartialEq)]
pub(crate) struct LoadedBatch {
    /// The records, each with its offset.
    pub(crate) records: Vec<(Offset, MetadataRecord)>,
    /// Offset of the batch's last record, its epoch and its append time.
    pub(crate) provenance: Provenance,
    /// Size of the batch in bytes.
    pub(crate) size: u64,
}

impl MetadataLog {
    /// Opens, recovers or creates the log, and returns it with the image of its newest snapshot. The caller
    /// replays the remaining records with [`Self::load`].
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        options: MetadataLogOptions,
        now: Now,
    ) -> Result<(Self, MetadataImage), OpenMetadataLogError> {
        let dir = options.log_dir.join(CLUSTER_METADATA_DIR);
        if disk.list(&dir).is_err() {
            disk.create_dir_all(&dir)?;
            disk.sync_dir(&options.log_dir)?;
        }

        // Both hold SCRAM keys, so only their owner may read them.
        disk.make_private(&dir);
        disk.make_private(&options.log_dir.join(BOOTSTRAP_CHECKPOINT));

        let directory_id = options.quorum.local.key.directory_id.unwrap_or_default();
        let committed = CommittedFile::read(&*disk, &options.log_dir, directory_id)?;
        let (durable, current_voters) = read_quorum_state(&*disk, &dir)?;
        let static_voters = static_voters(&options, &current_voters);

        // Corrupt files are dealt with before the log is opened, which would reject them.
        let quorum_epoch = durable.as_ref().map_or(LeaderEpoch(0), |state| state.epoch);
        let inspection = Inspection::run(&disk, &dir, committed.end(), quorum_epoch)?;
        let former_log =
            reduce_to_intact(&inspection, committed.synced_end(), &dir, &options.quorum, &static_voters)?;
        let is_shortened = former_log.is_some() || inspection.has_recorded_end();
        let mut shortened_by = inspection.corruption();
        if shortened_by.is_none() && is_shortened {
            shortened_by = Some("records were missing".into());
        }

        let Inspection { mut snapshots, mut snapshot, recorded_voters, .. } = inspection;
        let newest = snapshots.newest();

        // The records of the bootstrap snapshot are not committed, so they must stay out of the image.
        let bootstrap_records = match &mut snapshot {
            Some(snapshot) if newest == Some(BOOTSTRAP_SNAPSHOT) => std::mem::take(&mut snapshot.records),
            _ => Vec::new(),
        };

        let (mut log, report) = open_log(&disk, &dir, &options, newest, now)?;
        if let Some(torn) = &report.torn_tail {
            tracing::warn!(size = torn.size, reason = %torn.reason, "truncated a torn batch from the metadata log");
        }

        // The snapshot and the log must fit together without a gap.
        start_at_snapshot(&mut log, newest, now)?;
        if log.log_start_offset() > newest.map_or(Offset::ZERO, |name| name.offset) {
            return Err(OpenMetadataLogError::NoSnapshot { dir, log_start_offset: log.log_start_offset() });
        }
        snapshots.drop_before(log.log_start_offset())?;

        let image = match (&snapshot, newest) {
            (Some(snapshot), Some(name)) => snapshot_image(snapshot, name, &snapshots.path(name))?,
            _ => MetadataImage::default(),
        };

        let state = log_state(&log, &snapshots);
        let next_offset = state.end_offset();
        let listener = options.quorum.listener.as_str().into();
        let mismatches = crate::cluster_id::MismatchLog::new(options.quorum.cluster_id.clone());
        let request_timeout = options.quorum.limits.request_timeout;

        let mut quorum = Quorum::new(options.quorum, static_voters, durable, state, options.seed);
        quorum.load_committed(committed.end());
        if let Some(former_log) = former_log {
            quorum.load_former_log(former_log);
        }
        if let (Some(snapshot), Some(name)) = (&snapshot, newest) {
            load_snapshot_membership(&mut quorum, snapshot, name);
        }

        let metadata_log = Self {
            disk,
            dir,
            log,
            quorum,
            snapshots,
            committed,
            history: Default::default(),
            tail: Tail::default(),
            verification: Schedule::new(options.scrubber, now.mono),
            repair: None,
            repair_count: 0,
            shortened_by,
            recorded_voters: recorded_voters.map(|(_, voters)| voters).unwrap_or_default(),
            previous_voters: current_voters,
            bootstrap_records,
            unrecorded_deletions: Vec::new(),
            config: options.config,
            pending: VecDeque::new(),
            next_offset,
            is_syncing: false,
            is_snapshotting: false,
            snapshot_fetches_started: 0,
            persisting: Persisting::default(),
            deferred_effect: None,
            sync_retry_at: None,
            snapshot_due: None,
            receiving: None,
            received: None,
            inbound: InboundRequests::default(),
            listener,
            request_timeout,
            destinations: Default::default(),
            mismatches,
            jobs: VecDeque::new(),
            events: VecDeque::new(),
        };
        Ok((metadata_log, image))
    }

    /// Checks that a static quorum has gained or lost at most one voter since the last run, so that any two
    /// of its majorities overlap (Ongaro, 4.1). Call it after [`Self::load`].
    pub(crate) fn check_static_voters(&self) -> Result<(), OpenMetadataLogError> {
        let membership = self.quorum.membership();
        let configured: BTreeSet<_> = membership.voters().ids().map(|id| id.0).collect();
        let previous: BTreeSet<_> = self.previous_voters.iter().map(|id| id.0).collect();
        let was_voter = previous.contains(&self.quorum.local().key.id.0) && self.next_offset > Offset::ZERO;
        let is_static = membership.kraft_version() == KRaftVersion::Static && !configured.is_empty();

        // A change to a single voter is never allowed, because that voter would commit alone, whatever the
        // others do.
        let changes_max = usize::from(configured.len() > 1);
        if was_voter && is_static && configured.symmetric_difference(&previous).count() > changes_max {
            let previous = previous.into_iter().collect();
            let configured = configured.into_iter().collect();
            return Err(OpenMetadataLogError::VotersChanged { previous, configured });
        }
        Ok(())
    }

    /// Removes and returns the metadata records of the [bootstrap snapshot](BOOTSTRAP_SNAPSHOT), if that was
    /// the newest snapshot when the log was opened.
    pub(crate) fn take_bootstrap_records(&mut self) -> Vec<MetadataRecord> {
        std::mem::take(&mut self.bootstrap_records)
    }

    /// Reads the log from `offset` and passes each batch to `replay` in order. Voter sets in the log take
    /// effect.
    pub(crate) fn load<E: From<MetadataReadError>>(
        &mut self,
        offset: Offset,
        mut replay: impl FnMut(LoadedBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        self.for_each_batch(offset, |metadata_log, batch, path| {
            // The quorum needs the control records only before it starts; afterwards it tracks them itself.
            let mut control = Vec::new();
            let loaded =
                metadata_log.read_batch(batch, path, |offset, record| control.push((offset, record)))?;

            metadata_log.tail.append(&Bytes::copy_from_slice(batch.bytes()));
            for (offset, record) in &control {
                metadata_log.quorum.load_control(*offset, record);
            }

            let next = loaded.provenance.last_contained_offset.next();
            replay(loaded).map(|()| next)
        })
    }

    /// Like [`Self::load`], but does not pass control records to the quorum.
    pub(crate) fn read_again(
        &mut self,
        offset: Offset,
        mut replay: impl FnMut(LoadedBatch),
    ) -> Result<(), MetadataReadError> {
        self.for_each_batch(offset, |metadata_log, batch, path| {
            let loaded = metadata_log.read_batch(batch, path, |_, _| {})?;
            let next = loaded.provenance.last_contained_offset.next();
            replay(loaded);
            Ok(next)
        })
    }

    /// Passes every batch from `offset` on, with its file, to `visit`, which returns the next offset.
    fn for_each_batch<E: From<MetadataReadError>>(
        &mut self,
        offset: Offset,
        mut visit: impl FnMut(&mut Self, &BatchView<'_>, &Path) -> Result<Offset, E>,
    ) -> Result<(), E> {
        let mut offset = offset;
        let end = self.log.log_end_offset();
        let mut bytes = Vec::new();

        while offset < end {
            let request = ReadRequest { offset, upper_bound: end, max_bytes: READ_SIZE, min_one_batch: true };
            let path = self.read_into(&request, &mut bytes)?;

            let before = offset;
            // A partial batch at the end of the chunk is read again with the next chunk.
            for batch in batches(&bytes).map_while(Result::ok) {
                offset = visit(self, &batch, &path)?;
            }
            if offset == before {
                let reason = "incomplete batch".to_string();
                return Err(MetadataReadError::Corrupt { path, offset, reason }.into());
            }
        }
        Ok(())
    }

    /// Reads batches into `bytes`; the last may be partial. Returns the path of their segment.
    pub(super) fn read_into(
        &mut self,
        request: &ReadRequest,
        bytes: &mut Vec<u8>,
    ) -> Result<PathBuf, MetadataReadError> {
        let offset = request.offset;
        let corrupt = |reason: String| MetadataReadError::Corrupt { path: self.dir.clone(), offset, reason };
        let region = match self.log.read(request) {
            Ok(Some(region)) => region,
            Ok(None) => return Err(corrupt("no data at this offset".into())),
            Err(ReadError::Storage(error)) => return Err(error.into()),
            Err(error @ ReadError::OffsetOutOfRange { .. }) => return Err(corrupt(error.to_string())),
        };

        bytes.resize(region.size as usize, 0);
        read_exact_at(&*region.file, bytes, region.position)?;
        Ok(region.file.path().to_path_buf())
    }

    /// Decodes a batch. Control records are passed to `control`.
    pub(super) fn read_batch(
        &self,
        batch: &BatchView<'_>,
        path: &Path,
        mut control: impl FnMut(Offset, ControlRecord),
    ) -> Result<LoadedBatch, MetadataReadError> {
        let header = *batch.header();
        let records = match batch::content(batch, path)? {
            BatchContent::Data(records) => records,
            BatchContent::Control(records) => {
                for (record, at) in records.into_iter().zip(0..) {
                    control(header.base_offset.plus(at), record);
                }
                Vec::new()
            }
        };

        let provenance = Provenance {
            last_contained_offset: header.base_offset.plus(i64::from(header.last_offset_delta)),
            last_contained_epoch: header.leader_epoch,
            last_contained_log_timestamp: header.max_timestamp,
        };
        Ok(LoadedBatch { records, provenance, size: header.size_bytes as u64 })
    }
}

/// Reduces the log in `dir` to the part that can be replayed. If it has lost records and must fetch them
/// again, returns its former end, its voters and the salvaged batches.
///
/// Errors: records are lost, and no other voter can have them. Nothing is changed then, so that an operator
/// can put files back.
fn reduce_to_intact(
    inspection: &Inspection,
    synced: OffsetAndEpoch,
    dir: &Path,
    config: &QuorumReplicaConfig,
    static_voters: &VoterSet,
) -> Result<Option<FormerLog>, OpenMetadataLogError> {
    // Lost records can be fetched again only if there is another controller to fetch them from.
    let voters = inspection.voters().map_or_else(|| static_voters.clone(), |(_, voters)| voters);
    let knows_controllers = voters.count() > 0 || !config.bootstrap_servers.is_empty();
    let has_source = knows_controllers && !voters.is_only_voter(config.local.key);

    let end = inspection.kept_end().offset;
    let lost_end = inspection.lost_end();
    if !has_source && (lost_end.is_some() || inspection.has_lost_bootstrap()) {
        let committed = lost_end.map_or(end, |lost| lost.offset);
        return Err(match inspection.corruption() {
            Some(corruption) => OpenMetadataLogError::Corrupt(corruption),
            None => OpenMetadataLogError::LostRecords { dir: dir.to_path_buf(), end, committed },
        });
    }

    // An invalid last batch above the committed end may have been acknowledged to a leader, so a replica with
    // other voters records it as lost. For the only voter it is a torn write, because that voter records each
    // commit before it responds.
    inspection.keep_copies();
    let former_log = if has_source { inspection.record_former_log(synced)? } else { None };
    inspection.reduce()?;

    if let Some(former_log) = &former_log {
        tracing::warn!(
            %end,
            former_end = %former_log.end.offset,
            cause = inspection.corruption(),
            "the metadata log has lost records; this node cannot lead until it has fetched them again"
        );
    }
    Ok(former_log)
}

/// Opens and recovers the segments of the log. The log's own retention is off, because only a snapshot may
/// replace records.
fn open_log(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    options: &MetadataLogOptions,
    newest: Option<SnapshotName>,
    now: Now,
) -> Result<(Log, RecoveryReport), OpenMetadataLogError> {
    let config = LogConfig {
        segment_bytes: u32::try_from(options.config.segment_bytes).unwrap_or(u32::MAX >> 1),
        segment_ms: options.config.segment_ms,
        retention_ms: None,
        retention_bytes: None,
        cleanup_policy: CleanupPolicy { delete: true, compact: false },
        ..LogConfig::default()
    };

    let context = OpenContext {
        topic_id: Some(TopicId::METADATA),
        // A snapshot covers only synced records, and the log after it is read in full anyway.
        recovery_point: newest.map_or(Offset::ZERO, |name| name.offset),
        former_end: None,
        log_start_offset: Offset::ZERO,
        was_compacted: false,
        had_clean_shutdown: false,
        may_have_lost_writes: true,
        leader_epoch_max: None,
        on_corruption: OnCorruption::Fail,
        journaled: None,
        now,
        seed: options.seed,
    };
    Ok(Log::open(Arc::clone(disk), dir, Arc::new(config), &context)?)
}

/// Restarts the log at the end of the newest snapshot if that snapshot is ahead of the log.
/// Source: Kafka `KafkaRaftLog.truncateToLatestSnapshot`.
fn start_at_snapshot(log: &mut Log, newest: Option<SnapshotName>, now: Now) -> Result<(), StorageError> {
    let Some(name) = newest else { return Ok(()) };
    let latest_epoch = log.latest_epoch().map_or(0, |epoch| epoch.0);
    let is_beyond =
        name.epoch > latest_epoch || (name.epoch == latest_epoch && name.offset > log.log_end_offset());
    if is_beyond {
        // The files now have `.deleted` names, and are removed the next time the log is opened.
        let _ = log.restart(&Superseded::by_snapshot(name), now.wall)?;
    }
    Ok(())
}

/// Returns the quorum's view of the opened log.
fn log_state(log: &Log, snapshots: &Snapshots) -> LogState {
    let epochs = log.leader_epochs().iter();
    let epochs = epochs.map(|entry| EpochStart { epoch: entry.epoch, start_offset: entry.start_offset });
    let snapshots = snapshots.iter().map(|(name, file)| (offset_and_epoch(name), file.size));
    LogState::new((log.log_start_offset(), log.log_end_offset()), epochs.collect(), snapshots.collect_map())
}

/// Returns the election state in `quorum-state`, and the voters that it lists for a static quorum.
pub(crate) fn read_quorum_state(
    disk: &dyn Disk,
    dir: &Path,
) -> Result<(Option<ElectionState>, Vec<BrokerId>), OpenMetadataLogError> {
    let path = dir.join(QUORUM_STATE);
    let Some(bytes) = read_file(disk, &path, QUORUM_STATE_SIZE_MAX)? else { return Ok((None, Vec::new())) };
    let text = String::from_utf8_lossy(&bytes);
    match ElectionState::from_json(&text) {
        Ok((state, voters)) => Ok((Some(state), voters)),
        Err(reason) => Err(OpenMetadataLogError::QuorumState { path, reason }),
    }
}

/// Returns the voters that apply until a Voters record exists: the configured ones, or this node if none are
/// configured and it was the only static voter of the last run. A single-voter static quorum therefore opens
/// without its config.
fn static_voters(options: &MetadataLogOptions, current_voters: &[BrokerId]) -> VoterSet {
    let local = &options.quorum.local;
    if options.static_voters.count() == 0 && *current_voters == [local.key.id] {
        return [local.clone()].into_iter().collect();
    }
    options.static_voters.clone()
}

/// Loads the voter set of a snapshot, effective at the snapshot's last offset (-1 for the bootstrap
/// snapshot).
fn load_snapshot_membership(quorum: &mut Quorum, snapshot: &Snapshot, name: SnapshotName) {
    for record in membership_of(snapshot) {
        quorum.load_control(name.offset.plus(-1), &record);
    }
}

/// Builds the image of a snapshot.
pub(super) fn snapshot_image(
    snapshot: &Snapshot,
    name: SnapshotName,
    path: &Path,
) -> Result<MetadataImage, MetadataReadError> {
    let last_contained = Provenance {
        last_contained_offset: name.offset.plus(-1),
        last_contained_epoch: LeaderEpoch(name.epoch),
        last_contained_log_timestamp: snapshot.last_contained_log_timestamp,
    };
    image_of(snapshot, last_contained).map_err(|error| MetadataReadError::Corrupt {
        path: path.to_path_buf(),
        offset: name.offset,
        reason: error.to_string(),
    })
}
