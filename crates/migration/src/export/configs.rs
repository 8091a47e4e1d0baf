//! The export of topic configs and dynamic broker configs.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::config::placeholders;
use ottla_metadata::config::validate::is_true;
use ottla_metadata::image::{ConfigResource, ConfigResourceType, MetadataImage, ZOOKEEPER_ROLLBACK_ENABLE};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;

use super::{Draft, KafkaVersion, Target};
use crate::import::{abbreviated, is_imported_broker_config, remove_derived_configs};
use crate::passwords::{PasswordEncoder, is_password_key};
use crate::review::is_tiering;
use crate::znodes::{ConfigZnode, paths};

type Configs = BTreeMap<String, String>;

/// The topic keys of ZooKeeper-mode Kafka, by the first release that has them. Kafka rejects every change of
/// a topic's configs while one of its keys is unknown.
#[rustfmt::skip]
const TOPIC_KEYS: [(KafkaVersion, &[&str]); 5] = [
    (KafkaVersion(2, 4), &[
        "cleanup.policy", "compression.type", "delete.retention.ms", "file.delete.delay.ms", "flush.messages",
        "flush.ms", "follower.replication.throttled.replicas", "index.interval.bytes",
        "leader.replication.throttled.replicas", "max.compaction.lag.ms", "max.message.bytes",
        "message.downconversion.enable", "message.format.version", "message.timestamp.difference.max.ms",
        "message.timestamp.type", "min.cleanable.dirty.ratio", "min.compaction.lag.ms", "min.insync.replicas",
        "preallocate", "retention.bytes", "retention.ms", "segment.bytes", "segment.index.bytes",
        "segment.jitter.ms", "segment.ms", "unclean.leader.election.enable",
    ]),
    (KafkaVersion(3, 0), &["local.retention.bytes", "local.retention.ms", "remote.storage.enable"]),
    (TIMESTAMP_BOUNDS_SINCE, &TIMESTAMP_BOUNDS),
    (KafkaVersion(3, 8), &["compression.gzip.level", "compression.lz4.level", "compression.zstd.level"]),
    (KafkaVersion(3, 9), &["remote.log.copy.disable", "remote.log.delete.on.disable"]),
];
/// The prefixes of the dynamic broker keys of Kafka 4 and Ottla. Other keys are exported to every release,
/// because a broker ignores those that it does not know.
#[rustfmt::skip]
const NEWER_BROKER_KEYS: [&str; 9] = [
    "ack.durability", "cordoned.", "errors.", "follower.fetch.", "group.", "log.remote.copy.",
    "max.decompressed.", "ottla.", "share.",
];
const NO_SUCH_KEY: &str = "Kafka with ZooKeeper has no such config";

const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_BOUNDS: [&str; 2] = ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];
const TIMESTAMP_BOUNDS_SINCE: KafkaVersion = KafkaVersion(3, 6);
const TIERING_SINCE: KafkaVersion = KafkaVersion(3, 6);
const PEM_SINCE: KafkaVersion = KafkaVersion(2, 7);

pub(super) fn export(draft: &mut Draft, image: &MetadataImage, target: Target<'_>) {
    export_topics(draft, image, target);

    // A broker's configs are exported if it has any in ZooKeeper or in the image, so that deletions apply
    // too.
    let mut brokers: BTreeSet<String> = draft.names(paths::BROKER_CONFIGS).into_iter().collect_set();
    for (resource, _) in image.configs.iter() {
        let reason = "its configs are lost, because ZooKeeper cannot hold them";
        match resource.kind {
            ConfigResourceType::Broker => drop(brokers.insert(resource.name.to_string())),
            ConfigResourceType::Group => draft.warn(format!("group {}", resource.name), reason),
            ConfigResourceType::ClientMetrics => {
                draft.warn(format!("client metrics subscription {}", resource.name), reason);
            }
            ConfigResourceType::Topic | ConfigResourceType::BrokerLogger => {}
        }
    }

    export_broker(draft, image, None, target);
    for id in brokers.iter().filter_map(|name| name.parse().ok()) {
        export_broker(draft, image, Some(BrokerId(id)), target);
    }
}

/// Changes the passwords among the dynamic configs of broker `id` to those in `image`, encrypted by
/// `encoder`.
pub fn export_passwords(draft: &mut Draft, image: &MetadataImage, id: BrokerId, encoder: &PasswordEncoder) {
    let path = paths::broker_config(Some(id));
    let mut passwords = configs_of(image, &ConfigResource::broker(id));
    passwords.retain(|key, _| is_password_key(key));

    // Keep the stored values that are not passwords of the import, or that are still right.
    let mut config = stored(draft, &path);
    config.retain(|key, encrypted| {
        if !is_password_key(key) || !is_imported_broker_config(key, true) {
            return true;
        }
        // A password that is unchanged is not encrypted again, because the random salt would change the
        // znode. One with a placeholder was never imported, so the image cannot have deleted it.
        encoder.decrypt(encrypted).is_ok_and(|password| match passwords.get(key) {
            Some(current) => *current == password,
            None => has_placeholder(&password),
        })
    });

    passwords.retain(|key, _| !config.contains_key(key));
    for (key, password) in passwords {
        match encoder.encrypt(&password) {
            Ok(encrypted) => drop(config.insert(key, encrypted)),
            Err(error) => draft.block(&path, format!("cannot encrypt {key}: {error}")),
        }
    }

    put_if_changed(draft, &path, config);
}

fn export_topics(draft: &mut Draft, image: &MetadataImage, target: Target<'_>) {
    // Remove the configs of deleted topics. The keys in the znodes are noted first: Kafka has written them,
    // so it knows them, even if its release seems too old.
    let mut keys_in_use = BTreeSet::new();
    for name in draft.names(paths::TOPIC_CONFIGS) {
        keys_in_use.extend(stored(draft, &paths::topic_config(&name)).into_keys());
        if image.topics.by_name(&name).is_none() {
            draft.remove(&paths::topic_config(&name));
        }
    }

    // The topics by the key that they lose, and the reason. Each such key gets one warning.
    let mut left_out: BTreeMap<(String, String), Vec<&str>> = BTreeMap::new();
    for topic in image.topics.iter() {
        let mut config = configs_of(image, &ConfigResource::topic(&topic.name));

        if config.iter().any(|(key, value)| is_tiering(key, value))
            && let Some(reason) = why_no_tiering(target)
        {
            let reason = format!(
                "the topic uses tiered storage, and Kafka would lose its remote records: {reason}. Otherwise start \
                 Ottla, and delete the topic or disable remote.storage.enable"
            );
            draft.block(paths::topic_config(&topic.name), reason);
        }

        translate_timestamp_bounds(&mut config, "", target.version);
        config.retain(|key, value| {
            let since = TOPIC_KEYS.iter().find(|(_, keys)| keys.contains(&key.as_str()));
            let reason = match since {
                _ if is_old_format(key, value) => Some(OLD_FORMAT.to_owned()),
                _ if keys_in_use.contains(key) => None,
                Some((since, _)) => target.version.lacks(*since),
                None => Some(NO_SUCH_KEY.to_owned()),
            };
            let Some(reason) = reason else { return true };
            left_out.entry((key.clone(), reason)).or_default().push(&topic.name);
            false
        });
        draft.put(&paths::topic_config(&topic.name), &ConfigZnode { config });
    }

    for ((key, reason), topics) in left_out {
        draft.warn(format!("topic config {key}"), format!("left out for {}: {reason}", abbreviated(&topics)));
    }

    let key = "log.message.format.version";
    if target.config.get(key).is_some_and(|value| is_old_format(key, value)) {
        draft.warn(key, format!("remove the key from every broker's file before Kafka starts: {OLD_FORMAT}"));
    }
}

/// Returns the reason why the target cannot serve a tiered topic.
fn why_no_tiering(target: Target<'_>) -> Option<String> {
    let has_plug_in = target.config.get("remote.log.storage.system.enable").is_some_and(is_true)
        && target.config.get("remote.log.storage.manager.class.name").is_some();

    let reason = if !target.has_topic_ids {
        Some("the keys of the objects contain topic ids, which this Kafka does not have")
    } else if !has_plug_in {
        Some(
            "set remote.log.storage.system.enable and Aiven's plug-in for the same bucket in every broker's file",
        )
    } else {
        None
    };
    target.version.lacks(TIERING_SINCE).or(reason.map(str::to_owned))
}

/// Exports the configs of one broker or, for `None`, the cluster-wide ones.
fn export_broker(draft: &mut Draft, image: &MetadataImage, id: Option<BrokerId>, target: Target<'_>) {
    let path = paths::broker_config(id);
    let before = stored(draft, &path);
    let mut config = before.clone();
    // Keep the stored configs that this function does not get from the image: passwords, which
    // `export_passwords` handles, and whatever the import has omitted.
    config.retain(|key, value| {
        is_password_key(key) || !is_imported_broker_config(key, id.is_some()) || has_placeholder(value)
    });

    let mut exported =
        configs_of(image, &id.map_or_else(ConfigResource::cluster_default, ConfigResource::broker));
    exported.retain(|key, _| key != ZOOKEEPER_ROLLBACK_ENABLE && !(is_password_key(key) && id.is_some()));
    translate_timestamp_bounds(&mut exported, "log.", target.version);

    for (key, value) in exported {
        let is_newer = NEWER_BROKER_KEYS.iter().any(|prefix| key.starts_with(prefix));
        let is_unchanged = before.get(&key) == Some(&value);
        let reason = if is_old_format(&key, &value) {
            Some(OLD_FORMAT)
        } else if is_unchanged {
            None
        } else if is_newer {
            Some(NO_SUCH_KEY)
        } else if !is_imported_broker_config(&key, id.is_some()) {
            Some("set it in the broker's file")
        } else {
            None
        };
        if let Some(reason) = reason {
            draft.warn(&path, format!("{key} is left out: {reason}"));
            continue;
        }

        if key.ends_with("store.type")
            && value.trim() == "PEM"
            && let Some(reason) = target.version.lacks(PEM_SINCE)
        {
            draft.block(&path, format!("{key} is PEM: {reason}. Start Ottla, and change the store"));
        }
        config.insert(key, value);
    }

    put_if_changed(draft, &path, config);
}

/// Replaces the two bounds of KIP-937 by the key that they came from, if that has the same effect.
fn translate_timestamp_bounds(configs: &mut Configs, prefix: &str, version: KafkaVersion) {
    let difference = format!("{prefix}{TIMESTAMP_DIFFERENCE}");
    match TIMESTAMP_BOUNDS.map(|key| configs.get(&format!("{prefix}{key}")).cloned()) {
        // The old key had no effect in Ottla, so deleting the bounds has lifted the limit.
        [None, None] => drop(configs.remove(&difference)),
        [Some(before), Some(after)] if before == after && version < TIMESTAMP_BOUNDS_SINCE => {
            configs.insert(difference, before);
        }
        _ => {}
    }
    remove_derived_configs(configs);
}

const OLD_FORMAT: &str = "the logs now have records of format 2, whose transactions and leader epochs Kafka \
                          ignores under an older message format";

fn is_old_format(key: &str, value: &str) -> bool {
    key.ends_with("message.format.version") && crate::import::is_old_format(value)
}

fn has_placeholder(value: &str) -> bool {
    placeholders(value).next().is_some()
}

fn configs_of(image: &MetadataImage, resource: &ConfigResource) -> Configs {
    image
        .configs
        .get_or_empty(resource)
        .iter()
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect_map()
}

/// Returns the configs in a znode, which are empty if it is absent.
pub(super) fn stored(draft: &Draft, path: &str) -> Configs {
    draft.read::<ConfigZnode>(path).unwrap_or_default().config
}

/// Sets the configs of a znode, but creates none for empty configs.
pub(super) fn put_if_changed(draft: &mut Draft, path: &str, config: Configs) {
    if stored(draft, path) != config {
        draft.put(path, &ConfigZnode { config });
    }
}
