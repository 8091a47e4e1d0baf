//! Python virtual environments in the download cache.

use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// Installs `requirements` into the virtual environment `name`, unless it is up to date. Returns the
/// environment's `bin` directory.
///
/// Errors: Python is missing, or the installation failed.
pub fn install(name: &str, requirements: &Path) -> anyhow::Result<PathBuf> {
    let venv = path::absolute(crate::cache_dir().join(name))?;
    let pinned = fs::read(requirements).with_context(|| format!("cannot read {}", requirements.display()))?;

    // The copy of the requirements is written last, so it marks an installation that is complete and current.
    let installed = venv.join("requirements.txt");
    if !fs::read(&installed).is_ok_and(|installed| installed == pinned) {
        // Debian ships the part of `venv` that installs pip as a separate package.
        let check = Command::new("python3").args(["-c", "import ensurepip"]).stderr(Stdio::null()).status();
        ensure!(
            check.is_ok_and(|status| status.success()),
            "Python 3 with venv is missing: install it, on Debian or Ubuntu with `apt-get install python3-venv`"
        );

        let status = Command::new("python3").args(["-m", "venv", "--clear"]).arg(&venv).status();
        ensure!(status.context("cannot run python3")?.success(), "cannot create {}", venv.display());

        let status = Command::new(venv.join("bin/pip"))
            .args(["install", "--quiet", "--no-compile", "--disable-pip-version-check", "--requirement"])
            .arg(requirements)
            .status();
        ensure!(status.context("cannot run pip")?.success(), "cannot install {}", requirements.display());
        fs::write(installed, pinned)?;
    }

    Ok(venv.join("bin"))
}
