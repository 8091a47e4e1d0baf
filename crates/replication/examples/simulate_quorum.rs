//! Runs many seeds of the quorum simulation and prints a summary.
//!
//! `cargo run --release -p ottla-replication --example simulate_quorum -- [FIRST_SEED] [COUNT]`
//!
//! `-- N failover` kills the leader of three voters in N fault-free runs, and prints the time without
//! commits. `-- SEED verbose [SECOND]` prints every input and effect of one seed, from the start or from the
//! given second.
//!
//! With the feature `planted-bugs`, a third argument names a bug to plant in all replicas (`all` tries each
//! in turn). The output is the violated invariant and the number of seeds needed to find it.

#[path = "../tests/quorum_simulation/simulation.rs"]
mod simulation;

use ottla_replication::quorum::Bug;
use simulation::options::SECOND;
use simulation::world::{World, failover_gap, run_seed, seconds};

fn main() {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let number = |at: usize, default| arguments.get(at).and_then(|text| text.parse().ok()).unwrap_or(default);
    let first = number(0, 0);
    let count = number(1, 1000);
    if arguments.get(1).is_some_and(|text| text == "verbose") {
        let mut world = World::new(first, None);
        world.verbose_from = number(2, 0) * SECOND;
        println!("{:?}\n{:?}", world.options.clone(), world.run());
        return;
    }
    if arguments.get(1).is_some_and(|text| text == "failover") {
        return failovers(first);
    }
    match arguments.get(2) {
        None => run_seeds(first, count),
        Some(name) => {
            let is_selected = |bug: &Bug| name == "all" || format!("{bug:?}") == *name;
            for bug in Bug::ALL.into_iter().filter(is_selected) {
                find_bug(bug, first, count);
            }
        }
    }
}

fn failovers(count: u64) {
    let mut gaps: Vec<u64> = (0..count).map(failover_gap).collect();
    gaps.sort_unstable();
    let at = |per_mille: usize| seconds(gaps[(gaps.len() * per_mille / 1000).min(gaps.len() - 1)]);
    println!(
        "{count} leaders killed; no commit for: median {:.3} s, 99 % {:.3} s, max {:.3} s",
        at(500),
        at(990),
        at(1000)
    );
}

fn run_seeds(first: u64, count: u64) {
    let mut failed = 0;
    let mut hours = 0.0;
    let mut events = 0;
    let mut elections = 0;
    let mut committed = 0;
    let mut faults = 0;
    let mut changes = 0;
    let mut recovery: Vec<u64> = Vec::new();
    for seed in first..first + count {
        match run_seed(seed, None) {
            Err(violation) => {
                failed += 1;
                println!("seed {seed}: {violation}");
            }
            Ok(outcome) => {
                hours += seconds(outcome.virtual_time) / 3600.0;
                events += outcome.events;
                elections += outcome.elections;
                committed += outcome.committed;
                faults += outcome.faults;
                changes += outcome.voter_changes;
                recovery.push(outcome.recovery_time);
            }
        }
    }
    recovery.sort_unstable();
    let at = |per_mille: usize| {
        recovery.get((recovery.len() * per_mille / 1000).min(recovery.len().saturating_sub(1)))
    };
    let [median, max] = [500, 1000].map(|it| seconds(at(it).copied().unwrap_or(0)));
    println!(
        "{count} seeds, {failed} failed; {hours:.1} virtual hours, {events} events, {elections} elections, \
         {committed} records committed, {faults} faults, {changes} voter changes requested; \
         recovery after the last fault: median {median:.2} s, max {max:.2} s"
    );
}

fn find_bug(bug: Bug, first: u64, count: u64) {
    for seed in first..first + count {
        if let Err(violation) = run_seed(seed, Some(bug)) {
            let short: String = violation.chars().take(150).collect();
            return println!("{bug:?}: found after {} seeds: {short}", seed - first + 1);
        }
    }
    println!("{bug:?}: NOT found in {count} seeds");
}
