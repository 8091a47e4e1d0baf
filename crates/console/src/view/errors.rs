//! The form of failed responses: JSON inside `/api/`, and a page elsewhere.

use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::layout::error_page;
use crate::{HttpError, Session};

/// Maximum size of an extractor's rejection that is used as a message.
const REJECTION_SIZE_MAX: usize = 4096;

/// Rewrites each [`HttpError`] and each rejection of an extractor. It is a middleware for
/// `axum::middleware::from_fn`, and leaves finished pages alone, so it may be applied twice.
pub async fn error_pages(request: Request, next: Next) -> Response {
    let is_api = request.uri().path().starts_with("/api/");
    let session = request.extensions().get::<Session>().cloned();
    let response = next.run(request).await;

    let status = response.status();
    let is_page =
        response.headers().get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"text/html"));
    if is_page || !(status.is_client_error() || status.is_server_error()) {
        return response;
    }

    // A handler's error is an extension of its response. An extractor's rejection has only a text body.
    let (mut parts, body) = response.into_parts();
    let error = match parts.extensions.get::<HttpError>() {
        Some(error) => error.clone(),
        None => match to_bytes(body, REJECTION_SIZE_MAX).await {
            Ok(text) if !text.is_empty() => HttpError::new(status, String::from_utf8_lossy(&text)),
            _ => HttpError::new(status, status.canonical_reason().unwrap_or("error").to_lowercase()),
        },
    };

    // The status and the other headers of the original response are kept.
    let rewritten =
        if is_api { error.into_response() } else { error_page(session.as_ref(), &error).into_response() };
    let (rewritten, body) = rewritten.into_parts();
    parts.headers.remove(CONTENT_LENGTH);
    parts.headers.extend(rewritten.headers);
    Response::from_parts(parts, body)
}

/// Responds to a path without a route.
pub(crate) async fn not_found() -> HttpError {
    HttpError::not_found("nothing exists at this path")
}
