//! The requests of clients that have failed recently.

use serde::{Deserialize, Serialize};

/// A query for the failed requests of the last 60 monitor intervals (five minutes by default), most frequent
/// first. The errors of ordinary operation are omitted, unless they persist.
///
/// It needs `DESCRIBE` on the cluster, and returns only the failures on resources that the sender may
/// describe.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FailuresQuery {
    /// The name of the only topic to report.
    pub topic: Option<String>,
    /// The id of the only client to report.
    pub client_id: Option<String>,
}

/// The failures of one client on one node, with one API, error and resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FailureReport {
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The client id, or `(other)` for the clients beyond their tenant's share of the table.
    pub client_id: String,
    /// The client's IP address, or empty if it is unknown.
    pub host: String,
    /// The name of the API, such as `Produce`.
    pub api: String,
    /// The name of the error, such as `MESSAGE_TOO_LARGE`.
    pub error: String,
    /// The resource on which the requests failed, if it is known.
    pub resource: Option<FailedResource>,
    /// Number of failed requests.
    pub count: u64,
    /// The time of the last sample that had a failure.
    pub last_at: i64,
}

/// The resource on which a request has failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "type", content = "name", rename_all = "snake_case")]
pub enum FailedResource {
    /// A topic, by name, or by id if no topic has the requested id.
    Topic(String),
    /// A group, by id.
    Group(String),
    /// A transactional id.
    TransactionalId(String),
}
