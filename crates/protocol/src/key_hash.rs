//! The hash with which Kafka maps keys to partitions, and the one with which Ottla compares keys.

/// Returns a hash that stands for `key` in memory. It is never stored.
#[must_use]
pub fn fingerprint(key: &[u8]) -> u64 {
    twox_hash::XxHash3_64::oneshot(key)
}

/// Computes Kafka's key hash (`Utils.murmur2`): 32-bit MurmurHash2 with seed 0x9747b28c.
///
/// All clients that use it map equal keys to the same partition.
#[must_use]
pub fn murmur2(data: &[u8]) -> i32 {
    const SEED: u32 = 0x9747_b28c;
    const M: u32 = 0x5bd1_e995;

    // Java hashes the length as an int. A longer key would not fit in a record.
    let mut hash = SEED ^ data.len() as u32;

    let (words, tail) = data.as_chunks::<4>();
    for &word in words {
        let mut k = u32::from_le_bytes(word).wrapping_mul(M);
        k ^= k >> 24;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }

    if !tail.is_empty() {
        let mut last = [0u8; 4];
        last[..tail.len()].copy_from_slice(tail);
        hash = (hash ^ u32::from_le_bytes(last)).wrapping_mul(M);
    }

    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    (hash ^ (hash >> 15)) as i32
}

/// Returns the partition that Kafka's default partitioner selects for `key` among `partition_count`
/// partitions.
///
/// Panics if `partition_count` is not positive.
#[must_use]
pub fn partition_for_key(key: &[u8], partition_count: i32) -> i32 {
    assert!(partition_count > 0, "a topic has at least one partition");
    (murmur2(key) & i32::MAX) % partition_count
}
