//! `cargo xtask test`: the first test tier. It needs Rust, a C compiler and curl.

use crate::optimized::Build;
use crate::suite::{self, Selection, Suite};

/// Ordered so that the cheapest checks fail first. The timeouts include building from a clean checkout on two
/// cores.
const SUITES: &[Suite] = &[
    Suite::new("format", 5, "rustfmt", &["cargo fmt --all --check"]),
    Suite::new(
        "tidy",
        5,
        "dependencies, config table, module rules, comments, vocabulary",
        &["cargo xtask tidy"],
    ),
    Suite::new(
        "lints",
        20,
        "clippy",
        // Every feature but `gssapi`, which needs Kerberos headers. The other packages enable the test
        // features.
        &[
            "cargo clippy --workspace --all-targets --features ottla-replication/planted-bugs,ottla-sim/planted-bugs -- -D warnings",
        ],
    ),
    Suite::new(
        "tests",
        40,
        "all Rust tests",
        &["cargo test --workspace --no-fail-fast --features ottla-replication/planted-bugs"],
    ),
    Suite::new(
        "sim",
        30,
        "fixed seeds of the simulator, and every seed that once failed",
        &[
            "cargo xtask sim --seeds 0..40 --determinism-check-every 20",
            "cargo xtask sim --nodes 3 --seeds 0..60 --determinism-check-every 20",
            "cargo xtask sim --nodes 3 --think-time-factor 50 --seeds 1000..1400 --determinism-check-every 50",
        ],
    ),
];

/// Runs the selected suites. Errors: one of them failed.
pub fn run(selection: &Selection) -> anyhow::Result<()> {
    let Some(suites) = selection.of(SUITES)? else { return Ok(()) };
    // The earlier suites often leave a CPU idle, and the simulator's build takes minutes.
    let has_late_build = suites.iter().skip(1).any(|suite| suite.name == "sim");
    let build = has_late_build.then(|| Build::BROKERS.start_in_background()).flatten();
    let result = suite::run(&suites, 1, &|_, _| {});
    if let Some(mut build) = build {
        build.wait()?;
    }
    result
}
