//! The audit events of reset and deleted offsets, and of deleted groups
//! (docs/design/security.md#audit-queue).
//!
//! The host calls [`GroupCoordinator::expected_events`] before it passes a request, because the previous
//! offsets are gone afterwards. [`confirmed_events`] then reduces those events to what the response confirms.

use std::collections::BTreeMap;

use ottla_metadata::audit::{Action, Author, Change, Event, NAME_SIZE_MAX, Resource, Value};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, TopicId};

use super::super::coordinator::{GroupCoordinator, Phase};
use super::super::groups::Group;
use super::super::interface::{GroupRequest, GroupResponse};
use crate::messages::{DeletableGroupResult, ErrorCode, OffsetCommitRequest, OffsetDeleteRequest};

/// Maximum number of changes that are built for one event. An event with more is marked as truncated.
pub const AUDITED_PARTITIONS_MAX: usize = 2048;

/// The start of the default client id of Kafka's admin client, which Kafka's tools use.
const ADMIN_CLIENT_ID_PREFIX: &str = "adminclient-";
/// The default client ids of Ottla's commands and of its console. They consume only as members.
const TOOL_CLIENT_IDS: [&str; 2] = ["ottla-cli", "ottla-console"];

/// A partition with its offset before and after a request. `None` stands for no offset.
struct OffsetChange<'a> {
    topic: &'a str,
    partition: i32,
    before: Option<Offset>,
    after: Option<Offset>,
}

impl GroupRequest {
    /// Returns `true` if [`GroupCoordinator::expected_events`] may return an event for this request.
    #[must_use]
    pub fn may_be_audited(&self) -> bool {
        match self {
            Self::OffsetCommit(request) => request.generation_id_or_member_epoch < 0,
            Self::OffsetDelete(_) | Self::DeleteGroups { .. } => true,
            _ => false,
        }
    }
}

impl GroupCoordinator {
    /// Returns the bounded events that `request` would have if it succeeded now, one for each group.
    ///
    /// The previous offsets are the committed ones, which exclude commits in flight.
    #[must_use]
    pub fn expected_events(&self, request: &GroupRequest, author: &Author, now: Timestamp) -> Vec<Event> {
        if self.phase != Phase::Active || !request.may_be_audited() {
            return Vec::new();
        }

        let new_event =
            |action, group: &str| Event::new(now.0, author.clone(), action, Resource::Group(group.into()));
        match request {
            GroupRequest::OffsetCommit(request) if self.is_reset(request, author) => {
                let event = new_event(Action::OffsetsReset, &request.group_id);
                vec![self.with_changes(event, self.reset_offsets(request))]
            }
            GroupRequest::OffsetDelete(request) => {
                let event = new_event(Action::OffsetsDelete, &request.group_id);
                vec![self.with_changes(event, self.deleted_offsets(request))]
            }
            GroupRequest::DeleteGroups { groups } => {
                let empty = groups.iter().filter(|id| self.groups.get_any(id).is_some_and(Group::is_empty));
                empty.map(|id| self.with_all_offsets(new_event(Action::GroupDelete, id), id)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns `true` if a commit without a member is a reset. Consumers that assign their own partitions
    /// send the same request, but only move forward, and in a group that no member has joined.
    fn is_reset(&self, request: &OffsetCommitRequest, author: &Author) -> bool {
        let client_id = author.client_id.as_deref().unwrap_or_default();
        if client_id.starts_with(ADMIN_CLIENT_ID_PREFIX) || TOOL_CLIENT_IDS.contains(&client_id) {
            return true;
        }

        let has_had_members = match self.groups.get_any(&request.group_id) {
            Some(Group::Classic(group)) => !group.is_simple(),
            Some(Group::Consumer(_) | Group::Streams(_) | Group::Share(_)) => true,
            None => false,
        };
        if has_had_members {
            return true;
        }

        request.topics.iter().any(|topic| {
            topic.partitions.iter().any(|partition| {
                let current =
                    self.committed_offset(&request.group_id, &topic.name, partition.partition_index);
                current.is_some_and(|current| Offset(partition.committed_offset) < current)
            })
        })
    }

    fn reset_offsets<'a>(&self, request: &'a OffsetCommitRequest) -> impl Iterator<Item = OffsetChange<'a>> {
        // If a partition is listed twice, the last offset wins.
        let mut requested = BTreeMap::new();
        for topic in &request.topics {
            for partition in &topic.partitions {
                requested
                    .insert((&*topic.name, partition.partition_index), Offset(partition.committed_offset));
            }
        }

        requested.into_iter().map(|((topic, partition), offset)| {
            let before = self.committed_offset(&request.group_id, topic, partition);
            OffsetChange { topic, partition, before, after: Some(offset) }
        })
    }

    fn deleted_offsets<'a>(
        &self,
        request: &'a OffsetDeleteRequest,
    ) -> impl Iterator<Item = OffsetChange<'a>> {
        let requested = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| (&*topic.name, partition.partition_index))
        });
        let requested = requested.collect_set().into_iter();
        requested.map(|(topic, partition)| {
            let before = self.committed_offset(&request.group_id, topic, partition);
            OffsetChange { topic, partition, before, after: None }
        })
    }

    fn with_all_offsets(&self, mut event: Event, group_id: &str) -> Event {
        if let Some(Group::Share(_)) = self.groups.get_any(group_id) {
            event.detail = Some("a share group, whose start offsets are not recorded".to_owned());
        }

        // Omit the offsets of topics in the trash. They are stored under a name that is not a topic's.
        let offsets = self.offsets.iter_after(group_id, None);
        let offsets = offsets.filter(|(topic, ..)| self.topics.topic(topic).is_some());
        let changes =
            offsets.map(|(topic, partition, before)| OffsetChange { topic, partition, before, after: None });
        self.with_changes(event, changes)
    }

    /// Returns `event` with the offsets that differ. The audit queue splits a large event.
    fn with_changes<'a>(&self, mut event: Event, offsets: impl Iterator<Item = OffsetChange<'a>>) -> Event {
        let mut changed = offsets.filter(|offset| offset.before != offset.after);
        for OffsetChange { topic, partition, before, after } in changed.by_ref().take(AUDITED_PARTITIONS_MAX)
        {
            let mut change =
                Change::of_partition(topic, partition, Value::of_option(before), Value::of_option(after));
            let topic_id = self.topics.topic_id(topic);
            change.topic_id = (topic_id != TopicId::ZERO).then_some(topic_id.0);
            event.changes.push(change);
        }

        event.is_truncated = changed.next().is_some();
        event.bounded_to(usize::MAX)
    }

    fn committed_offset(&self, group_id: &str, topic: &str, index: i32) -> Option<Offset> {
        let slot = self.offsets.groups.get(group_id)?.get(topic)?.get(&index)?;
        Some(slot.committed.as_ref()?.offset.offset)
    }
}

/// Returns the `expected` events without the groups and partitions that `response` rejects.
#[must_use]
pub fn confirmed_events(expected: Vec<Event>, response: &GroupResponse) -> Vec<Event> {
    let mut results = PartitionResults::default();
    match response {
        GroupResponse::DeleteGroups(deleted) => return confirmed_deletions(expected, deleted),
        GroupResponse::OffsetCommit(response) => {
            for topic in &response.topics {
                for partition in &topic.partitions {
                    results.add(&topic.name, Some(partition.partition_index), partition.error_code);
                }
            }
        }
        GroupResponse::OffsetDelete(response) => {
            results.request_error = response.error_code;
            for topic in &response.topics {
                for partition in &topic.partitions {
                    results.add(&topic.name, Some(partition.partition_index), partition.error_code);
                }
            }
        }
        GroupResponse::AlterShareGroupOffsets(response) => {
            results.request_error = response.error_code;
            for topic in &response.responses {
                for partition in &topic.partitions {
                    results.add(&topic.topic_name, Some(partition.partition_index), partition.error_code);
                }
            }
        }
        GroupResponse::DeleteShareGroupOffsets(response) => {
            results.request_error = response.error_code;
            for topic in &response.responses {
                results.add(&topic.topic_name, None, topic.error_code);
            }
        }
        _ => return Vec::new(),
    }

    expected.into_iter().filter_map(|event| results.confirm(event)).collect()
}

fn confirmed_deletions(expected: Vec<Event>, results: &[DeletableGroupResult]) -> Vec<Event> {
    // An event has at most `NAME_SIZE_MAX` bytes of the group's id, so compare only those. If several ids
    // have the same start, the strongest effect counts.
    let errors = results.iter().map(|result| {
        let id = &result.group_id;
        (&id[..id.floor_char_boundary(NAME_SIZE_MAX)], effect_of(result.error_code))
    });
    let mut effects = BTreeMap::new();
    for (id, effect) in errors {
        let known = effects.entry(id).or_insert(effect);
        *known = effect.max(*known);
    }

    let confirm = |event: Event| match effects.get(&*event.resource.name())? {
        Effect::None => None,
        Effect::Unknown => Some(event.with_unknown_effect()),
        Effect::Applied => Some(event),
    };
    expected.into_iter().filter_map(confirm).collect()
}

/// The effect of a request on a group or a partition, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    None,
    Unknown,
    Applied,
}

fn effect_of(error_code: i16) -> Effect {
    match ErrorCode::from(error_code) {
        ErrorCode::NONE => Effect::Applied,
        // The coordinator has stopped waiting for its write, which may still be committed.
        ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::NOT_COORDINATOR | ErrorCode::REQUEST_TIMED_OUT => {
            Effect::Unknown
        }
        _ => Effect::None,
    }
}

/// The results in one response.
#[derive(Default)]
struct PartitionResults<'a> {
    /// The error of the whole request, which replaces those of its partitions.
    request_error: i16,
    /// By topic and partition. `None` stands for all partitions of the topic.
    effects: BTreeMap<(&'a str, Option<i32>), Effect>,
}

impl<'a> PartitionResults<'a> {
    fn add(&mut self, topic: &'a str, partition: Option<i32>, error_code: i16) {
        // A request may list a partition twice, with one valid entry.
        let known = self.effects.entry((topic, partition)).or_insert(Effect::None);
        *known = effect_of(error_code).max(*known);
    }

    fn effect(&self, change: &Change) -> Effect {
        if self.request_error != 0 {
            return effect_of(self.request_error);
        }

        let Some((topic, partition)) = change.partition() else { return Effect::None };
        let effect = self.effects.get(&(topic, Some(partition))).or_else(|| self.effects.get(&(topic, None)));
        effect.copied().unwrap_or(Effect::None)
    }

    /// Returns `event` without the changes that were rejected, or `None` if it changes nothing.
    fn confirm(&self, mut event: Event) -> Option<Event> {
        event.changes.retain(|change| self.effect(change) != Effect::None);

        // A truncated event lists only the first partitions. If those were all rejected, a later one may
        // still have been applied.
        let has_omitted = event.is_truncated && self.effects.values().any(|effect| *effect != Effect::None);
        if event.changes.is_empty() && !has_omitted {
            return None;
        }

        if event.changes.iter().any(|change| self.effect(change) == Effect::Unknown) {
            return Some(event.with_unknown_effect());
        }
        Some(event)
    }
}
