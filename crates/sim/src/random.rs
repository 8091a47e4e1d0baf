//! The source of all randomness in a run: one seeded generator, and the generators split off from it.

/// The project's SplitMix64 generator, with the distributions that the simulator needs.
#[derive(Clone, Debug)]
pub struct Random(ottla_protocol::random::Random);

impl Random {
    /// Creates a generator. The seed is scrambled, so that consecutive seeds give unrelated sequences.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        let state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5851_f42d_4c95_7f2d;
        Self(ottla_protocol::random::Random::new(state))
    }

    /// Creates the generator that `name` has in the run `seed`.
    #[must_use]
    pub fn named(seed: u64, name: &str) -> Self {
        Self::new(Self::new(seed).next_u64() ^ u64::from(crc32c::crc32c(name.as_bytes())))
    }

    /// Splits off an independent generator: draws from one do not affect the other.
    #[must_use]
    pub const fn split(&mut self) -> Self {
        Self::new(self.next_u64())
    }

    /// Returns 64 random bits.
    pub const fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number in `low..high`, or `low` if that range is empty.
    pub const fn range(&mut self, low: u64, high: u64) -> u64 {
        if high <= low { low } else { low + self.next_u64() % (high - low) }
    }

    /// Returns an index below `count`, which must be at least 1.
    pub fn index(&mut self, count: usize) -> usize {
        self.range(0, count as u64) as usize
    }

    /// Returns `true` with a probability of `permille` in 1,000.
    pub const fn chance(&mut self, permille: u64) -> bool {
        self.next_u64() % 1000 < permille
    }
}
