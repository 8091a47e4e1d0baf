//! The takeover of a ZooKeeper-based Kafka cluster in place, and its rollback
//! (docs/design/membership.md#zookeeper-takeover).

pub mod claim;
pub mod configuration;
pub mod directories;
pub mod ensemble;
pub mod export;
pub mod import;
pub mod listener_configs;
pub mod node_state;
pub mod passwords;
pub mod review;
pub mod rollback;
pub mod takeover;
pub mod tree;
pub mod znodes;
