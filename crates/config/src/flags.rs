//! The flags of `ottla serve`, completed by their `OTTLA_*` variables.

use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{Context, ensure};
use ottla_client::{Address, BootstrapList};
use ottla_metadata::features::MetadataVersion;

use super::environment::parse_boolean;
use super::listeners::HostPort;
use super::settings::Source;
use super::{Environment, Options, discovery};

/// The variables that stand for flags, or that change the defaults.
pub(super) const VARIABLES: [&str; 23] = [
    "OTTLA_ADVERTISE",
    "OTTLA_CLUSTER_ID",
    "OTTLA_CONFIG",
    "OTTLA_CONTROLLER_LISTEN",
    "OTTLA_DATA_DIR",
    "OTTLA_DEFAULTS",
    "OTTLA_DEFAULT_ADVERTISE",
    "OTTLA_DEFAULT_CLUSTER_ID",
    "OTTLA_DEFAULT_CONFIG_FILES",
    "OTTLA_DEFAULT_DATA_DIRS",
    "OTTLA_DEFAULT_LISTEN",
    "OTTLA_HTTP_LISTEN",
    "OTTLA_JOIN",
    "OTTLA_JOIN_FILE",
    "OTTLA_LISTEN",
    "OTTLA_LOG",
    "OTTLA_LOG_FORMAT",
    "OTTLA_NODE_ID",
    "OTTLA_READY_MESSAGE",
    "OTTLA_RELEASE_VERSION",
    "OTTLA_SAFE_MODE",
    "OTTLA_SECURE",
    "OTTLA_ZOOKEEPER",
];

/// The variables in which the images of Kafka take the cluster id.
const CLUSTER_ID_VARIABLES: [&str; 4] =
    ["OTTLA_CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID", "CLUSTER_ID"];

/// The value of a flag or of its variable.
#[derive(Clone)]
pub(super) struct Given<T> {
    pub value: T,
    pub source: Source,
}

/// The parsed flags.
pub(super) struct Flags {
    pub config: Option<PathBuf>,
    /// The flags that set exactly one key, with that key.
    pub keys: Vec<(&'static str, Given<String>)>,
    pub listen: Option<Given<HostPort>>,
    pub controller_listen: Option<Given<HostPort>>,
    pub advertise: Option<Given<HostPort>>,
    pub default_listen: Option<Given<HostPort>>,
    pub default_advertise: Option<Given<HostPort>>,
    pub cluster_id: Option<Given<String>>,
    pub seeds: Option<Vec<Address>>,
    pub secure: bool,
    pub join_file: Option<PathBuf>,
    pub release_version: Option<MetadataVersion>,
}

impl Flags {
    /// Errors: a value is malformed. The message names the flag or the variable.
    pub(super) fn parse(options: &Options) -> anyhow::Result<Self> {
        let environment = &options.environment;
        let of_flag = |flag, value: Option<String>| Some(Given { value: value?, source: Source::Flag(flag) });

        // A flag overrides its variable, such as `--data-dir` and `OTTLA_DATA_DIR`.
        let given = |flag: &'static str, value: Option<String>| {
            let name = format!("OTTLA_{}", flag.trim_start_matches('-').replace('-', "_").to_uppercase());
            of_flag(flag, value).or_else(|| variable(environment, &name))
        };

        // A flag that names only a host or a port keeps the other part of its variable.
        let address = |flag, value: &Option<String>| -> anyhow::Result<Option<Given<HostPort>>> {
            let lower = || parsed::<HostPort>(given(flag, None));
            match parsed::<HostPort>(of_flag(flag, value.clone()))? {
                Some(Given { mut value, source }) if !value.is_complete() => {
                    if let Some(lower) = lower()? {
                        value = value.or(lower.value);
                    }
                    Ok(Some(Given { value, source }))
                }
                None => lower(),
                complete => Ok(complete),
            }
        };
        let path = |path: &Option<PathBuf>, name| path.clone().or(environment.get(name).map(PathBuf::from));

        // An empty value disables the HTTP listener.
        let http_listen = of_flag("--http-listen", options.http_listen.clone()).or_else(|| {
            let name = "OTTLA_HTTP_LISTEN";
            Some(Given { value: environment.raw(name)?.to_owned(), source: Source::Variable(name.into()) })
        });
        let safe_mode = given("--safe-mode", options.safe_mode.then(|| "true".to_owned()));
        let keys = [
            ("log.dirs", given("--data-dir", options.data_dir.as_ref().map(|dir| dir.display().to_string()))),
            ("node.id", given("--node-id", options.node_id.map(|id| id.to_string()))),
            ("ottla.http.listener", http_listen),
            ("ottla.safe.mode.enable", safe_mode.map(boolean).transpose()?),
            ("zookeeper.connect", given("--zookeeper", options.zookeeper.clone())),
        ];

        let secure = environment.get("OTTLA_SECURE").map_or(Some(false), parse_boolean);
        let secure = secure.context("OTTLA_SECURE must be true or false")? || options.secure;
        let join_file = path(&options.join_file, "OTTLA_JOIN_FILE");
        let seeds =
            given("--join", options.join.clone()).map(|list| seeds(list, secure || join_file.is_some()));

        let cluster_id = match of_flag("--cluster-id", options.cluster_id.clone()) {
            None => cluster_id_of(environment)?,
            flag => flag,
        };
        cluster_id.iter().try_for_each(check_cluster_id)?;

        Ok(Self {
            config: path(&options.config, "OTTLA_CONFIG").or_else(|| discovery::config_file(environment)),
            keys: keys.into_iter().filter_map(|(key, given)| Some((key, given?))).collect(),
            listen: address("--listen", &options.listen)?,
            controller_listen: address("--controller-listen", &options.controller_listen)?,
            advertise: address("--advertise", &options.advertise)?,
            default_listen: parsed(variable(environment, "OTTLA_DEFAULT_LISTEN"))?,
            default_advertise: parsed(variable(environment, "OTTLA_DEFAULT_ADVERTISE"))?,
            cluster_id,
            seeds: seeds.transpose()?,
            secure,
            join_file,
            release_version: parsed(given("--release-version", options.release_version.clone()))?
                .map(|given| given.value),
        })
    }
}

/// Parses the seeds of `--join`. A secure seed is named by its inter-broker listener, which is two ports
/// after its client listener.
fn seeds(Given { value, source }: Given<String>, is_secure: bool) -> anyhow::Result<Vec<Address>> {
    let default_port = BootstrapList::DEFAULT_PORT + if is_secure { 2 } else { 0 };
    let list = BootstrapList::parse(&value, default_port).with_context(|| format!("invalid {source}"))?;
    ensure!(
        is_secure || !list.requires_tls,
        "invalid {source}: a prefix such as SSL:// does not configure TLS; add --join-file, or remove the \
         prefix"
    );
    Ok(list.addresses)
}

/// Returns the value of a variable that is not blank.
pub(super) fn variable(environment: &Environment, name: &str) -> Option<Given<String>> {
    Some(Given { value: environment.get(name)?.to_owned(), source: Source::Variable(name.to_owned()) })
}

/// Accepts any id that `meta.properties` can store without escapes. Like Kafka since 3.9, Ottla does not
/// require a UUID.
pub(super) fn check_cluster_id(Given { value, source }: &Given<String>) -> anyhow::Result<()> {
    let is_plain = value.chars().all(|c| c.is_ascii_graphic() && c != '\\');
    ensure!(
        is_plain && (1..=255).contains(&value.len()),
        "invalid {source}: a cluster id has 1 to 255 ASCII characters, without spaces or backslashes; \
         `ottla storage random-uuid` prints one"
    );
    Ok(())
}

/// Converts any spelling of a boolean variable to that of a config. Errors: it is no boolean.
fn boolean(Given { value, source }: Given<String>) -> anyhow::Result<Given<String>> {
    let is_set = parse_boolean(&value).with_context(|| format!("{source} must be true or false"))?;
    Ok(Given { value: is_set.to_string(), source })
}

fn parsed<T: FromStr>(given: Option<Given<String>>) -> anyhow::Result<Option<Given<T>>>
where
    T::Err: Into<anyhow::Error>,
{
    let Some(Given { value, source }) = given else { return Ok(None) };
    let value = value.parse().map_err(Into::into).with_context(|| format!("invalid {source}"))?;
    Ok(Some(Given { value, source }))
}

/// Returns the id in the first variable that is set. Images preset `CLUSTER_ID`, so it comes last.
fn cluster_id_of(environment: &Environment) -> anyhow::Result<Option<Given<String>>> {
    for name in CLUSTER_ID_VARIABLES {
        if let Some(value) = environment.secret(name)? {
            return Ok(Some(Given { value, source: Source::Variable(name.to_owned()) }));
        }
    }
    Ok(None)
}
