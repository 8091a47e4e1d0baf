//! The failed requests of this node's clients: their collection from the shards, and the queries for them.

mod findings;
mod remedies;
#[cfg(test)]
mod tests;
mod window;

use std::cmp::Reverse;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker::metrics::failures::{FailureKey, FailureTable, Resource};
use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_protocol::error::ErrorCode;
use ottla_reports::report::{FailedResource, FailureReport, FailuresQuery, Finding, Listing};
use tokio::sync::oneshot;

use self::window::{FailureWindow, Row};
use crate::host::ShardRequest;
use crate::sources::Sources;
use crate::viewer::Viewer;

/// Maximum time to wait for a shard. A shard that is late keeps its failures for the next sample.
const SHARD_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of rows in the result of a [`FailuresQuery`].
const REPORTS_MAX: usize = 1000;
/// Maximum number of rows that the services add between two samples, without the headroom of their budget.
const SERVICE_ROWS_MAX: usize = 256;

/// The recent failures of a node's clients.
#[derive(Default)]
pub(crate) struct Failures {
    window: Mutex<FailureWindow>,
    /// The requests that the node's services have rejected since the last sample. No shard has seen them.
    of_services: Mutex<FailureTable<u64>>,
}

impl Failures {
    pub fn record(&self, key: FailureKey) {
        if let Some(count) = self.lock_services().value_mut(key, SERVICE_ROWS_MAX) {
            *count += 1;
        }
    }

    pub async fn sample(&self, sources: &Sources) {
        let requests = sources.data_shards().map(async |index| {
            let (reply, table) = oneshot::channel();
            sources.host.send(index, ShardRequest::TakeFailures(reply));
            tokio::time::timeout(SHARD_TIMEOUT, table).await.ok()?.ok()
        });
        let mut tables: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        tables.push(std::mem::take(&mut *self.lock_services()));

        self.lock().add_sample(&tables, sources.host.now().wall);
    }

    pub fn list(
        &self,
        viewer: &Viewer<'_>,
        query: &FailuresQuery,
    ) -> Result<Listing<FailureReport>, ErrorCode> {
        viewer.check_cluster(AclOperation::Describe)?;

        let mut rows = self.lock().recent();
        if let Some(client_id) = &query.client_id {
            rows.retain(|row| *row.key.client_id == **client_id);
        }
        if let Some(name) = &query.topic {
            let topic = Some(Resource::Topic(name.as_str().into()));
            rows.retain(|row| row.key.resource == topic);
        }
        rows.retain(|row| is_visible(viewer, &row.key));

        rows.sort_by_key(|row| Reverse(row.count));
        Ok(Listing { total: rows.len(), items: rows.iter().take(REPORTS_MAX).map(report).collect() })
    }

    pub fn findings(&self, sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
        if viewer.check_cluster(AclOperation::Describe).is_err() {
            return Vec::new();
        }

        let mut rows = self.lock().symptoms();
        rows.retain(|row| is_visible(viewer, &row.key));
        findings::of(rows, sources.config.node.id, sources.config.monitor.interval)
    }

    fn lock(&self) -> MutexGuard<'_, FailureWindow> {
        self.window.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_services(&self) -> MutexGuard<'_, FailureTable<u64>> {
        self.of_services.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_visible(viewer: &Viewer<'_>, key: &FailureKey) -> bool {
    match &key.resource {
        Some(Resource::Topic(name)) => viewer.sees_topic(name),
        Some(Resource::Group(id)) => viewer.sees_group(id),
        Some(Resource::TransactionalId(id)) => {
            viewer.is_allowed(AclOperation::Describe, ResourceType::TransactionalId, id)
        }
        None => true,
    }
}

/// Returns the client's address, or `None` if it is unknown: the HTTP producer sends the requests of all of a
/// user's addresses on one connection.
fn host(key: &FailureKey) -> Option<String> {
    (!key.address.is_unspecified()).then(|| key.address.to_string())
}

fn report(Row { key, count, last_at }: &Row) -> FailureReport {
    let resource = key.resource.as_ref().map(|resource| match resource {
        Resource::Topic(name) => FailedResource::Topic(name.to_string()),
        Resource::Group(id) => FailedResource::Group(id.to_string()),
        Resource::TransactionalId(id) => FailedResource::TransactionalId(id.to_string()),
    });
    FailureReport {
        principal: format!("User:{}", key.user),
        client_id: key.client_id.to_string(),
        host: host(key).unwrap_or_default(),
        api: key.api.name().to_owned(),
        error: key.error.name().to_owned(),
        resource,
        count: *count,
        last_at: last_at.0,
    }
}
