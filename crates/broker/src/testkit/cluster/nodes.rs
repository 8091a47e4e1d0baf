//! The control planes of the machines, and their clients.

use std::mem::take;
use std::time::Duration;

use ottla_metadata::features::{KRAFT_VERSION, supported_features};
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::api_versions_response::{ApiVersionsResponse, SupportedFeatureKey};
use ottla_protocol::time::Now;
use ottla_protocol::types::BrokerId;
use ottla_storage::io::simulated::SimulatedDisk;

use super::{Cluster, Event, Sender};
use crate::message::NodeMessage;
use crate::node::{NodeEffect, NodeInput, NodeSetup};
use crate::peer::{PeerError, PeerRequest, PeerResponse, PeerResponseBody};
use crate::request::{ConnectionId, RequestId, ShardId};
use crate::shard::ShardInput;
use crate::testkit::node::{self, NodeHost, request_input};
use crate::testkit::wire::{self, PeerCall};
use crate::testkit::{BrokerHost, Options, START};

impl Cluster {
    /// Boots the control planes `ids` without shards. Their messages and disk jobs take time.
    pub fn of_nodes(ids: &[i32], setup: fn(i32) -> NodeSetup, now: Now) -> Self {
        let latency = Duration::from_micros(200);
        let disk_time = Duration::from_millis(1);
        let mut cluster = Self { setup, latency, disk_time, log_open_time: latency, ..Self::empty(now) };
        for id in ids {
            cluster.disks.insert(*id, SimulatedDisk::new(id.unsigned_abs().into()));
            cluster.boot(*id);
        }
        cluster
    }

    /// Starts machine 1 as a single node, with a control plane that is wired to its shards.
    pub fn single_node(shard_count: u16, configs: &[(&'static str, &'static str)]) -> Self {
        let properties: String = configs.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        let setup =
            node::setup(1, "broker,controller", [9092, 9093], &format!("log.dirs=/data\n{properties}"));
        let disk = SimulatedDisk::new(1);
        let mut node = NodeHost::boot(&disk, &NodeSetup { shard_count, ..setup }, START, 1).unwrap();
        let options = Options {
            shard_count,
            broker_configs: configs.to_vec(),
            first_directory_id: node.booted.log_dirs[0].directory_id.0.as_u128(),
            ..Options::default()
        };
        let mut broker = BrokerHost::new(options, START);
        broker.image = node.booted.image.clone();
        broker.boot(true);
        node.shards_ready();
        let mut cluster = Self::empty(START);
        cluster.disks.insert(1, disk);
        cluster.brokers.insert(1, broker);
        cluster.nodes.insert(1, node);
        cluster.drain(1);
        cluster.advance(Duration::ZERO);
        cluster
    }

    /// Boots a control plane from its disk.
    pub fn boot(&mut self, id: i32) {
        let seed = self.sequence + u64::from(id.unsigned_abs());
        let host = NodeHost::boot(&self.disks[&id], &(self.setup)(id), self.now_of(id), seed).unwrap();
        if !host.booted.is_cluster_mode {
            // In single-node mode the shards open their logs at once.
            self.open_logs(id);
        }
        self.nodes.insert(id, host);
        self.drain(id);
    }

    fn open_logs(&mut self, id: i32) {
        let ready = NodeInput::FromShard(NodeMessage::ShardReady { shard: ShardId(0) });
        self.schedule(self.log_open_time, Event::NodeInput(id, ready));
    }

    /// Passes an input to a control plane if it is running, and performs its effects.
    pub fn handle(&mut self, id: i32, input: NodeInput) {
        let now = self.now_of(id);
        if let Some(host) = self.nodes.get_mut(&id) {
            host.now = now;
            host.handle(input);
            self.drain(id);
        }
    }

    /// Performs the effects of a control plane.
    pub fn drain(&mut self, id: i32) {
        let host = self.nodes.get_mut(&id).unwrap();
        host.poll();
        let effects = take(&mut host.effects);
        for job in take(&mut host.jobs) {
            self.schedule(self.disk_time, Event::NodeInput(id, NodeInput::JobDone(job.run())));
        }
        for effect in effects {
            match (effect, self.brokers.get_mut(&id)) {
                (NodeEffect::SendToPeer(request), _) => {
                    self.schedule(self.latency, Event::Request(Sender { machine: id, shard: None }, request));
                }
                (NodeEffect::Publish { image, changes }, Some(broker)) => {
                    broker.publish_image(&image, &changes)
                }
                (NodeEffect::ProducerIds { shard, block }, Some(broker)) => {
                    broker.handle_at(shard, ShardInput::ProducerIds(block));
                }
                (NodeEffect::Respond(response), Some(broker)) => {
                    broker.handle_at(response.shard, ShardInput::NodeResponse(response));
                }
                (NodeEffect::Respond(response), None) => {
                    assert_eq!(response.shard, ShardId(0), "the node has one shard");
                    self.on_response(id, response.request, response.frame);
                }
                (NodeEffect::StartShards(_), None) => self.open_logs(id),
                (NodeEffect::Ready, _) => {
                    let own = self.nodes[&id].node.image().cluster.broker(BrokerId(id));
                    assert!(
                        own.is_none_or(|broker| !broker.fenced),
                        "node {id} is ready while its image shows it fenced"
                    );
                }
                (NodeEffect::Fatal(failure), _) => panic!("node {id} at {:?}: {failure}", self.now.mono),
                _ => {}
            }
        }
    }

    pub(super) fn deliver_to_node(&mut self, from: Sender, to: i32, request: &PeerRequest) {
        let (call, body) = PeerCall::new(request);
        let PeerCall { api_key, version, .. } = call;
        if api_key == ApiKey::ApiVersions {
            // In a real node the shards serve ApiVersions.
            let range = supported_features()[KRAFT_VERSION];
            let feature = SupportedFeatureKey {
                name: KRAFT_VERSION.to_string(),
                min_version: range.min,
                max_version: range.max,
            };
            let response = ApiVersionsResponse { supported_features: vec![feature], ..Default::default() };
            let body = PeerResponseBody { api_key, version, body: response.to_vec(version).into() };
            return self.reply(from, PeerResponse::to(request, Ok(body)));
        }
        if !crate::request::route::is_served_by_node(api_key, Listener::Controller) {
            return self.reply(from, call.complete(Err(PeerError::UnsupportedVersion)));
        }
        let id = self.request_id();
        self.in_flight.insert((to, id), (from, call));
        self.handle(to, request_input(ShardId(0), id, (api_key, version), "CONTROLLER", body.into()));
    }

    /// Returns a new id for a request to a control plane.
    pub fn request_id(&mut self) -> RequestId {
        self.sequence += 1;
        RequestId { connection: ConnectionId(9), sequence: self.sequence }
    }

    /// Sends a client's request to a control plane, and returns the response.
    pub fn call<R: Request>(&mut self, to: i32, request: &R, version: i16) -> R::Response {
        self.call_by(to, "PLAINTEXT", request, version)
    }

    /// Like [`Self::call`], through `listener`.
    pub fn call_by<R: Request>(&mut self, to: i32, listener: &str, request: &R, version: i16) -> R::Response {
        let id = self.request_id();
        let body = request.to_vec(version).into();
        self.handle(to, request_input(ShardId(0), id, (R::API_KEY, version), listener, body));
        self.wait_for_response::<R>(to, id, version)
    }

    /// Runs until the machine `from` has responded to the request `id`, and returns the response.
    pub fn wait_for_response<R: Request>(&mut self, from: i32, id: RequestId, version: i16) -> R::Response {
        self.run_until("the response arrives", |cluster| cluster.responses.contains_key(&(from, id)));
        let frame = self.responses.remove(&(from, id)).flatten().expect("the connection stays open");
        wire::decode::<R>(&frame, version)
    }

    pub(super) fn describe_nodes(&self) -> String {
        let describe = |(id, host): (&i32, &NodeHost)| {
            format!("\n{id}: ready {} {:?}", host.is_ready, host.node.image().provenance)
        };
        self.nodes.iter().map(describe).collect()
    }
}
