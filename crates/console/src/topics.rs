//! Topics and their records. No request of this module lets a broker create a topic automatically.

mod changes;
mod configs;
mod consumers;
mod detail;
mod frame;
mod history;
mod list;
mod metadata;
mod partitions;
mod produce;
mod records;
mod trash;
mod usage;

use axum::Router;
use axum::routing::{delete, get, post, put};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/topics", get(list::page))
        .route("/topics/{name}/partitions", get(partitions::page))
        .route("/topics/{name}/groups", get(consumers::page))
        .route("/topics/{name}/usage", get(usage::page))
        .route("/topics/{name}/configs", get(configs::page))
        .route("/topics/{name}/history", get(history::page))
        .route("/api/v1/topics", get(list::api).post(changes::create))
        .route("/api/v1/topics/{name}", get(detail::api).delete(changes::delete))
        .route("/api/v1/topics/{name}/partitions", get(partitions::api).post(changes::add_partitions))
        .route("/api/v1/topics/{name}/groups", get(consumers::api))
        .route("/api/v1/topics/{name}/rates", get(usage::rates_api))
        .route("/api/v1/topics/{name}/usage", get(usage::api))
        .route("/api/v1/topics/{name}/usage/summary", get(usage::summary_api))
        .route("/api/v1/topics/{name}/configs", get(configs::api))
        .route("/api/v1/topics/{name}/configs/{key}", put(configs::set).delete(configs::reset))
        .route("/trash", get(trash::page))
        .route("/api/v1/trash", get(trash::api))
        .route("/api/v1/trash/{id}", delete(trash::purge))
        .route("/api/v1/trash/{id}/restore", post(trash::restore))
        .merge(records::routes())
}
