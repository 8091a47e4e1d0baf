//! A broker with some state of every kind, which reports the cost of one request.
//!
//! The state is large enough that a response which repeats it for every element of a request exceeds the estimate.

use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::config::{Listener, StaticConfig};
use ottla_metadata::image::SecurityProtocol;
use ottla_protocol::api::{self, ApiKey};
use ottla_protocol::frame;
use ottla_protocol::message::Request;
use ottla_protocol::messages::*;
use ottla_protocol::wire::Writer;
use ottla_storage::io::simulated::SimulatedDisk;

use super::world::{NOW, TOPICS, World};
use crate::message::{NodeMessage, NodeRequest};
use crate::node::{AutoFormat, Node, NodeEffect, NodeInput, NodeSetup};
use crate::request::{ConnectionId, RequestContext, RequestId, ShardId};
use crate::shard::api::request_memory;

/// Name of an existing topic. Its id is 1.
pub const TOPIC: &str = TOPICS[0].0;
/// Ids of the existing classic, consumer, share and streams group.
pub const GROUPS: [&str; 4] = ["classic", "consumer", "share", "streams"];
/// Id of the one member of each group except the classic one, and the existing transactional id.
pub const MEMBER: &str = "m";
/// Cluster id of the controller.
pub const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

/// The measured cost of a request, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    /// The memory that the broker reserves for the request; 0 if the request is malformed.
    pub estimate: usize,
    /// Size of the response, without records that are sent from files.
    pub response: usize,
    /// Growth of the logs.
    pub written: usize,
}

/// The part of a broker that serves one API.
pub struct Fixture(Plane);

enum Plane {
    Data(Box<World>),
    Control(Box<Controller>),
}

struct Controller {
    node: Node,
    disk: SimulatedDisk,
    response_bytes: usize,
}

impl Fixture {
    /// The shards, or the control plane if that serves `api`.
    #[must_use]
    pub fn new(api: ApiKey) -> Self {
        let is_control = api != ApiKey::Fetch && crate::request::route::is_served_by_node(api, api::Listener::Controller);
        let mut fixture = Self(if is_control {
            Plane::Control(Box::new(Controller::new()))
        } else {
            let mut world = World::new();
            world.enable_all_group_types();
            world.pass(&[1]);
            world.run_jobs();
            Plane::Data(Box::new(world))
        });
        for frame in if is_control { controller_state() } else { coordinator_state() } {
            fixture.send(&frame);
        }
        fixture
    }

    /// Handles a request frame, without its length, and runs all that follows from it at once.
    pub fn send(&mut self, frame: &[u8]) -> Cost {
        let head = frame::decode_request_head(frame).expect("the header is valid");
        let body = &frame[head.body_start..];
        let estimate = request_memory::estimate(head.api_key, head.api_version, body).unwrap_or(0);
        let before = self.totals();
        match &mut self.0 {
            Plane::Data(world) => {
                world.request(0, frame);
                for _ in 0..4 {
                    world.run_jobs();
                    world.pass(&[1]);
                }
            }
            Plane::Control(controller) => {
                let context = RequestContext {
                    api_key: head.api_key,
                    api_version: head.api_version,
                    correlation_id: head.correlation_id,
                    client_id: None,
                    client_address: [127, 0, 0, 1].into(),
                    listener: "CONTROLLER".into(),
                    principal: crate::security::Principal::Anonymous,
                };
                let request = RequestId { connection: ConnectionId(0), sequence: 0 };
                let body = Bytes::copy_from_slice(body);
                let request = NodeRequest { shard: ShardId(0), request, context, body, envelope: None };
                controller.handle(NodeInput::FromShard(NodeMessage::Request(request)));
            }
        }
        let after = self.totals();
        let written = usize::try_from(after.1.saturating_sub(before.1)).unwrap_or(usize::MAX);
        Cost { estimate, response: after.0 - before.0, written }
    }

    /// Bytes of all responses and of all files.
    fn totals(&self) -> (usize, u64) {
        match &self.0 {
            Plane::Data(world) => (world.response_bytes, world.disk_bytes()),
            Plane::Control(controller) => (controller.response_bytes, controller.disk.space_used()),
        }
    }
}

impl Controller {
    fn new() -> Self {
        let config = StaticConfig::from_iter([
            ("process.roles", "broker,controller"),
            ("node.id", "1"),
            ("controller.listener.names", "CONTROLLER"),
            ("log.dirs", "/data"),
            ("listeners", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("ottla.allow.unenforced.security", "true"),
        ]);
        let listener = |name: &str, port| Listener {
            name: name.into(),
            security_protocol: SecurityProtocol::PLAINTEXT,
            host: "localhost".into(),
            port,
        };
        let setup = NodeSetup {
            static_config: Arc::new(config),
            advertised_listeners: vec![listener("PLAINTEXT", 9092)],
            controller_listeners: vec![listener("CONTROLLER", 9093)],
            shard_count: 1,
            process_memory: Default::default(),
            auto_format: AutoFormat::Always { cluster_id: Some(CLUSTER_ID.into()) },
        };
        let disk = SimulatedDisk::new(1);
        let node = Node::boot(disk.shared(), &setup, NOW, 1).expect("the configs are valid").node;
        let mut controller = Self { node, disk, response_bytes: 0 };
        controller.handle(NodeInput::FromShard(NodeMessage::ShardReady { shard: ShardId(0) }));
        controller
    }

    fn handle(&mut self, input: NodeInput) {
        self.node.handle(input, NOW);
        while let Some(effect) = self.node.poll_effect() {
            match effect {
                NodeEffect::Run(job) => self.node.handle(NodeInput::JobDone(job.run()), NOW),
                NodeEffect::Respond(response) => {
                    self.response_bytes += response.frame.map_or(0, |it| it.len())
                }
                NodeEffect::Fatal(failure) => panic!("the node failed: {failure}"),
                _ => {}
            }
        }
    }
}

fn encode<R: Request>(version: i16, request: &R) -> Vec<u8> {
    let mut writer = Writer::new();
    let _ = frame::begin_request(&mut writer, R::API_KEY, version, 0, Some(&"c".repeat(4_000)));
    request.encode(&mut writer, version);
    writer.into_vec().split_off(frame::FRAME_LENGTH_SIZE)
}

fn controller_state() -> Vec<Vec<u8>> {
    let topic = create_topics_request::CreatableTopic {
        name: TOPIC.into(),
        num_partitions: 20,
        replication_factor: 1,
        ..Default::default()
    };
    let acl = create_acls_request::AclCreation {
        resource_type: 2,
        resource_name: TOPIC.into(),
        resource_pattern_type: 3,
        principal: "User:a".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    vec![
        encode(7, &create_topics_request::CreateTopicsRequest { topics: vec![topic], ..Default::default() }),
        encode(3, &create_acls_request::CreateAclsRequest { creations: vec![acl] }),
    ]
}

fn coordinator_state() -> Vec<Vec<u8>> {
    let [classic, consumer, share, streams] = GROUPS.map(String::from);
    let partition = |partition_index| offset_commit_request::OffsetCommitRequestPartition {
        partition_index,
        committed_metadata: Some("x".repeat(4_000)),
        ..Default::default()
    };
    let commit = offset_commit_request::OffsetCommitRequest {
        group_id: classic.clone(),
        topics: vec![offset_commit_request::OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![partition(0), partition(1)],
            ..Default::default()
        }],
        ..Default::default()
    };
    let join = join_group_request::JoinGroupRequest {
        group_id: classic,
        session_timeout_ms: 60_000,
        protocol_type: "connect".into(),
        protocols: vec![join_group_request::JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: vec![0; 8_000].into(),
        }],
        ..Default::default()
    };
    let consumer = consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest {
        group_id: consumer,
        member_id: MEMBER.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let share = share_group_heartbeat_request::ShareGroupHeartbeatRequest {
        group_id: share,
        member_id: MEMBER.into(),
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        ..Default::default()
    };
    let subtopology = streams_group_heartbeat_request::Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![TOPIC.into()],
        ..Default::default()
    };
    let streams = streams_group_heartbeat_request::StreamsGroupHeartbeatRequest {
        group_id: streams,
        member_id: MEMBER.into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(streams_group_heartbeat_request::Topology {
            epoch: 0,
            subtopologies: vec![subtopology],
        }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some(MEMBER.into()),
        ..Default::default()
    };
    let init = init_producer_id_request::InitProducerIdRequest {
        transactional_id: Some(MEMBER.into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    vec![
        encode(8, &commit),
        encode(3, &join),
        encode(1, &consumer),
        encode(1, &share),
        encode(0, &streams),
        encode(4, &init),
    ]
}
