//! A run: the reading of records from one checkpoint, until they are committed or discarded.
//!
//! Invariant: the rows are exactly those of the committed records between the base's positions and the
//! source's. A position moves only after its record's row was added.

use std::time::Duration;

use anyhow::Context;
use ottla_metadata::config::tables::{StopCause, TableMode};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::reader::{OpenBatch, ReadError, RecordReader, StoredRecord};
use ottla_protocol::record::records::RecordHeaders;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::Offset;

use super::decisions::{self, BrokenLog};
use super::status::{ErrorRow, Status};
use super::{Interruption, Settings};
use crate::LARGE_SIZE;
use crate::checkpoint::Position;
use crate::chunk::{Chunk, Record};
use crate::commit::{Base, Commit};
use crate::host::{EncodedValue, Host};
use crate::rows::{Input, Rows};
use crate::source::{self, Batch, Break, Source, position_within};

/// The bounds of a fetch's size in bytes, which is a sixteenth of the table's memory.
const FETCH_SIZE_MIN: usize = 256 << 10;
const FETCH_SIZE_MAX: usize = 8 << 20;
/// Time after which a step leaves the rest of its fetch to the next one, so that settings and commits apply.
const STEP_TIME_MAX: Duration = Duration::from_secs(5);
/// Number of data files at which a commit is due, which bounds the size of a manifest.
const FILE_COUNT_MAX: usize = 500;

pub(super) struct Run {
    pub base: Base,
    pub source: Source,
    pub rows: Rows,
    /// The commit of the rows, once it has begun. No row is added afterwards.
    pub commit: Option<Commit>,
    /// `true` if the run must be committed before anything else is read.
    pub is_commit_due: bool,
    /// `true` if the positions follow from a decision of the operator.
    pub is_resumed: bool,
    pub started_at: Monotonic,
}

/// The offset at which a partition continues after a break.
struct Jump {
    partition: usize,
    offset: Offset,
    cause: StopCause,
}

/// The effects and the settings of a read.
pub(super) struct Reading<'a> {
    pub host: &'a dyn Host,
    pub reader: &'a RecordReader,
    pub settings: &'a Settings,
    pub status: &'a mut Status,
    /// The time after which no further records are decoded. It is set when the fetch has returned.
    pub deadline: Monotonic,
}

impl Reading<'_> {
    /// Opens a batch. If that exceeds the table's memory, it first waits for the host's permission.
    async fn open<'b>(&mut self, batch: &Batch<'b>) -> Result<OpenBatch<'b>, ReadError> {
        let open = self.reader.open(batch.bytes)?;
        if !is_large(&open, batch.bytes.len(), self.settings.memory) {
            return Ok(open);
        }

        // The tables that wait must not each hold a decompressed batch.
        drop(open);
        let started_at = self.host.now().mono;
        self.host.admit_large_batches().await;
        self.deadline = self.deadline + self.host.now().mono.since(started_at);

        self.reader.open(batch.bytes)
    }

    /// Call this only after some progress, so that a slow host still makes some.
    fn check_deadline(&self) -> Result<(), Interruption> {
        if self.host.now().mono > self.deadline { Err(Interruption::Yielded) } else { Ok(()) }
    }
}

impl Run {
    /// Errors: no row can be written to the table.
    pub fn new(base: Base, source: Source, host: &dyn Host) -> anyhow::Result<Self> {
        let rows = Rows::new(&base.table.metadata, &base.key)?;
        let started_at = host.now().mono;
        Ok(Self { base, source, rows, commit: None, is_commit_due: false, is_resumed: false, started_at })
    }

    /// Commits a decision of the operator at once, so that it applies to nothing that happens later.
    pub fn resume(&mut self, cause: StopCause) {
        tracing::info!(table = self.base.key, cause = cause.name(), "a stopped table resumes");
        self.is_resumed = true;
        self.is_commit_due = true;
    }

    /// Returns `true` if a partition has moved, even if only past markers.
    pub fn has_progress(&self) -> bool {
        self.source
            .positions()
            .enumerate()
            .any(|(partition, position)| position.offset != self.committed(partition))
    }

    /// Returns `true` if the run has nothing to commit.
    pub fn is_idle(&self) -> bool {
        !self.has_progress() && !self.is_commit_due
    }

    fn committed(&self, partition: usize) -> Offset {
        self.base.checkpoint.positions.get(partition).unwrap_or(&Position::START).offset
    }

    /// Fetches once, and adds the rows. Returns `true` if any partition has moved, or was verified.
    pub async fn read(&mut self, reading: &mut Reading<'_>) -> Result<bool, Interruption> {
        let Reading { host, settings, .. } = *reading;
        let partition_count = settings.partition_count;

        let size_max = (settings.memory / 16).clamp(FETCH_SIZE_MIN, FETCH_SIZE_MAX);
        let fetches = self.source.next_fetch(partition_count);
        let uncompared_before = self.source.uncompared_count(partition_count);
        let responses = host.fetch(fetches, size_max).await?;
        reading.deadline = host.now().mono + STEP_TIME_MAX;

        // A partition that is unavailable does not hold up the others.
        let mut failure = None;
        let mut readable = Vec::new();
        for data in &responses {
            match self.source.check(data, host).await {
                Ok(()) => readable.push(data),
                Err(error) => failure = Some(error),
            }
        }

        // A commit would end the suspicion of a truncation, so every partition is compared before one.
        let uncompared_count = self.source.uncompared_count(partition_count);
        let has_compared = uncompared_count < uncompared_before;
        if self.source.was_truncated && uncompared_count > 0 {
            // Without a decision, the stop is reported at once.
            self.decide(settings, host).await?;
            return failure.map_or(Ok(has_compared), |error| Err(error.into()));
        }

        if self.source.has_lost_partitions(partition_count) || !self.source.breaks().is_empty() {
            self.handle_breaks(settings, host).await?;
            return Ok(true);
        }
        if uncompared_count == 0 && failure.is_none() {
            reading.status.stop = None;
        }
        reading.status.is_caught_up = false;

        let before: Vec<_> = self.source.positions().collect();
        let mut chunk = Chunk::default();
        for data in &readable {
            match source::batches(data, before[data.partition_index as usize].offset) {
                Ok(batches) => self.read_partition(data, &batches, &mut chunk, reading).await?,
                Err(error) => failure = Some(error),
            }
        }
        self.flush(&mut chunk, reading).await?;

        // A response without an end, such as one that was out of range, must be repeated first.
        let is_at_end = |data: &&PartitionData| {
            (0..=self.source.position(data.partition_index as usize).offset.0)
                .contains(&data.last_stable_offset)
        };
        reading.status.is_caught_up = readable.iter().all(is_at_end);

        let has_moved = has_compared || !self.source.positions().eq(before);
        match failure {
            Some(error) => Err(Interruption::Degraded { error, has_moved }),
            None => Ok(has_moved),
        }
    }

    /// Continues after the source's breaks and lost partitions, as the operator has decided.
    async fn handle_breaks(&mut self, settings: &Settings, host: &dyn Host) -> Result<(), Interruption> {
        let jumps = self.decide(settings, host).await?;
        if self.is_commit_due {
            return Ok(());
        }

        if self.source.has_lost_partitions(settings.partition_count) {
            self.source.truncate(settings.partition_count);
            self.resume(StopCause::Truncated);
        }
        for Jump { partition, offset, cause } in jumps {
            self.source.jump(partition, offset);
            self.resume(cause);
        }
        Ok(())
    }

    /// Returns the operator's decision for each of the source's breaks. If rows were read, it instead makes
    /// their commit due, because a decision applies to the table's last commit.
    ///
    /// Errors: a break or a lost partition has no decision, which stops the table.
    async fn decide(&mut self, settings: &Settings, host: &dyn Host) -> Result<Vec<Jump>, Interruption> {
        let breaks = self.source.breaks();
        let has_lost_partitions = self.source.has_lost_partitions(settings.partition_count);
        if breaks.is_empty() && !has_lost_partitions {
            return Ok(Vec::new());
        }

        // Perhaps only uncommitted rows are of lost records. A new run compares the table's own positions.
        let has_lost_rows = |(partition, kind): &(usize, Break)| {
            *kind == Break::Truncated && self.source.position(*partition).offset != self.committed(*partition)
        };
        if breaks.iter().any(has_lost_rows) {
            return Err(Interruption::Obsolete);
        }

        // The rows are committed first, because the log may no longer have their records.
        if self.has_progress() {
            self.is_commit_due = true;
            return Ok(Vec::new());
        }

        let commit_id = self.base.checkpoint.commit_id;
        if has_lost_partitions {
            decisions::lost_partitions(settings.partition_count).choice(commit_id, settings)?;
        }
        if breaks.is_empty() {
            return Ok(Vec::new());
        }

        let logs = host.offsets(breaks.iter().map(|(partition, _)| *partition as i32).collect()).await?;
        let mut jumps = Vec::new();
        for ((partition, kind), log) in breaks.into_iter().zip(logs) {
            let broken = BrokenLog { partition, position: self.committed(partition), kind, log };
            let decision = broken.decision();
            let cause = decision.cause;
            let choice = decision.choice(commit_id, settings)?;
            jumps.push(Jump { partition, offset: broken.next_offset(choice), cause });
        }
        Ok(jumps)
    }

    /// Adds the batches of one partition to `chunk`.
    async fn read_partition(
        &mut self,
        data: &PartitionData,
        batches: &[Batch<'_>],
        chunk: &mut Chunk,
        reading: &mut Reading<'_>,
    ) -> Result<(), Interruption> {
        let partition = data.partition_index as usize;
        let mut next_offset = self.source.position(partition).offset;

        // The status shows the time of the oldest batch that the table lacks. In this partition, that is the
        // first fetched batch only if nothing has been read since the last commit. A negative timestamp means
        // none.
        if let Some(first) = batches.first()
            && next_offset == self.committed(partition)
            && first.header.max_timestamp().0 >= 0
        {
            let timestamp = first.header.max_timestamp();
            let oldest = reading.status.oldest_pending_at.get_or_insert(timestamp);
            *oldest = timestamp.min(*oldest);
        }

        // The status also has the average number of bytes that an offset takes in the log.
        if let Some(last) = batches.last() {
            let size: usize = batches.iter().map(|batch| batch.bytes.len()).sum();
            reading.status.offset_size =
                Some(size as u64 / last.header.next_offset().0.abs_diff(next_offset.0).max(1));
        }

        for batch in batches {
            if self.is_commit_due {
                break;
            }
            if batch.has_rows {
                next_offset = self.read_batch(partition, batch, next_offset, chunk, reading).await?;
            }

            // Compaction may have removed the last records of the batch.
            let end = batch.header.next_offset();
            if next_offset < end {
                chunk.skip_to(partition, position_within(&batch.header, end));
                next_offset = end;
            }
        }
        Ok(())
    }

    /// Adds the records from `next_offset` on, and returns the offset after the last of them.
    async fn read_batch(
        &mut self,
        partition: usize,
        batch: &Batch<'_>,
        mut next_offset: Offset,
        chunk: &mut Chunk,
        reading: &mut Reading<'_>,
    ) -> Result<Offset, Interruption> {
        let end = batch.header.next_offset();
        let mut unreadable = None;

        match reading.open(batch).await {
            Err(ReadError::Busy) => {
                self.flush(chunk, reading).await?;
                return Err(anyhow::Error::from(ReadError::Busy).into());
            }
            Err(error) => unreadable = Some(error),
            // The chunk is flushed while the batch is open, so that a large record keeps its memory reserved.
            Ok(open) => {
                for record in open.records() {
                    match record {
                        // As for a consumer, a record whose offset does not ascend is invisible.
                        Ok(record) if !(next_offset..end).contains(&record.offset) => {}
                        Ok(record) => {
                            next_offset = record.offset.next();
                            chunk.push(partition, position_within(&batch.header, next_offset), &record, None);
                        }
                        Err(error) => unreadable = Some(error),
                    }
                    if chunk.is_full() {
                        self.flush(chunk, reading).await?;
                    }
                }
            }
        }

        // One stored batch must not stop the table for good, and its bytes must not be lost.
        let first_unread = batch.header.base_offset().map_or(next_offset, |base| base.max(next_offset));
        if let Some(error) = unreadable
            && first_unread < end
        {
            let record = StoredRecord {
                offset: first_unread,
                timestamp: batch.header.max_timestamp(),
                key: None,
                value: Some(batch.bytes),
                headers: RecordHeaders::default(),
            };
            let reason = format!(
                "kafka_value is the whole batch up to offset {}: {error}",
                batch.header.last_offset()
            );
            chunk.push(partition, position_within(&batch.header, end), &record, Some(reason));
            self.flush(chunk, reading).await?;
            next_offset = end;
        }
        Ok(next_offset)
    }

    /// Turns the records of `chunk` into rows. After an error, those that are left are fetched again.
    async fn flush(&mut self, chunk: &mut Chunk, reading: &mut Reading<'_>) -> Result<(), Interruption> {
        let Reading { host, settings, .. } = *reading;
        let needs_decoding = |record: &Record| {
            settings.mode == TableMode::Schema && record.value.is_some() && record.error.is_none()
        };

        let records = chunk.entries().iter().filter_map(|entry| entry.record.as_ref());
        let values = records.filter(|record| needs_decoding(record)).map(|record| EncodedValue {
            bytes: chunk.nullable_bytes(record.value.as_ref()).unwrap_or_default(),
            header: chunk.nullable_bytes(record.schema_header.as_ref()),
        });
        let values: Vec<_> = values.collect();

        // The decoder may return only the first results, because rows can be far larger than their values.
        let mut undecoded = &values[..];
        let mut results = Vec::new().into_iter();
        for entry in chunk.entries() {
            if let Some(record) = &entry.record {
                if needs_decoding(record) && results.len() == 0 {
                    if undecoded.len() < values.len() {
                        reading.check_deadline()?;
                    }
                    let decoded = host.decode(undecoded, settings.memory / 16).await?;
                    assert!((1..=undecoded.len()).contains(&decoded.len()));
                    self.rows.add_columns(&decoded, host).map_err(Interruption::Broken)?;

                    undecoded = &undecoded[decoded.len()..];
                    results = decoded.into_iter();
                }

                let decoded = if needs_decoding(record) { results.next() } else { None };
                let input = Input { chunk, partition: entry.partition, record, decoded: decoded.as_ref() };
                self.append(input, reading)?;
            }
            self.source.advance(entry.partition, entry.next);

            if self.rows.files.has_unwritten() {
                self.rows.files.upload(host).await?;
                self.is_commit_due |= self.rows.files.written().len() >= FILE_COUNT_MAX;
            }
        }

        let was_full = chunk.is_full();
        chunk.clear();
        if was_full { reading.check_deadline() } else { Ok(()) }
    }

    fn append(&mut self, input: Input<'_>, reading: &mut Reading<'_>) -> Result<(), Interruption> {
        let Reading { host, settings, .. } = *reading;
        let Input { partition, record, .. } = input;
        let appended = self.rows.append(input, settings.mode, settings.memory, host);
        let error = appended.context("cannot encode a row").map_err(Interruption::Broken)?;

        let parts = record.key.iter().chain(&record.value).chain([&record.headers]);
        reading.status.read_size += parts.map(|range| range.len() as u64).sum::<u64>();
        if let Some(reason) = error {
            let read_at = host.now().wall;
            reading.status.last_error_row =
                Some(ErrorRow { partition: partition as i32, offset: record.offset, reason, read_at });
        }
        Ok(())
    }
}

/// Returns `true` if a table with `memory` bytes has too few for a batch of `stored_size` bytes.
fn is_large(batch: &OpenBatch<'_>, stored_size: usize, memory: usize) -> bool {
    let size = batch.decompressed_size().max(stored_size);
    if size <= LARGE_SIZE {
        return false;
    }

    // The conversion copies each record several times.
    size > memory / 8 || batch.records().flatten().any(|record| record_size(&record) > LARGE_SIZE)
}

/// Returns the approximate size of a record in bytes.
fn record_size(record: &StoredRecord<'_>) -> usize {
    let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record.headers.map(|header| 2 + header.key.len() + size(header.value));
    size(record.key) + size(record.value) + headers.sum::<usize>()
}
