//! The metadata log: performs the effects of the Raft [`Quorum`] on `__cluster_metadata-0`, its
//! `quorum-state` file and its snapshots.
//!
//! Appended records get their offsets at once and wait in memory for the sync in progress. They are then
//! written as one batch and committed by one sync. At most one batch is therefore unsynced, so a power loss
//! cannot leave a hole that is followed by a valid batch.
//!
//! ```text
//! append ─► pending ─► one batch ─► Sync job ─► Synced ─► quorum ─► high watermark (committed)
//! ```
//!
//! The vote and the epoch in `quorum-state` are synced independently of the log. Messages that depend on them
//! are sent only after that sync.
//!
//! On a full disk a leader resigns. A follower that cannot write fetched data pauses until it can; to the
//! other nodes it looks unresponsive.
//!
//! * `follower`: log operations of followers and observers.
//! * `messages`: Raft requests and responses.
//! * `inspection`, `runs`, `scan`, `former_log`: corruption that is found at a start.
//! * `repair`, `verification`, `tail`: corruption that is found while the node runs.

mod batch;
mod committed;
mod follower;
mod former_log;
mod history;
mod inspection;
mod job;
mod messages;
mod offline;
mod open;
mod repair;
mod retention;
mod runs;
mod scan;
mod snapshots;
mod tail;
mod verification;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use batch::{BATCH_RECORDS_MAX, BATCH_SIZE_MAX};
use bytes::Bytes;
use committed::CommittedFile;
use follower::Receiving;
use job::PersistTask;
use messages::InboundRequests;
use ottla_metadata::config::MetadataLogConfig;
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::{MetadataImage, Provenance};
use ottla_metadata::record::{self, MetadataRecord};
use ottla_metadata::snapshot::Snapshot;
use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::record::header::{LEADER_EPOCH_OFFSET, LENGTH_OFFSET, MAGIC_OFFSET};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};
use ottla_replication::quorum::{
    ControlRecord, Effect, ElectionState, Fault, Input, KRaftVersion, OffsetAndEpoch, Quorum, Role,
    VoterEndpoint, VoterSet, control_batch, endpoint,
};
use ottla_storage::append::{AppendContext, AppendError, AppendOrigin, LeaderBatch};
use ottla_storage::io::Disk;
use ottla_storage::layout::{QUORUM_STATE, SnapshotName};
use ottla_storage::log::{FlushTicket, Log};
use ottla_storage::{StorageError, deleted_topics};
use repair::Repair;
use snapshots::{SnapshotTask, Snapshots};
use tail::Tail;

use crate::message::NodeResponse;
use crate::peer::{PeerAddress, PeerRequest};

pub use batch::MetadataReadError;
pub(crate) use batch::{BatchContent, content as batch_content};
pub(crate) use job::{QuorumJob, QuorumJobDone};
pub use offline::{StoredMetadata, read_stored};
pub use open::OpenMetadataLogError;
pub(crate) use open::{LoadedBatch, MetadataLogOptions, read_quorum_state};
pub(crate) use snapshots::BOOTSTRAP_SNAPSHOT;
#[cfg(test)]
pub(crate) use snapshots::SnapshotWritten;

/// Backoff before a write is retried after a transient error, such as a full disk.
const WRITE_RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Appended {
    /// Offset of the first record.
    pub(crate) base_offset: Offset,
    /// Offset, epoch and append time of the last record.
    pub(crate) provenance: Provenance,
    /// Size of the records in bytes.
    pub(crate) size: u64,
}

/// Records that have offsets and are not in the log yet.
#[derive(Debug)]
enum Pending {
    /// Metadata records, which share a batch with adjacent ones.
    Data { values: Vec<Bytes>, size: usize, appended_at: Timestamp },
    /// Control records, which get their own batch.
    Control(Vec<ControlRecord>),
}

/// An event from the metadata log, which the control plane must handle in order.
#[derive(Debug)]
pub(crate) enum QuorumEvent {
    /// Send a request to another replica.
    Send(PeerRequest),
    /// Send the response to a request from another replica or an administrator.
    Respond(NodeResponse),
    /// Record the audit event of a change of the voters.
    Audited {
        /// The event.
        event: Box<ottla_metadata::audit::Event>,
        /// The context of the request.
        context: Box<crate::request::RequestContext>,
    },
    /// A batch from the leader was appended. It may still be truncated.
    Fetched(LoadedBatch),
    /// The log was truncated to this offset.
    Truncated(Offset),
    /// The log restarts at the end of a fetched snapshot, which has this image.
    Reloaded(Box<MetadataImage>),
    /// The replica has a new role. Pending records were discarded, and uncommitted records that it appended
    /// as leader may be lost.
    RoleChanged {
        /// The epoch.
        epoch: LeaderEpoch,
        /// The role.
        role: Role,
        /// The log end offset.
        end: Offset,
    },
}

/// A fatal error of the metadata log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QuorumError {
    /// The disk failed, or its content cannot be decoded.
    #[error(transparent)]
    Read(#[from] MetadataReadError),
    /// The quorum has lost committed records.
    #[error(transparent)]
    Fault(#[from] Fault),
}

impl From<StorageError> for QuorumError {
    fn from(error: StorageError) -> Self {
        Self::Read(error.into())
    }
}

/// Error for atomic records that do not fit one batch. Nothing is appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{count} records of {size} bytes do not fit one batch of the metadata log")]
pub(crate) struct TooLarge {
    count: usize,
    size: usize,
}

/// The metadata log of one node, with its quorum.
#[derive(Debug)]
pub(crate) struct MetadataLog {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    log: Log,
    quorum: Quorum,
    snapshots: Snapshots,
    /// The file with the ends of the committed and of the synced records.
    committed: CommittedFile,
    history: history::HistoryCheck,
    /// The uncommitted batches, in memory.
    tail: Tail,
    verification: verification::Schedule,
    /// The repair that is in progress, if any.
    repair: Option<Repair>,
    /// See [`Self::repair_count`].
    repair_count: u64,
    /// The reason why the log was shortened, until it has all its records again.
    shortened_by: Option<String>,
    /// The voters that [`former_log::write_voters`] has recorded.
    recorded_voters: VoterSet,
    /// The voters of a static quorum in `quorum-state`, when the log was opened.
    previous_voters: Vec<BrokerId>,
    /// See [`Self::take_bootstrap_records`].
    bootstrap_records: Vec<MetadataRecord>,
    /// The deleted topics that [`Self::record_deleted_topics`] has failed to record so far.
    unrecorded_deletions: Vec<TopicId>,
    config: MetadataLogConfig,
    /// Records that wait to be written.
    pending: VecDeque<Pending>,
    /// Offset of the next record: the log end offset plus the number of pending records.
    next_offset: Offset,
    /// `true` while a sync job is in progress.
    is_syncing: bool,
    /// Time of the next sync attempt, after a transient error on the log's auxiliary files.
    sync_retry_at: Option<Monotonic>,
    /// `true` while a snapshot is being written, or waits for the log to be synced up to its end offset.
    is_snapshotting: bool,
    /// The snapshot that waits for that sync.
    snapshot_due: Option<Box<SnapshotTask>>,
    /// Writes of `quorum-state`. Only one runs at a time, because two could be reordered.
    persisting: Persisting,
    /// An effect that failed with a transient error, and the time of its retry. No later effect is performed
    /// before it.
    deferred_effect: Option<(Effect, Monotonic)>,
    /// The snapshot that is being fetched from the leader.
    receiving: Option<Receiving>,
    /// Number of snapshot fetches started, used to name their temporary files.
    snapshot_fetches_started: u64,
    /// A fetched snapshot at which the log may restart.
    received: Option<(SnapshotName, Box<Snapshot>)>,
    /// Inbound requests that wait for the quorum's response.
    inbound: InboundRequests,
    /// The listener that replicas use to reach each other.
    listener: Arc<str>,
    request_timeout: Duration,
    /// Destinations of the requests in flight, by correlation id.
    destinations: std::collections::BTreeMap<u64, crate::peer::PeerAddress>,
    /// The log of requests and responses that show another cluster id.
    pub(crate) mismatches: crate::cluster_id::MismatchLog,
    jobs: VecDeque<QuorumJob>,
    events: VecDeque<QuorumEvent>,
}

/// The state of the writes of `quorum-state`.
#[derive(Debug, Default)]
struct Persisting {
    /// `true` while a job writes the file.
    is_busy: bool,
    /// The latest state that is not written yet.
    next: Option<PersistTask>,
    /// Time of the next attempt after a transient error.
    retry_at: Option<Monotonic>,
}

impl MetadataLog {
    /// Returns `true` if this replica is the only voter, and so leads as soon as it starts.
    pub(crate) fn is_only_voter(&self) -> bool {
        self.quorum.is_only_voter()
    }

    /// Starts participating in the quorum. The only voter becomes leader at once and writes the first batch
    /// of its epoch. Blocks on a sync if the previous process left unsynced data.
    pub(crate) fn start(&mut self, now: Now) -> Result<(), QuorumError> {
        if let Some(ticket) = self.log.flush_ticket()? {
            let flushed = ticket.run()?;
            self.log.mark_flushed(&flushed);
        }

        self.quorum.handle(Input::Start, now);
        self.drain_effects(now)?;
        if self.quorum.is_leader() {
            self.maybe_write(now)?;
            self.drain_effects(now)?;
        }
        Ok(())
    }

    /// Handles expired quorum timers, and retries a deferred effect that is due.
    pub(crate) fn tick(&mut self, now: Now) -> Result<(), QuorumError> {
        if !self.is_paused() {
            self.quorum.handle(Input::Tick, now);
        }

        if let Some(repair) = &mut self.repair {
            repair.tick(now.mono);
        }

        self.maybe_verify(now.mono);
        self.drain_effects(now)
    }

    /// Returns the latest time at which to call [`Self::tick`].
    pub(crate) fn poll_deadline(&self) -> Monotonic {
        // While an effect is deferred, the quorum gets no ticks, so only the retry counts.
        let next = match &self.deferred_effect {
            Some((_, retry_at)) => *retry_at,
            None => self.quorum.poll_deadline(),
        };

        // A retry that cannot start yet has no deadline. The end of the job or of the pause starts it.
        let retry_at = if self.persisting.is_busy { None } else { self.persisting.retry_at };
        let sync_retry_at = if self.is_syncing || self.is_paused() { None } else { self.sync_retry_at };

        let repair_at = self.repair.as_ref().map(Repair::deadline);
        let others = [retry_at, sync_retry_at, repair_at, Some(self.verification_deadline())];
        others.into_iter().flatten().fold(next, Monotonic::min)
    }

    /// Returns `true` while a write or sync waits to be retried, typically because the disk is full.
    pub(crate) fn is_write_blocked(&self) -> bool {
        self.is_paused() || self.persisting.retry_at.is_some() || self.sync_retry_at.is_some()
    }

    /// Returns `true` while fetched data cannot be written. The replica takes no part in the quorum
    /// meanwhile.
    fn is_paused(&self) -> bool {
        self.deferred_effect.is_some()
    }

    /// Returns the next event for the control plane.
    pub(crate) fn poll_event(&mut self) -> Option<QuorumEvent> {
        self.events.pop_front()
    }

    /// Resigns the leadership and stops campaigning, because the node is shutting down.
    pub(crate) fn shut_down(&mut self, now: Now) -> Result<(), QuorumError> {
        self.quorum.handle(Input::Shutdown, now);
        self.drain_effects(now)
    }

    /// Appends records atomically, in one batch of the log.
    ///
    /// Errors: the records do not fit one batch.
    pub(crate) fn append(
        &mut self,
        records: &[MetadataRecord],
        metadata_version: MetadataVersion,
        now: Timestamp,
    ) -> Result<Appended, TooLarge> {
        assert!(self.quorum.is_leader(), "only the leader appends");

        let values = record::encode_all(records, metadata_version);
        let count = values.len();
        let size = batch::size_of(&values);

        // The audit receipt, which is the last record, does not count toward the maximum. Otherwise a request
        // with exactly the maximum number of records would fail only because auditing is on.
        let receipt_count = usize::from(matches!(records.last(), Some(MetadataRecord::NoOp(_))));
        if count - receipt_count > BATCH_RECORDS_MAX || size > BATCH_SIZE_MAX {
            return Err(TooLarge { count, size });
        }

        let base_offset = self.next_offset;
        self.next_offset = base_offset.plus(count as i64);
        self.pending.push_back(Pending::Data { values, size, appended_at: now });

        let provenance = Provenance {
            last_contained_offset: self.next_offset.plus(-1),
            last_contained_epoch: self.quorum.epoch(),
            last_contained_log_timestamp: now,
        };
        Ok(Appended { base_offset, provenance, size: size as u64 })
    }

    /// Returns the size in bytes that the batch of `records` leaves for the field of an audit receipt.
    pub(crate) fn receipt_size_max(records: &[MetadataRecord], metadata_version: MetadataVersion) -> usize {
        /// Upper bound in bytes for a `NoOpRecord` in a batch, without the content of its field.
        const NO_OP_OVERHEAD: usize = 64;

        let size = batch::size_of(&record::encode_all(records, metadata_version));
        BATCH_SIZE_MAX.saturating_sub(size + NO_OP_OVERHEAD)
    }

    /// Splits non-atomic records into runs that [`Self::append`] accepts. Returns the length of each run.
    pub(crate) fn batch_lengths(records: &[MetadataRecord], metadata_version: MetadataVersion) -> Vec<usize> {
        let values = record::encode_all(records, metadata_version);
        batch::chunks(&values, BATCH_SIZE_MAX).map(<[_]>::len).collect()
    }

    /// Writes pending records to the log as one batch, unless an earlier batch is still unsynced.
    ///
    /// Errors: the write failed. The log is unchanged, and the records are still pending.
    pub(crate) fn maybe_write(&mut self, now: Now) -> Result<(), StorageError> {
        if self.is_syncing || self.log.recovery_point() < self.log.log_end_offset() {
            return Ok(());
        }

        match self.pending.front() {
            None => Ok(()),
            Some(Pending::Control(records)) => {
                let records = records.clone();
                self.write_control(records, now)?;
                self.pending.pop_front();
                Ok(())
            }
            Some(Pending::Data { .. }) => self.write_data(now),
        }
    }

    /// Writes the metadata records at the front of `pending` as one batch. Each append stays whole, so that
    /// its records are committed together.
    fn write_data(&mut self, now: Now) -> Result<(), StorageError> {
        let mut batch = Vec::new();
        let mut batch_size = 0;
        let mut append_count = 0;
        let mut last_appended_at = Timestamp::NONE;
        for pending in &self.pending {
            let Pending::Data { values, size, appended_at } = pending else { break };
            batch_size += size;
            if batch_size > BATCH_SIZE_MAX {
                break;
            }

            batch.extend(values);
            last_appended_at = *appended_at;
            append_count += 1;
        }
        debug_assert!(append_count > 0, "`append` has accepted records that do not fit one batch");

        // Kafka requires one timestamp for all records of a batch. Use that of the last append, as the
        // resulting image does.
        let bytes = batch::data_batch(batch.into_iter(), last_appended_at);
        self.write_batch(&bytes, Vec::new(), now)?;
        self.pending.drain(..append_count);
        Ok(())
    }

    /// Starts a sync of the written batches, unless one is in progress.
    pub(crate) fn maybe_sync(&mut self, now: Now) -> Result<(), StorageError> {
        // During a pause, the quorum's view of the log has fetched records that are not written yet. It would
        // count those as synced too.
        if self.is_syncing || self.is_paused() || self.sync_retry_at.is_some_and(|at| at > now.mono) {
            return Ok(());
        }

        match self.log.flush_ticket() {
            Ok(Some(ticket)) => {
                self.is_syncing = true;
                self.jobs.push_back(QuorumJob::Sync(ticket, self.quorum.sync_point()));
            }
            Ok(None) => self.sync_retry_at = None,
            Err(error) => self.sync_later(error, now)?,
        }
        Ok(())
    }

    /// Schedules another sync after a transient error on the log's auxiliary files. No data is lost, and no
    /// new record counts as synced. Errors: `error` is not transient.
    fn sync_later(&mut self, error: StorageError, now: Now) -> Result<(), StorageError> {
        if !error.is_transient() {
            return Err(error);
        }

        tracing::error!(%error, "failed to sync the metadata log; retrying");
        self.sync_retry_at = Some(now.mono + WRITE_RETRY_BACKOFF);

        // Another voter may have a disk that works.
        if self.quorum.is_leader() && !self.is_only_voter() {
            self.quorum.handle(Input::Resign(self.quorum.epoch()), now);
        }
        Ok(())
    }

    /// Returns `true` if appended records are unsynced and the disk is writable.
    pub(crate) fn has_unsynced(&self) -> bool {
        self.log.recovery_point() < self.next_offset && !self.is_write_blocked()
    }

    /// Discards the pending records. The leader resigns if they include control records, or if there are
    /// other voters, which may have free space. Call [`Self::drain_effects`] afterwards.
    pub(crate) fn discard_pending(&mut self, now: Now) {
        let had_control = self.pending.iter().any(|pending| matches!(pending, Pending::Control(_)));
        self.forget_pending();
        if had_control || !self.is_only_voter() {
            self.quorum.handle(Input::Resign(self.quorum.epoch()), now);
        }
    }

    fn forget_pending(&mut self) {
        self.pending.clear();
        self.next_offset = self.log.log_end_offset();
    }

    /// Returns the next job to run.
    pub(crate) fn poll_job(&mut self, now: Monotonic) -> Option<QuorumJob> {
        if !self.persisting.is_busy
            && self.persisting.retry_at.is_none_or(|at| at <= now)
            && let Some(task) = self.persisting.next.take()
        {
            self.persisting.is_busy = true;
            return Some(QuorumJob::Persist(task));
        }

        // Startup assumes that the log is synced up to the newest snapshot, so the snapshot waits for that
        // sync.
        let recovery_point = self.log.recovery_point();
        if let Some(task) = self.snapshot_due.take_if(|task| task.name().offset <= recovery_point) {
            return Some(QuorumJob::Snapshot(task));
        }

        self.jobs.pop_front()
    }

    /// Handles the result of a job, and performs the effects that it has in the quorum. Errors: a disk error
    /// that is fatal for the metadata log.
    pub(crate) fn handle(&mut self, done: QuorumJobDone, now: Now) -> Result<(), QuorumError> {
        match done {
            QuorumJobDone::Persisted(sequence) => {
                self.persisting.is_busy = false;
                self.persisting.retry_at = None;
                self.quorum.handle(Input::Persisted { sequence: sequence? }, now);
            }
            QuorumJobDone::NotPersisted(task, error) => {
                tracing::error!(%error, "failed to write quorum-state; voting is suspended until the write succeeds");
                self.persisting.is_busy = false;

                // A newer state that was queued meanwhile replaces the one that has failed.
                self.persisting.next.get_or_insert(task);
                self.persisting.retry_at = Some(now.mono + WRITE_RETRY_BACKOFF);
            }
            QuorumJobDone::Synced(synced) => {
                debug_assert!(self.is_syncing, "a sync ended that had not begun");
                self.is_syncing = false;
                match synced {
                    Ok((point, flushed)) => {
                        self.sync_retry_at = None;
                        self.log.mark_flushed(&flushed);
                        self.quorum.handle(Input::Synced(point), now);
                    }
                    Err(error) => self.sync_later(error, now)?,
                }
            }
            QuorumJobDone::Snapshot(written) => {
                self.is_snapshotting = false;

                // After a transient error nothing is lost, because the log still has the records.
                let written = match written {
                    Ok(written) => written,
                    Err(error) if error.is_transient() => {
                        tracing::warn!(%error, "failed to write a metadata snapshot; the log is retained");
                        if let Some(repair) = &mut self.repair {
                            repair.on_snapshot_failed(now.mono);
                        }
                        return Ok(());
                    }
                    Err(error) => return Err(error.into()),
                };

                let name = snapshots::offset_and_epoch(written.name());
                self.quorum.handle(Input::SnapshotTaken { name, size: written.size() }, now);
                self.snapshots.insert(written);
                self.on_snapshot_written(written.name(), now)?;
            }
            QuorumJobDone::Verified(verified) => self.on_verified(verified, now.mono),
            QuorumJobDone::CopyKept => self.repair.iter_mut().for_each(Repair::on_copied),
            QuorumJobDone::Received(received) => self.snapshot_received(received?, now)?,
            QuorumJobDone::Unlinked(result) => result?,
        }

        self.drain_effects(now)
    }

    /// Performs the quorum's effects until none is left, or until one is deferred by a transient error.
    pub(crate) fn drain_effects(&mut self, now: Now) -> Result<(), QuorumError> {
        while let Some(effect) = self.next_effect(now.mono) {
            // A follower's write cannot be skipped, because the quorum already counts it as done. So a copy
            // of the effect is kept, to retry it after a transient error.
            let retry = match &effect {
                Effect::AppendFetched { .. } | Effect::WriteSnapshot { .. } | Effect::Truncate(_) => {
                    Some(effect.clone())
                }
                _ => None,
            };

            match (self.perform(effect, now), retry) {
                (Err(QuorumError::Read(MetadataReadError::Storage(error))), Some(retry))
                    if error.is_transient() =>
                {
                    tracing::error!(%error, "failed to write the metadata log; retrying");
                    self.deferred_effect = Some((retry, now.mono + WRITE_RETRY_BACKOFF));
                }
                (performed, _) => performed?,
            }
        }

        self.record_committed();
        self.record_synced()?;
        Ok(self.update_former_log()?)
    }

    /// Records the end of the records that are both committed and synced.
    fn record_committed(&mut self) {
        let Some(high_watermark) = self.quorum.high_watermark() else { return };
        let offset = high_watermark.min(self.log.recovery_point());
        let recorded = self.committed.end().offset;

        // The recorded end normally only rises. It is lowered if this log has lost records, and has caught up
        // with a leader that lacks them too.
        let is_given_up = self.quorum.is_caught_up() && self.quorum.log().end_offset() < recorded;
        if offset > recorded || is_given_up {
            self.committed.write(&*self.disk, self.end_at(offset));
        }
    }

    /// Records the end of the synced records, before any message acknowledges them.
    fn record_synced(&mut self) -> Result<(), StorageError> {
        // The only voter acknowledges no record before it is committed.
        if self.is_only_voter() || self.quorum.has_lost_records() {
            return Ok(());
        }

        let end = self.end_at(self.log.recovery_point());
        self.committed.raise_synced_end(&*self.disk, end);

        // The end can also be too high, if records that the log had lost have turned out not to be committed.
        match self.committed.lower_synced_end(&*self.disk, end) {
            Err(error) if error.is_transient() => Ok(()),
            lowered => lowered,
        }
    }

    /// Returns `offset`, with the epoch of the record before it.
    fn end_at(&self, offset: Offset) -> OffsetAndEpoch {
        let last = self.log.leader_epochs().iter().rfind(|entry| entry.start_offset < offset);
        let epoch = last.map(|entry| entry.epoch);
        let epoch = epoch.or_else(|| Some(self.quorum.log().latest_snapshot()?.epoch));
        OffsetAndEpoch { epoch: epoch.unwrap_or(LeaderEpoch(0)), offset }
    }

    /// Returns the next effect to perform. During a pause that is only the deferred one, once it is due.
    fn next_effect(&mut self, now: Monotonic) -> Option<Effect> {
        if self.is_paused() {
            return self.deferred_effect.take_if(|(_, at)| *at <= now).map(|(effect, _)| effect);
        }
        self.quorum.poll_effect()
    }

    /// Performs one effect of the quorum. Its results for the control plane become [`QuorumEvent`]s.
    fn perform(&mut self, effect: Effect, now: Now) -> Result<(), QuorumError> {
        match effect {
            Effect::Persist { state, sequence } => self.persist(&state, sequence),
            Effect::Send { to, correlation_id, request } => self.send(to, correlation_id, request),
            Effect::Respond { id, response, attachment } => self.respond(id, response, attachment)?,
            Effect::AppendControl { epoch, records } => {
                // The quorum may have lost the leadership since it emitted this effect.
                if self.quorum.is_leader() && self.quorum.epoch() == epoch {
                    self.next_offset = self.next_offset.plus(records.len() as i64);
                    self.pending.push_back(Pending::Control(records));
                }
            }
            Effect::AppendFetched { base_offset, bytes } => self.append_fetched(base_offset, &bytes, now)?,
            Effect::Truncate(offset) => self.truncate(offset, now)?,
            Effect::AdvanceHighWatermark(offset) => {
                self.log.on_high_watermark(offset);
                self.tail.commit(offset);
            }
            Effect::WriteSnapshot { name, position, bytes, is_last } => {
                self.write_snapshot(name, position, &bytes, is_last)?;
            }
            Effect::StartLogAt(name) => self.start_log_at(name, now)?,
            Effect::ChangeRole { epoch, role } => {
                tracing::debug!(%epoch, ?role, "quorum role changed");

                // Pending records belong to the previous role, and must not be written in another epoch.
                self.forget_pending();
                self.events.push_back(QuorumEvent::RoleChanged { epoch, role, end: self.next_offset });
            }
            Effect::Halt(fault) => return Err(fault.into()),
        }
        Ok(())
    }

    /// Returns the offset below which all records are committed; `Offset::ZERO` while it is unknown.
    pub(crate) fn high_watermark(&self) -> Offset {
        self.quorum.high_watermark().unwrap_or(Offset::ZERO)
    }

    /// Records that committed records have deleted these topics, if `image` is that of a cluster with tiered
    /// storage. Blocks on two syncs. After a failure, each later call tries again, and no snapshot replaces
    /// those records meanwhile.
    pub(crate) fn record_deleted_topics(&mut self, image: &MetadataImage, ids: &[TopicId]) {
        // The list allows the deletion of remote segments, so a topic that can be restored must not be in it.
        let is_retry = !self.unrecorded_deletions.is_empty();
        if image.topics.by_name(REMOTE_LOG_METADATA).is_some() {
            self.unrecorded_deletions.extend(ids.iter().filter(|id| !image.keeps_topic(**id)));
            self.unrecorded_deletions.dedup();
        }
        if self.unrecorded_deletions.is_empty() {
            return;
        }

        let Some(log_dir) = self.dir.parent() else { return };
        match deleted_topics::add(&*self.disk, log_dir, &self.unrecorded_deletions) {
            Ok(()) => self.unrecorded_deletions.clear(),
            Err(_) if is_retry => {}
            Err(error) => {
                tracing::warn!(%error, "failed to record deleted topics; retrying at the next commit")
            }
        }
    }

    /// Returns the offset of the next append.
    pub(crate) fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Returns the id and address of the quorum leader, if both are known.
    pub(crate) fn active_controller(&self) -> Option<(BrokerId, PeerAddress)> {
        // A resigned leader is still recorded as the leader of its epoch.
        let leader =
            self.quorum.leader().filter(|id| *id != self.quorum.local().key.id || self.quorum.is_leader())?;
        let VoterEndpoint { host, port, .. } = endpoint(self.quorum.leader_endpoints(), &self.listener)?;
        let listener = Arc::clone(&self.listener);
        Some((leader, PeerAddress { host: host.as_str().into(), port: *port, listener }))
    }

    /// Returns the reason why `kraft.version` cannot be upgraded to `level`, if there is one.
    pub(crate) fn upgrade_rejection(&mut self, level: i16) -> Option<String> {
        let version = KRaftVersion::from_level(level)?;
        match self.quorum.upgrade_kraft_version(self.quorum.epoch(), version, true) {
            Ok(true) => None,
            Ok(false) => Some("The quorum is changing.".to_string()),
            Err(error) => Some(error.to_string()),
        }
    }

    /// Upgrades `kraft.version`. From level 1 on, the voter set is stored in the log.
    pub(crate) fn upgrade(&mut self, level: i16, now: Now) -> Result<(), QuorumError> {
        if let Some(version) = KRaftVersion::from_level(level)
            && let Err(error) = self.quorum.upgrade_kraft_version(self.quorum.epoch(), version, false)
        {
            tracing::warn!(%error, "failed to upgrade kraft.version");
        }
        self.drain_effects(now)
    }

    /// Returns the Raft state machine.
    pub(crate) fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// See [`Quorum::add_known_controllers`].
    pub(crate) fn add_known_controllers(&mut self, ids: impl IntoIterator<Item = BrokerId>) {
        self.quorum.add_known_controllers(ids);
    }

    /// Closes the log. The returned ticket syncs the remaining data.
    pub(crate) fn close(self) -> Result<FlushTicket, StorageError> {
        self.log.close()
    }

    fn persist(&mut self, state: &ElectionState, sequence: u64) {
        let membership = self.quorum.membership();
        // Only the latest of several queued states needs to be written.
        self.persisting.next = Some(PersistTask {
            disk: Arc::clone(&self.disk),
            path: self.dir.join(QUORUM_STATE),
            content: state.to_json(membership.kraft_version(), membership.voters().ids()),
            sequence,
        });
    }

    fn write_control(&mut self, records: Vec<ControlRecord>, now: Now) -> Result<(), StorageError> {
        self.log.assign_leader_epoch(self.quorum.epoch());
        let bytes = control_batch(Offset::ZERO, LeaderEpoch::UNKNOWN, &records, now.wall);
        self.write_batch(&bytes, records, now)
    }

    /// Writes a batch, to which the log assigns offsets and epoch, and notifies the quorum. `control` has the
    /// batch's records if it is a control batch.
    fn write_batch(
        &mut self,
        bytes: &[u8],
        control: Vec<ControlRecord>,
        now: Now,
    ) -> Result<(), StorageError> {
        debug_assert!(!self.is_syncing, "a second batch would be unsynced");

        let batch = LeaderBatch::new(bytes).expect("the batch was just built");
        let epoch = self.quorum.epoch();
        let context = AppendContext {
            origin: AppendOrigin::RaftLeader,
            leader_epoch: epoch,
            transaction_version: 0,
            now,
        };

        let base_offset = self.log.log_end_offset();
        let mut batches = [batch];
        self.log.append_as_leader(&mut batches, &context)?;
        let [batch] = batches;

        match batch.into_outcome() {
            Ok(_) => {
                debug_assert!(self.log.log_end_offset() <= self.next_offset, "the batch was not pending");

                // The tail needs the batch as it is on the disk, with the base offset and the epoch that the
                // log has assigned. The checksum covers neither.
                let mut written = bytes.to_vec();
                written[..LENGTH_OFFSET].copy_from_slice(&base_offset.0.to_be_bytes());
                written[LEADER_EPOCH_OFFSET..MAGIC_OFFSET].copy_from_slice(&epoch.0.to_be_bytes());
                self.tail.append(&written.into());

                let last_offset = self.log.log_end_offset().plus(-1);
                self.quorum.handle(Input::Appended { epoch, base_offset, last_offset, control }, now);
                Ok(())
            }
            Err(AppendError::Storage(error)) => Err(error),
            Err(error) => panic!("the quorum leader's own batch was rejected: {error}"),
        }
    }
}
