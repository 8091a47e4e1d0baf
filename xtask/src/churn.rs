//! `cargo xtask churn`: runs seeds of groups whose members, topics and coordinator keep changing.
//!
//! The coordinator crate's test `churn` defines the properties and checks them. This task runs that test with
//! optimization and overflow checks.

use anyhow::ensure;

/// Options of `cargo xtask churn`.
#[derive(clap::Args)]
pub struct Options {
    /// One seed, or a range. A failure prints its seed and its trace.
    #[arg(long, default_value = "0..100000")]
    seeds: String,
}

/// Runs the seeds. Errors: a group violated a property.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let status = crate::optimized::cargo()
        .args(["test", "--quiet", "--profile", "checked", "--package", "ottla-coordinator"])
        .args(["--test", "coordinator", "group::churn", "--", "--nocapture"])
        .env("OTTLA_GROUP_SEEDS", &options.seeds)
        .status()?;
    ensure!(status.success(), "a group violated a property");
    Ok(())
}
