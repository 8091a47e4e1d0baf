//! Partitioners: by key hash for keyed records, and sticky for records without a key.

pub use ottla_protocol::key_hash::{murmur2, partition_for_key};

use crate::random::Random;

/// The partitioner for records without a key. It uses one partition for `batch_size` bytes and then switches
/// to another at random, because a few large batches cost less than many small ones. Source: KIP-480,
/// KIP-794.
#[derive(Debug)]
pub(crate) struct StickyPartitioner {
    batch_size: usize,
    current: Option<i32>,
    /// Bytes that were assigned to `current` since it was chosen.
    bytes: usize,
    random: Random,
}

impl StickyPartitioner {
    pub(crate) fn new(batch_size: usize, random: Random) -> Self {
        Self { batch_size, current: None, bytes: 0, random }
    }

    /// Returns the partition for a record of `size` bytes. `available` lists the partitions that have a
    /// leader, in ascending order. Returns `None` if it is empty.
    pub(crate) fn next(&mut self, available: &[i32], size: usize) -> Option<i32> {
        let usable = self.current.filter(|current| available.binary_search(current).is_ok());
        let partition = match usable {
            Some(current) if self.bytes < self.batch_size => current,
            previous => {
                let partition = self.draw(available, previous)?;
                self.bytes = 0;
                partition
            }
        };

        self.current = Some(partition);
        self.bytes = self.bytes.saturating_add(size);
        Some(partition)
    }

    /// Picks a random available partition other than `previous`, unless there is no other.
    fn draw(&mut self, available: &[i32], previous: Option<i32>) -> Option<i32> {
        let other_count = available.iter().filter(|&&partition| Some(partition) != previous).count();
        if other_count == 0 {
            return available.first().copied();
        }

        let chosen = self.random.below(other_count);
        available.iter().copied().filter(|&partition| Some(partition) != previous).nth(chosen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Printed by `org.apache.kafka.common.utils.Utils` of kafka-clients 4.3.1: `murmur2(key)` and
    /// `toPositive(murmur2(key)) % 12` of the key's UTF-8 bytes.
    const JAVA: &[(&str, i32, i32)] = &[
        ("", 275_646_681, 9),
        ("a", -1_563_381_124, 4),
        ("ab", 316_155_434, 2),
        ("abc", 479_470_107, 3),
        ("abcd", -1_323_649_548, 8),
        ("21", -973_932_308, 0),
        ("foobar", -790_332_482, 6),
        ("a-little-bit-long-string", -985_981_536, 8),
        ("a-little-bit-longer-string", -1_486_304_829, 11),
        ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971, 5),
        ("key-0", 29_210_041, 1),
        ("key-1", 193_331_640, 0),
        ("Ottla", 699_050_325, 9),
        ("ü€😀", -1_727_201_672, 0),
    ];

    #[test]
    fn key_hashes_match_java_client() {
        for &(key, hash, partition) in JAVA {
            assert_eq!(murmur2(key.as_bytes()), hash, "{key}");
            assert_eq!(partition_for_key(key.as_bytes(), 12), partition, "{key}");
        }
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(murmur2(&all), -1_948_347_274);
    }

    #[test]
    fn sticky_partition_switches_after_batch_size_bytes() {
        let mut sticky = StickyPartitioner::new(100, Random::seeded(1));
        let partitions: Vec<i32> = (0..8).map(|_| sticky.next(&[0, 1, 2], 50).unwrap()).collect();
        for pair in partitions.chunks(2) {
            assert_eq!(pair[0], pair[1]);
        }
        for (before, after) in partitions.chunks(2).zip(partitions.chunks(2).skip(1)) {
            assert_ne!(before[0], after[0]);
        }
    }

    #[test]
    fn sticky_partition_switches_when_leader_is_lost() {
        let mut sticky = StickyPartitioner::new(1_000, Random::seeded(1));
        let first = sticky.next(&[0, 1], 1).unwrap();
        let other = 1 - first;
        assert_eq!(sticky.next(&[other], 1), Some(other));
        assert_eq!(sticky.next(&[], 1), None);
    }

    #[test]
    fn single_available_partition_is_always_chosen() {
        let mut sticky = StickyPartitioner::new(10, Random::seeded(1));
        for _ in 0..5 {
            assert_eq!(sticky.next(&[3], 100), Some(3));
        }
    }
}
