//! The import of topic configs.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::config::validate::is_true;
use ottla_metadata::config::{ConfigLayers, TopicConfig, support, topic_def};
use ottla_metadata::image::{ConfigResource, ConfigResourceType};

use super::{Importer, abbreviated, old_configs};
use crate::review::confluent_tiering;
use crate::znodes::{ConfigZnode, paths};

impl Importer<'_> {
    pub(super) fn import_topic_configs(&mut self) {
        let tree = self.tree;
        let mut ignored: BTreeMap<(String, &str), Vec<&str>> = BTreeMap::new();
        for (name, _) in tree.children(paths::TOPIC_CONFIGS) {
            // Kafka leaves the configs behind if a creation or a deletion is interrupted. A later topic with
            // this name must not inherit them.
            if self.result.topics.get(name).is_none_or(|topic| topic.is_deleted) {
                continue;
            }
            let (path, resource) = (paths::topic_config(name), ConfigResource::topic(name));
            let Some(ConfigZnode { mut config }) = self.read(&path) else { continue };
            old_configs::translate(&mut config);
            for (key, value) in config {
                if let Err(reason) = check(&key, &value) {
                    self.block(&path, reason);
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
        let (file, image) = (Arc::new(self.node.config.clone()), &self.result.image);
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

/// Errors: the reason why Ottla cannot serve a topic with this config.
pub(crate) fn check(key: &str, value: &str) -> Result<(), String> {
    if let Some(problem) = confluent_tiering(key, value) {
        return Err(problem.reason);
    }
    match key {
        "remote.storage.enable" if is_true(value) => Err(
            "the topic uses tiered storage, which Ottla does not support: delete it, or keep this cluster on \
             Apache Kafka"
                .into(),
        ),
        "segment.bytes" if TopicConfig::old_segment_bytes(value).is_some() => Ok(()),
        // Ottla would use the default instead, which may delete records that the topic is meant to keep.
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
