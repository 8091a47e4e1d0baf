//! The level of `kraft.version`. It is not part of the metadata image: the control plane sets it, and
//! ApiVersions reports it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI16, Ordering};

/// The level, shared between the control plane and the shards of a node.
#[derive(Clone, Debug, Default)]
pub struct KRaftLevel(Arc<AtomicI16>);

impl KRaftLevel {
    /// Returns the level in effect on this node: 0 with static voters.
    #[must_use]
    pub fn get(&self) -> i16 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, level: i16) {
        self.0.store(level, Ordering::Relaxed);
    }
}
