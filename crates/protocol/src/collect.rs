//! Collecting into B-trees without a sort.
//!
//! `collect::<BTreeMap<_, _>>()` sorts the items before it builds the tree. That sort is compiled again for
//! every call, and is about 7 kB of machine code each time. These methods insert the items instead, with code
//! that all users of the same type share.
//!
//! `collect` fills the nodes of a tree more densely, so it remains the choice for a large tree that is kept,
//! such as the partitions of an assignment.

use std::collections::{BTreeMap, BTreeSet};

/// Methods of every iterator that build a B-tree by insertion.
pub trait CollectTree: Iterator + Sized {
    /// Returns a map of the pairs. If a key is repeated, its last value counts.
    fn collect_map<K: Ord, V>(self) -> BTreeMap<K, V>
    where
        Self: Iterator<Item = (K, V)>,
    {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }

    /// Returns a set of the items.
    fn collect_set(self) -> BTreeSet<Self::Item>
    where
        Self::Item: Ord,
    {
        let mut set = BTreeSet::new();
        for item in self {
            set.insert(item);
        }
        set
    }
}

impl<I: Iterator> CollectTree for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_equals_that_of_collect_also_with_repeated_keys() {
        let pairs = [(2, 'a'), (1, 'b'), (2, 'c'), (1, 'b')];
        assert_eq!(pairs.into_iter().collect_map(), BTreeMap::from(pairs));
        assert_eq!(pairs.into_iter().collect_set(), BTreeSet::from(pairs));
    }
}
