//! `cargo xtask check`: the checks that need another build, or a download.

use crate::suite::{self, Selection, Suite};

/// The timeouts include building from a clean checkout on two cores.
const SUITES: &[Suite] = &[
    Suite::new(
        "s3",
        40,
        "the Rust tests that need an S3 server, which is downloaded",
        // The arguments of `cargo xtask test`, so that its build is reused.
        &[
            "cargo test --workspace --tests --quiet --no-fail-fast --features ottla-replication/planted-bugs ::s3_",
        ],
    ),
    Suite::new("site", 10, "the website, and the links of all documents", &["cargo xtask site"]),
    Suite::new("workflows", 10, "actionlint and ShellCheck", &["cargo xtask workflows"]),
    Suite::new("scripts", 10, "ruff, mypy, ESLint and tsc on the new files", &["cargo xtask scripts"]),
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
        "sim",
        30,
        "fixed seeds of the optimized simulator",
        &[
            "cargo xtask sim --seeds 0..3 --determinism-check-every 5",
            "cargo xtask sim --nodes 3 --plain --seeds 19..21 --determinism-check-every 20",
            "cargo xtask sim --nodes 3 --small --think-time-factor 5 --seeds 0..400",
            "cargo xtask sim --nodes 3 --think-time-factor 50 --seeds 1000..1020 --determinism-check-every 25",
            "cargo xtask sim --nodes 3 --operator --tiering-percent 50 --think-time-factor 50 --seeds 0..10",
            "cargo xtask sim --nodes 3 --mirror --think-time-factor 10 --seeds 0..5 --determinism-check-every 10",
            "cargo xtask sim --nodes 3 --table --think-time-factor 50 --seeds 0..3 --determinism-check-every 10",
        ],
    ),
];

/// Runs the selected suites. Errors: one of them failed.
pub fn run(selection: &Selection) -> anyhow::Result<()> {
    let Some(suites) = selection.of(SUITES)? else { return Ok(()) };
    suite::run(&suites, 1, &|_, command| crate::test::set_test_threads(command))
}
