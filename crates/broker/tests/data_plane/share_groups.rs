//! Share groups through a shard: from the first heartbeat to what a crash leaves of acknowledgements.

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

use crate::setup;

const GROUP: &str = "workers";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

/// Acknowledgements of partition 0: first and last offset, and a type for all.
type Said = [(i64, i64, i8)];

fn beat(member: &str, epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: member.to_owned(),
        member_epoch: epoch,
        subscribed_topic_names: (epoch == 0).then(|| vec![ORDERS.name.to_owned()]),
        ..Default::default()
    }
}

fn share_fetch(member: &str, epoch: i32, said: &Said) -> ShareFetchRequest {
    let batches = said.iter().map(|(first_offset, last_offset, kind)| AcknowledgementBatch {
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

/// A group that begins with the first record, whose partitions may be fetched.
fn start() -> BrokerHost {
    let mut client = setup::start(Options {
        topics: vec![ORDERS, OFFSETS, SHARE_STATES],
        broker_configs: vec![("group.share.assignment.interval.ms", "0")],
        ..Options::default()
    });
    client.publish(&[
        metadata::feature("share.version", 1),
        metadata::group_config(GROUP, "share.auto.offset.reset", "earliest"),
    ]);
    client.run_until_idle();
    let joined = client.call_deferred(&beat("a", 0));
    assert_eq!((joined.error_code, joined.member_epoch), (0, 2), "{joined:?}");
    client.run_until_idle();
    let assigned = client.call_deferred(&beat("a", 2));
    let topics = assigned.assignment.expect("the partitions have a state by now").topic_partitions;
    assert_eq!(topics[0].partitions.len(), 2);
    client
}

fn write(client: &mut BrokerHost, count: usize) {
    let values = vec!["value"; count];
    let records = batch(client.now, &values);
    assert_eq!(client.call_deferred(&produce(-1, records)).responses[0].partition_responses[0].error_code, 0);
}

fn partition_of(answer: &ShareFetchResponse) -> &PartitionData {
    assert_eq!(answer.error_code, 0, "{answer:?}");
    &answer.responses[0].partitions[0]
}

/// First and last offset, and how often they were delivered.
fn acquired(answer: &ShareFetchResponse) -> Vec<(i64, i64, i16)> {
    let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
    let records = partitions.flat_map(|partition| &partition.acquired_records);
    records.map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
}

fn start_of(client: &mut BrokerHost) -> (i64, i64) {
    let group = DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.to_owned(), topics: None };
    let answer = client.call_deferred(&DescribeShareGroupOffsetsRequest { groups: vec![group] });
    let partition = &answer.groups[0].topics[0].partitions[0];
    (partition.start_offset, partition.lag)
}

#[test]
fn what_is_accepted_is_done_with_after_a_crash_too() {
    let mut client = start();
    write(&mut client, 10);
    let got = client.call_deferred(&share_fetch("a", 0, &[]));
    assert_eq!(acquired(&got), [(0, 9, 1)]);
    assert!(partition_of(&got).records.len() > 60);
    let got = client.call_deferred(&share_fetch("a", 1, &[(0, 3, ACCEPT), (4, 5, RELEASE)]));
    assert_eq!(partition_of(&got).acknowledge_error_code, 0);
    assert_eq!(acquired(&got), [(4, 5, 2)]);
    // The start that is known is that of the last write, before it counted.
    assert_eq!(start_of(&mut client), (0, 6));
    client.crash(CrashMode::LoseUnsynced);
    client.connect();
    client.run_until_idle();
    let got = client.call_deferred(&share_fetch("b", 0, &[]));
    assert_eq!(acquired(&got), [(4, 5, 2), (6, 9, 1)], "nobody has said that they are done with");
}

#[test]
fn a_fetch_waits_for_records_and_for_what_others_give_back() {
    let mut client = start();
    let version = newest(ottla_protocol::api::ApiKey::ShareFetch);
    let waits = client.send(version, &share_fetch("a", 0, &[])).pending();
    client.run_until_idle();
    assert!(client.take_frame(waits).is_none(), "there is nothing yet");
    write(&mut client, 3);
    client.run_until_idle();
    let got = client.take_response::<ShareFetchRequest>(waits, version).expect("records came");
    assert_eq!(acquired(&got), [(0, 2, 1)]);

    let second = client.connect();
    let begun_anew = client.send(version, &share_fetch("a", 0, &[])).pending();
    client.run_until_idle();
    assert!(client.take_frame(begun_anew).is_none(), "the lock still holds");
    client.connect();
    let waits = client.send(version, &share_fetch("b", 0, &[])).pending();
    client.run_until_idle();
    assert!(client.take_frame(waits).is_none(), "the lock still holds");
    client.disconnect(second);
    client.run_until_idle();
    let got = client.take_response::<ShareFetchRequest>(waits, version).expect("a is gone");
    assert_eq!(acquired(&got), [(0, 2, 2)]);
}

#[test]
fn a_fetch_without_records_is_answered_when_its_time_is_up() {
    let mut client = start();
    let version = newest(ottla_protocol::api::ApiKey::ShareFetch);
    let waits = client.send(version, &share_fetch("a", 0, &[])).pending();
    client.run_until_idle();
    client.advance(Duration::from_millis(500));
    client.run_until_idle();
    let got = client.take_response::<ShareFetchRequest>(waits, version).expect("half a second is over");
    assert_eq!((got.error_code, acquired(&got)), (0, Vec::new()));
    assert_eq!(got.acquisition_lock_timeout_ms, 30_000);
}

#[test]
fn acknowledgements_come_alone_too() {
    let mut client = start();
    write(&mut client, 4);
    assert_eq!(acquired(&client.call_deferred(&share_fetch("a", 0, &[]))), [(0, 3, 1)]);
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
        let answer = client.call_deferred(&request);
        let partition = answer.responses.first().map(|topic| topic.partitions[0].error_code);
        (answer.error_code, partition)
    };
    assert_eq!(acknowledge(1, 9), (0, Some(ErrorCode::INVALID_REQUEST.0)), "there are only four");
    assert_eq!(acknowledge(2, 3), (0, Some(0)));
    assert_eq!(acknowledge(2, 3), (ErrorCode::INVALID_SHARE_SESSION_EPOCH.0, None));
    // The last request of a session.
    assert_eq!(acknowledge(-1, 3), (0, Some(0)));
    assert_eq!(acknowledge(3, 3), (ErrorCode::SHARE_SESSION_NOT_FOUND.0, None));
    assert_eq!(start_of(&mut client), (0, 0));
}

#[test]
fn an_operator_moves_a_group_and_deletes_it() {
    let mut client = start();
    write(&mut client, 10);
    assert_eq!(client.call_deferred(&beat("a", -1)).error_code, 0);
    let partition = AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 7 };
    let topic = AlterShareGroupOffsetsRequestTopic {
        topic_name: ORDERS.name.to_owned(),
        partitions: vec![partition],
    };
    let request = AlterShareGroupOffsetsRequest { group_id: GROUP.to_owned(), topics: vec![topic] };
    let altered = client.call_deferred(&request);
    assert_eq!((altered.error_code, altered.responses[0].partitions[0].error_code), (0, 0));
    assert_eq!(start_of(&mut client), (7, 3));
    let read = |partition| ReadShareGroupStateRequest {
        group_id: GROUP.to_owned(),
        topics: vec![ReadStateData {
            topic_id: ORDERS.id.0,
            partitions: vec![ReadPartition { partition, leader_epoch: 0 }],
        }],
    };
    assert_eq!(client.call_deferred(&read(0)).results[0].partitions[0].start_offset, 7);
    let delete = DeleteGroupsRequest { groups_names: vec![GROUP.to_owned()] };
    assert_eq!(client.call_deferred(&delete).results[0].error_code, 0);
    let described = ShareGroupDescribeRequest { group_ids: vec![GROUP.to_owned()], ..Default::default() };
    let error = client.call_deferred(&described).groups[0].error_code;
    assert_eq!(error, ErrorCode::GROUP_ID_NOT_FOUND.0);
    assert_ne!(
        client.call_deferred(&read(0)).results[0].partitions[0].error_code,
        0,
        "its state is gone too"
    );
}

#[test]
fn without_the_feature_there_are_no_share_groups() {
    let mut client = setup::start(Options { topics: vec![ORDERS, OFFSETS], ..Options::default() });
    let unsupported = ErrorCode::UNSUPPORTED_VERSION.0;
    assert_eq!(client.call_deferred(&beat("a", 0)).error_code, unsupported);
    assert_eq!(client.call_deferred(&share_fetch("a", 0, &[])).error_code, unsupported);
}

#[test]
fn backlog_of_one_partition_satisfies_min_bytes() {
    let mut client = start();
    for _ in 0..10 {
        write(&mut client, 100);
    }
    let request = ShareFetchRequest { min_bytes: 10_000, max_bytes: 10_000, ..share_fetch("a", 0, &[]) };
    let mut topics = request.topics.clone();
    topics[0].partitions.push(FetchPartition { partition_index: 1, ..Default::default() });
    assert!(!acquired(&client.call_deferred(&ShareFetchRequest { topics, ..request })).is_empty());
}

#[test]
fn half_close_ends_the_wait_of_a_share_fetch() {
    let mut client = start();
    let (connection, version) = (client.connect(), newest(ottla_protocol::api::ApiKey::ShareFetch));
    let id = client.send(version, &share_fetch("a", 0, &[])).pending();
    client.run_until_idle();
    client.handle_at(connection.shard(), ottla_broker::shard::ShardInput::ConnectionHalfClosed(connection));
    assert_eq!(acquired(&client.take_response::<ShareFetchRequest>(id, version).unwrap()), []);
}
