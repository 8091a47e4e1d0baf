//! The definition of a mirror: a client properties file on every broker. No error quotes a value of it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use ottla_client::{Address, BootstrapList, ClientOptions, ConnectionOptions};
use ottla_metadata::config::mirrors::MIRROR_CLIENT_ID;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::properties::parse_properties;
use ottla_registry::Registry;
use ottla_security::text_file;
use ottla_security::{Config, Configs};

/// Maximum size in bytes of a response without records.
const RESPONSE_SIZE_MAX: usize = 16 << 20;
/// The keys that name files. A change of such a file applies like one of the definition.
const FILE_KEYS: [&str; 2] = ["ssl.keystore.location", "ssl.truststore.location"];

/// The contents of `NAME.properties`.
pub(super) struct Definition {
    /// `bootstrap.servers`, as text.
    pub bootstrap: String,
    /// The same addresses, parsed. There is at least one.
    pub addresses: Vec<Address>,
    pub options: ClientOptions,
    /// Set if records are deleted when the source deletes them (`mirror.follow.log.start`).
    pub follows_log_start: bool,
    /// The time between two synchronizations (`mirror.refresh.interval.ms`), at least 100 ms.
    pub refresh_interval: Duration,
    /// Maximum number of partitions of all copies together (`mirror.partitions.max`).
    pub partition_count_max: usize,
    /// The local principal for each of the source's that is renamed (`mirror.principal.map`).
    pub principals: BTreeMap<String, String>,
    /// The registry from which schemas are imported (`mirror.schema.registry.url`).
    pub registry: Option<Registry>,
    /// The keys that have no effect.
    pub unused_keys: Vec<String>,
    version: Version,
}

/// The inputs of a definition. It is parsed again only if they change.
#[derive(Clone, PartialEq)]
struct Version {
    values: BTreeMap<String, String>,
    /// The modification time of the file that each of the [`FILE_KEYS`] names.
    modified_at: [Option<SystemTime>; 2],
}

impl PartialEq for Definition {
    fn eq(&self, other: &Self) -> bool {
        self.version == other.version
    }
}

/// The values, with a record of the keys that were looked up.
struct Properties<'a> {
    values: &'a BTreeMap<String, String>,
    used_keys: RefCell<BTreeSet<String>>,
}

impl Configs for Properties<'_> {
    fn get(&self, key: &str) -> Option<Config> {
        self.used_keys.borrow_mut().insert(key.to_owned());
        Configs::get(self.values, key)
    }
}

impl Properties<'_> {
    fn text(&self, key: &str) -> Option<String> {
        self.get(key).map(|config| config.value.trim().to_owned()).filter(|text| !text.is_empty())
    }

    fn parse<T: FromStr>(&self, key: &str, default: T, expected: &str) -> anyhow::Result<T> {
        self.text(key).map_or(Ok(default), |text| {
            text.parse().ok().with_context(|| format!("{key} must be {expected}"))
        })
    }

    fn millis(&self, key: &str, default: u32) -> anyhow::Result<Duration> {
        let millis = self.parse(key, default, "a number of milliseconds")?;
        ensure!(millis >= 100, "{key} must be at least 100");
        Ok(Duration::from_millis(millis.into()))
    }
}

impl Definition {
    /// Reads the definition of the mirror `name` in `dir`. Returns `known` if nothing has changed. Blocks on
    /// file I/O.
    pub fn load(dir: &str, name: &str, known: Option<Arc<Self>>) -> anyhow::Result<Arc<Self>> {
        ensure!(
            !dir.is_empty(),
            "the broker has no ottla.mirror.config.dir, the directory of {name}.properties"
        );
        let path = std::path::absolute(Path::new(dir).join(format!("{name}.properties")))?;

        let read = || {
            ensure!(
                path.try_exists()?,
                "it does not exist; create it with the source's bootstrap.servers=HOST:PORT"
            );

            let values = parse_properties(&text_file::read_properties(&path)?)?.into_iter().collect_map();
            let modified = |key| std::fs::metadata(values.get(key)?.trim()).ok()?.modified().ok();
            let modified_at = FILE_KEYS.map(modified);
            let version = Version { values, modified_at };

            match known {
                Some(known) if known.version == version => Ok(known),
                _ => Self::parse(&version).map(Arc::new),
            }
        };
        read().with_context(|| format!("cannot use {}", path.display()))
    }

    fn parse(version: &Version) -> anyhow::Result<Self> {
        let properties = Properties { values: &version.values, used_keys: RefCell::default() };

        // An unresolved placeholder would be sent as the password.
        ensure!(properties.get("config.providers").is_none(), "config.providers is not supported");

        let list = properties.text("bootstrap.servers").context("bootstrap.servers is missing")?;
        let list = BootstrapList::parse(&list, BootstrapList::DEFAULT_PORT).ok();
        let list = list.context("bootstrap.servers must be a list of HOST:PORT")?;

        let mut connection = ConnectionOptions {
            client_id: properties.text("client.id").unwrap_or_else(|| MIRROR_CLIENT_ID.to_owned()),
            request_timeout: properties.millis("request.timeout.ms", 30_000)?.max(Duration::from_secs(1)),
            response_size_max: RESPONSE_SIZE_MAX,
            is_broker_trusted: false,
            ..ConnectionOptions::default()
        };
        connection.configure_security(&properties)?;
        ensure!(
            connection.tls.is_some() || !list.requires_tls,
            "bootstrap.servers asks for TLS: set security.protocol"
        );

        let pair = |item: &str| {
            item.split_once("->").map(|(from, to)| (from.trim().to_owned(), to.trim().to_owned()))
        };
        let principals = properties.text("mirror.principal.map").unwrap_or_default();
        let principals =
            principals.split(';').filter(|item| !item.trim().is_empty()).map(pair).collect::<Option<_>>();

        let ca_file = properties.text("mirror.schema.registry.ca.file");
        let registry = properties.text("mirror.schema.registry.url");
        let registry = registry.map(|url| Registry::at_url(&url, ca_file.as_deref().map(Path::new)));

        let api_timeout = super::API_TIMEOUT;
        let unknown_topic_wait = Duration::ZERO;
        let mut definition = Self {
            bootstrap: list.to_string(),
            addresses: list.addresses,
            options: ClientOptions {
                connection,
                api_timeout,
                unknown_topic_wait,
                ..ClientOptions::default()
            },
            follows_log_start: properties.parse("mirror.follow.log.start", false, "true or false")?,
            refresh_interval: properties.millis("mirror.refresh.interval.ms", 5_000)?,
            partition_count_max: properties.parse("mirror.partitions.max", 20_000, "a number")?,
            principals: principals
                .context("mirror.principal.map must look like User:old->User:new;User:a->User:b")?,
            registry: registry
                .transpose()
                .map_err(anyhow::Error::msg)
                .context("mirror.schema.registry.url")?,
            unused_keys: Vec::new(),
            version: version.clone(),
        };

        // A line of a broken value is parsed as a key, and may be a secret. So only what looks like a key is
        // reported.
        let is_key = |key: &&String| {
            key.contains('.') && key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'.')
        };
        let used = properties.used_keys.take();
        definition.unused_keys =
            version.values.keys().filter(is_key).filter(|key| !used.contains(*key)).cloned().collect();

        // Some unused keys are errors. For example, a misspelled `security.protocol` would send records in
        // plain text.
        let is_vital = |key: &&String| {
            ["mirror.", "security.", "ssl.truststore.", "sasl.jaas."]
                .iter()
                .any(|prefix| key.starts_with(prefix))
        };
        if let Some(key) = definition.unused_keys.iter().find(is_vital) {
            bail!("{key} has no effect: check its spelling, and security.protocol");
        }
        Ok(definition)
    }
}
