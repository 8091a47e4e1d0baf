//! Positions of the last batches of the active segment, so that reads near the log end need no index.

use std::collections::VecDeque;

use ottla_protocol::types::Offset;

/// Maximum number of cached batch positions.
const BATCHES_MAX: usize = 64;

/// Base offset and position of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecentBatch {
    pub base_offset: Offset,
    pub position: u32,
}

/// The last batches of the active segment, in order and contiguous up to its end.
#[derive(Debug, Default)]
pub(super) struct RecentBatches {
    batches: VecDeque<RecentBatch>,
}

impl RecentBatches {
    #[inline]
    pub(super) fn push(&mut self, batch: RecentBatch) {
        if self.batches.len() == BATCHES_MAX {
            self.batches.pop_front();
        } else if self.batches.capacity() == 0 {
            self.batches.reserve_exact(BATCHES_MAX);
        }
        self.batches.push_back(batch);
    }

    pub(super) fn clear(&mut self) {
        self.batches.clear();
    }

    /// Returns the last batch that starts at or before `offset`, and its successor if any. Returns `None` if
    /// that batch is not cached.
    pub(super) fn holder_of(&self, offset: Offset) -> Option<(RecentBatch, Option<RecentBatch>)> {
        let next = self.batches.partition_point(|batch| batch.base_offset <= offset);
        let holder = self.batches[next.checked_sub(1)?];
        Some((holder, self.batches.get(next).copied()))
    }

    /// Returns the first batch at or after `position`. Returns `None` if there is none, or if it could be
    /// older than the cached batches.
    pub(super) fn first_from(&self, position: u32) -> Option<RecentBatch> {
        if self.batches.front()?.position > position {
            return None;
        }

        let at = self.batches.partition_point(|batch| batch.position < position);
        self.batches.get(at).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_last_batches_are_cached() {
        let mut recent = RecentBatches::default();
        let batch = |at: u32| RecentBatch { base_offset: Offset(i64::from(at) * 10), position: at * 100 };
        assert_eq!(recent.holder_of(Offset(0)), None);
        assert_eq!(recent.first_from(0), None);
        (0..100).for_each(|at| recent.push(batch(at)));
        assert_eq!(recent.holder_of(Offset(359)), None, "forgotten");
        assert_eq!(recent.holder_of(Offset(360)), Some((batch(36), Some(batch(37)))));
        assert_eq!(recent.holder_of(Offset(995)), Some((batch(99), None)));
        assert_eq!(recent.first_from(3599), None, "may be a forgotten one");
        assert_eq!(recent.first_from(3600), Some(batch(36)));
        assert_eq!(recent.first_from(3601), Some(batch(37)));
        assert_eq!(recent.first_from(9901), None);
        recent.clear();
        assert_eq!(recent.holder_of(Offset(995)), None);
    }
}
