//! Retention and the deletion of segment files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::clock::CheckedTime;
use ottla_protocol::marks::reach;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::{KeptRange, Log};
use crate::error::StorageError;
use crate::io::Disk;
use crate::layout::{FileKind, FileName, FileState, ReplicaDirKind, numbered_deleted_name};
pub use crate::retention::RetentionReason;
use crate::retention::{Candidate, Rules};
use crate::trash::ERASED_TOPIC;

/// A job that unlinks `.deleted` files or a `-delete` directory. Run it after `file.delete.delay.ms`.
#[derive(Debug, Default)]
#[must_use = "the files stay until they are unlinked, or the log is opened again"]
pub struct Unlink {
    files: Vec<PathBuf>,
    dir: Option<PathBuf>,
}

impl Unlink {
    /// Creates a job that removes a whole directory.
    pub(crate) const fn dir(dir: PathBuf) -> Self {
        Self { files: Vec::new(), dir: Some(dir) }
    }

    /// Creates a job that removes the unfinished copy of a move. Panics unless `dir` has a `-future` name.
    pub fn future_dir(dir: PathBuf) -> Self {
        let is_future = dir.to_string_lossy().ends_with(ReplicaDirKind::Future.suffix());
        assert!(is_future, "{} is not the copy of a move", dir.display());
        Self::dir(dir)
    }

    /// Returns `true` if there is nothing to remove.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.dir.is_none()
    }

    /// Returns one of the paths to remove. All are in the same log directory.
    #[must_use]
    pub fn path(&self) -> Option<&Path> {
        self.dir.as_ref().or(self.files.first()).map(PathBuf::as_path)
    }

    /// Like [`Self::run`], but frees large files a piece at a time, so that the disk stays available to
    /// appends. This takes up to twice as long.
    pub fn run_gradually(mut self, disk: &dyn Disk) -> Result<(), StorageError> {
        self.rename_future_dir(disk)?;
        for path in self.files.iter().chain(&self.dir) {
            disk.remove_large_files(path);
        }
        self.run(disk)
    }

    /// Removes the paths. May block on disk I/O.
    pub fn run(mut self, disk: &dyn Disk) -> Result<(), StorageError> {
        self.rename_future_dir(disk)?;

        for file in &self.files {
            disk.remove_file(file)?;
        }
        if let Some(dir) = &self.dir {
            disk.remove_dir_all(dir)?;
        }
        Ok(())
    }

    /// Gives the copy of a move a `-delete` name, before any of its files is removed.
    ///
    /// A start after a crash resumes every move that has a `-future` directory, and applies the copy's log
    /// start offset to the original. A copy that had lost its first segments would thus delete their records.
    ///
    /// Several jobs may do this for one copy at the same time. Blocks on disk I/O. Errors: the disk fails.
    pub fn rename_future_dir(&mut self, disk: &dyn Disk) -> Result<(), StorageError> {
        let Some(dir) = &self.dir else { return Ok(()) };
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let Some(stem) = name.strip_suffix(ReplicaDirKind::Future.suffix()) else { return Ok(()) };
        reach("the copy of a canceled move is renamed");
        let unique_id = stem.rsplit('.').next().unwrap_or(stem);
        let erased =
            dir.with_file_name(format!("{ERASED_TOPIC}-0.{unique_id}{}", ReplicaDirKind::Delete.suffix()));

        // A copy that is recreated keeps its name, so an interrupted removal may have left this directory.
        if disk.exists(&erased)? && disk.exists(dir)? {
            disk.remove_dir_all(&erased)?;
        }

        match disk.rename(dir, &erased) {
            // Another job has renamed the copy, or the move has ended before its first job created one.
            Err(error) if error.is_not_found() => {}
            result => result?,
        }
        disk.sync_dir(dir.parent().unwrap_or(dir))?;

        self.dir = Some(erased);
        Ok(())
    }
}

/// Result of applying retention.
#[derive(Debug)]
pub struct Retained {
    /// Base offset and reason of each deleted segment, oldest first.
    pub dropped: Vec<(Offset, RetentionReason)>,
    /// The job that removes their files.
    pub unlink: Unlink,
    /// The offset up to which a tiered log needs copies to delete its next segment, if that has expired.
    pub awaited_copy_end: Option<Offset>,
}

impl Log {
    /// Deletes segments that are entirely below the high watermark, by log start offset, size and time. Rolls
    /// first if every segment is deleted. Raises the log start offset to the first remaining segment.
    ///
    /// The first call reads the time index of the oldest segment.
    pub fn delete_old_segments(
        &mut self,
        high_watermark: Offset,
        now: impl Into<CheckedTime>,
    ) -> Result<Retained, StorageError> {
        self.apply_retention(high_watermark, Offset::ZERO, usize::MAX, now)
    }

    /// Like [`Self::delete_old_segments`], for a log whose records below `copied_end` are in remote storage.
    /// It deletes at most `count_max` segments.
    ///
    /// If the log is tiered and copying is enabled, the local retention applies instead. It deletes only
    /// copied segments, keeps the log start offset, and rolls an expired active segment so that it is copied.
    pub fn apply_retention(
        &mut self,
        high_watermark: Offset,
        copied_end: Offset,
        count_max: usize,
        now: impl Into<CheckedTime>,
    ) -> Result<Retained, StorageError> {
        self.check_usable()?;
        let now: CheckedTime = now.into();
        self.expire_absent_prefix(now.trusted());

        let tiering = self.config.tiering.filter(|tiering| !tiering.is_copy_disabled);
        let rules = Rules {
            log_start_offset: self.log_start_offset,
            high_watermark,
            retention_ms: tiering.map_or(self.config.retention_ms, |tiering| tiering.local_retention_ms),
            retention_bytes: tiering
                .map_or(self.config.retention_bytes, |tiering| tiering.local_retention_bytes),
            deletes_by_age_and_size: self.config.cleanup_policy.delete || tiering.is_some(),
            now: now.trusted(),
        };
        let mut reasons = self.select_expired(&rules, tiering.map(|_| copied_end), count_max)?;

        let mut awaited_copy_end = None;

        // An expired segment of a tiered log is deleted only if it has a remote copy, and only up to a
        // producer snapshot. An expired active segment is rolled, so that it can be copied.
        if tiering.is_some() {
            awaited_copy_end = self.awaited_copy_end(reasons.len(), copied_end);
            let is_active_expired = reasons.len() == self.segments.len();
            let replaceable_count =
                (0..reasons.len()).take_while(|index| self.is_replaceable(*index, copied_end)).count();
            reasons.truncate(replaceable_count);
            reasons.truncate(self.count_before_snapshot(reasons.len())?);
            if is_active_expired && reasons.len() + 1 == self.segments.len() {
                self.roll(now.unchecked())?;
            }
        }

        let mut dropped = Vec::with_capacity(reasons.len());
        if reasons.is_empty() {
            return Ok(Retained { dropped, unlink: Unlink::default(), awaited_copy_end });
        }

        // A log always has a segment, so a new one is started before the last is deleted.
        if reasons.len() == self.segments.len() {
            reach("retention empties a log");
            self.roll_at(self.log_end_offset, now.unchecked())?;
        }

        let mut unlink = Unlink::default();
        for reason in reasons {
            let base_offset = self.segments[0].base_offset;
            // Advance the log start offset first, so that it never points into a deleted segment.
            let next = self.segments[1].base_offset;
            if tiering.is_none() {
                self.delete_records_before(next);
            }
            assert!(
                next <= self.log_start_offset.max(copied_end),
                "a deleted segment has expired, or has a remote copy"
            );

            // A corrupt range of this segment may hide the marker of a transaction, which would stay open
            // forever if the segment were deleted here. The repair deletes the segment instead, together with
            // the producer state that lacks the marker (see `deleted_ranges`).
            if self.corrupt.of(base_offset).any(KeptRange::may_hide_outcome) {
                break;
            }
            self.drop_segment(0, &mut unlink)?;
            dropped.push((base_offset, reason));
        }

        Ok(Retained { dropped, unlink, awaited_copy_end })
    }

    /// Records the log start offset without a flush, so that an open after a kill does not take the deleted
    /// segments for lost ones. A failure only causes a needless request to the other replicas.
    pub fn mark_log_start(&self) {
        reach("a full disk unlinks segments before the log start is flushed");
        let _ = super::log_start::create_marker(&*self.disk, &self.dir, self.log_start_offset);
    }

    /// Makes the active segment deletable if all its records are deleted, because the disk is full.
    pub fn release_active_segment(&mut self, now: Timestamp) -> Result<(), StorageError> {
        reach("a full disk releases the active segment");
        if self.log_start_offset == self.log_end_offset { self.roll(now) } else { Ok(()) }
    }

    /// Deletes the records of the oldest segment if `retention.bytes` is below a hundredth of the log's size.
    /// Such a value means that the operator wants to empty the log, but retention would keep the segment
    /// until the later ones have that size.
    ///
    /// Returns `false` if it must be called again, because the segment is not committed yet.
    pub fn enforce_retention_bytes(&mut self, high_watermark: Offset) -> bool {
        if !self.config.cleanup_policy.delete || self.is_tiered() {
            return true;
        }
        if self.config.retention_bytes.is_none_or(|limit| self.size() / 100 <= limit) {
            return true;
        }

        let end = self.segment_end(0);
        if end > high_watermark {
            return false;
        }

        self.delete_records_before(end);
        true
    }

    /// Returns `true` if a tiered log does not need the local segment at `index`. The segment must be copied
    /// or deleted, and also synced: its flush makes the leader epochs and the next producer snapshot durable,
    /// which could not be rebuilt without the segment. No unreplayed range may precede its end, because that
    /// snapshot may be wrong until the range has been repaired.
    fn is_replaceable(&self, index: usize, copied_end: Offset) -> bool {
        let is_closed = index + 1 < self.segments.len();
        is_closed
            && self.segments[index].is_synced
            && self.segment_end(index) <= copied_end.max(self.log_start_checkpoint())
            && !self.has_unreplayed_range_before(self.segment_end(index))
    }

    /// Returns [`Retained::awaited_copy_end`] for a log whose first `expired_count` segments have expired.
    fn awaited_copy_end(&self, expired_count: usize, copied_end: Offset) -> Option<Offset> {
        let end = self.segment_end(expired_count.checked_sub(1)?);
        if end <= copied_end {
            return None;
        }

        // Segments are deleted only up to a producer snapshot.
        Some(self.snapshots.ceiling(end).unwrap_or(end))
    }

    /// Returns how many of the first `count` segments of a tiered log can be deleted without losing the state
    /// of their producers. A snapshot may be missing after a crash or a full disk. It is rebuilt only if no
    /// segment can be deleted otherwise, because that needs disk space.
    fn count_before_snapshot(&mut self, count: usize) -> Result<usize, StorageError> {
        let is_covered = |count: &usize| {
            let start = self.segments[*count].base_offset;
            start <= self.log_start_offset || self.snapshots.contains(start)
        };

        match (1..=count).rfind(is_covered) {
            None if count > 0 => self.rebuild_snapshot(self.segments[count].base_offset).map(|()| count),
            covered => Ok(covered.unwrap_or(0)),
        }
    }

    /// Returns one reason for each segment to delete, starting with the oldest. No segment after the first
    /// retained one, or after the first that is not copied, is accessed.
    fn select_expired(
        &mut self,
        rules: &Rules,
        copied_end: Option<Offset>,
        count_max: usize,
    ) -> Result<Vec<RetentionReason>, StorageError> {
        let mut reasons = Vec::new();
        let count = self.segments.len();
        for index in 0..count.min(count_max) {
            let candidate = Candidate {
                end_offset: self.segment_end(index),
                is_active: index + 1 == count,
                size: self.segments[index].size,
                later_size: self.segments.size_of(index + 1..count),
            };

            let time = || match self.retention_timestamp(index)? {
                // A record with a timestamp in the future would keep its segment and all later ones on the
                // disk, although they have remote copies. Source: KAFKA-20609.
                largest if Some(largest) > rules.now && copied_end.is_some() => self.modified_at(index),
                largest => Ok(largest),
            };

            let Some(reason) = rules.reason(&candidate, time)? else { break };
            reasons.push(reason);
            if copied_end.is_some_and(|copied_end| !self.is_replaceable(index, copied_end)) {
                break;
            }
        }
        Ok(reasons)
    }

    /// Returns the timestamp by which a segment expires. The timestamps in a hole are unknown, and other
    /// replicas may still have its records, so it expires with the next complete segment.
    fn retention_timestamp(&mut self, index: usize) -> Result<Timestamp, StorageError> {
        let complete = (index..self.segments.len()).find(|later| self.hole_of(*later).is_none());
        self.largest_timestamp(complete.unwrap_or(index))
    }

    /// Returns the largest timestamp of a segment, or its modification time if its records have none.
    pub(super) fn largest_timestamp(&mut self, index: usize) -> Result<Timestamp, StorageError> {
        if self.segments[index].max_timestamp().is_none() {
            self.ensure_indexes(index)?;
        }
        match self.segments[index].max_timestamp() {
            Some(max) if max.timestamp >= Timestamp(0) => Ok(max.timestamp),
            _ => self.modified_at(index),
        }
    }

    fn modified_at(&self, index: usize) -> Result<Timestamp, StorageError> {
        let segment = &self.segments[index];
        let stat = self.disk.stat(&segment.path(&self.dir, FileKind::Log))?;
        Ok(stat.map_or(segment.created, |stat| stat.modified))
    }

    /// Removes a segment from the log, and renames its files and the producer snapshot at its base offset to
    /// `.deleted`.
    pub(super) fn drop_segment(&mut self, index: usize, unlink: &mut Unlink) -> Result<(), StorageError> {
        reach("a segment is dropped");
        let base_offset = self.segments[index].base_offset;
        if index + 1 == self.segments.len() {
            self.unseal_before_truncation(base_offset)?;
        } else {
            self.seals.remove(&*self.disk, &self.dir, base_offset)?;
        }

        let segment = self.segments.remove(index);
        self.index_block = None;
        self.bound = None;

        for kind in FileKind::OF_SEGMENT {
            self.mark_deleted(segment.base_offset, kind, unlink)?;
        }
        self.corrupt.remove_segment(&*self.disk, &self.dir, segment.base_offset)?;
        self.drop_snapshot(segment.base_offset, unlink)
    }

    /// Removes the producer snapshot at `offset` from the log, if there is one, and renames its file.
    pub(super) fn drop_snapshot(&mut self, offset: Offset, unlink: &mut Unlink) -> Result<(), StorageError> {
        if self.snapshots.forget(offset) {
            self.mark_deleted(offset, FileKind::ProducerSnapshot, unlink)?;
        }
        Ok(())
    }

    /// Renames a file of the segment at `offset` to its `.deleted` name, and adds it to `unlink`.
    fn mark_deleted(
        &mut self,
        offset: Offset,
        kind: FileKind,
        unlink: &mut Unlink,
    ) -> Result<(), StorageError> {
        let live = FileName::live(offset, kind);
        let mut deleted = FileName { state: FileState::Deleted, ..live }.in_dir(&self.dir);
        let disk = Arc::clone(&self.disk);

        // Each round of compaction replaces a segment of the same name. A rename onto the file of the last
        // round would free all of its blocks on this thread.
        let mut number = 1;
        while kind == FileKind::Log && disk.exists(&deleted)? {
            reach("a deleted segment gets a numbered name");
            number += 1;
            deleted = self.dir.join(numbered_deleted_name(offset, number));
        }

        match disk.rename(&live.in_dir(&self.dir), &deleted) {
            Ok(()) => {
                unlink.files.push(deleted);
                self.sync.mark_dir_changed();
                Ok(())
            }
            // Index files are created lazily and may not exist.
            Err(error) if error.is_not_found() => Ok(()),
            Err(error) => Err(error),
        }
    }
}
