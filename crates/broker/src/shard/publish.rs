//! What a new image, a finished sync, retention and a stop do to the partitions of a shard.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::GroupCoordinator;
use ottla_coordinator::share_state::ShareStateCoordinator;
use ottla_coordinator::transaction::TransactionCoordinator;
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{MetadataImage, PartitionRegistration, TopicImage};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, DirectoryId, Offset, PartitionId, Uuid};
use ottla_storage::io::StorageError;
use ottla_storage::log::{FlushTicket, Flushed, OpenContext, Unlink, delete_replica};
use ottla_storage::partition_metadata::{self, PartitionMetadata};
use ottla_storage::recovery::OnDamage;

use super::turns::SyncOwner;
use super::{Peer, Shard, ShardEffect, checkpoint_interval};
use crate::api;
use crate::config::internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use crate::config::source::TopicSettings;
use crate::message::{NodeMessage, PartitionCheckpoint};
use crate::partition::{LogCheck, LogState, Partition, PartitionWaiters, ReaderKind, Replicas};
use crate::shard::job::{Job, Removal};
use crate::shard::log_dirs::{self, Place};

/// How long checkpoints of recovered logs wait for each other.
const CHECKPOINT_AFTER_RECOVERY: Duration = Duration::from_millis(500);
/// Maximum number of deleted topics whose names are remembered.
const DELETED_TOPIC_NAMES_MAX: usize = 4096;
/// Delay before a flush that found no file descriptor is retried.
const SYNC_RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The logs that were deleted since the last checkpoint report.
///
/// Checkpoint entries go by name, so those of a deleted log must not be applied to a later log of the same name. A
/// report visits every partition, so a deletion waits for the periodic one unless the name is reused first. After
/// a crash in between, the start drops the entries of every partition that has a `-delete` directory.
#[derive(Default)]
pub(super) struct DeletedLogs {
    names: BTreeSet<(Arc<str>, i32)>,
    /// Whether a `-delete` directory may be gone before the next periodic report, or no such report will come.
    is_urgent: bool,
}

impl Shard {
    /// Takes the first image.
    pub(super) fn adopt(&mut self, image: Arc<MetadataImage>, now: Now) {
        self.image = image;
        let image = Arc::clone(&self.image);
        self.log_dirs.cordon(&self.config.node.cordoned_log_dirs);
        for topic in image.topics.iter() {
            self.take_partitions(topic, topic.partitions.keys(), now);
        }
        self.begin_log_checks();
        self.resume_moves(now);
        self.recover_large_logs(now);
        self.report_replicas(image.topics.iter());
        self.adopt_coordinators::<GroupCoordinator>(now);
        self.adopt_coordinators::<TransactionCoordinator>(now);
        self.adopt_coordinators::<ShareStateCoordinator>(now);
    }

    /// Begins to check the logs for which this broker is still eligible to lead. No log may have been opened yet.
    fn begin_log_checks(&mut self) {
        // The loss of a whole log directory is reported in a way of its own.
        for partition in self.partitions.values_mut().filter(|it| !it.has_lost_log) {
            let LogState::Closed { is_new, .. } = *partition.log_state() else { continue };
            let registration = self.image.topics.partition(partition.id);
            let check = registration.and_then(|it| LogCheck::at_start(it, self.identity.node_id));
            let Some(check) = check.filter(|_| !has_bug(Bug::TrustMissingLog)) else { continue };
            let recovery_point =
                self.log_dirs.former_recovery_point(&partition.topic, partition.id.partition);
            partition.log_check =
                if is_new { check.missing(recovery_point) } else { Some(check.found(recovery_point)) };
        }
    }

    /// Takes a new image: opens what has become ours, drops what is deleted, and lets config changes take effect.
    pub(super) fn publish(&mut self, image: Arc<MetadataImage>, changes: &MetadataChanges, now: Now) {
        self.image = image;
        self.api_versions.forget();
        let image = Arc::clone(&self.image);
        for topic in changes.deleted_topics.values() {
            self.drop_topic(topic, now);
        }
        self.apply_configs(changes, now);
        self.tell_groups(&image, changes, now);
        self.tell_share_states(&image, now);
        let changed = || changes.topics.keys().filter_map(|id| image.topics.by_id(*id));
        for (id, changed) in &changes.topics {
            if let Some(topic) = image.topics.by_id(*id) {
                self.take_partitions(topic, changed.partitions.iter(), now);
            }
        }
        if !changes.brokers.is_empty() {
            let replicas = self.partitions.values_mut().filter_map(|partition| partition.replicas.as_mut());
            replicas.for_each(|replicas| replicas.brokers_changed(&image));
        }
        if changes.features {
            // Directories may count from now on.
            self.report_replicas(image.topics.iter());
        } else {
            self.report_changed(changes);
        }
        for (topic_id, changed) in &changes.topics {
            for index in &changed.partitions {
                self.go_on_moving(PartitionId { topic_id: *topic_id, partition: *index }, now);
            }
        }
        let has_changed = |name: &str| changed().any(|topic| &*topic.name == name);
        if has_changed(CONSUMER_OFFSETS) {
            self.adopt_coordinators::<GroupCoordinator>(now);
        }
        if has_changed(TRANSACTION_STATE) {
            self.adopt_coordinators::<TransactionCoordinator>(now);
            // Whoever comes to a new coordinator wants one.
            api::init_producer_id::ask(self);
        }
        if has_changed(SHARE_GROUP_STATE) {
            self.adopt_coordinators::<ShareStateCoordinator>(now);
        }
        if changes.features {
            self.tell_transaction_version(now);
        }
        if self.deleted_logs.is_urgent {
            self.report_checkpoints();
        }
        self.run_coordinators(now);
    }

    /// Takes what the cluster's state says of these partitions of a topic.
    fn take_partitions<'a>(&mut self, topic: &TopicImage, indexes: impl Iterator<Item = &'a i32>, now: Now) {
        let mut settings = None;
        for index in indexes {
            let Some(registration) = topic.partition(*index) else { continue };
            let id = PartitionId { topic_id: topic.id, partition: *index };
            if !self.is_owner(id) {
                continue;
            }
            if !registration.replicas.contains(&self.identity.node_id) {
                self.drop_partition(id, now);
                continue;
            }
            if !self.partitions.contains_key(&id) {
                if self.deleted_logs.names.contains(&(Arc::clone(&topic.name), *index)) {
                    self.report_checkpoints();
                }
                let settings = settings.get_or_insert_with(|| {
                    Arc::new(TopicSettings::of_topic(&topic.name, &self.image, &self.config))
                });
                let partition = self.make_partition(id, topic, registration, Arc::clone(settings), now);
                if partition.is_tiered() {
                    super::tiered::report_tiered(&partition);
                }
                self.log_dirs.count(partition.log_dir, 1);
                self.partitions.insert(id, partition);
                self.unopened.push_back(id);
            }
            self.take_registration(id, registration, now);
        }
    }

    /// Leads, follows, or does neither, as the controller has decided.
    fn take_registration(&mut self, id: PartitionId, registration: &PartitionRegistration, now: Now) {
        let (image, config) = (Arc::clone(&self.image), Arc::clone(&self.config));
        let leads = registration.leader == self.identity.node_id;
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let resigns = partition.is_leader && !leads;
        let is_new_reign = registration.leader_epoch > partition.leader_epoch;
        let replicas = Replicas::of(registration, &image, &partition.settings, &config);
        let (had_followers, has_followers) = (partition.replicas.is_some(), replicas.is_some());
        partition.take_replicas(replicas, now.mono);
        let was_quarantined = partition.is_quarantined();
        let local = self.identity.node_id;
        partition.log_check = partition.log_check.and_then(|check| check.updated(registration, local));
        if was_quarantined && !partition.is_quarantined() {
            self.unopened.push_back(id);
        }
        let needs_sync = partition.sync_if_exposed();
        let is_spare = !leads && registration.has_leader() && !may_lead(registration, self.identity.node_id);
        if partition.set_spare(is_spare) {
            self.unopened.push_back(id);
        }
        if leads && is_new_reign {
            let led_before = partition.is_leader;
            partition.become_leader(registration.leader_epoch, now.mono);
            self.unfollow(id);
            if led_before {
                // What share groups have had is written down under the old epoch.
                self.drop_share_partition(id);
            }
        } else if leads {
            partition.restore_leadership(now.mono);
        } else if is_new_reign || resigns {
            partition.become_follower(registration.leader_epoch);
            if has_followers && registration.has_leader() {
                self.follow(id, registration.leader, registration.leader_epoch);
            } else {
                self.unfollow(id);
            }
        }
        if resigns {
            self.release_resigned(id, now);
        }
        if needs_sync || (had_followers && !has_followers && leads) {
            self.touch(id);
        }
        if has_followers && leads {
            let interval = self.lag_check_interval();
            self.isr_changes.check_lag_at(now.mono + interval);
            self.touch(id);
        }
    }

    /// The partition is led here no longer. Whoever waits for it is told at once.
    fn release_resigned(&mut self, id: PartitionId, now: Now) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            let waiters = partition.take_waiters();
            self.release_waiters(id, waiters, ErrorCode::NOT_LEADER_OR_FOLLOWER, now);
        }
        self.drop_share_partition(id);
    }

    fn make_partition(
        &mut self,
        id: PartitionId,
        topic: &TopicImage,
        registration: &PartitionRegistration,
        settings: Arc<TopicSettings>,
        now: Now,
    ) -> Partition {
        let found = self.log_dirs.take_found(&topic.name, id.partition);
        let place = match &found {
            Some(found) => Place::Online(found.log_dir),
            None => self.place(topic, id, registration),
        };
        let (Place::Online(log_dir) | Place::Offline(log_dir)) = place;
        let open = OpenContext {
            topic_id: log_dirs::known(topic.id),
            recovery_point: found.as_ref().map_or(Offset::ZERO, |found| found.recovery_point),
            log_start_offset: found.as_ref().map_or(Offset::ZERO, |found| found.log_start_offset),
            was_compacted: found.as_ref().is_some_and(|found| found.cleaned_up_to.is_some()),
            had_clean_shutdown: self.log_dirs.get(log_dir).clean_shutdown,
            on_damage: OnDamage::Refuse,
            now,
            seed: self.next_seed(),
        };
        let folder = self.log_dirs.folder(log_dir, &topic.name, id.partition);
        let high_watermark = found.as_ref().map_or(Offset::ZERO, |found| found.high_watermark);
        let state = match place {
            Place::Online(_) => LogState::Closed { folder, open, is_new: found.is_none() },
            Place::Offline(_) => LogState::Offline,
        };
        let mut partition =
            Partition::new(id, Arc::clone(&topic.name), log_dir, settings, state, high_watermark);
        partition.has_lost_log =
            found.is_none() && self.log_dirs.has_lost(registration.directory(self.identity.node_id));
        partition.cleaned_up_to = found.and_then(|found| found.cleaned_up_to);
        partition
    }

    /// Where a replica goes that has no folder: where the cluster's state says, else where somebody has asked for.
    fn place(&mut self, topic: &TopicImage, id: PartitionId, registration: &PartitionRegistration) -> Place {
        let assigned = registration.directory(self.identity.node_id);
        let wish = self.log_dirs.take_wish(&topic.name, id.partition);
        match wish.filter(|_| assigned.is_none_or(|id| id == DirectoryId::UNASSIGNED)) {
            Some(at) => Place::Online(at),
            None => self.log_dirs.place(assigned, self.id),
        }
    }

    fn drop_topic(&mut self, topic: &TopicImage, now: Now) {
        for index in topic.partitions.keys() {
            self.drop_partition(PartitionId { topic_id: topic.id, partition: *index }, now);
        }
        self.log_dirs.forget_topic(&topic.name);
        if self.deleted_topic_names.len() == DELETED_TOPIC_NAMES_MAX {
            self.deleted_topic_names.pop_front();
        }
        self.deleted_topic_names.push_back(Arc::clone(&topic.name));
        self.groups.host.topic_deleted(&topic.name, topic.id);
        self.share_states.host.topic_deleted(&topic.name, topic.id);
    }

    /// The partition is deleted, or all its replicas are elsewhere by now.
    fn drop_partition(&mut self, id: PartitionId, now: Now) {
        self.give_up_move(id, now);
        let Some(mut partition) = self.partitions.remove(&id) else { return };
        // A reassignment can bring the same partition back, with a new log, before these jobs have ended.
        if partition.is_syncing() {
            self.sync_turns.orphan(id);
        }
        self.cleaner.cancel(id);
        self.unfollow(id);
        self.unconfirmed.remove(&id);
        if let Some(deadline) = partition.flush_deadline {
            self.flush_deadlines.remove(&(deadline, id));
        }
        self.log_dirs.count(partition.log_dir, -1);
        self.unload_coordinators(id);
        self.drop_share_partition(id);
        let waiters = partition.take_waiters();
        self.release_waiters(id, waiters, self.missing_partition_error(id), now);
        self.deleted_logs.names.insert((Arc::clone(&partition.topic), id.partition));
        self.deleted_logs.is_urgent |=
            self.stopping || partition.settings.log.file_delete_delay < 2 * checkpoint_interval(&self.config);
        self.delete_folder(partition, now);
    }

    fn delete_folder(&mut self, mut partition: Partition, now: Now) {
        // A failed disk may hang. The next start finds the directory to be stray.
        if self.log_dirs.get(partition.log_dir).is_offline {
            return;
        }
        let delay = partition.settings.log.file_delete_delay;
        let unique_id = self.next_uuid();
        let deleted = match partition.take_log() {
            LogState::Open(log) => log.delete(unique_id),
            LogState::Closed { .. } | LogState::Offline => self.delete_unopened(&partition, unique_id),
        };
        match deleted {
            Ok(unlink) => self.remove_later(unlink, now.mono + delay),
            Err(error) if error.is_not_found() => {}
            // Another topic of this name would find it in its way.
            Err(error) => self.fail_log_dir(partition.log_dir, &error, now),
        }
    }

    /// Deletes the directory of a log that is not open, unless it belongs to another topic of the same name.
    fn delete_unopened(&self, partition: &Partition, unique_id: Uuid) -> Result<Unlink, StorageError> {
        let dir = self.log_dirs.folder(partition.log_dir, &partition.topic, partition.id.partition);
        match partition_metadata::read(&*self.disk, &dir)? {
            PartitionMetadata::Known(found) if found != partition.id.topic_id => {
                tracing::warn!(dir = %dir.display(), %found, "directory not deleted: it has another topic id");
                Ok(Unlink::default())
            }
            _ => delete_replica(&*self.disk, &dir, unique_id),
        }
    }

    /// Whoever waits for a partition that is gone, offline or led elsewhere gets the answer now.
    pub(super) fn release_waiters(
        &mut self,
        id: PartitionId,
        waiters: PartitionWaiters,
        error: ErrorCode,
        now: Now,
    ) {
        for (_, waiter) in waiters.produces {
            api::produce::fail(self, waiter, id, error);
            api::transactions::markers::fail(self, waiter, id, error);
            api::delete_records::fail(self, waiter, id, error);
        }
        for waiter in waiters.fetches {
            api::fetch::conclude(self, waiter, now);
        }
    }

    /// Opens some of the logs that nobody has touched yet, so that every partition has its folder soon.
    pub(super) fn open_some(&mut self, count: usize, now: Now) {
        let disk = Arc::clone(&self.disk);
        let mut unusable = Vec::new();
        for _ in 0..count {
            let Some(id) = self.unopened.pop_front() else { break };
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            // Failures are logged there, and the partition is offline.
            let Ok(log) = partition.log(&disk, now) else {
                unusable.push(id);
                continue;
            };
            let lookup = log.read_timestamps_ahead();
            // A leader may need a sync before it commits what it has recovered.
            if partition.replicas.is_some() && partition.wants_sync() {
                self.touch(id);
            }
            if let Some(lookup) = lookup {
                self.push(ShardEffect::Run(Job::ReadTimestamps(lookup)));
            }
        }
        self.report_quarantined_replicas(&unusable);
    }

    /// Notes that a partition has something for whoever waits.
    pub(crate) fn touch(&mut self, id: PartitionId) {
        if self.touched.last() != Some(&id) {
            self.touched.push(id);
        }
    }

    /// Starts a sync if somebody waits for one, and answers whoever need not wait any more.
    pub(super) fn settle(&mut self, id: PartitionId, now: Now) {
        self.go_on_moving(id, now);
        self.apply_flush_policy(id, now);
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if partition.is_leader && partition.replicas.is_some() {
            partition.advance_high_watermark(now.mono);
        }
        if partition.wants_sync() {
            self.sync_in_turn(id, now);
        }
        self.maybe_resume_fetching(id);
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if partition.replicas.as_ref().is_some_and(|replicas| replicas.wants_change()) {
            self.isr_changes.want(id);
        }
        self.complete_produces(id);
        self.wake_fetches(id, now);
        self.wake_followers(id, now);
        api::delete_records::advance(self, id);
        self.wake_share_fetches(id);
        self.tell_coordinator(id, now);
    }

    fn complete_produces(&mut self, id: PartitionId) {
        loop {
            let Some(partition) = self.partitions.get_mut(&id) else { return };
            let acknowledgeable = partition.acknowledgeable();
            match partition.produce_waiters.front() {
                Some((needed, waiter)) if *needed <= acknowledgeable => {
                    let waiter = *waiter;
                    partition.produce_waiters.pop_front();
                    api::produce::advance(self, waiter, id);
                    api::transactions::markers::advance(self, waiter, id);
                }
                _ => return,
            }
        }
    }

    fn wake_fetches(&mut self, id: PartitionId, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if partition.fetch_waiters.is_empty() || partition.fetch_seen == partition.high_watermark {
            return;
        }
        partition.fetch_seen = partition.high_watermark;
        for waiter in std::mem::take(&mut partition.fetch_waiters) {
            if api::fetch::retry(self, waiter, now)
                && let Some(partition) = self.partitions.get_mut(&id)
            {
                partition.fetch_waiters.push(waiter);
            }
        }
    }

    /// The same for followers, which read to the end of the log.
    fn wake_followers(&mut self, id: PartitionId, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let end = partition.readable_end(ReaderKind::Follower);
        let Some(replicas) = &mut partition.replicas else { return };
        if replicas.waiters.is_empty() || replicas.waiters_seen == end {
            return;
        }
        replicas.waiters_seen = end;
        for waiter in std::mem::take(&mut replicas.waiters) {
            if api::fetch::retry(self, waiter, now)
                && let Some(replicas) = self.partitions.get_mut(&id).and_then(|it| it.replicas.as_mut())
            {
                replicas.waiters.push(waiter);
            }
        }
    }

    fn tell_coordinator(&mut self, id: PartitionId, now: Now) {
        let Some(partition) = self.partitions.get(&id) else { return };
        let committed = partition.acknowledgeable();
        match &*partition.topic {
            CONSUMER_OFFSETS => self.groups.host.committed(id, committed, now),
            TRANSACTION_STATE => self.transactions.host.committed(id, committed, now),
            SHARE_GROUP_STATE => self.share_states.host.committed(id, committed, now),
            _ => {}
        }
        self.run_coordinators(now);
    }

    /// A sync has ended.
    pub(super) fn flushed(&mut self, id: PartitionId, result: Result<Flushed, StorageError>, now: Now) {
        if self.sync_turns.end(id) == SyncOwner::DeletedLog {
            // The partition's new log, if there is one, may be waiting to flush.
            self.touch(id);
            return self.stop_if_done();
        }
        match result {
            Ok(flushed) => {
                if let Some(partition) = self.partitions.get_mut(&id) {
                    if partition.end_sync(&flushed) {
                        self.next_checkpoint = self.next_checkpoint.min(now.mono + CHECKPOINT_AFTER_RECOVERY);
                    }
                    self.touch(id);
                }
            }
            Err(error) => {
                if error.is_out_of_files() {
                    // Descriptors come free at once, and acknowledgements wait for the retry.
                    self.next_checkpoint = self.next_checkpoint.min(now.mono + SYNC_RETRY_BACKOFF);
                }
                self.fail_directory(id, &error, now);
                if let Some(partition) = self.partitions.get_mut(&id) {
                    partition.abandon_sync();
                }
            }
        }
        self.stop_if_done();
    }

    /// Directories in which a log could not be opened, for a failure of the disk, are offline.
    pub(super) fn fail_unopened(&mut self, now: Now) {
        let failures = self.partitions.values_mut().filter_map(|p| Some((p.id, p.disk_failure.take()?)));
        let failures: Vec<_> = failures.collect();
        for (id, error) in failures {
            self.fail_directory(id, &error, now);
        }
    }

    /// A log directory failed: every replica in it is offline until the broker starts again. A full disk is no failure: whatever it
    /// did not take is tried again.
    pub(crate) fn fail_directory(&mut self, id: PartitionId, error: &StorageError, now: Now) {
        if error.is_full() {
            self.resign(id);
        }
        if let Some(at) = self.partitions.get(&id).map(|partition| partition.log_dir) {
            self.fail_log_dir(at, error, now);
        }
    }

    /// The log directory at this index of the list failed.
    pub(super) fn fail_log_dir(&mut self, at: usize, error: &StorageError, now: Now) {
        if error.is_passing() {
            tracing::warn!(%error, "the disk has no room: tried again later");
            return;
        }
        if self.log_dirs.get(at).is_offline {
            return;
        }
        let path = self.log_dirs.get(at).path.display().to_string();
        tracing::error!(%error, path, "log directory failed: its replicas are offline until the broker starts again");
        let log_dir = self.log_dirs.get(at).index;
        self.push(ShardEffect::ToNode(NodeMessage::LogDirFailed { log_dir }));
        for shard in self.others() {
            self.tell(shard, Peer::DirectoryFailed { at });
        }
        self.lose_directory(at, now);
    }

    /// Takes every replica in a log directory offline.
    pub(super) fn lose_directory(&mut self, at: usize, now: Now) {
        if self.log_dirs.get(at).is_offline {
            return;
        }
        // The controller looks for new leaders where it knows that the replica lay here.
        self.report_lost_replicas(at);
        self.log_dirs.take_offline(at);
        self.end_moves_of(at);
        for partition in self.partitions.values_mut().filter(|partition| partition.log_dir == at) {
            partition.take_offline();
        }
        let in_it: Vec<PartitionId> =
            self.partitions.values().filter(|p| p.log_dir == at).map(|p| p.id).collect();
        for id in in_it {
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            let waiters = partition.take_waiters();
            self.release_waiters(id, waiters, ErrorCode::KAFKA_STORAGE_ERROR, now);
            // Each fetch would tell the leader that the replica is in sync, as long as nothing is written.
            self.unfollow(id);
            self.cleaner.cancel(id);
            self.unload_coordinators(id);
            self.drop_share_partition(id);
        }
        self.run_coordinators(now);
    }

    /// Begins the syncs that somebody waits for and that could not begin: the disk was full.
    pub(super) fn retry_syncs(&mut self) {
        let waiting = self.partitions.values().filter(|partition| partition.wants_sync()).map(|it| it.id);
        let waiting: Vec<PartitionId> = waiting.collect();
        for id in waiting {
            self.touch(id);
        }
    }

    /// Applies retention to every open log.
    pub(super) fn retain(&mut self, now: Now) {
        let ids: Vec<PartitionId> = self.partitions.keys().copied().collect();
        for id in ids {
            let is_stalled =
                self.partitions.get(&id).is_some_and(|it| self.log_dirs.get(it.log_dir).is_stalled);
            if self.cleaner.is_cleaning(id) || is_stalled {
                continue;
            }
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            let high_watermark = partition.high_watermark;
            let delay = partition.settings.log.file_delete_delay;
            let expiration_ms = partition.settings.log.producer_id_expiration_ms;
            partition.verifications.expire(now.wall, expiration_ms);
            let Some(log) = partition.open_log() else { continue };
            log.expire_producers(now.wall);
            let restored = log.restore_transaction_indexes();
            match restored.and_then(|()| log.delete_old_segments(high_watermark, now.wall)) {
                Ok(retained) if retained.dropped.is_empty() => {}
                Ok(retained) => {
                    tracing::info!(partition = partition.name(), dropped = ?retained.dropped, "segments deleted");
                    self.remove_later(retained.unlink, now.mono + delay);
                }
                Err(error) => self.fail_directory(id, &error, now),
            }
        }
    }

    pub(crate) fn remove_later(&mut self, unlink: Unlink, at: Monotonic) {
        if !unlink.is_empty() {
            self.removals.push(Removal { at, unlink });
        }
    }

    pub(super) fn run_removals(&mut self, now: Monotonic) {
        while self.removals.first_due().is_some_and(|at| at <= now) {
            if let Some(removal) = self.removals.pop() {
                let disk = Arc::clone(&self.disk);
                self.effects.push_back(ShardEffect::Run(Job::Remove { disk, unlink: removal.unlink }));
            }
        }
    }

    /// Tells the control plane where every log stands.
    pub(super) fn report_checkpoints(&mut self) {
        self.deleted_logs = DeletedLogs::default();
        let entries = if self.stopping {
            // The logs are closed. What was said of them last stays true, but for those that are deleted.
            let names = self.partitions.values().map(|it| (Arc::clone(&it.topic), it.id.partition));
            let names: BTreeSet<_> = names.collect();
            self.last_report.retain(|entry| names.contains(&(Arc::clone(&entry.topic), entry.partition)));
            self.last_report.clone()
        } else {
            let logs = self.partitions.values().filter_map(|it| checkpoint(&self.log_dirs, it));
            logs.chain(self.copy_checkpoints()).collect()
        };
        let shard = self.id;
        self.push(ShardEffect::ToNode(NodeMessage::Checkpoints { shard, entries }));
    }

    /// Where the copies stand that do not serve yet. Nothing of them has been read: their high watermark is their end.
    fn copy_checkpoints(&self) -> impl Iterator<Item = PartitionCheckpoint> + '_ {
        self.copies().filter_map(|(id, at, copy)| {
            Some(PartitionCheckpoint {
                log_dir: self.log_dirs.get(at).index,
                topic: Arc::clone(&self.partitions.get(&id)?.topic),
                partition: id.partition,
                recovery_point: copy.recovery_point,
                log_start_offset: copy.log_start_offset,
                high_watermark: copy.end_offset,
                cleaned_up_to: None,
            })
        })
    }

    /// Answers everybody, closes every log, and has all of it synced.
    pub(super) fn stop(&mut self, now: Now) {
        self.stopping = true;
        crate::api::request_memory::close_waiting(self);
        self.stop_cleaning(now);
        self.groups.host.unload_all();
        self.transactions.host.unload_all();
        self.share_states.host.unload_all();
        self.run_coordinators(now);
        for id in self.purgatory.ids_where(|_| true) {
            self.expire(id, now);
        }
        self.report_checkpoints_at_end();
        let ids: Vec<PartitionId> = self.partitions.keys().copied().collect();
        let mut by_dir = std::collections::BTreeMap::<usize, Vec<_>>::new();
        for id in ids {
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            let log = match partition.take_log() {
                LogState::Open(log) => log,
                LogState::Closed { open, is_new, .. } => {
                    // What a crash has left and nobody has read since must be read at the next start.
                    self.is_close_clean &= is_new || open.had_clean_shutdown;
                    continue;
                }
                LogState::Offline => {
                    // What could not be opened must be looked at again. A failed directory is not vouched for anyway.
                    self.is_close_clean &= self.log_dirs.get(partition.log_dir).is_offline;
                    continue;
                }
            };
            match log.close() {
                Ok(ticket) => by_dir.entry(partition.log_dir).or_default().push(ticket),
                Err(error) => {
                    tracing::error!(partition = partition.name(), %error, "log cannot be closed cleanly");
                    self.is_close_clean = false;
                }
            }
        }
        for (at, tickets) in by_dir {
            self.sync_closed(at, tickets);
        }
        self.close_moving_logs();
        self.stop_if_done();
    }

    fn sync_closed(&mut self, at: usize, tickets: Vec<FlushTicket>) {
        let path = self.log_dirs.get(at).path.clone();
        let disk = Arc::clone(&self.disk);
        self.closing += 1;
        self.effects.push_back(ShardEffect::Run(Job::Close { disk, path, tickets }));
    }

    /// Closes the logs of moves that no other thread has: the next life of the broker goes on with them.
    pub(super) fn close_moving_logs(&mut self) {
        for (at, result) in self.take_moving_logs() {
            match result {
                Ok(ticket) => self.sync_closed(at, vec![ticket]),
                Err(error) => {
                    tracing::error!(%error, "the copy of a replica cannot be closed cleanly");
                    self.is_close_clean = false;
                }
            }
        }
    }

    pub(super) fn closed(&mut self, result: Result<(), StorageError>) {
        if let Err(error) = result {
            tracing::error!(%error, "logs cannot be synced: the next start recovers them");
            self.is_close_clean = false;
        }
        self.closing -= 1;
        self.stop_if_done();
    }

    pub(super) fn stop_if_done(&mut self) {
        // This runs after every sync, and the check below visits all partitions.
        if !self.stopping || self.has_stopped {
            return;
        }
        // A sync that is under way may fail, and then no later one of the same file would say so.
        let is_syncing = || self.partitions.values().any(Partition::is_syncing);
        let is_busy =
            self.closing > 0 || is_syncing() || self.cleaner.is_running() || self.moves.is_running();
        if is_busy {
            return;
        }
        self.has_stopped = true;
        let shard = self.id;
        self.push(ShardEffect::ToNode(NodeMessage::ShardStopped { shard, is_clean: self.is_close_clean }));
        self.push(ShardEffect::Stopped);
    }

    /// The last checkpoints: every log is synced up to its end when they are written.
    fn report_checkpoints_at_end(&mut self) {
        let mut entries: Vec<PartitionCheckpoint> = Vec::new();
        for partition in self.partitions.values() {
            if let Some(mut entry) = checkpoint(&self.log_dirs, partition) {
                if let LogState::Open(log) = partition.log_state() {
                    (entry.recovery_point, entry.log_start_offset) =
                        (log.log_end_offset(), log.log_start_offset());
                }
                entries.push(entry);
            }
        }
        entries.extend(self.copy_checkpoints());
        self.last_report.clone_from(&entries);
        let shard = self.id;
        self.push(ShardEffect::ToNode(NodeMessage::Checkpoints { shard, entries }));
    }

    /// The answer for a partition of which this broker has no replica, or that does not exist.
    pub(crate) fn missing_partition_error(&self, id: PartitionId) -> ErrorCode {
        match self.image.topics.partition(id) {
            Some(_) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        }
    }
}

/// Whether the controller may make this broker the leader: it is in sync, or eligible. It knows of a replica whose log is lost.
fn may_lead(registration: &PartitionRegistration, id: BrokerId) -> bool {
    registration.isr.contains(&id)
        || (registration.elr.contains(&id) && registration.directory(id) != Some(DirectoryId::LOST))
}

fn checkpoint(log_dirs: &log_dirs::LogDirs, partition: &Partition) -> Option<PartitionCheckpoint> {
    let (recovery_point, log_start_offset) = match partition.log_state() {
        LogState::Open(log) => (log.recovery_point_checkpoint(), log.log_start_checkpoint()),
        LogState::Closed { open, is_new: false, .. } => (open.recovery_point, open.log_start_offset),
        LogState::Closed { .. } => return None,
        // What is known of a damaged log is true when it is mended, too.
        LogState::Offline => {
            partition.damaged_log().map(|open| (open.recovery_point, open.log_start_offset))?
        }
    };
    Some(PartitionCheckpoint {
        log_dir: log_dirs.get(partition.log_dir).index,
        topic: Arc::clone(&partition.topic),
        partition: partition.id.partition,
        recovery_point,
        log_start_offset,
        high_watermark: partition.high_watermark,
        cleaned_up_to: match partition.log_state() {
            LogState::Open(log) => log.cleaner_checkpoint(),
            LogState::Closed { .. } | LogState::Offline => partition.cleaned_up_to,
        },
    })
}
