//! Runs seeds of the quorum simulation (see `simulation`), and checks that its invariants detect the planted
//! bugs. For more seeds: `cargo run --release -p ottla-replication --example simulate_quorum -- 0 10000`.

#[path = "simulation.rs"]
mod simulation;

use simulation::options::{MS, SECOND};
use simulation::world::{Outcome, failover_gap, run_seed};

/// Seeds that once violated an invariant, each with the bug that it found.
const REGRESSIONS: &[u64] = &[
    21,   // a removed leader with the longest log started no election, so no leader could be elected
    139,  // a replica that knew the leader's id but not its endpoint ignored the leader's response
    1270, // a snapshot at the offset of a voter change had no voters
    1630, // the same change was considered committed when the log started there
    2104, // a request to a peer with a different voter key was retried without backoff
];

fn assert_seed_passes(seed: u64) -> Outcome {
    run_seed(seed, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"))
}

#[test]
fn invariants_hold_under_faults() {
    for seed in 0..200 {
        assert_seed_passes(seed);
    }
}

#[test]
fn regression_seeds_pass() {
    for seed in REGRESSIONS {
        assert_seed_passes(*seed);
    }
}

#[test]
fn same_seed_gives_same_trace() {
    for seed in 0..20 {
        assert_eq!(assert_seed_passes(seed), assert_seed_passes(seed), "seed {seed}");
    }
}

/// Measures the time from killing the leader to its successor's first commit, with Kafka's default timeouts.
#[test]
fn killed_leader_is_replaced_within_one_second() {
    let mut gaps: Vec<u64> = (0..100).map(failover_gap).collect();
    gaps.sort_unstable();
    let [median, max] = [gaps[gaps.len() / 2], gaps[gaps.len() - 1]];
    assert!(median < 250 * MS && max < SECOND, "median {median} ns, max {max} ns");
}

/// Each planted bug must violate an invariant within 1,000 seeds.
#[cfg(feature = "planted-bugs")]
#[test]
fn every_planted_bug_is_found() {
    for bug in ottla_replication::quorum::Bug::ALL {
        let found = (0..1000).find(|seed| run_seed(*seed, Some(bug)).is_err());
        assert!(found.is_some(), "{bug:?} is not found");
    }
}
