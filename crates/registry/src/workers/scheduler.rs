//! The order in which tenants get workers. It does no I/O, and the time is an argument.
//!
//! The waiting tenant that has used the least time goes first (start-time fair queuing). That alone would let
//! a call of a microsecond wait for one of two seconds, because a call cannot be interrupted. So neither one
//! tenant nor all *slow* tenants together get the last worker.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use ottla_protocol::budget::Tenant;

/// Duration of a call that makes its tenant slow. It is several time slices.
const SLOW_CALL: Duration = Duration::from_millis(250);
/// Time for which a tenant stays slow, and for which an idle tenant's usage is kept.
const RETENTION: Duration = Duration::from_secs(60);

/// The number of a request for a worker, in the order of arrival.
pub(super) type Ticket = u64;

pub(super) struct Scheduler {
    worker_count: usize,
    tenants: BTreeMap<Tenant, Usage>,
    /// The highest `Usage::time` at which a tenant got a worker. A tenant that arrives starts there, so it
    /// cannot save up time while it is idle.
    virtual_time: Duration,
    next_ticket: Ticket,
}

struct Usage {
    /// The sum of the tenant's calls, on the scale of `Scheduler::virtual_time`.
    time: Duration,
    /// The requests that wait for a worker, oldest first.
    waiting: VecDeque<Ticket>,
    /// Number of requests that were granted and have not finished.
    running_count: usize,
    /// The time until which the tenant counts as slow.
    slow_until: Instant,
    last_active: Instant,
}

impl Scheduler {
    pub fn new(worker_count: usize) -> Self {
        assert!(worker_count >= 2, "one worker is kept free for other tenants");
        Self { worker_count, tenants: BTreeMap::new(), virtual_time: Duration::ZERO, next_ticket: 0 }
    }

    /// Returns the number of requests that were granted and have not finished.
    pub fn running_count(&self) -> usize {
        self.tenants.values().map(|usage| usage.running_count).sum()
    }

    /// Queues a request for a worker.
    pub fn request(&mut self, tenant: &Tenant, now: Instant) -> Ticket {
        // The usage of a tenant that has been idle for a while is forgotten.
        self.tenants.retain(|_, usage| {
            usage.running_count > 0 || !usage.waiting.is_empty() || now < usage.last_active + RETENTION
        });

        let ticket = self.next_ticket;
        self.next_ticket += 1;

        let usage = self.tenants.entry(tenant.clone()).or_insert(Usage {
            time: Duration::ZERO,
            waiting: VecDeque::new(),
            running_count: 0,
            slow_until: now,
            last_active: now,
        });
        usage.time = usage.time.max(self.virtual_time);
        usage.waiting.push_back(ticket);
        ticket
    }

    /// Removes a request that is still waiting.
    pub fn cancel(&mut self, tenant: &Tenant, ticket: Ticket) {
        self.usage_of(tenant).waiting.retain(|waiting| *waiting != ticket);
    }

    /// Ends a granted request, which has had its worker for `duration`.
    pub fn finish(&mut self, tenant: &Tenant, duration: Duration, now: Instant) {
        let usage = self.usage_of(tenant);
        assert!(usage.running_count > 0);

        usage.running_count -= 1;
        usage.time += duration;
        usage.last_active = now;
        if duration >= SLOW_CALL {
            usage.slow_until = now + RETENTION;
        }
    }

    /// Returns the next request that gets a worker, if there is one.
    pub fn poll_grant(&mut self, now: Instant) -> Option<Ticket> {
        let running_count = self.running_count();
        assert!(running_count <= self.worker_count);
        if running_count == self.worker_count {
            return None;
        }

        // One worker stays free for the others. A tenant may have all the rest, but the slow tenants only
        // together.
        let is_slow = |usage: &Usage| now < usage.slow_until;
        let slow_tenants = self.tenants.values().filter(|usage| is_slow(usage));
        let slow_count: usize = slow_tenants.map(|usage| usage.running_count).sum();
        let share_max = self.worker_count - 1;

        let eligible = self.tenants.values_mut().filter(|usage| {
            let share = if is_slow(usage) { slow_count } else { usage.running_count };
            !usage.waiting.is_empty() && share < share_max
        });

        // The tenant that has used the least time goes first, and of equal ones the one that asked first.
        let usage = eligible.min_by_key(|usage| (usage.time, usage.waiting[0]))?;

        self.virtual_time = self.virtual_time.max(usage.time);
        usage.running_count += 1;
        usage.waiting.pop_front()
    }

    fn usage_of(&mut self, tenant: &Tenant) -> &mut Usage {
        self.tenants.get_mut(tenant).expect("a tenant is kept while it has a request")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str) -> Tenant {
        Tenant::User(name.into())
    }

    fn grants(scheduler: &mut Scheduler, now: Instant) -> Vec<Ticket> {
        std::iter::from_fn(|| scheduler.poll_grant(now)).collect()
    }

    #[test]
    fn one_tenant_never_gets_the_last_worker() {
        let now = Instant::now();
        let mut scheduler = Scheduler::new(3);

        let flood = [(); 5].map(|()| scheduler.request(&user("a"), now));
        assert_eq!(grants(&mut scheduler, now), flood[..2]);

        let other = scheduler.request(&user("b"), now);
        assert_eq!(grants(&mut scheduler, now), [other]);
    }

    #[test]
    fn slow_tenants_together_never_get_the_last_worker() {
        let now = Instant::now();
        let mut scheduler = Scheduler::new(2);
        for name in ["a", "b"] {
            scheduler.request(&user(name), now);
            grants(&mut scheduler, now);
            scheduler.finish(&user(name), SLOW_CALL, now);
        }

        let [first, second] = ["a", "b"].map(|name| scheduler.request(&user(name), now));
        assert_eq!(grants(&mut scheduler, now), [first]);

        let fast = scheduler.request(&user("c"), now);
        assert_eq!(grants(&mut scheduler, now), [fast]);

        scheduler.finish(&user("c"), Duration::ZERO, now);
        assert_eq!(grants(&mut scheduler, now + RETENTION), [second]);
    }

    #[test]
    fn tenants_get_equal_time_whatever_the_length_of_their_calls() {
        let now = Instant::now();
        let mut scheduler = Scheduler::new(2);
        scheduler.request(&user("occupant of the other worker"), now);
        grants(&mut scheduler, now);

        let long_calls = [(); 100].map(|()| scheduler.request(&user("long"), now));
        for _ in 0..100 {
            scheduler.request(&user("short"), now);
        }

        let mut long_count = 0;
        for _ in 0..55 {
            if long_calls.contains(&scheduler.poll_grant(now).unwrap()) {
                long_count += 1;
                scheduler.finish(&user("long"), Duration::from_millis(10), now);
            } else {
                scheduler.finish(&user("short"), Duration::from_millis(1), now);
            }
        }
        assert_eq!(long_count, 5);
    }

    #[test]
    fn canceled_request_is_not_granted() {
        let now = Instant::now();
        let mut scheduler = Scheduler::new(2);

        let [first, second] = [(); 2].map(|()| scheduler.request(&user("a"), now));
        scheduler.cancel(&user("a"), first);

        assert_eq!(grants(&mut scheduler, now), [second]);
    }
}
