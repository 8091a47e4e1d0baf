//! Read-only snapshots of groups, their members and their offsets, for monitoring.
//!
//! A snapshot is taken in pages of bounded work, and a large group continues on the next page. Assignments
//! are shared and not copied, so that the observer expands them on its own thread.

use std::fmt::Debug;
use std::sync::Arc;

use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_protocol::types::Offset;

use super::coordinator::{GroupCoordinator, Phase};
use super::groups::Group;
use super::rebalances::RebalanceHistory;

/// Maximum size of an id in a [`MemberLabel`], in bytes.
const ID_SIZE_MAX: usize = 160;
/// Size of the end of a text that [`shorten`] keeps, in bytes. It covers the UUID of a member id.
const TAIL_SIZE: usize = 40;
/// The work for a group and for a member, in units of the work for one offset.
const GROUP_WORK: usize = 10;
const MEMBER_WORK: usize = 10;

/// The names by which an operator finds a member. Those that the client chooses are shortened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberLabel {
    /// The member id, shortened to 160 bytes.
    pub id: Box<str>,
    /// `group.instance.id`.
    pub instance_id: Option<Box<str>>,
    /// `client.id`.
    pub client_id: Box<str>,
    /// The IP address.
    pub host: Box<str>,
}

impl MemberLabel {
    pub(super) fn new(id: &str, instance_id: Option<&str>, client_id: &str, host: &str) -> Self {
        let short = |text| shorten(text, ID_SIZE_MAX);
        let host = short(host.trim_start_matches('/'));
        Self { id: short(id), instance_id: instance_id.map(short), client_id: short(client_id), host }
    }
}

/// Returns `text` with at most `size_max` bytes, which must exceed 43. The middle of a longer text is
/// replaced with `...`.
#[must_use]
pub fn shorten(text: &str, size_max: usize) -> Box<str> {
    if text.len() <= size_max {
        return text.into();
    }

    // Both cuts move to a character boundary, in the direction that shortens the text.
    let head = (0..=size_max.saturating_sub(TAIL_SIZE + 3)).rev().find_map(|end| text.get(..end));
    let tail = (text.len().saturating_sub(TAIL_SIZE)..=text.len()).find_map(|start| text.get(start..));
    [head.unwrap_or_default(), "...", tail.unwrap_or_default()].concat().into()
}

/// A set of partitions in the form in which a group stores it.
pub trait PartitionSet: Debug + Send + Sync {
    /// Calls `visit` with each partition whose topic is in `image`. The indexes are not validated.
    fn for_each(&self, image: &MetadataImage, visit: &mut dyn FnMut(&Arc<TopicImage>, i32));

    /// Returns `true` if a client has chosen the set freely, and it has a partition that is not in `image`.
    fn has_unknown_partition(&self, _image: &MetadataImage) -> bool {
        false
    }
}

/// One member, with its assignment.
#[derive(Clone, Debug)]
pub struct MemberSnapshot {
    /// The member's id, instance id, client id and host.
    pub label: MemberLabel,
    /// The partitions that it reads, or `None` if it has no assignment or is not a consumer.
    pub assignment: Option<Arc<dyn PartitionSet>>,
}

/// One committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetSnapshot {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: i32,
    /// The next offset that the group will consume.
    pub offset: Offset,
}

/// One group, or the part of it that fits a page. Its parts follow each other and have the same `id`.
#[derive(Clone, Debug)]
pub struct GroupSnapshot {
    /// The group id.
    pub id: Arc<str>,
    /// The group type, as ListGroups names it.
    pub kind: &'static str,
    /// The state, as ListGroups names it.
    pub state: &'static str,
    /// The members, by id.
    pub members: Vec<MemberSnapshot>,
    /// The committed offsets, by topic and partition.
    pub offsets: Vec<OffsetSnapshot>,
    /// The partitions of a share group that have a state in the share coordinator.
    pub share_partitions: Option<Arc<dyn PartitionSet>>,
    /// The rebalances, or `None` if there was none on this coordinator.
    pub rebalances: Option<Arc<RebalanceHistory>>,
}

/// The last group, member and offset of a page.
#[derive(Clone, Debug)]
pub struct SnapshotCursor {
    group: Arc<str>,
    member: Option<Arc<str>>,
    offset: Option<(Arc<str>, i32)>,
    is_group_complete: bool,
}

/// The properties that snapshots and rebalance events read from a group of any type.
pub(super) trait Observable {
    /// Returns the group's type and state, as ListGroups names them.
    fn kind_and_state(&self) -> (&'static str, &'static str);

    /// Returns the generation or the group epoch.
    fn current_epoch(&self) -> i32;

    /// Returns the number of members.
    fn size(&self) -> usize;

    /// Returns the first member id that is greater than `after`, or the first of all for `None`.
    fn next_member(&self, after: Option<&str>) -> Option<&Arc<str>>;

    fn label(&self, member_id: &str) -> Option<MemberLabel>;

    fn assignment(&self, member_id: &str) -> Option<Arc<dyn PartitionSet>>;

    fn share_partitions(&self) -> Option<Arc<dyn PartitionSet>> {
        None
    }
}

/// Implements [`Observable::next_member`] for a map of members.
pub(super) fn next_key<'a, M>(
    members: &'a std::collections::BTreeMap<Arc<str>, M>,
    after: Option<&str>,
) -> Option<&'a Arc<str>> {
    use std::ops::Bound::{Excluded, Unbounded};
    members.range::<str, _>((after.map_or(Unbounded, Excluded), Unbounded)).next().map(|(id, _)| id)
}

impl GroupCoordinator {
    /// Adds the groups after `cursor` to `page`, and subtracts the effort from `work`, of which one offset
    /// takes 1. Returns the cursor for the next page if `work` is used up, and `None` at the end.
    pub fn snapshot(
        &self,
        cursor: Option<SnapshotCursor>,
        work: &mut usize,
        page: &mut Vec<GroupSnapshot>,
    ) -> Option<SnapshotCursor> {
        if self.phase != Phase::Active {
            return None;
        }

        // Continue with the rest of the cursor's group, unless it is complete or deleted, and then with the
        // groups after it.
        let after = cursor.as_ref().map(|cursor| Arc::clone(&cursor.group));
        let incomplete = cursor.filter(|cursor| !cursor.is_group_complete);
        let continued = incomplete.and_then(|cursor| Some((self.groups.get_any(&cursor.group)?, cursor)));
        let following =
            self.groups.iter_after(after.as_deref()).filter(|group| group.is_listed()).map(|group| {
                let id = Arc::clone(group.id());
                (group, SnapshotCursor { group: id, member: None, offset: None, is_group_complete: false })
            });

        for (group, mut cursor) in continued.into_iter().chain(following) {
            page.push(self.snapshot_of(group, &mut cursor, work));
            if *work == 0 {
                return Some(cursor);
            }
        }
        None
    }

    /// Returns the part of `group` after `cursor`. It has at least one member or offset if any is left.
    fn snapshot_of(&self, group: &Group, cursor: &mut SnapshotCursor, work: &mut usize) -> GroupSnapshot {
        let group = group.observable();

        // Take at least one member, so that every page makes progress.
        let mut members = Vec::new();
        let mut next_member = group.next_member(cursor.member.as_deref());
        while let Some(id) = next_member {
            if *work == 0 && !members.is_empty() {
                break;
            }

            members.extend(
                group.label(id).map(|label| MemberSnapshot { label, assignment: group.assignment(id) }),
            );
            *work = work.saturating_sub(MEMBER_WORK);
            cursor.member = Some(Arc::clone(id));
            next_member = group.next_member(Some(id));
        }

        // The same holds for the offsets. Those of topics in the trash are skipped, but count as work.
        let mut offsets = Vec::new();
        let mut has_more_offsets = false;
        let after = cursor.offset.clone();
        for (index, (topic, partition, offset)) in self.offsets.iter_after(&cursor.group, after).enumerate() {
            if *work == 0 && index > 0 {
                has_more_offsets = true;
                break;
            }

            *work = work.saturating_sub(1);
            let snapshot = |offset| OffsetSnapshot { topic: Arc::clone(topic), partition, offset };
            if ottla_metadata::trash::parse_name(topic).is_none() {
                offsets.extend(offset.map(snapshot));
            }
            cursor.offset = Some((Arc::clone(topic), partition));
        }

        cursor.is_group_complete = next_member.is_none() && !has_more_offsets;
        *work = work.saturating_sub(GROUP_WORK);
        let (kind, state) = group.kind_and_state();
        GroupSnapshot {
            id: Arc::clone(&cursor.group),
            kind,
            state,
            members,
            offsets,
            share_partitions: group.share_partitions(),
            rebalances: self.shared.rebalances.history(&cursor.group).cloned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_keeps_both_ends_and_whole_characters() {
        assert_eq!(&*shorten("short", 50), "short");
        let text = format!("{}{}", "é".repeat(100), "€".repeat(100));
        assert_eq!(*shorten(&text, 50), format!("ééé...{}", "€".repeat(13)));
    }
}
