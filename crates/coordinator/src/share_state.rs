//! The share coordinator: the persisted delivery state of each share partition, in `__share_group_state`.
//!
//! ```text
//!   ShareSnapshot   the full state of one share partition                  snapshot epoch + 1
//!   ShareUpdate     changes since the snapshot; later deliveries win       the snapshot's epoch
//! ```
//! A partition leader reads the state on the first fetch of a member, and writes its members'
//! acknowledgements. The group coordinator initializes and deletes the state. All state derives from the
//! records: a decision replays its records at once, and keeps the previous state for a rollback if the log
//! rejects them. Records that precede the latest snapshots of all share partitions are pruned from the log
//! periodically.
//! Source: KIP-932; Kafka `ShareCoordinatorShard`.

mod combine;
mod coordinator;
mod interface;
mod record;
mod state;

pub use combine::combine;
pub use coordinator::ShareStateCoordinator;
pub use interface::{
    Effect, Input, Operation, PartitionState, SharePartitionKey, ShareStateRequest, ShareStateResponse,
    StateBatch, StateSummary, StateWrite,
};
pub use record::LoadError;

pub use crate::host::{AppendToken, Record, RequestToken};
