//! The OAUTHBEARER mechanism. Source: RFC 7628; KIP-255; Kafka `OAuthBearerSaslServer`.

use std::sync::Arc;

use ottla_protocol::time::Timestamp;

use super::{Exchange, Failure, Step, Success, is_extension, split_gs2_header};
use crate::security::Principal;

/// A validator of bearer tokens. It is called in a job, so it may verify signatures and read files.
pub trait JwtValidator: Send + Sync {
    /// Validates `token` at the time `now`. Errors: the token must not be accepted.
    fn validate(&self, token: &str, now: Timestamp) -> Result<Jwt, JwtError>;
}

/// The claims of a valid token that a login needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jwt {
    /// The user name.
    pub subject: String,
    /// The `exp` claim, which also ends the session.
    pub expires_at: Timestamp,
}

/// The reason why a token is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JwtError {
    /// The token is invalid. The text is for the log, and is not sent to the client.
    Invalid(&'static str),
    /// The token lacks one of the required scopes, which are given here, separated by spaces.
    InsufficientScope(String),
}

/// The parts of the client's first message that a login needs.
struct ClientMessage<'a> {
    authorization_id: Option<String>,
    /// The word before the token, which must be `Bearer`.
    scheme: &'a str,
    token: &'a str,
}

/// Handles the client's first message: `n,[a=name],^Aauth=Bearer token^A[key=value^A...]^A`.
pub(super) fn first(
    validator: &Arc<dyn JwtValidator>,
    message: &[u8],
    now: Timestamp,
) -> Result<Step, Failure> {
    let ClientMessage { authorization_id, scheme, token } =
        parse(message).ok_or_else(|| Failure::general("malformed message"))?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(Failure::without_response("the scheme is not Bearer"));
    }

    let validator = Arc::clone(validator);
    let token = token.to_owned();
    Ok(Step::verify(move || match validator.validate(&token, now) {
        Ok(jwt) => accept(&jwt, authorization_id),
        Err(error) => challenge(&error),
    }))
}

fn accept(Jwt { subject, expires_at }: &Jwt, authorization_id: Option<String>) -> Step {
    if let Some(id) = authorization_id.filter(|id| id != subject) {
        let text = format!(
            "Authentication failed: Client requested an authorization id ({id}) that is different from the \
             token's principal name ({subject})"
        );
        return Step::Failure(Failure::with_text("the authorization id is not the token's subject", text));
    }

    let principal = Principal::User(subject.as_str().into());
    Step::Success(Success {
        principal,
        token: Some(Vec::new()),
        expires_at: Some(*expires_at),
        credential: None,
    })
}

/// Returns the error challenge. The login fails at the client's next message, also if that is another token.
fn challenge(error: &JwtError) -> Step {
    let (reason, status) = match error {
        JwtError::Invalid(reason) => (*reason, r#"{"status":"invalid_token"}"#.to_owned()),
        JwtError::InsufficientScope(scope) => {
            ("insufficient scope", format!(r#"{{"status":"insufficient_scope", "scope":"{scope}"}}"#))
        }
    };
    Step::Challenge(status.clone().into(), Exchange::OAuthAcknowledgement(Failure::with_text(reason, status)))
}

/// Parses the client's first message. Extensions are checked and dropped.
fn parse(message: &[u8]) -> Option<ClientMessage<'_>> {
    let (authorization_id, rest) = split_gs2_header(str::from_utf8(message).ok()?)?;
    let pairs = rest.strip_prefix('\x01')?.strip_suffix("\x01\x01")?.split('\x01');
    let is_value_byte = |byte: u8| byte.is_ascii_graphic() || b" \t\r\n".contains(&byte);
    if !pairs.clone().all(|pair| is_extension(pair) && pair.bytes().all(is_value_byte)) {
        return None;
    }

    let (scheme, token) = pairs.filter_map(|pair| pair.strip_prefix("auth=")).next_back()?.split_once(' ')?;
    let token = token.trim_start_matches(' ');
    let is_token_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
    if token.is_empty() || !token.bytes().all(is_token_byte) {
        return None;
    }
    Some(ClientMessage { authorization_id, scheme, token })
}
