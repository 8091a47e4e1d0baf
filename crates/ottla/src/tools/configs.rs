//! `kafka-configs`. Source: Kafka `ConfigCommand`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::{ArgGroup, Args};
use ottla_client::{
    Admin, ConfigChange, ConfigResource, ConfigSource, QuotaEntity, ScramCredential, ScramMechanism,
};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use ottla_protocol::properties::parse_properties;
use ottla_protocol::types::BrokerId;
use ottla_security::text_file;

use super::connection::Brokers;
use super::{java, join};

/// The entity types of quotas: the name on the command line, in the protocol, and in the output.
const QUOTA_TYPES: [(&str, &str, &str); 3] =
    [("users", "user", "user-principal"), ("clients", "client-id", "client-id"), ("ips", "ip", "ip")];

#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// Print the configs that are set
    #[arg(long, group = "action")]
    describe: bool,
    /// Set or delete configs
    #[arg(long, group = "action")]
    alter: bool,
    /// With --describe, also print the defaults
    #[arg(long, conflicts_with = "alter")]
    all: bool,
    /// The type of the entity; users and clients can be combined
    #[arg(long, value_name = "TYPE")]
    #[arg(value_parser = ["topics", "brokers", "broker-loggers", "groups", "client-metrics", "users", "clients", "ips"])]
    entity_type: Vec<String>,
    /// The name of the entity, one for each type [default: all]
    #[arg(long, value_name = "NAME")]
    entity_name: Vec<String>,
    /// The default entity, in place of a name
    #[arg(long, num_args = 0, default_missing_value = "", action = clap::ArgAction::Append)]
    entity_default: Vec<String>,
    #[command(flatten)]
    short: ShortForms,
    /// Configs to set, such as k1=v1,k2=[v2,v3]
    #[arg(long, value_name = "LIST", conflicts_with = "describe")]
    add_config: Option<String>,
    /// A properties file with configs to set
    #[arg(long, value_name = "FILE", conflicts_with_all = ["describe", "add_config"])]
    add_config_file: Option<PathBuf>,
    /// Comma-separated list of configs to delete
    #[arg(long, value_name = "LIST", value_delimiter = ',', conflicts_with = "describe")]
    delete_config: Vec<String>,
    /// `true` if `--entity-default` precedes `--entity-name`.
    #[arg(skip = std::env::args().find(|word| word.starts_with("--entity-") && !word.starts_with("--entity-t")).is_some_and(|word| word.starts_with("--entity-d")))]
    is_default_first: bool,
}

/// The options that give the type and the name of an entity together.
#[derive(Args)]
#[group(multiple = true, conflicts_with_all = ["entity_type", "entity_name", "entity_default"])]
struct ShortForms {
    /// A topic
    #[arg(long)]
    topic: Option<String>,
    /// The id of a broker
    #[arg(long)]
    broker: Option<String>,
    /// The id of a broker, for its log levels
    #[arg(long, value_name = "BROKER")]
    broker_logger: Option<String>,
    /// A group
    #[arg(long)]
    group: Option<String>,
    /// A user
    #[arg(long)]
    user: Option<String>,
    /// A client id
    #[arg(long)]
    client: Option<String>,
    /// An IP address
    #[arg(long)]
    ip: Option<String>,
    /// The default of all brokers
    #[arg(long)]
    broker_defaults: bool,
    /// The default of all users
    #[arg(long)]
    user_defaults: bool,
    /// The default of all client ids
    #[arg(long)]
    client_defaults: bool,
    /// The default of all IP addresses
    #[arg(long)]
    ip_defaults: bool,
}

/// The type of an entity and its name. No name means all entities, and an empty one the default.
type Entity<'a> = (&'a str, Option<&'a str>);

/// Runs the tool. Users, clients and IP addresses have quotas or credentials, and the other entities configs.
pub async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let entities = options.entities();
    let name_count = options.entity_name.len() + options.entity_default.len();
    ensure!(name_count <= options.entity_type.len(), "each --entity-name needs its own --entity-type");
    let is_quota = entities.iter().all(|(kind, _)| QUOTA_TYPES.iter().any(|(known, ..)| known == kind));
    let &(kind, name) = entities.first().context("--entity-type is missing")?;
    ensure!(is_quota || entities.len() == 1, "only the entity types users and clients can be combined");

    let admin = options.brokers.connect().await?.admin();
    if options.describe {
        if is_quota {
            describe_quotas(&admin, &entities).await?;
        } else {
            describe(&admin, kind, name, options.all).await?;
        }
        return Ok(ExitCode::SUCCESS);
    }

    ensure!(
        entities.iter().all(|(_, name)| name.is_some()),
        "--alter needs --entity-name or --entity-default"
    );
    let name = name.unwrap_or_default();
    let changes = options.changes()?;
    ensure!(!changes.is_empty(), "--alter needs --add-config, --add-config-file or --delete-config");

    if is_quota {
        alter_quotas(&admin, &entities, &changes).await?;
    } else {
        let change = |(key, value): (&String, &Option<String>)| match value {
            Some(value) => ConfigChange::set(key, value),
            None => ConfigChange::delete(key),
        };
        admin.alter_configs(&resource(kind, name)?, &changes.iter().map(change).collect::<Vec<_>>()).await?;
    }

    match name {
        "" => outln!("Completed updating default config for {kind} in the cluster."),
        _ => outln!("Completed updating config for {} {name}.", singular(kind)),
    }
    Ok(ExitCode::SUCCESS)
}

fn singular(kind: &str) -> &str {
    kind.trim_end_matches('s')
}

fn resource(kind: &str, name: &str) -> anyhow::Result<ConfigResource> {
    let id = || {
        name.parse().map(BrokerId).with_context(|| format!("the id of a broker is a number, not `{name}`"))
    };
    Ok(match (kind, name) {
        ("brokers", "") => ConfigResource::BrokerDefault,
        (_, "") => bail!("{kind} have no default entity"),
        ("brokers", _) => ConfigResource::Broker(id()?),
        ("broker-loggers", _) => ConfigResource::BrokerLogger(id()?),
        ("groups", _) => ConfigResource::Group(name.to_owned()),
        ("client-metrics", _) => ConfigResource::ClientMetrics(name.to_owned()),
        _ => ConfigResource::Topic(name.to_owned()),
    })
}

/// Returns the names of the entities of a type. Those of `brokers` end with an empty one, for the default.
async fn names(admin: &Admin, kind: &str) -> anyhow::Result<Vec<String>> {
    const CLIENT_METRICS: i8 = 16;
    const GROUP: i8 = 32;
    let with_configs = async |resource_type| {
        let request = ListConfigResourcesRequest { resource_types: vec![resource_type] };
        let resources = admin.client().send_to_any(&request).await?.config_resources;
        anyhow::Ok(resources.into_iter().map(|resource| resource.resource_name).collect_set())
    };

    let names = match kind {
        "topics" => admin.list_topics().await?.iter().map(|topic| topic.name.to_string()).collect_set(),
        "groups" => {
            let groups = admin.list_groups().await?.into_iter().map(|group| group.id);
            groups.chain(with_configs(GROUP).await?).collect_set()
        }
        "client-metrics" => with_configs(CLIENT_METRICS).await?,
        _ => {
            let ids = admin.describe_cluster().await?.brokers.into_iter().map(|broker| broker.id.to_string());
            return Ok(ids.chain((kind == "brokers").then(String::new)).collect());
        }
    };
    Ok(names.into_iter().collect())
}

/// Prints the configs of the entity `name`, or of all entities of the type `kind`. Unless `is_all`, it prints
/// only those that are set on the entity itself.
async fn describe(admin: &Admin, kind: &str, name: Option<&str>, is_all: bool) -> anyhow::Result<()> {
    let mut names = names(admin, kind).await?;
    if let Some(name) = name {
        if !is_all && !names.iter().any(|known| known == name) {
            outln!("The {} '{name}' doesn't exist and doesn't have dynamic config.", singular(kind));
            return Ok(());
        }
        names = vec![name.to_owned()];
    }

    for name in names {
        match (&*name, is_all) {
            ("", _) => outln!("Default configs for {kind} in the cluster are:"),
            (_, true) => outln!("All configs for {} {name} are:", singular(kind)),
            (_, false) => outln!("Dynamic configs for {} {name} are:", singular(kind)),
        }

        let resource = resource(kind, &name)?;
        let own_source = match resource {
            ConfigResource::Topic(_) => ConfigSource::Topic,
            ConfigResource::Broker(_) => ConfigSource::DynamicBroker,
            ConfigResource::BrokerDefault => ConfigSource::DynamicBrokerDefault,
            ConfigResource::BrokerLogger(_) => ConfigSource::DynamicBrokerLogger,
            ConfigResource::ClientMetrics(_) => ConfigSource::ClientMetrics,
            ConfigResource::Group(_) => ConfigSource::Group,
        };

        let mut entries = admin.describe_settings(&resource).await?;
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        let pair =
            |name: &str, value: &Option<String>| format!("{name}={}", value.as_deref().unwrap_or("null"));
        for entry in entries.iter().filter(|entry| is_all || entry.source == own_source) {
            let synonyms = entry
                .synonyms
                .iter()
                .map(|synonym| format!("{}:{}", synonym.source.name(), pair(&synonym.name, &synonym.value)));
            let own = pair(&entry.name, &entry.value);
            let is_sensitive = entry.is_sensitive;
            outln!("  {own} sensitive={is_sensitive} synonyms={{{}}}", join(synonyms, ", "));
        }
    }
    Ok(())
}

/// Returns the names in `entities` by their type in the protocol.
fn by_quota_type<'a>(entities: &[Entity<'a>]) -> BTreeMap<&'static str, Option<&'a str>> {
    let find = |(kind, own, _)| Some((own, entities.iter().find(|entity| entity.0 == kind)?.1));
    QUOTA_TYPES.into_iter().filter_map(find).collect_map()
}

/// Prints the quotas of the matching entities, and for users also their SCRAM credentials.
async fn describe_quotas(admin: &Admin, entities: &[Entity<'_>]) -> anyhow::Result<()> {
    let wanted = by_quota_type(entities);
    for (entity, quotas) in admin.describe_client_quotas().await? {
        // An entity must have exactly the wanted types, so a query for users omits the quotas of a user
        // together with a client id. An empty name selects the default.
        let is_selected = entity.keys().eq(wanted.keys())
            && entity
                .values()
                .zip(wanted.values())
                .all(|(own, name)| name.is_none_or(|name| name == own.as_deref().unwrap_or("")));
        let labels = QUOTA_TYPES.iter().filter_map(|(_, kind, label)| match entity.get(*kind)? {
            Some(name) => Some(format!("{label} '{name}'")),
            None => Some(format!("the default {label}")),
        });
        if is_selected {
            let quotas = quotas.iter().map(|(key, value)| format!("{key}={}", java::decimal(*value)));
            outln!("Quota configs for {} are {}", join(labels, ", "), join(quotas, ", "));
        }
    }

    if let [("users", name)] = entities {
        let mut by_user = BTreeMap::<_, BTreeSet<_>>::new();
        for credential in admin.describe_scram_credentials().await? {
            if name.is_none_or(|name| name == credential.user) {
                let text = format!("{}=iterations={}", credential.mechanism.name(), credential.iterations);
                by_user.entry(credential.user).or_default().insert(text);
            }
        }

        for (user, credentials) in by_user {
            outln!("SCRAM credential configs for user-principal '{user}' are {}", join(credentials, ", "));
        }
    }
    Ok(())
}

/// Applies `changes`, which are either all quotas or all SCRAM credentials. `None` deletes one.
async fn alter_quotas(
    admin: &Admin,
    entities: &[Entity<'_>],
    changes: &BTreeMap<String, Option<String>>,
) -> anyhow::Result<()> {
    let credentials: Vec<_> =
        changes.iter().filter_map(|(key, value)| Some((ScramMechanism::from_name(key)?, value))).collect();
    if !credentials.is_empty() {
        ensure!(
            credentials.len() == changes.len(),
            "quotas and SCRAM credentials cannot be altered together"
        );
        let [("users", Some(user))] = entities else { bail!("SCRAM credentials belong to one user") };
        for (mechanism, value) in credentials {
            alter_credential(admin, user, mechanism, value.as_deref()).await?;
        }
        return Ok(());
    }

    let name = |name: Option<&str>| name.filter(|name| !name.is_empty()).map(str::to_owned);
    let entity: QuotaEntity =
        by_quota_type(entities).into_iter().map(|(kind, given)| (kind.to_owned(), name(given))).collect_map();

    let mut quotas = Vec::new();
    for (key, value) in changes {
        // As in Kafka's tool, it is an error to delete a quota that is not set.
        if value.is_none() {
            let existing = admin.describe_client_quotas().await?;
            ensure!(
                existing.get(&entity).is_some_and(|own| own.contains_key(key)),
                "Invalid config(s): {key}"
            );
        }
        let value = value.as_deref().map(str::parse).transpose();
        quotas.push((key.as_str(), value.with_context(|| format!("{key} must be a number"))?));
    }
    Ok(admin.alter_client_quotas(&entity, &quotas).await?)
}

/// Sets a credential from a `value` of the form `[iterations=N,]password=TEXT`, or deletes it for `None`.
async fn alter_credential(
    admin: &Admin,
    user: &str,
    mechanism: ScramMechanism,
    value: Option<&str>,
) -> anyhow::Result<()> {
    const ITERATIONS_MIN: u32 = 4096;
    let Some(value) = value else { return Ok(admin.delete_scram_credential(user, mechanism).await?) };

    // A count that is missing or -1 selects the minimum.
    let (count, password) =
        value.strip_prefix("iterations=").and_then(|rest| rest.split_once(',')).unwrap_or(("-1", value));
    let iterations = if count == "-1" { Some(ITERATIONS_MIN) } else { count.parse().ok() };
    let (Some(iterations @ ITERATIONS_MIN..), Some(password)) =
        (iterations, password.strip_prefix("password="))
    else {
        bail!(
            "write {}=[iterations=N,password=TEXT], with at least {ITERATIONS_MIN} iterations",
            mechanism.name()
        );
    };
    Ok(admin
        .set_scram_credential(&ScramCredential { user: user.to_owned(), mechanism, iterations }, password)
        .await?)
}

impl Options {
    /// Returns the entities that the options name, in either form.
    fn entities(&self) -> Vec<Entity<'_>> {
        // The names are paired with the types by position. For example, in `--entity-type users
        // --entity-default --entity-type clients --entity-name app`, the default belongs to `users`.
        let mut names = [&self.entity_name, &self.entity_default];
        names.rotate_left(self.is_default_first.into());
        let mut names = names.into_iter().flatten().map(String::as_str);
        let long = self.entity_type.iter().map(|kind| (kind.as_str(), names.next()));

        let short = &self.short;
        let short = [
            ("topics", &short.topic, false),
            ("brokers", &short.broker, short.broker_defaults),
            ("broker-loggers", &short.broker_logger, false),
            ("groups", &short.group, false),
            ("clients", &short.client, short.client_defaults),
            ("users", &short.user, short.user_defaults),
            ("ips", &short.ip, short.ip_defaults),
        ];
        let short =
            short.map(|(kind, name, is_default)| (kind, name.as_deref().or(is_default.then_some(""))));
        long.chain(short.into_iter().filter(|(_, name)| name.is_some())).collect()
    }

    /// Returns the new values by key. `None` deletes a config.
    fn changes(&self) -> anyhow::Result<BTreeMap<String, Option<String>>> {
        let mut changes = self.delete_config.iter().map(|key| (key.trim().to_owned(), None)).collect_map();
        if let Some(path) = &self.add_config_file {
            let text = text_file::read_properties(path)
                .with_context(|| format!("cannot read {}", path.display()))?;
            changes.extend(parse_properties(&text)?.into_iter().map(|(key, value)| (key, Some(value))));
        }

        // A comma separates two configs, except between brackets, as in `k1=v1,k2=[v2,v3]`.
        let mut is_in_brackets = false;
        let is_separator = |character| {
            is_in_brackets = character == '[' || (is_in_brackets && character != ']');
            character == ',' && !is_in_brackets
        };
        for item in
            self.add_config.as_deref().unwrap_or_default().split(is_separator).filter(|item| !item.is_empty())
        {
            // The item may contain a password, so the error does not quote it.
            let (key, value) =
                item.split_once('=').context("--add-config must have the form k1=v1,k2=[v2,v3]")?;
            changes.insert(key.trim().to_owned(), Some(value.replace(['[', ']'], "").trim().to_owned()));
        }
        Ok(changes)
    }
}
