//! The connection of the client commands, from their options and a `client.properties` file.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use ottla_client::{
    AuthenticationError, Client, ClientOptions, ConnectError, ConnectFailure, Error, Sasl, ScramMechanism,
};
use ottla_protocol::properties::{parse_properties, properties_text};
use ottla_security::kerberos::EnvironmentError;
use ottla_security::{Config, Configs};

use super::password;
use crate::cli::ClusterOptions;

const PROTOCOL: &str = "security.protocol";

/// Connects to the cluster of `options`. The client waits up to `unknown_topic_wait` for an unknown topic to
/// appear.
pub async fn connect(options: &ClusterOptions, unknown_topic_wait: Duration) -> anyhow::Result<Client> {
    let file = options.command_config.as_deref();
    let mut properties = file.map(Properties::read).transpose()?.unwrap_or_default();
    let bootstrap =
        properties.choose(options.bootstrap_server.as_deref(), "bootstrap.servers", "localhost:9092");
    let timeout = options.timeout.0;
    let mut client = ClientOptions { api_timeout: timeout, unknown_topic_wait, ..ClientOptions::default() };
    let connection = &mut client.connection;
    connection.client_id = properties.choose(options.client_id.as_deref(), "client.id", "ottla-cli");
    (connection.connect_timeout, connection.request_timeout) = (timeout, timeout);
    let sasl = sasl_of_flags(options, &properties)?;
    properties.apply_flags(options, sasl.is_some())?;
    connection.configure_security(&properties).map_err(|error| match file {
        Some(path) => anyhow!("{error} (--command-config {})", path.display()),
        None => error.into(),
    })?;
    connection.sasl = sasl.or(connection.sasl.take());
    match connection.sasl.as_ref().map_or(Ok(()), Sasl::check_environment) {
        Err(EnvironmentError::Missing(missing)) => return Err(missing.restart_process().into()),
        checked => checked?,
    }
    if let Some(path) = file {
        for key in properties.unused_keys() {
            eprintln!("warning: {key} in {} has no effect", path.display());
        }
    }
    Client::builder(bootstrap).options(client).connect().await.map_err(add_hint)
}

fn add_hint(error: Error) -> anyhow::Error {
    match &error {
        Error::NoBroker { last, .. }
            if matches!(
                **last,
                Error::Connect(ConnectError { failure: ConnectFailure::Handshake(_), .. })
            ) =>
        {
            anyhow!(
                "{error}\n  If the port requires TLS, use --tls-ca, or --command-config client.properties."
            )
        }
        Error::NoBroker { .. } => anyhow!(
            "{error}\n  Is a broker running there? `ottla serve` starts one; --bootstrap-server (-b) or \
             OTTLA_BOOTSTRAP selects another."
        ),
        Error::Connect(ConnectError {
            failure: ConnectFailure::Authentication(AuthenticationError::Required(_)),
            ..
        }) => anyhow!("{error}\n  Log in with --sasl-user, or with --command-config client.properties."),
        _ => error.into(),
    }
}

/// Returns the credentials that the `--sasl` options select, which replace those of the file.
fn sasl_of_flags(options: &ClusterOptions, properties: &Properties) -> anyhow::Result<Option<Sasl>> {
    if let Some(path) = &options.sasl_token_file {
        return Ok(Some(Sasl::bearer_token_file(path)));
    }
    let Some(user) = &options.sasl_user else {
        ensure!(options.sasl_password_file.is_none(), "--sasl-password-file needs --sasl-user");
        return Ok(None);
    };
    let mechanism = properties.choose(options.sasl_mechanism.as_deref(), "sasl.mechanism", "SCRAM-SHA-512");
    let mechanism = mechanism.to_uppercase();
    let password = || password::for_login(user, options.sasl_password_file.as_deref());
    match ScramMechanism::from_name(&mechanism) {
        Some(scram) => Ok(Some(Sasl::scram(scram, user, password()?))),
        None if mechanism == "PLAIN" => Ok(Some(Sasl::plain(user, password()?))),
        None => bail!("--sasl-user cannot log in with {mechanism}: use --sasl-mechanism"),
    }
}

/// The configs of a client, with a record of the keys that have been looked up.
#[derive(Default)]
struct Properties {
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
    fn read(path: &Path) -> anyhow::Result<Self> {
        let context = || format!("cannot read --command-config {}", path.display());
        let text = std::fs::read(path).map(properties_text).with_context(context)?;
        let values: BTreeMap<_, _> = parse_properties(&text).with_context(context)?.into_iter().collect();
        // An unresolved placeholder would be sent as the password.
        ensure!(
            !values.contains_key("config.providers"),
            "config.providers in {} is not supported: write the values into the file",
            path.display()
        );
        Ok(Self { values, ..Self::default() })
    }

    /// Returns the first that is set of `flag`, the value of `key`, and `default`.
    fn choose(&self, flag: Option<&str>, key: &str, default: &str) -> String {
        let config = self.get(key);
        flag.or(config.as_ref().map(|config| config.value.trim())).unwrap_or(default).to_owned()
    }

    /// Overrides the file with the options. They can add TLS, but never remove it.
    fn apply_flags(&mut self, options: &ClusterOptions, has_own_login: bool) -> anyhow::Result<()> {
        let read = |path: &Path| {
            std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
        };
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
        let mut protocol = self.choose(None, PROTOCOL, "PLAINTEXT").to_uppercase();
        if options.tls || options.tls_ca.is_some() || options.tls_cert.is_some() {
            protocol = protocol.replace("PLAINTEXT", "SSL");
        }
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

    fn set(&mut self, key: &str, value: &str) {
        self.used.get_mut().insert(key.to_owned());
        self.values.insert(key.to_owned(), value.to_owned());
    }

    fn remove(&mut self, prefix: &str) {
        self.values.retain(|key, _| !key.starts_with(prefix));
    }

    /// Returns the keys that nothing has looked up. A line of a broken multi-line value is parsed as a key
    /// and may be a secret, so only keys that look like Kafka's are named.
    fn unused_keys(&self) -> Vec<&str> {
        let is_key = |key: &str| {
            key.contains('.') && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._".contains(&byte))
        };
        let used = self.used.borrow();
        let unused = self.values.keys().filter(|key| !used.contains(*key));
        unused.map(|key| if is_key(key) { key.as_str() } else { "a line without a valid key" }).collect()
    }
}
