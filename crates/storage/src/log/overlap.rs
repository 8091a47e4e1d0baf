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

use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::types::Offset;

use super::recover::{BadBatch, Previous};
use crate::batch_scanner::{BatchFault, HeaderReader, ReadFault};
use crate::error::StorageError;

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
/// `segment_end` is the base offset of the next segment, or an offset that the log is known to have reached.
/// Blocks on disk I/O.
///
/// Errors: the disk fails.
pub(super) fn locate_corruption(
    reader: &mut HeaderReader<'_>,
    previous: Option<&Previous>,
    bad: BadBatch,
    segment_end: Offset,
) -> Result<BadBatch, StorageError> {
    let (Some(previous), BatchFault::Order { .. }) = (previous, &bad.fault) else { return Ok(bad) };
    let Some(header) = header_at(reader, bad.position)? else { return Ok(bad) };
    let first = offsets_of(&previous.header);
    let second = offsets_of(&header);
    if second.start >= first.end {
        return Ok(bad);
    }

    let first_raised = explain(&first, &(previous.expected..second.start));
    if first_raised == Explanation::None {
        return Ok(bad);
    }

    // The second batch cannot belong after the one that follows it. If that one is unreadable, nothing shows
    // that there is space.
    let after = bad.position + header.size_bytes() as u32;
    let space_end = if after == reader.end() {
        segment_end
    } else {
        header_at(reader, after)?.map_or(second.end, |following| offsets_of(&following).start)
    };
    let second_lowered = explain(&second, &(first.end..space_end));

    Ok(match first_raised.cmp(&second_lowered) {
        Ordering::Less => bad,
        Ordering::Greater => {
            previous.with_fault(BatchFault::Misplaced { next: second.start.0, position: bad.position })
        }
        Ordering::Equal => previous.with_fault(BatchFault::Overlap { next: space_end.0, position: after }),
    })
}

/// Returns the most likely corruption that gives a batch its `stored` offsets, if it belongs within `space`.
fn explain(stored: &Range<Offset>, space: &Range<Offset>) -> Explanation {
    // Corrupt offsets can have any value, so the arithmetic must not overflow.
    let count = stored.end.0.saturating_sub(stored.start.0);
    let base_offsets = space.start.0..=space.end.0.saturating_sub(count);

    if base_offsets.is_empty() {
        Explanation::None
    } else if (0..i64::BITS).any(|bit| base_offsets.contains(&(stored.start.0 ^ (1 << bit)))) {
        Explanation::OneBit
    } else {
        Explanation::SeveralBits
    }
}

/// Returns the offsets that a header claims. A compressed legacy message reveals only its last one.
fn offsets_of(header: &AnyHeader) -> Range<Offset> {
    header.base_offset().unwrap_or(header.last_offset())..header.next_offset()
}

/// Returns the header at `position`, or `None` if it is invalid.
fn header_at(reader: &mut HeaderReader<'_>, position: u32) -> Result<Option<AnyHeader>, StorageError> {
    Ok(reader.at(position).map_err(ReadFault::into_storage)?.ok())
}
