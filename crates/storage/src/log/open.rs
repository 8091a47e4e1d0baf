//! Creating and opening a log.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::random::Random;
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};

use super::background_flush::BackgroundFlush;
use super::corruption::KeptRanges;
use super::fence::FencedDisk;
use super::flush::SyncState;
use super::loss_marker::NEVER_WRITTEN;
use super::lost_end::LOST_ENDS_MAX;
use super::recent_batches::RecentBatches;
use super::segments::Segments;
use super::truncation_marker::TruncationMarkers;
use super::untrusted_snapshots::UntrustedSnapshots;
use super::{Log, log_start};
use crate::checkpoint::{CheckpointError, read_epochs};
use crate::config::LogConfig;
use crate::error::{Operation, StorageError};
use crate::io::{Disk, Entry, OpenMode};
use crate::journal::JournaledBatches;
use crate::layout::{
    COMPACTION_MARKER, FileKind, LEADER_EPOCH_CHECKPOINT, LOSS_MARKER, PARTITION_METADATA, parse_gap_marker,
    parse_roll_marker,
};
use crate::leader_epochs::LeaderEpochs;
use crate::partition_metadata::{self, PartitionMetadata};
use crate::producer_state::ProducerStates;
use crate::recovery::{OnCorruption, OpenError, RecoveryReport, SegmentFiles, clean_up_dir};
use crate::segment::Segment;

/// Parameters for opening a log.
#[derive(Clone, Debug)]
pub struct OpenContext {
    /// The topic id, if the caller knows it. It is checked against `partition.metadata`, or written there if
    /// the file is missing.
    pub topic_id: Option<TopicId>,
    /// Offset from the recovery point checkpoint, or `Offset::ZERO` if it has no entry.
    pub recovery_point: Offset,
    /// Checkpointed offset below which no crash can have lost a record. A sole replica that ends before it
    /// keeps the missing offsets as a hole. `None` if the checkpoints and the journal prove no such loss.
    pub former_end: Option<Offset>,
    /// Offset from the log start offset checkpoint, or `Offset::ZERO` if it has no entry.
    pub log_start_offset: Offset,
    /// The log has been compacted, regardless of its current policy, so there may be offset gaps between its
    /// segments.
    pub was_compacted: bool,
    /// The log directory had the clean shutdown marker, so no scan is needed.
    pub had_clean_shutdown: bool,
    /// `false` if no power loss can have torn the log: the shutdown was clean, or only the process was
    /// killed. See [`crate::incarnation`].
    pub may_have_lost_writes: bool,
    /// The partition's current leader epoch, if the caller knows it.
    pub leader_epoch_max: Option<LeaderEpoch>,
    /// Policy for a corrupt batch that is followed by valid ones.
    pub on_corruption: OnCorruption,
    /// The log's batches in the journal, after an unclean shutdown. Those that the segments lack are
    /// appended.
    pub journaled: Option<Arc<JournaledBatches>>,
    /// The current time.
    pub now: Now,
    /// Seed of this log's roll jitter.
    pub seed: u64,
}

/// The part of a log that is scanned when it is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    /// The last batches.
    End,
    /// Every segment that may not be synced.
    Unsynced,
    /// Everything.
    Whole,
}

impl Extent {
    /// Returns the part that recovery needs.
    pub(super) const fn of(context: &OpenContext) -> Self {
        if context.had_clean_shutdown { Self::End } else { Self::Unsynced }
    }
}

impl Log {
    /// Creates an empty log that starts at `start_offset`. Nothing is synced until the first
    /// [`super::FlushTicket`] runs.
    /// Errors: the disk fails, or the directory already holds a log.
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        config: Arc<LogConfig>,
        topic_id: Option<TopicId>,
        start_offset: Offset,
        now: Now,
        seed: u64,
    ) -> Result<Self, StorageError> {
        disk.create_dir_all(dir)?;
        let sync = SyncState::new(start_offset, true);
        let mut log = Self::empty(disk, dir, config, sync, seed);
        log.log_start_offset = start_offset;
        log.log_end_offset = start_offset;
        let jitter_ms = log.draw_jitter_ms();
        let mut segment = Segment::new(start_offset, now.wall, jitter_ms);
        let path = segment.path(dir, FileKind::Log);
        let file = log.disk.open(&path, OpenMode::Create)?;
        if !file.is_empty()? {
            let error = std::io::Error::from(std::io::ErrorKind::AlreadyExists);
            return Err(StorageError::new(Operation::Open, dir, error));
        }
        // An unused partition holds no file open.
        drop(file);
        // Some file systems refuse this. The empty log then counts as emptied after a kill, which is safe.
        let _ = log.disk.set_modified(&path, NEVER_WRITTEN);
        segment.release();
        log.segments.push_back(segment);
        if let Some(topic_id) = topic_id {
            log.write_topic_id(topic_id)?;
        }
        Ok(log)
    }

    /// Opens the log in `dir`, and recovers it if it was not closed cleanly. Creates the log if it does not
    /// exist.
    ///
    /// After an unclean shutdown, every segment from the recovery point on is scanned: its batches are
    /// verified, its indexes, the leader epochs and the producer state are rebuilt, and a torn tail is
    /// truncated. Blocks on disk I/O.
    ///
    /// Errors: the log is corrupt and `context` does not allow that, the directory has another topic
    /// id, or a disk operation fails.
    /// Source: Kafka `LogLoader`.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        config: Arc<LogConfig>,
        context: &OpenContext,
    ) -> Result<(Self, RecoveryReport), OpenError> {
        let extent = Extent::of(context);
        let open = || Self::open_reading(Arc::clone(&disk), dir, Arc::clone(&config), context, extent, false);

        for _ in 0..LOST_ENDS_MAX {
            let (log, report) = open()?;
            let Some(lost_end) = report.lost_end else { return Ok((log, report)) };
            log.seal_lost_end(lost_end, context.now.wall)?;
        }
        Self::open_reading(disk, dir, config, context, extent, false)
    }

    /// Like [`Self::open`], but scans the given `extent`. See [`Self::replay`] for `marks_loss`.
    pub(super) fn open_reading(
        disk: Arc<dyn Disk>,
        dir: &Path,
        config: Arc<LogConfig>,
        context: &OpenContext,
        extent: Extent,
        marks_loss: bool,
    ) -> Result<(Self, RecoveryReport), OpenError> {
        let mut report = RecoveryReport::default();
        let mut entries = match disk.list(dir) {
            Ok(entries) => entries,
            Err(error) if error.is_not_found() => {
                let OpenContext { topic_id, log_start_offset, now, seed, .. } = *context;
                let log = Self::create(disk, dir, config, topic_id, log_start_offset, now, seed)?;
                return Ok((log, report));
            }
            Err(error) => return Err(error.into()),
        };
        crate::trash::remove_markers(&*disk, dir, entries.iter().map(|entry| entry.name.as_str()))?;
        report.may_lack_records = entries.iter().any(|entry| entry.name == LOSS_MARKER);
        let mut truncation_markers = TruncationMarkers::load(&entries, context.recovery_point);
        if context.had_clean_shutdown {
            truncation_markers.removal().run(&*disk, dir, context.recovery_point)?;
            truncation_markers = TruncationMarkers::default();
        }
        let mut log = Self::empty(disk, dir, config, SyncState::new(Offset::ZERO, false), context.seed);
        log.recreate_removed_segments(&mut entries, context, &mut report)?;
        let files = clean_up_dir(&*log.disk, dir, &entries)?;
        report.files_removed = files.removed;
        log.load_markers(&entries);
        log.load_topic_id(context.topic_id)?;
        let mut has_lost_indexes = log.load_segments(files, context.now.wall)?;
        let epochs_are_known = log.load_epochs()?;
        if log.segments.is_empty() {
            log.begin_at(context.log_start_offset, context.now.wall)?;
        }
        log.truncation_markers = truncation_markers;
        let checkpointed_start = log.validated_log_start_offset(context.log_start_offset, &mut report);
        let marked = log_start::marked(&entries).filter(|_| epochs_are_known);
        let marked_start = marked.min(log.marked_start_max()).unwrap_or(Offset::ZERO);
        let durable_to =
            context.recovery_point.min(log.truncation_markers.first().unwrap_or(Offset(i64::MAX)));
        let journaled = context.journaled.as_deref();
        let journaled = journaled.filter(|it| log.topic_id.is_none_or(|id| id == it.topic_id()));
        let context = &OpenContext {
            // A power loss may have torn the batches that only the journal has made durable.
            recovery_point: journaled.map_or(durable_to, |it| it.segments_synced_to(durable_to)),
            log_start_offset: checkpointed_start.max(marked_start),
            journaled: context.journaled.clone().filter(|_| journaled.is_some()),
            ..context.clone()
        };
        let context = &OpenContext { former_end: log.validated_former_end(context)?, ..context.clone() };
        has_lost_indexes |= log.suspect_holes(&entries, context)?;
        log.load_holes(context)?;
        log.find_end(context, extent, &mut report)?;
        log.load_corrupt_ranges()?;
        let recovery_point = if report.segments_scanned == 0 && context.had_clean_shutdown {
            log.log_end_offset
        } else {
            context.recovery_point.min(log.log_end_offset)
        };
        if log.log_end_offset < context.log_start_offset {
            log.start_over(context.log_start_offset, context.now.wall, &mut report)?;
        }
        let recovery_point = recovery_point.min(log.log_end_offset);
        log.sync.set_recovery_point(recovery_point, recovery_point);
        log.log_start_offset = context.log_start_offset.max(log.implied_log_start());
        log.sync.set_log_start_offset(log.log_start_offset);
        log.load_absent_prefix(&entries, context.log_start_offset);
        if marked_start > checkpointed_start && !context.had_clean_shutdown {
            // After a kill, the marker may be in the page cache only.
            log.sync.set_log_start_offset(checkpointed_start);
            log.sync.on_deletion(marked_start);
        }
        if !context.had_clean_shutdown {
            // The killed process may have created directory entries that are not durable yet.
            if context.recovery_point == Offset::ZERO {
                log.sync.mark_new();
            } else if report.segments_scanned > 0 {
                log.sync.mark_dir_changed();
            }
        }
        if !epochs_are_known && log.segments.iter().any(|segment| segment.size > 0) {
            log.rebuild_epochs()?;
            report.epochs_rebuilt = true;
        }
        log.complete_derived_state(&report, has_lost_indexes)?;
        if let Some(journaled) = journaled.filter(|_| !has_bug(Bug::SkipJournalReplay)) {
            report.bytes_replayed += log.replay(journaled, marks_loss, context.now)?;
            log.sync.set_recovery_point(durable_to.min(log.log_end_offset), recovery_point);
        }
        log.check_end(durable_to, context, &mut report)?;
        if !context.had_clean_shutdown {
            // The killed process may have left an unsynced truncation. If a power loss restored that tail, no
            // later recovery scan would cover it.
            log.sync.set_unsynced_truncation(log.recovery_point() >= log.log_end_offset);
        }
        log.remove_obsolete_markers()?;
        report.corrupt_range_count = log.corrupt_ranges().len();
        log.sync.set_on_other_device(is_on_other_device(&*log.disk, dir)?);
        if context.had_clean_shutdown && report.is_clean() {
            log.sync.set_durable_position(Some((log.active().base_offset, log.active().size)));
        }
        if extent != Extent::Whole && report == RecoveryReport::default() {
            log.opened_clean_at = Some(log.log_end_offset);
        }
        debug_assert!(log.log_start_offset <= log.log_end_offset, "a log ends at or after its start");
        debug_assert!(log.recovery_point() <= log.log_end_offset, "only existing records are synced");
        log.maybe_unmark_gapless();
        log.seal_closed_segments();
        log.release_files();
        Ok((log, report))
    }

    /// Reports the records that the recovered log lacks at its end. It was synced up to `durable_to`.
    fn check_end(
        &mut self,
        durable_to: Offset,
        context: &OpenContext,
        report: &mut RecoveryReport,
    ) -> Result<(), StorageError> {
        report.lost_end = self.find_lost_end(context, report);
        report.lacks_synced_records = self.log_end_offset < durable_to;

        // Until the checkpoint is rewritten, it must not cover the records that replace the missing ones.
        if report.lacks_synced_records && report.lost_end.is_none() {
            self.truncation_markers.add(&*self.disk, &self.dir, self.log_end_offset, durable_to)?;
        }
        Ok(())
    }

    /// Reads the markers that explain gaps and corrupt ranges from the `entries` of the log's directory.
    fn load_markers(&mut self, entries: &[Entry]) {
        self.gapless_from = entries.iter().find_map(|entry| parse_roll_marker(&entry.name));
        self.fetched_gaps_end = entries.iter().filter_map(|entry| parse_gap_marker(&entry.name)).max();
        *self.corrupt = KeptRanges::load(entries);
        self.has_compaction_marker = entries.iter().any(|entry| entry.name == COMPACTION_MARKER);
    }

    /// Brings the leader epochs, the producer state and the transaction indexes in line with the recovered
    /// log.
    fn complete_derived_state(
        &mut self,
        report: &RecoveryReport,
        has_lost_indexes: bool,
    ) -> Result<(), StorageError> {
        for entry in &self.corrupt.range_epochs {
            self.epochs.reconcile(entry.epoch, entry.start_offset);
            self.epochs.insert(entry.epoch, entry.start_offset);
        }
        self.epochs.truncate_from_end(self.epochs_end());
        self.complete_epochs()?;
        self.epochs.truncate_from_start(self.log_start_offset);
        if report.segments_scanned == 0 {
            self.rebuild_producers()?;
        }
        if has_lost_indexes {
            // The first lookup would replace the missing files, the only sign of lost transaction indexes.
            self.restore_transaction_indexes().or_else(|it| it.is_corruption().then_some(()).ok_or(it))?;
        }
        self.producers.forget_replicated(self.log_start_offset);
        Ok(())
    }

    /// Closes an unmodified log whose report has [`RecoveryReport::lacks_synced_records`], so that the next
    /// [`Self::open`] reports the same. Errors: the disk failed.
    pub fn close_incomplete(self) -> Result<(), StorageError> {
        self.truncation_markers.remove_up_to(&*self.disk, &self.dir, self.log_end_offset)
    }

    fn empty(disk: Arc<dyn Disk>, dir: &Path, config: Arc<LogConfig>, sync: SyncState, seed: u64) -> Self {
        let fence = Arc::new(FencedDisk::new(disk));
        Self {
            disk: Arc::clone(&fence) as Arc<dyn Disk>,
            fence,
            dir: Arc::from(dir),
            config,
            topic_id: None,
            segments: Segments::default(),
            log_start_offset: Offset::ZERO,
            log_end_offset: Offset::ZERO,
            absent: Box::default(),
            hole_from: None,
            gapless_from: None,
            has_compaction_marker: false,
            fetched_gaps_end: None,
            truncation_markers: TruncationMarkers::default(),
            corrupt: Box::default(),
            seals: Box::default(),
            epochs: LeaderEpochs::default(),
            producers: ProducerStates::default(),
            lacks_producers: false,
            is_start_lowered: false,
            former_first_epoch: None,
            snapshots: BTreeSet::new(),
            untrusted_snapshots: UntrustedSnapshots::default(),
            recent: RecentBatches::default(),
            index_block: None,
            bound: None,
            sync,
            background_flush: BackgroundFlush::new(seed),
            cleaned_up_to: None,
            opened_clean_at: None,
            transaction_check_from: Offset::ZERO,
            file_check_from: Offset::ZERO,
            lookups: Arc::default(),
            has_failed: false,
            is_nonblocking: false,
            deferred: None,
            random: Random::new(seed),
            changes: Vec::new(),
        }
    }

    fn write_topic_id(&mut self, topic_id: TopicId) -> Result<(), StorageError> {
        let file = self.disk.open(&self.dir.join(PARTITION_METADATA), OpenMode::Truncate)?;
        file.write_at(&[IoSlice::new(partition_metadata::format(topic_id).as_bytes())], 0)?;
        self.topic_id = Some(topic_id);
        self.sync.mark_new();
        Ok(())
    }

    fn load_topic_id(&mut self, expected: Option<TopicId>) -> Result<(), OpenError> {
        match (partition_metadata::read(&*self.disk, &self.dir)?, expected) {
            (PartitionMetadata::Known(found), Some(expected)) if found != expected => {
                let dir = self.dir.to_path_buf();
                return Err(OpenError::InconsistentTopicId { dir, found, expected });
            }
            (PartitionMetadata::Known(found), _) => self.topic_id = Some(found),
            (PartitionMetadata::Missing | PartitionMetadata::Unreadable, Some(expected)) => {
                self.write_topic_id(expected)?;
            }
            (PartitionMetadata::Missing | PartitionMetadata::Unreadable, None) => {}
        }
        Ok(())
    }

    /// Returns `true` if a segment that has or had batches lacks an index.
    fn load_segments(&mut self, files: SegmentFiles, now: Timestamp) -> Result<bool, StorageError> {
        self.snapshots = files.snapshots;
        let mut has_lost_indexes = false;
        for (base_offset, kinds) in files.segments {
            // Every closed segment has an offset index and a time index. If one is missing, index files were
            // removed externally, so a missing transaction index proves nothing and is rebuilt.
            let has_lost_some =
                !kinds.contains(&FileKind::OffsetIndex) || !kinds.contains(&FileKind::TimeIndex);
            let has_transactions = kinds.contains(&FileKind::TransactionIndex) || has_lost_some;
            let mut segment = Segment::on_disk(base_offset, 0, has_transactions, now);
            let path = segment.path(&self.dir, FileKind::Log);
            let size = self.disk.stat(&path)?.map_or(0, |stat| stat.size);
            if size > i32::MAX as u64 {
                return Err(StorageError::invalid_data(
                    &path,
                    format!("file size {size} exceeds the maximum size of a segment"),
                ));
            }
            segment.size = size as u32;
            segment.written_from = size as u32;
            segment.roll_jitter_ms = self.draw_jitter_ms();
            self.segments.push_back(segment);
            has_lost_indexes |= has_lost_some && (size > 0 || self.seals.of(base_offset).is_some());
        }
        Ok(has_lost_indexes)
    }

    /// Loads the leader epochs. Returns `false` if the file is missing or malformed.
    fn load_epochs(&mut self) -> Result<bool, StorageError> {
        match read_epochs(&*self.disk, &self.dir.join(LEADER_EPOCH_CHECKPOINT)) {
            Ok(Some(entries)) => {
                self.sync.set_epochs(&entries);
                self.epochs = LeaderEpochs::new(entries);
                return Ok(true);
            }
            Ok(None) => {}
            Err(CheckpointError::Storage(error)) if !error.is_corruption() => {
                return Err(error);
            }
            Err(error) => {
                tracing::warn!(dir = %self.dir.display(), %error, "invalid leader epoch checkpoint; rebuilding it from the log")
            }
        }
        Ok(false)
    }

    /// Validates the checkpointed log start offset. The checkpoint has no checksum, and a value that is too
    /// high would hide and then delete records. It is therefore capped at the start of the first leader epoch
    /// on disk or at the first segment's base offset, whichever is higher. A value that is too low only
    /// exposes deleted records that still exist.
    fn validated_log_start_offset(&self, checkpoint: Offset, report: &mut RecoveryReport) -> Offset {
        let Some(first) = self.epochs.entries().first() else {
            // A truncation below the log start offset may leave no epochs, and the checkpoint may predate it.
            return self.truncation_markers.first().map_or(checkpoint, |offset| offset.min(checkpoint));
        };
        let confirmed = first.start_offset.max(self.implied_log_start());
        if checkpoint > confirmed {
            report.unverified_log_start = Some(checkpoint);
        }
        checkpoint.min(confirmed)
    }

    /// Returns the offset up to which the stored leader epochs confirm a log start marker.
    ///
    /// A truncation to or below the log start offset may leave no epoch. The marker may then be stale, and
    /// must not hide local records, but it still shows that a tiered log's remote records are deleted.
    fn marked_start_max(&self) -> Option<Offset> {
        let first_epoch = self.epochs.entries().first().map(|entry| entry.start_offset);
        first_epoch.or_else(|| self.is_tiered().then(|| self.segments[0].base_offset))
    }

    /// Creates an empty first segment.
    pub(super) fn begin_at(&mut self, offset: Offset, now: Timestamp) -> Result<(), StorageError> {
        let jitter_ms = self.draw_jitter_ms();
        let segment = Segment::new(offset, now, jitter_ms);
        self.disk.open(&segment.path(&self.dir, FileKind::Log), OpenMode::Truncate)?;
        self.sync.mark_dir_changed();
        self.segments.push_back(segment);
        self.log_end_offset = offset;
        Ok(())
    }

    /// Restarts the log empty at the log start offset. The log ends below that offset if segments were
    /// removed manually.
    fn start_over(
        &mut self,
        offset: Offset,
        now: Timestamp,
        report: &mut RecoveryReport,
    ) -> Result<(), StorageError> {
        let unlink = self.truncate_fully_and_start_at(offset, None, now)?;
        unlink.run(&*self.disk)?;
        report.started_over = true;
        Ok(())
    }
}

/// Returns `true` if `dir` is on another file system than its parent: a mount point, or a link to one.
fn is_on_other_device(disk: &dyn Disk, dir: &Path) -> Result<bool, StorageError> {
    let device = |path| disk.stat(path).map(|stat| stat.map(|stat| stat.device));
    Ok(device(dir)? != device(dir.parent().unwrap_or(dir))?)
}
