//! Tests of the partition replication rules. A test that guards against a known Kafka bug cites it.

mod follower;
mod leader;
mod scenario;
