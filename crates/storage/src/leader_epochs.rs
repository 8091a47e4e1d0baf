//! The leader epoch cache: the start offset of each leader epoch, used to find where the logs of two replicas
//! diverge.
//!
//! Source: KIP-101, KIP-279; Kafka `LeaderEpochFileCache`.

use ottla_protocol::types::{LeaderEpoch, Offset};

/// First offset of a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEntry {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// Offset of its first record.
    pub start_offset: Offset,
}

/// End of a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// Offset after its last record.
    pub end_offset: Offset,
}

/// The epochs of one log. Invariant: epochs and start offsets both ascend strictly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderEpochs {
    entries: Vec<EpochEntry>,
}

impl LeaderEpochs {
    /// Creates the cache from checkpoint entries, whose order the checkpoint parser has validated.
    #[must_use]
    pub const fn new(entries: Vec<EpochEntry>) -> Self {
        Self { entries }
    }

    /// Returns all entries in ascending order.
    #[must_use]
    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// Returns the entry of the latest epoch.
    #[must_use]
    pub fn latest(&self) -> Option<EpochEntry> {
        self.entries.last().copied()
    }

    /// Records that `epoch` starts at `start_offset`, and removes conflicting entries: those with a higher
    /// epoch, or that start at or after `start_offset`. Does nothing if `epoch` is unknown (-1), or is
    /// already the latest and starts no later.
    pub fn assign(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        if epoch < LeaderEpoch(0) || start_offset < Offset::ZERO {
            return;
        }
        if self.latest().is_some_and(|latest| latest.epoch == epoch && latest.start_offset <= start_offset) {
            return;
        }

        while self.latest().is_some_and(|last| last.epoch >= epoch || last.start_offset >= start_offset) {
            self.entries.pop();
        }
        self.entries.push(EpochEntry { epoch, start_offset });
    }

    /// Records that the batch at `offset` has `epoch`, if the entries give it an earlier one. Later epochs
    /// are kept.
    pub fn insert(&mut self, epoch: LeaderEpoch, offset: Offset) {
        if epoch > self.epoch_at(offset).unwrap_or(LeaderEpoch::UNKNOWN) {
            let is_later = |entry: &&EpochEntry| entry.epoch > epoch && entry.start_offset > offset;
            let later: Vec<_> = self.entries.iter().filter(is_later).copied().collect();
            self.assign(epoch, offset);
            self.entries.extend(later);
        }
    }

    /// Reconciles the cache with a record of `epoch` at `offset`. Higher epochs that start at or before
    /// `offset` must have been truncated, and are removed.
    pub fn reconcile(&mut self, epoch: LeaderEpoch, offset: Offset) {
        if epoch >= LeaderEpoch(0) {
            self.entries.retain(|entry| entry.epoch <= epoch || entry.start_offset > offset);
        }
    }

    /// Returns the largest epoch up to `epoch` and its end offset, which is the start of the next epoch or
    /// `log_end_offset`. Returns `None` if `epoch` is unknown or above all entries. If it is below all
    /// entries, its records were deleted, and the result is `epoch` itself with the start offset of the first
    /// entry.
    #[must_use]
    pub fn end_offset_for(&self, epoch: LeaderEpoch, log_end_offset: Offset) -> Option<EpochEnd> {
        if epoch == LeaderEpoch::UNKNOWN {
            return None;
        }

        let latest = self.latest()?;
        if epoch == latest.epoch {
            return Some(EpochEnd { epoch, end_offset: log_end_offset });
        }

        // The epoch ends where the next higher one starts. For example, with the epochs 1 and 4 starting at
        // the offsets 0 and 50, the result for epoch 2 is epoch 1 with the end offset 50.
        let next = self.entries.partition_point(|entry| entry.epoch <= epoch);
        let end_offset = self.entries.get(next)?.start_offset;
        let epoch = next.checked_sub(1).map_or(epoch, |floor| self.entries[floor].epoch);
        Some(EpochEnd { epoch, end_offset })
    }

    /// Returns the epoch of the record at `offset`.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let next = self.entries.partition_point(|entry| entry.start_offset <= offset);
        next.checked_sub(1).map(|index| self.entries[index].epoch)
    }

    /// Removes the epochs that start at or after `end_offset`.
    pub fn truncate_from_end(&mut self, end_offset: Offset) {
        while self.latest().is_some_and(|last| last.start_offset >= end_offset) {
            self.entries.pop();
        }
    }

    /// Removes the epochs that end at or before `start_offset`, and moves the start of the epoch that
    /// contains it to `start_offset`.
    pub fn truncate_from_start(&mut self, start_offset: Offset) {
        let count = self.entries.partition_point(|entry| entry.start_offset <= start_offset);
        let Some(holder) = count.checked_sub(1) else { return };
        if holder > 0 || self.entries[holder].start_offset != start_offset {
            self.entries.drain(..holder);
            self.entries[0].start_offset = start_offset;
        }
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.entries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(entries: &[(i32, i64)]) -> LeaderEpochs {
        let mut epochs = LeaderEpochs::default();
        entries.iter().for_each(|(epoch, start)| epochs.assign(LeaderEpoch(*epoch), Offset(*start)));
        epochs
    }

    fn raw(epochs: &LeaderEpochs) -> Vec<(i32, i64)> {
        epochs.entries().iter().map(|entry| (entry.epoch.0, entry.start_offset.0)).collect()
    }

    #[test]
    fn only_new_epoch_adds_entry() {
        let mut epochs = epochs(&[(0, 0), (0, 5), (2, 10), (2, 11), (-1, 20)]);
        assert_eq!(raw(&epochs), [(0, 0), (2, 10)]);
        epochs.assign(LeaderEpoch(2), Offset(30));
        assert_eq!(raw(&epochs), [(0, 0), (2, 10)]);
    }

    #[test]
    fn new_entry_removes_conflicting_entries() {
        assert_eq!(
            raw(&epochs(&[(1, 0), (2, 10), (3, 10)])),
            [(1, 0), (3, 10)],
            "nothing was written in epoch 2"
        );
        assert_eq!(raw(&epochs(&[(1, 0), (3, 10), (2, 20)])), [(1, 0), (2, 20)], "epochs must ascend");
        assert_eq!(raw(&epochs(&[(1, 0), (2, 10), (3, 5)])), [(1, 0), (3, 5)], "offsets must ascend");
        assert_eq!(raw(&epochs(&[(2, 10), (2, 5)])), [(2, 5)]);
    }

    #[test]
    fn epoch_ends_at_start_of_next_epoch() {
        let epochs = epochs(&[(2, 10), (4, 20), (7, 35)]);
        let end = |epoch| {
            epochs.end_offset_for(LeaderEpoch(epoch), Offset(50)).map(|end| (end.epoch.0, end.end_offset.0))
        };
        assert_eq!(end(-1), None);
        assert_eq!(end(0), Some((0, 10)), "its records were deleted");
        assert_eq!(end(2), Some((2, 20)));
        assert_eq!(end(3), Some((2, 20)));
        assert_eq!(end(6), Some((4, 35)));
        assert_eq!(end(7), Some((7, 50)));
        assert_eq!(end(8), None);
        assert_eq!(LeaderEpochs::default().end_offset_for(LeaderEpoch(0), Offset(50)), None);
    }

    #[test]
    fn reconcile_removes_truncated_epochs() {
        let after = |epoch, offset| {
            let mut epochs = epochs(&[(2, 10), (4, 20), (7, 35)]);
            epochs.reconcile(LeaderEpoch(epoch), Offset(offset));
            raw(&epochs)
        };
        assert_eq!(after(2, 19), [(2, 10), (4, 20), (7, 35)]);
        assert_eq!(after(2, 20), [(2, 10), (7, 35)]);
        assert_eq!(after(2, 40), [(2, 10)]);
        assert_eq!(after(-1, 40), [(2, 10), (4, 20), (7, 35)], "legacy record without epoch");
    }

    #[test]
    fn epoch_at_returns_epoch_containing_offset() {
        let epochs = epochs(&[(2, 10), (4, 20)]);
        let at = |offset| epochs.epoch_at(Offset(offset)).map(|epoch| epoch.0);
        assert_eq!([at(9), at(10), at(19), at(20), at(99)], [None, Some(2), Some(2), Some(4), Some(4)]);
    }

    #[test]
    fn truncation_keeps_spanning_epoch() {
        let all = epochs(&[(2, 10), (4, 20), (7, 35)]);
        let truncated = |start, end| {
            let mut epochs = all.clone();
            epochs.truncate_from_start(Offset(start));
            epochs.truncate_from_end(Offset(end));
            raw(&epochs)
        };
        assert_eq!(truncated(0, 99), [(2, 10), (4, 20), (7, 35)]);
        assert_eq!(truncated(10, 36), [(2, 10), (4, 20), (7, 35)]);
        assert_eq!(truncated(15, 35), [(2, 15), (4, 20)]);
        assert_eq!(truncated(20, 20), []);
        assert_eq!(truncated(40, 50), [(7, 40)]);
        assert_eq!(truncated(0, 5), []);
    }
}
