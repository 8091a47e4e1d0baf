//! Thread-local slots for the state of a codec, whose creation costs as much as decoding a small batch.
//!
//! A value is taken out while it is in use, so two streams on one thread never share it.

use std::cell::Cell;
use std::thread::LocalKey;

/// Takes the cached value. While a thread is exiting, its cache is empty and stores nothing.
pub(super) fn take<T>(slot: &'static LocalKey<Cell<Option<T>>>) -> Option<T> {
    slot.try_with(Cell::take).ok().flatten()
}

/// Caches a value for the thread's next stream.
pub(super) fn keep<T>(slot: &'static LocalKey<Cell<Option<T>>>, value: T) {
    let _ = slot.try_with(|cached| cached.set(Some(value)));
}
