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
use crate::layout::{FileKind, LOSS_MARKER, PARTITION_METADATA};
use crate::recovery::{OpenError, RecoveryReport};
use crate::segment::Segment;

/// The modification time of a new log's segment, 2000-01-01. Any write or truncation replaces it.
pub(super) const NEVER_WRITTEN: Timestamp = Timestamp(946_684_800_000);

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
        // log is then suspect, unless its segment has never been written.
        let may_be_empty = context.had_clean_shutdown || was_never_written(&*disk, dir, context)?;
        let (log, mut report) = Self::open_reading(disk, dir, config, context, Extent::of(context), true)?;

        let is_empty = log.log_end_offset <= context.log_start_offset || report.started_over;
        // If the journal had to restore synced records, the unsynced ones after them may be gone.
        let is_incomplete =
            report.lacks_newest_segments || report.corrupt_range_count > 0 || report.bytes_replayed > 0;
        // Whole batches may have been committed after the last checkpoint of the high watermark.
        let has_lost_batches = report.torn_tail.as_ref().is_some_and(|tail| !tail.is_incomplete_batch);

        if is_incomplete || has_lost_batches || log.log_end_offset < end_min || (is_empty && !may_be_empty) {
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

    pub(super) fn add_loss_marker(&self) -> Result<(), StorageError> {
        self.disk.open(&self.dir.join(LOSS_MARKER), OpenMode::Create).map(drop)
    }

    /// Removes the marker of [`Self::open_checked`]. Blocks on disk I/O. Errors: the disk failed.
    pub fn remove_loss_marker(&self) -> Result<(), StorageError> {
        self.disk.remove_file(&self.dir.join(LOSS_MARKER)).map(drop)
    }
}

/// Returns `true` if the first segment is the file that [`Log::create`] made, and is unchanged.
pub(super) fn was_never_written(
    disk: &dyn Disk,
    dir: &Path,
    context: &OpenContext,
) -> Result<bool, StorageError> {
    let segment = Segment::new(context.log_start_offset, context.now.wall, 0).path(dir, FileKind::Log);
    if disk.stat(&segment)?.is_none_or(|stat| stat.modified != NEVER_WRITTEN) {
        return Ok(false);
    }

    // `partition.metadata` is written just after the segment is created. A segment that was restored from a
    // backup keeps its modification time, but its change time is later than that of this write.
    let metadata = disk.stat(&dir.join(PARTITION_METADATA))?;
    let changed = disk.origin(&segment).map(|origin| Timestamp(origin.changed_ns / 1_000_000));
    Ok(changed.zip(metadata).is_some_and(|(changed, metadata)| changed <= metadata.modified))
}
