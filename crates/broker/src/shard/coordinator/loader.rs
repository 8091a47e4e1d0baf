//! Loader of a coordinator's log. It replays one slice at a time, so that it neither blocks the shard for
//! long nor holds more than a slice in memory.
//!
//! ```text
//!   index, then bytes in the page cache? ── yes ──► replay ──► next slice at the next tick … ──► loaded
//!                      └── no ──► Job::Load on another thread ──┘
//! ```
//! Any read or replay error fails the load: a coordinator with incomplete state must not serve requests,
//! unless an operator has allowed it to skip records.
//! Source: Kafka `CoordinatorLoaderImpl`.

use ottla_coordinator::{group, share_state, transaction};
use ottla_metadata::config::BrokerConfig;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::batch::CrcMismatch;
use ottla_protocol::record::control::{ControlRecordError, EndTransactionMarker};
use ottla_protocol::record::legacy::{AnyHeader, LegacyError, LegacyView};
use ottla_protocol::record::records::{RecordError, records};
use ottla_protocol::record::{BatchError, BatchView, CompressionError};
use ottla_protocol::types::{Offset, ProducerId};
use ottla_storage::io::StorageError;
use ottla_storage::log::{CachedRead, Log, ReadError, ReadRequest};

use super::Coordinator;
use crate::shard::job::load::LoadRead;

/// Bytes of a log that are replayed in one step, if no single batch is larger.
const SLICE_BYTES: u32 = 128 << 10;
/// Maximum decompressed size of a batch of coordinator records, in bytes: the format's own limit. Kafka
/// bounds only the compressed size of such a batch, and everything that it has written must load.
const DECOMPRESSED_BYTES_MAX: usize = i32::MAX as usize;

/// The progress of replaying a coordinator's log.
#[derive(Debug)]
pub(super) struct Loader {
    /// A number that no other loader of this shard has.
    pub id: u64,
    /// The next offset to replay; `None` before the first slice.
    next: Option<Offset>,
    /// The job that must end before the next step.
    pub awaited: Option<AwaitedJob>,
    /// The bytes that the last read job returned.
    read: Option<Vec<u8>>,
    /// The number of skipped records, or `None` if a record that cannot be decoded fails the load.
    pub skipped_count: Option<u64>,
}

/// A job for which a loader waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AwaitedJob {
    /// The read of the loader with this id. A read can outlast its loader, and the partition's next loader
    /// would skip records if it replayed that slice.
    Read(u64),
    /// The job that has the log.
    Log,
}

/// The result of one loading step.
#[derive(Debug)]
pub(super) enum Step {
    /// More slices remain.
    More,
    /// The next slice is not in the page cache, and needs this read job.
    Read(LoadRead),
    /// The log has deferred work that the read needs, with this error.
    Deferred(StorageError),
    /// Everything is replayed.
    Loaded,
}

/// An error while loading a coordinator's log.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error("failed to open the log: {0}")]
    Unopened(ErrorCode),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("no batch at offset {offset}: {source}")]
    Batch { offset: Offset, source: BatchError },
    #[error("offset {0} is not at the position that the index returned")]
    IndexMismatch(Offset),
    #[error(transparent)]
    Crc(#[from] CrcMismatch),
    #[error(transparent)]
    Compression(#[from] CompressionError),
    #[error(transparent)]
    Legacy(#[from] LegacyError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Marker(#[from] ControlRecordError),
    #[error(transparent)]
    Replay(#[from] ReplayError),
}

/// A record that a coordinator cannot replay.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReplayError {
    #[error(transparent)]
    Group(#[from] group::LoadError),
    #[error(transparent)]
    Transaction(#[from] transaction::LoadError),
    #[error(transparent)]
    ShareState(#[from] share_state::LoadError),
}

impl Loader {
    /// Creates the loader of a partition of `topic`.
    pub fn new(id: u64, config: &BrokerConfig, topic: &str, partition: i32) -> Self {
        let may_skip = config.node.partitions_with_skipped_records.contains(&format!("{topic}-{partition}"));
        let skipped_count = may_skip.then_some(0);
        Self { id, next: None, awaited: None, read: None, skipped_count }
    }

    /// Stores the result of a read job.
    pub fn read_done(&mut self, bytes: Option<Vec<u8>>) {
        self.awaited = None;
        self.read = bytes;
    }

    /// Suspends the loader until [`Self::read_done`] reports the end of the job that has the log.
    pub fn await_log_job(&mut self) {
        self.awaited = Some(AwaitedJob::Log);
    }

    /// Replays a slice. After an error the coordinator must not serve requests.
    pub(super) fn step<C: Coordinator>(
        &mut self,
        coordinator: &mut C,
        log: &mut Log,
    ) -> Result<Step, LoadError> {
        assert_eq!(self.awaited, None, "a loader has at most one job in flight");

        let end = log.log_end_offset();
        // Retention may have deleted the next records.
        let next = self.next.unwrap_or(Offset::ZERO).max(log.log_start_offset());
        if next >= end {
            return Ok(Step::Loaded);
        }

        if let Some(bytes) = self.read.take() {
            return self.replay(coordinator, next, &bytes);
        }

        // Find the next slice in the index, and then read it. Either step becomes a job if it would wait for
        // the disk.
        let request =
            ReadRequest { offset: next, upper_bound: end, max_bytes: SLICE_BYTES, min_one_batch: true };
        let region = match log.read_cached(&request) {
            Ok(CachedRead::Region(region)) => region,
            Ok(CachedRead::Empty) => return Ok(Step::Loaded),
            Ok(CachedRead::Cold(cold)) => return Ok(self.wait_for(LoadRead::Index(cold))),
            Err(ReadError::Storage(error)) if error.is_would_block() => return Ok(Step::Deferred(error)),
            Err(error) => return Err(error.into()),
        };

        let mut bytes = vec![0; region.size as usize];
        match region.file.read_cached_at(&mut bytes, region.position)? {
            Some(size) if size == bytes.len() => self.replay(coordinator, next, &bytes),
            _ => {
                let file = region.file;
                let position = region.position;
                let size = region.size;
                Ok(self.wait_for(LoadRead::Records { file, position, size }))
            }
        }
    }

    fn wait_for(&mut self, read: LoadRead) -> Step {
        self.awaited = Some(AwaitedJob::Read(self.id));
        Step::Read(read)
    }

    /// Replays the records of `bytes` from the offset `from` on. A partial batch at the end is left for the
    /// next slice.
    fn replay<C: Coordinator>(
        &mut self,
        coordinator: &mut C,
        from: Offset,
        mut bytes: &[u8],
    ) -> Result<Step, LoadError> {
        let mut next = from;
        while !bytes.is_empty() {
            let whole = AnyHeader::parse(bytes).and_then(|header| {
                let needed = header.size_bytes();
                let incomplete = BatchError::Incomplete { needed, available: bytes.len() };
                bytes.split_at_checked(needed).map(|parts| (header, parts)).ok_or(incomplete)
            });

            // A slice may end within a batch, but its first batch is always complete.
            let (header, (batch, rest)) = match whole {
                Ok(whole) => whole,
                Err(BatchError::Incomplete { .. }) if next > from => break,
                Err(source) => return Err(LoadError::Batch { offset: next, source }),
            };

            match header {
                AnyHeader::Current(_) => self.replay_batch(coordinator, from, BatchView::first_of(batch))?,
                AnyHeader::Legacy(_) => self.replay_legacy(coordinator, from, LegacyView::first_of(batch))?,
            }

            next = next.max(header.next_offset());
            bytes = rest;
        }

        // Without progress, the loader would read the same slice forever.
        if next == from {
            return Err(LoadError::IndexMismatch(from));
        }

        self.next = Some(next);
        Ok(Step::More)
    }

    fn replay_batch<C: Coordinator>(
        &mut self,
        coordinator: &mut C,
        from: Offset,
        batch: Result<BatchView<'_>, BatchError>,
    ) -> Result<(), LoadError> {
        let batch = batch.map_err(|source| LoadError::Batch { offset: from, source })?;
        batch.verify_crc()?;

        let header = *batch.header();
        let is_transactional = header.attributes.is_transactional();
        let plain = batch.uncompressed_records(DECOMPRESSED_BYTES_MAX)?;

        for record in records(&plain, header.record_count) {
            let record = record?;
            let offset = header.base_offset.plus(record.offset_delta.into());
            if offset < from {
                // Skip the records of the first batch that precede `from`.
            } else if header.attributes.is_control() {
                // Coordinators ignore other kinds of control records.
                if let Some(marker) = EndTransactionMarker::from_record(record.key, record.value)? {
                    coordinator.load_marker(header.producer_id, marker.result);
                }
            } else {
                let producer_id = if is_transactional { header.producer_id } else { ProducerId::NONE };
                let key = record.key.unwrap_or_default();
                self.check(coordinator.load(offset, producer_id, key, record.value))?;
            }
        }
        Ok(())
    }

    /// Replays records of magic 0 and 1, which predate transactions.
    fn replay_legacy<C: Coordinator>(
        &mut self,
        coordinator: &mut C,
        from: Offset,
        message: Result<LegacyView<'_>, BatchError>,
    ) -> Result<(), LoadError> {
        let message = message.map_err(|source| LoadError::Batch { offset: from, source })?;
        message.verify_crc()?;

        for record in message.records(DECOMPRESSED_BYTES_MAX)?.iter().filter(|record| record.offset >= from) {
            let key = record.key.unwrap_or_default();
            self.check(coordinator.load(record.offset, ProducerId::NONE, key, record.value))?;
        }
        Ok(())
    }

    /// Counts a record that could not be replayed as skipped, if an operator has allowed that.
    ///
    /// Errors: the record could not be replayed, and must not be skipped.
    fn check(&mut self, replayed: Result<(), ReplayError>) -> Result<(), ReplayError> {
        match (replayed, &mut self.skipped_count) {
            (Err(_), Some(count)) => *count += 1,
            (replayed, _) => replayed?,
        }
        Ok(())
    }
}
