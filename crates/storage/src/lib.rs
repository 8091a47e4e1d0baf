//! Partition logs on disk in Kafka's format: append, read, roll, index, recover, truncate, retain, compact,
//! tier, dump.
//!
//! This crate deals with bytes, offsets and files, and not with leaders, peers or requests. It has no clock
//! and no threads, and accesses files only through [`io::Disk`].

pub mod append;
mod batch_scanner;
pub mod checkpoint;
pub mod clean_shutdown;
pub mod compaction;
pub mod conditions;
pub mod config;
#[cfg(test)]
mod crash_tests;
pub mod deleted_topics;
pub mod dump;
pub mod error;
#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod fuzz_tests;
pub mod incarnation;
pub mod index;
pub mod io;
pub mod journal;
pub mod layout;
pub mod leader_epochs;
pub mod log;
pub mod log_dir;
pub mod meta_properties;
#[cfg(test)]
mod model_tests;
pub mod origin;
pub mod partition_metadata;
pub mod producer_state;
pub mod proof;
pub mod recovery;
pub mod remote;
pub mod repair;
pub mod retention;
pub mod scrub_progress;
mod segment;
#[cfg(test)]
mod testing;
pub mod trash;
pub mod validation;

pub use error::StorageError;
