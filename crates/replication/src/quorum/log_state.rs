//! The quorum's model of the log: its start, end and synced offsets, its epochs and its snapshots.
//!
//! The state machine decides from this model alone; the host owns the bytes. The model is updated with every
//! effect that changes the log and every append that the host reports, so it describes the log as it will be
//! once all effects are performed.

use std::collections::BTreeMap;

use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::divergence::EpochEnd;

/// A log position: an end offset and the epoch of the last record before it. It identifies a snapshot, and
/// determines which of two logs is more up to date. Ordered by epoch, then by offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OffsetAndEpoch {
    /// Epoch of the last record.
    pub epoch: LeaderEpoch,
    /// One past the last record.
    pub offset: Offset,
}

impl OffsetAndEpoch {
    /// The end of an empty log, and the id of the bootstrap snapshot that formatting creates.
    pub const ZERO: Self = Self { epoch: LeaderEpoch(0), offset: Offset::ZERO };
}

/// The start offset of an epoch in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    /// A leader epoch that has records in the log.
    pub epoch: LeaderEpoch,
    /// Offset of its first record.
    pub start_offset: Offset,
}

/// The log end offset at the start of a sync. A successful sync makes the log durable up to this offset,
/// unless the log was truncated in between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncPoint {
    up_to: Offset,
    truncations: u64,
}

/// The result of validating a replica's fetch position against this log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// The replica's log is a prefix of this one.
    Valid,
    /// The logs diverge. The replica must truncate to the smaller of this end offset and its own end offset
    /// for the same epoch.
    Diverging(EpochEnd),
    /// The records that the replica needs have been deleted. It must fetch this snapshot.
    Snapshot(OffsetAndEpoch),
}

/// The offsets, epochs and snapshots of the log. Invariant: `start_offset <= synced_offset <= end_offset`.
/// The epochs ascend strictly, and their start offsets do not decrease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogState {
    start_offset: Offset,
    end_offset: Offset,
    synced_offset: Offset,
    epochs: Vec<EpochStart>,
    /// Snapshot sizes in bytes, by snapshot id.
    snapshots: BTreeMap<OffsetAndEpoch, u64>,
    /// Number of truncations so far, which invalidate earlier [`SyncPoint`]s.
    truncations: u64,
}

impl LogState {
    /// Creates the model of a freshly opened log, which is fully synced. `epochs` must be in ascending order.
    ///
    /// Panics if the offsets or epochs do not ascend.
    #[must_use]
    pub fn new(
        (start_offset, end_offset): (Offset, Offset),
        epochs: Vec<EpochStart>,
        snapshots: BTreeMap<OffsetAndEpoch, u64>,
    ) -> Self {
        assert!(start_offset <= end_offset, "log start {start_offset} is above log end {end_offset}");
        assert!(epochs.is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset <= b.start_offset));

        Self { start_offset, end_offset, synced_offset: end_offset, epochs, snapshots, truncations: 0 }
    }

    /// Creates the model of a log without records or snapshots.
    #[must_use]
    pub fn empty() -> Self {
        Self::new((Offset::ZERO, Offset::ZERO), Vec::new(), BTreeMap::new())
    }

    /// Returns the log start offset.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.start_offset
    }

    /// Returns the log end offset.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// Returns the offset below which the log is synced.
    #[must_use]
    pub fn synced_offset(&self) -> Offset {
        self.synced_offset
    }

    /// Returns `true` if the whole log is synced.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.synced_offset == self.end_offset
    }

    /// Returns the log end offset with the epoch of the last record. An empty log has the epoch of its latest
    /// snapshot.
    #[must_use]
    pub fn end(&self) -> OffsetAndEpoch {
        let of_snapshot = || self.latest_snapshot().map(|snapshot| snapshot.epoch);
        let last = self.epochs.last().map(|entry| entry.epoch);
        OffsetAndEpoch { epoch: last.or_else(of_snapshot).unwrap_or(LeaderEpoch(0)), offset: self.end_offset }
    }

    /// Returns the id of the latest snapshot.
    #[must_use]
    pub fn latest_snapshot(&self) -> Option<OffsetAndEpoch> {
        self.snapshots.last_key_value().map(|(name, _)| *name)
    }

    /// Returns the size of a snapshot in bytes, or `None` if it does not exist.
    #[must_use]
    pub fn snapshot_size(&self, name: OffsetAndEpoch) -> Option<u64> {
        self.snapshots.get(&name).copied()
    }

    /// Returns the point that a sync starting now will make durable.
    #[must_use]
    pub fn sync_point(&self) -> SyncPoint {
        SyncPoint { up_to: self.end_offset, truncations: self.truncations }
    }

    /// Checks whether a replica whose log ends at `position` has a prefix of this log.
    ///
    /// Source: KIP-595, KIP-630; Kafka `RaftLog.validateOffsetAndEpoch`.
    #[must_use]
    pub fn validate(&self, position: OffsetAndEpoch) -> Validity {
        // An empty log is a prefix of every log that still has its first record.
        if self.start_offset == Offset::ZERO && position.offset == Offset::ZERO {
            return Validity::Valid;
        }

        // The log cannot confirm a position before its start. At the start itself, the preceding record is in
        // the earliest snapshot, and must have that snapshot's epoch.
        if let (Some((earliest, _)), Some(latest)) =
            (self.snapshots.first_key_value(), self.latest_snapshot())
        {
            let is_below = position.offset < self.start_offset
                || position.offset == self.start_offset && position.epoch != earliest.epoch
                || position.epoch < earliest.epoch;
            if is_below {
                return Validity::Snapshot(latest);
            }
        }

        let end = self.end_of_epoch(position.epoch);
        if end.epoch == position.epoch && end.end_offset >= position.offset {
            Validity::Valid
        } else {
            Validity::Diverging(end)
        }
    }

    /// Returns the largest epoch that is not above `epoch`, with its end offset. For an epoch above all
    /// others this is the log end. For one below all others it is the start of the first epoch.
    ///
    /// Source: Kafka `KafkaRaftLog.endOffsetForEpoch`, `LeaderEpochFileCache.endOffsetFor`.
    #[must_use]
    pub fn end_of_epoch(&self, epoch: LeaderEpoch) -> EpochEnd {
        let end = self.end();
        if epoch >= end.epoch {
            return EpochEnd { epoch: end.epoch, end_offset: end.offset };
        }

        let next = self.epochs.iter().position(|entry| entry.epoch > epoch);
        let end_offset = next.map_or(self.end_offset, |next| self.epochs[next].start_offset);
        let own = next.and_then(|next| next.checked_sub(1)).map(|index| self.epochs[index].epoch);
        let earliest = self.snapshots.first_key_value().map(|(name, _)| *name);

        match (own, earliest) {
            (Some(epoch), _) => EpochEnd { epoch, end_offset },
            // The snapshot covers the offsets before the log's first epoch.
            (None, Some(snapshot)) if snapshot.offset == end_offset => {
                EpochEnd { epoch: snapshot.epoch, end_offset }
            }
            (None, _) => EpochEnd { epoch, end_offset },
        }
    }

    /// Records an append. Panics if the records are not contiguous with the log, or have an earlier epoch.
    pub(super) fn append(&mut self, base_offset: Offset, last_offset: Offset, epoch: LeaderEpoch) {
        assert_eq!(base_offset, self.end_offset, "records are appended at the end");
        assert!(last_offset >= base_offset);
        let last_epoch = self.end().epoch;
        assert!(epoch >= last_epoch, "epoch {epoch} is below the last epoch {last_epoch}");

        if self.epochs.last().is_none_or(|last| last.epoch < epoch) {
            self.epochs.push(EpochStart { epoch, start_offset: base_offset });
        }
        self.end_offset = last_offset.next();

        self.check_invariants();
    }

    /// Records the success of a sync that started at `point`.
    pub(super) fn synced(&mut self, point: SyncPoint) {
        // After a truncation, other records may have the offsets that the sync has covered.
        if point.truncations == self.truncations {
            self.synced_offset = self.synced_offset.max(point.up_to);
        }
    }

    /// Returns the offset to truncate to if `end.epoch` ends at `end.end_offset` in the leader's log.
    ///
    /// Source: Kafka `RaftLog.truncateToEndOffset`.
    #[must_use]
    pub fn truncation_offset(&self, end: EpochEnd) -> Offset {
        if end.epoch == LeaderEpoch(0) {
            return self.end_offset.min(end.end_offset);
        }

        // If this log lacks the leader's epoch, everything after its own preceding epoch diverges.
        let own = self.end_of_epoch(end.epoch);
        if own.epoch == end.epoch { own.end_offset.min(end.end_offset) } else { own.end_offset }
    }

    /// Truncates the log to `offset`. Panics if that is below the log start offset.
    pub(super) fn truncate(&mut self, offset: Offset) {
        assert!(offset >= self.start_offset, "truncation to {offset} below log start {}", self.start_offset);

        if offset < self.end_offset {
            self.end_offset = offset;
            self.synced_offset = self.synced_offset.min(offset);
            self.epochs.retain(|entry| entry.start_offset < offset);
            self.truncations += 1;
        }

        self.check_invariants();
    }

    /// Replaces the whole log with a snapshot.
    pub(super) fn start_at(&mut self, snapshot: OffsetAndEpoch, size: u64) {
        self.start_offset = snapshot.offset;
        self.end_offset = snapshot.offset;
        self.synced_offset = snapshot.offset;
        self.epochs.clear();
        self.snapshots = BTreeMap::from([(snapshot, size)]);
        self.truncations += 1;
    }

    /// Records a new snapshot of this log.
    pub(super) fn insert_snapshot(&mut self, name: OffsetAndEpoch, size: u64) {
        self.snapshots.insert(name, size);
    }

    /// Advances the log start offset, and drops the snapshots that end below it.
    pub(super) fn advance_start(&mut self, offset: Offset) {
        assert!(offset <= self.end_offset);

        self.start_offset = self.start_offset.max(offset);
        self.synced_offset = self.synced_offset.max(self.start_offset);
        self.snapshots.retain(|name, _| name.offset >= offset);

        let kept = self.epochs.iter().rposition(|entry| entry.start_offset <= offset).unwrap_or(0);
        self.epochs.drain(..kept);

        // As in Kafka's leader epoch cache, an epoch that ends at the log start is dropped, and the first
        // epoch starts at the log start.
        if let Some(first) = self.epochs.first_mut() {
            first.start_offset = first.start_offset.max(offset);
        }
        if self.start_offset == self.end_offset {
            self.epochs.clear();
        }

        self.check_invariants();
    }

    /// Checks the order of the offsets, in debug builds.
    fn check_invariants(&self) {
        debug_assert!(self.start_offset <= self.synced_offset, "the log start is synced");
        debug_assert!(self.synced_offset <= self.end_offset, "only existing records are synced");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(offset: i64, epoch: i32) -> OffsetAndEpoch {
        OffsetAndEpoch { epoch: LeaderEpoch(epoch), offset: Offset(offset) }
    }

    fn end(epoch: i32, end_offset: i64) -> EpochEnd {
        EpochEnd { epoch: LeaderEpoch(epoch), end_offset: Offset(end_offset) }
    }

    /// Returns a log with epoch 2 from offset 0, epoch 5 from 20 and epoch 7 from 30. It ends at 42.
    fn log() -> LogState {
        let mut log = LogState::empty();
        for (base, last, epoch) in [(0, 19, 2), (20, 29, 5), (30, 41, 7)] {
            log.append(Offset(base), Offset(last), LeaderEpoch(epoch));
        }
        log
    }

    #[test]
    fn fetch_position_is_valid_diverging_or_below_snapshot() {
        let mut log = log();
        for (fetch_position, expected) in [
            (position(0, 0), Validity::Valid),
            (position(42, 7), Validity::Valid),
            (position(43, 7), Validity::Diverging(end(7, 42))),
            (position(20, 2), Validity::Valid),
            (position(21, 2), Validity::Diverging(end(2, 20))),
            (position(25, 4), Validity::Diverging(end(2, 20))),
            (position(25, 6), Validity::Diverging(end(5, 30))),
            (position(42, 9), Validity::Diverging(end(7, 42))),
            (position(10, 1), Validity::Diverging(end(1, 0))),
        ] {
            assert_eq!(log.validate(fetch_position), expected, "{fetch_position:?}");
        }
        log.insert_snapshot(position(25, 5), 100);
        log.insert_snapshot(position(35, 7), 100);
        log.advance_start(Offset(25));
        for (fetch_position, expected) in [
            (position(0, 0), Validity::Snapshot(position(35, 7))),
            (position(24, 5), Validity::Snapshot(position(35, 7))),
            (position(25, 5), Validity::Valid),
            (position(25, 4), Validity::Snapshot(position(35, 7))),
            (position(40, 2), Validity::Snapshot(position(35, 7))),
            (position(31, 5), Validity::Diverging(end(5, 30))),
            (position(42, 7), Validity::Valid),
        ] {
            assert_eq!(log.validate(fetch_position), expected, "{fetch_position:?} above the snapshot");
        }
    }

    #[test]
    fn log_is_truncated_at_divergence() {
        let log = log();
        for (leader_end, expected) in [
            (end(5, 25), 25), // the leader's epoch ended earlier
            (end(5, 35), 30), // or later than in this log
            (end(6, 35), 30), // not in this log: use the end of the previous epoch
            (end(1, 10), 0),
            (end(0, 7), 7),
        ] {
            assert_eq!(log.truncation_offset(leader_end), Offset(expected), "{leader_end:?}");
        }
    }

    #[test]
    fn truncation_invalidates_earlier_sync_point() {
        let mut log = log();
        let before = log.sync_point();
        log.truncate(Offset(25));
        assert_eq!((log.end(), log.synced_offset()), (position(25, 5), Offset(0)));
        log.append(Offset(25), Offset(59), LeaderEpoch(8));
        log.synced(before);
        assert_eq!(log.synced_offset(), Offset(0));
        log.synced(log.sync_point());
        assert!(log.is_synced());
        log.truncate(Offset(60));
        assert_eq!(log.sync_point().truncations, 1, "nothing was truncated");
    }

    #[test]
    fn snapshot_replaces_log() {
        let mut log = log();
        log.start_at(position(100, 9), 1234);
        assert_eq!((log.start_offset(), log.end(), log.is_synced()), (Offset(100), position(100, 9), true));
        assert_eq!(log.snapshot_size(position(100, 9)), Some(1234));
        assert_eq!(log.validate(position(100, 9)), Validity::Valid);
        log.append(Offset(100), Offset(100), LeaderEpoch(10));
        assert_eq!(log.validate(position(100, 9)), Validity::Valid);
        assert_eq!(log.validate(position(101, 9)), Validity::Diverging(end(9, 100)));
    }
}
