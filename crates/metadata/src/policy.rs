//! The policies for the names, partitions, replication and configs of topics
//! (docs/design/security.md#protected-topics).
//!
//! They replace Kafka's `CreateTopicPolicy` and `AlterConfigPolicy`. The controller applies them to what a
//! request changes, and the monitor to the topics that exist.

mod bound;

use self::bound::Bound;
use crate::config::{ConfigLayers, ConfigValue, broker_def};
use crate::image::ConfigMap;
use crate::pattern::{Matcher, Pattern};
use crate::topic_name;

/// The prefix of the cluster configs that define the policies.
pub const KEY_PREFIX: &str = "ottla.policy.";

const NAME_PATTERN: &str = "ottla.policy.topic.name.pattern";
const EXEMPT_PATTERN: &str = "ottla.policy.exempt.pattern";
const PARTITIONS_MAX: &str = "ottla.policy.partitions.max";
const REPLICATION_FACTOR_MIN: &str = "ottla.policy.replication.factor.min";
const CONFIG_BOUNDS: &str = "ottla.policy.config.bounds";

/// Maximum number of steps in which a [`Checker`] matches all its names against one pattern.
const MATCH_STEPS_MAX: usize = 10_000_000;

/// The policies of a cluster.
#[derive(Debug)]
pub struct Policies {
    /// The defaults of the topic configs.
    layers: ConfigLayers,
    name: Option<NamePattern>,
    exempt: Option<NamePattern>,
    partition_count_max: usize,
    replication_factor_min: usize,
    bounds: Vec<Bound>,
    /// One message for each setting that could not be parsed.
    errors: Vec<String>,
}

#[derive(Debug)]
struct NamePattern {
    expression: String,
    compiled: Pattern,
}

/// A whole topic, which exists or is being created.
#[derive(Clone, Copy, Debug)]
pub struct Topic<'a> {
    /// The topic's name.
    pub name: &'a str,
    /// The number of its partitions.
    pub partition_count: usize,
    /// The number of replicas of the partition that has the fewest.
    pub replication_factor: usize,
    /// The configs that are set on it.
    pub overrides: &'a ConfigMap,
}

/// The state for checking many topics. All names that it matches against one pattern share a limit of
/// `MATCH_STEPS_MAX` steps.
///
/// Each check returns the first violated rule as a sentence that names its config. A topic that is exempt
/// violates none. A rule that could not be evaluated counts as violated.
#[derive(Debug)]
pub struct Checker<'a> {
    policies: &'a Policies,
    name: Option<Matcher<'a>>,
    exempt: Option<Matcher<'a>>,
}

impl Policies {
    /// Reads the policies from a node's configs.
    #[must_use]
    pub fn of(layers: &ConfigLayers) -> Self {
        let value = |key: &str| layers.value(broker_def(key)?);
        let mut errors = Vec::new();

        let mut pattern = |key: &str| {
            let Some(ConfigValue::Text(expression)) = value(key) else { return None };
            if expression.is_empty() {
                return None;
            }
            match Pattern::new(&expression) {
                Ok(compiled) => Some(NamePattern { expression, compiled }),
                Err(reason) => {
                    errors.push(format!("Invalid value {expression} for configuration {key}: {reason}"));
                    None
                }
            }
        };
        let name = pattern(NAME_PATTERN);
        let exempt = pattern(EXEMPT_PATTERN);

        let mut bounds = Vec::new();
        if let Some(ConfigValue::List(entries)) = value(CONFIG_BOUNDS) {
            for entry in entries {
                match Bound::parse(&entry) {
                    Ok(bound) => bounds.push(bound),
                    Err(reason) => {
                        errors.push(format!(
                            "Invalid value {entry} for configuration {CONFIG_BOUNDS}: {reason}"
                        ));
                    }
                }
            }
        }

        let count = |key: &str| match value(key) {
            Some(ConfigValue::Int(count)) => usize::try_from(count).ok(),
            _ => None,
        };
        Self {
            layers: layers.clone(),
            name,
            exempt,
            partition_count_max: count(PARTITIONS_MAX).unwrap_or(usize::MAX),
            replication_factor_min: count(REPLICATION_FACTOR_MIN).unwrap_or(1),
            bounds,
            errors,
        }
    }

    /// Returns `true` if `layers` set any policy. Otherwise no topic needs a check.
    #[must_use]
    pub fn are_set(layers: &ConfigLayers) -> bool {
        let keys = [NAME_PATTERN, PARTITIONS_MAX, REPLICATION_FACTOR_MIN, CONFIG_BOUNDS];
        keys.into_iter().any(|key| layers.set_in(key).next().is_some())
    }

    /// Returns one message for each setting that is invalid.
    #[must_use]
    pub fn into_errors(self) -> Vec<String> {
        self.errors
    }

    /// Returns a checker for the topics of one request or report.
    #[must_use]
    pub fn checker(&self) -> Checker<'_> {
        Checker {
            policies: self,
            name: self.name.as_ref().map(|pattern| pattern.compiled.matcher(MATCH_STEPS_MAX)),
            exempt: self.exempt.as_ref().map(|pattern| pattern.compiled.matcher(MATCH_STEPS_MAX)),
        }
    }
}

impl Checker<'_> {
    /// Checks `topic` against all rules. A config that it does not set is judged by its default.
    pub fn check_topic(&mut self, topic: Topic<'_>) -> Result<(), String> {
        if self.is_exempt(topic.name) {
            return Ok(());
        }

        // Only a controller of Apache Kafka or of another version can have stored an invalid setting.
        if let Some(error) = self.policies.errors.first() {
            return Err(format!("{error}."));
        }

        self.check_name(topic.name)?;
        self.check_partition_count(topic.name, topic.partition_count)?;
        self.check_replication_factor(topic.name, topic.replication_factor)?;

        let Policies { bounds, layers, .. } = self.policies;
        bounds.iter().try_for_each(|bound| bound.check(topic.name, topic.overrides, layers))
    }

    /// Checks the configs of the topic `name` whose effective values differ between its `existing` and its
    /// `proposed` overrides. So an existing violation blocks no other change.
    pub fn check_config_change(
        &mut self,
        name: &str,
        existing: &ConfigMap,
        proposed: &ConfigMap,
    ) -> Result<(), String> {
        if self.is_exempt(name) {
            return Ok(());
        }

        let Policies { bounds, layers, .. } = self.policies;
        bounds
            .iter()
            .filter(|bound| bound.value(existing, layers) != bound.value(proposed, layers))
            .try_for_each(|bound| bound.check(name, proposed, layers))
    }

    /// Checks the defaults of the topic configs that differ in the `proposed` configs of the cluster, against
    /// the bounds that the cluster then has. Every topic that does not set such a config would violate them.
    pub fn check_default_change(&self, proposed: ConfigMap) -> Result<(), String> {
        let before = &self.policies.layers;
        let after = Policies::of(&before.with_dynamic(proposed, false));

        let no_overrides = ConfigMap::new();
        after
            .bounds
            .iter()
            .filter(|bound| bound.value(&no_overrides, before) != bound.value(&no_overrides, &after.layers))
            .try_for_each(|bound| bound.check("topics", &no_overrides, &after.layers))
    }

    /// Checks that the topic `name` may have `count` partitions.
    pub fn check_partition_count(&mut self, name: &str, count: usize) -> Result<(), String> {
        let max = self.policies.partition_count_max;
        if count <= max || self.is_exempt(name) {
            return Ok(());
        }
        Err(format!("The partition count {count} of {name} violates {PARTITIONS_MAX}={max}."))
    }

    /// Checks that a partition of the topic `name` may have `factor` replicas.
    pub fn check_replication_factor(&mut self, name: &str, factor: usize) -> Result<(), String> {
        let min = self.policies.replication_factor_min;
        if factor >= min || self.is_exempt(name) {
            return Ok(());
        }
        Err(format!("The replication factor {factor} of {name} violates {REPLICATION_FACTOR_MIN}={min}."))
    }

    fn check_name(&mut self, name: &str) -> Result<(), String> {
        let (Some(matcher), Some(pattern)) = (&mut self.name, &self.policies.name) else { return Ok(()) };
        match matcher.matches(name) {
            Ok(true) => Ok(()),
            Ok(false) => Err(format!("The name {name} violates {NAME_PATTERN}={}.", pattern.expression)),
            Err(error) => Err(format!("The name {name} was not checked against {NAME_PATTERN}: {error}.")),
        }
    }

    fn is_exempt(&mut self, name: &str) -> bool {
        let is_own = topic_name::is_listed_as_internal(name)
            || name == topic_name::REMOTE_LOG_METADATA
            || name == topic_name::SCHEMAS;
        is_own || self.exempt.as_mut().is_some_and(|matcher| matcher.matches(name) == Ok(true))
    }
}
