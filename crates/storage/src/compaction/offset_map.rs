//! The offset map: the latest offset of each key, in a fixed amount of memory.
//!
//! ```text
//! slot:  u64 hash | u64 hash | i64 offset + 1        24 bytes; all zero is empty; linear probing
//! ```
//!
//! As in Kafka, the map stores a 16-byte hash ([`super::key_hash`]) instead of each key. The memory per key,
//! and hence the progress of a round, is therefore independent of key sizes.
//!
//! Source: Kafka `SkimpyOffsetMap`.

use ottla_protocol::types::Offset;

use super::key_hash::{HashSecret, hash};

/// Size of a slot in bytes. It equals Kafka's, so the same memory holds the same number of keys.
const SLOT_SIZE: u64 = 24;

type Slot = [u64; 3];

/// The map is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full;

/// Hash table from keys to their latest offsets.
#[derive(Debug)]
pub(crate) struct OffsetMap {
    secret: HashSecret,
    /// Invariant: at least one slot is always empty.
    slots: Vec<Slot>,
    keys: u64,
    keys_max: u64,
    /// Highest offset that has been mapped, or -1.
    latest: Offset,
}

impl OffsetMap {
    /// Creates an empty map of at most `size_max` bytes, which is full at `load_factor`. `keys` is an
    /// estimated upper bound of the number of keys; a small value reduces the allocation.
    pub(crate) fn new(secret: HashSecret, size_max: u64, load_factor: f64, keys: u64) -> Self {
        let slots_max = (size_max / SLOT_SIZE).max(2);
        let keys_max = ((slots_max as f64 * load_factor) as u64).clamp(1, slots_max - 1);

        // Two slots per key keep probing fast, and pages that are never written use no memory.
        let slots = keys.saturating_mul(2).clamp(2, slots_max);
        let slots = usize::try_from(slots).unwrap_or(usize::MAX);
        Self { secret, slots: vec![[0; 3]; slots], keys: 0, keys_max, latest: Offset(-1) }
    }

    /// Records that the latest offset of `key` is `offset`. Errors: the map is full, and is left unchanged.
    pub(crate) fn put(&mut self, key: &[u8], offset: Offset) -> Result<(), Full> {
        // Like Kafka, fail even if the key is already present.
        if self.keys >= self.keys_max {
            return Err(Full);
        }

        let hash = hash(self.secret, key);
        let at = self.find(hash);
        if self.slots[at][2] == 0 {
            // One slot must stay empty, or `find` would never end for a key that is not in the map.
            if self.keys + 1 == self.slots.len() as u64 {
                return Err(Full);
            }
            self.keys += 1;
        }

        self.slots[at] = [hash[0], hash[1], offset.0 as u64 + 1];
        self.latest = offset;
        Ok(())
    }

    /// Returns the latest offset of `key`, if it is in the map.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Offset> {
        let [_, _, value] = self.slots[self.find(hash(self.secret, key))];
        (value > 0).then(|| Offset(value as i64 - 1))
    }

    /// Records that everything up to `offset` has been mapped.
    pub(crate) fn set_latest(&mut self, offset: Offset) {
        self.latest = offset;
    }

    /// Returns the highest offset that has been mapped, or -1.
    pub(crate) const fn latest(&self) -> Offset {
        self.latest
    }

    /// Returns the number of keys.
    pub(crate) const fn len(&self) -> u64 {
        self.keys
    }

    /// Returns the slot that holds `hash`, or the empty slot for inserting it.
    fn find(&self, hash: [u64; 2]) -> usize {
        let count = self.slots.len();
        debug_assert!(self.keys < count as u64, "the map has no empty slot");

        // The multiplication scales the hash to `0..count` without a division.
        let mut at = ((u128::from(hash[0]) * count as u128) >> 64) as usize;
        loop {
            let slot = &self.slots[at];
            if slot[2] == 0 || slot[..2] == hash {
                return at;
            }
            at = if at + 1 == count { 0 } else { at + 1 };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const SECRET: HashSecret = HashSecret([7, 11]);

    #[test]
    fn map_returns_latest_offset_of_each_key() {
        let mut map = OffsetMap::new(SECRET, 1 << 20, 0.9, 1000);
        let mut model = BTreeMap::new();
        for offset in 0..1000 {
            let key = (offset * 7919 % 331_i64).to_string();
            map.put(key.as_bytes(), Offset(offset)).unwrap();
            model.insert(key, offset);
        }
        assert_eq!((map.len(), map.latest()), (331, Offset(999)));
        for (key, offset) in &model {
            assert_eq!(map.get(key.as_bytes()), Some(Offset(*offset)));
        }
        assert_eq!(map.get(b"another"), None);
        assert_eq!(map.get(b""), None);
        map.set_latest(Offset(1234));
        assert_eq!(map.latest(), Offset(1234));
    }

    #[test]
    fn full_map_rejects_every_put() {
        for (size_max, load_factor, keys_max) in [(24 * 100, 0.5, 50), (24 * 100, 1.0, 99), (0, 0.5, 1)] {
            let mut map = OffsetMap::new(SECRET, size_max, load_factor, u64::MAX);
            for key in 0..keys_max {
                assert_eq!(map.put(&[key], Offset(i64::from(key))), Ok(()));
            }
            assert_eq!(map.put(b"one more", Offset(500)), Err(Full));
            assert_eq!(map.put(&[0], Offset(500)), Err(Full), "as in Kafka, not even a key that is there");
            assert_eq!(map.get(&[0]), Some(Offset(0)));
            assert_eq!((map.len(), map.latest()), (u64::from(keys_max), Offset(i64::from(keys_max) - 1)));
        }
    }
}
