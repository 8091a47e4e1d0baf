//! `cargo xtask build`: compiles the Rust tests, the simulator and the broker of `compat`.
//!
//! Cargo locks the build directory while it compiles. After this task, the tests and the simulator can run at
//! the same time without waiting for each other's builds.

use anyhow::ensure;

use crate::optimized::{self, Build};

/// Builds the tests, [`Build::BROKER`] and [`Build::SIMULATOR`]. Errors: a build failed.
pub fn run() -> anyhow::Result<()> {
    // The packages and features of `cargo xtask test`.
    let tests = ["test", "--no-run", "--workspace", "--features", "ottla-replication/planted-bugs"];
    ensure!(optimized::cargo().args(tests).status()?.success(), "failed to build the tests");

    Build::BROKER.build()?;
    Build::SIMULATOR.build()?;
    Ok(())
}
