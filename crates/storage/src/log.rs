//! The log of one partition: a directory of segments, appended to at the end and read by offset.
//!
//! A log is owned by one thread. Its common operations touch only the page cache. Work that blocks on disk
//! I/O is returned as a job to run on another thread ([`FlushTicket`], [`JournalTicket`], [`ColdRead`],
//! [`TimestampLookup`], [`Unlink`]). For rare work, such as a truncation, the owner moves the whole log to
//! another thread; see [`Log::set_nonblocking`].
//!
//! ```text
//!            log_start_offset          recovery_point                log_end_offset
//! segment 0 ──────┬──── segment 1 ───────────┬────── active segment ──────┤
//!                 └ readable                 └ synced up to here          └ next append
//! ```
//!
//! Source: Kafka `UnifiedLog`, `LocalLog`, `LogSegment`.

mod absent_prefix;
mod append;
mod background_flush;
mod before_scan;
mod clean;
mod cleaner_progress;
mod close;
mod copy;
mod corruption;
mod deleted_ranges;
mod deletion;
mod doubtful_batches;
mod epoch_check;
mod epoch_checkpoint;
mod fence;
mod flush;
mod gap_evidence;
mod gap_marker;
mod holes;
mod inspect;
mod journal;
mod kept_ranges;
mod last_batch;
mod log_start;
mod lookup;
mod lost_batches;
mod lost_end;
mod mirror;
mod nonblocking;
mod open;
mod overlap;
mod patch;
mod producer_batches;
mod read;
mod rebuild;
mod recent_batches;
mod recopy;
mod recover;
mod retain;
mod roll;
mod roll_marker;
mod scrub;
mod seals;
mod segments;
mod snapshots;
mod staging;
mod stray;
mod suspected_holes;
mod swap;
#[cfg(test)]
mod tests;
mod tiered;
mod timestamps;
mod truncate;
mod truncation_marker;
mod untrusted_snapshots;
pub(crate) mod verify_on_read;

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::clock::CheckedTime;
use ottla_protocol::random::Random;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId};

use crate::config::LogConfig;
use crate::error::{Operation, StorageError};
use crate::index::lookup::IndexBlock;
use crate::io::Disk;
use crate::leader_epochs::{EpochEnd, EpochEntry, LeaderEpochs};
use crate::producer_state::{ProducerStates, ProducerSummary, TransactionChange};
use crate::segment::Segment;
use background_flush::BackgroundFlush;
use before_scan::BeforeScan;
use cleaner_progress::CleanerProgress;
pub(crate) use close::suffixed;
pub use close::{delete_replica, mark_stray};
pub(crate) use epoch_check::EpochCheck;
use epoch_checkpoint::EpochCheckpoint;
use fence::FencedDisk;
pub use fence::LogFence;
use flush::SyncState;
pub use flush::{FlushTicket, Flushed};
use gap_evidence::GapEvidence;
pub use inspect::{CorruptRange, LogInspection, ScanDepth, StaleFile};
pub use journal::JournalTicket;
pub use kept_ranges::KeptRange;
use kept_ranges::KeptRanges;
use nonblocking::Deferral;
pub use open::OpenContext;
pub use patch::Patch;
pub use read::{AbortedTransaction, CachedRead, ColdRead, ReadError, ReadRequest, Region};
use recent_batches::RecentBatches;
pub use recopy::Recopy;
pub(crate) use recover::{BatchBounds, check_batch, epoch_of as batch_epoch};
pub use retain::{Retained, RetentionReason, Unlink};
pub use scrub::{ScrubCursor, ScrubOutcome, ScrubRead, ScrubStep};
use seals::Seals;
pub(crate) use seals::unseal_closed_log;
use segments::Segments;
use snapshots::Snapshots;
pub(crate) use staging::Staged;
pub use stray::StrayCopy;
pub use swap::SwapError;
pub use tiered::LocalStart;
use timestamps::MaxTimestampCache;
pub(crate) use timestamps::first_record;
pub use timestamps::{NextRecord, NextRecordLookup, TimestampLookup, TimestampedOffset};
use truncation_marker::TruncationMarkers;

/// The log of one partition.
///
/// Errors: a method that accesses files reports a failed disk operation as a
/// [`StorageError`], which names the operation and the path.
#[derive(Debug)]
pub struct Log {
    disk: Arc<dyn Disk>,
    /// The same object as `disk`, for [`Self::delete`].
    fence: Arc<FencedDisk>,
    dir: Arc<Path>,
    config: Arc<LogConfig>,
    topic_id: Option<TopicId>,
    /// The segments in ascending order. Never empty; the last one is active. Invariant: the first
    /// `base_offset <= log_start_offset`, unless the log is [tiered](tiered).
    segments: Segments,
    /// First readable offset. Only truncation lowers it. Invariant: `log_start_offset <= log_end_offset`.
    log_start_offset: Offset,
    /// The offsets before the log start offset that other replicas may still have.
    absent: Box<absent_prefix::AbsentPrefix>,
    /// Offset of the next append.
    log_end_offset: Offset,
    /// End offset of the last batch, if a truncation in the middle of a batch has left a gap between it and
    /// the log end offset.
    hole_from: Option<Offset>,
    /// The markers that show which gaps in the offsets are no loss.
    gaps: GapEvidence,
    /// Offsets of the truncations that the recovery point checkpoint may not reflect.
    truncation_markers: TruncationMarkers,
    /// The known corrupt ranges.
    corrupt: Box<KeptRanges>,
    before_scan: BeforeScan,
    /// The evidence of the closed segments.
    seals: Box<Seals>,
    epochs: LeaderEpochs,
    /// The state of the file that stores `epochs`.
    epoch_checkpoint: EpochCheckpoint,
    producers: ProducerStates,
    /// Rebuilding the producer state failed after a truncation. It must be retried before the next write.
    lacks_producers: bool,
    /// A truncation has lowered the log start offset. The epochs must be stored before the next write.
    is_start_lowered: bool,
    /// The first leader epoch before the last truncation to the log end offset. If all records are deleted,
    /// it stays in the epoch checkpoint, where it confirms the log start offset.
    former_first_epoch: Option<EpochEntry>,
    /// The producer snapshots on disk.
    snapshots: Snapshots,
    /// Positions of the last batches of the active segment.
    recent: RecentBatches,
    index_block: Option<IndexBlock>,
    /// Cache of the last upper bound lookup: the offset, and the segment and position of the first batch
    /// beyond the bound.
    bound: Option<(Offset, Offset, u32)>,
    sync: SyncState,
    background_flush: BackgroundFlush,
    /// The log end offset at opening, if the log had been closed cleanly.
    opened_clean_at: Option<Offset>,
    cleaner: CleanerProgress,
    /// Shared with a [recopy] in progress, during which the log is not compacted.
    recopy_token: Arc<()>,
    /// Offset at which [`Self::check_transaction_indexes`] continues.
    transaction_check_from: Offset,
    /// Offset at which [`Self::check_segment_files`] continues.
    file_check_from: Offset,
    /// Shared with every running timestamp lookup. Lookups open segments by name, so the reference count also
    /// guards against renames.
    lookups: Arc<MaxTimestampCache>,
    /// A failed append could not be rolled back, or a truncation could not be synced. All further writes
    /// fail.
    has_failed: bool,
    /// The [nonblocking] mode, and the work that it has deferred.
    deferral: Deferral,
    /// Generator of roll jitter.
    random: Random,
    /// Buffer for the transaction changes of one append, reused to avoid allocation.
    changes: Vec<TransactionChange>,
}

impl Log {
    /// Returns the log's directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the topic id from `partition.metadata`.
    #[must_use]
    pub const fn topic_id(&self) -> Option<TopicId> {
        self.topic_id
    }

    /// Returns the config.
    #[must_use]
    pub const fn config(&self) -> &Arc<LogConfig> {
        &self.config
    }

    /// Replaces the config. It applies from the next append. A log that is no longer tiered gives up the
    /// records that are only in remote storage.
    pub fn set_config(&mut self, config: Arc<LogConfig>) {
        let was_tiered = std::mem::replace(&mut self.config, config).tiering.is_some();
        if was_tiered != self.is_tiered() {
            // The name of the first segment implies the log start offset only without tiering. A checkpoint
            // omits such an offset, so a marker must record it.
            if !was_tiered && self.log_start_offset == self.segments[0].base_offset {
                self.sync.set_log_start_offset(Offset::ZERO);
            }

            let former_start = self.log_start_offset;
            self.delete_records_before(self.local_log_start_offset());
            if former_start < self.log_start_offset {
                self.set_absent_from(former_start);
            }
        }
    }

    /// Returns the first readable offset.
    #[must_use]
    pub const fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// Returns the log start offset to checkpoint. The checkpoint has no checksum and is validated against
    /// the leader epochs on disk, so this value advances only after those have been flushed.
    #[must_use]
    pub fn log_start_checkpoint(&self) -> Offset {
        self.sync.log_start_offset().min(self.log_start_offset)
    }

    /// Returns `true` if recovery would find the current log start offset, from the checkpoint or from the
    /// name of the first segment. A power loss may restore a segment that retention has just deleted;
    /// retention then deletes it again.
    #[must_use]
    pub fn is_log_start_known(&self) -> bool {
        self.log_start_checkpoint().max(self.implied_log_start()) >= self.log_start_offset
            && !self.has_unsynced_deletion()
    }

    /// Returns `true` if a crash could undo a call of [`Self::delete_prefix`].
    #[must_use]
    pub fn has_unsynced_deletion(&self) -> bool {
        self.log_start_checkpoint() < self.sync.deleted_before().min(self.log_start_offset)
    }

    /// Returns the offset of the next append.
    #[must_use]
    pub const fn log_end_offset(&self) -> Offset {
        self.log_end_offset
    }

    /// Returns the base offset of the active segment. A fetch below it must not wait for more data, because
    /// its segment will not grow.
    #[must_use]
    pub fn active_segment_base_offset(&self) -> Offset {
        self.active().base_offset
    }

    /// Returns the total size of all batches in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.segments.size_of(0..self.segments.len())
    }

    /// Returns the number of segments, which is at least 1.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Returns the base offsets of the segments in ascending order.
    pub fn segment_base_offsets(&self) -> impl Iterator<Item = Offset> + '_ {
        self.segments.iter().map(|segment| segment.base_offset)
    }

    /// Starts a leader epoch at the log end offset. A later flush checkpoints the entry; the batches carry
    /// the epoch too.
    pub fn assign_leader_epoch(&mut self, epoch: LeaderEpoch) {
        self.epochs.assign(epoch, self.log_end_offset);
    }

    /// Returns the latest leader epoch in the cache.
    #[must_use]
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest().map(|latest| latest.epoch)
    }

    /// Returns every leader epoch with its start offset, in ascending order.
    #[must_use]
    pub fn leader_epochs(&self) -> &[EpochEntry] {
        self.epochs.entries()
    }

    /// Returns the largest epoch up to `epoch` and its end offset, or `None` if the log has no epochs or
    /// `epoch` is above all of them.
    /// Source: Kafka `LeaderEpochFileCache.endOffsetFor`.
    #[must_use]
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        self.epochs.end_offset_for(epoch, self.log_end_offset)
    }

    /// Returns the epoch of the record at `offset`, according to the leader epoch cache.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.epoch_at(offset)
    }

    /// Drops the completed transactions whose markers are below the high watermark, so that the last stable
    /// offset can advance.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        self.producers.forget_replicated(high_watermark);
    }

    /// Returns the first offset of the earliest transaction that is open or whose marker is not yet below the
    /// high watermark. Without one, returns the high watermark.
    #[must_use]
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        let unstable = self.producers.first_unstable_offset();
        unstable.map_or(high_watermark, |unstable| unstable.max(self.log_start_offset).min(high_watermark))
    }

    /// Returns `true` if the producer has an open transaction in this log with this epoch.
    #[must_use]
    pub fn has_open_transaction(&self, producer_id: ProducerId, epoch: ProducerEpoch) -> bool {
        self.producers.has_open_transaction(producer_id, epoch)
    }

    /// Returns the producer's latest epoch, if the log has state for the producer.
    #[must_use]
    pub fn producer_epoch(&self, producer_id: ProducerId) -> Option<ProducerEpoch> {
        self.producers.epoch_of(producer_id)
    }

    /// Returns the state of every producer, ordered by id (for DescribeProducers).
    #[must_use]
    pub fn producers(&self) -> Vec<ProducerSummary> {
        self.producers.summaries()
    }

    /// Returns the state of the producer whose open transaction has the lowest first offset.
    #[must_use]
    pub fn oldest_open_transaction(&self) -> Option<ProducerSummary> {
        self.producers.oldest_open_transaction()
    }

    /// Number of producers that the log has state for.
    #[must_use]
    pub fn producer_count(&self) -> usize {
        self.producers.len()
    }

    /// Expires up to `count` producers early, the least recently active first. Open transactions are kept.
    pub fn evict_producers(&mut self, count: usize) {
        self.producers.evict_oldest(count);
    }

    /// Expires the producers that only a marker has added. They detect no duplicates, and the coordinator
    /// fences their old epochs too. O(producers).
    pub fn evict_producers_without_batches(&mut self) {
        self.producers.evict_without_batches();
    }

    /// Expires the producers that have been idle for `producer.id.expiration.ms`. Call it every 10 minutes.
    pub fn expire_producers(&mut self, now: impl Into<CheckedTime>) {
        if let Some(now) = now.into().trusted() {
            self.producers.expire(now, self.config.producer_id_expiration_ms);
        }
    }

    /// Raises the log start offset, for DeleteRecords or to follow the leader. Returns `false` if it is
    /// already at or above `offset`. The next [`Self::delete_old_segments`] deletes the segments below it.
    ///
    /// Panics if `offset` is above the log end offset. The caller must check it against the high watermark.
    pub(crate) fn advance_log_start_offset(&mut self, offset: Offset) -> bool {
        assert!(
            offset <= self.log_end_offset,
            "log start offset {offset} above log end {}",
            self.log_end_offset
        );
        if offset <= self.log_start_offset {
            return false;
        }
        self.log_start_offset = offset;
        self.epochs.truncate_from_start(offset);
        self.producers.forget_replicated(offset);
        if self.is_tiered() {
            // The next flush drops the earlier leader epochs. If a crash then lowered the log start offset,
            // no local batch could restore them.
            self.sync.on_deletion(offset);
        }
        true
    }

    /// Like [`Self::advance_log_start_offset`], but becomes durable with the next flush instead of the next
    /// log start offset checkpoint. It is durable once [`Self::log_start_checkpoint`] reaches `offset`.
    pub(crate) fn delete_records_before(&mut self, offset: Offset) {
        self.advance_log_start_offset(offset);
        self.sync.on_deletion(offset);
    }

    /// Releases the files and index blocks that were opened for reading. They are reopened on demand.
    pub fn release_files(&mut self) {
        self.index_block = None;
        self.segments.iter_mut().for_each(Segment::release);
    }

    /// Returns the lowest log start offset that the name of the first segment allows.
    fn implied_log_start(&self) -> Offset {
        if self.is_tiered() { Offset::ZERO } else { self.segments[0].base_offset }
    }

    fn active(&self) -> &Segment {
        &self.segments[self.segments.len() - 1]
    }

    fn active_mut(&mut self) -> &mut Segment {
        self.segments.last_mut()
    }

    /// Returns the exclusive upper bound of the offsets in the segment at `index`.
    fn segment_end(&self, index: usize) -> Offset {
        self.segments.get(index + 1).map_or(self.log_end_offset, |next| next.base_offset)
    }

    /// Returns the index of the segment whose range contains `offset`, or 0 if `offset` is below all
    /// segments.
    fn segment_of(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base_offset <= offset).saturating_sub(1)
    }

    fn check_usable(&self) -> Result<(), StorageError> {
        if self.has_failed {
            let reason = std::io::Error::other(
                "log has failed: an append could not be rolled back, or a truncation could not be synced",
            );
            return Err(StorageError::new(Operation::Write, &self.dir, reason));
        }
        Ok(())
    }
}
