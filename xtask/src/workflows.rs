//! `cargo xtask workflows`: lints GitHub's workflows, and the scripts in `.ci/` that they run.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

use crate::{conda, root};

/// Runs actionlint and ShellCheck. Errors: one of them cannot be installed, or has found a problem.
pub fn run() -> anyhow::Result<()> {
    let shellcheck = conda::install("shellcheck", "0.11.0")?;
    let mut actionlint = Command::new(conda::install("actionlint", "1.7.12")?);
    // Without file names, actionlint works only in a Git repository.
    actionlint.arg("-shellcheck").arg(&shellcheck).args(files(".github/workflows")?);
    ensure!(actionlint.current_dir(root()).status()?.success(), "actionlint has found problems");
    ensure!(
        Command::new(shellcheck).args(files(".ci")?).status()?.success(),
        "ShellCheck has found problems"
    );
    Ok(())
}

fn files(dir: &str) -> anyhow::Result<Vec<PathBuf>> {
    fs::read_dir(root().join(dir))?.map(|entry| Ok(entry?.path())).collect()
}
