//! The overview, brokers and events.

mod broker;
mod events;
mod model;
mod page;
mod traffic;

use axum::routing::get;
use axum::{Json, Router};

use crate::Session;

pub(crate) fn routes() -> Router {
    let overview = async |session: Session| model::load(&session.cluster).await.map(Json);
    Router::new()
        .route("/", get(page::show))
        .route("/brokers/{id}", get(broker::show))
        .route("/events", get(events::show))
        .route("/api/v1/overview", get(overview))
        .route("/api/v1/brokers/{id}", get(broker::json))
        .route("/api/v1/events", get(events::json))
}
