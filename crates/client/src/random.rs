//! Randomness for jitter and load balancing. Not suitable for secrets.

use std::hash::{BuildHasher, RandomState};

use ottla_protocol::random;
use ottla_protocol::types::Uuid;

/// The shared seeded generator, extended with seeding from the operating system and with support for empty
/// ranges.
#[derive(Clone, Debug)]
pub(crate) struct Random(random::Random);

impl Random {
    /// Creates a generator seeded by the operating system, through the standard library's hash map keys.
    pub(crate) fn from_entropy() -> Self {
        Self(random::Random::new(RandomState::new().hash_one(0u64)))
    }

    /// Creates a deterministic generator.
    #[cfg(test)]
    pub(crate) fn seeded(seed: u64) -> Self {
        Self(random::Random::new(seed))
    }

    /// Returns a random UUID.
    pub(crate) fn uuid(&mut self) -> Uuid {
        self.0.uuid()
    }

    /// Returns a number in `0..bound`, or 0 if `bound` is 0. The bias is below 2^-32 for any bound used here.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        let wide = u128::from(self.0.next_u64()) * bound as u128;
        usize::try_from(wide >> 64).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn below_covers_range_and_excludes_bound() {
        let mut random = Random::seeded(7);
        let mut seen = [0u32; 5];
        for _ in 0..1_000 {
            seen[random.below(5)] += 1;
        }
        assert!(seen.iter().all(|&count| count > 100), "{seen:?}");
        assert_eq!(random.below(0), 0);
    }
}
