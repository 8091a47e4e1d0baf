//! The choice of the entries that give way when the trash or a disk has no room.

use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use ottla_protocol::types::TopicId;

use super::TrashEntry;

/// An entry, with the amount of a scarce resource that it takes.
#[derive(Clone, Copy, Debug)]
pub struct Occupant<'a> {
    /// The entry, whose principal and offset decide the order of eviction.
    pub entry: &'a TrashEntry,
    /// The amount, such as partitions or bytes.
    pub size: u64,
}

/// Returns the entries to erase so that at least `needed` becomes free, or all of them.
///
/// In each step, the principal whose entries take the most loses its oldest entry. So the deletions of one
/// principal evict the entries of another only while the other one takes more.
#[must_use]
pub fn select_evictions(mut occupants: Vec<Occupant<'_>>, needed: u64) -> Vec<TopicId> {
    occupants.sort_by_key(|occupant| occupant.entry.offset);
    let mut oldest_first: BTreeMap<&str, VecDeque<Occupant<'_>>> = BTreeMap::new();
    for occupant in occupants {
        oldest_first.entry(&occupant.entry.principal).or_default().push_back(occupant);
    }

    let mut by_usage = BinaryHeap::new();
    for (principal, entries) in &oldest_first {
        by_usage.push((entries.iter().map(|occupant| occupant.size).sum::<u64>(), *principal));
    }

    let mut evicted = Vec::new();
    let mut freed = 0;
    while freed < needed {
        let Some((usage, principal)) = by_usage.pop() else { break };
        let Some(oldest) = oldest_first.get_mut(principal).and_then(VecDeque::pop_front) else { continue };

        evicted.push(oldest.entry.topic.id);
        freed += oldest.size;
        by_usage.push((usage - oldest.size, principal));
    }
    evicted
}
