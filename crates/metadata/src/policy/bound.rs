//! One entry of `ottla.policy.config.bounds`: the allowed range of a topic config.

use std::fmt;

use super::CONFIG_BOUNDS;
use crate::config::{ConfigDef, ConfigLayers, ConfigType, topic_def};
use crate::image::ConfigMap;

/// The topic configs for which a negative value is no limit.
const RETENTION_KEYS: [&str; 4] =
    ["local.retention.bytes", "local.retention.ms", "retention.bytes", "retention.ms"];
/// The value with which a local retention equals the total one.
const LIKE_TOTAL_RETENTION: i64 = -2;

/// An inclusive range for a topic config that is an integer. At least one end is set.
#[derive(Debug)]
pub(super) struct Bound {
    def: &'static ConfigDef,
    min: Option<i64>,
    max: Option<i64>,
}

/// The effective value of a bounded config, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    Number(i64),
    Unlimited,
}

impl Bound {
    /// Parses `KEY=MIN..MAX`, `KEY=MIN..` or `KEY=..MAX`. Errors: the reason why `entry` is invalid.
    pub(super) fn parse(entry: &str) -> Result<Self, &'static str> {
        const FORM: &str =
            "expected KEY=MIN..MAX with at least one end, such as retention.ms=3600000..2592000000";

        let (key, range) = entry.split_once('=').ok_or(FORM)?;
        let def = topic_def(key.trim()).ok_or("no topic config has this name")?;
        if !matches!(def.value_type, ConfigType::Int | ConfigType::Long) {
            return Err("only a config that is an integer can have bounds");
        }

        let end = |text: &str| match text.trim() {
            "" => Ok(None),
            number => number.parse::<i64>().map(Some).map_err(|_| FORM),
        };
        let (min, max) = range.split_once("..").ok_or(FORM)?;
        let min = end(min)?;
        let max = end(max)?;

        let is_negative = |end: Option<i64>| end.is_some_and(i64::is_negative);
        match (min, max) {
            (None, None) => Err(FORM),
            _ if RETENTION_KEYS.contains(&def.name) && (is_negative(min) || is_negative(max)) => {
                Err("an end cannot be negative; omit the maximum to allow an unlimited retention")
            }
            (Some(min), Some(max)) if min > max => Err("the minimum exceeds the maximum"),
            _ => Ok(Self { def, min, max }),
        }
    }

    /// Returns the effective value for a topic with `overrides`, or `None` if it has none.
    pub(super) fn value(&self, overrides: &ConfigMap, layers: &ConfigLayers) -> Option<Value> {
        effective_value(self.def, overrides, layers)
    }

    /// Checks the effective value of the topic `name`, which has `overrides`.
    ///
    /// Errors: a sentence with the rule, if the value is outside the range.
    pub(super) fn check(
        &self,
        name: &str,
        overrides: &ConfigMap,
        layers: &ConfigLayers,
    ) -> Result<(), String> {
        let Some(value) = self.value(overrides, layers) else { return Ok(()) };
        let is_too_low = self.min.is_some_and(|min| value < Value::Number(min));
        let is_too_high = self.max.is_some_and(|max| value > Value::Number(max));
        if !is_too_low && !is_too_high {
            return Ok(());
        }

        let key = self.def.name;
        let origin = if overrides.contains_key(key) { "value" } else { "default" };
        Err(format!("The {origin} of {key} for {name} is {value}, which violates {self} in {CONFIG_BOUNDS}."))
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |end: Option<i64>| end.map(|number| number.to_string()).unwrap_or_default();
        write!(f, "{}={}..{}", self.def.name, text(self.min), text(self.max))
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Unlimited => f.write_str("unlimited"),
        }
    }
}

fn effective_value(def: &ConfigDef, overrides: &ConfigMap, layers: &ConfigLayers) -> Option<Value> {
    // With an empty cleanup policy, no retention applies.
    if RETENTION_KEYS.contains(&def.name) {
        let policy = layers.topic_value(topic_def("cleanup.policy")?, overrides).value;
        if policy.is_some_and(|policy| policy.trim().is_empty()) {
            return Some(Value::Unlimited);
        }
    }

    let number: i64 = layers.topic_value(def, overrides).value?.trim().parse().ok()?;
    if number >= 0 || !RETENTION_KEYS.contains(&def.name) {
        return Some(Value::Number(number));
    }

    match def.name.strip_prefix("local.") {
        Some(total_key) if number == LIKE_TOTAL_RETENTION => {
            effective_value(topic_def(total_key)?, overrides, layers)
        }
        _ => Some(Value::Unlimited),
    }
}
