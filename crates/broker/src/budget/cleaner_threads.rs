//! The broker's `log.cleaner.threads`: permits for rounds of compaction, granted to shards in FIFO order.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::request::ShardId;

/// The permits in use and the shards that wait for one. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct CleanerThreads(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// Number of permits that are held.
    running: usize,
    /// Without this queue, a shard that always has a dirty log would take its own permit again and again.
    waiting: VecDeque<ShardId>,
}

/// Permission to compact one log. It is returned when dropped.
#[derive(Debug)]
pub(crate) struct CleanerPermit(CleanerThreads);

impl CleanerThreads {
    /// Takes one of `threads` permits, or else queues the shard.
    pub fn acquire(&self, shard: ShardId, threads: usize) -> Option<CleanerPermit> {
        let mut state = self.lock();
        if !state.waiting.contains(&shard) {
            state.waiting.push_back(shard);
        }

        // With `free` permits, only the first `free` shards of the queue may take one.
        let free = threads.saturating_sub(state.running);
        let position = state.waiting.iter().take(free).position(|waiting| *waiting == shard)?;

        state.waiting.remove(position);
        state.running += 1;
        Some(CleanerPermit(self.clone()))
    }

    /// Removes a shard from the queue. Returns `true` if it was waiting.
    pub fn withdraw(&self, shard: ShardId) -> bool {
        let mut state = self.lock();
        let position = state.waiting.iter().position(|waiting| *waiting == shard);
        position.and_then(|position| state.waiting.remove(position)).is_some()
    }

    /// Returns the waiting shards for which a permit is free.
    pub fn admitted(&self, threads: usize) -> Vec<ShardId> {
        let state = self.lock();
        state.waiting.iter().take(threads.saturating_sub(state.running)).copied().collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for CleanerPermit {
    fn drop(&mut self) {
        self.0.lock().running -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_permit_goes_to_longest_waiting_shard() {
        let threads = CleanerThreads::default();
        let permit = threads.acquire(ShardId(0), 1).unwrap();
        assert!(threads.acquire(ShardId(1), 1).is_none());
        assert!(threads.acquire(ShardId(2), 1).is_none());
        drop(permit);
        assert!(threads.acquire(ShardId(0), 1).is_none());
        assert_eq!(threads.admitted(1), [ShardId(1)]);
        assert!(threads.withdraw(ShardId(1)));
        assert!(threads.acquire(ShardId(2), 1).is_some());
        assert_eq!(threads.admitted(1), [ShardId(0)]);
    }
}
