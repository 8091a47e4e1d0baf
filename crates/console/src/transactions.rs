//! Transactional ids, and hanging transactions.

mod detail;
mod hanging;
mod list;

use axum::Router;
use axum::routing::{get, post};
use maud::Markup;

use crate::view::{self, Tone, badge};

/// The states in which a transaction holds back `read_committed` consumers.
const OPEN_STATES: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/transactions", get(list::page))
        .route("/transactions/view", get(detail::page))
        .route("/transactions/hanging", get(hanging::page))
        .route("/api/v1/transactions", get(list::json))
        .route("/api/v1/transactions/view", get(detail::json))
        .route("/api/v1/transactions/hanging", get(hanging::json))
        .route("/api/v1/transactions/abort", post(hanging::abort))
}

fn tabs(current: &str) -> Markup {
    let tabs = [("Transactional ids", "/transactions".into()), ("Hanging", "/transactions/hanging".into())];
    view::tabs(&tabs, current)
}

fn is_open(state: &str) -> bool {
    OPEN_STATES.contains(&state)
}

fn state_badge(state: &str) -> Markup {
    let tone = match state {
        "CompleteCommit" => Tone::Good,
        "CompleteAbort" => Tone::Warning,
        _ if is_open(state) => Tone::Info,
        _ => Tone::Neutral,
    };
    badge(tone, state)
}
