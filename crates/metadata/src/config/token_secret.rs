//! The secret key from which every node derives the HMACs of delegation tokens.

use std::fmt;

use ottla_protocol::scram::ScramMechanism;

/// The value of `delegation.token.secret.key`. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenSecret(String);

impl TokenSecret {
    /// Returns `None` for an empty key, which disables delegation tokens.
    #[must_use]
    pub fn new(key: &str) -> Option<Self> {
        if key.is_empty() { None } else { Some(Self(key.to_owned())) }
    }

    /// Returns the HMAC-SHA-512 of a token id. Source: Kafka `DelegationTokenManager.createHmac`.
    #[must_use]
    pub fn hmac(&self, token_id: &str) -> Vec<u8> {
        ScramMechanism::Sha512.hmac(self.0.as_bytes(), token_id.as_bytes())
    }
}

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}
