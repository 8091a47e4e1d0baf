//! The latest diagnosis of one user, from which every page takes its badges.
//!
//! A diagnosis waits for all brokers, which takes seconds while one hangs. It therefore runs in the
//! background, and a page shows the previous result. It is kept by user, because it depends on ACLs.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use ottla_reports::Cluster;
use ottla_reports::diagnosis::{Diagnosis, diagnose};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Findings;
use crate::Session;

/// Age from which a page starts another diagnosis. It is below the interval of the live regions.
const REFRESH_AGE: Duration = Duration::from_secs(3);
/// Age from which a result is no longer shown.
const AGE_MAX: Duration = Duration::from_secs(15);
/// Maximum time for which a page waits for a diagnosis, if there is no result to show.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// The cached diagnosis of one user. Clones share it.
#[derive(Clone, Default)]
pub struct RecentFindings(Arc<watch::Sender<State>>);

#[derive(Default)]
struct State {
    latest: Option<(Instant, Arc<Findings>)>,
    is_running: bool,
}

impl RecentFindings {
    /// Returns the latest result at once. It is empty and not known if there is no recent one.
    pub(crate) fn latest(&self) -> Arc<Findings> {
        self.0.borrow().younger_than(AGE_MAX).cloned().unwrap_or_default()
    }

    /// Keeps the result of a diagnosis.
    pub(crate) fn store(&self, diagnosis: &Diagnosis) {
        let findings = Arc::new(Findings::of_diagnosis(diagnosis));
        self.0.send_modify(|state| state.latest = Some((Instant::now(), findings)));
    }

    /// Starts a diagnosis in the background, unless one is running or the latest result is still fresh.
    fn maybe_refresh(&self, cluster: &Cluster) {
        let is_due = self.0.send_if_modified(|state| {
            let is_due = !state.is_running && state.younger_than(REFRESH_AGE).is_none();
            state.is_running |= is_due;
            is_due
        });
        if !is_due {
            return;
        }

        // The task is detached, because it must outlive the request. The timeouts of its queries end it.
        let this = self.clone();
        let cluster = cluster.clone();
        tokio::spawn(async move {
            if let Ok(diagnosis) = diagnose(&cluster).await {
                this.store(&diagnosis);
            }
            this.0.send_modify(|state| state.is_running = false);
        });
    }
}

impl State {
    fn younger_than(&self, age: Duration) -> Option<&Arc<Findings>> {
        self.latest.as_ref().filter(|(at, _)| at.elapsed() < age).map(|(_, findings)| findings)
    }
}

/// Keeps the user's findings recent. It is a middleware for `axum::middleware::from_fn`.
pub(crate) async fn refresh(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let query = request.uri().query().unwrap_or_default();

    // The JSON API has no badges, but can sort by them. The overview (`/`) and `/diagnosis` run and store a
    // diagnosis of their own.
    let needs_findings = request.method() == Method::GET
        && (!path.starts_with("/api/") || query.contains("sort="))
        && !path.starts_with("/assets/")
        && !["/", "/diagnosis"].contains(&path);
    if !needs_findings {
        return next.run(request).await;
    }
    let session = request.extensions().get::<Session>().cloned();
    let Some(Session { cluster, findings, .. }) = session else { return next.run(request).await };

    // Without a result, the page would have no badges, so it waits briefly for the first diagnosis.
    if !findings.latest().is_known() {
        findings.maybe_refresh(&cluster);
        let mut states = findings.0.subscribe();
        let _ = tokio::time::timeout(WAIT_MAX, states.wait_for(|state| !state.is_running)).await;
    }

    let response = next.run(request).await;

    // A monitor handles one query at a time, so an earlier start would delay the page.
    findings.maybe_refresh(&cluster);
    response
}
