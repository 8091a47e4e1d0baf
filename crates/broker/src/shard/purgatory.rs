//! Purgatory: delayed operations, each stored once, with a deadline and an id.
//!
//! Each component that could complete an operation keeps its [`DelayedOperationId`]. The id of a completed
//! operation matches nothing. The number of operations is bounded by the requests in flight per connection.

use std::collections::BTreeSet;

use ottla_protocol::time::Monotonic;
use slab::Slab;

use crate::request::ConnectionId;

/// The id of a delayed operation. It never matches another operation, even after its slot is reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DelayedOperationId {
    /// Index of the operation's slot in [`Purgatory`]. Later operations reuse it.
    index: usize,
    /// Number that is unique to the operation, and distinguishes it from others in the same slot.
    generation: u64,
}

impl DelayedOperationId {
    /// The lowest and the highest id, as bounds of a range.
    const FIRST: Self = Self { index: 0, generation: 0 };
    const LAST: Self = Self { index: usize::MAX, generation: u64::MAX };
}

struct Entry<T> {
    generation: u64,
    deadline: Monotonic,
    connection: Option<ConnectionId>,
    operation: T,
}

/// The delayed operations of one shard.
pub struct Purgatory<T> {
    parked: Slab<Entry<T>>,
    /// Index of `parked` by deadline, with exactly one element for each operation.
    deadlines: BTreeSet<(Monotonic, DelayedOperationId)>,
    /// Index of the operations in `parked` that have a connection.
    by_connection: BTreeSet<(ConnectionId, DelayedOperationId)>,
    /// Generation of the latest operation.
    generation: u64,
}

impl<T> Default for Purgatory<T> {
    fn default() -> Self {
        Self {
            parked: Slab::new(),
            deadlines: BTreeSet::new(),
            by_connection: BTreeSet::new(),
            generation: 0,
        }
    }
}

impl<T> Purgatory<T> {
    /// Delays an operation until `deadline` at the latest. `connection` is the client's, if it is on this
    /// shard.
    pub fn park(
        &mut self,
        operation: T,
        deadline: Monotonic,
        connection: Option<ConnectionId>,
    ) -> DelayedOperationId {
        self.generation += 1;
        let generation = self.generation;
        let index = self.parked.insert(Entry { generation, deadline, connection, operation });
        let id = DelayedOperationId { index, generation };

        self.deadlines.insert((deadline, id));
        if let Some(connection) = connection {
            self.by_connection.insert((connection, id));
        }
        debug_assert_eq!(self.deadlines.len(), self.parked.len());

        id
    }

    /// Changes the deadline of an operation, if it is still delayed.
    pub fn set_deadline(&mut self, id: DelayedOperationId, deadline: Monotonic) {
        if let Some(parked) = self.parked.get_mut(id.index)
            && parked.generation == id.generation
            && parked.deadline != deadline
        {
            self.deadlines.remove(&(parked.deadline, id));
            self.deadlines.insert((deadline, id));
            parked.deadline = deadline;
        }
    }

    /// Returns the operation `id`, if it is still delayed.
    pub fn get_mut(&mut self, id: DelayedOperationId) -> Option<&mut T> {
        let parked = self.parked.get_mut(id.index)?;
        if parked.generation == id.generation { Some(&mut parked.operation) } else { None }
    }

    /// Returns `true` if the operation is still delayed.
    #[must_use]
    pub fn contains(&self, id: DelayedOperationId) -> bool {
        self.parked.get(id.index).is_some_and(|parked| parked.generation == id.generation)
    }

    /// Returns `true` if the operation is still delayed, and its deadline is not after `now`.
    #[must_use]
    pub fn is_due(&self, id: DelayedOperationId, now: Monotonic) -> bool {
        self.contains(id) && self.parked[id.index].deadline <= now
    }

    /// Removes and returns the operation, if it is still delayed.
    pub fn take(&mut self, id: DelayedOperationId) -> Option<T> {
        if !self.contains(id) {
            return None;
        }

        let parked = self.parked.remove(id.index);
        self.deadlines.remove(&(parked.deadline, id));
        if let Some(connection) = parked.connection {
            self.by_connection.remove(&(connection, id));
        }

        debug_assert_eq!(self.deadlines.len(), self.parked.len());

        Some(parked.operation)
    }

    /// Drops all operations of a closed connection.
    pub fn forget(&mut self, connection: ConnectionId) {
        for id in self.ids_of(connection) {
            self.take(id);
        }
    }

    /// Returns the ids of a connection's operations.
    #[must_use]
    pub fn ids_of(&self, connection: ConnectionId) -> Vec<DelayedOperationId> {
        let all = (connection, DelayedOperationId::FIRST)..=(connection, DelayedOperationId::LAST);
        self.by_connection.range(all).map(|(_, id)| *id).collect()
    }

    /// Returns the operations that belong to a connection.
    pub fn of_connections(&self) -> impl Iterator<Item = &T> {
        self.parked.iter().filter(|(_, entry)| entry.connection.is_some()).map(|(_, entry)| &entry.operation)
    }

    /// Returns the operation with the earliest deadline, if that is not after `now`. It is not removed.
    #[must_use]
    pub fn first_due(&self, now: Monotonic) -> Option<DelayedOperationId> {
        let (deadline, id) = *self.deadlines.first()?;
        if deadline <= now { Some(id) } else { None }
    }

    /// Returns the earliest deadline.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Returns the ids of all operations for which `predicate` holds.
    pub fn ids_where(&self, mut predicate: impl FnMut(&T) -> bool) -> Vec<DelayedOperationId> {
        let parked = self.parked.iter().filter(|(_, parked)| predicate(&parked.operation));
        parked.map(|(index, parked)| DelayedOperationId { index, generation: parked.generation }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_does_not_match_operation_that_reuses_its_slot() {
        let mut purgatory = Purgatory::default();
        let first = purgatory.park("first", Monotonic(10), None);
        assert_eq!(purgatory.take(first), Some("first"));
        let second = purgatory.park("second", Monotonic(20), None);
        assert_eq!(purgatory.take(first), None, "the slot is reused by another operation");
        assert_eq!(purgatory.get_mut(second), Some(&mut "second"));
    }

    #[test]
    fn earliest_deadline_is_due_first() {
        let mut purgatory = Purgatory::default();
        let late = purgatory.park("late", Monotonic(30), None);
        let early = purgatory.park("early", Monotonic(10), None);
        assert_eq!(purgatory.next_deadline(), Some(Monotonic(10)));
        assert_eq!(purgatory.first_due(Monotonic(9)), None);
        assert_eq!(purgatory.first_due(Monotonic(10)), Some(early));
        purgatory.take(early);
        assert_eq!(purgatory.first_due(Monotonic(40)), Some(late));
        purgatory.take(late);
        assert_eq!(purgatory.next_deadline(), None);
    }

    #[test]
    fn deadline_can_be_changed() {
        let mut purgatory = Purgatory::default();
        let id = purgatory.park("moved", Monotonic(10), None);
        purgatory.set_deadline(id, Monotonic(20));
        assert_eq!(purgatory.first_due(Monotonic(19)), None);
        assert_eq!(purgatory.first_due(Monotonic(20)), Some(id));
        purgatory.take(id);
        purgatory.set_deadline(id, Monotonic(5));
        assert_eq!(purgatory.next_deadline(), None, "a completed operation has no deadline");
    }

    #[test]
    fn closed_connection_drops_only_its_own_operations() {
        let mut purgatory = Purgatory::default();
        let [gone, stays] = [ConnectionId(1), ConnectionId(2)];
        let ids = [Some(gone), Some(stays), None, Some(gone)]
            .map(|connection| purgatory.park((), Monotonic(9), connection));
        purgatory.forget(gone);
        assert_eq!(ids.map(|id| purgatory.contains(id)), [false, true, true, false]);
    }
}
