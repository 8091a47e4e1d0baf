//! Connections between clients and nodes: bytes arrive in order, late, or not at all.
//!
//! A connection is TCP as its two ends see it. What a client has sent and given up on may still arrive, long after the client has
//! sent something else by another connection: that is how delayed requests of former transactions come about.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use ottla_broker::request::ConnectionId;
use ottla_protocol::api::ApiKey;

use crate::event::Event;
use crate::kernel::{Kernel, MICRO, MS, SECOND, Sim, TaskId};

/// The place of all clients in the network. A node's is its index.
pub const CLIENTS: usize = usize::MAX;

/// Number of a connection.
pub type LinkId = u64;

/// A request on its way.
#[derive(Clone)]
pub struct Frame {
    /// The API that it calls.
    pub api: ApiKey,
    /// The request without its size.
    pub bytes: Vec<u8>,
    /// Whether it must not arrive after its client has given up on it: the protocol has nothing that tells it from a new one.
    pub must_be_timely: bool,
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    /// None came in time.
    TimedOut,
    /// The connection is gone.
    Disconnected,
}

/// Where an answer is put.
#[derive(Default)]
pub struct Slot {
    answer: Option<Result<Vec<u8>, Lost>>,
    waiter: Option<TaskId>,
}

/// Who has opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A client program.
    Client,
    /// A life of a node's process.
    Node {
        /// Which node.
        machine: usize,
        /// In which life.
        life: u64,
    },
}

/// One of a node's listeners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Door {
    /// For clients, and for other brokers.
    Clients,
    /// For other nodes that speak to its controller.
    Nodes,
}

impl Door {
    /// The port that it listens on.
    #[must_use]
    pub const fn port(self) -> u16 {
        match self {
            Self::Clients => 9092,
            Self::Nodes => 9093,
        }
    }

    /// The listener's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Clients => "PLAINTEXT",
            Self::Nodes => "CONTROLLER",
        }
    }
}

/// One connection.
pub struct Link {
    /// Who has opened it.
    pub caller: Caller,
    /// The node at the other end.
    pub machine: usize,
    /// Through which of its listeners.
    pub door: Door,
    /// The node's side, and the life of the process that has it.
    pub server: Option<(u64, ConnectionId)>,
    /// The machine has said that nobody listens.
    pub is_refused: bool,
    slots: BTreeMap<i32, Rc<RefCell<Slot>>>,
    is_open: bool,
    /// Nothing more that was sent arrives.
    is_cut: bool,
    /// When the last request arrives, and the last response.
    request_at: u64,
    response_at: u64,
    /// Until when what is on its way to the node is held up, and on its way back: nothing overtakes what was sent before.
    held: [u64; 2],
}

/// How the network does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Weather {
    /// Fractions of a millisecond.
    #[default]
    Calm,
    /// Up to some hundred milliseconds.
    Slow,
    /// Mostly calm; some things take many seconds, some connections break.
    Stormy,
}

/// All connections.
pub struct Network {
    /// The nodes that clients are set up to ask, and that are given replicas.
    pub members: Vec<usize>,
    links: BTreeMap<LinkId, Link>,
    next: LinkId,
    /// Until when nothing gets from one place to another.
    cuts: BTreeMap<(usize, usize), u64>,
    /// How it does.
    pub weather: Weather,
    /// By when all has arrived that clients have sent so far, whether they still wait for it or not.
    pub all_arrived_at: u64,
    /// Requests that arrived after their clients had given up on them.
    pub late: u64,
    /// Requests that arrived twice.
    pub repeated: u64,
}

impl Network {
    /// No connections, to so many nodes.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        Self {
            members: (0..nodes).collect(),
            links: BTreeMap::new(),
            next: 0,
            cuts: BTreeMap::new(),
            weather: Weather::Calm,
            all_arrived_at: 0,
            late: 0,
            repeated: 0,
        }
    }

    /// Lets nothing get from one place to another until then.
    pub fn cut(&mut self, from: usize, to: usize, until: u64) {
        self.cuts.insert((from, to), until);
    }

    /// Lets everything get everywhere.
    pub fn mend(&mut self) {
        self.cuts.clear();
    }

    /// A connection that is not forgotten.
    pub fn link(&mut self, id: LinkId) -> Option<&mut Link> {
        self.links.get_mut(&id)
    }

    /// Numbers of the connections that clients have open.
    #[must_use]
    pub fn open(&self) -> Vec<LinkId> {
        self.links.iter().filter(|(_, link)| link.is_open).map(|(id, _)| *id).collect()
    }

    /// Connections that a life of a node's process has accepted.
    #[must_use]
    pub fn of_life(&self, machine: usize, life: u64) -> Vec<LinkId> {
        let is_its = |link: &Link| link.machine == machine && link.server.is_some_and(|(of, _)| of == life);
        self.links.iter().filter(|(_, link)| is_its(link)).map(|(id, _)| *id).collect()
    }

    /// Connections that are open and that this caller has opened.
    #[must_use]
    pub fn from_caller(&self, caller: Caller) -> Vec<LinkId> {
        let is_its = |link: &Link| link.is_open && link.caller == caller;
        self.links.iter().filter(|(_, link)| is_its(link)).map(|(id, _)| *id).collect()
    }
}

impl Kernel {
    /// Count of the cluster's nodes, but for the time in which one is replaced.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.network.borrow().members.len()
    }

    /// The nodes that clients are set up to ask, and that are given replicas.
    #[must_use]
    pub fn members(&self) -> Vec<usize> {
        self.network.borrow().members.clone()
    }

    /// Opens a client's connection to a node. Whether anybody is there shows with the first request.
    pub fn connect(&self, machine: usize) -> LinkId {
        self.connect_from(Caller::Client, machine, Door::Clients)
    }

    /// Opens a connection to a listener of a node.
    pub fn connect_from(&self, caller: Caller, machine: usize, door: Door) -> LinkId {
        let mut network = self.network.borrow_mut();
        let id = network.next;
        network.next += 1;
        let link = Link {
            caller,
            machine,
            door,
            server: None,
            is_refused: false,
            slots: BTreeMap::new(),
            is_open: true,
            is_cut: false,
            request_at: 0,
            response_at: 0,
            held: [0; 2],
        };
        network.links.insert(id, link);
        id
    }

    /// Until when something that is about to arrive is held up: TCP sends it again until it gets through. `until` is when its
    /// receiver takes something again, if that is known.
    #[must_use]
    pub fn held_until(&self, event: &Event, until: u64) -> Option<u64> {
        let mut network = self.network.borrow_mut();
        let (id, is_for_node) = match event {
            Event::Request { link, .. } | Event::HangUp(link) => (link, true),
            Event::Response { link, .. } | Event::Reset(link) => (link, false),
            _ => return None,
        };
        let Network { links, cuts, .. } = &mut *network;
        let link = links.get_mut(id)?;
        let caller = match link.caller {
            Caller::Client => CLIENTS,
            Caller::Node { machine, .. } => machine,
        };
        let way = if is_for_node { (caller, link.machine) } else { (link.machine, caller) };
        let held = &mut link.held[usize::from(!is_for_node)];
        *held = until.max(*held).max(cuts.get(&way).copied().unwrap_or(0));
        Some(*held).filter(|until| *until > self.now())
    }

    /// Who has opened a connection that is open.
    #[must_use]
    pub fn caller(&self, id: LinkId) -> Option<Caller> {
        self.network.borrow().links.get(&id).filter(|link| link.is_open).map(|link| link.caller)
    }

    /// Whether the client can still send something by the connection.
    #[must_use]
    pub fn is_open(&self, id: LinkId) -> bool {
        self.network.borrow().links.get(&id).is_some_and(|link| link.is_open)
    }

    fn delay(&self) -> u64 {
        let weather = self.network.borrow().weather;
        self.random(|random| match weather {
            Weather::Calm => random.range(50 * MICRO, MS),
            Weather::Slow => random.range(MS, 300 * MS),
            Weather::Stormy if random.chance(20) => random.range(SECOND, 40 * SECOND),
            Weather::Stormy => random.range(50 * MICRO, 20 * MS),
        })
    }

    /// Sends a request; its answer, if one comes, is that of the correlation id.
    pub fn send(self: &Rc<Self>, id: LinkId, correlation_id: i32, frame: Frame, timeout: u64) -> Pending {
        let slot = Rc::new(RefCell::new(Slot::default()));
        let copy = (self.network.borrow().weather == Weather::Stormy && !frame.must_be_timely)
            .then(|| frame.clone());
        match self.post(id, frame) {
            Some(machine) => {
                if let Some(link) = self.network.borrow_mut().link(id) {
                    link.slots.insert(correlation_id, Rc::clone(&slot));
                }
                if let Some(frame) = copy.filter(|_| self.chance(10)) {
                    // Somebody between the two has kept a copy.
                    let (ghost, delay) = (self.connect(machine), self.range(MS, 30 * SECOND));
                    let mut network = self.network.borrow_mut();
                    network.repeated += 1;
                    if let Some(link) = network.link(ghost) {
                        link.request_at = self.now() + delay;
                    }
                    network.all_arrived_at = network.all_arrived_at.max(self.now() + delay);
                    drop(network);
                    self.after(delay, Event::Request { link: ghost, frame });
                    self.close(ghost);
                }
            }
            None => slot.borrow_mut().answer = Some(Err(Lost::Disconnected)),
        }
        Pending { sim: Rc::clone(self), slot, deadline: self.now() + timeout, is_armed: false }
    }

    /// Puts a request on its way to the node that it names. `None` if the connection is closed.
    pub fn post(&self, id: LinkId, frame: Frame) -> Option<usize> {
        let (delay, now) = (self.delay(), self.now());
        let mut network = self.network.borrow_mut();
        let link = network.links.get_mut(&id).filter(|link| link.is_open)?;
        link.request_at = link.request_at.max(now + delay);
        let (delay, machine) = (link.request_at - now, link.machine);
        if link.caller == Caller::Client {
            network.all_arrived_at = network.all_arrived_at.max(now + delay);
        }
        drop(network);
        self.after(delay, Event::Request { link: id, frame });
        Some(machine)
    }

    /// A request is there. `None` if it does not arrive after all.
    pub fn arrived(&self, id: LinkId, frame: &Frame) -> Option<usize> {
        let mut network = self.network.borrow_mut();
        let link = network.links.get_mut(&id)?;
        if !link.is_open && frame.must_be_timely {
            link.is_cut = true;
        }
        if link.is_cut {
            return None;
        }
        let (machine, is_late) = (link.machine, !link.is_open);
        network.late += u64::from(is_late);
        Some(machine)
    }

    /// Sends a response.
    pub fn respond(&self, id: LinkId, bytes: Vec<u8>) {
        let (delay, now) = (self.delay(), self.now());
        let mut network = self.network.borrow_mut();
        let Some(link) = network.links.get_mut(&id).filter(|link| link.is_open) else { return };
        link.response_at = link.response_at.max(now + delay);
        let delay = link.response_at - now;
        drop(network);
        self.after(delay, Event::Response { link: id, bytes });
    }

    /// A response is there.
    pub fn receive(&self, id: LinkId, bytes: Vec<u8>) {
        let mut network = self.network.borrow_mut();
        let Some(link) = network.links.get_mut(&id).filter(|link| link.is_open) else { return };
        let correlation_id = bytes.get(4..8).map_or(0, |id| i32::from_be_bytes([id[0], id[1], id[2], id[3]]));
        let slot = link.slots.remove(&correlation_id);
        drop(network);
        if let Some(slot) = slot {
            self.fill(&slot, Ok(bytes));
        }
    }

    /// The client closes the connection, or hears that it is gone: nothing that it waits for will come.
    pub fn close(&self, id: LinkId) {
        let mut network = self.network.borrow_mut();
        let Some(link) = network.links.get_mut(&id).filter(|link| link.is_open) else { return };
        link.is_open = false;
        let slots = std::mem::take(&mut link.slots);
        // Behind everything that is under way.
        let delay = link.request_at.saturating_sub(self.now()) + MICRO;
        drop(network);
        self.after(delay, Event::HangUp(id));
        for slot in slots.values() {
            self.fill(slot, Err(Lost::Disconnected));
        }
    }

    /// Whoever has opened the connection has lost its power: the other end notices much later.
    pub fn abandon(&self, id: LinkId) {
        if let Some(link) = self.network.borrow_mut().links.get_mut(&id) {
            link.is_open = false;
        }
        self.after(30 * SECOND, Event::HangUp(id));
    }

    /// The node has heard that the connection is closed, or has closed it.
    pub fn forget(&self, id: LinkId) -> Option<Link> {
        self.network.borrow_mut().links.remove(&id)
    }

    fn fill(&self, slot: &RefCell<Slot>, answer: Result<Vec<u8>, Lost>) {
        let mut slot = slot.borrow_mut();
        slot.answer = Some(answer);
        if let Some(waiter) = slot.waiter.take() {
            self.wake(waiter);
        }
    }
}

/// The answer to a request, or none. Whoever lets go of it does not care.
pub struct Pending {
    sim: Sim,
    slot: Rc<RefCell<Slot>>,
    deadline: u64,
    is_armed: bool,
}

impl Future for Pending {
    type Output = Result<Vec<u8>, Lost>;

    fn poll(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Self::Output> {
        let task = self.sim.current_task();
        let mut slot = self.slot.borrow_mut();
        if let Some(answer) = slot.answer.take() {
            return Poll::Ready(answer);
        }
        if self.sim.now() >= self.deadline {
            return Poll::Ready(Err(Lost::TimedOut));
        }
        slot.waiter = Some(task);
        drop(slot);
        if !self.is_armed {
            self.is_armed = true;
            self.sim.after(self.deadline - self.sim.now(), Event::Wake(task));
        }
        Poll::Pending
    }
}
