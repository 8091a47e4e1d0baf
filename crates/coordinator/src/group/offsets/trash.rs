//! The offsets of topics in the trash (docs/design/storage.md#trash).
//!
//! An offset's key has the topic's name, which a new topic may use at once. So while a topic is in the trash,
//! each of its offsets is stored under [`trash::name_of`] its id, and no request shows it. A restore moves
//! the offsets back.
//!
//! The moves follow from the image and the offsets alone, so a coordinator that has missed a deletion or a
//! restore makes the same ones. They are decided before any later request for offsets, which therefore cannot
//! overwrite an offset that has yet to move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_metadata::trash;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::TopicId;

use super::super::coordinator::{Done, GroupCoordinator, Replay, TimerKey};
use super::super::groups::Group;
use super::super::rebalances::{RebalanceCause, RebalanceEvent};
use super::super::records;
use super::super::streams::StreamsGroup;
use super::{CommittedOffset, OffsetKey};
use crate::journal::BatchKind;
use crate::timers::{Entry, Timer};

/// Backoff before rejected moves are written again, in milliseconds.
const RETRY_BACKOFF_MS: i64 = 1_000;

/// The value of each key that an uncommitted record sets or deletes.
type Uncommitted = BTreeMap<OffsetKey, Option<CommittedOffset>>;

/// The progress of the moves of offsets into the trash and back.
#[derive(Debug, Default)]
pub(in super::super) struct TrashMoves {
    /// It is set while offsets may be under the wrong key.
    timer: Timer,
    /// Number of rounds of moves that are decided, and are neither committed nor rejected.
    rounds_in_flight: usize,
    /// `true` if an open transaction may yet commit an offset of a topic in the trash.
    awaits_marker: bool,
    /// The names of the topics that were restored since the last round of moves.
    restored: BTreeSet<Arc<str>>,
}

impl TrashMoves {
    /// Returns `true` if the committed offsets lack moves that are decided.
    pub(in super::super) const fn is_in_flight(&self) -> bool {
        self.rounds_in_flight > 0
    }
}

impl GroupCoordinator {
    /// Schedules the moves after a change of the trash. `changes` is `None` if they are unknown.
    pub(in super::super) fn on_trash_changed(&mut self, changes: Option<&MetadataChanges>) {
        if let Some(changes) = changes {
            let restored = changes.restored_topics(self.topics.image());
            self.trash_moves.restored.extend(restored.map(|topic| Arc::clone(&topic.name)));
        }
        self.schedule_trash_moves();
    }

    /// Schedules a round of moves without a delay.
    pub(in super::super) fn schedule_trash_moves(&mut self) {
        self.arm_trash_moves(0);
    }

    /// Schedules the moves that have waited for the end of a transaction.
    pub(in super::super) fn on_marker_committed(&mut self) {
        if self.trash_moves.awaits_marker {
            self.arm_trash_moves(0);
        }
    }

    /// Ends a round of moves that is committed.
    pub(in super::super) fn on_trash_moves_committed(&mut self) {
        self.trash_moves.rounds_in_flight -= 1;
    }

    /// Ends a round of moves that the log has rejected, and schedules another.
    pub(in super::super) fn on_trash_moves_rejected(&mut self) {
        self.trash_moves.rounds_in_flight -= 1;
        self.arm_trash_moves(RETRY_BACKOFF_MS);
    }

    /// Handles a popped entry of the timer of the moves.
    pub(in super::super) fn on_trash_timer(&mut self, entry: &Entry) {
        let Self { trash_moves, shared, .. } = self;
        if shared.timers.is_due(&mut trash_moves.timer, entry, TimerKey::TrashMoves, shared.now.mono) {
            self.decide_trash_moves();
        }
    }

    /// Decides the scheduled moves at once. Call it before a request reads or changes offsets.
    pub(in super::super) fn settle_trash_moves(&mut self) {
        if self.trash_moves.timer.is_set() {
            self.shared.timers.cancel(&mut self.trash_moves.timer);
            self.decide_trash_moves();
        }
    }

    /// Rejects a commit for a topic in the trash, whose `id` may be unknown. The request was validated with
    /// an older image. Its offset would miss the move, and a new topic of that name would overwrite it.
    pub(super) fn check_not_trashed(&self, name: &str, id: TopicId) -> Result<(), ErrorCode> {
        let image = self.topics.image();
        let is_trashed = if id == TopicId::ZERO {
            image.topics.by_name(name).is_none()
                && image.trash.entries().any(|entry| *entry.topic.name == *name)
        } else {
            image.trash.contains(id)
        };
        if is_trashed { Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) } else { Ok(()) }
    }

    fn arm_trash_moves(&mut self, timeout_ms: i64) {
        let now = self.shared.now.mono;
        self.shared.timers.arm(&mut self.trash_moves.timer, now, timeout_ms, || TimerKey::TrashMoves);
    }

    /// Decides one round of moves: into the trash, and then back. Fences the consumers of restored topics.
    fn decide_trash_moves(&mut self) {
        let image = Arc::clone(self.topics.image());
        let mut uncommitted = self.uncommitted_offsets();
        self.trash_moves.awaits_marker = false;

        // A restored topic can replace another one of the same name. The offsets of that one must leave their
        // keys first, so the moves into the trash come before those out of it.
        let mut moved = BTreeSet::new();
        let names = image.trash.entries().map(|entry| &*entry.topic.name).collect_set();
        for key in self.keys_of_topics(&names) {
            if self.move_into_trash(&image, &key, &mut uncommitted) {
                moved.insert((key.group, key.topic));
            }
        }

        for (key, id) in self.keys_in_trash() {
            let Some(topic) = image.topics.by_id(id) else { continue };
            if self.move_out_of_trash(topic, &key, &mut uncommitted) {
                moved.insert((key.group, Arc::clone(&topic.name)));
            }
        }

        // The round ends when all its moves are committed. Until then, fetches wait.
        if !moved.is_empty() {
            self.trash_moves.rounds_in_flight += 1;
            let waits = self.shared.journal.push_after_all(Done::TrashMoves, self.shared.now);
            debug_assert!(waits.is_ok(), "the moves are not committed yet");
        }

        // The consumers of a restored topic must give up their positions. A coordinator that has missed the
        // restore knows their groups only by the offsets that it has moved.
        let is_restored = |topic: &Arc<TopicImage>| image.trash.restored_epoch(topic.id).is_some();
        let mut affected = moved;
        affected.retain(|(_, name)| image.topics.by_name(name).is_some_and(is_restored));

        // A group without offsets may have positions too, which it has yet to commit. So if this coordinator
        // has seen the restore, all subscribers are affected.
        for name in std::mem::take(&mut self.trash_moves.restored) {
            let subscribed = self.groups.iter().filter(|group| group.is_subscribed_to(&name));
            affected.extend(subscribed.map(|group| (Arc::clone(group.id()), Arc::clone(&name))));
        }

        for (group, name) in affected {
            self.fence_consumers(&group, &name);
        }
    }

    /// Removes all members of a group that consumes the restored `topic`. Another topic may have had its name
    /// meanwhile, and they would keep their positions in that one, and commit them. A removed member commits
    /// nothing, joins again, and continues at the restored offsets.
    fn fence_consumers(&mut self, group_id: &Arc<str>, topic: &str) {
        let cause = RebalanceCause::TopicsChanged;
        let group = self.groups.get_any_mut(group_id);
        match group.filter(|group| !group.is_empty() && group.is_subscribed_to(topic)) {
            Some(Group::Classic(group)) => {
                for record in group.remove_all_members(&mut self.shared, cause) {
                    self.shared.write_group(record, Done::Nothing);
                }
            }
            Some(Group::Consumer(group)) => {
                let members = Vec::from_iter(group.members.keys().cloned());
                let event = RebalanceEvent::new(group, cause, None);
                self.fence_members(group_id, &members, vec![event], None);
            }
            Some(Group::Streams(group)) => {
                for member in Vec::from_iter(group.members.keys().cloned()) {
                    self.fence_member::<StreamsGroup>(group_id, &member, cause, None);
                }
            }
            Some(Group::Share(_)) | None => {}
        }
    }

    /// Moves the offset of `key` if it belongs to a topic in the trash. Returns `true` if that writes
    /// records.
    fn move_into_trash(
        &mut self,
        image: &MetadataImage,
        key: &OffsetKey,
        uncommitted: &mut Uncommitted,
    ) -> bool {
        // A tombstone would drop the pending offset too, although its transaction may be committed already.
        let is_pending = self.has_pending_offset(key);
        self.trash_moves.awaits_marker |= is_pending;

        let Some(offset) = self.latest_offset(key, uncommitted) else { return false };
        let Some(topic_id) = trashed_topic_of(image, &key.topic, &offset) else { return false };
        let offset = CommittedOffset { topic_id, ..offset };
        let trash_key = self.offsets.key(&key.group, &trash::name_of(topic_id), key.partition);

        let mut changes = Vec::new();
        let is_copied = self.latest_offset(&trash_key, uncommitted).as_ref() == Some(&offset);
        if !is_copied && !has_bug(Bug::DeleteTrashedOffsets) {
            changes.push((trash_key, Some(offset)));
        }
        if !is_pending {
            changes.push((key.clone(), None));
        }
        self.write_move(changes, uncommitted)
    }

    /// Moves the offset of `trash_key` back to the restored `topic`. Returns `true` if that writes records.
    fn move_out_of_trash(
        &mut self,
        topic: &TopicImage,
        trash_key: &OffsetKey,
        uncommitted: &mut Uncommitted,
    ) -> bool {
        let Some(offset) = self.latest_offset(trash_key, uncommitted) else { return false };
        let key = self.offsets.key(&trash_key.group, &topic.name, trash_key.partition);

        // If the key already has an offset of this topic, keep that one: it has either never left the key, or
        // was committed after the copy in the trash was made.
        let mut changes = Vec::new();
        if self.latest_offset(&key, uncommitted).is_none_or(|current| current.topic_id != topic.id) {
            changes.push((key, Some(offset)));
        }
        changes.push((trash_key.clone(), None));
        self.write_move(changes, uncommitted)
    }

    /// Writes `changes` atomically. Returns `false` if there are none.
    fn write_move(
        &mut self,
        changes: Vec<(OffsetKey, Option<CommittedOffset>)>,
        uncommitted: &mut Uncommitted,
    ) -> bool {
        if changes.is_empty() {
            return false;
        }

        let mut written = Vec::new();
        for (key, offset) in changes {
            uncommitted.insert(key.clone(), offset.clone());
            written.push((records::offset_commit(&key, offset.as_ref(), true), Replay::Offset(key, offset)));
        }
        self.write(BatchKind::Plain, written, Done::Nothing);
        true
    }

    fn uncommitted_offsets(&self) -> Uncommitted {
        let mut uncommitted = Uncommitted::new();
        for (kind, replay) in self.shared.journal.uncommitted() {
            if let (BatchKind::Plain, Replay::Offset(key, offset)) = (kind, replay) {
                uncommitted.insert(key.clone(), offset.clone());
            }
        }
        uncommitted
    }

    /// Returns the offset that `key` has once all decisions so far are committed, without transactions.
    fn latest_offset(&self, key: &OffsetKey, uncommitted: &Uncommitted) -> Option<CommittedOffset> {
        match uncommitted.get(key) {
            Some(offset) => offset.clone(),
            None => Some(self.offsets.slot(key)?.committed.as_ref()?.offset.clone()),
        }
    }

    /// Returns `true` if a transaction has written an offset for `key`, and its marker is not committed.
    fn has_pending_offset(&self, key: &OffsetKey) -> bool {
        let Some(slot) = self.offsets.slot(key) else { return false };
        if !slot.open_transactions.is_empty() {
            return true;
        }

        slot.in_flight > 0
            && self.shared.journal.uncommitted().any(|(kind, replay)| {
                kind != BatchKind::Plain && matches!(replay, Replay::Offset(other, _) if other == key)
            })
    }

    fn keys_of_topics(&self, names: &BTreeSet<&str>) -> Vec<OffsetKey> {
        let mut keys = Vec::new();
        for (group, topics) in &self.offsets.groups {
            // Either side may have thousands of topics, so the smaller one is iterated.
            let common: Vec<_> = if topics.len() < names.len() {
                topics.iter().filter(|(name, _)| names.contains(&***name)).collect()
            } else {
                names.iter().filter_map(|name| topics.get_key_value(*name)).collect()
            };
            for (topic, slots) in common {
                keys.extend(slots.keys().map(|partition| key_of(group, topic, *partition)));
            }
        }
        keys
    }

    /// Returns the keys that have the name of a trash entry, each with the id in that name.
    fn keys_in_trash(&self) -> Vec<(OffsetKey, TopicId)> {
        let mut keys = Vec::new();
        for (group, topics) in &self.offsets.groups {
            for (topic, slots) in topics {
                let Some(id) = trash::parse_name(topic) else { continue };
                keys.extend(slots.keys().map(|partition| (key_of(group, topic, *partition), id)));
            }
        }
        keys
    }
}

fn key_of(group: &Arc<str>, topic: &Arc<str>, partition: i32) -> OffsetKey {
    OffsetKey { group: Arc::clone(group), topic: Arc::clone(topic), partition }
}

/// Returns the id of the topic in the trash to which `offset`, whose key has `name`, belongs.
fn trashed_topic_of(image: &MetadataImage, name: &str, offset: &CommittedOffset) -> Option<TopicId> {
    if offset.topic_id != TopicId::ZERO {
        return image.trash.contains(offset.topic_id).then_some(offset.topic_id);
    }

    // Only Apache Kafka and earlier releases write offsets without an id. A restored topic is older than
    // those that have had its name since, so such an offset is its own.
    let holder = image.topics.by_name(name);
    if holder.is_some_and(|topic| image.trash.restored_epoch(topic.id).is_some()) {
        return None;
    }

    // Otherwise the offset belongs to the first topic of this name that was deleted after the commit.
    let deleted_later = image
        .trash
        .entries()
        .filter(|entry| *entry.topic.name == *name && entry.deleted_at >= offset.commit_timestamp);
    deleted_later.min_by_key(|entry| entry.offset).map(|entry| entry.topic.id)
}
