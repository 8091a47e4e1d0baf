//! Usage counters with reservations, for the resource limits that all threads of a broker share, and each
//! tenant's share of them (docs/design/limits.md#tenants).
//!
//! Up to its limit, a budget admits everyone. Above the limit is a *headroom* of a quarter of it. The
//! headroom admits a tenant only while another tenant uses more, and only if the tenant would then hold at
//! most four times the headroom that remains. So the largest user is refused first, and any number of large
//! users leaves room for a small one.
//!
//! For example, with a limit of 1,000, the headroom ends at 1,250. A tenant that holds 1,000 is refused. A
//! second one can grow to 200, because 50 then remain, and 200 is four times 50.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The party to which usage is charged.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Tenant {
    /// The unknown owner of state that was loaded from a log, or replicated.
    #[default]
    Unknown,
    /// The nodes of the cluster, and its ACLs, quotas and credentials. It never has to yield.
    Cluster,
    /// A user in `super.users`.
    SuperUser(Arc<str>),
    /// Any other user that has logged in.
    User(Arc<str>),
    /// The clients without a login at this address.
    Address(IpAddr),
    /// All share groups, for what brokers store and read on their behalf.
    ShareGroups,
    /// A topic, for the state of its queue features.
    Topic(Arc<str>),
}

impl Tenant {
    /// Returns the amount that the tenant may use of a budget with this `limit`, whatever the others use.
    fn reserve(&self, limit: usize) -> usize {
        match self {
            Self::Cluster => limit / 4,
            Self::SuperUser(_) => limit / 16,
            _ => 0,
        }
    }
}

impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("state that was loaded or replicated"),
            Self::Cluster => f.write_str("the cluster itself"),
            Self::SuperUser(name) | Self::User(name) => write!(f, "User:{name}"),
            Self::Address(address) => write!(f, "address {address}"),
            Self::ShareGroups => f.write_str("the share groups"),
            Self::Topic(name) => write!(f, "topic {name}"),
        }
    }
}

/// One tenant's access to the usage counter of a resource, in the resource's own unit (bytes, sessions, file
/// descriptors). The default is a new counter, for [`Tenant::Unknown`]. Clones share the counter.
///
/// The limit is an argument of each reservation, so a dynamic config change applies at once.
#[derive(Clone)]
pub struct Budget {
    total: Arc<Total>,
    share: Arc<Share>,
}

/// The usage of all tenants together, and the list of their shares.
#[derive(Default)]
struct Total {
    used: AtomicUsize,
    /// An upper bound of the usage of each share, so that most refusals need no search.
    share_bound: AtomicUsize,
    /// The share of [`Tenant::Unknown`], which is not in `shares`.
    unknown: Arc<Share>,
    shares: Mutex<Shares>,
}

#[derive(Default)]
struct Shares {
    by_tenant: BTreeMap<Tenant, Arc<Share>>,
    /// The size of `by_tenant` at which the shares that no [`Budget`] refers to are removed.
    sweep_at: usize,
}

/// The usage of one tenant.
#[derive(Default)]
struct Share {
    tenant: Tenant,
    used: AtomicUsize,
}

impl Default for Budget {
    fn default() -> Self {
        let total = Arc::<Total>::default();
        Self { share: Arc::clone(&total.unknown), total }
    }
}

impl fmt::Debug for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} for {}", self.own(), self.used(), self.tenant())
    }
}

impl Budget {
    /// Returns the same budget, for `tenant`.
    #[must_use]
    pub fn of(&self, tenant: &Tenant) -> Self {
        let total = Arc::clone(&self.total);
        if *tenant == Tenant::Unknown {
            return Self { share: Arc::clone(&total.unknown), total };
        }

        // Every address can be a tenant, so shares that only the map refers to must not accumulate. The next
        // sweep waits until the map has doubled, which keeps the average cost of a call constant.
        let Shares { by_tenant, sweep_at } = &mut *self.shares();
        if by_tenant.len() >= *sweep_at {
            by_tenant.retain(|_, share| Arc::strong_count(share) > 1);
            *sweep_at = 2 * by_tenant.len() + 64;
        }

        let new_share = || Arc::new(Share { tenant: tenant.clone(), used: AtomicUsize::new(0) });
        let share = Arc::clone(by_tenant.entry(tenant.clone()).or_insert_with(new_share));
        Self { share, total }
    }

    /// The tenant to which reservations are charged.
    #[must_use]
    pub fn tenant(&self) -> &Tenant {
        &self.share.tenant
    }

    /// The sum of all live reservations.
    #[must_use]
    pub fn used(&self) -> usize {
        self.total.used.load(Relaxed)
    }

    /// The sum of the tenant's live reservations.
    #[must_use]
    pub fn own(&self) -> usize {
        self.share.used.load(Relaxed)
    }

    /// Returns `true` if the tenant may use `amount` more, in a budget with this `limit`.
    #[must_use]
    pub fn admits(&self, amount: usize, limit: usize) -> bool {
        self.used().checked_add(amount).is_some_and(|total| self.allows(total, self.own() + amount, limit))
    }

    /// Returns the budget of the client that uses the most, if any does. O(tenants).
    #[must_use]
    pub fn largest(&self) -> Option<Self> {
        let shares = self.shares();
        let clients = shares.by_tenant.values().filter(|share| share.tenant != Tenant::Cluster);
        let largest = clients.max_by_key(|share| share.used.load(Relaxed))?;
        if largest.used.load(Relaxed) == 0 {
            return None;
        }

        Some(Self { total: Arc::clone(&self.total), share: Arc::clone(largest) })
    }

    /// Returns the tenant that must give up state that it can recreate, because usage is above `limit`. That
    /// is the largest client, unless the budget admits its usage. It may do so if the state without an owner,
    /// or the cluster's, is larger.
    #[must_use]
    pub fn yielding(&self, limit: usize) -> Option<Tenant> {
        if self.used() <= limit {
            return None;
        }

        let largest = self.largest()?;
        if largest.admits(0, limit) {
            return None;
        }
        Some(largest.tenant().clone())
    }

    /// Reserves `amount`. Returns `None`, and reserves nothing, unless the budget [admits](Self::admits) it.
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

    /// Returns `true` if the budget may have a usage of `total`, of which this tenant has `own`. Both include
    /// the amount that the tenant requests.
    fn allows(&self, total: usize, own: usize, limit: usize) -> bool {
        if total <= limit || own <= self.tenant().reserve(limit) {
            return true;
        }

        // The headroom is only for tenants that are small, compared with what remains of it.
        let headroom_end = limit.saturating_add(limit / 4);
        let headroom_left = headroom_end.saturating_sub(total);
        if own <= headroom_left.saturating_mul(4) {
            return self.has_larger_user(own);
        }

        // State that is loaded from a log may exceed any limit, and must not lock out the small users. So for
        // a tenant with at most 1/64 of the limit, the total counts without the state that has no owner, and
        // without the amount by which the largest client exceeds the limit.
        if own > limit / 64 || !self.has_larger_user(own) {
            return false;
        }
        let unowned = self.total.unknown.used.load(Relaxed);
        let excess = self.largest().map_or(0, |largest| largest.own().saturating_sub(limit));
        total.saturating_sub(unowned + excess) <= headroom_end.saturating_add(limit / 16)
    }

    /// Returns `true` if another tenant, including [`Tenant::Unknown`], uses more than `own`.
    fn has_larger_user(&self, own: usize) -> bool {
        let bound = self.total.share_bound.load(Relaxed);
        if bound <= own {
            return false;
        }

        let shares = self.shares();
        let mut largest = 0;
        for share in shares.by_tenant.values().chain([&self.total.unknown]) {
            largest = largest.max(share.used.load(Relaxed));
            if largest > own && !Arc::ptr_eq(share, &self.share) {
                return true;
            }
        }

        // The search has seen every share, so the bound can be lowered, and the next refusal needs no search.
        // If another thread has changed the bound in the meantime, its value stays.
        let _ = self.total.share_bound.compare_exchange(bound, largest, Relaxed, Relaxed);
        false
    }

    /// Adds `difference` to the share. Atomic addition wraps, so one operation serves both directions.
    fn add_to_share(&self, difference: usize) {
        let used = self.share.used.fetch_add(difference, Relaxed).wrapping_add(difference);
        if used > self.total.share_bound.load(Relaxed) {
            self.total.share_bound.fetch_max(used, Relaxed);
        }
    }

    fn shares(&self) -> MutexGuard<'_, Shares> {
        self.total.shares.lock().unwrap_or_else(PoisonError::into_inner)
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

    /// The budget, for the tenant that has the reservation.
    #[must_use]
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Changes the reserved amount. Returns `false`, and changes nothing, unless the budget
    /// [admits](Budget::admits) the growth. Shrinking always succeeds.
    #[must_use]
    pub fn try_resize(&mut self, amount: usize, limit: usize) -> bool {
        if amount <= self.amount {
            self.resize(amount);
            return true;
        }

        // The check and the addition are one atomic step, so two threads cannot both take the same room.
        let budget = &self.budget;
        let growth = amount - self.amount;
        let grow = |used: usize| {
            let total = used.checked_add(growth)?;
            let own = budget.own().saturating_add(growth);
            budget.allows(total, own, limit).then_some(total)
        };
        if budget.total.used.fetch_update(Relaxed, Relaxed, grow).is_err() {
            return false;
        }

        budget.add_to_share(growth);
        self.amount = amount;
        true
    }

    /// Changes the reserved amount regardless of any limit.
    pub fn resize(&mut self, amount: usize) {
        // The difference wraps if the reservation shrinks. Adding it then wraps again, and so subtracts.
        let difference = amount.wrapping_sub(self.amount);
        self.amount = amount;

        if difference != 0 {
            self.budget.total.used.fetch_add(difference, Relaxed);
            self.budget.add_to_share(difference);
        }
    }

    /// Charges the reservation to the tenant of `budget` instead, regardless of any limit.
    pub fn transfer(&mut self, budget: &Budget) {
        self.budget.add_to_share(self.amount.wrapping_neg());
        self.budget.clone_from(budget);
        self.budget.add_to_share(self.amount);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 6_400;

    /// Reserves as much as the budget admits.
    fn fill(budget: &Budget, tenant: &Tenant) -> Reservation {
        let mut held = budget.of(tenant).reserve(0);
        while held.try_resize(held.amount() + 1, LIMIT) {}
        held
    }

    fn user(name: impl fmt::Display) -> Tenant {
        Tenant::User(format!("{name}").into())
    }

    #[test]
    fn sole_user_gets_the_limit_and_yields_to_later_ones() {
        let budget = Budget::default();
        let first = fill(&budget, &user("a"));
        assert_eq!((first.amount(), budget.yielding(LIMIT)), (LIMIT, None));
        let held = ["b", "c", "d"].map(|name| fill(&budget, &user(name)));
        assert_eq!(held.each_ref().map(Reservation::amount), [1_280, 256, 100]);
        assert_eq!(budget.yielding(LIMIT), Some(user("a")));
        drop((first, held));
        let _held = [budget.reserve(2 * LIMIT), budget.of(&user("small")).reserve(1)];
        assert_eq!(budget.yielding(LIMIT), None, "loaded state is not the small user's fault");
    }

    #[test]
    fn any_number_of_users_stays_bounded_and_leaves_the_reserves() {
        let budget = Budget::default();
        let _held: Vec<_> = (0..1_000).map(|name| fill(&budget, &user(name))).collect();
        assert_eq!(budget.used(), LIMIT + LIMIT / 4 + LIMIT / 16);
        assert_eq!(fill(&budget, &Tenant::SuperUser("admin".into())).amount(), LIMIT / 16);
        assert_eq!(fill(&budget, &Tenant::Cluster).amount(), LIMIT / 4);
    }

    #[test]
    fn equal_users_do_not_exceed_the_limit() {
        let budget = Budget::default();
        let held: Vec<_> = (0..200).filter_map(|name| budget.of(&user(name)).try_reserve(1, 100)).collect();
        assert_eq!(held.len(), 100);
    }

    #[test]
    fn loaded_state_above_the_limit_locks_out_only_its_owner() {
        let budget = Budget::default();
        let mut loaded = budget.reserve(3 * LIMIT);
        assert_eq!(fill(&budget, &user("a")).amount(), LIMIT / 64);
        loaded.transfer(&budget.of(&user("a")));
        assert_eq!((fill(&budget, &user("a")).amount(), budget.own()), (0, 0));
        assert_eq!(fill(&budget, &user("b")).amount(), LIMIT / 64);
    }

    #[test]
    fn clones_share_one_limit_and_dropping_releases() {
        let first = Budget::default();
        let limit = 10;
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
        let budget = Budget::default();
        let limit = 10;
        let mut held = budget.reserve(20);
        assert!(!held.try_resize(21, limit));
        assert!(held.try_resize(15, limit));
        assert_eq!((held.amount(), budget.used()), (15, 15));
    }
}
