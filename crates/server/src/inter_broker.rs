//! Communication with other nodes: outbound connections, and cluster discovery through seeds or ZooKeeper.

pub(crate) mod join;
pub(crate) mod peers;
mod transport;
pub(crate) mod zookeeper;
