//! The simulation kernel: virtual time, the event queue, and the executor of client tasks.
//!
//! The seed determines one total order: events run by time, and in scheduling order at equal times. Clients
//! are `async` functions that read like real clients, and wait only for virtual time and responses.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use ottla_metadata::image::MetadataImage;
use ottla_protocol::types::BrokerId;

use crate::event::Event;
use crate::event_queue::EventQueue;
use crate::network::Network;
use crate::parts::{Part, Parts};
use crate::random::Random;
use crate::scenario::Scenario;
use crate::tiering::Tiering;
use crate::trash::TrashConfig;
use crate::world::RunOptions;

/// A microsecond of virtual time.
pub const MICRO: u64 = 1_000;
/// A millisecond of virtual time.
pub const MS: u64 = 1_000_000;
/// A second of virtual time.
pub const SECOND: u64 = 1_000_000_000;
/// The largest error in the rate of a node's clock, in thousandths. A single node has none.
pub const CLOCK_RATE_ERROR: u64 = 40;

/// Limit up to which the think time factor extends one think time.
const THINK_TIME_MAX: u64 = 20 * SECOND;

/// Selects the generator that decides whether a seed has an authorizer. It is not the kernel's, so that the
/// decision does not shift the draws of the other seeds.
const AUTHORIZER_STREAM: u64 = 0xac1 << 32;
/// Selects the generator that decides whether a seed has tiered storage, and with which settings.
const TIERING_STREAM: u64 = 0x71e2 << 32;
/// Selects the generator that decides whether a seed has the scrubber.
const SCRUBBER_STREAM: u64 = 0x5c2b << 32;
/// Selects the generator that decides whether a seed has the audit log.
const AUDIT_LOG_STREAM: u64 = 0xa0d1 << 32;
/// Selects the generator that decides whether a seed has an Iceberg table.
const TABLE_STREAM: u64 = 0x7ab1 << 32;

/// Index of a task.
pub type TaskId = usize;
/// Shared handle to the kernel.
pub type Sim = Rc<Kernel>;

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Clients work while faults are injected.
    Faults,
    /// Clients work without faults, except for delayed deletions of remote segments.
    Healed,
    /// Clients complete their pending operations.
    Finishing,
    /// The logs are checked against the history.
    Audit,
    /// The operator restores several nodes, and recovers the cluster.
    Disaster,
}

/// A source of draws that has its own generator, so that one more draw of another source changes none of its
/// own. Each client task and each connection has a generator too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stream {
    /// The latencies of the jobs of the node with this index.
    Disk(usize),
    /// The seeds of that node's processes, and the delays of their threads.
    Process(usize),
    /// The generators of the connections from the first node to the second.
    Links(usize, usize),
}

struct Task {
    name: String,
    random: Random,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

/// The virtual clock, the random generator, the event queue and the client tasks of a run.
pub struct Kernel {
    now: Cell<u64>,
    queue: RefCell<EventQueue>,
    seed: u64,
    /// The generator of the running task or fault, and otherwise that of the run's setup and operator.
    random: RefCell<Random>,
    streams: RefCell<BTreeMap<Stream, Random>>,
    /// The number of tasks that each name has had.
    task_counts: RefCell<BTreeMap<String, u64>>,
    phase: Cell<Phase>,
    tasks: RefCell<BTreeMap<TaskId, Task>>,
    next_task: Cell<TaskId>,
    ready: RefCell<VecDeque<TaskId>>,
    current: Cell<TaskId>,
    hash: Cell<u64>,
    is_verbose: bool,
    /// The prefix of its lines in the trace.
    label: Cell<&'static str>,
    think_time_factor: u64,
    only: Parts,
    /// Whether the nodes enforce ACLs.
    pub has_authorizer: bool,
    /// Whether the brokers run the scrubber, as they do in a quarter of the seeds.
    pub has_scrubber: bool,
    /// Whether the nodes keep an audit log, as they do in half of the seeds.
    pub has_audit_log: bool,
    /// The history of the metadata, in a run with the audit log.
    pub(crate) committed_states: RefCell<crate::workload::audit_log::check::CommittedStates>,
    /// Whether a topic has an Iceberg table.
    pub has_table: bool,
    /// Whether an operator makes mistakes.
    pub has_operator: bool,
    /// Whether the cluster is the target of a mirror. Its topics are then copies, with their sources' names.
    pub has_mirror: bool,
    /// Whether the seed has drawn its features, so that it runs all of their clients that are enabled.
    pub has_combination: bool,
    /// Whether the run has the small profile.
    pub is_small: bool,
    /// The optional features of the run.
    pub scenario: Scenario,
    /// The brokers that are being drained. Only the balancer avoids them: with a cordon in the metadata, a
    /// cluster of three nodes could not create the workload's topics.
    pub cordoned: RefCell<BTreeSet<BrokerId>>,
    /// The object store and its settings, in a run with tiered storage.
    pub tiering: Option<Tiering>,
    /// The settings of the trash.
    pub trash: TrashConfig,
    /// The faults and client kinds that have started, each with its log line.
    pub parts: RefCell<Vec<(Part, String)>>,
    /// The newest metadata image that any node has published.
    pub image: RefCell<Arc<MetadataImage>>,
    /// The simulated network.
    pub network: RefCell<Network>,
}

impl Kernel {
    /// Creates the kernel of a run. If `is_verbose`, it prints the trace.
    #[must_use]
    pub fn new(seed: u64, options: RunOptions, is_verbose: bool) -> Sim {
        let mut random = Random::new(seed ^ TIERING_STREAM);
        let tiering = (random.range(0, 100) < options.tiering_percent).then(|| Tiering::choose(&mut random));

        Rc::new(Self {
            tiering,
            trash: TrashConfig::choose(seed),
            now: Cell::new(SECOND),
            queue: RefCell::default(),
            seed,
            random: RefCell::new(Random::new(seed)),
            streams: RefCell::default(),
            task_counts: RefCell::default(),
            phase: Cell::new(Phase::Faults),
            tasks: RefCell::default(),
            next_task: Cell::new(0),
            ready: RefCell::default(),
            current: Cell::new(0),
            hash: Cell::new(seed),
            is_verbose,
            label: Cell::new(""),
            network: RefCell::new(Network::new(options.nodes)),
            think_time_factor: options.think_time_factor,
            only: options.only,
            has_authorizer: Random::new(seed ^ AUTHORIZER_STREAM).range(0, 100) < options.authorizer_percent,
            has_scrubber: Random::new(seed ^ SCRUBBER_STREAM).range(0, 100) < 25,
            has_audit_log: Random::new(seed ^ AUDIT_LOG_STREAM).range(0, 100) < 50,
            committed_states: RefCell::default(),
            has_table: Random::new(seed ^ TABLE_STREAM).range(0, 100) < options.table_percent,
            has_operator: options.has_operator,
            has_mirror: options.has_mirror,
            has_combination: options.draws_combination,
            is_small: options.is_small,
            scenario: Scenario::choose(seed, options),
            cordoned: RefCell::default(),
            parts: RefCell::default(),
            image: RefCell::default(),
        })
    }

    /// Returns `cluster.id`.
    #[must_use]
    pub const fn cluster_id(&self) -> &'static str {
        if self.has_mirror { "simulated-cluster-0002" } else { "simulated-cluster-0001" }
    }

    /// Returns the virtual time in nanoseconds.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.now.get()
    }

    /// Returns the current phase.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase.get()
    }

    /// Returns `true` while clients should start new operations.
    #[must_use]
    pub fn is_working(&self) -> bool {
        self.phase.get() < Phase::Finishing
    }

    /// Enters another phase.
    pub fn enter(&self, phase: Phase) {
        self.log(|| format!("== {phase:?}"));
        self.phase.set(phase);
    }

    /// Schedules an event `delay` nanoseconds from now.
    pub fn after(&self, delay: u64, event: Event) {
        self.queue.borrow_mut().plan(self.now.get().saturating_add(delay), event);
    }

    /// Postpones the current event. No event that was scheduled after it overtakes it.
    pub fn postpone(&self, until: u64, event: Event) {
        self.queue.borrow_mut().postpone(until, event);
    }

    /// Returns the next event and advances the clock to its time.
    pub fn next_event(&self) -> Option<Event> {
        let (at, event) = self.queue.borrow_mut().pop()?;
        self.now.set(at);
        self.mix(at);
        Some(event)
    }

    /// Returns the time of the next event.
    #[must_use]
    pub fn next_time(&self) -> Option<u64> {
        self.queue.borrow().next_time()
    }

    /// Advances the clock to that of another cluster. No event may be due before `now`.
    pub fn advance_to(&self, now: u64) {
        self.now.set(now);
    }

    /// Returns `true` if a task is ready.
    #[must_use]
    pub fn has_ready(&self) -> bool {
        !self.ready.borrow().is_empty()
    }

    /// Draws from the random generator.
    pub fn random<T>(&self, draw: impl FnOnce(&mut Random) -> T) -> T {
        draw(&mut self.random.borrow_mut())
    }

    /// Draws from the generator of `stream`.
    pub fn draw<T>(&self, stream: Stream, draw: impl FnOnce(&mut Random) -> T) -> T {
        let mut streams = self.streams.borrow_mut();
        draw(streams.entry(stream).or_insert_with(|| Random::named(self.seed, &format!("{stream:?}"))))
    }

    /// Runs `act` with `random` in place of the kernel's generator.
    pub fn with_random(&self, random: Random, act: impl FnOnce()) {
        let usual = self.random.replace(random);
        act();
        self.random.replace(usual);
    }

    /// Returns `true` unless `--only` excludes the part.
    #[must_use]
    pub fn is_enabled(&self, part: Part) -> bool {
        self.only.has(part)
    }

    /// Records that a fault or a kind of client has started.
    pub fn record_part(&self, part: Part, what: &str) {
        self.log(|| what.to_owned());
        self.parts.borrow_mut().push((part, self.line(what)));
    }

    /// Returns `true` with a probability of `permille` in 1,000.
    #[must_use]
    pub fn chance(&self, permille: u64) -> bool {
        self.random(|random| random.chance(permille))
    }

    /// Returns a random number in `low..high`.
    #[must_use]
    pub fn range(&self, low: u64, high: u64) -> u64 {
        self.random(|random| random.range(low, high))
    }

    /// Returns the duration of a fault, which is in `low..high`. In the small profile it is a quarter of
    /// that.
    #[must_use]
    pub fn fault_duration(&self, low: u64, high: u64) -> u64 {
        self.shortened(self.range(low, high))
    }

    /// Returns `duration`, or a quarter of it in the small profile, whose timeouts are shorter too.
    #[must_use]
    pub const fn shortened(&self, duration: u64) -> u64 {
        if self.is_small { duration / 4 } else { duration }
    }

    /// Returns a random index below `count`.
    #[must_use]
    pub fn index(&self, count: usize) -> usize {
        self.random(|random| random.index(count))
    }

    /// Mixes a number into the trace hash.
    pub fn mix(&self, number: u64) {
        self.hash.set((self.hash.get() ^ number).wrapping_mul(0x0100_0000_01b3).rotate_left(23));
    }

    /// Returns the hash of the trace so far.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash.get()
    }

    /// Prints a line of the trace, if the run is verbose.
    pub fn log(&self, line: impl FnOnce() -> String) {
        if self.is_verbose {
            println!("{}", self.line(&line()));
        }
    }

    /// Sets the prefix of this cluster's lines in the trace.
    pub fn set_label(&self, label: &'static str) {
        self.label.set(label);
    }

    fn line(&self, what: &str) -> String {
        format!("{:>11.6} {}{what}", self.now.get() as f64 / SECOND as f64, self.label.get())
    }

    /// Spawns a client task.
    pub fn spawn(&self, name: impl Into<String>, future: impl Future<Output = ()> + 'static) {
        let id = self.next_task.get();
        self.next_task.set(id + 1);

        let name: String = name.into();
        let mut counts = self.task_counts.borrow_mut();
        let count = counts.entry(name.clone()).or_default();
        *count += 1;
        let random = Random::named(self.seed, &format!("{name} #{count}"));

        self.tasks.borrow_mut().insert(id, Task { name, random, future: Box::pin(future) });
        self.ready.borrow_mut().push_back(id);
    }

    /// Marks a task as ready.
    pub fn wake(&self, task: TaskId) {
        self.ready.borrow_mut().push_back(task);
    }

    /// Polls tasks until none is ready.
    pub fn run_tasks(&self) {
        loop {
            let Some(id) = self.ready.borrow_mut().pop_front() else { return };

            // The task leaves the map while it is polled, because it may spawn other tasks.
            let Some(mut task) = self.tasks.borrow_mut().remove(&id) else { continue };
            self.current.set(id);
            std::mem::swap(&mut task.random, &mut self.random.borrow_mut());
            let is_done = task.future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
            std::mem::swap(&mut task.random, &mut self.random.borrow_mut());

            if !is_done {
                self.tasks.borrow_mut().insert(id, task);
            }
        }
    }

    /// Returns the task that is being polled.
    #[must_use]
    pub fn current_task(&self) -> TaskId {
        self.current.get()
    }

    /// Returns `true` if any task is unfinished.
    #[must_use]
    pub fn has_unfinished(&self) -> bool {
        !self.tasks.borrow().is_empty()
    }

    /// Returns the names of the unfinished tasks.
    #[must_use]
    pub fn unfinished(&self) -> Vec<String> {
        self.tasks.borrow().values().map(|task| task.name.clone()).collect()
    }

    /// Drops all tasks and events. They hold the kernel, so this breaks a reference cycle.
    pub fn drop_tasks(&self) {
        let tasks = std::mem::take(&mut *self.tasks.borrow_mut());
        drop(tasks);
        drop(self.queue.take());
    }

    /// Waits for `nanos` virtual nanoseconds.
    pub fn sleep(self: &Rc<Self>, nanos: u64) -> Sleep {
        Sleep { sim: Rc::clone(self), until: self.now() + nanos, is_armed: false }
    }

    /// Waits for a random think time in `low..high` nanoseconds, multiplied by the think time factor. The
    /// factor never extends it beyond `THINK_TIME_MAX`, and never shortens it.
    pub fn think(self: &Rc<Self>, low: u64, high: u64) -> Sleep {
        let nanos = self.range(low, high);
        let extended = nanos.saturating_mul(self.think_time_factor()).min(THINK_TIME_MAX);
        self.sleep(nanos.max(extended))
    }

    /// Returns `true` if the think time factor is above 1.
    #[must_use]
    pub const fn has_long_think_times(&self) -> bool {
        self.think_time_factor > 1
    }

    /// Returns the multiplier of client think times. It is 1 from [`Phase::Finishing`] on.
    #[must_use]
    pub fn think_time_factor(&self) -> u64 {
        if self.is_working() { self.think_time_factor } else { 1 }
    }
}

/// The future of [`Kernel::sleep`].
pub struct Sleep {
    sim: Sim,
    until: u64,
    is_armed: bool,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        if self.sim.now() >= self.until {
            return Poll::Ready(());
        }

        if !self.is_armed {
            self.is_armed = true;
            self.sim.after(self.until - self.sim.now(), Event::Wake(self.sim.current_task()));
        }
        Poll::Pending
    }
}
