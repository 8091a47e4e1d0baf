//! TLS, configured with Kafka's `ssl.*` keys. Stores and certificates are accepted as Java accepts them, so
//! that the files of an existing installation work unchanged.
//!
//! Source: Kafka `DefaultSslEngineFactory` and `SslFactory`.

mod client;
mod der;
mod differences;
mod expiry;
mod host_name;
mod jks;
mod mapping_rules;
mod name;
mod pem;
mod pkcs12;
mod policy;
mod rejection;
mod replacement;
mod server;
mod server_name;
mod signature;
mod store_format;
mod stores;
#[cfg(test)]
mod tests;
mod trust;
mod verifiers;

use std::fmt;
use std::sync::Arc;

pub use client::ClientTls;
pub use differences::differences;
pub use expiry::Expiry;
pub use mapping_rules::PrincipalMappingRules;
pub use rejection::{Rejection, process_handshake};
pub use replacement::{check_handshake, check_replacement};
pub use server::{ClientAuth, ServerTls};
pub use server_name::hide_server_name;
pub use store_format::{Passwords, StoreContents, StoreError};
pub use stores::{STRICT_TRUST, Stores, store_files};
pub use trust::TrustAnchors;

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

/// Returns the error for a broken rule that rustls has no variant for.
fn violation(rule: &'static str) -> rustls::CertificateError {
    #[derive(thiserror::Error)]
    #[error("{0}")]
    struct Violation(&'static str);

    // rustls displays the debug form.
    impl fmt::Debug for Violation {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
    }

    rustls::CertificateError::Other(rustls::OtherError(Arc::new(Violation(rule))))
}
