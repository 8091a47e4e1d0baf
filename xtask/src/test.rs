//! `cargo xtask test`: the first test tier. It needs only Rust and a C compiler, downloads only crates, and
//! compiles the workspace once.

use std::process::Command;
use std::{env, thread};

use crate::suite::{self, Selection, Suite};

/// Minimum number of tests that run at the same time. The tests of real processes mostly wait for timers, so
/// with one test for each core, a small machine would be idle for minutes.
const TEST_THREADS_MIN: usize = 6;

/// Ordered so that the cheapest checks fail first. The timeouts include building from a clean checkout on two
/// cores.
const SUITES: &[Suite] = &[
    Suite::new("format", 5, "rustfmt", &["cargo fmt --all --check"]),
    Suite::new(
        "tidy",
        5,
        "dependencies, config table, module rules, tuples, the width of comments",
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
    suite::run(&suites, 1, &|_, command| {
        command.env("OTTLA_NO_DOWNLOADS", "1");
        set_test_threads(command);
    })
}

/// Sets the number of threads of the Rust tests that `command` runs, unless the user has set it.
pub fn set_test_threads(command: &mut Command) {
    if env::var_os("RUST_TEST_THREADS").is_none() {
        let core_count = thread::available_parallelism().map_or(1, usize::from);
        command.env("RUST_TEST_THREADS", core_count.max(TEST_THREADS_MIN).to_string());
    }
}
