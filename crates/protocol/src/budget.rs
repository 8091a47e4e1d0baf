//! Usage counters with reservations, for the resource limits that all threads of a broker share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Usage counter of one resource, in the resource's own unit (bytes, sessions, file descriptors). Clones
/// share the counter.
///
/// The limit is an argument of each reservation, so a dynamic config change applies at once.
#[derive(Clone, Debug, Default)]
pub struct Budget {
    used: Arc<AtomicUsize>,
}

impl Budget {
    /// The sum of all live reservations.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Reserves `amount`. Returns `None`, and reserves nothing, if usage would exceed `limit`.
    #[must_use]
    pub fn try_reserve(&self, amount: usize, limit: usize) -> Option<Reservation> {
        let mut reservation = self.reserve(0);
        reservation.try_resize(amount, limit).then_some(reservation)
    }

    /// Reserves `amount` regardless of any limit, for usage that cannot be rejected (such as state loaded
    /// from a log).
    #[must_use]
    pub fn reserve(&self, amount: usize) -> Reservation {
        let mut reservation = Reservation { budget: self.clone(), amount: 0 };
        reservation.resize(amount);
        reservation
    }
}

/// A part of a [`Budget`], released when this value is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Budget,
    amount: usize,
}

impl Reservation {
    /// The reserved amount.
    #[must_use]
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Changes the reserved amount. Returns `false`, and changes nothing, if growing would take usage above
    /// `limit`. Shrinking always succeeds.
    #[must_use]
    pub fn try_resize(&mut self, amount: usize, limit: usize) -> bool {
        if amount <= self.amount {
            self.resize(amount);
            return true;
        }
        let grow = |used: usize| used.checked_add(amount - self.amount).filter(|&used| used <= limit);
        let fits = self.budget.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grow).is_ok();
        if fits {
            self.amount = amount;
        }
        fits
    }

    /// Changes the reserved amount regardless of any limit.
    pub fn resize(&mut self, amount: usize) {
        // Atomic addition wraps, so one operation serves both directions.
        self.budget.used.fetch_add(amount.wrapping_sub(self.amount), Ordering::Relaxed);
        self.amount = amount;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::Budget;

    #[test]
    fn clones_share_one_limit_and_dropping_releases() {
        let (first, limit) = (Budget::default(), 10);
        let second = first.clone();
        let held = first.try_reserve(7, limit).unwrap();
        assert!(second.try_reserve(4, limit).is_none());
        assert!(second.try_reserve(usize::MAX, usize::MAX).is_none());
        assert_eq!(second.used(), 7);
        drop(held);
        assert_eq!(second.try_reserve(10, limit).unwrap().amount(), 10);
        assert_eq!(first.used(), 0);
    }

    #[test]
    fn reservation_above_the_limit_can_shrink_but_not_grow() {
        let (budget, limit) = (Budget::default(), 10);
        let mut held = budget.reserve(20);
        assert!(!held.try_resize(21, limit));
        assert!(held.try_resize(15, limit));
        assert_eq!((held.amount(), budget.used()), (15, 15));
    }
}
