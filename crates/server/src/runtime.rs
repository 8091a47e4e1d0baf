//! The threads that host the sans-IO core, and the process resources that they use.

pub(crate) mod clock;
mod descriptors;
mod job_pools;
mod node_thread;
mod shard_thread;
pub(crate) mod supervisor;
mod threads;
mod watchdog;
