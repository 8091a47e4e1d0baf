//! The progress of a thread on the real file system, from which a watchdog distinguishes a long job from one
//! that hangs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    static CURRENT: DiskProgress = DiskProgress(Arc::default());
}

/// The number of a watchdog's checks since one thread last completed a call that opens, reads, writes, syncs,
/// renames or removes a file. Handles are equal if they belong to the same thread.
#[derive(Clone, Debug)]
pub struct DiskProgress(Arc<AtomicU64>);

impl DiskProgress {
    /// Returns the progress of the calling thread.
    #[must_use]
    pub fn of_current_thread() -> Self {
        CURRENT.with(Self::clone)
    }

    /// Restarts the count.
    pub fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Counts a check, and returns the count.
    #[must_use]
    pub fn tick(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Records that the calling thread has completed a call.
    pub(super) fn report() {
        // A thread that is exiting has no progress to report.
        let _ = CURRENT.try_with(Self::reset);
    }
}

impl PartialEq for DiskProgress {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
