//! All chores of the project: `cargo xtask --help`.

mod bench;
mod codegen;
mod compat;
mod configs;
mod crashes;
mod dependencies;
mod docs;
mod full;
mod fuzz;
mod lines;
mod optimised;
mod oracle;
mod sim;
mod source;
mod suite;
mod test;
mod tidy;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// All chores of the project.
#[derive(Parser)]
#[command(name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    chore: Chore,
}

/// One chore a module: each has a `Options` struct and a `run` function.
#[derive(Subcommand)]
enum Chore {
    /// Measure Ottla and the real Apache Kafka side by side.
    Bench(bench::Options),
    /// Write the Rust code of every message from the schema files.
    Codegen(codegen::Options),
    /// Test tier 2: real clients, Kafka's tools and Apache Kafka itself against Ottla.
    Compat(compat::Options),
    /// Crash logs on a simulated disk, a million times.
    Crashes(crashes::Options),
    /// Write the reference pages that come from tables in the code.
    Docs,
    /// Test tier 3: the long suites, each within 45 minutes.
    Full(full::Options),
    /// Run the fuzz targets.
    Fuzz(fuzz::Options),
    /// Count the hand-written Rust lines of each crate, without comments, blank lines and tests.
    Lines(lines::Options),
    /// Compare our codec with Kafka's own classes, byte for byte.
    Oracle(oracle::Options),
    /// Live through seeds of a simulated cluster.
    Sim(sim::Options),
    /// Test tier 1: format, lints, all Rust tests, fixed simulator seeds.
    Test(suite::Selection),
    /// Check crate dependencies, the config table, the broker's module rules, comments and vocabulary.
    Tidy,
}

fn main() -> ExitCode {
    match run(&Arguments::parse().chore) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(chore: &Chore) -> anyhow::Result<()> {
    match chore {
        Chore::Bench(options) => bench::run(options),
        Chore::Codegen(options) => codegen::run(options),
        Chore::Compat(options) => compat::run(options),
        Chore::Crashes(options) => crashes::run(options),
        Chore::Docs => docs::run(),
        Chore::Full(options) => full::run(options),
        Chore::Fuzz(options) => fuzz::run(options),
        Chore::Lines(options) => lines::run(options),
        Chore::Oracle(options) => oracle::run(options),
        Chore::Sim(options) => sim::run(options),
        Chore::Test(selection) => test::run(selection),
        Chore::Tidy => tidy::run(),
    }
}

/// The root of the checkout.
fn root() -> PathBuf {
    let mut root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    root.pop();
    root
}
