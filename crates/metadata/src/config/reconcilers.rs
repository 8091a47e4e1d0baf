//! The configs that tools which manage topics as code must leave alone (docs/design/security.md#reconcilers).
//!
//! Such a *reconciler* removes every config that its own file lacks. Terraform's provider omits the key from
//! a legacy AlterConfigs. Strimzi's topic operator lists the configs, and deletes each one that it does not
//! know.

use super::describe::is_ottla_key;
use super::flows::FLOW_USER;
use super::followed::LINK_SCOPE;
use super::queues::{DELAY_SOURCE, QUEUE_JOBS};
use super::tables;
use super::validate::is_true;
use crate::image::{
    ACCEPTED_CLOCK, CORDONED_BROKERS, ConfigResource, ConfigResourceType, MAINTENANCE_BROKERS, MetadataImage,
    PINNED_PARTITIONS, SLOW_BROKERS, SUSPECT_CLOCK_BROKERS, ZOOKEEPER_ROLLBACK_ENABLE,
};
use crate::topic_name::SCHEMAS;

/// The topic configs that DescribeConfigs returns only if the request names them, also to Ottla's own
/// clients.
pub(super) const UNLISTED_TOPIC_KEYS: [&str; 4] = [FLOW_USER, LINK_SCOPE, PINNED_PARTITIONS, tables::MEMO];

/// The broker configs in which the nodes and Ottla's commands keep their state.
const BROKER_STATE_KEYS: [&str; 10] = [
    "ottla.balancer.full.brokers",
    "ottla.remote.storage.claim.id",
    "ottla.remote.storage.probe.id",
    "ottla.skip.corrupt.ranges",
    ACCEPTED_CLOCK,
    CORDONED_BROKERS,
    MAINTENANCE_BROKERS,
    SLOW_BROKERS,
    SUSPECT_CLOCK_BROKERS,
    ZOOKEEPER_ROLLBACK_ENABLE,
];

/// The prefixes of the keys of queues that are newer than Kafka 4.3, and that `ottla queue create` sets.
const QUEUE_KEY_PREFIXES: [&str; 2] = ["errors.deadletterqueue.", "share.release.backoff."];

/// Kafka's configs with which the topics of a queue keep their jobs and dead letters.
const QUEUE_TOPIC_KEYS: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];
/// Kafka's configs with which the group of a queue skips no job, and runs no aborted one.
const QUEUE_GROUP_KEYS: [&str; 2] = ["share.auto.offset.reset", "share.isolation.level"];

/// Returns `true` if the config `key` belongs to a feature that a reconciler's file need not mention. Only an
/// explicit change may remove it.
pub(crate) fn is_feature_key(key: &str) -> bool {
    is_ottla_key(key) || QUEUE_KEY_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Returns `true` if a feature of `resource` depends on Kafka's config `key`. Only an explicit change may
/// remove it.
pub(crate) fn is_needed(image: &MetadataImage, resource: &ConfigResource, key: &str) -> bool {
    let name = &*resource.name;
    match resource.kind {
        ConfigResourceType::Topic if name == SCHEMAS => key == "unclean.leader.election.enable",
        ConfigResourceType::Topic => QUEUE_TOPIC_KEYS.contains(&key) && is_topic_of_queue(image, name),
        ConfigResourceType::Group => {
            QUEUE_GROUP_KEYS.contains(&key) && image.configs.dead_letter_topic(name).is_some()
        }
        _ => false,
    }
}

/// Returns `true` if `topic` has the jobs or the dead letters of a queue. O(groups with configs).
///
/// The metadata does not name the topics that a group reads. But `ottla queue create` names the group and the
/// dead-letter topic after the topic of the jobs, and either name is enough. If the user has chosen both
/// names, it sets [`QUEUE_JOBS`].
fn is_topic_of_queue(image: &MetadataImage, topic: &str) -> bool {
    let configs = image.configs.get_or_empty(&ConfigResource::topic(topic));
    let is_on = |key: &str| configs.get(key).is_some_and(|value| is_true(value));
    let is_marked = is_on(QUEUE_JOBS) || is_on("errors.deadletterqueue.group.enable");
    let takes_delayed_jobs = configs.get(DELAY_SOURCE).is_some_and(|sources| !sources.trim().is_empty());
    if is_marked || takes_delayed_jobs || image.configs.dead_letter_topic(topic).is_some() {
        return true;
    }

    let mut dead_letter_topics =
        image.configs.groups().filter_map(|(group, _)| image.configs.dead_letter_topic(group));
    dead_letter_topics.any(|name| name.ends_with(topic) && topic_after_prefix(image, name) == Some(topic))
}

/// Returns the existing topic whose name follows the shortest prefix of `dead_letter_topic`. A dedicated
/// controller does not know the prefix that the brokers require.
fn topic_after_prefix<'a>(image: &MetadataImage, dead_letter_topic: &'a str) -> Option<&'a str> {
    let mut suffixes = (1..dead_letter_topic.len()).filter_map(|start| dead_letter_topic.get(start..));
    suffixes.find(|name| image.topics.by_name(name).is_some())
}

/// Returns `true` if the config `key` holds state of the nodes or of Ottla's commands, and is no setting that
/// a user would write into a file.
pub(super) fn is_state(kind: ConfigResourceType, key: &str) -> bool {
    match kind {
        ConfigResourceType::Topic | ConfigResourceType::Group => {
            UNLISTED_TOPIC_KEYS.contains(&key)
                || [QUEUE_JOBS, tables::RESUME].contains(&key)
                || key.starts_with("ottla.mirror.")
        }
        ConfigResourceType::Broker => BROKER_STATE_KEYS.contains(&key),
        ConfigResourceType::ClientMetrics | ConfigResourceType::BrokerLogger => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::broker_def;

    #[test]
    fn every_state_key_of_a_broker_is_defined() {
        for key in BROKER_STATE_KEYS {
            assert!(broker_def(key).is_some(), "{key}");
        }
    }
}
