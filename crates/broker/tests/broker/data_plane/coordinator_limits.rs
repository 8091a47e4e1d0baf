//! Requests that make a coordinator write, retain or compute much more than their own size.

use std::time::Duration;

use bytes::Bytes;
use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::{
    self, OFFSETS, ORDERS, ORDERS_AGAIN, SHARE_STATES, TRANSACTIONS, Topic,
};
use ottla_broker::testkit::wire::{encode, newest};
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Request;
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use ottla_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use ottla_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::list_transactions_request::ListTransactionsRequest;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequest;
use ottla_protocol::messages::offset_delete_request::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use ottla_protocol::messages::read_share_group_state_summary_request::{
    PartitionData, ReadShareGroupStateSummaryRequest, ReadStateSummaryData,
};
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, Subtopology, Topology,
};
use ottla_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

use super::groups::commit;
use crate::data_plane::setup;

const WIDE: Topic = Topic { partitions: 60, ..ORDERS };
const MEMORY_KEY: &str = "ottla.coordinator.memory.max.bytes";
const UNAVAILABLE: i16 = ErrorCode::COORDINATOR_NOT_AVAILABLE.0;

fn start(configs: &[(&'static str, &'static str)]) -> BrokerHost {
    let topics = vec![WIDE, OFFSETS, TRANSACTIONS, SHARE_STATES];
    let mut host = setup::start(Options { topics, broker_configs: configs.to_vec(), ..Options::default() });
    let features = ["group.version", "streams.version", "share.version"];
    host.publish(&features.map(|name| metadata::feature(name, 1)));
    host.run_until_idle();
    host
}

/// Sends a request, runs all jobs, and returns the response whether or not it was immediate.
pub(super) fn call<R: Request>(host: &mut BrokerHost, version: i16, request: &R) -> R::Response
where
    R::Response: std::fmt::Debug,
{
    match host.send(version, request) {
        Outcome::Pending(id) => {
            host.run_until_idle();
            host.take_response::<R>(id, version).expect("a response")
        }
        outcome => outcome.response(),
    }
}

fn commit_one(host: &mut BrokerHost, group: &str, partition: i32) -> i16 {
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        ..commit(&[(WIDE.name, WIDE.id, &[partition])], 7)
    };
    host.call_deferred(&request).topics[0].partitions[0].error_code
}

/// Commits every partition for a group with an id of `id_size` bytes, and returns the id.
fn commit_all(host: &mut BrokerHost, id_size: usize) -> String {
    let group = "g".repeat(id_size);
    (0..WIDE.partitions).for_each(|partition| assert_eq!(commit_one(host, &group, partition), 0));
    assert_eq!(offset_count(host, &group), 60);
    group
}

fn offset_count(host: &mut BrokerHost, group: &str) -> usize {
    let group = OffsetFetchRequestGroup { group_id: group.to_owned(), topics: None, ..Default::default() };
    // Version 9 identifies topics by name, so it also returns offsets of an earlier topic of that name.
    let response = call(host, 9, &OffsetFetchRequest { groups: vec![group], ..Default::default() });
    assert_eq!(response.groups[0].error_code, 0);
    response.groups[0].topics.iter().map(|topic| topic.partitions.len()).sum()
}

fn consumer_join(group: &str, regex: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: "a".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some(regex.to_owned()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

fn classic_join(group: &str, metadata_size: usize) -> JoinGroupRequest {
    let metadata = Bytes::from(vec![0; metadata_size]);
    JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "connect".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "default".to_owned(), metadata }],
        ..Default::default()
    }
}

fn share_join(group: &str) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: "a".to_owned(),
        subscribed_topic_names: Some(vec![WIDE.name.to_owned()]),
        ..Default::default()
    }
}

pub(super) fn streams_join(subtopology_count: usize, source_count: usize) -> StreamsGroupHeartbeatRequest {
    let subtopologies = (0..subtopology_count).map(|index| Subtopology {
        subtopology_id: index.to_string(),
        source_topics: vec![WIDE.name.to_owned(); source_count],
        ..Default::default()
    });
    StreamsGroupHeartbeatRequest {
        group_id: "streams".to_owned(),
        member_id: "a".to_owned(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: subtopologies.collect() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("p".to_owned()),
        ..Default::default()
    }
}

fn init_transaction(host: &mut BrokerHost, id: &str) -> i16 {
    let request = InitProducerIdRequest {
        transactional_id: Some(id.to_owned()),
        transaction_timeout_ms: 10_000,
        ..Default::default()
    };
    call(host, 4, &request).error_code
}

fn grant_producer_ids(host: &mut BrokerHost) {
    let block =
        || ottla_broker::message::ProducerIdBlock { first: ottla_protocol::types::ProducerId(0), count: 100 };
    host.handle_all(|| ottla_broker::shard::ShardInput::ProducerIds(Ok(block())));
}

#[test]
fn offsets_of_deleted_topic_are_deleted_when_their_tombstones_exceed_one_batch() {
    let mut host = start(&[]);
    let group = commit_all(&mut host, 20_000);
    host.publish(&[metadata::delete(WIDE)]);
    host.run_until_idle();
    host.publish(&metadata::create(ORDERS_AGAIN));
    assert_eq!(offset_count(&mut host, &group), 0);
}

#[test]
fn group_is_deleted_when_its_tombstones_exceed_one_batch() {
    let mut host = start(&[]);
    let group = commit_all(&mut host, 20_000);
    let response = host.call_deferred(&DeleteGroupsRequest { groups_names: vec![group.clone()] });
    assert_eq!(response.results[0].error_code, 0);
    host.restart();
    host.run_until_idle();
    assert_eq!(offset_count(&mut host, &group), 0);
    assert_eq!(host.call_deferred(&ListGroupsRequest::default()).groups, []);
}

#[test]
fn offset_delete_succeeds_when_its_tombstones_exceed_one_batch() {
    let mut host = start(&[]);
    let group = commit_all(&mut host, 20_000);
    let partitions =
        (1..WIDE.partitions).map(|partition_index| OffsetDeleteRequestPartition { partition_index });
    let topic = OffsetDeleteRequestTopic { name: WIDE.name.to_owned(), partitions: partitions.collect() };
    let response = host.call_deferred(&OffsetDeleteRequest { group_id: group.clone(), topics: vec![topic] });
    assert_eq!(response.error_code, 0);
    assert_eq!(offset_count(&mut host, &group), 1);
}

#[test]
fn offsets_expire_when_their_tombstones_exceed_one_batch() {
    let mut host = start(&[("offsets.retention.minutes", "1")]);
    let group = commit_all(&mut host, 20_000);
    host.advance(Duration::from_secs(601));
    host.run_until_idle();
    assert_eq!(offset_count(&mut host, &group), 0);
}

#[test]
fn tombstones_are_split_at_lowered_max_message_bytes() {
    let mut host = start(&[]);
    let group = commit_all(&mut host, 100);
    host.publish(&[metadata::topic_config(OFFSETS.name, "max.message.bytes", Some("1000"))]);
    let response = host.call_deferred(&DeleteGroupsRequest { groups_names: vec![group] });
    assert_eq!(response.results[0].error_code, 0);
}

#[test]
fn subscription_regex_accepts_re2_syntax() {
    let mut host = start(&[]);
    for (index, regex) in [r"\w{1,249}", r"[\w-.]+", r"[a-z\d-_]+", r"(?i)\p{Lu}[\s\S]*"].iter().enumerate() {
        let group = format!("group-{index}");
        assert_eq!(host.call_deferred(&consumer_join(&group, regex)).error_code, 0, "{regex}");
        let heartbeat = ConsumerGroupHeartbeatRequest { member_epoch: 1, ..consumer_join(&group, regex) };
        let assigned = host.call_deferred(&heartbeat).assignment.unwrap().topic_partitions;
        assert!(assigned.iter().any(|topic| topic.topic_id == WIDE.id.0), "{regex}");
    }
}

#[test]
fn subscriber_of_a_regex_that_is_too_expensive_gets_an_error() {
    let mut host = start(&[]);
    host.publish(&metadata::create(Topic { name: "x".repeat(249).leak(), ..ORDERS_AGAIN }));
    let join = consumer_join("group", &"(?:.?){1000}".repeat(120));
    let joined = host.call_deferred(&join);
    assert_eq!(joined.error_code, 0, "{joined:?}");

    let heartbeat = ConsumerGroupHeartbeatRequest { member_epoch: joined.member_epoch, ..join };
    let refused = host.call_deferred(&heartbeat);
    assert_eq!(ErrorCode(refused.error_code), ErrorCode::INVALID_REGULAR_EXPRESSION);
    assert!(refused.error_message.unwrap().contains("too expensive"));

    let simpler =
        ConsumerGroupHeartbeatRequest { subscribed_topic_regex: Some("x+".to_owned()), ..heartbeat };
    assert_eq!(host.call_deferred(&simpler).error_code, 0);
}

#[test]
fn shard_runs_one_regex_job_at_time() {
    let mut host = start(&[]);
    let groups = ["a", "b", "c"];
    groups.iter().for_each(|group| drop(host.send(1, &consumer_join(group, "ord.*"))));
    assert_eq!(host.jobs.iter().filter(|(_, job)| matches!(job, Job::ResolveRegexes { .. })).count(), 1);
    host.run_until_idle();
    for group in groups {
        let heartbeat = ConsumerGroupHeartbeatRequest { member_epoch: 1, ..consumer_join(group, "ord.*") };
        assert_eq!(host.call_deferred(&heartbeat).assignment.unwrap().topic_partitions.len(), 1);
    }
}

#[test]
fn transactional_id_pattern_has_re2_syntax_and_is_matched_by_job() {
    let mut host = start(&[]);
    grant_producer_ids(&mut host);
    ["tx-1.a", "tx/2"].iter().for_each(|id| assert_eq!(init_transaction(&mut host, id), 0));
    let list = |pattern: &str| ListTransactionsRequest {
        transactional_id_pattern: Some(pattern.to_owned()),
        ..Default::default()
    };
    let id = host.send(2, &list(r"[\w-.]+")).pending();
    assert_eq!(host.take_response::<ListTransactionsRequest>(id, 2), None);
    host.run_jobs();
    let listed = host.take_response::<ListTransactionsRequest>(id, 2).unwrap().transaction_states;
    assert_eq!(listed.iter().map(|state| &*state.transactional_id).collect::<Vec<_>>(), ["tx-1.a"]);
    assert_eq!(host.call_deferred(&list("a)(b")).error_code, ErrorCode::INVALID_REGULAR_EXPRESSION.0);
}

#[test]
fn topology_with_too_many_tasks_or_source_partitions_is_rejected() {
    let mut host = start(&[]);
    let mut error = |request: StreamsGroupHeartbeatRequest| call(&mut host, 0, &request).error_code;
    assert_eq!(error(streams_join(2_000, 1)), ErrorCode::STREAMS_INVALID_TOPOLOGY.0);
    assert_eq!(error(streams_join(1, 20_000)), ErrorCode::STREAMS_INVALID_TOPOLOGY.0);
    assert_eq!(error(streams_join(100, 10)), 0);
}

#[test]
fn full_memory_budget_rejects_new_state_and_keeps_existing_groups_working() {
    let mut host = start(&[]);
    grant_producer_ids(&mut host);
    assert_eq!(commit_one(&mut host, "simple", 0), 0);
    assert_eq!(host.call_deferred(&consumer_join("consumer", "none")).error_code, 0);
    assert_eq!(init_transaction(&mut host, "known"), 0);
    host.publish(&[metadata::broker_config(MEMORY_KEY, Some("1"))]);

    assert_eq!(commit_one(&mut host, "simple", 0), 0);
    let heartbeat = ConsumerGroupHeartbeatRequest { member_epoch: 1, ..consumer_join("consumer", "none") };
    assert_eq!(host.call_deferred(&heartbeat).error_code, 0);
    assert_eq!(init_transaction(&mut host, "known"), 0);

    let errors = [
        commit_one(&mut host, "new", 0),
        call(&mut host, 3, &classic_join("new", 1)).error_code,
        host.call_deferred(&consumer_join("new", "none")).error_code,
        host.call_deferred(&share_join("new")).error_code,
        call(&mut host, 0, &streams_join(1, 1)).error_code,
        init_transaction(&mut host, "new"),
    ];
    assert_eq!(errors, [UNAVAILABLE; 6]);
    assert_eq!(host.call_deferred(&ListGroupsRequest::default()).groups.len(), 2);
}

#[test]
fn memory_of_expired_members_returns_to_budget() {
    let mut host = start(&[(MEMORY_KEY, "1000000")]);
    let join = |host: &mut BrokerHost, group| call(host, 3, &classic_join(group, 400_000)).error_code;
    assert_eq!(["a", "b", "c"].map(|group| join(&mut host, group)), [0, 0, UNAVAILABLE]);
    host.advance(Duration::from_secs(11));
    host.run_until_idle();
    assert_eq!(join(&mut host, "c"), 0);
}

#[test]
fn concurrent_large_responses_are_limited() {
    let mut host = start(&[(MEMORY_KEY, "1000000")]);
    assert_eq!(call(&mut host, 3, &classic_join("large", 100_000)).error_code, 0);
    let request = DescribeGroupsRequest { groups: vec!["large".to_owned()], ..Default::default() };
    let version = newest(ApiKey::DescribeGroups);
    // One connection on each shard, so that some requests are sent on the coordinator's own shard.
    let mut ids = Vec::new();
    for _ in 0..12 {
        host.connect();
        ids.push(host.send_in_round(&encode("test", version, &request)).pending());
    }
    host.drain();
    let error = |id| host.take_response::<DescribeGroupsRequest>(id, version).unwrap().groups[0].error_code;
    let errors: Vec<i16> = ids.into_iter().map(error).collect();
    assert!(errors.contains(&0) && errors.contains(&UNAVAILABLE), "{errors:?}");
    assert_eq!(host.call_deferred(&request).groups[0].error_code, 0);
}

#[test]
fn share_group_with_long_id_is_initialized_and_described_once() {
    let mut host = start(&[]);
    let group = "s".repeat(30_000);
    assert_eq!(host.call_deferred(&share_join(&group)).error_code, 0);
    let named = DescribeShareGroupOffsetsRequestGroup { group_id: group, topics: None };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![named; 3] };
    assert_eq!(host.call_deferred(&request).groups[0].topics, [], "the state is initialized in slices");
    let next_slice = |host: &mut BrokerHost| {
        host.advance(Duration::from_millis(1));
        host.run_until_idle();
    };
    next_slice(&mut host);
    let id = host.send(1, &request).pending();
    next_slice(&mut host);
    let response = host.take_response::<DescribeShareGroupOffsetsRequest>(id, 1).unwrap();
    let counts: Vec<usize> = response.groups.iter().map(|group| group.topics[0].partitions.len()).collect();
    assert_eq!(counts, [60]);
}

#[test]
fn repeated_partition_in_share_state_request_is_rejected() {
    let mut host = start(&[]);
    let partitions = vec![PartitionData { partition: 0, leader_epoch: -1 }; 2];
    let topics = vec![ReadStateSummaryData { topic_id: WIDE.id.0, partitions }];
    let response =
        host.call_deferred(&ReadShareGroupStateSummaryRequest { group_id: "g".to_owned(), topics });
    let errors: Vec<i16> = response.results[0].partitions.iter().map(|result| result.error_code).collect();
    assert_eq!(errors, [0, ErrorCode::INVALID_REQUEST.0]);
}

#[test]
fn markers_beyond_limit_of_one_request_get_retriable_error() {
    let mut host = start(&[]);
    let topics =
        vec![WritableTxnMarkerTopic { name: WIDE.name.to_owned(), partition_indexes: vec![0; 10_005] }];
    let marker = WritableTxnMarker { producer_id: 1, topics, ..Default::default() };
    let response = host.call_deferred(&WriteTxnMarkersRequest { markers: vec![marker] });
    let results = &response.markers[0].topics[0].partitions;
    let count = |error: ErrorCode| results.iter().filter(|result| result.error_code == error.0).count();
    assert_eq!((count(ErrorCode::NONE), count(ErrorCode::REQUEST_TIMED_OUT)), (10_000, 5));
}
