//! The table of a shard's logs, which periodic tasks visit a few at a time.

use std::cell::Cell;

use indexmap::IndexMap;
use ottla_protocol::types::PartitionId;
use rustc_hash::FxBuildHasher;

/// The logs of a shard. They are boxed, so that the table grows without copying them.
pub(crate) struct Logs<L> {
    logs: IndexMap<PartitionId, Box<L>, FxBuildHasher>,
    /// The index that the latest lookup has found. A request looks up each of its logs several times in a
    /// row.
    latest: Cell<usize>,
}

/// A position in [`Logs`] that stays valid while logs are added and removed. It passes every log that exists
/// from its creation to its end. It may pass one twice, and may miss a new one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    /// Number of logs before the position. The cursor goes from the last log to the first. A removal moves
    /// the last log into the gap, so a cursor in the other direction could miss that log.
    remaining: usize,
}

impl Cursor {
    pub fn is_at_end(self) -> bool {
        self.remaining == 0
    }
}

impl<L> Default for Logs<L> {
    fn default() -> Self {
        Self { logs: IndexMap::default(), latest: Cell::new(0) }
    }
}

impl<L> Logs<L> {
    #[inline]
    fn index_of(&self, id: &PartitionId) -> Option<usize> {
        if self.logs.get_index(self.latest.get()).is_none_or(|(latest, _)| latest != id) {
            self.latest.set(self.logs.get_index_of(id)?);
        }
        Some(self.latest.get())
    }

    #[inline]
    pub fn get(&self, id: &PartitionId) -> Option<&L> {
        Some(&self.logs[self.index_of(id)?])
    }

    #[inline]
    pub fn get_mut(&mut self, id: &PartitionId) -> Option<&mut L> {
        let index = self.index_of(id)?;
        Some(&mut self.logs[index])
    }

    pub fn contains_key(&self, id: &PartitionId) -> bool {
        self.logs.contains_key(id)
    }

    pub fn insert(&mut self, id: PartitionId, log: L) {
        self.logs.insert(id, Box::new(log));
    }

    pub fn remove(&mut self, id: &PartitionId) -> Option<L> {
        self.logs.swap_remove(id).map(|log| *log)
    }

    /// Returns all logs. A shard that serves requests uses a [`Cursor`] instead.
    pub fn values(&self) -> impl Iterator<Item = &L> {
        self.logs.values().map(|log| &**log)
    }

    /// Like [`Self::values`], with mutable references.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut L> {
        self.logs.values_mut().map(|log| &mut **log)
    }

    /// Returns a cursor before all logs.
    pub fn cursor(&self) -> Cursor {
        Cursor { remaining: self.logs.len() }
    }

    /// Advances the cursor by at most `count` logs, and returns their ids.
    pub fn advance(&self, cursor: &mut Cursor, count: usize) -> Vec<PartitionId> {
        let end = cursor.remaining.min(self.logs.len());
        cursor.remaining = end.saturating_sub(count);
        self.logs[cursor.remaining..end].keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ottla_protocol::random::Random;
    use ottla_protocol::types::TopicId;

    use super::*;

    #[test]
    fn cursor_passes_every_remaining_log_although_others_are_added_and_removed() {
        let id = |partition| PartitionId { topic_id: TopicId::ZERO, partition };
        for seed in 0..200 {
            let mut logs = Logs::default();
            let mut random = Random::new(seed);
            let mut unseen: BTreeSet<_> = (0..30).map(id).collect();
            unseen.iter().for_each(|id| logs.insert(*id, ()));
            let mut cursor = logs.cursor();
            while !cursor.is_at_end() {
                logs.advance(&mut cursor, 2).iter().for_each(|id| _ = unseen.remove(id));
                for _ in 0..seed % 5 {
                    let removed = id((random.next_u64() % 40) as i32);
                    logs.remove(&removed);
                    unseen.remove(&removed);
                }
                logs.insert(id(30 + (random.next_u64() % 10) as i32), ());
            }
            assert_eq!(unseen, BTreeSet::new(), "seed {seed}");
        }
    }
}
