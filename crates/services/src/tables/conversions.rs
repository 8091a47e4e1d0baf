//! The turns in which tables convert records, so that they leave most CPUs to the clients.
//!
//! A turn is short, unless a schema worker needs seconds for one record. A table with such records takes its
//! further turns in a queue of their own. The tables of one user hold only a few places in the other queue.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use ottla_protocol::budget::Budget;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Number of CPUs for each table that may convert records at the same time.
const CPUS_PER_TURN: usize = 4;

/// The queue in which a table waits for its turns.
pub(super) enum Queue {
    /// The normal queue, in which the table takes a place of the user who has started it. Without an
    /// authorizer, the user is `None` for all tables.
    User(Option<Arc<str>>),
    /// The queue of the tables whose last records were slow to decode.
    Slow,
    /// The queue of the tables with a batch that exceeds their memory, in which each user has one place. A
    /// table holds this turn in addition to one of another queue.
    Large(Option<Arc<str>>),
}

/// The turns of one broker. They are granted in the order of the requests.
pub(super) struct Conversions {
    /// One permit for each table that may convert records at the same time.
    all: Arc<Semaphore>,
    /// One permit, for the table with slow records. It is in addition to those of `all`.
    slow: Arc<Semaphore>,
    /// One permit, for the table that converts large batches.
    large: Arc<Semaphore>,
    /// The places in the queue of `all`.
    places: Places,
    /// The places in the queue of `large`.
    large_places: Places,
    /// The memory of the large responses that tables are receiving, or hold.
    pub responses: Budget,
}

/// The places in one queue, of each user that has a turn or waits for one.
struct Places {
    /// Number of places of each user.
    count: usize,
    by_user: Mutex<BTreeMap<Option<Arc<str>>, Arc<Semaphore>>>,
}

/// The right to use one CPU, or the memory for large batches, until it is dropped.
pub(super) struct Turn {
    _permits: Vec<OwnedSemaphorePermit>,
}

impl Conversions {
    pub fn new(cpu_count: usize) -> Self {
        let turn_count = (cpu_count / CPUS_PER_TURN).max(1);
        let all = Arc::new(Semaphore::new(turn_count));
        let single = || Arc::new(Semaphore::new(1));
        Self {
            all,
            slow: single(),
            large: single(),
            places: Places::new(turn_count),
            large_places: Places::new(1),
            responses: Budget::default(),
        }
    }

    /// Waits for a turn. A table first waits for a place of its user, and only then enters the shared queue.
    /// So a user with 100 tables has at most as many ahead of another user's table as there are turns.
    pub async fn take(&self, queue: Queue) -> Turn {
        let semaphores = match queue {
            Queue::User(user) => vec![self.places.of(user), Arc::clone(&self.all)],
            Queue::Slow => vec![Arc::clone(&self.slow)],
            Queue::Large(user) => vec![self.large_places.of(user), Arc::clone(&self.large)],
        };

        let mut permits = Vec::new();
        for semaphore in semaphores {
            permits.push(semaphore.acquire_owned().await.expect("the semaphore is never closed"));
        }
        Turn { _permits: permits }
    }
}

impl Places {
    fn new(count: usize) -> Self {
        Self { count, by_user: Mutex::default() }
    }

    /// Returns the semaphore with the places of `user`.
    fn of(&self, user: Option<Arc<str>>) -> Arc<Semaphore> {
        let mut by_user = self.by_user.lock().unwrap_or_else(PoisonError::into_inner);

        // A permit and a waiting table each hold a reference, so a count of 1 means that the entry is unused.
        by_user.retain(|_, places| Arc::strong_count(places) > 1);
        Arc::clone(by_user.entry(user).or_insert_with(|| Arc::new(Semaphore::new(self.count))))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn table_waits_for_one_turn_of_a_user_with_many_tables() {
        let conversions = Conversions::new(1);
        let take = |user: &str| Box::pin(conversions.take(Queue::User(Some(user.into()))));

        let first = take("many").now_or_never().unwrap();
        let mut waiting = [take("many"), take("many"), take("one")];
        assert!(waiting.iter_mut().all(|turn| turn.now_or_never().is_none()));
        assert!(conversions.take(Queue::Slow).now_or_never().is_some());

        drop(first);
        let turns = waiting.each_mut().map(FutureExt::now_or_never);
        assert_eq!(turns.each_ref().map(Option::is_some), [false, false, true]);
    }
}
