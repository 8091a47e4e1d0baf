//! The credentials that the metadata log can revoke while their logins last.

use std::sync::Arc;

use ottla_metadata::image::{DelegationTokensImage, ScramCredential, ScramImage, ScramMechanism};

/// The credential of the metadata image that a login has proved.
pub(super) enum StoredCredential {
    Password { key: (ScramMechanism, Arc<str>), credential: Arc<ScramCredential> },
    DelegationToken { id: Arc<str>, expiration_timestamp: i64 },
}

impl StoredCredential {
    /// Returns `true` if the credential was removed, the password was replaced, or the token expires earlier
    /// than it did at the login.
    pub fn is_revoked(&self, scram: &ScramImage, tokens: &DelegationTokensImage) -> bool {
        match self {
            Self::Password { key, credential } => scram.credentials.get(key) != Some(credential),
            Self::DelegationToken { id, expiration_timestamp } => {
                tokens.by_id.get(id).is_none_or(|token| token.expiration_timestamp < *expiration_timestamp)
            }
        }
    }
}
