//! `cargo xtask test`: the first test tier. It needs only Rust and a C compiler, downloads only crates, and
//! compiles the workspace once.

use crate::suite::{self, Selection, Suite};

/// Ordered so that the cheapest checks fail first. The timeouts include building from a clean checkout on two
/// cores.
const SUITES: &[Suite] = &[
    Suite::new("format", 5, "rustfmt", &["cargo fmt --all --check"]),
    Suite::new(
        "tidy",
        5,
        "dependencies, config table, module rules, tuples, comments, vocabulary",
        &["cargo xtask tidy"],
    ),
    Suite::new(
        "tests",
        40,
        "the Rust tests, with a few seeds of the simulator, but without those that need an S3 server",
        &["cargo test --workspace --no-fail-fast --features ottla-replication/planted-bugs -- --skip ::s3_"],
    ),
];

/// Runs the selected suites. Errors: one of them failed.
pub fn run(selection: &Selection) -> anyhow::Result<()> {
    let Some(suites) = selection.of(SUITES)? else { return Ok(()) };
    suite::run(&suites, 1, &|_, command| _ = command.env("OTTLA_NO_DOWNLOADS", "1"))
}
