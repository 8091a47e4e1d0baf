//! The reader of one partition, which turns fetched batches into a queue of matching records.
//!
//! Kafka can only fetch forward. To read backward, the reader fetches a window of offsets that ends at its
//! position. It enlarges the window while the responses are small, which also crosses the gaps of compacted
//! logs quickly, and retries with a smaller one if a fetch does not reach the position.

use std::collections::VecDeque;
use std::ops::Range;

use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::types::BrokerId;
use ottla_registry::filter::FieldPath;
use serde::Serialize;

use super::batches::{self, Batch, DECOMPRESSED_SIZE_MAX};
use super::budget::Budget;
use super::decoding::Decoding;
use super::filter::Filter;
use super::record::{BatchInfo, Entry, Output, Record};

/// Maximum `partition_max_bytes`. A larger batch arrives when its partition is the first of a request.
pub(super) const FETCH_SIZE_MAX: usize = 1 << 20;
/// Number of empty responses in a row after which the remaining offsets count as removed by compaction.
const EMPTY_RESPONSES_MAX: u8 = 2;
/// Maximum number of problems that one reader reports.
const PROBLEM_COUNT_MAX: usize = 5;

/// The records that a scan selects, and their order.
pub(super) struct Selection {
    pub topic: String,
    pub is_backward: bool,
    pub is_read_committed: bool,
    pub filter: Filter,
    pub columns: Vec<FieldPath>,
    pub output: Output,
    pub decoding: Decoding,
}

impl Selection {
    /// Returns the failure of the decoder, if it could make the result wrong without a visible sign.
    fn decoding_failure(&self) -> Option<String> {
        let is_needed = self.filter.fields.is_some()
            || matches!(self.output, Output::CsvLine)
            || (self.output.is_line() && self.filter.searches_text());
        if is_needed { self.decoding.failure() } else { None }
    }
}

/// A partition or a batch that a scan could not read.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Problem {
    pub partition: i32,
    /// The last offset of a batch that was skipped, or `None` if the scan can be retried with its cursor.
    pub offset: Option<i64>,
    pub reason: String,
}

/// The state of a scan in one partition.
pub(super) struct Reader {
    pub partition: i32,
    pub leader: BrokerId,
    /// The offsets that have not been examined. It shrinks at its start, or at its end in a backward scan.
    pub unread: Range<i64>,
    /// Matching records that have not been returned, in the order of the scan.
    pub queue: VecDeque<Record>,
    /// The timestamp of the record that was examined last.
    pub reached_timestamp: Option<i64>,
    /// `partition_max_bytes` of the next fetch. It grows up to [`FETCH_SIZE_MAX`].
    pub fetch_size: usize,
    /// `true` if the partition is excluded from the rest of the scan.
    pub has_failed: bool,
    pub problems: Vec<Problem>,
    /// Number of offsets in the next fetch of a backward scan.
    window: i64,
    /// Number of empty responses since the last one with records.
    empty_responses: u8,
}

/// The result of examining one batch.
struct Examined {
    /// The matches, in the order of the scan.
    records: Vec<Record>,
    /// The new bound of the unread offsets, if the queue had no space for all matches.
    resume_at: Option<i64>,
    /// The timestamp that the scan has reached, or `None` if the batch has no unread record.
    timestamp: Option<i64>,
    /// Number of records that were compared with the filter.
    count: u64,
}

impl Reader {
    pub fn new(partition: i32, leader: BrokerId, unread: Range<i64>, window: i64, fetch_size: usize) -> Self {
        Self {
            partition,
            leader,
            unread,
            queue: VecDeque::new(),
            reached_timestamp: None,
            fetch_size,
            has_failed: false,
            problems: Vec::new(),
            window,
            empty_responses: 0,
        }
    }

    /// Returns `true` if the next record is unknown until the reader has fetched.
    pub fn needs_fetch(&self) -> bool {
        self.queue.is_empty() && !self.unread.is_empty() && !self.has_failed
    }

    pub fn fetch_offset(&self, selection: &Selection) -> i64 {
        if selection.is_backward {
            self.unread.end.saturating_sub(self.window).max(self.unread.start)
        } else {
            self.unread.start
        }
    }

    /// Returns the offsets that have been neither returned nor rejected by the filter.
    pub fn remaining(&self, selection: &Selection) -> Range<i64> {
        match self.queue.front() {
            Some(next) if selection.is_backward => self.unread.start..next.offset.saturating_add(1),
            Some(next) => next.offset..self.unread.end,
            None => self.unread.clone(),
        }
    }

    /// Excludes the partition from the rest of this scan.
    pub fn fail(&mut self, reason: String) {
        self.has_failed = true;
        self.problems.push(Problem { partition: self.partition, offset: None, reason });
    }

    /// Handles a response that has no records in any partition, although the partition has unread offsets.
    pub fn on_empty_response(&mut self, selection: &Selection) {
        self.empty_responses += 1;
        if self.empty_responses >= EMPTY_RESPONSES_MAX {
            self.empty_responses = 0;
            let bound = if selection.is_backward { self.fetch_offset(selection) } else { self.unread.end };
            self.advance(bound, selection);
            self.window = self.window.saturating_mul(2);
        }
    }

    /// Examines fetched batches until the queue has `capacity` records or the budget is exhausted. It may
    /// take long, so it must run on the blocking pool.
    pub fn on_records(
        &mut self,
        data: &PartitionData,
        capacity: usize,
        selection: &Selection,
        budget: &mut Budget,
    ) {
        let bytes = data.records.as_deref().unwrap_or_default();
        let aborted = data.aborted_transactions.as_deref().unwrap_or_default();
        let mut batches = match batches::split(bytes, aborted) {
            Ok(batches) => batches,
            Err(error) => return self.fail(error.to_string()),
        };

        // Without a complete batch that reaches beyond `from`, the fetch was too small. It is repeated.
        let from = self.fetch_offset(selection);
        let Some(reached) = batches.last().map(Batch::next_offset).filter(|next| *next > from) else {
            self.fetch_size = (self.fetch_size * 4).min(FETCH_SIZE_MAX);
            return;
        };

        self.empty_responses = 0;
        self.fetch_size = (self.fetch_size * 2).min(FETCH_SIZE_MAX);

        if !selection.is_backward {
            for batch in &batches {
                if !self.examine(batch, batch.next_offset(), capacity, selection, budget) {
                    break;
                }
            }
        } else if reached < self.unread.end {
            // A backward scan needs the records just before its position, and the fetch has ended earlier.
            // The next window starts at `reached` or later, and is at most as large as this fetch's range.
            self.window = (reached - from).min(self.unread.end - reached);
        } else {
            batches.retain(|batch| batch.base_offset().is_none_or(|base| base < self.unread.end));
            self.read_backward(&batches, from, capacity, selection, budget);
        }
    }

    /// Examines `batches` from the last to the first. They were fetched from the offset `from`, and reach the
    /// end of the unread offsets.
    fn read_backward(
        &mut self,
        batches: &[Batch<'_>],
        from: i64,
        capacity: usize,
        selection: &Selection,
        budget: &mut Budget,
    ) {
        let size: usize = batches.iter().map(Batch::size).sum();
        // The next window grows to fill three quarters of a fetch. The margin allows for larger records,
        // because a fetch that ends early is wasted.
        let factor = (self.fetch_size * 3 / 4 / size.max(1)).clamp(1, 16);
        self.window = self.window.saturating_mul(factor as i64);

        // Without a batch, the whole window is a gap that compaction has left.
        let Some((first, others)) = batches.split_first() else {
            budget.has_progress = true;
            return self.advance(from, selection);
        };
        // After a batch, the scan advances to the end of the previous batch, which also crosses any gap
        // between the two. After the first batch, it advances at least to `from`.
        for (batch, previous) in others.iter().zip(batches).rev() {
            if !self.examine(batch, previous.next_offset(), capacity, selection, budget) {
                return;
            }
        }
        self.examine(first, first.base_offset().unwrap_or(from).min(from), capacity, selection, budget);
    }

    /// Queues the matches of one batch, and advances to `bound`. Returns `true` if the caller may continue.
    fn examine(
        &mut self,
        batch: &Batch<'_>,
        bound: i64,
        capacity: usize,
        selection: &Selection,
        budget: &mut Budget,
    ) -> bool {
        let space = capacity.saturating_sub(self.queue.len());
        if space == 0 || self.unread.is_empty() || budget.exhausted().is_some() {
            return false;
        }

        budget.has_progress = true;

        // Transaction markers are shown only in a plain listing of uncommitted records.
        let hides_markers =
            selection.is_read_committed || !selection.filter.is_empty() || selection.output.is_line();
        if batch.is_aborted || (batch.is_control() && hides_markers) {
            self.reached_timestamp = Some(batch.max_timestamp());
            self.advance(bound, selection);
            return true;
        }

        let size_left = budget.encoded_size_left;
        match batch
            .read(budget, |entries, info| self.select(entries, info, bound, space, size_left, selection))
        {
            Ok(None) => return false,
            Ok(Some((examined, size))) => {
                budget.charge(examined.count, size);
                if let Some(reason) = selection.decoding_failure() {
                    self.fail(reason);
                    return false;
                }
                let encoded_size = examined.records.iter().map(Record::encoded_size).sum();
                budget.encoded_size_left = size_left.saturating_sub(encoded_size);
                self.queue.extend(examined.records);
                self.reached_timestamp = examined.timestamp.or(self.reached_timestamp);
                self.advance(examined.resume_at.unwrap_or(bound), selection);
            }
            Err(error) => {
                // The batch is skipped. The work that it has caused is unknown, so the largest size is
                // charged.
                budget.charge(0, DECOMPRESSED_SIZE_MAX);
                if self.problems.len() < PROBLEM_COUNT_MAX {
                    let offset = Some(batch.next_offset().saturating_sub(1));
                    let reason = error.to_string();
                    self.problems.push(Problem { partition: self.partition, offset, reason });
                }
                self.advance(bound, selection);
            }
        }
        true
    }

    /// Copies the first `space` matches of a batch, or the last ones in a backward scan. It stops early once
    /// their encoded size reaches `size_left`.
    fn select(
        &self,
        entries: &mut dyn Iterator<Item = Entry<'_>>,
        info: BatchInfo,
        bound: i64,
        space: usize,
        mut size_left: usize,
        selection: &Selection,
    ) -> Examined {
        let start = if selection.is_backward { bound.max(self.unread.start) } else { self.unread.start };
        let mut matches = VecDeque::new();
        let mut buffer = Vec::new();
        let mut count = 0;
        let mut timestamp = None;
        let mut is_full = false;

        // A search decodes every record. Otherwise only the few that are returned are decoded.
        let mut unread = entries.filter(|entry| (start..self.unread.end).contains(&entry.offset));
        let is_search = selection.filter.fields.is_some() || selection.filter.searches_text();
        let unread: &mut dyn Iterator<Item = _> =
            if is_search { &mut selection.decoding.decode_ahead(unread) } else { &mut unread };

        // A batch can only be read forward. A backward scan therefore reads all of it, and keeps the last
        // `space` matches. The timestamp that it reaches is that of the batch's first unread record.
        for entry in unread {
            if count == 0 || !selection.is_backward {
                timestamp = Some(entry.timestamp);
            }
            count += 1;
            if !selection.filter.matches(self.partition, &entry, &selection.decoding, &mut buffer) {
                continue;
            }
            if is_full {
                matches.pop_front();
            }
            matches.push_back(entry);
            is_full = matches.len() == space;
            if is_full && !selection.is_backward {
                break;
            }
        }

        let mut records = Vec::new();
        for entry in &matches {
            let record = Record::new(self.partition, entry, info, selection);
            size_left = size_left.saturating_sub(record.encoded_size());
            records.push(record);
            if size_left == 0 {
                is_full = true;
                break;
            }
        }

        if selection.is_backward {
            records.reverse();
        }

        // If the batch may have further matches, the scan resumes next to the last returned record.
        let mut resume_at = None;
        if is_full && let Some(last) = records.last() {
            resume_at = Some(if selection.is_backward { last.offset } else { last.offset.saturating_add(1) });
            timestamp = Some(last.timestamp);
        }
        Examined { records, resume_at, timestamp, count }
    }

    /// Marks the offsets up to `bound` as examined, or those down to `bound` in a backward scan.
    fn advance(&mut self, bound: i64, selection: &Selection) {
        let bound = bound.max(self.unread.start).min(self.unread.end);
        if selection.is_backward {
            self.unread.end = bound;
        } else {
            self.unread.start = bound;
        }
    }
}
