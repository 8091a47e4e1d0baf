//! The diagnosis, as a page and as JSON.

mod badges;
pub(crate) mod page;
mod recent;

use axum::routing::get;
use axum::{Json, Router};
use ottla_reports::diagnosis::{Diagnosis, Health, diagnose};
use ottla_reports::report::Finding;
use serde::Serialize;

pub(crate) use self::badges::Findings;
pub use self::recent::RecentFindings;
pub(crate) use self::recent::refresh;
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
    params.reject_sort()?;
    let diagnosis = diagnose(&session.cluster).await?;
    session.findings.store(&diagnosis);

    let Diagnosis { health, mut findings } = diagnosis;

    // A cause stays in the list if it, or one of its effects, matches both the subject and the filter.
    let subject = params.get("subject");
    let is_selected = |finding: &Finding| {
        let mut keys = badges::shown_on(finding).into_iter().map(badges::subject_key);
        let has_subject = subject.is_empty() || keys.any(|key| key == subject);
        has_subject && (params.matches(&finding.summary) || params.matches(&finding.kind))
    };
    findings.retain(|finding| finding.with_effects().any(is_selected));

    let total = findings.len();
    Ok(Model { health, findings: params.select(findings, total) })
}
