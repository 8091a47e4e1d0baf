//! The workers of one process: they start on first use, are lent to one call at a time, and end when idle.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use ottla_protocol::budget::Tenant;
use ottla_protocol::collect::CollectTree;
use ottla_reports::report::WorkersReport;

use super::refusals::{Culprit, Refusals};
use super::scheduler::{Scheduler, Ticket};
use super::worker::{Failure, Limit, Worker};
use super::{HashedSource, WorkError};
use crate::schema::Fault;

/// Time without a call after which a worker ends.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between the checks for idle workers, while there are workers.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the report has the reason why an operation was given up.
const PROBLEM_RETENTION: Duration = Duration::from_secs(60);
/// Memory in bytes for which a budget gets one more worker.
const MEMORY_PER_WORKER: usize = 256 << 20;
/// Lowest default budget in bytes. It is also the minimum of the config.
const BUDGET_MIN: usize = 96 << 20;
/// The scheduler keeps one worker free for other tenants.
const WORKER_COUNT_MIN: usize = 2;
const WORKER_COUNT_MAX: usize = 32;

/// The kind of the workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Child processes of the running binary, which the kernel limits. Its `main` must call
    /// [`run_if_worker`](super::run_if_worker).
    Processes,
    /// Threads, without limits on memory and CPU time. Hostile input can abort the whole process.
    Threads,
}

/// The division of a memory budget into workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolSize {
    worker_count: usize,
    /// The limit of each worker.
    memory_bytes: usize,
}

impl PoolSize {
    /// The size for a program that makes one call at a time, such as a command.
    pub const SMALL: Self = Self { worker_count: WORKER_COUNT_MIN, memory_bytes: MEMORY_PER_WORKER };

    /// Returns the size for a node that may use `node_memory_bytes` and `cpu_count` CPUs. `budget_bytes` is
    /// `ottla.registry.workers.memory.max.bytes`, if that is set.
    #[must_use]
    pub fn for_node(budget_bytes: Option<usize>, node_memory_bytes: usize, cpu_count: usize) -> Self {
        // By default, the workers get a quarter of the node's memory, but no more than they can use.
        let useful_count = (cpu_count + 1).clamp(WORKER_COUNT_MIN, WORKER_COUNT_MAX);
        let default_budget = (node_memory_bytes / 4).clamp(BUDGET_MIN, useful_count * MEMORY_PER_WORKER);
        let budget = budget_bytes.unwrap_or(default_budget);

        let worker_count = (budget / MEMORY_PER_WORKER).clamp(WORKER_COUNT_MIN, useful_count);
        Self { worker_count, memory_bytes: budget / worker_count }
    }
}

/// The workers of a node or of a command. Clones share them, and they end with the last clone.
#[derive(Clone)]
pub struct WorkerPool {
    isolation: Isolation,
    size: PoolSize,
    state: Arc<Mutex<State>>,
}

struct State {
    scheduler: Scheduler,
    /// The requests that wait in `scheduler`. A grant removes the entry, and notifies it.
    waiters: BTreeMap<Ticket, Arc<Condvar>>,
    /// The workers without a call, each with the end of its last one, in that order.
    idle: Vec<(Instant, Worker)>,
    /// Number of leases that have a worker, or are starting one.
    /// Invariant: together with `idle`, at most the size of the pool. That keeps the workers in their budget.
    lent_count: usize,
    /// `true` while the thread of [`end_idle_workers`] runs.
    has_idle_checker: bool,
    refusals: Refusals,
    /// The time and the reason of the last operation that was given up.
    last_problem: Option<(Instant, String)>,
    /// The counters and the last refusal. [`WorkerPool::report`] adds the rest.
    report: WorkersReport,
}

/// The worker that a call needs.
#[derive(Clone, Copy)]
pub(super) enum Choice<'a> {
    /// Any, but preferably one that has loaded this schema.
    Prefer(&'a HashedSource),
    /// One that has had no call.
    New,
}

/// A tenant's turn. Dropping it ends the turn, and returns the worker if that is still usable.
pub(super) struct Lease<'a> {
    pool: &'a WorkerPool,
    tenant: &'a Tenant,
    granted_at: Instant,
    /// `None` before a new worker is started, and after a failure.
    worker: Option<Worker>,
}

impl WorkerPool {
    /// Creates a pool. It starts neither a process nor a thread before its first use.
    #[must_use]
    pub fn new(isolation: Isolation, size: PoolSize) -> Self {
        let failure_counts = Failure::LABELS.into_iter().map(|label| (label, 0)).collect_map();
        let state = State {
            scheduler: Scheduler::new(size.worker_count),
            waiters: BTreeMap::new(),
            idle: Vec::new(),
            lent_count: 0,
            has_idle_checker: false,
            refusals: Refusals::default(),
            last_problem: None,
            report: WorkersReport { failure_counts, ..WorkersReport::default() },
        };
        Self { isolation, size, state: Arc::new(Mutex::new(state)) }
    }

    /// Returns the state for the metrics and the findings.
    #[must_use]
    pub fn report(&self) -> WorkersReport {
        let mut state = lock(&self.state);
        state.refusals.expire(Instant::now());
        state.last_problem.take_if(|(time, _)| time.elapsed() > PROBLEM_RETENTION);

        WorkersReport {
            running_count: state.idle.len() + state.lent_count,
            count_max: self.size.worker_count,
            memory_bytes_each: self.size.memory_bytes,
            waiting_count: state.waiters.len(),
            refused_count: state.refusals.count(),
            problem: state.last_problem.as_ref().map(|(_, reason)| reason.clone()),
            ..state.report.clone()
        }
    }

    /// Waits for a turn of `tenant`. Returns `None` if it has not come by `deadline`.
    pub(super) fn lease<'a>(
        &'a self,
        tenant: &'a Tenant,
        choice: Choice<'_>,
        deadline: Instant,
    ) -> Option<Lease<'a>> {
        let now = Instant::now();
        let granted = Arc::new(Condvar::new());
        let mut state = lock(&self.state);
        let ticket = state.scheduler.request(tenant, now);
        state.waiters.insert(ticket, Arc::clone(&granted));
        state.grant(now);

        let timeout = deadline.saturating_duration_since(now);
        let waited = granted.wait_timeout_while(state, timeout, |state| state.waiters.contains_key(&ticket));
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);

        // A grant removes the waiter, so one that is still there has timed out.
        if state.waiters.remove(&ticket).is_some() {
            state.scheduler.cancel(tenant, ticket);
            return None;
        }

        let mut worker = state.take_idle(choice, self.size.worker_count);
        state.lent_count += 1;
        assert!(state.idle.len() + state.lent_count <= self.size.worker_count);
        drop(state);

        // Ending a worker takes milliseconds, so that happens after the lock is released.
        if matches!(choice, Choice::New) || worker.as_ref().is_some_and(Worker::is_full) {
            worker = None;
        }
        Some(Lease { pool: self, tenant, granted_at: Instant::now(), worker })
    }

    /// Calls `read` with the current refusals.
    pub(super) fn with_refusals<T>(&self, read: impl FnOnce(&Refusals) -> T) -> T {
        let mut state = lock(&self.state);
        state.refusals.expire(Instant::now());
        read(&state.refusals)
    }

    /// Returns the verdict on `culprit`, if it is refused.
    pub(super) fn refusal_of(&self, culprit: Culprit) -> Option<Fault> {
        let limit = self.with_refusals(|refusals| refusals.get(culprit))?;
        Some(limit.fault(self.size.memory_bytes))
    }

    /// Remembers that `culprit` has exceeded `limit` alone in a new worker.
    pub(super) fn refuse(&self, tenant: &Tenant, culprit: Culprit, limit: Limit) {
        let reason = limit.fault(self.size.memory_bytes);
        tracing::warn!(%tenant, %reason, "input exceeded a limit of a schema worker; refusing it");

        let mut state = lock(&self.state);
        state.refusals.insert(culprit, limit, Instant::now());
        state.report.last_refusal = Some(format!("{tenant}: {reason}"));
    }

    /// Records that an operation of `tenant` is given up, and returns its retriable error.
    pub(super) fn give_up(&self, tenant: &Tenant, reason: &str) -> WorkError {
        let mut state = lock(&self.state);
        state.report.unavailable_count += 1;
        state.last_problem = Some((Instant::now(), format!("{tenant}: {reason}")));

        WorkError::Unavailable(format!("{reason}; try again"))
    }
}

impl State {
    /// Wakes the waiters that the scheduler gives a turn.
    fn grant(&mut self, now: Instant) {
        while let Some(ticket) = self.scheduler.poll_grant(now) {
            self.waiters.remove(&ticket).expect("every ticket has a waiter").notify_one();
        }
    }

    /// Returns the idle worker to use. For [`Choice::New`], it returns the one that must end to make room, if
    /// the pool is full.
    fn take_idle(&mut self, choice: Choice<'_>, worker_count_max: usize) -> Option<Worker> {
        // Taking the one that was used last lets the others reach their timeout.
        let newest = self.idle.len().checked_sub(1)?;
        let has_room = self.idle.len() + self.lent_count < worker_count_max;

        let index = match choice {
            Choice::Prefer(schema) => {
                self.idle.iter().rposition(|(_, worker)| worker.has_loaded(schema)).unwrap_or(newest)
            }
            Choice::New if has_room => return None,
            Choice::New => 0,
        };
        Some(self.idle.remove(index).1)
    }
}

impl Lease<'_> {
    /// Returns `true` if the next call is the first of its worker.
    pub fn has_new_worker(&self) -> bool {
        self.worker.as_ref().is_none_or(Worker::is_new)
    }

    /// Calls the worker, and first starts it if necessary. After a failure, the worker is ended.
    pub fn call<T>(&mut self, call: impl FnOnce(&mut Worker) -> Result<T, Failure>) -> Result<T, Failure> {
        let result = self.started_worker().and_then(call);

        if let Err(failure) = &result {
            self.worker = None;
            *lock(&self.pool.state).report.failure_counts.entry(failure.label()).or_default() += 1;
        }
        result
    }

    fn started_worker(&mut self) -> Result<&mut Worker, Failure> {
        let worker = match self.worker.take() {
            Some(worker) => worker,
            None => Worker::start(self.pool.isolation, self.pool.size.memory_bytes)
                .map_err(|error| Failure::External(format!("cannot start a schema worker: {error}")))?,
        };
        Ok(self.worker.insert(worker))
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.pool.state);
        let now = Instant::now();
        let duration = now - self.granted_at;

        assert!(state.lent_count > 0);
        state.lent_count -= 1;
        state.idle.extend(self.worker.take().map(|worker| (now, worker)));
        state.report.busy_time += duration;
        state.scheduler.finish(self.tenant, duration, now);
        state.grant(now);

        // The thread that ends idle workers runs only while there are workers. If it cannot be started, the
        // next lease tries again.
        if !state.has_idle_checker {
            let shared = Arc::downgrade(&self.pool.state);
            let builder = thread::Builder::new().name("idle-workers".to_owned());
            state.has_idle_checker = builder.spawn(move || end_idle_workers(&shared)).is_ok();
        }
    }
}

/// Ends the workers that reach their timeout. Returns when there is no worker, or no pool.
fn end_idle_workers(shared: &Weak<Mutex<State>>) {
    loop {
        thread::sleep(IDLE_CHECK_INTERVAL);
        let Some(shared) = shared.upgrade() else { return };
        let mut state = lock(&shared);

        // The worker is ended under the lock, so that no new one starts before it has released its memory.
        // That blocks the pool, so only one is ended at a time.
        if state.idle.first().is_some_and(|(since, _)| since.elapsed() >= IDLE_TIMEOUT) {
            state.idle.remove(0);
        }

        if state.idle.is_empty() && state.lent_count == 0 {
            state.has_idle_checker = false;
            return;
        }
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_divide_their_budget() {
        // The configured budget and the node's memory in MiB, and its CPUs; the workers and the MiB of each.
        for (budget, memory, cpu_count, worker_count, each) in [
            (None, 256, 1, 2, 48),
            (None, 1_024, 64, 2, 128),
            (None, 32_768, 2, 3, 256),
            (None, 262_144, 64, 32, 256),
            (Some(3_000), 32_768, 2, 3, 1_000),
        ] {
            let size = PoolSize::for_node(budget.map(|mib| mib << 20), memory << 20, cpu_count);
            assert_eq!(size, PoolSize { worker_count, memory_bytes: each << 20 });
        }
    }
}
