//! The last batches of each producer, beyond the one that a snapshot has.
//!
//! A producer that lost its connection sends up to five batches again. Kafka's snapshots have only the last batch of each, so a log
//! that was opened from one took the others for new ones out of order. They stand in the log: right before the snapshot's offset.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::types::{Offset, ProducerId};

use super::Log;
use crate::error::StorageError;
use crate::producer_state::ProducerEntry;
use crate::walk::{Access, CHUNK_SIZE, HeaderReader, ReadFault};

/// How far back batches are looked for, in bytes of the log: what a client has in flight is younger.
const RECALL_SIZE: u32 = 512 << 10;

impl Log {
    /// Completes the producers, which are those of a snapshot at `end`. Waits for the disk.
    pub(super) fn recall_batches(&mut self, end: Offset) -> Result<(), StorageError> {
        let begins_here = end <= self.segments[0].base_offset;
        if begins_here || !self.producers.has_batches() {
            return Ok(());
        }
        let mut index = self.segment_of(end.plus(-1));
        let mut stretches = vec![self.stretch_before(index, RECALL_SIZE)?];
        let mut left = RECALL_SIZE.saturating_sub(self.segments[index].size);
        while left > 0 && index > 0 {
            index -= 1;
            stretches.push(self.stretch_before(index, left)?);
            left = left.saturating_sub(self.segments[index].size);
        }
        let mut recalled: BTreeMap<ProducerId, ProducerEntry> = BTreeMap::new();
        let mut buffer = vec![0; CHUNK_SIZE];
        for (index, mut position) in stretches.into_iter().rev() {
            let (disk, dir) = (Arc::clone(&self.disk), Arc::clone(&self.dir));
            let segment = &mut self.segments[index];
            let size = segment.size;
            if size == 0 {
                continue;
            }
            segment.forget_from(position);
            let file = segment.file(&*disk, &dir)?;
            let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut buffer);
            while position < size {
                let Ok(header) = reader.at(position).map_err(ReadFault::into_storage)? else { break };
                if header.last_offset() >= end {
                    break;
                }
                position += header.size_bytes() as u32;
                if let AnyHeader::Current(header) = header {
                    ProducerEntry::recall(&mut recalled, &header);
                }
            }
        }
        self.producers.complete_batches(&recalled);
        Ok(())
    }

    /// A segment, and where a batch begins in it that lies about so many bytes before its end.
    fn stretch_before(&mut self, index: usize, bytes: u32) -> Result<(usize, u32), StorageError> {
        let size = self.segments[index].size;
        if size <= bytes {
            return Ok((index, 0));
        }
        self.ensure_indexes(index)?;
        let found = self.indexed_offset_from(index, size - bytes, Access::Wait);
        let Some(offset) = found.map_err(ReadFault::into_storage)? else { return Ok((index, 0)) };
        let batch = self.find_batch(index, offset, Access::Wait).map_err(ReadFault::into_storage)?;
        Ok((index, batch.map_or(0, |batch| batch.position)))
    }
}
