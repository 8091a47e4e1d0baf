//! The merging of audit events that repeat each other.
//!
//! A *series* is the events with equal [`SeriesKey`]s, each less than about a minute after the previous one.
//! Its first events are released after [`LINGER`], so that an operator sees a change at once. Later ones are
//! *deferred*: they become one event for each [`INTERVAL`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::audit::{Action, Event, Outcome, Resource};
use ottla_protocol::budget::{Budget, Reservation};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Monotonic;

use super::Queued;

/// Time for which an event waits for the other parts of its request, which other shards handle.
pub(super) const LINGER: Duration = Duration::from_millis(100);
/// Time between two releases of deferred events, and the time without events that ends a series.
pub(super) const INTERVAL: Duration = Duration::from_secs(60);
/// Number of changes of a series that are not deferred: enough for a mistake, its undo, and the correction.
const PROMPT_CHANGES_MAX: u32 = 3;

/// The open series of a node.
#[derive(Debug, Default)]
pub(super) struct SeriesTable {
    by_key: BTreeMap<Arc<SeriesKey>, Series>,
    /// Invariant: each series is listed once, under its own deadline.
    by_deadline: BTreeMap<Deadline, Arc<SeriesKey>>,
    next_sequence: u64,
    /// Number of series that have a pending event.
    pending_count: usize,
}

/// The result of [`SeriesTable::add`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// The event is released within [`LINGER`].
    Prompt,
    /// The event is released within [`INTERVAL`].
    Deferred,
    /// The budget has rejected this event.
    Dropped(Box<Event>),
}

/// An event that has left its series.
pub(super) struct Released {
    pub queued: Queued,
    pub was_deferred: bool,
}

/// The fields that the events of a series share. The client id is not among them, because each task of an
/// application has its own.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SeriesKey {
    action: Action,
    outcome: Outcome,
    resource: Resource,
    principal: String,
    address: Option<IpAddr>,
    detail: Option<String>,
}

/// A time, and a sequence number that keeps the order of equal times.
type Deadline = (Monotonic, u64);

#[derive(Debug)]
struct Series {
    /// The merged events that are not released yet.
    pending: Option<Queued>,
    /// Number of further releases before events are deferred.
    prompt_count: u32,
    /// The time at which `pending` is released. Without one, the series ends at that time.
    deadline: Deadline,
    /// The memory of the series itself. It outlasts the events, so the budget also bounds their rate.
    _memory: Reservation,
}

impl SeriesTable {
    /// Adds a bounded event to its series, and charges `budget`, whose limit is `limit` bytes.
    pub fn add(&mut self, event: Event, budget: &Budget, limit: usize, now: Monotonic) -> Admission {
        let key = SeriesKey::of(&event);
        let Some((key, _)) = self.by_key.get_key_value(&key) else {
            return self.open(key, event, budget, limit, now);
        };
        let key = Arc::clone(key);
        let series = self.by_key.get_mut(&key).expect("the key was just found");
        let admission = if series.prompt_count > 0 { Admission::Prompt } else { Admission::Deferred };

        // The series has an event that is not released yet, so the new one is merged into it.
        if let Some(Queued { event: earlier, mut memory }) = series.pending.take() {
            // An event without changes only raises a count, which even a tenant at its limit may do.
            if !event.changes.is_empty() && !memory.try_resize(memory.amount() + event.size(), limit) {
                series.pending = Some(Queued { event: earlier, memory });
                return Admission::Dropped(Box::new(event));
            }

            let event = merge(earlier, event);
            memory.resize(event.size());
            series.pending = Some(Queued { event, memory });
            return admission;
        }

        // The new event becomes the pending one. If it is deferred, it keeps the deadline of the series,
        // which is `INTERVAL` after the previous release.
        let Some(memory) = budget.try_reserve(event.size(), limit) else {
            return Admission::Dropped(Box::new(event));
        };
        series.pending = Some(Queued { event, memory });
        self.pending_count += 1;
        if admission == Admission::Prompt {
            self.reschedule(key, now + LINGER);
        }
        admission
    }

    /// Returns the next event that is due at `now`, and ends the series that have been idle until then.
    /// [`Monotonic::NEVER`] releases all events.
    pub fn pop_due(&mut self, now: Monotonic) -> Option<Released> {
        loop {
            let (&(due_at, _), key) = self.by_deadline.first_key_value()?;
            if due_at > now {
                return None;
            }

            let key = Arc::clone(key);
            let series = self.by_key.get_mut(&key).expect("each deadline has its series");

            // A series that has had no event since its previous release ends.
            let Some(queued) = series.pending.take() else {
                self.by_deadline.pop_first();
                self.by_key.remove(&key);
                continue;
            };

            // The series stays open for another interval, in which it collects repetitions.
            let was_deferred = series.prompt_count == 0;
            series.prompt_count = series.prompt_count.saturating_sub(1);
            self.pending_count -= 1;
            self.reschedule(key, due_at + INTERVAL);
            return Some(Released { queued, was_deferred });
        }
    }

    /// Returns `true` if a series has an event that is not released yet.
    pub fn has_pending(&self) -> bool {
        self.pending_count > 0
    }

    /// Starts a series with its first event, unless the budget rejects the two.
    fn open(
        &mut self,
        key: SeriesKey,
        event: Event,
        budget: &Budget,
        limit: usize,
        now: Monotonic,
    ) -> Admission {
        // The key copies most strings of the event, but not its changes.
        let key_size = size_of::<Series>()
            + size_of::<SeriesKey>()
            + key.principal.len()
            + key.resource.name().len()
            + key.detail.as_ref().map_or(0, String::len);

        // The event and the series are admitted together, but reserved separately, because the writer frees
        // the event while the series remains.
        let Some(mut memory) = budget.try_reserve(event.size() + key_size, limit) else {
            return Admission::Dropped(Box::new(event));
        };
        memory.resize(event.size());

        let deadline = self.deadline_at(now + LINGER);
        let series = Series {
            prompt_count: if event.action.is_change() { PROMPT_CHANGES_MAX } else { 1 },
            pending: Some(Queued { event, memory }),
            deadline,
            _memory: budget.reserve(key_size),
        };

        let key = Arc::new(key);
        self.by_deadline.insert(deadline, Arc::clone(&key));
        self.by_key.insert(key, series);
        self.pending_count += 1;
        debug_assert_eq!(self.by_deadline.len(), self.by_key.len(), "each series has one deadline");

        Admission::Prompt
    }

    fn reschedule(&mut self, key: Arc<SeriesKey>, due_at: Monotonic) {
        let deadline = self.deadline_at(due_at);
        let series = self.by_key.get_mut(&key).expect("the caller has found the series");

        self.by_deadline.remove(&series.deadline);
        series.deadline = deadline;
        self.by_deadline.insert(deadline, key);
        debug_assert_eq!(self.by_deadline.len(), self.by_key.len(), "each series has one deadline");
    }

    fn deadline_at(&mut self, due_at: Monotonic) -> Deadline {
        self.next_sequence += 1;
        (due_at, self.next_sequence)
    }
}

impl SeriesKey {
    fn of(event: &Event) -> Self {
        Self {
            action: event.action,
            outcome: event.outcome,
            resource: event.resource.clone(),
            principal: event.author.principal.clone(),
            address: event.author.address,
            detail: event.detail.clone(),
        }
    }
}

/// Returns one bounded event for two of a series. Each value keeps its first `before` and its last `after`.
fn merge(mut merged: Event, later: Event) -> Event {
    if merged.author.client_id != later.author.client_id {
        merged.author.client_id = None;
    }
    merged.is_truncated |= later.is_truncated;

    // An event that changes only other values is another part of the same operation.
    let mut is_repetition = later.changes.is_empty();

    let indexes = merged.changes.iter().enumerate().map(|(index, change)| (change.key.clone(), index));
    let indexes: BTreeMap<String, usize> = indexes.collect_map();
    for change in later.changes {
        let Some(&index) = indexes.get(&change.key) else {
            merged.changes.push(change);
            continue;
        };

        // If the topic ids differ, the first value belongs to a topic that was deleted since, and must not be
        // restored in its successor.
        let earlier = &mut merged.changes[index];
        merged.is_truncated |= earlier.topic_id != change.topic_id;

        // If the values do not connect, a consumer has committed in between. For example, after a reset from
        // 100 to 50 and one from 70 to 0, 100 is not the value to restore.
        merged.is_truncated |= earlier.after != change.before;
        earlier.after = change.after;
        is_repetition = true;
    }

    if is_repetition {
        merged.count += later.count;
    }
    merged.bounded()
}
