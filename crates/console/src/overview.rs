//! The overview, brokers and events.

mod broker;
mod brokers;
mod events;
mod model;
mod page;
pub(crate) mod traffic;

use axum::routing::get;
use axum::{Json, Router};

use crate::Session;
use crate::view::ListParams;

pub(crate) fn routes() -> Router {
    let overview =
        async |session: Session, params: ListParams| model::load(&session, &params).await.map(Json);
    Router::new()
        .route("/", get(page::show))
        .route("/brokers", get(brokers::show))
        .route("/brokers/{id}", get(broker::show))
        .route("/events", get(events::show))
        .route("/api/v1/overview", get(overview))
        .route("/api/v1/brokers", get(brokers::json))
        .route("/api/v1/brokers/{id}", get(broker::json))
        .route("/api/v1/events", get(events::json))
}
