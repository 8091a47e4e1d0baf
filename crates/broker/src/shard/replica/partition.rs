//! One partition on this broker: its log, its place in the replication, and who waits for it.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::AckDurability;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId};
use ottla_storage::io::{Disk, StorageError};
use ottla_storage::layout::{ReplicaDirKind, ReplicaDirName, TopicPartition};
use ottla_storage::log::{FlushTicket, Flushed, Log, OpenContext};
use ottla_storage::recovery::{OnCorruption, OpenError, RecoveryReport, unsynced_size};

use super::verification::Verifications;
use crate::config::source::EffectiveTopicConfig;
use crate::shard::log_manager::ManagedLog;
use crate::shard::purgatory::ParkedId;
use crate::shard::rpc::fetch::ReaderKind;
use replicas::LeaderLog;

mod log_check;
mod replicas;

pub(crate) use log_check::LogCheck;
pub(crate) use replicas::Replicas;

/// A partition's log, as far as it has been opened.
pub(crate) enum LogState {
    /// Not opened yet.
    Closed {
        /// Its folder.
        folder: PathBuf,
        /// What is known of it.
        open: OpenContext,
        /// There is no folder yet.
        is_new: bool,
    },
    /// In use.
    Open(Box<Log>),
    /// Its directory failed, or it cannot be read: offline until the broker starts again.
    Offline,
}

/// A partition of which this broker holds a replica.
pub(crate) struct Partition {
    pub id: PartitionId,
    pub topic: Arc<str>,
    /// Index of its log directory.
    pub log_dir: usize,
    pub settings: Arc<EffectiveTopicConfig>,
    pub leader_epoch: LeaderEpoch,
    pub is_leader: bool,
    /// Offset below which every record is on every in-sync replica. Invariant: `log_start <= high_watermark <= log_end`
    /// once the log is open; never goes back within one leader epoch.
    pub high_watermark: Offset,
    /// Up to where the cleaner checkpoint says that the log is compacted, for its opening.
    pub cleaned_up_to: Option<Offset>,
    /// The other replicas; `None` if this is the only one.
    pub replicas: Option<Box<Replicas>>,
    log: LogState,
    /// Whether a sync is under way.
    sync_running: bool,
    /// Somebody waits for a sync up to here.
    sync_wanted: Offset,
    /// Segments were read again after a crash, and would be after the next one: until a sync has ended, and its checkpoint is written.
    is_rereading: bool,
    /// When `flush.ms` requires the next sync; `None` if no record waits for one.
    pub flush_deadline: Option<Monotonic>,
    /// Writes that `flush.messages` holds back, each with the offset that the recovery point must reach.
    pub flush_waiters: VecDeque<(Offset, ParkedId)>,
    /// The high watermark when waiting fetches were last looked at.
    pub fetch_seen: Offset,
    /// Acks=all writes that wait: the offset that must be acknowledgeable, ascending.
    pub produce_waiters: VecDeque<(Offset, ParkedId)>,
    /// DeleteRecords requests that wait until the log start offset is durable on all replicas, with that offset.
    pub delete_waiters: Vec<(Offset, ParkedId)>,
    /// Whether the fetcher has more to report to the leader once the log is synced.
    pub is_fetcher_waiting: bool,
    /// Present while the controller still trusts the log that this replica had before the broker started.
    pub log_check: Option<LogCheck>,
    /// Fetches that wait for records.
    pub fetch_waiters: Vec<ParkedId>,
    /// When the log was last wanted.
    pub last_used: Monotonic,
    /// Why the log could not be opened or read, if it is the disk that failed: the shard has yet to take the directory offline.
    pub disk_failure: Option<StorageError>,
    /// Another broker leads, and this one is not in sync: what its log has is nobody's only copy.
    is_spare: bool,
    /// The log that is offline because it is damaged, and nothing else is wrong.
    damaged: Option<Box<(PathBuf, OpenContext)>>,
    /// It has led since the start, or a leader has found nothing in its log that parts from its own.
    pub is_vouched_for: bool,
    /// It began with an empty log, though it had one in a directory that is gone.
    pub has_lost_log: bool,
    /// Which producers may begin a transaction here.
    pub verifications: Verifications,
    /// The replica moves to another log directory, and its copy has everything up to here: nothing behind it is acknowledged.
    pub copied_up_to: Option<Offset>,
    /// After a resignation, the replica does not fetch before this time unless its disk has free space again.
    pub fetch_paused_until: Monotonic,
}

/// Whoever waits for a partition.
pub(crate) struct PartitionWaiters {
    /// For their records to be durable, or for followers to delete theirs.
    pub produces: VecDeque<(Offset, ParkedId)>,
    pub fetches: Vec<ParkedId>,
}

impl Partition {
    pub fn new(
        id: PartitionId,
        topic: Arc<str>,
        log_dir: usize,
        settings: Arc<EffectiveTopicConfig>,
        log: LogState,
        high_watermark: Offset,
    ) -> Self {
        Self {
            id,
            topic,
            log_dir,
            settings,
            leader_epoch: LeaderEpoch::UNKNOWN,
            is_leader: false,
            high_watermark,
            cleaned_up_to: None,
            replicas: None,
            log,
            sync_running: false,
            sync_wanted: Offset::ZERO,
            is_rereading: false,
            flush_deadline: None,
            flush_waiters: VecDeque::new(),
            fetch_seen: Offset::ZERO,
            produce_waiters: VecDeque::new(),
            delete_waiters: Vec::new(),
            is_fetcher_waiting: false,
            log_check: None,
            fetch_waiters: Vec::new(),
            last_used: Monotonic(0),
            disk_failure: None,
            is_spare: false,
            damaged: None,
            is_vouched_for: false,
            has_lost_log: false,
            verifications: Verifications::default(),
            copied_up_to: None,
            fetch_paused_until: Monotonic(0),
        }
    }

    /// Name and index, as Kafka writes a partition in logs.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.id.partition)
    }

    /// The log, opened if need be.
    ///
    /// Errors: `KAFKA_STORAGE_ERROR` if it is offline, or cannot be opened and so goes offline; too many open files or a full disk
    /// take nothing offline.
    pub fn log(&mut self, disk: &Arc<dyn Disk>, now: Now) -> Result<&mut Log, ErrorCode> {
        if self.is_tiered() {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        self.last_used = now.mono;
        if let LogState::Closed { folder, open, is_new } = &self.log {
            if self.is_quarantined() {
                return Err(ErrorCode::KAFKA_STORAGE_ERROR);
            }
            let on_damage = if self.is_spare { OnCorruption::Truncate } else { open.on_corruption };
            let open = OpenContext { now, on_corruption: on_damage, ..open.clone() };
            let open_log = || Log::open(Arc::clone(disk), folder, Arc::clone(&self.settings.log), &open);
            let opened = match open_log() {
                // The directory of a deleted topic is left if its rename failed on a full disk.
                Err(OpenError::InconsistentTopicId { found, .. }) if *is_new => {
                    let name = TopicPartition::new(&self.topic, self.id.partition);
                    let stray = ReplicaDirName::suffixed(name, ReplicaDirKind::Stray, found.0);
                    tracing::warn!(partition = self.name(), %stray, "directory of another topic is renamed");
                    let renamed = disk.rename(folder, &folder.with_file_name(stray.as_str()));
                    renamed.map_err(OpenError::Storage).and_then(|()| open_log())
                }
                opened => opened,
            };
            self.log = match opened {
                Ok((mut log, report)) => {
                    // That batches were read again is no news after a crash; what was cut or rebuilt is.
                    if (RecoveryReport { segments_scanned: 0, ..report.clone() }) != RecoveryReport::default()
                    {
                        tracing::info!(partition = self.name(), ?report, "log recovered");
                    }
                    if let Some(check) = self.log_check.take() {
                        self.log_check =
                            check.opened(&open, &report, log.log_end_offset(), self.high_watermark);
                        if self.is_quarantined() {
                            if report.lacks_synced_records {
                                self.disk_failure = log.close_incomplete().err();
                            }
                            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
                        }
                    }
                    if let Some(offset) = self.cleaned_up_to {
                        log.restore_cleaned_up_to(offset);
                    }
                    let (start, end) = (log.log_start_offset(), log.log_end_offset());
                    self.high_watermark = self.high_watermark.clamp(start, end);
                    if report.segments_scanned > 1 {
                        self.is_rereading = true;
                        self.sync_wanted = self.sync_wanted.max(end);
                    }
                    LogState::Open(Box::new(log))
                }
                Err(OpenError::Storage(error)) if error.is_transient() => {
                    tracing::warn!(partition = self.name(), %error, "log cannot be opened now");
                    return Err(ErrorCode::KAFKA_STORAGE_ERROR);
                }
                Err(error) => {
                    tracing::error!(partition = self.name(), %error, "log cannot be opened: the partition is offline");
                    match error {
                        OpenError::Storage(error) if !error.is_corruption() => {
                            self.disk_failure = Some(error)
                        }
                        OpenError::Corrupt(_) => self.damaged = Some(Box::new((folder.clone(), open))),
                        OpenError::Storage(_) | OpenError::InconsistentTopicId { .. } => {}
                    }
                    LogState::Offline
                }
            };
            self.restore_leadership(now.mono);
        }
        match &mut self.log {
            LogState::Open(log) => Ok(log),
            LogState::Closed { .. } | LogState::Offline => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }

    /// Returns `true` if the log lacks records and stays closed until the controller no longer relies on it.
    pub fn is_quarantined(&self) -> bool {
        self.log_check.is_some_and(LogCheck::is_quarantined)
    }

    /// The log if it is open.
    pub fn open_log(&mut self) -> Option<&mut Log> {
        if self.is_tiered() {
            return None;
        }
        match &mut self.log {
            LogState::Open(log) => Some(log),
            LogState::Closed { .. } | LogState::Offline => None,
        }
    }

    /// Whether the topic uses tiered storage. The replica is offline then, and its log must stay unchanged.
    pub fn is_tiered(&self) -> bool {
        self.settings.topic.remote_storage_enable
    }

    /// The log's state, for reports that must not open it.
    pub fn log_state(&self) -> &LogState {
        &self.log
    }

    /// Takes the log out for good: the partition is deleted or the shard stops.
    pub fn take_log(&mut self) -> LogState {
        std::mem::replace(&mut self.log, LogState::Offline)
    }

    /// Goes on in a copy of the log, in another log directory. Answers the log that served until now, if it was open. Panics if a
    /// sync of that is under way: it would be taken for one of the copy.
    pub fn replace_log(&mut self, copy: Box<Log>, log_dir: usize, now: Monotonic) -> Option<Box<Log>> {
        assert!(!self.sync_running, "a sync of the log is under way");
        self.log_dir = log_dir;
        self.copied_up_to = None;
        let end = copy.log_end_offset();
        let original = std::mem::replace(&mut self.log, LogState::Open(copy));
        // After a crash the copy may reach further.
        if !matches!(&original, LogState::Open(log) if log.log_end_offset() == end) {
            self.restore_leadership(now);
        }
        match original {
            LogState::Open(original) => Some(original),
            LogState::Closed { .. } | LogState::Offline => None,
        }
    }

    /// Raises the start of an open log to `offset`, because another copy of it was truncated there before a crash.
    pub fn restore_log_start(&mut self, offset: Offset, now: Monotonic) {
        let Some(log) = self.open_log() else { return };
        if log.log_start_offset() < offset && offset <= log.log_end_offset() {
            log.delete_records_before(offset);
            self.high_watermark = self.high_watermark.max(offset);
            self.restore_leadership(now);
        }
    }

    /// The disk failed: nothing of this log is served until the broker starts again.
    pub fn take_offline(&mut self) {
        if let Some(replicas) = &mut self.replicas {
            // Followers that are refused seem to lag, and must not leave the in-sync replicas for that.
            replicas.abdicate();
        }
        self.log = LogState::Offline;
        self.damaged = None;
    }

    /// What is known of a log that is offline because it is damaged.
    pub fn damaged_log(&self) -> Option<&OpenContext> {
        self.damaged.as_ref().map(|damaged| &damaged.1)
    }

    /// Says whether others have all that is committed. A damaged log is cut before the damage then, and the rest fetched again.
    /// Whether it is to be opened for that.
    pub fn set_spare(&mut self, is_spare: bool) -> bool {
        self.is_spare = is_spare;
        let damaged = if is_spare { self.damaged.take() } else { None };
        let Some((folder, open)) = damaged.map(|damaged| *damaged) else { return false };
        self.log = LogState::Closed { folder, open, is_new: false };
        true
    }

    /// Leads the partition in `epoch`. With one replica everything written is on all of them.
    pub fn become_leader(&mut self, epoch: LeaderEpoch, now: Monotonic) {
        assert!(epoch >= self.leader_epoch, "leader epoch went back: {} -> {epoch}", self.leader_epoch);
        // A reassignment that ends gives the same leader its next epoch. Else another may have led, and who has asked under an earlier reign
        // may have written there since.
        if !self.is_leader || epoch.0 > self.leader_epoch.0 + 1 {
            self.verifications.clear();
        }
        self.is_leader = true;
        self.is_vouched_for = true;
        self.leader_epoch = epoch;
        self.restore_leadership(now);
    }

    /// Another leads in `epoch`, or nobody.
    pub fn become_follower(&mut self, epoch: LeaderEpoch) {
        self.is_leader = false;
        self.leader_epoch = self.leader_epoch.max(epoch);
        if let Some(replicas) = &mut self.replicas {
            replicas.abdicate();
        }
    }

    /// Takes what the controller has decided of the replicas.
    pub fn take_replicas(&mut self, replicas: Option<Box<Replicas>>, now: Monotonic) {
        let before = std::mem::replace(&mut self.replicas, replicas);
        match (&mut self.replicas, before) {
            (Some(replicas), before) => replicas.succeed(before, now),
            // Whoever waits as a follower is none any more, and will be told so.
            (None, Some(mut before)) => self.fetch_waiters.append(&mut before.waiters),
            (None, None) => {}
        }
    }

    /// Settles the high watermark of a leader whose log is open.
    pub fn restore_leadership(&mut self, now: Monotonic) {
        if !self.is_leader || self.is_tiered() {
            return;
        }
        let (epoch, offsets) = (self.leader_epoch, self.leader_log());
        if let (LogState::Open(log), Some(offsets)) = (&mut self.log, offsets) {
            log.assign_leader_epoch(epoch);
            self.high_watermark = match &mut self.replicas {
                None => offsets.end,
                Some(replicas) => replicas.reign(offsets, self.high_watermark, now),
            };
            log.on_high_watermark(self.high_watermark);
            // What other replicas kept, or were to keep, the disk must keep now.
            self.want_sync(offsets.end);
        }
    }

    /// Something was appended or synced, or followers have come further: raises the high watermark to what is on all
    /// in-sync replicas.
    pub fn advance_high_watermark(&mut self, now: Monotonic) {
        let offsets = self.leader_log();
        if let (LogState::Open(log), Some(offsets)) = (&mut self.log, offsets) {
            let from = self.high_watermark;
            let to = match &mut self.replicas {
                None => offsets.end,
                Some(replicas) => replicas.appended(offsets, now).unwrap_or(from),
            };
            assert!(to >= from, "high watermark went back: {from} -> {to}");
            self.high_watermark = to;
            log.on_high_watermark(to);
        }
    }

    fn leader_log(&self) -> Option<LeaderLog> {
        let LogState::Open(log) = &self.log else { return None };
        let synced_end = self.replicates_synced().then(|| log.recovery_point());
        Some(LeaderLog { start: log.log_start_offset(), end: log.log_end_offset(), synced_end })
    }

    /// How far a follower's readers see. It goes back when what they saw is cut.
    pub fn follow_high_watermark(&mut self, high_watermark: Offset) {
        debug_assert!(!self.is_leader, "a leader's high watermark is its own");
        self.high_watermark = high_watermark;
        if let LogState::Open(log) = &mut self.log {
            log.on_high_watermark(high_watermark);
        }
    }

    /// Whether writes with acks=all may be taken.
    pub fn has_enough_replicas(&self) -> bool {
        self.replicas.as_ref().is_none_or(|replicas| replicas.are_enough())
    }

    /// Whether it is known up to where records are committed: a new leader must hear from its followers first.
    pub fn knows_committed_end(&self) -> bool {
        let reign = self.replicas.as_ref().and_then(|replicas| replicas.leading());
        reign.is_none_or(|reign| reign.knows_committed_end())
    }

    /// Whether consumers may read here: from the leader, and from whoever follows it (KIP-392). After a power cut a follower may have again
    /// what it had cut off, below the high watermark of its checkpoint: the leader must have seen its log first.
    pub fn serves_consumers(&self) -> bool {
        self.is_leader || (self.replicas.is_some() && self.is_vouched_for)
    }

    /// Up to where a reader can be given something: a follower everything, others what is committed.
    pub fn readable_end(&self, reader: ReaderKind) -> Offset {
        match (&self.log, reader) {
            (LogState::Open(log), ReaderKind::Follower) => log.log_end_offset(),
            _ => self.high_watermark,
        }
    }

    /// Offset below which acks=all writes may be acknowledged: on all in-sync replicas and, where the topic's
    /// durability asks for it, on the disk.
    pub fn acknowledgeable(&self) -> Offset {
        let copied = self.copied_up_to.unwrap_or(Offset(i64::MAX));
        copied.min(match &self.log {
            LogState::Open(log) if self.waits_for_sync() && !has_bug(Bug::AcknowledgeUnsynced) => {
                self.high_watermark.min(log.recovery_point())
            }
            LogState::Open(_) | LogState::Closed { .. } => self.high_watermark,
            LogState::Offline => Offset::ZERO,
        })
    }

    /// Whether acks=all writes wait for a sync of this broker's disk: where the topic says so, and where there is no other
    /// replica to keep its promise.
    fn waits_for_sync(&self) -> bool {
        let is_alone = self.replicas.as_ref().is_none_or(|replicas| replicas.is_shrinking_to_one);
        self.settings.ack_waits_for_sync
            || (is_alone && self.settings.topic.ack_durability == AckDurability::Auto)
    }

    /// Returns `true` if a record counts as replicated to this replica only once it is synced. The controller may
    /// shrink the ISR to any one member at any time, so each needs the record on its disk (docs/decisions/0029).
    fn replicates_synced(&self) -> bool {
        self.replicas.is_some() && self.waits_for_sync() && (self.is_leader || !has_bug(Bug::FetchBeforeSync))
    }

    /// Returns `true` if a follower must not report its log end offset to the leader before the next sync.
    pub fn must_sync_before_fetch(&self) -> bool {
        let is_unsynced =
            matches!(&self.log, LogState::Open(log) if log.recovery_point() < log.log_end_offset());
        is_unsynced && self.replicates_synced()
    }

    /// Requests a sync of the whole log if the records in it have come to depend on this broker's disk: the topic's
    /// durability requires it, or the ISR is below `min.insync.replicas`. Returns `true` if a sync is due.
    pub fn sync_if_exposed(&mut self) -> bool {
        let LogState::Open(log) = &self.log else { return false };
        let is_auto = self.settings.topic.ack_durability == AckDurability::Auto;
        let is_exposed = self.waits_for_sync() || (is_auto && !self.has_enough_replicas());
        if is_exposed && !has_bug(Bug::FetchBeforeSync) {
            self.sync_wanted = self.sync_wanted.max(log.log_end_offset());
        }
        self.wants_sync()
    }

    /// Whether somebody waits for a sync that has not begun.
    pub fn wants_sync(&self) -> bool {
        let LogState::Open(log) = &self.log else { return false };
        // Where a log begins is written down soon: what was deleted shall not come back.
        !self.sync_running && (self.sync_wanted > log.recovery_point() || !log.is_log_start_known())
    }

    /// Asks for a sync up to `end`, whatever the topic's durability.
    pub fn sync_up_to(&mut self, end: Offset) {
        self.sync_wanted = self.sync_wanted.max(end);
    }

    /// Asks for a sync up to `end`, if the topic's durability wants one.
    pub fn want_sync(&mut self, end: Offset) {
        if self.waits_for_sync() {
            self.sync_wanted = self.sync_wanted.max(end);
        }
    }

    /// Returns `true` if at least `flush.messages` records below `end` are not known to be on the disk.
    /// Source: Kafka `UnifiedLog.append`.
    pub fn is_flush_due(&self, end: Offset) -> bool {
        let limit = self.settings.topic.flush_messages;
        matches!(&self.log, LogState::Open(log) if end.0 - log.recovery_point().0 >= limit)
    }

    /// Makes a Produce wait for the records below `end`: first for their sync if `flush.messages` requires one,
    /// otherwise for their acknowledgement.
    pub fn await_durability(&mut self, end: Offset, waiter: ParkedId) {
        if self.is_flush_due(end) {
            self.flush_waiters.push_back((end, waiter));
            self.sync_up_to(end);
        } else {
            self.await_ack(end, waiter);
        }
    }

    /// Requests a sync if `flush.messages` requires one, or if replication waits for one.
    pub fn limit_unsynced(&mut self) {
        let end = self.readable_end(ReaderKind::Follower);
        if self.is_flush_due(end) || (self.replicates_synced() && matches!(self.log, LogState::Open(_))) {
            self.sync_up_to(end);
        }
    }

    /// Returns the time by which `flush.ms` requires a sync, if the log has records that no requested sync covers.
    pub fn required_flush(&self, now: Monotonic) -> Option<Monotonic> {
        let LogState::Open(log) = &self.log else { return None };
        let ms = self.settings.topic.flush_ms;
        let is_required = ms != i64::MAX && log.log_end_offset() > log.recovery_point().max(self.sync_wanted);
        is_required.then(|| now + Duration::from_millis(ms.unsigned_abs()))
    }

    /// Takes the first write that `flush.messages` held back, if its records are on the disk.
    pub fn pop_flushed(&mut self) -> Option<(Offset, ParkedId)> {
        let LogState::Open(log) = &self.log else { return None };
        self.flush_waiters.pop_front_if(|(end, _)| *end <= log.recovery_point())
    }

    /// Begins a sync of everything that is written.
    pub fn start_sync(&mut self) -> Result<Option<FlushTicket>, StorageError> {
        let LogState::Open(log) = &mut self.log else { return Ok(None) };
        let ticket = log.flush_ticket()?;
        self.sync_running = ticket.is_some();
        Ok(ticket)
    }

    /// A sync has ended well. Whether its checkpoint should be written soon: it spares the next start what this one had to read.
    pub fn end_sync(&mut self, flushed: &Flushed) -> bool {
        self.sync_running = false;
        if let LogState::Open(log) = &mut self.log {
            log.mark_flushed(flushed);
        }
        std::mem::take(&mut self.is_rereading)
    }

    /// A sync has failed: there is no other.
    pub fn abandon_sync(&mut self) {
        self.sync_running = false;
    }

    /// Whether a sync is under way.
    pub fn is_syncing(&self) -> bool {
        self.sync_running
    }

    /// Everybody who waits for the partition, taken out of it.
    pub fn take_waiters(&mut self) -> PartitionWaiters {
        let mut produces = std::mem::take(&mut self.produce_waiters);
        produces.append(&mut self.flush_waiters);
        let mut fetches = std::mem::take(&mut self.fetch_waiters);
        if let Some(replicas) = &mut self.replicas {
            fetches.append(&mut replicas.waiters);
        }
        produces.extend(self.delete_waiters.drain(..));
        PartitionWaiters { produces, fetches }
    }

    /// `waiter` is to be told when writes up to `needed` may be acknowledged.
    pub fn await_ack(&mut self, needed: Offset, waiter: ParkedId) {
        // A batch that was sent again may stand before others that wait.
        let place = self.produce_waiters.partition_point(|(other, _)| *other <= needed);
        self.produce_waiters.insert(place, (needed, waiter));
        self.want_sync(needed);
    }

    /// `waiter` is to be told when there are more records for a reader of this kind. Those who no longer wait, by
    /// `still_waits`, are let go of from time to time.
    pub fn await_records(
        &mut self,
        waiter: ParkedId,
        reader: ReaderKind,
        still_waits: impl Fn(ParkedId) -> bool,
    ) {
        let end = self.readable_end(reader);
        let (waiters, seen) = match (&mut self.replicas, reader) {
            (Some(replicas), ReaderKind::Follower) => (&mut replicas.waiters, &mut replicas.waiters_seen),
            _ => (&mut self.fetch_waiters, &mut self.fetch_seen),
        };
        // Whoever waits already may not have been told of the last records yet.
        if waiters.is_empty() {
            *seen = end;
        }
        if waiters.len() == waiters.capacity() {
            waiters.retain(|waiter| still_waits(*waiter));
            waiters.reserve(waiters.len().max(8));
        }
        waiters.push(waiter);
    }

    /// Whether the producer's transaction has begun in the log, as far as the log is open.
    pub fn has_open_transaction(&self, producer_id: ProducerId, epoch: ProducerEpoch) -> bool {
        matches!(&self.log, LogState::Open(log) if log.has_open_transaction(producer_id, epoch))
    }

    /// The producer's last epoch in the log, as far as the log is open and remembers the producer.
    pub fn producer_epoch(&self, producer_id: ProducerId) -> Option<ProducerEpoch> {
        match &self.log {
            LogState::Open(log) => log.producer_epoch(producer_id),
            LogState::Closed { .. } | LogState::Offline => None,
        }
    }

    /// Compares the epoch that a client believes in with ours; -1 skips the check.
    pub fn check_epoch(&self, believed: LeaderEpoch) -> Result<(), ErrorCode> {
        if believed == LeaderEpoch::UNKNOWN || believed == self.leader_epoch {
            Ok(())
        } else if believed < self.leader_epoch {
            Err(ErrorCode::FENCED_LEADER_EPOCH)
        } else {
            Err(ErrorCode::UNKNOWN_LEADER_EPOCH)
        }
    }

    /// Whether the log was left behind by a crash and has not been opened since.
    pub fn needs_recovery(&self) -> bool {
        matches!(&self.log, LogState::Closed { open, is_new: false, .. } if !open.had_clean_shutdown)
    }

    /// Bytes that must be read to recover the log; as many as can be if that cannot be told.
    pub fn unsynced_size(&self, disk: &dyn Disk) -> u64 {
        match &self.log {
            LogState::Closed { folder, open, .. } => {
                unsynced_size(disk, folder, open.recovery_point).unwrap_or(u64::MAX)
            }
            LogState::Open(_) | LogState::Offline => 0,
        }
    }

    /// Whether the log is usable, as far as is known.
    pub fn is_online(&self) -> bool {
        !matches!(self.log, LogState::Offline) && !self.is_tiered()
    }
}

impl ManagedLog for Partition {
    fn topic(&self) -> &str {
        &self.topic
    }

    fn name(&self) -> String {
        self.name()
    }

    fn log_dir(&self) -> usize {
        self.log_dir
    }

    fn settings(&self) -> &EffectiveTopicConfig {
        &self.settings
    }

    fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    fn open_log(&mut self) -> Option<&mut Log> {
        self.open_log()
    }

    fn wants_sync(&self) -> bool {
        self.wants_sync()
    }

    fn start_sync(&mut self) -> Result<Option<FlushTicket>, StorageError> {
        self.start_sync()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_metadata::config::{BrokerConfig, ConfigLayers, StaticConfig};
    use ottla_metadata::image::MetadataImage;
    use ottla_protocol::record::{BatchBuilder, BatchOptions};
    use ottla_protocol::time::{Monotonic, Timestamp};
    use ottla_protocol::types::TopicId;
    use ottla_storage::append::{AppendContext, AppendOrigin, LeaderBatch};
    use ottla_storage::io::simulated::SimulatedDisk;

    use super::*;
    use crate::shard::purgatory::Purgatory;
    use crate::shard::replica::verification::Beginner;

    fn partition() -> Partition {
        let configs = [
            ("node.id", "1"),
            ("process.roles", "broker,controller"),
            ("controller.listener.names", "C"),
            ("listeners", "PLAINTEXT://localhost:9092,C://localhost:9093"),
        ];
        let layers = ConfigLayers::of_static(Arc::new(StaticConfig::from_iter(configs)));
        let config = BrokerConfig::resolve(&layers).unwrap();
        let settings = Arc::new(EffectiveTopicConfig::of_topic("t", &MetadataImage::default(), &config));
        let id = PartitionId { topic_id: TopicId::ZERO, partition: 0 };
        Partition::new(id, "t".into(), 0, settings, LogState::Offline, Offset::ZERO)
    }

    #[test]
    fn a_damaged_log_is_cut_where_it_is_damaged_once_others_have_everything() {
        let (disk, folder, now) = (SimulatedDisk::new(0), PathBuf::from("/t-0"), Now::default());
        let config = Arc::clone(&partition().settings.log);
        let mut log = Log::create(disk.shared(), &folder, config, None, Offset::ZERO, now, 0).unwrap();
        let context = AppendContext {
            origin: AppendOrigin::Client,
            leader_epoch: LeaderEpoch(0),
            transaction_version: 0,
            now,
        };
        for _ in 0..3 {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.append(Timestamp(0), None, Some(&[7; 600]), &[]).unwrap();
            let bytes = batch.build();
            log.append_as_leader(&mut [LeaderBatch::new(&bytes).unwrap()], &context).unwrap();
        }
        drop(log);
        disk.corrupt(&folder.join("00000000000000000000.log"), |bytes| {
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
        });
        let open = OpenContext {
            topic_id: None,
            recovery_point: Offset(3),
            log_start_offset: Offset::ZERO,
            was_compacted: false,
            had_clean_shutdown: false,
            on_corruption: OnCorruption::Fail,
            now,
            seed: 0,
        };
        let log = LogState::Closed { folder, open, is_new: false };
        let mut partition = Partition { log, ..partition() };
        assert_eq!(partition.log(&disk.shared(), now).err(), Some(ErrorCode::KAFKA_STORAGE_ERROR));
        assert!(!partition.is_online() && !partition.set_spare(false), "it may be the only copy");
        assert!(partition.set_spare(true));
        assert_eq!(partition.log(&disk.shared(), now).unwrap().log_end_offset(), Offset(1));
        assert!(!partition.set_spare(true), "there is nothing to mend");
    }

    /// Between two reigns a producer may have written, and ended its transaction, on another broker.
    #[test]
    fn a_new_reign_knows_nobody_who_asked_to_begin_under_an_earlier_one() {
        let mut partition = partition();
        let producer_id = ProducerId(7);
        let beginner = Beginner { producer_id, producer_epoch: ProducerEpoch(0), sequence: 5, adds: false };
        partition.become_leader(LeaderEpoch(1), Monotonic(0));
        let guard = partition.verifications.begin(&beginner, Timestamp(0));
        partition.become_follower(LeaderEpoch(2));
        partition.become_leader(LeaderEpoch(3), Monotonic(0));
        assert_eq!(partition.verifications.sequence_min(producer_id), None);
        assert_ne!(partition.verifications.begin(&beginner, Timestamp(0)), guard);
        assert!(!partition.verifications.holds(producer_id, guard));
    }

    /// Source: Kafka `UnifiedLog`, which keeps its `VerificationStateEntry` when the leader epoch rises.
    #[test]
    fn who_has_asked_to_begin_may_go_on_when_the_leader_stays() {
        let mut partition = partition();
        let producer_id = ProducerId(7);
        let beginner = Beginner { producer_id, producer_epoch: ProducerEpoch(0), sequence: 5, adds: false };
        partition.become_leader(LeaderEpoch(1), Monotonic(0));
        let guard = partition.verifications.begin(&beginner, Timestamp(0));
        partition.become_leader(LeaderEpoch(2), Monotonic(0));
        assert!(partition.verifications.holds(producer_id, guard));
        partition.become_leader(LeaderEpoch(4), Monotonic(0));
        assert!(!partition.verifications.holds(producer_id, guard), "another may have led in between");
    }

    #[test]
    fn acknowledgements_wait_in_the_order_of_their_offsets() {
        let mut partition = partition();
        let mut purgatory = Purgatory::default();
        let mut park = || purgatory.park((), Monotonic::NEVER, None);
        let (later, again) = (park(), park());
        partition.await_ack(Offset(5), later);
        // An earlier batch, sent once more.
        partition.await_ack(Offset(3), again);
        assert_eq!(partition.produce_waiters, [(Offset(3), again), (Offset(5), later)]);
    }

    #[test]
    fn fetches_whose_time_was_up_are_not_remembered_for_ever() {
        let mut partition = partition();
        let mut purgatory = Purgatory::default();
        let lasting = purgatory.park((), Monotonic::NEVER, None);
        partition.await_records(lasting, ReaderKind::Consumer, |_| true);
        for _ in 0..10_000 {
            let waiter = purgatory.park((), Monotonic(0) + Duration::from_millis(500), None);
            partition.await_records(waiter, ReaderKind::Consumer, |id| purgatory.contains(id));
            purgatory.take(waiter);
        }
        assert!(partition.fetch_waiters.len() < 32, "{} are remembered", partition.fetch_waiters.len());
        assert!(partition.fetch_waiters.contains(&lasting));
    }
}
