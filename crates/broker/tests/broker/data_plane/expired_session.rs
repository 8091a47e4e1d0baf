//! A leader whose session with the controller has expired, and that may have been replaced.

use std::time::Duration;

use ottla_broker::message::Session;
use ottla_broker::shard::ShardInput;
use ottla_broker::testkit::BrokerHost;
use ottla_broker::testkit::requests::{
    TOPIC, batch, fetch, fetched, fetched_bytes, idempotent, list_offsets, produce, produced,
};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};

use crate::data_plane::setup;

const SESSION: Duration = Duration::from_secs(9);
const RETRIABLE: i16 = ErrorCode::NOT_LEADER_OR_FOLLOWER.0;
const OUT_OF_RANGE: i16 = ErrorCode::OFFSET_OUT_OF_RANGE.0;

fn renew_session(host: &mut BrokerHost) {
    let expires_at = host.now.mono + SESSION;
    host.handle_all(|| {
        ShardInput::Session(Session { expires_at: expires_at + SESSION, lease_expires_at: expires_at })
    });
}

/// A leader in epoch 0 with two records and a new session.
fn start() -> BrokerHost {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a", "b"])));
    renew_session(&mut host);
    host
}

/// Returns the error code and the end offset of an epoch.
fn end_of_epoch(host: &mut BrokerHost, leader_epoch: i32) -> (i16, i64) {
    let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: TOPIC.to_owned(), partitions }];
    let response = host.call(&OffsetForLeaderEpochRequest { topics, ..Default::default() });
    let partition = &response.topics[0].partitions[0];
    (partition.error_code, partition.end_offset)
}

/// Returns the error codes of all requests that name an offset or an epoch beyond the log.
fn errors_beyond_the_log(host: &mut BrokerHost) -> [i16; 4] {
    let mut newer_epoch = fetch(2, 0, 1);
    newer_epoch.topics[0].partitions[0].last_fetched_epoch = 1;
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 60 }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    [
        fetched(&host.call(&fetch(60, 0, 1))).error_code,
        fetched(&host.call(&newer_epoch)).error_code,
        end_of_epoch(host, 1).0,
        host.call(&DeleteRecordsRequest { topics, timeout_ms: 1000 }).topics[0].partitions[0].error_code,
    ]
}

#[test]
fn offsets_beyond_log_get_retriable_error_while_session_is_expired() {
    let mut host = start();
    let usual = [OUT_OF_RANGE, OUT_OF_RANGE, 0, OUT_OF_RANGE];
    assert_eq!(errors_beyond_the_log(&mut host), usual);
    host.advance(SESSION);
    assert_eq!(errors_beyond_the_log(&mut host), [RETRIABLE; 4]);
    assert_eq!(fetched(&host.call(&fetch(60, 0, 1))).current_leader.leader_id, -1);
    renew_session(&mut host);
    assert_eq!(errors_beyond_the_log(&mut host), usual);
}

#[test]
fn sequence_beyond_log_gets_retriable_error_without_lease() {
    let mut host = start();
    let send = |host: &mut BrokerHost, sequence| {
        produced(&host.call(&produce(1, idempotent(host.now, 7, 0, sequence, &["c"])))).0
    };
    assert_eq!(send(&mut host, 0), 0);
    assert_eq!(send(&mut host, 2), ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER.0);

    let session = Session { expires_at: host.now.mono + SESSION, lease_expires_at: host.now.mono };
    host.handle_all(|| ShardInput::Session(session));
    host.advance(Duration::from_millis(1));

    assert_eq!(send(&mut host, 2), RETRIABLE);
    assert_eq!(send(&mut host, 1), 0);
}

#[test]
fn paused_leader_accepts_no_record_until_its_next_heartbeat() {
    let mut host = start();
    host.advance(SESSION / 2);
    host.advance(Duration::from_millis(1));
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["c"])))).0, RETRIABLE);
    renew_session(&mut host);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["c"])))), (0, 2));
}

#[test]
fn sole_replica_without_lease_accepts_records_after_a_short_pause() {
    let mut host = start();
    let session = Session { expires_at: host.now.mono + SESSION, lease_expires_at: host.now.mono };
    host.handle_all(|| ShardInput::Session(session));

    host.advance(Duration::from_secs(2));
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["c"])))), (0, 2));
}

#[test]
fn leader_with_expired_session_keeps_serving_its_log() {
    let mut host = start();
    (0..9).for_each(|_| host.advance(SESSION / 9));
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["c"])))), (0, 2));
    assert!(fetched_bytes(&host.call(&fetch(0, 0, 1))) > 0);
    assert_eq!(fetched(&host.call(&fetch(3, 0, 1))).error_code, 0);
    assert_eq!(end_of_epoch(&mut host, 0), (0, 3));
    assert_eq!(host.call(&list_offsets(0, -1)).topics[0].partitions[0].offset, 3);
}
