//! A data-plane thread: runs one [`Shard`], serves its connections and performs its effects.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_broker::node::NodeInput;
use ottla_broker::request::connection::ConnectionState;
use ottla_broker::request::response::{Dispatch, ResponseSink};
use ottla_broker::request::{ConnectionId, RequestFrame, RequestId, ShardId};
use ottla_broker::shard::job::{Job, JobDone};
use ottla_broker::shard::{Shard, ShardEffect, ShardInput, ShardSetup};
use ottla_monitor::ShardRequest;
use ottla_monitor::queue::QuerySender;
use ottla_protocol::budget::Tenant;
use ottla_protocol::frame::decode_request_head;
use ottla_protocol::time::{Monotonic, Now};
use rustc_hash::FxHashMap;
use tokio::net::TcpStream;
use tokio::runtime::LocalOptions;
use tokio::sync::{Notify, mpsc};
use tokio::task::{JoinError, JoinSet};

use super::job_pools::JobPools;
use super::steps::{self, Steps};
use super::watchdog::Progress;
use crate::clock::Clock;
use crate::inter_broker::peers::{PeerOptions, Peers, ResponseHandler};
use crate::network::acceptor::ListenerEvent;
use crate::network::admission::Admitted;
use crate::network::buffer_pool::BufferPool;
use crate::network::connection::{self, ConnectionHost, Limits, Mailbox};
use crate::network::handshake::Established;
use crate::network::memory_budget::{Allocation, MemoryBudget};
use crate::network::problems;
use crate::network::usage::Sampler;
use crate::security::NodeSecurity;

/// Size in bytes of the shared buffer through which a shard reads small frames.
const READ_BUFFER: usize = 256 * 1024;
/// Interval between checks for idle connections.
const IDLE_SWEEP: Duration = Duration::from_secs(10);
/// Time without traffic after which a draining connection is closed. Its client may be gone.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between checks for connections that hold memory without making progress.
const MEMORY_SWEEP: Duration = Duration::from_secs(1);
/// Connections with fewer unsent bytes than this are never closed as slow readers.
const UNSENT_MIN: usize = 64 * 1024;
/// Maximum time for connections to send their remaining responses at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Threads per shard for name lookups, started on demand.
const LOOKUP_THREADS: usize = 4;

/// A message to a shard's thread from another thread.
///
/// The channel is unbounded, but holds at most one message per in-flight request, running job and published
/// image.
pub(crate) enum ShardMessage {
    /// An input for the shard's state machine.
    Input(ShardInput),
    /// A new connection, or the removal of a listener.
    Listener(ListenerEvent),
    /// A request of the monitor.
    Monitor(ShardRequest),
}

/// Maximum number of messages that are handled before the effects are performed, so that they share a sync
/// and a wakeup.
const MESSAGE_BATCH_MAX: usize = 64;

/// The arguments of a shard's thread.
pub(crate) struct ThreadSetup {
    pub shard: ShardSetup,
    pub host: HostSetup,
}

/// The resources and channels of a [`ShardHost`].
pub(crate) struct HostSetup {
    pub clock: Clock,
    pub peers: PeerOptions,
    pub security: Arc<NodeSecurity>,
    pub limits: Limits,
    pub buffers: BufferPool,
    /// Memory budget of the connections, shared with the other shards.
    pub connection_memory: Arc<MemoryBudget>,
    /// Bytes of unsent responses of all shards.
    pub response_bytes: ottla_protocol::budget::Budget,
    /// Limit of `response_bytes`.
    pub response_bytes_max: usize,
    /// `connections.max.idle.ms`, or `None` if it is disabled.
    pub idle_max: Option<Duration>,
    pub pools: Arc<JobPools>,
    pub progress: Progress,
    pub inbox: mpsc::UnboundedReceiver<ShardMessage>,
    /// Number of images that the control plane has sent to the inboxes of all shards.
    pub image_count: Arc<AtomicU64>,
    /// All shards of the broker, by id.
    pub to_shards: Vec<mpsc::UnboundedSender<ShardMessage>>,
    pub to_node: std::sync::mpsc::Sender<NodeInput>,
    pub to_monitor: QuerySender,
}

/// Opens a shard's logs, and runs it until it has stopped. Returns when its logs are closed.
///
/// Errors: the configuration is inconsistent, or the runtime cannot be created.
pub(crate) fn run(setup: ThreadSetup) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(LOOKUP_THREADS)
        .thread_keep_alive(Duration::from_secs(60))
        .build_local(LocalOptions::default())?;

    let id = setup.shard.id;
    let shard = Shard::new(setup.shard, setup.host.clock.now())?;

    // Run the loop as a task, like the connections: the future passed to `block_on` is polled whenever any
    // task wakes.
    let serving = runtime.spawn_local(serve(setup.host, shard, id));
    resume_panic(runtime.block_on(serving));
    Ok(())
}

/// Runs the main task of the shard's thread, which delivers ticks and opens connections, until the shard has
/// stopped or its inbox is closed.
async fn serve(setup: HostSetup, shard: Shard, id: ShardId) {
    let (to_synced, synced) = mpsc::unbounded_channel();
    let host = Rc::new_cyclic(|host| ShardHost {
        id,
        shard: RefCell::new(shard),
        pools: setup.pools,
        to_synced,
        synced: RefCell::new(synced),
        inbox: RefCell::new(setup.inbox),
        postponed: RefCell::default(),
        image_count: setup.image_count,
        seen_image_count: Cell::new(0),
        clock: setup.clock,
        latest_time: Cell::new(setup.clock.monotonic()),
        security: setup.security,
        limits: setup.limits,
        budget: setup.connection_memory,
        response_bytes: setup.response_bytes,
        response_bytes_max: setup.response_bytes_max,
        buffers: setup.buffers,
        read_buffer: RefCell::new(vec![0; READ_BUFFER]),
        mailboxes: RefCell::default(),
        sampler: RefCell::default(),
        steps: RefCell::new(Steps::new(id)),
        peers: RefCell::new(Peers::new(setup.peers, response_handler(Weak::clone(host)))),
        to_shards: setup.to_shards,
        to_node: setup.to_node,
        to_monitor: setup.to_monitor,
        timer: Notify::new(),
        armed: Cell::new(Monotonic::NEVER),
        is_round_open: Cell::new(false),
        stopped: Cell::new(false),
    });

    let mut connections = Connections::default();
    // Each frequent event has a task of its own, so that it polls nothing else.
    let mut tasks = JoinSet::new();
    tasks.spawn_local(sweep(Rc::clone(&host), setup.idle_max, setup.progress));
    tasks.spawn_local(receive_messages(Rc::clone(&host)));
    tasks.spawn_local(receive_syncs(Rc::clone(&host)));

    let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
    host.run_effects();
    while !host.stopped.get() {
        let deadline = host.clock.instant(host.armed.get()).into();
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        tokio::select! {
            () = &mut timer => {
                host.handle(ShardInput::Tick);
                host.armed.set(host.shard.borrow().poll_deadline());
                // The next step of a long task is due at once, and the connections must run before it.
                if host.armed.get() <= host.monotonic() {
                    tokio::task::yield_now().await;
                }
            }
            () = host.timer.notified() => host.handle_postponed(&mut connections),
            Some(ended) = connections.tasks.join_next() => resume_panic(ended),
            // The inbox is closed.
            Some(ended) = tasks.join_next() => return resume_panic(ended),
        }
    }

    // Requests that started before the shutdown still get their responses, if the clients read them.
    host.finish_connections();
    let finished = async { while connections.tasks.join_next().await.is_some() {} };
    // Responses that are still unsent at the timeout are dropped.
    let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, finished).await;
}

/// Ends the thread if a task has panicked: the shard's state may be inconsistent.
fn resume_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        std::panic::resume_unwind(error.into_panic());
    }
}

/// Handles the messages of other threads in batches, until the inbox is closed.
async fn receive_messages(host: Rc<ShardHost>) {
    let mut messages = Vec::new();
    loop {
        let count =
            poll_fn(|cx| host.inbox.borrow_mut().poll_recv_many(cx, &mut messages, MESSAGE_BATCH_MAX)).await;
        if count == 0 {
            return;
        }

        let mut now = host.now();
        for message in messages.drain(..) {
            host.receive(message, now);
            now.mono = host.monotonic();
        }

        host.run_effects_at(now);

        // A full batch means that more messages may be waiting. The other tasks run before them.
        if count == MESSAGE_BATCH_MAX {
            tokio::task::yield_now().await;
        }
    }
}

/// Handles the completed syncs that no connection has taken first.
async fn receive_syncs(host: Rc<ShardHost>) {
    while let Some(done) = poll_fn(|cx| host.synced.borrow_mut().poll_recv(cx)).await {
        host.handle(ShardInput::JobDone(done));
    }
}

/// Returns the callback that passes responses from other nodes to the shard, directly from the task that read
/// them.
fn response_handler(host: Weak<ShardHost>) -> ResponseHandler {
    Rc::new(move |response| {
        let Some(host) = host.upgrade() else { return };
        let handle = AssertUnwindSafe(|| host.handle(ShardInput::PeerResponse(response)));
        // If panics unwind, only the peer's task would end, and the shard would continue in an inconsistent
        // state.
        catch_unwind(handle).unwrap_or_else(|_| std::process::abort());
    })
}

/// Periodically closes idle, untrusted and stalled connections, and reports progress to the watchdog.
async fn sweep(host: Rc<ShardHost>, idle_max: Option<Duration>, progress: Progress) {
    let [mut idle, mut memory] = [IDLE_SWEEP, MEMORY_SWEEP].map(tokio::time::interval);
    // Time in which this thread did not run must not count as a client's stall.
    memory.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        progress.report();
        tokio::select! {
            _ = idle.tick() => {
                host.close_idle(idle_max);
                host.close_untrusted();
            }
            _ = memory.tick() => host.close_stalled(),
        }
    }
}

/// The connection tasks of a shard.
#[derive(Default)]
struct Connections {
    tasks: JoinSet<()>,
    /// Number of connections that the shard has opened. It makes each [`ConnectionId`] unique.
    opened: u64,
}

/// Registers an accepted connection with the shard, and starts the task that serves it.
///
/// Errors: the socket cannot be configured, or has no peer address.
fn open(
    host: &Rc<ShardHost>,
    connections: &mut Connections,
    stream: std::net::TcpStream,
    admitted: Admitted,
    mut established: Option<Established>,
) -> std::io::Result<()> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    let remote_addr = stream.peer_addr()?;
    let stream = TcpStream::from_std(stream)?;

    let id = ConnectionId::new(host.id, connections.opened);
    connections.opened += 1;
    let state = ConnectionState::new(id, remote_addr, Arc::clone(&admitted.listener));
    let certificate = established.as_ref().and_then(|established| established.certificate.clone());
    let anchors = established.as_mut().and_then(|established| established.anchors.take());
    let (mut state, tls) = match established {
        Some(Established { session, principal, .. }) => (state.with_principal(principal), Some(session)),
        None => (state, None),
    };

    if let Some(sasl) = host.security.sasl.listener(&admitted.listener) {
        host.shard.borrow_mut().require_login(&mut state, Arc::clone(sasl), host.clock.now());
    }

    host.close_excess(&admitted);
    host.shard.borrow_mut().metrics_mut().listener_mut(&admitted.listener).opened += 1;

    let mut mailbox =
        Mailbox::new(state, Allocation::new(&host.budget), &host.response_bytes, host.monotonic());
    mailbox.certificate = certificate;
    mailbox.anchors = anchors;
    let mailbox = Rc::new(mailbox);
    host.mailboxes.borrow_mut().insert(id, Rc::clone(&mailbox));

    let host = Rc::clone(host);
    connections.tasks.spawn_local(async move {
        // Completes when the connection must give up its file descriptor. The connection of another broker
        // never does.
        let displaced = async {
            admitted.descriptor.contended().await;
            while host.shard.borrow().is_inter_broker(id) {
                admitted.descriptor.contended().await;
            }
        };

        // The block closes the socket before the connection is reported as closed.
        {
            let mut served = pin!(connection::serve(stream, tls, Rc::clone(&host), Rc::clone(&mailbox)));
            let timed = poll_fn(|cx| host.step("I/O of a connection", || served.as_mut().poll(cx)));
            tokio::select! {
                biased;
                () = timed => {}
                () = displaced => {}
            }
        }

        host.mailboxes.borrow_mut().remove(&id);
        host.sampler.borrow_mut().on_closed(&mailbox, &host.shard.borrow(), host.monotonic());
        problems::on_closed(&mailbox, &admitted, host.monotonic());
        drop(mailbox);
        host.shard.borrow_mut().metrics_mut().listener_mut(&admitted.listener).closed += 1;
        host.handle(ShardInput::ConnectionClosed(id));
        drop(admitted);
    });

    Ok(())
}

/// The host of a [`Shard`]: owns the state machine and performs its effects.
struct ShardHost {
    id: ShardId,
    shard: RefCell<Shard>,
    pools: Arc<JobPools>,
    /// The channel of completed syncs. They bypass the inbox, because that is read only after all ready
    /// connections have run, and the disk would be idle meanwhile.
    to_synced: mpsc::UnboundedSender<JobDone>,
    synced: RefCell<mpsc::UnboundedReceiver<JobDone>>,
    inbox: RefCell<mpsc::UnboundedReceiver<ShardMessage>>,
    /// Messages from the inbox that are not inputs. The main task handles them.
    postponed: RefCell<Vec<ShardMessage>>,
    image_count: Arc<AtomicU64>,
    /// The value of `image_count` before the latest request.
    seen_image_count: Cell<u64>,
    clock: Clock,
    /// The latest reading of the monotonic clock.
    latest_time: Cell<Monotonic>,
    security: Arc<NodeSecurity>,
    limits: Limits,
    budget: Arc<MemoryBudget>,
    response_bytes: ottla_protocol::budget::Budget,
    response_bytes_max: usize,
    buffers: BufferPool,
    read_buffer: RefCell<Vec<u8>>,
    mailboxes: RefCell<FxHashMap<ConnectionId, Rc<Mailbox>>>,
    sampler: RefCell<Sampler>,
    steps: RefCell<Steps>,
    peers: RefCell<Peers>,
    to_shards: Vec<mpsc::UnboundedSender<ShardMessage>>,
    to_node: std::sync::mpsc::Sender<NodeInput>,
    to_monitor: QuerySender,
    /// Notified when `armed` moves to an earlier time, when a message is postponed, and when the shard has
    /// stopped.
    timer: Notify,
    /// The deadline that the thread's timer waits for.
    armed: Cell<Monotonic>,
    /// `true` if the shard has handled requests since its effects were last performed.
    is_round_open: Cell<bool>,
    stopped: Cell<bool>,
}

impl ConnectionHost for ShardHost {
    fn monotonic(&self) -> Monotonic {
        self.latest_time.get()
    }

    fn limits(&self) -> Limits {
        self.limits
    }

    fn tenant(&self, connection: &ConnectionState) -> Tenant {
        self.shard.borrow().tenant(connection)
    }

    /// Closes slow readers until the broker is within its limit on unsent responses. It considers connections
    /// with at least [`UNSENT_MIN`] unsent bytes whose tenant exceeds its share, and begins with the one that
    /// has been inactive the longest.
    ///
    /// A request of a few bytes can have a response of megabytes, so pausing reads does not bound the
    /// responses. The `latest` connection is exempt, because its client has not had time to read yet.
    fn limit_unsent_responses(&self, latest: ConnectionId) {
        let Some(mut excess) = self.response_bytes.used().checked_sub(self.response_bytes_max) else {
            return;
        };

        let mailboxes = self.mailboxes.borrow();
        let others = mailboxes.iter().filter(|(id, mailbox)| {
            **id != latest
                && mailbox.unsent_size() >= UNSENT_MIN
                && mailbox.exceeds_response_share(self.response_bytes_max)
        });
        let mut others: Vec<_> = others.map(|(_, mailbox)| mailbox).collect();

        // Connections that are already closing come first: they are about to release their bytes, so fewer
        // others must be closed.
        others.sort_by_key(|mailbox| (!mailbox.is_closing(), mailbox.active_at()));

        for mailbox in others {
            let bytes = mailbox.unsent_size();
            if excess > 0 && !mailbox.is_closing() {
                tracing::warn!(bytes, "too many unsent responses; closing the connection of a slow reader");
                mailbox.close();
            }
            excess = excess.saturating_sub(bytes);
        }
    }

    fn buffers(&self) -> &BufferPool {
        &self.buffers
    }

    fn read_buffer(&self) -> &RefCell<Vec<u8>> {
        &self.read_buffer
    }

    fn request(
        &self,
        connection: &mut ConnectionState,
        request: RequestId,
        frame: RequestFrame<'_>,
        sink: &mut ResponseSink,
    ) -> Dispatch {
        self.is_round_open.set(true);
        self.apply_published_images();

        let now = self.now();
        let elapsed = || self.read_clock() - now.mono;
        let dispatch = self.shard.borrow_mut().request_timed(connection, request, frame, sink, now, elapsed);

        let api = || decode_request_head(frame.bytes).map_or("request", |head| head.api_key.name());
        self.steps.borrow_mut().record(now.mono, self.monotonic(), api);
        dispatch
    }

    fn end_round(&self) {
        while let Ok(done) = self.synced.borrow_mut().try_recv() {
            self.is_round_open.set(true);
            self.handle_in_round(ShardInput::JobDone(done), self.now());
        }

        if self.is_round_open.get() {
            self.run_effects();
        }
    }

    fn half_closed(&self, connection: ConnectionId) {
        self.handle(ShardInput::ConnectionHalfClosed(connection));
    }
}

impl ShardHost {
    /// Reads the monotonic clock.
    fn read_clock(&self) -> Monotonic {
        self.latest_time.set(self.clock.monotonic());
        self.latest_time.get()
    }

    /// Reads both clocks.
    fn now(&self) -> Now {
        let now = self.clock.now();
        self.latest_time.set(now.mono);
        now
    }

    /// Passes an input to the shard, and ends the round.
    fn handle(&self, input: ShardInput) {
        self.handle_in_round(input, self.now());
        self.run_effects();
    }

    /// Handles an input from the inbox, and postpones any other message. The caller ends the round.
    fn receive(&self, message: ShardMessage, now: Now) {
        match message {
            ShardMessage::Input(input) => self.handle_in_round(input, now),
            message => {
                self.postponed.borrow_mut().push(message);
                self.timer.notify_one();
            }
        }
    }

    /// Handles the inputs in the inbox at once if a new image is among them. The caller ends the round.
    ///
    /// A request must not overtake an image, because another shard may already have told the client about the
    /// change. For example, a client that has seen a new topic expects every shard to know it.
    fn apply_published_images(&self) {
        let count = self.image_count.load(Ordering::Acquire);
        if self.seen_image_count.replace(count) == count {
            return;
        }

        let mut inbox = self.inbox.borrow_mut();
        for _ in 0..inbox.len() {
            let Ok(message) = inbox.try_recv() else { break };
            self.receive(message, self.now());
        }
    }

    /// Passes an input to the shard. The caller ends the round.
    fn handle_in_round(&self, input: ShardInput, now: Now) {
        let name = steps::name_of(&input);
        self.shard.borrow_mut().handle_timed(input, now, || self.read_clock() - now.mono);
        self.steps.borrow_mut().record(now.mono, self.read_clock(), || name);
    }

    /// Runs `work`, and records it as a step.
    fn step<T>(&self, name: &'static str, work: impl FnOnce() -> T) -> T {
        let start = self.read_clock();
        let result = work();
        self.steps.borrow_mut().record(start, self.read_clock(), || name);
        result
    }

    /// Handles the postponed messages, and then performs their effects together.
    fn handle_postponed(self: &Rc<Self>, connections: &mut Connections) {
        let messages = self.postponed.take();
        if messages.is_empty() {
            return;
        }

        for message in messages {
            let now = self.now();
            match message {
                ShardMessage::Input(input) => self.handle_in_round(input, now),
                ShardMessage::Monitor(ShardRequest::Read(read)) => {
                    let mut shard = self.shard.borrow_mut();
                    shard.metrics_mut().longest_step = self.steps.borrow_mut().longest(now.mono);
                    self.step("read by the monitor", || read(&shard, now));
                }
                ShardMessage::Monitor(ShardRequest::Service(request)) => {
                    let mut shard = self.shard.borrow_mut();
                    self.step("request of a service", || request.perform(&mut shard, now));
                }
                ShardMessage::Monitor(ShardRequest::SampleConnections { is_first, reply }) => {
                    let mailboxes = self.mailboxes.borrow();
                    let mut shard = self.shard.borrow_mut();
                    let mut sampler = self.sampler.borrow_mut();
                    let _ = reply.send(sampler.next_page(is_first, &mailboxes, &mut shard, self.monotonic()));
                }
                ShardMessage::Monitor(ShardRequest::TakeFailures(reply)) => {
                    if !reply.is_closed() {
                        let _ = reply.send(self.shard.borrow_mut().take_failures());
                    }
                }
                ShardMessage::Monitor(ShardRequest::Respond(response)) => {
                    self.handle_in_round(ShardInput::NodeResponse(response), now);
                }
                ShardMessage::Listener(ListenerEvent::Closed(name)) => {
                    for mailbox in self.mailboxes.borrow().values() {
                        if mailbox.listener() == name {
                            mailbox.finish();
                        }
                    }
                }
                ShardMessage::Listener(ListenerEvent::Accepted(stream, admitted, established)) => {
                    if let Err(error) = open(self, connections, stream, admitted, established) {
                        tracing::debug!(%error, "failed to set up a connection");
                    }
                }
            }
        }

        self.run_effects();
    }

    fn to_shard(&self, shard: ShardId) -> &mpsc::UnboundedSender<ShardMessage> {
        &self.to_shards[usize::from(shard.0)]
    }

    /// Performs the shard's effects in order, and arms the timer.
    fn run_effects(&self) {
        self.run_effects_at(self.now());
    }

    /// Like [`Self::run_effects`], for a caller that has just read the clocks.
    fn run_effects_at(&self, now: Now) {
        self.is_round_open.set(false);
        self.shard.borrow_mut().end_round(now);

        loop {
            // The effect is polled in its own statement, so that the shard is not borrowed while the effect
            // is performed.
            let effect = self.shard.borrow_mut().poll_effect();
            let Some(effect) = effect else { break };
            self.perform(effect);
        }

        let deadline = self.shard.borrow().poll_deadline();
        // The timer is only moved to an earlier time. Most operations complete before their deadline, so
        // postponing it each time would be wasted work.
        if deadline < self.armed.get() {
            self.armed.set(deadline);
            self.timer.notify_one();
        }

        self.steps.borrow_mut().record(now.mono, self.read_clock(), || "end of a round");
    }

    fn perform(&self, effect: ShardEffect) {
        match effect {
            ShardEffect::Respond { request, response } => {
                if let Some(mailbox) = self.mailboxes.borrow().get(&request.connection) {
                    mailbox.deliver(request.sequence, response);
                }
            }
            ShardEffect::Close(connection) => {
                if let Some(mailbox) = self.mailboxes.borrow().get(&connection) {
                    mailbox.close();
                }
            }
            ShardEffect::CloseAfterResponses(connection) => {
                if let Some(mailbox) = self.mailboxes.borrow().get(&connection) {
                    mailbox.finish();
                }
            }
            // The node outlives the shards. If it has exited, the broker is ending and the message is not
            // needed.
            ShardEffect::ToNode(message) => drop(self.to_node.send(NodeInput::FromShard(message))),
            ShardEffect::ToMonitor(query) => {
                if let Some(rejection) = self.to_monitor.send(*query) {
                    let shard = self.to_shard(rejection.shard);
                    let _ = shard.send(ShardMessage::Input(ShardInput::NodeResponse(rejection)));
                }
            }
            // If the other shard has exited, the broker is shutting down or has failed.
            ShardEffect::ToShard { shard, message } => {
                let _ = self.to_shard(shard).send(ShardMessage::Input(ShardInput::FromShard(message)));
            }
            ShardEffect::Run(job) => self.run_job(job),
            ShardEffect::SendToPeer(request) => {
                if let Err(rejection) = self.peers.borrow_mut().send(request) {
                    let _ =
                        self.to_shard(self.id).send(ShardMessage::Input(ShardInput::PeerResponse(rejection)));
                }
            }
            ShardEffect::Stopped => {
                self.stopped.set(true);
                self.timer.notify_one();
            }
        }
    }

    /// Runs a job on a pool thread. The result returns through the inbox, or through `to_synced` for a sync.
    fn run_job(&self, job: Job) {
        let pool = self.pools.pool(job.queue());
        if job.is_waited_for() {
            let to_synced = self.to_synced.clone();
            return pool.run(move || drop(to_synced.send(job.run())));
        }

        let to_self = self.to_shard(self.id).clone();
        pool.run(move || {
            let _ = to_self.send(ShardMessage::Input(ShardInput::JobDone(job.run())));
        });
    }

    /// Closes each connection once the responses to its started requests have been sent.
    fn finish_connections(&self) {
        for mailbox in self.mailboxes.borrow().values() {
            mailbox.finish();
        }
    }

    /// Closes the least recently active client connection if inter-broker connections have pushed the broker
    /// over `max.connections`.
    fn close_excess(&self, admitted: &Admitted) {
        if !admitted.is_broker_over_limit() {
            return;
        }

        let mailboxes = self.mailboxes.borrow();
        let excess = mailboxes.values().filter(|mailbox| admitted.is_listener_over_limit(mailbox.listener()));
        if let Some(least_active) = excess.min_by_key(|mailbox| mailbox.active_at()) {
            least_active.close();
        }
    }

    /// Closes connections that have been idle for too long.
    fn close_idle(&self, idle_max: Option<Duration>) {
        let now = self.read_clock();
        for mailbox in self.mailboxes.borrow().values() {
            let timeout = if mailbox.is_draining() {
                Some(DRAIN_TIMEOUT)
            } else if mailbox.is_idle() {
                idle_max
            } else {
                None
            };
            if timeout.is_some_and(|timeout| now.since(mailbox.idle_since()) > timeout) {
                mailbox.close();
            }
        }
    }

    /// Closes the connections of clients whose CA has left the trust store of their listener.
    fn close_untrusted(&self) {
        for mailbox in self.mailboxes.borrow().values() {
            if let Some(anchors) = &mailbox.anchors
                && self.security.tls.server(mailbox.listener()).is_some_and(|tls| !tls.still_trusts(anchors))
            {
                mailbox.close();
            }
        }
    }

    /// Closes stalled connections that hold memory which other connections need.
    fn close_stalled(&self) {
        if !self.budget.is_under_pressure() {
            return;
        }

        let mut closed = 0;
        for mailbox in self.mailboxes.borrow().values().filter(|mailbox| mailbox.is_stalled(MEMORY_SWEEP)) {
            mailbox.close();
            closed += 1;
        }

        if closed > 0 {
            tracing::warn!(closed, "queued.max.request.bytes reached; closed stalled connections");
        }
        self.budget.wake_all();
    }
}
