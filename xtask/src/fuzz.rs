//! `cargo xtask fuzz`: runs the fuzz targets, on the stable toolchain.
//!
//! The `ottla-fuzz` crate defines the targets and their rules. This task builds it with optimization and
//! overflow checks, and forwards the arguments.

/// Options of `cargo xtask fuzz`.
#[derive(clap::Args)]
pub struct Options {
    /// `--target NAME`, `--skip NAME`, `--executions N`, `--seed N`, `--first N`, `--input FILE`, `--list`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Runs the targets. Errors: one of them violated a rule.
pub fn run(options: &Options) -> anyhow::Result<()> {
    crate::optimized::Build::FUZZ.run(&options.arguments)
}
