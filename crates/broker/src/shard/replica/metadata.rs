//! Applies a new metadata image to the replicas: creates and deletes them, and makes them leaders or
//! followers.
//!
//! Source: Kafka `ReplicaManager.applyDelta`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{PartitionRegistration, TopicImage};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::marks::reach;
use ottla_protocol::time::Now;
use ottla_protocol::types::{DirectoryId, Offset, PartitionId};
use ottla_replication::standing::{Evidence, Reason};
use ottla_storage::io::StorageError;
use ottla_storage::log::{OpenContext, Unlink, delete_replica, mark_stray};
use ottla_storage::partition_metadata::{self, PartitionMetadata};
use ottla_storage::proof::{CommittedDeletion, MetadataSource};
use ottla_storage::recovery::OnCorruption;

use super::partition::{LogState, Partition, Replicas, Restored, role_of};
use super::surplus::is_surplus;
use super::sweeps::Task;
use super::tiered::report_missing_remote_storage;
use super::trash::Taken;
use super::{ReplicaEvent, ReplicaManager};
use crate::config::source::EffectiveTopicConfig;
use crate::log_event::{FailedRead, LogEvent, report_stray};
use crate::shard::context::ShardContext;
use crate::shard::log_manager::dirs::{self, Placement};

/// Maximum number of deleted topics whose names are remembered.
const DELETED_TOPIC_NAMES_MAX: usize = 4096;

/// The directory of a replica that the metadata no longer has.
enum Removed {
    /// It is renamed for deletion, and this job removes its files.
    Deleted(Unlink),
    /// It is kept at this path.
    Stray(PathBuf),
}

impl ReplicaManager {
    /// Creates the replicas of the first metadata image.
    pub(crate) fn start(&mut self, cx: &mut ShardContext, now: Now) {
        let image = Arc::clone(&cx.image);
        self.apply_cordons(cx);

        // The trash is loaded first, because the replicas of a restored topic take their directories from it.
        self.trash.load(cx, &mut self.logs);
        for topic in image.topics.iter() {
            self.apply_partitions(cx, topic, topic.partitions.keys(), MetadataSource::Image, now);
        }
        self.trash.discard_unused(cx);
        self.trash.start_mark_jobs(cx, self.logs.dirs(), now);

        // The checks must begin before any log is opened, which each of the next three steps may do.
        self.begin_log_checks();
        self.resume_moves(cx, now);
        self.recover_large_logs(cx, now);
        self.open_coordinator_logs(cx, now);

        self.report_replicas(cx, image.topics.iter());
    }

    /// Applies a new image: creates new replicas, deletes removed ones, and applies config changes.
    pub(crate) fn apply_metadata(&mut self, cx: &mut ShardContext, changes: &MetadataChanges, now: Now) {
        assert!(!self.has_closed_logs(), "no directory is renamed while a job closes its log");
        let image = Arc::clone(&cx.image);

        // An image that was reloaded from a snapshot only lacks a replica, and has no record that deletes it.
        // The directory of such a replica becomes stray instead of being deleted.
        let source = if changes.is_reloaded { MetadataSource::Image } else { MetadataSource::Records };

        // Deletions come first, because a new topic may have the name of a deleted one.
        for topic in changes.deleted_topics.values() {
            self.drop_topic(cx, topic, source, now);
        }
        self.trash.erase_topics(cx, &mut self.logs, changes, source, now);

        self.apply_configs(cx, changes, now);

        for (id, changed) in &changes.topics {
            if let Some(topic) = image.topics.by_id(*id) {
                self.apply_partitions(cx, topic, changed.partitions.iter(), source, now);
                if changed.is_new && image.trash.restored_epoch(*id).is_some() {
                    self.check_restored_logs(topic);
                }

                let ids =
                    changed.partitions.iter().map(|index| PartitionId { topic_id: *id, partition: *index });
                self.release_lost_replicas(cx, ids, now);
            }
        }
        self.trash.start_mark_jobs(cx, self.logs.dirs(), now);

        if !changes.brokers.is_empty() {
            self.start_sweep(cx, Task::Brokers, now);
        }

        if changes.features {
            // The new metadata version may support directory assignments.
            self.start_sweep(cx, Task::Reports, now);
        } else {
            self.report_changed(cx, changes);
        }

        // A move may wait for the metadata to assign its replica to the target directory.
        for (topic_id, changed) in &changes.topics {
            for index in &changed.partitions {
                self.continue_move(cx, PartitionId { topic_id: *topic_id, partition: *index }, now);
            }
        }

        if self.checkpoints.is_urgent() {
            self.report_changed_checkpoints(cx, None);
        }
    }

    /// Checks the logs of a topic that has come back from the trash as after a restart, because the
    /// controller has not seen what happened to them there. None of them is open yet.
    fn check_restored_logs(&mut self, topic: &TopicImage) {
        for index in topic.partitions.keys() {
            let Some(partition) =
                self.partitions.get_mut(&PartitionId { topic_id: topic.id, partition: *index })
            else {
                continue;
            };

            // A missing log that had synced records never leads. Assume such records if the whole log
            // directory is gone, so that the partition waits for its disk instead of continuing empty.
            let recovery_point = if partition.has_lost_log() { Offset(1) } else { Offset::ZERO };
            partition.begin_log_check(recovery_point);
        }
    }

    /// Applies the metadata of these partitions of a topic: creates or removes the local replica, and makes
    /// it a leader or a follower. Ignores the partitions of other shards.
    fn apply_partitions<'a>(
        &mut self,
        cx: &mut ShardContext,
        topic: &TopicImage,
        indexes: impl Iterator<Item = &'a i32>,
        source: MetadataSource,
        now: Now,
    ) {
        // A controller has no log directories. The metadata still assigns replicas to its id if it was a
        // combined node before.
        if !cx.config.node.roles.broker {
            return;
        }

        let mut topic_config = None;
        for index in indexes {
            let Some(registration) = topic.partition(*index) else { continue };
            let id = PartitionId { topic_id: topic.id, partition: *index };
            if !cx.is_owner(id) {
                continue;
            }

            if !registration.replicas.contains(&cx.identity.node_id) {
                let deletion =
                    CommittedDeletion::by_record(source, &registration.replicas, cx.identity.node_id);
                self.drop_partition(cx, id, deletion, now);

                // The same records may have restored the topic, and then have moved the replica away.
                self.trash.erase_replica(cx, &mut self.logs, id, deletion, now);
                continue;
            }

            if !self.partitions.contains_key(&id) {
                // A deleted log of the same name may still have checkpoint entries. They must be removed
                // before the new log exists, or a restart would apply them to it.
                if self.checkpoints.has_deleted(&topic.name, *index) {
                    self.report_changed_checkpoints(cx, None);
                }

                let topic_config = topic_config.get_or_insert_with(|| {
                    Arc::new(EffectiveTopicConfig::of_topic(&topic.name, &cx.image, &cx.config))
                });
                let mut partition =
                    self.create_partition(cx, id, topic, registration, Arc::clone(topic_config), now);

                if let Some(epoch) = cx.image.trash.restored_epoch_of(id) {
                    let is_missing = matches!(partition.log_state(), LogState::Closed { is_new: true, .. });
                    partition
                        .set_restored(Restored { epoch, is_missing, doubt: None }, self.trash.job_of(id));
                }
                if partition.lacks_remote_storage() {
                    report_missing_remote_storage(&partition);
                }

                self.logs.dirs_mut().adjust_replica_count(partition.log_dir(), 1);
                self.partitions.insert(id, partition);
                self.open_queue.push(id);
            }

            self.apply_registration(cx, id, registration, now);
        }
    }

    /// Makes the replica a leader, a follower or neither, according to the partition's registration.
    fn apply_registration(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        registration: &PartitionRegistration,
        now: Now,
    ) {
        let leads = registration.leader == cx.identity.node_id;
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let resigns = partition.is_leader() && !leads;
        let is_new_epoch = registration.leader_epoch > partition.leader_epoch();

        let replicas = Replicas::of(registration, &cx.image, partition.topic_config(), &cx.config);
        let had_followers = partition.replicas().is_some();
        let has_followers = replicas.is_some();
        partition.set_replicas(replicas, now.mono);

        let was_quarantined = partition.standing().is_quarantined();
        partition.set_role(role_of(registration, cx.identity.node_id));
        let is_restored = partition.is_restored();
        let is_flush_needed = partition.flush_if_exposed();

        // A quarantined log is closed. It is opened again if the new role allows that, or makes it the
        // leader.
        if was_quarantined && (leads || !partition.standing().is_quarantined()) {
            self.open_queue.push(id);
        }

        if leads && is_new_epoch {
            let led_before = partition.is_leader();
            partition.become_leader(registration.leader_epoch, now.mono);
            self.fetchers.unfollow(id);
            if led_before {
                // Share partitions write their state with the old leader epoch.
                self.events.push_back(ReplicaEvent::LeadershipEnded(id));
            }
        } else if leads {
            // The leader epoch is the same, but the leader state is missing if the partition has just got its
            // second replica.
            partition.restore_leadership(now.mono);
        } else if is_new_epoch || resigns {
            partition.become_follower(registration.leader_epoch);
            if has_followers && registration.has_leader() {
                self.fetchers.follow(id, registration.leader, registration.leader_epoch);
            } else {
                self.fetchers.unfollow(id);
            }
        }

        if resigns {
            self.release_resigned(id);
        }

        // The end of the round starts the flush. It also aborts the old transactions of a restored topic, and
        // completes the writes that have waited for the followers that are gone.
        if is_flush_needed || (is_restored && leads) || (had_followers && !has_followers && leads) {
            self.mark_changed(id);
        }

        if has_followers && leads {
            self.followers.schedule_lag_check(cx, now.mono);
            self.mark_changed(id);
        }
    }

    /// Releases the delayed requests of a partition that this broker no longer leads.
    fn release_resigned(&mut self, id: PartitionId) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            let waiters = partition.take_waiters();
            let error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            self.events.push_back(ReplicaEvent::WaitersReleased { id, waiters, error });
        }
        self.events.push_back(ReplicaEvent::LeadershipEnded(id));
    }

    /// Creates the partition of a new local replica, without opening its log. Its directory is the one that
    /// the start has found, else the one in the trash, else a new one.
    fn create_partition(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        topic: &TopicImage,
        registration: &PartitionRegistration,
        topic_config: Arc<EffectiveTopicConfig>,
        now: Now,
    ) -> Partition {
        let found = self.logs.dirs_mut().take_found(&topic.name, id.partition);
        if found.is_none()
            && let Some(partition) = self.restore_partition(cx, id, topic, &topic_config, now)
        {
            return partition;
        }

        let placement = match &found {
            Some(found) => Placement::Online(found.log_dir),
            None => self.choose_log_dir(cx, topic, id, registration),
        };
        let (Placement::Online(log_dir) | Placement::Offline(log_dir)) = placement;

        let first_offset = match found {
            None => self.first_offset_of_new_log(topic, id, registration, &topic_config),
            Some(_) => Offset::ZERO,
        };

        // A log that was found is opened with its checkpoints, and a new one is empty.
        let open = OpenContext {
            topic_id: dirs::known_topic_id(topic.id),
            recovery_point: found.as_ref().map_or(Offset::ZERO, |found| found.recovery_point),
            former_end: found.as_ref().and_then(|found| self.logs.dirs().former_end(found)),
            log_start_offset: found.as_ref().map_or(first_offset, |found| found.log_start_offset),
            was_compacted: found.as_ref().is_some_and(|found| found.cleaned_up_to.is_some()),
            had_clean_shutdown: self.logs.dirs().get(log_dir).clean_shutdown,
            may_have_lost_writes: self.logs.dirs().get(log_dir).may_have_lost_writes,
            leader_epoch_max: None,
            on_corruption: OnCorruption::Keep { redundant: None },
            journaled: found.as_ref().and_then(|_| {
                self.logs.journaled_batches(id, log_dir, format!("{}-{}", topic.name, id.partition))
            }),
            now,
            seed: cx.random.next_u64(),
        };
        let partition_dir = self.logs.dirs().partition_dir(log_dir, &topic.name, id.partition);
        let high_watermark = found.as_ref().map_or(Offset::ZERO, |found| found.high_watermark);

        // If the replica's disk is missing, an empty log must not take its place while the partition depends
        // on it.
        let is_held = found.is_none() && self.awaits_lost_directory(cx, registration);
        if is_held {
            tracing::error!(
                partition = format!("{}-{}", topic.name, id.partition),
                directory_id = %registration.directory(cx.identity.node_id).unwrap_or(DirectoryId::LOST),
                "the only current replica is offline: its log directory is missing. Mount the disk and restart the \
                 broker, or give its records up by adding the id to the broker config ottla.lost.log.dir.ids"
            );
        }

        let state = match placement {
            _ if is_held => LogState::Offline(None),
            Placement::Online(_) => LogState::Closed { partition_dir, open, is_new: found.is_none() },
            Placement::Offline(_) => LogState::Offline(None),
        };
        let mut partition =
            Partition::new(id, Arc::clone(&topic.name), log_dir, topic_config, state, high_watermark);
        if is_held {
            partition.set_evidence(Evidence::Inaccessible(Reason::DiskMissing));
        }

        match found {
            Some(found) => partition.restore_cleaner_checkpoint(found.cleaned_up_to),
            None if self.logs.dirs().has_lost(registration.directory(cx.identity.node_id)) => {
                partition.mark_log_lost();
            }
            None => {}
        }
        partition
    }

    /// Returns the partition of a replica whose directory is in the trash, or `None` if there is none.
    fn restore_partition(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        topic: &TopicImage,
        topic_config: &Arc<EffectiveTopicConfig>,
        now: Now,
    ) -> Option<Partition> {
        let Taken { replica, is_renamed, error } = self.trash.take(cx, self.logs.dirs(), &topic.name, id)?;
        if let Some(error) = error {
            reach("a restore from the trash fails a directory");
            self.fail_log_dir(cx, replica.log_dir, &error);
        }

        let checkpoints = replica.checkpoints;
        let state = if is_renamed {
            let partition_dir = self.logs.dirs().partition_dir(replica.log_dir, &topic.name, id.partition);
            let open = replica.open_context(topic.id, now, cx.random.next_u64());
            LogState::Closed { partition_dir, open, is_new: false }
        } else {
            // No empty log may take the directory's place. The next start tries again.
            LogState::Offline(None)
        };

        let name = Arc::clone(&topic.name);
        let mut partition = Partition::new(
            id,
            name,
            replica.log_dir,
            Arc::clone(topic_config),
            state,
            checkpoints.high_watermark,
        );
        partition.restore_cleaner_checkpoint(checkpoints.cleaned_up_to);
        if !is_renamed && !self.logs.dirs().get(replica.log_dir).is_offline {
            partition.set_evidence(Evidence::Inaccessible(Reason::Unreadable));
        }
        Some(partition)
    }

    /// Returns `true` if the replica must stay offline until its missing log directory returns, because an
    /// empty log would replace records that no other replica has. An operator ends the wait by listing the
    /// directory in `ottla.lost.log.dir.ids`.
    ///
    /// If none of the broker's log directories was used before, the node has been replaced as a whole, and
    /// has no disk that could return. It then waits only for the partitions that have no other replica.
    fn awaits_lost_directory(&self, cx: &ShardContext, registration: &PartitionRegistration) -> bool {
        let dirs = self.logs.dirs();
        let node_id = cx.identity.node_id;
        let assigned = registration.directory(node_id);
        if !dirs.has_lost(assigned) {
            return false;
        }

        let is_needed =
            registration.replicas.len() == 1 || (dirs.was_used() && registration.depends_on(node_id));
        is_needed && !assigned.is_some_and(|id| cx.config.node.lost_log_dir_ids.contains(&id.to_string()))
    }

    /// Creates empty logs for the replicas of lost directories that an operator has given up, or whose
    /// partitions have another leader now.
    pub(super) fn release_lost_replicas(
        &mut self,
        cx: &mut ShardContext,
        ids: impl IntoIterator<Item = PartitionId>,
        now: Now,
    ) {
        let image = Arc::clone(&cx.image);
        for id in ids {
            if self
                .partitions
                .get(&id)
                .is_some_and(|partition| partition.has_lost_log() && !partition.is_online())
                && let Some(topic) = image.topics.by_id(id.topic_id)
                && let Some(registration) = topic.partition(id.partition)
                && self.logs.dirs().has_lost(registration.directory(cx.identity.node_id))
                && !self.awaits_lost_directory(cx, registration)
            {
                // The replica is created again, and this time gets an empty log.
                self.drop_partition(cx, id, None, now);
                self.apply_partitions(cx, topic, [id.partition].iter(), MetadataSource::Image, now);
                self.report_partitions(cx, [id]);
            }
        }
    }

    /// Returns the offset at which a log without a directory begins. If the checkpoints show that the only
    /// replica had records, it continues after them, so that no consumer skips new records.
    fn first_offset_of_new_log(
        &self,
        topic: &TopicImage,
        id: PartitionId,
        registration: &PartitionRegistration,
        topic_config: &EffectiveTopicConfig,
    ) -> Offset {
        let end = self.logs.dirs().previous_recovery_point(&topic.name, id.partition);

        // A tiered log continues after its remote segments instead.
        if end == Offset::ZERO || registration.replicas.len() > 1 || topic_config.log.tiering.is_some() {
            return Offset::ZERO;
        }

        // The records are lost, which the diagnosis must report.
        let cause = "the directory of the only replica was removed".to_owned();
        let lost =
            FailedRead { topic: topic.name.to_string(), partition: id.partition, offset: Some(end), cause };
        tracing::error!(
            event = LogEvent::LostRecords(lost).as_field(),
            partition = format!("{}-{}", topic.name, id.partition),
            offset = %end,
            "the directory of the only replica is missing; continuing with an empty log after its records"
        );
        end
    }

    /// Chooses the log directory for a new replica: the assigned one, else the preferred one, else the least
    /// used. For a replica that a reassignment adds, that is the one with the most room.
    fn choose_log_dir(
        &mut self,
        cx: &ShardContext,
        topic: &TopicImage,
        id: PartitionId,
        registration: &PartitionRegistration,
    ) -> Placement {
        let assigned = registration.directory(cx.identity.node_id);
        let mut preferred = self.logs.dirs_mut().take_preferred(&topic.name, id.partition);
        if preferred.is_none() && registration.adding_replicas.contains(&cx.identity.node_id) {
            preferred = self.logs.dirs().roomiest(&cx.disk);
        }

        let is_unassigned = assigned.is_none_or(|directory| directory == DirectoryId::UNASSIGNED);
        match preferred {
            Some(dir_index) if is_unassigned => Placement::Online(dir_index),
            _ => self.logs.dirs().choose(assigned, cx.id),
        }
    }

    /// Removes the replicas of a deleted topic, or moves them to the trash.
    fn drop_topic(&mut self, cx: &mut ShardContext, topic: &TopicImage, source: MetadataSource, now: Now) {
        let deletion = CommittedDeletion::by_record(source, &[], cx.identity.node_id);
        for index in topic.partitions.keys() {
            let id = PartitionId { topic_id: topic.id, partition: *index };

            // The image keeps a topic that is in the trash, and also one that has been restored already. In
            // that case the new replicas take their directories back from the trash.
            if !cx.image.keeps_topic(topic.id) {
                self.drop_partition(cx, id, deletion, now);
            } else if let Some(partition) = self.detach_partition(cx, id, None, now) {
                self.move_to_trash(cx, partition, now);
            }
        }

        self.logs.dirs_mut().forget_topic(&topic.name);
        if self.deleted_name_hashes.len() == DELETED_TOPIC_NAMES_MAX {
            self.deleted_name_hashes.pop_front();
        }
        self.deleted_name_hashes.push_back(super::name_hash(&topic.name));
    }

    /// Removes a replica that the metadata no longer has. Without a `deletion`, its directory becomes stray.
    fn drop_partition(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        deletion: Option<CommittedDeletion>,
        now: Now,
    ) {
        if let Some(partition) = self.detach_partition(cx, id, deletion, now) {
            self.remove_partition_dir(cx, partition, deletion, now);
        }
    }

    /// Ends all work on a replica, and returns it. `deletion` applies to the source of a move.
    fn detach_partition(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        deletion: Option<CommittedDeletion>,
        now: Now,
    ) -> Option<Partition> {
        self.cancel_move(cx, id, deletion, now);
        let mut partition = self.partitions.remove(&id)?;

        // A reassignment can bring the same partition back, with a new log, before these jobs have ended.
        if partition.is_flushing() {
            self.logs.orphan_flush(id);
        }

        self.logs.cleaner().cancel(id);
        self.fetchers.unfollow(id);
        self.unconfirmed.remove(&id);
        self.flush_deadlines.cancel(&mut partition);
        self.logs.dirs_mut().adjust_replica_count(partition.log_dir(), -1);

        self.events.push_back(ReplicaEvent::LogClosed(id));
        self.events.push_back(ReplicaEvent::LeadershipEnded(id));
        let waiters = partition.take_waiters();
        let error = cx.missing_partition_error(id);
        self.events.push_back(ReplicaEvent::WaitersReleased { id, waiters, error });

        self.producer_entries.forget(id);
        self.checkpoints.on_deleted(cx, &partition);
        Some(partition)
    }

    /// Renames the directory of a detached replica: for deletion if there is a `deletion`, and otherwise as
    /// stray.
    fn remove_partition_dir(
        &mut self,
        cx: &mut ShardContext,
        mut partition: Partition,
        deletion: Option<CommittedDeletion>,
        now: Now,
    ) {
        // A failed disk may hang. The next start finds the directory to be stray.
        if self.logs.dirs().get(partition.log_dir()).is_offline {
            return;
        }

        let delay = partition.topic_config().log.file_delete_delay;
        let unique_id = cx.random.uuid();
        partition.fence_log_job();

        // A surplus replica may be the last intact copy. It stays stray until another one is known to be
        // intact.
        let immediate_deletion = if is_surplus(cx, &partition) { None } else { deletion };
        let remove = |dir: &Path| match immediate_deletion {
            Some(proof) => delete_replica(&*cx.disk, dir, proof, unique_id).map(Removed::Deleted),
            None => mark_stray(&*cx.disk, dir, unique_id).map(Removed::Stray),
        };
        let removed = match partition.take_log() {
            LogState::Open(log) => match immediate_deletion {
                Some(proof) => log.delete(proof, unique_id).map(Removed::Deleted),
                None => log.mark_stray(unique_id).map(Removed::Stray),
            },
            LogState::Busy { partition_dir, .. } => remove(&partition_dir),
            LogState::Closed { .. } | LogState::Offline(_) => self.remove_unopened(cx, &partition, remove),
        };

        match removed {
            Ok(Removed::Deleted(unlink)) => self.logs.remove_later(unlink, now.mono + delay),
            Ok(Removed::Stray(path)) => match deletion {
                Some(proof) => self.surplus.hold(&partition, path, proof, now.mono),
                None => report_stray(&path, &"a snapshot of the metadata lacks the replica"),
            },
            Err(error) if error.is_not_found() => {}
            // The leftover directory would block a new topic of the same name.
            Err(error) => self.fail_log_dir(cx, partition.log_dir(), &error),
        }
    }

    /// Removes the directory of a log that is not open, unless it belongs to another topic of the same name.
    fn remove_unopened(
        &self,
        cx: &ShardContext,
        partition: &Partition,
        remove: impl FnOnce(&Path) -> Result<Removed, StorageError>,
    ) -> Result<Removed, StorageError> {
        let dir =
            self.logs.dirs().partition_dir(partition.log_dir(), partition.topic(), partition.id().partition);
        match partition_metadata::read(&*cx.disk, &dir)? {
            PartitionMetadata::Known(found) if found != partition.id().topic_id => {
                tracing::warn!(dir = %dir.display(), %found, "directory not deleted: it has another topic id");
                Ok(Removed::Deleted(Unlink::default()))
            }
            _ => remove(&dir),
        }
    }
}
