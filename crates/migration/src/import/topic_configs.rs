//! The import of topic configs.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::config::{ConfigLayers, RemoteStorageConfig, TopicConfig, support, topic_def};
use ottla_metadata::image::{ConfigResource, ConfigResourceType};

use super::{Importer, abbreviated, old_configs};
use crate::review::{NO_REMOTE_STORAGE, confluent_tiering, is_tiering};
use crate::znodes::{ConfigZnode, paths};

/// The keys of remote segments contain the topic id, so a derived one would find none.
const NO_TOPIC_ID: &str = "the topic uses tiered storage, but ZooKeeper has no id for it: restart Kafka with \
     inter.broker.protocol.version 2.8 or later, which assigns one";

impl Importer<'_> {
    /// Imports the configs of the topics in `result.topics`, so the topics must be imported first.
    pub(super) fn import_topic_configs(&mut self) {
        let tree = self.tree;

        // The topics by a key that has no effect, and the reason. Each such key gets one warning.
        let mut ignored: BTreeMap<(String, &str), Vec<&str>> = BTreeMap::new();
        let has_remote_storage =
            RemoteStorageConfig::is_enabled_in(&ConfigLayers::of_static(Arc::new(self.node.config.clone())));

        for (name, _) in tree.children(paths::TOPIC_CONFIGS) {
            // Kafka leaves the configs behind if a creation or a deletion is interrupted. A later topic with
            // this name must not inherit them.
            let Some(topic) = self.result.topics.get(name).filter(|topic| !topic.is_deleted) else {
                continue;
            };
            let is_id_stored = topic.is_id_stored;
            let path = paths::topic_config(name);
            let resource = ConfigResource::topic(name);

            let Some(ConfigZnode { mut config }) = self.read(&path) else { continue };
            old_configs::translate(&mut config);
            for (key, value) in config {
                if let Err(reason) = check(&key, &value) {
                    self.block(&path, reason);
                } else if is_tiering(&key, &value) && !has_remote_storage {
                    self.block(&path, NO_REMOTE_STORAGE);
                } else if is_tiering(&key, &value) && !is_id_stored {
                    self.block(&path, NO_TOPIC_ID);
                } else if let Some(reason) = why_ignored(&key, &value) {
                    ignored.entry((key.clone(), reason)).or_default().push(name);
                }
                self.push_config(&path, &resource, key, value);
            }
        }

        for ((key, reason), topics) in ignored {
            self.warn(
                format!("topic config {key}"),
                format!("no effect on {}: {reason}", abbreviated(&topics)),
            );
        }
    }

    /// Warns about the replicated topics that do not wait for their ISR. It needs the image.
    pub(super) fn check_unclean_elections(&mut self) {
        let file = Arc::new(self.node.config.clone());
        let image = &self.result.image;
        let layers = ConfigLayers::new(file, &image.configs, self.node.id.unwrap_or_default());
        let defaults = TopicConfig::defaults(&layers);

        let affected = image.topics.iter().filter(|topic| {
            let overrides = image.configs.get_or_empty(&ConfigResource::topic(&topic.name));
            topic.partitions.values().any(|partition| partition.replicas.len() > 1)
                && defaults.with_overrides(&overrides).unclean_leader_election_enable
        });

        let mut names: Vec<_> = affected.map(|topic| Arc::clone(&topic.name)).collect();
        if !names.is_empty() {
            names.sort();
            let reason = format!(
                "as in Kafka, the first broker that starts leads {} even if it lacks acknowledged records: \
                 start the broker that stopped last first, or disable the config beforehand",
                abbreviated(&names)
            );
            self.warn("topic config unclean.leader.election.enable", reason);
        }
    }
}

/// Checks that Ottla can serve a topic with this config.
///
/// Errors: the reason why it cannot.
pub(crate) fn check(key: &str, value: &str) -> Result<(), String> {
    if let Some(problem) = confluent_tiering(key, value) {
        return Err(problem.reason);
    }

    match key {
        "segment.bytes" if TopicConfig::old_segment_bytes(value).is_some() => Ok(()),
        // An invalid value is an error. Ottla would use the default instead, which may delete records that
        // the topic is meant to keep.
        _ => match topic_def(key).map(|def| def.parse(value)) {
            Some(Err(error)) => Err(format!("{error}. Correct it with kafka-configs.sh")),
            _ => Ok(()),
        },
    }
}

/// Returns the reason why a value has no effect, unless no supported client can notice that.
pub(crate) fn why_ignored(key: &str, value: &str) -> Option<&'static str> {
    let is_default = topic_def(key).is_some_and(|def| def.default_text() == Some(value.trim()));
    if is_default || old_configs::is_harmless(key, value) {
        None
    } else if key == "message.format.version" {
        Some("new records are written in format 2, which consumers from before Kafka 0.11 cannot read")
    } else {
        support::why_ignored(ConfigResourceType::Topic, key, value)
    }
}
