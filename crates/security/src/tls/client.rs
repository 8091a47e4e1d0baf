//! The TLS settings of a client.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;

use super::stores::Stores;
use super::trust::Role;
use super::verifiers::{AnyServer, KeySelector, ServerVerifier};
use super::{TlsConfigError, policy};
use crate::Configs;

/// The TLS settings of a client: the servers that it trusts and its optional certificate. Clones are cheap.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
}

impl ClientTls {
    /// Reads the `ssl.*` keys of a Kafka client and loads the stores that they name. Without a trust store
    /// the public roots of the operating system are trusted.
    ///
    /// Errors: a config is invalid, or a store cannot be loaded.
    pub fn from_configs(configs: &dyn Configs) -> Result<Self, TlsConfigError> {
        Self::new(configs, &Stores::load(configs)?)
    }

    /// Like [`from_configs`](Self::from_configs), with stores that are already loaded.
    pub fn new(configs: &dyn Configs, stores: &Stores) -> Result<Self, TlsConfigError> {
        let checks_host_name = match configs.get("ssl.endpoint.identification.algorithm") {
            None => true,
            Some(config) if config.value.trim().eq_ignore_ascii_case("https") => true,
            Some(config) if config.value.trim().is_empty() => false,
            Some(config) => {
                let reason = format!(
                    "`{}` is not supported; use https, or an empty value to skip host name verification",
                    config.value
                );
                return Err(TlsConfigError::new(&config.key, reason));
            }
        };
        let verifier = ServerVerifier { trust_store: stores.trust(), checks_host_name };
        let mut config = policy::config_builder(configs, Role::Client, ClientConfig::builder_with_provider)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(KeySelector(stores.keys.clone())));
        // Sessions are cached by host name, but brokers on one host differ only in their port.
        config.resumption = Resumption::disabled();
        Ok(Self { config: Arc::new(config) })
    }

    /// Returns settings that accept any server, so a connection must not carry credentials or secrets.
    ///
    /// Errors: the default protocols have no cipher suite.
    pub fn unverified() -> Result<Self, TlsConfigError> {
        let config =
            policy::config_builder(&BTreeMap::new(), Role::Client, ClientConfig::builder_with_provider)?
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AnyServer))
                .with_no_client_auth();
        Ok(Self { config: Arc::new(config) })
    }

    /// Returns the rustls config for new connections.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config)
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").finish_non_exhaustive()
    }
}
