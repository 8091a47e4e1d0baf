//! The tokens of OAUTHBEARER logins, and the client's first message.
//!
//! Source: RFC 7628; KIP-255, KIP-342, KIP-768; Kafka `OAuthBearerSaslClient`.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_security::text_file;
use serde_json::{Map, Value};

use super::token_endpoint::TokenEndpoint;
use crate::error::AuthenticationError;

type TokenFuture = Pin<Box<dyn Future<Output = io::Result<String>> + Send>>;

/// The origin of bearer tokens.
pub(super) enum TokenSource {
    File(PathBuf),
    Endpoint(TokenEndpoint),
    Callback(Box<dyn Fn() -> TokenFuture + Send + Sync>),
    /// Unsigned tokens with these claims, which only a broker for development accepts.
    Unsecured {
        claims: Map<String, Value>,
        lifetime: Duration,
    },
}

/// The credentials of OAUTHBEARER.
pub(super) struct Bearer {
    pub(super) source: TokenSource,
    /// The SASL extensions, by name.
    pub(super) extensions: BTreeMap<String, String>,
}

impl Bearer {
    pub(super) fn new(source: TokenSource) -> Self {
        Self { source, extensions: BTreeMap::new() }
    }

    /// Returns the first message of a login, with a current token.
    pub(super) async fn message(&self) -> Result<String, AuthenticationError> {
        let token = self.source.token().await?;
        let token = token.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            let reason = "the bearer token is empty, or contains spaces or control characters";
            return Err(AuthenticationError::Credentials(reason.to_owned()));
        }

        let mut message = format!("n,,\x01auth=Bearer {token}\x01");
        for (name, value) in &self.extensions {
            message.extend([name.as_str(), "=", value.as_str(), "\x01"]);
        }
        Ok(message + "\x01")
    }
}

impl TokenSource {
    async fn token(&self) -> Result<String, AuthenticationError> {
        match self {
            Self::File(path) => {
                let owned = path.clone();
                let read = tokio::task::spawn_blocking(move || text_file::read(owned)).await;
                read.map_err(io::Error::other).flatten().map_err(|error| {
                    let path = path.display();
                    AuthenticationError::Credentials(format!("cannot read the token file {path}: {error}"))
                })
            }
            Self::Endpoint(endpoint) => endpoint.token().await,
            Self::Callback(callback) => {
                callback().await.map_err(|error| AuthenticationError::Unavailable(error.to_string()))
            }
            Self::Unsecured { claims, lifetime } => {
                let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                let mut claims = claims.clone();
                claims.insert("iat".to_owned(), now.as_secs().into());
                claims.insert("exp".to_owned(), now.saturating_add(*lifetime).as_secs().into());
                let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
                Ok(format!("{header}.{}.", URL_SAFE_NO_PAD.encode(Value::Object(claims).to_string())))
            }
        }
    }
}
