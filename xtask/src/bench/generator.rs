//! Builds and runs the load generator, `bench/load`. Its `main.rs` lists the commands.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{self, PathBuf};
use std::process::Command;

use anyhow::ensure;

use super::Bench;
use super::figures::Figures;

impl Bench<'_> {
    /// Runs the load generator, and returns the figures that it prints. `arguments` are separated by spaces,
    /// and paths are relative to [`Bench::dir`].
    ///
    /// Errors: the generator failed, for example because a response had an error.
    pub fn load(&self, arguments: &str) -> anyhow::Result<Figures> {
        let output = self.load_command(arguments).output()?;
        let printed = String::from_utf8(output.stdout)?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "ottla-load {arguments}: {printed}{errors}");
        Figures::parse(&printed)
    }

    /// Returns the command of [`Self::load`], for a caller that runs it in the background.
    pub fn load_command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.generator);
        command.args(arguments.split_whitespace()).current_dir(&self.dir);
        command
    }
}

/// Builds the load generator into the download cache, unless it is there, and returns its path.
///
/// Checkouts can share the cache, and Cargo's timestamps do not distinguish their sources. The binary is
/// therefore named by a hash of its sources.
pub fn build() -> anyhow::Result<PathBuf> {
    let dir = crate::root().join("bench/load");
    let target = path::absolute(crate::cache_dir().join("load"))?;

    let mut sources = vec![dir.join("Cargo.toml"), dir.join("Cargo.lock")];
    for entry in fs::read_dir(dir.join("src"))? {
        sources.push(entry?.path());
    }
    sources.sort();
    let mut hasher = DefaultHasher::new();
    for source in sources {
        fs::read(source)?.hash(&mut hasher);
    }
    let program = target.join(format!("ottla-load-{:016x}", hasher.finish()));

    fs::create_dir_all(&target)?;
    let lock = fs::File::create(target.join("lock"))?;
    lock.lock()?;

    // The package is cleaned first, because Cargo may take the build of another checkout's sources for
    // current.
    if !program.exists() {
        for action in ["clean", "build"] {
            let mut cargo = Command::new(env!("CARGO"));
            cargo.args([action, "--package", "ottla-load", "--release", "--locked", "--quiet"]);
            let status = cargo.arg("--target-dir").arg(&target).current_dir(&dir).status()?;
            ensure!(status.success(), "failed to build the load generator");
        }
        fs::rename(target.join("release/ottla-load"), &program)?;
    }

    Ok(program)
}
