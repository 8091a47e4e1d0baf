//! The TLS settings for ZooKeeper, as the `ssl.*` keys of Ottla's own client.
//!
//! Source: Kafka `ZkConfigs.ZK_SSL_CONFIG_TO_SYSTEM_PROPERTY_MAP`; ZooKeeper `X509Util`.

use std::collections::BTreeMap;

use ottla_config::problem::Problem;
use ottla_security::text_file;
use ottla_security::tls::ClientTls;
use ottla_security::{Config, Configs};

use super::EnsembleError;
use super::config::{boolean, text};

const HOST_NAME_CHECK: &str = "ssl.endpoint.identification.algorithm";
const KEY_STORE: &str = "ssl.keystore.location";
const KEY_STORE_PASSWORD: &str = "ssl.keystore.password";
const TRUST_STORE: &str = "ssl.truststore.location";
const TRUST_STORE_PASSWORD: &str = "ssl.truststore.password";

/// Each key, which the broker's file has with the prefix `zookeeper.`, and the JVM properties that it
/// overrides.
const KEYS: [(&str, &[&str]); 9] = [
    ("ssl.cipher.suites", &["zookeeper.ssl.ciphersuites"]),
    ("ssl.enabled.protocols", &["zookeeper.ssl.enabledProtocols"]),
    (KEY_STORE, &["zookeeper.ssl.keyStore.location"]),
    (KEY_STORE_PASSWORD, &["zookeeper.ssl.keyStore.password"]),
    ("ssl.keystore.type", &["zookeeper.ssl.keyStore.type"]),
    ("ssl.protocol", &["zookeeper.ssl.protocol"]),
    (TRUST_STORE, &["zookeeper.ssl.trustStore.location", "javax.net.ssl.trustStore"]),
    (TRUST_STORE_PASSWORD, &["zookeeper.ssl.trustStore.password"]),
    ("ssl.truststore.type", &["zookeeper.ssl.trustStore.type"]),
];
/// The keys of passwords, with the JVM property that names a file with the password.
const PASSWORD_FILES: [(&str, &str); 2] = [
    (KEY_STORE_PASSWORD, "zookeeper.ssl.keyStore.passwordPath"),
    (TRUST_STORE_PASSWORD, "zookeeper.ssl.trustStore.passwordPath"),
];
/// The keys and JVM properties that turn on revocation checks.
const REVOCATION_KEYS: [(&str, &str); 2] =
    [("zookeeper.ssl.crl.enable", "zookeeper.ssl.crl"), ("zookeeper.ssl.ocsp.enable", "zookeeper.ssl.ocsp")];

/// The TLS settings, before any file is read.
#[derive(Clone, Debug, Default)]
pub(super) struct TlsConfig {
    configs: BTreeMap<&'static str, Config>,
    /// Paths by the key of the password.
    password_files: BTreeMap<&'static str, String>,
}

impl TlsConfig {
    /// Returns `None` if TLS is off.
    pub(super) fn parse(
        config: &BTreeMap<String, String>,
        properties: &BTreeMap<String, String>,
    ) -> Result<Option<Self>, Problem> {
        let is_true = |key, property| -> Result<bool, Problem> {
            Ok(boolean(config, key)?.or(boolean(properties, property)?) == Some(true))
        };
        if !is_true("zookeeper.ssl.client.enable", "zookeeper.client.secure")? {
            return Ok(None);
        }

        for (key, property) in REVOCATION_KEYS {
            if is_true(key, property)? {
                let reason =
                    "Ottla cannot check whether ZooKeeper's certificates are revoked; set it to false";
                return Err(Problem::blocker(key, reason));
            }
        }

        // As in Kafka, a key in the broker's file overrides the JVM property.
        let mut tls = Self::default();
        for (key, fallbacks) in KEYS {
            let own = Configs::get(config, &format!("zookeeper.{key}"));
            let found = own.or_else(|| fallbacks.iter().find_map(|name| Configs::get(properties, name)));
            if let Some(setting) = found
                && !setting.value.trim().is_empty()
            {
                tls.configs.insert(key, setting);
            }
        }

        for (key, property) in PASSWORD_FILES {
            tls.password_files.extend(text(properties, property).map(|path| (key, path.to_owned())));
        }

        // An empty algorithm turns the check of the host name off.
        let key = format!("zookeeper.{HOST_NAME_CHECK}");
        let is_off = boolean(properties, "zookeeper.ssl.hostnameVerification")? == Some(false);
        if let Some(check) = Configs::get(config, &key) {
            tls.configs.insert(HOST_NAME_CHECK, check);
        } else if is_off {
            tls.configs.insert(HOST_NAME_CHECK, Config { key, value: String::new() });
        }

        Ok(Some(tls))
    }

    pub(super) fn has_key_store(&self) -> bool {
        self.configs.contains_key(KEY_STORE)
    }

    /// Reads the stores.
    pub(super) fn load(&self) -> Result<ClientTls, EnsembleError> {
        let mut complete = self.clone();
        for (key, path) in &self.password_files {
            let content = text_file::read(path)
                .map_err(|error| EnsembleError::Credentials(format!("{path}: {error}")))?;
            complete.configs.insert(key, Config { key: path.clone(), value: content.trim_end().to_owned() });
        }

        ClientTls::from_configs(&complete).map_err(|error| EnsembleError::Credentials(error.to_string()))
    }
}

impl Configs for TlsConfig {
    fn get(&self, key: &str) -> Option<Config> {
        // ZooKeeper has one password for the store and its key, and ignores a password without a store.
        let (key, store) = match key {
            "ssl.key.password" | KEY_STORE_PASSWORD => (KEY_STORE_PASSWORD, KEY_STORE),
            TRUST_STORE_PASSWORD => (key, TRUST_STORE),
            _ => (key, key),
        };
        if !self.configs.contains_key(store) {
            return None;
        }
        self.configs.get(key).cloned()
    }
}
