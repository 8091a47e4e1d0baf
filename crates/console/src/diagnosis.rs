//! The diagnosis of a whole cluster.

use axum::Router;

pub(crate) fn routes() -> Router {
    Router::new()
}
