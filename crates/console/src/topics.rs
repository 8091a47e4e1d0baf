//! Topics and their records.

use axum::Router;

pub(crate) fn routes() -> Router {
    Router::new()
}
