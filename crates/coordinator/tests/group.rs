//! Scenario tests of the group coordinator, and byte-for-byte comparisons with Apache Kafka 4.3.1.

#[path = "group/commits.rs"]
mod commits;
#[path = "group/consumer.rs"]
mod consumer;
#[path = "group/conversion.rs"]
mod conversion;
#[path = "group/golden.rs"]
mod golden;
#[path = "group/golden_consumer.rs"]
mod golden_consumer;
#[path = "group/golden_streams.rs"]
mod golden_streams;
#[path = "group/join.rs"]
mod join;
#[path = "group/leave.rs"]
mod leave;
#[path = "group/limits.rs"]
mod limits;
#[path = "group/load.rs"]
mod load;
#[path = "group/log_failures.rs"]
mod log_failures;
#[path = "group/monitoring.rs"]
mod monitoring;
#[path = "group/properties.rs"]
mod properties;
#[path = "group/rebalance.rs"]
mod rebalance;
#[path = "group/reconciliation.rs"]
mod reconciliation;
#[path = "group/scale.rs"]
mod scale;
#[path = "group/scenario.rs"]
mod scenario;
#[path = "group/share.rs"]
mod share;
#[path = "group/show.rs"]
mod show;
#[path = "group/show_share.rs"]
mod show_share;
#[path = "group/static_members.rs"]
mod static_members;
#[path = "group/streams.rs"]
mod streams;
#[path = "group/streams_descriptions.rs"]
mod streams_descriptions;
#[path = "group/streams_text.rs"]
mod streams_text;
#[path = "group/topics.rs"]
mod topics;
#[path = "group/transactions.rs"]
mod transactions;
