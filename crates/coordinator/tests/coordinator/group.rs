//! Scenario tests of the group coordinator, and byte-for-byte comparisons with Apache Kafka 4.3.1.

mod commits;
mod consumer;
mod conversion;
mod golden;
mod golden_consumer;
mod golden_streams;
mod join;
mod leave;
mod limits;
mod load;
mod log_failures;
mod monitoring;
mod properties;
mod rebalance;
mod reconciliation;
mod scale;
mod scenario;
mod share;
mod show;
mod show_share;
mod static_members;
mod streams;
mod streams_descriptions;
mod streams_text;
mod topics;
mod transactions;
