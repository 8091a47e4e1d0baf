//! The lost end of a sole replica's log, which becomes a [hole](super::holes)
//! (docs/design/recovery.md#holes).
//!
//! The active segment has no seal. The evidence is the *former end*: an offset that the checkpoints or the
//! journal show the log to have reached. If recovery ends below it, the active segment gets a broken seal,
//! and the log is opened again. So new records never get the lost offsets.

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::seals::UNKNOWN_SIZE;
use super::{Log, OpenContext};
use crate::error::StorageError;
use crate::layout::{Seal, SealState};
use crate::recovery::{OnCorruption, RecoveryReport};
use crate::segment::is_in_range;

/// Maximum number of holes that one open adds: one before the journal's last batches, and one after them.
pub(super) const LOST_ENDS_MAX: usize = 2;

impl Log {
    /// Returns the former end of a log that has not been scanned yet, or `None` if the log may end anywhere.
    /// `had_segments` is `false` if the directory had no segment file.
    pub(super) fn validated_former_end(&self, context: &OpenContext, had_segments: bool) -> Option<Offset> {
        let checkpointed = context.former_end?;

        // A log that has other replicas fetches its lost end from them, and needs no hole.
        if context.on_corruption != OnCorruption::KeepAll {
            return None;
        }

        // Above the recovery point, an incomplete end is always a torn tail, so the evidence counts only up
        // to that point. The exception is an empty segment, because a torn write does not empty one.
        let checkpointed = match self.active().size {
            0 => checkpointed,
            _ => checkpointed.min(context.recovery_point),
        };

        // A commit to the journal directly follows durable batches, so the log has reached its first offset.
        // The checkpoint and the journal may both be older than a truncation, whose marker then limits them.
        let reached = checkpointed.max(journaled_from(context).unwrap_or(Offset::ZERO));
        let former_end = self.truncation_markers.first().map_or(reached, |offset| offset.min(reached));
        if former_end <= context.log_start_offset {
            return None;
        }

        let is_empty = self.active().size == 0 && self.active().base_offset <= context.log_start_offset;
        if !is_empty {
            return Some(former_end);
        }

        // A tiered log without local segments continues after its remote ones.
        if self.is_tiered() {
            return None;
        }

        // The checkpoint goes by name, so it may be that of a deleted topic with the same name. Only the
        // log's own files show that this log has ever had records. A new log has no leader epoch on the disk,
        // and has its first segment unless a power loss took it.
        let is_as_created = context.may_have_lost_writes || (had_segments && !context.had_clean_shutdown);
        if self.epochs.entries().is_empty() && is_as_created { None } else { Some(former_end) }
    }

    /// Returns the end of the offsets that a recovered log has lost after its last batch, if there are any.
    pub(super) fn find_lost_end(&self, context: &OpenContext, report: &RecoveryReport) -> Option<Offset> {
        let former_end = context.former_end?;
        if former_end <= self.log_end_offset || (self.is_tiered() && report.started_over) {
            return None;
        }

        // The journal's last batches can be replayed after the hole.
        let replayed_from = journaled_from(context).filter(|from| *from > self.log_end_offset);
        let end = replayed_from.map_or(former_end, |from| from.min(former_end));

        // A former follower may have been truncated to an offset in a gap, which no batch reaches.
        let may_be_gap = self.gaps.may_have_fetched(end);
        let fits_segment = is_in_range(self.active().base_offset, end.plus(-1));
        if fits_segment && !may_be_gap { Some(end) } else { None }
    }

    /// Makes the next open find a hole from the log end offset up to `end_offset`. Blocks on disk I/O.
    pub(super) fn seal_lost_end(mut self, end_offset: Offset, now: Timestamp) -> Result<(), StorageError> {
        let base_offset = self.active().base_offset;

        // Recovery has rebuilt the segment's indexes only in memory, and may skip a closed segment.
        self.corrupt.mark_unreplayed(&*self.disk, &self.dir, base_offset)?;

        self.seals.store(
            &*self.disk,
            &self.dir,
            Seal { base_offset, end_offset, size: UNKNOWN_SIZE, state: SealState::Broken },
        )?;
        self.begin_at(end_offset, now)?;
        self.disk.sync_dir(&self.dir)
    }
}

/// Returns `true` if a truncation at `offset` would leave a lost end that the journal does not restore.
pub(super) fn would_lose_end(offset: Offset, context: &OpenContext) -> bool {
    let mut entries = context.journaled.iter().flat_map(|batches| batches.entries());
    context.former_end.is_some_and(|former_end| offset < former_end)
        && !entries.any(|(entry, _)| (entry.from..entry.end).contains(&offset))
}

/// Returns the offset at which the journal's last run of adjacent batches begins.
fn journaled_from(context: &OpenContext) -> Option<Offset> {
    context.journaled.as_ref()?.last_run().map(|(from, _)| from)
}
