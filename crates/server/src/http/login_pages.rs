//! The routes that start and end a browser session.

use std::sync::Arc;

use axum::extract::{FromRequest, Query, Request, State};
use axum::http::header::SET_COOKIE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Extension, Form, Router};
use ottla_broker::security::sasl::SaslListener;
use ottla_console::HttpError;
use ottla_console::view::{self, LoginForm};
use serde::Deserialize;

use super::connections::Peer;
use super::gate::{self, Gate};
use super::limits::read_body;
use super::logins::Credentials;

/// The path of the login page and of its form.
pub(super) const LOGIN_PATH: &str = "/login";
/// Maximum size in bytes of the form, which may contain a JWT.
const FORM_SIZE_MAX: usize = 64 << 10;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    username: String,
    password: String,
    token: String,
    /// The page to open after the login.
    next: String,
}

pub(super) fn routes() -> Router<Arc<Gate>> {
    Router::new().route(LOGIN_PATH, get(page).post(log_in)).route("/logout", post(log_out))
}

async fn page(
    State(gate): State<Arc<Gate>>,
    Extension(peer): Extension<Peer>,
    Query(Fields { next, .. }): Query<Fields>,
) -> Result<Response, HttpError> {
    Ok(match mechanisms(&gate, &peer)? {
        Some(sasl) => render(&sasl, "", &next, None),
        None => Redirect::to(local_path(&next)).into_response(),
    })
}

/// Verifies the form. It responds with a session cookie and a redirect, or with the form and an error.
async fn log_in(
    State(gate): State<Arc<Gate>>,
    Extension(peer): Extension<Peer>,
    request: Request,
) -> Result<Response, HttpError> {
    let sasl =
        mechanisms(&gate, &peer)?.ok_or_else(|| HttpError::not_found("this console has no login form"))?;

    // The body is read here, so that the form's size and time limits apply.
    let (parts, body) = request.into_parts();
    let headers = parts.headers.clone();
    let request = Request::from_parts(parts, read_body(body, FORM_SIZE_MAX, |_| Ok(())).await?.into());
    let form = Form::from_request(request, &()).await;
    let Form(Fields { username, password, token, next }) =
        form.map_err(|rejection| HttpError::new(rejection.status(), rejection.body_text()))?;

    let credentials = match token.trim() {
        "" => Credentials::Password { user: username.clone(), password },
        token => Credentials::Token(token.to_owned()),
    };

    Ok(match gate.logins.log_in(&gate.monitor.sources, &sasl, &peer, &headers, credentials).await {
        Ok(cookie) => ([(SET_COOKIE, cookie)], Redirect::to(local_path(&next))).into_response(),
        Err(error) => (error.status, render(&sasl, &username, &next, Some(&error.message))).into_response(),
    })
}

async fn log_out(
    State(gate): State<Arc<Gate>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
) -> impl IntoResponse {
    (StatusCode::NO_CONTENT, [(SET_COOKIE, gate.logins.log_out(&peer, &headers))])
}

/// Returns the mechanisms that the form can use, or `None` if there is no login or it needs a certificate.
fn mechanisms(gate: &Gate, peer: &Peer) -> Result<Option<Arc<SaslListener>>, HttpError> {
    Ok(gate::login_methods(gate.policies.current(), peer)?.and_then(|methods| methods.sasl))
}

fn render(sasl: &SaslListener, username: &str, next: &str, error: Option<&str>) -> Response {
    let has_password = sasl.accepts_passwords();
    let has_token = sasl.accepts_bearer_tokens();
    view::login_page(LoginForm { has_password, has_token, username, next, error }).into_response()
}

/// Returns `next` if it is a path on this server, so that a crafted link cannot lead to another site after
/// the login. Browsers read a backslash as a slash, and ignore tabs and line breaks.
fn local_path(next: &str) -> &str {
    let is_plain = next.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && next.starts_with('/') && !next.starts_with("//") { next } else { "/" }
}
