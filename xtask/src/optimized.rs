//! Builds and runs the test programs. The long-running ones have optimization and overflow checks.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

/// A build with optimization, overflow checks and debug assertions.
#[derive(Clone, Copy)]
pub struct Build {
    profile: Profile,
    /// The name of the program. Only the crates that it needs are compiled.
    binary: &'static str,
    features: &'static str,
}

/// The crates that a [`Build`] optimizes.
#[derive(Clone, Copy)]
enum Profile {
    /// Those of [`CORE_OPTIMIZER`]. Most dependencies are shared with `cargo xtask test`.
    Core,
    /// All, with the profile `checked`.
    Checked,
}

/// The wrapper of rustc that optimizes the core, relative to the root of the checkout.
const CORE_OPTIMIZER: &str = ".ci/optimize-core";

/// Arguments that give a dependency the same features in every build of [`Profile::Core`] as in the tests.
/// With other features, Cargo would compile it again, and every crate above it. For example, only tests need
/// `tokio/test-util`, but the whole HTTP stack depends on Tokio.
const SHARED_FEATURES: [&str; 4] = [
    "--package=ottla",
    "--package=ottla-sim",
    "--package=ottla-security",
    "--features=tokio/test-util,zeroize/derive",
];

impl Build {
    /// The simulator, which needs only the core.
    pub const SIMULATOR: Self = Self { profile: Profile::Core, binary: "ottla-sim", features: "" };
    /// The simulator with the planted bugs.
    pub const PLANTED_BUGS: Self = Self { features: "ottla-sim/planted-bugs", ..Self::SIMULATOR };
    /// The broker of `compat`. It shares the core with [`Self::SIMULATOR`].
    pub const BROKER: Self = Self { binary: "ottla", ..Self::SIMULATOR };
    /// The broker of the third test tier.
    pub const FULL_BROKER: Self = Self { profile: Profile::Checked, ..Self::BROKER };
    /// The fuzz targets.
    pub const FUZZ: Self = Self { binary: "ottla-fuzz", ..Self::FULL_BROKER };

    /// Builds the program, and returns its path. Errors: the build failed.
    pub fn build(self) -> anyhow::Result<PathBuf> {
        // CI builds the tests with the optimized core, so that it compiles no crate twice.
        let wrapper = env::var_os("RUSTC_WORKSPACE_WRAPPER").map(PathBuf::from);
        let are_tests_optimized = wrapper.is_some_and(|wrapper| wrapper.ends_with(CORE_OPTIMIZER));
        if are_tests_optimized && matches!(self.profile, Profile::Core) && self.features.is_empty() {
            return build_debug(self.binary);
        }

        let mut command = cargo();
        command.args(["build", "--bin", self.binary, "--features", self.features]);

        let directory = match self.profile {
            Profile::Core => {
                // The binaries get a directory of their own, because running tests use `debug/ottla`. Only
                // the intermediate files are shared with the tests.
                let binaries = target_dir().join("optimized");
                command.arg("--target-dir").arg(&binaries);
                command.args(SHARED_FEATURES);
                command.env("CARGO_BUILD_BUILD_DIR", target_dir());
                command.env("RUSTC_WORKSPACE_WRAPPER", crate::root().join(CORE_OPTIMIZER));
                binaries.join("debug")
            }
            Profile::Checked => {
                command.args(["--profile", "checked", "--package", self.binary]);
                target_dir().join("checked")
            }
        };

        ensure!(command.status()?.success(), "failed to build {}", self.binary);
        Ok(directory.join(self.binary))
    }

    /// Builds the program and runs it. Errors: the build or the program failed.
    pub fn run(self, arguments: &[String]) -> anyhow::Result<()> {
        let path = self.build()?;
        let status = Command::new(path).args(arguments).current_dir(crate::root()).status()?;
        ensure!(status.success(), "{} failed", self.binary);
        Ok(())
    }
}

/// Builds the binary `name` as for the Rust tests, and returns its path. Errors: the build failed.
pub fn build_debug(name: &str) -> anyhow::Result<PathBuf> {
    // The workspace and any example select the features of `cargo test --workspace`. With other features,
    // most dependencies would be compiled a second time.
    let mut command = cargo();
    command.args(["build", "--quiet", "--workspace", "--example", "exactly_once", "--bin", name]);
    command.args(["--features", "ottla-replication/planted-bugs"]);

    ensure!(command.status()?.success(), "failed to build {name}");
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
