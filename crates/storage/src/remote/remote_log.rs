//! The remote segments that belong to one replica's log.
//!
//! Leaders roll at different offsets, so their copies overlap. After an unclean election some also hold
//! records that the log does not have. Records with the same offset and leader epoch are equal, so the log's
//! leader epochs decide which part of a segment counts.
//!
//! Source: Kafka `RemoteLogManager.isRemoteSegmentWithinLeaderEpochs`.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::types::{LeaderEpoch, Offset};

use super::RemoteSegment;
use crate::leader_epochs::EpochEntry;

/// Consecutive offsets of a log that one remote segment provides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteRange {
    /// The segment.
    pub segment: Arc<RemoteSegment>,
    /// The offsets. Never empty.
    pub offsets: Range<Offset>,
}

/// The remote part of a log.
#[derive(Debug, Default)]
pub struct RemoteLog {
    /// Ascending, without overlaps.
    ranges: Vec<RemoteRange>,
    /// The merged offsets of the segments that belong to the log up to their ends. Only those can replace
    /// local segments, because a new replica must start at the end of a segment.
    copied: Vec<Range<Offset>>,
    size: u64,
}

impl RemoteRange {
    /// Returns the segment's size in bytes, in proportion to the offsets that it provides.
    #[must_use]
    pub fn size(&self) -> u64 {
        let count = |offsets: Range<Offset>| u128::from(offsets.end.0.abs_diff(offsets.start.0));
        let all = count(self.segment.start_offset..self.segment.end_offset);
        (u128::from(self.segment.size) * count(self.offsets.clone()) / all) as u64
    }
}

impl RemoteSegment {
    /// Returns the offsets that the segment shares with a log that has these `epochs` and ends at `end`.
    #[must_use]
    pub fn shared_offsets(&self, epochs: &[EpochEntry], end: Offset) -> Option<Range<Offset>> {
        let of_log = |epoch: LeaderEpoch| {
            let index = epochs.binary_search_by_key(&epoch, |entry| entry.epoch).ok()?;
            Some(epochs[index].start_offset..epochs.get(index + 1).map_or(end, |next| next.start_offset))
        };

        // In each leader epoch that both have, they share the overlap of its offsets.
        let shared = self.epoch_ranges().filter_map(|(epoch, own)| {
            let of_log = of_log(epoch)?;
            Some(own.start.max(of_log.start)..own.end.min(of_log.end)).filter(|range| !range.is_empty())
        });

        // The result is the first run of adjacent overlaps.
        shared.reduce(|all, next| if next.start == all.end { all.start..next.end } else { all })
    }
}

impl RemoteLog {
    /// Selects the parts of finished `segments` that belong to a log with these `epochs`, which ends at
    /// `end`. O(n log n).
    #[must_use]
    pub fn new(segments: &[Arc<RemoteSegment>], epochs: &[EpochEntry], end: Offset) -> Self {
        let shared =
            segments.iter().filter_map(|segment| Some((segment.shared_offsets(epochs, end)?, segment)));
        let mut shared: Vec<_> = shared.collect();

        // Of the segments that start at the same offset, the longest comes first.
        shared.sort_by_key(|(offsets, segment)| (offsets.start, Reverse(offsets.end), segment.id));

        let mut log = Self::default();
        for (offsets, segment) in shared {
            // A segment whose end the log does not share is readable, but does not count as a copy.
            match log.copied.last_mut() {
                _ if offsets.end < segment.end_offset => {}
                Some(last) if offsets.start <= last.end => last.end = last.end.max(offsets.end),
                _ => log.copied.push(offsets.clone()),
            }

            // Each segment provides only the offsets that no earlier one does.
            let start = log.end_offset().map_or(offsets.start, |end| end.max(offsets.start));
            if start < offsets.end {
                let range = RemoteRange { segment: Arc::clone(segment), offsets: start..offsets.end };
                log.size += range.size();
                log.ranges.push(range);
            }
        }

        debug_assert!(
            log.ranges.is_sorted_by(|a, b| a.offsets.end <= b.offsets.start),
            "the ranges do not overlap"
        );
        debug_assert!(log.end_offset().is_none_or(|last| last <= end), "the remote part is within the log");
        log
    }

    /// Returns the ranges in ascending order.
    #[must_use]
    pub fn ranges(&self) -> &[RemoteRange] {
        &self.ranges
    }

    /// Returns the index of the range that contains `offset`.
    #[must_use]
    pub fn index_of(&self, offset: Offset) -> Option<usize> {
        let index = self.ranges.partition_point(|range| range.offsets.end <= offset);
        self.ranges.get(index).filter(|range| range.offsets.start <= offset).map(|_| index)
    }

    /// Returns the offset after the last remote record.
    #[must_use]
    pub fn end_offset(&self) -> Option<Offset> {
        self.ranges.last().map(|range| range.offsets.end)
    }

    /// Returns the first offset from `offset` on whose local record must still be copied.
    #[must_use]
    pub fn copied_end(&self, offset: Offset) -> Offset {
        let index = self.copied.partition_point(|range| range.end <= offset);
        self.copied.get(index).filter(|range| range.start <= offset).map_or(offset, |range| range.end)
    }

    /// Returns the first offset in `offsets` that no remote segment provides. O(ranges in `offsets`).
    #[must_use]
    pub fn first_gap(&self, offsets: Range<Offset>) -> Option<Offset> {
        let mut next = offsets.start;
        for range in self.index_of(next).map_or(&[][..], |index| &self.ranges[index..]) {
            if next >= offsets.end || range.offsets.start > next {
                break;
            }
            next = range.offsets.end;
        }
        (next < offsets.end).then_some(next)
    }

    /// Returns the lowest offset from which the segments provide all records up to `end`.
    #[must_use]
    pub fn contiguous_start(&self, end: Offset) -> Offset {
        let extend = |from: Offset, RemoteRange { offsets, .. }: &RemoteRange| {
            if offsets.start < from && from <= offsets.end { offsets.start } else { from }
        };
        self.ranges.iter().rev().fold(end, extend)
    }

    /// Returns the size in bytes, in which each offset counts once.
    #[must_use]
    pub const fn size(&self) -> u64 {
        self.size
    }
}
