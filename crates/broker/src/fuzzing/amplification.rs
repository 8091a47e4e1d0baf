//! A broker with some state of every kind, which reports the cost of one request.
//!
//! The state is large enough that a response which repeats it for every element of a request exceeds the
//! estimate.

use bytes::Bytes;
use ottla_protocol::api::{self, ApiKey};
use ottla_protocol::frame;
use ottla_protocol::message::Request;
use ottla_protocol::messages::*;
use ottla_storage::io::simulated::SimulatedDisk;

use super::execution::{Execution, TOPICS};
use crate::node::NodeEffect;
use crate::request::{ConnectionId, RequestId, ShardId};
use crate::shard::api::request_memory;
pub use crate::testkit::node::CLUSTER_ID;
use crate::testkit::node::{self, NodeHost};
use crate::testkit::{START, wire};

/// Name of an existing topic. Its id is 1.
pub const TOPIC: &str = TOPICS[0].name;
/// Ids of the existing classic, consumer, share and streams group.
pub const GROUPS: [&str; 4] = ["classic", "consumer", "share", "streams"];
/// Id of the one member of each group except the classic one, and the existing transactional id.
pub const MEMBER: &str = "m";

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
    Data(Box<Execution>),
    Control(Box<NodeHost>),
}

impl Fixture {
    /// Starts the shards, or the control plane if that serves `api`, and gives them their state.
    #[must_use]
    pub fn new(api: ApiKey) -> Self {
        let is_control =
            api != ApiKey::Fetch && crate::request::route::is_served_by_node(api, api::Listener::Controller);
        let mut fixture = Self(if is_control {
            Plane::Control(Box::new(start_controller()))
        } else {
            let mut execution = Execution::new();
            execution.enable_all_group_types();
            execution.advance(&[1]);
            execution.run_jobs();
            Plane::Data(Box::new(execution))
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

        let before = self.disk_bytes();
        let response = match &mut self.0 {
            Plane::Data(execution) => {
                execution.response_bytes = 0;
                execution.request(0, frame);
                for _ in 0..4 {
                    execution.run_jobs();
                    execution.advance(&[1]);
                }
                execution.response_bytes
            }
            Plane::Control(host) => {
                let id = RequestId { connection: ConnectionId(0), sequence: 0 };
                let api = (head.api_key, head.api_version);
                let body = Bytes::copy_from_slice(body);
                host.handle(node::request_input(ShardId(0), id, api, "CONTROLLER", body));
                host.run();
                let sizes = host.effects.drain(..).map(|effect| match effect {
                    NodeEffect::Respond(response) => response.frame.map_or(0, |frame| frame.len()),
                    NodeEffect::Fatal(failure) => panic!("the node failed: {failure}"),
                    _ => 0,
                });
                sizes.sum()
            }
        };

        let written = usize::try_from(self.disk_bytes().saturating_sub(before)).unwrap_or(usize::MAX);
        Cost { estimate, response, written }
    }

    fn disk_bytes(&self) -> u64 {
        match &self.0 {
            Plane::Data(execution) => execution.host.disk.space_used(),
            Plane::Control(host) => host.disk.space_used(),
        }
    }
}

fn start_controller() -> NodeHost {
    let properties = "log.dirs=/data\nsuper.users=User:ANONYMOUS\n\
                      authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";
    let setup = node::setup(1, "broker,controller", [9092, 9093], properties);
    let mut host = NodeHost::boot(&SimulatedDisk::new(1), &setup, START, 1).expect("the configs are valid");
    host.shards_ready();
    host.run();
    host
}

fn encode<R: Request>(version: i16, request: &R) -> Vec<u8> {
    wire::encode(&"c".repeat(4_000), version, request)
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

/// Returns the requests that create a group of each type, committed offsets and a transactional id.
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
