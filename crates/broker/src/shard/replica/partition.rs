//! `Partition`: one replica on this broker, with its log, its replication state and its delayed requests.

use std::collections::VecDeque;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::min_isr::TWO_COPIES_REPLICA_COUNT_MIN;
use ottla_metadata::config::{AckDurability, BrokerConfig};
use ottla_protocol::budget::Reservation;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId};
use ottla_replication::partition::follower::RepeatedTruncations;
use ottla_replication::standing::{Evidence, Reason, Standing};
use ottla_storage::conditions::KeyWrites;
use ottla_storage::io::{Disk, StorageError};
use ottla_storage::journal::JournaledBatches;
use ottla_storage::log::{FlushTicket, Flushed, JournalTicket, Log, LogFence, OpenContext};
use ottla_storage::proof::DeletedPrefix;
use ottla_storage::recovery::unsynced_size;
use remote::RemoteReplica;
use replicas::LeaderLog;
use standing::Decision;

use super::verification::Verifications;
use crate::config::source::EffectiveTopicConfig;
use crate::log_event::{FailedRead, LogEvent};
use crate::quota::wait::QuotaWait;
use crate::shard::log_manager::ManagedLog;
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::rpc::fetch::ReaderKind;

mod key_writes;
mod log_job;
pub(crate) mod remote;
mod replicas;
mod restored;
mod standing;
mod waiters;

pub(crate) use replicas::Replicas;
pub(crate) use restored::Restored;
pub(crate) use standing::role_of;
pub(crate) use waiters::PartitionWaiters;

/// Time for which the readers of a corrupt range get a retriable error, if it may have an intact copy.
pub(super) const REPAIR_TIME: Duration = Duration::from_secs(30);
/// Time after a fetch of a recopy during which its source starts no compaction that removes deletions.
pub(super) const RECOPY_HOLD_TIME: Duration = Duration::from_secs(30);

/// The state of a partition's log.
pub(crate) enum LogState {
    /// Not opened yet. A job may be opening it.
    Closed {
        /// The partition directory.
        partition_dir: PathBuf,
        /// The checkpoints and options with which to open the log.
        open: OpenContext,
        /// `true` if the directory does not exist yet.
        is_new: bool,
    },
    /// Open, in the nonblocking mode.
    Open(Box<Log>),
    /// Open, but a job has it.
    Busy {
        /// The partition directory.
        partition_dir: PathBuf,
        /// The checkpoints from before the job. They stay valid, as those on disk do.
        recovery_point: Offset,
        log_start_offset: Offset,
    },
    /// The log directory failed, or the log is unreadable: offline until the broker restarts. An existing log
    /// that failed to open keeps its checkpoints.
    Offline(Option<KeptCheckpoints>),
}

/// The checkpoints of an unreadable log. With them, the next start detects records that a repair has removed.
pub(crate) struct KeptCheckpoints {
    pub recovery_point: Offset,
    pub log_start_offset: Offset,
    /// The batches that the failed recovery had to replay. The trash needs them, if the topic is deleted.
    pub journaled: Option<Arc<JournaledBatches>>,
    /// `true` if a power loss may have torn the log.
    pub may_be_torn: bool,
}

/// A partition of which this broker holds a replica.
pub(crate) struct Partition {
    id: PartitionId,
    topic: Arc<str>,
    /// Index of its log directory.
    log_dir: usize,
    topic_config: Arc<EffectiveTopicConfig>,
    leader_epoch: LeaderEpoch,
    is_leader: bool,
    /// Offset below which every record is on every in-sync replica. Invariant: `log_start <= high_watermark
    /// <= log_end` once the log is open; never goes back within one leader epoch.
    high_watermark: Offset,
    /// The offset in the cleaner checkpoint, which is restored when the log is opened.
    cleaned_up_to: Option<Offset>,
    /// The other replicas; `None` if this is the only one.
    replicas: Option<Box<Replicas>>,
    /// The remote segments; `None` unless the topic is tiered.
    remote: Option<Box<RemoteReplica>>,
    /// A throttled follower's wait for its quota.
    pub(super) throttle_wait: QuotaWait,
    log: LogState,
    /// The standing of the log, which is the use that the broker may make of it. Invariant: it is `Serve` if
    /// the log is open or busy, and `AwaitOperator` if and only if the log is offline.
    decision: Decision,
    /// The fence of the job that opens the log or has it.
    log_job: Option<LogFence>,
    /// The earliest time at which the next log job may start.
    next_log_job: Monotonic,
    /// `true` while a flush job is running.
    is_flush_in_flight: bool,
    /// The offset up to which a flush is required.
    flush_target: Offset,
    /// Set if recovery has scanned several segments. After another crash, recovery would scan them again,
    /// unless a flush has ended and its checkpoint has been written.
    has_unflushed_recovery: bool,
    /// The time at which `flush.ms` requires the next flush; `None` if no record waits for one.
    flush_deadline: Option<Monotonic>,
    /// Writes that `flush.messages` holds back, each with the offset that the recovery point must reach.
    flush_waiters: VecDeque<(Offset, DelayedOperationId)>,
    /// The high watermark at the last check of the delayed fetches.
    fetch_seen: Offset,
    /// Writes with acks=all that wait, each with the offset that [`Self::acknowledgeable`] must reach. Sorted
    /// by that offset.
    produce_waiters: VecDeque<(Offset, DelayedOperationId)>,
    /// DeleteRecords requests that wait until the log start offset is durable on all replicas, with that
    /// offset.
    delete_waiters: Vec<(Offset, DelayedOperationId)>,
    /// `true` if the fetcher has more to report to the leader once the log is flushed.
    is_fetcher_waiting: bool,
    /// Fetches that wait for records.
    fetch_waiters: Vec<DelayedOperationId>,
    /// Time of the last access to the log.
    last_used: Monotonic,
    /// A disk failure while opening or reading the log. The `ReplicaManager` has yet to take the directory
    /// offline.
    disk_failure: Option<StorageError>,
    /// The time at which the log was found to be corrupt, until it is repaired.
    corrupt_since: Option<Monotonic>,
    /// The time until which another replica may be recopying the log.
    recopied_until: Monotonic,
    /// For a mirror topic, the end of the cleanup lease.
    cleanup_allowed_until: Monotonic,
    /// `true` if `retention.bytes` was lowered since the free space was last checked.
    has_lowered_retention: bool,
    /// `true` if the replica has led since startup, or a leader has found no divergence in its log.
    is_log_validated: bool,
    /// `true` if the replica started with an empty log because its former log directory is gone.
    has_lost_log: bool,
    /// Set if the topic has come back from the trash.
    restored: Option<Restored>,
    /// The verification state of producers that are about to begin a transaction.
    verifications: Verifications,
    /// The keys that this leader has appended to a topic with conditional append.
    key_writes: Option<Box<(KeyWrites, Reservation)>>,
    /// During a move to another log directory, the offset up to which the copy is flushed. Later records are
    /// not acknowledged.
    copied_up_to: Option<Offset>,
    /// After a resignation, the replica does not fetch before this time unless its disk has free space again.
    fetch_paused_until: Monotonic,
    /// The leader's high watermark in the last response to this follower's fetch.
    leader_high_watermark: Offset,
    /// The truncations that the current leader has required of this follower.
    truncations: RepeatedTruncations,
}

impl Partition {
    /// Creates a replica that does not lead, and knows neither a leader epoch nor other replicas yet.
    pub fn new(
        id: PartitionId,
        topic: Arc<str>,
        log_dir: usize,
        topic_config: Arc<EffectiveTopicConfig>,
        log: LogState,
        high_watermark: Offset,
    ) -> Self {
        let mut partition = Self {
            id,
            remote: None,
            throttle_wait: QuotaWait::default(),
            topic,
            log_dir,
            topic_config,
            leader_epoch: LeaderEpoch::UNKNOWN,
            is_leader: false,
            high_watermark,
            cleaned_up_to: None,
            replicas: None,
            decision: Decision::new(&log),
            log,
            log_job: None,
            next_log_job: Monotonic(0),
            is_flush_in_flight: false,
            flush_target: Offset::ZERO,
            has_unflushed_recovery: false,
            flush_deadline: None,
            flush_waiters: VecDeque::new(),
            fetch_seen: Offset::ZERO,
            produce_waiters: VecDeque::new(),
            delete_waiters: Vec::new(),
            is_fetcher_waiting: false,
            fetch_waiters: Vec::new(),
            last_used: Monotonic(0),
            disk_failure: None,
            corrupt_since: None,
            recopied_until: Monotonic(0),
            cleanup_allowed_until: Monotonic(0),
            has_lowered_retention: false,
            is_log_validated: false,
            has_lost_log: false,
            restored: None,
            verifications: Verifications::default(),
            key_writes: None,
            copied_up_to: None,
            fetch_paused_until: Monotonic(0),
            leader_high_watermark: Offset::ZERO,
            truncations: RepeatedTruncations::default(),
        };
        partition.update_tiering();
        partition
    }

    /// Returns the topic id and the index.
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// Returns `true` if the topic has an `ottla.delay.target`.
    pub fn is_delay_topic(&self) -> bool {
        !self.topic_config.topic.delay_target.is_empty()
    }

    /// Returns `true` if the topic has an `ottla.mirror.name`.
    pub fn is_mirror(&self) -> bool {
        !self.topic_config.topic.mirror_name.is_empty()
    }

    /// Sets the end of a mirror topic's cleanup lease.
    pub fn allow_cleanup_until(&mut self, end: Monotonic) {
        self.cleanup_allowed_until = end;
    }

    /// Returns the name of the topic.
    pub fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    /// Returns the index of the log directory.
    pub fn log_dir(&self) -> usize {
        self.log_dir
    }

    /// Returns the configs of the topic.
    pub fn topic_config(&self) -> &Arc<EffectiveTopicConfig> {
        &self.topic_config
    }

    /// Returns the latest leader epoch that this replica knows.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Returns `true` if this replica is the leader.
    pub fn is_leader(&self) -> bool {
        self.is_leader
    }

    /// Returns the offset below which every record is on every in-sync replica.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the other replicas; `None` if this is the only one.
    pub fn replicas(&self) -> Option<&Replicas> {
        self.replicas.as_deref()
    }

    /// Like [`Self::replicas`], but mutable.
    pub fn replicas_mut(&mut self) -> Option<&mut Replicas> {
        self.replicas.as_deref_mut()
    }

    /// Returns the remote segments; `None` unless the topic is tiered.
    pub fn remote(&self) -> Option<&RemoteReplica> {
        self.remote.as_deref()
    }

    /// Like [`Self::remote`], but mutable.
    pub fn remote_mut(&mut self) -> Option<&mut RemoteReplica> {
        self.remote.as_deref_mut()
    }

    /// Returns the state of the producers that are about to begin a transaction.
    pub fn verifications(&self) -> &Verifications {
        &self.verifications
    }

    /// Like [`Self::verifications`], but mutable.
    pub fn verifications_mut(&mut self) -> &mut Verifications {
        &mut self.verifications
    }

    /// Removes the verification state that is older than `producer.id.expiration.ms`.
    pub fn expire_verifications(&mut self, now: Timestamp) {
        self.verifications.expire(now, self.topic_config.log.producer_id_expiration_ms);
    }

    /// Applies changed topic configs to the log, the replicas and the remote segments.
    pub fn set_topic_config(
        &mut self,
        topic_config: &Arc<EffectiveTopicConfig>,
        broker: &BrokerConfig,
        now: Monotonic,
    ) {
        // A mirror topic's cleanup lease covers only the configs that its fetcher has confirmed, so a change
        // of those configs ends the lease.
        let old = &self.topic_config.topic;
        let new = &topic_config.topic;
        if old.mirror_state != new.mirror_state || old.cleanup_rules() != new.cleanup_rules() {
            self.cleanup_allowed_until = Monotonic(0);
        }

        // An operator who lowers `retention.bytes` far below the log's size on a full disk wants to empty the
        // log. With this flag, the `LogManager` then deletes the oldest segment, which retention would keep.
        let limit = |config: &EffectiveTopicConfig| config.log.retention_bytes.unwrap_or(u64::MAX);
        self.has_lowered_retention |= limit(topic_config) < limit(&self.topic_config);

        self.topic_config = Arc::clone(topic_config);
        self.update_tiering();
        if let Some(log) = self.log_if_open() {
            log.set_config(Arc::clone(&topic_config.log));
        }
        if let Some(replicas) = &mut self.replicas {
            replicas.configured(topic_config, broker, now);
        }
        self.flush_if_exposed();
    }

    /// Returns the offset that the cleaner checkpoint had at startup.
    pub fn cleaned_up_to(&self) -> Option<Offset> {
        self.cleaned_up_to
    }

    /// Sets the offset from which the cleaner continues once the log is open.
    pub fn restore_cleaner_checkpoint(&mut self, cleaned_up_to: Option<Offset>) {
        self.cleaned_up_to = cleaned_up_to;
    }

    /// Returns `true` if the replica started with an empty log because its former log directory is gone.
    pub fn has_lost_log(&self) -> bool {
        self.has_lost_log
    }

    /// Records that the former log directory of this new replica is gone.
    pub fn mark_log_lost(&mut self) {
        self.has_lost_log = true;
    }

    /// Takes the disk failure for which the log directory must go offline.
    pub fn take_disk_failure(&mut self) -> Option<StorageError> {
        self.disk_failure.take()
    }

    /// During a move to another log directory, returns the offset up to which the copy is flushed.
    pub fn copied_up_to(&self) -> Option<Offset> {
        self.copied_up_to
    }

    /// Limits acknowledgements to the records below `offset`, or removes the limit. Returns the previous one.
    pub fn set_copied_up_to(&mut self, offset: Option<Offset>) -> Option<Offset> {
        std::mem::replace(&mut self.copied_up_to, offset)
    }

    /// Returns the time at which `flush.ms` requires the next flush.
    pub fn flush_deadline(&self) -> Option<Monotonic> {
        self.flush_deadline
    }

    /// Schedules or cancels the flush that `flush.ms` requires. Returns the previous deadline.
    pub fn set_flush_deadline(&mut self, deadline: Option<Monotonic>) -> Option<Monotonic> {
        std::mem::replace(&mut self.flush_deadline, deadline)
    }

    /// Returns `topic-index`, as Kafka writes a partition in log messages.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.id.partition)
    }

    /// Returns the log if it is open.
    ///
    /// Panics if an open log has another standing than `Serve`. Every append and every fetch gets the log
    /// from this function.
    pub fn log_if_open(&mut self) -> Option<&mut Log> {
        if self.lacks_remote_storage() {
            return None;
        }

        let standing = self.standing();
        match &mut self.log {
            LogState::Open(log) => {
                assert!(
                    matches!(standing, Standing::Serve),
                    "log {:?} is open: {:?}",
                    self.id,
                    self.decision
                );
                Some(log)
            }
            LogState::Closed { .. } | LogState::Busy { .. } | LogState::Offline(_) => None,
        }
    }

    /// Returns the log's state, for reports that must not open it.
    pub fn log_state(&self) -> &LogState {
        &self.log
    }

    /// Removes the log permanently, because the partition is deleted or the shard stops.
    pub fn take_log(&mut self) -> LogState {
        self.set_evidence(Evidence::Inaccessible(Reason::Stopped));
        std::mem::replace(&mut self.log, LogState::Offline(None))
    }

    /// Replaces the log with its copy in another log directory. Returns the previous log, if it was open.
    ///
    /// Panics if a flush is in flight: its result would be applied to the copy.
    pub fn replace_log(&mut self, mut copy: Box<Log>, log_dir: usize, now: Monotonic) -> Option<Box<Log>> {
        assert!(!self.is_flush_in_flight, "a flush of the log is in flight");
        assert!(!self.has_log_job(), "a job has the log");

        copy.set_nonblocking(true);
        self.log_dir = log_dir;
        self.copied_up_to = None;
        let end = copy.log_end_offset();
        let original = std::mem::replace(&mut self.log, LogState::Open(copy));

        // After a crash the copy may be longer than the original.
        if !matches!(&original, LogState::Open(log) if log.log_end_offset() == end) {
            self.restore_leadership(now);
        }

        match original {
            LogState::Open(original) => Some(original),
            LogState::Closed { .. } | LogState::Busy { .. } | LogState::Offline(_) => None,
        }
    }

    /// Deletes a prefix of an open log that the log's copy in another log directory had already deleted
    /// before a crash. Does nothing unless the prefix ends within the log.
    pub fn restore_log_start(&mut self, deleted: DeletedPrefix, now: Monotonic) {
        let offset = deleted.end();
        let Some(log) = self.log_if_open() else { return };

        if log.log_start_offset() < offset && offset <= log.log_end_offset() {
            log.delete_prefix(deleted);
            self.high_watermark = self.high_watermark.max(offset);
            self.restore_leadership(now);
        }
    }

    /// Takes the replica offline after a disk failure, until the broker restarts.
    pub fn take_offline(&mut self) {
        if let Some(replicas) = &mut self.replicas {
            // Followers whose fetches are rejected appear to lag, and must not leave the ISR for that.
            replicas.resign();
        }

        self.log = LogState::Offline(None);
        self.log_job = None;
        self.set_evidence(Evidence::Inaccessible(Reason::DiskFailed));
    }

    /// Logs a failed read of the local log, and returns the error for the reader.
    pub fn on_read_failed(&mut self, error: StorageError, now: Monotonic) -> ErrorCode {
        if error.is_would_block() {
            return ErrorCode::KAFKA_STORAGE_ERROR;
        }

        if let Some(log) = self.log_if_open() {
            log.suspect_hole(&error);
        }

        let is_corrupt = error.is_corruption();

        // For a while, readers of a known corrupt range retry, if another replica or the remote storage may
        // have an intact copy with which to repair it.
        if is_corrupt && self.log_if_open().is_some_and(|log| log.tracks_corruption(&error)) {
            let may_have_copy = self.replicas.is_some() || self.remote.is_some();
            let is_retriable = self.corrupt_for(now) < REPAIR_TIME && may_have_copy;
            return if is_retriable { ErrorCode::KAFKA_STORAGE_ERROR } else { ErrorCode::CORRUPT_MESSAGE };
        }

        let event =
            if is_corrupt { Some(LogEvent::CorruptLog(self.failed_read(None, &error))) } else { None };
        let event = event.as_ref().map(LogEvent::as_field);
        tracing::error!(event, partition = self.name(), %error, is_corrupt, "read failed");

        // Clients retry after a storage error. Corruption is permanent, so they must report it instead.
        if is_corrupt {
            return ErrorCode::CORRUPT_MESSAGE;
        }

        let leader = self.replicas.as_ref().and_then(|replicas| replicas.leading());
        if leader.is_some_and(|leader| leader.electable_replicas().next().is_some()) {
            // Other replicas have the records, so one of them should become the leader.
            self.disk_failure = Some(error);
        }

        ErrorCode::KAFKA_STORAGE_ERROR
    }

    /// Returns the event data of a log line about records that cannot be read.
    pub fn failed_read(&self, offset: Option<Offset>, cause: &dyn Display) -> FailedRead {
        let topic = self.topic.to_string();
        FailedRead { topic, partition: self.id.partition, offset, cause: cause.to_string() }
    }

    /// Records that the log is corrupt, and returns the time since that was first found.
    pub fn corrupt_for(&mut self, now: Monotonic) -> Duration {
        now.since(*self.corrupt_since.get_or_insert(now))
    }

    /// Returns `true` if the log had a corrupt range when it was last open.
    pub const fn is_known_corrupt(&self) -> bool {
        self.corrupt_since.is_some()
    }

    /// Records a fetch that may belong to another replica's recopy.
    pub fn on_recopy_fetch(&mut self, now: Monotonic) {
        self.recopied_until = now + RECOPY_HOLD_TIME;
    }

    /// Records that the log has no corrupt range.
    pub fn mark_intact(&mut self) {
        self.corrupt_since = None;
    }

    /// Makes the replica the leader in `epoch`. Without other replicas, every written record is committed.
    pub fn become_leader(&mut self, epoch: LeaderEpoch, now: Monotonic) {
        assert!(epoch >= self.leader_epoch, "leader epoch decreased: {} -> {epoch}", self.leader_epoch);

        // Keep the transaction verification state only if this broker stayed leader and the epoch rose by at
        // most one, as when a reassignment completes. Otherwise another broker may have led in between, and a
        // verified producer may have ended its transaction there.
        if !self.is_leader || epoch.0 > self.leader_epoch.0 + 1 {
            self.verifications.clear();
            self.forget_key_writes();
        }

        self.is_leader = true;
        self.is_log_validated = true;
        self.leader_epoch = epoch;
        self.restore_leadership(now);
    }

    /// Makes the replica a follower in `epoch`, which may have no leader.
    pub fn become_follower(&mut self, epoch: LeaderEpoch) {
        self.is_leader = false;
        self.forget_key_writes();
        self.leader_epoch = self.leader_epoch.max(epoch);
        if let Some(replicas) = &mut self.replicas {
            replicas.resign();
        }
    }

    /// Applies the replica assignment from the metadata.
    pub fn set_replicas(&mut self, replicas: Option<Box<Replicas>>, now: Monotonic) {
        let before = std::mem::replace(&mut self.replicas, replicas);
        match (&mut self.replicas, before) {
            (Some(replicas), before) => replicas.succeed(before, now),
            // The delayed fetches of former followers become ordinary ones, and will get an error.
            (None, Some(mut before)) => self.fetch_waiters.append(&mut before.waiters),
            (None, None) => {}
        }
    }

    /// Initializes the leader state and the high watermark, if this replica leads and its log is open.
    pub fn restore_leadership(&mut self, now: Monotonic) {
        if !self.is_leader || self.lacks_remote_storage() {
            return;
        }

        let epoch = self.leader_epoch;
        let offsets = self.leader_log();
        if let (LogState::Open(log), Some(offsets)) = (&mut self.log, offsets) {
            log.assign_leader_epoch(epoch);
            self.high_watermark = match &mut self.replicas {
                None => offsets.committed_alone(),
                Some(replicas) => replicas.become_leader(offsets, self.high_watermark, now),
            };
            log.on_high_watermark(self.high_watermark);
            // Durability that depended on other replicas may now depend on this disk.
            self.request_flush_if_required(offsets.end);
        }
    }

    /// Raises the high watermark to the offset that all in-sync replicas have, after an append, a flush or a
    /// follower's fetch.
    pub fn advance_high_watermark(&mut self, now: Monotonic) {
        let offsets = self.leader_log();
        if let (LogState::Open(log), Some(offsets)) = (&mut self.log, offsets) {
            let from = self.high_watermark;
            let to = match &mut self.replicas {
                None => offsets.committed_alone().max(from),
                Some(replicas) => replicas.appended(offsets, now).unwrap_or(from),
            };
            assert!(to >= from, "high watermark decreased: {from} -> {to}");
            self.high_watermark = to;
            log.on_high_watermark(to);
        }
    }

    /// Returns the offsets of the log from which the high watermark is computed, if the log is open.
    fn leader_log(&self) -> Option<LeaderLog> {
        let LogState::Open(log) = &self.log else { return None };
        let counts_only_flushed = self.replicates_only_flushed() || self.commits_only_flushed();
        let synced_end = if counts_only_flushed { Some(log.recovery_point()) } else { None };
        Some(LeaderLog { start: log.deleted_end(), end: log.log_end_offset(), synced_end })
    }

    /// Sets a follower's high watermark. A truncation can lower it.
    pub fn follow_high_watermark(&mut self, high_watermark: Offset) {
        debug_assert!(!self.is_leader, "only a follower adopts a high watermark");
        self.high_watermark = high_watermark;
        if let LogState::Open(log) = &mut self.log {
            log.on_high_watermark(high_watermark);
        }
    }

    /// Records that the leader has found no divergence in this follower's log.
    pub fn on_log_validated(&mut self) {
        self.is_log_validated = true;
    }

    /// Returns the high watermark in the leader's last response to this follower.
    pub fn leader_high_watermark(&self) -> Offset {
        self.leader_high_watermark
    }

    /// Records the high watermark in a response of the leader.
    pub fn set_leader_high_watermark(&mut self, high_watermark: Offset) {
        self.leader_high_watermark = high_watermark;
    }

    /// Returns the truncations that the current leader has required of this follower.
    pub fn truncations_mut(&mut self) -> &mut RepeatedTruncations {
        &mut self.truncations
    }

    /// Stops fetching until `deadline`, after a resignation.
    pub fn pause_fetching_until(&mut self, deadline: Monotonic) {
        self.fetch_paused_until = deadline;
    }

    /// Returns `true` until the deadline of [`Self::pause_fetching_until`].
    pub fn is_fetch_paused(&self, now: Monotonic) -> bool {
        self.fetch_paused_until > now
    }

    /// Returns `true` if the fetcher has more to report to the leader once the log is flushed: a later log
    /// end offset, or a deletion that is not durable yet. Stores the result for [`Self::resume_fetcher`].
    pub fn await_flush_for_fetcher(&mut self) -> bool {
        self.is_fetcher_waiting = self.must_flush_before_fetch()
            || self.log_if_open().is_some_and(|log| log.has_unsynced_deletion());
        self.is_fetcher_waiting
    }

    /// Returns `true` if the flush that the fetcher waits for has ended.
    pub fn resume_fetcher(&mut self) -> bool {
        let may_resume = self.is_fetcher_waiting && !self.must_flush_before_fetch();
        if may_resume {
            self.await_flush_for_fetcher();
        }
        may_resume
    }

    /// Returns `true` if the ISR is large enough for writes with acks=all.
    pub fn has_enough_replicas(&self) -> bool {
        self.replicas.as_ref().is_none_or(|replicas| replicas.are_enough())
    }

    /// Returns `true` if the high watermark covers everything that earlier leaders committed. A new leader
    /// must wait for its followers' fetches first.
    pub fn is_high_watermark_current(&self) -> bool {
        if self.commits_only_flushed() && !self.is_delay_topic() && !self.is_mirror() {
            // The checkpointed recovery point may be below the one from before a crash.
            return self.high_watermark >= self.readable_end(ReaderKind::Follower);
        }

        let leader = self.replicas.as_ref().and_then(|replicas| replicas.leading());
        leader.is_none_or(|leader| leader.is_high_watermark_current())
    }

    /// Returns `true` if consumers may read from this replica: the leader, or a follower (KIP-392). A power
    /// loss can restore records that a follower had truncated, below its checkpointed high watermark, so the
    /// leader must have validated its log first.
    pub fn serves_consumers(&self) -> bool {
        self.is_leader || (self.replicas.is_some() && self.is_log_validated)
    }

    /// Returns the offset up to which `reader` may read: the log end for a follower, else the high watermark.
    pub fn readable_end(&self, reader: ReaderKind) -> Offset {
        match (&self.log, reader) {
            (LogState::Open(log), ReaderKind::Follower) => log.log_end_offset(),
            _ => self.high_watermark,
        }
    }

    /// Returns the offset below which acks=all writes may be acknowledged: they are on all in-sync replicas
    /// and, if the topic's durability requires it, flushed.
    pub fn acknowledgeable(&self) -> Offset {
        let durable_end = match &self.log {
            LogState::Open(log) if self.waits_for_flush() && !has_bug(Bug::AcknowledgeUnsynced) => {
                self.high_watermark.min(log.recovery_point())
            }
            LogState::Open(_) => self.high_watermark,
            // The log may have been closed for a repair, with unsynced records.
            LogState::Closed { .. } | LogState::Busy { .. } | LogState::Offline(_) => Offset::ZERO,
        };

        // During a move to another log directory, the copy must have the records too.
        match self.copied_up_to {
            Some(copied_up_to) => durable_end.min(copied_up_to),
            None => durable_end,
        }
    }

    /// Returns `true` if acks=all writes wait for a local flush: the topic requires it, no other replica
    /// provides the durability, or the log was just truncated.
    fn waits_for_flush(&self) -> bool {
        let is_alone = self.replicas.as_ref().is_none_or(|replicas| replicas.has_sole_replica);
        let replica_count = self.replicas.as_ref().map_or(1, |replicas| replicas.count());

        // A truncated batch that a crash brings back can have a higher epoch than the committed records that
        // have replaced it. It would win an election by comparison, so those records must be on the disk.
        let may_undo_truncation = matches!(&self.log, LogState::Open(log) if log.may_undo_truncation());

        self.topic_config.ack_waits_for_sync
            || (!is_alone && may_undo_truncation)
            || (self.topic_config.syncs_two_copies && replica_count >= TWO_COPIES_REPLICA_COUNT_MIN)
            || (is_alone && self.topic_config.topic.ack_durability == AckDurability::Auto)
    }

    /// Returns `true` if a record counts as replicated to this replica only once it is flushed. The
    /// controller may shrink the ISR to any one member at any time, so each needs the record on its disk
    /// (docs/design/durability.md#power-loss).
    fn replicates_only_flushed(&self) -> bool {
        self.replicas.is_some()
            && self.waits_for_flush()
            && (self.is_leader || !has_bug(Bug::FetchBeforeSync))
    }

    /// Returns `true` if a follower must not report its log end offset to the leader before the next flush.
    pub fn must_flush_before_fetch(&self) -> bool {
        let is_unsynced =
            matches!(&self.log, LogState::Open(log) if log.recovery_point() < log.log_end_offset());
        is_unsynced && self.replicates_only_flushed()
    }

    /// Requests a flush of the whole log if the records in it have come to depend on this broker's disk: the
    /// topic's durability requires it, or the ISR is below `min.insync.replicas`. Returns `true` if a flush
    /// is due.
    pub fn flush_if_exposed(&mut self) -> bool {
        let LogState::Open(log) = &self.log else { return false };
        let is_auto = self.topic_config.topic.ack_durability == AckDurability::Auto;
        let is_exposed = self.waits_for_flush() || (is_auto && !self.has_enough_replicas());
        if is_exposed && !has_bug(Bug::FetchBeforeSync) {
            self.flush_target = self.flush_target.max(log.log_end_offset());
        }

        self.needs_flush()
    }

    /// Returns `true` if a flush is required and none is in flight.
    pub fn needs_flush(&self) -> bool {
        let LogState::Open(log) = &self.log else { return false };
        // Persist a new log start offset soon, so that deleted records do not reappear after a crash.
        let is_due = self.flush_target > log.recovery_point() || !log.is_log_start_known();
        !self.is_flush_in_flight && (is_due || log.has_unsynced_segment())
    }

    /// Returns `true` if a background flush is due, and no other flush is required or in flight.
    pub fn wants_background_flush(&self) -> bool {
        let LogState::Open(log) = &self.log else { return false };
        log.is_background_flush_due() && !self.is_flush_in_flight && !self.needs_flush()
    }

    /// Requests a flush up to `end`, whatever the topic's durability.
    pub fn request_flush(&mut self, end: Offset) {
        self.flush_target = self.flush_target.max(end);
    }

    /// Requests a flush up to `end`, if the topic's durability requires one.
    pub fn request_flush_if_required(&mut self, end: Offset) {
        if self.waits_for_flush() {
            self.flush_target = self.flush_target.max(end);
        }
    }

    /// Returns `true` if at least `flush.messages` records below `end` are not known to be on the disk.
    /// Source: Kafka `UnifiedLog.append`.
    pub fn is_flush_due(&self, end: Offset) -> bool {
        let limit = self.topic_config.topic.flush_messages;
        matches!(&self.log, LogState::Open(log) if end.0 - log.recovery_point().0 >= limit)
    }

    /// Requests a flush if `flush.messages` requires one, if replication waits for one, or if the next roll
    /// would have to wait for one.
    pub fn limit_unflushed(&mut self) {
        let end = self.readable_end(ReaderKind::Follower);
        let LogState::Open(log) = &self.log else { return };

        let is_awaited = self.replicates_only_flushed() || self.commits_only_flushed();
        if self.is_flush_due(end) || is_awaited || log.has_unsynced_truncation() {
            self.request_flush(end);
        }
    }

    /// Returns the time by which `flush.ms` requires a flush, if the log has records that no requested flush
    /// covers.
    pub fn required_flush(&self, now: Monotonic) -> Option<Monotonic> {
        let LogState::Open(log) = &self.log else { return None };
        let flush_ms = self.topic_config.topic.flush_ms;
        if flush_ms == i64::MAX {
            return None;
        }

        let covered_end = log.recovery_point().max(self.flush_target);
        if log.log_end_offset() <= covered_end {
            return None;
        }

        Some(now + Duration::from_millis(flush_ms.unsigned_abs()))
    }

    /// Begins a flush of everything that is written.
    pub fn start_flush(&mut self) -> Result<Option<FlushTicket>, StorageError> {
        let LogState::Open(log) = &mut self.log else { return Ok(None) };
        let ticket = log.flush_ticket()?;
        self.is_flush_in_flight = ticket.is_some();
        Ok(ticket)
    }

    /// Handles a successful flush. Returns `true` if the checkpoint should be written soon, so that the next
    /// start need not repeat this one's recovery.
    pub fn end_flush(&mut self, flushed: &Flushed) -> bool {
        self.is_flush_in_flight = false;
        if let LogState::Open(log) = &mut self.log {
            log.mark_flushed(flushed);
        }

        std::mem::take(&mut self.has_unflushed_recovery)
    }

    /// Handles a failed flush.
    pub fn abandon_flush(&mut self) {
        self.is_flush_in_flight = false;
    }

    /// Returns `true` if a flush is in flight.
    pub fn is_flushing(&self) -> bool {
        self.is_flush_in_flight
    }

    /// Returns `true` if the log is open and has an ongoing transaction of the producer.
    pub fn has_open_transaction(&self, producer_id: ProducerId, epoch: ProducerEpoch) -> bool {
        matches!(&self.log, LogState::Open(log) if log.has_open_transaction(producer_id, epoch))
    }

    /// Returns the producer's last epoch, if the log is open and has state for the producer.
    pub fn producer_epoch(&self, producer_id: ProducerId) -> Option<ProducerEpoch> {
        match &self.log {
            LogState::Open(log) => log.producer_epoch(producer_id),
            LogState::Closed { .. } | LogState::Busy { .. } | LogState::Offline(_) => None,
        }
    }

    /// Compares a client's leader epoch with the current one; -1 skips the check.
    ///
    /// Errors: `FENCED_LEADER_EPOCH` if `client_epoch` is older, and `UNKNOWN_LEADER_EPOCH` if it is newer.
    pub fn check_epoch(&self, client_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        if client_epoch == LeaderEpoch::UNKNOWN || client_epoch == self.leader_epoch {
            Ok(())
        } else if client_epoch < self.leader_epoch {
            Err(ErrorCode::FENCED_LEADER_EPOCH)
        } else {
            Err(ErrorCode::UNKNOWN_LEADER_EPOCH)
        }
    }

    /// Returns `true` if the log has not been opened since an unclean shutdown.
    pub fn needs_recovery(&self) -> bool {
        matches!(&self.log, LogState::Closed { open, is_new: false, .. } if !open.had_clean_shutdown)
    }

    /// Returns the number of bytes that recovery must read, or `u64::MAX` if that is unknown.
    pub fn unsynced_size(&self, disk: &dyn Disk) -> u64 {
        match &self.log {
            LogState::Closed { partition_dir, open, .. } => {
                unsynced_size(disk, partition_dir, open.recovery_point).unwrap_or(u64::MAX)
            }
            LogState::Open(_) | LogState::Busy { .. } | LogState::Offline(_) => 0,
        }
    }

    /// Returns `true` if the log exists but has failed to open, though its disk works.
    pub fn is_unreadable(&self) -> bool {
        self.standing() == Standing::AwaitOperator(Reason::Unreadable) && self.disk_failure.is_none()
    }

    /// Returns `true` unless the log is known to be unusable.
    pub fn is_online(&self) -> bool {
        !matches!(self.standing(), Standing::AwaitOperator(_)) && !self.lacks_remote_storage()
    }
}

impl ManagedLog for Partition {
    fn name(&self) -> String {
        self.name()
    }

    fn is_leader(&self) -> bool {
        self.is_leader()
    }

    fn log_dir(&self) -> usize {
        self.log_dir
    }

    fn topic_config(&self) -> &EffectiveTopicConfig {
        &self.topic_config
    }

    fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    fn is_cleanup_held(&self, now: Monotonic) -> bool {
        self.is_mirror() && now >= self.cleanup_allowed_until
    }

    fn is_recopy_source(&self, now: Monotonic) -> bool {
        now < self.recopied_until
    }

    fn verified_copy_end(&self) -> Offset {
        match self.remote.as_ref().and_then(|remote| remote.verification.verified) {
            Some((leader_epoch, end)) if leader_epoch == self.leader_epoch => end,
            _ => Offset::ZERO,
        }
    }

    fn confirmed_copied_end(&mut self) -> Offset {
        // Until the replica has read `__remote_log_metadata` up to its barrier in this leader epoch, it may
        // still list copies that were deleted while tiered storage was disabled.
        let is_loaded =
            self.remote.as_ref().is_some_and(|remote| remote.loaded_in == Some(self.leader_epoch));
        if is_loaded { self.copied_end() } else { Offset::ZERO }
    }

    fn log_if_open(&mut self) -> Option<&mut Log> {
        self.log_if_open()
    }

    fn has_lowered_retention(&mut self) -> &mut bool {
        &mut self.has_lowered_retention
    }

    fn has_log_job(&self) -> bool {
        self.has_log_job()
    }

    fn needs_flush(&self) -> bool {
        self.needs_flush()
    }

    fn start_flush(&mut self) -> Result<Option<FlushTicket>, StorageError> {
        self.start_flush()
    }

    fn start_commit(&mut self) -> Option<JournalTicket> {
        let LogState::Open(log) = &self.log else { return None };
        let ticket = log.journal_ticket()?;

        self.is_flush_in_flight = true;
        Some(ticket)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_metadata::config::{BrokerConfig, ConfigLayers, StaticConfig};
    use ottla_metadata::image::MetadataImage;
    use ottla_protocol::time::{Monotonic, Timestamp};
    use ottla_protocol::types::TopicId;

    use super::*;
    use crate::shard::purgatory::Purgatory;
    use crate::shard::replica::verification::VerificationRequest;

    fn partition() -> Partition {
        let configs = [
            ("node.id", "1"),
            ("process.roles", "broker,controller"),
            ("controller.listener.names", "C"),
            ("listeners", "PLAINTEXT://localhost:9092,C://localhost:9093"),
        ];
        let layers = ConfigLayers::of_static(Arc::new(StaticConfig::from_iter(configs)));
        let config = BrokerConfig::resolve(&layers).unwrap();
        let topic_config = Arc::new(EffectiveTopicConfig::of_topic("t", &MetadataImage::default(), &config));
        let id = PartitionId { topic_id: TopicId::ZERO, partition: 0 };
        Partition::new(id, "t".into(), 0, topic_config, LogState::Offline(None), Offset::ZERO)
    }

    /// Between two leaderships a producer may have written, and ended its transaction, on another broker.
    #[test]
    fn verification_state_is_cleared_on_leader_change() {
        let mut partition = partition();
        let producer_id = ProducerId(7);
        let request =
            VerificationRequest { producer_id, producer_epoch: ProducerEpoch(0), sequence: 5, adds: false };
        partition.become_leader(LeaderEpoch(1), Monotonic(0));
        let guard = partition.verifications.begin(&request, Timestamp(0));
        partition.become_follower(LeaderEpoch(2));
        partition.become_leader(LeaderEpoch(3), Monotonic(0));
        assert_eq!(partition.verifications.sequence_min(producer_id), None);
        assert_ne!(partition.verifications.begin(&request, Timestamp(0)), guard);
        assert!(!partition.verifications.holds(producer_id, guard));
    }

    /// Source: Kafka `UnifiedLog`, which keeps its `VerificationStateEntry` when the leader epoch rises.
    #[test]
    fn verification_state_is_kept_when_leader_stays() {
        let mut partition = partition();
        let producer_id = ProducerId(7);
        let request =
            VerificationRequest { producer_id, producer_epoch: ProducerEpoch(0), sequence: 5, adds: false };
        partition.become_leader(LeaderEpoch(1), Monotonic(0));
        let guard = partition.verifications.begin(&request, Timestamp(0));
        partition.become_leader(LeaderEpoch(2), Monotonic(0));
        assert!(partition.verifications.holds(producer_id, guard));
        partition.become_leader(LeaderEpoch(4), Monotonic(0));
        assert!(!partition.verifications.holds(producer_id, guard), "another may have led in between");
    }

    #[test]
    fn produce_waiters_are_ordered_by_offset() {
        let mut partition = partition();
        let mut purgatory = Purgatory::default();
        let mut park = || purgatory.park((), Monotonic::NEVER, None);
        let later = park();
        let again = park();
        partition.await_ack(Offset(5), later);
        // A duplicate of an earlier batch.
        partition.await_ack(Offset(3), again);
        assert_eq!(partition.produce_waiters, [(Offset(3), again), (Offset(5), later)]);
    }

    #[test]
    fn expired_fetch_waiters_are_removed() {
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
