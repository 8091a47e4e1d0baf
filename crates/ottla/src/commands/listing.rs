//! Listings that combine the responses of all coordinators, and report the parts that are missing.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::anyhow;
use ottla_client::{Admin, AutoCreate, Client, Error, GroupListing, TransactionFilter, TransactionListing};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use ottla_reports::{QueryError, Unavailable};
use tokio::task::JoinSet;

use super::explain::print_error;

/// The internal topic of the group coordinators.
const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The internal topic of the transaction coordinators.
const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The items of the coordinators that responded, and an error for each part that is missing.
pub struct Listing<T> {
    /// The items, sorted by id.
    pub items: Vec<T>,
    missing: Vec<anyhow::Error>,
}

impl<T> Listing<T> {
    /// Prints the errors, and returns the items with the exit code of the command.
    pub fn report(self) -> (Vec<T>, ExitCode) {
        let exit = if self.missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
        self.missing.into_iter().for_each(print_error);
        (self.items, exit)
    }
}

/// Converts the error of a query for `items` that needs `DESCRIBE` on the cluster. A denial names that right.
pub fn explain_denial(items: &str, error: QueryError) -> anyhow::Error {
    if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) {
        return anyhow!(
            "the {items} name other users and their addresses, so they need DESCRIBE on the cluster"
        );
    }
    error.into()
}

/// Prints an error for each broker whose `items` are missing, and returns the exit code of the command.
pub fn report_unavailable(items: &str, unavailable: &[Unavailable]) -> ExitCode {
    for Unavailable { node, reason, .. } in unavailable {
        print_error(anyhow!("the {items} of broker {node} are missing: {reason}"));
    }
    if unavailable.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the maximum time to wait for a detail that a list can do without, such as a size. It is five
/// seconds, but at least a sixth of `--timeout` and at most all of it.
pub fn detail_timeout(client: &Client) -> Duration {
    let timeout = client.options().api_timeout;
    Duration::from_secs(5).clamp(timeout / 6, timeout)
}

/// Lists the groups.
pub async fn groups(client: &Client) -> anyhow::Result<Listing<GroupListing>> {
    let list = |admin: Admin, broker| async move { admin.list_groups_of(broker).await };
    let mut listing = collect(client, "groups", OFFSETS_TOPIC, list).await?;
    listing.items.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(listing)
}

/// Lists the transactional IDs that match `filter`.
pub async fn transactions(
    client: &Client,
    filter: &TransactionFilter,
) -> anyhow::Result<Listing<TransactionListing>> {
    let list = |admin: Admin, broker| {
        let filter = filter.clone();
        async move { admin.list_transactions_of(broker, &filter).await }
    };
    let mut listing = collect(client, "transactions", TRANSACTIONS_TOPIC, list).await?;
    listing.items.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
    Ok(listing)
}

/// Fails if some transactions have no coordinator.
pub async fn check_transaction_coordinators(client: &Client) -> anyhow::Result<()> {
    check_coordinators(client, "transactions", TRANSACTIONS_TOPIC).await?.map_or(Ok(()), Err)
}

/// Returns an error if a partition of the coordinators' `topic` has no leader. The metadata omits a fenced
/// broker, so no request fails for the `items` of such a partition.
async fn check_coordinators(
    client: &Client,
    items: &str,
    topic: &str,
) -> anyhow::Result<Option<anyhow::Error>> {
    let cluster = client.refresh(&[topic], AutoCreate::Forbidden).await?;
    let Some(found) = cluster.topics.get(topic) else { return Ok(None) };

    let offline =
        found.partitions.iter().filter(|partition| cluster.leader(topic, partition.index).is_none());
    let mut brokers: Vec<_> = offline.clone().flat_map(|partition| &partition.replicas).collect();
    brokers.sort();
    brokers.dedup();
    if brokers.is_empty() {
        return Ok(None);
    }

    let brokers: Vec<_> = brokers.iter().map(|id| format!("broker {id}")).collect();
    Ok(Some(anyhow!(
        "some {items} may be missing: {} of {} partitions of `{topic}` have no leader\n  \
         Their replicas are on {}. Check `ottla cluster`.",
        offline.count(),
        found.partitions.len(),
        brokers.join(", ")
    )))
}

/// Calls `list` for all brokers concurrently. `items` names the listed things in errors, and `topic` is the
/// internal topic of their coordinators.
async fn collect<T: Send + 'static, F: Future<Output = Result<Vec<T>, Error>> + Send + 'static>(
    client: &Client,
    items: &str,
    topic: &str,
    list: impl Fn(Admin, BrokerId) -> F,
) -> anyhow::Result<Listing<T>> {
    let missing = check_coordinators(client, items, topic).await?.into_iter().collect();
    let mut listing = Listing { items: Vec::new(), missing };

    let requests: JoinSet<_> = client.cluster().brokers.keys().map(|&id| list(client.admin(), id)).collect();
    for result in requests.join_all().await {
        match result {
            Ok(items) => listing.items.extend(items),
            // Every broker rejects an invalid request or an unauthorized user.
            Err(error) if !error.is_transient() => return Err(error.into()),
            Err(error) => {
                listing.missing.push(anyhow!(error).context(format!("some {items} may be missing")))
            }
        }
    }
    Ok(listing)
}
