//! The part of replay that is particular to consumer groups: their own values, and the state derived from
//! records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::budget::Reservation;
use ottla_protocol::collect::CollectTree;

use super::super::config::{GroupConfigs, GroupTimes};
use super::super::coordinator::{Done, Shared};
use super::super::modern::{
    FIRST_EPOCH, GroupUpdate, MemberTimers, Members, ModernGroup, Parts, TargetAssignment,
};
use super::super::topics::TopicsView;
use super::change::{self, Change, MemberMetadata, Metadata, OwnChange, ResolvedRegex};
use super::classic_members::ClassicJoin;
use super::config::group_times;
use super::member::{CurrentAssignment, regex_of};
use super::{ConsumerGroup, GROUP_SIZE};
use crate::memory::{MemoryBudget, adjust};
use crate::messages::ClassicMemberMetadata;

/// Estimated bytes of an entry of `subscribed_topics` without the name.
const SUBSCRIBED_TOPIC_SIZE: usize = 100;

impl ModernGroup for ConsumerGroup {
    const GROUP_TYPE: &'static str = super::describe::GROUP_TYPE;

    type FollowUp = ClassicJoin;

    fn new(id: Arc<str>, budget: &MemoryBudget) -> Self {
        Self {
            memory: budget.charge(GROUP_SIZE + id.len()),
            timers: MemberTimers::new(&id),
            id,
            group_epoch: FIRST_EPOCH,
            metadata_hash: 0,
            members: BTreeMap::new(),
            target: TargetAssignment::new(),
            regexes: BTreeMap::new(),
            has_subscription_metadata: false,
            static_members: BTreeMap::new(),
            subscribed_topics: BTreeMap::new(),
            subscribed_regexes: BTreeMap::new(),
            server_assignors: BTreeMap::new(),
            classic_count: 0,
            classic_protocols: BTreeMap::new(),
            owners: BTreeMap::new(),
            times: GroupTimes::default(),
            checked_topics: None,
            is_resolving: false,
        }
    }

    fn done(update: Box<GroupUpdate<Self>>) -> Done {
        Done::Consumer(update)
    }

    fn memory(&mut self) -> &mut Reservation {
        &mut self.memory
    }

    fn members(&self) -> &Members<Self> {
        &self.members
    }

    fn parts(&mut self) -> Parts<'_, Self> {
        Parts { members: &mut self.members, target: &mut self.target, timers: &mut self.timers }
    }

    fn memory_size_of(change: &Change) -> usize {
        change::memory_size(change)
    }

    fn metadata_with_epoch(&self, epoch: i32, topics: &mut TopicsView) -> Metadata {
        Metadata { epoch, metadata_hash: self.topics_hash(topics) }
    }

    fn replay_metadata(&mut self, metadata: Option<Arc<Metadata>>) -> Arc<Metadata> {
        let before = Metadata { epoch: self.group_epoch, metadata_hash: self.metadata_hash };
        self.group_epoch = metadata.as_ref().map_or(FIRST_EPOCH, |metadata| metadata.epoch);
        self.metadata_hash = metadata.map_or(0, |metadata| metadata.metadata_hash);
        Arc::new(before)
    }

    fn replay_own(&mut self, change: OwnChange) -> OwnChange {
        match change {
            OwnChange::SubscriptionMetadata(exists) => OwnChange::SubscriptionMetadata(std::mem::replace(
                &mut self.has_subscription_metadata,
                exists,
            )),
            OwnChange::Regex(regex, resolved) => {
                let before = self.replay_regex(&regex, resolved);
                OwnChange::Regex(regex, before)
            }
        }
    }

    fn on_member_replayed(&mut self, id: &Arc<str>, before: Option<&MemberMetadata>) {
        if let Some(metadata) = self.members.get(id).and_then(|member| member.metadata.clone()) {
            self.count(id, &metadata);
        }
        if let Some(before) = before {
            self.uncount(id, before);
        }
    }

    fn on_current_replayed(&mut self, id: &Arc<str>, before: Option<&CurrentAssignment>) {
        // Remove only the entries that still name this member. If the record of another member has claimed a
        // partition in the meantime, that member stays its owner.
        for (topic, partitions) in before.iter().flat_map(|before| before.held()) {
            for partition in partitions.keys() {
                let key = (*topic, *partition);
                if self.owners.get(&key).is_some_and(|owner| owner == id) {
                    self.owners.remove(&key);
                }
            }
        }

        let current = self.members.get(id).and_then(|member| member.current.as_ref());
        for (topic, partitions) in current.iter().flat_map(|current| current.held()) {
            for partition in partitions.keys() {
                self.owners.insert((*topic, *partition), Arc::clone(id));
            }
        }
    }

    fn update_config(&mut self, config: &GroupConfigs, image: &MetadataImage) {
        self.times = group_times(&self.id, &config.consumer_groups, image);
    }

    fn resume(&mut self, shared: &mut Shared) {
        self.checked_topics = None;
        self.timers.resume(
            shared,
            &self.members,
            super::timers::session_timeout_ms(self.times.session_timeout_ms),
        );
    }
}

impl ConsumerGroup {
    /// Replaces the resolution of `regex`, updates the topics' counts, and returns the previous resolution.
    fn replay_regex(
        &mut self,
        regex: &Arc<str>,
        resolved: Option<Arc<ResolvedRegex>>,
    ) -> Option<Arc<ResolvedRegex>> {
        for topic in resolved.iter().flat_map(|resolved| &resolved.topics) {
            self.subscription_count(topic).by_regex += 1;
        }

        let before = match resolved {
            Some(resolved) => self.regexes.insert(Arc::clone(regex), resolved),
            None => self.regexes.remove(regex),
        };
        for topic in before.iter().flat_map(|before| &before.topics) {
            self.change_topic(topic, |count| count.by_regex = count.by_regex.saturating_sub(1));
        }
        before
    }

    /// Adds a member's metadata to the derived counts and indexes.
    fn count(&mut self, id: &Arc<str>, metadata: &MemberMetadata) {
        for topic in &metadata.subscribed_topic_names {
            self.subscription_count(topic).by_name += 1;
        }
        if let Some(regex) = regex_of(metadata) {
            *self.subscribed_regexes.entry(regex.to_owned()).or_default() += 1;
        }
        if let Some(assignor) = &metadata.server_assignor {
            *self.server_assignors.entry(assignor.clone()).or_default() += 1;
        }
        if let Some(instance_id) = &metadata.instance_id {
            self.static_members.insert(instance_id.clone(), Arc::clone(id));
        }
        if let Some(classic) = &metadata.classic_member_metadata {
            self.classic_count += 1;
            for name in protocol_names(classic) {
                *self.classic_protocols.entry(name.to_owned()).or_default() += 1;
            }
        }
    }

    /// Removes a member's previous metadata from the derived counts and indexes.
    fn uncount(&mut self, id: &Arc<str>, metadata: &MemberMetadata) {
        for topic in &metadata.subscribed_topic_names {
            self.change_topic(topic, |count| count.by_name = count.by_name.saturating_sub(1));
        }
        if let Some(regex) = regex_of(metadata) {
            decrement(&mut self.subscribed_regexes, regex);
        }
        if let Some(assignor) = &metadata.server_assignor {
            decrement(&mut self.server_assignors, assignor);
        }
        if let Some(instance_id) = &metadata.instance_id {
            // The member already has its new metadata, which may have the same instance id. The id may also
            // have passed to another member.
            let keeps = self.members.get(id).and_then(|member| member.metadata().instance_id.as_ref())
                == Some(instance_id);
            if !keeps && self.static_members.get(instance_id) == Some(id) {
                self.static_members.remove(instance_id);
            }
        }
        if let Some(classic) = &metadata.classic_member_metadata {
            self.classic_count = self.classic_count.saturating_sub(1);
            for name in protocol_names(classic) {
                decrement(&mut self.classic_protocols, name);
            }
        }
    }

    /// Returns the counts of `topic`. A new entry is charged to the group's memory.
    fn subscription_count(&mut self, topic: &str) -> &mut super::SubscriptionCount {
        self.subscribed_topics.entry(topic.to_owned()).or_insert_with(|| {
            adjust(&mut self.memory, SUBSCRIBED_TOPIC_SIZE + topic.len(), 0);
            super::SubscriptionCount::default()
        })
    }

    /// Changes the counts of `topic`, and removes its entry if both are then 0.
    fn change_topic(&mut self, topic: &str, change: impl FnOnce(&mut super::SubscriptionCount)) {
        if let Some(count) = self.subscribed_topics.get_mut(topic) {
            change(count);
            if *count == super::SubscriptionCount::default() {
                self.subscribed_topics.remove(topic);
                adjust(&mut self.memory, 0, SUBSCRIBED_TOPIC_SIZE + topic.len());
            }
        }
    }
}

/// Returns the distinct names of a classic member's protocols. A JoinGroup may list a name twice.
fn protocol_names(classic: &ClassicMemberMetadata) -> BTreeSet<&str> {
    classic.supported_protocols.iter().map(|protocol| protocol.name.as_str()).collect_set()
}

fn decrement(counts: &mut BTreeMap<String, usize>, key: &str) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}
