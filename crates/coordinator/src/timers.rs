//! Timer queue for members, groups and transactions, on the monotonic clock.
//!
//! A member's session deadline moves with every heartbeat. Moving a deadline *later* therefore changes only
//! the [`Timer`]: its queue entry stays, and is rescheduled when it is popped. A heartbeat costs no queue
//! operation.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::time::Monotonic;

/// Key of a queue entry: its time and a unique sequence number.
type QueueKey = (Monotonic, u64);

/// One deadline, stored in the member, group or transaction that owns it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Timer {
    /// The expiry time, or `None` if the timer is stopped.
    deadline: Option<Monotonic>,
    /// The timer's queue entry. Invariant: if there is a deadline, there is an entry at or before it.
    queue_key: Option<QueueKey>,
}

impl Timer {
    /// Returns `true` if the timer is running.
    pub(crate) fn is_set(&self) -> bool {
        self.deadline.is_some()
    }

    /// Returns `true` if the timer is running, and expires before `time`.
    pub(crate) fn expires_before(&self, time: Monotonic) -> bool {
        self.deadline.is_some_and(|deadline| deadline < time)
    }
}

/// The queue of all timers of a coordinator. `K` identifies the owner of an entry.
#[derive(Debug)]
pub(crate) struct Timers<K> {
    queue: BTreeMap<QueueKey, K>,
    entry_count: u64,
}

impl<K> Default for Timers<K> {
    fn default() -> Self {
        Self { queue: BTreeMap::new(), entry_count: 0 }
    }
}

impl<K> Timers<K> {
    /// Sets `timer` to expire `timeout_ms` after `now`. A negative timeout counts as 0.
    pub(crate) fn arm(
        &mut self,
        timer: &mut Timer,
        now: Monotonic,
        timeout_ms: i64,
        key: impl FnOnce() -> K,
    ) {
        let deadline = now + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        timer.deadline = Some(deadline);

        // An entry that is due earlier stays, and `is_due` moves it to the new deadline.
        if timer.queue_key.is_some_and(|(at, _)| at <= deadline) {
            return;
        }

        self.remove_entry(timer);
        self.entry_count += 1;
        let queue_key = (deadline, self.entry_count);
        self.queue.insert(queue_key, key());
        timer.queue_key = Some(queue_key);
    }

    /// Stops `timer`.
    pub(crate) fn cancel(&mut self, timer: &mut Timer) {
        timer.deadline = None;
        self.remove_entry(timer);
    }

    fn remove_entry(&mut self, timer: &mut Timer) {
        if let Some(queue_key) = timer.queue_key.take() {
            self.queue.remove(&queue_key);
        }
    }

    /// Removes and returns the next entry that is due at `now`. Pass it to [`Self::is_due`] with its owner's
    /// timer.
    pub(crate) fn pop(&mut self, now: Monotonic) -> Option<(Entry, K)> {
        let first = self.queue.first_entry()?;
        if first.key().0 > now {
            return None;
        }
        let (queue_key, key) = first.remove_entry();
        Some((Entry(queue_key), key))
    }

    /// Returns `true`, and stops `timer`, if the timer has expired when its `entry` is popped. If the
    /// deadline has moved, the entry is rescheduled. An entry of a previous owner with the same key is never
    /// due.
    pub(crate) fn is_due(&mut self, timer: &mut Timer, entry: &Entry, key: K, now: Monotonic) -> bool {
        if timer.queue_key != Some(entry.0) {
            return false;
        }

        timer.queue_key = None;
        match timer.deadline {
            None => false,
            Some(deadline) if deadline <= now => {
                timer.deadline = None;
                true
            }
            Some(deadline) => {
                self.arm(timer, deadline, 0, || key);
                false
            }
        }
    }

    /// Returns the time of the next entry. Its timer may expire later.
    pub(crate) fn next(&self) -> Monotonic {
        self.queue.first_key_value().map_or(Monotonic::NEVER, |((at, _), _)| *at)
    }

    /// Returns the number of entries.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }
}

/// An entry that was popped from the queue.
#[derive(Debug)]
pub(crate) struct Entry(QueueKey);

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn at(ms: u64) -> Monotonic {
        Monotonic(ms * MS)
    }

    /// Pops all entries that are due at `ms`, and returns for each whether the timer had expired.
    fn due(timers: &mut Timers<&'static str>, timer: &mut Timer, ms: u64) -> Vec<bool> {
        let mut fired = Vec::new();
        while let Some((entry, key)) = timers.pop(at(ms)) {
            fired.push(timers.is_due(timer, &entry, key, at(ms)));
        }
        fired
    }

    #[test]
    fn timer_fires_at_deadline_and_stops() {
        let mut timers = Timers::default();
        let mut timer = Timer::default();
        timers.arm(&mut timer, at(100), 50, || "scan");
        assert_eq!(timers.next(), at(150));
        assert_eq!(due(&mut timers, &mut timer, 149), []);
        assert_eq!(due(&mut timers, &mut timer, 150), [true]);
        assert_eq!(timer, Timer::default());
        assert_eq!(timers.next(), Monotonic::NEVER);
    }

    #[test]
    fn later_deadline_keeps_entry_until_popped() {
        let mut timers = Timers::default();
        let mut timer = Timer::default();
        timers.arm(&mut timer, at(0), 100, || "scan");
        for ms in 1..=90 {
            timers.arm(&mut timer, at(ms), 100, || unreachable!("the existing entry is reused"));
        }
        assert_eq!(due(&mut timers, &mut timer, 100), [false]);
        assert_eq!(timers.next(), at(190));
        assert_eq!(due(&mut timers, &mut timer, 190), [true]);
    }

    #[test]
    fn earlier_deadline_moves_entry() {
        let mut timers = Timers::default();
        let mut timer = Timer::default();
        timers.arm(&mut timer, at(0), 300_000, || "scan");
        timers.arm(&mut timer, at(0), 10_000, || "scan");
        assert_eq!(timers.len(), 1);
        assert_eq!(due(&mut timers, &mut timer, 10_000), [true]);
    }

    #[test]
    fn canceled_timer_never_fires() {
        let mut timers = Timers::default();
        let mut timer = Timer::default();
        timers.arm(&mut timer, at(0), 100, || "scan");
        timers.cancel(&mut timer);
        assert_eq!(timers.len(), 0);
        assert_eq!(due(&mut timers, &mut timer, 1_000), []);
    }

    #[test]
    fn entry_of_previous_owner_does_not_fire() {
        let mut timers = Timers::default();
        let mut new = Timer::default();
        timers.arm(&mut Timer::default(), at(0), 100, || "scan");
        timers.arm(&mut new, at(0), 100, || "scan");
        assert_eq!(due(&mut timers, &mut new, 100), [false, true]);
    }
}
