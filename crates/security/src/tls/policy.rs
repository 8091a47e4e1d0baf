//! The protocol versions and cipher suites that the configs allow.
//!
//! Both configs are allow lists. Entries that rustls does not implement (TLS 1.1, CBC, DHE) are never
//! negotiated, which the list permits. A list that leaves nothing is rejected.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ConfigBuilder, ConfigSide, SupportedCipherSuite, SupportedProtocolVersion, WantsVerifier, WantsVersions,
};

use super::server_name::CIPHER_SUITES;
use super::signature::PROVIDER;
use super::trust::Role;
use super::{TlsConfigError, non_blank};
use crate::{Config, Configs};

/// Configs that name Java plugins, and the values that select the built-in behavior.
const PLUGINS: [(&str, &[&str]); 3] = [
    ("ssl.engine.factory.class", &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"]),
    ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"]),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunPKIX", "SunX509", "X509", "X.509"]),
];

/// Starts the rustls config for `role` with the allowed versions and cipher suites.
pub(super) fn config_builder<Side: ConfigSide>(
    configs: &dyn Configs,
    role: Role,
    start: fn(Arc<CryptoProvider>) -> ConfigBuilder<Side, WantsVersions>,
) -> Result<ConfigBuilder<Side, WantsVerifier>, TlsConfigError> {
    check_plugins(configs)?;
    let versions = versions(configs, role)?;

    let mut provider =
        CryptoProvider { cipher_suites: CIPHER_SUITES.clone(), ..CryptoProvider::clone(&PROVIDER) };
    let listed = non_blank(configs, "ssl.cipher.suites");
    if let Some(listed) = &listed {
        let find = |name| CIPHER_SUITES.iter().copied().find(|suite| iana_name(*suite) == name);
        provider.cipher_suites = entries(listed).filter_map(find).collect();
    }

    // A version without a cipher suite must not be negotiated: the handshake would fail.
    let has_suite = |version| provider.cipher_suites.iter().any(|suite| suite.version() == version);
    let versions: Vec<_> = versions.into_iter().filter(|version| has_suite(*version)).collect();

    start(Arc::new(provider)).with_protocol_versions(&versions).map_err(|_| {
        let supported: Vec<_> = PROVIDER.cipher_suites.iter().copied().map(iana_name).collect();
        let reason = format!(
            "no listed cipher suite is supported with the enabled protocols; add one of {}",
            supported.join(", ")
        );
        TlsConfigError::new(listed.as_ref().map_or("ssl.cipher.suites", |listed| &listed.key), reason)
    })
}

/// Returns the entries of both lists that are never negotiated.
pub(super) fn unsupported_entries(configs: &dyn Configs) -> Vec<TlsConfigError> {
    let suites: Vec<_> = CIPHER_SUITES.iter().copied().map(iana_name).collect();
    let versions = vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()];
    let unsupported = |(key, supported): (&str, Vec<String>)| {
        let list = non_blank(configs, key)?;
        let names: Vec<_> =
            entries(&list).filter(|name| !supported.iter().any(|known| known == name)).collect();
        let reason = format!("{}: not supported, so peers need another entry of the list", names.join(", "));
        (!names.is_empty()).then(|| TlsConfigError::new(&list.key, reason))
    };

    [("ssl.enabled.protocols", versions), ("ssl.cipher.suites", suites)]
        .into_iter()
        .filter_map(unsupported)
        .collect()
}

/// Returns the versions that `ssl.protocol` and `ssl.enabled.protocols` both allow, newest first.
fn versions(
    configs: &dyn Configs,
    role: Role,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsConfigError> {
    let mut versions = vec![("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)];
    let unsupported = |config: &Config| {
        let reason = format!("`{}` allows no supported protocol; use TLSv1.2 or TLSv1.3", config.value);
        TlsConfigError::new(&config.key, reason)
    };

    if let Some(protocol) = non_blank(configs, "ssl.protocol") {
        match (protocol.value.to_uppercase().as_str(), role) {
            // In Java this config caps the version of clients only.
            ("TLSV1.2", Role::Client) => versions.retain(|(name, _)| *name == "TLSv1.2"),
            ("TLSV1.2" | "TLSV1.3" | "TLS" | "SSL", _) => {}
            _ => return Err(unsupported(&protocol)),
        }
    }

    if let Some(enabled) = non_blank(configs, "ssl.enabled.protocols") {
        versions.retain(|(name, _)| entries(&enabled).any(|entry| entry == *name));
        if versions.is_empty() {
            return Err(unsupported(&enabled));
        }
    }

    Ok(versions.into_iter().map(|(_, version)| version).collect())
}

fn check_plugins(configs: &dyn Configs) -> Result<(), TlsConfigError> {
    for (key, built_in) in PLUGINS {
        if let Some(config) = non_blank(configs, key)
            && !built_in.iter().any(|name| name.eq_ignore_ascii_case(&config.value))
        {
            let reason = format!("`{}` is a Java plugin, which cannot be loaded; remove it", config.value);
            return Err(TlsConfigError::new(&config.key, reason));
        }
    }
    Ok(())
}

fn entries(list: &Config) -> impl Iterator<Item = &str> {
    list.value.split(',').map(str::trim)
}

fn iana_name(suite: SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}
