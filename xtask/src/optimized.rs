//! Builds and runs the test programs. The long-running ones have optimization and overflow checks.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

/// A build with optimization, overflow checks and debug assertions.
#[derive(Clone, Copy)]
pub struct Build {
    profile: Profile,
    /// The packages. The last one has the binary that [`Self::run`] starts.
    packages: &'static [&'static str],
    features: &'static str,
}

/// The crates that a [`Build`] optimizes.
#[derive(Clone, Copy)]
enum Profile {
    /// Those of `.cargo/optimized.toml`. Most dependencies are shared with `cargo xtask test`.
    Core,
    /// All, with the profile `checked`.
    Checked,
}

impl Build {
    /// The broker and the simulator of `check` and `compat`. They share most of their dependencies.
    pub const BROKERS: Self =
        Self { profile: Profile::Core, packages: &["ottla", "ottla-sim"], features: "" };
    /// The simulator with the planted bugs.
    pub const PLANTED_BUGS: Self =
        Self { packages: &["ottla-sim"], features: "ottla-sim/planted-bugs", ..Self::BROKERS };
    /// The broker of the third test tier.
    pub const FULL_BROKER: Self = Self { profile: Profile::Checked, packages: &["ottla"], features: "" };
    /// The fuzz targets.
    pub const FUZZ: Self = Self { packages: &["ottla-fuzz"], ..Self::FULL_BROKER };

    /// Builds the packages, and returns the directory of their binaries. Errors: the build failed.
    pub fn build(self) -> anyhow::Result<PathBuf> {
        let mut command = cargo();
        command.args(["build", "--quiet", "--features", self.features]);
        command.args(self.packages.iter().flat_map(|package| ["--package", package]));
        let directory = match self.profile {
            Profile::Core => {
                // Only the intermediate files are shared: running tests use `debug/ottla`.
                let binaries = target_dir().join("optimized");
                command.args(["--config", ".cargo/optimized.toml", "--target-dir"]).arg(&binaries);
                command.env("CARGO_BUILD_BUILD_DIR", target_dir());
                binaries.join("debug")
            }
            Profile::Checked => {
                command.args(["--profile", "checked"]);
                target_dir().join("checked")
            }
        };
        ensure!(command.status()?.success(), "failed to build {}", self.packages.join(" and "));
        Ok(directory)
    }

    /// Builds the packages and runs the binary of the last one. Errors: the build or the program failed.
    pub fn run(self, arguments: &[String]) -> anyhow::Result<()> {
        let program = self.packages.last().copied().unwrap_or_default();
        let path = self.build()?.join(program);
        let status = Command::new(path).args(arguments).current_dir(crate::root()).status()?;
        ensure!(status.success(), "{program} failed");
        Ok(())
    }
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

/// Builds the broker with the profile `release` or `dist`, and returns its path. Errors: the build failed.
pub fn build_broker(profile: &str) -> anyhow::Result<PathBuf> {
    let status = cargo().args(["build", "--profile", profile, "--locked", "--package", "ottla"]).status()?;
    ensure!(status.success(), "the {profile} build failed");
    Ok(target_dir().join(profile).join("ottla"))
}
