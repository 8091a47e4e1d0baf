//! Limits on what clients and other brokers may use: bytes, request time, partition mutations, connections
//! and replication traffic.

pub(crate) mod buckets;
pub(crate) mod client;
pub mod connection;
pub mod connection_rate;
pub(crate) mod mutation;
mod rate;
pub mod replication;
pub mod service;
pub mod wait;
