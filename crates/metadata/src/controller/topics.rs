//! CreateTopics and DeleteTopics.
//!
//! Source: Kafka `ReplicationControlManager.createTopics`, `deleteTopics`; `ControllerApis.createTopics`,
//! `deleteTopics`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse,
};
use ottla_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use ottla_protocol::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::random::Random;
use ottla_protocol::types::{BrokerId, TopicId, Uuid};

use super::access::QuotaExceeded;
use super::configs::{AlterOperation, ConfigChange};
use super::trash::has_config;
use super::{Controller, Outcome, RequestContext, check_record_count, placement, policies};
use crate::api_error::ApiError;
use crate::config::min_isr::MinIsr;
use crate::config::validate::is_true;
use crate::config::{
    AuditConfig, ConfigLayers, ConfigValue, NumberSet, RemoteStorageConfig, broker_def, describe,
};
use crate::image::{ConfigMap, ConfigResource, PartitionRegistration};
use crate::policy::{Checker, Policies};
use crate::restore::RestoredTopic;
use crate::snapshot::partition_record;
use crate::{topic_name, trash};

/// Maximum total number of partitions in one CreateTopics request.
const PARTITIONS_PER_REQUEST_MAX: i64 = 10_000;
/// Number of records at which a batch of deletions is full. It then rejects further deletions that write or
/// erase trash entries.
pub(super) const DELETION_RECORDS_MAX: usize = 8_000;
/// Total size in bytes of the trash entries at which a batch of deletions is full.
const DELETION_BYTES_MAX: usize = 2 << 20;

impl Controller {
    /// Handles a CreateTopics request. Each topic succeeds or fails independently, and all records form one
    /// batch.
    pub fn create_topics(
        &self,
        request: &CreateTopicsRequest,
        context: &mut RequestContext<'_>,
    ) -> Outcome<CreateTopicsResponse> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for topic in &request.topics {
            *counts.entry(&topic.name).or_default() += 1;
        }

        let layers = self.layers();
        let policies = Policies::of(&layers);
        let mut creation = Creation {
            controller: self,
            layers: &layers,
            checker: policies.checker(),
            random: Random::new(context.seed),
            records: Vec::new(),
            restored: BTreeMap::new(),
            throttle_time_ms: 0,
        };

        let is_accepted = |topic: &&CreatableTopic| {
            counts[topic.name.as_str()] == 1
                && topic.name != topic_name::CLUSTER_METADATA
                && context.access.may_create(&topic.name)
        };
        let accepted: Vec<&CreatableTopic> = request.topics.iter().filter(is_accepted).collect();
        let accepted_names: BTreeSet<&str> = accepted.iter().map(|topic| topic.name.as_str()).collect_set();
        let mut topics = match creation.create_all(&accepted, context) {
            Ok(topics) => topics,
            Err(error) => {
                creation.records.clear();
                accepted.iter().map(|topic| error_result(&topic.name, &error)).collect()
            }
        };

        // Add an error for each topic that was not accepted.
        for (name, _) in counts.iter().filter(|(_, count)| **count > 1) {
            topics.push(error_result(name, &ApiError::invalid_request("Duplicate topic name.")));
        }
        for (name, _) in counts.iter().filter(|(_, count)| **count == 1) {
            if *name == topic_name::CLUSTER_METADATA {
                let reason = format!("Creation of internal topic {name} is prohibited.");
                topics.push(error_result(name, &ApiError::invalid_request(reason)));
            } else if !accepted_names.contains(name) {
                let error = ApiError::new(ErrorCode::TOPIC_AUTHORIZATION_FAILED, "Authorization failed.");
                topics.push(error_result(name, &error));
            }
        }

        let throttle_time_ms = creation.throttle_time_ms;
        let records = if request.validate_only { Vec::new() } else { creation.records };
        Outcome::atomic(records, CreateTopicsResponse { throttle_time_ms, topics })
    }

    /// Handles a DeleteTopics request. The results are shuffled, so that their order reveals nothing about
    /// topics that the principal may not describe.
    pub fn delete_topics(
        &self,
        request: &DeleteTopicsRequest,
        context: &mut RequestContext<'_>,
    ) -> Outcome<DeleteTopicsResponse> {
        let mut deletion = Deletion {
            controller: self,
            responses: Vec::new(),
            ids: BTreeMap::new(),
            bypassing_ids: BTreeSet::new(),
            records: Vec::new(),
            entry_bytes: 0,
        };

        if self.is_deletion_enabled() {
            deletion.resolve(request, context);
            deletion.delete(context);
        } else {
            deletion.reject_all(request, context.api_version);
        }

        Random::new(context.seed).shuffle(&mut deletion.responses);
        let Deletion { records, responses, .. } = deletion;
        Outcome::atomic(records, DeleteTopicsResponse { throttle_time_ms: 0, responses })
    }

    pub(super) fn is_deletion_enabled(&self) -> bool {
        let enabled = broker_def("delete.topic.enable").and_then(|def| self.layers().value(def));
        enabled != Some(ConfigValue::Boolean(false))
    }

    /// Rejects the deletion of a protected topic, of `__remote_log_metadata` while it is in use (which Kafka
    /// allows), and of the audit topic while the audit is enabled.
    pub(super) fn check_deletable(&self, name: &str) -> Result<(), ApiError> {
        self.check_unprotected(name)?;

        let is_tiered =
            |configs: &ConfigMap| configs.get("remote.storage.enable").is_some_and(|value| is_true(value));
        if name == topic_name::REMOTE_LOG_METADATA
            && (RemoteStorageConfig::is_enabled_in(&self.layers())
                || self.latest.configs.iter().any(|(_, configs)| is_tiered(configs))
                || self.latest.trash.entries().any(|entry| is_tiered(&entry.configs)))
        {
            return Err(ApiError::invalid_request(format!(
                "{name} cannot be deleted: without it no remote record can be read. First delete the tiered \
                 topics, and remove the remote storage from the configuration of every node."
            )));
        }

        if name == topic_name::AUDIT && AuditConfig::resolve(&self.layers()).is_enabled {
            return Err(ApiError::new(
                ErrorCode::POLICY_VIOLATION,
                format!("{name} cannot be deleted while {} is true.", crate::audit::ENABLE),
            ));
        }
        Ok(())
    }
}

/// Returns the number of partitions that `topics` ask for. An invalid, negative count is taken as 0.
fn total_partitions(topics: &[&CreatableTopic], default_num_partitions: i32) -> i64 {
    let count = |topic: &&CreatableTopic| match (topic.assignments.len(), topic.num_partitions) {
        (0, -1) => i64::from(default_num_partitions),
        (0, count) => i64::from(count.max(0)),
        (count, _) => i64::try_from(count).unwrap_or(i64::MAX),
    };
    topics.iter().map(count).fold(0, i64::saturating_add)
}

fn error_result(name: &str, error: &ApiError) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.to_string(),
        error_code: error.code.into(),
        error_message: error.message.clone(),
        ..Default::default()
    }
}

pub(super) fn quota_exceeded(_: QuotaExceeded) -> ApiError {
    ErrorCode::THROTTLING_QUOTA_EXCEEDED.into()
}

/// The working state of one CreateTopics request.
struct Creation<'a> {
    controller: &'a Controller,
    layers: &'a ConfigLayers,
    checker: Checker<'a>,
    random: Random,
    records: Vec<MetadataRecord>,
    /// The topics of this request that `ottla restore` creates with their former ids.
    restored: BTreeMap<TopicId, RestoredTopic>,
    /// The longest throttle time of the topics that exceeded the mutation quota.
    throttle_time_ms: i32,
}

impl Creation<'_> {
    /// Creates the valid topics, and returns a result for every topic.
    ///
    /// Errors: the request has too many partitions, or generates too many records.
    fn create_all(
        &mut self,
        topics: &[&CreatableTopic],
        context: &mut RequestContext<'_>,
    ) -> Result<Vec<CreatableTopicResult>, ApiError> {
        if total_partitions(topics, self.default_num_partitions()) > PARTITIONS_PER_REQUEST_MAX {
            let reason = "Excessively large number of partitions per request.";
            return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, reason));
        }

        let mut results = Vec::with_capacity(topics.len());
        for topic in topics {
            let created = self.create(topic, context);
            results.push(created.unwrap_or_else(|error| error_result(&topic.name, &error)));
            check_record_count(&self.records)?;
        }

        // New producers must not get the ids that occur in the restored topics.
        let next_producer_id = self.restored.values().map(|topic| topic.next_producer_id.0).max();
        if let Some(next_producer_id) = next_producer_id {
            self.records.extend(self.controller.skip_producer_ids(next_producer_id));
        }
        Ok(results)
    }

    /// Validates one topic, and adds its records. After an error, no record has been added.
    fn create(
        &mut self,
        topic: &CreatableTopic,
        context: &mut RequestContext<'_>,
    ) -> Result<CreatableTopicResult, ApiError> {
        if has_config(topic, trash::RESTORE_KEY) {
            return self.restore_from_trash(topic, context);
        }

        self.check_name(&topic.name)?;
        crate::node_topics::check_creation(topic)
            .map_err(|reason| ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, reason))?;
        let restored = self.controller.restored_topic(topic, context.access, self.layers)?;
        if let Some(restored) = restored {
            self.check_id(restored.id)?;
        }

        let (overrides, config_records) = self.configs(topic, context)?;
        let mut partitions =
            if topic.assignments.is_empty() { self.place(topic)? } else { self.assigned(topic)? };
        if restored.is_none() {
            policies::check_creation(
                &topic.name,
                &partitions,
                &overrides,
                context.access,
                &mut self.checker,
            )?;
        }
        self.charge_quota(partitions.len(), context)?;

        let topic_id = restored.map_or_else(|| TopicId(self.random.uuid()), |restored| restored.id);
        if let Some(restored) = restored {
            for partition in &mut partitions {
                partition.leader_epoch = restored.leader_epoch;
            }
            self.restored.insert(topic_id, restored);
        }

        let record = TopicRecord { name: topic.name.clone(), topic_id: topic_id.0 };
        self.records.push(record.into());

        // Config records precede the partition records, so that brokers open the logs with the right configs.
        self.records.extend(config_records);
        if restored.is_none() && !topic.assignments.is_empty() {
            // The balancer must not move replicas that the user has placed.
            let all = 0..=i32::try_from(partitions.len() - 1).unwrap_or(i32::MAX);
            self.records.extend(self.controller.pin(&topic.name, &NumberSet::default(), [all]));
        }
        for (index, partition) in (0..).zip(&partitions) {
            self.records.push(partition_record(topic_id, index, partition).into());
        }

        let may_describe_configs = context.access.may_describe_configs(&topic.name);
        Ok(self.created(topic, topic_id, &partitions, &overrides, may_describe_configs))
    }

    fn restore_from_trash(
        &mut self,
        topic: &CreatableTopic,
        context: &mut RequestContext<'_>,
    ) -> Result<CreatableTopicResult, ApiError> {
        let restore = self.controller.restore_from_trash(topic, context)?;
        if !has_config(topic, trash::REPLACE_KEY) {
            self.check_name(&topic.name)?;
        }
        self.charge_quota(restore.partitions.len(), context)?;

        self.records.extend(restore.records);
        let may_describe_configs = context.access.may_describe_configs(&topic.name);
        let entry = &restore.entry;
        Ok(self.created(topic, entry.topic.id, &restore.partitions, &entry.configs, may_describe_configs))
    }

    /// Charges new partitions to the principal's mutation quota.
    fn charge_quota(
        &mut self,
        partition_count: usize,
        context: &mut RequestContext<'_>,
    ) -> Result<(), ApiError> {
        if let Err(exceeded) = context.quota.charge(partition_count) {
            self.throttle_time_ms = self.throttle_time_ms.max(exceeded.throttle_time_ms);
            return Err(quota_exceeded(exceeded));
        }
        Ok(())
    }

    fn check_name(&self, name: &str) -> Result<(), ApiError> {
        let invalid = |reason: String| ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, reason);
        topic_name::validate(name).map_err(invalid)?;

        // This precedes the check for collisions, because an existing name also collides with itself. Kafka
        // reports `TOPIC_ALREADY_EXISTS` in that case.
        if self.controller.latest.topics.by_name(name).is_some() {
            let reason = format!("Topic '{name}' already exists.");
            return Err(ApiError::new(ErrorCode::TOPIC_ALREADY_EXISTS, reason));
        }

        if trash::parse_name(name).is_some() || trash::parse_bypass_name(name).is_some() {
            return Err(invalid(format!("The topic name '{name}' is reserved for the trash.")));
        }

        if topic_name::has_collision_chars(name) {
            let unified = topic_name::unify_collision_chars(name);
            let colliding = self.controller.colliding_names.get(&unified).and_then(BTreeSet::first);
            if let Some(other) = colliding {
                return Err(invalid(format!("Topic '{name}' collides with existing topic: {other}")));
            }
        }
        Ok(())
    }

    fn check_id(&self, id: TopicId) -> Result<(), ApiError> {
        if self.controller.latest.keeps_topic(id) || self.restored.contains_key(&id) {
            return Err(ApiError::invalid_request(format!("Another topic has the id {id}.")));
        }
        Ok(())
    }

    /// Validates the topic's config overrides, and returns them with their records.
    fn configs(
        &self,
        topic: &CreatableTopic,
        context: &RequestContext<'_>,
    ) -> Result<(ConfigMap, Vec<MetadataRecord>), ApiError> {
        let nulls: Vec<_> = topic
            .configs
            .iter()
            .filter(|config| config.value.is_none())
            .map(|config| &*config.name)
            .collect();
        if !nulls.is_empty() {
            let reason = format!("Null value not supported for topic configs: {}", nulls.join(","));
            return Err(ApiError::invalid_config(reason));
        }

        let mut values: BTreeMap<&str, &str> = topic
            .configs
            .iter()
            .map(|config| (config.name.as_str(), config.value.as_deref().unwrap_or_default()))
            .collect_map();
        // This key carries the identity of a restored topic, and is not stored as a config.
        let is_restored = values.remove(RestoredTopic::KEY).is_some();
        let overrides = values.iter().map(|(name, value)| (Arc::from(*name), Arc::from(*value))).collect();
        let changes: Vec<_> = values
            .iter()
            .map(|(name, value)| ConfigChange {
                name: (*name).to_string(),
                operation: AlterOperation::Set,
                value: Some((*value).to_string()),
            })
            .collect();
        if changes.is_empty() {
            return Ok((overrides, Vec::new()));
        }

        let resource = ConfigResource::topic(&topic.name);
        let records = if is_restored {
            self.controller.restore_configs(&resource, &changes)?
        } else {
            self.controller.alter_new_resource(&resource, &changes, context, self.layers)?
        };
        Ok((overrides, records))
    }

    fn default_num_partitions(&self) -> i32 {
        self.default_int("num.partitions")
    }

    fn default_int(&self, key: &str) -> i32 {
        match broker_def(key).and_then(|def| self.layers.value(def)) {
            Some(ConfigValue::Int(value)) => value,
            _ => 1,
        }
    }

    fn default_replication_factor(&self, topic: &str) -> i16 {
        let factor = match self.controller.automatic_replication_factor(topic, self.layers) {
            Some(factor) => i16::try_from(factor),
            None => i16::try_from(self.default_int("default.replication.factor")),
        };
        factor.unwrap_or(i16::MAX)
    }

    /// Returns the partitions of a topic whose request lists the replicas.
    fn assigned(&self, topic: &CreatableTopic) -> Result<Vec<PartitionRegistration>, ApiError> {
        let invalid = |reason: String| ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, reason);
        if topic.replication_factor != -1 {
            return Err(ApiError::invalid_request(
                "A manual partition assignment was specified, but replication factor was not set to -1.",
            ));
        }
        if topic.num_partitions != -1 {
            return Err(ApiError::invalid_request(
                "A manual partition assignment was specified, but numPartitions was not set to -1.",
            ));
        }

        let mut partitions = BTreeMap::new();
        let mut replication_factor = None;
        for assignment in &topic.assignments {
            let index = assignment.partition_index;
            if partitions.contains_key(&index) {
                return Err(invalid(format!(
                    "Found multiple manual partition assignments for partition {index}"
                )));
            }

            self.controller.check_manual_assignment(&assignment.broker_ids, replication_factor)?;
            self.controller.check_cordons(&assignment.broker_ids, &[])?;
            replication_factor = Some(assignment.broker_ids.len());

            let replicas = assignment.broker_ids.iter().copied().map(BrokerId).collect();
            let partition = self.controller.new_partition(replicas).ok_or_else(|| {
                invalid(format!(
                    "All brokers specified in the manual partition assignment for partition {index} are fenced or in \
                     controlled shutdown."
                ))
            })?;
            partitions.insert(index, partition);
        }

        if !partitions.keys().copied().eq((0..).take(partitions.len())) {
            return Err(invalid("partitions should be a consecutive 0-based integer sequence".into()));
        }
        Ok(partitions.into_values().collect())
    }

    /// Returns the partitions of a topic whose replicas the controller chooses.
    fn place(&mut self, topic: &CreatableTopic) -> Result<Vec<PartitionRegistration>, ApiError> {
        let invalid_factor = |reason: String| ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, reason);
        if topic.replication_factor < -1 || topic.replication_factor == 0 {
            return Err(invalid_factor(
                "Replication factor must be larger than 0, or -1 to use the default value.".into(),
            ));
        }
        if topic.num_partitions < -1 || topic.num_partitions == 0 {
            return Err(ApiError::new(
                ErrorCode::INVALID_PARTITIONS,
                "Number of partitions was set to an invalid non-positive value.",
            ));
        }

        let count =
            if topic.num_partitions == -1 { self.default_num_partitions() } else { topic.num_partitions };
        let factor = match topic.replication_factor {
            -1 => self.default_replication_factor(&topic.name),
            factor => factor,
        };
        let unable = |reason: &str| {
            invalid_factor(format!("Unable to replicate the partition {factor} time(s): {reason}"))
        };

        let mut brokers: Vec<_> = self.controller.usable_brokers().collect();
        if topic.replication_factor == -1
            && self.layers.automatic_replication_factor_max(&topic.name).is_some()
        {
            // The factor counts brokers that are shutting down, so they must be candidates too.
            brokers = self.controller.uncordoned_brokers().collect();
        }
        let count = usize::try_from(count).unwrap_or(0);
        let brokers = self.controller.avoid_full_brokers(brokers, factor);

        let placed = placement::place(brokers.into_iter(), count, factor, &mut self.random)
            .map_err(|reason| unable(&reason))?;
        let partitions = placed.into_iter().map(|replicas| self.controller.new_partition(replicas));
        let partitions: Option<Vec<_>> = partitions.collect();
        partitions.ok_or_else(|| unable("All brokers are currently fenced or in controlled shutdown."))
    }

    /// Returns the response for a topic that was created.
    fn created(
        &self,
        topic: &CreatableTopic,
        topic_id: TopicId,
        partitions: &[PartitionRegistration],
        overrides: &ConfigMap,
        may_describe_configs: bool,
    ) -> CreatableTopicResult {
        let name = topic.name.clone();
        let topic_id = topic_id.0;
        let result = CreatableTopicResult { name, topic_id, error_message: None, ..Default::default() };
        if !may_describe_configs {
            let topic_config_error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED.into();
            return CreatableTopicResult { topic_config_error_code, ..result };
        }

        let replicas = partitions.first().map_or(0, |partition| partition.replicas.len());
        let min_isr = MinIsr::default_in(self.layers).of_topic(&topic.name, overrides);
        let mut entries = describe::topic(overrides, self.layers);
        describe::show_min_isr(&mut entries, min_isr.with_replicas(replicas), min_isr);

        let configs = entries.into_iter().map(|entry| {
            let def = entry.def.map(|def| self.layers.topic_value(def, overrides));
            CreatableTopicConfigs {
                name: entry.name,
                value: entry.value,
                read_only: entry.read_only,
                // Unlike DescribeConfigs, this reports the layer of the value even if a synonym in another
                // unit sets it.
                config_source: def.map_or(entry.source, |resolved| resolved.source).id(),
                is_sensitive: entry.is_sensitive,
            }
        });

        CreatableTopicResult {
            num_partitions: i32::try_from(partitions.len()).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
            configs: Some(configs.collect()),
            ..result
        }
    }
}

/// The working state of one DeleteTopics request.
struct Deletion<'a> {
    controller: &'a Controller,
    responses: Vec<DeletableTopicResult>,
    /// Topics to delete.
    ids: BTreeMap<TopicId, Arc<str>>,
    /// Topics to delete without the trash.
    bypassing_ids: BTreeSet<TopicId>,
    records: Vec<MetadataRecord>,
    /// The size of the trash entries in `records`.
    entry_bytes: usize,
}

impl Deletion<'_> {
    fn respond(&mut self, name: Option<&str>, id: Uuid, result: Result<(), ApiError>) {
        let (error_code, error_message) = match result {
            Ok(()) => (0, None),
            Err(error) => (error.code.into(), Some(error.text().to_string())),
        };
        let name = name.map(ToString::to_string);
        self.responses.push(DeletableTopicResult { name, topic_id: id, error_code, error_message });
    }

    fn reject_all(&mut self, request: &DeleteTopicsRequest, api_version: i16) {
        let error = if api_version < 3 {
            ApiError::invalid_request("This version does not support topic deletion.")
        } else {
            ErrorCode::TOPIC_DELETION_DISABLED.into()
        };

        for name in &request.topic_names {
            self.respond(Some(name), Uuid::ZERO, Err(error.clone()));
        }
        for topic in &request.topics {
            self.respond(topic.name.as_deref(), topic.topic_id, Err(error.clone()));
        }
    }

    /// Collects the topics to delete in `ids`, and adds an error response for each of the others.
    fn resolve(&mut self, request: &DeleteTopicsRequest, context: &RequestContext<'_>) {
        // Count how often the request has each name and each id.
        let mut names: BTreeMap<&str, usize> = BTreeMap::new();
        let mut ids: BTreeMap<Uuid, usize> = BTreeMap::new();
        for name in &request.topic_names {
            *names.entry(name).or_default() += 1;
        }
        for topic in &request.topics {
            match (&topic.name, topic.topic_id) {
                (None, Uuid::ZERO) => {
                    let error = ApiError::invalid_request("Neither topic name nor id were specified.");
                    self.respond(None, Uuid::ZERO, Err(error));
                }
                (None, id) => *ids.entry(id).or_default() += 1,
                (Some(name), Uuid::ZERO) => *names.entry(name).or_default() += 1,
                (Some(name), id) => {
                    let error =
                        ApiError::invalid_request("You may not specify both topic name and topic id.");
                    self.respond(Some(name), id, Err(error));
                }
            }
        }

        for (id, count) in &ids {
            self.resolve_id(*id, *count, context);
        }
        for (name, count) in &names {
            self.resolve_name(name, *count, &ids, context);
        }
    }

    /// Resolves an `id` that the request has `count` times.
    fn resolve_id(&mut self, id: Uuid, count: usize, context: &RequestContext<'_>) {
        if count > 1 {
            return self.respond(None, id, Err(ApiError::invalid_request("Duplicate topic id.")));
        }
        let Some(topic) = self.controller.latest.topics.by_id(TopicId(id)).cloned() else {
            return self.respond(None, id, Err(ErrorCode::UNKNOWN_TOPIC_ID.into()));
        };

        if context.access.may_delete(&topic.name) {
            self.ids.insert(topic.id, Arc::clone(&topic.name));
        } else {
            // The response must not reveal the name of a topic that the principal may not describe.
            let shown = if context.access.may_describe(&topic.name) { Some(&*topic.name) } else { None };
            self.respond(shown, id, Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED.into()));
        }
    }

    /// Resolves a `name` that the request has `count` times. `ids` are the topic ids in the request.
    fn resolve_name(
        &mut self,
        name: &str,
        count: usize,
        ids: &BTreeMap<Uuid, usize>,
        context: &RequestContext<'_>,
    ) {
        if count > 1 {
            let error = ApiError::invalid_request("Duplicate topic name.");
            return self.respond(Some(name), Uuid::ZERO, Err(error));
        }

        // Two forms of reserved names stand for a topic id. One erases an entry of the trash, and the other
        // deletes a live topic without the trash.
        if let Some(id) = trash::parse_name(name) {
            let purged = self.controller.purge_records(id, context.access);
            let result = purged.and_then(|records| self.add_records(records));
            return self.respond(Some(name), id.0, result);
        }
        if let Some(id) = trash::parse_bypass_name(name) {
            return self.resolve_bypass(id, context);
        }

        // The permission is checked first, so that the error does not reveal whether the topic exists.
        let denied = || Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED.into());
        if !context.access.may_describe(name) {
            return self.respond(Some(name), Uuid::ZERO, denied());
        }
        let Some(topic) = self.controller.latest.topics.by_name(name).cloned() else {
            return self.respond(Some(name), Uuid::ZERO, Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.into()));
        };
        if !context.access.may_delete(name) {
            return self.respond(Some(name), Uuid::ZERO, denied());
        }

        // A topic that the request has both by name and by id is not deleted.
        if ids.contains_key(&topic.id.0) {
            self.ids.remove(&topic.id);
            let error =
                ApiError::invalid_request("The provided topic name maps to an ID that was already supplied.");
            return self.respond(Some(name), topic.id.0, Err(error));
        }
        self.ids.insert(topic.id, Arc::clone(&topic.name));
    }

    fn resolve_bypass(&mut self, id: TopicId, context: &RequestContext<'_>) {
        let error = match self.controller.latest.topics.by_id(id) {
            None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Some(topic) if !context.access.may_delete(&topic.name) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Some(_) => {
                self.bypassing_ids.insert(id);
                return;
            }
        };
        self.respond(Some(&trash::bypass_name_of(id)), id.0, Err(error.into()));
    }

    fn delete(&mut self, context: &mut RequestContext<'_>) {
        for id in std::mem::take(&mut self.bypassing_ids) {
            let result = if self.ids.contains_key(&id) {
                Err(ApiError::invalid_request("The topic was already supplied by its name or its id."))
            } else {
                self.delete_one(id, Ok(self.controller.final_deletion_records(id)), context)
            };
            self.respond(Some(&trash::bypass_name_of(id)), id.0, result);
        }

        for (id, name) in std::mem::take(&mut self.ids) {
            let topic = self.controller.latest.topics.by_id(id).expect("the topic was resolved");
            let result = self.delete_one(id, self.controller.deletion_records(topic, context), context);
            self.respond(Some(&name), id.0, result);
        }
    }

    /// Adds the `records` that delete the topic `id`, if it may be deleted.
    fn delete_one(
        &mut self,
        id: TopicId,
        records: Result<Vec<MetadataRecord>, ApiError>,
        context: &mut RequestContext<'_>,
    ) -> Result<(), ApiError> {
        let topic = self.controller.latest.topics.by_id(id).expect("the topic was resolved");
        self.controller.check_deletable(&topic.name)?;
        let records = records?;
        context.quota.charge(topic.partitions.len()).map_err(quota_exceeded)?;
        self.add_records(records)
    }

    /// Adds the records of one deletion or purge to the batch.
    ///
    /// Errors: `THROTTLING_QUOTA_EXCEEDED` if the entries of the trash have filled the batch. Kafka's admin
    /// client then sends another request for the remaining topics.
    fn add_records(&mut self, records: Vec<MetadataRecord>) -> Result<(), ApiError> {
        let mut entry_values = Vec::new();
        for record in &records {
            if let MetadataRecord::Config(config) = record {
                entry_values.push(config.value.as_deref().unwrap_or_default());
            }
        }

        let is_full = self.records.len() >= DELETION_RECORDS_MAX || self.entry_bytes >= DELETION_BYTES_MAX;
        if is_full && !entry_values.is_empty() {
            return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED.into());
        }

        self.entry_bytes += entry_values.iter().map(|value| value.len()).sum::<usize>();
        self.records.extend(records);
        Ok(())
    }
}
