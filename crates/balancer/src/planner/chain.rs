//! Chains of transfers that even out a count per broker.
//!
//! A direct transfer from the most loaded broker to the least loaded one may be impossible: they share no
//! partition, or the racks forbid it. Then each broker on a path passes one unit on to the next, and only the
//! counts of the two ends change.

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

/// Returns a chain from some broker to one whose count is at least two lower, with its last transfer first.
/// It consists of transfers that `is_allowed` accepts, whose indexes are below `partition_count`.
///
/// `is_allowed` sees only the state before the chain, so a chain uses each partition at most once. Otherwise,
/// two transfers that each keep the number of racks could bring two replicas into the same new rack. The
/// search keeps only one path to each broker, so it can miss a chain if that path uses a partition that a
/// later transfer needs.
pub fn find_chain(
    counts: &BTreeMap<BrokerId, usize>,
    partition_count: usize,
    is_allowed: impl Fn(Transfer) -> bool,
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
            // Follow the transfers that lead to `from` back to the source.
            let earlier = |transfer: &Transfer| reached_by.get(&transfer.from).copied();
            let path: Vec<_> = std::iter::successors(reached_by.get(&from).copied(), earlier).collect();
            let is_on_path = |index: usize| path.iter().any(|transfer| transfer.index == index);

            for (&to, count) in counts {
                if visited.contains(&to) {
                    continue;
                }

                let unused = (0..partition_count).filter(|index| !is_on_path(*index));
                let mut transfers = unused.map(|index| Transfer { index, from, to });
                let Some(transfer) = transfers.find(|transfer| is_allowed(*transfer)) else { continue };

                if count + 2 <= counts[&source] {
                    return Some(std::iter::once(transfer).chain(path).collect());
                }

                visited.insert(to);
                reached_by.insert(to, transfer);
                queue.push_back(to);
            }
        }
    }
    None
}
