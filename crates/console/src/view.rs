//! The layout, components and assets that all pages share.

use axum::Router;

pub(crate) fn routes() -> Router {
    Router::new()
}
