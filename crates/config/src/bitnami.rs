//! The conventions of Bitnami's image beyond `KAFKA_CFG_*`: its defaults, its certificates and its users.
//!
//! Unlike that image, Ottla has no default passwords. Source: `libkafka.sh` and `kafka-env.sh` of
//! `bitnami/kafka`.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use ottla_protocol::scram::ScramMechanism;
use ottla_security::jaas::{PLAIN_MODULE, SCRAM_MODULE};
use ottla_security::text_file;

use super::environment::parse_boolean;
use super::review::Warning;
use super::settings::{Settings, Source};
use super::variables::NO_EFFECT;
use super::{Environment, listeners, zookeeper};

const DEFAULT: Source = Source::Default("default of Bitnami's image");
const CLIENT_USERS: &str = "KAFKA_CLIENT_USERS";
const CLIENT_PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";
const CERTIFICATE_PASSWORD: &str = "KAFKA_CERTIFICATE_PASSWORD";
const ZOOKEEPER_PROTOCOL: &str = "KAFKA_ZOOKEEPER_PROTOCOL";
const MECHANISMS: &str = "sasl.enabled.mechanisms";

const VARIABLES: [&str; 11] = [
    CERTIFICATE_PASSWORD,
    CLIENT_PASSWORDS,
    CLIENT_USERS,
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_MOUNTED_CONF_DIR",
    "KAFKA_TLS_CLIENT_AUTH",
    "KAFKA_TLS_TRUSTSTORE_FILE",
    "KAFKA_TLS_TYPE",
];

/// The variables of the connection to ZooKeeper.
const ZOOKEEPER_VARIABLES: [&str; 8] = [
    "KAFKA_ZOOKEEPER_PASSWORD",
    ZOOKEEPER_PROTOCOL,
    "KAFKA_ZOOKEEPER_TLS_KEYSTORE_PASSWORD",
    "KAFKA_ZOOKEEPER_TLS_TRUSTSTORE_FILE",
    "KAFKA_ZOOKEEPER_TLS_TRUSTSTORE_PASSWORD",
    "KAFKA_ZOOKEEPER_TLS_TYPE",
    "KAFKA_ZOOKEEPER_TLS_VERIFY_HOSTNAME",
    "KAFKA_ZOOKEEPER_USER",
];

/// The keys that the image's `server.properties` sets to 1, so that a single broker works. That of
/// wurstmeister's image does the same.
const SINGLE_BROKER_KEYS: [&str; 5] = [
    "offsets.topic.replication.factor",
    "share.coordinator.state.topic.min.isr",
    "share.coordinator.state.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// A user name with its password.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct User {
    pub name: String,
    pub password: String,
}

/// Returns `true` if the variable is one of the image's own.
pub(super) fn is_variable(name: &str) -> bool {
    VARIABLES.contains(&name) || name.starts_with("KAFKA_TLS_") && name.ends_with("_CLIENT_AUTH")
}

/// Returns `true` if the variable is one of the image's own for the connection to ZooKeeper.
pub(super) fn is_zookeeper_variable(name: &str) -> bool {
    ZOOKEEPER_VARIABLES.iter().any(|known| name == *known || name.strip_suffix("_FILE") == Some(known))
}

/// Returns the user that logs in to ZooKeeper, if `KAFKA_ZOOKEEPER_PROTOCOL` selects SASL.
///
/// Errors: the password is missing or unreadable.
pub(super) fn zookeeper_user(environment: &Environment) -> anyhow::Result<Option<User>> {
    let name = environment.secret("KAFKA_ZOOKEEPER_USER")?;
    let Some(name) = name else { return Ok(None) };
    if !zookeeper_protocol(environment).starts_with("SASL") {
        return Ok(None);
    }

    let password = environment.secret("KAFKA_ZOOKEEPER_PASSWORD")?;
    Ok(Some(User {
        name,
        password: password.context("KAFKA_ZOOKEEPER_USER needs KAFKA_ZOOKEEPER_PASSWORD")?,
    }))
}

/// Sets the `zookeeper.ssl.*` keys, if `KAFKA_ZOOKEEPER_PROTOCOL` selects TLS.
///
/// Errors: a variable is invalid, or a secret is unreadable.
pub(super) fn set_zookeeper_tls(environment: &Environment, settings: &mut Settings) -> anyhow::Result<()> {
    match zookeeper_protocol(environment).as_str() {
        "SSL" | "SASL_SSL" => {}
        "PLAINTEXT" | "SASL" | "SASL_PLAINTEXT" => return Ok(()),
        other => bail!("{ZOOKEEPER_PROTOCOL} must be PLAINTEXT, SASL, SSL or SASL_SSL, not {other}"),
    }

    let mut set = |key: &str, value: String, name: &str| {
        set_default(settings, &format!("zookeeper.ssl.{key}"), value, &variable(name));
    };
    set("client.enable", "true".to_owned(), ZOOKEEPER_PROTOCOL);

    let kind = environment.get("KAFKA_ZOOKEEPER_TLS_TYPE").unwrap_or("JKS").to_lowercase();
    for store in ["keystore", "truststore"] {
        let prefix = format!("KAFKA_ZOOKEEPER_TLS_{}", store.to_uppercase());
        let mounted = mounted_file(environment, &format!("certs/zookeeper.{store}.{kind}"));
        let mounted = mounted.exists().then(|| mounted.display().to_string());
        if let Some(path) = environment.get(&format!("{prefix}_FILE")).map(str::to_owned).or(mounted) {
            set(&format!("{store}.location"), path, ZOOKEEPER_PROTOCOL);
        }

        let name = format!("{prefix}_PASSWORD");
        if let Some(password) = environment.secret(&name)? {
            set(&format!("{store}.password"), password, &name);
        }
    }

    let name = "KAFKA_ZOOKEEPER_TLS_VERIFY_HOSTNAME";
    if environment.get(name).and_then(parse_boolean) == Some(false) {
        set("endpoint.identification.algorithm", String::new(), name);
    }
    Ok(())
}

fn zookeeper_protocol(environment: &Environment) -> String {
    environment.get(ZOOKEEPER_PROTOCOL).unwrap_or("PLAINTEXT").to_uppercase()
}

/// Returns the JAAS file that is mounted where the image looks for it.
pub(super) fn mounted_jaas_file(environment: &Environment) -> Option<PathBuf> {
    Some(mounted_file(environment, "kafka_jaas.conf")).filter(|path| is_used(environment) && path.exists())
}

/// Sets the keys that the image derives from its own variables. The listeners must be complete. Returns the
/// SCRAM users of a new cluster.
///
/// Errors: a secret is missing or unreadable, or `ALLOW_PLAINTEXT_LISTENER` forbids a listener.
pub(super) fn apply(
    environment: &Environment,
    settings: &mut Settings,
    has_jaas_file: bool,
    warnings: &mut Vec<Warning>,
) -> anyhow::Result<Vec<(ScramMechanism, User)>> {
    let protocols = listeners::protocols(settings);
    if environment.get("ALLOW_PLAINTEXT_LISTENER").and_then(parse_boolean) == Some(false)
        && let Some((name, _)) =
            protocols.iter().find(|(_, protocol)| !protocol.ends_with("SSL") && !is_sasl(protocol))
    {
        bail!("ALLOW_PLAINTEXT_LISTENER forbids the plaintext listener {name}: secure it, or set it to yes");
    }

    // The images of Bitnami and wurstmeister bring a `server.properties` with which a single broker works.
    // Its values apply if the variables show that the setup was written for one of these images, and if no
    // file replaces that one.
    let has_file = settings.iter().any(|(_, setting)| matches!(setting.source, Source::File(..)));
    let is_from = |key: &str, name: &str| settings.source(key) == Some(&variable(name));
    let is_bitnami = is_from("process.roles", "KAFKA_CFG_PROCESS_ROLES")
        || zookeeper::is_selected(settings) && is_from(zookeeper::CONNECT, "KAFKA_CFG_ZOOKEEPER_CONNECT");
    // Confluent's image rejects this variable.
    let is_wurstmeister = zookeeper::is_selected(settings)
        && is_from(zookeeper::CONNECT, "KAFKA_ZOOKEEPER_CONNECT")
        && environment.get("KAFKA_ADVERTISED_HOST_NAME").is_some();
    if (is_bitnami || is_wurstmeister) && !has_file {
        let source = if is_bitnami { DEFAULT } else { Source::Default("default of wurstmeister's image") };
        SINGLE_BROKER_KEYS.into_iter().for_each(|key| settings.set(key, "1", &source));
    }

    if !is_used(environment) {
        return Ok(Vec::new());
    }

    set_client_auth(environment, settings)?;
    if protocols.iter().any(|(_, protocol)| protocol.ends_with("SSL")) {
        set_stores(environment, settings)?;
    }

    let sasl_protocols = protocols.into_iter().filter(|(_, protocol)| is_sasl(protocol));
    let listeners: Vec<_> = sasl_protocols.map(|(name, _)| name).collect();
    let users = Users::read(environment)?;
    if !users.clients.is_empty() && listeners.is_empty() && settings.has_role("broker") {
        let reason = "no listener requires a login; map one to SASL_PLAINTEXT or SASL_SSL in \
                      KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP";
        warnings.push(Warning::new(NO_EFFECT, "", &variable(CLIENT_USERS), reason));
    }

    if !listeners.is_empty() || !users.clients.is_empty() {
        set_default(settings, MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512", &DEFAULT);
    }
    if !has_jaas_file {
        for listener in &listeners {
            users.set_jaas_configs(settings, listener)?;
        }
    }

    Ok(users.of_scram(settings))
}

/// Returns `true` if a variable follows the image's conventions: it starts with `KAFKA_CFG_`, or it is one of
/// the image's own.
fn is_used(environment: &Environment) -> bool {
    let is_own = |name: &str| is_variable(name) || name.strip_suffix("_FILE").is_some_and(is_variable);
    environment.iter().any(|(name, _)| name.starts_with("KAFKA_CFG_") || is_own(name))
}

fn is_sasl(protocol: &str) -> bool {
    protocol.starts_with("SASL_")
}

fn variable(name: &str) -> Source {
    Source::Variable(name.to_owned())
}

/// Sets a key unless its own variable, or the secure mode, has set it.
fn set_default(settings: &mut Settings, key: &str, value: impl Into<String>, source: &Source) {
    if settings.source(key).is_none_or(|current| source.overrides(current)) {
        settings.set(key, value, source);
    }
}

/// Returns the path of a file in the first of the image's two configuration directories that has it.
fn mounted_file(environment: &Environment, name: &str) -> PathBuf {
    let mounted = environment.get("KAFKA_MOUNTED_CONF_DIR").unwrap_or("/bitnami/kafka/config");
    let own = Path::new("/opt/bitnami/kafka/config").join(name);
    let mounted = Path::new(mounted).join(name);
    if own.exists() && !mounted.exists() { own } else { mounted }
}

/// Applies `KAFKA_TLS_CLIENT_AUTH` and `KAFKA_TLS_<LISTENER>_CLIENT_AUTH`.
fn set_client_auth(environment: &Environment, settings: &mut Settings) -> anyhow::Result<()> {
    for (name, _) in environment.iter() {
        let name = name.trim_end_matches("_FILE");
        let scope = name.strip_prefix("KAFKA_TLS").and_then(|rest| rest.strip_suffix("_CLIENT_AUTH"));
        let key = match scope.map(|scope| scope.trim_start_matches('_').to_lowercase()) {
            None => continue,
            Some(listener) if listener.is_empty() => "ssl.client.auth".to_owned(),
            Some(listener) => format!("listener.name.{listener}.ssl.client.auth"),
        };
        if let Some(value) = environment.secret(name)? {
            set_default(settings, &key, value, &variable(name));
        }
    }
    Ok(())
}

/// Sets the key store and the trust store to the files in `certs`, unless the configuration has its own.
fn set_stores(environment: &Environment, settings: &mut Settings) -> anyhow::Result<()> {
    let has = |keys: [&str; 2]| settings.iter().any(|(key, _)| keys.iter().any(|end| key.ends_with(end)));
    let has_key_store = has(["ssl.keystore.location", "ssl.keystore.key"]);
    let has_trust_store = has(["ssl.truststore.location", "ssl.truststore.certificates"]);

    // The image applies no defaults to a mounted file, and the secure mode has its own.
    let is_complete = settings.iter().any(|(key, setting)| {
        key.contains("ssl.keystore.") && !matches!(setting.source, Source::Variable(_))
    });
    if !is_complete {
        set_default(settings, "ssl.client.auth", "required", &DEFAULT);
    }

    let kind = environment.secret("KAFKA_TLS_TYPE")?.unwrap_or_else(|| "JKS".into()).to_uppercase();
    ensure!(kind == "JKS" || kind == "PEM", "KAFKA_TLS_TYPE must be JKS or PEM, not {kind}");
    let file = |name: &str| mounted_file(environment, &format!("certs/kafka.{name}")).display().to_string();

    let mut password_keys = vec!["ssl.key.password"];
    if !has_key_store {
        set_default(settings, "ssl.keystore.type", &kind, &DEFAULT);
        if kind == "JKS" {
            settings.set("ssl.keystore.location", file("keystore.jks"), &DEFAULT);
        } else {
            for (key, name) in [("key", "keystore.key"), ("certificate.chain", "keystore.pem")] {
                let text = text_file::read(file(name))
                    .with_context(|| format!("cannot read {}, which KAFKA_TLS_TYPE=PEM needs", file(name)))?;
                settings.set(&format!("ssl.keystore.{key}"), text, &DEFAULT);
            }
        }
    }

    // The default trust store belongs to the default key store. With the operator's own key store, it is used
    // only if the file exists.
    let name = "KAFKA_TLS_TRUSTSTORE_FILE";
    let default = file(&format!("truststore.{}", kind.to_lowercase()));
    let trust_store = match environment.get(name) {
        Some(path) => Some((path.to_owned(), variable(name))),
        None if has_key_store && !Path::new(&default).exists() => None,
        None => Some((default, DEFAULT)),
    };
    if let Some((path, source)) = trust_store
        && !has_trust_store
    {
        set_default(settings, "ssl.truststore.type", &kind, &DEFAULT);
        settings.set("ssl.truststore.location", path, &source);
    }

    if kind == "JKS" {
        let stores = [
            ("ssl.keystore.location", "ssl.keystore.password"),
            ("ssl.truststore.location", "ssl.truststore.password"),
        ];
        for (location_key, password_key) in stores {
            if settings.get(location_key).is_some() {
                password_keys.push(password_key);
            }
        }
    }

    if let Some(password) = environment.secret(CERTIFICATE_PASSWORD)? {
        for key in password_keys {
            set_default(settings, key, &password, &variable(CERTIFICATE_PASSWORD));
        }
    }
    Ok(())
}

/// The users in the image's variables.
struct Users {
    clients: Vec<User>,
    inter_broker: Option<User>,
    controller: Option<User>,
}

impl Users {
    /// Reads the users. A password without a name belongs to the image's default user of that role.
    fn read(environment: &Environment) -> anyhow::Result<Self> {
        let list = |name| -> anyhow::Result<Vec<String>> {
            let text = environment.secret(name)?.unwrap_or_default();
            Ok(text.split([',', ';', ' ']).filter(|item| !item.is_empty()).map(str::to_owned).collect())
        };

        let mut names = list(CLIENT_USERS)?;
        let passwords = list(CLIENT_PASSWORDS)?;
        if names.is_empty() && !passwords.is_empty() {
            names.push("user".to_owned());
        }
        ensure!(
            names.len() == passwords.len(),
            "{CLIENT_PASSWORDS} must have one password for each user in {CLIENT_USERS}"
        );

        let user = |role: &str, default_name: &str| -> anyhow::Result<Option<User>> {
            let name = environment.secret(&format!("KAFKA_{role}_USER"))?.unwrap_or(default_name.to_owned());
            Ok(environment.secret(&format!("KAFKA_{role}_PASSWORD"))?.map(|password| User { name, password }))
        };

        Ok(Self {
            clients: names
                .into_iter()
                .zip(passwords)
                .map(|(name, password)| User { name, password })
                .collect(),
            inter_broker: user("INTER_BROKER", "user")?,
            controller: user("CONTROLLER", "controller_user")?,
        })
    }

    /// Sets the JAAS entry of each mechanism of a SASL listener that has none.
    fn set_jaas_configs(&self, settings: &mut Settings, listener: &str) -> anyhow::Result<()> {
        let prefix = format!("listener.name.{}", listener.to_lowercase());
        let is_named = |key| settings.list(key).any(|name| name.eq_ignore_ascii_case(listener));
        let is_inter_broker =
            is_named("inter.broker.listener.name") || is_named("security.inter.broker.protocol");

        // The listener's role selects the user with which the node itself logs in (`own`), the clients that
        // may log in, and the variable that must hold a password.
        let (own, clients, password_variable) = if is_named("controller.listener.names") {
            if let Some(mechanism) = settings.get("sasl.mechanism.controller.protocol").map(str::to_owned) {
                set_default(settings, &format!("{prefix}.{MECHANISMS}"), mechanism, &DEFAULT);
            }
            (self.controller.as_ref(), &[][..], "KAFKA_CONTROLLER_PASSWORD")
        } else if is_inter_broker {
            (self.inter_broker.as_ref(), &self.clients[..], "KAFKA_INTER_BROKER_PASSWORD")
        } else {
            (None, &self.clients[..], CLIENT_PASSWORDS)
        };

        // Without a password, the listener is usable only with a JAAS entry that the operator has written.
        let is_missing =
            if password_variable == CLIENT_PASSWORDS { clients.is_empty() } else { own.is_none() };
        let enabled = settings.get(&format!("{prefix}.{MECHANISMS}")).or(settings.get(MECHANISMS));
        let enabled = enabled.unwrap_or_default().to_lowercase();
        let key = |mechanism: &str| format!("{prefix}.{}.sasl.jaas.config", mechanism.trim());
        let has_entry = enabled.split(',').any(|mechanism| settings.get(&key(mechanism)).is_some());
        ensure!(
            !is_missing || has_entry,
            "listener {listener} uses SASL, and Ottla has no default password: set {password_variable}"
        );

        let login =
            own.map(|user| format!(" username={} password={}", quoted(&user.name), quoted(&user.password)));
        let login = login.unwrap_or_default();
        let entry =
            |user: &User| format!(" {}={}", quoted(&format!("user_{}", user.name)), quoted(&user.password));
        let users: String = clients.iter().chain(own).map(entry).collect();

        // The source decides what an entry replaces. One that is built from the password's variable ranks as
        // that variable, and so overrides the configuration file. One without a password is only a default,
        // and yields to every entry of the operator.
        for mechanism in enabled.split(',').map(str::trim) {
            let config = match mechanism {
                "plain" => format!("{PLAIN_MODULE} required{login}{users};"),
                "scram-sha-256" | "scram-sha-512" => format!("{SCRAM_MODULE} required{login};"),
                _ => continue,
            };
            set_default(
                settings,
                &key(mechanism),
                config,
                &if is_missing { DEFAULT } else { variable(password_variable) },
            );
        }
        Ok(())
    }

    /// Returns each user with each SCRAM mechanism with which it can log in.
    fn of_scram(&self, settings: &Settings) -> Vec<(ScramMechanism, User)> {
        let groups = [
            (&self.clients[..], MECHANISMS),
            (self.inter_broker.as_slice(), "sasl.mechanism.inter.broker.protocol"),
            (self.controller.as_slice(), "sasl.mechanism.controller.protocol"),
        ];

        let mut users = Vec::new();
        for (group, key) in groups {
            let of_listeners = settings.iter().map(|(other, _)| other).filter(|other| other.ends_with(key));
            for mechanism in
                of_listeners.flat_map(|key| settings.list(key)).filter_map(ScramMechanism::from_name)
            {
                for user in group {
                    // A later user of the same name replaces the earlier one, so that each has one credential
                    // for a mechanism.
                    users.retain(|(other, known): &(_, User)| *other != mechanism || known.name != user.name);
                    users.push((mechanism, user.clone()));
                }
            }
        }
        users
    }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
