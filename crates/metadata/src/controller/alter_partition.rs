//! AlterPartition: a leader changes its ISR, or reports that it has recovered from an unclean election.
//!
//! Source: Kafka `ReplicationControlManager.alterPartition`, `validateAlterPartitionData`.

use std::collections::BTreeSet;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_partition_request::{
    AlterPartitionRequest, PartitionData as RequestedPartition,
};
use ottla_protocol::messages::alter_partition_response::{AlterPartitionResponse, PartitionData, TopicData};
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::{BrokerId, LeaderEpoch, TopicId};

use super::{Controller, Outcome, RequestContext};
use crate::image::{
    BrokerEpoch, LeaderRecoveryState, LogCondition, PartitionRegistration, TopicImage, merge_partition,
};

/// A member of the ISR that a leader proposes.
struct ProposedMember {
    id: BrokerId,
    /// The broker epoch that the leader knows for the member, or `BrokerEpoch::UNKNOWN`.
    epoch: BrokerEpoch,
}

impl Controller {
    /// Handles an AlterPartition request. Each partition succeeds or fails independently.
    #[must_use]
    pub fn alter_partition(
        &self,
        request: &AlterPartitionRequest,
        context: &RequestContext<'_>,
    ) -> Outcome<AlterPartitionResponse> {
        if let Err(code) = self.check_broker_epoch(request.broker_id, request.broker_epoch) {
            let response = AlterPartitionResponse { error_code: code.into(), ..Default::default() };
            return Outcome::unchanged(response);
        }

        let leader = BrokerId(request.broker_id);
        let mut records = Vec::new();
        let mut seen = BTreeSet::new();
        let topics = request.topics.iter().map(|topic_data| {
            let topic = self.latest.topics.by_id(TopicId(topic_data.topic_id));
            let partitions = topic_data.partitions.iter().map(|requested| {
                let altered = match topic {
                    // A second record would be based on a state that the first one has replaced.
                    Some(topic) if !seen.insert((topic.id, requested.partition_index)) => {
                        Err(ErrorCode::INVALID_REQUEST)
                    }
                    Some(topic) => {
                        self.alter_one_partition(leader, topic, requested, context.api_version, &mut records)
                    }
                    None => Err(ErrorCode::UNKNOWN_TOPIC_ID),
                };
                response_of(requested.partition_index, altered)
            });
            TopicData { topic_id: topic_data.topic_id, partitions: partitions.collect() }
        });
        let topics = topics.collect();
        Outcome::in_order(records, AlterPartitionResponse { topics, ..Default::default() })
    }

    /// Validates the change to one partition, adds its record to `records`, and returns the resulting state.
    fn alter_one_partition(
        &self,
        leader: BrokerId,
        topic: &TopicImage,
        requested: &RequestedPartition,
        api_version: i16,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<PartitionRegistration, ErrorCode> {
        let index = requested.partition_index;
        let partition = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let isr = proposed_isr(requested, api_version);
        let recovery = LeaderRecoveryState::from_value(requested.leader_recovery_state).unwrap_or_default();
        check_epochs(leader, partition, requested)?;
        self.check_isr(partition, &isr, recovery)?;

        let layers = self.layers();
        let min_isr = self.configured_min_isr(topic, &layers);
        let is_acceptable =
            |id: BrokerId| self.latest.cluster.is_active(id) && self.has_online_replica(partition, id);
        let mut change = self.partition_change(topic.id, index, partition, min_isr, &is_acceptable);
        if isr.is_empty() {
            // The leader becomes a candidate. An unclean election must wait for the reports.
            change.set_unclean_shutdown(leader, LogCondition::Intact);
        } else {
            change.set_election(self.automatic_election(topic, &layers));
        }
        change.set_isr(isr.into_iter().map(|member| member.id).collect());
        change.set_recovery_state(recovery);
        let Some(record) = change.build() else { return Ok(PartitionRegistration::clone(partition)) };

        // The builder keeps replicas and directories consistent, so the merge cannot fail.
        let after =
            merge_partition(topic.id, partition, &record).map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
        let leader_moves = record.leader != leader.0 && record.leader != super::leadership::NO_LEADER_CHANGE;
        records.push(record.into());

        // The new ISR may complete a reassignment that moves the leadership. This is the only error that
        // comes with a record.
        if leader_moves { Err(ErrorCode::NEW_LEADER_ELECTED) } else { Ok(after) }
    }

    /// Checks the ISR and the recovery state that a leader proposes.
    ///
    /// Errors: `INVALID_REQUEST` if they are not valid for the partition; `INELIGIBLE_REPLICA` if a member is
    /// not active, or has registered with another epoch.
    fn check_isr(
        &self,
        partition: &PartitionRegistration,
        isr: &[ProposedMember],
        recovery: LeaderRecoveryState,
    ) -> Result<(), ErrorCode> {
        // The last member of the ISR may leave if no follower can join it
        // (docs/design/recovery.md#corrupt-ranges).
        let can_lead =
            |id: BrokerId| self.latest.cluster.is_active(id) && self.has_online_replica(partition, id);
        let may_be_empty = || {
            self.latest.features.is_elr_enabled()
                && self.can_compare_logs(partition)
                && partition.has_standby(can_lead)
        };
        if isr.is_empty() && !may_be_empty() {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        for (index, member) in isr.iter().enumerate() {
            let is_duplicate = isr[..index].iter().any(|earlier| earlier.id == member.id);
            if !partition.replicas.contains(&member.id) || is_duplicate {
                return Err(ErrorCode::INVALID_REQUEST);
            }
        }

        // Unlike in Kafka, a leader may resign in favor of the rest of its ISR
        // (docs/design/limits.md#stalled-disks).
        let has_leader = isr.iter().any(|member| member.id == partition.leader);
        let can_take_over = |member: &ProposedMember| {
            partition.isr.contains(&member.id) && self.has_online_replica(partition, member.id)
        };
        let resigns = isr.len() + 1 == partition.isr.len() && isr.iter().all(can_take_over);
        if !has_leader && !resigns {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        // A recovering leader is alone in its ISR, and only an unclean election starts a recovery.
        let is_recovering = recovery == LeaderRecoveryState::Recovering;
        let was_recovered = partition.leader_recovery_state == LeaderRecoveryState::Recovered;
        if is_recovering && (isr.len() > 1 || was_recovered) {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        let is_eligible = |member: &ProposedMember| {
            self.latest.cluster.broker(member.id).is_some_and(|broker| {
                broker.is_active() && (member.epoch == BrokerEpoch::UNKNOWN || member.epoch == broker.epoch)
            })
        };
        if isr.iter().all(is_eligible) || has_bug(Bug::ForgetFence) {
            Ok(())
        } else {
            Err(ErrorCode::INELIGIBLE_REPLICA)
        }
    }

    /// Checks that a broker is registered with this epoch.
    ///
    /// Source: Kafka `ClusterControlManager.checkBrokerEpoch`.
    pub(super) fn check_broker_epoch(&self, id: i32, epoch: i64) -> Result<(), ErrorCode> {
        match self.latest.cluster.broker(BrokerId(id)) {
            Some(broker) if broker.epoch == BrokerEpoch(epoch) => Ok(()),
            _ => Err(ErrorCode::STALE_BROKER_EPOCH),
        }
    }
}

/// Returns the proposed ISR with broker epochs. Requests before version 3 carry no epochs.
fn proposed_isr(requested: &RequestedPartition, api_version: i16) -> Vec<ProposedMember> {
    if api_version < 3 {
        return requested
            .new_isr
            .iter()
            .map(|id| ProposedMember { id: BrokerId(*id), epoch: BrokerEpoch::UNKNOWN })
            .collect();
    }

    let members = requested.new_isr_with_epochs.iter();
    members
        .map(|member| ProposedMember {
            id: BrokerId(member.broker_id),
            epoch: BrokerEpoch(member.broker_epoch),
        })
        .collect()
}

/// Checks that the request comes from the partition's leader, and is based on the partition's current state.
fn check_epochs(
    leader: BrokerId,
    partition: &PartitionRegistration,
    requested: &RequestedPartition,
) -> Result<(), ErrorCode> {
    let requested_epoch = LeaderEpoch(requested.leader_epoch);
    // If the leader has newer epochs than this controller, this is no longer the active controller.
    if requested_epoch > partition.leader_epoch || requested.partition_epoch > partition.partition_epoch {
        return Err(ErrorCode::NOT_CONTROLLER);
    }

    if requested_epoch < partition.leader_epoch {
        return Err(ErrorCode::FENCED_LEADER_EPOCH);
    }
    if leader != partition.leader {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    if requested.partition_epoch < partition.partition_epoch {
        return Err(ErrorCode::INVALID_UPDATE_VERSION);
    }
    Ok(())
}

fn response_of(partition_index: i32, altered: Result<PartitionRegistration, ErrorCode>) -> PartitionData {
    match altered {
        Ok(partition) => PartitionData {
            partition_index,
            error_code: 0,
            leader_id: partition.leader.0,
            leader_epoch: partition.leader_epoch.0,
            isr: partition.isr.iter().map(|id| id.0).collect(),
            leader_recovery_state: partition.leader_recovery_state.value(),
            partition_epoch: partition.partition_epoch,
        },
        Err(code) => PartitionData { partition_index, error_code: code.into(), ..Default::default() },
    }
}
