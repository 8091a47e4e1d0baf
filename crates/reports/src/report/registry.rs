//! The requests to the schema registry, and the state of its service.

use serde::{Deserialize, Serialize};

/// A request to the registry's REST API. It has the rights of the query's sender.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RegistryQuery {
    /// The HTTP method.
    pub method: String,
    /// The escaped path, with the query.
    pub path: String,
    /// JSON, or empty.
    pub body: String,
}

/// The response to a [`RegistryQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryResponse {
    /// The HTTP status.
    pub status: u16,
    /// JSON, or the text of a schema.
    pub body: String,
}

/// The state of a node's registry and HTTP producer.
#[derive(Clone, Debug, Default)]
pub struct RegistryReport {
    /// Number of stored versions. It is 0 until the first use.
    pub version_count: usize,
    /// Their estimated memory.
    pub memory_bytes: usize,
    /// `ottla.registry.memory.max.bytes`
    pub memory_bytes_max: usize,
    /// The reason why `_schemas` has been unreadable for a while.
    pub read_error: Option<String>,
    /// The reason why the topic's settings allow no change.
    pub topic_problem: Option<String>,
    /// The first records that were skipped, each with its offset and the reason.
    pub skipped: Vec<String>,
    /// Number of versions that this node had read, and that the topic no longer has.
    pub lost_count: usize,
    /// Number of responses by listener and by the first digit of their status.
    pub responses: std::collections::BTreeMap<(&'static str, u16), u64>,
    /// Number of records that the HTTP producer has delivered.
    pub produced_count: u64,
    /// The workers that run the schema libraries.
    pub workers: WorkersReport,
    /// The default port, if the registry could not bind it.
    pub taken_port: Option<TakenPort>,
}

/// A default port that another process had when the node started.
#[derive(Clone, Debug)]
pub struct TakenPort {
    /// The default `HOST:PORT`.
    pub address: String,
    /// The URL at which the registry listens instead.
    pub actual_url: String,
}

/// The state of a node's schema workers.
#[derive(Clone, Debug, Default)]
pub struct WorkersReport {
    /// Number of workers that exist.
    pub running_count: usize,
    /// Maximum number of workers.
    pub count_max: usize,
    /// The memory limit of each.
    pub memory_bytes_each: usize,
    /// Number of calls that wait for a worker.
    pub waiting_count: usize,
    /// The sum of the durations of all calls.
    pub busy_time: std::time::Duration,
    /// Number of workers that have failed, by cause.
    pub failure_counts: std::collections::BTreeMap<&'static str, u64>,
    /// Number of operations that were given up with a retriable error.
    pub unavailable_count: u64,
    /// The tenant and the reason of the last such operation, if it was in the last minute.
    pub problem: Option<String>,
    /// Number of inputs that have exceeded a limit in the last ten minutes.
    pub refused_count: usize,
    /// The tenant and the limit of the last such input.
    pub last_refusal: Option<String>,
}
