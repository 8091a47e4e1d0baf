//! Acquisition for groups with per-key order or expiry, which depends on the keys and headers of records
//! (docs/design/groups.md#queue-features).
//!
//! The caller reads the log ahead, and supplies a summary of each record. Summarized records enter the
//! in-flight window as available, and a member gets those whose key no earlier record blocks. Nothing new is
//! persisted: a new leader reads the summaries again.

use std::collections::{BTreeSet, VecDeque};

use ottla_protocol::clock::CheckedTime;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::queue_headers::DeadLetterCause;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::acquire::throttled_from;
use super::batch::{InFlightBatch, RecordState, Run};
use super::{Acquire, Acquired, SharePartition, Write, WriteToken, count};

/// The treatment of an expired record (`ottla.share.expired`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// It is delivered like any other.
    Deliver,
    /// It is archived.
    Drop,
    /// It goes to the dead-letter topic.
    DeadLetter,
}

/// The properties of one record that decide about its delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordSummary {
    /// The record's position in the log.
    pub offset: Offset,
    /// The fingerprint of the key, or 0 for a null key, which is unordered.
    pub key: u64,
    /// The header `ottla-expires-at`, or `i64::MAX`.
    pub expires_at: Timestamp,
}

/// The summaries of all records below an offset. The offsets between them have no record to deliver.
#[derive(Debug, Default)]
pub struct Summaries {
    records: VecDeque<RecordSummary>,
    /// The first offset that is not summarized.
    end: Offset,
    /// The first offset that has not entered the in-flight window. Invariant: at most `end`.
    admitted_end: Offset,
}

impl SharePartition {
    /// Returns `true` if the caller must use the functions of this module to acquire records.
    #[must_use]
    pub fn needs_summaries(&self) -> bool {
        self.limits.is_key_ordered || self.limits.expiry != Expiry::Deliver
    }

    /// Returns `true` for `ottla.share.ordering=key`.
    #[must_use]
    pub fn is_key_ordered(&self) -> bool {
        self.limits.is_key_ordered
    }

    /// Drops the summaries, because the group's isolation level may have changed, or it needs none.
    pub fn forget_summaries(&mut self) {
        self.summaries = Summaries::default();
    }

    /// Returns the memory of the summaries, in bytes.
    #[must_use]
    pub fn summaries_size(&self) -> usize {
        self.summaries.records.capacity() * size_of::<RecordSummary>()
    }

    /// Returns the offset from which summaries are needed, and the maximum number to add. Returns `None` if a
    /// window of them is held, or the log has no readable records there. `bound` is the exclusive end of the
    /// readable records. With `is_frugal`, the window has only a few records.
    #[must_use]
    pub fn wanted_summaries(&self, bound: Offset, is_frugal: bool) -> Option<(Offset, usize)> {
        const FRUGAL_COUNT: usize = 16;
        let window = if is_frugal { FRUGAL_COUNT } else { self.limits.in_flight_max as usize };

        let from = self.summaries.end.max(self.start_offset);
        let held = self.summaries.records.len();
        (from < bound && held < window).then(|| (from, 2 * window - held))
    }

    /// Adds the summaries of all records in `from..end`, in offset order, unless they are no longer wanted.
    pub fn add_summaries(&mut self, from: Offset, end: Offset, records: &[RecordSummary]) {
        let next = self.summaries.end.max(self.start_offset);
        if self.needs_summaries() && (from..end).contains(&next) {
            self.summaries.records.extend(records.iter().filter(|record| record.offset >= next));
            self.summaries.end = end;
        }
    }

    /// Returns `true` if the group does not get expired records.
    #[must_use]
    pub fn has_expiry(&self) -> bool {
        !matches!(self.limits.expiry, Expiry::Deliver)
    }

    /// Moves summarized records into the in-flight window, and archives those that have expired at `now`,
    /// unless a member holds them. The expiry takes effect when the returned write completes.
    pub fn admit_summarized(&mut self, now: CheckedTime) -> Option<Write> {
        self.admit();

        // Offsets without records may have made space.
        while self.advance_start() {
            self.admit();
        }

        let now = now.trusted()?;
        let state = match self.limits.expiry {
            Expiry::Deliver => return None,
            Expiry::Drop => RecordState::Dropped,
            Expiry::DeadLetter => RecordState::Archiving(DeadLetterCause::Expired),
        };

        let is_waiting = |run: &Run| run.state == RecordState::Available && run.transition.is_none();
        let expired = self.summarized().filter(|(record, run)| record.expires_at <= now && is_waiting(run));
        let expired: Vec<Offset> = expired.map(|(record, _)| record.offset).collect();

        let write = WriteToken(self.write_count);
        let mut changed = Vec::new();
        self.update_runs(&expired, |run| {
            run.begin(state, write);
            changed.push(run.to_state());
        });

        self.events.expired += expired.len() as u64;
        if state.is_terminal() {
            self.complete_count += expired.len() as i64;
        }
        self.write(changed)
    }

    /// Returns the first record that can be acquired.
    #[must_use]
    pub fn first_unblocked(&self) -> Option<Offset> {
        self.unblocked().next().map(|(offset, _)| offset)
    }

    /// Acquires records of the fetched batches whose keys are not blocked, at most one for each key. With
    /// per-key order, each of the `member_count` members gets its share of the keys.
    pub fn acquire_unblocked(&mut self, request: &Acquire<'_>, member_count: usize) -> Vec<Acquired> {
        let Some(last_batch) = request.fetched.last() else { return Vec::new() };
        self.archive_lost(request.fetch_offset, request.fetched[0].first);

        let unblocked: Vec<(Offset, i16)> = self.unblocked().collect();
        let mut count_max = usize::try_from(request.records_max).unwrap_or(0);
        if self.limits.is_key_ordered {
            // The keys that members hold count too, so that the share does not shrink as they acquire
            // records.
            let key_count = unblocked.len() + self.record_counts().acquired as usize;
            count_max = count_max.min(key_count.div_ceil(member_count.max(1)));
        }

        // A record that may crash its consumer is delivered alone, so that it exhausts no other's deliveries.
        let throttled_from = throttled_from(self.limits.delivery_count_max);
        if unblocked.first().is_some_and(|(_, delivery_count)| *delivery_count >= throttled_from) {
            count_max = count_max.min(1);
        }

        let mut chosen = Vec::new();
        for &(offset, delivery_count) in unblocked.iter().take(count_max) {
            let is_throttled = delivery_count >= throttled_from;
            if offset > last_batch.last || (is_throttled && !chosen.is_empty()) {
                break;
            }
            chosen.push(offset);
        }

        let until = request.now + self.limits.lock_duration;
        let mut acquired = Vec::new();
        self.update_runs(&chosen, |run| {
            run.acquire(&request.member, until);
            acquired.push(Acquired { first: run.first, last: run.last, delivery_count: run.delivery_count });
        });
        if !acquired.is_empty() {
            self.deadline = self.deadline.min(until);
        }
        acquired
    }

    /// Adds the summarized offsets that fit the window to the in-flight batches, and archives those without a
    /// record.
    fn admit(&mut self) {
        let Summaries { records, end, admitted_end } = &mut self.summaries;
        records.drain(..records.partition_point(|record| record.offset < self.start_offset));

        // With nothing in flight, the window skips the offsets that have no record.
        if self.batches.is_empty() {
            let first = records.front().map_or(*end, |record| record.offset).max(self.end_offset);
            self.start_offset = first;
            self.end_offset = first;
        }

        let window_end = self.start_offset.plus(self.limits.in_flight_max);
        let from = (*admitted_end).max(self.start_offset);
        let to = (*end).min(window_end);
        if from >= to {
            return;
        }
        *admitted_end = to;

        // A loaded state has batches already, with gaps between them. Each range in `from..to` that no batch
        // covers becomes a new batch of available records.
        let mut next = self.floor(from).map_or(from, |(_, batch)| from.max(batch.last().next()));
        for first in self.keys(next, to.plus(-1)).into_iter().chain([to]) {
            if next < first {
                let mut batch = InFlightBatch::new(Run::new(next, first.plus(-1), RecordState::Available, 0));
                batch.is_divided = true;
                self.batches.insert(next, batch);
            }
            next = self.batches.get(&first).map_or(to, |batch| batch.last().next());
        }

        self.end_offset = self.end_offset.max(to.plus(-1));
        if self.open_gap().is_some_and(|gap| gap < to) {
            self.narrow_gap(to);
        }
        self.may_have_available = true;

        // The offsets between two summaries have no record to deliver, and must not hold back the start
        // offset.
        let records = &self.summaries.records;
        let admitted = records.range(records.partition_point(|record| record.offset < from)..);
        let offsets: Vec<Offset> =
            admitted.map(|record| record.offset).take_while(|offset| *offset < to).collect();
        let mut next = from;
        for offset in offsets.into_iter().chain([to]) {
            self.archive_lost(next, offset);
            next = offset.next();
        }
    }

    /// Iterates over the summarized records in the window, each with its state.
    fn summarized(&self) -> impl Iterator<Item = (&RecordSummary, &Run)> {
        let mut runs = self.batches.values().flat_map(InFlightBatch::runs).peekable();
        let records = self.summaries.records.iter().skip_while(|record| record.offset < self.start_offset);
        records.take_while(|record| record.offset < self.summaries.admitted_end).map_while(move |record| {
            while runs.next_if(|run| run.last < record.offset).is_some() {}
            Some((record, *runs.peek().filter(|run| run.first <= record.offset)?))
        })
    }

    /// Iterates over the records that can be acquired, each with its delivery count. With per-key order, the
    /// first incomplete record of a key blocks all later ones, whatever its state. O(window).
    fn unblocked(&self) -> impl Iterator<Item = (Offset, i16)> {
        let is_complete = |run: &Run| {
            run.is_complete()
                || (has_bug(Bug::UnblockKeyEarly)
                    && run.state != RecordState::Acquired
                    && !run.is_available())
        };

        let is_key_ordered = self.limits.is_key_ordered;
        let mut blocked = BTreeSet::new();
        self.summarized().filter(move |(_, run)| !is_complete(run)).filter_map(move |(record, run)| {
            let is_first_of_key = !is_key_ordered || record.key == 0 || blocked.insert(record.key);
            (is_first_of_key && run.is_available()).then_some((record.offset, run.delivery_count))
        })
    }

    /// Calls `update` for the runs that consist of the sorted in-flight `offsets`.
    fn update_runs(&mut self, offsets: &[Offset], mut update: impl FnMut(&mut Run)) {
        for range in offsets.chunk_by(|offset, next| offset.next() == *next) {
            let first = range[0];
            let last = range[range.len() - 1];
            let from = self.floor(first).map_or(first, |(key, _)| key);

            let mut updated = 0;
            for key in self.keys(from, last) {
                let Some(batch) = self.batches.get_mut(&key) else { continue };
                for run in batch.split_range(first, last) {
                    updated += count(run.first, run.last);
                    update(run);
                }
                batch.is_divided = true;
            }
            assert_eq!(updated, count(first, last), "a summarized record is not in flight");
        }
    }
}
