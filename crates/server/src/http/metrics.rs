//! The Prometheus endpoint.

use std::sync::Arc;

use axum::Router;

use crate::monitor::Monitor;

pub(super) fn routes() -> Router<Arc<Monitor>> {
    Router::new()
}
