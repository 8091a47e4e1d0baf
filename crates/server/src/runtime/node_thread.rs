//! The control-plane thread: feeds inputs to the [`Node`] and performs its effects.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use ottla_broker::config::source::ConfigResolver;
use ottla_broker::node::{BrokerStart, Node, NodeEffect, NodeInput};
use ottla_broker::peer::PeerRequest;
use ottla_broker::request::ShardId;
use ottla_broker::shard::ShardInput;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::MetadataImage;
use ottla_monitor::control_plane::ControlPlane;
use ottla_protocol::time::Monotonic;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;

use super::job_pools::JobPools;
use super::shard_thread::ShardMessage;
use super::watchdog::Liveness;
use crate::clock::Clock;
use crate::logging;
use crate::network::admission::Admission;
use crate::security::TlsReloader;

/// Maximum number of queued inputs that are handled before the effects are performed, so that they share a
/// sync.
const INPUT_BATCH_MAX: usize = 256;

/// Time for which the control plane handles clients' requests before it reads its inbox again. A request that
/// has started is finished.
const REQUESTS_SLICE: Duration = Duration::from_millis(5);

/// Maximum time until an idle control plane notices a jump of the wall clock.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A notification from the control plane to the supervisor.
#[derive(Debug)]
pub(crate) enum NodeEvent {
    /// The cluster metadata is known, so the shards can open their logs.
    StartShards(Box<BrokerStart>),
    /// The configuration including dynamic values. Sent at startup and after every change.
    Configured(Box<BrokerConfig>),
    /// The broker is ready to serve clients.
    Ready,
    /// The broker has handed over its leaderships and is closing its logs.
    Stopping,
    /// The broker has shut down cleanly.
    Stopped,
    /// The broker has failed for this reason, and cannot continue.
    Failed(String),
}

/// The control plane and its channels to the other threads.
pub(crate) struct NodeSetup {
    pub node: Node,
    pub clock: Clock,
    pub config_resolver: ConfigResolver,
    pub tls_reloader: TlsReloader,
    pub admission: Arc<Admission>,
    pub pools: Arc<JobPools>,
    pub inbox: Receiver<NodeInput>,
    pub to_self: Sender<NodeInput>,
    /// All shards: first the data shards, then the controller shard if there is one.
    pub shards: Vec<UnboundedSender<ShardMessage>>,
    /// Number of data shards.
    pub shard_count: usize,
    /// `true` if the data shards are already running.
    pub has_started: bool,
    pub events: UnboundedSender<NodeEvent>,
    /// Requests to other nodes, which the supervisor sends.
    pub to_peers: UnboundedSender<PeerRequest>,
    /// The latest published image, for the monitor.
    pub images: watch::Sender<Arc<MetadataImage>>,
    /// Number of images that have been sent to all shards.
    pub image_count: Arc<AtomicU64>,
    pub control_plane: watch::Sender<ControlPlane>,
    pub liveness: Arc<Liveness>,
}

/// Runs the control plane until it has stopped or failed.
pub(crate) fn run(setup: NodeSetup) {
    let mut host = NodeHost {
        node: setup.node,
        config_resolver: setup.config_resolver,
        tls_reloader: setup.tls_reloader,
        admission: setup.admission,
        shards: setup.shards,
        shard_count: setup.shard_count,
        has_started: setup.has_started,
        events: setup.events,
        to_peers: setup.to_peers,
        images: setup.images,
        image_count: setup.image_count,
        control_plane: setup.control_plane,
        clock: setup.clock,
        pools: setup.pools,
        to_self: setup.to_self,
        is_done: false,
    };
    host.run_effects();

    let clock = setup.clock;
    // The last time at which the inbox was empty. An input has waited at most since then.
    let mut empty_at = clock.monotonic();
    let mut requests = VecDeque::new();
    while !host.is_done {
        // Wait for an input, until the node's next deadline. There is no wait while requests are pending.
        setup.liveness.set_control_plane_busy(false);
        let mut received = setup.inbox.try_recv().or_else(|_| {
            let deadline = if requests.is_empty() { host.node.poll_deadline() } else { Monotonic(0) };
            let received =
                setup.inbox.recv_timeout(deadline.since(clock.monotonic()).min(CLOCK_CHECK_INTERVAL));
            empty_at = clock.monotonic();
            received
        });
        setup.liveness.set_control_plane_busy(true);
        if matches!(received, Err(RecvTimeoutError::Disconnected)) {
            return;
        }

        // Handle a batch of inputs. Clients' requests are set aside, so that a flood of them cannot delay the
        // inputs of the quorum and the brokers' heartbeats.
        for count in 1.. {
            match received {
                Ok(input) if input.is_client_request() => {
                    requests.push_back(ClientRequest { input, empty_at })
                }
                Ok(input) => host.handle(input, empty_at),
                // Timers run only when the inbox is empty. Otherwise a session could expire although its
                // heartbeat is waiting there.
                Err(_) => {
                    empty_at = clock.monotonic();
                    if host.node.poll_deadline() <= empty_at || host.node.is_clock_tick_due(clock.now()) {
                        host.handle(NodeInput::Tick, empty_at);
                    }
                    break;
                }
            }

            if count == INPUT_BATCH_MAX {
                break;
            }
            received = setup.inbox.try_recv().map_err(|_| RecvTimeoutError::Timeout);
        }

        host.run_effects();
        host.handle_requests(&mut requests);
    }
}

/// A client's request that has been taken from the inbox, and waits for its slice.
struct ClientRequest {
    input: NodeInput,
    /// The last time before its arrival at which the inbox was empty.
    empty_at: Monotonic,
}

/// The node, and the channels through which its effects are performed. See [`NodeSetup`] for the fields.
struct NodeHost {
    node: Node,
    config_resolver: ConfigResolver,
    tls_reloader: TlsReloader,
    admission: Arc<Admission>,
    shards: Vec<UnboundedSender<ShardMessage>>,
    shard_count: usize,
    has_started: bool,
    events: UnboundedSender<NodeEvent>,
    to_peers: UnboundedSender<PeerRequest>,
    images: watch::Sender<Arc<MetadataImage>>,
    image_count: Arc<AtomicU64>,
    control_plane: watch::Sender<ControlPlane>,
    clock: Clock,
    pools: Arc<JobPools>,
    to_self: Sender<NodeInput>,
    is_done: bool,
}

impl NodeHost {
    /// Handles an input that has arrived after `empty_at`, the last time at which the inbox was empty.
    fn handle(&mut self, input: NodeInput, empty_at: Monotonic) {
        if let NodeInput::PeerResponse(response) = &input {
            self.control_plane.send_modify(|plane| plane.raft_channel.count_response(response));
        }

        self.node.set_slept(self.clock.slept());
        let now = self.clock.now();
        self.node.handle_timed(input, now, || self.clock.monotonic() - now.mono);

        self.control_plane.send_modify(|plane| {
            plane.queue_time.record(now.mono - empty_at);
            plane.processing_time.record(self.clock.monotonic() - now.mono);
        });
    }

    /// Handles `requests` in order for one [`REQUESTS_SLICE`], but at least one, and performs their effects.
    fn handle_requests(&mut self, requests: &mut VecDeque<ClientRequest>) {
        if requests.is_empty() || self.is_done {
            return;
        }

        let end = self.clock.monotonic() + REQUESTS_SLICE;
        while let Some(ClientRequest { input, empty_at }) = requests.pop_front() {
            self.handle(input, empty_at);
            if self.clock.monotonic() >= end {
                break;
            }
        }
        self.run_effects();
    }

    fn run_effects(&mut self) {
        // The status comes first, so that a probe that follows an effect, such as `Ready`, finds it current.
        self.control_plane.send_modify(|plane| self.node.update_status(&mut plane.status));

        while let Some(effect) = self.node.poll_effect() {
            self.perform(effect);
        }

        // Polling for effects writes the pending records, and may change the role.
        self.control_plane.send_modify(|plane| self.node.update_status(&mut plane.status));
    }

    fn perform(&mut self, effect: NodeEffect) {
        match effect {
            NodeEffect::Run(job) => {
                let to_self = self.to_self.clone();
                self.pools.pool(job.queue()).run(move || drop(to_self.send(NodeInput::JobDone(job.run()))));
            }
            NodeEffect::SendToPeer(request) => {
                self.control_plane.send_modify(|plane| plane.raft_channel.count_request(&request));
                // The supervisor drops its receiver only when the broker ends.
                drop(self.to_peers.send(request));
            }
            NodeEffect::ValidateTls { request, change } => {
                let to_self = self.to_self.clone();
                let report = move |result| drop(to_self.send(NodeInput::TlsValidated { request, result }));
                self.tls_reloader.validate(change.layers, change.keys, report);
            }
            NodeEffect::Publish { image, changes } => {
                self.images.send_replace(Arc::clone(&image));

                // The shell's own parts apply the dynamic configs and quotas too.
                if changes.has_broker_configs()
                    && let Ok(config) = self.config_resolver.broker(&image)
                {
                    self.admission.configure(&config, &self.config_resolver.layers(&image));
                    self.tls_reloader.configure(self.config_resolver.layers(&image));
                    self.report(NodeEvent::Configured(Box::new(config)));
                }
                if !changes.client_quotas.is_empty() {
                    self.admission.set_ip_quotas(&image.client_quotas);
                }

                // Data shards that have not started yet get their first image from `StartShards`.
                let first = if self.has_started { 0 } else { self.shard_count };
                for shard in first..self.shards.len() {
                    let image = Arc::clone(&image);
                    let changes = Arc::clone(&changes);
                    self.send_to_shard(shard, ShardInput::Publish { image, changes });
                }
                self.image_count.fetch_add(1, Ordering::Release);
            }
            NodeEffect::StartShards(start) => {
                self.has_started = true;
                self.images.send_replace(Arc::clone(&start.image));
                self.report(NodeEvent::StartShards(start));
            }
            NodeEffect::Respond(response) => {
                let ShardId(shard) = response.shard;
                self.send_to_shard(shard.into(), ShardInput::NodeResponse(response));
            }
            NodeEffect::ProducerIds { shard: ShardId(shard), block } => {
                self.send_to_shard(shard.into(), ShardInput::ProducerIds(block));
            }
            NodeEffect::LogDirFailed { log_dir } => {
                for shard in 0..self.shards.len() {
                    self.send_to_shard(shard, ShardInput::LogDirFailed { log_dir });
                }
            }
            NodeEffect::Session(session) => {
                for shard in 0..self.shard_count {
                    self.send_to_shard(shard, ShardInput::Session(session));
                }
            }
            NodeEffect::SetLogFilter(filter) => logging::set_levels(&filter),
            NodeEffect::Ready => self.report(NodeEvent::Ready),
            NodeEffect::StopShards => {
                self.report(NodeEvent::Stopping);
                for shard in 0..self.shard_count {
                    self.send_to_shard(shard, ShardInput::Stop);
                }
            }
            NodeEffect::Stopped => {
                self.is_done = true;

                // The data shards have stopped already. The controller shard has served the quorum until now.
                for shard in self.shard_count..self.shards.len() {
                    self.send_to_shard(shard, ShardInput::Stop);
                }
                self.report(NodeEvent::Stopped);
            }
            NodeEffect::Fatal(failure) => {
                self.is_done = true;
                self.report(NodeEvent::Failed(failure.to_string()));
            }
        }
    }

    /// Sends an input to a shard. A send error is ignored: the shard has stopped, or its thread has failed
    /// and has reported that to the supervisor.
    fn send_to_shard(&self, shard: usize, input: ShardInput) {
        let _ = self.shards[shard].send(ShardMessage::Input(input));
    }

    fn report(&self, event: NodeEvent) {
        let _ = self.events.send(event);
    }
}
