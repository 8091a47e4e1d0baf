//! The dynamic configs that a broker needs to open its listeners: their stores and their SASL configs.
//!
//! Kafka reads them from ZooKeeper before it listens, so the file may lack them. Ottla needs its listeners to
//! fetch the metadata, so a node keeps these configs in its state file. Passwords stay encrypted there.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_config::problem::Problem;
use ottla_metadata::config::{StaticConfig, placeholders};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::import::is_listener_config;
use crate::passwords::{PasswordEncoder, is_password_key};
use crate::tree::Tree;
use crate::znodes::{self, ConfigZnode, paths};

/// The listener configs of one broker, by key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerConfigs(BTreeMap<String, Entry>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    /// The value as it is in the znode.
    value: String,
    /// The digest of the file's value that this one overrode in Kafka.
    overridden: Option<String>,
}

impl ListenerConfigs {
    /// Reads the configs of broker `id` that apply to the listeners in its `file`.
    ///
    /// Errors: the broker's znode is malformed.
    pub fn read(tree: &Tree, id: BrokerId, file: &StaticConfig) -> Result<Self, Problem> {
        let znode = znodes::read::<ConfigZnode>(tree, &paths::broker_config(Some(id)))?.unwrap_or_default();
        let configs = znode.config.into_iter().filter(|(key, _)| is_listener_config(key, file));
        let entries = configs.map(|(key, value)| {
            let overridden = file.get(&key).map(|in_file| digest(&value, in_file));
            (key, Entry { value, overridden })
        });
        Ok(Self(entries.collect_map()))
    }

    /// Removes all but the SASL configs.
    pub fn remove_stores(&mut self) {
        self.0.retain(|key, _| key.starts_with("sasl.") || key.contains(".sasl."));
    }

    /// Returns the decrypted values that override the `file` of broker `id`.
    ///
    /// A key that has been added to the file or changed there since [`Self::read`] is left out, because
    /// Ottla has no other way to change a SASL config. So is a value with a placeholder, for which the import
    /// requires the file's.
    ///
    /// Errors: a password cannot be decrypted with the file's secret.
    pub fn overrides(&self, id: BrokerId, file: &StaticConfig) -> Result<Vec<(&str, String)>, Problem> {
        let encoder = PasswordEncoder::from_config(file);
        let mut overrides = Vec::new();
        for (key, Entry { value, overridden }) in &self.0 {
            // The file's value wins if it is not the one that this config overrode at the takeover.
            if file.get(key).is_some_and(|in_file| Some(digest(value, in_file)) != *overridden) {
                continue;
            }

            let value = if is_password_key(key) { encoder.decrypt(value) } else { Ok(value.clone()) };
            let value = value.map_err(|error| {
                Problem::blocker(paths::broker_config(Some(id)), format!("cannot decrypt {key}: {error}"))
            })?;
            if placeholders(&value).next().is_none() {
                overrides.push((key.as_str(), value));
            }
        }
        Ok(overrides)
    }
}

/// Returns a salted digest of the file's `value`, which may be a password. The salt is the znode's value,
/// whose encrypted form is random.
fn digest(salt: &str, value: &str) -> String {
    STANDARD.encode(Sha256::new().chain_update(salt).chain_update(value.trim()).finalize())
}
