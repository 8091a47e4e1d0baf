//! The loss marker, an empty file in the directory of a log that may lack records
//! (docs/design/durability.md#process-crashes).
//!
//! A start erases the signs of removed records: it replays the journal, deletes orphaned indexes, and
//! rewrites the checkpoints. The marker keeps that evidence across restarts, until the controller knows of
//! it. It is not synced, because a broker that has lost power is not trusted anyway.

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::open::Extent;
use super::{Log, OpenContext};
use crate::config::LogConfig;
use crate::error::StorageError;
use crate::io::{Disk, OpenMode};
use crate::layout::{FileKind, FileName, LOSS_MARKER, PARTITION_METADATA};
use crate::recovery::{OpenError, RecoveryReport};

/// The modification time of a segment that the log itself has left empty, 2000-01-01. Any write or truncation
/// replaces it.
pub(super) const LEFT_EMPTY: Timestamp = Timestamp(946_684_800_000);

/// The facts with which the log check compares the end of a log.
#[derive(Clone, Copy)]
pub(super) struct ExpectedEnd {
    /// The lowest acceptable log end offset.
    end_min: Offset,
    /// The checkpointed log start offset. A log that ends there is empty.
    log_start_offset: Offset,
    /// `true` if it was known before the recovery that the log may be empty.
    may_be_empty: bool,
}

impl Log {
    /// Like [`Self::open`], but looks for signs that records were removed while the log was closed, such as
    /// an end below `end_min`. If it finds any, every report has [`RecoveryReport::may_lack_records`] until
    /// [`Self::remove_loss_marker`]. Errors: those of [`Self::open`].
    pub fn open_checked(
        disk: Arc<dyn Disk>,
        dir: &Path,
        config: Arc<LogConfig>,
        context: &OpenContext,
        end_min: Offset,
    ) -> Result<(Self, RecoveryReport), OpenError> {
        // After a kill, the checkpoints are seconds old, and may cover none of the log's records. An empty
        // log is then suspect, unless the broker itself has left it empty.
        let may_be_empty =
            context.had_clean_shutdown || was_left_empty(&*disk, dir, context.log_start_offset)?;
        let expected = ExpectedEnd { end_min, log_start_offset: context.log_start_offset, may_be_empty };
        let extent = Extent::of(context);
        let (log, mut report) = Self::open_reading(disk, dir, config, context, extent, Some(expected))?;

        // If the journal had to restore synced records, the unsynced ones after them may be gone.
        let is_incomplete = report.lacks_newest_segments
            || report.corrupt_range_count > 0
            || report.has_restored_lost_records;
        // Whole batches may have been committed after the last checkpoint of the high watermark.
        let has_lost_batches = report.torn_tail.as_ref().is_some_and(|tail| !tail.is_incomplete_batch);

        if is_incomplete || has_lost_batches || log.is_too_short(expected, &report)? {
            // The caller must learn of the loss even if a full disk prevents the marker.
            if let Err(error) = log.add_loss_marker()
                && !error.is_transient()
            {
                return Err(error.into());
            }
            report.may_lack_records = true;
        }
        Ok((log, report))
    }

    /// Returns `true` if the closed log in `dir` has the mark of [`Self::mark_if_empty`] at `start`. Blocks
    /// on disk I/O. Errors: the disk failed.
    pub fn was_left_empty(disk: &dyn Disk, dir: &Path, start: Offset) -> Result<bool, StorageError> {
        was_left_empty(disk, dir, start)
    }

    /// Returns `true` if the log ends earlier than `expected` allows.
    fn is_too_short(&self, expected: ExpectedEnd, report: &RecoveryReport) -> Result<bool, StorageError> {
        // After DeleteRecords, the marked segment may begin below the log start offset. Recovery never
        // creates a segment that has batches, so its mark can still be read now.
        let active = self.active();
        let may_be_empty = expected.may_be_empty
            || (active.size > 0 && was_left_empty(&*self.disk, &self.dir, active.base_offset)?);
        let is_empty = self.log_end_offset <= expected.log_start_offset || report.started_over;

        Ok(self.log_end_offset < expected.end_min || (is_empty && !may_be_empty))
    }

    /// Returns `true` if the log ends where a truncation has left it, so that a replay of the journal is no
    /// sign of a loss. Call it before the replay.
    ///
    /// The marker alone is no proof, because it can outlast later appends. If those were removed, the
    /// truncated batches would take their offsets, and the log would no longer look too short.
    pub(super) fn ends_at_truncation(
        &self,
        expected: ExpectedEnd,
        report: &RecoveryReport,
    ) -> Result<bool, StorageError> {
        Ok(self.truncation_markers.contains(self.log_end_offset) && !self.is_too_short(expected, report)?)
    }

    /// If the log has no record, marks it as meant to be empty, so that [`Self::open_checked`] does not
    /// suspect it after a kill. It sets the times of two files, and does not sync.
    ///
    /// Some file systems refuse to set a time. The log is then suspect, and gives way to another replica.
    pub fn mark_if_empty(&self) {
        if self.log_start_offset < self.log_end_offset {
            return;
        }

        let base_offset = self.active().base_offset;
        if was_left_empty(&*self.disk, &self.dir, base_offset).unwrap_or(false) {
            return;
        }

        let segment = self.active().path(&self.dir, FileKind::Log);
        if self.disk.set_modified(&segment, LEFT_EMPTY).is_ok()
            && let Some(changed) = change_time(&*self.disk, &segment)
        {
            let _ = self.disk.set_modified(&self.dir.join(PARTITION_METADATA), changed);
        }
    }

    /// Ends the mark of [`Self::mark_if_empty`] before a roll. The next write goes to another file, so the
    /// mark would count again if that file were removed.
    pub(super) fn unmark_as_empty(&self, now: Timestamp) {
        if self.log_start_offset < self.log_end_offset || self.active().size == 0 {
            return;
        }
        let _ = self.disk.set_modified(&self.active().path(&self.dir, FileKind::Log), now);
    }

    pub(super) fn add_loss_marker(&self) -> Result<(), StorageError> {
        self.disk.open(&self.dir.join(LOSS_MARKER), OpenMode::Create).map(drop)
    }

    /// Removes the marker of [`Self::open_checked`]. Blocks on disk I/O. Errors: the disk failed.
    pub fn remove_loss_marker(&self) -> Result<(), StorageError> {
        self.disk.remove_file(&self.dir.join(LOSS_MARKER)).map(drop)
    }
}

/// Returns `true` if the segment at `base_offset` is as [`Log::create`] or [`Log::mark_if_empty`] left it.
pub(super) fn was_left_empty(disk: &dyn Disk, dir: &Path, base_offset: Offset) -> Result<bool, StorageError> {
    let segment = FileName::live(base_offset, FileKind::Log).in_dir(dir);
    if disk.stat(&segment)?.is_none_or(|stat| stat.modified != LEFT_EMPTY) {
        return Ok(false);
    }

    // A segment that was restored from a backup keeps its modification time, but gets a new change time. The
    // modification time of `partition.metadata` is that of the marking, so a later change shows a restore.
    let Some(metadata) = disk.stat(&dir.join(PARTITION_METADATA))? else { return Ok(false) };
    Ok(change_time(disk, &segment).is_some_and(|changed| changed <= metadata.modified))
}

/// Returns the time at which the inode of `path` last changed. Unlike the modification time, no program can
/// set it.
fn change_time(disk: &dyn Disk, path: &Path) -> Option<Timestamp> {
    disk.origin(path).map(|origin| Timestamp(origin.changed_ns / 1_000_000))
}
