//! Virtual time, the queue of what is to happen, and the tasks of the clients.
//!
//! Everything happens in one order, which the seed gives: events by time, and those of one time as they were planned. Clients
//! are `async` functions: they read like real ones, and wait for nothing but virtual time and answers.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use crate::agenda::Agenda;
use crate::event::Event;
use crate::network::Network;
use crate::parts::{Part, Parts};
use crate::random::Random;
use crate::world::Setting;

/// A microsecond of virtual time.
pub const MICRO: u64 = 1_000;
/// A millisecond of virtual time.
pub const MS: u64 = 1_000_000;
/// A second of virtual time.
pub const SECOND: u64 = 1_000_000_000;

/// The longest that leisure makes of a moment.
const DOZE_MAX: u64 = 20 * SECOND;

/// Index of a task.
pub type TaskId = usize;
/// What every part of the simulated world holds.
pub type Sim = Rc<Kernel>;

/// What the clients are to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// They work, and things go wrong.
    Trouble,
    /// They work, and nothing goes wrong any more.
    Healed,
    /// They end what they have begun.
    Finishing,
    /// What they were promised is looked at.
    Audit,
}

struct Task {
    name: String,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

/// Time, chance, and what is to happen.
pub struct Kernel {
    now: Cell<u64>,
    agenda: RefCell<Agenda>,
    random: RefCell<Random>,
    phase: Cell<Phase>,
    tasks: RefCell<BTreeMap<TaskId, Task>>,
    next_task: Cell<TaskId>,
    ready: RefCell<VecDeque<TaskId>>,
    current: Cell<TaskId>,
    hash: Cell<u64>,
    is_loud: bool,
    leisure: u64,
    only: Parts,
    /// What has taken part so far, each with a line for people.
    pub parts: RefCell<Vec<(Part, String)>>,
    /// The clients' connections.
    pub network: RefCell<Network>,
}

impl Kernel {
    /// A world at its beginning. A loud one prints what happens.
    #[must_use]
    pub fn new(seed: u64, setting: Setting, is_loud: bool) -> Sim {
        Rc::new(Self {
            now: Cell::new(SECOND),
            agenda: RefCell::default(),
            random: RefCell::new(Random::new(seed)),
            phase: Cell::new(Phase::Trouble),
            tasks: RefCell::default(),
            next_task: Cell::new(0),
            ready: RefCell::default(),
            current: Cell::new(0),
            hash: Cell::new(seed),
            is_loud,
            network: RefCell::new(Network::new(setting.nodes)),
            leisure: setting.leisure,
            only: setting.only,
            parts: RefCell::default(),
        })
    }

    /// Virtual nanoseconds since the world began.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.now.get()
    }

    /// What the clients are to do.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase.get()
    }

    /// Whether clients shall begin anything new.
    #[must_use]
    pub fn is_working(&self) -> bool {
        self.phase.get() < Phase::Finishing
    }

    /// Moves on to another phase.
    pub fn enter(&self, phase: Phase) {
        self.say(|| format!("== {phase:?}"));
        self.phase.set(phase);
    }

    /// Plans an event.
    pub fn after(&self, delay: u64, event: Event) {
        self.agenda.borrow_mut().plan(self.now.get().saturating_add(delay), event);
    }

    /// Puts off the event that happens now: nothing that was planned after it overtakes it.
    pub fn put_off(&self, until: u64, event: Event) {
        self.agenda.borrow_mut().put_off(until, event);
    }

    /// The next event, at whose time the world is then.
    pub fn next_event(&self) -> Option<Event> {
        let (at, event) = self.agenda.borrow_mut().pop()?;
        self.now.set(at);
        self.mix(at);
        Some(event)
    }

    /// Lets chance decide.
    pub fn random<T>(&self, draw: impl FnOnce(&mut Random) -> T) -> T {
        draw(&mut self.random.borrow_mut())
    }

    /// Does something in which another generator decides all that is left to chance.
    pub fn with_random(&self, random: Random, act: impl FnOnce()) {
        let usual = self.random.replace(random);
        act();
        self.random.replace(usual);
    }

    /// Whether a part is not left out.
    #[must_use]
    pub fn admits(&self, part: Part) -> bool {
        self.only.has(part)
    }

    /// Takes note that a fault happens, or that clients begin.
    pub fn take_part(&self, part: Part, what: &str) {
        self.say(|| what.to_owned());
        self.parts.borrow_mut().push((part, self.line(what)));
    }

    /// Whether something happens that happens so many times in a thousand.
    #[must_use]
    pub fn chance(&self, permille: u64) -> bool {
        self.random(|random| random.chance(permille))
    }

    /// A number from `low` up to, not including, `high`.
    #[must_use]
    pub fn range(&self, low: u64, high: u64) -> u64 {
        self.random(|random| random.range(low, high))
    }

    /// An index below `count`.
    #[must_use]
    pub fn index(&self, count: usize) -> usize {
        self.random(|random| random.index(count))
    }

    /// Makes a number part of the trace's hash.
    pub fn mix(&self, number: u64) {
        self.hash.set((self.hash.get() ^ number).wrapping_mul(0x0100_0000_01b3).rotate_left(23));
    }

    /// Stands for everything that has happened so far.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash.get()
    }

    /// Writes a line of the trace, if anybody reads it.
    pub fn say(&self, line: impl FnOnce() -> String) {
        if self.is_loud {
            println!("{}", self.line(&line()));
        }
    }

    fn line(&self, what: &str) -> String {
        format!("{:>11.6} {what}", self.now.get() as f64 / SECOND as f64)
    }

    /// Begins a task.
    pub fn spawn(&self, name: impl Into<String>, future: impl Future<Output = ()> + 'static) {
        let id = self.next_task.get();
        self.next_task.set(id + 1);
        self.tasks.borrow_mut().insert(id, Task { name: name.into(), future: Box::pin(future) });
        self.ready.borrow_mut().push_back(id);
    }

    /// Lets a task go on.
    pub fn wake(&self, task: TaskId) {
        self.ready.borrow_mut().push_back(task);
    }

    /// Lets all tasks go on that can.
    pub fn run_tasks(&self) {
        loop {
            let Some(id) = self.ready.borrow_mut().pop_front() else { return };
            let Some(mut task) = self.tasks.borrow_mut().remove(&id) else { continue };
            self.current.set(id);
            let is_done = task.future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
            if !is_done {
                self.tasks.borrow_mut().insert(id, task);
            }
        }
    }

    /// The task that is running.
    #[must_use]
    pub fn current_task(&self) -> TaskId {
        self.current.get()
    }

    /// Whether a task has not ended.
    #[must_use]
    pub fn has_unfinished(&self) -> bool {
        !self.tasks.borrow().is_empty()
    }

    /// Names of the tasks that have not ended.
    #[must_use]
    pub fn unfinished(&self) -> Vec<String> {
        self.tasks.borrow().values().map(|task| task.name.clone()).collect()
    }

    /// Forgets all tasks: they hold the world that holds them.
    pub fn drop_tasks(&self) {
        let tasks = std::mem::take(&mut *self.tasks.borrow_mut());
        drop(tasks);
    }

    /// Waits for so many virtual nanoseconds.
    pub fn sleep(self: &Rc<Self>, nanos: u64) -> Sleep {
        Sleep { sim: Rc::clone(self), until: self.now() + nanos, is_armed: false }
    }

    /// Waits for some time from `low` up to `high`, and longer in a leisurely world.
    pub fn doze(self: &Rc<Self>, low: u64, high: u64) -> Sleep {
        let nanos = self.range(low, high);
        self.sleep(nanos.max(nanos.saturating_mul(self.leisure()).min(DOZE_MAX)))
    }

    /// Whether clients take their time.
    #[must_use]
    pub const fn is_leisurely(&self) -> bool {
        self.leisure > 1
    }

    /// How many times longer than usual clients take over everything. When they are to finish, they do not dawdle.
    #[must_use]
    pub fn leisure(&self) -> u64 {
        if self.is_working() { self.leisure } else { 1 }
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
