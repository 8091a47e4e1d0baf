//! A per-shard pool of reusable read buffers.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};

/// Maximum size of the cached buffers of one shard, and of all shards together, in bytes.
const SHARD_BYTES_MAX: usize = 8 << 20;
const BROKER_BYTES_MAX: usize = 24 << 20;
/// Time after which a pool is emptied at its next use, so that steady traffic does not keep the buffers of
/// the largest burst. An idle pool keeps them.
const LIFETIME: Duration = Duration::from_secs(30);

/// The pooled buffers of one shard. Each buffer is initialized over its whole length.
pub(crate) struct BufferPool {
    bytes_max: usize,
    free: RefCell<FreeList>,
}

struct FreeList {
    /// The released buffers. Other shards may still hold batches in some of them, which are not reused yet.
    buffers: Vec<Bytes>,
    /// Sum of the lengths of `buffers`.
    bytes: usize,
    created_at: Instant,
}

impl Default for FreeList {
    fn default() -> Self {
        Self { buffers: Vec::new(), bytes: 0, created_at: Instant::now() }
    }
}

impl BufferPool {
    /// Creates the pool of one of `shard_count` shards. All shards get the same limit, because connections
    /// are spread evenly.
    pub(crate) fn new(shard_count: u16) -> Self {
        let bytes_max = (BROKER_BYTES_MAX / usize::from(shard_count.max(1))).min(SHARD_BYTES_MAX);
        Self { bytes_max, free: RefCell::default() }
    }

    /// Returns a buffer of at least `size` bytes. A pooled buffer is reused only if it is less than twice
    /// as large.
    pub(crate) fn acquire(&self, size: usize) -> BytesMut {
        let mut free = self.free.borrow_mut();
        let is_usable = |buffer: &Bytes| (size..size * 2).contains(&buffer.len()) && buffer.is_unique();
        match free.buffers.iter().rposition(is_usable) {
            Some(index) => {
                let buffer = free.buffers.swap_remove(index);
                free.bytes -= buffer.len();
                buffer.into()
            }
            None => BytesMut::zeroed(size.next_multiple_of(4096)),
        }
    }

    /// Returns a buffer to the pool, or drops it if the pool is full. It is reused once it is not shared.
    pub(crate) fn release(&self, buffer: impl Into<Bytes>) {
        let mut free = self.free.borrow_mut();
        let buffer = buffer.into();
        if free.created_at.elapsed() >= LIFETIME {
            *free = FreeList::default();
        }

        if !buffer.is_empty() && free.bytes + buffer.len() <= self.bytes_max {
            free.bytes += buffer.len();
            free.buffers.push(buffer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_of_an_old_burst_are_dropped() {
        let pool = BufferPool::new(1);
        [pool.acquire(8192), pool.acquire(8192)].into_iter().for_each(|buffer| pool.release(buffer));
        let mut free = pool.free.borrow_mut();
        free.created_at = free.created_at.checked_sub(LIFETIME).unwrap();
        drop(free);
        pool.release(pool.acquire(4096));
        assert_eq!(pool.free.borrow().bytes, 4096);
    }

    #[test]
    fn buffer_is_reused_only_after_its_last_part_is_dropped() {
        let pool = BufferPool::new(1);
        let buffer = pool.acquire(5000).freeze();
        let address = buffer.as_ptr();
        let part = buffer.slice(10..20);
        pool.release(buffer);
        assert_ne!(pool.acquire(5000).as_ptr(), address);
        drop(part);
        let reused = pool.acquire(5000);
        assert_eq!((reused.as_ptr(), reused.len()), (address, 8192));
    }
}
