//! The effective values of a configuration, as `ottla config check` prints them.

use ottla_metadata::config::{ConfigDef, broker_defs};
use ottla_protocol::passwords::hide_passwords;

use crate::remote_storage::PluginKeys;
use crate::translation::{OldKey, old_key};
use crate::{Configuration, Source, review};

/// The value that a key has at startup. A dynamic config of the cluster may override it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveValue {
    /// The key.
    pub key: String,
    /// The value, or `None` if it is null or a secret. A placeholder is not resolved.
    pub value: Option<String>,
    /// `true` if the value is set, but omitted.
    pub is_secret: bool,
    /// The origin of the value.
    pub source: Source,
    /// The reason why the key has no effect, if so.
    pub why_ignored: Option<&'static str>,
}

impl Configuration {
    /// Returns the known keys that any layer sets, sorted by key.
    #[must_use]
    pub fn values(&self) -> Vec<EffectiveValue> {
        let old_key = |key: &str| if self.zookeeper.is_some() { old_key(key) } else { None };
        let plugin_keys = PluginKeys::of(&self.static_config());
        let is_known =
            |key: &str| review::is_known(key) || old_key(key).is_some() || plugin_keys.get(key).is_some();
        let known = self.settings.iter().filter(|(key, _)| is_known(key));

        let values = known.map(|(key, setting)| {
            let is_secret = review::definition(key).is_some_and(ConfigDef::is_sensitive)
                || old_key(key) == Some(OldKey::Secret)
                || plugin_keys.get(key).is_some_and(|known| known.is_secret);
            let value = setting.unresolved.as_ref().unwrap_or(&setting.value).trim();
            EffectiveValue {
                key: key.to_owned(),
                value: (!is_secret).then(|| hide_passwords(value).into_owned()),
                is_secret,
                source: setting.source.clone(),
                why_ignored: match old_key(key) {
                    Some(OldKey::Ignored(reason)) => Some(reason),
                    Some(_) => None,
                    None => plugin_keys
                        .get(key)
                        .map_or_else(|| review::why_ignored(key, &setting.value), |known| known.why_ignored),
                },
            }
        });
        values.collect()
    }

    /// Like [`Self::values`], and also returns the default of every other documented key.
    #[must_use]
    pub fn all_values(&self) -> Vec<EffectiveValue> {
        let mut values = self.values();
        let unset = broker_defs().filter(|def| !def.internal && self.settings.get(def.name).is_none());
        values.extend(unset.map(|def| EffectiveValue {
            key: def.name.to_owned(),
            value: def.default_text().map(str::to_owned),
            is_secret: false,
            source: Source::Default("default"),
            why_ignored: review::why_ignored(def.name, def.default_text().unwrap_or_default()),
        }));

        values.sort_by(|one, other| one.key.cmp(&other.key));
        values
    }
}
