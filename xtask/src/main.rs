//! The project's development tasks: `cargo xtask --help`.

mod bench;
mod build;
mod chart;
mod check;
mod churn;
mod codegen;
mod compat;
mod conda;
mod configs;
mod crashes;
mod dependencies;
mod dist;
mod docs;
mod example;
mod full;
mod fuzz;
mod lines;
mod optimized;
mod oracle;
mod python;
mod scripts;
mod sim;
mod site;
mod source;
mod suite;
mod test;
mod tidy;
mod workflows;

use std::env;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// The project's development tasks.
#[derive(Parser)]
#[command(name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

/// The tasks. Each has a module with a `run` function.
#[derive(Subcommand)]
enum Task {
    /// Measure Ottla and Apache Kafka side by side.
    Bench(bench::Options),
    /// Fail if a request needs 3 % more instructions than bench/instructions.tsv records. Needs Valgrind.
    Instructions(bench::instructions::Options),
    /// Compile the Rust tests, the simulator and the broker of `compat`, and run nothing.
    Build,
    /// The linters, the optimized simulator, the Rust tests that need an S3 server, and the website.
    Check(suite::Selection),
    /// Test the group coordinator with 100,000 seeds of changing members, topics and failovers.
    Churn(churn::Options),
    /// Generate the Rust code of every message from the schema files.
    Codegen(codegen::Options),
    /// Test tier 2: real clients, Kafka's tools and Apache Kafka itself against Ottla.
    Compat(compat::Options),
    /// Crash logs on a simulated disk, a million times.
    Crashes(crashes::Options),
    /// Build the release archive, and the packages for Python and Node.js.
    Dist(dist::Options),
    /// Generate the reference pages from tables in the code.
    Docs,
    /// Build and run one of the examples, and check its result.
    Example(example::Options),
    /// Test tier 3: the long suites, each within 45 minutes.
    Full(full::Options),
    /// Run the fuzz targets.
    Fuzz(fuzz::Options),
    /// Print the licenses of the third-party code in the binary.
    Licenses,
    /// Count the hand-written Rust lines of each crate, without comments, blank lines and tests.
    Lines(lines::Options),
    /// Compare Ottla's codec with Kafka's own classes, byte for byte.
    Oracle(oracle::Options),
    /// Lint the new Python and JavaScript files, and check their types.
    Scripts,
    /// Run seeds of the simulated cluster.
    Sim(sim::Options),
    /// Build the guide and the reference as a website in target/site, and check all links.
    Site(site::Options),
    /// Test tier 1: format, tidy, and the Rust tests. It needs only Rust and a C compiler.
    Test(suite::Selection),
    /// Check crate dependencies, the config table, the module rules, tuples and the width of comments.
    Tidy,
    /// Lint GitHub's workflows, and the scripts in .ci/.
    Workflows,
}

fn main() -> ExitCode {
    match run(&Arguments::parse().task) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: &Task) -> anyhow::Result<()> {
    match task {
        Task::Bench(options) => bench::run(options),
        Task::Instructions(options) => bench::instructions::run(options),
        Task::Build => build::run(),
        Task::Check(selection) => check::run(selection),
        Task::Churn(options) => churn::run(options),
        Task::Codegen(options) => codegen::run(options),
        Task::Compat(options) => compat::run(options),
        Task::Crashes(options) => crashes::run(options),
        Task::Dist(options) => dist::run(options),
        Task::Docs => docs::run(),
        Task::Example(options) => example::run(options),
        Task::Full(options) => full::run(options),
        Task::Fuzz(options) => fuzz::run(options),
        Task::Licenses => dist::licenses::collect().map(|text| print!("{text}")),
        Task::Lines(options) => lines::run(options),
        Task::Oracle(options) => oracle::run(options),
        Task::Scripts => scripts::run(),
        Task::Sim(options) => sim::run(options),
        Task::Site(options) => site::run(options),
        Task::Test(selection) => test::run(selection),
        Task::Tidy => tidy::run(),
        Task::Workflows => workflows::run(),
    }
}

/// Returns the root of the checkout.
fn root() -> PathBuf {
    let mut root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    root.pop();
    root
}

/// Returns the download cache: `$OTTLA_CACHE`, else `compat/.cache`.
fn cache_dir() -> PathBuf {
    env::var_os("OTTLA_CACHE").map_or_else(|| root().join("compat/.cache"), PathBuf::from)
}
