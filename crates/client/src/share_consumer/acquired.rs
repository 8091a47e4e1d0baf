//! Decoding of a ShareFetch response. It holds whole batches, of which only some offsets are acquired.
//! Source: Kafka `ShareCompletedFetch`.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_protocol::messages::share_fetch_response::{AcquiredRecords, PartitionData};
use ottla_protocol::types::Offset;

use super::acknowledgements::{AcknowledgeType, Acknowledgements, Origin};
use super::session::SessionId;
use super::{ShareConsumerOptions, ShareRecord};
use crate::consumer::ConsumeError;
use crate::consumer::chunk::{BatchFault, Chunk, ReadOptions};
use crate::record::ConsumerRecord;

/// Number of decompressed bytes in memory at which decoding pauses until the application has polled.
const DECODED_SIZE_MAX: usize = 16 << 20;

/// The result of one fetch.
#[derive(Debug, Default)]
pub(super) struct Fetched {
    pub(super) records: Vec<ShareRecord>,
    /// The acquired records after those. A small response can decompress to gigabytes.
    pub(super) undecoded: Vec<Undecoded>,
    /// Acknowledgements of the other acquired offsets.
    pub(super) acknowledgements: Acknowledgements,
    pub(super) errors: Vec<ConsumeError>,
}

/// The remaining batches of one partition.
#[derive(Debug)]
pub(super) struct Undecoded {
    offsets: AcquiredOffsets,
    chunk: Chunk,
    read_options: ReadOptions,
}

/// The acquired offsets of one partition that have neither a record nor an acknowledgement yet.
#[derive(Debug)]
struct AcquiredOffsets {
    session: SessionId,
    origin: Origin,
    /// In ascending order.
    ranges: VecDeque<AcquiredRecords>,
}

impl Fetched {
    /// Adds the acquired records of one partition, and acknowledges the other acquired offsets as gaps.
    pub(super) fn add(
        &mut self,
        session: SessionId,
        origin: &Origin,
        data: &PartitionData,
        options: &ShareConsumerOptions,
    ) {
        let Some(first_range) = data.acquired_records.first() else { return };
        let read_options = ReadOptions {
            topic: Arc::clone(&origin.partition.topic),
            partition: origin.partition.partition,
            from: Offset(first_range.first_offset),
            checks_crcs: options.checks_crcs,
            reader: options.reader.clone(),
            // The broker applies the group's isolation level: it does not acquire aborted records.
            is_read_committed: false,
        };

        let ranges = data.acquired_records.iter().cloned().collect();
        let mut offsets = AcquiredOffsets { session, origin: origin.clone(), ranges };
        match Chunk::new(&data.records, Vec::new()) {
            Ok(Some((chunk, _))) => self.decode(Undecoded { offsets, chunk, read_options }),
            Ok(None) => self.release(&mut offsets, None),
            Err(error) => self.release(&mut offsets, Some(error.into())),
        }
    }

    /// Decodes the records of `partition`, and keeps the rest once [`DECODED_SIZE_MAX`] is reached.
    pub(super) fn decode(&mut self, mut partition: Undecoded) {
        while !partition.offsets.ranges.is_empty() {
            if !self.records.is_empty() && partition.read_options.reader.reserved_size() >= DECODED_SIZE_MAX {
                return self.undecoded.push(partition);
            }

            let offsets = &mut partition.offsets;
            let (records, end) = match partition.chunk.next_records(&partition.read_options) {
                Some(Ok(decoded)) => decoded,
                Some(Err(fault)) => return self.release(offsets, Some(fault)),
                None => return self.release(offsets, None),
            };

            // An acquired offset without a record is a gap. A record beyond the end of its batch is ignored:
            // a producer chooses the offset deltas, which must not turn the offsets of later batches into
            // gaps.
            for record in records.into_iter().filter(|record| record.offset < end) {
                self.acknowledge_before(offsets, record.offset, None);
                self.maybe_add_record(offsets, record);
            }
            self.acknowledge_before(offsets, end, None);
        }
    }

    /// Adds `record` if it has the first of `offsets`.
    fn maybe_add_record(&mut self, offsets: &mut AcquiredOffsets, record: ConsumerRecord) {
        let Some(range) = offsets.ranges.front() else { return };
        if range.first_offset != record.offset.0 {
            return;
        }

        let delivery_count = range.delivery_count;
        offsets.remove_through(record.offset);
        let topic_id = offsets.origin.topic_id;
        self.records.push(ShareRecord { record, delivery_count, topic_id, session: offsets.session });
    }

    /// Releases offsets whose batches are missing or cannot be read. A gap would discard their records.
    fn release(&mut self, offsets: &mut AcquiredOffsets, fault: Option<BatchFault>) {
        if let (Some(fault), Some(range)) = (fault, offsets.ranges.front()) {
            let partition = offsets.origin.partition.clone();
            self.errors.push(ConsumeError::Batch { partition, offset: Offset(range.first_offset), fault });
        }
        self.acknowledge_before(offsets, Offset(i64::MAX), Some(AcknowledgeType::Release));
    }

    /// Acknowledges and removes the offsets below `end`. The type `None` is a gap.
    fn acknowledge_before(
        &mut self,
        offsets: &mut AcquiredOffsets,
        end: Offset,
        acknowledge_type: Option<AcknowledgeType>,
    ) {
        while let Some(range) = offsets.ranges.front().filter(|range| range.first_offset < end.0) {
            let first = Offset(range.first_offset);
            let last = Offset(range.last_offset.min(end.0 - 1));
            if first <= last {
                self.acknowledgements.insert(
                    offsets.session,
                    offsets.origin.clone(),
                    first..=last,
                    acknowledge_type,
                );
            }
            offsets.remove_through(last);
        }
    }
}

impl AcquiredOffsets {
    /// Removes the offsets of the first range up to and including `last`.
    fn remove_through(&mut self, last: Offset) {
        let Some(range) = self.ranges.front_mut() else { return };
        range.first_offset = last.next().0;
        if range.first_offset > range.last_offset {
            self.ranges.pop_front();
        }
    }
}
