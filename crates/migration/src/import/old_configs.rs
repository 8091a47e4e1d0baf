//! Topic configs and dynamic broker configs that Kafka 4 removed or restricted.
//!
//! Removed keys are imported too. They have no effect, but a rollback needs them.

use std::collections::BTreeMap;

/// The prefixes of a topic key and of its broker synonym.
const PREFIXES: [&str; 2] = ["", "log."];
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
/// The keys that replace [`TIMESTAMP_DIFFERENCE`] (KIP-937).
const TIMESTAMP_BOUNDS: [&str; 2] = ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];

/// Keys whose minimum was raised, with the new minimum. Smaller values behave like it.
const RAISED_MINIMUMS: [(&str, i64); 2] = [("flush.messages", 1), ("segment.index.bytes", 4)];

/// Adds or changes the values that make Ottla behave as Kafka did with `configs`.
pub(super) fn translate(configs: &mut BTreeMap<String, String>) {
    for prefix in PREFIXES {
        let Some(difference) = configs.get(&format!("{prefix}{TIMESTAMP_DIFFERENCE}")).cloned() else {
            continue;
        };
        for key in TIMESTAMP_BOUNDS.map(|key| format!("{prefix}{key}")) {
            // Kafka 3.9 prefers a bound to the old key unless the bound has its default.
            if configs.get(&key).is_none_or(|bound| bound.trim().parse() == Ok(i64::MAX)) {
                configs.insert(key, difference.clone());
            }
        }
    }

    for (key, min) in RAISED_MINIMUMS {
        if let Some(value) = configs.get_mut(key)
            && value.trim().parse().is_ok_and(|number: i64| (0..min).contains(&number))
        {
            *value = min.to_string();
        }
    }
}

/// Removes from the configs of a topic or a broker the keys that the import derived from older ones, and that
/// still have the derived value. Kafka before 3.6 does not know them.
pub fn remove_derived_configs(configs: &mut BTreeMap<String, String>) {
    for prefix in PREFIXES {
        let difference = configs.get(&format!("{prefix}{TIMESTAMP_DIFFERENCE}")).cloned();
        for key in TIMESTAMP_BOUNDS.map(|key| format!("{prefix}{key}")) {
            if configs.get(&key) == difference.as_ref() {
                configs.remove(&key);
            }
        }
    }
}

/// Returns `true` for a removed key with a value that clients of Kafka 2.1 or later cannot tell from Ottla's
/// behavior.
pub(super) fn is_harmless(key: &str, value: &str) -> bool {
    match key.strip_prefix("log.").unwrap_or(key) {
        TIMESTAMP_DIFFERENCE | "message.downconversion.enable" => true,
        "message.format.version" => !is_old_format(value),
        _ => false,
    }
}

/// Returns `true` if a `message.format.version` selects a record format from before Kafka 0.11.
pub(crate) fn is_old_format(version: &str) -> bool {
    ["0.8", "0.9", "0.10"].iter().any(|old| version.trim().starts_with(old))
}
