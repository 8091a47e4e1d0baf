//! The errors of pages and of the JSON API.

use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use ottla_protocol::error::ErrorCode;
use ottla_reports::QueryError;
use serde_json::json;

/// A failed HTTP request. Its response is `{"error": message}`. The error is also an extension of that
/// response, from which an error page is rendered outside of `/api/`.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct HttpError {
    /// The status code.
    pub status: StatusCode,
    /// The cause, and if possible the remedy.
    pub message: String,
}

impl HttpError {
    /// Creates an error.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    /// Creates the error for an invalid parameter or body.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates the error for a resource that does not exist.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }
}

/// Limits the time of a call to the cluster, whose retries would otherwise hold a page for a minute.
pub(crate) async fn within<T, E: Into<HttpError>>(
    timeout: Duration,
    call: impl Future<Output = Result<T, E>>,
) -> Result<T, HttpError> {
    let Ok(result) = tokio::time::timeout(timeout, call).await else {
        let message = format!("the cluster did not respond within {timeout:?}; see the diagnosis");
        return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message));
    };
    result.map_err(Into::into)
}

fn status_of(code: Option<ErrorCode>) -> StatusCode {
    match code {
        Some(code) if code.name().ends_with("AUTHORIZATION_FAILED") => StatusCode::FORBIDDEN,
        Some(
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::TRANSACTIONAL_ID_NOT_FOUND
            | ErrorCode::RESOURCE_NOT_FOUND,
        ) => StatusCode::NOT_FOUND,
        Some(ErrorCode::TOPIC_ALREADY_EXISTS | ErrorCode::NON_EMPTY_GROUP) => StatusCode::CONFLICT,
        Some(code) if !code.is_retriable() => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

impl From<ottla_client::Error> for HttpError {
    fn from(error: ottla_client::Error) -> Self {
        Self::new(status_of(error.code()), error.to_string())
    }
}

impl From<QueryError> for HttpError {
    fn from(error: QueryError) -> Self {
        Self::new(status_of(error.code()), error.to_string())
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(json!({ "error": self.message }))).into_response();
        response.extensions_mut().insert(self);
        response
    }
}
