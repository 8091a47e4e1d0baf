//! Removal of the objects of deleted topics, by the leader of the metadata partition that has their records.
//!
//! Kafka leaves this to the last leader of each partition, which may be down. A topic that the image lacks
//! may also be newer than the image, or the metadata may be from a backup. So a broker acts only if its node
//! has read the record of the deletion. A leader that has caught up from a snapshot has not, and other
//! brokers then take over.
//!
//! The record of a partition's last segment stays until its final purge, and so tells all brokers whether
//! that is still due. A partition that had no segment left may still have the object with its log start
//! offset. No record shows the end of its purge, so each broker that knows of it purges it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{PartitionId, TopicId};
use ottla_storage::remote::RemotePartition;
use ottla_storage::remote::proof::DeletedTopic;

use super::expiration::DELETE_BATCH_MAX;
use super::{RETRY_BACKOFF, RemoteLogManager, SETUP_INTERVAL, start_job, start_write};
use crate::shard::context::ShardContext;
use crate::shard::job::remote::{Cleanup, RemoteWork, Write};

/// Number of task intervals after which a partition's directory is emptied once more, because an upload may
/// have been in flight. The delay is at least the deadline of a call to the store.
const FINAL_PURGE_INTERVALS: u32 = 20;
/// Time after the final purge should have ended, from which a broker replaces the leader.
const TAKEOVER_DELAY: Duration = Duration::from_secs(10);
/// Time for which a topic may be missing from the image before it is reported.
const REPORT_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of purges in flight.
const PURGES_MAX: usize = 8;
/// Maximum number of partitions whose deletion one run announces or begins.
const RUN_PARTITIONS_MAX: usize = 32;

pub(super) struct DeletedTopics {
    next_run: Monotonic,
    /// The topics that the image lacks, with the times at which that was noticed.
    missing: BTreeMap<TopicId, Monotonic>,
    /// Those that a record has deleted.
    confirmed: BTreeSet<TopicId>,
    /// The earliest time at which the node's list of deleted topics is read again.
    next_load: Monotonic,
    /// The partitions of the other topics, with their numbers of segments.
    unknown: Vec<(RemotePartition, usize)>,
    /// The partitions of the missing topics that have had a segment since they were first missed.
    with_segments: BTreeSet<PartitionId>,
    /// The time of each partition's last successful purge, and `true` if that was the final one.
    purged: BTreeMap<PartitionId, (Monotonic, bool)>,
    /// Partitions whose final purge is in flight.
    finishing: BTreeSet<PartitionId>,
    /// Number of purges in flight.
    purge_count: usize,
}

impl DeletedTopics {
    pub fn new(next_run: Monotonic) -> Self {
        Self {
            next_run,
            confirmed: BTreeSet::new(),
            missing: BTreeMap::new(),
            next_load: Monotonic(0),
            unknown: Vec::new(),
            with_segments: BTreeSet::new(),
            purged: BTreeMap::new(),
            finishing: BTreeSet::new(),
            purge_count: 0,
        }
    }

    pub fn deadline(&self) -> Monotonic {
        self.next_run
    }

    pub fn unknown(&self) -> &[(RemotePartition, usize)] {
        &self.unknown
    }

    /// Notes the topics that a new image has erased.
    pub fn on_metadata(&mut self, changes: &MetadataChanges, image: &MetadataImage, now: Now) {
        // A topic that a snapshot merely lacks is not known to be deleted.
        if !changes.is_reloaded {
            self.confirmed.extend(changes.erased_topics(image).map(|topic| topic.id));
        }

        let has_erased = changes.erased_topics(image).next().is_some();
        if has_erased || changes.topics.keys().any(|id| self.missing.contains_key(id)) {
            self.wake(now.mono);
        }
    }

    /// Handles the node's list of the topics whose deletion it has read.
    pub fn on_loaded(&mut self, deleted: Vec<TopicId>, now: Now) {
        let count = self.confirmed.len();
        self.confirmed.extend(deleted.into_iter().filter(|id| self.missing.contains_key(id)));
        if self.confirmed.len() > count {
            self.wake(now.mono);
        }
    }

    pub fn wake(&mut self, time: Monotonic) {
        self.next_run = self.next_run.min(time);
    }
}

impl RemoteLogManager {
    /// Starts the next purges of the partitions of deleted topics, if that is due.
    pub(super) fn run_deleted_topics(&mut self, cx: &mut ShardContext, now: Now) {
        if self.deleted_topics.next_run > now.mono {
            return;
        }
        let interval = cx.config.remote_storage.task_interval;
        self.deleted_topics.next_run = now.mono + interval;

        let final_delay =
            interval.saturating_mul(FINAL_PURGE_INTERVALS).max(cx.config.remote_storage.call_timeout);
        let own = self.partitions_to_purge(cx, final_delay + interval + TAKEOVER_DELAY, now);

        let Some(owner) = self.owner(cx, now) else { return };
        if self.deletes_from() > now.mono {
            return self.deleted_topics.wake(self.deletes_from());
        }

        let mut busy_count = 0;
        for (partition, topic) in own {
            let id = partition.id;
            let state = &mut self.deleted_topics;
            if state.purge_count >= PURGES_MAX || busy_count >= RUN_PARTITIONS_MAX {
                break;
            }
            if self.cleaning.contains(&id) {
                continue;
            }

            let mut segments: Vec<_> = self
                .segments
                .of(id)
                .map(|(segment, _)| Arc::clone(segment))
                .take(DELETE_BATCH_MAX + 1)
                .collect();

            // Hold one segment back. Its record stays until the final purge, so that a new leader of the
            // metadata partition knows that the partition still needs one.
            let last = segments.pop();
            busy_count += usize::from(!segments.is_empty());

            // Choose the segments of the next purge, or `None` for no purge. The order is: all segments but
            // the last, a wait for uploads in flight, and the final purge with the last segment.
            let segments = match (state.purged.get(&id), last) {
                _ if !segments.is_empty() => self.begin_deletion(id, segments),
                // Nothing is left but the last segment, and the directory has not been emptied yet.
                (None, _) => Some(Vec::new()),
                // The final purge has succeeded, and its record is read back.
                (Some((_, true)), None) => {
                    self.segments.remove_if_empty(id);
                    None
                }
                (Some((at, _)), _) if *at + final_delay > now.mono => None,
                (Some(_), last) => {
                    state.finishing.insert(id);
                    busy_count += 1;
                    last.map_or(Some(Vec::new()), |last| self.begin_deletion(id, vec![last]))
                }
            };

            if let Some(segments) = segments {
                self.cleaning.insert(id);
                self.deleted_topics.purge_count += 1;
                start_write(cx, owner.clone(), Write::Cleanup(partition, Cleanup::Purge(segments, topic)));
            }
        }
    }

    /// Returns the partitions of deleted topics that this broker purges, and records those of unknown topics.
    fn partitions_to_purge(
        &mut self,
        cx: &mut ShardContext,
        takeover_delay: Duration,
        now: Now,
    ) -> Vec<(RemotePartition, DeletedTopic)> {
        let led = cx.led_partitions(REMOTE_LOG_METADATA);
        let missing =
            self.segments.partitions().filter(|partition| !cx.image.keeps_topic(partition.id.topic_id));
        let missing: Vec<_> = missing.cloned().collect();

        // Update the topics that are missing. Each keeps the time at which that was first noticed.
        let state = &mut self.deleted_topics;
        let since = |id| (id, state.missing.get(&id).copied().unwrap_or(now.mono));
        state.missing = missing.iter().map(|partition| since(partition.id.topic_id)).collect_map();
        state.confirmed.retain(|id| state.missing.contains_key(id));
        state.with_segments.retain(|id| state.missing.contains_key(&id.topic_id));
        state.purged.retain(|id, _| state.missing.contains_key(&id.topic_id));

        // The node may have read the deletion of the others before this shard started, so its list is loaded.
        if state.confirmed.len() < state.missing.len() && state.next_load <= now.mono {
            state.next_load = now.mono + SETUP_INTERVAL;
            let dir = cx.config.node.metadata_log_dir.clone().into();
            start_job(cx, RemoteWork::LoadDeletedTopics(Arc::clone(&cx.disk), dir));
        }

        state.unknown.clear();
        let mut own = Vec::new();
        for partition in missing {
            let id = partition.id;
            let is_leader = self.consumer.partition_of(id).is_some_and(|index| led.contains(&index));
            let age = now.mono.since(state.missing[&id.topic_id]);
            let count = self.segments.of(id).count();
            if count > 0 {
                state.with_segments.insert(id);
            }
            let is_purged_by_another = count == 0 && state.with_segments.contains(&id);

            // The leader of the metadata partition purges a deleted topic, and any broker does after the
            // delay. A topic without a record of its deletion is only reported.
            match DeletedTopic::check(&partition, &state.confirmed) {
                Some(topic) if is_leader || (!is_purged_by_another && age >= takeover_delay) => {
                    own.push((partition, topic))
                }
                // The leader may be down, and this broker may be about to succeed it.
                Some(_) if age < takeover_delay => {}
                None if is_leader && count > 0 && age >= REPORT_DELAY => {
                    state.unknown.push((partition, count))
                }
                None if age < REPORT_DELAY => {}
                _ => self.segments.remove_if_empty(id),
            }
        }
        own
    }

    pub(super) fn on_purged(&mut self, id: PartitionId, is_success: bool, now: Now) {
        let state = &mut self.deleted_topics;
        let is_final = state.finishing.remove(&id);
        state.purge_count -= 1;
        if is_success {
            state.purged.insert(id, (now.mono, is_final));
        }
        // A run visits all partitions, so it must not follow each purge.
        state.wake(now.mono + if is_success { RETRY_BACKOFF } else { SETUP_INTERVAL });
    }
}
