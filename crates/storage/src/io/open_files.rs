//! The file descriptors of all logs of a process: their count, their limit, and the cache of segment files.
//!
//! ```text
//!  0 ───────────────── 1/2 ──────────────── 3/4 ─────────────── limit
//!    segment files stay │ idle files are     │ responses and flushes keep no file open;
//!    open after use     │ closed             │ the rest is for indexes, checkpoints, new files
//! ```
//!
//! Any thread that opens a segment may close an idle one of any log, so no shard and no code path can hoard
//! descriptors. See docs/design/limits.md#file-descriptors.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::DiskFile;

/// Maximum number of cache entries examined for one open, which keeps an open O(1) when most files are in
/// use.
const SCAN_MAX: usize = 32;

/// The open files of one [`Disk`](super::Disk). There is no limit until [`Self::set_limit`] is called.
#[derive(Debug)]
pub struct OpenFiles {
    /// Every open file holds a clone.
    token: Arc<()>,
    limit: AtomicUsize,
    /// Cached segment files in second-chance (clock) order.
    cache: Mutex<VecDeque<Weak<Mutex<Entry>>>>,
}

/// A segment's open log or index file, which the cache may close whenever it is not in use. A log keeps no
/// file open in any other way.
#[derive(Debug)]
pub(crate) struct CachedFile(Arc<Mutex<Entry>>);

#[derive(Debug)]
struct Entry {
    file: Option<Arc<dyn DiskFile>>,
    was_used: bool,
}

/// The files that an eviction may close.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Candidates {
    /// All that only the cache keeps open.
    Idle,
    /// Idle files that were not used since the previous scan.
    NotRecentlyUsed,
}

impl Default for OpenFiles {
    fn default() -> Self {
        Self { token: Arc::default(), limit: AtomicUsize::new(usize::MAX), cache: Mutex::default() }
    }
}

impl OpenFiles {
    /// Sets the number of descriptors that files may use.
    pub fn set_limit(&self, limit: usize) {
        self.limit.store(limit, Ordering::Relaxed);
    }

    /// Number of open files, including those that only a response or a job keeps open.
    #[must_use]
    pub fn count(&self) -> usize {
        Arc::strong_count(&self.token) - 1
    }

    /// Returns `true` if no further file may be kept open for a response or a flush.
    #[must_use]
    pub fn is_scarce(&self) -> bool {
        self.count() >= self.limit() / 4 * 3
    }

    /// Closes some idle files if the limit is reached. Returns `false` if it is still reached; reads from the
    /// disk that can be postponed must then be.
    #[must_use]
    pub fn ensure_capacity(&self) -> bool {
        if self.count() >= self.limit() {
            // A postponed read opens nothing, so no other eviction may follow.
            self.evict(SCAN_MAX, SCAN_MAX, Candidates::Idle);
        }
        self.count() < self.limit()
    }

    /// Counts one file as open until the result is dropped.
    pub(super) fn register(&self) -> Arc<()> {
        Arc::clone(&self.token)
    }

    /// Adds a newly opened segment file to the cache, and closes idle files if too many are open.
    pub(crate) fn cache(&self, file: Arc<dyn DiskFile>) -> CachedFile {
        self.evict(self.count().saturating_sub(self.limit() / 2), SCAN_MAX, Candidates::NotRecentlyUsed);

        let entry = Arc::new(Mutex::new(Entry { file: Some(file), was_used: false }));
        let mut cache = lock(&self.cache);
        if cache.len() > 2 * self.count() + SCAN_MAX {
            // Segments that closed their own file leave dead entries.
            cache.retain(|entry| entry.strong_count() > 0);
        }
        cache.push_back(Arc::downgrade(&entry));
        CachedFile(entry)
    }

    /// Closes some idle files after the system has run out of descriptors. Returns `true` if there was one.
    pub(super) fn reclaim(&self) -> bool {
        // The first visit of a recently used entry only clears its flag, so each entry may need two visits.
        let cached = lock(&self.cache).len();
        self.evict(SCAN_MAX, 2 * cached, Candidates::NotRecentlyUsed) > 0
    }

    /// Closes up to `wanted` idle files among the next `scan_max` entries, and returns their number.
    fn evict(&self, wanted: usize, scan_max: usize, candidates: Candidates) -> usize {
        // Declared before the guard, so that the files are closed after the lock is released.
        let mut evicted = Vec::new();
        let mut cache = lock(&self.cache);

        let mut scanned = 0;
        while evicted.len() < wanted
            && scanned < scan_max
            && let Some(weak) = cache.pop_front()
        {
            let Some(entry) = weak.upgrade() else { continue };
            scanned += 1;

            let mut entry = lock(&entry);

            // If a reader still holds the file, dropping the cache's reference would not close it.
            let is_in_use = entry.file.as_ref().is_some_and(|file| Arc::strong_count(file) > 1);
            let was_used = std::mem::take(&mut entry.was_used);
            if is_in_use || (was_used && candidates == Candidates::NotRecentlyUsed) {
                cache.push_back(weak);
            } else {
                evicted.push(entry.file.take());
            }
        }
        evicted.len()
    }

    fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }
}

impl CachedFile {
    /// The file, or `None` if the cache has closed it.
    pub(crate) fn get(&self) -> Option<Arc<dyn DiskFile>> {
        let mut entry = lock(&self.0);
        entry.was_used = true;
        entry.file.clone()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::io::simulated::SimulatedDisk;
    use crate::io::{Disk, OpenMode};

    fn open(disk: &SimulatedDisk) -> CachedFile {
        disk.files().cache(disk.open(Path::new("/file"), OpenMode::Create).unwrap())
    }

    #[test]
    fn idle_files_are_closed_and_files_in_use_are_kept() {
        let disk = SimulatedDisk::new(0);
        disk.files().set_limit(8);
        let pinned = open(&disk);
        let busy = open(&disk);
        let idle = open(&disk);
        let _in_use = pinned.get().unwrap();
        let mut others = Vec::new();
        for _ in 0..100 {
            assert!(busy.get().is_some());
            others.push(open(&disk));
            assert_eq!(disk.files().count(), 4);
        }
        assert!(pinned.get().is_some());
        assert!(idle.get().is_none());
    }

    #[test]
    fn files_of_finished_reads_are_closed_for_next_read() {
        let disk = SimulatedDisk::new(0);
        disk.files().set_limit(100);
        let (cached, in_use): (Vec<_>, Vec<_>) = (0..100)
            .map(|_| {
                let cached = open(&disk);
                let file = cached.get();
                (cached, file)
            })
            .unzip();
        assert!(!disk.files().ensure_capacity());
        assert!(cached.iter().all(|it| it.get().is_some()));
        drop(in_use);
        assert!(disk.files().ensure_capacity());
    }

    #[test]
    fn idle_files_are_reclaimed_below_limit() {
        let disk = SimulatedDisk::new(0);
        let idle = open(&disk);
        assert!(disk.files().reclaim());
        assert!(idle.get().is_none());
        assert!(!disk.files().reclaim());
    }
}
