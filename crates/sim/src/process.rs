//! One incarnation of a broker process: the control plane and the shards, each on a simulated thread.
//!
//! It does in virtual time what the server does with real threads, sockets and clocks.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

use ottla_broker::node::{BrokerStart, Node, NodeEffect, NodeInput};
use ottla_broker::peer::{PeerChannel, PeerError, PeerRequest};
use ottla_broker::request::connection::ConnectionState;
use ottla_broker::request::ordering::RequestClass;
use ottla_broker::request::response::{Dispatch, ResponseSink};
use ottla_broker::request::{ConnectionId, RequestId, ShardId};
use ottla_broker::security::Principal;
use ottla_broker::shard::{ReplicaStatus, Shard, ShardEffect, ShardInput, owner_of};
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::mirror::{MirrorPosition, MirrorRequest};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};
use ottla_storage::leader_epochs::EpochEntry;

use crate::event::{Event, Work};
use crate::kernel::{MICRO, Sim, Stream};
use crate::machine::ShardFactory;
use crate::network::{Frame, LinkId, ListenerId};
use crate::peers::Peers;
use crate::workload::ARCHIVE;

/// Maximum number of messages that a thread handles before it performs the effects.
const MESSAGES_PER_RUN_MAX: usize = 64;
/// Number of timer wakeups within one second at which a thread counts as spinning.
const TICKS_MAX: u32 = 20_000;

/// A message in a thread's inbox.
pub enum Message {
    /// An input of the control plane.
    Node(NodeInput),
    /// An input of a shard.
    Shard(ShardInput),
    /// A client's request.
    Request(ConnectionId, Frame),
    /// A response was sent, so the next queued request of the connection may be able to start.
    Resume(ConnectionId),
    /// A client has closed its connection.
    ClientClosed(ConnectionId),
    /// An operation of a mirror's fetcher.
    Mirror(Box<MirrorCall>),
}

/// A call of a mirror's fetcher to a shard of its node.
pub struct MirrorCall {
    /// The operation, which names the partition and so the shard.
    pub request: MirrorRequest,
    /// The receiver of the result. It is never called if the call is dropped.
    pub reply: Box<dyn FnOnce(Result<MirrorPosition, ErrorCode>)>,
}

/// The exit reason of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// It completed a controlled shutdown.
    Stopped,
    /// It exited with a fatal error.
    Failed(String),
    /// Power was lost just as it sent a response.
    PowerLoss,
}

#[derive(Default)]
struct Thread {
    inbox: VecDeque<Message>,
    /// Time of its next scheduled run, if any.
    scheduled_at: Option<u64>,
    /// Number of timer wakeups in the second since `ticked_at`.
    ticks: u32,
    ticked_at: u64,
}

/// The server side of a connection. Responses are sent in request order.
struct Connection {
    link: LinkId,
    state: ConnectionState,
    next_request: u64,
    next_response: u64,
    /// API and class of each request in flight, in order.
    in_flight: VecDeque<(ApiKey, RequestClass)>,
    /// Requests that wait for earlier ones to complete. They are lost if the connection ends.
    queued: VecDeque<Frame>,
    /// Responses that wait for earlier ones; `None` for a request without a response.
    ready: BTreeMap<u64, Option<Vec<u8>>>,
}

/// A running broker.
pub struct Process {
    machine: usize,
    incarnation: u64,
    started_at: u64,
    /// The rate of its monotonic clock, in thousandths of the true one.
    pub clock_rate: u64,
    node: Node,
    /// The data shards, once started. In cluster mode one more shard serves the controller listener.
    shards: Vec<Option<Shard>>,
    factory: ShardFactory,
    threads: Vec<Thread>,
    peers: Peers,
    connections: BTreeMap<ConnectionId, Connection>,
    /// Number of connections accepted so far, from which their ids and shards are derived.
    opened: u64,
    /// Whether it accepts client connections.
    pub is_ready: bool,
    /// Whether a controlled shutdown has begun.
    pub is_stopping: bool,
    shards_stopped: usize,
    /// The time since which a pause has kept its threads from running.
    pub paused_at: Option<u64>,
    /// If set, power is lost at the moment the next response of this API is sent.
    pub power_loss_after: Option<ApiKey>,
    /// The exit reason, once the process has ended.
    pub exit: Option<Exit>,
}

impl Process {
    /// Creates a booted process. A single node starts with all shards; in cluster mode only the last one
    /// exists yet.
    pub fn new(
        machine: usize,
        incarnation: u64,
        started_at: u64,
        node: Node,
        factory: ShardFactory,
        shards: Vec<Option<Shard>>,
    ) -> Self {
        let threads = (0..=shards.len()).map(|_| Thread::default()).collect();
        Self {
            machine,
            incarnation,
            started_at,
            clock_rate: 1000,
            node,
            shards,
            factory,
            threads,
            peers: Peers::new(machine, incarnation),
            connections: BTreeMap::new(),
            opened: 0,
            is_ready: false,
            is_stopping: false,
            shards_stopped: 0,
            paused_at: None,
            power_loss_after: None,
            exit: None,
        }
    }

    /// Returns `true` if a dedicated shard serves the controller listener.
    fn is_cluster_mode(&self) -> bool {
        self.shards.len() > usize::from(self.factory.shard_count)
    }

    /// Returns `true` if the listener accepts connections.
    #[must_use]
    pub fn listens(&self, listener_id: ListenerId) -> bool {
        let is_open = match listener_id {
            ListenerId::Controller if self.is_cluster_mode() => true,
            _ => self.is_ready,
        };
        is_open && self.exit.is_none() && (self.is_cluster_mode() || !self.is_stopping)
    }

    /// Returns the metadata image that this node has published.
    #[must_use]
    pub fn image(&self) -> &Arc<MetadataImage> {
        self.node.image()
    }

    /// Returns the image with all decisions so far, if this node is the active controller.
    #[must_use]
    pub fn decided_image(&self) -> Option<&MetadataImage> {
        self.node.decided_image()
    }

    /// Returns the epoch in which this node leads the metadata quorum, if it does.
    #[must_use]
    pub fn quorum_leader_epoch(&self) -> Option<LeaderEpoch> {
        self.node.quorum_leader_epoch()
    }

    /// Returns the status of each local replica.
    pub fn replica_statuses(&self) -> impl Iterator<Item = ReplicaStatus> + '_ {
        self.shards.iter().flatten().flat_map(Shard::replica_statuses)
    }

    /// Returns the offset of the last metadata record that the node and all its shards have applied.
    pub fn applied_offset(&self) -> Offset {
        let published = self.image().provenance.last_contained_offset;
        self.shards.iter().flatten().map(Shard::metadata_offset).fold(published, Offset::min)
    }

    /// Returns the leader epochs of a replica, if its log is open.
    pub fn leader_epochs(&self, id: PartitionId) -> Option<&[EpochEntry]> {
        self.shards.iter().flatten().find_map(|shard| shard.leader_epochs(id))
    }

    /// Returns the offsets of every range that the process reports as corrupt.
    pub fn corrupt_offsets(&self) -> impl Iterator<Item = (PartitionId, Range<Offset>)> + '_ {
        self.shards.iter().flatten().flat_map(Shard::corrupt_offsets)
    }

    /// Returns the image on which a thread's shard relies under the broker's lease, if it has one.
    pub fn leased_image(&self, thread: usize, now: Now) -> Option<&Arc<MetadataImage>> {
        self.shards.get(thread.checked_sub(1)?)?.as_ref()?.leased_image(now)
    }

    /// Returns the incarnation number of this process.
    pub const fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Returns the timestamp that the process stores while its wall clock shows `wall`.
    pub fn stored_time(&self, sim_now: u64, wall: Timestamp) -> Timestamp {
        self.node.shared_clock().for_timestamps(self.clock(sim_now, wall)).wall
    }

    /// Returns the clocks as the process reads them.
    pub const fn clock(&self, sim_now: u64, wall: Timestamp) -> Now {
        Now { wall, mono: Monotonic((sim_now - self.started_at) * self.clock_rate / 1000) }
    }

    /// Schedules the first run of every thread.
    pub fn start(&mut self, sim: &Sim) {
        for thread in 0..self.threads.len() {
            self.schedule(sim, thread, sim.now() + MICRO);
        }
    }

    /// Adds a message to a thread's inbox and schedules the thread.
    pub fn send_message(&mut self, sim: &Sim, thread: usize, message: Message) {
        self.threads[thread].inbox.push_back(message);
        let delay = sim.draw(Stream::Process(self.machine), |random| random.range(MICRO, 60 * MICRO));
        self.schedule(sim, thread, sim.now() + delay);
    }

    /// Sends a call to the shard of its partition, or drops it if this node does not know the topic.
    pub fn send_mirror_call(&mut self, sim: &Sim, call: Box<MirrorCall>) {
        let id = call.request.partition;
        if let Some(topic) = self.image().topics.by_id(id.topic_id) {
            let shard = owner_of(&topic.name, id.partition, self.factory.shard_count);
            self.send_message(sim, usize::from(shard.0) + 1, Message::Mirror(call));
        }
    }

    /// Delivers a request, and accepts its connection first if it is new.
    pub fn accept(
        &mut self,
        sim: &Sim,
        (link, listener_id): (LinkId, ListenerId),
        known: Option<ConnectionId>,
        frame: Frame,
    ) -> ConnectionId {
        let id = known.unwrap_or_else(|| {
            let shard_count = self.factory.shard_count;
            let shard = match listener_id {
                ListenerId::Controller if self.is_cluster_mode() => ShardId(shard_count),
                _ => ShardId((self.opened % u64::from(shard_count)) as u16),
            };
            let id = ConnectionId::new(shard, self.opened);
            self.opened += 1;

            let peer = SocketAddr::from(([127, 0, 0, 1], 40_000));
            let user = sim.network.borrow_mut().link(link).map(|link| Arc::clone(&link.user));
            let principal = match user {
                Some(user) if sim.has_authorizer => Principal::User(user),
                _ => Principal::Anonymous,
            };

            let connection = Connection {
                link,
                state: ConnectionState::new(id, peer, listener_id.name().into()).with_principal(principal),
                next_request: 0,
                next_response: 0,
                in_flight: VecDeque::new(),
                queued: VecDeque::new(),
                ready: BTreeMap::new(),
            };
            self.connections.insert(id, connection);
            id
        });

        self.send_message(sim, usize::from(id.shard().0) + 1, Message::Request(id, frame));
        id
    }

    /// Handles a close by the client. Requests that it sent earlier are read first.
    pub fn on_client_closed(&mut self, sim: &Sim, id: ConnectionId) {
        self.send_message(sim, usize::from(id.shard().0) + 1, Message::ClientClosed(id));
    }

    /// Schedules a run of a thread for `at`, unless an earlier one is scheduled.
    fn schedule(&mut self, sim: &Sim, thread: usize, at: u64) {
        let scheduled_at = &mut self.threads[thread].scheduled_at;
        if scheduled_at.is_none_or(|scheduled_at| at < scheduled_at) {
            *scheduled_at = Some(at);
            let machine = self.machine;
            let incarnation = self.incarnation;
            sim.after(at.saturating_sub(sim.now()), Event::Thread { machine, incarnation, thread });
        }
    }

    /// Runs a thread, if it is due.
    pub fn run(&mut self, sim: &Sim, thread: usize, now: Now) {
        if self.exit.is_some()
            || self.threads[thread].scheduled_at.is_none_or(|scheduled_at| scheduled_at > sim.now())
        {
            return;
        }

        self.threads[thread].scheduled_at = None;
        if thread > 0 && self.shards[thread - 1].is_none() {
            // The shard has not started, so its messages stay in the inbox.
            return;
        }

        // A shard never waits for a sync (docs/design/durability.md#log-jobs).
        let _no_syncs = (thread > 0).then(|| self.factory.disk.forbid_syncs());
        for _ in 0..MESSAGES_PER_RUN_MAX {
            let Some(message) = self.threads[thread].inbox.pop_front() else { break };
            self.handle_message(sim, thread, message, now);
        }

        if self.deadline(thread) <= now.mono {
            self.count_tick(sim, thread);
            match thread {
                0 => self.node.handle(NodeInput::Tick, now),
                _ => self.shard(thread).handle(ShardInput::Tick, now),
            }
        }

        match thread {
            0 => self.perform_node(sim, now),
            _ => self.perform_shard(sim, thread, now),
        }

        // Schedule the next run: at once if messages remain, and at the thread's deadline.
        if !self.threads[thread].inbox.is_empty() {
            self.schedule(sim, thread, sim.now() + MICRO);
        }
        let deadline = self.deadline(thread);
        if deadline < Monotonic::NEVER {
            // Convert the deadline from the process's clock to virtual time, rounding up so that it is due
            // then.
            let at =
                self.started_at.saturating_add(deadline.0.saturating_mul(1000).div_ceil(self.clock_rate));
            self.schedule(sim, thread, at.max(sim.now() + 10 * MICRO));
        }
    }

    fn deadline(&self, thread: usize) -> Monotonic {
        match thread {
            0 => self.node.poll_deadline(),
            _ => self.shards[thread - 1].as_ref().map_or(Monotonic::NEVER, Shard::poll_deadline),
        }
    }

    fn shard(&mut self, thread: usize) -> &mut Shard {
        self.shards[thread - 1].as_mut().expect("a thread runs only after its shard has started")
    }

    /// Counts a timer wakeup of a thread, and panics if the thread spins.
    fn count_tick(&mut self, sim: &Sim, thread: usize) {
        let now = sim.now();
        let thread_state = &mut self.threads[thread];
        if now > thread_state.ticked_at + crate::kernel::SECOND {
            thread_state.ticked_at = now;
            thread_state.ticks = 0;
        }
        thread_state.ticks += 1;
        assert!(thread_state.ticks < TICKS_MAX, "thread {thread} is spinning: its deadline is always due");
    }

    fn handle_message(&mut self, sim: &Sim, thread: usize, message: Message, now: Now) {
        match message {
            Message::Node(input) => self.node.handle(input, now),
            Message::Shard(input) => self.shard(thread).handle(input, now),
            Message::Request(id, frame) => {
                if let Some(connection) = self.connections.get_mut(&id) {
                    connection.queued.push_back(frame);
                }
                self.start_requests(sim, thread, id, now);
            }
            Message::Resume(id) => self.start_requests(sim, thread, id, now),
            Message::ClientClosed(id) if self.connections.remove(&id).is_some() => {
                self.shard(thread).handle(ShardInput::ConnectionClosed(id), now);
            }
            Message::ClientClosed(_) => {}
            Message::Mirror(call) => (call.reply)(self.shard(thread).mirror(call.request, now)),
        }
    }

    /// Starts the queued requests of a connection, as far as they may overlap those in flight.
    fn start_requests(&mut self, sim: &Sim, thread: usize, id: ConnectionId, now: Now) {
        while let Some(Connection { queued, in_flight, .. }) = self.connections.get_mut(&id)
            && let Some(class) = queued.front().map(|frame| RequestClass::of(&frame.bytes))
            && in_flight.iter().all(|(_, earlier)| class.may_overlap(*earlier))
            && let Some(frame) = queued.pop_front()
        {
            in_flight.push_back((frame.api, class));
            self.request(sim, thread, id, &frame, now);
        }
    }

    fn request(&mut self, sim: &Sim, thread: usize, id: ConnectionId, frame: &Frame, now: Now) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let request = RequestId { connection: id, sequence: connection.next_request };
        connection.next_request += 1;

        let mut sink = ResponseSink::default();
        let shard = self.shards[thread - 1].as_mut().expect("a thread runs only after its shard has started");
        match shard.request(&mut connection.state, request, &frame.bytes, &mut sink, now) {
            Dispatch::Done => self.respond(sim, request, Some(&sink)),
            Dispatch::NoResponse => self.respond(sim, request, None),
            Dispatch::Deferred => {}
            Dispatch::Close => self.close(sim, id),
        }
    }

    /// Completes a request, with the response in `sink` if it has one, and sends the responses that are next
    /// in order.
    fn respond(&mut self, sim: &Sim, request: RequestId, sink: Option<&ResponseSink>) {
        let Some(connection) = self.connections.get_mut(&request.connection) else { return };

        // If a file region of the response cannot be read, the connection is closed.
        let response = match sink.filter(|sink| !sink.is_empty()).map(assemble) {
            Some(None) => return self.close(sim, request.connection),
            response => response.flatten(),
        };

        let is_first = connection.ready.insert(request.sequence, response).is_none();
        assert!(is_first, "{request:?} got two responses");
        assert!(request.sequence >= connection.next_response, "{request:?} got two responses");

        while let Some(response) = connection.ready.remove(&connection.next_response) {
            connection.next_response += 1;
            let api = connection.in_flight.pop_front().map(|(api, _)| api);
            if let Some(bytes) = response {
                sim.respond(connection.link, bytes);
                if api == self.power_loss_after {
                    self.exit = Some(Exit::PowerLoss);
                }
            }
        }

        if !connection.queued.is_empty() {
            let id = request.connection;
            self.send_message(sim, usize::from(id.shard().0) + 1, Message::Resume(id));
        }
    }

    /// Closes every connection that has a request in flight.
    pub fn close_busy_connections(&mut self, sim: &Sim) {
        let busy = self.connections.iter().filter(|(_, connection)| !connection.in_flight.is_empty());
        for id in busy.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.close(sim, id);
        }
    }

    fn close(&mut self, sim: &Sim, id: ConnectionId) {
        if let Some(connection) = self.connections.remove(&id) {
            sim.log(|| format!("node {} closes connection {}", self.machine + 1, connection.link));
            sim.after(100 * MICRO, Event::Reset(connection.link));
            let input = ShardInput::ConnectionClosed(id);
            self.send_message(sim, usize::from(id.shard().0) + 1, Message::Shard(input));
        }
    }

    fn perform_node(&mut self, sim: &Sim, now: Now) {
        while let Some(effect) = self.node.poll_effect() {
            match effect {
                NodeEffect::Run(job) => self.run_job(sim, Work::Node(Box::new(job))),
                NodeEffect::SendToPeer(request) => self.send_to_peer(sim, 0, request),
                NodeEffect::StartShards(start) => self.start_shards(sim, &start, now),
                NodeEffect::Publish { image, changes } => {
                    // Shards that have not started get their image when they start.
                    let has_started = self.shards[0].is_some();
                    let first = if has_started { 1 } else { self.threads.len() - 1 };
                    for thread in first..self.threads.len() {
                        let image = image.clone();
                        let changes = changes.clone();
                        self.send_message(
                            sim,
                            thread,
                            Message::Shard(ShardInput::Publish { image, changes }),
                        );
                    }
                }
                NodeEffect::Respond(response) => {
                    let thread = usize::from(response.shard.0) + 1;
                    self.send_message(sim, thread, Message::Shard(ShardInput::NodeResponse(response)));
                }
                NodeEffect::ProducerIds { shard, block } => {
                    let thread = usize::from(shard.0) + 1;
                    self.send_message(sim, thread, Message::Shard(ShardInput::ProducerIds(block)));
                }
                NodeEffect::LogDirFailed { log_dir } => {
                    for thread in 1..self.threads.len() {
                        self.send_message(sim, thread, Message::Shard(ShardInput::LogDirFailed { log_dir }));
                    }
                }
                NodeEffect::Session(session) => {
                    for thread in 1..=usize::from(self.factory.shard_count) {
                        self.send_message(sim, thread, Message::Shard(ShardInput::Session(session)));
                    }
                }
                NodeEffect::SetLogFilter(_) => {}
                NodeEffect::ValidateTls { .. } => unreachable!("no simulated listener uses TLS"),
                NodeEffect::Ready => {
                    sim.log(|| format!("node {} is ready", self.machine + 1));
                    self.is_ready = true;
                }
                NodeEffect::StopShards => {
                    // The controller listener's shard runs until the end, because this node may be the active
                    // controller.
                    for thread in 1..=usize::from(self.factory.shard_count) {
                        self.send_message(sim, thread, Message::Shard(ShardInput::Stop));
                    }
                }
                NodeEffect::Stopped => self.exit = Some(Exit::Stopped),
                NodeEffect::Fatal(failure) => self.exit = Some(Exit::Failed(failure.to_string())),
            }
        }
    }

    fn perform_shard(&mut self, sim: &Sim, thread: usize, now: Now) {
        self.shard(thread).end_round(now);
        while let Some(effect) = self.shard(thread).poll_effect() {
            match effect {
                ShardEffect::Respond { request, response } => self.respond(sim, request, Some(&response)),
                ShardEffect::Close(connection) | ShardEffect::CloseAfterResponses(connection) => {
                    self.close(sim, connection)
                }
                ShardEffect::ToNode(message) => {
                    self.send_message(sim, 0, Message::Node(NodeInput::FromShard(message)))
                }
                ShardEffect::ToShard { shard, message } => {
                    let input = ShardInput::FromShard(message);
                    self.send_message(sim, usize::from(shard.0) + 1, Message::Shard(input));
                }
                ShardEffect::Run(job) => self.run_job(sim, Work::Shard(thread, Box::new(job))),
                ShardEffect::SendToPeer(request) => self.send_to_peer(sim, thread, request),
                ShardEffect::ToMonitor(_) => unreachable!("no simulated client sends a query"),
                ShardEffect::Stopped => self.shards_stopped += 1,
            }
        }
    }

    /// Starts the data shards, which open their logs, once the cluster metadata is known.
    fn start_shards(&mut self, sim: &Sim, start: &BrokerStart, now: Now) {
        for id in 0..self.factory.shard_count {
            match self.factory.make(sim, id, start, now) {
                Ok(shard) => self.shards[usize::from(id)] = Some(shard),
                Err(reason) => self.exit = Some(Exit::Failed(reason)),
            }
            self.schedule(sim, usize::from(id) + 1, sim.now() + MICRO);
        }
    }

    /// Returns `true` if the process's metadata disables the tiered storage of `topic`.
    #[must_use]
    pub fn is_tiering_disabled(&self, topic: &str) -> bool {
        let configs = self.image().configs.get_or_empty(&ConfigResource::topic(topic));
        configs.get("remote.storage.enable").is_some_and(|value| &**value == "false")
    }

    /// Sends a request to another node. While deletions are delayed (`Network::deletions_arrive_at`), it may
    /// hold back a write to `__remote_log_metadata`.
    fn send_to_peer(&mut self, sim: &Sim, thread: usize, request: PeerRequest) {
        if request.channel == PeerChannel::RemoteMetadataWriter
            && sim.network.borrow().deletions_arrive_at > sim.now()
            && self.is_tiering_disabled(ARCHIVE)
            && let Some(link) = self.peers.link_of(thread, &request)
            // The first write often has only expired segments, and its delay would hold back the others.
            && sim.chance(500)
        {
            sim.network.borrow_mut().delay_deletions(link);
        }
        self.peers.send(sim, thread, request);
        self.deliver_peer_responses(sim);
    }

    /// Handles a response from another node.
    pub fn on_peer_response(&mut self, sim: &Sim, link: LinkId, bytes: &[u8]) {
        self.peers.received(sim, link, bytes);
        self.deliver_peer_responses(sim);
    }

    /// Handles a closed connection to another node. `error` applies if it was never established.
    pub fn peer_closed(&mut self, sim: &Sim, link: LinkId, error: PeerError) {
        self.peers.closed(sim, link, error);
        self.deliver_peer_responses(sim);
    }

    /// Handles due inter-broker reconnects and timeouts.
    pub fn tick_peers(&mut self, sim: &Sim) {
        self.peers.tick(sim);
        self.deliver_peer_responses(sim);
    }

    fn deliver_peer_responses(&mut self, sim: &Sim) {
        while let Some((thread, response)) = self.peers.poll_response() {
            let message = match thread {
                0 => Message::Node(NodeInput::PeerResponse(response)),
                _ => Message::Shard(ShardInput::PeerResponse(response)),
            };
            self.send_message(sim, thread, message);
        }
    }

    fn run_job(&self, sim: &Sim, work: Work) {
        let delay = sim.draw(Stream::Disk(self.machine), |random| random.range(5 * MICRO, 500 * MICRO));
        let machine = self.machine;
        let incarnation = self.incarnation;
        if work.is_remote() {
            sim.after(delay, Event::RemoteJob { machine, incarnation, work });
        } else {
            sim.after(delay, Event::Job { machine, incarnation, work });
        }
    }
}

/// Returns the bytes of a response with its file regions spliced in, or `None` if a file is unreadable.
fn assemble(sink: &ResponseSink) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(usize::try_from(sink.size()).unwrap_or(0));
    let mut from = 0;
    for splice in &sink.splices {
        bytes.extend_from_slice(&sink.bytes[from..splice.at]);
        from = splice.at;

        let start = bytes.len();
        bytes.resize(start + usize::try_from(splice.size).ok()?, 0);
        let got = splice.file.read_at(&mut bytes[start..], splice.position).ok()?;
        if got != bytes.len() - start {
            return None;
        }
    }

    bytes.extend_from_slice(&sink.bytes[from..]);
    Some(bytes)
}
