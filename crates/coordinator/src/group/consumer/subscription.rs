//! The combined subscription of a consumer group.

use std::collections::BTreeSet;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::TopicId;

use super::super::rebalances::RebalanceCause;
use super::super::topics::TopicsView;
use super::change::OwnChange;
use super::change::new_epoch;
use super::member::Member;
use super::{Change, ConsumerGroup, Decision};

/// The subscription type of a group: homogeneous if all members subscribe to the same topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubscriptionType {
    Homogeneous,
    Heterogeneous,
}

impl ConsumerGroup {
    /// Returns the group's subscription type. Source: Kafka `ConsumerGroup.subscriptionType`.
    pub(super) fn subscription_type(&self) -> SubscriptionType {
        let counts = self.subscribed_topics.values();

        // Without expressions, every member must name every topic. Otherwise all members must have the same
        // expression, and name no topic.
        let is_homogeneous = match self.subscribed_regexes.values().next() {
            None => counts.into_iter().all(|count| count.by_name == self.members.len()),
            Some(members) if *members == self.members.len() => {
                counts.into_iter().all(|count| count.by_regex == 1 && count.by_name == 0)
            }
            Some(_) => false,
        };
        if is_homogeneous { SubscriptionType::Homogeneous } else { SubscriptionType::Heterogeneous }
    }

    /// Returns the ids of the existing topics that `member` subscribes to.
    pub(super) fn subscribed_topic_ids(&self, member: &Member, topics: &TopicsView) -> BTreeSet<TopicId> {
        let named = member.metadata().subscribed_topic_names.iter();
        // An expression that is not resolved yet matches nothing.
        let resolved = member.regex().and_then(|regex| self.regexes.get(regex));
        let matched = resolved.iter().flat_map(|resolved| &resolved.topics);
        named.chain(matched).filter_map(|name| Some(topics.topic(name)?.id)).collect_set()
    }

    /// Returns the metadata hash of the subscribed topics.
    pub(super) fn topics_hash(&self, topics: &mut TopicsView) -> i64 {
        topics.hash(self.subscribed_topics.keys().map(String::as_str))
    }

    /// Returns `true` if a subscribed topic may have changed since the last check.
    pub(super) fn may_topics_have_changed(&mut self, topics: &TopicsView) -> bool {
        let Some(version) = self.checked_topics else { return true };
        if topics.has_changed(self.subscribed_topics.keys().map(String::as_str), version) {
            return true;
        }
        self.checked_topics = Some(topics.version());
        false
    }
}

impl Decision<'_> {
    /// Bumps the group epoch if `is_changed` is set or the metadata hash has changed.
    /// Source: Kafka `GroupMetadataManager.updateSubscriptionMetadata`.
    pub(super) fn update_group_epoch(&mut self, is_changed: bool, topics: &mut TopicsView) {
        let hash = self.group.topics_hash(topics);
        if is_changed || hash != self.group.metadata_hash {
            self.add_default_cause(RebalanceCause::TopicsChanged);
            let epoch = self.group.group_epoch.saturating_add(1);
            self.apply(new_epoch(epoch, hash));
        }

        self.group.checked_topics = Some(topics.version());

        if self.group.has_subscription_metadata {
            self.apply(Change::Own(OwnChange::SubscriptionMetadata(false)));
        }
    }
}
