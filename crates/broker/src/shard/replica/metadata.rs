//! Applies a new metadata image to the replicas: creates and deletes them, and makes them leaders or followers.
//!
//! Source: Kafka `ReplicaManager.applyDelta`.

use std::sync::Arc;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{PartitionRegistration, TopicImage};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, DirectoryId, Offset, PartitionId, Uuid};
use ottla_storage::io::StorageError;
use ottla_storage::log::{OpenContext, Unlink, delete_replica};
use ottla_storage::partition_metadata::{self, PartitionMetadata};
use ottla_storage::recovery::OnCorruption;

use super::checkpoints::checkpoint_interval;
use super::partition::{LogState, Partition, Replicas};
use super::tiered::report_tiered;
use super::{ReplicaEvent, ReplicaManager};
use crate::config::source::EffectiveTopicConfig;
use crate::shard::context::ShardContext;
use crate::shard::log_manager::dirs::{self, Place};

/// Maximum number of deleted topics whose names are remembered.
const DELETED_TOPIC_NAMES_MAX: usize = 4096;

impl ReplicaManager {
    /// Takes the first image.
    pub(crate) fn adopt(&mut self, cx: &mut ShardContext, now: Now) {
        let image = Arc::clone(&cx.image);
        self.logs.dirs_mut().cordon(&cx.config.node.cordoned_log_dirs);
        for topic in image.topics.iter() {
            self.take_partitions(cx, topic, topic.partitions.keys(), now);
        }
        self.begin_log_checks(cx);
        self.resume_moves(cx, now);
        self.recover_large_logs(cx, now);
        self.report_replicas(cx, image.topics.iter());
    }

    /// Takes a new image: opens what has become ours, drops what is deleted, and lets config changes take effect.
    pub(crate) fn apply_metadata(&mut self, cx: &mut ShardContext, changes: &MetadataChanges, now: Now) {
        let image = Arc::clone(&cx.image);
        for topic in changes.deleted_topics.values() {
            self.drop_topic(cx, topic, now);
        }
        self.apply_configs(cx, changes, now);

        for (id, changed) in &changes.topics {
            if let Some(topic) = image.topics.by_id(*id) {
                self.take_partitions(cx, topic, changed.partitions.iter(), now);
            }
        }
        if !changes.brokers.is_empty() {
            let replicas = self.partitions.values_mut().filter_map(|partition| partition.replicas.as_mut());
            replicas.for_each(|replicas| replicas.brokers_changed(&image));
        }
        if changes.features {
            // Directories may count from now on.
            self.report_replicas(cx, image.topics.iter());
        } else {
            self.report_changed(cx, changes);
        }
        for (topic_id, changed) in &changes.topics {
            for index in &changed.partitions {
                self.go_on_moving(cx, PartitionId { topic_id: *topic_id, partition: *index }, now);
            }
        }

        if self.deleted_logs.is_urgent {
            self.report_checkpoints(cx);
        }
    }

    /// Takes what the cluster's state says of these partitions of a topic.
    fn take_partitions<'a>(
        &mut self,
        cx: &mut ShardContext,
        topic: &TopicImage,
        indexes: impl Iterator<Item = &'a i32>,
        now: Now,
    ) {
        let mut settings = None;
        for index in indexes {
            let Some(registration) = topic.partition(*index) else { continue };
            let id = PartitionId { topic_id: topic.id, partition: *index };
            if !cx.is_owner(id) {
                continue;
            }
            if !registration.replicas.contains(&cx.identity.node_id) {
                self.drop_partition(cx, id, now);
                continue;
            }
            if !self.partitions.contains_key(&id) {
                if self.deleted_logs.names.contains(&(Arc::clone(&topic.name), *index)) {
                    self.report_checkpoints(cx);
                }
                let settings = settings.get_or_insert_with(|| {
                    Arc::new(EffectiveTopicConfig::of_topic(&topic.name, &cx.image, &cx.config))
                });
                let partition = self.make_partition(cx, id, topic, registration, Arc::clone(settings), now);
                if partition.is_tiered() {
                    report_tiered(&partition);
                }
                self.logs.dirs_mut().count(partition.log_dir, 1);
                self.partitions.insert(id, partition);
                self.unopened.push_back(id);
            }
            self.take_registration(cx, id, registration, now);
        }
    }

    /// Leads, follows, or does neither, as the controller has decided.
    fn take_registration(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        registration: &PartitionRegistration,
        now: Now,
    ) {
        let (image, config) = (Arc::clone(&cx.image), Arc::clone(&cx.config));
        let leads = registration.leader == cx.identity.node_id;
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let resigns = partition.is_leader && !leads;
        let is_new_reign = registration.leader_epoch > partition.leader_epoch;
        let replicas = Replicas::of(registration, &image, &partition.settings, &config);
        let (had_followers, has_followers) = (partition.replicas.is_some(), replicas.is_some());
        partition.take_replicas(replicas, now.mono);
        let was_quarantined = partition.is_quarantined();
        let local = cx.identity.node_id;
        partition.log_check = partition.log_check.and_then(|check| check.updated(registration, local));
        if was_quarantined && !partition.is_quarantined() {
            self.unopened.push_back(id);
        }
        let needs_sync = partition.sync_if_exposed();
        let is_spare = !leads && registration.has_leader() && !may_lead(registration, cx.identity.node_id);
        if partition.set_spare(is_spare) {
            self.unopened.push_back(id);
        }
        if leads && is_new_reign {
            let led_before = partition.is_leader;
            partition.become_leader(registration.leader_epoch, now.mono);
            self.unfollow(id);
            if led_before {
                // What share groups have had is written down under the old epoch.
                self.events.push_back(ReplicaEvent::LeadershipEnded(id));
            }
        } else if leads {
            partition.restore_leadership(now.mono);
        } else if is_new_reign || resigns {
            partition.become_follower(registration.leader_epoch);
            if has_followers && registration.has_leader() {
                self.follow(cx, id, registration.leader, registration.leader_epoch);
            } else {
                self.unfollow(id);
            }
        }
        if resigns {
            self.release_resigned(id);
        }
        if needs_sync || (had_followers && !has_followers && leads) {
            self.touch(id);
        }
        if has_followers && leads {
            let interval = self.lag_check_interval(cx);
            self.isr_changes.check_lag_at(now.mono + interval);
            self.touch(id);
        }
    }

    /// The partition is led here no longer. Whoever waits for it is told at once.
    fn release_resigned(&mut self, id: PartitionId) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            let waiters = partition.take_waiters();
            let error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            self.events.push_back(ReplicaEvent::WaitersReleased { id, waiters, error });
        }
        self.events.push_back(ReplicaEvent::LeadershipEnded(id));
    }

    fn make_partition(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        topic: &TopicImage,
        registration: &PartitionRegistration,
        settings: Arc<EffectiveTopicConfig>,
        now: Now,
    ) -> Partition {
        let found = self.logs.dirs_mut().take_found(&topic.name, id.partition);
        let place = match &found {
            Some(found) => Place::Online(found.log_dir),
            None => self.place(cx, topic, id, registration),
        };
        let (Place::Online(log_dir) | Place::Offline(log_dir)) = place;
        let open = OpenContext {
            topic_id: dirs::known(topic.id),
            recovery_point: found.as_ref().map_or(Offset::ZERO, |found| found.recovery_point),
            log_start_offset: found.as_ref().map_or(Offset::ZERO, |found| found.log_start_offset),
            was_compacted: found.as_ref().is_some_and(|found| found.cleaned_up_to.is_some()),
            had_clean_shutdown: self.logs.dirs().get(log_dir).clean_shutdown,
            on_corruption: OnCorruption::Fail,
            now,
            seed: cx.random.next_u64(),
        };
        let folder = self.logs.dirs().folder(log_dir, &topic.name, id.partition);
        let high_watermark = found.as_ref().map_or(Offset::ZERO, |found| found.high_watermark);
        let state = match place {
            Place::Online(_) => LogState::Closed { folder, open, is_new: found.is_none() },
            Place::Offline(_) => LogState::Offline,
        };
        let mut partition =
            Partition::new(id, Arc::clone(&topic.name), log_dir, settings, state, high_watermark);
        partition.has_lost_log =
            found.is_none() && self.logs.dirs().has_lost(registration.directory(cx.identity.node_id));
        partition.cleaned_up_to = found.and_then(|found| found.cleaned_up_to);
        partition
    }

    /// Where a replica goes that has no folder: where the cluster's state says, else where somebody has asked for.
    fn place(
        &mut self,
        cx: &mut ShardContext,
        topic: &TopicImage,
        id: PartitionId,
        registration: &PartitionRegistration,
    ) -> Place {
        let assigned = registration.directory(cx.identity.node_id);
        let wish = self.logs.dirs_mut().take_wish(&topic.name, id.partition);
        match wish.filter(|_| assigned.is_none_or(|id| id == DirectoryId::UNASSIGNED)) {
            Some(at) => Place::Online(at),
            None => self.logs.dirs().place(assigned, cx.id),
        }
    }

    fn drop_topic(&mut self, cx: &mut ShardContext, topic: &TopicImage, now: Now) {
        for index in topic.partitions.keys() {
            self.drop_partition(cx, PartitionId { topic_id: topic.id, partition: *index }, now);
        }
        self.logs.dirs_mut().forget_topic(&topic.name);
        if self.deleted_topic_names.len() == DELETED_TOPIC_NAMES_MAX {
            self.deleted_topic_names.pop_front();
        }
        self.deleted_topic_names.push_back(Arc::clone(&topic.name));
    }

    /// The partition is deleted, or all its replicas are elsewhere by now.
    fn drop_partition(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        self.give_up_move(cx, id, now);
        let Some(mut partition) = self.partitions.remove(&id) else { return };
        // A reassignment can bring the same partition back, with a new log, before these jobs have ended.
        if partition.is_syncing() {
            self.logs.flush_limiter().orphan(id);
        }
        self.logs.cleaner().cancel(id);
        self.unfollow(id);
        self.unconfirmed.remove(&id);
        if let Some(deadline) = partition.flush_deadline {
            self.flush_deadlines.remove(&(deadline, id));
        }
        self.logs.dirs_mut().count(partition.log_dir, -1);
        self.events.push_back(ReplicaEvent::LogClosed(id));
        self.events.push_back(ReplicaEvent::LeadershipEnded(id));
        let waiters = partition.take_waiters();
        let error = cx.missing_partition_error(id);
        self.events.push_back(ReplicaEvent::WaitersReleased { id, waiters, error });
        self.deleted_logs.names.insert((Arc::clone(&partition.topic), id.partition));
        self.deleted_logs.is_urgent |=
            cx.is_stopping || partition.settings.log.file_delete_delay < 2 * checkpoint_interval(&cx.config);
        self.delete_folder(cx, partition, now);
    }

    fn delete_folder(&mut self, cx: &mut ShardContext, mut partition: Partition, now: Now) {
        // A failed disk may hang. The next start finds the directory to be stray.
        if self.logs.dirs().get(partition.log_dir).is_offline {
            return;
        }
        let delay = partition.settings.log.file_delete_delay;
        let unique_id = cx.random.uuid();
        let deleted = match partition.take_log() {
            LogState::Open(log) => log.delete(unique_id),
            LogState::Closed { .. } | LogState::Offline => self.delete_unopened(cx, &partition, unique_id),
        };
        match deleted {
            Ok(unlink) => self.logs.remove_later(unlink, now.mono + delay),
            Err(error) if error.is_not_found() => {}
            // Another topic of this name would find it in its way.
            Err(error) => self.fail_log_dir(cx, partition.log_dir, &error),
        }
    }

    /// Deletes the directory of a log that is not open, unless it belongs to another topic of the same name.
    fn delete_unopened(
        &self,
        cx: &ShardContext,
        partition: &Partition,
        unique_id: Uuid,
    ) -> Result<Unlink, StorageError> {
        let dir = self.logs.dirs().folder(partition.log_dir, &partition.topic, partition.id.partition);
        match partition_metadata::read(&*cx.disk, &dir)? {
            PartitionMetadata::Known(found) if found != partition.id.topic_id => {
                tracing::warn!(dir = %dir.display(), %found, "directory not deleted: it has another topic id");
                Ok(Unlink::default())
            }
            _ => delete_replica(&*cx.disk, &dir, unique_id),
        }
    }
}

/// Whether the controller may make this broker the leader: it is in sync, or eligible. It knows of a replica whose log is lost.
fn may_lead(registration: &PartitionRegistration, id: BrokerId) -> bool {
    registration.isr.contains(&id)
        || (registration.elr.contains(&id) && registration.directory(id) != Some(DirectoryId::LOST))
}
