//! `cargo xtask docs`: generates the reference pages from tables in the code, and the README's chart. Tests
//! check that they are up to date.

use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use crate::{chart, root};

/// The index of the commands.
pub const COMMANDS_PAGE: &str = "docs/reference/commands.md";

/// Writes the pages. Errors: the generator failed.
pub fn run() -> anyhow::Result<()> {
    chart::write()?;
    for (package, example) in [("ottla-broker", "reference_docs"), ("ottla-monitor", "metrics_reference")] {
        let mut command = Command::new("cargo");
        command.args(["run", "--quiet", "-p", package, "--example", example]);
        let status = command.current_dir(root()).status().context("cannot run cargo")?;
        ensure!(status.success(), "failed to write the reference pages");
    }

    // The command line is defined in the binary, so the binary prints its reference.
    let mut command = Command::new("cargo");
    command.args(["run", "--quiet", "--bin", "ottla", "--", "reference"]).stderr(Stdio::inherit());
    let output = command.current_dir(root()).output().context("cannot run cargo")?;
    ensure!(output.status.success(), "failed to generate {COMMANDS_PAGE}");
    std::fs::write(root().join(COMMANDS_PAGE), output.stdout)?;
    println!("{COMMANDS_PAGE}");
    Ok(())
}
