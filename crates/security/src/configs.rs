//! The lookup of security configs, for a client or for one listener.

use std::collections::BTreeMap;
use std::fmt;

/// A config that is set.
#[derive(Clone, PartialEq, Eq)]
pub struct Config {
    /// The key as the user wrote it, with any `listener.name.` prefix.
    pub key: String,
    /// The value, which may be a secret.
    pub value: String,
}

impl fmt::Debug for Config {
    /// Omits the value, to keep secrets out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").field("key", &self.key).finish_non_exhaustive()
    }
}

/// A source of configs.
pub trait Configs {
    /// Returns the config that applies for `key`, such as `ssl.keystore.location`, or `None` if none is set.
    fn get(&self, key: &str) -> Option<Config>;
}

impl Configs for BTreeMap<String, String> {
    fn get(&self, key: &str) -> Option<Config> {
        self.get_key_value(key).map(|(key, value)| Config { key: key.clone(), value: value.clone() })
    }
}
