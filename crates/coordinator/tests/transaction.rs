//! Scenario tests of the transaction coordinator, and byte-for-byte comparisons with Apache Kafka 4.3.1.

#[path = "transaction/end.rs"]
mod end;
#[path = "transaction/golden.rs"]
mod golden;
#[path = "transaction/init_producer_id.rs"]
mod init_producer_id;
#[path = "transaction/log_failures.rs"]
mod log_failures;
#[path = "transaction/markers.rs"]
mod markers;
#[path = "transaction/partitions.rs"]
mod partitions;
#[path = "transaction/properties.rs"]
mod properties;
#[path = "transaction/scenario.rs"]
mod scenario;
#[path = "transaction/timeouts.rs"]
mod timeouts;
