//! The client configs of `--command-config` and `-X`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, ensure};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::properties::parse_properties;
use ottla_security::text_file;
use ottla_security::{Config, Configs};

use crate::cli::{ConnectionSettings, KeyValue};

const PROTOCOL: &str = "security.protocol";

/// The configs of a client, with a record of the keys that have been looked up.
#[derive(Default)]
pub struct Properties {
    values: BTreeMap<String, String>,
    used: RefCell<BTreeSet<String>>,
}

impl Configs for Properties {
    fn get(&self, key: &str) -> Option<Config> {
        self.used.borrow_mut().insert(key.to_owned());
        Configs::get(&self.values, key)
    }
}

impl Properties {
    /// Returns the configs of `--command-config`, overridden by those of `-X`.
    pub fn of(settings: &ConnectionSettings) -> anyhow::Result<Self> {
        Self::new(settings.command_config.as_deref(), &settings.properties)
    }

    /// Returns the configs of `file`, overridden by `overrides`.
    pub fn new(file: Option<&Path>, overrides: &[KeyValue]) -> anyhow::Result<Self> {
        let mut properties = file.map(Self::read).transpose()?.unwrap_or_default();
        properties.values.extend(overrides.iter().map(|config| (config.key.clone(), config.value.clone())));
        Ok(properties)
    }

    fn read(path: &Path) -> anyhow::Result<Self> {
        let context = || format!("cannot read --command-config {}", path.display());
        let text = text_file::read_properties(path).with_context(context)?;
        let values = parse_properties(&text).with_context(context)?.into_iter().collect_map();

        // An unresolved placeholder would be sent as the password.
        ensure!(
            !values.contains_key("config.providers"),
            "config.providers in {} is not supported: write the values into the file",
            path.display()
        );
        Ok(Self { values, ..Self::default() })
    }

    /// Returns `flag` if it is set, and otherwise the value of `key`.
    pub fn choose(&self, flag: Option<&str>, key: &str) -> Option<String> {
        let config = self.get(key);
        flag.or(config.as_ref().map(|config| config.value.trim())).map(str::to_owned)
    }

    /// Returns the value of `key` with its white space.
    pub fn raw(&self, key: &str) -> Option<String> {
        self.get(key).map(|config| config.value)
    }

    /// Returns a Boolean. As in Java, every other text than `true` is false.
    pub fn flag(&self, key: &str, default: bool) -> bool {
        self.choose(None, key).map_or(default, |value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns a number. Errors: the value is not a `T`.
    pub fn parse<T: FromStr>(&self, key: &str) -> anyhow::Result<Option<T>> {
        let parse =
            |value: String| value.parse().ok().with_context(|| format!("{key} must not be `{value}`"));
        self.choose(None, key).map(parse).transpose()
    }

    /// Returns a duration in milliseconds. Errors: the value is not a number.
    pub fn millis(&self, key: &str) -> anyhow::Result<Option<Duration>> {
        Ok(self.parse::<u32>(key)?.map(|ms| Duration::from_millis(ms.into())))
    }

    /// Returns `true` if a key starts with `prefix`.
    pub fn has(&self, prefix: &str) -> bool {
        self.values.keys().any(|key| key.starts_with(prefix))
    }

    /// Overrides the file with the options. They can add TLS, but never remove it.
    pub fn apply_flags(&mut self, options: &ConnectionSettings, has_own_login: bool) -> anyhow::Result<()> {
        let read =
            |path: &Path| text_file::read(path).with_context(|| format!("cannot read {}", path.display()));

        if let Some(path) = &options.tls_ca {
            self.remove("ssl.truststore.");
            self.set("ssl.truststore.type", "PEM");
            self.set("ssl.truststore.location", &path.to_string_lossy());
        }

        ensure!(options.tls_key.is_none() || options.tls_cert.is_some(), "--tls-key needs --tls-cert");
        if let Some(path) = &options.tls_cert {
            self.remove("ssl.key");
            self.set("ssl.keystore.type", "PEM");
            if let Some(key) = &options.tls_key {
                self.set("ssl.keystore.certificate.chain", &read(path)?);
                self.set("ssl.keystore.key", &read(key)?);
            } else {
                self.set("ssl.keystore.location", &path.to_string_lossy());
            }
        }

        let mut protocol =
            self.choose(None, PROTOCOL).map_or("PLAINTEXT".to_owned(), |name| name.to_uppercase());
        if options.tls || options.tls_ca.is_some() || options.tls_cert.is_some() {
            protocol = protocol.replace("PLAINTEXT", "SSL");
        }

        // The caller sets the login of the options itself, so these configs only select the transport.
        if has_own_login {
            self.remove("sasl.");
            protocol = protocol.replace("SASL_", "");
        } else if let Some(mechanism) = &options.sasl_mechanism {
            ensure!(protocol.starts_with("SASL_"), "--sasl-mechanism needs --sasl-user");
            self.set("sasl.mechanism", &mechanism.to_uppercase());
        }

        self.set(PROTOCOL, &protocol);
        Ok(())
    }

    /// Sets a config, which then counts as used.
    pub fn set(&mut self, key: &str, value: &str) {
        self.used.get_mut().insert(key.to_owned());
        self.values.insert(key.to_owned(), value.to_owned());
    }

    /// Removes all configs whose keys start with `prefix`.
    fn remove(&mut self, prefix: &str) {
        self.values.retain(|key, _| !key.starts_with(prefix));
    }

    /// Returns the keys that nothing has looked up. A line of a broken multi-line value is parsed as a key
    /// and may be a secret, so only keys that look like Kafka's are named.
    pub fn unused_keys(&self) -> Vec<&str> {
        let is_key = |key: &str| {
            key.contains('.') && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._".contains(&byte))
        };

        let used = self.used.borrow();
        let unused = self.values.keys().filter(|key| !used.contains(*key));
        unused.map(|key| if is_key(key) { key.as_str() } else { "a line without a valid key" }).collect()
    }
}
