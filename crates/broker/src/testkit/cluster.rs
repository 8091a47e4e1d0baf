//! A single-threaded cluster, with a queue as the network. Time advances only when a test advances it.
//!
//! A machine runs shards ([`BrokerHost`]), a control plane ([`NodeHost`]), or both:
//!
//! | constructor | shards | control plane | for tests of |
//! |---|---|---|---|
//! | [`Cluster::new`] | real | one scripted controller | replication and coordinators |
//! | [`Cluster::of_nodes`] | none | real, with a quorum | elections and registration |
//! | [`Cluster::single_node`] | real | real | requests that pass through both |
//!
//! A listener's port modulo 1,000 is the id of its machine. Unlike the simulator, the cluster injects no
//! fault by itself.

mod brokers;
mod nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_metadata::testkit::Scenario;
use ottla_protocol::api::ApiKey;
use ottla_protocol::time::{Monotonic, Now};
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};
use ottla_storage::remote::simulated::SimulatedStore;

pub use self::brokers::Ticket;
use super::node::NodeHost;
use super::wire::PeerCall;
use super::{BrokerHost, advanced};
use crate::node::{NodeInput, NodeSetup};
use crate::peer::{PeerChannel, PeerError, PeerRequest, PeerResponse};
use crate::request::{ConnectionId, RequestId, ShardId};
use crate::shard::ShardInput;
use crate::shard::job::Job;

/// Timeout of [`Cluster::run_until`].
const TIMEOUT: Duration = Duration::from_secs(40);

/// The sender of a request to another machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sender {
    machine: i32,
    /// The shard, or `None` for the control plane.
    shard: Option<ShardId>,
}

enum Event {
    Request(Sender, PeerRequest),
    Response(Sender, PeerResponse),
    NodeInput(i32, NodeInput),
}

/// The machines and the network. The scripted controller is machine 0.
pub struct Cluster {
    /// The time of all machines.
    pub now: Now,
    /// The error of each machine's wall clock, in milliseconds.
    pub wall_errors: BTreeMap<i32, i64>,
    /// The shards of each machine, also while they are down.
    pub brokers: BTreeMap<i32, BrokerHost>,
    /// The running control planes.
    pub nodes: BTreeMap<i32, NodeHost>,
    /// The disks of the control planes.
    pub disks: BTreeMap<i32, SimulatedDisk>,
    /// The configuration with which [`Self::boot`] starts a control plane.
    pub setup: fn(i32) -> NodeSetup,
    controller: Option<Scenario>,
    /// Scheduled events, ordered by time.
    events: BTreeMap<(Monotonic, u64), Event>,
    sequence: u64,
    /// Network latency of one message.
    latency: Duration,
    /// Duration of one disk job of a control plane.
    disk_time: Duration,
    /// Time that a machine without shards pretends to need to open its logs.
    pub log_open_time: Duration,
    /// In-flight requests between machines, by receiver.
    in_flight: BTreeMap<(i32, RequestId), (Sender, PeerCall)>,
    /// The receiver's connection for each sender, shard, channel and receiver.
    channels: BTreeMap<(i32, ShardId, PeerChannel, i32), ConnectionId>,
    /// Pairs of nodes that cannot reach each other, the lower id first.
    partitioned: BTreeSet<(i32, i32)>,
    /// Machines that accept requests from others but never respond.
    unresponsive: BTreeSet<i32>,
    /// Response frames that clients have not taken, by machine; `None` if the connection was closed instead.
    pub responses: BTreeMap<(i32, RequestId), Option<Vec<u8>>>,
    /// While set, [`Self::send`] does not run the cluster, so that client requests arrive in one round.
    pub batches_requests: bool,
    /// While set, AssignReplicasToDirs requests do not reach the controller.
    pub loses_assignments: bool,
    /// While set, an ApiVersions request has no effect on the long poll before it, as with Kafka's leaders.
    pub ignores_interrupts: bool,
    /// The level of `ottla.version` with which brokers register. Without one, they look like Apache Kafka.
    pub ottla_version: Option<i16>,
    /// The jobs that [`Self::hold_log_jobs`] has kept from running.
    pub held_log_jobs: Vec<(ShardId, Job)>,
    /// The object store of brokers with `ottla.remote.storage.url`.
    pub store: SimulatedStore,
    /// While set, jobs that read records from the store hang, until [`Self::release_remote_reads`].
    pub holds_remote_reads: bool,
    /// Those jobs, with their brokers.
    pub held_remote_reads: Vec<(i32, (ShardId, Job))>,
    /// The flushes that wait for [`Self::release_flushes`], with their brokers; `None` while flushes run.
    pub held_flushes: Option<Vec<(i32, (ShardId, Job))>>,
    /// Number of requests between brokers, by API.
    pub delivered: BTreeMap<ApiKey, usize>,
    /// The connection of the last client's request to each broker.
    pub client_connections: BTreeMap<i32, ConnectionId>,
    /// Timeout of the latest request between brokers, by API.
    pub timeouts: BTreeMap<ApiKey, Duration>,
    /// Number of broker starts, which makes incarnation ids unique.
    start_count: u128,
}

impl Cluster {
    fn empty(now: Now) -> Self {
        Self {
            now,
            wall_errors: BTreeMap::new(),
            brokers: BTreeMap::new(),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            setup: |_| panic!("the cluster cannot boot control planes"),
            controller: None,
            events: BTreeMap::new(),
            sequence: 0,
            latency: Duration::ZERO,
            disk_time: Duration::ZERO,
            log_open_time: Duration::ZERO,
            in_flight: BTreeMap::new(),
            channels: BTreeMap::new(),
            partitioned: BTreeSet::new(),
            unresponsive: BTreeSet::new(),
            responses: BTreeMap::new(),
            batches_requests: false,
            loses_assignments: false,
            ignores_interrupts: false,
            ottla_version: None,
            held_log_jobs: Vec::new(),
            store: SimulatedStore::new(0),
            holds_remote_reads: false,
            held_remote_reads: Vec::new(),
            held_flushes: None,
            delivered: BTreeMap::new(),
            client_connections: BTreeMap::new(),
            timeouts: BTreeMap::new(),
            start_count: 0,
        }
    }

    /// Kills a machine's process, which keeps all written data. With `crash_mode` the machine also loses
    /// power.
    pub fn kill(&mut self, id: i32, crash_mode: Option<CrashMode>) {
        match self.brokers.get_mut(&id) {
            Some(broker) => broker.kill(),
            None => assert!(self.nodes.contains_key(&id), "machine {id} is not running"),
        }
        self.nodes.remove(&id);
        self.events.retain(|_, event| match event {
            Event::NodeInput(to, _) | Event::Response(Sender { machine: to, shard: None }, _) => *to != id,
            Event::Request(..) | Event::Response(..) => true,
        });
        if let Some(crash_mode) = crash_mode {
            self.disk(id).crash(crash_mode);
        }
        // The senders of its pending requests see their connections close.
        let ended = self.in_flight.extract_if(.., |(to, _), (from, _)| *to == id || from.machine == id);
        for ((to, _), (from, call)) in ended.collect::<Vec<_>>() {
            if to == id {
                self.reply(from, call.complete(Err(PeerError::Disconnected)));
            }
        }
        let closed = self.channels.extract_if(.., |(from, _, _, to), _| *from == id || *to == id);
        for ((.., to), connection) in closed.collect::<Vec<_>>() {
            self.broker(to).disconnect(connection);
        }
        self.run_until_idle();
    }

    /// Returns the disk of a machine's shards, or else that of its control plane.
    pub fn disk(&self, id: i32) -> &SimulatedDisk {
        self.brokers.get(&id).map_or_else(|| &self.disks[&id], |broker| &broker.disk)
    }

    /// Partitions the network between two nodes.
    pub fn partition(&mut self, one: i32, other: i32) {
        self.partitioned.insert((one.min(other), one.max(other)));
    }

    /// Ends one network partition.
    pub fn reconnect(&mut self, one: i32, other: i32) {
        self.partitioned.remove(&(one.min(other), one.max(other)));
    }

    /// Pauses a machine as the others see it: their requests to it time out, and its own are lost.
    pub fn pause(&mut self, id: i32) {
        self.unresponsive.insert(id);
    }

    fn is_partitioned(&self, one: i32, other: i32) -> bool {
        self.partitioned.contains(&(one.min(other), one.max(other)))
    }

    /// Returns the requests that a machine has sent, and that have not arrived yet.
    pub fn requests_from(&self, id: i32) -> impl Iterator<Item = &PeerRequest> {
        self.events.values().filter_map(move |event| match event {
            Event::Request(from, request) if from.machine == id => Some(request),
            _ => None,
        })
    }

    /// Advances the clock, and runs the cluster at every deadline.
    pub fn advance(&mut self, duration: Duration) {
        let until = self.now.mono + duration;
        for _ in 0..1_000_000 {
            self.run_until_idle();
            let next = self.next_tick().min(self.next_event());
            self.set_time(next.min(until));
            if next > until {
                return;
            }
            self.tick();
        }
        panic!("a machine spins on an expired deadline");
    }

    /// Runs one event or tick at a time until `done` returns `true`, and returns the elapsed time.
    ///
    /// Panics with `condition` after 40 simulated seconds.
    pub fn run_until(&mut self, condition: &str, done: impl Fn(&Self) -> bool) -> Duration {
        let start = self.now.mono;
        while !done(self) {
            if self.perform_effects() {
                continue;
            }
            let is_event_first = self.next_event() <= self.next_tick();
            let at = self.next_event().min(self.next_tick());
            assert!(at < start + TIMEOUT, "timed out waiting until {condition}:{}", self.describe_nodes());
            self.set_time(at);
            if is_event_first { self.run_event() } else { self.tick() }
        }
        self.now.mono.since(start)
    }

    /// Performs effects and runs the events that are due, until none is left. The clock does not advance.
    fn run_until_idle(&mut self) {
        for _ in 0..1_000_000 {
            if self.perform_effects() {
                continue;
            }
            if self.next_event() > self.now.mono {
                return;
            }
            self.run_event();
        }
        panic!("the cluster never becomes idle");
    }

    fn next_event(&self) -> Monotonic {
        self.events.first_key_value().map_or(Monotonic::NEVER, |((at, _), _)| *at)
    }

    fn next_tick(&self) -> Monotonic {
        let nodes = self.nodes.values().map(|host| host.node.poll_deadline());
        self.brokers.values().map(BrokerHost::poll_deadline).chain(nodes).min().unwrap_or(Monotonic::NEVER)
    }

    /// Advances the clock while no machine runs.
    pub fn pause_all_for(&mut self, duration: Duration) {
        self.set_time(self.now.mono + duration);
    }

    fn set_time(&mut self, at: Monotonic) {
        // Steps of less than a millisecond must add up on the wall clock too.
        let mono = at.max(self.now.mono);
        let elapsed = Duration::from_millis(mono.0 / 1_000_000 - self.now.mono.0 / 1_000_000);
        let now = Now { mono, ..advanced(self.now, elapsed) };
        self.now = now;
        for (id, broker) in &mut self.brokers {
            broker.now = now;
            broker.now.wall.0 += self.wall_errors.get(id).unwrap_or(&0);
        }
    }

    /// Returns the time as a machine reads it.
    fn now_of(&self, id: i32) -> Now {
        let mut now = self.now;
        now.wall.0 += self.wall_errors.get(&id).unwrap_or(&0);
        now
    }

    /// Ticks the shards whose deadlines have expired, and the control plane with the earliest such deadline.
    fn tick(&mut self) {
        self.brokers.values_mut().for_each(BrokerHost::tick_expired);
        let earliest = self.nodes.iter().map(|(id, host)| (host.node.poll_deadline(), *id)).min();
        if let Some((_, id)) = earliest.filter(|(deadline, _)| *deadline <= self.now.mono) {
            self.handle(id, NodeInput::Tick);
        }
    }

    fn schedule(&mut self, delay: Duration, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now.mono + delay, self.sequence), event);
    }

    fn run_event(&mut self) {
        match self.events.pop_first().expect("an event is scheduled").1 {
            Event::Request(from, request) => self.deliver(from, &request),
            Event::Response(Sender { machine, shard: Some(shard) }, response) => {
                self.broker(machine).handle_in_round(shard, ShardInput::PeerResponse(response));
            }
            Event::Response(Sender { machine, shard: None }, response) => {
                self.handle(machine, NodeInput::PeerResponse(response));
            }
            Event::NodeInput(id, input) => self.handle(id, input),
        }
    }

    /// Delivers a shard's request to the shards of another machine, and a control plane's to another one.
    fn deliver(&mut self, from: Sender, request: &PeerRequest) {
        let to = i32::from(request.to.port % 1000);
        let failed = |error| PeerResponse::to(request, Err(error));
        if self.unresponsive.contains(&from.machine) || self.unresponsive.contains(&to) {
            return self.schedule(request.timeout, Event::Response(from, failed(PeerError::TimedOut)));
        }
        if self.is_partitioned(from.machine, to) {
            return self.reply(from, failed(PeerError::Unreachable));
        }
        match from.shard {
            Some(shard) if self.brokers.get(&to).is_some_and(|broker| !broker.is_down()) => {
                self.deliver_to_shards(from, shard, to, request);
            }
            Some(_) => self.reply(from, failed(PeerError::Unreachable)),
            None if self.nodes.contains_key(&to) => self.deliver_to_node(from, to, request),
            None => self.reply(from, failed(PeerError::Refused)),
        }
    }

    fn reply(&mut self, to: Sender, response: PeerResponse) {
        self.schedule(self.latency, Event::Response(to, response));
    }

    /// Passes a response of the machine `id` to the machine that has sent the request, or keeps it for a
    /// client.
    fn on_response(&mut self, id: i32, request: RequestId, frame: Option<Vec<u8>>) {
        match self.in_flight.remove(&(id, request)) {
            Some((to, call)) => {
                self.reply(to, call.complete(frame.as_deref().ok_or(PeerError::Disconnected)))
            }
            None => _ = self.responses.insert((id, request), frame),
        }
    }
}
