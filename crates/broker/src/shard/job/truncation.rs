//! The job that truncates a log. It first copies the records that may exist nowhere else to a stray
//! directory (docs/design/recovery.md#evidence).

use std::ops::Range;

use ottla_metadata::disk_space;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, Uuid};
use ottla_storage::io::{Disk, StorageError};
use ottla_storage::log::{Log, StrayCopy, Unlink};
use ottla_storage::proof::{AtRisk, Divergence, Superseded};

use crate::log_event::LogEvent;

/// Maximum size in bytes of the copied records that are not known to be committed.
const UNCONFIRMED_SIZE_MAX: u64 = 1 << 30;

/// The records that a replica removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Truncation {
    /// Those from an offset on.
    Tail(Divergence),
    /// All local ones.
    Restart(Superseded),
}

/// A truncation, with the arguments of its stray copy.
#[derive(Debug)]
pub(crate) struct TruncateTask {
    pub truncation: Truncation,
    pub high_watermark: Offset,
    /// `ottla.disk.reserve.bytes`.
    pub reserve: u64,
    /// The random part of the stray directory's name.
    pub unique_id: Uuid,
}

impl TruncateTask {
    /// Truncates `log`. Blocks on disk I/O.
    pub(super) fn run(&self, disk: &dyn Disk, log: &mut Log, now: Timestamp) -> Result<Unlink, StorageError> {
        let at_risk = match &self.truncation {
            Truncation::Tail(divergence) => divergence.at_risk(),
            Truncation::Restart(superseded) => superseded.at_risk(),
        };
        let Some(at_risk) = at_risk else { return self.truncate(log, now) };

        let offsets = at_risk.from..log.log_end_offset();
        let size_before = log.size();
        let copy = self.copy(disk, log, at_risk)?;
        let truncated = self.truncate(log, now);

        // Report the removed records if the log has shrunk. After a failure that will not be retried, the
        // copy is kept and reported too.
        let is_repeated = truncated.as_ref().is_err_and(StorageError::is_transient);
        if log.size() < size_before || (copy.is_some() && !is_repeated) {
            report(log, offsets, copy);
        } else if let Some(copy) = copy {
            // The log is unchanged, and the next attempt makes its own copy.
            disk.remove_dir_all(&copy.path)?;
        }
        truncated
    }

    fn truncate(&self, log: &mut Log, now: Timestamp) -> Result<Unlink, StorageError> {
        match &self.truncation {
            Truncation::Tail(divergence) => log.truncate(*divergence, now),
            Truncation::Restart(superseded) => log.restart(superseded, now),
        }
    }

    /// Copies the records at risk to a stray directory. Unless the copy is required, it is limited by the
    /// free space and by [`UNCONFIRMED_SIZE_MAX`], and a full disk gives `None` instead of an error.
    fn copy(
        &self,
        disk: &dyn Disk,
        log: &mut Log,
        at_risk: AtRisk,
    ) -> Result<Option<StrayCopy>, StorageError> {
        if at_risk.is_copy_required {
            return log.copy_to_stray(at_risk.from, u64::MAX, self.unique_id);
        }

        // If the free space is unknown, attempt the copy, which fails on a full disk.
        let share = disk.space(log.dir()).map_or(u64::MAX, |space| {
            disk_space::room_for_stray(disk_space::reserve(self.reserve, space.total), space.usable)
        });
        let (committed_size, _) = log.size_between(at_risk.from, self.high_watermark);
        let size_max = share.min(committed_size + UNCONFIRMED_SIZE_MAX);

        match log.copy_to_stray(at_risk.from, size_max, self.unique_id) {
            Err(error) if error.is_full() => Ok(None),
            copied => copied,
        }
    }
}

/// Logs which of the removed `offsets` the `copy` has, and which it lacks.
fn report(log: &Log, offsets: Range<Offset>, copy: Option<StrayCopy>) {
    let kept_end = copy.as_ref().map_or(offsets.start, |copy| copy.end);
    if let Some(StrayCopy { path, .. }) = copy {
        tracing::error!(
            event = LogEvent::StrayReplica { path: path.clone(), is_divergent: true }.as_field(),
            path = %path.display(),
            from = %offsets.start,
            to = %kept_end,
            "the leader lacks records that may have been acknowledged; they are kept in a stray directory, and \
             `ottla log dump` prints them"
        );
    }

    if kept_end < offsets.end {
        let event =
            LogEvent::DiscardedRecords { path: log.dir().to_path_buf(), offsets: kept_end..offsets.end };
        tracing::error!(
            event = event.as_field(),
            path = %log.dir().display(),
            from = %kept_end,
            to = %offsets.end,
            "the leader lacks records that may have been acknowledged; they are discarded, because they do not \
             fit in a stray directory"
        );
    }
}
