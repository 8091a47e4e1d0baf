//! The simulator's event queue, ordered by time and then by scheduling order.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::event::Event;

/// Priority queue of scheduled events. Events are large, so they stay in a slab and the heap holds their
/// indexes.
#[derive(Default)]
pub(crate) struct EventQueue {
    /// Due time, sequence number and slab index of each event.
    order: BinaryHeap<Reverse<(u64, u64, usize)>>,
    events: Vec<Option<Event>>,
    /// The indexes of the empty slots of `events`.
    free: Vec<usize>,
    /// Number of events scheduled so far, which is also the sequence number of the latest one.
    planned: u64,
    /// Sequence number of the event that is being handled.
    current: u64,
}

impl EventQueue {
    /// Schedules an event for virtual time `at`.
    pub fn plan(&mut self, at: u64, event: Event) {
        self.planned += 1;
        self.insert(at, self.planned, event);
    }

    /// Postpones the current event. It keeps its sequence number, so it stays ahead of later events that are
    /// postponed to the same time.
    pub fn postpone(&mut self, until: u64, event: Event) {
        self.insert(until, self.current, event);
    }

    fn insert(&mut self, at: u64, number: u64, event: Event) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[slot] = Some(event);
        self.order.push(Reverse((at, number, slot)));
    }

    /// Returns the time of the next event.
    pub fn next_time(&self) -> Option<u64> {
        self.order.peek().map(|Reverse((at, ..))| *at)
    }

    /// Removes the next event and returns it with its time.
    pub fn pop(&mut self) -> Option<(u64, Event)> {
        let Reverse((at, number, slot)) = self.order.pop()?;
        self.current = number;
        self.free.push(slot);
        Some((at, self.events[slot].take()?))
    }
}
