//! Tests of tiered storage, with a log on a simulated disk and a simulated object store.

mod cache;
mod corruption;
mod formats;
mod lineage;
mod local_log;
mod objects;
mod read;
mod restart;
mod writers;

use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::record::batches;
use ottla_protocol::record::control::TransactionResult::{Abort, Commit};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, Uuid};

use super::segment::{INDEXES, LOG, MANIFEST};
use super::simulated::{SimulatedStore, StoreFault};
use super::*;
use crate::config::{LogConfig, TieringConfig};
use crate::io::Disk;
use crate::leader_epochs::EpochEntry;
use crate::log::{AbortedTransaction, ReadRequest};
use crate::testing::*;

const NOW: Timestamp = Timestamp(1_000_000);
const PREFIX: &str = "prefix/";

/// A tiered log, and the copies of its segments.
struct Tiered {
    local: Fixture,
    store: SimulatedStore,
    storage: Arc<RemoteStorage>,
    segments: Vec<Arc<RemoteSegment>>,
}

impl Tiered {
    fn new() -> Self {
        let store = SimulatedStore::new(1);
        let storage = Arc::new(RemoteStorage::new(Arc::new(store.clone()), PREFIX, 1 << 20));
        Self { local: Fixture::new(tiered_config()), store, storage, segments: Vec::new() }
    }

    /// Returns a log with three closed segments of two batches with two records, in the leader epochs 0, 1
    /// and 2, and with one more batch. Producer 1 wrote the first batch.
    fn with_three_segments() -> Self {
        let mut log = Self::new();
        log.local.append(&idempotent(1, 0, 0, 2));
        for index in 1..7 {
            if index % 2 == 0 {
                log.roll();
            }
            log.local.epoch = index / 2;
            log.local.append(&batch(index.into(), &["a", "b"]));
        }
        log.local.flush();
        log
    }

    fn roll(&mut self) {
        self.local.log().roll(NOW).unwrap();
        self.local.flush();
    }

    /// Replaces the cache with an empty one that has blocks of this size.
    fn set_block_size(&mut self, block_size: u32) {
        let storage = RemoteStorage::new(Arc::new(self.store.clone()), PREFIX, 1 << 20);
        self.storage = Arc::new(RemoteStorage { block_size, ..storage });
    }

    fn next_segment(&mut self) -> Option<Arc<RemoteSegment>> {
        let remote = self.remote_log();
        let id = Uuid::from_u128((self.segments.len() as u128 + 1) << 64);
        let log = self.local.log();
        let from = remote.copied_end(log.local_log_start_offset());
        let end = log.log_end_offset();
        log.segment_to_copy((&partition(), id), from, end).unwrap().map(Arc::new)
    }

    fn copy(&mut self, segment: Arc<RemoteSegment>) -> Result<(), UploadError> {
        self.local.log().upload(&segment)?.unwrap().run(&self.storage, BrokerId(1), NOW)?;
        self.segments.push(segment);
        Ok(())
    }

    fn copy_all(&mut self) {
        while let Some(segment) = self.next_segment() {
            assert!(self.segments.iter().all(|it| it.end_offset != segment.end_offset), "copied twice");
            self.copy(segment).unwrap();
        }
    }

    /// Applies the local retention, and returns the base offsets of the deleted segments.
    fn retain(&mut self, copied_end: i64) -> Vec<i64> {
        let end = self.local.log().log_end_offset();
        let retained = self.local.log().apply_retention(end, Offset(copied_end), usize::MAX, NOW).unwrap();
        retained.unlink.run(&self.local.disk).unwrap();
        retained.dropped.iter().map(|(offset, _)| offset.0).collect()
    }

    /// Copies the closed segments, and deletes them locally.
    fn offload(mut self) -> Self {
        self.copy_all();
        self.retain(self.segments.last().unwrap().end_offset.0);
        self
    }

    fn remote_log(&mut self) -> Arc<RemoteLog> {
        let log = self.local.log();
        Arc::new(RemoteLog::new(&self.segments, log.leader_epochs(), log.log_end_offset()))
    }

    /// Returns the job of a `read_committed` reader.
    fn job(&mut self, offsets: Range<i64>, max_bytes: u32) -> RemoteRead {
        let offset = Offset(offsets.start);
        let upper_bound = Offset(offsets.end);
        let local_start = self.local.log().local_log_start_offset();
        RemoteRead {
            storage: Arc::clone(&self.storage),
            log: self.remote_log(),
            request: ReadRequest { offset, upper_bound, max_bytes, min_one_batch: true },
            local_start,
            locally_aborted: Some(self.local.log().aborted_transactions(offset, local_start).unwrap()),
        }
    }

    fn read(
        &mut self,
        offsets: Range<i64>,
        max_bytes: u32,
    ) -> Result<(Vec<u8>, Vec<AbortedTransaction>), RemoteError> {
        let (RemoteRecords { region, aborted }, _) = self.job(offsets, max_bytes).run()?;
        let mut bytes = vec![0; region.as_ref().map_or(0, |region| region.size as usize)];
        if let Some(region) = region {
            assert_eq!(region.file.read_at(&mut bytes, region.position).unwrap(), bytes.len());
        }
        Ok((bytes, aborted))
    }

    fn search(
        &mut self,
        offsets: Range<i64>,
        target: i64,
    ) -> Result<Option<crate::log::TimestampedOffset>, RemoteError> {
        let storage = Arc::clone(&self.storage);
        let offsets = Offset(offsets.start)..Offset(offsets.end);
        RemoteSearch { storage, log: self.remote_log(), offsets, target: Timestamp(target) }.run()
    }

    fn key(&self, index: usize, suffix: &str) -> String {
        self.segments[index].key(PREFIX, suffix)
    }

    fn object(&self, index: usize, suffix: &str) -> Vec<u8> {
        self.store.objects()[&self.key(index, suffix)].to_vec()
    }
}

/// Returns a config whose local retention deletes every closed segment that is copied.
fn tiered_config() -> LogConfig {
    let tiering = TieringConfig { local_retention_bytes: Some(1), ..TieringConfig::default() };
    LogConfig { tiering: Some(tiering), ..small_segments(1 << 20) }
}

fn partition() -> RemotePartition {
    RemotePartition { topic: "orders".into(), id: PartitionId { topic_id: TOPIC_ID, partition: 0 } }
}

fn epochs(entries: &[(i32, i64)]) -> Vec<EpochEntry> {
    let entry = |&(epoch, offset)| EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(offset) };
    entries.iter().map(entry).collect()
}

/// Describes a segment with ten bytes per offset.
fn segment(offsets: Range<i64>, entries: &[(i32, i64)]) -> RemoteSegment {
    RemoteSegment {
        partition: partition(),
        id: Uuid::from_u128((offsets.start as u128 + 1) << 64 | offsets.end as u128),
        start_offset: Offset(offsets.start),
        end_offset: Offset(offsets.end),
        max_timestamp: NOW,
        size: 10 * (offsets.end - offsets.start) as u32,
        epochs: epochs(entries).into(),
        may_have_aborts: false,
        custom_metadata: None,
    }
}

/// Returns the log start offset, the local one, the log end offset, and the leader epochs.
fn state(log: &mut Fixture) -> (i64, i64, i64, Vec<EpochEntry>) {
    let log = log.log();
    (
        log.log_start_offset().0,
        log.local_log_start_offset().0,
        log.log_end_offset().0,
        log.leader_epochs().to_vec(),
    )
}

/// Returns every copy of `bytes` in which one bit is flipped, with the position of its byte.
fn flipped(bytes: &[u8]) -> impl Iterator<Item = (usize, Vec<u8>)> + '_ {
    (0..8 * bytes.len()).map(|bit| {
        let mut copy = bytes.to_vec();
        copy[bit / 8] ^= 1 << (bit % 8);
        (bit / 8, copy)
    })
}
