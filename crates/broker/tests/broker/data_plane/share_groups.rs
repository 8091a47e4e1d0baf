//! Share groups: heartbeats, fetches, acknowledgements and crashes.

use std::time::Duration;

use ottla_broker::testkit::metadata::{self, OFFSETS, ORDERS, SHARE_STATES};
use ottla_broker::testkit::requests::{batch, produce};
use ottla_broker::testkit::wire::newest;
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use ottla_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use ottla_protocol::messages::read_share_group_state_request::{
    PartitionData as ReadPartition, ReadShareGroupStateRequest, ReadStateData,
};
use ottla_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition as OnlyPartition, AcknowledgeTopic as OnlyTopic, AcknowledgementBatch as OnlyBatch,
    ShareAcknowledgeRequest,
};
use ottla_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ShareFetchRequest,
};
use ottla_protocol::messages::share_fetch_response::{PartitionData, ShareFetchResponse};
use ottla_protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use ottla_storage::io::simulated::CrashMode;

use crate::data_plane::setup;

mod dead_letters;
mod fairness;

const GROUP: &str = "workers";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

/// Acknowledgement batches for partition 0: first offset, last offset and type.
type Acknowledgements = [(i64, i64, i8)];

fn heartbeat(member: &str, epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: member.to_owned(),
        member_epoch: epoch,
        subscribed_topic_names: (epoch == 0).then(|| vec![ORDERS.name.to_owned()]),
        ..Default::default()
    }
}

fn share_fetch(member: &str, epoch: i32, acknowledgements: &Acknowledgements) -> ShareFetchRequest {
    let batches = acknowledgements.iter().map(|(first_offset, last_offset, kind)| AcknowledgementBatch {
        first_offset: *first_offset,
        last_offset: *last_offset,
        acknowledge_types: vec![*kind],
    });
    let partition = FetchPartition { acknowledgement_batches: batches.collect(), ..Default::default() };
    ShareFetchRequest {
        group_id: Some(GROUP.to_owned()),
        member_id: Some(member.to_owned()),
        share_session_epoch: epoch,
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 1 << 20,
        max_records: 500,
        batch_size: 500,
        topics: vec![FetchTopic { topic_id: ORDERS.id.0, partitions: vec![partition] }],
        ..Default::default()
    }
}

/// Starts a broker with an initialized share group that reads from the earliest offset.
fn start() -> BrokerHost {
    start_adjusted(|options| options)
}

fn start_adjusted(adjust: fn(Options) -> Options) -> BrokerHost {
    let mut host = setup::start(adjust(Options {
        topics: vec![ORDERS, OFFSETS, SHARE_STATES],
        broker_configs: vec![("group.share.assignment.interval.ms", "0")],
        ..Options::default()
    }));
    host.publish(&[
        metadata::feature("share.version", 1),
        metadata::group_config(GROUP, "share.auto.offset.reset", "earliest"),
    ]);
    host.run_until_idle();
    let joined = host.call_deferred(&heartbeat("a", 0));
    assert_eq!((joined.error_code, joined.member_epoch), (0, 2), "{joined:?}");
    host.run_until_idle();
    let assigned = host.call_deferred(&heartbeat("a", 2));
    let topics = assigned.assignment.expect("the partitions have a state by now").topic_partitions;
    assert_eq!(topics[0].partitions.len(), host.options.topics[0].partitions as usize);
    host
}

fn write(host: &mut BrokerHost, count: usize) {
    let values = vec!["value"; count];
    let records = batch(host.now, &values);
    assert_eq!(host.call_deferred(&produce(-1, records)).responses[0].partition_responses[0].error_code, 0);
}

fn partition_of(response: &ShareFetchResponse) -> &PartitionData {
    assert_eq!(response.error_code, 0, "{response:?}");
    &response.responses[0].partitions[0]
}

/// Returns the first offset, the last offset and the delivery count of each acquired range.
fn acquired(response: &ShareFetchResponse) -> Vec<(i64, i64, i16)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let records = partitions.flat_map(|partition| &partition.acquired_records);
    records.map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
}

fn start_of(host: &mut BrokerHost) -> (i64, i64) {
    let group = DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.to_owned(), topics: None };
    let response = host.call_deferred(&DescribeShareGroupOffsetsRequest { groups: vec![group] });
    let partition = &response.groups[0].topics[0].partitions[0];
    (partition.start_offset, partition.lag)
}

#[test]
fn accepted_records_are_not_redelivered_after_crash() {
    let mut host = start();
    write(&mut host, 10);
    let response = host.call_deferred(&share_fetch("a", 0, &[]));
    assert_eq!(acquired(&response), [(0, 9, 1)]);
    assert!(partition_of(&response).records.len() > 60);
    let response = host.call_deferred(&share_fetch("a", 1, &[(0, 3, ACCEPT), (4, 5, RELEASE)]));
    assert_eq!(partition_of(&response).acknowledge_error_code, 0);
    assert_eq!(acquired(&response), [(4, 5, 2)]);
    // The persisted start offset is the one from before the last write was applied.
    assert_eq!(start_of(&mut host), (0, 6));
    host.crash(CrashMode::LoseUnsynced);
    host.connect();
    host.run_until_idle();
    let response = host.call_deferred(&share_fetch("b", 0, &[]));
    assert_eq!(acquired(&response), [(4, 5, 2), (6, 9, 1)], "unacknowledged records are redelivered");
}

#[test]
fn share_fetch_over_quota_keeps_its_records_and_is_limited_to_one_burst() {
    let mut host = start();
    (0..3).for_each(|_| write(&mut host, 100));
    host.publish(&[metadata::quota(&[("client-id", None)], "consumer_byte_rate", 100.0)]);
    let response = host.call_deferred(&share_fetch("a", 0, &[]));
    assert_eq!(acquired(&response), [(0, 99, 1)]);
    let size = partition_of(&response).records.len() as i32;
    let excess = response.throttle_time_ms - (size * 10 - 10_000);
    assert!((1..1000).contains(&excess), "the headers count too: {excess} ms");
}

#[test]
fn share_fetch_waits_for_new_or_released_records() {
    let mut host = start();
    let version = newest(ottla_protocol::api::ApiKey::ShareFetch);
    let pending = host.send(version, &share_fetch("a", 0, &[])).pending();
    host.run_until_idle();
    assert!(host.take_frame(pending).is_none(), "there is nothing yet");
    write(&mut host, 3);
    host.run_until_idle();
    let response = host.take_response::<ShareFetchRequest>(pending, version).expect("records came");
    assert_eq!(acquired(&response), [(0, 2, 1)]);

    let second = host.connect();
    let reopened = host.send(version, &share_fetch("a", 0, &[])).pending();
    host.run_until_idle();
    assert!(host.take_frame(reopened).is_none(), "the lock still holds");
    host.connect();
    let pending = host.send(version, &share_fetch("b", 0, &[])).pending();
    host.run_until_idle();
    assert!(host.take_frame(pending).is_none(), "the lock still holds");
    host.disconnect(second);
    host.run_until_idle();
    let response = host.take_response::<ShareFetchRequest>(pending, version).expect("a is gone");
    assert_eq!(acquired(&response), [(0, 2, 2)]);
}

#[test]
fn empty_share_fetch_completes_after_max_wait() {
    let mut host = start();
    let version = newest(ottla_protocol::api::ApiKey::ShareFetch);
    let pending = host.send(version, &share_fetch("a", 0, &[])).pending();
    host.run_until_idle();
    host.advance(Duration::from_millis(500));
    host.run_until_idle();
    let response = host.take_response::<ShareFetchRequest>(pending, version).expect("half a second is over");
    assert_eq!((response.error_code, acquired(&response)), (0, Vec::new()));
    assert_eq!(response.acquisition_lock_timeout_ms, 30_000);
}

#[test]
fn partition_without_records_is_listed_once_after_it_joins_the_session() {
    let mut host = start();
    let mut listed = |epoch: i32, added: i32| {
        let mut request = ShareFetchRequest { max_wait_ms: 0, ..share_fetch("a", epoch, &[]) };
        request.topics[0].partitions[0].partition_index = added;
        let response = host.call_deferred(&request);
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|data| (data.partition_index, data.error_code)).collect::<Vec<_>>()
    };
    assert_eq!(listed(0, 0), [(0, 0)]);
    assert_eq!(listed(1, 0), []);
    assert_eq!(listed(2, 1), [(1, 0)]);
    assert_eq!(listed(3, 1), []);
    assert_eq!(listed(0, 1), [(1, 0)], "a new session");
}

#[test]
fn fetch_ends_early_if_it_waits_for_acknowledgements_of_its_own_member() {
    let mut host = start();
    let version = newest(ottla_protocol::api::ApiKey::ShareFetch);
    (0..2).for_each(|_| write(&mut host, 2000));
    assert_eq!(acquired(&host.call_deferred(&share_fetch("a", 0, &[]))), [(0, 1999, 1)]);

    // The share partition is at its limit, and only the member `a` can change that.
    host.advance(Duration::from_millis(100));
    let of_holder = host.send(version, &share_fetch("a", 1, &[])).pending();
    host.connect();
    let of_other = host.send(version, &share_fetch("b", 0, &[])).pending();
    host.run_until_idle();

    host.advance(Duration::from_millis(45));
    host.run_until_idle();
    assert!(host.take_frame(of_holder).is_none(), "the wait is half of the age of the locks");

    host.advance(Duration::from_millis(10));
    host.run_until_idle();
    let response = host.take_response::<ShareFetchRequest>(of_holder, version).expect("the wait is over");
    assert_eq!((response.error_code, acquired(&response)), (0, Vec::new()));

    host.advance(Duration::from_millis(400));
    host.run_until_idle();
    assert!(host.take_frame(of_other).is_none(), "a member without locks waits for `max_wait_ms`");
}

#[test]
fn member_with_locks_waits_for_new_records_while_below_limit() {
    let mut host = start();
    let version = newest(ottla_protocol::api::ApiKey::ShareFetch);
    write(&mut host, 10);
    assert_eq!(acquired(&host.call_deferred(&share_fetch("a", 0, &[]))), [(0, 9, 1)]);

    let pending = host.send(version, &share_fetch("a", 1, &[])).pending();
    host.run_until_idle();
    host.advance(Duration::from_millis(490));
    host.run_until_idle();
    assert!(host.take_frame(pending).is_none());
}

#[test]
fn share_acknowledge_works_without_fetch() {
    let mut host = start();
    write(&mut host, 4);
    assert_eq!(acquired(&host.call_deferred(&share_fetch("a", 0, &[]))), [(0, 3, 1)]);
    let mut acknowledge = |epoch: i32, last_offset: i64| {
        let batch = OnlyBatch { first_offset: 0, last_offset, acknowledge_types: vec![ACCEPT] };
        let partition = OnlyPartition { partition_index: 0, acknowledgement_batches: vec![batch] };
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some("a".to_owned()),
            share_session_epoch: epoch,
            topics: vec![OnlyTopic { topic_id: ORDERS.id.0, partitions: vec![partition] }],
            ..Default::default()
        };
        let response = host.call_deferred(&request);
        let partition = response.responses.first().map(|topic| topic.partitions[0].error_code);
        (response.error_code, partition)
    };
    assert_eq!(acknowledge(1, 9), (0, Some(ErrorCode::INVALID_REQUEST.0)), "there are only four");
    assert_eq!(acknowledge(2, 3), (0, Some(0)));
    assert_eq!(acknowledge(2, 3), (ErrorCode::INVALID_SHARE_SESSION_EPOCH.0, None));
    // The last request of a session.
    assert_eq!(acknowledge(-1, 3), (0, Some(0)));
    assert_eq!(acknowledge(3, 3), (ErrorCode::SHARE_SESSION_NOT_FOUND.0, None));
    assert_eq!(start_of(&mut host), (0, 0));
}

#[test]
fn share_group_offsets_can_be_altered_and_group_deleted() {
    let mut host = start();
    write(&mut host, 10);
    assert_eq!(host.call_deferred(&heartbeat("a", -1)).error_code, 0);
    let partition = AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 7 };
    let topic = AlterShareGroupOffsetsRequestTopic {
        topic_name: ORDERS.name.to_owned(),
        partitions: vec![partition],
    };
    let request = AlterShareGroupOffsetsRequest { group_id: GROUP.to_owned(), topics: vec![topic] };
    let altered = host.call_deferred(&request);
    assert_eq!((altered.error_code, altered.responses[0].partitions[0].error_code), (0, 0));
    assert_eq!(start_of(&mut host), (7, 3));
    let mut beyond_end = request.clone();
    beyond_end.topics[0].partitions[0].start_offset = 12;
    host.call_deferred(&beyond_end);
    assert_eq!(start_of(&mut host), (12, 0), "the lag is never negative");
    host.call_deferred(&request);
    let read = |partition| ReadShareGroupStateRequest {
        group_id: GROUP.to_owned(),
        topics: vec![ReadStateData {
            topic_id: ORDERS.id.0,
            partitions: vec![ReadPartition { partition, leader_epoch: 0 }],
        }],
    };
    assert_eq!(host.call_deferred(&read(0)).results[0].partitions[0].start_offset, 7);
    let delete = DeleteGroupsRequest { groups_names: vec![GROUP.to_owned()] };
    assert_eq!(host.call_deferred(&delete).results[0].error_code, 0);
    let described = ShareGroupDescribeRequest { group_ids: vec![GROUP.to_owned()], ..Default::default() };
    let error = host.call_deferred(&described).groups[0].error_code;
    assert_eq!(error, ErrorCode::GROUP_ID_NOT_FOUND.0);
    assert_ne!(host.call_deferred(&read(0)).results[0].partitions[0].error_code, 0, "its state is gone too");
}

#[test]
fn share_fetch_with_unknown_mode_or_negative_limit_is_rejected() {
    let mut host = start();
    write(&mut host, 1);
    let unknown_mode = ShareFetchRequest { share_acquire_mode: 2, ..share_fetch("a", 0, &[]) };
    let negative_limit = ShareFetchRequest { max_records: -1, ..share_fetch("a", 0, &[]) };
    for request in [unknown_mode, negative_limit] {
        assert_eq!(ErrorCode(host.call_deferred(&request).error_code), ErrorCode::INVALID_REQUEST);
    }
}

#[test]
fn other_connection_neither_advances_nor_closes_session() {
    let mut host = start();
    write(&mut host, 3);
    let own = host.connect();
    assert_eq!(acquired(&host.call_deferred(&share_fetch("a", 0, &[]))), [(0, 2, 1)]);

    host.connect();
    for epoch in [1, -1] {
        let response = host.call_deferred(&share_fetch("a", epoch, &[]));
        assert_eq!(ErrorCode(response.error_code), ErrorCode::SHARE_SESSION_NOT_FOUND);
    }

    host.use_connection(own);
    let response = host.call_deferred(&share_fetch("a", 1, &[(0, 2, RELEASE)]));
    assert_eq!(acquired(&response), [(0, 2, 2)]);
}

#[test]
fn share_groups_are_unsupported_without_feature() {
    let mut host = setup::start(Options { topics: vec![ORDERS, OFFSETS], ..Options::default() });
    let unsupported = ErrorCode::UNSUPPORTED_VERSION.0;
    assert_eq!(host.call_deferred(&heartbeat("a", 0)).error_code, unsupported);
    assert_eq!(host.call_deferred(&share_fetch("a", 0, &[])).error_code, unsupported);
}

#[test]
fn backlog_of_one_partition_satisfies_min_bytes() {
    let mut host = start();
    for _ in 0..10 {
        write(&mut host, 100);
    }
    let request = ShareFetchRequest { min_bytes: 10_000, max_bytes: 10_000, ..share_fetch("a", 0, &[]) };
    let mut topics = request.topics.clone();
    topics[0].partitions.push(FetchPartition { partition_index: 1, ..Default::default() });
    assert!(!acquired(&host.call_deferred(&ShareFetchRequest { topics, ..request })).is_empty());
}

#[test]
fn half_close_ends_wait_of_share_fetch() {
    let mut host = start();
    let connection = host.connect();
    let version = newest(ottla_protocol::api::ApiKey::ShareFetch);
    let id = host.send(version, &share_fetch("a", 0, &[])).pending();
    host.run_until_idle();
    host.handle_at(connection.shard(), ottla_broker::shard::ShardInput::ConnectionHalfClosed(connection));
    assert_eq!(acquired(&host.take_response::<ShareFetchRequest>(id, version).unwrap()), []);
}

#[test]
fn records_are_released_if_session_cannot_be_opened_again() {
    let mut host = start();
    write(&mut host, 3);
    let connection = host.connect();
    assert_eq!(acquired(&host.call_deferred(&share_fetch("a", 0, &[]))), [(0, 2, 1)]);

    // Other sessions of the same client fill the budget.
    let other_sessions = host.options.budgets.share_sessions.largest().unwrap().reserve(1_000_000);
    let version = newest(ottla_protocol::api::ApiKey::ShareFetch);
    let reopening = host.send(version, &share_fetch("a", 0, &[])).pending();
    host.advance(Duration::from_millis(500));
    let response = host.take_response::<ShareFetchRequest>(reopening, version).unwrap();
    assert_eq!(ErrorCode(response.error_code), ErrorCode::SHARE_SESSION_LIMIT_REACHED);
    drop(other_sessions);
    host.disconnect(connection);
    host.run_until_idle();

    host.connect();
    let fetching = host.send(version, &share_fetch("b", 0, &[])).pending();
    host.run_until_idle();
    let response = host.take_response::<ShareFetchRequest>(fetching, version);
    assert_eq!(response.as_ref().map(acquired), Some(vec![(0, 2, 2)]));
}
