//! Computation of a consumer group's target assignment.
//! Source: Kafka `TargetAssignmentBuilder`, `GroupMetadataManager.maybeUpdateTargetAssignment`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::TopicId;

use super::super::coordinator::Shared;
use super::super::topics::TopicsView;
use super::assignor::{self, AssignedMember, AssignedTopic, Assignment};
use super::change::MemberMetadata;
use super::member::Member;
use super::subscription::SubscriptionType;
use super::{Change, ConsumerGroup, Decision};
use crate::memory::Growth;

impl Decision<'_> {
    /// Writes a new target assignment if one is due.
    pub(super) fn update_target(&mut self, shared: &Shared, topics: &TopicsView) {
        let group = &*self.group;
        if !group.is_target_due(shared.now.wall) {
            return;
        }

        let now_ms = shared.now.wall.0;
        let assignor = group.preferred_assignor(&shared.config.consumer_groups);
        let changed = group.compute_target(assignor, topics);
        let epoch = group.group_epoch;

        let targets = changed.into_iter().map(|(id, target)| Change::Target(id, Some(Arc::new(target))));
        // Without memory the members keep the previous target, and a later heartbeat tries again.
        if self.try_apply(targets, &shared.memory, Growth::Existing).is_ok() {
            self.apply(Change::TargetEpoch(Some((epoch, now_ms.max(0)))));
        }
    }
}

impl ConsumerGroup {
    /// Returns `true` if the assignment epoch lags the group epoch and the assignment interval has elapsed.
    fn is_target_due(&self, now: Timestamp) -> bool {
        self.target.epoch < self.group_epoch
            && self.target.has_interval_elapsed(self.times.assignment_interval_ms, now)
    }

    /// Runs the assignor, and returns the targets that have changed.
    fn compute_target(&self, assignor: &str, topics: &TopicsView) -> Vec<(Arc<str>, Assignment)> {
        let is_homogeneous = self.subscription_type() == SubscriptionType::Homogeneous;
        let mut subscriptions = Subscriptions::new(self, topics);
        let nothing = Assignment::new();
        let members = self.members.iter().enumerate().map(|(index, (id, member))| AssignedMember {
            id,
            instance_id: member.metadata().instance_id.as_deref(),
            // All members have the same subscription, so one list is enough.
            topics: if index > 0 && is_homogeneous { Arc::default() } else { subscriptions.of(member) },
            assigned: self.target.members.get(id).map_or(&nothing, |target| target),
        });
        let members: Vec<_> = members.collect();

        let assignments = assignor::assign(assignor, &subscriptions.topics, &members, is_homogeneous);
        self.target.changed(self.members.keys(), assignments)
    }
}

/// A member's subscription: topic names and a regular expression.
type Subscription<'a> = (&'a [String], Option<&'a str>);

/// The members' subscriptions as lists of topic indexes. Members with equal subscriptions share a list.
struct Subscriptions<'a> {
    group: &'a ConsumerGroup,
    view: &'a TopicsView,
    topics: Vec<AssignedTopic>,
    indexes: BTreeMap<TopicId, usize>,
    lists: BTreeMap<Subscription<'a>, Arc<[usize]>>,
}

impl<'a> Subscriptions<'a> {
    fn new(group: &'a ConsumerGroup, view: &'a TopicsView) -> Self {
        Self { group, view, topics: Vec::new(), indexes: BTreeMap::new(), lists: BTreeMap::new() }
    }

    /// Returns the indexes in `topics` of the topics that `member` subscribes to.
    fn of(&mut self, member: &'a Member) -> Arc<[usize]> {
        let MemberMetadata { subscribed_topic_names, .. } = member.metadata();
        let key = (subscribed_topic_names.as_slice(), member.regex());
        if let Some(list) = self.lists.get(&key) {
            return Arc::clone(list);
        }

        let ids = self.group.subscribed_topic_ids(member, self.view);
        let list: Arc<[usize]> = ids.into_iter().filter_map(|id| self.index(id)).collect();
        self.lists.insert(key, Arc::clone(&list));
        list
    }

    /// Returns the index of a topic in `topics`, and adds it if needed. Returns `None` if it does not exist.
    fn index(&mut self, id: TopicId) -> Option<usize> {
        if let Some(index) = self.indexes.get(&id) {
            return Some(*index);
        }

        let topic = self.view.image().topics.by_id(id)?;
        let index = self.topics.len();
        let partition_count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        self.topics.push(AssignedTopic { id, partition_count });
        self.indexes.insert(id, index);
        Some(index)
    }
}
