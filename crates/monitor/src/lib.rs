//! The monitoring of a cluster (docs/decisions/0045).
//!
//! ```text
//! shards ──pages──► Monitor ──► metrics, probes
//!                      ▲
//!           OttlaQuery │ report
//!                   Cluster ──► diagnosis ──► console, command line
//! ```
//!
//! A [`Monitor`] runs on each node, and reaches the node's threads only through a [`Host`]. A [`Cluster`] is
//! the other end: a client that queries the monitors of all nodes.

mod balancer;
mod budgets;
mod clients;
mod cluster;
mod clusters;
pub mod control_plane;
mod counters;
pub mod diagnosis;
mod events;
mod fences;
pub mod format;
mod groups;
pub mod health;
mod host;
pub mod json;
pub mod log_line;
mod logged_errors;
pub mod metrics;
mod mirror_state;
pub mod mirrors;
mod monitor;
mod partitions;
pub mod probes;
mod process;
pub mod queue;
mod queue_state;
pub mod queues;
pub mod recent_lines;
mod registry;
pub mod report;
mod result_size;
mod route;
mod sources;
mod traffic;
pub mod usage;
mod viewer;

pub use self::cluster::{Cluster, FanOut, QueryError, Unavailable, accepts_connections, query_on};
pub use self::clusters::{Clusters, Unreachable};
pub use self::host::{Host, ShardReader, ShardRequest};
pub use self::monitor::Monitor;
pub use self::route::Route;
pub use self::sources::Sources;
