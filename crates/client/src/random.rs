//! A small source of randomness for jitter and for spreading load. Not for secrets.

use std::hash::{BuildHasher, RandomState};

use ottla_protocol::random;

/// The shared seeded generator, extended with seeding from the operating system and with support for empty ranges.
#[derive(Clone, Debug)]
pub(crate) struct Random(random::Random);

impl Random {
    /// Seeded by the operating system, through the seed that the standard library draws for its hash maps.
    pub(crate) fn from_entropy() -> Self {
        Self(random::Random::new(RandomState::new().hash_one(0u64)))
    }

    /// The same seed gives the same draws.
    #[cfg(test)]
    pub(crate) fn seeded(seed: u64) -> Self {
        Self(random::Random::new(seed))
    }

    /// A number in `0..bound`; 0 if `bound` is 0. The bias of the multiplication is below 2^-32 for any bound used here.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        let wide = u128::from(self.0.next_u64()) * bound as u128;
        usize::try_from(wide >> 64).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_below_a_bound_reach_every_value_and_never_the_bound() {
        let mut random = Random::seeded(7);
        let mut seen = [0u32; 5];
        for _ in 0..1_000 {
            seen[random.below(5)] += 1;
        }
        assert!(seen.iter().all(|&count| count > 100), "{seen:?}");
        assert_eq!(random.below(0), 0);
    }
}
