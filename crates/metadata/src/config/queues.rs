//! The configs of the queue features, which Apache Kafka would ignore (docs/design/groups.md#delay-topics and
//! docs/design/groups.md#queue-features).

use super::{
    ConfigLayers, ConfigValue, DEAD_LETTER_TOPIC, broker_def, group_def, mirrors, tables, topic_def,
};
use crate::api_error::ApiError;
use crate::config::validate::{Configs, is_true};
use crate::image::{ConfigMap, ConfigResourceType};
use crate::topic_name;

/// The topic config that makes a delay topic, and names its target.
pub const DELAY_TARGET: &str = "ottla.delay.target";
/// The topic config with which a target accepts delay topics.
pub const DELAY_SOURCE: &str = "ottla.delay.source";
/// The topic config for the delay of records without a due time.
pub const DELAY_DEFAULT_MS: &str = "ottla.delay.default.ms";
/// The topic config for the longest delay.
pub const DELAY_MAX_MS: &str = "ottla.delay.max.ms";
/// The topic config with the minimum time for which a delay topic keeps a released record.
pub const DELAY_RETENTION_MS: &str = "ottla.delay.retention.ms";
/// The topic config with which a delay topic releases nothing.
pub const DELAY_PAUSED: &str = "ottla.delay.paused";
/// The topic config that enables conditional append.
pub const CONDITIONAL_APPEND: &str = "ottla.conditional.append.enable";
/// The topic config with the number of partitions to which a topic may grow, although a queue feature relies
/// on the partition of each key. The controller deletes it when the topic has that many.
pub const MOVE_KEYS_UP_TO: &str = "ottla.move.keys.up.to.partitions";
/// The topic config that is `true` if the topic has the jobs of a queue whose group and dead-letter topic are
/// named otherwise.
pub const QUEUE_JOBS: &str = "ottla.queue.jobs";
/// The group config for per-key order.
pub const SHARE_ORDERING: &str = "ottla.share.ordering";
/// The group config for expired records.
pub const SHARE_EXPIRED: &str = "ottla.share.expired";
/// The group config that enables retry backoff. Source: KIP-1395.
pub const BACKOFF_MODE: &str = "share.release.backoff.mode";

/// The prefix of the group and the transactional ids that hold the progress of a delay topic. The topic's
/// name follows.
pub const DELAY_ID_PREFIX: &str = "__ottla.delay.";
/// The client id with which a node releases delayed records.
pub const DELAY_CLIENT_ID: &str = "ottla-delay";
/// The suffix that turns the id of a share group into that of the group with the progress of its redrives.
pub const REDRIVE_GROUP_SUFFIX: &str = ".redrive";

/// The topic configs that turn a feature on.
pub const TOPIC_KEYS: [&str; 3] = [CONDITIONAL_APPEND, DELAY_SOURCE, DELAY_TARGET];
/// The group configs that turn a feature on.
pub const GROUP_KEYS: [&str; 3] = [BACKOFF_MODE, SHARE_EXPIRED, SHARE_ORDERING];

/// Returns `true` if this config turns a queue feature, validation, a mirror or a table on, so that all
/// brokers must run Ottla.
#[must_use]
pub fn needs_ottla(kind: ConfigResourceType, key: &str, value: &str) -> bool {
    let def = match kind {
        ConfigResourceType::Topic
            if TOPIC_KEYS.contains(&key) || super::schemas::TOPIC_KEYS.contains(&key) =>
        {
            topic_def(key)
        }
        ConfigResourceType::Topic if key == mirrors::NAME || key == tables::MODE => topic_def(key),
        ConfigResourceType::Group if GROUP_KEYS.contains(&key) || key == mirrors::TOPICS => group_def(key),
        _ => None,
    };
    def.and_then(|def| def.default_text()).is_some_and(|default| !value.trim().eq_ignore_ascii_case(default))
}

/// Returns `true` if a group with these configs has per-key order.
#[must_use]
pub fn is_ordered(configs: &ConfigMap) -> bool {
    configs
        .get(SHARE_ORDERING)
        .is_some_and(|value| needs_ottla(ConfigResourceType::Group, SHARE_ORDERING, value))
}

/// Returns `true` if a topic with these configs may grow to `total` partitions, whichever keys that moves.
#[must_use]
pub fn may_move_keys(configs: &ConfigMap, total: i32) -> bool {
    moved_keys_limit(configs).is_some_and(|limit| total <= limit)
}

/// Returns the value of [`MOVE_KEYS_UP_TO`], if it is set.
pub(crate) fn moved_keys_limit(configs: &ConfigMap) -> Option<i32> {
    configs.get(MOVE_KEYS_UP_TO)?.trim().parse().ok()
}

/// Returns the error for the growth of `topic` to `total` partitions, which would have `consequence`. No
/// other check of a CreatePartitions request has its code, `INVALID_CONFIG`.
#[must_use]
pub fn moved_keys_refusal(topic: &str, total: i32, consequence: &str) -> ApiError {
    ApiError::invalid_config(format!(
        "Adding partitions to {topic} moves keys: {consequence}. To accept that, run `ottla topic alter {topic} \
         --partitions {total} --move-keys`, or first set the topic's config {MOVE_KEYS_UP_TO}={total}."
    ))
}

/// Returns the consequence of added partitions for a topic with these configs, if one of its features relies
/// on a key staying in one partition.
pub(crate) fn consequence_of_moved_keys(configs: &ConfigMap) -> Option<&'static str> {
    let is_on =
        |key| configs.get(key).is_some_and(|value| needs_ottla(ConfigResourceType::Topic, key, value));
    if is_on(CONDITIONAL_APPEND) {
        Some("a condition does not see the earlier records of a key that has moved")
    } else if is_on(DELAY_SOURCE) || is_on(DELAY_TARGET) {
        Some("pending delayed records can reach another partition than new ones of their key")
    } else {
        None
    }
}

/// Returns the names in a value of [`DELAY_SOURCE`] or [`DELAY_TARGET`].
pub fn topic_names(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty())
}

/// Checks the complete proposed configs of the topic `name`. Errors: the conflict, with its remedy.
pub(crate) fn check_topic(name: &str, configs: &Configs, existing: &ConfigMap) -> Result<(), String> {
    let value = |key: &str| configs.get(key).map(|text| text.trim()).filter(|text| !text.is_empty());

    let sources = value(DELAY_SOURCE).into_iter().flat_map(topic_names);
    for other in value(DELAY_TARGET).into_iter().chain(sources) {
        topic_name::validate(other)?;
        if other == name {
            return Err(format!("The topic {name} cannot be its own delay topic."));
        }
        if let Some(internal) = [name, other].into_iter().find(|topic| topic.starts_with("__")) {
            return Err(format!("The internal topic {internal} cannot be a delay topic or its target."));
        }
    }

    let is_conditional = value(CONDITIONAL_APPEND).is_some_and(is_true);
    if is_conditional && (topic_name::is_internal(name) || name == topic_name::REMOTE_LOG_METADATA) {
        return Err(format!("The internal topic {name} cannot use {CONDITIONAL_APPEND}."));
    }

    if value(DELAY_TARGET).is_none() {
        // The legacy AlterConfigs removes every config that it omits.
        if existing.get(DELAY_TARGET).is_some_and(|target| !target.trim().is_empty())
            && value("retention.ms").is_none()
        {
            return Err(format!(
                "Without {DELAY_TARGET}, the default retention would delete the pending records: set \
                 retention.ms in the same request."
            ));
        }

        let delay_keys = [DELAY_DEFAULT_MS, DELAY_MAX_MS, DELAY_PAUSED, DELAY_RETENTION_MS];
        return match delay_keys.into_iter().find(|key| value(key).is_some()) {
            Some(key) => Err(format!("{key} applies only to a delay topic, which has {DELAY_TARGET}.")),
            None => Ok(()),
        };
    }

    // The topic is a delay topic.
    let is_limited = |key| value(key).is_some_and(|limit| !limit.starts_with('-'));
    let conflicts = [
        // This also rules out cycles.
        (value(DELAY_SOURCE).is_some(), "be the target of another delay topic"),
        (is_conditional, "use conditional append"),
        (
            configs.get("cleanup.policy").is_some_and(|policy| policy.trim() != "delete"),
            "have a cleanup.policy other than delete",
        ),
        (value("remote.storage.enable").is_some_and(is_true), "use remote storage"),
        (
            is_limited("retention.ms") || is_limited("retention.bytes"),
            "limit retention.ms or retention.bytes: its records stay until they are released, and \
             then for ottla.delay.retention.ms",
        ),
    ];
    if let Some((_, conflict)) = conflicts.into_iter().find(|(applies, _)| *applies) {
        return Err(format!("A delay topic ({DELAY_TARGET}) cannot {conflict}."));
    }

    let millis = |key| value(key).or_else(|| topic_def(key)?.default_text())?.parse::<i64>().ok();
    if millis(DELAY_DEFAULT_MS) > millis(DELAY_MAX_MS) {
        return Err(format!("{DELAY_DEFAULT_MS} must not exceed {DELAY_MAX_MS}."));
    }
    Ok(())
}

/// Checks the complete proposed configs of a group, and the `changed` ones against the broker's limit.
///
/// Errors: the conflict, with its remedy.
pub(crate) fn check_group(configs: &Configs, changed: &Configs, layers: &ConfigLayers) -> Result<(), String> {
    const LIMIT: &str = "group.share.max.release.backoff.ms";
    let value = |key: &str| configs.get(key).map(|text| text.trim()).filter(|text| !text.is_empty());
    if value(SHARE_EXPIRED) == Some("dead-letter") && value(DEAD_LETTER_TOPIC).is_none() {
        return Err(format!("{SHARE_EXPIRED}=dead-letter needs {DEAD_LETTER_TOPIC}"));
    }

    let Some(ConfigValue::Int(limit)) = broker_def(LIMIT).and_then(|def| layers.value(def)) else {
        return Ok(());
    };
    let first_key = "share.release.backoff.ms";
    let max_key = "share.release.backoff.max.ms";
    let millis = |key| value(key)?.parse::<i32>().ok();

    if let Some(key) =
        [first_key, max_key].into_iter().find(|key| changed.contains_key(*key) && millis(key) > Some(limit))
    {
        return Err(format!("{key} must be less than or equal to {LIMIT}, which is {limit}"));
    }
    if millis(first_key).zip(millis(max_key)).is_some_and(|(first, max)| first.min(limit) > max) {
        return Err(format!("{first_key} must be less than or equal to {max_key}"));
    }
    Ok(())
}
