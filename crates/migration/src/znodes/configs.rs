//! The znodes below `/config`: configs, quotas and SCRAM credentials.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_metadata::image::{ScramCredential, ScramMechanism};
use serde::{Deserialize, Serialize};

use super::{Content, ZnodeError};

/// The keys of a user's config that hold SCRAM credentials.
pub const SCRAM_MECHANISMS: [(&str, ScramMechanism); 2] =
    [("SCRAM-SHA-256", ScramMechanism::SHA_256), ("SCRAM-SHA-512", ScramMechanism::SHA_512)];

/// The configs of one entity. `Debug` shows only the keys.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigZnode {
    /// The values by key.
    #[serde(default)]
    pub config: BTreeMap<String, String>,
}

impl Content for ConfigZnode {
    const VERSION_MAX: i64 = 1;
}

impl fmt::Debug for ConfigZnode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.config.keys()).finish()
    }
}

/// Decodes `salt=…,stored_key=…,server_key=…,iterations=…`. Source: Kafka `ScramCredentialUtils`.
///
/// Errors: a field is missing or invalid.
pub fn decode_scram_credential(text: &str) -> Result<ScramCredential, ZnodeError> {
    let field = |name: &str| text.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    let invalid = |name: &str| ZnodeError::Malformed(format!("a SCRAM credential has no valid {name}"));
    let bytes =
        |name: &str| field(name).and_then(|value| STANDARD.decode(value).ok()).ok_or_else(|| invalid(name));
    let iterations = field("iterations").and_then(|count| count.parse::<i32>().ok());

    Ok(ScramCredential {
        salt: bytes("salt")?.into(),
        stored_key: bytes("stored_key")?.into(),
        server_key: bytes("server_key")?.into(),
        iterations: iterations.filter(|count| *count > 0).ok_or_else(|| invalid("iterations"))?,
    })
}

/// Reverses [`decode_scram_credential`].
#[must_use]
pub fn encode_scram_credential(credential: &ScramCredential) -> String {
    format!(
        "salt={},stored_key={},server_key={},iterations={}",
        STANDARD.encode(&credential.salt),
        STANDARD.encode(&credential.stored_key),
        STANDARD.encode(&credential.server_key),
        credential.iterations
    )
}
