//! What a shard tells the control plane of its replicas: where they lie, and which leaders have recovered.
//!
//! Source: Kafka `ReplicaManager.maybeUpdateTopicAssignment`, `Partition.makeLeader`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{LeaderRecoveryState, PartitionRegistration, TopicImage};
use ottla_protocol::types::{DirectoryId, PartitionId};

use super::ReplicaManager;
use super::partition::LogCheck;
use crate::message::NodeMessage;
use crate::shard::context::ShardContext;
use crate::shard::rpc::ShardEffect;

impl ReplicaManager {
    /// Tells where the cluster's state is wrong, or not yet right, about the replicas of these topics.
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

    /// Reports the changed partitions, and repeats the unconfirmed reports of their topics, which may have been lost.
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
        let (mut replicas, mut partitions) = (Vec::new(), Vec::new());
        for id in ids {
            self.unconfirmed.remove(&id);
            let Some(registration) = cx.image.topics.partition(id) else { continue };
            let (directory, has_recovered) =
                (self.misplaced(cx, id, registration), self.has_recovered(cx, id, registration));
            replicas.extend(directory.map(|directory| (id, directory)));
            partitions.extend(has_recovered.then_some(id));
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
    }

    /// Tells of replicas in a directory that fails, if the cluster's state has them elsewhere, or will soon: those on their way to another
    /// directory lie here still.
    pub(super) fn report_lost_replicas(&mut self, cx: &mut ShardContext, at: usize) {
        let here = self.partitions.values().filter(|it| it.log_dir == at && it.is_online());
        let directory = self.logs.dirs().get(at).directory_id;
        let misplaced = here.filter_map(|partition| {
            let known = cx.image.topics.partition(partition.id)?.directory(cx.identity.node_id)?;
            (known != directory || self.moves.is_moving(partition.id)).then_some((partition.id, directory))
        });
        let replicas: Vec<_> = misplaced.collect();
        if !replicas.is_empty() {
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::ReplicasPlaced { replicas }));
        }
    }

    /// Tells of damaged logs whose replicas are eligible to lead and not in sync: once the controller knows that they are lost, what is
    /// damaged can be cut off and fetched again.
    pub(super) fn report_damaged_replicas(&mut self, cx: &mut ShardContext) {
        // The first report of a quarantined log may not have arrived.
        let quarantined = self.partitions.values().filter(|partition| partition.is_quarantined());
        let quarantined: Vec<_> = quarantined.map(|partition| partition.id).collect();
        self.report_quarantined_replicas(cx, &quarantined);
        let me = cx.identity.node_id;
        let damaged = self.partitions.values().filter(|partition| partition.damaged_log().is_some());
        let eligible = damaged.filter(|partition| {
            let registration = cx.image.topics.partition(partition.id);
            registration.is_some_and(|it| {
                let is_known = it.directory(me) == Some(DirectoryId::LOST);
                it.has_leader() && !it.isr.contains(&me) && it.elr.contains(&me) && !is_known
            })
        });
        let replicas: Vec<_> = eligible.map(|partition| (partition.id, DirectoryId::LOST)).collect();
        if !replicas.is_empty() {
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::ReplicasPlaced { replicas }));
        }
    }

    /// Reports those of the partitions whose logs are quarantined, unless the controller knows of them.
    pub(super) fn report_quarantined_replicas(&mut self, cx: &mut ShardContext, ids: &[PartitionId]) {
        let mut replicas = Vec::new();
        for partition in ids.iter().filter_map(|id| self.partitions.get(id)).filter(|it| it.is_quarantined())
        {
            let Some(registration) = cx.image.topics.partition(partition.id) else { continue };
            replicas.extend(
                self.misplaced(cx, partition.id, registration).map(|directory| (partition.id, directory)),
            );
            if registration.other_electable_replica(cx.identity.node_id).is_some() {
                tracing::info!(
                    partition = partition.name(),
                    "log may lack records: another replica will lead"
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
            cx.rpc.push(ShardEffect::ToNode(NodeMessage::ReplicasPlaced { replicas }));
        }
    }

    /// The directory that a replica lies in, if the cluster's state has another. Of one that has lost what it had the controller must know
    /// that first: others may have it.
    fn misplaced(
        &self,
        cx: &ShardContext,
        id: PartitionId,
        registration: &PartitionRegistration,
    ) -> Option<DirectoryId> {
        let partition = self.partitions.get(&id)?;
        let known = registration.directory(cx.identity.node_id)?;
        if !partition.is_online() {
            // A leader cannot resign, but the controller replaces one whose directory is lost. The last in-sync
            // replica stays the leader: it must remain electable for the time after tiered storage is disabled.
            let must_hand_over = partition.is_tiered() && partition.is_leader && registration.isr.len() > 1;
            return (must_hand_over && known != DirectoryId::LOST).then_some(DirectoryId::LOST);
        }
        if let Some(directory) = partition.log_check.and_then(LogCheck::directory_to_report) {
            return (known != directory).then_some(directory);
        }
        if partition.has_lost_log && registration.replicas.len() > 1 && self.logs.dirs().has_lost(Some(known))
        {
            return Some(DirectoryId::LOST);
        }
        let actual = self.logs.dirs().get(partition.log_dir).directory_id;
        (known != actual && !self.moves.is_assigned(id)).then_some(actual)
    }

    /// Whether this broker leads a partition after an unclean election, and has recovered its log.
    fn has_recovered(
        &self,
        cx: &ShardContext,
        id: PartitionId,
        registration: &PartitionRegistration,
    ) -> bool {
        let is_asked = registration.leader == cx.identity.node_id
            && registration.leader_recovery_state == LeaderRecoveryState::Recovering;
        let partition = self.partitions.get(&id).filter(|_| is_asked);
        partition.is_some_and(|partition| partition.is_online() && !partition.needs_recovery())
    }
}
