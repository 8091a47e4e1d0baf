//! Tests of the cache and of reading ahead.

use std::sync::Barrier;
use std::sync::atomic::{AtomicU32, Ordering};

use super::super::cache::{Key, Value};
use super::*;

const ID: Uuid = Uuid::from_u128(1 << 64);

/// Requests a block of 1000 bytes, and returns `true` if it was cached.
fn is_hit(cache: &Cache, block: u32) -> bool {
    cache.get(Key::Block(ID, block), false, || Ok(Value::Block(vec![0; 1000].into()))).unwrap().1
}

#[test]
fn least_recently_used_block_is_evicted_at_capacity() {
    let cache = Cache::new(4000);
    for (block, expected) in
        [(0, false), (1, false), (2, false), (0, true), (3, false), (0, true), (1, false)]
    {
        assert_eq!(is_hit(&cache, block), expected, "block {block}");
        assert!(cache.size() <= 4000);
    }
}

#[test]
fn blocks_are_evicted_after_one_idle_period() {
    let cache = Cache::new(4000);
    assert_eq!([0, 1].map(|block| is_hit(&cache, block)), [false; 2]);
    cache.evict_idle();
    assert!(is_hit(&cache, 0));
    cache.evict_idle();
    assert_eq!([0, 1].map(|block| is_hit(&cache, block)), [true, false]);
}

// Only real threads can wait for each other's download.
#[allow(clippy::disallowed_methods)]
#[test]
fn concurrent_readers_share_one_download() {
    let cache = Cache::new(4000);
    let barrier = Barrier::new(4);
    let readers = AtomicU32::new(0);
    let downloads = AtomicU32::new(0);
    let download = || {
        downloads.fetch_add(1, Ordering::SeqCst);
        while readers.load(Ordering::SeqCst) < 4 {
            std::thread::yield_now();
        }
        // Other keys stay available during a download.
        is_hit(&cache, 1);
        Ok(Value::Block(vec![0; 10].into()))
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                barrier.wait();
                readers.fetch_add(1, Ordering::SeqCst);
                cache.get(Key::Block(ID, 0), false, download).unwrap();
            });
        }
    });
    assert_eq!(downloads.into_inner(), 1);
}

#[test]
fn failure_of_store_is_not_cached() {
    let mut log = Tiered::with_three_segments().offload();
    log.store.set_faults(&[StoreFault::Throttle], 100);
    assert_eq!(log.read(0..14, 1).unwrap_err().kind, RemoteErrorKind::Unavailable);
    log.store.set_faults(&[], 0);
    assert!(log.read(0..14, 1).is_ok());
}

#[test]
fn sequential_reader_finds_next_segments_in_cache() {
    let mut log = Tiered::with_three_segments().offload();
    let (_, first) = log.job(0..14, 1).run().unwrap();
    assert_eq!(first.len(), 1, "a reader that misses the cache gets one block");
    assert_eq!(log.job(2..14, 1).run().unwrap().1.len(), 1, "a reserved block is not reserved again");
    drop(first);
    let (_, ahead) = log.job(2..14, 1).run().unwrap();
    assert_eq!(ahead.len(), 2, "dropping a job ends its reservation");
    ahead.into_iter().for_each(ReadAhead::run);
    let count = log.store.read_count();
    (4..12).for_each(|offset| drop(log.read(offset..14, 1).unwrap()));
    assert_eq!(log.store.read_count(), count);
}

#[test]
fn unread_blocks_take_at_most_half_of_cache() {
    let cache = Cache::new(4000);
    let begin = |block| cache.begin_read_ahead(Key::Block(ID, block), 1000);
    assert_eq!([0, 1, 2].map(begin), [true, true, false]);
    assert!(is_hit(&cache, 0) && begin(2));
}
