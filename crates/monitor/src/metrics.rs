//! The metrics, in Prometheus' text format. `table` defines all of them.
//!
//! A scrape reads the current counters of the shards. The gauges of replicas, groups and clients come from
//! the monitor's latest samples.

pub(crate) mod cluster;
mod definition;
mod node;
mod reference;
mod shards;
mod table;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::error::ErrorCode;
use tokio::sync::oneshot;

pub use self::reference::metrics_reference;
pub(crate) use self::table::Metric;
pub(crate) use self::writer::{SCRAPE_SIZE_MAX, Writer, shorten_label};
use crate::Monitor;
use crate::viewer::Viewer;

/// Maximum time for which a query waits for the shards' counters. Other queries wait meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads the counters of this node. Returns the function that renders its series, in chunks of text. That
/// function may take long, so it must run on a blocking thread.
pub async fn scrape_node(monitor: Arc<Monitor>) -> impl FnOnce() -> Vec<String> + Send {
    let counters = &monitor.traffic.counters;
    let window_start = monitor.traffic.window_start();
    let (now, ()) = tokio::join!(counters.read(&monitor.sources), counters.read_topics(&monitor.sources));

    move || {
        let has_partition_metrics = monitor.sources.config.monitor.has_partition_metrics;
        let mut out = Writer::new(|row| has_partition_metrics || !row.is_per_partition());
        out.has_controller_series = now.control_plane.status.is_active_controller;
        shards::write(&mut out, &monitor, &now, &window_start);
        node::write(&mut out, &monitor, &now, &window_start);
        monitor.write_sampled_metrics(&mut out);
        out.with_omitted_count().finish()
    }
}

/// Responds to a query for this node's series, on a blocking thread. They name every topic and group, so it
/// needs the rights of a node.
///
/// Errors: `CLUSTER_AUTHORIZATION_FAILED`; `REQUEST_TIMED_OUT` if the counters cannot be read.
pub(crate) fn query_scrape(monitor: &Arc<Monitor>, viewer: &Viewer<'_>) -> Result<Vec<String>, ErrorCode> {
    viewer.check_cluster(AclOperation::ClusterAction)?;

    // `Handle::block_on` would panic if the runtime shuts down meanwhile.
    let (sender, result) = oneshot::channel();
    let reading = scrape_node(Arc::clone(monitor));
    tokio::spawn(async move { drop(sender.send(tokio::time::timeout(READ_TIMEOUT, reading).await)) });
    let render = result.blocking_recv().ok().and_then(Result::ok).ok_or(ErrorCode::REQUEST_TIMED_OUT)?;
    Ok(render())
}

/// Like [`scrape_node`], for the series of kafka_exporter, which it collects from all brokers.
pub async fn scrape_cluster(monitor: Arc<Monitor>) -> impl FnOnce() -> Vec<String> + Send {
    let others = cluster::query_others(&monitor).await;
    move || cluster::merge(&monitor, others).with_omitted_count().finish()
}
