//! The diagnosis, as a page and as JSON.

pub(crate) mod page;

use axum::routing::get;
use axum::{Json, Router};
use ottla_monitor::diagnosis::{Diagnosis, Health, diagnose};
use ottla_monitor::report::Finding;
use serde::Serialize;

use crate::view::{ListParams, Paged};
use crate::{HttpError, Session};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/diagnosis", get(page::show))
        .route("/api/v1/diagnosis", get(async |session, params| load(&session, &params).await.map(Json)))
}

/// One page of a diagnosis.
#[derive(Serialize)]
struct Model {
    #[serde(flatten)]
    health: Health,
    #[serde(flatten)]
    findings: Paged<Finding>,
}

async fn load(session: &Session, params: &ListParams) -> Result<Model, HttpError> {
    let Diagnosis { health, mut findings } = diagnose(&session.cluster).await?;
    findings.retain(|finding| params.matches(&finding.summary) || params.matches(&finding.kind));
    let total = findings.len();
    Ok(Model { health, findings: params.select(findings, total) })
}
