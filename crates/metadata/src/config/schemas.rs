//! The topic configs with which a broker validates records against their schemas
//! (docs/design/schemas.md#registry).

use std::sync::Arc;

use ottla_protocol::record::validate::RejectedRecord;

use super::queues::{DELAY_SOURCE, needs_ottla};
use super::section::FromValue;
use super::validate::{Configs, is_true};
use super::{ConfigValue, TopicConfig};
use crate::image::{ConfigMap, ConfigResourceType};
use crate::topic_name;

/// The topic configs that turn validation on.
pub const TOPIC_KEYS: [&str; 4] = [
    "confluent.key.schema.validation",
    "confluent.value.schema.validation",
    "ottla.key.schema.validation",
    "ottla.value.schema.validation",
];
/// The values of `confluent.value.subject.name.strategy`.
pub(super) const STRATEGIES: &[&str] = &[
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];

/// The check of a topic's keys or values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ValidationLevel {
    /// They are not checked.
    None,
    /// They must name a schema of their subject.
    Id,
    /// They must also match that schema.
    Payload,
}

/// The way in which a subject's name is derived. Source: Confluent's subject name strategies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The record's full name.
    Record,
    /// `TOPIC-` and the record's full name.
    TopicRecord,
}

impl SubjectStrategy {
    /// Parses the name of one of Confluent's classes, or returns `None`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        let index = STRATEGIES.iter().position(|known| *known == name)?;
        Some([Self::Topic, Self::Record, Self::TopicRecord][index])
    }
}

/// The rule for a topic's keys, or for its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldRule {
    /// The strictness of the check.
    pub level: ValidationLevel,
    /// The way to derive the subject in which the schema must be registered.
    pub strategy: SubjectStrategy,
}

impl FieldRule {
    /// Returns `true` if the check parses neither a schema nor a payload.
    #[must_use]
    pub fn needs_only_id(self) -> bool {
        self.level == ValidationLevel::None
            || (self.level, self.strategy) == (ValidationLevel::Id, SubjectStrategy::Topic)
    }
}

/// The result of checking the records of a batch against [`SchemaRules`].
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All records pass.
    Valid,
    /// This record violates a rule.
    Invalid(RejectedRecord),
    /// This record's schema is unknown. Another node may have just registered it.
    Unknown(RejectedRecord),
    /// The check has not finished, for this reason. The records may be valid.
    Unchecked(String),
}

/// The rules of a topic that validates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaRules {
    /// The topic whose subjects apply. For a delay topic, that is its target.
    pub topic: Arc<str>,
    /// The rule for keys.
    pub key: FieldRule,
    /// The rule for values.
    pub value: FieldRule,
}

impl SchemaRules {
    /// Returns `true` if neither rule parses a schema or a payload.
    #[must_use]
    pub fn needs_only_ids(&self) -> bool {
        self.key.needs_only_id() && self.value.needs_only_id()
    }

    /// Returns `None` if the topic does not validate. Of Confluent's key and Ottla's, the stricter applies.
    #[must_use]
    pub fn of(topic: &str, config: &TopicConfig) -> Option<Self> {
        let rule = |level: ValidationLevel, has_confluent_key, strategy| FieldRule {
            level: if has_confluent_key { level.max(ValidationLevel::Id) } else { level },
            strategy,
        };
        let key = rule(
            config.key_schema_validation,
            config.confluent_key_schema_validation,
            config.confluent_key_subject_name_strategy,
        );
        let value = rule(
            config.value_schema_validation,
            config.confluent_value_schema_validation,
            config.confluent_value_subject_name_strategy,
        );

        if key.level == ValidationLevel::None && value.level == ValidationLevel::None {
            return None;
        }
        let topic = if config.delay_target.is_empty() { topic } else { &config.delay_target };
        Some(Self { topic: topic.into(), key, value })
    }
}

/// A config value that `Debug` does not show, such as a token or a URL with a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("[hidden]")
    }
}

/// Checks the complete proposed configs of the topic `name`. Errors: the conflict, with its remedy.
pub(crate) fn check_topic(name: &str, configs: &Configs, existing: &ConfigMap) -> Result<(), String> {
    const POLICY: &str = "cleanup.policy";

    let was_compacted = existing.get(POLICY).is_some_and(|policy| policy.trim() == "compact");
    let is_compacted = configs.get(POLICY).is_some_and(|policy| policy.trim() == "compact");
    if name == topic_name::SCHEMAS && was_compacted && !is_compacted {
        return Err(format!("{name} must keep {POLICY}=compact: retention would delete the schemas."));
    }

    let is_on = |key: &&str| {
        configs.get(*key).is_some_and(|value| needs_ottla(ConfigResourceType::Topic, key, value))
    };
    let Some(key) = TOPIC_KEYS.into_iter().find(is_on) else { return Ok(()) };

    // The nodes write to these topics, and a rejected record would hold up all later ones.
    let conflict = if name.starts_with("__") || name == topic_name::SCHEMAS {
        "an internal topic"
    } else if is_on(&DELAY_SOURCE) {
        "the target of a delay topic; set it on the delay topic instead"
    } else if configs.get("errors.deadletterqueue.group.enable").is_some_and(|value| is_true(value)) {
        "a dead-letter topic"
    } else {
        return Ok(());
    };
    Err(format!("{key} cannot be set on {conflict}."))
}

impl FromValue for ValidationLevel {
    fn from_value(value: ConfigValue) -> Option<Self> {
        Some(match String::from_value(value)?.as_str() {
            "id" => Self::Id,
            "payload" => Self::Payload,
            _ => Self::None,
        })
    }
}

impl FromValue for SubjectStrategy {
    fn from_value(value: ConfigValue) -> Option<Self> {
        Self::from_name(&String::from_value(value)?)
    }
}
