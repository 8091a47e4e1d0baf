//! Topics by id and by name, and their partitions.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use ottla_protocol::types::{BrokerId, DirectoryId, LeaderEpoch, PartitionId, TopicId};

use super::candidates::{Candidates, LogCondition};

/// Whether a partition's leader has finished recovery after an unclean election (KIP-704).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderRecoveryState {
    /// The leader has recovered, or was elected cleanly.
    #[default]
    Recovered,
    /// The leader was elected from outside the ISR and has not finished recovery.
    Recovering,
}

impl LeaderRecoveryState {
    /// Returns the value used in records and on the wire.
    #[must_use]
    pub const fn value(self) -> i8 {
        match self {
            Self::Recovered => 0,
            Self::Recovering => 1,
        }
    }

    /// Returns the state with this value, or `None` unless it is 0 or 1. In change records, -1 means
    /// "unchanged".
    #[must_use]
    pub const fn from_value(value: i8) -> Option<Self> {
        match value {
            0 => Some(Self::Recovered),
            1 => Some(Self::Recovering),
            _ => None,
        }
    }
}

/// The replicas, leader and ISR of one partition.
///
/// Source: Kafka `PartitionRegistration`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionRegistration {
    /// Assigned replicas; the first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The log directory of each replica, parallel to `replicas`.
    pub directories: Vec<DirectoryId>,
    /// In-sync replicas.
    pub isr: Vec<BrokerId>,
    /// Replicas that the ongoing reassignment removes.
    pub removing_replicas: Vec<BrokerId>,
    /// Replicas that the ongoing reassignment adds.
    pub adding_replicas: Vec<BrokerId>,
    /// Eligible leader replicas: replicas outside the ISR that have every committed record (KIP-966).
    pub elr: Vec<BrokerId>,
    /// The last known leader, which is the fallback candidate if both the ISR and the ELR are empty.
    pub last_known_elr: Vec<BrokerId>,
    /// The replicas that have left the ISR or the ELR only because they may have lost records.
    pub candidates: Candidates,
    /// The leader, or [`BrokerId::NONE`].
    pub leader: BrokerId,
    /// Whether the leader is still recovering from an unclean election.
    pub leader_recovery_state: LeaderRecoveryState,
    /// The leader epoch, which is bumped by every change record that names a leader.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which is bumped by every change to this registration.
    pub partition_epoch: i32,
    /// The leader epoch since which every new leader was in the ISR of the previous leader.
    pub unbroken_since: UnbrokenSince,
}

/// The leader epoch of the last election from an empty ISR. Such a leader was chosen without a comparison of
/// logs, and may lack committed records of earlier epochs.
///
/// No record stores it: replay derives it, and after a snapshot assumes the worst, which is the snapshot's
/// leader epoch. So it is an upper bound that differs between nodes, and comparisons of images ignore it.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub struct UnbrokenSince(pub LeaderEpoch);

impl PartialEq for UnbrokenSince {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl PartitionRegistration {
    /// Returns a member of the ISR or the ELR, other than `id`, that has not reported the loss of its log.
    #[must_use]
    pub fn other_electable_replica(&self, id: BrokerId) -> Option<BrokerId> {
        let mut electable = self.isr.iter().chain(&self.elr).copied();
        electable.find(|other| *other != id && self.directory(*other) != Some(DirectoryId::LOST))
    }

    /// Returns a replica to which the replica `id` can leave the partition if it may lack records: another
    /// electable one, or for an electable `id` a candidate that has not reported a loss.
    #[must_use]
    pub fn successor_of(&self, id: BrokerId) -> Option<BrokerId> {
        let other = self.other_electable_replica(id);
        let is_electable = self.isr.contains(&id) || self.elr.contains(&id);
        if other.is_some() || !is_electable {
            return other;
        }

        let candidate = self.candidates.members.iter().find(|it| it.condition != LogCondition::Lost)?;
        Some(candidate.id)
    }

    /// Returns `true` if an election would need only replicas that are `is_ready`, if the last member of the
    /// ISR left it: one member of the ELR, or else all candidates.
    pub fn has_standby(&self, is_ready: impl Fn(BrokerId) -> bool) -> bool {
        if !self.elr.is_empty() {
            return self.elr.iter().copied().any(is_ready);
        }

        let candidates = &self.candidates.members;
        !candidates.is_empty()
            && candidates.iter().all(|member| member.condition != LogCondition::Lost && is_ready(member.id))
    }

    /// Returns `true` if the partition waits for an election by comparison, unless a member of the ELR
    /// returns first. Without a candidate, only an unclean election uses the reports.
    #[must_use]
    pub fn compares_logs(&self) -> bool {
        self.isr.is_empty() && self.candidates.takes_reports
    }

    /// Returns `true` if the broker `id` should report its log.
    #[must_use]
    pub fn awaits_report_of(&self, id: BrokerId) -> bool {
        self.compares_logs()
            && self.replicas.contains(&id)
            && !self.elr.contains(&id)
            && self.candidates.report_of(id).is_none()
    }

    /// Returns `true` if the replica `id` may have the only copy of committed records.
    ///
    /// That is the case if no other replica is in the ISR, and either `id` is in the ISR or the ELR, or no
    /// replica is electable. Other members of the ELR do not relieve an electable `id`, because they may have
    /// lost their disks too.
    #[must_use]
    pub fn depends_on(&self, id: BrokerId) -> bool {
        let has_other_in_sync = self.isr.iter().any(|member| *member != id);
        if !self.replicas.contains(&id) || has_other_in_sync {
            return false;
        }

        let is_electable = self.isr.contains(&id) || self.elr.contains(&id);
        is_electable || self.other_electable_replica(id).is_none()
    }

    /// Returns `true` if the partition has a leader.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.leader != BrokerId::NONE
    }

    /// Returns the preferred leader: the first assigned replica.
    #[must_use]
    pub fn preferred_leader(&self) -> BrokerId {
        self.replicas.first().copied().unwrap_or(BrokerId::NONE)
    }

    /// Returns the directory of a replica, or `None` if the broker is not a replica.
    #[must_use]
    pub fn directory(&self, replica: BrokerId) -> Option<DirectoryId> {
        let index = self.replicas.iter().position(|id| *id == replica)?;
        self.directories.get(index).copied()
    }

    /// Returns `true` if a reassignment is in progress.
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// Returns the number of replicas, without those that a reassignment is adding.
    #[must_use]
    pub fn established_replica_count(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding_replicas.len())
    }

    /// Returns the number of replicas that the partition has once any reassignment is complete.
    #[must_use]
    pub fn target_replica_count(&self) -> usize {
        self.replicas.iter().filter(|id| !self.removing_replicas.contains(id)).count()
    }
}

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    /// Name of the topic.
    pub name: Arc<str>,
    /// The topic id. A topic that is deleted and recreated gets a new one.
    pub id: TopicId,
    /// Partitions by index. Kafka numbers them from 0 without gaps.
    pub partitions: OrdMap<i32, Arc<PartitionRegistration>>,
}

impl TopicImage {
    /// Returns the registration of a partition.
    #[must_use]
    pub fn partition(&self, index: i32) -> Option<&Arc<PartitionRegistration>> {
        self.partitions.get(&index)
    }
}

/// All topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicsImage {
    by_id: OrdMap<TopicId, Arc<TopicImage>>,
    /// Topic ids by name. Storing a second `Arc` to the topic here would make every partition change copy the
    /// topic.
    ids: OrdMap<Arc<str>, TopicId>,
}

impl TopicsImage {
    /// Returns the topic with this name. O(log topics).
    #[must_use]
    pub fn by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_id(*self.ids.get(name)?)
    }

    /// Returns the topic with this id. O(log topics).
    #[must_use]
    pub fn by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }

    /// Returns the registration of a partition. O(log topics).
    #[must_use]
    pub fn partition(&self, id: PartitionId) -> Option<&Arc<PartitionRegistration>> {
        self.by_id(id.topic_id)?.partition(id.partition)
    }

    /// Returns all topics, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.ids.values().filter_map(|id| self.by_id(*id))
    }

    /// Returns the topics whose name is `first` or sorts after it, sorted by name.
    pub fn iter_from(&self, first: &str) -> impl Iterator<Item = &Arc<TopicImage>> {
        let names = self.ids.range::<_, str>((Bound::Included(first), Bound::Unbounded));
        names.filter_map(|(_, id)| self.by_id(*id))
    }

    /// Returns the number of topics.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns `true` if there are no topics.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Inserts a topic, replacing any topic with the same id.
    pub(crate) fn put(&mut self, topic: TopicImage) {
        self.ids.insert(Arc::clone(&topic.name), topic.id);
        self.by_id.insert(topic.id, Arc::new(topic));
    }

    /// Updates a topic, copying it first if another image shares it. Returns `None` if the id is unknown.
    pub(crate) fn update<R>(&mut self, id: TopicId, change: impl FnOnce(&mut TopicImage) -> R) -> Option<R> {
        self.by_id.get_mut(&id).map(|topic| change(Arc::make_mut(topic)))
    }

    /// Removes and returns a topic.
    pub(crate) fn remove(&mut self, id: TopicId) -> Option<Arc<TopicImage>> {
        let topic = self.by_id.remove(&id)?;
        // Keep the name if a newer topic has reused it.
        if self.ids.get(&topic.name) == Some(&id) {
            self.ids.remove(&topic.name);
        }
        Some(topic)
    }
}
