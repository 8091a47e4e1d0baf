//! The latency of the log directories, which the shell measures and the monitor reads.
//!
//! Only the first operations of each sample are timed. Any other costs one load of a shared counter, so the
//! shards of a busy broker neither read the clock nor contend for a lock.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use ottla_broker::metrics::Histogram;

/// Maximum number of operations that one timer measures in each sample.
const TIMED_COUNT_MAX: u32 = 256;

/// The timers of one log directory.
#[derive(Debug, Default)]
pub struct DiskTimers {
    /// The absolute path, by which the shards and the other metrics name the directory too.
    pub path: PathBuf,
    /// Reads that may wait for the device.
    pub read: DiskTimer,
    /// Writes, which usually reach only the page cache.
    pub write: DiskTimer,
    /// Syncs of single files.
    pub sync: DiskTimer,
}

/// The durations of one kind of operation.
#[derive(Debug, Default)]
pub struct DiskTimer {
    /// Number of operations that were timed in the current sample.
    timed_count: AtomicU32,
    durations: Mutex<Histogram>,
}

impl DiskTimer {
    /// Runs `operation`, and records its duration unless the sample is complete.
    #[inline]
    pub fn time<T>(&self, operation: impl FnOnce() -> T) -> T {
        if self.timed_count.load(Ordering::Relaxed) >= TIMED_COUNT_MAX {
            return operation();
        }
        self.timed_count.fetch_add(1, Ordering::Relaxed);

        let started = Instant::now();
        let result = operation();
        let duration = started.elapsed();
        self.durations.lock().unwrap_or_else(PoisonError::into_inner).record(duration);
        result
    }

    pub(crate) fn start_sample(&self) {
        self.timed_count.store(0, Ordering::Relaxed);
    }

    /// Returns all measurements since the start of the node.
    pub(crate) fn durations(&self) -> Histogram {
        self.durations.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
