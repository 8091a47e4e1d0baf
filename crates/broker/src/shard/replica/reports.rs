//! Reports to the control plane: the log directories of replicas, the leaders that have recovered, and the
//! logs that an election compares.
//!
//! Source: Kafka `ReplicaManager.maybeUpdateTopicAssignment`, `Partition.makeLeader`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{LeaderRecoveryState, LogCondition, PartitionRegistration, TopicImage};
use ottla_protocol::marks::reach;
use ottla_protocol::types::{DirectoryId, PartitionId};
use ottla_replication::standing::Standing;

use super::ReplicaManager;
use super::partition::role_of;
use crate::message::{NodeMessage, ReportedLog};
use crate::shard::context::ShardContext;
use crate::shard::rpc::ShardEffect;

impl ReplicaManager {
    /// Reports the replicas of these topics whose directory or recovery state differs from the metadata.
    pub(super) fn report_replicas<'a>(
        &mut self,
        cx: &mut ShardContext,
        topics: impl Iterator<Item = &'a Arc<TopicImage>>,
    ) {
        let ids = topics.flat_map(|topic| {
            topic.partitions.keys().map(|index| PartitionId { topic_id: topic.id, partition: *index })
        });
        self.report_partitions(cx, ids);
    }

    /// Reports the changed partitions, and repeats the unconfirmed reports of their topics, which may have
    /// been lost.
    pub(super) fn report_changed(&mut self, cx: &mut ShardContext, changes: &MetadataChanges) {
        let mut ids = BTreeSet::new();
        for (topic_id, changed) in &changes.topics {
            let id = |partition| PartitionId { topic_id: *topic_id, partition };
            ids.extend(changed.partitions.iter().copied().map(id));
            ids.extend(self.unconfirmed.range(id(0)..=id(i32::MAX)));
        }
        self.report_partitions(cx, ids);
    }

    /// The same as [`Self::report_replicas`] for single partitions.
    pub(super) fn report_partitions(
        &mut self,
        cx: &mut ShardContext,
        ids: impl IntoIterator<Item = PartitionId>,
    ) {
        let mut replicas = Vec::new();
        let mut partitions = Vec::new();
        let mut logs = Vec::new();
        for id in ids {
            // A partition stays unconfirmed for as long as the metadata differs from what is reported.
            self.unconfirmed.remove(&id);
            let Some(registration) = cx.image.topics.partition(id) else { continue };
            let directory = self.changed_directory(cx, id, registration);
            let has_recovered = self.has_recovered(cx, id, registration);

            match directory {
                Some(directory) => replicas.push((id, directory)),
                None => logs.extend(self.awaited_report(cx, id, registration)),
            }
            if has_recovered {
                partitions.push(id);
            }
            if directory.is_some() || has_recovered {
                self.unconfirmed.insert(id);
            }
        }

        if !replicas.is_empty() {
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::ReplicasPlaced { replicas }));
        }
        if !partitions.is_empty() {
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::LeadersRecovered { partitions }));
        }
        if !logs.is_empty() {
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::LogsReported { logs }));
        }
    }

    /// Reports a log that a job has just returned, if an election waits for it.
    pub(super) fn report_returned_log(&mut self, cx: &mut ShardContext, id: PartitionId) {
        let node_id = cx.identity.node_id;
        if cx.image.topics.partition(id).is_some_and(|registration| registration.awaits_report_of(node_id)) {
            self.report_partitions(cx, [id]);
        }
    }

    /// Returns the report of a replica's log, if an election waits for it and the log is ready.
    fn awaited_report(
        &self,
        cx: &ShardContext,
        id: PartitionId,
        registration: &PartitionRegistration,
    ) -> Option<ReportedLog> {
        if !registration.awaits_report_of(cx.identity.node_id) {
            return None;
        }

        // A copy of a directory lacks whatever was written after it was made.
        let (condition, report) = self.partitions.get(&id)?.describe_for_election()?;
        let of_origin =
            if cx.identity.origin.is_copy() { LogCondition::Unknown } else { LogCondition::Intact };
        Some(ReportedLog {
            partition: id,
            directory: registration.directory(cx.identity.node_id)?,
            leader_epoch: registration.leader_epoch,
            condition: condition.max(of_origin),
            report,
        })
    }

    /// Reports that these replicas are in the failing directory at `dir_index`: those that the metadata
    /// assigns to another directory, and moving ones, whose assignment to the target may be in flight.
    pub(super) fn report_lost_replicas(&mut self, cx: &mut ShardContext, dir_index: usize) {
        let directory = self.logs.dirs().get(dir_index).directory_id;
        let mut replicas = Vec::new();
        for partition in self.partitions.values() {
            if partition.log_dir() != dir_index || !partition.is_online() {
                continue;
            }

            let id = partition.id();
            let Some(registration) = cx.image.topics.partition(id) else { continue };
            let Some(known) = registration.directory(cx.identity.node_id) else { continue };
            if known != directory || self.moves.is_moving(id) {
                replicas.push((id, directory));
            }
        }

        if !replicas.is_empty() {
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::ReplicasPlaced { replicas }));
        }
    }

    /// Reports those of the partitions whose logs are quarantined, unless the controller knows of them.
    pub(super) fn report_quarantined_replicas(&mut self, cx: &mut ShardContext, ids: &[PartitionId]) {
        let mut replicas = Vec::new();
        for &id in ids {
            let Some(partition) = self.partitions.get(&id) else { continue };
            if !partition.standing().is_quarantined() {
                continue;
            }

            let Some(registration) = cx.image.topics.partition(id) else { continue };
            if let Some(directory) = self.changed_directory(cx, id, registration) {
                replicas.push((id, directory));
            }

            if !partition.role().is_stranded() {
                tracing::warn!(
                    partition = partition.name(),
                    "log lacks records or files: it leaves the partition to the other replicas"
                );
            } else {
                tracing::error!(
                    partition = partition.name(),
                    "log has lost records and no other replica is eligible: the partition is offline until an unclean \
                     leader election, or until this broker is restarted"
                );
            }
        }

        if !replicas.is_empty() {
            reach("a replica is quarantined");
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::ReplicasPlaced { replicas }));
        }
    }

    /// Returns the directory to report for a replica, if the metadata has another one. That is usually its
    /// log directory. But a replica that must not be relied on is reported as `LOST` or `UNASSIGNED`, which
    /// makes the controller prefer the other replicas.
    fn changed_directory(
        &self,
        cx: &ShardContext,
        id: PartitionId,
        registration: &PartitionRegistration,
    ) -> Option<DirectoryId> {
        let partition = self.partitions.get(&id)?;
        let known = registration.directory(cx.identity.node_id)?;
        let role = role_of(registration, cx.identity.node_id);
        let if_changed = |directory: DirectoryId| (known != directory).then_some(directory);

        if !partition.is_online() && !partition.is_unreadable() {
            // A leader without the remote storage that its topic needs cannot resign, but the controller
            // replaces a leader whose directory is lost. The last in-sync replica stays the leader: it must
            // still be electable when tiered storage has been disabled again.
            let must_hand_over =
                partition.lacks_remote_storage() && partition.is_leader() && registration.isr.len() > 1;
            return if must_hand_over { if_changed(DirectoryId::LOST) } else { None };
        }

        match partition.standing() {
            Standing::ReportLost => return if_changed(DirectoryId::LOST),
            Standing::ReportMissing => return if_changed(DirectoryId::UNASSIGNED),
            // An unreadable replica leaves the ISR and the ELR, so that another one can lead.
            Standing::AwaitOperator(_) if role.is_electable() && role.is_replaceable() => {
                return if_changed(DirectoryId::UNASSIGNED);
            }
            Standing::AwaitOperator(_) | Standing::Unchecked | Standing::Serve => {}
        }

        // The replica began with an empty log, because its former directory is gone. It is first reported as
        // lost, because the other replicas may have the records.
        if partition.has_lost_log()
            && registration.replicas.len() > 1
            && self.logs.dirs().has_lost(Some(known))
        {
            return Some(DirectoryId::LOST);
        }

        // At the end of a move, the metadata names the target before the replica is there. That must not be
        // undone.
        let actual = self.logs.dirs().get(partition.log_dir()).directory_id;
        if self.moves.is_assigned(id) { None } else { if_changed(actual) }
    }

    /// Returns `true` if this broker leads a partition after an unclean election, and has recovered its log.
    fn has_recovered(
        &self,
        cx: &ShardContext,
        id: PartitionId,
        registration: &PartitionRegistration,
    ) -> bool {
        let is_recovering = registration.leader == cx.identity.node_id
            && registration.leader_recovery_state == LeaderRecoveryState::Recovering;
        if !is_recovering {
            return false;
        }
        self.partitions.get(&id).is_some_and(|partition| partition.is_online() && !partition.needs_recovery())
    }
}
