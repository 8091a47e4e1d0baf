//! A per-shard pool of reusable read buffers.

use std::cell::RefCell;

/// Maximum size of the cached buffers of one shard, and of all shards together, in bytes.
const SHARD_BYTES_MAX: usize = 8 << 20;
const BROKER_BYTES_MAX: usize = 24 << 20;

/// The pooled buffers of one shard. Each buffer is initialized over its whole length.
pub(crate) struct BufferPool {
    bytes_max: usize,
    free: RefCell<FreeList>,
}

#[derive(Default)]
struct FreeList {
    buffers: Vec<Vec<u8>>,
    bytes: usize,
}

impl BufferPool {
    /// Creates the pool of one of `shard_count` shards. All shards get the same limit, because connections
    /// are spread evenly.
    pub(crate) fn new(shard_count: u16) -> Self {
        let bytes_max = (BROKER_BYTES_MAX / usize::from(shard_count.max(1))).min(SHARD_BYTES_MAX);
        Self { bytes_max, free: RefCell::default() }
    }

    /// Returns a buffer of at least `size` bytes. A pooled buffer is reused only if it is less than four
    /// times as large.
    pub(crate) fn acquire(&self, size: usize) -> Vec<u8> {
        let mut free = self.free.borrow_mut();
        let fitting = free.buffers.iter().rposition(|buffer| (size..size * 4).contains(&buffer.len()));
        match fitting {
            Some(index) => {
                let buffer = free.buffers.swap_remove(index);
                free.bytes -= buffer.len();
                buffer
            }
            None => vec![0; size.next_multiple_of(4096)],
        }
    }

    /// Returns a buffer to the pool, or drops it if the pool is full.
    pub(crate) fn release(&self, buffer: Vec<u8>) {
        let mut free = self.free.borrow_mut();
        if !buffer.is_empty() && free.bytes + buffer.len() <= self.bytes_max {
            free.bytes += buffer.len();
            free.buffers.push(buffer);
        }
    }
}
