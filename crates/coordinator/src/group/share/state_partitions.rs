//! Tracking of the partitions for which the share coordinator has state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{Offset, TopicId};

use super::super::coordinator::{GroupCoordinator, Reply};
use super::super::modern::GroupUpdate;
use super::super::topics::TopicsView;
use super::change::OwnChange;
use super::change::{Change, StatePartitions, StateTopic};
use super::jobs::Outcomes;
use super::{Decision, ShareGroup, ShareOperation};
use crate::messages::ErrorCode;

/// The name that is written for a deleted topic, as in Kafka.
const UNKNOWN_TOPIC: &str = "<UNKNOWN>";
/// The state epoch of a partition that was added to a topic of the group. It is below every group epoch, so
/// that no retry of the initialization, however late, can reset the state.
const ADDED_PARTITION_EPOCH: i32 = 0;

impl ShareGroup {
    /// Replaces the state partition metadata. The update has no record if `state` is unchanged.
    pub(super) fn update_state_partitions(
        &mut self,
        state: StatePartitions,
        reply: Option<Reply>,
    ) -> GroupUpdate<Self> {
        let mut decision = Decision::new(self);
        if state != decision.group.state_partitions() {
            decision.apply(Change::Own(OwnChange::StatePartitions(Some(Arc::new(state)))));
        }
        decision.into_update(reply)
    }

    /// Returns the subscribed partitions that are neither initialized nor initializing. An initialization
    /// older than `retry_interval_ms` does not count.
    /// Source: Kafka `GroupMetadataManager.subscribedTopicsChangeMap`.
    pub(super) fn without_state(
        &self,
        topics: &TopicsView,
        now_ms: i64,
        retry_interval_ms: i64,
    ) -> BTreeMap<TopicId, StateTopic> {
        let state = self.state_partitions();
        let mut missing = BTreeMap::new();
        for name in self.subscribed_topics() {
            let Some(topic) = topics.topic(name) else { continue };

            let initializing = state.initializing.get(&topic.id);
            // A start time in the future means that the clock was set back, so retry at once.
            let initializing =
                initializing.filter(|topic| (0..retry_interval_ms).contains(&(now_ms - topic.since_ms)));
            let initialized = state.initialized.get(&topic.id);
            let known = |partition: &i32| {
                let has = |topic: &&StateTopic| topic.partitions.contains(partition);
                initialized.filter(has).is_some() || initializing.filter(has).is_some()
            };

            if topic.partitions.keys().all(known) {
                continue;
            }

            // The first initialization of a topic has all partitions, so that any later one is an added one.
            let is_wanted = |partition: &i32| initialized.is_none() || !known(partition);
            let partitions = topic.partitions.keys().copied().filter(is_wanted).collect();
            missing.insert(topic.id, StateTopic { name: name.to_owned(), partitions, since_ms: now_ms });
        }
        missing
    }
}

impl Decision<'_> {
    /// Marks partitions as initializing. Source: Kafka `addInitializingTopicsRecords`.
    pub(super) fn begin_initializing(&mut self, topics: BTreeMap<TopicId, StateTopic>) {
        let mut state = self.group.state_partitions();
        for (id, topic) in topics {
            state.deleting.remove(&id);
            match state.initializing.get_mut(&id) {
                Some(known) => {
                    known.partitions.extend(topic.partitions);
                    known.since_ms = topic.since_ms;
                }
                None => {
                    state.initializing.insert(id, topic);
                }
            }
        }

        self.apply(Change::Own(OwnChange::StatePartitions(Some(Arc::new(state)))));
    }

    /// Marks subscribed partitions without state as initializing, and returns the operation that initializes
    /// them.
    ///
    /// `share.auto.offset.reset` applies only to a topic that is new to the group. A partition that is added
    /// later starts at offset 0, because all of its records are newer than the subscription.
    /// Source: KAFKA-20742.
    pub(super) fn initialize_missing(
        &mut self,
        topics: &TopicsView,
        now_ms: i64,
        retry_interval_ms: i64,
    ) -> Option<ShareOperation> {
        let mut missing = self.group.without_state(topics, now_ms, retry_interval_ms);
        if missing.is_empty() {
            return None;
        }

        // An operation has one state epoch. So if both kinds are missing, the added partitions wait for the
        // next heartbeat. They lose no records by that.
        let initialized = self.group.state_partitions().initialized;
        let operation = if missing.keys().all(|id| initialized.contains_key(id)) {
            initialization(&missing, ADDED_PARTITION_EPOCH, Offset::ZERO)
        } else {
            missing.retain(|id, _| !initialized.contains_key(id));
            initialization(&missing, self.group.group_epoch, Offset::UNKNOWN)
        };

        self.begin_initializing(missing);
        Some(operation)
    }
}

/// Returns the operation that initializes all partitions of `topics` at `start_offset`.
fn initialization(
    topics: &BTreeMap<TopicId, StateTopic>,
    state_epoch: i32,
    start_offset: Offset,
) -> ShareOperation {
    let starts =
        |topic: &StateTopic| topic.partitions.iter().map(|index| (*index, start_offset)).collect_map();
    let partitions = topics.iter().map(|(id, topic)| (*id, starts(topic))).collect_map();
    ShareOperation::Initialize { state_epoch, partitions }
}

impl GroupCoordinator {
    /// Handles the result of the initialization that a heartbeat has started.
    pub(super) fn missing_initialized(&mut self, group_id: &Arc<str>, outcomes: &Outcomes) {
        // A partition with a higher state epoch has state, for example from a reset whose result was lost.
        let mut outcomes = outcomes.clone();
        for error in outcomes.values_mut().filter(|error| **error == ErrorCode::FENCED_STATE_EPOCH) {
            *error = ErrorCode::NONE;
        }

        // A topic that is new to the group fails as a whole. Otherwise its failed partitions would count as
        // added ones in the retry, and start at offset 0.
        let group = self.groups.get::<ShareGroup>(group_id);
        let initialized = group.map(ShareGroup::initialized).unwrap_or_default();
        let failures = outcomes.iter().filter(|(_, error)| **error != ErrorCode::NONE);
        let failures = failures.map(|((topic_id, _), error)| (*topic_id, *error)).collect_map();
        for ((topic_id, _), error) in &mut outcomes {
            if let Some(failure) = failures.get(topic_id)
                && !initialized.contains_key(topic_id)
            {
                *error = *failure;
            }
        }

        self.partitions_initialized(group_id, &outcomes, None);
    }

    /// Handles the result of an initialization. Successful partitions may be assigned, and failed ones are
    /// retried later.
    /// Source: Kafka `initializeShareGroupState`, `uninitializeShareGroupState`, which treat all partitions
    /// of a request as failed if one has failed.
    pub(super) fn partitions_initialized(
        &mut self,
        group_id: &Arc<str>,
        outcomes: &Outcomes,
        reply: Option<Reply>,
    ) {
        let Self { groups, topics, .. } = self;
        let Some(group) = groups.get_mut::<ShareGroup>(group_id) else {
            // The group was deleted in the meantime.
            return self.write_update(GroupUpdate::<ShareGroup>::new(group_id, reply));
        };

        let mut state = group.state_partitions();

        // Every partition stops initializing. One that has failed then has no state, so a heartbeat retries
        // it.
        for ((topic_id, partition), error) in outcomes {
            let initializing = state.initializing.get_mut(topic_id);
            let since_ms = initializing.as_ref().map_or(0, |topic| topic.since_ms);
            if let Some(topic) = initializing {
                topic.partitions.remove(partition);
            }
            if *error == ErrorCode::NONE {
                let name = topics.image().topics.by_id(*topic_id).map(|topic| topic.name.to_string());
                let topic = state.initialized.entry(*topic_id).or_insert_with(|| StateTopic {
                    name: name.unwrap_or_else(|| UNKNOWN_TOPIC.to_owned()),
                    partitions: BTreeSet::new(),
                    since_ms,
                });
                topic.partitions.insert(*partition);
            }
        }

        state.initializing.retain(|_, topic| !topic.partitions.is_empty());
        let update = group.update_state_partitions(state, reply);
        self.write_update(update);
    }

    /// Removes deleted topics from the state partition metadata. The share coordinator deletes their state by
    /// itself.
    /// Source: Kafka `GroupMetadataManager.maybeCleanupShareGroupState`.
    pub(in super::super) fn remove_share_topics(&mut self, is_deleted: impl Fn(TopicId) -> bool) {
        let groups = self.groups.values::<ShareGroup>().filter(|group| {
            let state = group.state_partitions.as_deref();
            state.is_some_and(|state| state.topics().any(&is_deleted))
        });

        for id in groups.map(|group| Arc::clone(&group.id)).collect::<Vec<_>>() {
            let Some(group) = self.groups.get_mut::<ShareGroup>(&id) else { continue };
            let mut state = group.state_partitions();
            state.initializing.retain(|id, _| !is_deleted(*id));
            state.initialized.retain(|id, _| !is_deleted(*id));
            state.deleting.retain(|id, _| !is_deleted(*id));
            let update = group.update_state_partitions(state, None);
            self.write_update(update);
        }
    }
}

impl StatePartitions {
    fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.initializing.keys().chain(self.initialized.keys()).chain(self.deleting.keys()).copied()
    }
}
