//! Hosts the metadata log: performs the quorum's effects on `__cluster_metadata-0`, its `quorum-state` and its snapshots.
//!
//! Records that are appended get their offsets at once, and wait in memory for the sync that is under way; then all of
//! them go down in one batch, and one sync commits them. So no more than one batch is ever written and not synced: a
//! power cut leaves it whole or not at all, and never a hole with a valid batch behind it. A log that has such a hole
//! is damaged, and is refused.
//!
//! ```text
//! append ──► pending ──► one batch ──► Sync job ──► Synced ──► quorum ──► high watermark (all below is committed)
//! ```
//!
//! The vote and epoch in `quorum-state` are synced beside the log: what rests on them leaves when they are on the disk.
//!
//! On a full disk a leader gives way to others. A replica that has no room for what it fetched stands still until there is some: to the
//! others it is as if it were paused.
//!
//! * `follower`: what a replica that does not lead does to its log.
//! * `messages`: what replicas say to each other.

mod batch;
mod follower;
mod job;
mod messages;
mod open;
mod reading;
mod retention;
mod snapshots;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_metadata::config::MetadataLogConfig;
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::{MetadataImage, Provenance};
use ottla_metadata::record::{self, MetadataRecord};
use ottla_metadata::snapshot::Snapshot;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset};
use ottla_replication::quorum::{
    ControlRecord, Effect, ElectionState, Fault, Input, KRaftVersion, Quorum, Role, VoterEndpoint,
    control_batch, endpoint,
};
use ottla_storage::StorageError;
use ottla_storage::append::{AppendContext, AppendError, AppendOrigin, LeaderBatch};
use ottla_storage::io::Disk;
use ottla_storage::layout::{QUORUM_STATE, SnapshotName};
use ottla_storage::log::{FlushTicket, Log};

use crate::message::NodeResponse;
use crate::peer::{PeerAddress, PeerRequest};
use batch::{BATCH_RECORDS_MAX, BATCH_SIZE_MAX};
use follower::Receiving;
use job::PersistTask;
use messages::Asked;
use snapshots::{SnapshotTask, Snapshots};

pub use batch::MetadataReadError;
pub(crate) use batch::{BatchContent, content as batch_content};
pub(crate) use job::{QuorumJob, QuorumJobDone};
pub use open::OpenQuorumError;
pub(crate) use open::{LoadedBatch, QuorumOptions};
pub(crate) use reading::read_image;
pub(crate) use snapshots::BOOTSTRAP_SNAPSHOT;
#[cfg(test)]
pub(crate) use snapshots::SnapshotWritten;

/// How long to wait before something is written again for which there was no room.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);

/// What an append came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Appended {
    /// Offset of the first record.
    pub(crate) base_offset: Offset,
    /// The last record, its epoch and its append time.
    pub(crate) provenance: Provenance,
    /// Size of the records in bytes.
    pub(crate) size: u64,
}

/// Records that have offsets and are not in the log yet.
#[derive(Debug)]
enum Pending {
    /// Metadata, which shares a batch with what is beside it.
    Data { values: Vec<Bytes>, size: usize, appended_at: Timestamp },
    /// Records of the quorum itself, which have a batch of their own.
    Control(Vec<ControlRecord>),
}

/// What the quorum wants of the control plane, in this order.
#[derive(Debug)]
pub(crate) enum QuorumEvent {
    /// Send a request to another replica.
    Send(PeerRequest),
    /// Answer a request of another replica, or of an administrator.
    Respond(NodeResponse),
    /// The leader's next batch is in the log. It may yet be cut off.
    Fetched(LoadedBatch),
    /// What was fetched from this offset on is gone.
    Cut(Offset),
    /// The log begins anew at the end of a snapshot, with this state.
    Reloaded(Box<MetadataImage>),
    /// The replica has a new role: what it has appended as leader and not committed may be lost, and nothing is pending.
    RoleChanged {
        /// The epoch.
        epoch: LeaderEpoch,
        /// The role.
        role: Role,
        /// Where the log ends.
        end: Offset,
    },
}

/// Why the metadata log cannot go on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QuorumError {
    /// The disk failed, or holds what cannot be understood.
    #[error(transparent)]
    Read(#[from] MetadataReadError),
    /// The quorum lost what was committed.
    #[error(transparent)]
    Fault(#[from] Fault),
}

impl From<StorageError> for QuorumError {
    fn from(error: StorageError) -> Self {
        Self::Read(error.into())
    }
}

/// Records that must be in one batch, and do not fit one. Nothing is appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{count} records of {size} bytes do not fit one batch of the metadata log")]
pub(crate) struct TooLarge {
    count: usize,
    size: usize,
}

/// The metadata log of one node, with its quorum.
#[derive(Debug)]
pub(crate) struct QuorumHost {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    log: Log,
    quorum: Quorum,
    snapshots: Snapshots,
    config: MetadataLogConfig,
    /// Records that wait to be written.
    pending: VecDeque<Pending>,
    /// Offset of the next record: the log's end and what is pending.
    next_offset: Offset,
    /// A sync is under way.
    is_syncing: bool,
    /// When to sync again, if there was no room the last time for what is written beside the log.
    sync_again_at: Option<Monotonic>,
    /// A snapshot is being written, or waits for the log to be synced up to its end.
    is_snapshotting: bool,
    snapshot_due: Option<Box<SnapshotTask>>,
    /// The state that is being put into `quorum-state`, and the one that goes there next: two at once could change places.
    persisting: Persisting,
    /// What the quorum wants done next, if there was no room for it, and when to try again. Nothing else is done before.
    put_off: Option<(Effect, Monotonic)>,
    /// A snapshot that is on its way from the leader.
    receiving: Option<Receiving>,
    /// How many have been on their way.
    snapshots_begun: u64,
    /// A fetched snapshot that the log may start at.
    received: Option<(SnapshotName, Box<Snapshot>)>,
    /// Requests that wait for the quorum's answer.
    asked: Asked,
    /// The listener by which replicas reach each other.
    listener: Arc<str>,
    request_timeout: Duration,
    /// Destinations of the requests in flight, by correlation id.
    destinations: std::collections::BTreeMap<u64, crate::peer::PeerAddress>,
    pub(crate) mismatches: crate::cluster_id::MismatchLog,
    jobs: VecDeque<QuorumJob>,
    events: VecDeque<QuorumEvent>,
}

#[derive(Debug, Default)]
struct Persisting {
    is_busy: bool,
    next: Option<PersistTask>,
    /// When to try again, if there was no room the last time.
    again_at: Option<Monotonic>,
}

impl QuorumHost {
    /// Whether nobody else votes: this replica leads as soon as it starts.
    pub(crate) fn is_only_voter(&self) -> bool {
        self.quorum.membership().voters().is_only_voter(self.quorum.local().key)
    }

    /// Takes part in the quorum. The only voter becomes the leader at once, and writes the first batch of its epoch. Waits
    /// for the disk if a former life of the process left something unsynced.
    pub(crate) fn start(&mut self, now: Now) -> Result<(), QuorumError> {
        if let Some(ticket) = self.log.flush_ticket()? {
            let flushed = ticket.run()?;
            self.log.mark_flushed(&flushed);
        }
        self.quorum.handle(Input::Start, now);
        self.settle(now)?;
        if self.quorum.is_leader() {
            self.maybe_write(now)?;
            self.settle(now)?;
        }
        Ok(())
    }

    /// Tells the quorum of the time.
    pub(crate) fn tick(&mut self, now: Now) -> Result<(), QuorumError> {
        if !self.stands_still() {
            self.quorum.handle(Input::Tick, now);
        }
        self.settle(now)
    }

    /// When to call [`Self::tick`] at the latest.
    pub(crate) fn poll_deadline(&self) -> Monotonic {
        let next = self.put_off.as_ref().map_or_else(|| self.quorum.poll_deadline(), |(_, at)| *at);
        let again_at = self.persisting.again_at.filter(|_| !self.persisting.is_busy);
        let sync_again_at = self.sync_again_at.filter(|_| !self.is_syncing && !self.stands_still());
        next.min(again_at.unwrap_or(Monotonic::NEVER)).min(sync_again_at.unwrap_or(Monotonic::NEVER))
    }

    /// Whether the replica cannot follow for want of room on the disk.
    pub(crate) fn lacks_room(&self) -> bool {
        self.stands_still() || self.persisting.again_at.is_some() || self.sync_again_at.is_some()
    }

    /// Whether there is no room for what was fetched: until there is, the replica takes part in nothing.
    fn stands_still(&self) -> bool {
        self.put_off.is_some()
    }

    /// The next thing that the control plane must know or do.
    pub(crate) fn poll_event(&mut self) -> Option<QuorumEvent> {
        self.events.pop_front()
    }

    /// Leads no more, and asks for no votes: the node stops.
    pub(crate) fn shut_down(&mut self, now: Now) -> Result<(), QuorumError> {
        self.quorum.handle(Input::Shutdown, now);
        self.settle(now)
    }

    /// Appends records that must not be torn apart: they are in one batch of the log.
    ///
    /// Errors: they do not fit one batch.
    pub(crate) fn append(
        &mut self,
        records: &[MetadataRecord],
        metadata_version: MetadataVersion,
        now: Timestamp,
    ) -> Result<Appended, TooLarge> {
        assert!(self.quorum.is_leader(), "only the leader appends");
        let values = record::encode_all(records, metadata_version);
        let (count, size) = (values.len(), batch::size_of(&values));
        if count > BATCH_RECORDS_MAX || size > BATCH_SIZE_MAX {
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

    /// Cuts a run of records into pieces that [`Self::append`] takes, for outcomes that may be torn apart.
    pub(crate) fn pieces(records: &[MetadataRecord], metadata_version: MetadataVersion) -> Vec<usize> {
        let values = record::encode_all(records, metadata_version);
        batch::chunks(&values, BATCH_SIZE_MAX).map(<[_]>::len).collect()
    }

    /// Writes pending records to the log, in one batch, unless one that is written waits to be synced.
    ///
    /// Errors: the disk failed. The log is as it was, and the records are still pending.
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

    fn write_data(&mut self, now: Now) -> Result<(), StorageError> {
        let (mut total, mut count) = (0, 0);
        let mut batch = Vec::new();
        let mut last_appended_at = Timestamp::NONE;
        for pending in &self.pending {
            let Pending::Data { values, size, appended_at } = pending else { break };
            total += size;
            if total > BATCH_SIZE_MAX {
                break;
            }
            batch.extend(values);
            last_appended_at = *appended_at;
            count += 1;
        }
        // Kafka wants one timestamp for all records of a batch: that of the state behind it.
        let bytes = batch::data_batch(batch.into_iter(), last_appended_at);
        self.write_batch(&bytes, Vec::new(), now)?;
        self.pending.drain(..count);
        Ok(())
    }

    /// Begins to sync what was written, unless a sync is under way.
    pub(crate) fn maybe_sync(&mut self, now: Now) -> Result<(), StorageError> {
        // The quorum would take what is put off for synced, too.
        if self.is_syncing || self.stands_still() || self.sync_again_at.is_some_and(|at| at > now.mono) {
            return Ok(());
        }
        match self.log.flush_ticket() {
            Ok(Some(ticket)) => {
                self.is_syncing = true;
                self.jobs.push_back(QuorumJob::Sync(ticket, self.quorum.sync_point()));
            }
            Ok(None) => self.sync_again_at = None,
            Err(error) => self.sync_later(error, now)?,
        }
        Ok(())
    }

    /// No room for what a sync writes beside the log: nothing is lost, and nothing new counts as synced. Errors: it is something else.
    fn sync_later(&mut self, error: StorageError, now: Now) -> Result<(), StorageError> {
        if !error.is_passing() {
            return Err(error);
        }
        tracing::error!(%error, "the metadata log is synced when there is room");
        self.sync_again_at = Some(now.mono + ROOM_INTERVAL);
        if self.quorum.is_leader() && !self.is_only_voter() {
            self.quorum.handle(Input::Resign(self.quorum.epoch()), now);
        }
        Ok(())
    }

    /// Whether something was appended that is not on the disk, and can get there.
    pub(crate) fn has_unsynced(&self) -> bool {
        self.log.recovery_point() < self.next_offset && !self.lacks_room()
    }

    /// Forgets what is pending: it never happened. A leader whose own records are among it cannot go on as one, and where others vote one
    /// of them may have more room. Call [`Self::settle`] afterwards.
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

    /// The next job to run.
    pub(crate) fn poll_job(&mut self, now: Monotonic) -> Option<QuorumJob> {
        if !self.persisting.is_busy
            && self.persisting.again_at.is_none_or(|at| at <= now)
            && let Some(task) = self.persisting.next.take()
        {
            self.persisting.is_busy = true;
            return Some(QuorumJob::Persist(task));
        }
        // A start takes the log below a snapshot for synced.
        let recovery_point = self.log.recovery_point();
        if let Some(task) = self.snapshot_due.take_if(|task| task.name().offset <= recovery_point) {
            return Some(QuorumJob::Snapshot(task));
        }
        self.jobs.pop_front()
    }

    /// Takes in what a job came to. Errors: the disk failed, which ends the metadata log.
    pub(crate) fn handle(&mut self, done: QuorumJobDone, now: Now) -> Result<(), QuorumError> {
        match done {
            QuorumJobDone::Persisted(sequence) => {
                self.persisting.is_busy = false;
                self.persisting.again_at = None;
                self.quorum.handle(Input::Persisted { sequence: sequence? }, now);
            }
            QuorumJobDone::NotPersisted(task, error) => {
                tracing::error!(%error, "no vote is given or asked for until there is room for it");
                self.persisting.is_busy = false;
                self.persisting.next.get_or_insert(task);
                self.persisting.again_at = Some(now.mono + ROOM_INTERVAL);
            }
            QuorumJobDone::Synced(synced) => {
                self.is_syncing = false;
                match synced {
                    Ok((point, flushed)) => {
                        self.sync_again_at = None;
                        self.log.mark_flushed(&flushed);
                        self.quorum.handle(Input::Synced(point), now);
                    }
                    Err(error) => self.sync_later(error, now)?,
                }
            }
            QuorumJobDone::Snapshot(written) => {
                self.is_snapshotting = false;
                let written = match written {
                    Ok(written) => written,
                    Err(error) if error.is_passing() => {
                        tracing::warn!(%error, "no snapshot of the metadata now: the log has it all");
                        return Ok(());
                    }
                    Err(error) => return Err(error.into()),
                };
                let name = snapshots::offset_and_epoch(written.name());
                self.quorum.handle(Input::SnapshotTaken { name, size: written.size() }, now);
                self.snapshots.insert(written);
            }
            QuorumJobDone::Received(received) => self.snapshot_received(received?, now),
            QuorumJobDone::Unlinked(result) => result?,
        }
        self.settle(now)
    }

    /// Does what the quorum wants done until it wants nothing more, or there is no room for it.
    pub(crate) fn settle(&mut self, now: Now) -> Result<(), QuorumError> {
        while let Some(effect) = self.next_effect(now.mono) {
            let again = match &effect {
                Effect::AppendFetched { .. } | Effect::WriteSnapshot { .. } | Effect::Truncate(_) => {
                    Some(effect.clone())
                }
                _ => None,
            };
            match (self.perform(effect, now), again) {
                (Err(QuorumError::Read(MetadataReadError::Storage(error))), Some(again))
                    if error.is_passing() =>
                {
                    tracing::error!(%error, "this node stands still until there is room for the metadata");
                    self.put_off = Some((again, now.mono + ROOM_INTERVAL));
                }
                (performed, _) => performed?,
            }
        }
        Ok(())
    }

    fn next_effect(&mut self, now: Monotonic) -> Option<Effect> {
        if self.stands_still() {
            return self.put_off.take_if(|(_, at)| *at <= now).map(|(effect, _)| effect);
        }
        self.quorum.poll_effect()
    }

    fn perform(&mut self, effect: Effect, now: Now) -> Result<(), QuorumError> {
        match effect {
            Effect::Persist { state, sequence } => self.persist(&state, sequence),
            Effect::Send { to, correlation_id, request } => self.send(to, correlation_id, request),
            Effect::Respond { id, response, attachment } => self.respond(id, response, attachment)?,
            Effect::AppendControl { epoch, records } => {
                if self.quorum.is_leader() && self.quorum.epoch() == epoch {
                    self.next_offset = self.next_offset.plus(records.len() as i64);
                    self.pending.push_back(Pending::Control(records));
                }
            }
            Effect::AppendFetched { base_offset, bytes } => self.append_fetched(base_offset, &bytes, now)?,
            Effect::Truncate(offset) => self.truncate(offset, now)?,
            Effect::AdvanceHighWatermark(offset) => self.log.on_high_watermark(offset),
            Effect::WriteSnapshot { name, position, bytes, is_last } => {
                self.write_snapshot(name, position, &bytes, is_last)?;
            }
            Effect::StartLogAt(name) => self.start_log_at(name, now)?,
            Effect::ChangeRole { epoch, role } => {
                tracing::debug!(%epoch, ?role, "a role in the quorum");
                self.forget_pending();
                self.events.push_back(QuorumEvent::RoleChanged { epoch, role, end: self.next_offset });
            }
            Effect::Halt(fault) => return Err(fault.into()),
        }
        Ok(())
    }

    /// Offset below which everything is committed; `Offset::ZERO` before anything is.
    pub(crate) fn high_watermark(&self) -> Offset {
        self.quorum.high_watermark().unwrap_or(Offset::ZERO)
    }

    /// Offset of the next append.
    pub(crate) fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// The node that leads the quorum, and where it listens, if both are known.
    pub(crate) fn active_controller(&self) -> Option<(BrokerId, PeerAddress)> {
        // A leader that has resigned is still known as that of its epoch.
        let leader =
            self.quorum.leader().filter(|id| *id != self.quorum.local().key.id || self.quorum.is_leader())?;
        let VoterEndpoint { host, port, .. } = endpoint(self.quorum.leader_endpoints(), &self.listener)?;
        let listener = Arc::clone(&self.listener);
        Some((leader, PeerAddress { host: host.as_str().into(), port: *port, listener }))
    }

    /// Why the quorum cannot have this level of `kraft.version`, if so.
    pub(crate) fn why_no_upgrade(&mut self, level: i16) -> Option<String> {
        let version = KRaftVersion::from_level(level)?;
        match self.quorum.upgrade_kraft_version(self.quorum.epoch(), version, true) {
            Ok(true) => None,
            Ok(false) => Some("The quorum is changing.".to_string()),
            Err(error) => Some(error.to_string()),
        }
    }

    /// Raises the level of `kraft.version`: from 1 on the log says who votes.
    pub(crate) fn upgrade(&mut self, level: i16, now: Now) -> Result<(), QuorumError> {
        if let Some(version) = KRaftVersion::from_level(level)
            && let Err(error) = self.quorum.upgrade_kraft_version(self.quorum.epoch(), version, false)
        {
            tracing::warn!(%error, "kraft.version stays as it is");
        }
        self.settle(now)
    }

    /// The quorum.
    pub(crate) fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// See [`Quorum::know_controllers`].
    pub(crate) fn know_controllers(&mut self, ids: impl IntoIterator<Item = BrokerId>) {
        self.quorum.know_controllers(ids);
    }

    /// Stops appending, and closes the log. The ticket syncs what is left.
    pub(crate) fn close(self) -> Result<FlushTicket, StorageError> {
        self.log.close()
    }

    fn persist(&mut self, state: &ElectionState, sequence: u64) {
        let membership = self.quorum.membership();
        // Of several that wait only the last is needed.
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

    /// Writes a batch, whose offsets and epoch are the log's to set, and tells the quorum.
    fn write_batch(
        &mut self,
        bytes: &[u8],
        control: Vec<ControlRecord>,
        now: Now,
    ) -> Result<(), StorageError> {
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
                let last_offset = self.log.log_end_offset().plus(-1);
                self.quorum.handle(Input::Appended { epoch, base_offset, last_offset, control }, now);
                Ok(())
            }
            Err(AppendError::Storage(error)) => Err(error),
            Err(refused) => panic!("the quorum leader's own batch is refused: {refused}"),
        }
    }
}
