//! Marks on rare branches. The simulator counts them, and aims faults at the moments after them.
//!
//! A build without debug assertions has no marks. Like the planted bugs, they belong to the thread that runs
//! the simulated cluster, and no decision of the core depends on them.

use std::cell::RefCell;

thread_local! {
    /// The marks since the last [`take`], or `None` if this thread has never called it.
    static REACHED: RefCell<Option<Vec<&'static str>>> = const { RefCell::new(None) };
}

/// Records that the branch `name` was reached. The name must be a literal, so that the simulator finds it in
/// the source.
#[inline]
pub fn reach(name: &'static str) {
    if cfg!(debug_assertions) {
        REACHED.with_borrow_mut(|reached| reached.iter_mut().for_each(|names| names.push(name)));
    }
}

/// Returns the marks that this thread has reached since the previous call. The first call starts the
/// recording.
#[must_use]
pub fn take() -> Vec<&'static str> {
    REACHED.replace(Some(Vec::new())).unwrap_or_default()
}
