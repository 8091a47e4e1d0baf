//! `cargo xtask docs`: generates the reference pages from tables in the code, and the README's chart. Tests
//! check that they are up to date.

use std::process::Command;

use anyhow::{Context, ensure};

use crate::{chart, root};

/// Writes the pages. Errors: the generator failed.
pub fn run() -> anyhow::Result<()> {
    chart::write()?;
    for (package, example) in [("ottla-broker", "reference_docs"), ("ottla-monitor", "metrics_reference")] {
        let mut command = Command::new("cargo");
        command.args(["run", "--quiet", "-p", package, "--example", example]);
        let status = command.current_dir(root()).status().context("cannot run cargo")?;
        ensure!(status.success(), "failed to write the reference pages");
    }
    Ok(())
}
