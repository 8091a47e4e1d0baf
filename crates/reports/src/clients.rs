//! The clients of all brokers and their recent errors, for the console and the command line.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;

use crate::report::{
    ClientReport, ClientsQuery, ConnectionProblem, ConnectionProblemsQuery, FailedResource, FailureReport,
    FailuresQuery,
};
use crate::{Cluster, QueryError, Unavailable};

/// The clients of a cluster.
#[derive(Debug, Serialize)]
pub struct ClientList {
    /// The clients, sorted by client id, principal and host.
    pub items: Vec<ClientReport>,
    /// Number of matching clients. It is a lower bound if a broker has more than the query's limit.
    pub total: usize,
    /// The recent errors, most frequent first. A client that cannot connect appears only here.
    pub errors: Vec<ClientError>,
    /// The brokers whose clients or errors are missing.
    pub unavailable: Vec<Unavailable>,
}

/// The recent occurrences of one error of one client, on all brokers. An unknown name is empty.
#[derive(Debug, Serialize)]
pub struct ClientError {
    /// The client id.
    pub client_id: String,
    /// The principal, such as `User:alice`. A failed login has only claimed it.
    pub principal: String,
    /// The IP address.
    pub host: String,
    /// The name of a request's error code, or the title of a connection's problem.
    pub error: String,
    /// The API and the resource of a request, or the reason and the listener of a connection.
    pub detail: String,
    /// Number of occurrences.
    pub count: u64,
    /// The Unix time of the latest occurrence, in milliseconds.
    pub last_at: i64,
}

/// Lists the clients and the errors that match the filter of `query`.
///
/// Errors: those of [`Cluster::query_all`].
pub async fn list(cluster: &Cluster, query: &ClientsQuery) -> Result<ClientList, QueryError> {
    let all_failures = FailuresQuery::default();
    let (listings, problems, failures) = tokio::try_join!(
        cluster.query_all(query),
        cluster.query_all(&ConnectionProblemsQuery {}),
        cluster.query_all(&all_failures),
    )?;

    // A client that is connected to several brokers is in the total of each. So the totals cannot be added,
    // and the largest one is a lower bound.
    let mut clients = BTreeMap::new();
    let mut total = 0;
    for (_, listing) in listings.results {
        total = listing.total.max(total);
        for client in listing.items {
            let key = (client.client_id.clone(), client.principal.clone(), client.host.clone());
            clients.entry(key).and_modify(|sum| merge(sum, &client)).or_insert(client);
        }
    }

    let of_connections = problems.results.into_iter().flat_map(|(_, rows)| rows).map(ClientError::from);
    let of_requests =
        failures.results.into_iter().flat_map(|(_, listing)| listing.items).map(ClientError::from);
    let mut errors = merge_errors(of_connections.chain(of_requests).collect());

    let filter = query.filter.to_lowercase();
    errors.retain(|error| error.names().iter().any(|name| name.to_lowercase().contains(&filter)));

    // A broker that has failed several of the three queries is listed once.
    let mut unavailable = [listings.unavailable, problems.unavailable, failures.unavailable].concat();
    unavailable.sort_by_key(|missing| missing.node);
    unavailable.dedup_by_key(|missing| missing.node);

    Ok(ClientList {
        total: total.max(clients.len()),
        items: clients.into_values().collect(),
        errors,
        unavailable,
    })
}

/// Adds the report of one node to `total`, the same client's report from other nodes. Quotas apply to each
/// broker separately, so the strongest throttling is kept.
pub fn merge(total: &mut ClientReport, other: &ClientReport) {
    total.software = total.software.take().or_else(|| other.software.clone());
    total.is_internal |= other.is_internal;
    total.connection_count += other.connection_count;
    total.request_rate += other.request_rate;
    total.bytes_in_rate += other.bytes_in_rate;
    total.bytes_out_rate += other.bytes_out_rate;
    total.has_telemetry |= other.has_telemetry;

    let ratio = |client: &ClientReport| client.throttling.as_ref().map_or(0.0, |throttling| throttling.ratio);
    if ratio(other) > ratio(total) {
        total.throttling.clone_from(&other.throttling);
    }
}

/// Adds up the errors that differ only in their count and time, and returns the most frequent first.
fn merge_errors(mut errors: Vec<ClientError>) -> Vec<ClientError> {
    errors.sort_by(|left, right| left.names().cmp(&right.names()));

    let mut merged = Vec::<ClientError>::new();
    for error in errors {
        match merged.last_mut() {
            Some(last) if last.names() == error.names() => {
                last.count += error.count;
                last.last_at = last.last_at.max(error.last_at);
            }
            _ => merged.push(error),
        }
    }

    merged.sort_by_key(|error| Reverse(error.count));
    merged
}

impl ClientError {
    fn names(&self) -> [&str; 5] {
        [&self.client_id, &self.principal, &self.host, &self.error, &self.detail]
    }
}

impl From<ConnectionProblem> for ClientError {
    fn from(problem: ConnectionProblem) -> Self {
        let ConnectionProblem { kind, client_id, user, host, listener, reason, count, last_at, .. } = problem;
        let principal = if user.is_empty() { user } else { format!("User:{user}") };
        let detail = format!("{reason} (listener {listener})");
        Self { client_id, principal, host, error: kind.title().to_owned(), detail, count, last_at }
    }
}

impl From<FailureReport> for ClientError {
    fn from(failure: FailureReport) -> Self {
        let FailureReport { client_id, principal, host, api, error, resource, count, last_at, .. } = failure;
        let detail = match resource {
            Some(FailedResource::Topic(name)) => format!("{api} for topic {name}"),
            Some(FailedResource::Group(id)) => format!("{api} for group {id}"),
            Some(FailedResource::TransactionalId(id)) => format!("{api} for transactional id {id}"),
            None => api,
        };
        Self { client_id, principal, host, error, detail, count, last_at }
    }
}
