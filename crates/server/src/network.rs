//! Inbound networking: listeners, admission control, connections and their memory budget.
//!
//! This module depends on neither `inter_broker` nor `runtime`. It reaches the shards through
//! [`acceptor::ShardSender`] and [`connection::ConnectionHost`].

pub(crate) mod acceptor;
pub(crate) mod admission;
pub(crate) mod broker_listeners;
pub(crate) mod buffer_pool;
pub(crate) mod connection;
pub(crate) mod descriptor_pool;
pub(crate) mod endpoints;
pub(crate) mod handshake;
pub(crate) mod listener;
pub(crate) mod memory_budget;
mod mute;
mod output;
pub(crate) mod problems;
mod stream;
pub(crate) mod usage;
