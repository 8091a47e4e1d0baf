//! A broker as a sans-IO state machine: requests and responses of other nodes go in, effects come out.
//!
//! A broker consists of two machines. [`shard::Shard`] is the data plane: it owns the logs of its partitions,
//! their replication state and the coordinators on them, and handles requests. [`node::Node`] is the control
//! plane: the metadata log, the controller, and the image that it publishes to the shards. Neither opens a
//! socket, spawns or sleeps: the host performs their [`effects`](message), and delivers the results as
//! inputs.

pub mod audit_queue;
pub mod budget;
mod cluster_id;
pub mod config;
pub mod doctor;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod kraft_level;
pub mod log_event;
pub mod log_throttle;
pub mod message;
pub mod metrics;
pub mod node;
pub mod peer;
pub mod quota;
pub mod recovery_gaps;
pub mod request;
pub mod schemas;
pub mod security;
pub mod service_hold;
pub mod shard;
pub mod telemetry;
#[cfg(any(test, feature = "testkit"))]
pub mod testkit;
pub mod usage;

pub use request::route::is_served;
