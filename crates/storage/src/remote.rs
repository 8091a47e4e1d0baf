//! Tiered storage: copies of closed segments in an object store, in the layout of Aiven's plug-in.
//!
//! ```text
//! <prefix><topic>-<topic id>/<partition>/<start offset>-<segment id>.log            the segment's file
//!                                                                   .indexes        see [`manifest`]
//!                                                                   .rsm-manifest   written last
//!                                        <offset>.log-start                         see [`backup`]
//! <prefix>_ottla/                                                                   see [`backup`]
//! ```
//!
//! Everything here that takes a [`RemoteStorage`] blocks on the store, and runs as a job. The broker decides
//! what to copy and delete, and records it in the topic `__remote_log_metadata` ([`record`]).
//!
//! Source: KIP-405; Kafka `RemoteStorageManager`; docs/design/storage.md#tiered-storage.

pub mod backup;
mod cache;
mod cleanup;
pub mod manifest;
pub mod proof;
mod read;
pub mod record;
mod remote_log;
mod segment;
#[cfg(any(test, feature = "testing"))]
pub mod simulated;
mod store;
#[cfg(test)]
mod tests;
mod upload;
pub mod writers;

use std::sync::{Arc, Mutex};

use cache::Cache;
pub use cleanup::{ListedPartition, ListedSegment, MarkedStart};
pub use manifest::SegmentIndexes;
pub use read::{ReadAhead, RemoteRead, RemoteRecords, RemoteSearch};
pub use remote_log::{RemoteLog, RemoteRange};
pub use segment::{RemotePartition, RemoteSegment};
pub use store::{ObjectInfo, ObjectStore, RemoteError, RemoteErrorKind};
pub use upload::{SegmentUpload, UploadAttempts, UploadError};

/// Size in bytes of the ranges in which segments are downloaded and cached.
const BLOCK_SIZE: usize = 4 << 20;
/// Minimum number of blocks in the cache. A small cache has smaller blocks.
const BLOCK_COUNT_MIN: usize = 16;

/// A broker's object store, with its key prefix and the cache of its contents. All shards share it.
#[derive(Debug)]
pub struct RemoteStorage {
    store: Arc<dyn ObjectStore>,
    prefix: String,
    cache: Cache,
    block_size: u32,
    /// `None` until this broker may write.
    confirmed: Mutex<Option<writers::Confirmed>>,
}

impl RemoteStorage {
    /// Creates the storage of the keys that begin with `prefix`. `cache_size` is in bytes.
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>, prefix: &str, cache_size: usize) -> Self {
        let block_size = (cache_size / BLOCK_COUNT_MIN).clamp(1, BLOCK_SIZE) as u32;
        Self {
            store,
            prefix: prefix.to_owned(),
            cache: Cache::new(cache_size),
            block_size,
            confirmed: Mutex::default(),
        }
    }

    /// Returns the object store.
    #[must_use]
    pub fn store(&self) -> &dyn ObjectStore {
        &*self.store
    }

    /// Returns the prefix of all keys.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the number of bytes in the cache.
    #[must_use]
    pub fn cached_size(&self) -> usize {
        self.cache.size()
    }

    /// Evicts everything from the cache that was not used since the previous call.
    pub fn evict_idle(&self) {
        self.cache.evict_idle();
    }
}
