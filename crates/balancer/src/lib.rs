//! Balancing of replicas and leaders (docs/design/operations.md#balancer).
//!
//! The [`planner`] computes moves, for the command line and for the [`Balancer`]. That is a state machine
//! beside the active controller: it takes the metadata image and the brokers' DescribeLogDirs responses, and
//! returns the requests to send.

mod balancer;
pub mod planner;
mod requests;
mod status;
mod survey;
mod usage;

pub use balancer::Balancer;
pub use requests::Requests;
pub use status::{Obstacle, Progress, Reason, Status};
