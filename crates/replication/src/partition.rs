//! Partition replication: the controller elects the leader, and the followers fetch from it.
//!
//! ```text
//!   controller ──► Assignment ──► Leader ◄── fetches of followers
//!       ▲                           │  └──► high watermark: on every in-sync replica
//!       └────── IsrChange ──────────┘
//!                                 follower: truncation, fetch offset, high watermark
//! ```
//! [`leader`] holds the leader's state machine, and [`follower`] the follower's decisions. Neither touches
//! the log's bytes; the host does.

pub mod delay;
pub mod follower;
mod isr;
pub mod leader;
#[cfg(test)]
mod tests;

use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch};

/// The part of a partition's registration that the leader acts on. The controller decides it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which increases with every change to the registration.
    pub partition_epoch: i32,
    /// All replicas, including the leader.
    pub replicas: Vec<BrokerId>,
    /// Those of `replicas` that a reassignment is adding.
    pub adding: Vec<BrokerId>,
    /// The in-sync replicas.
    pub isr: Vec<BrokerId>,
}

/// An ISR change that the leader proposes to the controller in an AlterPartition request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrChange {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on. The controller rejects the change if the epoch has
    /// moved on.
    pub partition_epoch: i32,
    /// The proposed ISR, with the broker epoch of each follower's last fetch. The leader's own broker epoch
    /// is `UNKNOWN` here.
    pub isr: Vec<(BrokerId, BrokerEpoch)>,
}
