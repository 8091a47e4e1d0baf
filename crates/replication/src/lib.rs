//! Log replication: the KRaft metadata quorum, and ISR-based replication of partitions.
//!
//! The crate consists of plain values and sans-IO state machines that turn inputs into effects. It uses no
//! clock, file or socket.

#[macro_use]
mod planted;

pub mod divergence;
pub mod gaps;
pub mod partition;
pub mod quorum;
pub mod standing;
