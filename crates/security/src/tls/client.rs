//! The TLS settings of a client.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;

use super::stores::Stores;
use super::trust::Role;
use super::verifiers::{AnyServer, KeySelector, ServerVerifier};
use super::{TlsConfigError, policy};
use crate::Configs;

/// The TLS settings of a client: the servers that it trusts and its optional certificate. Clones are cheap.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
    /// `None` if any server is accepted.
    verifier: Option<Arc<ServerVerifier>>,
}

impl ClientTls {
    /// Reads the `ssl.*` keys of a Kafka client and loads the stores that they name. Without a trust store
    /// that of the JVM properties applies, or else the public roots of the operating system.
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

        let verifier = Arc::new(ServerVerifier { trust_store: stores.trust(), checks_host_name, host: None });
        let mut config = policy::config_builder(configs, Role::Client, ClientConfig::builder_with_provider)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::<ServerVerifier>::clone(&verifier))
            .with_client_cert_resolver(KeySelector::new(&stores.keys));

        // Sessions are cached by host name, but brokers on one host differ only in their port.
        config.resumption = Resumption::disabled();
        Ok(Self { config: Arc::new(config), verifier: Some(verifier) })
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
        Ok(Self { config: Arc::new(config), verifier: None })
    }

    /// Returns the rustls config for new connections.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config)
    }

    /// Returns the rustls config and the server name for a connection to `host`. A name that rustls cannot
    /// represent, such as `kafka.1`, is verified but not sent.
    #[must_use]
    pub fn for_host(&self, host: &str) -> (Arc<ClientConfig>, ServerName<'static>) {
        if let Ok(name) = ServerName::try_from(host.to_owned()) {
            return (self.config(), name);
        }

        // rustls sends no server name for an IP address, so it gets a placeholder address. The verifier
        // compares the certificate with `host` instead.
        let mut config = ClientConfig::clone(&self.config);
        if let Some(verifier) = &self.verifier {
            let verifier = ServerVerifier { host: Some(host.to_owned()), ..ServerVerifier::clone(verifier) };
            config.dangerous().set_certificate_verifier(Arc::new(verifier));
        }
        (Arc::new(config), std::net::Ipv4Addr::UNSPECIFIED.into())
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").finish_non_exhaustive()
    }
}
