//! Tests of the authorize stage, through a real shard.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_metadata::config::StaticConfig;
use ottla_metadata::delta::MetadataChanges;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame::{self, FRAME_LENGTH_SIZE};
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnRequest;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::messages::read_share_group_state_request::{
    PartitionData, ReadShareGroupStateRequest, ReadStateData,
};
use ottla_protocol::messages::vote_request::VoteRequest;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{BrokerId, DirectoryId, Uuid};
use ottla_protocol::wire::{Reader, Writer};
use ottla_storage::io::Disk;
use ottla_storage::io::simulated::SimulatedDisk;

use crate::config::internal_topics::internal_context;
use crate::config::source::ConfigResolver;
use crate::message::{BootedLogDir, NodeMessage};
use crate::request::connection::ConnectionState;
use crate::request::response::{Dispatch, ResponseSink};
use crate::request::{ConnectionId, RequestId, RequestOrigin, ShardId};
use crate::security::Principal;
use crate::shard::{Identity, LogDirs, Shard, ShardEffect, ShardInput, ShardSetup};

const NOW: Now = Now { wall: Timestamp(1_700_000_000_000), mono: Monotonic(0) };

/// Authorizer configs. No test has ACLs, so with an authorizer the client may do nothing.
const OPEN: Option<&str> = None;
const CLOSED: Option<&str> = Some("org.apache.kafka.metadata.authorizer.StandardAuthorizer");

fn start(authorizer: Option<&str>) -> Shard {
    start_shard(ShardId(0), authorizer)
}

fn start_shard(id: ShardId, authorizer: Option<&str>) -> Shard {
    let disk = SimulatedDisk::new(1);
    let path = PathBuf::from("/data");
    disk.create_dir_all(&path).unwrap();
    let dir = BootedLogDir {
        index: 0,
        path,
        directory_id: DirectoryId(Uuid::from_u128(1000)),
        clean_shutdown: true,
        may_have_lost_writes: false,
        is_copy: false,
        is_offline: false,
        replicas: Vec::new(),
        copies: Vec::new(),
        missing: Vec::new(),
        trashed: Vec::new(),
        journal: None,
        background_flushes: ottla_protocol::budget::Budget::default(),
    };
    let configs = [
        ("node.id", "1"),
        ("process.roles", "broker,controller"),
        ("controller.listener.names", "CONTROLLER"),
        ("listeners", "CLIENT://localhost:1,INTERNAL://localhost:2,CONTROLLER://localhost:3"),
        ("listener.security.protocol.map", "CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT"),
        ("inter.broker.listener.name", "INTERNAL"),
        ("controller.quorum.voters", "1@localhost:3"),
        ("log.dirs", "/data"),
    ];
    let configs = configs.into_iter().chain(authorizer.map(|class| ("authorizer.class.name", class)));
    let setup = ShardSetup {
        schemas: None,
        id,
        shard_count: 1,
        step_size: ShardSetup::STEP_SIZE,
        identity: Identity {
            cluster_id: "cluster".into(),
            node_id: BrokerId(1),
            kraft_version: Default::default(),
            origin: Default::default(),
            clock: Default::default(),
        },
        disk: Arc::new(disk),
        log_dirs: LogDirs::new(&[dir]),
        config_source: ConfigResolver::new(Arc::new(StaticConfig::from_iter(configs)), BrokerId(1)),
        image: Arc::default(),
        budgets: Default::default(),
        remote_storage: None,
        seed: 7,
        secret_seed: [0; 32],
    };
    let mut shard = Shard::new(setup, NOW).unwrap();
    while shard.poll_effect().is_some() {}
    shard
}

fn request_id() -> RequestId {
    RequestId { connection: ConnectionId::new(ShardId(0), 0), sequence: 0 }
}

fn decode<R: Request>(sink: &ResponseSink, version: i16) -> R::Response {
    let mut reader = Reader::new(&sink.bytes[FRAME_LENGTH_SIZE..]);
    frame::decode_response_head(&mut reader, R::API_KEY, version).unwrap();
    R::Response::decode(&mut reader, version).unwrap()
}

/// Sends a request in its newest version. Returns the immediate response, or the dispatch if there is none.
fn call<R: Request>(shard: &mut Shard, listener: &str, request: &R) -> Result<R::Response, Dispatch> {
    let version = R::API_KEY.max_stable_version();
    let id = request_id();
    let mut writer = Writer::new();
    let _ = frame::begin_request(&mut writer, R::API_KEY, version, 1, None);
    request.encode(&mut writer, version);
    let mut connection = ConnectionState::new(id.connection, ([127, 0, 0, 1], 1).into(), listener.into());
    let mut sink = ResponseSink::default();
    match shard.request(&mut connection, id, &writer.into_vec()[FRAME_LENGTH_SIZE..], &mut sink, NOW) {
        Dispatch::Done => Ok(decode::<R>(&sink, version)),
        other => Err(other),
    }
}

fn fetch_error(shard: &mut Shard, listener: &str, replica_id: i32) -> ErrorCode {
    let request = FetchRequest {
        replica_state: ReplicaState { replica_id, replica_epoch: 1 },
        topics: vec![FetchTopic { partitions: vec![FetchPartition::default()], ..Default::default() }],
        ..Default::default()
    };
    call(shard, listener, &request).unwrap().responses[0].partitions[0].error_code.into()
}

#[test]
fn follower_fetch_needs_inter_broker_listener_or_with_authorizer_cluster_action() {
    let allowed = ErrorCode::UNKNOWN_TOPIC_ID;
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    assert_eq!(fetch_error(&mut start(OPEN), "CLIENT", 2), denied);
    assert_eq!(fetch_error(&mut start(OPEN), "INTERNAL", 2), allowed);
    assert_eq!(fetch_error(&mut start(CLOSED), "INTERNAL", 2), denied);
}

#[test]
fn inter_broker_requests_are_denied_on_client_listener() {
    let shard = &mut start(OPEN);
    let denied = i16::from(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    assert_eq!(call(shard, "CLIENT", &AddPartitionsToTxnRequest::default()).unwrap().error_code, denied);
    let find =
        FindCoordinatorRequest { key_type: 2, coordinator_keys: vec!["k".into()], ..Default::default() };
    assert_eq!(call(shard, "CLIENT", &find).unwrap().coordinators[0].error_code, denied);
    let topics = vec![ReadStateData { partitions: vec![PartitionData::default()], ..Default::default() }];
    let read = ReadShareGroupStateRequest { group_id: "g".into(), topics };
    assert_eq!(call(shard, "CLIENT", &read).unwrap().results[0].partitions[0].error_code, denied);
    assert!(shard.poll_effect().is_none());
}

#[test]
fn internal_request_bypasses_authorizer_and_listener_rule() {
    let mut shard = start(CLOSED);
    let context = internal_context(AddPartitionsToTxnRequest::API_KEY);
    let version = context.api_version;
    let body = AddPartitionsToTxnRequest::default().to_vec(version);
    super::handle_internal(&mut shard.apis(), RequestOrigin { request: request_id(), context }, &body, NOW);
    shard.end_round(NOW);
    let Some(ShardEffect::Respond { response, .. }) = shard.poll_effect() else { panic!("no response") };
    assert_eq!(decode::<AddPartitionsToTxnRequest>(&response, version).error_code, 0);
}

#[test]
fn controller_shard_decides_only_after_node_has_caught_up() {
    let shard = &mut start_shard(ShardId(1), CLOSED);
    for (caught_up, code) in [(false, -1), (true, 31)] {
        let changes = Arc::new(MetadataChanges { acls: true, caught_up, ..Default::default() });
        shard.handle(ShardInput::Publish { image: Arc::default(), changes }, NOW);
        assert_eq!(call(shard, "CONTROLLER", &VoteRequest::default()).unwrap().error_code, code);
    }
}

#[test]
fn requested_topic_is_created_as_client_and_coordinator_topic_as_node() {
    let shard = &mut start(OPEN);
    let topic = MetadataRequestTopic { name: Some("orders".into()), ..Default::default() };
    call(shard, "CLIENT", &MetadataRequest { topics: Some(vec![topic]), ..Default::default() }).unwrap();
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    call(shard, "CLIENT", &find).unwrap();
    let principals = std::iter::from_fn(|| shard.poll_effect()).filter_map(|effect| match effect {
        ShardEffect::ToNode(NodeMessage::Request(request)) => Some(request.context.principal),
        _ => None,
    });
    assert_eq!(principals.collect::<Vec<_>>(), [Principal::Anonymous, Principal::Internal]);
}
