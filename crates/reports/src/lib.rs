//! The state of a cluster as its clients see it (docs/design/operations.md#monitor and
//! docs/design/structure.md#crates).
//!
//! [`report`] has the queries to a node's monitor and their results, and [`Cluster`] sends them to all nodes.
//! [`health`] and [`diagnosis`] derive findings from the results. [`mod@format`] and [`json`] present them,
//! so that the console and the command line agree.
//!
//! This crate does not depend on the broker.

pub mod audit;
pub mod clients;
mod cluster;
pub mod diagnosis;
pub mod events;
pub mod format;
pub mod group_deletion;
pub mod health;
pub mod json;
pub mod mirrors;
pub mod protection;
pub mod queues;
pub mod report;
pub mod tables;
pub mod topic_users;
pub mod trash;
pub mod usage;

pub use self::cluster::{Cluster, FanOut, QueryError, Unavailable, accepts_connections, query_on};
