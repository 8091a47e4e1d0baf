//! Chains of transfers that even out a count per broker.
//!
//! A direct transfer from the most loaded broker to the least loaded one may be impossible: they share no
//! partition, or the racks forbid it. Then each broker on a path passes one unit on to the next, and only the
//! counts of the two ends change. If no such path exists, the counts are as even as they can be.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_protocol::types::BrokerId;

/// The transfer of a replica or a leadership from one broker to another.
#[derive(Clone, Copy)]
pub struct Transfer {
    /// Index of the partition in the plan.
    pub index: usize,
    /// The broker that gives it up.
    pub from: BrokerId,
    /// The broker that receives it.
    pub to: BrokerId,
}

/// Returns a chain from some broker to one whose count is at least two lower. `find` returns the index of a
/// partition that allows a transfer between two brokers.
///
/// `find` sees only the state before the chain, so two transfers may have the same partition. The chain is a
/// shortest one, which rules out a conflict between them wherever the conflict implies a shortcut. For
/// example, if A → B and a later C → D both brought a partition into the same new rack, the racks would allow
/// A → D too. That holds only if `find` does not reject the shortcut for another reason.
pub fn find_chain(
    counts: &BTreeMap<BrokerId, usize>,
    find: impl Fn(BrokerId, BrokerId) -> Option<usize>,
) -> Option<Vec<Transfer>> {
    let least = *counts.values().min()?;
    let mut sources: Vec<BrokerId> = counts.keys().copied().filter(|id| counts[id] >= least + 2).collect();
    sources.sort_by_key(|id| std::cmp::Reverse(counts[id]));

    // A broker that was of no use to one source is of no use to a source with a lower count either.
    let mut visited = BTreeSet::new();
    let mut reached_by: BTreeMap<BrokerId, Transfer> = BTreeMap::new();

    for source in sources {
        if !visited.insert(source) {
            continue;
        }

        // Search breadth-first for a broker whose count is at least two below that of the source.
        let mut queue = VecDeque::from([source]);
        while let Some(from) = queue.pop_front() {
            for (&to, count) in counts {
                if visited.contains(&to) {
                    continue;
                }
                let Some(index) = find(from, to) else { continue };

                let transfer = Transfer { index, from, to };
                if count + 2 <= counts[&source] {
                    // Follow the transfers back to the source, so the chain lists its last transfer first.
                    let earlier = |transfer: &Transfer| reached_by.get(&transfer.from).copied();
                    return Some(std::iter::successors(Some(transfer), earlier).collect());
                }

                visited.insert(to);
                reached_by.insert(to, transfer);
                queue.push_back(to);
            }
        }
    }
    None
}
