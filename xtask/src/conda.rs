//! Programs from conda-forge, installed into the download cache with micromamba.

use std::fs::{self, File};
use std::io;
use std::path::{self, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

/// Installs `program` in exactly this version, unless the cache has it, and returns its path. The package
/// must have the program's name.
///
/// Errors: micromamba is missing, or the installation failed.
pub fn install(program: &str, version: &str) -> anyhow::Result<PathBuf> {
    let cache = path::absolute(crate::cache_dir())?;
    fs::create_dir_all(&cache)?;
    let lock = File::create(cache.join(format!("{program}.lock")))?;
    lock.lock()?;

    let prefix = cache.join(format!("{program}-{version}"));
    if !prefix.join(".complete").exists() {
        // An interrupted installation leaves a directory that micromamba does not accept.
        let _ = fs::remove_dir_all(&prefix);

        let mut command = Command::new("micromamba");
        command.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
        command.arg("--prefix").arg(&prefix).arg(format!("{program}=={version}")).stdout(io::stderr());
        let status =
            command.status().context("cannot run micromamba: install it (https://mamba.readthedocs.io)")?;
        ensure!(status.success(), "micromamba failed to install {program} {version}");
        File::create(prefix.join(".complete"))?;
    }

    Ok(prefix.join("bin").join(program))
}
