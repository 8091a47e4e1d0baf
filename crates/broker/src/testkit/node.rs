//! A host for the control plane of one node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_metadata::config::{Listener, StaticConfig};
use ottla_metadata::image::{MetadataImage, SecurityProtocol};
use ottla_protocol::api::ApiKey;
use ottla_protocol::message::Request;
use ottla_protocol::time::{Monotonic, Now};
use ottla_storage::io::simulated::SimulatedDisk;

use super::{advanced, wire};
use crate::message::{BootedLogDir, NodeMessage, NodeRequest};
use crate::node::{AutoFormat, BootError, Booted, Node, NodeEffect, NodeInput, NodeJob, NodeSetup};
use crate::request::{ConnectionId, RequestContext, RequestId, ShardId};
use crate::security::Principal;

/// The cluster id with which nodes format their disks.
pub const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

/// Returns a plaintext listener on `localhost`.
pub fn listener(name: &str, port: u16) -> Listener {
    let security_protocol = SecurityProtocol::PLAINTEXT;
    Listener { name: name.into(), security_protocol, host: "localhost".into(), port }
}

/// Returns the setup of a node with one shard. `ports` are those of the broker and of the controller
/// listener, and `properties` is appended to the configuration.
pub fn setup(id: i32, roles: &str, ports: [u16; 2], properties: &str) -> NodeSetup {
    let of_role = |role, name, port| Vec::from_iter(roles.contains(role).then(|| listener(name, port)));
    let advertised_listeners = of_role("broker", "PLAINTEXT", ports[0]);
    let controller_listeners = of_role("controller", "CONTROLLER", ports[1]);
    let bound = advertised_listeners.iter().chain(&controller_listeners);
    let bound: Vec<_> = bound.map(|at| format!("{}://{}:{}", at.name, at.host, at.port)).collect();
    let text = format!(
        "process.roles={roles}\nnode.id={id}\ncontroller.listener.names=CONTROLLER\nlisteners={}\n{properties}",
        bound.join(",")
    );
    NodeSetup {
        static_config: Arc::new(StaticConfig::from_properties(&text).unwrap()),
        advertised_listeners,
        controller_listeners,
        shard_count: 1,
        process_memory: Default::default(),
        release_version: None,
        auto_format: AutoFormat::Always {
            cluster_id: Some(CLUSTER_ID.into()),
            scram_credentials: Vec::new(),
        },
    }
}

/// Returns the input with which `shard` passes a request to the node.
pub fn request_input(
    shard: ShardId,
    request: RequestId,
    (api_key, api_version): (ApiKey, i16),
    listener: &str,
    body: Bytes,
) -> NodeInput {
    let context = RequestContext {
        api_key,
        api_version,
        correlation_id: wire::CORRELATION_ID,
        client_id: None,
        client_address: [127, 0, 0, 1].into(),
        listener: listener.into(),
        principal: Principal::Anonymous,
        usage: None,
    };
    NodeInput::FromShard(NodeMessage::Request(NodeRequest { shard, request, context, body, envelope: None }))
}

/// A node on a simulated disk. The host collects the node's effects, and runs jobs on demand.
pub struct NodeHost {
    /// The node's disk.
    pub disk: SimulatedDisk,
    /// The time that is passed with every input.
    pub now: Now,
    /// The node.
    pub node: Node,
    /// The result of the boot.
    pub booted: BootInfo,
    /// Whether the node has emitted [`NodeEffect::Ready`].
    pub is_ready: bool,
    /// All emitted effects except jobs.
    pub effects: Vec<NodeEffect>,
    /// Jobs that have not run.
    pub jobs: Vec<NodeJob>,
    shard_count: u16,
    next_sequence: u64,
}

/// The fields of [`Booted`] other than the node.
#[allow(missing_docs, reason = "documented in `Booted`")]
pub struct BootInfo {
    pub image: Arc<MetadataImage>,
    pub cluster_id: String,
    pub broker_epoch: i64,
    pub kraft_version: i16,
    pub log_dirs: Vec<BootedLogDir>,
    pub is_cluster_mode: bool,
}

impl NodeHost {
    /// Boots a node, which does not serve yet. Errors: those of [`Node::boot`].
    pub fn boot(disk: &SimulatedDisk, setup: &NodeSetup, now: Now, seed: u64) -> Result<Self, BootError> {
        let Booted {
            node, image, cluster_id, broker_epoch, kraft_version, log_dirs, is_cluster_mode, ..
        } = Node::boot(disk.shared(), setup, now, seed)?;
        let kraft_version = kraft_version.get();
        Ok(Self {
            disk: disk.clone(),
            now,
            node,
            booted: BootInfo { image, cluster_id, broker_epoch, kraft_version, log_dirs, is_cluster_mode },
            is_ready: false,
            effects: Vec::new(),
            jobs: Vec::new(),
            shard_count: setup.shard_count,
            next_sequence: 0,
        })
    }

    /// Reports that every shard has opened its logs.
    pub fn shards_ready(&mut self) {
        for shard in (0..self.shard_count).map(ShardId) {
            self.handle(NodeInput::FromShard(NodeMessage::ShardReady { shard }));
        }
    }

    /// Passes an input to the node without polling its effects.
    pub fn handle(&mut self, input: NodeInput) {
        self.node.handle(input, self.now);
    }

    /// Collects the effects without running jobs.
    pub fn poll(&mut self) {
        while let Some(effect) = self.node.poll_effect() {
            self.is_ready |= matches!(effect, NodeEffect::Ready);
            match effect {
                NodeEffect::Run(job) => self.jobs.push(job),
                effect => self.effects.push(effect),
            }
        }
    }

    /// Runs jobs until none is left.
    pub fn run(&mut self) {
        self.poll();
        while !self.jobs.is_empty() {
            let done = self.jobs.remove(0).run();
            self.handle(NodeInput::JobDone(done));
            self.poll();
        }
    }

    /// Advances the clock, ticking at each of the node's deadlines.
    pub fn advance(&mut self, duration: Duration) {
        let end = self.now.mono + duration;
        while self.node.poll_deadline() <= end {
            self.set_time(self.node.poll_deadline().max(self.now.mono));
            self.handle(NodeInput::Tick);
            self.run();
        }
        self.set_time(end);
    }

    /// Advances the clock to `mono` without ticking.
    pub fn set_time(&mut self, mono: Monotonic) {
        self.now = advanced(self.now, mono.since(self.now.mono));
    }

    /// Sends a client's request through the last shard. The response appears in `effects`.
    pub fn send<R: Request>(&mut self, request: &R, version: i16) -> RequestId {
        let id = RequestId { connection: ConnectionId(7), sequence: self.next_sequence };
        self.next_sequence += 1;
        let shard = ShardId(self.shard_count - 1);
        let body = request.to_vec(version).into();
        self.handle(request_input(shard, id, (R::API_KEY, version), "PLAINTEXT", body));
        id
    }

    /// Returns the response to a request, if it has been sent.
    pub fn response<R: Request>(&self, id: RequestId, version: i16) -> Option<R::Response> {
        let frame = self.effects.iter().find_map(|effect| match effect {
            NodeEffect::Respond(response) if response.request == id => Some(response.frame.as_ref()),
            _ => None,
        })?;
        Some(wire::decode::<R>(frame.expect("the connection is not closed"), version))
    }

    /// Sends a request, runs all jobs, and returns the response.
    pub fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        let id = self.send(request, version);
        self.run();
        self.response::<R>(id, version).expect("the request gets a response")
    }
}
