//! The Prometheus endpoint.

mod definition;
pub(crate) mod reference;
mod table;
mod writer;

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::routing::get;

pub(crate) use self::table::Metric;
pub(crate) use self::writer::Writer;
use crate::monitor::Monitor;

pub(super) fn routes() -> Router<Arc<Monitor>> {
    Router::new().route("/metrics", get(node_metrics))
}

async fn node_metrics(State(monitor): State<Arc<Monitor>>) -> String {
    let has_partition_metrics = monitor.sources.config.monitor.has_partition_metrics;
    let mut out = Writer::new(|row| has_partition_metrics || !row.is_per_partition());
    out.has_controller_series = monitor.sources.node_status().is_active_controller;
    let render = move || {
        monitor.write_sampled_metrics(&mut out);
        out.finish().concat()
    };
    tokio::task::spawn_blocking(render).await.unwrap_or_default()
}
