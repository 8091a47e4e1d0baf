//! The connected clients, and their telemetry.

use axum::Router;

pub(crate) fn routes() -> Router {
    Router::new()
}
