//! OAuth's client credentials flow, which exchanges a client id and secret for a token.
//!
//! Source: RFC 6749, section 4.4; KIP-768; Kafka `ClientCredentialsJwtRetriever`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_security::http::{Endpoint, HttpError};
use ottla_security::json;
use tokio::sync::Mutex;

use crate::error::AuthenticationError;

/// Maximum number of JSON values in a response.
const VALUE_COUNT_MAX: usize = 10_000;

/// Maximum time for which a token is reused, which bounds the use of a revoked one.
const REUSE_MAX: Duration = Duration::from_secs(3600);

/// An identity provider's token endpoint, with the client's credentials and its latest token.
pub(super) struct TokenEndpoint {
    /// Locked during a request, so that concurrent logins share its token.
    state: Arc<Mutex<State>>,
}

struct State {
    endpoint: Endpoint,
    authorization: String,
    scope: Option<String>,
    /// The latest token, and the time until which it is reused.
    cached: Option<(String, Instant)>,
}

impl TokenEndpoint {
    pub(super) fn new(endpoint: Endpoint, client_id: &str, secret: &str, scope: Option<String>) -> Self {
        let authorization = format!("Basic {}", STANDARD.encode(format!("{client_id}:{secret}")));
        Self { state: Arc::new(Mutex::new(State { endpoint, authorization, scope, cached: None })) }
    }

    /// Returns a token that has at least half of its lifetime left.
    pub(super) async fn token(&self) -> Result<String, AuthenticationError> {
        let mut state = Arc::clone(&self.state).lock_owned().await;
        if let Some((token, _)) = state.cached.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(token.clone());
        }

        // If the login times out first, the request still completes and its token serves the next login.
        let request = tokio::task::spawn_blocking(move || state.request_token());
        request.await.map_err(|error| AuthenticationError::Unavailable(error.to_string()))?
    }
}

impl State {
    fn request_token(&mut self) -> Result<String, AuthenticationError> {
        let mut form = vec![("grant_type", "client_credentials")];
        form.extend(self.scope.as_deref().map(|scope| ("scope", scope)));
        let sent_at = Instant::now();
        let body = self.endpoint.post_form(Some(&self.authorization), &form).map_err(|error| {
            let reason = format!("the request to the token endpoint failed: {error}");
            match error {
                HttpError::Status(400..=407) => AuthenticationError::Credentials(reason),
                _ => AuthenticationError::Unavailable(reason),
            }
        })?;

        let response = json::parse(&body, VALUE_COUNT_MAX).unwrap_or_default();
        let token = response["access_token"].as_str().or(response["id_token"].as_str()).ok_or_else(|| {
            AuthenticationError::Credentials("the token endpoint's response has no access_token".to_owned())
        })?;

        let lifetime = Duration::from_secs(response["expires_in"].as_u64().unwrap_or(0));
        self.cached = Some((token.to_owned(), sent_at + REUSE_MAX.min(lifetime / 2)));
        Ok(token.to_owned())
    }
}
