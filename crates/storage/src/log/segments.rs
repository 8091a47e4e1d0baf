//! The segments of a log, with the summaries that keep its operations independent of their number.
//!
//! Only the last segment, the active one, changes its size. The others are closed, and are summarized:
//!
//! ```text
//! size               300   200   400   100 (active)
//! starts               0   300   500   900     the size of any range is a difference
//! largest timestamp   20    10    30    40
//! max_timestamps      20    20    30           a lookup by time is a binary search
//! ```
//!
//! Source: Kafka `LogSegments`.

use std::collections::{BTreeSet, VecDeque};
use std::ops::{Index, IndexMut, Range, RangeBounds};

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use crate::segment::Segment;

/// The segments of a log in ascending order. Adding or removing one at either end is O(log n).
#[derive(Debug, Default)]
pub(super) struct Segments {
    list: VecDeque<Segment>,
    /// Position of each segment, in bytes, if all were one file. Only differences are meaningful.
    starts: VecDeque<u64>,
    /// Largest timestamp up to and including each of the first closed segments. Lookups extend it up to the
    /// first segment whose largest timestamp has not been read.
    max_timestamps: VecDeque<Timestamp>,
    /// Base offsets that include those of all closed segments with aborted transactions.
    with_aborts: BTreeSet<Offset>,
    /// Number of accesses to a segment, with which tests measure the cost of an operation.
    #[cfg(test)]
    pub visits: std::cell::Cell<u64>,
}

impl Segments {
    pub(super) fn len(&self) -> usize {
        self.list.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn get(&self, index: usize) -> Option<&Segment> {
        if index < self.len() { Some(&self[index]) } else { None }
    }

    /// Returns the active segment. Panics if there is none.
    pub(super) fn last_mut(&mut self) -> &mut Segment {
        let last = self.len() - 1;
        &mut self[last]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Segment> {
        self.range(..)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Segment> {
        self.count_visits(self.len());
        self.list.iter_mut()
    }

    pub(super) fn range(&self, indexes: impl RangeBounds<usize>) -> impl Iterator<Item = &Segment> {
        self.list.range(indexes).inspect(|_| self.count_visits(1))
    }

    /// Returns the index of the first segment that is not `is_before`, by binary search.
    pub(super) fn partition_point(&self, is_before: impl Fn(&Segment) -> bool) -> usize {
        self.list.partition_point(|segment| {
            self.count_visits(1);
            is_before(segment)
        })
    }

    /// Returns the index of the segment that starts at `base_offset`, if there is one.
    pub(super) fn index_of(&self, base_offset: Offset) -> Option<usize> {
        let index = self.partition_point(|segment| segment.base_offset < base_offset);
        if self.get(index)?.base_offset == base_offset { Some(index) } else { None }
    }

    /// Returns the total size in bytes of the segments at `indexes`. O(1).
    pub(super) fn size_of(&self, indexes: Range<usize>) -> u64 {
        self.start_of(indexes.end) - self.start_of(indexes.start)
    }

    /// Closes the active segment, and adds a new one.
    pub(super) fn push_back(&mut self, segment: Segment) {
        if let Some(closed) = self.list.back().filter(|closed| may_have_aborts(closed)) {
            self.with_aborts.insert(closed.base_offset);
        }
        if self.is_empty() {
            // Many logs never get a second segment, and the default capacity is four.
            self.list.reserve_exact(1);
        }
        self.starts.push_back(self.start_of(self.len()));
        self.list.push_back(segment);
    }

    /// Removes the active segment. The one before it becomes active.
    pub(super) fn pop_back(&mut self) -> Option<Segment> {
        self.len().checked_sub(1).map(|last| self.remove(last))
    }

    /// Inserts a closed segment before the one at `index`. O(n).
    pub(super) fn insert(&mut self, index: usize, segment: Segment) {
        if may_have_aborts(&segment) {
            self.with_aborts.insert(segment.base_offset);
        }
        self.starts.insert(index, self.starts[index]);
        self.count_visits(self.len() - index);
        for start in self.starts.range_mut(index + 1..) {
            *start += u64::from(segment.size);
        }
        self.list.insert(index, segment);
        self.forget_max_timestamp(index);
    }

    /// Removes and returns the segment at `index`. O(n) unless it is the first or the last.
    pub(super) fn remove(&mut self, index: usize) -> Segment {
        let segment = self.list.remove(index).expect("the segment index is in range");
        self.with_aborts.remove(&segment.base_offset);
        self.starts.remove(index);

        if index > 0 {
            self.count_visits(self.len() - index);
            for start in self.starts.range_mut(index..) {
                *start -= u64::from(segment.size);
            }
            // The segment before it may have become the active one.
            self.forget_max_timestamp(index - 1);
        } else if let Some(removed) = self.max_timestamps.pop_front()
            && self.get(0).and_then(largest_timestamp).is_none_or(|next| next < removed)
        {
            // The removed segment may have had the largest timestamp, which the later entries include.
            self.forget_max_timestamp(0);
        }
        segment
    }

    /// Returns the number of leading segments that [`Self::first_reaching`] searches, and their largest
    /// timestamp. Amortized O(1).
    pub(super) fn summarize_timestamps(&mut self) -> (usize, Timestamp) {
        loop {
            let count = self.max_timestamps.len();
            let so_far = self.max_timestamps.back().copied().unwrap_or(Timestamp(i64::MIN));
            let closed = match self.get(count) {
                Some(segment) if count + 1 < self.len() => Some(segment),
                _ => None,
            };
            let Some(largest) = closed.and_then(largest_timestamp) else { return (count, so_far) };
            self.max_timestamps.push_back(so_far.max(largest));
        }
    }

    /// Returns an index before which every segment has only timestamps below `timestamp`.
    pub(super) fn first_reaching(&self, timestamp: Timestamp) -> usize {
        self.max_timestamps.partition_point(|max| *max < timestamp)
    }

    /// Discards what is derived from the largest timestamp of the segment at `index`. Call it when that of a
    /// closed segment changes.
    pub(super) fn forget_max_timestamp(&mut self, index: usize) {
        self.max_timestamps.truncate(index);
    }

    /// Records that the segment at `index` has aborted transactions. Call it when a closed segment gets any.
    pub(super) fn mark_aborts(&mut self, index: usize) {
        self.with_aborts.insert(self[index].base_offset);
    }

    /// Returns the index of the first segment from `index` on that has aborted transactions.
    pub(super) fn next_with_aborts(&self, index: usize) -> Option<usize> {
        let closed = self.with_aborts.range(self.get(index)?.base_offset..);
        let mut candidates = closed.filter_map(|offset| self.index_of(*offset)).chain([self.len() - 1]);
        let found = candidates.find(|candidate| !self[*candidate].transactions.is_empty());

        // Skipping a segment would expose its aborted records to `read_committed` consumers. The check is
        // bounded, so that builds with assertions have no cost that grows with the log either.
        debug_assert!(
            self.list
                .range(index..found.unwrap_or(self.len()))
                .take(64)
                .all(|segment| segment.transactions.is_empty()),
            "a segment with aborted transactions is not marked"
        );
        found
    }

    /// Returns the position of the segment at `index`, or that of the end if `index` is the length.
    fn start_of(&self, index: usize) -> u64 {
        let end = || Some(self.starts.back()? + u64::from(self.list.back()?.size));
        self.starts.get(index).copied().or_else(end).unwrap_or(0)
    }

    #[cfg(test)]
    fn count_visits(&self, count: usize) {
        self.visits.set(self.visits.get() + count as u64);
    }

    #[cfg(not(test))]
    const fn count_visits(&self, _count: usize) {}
}

impl Index<usize> for Segments {
    type Output = Segment;

    fn index(&self, index: usize) -> &Segment {
        self.count_visits(1);
        &self.list[index]
    }
}

impl IndexMut<usize> for Segments {
    fn index_mut(&mut self, index: usize) -> &mut Segment {
        self.count_visits(1);
        &mut self.list[index]
    }
}

/// Returns `true` if the segment may have aborted transactions. An index file that a truncation has emptied
/// counts too: once the index is released from memory, it is no longer known to be empty.
fn may_have_aborts(segment: &Segment) -> bool {
    segment.transactions.has_file() || !segment.transactions.is_empty()
}

/// Returns the largest timestamp of a segment, or `None` if it has not been read.
fn largest_timestamp(segment: &Segment) -> Option<Timestamp> {
    if segment.size == 0 {
        return Some(Timestamp(i64::MIN));
    }
    segment.known_max_timestamp().map(|max| max.timestamp)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::random::Random;

    use super::*;
    use crate::segment::MaxTimestamp;

    fn segment(base_offset: Offset, random: &mut Random) -> Segment {
        let size = random.below(4) as u32;
        let mut segment = Segment::on_disk(base_offset, size, random.below(4) == 0, Timestamp(0));
        if random.below(16) > 0 {
            let timestamp = Timestamp(random.below(20) as i64);
            segment.set_max_timestamp(MaxTimestamp { timestamp, offset: base_offset });
        }
        segment
    }

    /// Compares every summary with a scan of the segments.
    fn check(segments: &mut Segments) {
        let (count, _) = segments.summarize_timestamps();
        let closed = segments.range(..segments.len() - 1);
        let known: Vec<Timestamp> = closed.map_while(largest_timestamp).collect();
        assert_eq!(count, known.len());
        for timestamp in (0..=20).map(Timestamp) {
            let expected = known.iter().position(|largest| *largest >= timestamp).unwrap_or(count);
            assert_eq!(segments.first_reaching(timestamp), expected);
        }
        for index in 0..segments.len() {
            let size: u64 = segments.range(index..).map(|segment| u64::from(segment.size)).sum();
            assert_eq!(segments.size_of(index..segments.len()), size);
            let expected = (index..segments.len()).find(|at| !segments[*at].transactions.is_empty());
            assert_eq!(segments.next_with_aborts(index), expected);
        }
    }

    #[test]
    fn summaries_match_segments_after_any_change() {
        let mut segments = Segments::default();
        let mut random = Random::new(1);
        for step in 0..5_000 {
            let len = segments.len();
            match random.below(8) {
                0 | 1 if len > 1 => drop(segments.remove(0)),
                2 if len > 1 => drop(segments.pop_back()),
                3 if len > 1 => {
                    let index = random.below(len - 1);
                    let base_offset = segments.remove(index).base_offset;
                    segments.insert(index, segment(base_offset, &mut random));
                }
                4 if len > 0 => segments[len - 1].size += 1,
                _ => segments.push_back(segment(Offset(step), &mut random)),
            }
            check(&mut segments);
        }
    }

    #[test]
    fn segment_with_an_emptied_transaction_index_is_searched_after_its_release() {
        let mut emptied = Segment::on_disk(Offset(0), 1, true, Timestamp(0));
        emptied.transactions.replace(Vec::new());
        let mut segments = Segments::default();
        segments.push_back(emptied);
        segments.push_back(Segment::on_disk(Offset(1), 0, false, Timestamp(0)));

        segments[0].transactions.release();
        assert_eq!(segments.next_with_aborts(0), Some(0));
    }
}
