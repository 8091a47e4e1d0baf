//! The committed offsets of all groups of a partition, and the pending offsets of open transactions.
//!
//! [`Offsets::replay`] and [`Offsets::replay_marker`] are the only writers of committed offsets, during
//! loading and at run time. A record that is decided but not yet committed is only counted as *in flight*.
//! Deletion and expiry take it into account; fetches do not see it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ottla_protocol::budget::{Budget, Reservation};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerId, TopicId};

use super::interface::TxnResult;
use crate::memory::{MemoryBudget, adjust};

mod audit;
mod commit;
mod delete;
mod expiry;
mod fetch;
mod mirrors;
mod progress;
mod trash;

pub use audit::{AUDITED_PARTITIONS_MAX, confirmed_events};
pub(super) use commit::Committer;
pub(super) use delete::{DeletedTopics, DeletionRetry};
pub(super) use expiry::ExpiryScan;
pub use mirrors::commit_condition;
pub(super) use trash::TrashMoves;

/// Estimated bytes of the map entries of a group, a topic, a partition and a transactional commit, without
/// their strings. The first two include the first node of the nested map.
const GROUP_SIZE: usize = 550;
const TOPIC_SIZE: usize = 1_400;
const SLOT_SIZE: usize = 200;
const TRANSACTIONAL_SIZE: usize = 300;

/// The key of a committed offset: group, topic and partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OffsetKey {
    /// The group's id.
    pub(super) group: Arc<str>,
    /// The topic's name.
    pub(super) topic: Arc<str>,
    /// Index of the partition in its topic.
    pub(super) partition: i32,
}

/// One committed offset. Source: Kafka `OffsetAndMetadata`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CommittedOffset {
    /// The next offset that the group will consume.
    pub(super) offset: Offset,
    /// Leader epoch of the last record read, or [`LeaderEpoch::UNKNOWN`].
    pub(super) leader_epoch: LeaderEpoch,
    /// The metadata string supplied by the client.
    pub(super) metadata: Box<str>,
    /// The time of the commit.
    pub(super) commit_timestamp: Timestamp,
    /// The explicit expiry time, which only old clients set.
    pub(super) expire_timestamp: Option<Timestamp>,
    /// The topic's id, or [`TopicId::ZERO`] if it was not known.
    pub(super) topic_id: TopicId,
}

/// A committed offset and the log offset of its record.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Logged {
    offset: CommittedOffset,
    record_offset: Offset,
}

impl Logged {
    fn transactional_size(&self) -> usize {
        TRANSACTIONAL_SIZE + self.offset.metadata.len()
    }
}

/// The offset state of one partition in one group. An empty slot is removed.
#[derive(Debug, Default)]
struct Slot {
    committed: Option<Logged>,
    /// Number of uncommitted records for this key, including tombstones.
    in_flight: u32,
    /// Producers whose open transaction has an offset for this key.
    open_transactions: Vec<ProducerId>,
}

impl Slot {
    fn metadata_size(&self) -> usize {
        self.committed.as_ref().map_or(0, |logged| logged.offset.metadata.len())
    }

    fn is_empty(&self) -> bool {
        self.committed.is_none() && self.in_flight == 0 && self.open_transactions.is_empty()
    }
}

type Topics = BTreeMap<Arc<str>, BTreeMap<i32, Slot>>;

/// The offsets of all groups.
#[derive(Debug)]
pub(super) struct Offsets {
    groups: BTreeMap<Arc<str>, Topics>,
    /// Pending offsets of open transactions. Invariant: a key is listed for a producer exactly if the key's
    /// slot lists that producer.
    transactions: BTreeMap<ProducerId, BTreeMap<OffsetKey, Logged>>,
    memory: GroupReservations,
}

/// The memory of each group that has offsets.
#[derive(Debug)]
struct GroupReservations {
    by_group: BTreeMap<Arc<str>, Reservation>,
    unowned: Budget,
}

impl GroupReservations {
    /// Grows the reservation of the key's group by `added` bytes and shrinks it by `removed` bytes.
    fn adjust(&mut self, key: &OffsetKey, added: usize, removed: usize) {
        if added != removed {
            let new = || self.unowned.reserve(0);
            let reservation = self.by_group.entry(Arc::clone(&key.group)).or_insert_with(new);
            adjust(reservation, added, removed);
            if reservation.amount() == 0 {
                self.by_group.remove(&key.group);
            }
        }
    }
}

impl Offsets {
    pub(super) fn new(memory: &MemoryBudget) -> Self {
        let memory = GroupReservations { by_group: BTreeMap::new(), unowned: memory.usage.clone() };
        Self { groups: BTreeMap::new(), transactions: BTreeMap::new(), memory }
    }

    /// Charges the offsets of `group` to the tenant of `budget`.
    pub(super) fn transfer(&mut self, group: &str, budget: &Budget) {
        if let Some(reservation) = self.memory.by_group.get_mut(group) {
            reservation.transfer(budget);
        }
    }

    /// Returns the estimated bytes that a non-transactional commit of `offset` adds.
    fn growth(&self, key: &OffsetKey, offset: &CommittedOffset) -> usize {
        match self.slot(key) {
            Some(slot) => offset.metadata.len().saturating_sub(slot.metadata_size()),
            None => SLOT_SIZE + offset.metadata.len(),
        }
    }

    /// Counts a record as in flight, until [`Self::end_write`] is called for it. The first one of a group
    /// charges its offsets to `owner`.
    pub(super) fn begin_write(&mut self, key: &OffsetKey, owner: &Budget) {
        self.memory.by_group.entry(Arc::clone(&key.group)).or_insert_with(|| owner.reserve(0));
        self.slot_mut(key).in_flight += 1;
    }

    /// Stops counting a record as in flight, because it was rejected or has been replayed.
    pub(super) fn end_write(&mut self, key: &OffsetKey) {
        self.change_slot(key, |slot| slot.in_flight = slot.in_flight.saturating_sub(1));
    }

    /// Replays a record. `producer_id` is that of a transactional batch, or else [`ProducerId::NONE`]. A
    /// `value` of `None` is a tombstone, which also drops the pending transactional offsets of the key.
    /// Source: Kafka `OffsetMetadataManager.replay`.
    pub(super) fn replay(
        &mut self,
        record_offset: Offset,
        producer_id: ProducerId,
        key: &OffsetKey,
        value: Option<CommittedOffset>,
    ) {
        let Some(offset) = value else {
            let mut producers = Vec::new();
            self.change_slot(key, |slot| {
                slot.committed = None;
                producers = std::mem::take(&mut slot.open_transactions);
            });
            for producer in producers {
                if let Some(removed) =
                    self.transactions.get_mut(&producer).and_then(|pending| pending.remove(key))
                {
                    self.memory.adjust(key, 0, removed.transactional_size());
                }
            }
            return;
        };

        let logged = Logged { offset, record_offset };
        if producer_id == ProducerId::NONE {
            let added = logged.offset.metadata.len();
            let replaced = self.slot_mut(key).committed.replace(logged);
            self.memory.adjust(key, added, replaced.map_or(0, |replaced| replaced.offset.metadata.len()));
        } else {
            let slot = self.slot_mut(key);
            if !slot.open_transactions.contains(&producer_id) {
                slot.open_transactions.push(producer_id);
            }

            let added = logged.transactional_size();
            let replaced = self.transactions.entry(producer_id).or_default().insert(key.clone(), logged);
            self.memory.adjust(key, added, replaced.map_or(0, |replaced| replaced.transactional_size()));
        }
    }

    /// Replays a transaction marker. A non-transactional commit that was logged after the transactional one
    /// wins.
    /// Source: Kafka `OffsetMetadataManager.replayEndTransactionMarker`.
    pub(super) fn replay_marker(&mut self, producer_id: ProducerId, result: TxnResult) {
        for (key, logged) in self.transactions.remove(&producer_id).unwrap_or_default() {
            self.memory.adjust(&key, 0, logged.transactional_size());
            self.change_slot(&key, |slot| {
                slot.open_transactions.retain(|open| *open != producer_id);
                let is_newer =
                    slot.committed.as_ref().is_none_or(|old| old.record_offset < logged.record_offset);
                if (result == TxnResult::Commit || has_bug(Bug::KeepAbortedOffsets)) && is_newer {
                    slot.committed = Some(logged);
                }
            });
        }
    }

    /// Returns the number of partitions for which `group` has a committed, pending or in-flight offset.
    fn count(&self, group: &str) -> usize {
        self.groups.get(group).map_or(0, |topics| topics.values().map(BTreeMap::len).sum())
    }

    /// Iterates over the topics and partitions of `group` that follow `after`, each with its committed offset
    /// if it has one.
    pub(super) fn iter_after<'a>(
        &'a self,
        group: &str,
        after: Option<(Arc<str>, i32)>,
    ) -> impl Iterator<Item = (&'a Arc<str>, i32, Option<Offset>)> + use<'a> {
        let first = after.as_ref().map_or(Bound::Unbounded, |(topic, _)| Bound::Included(&**topic));
        let topics = self.groups.get(group).map(|topics| topics.range::<str, _>((first, Bound::Unbounded)));

        topics.into_iter().flatten().flat_map(move |(topic, slots)| {
            let first = match &after {
                Some((last_topic, partition)) if last_topic == topic => Bound::Excluded(*partition),
                _ => Bound::Unbounded,
            };
            slots.range((first, Bound::Unbounded)).map(move |(partition, slot)| {
                (topic, *partition, slot.committed.as_ref().map(|logged| logged.offset.offset))
            })
        })
    }

    /// Checks that a commit to a mirror's group has a higher `version` than the last one, so that a former
    /// leader cannot overwrite the state (docs/design/copies.md#mirrors). A version is the leader epoch of
    /// the partition and a counter, which the commit carries as its leader epoch and its offset. Errors:
    /// UNSTABLE_OFFSET_COMMIT while another write of the key is in flight, and FENCED_LEADER_EPOCH if
    /// `version` is not higher.
    pub(super) fn check_fence(
        &self,
        group: &str,
        (topic, partition): (&str, i32),
        version: (LeaderEpoch, Offset),
    ) -> Result<(), ErrorCode> {
        let slot = self.groups.get(group).and_then(|topics| topics.get(topic)?.get(&partition));
        let last = slot
            .and_then(|slot| slot.committed.as_ref())
            .map(|logged| (logged.offset.leader_epoch, logged.offset.offset));

        if slot.is_some_and(|slot| slot.in_flight > 0) {
            Err(ErrorCode::UNSTABLE_OFFSET_COMMIT)
        } else if last >= Some(version) {
            Err(ErrorCode::FENCED_LEADER_EPOCH)
        } else {
            Ok(())
        }
    }

    /// Builds a key that shares its strings with the map.
    pub(super) fn key(&self, group: &Arc<str>, topic: &str, partition: i32) -> OffsetKey {
        let known = self.groups.get(group).and_then(|topics| topics.get_key_value(topic));
        let topic = known.map_or_else(|| topic.into(), |(topic, _)| Arc::clone(topic));
        OffsetKey { group: Arc::clone(group), topic, partition }
    }

    /// Returns the keys of all committed, pending and in-flight offsets of `group`.
    fn keys<'a>(&'a self, group: &str) -> impl Iterator<Item = OffsetKey> + use<'a> {
        self.groups.get_key_value(group).into_iter().flat_map(|(group, topics)| {
            topics.iter().flat_map(move |(topic, slots)| {
                slots.keys().map(move |&partition| OffsetKey {
                    group: Arc::clone(group),
                    topic: Arc::clone(topic),
                    partition,
                })
            })
        })
    }

    fn slot(&self, key: &OffsetKey) -> Option<&Slot> {
        self.groups.get(&key.group)?.get(&key.topic)?.get(&key.partition)
    }

    /// Returns the slot of `key`. Missing entries are created, and charged to the group.
    fn slot_mut(&mut self, key: &OffsetKey) -> &mut Slot {
        let Self { groups, memory, .. } = self;
        let topics = groups.entry(Arc::clone(&key.group)).or_insert_with(|| {
            memory.adjust(key, GROUP_SIZE + key.group.len(), 0);
            Topics::new()
        });
        let slots = topics.entry(Arc::clone(&key.topic)).or_insert_with(|| {
            memory.adjust(key, TOPIC_SIZE + key.topic.len(), 0);
            BTreeMap::new()
        });
        slots.entry(key.partition).or_insert_with(|| {
            memory.adjust(key, SLOT_SIZE, 0);
            Slot::default()
        })
    }

    /// Applies `change` to a slot if it exists. Removes the slot, and its topic and group entries, if they
    /// become empty.
    fn change_slot(&mut self, key: &OffsetKey, change: impl FnOnce(&mut Slot)) {
        let Some(topics) = self.groups.get_mut(&key.group) else { return };
        let Some(slots) = topics.get_mut(&key.topic) else { return };
        let Some(slot) = slots.get_mut(&key.partition) else { return };

        let metadata_size = slot.metadata_size();
        change(slot);
        self.memory.adjust(key, slot.metadata_size(), metadata_size);

        if !slot.is_empty() {
            return;
        }
        slots.remove(&key.partition);
        self.memory.adjust(key, 0, SLOT_SIZE);

        if slots.is_empty() {
            topics.remove(&key.topic);
            self.memory.adjust(key, 0, TOPIC_SIZE + key.topic.len());
        }

        if topics.is_empty() {
            self.groups.remove(&key.group);
            self.memory.adjust(key, 0, GROUP_SIZE + key.group.len());
        }
    }
}
