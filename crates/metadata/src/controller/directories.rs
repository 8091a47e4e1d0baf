//! AssignReplicasToDirs: a broker reports the log directory of each of its replicas (KIP-858).
//!
//! Source: Kafka `ReplicationControlManager.handleAssignReplicasToDirs`.

use std::collections::BTreeSet;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::assign_replicas_to_dirs_request::{self, AssignReplicasToDirsRequest};
use ottla_protocol::messages::assign_replicas_to_dirs_response::{
    AssignReplicasToDirsResponse, DirectoryData, PartitionData, TopicData,
};
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::types::{BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionId, TopicId};

use super::leadership::BrokerTransition;
use super::{Controller, Outcome};
use crate::image::{LogCondition, LogReport};

impl Controller {
    /// Handles an AssignReplicasToDirs request. A replica that is assigned to an offline directory leaves the
    /// ISR and loses its leadership.
    #[must_use]
    pub fn assign_replicas_to_dirs(
        &self,
        request: &AssignReplicasToDirsRequest,
    ) -> Outcome<AssignReplicasToDirsResponse> {
        let reject = |code: ErrorCode| {
            let error_code = code.into();
            Outcome::unchanged(AssignReplicasToDirsResponse { error_code, ..Default::default() })
        };
        if !self.metadata_version().is_directory_assignment_supported() {
            return reject(ErrorCode::UNSUPPORTED_VERSION);
        }
        if let Err(code) = self.check_broker_epoch(request.broker_id, request.broker_epoch) {
            return reject(code);
        }

        let id = BrokerId(request.broker_id);
        let mut records = Vec::new();
        let mut offline = BTreeSet::new();
        let mut seen = BTreeSet::new();
        let mut directories = Vec::new();
        for requested in &request.directories {
            let directory = DirectoryId(requested.id);
            let is_online =
                self.latest.cluster.broker(id).is_some_and(|broker| broker.has_online_dir(directory));

            let mut topics = Vec::new();
            for topic in &requested.topics {
                let mut partitions = Vec::new();
                for listed in &topic.partitions {
                    let partition_index = listed.partition_index;
                    let partition =
                        PartitionId { topic_id: TopicId(topic.topic_id), partition: partition_index };

                    // A second record would be based on a state that the first one has replaced.
                    let is_report = listed.ottla_end_offset >= 0;
                    let assigned = if !seen.insert(partition) {
                        Err(ErrorCode::INVALID_REQUEST)
                    } else if is_report {
                        Ok(self.report_log(id, partition, listed))
                    } else {
                        self.assign_replica(id, directory, partition)
                    };

                    let error_code = assigned.as_ref().err().map_or(0, |code| code.0);
                    if let Ok(record) = assigned {
                        records.extend(record);
                        if !is_online && !is_report {
                            offline.insert(partition);
                        }
                    }
                    partitions.push(PartitionData { partition_index, error_code });
                }
                topics.push(TopicData { topic_id: topic.topic_id, partitions });
            }
            directories.push(DirectoryData { id: requested.id, topics });
        }

        // The replicas in offline directories leave the ISR and give up their leaderships. These records too
        // are computed from the state before the request. They do not undo the assignments, because a record
        // has only the fields that it changes, and these change no directory. That state has the old
        // directories, so the transition names the broker as removed.
        if !offline.is_empty() {
            let transition = BrokerTransition { removed: Some(id), ..Default::default() };
            records
                .extend(self.leader_and_isr_updates(transition, |partition, _| offline.contains(&partition)));
        }
        Outcome::in_order(records, AssignReplicasToDirsResponse { directories, ..Default::default() })
    }

    /// Returns the record that stores the report of a log, and elects a leader if the reports allow that.
    /// Returns `None` if the partition does not wait for this report.
    fn report_log(
        &self,
        id: BrokerId,
        partition_id: PartitionId,
        entry: &assign_replicas_to_dirs_request::PartitionData,
    ) -> Option<MetadataRecord> {
        let topic = self.latest.topics.by_id(partition_id.topic_id)?;
        let partition = topic.partition(partition_id.partition)?;

        // The log may have changed under a leader that came and went after the report was sent.
        if !partition.awaits_report_of(id) || partition.leader_epoch.0 != entry.ottla_leader_epoch {
            return None;
        }

        let report = LogReport {
            last_epoch: LeaderEpoch(entry.ottla_last_epoch),
            end_offset: Offset(entry.ottla_end_offset),
            high_watermark: Offset(entry.ottla_high_watermark),
            has_holes: entry.ottla_has_holes,
        };
        let min_isr = self.configured_min_isr(topic, &self.layers());
        let can_lead =
            |id: BrokerId| self.latest.cluster.is_active(id) && self.has_online_replica(partition, id);

        let mut change =
            self.partition_change(topic.id, partition_id.partition, partition, min_isr, &can_lead);
        change.set_report(id, LogCondition::from_value(entry.ottla_condition), report);
        change.build().map(MetadataRecord::from)
    }

    /// Returns the record that assigns the replica to `directory`, or `None` if nothing changes.
    fn assign_replica(
        &self,
        id: BrokerId,
        directory: DirectoryId,
        partition_id: PartitionId,
    ) -> Result<Option<MetadataRecord>, ErrorCode> {
        let topic = self.latest.topics.by_id(partition_id.topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        let index = partition_id.partition;
        let partition = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let replica_index = partition.replicas.iter().position(|replica| *replica == id);
        let replica_index = replica_index.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;

        let min_isr = self.configured_min_isr(topic, &self.layers());
        let is_lost = partition.directory(id) == Some(DirectoryId::LOST) && partition.replicas.len() > 1;
        let is_dir_online =
            self.latest.cluster.broker(id).is_some_and(|broker| broker.has_online_dir(directory));

        // A broker withdraws a replica's assignment if the log is missing or fails to open
        // (docs/design/durability.md#log-check). The replica then leaves the ISR and ELR if another
        // replica is electable or a candidate. The last one stays, so that the partition can get a leader.
        let is_withdrawn = directory == DirectoryId::UNASSIGNED && partition.directory(id) != Some(directory);
        let successor = if is_withdrawn { partition.successor_of(id) } else { None };

        // The image has the replica's old directory, so the new one must be considered here.
        let has_replica = |candidate: BrokerId| {
            if candidate != id {
                return self.has_online_replica(partition, candidate);
            }
            if successor.is_some() {
                return false;
            }
            (is_dir_online && !is_lost) || self.has_online_replica(partition, id)
        };
        let is_acceptable = |other: BrokerId| self.latest.cluster.is_active(other) && has_replica(other);

        let mut change = self.partition_change(topic.id, index, partition, min_isr, &is_acceptable);
        change.set_directory(replica_index, directory);

        if is_lost && !partition.has_leader() {
            // The new directory erases the only record of the loss. An unclean election takes the first live
            // replica, so this one moves to the end, or it would truncate the others
            // (docs/design/membership.md#controller).
            let others = partition.replicas.iter().copied().filter(|replica| *replica != id);
            change.set_replicas(others.chain([id]).collect(), |_| directory);
            change.set_directory(partition.replicas.len() - 1, directory);
        }

        if is_lost {
            // The broker has reported the log as lost, so the replica restarts empty and is no longer
            // electable. A sole replica is exempt, because no other copy exists.
            change.set_unclean_shutdown(id, LogCondition::Lost);
        }

        if successor.is_some() {
            change.set_isr(partition.isr.iter().copied().filter(|member| *member != id).collect());
            change.set_unclean_shutdown(id, if is_lost { LogCondition::Lost } else { LogCondition::Unknown });
        }

        let Some(mut record) = change.build() else { return Ok(None) };

        // The last known leader can be elected even if it is in neither the ISR nor the ELR, so a replica
        // that is withdrawn or lost must not be the last known leader.
        if let Some(successor) = successor {
            let becomes_last_known = record.last_known_elr.as_ref().is_some_and(|ids| ids.contains(&id.0));
            let stays_last_known = record.last_known_elr.is_none() && partition.last_known_elr.contains(&id);
            if becomes_last_known || stays_last_known {
                record.last_known_elr = Some(vec![successor.0]);
            }
        }
        if is_lost && partition.last_known_elr.contains(&id) {
            record.last_known_elr = Some(Vec::new());
        }
        Ok(Some(record.into()))
    }
}
