//! The threads that host the sans-IO core, and the process resources that they use.

pub(crate) mod clock;
mod descriptors;
mod job_pools;
pub(crate) mod limits;
mod monitor_thread;
pub(crate) mod mounts;
mod node_thread;
pub(crate) mod shard_thread;
mod steps;
pub(crate) mod supervisor;
mod threads;
pub(crate) mod watchdog;
