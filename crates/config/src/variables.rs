//! The layer of the `KAFKA_*` and `KAFKA_CFG_*` variables.

use anyhow::anyhow;
use ottla_metadata::config::{broker_def, parse_properties};

use super::review::{self, Warning};
use super::settings::{Settings, Source, is_continued};
use super::variable_names::{is_irrelevant, is_service_variable, key_of, variable_of};
use super::{Environment, bitnami, confluent, declared_topics, flags, listeners};
use crate::remote_storage::{PREFIXES, PluginKeys};
use crate::translation::old_key;

const PREFIX: &str = "KAFKA_";
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";
pub(super) const NO_EFFECT: &str = "environment variable has no effect";

/// Sets the key of every variable that has one, and warns about the other variables. With `has_zookeeper`,
/// the keys of Kafka 2.4 to 3.9 count too.
///
/// Errors: a value is malformed, or a secret's file is unreadable.
pub(super) fn apply(
    environment: &Environment,
    settings: &mut Settings,
    has_zookeeper: bool,
    warnings: &mut Vec<Warning>,
) -> anyhow::Result<()> {
    let mut variables: Vec<_> = environment.iter().filter(|(name, value)| is_config(name, value)).collect();
    variables.retain(|(name, _)| !(has_zookeeper && bitnami::is_zookeeper_variable(name)));

    let plugin_keys = plugin_keys(environment, settings);
    // Without ZooKeeper, its keys are reported together with those of the file.
    let is_accepted = |key: &str| {
        review::is_known(key)
            || plugin_keys.get(key).is_some()
            || if has_zookeeper { old_key(key).is_some() } else { key.starts_with("zookeeper.") }
    };

    // A later variable overrides an earlier one, so `KAFKA_CFG_*` follows `KAFKA_*`. The keys of a listener
    // come last, because they need the listeners' names.
    variables.sort_by_key(|(name, _)| (split(name).1.starts_with("LISTENER_NAME_"), split(name).0.len()));
    for (name, value) in variables {
        let (prefix, rest) = split(name);
        let names = listeners::known_names(settings);

        // A variable that ends with `_FILE` names a file with the value, unless its whole name is a key.
        let of_file = rest.strip_suffix("_FILE").map(|rest| key_of(rest, &names));
        let (key, value) = match (key_of(rest, &names), of_file) {
            (key, _) if is_accepted(&key) => (key, unescape(name, value)?),
            (_, Some(key)) if is_accepted(&key) => {
                (key, environment.secret(name.trim_end_matches("_FILE"))?.unwrap_or_default())
            }
            _ if value.trim().is_empty() => continue,
            (key, _) => {
                warnings.push(unmatched(name, prefix, &key, &names, has_zookeeper));
                continue;
            }
        };

        if value.is_empty() && !has_empty_value(&key) {
            continue;
        }

        if let Some(other @ Source::Variable(_)) = settings.source(&key)
            && settings.get(&key) != Some(&value)
        {
            warnings.push(Warning::new(NO_EFFECT, &key, other, format!("{name} overrides it")));
        }
        settings.set(&key, value, &Source::Variable(name.to_owned()));
    }

    warnings.extend(environment.iter().filter_map(|(name, value)| misspelled_flag(name, value)));
    Ok(())
}

/// Returns the keys of the plug-ins of tiered storage, whose prefixes may be variables too.
fn plugin_keys(environment: &Environment, settings: &Settings) -> PluginKeys {
    let prefix = |(key, _)| {
        let of_variable =
            [BITNAMI_PREFIX, PREFIX].iter().find_map(|prefix| environment.get(&variable_of(prefix, key)));
        Some((key, of_variable.or(settings.get(key))?))
    };
    PluginKeys::of(&PREFIXES.into_iter().filter_map(prefix).collect())
}

/// Returns `true` if a variable is meant to set a key.
fn is_config(name: &str, value: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|rest| {
        let is_convention = |name: &str| {
            ["KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID", "KAFKA_INITIAL_CONTROLLERS"].contains(&name)
                || declared_topics::VARIABLES.contains(&name)
                || confluent::is_variable(name)
                || bitnami::is_variable(name)
        };
        !(is_irrelevant(rest)
            || is_service_variable(name, value)
            || is_convention(name)
            || name.strip_suffix("_FILE").is_some_and(is_convention))
    })
}

/// Returns the prefix of a variable that starts with `KAFKA_`, and the rest of its name.
fn split(name: &str) -> (&'static str, &str) {
    let prefix = if name.starts_with(BITNAMI_PREFIX) { BITNAMI_PREFIX } else { PREFIX };
    (prefix, &name[prefix.len()..])
}

/// Returns `true` if an empty variable sets `key` to the empty value, instead of counting as unset.
fn has_empty_value(key: &str) -> bool {
    let keys = [
        "ssl.endpoint.identification.algorithm",
        "ottla.http.listener",
        "ottla.registry.listener",
        "controller.quorum.voters",
    ];
    keys.iter().any(|known| key.ends_with(known))
}

/// Resolves the escapes and continued lines of a value, because the images copy it into a properties file.
/// Other line breaks stay, so that a variable can hold a PEM file.
fn unescape(name: &str, value: &str) -> anyhow::Result<String> {
    let line_end = |line| if is_continued(line) { "\n" } else { "\\n" };
    let text: String = value.trim().lines().flat_map(|line| [line, line_end(line)]).collect();
    let properties =
        parse_properties(&format!("key={text}")).map_err(|error| anyhow!("{name}: {}", error.reason))?;
    Ok(properties.first().map(|(_, value)| value.trim().to_owned()).unwrap_or_default())
}

fn unmatched(name: &str, prefix: &str, key: &str, listeners: &[String], has_zookeeper: bool) -> Warning {
    let suggestion = review::suggestion(key, listeners).map(|key| variable_of(prefix, &key));
    Warning::new(
        NO_EFFECT,
        key,
        &Source::Variable(name.to_owned()),
        review::why_unknown(key, suggestion, has_zookeeper),
    )
}

/// Returns a warning if a variable resembles that of a flag or of one of Ottla's own keys. Other `OTTLA_*`
/// variables belong to the client commands, or to the operator.
fn misspelled_flag(name: &str, value: &str) -> Option<Warning> {
    if !name.starts_with("OTTLA_") || flags::VARIABLES.contains(&name) || is_service_variable(name, value) {
        return None;
    }

    let key = key_of(name, &[]);
    let of_key = [&key[..], &key["ottla.".len()..]].into_iter().find(|key| broker_def(key).is_some());
    let of_flag = flags::VARIABLES.into_iter().find(|known| strsim::damerau_levenshtein(name, known) == 1);
    let intended = of_key.map(|key| variable_of(PREFIX, key)).or(of_flag.map(str::to_owned))?;

    let reason = format!("the variable is unknown; did you mean {intended}?");
    Some(Warning::new(NO_EFFECT, &key, &Source::Variable(name.to_owned()), reason))
}
