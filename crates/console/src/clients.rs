//! The connected clients, and their telemetry.

mod detail;
mod list;
mod subscriptions;

use axum::Router;
use axum::routing::get;
use maud::{Markup, html};
use ottla_reports::report::{ClientReport, Throttling};

use crate::view::{Tone, badge, encode, format};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/clients", get(list::page))
        .route("/clients/view", get(detail::page))
        .route("/api/v1/clients", get(list::json))
        .route("/api/v1/clients/view", get(detail::json))
        .route(
            "/api/v1/clients/subscriptions",
            get(subscriptions::json).post(subscriptions::create).delete(subscriptions::delete),
        )
}

fn url_of(ClientReport { client_id, principal, host, .. }: &ClientReport) -> String {
    format!("/clients/view?id={}&principal={}&host={}", encode(client_id), encode(principal), encode(host))
}

fn badges(client: &ClientReport) -> Markup {
    html! {
        @if let Some(Throttling { ratio, .. }) = client.throttling {
            (badge(Tone::Warning, format!("Throttled {}", format::percent(ratio)))) " "
        }
        @if client.connection_count == 0 { (badge(Tone::Neutral, "Disconnected")) " " }
        @if client.is_internal { (badge(Tone::Neutral, "Internal")) " " }
        @if client.has_telemetry { (badge(Tone::Info, "Metrics")) }
    }
}
