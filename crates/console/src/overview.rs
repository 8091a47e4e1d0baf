//! The overview, brokers and events.

use axum::Router;

pub(crate) fn routes() -> Router {
    Router::new()
}
