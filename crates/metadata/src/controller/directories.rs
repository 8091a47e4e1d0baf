//! AssignReplicasToDirs: a broker reports the log directory of each of its replicas (KIP-858).
//!
//! Source: Kafka `ReplicationControlManager.handleAssignReplicasToDirs`.

use std::collections::BTreeSet;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::assign_replicas_to_dirs_request::AssignReplicasToDirsRequest;
use ottla_protocol::messages::assign_replicas_to_dirs_response::{
    AssignReplicasToDirsResponse, DirectoryData, PartitionData, TopicData,
};
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::types::{BrokerId, DirectoryId, PartitionId, TopicId};

use super::leadership::BrokerTransition;
use super::{Controller, Outcome};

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
        let directories = request.directories.iter().map(|requested| {
            let directory = DirectoryId(requested.id);
            let is_online =
                self.latest.cluster.broker(id).is_some_and(|broker| broker.has_online_dir(directory));
            let topics = requested.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| {
                    let partition = PartitionId {
                        topic_id: TopicId(topic.topic_id),
                        partition: partition.partition_index,
                    };
                    // A second record would be based on a state that the first one has replaced.
                    let assigned = if seen.insert(partition) {
                        self.assign_replica(id, directory, partition)
                    } else {
                        Err(ErrorCode::INVALID_REQUEST)
                    };
                    let error_code = assigned.as_ref().err().map_or(0, |code| code.0);
                    if !is_online && assigned.is_ok() {
                        offline.insert(partition);
                    }
                    records.extend(assigned.ok().flatten());
                    PartitionData { partition_index: partition.partition, error_code }
                });
                TopicData { topic_id: topic.topic_id, partitions: partitions.collect() }
            });
            DirectoryData { id: requested.id, topics: topics.collect() }
        });
        let directories = directories.collect();
        if !offline.is_empty() {
            let transition = BrokerTransition { removed: Some(id), ..Default::default() };
            records.extend(self.leader_and_isr_updates(transition, |id, _| offline.contains(&id)));
        }
        Outcome::in_order(records, AssignReplicasToDirsResponse { directories, ..Default::default() })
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
        // A broker withdraws a replica's assignment if its log may be incomplete (docs/decisions/0019). The
        // replica then leaves the ISR and ELR if another replica is electable. The last electable replica
        // stays, so that the partition can get a leader.
        let is_withdrawn = directory == DirectoryId::UNASSIGNED && partition.directory(id) != Some(directory);
        let successor = partition.other_electable_replica(id).filter(|_| is_withdrawn);
        let has_replica = |other: BrokerId| match other == id {
            true if successor.is_some() => false,
            true => (is_dir_online && !is_lost) || self.has_online_replica(partition, id),
            false => self.has_online_replica(partition, other),
        };
        let is_acceptable = |other: BrokerId| self.latest.cluster.is_active(other) && has_replica(other);
        let mut change = self.partition_change(topic.id, index, partition, min_isr, &is_acceptable);
        change.set_directory(replica_index, directory);
        if is_lost && !partition.has_leader() {
            // The new directory erases the only record of the loss. An unclean election takes the first live
            // replica, so this one moves to the end, or it would truncate the others (docs/decisions/0021).
            let others = partition.replicas.iter().copied().filter(|replica| *replica != id);
            change.set_replicas(others.chain([id]).collect(), |_| directory);
            change.set_directory(partition.replicas.len() - 1, directory);
        }
        if is_lost {
            // The broker has reported the log as lost, so the replica restarts empty and is no longer
            // electable. A sole replica is exempt, because no other copy exists.
            change.set_unclean_shutdown(id);
        }
        if successor.is_some() {
            change.set_isr(partition.isr.iter().copied().filter(|member| *member != id).collect());
            change.set_unclean_shutdown(id);
        }
        let mut record = change.build();
        if let Some((record, successor)) = record.as_mut().zip(successor) {
            let becomes_last_known = record.last_known_elr.as_ref().is_some_and(|ids| ids.contains(&id.0));
            let stays_last_known = record.last_known_elr.is_none() && partition.last_known_elr.contains(&id);
            if becomes_last_known || stays_last_known {
                record.last_known_elr = Some(vec![successor.0]);
            }
        }
        if let Some(record) = record.as_mut().filter(|_| is_lost && partition.last_known_elr.contains(&id)) {
            record.last_known_elr = Some(Vec::new());
        }
        Ok(record.map(MetadataRecord::from))
    }
}
