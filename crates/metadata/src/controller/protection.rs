//! The rules for protected topics (docs/design/security.md#protected-topics).
//!
//! A protected topic always has its own values of the [`PINNED_KEYS`]. So no default applies to it, whether
//! a request or a configuration file changes that default, and no change of a default needs a check.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::error::ErrorCode;

use super::configs::NewValues;
use super::{Controller, TopicAccess};
use crate::api_error::ApiError;
use crate::authorizer::{AclOperation, CLUSTER_NAME, ResourceType};
use crate::config::protection::{DELETE_PROTECTION, is_protected, rejection};
use crate::config::queues::DELAY_TARGET;
use crate::config::validate::is_true;
use crate::config::{ConfigLayers, ConfigSource, TopicConfig, mirrors, topic_def};
use crate::image::{ConfigMap, ConfigResource, ConfigResourceType};
use crate::topic_name::REMOTE_LOG_METADATA;

const CLEANUP_POLICY: &str = "cleanup.policy";
const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
/// The configs that decide which records expire, and that have a default on the brokers.
const PINNED_KEYS: [&str; 3] = [CLEANUP_POLICY, "retention.bytes", "retention.ms"];

impl Controller {
    /// Checks that the protection of the topic `name` does not forbid its deletion.
    ///
    /// Errors: `POLICY_VIOLATION` if the topic is protected.
    pub(super) fn check_unprotected(&self, name: &str) -> Result<(), ApiError> {
        if is_protected(&self.topic_overrides(name)) {
            return Err(violation(rejection(name, "delete it")));
        }
        Ok(())
    }

    /// Completes the changed `values` of a topic that is protected afterwards: it keeps its protection, and
    /// gets the current default for each of the [`PINNED_KEYS`] that it would lack.
    ///
    /// Errors: the topic cannot be protected, or one of those defaults is unknown.
    pub(super) fn complete_protection(
        &self,
        resource: &ConfigResource,
        existing: &ConfigMap,
        values: &mut NewValues,
    ) -> Result<(), ApiError> {
        if resource.kind != ConfigResourceType::Topic {
            return Ok(());
        }

        // A reconciling tool removes every config that it does not know. An error would block its other
        // changes of the topic, so the removal is ignored instead.
        if is_protected(existing) && values.get(DELETE_PROTECTION) == Some(&None) {
            values.remove(DELETE_PROTECTION);
        }

        let proposed = applied(existing, values);
        if !is_protected(&proposed) {
            return Ok(());
        }
        if !is_protected(existing) {
            self.check_protectable(&resource.name, &proposed)?;
        }

        for key in PINNED_KEYS.into_iter().filter(|key| !proposed.contains_key(*key)) {
            let default = self.default_for(&resource.name, &proposed, key).ok_or_else(|| {
                ApiError::invalid_config(format!(
                    "A protected topic needs its own value of {key}, and the controller does not know the \
                     default of the brokers. Set {} in the same request. `ottla topic describe --all-configs` \
                     shows their current values.",
                    PINNED_KEYS.join(", ")
                ))
            })?;

            if existing.get(key).is_some_and(|old| **old == default) {
                values.remove(key);
            } else {
                values.insert(key.to_owned(), Some(default));
            }
        }
        Ok(())
    }

    fn check_protectable(&self, name: &str, proposed: &ConfigMap) -> Result<(), ApiError> {
        if proposed.contains_key(mirrors::NAME) {
            return Err(ApiError::invalid_config(format!(
                "The mirror topic {name} follows the retention of its source, and so cannot have \
                 {DELETE_PROTECTION}. Set it after `ottla mirror promote`."
            )));
        }
        self.check_all_brokers_run_ottla(DELETE_PROTECTION)
    }

    /// Returns the value that the brokers use for a topic with `overrides`, which lack `key`. Returns `None`
    /// if it is unknown. The exceptions are those of the broker's `EffectiveTopicConfig::of_topic`.
    fn default_for(&self, name: &str, overrides: &ConfigMap, key: &str) -> Option<String> {
        if is_delay_topic(overrides) || name == REMOTE_LOG_METADATA {
            let value = if key == CLEANUP_POLICY { "delete" } else { "-1" };
            return Some(value.to_owned());
        }

        let default = self.common_default(key)?;
        if key == CLEANUP_POLICY && is_tiered(overrides) {
            let value = if default.contains("delete") { "delete" } else { "" };
            return Some(value.to_owned());
        }
        Some(default)
    }

    /// Returns the default of the topic config `key`, or `None` if it is unknown or differs between brokers.
    pub(super) fn common_default(&self, key: &str) -> Option<String> {
        let def = topic_def(key)?;
        let static_config = &self.config.static_config;

        // The configuration file of a dedicated controller usually lacks the brokers' defaults. For example,
        // the controller would take the built-in retention of seven days, which would delete the records of
        // brokers that have `log.retention.hours=-1`.
        let has_brokers_file =
            static_config.get("process.roles").is_none_or(|roles| roles.contains("broker"));

        let mut defaults = BTreeSet::new();
        for id in self.latest.cluster.brokers.values().map(|broker| broker.id) {
            let layers = ConfigLayers::new(Arc::clone(static_config), &self.latest.configs, id);
            let default = layers.topic_default(def);
            let is_dynamic =
                matches!(default.source, ConfigSource::DynamicBroker | ConfigSource::DynamicDefaultBroker);
            if !is_dynamic && !has_brokers_file {
                return None;
            }
            defaults.insert(default.value?.trim().to_owned());
        }

        if defaults.len() > 1 {
            return None;
        }
        defaults.pop_first()
    }
}

/// Checks the changed `values` of a resource, after [`Controller::complete_protection`] and validation.
///
/// Errors: the resource is a protected topic, and the change would delete records or may not lift the
/// protection.
pub(super) fn check_protected_change(
    resource: &ConfigResource,
    existing: &ConfigMap,
    values: &NewValues,
    access: &dyn TopicAccess,
) -> Result<(), ApiError> {
    if resource.kind != ConfigResourceType::Topic || !is_protected(existing) {
        return Ok(());
    }

    let proposed = applied(existing, values);
    if !is_protected(&proposed) {
        return check_lifting(&resource.name, values, access);
    }
    match destructive_action(existing, &proposed) {
        Some(action) => Err(violation(rejection(&resource.name, action))),
        None => Ok(()),
    }
}

/// Returns the overrides that a topic has once `values` are applied to the `existing` ones.
pub(super) fn applied(existing: &ConfigMap, values: &NewValues) -> ConfigMap {
    let mut overrides = existing.clone();
    for (key, value) in values {
        match value {
            Some(value) => overrides.insert(key.as_str().into(), value.as_str().into()),
            None => overrides.remove(key.as_str()),
        };
    }
    overrides
}

/// Checks a change that ends the protection. It needs `ALTER` on the cluster, and must change nothing else.
fn check_lifting(name: &str, values: &NewValues, access: &dyn TopicAccess) -> Result<(), ApiError> {
    if !access.is_allowed(AclOperation::Alter, ResourceType::Cluster, CLUSTER_NAME) {
        let reason =
            format!("To lift the protection of {name}, the user must be allowed to alter the cluster.");
        return Err(ApiError::new(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, reason));
    }

    if values.keys().any(|key| key != DELETE_PROTECTION) {
        return Err(violation(rejection(name, "lift the protection and change other configs")));
    }
    Ok(())
}

/// Returns the part of a change from `existing` to `proposed` that would delete records, if there is one.
fn destructive_action(existing: &ConfigMap, proposed: &ConfigMap) -> Option<&'static str> {
    let defaults = TopicConfig::default();
    let before = defaults.with_overrides(existing);
    let after = defaults.with_overrides(proposed);

    // A negative value is no limit.
    let limit = |value: i64| u64::try_from(value).unwrap_or(u64::MAX);

    if limit(after.retention_ms) < limit(before.retention_ms) {
        Some("lower its retention.ms")
    } else if limit(after.retention_bytes) < limit(before.retention_bytes) {
        Some("lower its retention.bytes")
    } else if after.cleanup_policy != before.cleanup_policy {
        Some("change its cleanup.policy")
    } else if is_tiered(existing) && !is_tiered(proposed) {
        Some("delete its remote records")
    } else if is_delay_topic(proposed) && !is_delay_topic(existing) {
        Some("make it a delay topic, whose records are deleted after their release")
    } else {
        None
    }
}

fn is_tiered(overrides: &ConfigMap) -> bool {
    overrides.get(REMOTE_STORAGE_ENABLE).is_some_and(|value| is_true(value))
}

fn is_delay_topic(overrides: &ConfigMap) -> bool {
    overrides.get(DELAY_TARGET).is_some_and(|target| !target.trim().is_empty())
}

fn violation(reason: String) -> ApiError {
    ApiError::new(ErrorCode::POLICY_VIOLATION, reason)
}
