//! Limits on the number of connections and on replication traffic.

pub mod connection;
pub mod replication;
