//! Mirror topics: read-only copies of another cluster's topics, with their batches and offsets
//! (docs/design/copies.md#mirrors).
//!
//! ```text
//! source ◄── Metadata, OffsetForLeaderEpoch, ListOffsets, Fetch ── Fetcher ── batches ──► shard, followers
//!                                                                     └─ state ──► the mirror's group
//! ```
//!
//! A [`Fetcher`] is a state machine for the partitions of one mirror that one broker leads. It returns calls,
//! which the server or the simulator performs. Source: KIP-1279, for the behavior and the terms.

mod assignment;
mod audit;
mod batches;
pub mod compare;
mod fetcher;
mod partition;
pub mod promotion;
pub mod state;
pub mod sync;
#[cfg(test)]
mod tests;

pub use assignment::Assignment;
pub use audit::{Audit, AuditRequest};
pub use batches::Operation;
pub use fetcher::call::{Call, CallError, Endpoint, Reply, ShardError, StreamId, Ticket};
pub use fetcher::{BROKERS_MAX, Fetcher, Settings};
pub use partition::PartitionStatus;
