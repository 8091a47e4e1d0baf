//! The threads that host the sans-IO core, and the process resources that they use.

mod declared_topics;
mod descriptors;
mod job_pools;
mod monitor_thread;
mod node_thread;
pub(crate) mod shard_thread;
mod steps;
pub(crate) mod supervisor;
mod threads;
mod timed_disk;
mod unsynced_disk;
pub(crate) mod watchdog;
