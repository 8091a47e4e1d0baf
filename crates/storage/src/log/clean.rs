//! The log's side of compaction: finding the dirty section and planning a round.
//!
//! Source: Kafka `LogCleanerManager.cleanableOffsets`, `LogToClean`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::clock::CheckedTime;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::Log;
use crate::compaction::{
    AbortedTransactions, CleanableStats, Cleaned, CleanerOptions, Cleaning, IndexedAborts, Plan, Source,
};
use crate::error::StorageError;

impl Log {
    /// Returns the first dirty offset, or `None` if the log was never compacted.
    #[must_use]
    pub const fn cleaned_up_to(&self) -> Option<Offset> {
        self.cleaner.cleaned_up_to()
    }

    /// Returns the offset for the cleaner checkpoint, rounded down to a segment's base offset; see
    /// [`Self::restore_cleaned_up_to`].
    #[must_use]
    pub fn cleaner_checkpoint(&self) -> Option<Offset> {
        self.cleaned_up_to().map(|offset| self.segments[self.segment_of(offset)].base_offset)
    }

    /// Restores the first dirty offset from the cleaner checkpoint, after opening the log.
    ///
    /// The checkpoint has no checksum. If its offset were too high, tombstones would expire without ever
    /// being applied to older records, and deleted keys would reappear. The offset is therefore accepted only
    /// if it is a segment's base offset; otherwise the whole log is dirty.
    pub fn restore_cleaned_up_to(&mut self, offset: Offset) {
        let is_base = self.segments.index_of(offset).is_some();
        if !is_base {
            tracing::info!(dir = %self.dir.display(), %offset, "cleaner checkpoint is not at a segment base offset; treating the whole log as dirty");
        }

        let checkpoint = if is_base { Some(offset) } else { None };
        self.cleaner.restore(checkpoint, self.segments[0].base_offset);
    }

    /// Records the end of a round whose groups have all been swapped in. Does nothing if the log was
    /// truncated meanwhile, because new records may then get offsets below the round's end.
    pub fn mark_cleaned(&mut self, cleaned: &Cleaned) {
        if cleaned.generation == self.generation() {
            self.cleaner.on_round_completed(&*self.disk, &self.dir, cleaned.end_offset);
        }
    }

    /// Returns the clean and dirty sections, or `None` if the log is not compacted or has no cleanable data.
    ///
    /// If the topic has a compaction lag, the first call reads the time indexes and first batches of the
    /// closed segments.
    pub fn cleanable_stats(
        &mut self,
        high_watermark: Offset,
        now: impl Into<CheckedTime>,
    ) -> Result<Option<CleanableStats>, StorageError> {
        // A corrupt range may hide the marker that aborts a record, or the latest value of a key.
        if !self.config.cleanup_policy.compact || !self.corrupt.ranges().is_empty() {
            return Ok(None);
        }

        // A recopy of the log is in progress, and holds the other reference.
        if Arc::strong_count(&self.recopy_token) > 1 {
            return Ok(None);
        }

        let now: CheckedTime = now.into();
        let first_dirty = self.first_dirty();
        let first_uncleanable = self.first_uncleanable(first_dirty, high_watermark, now)?;

        let end = self.segments.partition_point(|segment| segment.base_offset < first_uncleanable);
        let begin = self.segment_of(first_dirty.min(first_uncleanable)).min(end);
        let clean = self.segments.partition_point(|segment| segment.base_offset < first_dirty);
        let clean_bytes = self.segments.size_of(0..clean);
        let dirty_bytes = self.segments.size_of(begin..end);

        if clean_bytes + dirty_bytes == 0 {
            return Ok(None);
        }

        let overdue_ms = self.overdue_ms(first_dirty, now.unchecked())?;
        Ok(Some(CleanableStats { first_dirty, first_uncleanable, clean_bytes, dirty_bytes, overdue_ms }))
    }

    /// Rolls the active segment if its first batch is older than `max.compaction.lag.ms`, so that it can be
    /// compacted although nothing more is appended. Returns `true` if it rolled.
    pub fn roll_if_overdue(&mut self, now: Timestamp) -> Result<bool, StorageError> {
        let due = now.0.saturating_sub(self.config.compaction.max_compaction_lag_ms);
        if due <= 0 || self.active().size == 0 {
            return Ok(false);
        }

        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let first = self.active_mut().first_timestamp(&*disk, &dir)?;
        let is_overdue = first.is_some_and(|first| first.0 > 0 && first.0 < due);
        if is_overdue {
            self.roll(now)?;
        }
        Ok(is_overdue)
    }

    /// Plans a round over the dirty section that [`Self::cleanable_stats`] has just returned.
    pub fn plan_cleaning(
        &mut self,
        cleanable: &CleanableStats,
        options: CleanerOptions,
        now: impl Into<CheckedTime>,
    ) -> Result<Box<Cleaning>, StorageError> {
        self.check_usable()?;

        let end = self.segments.partition_point(|segment| segment.base_offset < cleanable.first_uncleanable);
        assert!(end < self.segments.len(), "the active segment is not compacted");
        let sources = (0..end).map(|index| Source {
            base_offset: self.segments[index].base_offset,
            end_offset: self.segment_end(index),
            size: self.segments[index].size,
        });

        Ok(Box::new(Cleaning::new(Plan {
            disk: Arc::clone(&self.disk),
            dir: Arc::clone(&self.dir),
            config: Arc::clone(&self.config),
            generation: self.sync.generation(),
            now: now.into().trusted(),
            first_dirty: cleanable.first_dirty,
            first_uncleanable: cleanable.first_uncleanable,
            sources: sources.collect(),
            epochs: self.epochs.clone(),
            aborted: self.indexed_aborts()?,
            last_records: self.producers.last_records(),
            options,
        })))
    }

    /// Rebuilds the transaction index of the segment at `base_offset`, after a round has found it incomplete.
    /// Blocks on disk I/O.
    pub fn recover_transaction_index(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        let Some(index) = self.segments.index_of(base_offset) else { return Ok(()) };
        self.rebuild_transactions(index)
    }

    /// Returns the offset from which the log has not been compacted. It is at least the log start offset.
    fn first_dirty(&self) -> Offset {
        let start = self.log_start_offset;
        match self.cleaned_up_to() {
            Some(offset) if offset > self.log_end_offset => {
                tracing::warn!(dir = %self.dir.display(), %offset, end = %self.log_end_offset,
                    "first dirty offset is beyond the log end offset; treating the whole log as dirty");
                start
            }
            Some(offset) => offset.max(start),
            None => start,
        }
    }

    /// Returns the base offset of the first segment that must not be compacted: the active one, one that
    /// reaches the last stable offset, or one within `min.compaction.lag.ms`.
    fn first_uncleanable(
        &mut self,
        first_dirty: Offset,
        high_watermark: Offset,
        now: CheckedTime,
    ) -> Result<Offset, StorageError> {
        let active = self.segments.len() - 1;
        let mut bound = self.last_stable_offset(high_watermark).min(self.active().base_offset);

        let lag_ms = self.config.compaction.min_compaction_lag_ms;
        if lag_ms > 0 && first_dirty <= self.active().base_offset {
            for index in self.segment_of(first_dirty)..active {
                if self.segments[index].base_offset >= bound {
                    break;
                }
                let largest = self.largest_timestamp(index)?;
                if now.trusted().is_none_or(|now| largest.0 > now.0.saturating_sub(lag_ms)) {
                    bound = self.segments[index].base_offset;
                    break;
                }
            }
        }

        Ok(self.segments[self.segment_of(first_dirty.max(bound)).min(active)].base_offset)
    }

    /// Returns the milliseconds by which the oldest dirty record has exceeded `max.compaction.lag.ms`.
    fn overdue_ms(&mut self, first_dirty: Offset, now: Timestamp) -> Result<i64, StorageError> {
        let due = now.0.saturating_sub(self.config.compaction.max_compaction_lag_ms.max(0));
        let active = self.segments.len() - 1;
        // Without a maximum lag nothing is overdue, so avoid reading the segments.
        if due <= 0 || first_dirty > self.active().base_offset {
            return Ok(0);
        }

        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let mut overdue_ms = 0;
        for index in self.segment_of(first_dirty)..active {
            let first = self.segments[index].first_timestamp(&*disk, &dir)?;
            if let Some(first) = first.filter(|first| first.0 > 0) {
                overdue_ms = overdue_ms.max(due - first.0);
            }
        }
        Ok(overdue_ms)
    }

    /// Collects the transaction indexes of all segments. Those that are not in memory are read later.
    fn indexed_aborts(&mut self) -> Result<AbortedTransactions, StorageError> {
        let active = self.segments.len() - 1;
        let mut indexes = BTreeMap::new();

        if self.segments[active].transactions.known().is_none() {
            // Load it now, because the active segment's file may grow while the round reads it.
            self.transaction_entries(active)?;
        }

        for index in 0..=active {
            let base_offset = self.segments[index].base_offset;
            let transactions = &self.segments[index].transactions;
            let known = match transactions.known() {
                Some(entries) => IndexedAborts::Known(entries.to_vec()),
                None => IndexedAborts::InFile,
            };
            indexes.insert(base_offset, known);
        }
        Ok(AbortedTransactions::new(indexes))
    }
}
