//! The simulated disk of a replica: written data, and the part of it that survives a crash.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use ottla_protocol::record::{BatchView, batches, records};
use ottla_protocol::types::{LeaderEpoch, Offset};
use ottla_replication::quorum::{
    ControlRecord, ElectionState, EpochStart, LogState, OffsetAndEpoch, SyncPoint,
};

use super::random::Random;

/// A batch of the log.
#[derive(Debug)]
pub struct Batch {
    pub base: Offset,
    pub last: Offset,
    pub epoch: LeaderEpoch,
    pub bytes: Bytes,
    /// The batch CRC, used as a fingerprint of the records.
    pub content: u32,
    pub control: Vec<ControlRecord>,
}

impl Batch {
    pub fn all_of(bytes: &Bytes) -> Vec<Rc<Self>> {
        batches(bytes).map_while(Result::ok).map(|batch| Rc::new(Self::of(&batch, bytes))).collect()
    }

    fn of(batch: &BatchView<'_>, bytes: &Bytes) -> Self {
        let header = batch.header();
        let mut control = Vec::new();
        if header.attributes.is_control() {
            let all = batch.uncompressed_records(1 << 20).unwrap();
            for record in records(&all, header.record_count).map(Result::unwrap) {
                control.push(ControlRecord::from_bytes(record.key, record.value.unwrap()).unwrap());
            }
        }
        Self {
            base: header.base_offset,
            last: header.base_offset.plus(i64::from(header.last_offset_delta)),
            epoch: header.leader_epoch,
            bytes: bytes.slice_ref(batch.bytes()),
            content: header.crc,
            control,
        }
    }
}

/// A snapshot: its control records, and the bytes that FetchSnapshot transfers.
#[derive(Clone, Debug, PartialEq)]
pub struct Snapshot {
    pub control: Vec<ControlRecord>,
    pub bytes: Bytes,
}

/// Batches in order, from `start` on.
#[derive(Clone, Debug, Default)]
pub struct Log {
    pub start: Offset,
    pub batches: Vec<Rc<Batch>>,
}

impl Log {
    pub fn end(&self) -> Offset {
        self.batches.last().map_or(self.start, |batch| batch.last.next())
    }

    /// Returns the batch that contains `offset`.
    pub fn batch_at(&self, offset: Offset) -> Option<&Rc<Batch>> {
        let index = self.batches.partition_point(|batch| batch.last < offset);
        self.batches.get(index).filter(|batch| batch.base <= offset)
    }

    /// Returns the batches from `offset`, which must be a batch boundary.
    pub fn from(&self, offset: Offset) -> &[Rc<Batch>] {
        let index = self.batches.partition_point(|batch| batch.base < offset);
        &self.batches[index..]
    }
}

/// A replica's storage. `log` is the content visible to reads, and `durable` is what survives a power loss.
#[derive(Debug, Default)]
pub struct Disk {
    pub log: Log,
    durable: Log,
    /// Number of leading batches that `log` and `durable` share.
    common: usize,
    truncations: u64,
    pub election: Option<ElectionState>,
    pub snapshots: BTreeMap<OffsetAndEpoch, Snapshot>,
}

/// A sync in progress.
#[derive(Clone, Copy, Debug)]
pub struct Sync {
    pub point: SyncPoint,
    end: Offset,
    truncations: u64,
}

impl Disk {
    pub fn append(&mut self, batch: Rc<Batch>) {
        assert_eq!(batch.base, self.log.end(), "a hole in the log");
        self.log.batches.push(batch);
    }

    pub fn truncate(&mut self, offset: Offset) {
        let kept = self.log.batches.partition_point(|batch| batch.last < offset);
        assert!(
            kept == self.log.batches.len() || self.log.batches[kept].base >= offset,
            "truncation inside a batch at {offset}"
        );
        self.log.batches.truncate(kept);
        self.common = self.common.min(kept);
        self.truncations += 1;
    }

    pub fn begin_sync(&self, point: SyncPoint) -> Sync {
        Sync { point, end: self.log.end(), truncations: self.truncations }
    }

    /// Makes the batches written before the sync durable, unless the log was truncated since.
    pub fn end_sync(&mut self, sync: Sync) {
        if sync.truncations != self.truncations {
            return;
        }
        let end = self.log.batches.partition_point(|batch| batch.last < sync.end).max(self.common);
        self.durable.batches.truncate(self.common);
        self.durable.batches.extend_from_slice(&self.log.batches[self.common..end]);
        self.durable.start = self.log.start;
        self.common = end;
    }

    /// Returns `true` if the durable log has a record of `epoch` at `offset`, or starts after `offset`.
    pub fn has_durably(&self, offset: Offset, epoch: LeaderEpoch) -> bool {
        offset < self.durable.start || self.durable.batch_at(offset).is_some_and(|batch| batch.epoch == epoch)
    }

    pub fn drop_below(&mut self, offset: Offset) {
        let deleted = self.log.batches.partition_point(|batch| batch.last < offset);
        self.log.batches.drain(..deleted);
        self.log.start = offset;
        let deleted = self.durable.batches.partition_point(|batch| batch.last < offset);
        self.durable.batches.drain(..deleted);
        self.durable.start = offset;
        self.common = self.common.saturating_sub(deleted);
        self.snapshots.retain(|name, _| name.offset >= offset);
    }

    /// Truncates the log fully and restarts it at a snapshot. This is durable at once, because only file
    /// names change.
    pub fn start_at(&mut self, name: OffsetAndEpoch) {
        self.log = Log { start: name.offset, batches: Vec::new() };
        self.durable = self.log.clone();
        self.common = 0;
        self.truncations += 1;
        self.snapshots.retain(|other, _| *other == name);
    }

    /// Simulates a power loss. A random prefix of the unsynced batches survives.
    pub fn crash(&mut self, random: &mut Random) {
        let unsynced = self.log.batches.len() - self.common;
        let survived = if random.chance(500) { 0 } else { random.index(unsynced + 1) };
        if survived > 0 {
            let end = self.common + survived;
            self.durable.batches.truncate(self.common);
            self.durable.batches.extend_from_slice(&self.log.batches[self.common..end]);
        }
        self.log = self.durable.clone();
        self.common = self.log.batches.len();
        self.truncations += 1;
        // A snapshot beyond the log end replaces the whole log.
        let newest = self.snapshots.last_key_value().map(|(name, _)| *name);
        let last_epoch = self.log.batches.last().map_or(LeaderEpoch(0), |batch| batch.epoch);
        if let Some(name) = newest
            && name > (OffsetAndEpoch { epoch: last_epoch, offset: self.log.end() })
        {
            self.start_at(name);
        }
    }

    /// Returns the state that a replica recovers when it opens the log.
    pub fn log_state(&self) -> LogState {
        let mut epochs: Vec<EpochStart> = Vec::new();
        for batch in &self.log.batches {
            if epochs.last().is_none_or(|last| last.epoch < batch.epoch) {
                epochs.push(EpochStart { epoch: batch.epoch, start_offset: batch.base.max(self.log.start) });
            }
        }
        let snapshots = self.snapshots.iter().map(|(name, snapshot)| (*name, snapshot.bytes.len() as u64));
        LogState::new((self.log.start, self.log.end()), epochs, snapshots.collect())
    }

    /// Returns the control records of the latest snapshot within the log, followed by those of the log.
    pub fn control_records(&self) -> Vec<(Offset, ControlRecord)> {
        let mut found = Vec::new();
        let base = self.snapshots.iter().rev().find(|(name, _)| name.offset <= self.log.end());
        let mut from = self.log.start;
        if let Some((name, snapshot)) = base {
            from = name.offset;
            found.extend(snapshot.control.iter().map(|record| (name.offset.plus(-1), record.clone())));
        }
        for batch in self.log.from(from) {
            found.extend((0..).map(|at| batch.base.plus(at)).zip(batch.control.iter().cloned()));
        }
        found
    }
}
