//! The *absent prefix*: the offsets that a log gave up when its tiering was disabled, because it had them
//! only in remote storage (docs/design/recovery.md#evidence).
//!
//! ```text
//!  deleted_end        log_start_offset         log_end_offset
//!       ├───── absent ──────┼────── readable ───────┤
//! ```
//!
//! Other replicas may have these records on their disks, so a leader sends its followers only
//! [`Log::deleted_end`]. An empty file, named after the offsets, keeps them across a restart. It applies
//! while they end at the log start offset, so the deletion of any later record also deletes them.

use std::ops::Range;
use std::path::Path;

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::Log;
use super::flush::SyncState;
use crate::io::{Disk, Entry, OpenMode};
use crate::layout::{absent_marker_name, parse_absent_marker};

/// The absent prefix of a log, and the state of its marker.
///
/// Invariant: the offsets count as absent only while they end at the log start offset. So no change of that
/// offset needs to update them, and [`Self::offsets`] is the only way to read them.
#[derive(Debug, Default)]
pub(super) struct AbsentPrefix {
    /// The absent offsets, if the log has had any. The range is empty once all of them are deleted.
    offsets: Option<Range<Offset>>,
    /// The offsets in the name of the marker.
    stored: Option<Range<Offset>>,
    /// The time of the first retention check of these offsets. The timestamps of their records are unknown.
    written_before: Option<Timestamp>,
}

impl AbsentPrefix {
    /// Loads the marker among the `entries` of a log's directory.
    fn load(entries: &[Entry]) -> Self {
        let markers = entries.iter().filter_map(|entry| parse_absent_marker(&entry.name));
        let stored = markers.max_by_key(|offsets| (offsets.end, offsets.start));
        Self { offsets: stored.clone(), stored, written_before: None }
    }

    /// Returns the absent offsets, unless the log start offset has moved since they were recorded.
    fn offsets(&self, log_start_offset: Offset) -> Option<Range<Offset>> {
        self.offsets.clone().filter(|offsets| offsets.end == log_start_offset)
    }

    /// Records the absent `offsets`, which end at the log start offset. The caller must [store](Self::store)
    /// them.
    const fn set(&mut self, offsets: Range<Offset>) {
        self.offsets = Some(offsets);
        self.written_before = None;
    }

    /// Returns the time in milliseconds since the first call for the current offsets. Their records are at
    /// least that old.
    fn age_ms(&mut self, now: Timestamp) -> i64 {
        let written_before = *self.written_before.get_or_insert(now);
        now.0.saturating_sub(written_before.0)
    }

    /// Brings the marker up to date, and records a change of the directory in `sync`. After a failure, the
    /// next retention check tries again.
    fn store(&mut self, disk: &dyn Disk, dir: &Path, log_start_offset: Offset, sync: &mut SyncState) {
        let current = self.offsets(log_start_offset);
        if current == self.stored {
            return;
        }

        let path = |offsets: &Range<Offset>| dir.join(absent_marker_name(offsets));
        let created = current.iter().try_for_each(|new| disk.open(&path(new), OpenMode::Create).map(drop));
        let replaced = created
            .and_then(|()| self.stored.iter().try_for_each(|old| disk.remove_file(&path(old)).map(drop)));
        sync.mark_dir_changed();

        match replaced {
            Ok(()) => self.stored = current,
            Err(error) => tracing::warn!(%error, "failed to record the offsets that a log lacks; retrying"),
        }
    }
}

impl Log {
    /// Returns the offset below which the records are deleted from the partition, and not merely absent from
    /// this log. It is at most the log start offset.
    #[must_use]
    pub fn deleted_end(&self) -> Offset {
        // The replicas of a tiered log share its remote segments, and so must begin at the same offset.
        match self.absent.offsets(self.log_start_offset) {
            Some(absent) if !self.is_tiered() => absent.start,
            _ => self.log_start_offset,
        }
    }

    /// Handles the [`Self::deleted_end`] of a follower's leader. A log that was copied from one with an
    /// absent prefix lacks the same records.
    pub fn inherit_absent_prefix(&mut self, deleted_end: Offset) {
        let is_disabled = self.config.was_tiered && !self.is_tiered();
        let lacks_records = (Offset::ZERO..self.log_start_offset).contains(&deleted_end);
        if is_disabled && lacks_records && self.absent.offsets(self.log_start_offset).is_none() {
            self.set_absent_from(deleted_end);
        }
    }

    /// Reads the marker of a log that is being opened, and whose stored log start offset was `stored_start`.
    pub(super) fn load_absent_prefix(&mut self, entries: &[Entry], stored_start: Offset) {
        *self.absent = AbsentPrefix::load(entries);

        // Tiering may have been disabled while the log was closed.
        let first_epoch_start =
            self.epochs.entries().first().map_or(Offset::ZERO, |first| first.start_offset);
        self.inherit_absent_prefix(stored_start.max(first_epoch_start));
    }

    /// Records that the offsets from `start` up to the log start offset are not deleted.
    pub(super) fn set_absent_from(&mut self, start: Offset) {
        self.absent.set(start..self.log_start_offset);
        self.absent.store(&*self.disk, &self.dir, self.log_start_offset, &mut self.sync);
    }

    /// Records that the absent records below `end` are deleted.
    pub(super) fn delete_absent_before(&mut self, end: Offset) {
        let end = end.min(self.log_start_offset);
        if self.absent.offsets(self.log_start_offset).is_some_and(|absent| absent.start < end) {
            self.set_absent_from(end);
        }
    }

    /// Applies `retention.ms` to the absent records, if `now` is trusted. An empty log has no segment whose
    /// expiry would delete them.
    pub(super) fn expire_absent_prefix(&mut self, now: Option<Timestamp>) {
        self.absent.store(&*self.disk, &self.dir, self.log_start_offset, &mut self.sync);
        let Some((absent, now)) = self.absent.offsets(self.log_start_offset).zip(now) else { return };

        let age_ms = self.absent.age_ms(now);
        if self.config.cleanup_policy.delete && self.config.retention_ms.is_some_and(|limit| age_ms > limit) {
            self.delete_absent_before(absent.end);
        }
    }
}
