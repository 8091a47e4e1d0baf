//! Read buffers that connections hand back, for the next one that needs one.

use std::cell::RefCell;

/// Maximum size of the cached buffers of one shard, and of all shards together, in bytes.
const SHARD_BYTES_MAX: usize = 8 << 20;
const BROKER_BYTES_MAX: usize = 24 << 20;

/// Initialised buffers by size. Every buffer's length is its capacity in use: no part of it is uninitialised.
pub(super) struct Buffers {
    bytes_max: usize,
    kept: RefCell<Kept>,
}

#[derive(Default)]
struct Kept {
    buffers: Vec<Vec<u8>>,
    bytes: usize,
}

impl Buffers {
    /// The cache of one of `shard_count` shards. Each has an equal part, because connections are spread evenly.
    pub(super) fn new(shard_count: u16) -> Self {
        let bytes_max = (BROKER_BYTES_MAX / usize::from(shard_count.max(1))).min(SHARD_BYTES_MAX);
        Self { bytes_max, kept: RefCell::default() }
    }

    /// A buffer of at least `size` bytes and less than four times that.
    pub(super) fn take(&self, size: usize) -> Vec<u8> {
        let mut kept = self.kept.borrow_mut();
        let fitting = kept.buffers.iter().rposition(|buffer| (size..size * 4).contains(&buffer.len()));
        match fitting {
            Some(index) => {
                let buffer = kept.buffers.swap_remove(index);
                kept.bytes -= buffer.len();
                buffer
            }
            None => vec![0; size.next_multiple_of(4096)],
        }
    }

    /// Takes a buffer back.
    pub(super) fn give(&self, buffer: Vec<u8>) {
        let mut kept = self.kept.borrow_mut();
        if !buffer.is_empty() && kept.bytes + buffer.len() <= self.bytes_max {
            kept.bytes += buffer.len();
            kept.buffers.push(buffer);
        }
    }
}
