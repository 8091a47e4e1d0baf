//! CreatePartitions. Source: Kafka `ReplicationControlManager.createPartitions`,
//! `ControllerApis.createPartitions`.

use std::collections::BTreeMap;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::messages::create_partitions_response::{
    CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::random::Random;
use ottla_protocol::types::BrokerId;

use super::topics::quota_exceeded;
use super::{Controller, Outcome, RequestContext, placement, policies};
use crate::api_error::ApiError;
use crate::config::queues;
use crate::image::{ConfigResource, ConfigResourceType, TopicImage};
use crate::policy::{Checker, Policies};
use crate::snapshot::partition_record;
use crate::topic_name;

const ORDER_IS_UNCHECKED: &str = "a share group may read it with per-key order, which is checked only if you \
                                  send the request to a broker";

impl Controller {
    /// Handles a CreatePartitions request. Each topic succeeds or fails independently, and all records form
    /// one batch.
    pub fn create_partitions(
        &self,
        request: &CreatePartitionsRequest,
        context: &mut RequestContext<'_>,
    ) -> Outcome<CreatePartitionsResponse> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for topic in &request.topics {
            *counts.entry(&topic.name).or_default() += 1;
        }

        let policies = Policies::of(&self.layers());
        let mut checker = policies.checker();
        let mut random = Random::new(context.seed);
        let mut records = Vec::new();
        let mut results = Vec::new();
        let mut respond = |name: &str, result: Result<(), ApiError>| {
            let error = result.err();
            let error_code = error.as_ref().map_or(0, |error| error.code.0);
            let error_message = error.and_then(|error| error.message);
            results.push(CreatePartitionsTopicResult { name: name.to_string(), error_code, error_message });
        };

        for (name, _) in counts.iter().filter(|(_, count)| **count > 1) {
            respond(name, Err(ApiError::invalid_request("Duplicate topic name.")));
        }
        for topic in request.topics.iter().filter(|topic| counts[topic.name.as_str()] == 1) {
            let result = if context.access.may_alter(&topic.name) {
                self.add_partitions(topic, records.len(), context, &mut random, &mut checker)
            } else {
                Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED.into())
            };
            match result {
                Ok(added) => {
                    records.extend(added);
                    respond(&topic.name, Ok(()));
                }
                Err(error) => respond(&topic.name, Err(error)),
            }
        }

        if request.validate_only {
            records.clear();
        }
        Outcome::atomic(records, CreatePartitionsResponse { throttle_time_ms: 0, results })
    }

    /// Returns the records that grow one topic. `earlier_records` is the number of records for the request's
    /// earlier topics, which count toward the same limit.
    fn add_partitions(
        &self,
        request: &CreatePartitionsTopic,
        earlier_records: usize,
        context: &mut RequestContext<'_>,
        random: &mut Random,
        checker: &mut Checker<'_>,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let topic = self.latest.topics.by_name(&request.name);
        let topic = topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;

        // Kafka allows this, and loses the groups and transactions whose ids hash to another partition
        // afterwards.
        if topic_name::is_internal(&request.name) {
            return Err(ApiError::invalid_request(format!(
                "The partition count of internal topic {} cannot be changed: it determines which partition stores \
                 the state of each group or transaction.",
                request.name
            )));
        }
        if request.name == topic_name::SCHEMAS || topic_name::is_node_owned(&request.name) {
            return Err(ApiError::invalid_request(format!(
                "The topic {} must have one partition.",
                request.name
            )));
        }
        if request.name == topic_name::REMOTE_LOG_METADATA {
            return Err(ApiError::invalid_request(format!(
                "The partition count of {} cannot be changed: it determines which partition stores the state of \
                 each remote segment.",
                request.name
            )));
        }
        self.check_mirror_growth(&request.name, context)?;

        let first = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let additional = additional_count(request, first)?;
        check_count(earlier_records + additional)?;

        let total = topic.partitions.len() + additional;
        topic_name::validate_partition_count(&request.name, total)
            .map_err(|reason| ApiError::new(ErrorCode::INVALID_PARTITIONS, reason))?;
        policies::check_growth(&request.name, total, context.access, checker)?;
        let used_permission = self.check_moved_keys(request, context)?;
        context.quota.charge(additional).map_err(quota_exceeded)?;

        let replica_lists = match &request.assignments {
            Some(assignments) => {
                let lists: Vec<&[i32]> =
                    assignments.iter().map(|assignment| assignment.broker_ids.as_slice()).collect();
                self.check_added_assignments(topic, &lists, additional)?;
                lists.into_iter().map(|list| list.iter().copied().map(BrokerId).collect()).collect()
            }
            None => {
                let factor = replication_factor(topic)?;
                let brokers = self.avoid_full_brokers(self.usable_brokers().collect(), factor);
                placement::place(brokers.into_iter(), additional, factor, random)
                    .map_err(|reason| ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, reason))?
            }
        };

        let is_manual = request.assignments.is_some();
        let mut records = Vec::with_capacity(additional);
        for (index, replicas) in (first..).zip(replica_lists) {
            let factor = replicas.len();
            let partition =
                self.new_partition(replicas).ok_or_else(|| no_active_replica(is_manual, index, factor))?;
            records.push(partition_record(topic.id, index, &partition).into());
        }

        // The balancer must not move replicas that the user has placed.
        if is_manual {
            let pinned = self.latest.configs.pinned_partitions(&topic.name);
            records.extend(self.pin(&topic.name, &pinned, [first..=request.count - 1]));
        }
        records.extend(used_permission);
        Ok(records)
    }

    /// Checks that no feature of the topic relies on the partition of a key, or that the topic has the
    /// permission to move keys. Returns the record that deletes a permission which the request uses up.
    ///
    /// The metadata does not show the topics of a group, so the broker checks per-key order before it
    /// forwards the request. If no broker has seen the request, any group with that order may read the topic.
    fn check_moved_keys(
        &self,
        request: &CreatePartitionsTopic,
        context: &RequestContext<'_>,
    ) -> Result<Option<MetadataRecord>, ApiError> {
        let CreatePartitionsTopic { name, count, .. } = request;
        let configs = self.latest.configs.get_or_empty(&ConfigResource::topic(name));

        let mut groups = self.latest.configs.groups();
        let is_order_unchecked = !context.is_forwarded && groups.any(|(_, group)| queues::is_ordered(group));
        let consequence =
            queues::consequence_of_moved_keys(&configs).or(is_order_unchecked.then_some(ORDER_IS_UNCHECKED));

        // The keys of a mirror topic have moved at its source already.
        if let Some(consequence) = consequence
            && !queues::may_move_keys(&configs, *count)
            && !self.latest.configs.mirror_topics().contains_key(name.as_str())
        {
            return Err(queues::moved_keys_refusal(name, *count, consequence));
        }

        if queues::moved_keys_limit(&configs).is_none_or(|limit| *count < limit) {
            return Ok(None);
        }
        let deletion = ConfigRecord {
            resource_type: ConfigResourceType::Topic.id(),
            resource_name: name.clone(),
            name: queues::MOVE_KEYS_UP_TO.to_owned(),
            value: None,
        };
        Ok(Some(deletion.into()))
    }

    fn check_added_assignments(
        &self,
        topic: &TopicImage,
        lists: &[&[i32]],
        additional: usize,
    ) -> Result<(), ApiError> {
        if lists.len() != additional {
            return Err(ApiError::new(
                ErrorCode::INVALID_REPLICA_ASSIGNMENT,
                format!(
                    "Attempted to add {additional} additional partition(s), but only {} assignment(s) were specified.",
                    lists.len()
                ),
            ));
        }

        let factor = usize::try_from(replication_factor(topic)?).unwrap_or(0);
        for list in lists {
            self.check_manual_assignment(list, Some(factor))?;
            self.check_cordons(list, &[])?;
        }
        Ok(())
    }
}

fn additional_count(request: &CreatePartitionsTopic, current: i32) -> Result<usize, ApiError> {
    let invalid = |reason: String| Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, reason));
    let name = &request.name;
    let count = request.count;
    if count == current {
        return invalid(format!("Topic already has {current} partition(s)."));
    }
    if count < current {
        return invalid(format!(
            "The topic {name} currently has {current} partition(s); {count} would not be an increase."
        ));
    }
    Ok(usize::try_from(count - current).unwrap_or(0))
}

/// Enforces the limit on the number of records for one request.
fn check_count(records: usize) -> Result<(), ApiError> {
    if records > super::RECORDS_PER_REQUEST_MAX {
        let reason = "Excessively large number of partitions per request.";
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, reason));
    }
    Ok(())
}

/// Returns the replication factor that the topic's first partition has after any reassignment. Kafka also
/// counts the replicas that are being removed.
fn replication_factor(topic: &TopicImage) -> Result<i16, ApiError> {
    let first = topic.partitions.values().next().ok_or_else(|| {
        let reason = format!("Invalid state: topic {} appears to have no partitions.", topic.name);
        ApiError::new(ErrorCode::UNKNOWN_SERVER_ERROR, reason)
    })?;
    let remaining = first.replicas.iter().filter(|id| !first.removing_replicas.contains(id));
    Ok(i16::try_from(remaining.count()).unwrap_or(i16::MAX))
}

fn no_active_replica(is_manual: bool, index: i32, factor: usize) -> ApiError {
    if is_manual {
        return ApiError::new(
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            format!(
                "All brokers specified in the manual partition assignment for partition {index} are fenced or in \
                 controlled shutdown."
            ),
        );
    }
    ApiError::new(
        ErrorCode::INVALID_REPLICATION_FACTOR,
        format!(
            "Unable to replicate the partition {factor} time(s): All brokers are currently fenced or in controlled \
             shutdown."
        ),
    )
}
