//! Reading a range of offsets, with the records that are too large to copy reported as such.

use std::ops::Range;
use std::time::Duration;

use ottla_client::{
    BatchFault, Client, ConsumeError, Consumer, ConsumerOptions, ConsumerRecord, Offset, ReadError,
    RecordReader, StartOffset, TopicPartition,
};
use ottla_protocol::record::reader::{HEADER_COUNT_MAX, HEADER_OVERHEAD};
use tokio::time::{Instant, sleep};

use super::{DeadLetterError, read_error, transfer_error};

/// Maximum time to wait for records that are known to exist.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time of one poll, and the pause while the reader's memory is in use.
const POLL_WAIT: Duration = Duration::from_millis(200);

/// The contents of a partition at some offsets.
pub(super) enum Found {
    /// A record whose [`size_of_copy`] is within the reader's bound.
    Record(ConsumerRecord),
    /// The offsets of a record or a batch that is beyond it.
    TooLarge(Range<Offset>),
}

/// Returns the estimated memory in bytes of a copy of `record` that can be produced or printed.
pub(super) fn size_of_copy(record: &ConsumerRecord) -> usize {
    let fields = record.key.iter().chain(&record.value).map(|field| field.len());
    fields.sum::<usize>() + record.headers.size() + HEADER_OVERHEAD * record.headers.len()
}

/// A consumer of one range at a time.
pub(super) struct RangeReader {
    consumer: Consumer,
    /// Maximum [`size_of_copy`] of a record.
    size_max: usize,
}

impl RangeReader {
    pub fn new(client: &Client, reader: &RecordReader) -> Self {
        let options = ConsumerOptions { reader: reader.clone(), uses_sessions: false, ..Default::default() };
        Self { consumer: Consumer::builder(client).options(options).build(), size_max: reader.size_max() }
    }

    /// Passes the contents of `range` to `visit`, until that returns `false`. Returns the first offset that
    /// was not passed.
    pub async fn read(
        &mut self,
        partition: &TopicPartition,
        range: Range<Offset>,
        visit: &mut (dyn FnMut(Found) -> bool + Send),
    ) -> Result<Offset, DeadLetterError> {
        if range.is_empty() {
            return Ok(range.start);
        }

        self.consumer.assign(partition.clone(), StartOffset::At(range.start));
        let end = self.read_assigned(partition, range, visit).await;
        self.consumer.unassign(partition);
        end
    }

    pub async fn close(self) {
        self.consumer.close().await;
    }

    async fn read_assigned(
        &mut self,
        partition: &TopicPartition,
        range: Range<Offset>,
        visit: &mut (dyn FnMut(Found) -> bool + Send),
    ) -> Result<Offset, DeadLetterError> {
        let mut moved_at = Instant::now();
        loop {
            for found in self.poll().await.map_err(read_error)? {
                moved_at = Instant::now();
                let offsets = match &found {
                    Found::Record(record) => record.offset..record.offset.next(),
                    Found::TooLarge(offsets) => offsets.clone(),
                };
                if offsets.start < range.end && !visit(found) {
                    return Ok(offsets.end.min(range.end));
                }
            }

            // The position decides, and not the last record, because the last offsets may have none.
            if self.consumer.position(partition).is_some_and(|position| position >= range.end) {
                return Ok(range.end);
            }
            if moved_at.elapsed() > READ_TIMEOUT {
                return Err(transfer_error(format!(
                    "cannot read {partition}: no records within {READ_TIMEOUT:?}"
                )));
            }

            // A poll of buffered batches never waits, and the console shares its thread with the probes.
            tokio::task::yield_now().await;
        }
    }

    async fn poll(&mut self) -> Result<Vec<Found>, ConsumeError> {
        match self.consumer.poll(POLL_WAIT).await {
            Ok(records) => Ok(records.into_iter().map(|record| self.check_size(record)).collect()),
            Err(ConsumeError::Batch { fault: BatchFault::Read(ReadError::Busy), .. }) => {
                sleep(POLL_WAIT).await;
                Ok(Vec::new())
            }
            Err(ConsumeError::Batch {
                partition,
                offset,
                fault: BatchFault::Read(ReadError::TooLarge { next_offset, .. }),
            }) if offset < next_offset => {
                self.consumer.seek(&partition, StartOffset::At(next_offset))?;
                Ok(vec![Found::TooLarge(offset..next_offset)])
            }
            Err(error) => Err(error),
        }
    }

    fn check_size(&self, record: ConsumerRecord) -> Found {
        if record.headers.len() > HEADER_COUNT_MAX || size_of_copy(&record) > self.size_max {
            return Found::TooLarge(record.offset..record.offset.next());
        }
        Found::Record(record)
    }
}
