//! Deterministic simulation of a whole cluster on one thread: the real broker core in virtual time, with
//! clients that send real request bytes.
//!
//! ```text
//! workload ─► client ─► network ─► process (node, shards) ─► disk        faults affect every layer;
//!     └────────────► history ─► final check ◄── auditor             the seed decides when and how
//! ```
//!
//! [`run`] runs one seed: first with faults, then without faults until every client has finished, and then it
//! audits every log against the responses that the clients received. The same seed gives the same trace, byte
//! for byte.

pub mod client;
mod clocks;
mod combination;
mod corruption;
pub mod event;
mod event_queue;
mod false_alarms;
pub mod faults;
mod feature_change;
pub mod history;
pub mod invariants;
pub mod kernel;
pub mod machine;
pub mod marks;
mod metadata_flip;
mod minimize;
mod moves;
pub mod network;
mod operator;
pub mod parts;
mod pause;
pub mod peers;
pub mod process;
pub mod random;
mod replacement;
pub mod scenario;
pub mod tiering;
pub mod trash;
mod two_clusters;
mod unclean_elections;
mod workload;
pub mod world;

pub use minimize::minimize;
pub use world::{Outcome, RunOptions, run};

#[cfg(test)]
mod tests {
    use super::*;

    /// A few seeds with slow clients, which are short enough without optimization. `cargo xtask check` runs
    /// more.
    #[test]
    fn short_seeds_violate_no_invariant() {
        for (nodes, seed, has_operator) in [(1, 0, false), (1, 1, false), (3, 0, false), (3, 1, true)] {
            let options = RunOptions { nodes, has_operator, think_time_factor: 50, ..RunOptions::NODE };
            if let Some(violation) = run(options, seed, false).violation {
                panic!("{violation}\n  {}", options.command(seed));
            }
        }
    }
}
