//! Lookup of the first record that a consumer at an offset will receive, for its lag in time.
//!
//! It reads only batch headers and transaction markers, and a bounded number of those.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, ProducerId};

use super::{SegmentView, TimestampLookup};
use crate::batch_scanner::{Access, HeaderReader, ReadFault, read_marker};
use crate::error::StorageError;
use crate::layout::FileKind;
use crate::log::Log;
use crate::segment::Segment;

/// Maximum number of segments, and of batches at or after the offset, that a lookup reads.
const SEGMENTS_MAX: usize = 8;
const BATCHES_MAX: usize = 64;
/// Size of the read buffer in bytes: twice the default `index.interval.bytes`.
const BUFFER_SIZE: usize = 8 << 10;

/// The result of a [`NextRecordLookup`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRecord {
    /// The offset and the timestamp of the record, which is negative if it has none. Within a batch the
    /// timestamp is interpolated, so that nothing is decompressed.
    At(Offset, Timestamp),
    /// The range has only transaction markers, aborted records, or offsets that compaction has removed.
    None,
    /// A segment was deleted or is corrupt.
    Unknown,
}

/// A job that finds the first record in a range of offsets. Run it on another thread.
#[derive(Debug)]
pub struct NextRecordLookup {
    /// The segments from the one that contains the start of the range.
    files: TimestampLookup,
    end: Offset,
    /// `true` if `files` reaches the end of the range.
    is_complete: bool,
}

impl Log {
    /// Creates a lookup of the first record from `offset` up to `end` (exclusive) that is not deleted.
    #[must_use]
    pub fn next_record(&self, offset: Offset, end: Offset) -> NextRecordLookup {
        let offset = offset.max(self.log_start_offset);
        let view = |segment: &Segment| {
            let tail = segment.indexes().map_or(&[][..], |open| open.offsets.tail());
            let floor = tail
                .partition_point(|entry| segment.base_offset.plus(entry.relative_offset.into()) <= offset);
            SegmentView {
                base_offset: segment.base_offset,
                size: segment.size,
                max_timestamp: None,
                offsets_tail: tail[floor.saturating_sub(1)..floor].to_vec(),
                times_tail: Vec::new(),
            }
        };

        let following = self.segments.range(self.segment_of(offset)..);
        let mut in_range =
            following.take_while(|segment| segment.base_offset < end).filter(|segment| segment.size > 0);
        let files = TimestampLookup {
            log_end_offset: self.log_end_offset,
            hole_ends: Vec::new(),
            disk: Arc::clone(&self.disk),
            dir: Arc::clone(&self.dir),
            log_start_offset: offset,
            segments: in_range.by_ref().take(SEGMENTS_MAX).map(view).collect(),
            target: None,
            is_prefetch: false,
            lookups: Arc::clone(&self.lookups),
        };
        NextRecordLookup { files, end, is_complete: in_range.next().is_none() }
    }
}

impl NextRecordLookup {
    /// Runs the lookup. Blocks on disk I/O. A transaction whose marker is too far away counts as committed.
    ///
    /// Errors: the disk fails.
    pub fn run(self) -> Result<NextRecord, StorageError> {
        let offset = self.files.log_start_offset;

        // The first record of each batch that is not known to be aborted, in log order.
        let mut candidates = VecDeque::<Candidate>::new();
        let first_or =
            |candidates: &VecDeque<Candidate>, other| candidates.front().map_or(other, |first| first.record);
        let mut buffer = vec![0; BUFFER_SIZE];
        let mut batch_count = 0;

        for segment in &self.files.segments {
            let Some(file) = self.files.open(segment, FileKind::Log)? else { return Ok(NextRecord::Unknown) };
            let is_first = segment.base_offset < offset;
            let mut position = if is_first { self.files.position_of(segment, &file, offset)? } else { 0 };
            let mut reader = HeaderReader::new(&file, segment.size, Access::Wait, &mut buffer);
            while position < segment.size {
                let Ok(header) = reader.at(position).map_err(ReadFault::into_storage)? else {
                    return Ok(NextRecord::Unknown);
                };
                if header.last_offset() >= self.end {
                    return Ok(first_or(&candidates, NextRecord::None));
                }

                match &header {
                    _ if header.last_offset() < offset => {}
                    AnyHeader::Current(batch) if batch.attributes.is_control() => {
                        let producer = Some(batch.producer_id);
                        let marker = read_marker(&file, position, batch)?;
                        if marker.is_some_and(|marker| marker.result == TransactionResult::Abort) {
                            candidates.retain(|candidate| candidate.open_producer != producer);
                        }
                        for candidate in &mut candidates {
                            if candidate.open_producer == producer {
                                candidate.open_producer = None;
                            }
                        }
                    }
                    AnyHeader::Current(batch) if batch.record_count == 0 => {}
                    AnyHeader::Current(batch) if batch.attributes.is_transactional() => {
                        let record = first_record(&header, offset);
                        candidates.push_back(Candidate { open_producer: Some(batch.producer_id), record });
                    }
                    _ => candidates
                        .push_back(Candidate { open_producer: None, record: first_record(&header, offset) }),
                }

                if header.last_offset() >= offset {
                    batch_count += 1;
                }
                let is_decided = candidates.front().is_some_and(|first| first.open_producer.is_none());
                if is_decided || batch_count > BATCHES_MAX {
                    return Ok(first_or(&candidates, first_record(&header, offset)));
                }
                position = position.saturating_add(u32::try_from(header.size_bytes()).unwrap_or(u32::MAX));
            }
        }

        Ok(first_or(&candidates, if self.is_complete { NextRecord::None } else { NextRecord::Unknown }))
    }
}

/// The first record of a batch, which a consumer receives unless its transaction is aborted.
struct Candidate {
    /// The batch's producer, until its transaction has ended. `None` if it has no transaction.
    open_producer: Option<ProducerId>,
    record: NextRecord,
}

/// Returns the first record of a batch that is at or after `offset`.
fn first_record(header: &AnyHeader, offset: Offset) -> NextRecord {
    let AnyHeader::Current(batch) = header else { return NextRecord::At(offset, header.max_timestamp()) };
    let offset = offset.max(batch.base_offset);
    let first = batch.base_timestamp.0;
    let last = batch.max_timestamp.0;
    if batch.log_append_time().is_some() || batch.attributes.has_delete_horizon() || first < 0 {
        return NextRecord::At(offset, batch.max_timestamp);
    }

    let share = (offset.0 - batch.base_offset.0) as f64 / f64::from(batch.last_offset_delta.max(1));
    NextRecord::At(
        offset,
        Timestamp(first.saturating_add((last.saturating_sub(first) as f64 * share) as i64)),
    )
}
