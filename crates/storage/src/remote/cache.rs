//! The memory cache of remote indexes and blocks. It evicts the least recently used entries, and concurrent
//! readers of an entry share one download.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use ottla_protocol::types::Uuid;

use super::{RemoteError, SegmentIndexes};

/// Estimated bytes of an entry's own bookkeeping.
const ENTRY_OVERHEAD: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Indexes(Uuid),
    /// A segment, and the index of a block in it.
    Block(Uuid, u32),
}

#[derive(Clone, Debug)]
pub(super) enum Value {
    Indexes(Arc<SegmentIndexes>),
    Block(Bytes),
}

/// The lock is never held during a download.
#[derive(Debug)]
pub(super) struct Cache {
    capacity: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<Key, Entry>,
    /// The keys by the number of their last use.
    uses: BTreeMap<u64, Key>,
    use_count: u64,
    /// `use_count` at the previous eviction of idle entries.
    idle_below: u64,
    size: usize,
    /// The downloads in progress. All readers of a key wait for the same cell.
    downloads: BTreeMap<Key, Arc<OnceLock<Result<Value, RemoteError>>>>,
    /// The blocks that are being read ahead, or were and have had no reader yet.
    unread: BTreeSet<Key>,
}

#[derive(Debug)]
struct Entry {
    value: Value,
    size: usize,
    used_at: u64,
}

impl Cache {
    pub fn new(capacity: usize) -> Self {
        Self { capacity, state: Mutex::default() }
    }

    pub fn size(&self) -> usize {
        self.lock().size
    }

    /// Returns an entry, and calls `download` unless it is cached or another thread downloads it. Also
    /// returns `true` if the entry was cached, or was reserved for a read-ahead. Errors are not cached.
    pub fn get(
        &self,
        key: Key,
        is_read_ahead: bool,
        download: impl FnOnce() -> Result<Value, RemoteError>,
    ) -> Result<(Value, bool), RemoteError> {
        let mut state = self.lock();
        let was_read_ahead = !is_read_ahead && state.unread.remove(&key);

        // Inserting the entry again makes it the most recently used one.
        if let Some(entry) = state.remove(key) {
            state.insert(key, entry.value.clone());
            return Ok((entry.value, true));
        }

        // The first thread to reach the cell downloads the value, and the others wait for its result.
        let shared = Arc::clone(state.downloads.entry(key).or_default());
        drop(state);
        let result = shared.get_or_init(|| {
            let result = download();

            let mut state = self.lock();
            state.downloads.remove(&key);
            if let Ok(value) = &result {
                state.insert(key, value.clone());
            }
            while state.size > self.capacity && state.evict_oldest(u64::MAX) {}
            result
        });

        result.clone().map(|value| (value, was_read_ahead))
    }

    /// Reserves the read-ahead of a block, unless it is cached or reserved. Unread blocks may take half of
    /// the cache; more would evict each other before their readers arrive.
    pub fn begin_read_ahead(&self, key: Key, block_size: u32) -> bool {
        let mut state = self.lock();
        let has_space = (state.unread.len() + 1) * block_size as usize <= self.capacity / 2;
        let is_known = state.entries.contains_key(&key) || state.downloads.contains_key(&key);
        has_space && !is_known && state.unread.insert(key)
    }

    /// Ends the reservation of a block that has not been downloaded.
    pub fn end_read_ahead(&self, key: Key) {
        let mut state = self.lock();
        if !state.entries.contains_key(&key) {
            state.unread.remove(&key);
        }
    }

    /// Evicts everything of a corrupt segment, so that a repair of its objects takes effect.
    pub fn evict_segment(&self, id: Uuid) {
        let mut state = self.lock();
        let blocks = state.entries.range(Key::Block(id, 0)..=Key::Block(id, u32::MAX));
        for key in blocks.map(|(key, _)| *key).chain([Key::Indexes(id)]).collect::<Vec<_>>() {
            state.unread.remove(&key);
            state.remove(key);
        }
    }

    pub fn evict_idle(&self) {
        let mut state = self.lock();
        let use_count = state.use_count;
        let below = state.idle_below;
        state.idle_below = use_count;
        while state.evict_oldest(below) {}
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Adds an entry as the most recently used one. `key` must not have an entry.
    fn insert(&mut self, key: Key, value: Value) {
        let size = ENTRY_OVERHEAD
            + match &value {
                Value::Indexes(indexes) => indexes.memory_size,
                Value::Block(bytes) => bytes.len(),
            };

        self.size += size;
        self.uses.insert(self.use_count, key);
        let replaced = self.entries.insert(key, Entry { value, size, used_at: self.use_count });
        debug_assert!(replaced.is_none(), "the size of {key:?} would be counted twice");
        self.use_count += 1;
    }

    fn remove(&mut self, key: Key) -> Option<Entry> {
        let entry = self.entries.remove(&key)?;
        self.uses.remove(&entry.used_at);
        self.size -= entry.size;
        Some(entry)
    }

    /// Evicts the least recently used entry if its last use has a number below `below`.
    fn evict_oldest(&mut self, below: u64) -> bool {
        let Some((_, &key)) = self.uses.first_key_value().filter(|(used_at, _)| **used_at < below) else {
            return false;
        };
        self.unread.remove(&key);
        self.remove(key).is_some()
    }
}
