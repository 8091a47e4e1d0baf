//! The static config of a node: the configuration file, overridden by command-line settings.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use ottla_protocol::collect::CollectTree;

use super::table::DYNAMIC_ONLY_BROKER_CONFIGS;
use super::{PropertiesError, broker_def, parse_properties};

/// A configuration error that prevents a node from starting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StaticConfigError {
    /// The file has a syntax error.
    #[error(transparent)]
    Properties(#[from] PropertiesError),
    /// A key has an invalid value.
    #[error("{0}")]
    InvalidValue(String),
    /// A required key is not set.
    #[error("Missing required configuration \"{0}\" which has no default value.")]
    Missing(&'static str),
    /// Keys contradict each other.
    #[error("{0}")]
    Conflict(String),
    /// A setting requests protection or durability that Ottla does not provide.
    #[error("{0}")]
    Unsupported(String),
}

/// Unparsed static config values by key. Unknown keys are kept, because they include listener-scoped keys and
/// the keys of plug-ins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StaticConfig {
    values: BTreeMap<String, String>,
    /// The directory at which relative paths start; empty if it is unknown.
    working_dir: PathBuf,
}

impl StaticConfig {
    /// Parses the text of a `server.properties` file. The values are not validated; see [`Self::check`].
    ///
    /// Errors: the text is not in Java properties syntax.
    pub fn from_properties(text: &str) -> Result<Self, PropertiesError> {
        Ok(parse_properties(text)?.into_iter().collect())
    }

    /// Sets a value, replacing any previous one.
    pub fn set(&mut self, key: impl Into<String>, value: impl Into<String>) {
        self.values.insert(key.into(), value.into());
    }

    /// Sets the directory at which relative paths start. The core cannot ask the operating system for it.
    pub fn set_working_dir(&mut self, path: PathBuf) {
        self.working_dir = path;
    }

    /// Returns `true` if both paths have the same absolute form. Does not follow links.
    pub(super) fn is_same_path(&self, one: impl AsRef<Path>, other: impl AsRef<Path>) -> bool {
        let absolute = |path: &Path| -> PathBuf {
            self.working_dir.join(path).components().filter(|part| *part != Component::CurDir).collect()
        };
        absolute(one.as_ref()) == absolute(other.as_ref())
    }

    /// Returns the value of `key`, if it is set.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// Returns all keys and values, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Validates every value against the definition of its key.
    ///
    /// Returns the unknown keys, for which the caller should log a warning. A listener-scoped key
    /// (`listener.name.<listener>.<key>`) is known if `<key>` is.
    ///
    /// Errors: the first invalid value, in key order.
    pub fn check(&self) -> Result<Vec<&str>, StaticConfigError> {
        let mut unknown = Vec::new();
        for (key, value) in self.iter() {
            let known = broker_def(key).or_else(|| listener_scoped(key).and_then(broker_def));
            match known {
                Some(def) if DYNAMIC_ONLY_BROKER_CONFIGS.contains(def) => unknown.push(key),
                Some(_) if key == crate::image::ZOOKEEPER_ROLLBACK_ENABLE => unknown.push(key),
                Some(def) => {
                    let parsed = def.parse(value);
                    parsed.map_err(|error| StaticConfigError::InvalidValue(error.to_string()))?;
                }
                None if key.starts_with("config.providers.") => {}
                None => unknown.push(key),
            }
        }
        Ok(unknown)
    }
}

/// Returns the `<key>` in `listener.name.<listener>.<key>` or `listener.name.<listener>.<mechanism>.<key>`.
pub(super) fn listener_scoped(key: &str) -> Option<&str> {
    let (_, plain) = key.strip_prefix("listener.name.")?.split_once('.')?;

    // The first word is a mechanism only if the rest is a known key and the whole is not.
    if broker_def(plain).is_none()
        && let Some((_mechanism, without_mechanism)) = plain.split_once('.')
        && broker_def(without_mechanism).is_some()
    {
        return Some(without_mechanism);
    }
    Some(plain)
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for StaticConfig {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let values = entries.into_iter().map(|(key, value)| (key.into(), value.into())).collect_map();
        Self { values, working_dir: PathBuf::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_value_of_duplicate_key_wins() {
        let config = StaticConfig::from_properties("node.id=1\nnode.id=2").unwrap();
        assert_eq!(config.get("node.id"), Some("2"));
    }

    #[test]
    fn values_are_validated_and_unknown_keys_are_reported() {
        let config = StaticConfig::from_properties(
            "node.id=1\nlog.retentoin.ms=5\nlistener.name.client.ssl.keystore.type=PEM\n\
             listener.name.client.scram-sha-256.sasl.jaas.config=x\nleader.replication.throttled.rate=1",
        )
        .unwrap();
        assert_eq!(config.check().unwrap(), ["leader.replication.throttled.rate", "log.retentoin.ms"]);
        let config = StaticConfig::from_properties("log.segment.bytes=12").unwrap();
        assert_eq!(
            config.check().unwrap_err().to_string(),
            "Invalid value 12 for configuration log.segment.bytes: Value must be at least 1048576"
        );
    }
}
