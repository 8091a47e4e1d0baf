//! The simulated network. The bytes of a connection arrive in order, late, or not at all.
//!
//! A connection models TCP as its two ends see it. A request that the client has timed out may still arrive,
//! long after later requests on another connection. That produces the delayed requests of earlier
//! transactions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use ottla_broker::request::ConnectionId;
use ottla_protocol::api::ApiKey;

use crate::event::Event;
use crate::kernel::{CLOCK_RATE_ERROR, Kernel, MICRO, MS, SECOND, Sim, Stream, TaskId};
use crate::random::Random;

/// The network address of all clients. A node's address is its index.
pub const CLIENTS: usize = usize::MAX;

/// The super user as which nodes connect to each other, in a run with an authorizer.
pub const NODE_USER: &str = "node";
/// The super user of operators.
pub const ADMIN_USER: &str = "admin";
/// The user of ordinary clients, which has only the rights that ACLs grant.
pub const WORKLOAD_USER: &str = "workload";

/// Id of a connection.
pub type LinkId = u64;

/// A request in flight.
#[derive(Clone)]
pub struct Frame {
    /// The request's API.
    pub api: ApiKey,
    /// The request frame without its length prefix.
    pub bytes: Vec<u8>,
    /// Whether it must be dropped once its client has disconnected, because the protocol cannot detect it as
    /// stale.
    pub must_be_timely: bool,
}

/// The reason why a request got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// The request timed out.
    TimedOut,
    /// The connection was closed.
    Disconnected,
}

/// Shared cell that receives a response.
#[derive(Default)]
pub struct Slot {
    response: Option<Result<Vec<u8>, RequestError>>,
    waiter: Option<TaskId>,
}

/// The initiator of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A client.
    Client,
    /// A broker process.
    Node {
        /// Index of the node.
        machine: usize,
        /// Incarnation of its process.
        incarnation: u64,
    },
}

/// One of a node's listeners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerId {
    /// The listener for clients and other brokers.
    Clients,
    /// The controller listener.
    Controller,
}

impl ListenerId {
    /// Returns the listener's port.
    #[must_use]
    pub const fn port(self) -> u16 {
        match self {
            Self::Clients => 9092,
            Self::Controller => 9093,
        }
    }

    /// Returns the listener's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Clients => "PLAINTEXT",
            Self::Controller => "CONTROLLER",
        }
    }
}

/// One connection.
pub struct Link {
    /// The initiator.
    pub caller: Caller,
    /// The user as which the initiator has authenticated.
    pub user: Arc<str>,
    /// The node at the other end.
    pub machine: usize,
    /// The listener that it connects to.
    pub listener_id: ListenerId,
    /// Incarnation of the process that accepted it, and its connection id there.
    pub server: Option<(u64, ConnectionId)>,
    /// Whether the machine refused the connection because no process was listening.
    pub is_refused: bool,
    /// Draws the latencies.
    random: Random,
    slots: BTreeMap<i32, Rc<RefCell<Slot>>>,
    is_open: bool,
    /// Whether all further requests are dropped.
    drops_requests: bool,
    /// Arrival times of the last request and of the last response.
    request_at: u64,
    response_at: u64,
    /// Times until which traffic to the node, and from it, is held back. Nothing overtakes earlier traffic.
    held: [u64; 2],
}

/// The latency and reliability of the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NetworkConditions {
    /// Latency below one millisecond.
    #[default]
    Normal,
    /// Latency of up to 300 milliseconds.
    Slow,
    /// Mostly low latency, but some messages take many seconds and some requests are duplicated.
    Unreliable,
}

impl NetworkConditions {
    /// Draws the latency of one message.
    const fn delay(self, random: &mut Random) -> u64 {
        match self {
            Self::Normal => random.range(50 * MICRO, MS),
            Self::Slow => random.range(MS, 300 * MS),
            Self::Unreliable if random.chance(20) => random.range(SECOND, 40 * SECOND),
            Self::Unreliable => random.range(50 * MICRO, 20 * MS),
        }
    }
}

/// All connections.
pub struct Network {
    /// The nodes that clients bootstrap from and that are assigned replicas.
    pub members: Vec<usize>,
    links: BTreeMap<LinkId, Link>,
    next: LinkId,
    /// End time of each network partition, keyed by source and destination.
    partitions: BTreeMap<(usize, usize), u64>,
    /// The current conditions.
    pub conditions: NetworkConditions,
    /// Earliest arrival of a broker's write to `__remote_log_metadata` while it has tiered storage disabled.
    pub deletions_arrive_at: u64,
    /// Time by which every request sent by clients so far has arrived, including those that timed out.
    pub all_arrived_at: u64,
    /// Number of requests that arrived after their client had disconnected.
    pub late: u64,
    /// Number of requests that arrived twice.
    pub repeated: u64,
}

impl Network {
    /// Creates a network of `nodes` nodes without connections.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        Self {
            members: (0..nodes).collect(),
            links: BTreeMap::new(),
            next: 0,
            partitions: BTreeMap::new(),
            conditions: NetworkConditions::Normal,
            deletions_arrive_at: 0,
            all_arrived_at: 0,
            late: 0,
            repeated: 0,
        }
    }

    /// Blocks traffic from `from` to `to` until virtual time `until`.
    pub fn partition(&mut self, from: usize, to: usize, until: u64) {
        self.partitions.insert((from, to), until);
    }

    /// Makes the following requests of a connection arrive no earlier than [`Self::deletions_arrive_at`].
    pub fn delay_deletions(&mut self, id: LinkId) {
        if let Some(link) = self.links.get_mut(&id) {
            link.request_at = link.request_at.max(self.deletions_arrive_at);
        }
    }

    /// Ends all network partitions.
    pub fn heal(&mut self) {
        self.partitions.clear();
    }

    /// Returns a connection, unless it has been removed.
    pub fn link(&mut self, id: LinkId) -> Option<&mut Link> {
        self.links.get_mut(&id)
    }

    /// Returns the ids of all open connections.
    #[must_use]
    pub fn open(&self) -> Vec<LinkId> {
        self.links.iter().filter(|(_, link)| link.is_open).map(|(id, _)| *id).collect()
    }

    /// Returns the connections that one incarnation of a node has accepted.
    #[must_use]
    pub fn accepted_by(&self, machine: usize, incarnation: u64) -> Vec<LinkId> {
        let is_accepted =
            |link: &Link| link.machine == machine && link.server.is_some_and(|(of, _)| of == incarnation);
        self.links.iter().filter(|(_, link)| is_accepted(link)).map(|(id, _)| *id).collect()
    }

    /// Returns the open connections that `caller` has initiated.
    #[must_use]
    pub fn from_caller(&self, caller: Caller) -> Vec<LinkId> {
        let is_initiated = |link: &Link| link.is_open && link.caller == caller;
        self.links.iter().filter(|(_, link)| is_initiated(link)).map(|(id, _)| *id).collect()
    }
}

impl Kernel {
    /// Returns the number of nodes, not counting the extra node during a replacement.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.network.borrow().members.len()
    }

    /// Returns the virtual time after which a timeout expires on the fastest clock that a node may have.
    #[must_use]
    pub fn on_fastest_clock(&self, timeout: u64) -> u64 {
        if self.nodes() > 1 { timeout * 1000 / (1000 + CLOCK_RATE_ERROR) } else { timeout }
    }

    /// Returns the nodes that clients bootstrap from and that are assigned replicas.
    #[must_use]
    pub fn members(&self) -> Vec<usize> {
        self.network.borrow().members.clone()
    }

    /// Opens a client connection to a node. A failure to connect shows only at the first request.
    pub fn connect(&self, machine: usize, user: Arc<str>) -> LinkId {
        self.connect_from(Caller::Client, user, machine, ListenerId::Clients)
    }

    /// Opens a connection to a listener of a node.
    pub fn connect_from(
        &self,
        caller: Caller,
        user: Arc<str>,
        machine: usize,
        listener_id: ListenerId,
    ) -> LinkId {
        let random = match caller {
            Caller::Client => self.random(Random::split),
            Caller::Node { machine: from, .. } => self.draw(Stream::Links(from, machine), Random::split),
        };

        let mut network = self.network.borrow_mut();
        let id = network.next;
        network.next += 1;
        let link = Link {
            caller,
            user,
            machine,
            listener_id,
            server: None,
            is_refused: false,
            random,
            slots: BTreeMap::new(),
            is_open: true,
            drops_requests: false,
            request_at: 0,
            response_at: 0,
            held: [0; 2],
        };
        network.links.insert(id, link);
        id
    }

    /// Returns the time until which an arriving event is held back, if it is: TCP retransmits until it gets
    /// through. `until` is the time at which the receiver accepts traffic again, if known.
    #[must_use]
    pub fn held_until(&self, event: &Event, until: u64) -> Option<u64> {
        let mut network = self.network.borrow_mut();
        let (id, is_for_node) = match event {
            Event::Request { link, .. } | Event::HangUp(link) => (link, true),
            Event::Response { link, .. } | Event::Reset(link) => (link, false),
            _ => return None,
        };

        let Network { links, partitions, .. } = &mut *network;
        let link = links.get_mut(id)?;
        let caller = match link.caller {
            Caller::Client => CLIENTS,
            Caller::Node { machine, .. } => machine,
        };
        let direction = if is_for_node { (caller, link.machine) } else { (link.machine, caller) };

        // The hold of a direction never moves back, so that nothing overtakes an event that is already held.
        let held = &mut link.held[usize::from(!is_for_node)];
        *held = until.max(*held).max(partitions.get(&direction).copied().unwrap_or(0));
        Some(*held).filter(|until| *until > self.now())
    }

    /// Returns the initiator of an open connection.
    #[must_use]
    pub fn caller(&self, id: LinkId) -> Option<Caller> {
        self.network.borrow().links.get(&id).filter(|link| link.is_open).map(|link| link.caller)
    }

    /// Returns `true` if the initiator can still send on the connection.
    #[must_use]
    pub fn is_open(&self, id: LinkId) -> bool {
        self.network.borrow().links.get(&id).is_some_and(|link| link.is_open)
    }

    /// Sends a request. The returned future resolves to the response with this correlation id.
    pub fn send(self: &Rc<Self>, id: LinkId, correlation_id: i32, frame: Frame, timeout: u64) -> Pending {
        let slot = Rc::new(RefCell::new(Slot::default()));

        // Only a request that may arrive at any time can be duplicated.
        let is_unreliable = self.network.borrow().conditions == NetworkConditions::Unreliable;
        let copy = if is_unreliable && !frame.must_be_timely { Some(frame.clone()) } else { None };

        match self.post(id, frame) {
            Some(machine) => {
                if let Some(link) = self.network.borrow_mut().link(id) {
                    link.slots.insert(correlation_id, Rc::clone(&slot));
                }
                if let Some(frame) = copy
                    && self.chance(10)
                {
                    self.send_duplicate(id, machine, frame);
                }
            }
            None => slot.borrow_mut().response = Some(Err(RequestError::Disconnected)),
        }

        Pending { sim: Rc::clone(self), slot, deadline: self.now() + timeout, is_armed: false }
    }

    /// Delivers a copy of a request of the connection `id` later, on a connection of its own, as a proxy
    /// between the two ends might. The client gets no response to it.
    fn send_duplicate(&self, id: LinkId, machine: usize, frame: Frame) {
        let user = Arc::clone(&self.network.borrow().links[&id].user);
        let duplicate = self.connect(machine, user);
        let delay = self.range(MS, 30 * SECOND);

        let mut network = self.network.borrow_mut();
        network.repeated += 1;
        if let Some(link) = network.link(duplicate) {
            link.request_at = self.now() + delay;
        }
        network.all_arrived_at = network.all_arrived_at.max(self.now() + delay);
        drop(network);

        self.after(delay, Event::Request { link: duplicate, frame });
        self.close(duplicate);
    }

    /// Schedules the arrival of a request. Returns the destination node, or `None` if the connection is
    /// closed.
    pub fn post(&self, id: LinkId, frame: Frame) -> Option<usize> {
        let now = self.now();

        let mut network = self.network.borrow_mut();
        let conditions = network.conditions;
        let link = network.links.get_mut(&id).filter(|link| link.is_open)?;
        let delay = conditions.delay(&mut link.random);

        // A request never overtakes an earlier one of its connection.
        link.request_at = link.request_at.max(now + delay);
        let delay = link.request_at - now;
        let machine = link.machine;

        if link.caller == Caller::Client {
            network.all_arrived_at = network.all_arrived_at.max(now + delay);
        }

        drop(network);
        self.after(delay, Event::Request { link: id, frame });
        Some(machine)
    }

    /// Handles the arrival of a request. Returns the destination node, or `None` if the request is dropped.
    pub fn arrived(&self, id: LinkId, frame: &Frame) -> Option<usize> {
        let mut network = self.network.borrow_mut();
        let link = network.links.get_mut(&id)?;

        // TCP leaves no gaps, so once one request is dropped, all later ones of the connection are too.
        if !link.is_open && frame.must_be_timely {
            link.drops_requests = true;
        }
        if link.drops_requests {
            return None;
        }

        let machine = link.machine;
        let is_late = !link.is_open;
        network.late += u64::from(is_late);
        Some(machine)
    }

    /// Sends a response.
    pub fn respond(&self, id: LinkId, bytes: Vec<u8>) {
        let now = self.now();
        let mut network = self.network.borrow_mut();
        let conditions = network.conditions;
        let Some(link) = network.links.get_mut(&id).filter(|link| link.is_open) else { return };
        let delay = conditions.delay(&mut link.random);

        link.response_at = link.response_at.max(now + delay);
        let delay = link.response_at - now;
        drop(network);
        self.after(delay, Event::Response { link: id, bytes });
    }

    /// Delivers a response to the client task that waits for it.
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

    /// Closes a connection on the initiator's side, after a local close or a reset. Pending requests fail.
    pub fn close(&self, id: LinkId) {
        let mut network = self.network.borrow_mut();
        let Some(link) = network.links.get_mut(&id).filter(|link| link.is_open) else { return };
        link.is_open = false;
        let slots = std::mem::take(&mut link.slots);

        // The close arrives after all requests in flight.
        let delay = link.request_at.saturating_sub(self.now()) + MICRO;
        drop(network);
        self.after(delay, Event::HangUp(id));

        for slot in slots.values() {
            self.fill(slot, Err(RequestError::Disconnected));
        }
    }

    /// Closes a connection whose initiator has lost power. The other end notices much later.
    pub fn abandon(&self, id: LinkId) {
        if let Some(link) = self.network.borrow_mut().links.get_mut(&id) {
            link.is_open = false;
        }
        self.after(30 * SECOND, Event::HangUp(id));
    }

    /// Removes a connection that the node has closed or seen closed.
    pub fn forget(&self, id: LinkId) -> Option<Link> {
        self.network.borrow_mut().links.remove(&id)
    }

    fn fill(&self, slot: &RefCell<Slot>, response: Result<Vec<u8>, RequestError>) {
        let mut slot = slot.borrow_mut();
        slot.response = Some(response);
        if let Some(waiter) = slot.waiter.take() {
            self.wake(waiter);
        }
    }
}

/// Future of a response frame. Dropping it discards the response.
pub struct Pending {
    sim: Sim,
    slot: Rc<RefCell<Slot>>,
    deadline: u64,
    is_armed: bool,
}

impl Future for Pending {
    type Output = Result<Vec<u8>, RequestError>;

    fn poll(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Self::Output> {
        let task = self.sim.current_task();
        let mut slot = self.slot.borrow_mut();
        if let Some(response) = slot.response.take() {
            return Poll::Ready(response);
        }
        if self.sim.now() >= self.deadline {
            return Poll::Ready(Err(RequestError::TimedOut));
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
