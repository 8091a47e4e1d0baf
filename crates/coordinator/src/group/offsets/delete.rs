//! OffsetDelete, DeleteGroups, and the offsets of deleted topics.
//!
//! No deletion is atomic: its tombstones may fill any number of batches. A group's own tombstones follow
//! those of its offsets, so an interrupted deletion leaves a group that can be deleted again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::TopicId;

use super::super::coordinator::{Done, GroupCoordinator, Replay, TimerKey};
use super::super::error::delete_result;
use super::super::groups::Group;
use super::super::interface::{GroupResponse, RequestContext};
use super::super::records;
use super::{OffsetKey, Slot};
use crate::host::RequestToken;
use crate::journal::BatchKind;
use crate::messages::{
    DeletableGroupResult, ErrorCode, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use crate::timers::{Entry, Timer};

/// Backoff before rejected tombstones of deleted topics are written again, in milliseconds.
const RETRY_BACKOFF_MS: i64 = 1_000;

/// Deleted topics by name: the id of each, and the time of its deletion if that is known.
pub(in super::super) type DeletedTopics = BTreeMap<String, BTreeMap<TopicId, Option<Timestamp>>>;

/// Deleted topics whose tombstones the log has rejected.
#[derive(Debug, Default)]
pub(in super::super) struct DeletionRetry {
    topics: DeletedTopics,
    timer: Timer,
}

impl GroupCoordinator {
    /// Deletes offsets of one group. Source: Kafka `OffsetMetadataManager.deleteOffsets`.
    pub(in super::super) fn delete_offsets(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &OffsetDeleteRequest,
    ) {
        let group = self.groups.get_any(&request.group_id);
        let is_late = request
            .topics
            .iter()
            .any(|topic| self.is_late_mirror_write(context, &request.group_id, &topic.name));

        // The subscriptions of a classic group whose members are not consumers are unknown, so it must be
        // empty.
        let rejection = match group {
            _ if is_late || self.deletes_progress(context, request) => Some(ErrorCode::POLICY_VIOLATION),
            Some(Group::Classic(group)) if !group.is_empty() && !group.is_consumer() => {
                Some(ErrorCode::NON_EMPTY_GROUP)
            }
            Some(Group::Share(_)) | None => Some(ErrorCode::GROUP_ID_NOT_FOUND),
            Some(_) => None,
        };
        if let Some(error) = rejection {
            let response =
                OffsetDeleteResponse { error_code: error.into(), ..OffsetDeleteResponse::default() };
            return self.shared.respond(token, GroupResponse::OffsetDelete(response));
        }

        // Keep the offsets of subscribed topics. A partition without an offset succeeds, and needs no
        // tombstone.
        let known = self.offsets.groups.get(request.group_id.as_str());
        let mut deleted = BTreeSet::new();
        let topics = request.topics.iter().map(|topic| {
            let is_subscribed = group.is_some_and(|group| group.is_subscribed_to(&topic.name));
            let error = if is_subscribed { ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC } else { ErrorCode::NONE };
            let slots = match known {
                Some(known) if !is_subscribed => known.get_key_value(topic.name.as_str()),
                _ => None,
            };

            let partitions = topic.partitions.iter().map(|partition| {
                if let Some((name, slots)) = slots
                    && slots.contains_key(&partition.partition_index)
                {
                    deleted.insert((Arc::clone(name), partition.partition_index));
                }
                OffsetDeleteResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: error.into(),
                }
            });
            OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: partitions.collect() }
        });
        let response = OffsetDeleteResponse { topics: topics.collect(), ..OffsetDeleteResponse::default() };
        let response = GroupResponse::OffsetDelete(response);

        if deleted.is_empty() {
            return self.shared.respond(token, response);
        }

        let group: Arc<str> = request.group_id.as_str().into();
        let key = |(topic, partition)| OffsetKey { group: Arc::clone(&group), topic, partition };
        self.write_tombstones(deleted.into_iter().map(key).collect());
        self.respond_after_all(token, context, response);
    }

    /// Handles a DeleteGroups. Only empty groups can be deleted. Source: Kafka
    /// `GroupCoordinatorShard.deleteGroups`.
    pub(in super::super) fn delete_groups(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        group_ids: &[String],
    ) {
        if group_ids.iter().any(|id| self.is_late_mirror_deletion(context, id)) {
            let results = group_ids.iter().map(|id| delete_result(id, ErrorCode::NON_EMPTY_GROUP));
            return self.shared.respond(token, GroupResponse::DeleteGroups(results.collect()));
        }

        // Share groups must first delete their state in the share coordinator. If any has such state, the
        // request is completed after that.
        if !self.delete_share_states(token, context, group_ids) {
            self.delete_groups_now(token, context, group_ids, &BTreeMap::new());
        }
    }

    /// Deletes the empty groups among `group_ids`, except those that already have an error in `errors`.
    pub(in super::super) fn delete_groups_now(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        group_ids: &[String],
        errors: &BTreeMap<String, ErrorCode>,
    ) {
        let mut has_deleted = false;
        let results = group_ids.iter().map(|group_id| {
            if let Some(reason) = self.progress_refusal(context, group_id) {
                let error_message = Some(reason);
                return DeletableGroupResult {
                    error_message,
                    ..delete_result(group_id, ErrorCode::POLICY_VIOLATION)
                };
            }

            let error = match (errors.get(group_id), self.groups.get_any(group_id)) {
                (Some(error), _) => *error,
                (None, None) => ErrorCode::GROUP_ID_NOT_FOUND,
                (None, Some(group)) if !group.is_empty() => ErrorCode::NON_EMPTY_GROUP,
                (None, Some(_)) => ErrorCode::NONE,
            };

            if error == ErrorCode::NONE {
                self.write_tombstones(self.offsets.keys(group_id).collect());
                self.delete_group(group_id);
                has_deleted = true;
            }
            delete_result(group_id, error)
        });
        let response = GroupResponse::DeleteGroups(results.collect());

        if has_deleted {
            self.respond_after_all(token, context, response);
        } else {
            self.shared.respond(token, response);
        }
    }

    /// Removes an empty group from the map and writes the tombstones of its own records. Its offsets stay.
    pub(in super::super) fn delete_group(&mut self, group_id: &str) {
        let Some(mut group) = self.groups.remove_any(group_id) else { return };
        group.cancel_timers(&mut self.shared);
        let tombstones = group.tombstones().into_iter().map(|record| (record, Replay::Group)).collect();
        self.write(BatchKind::Plain, tombstones, Done::GroupDeleted(Box::new(group)));
    }

    /// Deletes the offsets of deleted topics. An offset with the id of a recreated topic of the same name
    /// stays.
    /// Source: Kafka `OffsetMetadataManager.onTopicsDeleted`.
    pub(in super::super) fn topics_deleted(&mut self, topics: &[(String, TopicId)]) {
        let mut deleted = DeletedTopics::new();
        for (name, id) in topics {
            deleted.entry(name.clone()).or_default().insert(*id, Some(self.shared.now.wall));
        }
        self.delete_topic_offsets(deleted, |slot, id, _| slot.is_of(id));
    }

    /// Deletes the state of topics that were deleted while no coordinator was active. Every topic in the log
    /// existed before the partition got its current leader, and the image is newer than that.
    pub(in super::super) fn clean_up_missing_topics(&mut self) {
        if self.topics.version() == 0 {
            return;
        }

        let image = Arc::clone(self.topics.image());
        let is_lost = |id: TopicId| id != TopicId::ZERO && !image.keeps_topic(id);
        let mut lost = DeletedTopics::new();
        for (topic, slots) in self.offsets.groups.values().flatten() {
            let ids = slots.values().filter_map(|slot| Some(slot.committed.as_ref()?.offset.topic_id));
            for id in ids.filter(|id| is_lost(*id)) {
                lost.entry(topic.to_string()).or_default().insert(id, None);
            }
        }

        self.delete_topic_offsets(lost, Slot::predates_deletion);
        self.remove_share_topics(is_lost);
    }

    /// Writes tombstones for the offsets of `topics` that `is_stale` selects.
    fn delete_topic_offsets(
        &mut self,
        topics: DeletedTopics,
        is_stale: impl Fn(&Slot, TopicId, Option<Timestamp>) -> bool,
    ) {
        let mut keys = Vec::new();
        for (group, known) in &self.offsets.groups {
            // Either map may have thousands of topics, so the smaller one is iterated.
            let common: Vec<_> = if known.len() < topics.len() {
                known.iter().filter(|(name, _)| topics.contains_key(&***name)).collect()
            } else {
                topics.keys().filter_map(|name| known.get_key_value(name.as_str())).collect()
            };
            for (topic, slots) in common {
                let ids = &topics[&**topic];
                let stale = slots
                    .iter()
                    .filter(|(_, slot)| ids.iter().any(|(id, deleted_at)| is_stale(slot, *id, *deleted_at)));
                keys.extend(stale.map(|(&partition, _)| OffsetKey {
                    group: Arc::clone(group),
                    topic: Arc::clone(topic),
                    partition,
                }));
            }
        }

        if !keys.is_empty() {
            self.write_tombstones(keys);
            let waits = self.shared.journal.push_after_all(Done::TopicsDeleted(topics), self.shared.now);
            debug_assert!(waits.is_ok(), "the tombstones are not committed yet");
        }
    }

    /// Schedules another attempt for `topics`. No client retries it, and a new topic must not inherit the
    /// offsets.
    pub(in super::super) fn retry_deletion_later(&mut self, topics: DeletedTopics) {
        let Self { deletion_retry: retry, shared, .. } = self;
        for (name, ids) in topics {
            retry.topics.entry(name).or_default().extend(ids);
        }
        if !retry.timer.is_set() {
            shared
                .timers
                .arm(&mut retry.timer, shared.now.mono, RETRY_BACKOFF_MS, || TimerKey::DeletionRetry);
        }
    }

    /// Handles a popped entry of the retry timer, and retries the deletion if it is due.
    pub(in super::super) fn on_deletion_retry_timer(&mut self, entry: &Entry) {
        let Self { deletion_retry: retry, shared, .. } = self;
        if shared.timers.is_due(&mut retry.timer, entry, TimerKey::DeletionRetry, shared.now.mono) {
            let topics = std::mem::take(&mut retry.topics);
            self.delete_topic_offsets(topics, Slot::predates_deletion);
        }
    }

    /// Writes the tombstones of offsets, in as many batches as they need.
    pub(super) fn write_tombstones(&mut self, keys: Vec<OffsetKey>) {
        for key in keys {
            self.offsets.begin_write(&key, &self.shared.memory.usage);
            let size = records::offset_key_size(&key.group, &key.topic);
            self.shared.journal.push_tombstone(Replay::Offset(key, None), size, None, self.shared.now);
        }
    }
}

impl Slot {
    /// Returns `true` if the committed offset is known to belong to a topic that was deleted earlier. The
    /// name may belong to a new topic by now, whose commits must stay.
    fn predates_deletion(&self, topic_id: TopicId, deleted_at: Option<Timestamp>) -> bool {
        let Some(offset) = self.committed.as_ref().map(|logged| &logged.offset) else { return false };
        let is_older = deleted_at.is_some_and(|deleted_at| offset.commit_timestamp <= deleted_at);
        self.in_flight == 0 && (offset.topic_id == topic_id || (offset.topic_id == TopicId::ZERO && is_older))
    }

    /// Returns `true` if an offset in the slot may belong to the topic with `topic_id`. The slot does not
    /// know the topic ids of pending transactional commits, and in-flight records were decided before the
    /// topic was deleted.
    fn is_of(&self, topic_id: TopicId) -> bool {
        let may_be = |id: TopicId| id == TopicId::ZERO || id == topic_id;
        let is_committed = self.committed.as_ref().is_some_and(|logged| may_be(logged.offset.topic_id));
        is_committed || !self.open_transactions.is_empty() || self.in_flight > 0
    }
}
