//! The decision which of two overlapping batches is corrupt (docs/design/recovery.md#header-checks).
//!
//! The CRC does not cover the base offset, so both batches pass their own checks. Either the first one was
//! raised, or the second one was lowered:
//!
//! ```text
//! as stored        ├ before ┤              ├ first ┤            ├ after ┤
//!                                       ├ second ┤
//! first raised     ├ before ┤ ├ first ┤ ├ second ┤              ├ after ┤
//! second lowered   ├ before ┤              ├ first ┤ ├ second ┤ ├ after ┤
//! ```
//!
//! In a log without gaps, only one of the two fits. The gaps of a compacted log can leave space for both.

use std::cmp::Ordering;
use std::ops::Range;

use ottla_protocol::record::BatchError;
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::types::Offset;

use super::gap_evidence::GapEvidence;
use super::recover::{BadBatch, Previous, epoch_of};
use crate::batch_scanner::{BatchFault, HeaderReader, ReadFault};
use crate::error::StorageError;
use crate::segment::RELATIVE_OFFSET_MAX;

/// The offset at which the batches of a segment end.
#[derive(Clone, Copy)]
pub(super) enum SegmentEnd<'a> {
    /// The base offset of the next segment, or the log end offset.
    Known(Offset),
    /// The segment at `base_offset` is the last one of a log that was not closed, and that has the evidence
    /// of `gaps`. The checkpoints give only a lower bound of its end.
    Unknown { base_offset: Offset, gaps: &'a GapEvidence },
}

/// The corruption that could have moved a batch from its true offsets. A later variant is more likely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Explanation {
    /// The batch fits nowhere else.
    None,
    /// The batch fits elsewhere, but only if several bits of its base offset have changed.
    SeveralBits,
    /// The batch fits elsewhere if one bit of its base offset is flipped.
    OneBit,
}

/// Returns the start of the corruption that `bad` has revealed, which may be the `previous` batch.
///
/// For example, after a batch that ends before 10 come one with the offsets 74 to 78, one with the offsets 15
/// to 19, and one that begins at 20. The batch at 74 is corrupt: it belongs at 10. If the last batch began at
/// 84 instead, the batch at 15 could also belong at 79. Then both count as corrupt, because a wrong guess
/// would serve records at the wrong offsets.
///
/// Blocks on disk I/O. Errors: the disk fails.
pub(super) fn locate_corruption(
    reader: &mut HeaderReader<'_>,
    previous: Option<&Previous>,
    bad: BadBatch,
    segment_end: SegmentEnd<'_>,
) -> Result<BadBatch, StorageError> {
    let (Some(previous), BatchFault::Order { .. }) = (previous, &bad.fault) else { return Ok(bad) };
    let Some(header) = header_at(reader, bad.position)? else { return Ok(bad) };
    let first = offsets_of(&previous.header);
    let second = offsets_of(&header);
    if second.start >= first.end {
        return Ok(bad);
    }

    let before_second = previous.expected..second.start;
    let first_raised = explain(&first, &before_second);
    if first_raised == Explanation::None {
        return Ok(bad);
    }

    // Recovery truncates a torn write, so such bytes after the second batch do not limit its space.
    let after = bad.position + header.size_bytes() as u32;
    let is_last = match segment_end {
        _ if after == reader.end() => true,
        SegmentEnd::Known(_) => false,
        SegmentEnd::Unknown { .. } => is_torn_write(reader, after)?,
    };

    let space_end = match segment_end {
        // The second batch cannot belong after the one that follows it. If that one is unreadable, nothing
        // shows that there is space.
        _ if !is_last => {
            header_at(reader, after)?.map_or(second.end, |following| offsets_of(&following).start)
        }
        SegmentEnd::Known(end) => end,
        SegmentEnd::Unknown { gaps, .. } if !may_follow_gap(&first, &before_second, gaps) => second.end,
        SegmentEnd::Unknown { base_offset, .. } => {
            let space = first.end..Offset(base_offset.0.saturating_add(RELATIVE_OFFSET_MAX));
            let fault = fault_at_unknown_end(first_raised, &second, &space, bad.position..after);
            return Ok(fault.map_or(bad, |fault| previous.with_fault(fault)));
        }
    };

    let fault = match first_raised.cmp(&explain(&second, &(first.end..space_end))) {
        Ordering::Less => return Ok(bad),
        Ordering::Greater => BatchFault::Misplaced { next: second.start.0, position: bad.position },
        Ordering::Equal => {
            let epoch = if epoch_of(&header) == previous.epoch() { Some(previous.epoch().0) } else { None };
            BatchFault::Overlap { next: space_end.0, position: after, epoch }
        }
    };
    Ok(previous.with_fault(fault))
}

/// Returns the fault of the first of two overlapping batches, or `None` if only the `second` is corrupt. That
/// one has the bytes at `positions`, and is the last batch of a log whose end is unknown. It may belong
/// anywhere in `space`, which extends from the end of the first batch to the segment's last possible offset.
///
/// If both count as corrupt, the log continues at a guessed end. The next verification takes that end for
/// known. So the guess must make both explanations equally likely, or one of the batches would be served.
fn fault_at_unknown_end(
    first_raised: Explanation,
    second: &Range<Offset>,
    space: &Range<Offset>,
    positions: Range<u32>,
) -> Option<BatchFault> {
    let misplaced = BatchFault::Misplaced { next: second.start.0, position: positions.start };
    let overlap_to = |end: Offset| BatchFault::OverlapAtEnd { end: end.0, position: positions.end };

    if explain(second, space) == Explanation::None {
        return Some(misplaced);
    }

    if first_raised == Explanation::OneBit {
        return Some(lowest_end_after_flip(second, space).map_or(misplaced, overlap_to));
    }

    // In so large a space, the flip of some high bit nearly always fits, which proves nothing. It counts only
    // if it puts the second batch directly after the first.
    let adjacent = space.start..space.start.plus(count_of(second));
    match explain(second, &adjacent) {
        Explanation::OneBit => None,
        _ => Some(overlap_to(adjacent.end)),
    }
}

/// Returns `true` if the gap before the `first` of two overlapping batches in the last segment may be real.
/// If that batch was raised instead, it belongs within `space`.
fn may_follow_gap(first: &Range<Offset>, space: &Range<Offset>, gaps: &GapEvidence) -> bool {
    // Compaction spares the last segment, so it has only the gaps that the log has fetched.
    if gaps.has_gap_marker() {
        return gaps.may_have_fetched(first.start);
    }

    // Apache Kafka writes no marker. But a log has gaps in any case if the batch would not fill its space.
    count_of(first) < count_of(space)
}

/// Returns the most likely corruption that gives a batch its `stored` offsets, if it belongs within `space`.
fn explain(stored: &Range<Offset>, space: &Range<Offset>) -> Explanation {
    if count_of(stored) > count_of(space) {
        Explanation::None
    } else if lowest_end_after_flip(stored, space).is_some() {
        Explanation::OneBit
    } else {
        Explanation::SeveralBits
    }
}

/// Returns the lowest end offset that a batch has if one flipped bit moves its `stored` offsets into `space`.
fn lowest_end_after_flip(stored: &Range<Offset>, space: &Range<Offset>) -> Option<Offset> {
    let starts =
        (0..i64::BITS).map(|bit| stored.start.0 ^ (1 << bit)).filter(|start| *start >= space.start.0);
    let end = Offset(starts.min()?.saturating_add(count_of(stored)));
    if end <= space.end { Some(end) } else { None }
}

/// Returns the number of `offsets`, which is negative if they are reversed. Corrupt ones can have any value.
const fn count_of(offsets: &Range<Offset>) -> i64 {
    offsets.end.0.saturating_sub(offsets.start.0)
}

/// Returns the offsets that a header claims. A compressed legacy message reveals only its last one.
fn offsets_of(header: &AnyHeader) -> Range<Offset> {
    header.base_offset().unwrap_or(header.last_offset())..header.next_offset()
}

/// Returns `true` if the bytes at `position` are what a crash leaves of a write: an incomplete batch, or
/// zeros in place of its header.
fn is_torn_write(reader: &mut HeaderReader<'_>, position: u32) -> Result<bool, StorageError> {
    if let Err(BatchError::Incomplete { .. }) = reader.at(position).map_err(ReadFault::into_storage)? {
        return Ok(true);
    }

    let size = RECORD_BATCH_OVERHEAD.min((reader.end() - position) as usize);
    let header = reader.whole(position, size).map_err(ReadFault::into_storage)?;
    Ok(header.is_some_and(|bytes| bytes.iter().all(|byte| *byte == 0)))
}

/// Returns the header at `position`, or `None` if it is invalid.
fn header_at(reader: &mut HeaderReader<'_>, position: u32) -> Result<Option<AnyHeader>, StorageError> {
    Ok(reader.at(position).map_err(ReadFault::into_storage)?.ok())
}
