//! Deterministic simulation of the quorum under faults: many replicas on one thread, in virtual time, from
//! one seed.
//!
//! Each seed selects static, dynamic or upgraded voters, and a mix of faults: delayed, lost and duplicated
//! messages, network partitions, crashes that lose unsynced data, lost and slow disks, clock drift and
//! pauses. The invariants in `checker` must hold after every step. After the faults end, every replica must
//! catch up within a time limit.

mod checker;
mod disk;
mod faults;
mod host;
mod messages;
mod network;
mod node;
pub mod options;
mod random;
mod records;
pub mod world;
