//! The TLS settings of a listener.

use std::fmt;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::CertifiedKey;

use super::expiry::{self, Expiry};
use super::mapping_rules::PrincipalMappingRules;
use super::stores::{STRICT_TRUST, Stores, is_strict};
use super::trust::{Role, TrustAnchors, TrustStore, parse_certificate};
use super::verifiers::{ClientVerifier, KeySelector};
use super::{TlsConfigError, name, non_blank, policy};
use crate::Configs;

/// The value of `ssl.client.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// No certificate is requested.
    None,
    /// A client may omit its certificate, but an invalid one is rejected.
    Requested,
    /// A client must send a valid certificate.
    Required,
}

/// The TLS settings of a listener. Clones are cheap.
#[derive(Clone)]
pub struct ServerTls {
    config: Arc<ServerConfig>,
    /// The same settings with `ssl.client.auth=none`.
    config_without_client_auth: Arc<ServerConfig>,
    client_auth: ClientAuth,
    rules: Arc<PrincipalMappingRules>,
    keys: Arc<[Arc<CertifiedKey>]>,
    trust_store: Arc<TrustStore>,
}

impl ServerTls {
    /// Reads the `ssl.*` keys of a listener, whose `stores` are already loaded.
    ///
    /// Errors: a config is invalid, or a store that the listener needs is missing.
    pub fn new(configs: &dyn Configs, stores: &Stores) -> Result<Self, TlsConfigError> {
        if stores.keys.is_empty() {
            let reason = "a TLS listener needs a key store; set this config, or ssl.keystore.key and \
                          ssl.keystore.certificate.chain";
            return Err(TlsConfigError::new(&stores.key_store_key, reason));
        }

        let rules = match non_blank(configs, "ssl.principal.mapping.rules") {
            Some(config) => PrincipalMappingRules::parse(&config.value)
                .map_err(|reason| TlsConfigError::new(&config.key, reason))?,
            None => PrincipalMappingRules::default(),
        };

        let client_auth = client_auth(configs)?;
        if client_auth != ClientAuth::None && !stores.has_trust_store() && is_strict(configs) {
            let reason = format!(
                "ssl.client.auth needs a trust store, or every certificate of a public CA would log in; set \
                 this config to the CA of your clients, or set {STRICT_TRUST}=false"
            );
            return Err(TlsConfigError::new(&stores.trust_store_key, reason));
        }

        Ok(Self {
            config: rustls_config(configs, stores, client_auth)?,
            config_without_client_auth: rustls_config(configs, stores, ClientAuth::None)?,
            client_auth,
            rules: Arc::new(rules),
            keys: stores.keys.clone().into(),
            trust_store: stores.trust(),
        })
    }

    /// Returns the same settings, except that no client certificate is requested.
    #[must_use]
    pub fn without_client_auth(self) -> Self {
        Self { config: Arc::clone(&self.config_without_client_auth), client_auth: ClientAuth::None, ..self }
    }

    /// Returns the rustls config for new connections.
    #[must_use]
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config)
    }

    /// Returns the rustls config for a connection whose server name
    /// [`hide_server_name`](super::hide_server_name) has returned.
    #[must_use]
    pub fn config_for(&self, server_name: String) -> Arc<ServerConfig> {
        let mut config = ServerConfig::clone(&self.config);
        config.cert_resolver =
            Arc::new(KeySelector { keys: self.keys.to_vec(), server_name: Some(server_name) });
        Arc::new(config)
    }

    /// Returns the listener's `ssl.client.auth`.
    #[must_use]
    pub fn client_auth(&self) -> ClientAuth {
        self.client_auth
    }

    /// Returns the certificate that expires first among a client's validated `chain` and its trusted issuer.
    #[must_use]
    pub fn first_expiry(&self, chain: &[CertificateDer<'_>]) -> Option<Expiry> {
        expiry::of_path(chain, &self.trust_store).into_iter().min_by_key(|expiry| expiry.not_after)
    }

    /// Returns the trusted certificates that have admitted a client with the validated `chain`.
    #[must_use]
    pub fn anchors_of(&self, chain: &[CertificateDer<'_>]) -> TrustAnchors {
        self.trust_store.anchors_of(chain)
    }

    /// Returns `false` if one of `anchors` has left the trust store. The client must then connect again,
    /// which succeeds if another trusted certificate admits it.
    #[must_use]
    pub fn still_trusts(&self, anchors: &TrustAnchors) -> bool {
        self.trust_store.has_all(anchors)
    }

    /// Returns the principal name of a client whose validated certificate is `leaf`.
    ///
    /// Errors: the subject is malformed, or no mapping rule matches it. The text is for the log.
    pub fn principal_name(&self, leaf: &CertificateDer<'_>) -> Result<String, String> {
        let subject = parse_certificate(leaf).ok().and_then(|leaf| name::rfc2253(leaf.subject().as_raw()));
        let subject = subject.ok_or("the certificate's subject is malformed")?;
        let name = self.rules.apply(&subject);
        name.ok_or_else(|| format!("no rule of ssl.principal.mapping.rules matches {subject:?}"))
    }
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerTls").field("client_auth", &self.client_auth).finish_non_exhaustive()
    }
}

fn rustls_config(
    configs: &dyn Configs,
    stores: &Stores,
    client_auth: ClientAuth,
) -> Result<Arc<ServerConfig>, TlsConfigError> {
    let builder = policy::config_builder(configs, Role::Server, ServerConfig::builder_with_provider)?;
    let builder = match client_auth {
        ClientAuth::None => builder.with_no_client_auth(),
        _ => builder.with_client_cert_verifier(Arc::new(ClientVerifier {
            trust_store: stores.trust(),
            is_required: client_auth == ClientAuth::Required,
        })),
    };
    let mut config = builder.with_cert_resolver(KeySelector::new(&stores.keys));

    // A resumed session would skip the validation of a certificate that has expired since.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;

    // As in Java, the order of `ssl.cipher.suites` is the server's preference.
    config.ignore_client_order = non_blank(configs, "ssl.cipher.suites").is_some();
    Ok(Arc::new(config))
}

fn client_auth(configs: &dyn Configs) -> Result<ClientAuth, TlsConfigError> {
    let Some(config) = non_blank(configs, "ssl.client.auth") else { return Ok(ClientAuth::None) };
    match config.value.to_lowercase().as_str() {
        "none" => Ok(ClientAuth::None),
        "requested" => Ok(ClientAuth::Requested),
        "required" => Ok(ClientAuth::Required),
        other => {
            Err(TlsConfigError::new(&config.key, format!("`{other}` is not required, requested or none")))
        }
    }
}
