//! The simulation's only source of randomness.

/// Wrapper around the shared seeded generator that adds sampling helpers.
#[derive(Clone, Debug)]
pub struct Random(ottla_protocol::random::Random);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(ottla_protocol::random::Random::new(seed.wrapping_mul(0x2545_f491_4f6c_dd1d)))
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number in `low..high`.
    pub fn range(&mut self, low: u64, high: u64) -> u64 {
        low + self.next_u64() % (high - low)
    }

    pub fn index(&mut self, count: usize) -> usize {
        self.range(0, count as u64) as usize
    }

    /// Returns `true` with a probability of `per_mille` / 1000.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.range(0, 1000) < per_mille
    }

    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.index(items.len())]
    }
}
