//! The contents of a key store or trust store, independent of its format.

use std::fmt;

use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::{jks, pem, pkcs12};

/// The passwords with which a store is read.
#[derive(Clone, Copy, Default)]
pub struct Passwords<'a> {
    /// The password of the store. Without it the store's integrity is not checked, as in Java.
    pub store: Option<&'a str>,
    /// The password of the private keys (`None`: the store's).
    pub key: Option<&'a str>,
}

/// The entries of a store.
#[derive(Default)]
pub struct StoreContents {
    pub(super) keys: Vec<KeyEntry>,
    /// The certificates that the store trusts if it is used as a trust store.
    pub(super) trusted: Vec<CertificateDer<'static>>,
}

/// A private key and its certificates.
pub(super) struct KeyEntry {
    /// The key in PKCS#8, PKCS#1 or SEC1 form, decrypted.
    pub key: Zeroizing<Vec<u8>>,
    /// The certificate chain, leaf first.
    pub chain: Vec<CertificateDer<'static>>,
}

/// The purpose for which a store is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Keys,
    /// Private keys are not needed, so their password may be unknown.
    Trust,
}

/// The reason that a store cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The integrity check failed.
    #[error("the store password is wrong, or the file is corrupt")]
    StorePassword,
    /// A private key could not be decrypted.
    #[error("the private key cannot be decrypted; check ssl.key.password")]
    KeyPassword,
    /// The store is malformed, or uses an unsupported feature.
    #[error("{0}")]
    Invalid(String),
}

impl StoreError {
    pub(super) fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid(reason.into())
    }
}

impl StoreContents {
    /// Parses a key store in JKS, PKCS12 or PEM format. The content decides, as it does in Java between JKS
    /// and PKCS12.
    ///
    /// Errors: [`StoreError`].
    pub fn parse_key_store(bytes: &[u8], passwords: Passwords<'_>) -> Result<Self, StoreError> {
        Self::parse(bytes, passwords, Purpose::Keys)
    }

    /// Parses a trust store in JKS, PKCS12 or PEM format.
    ///
    /// Errors: [`StoreError`].
    pub fn parse_trust_store(bytes: &[u8], password: Option<&str>) -> Result<Self, StoreError> {
        Self::parse(bytes, Passwords { store: password, key: None }, Purpose::Trust)
    }

    /// Detects the format by the first bytes: the magic numbers of JKS and JCEKS, or the sequence of PKCS12.
    fn parse(bytes: &[u8], passwords: Passwords<'_>, purpose: Purpose) -> Result<Self, StoreError> {
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] => jks::parse(bytes, passwords, purpose),
            [0xce, 0xce, 0xce, 0xce, ..] => Err(StoreError::invalid(
                "JCEKS stores are not supported; convert the file with \
                 `keytool -importkeystore -deststoretype PKCS12`",
            )),
            [0x30, 0x80..=0x84, ..] => pkcs12::parse(bytes, passwords, purpose),
            _ => Self::parse_pem(&pem::text(bytes), passwords, purpose),
        }
    }

    fn parse_pem(text: &str, passwords: Passwords<'_>, purpose: Purpose) -> Result<Self, StoreError> {
        if !pem::is_pem(text) {
            return Err(StoreError::invalid(
                "the file is not a JKS, PKCS12 or PEM store (PEM in UTF-16 needs a byte order mark)",
            ));
        }
        if passwords.store.is_some() {
            return Err(StoreError::invalid(
                "a PEM store has no store password; remove it (an encrypted key uses ssl.key.password)",
            ));
        }

        let trusted = pem::certificates(text)?;
        let mut keys = Vec::new();
        if purpose == Purpose::Keys {
            keys.push(KeyEntry { key: pem::private_key(text, passwords.key)?, chain: trusted.clone() });
        }
        Ok(Self { keys, trusted })
    }
}

impl fmt::Debug for StoreContents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoreContents({} keys, {} certificates)", self.keys.len(), self.trusted.len())
    }
}
