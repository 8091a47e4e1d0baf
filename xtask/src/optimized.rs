//! Builds and runs the long-running test programs, with optimization and overflow checks.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

/// The broker and the simulator. They are built together, so that their dependencies are built once.
pub const BROKERS: &[&str] = &["ottla", "ottla-sim"];

/// Builds `packages` with `features`, and returns the directory of their binaries. Errors: the build failed.
pub fn build(packages: &[&str], features: &[&str]) -> anyhow::Result<PathBuf> {
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let status = Command::new(cargo)
        .args(["build", "--quiet", "--profile", "checked"])
        .args(packages.iter().flat_map(|package| ["--package", *package]))
        .args(features.iter().flat_map(|feature| ["--features", *feature]))
        .current_dir(crate::root())
        .status()?;
    ensure!(status.success(), "failed to build {}", packages.join(" and "));
    Ok(target_dir().join("checked"))
}

/// Returns Cargo's target directory.
pub fn target_dir() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| crate::root().join("target"), PathBuf::from)
}

/// Builds `packages` and runs the binary of the last one. Errors: the build or the program failed.
pub fn run(packages: &[&str], features: &[&str], arguments: &[String]) -> anyhow::Result<()> {
    let program = packages.last().copied().unwrap_or_default();
    let path = build(packages, features)?.join(program);
    let status = Command::new(path).args(arguments).current_dir(crate::root()).status()?;
    ensure!(status.success(), "{program} failed");
    Ok(())
}

/// Builds the broker as users run it, into `target/release`. Errors: the build failed.
pub fn build_release() -> anyhow::Result<()> {
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let arguments = ["build", "--release", "--locked", "--package", "ottla"];
    let status = Command::new(cargo).args(arguments).current_dir(crate::root()).status()?;
    ensure!(status.success(), "the release build failed");
    Ok(())
}
