//! The monitoring of a cluster (docs/design/operations.md#monitor).
//!
//! ```text
//! shards ──pages──► Monitor ──► metrics, probes
//!                      ▲
//!           OttlaQuery │ report
//!                   Cluster ──► diagnosis ──► console, command line
//! ```
//!
//! A [`Monitor`] runs on each node, and reaches the node's threads only through a [`Host`]. The other end is
//! [`ottla_reports::Cluster`], a client that queries the monitors of all nodes.

pub mod audit_copier;
mod audit_writer;
mod balancer;
mod budgets;
mod clients;
mod clock;
mod clusters;
pub mod connections;
pub mod control_plane;
mod counters;
pub mod disk_timers;
mod events;
pub mod expiry;
mod failures;
mod fences;
mod groups;
mod host;
mod latency;
pub mod log_line;
mod logged_errors;
pub mod metrics;
mod mirror_state;
mod monitor;
mod partitions;
pub mod probes;
mod process;
pub mod queue;
mod queue_state;
pub mod recent_lines;
mod registry;
mod result_size;
mod route;
pub mod safe_mode;
mod service_requests;
mod sources;
mod stale_samples;
pub mod tables;
mod topic_history;
mod topic_rules;
mod traffic;
mod trash;
pub mod usage;
pub mod usage_history;
mod usage_table;
mod viewer;

pub use self::audit_writer::AuditWriterState;
pub use self::clusters::{Clusters, Unreachable};
pub use self::host::{Host, ShardReader, ShardRequest};
pub use self::monitor::Monitor;
pub use self::route::Route;
pub use self::service_requests::{Deletion, ServiceRequest, ShardChannel};
pub use self::sources::Sources;
pub use self::usage_table::UsageTable;
