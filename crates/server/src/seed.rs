//! Seeds for the random number generators of the core.

use anyhow::Context;

/// Returns 64 random bits from the operating system, to seed one of the broker's generators.
pub(crate) fn random_seed() -> anyhow::Result<u64> {
    getrandom::u64().context("cannot get a random seed from the operating system")
}
