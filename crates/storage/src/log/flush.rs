//! Flushing a log to disk on another thread.
//!
//! Indexes and producer snapshots must be durable only before the recovery point passes their segment; until
//! then, recovery rebuilds them. Flushing the active segment therefore syncs a single file, or none at
//! all if the new batches go to the [journal](super::journal).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::Offset;

use super::epoch_checkpoint::EpochsWrite;
use super::snapshots::Snapshots;
use super::truncation_marker::{MarkerRemoval, TruncationMarkers};
use super::untrusted_snapshots::UntrustedSnapshots;
use super::{Log, log_start};
use crate::error::StorageError;
use crate::io::{Disk, DiskFile, OpenMode};
use crate::layout::{FileKind, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA};
use crate::leader_epochs::EpochEntry;

/// Number of syncs from which one sync of the whole file system is cheaper than individual ones.
const FILES_MAX: usize = 32;

/// Tracks which parts of a log are durable.
#[derive(Debug)]
pub(super) struct SyncState {
    /// All records below this offset are durable, in the segments or in the journal.
    recovery_point: Offset,
    /// All records below this offset are durable in the segments. Invariant: `<= recovery_point`.
    segments_synced_to: Offset,
    /// Base offset of the recovery point's segment, and the byte position of the recovery point in it. The
    /// next commit to the journal continues from there. `None` if the log needs a full flush first, because
    /// other changes may not be durable.
    durable_position: Option<(Offset, u32)>,
    /// The directory is a link to another file system, which a trim of the journal does not sync.
    is_on_other_device: bool,
    /// The log start offset that the leader epochs on disk confirm.
    log_start_offset: Offset,
    /// The highest log start offset that must survive a crash even if no checkpoint has it.
    deleted_before: Offset,
    /// Number of truncations and renames. A ticket from an earlier generation is ignored.
    generation: Arc<AtomicU32>,
    /// The active segment was truncated, and the truncation may not be durable yet.
    has_unsynced_truncation: bool,
    /// Number of changes to the directory's entries since the log was opened.
    dir_changes: u64,
    /// The value of `dir_changes` that the last sync of the directory covered.
    dir_changes_synced: u64,
    /// The directory's entry in its parent, and its `partition.metadata`, may not be durable yet.
    is_new: bool,
    /// The directory's entry in its parent is durable. A commit to the journal ensures this much.
    is_listed: bool,
}

impl SyncState {
    pub(super) fn new(recovery_point: Offset, is_new: bool) -> Self {
        // A new log at offset 0 can use the journal at once, because a replay creates a missing first segment
        // at that offset.
        let durable_position =
            if is_new && recovery_point == Offset::ZERO { Some((recovery_point, 0)) } else { None };

        Self {
            recovery_point,
            segments_synced_to: recovery_point,
            durable_position,
            is_on_other_device: false,
            log_start_offset: Offset::ZERO,
            deleted_before: Offset::ZERO,
            generation: Arc::default(),
            has_unsynced_truncation: false,
            dir_changes: u64::from(is_new),
            dir_changes_synced: 0,
            is_new,
            is_listed: !is_new,
        }
    }

    pub(super) const fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    pub(super) const fn segments_synced_to(&self) -> Offset {
        self.segments_synced_to
    }

    /// Sets the offsets that are durable when the log is opened.
    pub(super) fn set_recovery_point(&mut self, recovery_point: Offset, segments_synced_to: Offset) {
        self.recovery_point = recovery_point;
        self.segments_synced_to = segments_synced_to.min(recovery_point);
    }

    /// Returns the segment and the byte position from which the journal can continue, if it can.
    pub(super) fn durable_position(&self) -> Option<(Offset, u32)> {
        if self.is_on_other_device { None } else { self.durable_position }
    }

    pub(super) const fn set_durable_position(&mut self, position: Option<(Offset, u32)>) {
        self.durable_position = position;
    }

    pub(super) const fn set_on_other_device(&mut self, is_on_other_device: bool) {
        self.is_on_other_device = is_on_other_device;
    }

    pub(super) const fn is_listed(&self) -> bool {
        self.is_listed
    }

    pub(super) const fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    pub(super) const fn set_log_start_offset(&mut self, log_start_offset: Offset) {
        self.log_start_offset = log_start_offset;
    }

    pub(super) const fn deleted_before(&self) -> Offset {
        self.deleted_before
    }

    pub(super) fn on_deletion(&mut self, offset: Offset) {
        self.deleted_before = self.deleted_before.max(offset);
    }

    pub(super) fn generation(&self) -> u32 {
        self.generation.load(Ordering::SeqCst)
    }

    /// Returns the generation for a job that must notice a truncation while it reads the segment.
    pub(super) fn shared_generation(&self) -> Arc<AtomicU32> {
        Arc::clone(&self.generation)
    }

    /// Invalidates the tickets that are in flight, and requires a full flush before the next commit.
    fn begin_generation(&mut self) {
        self.generation.fetch_add(1, Ordering::SeqCst);
        self.durable_position = None;
    }

    /// Returns `true` if the directory's entries are unchanged since the log was opened.
    pub(super) fn is_as_opened(&self) -> bool {
        self.generation() == 0 && self.dir_changes == 0
    }

    pub(super) const fn mark_dir_changed(&mut self) {
        self.dir_changes += 1;
    }

    pub(super) fn on_truncation(&mut self, offset: Offset) {
        self.begin_generation();
        self.recovery_point = self.recovery_point.min(offset);
        self.segments_synced_to = self.segments_synced_to.min(offset);
        self.log_start_offset = self.log_start_offset.min(offset);
    }

    /// Records that the first segment now begins at `base_offset`, so its name no longer confirms a higher
    /// log start offset. A ticket that is still running would report that higher offset, and is invalidated.
    pub(super) fn on_first_segment_lowered(&mut self, base_offset: Offset) {
        self.begin_generation();
        self.log_start_offset = self.log_start_offset.min(base_offset);
    }

    pub(super) const fn has_unsynced_truncation(&self) -> bool {
        self.has_unsynced_truncation
    }

    pub(super) const fn set_unsynced_truncation(&mut self, has_unsynced_truncation: bool) {
        self.has_unsynced_truncation = has_unsynced_truncation;
    }

    pub(super) fn on_rename(&mut self) {
        self.begin_generation();
    }

    /// Records that the directory or its `partition.metadata` may not be durable.
    pub(super) const fn mark_new(&mut self) {
        self.is_new = true;
        self.is_listed = false;
        self.dir_changes += 1;
    }
}

/// A flush job: everything that must be synced to advance the recovery point. Run it on another thread.
#[derive(Debug)]
pub struct FlushTicket {
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    /// The files to sync, newest first: those that are open, and the paths of the others.
    files: Vec<Arc<dyn DiskFile>>,
    paths: Vec<PathBuf>,
    /// Snapshots to delete before the recovery point passes them.
    untrusted_snapshots: UntrustedSnapshots,
    truncation_markers: MarkerRemoval,
    epochs: Option<EpochsWrite>,
    /// The log start offset to leave a marker file for.
    log_start_marker: Option<Offset>,
    syncs_dir: bool,
    syncs_parent: bool,
    flushed: Flushed,
}

/// Proof that a ticket has run. Pass it to [`Log::mark_flushed`] of the same log.
#[derive(Debug)]
pub struct Flushed {
    up_to: Offset,
    /// Base offset and size of the segment that was active when the ticket was created.
    position: (Offset, u32),
    generation: u32,
    /// `None` if the batches went to the journal.
    files: Option<SyncedFiles>,
}

/// The state of a log's files that a [`FlushTicket`] makes durable.
#[derive(Debug)]
pub(super) struct SyncedFiles {
    log_start_offset: Offset,
    dir_changes: u64,
    epochs_version: u64,
    includes_new: bool,
}

impl Flushed {
    /// Returns the recovery point after this flush.
    #[must_use]
    pub const fn up_to(&self) -> Offset {
        self.up_to
    }

    pub(super) const fn generation(&self) -> u32 {
        self.generation
    }
}

impl FlushTicket {
    /// Returns the directory of the log that the ticket flushes.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the recovery point after this flush.
    #[must_use]
    pub const fn up_to(&self) -> Offset {
        self.flushed.up_to
    }

    /// Runs the flush. Blocks on disk I/O. An error is fatal for the log unless it is transient; a failed
    /// sync is never retried.
    pub fn run(self) -> Result<Flushed, StorageError> {
        self.untrusted_snapshots.remove(&*self.disk, &self.dir)?;

        // Sync each list from its oldest file, so that a power loss rarely leaves a gap before synced data.
        // That order is no guarantee: a segment in `paths` may be newer than one in `files`, and `run_all`
        // may sync in any order. Recovery checks for such a gap.
        for path in self.paths.iter().rev() {
            match self.disk.open(path, OpenMode::Existing) {
                Ok(file) => file.sync_data()?,
                // Retention has deleted the file meanwhile.
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
        for file in self.files.iter().rev() {
            match file.sync_data() {
                Err(_) if has_bug(Bug::IgnoreFailedSync) => {}
                synced => synced?,
            }
        }

        if let Some(offset) = self.log_start_marker {
            log_start::create_marker(&*self.disk, &self.dir, offset)?;
        }

        // Replacing the checkpoint syncs the directory, so no further sync of it is needed then.
        let mut syncs_dir = self.syncs_dir;
        if let Some(epochs) = &self.epochs
            && epochs.run(&*self.disk, &self.dir)?
        {
            syncs_dir = false;
        }

        if syncs_dir && !has_bug(Bug::ForgetDirectorySync) {
            self.disk.sync_dir(&self.dir)?;
        }
        if self.syncs_parent
            && let Some(parent) = self.dir.parent()
        {
            self.disk.sync_dir(parent)?;
        }

        // Markers are removed last, once everything that makes them obsolete is durable. A log start marker
        // is replaced by the newer one. A truncation marker makes recovery scan the offsets that were written
        // again after a truncation, which is needed only until they are synced.
        if let Some(offset) = self.log_start_marker {
            log_start::remove_older_markers(&*self.disk, &self.dir, offset)?;
        }
        self.truncation_markers.run(&*self.disk, &self.dir, self.flushed.up_to)?;
        Ok(self.flushed)
    }

    /// Flushes many logs of one log directory with few calls: file by file if there are few, or with a sync
    /// of the whole file system if there are many. Any error fails all tickets. Blocks on disk I/O.
    pub fn run_all(
        disk: &dyn Disk,
        log_dir: &Path,
        tickets: Vec<Self>,
    ) -> Result<Vec<Flushed>, StorageError> {
        let sync_count = |ticket: &Self| {
            ticket.files.len()
                + ticket.paths.len()
                + 2 * usize::from(ticket.epochs.is_some())
                + usize::from(ticket.syncs_dir)
                + usize::from(ticket.syncs_parent)
        };

        if tickets.iter().map(sync_count).sum::<usize>() < FILES_MAX {
            return tickets.into_iter().map(Self::run).collect();
        }

        // New checkpoints must be durable before they replace the old ones.
        let mut renames = Vec::new();
        for ticket in &tickets {
            ticket.untrusted_snapshots.remove(disk, &ticket.dir)?;
            if let Some(offset) = ticket.log_start_marker {
                log_start::create_marker(disk, &ticket.dir, offset)?;
            }
            if let Some(epochs) = &ticket.epochs
                && let Some(temporary) = epochs.write_temporary(disk, &ticket.dir)?
            {
                renames.push((temporary, ticket.dir.join(LEADER_EPOCH_CHECKPOINT)));
            }
        }

        disk.sync_all(log_dir)?;
        if !renames.is_empty() {
            for (temporary, path) in &renames {
                disk.rename(temporary, path)?;
            }
            disk.sync_all(log_dir)?;
        }

        for ticket in &tickets {
            if let Some(offset) = ticket.log_start_marker {
                log_start::remove_older_markers(disk, &ticket.dir, offset)?;
            }
            ticket.truncation_markers.run(disk, &ticket.dir, ticket.flushed.up_to)?;
        }
        Ok(tickets.into_iter().map(|ticket| ticket.flushed).collect())
    }
}

impl Log {
    /// Returns the offset below which all records are durable, in the segments or in the journal.
    #[must_use]
    pub const fn recovery_point(&self) -> Offset {
        self.sync.recovery_point
    }

    /// Returns the recovery point to checkpoint. It reaches the end of a segment only once the segment's
    /// indexes are durable too, because recovery skips a segment that ends at the recovery point. This also
    /// applies to the active segment if it has aborted transactions: the next append may roll it, and the
    /// loss of its transaction index would go unnoticed.
    #[must_use]
    pub fn recovery_point_checkpoint(&self) -> Offset {
        let recovery_point = self.sync.recovery_point;
        let next = self.segments.partition_point(|segment| segment.base_offset < recovery_point);
        let Some(before) = next.checked_sub(1).map(|before| &self.segments[before]) else {
            return recovery_point;
        };

        let lacks_indexes = match self.segments.get(next) {
            Some(segment) => segment.base_offset == recovery_point,
            None => recovery_point == self.log_end_offset && !before.transactions.is_empty(),
        };

        // The recovery point is at the end of the segment `before`. One offset less makes recovery scan that
        // segment, and rebuild its indexes.
        if lacks_indexes && !before.is_synced { recovery_point.plus(-1) } else { recovery_point }
    }

    /// Returns `true` if all batches and the log start offset are durable.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.sync.recovery_point >= self.log_end_offset
            && self.is_log_start_known()
            && !self.has_unsynced_segment()
    }

    /// Returns the job that advances the recovery point to the log end offset, or `None` if the log is
    /// already durable. A failed or dropped ticket leaves the recovery point unchanged.
    pub fn flush_ticket(&mut self) -> Result<Option<FlushTicket>, StorageError> {
        self.background_flush.on_flush();
        if self.is_synced() {
            return Ok(None);
        }
        self.ticket(false).map(Some)
    }

    /// Advances the recovery point after a ticket has run. A ticket from before a truncation has no effect.
    pub fn mark_flushed(&mut self, flushed: &Flushed) {
        if flushed.generation != self.sync.generation() {
            return;
        }

        let sync = &mut self.sync;
        sync.recovery_point = sync.recovery_point.max(flushed.up_to);
        sync.is_listed |= flushed.files.as_ref().is_none_or(|files| files.includes_new);
        sync.durable_position =
            if flushed.up_to == sync.recovery_point { Some(flushed.position) } else { None };

        // A commit to the journal has synced none of the log's own files.
        let Some(files) = &flushed.files else { return };
        sync.segments_synced_to = sync.segments_synced_to.max(flushed.up_to);
        sync.log_start_offset = sync.log_start_offset.max(files.log_start_offset);
        sync.dir_changes_synced = sync.dir_changes_synced.max(files.dir_changes);
        if files.includes_new {
            sync.is_new = false;
        }
        sync.has_unsynced_truncation = false;
        self.epoch_checkpoint.on_flushed(files.epochs_version);

        self.maybe_unmark_gapless();

        // Mark the closed segments that the ticket has synced, from the newest back to the first synced one.
        let closed_count = self.segments.len() - 1;
        for index in (0..closed_count).rev() {
            if self.segments[index].is_synced {
                break;
            }
            // The ticket did not sync the indexes of the segment that was active.
            if self.segments[index].base_offset < flushed.position.0 {
                self.segments[index].is_synced = true;
                self.segments[index].release();
                self.seal(index);
            }
        }
    }

    /// Returns the leader epochs that have records. An epoch without records is assigned again by the next
    /// leader. If all records are deleted, the epoch at the log start offset is included, because it confirms
    /// that offset.
    fn epochs_with_records(&self) -> &[EpochEntry] {
        let entries = match self.epochs.entries() {
            [] if self.log_start_offset == self.log_end_offset => self.former_first_epoch.as_slice(),
            entries => entries,
        };
        let end = self.epochs_end();
        let count = entries.partition_point(|entry| entry.start_offset < end);
        &entries[..count]
    }

    /// Returns the offset from which epoch entries need not be persisted. That is the log end offset, unless
    /// an empty log needs the entry at its start to confirm its log start offset.
    pub(super) fn epochs_end(&self) -> Offset {
        if self.log_start_offset > self.implied_log_start() {
            self.log_end_offset.max(self.log_start_offset.next())
        } else {
            self.log_end_offset
        }
    }

    /// Returns `true` if closing the log would change nothing on disk: it was opened after a clean close and
    /// has not been written since.
    pub(super) fn is_untouched(&mut self) -> bool {
        let has_final_snapshot = self.snapshots.newest().unwrap_or(Offset::ZERO) >= self.log_end_offset;
        let epochs = self.epochs_with_records();
        let has_new_epochs = !self.epoch_checkpoint.has_entries(epochs);

        self.opened_clean_at == Some(self.log_end_offset)
            && self.sync.recovery_point >= self.log_end_offset
            && self.sync.is_as_opened()
            && self.epoch_checkpoint.version() == 0
            && has_final_snapshot
            && !has_new_epochs
    }

    /// Returns a ticket that does nothing.
    pub(super) fn idle_ticket(&self) -> FlushTicket {
        FlushTicket {
            disk: Arc::clone(&self.disk),
            dir: Arc::clone(&self.dir),
            files: Vec::new(),
            paths: Vec::new(),
            untrusted_snapshots: UntrustedSnapshots::default(),
            truncation_markers: TruncationMarkers::default().removal(),
            epochs: None,
            log_start_marker: None,
            syncs_dir: false,
            syncs_parent: false,
            flushed: self.flushed_to_end(Some(self.synced_files(false))),
        }
    }

    /// Builds a ticket for all unsynced files. If `is_closing`, it includes the active segment's indexes.
    pub(super) fn ticket(&mut self, is_closing: bool) -> Result<FlushTicket, StorageError> {
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let mut files = Vec::new();
        let mut paths = Vec::new();

        // Collect the files of the active segment, and of the closed segments back to the first synced one.
        let last = self.segments.len() - 1;
        for index in (0..=last).rev() {
            let segment = &mut self.segments[index];
            let is_active = index == last;
            if segment.is_synced && !is_active {
                break;
            }

            // A queued ticket would keep the file open until it runs, so it takes the path if descriptors are
            // scarce.
            match segment.open_file() {
                Some(file) if !disk.files().is_scarce() => files.push(file),
                _ => paths.push(segment.path(&dir, FileKind::Log)),
            }

            if is_active && !is_closing {
                continue;
            }

            segment.spill(&*disk, &dir)?;
            paths.push(segment.path(&dir, FileKind::OffsetIndex));
            paths.push(segment.path(&dir, FileKind::TimeIndex));
            if segment.transactions.has_file() {
                paths.push(segment.path(&dir, FileKind::TransactionIndex));
            }

            let next = if is_active { self.log_end_offset } else { self.segments[index + 1].base_offset };
            if self.snapshots.contains(next) {
                paths.push(Snapshots::path(&dir, next));
            }
        }

        if self.sync.is_new && self.topic_id.is_some() {
            paths.push(dir.join(PARTITION_METADATA));
        }

        // No marker is needed at a segment's base offset, because the segment's name records it.
        let needs_marker = self.has_unsynced_deletion() && self.log_start_offset > self.implied_log_start();
        if !self.snapshots.untrusted().is_empty() || self.has_unsynced_deletion() {
            self.sync.mark_dir_changed();
        }

        let with_records = self.epochs_with_records().to_vec();
        let epochs = self.epoch_checkpoint.update(&with_records);

        let sync = &self.sync;
        Ok(FlushTicket {
            disk,
            dir,
            files,
            paths,
            untrusted_snapshots: self.snapshots.untrusted().clone(),
            truncation_markers: self.truncation_markers.removal(),
            epochs,
            log_start_marker: needs_marker.then_some(self.log_start_offset),
            syncs_dir: is_closing || sync.dir_changes > sync.dir_changes_synced,
            syncs_parent: sync.is_new,
            flushed: self.flushed_to_end(Some(self.synced_files(sync.is_new))),
        })
    }

    /// Returns the result of a ticket for everything that is written now.
    pub(super) fn flushed_to_end(&self, files: Option<SyncedFiles>) -> Flushed {
        let position = (self.active().base_offset, self.active().size);
        Flushed { up_to: self.log_end_offset, position, generation: self.sync.generation(), files }
    }

    const fn synced_files(&self, includes_new: bool) -> SyncedFiles {
        SyncedFiles {
            log_start_offset: self.log_start_offset,
            dir_changes: self.sync.dir_changes,
            epochs_version: self.epoch_checkpoint.version(),
            includes_new,
        }
    }
}
