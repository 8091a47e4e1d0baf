//! `cargo xtask sim`: runs seeds of the simulated cluster.
//!
//! The `ottla-sim` crate defines the simulation and its invariants. This task builds it with optimization and
//! overflow checks, and forwards the arguments.

use crate::optimized::Build;

/// Options of `cargo xtask sim`.
#[derive(clap::Args)]
pub struct Options {
    /// `--seed N` runs one seed and prints its trace; `--seeds A..B` runs many and prints totals.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Runs the seeds; `--plant` compiles the planted bugs in. Errors: a seed violated an invariant.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let has_bugs = options.arguments.iter().any(|argument| argument.starts_with("--plant"));
    let build = if has_bugs { Build::PLANTED_BUGS } else { Build::SIMULATOR };
    build.run(&options.arguments)
}
