//! Classic consumer groups: members, offsets, and loading and unloading of coordinators.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::shard::ShardInput;
use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::{self, OFFSETS, ORDERS, ORDERS_AGAIN, PAYMENTS};
use ottla_broker::testkit::requests::{batch, produce_to};
use ottla_broker::testkit::wire::{encode, newest};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Request;
use ottla_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use ottla_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;
use ottla_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::messages::join_group_response::JoinGroupResponse;
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_delete_request::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_protocol::types::{TopicId, Uuid};
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};

use crate::data_plane::setup;

const GROUP: &str = "billing";

fn join(member_id: &str) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        member_id: member_id.to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".to_owned(),
            metadata: Bytes::from_static(b"m"),
        }],
        ..Default::default()
    }
}

/// Joins the group as its only member.
fn join_alone(host: &mut BrokerHost) -> JoinGroupResponse {
    let first = host.call_deferred(&join(""));
    assert_eq!(first.error_code, ErrorCode::MEMBER_ID_REQUIRED.0);
    let joined = host.call_deferred(&join(&first.member_id));
    assert_eq!((joined.error_code, joined.generation_id, joined.members.len()), (0, 1, 1));
    joined
}

fn sync(joined: &JoinGroupResponse) -> SyncGroupRequest {
    SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        protocol_type: Some("consumer".to_owned()),
        protocol_name: Some("range".to_owned()),
        assignments: vec![SyncGroupRequestAssignment {
            member_id: joined.member_id.clone(),
            assignment: Bytes::from_static(b"all"),
        }],
        ..Default::default()
    }
}

pub(crate) fn commit(topics: &[(&str, TopicId, &[i32])], offset: i64) -> OffsetCommitRequest {
    let topics = topics.iter().map(|(name, id, partitions)| OffsetCommitRequestTopic {
        name: (*name).to_owned(),
        topic_id: id.0,
        partitions: partitions
            .iter()
            .map(|partition_index| OffsetCommitRequestPartition {
                partition_index: *partition_index,
                committed_offset: offset,
                ..Default::default()
            })
            .collect(),
    });
    OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        generation_id_or_member_epoch: -1,
        retention_time_ms: -1,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn fetch_offsets(topics: Option<&[(TopicId, &[i32])]>) -> OffsetFetchRequest {
    let topics = topics.map(|topics| {
        let topics = topics.iter().map(|(id, partitions)| OffsetFetchRequestTopics {
            topic_id: id.0,
            partition_indexes: partitions.to_vec(),
            ..Default::default()
        });
        topics.collect()
    });
    let group = OffsetFetchRequestGroup { group_id: GROUP.to_owned(), topics, ..Default::default() };
    OffsetFetchRequest { groups: vec![group], ..Default::default() }
}

#[test]
fn repeated_partition_in_offset_fetch_is_returned_once() {
    let mut host = setup::with_groups();
    host.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, &[0, 1])], 7));
    let requested: &[(TopicId, &[i32])] = &[(ORDERS.id, &[1, 0, 1, 1]), (ORDERS.id, &[0])];
    let response: Vec<_> = committed(&mut host, Some(requested)).iter().map(|p| (p.1, p.2)).collect();
    assert_eq!(response, [(1, 7), (0, 7)]);
}

/// Returns `(topic id, partition, offset, error code)` for each partition in the group's OffsetFetch
/// response.
pub(crate) fn committed(
    host: &mut BrokerHost,
    topics: Option<&[(TopicId, &[i32])]>,
) -> Vec<(Uuid, i32, i64, i16)> {
    let response = host.call_deferred(&fetch_offsets(topics));
    let group = &response.groups[0];
    assert_eq!(group.error_code, 0);
    let partitions = group.topics.iter().flat_map(|topic| {
        let of_topic = topic.partitions.iter();
        of_topic.map(|p| (topic.topic_id, p.partition_index, p.committed_offset, p.error_code))
    });
    partitions.collect()
}

#[test]
fn group_and_offsets_survive_restart() {
    let mut host = setup::with_groups();
    let joined = join_alone(&mut host);
    assert_eq!((&joined.leader, joined.protocol_name.as_deref()), (&joined.member_id, Some("range")));
    let synced = host.call_deferred(&sync(&joined));
    assert_eq!((synced.error_code, synced.assignment), (0, Bytes::from_static(b"all")));
    let commit = OffsetCommitRequest {
        generation_id_or_member_epoch: 1,
        member_id: joined.member_id.clone(),
        ..commit(&[(ORDERS.name, ORDERS.id, &[0, 1])], 7)
    };
    let committed_now = host.call_deferred(&commit);
    assert!(committed_now.topics[0].partitions.iter().all(|partition| partition.error_code == 0));
    host.restart();
    assert_eq!(committed(&mut host, None), [(ORDERS.id.0, 0, 7, 0), (ORDERS.id.0, 1, 7, 0)]);
    let heartbeat = HeartbeatRequest {
        group_id: GROUP.to_owned(),
        generation_id: 1,
        member_id: joined.member_id.clone(),
        ..Default::default()
    };
    assert_eq!(host.call_deferred(&heartbeat).error_code, 0, "the generation goes on");
    let listed = host.call_deferred(&ListGroupsRequest::default());
    let listed: Vec<_> =
        listed.groups.iter().map(|g| (g.group_id.as_str(), g.group_state.as_str())).collect();
    assert_eq!(listed, [(GROUP, "Stable")]);
}

#[test]
fn commit_is_acknowledged_after_sync_and_survives_power_loss() {
    let mut host = setup::with_groups();
    let id = host.send(10, &commit(&[(ORDERS.name, ORDERS.id, &[0])], 7)).pending();
    assert_eq!(host.take_response::<OffsetCommitRequest>(id, 10), None, "not before the sync");
    host.run_jobs();
    assert!(host.take_response::<OffsetCommitRequest>(id, 10).is_some());
    host.crash(CrashMode::LoseUnsynced);
    assert_eq!(committed(&mut host, None), [(ORDERS.id.0, 0, 7, 0)]);
}

#[test]
fn rejected_commit_does_not_fail_others_in_same_round() {
    let mut host = setup::with_groups();
    let mut large = commit(&[(ORDERS.name, ORDERS.id, &[0; 400])], 1);
    for partition in &mut large.topics[0].partitions {
        partition.committed_metadata = Some("m".repeat(4000));
    }
    let small = commit(&[(ORDERS.name, ORDERS.id, &[0])], 7);
    let ids = [large, small].map(|request| host.send_in_round(&encode("test", 10, &request)).pending());
    host.drain();
    host.run_jobs();
    let errors = ids.map(|id| {
        let response = host.take_response::<OffsetCommitRequest>(id, 10).unwrap();
        response.topics[0].partitions[0].error_code
    });
    assert_eq!(errors, [ErrorCode::INVALID_COMMIT_OFFSET_SIZE.0, ErrorCode::NONE.0]);
}

#[test]
fn commit_rejects_only_unknown_partitions() {
    let mut host = setup::with_groups();
    let unknown = TopicId(Uuid::from_u128(9));
    let request = commit(&[("nowhere", unknown, &[0]), (ORDERS.name, ORDERS.id, &[0, 5])], 7);
    let response = host.call_deferred(&request);
    let mut errors: Vec<_> = response
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|p| (topic.topic_id, p.partition_index, p.error_code)))
        .collect();
    errors.sort();
    let gone = ErrorCode::UNKNOWN_TOPIC_ID.0;
    let missing = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
    assert_eq!(errors, [(unknown.0, 0, gone), (ORDERS.id.0, 0, 0), (ORDERS.id.0, 5, missing)]);
    assert_eq!(response.topics.len(), 2, "a topic is listed once");
    // An empty commit succeeds without validating the member.
    let none = OffsetCommitRequest { generation_id_or_member_epoch: 77, topics: vec![], ..request };
    assert_eq!(host.call_deferred(&none).topics, []);
}

#[test]
fn offset_fetch_returns_topic_ids_and_errors_for_unknown_ids() {
    let mut host = setup::with_groups();
    host.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, &[0])], 7));
    let unknown = TopicId(Uuid::from_u128(9));
    assert_eq!(
        committed(&mut host, Some(&[(unknown, &[3]), (ORDERS.id, &[0, 1])])),
        [(ORDERS.id.0, 0, 7, 0), (ORDERS.id.0, 1, -1, 0), (unknown.0, 3, -1, ErrorCode::UNKNOWN_TOPIC_ID.0)]
    );
    let by_name = host.send(9, &fetch_offsets(None)).pending();
    let by_name = host.take_response::<OffsetFetchRequest>(by_name, 9).unwrap();
    assert_eq!(by_name.groups[0].topics[0].name, ORDERS.name);
}

#[test]
fn offset_delete_rejects_only_unknown_partitions() {
    let mut host = setup::with_groups();
    host.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, &[0, 1])], 7));
    let partition = |partition_index| OffsetDeleteRequestPartition { partition_index };
    let topic = |name: &str, partitions| OffsetDeleteRequestTopic { name: name.to_owned(), partitions };
    let mut request = OffsetDeleteRequest {
        group_id: GROUP.to_owned(),
        topics: vec![
            topic(ORDERS.name, vec![partition(0), partition(9)]),
            topic("nowhere", vec![partition(0)]),
        ],
    };
    let response = host.call_deferred(&request);
    let errors = |response: &ottla_protocol::messages::offset_delete_response::OffsetDeleteResponse| {
        let topics = response.topics.iter();
        topics
            .flat_map(|t| t.partitions.iter().map(|p| (t.name.clone(), p.partition_index, p.error_code)))
            .collect::<Vec<_>>()
    };
    let missing = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
    assert_eq!(
        errors(&response),
        [
            (ORDERS.name.to_owned(), 0, 0),
            (ORDERS.name.to_owned(), 9, missing),
            ("nowhere".to_owned(), 0, missing)
        ]
    );
    assert_eq!(committed(&mut host, None), [(ORDERS.id.0, 1, 7, 0)]);
    request.group_id = "unknown".to_owned();
    let response = host.call_deferred(&request);
    assert_eq!((response.error_code, response.topics.len()), (ErrorCode::GROUP_ID_NOT_FOUND.0, 0));
}

#[test]
fn repeated_group_is_returned_once() {
    let mut host = setup::with_groups();
    host.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, &[0])], 7));
    let names = || vec![GROUP.to_owned(), "unknown".to_owned(), GROUP.to_owned()];
    let describe = DescribeGroupsRequest { groups: names(), include_authorized_operations: true };
    let described = host.call_deferred(&describe).groups;
    let described: Vec<_> =
        described.iter().map(|g| (&*g.group_id, g.error_code, g.authorized_operations)).collect();
    let not_found = ErrorCode::GROUP_ID_NOT_FOUND.0;
    let operations = (1 << 3) | (1 << 6) | (1 << 8) | (1 << 10) | (1 << 11);
    assert_eq!(described, [(GROUP, 0, operations), ("unknown", not_found, i32::MIN)]);
    let mut fetch = fetch_offsets(None);
    fetch.groups.push(fetch.groups[0].clone());
    assert_eq!(host.call_deferred(&fetch).groups.len(), 1);
    let deleted = host.call_deferred(&DeleteGroupsRequest { groups_names: names() }).results;
    let deleted: Vec<_> = deleted.iter().map(|result| (&*result.group_id, result.error_code)).collect();
    assert_eq!(deleted, [(GROUP, 0), ("unknown", not_found)]);
}

#[test]
fn recreated_topic_has_no_committed_offsets() {
    let topics = vec![ORDERS, PAYMENTS, OFFSETS];
    let mut host = setup::start(Options { topics, ..Options::default() });
    host.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, &[0]), (PAYMENTS.name, PAYMENTS.id, &[0])], 7));
    host.publish(&[metadata::delete(ORDERS)]);
    host.run_jobs();
    host.publish(&metadata::create(ORDERS_AGAIN));
    assert_eq!(committed(&mut host, None), [(PAYMENTS.id.0, 0, 7, 0)]);
    host.restart();
    assert_eq!(committed(&mut host, None), [(PAYMENTS.id.0, 0, 7, 0)]);
}

#[test]
fn find_coordinator_creates_missing_offsets_topic() {
    let mut host = setup::broker();
    let find = FindCoordinatorRequest { coordinator_keys: vec![GROUP.to_owned()], ..Default::default() };
    let response = host.call(&find);
    assert_eq!(response.coordinators[0].error_code, ErrorCode::COORDINATOR_NOT_AVAILABLE.0);
    assert_eq!(host.take_node_requests().len(), 1, "the control plane gets a request to create the topic");
    host.call(&find);
    assert_eq!(host.take_node_requests().len(), 0, "once");
    assert_eq!(host.call_deferred(&join("")).error_code, ErrorCode::NOT_COORDINATOR.0);
    assert_eq!(host.call_deferred(&ListGroupsRequest::default()).error_code, 0);
    host.publish(&metadata::create(OFFSETS));
    let found = &host.call(&find).coordinators[0];
    assert_eq!((found.error_code, found.node_id, &*found.host, found.port), (0, 1, "localhost", 9092));
    join_alone(&mut host);
}

#[test]
fn coordinator_with_unparsable_log_is_not_loaded() {
    let mut host = setup::with_groups();
    host.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, &[0])], 7));
    // The admin client may write anything: here a record without a key.
    let produce = produce_to(OFFSETS, 0, 1, batch(host.now, &["nonsense"]));
    let rejected = host.send_as("__admin_client", 12, &produce).response();
    assert_eq!(
        rejected.responses[0].partition_responses[0].error_code,
        ErrorCode::INVALID_RECORD.0,
        "compacted"
    );
    let mut keyed = ottla_protocol::record::BatchBuilder::new(Default::default());
    keyed.append(host.now.wall, Some(b"\0\x01\xff"), Some(b"nonsense"), &[]).unwrap();
    let produce = produce_to(OFFSETS, 0, 1, keyed.build().into());
    assert_eq!(
        host.send_as("__admin_client", 12, &produce).response().responses[0].partition_responses[0]
            .error_code,
        0
    );
    assert_eq!(committed(&mut host, None), [(ORDERS.id.0, 0, 7, 0)], "the loaded coordinator keeps serving");
    host.restart();
    for _ in 0..2 {
        let response = host.call_deferred(&fetch_offsets(None));
        assert_eq!(response.groups[0].error_code, ErrorCode::NOT_COORDINATOR.0);
    }
    assert_eq!(host.call_deferred(&ListGroupsRequest::default()).groups, []);
    host.run_until_idle();
}

/// Starts a broker that has just begun to load an 800 kB log, whose last commit is offset 199.
fn with_long_log() -> BrokerHost {
    let mut host = setup::with_groups();
    write_long_log(&mut host);
    host.restart();
    host
}

fn write_long_log(host: &mut BrokerHost) {
    let text = "x".repeat(4000);
    for offset in 0..200 {
        let mut request = commit(&[(ORDERS.name, ORDERS.id, &[0])], offset);
        request.topics[0].partitions[0].committed_metadata = Some(text.clone());
        host.call_deferred(&request);
    }
}

fn load_job_count(host: &BrokerHost) -> usize {
    host.jobs.iter().filter(|(_, job)| matches!(job, Job::Load { .. })).count()
}

/// Sends a request without letting the load progress.
fn call_during_load<R: Request>(host: &mut BrokerHost, request: &R) -> R::Response
where
    R::Response: std::fmt::Debug,
{
    let id = host.send(newest(R::API_KEY), request).pending();
    host.take_response::<R>(id, newest(R::API_KEY)).expect("an immediate response")
}

#[test]
fn long_log_loads_in_slices_while_clients_get_load_in_progress() {
    let mut host = with_long_log();
    let loading = call_during_load(&mut host, &fetch_offsets(None));
    assert_eq!(loading.groups[0].error_code, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0);
    let heartbeat = HeartbeatRequest { group_id: GROUP.to_owned(), ..Default::default() };
    assert_eq!(call_during_load(&mut host, &heartbeat).error_code, 0, "heartbeats succeed during the load");
    let listed = call_during_load(&mut host, &ListGroupsRequest::default());
    assert_eq!(listed.error_code, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0);
    host.run_until_idle();
    assert_eq!(committed(&mut host, None), [(ORDERS.id.0, 0, 199, 0)]);
}

#[test]
fn cold_log_is_read_by_job() {
    let mut host = with_long_log();
    host.handle_all(|| ShardInput::Tick);
    host.disk.evict();
    host.handle_all(|| ShardInput::Tick);
    assert_eq!(load_job_count(&host), 1);
    let loading = call_during_load(&mut host, &fetch_offsets(None));
    assert_eq!(loading.groups[0].error_code, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0);
    host.run_until_idle();
    assert_eq!(committed(&mut host, None), [(ORDERS.id.0, 0, 199, 0)]);
}

#[test]
fn request_during_load_starts_only_one_read() {
    let mut host = with_long_log();
    host.disk.evict();
    call_during_load(&mut host, &fetch_offsets(None));
    assert_eq!(load_job_count(&host), 1);
}

#[test]
fn load_ignores_the_read_of_an_earlier_leader_epoch() {
    let mut host = setup::with_groups();
    host.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, &[1])], 7));
    write_long_log(&mut host);
    let segment = Path::new("/data/__consumer_offsets-0/00000000000000000000.log");
    // Starts a load in a new epoch, and lets it advance to the slice with `position`, which a job must read.
    let load_until = |host: &mut BrokerHost, position| {
        host.disk.evict_page(segment, position);
        host.publish(&[metadata::leader(OFFSETS, 0, -1)]);
        host.publish(&[metadata::leader(OFFSETS, 0, host.options.node_id)]);
        (0..10).for_each(|_| host.handle_all(|| ShardInput::Tick));
    };
    load_until(&mut host, 450_000);
    load_until(&mut host, 60_000);
    assert_eq!(load_job_count(&host), 2);
    host.run_until_idle();
    assert_eq!(committed(&mut host, None), [(ORDERS.id.0, 0, 199, 0), (ORDERS.id.0, 1, 7, 0)]);
}

#[test]
fn failed_load_is_retried() {
    let mut host = with_long_log();
    host.handle_all(|| ShardInput::Tick);
    host.disk.evict();
    host.handle_all(|| ShardInput::Tick);
    host.disk.inject(Fault {
        operation: Some(Operation::Read),
        after: 0,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
    let response = host.call_deferred(&HeartbeatRequest { group_id: GROUP.to_owned(), ..Default::default() });
    assert_eq!(response.error_code, 0);
    let response = host.call_deferred(&fetch_offsets(None));
    assert_eq!(response.groups[0].error_code, ErrorCode::NOT_COORDINATOR.0);
    // A request in the round that retries the load also gets a response.
    let version = newest(OffsetFetchRequest::API_KEY);
    let requested = host.send_in_round(&encode("test", version, &fetch_offsets(None))).pending();
    host.advance(Duration::from_secs(1));
    host.run_until_idle();
    let response = host.take_response::<OffsetFetchRequest>(requested, version).expect("a response");
    assert_ne!(response.groups[0].error_code, 0);
    assert_eq!(committed(&mut host, None), [(ORDERS.id.0, 0, 199, 0)]);
}

#[test]
fn topics_deleted_during_load_lose_their_offsets() {
    let mut host = setup::with_groups();
    host.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, &[0])], 7));
    host.restart();
    host.publish(&[metadata::delete(ORDERS)]);
    host.publish(&metadata::create(ORDERS_AGAIN));
    host.run_until_idle();
    assert_eq!(committed(&mut host, None), []);
}

#[test]
fn pending_join_fails_on_leader_loss_and_on_stop() {
    let mut host = setup::with_groups();
    let joined = join_alone(&mut host);
    host.call_deferred(&sync(&joined));
    // A second member must wait for the first one to rejoin.
    host.connect();
    let second = host.call_deferred(&join("")).member_id;
    let waiting = host.send(9, &join(&second)).pending();
    host.publish(&[metadata::leader(OFFSETS, 0, -1)]);
    let response = host.take_response::<JoinGroupRequest>(waiting, 9).unwrap();
    assert_eq!(response.error_code, ErrorCode::NOT_COORDINATOR.0);
    assert_eq!(host.call_deferred(&join("")).error_code, ErrorCode::NOT_COORDINATOR.0);
    host.publish(&[metadata::leader(OFFSETS, 0, 1)]);
    let second = host.call_deferred(&join("")).member_id;
    let waiting = host.send(9, &join(&second)).pending();
    assert!(host.stop());
    let response = host.take_response::<JoinGroupRequest>(waiting, 9).unwrap();
    assert_eq!(response.error_code, ErrorCode::NOT_COORDINATOR.0);
}

#[test]
fn deleting_offsets_topic_unloads_its_coordinators() {
    let mut host = setup::with_groups();
    host.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, &[0])], 7));
    let again = metadata::Topic { id: PAYMENTS.id, ..OFFSETS };
    let mut records = vec![metadata::delete(OFFSETS)];
    records.extend(metadata::create(again));
    host.publish(&records);
    host.run_jobs();
    assert_eq!(committed(&mut host, None), [], "the recreated topic has no offsets");
}
