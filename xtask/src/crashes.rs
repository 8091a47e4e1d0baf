//! `cargo xtask crashes`: crashes logs on a simulated disk at every operation of random workloads.
//!
//! The storage crate's crash tests define the guarantees and check them. This task runs those tests with
//! optimization and overflow checks, for the given number of crashes.

use anyhow::ensure;

/// Options of `cargo xtask crashes`.
#[derive(clap::Args)]
pub struct Options {
    /// Number of crashes.
    #[arg(long, default_value = "1000000")]
    count: u64,
    /// Seed of the first workload. A failure prints the seed that caused it.
    #[arg(long, default_value = "0")]
    seed: u64,
}

/// Runs the workloads. Errors: a crash lost flushed data or left an unusable log.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let status = crate::optimized::cargo()
        .args(["test", "--quiet", "--profile", "checked", "--package", "ottla-storage", "--lib"])
        .args(["random_workloads_survive_every_crash", "--", "--nocapture"])
        .env("OTTLA_CRASHES", options.count.to_string())
        .env("OTTLA_CRASH_SEED", options.seed.to_string())
        .status()?;
    ensure!(status.success(), "a crash lost flushed data or left an unusable log");
    Ok(())
}
