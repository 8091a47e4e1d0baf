//! Seeds for the random number generators of the core.

use anyhow::Context;

/// Returns 64 random bits from the operating system, to seed one of the broker's generators.
pub(crate) fn random_seed() -> anyhow::Result<u64> {
    getrandom::u64().context("cannot get a random seed from the operating system")
}

/// Returns a seed for a generator of secrets. Errors: the operating system has no random source.
pub(crate) fn secret_seed() -> anyhow::Result<[u8; 32]> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).context("cannot get a random seed from the operating system")?;
    Ok(seed)
}
