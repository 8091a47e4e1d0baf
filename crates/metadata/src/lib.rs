//! Cluster metadata: the immutable metadata image, the controller that changes it, and the config table.
//!
//! This crate performs no I/O and does not replicate records. The time and random seeds are passed in as
//! arguments.

pub mod api_error;
pub mod audit;
pub mod authorizer;
pub mod bootstrap;
pub mod config;
pub mod controller;
pub mod delta;
pub mod disk_space;
pub mod features;
pub mod image;
pub mod inventory;
pub mod node_topics;
pub mod pattern;
pub mod policy;
pub mod record;
pub mod restore;
pub mod snapshot;
#[cfg(feature = "testkit")]
pub mod testkit;
pub mod topic_name;
pub mod trash;
