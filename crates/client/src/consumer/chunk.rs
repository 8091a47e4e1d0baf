//! The fetched batches of one partition, decoded a few records at a time (Kafka's `CompletedFetch`).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::messages::fetch_response::AbortedTransaction;
use ottla_protocol::record::control::ControlRecordType;
use ottla_protocol::record::reader::{ReadError, RecordReader};
use ottla_protocol::record::records::{Headers, RecordCursor, RecordError, RecordView};
use ottla_protocol::record::{BatchError, BatchHeader, BatchView, batches, records};
use ottla_protocol::types::{Offset, ProducerId};

use crate::record::ConsumerRecord;

/// Maximum number of records that are decoded at once. An empty record takes 20 times its encoded size.
const DECODED_COUNT_MAX: usize = 4_096;

/// The reason that a batch cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchFault {
    /// The CRC check failed.
    #[error("CRC mismatch: stored {stored:#010x}, computed {computed:#010x}")]
    Crc {
        /// The CRC in the batch header.
        stored: u32,
        /// The CRC computed from the batch.
        computed: u32,
    },
    /// The batch header is invalid or has an unsupported format version.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The records cannot be decompressed, or not within the bounds of the reader.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A record is malformed.
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// Parameters for decoding batches.
#[derive(Clone, Debug)]
pub(crate) struct ReadOptions {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    /// Records before this offset are skipped, because a batch may start before the fetch offset.
    pub(crate) from: Offset,
    pub(crate) checks_crcs: bool,
    pub(crate) reader: RecordReader,
    pub(crate) is_read_committed: bool,
}

/// The complete batches of one partition in one fetch response.
#[derive(Debug)]
pub(crate) struct Chunk {
    bytes: Bytes,
    /// Aborted transactions that overlap these batches and start after the read position, by descending first
    /// offset.
    aborted: Vec<AbortedTransaction>,
    /// Producers that are in an aborted transaction at the read position.
    aborted_producers: BTreeSet<ProducerId>,
    /// The first batch of `bytes`, while it is decoded in part.
    open: Option<PartialBatch>,
}

/// A batch whose records are being decoded.
#[derive(Debug)]
struct PartialBatch {
    header: BatchHeader,
    /// The encoded records, without compression.
    bytes: Bytes,
    /// The next record, or `None` if no visible one remains.
    cursor: Option<RecordCursor>,
    /// Records before this offset are skipped.
    from: Offset,
    /// The change to the aborted producers, which is applied once the whole batch is decoded.
    change: AbortedChange,
}

impl PartialBatch {
    /// Returns the next visible records, at most [`DECODED_COUNT_MAX`], and advances the cursor.
    fn decode(&mut self, read_options: &ReadOptions) -> Result<Vec<ConsumerRecord>, RecordError> {
        let Some(cursor) = self.cursor else { return Ok(Vec::new()) };
        let mut rest = records(&self.bytes, self.header.record_count).resume_at(cursor);

        let count = usize::try_from(self.header.record_count).unwrap_or(0);
        let mut decoded = Vec::with_capacity(count.min(DECODED_COUNT_MAX));
        while decoded.len() < DECODED_COUNT_MAX
            && let Some(record) = rest.next().transpose()?
        {
            if record.offset(&self.header) >= self.from {
                decoded.push(to_owned(&record, &self.header, &self.bytes, read_options));
            }
        }

        self.cursor = rest.cursor();
        Ok(decoded)
    }
}

impl Chunk {
    /// Returns the complete batches in `bytes` and the offset after the last one, or `None` if there is no
    /// complete batch. A trailing partial batch, which brokers send when they reach the fetch size limit, is
    /// dropped.
    pub(crate) fn new(
        bytes: &Bytes,
        aborted: Vec<AbortedTransaction>,
    ) -> Result<Option<(Self, Offset)>, BatchError> {
        let mut next_offset = None;
        let mut whole = batches(bytes);
        let mut size = 0;
        while let Some(batch) = whole.next() {
            match batch {
                Ok(batch) => next_offset = Some(batch.header().next_offset()),
                Err(BatchError::Incomplete { .. }) => break,
                // The batches before the invalid one are still readable.
                Err(_) if next_offset.is_some() => break,
                Err(error) => return Err(error),
            }
            size = whole.position();
        }
        let Some(next_offset) = next_offset else { return Ok(None) };

        // The transaction that starts first goes last, so that `update_aborted` can pop it.
        let mut aborted = aborted;
        aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        let chunk =
            Self { bytes: bytes.slice(..size), aborted, aborted_producers: BTreeSet::new(), open: None };
        Ok(Some((chunk, next_offset)))
    }

    /// Returns the number of unread bytes.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns `true` if a batch is decoded in part.
    pub(crate) const fn has_open_batch(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the header of the next batch, if it has a valid one. Its CRC is not checked.
    pub(crate) fn next_header(&self) -> Option<BatchHeader> {
        BatchHeader::parse(&self.bytes).ok()
    }

    /// Returns the next visible records of one batch, and the offset from which reading continues, or `None`
    /// at the end. A batch that cannot be read is not consumed.
    pub(crate) fn next_records(
        &mut self,
        read_options: &ReadOptions,
    ) -> Option<Result<(Vec<ConsumerRecord>, Offset), BatchFault>> {
        if self.bytes.is_empty() {
            return None;
        }
        Some(self.read(read_options))
    }

    /// Decodes the next records of the first batch, and consumes that batch if none of its records remain.
    fn read(&mut self, read_options: &ReadOptions) -> Result<(Vec<ConsumerRecord>, Offset), BatchFault> {
        let mut batch = match self.open.take() {
            Some(batch) => batch,
            None => self.open_batch(read_options)?,
        };
        let decoded = batch.decode(read_options)?;

        if batch.cursor.is_some()
            && let Some(last) = decoded.last()
        {
            // A producer chooses the offset deltas, which must not move the position out of the batch.
            let next_offset = last.offset.next().min(batch.header.last_offset());
            self.open = Some(batch);
            return Ok((decoded, next_offset));
        }

        self.update_aborted(batch.change);
        let _read = self.bytes.split_to(batch.header.size_bytes);
        Ok((decoded, batch.header.next_offset()))
    }

    /// Checks the first batch, and prepares it for decoding. The result has no cursor if the application sees
    /// none of the records: those of a control batch, an aborted batch, or a batch that ends before
    /// `read_options.from`.
    fn open_batch(&self, read_options: &ReadOptions) -> Result<PartialBatch, BatchFault> {
        let view = BatchView::first_of(&self.bytes)?;
        if read_options.checks_crcs {
            view.verify_crc().map_err(|e| BatchFault::Crc { stored: e.stored, computed: e.computed })?;
        }

        let uncompressed = || {
            let decompressed = read_options.reader.maybe_decompress(&view)?;
            Ok::<_, ReadError>(decompressed.unwrap_or_else(|| self.bytes.slice_ref(view.records_bytes())))
        };

        let header = *view.header();
        let next_offset = header.next_offset();
        let mut batch = PartialBatch {
            header,
            bytes: Bytes::new(),
            cursor: None,
            from: read_options.from,
            change: AbortedChange::Begins(next_offset),
        };

        // A control batch is read only to find out whether it is an abort marker, which ends its producer's
        // aborted transaction.
        let is_hidden = read_options.is_read_committed && self.is_aborted(&header);
        if header.attributes.is_control() {
            let bytes = uncompressed()?;
            let first = records(&bytes, header.record_count).next().transpose()?;
            let kind = first.map(|record| ControlRecordType::from_key(record.key));
            if matches!(kind, Some(Ok(Some(ControlRecordType::Abort)))) {
                batch.change = AbortedChange::Ends(header.producer_id, next_offset);
            }
        } else if next_offset > read_options.from && !is_hidden {
            batch.bytes = uncompressed()?;
            batch.cursor = Some(RecordCursor::default());
        }
        Ok(batch)
    }

    /// Returns `true` if the batch belongs to an aborted transaction. Source: Kafka
    /// `CompletedFetch.isBatchAborted`.
    fn is_aborted(&self, header: &BatchHeader) -> bool {
        // `aborted_producers` is updated only after a batch is consumed, so a transaction that starts with
        // this batch is still in `aborted`.
        let begins = |transaction: &&AbortedTransaction| transaction.first_offset <= header.last_offset().0;
        header.attributes.is_transactional()
            && (self.aborted_producers.contains(&header.producer_id)
                || self
                    .aborted
                    .iter()
                    .rev()
                    .take_while(begins)
                    .any(|transaction| transaction.producer_id == header.producer_id.0))
    }

    fn update_aborted(&mut self, change: AbortedChange) {
        let (AbortedChange::Begins(next_offset) | AbortedChange::Ends(_, next_offset)) = change;
        while let Some(aborted_transaction) =
            self.aborted.pop_if(|transaction| transaction.first_offset < next_offset.0)
        {
            self.aborted_producers.insert(ProducerId(aborted_transaction.producer_id));
        }
        if let AbortedChange::Ends(producer_id, _) = change {
            self.aborted_producers.remove(&producer_id);
        }
    }
}

/// The effect of a batch on `aborted_producers`. Each variant holds the offset after the batch.
#[derive(Clone, Copy, Debug)]
enum AbortedChange {
    /// Adds the producers whose aborted transactions start before the offset.
    Begins(Offset),
    /// Like `Begins`, then removes the producer, because the batch is its abort marker.
    Ends(ProducerId, Offset),
}

fn to_owned(
    record: &RecordView<'_>,
    header: &BatchHeader,
    bytes: &Bytes,
    read_options: &ReadOptions,
) -> ConsumerRecord {
    ConsumerRecord {
        topic: Arc::clone(&read_options.topic),
        partition: read_options.partition,
        offset: record.offset(header),
        leader_epoch: header.leader_epoch,
        timestamp: record.timestamp(header),
        timestamp_type: header.attributes.timestamp_type(),
        key: record.key.map(|key| bytes.slice_ref(key)),
        value: record.value.map(|value| bytes.slice_ref(value)),
        headers: Headers::shared(record.headers, bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression};
    use ottla_protocol::time::Timestamp;
    use ottla_protocol::types::ProducerEpoch;

    fn read_options(from: i64) -> ReadOptions {
        ReadOptions {
            topic: "t".into(),
            partition: 0,
            from: Offset(from),
            checks_crcs: true,
            reader: RecordReader::standalone(1 << 20),
            is_read_committed: true,
        }
    }

    /// Builds a batch of two records at `base_offset` whose values are their offsets.
    fn batch(base_offset: i64, producer: Option<i64>, compression: Compression) -> Vec<u8> {
        let mut options =
            BatchOptions { base_offset: Offset(base_offset), compression, ..Default::default() };
        if let Some(id) = producer {
            options = BatchOptions {
                producer_id: ProducerId(id),
                producer_epoch: ProducerEpoch(0),
                base_sequence: 0,
                is_transactional: true,
                ..options
            };
        }
        let mut builder = BatchBuilder::new(options);
        for offset in [base_offset, base_offset + 1] {
            builder.append(Timestamp(1), None, Some(offset.to_string().as_bytes()), &[]).unwrap();
        }
        builder.build()
    }

    fn marker(offset: i64, producer: i64, kind: ControlRecordType) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: Offset(offset),
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            is_transactional: true,
            is_control: true,
            ..Default::default()
        });
        builder.append(Timestamp(1), Some(&kind.key()), Some(&[0, 0, 0, 0, 0, 0]), &[]).unwrap();
        builder.build()
    }

    /// Decodes `parts` and returns the offsets of the visible records, checking each against its value.
    fn read_all(parts: &[Vec<u8>], aborted: &[(i64, i64)], read_options: &ReadOptions) -> Vec<i64> {
        let aborted = aborted
            .iter()
            .map(|&(producer_id, first_offset)| AbortedTransaction { producer_id, first_offset })
            .collect();
        let (mut chunk, _) = Chunk::new(&Bytes::from(parts.concat()), aborted).unwrap().unwrap();
        let mut offsets = Vec::new();
        while let Some(batch) = chunk.next_records(read_options) {
            for record in batch.unwrap().0 {
                assert_eq!(record.value.unwrap(), record.offset.to_string());
                offsets.push(record.offset.0);
            }
        }
        offsets
    }

    #[test]
    fn records_before_position_are_skipped_with_every_codec() {
        for compression in Compression::ALL {
            let parts = [batch(10, None, compression), batch(12, None, compression)];
            assert_eq!(read_all(&parts, &[], &read_options(11)), [11, 12, 13], "{compression}");
        }
    }

    #[test]
    fn batch_of_many_records_is_decoded_in_parts() {
        let mut builder =
            BatchBuilder::new(BatchOptions { compression: Compression::Zstd, ..Default::default() });
        for _ in 0..5_000 {
            builder.append(Timestamp(1), None, None, &[]).unwrap();
        }
        let (mut chunk, _) = Chunk::new(&builder.build().into(), Vec::new()).unwrap().unwrap();

        let parts = std::iter::from_fn(|| chunk.next_records(&read_options(4))).map(Result::unwrap);
        let parts: Vec<_> = parts.map(|(records, end)| (records[0].offset.0, records.len(), end.0)).collect();
        assert_eq!(parts, [(4, 4_096, 4_100), (4_100, 900, 5_000)]);
    }

    #[test]
    fn partial_batch_is_left_for_next_fetch() {
        let whole = batch(10, None, Compression::None);
        for length in 0..whole.len() {
            let bytes = Bytes::from([whole.as_slice(), &whole[..length]].concat());
            let (chunk, next_offset) = Chunk::new(&bytes, Vec::new()).unwrap().unwrap();
            assert_eq!((chunk.size(), next_offset), (whole.len(), Offset(12)));
        }
        assert!(Chunk::new(&Bytes::from(whole[..whole.len() - 1].to_vec()), Vec::new()).unwrap().is_none());
    }

    #[test]
    fn read_committed_skips_aborted_transactions_and_markers() {
        let none = Compression::None;
        let parts = [
            batch(0, Some(7), none),
            batch(2, Some(8), none),
            batch(4, None, none),
            marker(6, 7, ControlRecordType::Abort),
            batch(7, Some(7), none),
            marker(9, 8, ControlRecordType::Commit),
            marker(10, 7, ControlRecordType::Commit),
        ];
        assert_eq!(read_all(&parts, &[(7, 0)], &read_options(0)), [2, 3, 4, 5, 7, 8]);
        let uncommitted = ReadOptions { is_read_committed: false, ..read_options(0) };
        assert_eq!(read_all(&parts, &[], &uncommitted), [0, 1, 2, 3, 4, 5, 7, 8]);
    }

    #[test]
    fn two_aborted_transactions_of_one_producer_are_skipped() {
        let none = Compression::None;
        let parts = [
            batch(0, Some(7), none),
            marker(2, 7, ControlRecordType::Abort),
            batch(3, Some(7), none),
            marker(5, 7, ControlRecordType::Commit),
            batch(6, Some(7), none),
            marker(8, 7, ControlRecordType::Abort),
        ];
        assert_eq!(read_all(&parts, &[(7, 6), (7, 0)], &read_options(0)), [3, 4]);
    }

    #[test]
    fn corrupt_batch_fails_crc_and_is_not_consumed() {
        let mut bytes = batch(0, None, Compression::None);
        *bytes.last_mut().unwrap() ^= 1;
        let (mut chunk, _) = Chunk::new(&Bytes::from(bytes), Vec::new()).unwrap().unwrap();
        for _ in 0..2 {
            assert!(matches!(chunk.next_records(&read_options(0)), Some(Err(BatchFault::Crc { .. }))));
        }
    }
}
