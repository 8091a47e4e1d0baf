//! The key hash of the offset map: SipHash-2-4 with 128 bits of output.
//!
//! Kafka uses MD5, for which a client can construct two keys with the same hash, so that compaction drops the
//! record of one key in favor of the other. A per-process secret prevents that, and accidental collisions
//! take about 2^64 keys.
//!
//! Source: Aumasson and Bernstein, "SipHash: a fast short-input PRF".

use siphasher::sip128::{Hash128, SipHasher24};

/// The 128-bit SipHash key. It must come from a random source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashSecret(pub [u64; 2]);

/// Hashes a record key.
pub(super) fn hash(secret: HashSecret, key: &[u8]) -> [u64; 2] {
    let HashSecret([k0, k1]) = secret;
    let Hash128 { h1, h2 } = SipHasher24::new_with_keys(k0, k1).hash(key);
    [h1, h2]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test vectors of the reference implementation: the secret is the bytes 0 to 15, and the input counts up
    /// from 0.
    #[test]
    fn hash_matches_reference_vectors() {
        let secret = HashSecret([0x0706_0504_0302_0100, 0x0f0e_0d0c_0b0a_0908]);
        let hex = |length: u8| {
            let [first, second] = hash(secret, &(0..length).collect::<Vec<u8>>());
            format!("{:016x}{:016x}", first.swap_bytes(), second.swap_bytes())
        };
        assert_eq!(hex(0), "a3817f04ba25a8e66df67214c7550293");
        assert_eq!(hex(1), "da87c1d86b99af44347659119b22fc45");
    }

    #[test]
    fn hash_depends_on_every_byte_and_length() {
        let secret = HashSecret([1, 2]);
        let mut seen = std::collections::BTreeSet::new();
        for length in 0..40 {
            let mut key = vec![0; length];
            assert!(seen.insert(hash(secret, &key)));
            for at in 0..length {
                key[at] = 1;
                assert!(seen.insert(hash(secret, &key)));
                key[at] = 0;
            }
        }
    }
}
