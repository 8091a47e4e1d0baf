//! The effect of a change: the old and the new value of each setting, for prompts, dry runs and results.

use std::fmt;
use std::io::{self, Write};

use ottla_client::{Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, ConfigSynonym};
use ottla_protocol::passwords::hide_passwords;
use ottla_reports::format::config_with_unit;

use crate::commands::terminal;

const DEFAULT: &str = "(default)";
const HIDDEN: &str = "(hidden)";
const UNKNOWN: &str = "(unknown)";

/// The change of one setting, such as `retention.ms: 604800000 (7 d) -> 7 ms`.
pub struct Effect {
    name: String,
    old: String,
    new: String,
}

impl Effect {
    /// Creates the effect on a setting that is not a config, such as the number of partitions.
    pub fn new(name: &str, old: impl fmt::Display, new: impl fmt::Display) -> Self {
        Self { name: name.to_owned(), old: old.to_string(), new: new.to_string() }
    }

    /// Returns the effects of `changes` on `resource`. The old values are unknown if the caller may alter the
    /// configs, but the broker does not describe them.
    pub async fn read(admin: &Admin, resource: &ConfigResource, changes: &[ConfigChange]) -> Vec<Self> {
        if changes.is_empty() {
            return Vec::new();
        }

        let entries = admin.describe_configs(resource).await.unwrap_or_default();
        Self::of_configs(resource, &entries, changes)
    }

    /// Returns the effects of `changes` on `resource`, whose configs are `entries`. For the default of all
    /// brokers, `entries` are those of any broker.
    pub fn of_configs(
        resource: &ConfigResource,
        entries: &[ConfigEntry],
        changes: &[ConfigChange],
    ) -> Vec<Self> {
        let of_change = |change: &ConfigChange| {
            let name = change.name();
            let entry = entries.iter().find(|entry| entry.name == name);

            // Topics have no secrets. Any other key that the broker does not describe may be one.
            let may_be_secret = match entry {
                Some(entry) => entry.is_sensitive,
                None => !matches!(resource, ConfigResource::Topic(_)),
            };
            if may_be_secret {
                let is_deleted = matches!(change, ConfigChange::Delete { .. });
                return Self::new(name, HIDDEN, if is_deleted { DEFAULT } else { HIDDEN });
            }

            let old =
                entry.map_or_else(|| UNKNOWN.to_owned(), |entry| current_value(resource, entry, entries));
            let new = match change {
                ConfigChange::Set { value, .. } => format_value(name, value),
                ConfigChange::Append { value, .. } => format!("the same with {value}"),
                ConfigChange::Subtract { value, .. } => format!("the same without {value}"),
                ConfigChange::Delete { .. } => entry
                    .map_or_else(|| DEFAULT.to_owned(), |entry| inherited_value(resource, entry, entries)),
            };
            Self::new(name, old, new)
        };
        changes.iter().map(of_change).collect()
    }

    /// Writes one indented line for each of `effects`.
    pub fn write_all(effects: &[Self], out: &mut dyn Write) -> io::Result<()> {
        effects.iter().try_for_each(|effect| writeln!(out, "  {}", terminal::printable(&effect.to_string())))
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} -> {}", self.name, self.old, self.new)
    }
}

/// Returns the value that applies to `resource` before the change.
fn current_value(resource: &ConfigResource, entry: &ConfigEntry, entries: &[ConfigEntry]) -> String {
    match &entry.value {
        Some(value) if applies_to(resource, entry.source) => format_value(&entry.name, value),
        None if entry.synonyms.is_empty() => value_in_other_unit(&entry.name, entries),
        _ => first_synonym(entry, &|synonym| applies_to(resource, synonym.source)),
    }
}

/// Returns the value that applies while `key` is not set. For example, brokers then describe no synonym of
/// `log.retention.ms`, although `log.retention.hours` applies.
fn value_in_other_unit(key: &str, entries: &[ConfigEntry]) -> String {
    let Some(stem) = key.strip_suffix(".ms") else { return DEFAULT.to_owned() };

    for unit in ["minutes", "hours"] {
        let name = format!("{stem}.{unit}");
        let entry = entries.iter().find(|entry| entry.name == name);
        if let Some(value) = entry.and_then(|entry| entry.value.as_ref()) {
            return format!("{} from {name}", format_value(&name, value));
        }
    }
    DEFAULT.to_owned()
}

/// Returns the value that applies after the one of `resource` itself is deleted.
fn inherited_value(resource: &ConfigResource, entry: &ConfigEntry, entries: &[ConfigEntry]) -> String {
    let deleted = match resource {
        ConfigResource::Topic(_) => ConfigSource::Topic,
        ConfigResource::Broker(_) => ConfigSource::DynamicBroker,
        ConfigResource::BrokerDefault => ConfigSource::DynamicBrokerDefault,
        ConfigResource::BrokerLogger(_) => ConfigSource::DynamicBrokerLogger,
        ConfigResource::ClientMetrics(_) => ConfigSource::ClientMetrics,
        ConfigResource::Group(_) => ConfigSource::Group,
    };

    // If the value does not come from `resource` itself, the deletion changes nothing.
    if entry.source != deleted && applies_to(resource, entry.source) {
        return current_value(resource, entry, entries);
    }

    first_synonym(entry, &|synonym| synonym.source != deleted && applies_to(resource, synonym.source))
}

/// Returns `false` for the value of a single broker, if `resource` is the default of all brokers.
fn applies_to(resource: &ConfigResource, source: ConfigSource) -> bool {
    *resource != ConfigResource::BrokerDefault || source != ConfigSource::DynamicBroker
}

fn first_synonym(entry: &ConfigEntry, is_selected: &dyn Fn(&ConfigSynonym) -> bool) -> String {
    let found = entry.synonyms.iter().find(|synonym| synonym.value.is_some() && is_selected(synonym));
    match found {
        Some(ConfigSynonym { name, value: Some(value), .. }) if *name == entry.name => {
            format_value(name, value)
        }
        // The other key may have another unit, as `log.retention.hours` has.
        Some(ConfigSynonym { name, value: Some(value), .. }) => {
            format!("{} from {name}", format_value(name, value))
        }
        _ => DEFAULT.to_owned(),
    }
}

/// Formats a value, always with its unit: `retention.ms=7` is not seven days.
fn format_value(key: &str, value: &str) -> String {
    match config_with_unit(key, value) {
        Some(text) if text.starts_with(&format!("{value} ")) => text,
        Some(text) => format!("{value} ({text})"),
        None if value.is_empty() => "(empty)".to_owned(),
        None => hide_passwords(value).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a config with these values, of which the first one applies.
    fn entry(levels: &[(ConfigSource, &str, &str)]) -> ConfigEntry {
        let synonyms: Vec<_> = levels
            .iter()
            .map(|&(source, name, value)| ConfigSynonym {
                name: name.into(),
                value: Some(value.into()),
                source,
            })
            .collect();
        let ConfigSynonym { name, value, source } = synonyms[0].clone();
        ConfigEntry {
            name,
            value,
            source,
            is_read_only: false,
            is_sensitive: false,
            documentation: None,
            synonyms,
        }
    }

    fn effect(resource: &ConfigResource, entries: &[ConfigEntry], change: ConfigChange) -> String {
        Effect::of_configs(resource, entries, &[change])[0].to_string()
    }

    #[test]
    fn old_and_new_values_have_units() {
        let topic = ConfigResource::Topic("orders".into());
        let entries = [entry(&[
            (ConfigSource::Topic, "retention.ms", "86400000"),
            (ConfigSource::Default, "log.retention.hours", "168"),
        ])];

        assert_eq!(
            effect(&topic, &entries, ConfigChange::set("retention.ms", "7")),
            "retention.ms: 86400000 (1 d) -> 7 ms"
        );
        assert_eq!(
            effect(&topic, &entries, ConfigChange::delete("retention.ms")),
            "retention.ms: 86400000 (1 d) -> 168 (7 d) from log.retention.hours"
        );
    }

    #[test]
    fn default_of_all_brokers_ignores_the_value_of_one_broker() {
        let entries = [entry(&[
            (ConfigSource::DynamicBroker, "max.connections", "1"),
            (ConfigSource::DynamicBrokerDefault, "max.connections", "2"),
            (ConfigSource::StaticBroker, "max.connections", "3"),
        ])];

        let change = ConfigChange::delete("max.connections");
        assert_eq!(effect(&ConfigResource::BrokerDefault, &entries, change), "max.connections: 2 -> 3");
    }

    #[test]
    fn sensitive_and_undescribed_values_are_hidden() {
        let entries =
            [ConfigEntry { is_sensitive: true, ..entry(&[(ConfigSource::StaticBroker, "known", "old")]) }];

        for key in ["known", "unknown"] {
            let shown = effect(&ConfigResource::BrokerDefault, &entries, ConfigChange::set(key, "secret"));
            assert_eq!(shown, format!("{key}: (hidden) -> (hidden)"));
        }
    }
}
