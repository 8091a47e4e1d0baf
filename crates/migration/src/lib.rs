//! The takeover of a ZooKeeper-based Kafka cluster in place, and its rollback (docs/decisions/0050).

pub mod problem;
pub mod tree;
