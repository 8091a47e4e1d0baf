//! The series of kafka_exporter for the whole cluster, which one node collects from all brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use ottla_reports::Cluster;
use ottla_reports::report::MetricsQuery;

use super::definition::Scope;
use super::{Metric, Writer};
use crate::Monitor;
use crate::viewer::Viewer;

/// Maximum time to connect to the cluster. The queries have their own timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The lines of each metric from one broker, by name.
type Lines = BTreeMap<String, String>;

/// Responds to a [`MetricsQuery`]. The series name every topic and group, so it needs the rights of a node.
pub(crate) fn own_lines(monitor: &Monitor, viewer: &Viewer<'_>) -> Result<Lines, ErrorCode> {
    viewer.check_cluster(AclOperation::ClusterAction)?;
    let mut out = writer(monitor);
    monitor.write_sampled_metrics(&mut out);
    Ok(out.into_lines())
}

/// Queries all other unfenced brokers. The result is `None` for those that do not respond.
pub(super) async fn query_others(monitor: &Monitor) -> Vec<Option<Lines>> {
    let image = monitor.sources.image();
    let own = monitor.sources.config.node.id;
    let brokers = image.cluster.brokers.iter().filter(|(id, broker)| **id != own && !broker.fenced);
    let others: Vec<BrokerId> = brokers.map(|(id, _)| *id).collect();
    if others.is_empty() {
        return Vec::new();
    }

    // Scrapes are rare, and a new client has the current addresses and credentials.
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, monitor.sources.connect(|_| {})).await;
    let cluster = match connected.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(client) => Cluster::new(client),
        Err(error) => {
            tracing::debug!(%error, "failed to connect for /metrics/cluster; omitting the other brokers");
            return vec![None; others.len()];
        }
    };

    let query = async |broker| {
        let result = cluster.query(broker, &MetricsQuery {}).await;
        result
            .inspect_err(|error| tracing::debug!(%broker, %error, "broker omitted from /metrics/cluster"))
            .ok()
    };
    join_all(others.into_iter().map(query)).await
}

/// Returns this node's series together with those of `others`.
pub(super) fn merge(monitor: &Monitor, others: Vec<Option<Lines>>) -> Writer {
    let mut out = writer(monitor);
    out.has_controller_series = true;
    monitor.write_sampled_metrics(&mut out);

    let missing = others.iter().filter(|lines| lines.is_none()).count();
    out.merge(&others.into_iter().flatten().collect::<Vec<_>>());
    out.add(Metric::ClusterScrapeMissingBrokers, &[], missing);
    out
}

fn writer(monitor: &Monitor) -> Writer {
    let has_partition_metrics = monitor.sources.config.monitor.has_partition_metrics;
    Writer::new(|row| row.scope == Scope::Cluster && (has_partition_metrics || !row.is_per_partition()))
}
