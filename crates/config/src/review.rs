//! The review of the merged settings: invalid values, keys without effect, and suggestions for typos.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use anyhow::anyhow;
use ottla_metadata::config::{
    ConfigDef, ConfigLayers, ConfigType, StaticConfig, Status, broker_def, broker_defs, support, topic_def,
    validate,
};
use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::passwords::hide_passwords;

use super::listeners;
use super::settings::{Setting, Settings, Source};
use super::variable_names::key_of;
use crate::remote_storage::PluginKeys;
use crate::translation::old_key;

const NO_EFFECT: &str = "configuration key has no effect";

/// Keys of earlier Kafka versions and of other images, with the keys that replace them.
const REPLACED: [(&str, &str); 8] = [
    ("advertised.host", "advertised.listeners"),
    ("advertised.host.name", "advertised.listeners"),
    ("advertised.port", "advertised.listeners"),
    ("host", "listeners"),
    ("host.name", "listeners"),
    ("max.message.bytes", "message.max.bytes"),
    ("max.request.size", "message.max.bytes"),
    ("port", "listeners"),
];

/// The keys whose default opens a node, or keeps fewer records or copies than its operator may want.
const SAFETY_KEYS: [&str; 13] = [
    "ack.durability",
    "authorizer.class.name",
    "default.replication.factor",
    "listener.security.protocol.map",
    "log.cleanup.policy",
    "log.dir",
    "log.dirs",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "metadata.log.dir",
    "min.insync.replicas",
    "ssl.client.auth",
];

/// A setting that does not prevent the start, but probably does not do what the operator intends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The kind of problem, such as `configuration key has no effect`.
    pub event: &'static str,
    /// The affected key, or an empty string if there are several.
    pub key: String,
    /// The origin of the setting.
    pub source: Option<Source>,
    /// The cause and, if possible, the remedy.
    pub reason: String,
}

impl Warning {
    pub(super) fn new(event: &'static str, key: &str, source: &Source, reason: impl Into<String>) -> Self {
        Self {
            event,
            key: key.to_owned(),
            source: Some(source.clone()),
            reason: hide_passwords(&reason.into()).into_owned(),
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { event, key, source, reason } = self;
        match source {
            Some(source @ Source::Variable(_)) => write!(f, "{event}: {source}: {reason}"),
            Some(source) => write!(f, "{event}: {key} ({source}): {reason}"),
            None => write!(f, "{event}: {reason}"),
        }
    }
}

/// A setting that prevents the start.
pub struct Rejected {
    /// The key of the setting.
    pub key: String,
    /// The cause. It names the key.
    pub error: anyhow::Error,
}

/// Moves each invalid or unsupported setting to `rejected`, and adds a warning for each key without effect,
/// except for tuning keys.
pub(super) fn review(
    settings: &mut Settings,
    has_zookeeper: bool,
    warnings: &mut Vec<Warning>,
    rejected: &mut Vec<Rejected>,
) {
    // Each setting is checked alone, so that one invalid value does not hide the others.
    for (key, Setting { value, source, .. }) in settings.iter() {
        let alone = Arc::new(StaticConfig::from_iter([(key, value.as_str())]));
        let parsed = alone.check().map(drop);
        if let Err(error) = parsed.and_then(|()| support::check(&ConfigLayers::of_static(alone))) {
            rejected.push(Rejected { key: key.to_owned(), error: anyhow!("{source}: {error}") });
        }
    }
    for setting in rejected.iter() {
        settings.remove(&setting.key);
    }

    let names = listeners::known_names(settings);
    let plugin_keys = PluginKeys::of(&settings.to_static());
    for (key, Setting { value, source, .. }) in settings.iter() {
        // The translation has reported the old keys.
        if has_zookeeper && old_key(key).is_some() {
            continue;
        }

        if let Some(known) = plugin_keys.get(key) {
            warnings.extend(known.why_ignored.map(|reason| Warning::new(NO_EFFECT, key, source, reason)));
        } else if !is_known(key) {
            let suggestion = suggestion(key, &names).or_else(|| plugin_keys.suggestion(key));
            warnings.push(if suggestion.is_some() || resembles_key(key) {
                Warning::new(NO_EFFECT, key, source, why_unknown(key, suggestion, has_zookeeper))
            } else {
                let reason = "a value continues on the next line only after a backslash";
                Warning::new(NO_EFFECT, "a line without a valid key", source, reason)
            });
        } else if let Some(listener) = listener_of(key).filter(|name| !names.contains(&name.to_lowercase())) {
            warnings.push(Warning::new(NO_EFFECT, key, source, format!("no listener is named {listener}")));
        } else if let Some(reason) = why_ignored(key, value)
            && !is_tuning_key(key)
        {
            warnings.push(Warning::new(NO_EFFECT, key, source, reason));
        }
    }

    let event = "Apache Kafka would reject this configuration";
    let rules = validate::broker_warnings(&ConfigLayers::of_static(Arc::new(settings.to_static())));
    warnings.extend(rules.into_iter().map(|reason| Warning {
        event,
        key: String::new(),
        source: None,
        reason,
    }));
}

/// Returns the unknown keys of `warnings` that are probably meant to be one of [`SAFETY_KEYS`].
pub(super) fn misspelled_safety_keys(settings: &Settings, warnings: &[Warning]) -> Vec<Rejected> {
    let names = listeners::known_names(settings);
    let is_misspelled = |key: &str| {
        let intended = suggestion(key, &names).and_then(|intended| definition(&intended));
        intended.is_some_and(|intended| SAFETY_KEYS.contains(&intended.name))
    };

    let unknown =
        warnings.iter().filter(|warning| !is_known(&warning.key) && broker_def(&warning.key).is_none());
    unknown
        .filter(|warning| is_misspelled(&warning.key))
        .map(|warning| Rejected {
            key: warning.key.clone(),
            error: anyhow!("{warning}\n  Correct or remove it."),
        })
        .collect()
}

/// Returns the settings that are written as environment variables, such as the line `KAFKA_LOG_DIRS=/data`.
pub(super) fn misplaced_variables(settings: &Settings) -> Vec<Rejected> {
    let names = listeners::known_names(settings);
    let mut rejected = Vec::new();

    let no_keys = settings.iter().filter(|(key, _)| !is_known(key) && !resembles_key(key));
    for (key, Setting { value, source, .. }) in no_keys {
        // In `export KAFKA_LOG_DIRS=/data`, the key is `export`.
        let assigned = value.split(['=', ':', ' ']).next().unwrap_or_default();
        let is_variable = |name: &&str| name.starts_with("KAFKA_") || name.starts_with("OTTLA_");
        let Some(name) = [key, assigned].into_iter().find(is_variable) else { continue };

        let intended = key_of(name.trim_start_matches("KAFKA_").trim_start_matches("CFG_"), &names);
        let alternative = if is_known(&intended) { format!(", or write {intended}") } else { String::new() };
        let error = anyhow!(
            "{source}: {name} is an environment variable, and has no effect as a key: set it in the \
             environment{alternative}"
        );
        rejected.push(Rejected { key: key.to_owned(), error });
    }
    rejected
}

/// Returns the settings that would create a directory with a shell's syntax in its name. A directory that
/// exists is accepted, because it may hold data.
pub(super) fn misread_directories(settings: &Settings) -> Vec<Rejected> {
    let misread = |key: &str| {
        let source = settings.source(key).filter(|source| !source.is_default())?;
        let dir = settings.list(key).find(|dir| has_shell_syntax(dir) && !Path::new(dir).exists())?;
        let error = anyhow!(
            "{source}: {key} names the directory `{dir}`, because quotes, comments, `~` and `$` are part \
             of a value: write only the path, or create the directory if you mean that name"
        );
        Some(Rejected { key: key.to_owned(), error })
    };
    ["log.dir", "log.dirs", "metadata.log.dir"].into_iter().filter_map(misread).collect()
}

/// Returns `true` if `path` has quotes, a comment, a variable or the `~` of a home directory.
fn has_shell_syntax(path: &str) -> bool {
    let has_comment = path.split_whitespace().any(|word| word.starts_with('#'));
    has_comment || path.starts_with(['\'', '~']) || path.contains(['"', '$'])
}

/// Returns `true` if `key` can be part of the static configuration.
pub fn is_known(key: &str) -> bool {
    // `check` returns the unknown keys. It fails only for the value of a known key, here for the empty one.
    !StaticConfig::from_iter([(key, "")]).check().is_ok_and(|unknown| !unknown.is_empty())
}

/// Returns the reason why a known key has no effect, or `None` if it has one.
pub fn why_ignored(key: &str, value: &str) -> Option<&'static str> {
    support::why_ignored(ConfigResourceType::Broker, key, value)
}

/// Returns `true` if `key` sizes a part of the Java broker that Ottla does not have, such as a thread pool.
pub fn is_tuning_key(key: &str) -> bool {
    broker_def(key).is_some_and(|def| {
        matches!(def.status, Status::NotApplicable(_))
            && matches!(def.value_type, ConfigType::Int | ConfigType::Long | ConfigType::Double)
    })
}

/// Returns the definition of a key, which may have the prefix of a listener.
pub fn definition(key: &str) -> Option<&'static ConfigDef> {
    // The prefix has three words, as in `listener.name.client.`, or four if it also names a SASL mechanism.
    let skipped = if listener_of(key).is_some() { 3..=4 } else { 0..=0 };
    skipped.into_iter().find_map(|count| broker_def(key.splitn(count + 1, '.').nth(count)?))
}

/// Returns the known key that is most likely meant by the unknown `key`.
pub(super) fn suggestion(key: &str, listeners: &[String]) -> Option<String> {
    let key = key.to_lowercase();
    if let Some((_, replacement)) = REPLACED.iter().find(|(old, _)| *old == key) {
        return Some((*replacement).to_owned());
    }

    if topic_def(&key).is_some() && broker_def(&format!("log.{key}")).is_some() {
        return Some(format!("log.{key}"));
    }

    // A key of a listener is also compared with all keys under the prefix of each listener, and under its own
    // prefix up to `sasl.`, which includes the mechanism.
    let mut scopes = vec![String::new()];
    if key.starts_with("listener") {
        scopes.extend(listeners.iter().map(|name| format!("listener.name.{name}.")));
        if let Some(end) = key.find(".sasl.")
            && listener_of(&key).is_some()
        {
            scopes.push(key[..=end].to_owned());
        }
    }

    let candidates =
        scopes.iter().flat_map(|scope| broker_defs().map(move |def| format!("{scope}{}", def.name)));
    let (distance, nearest) = candidates.map(|known| (distance(&key, &known), known)).min()?;
    (distance <= (key.len() / 4).min(5) && is_known(&nearest)).then_some(nearest)
}

/// Returns the reason of the warning about an unknown key. `suggestion` is spelled for the key's source.
pub fn why_unknown(key: &str, suggestion: Option<String>, has_zookeeper: bool) -> String {
    match suggestion {
        _ if key.starts_with("confluent.") => "only Confluent Server has this key".to_owned(),
        _ if key.starts_with("zookeeper.") && !has_zookeeper => {
            "a KRaft node does not use ZooKeeper".to_owned()
        }
        _ if broker_def(key).is_some() => "the key can only be a dynamic broker config".to_owned(),
        Some(suggestion) => format!("the key is unknown; did you mean {suggestion}?"),
        None => "the key is unknown".to_owned(),
    }
}

/// Returns `true` if `text` has the form of a key. Anything else may be a line of a private key.
pub(super) fn resembles_key(text: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    text.split_once('.').is_some_and(|(first, _)| is_word(first))
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Returns the edit distance of two keys, in which all separators are equal.
fn distance(one: &str, other: &str) -> usize {
    strsim::osa_distance(&one.replace(['_', '-'], "."), &other.replace(['_', '-'], "."))
}

fn listener_of(key: &str) -> Option<&str> {
    Some(key.strip_prefix("listener.name.")?.split_once('.')?.0)
}
