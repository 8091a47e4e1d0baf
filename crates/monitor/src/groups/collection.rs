//! The first step of a sample: reading the groups from the shards, and joining them with their history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ottla_broker::shard::GroupPageCursor;
use ottla_coordinator::group::GroupSnapshot;
use ottla_metadata::image::{MetadataImage, TopicImage};

use super::SHARD_TIMEOUT;
use super::group::Group;
use super::partition::{Partition, Position};
use crate::sources::Sources;

/// Maximum number of assigned partitions without an offset, of all groups together. A client can assign every
/// partition to each of many groups at almost no cost to the coordinator.
const UNCOMMITTED_PARTITIONS_MAX: usize = 200_000;

/// The groups of one shard, or `None` if the shard did not respond.
pub(super) type ShardGroups = Option<Vec<GroupSnapshot>>;

/// Reads the groups of all data shards.
pub(super) async fn read_shards(sources: &Sources) -> Vec<ShardGroups> {
    join_all(sources.data_shards().map(|shard| read_shard(sources, shard))).await
}

async fn read_shard(sources: &Sources, shard: usize) -> ShardGroups {
    let mut groups = Vec::<GroupSnapshot>::new();
    let mut next = Some(GroupPageCursor::default());
    let mut page_count = 0;
    let mut busy = Duration::ZERO;

    while let Some(cursor) = next {
        let page = sources.read_shard(shard, move |shard, now| {
            let started = Instant::now();
            (shard.group_page(cursor, now), started.elapsed())
        });
        let (page, elapsed) = tokio::time::timeout(SHARD_TIMEOUT, page).await.ok()??;
        page_count += 1;
        busy += elapsed;

        // A group may be split over pages. A part with the id of the last group continues that group.
        for mut part in page.groups {
            match groups.last_mut().filter(|group| group.id == part.id) {
                Some(group) => {
                    group.members.append(&mut part.members);
                    group.offsets.append(&mut part.offsets);
                }
                None => groups.push(part),
            }
        }
        next = page.next;
    }

    if page_count > 1 {
        tracing::debug!(shard, page_count, per_page = ?(busy / page_count), "sampled the groups of a shard");
    }
    Some(groups)
}

/// Returns the groups by id, each with its history from `previous`. The groups of a shard that did not
/// respond are kept with unknown offsets.
pub(super) fn merge(shards: Vec<ShardGroups>, previous: &[Group], image: &MetadataImage) -> Vec<Group> {
    let mut groups = Vec::with_capacity(shards.iter().flatten().map(Vec::len).sum());
    let mut budget = UNCOMMITTED_PARTITIONS_MAX;
    for (shard, snapshots) in shards.into_iter().enumerate() {
        let Some(snapshots) = snapshots else {
            groups.extend(previous.iter().filter(|group| group.shard == shard).map(Group::unknown));
            continue;
        };

        for snapshot in snapshots {
            let before = previous.binary_search_by(|group| group.id.cmp(&snapshot.id));
            let before = before.ok().and_then(|index| previous.get(index));
            let partitions = partitions_of(&snapshot, image, &mut budget);
            let has_unknown_partition = snapshot
                .members
                .iter()
                .filter_map(|member| member.assignment.as_ref())
                .any(|assignment| assignment.has_unknown_partition(image));
            groups.push(Group { has_unknown_partition, ..Group::new(snapshot, shard, partitions, before) });
        }
    }

    groups.sort_unstable_by(|a, b| a.id.cmp(&b.id));
    groups
}

/// Returns the existing partitions with an offset or an assignment, by topic name and index.
fn partitions_of(snapshot: &GroupSnapshot, image: &MetadataImage, budget: &mut usize) -> Vec<Partition> {
    let mut partitions = Vec::with_capacity(snapshot.offsets.len());
    for offsets in snapshot.offsets.chunk_by(|a, b| a.topic == b.topic) {
        let Some(topic) = offsets.first().and_then(|first| image.topics.by_name(&first.topic)) else {
            continue;
        };
        for committed in offsets.iter().filter(|committed| topic.partition(committed.partition).is_some()) {
            partitions.push(Partition::new(topic, committed.partition, Position::new(committed.offset.0, 0)));
        }
    }

    // The offsets of a share group are read later, from its share coordinators.
    if let Some(shared) = &snapshot.share_partitions {
        shared.for_each(image, &mut |topic, index| {
            partitions
                .extend(topic.partition(index).map(|_| Partition::new(topic, index, Position::Unknown)));
        });
        partitions.sort_unstable_by(|a, b| a.key().cmp(&b.key()));
    }

    // Record the owner of each assigned partition. One without an offset is collected separately, so that
    // `partitions` stays sorted for the binary search, and only while `budget` lasts.
    let mut uncommitted = BTreeMap::new();
    for (member_index, member) in snapshot.members.iter().enumerate() {
        let owner = u32::try_from(member_index).ok();
        let mut assign = |topic: &Arc<TopicImage>, index: i32| {
            let found = partitions.binary_search_by(|partition| partition.key().cmp(&(&*topic.name, index)));
            if let Some(partition) = found.ok().and_then(|position| partitions.get_mut(position)) {
                partition.owner = owner;
            } else if *budget > 0 && topic.partition(index).is_some() {
                let partition = Partition { owner, ..Partition::new(topic, index, Position::None) };
                let is_new = uncommitted.insert((topic.id, index), partition).is_none();
                *budget -= usize::from(is_new);
            }
        };
        if let Some(assignment) = &member.assignment {
            assignment.for_each(image, &mut assign);
        }
    }

    if !uncommitted.is_empty() {
        partitions.reserve_exact(uncommitted.len());
        partitions.extend(uncommitted.into_values());
        partitions.sort_by(|a, b| a.key().cmp(&b.key()));
    }
    partitions
}
