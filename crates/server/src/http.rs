//! The HTTP listener: metrics, health probes and the console (docs/design/security.md#console).
//!
//! | paths | checks |
//! |---|---|
//! | the console's assets | none |
//! | the probes | [`gate::check_probe`] |
//! | the metrics | [`gate::check_scrape`] |
//! | `/login`, `/logout` | [`gate::check_request`] |
//! | all others | [`gate::check_request`] and [`gate::add_session`] |

mod api;
mod browser;
mod connections;
mod failed_logins;
mod gate;
mod health;
mod limits;
mod listener;
mod login_pages;
mod login_table;
mod logins;
pub(crate) mod metrics;
mod policy;
#[cfg(test)]
mod tests;
mod throttle;
mod write_timeout;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use axum::http::header::CONNECTION;
use axum::middleware::{from_fn, from_fn_with_state, map_response};
use axum::response::Response;
use ottla_console::{HttpError, view};
use ottla_registry::workers::WorkerPool;
use tokio::sync::watch;

pub(crate) use self::api::ApiListener;
use self::connections::Connections;
use self::gate::Gate;
pub(crate) use self::listener::{HttpEndpoint, HttpListener};
use ottla_monitor::Monitor;

/// Maximum number of connections until the node has divided its descriptors.
const STARTING_CONNECTIONS_MAX: usize = 16;

/// The server of a bound listener. Dropping it closes the listener and its connections.
pub(crate) struct HttpServer {
    endpoint: HttpEndpoint,
    connections: Connections,
    wait_reason: watch::Receiver<Option<String>>,
}

impl HttpServer {
    /// Registers the listener with the current runtime.
    pub fn new(HttpListener { endpoint, sockets, wait_reason }: HttpListener) -> io::Result<Self> {
        Ok(Self {
            connections: Connections::new(sockets, Arc::clone(&endpoint.policies))?,
            endpoint,
            wait_reason: wait_reason.subscribe(),
        })
    }

    /// Reports that the node is alive and not ready, until the future is dropped. It needs no monitor.
    pub async fn serve_probes(&mut self) -> Infallible {
        // A connection keeps the router with which it was accepted. So it is closed after each response, or
        // it would still report "starting" after the start.
        let router = health::startup_routes(self.wait_reason.clone())
            .fallback(async || starting())
            .layer(map_response(async |response: Response| ([(CONNECTION, "close")], response)))
            .layer(map_response(browser::add_headers));
        self.connections.serve(&router, STARTING_CONNECTIONS_MAX).await
    }

    /// Serves all routes, until the future is dropped.
    ///
    /// Errors: the system provides no random numbers.
    pub async fn serve(
        mut self,
        monitor: Arc<Monitor>,
        workers: WorkerPool,
        connection_count_max: usize,
    ) -> anyhow::Result<()> {
        let gate = Arc::new(Gate::new(monitor, workers, &self.endpoint, connection_count_max)?);
        let router = router(&gate);

        tokio::select! {
            never = self.connections.serve(&router, connection_count_max) => match never {},
            never = gate.clusters.close_idle() => match never {},
        }
    }
}

/// Returns all routes, each behind the checks that the module's table lists.
fn router(gate: &Arc<Gate>) -> Router {
    let state = || Arc::clone(gate);
    let console = login_pages::routes()
        .with_state(state())
        .fallback_service(ottla_console::routes().layer(from_fn_with_state(state(), gate::add_session)))
        .layer(from_fn_with_state(state(), gate::check_request))
        .layer(from_fn(view::error_pages));

    Router::new()
        .merge(health::routes().route_layer(from_fn_with_state(state(), gate::check_probe)))
        .merge(metrics::routes().route_layer(from_fn_with_state(state(), gate::check_scrape)))
        .with_state(Arc::clone(&gate.monitor))
        .merge(view::routes())
        .fallback_service(console)
        .layer(map_response(browser::add_headers))
}

fn starting() -> HttpError {
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "this node is starting; try again shortly")
}
