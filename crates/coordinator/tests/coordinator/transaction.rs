//! Scenario tests of the transaction coordinator, and byte-for-byte comparisons with Apache Kafka 4.3.1.

mod end;
mod golden;
mod init_producer_id;
mod log_failures;
mod markers;
mod partitions;
mod properties;
mod scenario;
mod timeouts;
