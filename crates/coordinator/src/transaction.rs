//! The transaction coordinator: the producer id, epoch and transaction state of each transactional id.
//!
//! `coordinator` is the state machine. `init_producer_id`, `partitions` and `end` handle the requests that
//! change a transaction, and `describe` those that read it. `markers` writes the transaction markers. `scans`
//! aborts timed-out transactions and expires unused ids. `metadata` defines the state transitions, and
//! `record` their encoding.

mod coordinator;
mod describe;
mod end;
mod error;
mod init_producer_id;
mod interface;
mod markers;
mod metadata;
mod partitions;
mod record;
mod scans;
mod state;

pub use coordinator::TransactionCoordinator;
pub use describe::empty_list_response;
pub use interface::{
    AbortCause, AbortedTransaction, Effect, Input, MarkerOutcome, MarkerToken, Markers, ProducerIds,
    TransactionRequest, TransactionResponse, TxnPartitions, VerifiedPartition,
};
pub use record::LoadError;

pub use crate::host::{AppendToken, Record, RequestToken};
