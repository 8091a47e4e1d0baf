//! Builds and runs the test programs. The long-running ones have optimization and overflow checks.

use std::env;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::ensure;

/// The broker and the simulator. They are built together, so that their dependencies are built once.
pub const BROKERS: &[&str] = &["ottla", "ottla-sim"];

/// Builds `packages` with `features`, and returns the directory of their binaries. Errors: the build failed.
pub fn build(packages: &[&str], features: &[&str]) -> anyhow::Result<PathBuf> {
    let status = cargo().args(build_arguments(packages, features)).status()?;
    ensure!(status.success(), "failed to build {}", packages.join(" and "));
    Ok(target_dir().join("checked"))
}

/// Starts to build [`BROKERS`] at the lowest priority, on the CPU time that other work leaves unused. A later
/// [`build`] waits for it, and reports its errors. Returns `None` if `nice` is missing.
pub fn build_in_background() -> Option<Child> {
    let mut command = Command::new("nice");
    command.args(["-n", "19"]).arg(cargo().get_program()).args(build_arguments(BROKERS, &[]));
    command.current_dir(crate::root()).stderr(Stdio::null()).spawn().ok()
}

fn build_arguments<'a>(packages: &[&'a str], features: &[&'a str]) -> Vec<&'a str> {
    let mut arguments = vec!["build", "--quiet", "--profile", "checked"];
    arguments.extend(packages.iter().flat_map(|package| ["--package", package]));
    arguments.extend(features.iter().flat_map(|feature| ["--features", feature]));
    arguments
}

/// Builds the binary `name` without optimization, and returns its path. Errors: the build failed.
pub fn build_debug(name: &str) -> anyhow::Result<PathBuf> {
    // The workspace and any example select the features of `cargo test --workspace`. With other features,
    // most dependencies would be compiled a second time.
    let arguments = ["build", "--quiet", "--workspace", "--example", "exactly_once", "--bin", name];
    ensure!(cargo().args(arguments).status()?.success(), "failed to build {name}");
    Ok(target_dir().join("debug").join(name))
}

/// Returns the command that runs Cargo in the root of the checkout.
pub fn cargo() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(crate::root());
    command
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
    let status = cargo().args(["build", "--release", "--locked", "--package", "ottla"]).status()?;
    ensure!(status.success(), "the release build failed");
    Ok(())
}
