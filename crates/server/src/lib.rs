//! The shell of an Ottla node: it runs the sans-IO core of `ottla-broker` on real threads, sockets and files.
//!
//! [`run`] is the entry point of `ottla serve`. [`EmbeddedBroker`] runs the same broker inside another
//! program, such as a test.
//!
//! ```text
//! supervisor      listeners, watchdog, the control plane's connections to other nodes
//! node thread     control plane: metadata log, controller, metadata image
//! shard threads   data plane: connections, partitions, coordinators
//! monitor thread  samples of the shards; HTTP: metrics, health probes, console
//! TLS threads     handshakes of each TLS listener; reloading of key stores
//! job threads     syncs, cold reads, compaction; pools per log directory, shared by all other threads
//! remote threads  with tiered storage: reads, copies and deletions, and the connections to the object store
//! ```
//!
//! In cluster mode a node has an additional shard without partitions, the controller shard. It serves the
//! controller listeners from the start, while the data shards wait for the cluster metadata and recover their
//! logs.
//!
//! The modules form the layers that ARCHITECTURE.md lists, and `cargo xtask tidy` checks them.

mod clock;
mod configuration;
mod doctor;
mod embedded;
mod http;
mod inter_broker;
mod limits;
pub mod logging;
mod network;
pub mod preflight;
mod process;
pub mod remote_storage;
mod runtime;
mod security;
mod seed;
mod service_manager;

pub use configuration::load_configuration;
pub use doctor::{check_configuration, diagnose_directories};
pub use embedded::EmbeddedBroker;
pub use inter_broker::join::is_joining;
// The argument of `run` and of `EmbeddedBroker::start`.
pub use ottla_config::Options;
pub use process::run;
