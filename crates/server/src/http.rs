//! The HTTP listener: metrics, health probes and the console.

mod health;
pub(crate) mod metrics;

use std::net::TcpListener;
use std::sync::Arc;

use axum::Router;
use ottla_broker::config::BrokerConfig;

use crate::monitor::Monitor;

/// Binds `ottla.http.listener`, unless it is empty.
pub(crate) fn bind(config: &BrokerConfig) -> anyhow::Result<Option<TcpListener>> {
    Ok(config.monitor.listener.as_deref().and_then(|address| TcpListener::bind(address).ok()))
}

/// Serves HTTP until the future is dropped.
pub(crate) async fn serve(listener: TcpListener, monitor: Arc<Monitor>) -> anyhow::Result<()> {
    listener.set_nonblocking(true)?;
    let routes = Router::new().merge(health::routes()).merge(metrics::routes()).with_state(monitor);
    Ok(axum::serve(tokio::net::TcpListener::from_std(listener)?, routes).await?)
}
