//! The user of an HTTP request.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use ottla_protocol::budget::Tenant;
use ottla_registry::Registry;
use ottla_registry::workers::Workers;
use ottla_reports::Cluster;

use crate::{HttpError, RecentFindings};

/// The user of an HTTP request, and the connections that act for that user. Handlers take it as an extractor.
#[derive(Clone)]
pub struct Session {
    /// The cluster, with the user's rights.
    pub cluster: Cluster,
    /// The name of the logged-in user, or `None` if the console requires no login.
    pub user: Option<Arc<str>>,
    /// `true` if requests that change anything are rejected before they reach a handler.
    pub is_read_only: bool,
    /// The latest diagnosis with these rights. All requests that share `cluster` should share it.
    pub findings: RecentFindings,
    /// The user's share of the node's schema workers.
    pub workers: Workers,
    /// The tenant that is charged for the request.
    pub tenant: Tenant,
}

impl Session {
    /// Returns the cluster's schema registry, with the user's rights. What it reads stays reserved until it
    /// is dropped.
    pub(crate) fn registry(&self) -> Registry {
        crate::memory::charging(Registry::of_cluster(&self.cluster), &self.tenant)
    }
}

impl<S: Sync> FromRequestParts<S> for Session {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, HttpError> {
        parts
            .extensions
            .get()
            .cloned()
            .ok_or_else(|| HttpError::new(StatusCode::UNAUTHORIZED, "log in first"))
    }
}
