//! A seeded property test of one group under churn, whose members behave as Java's clients do.
//!
//! Each seed chooses a kind of group and a set of faults. Members start, stop, crash, pause, and change their
//! protocol, assignor and subscription. Topics change, responses are lost, appends are rejected, and the
//! coordinator is loaded again from a compacted log. Then the changes end. The properties are:
//!
//! * No partition of a consumer group, and no active task, has two owners at any time.
//! * No member receives an error that is fatal for Java's client.
//! * Once the changes end, every partition or task gets an owner, from the assignor that was requested.
//! * Replaying the log, whole or compacted, gives the state that the coordinator had.
//!
//! `OTTLA_GROUP_SEEDS=7` runs one seed, and `OTTLA_GROUP_SEEDS=0..5000` a range.

mod catalog;
mod checks;
mod classic;
mod classic_leader;
mod cluster;
mod compaction;
mod consumer;
mod dice;
mod member;
mod modern;
mod plan;
mod process;
mod share;
mod streams;
mod trace;
mod world;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use trace::Trace;
use world::World;

const SEEDS_VARIABLE: &str = "OTTLA_GROUP_SEEDS";
const DEFAULT_SEEDS: Range<u64> = 0..300;

#[test]
fn groups_keep_their_promises_under_churn() {
    let seeds = seeds();
    let mut failures = Vec::new();
    for seed in seeds.clone() {
        if let Err(violation) = run(seed, &Trace::disabled()) {
            println!("seed {seed}: {violation}");
            failures.push(seed);
        }
    }
    let Some(&seed) = failures.first() else { return };

    // A trace takes longer than the run itself, so only a seed that has failed is run with one.
    let trace = Trace::enabled();
    let violation = run(seed, &trace).expect_err("a seed always gives the same run");
    panic!(
        "{trace}\n{} of the seeds {seeds:?} failed. The trace is that of seed {seed}: {violation}\n\
         Repeat it with: {SEEDS_VARIABLE}={seed} cargo test -p ottla-coordinator --test coordinator churn",
        failures.len()
    );
}

#[expect(clippy::disallowed_methods, reason = "it selects the test's input")]
fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var(SEEDS_VARIABLE) else { return DEFAULT_SEEDS };
    let number = |text: &str| text.parse::<u64>().expect("a seed, or a range such as 0..5000");
    let seeds = match text.split_once("..") {
        Some((start, end)) => number(start)..number(end),
        None => number(&text)..number(&text) + 1,
    };
    assert!(!seeds.is_empty(), "{SEEDS_VARIABLE} selects no seed");
    seeds
}

/// Runs one seed. Errors: a property is violated, or the coordinator panics.
fn run(seed: u64, trace: &Trace) -> Result<(), String> {
    let result = catch_unwind(AssertUnwindSafe(|| World::new(seed, trace).run()));
    result.unwrap_or_else(|_| Err("a panic, whose message is printed above".to_owned()))
}
