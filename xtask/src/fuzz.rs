//! `cargo xtask fuzz`: runs the fuzz targets, on the stable toolchain.
//!
//! What the targets are and what they promise is in the `ottla-fuzz` crate; this builds it with optimisation and
//! overflow checks, and hands the options on.

/// Options of `cargo xtask fuzz`.
#[derive(clap::Args)]
pub struct Options {
    /// `--target NAME`, `--skip NAME`, `--executions N`, `--seed N`, `--first N`, `--input FILE`, `--list`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Runs the targets; fails if one breaks a rule.
pub fn run(options: &Options) -> anyhow::Result<()> {
    crate::optimised::run(&["ottla-fuzz"], &[], &options.arguments)
}
