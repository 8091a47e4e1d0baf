//! Programs that look for bugs by running long: built with optimisation and overflow checks.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

/// The broker, and the simulation of it: built in one go, so that what is below them is built once.
pub const BROKERS: &[&str] = &["ottla", "ottla-sim"];

/// Builds packages, each with one program of its name, with these features, and says in which folder those are.
pub fn build(packages: &[&str], features: &[&str]) -> anyhow::Result<PathBuf> {
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let status = Command::new(cargo)
        .args(["build", "--quiet", "--profile", "checked"])
        .args(packages.iter().flat_map(|package| ["--package", *package]))
        .args(features.iter().flat_map(|feature| ["--features", *feature]))
        .current_dir(crate::root())
        .status()?;
    ensure!(status.success(), "{} cannot be built", packages.join(" and "));
    let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| crate::root().join("target"), PathBuf::from);
    Ok(target.join("checked"))
}

/// Builds packages, and runs the program of the last one. Errors: they cannot be built, or it fails.
pub fn run(packages: &[&str], features: &[&str], arguments: &[String]) -> anyhow::Result<()> {
    let program = packages.last().copied().unwrap_or_default();
    let path = build(packages, features)?.join(program);
    let status = Command::new(path).args(arguments).current_dir(crate::root()).status()?;
    ensure!(status.success(), "{program} has found something");
    Ok(())
}

/// Builds the broker as users run it, into `target/release`. Errors: the build failed.
pub fn build_release() -> anyhow::Result<()> {
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let arguments = ["build", "--release", "--package", "ottla"];
    let status = Command::new(cargo).args(arguments).current_dir(crate::root()).status()?;
    ensure!(status.success(), "the release build failed");
    Ok(())
}
