//! The settings of the connection to ZooKeeper.
//!
//! Source: Kafka `ZkConfigs` and `KafkaServer.zkClientConfigFromKafkaConfig`; ZooKeeper
//! `ConnectStringParser`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ottla_config::problem::Problem;

use super::EnsembleError;
use super::login::LoginConfig;
use super::session::Credentials;
use super::tls::TlsConfig;

const CONNECT: &str = "zookeeper.connect";
const DEFAULT_PORT: u16 = 2181;
const DEFAULT_SESSION_TIMEOUT: Duration = Duration::from_secs(18);
/// The default of `zookeeper.max.in.flight.requests` is 10, to protect the ensemble from a whole cluster of
/// running brokers. A takeover reads once, while clients wait.
const DEFAULT_IN_FLIGHT_COUNT_MAX: usize = 256;

/// The address of one ZooKeeper server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Server {
    /// The host, without the brackets of an IPv6 address.
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// The settings of the connection to ZooKeeper. It is displayed in the form of `zookeeper.connect`, and its
/// `Debug` output contains no secret.
#[derive(Clone, Debug)]
pub struct EnsembleConfig {
    pub(super) servers: Vec<Server>,
    chroot: String,
    pub(super) session_timeout: Duration,
    pub(super) connection_timeout: Duration,
    pub(super) in_flight_count_max: usize,
    sets_acls: bool,
    pub(super) login: LoginConfig,
    pub(super) tls: Option<TlsConfig>,
}

impl EnsembleConfig {
    /// Parses the `zookeeper.*` keys of `config`, and the `-D` properties of `KAFKA_OPTS`. No file is read,
    /// because a node that has joined its cluster starts without the credentials for ZooKeeper.
    ///
    /// Errors: `zookeeper.connect` is missing, or a value is invalid or unsupported.
    pub fn parse(
        config: &BTreeMap<String, String>,
        jvm_properties: &BTreeMap<String, String>,
    ) -> Result<Self, Problem> {
        let (servers, chroot) =
            parse_connect(text(config, CONNECT).unwrap_or_default()).map_err(|reason| {
                Problem::blocker(CONNECT, format!("{reason}; the form is HOST:PORT,HOST:PORT/CHROOT"))
            })?;

        let timeout =
            |key| positive(config, key).map(|value| value.map(|ms| Duration::from_millis(ms.into())));
        let session_timeout = timeout("zookeeper.session.timeout.ms")?.unwrap_or(DEFAULT_SESSION_TIMEOUT);
        let in_flight_count_max = positive(config, "zookeeper.max.in.flight.requests")?;

        Ok(Self {
            servers,
            chroot,
            session_timeout,
            connection_timeout: timeout("zookeeper.connection.timeout.ms")?.unwrap_or(session_timeout),
            in_flight_count_max: in_flight_count_max
                .map_or(DEFAULT_IN_FLIGHT_COUNT_MAX, |count| count as usize),
            sets_acls: boolean(config, "zookeeper.set.acl")?.unwrap_or(false),
            login: LoginConfig::parse(jvm_properties)?,
            tls: TlsConfig::parse(config, jvm_properties)?,
        })
    }

    /// Logs in with DIGEST-MD5 as `user`, instead of with a JAAS file.
    pub fn set_password(&mut self, user: &str, password: &str) {
        self.login = LoginConfig::password(user, password);
    }

    /// Loads the JAAS file and the stores, as a connection would.
    ///
    /// Errors: one of them cannot be used, or `zookeeper.set.acl` is set without any credentials.
    pub fn check_credentials(&self) -> Result<(), EnsembleError> {
        Credentials::load(self).map(drop)
    }

    /// Returns the path under which the cluster's znodes are, or an empty string for the root.
    #[must_use]
    pub fn chroot(&self) -> &str {
        &self.chroot
    }

    /// Returns `zookeeper.set.acl`.
    #[must_use]
    pub fn sets_acls(&self) -> bool {
        self.sets_acls
    }

    pub(super) fn without_chroot(&self) -> Self {
        Self { chroot: String::new(), ..self.clone() }
    }
}

impl fmt::Display for EnsembleConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers: Vec<_> = self.servers.iter().map(Server::to_string).collect();
        write!(f, "{}{}", servers.join(","), self.chroot)
    }
}

/// Returns the trimmed value of `key`, or `None` if it is unset or blank.
pub(super) fn text<'a>(values: &'a BTreeMap<String, String>, key: &str) -> Option<&'a str> {
    values.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}

pub(super) fn boolean(values: &BTreeMap<String, String>, key: &str) -> Result<Option<bool>, Problem> {
    let invalid = |value| Problem::blocker(key, format!("`{value}` is neither true nor false"));
    text(values, key).map(|value| value.to_lowercase().parse().map_err(|_| invalid(value))).transpose()
}

fn positive(values: &BTreeMap<String, String>, key: &str) -> Result<Option<u32>, Problem> {
    let parse = |value: &str| value.parse::<i32>().ok().filter(|number| *number > 0).map(i32::unsigned_abs);
    let invalid = |value| Problem::blocker(key, format!("`{value}` is not a number from 1 to {}", i32::MAX));
    text(values, key).map(|value| parse(value).ok_or_else(|| invalid(value))).transpose()
}

/// Parses `HOST:PORT,HOST:PORT/CHROOT` into the servers and the chroot.
fn parse_connect(text: &str) -> Result<(Vec<Server>, String), String> {
    // The chroot starts at the first slash, as in Kafka. So `a:2181/kafka,b:2181/kafka` names one server, and
    // the chroot `/kafka,b:2181/kafka`.
    let (servers, chroot) = text.split_at(text.find('/').unwrap_or(text.len()));
    let chroot = if chroot == "/" { "" } else { chroot };

    // Source: ZooKeeper `PathUtils.validatePath`.
    let is_illegal = |c: char| c.is_control() || matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    if chroot.split('/').skip(1).any(|name| matches!(name, "" | "." | "..") || name.contains(is_illegal)) {
        return Err(format!("the chroot `{}` is not a valid path", chroot.escape_debug()));
    }

    let servers = servers.split(',').map(str::trim).filter(|item| !item.is_empty());
    let servers = servers.map(|item| parse_server(item).ok_or_else(|| format!("`{item}` is not an address")));
    let servers = servers.collect::<Result<Vec<_>, _>>()?;
    if servers.is_empty() {
        return Err("no server is named".to_owned());
    }
    Ok((servers, chroot.to_owned()))
}

fn parse_server(text: &str) -> Option<Server> {
    // The colons of an IPv6 address without a port, such as `[::1]`, do not separate a port.
    let parts = if text.ends_with(']') { None } else { text.rsplit_once(':') };
    let (host, port) = match parts {
        Some((host, "")) => (host, DEFAULT_PORT),
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)?),
        None => (text, DEFAULT_PORT),
    };

    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let is_host = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:%".contains(c));
    is_host.then(|| Server { host: host.to_owned(), port })
}
