//! Decoding of a ShareFetch response. It holds whole batches, of which only some offsets are acquired.
//! Source: Kafka `ShareCompletedFetch`.

use std::sync::Arc;

use ottla_protocol::messages::share_fetch_response::PartitionData;
use ottla_protocol::types::Offset;

use super::acknowledgements::{AcknowledgeType, Acknowledgements, Origin};
use super::session::SessionId;
use super::{ShareConsumerOptions, ShareRecord};
use crate::consumer::ConsumeError;
use crate::consumer::chunk::{BatchFault, Chunk, ReadOptions};
use crate::record::ConsumerRecord;

/// The result of one fetch.
#[derive(Debug, Default)]
pub(super) struct Fetched {
    pub(super) records: Vec<ShareRecord>,
    /// Acknowledgements of the acquired offsets that are not in `records`.
    pub(super) acknowledgements: Acknowledgements,
    pub(super) errors: Vec<ConsumeError>,
}

impl Fetched {
    /// Adds the acquired records of one partition, and acknowledges the other acquired offsets as gaps.
    /// Offsets from an invalid batch on are released instead, because a gap would discard their records.
    pub(super) fn add(
        &mut self,
        session: SessionId,
        origin: &Origin,
        data: &PartitionData,
        options: &ShareConsumerOptions,
    ) {
        let Some(first_range) = data.acquired_records.first() else { return };
        let mut decoded = Decoded { records: Vec::new(), end: Offset(first_range.first_offset) };
        if let Err(fault) = decoded.read(origin, data, options) {
            let partition = origin.partition.clone();
            self.errors.push(ConsumeError::Batch { partition, offset: decoded.end, fault });
        }
        let mut acknowledge = |first: Offset, last: Offset, acknowledge_type| {
            if first <= last {
                self.acknowledgements.insert(session, origin.clone(), first..=last, acknowledge_type);
            }
        };
        let mut records = decoded.records.into_iter().peekable();
        for range in &data.acquired_records {
            let mut next = Offset(range.first_offset);
            let last = Offset(range.last_offset);
            while let Some(record) = records.next_if(|record| record.offset <= last) {
                if record.offset >= next {
                    acknowledge(next, record.offset.plus(-1), None);
                    next = record.offset.next();
                    let delivery_count = range.delivery_count;
                    let topic_id = origin.topic_id;
                    self.records.push(ShareRecord { record, delivery_count, topic_id, session });
                }
            }
            acknowledge(next, last.min(decoded.end.plus(-1)), None);
            acknowledge(next.max(decoded.end), last, Some(AcknowledgeType::Release));
        }
    }
}

/// The records of a partition's valid batches.
struct Decoded {
    records: Vec<ConsumerRecord>,
    /// The offset after the last valid batch. It starts at the first acquired offset.
    end: Offset,
}

impl Decoded {
    fn read(
        &mut self,
        origin: &Origin,
        data: &PartitionData,
        options: &ShareConsumerOptions,
    ) -> Result<(), BatchFault> {
        let read_options = ReadOptions {
            topic: Arc::clone(&origin.partition.topic),
            partition: origin.partition.partition,
            from: self.end,
            checks_crcs: options.checks_crcs,
            batch_bytes_max: options.batch_bytes_max,
            // The broker applies the group's isolation level: it does not acquire aborted records.
            is_read_committed: false,
        };
        let Some((mut chunk, _)) = Chunk::new(&data.records, Vec::new())? else { return Ok(()) };
        let last = data.acquired_records.last().map_or(Offset::UNKNOWN, |range| Offset(range.last_offset));
        while self.end <= last
            && let Some(batch) = chunk.next_batch(&read_options)
        {
            let (records, end) = batch?;
            self.records.extend(records);
            self.end = self.end.max(end);
        }
        Ok(())
    }
}
