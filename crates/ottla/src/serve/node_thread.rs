//! The control plane on its own thread.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};

use ottla_broker::config::BrokerConfig;
use ottla_broker::config::source::SettingsSource;
use ottla_broker::node::{BrokerStart, Node, NodeEffect, NodeInput};
use ottla_broker::peer::PeerRequest;
use ottla_broker::request::ShardId;
use ottla_broker::shard::ShardInput;
use tokio::sync::mpsc::UnboundedSender;

use super::admission::Admission;
use super::clock::Clock;
use super::job_pools::JobPools;
use super::shard_thread::ShardMessage;
use crate::log_filter;

/// Inputs that are taken before the effects are performed, so that they share a sync.
const INPUTS_AT_ONCE: usize = 256;

/// What the program must know of the control plane.
#[derive(Debug)]
pub(super) enum NodeEvent {
    /// The cluster's state is known: the shards may open their logs.
    StartShards(Box<BrokerStart>),
    /// The configuration with its dynamic values: at the start, and after every change.
    Configured(Box<BrokerConfig>),
    /// Clients may be served.
    Ready,
    /// The broker has given up its leaderships, and closes its logs.
    Stopping,
    /// The broker has stopped cleanly.
    Stopped,
    /// The broker cannot go on.
    Failed(String),
}

/// The control plane and whom it talks to.
pub(super) struct NodeSetup {
    pub node: Node,
    pub clock: Clock,
    pub settings: SettingsSource,
    pub admission: Arc<Admission>,
    pub pools: Arc<JobPools>,
    pub inbox: Receiver<NodeInput>,
    pub to_self: Sender<NodeInput>,
    /// All shards. Behind those with logs there may be one that serves other nodes.
    pub shards: Vec<UnboundedSender<ShardMessage>>,
    /// How many of them have logs.
    pub shard_count: usize,
    /// Whether they run already.
    pub has_started: bool,
    pub events: UnboundedSender<NodeEvent>,
    /// Requests to other nodes, sent by the main thread.
    pub to_peers: UnboundedSender<PeerRequest>,
}

/// Runs the control plane until it has stopped or failed.
pub(super) fn run(setup: NodeSetup) {
    let mut host = NodeHost {
        node: setup.node,
        settings: setup.settings,
        admission: setup.admission,
        shards: setup.shards,
        shard_count: setup.shard_count,
        has_started: setup.has_started,
        events: setup.events,
        to_peers: setup.to_peers,
        pools: setup.pools,
        to_self: setup.to_self,
        is_done: false,
    };
    host.run_effects();
    while !host.is_done {
        let now = setup.clock.now();
        let wait = host.node.poll_deadline().since(now.mono);
        match setup.inbox.recv_timeout(wait) {
            Ok(input) => {
                host.node.handle(input, setup.clock.now());
                for input in setup.inbox.try_iter().take(INPUTS_AT_ONCE) {
                    host.node.handle(input, setup.clock.now());
                }
            }
            Err(RecvTimeoutError::Timeout) => host.node.handle(NodeInput::Tick, setup.clock.now()),
            Err(RecvTimeoutError::Disconnected) => return,
        }
        host.run_effects();
    }
}

struct NodeHost {
    node: Node,
    settings: SettingsSource,
    admission: Arc<Admission>,
    shards: Vec<UnboundedSender<ShardMessage>>,
    shard_count: usize,
    has_started: bool,
    events: UnboundedSender<NodeEvent>,
    to_peers: UnboundedSender<PeerRequest>,
    pools: Arc<JobPools>,
    to_self: Sender<NodeInput>,
    is_done: bool,
}

impl NodeHost {
    fn run_effects(&mut self) {
        while let Some(effect) = self.node.poll_effect() {
            self.perform(effect);
        }
    }

    fn perform(&mut self, effect: NodeEffect) {
        match effect {
            NodeEffect::Run(job) => {
                let to_self = self.to_self.clone();
                self.pools.pool(job.queue()).run(move || drop(to_self.send(NodeInput::JobDone(job.run()))));
            }
            // The main thread is gone only when the process ends.
            NodeEffect::SendToPeer(request) => drop(self.to_peers.send(request)),
            NodeEffect::Publish { image, changes } => {
                if changes.has_broker_configs()
                    && let Ok(config) = self.settings.broker(&image)
                {
                    self.admission.configure(&config, &self.settings.layers(&image));
                    self.report(NodeEvent::Configured(Box::new(config)));
                }
                // Shards that have yet to start begin with an image of their own.
                let first = if self.has_started { 0 } else { self.shard_count };
                for shard in first..self.shards.len() {
                    let (image, changes) = (Arc::clone(&image), Arc::clone(&changes));
                    self.tell(shard, ShardInput::Publish { image, changes });
                }
            }
            NodeEffect::StartShards(start) => {
                self.has_started = true;
                self.report(NodeEvent::StartShards(start));
            }
            NodeEffect::Respond(response) => {
                let ShardId(shard) = response.shard;
                self.tell(shard.into(), ShardInput::NodeResponse(response));
            }
            NodeEffect::ProducerIds { shard: ShardId(shard), block } => {
                self.tell(shard.into(), ShardInput::ProducerIds(block));
            }
            NodeEffect::LogDirFailed { log_dir } => {
                for shard in 0..self.shards.len() {
                    self.tell(shard, ShardInput::LogDirFailed { log_dir });
                }
            }
            NodeEffect::SessionExpiresAt(time) => {
                for shard in 0..self.shard_count {
                    self.tell(shard, ShardInput::SessionExpiresAt(time));
                }
            }
            NodeEffect::SetLogFilter(filter) => log_filter::set(&filter),
            NodeEffect::Ready => self.report(NodeEvent::Ready),
            NodeEffect::StopShards => {
                self.report(NodeEvent::Stopping);
                for shard in 0..self.shard_count {
                    self.tell(shard, ShardInput::Stop);
                }
            }
            NodeEffect::Stopped => {
                self.is_done = true;
                for shard in self.shard_count..self.shards.len() {
                    self.tell(shard, ShardInput::Stop);
                }
                self.report(NodeEvent::Stopped);
            }
            NodeEffect::Fatal(failure) => {
                self.is_done = true;
                self.report(NodeEvent::Failed(failure.to_string()));
            }
        }
    }

    /// A shard that is gone has stopped, or its thread has died, which the program notices by itself.
    fn tell(&self, shard: usize, input: ShardInput) {
        let _ = self.shards[shard].send(ShardMessage::Input(input));
    }

    fn report(&self, event: NodeEvent) {
        let _ = self.events.send(event);
    }
}
