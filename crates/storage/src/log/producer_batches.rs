//! Restores each producer's last batches, of which a snapshot holds only one.
//!
//! A producer that loses its connection resends up to five batches. Kafka's snapshot format has only the last
//! batch of each producer, so a log loaded from it would reject the other retries as out of order. Their
//! headers are in the log, just before the snapshot's offset.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::types::{Offset, ProducerId};

use super::Log;
use crate::batch_scanner::{Access, CHUNK_SIZE, HeaderReader, ReadFault};
use crate::error::StorageError;
use crate::producer_state::ProducerEntry;

/// Number of bytes before the snapshot's offset that are scanned. A client's in-flight batches are more
/// recent than that.
const LOOKBACK_SIZE: u32 = 512 << 10;

impl Log {
    /// Adds the earlier batches to the producer state that was loaded from a snapshot at `end`. Blocks on
    /// disk I/O.
    pub(super) fn restore_producer_batches(&mut self, end: Offset) -> Result<(), StorageError> {
        let begins_here = end <= self.segments[0].base_offset;
        if begins_here || !self.producers.has_batches() {
            return Ok(());
        }

        // Find the segments that hold the last `LOOKBACK_SIZE` bytes, each with the position at which to
        // begin.
        let mut index = self.segment_of(end.plus(-1));
        let mut starts = vec![self.scan_start(index, LOOKBACK_SIZE)?];
        let mut remaining_size = LOOKBACK_SIZE.saturating_sub(self.segments[index].size);
        while remaining_size > 0 && index > 0 {
            index -= 1;
            starts.push(self.scan_start(index, remaining_size)?);
            remaining_size = remaining_size.saturating_sub(self.segments[index].size);
        }

        // Scan their headers, oldest first.
        let mut scanned: BTreeMap<ProducerId, ProducerEntry> = BTreeMap::new();
        let mut buffer = vec![0; CHUNK_SIZE];
        for (index, mut position) in starts.into_iter().rev() {
            let disk = Arc::clone(&self.disk);
            let dir = Arc::clone(&self.dir);
            let segment = &mut self.segments[index];
            let size = segment.size;
            if size == 0 {
                continue;
            }

            segment.invalidate_from(position);
            let file = segment.file(&*disk, &dir)?;
            let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut buffer);
            let mut was_past_end = false;
            while position < size {
                let Ok(header) = reader.at(position).map_err(ReadFault::into_storage)? else { break };
                // The headers are not verified, so a single one past the end may have a corrupt offset. The
                // scan therefore stops only at two in a row.
                let is_past_end = header.last_offset() >= end;
                if was_past_end && is_past_end {
                    break;
                }
                was_past_end = is_past_end;

                position += header.size_bytes() as u32;
                if !is_past_end && let AnyHeader::Current(header) = header {
                    ProducerEntry::push_scanned(&mut scanned, &header);
                }
            }
        }

        self.producers.complete_batches(&scanned);
        Ok(())
    }

    /// Returns `index` and the position of a batch about `bytes` before the end of that segment.
    fn scan_start(&mut self, index: usize, bytes: u32) -> Result<(usize, u32), StorageError> {
        let size = self.segments[index].size;
        if size <= bytes {
            return Ok((index, 0));
        }

        self.ensure_indexes(index)?;
        let found = self.indexed_offset_from(index, size - bytes, Access::Wait);
        let Some(offset) = found.map_err(ReadFault::into_storage)? else { return Ok((index, 0)) };
        match self.find_batch(index, offset, Access::Wait).map_err(ReadFault::into_storage) {
            // A corrupt batch must not keep the log from opening. Its readers report it.
            Err(error) if error.is_corruption() => Ok((index, size)),
            found => Ok((index, found?.map_or(0, |batch| batch.position))),
        }
    }
}
