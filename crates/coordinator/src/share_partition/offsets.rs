//! The start offset and next fetch offset of a share partition, and handling of the log start offset.

use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::Offset;

use super::batch::{InFlightBatch, RecordState};
use super::{Gap, SharePartition, count};

impl SharePartition {
    /// Returns the share-partition start offset: the first offset whose delivery is not complete.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.start_offset
    }

    /// Returns the offset for the next fetch: the first available record, or else the first that was never
    /// delivered.
    pub fn next_fetch_offset(&mut self) -> Offset {
        // With nothing in flight, the end offset is the next offset to deliver. Otherwise it is the last one
        // delivered.
        let last = self.batches.last_key_value().map(|(_, batch)| batch.last());
        if last.is_none_or(|last| self.start_offset > last) {
            self.may_have_available = false;
            return self.end_offset;
        }

        if self.may_have_available {
            if let Some(offset) = self.first_available() {
                return offset;
            }
            self.may_have_available = false;
        }

        self.end_offset.next()
    }

    /// Returns the first offset that is available, or that lies in a gap of the loaded state.
    fn first_available(&self) -> Option<Offset> {
        let mut gap = self.open_gap();
        for (first, batch) in &self.batches {
            if let Some(from) = gap {
                if *first > from {
                    return Some(from);
                }
                gap = Some(from.max(batch.last().next()));
            }
            if let Some(run) = batch.runs().iter().find(|run| run.is_available()) {
                return Some(run.first);
            }
        }
        None
    }

    /// Returns `true` if an in-flight record is available or the in-flight limit is not reached.
    pub fn can_acquire(&mut self) -> bool {
        self.next_fetch_offset() != self.end_offset.next() || self.in_flight() < self.limits.in_flight_max
    }

    /// Returns the time since `member` acquired or renewed its oldest lock, or `None` if it holds none. Also
    /// `None` if the age is unknown, because the duration of locks was lowered since.
    #[must_use]
    pub fn oldest_lock_age(&self, member: &str, now: Monotonic) -> Option<Duration> {
        let runs = self.batches.values().flat_map(InFlightBatch::runs);
        let held =
            runs.filter(|run| run.state == RecordState::Acquired && run.holder.as_deref() == Some(member));
        let first_expiry = held.map(|run| run.locked_until).min()?;

        self.limits.lock_duration.checked_sub(first_expiry.since(now))
    }

    /// Returns the number of records from the start offset to the end offset, including completed ones.
    pub(super) fn in_flight(&self) -> i64 {
        if self.batches.is_empty() { 0 } else { count(self.start_offset, self.end_offset) }
    }

    /// Returns the first offset that may be in a gap of the loaded state, if gaps may remain.
    pub(super) fn open_gap(&self) -> Option<Offset> {
        // Records before the start offset are complete or deleted.
        self.gap.filter(|gap| gap.end == self.end_offset).map(|gap| gap.from.max(self.start_offset))
    }

    /// Records that no gap remains before `offset`.
    pub(super) fn narrow_gap(&mut self, offset: Offset) {
        self.gap = match self.gap {
            Some(gap) if gap.end == self.end_offset && offset <= gap.end => Some(Gap { from: offset, ..gap }),
            _ => None,
        };
    }

    /// Handles an increase of the log start offset, and archives the available records below it. Source:
    /// Kafka `SharePartition.updateCacheAndOffsets`.
    ///
    /// Unlike in Kafka, the start offset does not pass a record that may still need a dead letter, because
    /// the share coordinator would drop its state. The caller repeats this call before each read.
    pub fn log_start_moved(&mut self, log_start_offset: Offset) {
        if log_start_offset <= self.start_offset {
            return;
        }

        let new_start =
            self.first_possible_dead_letter().map_or(log_start_offset, |first| first.min(log_start_offset));
        if new_start <= self.start_offset {
            return;
        }

        // `complete_count` covers only the records from the start offset on. Acquired records keep their
        // state.
        let last_lost = new_start.plus(-1);
        for key in self.keys(Offset::ZERO, last_lost) {
            let Some(batch) = self.batches.get_mut(&key) else { continue };
            for run in batch.split_range(self.start_offset, last_lost) {
                if run.state.is_terminal() {
                    self.complete_count -= count(run.first, run.last);
                } else if run.state == RecordState::Available {
                    run.archive();
                }
            }
            batch.is_divided = batch.is_divided || batch.runs().len() > 1;
        }

        self.start_offset = new_start;
        self.end_offset = self.end_offset.max(new_start);
        self.may_have_available = true;
        self.advance_start();
    }

    /// Advances the start offset past completed records. Returns `true` if it moved.
    ///
    /// Unlike Kafka, this does not wait for members that hold records below the log start offset, because
    /// their acknowledgements no longer matter. Source: Kafka
    /// `SharePartition.maybeUpdateCachedStateAndOffsets`.
    pub(super) fn advance_start(&mut self) -> bool {
        let before = self.start_offset;
        while let Some((first, batch)) = self.batches.first_key_value() {
            let first = *first;
            let last = batch.last();

            // Offsets between two batches that are not in a gap have no records.
            let mut done = first.max(self.start_offset);
            if let Some(gap) = self.open_gap()
                && done > gap
            {
                // The records in the gap are not delivered yet.
                self.start_offset = self.start_offset.max(gap);
                break;
            }

            // `done` moves past the batch's leading records that are complete.
            for run in batch.runs().iter().filter(|run| run.last >= self.start_offset) {
                if !run.is_complete() {
                    break;
                }
                done = run.last.next();
            }

            self.complete_count -= count(first.max(self.start_offset), done.plus(-1));
            self.start_offset = done;

            if done <= last {
                break;
            }
            self.batches.remove(&first);
        }

        if self.batches.is_empty() {
            self.complete_count = 0;
            self.end_offset = self.end_offset.max(self.start_offset);
            // With nothing in flight, the end offset is the next offset to deliver.
            self.start_offset = self.end_offset;
        }
        self.start_offset != before
    }
}
