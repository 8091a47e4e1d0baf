//! What the broker tells its controller of log directories: which have failed, which are cordoned, and where replicas lie.
//!
//! Source: KIP-858, KIP-1066; Kafka `BrokerLifecycleManager`, `AssignmentsManager`, `Partition.makeLeader`.

use std::collections::BTreeMap;

use ottla_metadata::config::{ConfigValue, broker_def};
use ottla_metadata::image::{LeaderRecoveryState, MetadataImage};
use ottla_protocol::messages::Message;
use ottla_protocol::messages::alter_partition_request::{
    AlterPartitionRequest, BrokerState, PartitionData as AlteredPartition, TopicData as AlteredTopic,
};
use ottla_protocol::messages::assign_replicas_to_dirs_request::{
    AssignReplicasToDirsRequest, DirectoryData, PartitionData, TopicData,
};
use ottla_protocol::types::{BrokerId, DirectoryId, PartitionId, TopicId, Uuid};
use ottla_storage::broker_life::BrokerLife;
use ottla_storage::{StorageError, broker_life};

use super::control_plane::with_context;
use super::{Node, NodeEffect, NodeFailure, Phase, Wish};

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
/// Stands for all directories.
const ALL: &str = "*";

impl Node {
    pub(super) fn directory_error(
        &mut self,
        log_dir: usize,
        error: &StorageError,
    ) -> Result<(), NodeFailure> {
        tracing::error!(%error, "log directory failed");
        self.effects.push_back(NodeEffect::LogDirFailed { log_dir });
        self.log_dir_failed(log_dir)
    }

    pub(super) fn log_dir_failed(&mut self, log_dir: usize) -> Result<(), NodeFailure> {
        self.checkpoints.fail(log_dir);
        let Some(handle) =
            self.log_dirs.iter_mut().find(|handle| handle.index == log_dir && !handle.has_failed)
        else {
            return Ok(());
        };
        handle.has_failed = true;
        let path = handle.path.clone();
        self.forget_life();
        // Source: Kafka `LogManager.handleLogDirFailure`.
        let has_room_for_replicas =
            self.log_dirs.iter().any(|handle| handle.holds_replicas && !handle.has_failed);
        if path == self.metadata_dir || !has_room_for_replicas {
            return Err(NodeFailure::Directory(path));
        }
        // Before the broker serves, its first heartbeat says so.
        if self.phase == Phase::Running {
            self.tell_of_directories();
        }
        Ok(())
    }

    /// Leaves word in the log directories that this life of the broker uses them, unless one has failed.
    pub(super) fn note_life(&self) {
        if self.log_dirs.iter().any(|handle| handle.has_failed) {
            return self.forget_life();
        }
        let life = BrokerLife { broker_epoch: self.broker_epoch, successor: None };
        if let Err(error) =
            self.log_dirs.iter().try_for_each(|handle| broker_life::note(&*self.disk, &handle.path, life))
        {
            tracing::warn!(%error, "after a kill, the controller will not trust this broker's replicas");
            // No later process must take this one for one that never opened its logs.
            self.forget_life();
        }
    }

    /// Something may have got lost: if this life of the broker does not end cleanly, the next one must not say that it has everything.
    pub(super) fn forget_life(&self) {
        for handle in &self.log_dirs {
            // A disk that takes nothing more must be mounted anew, and that alone is enough.
            if let Err(error) = broker_life::forget(&*self.disk, &handle.path) {
                tracing::debug!(%error, "the mark of this broker's life stays");
            }
        }
    }

    /// Tells the controller which directories have failed and which are cordoned.
    pub(super) fn tell_of_directories(&mut self) {
        let (now, cordoned, failed) = (self.now.mono, self.cordoned_log_dirs(), self.failed_log_dirs());
        match &mut self.member {
            None => {
                self.heartbeat(Wish::Unfenced);
            }
            Some(member) => {
                let Some(broker) = &mut member.broker else { return };
                broker.set_cordoned_dirs(cordoned, now);
                for directory in failed {
                    broker.directory_failed(directory, now);
                }
            }
        }
    }

    /// Ids of the directories that were registered and have failed.
    pub(super) fn failed_log_dirs(&self) -> Vec<Uuid> {
        let failed = self.log_dirs.iter().filter(|handle| handle.has_failed);
        failed.map(|handle| handle.directory_id.0).collect()
    }

    /// Ids of the directories that shall get no new replicas; `None` if there are none, and the controller knows.
    pub(super) fn cordoned_log_dirs(&self) -> Option<Vec<Uuid>> {
        let control = self.control.as_ref()?;
        let value = broker_def(CORDONED_LOG_DIRS).and_then(|def| control.layers(&self.published).value(def));
        let Some(ConfigValue::List(paths)) = value else { return None };
        let is_cordoned = |path: &str| paths.iter().any(|cordoned| cordoned == ALL || cordoned == path);
        let cordoned = self.log_dirs.iter().filter(|handle| is_cordoned(&handle.path.to_string_lossy()));
        let cordoned: Vec<_> = cordoned.map(|handle| handle.directory_id.0).collect();
        let latest = if control.is_active() { control.controller.image() } else { &*self.published };
        let broker = latest.cluster.broker(self.identity.node_id)?;
        let was_cordoned = broker.cordoned_log_dirs.as_ref().is_some_and(|dirs| !dirs.is_empty());
        (was_cordoned || !cordoned.is_empty()).then_some(cordoned)
    }

    /// Tells the controller where replicas lie. What it knows already makes no record.
    pub(super) fn assign_replicas(&mut self, replicas: &[(PartitionId, DirectoryId)]) {
        if !matches!(self.phase, Phase::Starting | Phase::Running) {
            return;
        }
        let mut directories: BTreeMap<DirectoryId, BTreeMap<TopicId, Vec<PartitionData>>> = BTreeMap::new();
        for (PartitionId { topic_id, partition }, directory) in replicas {
            let partitions = directories.entry(*directory).or_default().entry(*topic_id).or_default();
            partitions.push(PartitionData { partition_index: *partition });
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
            self.ask_controller(None, &request);
            return;
        }
        let outcome = self.control().controller.assign_replicas_to_dirs(&request);
        if let Some((response, _)) = self.append(outcome)
            && response.error_code != 0
        {
            // Metadata versions before directories had ids know no assignment.
            tracing::debug!(code = response.error_code, "directories of replicas are not taken over");
        }
    }

    /// Tells the controller that leaders have recovered from their unclean election.
    ///
    /// Kafka's leaders say so with the next change of their ISR, which a partition with one replica never has.
    pub(super) fn leaders_recovered(&mut self, partitions: &[PartitionId]) {
        if !matches!(self.phase, Phase::Starting | Phase::Running) {
            return;
        }
        let (id, epoch) = (self.identity.node_id, self.broker_epoch);
        let mut topics: BTreeMap<TopicId, Vec<AlteredPartition>> = BTreeMap::new();
        for partition in partitions {
            let asked = self.recovered(*partition);
            topics.entry(partition.topic_id).or_default().extend(asked);
        }
        let topic = |(id, partitions): (TopicId, _)| AlteredTopic { topic_id: id.0, partitions };
        let request = AlterPartitionRequest {
            broker_id: id.0,
            broker_epoch: epoch,
            topics: topics.into_iter().map(topic).collect(),
        };
        if !self.control().is_active() {
            self.ask_controller(None, &request);
            return;
        }
        let (now, version) = (self.now, *AlterPartitionRequest::VERSIONS.end());
        let seed = self.random.next_u64();
        let controller = &self.control().controller;
        let outcome =
            with_context(now, seed, version, |context| controller.alter_partition(&request, context));
        self.append(outcome);
    }

    /// The newest state that this node knows.
    fn latest_image(&self) -> &MetadataImage {
        let active = self.control.as_ref().filter(|control| control.is_active());
        active.map_or(&*self.published, |control| control.controller.image())
    }

    /// The partition as its leader, which is this broker, has it after its recovery; `None` if that is known already.
    fn recovered(&mut self, id: PartitionId) -> Option<AlteredPartition> {
        let node_id = self.identity.node_id;
        let partition = self.latest_image().topics.partition(id)?;
        let is_news =
            partition.leader == node_id && partition.leader_recovery_state == LeaderRecoveryState::Recovering;
        let member = |id: &BrokerId| BrokerState { broker_id: id.0, ..Default::default() };
        is_news.then(|| AlteredPartition {
            partition_index: id.partition,
            leader_epoch: partition.leader_epoch.0,
            new_isr_with_epochs: partition.isr.iter().map(member).collect(),
            leader_recovery_state: LeaderRecoveryState::Recovered.value(),
            partition_epoch: partition.partition_epoch,
            ..Default::default()
        })
    }
}
