//! The web console and its JSON API.
//!
//! The console is a client of its cluster. It reads and changes everything through Kafka's APIs, with the
//! rights of the logged-in user, and gets what those lack from each node's monitor (`ottla_reports`). It
//! therefore shows the same on every node, makes no authorization decisions, and cannot block a shard.
//!
//! Each subject has one module, whose functions load a model. The JSON API serializes that model, and the
//! page renders it.

mod access;
mod blocking;
mod clients;
mod diagnosis;
mod error;
mod groups;
mod history;
mod memory;
mod mirrors;
mod overview;
mod queues;
mod schemas;
mod session;
mod tables;
mod topics;
mod transactions;
pub mod view;

use axum::Router;

pub use blocking::BLOCKING_THREADS_MAX;
pub use diagnosis::RecentFindings;
pub use error::HttpError;
pub use session::Session;

/// Returns the pages, the JSON API and the assets. The caller must add a [`Session`] to each request's
/// extensions, after it has authenticated the request.
pub fn routes() -> Router {
    Router::new()
        .merge(view::routes())
        .merge(overview::routes())
        .merge(diagnosis::routes())
        .merge(history::routes())
        .merge(topics::routes())
        .merge(groups::routes())
        .merge(queues::routes())
        .merge(mirrors::routes())
        .merge(tables::routes())
        .merge(schemas::routes())
        .merge(transactions::routes())
        .merge(clients::routes())
        .merge(access::routes())
        .fallback(view::not_found)
        .layer(axum::middleware::from_fn(view::error_pages))
        .layer(axum::middleware::from_fn(diagnosis::refresh))
        .layer(axum::middleware::from_fn(memory::reserve_responses))
}
