//! AlterPartitionReassignments and ListPartitionReassignments (KIP-455).
//!
//! A reassignment first adds all new replicas. It completes as part of whichever partition change brings them
//! into the ISR; see the `leadership` module.
//!
//! Source: Kafka `ReplicationControlManager.alterPartitionReassignments`, `PartitionReassignmentReplicas`,
//! `PartitionReassignmentRevert`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition,
};
use ottla_protocol::messages::alter_partition_reassignments_response::{
    AlterPartitionReassignmentsResponse, ReassignablePartitionResponse, ReassignableTopicResponse,
};
use ottla_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use ottla_protocol::messages::list_partition_reassignments_response::{
    ListPartitionReassignmentsResponse, OngoingPartitionReassignment, OngoingTopicReassignment,
};
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::types::BrokerId;

use super::leadership::Election;
use super::{Controller, Outcome, policies};
use crate::api_error::{ApiError, code_and_message};
use crate::image::{PartitionRegistration, TopicImage, TopicsImage};
use crate::policy::{Checker, Policies};

impl Controller {
    /// Handles an AlterPartitionReassignments request. Each partition succeeds or fails independently. Unless
    /// the request comes from a planner, it pins its partitions.
    #[must_use]
    pub fn alter_partition_reassignments(
        &self,
        request: &AlterPartitionReassignmentsRequest,
    ) -> Outcome<AlterPartitionReassignmentsResponse> {
        let allow_replication_factor_change = request.allow_replication_factor_change;
        let policies = Policies::of(&self.layers());
        let mut checker = policies.checker();

        let mut records = Vec::new();
        let mut changed = BTreeSet::new();
        let mut to_pin = BTreeMap::<_, Vec<_>>::new();
        let mut responses = Vec::new();
        for topic in &request.topics {
            let mut partitions = Vec::new();
            for requested in &topic.partitions {
                let record =
                    self.reassign(&topic.name, requested, allow_replication_factor_change, &mut checker);
                let index = requested.partition_index;
                let key = (topic.name.as_str(), index);
                let result = match record {
                    // The second record would be based on a state that the first one has replaced.
                    _ if changed.contains(&key) => Err(ApiError::invalid_request("Duplicate partition.")),
                    Ok(Some(record)) => {
                        changed.insert(key);
                        records.push(record);
                        Ok(())
                    }
                    Ok(None) => Ok(()),
                    Err(error) => Err(error),
                };

                if result.is_ok() && requested.replicas.is_some() && !request.ottla_is_planned {
                    to_pin.entry(topic.name.as_str()).or_default().push(index..=index);
                }

                let (error_code, error_message) = code_and_message(&result);
                partitions.push(ReassignablePartitionResponse {
                    partition_index: index,
                    error_code,
                    error_message,
                });
            }
            responses.push(ReassignableTopicResponse { name: topic.name.clone(), partitions });
        }

        // The pins precede the reassignments, because a broker throttles a new replica unless its partition
        // is pinned.
        let pin = |(topic, indexes)| self.pin(topic, &self.latest.configs.pinned_partitions(topic), indexes);
        records.splice(..0, to_pin.into_iter().filter_map(pin));

        let response = AlterPartitionReassignmentsResponse {
            allow_replication_factor_change,
            responses,
            ..Default::default()
        };
        Outcome::atomic(records, response)
    }

    /// Starts, replaces or cancels the reassignment of one partition. Returns `None` if nothing changes.
    fn reassign(
        &self,
        name: &str,
        requested: &ReassignablePartition,
        allow_replication_factor_change: bool,
        checker: &mut Checker<'_>,
    ) -> Result<Option<MetadataRecord>, ApiError> {
        let index = requested.partition_index;
        let unknown = |reason: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, reason);
        let topic = self
            .latest
            .topics
            .by_name(name)
            .ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
        let partition = topic
            .partition(index)
            .ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;

        // The balancer sends the partition epoch on which it has based its decision. It may have been paused
        // or replaced since then, so its request applies only if the partition is unchanged and not pinned.
        let epoch = requested.ottla_partition_epoch;
        let is_conditional = epoch >= 0;
        if is_conditional
            && (epoch != partition.partition_epoch
                || self.latest.configs.pinned_partitions(name).contains(index))
        {
            return Err(ErrorCode::INVALID_UPDATE_VERSION.into());
        }

        match requested.replicas.as_deref() {
            None => self.cancel_reassignment(topic, index, partition),
            Some(target) => {
                self.check_manual_assignment(target, None)?;

                // A drain may have cordoned a broker since the balancer has decided.
                match self.check_cordons(target, &partition.replicas) {
                    Err(_) if is_conditional => return Err(ErrorCode::INVALID_UPDATE_VERSION.into()),
                    checked => checked?,
                }

                if !allow_replication_factor_change {
                    check_replication_factor(partition, target.len())?;
                }
                policies::check_reassignment(name, partition, target.len(), checker)?;
                Ok(self.change_reassignment(topic, index, partition, target))
            }
        }
    }

    /// Returns the record that starts a reassignment to the replicas `target` and replaces any ongoing one,
    /// or `None` if nothing changes.
    ///
    /// For example, a reassignment from `[1, 2, 3]` to `[2, 3, 4]` sets the replicas `[2, 3, 4, 1]`, of which
    /// 4 is adding and 1 is removing.
    pub(super) fn change_reassignment(
        &self,
        topic: &TopicImage,
        index: i32,
        partition: &PartitionRegistration,
        target: &[i32],
    ) -> Option<MetadataRecord> {
        let target: Vec<BrokerId> = target.iter().copied().map(BrokerId).collect();
        let without = |ids: &[BrokerId], others: &[BrokerId]| {
            let mut left: Vec<_> = ids.iter().copied().filter(|id| !others.contains(id)).collect();
            left.sort_unstable();
            left
        };

        let mut removing = without(&partition.replicas, &target);
        // An adding replica that is no longer in the target is dropped immediately, unless it is in the ISR
        // or ELR: otherwise it has no data that must be kept until the new replicas catch up.
        let is_complete = |id: &BrokerId| partition.isr.contains(id) || partition.elr.contains(id);
        removing.retain(|id| !partition.adding_replicas.contains(id) || is_complete(id));

        let mut adding = without(&target, &partition.replicas);
        // Replicas that the previous reassignment was still adding remain adding replicas.
        adding.extend(partition.adding_replicas.iter().copied().filter(|id| target.contains(id)));
        adding.sort_unstable();

        let replicas: Vec<_> = target.into_iter().chain(removing.iter().copied()).collect();
        let min_isr = self.configured_min_isr(topic, &self.layers());
        let is_acceptable =
            |id: BrokerId| self.latest.cluster.is_active(id) && self.has_online_replica(partition, id);
        let mut change = self.partition_change(topic.id, index, partition, min_isr, &is_acceptable);
        change.set_replicas(replicas, |id| self.default_directory(id));

        // Set both lists even if they are empty, to overwrite those of a replaced reassignment. Apache Kafka
        // keeps the old lists in that case, so a reassignment that is reverted by naming the original
        // replicas never completes. It also forgets replicas that are still being added, and may remove the
        // original ones too early.
        change.set_removing(removing);
        change.set_adding(adding);
        change.build().map(MetadataRecord::from)
    }

    fn cancel_reassignment(
        &self,
        topic: &TopicImage,
        index: i32,
        partition: &PartitionRegistration,
    ) -> Result<Option<MetadataRecord>, ApiError> {
        if !partition.is_reassigning() {
            return Err(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS.into());
        }

        let layers = self.layers();
        let election = self.automatic_election(topic, &layers);
        let without_adding = |ids: &[BrokerId]| -> Vec<BrokerId> {
            ids.iter().copied().filter(|id| !partition.adding_replicas.contains(id)).collect()
        };
        let replicas = without_adding(&partition.replicas);
        let mut isr = without_adding(&partition.isr);

        if isr.is_empty() {
            // Only adding replicas are in sync, so reverting may lose records.
            let reject = |reason: String| Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, reason));
            let Some(first) = replicas.first() else {
                return reject("Invalid replica assignment: addingReplicas contains all replicas.".into());
            };
            if election != Election::Unclean {
                return reject(format!(
                    "Unable to revert partition assignment for {}:{index} because it would require an unclean leader \
                     election.",
                    topic.name
                ));
            }
            isr.push(*first);
        }

        let min_isr = self.configured_min_isr(topic, &layers);
        let isr_size_min = self.enforced_min_isr(min_isr, partition).min(replicas.len());
        if isr.len() < isr_size_min && election != Election::Unclean {
            // The adding replicas may hold acknowledged records that too few original replicas have. Remove
            // them only once the original replicas have caught up.
            let original: Vec<i32> = replicas.iter().map(|id| id.0).collect();
            return Ok(self.change_reassignment(topic, index, partition, &original));
        }

        let is_acceptable =
            |id: BrokerId| self.latest.cluster.is_active(id) && self.has_online_replica(partition, id);
        let mut change = self.partition_change(topic.id, index, partition, min_isr, &is_acceptable);
        change.set_election(election);
        change.set_isr(isr);
        change.set_replicas(replicas, |id| self.default_directory(id));
        change.set_removing(Vec::new());
        change.set_adding(Vec::new());
        Ok(change.build().map(MetadataRecord::from))
    }
}

/// Checks that the target has as many replicas as the partition will have after any ongoing reassignment.
fn check_replication_factor(partition: &PartitionRegistration, target: usize) -> Result<(), ApiError> {
    let remaining = partition.target_replica_count();
    if remaining == target {
        return Ok(());
    }
    let reason = format!("The replication factor is changed from {remaining} to {target}");
    Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, reason))
}

/// Handles a ListPartitionReassignments request from an image.
#[must_use]
pub fn list_partition_reassignments(
    topics: &TopicsImage,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let ongoing = |topic: &TopicImage, requested: Option<&[i32]>| {
        let is_requested = |index: &i32| requested.is_none_or(|indexes| indexes.contains(index));
        let reassigning = topic
            .partitions
            .iter()
            .filter(|(index, partition)| partition.is_reassigning() && is_requested(index));
        let partitions: Vec<_> =
            reassigning.map(|(index, partition)| ongoing_partition(*index, partition)).collect();
        if partitions.is_empty() {
            return None;
        }
        Some(OngoingTopicReassignment { name: topic.name.to_string(), partitions })
    };

    let topics: Vec<_> = match &request.topics {
        None => topics.iter().filter_map(|topic| ongoing(topic, None)).collect(),
        Some(requested) => requested
            .iter()
            .filter_map(|requested| {
                ongoing(topics.by_name(&requested.name)?, Some(&requested.partition_indexes))
            })
            .collect(),
    };
    ListPartitionReassignmentsResponse { topics, error_message: None, ..Default::default() }
}

fn ongoing_partition(
    partition_index: i32,
    partition: &PartitionRegistration,
) -> OngoingPartitionReassignment {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect();
    OngoingPartitionReassignment {
        partition_index,
        replicas: ids(&partition.replicas),
        adding_replicas: ids(&partition.adding_replicas),
        removing_replicas: ids(&partition.removing_replicas),
    }
}
