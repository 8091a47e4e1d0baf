//! Validation of group configs against the broker's bounds.

use super::{Configs, changed, changes_any, parse};
use crate::api_error::ApiError;
use crate::config::table::GROUP_SYNONYMS;
use crate::config::{ConfigLayers, ConfigValue, DEAD_LETTER_TOPIC, broker_def, group_def};
use crate::image::ConfigMap;
use crate::topic_name;

/// Validates the complete proposed configs of a group. The broker's bounds apply to the values that differ
/// from the `existing` ones; the others are clamped where they are used.
///
/// Errors: `INVALID_REQUEST` for an empty name, otherwise `INVALID_CONFIG`.
pub fn group_configs(
    name: &str,
    configs: &Configs,
    existing: &ConfigMap,
    layers: &ConfigLayers,
) -> Result<(), ApiError> {
    if name.is_empty() {
        return Err(ApiError::invalid_request("Default group resources are not allowed."));
    }

    let unknown = configs.keys().find(|name| group_def(name).is_none());
    if let Some(name) = unknown {
        return Err(ApiError::invalid_config(format!("Unknown group config name: {name}")));
    }
    for (name, text) in configs {
        parse(group_def(name), text)?;
    }

    if configs.get(DEAD_LETTER_TOPIC).is_some_and(|topic| topic.trim().starts_with("__")) {
        return Err(ApiError::invalid_config(format!(
            "{DEAD_LETTER_TOPIC}: DLQ topic name must not start with '__'"
        )));
    }

    let changed = changed(configs, existing);
    if let Some(topic) = changed.get(DEAD_LETTER_TOPIC).map(|topic| topic.trim())
        && !topic.is_empty()
        && let Err(reason) = topic_name::validate(topic)
    {
        return Err(ApiError::invalid_config(format!("{DEAD_LETTER_TOPIC}: {reason}")));
    }

    for (key, min_key, max_key) in GROUP_BOUNDS {
        if !changed.contains_key(key) {
            continue;
        }

        let min = min_key.and_then(|min_key| broker_int(min_key, layers));
        let max = broker_int(max_key, layers);
        check_bounds(key, group_int(key, configs, layers), min, max)?;
    }

    for protocol in ["consumer", "share", "streams"] {
        let session_key = format!("{protocol}.session.timeout.ms");
        let heartbeat_key = format!("{protocol}.heartbeat.interval.ms");
        if changes_any(configs, existing, &[&session_key, &heartbeat_key])
            && clamped_int(&session_key, configs, layers) <= clamped_int(&heartbeat_key, configs, layers)
        {
            return Err(ApiError::invalid_config(format!(
                "{session_key} must be greater than {heartbeat_key}"
            )));
        }
    }

    crate::config::queues::check_group(configs, &changed, layers).map_err(ApiError::invalid_config)?;
    check_streams_configs(&changed, layers)
}

/// Validates the configs of a streams group that have no upper bound in the broker's config.
fn check_streams_configs(configs: &Configs, layers: &ConfigLayers) -> Result<(), ApiError> {
    let key = "streams.task.offset.interval.ms";
    if configs.contains_key(key) {
        let min = broker_int("group.streams.min.task.offset.interval.ms", layers);
        check_bounds(key, group_int(key, configs, layers), min, None)?;
    }

    match configs.get("streams.assignor.name").map(|name| name.trim()) {
        None | Some("sticky") => Ok(()),
        Some(name) => Err(ApiError::invalid_config(format!(
            "streams.assignor.name '{name}' is not a registered task assignor. Registered assignors are: \
             [sticky]."
        ))),
    }
}

/// Checks the `value` of `key` against the inclusive bounds that it has. The error states them.
fn check_bounds(key: &str, value: i32, min: Option<i32>, max: Option<i32>) -> Result<(), ApiError> {
    let rule = match (min, max) {
        (Some(min), Some(max)) if value < min || value > max => {
            format!("in the range {min} to {max} inclusive.")
        }
        (Some(min), None) if value < min => format!("greater than or equal to {min}"),
        (None, Some(max)) if value > max => format!("less than or equal to {max}"),
        _ => return Ok(()),
    };
    Err(ApiError::invalid_config(format!("{key} must be {rule}")))
}

/// Group keys, each with the broker keys for its minimum and maximum.
pub(super) const GROUP_BOUNDS: [(&str, Option<&str>, &str); 14] = [
    (
        "consumer.heartbeat.interval.ms",
        Some("group.consumer.min.heartbeat.interval.ms"),
        "group.consumer.max.heartbeat.interval.ms",
    ),
    (
        "consumer.session.timeout.ms",
        Some("group.consumer.min.session.timeout.ms"),
        "group.consumer.max.session.timeout.ms",
    ),
    (
        "consumer.assignment.interval.ms",
        Some("group.consumer.min.assignment.interval.ms"),
        "group.consumer.max.assignment.interval.ms",
    ),
    (
        "share.heartbeat.interval.ms",
        Some("group.share.min.heartbeat.interval.ms"),
        "group.share.max.heartbeat.interval.ms",
    ),
    (
        "share.session.timeout.ms",
        Some("group.share.min.session.timeout.ms"),
        "group.share.max.session.timeout.ms",
    ),
    (
        "share.record.lock.duration.ms",
        Some("group.share.min.record.lock.duration.ms"),
        "group.share.max.record.lock.duration.ms",
    ),
    (
        "share.delivery.count.limit",
        Some("group.share.min.delivery.count.limit"),
        "group.share.max.delivery.count.limit",
    ),
    (
        "share.partition.max.record.locks",
        Some("group.share.min.partition.max.record.locks"),
        "group.share.max.partition.max.record.locks",
    ),
    (
        "share.assignment.interval.ms",
        Some("group.share.min.assignment.interval.ms"),
        "group.share.max.assignment.interval.ms",
    ),
    (
        "streams.heartbeat.interval.ms",
        Some("group.streams.min.heartbeat.interval.ms"),
        "group.streams.max.heartbeat.interval.ms",
    ),
    (
        "streams.session.timeout.ms",
        Some("group.streams.min.session.timeout.ms"),
        "group.streams.max.session.timeout.ms",
    ),
    ("streams.num.standby.replicas", None, "group.streams.max.standby.replicas"),
    ("streams.num.warmup.replicas", None, "group.streams.max.warmup.replicas"),
    (
        "streams.assignment.interval.ms",
        Some("group.streams.min.assignment.interval.ms"),
        "group.streams.max.assignment.interval.ms",
    ),
];

/// Returns the group's own value of the integer config `key`, or else that of its broker synonym, or else 0.
pub(super) fn group_int(key: &str, configs: &Configs, layers: &ConfigLayers) -> i32 {
    let def = group_def(key);
    let own = configs.get(key).and_then(|text| def?.parse(text).ok());
    let synonym = || {
        let (_, broker_key) = GROUP_SYNONYMS.iter().find(|(group_key, _)| *group_key == key)?;
        layers.value(broker_def(broker_key)?)
    };
    own.or_else(synonym).as_ref().and_then(as_int).unwrap_or(0)
}

/// Returns the value of `key` that takes effect, within the broker's bounds.
fn clamped_int(key: &str, configs: &Configs, layers: &ConfigLayers) -> i32 {
    let value = group_int(key, configs, layers);
    let Some((_, min_key, max_key)) = GROUP_BOUNDS.into_iter().find(|bounds| bounds.0 == key) else {
        return value;
    };

    let min = min_key.and_then(|min_key| broker_int(min_key, layers)).unwrap_or(i32::MIN);
    let max = broker_int(max_key, layers).unwrap_or(i32::MAX);
    value.max(min).min(max)
}

fn broker_int(key: &str, layers: &ConfigLayers) -> Option<i32> {
    as_int(&layers.value(broker_def(key)?)?)
}

fn as_int(value: &ConfigValue) -> Option<i32> {
    match value {
        ConfigValue::Int(value) => Some(*value),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_configs_must_be_within_broker_bounds() {
        let check = |pairs: &[(&str, &str)]| {
            code_and_text(group_configs("g", &configs_of(pairs), &ConfigMap::new(), &ConfigLayers::default()))
        };
        assert_eq!(check(&[("consumer.session.timeout.ms", "50000")]).0, 0);
        for (key, value, rule) in [
            ("consumer.session.timeout.ms", "61000", "in the range 45000 to 60000 inclusive."),
            ("consumer.session.timeout.ms", "5", "in the range 45000 to 60000 inclusive."),
            ("streams.num.standby.replicas", "3", "less than or equal to 2"),
            ("streams.task.offset.interval.ms", "1", "greater than or equal to 15000"),
        ] {
            assert_eq!(check(&[(key, value)]), (40, format!("{key} must be {rule}")));
        }
        for (key, valid, invalid) in [
            ("streams.task.offset.interval.ms", "15000", "14999"),
            ("streams.num.warmup.replicas", "20", "21"),
            ("streams.assignor.name", "sticky", "a.Assignor"),
        ] {
            assert_eq!((check(&[(key, valid)]).0, check(&[(key, invalid)]).0), (0, 40), "{key}");
        }
        assert_eq!(check(&[(DEAD_LETTER_TOPIC, "dlq.jobs")]).0, 0);
        assert_eq!(check(&[(DEAD_LETTER_TOPIC, " __consumer_offsets")]).0, 40);
        assert_eq!(check(&[(DEAD_LETTER_TOPIC, "dlq.my jobs")]).0, 40);
        assert_eq!(check(&[(DEAD_LETTER_TOPIC, "")]).0, 0);
        assert_eq!(check(&[("x", "1")]).1, "Unknown group config name: x");
        assert_eq!(
            code_and_text(group_configs("", &configs_of(&[]), &ConfigMap::new(), &ConfigLayers::default())).0,
            42
        );
    }

    fn configs_of(pairs: &[(&str, &str)]) -> Configs {
        pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect()
    }

    fn code_and_text(result: Result<(), ApiError>) -> (i16, String) {
        result.map_or_else(|error| (error.code.0, error.text().to_string()), |()| (0, String::new()))
    }
}
