//! Delegation tokens. Source: KIP-48; Kafka `DelegationTokenManager`.

use ottla_metadata::config::TokenSecret;

/// Returns the HMAC of a token. Its base64 text is the token's SCRAM password.
#[must_use]
pub fn hmac(secret: &TokenSecret, token_id: &str) -> Vec<u8> {
    secret.hmac(token_id)
}
