//! The clients of one node. A client is the set of connections with one client id, principal and host.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A query for the node's first clients, by client id. It needs `DESCRIBE` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientsQuery {
    /// Text that the client id, the principal, the host or the software must contain, in any case.
    pub filter: String,
    /// `true` to list the connections of other nodes and of consoles too.
    #[serde(default)]
    pub includes_internal: bool,
    /// Maximum number of clients.
    pub limit: usize,
}

/// The connections of one client to one node. Rates are averages of the last twelve samples.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientReport {
    /// `client.id`, truncated after 255 bytes.
    pub client_id: String,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The IP address.
    pub host: String,
    /// The name and version of its library, such as `librdkafka 2.12.0`, or `None` if it has not sent them.
    pub software: Option<String>,
    /// `true` for another node or a console.
    pub is_internal: bool,
    /// Number of open connections. A client is listed for a short time after its last one has closed.
    pub connection_count: usize,
    /// Requests of all APIs.
    pub request_rate: f64,
    /// Bytes from the client.
    pub bytes_in_rate: f64,
    /// Bytes to the client.
    pub bytes_out_rate: f64,
    /// The recent throttling, if there was any.
    pub throttling: Option<Throttling>,
    /// `true` if the node has metrics that the client has pushed.
    pub has_telemetry: bool,
}

/// The effect of a quota on a client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Throttling {
    /// Share of the time in which a connection of the client was muted, from 0 to 1.
    pub ratio: f64,
    /// The key of the quota, such as `producer_byte_rate`.
    pub quota: String,
    /// Its value, or `None` if it was deleted or the requester lacks `DESCRIBE_CONFIGS` on the cluster.
    pub limit: Option<f64>,
}

/// A query for the clients with one client id. It needs `DESCRIBE` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientQuery {
    /// The client id.
    pub id: String,
    /// The principal, or `None` for any.
    pub principal: Option<String>,
    /// The IP address, or `None` for any.
    pub host: Option<String>,
}

/// One client, with its connections and its own metrics.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientDetails {
    /// The totals.
    pub summary: ClientReport,
    /// Up to 32 of the open connections, oldest first.
    pub connections: Vec<ConnectionReport>,
    /// The latest push of each client instance.
    pub telemetry: Vec<TelemetryReport>,
}

/// One open connection. The counters start when it is opened.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ConnectionReport {
    /// The client's IP address and port.
    pub address: String,
    /// The name of the listener.
    pub listener: String,
    /// The time at which it was accepted.
    pub connected_at: i64,
    /// Number of requests.
    pub request_count: u64,
    /// Bytes from the client.
    pub bytes_in: u64,
    /// Bytes to the client.
    pub bytes_out: u64,
    /// Time for which quotas have muted it.
    pub throttle_time_ms: u64,
}

/// The latest metrics that one client instance has pushed (KIP-714).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TelemetryReport {
    /// The client instance id.
    pub instance_id: String,
    /// The time of the push.
    pub received_at: i64,
    /// The values, by name.
    pub series: Vec<TelemetrySeries>,
    /// `true` if the push had values beyond the node's limits.
    pub is_truncated: bool,
}

/// One value of a client's metric.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TelemetrySeries {
    /// The name without `org.apache.kafka.`, such as `consumer.poll.idle.ratio.avg`.
    pub name: String,
    /// The attributes, such as `topic`.
    pub labels: BTreeMap<String, String>,
    /// The value, which is finite.
    pub value: f64,
    /// `true` if the value is the increase of a counter since the previous push.
    pub is_delta: bool,
}
