//! TLS, configured with Kafka's `ssl.*` keys. Stores and certificates are accepted as Java accepts them, so
//! that the files of an existing installation work unchanged.
//!
//! Source: Kafka `DefaultSslEngineFactory` and `SslFactory`.

mod client;
mod der;
mod host_name;
mod jks;
mod mapping_rules;
mod name;
mod pem;
mod pkcs12;
mod policy;
mod replacement;
mod server;
mod store_format;
mod stores;
#[cfg(test)]
mod tests;
mod trust;
mod verifiers;

pub use client::ClientTls;
pub use mapping_rules::PrincipalMappingRules;
pub use replacement::{check_handshake, check_replacement};
pub use server::{ClientAuth, ServerTls};
pub use store_format::{Passwords, StoreContents, StoreError};
pub use stores::{Stores, store_files};

/// An invalid TLS config. The text never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct TlsConfigError {
    /// The key as the user wrote it.
    pub key: String,
    /// The problem and its remedy, with the path of the file if there is one.
    pub reason: String,
}

impl TlsConfigError {
    fn new(key: &str, reason: impl Into<String>) -> Self {
        Self { key: key.to_owned(), reason: reason.into() }
    }
}

/// Returns the config for `key` with its value trimmed, or `None` if it is not set or blank.
fn non_blank(configs: &dyn crate::Configs, key: &str) -> Option<crate::Config> {
    let config = configs.get(key)?;
    let value = config.value.trim().to_owned();
    (!value.is_empty()).then_some(crate::Config { key: config.key, value })
}
