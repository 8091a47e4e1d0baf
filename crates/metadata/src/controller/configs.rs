//! IncrementalAlterConfigs and the legacy AlterConfigs.
//!
//! Source: Kafka `ConfigurationControlManager`, `ControllerApis.handleIncrementalAlterConfigs`,
//! `handleLegacyAlterConfigs`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_configs_request::AlterConfigsRequest;
use ottla_protocol::messages::alter_configs_response::{
    AlterConfigsResourceResponse as LegacyResourceResponse, AlterConfigsResponse,
};
use ottla_protocol::messages::clear_elr_record::ClearElrRecord;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::incremental_alter_configs_response::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
};
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::types::{BrokerId, CONFIRMED_DELETION};

use super::followed::update_link_scope;
use super::protection::check_protected_change;
use super::{Controller, Outcome, RequestContext, TopicAccess};
use crate::api_error::{ApiError, code_and_message};
use crate::config::cordons::CORDONED_LOG_DIRS;
use crate::config::flows::{self, FLOW_USER};
use crate::config::followed::{FOLLOWED, LINK_SCOPE};
use crate::config::min_isr::{MIN_INSYNC_REPLICAS, MIN_ISR_AUTOMATIC, TWO_COPIES_ENABLE};
use crate::config::{ConfigLayers, describe, mirrors, queues, reconcilers, validate};
use crate::features::MetadataVersion;
use crate::image::{ConfigMap, ConfigResource, ConfigResourceType, ZOOKEEPER_ROLLBACK_ENABLE};
use crate::policy::{Checker, Policies};
use crate::topic_name::REMOTE_LOG_METADATA;

/// Maximum length of a config value in bytes. A `ConfigRecord` cannot hold more.
pub(super) const VALUE_LENGTH_MAX: usize = 32_767;
/// Maximum number of leaderless partitions whose ELR survives a change of `min.insync.replicas`. All records
/// of the change must fit one batch of the metadata log, so any further partitions lose their ELR.
const KEPT_ELRS_MAX: usize = 8_000;
/// Maximum number of dynamic configs of one broker, and of the cluster-wide default. These resources accept
/// unknown keys, and each change copies and validates all their configs.
const BROKER_CONFIGS_MAX: usize = 2_000;

/// An IncrementalAlterConfigs operation on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AlterOperation {
    Set,
    Delete,
    Append,
    Subtract,
}

impl AlterOperation {
    fn from_id(id: i8) -> Option<Self> {
        match id {
            0 => Some(Self::Set),
            1 => Some(Self::Delete),
            2 => Some(Self::Append),
            3 => Some(Self::Subtract),
            _ => None,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Set => "SET",
            Self::Delete => "DELETE",
            Self::Append => "APPEND",
            Self::Subtract => "SUBTRACT",
        }
    }
}

/// A requested change to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConfigChange {
    pub(super) name: String,
    pub(super) operation: AlterOperation,
    pub(super) value: Option<String>,
}

/// New values by key; `None` deletes the key.
pub(super) type NewValues = BTreeMap<String, Option<String>>;

impl Controller {
    /// Handles an IncrementalAlterConfigs request. Each resource is changed atomically, and succeeds or fails
    /// independently. The caller handles authorization and broker loggers.
    #[must_use]
    pub fn incremental_alter_configs(
        &self,
        request: &IncrementalAlterConfigsRequest,
        context: &RequestContext<'_>,
    ) -> Outcome<IncrementalAlterConfigsResponse> {
        let layers = self.layers();
        let policies = Policies::of(&layers);
        let mut checker = policies.checker();
        let keys =
            request.resources.iter().map(|resource| (resource.resource_type, &*resource.resource_name));
        let repeated = repeated(keys);

        let mut records = Vec::new();
        let mut responses = Vec::new();
        for resource in &request.resources {
            let result = if repeated.contains(&(resource.resource_type, &*resource.resource_name)) {
                Err(ApiError::invalid_request("Each resource must appear at most once."))
            } else {
                self.alter_one(resource, context, &layers, &mut checker)
                    .map(|altered| records.extend(altered))
            };

            let (error_code, error_message) = code_and_message(&result);
            responses.push(AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
            });
        }

        records.extend(self.clear_elr_records(&records));
        if request.validate_only {
            records.clear();
        }
        Outcome::atomic(records, IncrementalAlterConfigsResponse { throttle_time_ms: 0, responses })
    }

    /// Handles an AlterConfigs request. The given values replace all configs of the resource, except for the
    /// omitted ones of Ottla's features.
    #[must_use]
    pub fn alter_configs(
        &self,
        request: &AlterConfigsRequest,
        context: &RequestContext<'_>,
    ) -> Outcome<AlterConfigsResponse> {
        let layers = self.layers();
        let policies = Policies::of(&layers);
        let mut checker = policies.checker();
        let keys =
            request.resources.iter().map(|resource| (resource.resource_type, &*resource.resource_name));
        let repeated = repeated(keys);

        let mut records = Vec::new();
        let mut responses = Vec::new();
        for resource in &request.resources {
            let values = resource.configs.iter().map(|config| (config.name.clone(), config.value.clone()));
            let result = if repeated.contains(&(resource.resource_type, &*resource.resource_name)) {
                Err(ApiError::invalid_request("Each resource must appear at most once."))
            } else {
                resource_of(resource.resource_type, &resource.resource_name)
                    .and_then(|resource| {
                        self.replace_all(&resource, values.collect_map(), context, &layers, &mut checker)
                    })
                    .map(|altered| records.extend(altered))
            };

            let (error_code, error_message) = code_and_message(&result);
            responses.push(LegacyResourceResponse {
                error_code,
                error_message,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
            });
        }

        records.extend(self.clear_elr_records(&records));
        if request.validate_only {
            records.clear();
        }
        Outcome::atomic(records, AlterConfigsResponse { throttle_time_ms: 0, responses })
    }

    /// Returns the records that set the configs of a topic that is being created.
    pub(super) fn alter_new_resource(
        &self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
        context: &RequestContext<'_>,
        layers: &ConfigLayers,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let existing = ConfigMap::new();
        let values = new_values(resource, changes, &existing)?;
        let values = self.accept(resource, &existing, values, context, layers)?;
        Ok(to_records(resource, values))
    }

    /// Like [`Self::alter_new_resource`], for a restored topic. Another cluster has accepted its configs,
    /// with other defaults or in an older version, so they are not validated against the config table.
    pub(super) fn restore_configs(
        &self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let existing = ConfigMap::new();
        let values = new_values(resource, changes, &existing)?;
        for (name, value) in &values {
            self.check_value(resource, &existing, name, value.as_deref(), false)?;
        }
        Ok(to_records(resource, values))
    }

    /// Returns the records for one resource of an IncrementalAlterConfigs request.
    fn alter_one(
        &self,
        request: &AlterConfigsResource,
        context: &RequestContext<'_>,
        layers: &ConfigLayers,
        checker: &mut Checker<'_>,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let resource = resource_of(request.resource_type, &request.resource_name)?;
        let changes = changes_of(request)?;
        let existing = self.latest.configs.get_or_empty(&resource);
        let mut values = new_values(&resource, &changes, &existing)?;
        mark_chosen_min_isr(&resource, &mut values, layers);

        if let Some(ending) = self.end_promotion(&resource, &existing, &values, context)? {
            return Ok(to_records(&resource, ending));
        }

        let values = self.accept(&resource, &existing, values, context, layers)?;
        self.check_exists(&resource)?;
        self.check_config_policies(&resource, &values, context.access, checker)?;
        self.check_deletions_confirmed(&resource, &existing, &changes, &values, context.access)?;
        Ok(self.change_records(&resource, &existing, values))
    }

    /// Returns the records for one resource of an AlterConfigs request.
    fn replace_all(
        &self,
        resource: &ConfigResource,
        requested: NewValues,
        context: &RequestContext<'_>,
        layers: &ConfigLayers,
        checker: &mut Checker<'_>,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let nulls: Vec<_> =
            requested.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| &**name).collect();
        if !nulls.is_empty() {
            let reason = format!("Null value not supported for : {}", nulls.join(", "));
            return Err(ApiError::invalid_request(reason));
        }

        // The request deletes the keys that it omits, except for those that only an explicit change may
        // remove.
        let existing = self.latest.configs.get_or_empty(resource);
        let is_kept = |name: &str| {
            reconcilers::is_feature_key(name) || reconcilers::is_needed(&self.latest, resource, name)
        };
        let deleted = existing
            .keys()
            .filter(|name| !requested.contains_key(&***name) && !is_kept(name))
            .map(|name| (name.to_string(), None));
        let mut values: NewValues = deleted.collect_map();

        // As in `new_values`, the configs of a broker are written even if they are unchanged.
        let is_unchanged = |name: &String, value: &Option<String>| {
            resource.kind != ConfigResourceType::Broker
                && existing.get(name.as_str()).map(|text| &**text) == value.as_deref()
        };
        values.extend(requested.into_iter().filter(|(name, value)| !is_unchanged(name, value)));

        let values = self.accept(resource, &existing, values, context, layers)?;
        self.check_exists(resource)?;
        self.check_config_policies(resource, &values, context.access, checker)?;
        Ok(self.change_records(resource, &existing, values))
    }

    /// Checks that `changes` turn off no feature by accident. A reconciler deletes every config that its file
    /// lacks, so such a deletion needs the value [`CONFIRMED_DELETION`]. `values` are the accepted changes.
    fn check_deletions_confirmed(
        &self,
        resource: &ConfigResource,
        existing: &ConfigMap,
        changes: &[ConfigChange],
        values: &NewValues,
        access: &dyn TopicAccess,
    ) -> Result<(), ApiError> {
        if access.is_mirror_service() {
            return Ok(());
        }

        let is_topic = resource.kind == ConfigResourceType::Topic;
        for ConfigChange { name, value, .. } in changes {
            let is_deleted = values.get(name) == Some(&None);
            if !is_deleted || value.as_deref() == Some(CONFIRMED_DELETION) {
                continue;
            }

            let built_in = describe::def_of(resource.kind, name).and_then(|def| def.default_text());
            let is_feature = is_topic && reconcilers::is_feature_key(name) && built_in.is_some();
            let is_needed = reconcilers::is_needed(&self.latest, resource, name);
            if !is_feature && !is_needed {
                continue;
            }

            // The brokers may have their own default for a topic config of Kafka.
            let default =
                if is_topic && is_needed { self.common_default(name) } else { built_in.map(str::to_owned) };
            let is_default =
                |old: &str| default.as_ref().is_some_and(|default| old.trim().eq_ignore_ascii_case(default));
            if existing.get(name.as_str()).is_some_and(|old| !is_default(old)) {
                return Err(unconfirmed_deletion(resource, name, default.as_deref()));
            }
        }
        Ok(())
    }

    /// Returns the records of a validated change.
    ///
    /// A topic discards its remote segments while `remote.storage.enable` is false and
    /// `remote.log.delete.on.disable` is true. A change that ends this also bumps the leader epoch of every
    /// partition, which fences the leaders that still delete segments
    /// (docs/design/storage.md#tiered-storage). Apache Kafka does not do that.
    fn change_records(
        &self,
        resource: &ConfigResource,
        existing: &ConfigMap,
        values: NewValues,
    ) -> Vec<MetadataRecord> {
        let was_set = |name: &str| existing.get(name).is_some_and(|value| validate::is_true(value));
        let is_set = |name: &str| match values.get(name) {
            Some(new) => new.as_deref().is_some_and(validate::is_true),
            None => was_set(name),
        };
        let discards = |is_set: &dyn Fn(&str) -> bool| {
            !is_set("remote.storage.enable") && is_set("remote.log.delete.on.disable")
        };
        let stops_discarding =
            resource.kind == ConfigResourceType::Topic && discards(&was_set) && !discards(&is_set);

        let mut records = self.release_followed_groups(resource, &values);
        records.extend(to_records(resource, values));

        if stops_discarding && let Some(topic) = self.latest.topics.by_name(&resource.name) {
            for (index, partition) in &topic.partitions {
                // A record that names a leader bumps the epoch, even if it names the current one.
                let record = PartitionChangeRecord {
                    partition_id: *index,
                    topic_id: topic.id.0,
                    leader: partition.leader.0,
                    ottla_candidates: partition.candidates.to_field(),
                    ..Default::default()
                };
                records.push(record.into());
            }
        }
        records
    }

    /// Validates and authorizes a change from any API, and returns the values to store.
    fn accept(
        &self,
        resource: &ConfigResource,
        existing: &ConfigMap,
        mut values: NewValues,
        context: &RequestContext<'_>,
        layers: &ConfigLayers,
    ) -> Result<NewValues, ApiError> {
        self.complete_protection(resource, existing, &mut values)?;
        self.check(resource, existing, &values, context, layers)?;
        check_protected_change(resource, existing, &values, context.access)?;
        self.check_followed_change(resource, existing, &values, context.access)?;
        self.authorize_flows(resource, existing, &mut values, context.access)?;
        update_link_scope(existing, &mut values, context.access);
        Ok(values)
    }

    /// Validates the configs that the resource will have once `values` are applied.
    fn check(
        &self,
        resource: &ConfigResource,
        existing: &ConfigMap,
        values: &NewValues,
        context: &RequestContext<'_>,
        layers: &ConfigLayers,
    ) -> Result<(), ApiError> {
        // Metadata written by an older Kafka may contain configs that no longer exist, and values that are no
        // longer in range. They are kept to allow a rollback, but are not validated.
        let is_validated = |name: &str, value: &str| {
            resource.kind == ConfigResourceType::Broker
                || describe::def_of(resource.kind, name).is_some_and(|def| def.parse(value).is_ok())
        };
        let validated = existing.iter().filter(|(name, value)| is_validated(name, value));
        let mut all: validate::Configs =
            validated.map(|(name, value)| (name.to_string(), value.to_string())).collect_map();

        for (name, value) in values {
            self.check_value(resource, existing, name, value.as_deref(), context.is_forwarded)?;
            if value.as_deref().is_some_and(|value| queues::needs_ottla(resource.kind, name, value)) {
                self.check_all_brokers_run_ottla(name)?;
            }
            match value {
                Some(value) => all.insert(name.clone(), value.clone()),
                None => all.remove(name),
            };
        }

        let name = &*resource.name;
        match resource.kind {
            ConfigResourceType::Topic => {
                validate::topic_resource_name(name)?;
                if name == REMOTE_LOG_METADATA && self.latest.topics.by_name(name).is_some() {
                    validate::remote_log_metadata_change(&all, existing)?;
                }
                crate::node_topics::check_configs(name, &all).map_err(ApiError::invalid_config)?;
                self.check_mirror_change(name, existing, values, context)?;
                validate::topic_configs(&all, existing, layers)?;
                mirrors::check_topic(&all).map_err(ApiError::invalid_config)?;
                queues::check_topic(name, &all, existing).map_err(ApiError::invalid_config)?;
                crate::config::schemas::check_topic(name, &all, existing)
                    .map_err(ApiError::invalid_config)?;
                crate::config::tables::check_topic(name, &all).map_err(ApiError::invalid_config)?;
                validate::topic_tiering(name, &all, existing)
            }
            ConfigResourceType::Broker => {
                validate::broker_resource_name(name)?;
                if all.len() > BROKER_CONFIGS_MAX.max(existing.len()) {
                    return Err(ApiError::new(
                        ErrorCode::POLICY_VIOLATION,
                        format!("A broker can have at most {BROKER_CONFIGS_MAX} dynamic configs."),
                    ));
                }
                validate::dynamic_broker_configs(&validate::changed(&all, existing), !name.is_empty())?;
                // The static config of another broker is unknown here. That broker keeps its old configs if
                // the new ones conflict with it.
                if name.is_empty() || *name == *self.config.node_id.to_string() {
                    validate::effective_broker_config(layers, &all, !name.is_empty())?;
                }
                Ok(())
            }
            ConfigResourceType::ClientMetrics => validate::client_metrics_configs(name, &all),
            ConfigResourceType::Group => {
                if crate::trash::parse_name(name).is_some() {
                    return Err(ApiError::invalid_request(format!(
                        "The name {name} is reserved for the trash."
                    )));
                }
                validate::group_configs(name, &all, existing, layers)?;
                self.check_epoch_claim(name, values, context)?;
                mirrors::check_group(name, &all).map_err(ApiError::invalid_config)
            }
            ConfigResourceType::BrokerLogger => {
                Err(ApiError::invalid_request("Unknown resource type BROKER_LOGGER"))
            }
        }
    }

    /// Checks that no broker would ignore the config `key`.
    pub(super) fn check_all_brokers_run_ottla(&self, key: &str) -> Result<(), ApiError> {
        if let Some(broker) = self.latest.cluster.brokers.values().find(|broker| !broker.is_ottla()) {
            return Err(ApiError::invalid_config(format!(
                "{key} needs the feature ottla.version on all brokers, but broker {} runs Apache Kafka, which would \
                 ignore it. Migrate or unregister that broker first.",
                broker.id
            )));
        }
        Ok(())
    }

    /// Checks the new `value` of one key on its own. `None` deletes the key.
    fn check_value(
        &self,
        resource: &ConfigResource,
        existing: &ConfigMap,
        name: &str,
        value: Option<&str>,
        is_forwarded: bool,
    ) -> Result<(), ApiError> {
        let reject = |reason: String| Err(ApiError::invalid_config(reason));
        let is_broker = resource.kind == ConfigResourceType::Broker;
        let is_changed = |value: &str| existing.get(name).is_none_or(|old| **old != *value);

        // The broker that forwards a change of its own configs has validated it, and may be Apache Kafka. Any
        // other change can reach an Ottla broker, which would ignore it and then fail its next start.
        if is_broker
            && (resource.name.is_empty() || !is_forwarded)
            && let Some(value) = value
            && is_changed(value)
        {
            crate::config::support::check_dynamic(name, value).map_err(ApiError::invalid_config)?;
        }

        if is_broker && name == ZOOKEEPER_ROLLBACK_ENABLE && value.is_some_and(is_changed) {
            return reject(format!(
                "{name} is set only by the takeover of a ZooKeeper-based cluster. `ottla migrate finalize` \
                 deletes it."
            ));
        }

        if is_broker && name == MIN_INSYNC_REPLICAS && self.latest.features.is_elr_enabled() {
            if !resource.name.is_empty() {
                return reject(
                    "Broker-level min.insync.replicas cannot be altered while ELR is enabled.".into(),
                );
            }
            if value.is_none() {
                return reject(
                    "Cluster-level min.insync.replicas cannot be removed while ELR is enabled.".into(),
                );
            }
        }

        if is_broker && name == MIN_ISR_AUTOMATIC && !resource.name.is_empty() {
            return reject(format!("{name} can be set only for all brokers."));
        }

        if is_broker && name == CORDONED_LOG_DIRS {
            if !self.metadata_version().is_cordoned_log_dirs_supported() {
                let needed = MetadataVersion::from_level(30).map_or("", MetadataVersion::name);
                return reject(format!(
                    "The cordoned.log.dirs configuration value cannot be set because it requires metadata.version >= \
                     {needed}"
                ));
            }
            if !is_forwarded && !is_subset(existing.get(name).map(|text| &**text), value) {
                return reject(
                    "When updating cordoned.log.dirs via controllers,  the new value must be a subset of the current \
                     configuration value."
                        .into(),
                );
            }
        }

        if value.is_some_and(|value| value.len() > VALUE_LENGTH_MAX) {
            return reject(format!(
                "The configuration value cannot be added because it exceeds the maximum value size of \
                 {VALUE_LENGTH_MAX} bytes."
            ));
        }
        Ok(())
    }

    fn check_exists(&self, resource: &ConfigResource) -> Result<(), ApiError> {
        match resource.kind {
            ConfigResourceType::Topic if self.latest.topics.by_name(&resource.name).is_none() => {
                let reason = format!("The topic '{}' does not exist.", resource.name);
                Err(ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, reason))
            }
            ConfigResourceType::Broker if !resource.name.is_empty() => {
                // The name has already been validated as a number.
                let id = resource.name.parse().map(BrokerId);
                let cluster = &self.latest.cluster;
                let is_known = id.is_ok_and(|id| {
                    cluster.broker(id).is_some()
                        || cluster.controllers.contains_key(&id)
                        || self.config.quorum_node_ids.contains(&id)
                });
                if !is_known {
                    let reason = format!("No node with id {} found.", resource.name);
                    return Err(ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, reason));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Returns the records that clear ELRs if `records` change `min.insync.replicas`, which invalidates the
    /// guarantee that ELR members have every committed record.
    ///
    /// Partitions with an empty ISR get their ELR restored: they commit nothing while they have no leader,
    /// and without the ELR they could not elect one again. Apache Kafka clears those too.
    fn clear_elr_records(&self, records: &[MetadataRecord]) -> Vec<MetadataRecord> {
        let mut cleared = self.cleared_elrs(records);

        // ELRs outlive the feature until their partitions have recovered.
        let mut partitions = self.latest.topics.iter().flat_map(|topic| topic.partitions.values());
        let mut has_elr = || partitions.any(|partition| !partition.elr.is_empty());
        if cleared.is_empty() || !(self.latest.features.is_elr_enabled() || has_elr()) {
            return Vec::new();
        }

        let names: BTreeSet<&str> = cleared
            .iter()
            .filter_map(|record| match record {
                MetadataRecord::ClearElr(record) => Some(record.topic_name.as_str()),
                _ => None,
            })
            .collect_set();
        // An empty name means all topics.
        let topics: Vec<_> = if names.contains("") {
            self.latest.topics.iter().collect()
        } else {
            names.iter().filter_map(|name| self.latest.topics.by_name(name)).collect()
        };

        let kept = topics.into_iter().flat_map(|topic| {
            let leaderless = topic.partitions.iter().filter(|(_, partition)| partition.isr.is_empty());
            leaderless.map(|(index, partition)| {
                let ids = |brokers: &[BrokerId]| Some(brokers.iter().map(|id| id.0).collect());
                MetadataRecord::from(PartitionChangeRecord {
                    partition_id: *index,
                    topic_id: topic.id.0,
                    eligible_leader_replicas: ids(&partition.elr),
                    last_known_elr: ids(&partition.last_known_elr),
                    ottla_candidates: partition.candidates.to_field(),
                    ..Default::default()
                })
            })
        });
        let kept: Vec<_> = kept.take(KEPT_ELRS_MAX).collect();
        cleared.extend(kept);
        cleared
    }

    /// Returns a `ClearElrRecord` for each change of `min.insync.replicas` in `records`. For a change of a
    /// broker config, its topic name is empty, which means all topics.
    fn cleared_elrs(&self, records: &[MetadataRecord]) -> Vec<MetadataRecord> {
        let cleared = records.iter().filter_map(|record| match record {
            MetadataRecord::Config(config)
                if [MIN_INSYNC_REPLICAS, MIN_ISR_AUTOMATIC].contains(&&*config.name) =>
            {
                let is_topic = config.resource_type == ConfigResourceType::Topic.id();
                let topic_name = if is_topic { config.resource_name.clone() } else { String::new() };
                Some(ClearElrRecord { topic_name }.into())
            }
            _ => None,
        });
        cleared.collect()
    }
}

/// Adds the mark that distinguishes an operator's cluster-wide `min.insync.replicas` from the stored default.
/// A request that names the mark keeps its own value, so that an undo restores both keys.
///
/// AlterConfigs gets no mark: it must repeat the stored value, even if its sender has not chosen one.
fn mark_chosen_min_isr(resource: &ConfigResource, values: &mut NewValues, layers: &ConfigLayers) {
    let is_enabled = layers.static_config().get(TWO_COPIES_ENABLE).is_some_and(validate::is_true);
    let is_set = values.get(MIN_INSYNC_REPLICAS).is_some_and(Option::is_some);
    if is_enabled && is_set && *resource == ConfigResource::cluster_default() {
        values.entry(MIN_ISR_AUTOMATIC.to_owned()).or_insert_with(|| Some("false".to_owned()));
    }
}

/// Validates one broker resource of an IncrementalAlterConfigs request on the broker that received it.
/// Returns all dynamic configs that the resource would have.
///
/// Errors: those of [`validate::broker_update`], or the changes are malformed.
pub fn check_broker_changes(
    layers: &ConfigLayers,
    request: &AlterConfigsResource,
) -> Result<validate::Configs, ApiError> {
    let resource = resource_of(request.resource_type, &request.resource_name)?;
    let per_broker = !resource.name.is_empty();
    let existing = if per_broker { layers.broker() } else { layers.cluster_default() };

    let mut all: validate::Configs =
        existing.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect_map();
    for (name, value) in new_values(&resource, &changes_of(request)?, existing)? {
        match value {
            Some(value) => all.insert(name, value),
            None => all.remove(&name),
        };
    }

    validate::broker_update(layers, &all, per_broker)?;
    Ok(all)
}

/// Returns the refusal to delete the config `key` of a topic or a group. `default` is `None` if it is
/// unknown.
fn unconfirmed_deletion(resource: &ConfigResource, key: &str, default: Option<&str>) -> ApiError {
    let kind = if resource.kind == ConfigResourceType::Topic { "topic" } else { "group" };
    let name = &resource.name;
    let reset = default.map(|default| format!("first set it to `{default}`, or ")).unwrap_or_default();
    ApiError::new(
        ErrorCode::POLICY_VIOLATION,
        format!(
            "Deleting {key} would change a feature of the {kind} {name}. If a tool manages the {kind}, add that \
             config to the tool's file. To delete it, {reset}run `ottla {kind} alter {name} --delete {key}`."
        ),
    )
}

/// Parses the changes of one resource. Errors: a key is repeated, an operation is unknown, or a value is
/// missing.
fn changes_of(request: &AlterConfigsResource) -> Result<Vec<ConfigChange>, ApiError> {
    let mut names = BTreeSet::new();
    if !request.configs.iter().all(|config| names.insert(config.name.as_str())) {
        return Err(ApiError::invalid_request("Error due to duplicate config keys"));
    }

    let mut changes = Vec::with_capacity(request.configs.len());
    let mut nulls = Vec::new();
    for config in &request.configs {
        let operation = AlterOperation::from_id(config.config_operation).ok_or_else(|| {
            ApiError::invalid_request(format!("Unknown operations type {}", config.config_operation))
        })?;
        if config.value.is_none() && operation != AlterOperation::Delete {
            nulls.push(config.name.as_str());
        }
        changes.push(ConfigChange { name: config.name.clone(), operation, value: config.value.clone() });
    }

    if !nulls.is_empty() {
        let reason = format!("Null value not supported for : {}", nulls.join(", "));
        return Err(ApiError::invalid_request(reason));
    }
    Ok(changes)
}

/// Returns the resources, as type and name, that occur more than once in `keys`.
fn repeated<'a>(keys: impl Iterator<Item = (i8, &'a str)>) -> BTreeSet<(i8, &'a str)> {
    let mut seen = BTreeSet::new();
    keys.filter(|key| !seen.insert(*key)).collect_set()
}

fn resource_of(resource_type: i8, name: &str) -> Result<ConfigResource, ApiError> {
    match ConfigResourceType::from_id(resource_type) {
        Some(ConfigResourceType::BrokerLogger) | None => {
            Err(ApiError::invalid_request(format!("Unknown resource type {resource_type}")))
        }
        Some(kind) => Ok(ConfigResource { kind, name: name.into() }),
    }
}

/// Applies `changes` to the `existing` configs, and returns the values that change.
///
/// These are included even if they are unchanged:
/// * Broker configs, because rewriting them makes brokers reload files.
/// * The target of a flow, because naming it again replaces the flow's user, and a user that the same request
///   names instead.
/// * The list of the followed values, which marks a write of a mirror, and the scope of a link.
/// * A synchronizer epoch, so that a second claim of the same epoch fails.
fn new_values(
    resource: &ConfigResource,
    changes: &[ConfigChange],
    existing: &ConfigMap,
) -> Result<NewValues, ApiError> {
    let mut values = NewValues::new();
    for change in changes {
        let current = existing.get(change.name.as_str()).map(|text| text.to_string());
        let requested = change.value.as_deref().unwrap_or_default();
        let new = match change.operation {
            AlterOperation::Set => Some(requested.to_string()),
            AlterOperation::Delete => None,
            AlterOperation::Append | AlterOperation::Subtract => {
                Some(altered_list(resource, change, current.as_deref(), requested)?)
            }
        };

        let key = change.name.as_str();
        let decides_user = new.is_some() && (key == FLOW_USER || flows::is_key_with_user(resource.kind, key));
        let marks_mirror_write = new.is_some() && [FOLLOWED, LINK_SCOPE, mirrors::EPOCH].contains(&key);
        if new != current || decides_user || marks_mirror_write || resource.kind == ConfigResourceType::Broker
        {
            values.insert(change.name.clone(), new);
        }
    }
    Ok(values)
}

/// Returns the list after an APPEND or SUBTRACT of the comma-separated items `requested`. If the key is not
/// set, the operation applies to its default.
fn altered_list(
    resource: &ConfigResource,
    change: &ConfigChange,
    current: Option<&str>,
    requested: &str,
) -> Result<String, ApiError> {
    let def = describe::def_of(resource.kind, &change.name);
    if !validate::is_list(def) {
        return Err(ApiError::invalid_config(format!(
            "Can't {} to key {} because its type is not LIST.",
            change.operation.name(),
            change.name
        )));
    }

    let current = current.or_else(|| def.and_then(|def| def.default_text())).unwrap_or_default();
    let mut items: Vec<&str> = current.split(',').filter(|item| !item.is_empty()).collect();

    if change.operation == AlterOperation::Append {
        let mut present: BTreeSet<&str> = items.iter().copied().collect_set();
        for item in requested.split(',') {
            if present.insert(item) {
                items.push(item);
            }
        }
    } else {
        // Each given item removes the first remaining occurrence: `a,b,a` without `a` is `b,a`.
        let mut removals = BTreeMap::<&str, usize>::new();
        for item in requested.split(',') {
            *removals.entry(item).or_default() += 1;
        }
        items.retain(|item| match removals.get_mut(item) {
            Some(count) if *count > 0 => {
                *count -= 1;
                false
            }
            _ => true,
        });
    }
    Ok(items.join(","))
}

/// Returns `true` if the list `new` is a subset of the list `current`.
fn is_subset(current: Option<&str>, new: Option<&str>) -> bool {
    let items = |text: &str| -> BTreeSet<String> {
        text.split(',').map(|item| item.trim().to_string()).collect_set()
    };
    match new.map(str::trim) {
        None | Some("") => true,
        Some(new) => items(new).is_subset(&current.map(items).unwrap_or_default()),
    }
}

fn to_records(resource: &ConfigResource, values: NewValues) -> Vec<MetadataRecord> {
    let record = |(name, value)| {
        let resource_type = resource.kind.id();
        let resource_name = resource.name.to_string();
        ConfigRecord { resource_type, resource_name, name, value }.into()
    };
    values.into_iter().map(record).collect()
}
