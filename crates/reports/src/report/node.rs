//! The state and the traffic of one node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A query for the node's own state. It needs `DESCRIBE` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeQuery {}

/// The state of a node's process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeReport {
    /// The version of Ottla.
    pub version: String,
    /// The start time of the process.
    pub started_at: i64,
    /// Number of data shards.
    pub shard_count: u16,
    /// Resident memory.
    pub resident_bytes: u64,
    /// Number of open connections.
    pub connection_count: u64,
    /// The traffic of the last interval, or `None` before the first one has ended.
    pub latest: Option<Sample>,
}

/// A query for the node's traffic in the last hour, oldest first. It needs `DESCRIBE` on the cluster.
/// The samples are at least five seconds apart, so there are at most 720.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HistoryQuery {
    /// Time after which samples are returned; 0 selects all.
    pub after: i64,
}

/// A query for the node's part of `/metrics/cluster`: the lines of each metric in Prometheus' text format, by
/// the metric's name. It needs `CLUSTER_ACTION` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MetricsQuery {}

/// A query for the node's `/metrics`, as chunks of text. It needs `CLUSTER_ACTION` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ScrapeQuery {}

/// A query for the reason why the node's metadata may be out of date, which is `None` while the node is in
/// contact with the active controller. It needs no rights.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StalenessQuery {}

/// A query for the node's own view of the quorum. It needs `DESCRIBE` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ControlPlaneQuery {}

/// One node's view of the quorum. Unlike DescribeQuorum, it is available while there is no leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ControlPlaneReport {
    /// The node's role, such as `follower`.
    pub role: String,
    /// The leader, if the node knows one.
    pub leader: Option<i32>,
    /// The highest epoch seen.
    pub epoch: i32,
    /// The high watermark of the metadata log, if it is known.
    pub high_watermark: Option<i64>,
    /// The end offset of the local metadata log.
    pub log_end_offset: i64,
    /// The ids of the voters.
    pub voters: Vec<i32>,
    /// The controller listener of each voter and registered controller, as `HOST:PORT`, if it is known.
    pub controllers: BTreeMap<i32, Option<String>>,
    /// The result of a [`StalenessQuery`].
    pub staleness: Option<String>,
}

/// The traffic of one interval.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// The end of the interval. It is a multiple of the interval, so that the samples of all nodes align.
    pub at: i64,
    /// Bytes from producers.
    pub bytes_in_rate: f64,
    /// Bytes to consumers.
    pub bytes_out_rate: f64,
    /// Records from producers.
    pub records_in_rate: f64,
    /// Requests of all APIs.
    pub request_rate: f64,
    /// Requests of clients that failed, without the errors of ordinary operation.
    #[serde(default)]
    pub failure_rate: f64,
    /// Requests of clients with only an error of ordinary operation, such as that of a leader change.
    #[serde(default)]
    pub ordinary_error_rate: f64,
    /// Time from the start of a Produce to its response, or `None` if there was none.
    pub produce: Option<Latency>,
    /// Time that a consumer's Fetch took, without its wait for new records.
    pub fetch: Option<Latency>,
    /// Share of the time in which the shards were working, from 0 to 1.
    pub busy_ratio: f64,
}

/// Percentiles of a duration, in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
}
