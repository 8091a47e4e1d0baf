//! The application of the [policies](crate::policy) to requests.
//!
//! The changes of a mirror are exempt, because a copy must equal its source.

use ottla_protocol::error::ErrorCode;

use super::configs::NewValues;
use super::protection::applied;
use super::{Controller, TopicAccess};
use crate::api_error::ApiError;
use crate::image::{ConfigMap, ConfigResource, ConfigResourceType, PartitionRegistration};
use crate::policy::{Checker, KEY_PREFIX, Topic};

impl Controller {
    /// Checks the changed `values` of an existing topic or of the cluster against the policies, and those of
    /// a broker for a policy of its own. [`check_creation`] checks a new topic.
    pub(super) fn check_config_policies(
        &self,
        resource: &ConfigResource,
        values: &NewValues,
        access: &dyn TopicAccess,
        checker: &mut Checker<'_>,
    ) -> Result<(), ApiError> {
        match resource.kind {
            ConfigResourceType::Topic if !access.is_mirror_service() => {
                let existing = self.topic_overrides(&resource.name);
                let proposed = applied(&existing, values);
                checker.check_config_change(&resource.name, &existing, &proposed).map_err(violation)
            }
            ConfigResourceType::Broker if !resource.name.is_empty() => check_no_policy(values),
            ConfigResourceType::Broker => {
                let proposed = applied(&self.latest.configs.get_or_empty(resource), values);
                checker.check_default_change(proposed).map_err(violation)
            }
            _ => Ok(()),
        }
    }
}

/// Checks a topic that is being created.
pub(super) fn check_creation(
    name: &str,
    partitions: &[PartitionRegistration],
    overrides: &ConfigMap,
    access: &dyn TopicAccess,
    checker: &mut Checker<'_>,
) -> Result<(), ApiError> {
    if access.is_mirror_service() {
        return Ok(());
    }

    let replication_factor = partitions.first().map_or(0, |partition| partition.replicas.len());
    let topic = Topic { name, partition_count: partitions.len(), replication_factor, overrides };
    checker.check_topic(topic).map_err(violation)
}

/// Checks the growth of the topic `name` to `count` partitions.
pub(super) fn check_growth(
    name: &str,
    count: usize,
    access: &dyn TopicAccess,
    checker: &mut Checker<'_>,
) -> Result<(), ApiError> {
    if access.is_mirror_service() {
        return Ok(());
    }
    checker.check_partition_count(name, count).map_err(violation)
}

/// Checks the reassignment of `partition` to `factor` replicas. A partition that already has too few can
/// still be moved.
pub(super) fn check_reassignment(
    name: &str,
    partition: &PartitionRegistration,
    factor: usize,
    checker: &mut Checker<'_>,
) -> Result<(), ApiError> {
    if factor >= partition.target_replica_count() {
        return Ok(());
    }
    checker.check_replication_factor(name, factor).map_err(violation)
}

/// Rejects a policy for one broker, which would apply only while that node is the active controller.
fn check_no_policy(values: &NewValues) -> Result<(), ApiError> {
    match values.iter().find(|(key, value)| key.starts_with(KEY_PREFIX) && value.is_some()) {
        Some((key, _)) => Err(ApiError::invalid_request(format!(
            "{key} applies to the whole cluster, and cannot be set for one broker."
        ))),
        None => Ok(()),
    }
}

fn violation(rule: String) -> ApiError {
    ApiError::new(ErrorCode::POLICY_VIOLATION, rule)
}
