//! Groups of all four kinds.

use axum::Router;

pub(crate) fn routes() -> Router {
    Router::new()
}
