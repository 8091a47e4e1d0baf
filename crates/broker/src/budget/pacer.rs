//! A byte rate without bursts, which the shards of a broker share.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ottla_protocol::time::Monotonic;

/// The time until which earlier work has used up a rate. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pacer(Arc<Mutex<Monotonic>>);

impl Pacer {
    /// Charges work on `size` bytes that began at `started`, and returns the time at which the caller may
    /// continue. Callers thus continue in the order of their calls. `bytes_per_second` must not be 0.
    pub fn charge(&self, size: u64, bytes_per_second: u64, started: Monotonic) -> Monotonic {
        let cost = Duration::from_nanos(size.saturating_mul(1_000_000_000) / bytes_per_second);
        let mut used_until = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *used_until = started.max(*used_until) + cost;
        *used_until
    }
}
