//! Creating and opening a log.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::random::Random;
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};

use super::background_flush::BackgroundFlush;
use super::before_scan::BeforeScan;
use super::cleaner_progress::CleanerProgress;
use super::doubtful_batches::Doubts;
use super::epoch_checkpoint::EpochCheckpoint;
use super::fence::FencedDisk;
use super::flush::SyncState;
use super::gap_evidence::GapEvidence;
use super::kept_ranges::KeptRanges;
use super::lost_end::LOST_ENDS_MAX;
use super::nonblocking::Deferral;
use super::recent_batches::RecentBatches;
use super::segments::Segments;
use super::snapshots::Snapshots;
use super::truncation_marker::TruncationMarkers;
use super::{Log, log_start};
use crate::checkpoint::{CheckpointError, read_epochs};
use crate::config::LogConfig;
use crate::error::{Operation, StorageError};
use crate::io::{Disk, Entry, OpenMode};
use crate::journal::JournaledBatches;
use crate::layout::{FileKind, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA};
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
        let open = || Self::open_reading(Arc::clone(&disk), dir, Arc::clone(&config), context, extent);

        // A sole replica that has lost the end of its log seals the loss as a hole, and is then opened again.
        // See `lost_end`.
        for _ in 0..LOST_ENDS_MAX {
            let (mut log, mut report) = open()?;
            let Some(lost_end) = report.lost_end else {
                log.give_up_corrupt_end(context, &mut report)?;
                return Ok((log, report));
            };
            log.seal_lost_end(lost_end, context.now.wall)?;
        }
        Self::open_reading(disk, dir, config, context, extent)
    }

    /// Truncates a redundant replica at a corrupt range that no batch follows, if its epochs are unknown.
    ///
    /// The replica fetches those offsets again. With the range, it could join the ISR and be elected before
    /// the repair. It would then reject every follower (see [`Self::may_hide_divergence`]), and only a
    /// follower that it has accepted can repair such a range.
    fn give_up_corrupt_end(
        &mut self,
        context: &OpenContext,
        report: &mut RecoveryReport,
    ) -> Result<(), StorageError> {
        if !context.on_corruption.is_redundant() {
            return Ok(());
        }

        while let Some(range) = self.corrupt_ranges().last()
            && range.offsets.end == self.log_end_offset
            && (self.log_start_offset..self.log_end_offset).contains(&range.offsets.start)
            && !self.knows_epochs_of(range)
        {
            let offset = range.offsets.start;
            tracing::warn!(dir = %self.dir.display(), %offset, "truncating a corrupt range at the end of the log; it is fetched again");

            // The first segment may be lost with its snapshot. Only a later snapshot then has the producers
            // of the remote records, and the truncation removes that one. So the log is emptied, and the
            // replica downloads a snapshot as a new one does.
            let loses_producers = self.is_tiered()
                && offset == self.segments[0].base_offset
                && self.snapshots.floor(offset).is_none();
            let end = if loses_producers { Offset::ZERO } else { offset };

            self.truncate_to(end, context.now.wall)?.run(&*self.disk)?;
            report.corrupt_range_count = self.corrupt_ranges().len();
        }
        Ok(())
    }

    /// Like [`Self::open`], but scans the given `extent`.
    pub(super) fn open_reading(
        disk: Arc<dyn Disk>,
        dir: &Path,
        config: Arc<LogConfig>,
        context: &OpenContext,
        extent: Extent,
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

        // A clean shutdown has synced the whole log, so no truncation needs a marker.
        let mut truncation_markers = TruncationMarkers::load(&entries, context.recovery_point);
        if context.had_clean_shutdown {
            truncation_markers.removal().run(&*disk, dir, Offset(i64::MAX))?;
            truncation_markers = TruncationMarkers::default();
        }

        // Load the files of the directory.
        let mut log = Self::empty(disk, dir, config, SyncState::new(Offset::ZERO, false), context.seed);
        log.recreate_removed_segments(&mut entries, context, &mut report)?;
        let mut files = clean_up_dir(&*log.disk, dir, &entries)?;
        let deleted = std::mem::take(&mut files.deleted);
        report.files_removed = files.removed + deleted.len();
        log.load_markers(&entries, context);
        log.load_topic_id(context.topic_id)?;
        let mut has_lost_indexes = log.load_segments(files, context.now.wall)?;
        let epochs_are_known = log.load_epochs()?;
        let had_segments = !log.segments.is_empty();
        if !had_segments {
            log.begin_at(context.log_start_offset, context.now.wall)?;
        }
        log.truncation_markers = truncation_markers;

        // The log start offset comes from the checkpoint, or from the marker of a later DeleteRecords. Each
        // counts only as far as the stored leader epochs confirm it.
        let checkpointed_start = log.validated_log_start_offset(context.log_start_offset, &mut report);
        let marked_start = match (log_start::marked(&entries), log.marked_start_max()) {
            (Some(marked), Some(confirmed)) if epochs_are_known => marked.min(confirmed),
            _ => Offset::ZERO,
        };

        // After a truncation below the checkpointed recovery point, new records reuse offsets that the
        // checkpoint still reports as durable. For example, with a checkpoint of 100 and a truncation to 80,
        // only the records below 80 are known to be durable.
        let durable_to = match log.truncation_markers.first() {
            Some(truncated_to) => context.recovery_point.min(truncated_to),
            None => context.recovery_point,
        };

        // All further steps use these validated offsets instead of the caller's.
        let mut validated = log.validated_context(context, durable_to, checkpointed_start.max(marked_start));
        validated.former_end = log.validated_former_end(&validated, had_segments);
        let validated = &validated;

        // Scan the segments.
        has_lost_indexes |= log.suspect_holes(&entries, validated)?;
        for path in deleted {
            log.disk.remove_file(&path)?;
        }
        log.load_holes(validated)?;
        log.find_end(validated, extent, &mut report)?;
        log.load_corrupt_ranges()?;

        // After a clean shutdown that has needed no scan, the whole log is synced, even if the checkpoint is
        // lower.
        let found_synced_to = if report.segments_scanned == 0 && validated.had_clean_shutdown {
            log.log_end_offset
        } else {
            validated.recovery_point.min(log.log_end_offset)
        };
        if log.log_end_offset < validated.log_start_offset {
            log.start_over(validated.log_start_offset, validated.now.wall, &mut report)?;
        }
        let segments_synced_to = found_synced_to.min(log.log_end_offset);
        log.sync.set_recovery_point(segments_synced_to, segments_synced_to);

        log.log_start_offset = validated.log_start_offset.max(log.implied_log_start());
        log.sync.set_log_start_offset(log.log_start_offset);
        log.load_absent_prefix(&entries, validated.log_start_offset);

        // What a killed process has written may be in the page cache only: its log start marker, and its
        // directory entries. The next flush must sync them.
        if !validated.had_clean_shutdown {
            if marked_start > checkpointed_start {
                log.sync.set_log_start_offset(checkpointed_start);
                log.sync.on_deletion(marked_start);
            }
            if validated.recovery_point == Offset::ZERO {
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

        // The replay appends like a follower, so it needs the leader epochs and the producer state. It
        // restores the batches up to `durable_to` that the segments lack.
        if let Some(journaled) = validated.journaled.as_deref()
            && !has_bug(Bug::SkipJournalReplay)
        {
            report.bytes_replayed += log.replay(journaled, validated.now)?;
            log.sync.set_recovery_point(durable_to.min(log.log_end_offset), segments_synced_to);
        }

        log.check_end(durable_to, validated, &mut report)?;
        log.finish_opening(validated, extent, &mut report)?;
        Ok((log, report))
    }

    /// Returns a copy of `context` that agrees with the files of the log, before the scan. The records below
    /// `durable_to` are durable in the segments or in the journal, and `log_start_offset` is validated.
    ///
    /// In the copy, `recovery_point` covers only the segments, and not the journal.
    fn validated_context(
        &self,
        context: &OpenContext,
        durable_to: Offset,
        log_start_offset: Offset,
    ) -> OpenContext {
        // The journal lists batches by directory name, so they may be those of an earlier topic of that name.
        let journaled = context
            .journaled
            .clone()
            .filter(|batches| self.topic_id.is_none_or(|id| id == batches.topic_id()));

        // A power loss may have torn the batches that only the journal has made durable.
        let recovery_point = match &journaled {
            Some(batches) => batches.segments_synced_to(durable_to),
            None => durable_to,
        };

        OpenContext { recovery_point, log_start_offset, journaled, ..context.clone() }
    }

    /// Prepares a recovered log for appends, and brings its markers and seals up to date.
    fn finish_opening(
        &mut self,
        context: &OpenContext,
        extent: Extent,
        report: &mut RecoveryReport,
    ) -> Result<(), StorageError> {
        if !context.had_clean_shutdown {
            // The killed process may have left an unsynced truncation. If a power loss restored that tail, no
            // later recovery scan would cover it.
            self.sync.set_unsynced_truncation(self.recovery_point() >= self.log_end_offset);
        }

        self.remove_obsolete_markers()?;
        report.corrupt_range_count = self.corrupt_ranges().len();

        // The journal can continue only a log that is completely durable. Any other needs a flush first.
        self.sync.set_on_other_device(is_on_other_device(&*self.disk, &self.dir)?);
        if context.had_clean_shutdown && report.is_clean() {
            self.sync.set_durable_position(Some((self.active().base_offset, self.active().size)));
        }

        if extent != Extent::Whole && *report == RecoveryReport::default() {
            self.opened_clean_at = Some(self.log_end_offset);
        }

        debug_assert!(self.log_start_offset <= self.log_end_offset, "a log ends at or after its start");
        debug_assert!(self.recovery_point() <= self.log_end_offset, "only existing records are synced");

        self.maybe_unmark_gapless();
        self.seal_closed_segments();
        self.release_files();
        Ok(())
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

    /// Reads the markers of gaps, corrupt ranges and dirty sections from the `entries` of the directory.
    fn load_markers(&mut self, entries: &[Entry], context: &OpenContext) {
        let is_replicated = context.on_corruption != OnCorruption::KeepAll;
        self.gaps = GapEvidence::load(entries);
        *self.corrupt = KeptRanges::load(entries, Doubts::new(context.now.wall, is_replicated));
        self.cleaner = CleanerProgress::load(entries);
    }

    /// Brings the leader epochs, the producer state and the transaction indexes in line with the recovered
    /// log.
    fn complete_derived_state(
        &mut self,
        report: &RecoveryReport,
        has_lost_indexes: bool,
    ) -> Result<(), StorageError> {
        for entry in self.corrupt.range_epochs() {
            self.epochs.reconcile(entry.epoch, entry.start_offset);
            self.epochs.insert(entry.epoch, entry.start_offset);
        }

        self.epochs.truncate_from_end(self.epochs_end());
        self.complete_epochs()?;
        self.epochs.truncate_from_start(self.log_start_offset);

        // A scan has already rebuilt the producer state.
        if report.segments_scanned == 0 {
            self.rebuild_producers()?;
        }

        if has_lost_indexes {
            // Missing index files are the only sign that transaction indexes were lost too. The first lookup
            // would replace those files, so the transaction indexes are restored now.
            if let Err(error) = self.restore_transaction_indexes()
                && !error.is_corruption()
            {
                return Err(error);
            }
        }

        self.producers.forget_replicated(self.log_start_offset);
        Ok(())
    }

    /// Closes an unmodified log whose report has [`RecoveryReport::lacks_synced_records`], so that the next
    /// [`Self::open`] reports the same. Errors: the disk failed.
    pub fn close_incomplete(self) -> Result<(), StorageError> {
        self.truncation_markers.remove_up_to(&*self.disk, &self.dir, self.log_end_offset)
    }

    /// Returns a log without segments. The caller must add one before the log is used.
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
            gaps: GapEvidence::default(),
            truncation_markers: TruncationMarkers::default(),
            corrupt: Box::default(),
            before_scan: BeforeScan::default(),
            seals: Box::default(),
            epochs: LeaderEpochs::default(),
            epoch_checkpoint: EpochCheckpoint::default(),
            producers: ProducerStates::default(),
            lacks_producers: false,
            is_start_lowered: false,
            former_first_epoch: None,
            snapshots: Snapshots::default(),
            recent: RecentBatches::default(),
            index_block: None,
            bound: None,
            sync,
            background_flush: BackgroundFlush::new(seed),
            cleaner: CleanerProgress::default(),
            recopy_token: Arc::default(),
            opened_clean_at: None,
            transaction_check_from: Offset::ZERO,
            file_check_from: Offset::ZERO,
            lookups: Arc::default(),
            has_failed: false,
            deferral: Deferral::default(),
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

    /// Reads the topic id from `partition.metadata`, or writes `expected` there if the file has none.
    ///
    /// Errors: the file has another id than `expected`, or the disk failed.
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

    /// Adds the segments of `files` to the log, without reading them. Returns `true` if a segment that has or
    /// had batches lacks an index.
    fn load_segments(&mut self, files: SegmentFiles, now: Timestamp) -> Result<bool, StorageError> {
        self.snapshots = Snapshots::new(files.snapshots);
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
                self.epoch_checkpoint.on_loaded(&entries);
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
        if first_epoch.is_none() && self.is_tiered() {
            return Some(self.segments[0].base_offset);
        }
        first_epoch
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
