//! A queue that serves its users in turn.

use std::collections::{BTreeMap, VecDeque};

/// A queue that serves its users `K` round-robin: one item of each user in every turn.
pub(crate) struct FairQueue<K, T> {
    /// Invariant: no queue is empty.
    items: BTreeMap<K, VecDeque<T>>,
    /// The keys of `items`, in the order of their turns.
    turns: VecDeque<K>,
}

impl<K, T> Default for FairQueue<K, T> {
    fn default() -> Self {
        Self { items: BTreeMap::new(), turns: VecDeque::new() }
    }
}

impl<K: Clone + Ord, T> FairQueue<K, T> {
    /// Queues `item` after the other items of `user`.
    pub fn push(&mut self, user: K, item: T) {
        let items = self.items.entry(user.clone()).or_default();
        if items.is_empty() {
            self.turns.push_back(user);
        }
        items.push_back(item);
        debug_assert_eq!(self.turns.len(), self.items.len(), "each user with items has one turn");
    }

    /// Removes the oldest item of the next user.
    pub fn pop(&mut self) -> Option<T> {
        let user = self.turns.pop_front()?;
        let items = self.items.get_mut(&user)?;
        let item = items.pop_front();

        if items.is_empty() {
            self.items.remove(&user);
        } else {
            self.turns.push_back(user);
        }
        debug_assert_eq!(self.turns.len(), self.items.len(), "each user with items has one turn");

        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_take_turns_and_keep_their_order() {
        let mut queue = FairQueue::default();
        [11, 12, 13, 21, 31, 22].into_iter().for_each(|item| queue.push(item / 10, item));
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), [11, 21, 31, 12, 22, 13]);
    }
}
