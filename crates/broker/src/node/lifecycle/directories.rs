//! Reports to the controller about log directories: failures, cordoned directories and replica placement.
//!
//! Source: KIP-858, KIP-1066; Kafka `BrokerLifecycleManager`, `AssignmentsManager`, `Partition.makeLeader`.

use std::collections::BTreeMap;

use ottla_metadata::image::{LeaderRecoveryState, MetadataImage};
use ottla_protocol::messages::Message;
use ottla_protocol::messages::alter_partition_request::{
    AlterPartitionRequest, BrokerState, PartitionData as AlteredPartition, TopicData as AlteredTopic,
};
use ottla_protocol::messages::assign_replicas_to_dirs_request::{
    AssignReplicasToDirsRequest, DirectoryData, PartitionData, TopicData,
};
use ottla_protocol::types::{BrokerId, DirectoryId, PartitionId, TopicId, Uuid};
use ottla_storage::incarnation::IncarnationFile;
use ottla_storage::{StorageError, incarnation};

use crate::node::controller::with_context;
use crate::node::{DesiredBrokerState, Node, NodeEffect, NodeFailure, Phase};

impl Node {
    /// Handles a failed job of the control plane on a log directory: notifies the shards, and takes the
    /// directory offline.
    pub(in crate::node) fn directory_error(
        &mut self,
        log_dir: usize,
        error: &StorageError,
    ) -> Result<(), NodeFailure> {
        tracing::error!(%error, "log directory failed");
        self.effects.push_back(NodeEffect::LogDirFailed { log_dir });
        self.log_dir_failed(log_dir)
    }

    /// Takes a log directory offline. Fails if it holds the metadata log, or was the last one for replicas.
    pub(in crate::node) fn log_dir_failed(&mut self, log_dir: usize) -> Result<(), NodeFailure> {
        self.checkpoints.fail(log_dir);
        let Some(handle) =
            self.log_dirs.iter_mut().find(|handle| handle.index == log_dir && !handle.has_failed)
        else {
            return Ok(());
        };

        handle.has_failed = true;
        let path = handle.path.clone();
        self.remove_incarnation_files();

        // Source: Kafka `LogManager.handleLogDirFailure`.
        let has_online_log_dir =
            self.log_dirs.iter().any(|handle| handle.holds_replicas && !handle.has_failed);
        if path == self.metadata_dir || !has_online_log_dir {
            return Err(NodeFailure::Directory(path));
        }

        // A failure before the broker is running is reported together with its request to be unfenced.
        if self.phase == Phase::Running {
            self.report_directories();
        }
        Ok(())
    }

    /// Records this incarnation in every log directory, unless a directory has failed.
    pub(in crate::node) fn write_incarnation_files(&self) {
        if self.log_dirs.iter().any(|handle| handle.has_failed) {
            return self.remove_incarnation_files();
        }

        let incarnation = IncarnationFile {
            broker_epoch: self.broker_epoch,
            may_have_lost_writes: self.log_dirs.iter().any(|handle| handle.may_have_lost_writes),
        };

        if let Err(error) = self
            .log_dirs
            .iter()
            .try_for_each(|handle| incarnation::write(&*self.disk, &handle.path, incarnation))
        {
            tracing::warn!(%error, "failed to write the incarnation file; after a crash, recovery will assume a power loss");
            // A stale file may lack a power loss that this incarnation has found.
            self.remove_incarnation_files();
        }
    }

    /// Removes the incarnation files because data may have been lost. After an unclean shutdown, the next
    /// incarnation must not claim to have every record.
    pub(in crate::node) fn remove_incarnation_files(&self) {
        for handle in &self.log_dirs {
            // A disk that rejects the removal must be remounted, which also invalidates the file.
            if let Err(error) = incarnation::remove(&*self.disk, &handle.path) {
                tracing::debug!(%error, "failed to remove the incarnation file");
            }
        }
    }

    /// Reports the failed and the cordoned directories to the controller.
    pub(in crate::node) fn report_directories(&mut self) {
        let now = self.now.mono;
        let cordoned = self.cordoned_log_dirs();
        let failed = self.failed_log_dirs();
        match &mut self.controller_channel {
            None => {
                self.heartbeat(DesiredBrokerState::Unfenced);
            }
            Some(channel) => {
                let Some(broker) = &mut channel.broker else { return };
                broker.set_cordoned_dirs(cordoned, now);
                for directory in failed {
                    broker.directory_failed(directory, now);
                }
            }
        }
    }

    /// Returns the ids of the registered directories that have failed.
    pub(in crate::node) fn failed_log_dirs(&self) -> Vec<Uuid> {
        let failed = self.log_dirs.iter().filter(|handle| handle.has_failed);
        failed.map(|handle| handle.directory_id.0).collect()
    }

    /// Returns the ids of the directories that must not get new replicas, or `None` if there are none and the
    /// controller has none on record.
    pub(in crate::node) fn cordoned_log_dirs(&self) -> Option<Vec<Uuid>> {
        let control = self.control.as_ref()?;
        let layers = control.layers(&self.published);
        let cordoned = self.log_dirs.iter().filter(|handle| layers.is_cordoned(&handle.path));
        let cordoned: Vec<_> = cordoned.map(|handle| handle.directory_id.0).collect();

        let latest = if control.is_active() { control.controller.image() } else { &*self.published };
        let broker = latest.cluster.broker(self.identity.node_id)?;
        let was_cordoned = broker.cordoned_log_dirs.as_ref().is_some_and(|dirs| !dirs.is_empty());
        (was_cordoned || !cordoned.is_empty()).then_some(cordoned)
    }

    /// Reports the directories of replicas to the controller. Unchanged assignments produce no record.
    pub(in crate::node) fn assign_replicas(&mut self, replicas: &[(PartitionId, DirectoryId)]) {
        if !matches!(self.phase, Phase::Starting | Phase::Running) {
            return;
        }

        self.send_assignments(replicas.iter().map(|(PartitionId { topic_id, partition }, directory)| {
            (*directory, *topic_id, PartitionData { partition_index: *partition, ..Default::default() })
        }));
    }

    /// Sends one AssignReplicasToDirs with these entries.
    pub(super) fn send_assignments(
        &mut self,
        entries: impl Iterator<Item = (DirectoryId, TopicId, PartitionData)>,
    ) {
        let mut directories: BTreeMap<DirectoryId, BTreeMap<TopicId, Vec<PartitionData>>> = BTreeMap::new();
        for (directory, topic_id, entry) in entries {
            directories.entry(directory).or_default().entry(topic_id).or_default().push(entry);
        }

        let topic = |(id, partitions): (TopicId, _)| TopicData { topic_id: id.0, partitions };
        let directory = |(id, topics): (DirectoryId, BTreeMap<_, _>)| DirectoryData {
            id: id.0,
            topics: topics.into_iter().map(topic).collect(),
        };
        let request = AssignReplicasToDirsRequest {
            broker_id: self.identity.node_id.0,
            broker_epoch: self.broker_epoch,
            directories: directories.into_iter().map(directory).collect(),
        };

        if !self.control().is_active() {
            self.send_to_controller(None, &request);
            return;
        }

        let outcome = self.control().controller.assign_replicas_to_dirs(&request);
        if let Some((response, _)) = self.append(outcome)
            && response.error_code != 0
        {
            // Metadata versions without directory ids do not support assignments.
            tracing::debug!(code = response.error_code, "AssignReplicasToDirs rejected");
        }
    }

    /// Reports to the controller that leaders have recovered from an unclean election.
    ///
    /// Kafka's leaders report this with their next ISR change, which never happens for a partition with one
    /// replica.
    pub(in crate::node) fn leaders_recovered(&mut self, partitions: &[PartitionId]) {
        if !matches!(self.phase, Phase::Starting | Phase::Running) {
            return;
        }

        let id = self.identity.node_id;
        let epoch = self.broker_epoch;
        let mut topics: BTreeMap<TopicId, Vec<AlteredPartition>> = BTreeMap::new();
        for partition in partitions {
            let entry = self.recovered(*partition);
            topics.entry(partition.topic_id).or_default().extend(entry);
        }

        let topic = |(id, partitions): (TopicId, _)| AlteredTopic { topic_id: id.0, partitions };
        let request = AlterPartitionRequest {
            broker_id: id.0,
            broker_epoch: epoch,
            topics: topics.into_iter().map(topic).collect(),
        };

        if !self.control().is_active() {
            self.send_to_controller(None, &request);
            return;
        }

        let now = self.now;
        let version = *AlterPartitionRequest::VERSIONS.end();
        let seed = self.random.next_u64();
        let controller = &self.control().controller;
        let outcome =
            with_context(now, seed, version, |context| controller.alter_partition(&request, context));
        self.append(outcome);
    }

    /// Returns the controller's image if it is active, and otherwise the published one.
    fn latest_image(&self) -> &MetadataImage {
        let active = self.control.as_ref().filter(|control| control.is_active());
        active.map_or(&*self.published, |control| control.controller.image())
    }

    /// Returns the AlterPartition entry that marks the partition as recovered, or `None` unless this broker
    /// is its recovering leader.
    fn recovered(&mut self, id: PartitionId) -> Option<AlteredPartition> {
        let node_id = self.identity.node_id;
        let partition = self.latest_image().topics.partition(id)?;
        let is_recovering =
            partition.leader == node_id && partition.leader_recovery_state == LeaderRecoveryState::Recovering;
        let broker_state = |id: &BrokerId| BrokerState { broker_id: id.0, ..Default::default() };
        is_recovering.then(|| AlteredPartition {
            partition_index: id.partition,
            leader_epoch: partition.leader_epoch.0,
            new_isr_with_epochs: partition.isr.iter().map(broker_state).collect(),
            leader_recovery_state: LeaderRecoveryState::Recovered.value(),
            partition_epoch: partition.partition_epoch,
            ..Default::default()
        })
    }
}
