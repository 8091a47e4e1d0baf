//! The HTTP listener: metrics, health probes and the console.

mod health;
mod listener;
pub(crate) mod metrics;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use ottla_console::{Cluster, HttpError, Session};
use tokio::sync::OnceCell;

pub(crate) use self::listener::HttpListener;
use crate::monitor::Monitor;

/// Serves HTTP until the future is dropped.
pub(crate) async fn serve(listener: HttpListener, monitor: Arc<Monitor>) -> anyhow::Result<()> {
    let shared = Arc::new((Arc::clone(&monitor), OnceCell::new()));
    let console = ottla_console::routes().layer(from_fn(move |mut request: Request, next: Next| {
        let shared = Arc::clone(&shared);
        async move {
            let (monitor, client) = &*shared;
            let client = client.get_or_try_init(|| monitor.sources.connect(|_| {})).await;
            let client =
                client.map_err(|it| HttpError::new(StatusCode::SERVICE_UNAVAILABLE, it.to_string()))?;
            request.extensions_mut().insert(Session::anonymous(Cluster::new(client.clone())));
            Ok::<_, HttpError>(next.run(request).await)
        }
    }));
    let routes = Router::new().merge(health::routes()).merge(metrics::routes()).with_state(monitor);
    let routes = routes.fallback_service(console);
    let serving = listener.sockets.into_iter().map(async |socket| {
        socket.set_nonblocking(true)?;
        axum::serve(tokio::net::TcpListener::from_std(socket)?, routes.clone()).await
    });
    futures_util::future::try_join_all(serving).await?;
    Ok(())
}
