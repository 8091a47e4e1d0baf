//! A whole cluster on one thread from one seed: the real broker core in virtual time, with clients that speak real request bytes.
//!
//! ```text
//! workload ─► client ─► network ─► process (node, shards) ─► disk        faults shake all of them,
//!     └────────────── history: what was promised ◄── judge ◄── auditor   the seed says when and how
//! ```
//!
//! [`run`] lives through one seed: trouble first, then peace, in which everybody must come to an end, and then an audit of every log
//! against everything that clients were told. The same seed gives the same trace, byte for byte.

mod agenda;
pub mod client;
pub mod event;
pub mod faults;
mod feature_change;
pub mod history;
pub mod inspector;
pub mod kernel;
pub mod machine;
mod minimise;
pub mod network;
pub mod parts;
pub mod peers;
pub mod process;
pub mod random;
mod replacement;
mod rot;
mod workload;
pub mod world;

pub use minimise::minimise;
pub use world::{Outcome, Setting, run};
