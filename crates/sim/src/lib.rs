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

mod bit_flip;
pub mod client;
pub mod event;
mod event_queue;
pub mod faults;
mod feature_change;
pub mod history;
pub mod invariants;
pub mod kernel;
pub mod machine;
mod minimize;
pub mod network;
pub mod parts;
pub mod peers;
pub mod process;
pub mod random;
mod replacement;
pub mod tiering;
mod workload;
pub mod world;

pub use minimize::minimize;
pub use world::{Outcome, RunOptions, run};
