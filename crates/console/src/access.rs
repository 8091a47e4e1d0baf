//! Users, ACLs and quotas.

use axum::Router;

pub(crate) fn routes() -> Router {
    Router::new()
}
