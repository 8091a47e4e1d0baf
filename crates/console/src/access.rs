//! Users, ACLs and quotas.

mod acls;
mod grant;
pub(crate) mod quotas;
mod users;

use axum::Router;
use axum::routing::get;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/users", get(users::page))
        .route("/acls", get(acls::page))
        .route("/quotas", get(quotas::page))
        .route("/api/v1/users", get(users::json).post(users::create).put(users::alter).delete(users::delete))
        .route("/api/v1/acls", get(acls::json).post(acls::create).delete(acls::delete))
        .route("/api/v1/quotas", get(quotas::json).put(quotas::set).delete(quotas::delete))
}
