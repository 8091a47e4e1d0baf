//! The process's cache of parsed schemas. Its key is a hash of the whole source, so users can share it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use sha2::{Digest, Sha256};

use super::{Fault, Parsed, Source};

/// Maximum estimated memory in bytes.
const MEMORY_MAX: usize = 64 << 20;
/// Estimated bytes of a parsed schema for each byte of its text.
const MEMORY_FACTOR: usize = 32;

static CACHE: Mutex<Cache> = Mutex::new(Cache { entries: BTreeMap::new(), memory: 0, use_count: 0 });

struct Cache {
    entries: BTreeMap<[u8; 32], Entry>,
    memory: usize,
    use_count: u64,
}

struct Entry {
    parsed: Arc<Parsed>,
    memory: usize,
    last_use: u64,
}

pub(super) fn get_or_parse(
    source: &Source,
    parse: impl FnOnce() -> Result<Parsed, Fault>,
) -> Result<Arc<Parsed>, Fault> {
    let mut hash = Sha256::new_with_prefix([source.schema_type as u8]);
    for text in source.imports.iter().flat_map(|(name, text)| [&**name, text]).chain([&*source.text]) {
        hash.update(text.len().to_le_bytes());
        hash.update(text);
    }
    let key = hash.finalize().into();
    let lock = || CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(parsed) = lock().get(&key) {
        return Ok(parsed);
    }
    let parsed = Arc::new(parse()?);
    let memory = (16 << 10) + MEMORY_FACTOR * source.size() + parsed.extra_memory();
    // Freeing them takes a while, so that happens after the lock is released.
    let _evicted = lock().insert(key, Arc::clone(&parsed), memory);
    Ok(parsed)
}

impl Cache {
    fn get(&mut self, key: &[u8; 32]) -> Option<Arc<Parsed>> {
        let entry = self.entries.get_mut(key)?;
        self.use_count += 1;
        entry.last_use = self.use_count;
        Some(Arc::clone(&entry.parsed))
    }

    /// Returns the least recently used entries, which had to make room.
    fn insert(&mut self, key: [u8; 32], parsed: Arc<Parsed>, memory: usize) -> Vec<Entry> {
        let mut evicted = Vec::from_iter(self.remove(&key));
        while self.memory + memory > MEMORY_MAX
            && let Some((&oldest, _)) = self.entries.iter().min_by_key(|(_, entry)| entry.last_use)
        {
            evicted.extend(self.remove(&oldest));
        }
        self.memory += memory;
        self.entries.insert(key, Entry { parsed, memory, last_use: self.use_count });
        evicted
    }

    fn remove(&mut self, key: &[u8; 32]) -> Option<Entry> {
        self.entries.remove(key).inspect(|entry| self.memory -= entry.memory)
    }
}
