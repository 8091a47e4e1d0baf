//! Replay of one record into an image. This is the only writer of image state, at startup and at run time, in
//! both brokers and controllers.
//!
//! Source: Kafka `MetadataDelta` and the deltas of its parts, `PartitionRegistration.merge`.

mod security;

use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::broker_registration_change_record::BrokerRegistrationChangeRecord;
use ottla_protocol::messages::client_quota_record::ClientQuotaRecord;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::feature_level_record::FeatureLevelRecord;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::messages::partition_record::PartitionRecord;
use ottla_protocol::messages::register_broker_record::RegisterBrokerRecord;
use ottla_protocol::messages::register_controller_record::RegisterControllerRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::types::{BrokerId, DirectoryId, LeaderEpoch, ProducerId, TopicId, Uuid};

use super::candidates::Candidates;
use super::{
    BrokerEpoch, BrokerRegistration, ClientQuotaEntity, ConfigResource, ConfigResourceType,
    ControllerRegistration, Endpoint, LeaderRecoveryState, MetadataImage, PartitionRegistration,
    SecurityProtocol, TopicImage, UnbrokenSince,
};
use crate::delta::MetadataChanges;
use crate::features::{KRAFT_VERSION, METADATA_VERSION, MetadataVersion, VersionRange};

/// A record that is inconsistent with the preceding state. Neither Ottla nor a supported Kafka version writes
/// such a log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// An unknown level of `metadata.version`: a newer release wrote the log.
    #[error("unknown metadata.version level {0}: the log was written by a newer release")]
    UnknownMetadataVersion(i16),
    /// A record refers to an unknown topic id.
    #[error("unknown topic id {0}")]
    UnknownTopic(TopicId),
    /// A record refers to an unknown topic name.
    #[error("unknown topic `{0}`")]
    UnknownTopicName(String),
    /// A record changes an unknown partition.
    #[error("unknown partition {1} of topic id {0}")]
    UnknownPartition(TopicId, i32),
    /// A record changes a broker that is not registered with this epoch.
    #[error("broker {0} is not registered with epoch {1}")]
    UnknownBroker(BrokerId, BrokerEpoch),
    /// A field has an invalid value.
    #[error("invalid {field} {value} in {record}")]
    InvalidField {
        /// Name of the record.
        record: &'static str,
        /// Name of the field.
        field: &'static str,
        /// The value.
        value: i64,
    },
    /// The number of directories differs from the number of replicas.
    #[error("a partition of the topic with id {0} has {1} replicas and {2} directories")]
    DirectoryCount(TopicId, usize, usize),
}

impl MetadataImage {
    /// Applies a record and adds what it changed to `changes`. Transaction markers are ignored; the caller
    /// handles them.
    ///
    /// Errors: the record is inconsistent with the image. The image is unchanged in that case.
    pub(crate) fn replay(
        &mut self,
        record: &MetadataRecord,
        changes: &mut MetadataChanges,
    ) -> Result<(), ReplayError> {
        match record {
            MetadataRecord::RegisterBroker(record) => self.register_broker(record, changes),
            MetadataRecord::UnregisterBroker(record) => {
                self.cluster.brokers.remove(&BrokerId(record.broker_id));
                changes.brokers.insert(BrokerId(record.broker_id));
            }
            MetadataRecord::BrokerRegistrationChange(record) => self.change_broker(record, changes)?,
            MetadataRecord::FenceBroker(record) => {
                self.fence_broker(record.id, record.epoch, true, changes)?
            }
            MetadataRecord::UnfenceBroker(record) => {
                self.fence_broker(record.id, record.epoch, false, changes)?
            }
            MetadataRecord::RegisterController(record) => self.register_controller(record, changes),
            MetadataRecord::UnregisterController(record) => {
                self.cluster.controllers.remove(&BrokerId(record.controller_id));
                changes.controllers.insert(BrokerId(record.controller_id));
            }
            MetadataRecord::Topic(record) => self.create_topic(record, changes),
            MetadataRecord::RemoveTopic(record) => self.remove_topic(TopicId(record.topic_id), changes)?,
            MetadataRecord::Partition(record) => self.put_partition(record, changes)?,
            MetadataRecord::PartitionChange(record) => self.change_partition(record, changes)?,
            MetadataRecord::ClearElr(record) => self.clear_elr(&record.topic_name, changes)?,
            MetadataRecord::Config(record) => self.set_config(record, changes)?,
            MetadataRecord::ClientQuota(record) => self.set_quota(record, changes),
            MetadataRecord::ProducerIds(record) => {
                self.producer_ids.next_producer_id = Some(ProducerId(record.next_producer_id));
                changes.producer_ids = true;
            }
            MetadataRecord::FeatureLevel(record) => self.set_feature(record, changes)?,
            MetadataRecord::AccessControlEntry(_)
            | MetadataRecord::RemoveAccessControlEntry(_)
            | MetadataRecord::UserScramCredential(_)
            | MetadataRecord::RemoveUserScramCredential(_)
            | MetadataRecord::DelegationToken(_)
            | MetadataRecord::RemoveDelegationToken(_) => self.change_security(record, changes),
            MetadataRecord::NoOp(_)
            | MetadataRecord::ZkMigrationState(_)
            | MetadataRecord::BeginTransaction(_)
            | MetadataRecord::EndTransaction(_)
            | MetadataRecord::AbortTransaction(_) => {}
        }
        Ok(())
    }

    fn register_broker(&mut self, record: &RegisterBrokerRecord, changes: &mut MetadataChanges) {
        let broker = BrokerRegistration {
            id: BrokerId(record.broker_id),
            epoch: BrokerEpoch(record.broker_epoch),
            incarnation_id: record.incarnation_id,
            endpoints: record
                .end_points
                .iter()
                .map(|endpoint| Endpoint {
                    listener: endpoint.name.clone(),
                    host: endpoint.host.clone(),
                    port: endpoint.port,
                    security_protocol: SecurityProtocol(endpoint.security_protocol),
                })
                .collect(),
            features: record
                .features
                .iter()
                .map(|feature| {
                    let min = feature.min_supported_version;
                    let max = feature.max_supported_version;
                    (feature.name.clone(), VersionRange { min, max })
                })
                .collect_map(),
            rack: record.rack.as_deref().map(Arc::from),
            fenced: record.fenced,
            in_controlled_shutdown: record.in_controlled_shutdown,
            is_migrating_zk_broker: record.is_migrating_zk_broker,
            log_dirs: directories(&record.log_dirs),
            cordoned_log_dirs: record.cordoned_log_dirs.as_deref().map(directories),
        };
        self.put_broker(broker, changes);
    }

    fn change_broker(
        &mut self,
        record: &BrokerRegistrationChangeRecord,
        changes: &mut MetadataChanges,
    ) -> Result<(), ReplayError> {
        let invalid = |field, value: i8| ReplayError::InvalidField {
            record: "BrokerRegistrationChangeRecord",
            field,
            value: value.into(),
        };

        let mut broker = self.broker_with_epoch(record.broker_id, record.broker_epoch)?;
        match record.fenced {
            0 => {}
            1 => broker.fenced = true,
            -1 => broker.fenced = false,
            other => return Err(invalid("fenced", other)),
        }
        match record.in_controlled_shutdown {
            0 => {}
            1 => broker.in_controlled_shutdown = true,
            other => return Err(invalid("inControlledShutdown", other)),
        }

        if !record.log_dirs.is_empty() {
            broker.log_dirs = directories(&record.log_dirs);
        }
        if let Some(cordoned) = &record.cordoned_log_dirs {
            broker.cordoned_log_dirs = Some(directories(cordoned));
        }

        self.put_broker(broker, changes);
        Ok(())
    }

    fn fence_broker(
        &mut self,
        id: i32,
        epoch: i64,
        fenced: bool,
        changes: &mut MetadataChanges,
    ) -> Result<(), ReplayError> {
        let broker = BrokerRegistration { fenced, ..self.broker_with_epoch(id, epoch)? };
        self.put_broker(broker, changes);
        Ok(())
    }

    fn broker_with_epoch(&self, id: i32, epoch: i64) -> Result<BrokerRegistration, ReplayError> {
        let id = BrokerId(id);
        let epoch = BrokerEpoch(epoch);
        let broker = self.cluster.broker(id).filter(|broker| broker.epoch == epoch);
        broker.map(|broker| BrokerRegistration::clone(broker)).ok_or(ReplayError::UnknownBroker(id, epoch))
    }

    fn put_broker(&mut self, broker: BrokerRegistration, changes: &mut MetadataChanges) {
        changes.brokers.insert(broker.id);
        self.cluster.brokers.insert(broker.id, Arc::new(broker));
    }

    fn register_controller(&mut self, record: &RegisterControllerRecord, changes: &mut MetadataChanges) {
        let controller = ControllerRegistration {
            id: BrokerId(record.controller_id),
            incarnation_id: record.incarnation_id,
            zk_migration_ready: record.zk_migration_ready,
            endpoints: record
                .end_points
                .iter()
                .map(|endpoint| Endpoint {
                    listener: endpoint.name.clone(),
                    host: endpoint.host.clone(),
                    port: endpoint.port,
                    security_protocol: SecurityProtocol(endpoint.security_protocol),
                })
                .collect(),
            features: record
                .features
                .iter()
                .map(|feature| {
                    let min = feature.min_supported_version;
                    let max = feature.max_supported_version;
                    (feature.name.clone(), VersionRange { min, max })
                })
                .collect_map(),
        };
        changes.controllers.insert(controller.id);
        self.cluster.controllers.insert(controller.id, Arc::new(controller));
    }

    fn create_topic(&mut self, record: &TopicRecord, changes: &mut MetadataChanges) {
        let id = TopicId(record.topic_id);
        self.topics.put(TopicImage { name: record.name.as_str().into(), id, partitions: Default::default() });
        changes.topics.entry(id).or_default().is_new = true;
    }

    fn remove_topic(&mut self, id: TopicId, changes: &mut MetadataChanges) -> Result<(), ReplayError> {
        let topic = self.topics.remove(id).ok_or(ReplayError::UnknownTopic(id))?;
        let resource = ConfigResource::topic(&topic.name);
        if self.configs.remove_resource(&resource) {
            changes.configs.insert(resource);
        }

        // A topic that was created and deleted between two images is not reported at all.
        let change = changes.topics.remove(&id).unwrap_or_default();
        if !change.is_new {
            changes.deleted_topics.insert(id, topic);
        }
        Ok(())
    }

    fn put_partition(
        &mut self,
        record: &PartitionRecord,
        changes: &mut MetadataChanges,
    ) -> Result<(), ReplayError> {
        let topic_id = TopicId(record.topic_id);
        let partition = partition_of_record(record)?;

        self.update_topic(topic_id, |topic| {
            topic.partitions.insert(record.partition_id, Arc::new(partition));
        })?;
        changes.topics.entry(topic_id).or_default().partitions.insert(record.partition_id);
        Ok(())
    }

    fn change_partition(
        &mut self,
        record: &PartitionChangeRecord,
        changes: &mut MetadataChanges,
    ) -> Result<(), ReplayError> {
        let topic_id = TopicId(record.topic_id);
        let index = record.partition_id;
        let topic = self.topics.by_id(topic_id).ok_or(ReplayError::UnknownTopic(topic_id))?;
        let before = topic.partition(index).ok_or(ReplayError::UnknownPartition(topic_id, index))?;

        let after = merge_partition(topic_id, before, record)?;
        self.update_topic(topic_id, |topic| {
            topic.partitions.insert(index, Arc::new(after));
        })?;
        changes.topics.entry(topic_id).or_default().partitions.insert(index);
        Ok(())
    }

    /// Empties the ELR, the last known ELR and the candidates of a topic. An empty name means all topics.
    fn clear_elr(&mut self, topic_name: &str, changes: &mut MetadataChanges) -> Result<(), ReplayError> {
        let ids: Vec<TopicId> = if topic_name.is_empty() {
            self.topics.iter().map(|topic| topic.id).collect()
        } else {
            let topic = self.topics.by_name(topic_name);
            vec![topic.ok_or_else(|| ReplayError::UnknownTopicName(topic_name.to_string()))?.id]
        };

        for topic_id in ids {
            let topic = self.topics.by_id(topic_id).ok_or(ReplayError::UnknownTopic(topic_id))?;
            let mut cleared = Vec::new();
            for (index, partition) in &topic.partitions {
                let has_candidates = partition.candidates != Candidates::default();
                if partition.elr.is_empty() && partition.last_known_elr.is_empty() && !has_candidates {
                    continue;
                }

                // The partition epoch must be the same as on Kafka's nodes, which know no candidates.
                let mut partition = PartitionRegistration::clone(partition);
                if !partition.elr.is_empty() || !partition.last_known_elr.is_empty() {
                    partition.partition_epoch = partition.partition_epoch.wrapping_add(1);
                }
                partition.elr.clear();
                partition.last_known_elr.clear();
                partition.candidates = Candidates::default();
                cleared.push((*index, partition));
            }
            if cleared.is_empty() {
                continue;
            }

            let topic_changes = changes.topics.entry(topic_id).or_default();
            topic_changes.partitions.extend(cleared.iter().map(|(index, _)| *index));
            self.update_topic(topic_id, |topic| {
                for (index, partition) in cleared {
                    topic.partitions.insert(index, Arc::new(partition));
                }
            })?;
        }
        Ok(())
    }

    fn update_topic(&mut self, id: TopicId, update: impl FnOnce(&mut TopicImage)) -> Result<(), ReplayError> {
        self.topics.update(id, update).ok_or(ReplayError::UnknownTopic(id))
    }

    fn set_config(
        &mut self,
        record: &ConfigRecord,
        changes: &mut MetadataChanges,
    ) -> Result<(), ReplayError> {
        // Kafka 3.9 lacks the type of group configs, and writes them into its snapshots as UNKNOWN.
        if record.resource_type == 0 {
            return Ok(());
        }

        // The trash is stored in config records, but is not part of the image's configs.
        if let Some(id) = crate::trash::topic_of_record(record) {
            if let Some(entry) = self.trash.set(id, &record.name, record.value.as_deref()) {
                changes.left_trash.insert(id, Arc::clone(&entry.topic));
            }
            return Ok(());
        }

        let kind = ConfigResourceType::from_id(record.resource_type).ok_or(ReplayError::InvalidField {
            record: "ConfigRecord",
            field: "resourceType",
            value: record.resource_type.into(),
        })?;
        let resource = ConfigResource { kind, name: record.resource_name.as_str().into() };
        self.configs.set(resource.clone(), &record.name, record.value.as_deref());
        changes.configs.insert(resource);
        Ok(())
    }

    fn set_quota(&mut self, record: &ClientQuotaRecord, changes: &mut MetadataChanges) {
        let entries = record
            .entity
            .iter()
            .map(|data| (data.entity_type.clone(), data.entity_name.clone()))
            .collect_map();
        let entity = ClientQuotaEntity { entries };

        let value = if record.remove { None } else { Some(record.value) };
        self.client_quotas.set(entity.clone(), &record.key, value);
        changes.client_quotas.insert(entity);
    }

    fn set_feature(
        &mut self,
        record: &FeatureLevelRecord,
        changes: &mut MetadataChanges,
    ) -> Result<(), ReplayError> {
        let level = record.feature_level;
        match record.name.as_str() {
            METADATA_VERSION => {
                let version =
                    MetadataVersion::from_level(level).ok_or(ReplayError::UnknownMetadataVersion(level))?;
                self.features.metadata_version = Some(version);
            }
            // The quorum's control records determine this level, but old logs may contain such a record by
            // mistake.
            KRAFT_VERSION => return Ok(()),
            name if level == 0 => {
                self.features.levels.remove(name);
            }
            name => {
                self.features.levels.insert(name.into(), level);
            }
        }
        changes.features = true;
        Ok(())
    }
}

/// Returns the partition that `record` defines.
pub(crate) fn partition_of_record(record: &PartitionRecord) -> Result<PartitionRegistration, ReplayError> {
    let topic_id = TopicId(record.topic_id);
    let recovery = record.leader_recovery_state;
    Ok(PartitionRegistration {
        replicas: brokers(&record.replicas),
        directories: directories_of(topic_id, record.replicas.len(), directories(&record.directories))?,
        isr: brokers(&record.isr),
        removing_replicas: brokers(&record.removing_replicas),
        adding_replicas: brokers(&record.adding_replicas),
        elr: brokers(record.eligible_leader_replicas.as_deref().unwrap_or_default()),
        last_known_elr: brokers(record.last_known_elr.as_deref().unwrap_or_default()),
        candidates: Candidates::from_field(&record.ottla_candidates),
        leader: BrokerId(record.leader),
        leader_recovery_state: LeaderRecoveryState::from_value(recovery)
            .ok_or_else(|| invalid_recovery_state("PartitionRecord", recovery))?,
        leader_epoch: LeaderEpoch(record.leader_epoch),
        partition_epoch: record.partition_epoch,
        unbroken_since: UnbrokenSince(LeaderEpoch(record.leader_epoch)),
    })
}

/// Returns the partition after applying a change record. Each field that is present replaces the old value. A
/// record that names a leader, even the same one, bumps the leader epoch. Every record bumps the partition
/// epoch.
pub(crate) fn merge_partition(
    topic_id: TopicId,
    before: &PartitionRegistration,
    record: &PartitionChangeRecord,
) -> Result<PartitionRegistration, ReplayError> {
    const NO_LEADER_CHANGE: i32 = -2;

    let merged = |field: &Option<Vec<i32>>, before: &Vec<BrokerId>| {
        field.as_deref().map_or_else(|| before.clone(), brokers)
    };

    // A record without directories keeps the old ones, unless it changes the number of replicas.
    let replicas = merged(&record.replicas, &before.replicas);
    let listed = record.directories.as_deref().map(directories);
    let kept = if replicas.len() == before.replicas.len() { before.directories.clone() } else { Vec::new() };

    let (leader, leader_epoch) = match record.leader {
        NO_LEADER_CHANGE => (before.leader, before.leader_epoch),
        leader => (BrokerId(leader), LeaderEpoch(before.leader_epoch.0.wrapping_add(1))),
    };
    let leader_recovery_state = match record.leader_recovery_state {
        -1 => before.leader_recovery_state,
        value => LeaderRecoveryState::from_value(value)
            .ok_or_else(|| invalid_recovery_state("PartitionChangeRecord", value))?,
    };

    // Without eligible leader replicas, a partition that has no leader still lists its last ISR member.
    let is_from_isr = before.has_leader() && before.isr.contains(&leader);
    // The change that completes a reassignment can add a replica to the ISR and elect it at once.
    let has_just_joined = before.has_leader()
        && record.replicas.is_some()
        && before.adding_replicas.contains(&leader)
        && leader_recovery_state == LeaderRecoveryState::Recovered;
    let is_unbroken = leader == before.leader || is_from_isr || has_just_joined;
    let unbroken_since = if is_unbroken { before.unbroken_since } else { UnbrokenSince(leader_epoch) };

    Ok(PartitionRegistration {
        directories: directories_of(topic_id, replicas.len(), listed.unwrap_or(kept))?,
        replicas,
        isr: merged(&record.isr, &before.isr),
        removing_replicas: merged(&record.removing_replicas, &before.removing_replicas),
        adding_replicas: merged(&record.adding_replicas, &before.adding_replicas),
        elr: merged(&record.eligible_leader_replicas, &before.elr),
        last_known_elr: merged(&record.last_known_elr, &before.last_known_elr),
        // Every record of Ottla repeats them. A controller that does not maintain them thereby removes them.
        candidates: Candidates::from_field(&record.ottla_candidates),
        leader,
        leader_recovery_state,
        leader_epoch,
        partition_epoch: before.partition_epoch.wrapping_add(1),
        unbroken_since,
    })
}

/// Returns one directory per replica. An empty `listed` means that the directories are not known yet.
fn directories_of(
    topic_id: TopicId,
    replica_count: usize,
    listed: Vec<DirectoryId>,
) -> Result<Vec<DirectoryId>, ReplayError> {
    match listed.len() {
        0 => Ok(vec![DirectoryId::MIGRATING; replica_count]),
        count if count == replica_count => Ok(listed),
        count => Err(ReplayError::DirectoryCount(topic_id, replica_count, count)),
    }
}

fn invalid_recovery_state(record: &'static str, value: i8) -> ReplayError {
    ReplayError::InvalidField { record, field: "leaderRecoveryState", value: value.into() }
}

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn directories(ids: &[Uuid]) -> Vec<DirectoryId> {
    ids.iter().copied().map(DirectoryId).collect()
}
